"""Compares what policies allow at two places, for objects that are copied from one to the other.

Conditions are compared, not evaluated. So a comparison may find more readers than there are, but never fewer.
"""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from peer.identity.access.policy import ALLOW, DENY, LISTING_KEYS, LITERAL, Condition, Statement

READING: Final = ("s3:GetObject", "s3:GetObjectVersion")
LISTING: Final = ("s3:ListBucket", "s3:ListBucketVersions")
ALL: Final = frozenset("*")


class Place(NamedTuple):
    """The one key `name` of a bucket, or all keys that begin with it."""

    bucket: str
    name: str
    is_folder: bool

    def __str__(self) -> str:
        return f"{self.bucket}/{self.name}"

    def part(self, key: str, is_prefix: bool) -> tuple[str, bool] | None:
        """What a key or prefix covers of this place, relative to it; None if nothing."""
        if self.name.startswith(key) if is_prefix else (key == self.name and not self.is_folder):
            return "", True
        return (key[len(self.name) :], is_prefix) if self.is_folder and key.startswith(self.name) else None

    def patterns(self, resource: str) -> frozenset[str]:
        """What a policy's resource covers of this place, as patterns relative to it."""
        while "**" in resource:
            resource = resource.replace("**", "*")
        positions = {0}
        for character in str(self).translate(LITERAL):
            stars = {at for at in positions if resource.startswith("*", at)}
            reached = positions | {at + 1 for at in stars}
            positions = stars | {at + 1 for at in reached if resource.startswith((character, "?"), at)}
        rests = frozenset(resource[at:] for at in positions)
        if "*" in rests or ("" in rests and not self.is_folder):
            return ALL
        return rests if self.is_folder else frozenset()


class Rule(NamedTuple):
    """What a statement says about one action at a place. `excepts`: it is about all but `keys`."""

    effect: str
    who: frozenset[str]
    others: bool
    action: str
    keys: frozenset[str]
    excepts: bool
    conditions: tuple[Condition | str, ...]

    @property
    def is_total(self) -> bool:
        return self.keys == ALL and not self.conditions

    def includes(self, other: Rule) -> bool:
        return (
            (self.effect, self.who, self.others, self.action)
            == (other.effect, other.who, other.others, other.action)
            and self.conditions in ((), other.conditions)
            and (self.keys == ALL or (self.keys, self.excepts) == (other.keys, other.excepts))
        )


def rules_at(place: Place, statements: Iterable[Statement]) -> Iterator[Rule]:
    """What the statements say about reading and listing there."""
    for statement in statements:
        head, conditions = (statement.effect, statement.who, statement.others), statement.conditions
        keys = frozenset[str]().union(*(place.patterns(one.text) for one in statement.resources))
        keys, excepts = ALL if "*" in keys else keys, statement.other_resources
        if excepts and keys <= ALL:
            keys, excepts = ALL - keys, False
        if keys:
            for action in filter(statement.names, READING):
                yield Rule(*head, action, keys, excepts, conditions)
        if statement.is_on(place.bucket):
            # A condition on the prefix means something else at another name.
            bound = [place.name] if any(one.key in LISTING_KEYS for one in conditions) else []
            for action in filter(statement.names, LISTING):
                yield Rule(*head, action, ALL, False, (*conditions, *bound))


def lacking(effect: str, rules: Iterable[Rule], others: list[Rule]) -> list[Rule]:
    """The rules with this effect that none of `others` includes."""
    return [rule for rule in rules if rule.effect == effect and not any(one.includes(rule) for one in others)]


def allowed(rules: list[Rule]) -> set[str]:
    """The actions that the rules of one identity may allow."""
    denied = {rule.action for rule in rules if rule.effect == DENY and rule.is_total}
    return {rule.action for rule in rules if rule.effect == ALLOW} - denied


def gained(before: list[Rule], after: list[Rule]) -> set[str]:
    """The actions for which `after` has a further Allow, or lacks a Deny."""
    return {rule.action for rule in (*lacking(ALLOW, after, before), *lacking(DENY, before, after))}
