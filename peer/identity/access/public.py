"""What a bucket's rules open to others, for display. No request is judged by it; `judge` does that.

It errs towards public: a statement counts whatever its conditions are, unless they admit only narrow networks.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct

from peer.identity.access.policy import ACTIONS, ALLOW, DENY, EVERYBODY, LISTINGS, Statement
from peer.identity.access.rules import CANNED, PRINCIPALS, RESTRICT, acl_of, blocks, obeys_acls, policy_in
from peer.objects.heads import ACL, Head

READS: Final = frozenset(("s3:getobject", "s3:getobjectversion"))
WRITES: Final = frozenset(name for name in ACTIONS if name.startswith(("s3:put", "s3:delete", "s3:abort")))


class Public(Struct):
    """What everybody may do through the S3 port, according to the bucket's policy and ACL. ACLs of single objects are not
    counted."""

    read: list[str]
    """Patterns of the object names that may be read: `*` stands for any characters, and `?` for one."""
    closed: list[str]
    """Patterns of the object names that are excepted from `read`."""
    lists: bool
    """Whether objects may be listed."""
    writes: bool
    """Whether anything may be stored, deleted or changed."""


def public_of(rights: Mapping[str, str], bucket: str) -> Public | None:
    """None if the bucket is not public, neither by its policy nor by its ACL."""
    policy = policy_in(rights, bucket)
    statements = () if policy is None else policy.statements
    allows = [stmt for stmt in statements if stmt.is_public]
    if allows and RESTRICT in blocks(rights):  # which closes the bucket to its ACL, too
        return None
    by_acl = CANNED[rights.get(ACL, "private")] if obeys_acls(rights) else ()
    if not allows and not by_acl:
        return None
    return _summary(allows, statements, by_acl, bucket)


def granted_in(rights: Mapping[str, str], bucket: str) -> dict[str, Public]:
    """What the policy allows to others than the public, by their names. Denies are not counted."""
    policy = policy_in(rights, bucket)
    if policy is None or (policy.is_public and RESTRICT in blocks(rights)):
        return {}
    names = {id: name for name, id in json.loads(rights.get(PRINCIPALS, "{}")).items()}
    names[EVERYBODY] = "the public of some networks"
    allows: dict[str, list[Statement]] = {}
    for statement in policy.statements:
        for id in sorted(statement.who) if statement.effect == ALLOW and not statement.is_public else ():
            allows.setdefault(names.get(id, id), []).append(statement)
    return {name: _summary(statements, (), (), bucket) for name, statements in allows.items()}


def _summary(
    allows: Sequence[Statement], statements: Sequence[Statement], by_acl: Sequence[str], bucket: str
) -> Public:
    reading = [stmt for stmt in allows if _covered(stmt, READS)]
    read = [key for stmt in reading for key in (["*"] if stmt.other_resources else _key_globs(stmt))]
    closed = [key for stmt in statements if _closes(stmt, reading) for key in _key_globs(stmt)]
    return Public(
        read=sorted(set(read)),
        closed=sorted(set(closed)) if read else [],
        lists="READ" in by_acl or any(_covered(stmt, LISTINGS) and stmt.is_on(bucket) for stmt in allows),
        writes="WRITE" in by_acl or any(_covered(stmt, WRITES) for stmt in allows),
    )


def opens_all(rights: Mapping[str, str], bucket: str) -> bool:
    """Whether the policy is public for all keys alike, so that the bucket has no private ones to hide."""
    policy, public = policy_in(rights, bucket), public_of(rights, bucket)
    if policy is None or public is None or "*" not in public.read or policy.needs_tags:
        return False
    return not any(stmt.effect == DENY or stmt.other_resources for stmt in policy.statements)


def is_public_object(rights: Mapping[str, str], bucket: str, head: Head) -> bool:
    """Whether the object's own ACL lets others read it."""
    if not CANNED[acl_of(head)] or not obeys_acls(rights):
        return False
    policy = policy_in(rights, bucket)
    return not (policy is not None and policy.is_public and RESTRICT in blocks(rights))


def _covered(statement: Statement, actions: frozenset[str]) -> frozenset[str]:
    return frozenset(filter(statement.names, actions))


def _closes(statement: Statement, reading: Sequence[Statement]) -> bool:
    """Whether anonymous senders certainly cannot read the keys that the statement lists."""
    if statement.effect != DENY:
        return statement.other_resources and list(reading) == [statement]
    opened = frozenset[str]().union(*(_covered(stmt, READS) for stmt in reading))
    for_strangers = (EVERYBODY in statement.who) != statement.others
    certain = for_strangers and not statement.conditions and not statement.other_resources
    return certain and opened <= _covered(statement, READS)


def _key_globs(statement: Statement) -> list[str]:
    patterns = []
    for resource in statement.resources:
        name, slash, key = resource.text.partition("/")
        if name.endswith("*") and not slash:
            patterns.append("*")
        elif key:
            # A `*` in the bucket's part also stands for the beginning of a key.
            opens = statement.effect != DENY and not statement.other_resources
            patterns += [key, f"*/{key}"] if opens and "*" in name and key != "*" else [key]
    return patterns
