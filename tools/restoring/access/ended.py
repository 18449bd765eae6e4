"""Keeps a restore to an earlier time from reviving the users, access keys, links and public access that were ended later.

An attacker's deletions look like revocations, so those are left out as well. A key or link is cheap to make again, whereas
a stolen one that works again goes unnoticed.
"""

from __future__ import annotations

from collections.abc import Iterator

from peer.services.backup.target.names import ACCOUNTS, prefix_of
from peer.services.backup.target.records import VersionDescription
from tools.restoring.access.grants import (
    DISABLED,
    KEY_PREFIX,
    LINK_PREFIX,
    TENANT_PREFIX,
    USER_PREFIX,
    Fields,
    last_settings_if_changed,
    narrow_rights,
    narrow_user,
    row_name,
    rows_at,
    with_denials,
)
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.history import History
from tools.restoring.reading.key_versions import last_change_us

_LIMITS = ("secret", "password", "grants", "unlock", "policies", "policy", "most", "edit")
"""Besides its expiry, the fields that decide who can use a key or link, and for what."""
_LEFT_OUT = {"secret": {"$hex": ""}, "until_us": 0, "more": {"revoked": True}}
"""Turns a generated access key into a mark without a secret, which lets an operator give its id again."""


def withhold_ended(plan: RestorePlan) -> list[str]:
    """Remove from the plan what has ended since the restored time, and return its names."""
    names = [name for part in plan.parts for name in _withhold_rights(plan, part)]
    if plan.is_full_restore and plan.at_us is not None:
        for prefix, withhold in (
            (USER_PREFIX, _narrow_user),
            (TENANT_PREFIX, _keep_tenant_disabled),
            (KEY_PREFIX, _withhold_rows),
            (LINK_PREFIX, _withhold_rows),
        ):
            for history in plan.source.histories(prefix_of(ACCOUNTS, prefix)):
                if last_change_us(history) > plan.at_us:
                    names += withhold(plan, history)
    return names


def has_ended(then: Fields, last: Fields | None) -> bool:
    """Whether a key or link was deleted, expires sooner, or has other limits in its `last` row."""
    if (then["more"] or {}).get("revoked"):  # it is no key, but says whether its id can be given
        return False
    if last is None or 0 < last["until_us"] < (then["until_us"] or float("inf")):
        return True
    before, after = (row | (row["more"] or {}) for row in (then, last))
    return any(before.get(name) != after.get(name) for name in _LIMITS)


def _withhold_rights(plan: RestorePlan, part: Part) -> Iterator[str]:
    restored = part.settings
    if part.scope.into or plan.at_us is None or not isinstance(restored, VersionDescription):
        return
    if last := last_settings_if_changed(plan.bucket_states(part.scope.bucket), restored):
        denying = with_denials(restored.state["rights"], last.description.state["rights"])
        rights = narrow_rights(last.description.state["rights"], denying)
        part.settings = restored._replace(state=restored.state | {"rights": rights})
        if denying != restored.state["rights"]:
            yield f"the access that later Deny statements of bucket {part.scope.bucket} forbid; they stay in its policy"
        if rights != denying:
            yield f"the access that the policy or ACL of bucket {part.scope.bucket} gave to others"


def _narrow_user(plan: RestorePlan, history: History) -> Iterator[str]:
    """A disabled user's keys and links do not work, but the user's tenant and files come back."""
    last = rows_at(plan.source, history, None)
    for id, user in rows_at(plan.source, history, plan.at_us).items():
        narrowed = narrow_user(user, last.get(id, {}))
        _override(plan, history, {id: narrowed})
        if narrowed["state"] != user["state"]:
            yield f"all access of user {user['name']}, who comes back disabled"
        if narrowed["role"] != user["role"]:
            yield f"the role {user['role']} of user {user['name']}, who keeps the role {narrowed['role']}"


def _keep_tenant_disabled(plan: RestorePlan, history: History) -> Iterator[str]:
    last = rows_at(plan.source, history, None)
    for id, tenant in rows_at(plan.source, history, plan.at_us).items():
        if tenant["state"] != DISABLED and last.get(id, {}).get("state") == DISABLED:
            _override(plan, history, {id: tenant | {"state": DISABLED}})
            yield f"all access of tenant {tenant['name']}, which stays disabled"


def _withhold_rows(plan: RestorePlan, history: History) -> Iterator[str]:
    then, last = rows_at(plan.source, history, plan.at_us), rows_at(plan.source, history, None)
    kept = {}
    for id, row in then.items():
        if has_ended(row, last.get(id)):
            yield row_name(row)
            if "number" in row and not row["number"]["$hex"].startswith(b"given\0".hex()):
                kept[id] = row | _LEFT_OUT
        elif "used" in row:  # a link's later downloads count against its limit
            kept[id] = row | {"used": last[id]["used"]}
        else:
            kept[id] = row
    if kept:
        _override(plan, history, kept)
    elif then:
        plan.withheld_accounts.add(history.name)


def _override(plan: RestorePlan, history: History, rows: dict[str, Fields]) -> None:
    for record in history.records_at(plan.at_us):
        plan.overrides[record] = {"rows": rows}
