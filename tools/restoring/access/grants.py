"""Compares access rights at two times of a backup, so that a restore does not expose files unnoticed.

`LateGrants` handles this case: somebody deletes a secret, and then shares its folder. The backup copies both changes in
parallel, so if the cluster is lost just then, it may have only the share. A full restore therefore applies all revocations,
but restores no share, link, bucket policy or ACL from after the covered time.

`revived_access` handles the opposite case: a restore to an earlier time brings back the users and policies of that time.

An account's state holds its rows from the cluster's database, by id, under "rows". A bucket's state holds its "tenant" and
its "rights": policy, ACL, public access block and ownership.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator, Sequence
from typing import Any

from peer.services.backup.target.names import ACCOUNTS, BUCKETS, key_of, prefix_of
from peer.services.backup.target.records import VersionDescription
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.bucket_states import BucketState
from tools.restoring.reading.history import History
from tools.restoring.reading.key_versions import last_change_us
from tools.restoring.reading.source import Damaged, Source

Fields = dict[str, Any]
USER_PREFIX, TENANT_PREFIX, KEY_PREFIX, LINK_PREFIX = b"1/", b"2/", b"3/key-", b"4/"
"""The names of users, of tenants, of access keys, and of links and shares, under ACCOUNTS begin with these."""
DISABLED = "disabled"
"""The state of a user or tenant that an operator has disabled."""
_ROLES = ("user", "viewer", "operator")
"""From the lowest to the highest."""
_NARROWING = ("policies", "groups", "confined")
"""With any of these fields, a user may only do what policies allow."""
_MAX_POLICY_BYTES = 20 << 10
_ACCOUNT_KINDS = {
    b"1/user": "user",
    b"3/key": "access key",
    b"3/group": "group",
    b"3/policy": "policy",
    b"3/provider": "provider",
}
_HARMLESS_FIELDS = (
    "used",
    "seen",
    "generation",
    "moving",
    "email",
    "phone",
    "limits",
    "receive",
    "made with",
    "lapse from",
)
"""The fields of accounts and links whose changes let nobody read more."""
_RESTRICTING_FIELDS = ("revoked", "factors")
"""The fields of a row that only restrict access: the mark of a revoked access key, and a user's second factors."""


class LateGrants:
    """The access that was granted after the covered time. `withhold` fills the attributes."""

    def __init__(self, plan: RestorePlan) -> None:
        self.withheld: list[str] = []
        """Descriptions of the grants that were removed from the plan."""
        self.kept: list[str] = []
        """Descriptions of the late changes that stay in the plan, because they may revoke access as well as grant it."""
        self.shared_buckets: set[str] = set()
        """The buckets that are restored with a share, a link, a policy or an ACL, so that others may read them."""
        self._plan, self._source = plan, plan.source

    def withhold(self) -> None:
        """Remove the late grants from the plan.

        The plan's `recovered_buckets` had been deleted, and come back as a precaution against losing moved files. Nobody
        expects them to be readable, so all access to them counts as late."""
        for part in self._plan.parts:
            self._narrow_bucket(part)
        for history in self._source.histories(prefix_of(ACCOUNTS)):
            if _is_link(history):
                self._withhold_link_if_late(history)
            elif kind := _account_kind(history):
                self.kept += [
                    f"{kind} {row.get('name') or row.get('label') or 'without a label'}"
                    for row in self._late_rows(history)
                ]

    def _withhold_link_if_late(self, history: History) -> None:
        for link in rows_at(self._source, history, None).values():
            if self._late_rows(history) or link["bucket"] in self._plan.recovered_buckets:
                self.withheld.append(row_name(link))
                self._plan.withheld_accounts.add(history.name)
            else:
                self.shared_buckets.add(link["bucket"])

    def _late_rows(self, history: History) -> list[Fields]:
        """Return the rows of an account or link whose change after the covered time may grant access."""
        if last_change_us(history) <= self._plan.covered_us:
            return []
        before = rows_at(self._source, history, self._plan.covered_us)
        now = rows_at(self._source, history, None)
        if not now and "/group-" in history.name:  # a deleted group may have denied something to its members
            return list(before.values())
        return [
            row for id, row in now.items() if _granting_fields(row) != _granting_fields(before.get(id, {}))
        ]

    def _narrow_bucket(self, part: Part) -> None:
        """Limit the bucket's rights to what they also allowed at the covered time."""
        gets_other_name = bool(part.scope.into)  # such a bucket is created without any rights
        if gets_other_name or not isinstance(part.settings, VersionDescription):
            return
        name, state = part.scope.bucket, part.settings.state
        before = _state_at(self._source, self._source.history_of(BUCKETS, name), self._plan.covered_us)
        was_created_later = before.get("created_us") != state["created_us"]
        if was_created_later or name in self._plan.recovered_buckets:
            before = state | {"rights": {}}  # it counts as having been private
        rights = narrow_rights(before["rights"], state["rights"])
        if rights != state["rights"]:
            self.withheld.append(f"what the policy, ACL or public access of the bucket {name} allows")
            part.settings = part.settings._replace(state=state | {"rights": rights})
        if before["tenant"] != state["tenant"] or _lifts_denials(before["rights"], rights):
            self.kept.append(f"bucket {name}")
        if "policy" in rights or rights.get("acl", "private") != "private":
            self.shared_buckets.add(name)


def _is_link(history: History) -> bool:
    _, key, _ = key_of(history.name)
    return key.startswith(LINK_PREFIX)


def _account_kind(history: History) -> str | None:
    _, key, _ = key_of(history.name)
    prefix, _, _ = key.partition(b"-")
    return _ACCOUNT_KINDS.get(prefix)


def _state_at(source: Source, history: History, at_us: int | None) -> Fields:
    """Read the state of an account or bucket at a time (None: the newest). It is empty if it is absent or damaged."""
    for description in source.read_records(list(history.records_at(at_us))):
        if isinstance(description, VersionDescription):
            return description.state
        if not isinstance(description, Damaged):
            raise description
    return {}


def rows_at(source: Source, history: History, at_us: int | None) -> dict[str, Fields]:
    return dict(_state_at(source, history, at_us).get("rows", {}))


def revived_access(plan: RestorePlan) -> Iterator[str]:
    """Name the changed buckets and accounts whose earlier state a full restore brings back. `ended` handles the rest."""
    if not plan.is_full_restore or plan.at_us is None:
        return
    for part in plan.parts:
        restored = part.settings
        if not isinstance(restored, VersionDescription):
            continue
        last = last_settings_if_changed(plan.bucket_states(part.scope.bucket), restored)
        if last and restored.state["tenant"] != last.description.state["tenant"]:
            yield f"the tenant of bucket {part.scope.bucket}"
    for history in plan.source.histories(prefix_of(ACCOUNTS)):
        kind = _account_kind(history)
        if kind not in (None, "access key") and last_change_us(history) > plan.at_us:
            then, now = rows_at(plan.source, history, plan.at_us), rows_at(plan.source, history, None)
            for id, row in then.items():
                last_row = now.get(id, {})
                row = narrow_user(row, last_row) if kind == "user" else row
                if row.get("state") != DISABLED and _access_fields(row) != _access_fields(last_row):
                    yield f"{kind} {row['name']}"


def narrow_user(then: Fields, last: Fields) -> Fields:
    """Return a user's row without the access that its `last` row has lost. That row is empty if the user was deleted."""
    more, last_more = dict(then["more"] or {}), last.get("more") or {}
    # Any other policy or group may allow less, or deny more.
    limits, last_limits = ([fields.get(name) for name in _NARROWING] for fields in (more, last_more))
    is_narrowed = any(last_limits) and last_limits != limits
    if not last or last["state"] == DISABLED or last["tenant"] != then["tenant"] or is_narrowed:
        if not last_more.get("unmapped"):
            more.pop("unmapped", None)  # it lets a sign-in through a provider enable the user
        then = then | {"state": DISABLED}
    if last and _ROLES.index(last["role"]) < _ROLES.index(then["role"]):
        if "overruled" in last_more:  # it keeps a provider's rules from giving the role back
            more["overruled"] = last_more["overruled"]
        then = then | {"role": last["role"]}
    return then | {"more": more or None}


def last_settings_if_changed(
    states: Sequence[BucketState], restored: VersionDescription
) -> BucketState | None:
    """Return a bucket's last settings if their rights or tenant differ from those in its `restored` settings.

    `states` are the settings, oldest first, of all buckets that have had its name. Creation times tell those apart."""
    own_states = [state for state in states if state.bucket_id == restored.state["created_us"]]
    if not own_states:
        return None
    last = own_states[-1]
    has_changed = any(last.description.state[name] != restored.state[name] for name in ("rights", "tenant"))
    return last if has_changed else None


def allows_more(state: Fields, than: Fields) -> bool:
    """Return whether a bucket's `state` allows outsiders something that the state `than` does not."""
    return bool(narrow_rights(than["rights"], state["rights"]) != state["rights"])


def narrow_rights(before: dict[str, str], now: dict[str, str]) -> dict[str, str]:
    """Return the bucket rights `now`, without anything that they allow outsiders beyond the rights `before`."""
    rights = dict(now)
    # If a Deny was lifted, even an unchanged Allow may allow more than before.
    safe_statements = [] if _lifts_denials(before, now) else _statements(before)
    statements = [rule for rule in _statements(now) if rule["Effect"] == "Deny" or rule in safe_statements]
    if statements != _statements(now):
        del rights["policy"]  # if no statement is left, there is no policy
        if statements:
            rights["policy"] = _policy_with(now, statements)
    safe_acl = None if _lifts_denials(before, now) else before.get("acl")
    if now.get("acl", "private") not in ("private", safe_acl):
        del rights["acl"]
    blocks = now.get("block", "").split()
    if lifted := [block for block in before.get("block", "").split() if block not in blocks]:
        rights["block"] = " ".join(blocks + lifted)
    if before.get("ownership") == "BucketOwnerEnforced":  # this setting disables ACLs
        rights["ownership"] = before["ownership"]
    return rights


def with_denials(then: dict[str, str], last: dict[str, str]) -> dict[str, str]:
    """Return the bucket rights `then`, with the Deny statements that the `last` rights have added."""
    if not _lifts_denials(last, then):
        return then
    statements = _statements(then)
    statements += [rule for rule in _statements(last) if rule["Effect"] == "Deny" and rule not in statements]
    if (
        len(_policy_with(last, statements).encode()) > _MAX_POLICY_BYTES
    ):  # the cluster would refuse the bucket
        statements = [rule for rule in _statements(last) if rule in statements]
    # A policy comes with the ids of the users and tenants that it names, and the cluster in which those are valid.
    ids = json.loads(then.get("principals", "{}")) | json.loads(last.get("principals", "{}"))
    cluster = {name: text for name, text in last.items() if name == "principals of"}
    return then | cluster | {"policy": _policy_with(last, statements), "principals": json.dumps(ids)}


def _policy_with(rights: dict[str, str], statements: list[Fields]) -> str:
    policy = json.loads(rights["policy"]) | {"Statement": statements}
    return json.dumps(policy, ensure_ascii=False, separators=(",", ":"))


def _lifts_denials(before: dict[str, str], now: dict[str, str]) -> bool:
    statements = _statements(now)
    return any(rule["Effect"] == "Deny" and rule not in statements for rule in _statements(before))


def _statements(rights: dict[str, str]) -> list[Fields]:
    statements = json.loads(rights.get("policy", "{}")).get("Statement", [])
    return statements if isinstance(statements, list) else [statements]


def row_name(row: Fields) -> str:
    """Name a link or share by its path, and an access key by its id."""
    if "bucket" in row:
        return f"a {'share of' if 'to' in _granting_fields(row) else 'link to'} {_link_path(row)}"
    # An access key's id is usually derived from its user and its number. If the key's creator chose the id, the field
    # "number" holds a fixed prefix and then that id.
    user, number = (bytes.fromhex(row[field]["$hex"]) for field in ("user", "number"))
    _, is_given, given_id = number.partition(b"given\0")
    id = (
        given_id.decode(errors="replace")
        if is_given
        else base64.b32encode(user + number).decode().rstrip("=")
    )
    return f"access key {id} ({row['label']})" if row.get("label") else f"access key {id}"


def _link_path(link: Fields) -> str:
    key = bytes.fromhex(link["key"]["$hex"])  # rows store bytes as {"$hex": ...}
    return f"{link['bucket']}/{key.decode(errors='replace')}"


def _access_fields(row: Fields) -> tuple[Fields, object]:
    """Return the granting fields, plus the restricting ones, because going back in time can undo a restriction."""
    return _granting_fields(row), row.get("factors")


def _granting_fields(row: Fields) -> Fields:
    fields = row | (row.get("more") or {})  # "more" holds the optional fields of a row
    ignored = ("more", *_HARMLESS_FIELDS, *_RESTRICTING_FIELDS)
    return {name: value for name, value in fields.items() if name not in ignored}
