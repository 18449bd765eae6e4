"""Compares the settings that a bucket had at two times, and keeps only the access that both give. Pure functions.

A bucket's state holds its "tenant", its optional fields in "more", and its "rights". Those are texts: the policy with the
ids of its principals, the ACL, the public access block, the object ownership, the CORS rules and the website.
"""

import json
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

State = dict[str, Any]
Rights = dict[str, str]
Statement = dict[str, Any]
_MAX_POLICY_BYTES = 20 << 10
_MAX_SHOWN = 2000
_BLOCKS = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
_CLOSED: Rights = {"block": "IgnorePublicAcls"}
"""Rights that allow nothing to anybody outside the bucket's tenant."""
_NOTIFICATIONS, _SSE_C_BLOCKED = "notify", "sse-c blocked"


class Narrowed(NamedTuple):
    state: State
    withheld: list[str]
    """Phrases that tell the operator what is left out."""
    tenant_doubt: str
    """Why the bucket's own tenant may have lost access that `state` would give it, or ""."""


class _Shape(msgspec.Struct):
    created_us: int
    tenant: str
    rights: Rights
    more: dict[str, Any]


def is_well_formed(state: State) -> bool:
    """Whether the other functions can read a state that may be forged."""
    try:
        shape = msgspec.convert(state, _Shape)
        msgspec.convert(_statements(shape.rights), list[Statement])
        msgspec.convert([_cors_rules(shape.rights), shape.more.get(_NOTIFICATIONS, [])], list[list[Any]])
    except ValueError, AttributeError, RecursionError, msgspec.ValidationError:
        return False
    return True


def narrow_bucket(name: str, then: State, trusted: Sequence[State], untrusted: Sequence[State]) -> Narrowed:
    """Return the settings `then` without the access that a later state forbids (CATALOG-4).

    An empty later state is one that cannot be read. Nothing is copied from an `untrusted` state, not even a Deny."""
    later = [state for state in (*trusted, *untrusted) if state]
    denying = then["rights"]
    for state in filter(None, trusted):
        denying = with_denials(denying, state["rights"])
    doubt, withheld = "", []
    if len(later) < len(trusted) + len(untrusted):
        doubt = "its later settings cannot be read"
    elif lost := _missing_denials([state["rights"] for state in later], denying):
        doubt = "it got Deny statements that cannot be restored"
        withheld.append(
            f"these later statements of bucket {name}, which you must check: {json.dumps(lost)[:_MAX_SHOWN]}"
        )
    rights = denying
    for state in later:
        rights = narrow_rights(state["rights"], rights)
    if doubt or any(_loses_restriction(state["rights"], rights) for state in (then, *later)):
        rights = narrow_rights(_CLOSED, rights)
    narrowed = then | {"rights": rights}
    if denying != then["rights"]:
        withheld.append(
            f"the access that later Deny statements of bucket {name} forbid; they stay in its policy"
        )
    if rights != denying:
        withheld.append(f"the access that the policy or ACL of bucket {name} gave to others")
    for state in later:
        narrowed, nouns = _narrow_other_settings(narrowed, state)
        withheld += [f"{noun} of bucket {name}" for noun in nouns]
    if any(state["tenant"] != then["tenant"] for state in later):
        doubt = "it was given to another tenant"
    return Narrowed(narrowed, list(dict.fromkeys(withheld)), doubt)


def _narrow_other_settings(then: State, later: State) -> tuple[State, list[str]]:
    """Return the state without what `later` has switched off, and what that is."""
    rights, more, nouns = dict(then["rights"]), dict(then["more"]), []
    cors = [rule for rule in _cors_rules(rights) if rule in _cors_rules(later["rights"])]
    if cors != _cors_rules(rights):
        del rights["cors"]
        rights |= {"cors": json.dumps(cors)} if cors else {}
        nouns.append("CORS rules")
    if "website" in rights and "website" not in later["rights"]:
        del rights["website"]
        nouns.append("the website")
    notifications = more.get(_NOTIFICATIONS, [])
    kept = [rule for rule in notifications if rule in later["more"].get(_NOTIFICATIONS, [])]
    if kept != notifications:
        del more[_NOTIFICATIONS]
        more |= {_NOTIFICATIONS: kept} if kept else {}
        nouns.append("notification rules")
    if later["more"].get(_SSE_C_BLOCKED) and not more.get(_SSE_C_BLOCKED):
        more[_SSE_C_BLOCKED] = True
        nouns.append("the use of SSE-C for new objects")
    return then | {"rights": rights, "more": more}, nouns


def _loses_restriction(original: Rights, narrowed: Rights) -> bool:
    """RestrictPublicBuckets shuts out all other tenants, but only while a statement makes the policy public."""
    dropped = [rule for rule in _statements(original) if rule not in _statements(narrowed)]
    is_restricted = "RestrictPublicBuckets" in original.get("block", "").split()
    return is_restricted and any("*" in str(rule.get("Principal", "*")) for rule in dropped)


def without_grants(state: State, *, of_objects: bool = False) -> State:
    """Return the state without its Allow statements and its ACL. With `of_objects`, it also ignores the ACLs of objects."""
    return state | {"rights": narrow_rights(_CLOSED if of_objects else {}, state["rights"])}


def ignores_acls(rights: Rights) -> bool:
    return (
        "IgnorePublicAcls" in rights.get("block", "").split()
        or rights.get("ownership") == "BucketOwnerEnforced"
    )


def allows_more(state: State, than: State) -> bool:
    """Return whether a bucket's `state` allows outsiders something that the state `than` does not."""
    return bool(narrow_rights(than["rights"], state["rights"]) != state["rights"])


def narrow_rights(limit: Rights, rights: Rights) -> Rights:
    """Return `rights` without anything that they allow outsiders beyond the rights `limit`."""
    narrowed = dict(rights)
    # If a Deny is missing, even an Allow that both have may allow more.
    lacks_denials = lifts_denials(limit, rights)
    safe_statements = [] if lacks_denials else _statements(limit)
    statements = [rule for rule in _statements(rights) if _is_denial(rule) or rule in safe_statements]
    if statements != _statements(rights):
        del narrowed["policy"]  # if no statement is left, there is no policy
        if statements:
            narrowed["policy"] = _policy_with(rights, statements)
    safe_acl = None if lacks_denials else limit.get("acl")
    if rights.get("acl", "private") not in ("private", safe_acl):
        del narrowed["acl"]
    blocks = rights.get("block", "").split()
    limit_blocks = limit.get("block", "").split()
    if lifted := [block for block in _BLOCKS if block in limit_blocks and block not in blocks]:
        narrowed["block"] = " ".join(blocks + lifted)
    if limit.get("ownership") == "BucketOwnerEnforced":  # this setting disables ACLs
        narrowed["ownership"] = limit["ownership"]
    return narrowed


def with_denials(then: Rights, last: Rights) -> Rights:
    """Return the rights `then` with the Deny statements that `last` has added, if one policy can hold them all."""
    if not lifts_denials(last, then):
        return then
    statements = _statements(then)
    statements += [rule for rule in _statements(last) if _is_denial(rule) and rule not in statements]
    policy = _policy_with(last, statements)
    # A policy comes with the ids of the users and tenants that it names, and the cluster in which those are valid.
    clusters = {rights["principals of"] for rights in (then, last) if "principals of" in rights}
    if len(policy.encode()) > _MAX_POLICY_BYTES or len(clusters) > 1:
        return then
    ids = json.loads(last.get("principals", "{}")) | json.loads(then.get("principals", "{}"))
    cluster = {"principals of": clusters.pop()} if clusters else {}
    return then | cluster | {"policy": policy, "principals": json.dumps(ids)}


def lifts_denials(before: Rights, after: Rights) -> bool:
    return bool(_missing_denials([before], after))


def _missing_denials(others: Sequence[Rights], rights: Rights) -> list[Statement]:
    """Return the Deny statements of `others` that `rights` lack, each once."""
    own = _statements(rights)
    denials = (rule for other in others for rule in _statements(other) if _is_denial(rule))
    return list({json.dumps(rule): rule for rule in denials if rule not in own}.values())


def _is_denial(rule: Statement) -> bool:
    return rule.get("Effect") == "Deny"


def _policy_with(rights: Rights, statements: list[Statement]) -> str:
    policy = json.loads(rights["policy"]) | {"Statement": statements}
    return json.dumps(policy, ensure_ascii=False, separators=(",", ":"))


def _statements(rights: Rights) -> list[Statement]:
    statements = json.loads(rights.get("policy", "{}")).get("Statement", [])
    return statements if isinstance(statements, list) else [statements]


def _cors_rules(rights: Rights) -> list[object]:
    rules: list[object] = json.loads(rights.get("cors", "[]"))
    return rules
