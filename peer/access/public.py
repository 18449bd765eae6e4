"""What a bucket's rules open to others, for display. No request is judged by it; `judge` does that.

It errs towards public: a statement counts whatever its conditions are, unless they admit only narrow networks.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from peer.access.policy import ACTIONS, ALLOW, DENY, EVERYBODY, LISTINGS, Statement
from peer.access.rules import CANNED, PRINCIPALS, RESTRICT, acl_of, blocks, obeys_acls, policy_in
from peer.objects.heads import ACL, Head

READS: Final = frozenset(("s3:getobject", "s3:getobjectversion"))
WRITES: Final = frozenset(one for one in ACTIONS if one.startswith(("s3:put", "s3:delete", "s3:abort")))


class Public(Struct):
    """What everybody may do through the S3 port, by the bucket's policy and ACL. ACLs of single objects are not counted."""

    read: list[str]
    """Patterns of the keys whose objects they may read: `*` stands for any characters, `?` for one."""
    closed: list[str]
    """Patterns of the keys that are excepted from `read`."""
    lists: bool
    """Whether they may list keys."""
    writes: bool
    """Whether they may store, delete or change something."""


def public_of(rights: Mapping[str, str], bucket: str) -> Public | None:
    """None if the bucket is not public, neither by its policy nor by its ACL."""
    policy = policy_in(rights, bucket)
    statements = () if policy is None else policy.statements
    opening = [one for one in statements if one.is_public]
    if opening and RESTRICT in blocks(rights):  # which closes the bucket to its ACL, too
        return None
    by_acl = CANNED[rights.get(ACL, "private")] if obeys_acls(rights) else ()
    if not opening and not by_acl:
        return None
    return _opened(opening, statements, by_acl, bucket)


def granted_in(rights: Mapping[str, str], bucket: str) -> dict[str, Public]:
    """What the policy allows to others than the public, by their names. Denies are not counted."""
    policy = policy_in(rights, bucket)
    if policy is None or (policy.is_public and RESTRICT in blocks(rights)):
        return {}
    names = {id: name for name, id in json.loads(rights.get(PRINCIPALS, "{}")).items()}
    names[EVERYBODY] = "the public of some networks"
    opening: dict[str, list[Statement]] = {}
    for statement in policy.statements:
        for id in sorted(statement.who) if statement.effect == ALLOW and not statement.is_public else ():
            opening.setdefault(names.get(id, id), []).append(statement)
    return {name: _opened(statements, (), (), bucket) for name, statements in opening.items()}


def _opened(
    opening: Sequence[Statement], statements: Sequence[Statement], by_acl: Sequence[str], bucket: str
) -> Public:
    reading = [one for one in opening if _names(one, READS)]
    read = [key for one in reading for key in (["*"] if one.other_resources else _keys(one))]
    closed = [key for one in statements if _closes(one, reading) for key in _keys(one)]
    return Public(
        read=sorted(set(read)),
        closed=sorted(set(closed)) if read else [],
        lists="READ" in by_acl or any(_names(one, LISTINGS) and one.is_on(bucket) for one in opening),
        writes="WRITE" in by_acl or any(_names(one, WRITES) for one in opening),
    )


def opens_all(rights: Mapping[str, str], bucket: str) -> bool:
    """Whether the policy is public for all keys alike, so that the bucket has no private ones to hide."""
    policy, public = policy_in(rights, bucket), public_of(rights, bucket)
    if policy is None or public is None or "*" not in public.read or policy.asks_for_tags:
        return False
    return not any(one.effect == DENY or one.other_resources for one in policy.statements)


def is_public_object(rights: Mapping[str, str], bucket: str, head: Head) -> bool:
    """Whether the object's own ACL lets others read it."""
    if not CANNED[acl_of(head)] or not obeys_acls(rights):
        return False
    policy = policy_in(rights, bucket)
    return not (policy is not None and policy.is_public and RESTRICT in blocks(rights))


def _names(statement: Statement, actions: frozenset[str]) -> frozenset[str]:
    """Those of the actions that the statement is about."""
    return frozenset(filter(statement.names, actions))


def _closes(statement: Statement, reading: Sequence[Statement]) -> bool:
    """Whether strangers can certainly not read the keys that the statement lists."""
    if statement.effect != DENY:
        return statement.other_resources and list(reading) == [statement]
    opened = frozenset[str]().union(*(_names(one, READS) for one in reading))
    for_strangers = (EVERYBODY in statement.who) != statement.others
    certain = for_strangers and not statement.conditions and not statement.other_resources
    return certain and opened <= _names(statement, READS)


def _keys(statement: Statement) -> list[str]:
    """The patterns of keys in the statement's resources."""
    found = []
    for resource in statement.resources:
        name, slash, key = resource.text.partition("/")
        if name.endswith("*") and not slash:
            found.append("*")
        elif key:
            # A `*` in the bucket's part also stands for the beginning of a key.
            opens = statement.effect != DENY and not statement.other_resources
            found += [key, f"*/{key}"] if opens and "*" in name and key != "*" else [key]
    return found
