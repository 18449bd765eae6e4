"""The rules by which events of a bucket are sent to targets. They lie in the bucket's record.

A rule names a target, which an operator has allowed (`peer.notifications.targets`), and the changes of objects that are
reported to it, by S3's names for them. At most one rule of a bucket matches a change, as in S3.

Every peer must obey the rules, so a change of them raises the bucket's generation (BUCKET-3). Once it is answered, all
further changes of objects are reported by the new rules, whichever peer makes them. Buckets without rules have no field
for them.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Sequence
from itertools import combinations
from typing import Any, Final, NamedTuple

import msgpack

from peer.errors import Invalid, invalid_argument
from peer.objects.heads import Bucket
from ring.levels import EVENTS_LEVEL

LEVEL: Final = EVENTS_LEVEL  # released name
RULES: Final = "notify"
"""The optional field of a bucket's record that holds its rules."""
MOST: Final = 100
MOST_BYTES: Final = 16 << 10
"""The limit for all rules of a bucket together. Every peer that uses the bucket keeps them in memory."""
ID_CHARACTERS: Final = 255
KEY_BYTES: Final = 1024

CREATED, REMOVED, EXPIRED = "s3:ObjectCreated", "s3:ObjectRemoved", "s3:LifecycleExpiration"
TAGGED, ACL_SET = "s3:ObjectTagging", "s3:ObjectAcl"
PUT, POST, COPY, COMPLETE = "Put", "Post", "Copy", "CompleteMultipartUpload"
DELETE, MARKER = "Delete", "DeleteMarkerCreated"
KINDS: Final = {
    CREATED: (PUT, POST, COPY, COMPLETE),
    REMOVED: (DELETE, MARKER),
    EXPIRED: (DELETE, MARKER),
    TAGGED: (PUT, DELETE),
    ACL_SET: (PUT,),
}
"""The changes that can be reported, by family. `FAMILY:*` stands for all changes of a family."""
QUEUE, TOPIC, FUNCTION = "sqs", "sns", "lambda"
"""What S3's clients call a target. Atoll treats all three alike, and returns the word that the client used."""
TARGET: Final = re.compile("[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?")
"""The name of a target."""


class Rule(NamedTuple):
    """One rule: changes of the objects whose keys have this prefix and suffix are reported to a target."""

    id: str
    target: str
    events: tuple[str, ...]
    """As the client named them: `s3:ObjectCreated:Put`, or `s3:ObjectCreated:*`."""
    prefix: str = ""
    suffix: str = ""
    service: str = QUEUE

    def fits(self, event: str, key: bytes) -> bool:
        """Whether the rule matches this change of this key. `event`: S3's name for it, such as `s3:ObjectCreated:Put`."""
        return (
            (event in self.events or f"{event.rpartition(':')[0]}:*" in self.events)
            and key.startswith(self.prefix.encode())
            and key.endswith(self.suffix.encode())
        )

    def to_map(self) -> dict[str, Any]:
        """Return the rule in the form that JSON shows."""
        told = {"id": self.id, "target": self.target, "events": list(self.events)}
        told |= {name: value for name in ("prefix", "suffix") if (value := getattr(self, name))}
        return told if self.service == QUEUE else told | {"service": self.service}


def rules_of(bucket: Bucket) -> Sequence[Rule]:
    """Return the notification rules in a bucket's record."""
    return loaded(None if bucket.more is None else bucket.more.get(RULES))


def stored(rules: Sequence[Rule]) -> list[Any] | None:
    """Return the rules as the field RULES holds them; None if there are none."""
    return [[id, target, list(events), *rest] for id, target, events, *rest in rules] or None


def loaded(found: list[Any] | None) -> Sequence[Rule]:
    """Return the rules in the field RULES."""
    return [Rule(id, target, tuple(events), *rest) for id, target, events, *rest in found or ()]


def to_map(rules: Sequence[Rule]) -> dict[str, Any]:
    """Return the JSON document that `parse` takes."""
    return {"rules": [rule.to_map() for rule in rules]}


# --- which rules are valid


def parse(told: object) -> list[Rule]:
    """Read the rules in a JSON document; one without an id gets that of `id_of`. Raises Invalid for wrong fields and
    types; `check` validates the values."""
    if not isinstance(told, dict) or told.keys() != {"rules"} or not isinstance(told["rules"], list):
        raise _wrong(
            'they are an object like {"rules": [{"target": "NAME", "events": ["s3:ObjectCreated:*"]}]}'
        )
    _check_count(told["rules"])
    return [_rule(number, one) for number, one in enumerate(told["rules"], 1)]


def _check_count(rules: Sequence[object]) -> None:
    if len(rules) > MOST:
        raise _wrong(f"there are {len(rules)} rules; a bucket has at most {MOST}")


def _rule(number: int, told: object) -> Rule:
    """Read one rule of a document. `number`: its position, from 1, for errors. Raises Invalid."""
    if not isinstance(told, dict) or (
        unknown := told.keys() - {"id", "target", "events", "prefix", "suffix", "service"}
    ):
        what = f"the unknown field {min(unknown)!r}" if isinstance(told, dict) else "no fields"
        raise _wrong(f"rule {number} has {str(what)[:80]}")
    events = told.get("events")
    texts: dict[str, Any] = {"target": told.get("target")}
    texts |= {name: told.get(name) or "" for name in ("id", "prefix", "suffix")}
    texts["service"] = told.get("service", QUEUE)
    if not isinstance(events, list) or not all(type(one) is str for one in (*events, *texts.values())):
        raise _wrong(f"rule {number} needs a target and a list of events; all other fields are texts")
    rule = Rule(events=tuple(events), **texts)
    return rule._replace(id=rule.id or id_of(rule))


def id_of(rule: Rule) -> str:
    """Return the id of a rule that was given none. It is made from the rule's content, so equal rules have equal ids."""
    return hashlib.sha256(repr(rule._replace(id="")).encode("utf-8", "surrogatepass")).hexdigest()[:16]


def check(rules: Sequence[Rule]) -> None:
    """Raises Invalid if these rules are malformed, too many or too long, share an id, or overlap. Whether their targets
    exist is not checked."""
    _check_count(rules)
    for rule in rules:
        _check(rule)
    if len({rule.id for rule in rules}) < len(rules):
        raise _wrong("two rules have the same id")
    if len(msgpack.packb([list(rule) for rule in rules])) > MOST_BYTES:
        raise _wrong(f"they take more than {MOST_BYTES:,} bytes in all")
    changes = [(rule, _members(rule.events)) for rule in rules]
    for (one, these), (other, those) in combinations(changes, 2):
        if not these.isdisjoint(those) and _share_keys(one, other):
            raise _wrong(
                f"those for {_about(one)} and for {_about(other)} match the same change of an object;"
                " give them prefixes, suffixes or events that do not overlap"
            )


def _about(rule: Rule) -> str:
    """Return a rule's target and keys, for messages: clients need not give ids."""
    return f"{rule.target} (keys {f'{rule.prefix}*{rule.suffix}'!r})"


def _check(rule: Rule) -> None:
    """Raises Invalid if this rule is not valid by itself."""
    if not 0 < len(rule.id) <= ID_CHARACTERS:
        raise _wrong(f"an id has 1 to {ID_CHARACTERS} characters")
    if TARGET.fullmatch(rule.target) is None:
        raise _wrong(f"{rule.target[:80]!r} is not a valid target name")
    if rule.service not in (QUEUE, TOPIC, FUNCTION):
        raise _wrong(f"the service of {rule.id!r} must be {QUEUE}, {TOPIC} or {FUNCTION}")
    if not rule.events:
        raise _wrong(f"the rule {rule.id!r} has no events")
    for event in rule.events:
        family, _, member = event.rpartition(":")
        if member not in (*KINDS.get(family, ()), *(("*",) if family in KINDS else ())):
            known = ", ".join(f"{family}:*" for family in KINDS)
            raise _wrong(f"{event[:80]!r} is no known event; use {known}, or one of their members")
    for what in (rule.id, rule.prefix, rule.suffix):
        try:
            size = len(what.encode())
        except UnicodeEncodeError:
            raise _wrong(f"id, prefix or suffix of {rule.id!r} is not valid Unicode") from None
        if size > KEY_BYTES:
            raise _wrong(f"a prefix or suffix has at most {KEY_BYTES} bytes")


def _share_keys(one: Rule, other: Rule) -> bool:
    """Whether one key could match both rules."""
    return (one.prefix.startswith(other.prefix) or other.prefix.startswith(one.prefix)) and (
        one.suffix.endswith(other.suffix) or other.suffix.endswith(one.suffix)
    )


def _members(events: Iterable[str]) -> set[str]:
    """Return the changes that these names stand for, with `FAMILY:*` expanded."""
    found: set[str] = set()
    for event in events:
        family, _, member = event.rpartition(":")
        found |= {f"{family}:{one}" for one in (KINDS[family] if member == "*" else (member,))}
    return found


def _wrong(why: str) -> Invalid:
    """The error (InvalidArgument) for notification rules that are refused for this reason."""
    return invalid_argument(f"these rules for notifications cannot be set: {why}")
