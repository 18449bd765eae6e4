"""Compares access rights at two times of a backup, so that a restore does not expose files unnoticed.

`LateGrants` handles this case: somebody deletes a secret, and then shares its folder. The backup copies both changes in
parallel, so if the cluster is lost just then, it may have only the share. A full restore therefore applies all revocations,
but restores no share, link, bucket policy or ACL from after the **covered time**, up to which the backup has all deletions.

`revived_access` handles the opposite case: a restore to an earlier time brings back access that was revoked since.

The backup stores users, access keys, groups, policies, providers and links as keys of its accounts area. The state of each
has database "rows". The state of a bucket has its "tenant" and its "rights": policy, ACL, public access block and ownership.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator, Sequence
from typing import Any

from peer.backup.target.names import ACCOUNTS, BUCKETS, folder_of, key_of, prefix_of
from peer.backup.target.records import VersionDescription
from tools.restoring.deletions import BucketState, DeletionGroup
from tools.restoring.history import History
from tools.restoring.key_versions import last_change_us
from tools.restoring.plan import Part, RestorePlan
from tools.restoring.source import Damaged, Source

Fields = dict[str, Any]
LINK_PREFIX = b"4/"
"""The keys of links and shares in the accounts area begin with this."""
_ACCOUNT_KINDS = {
    b"1/user": "user",
    b"3/key": "access key",
    b"3/group": "group",
    b"3/policy": "policy",
    b"3/provider": "provider",
}
_HARMLESS_FIELDS = (
    "used",
    "moving",
    "receive",
    "revoked",
    "email",
    "phone",
    "generation",
    "factors",
    "seen",
    "limits",
)
"""A change to one of these fields of an account or link lets nobody read more."""


class LateGrants:
    """Constructing it removes from the plan the access that was granted after the covered time."""

    def __init__(self, plan: RestorePlan) -> None:
        self.withheld: list[str] = []
        """Descriptions of the grants that were removed."""
        self.kept: list[str] = []
        """Descriptions of the late changes that stay in the plan, because they may revoke access as well as grant it."""
        self.shared_buckets: set[str] = set()
        """The buckets that are restored with a share, a link, a policy or an ACL."""
        self._plan, self._source = plan, plan.source
        for part in plan.parts:
            self._narrow_bucket(part)
        for history in self._source.histories(prefix_of(ACCOUNTS)):
            key = key_of(history.name)[1]
            if key.startswith(LINK_PREFIX):
                self._withhold_link_if_late(history)
            elif (kind := _ACCOUNT_KINDS.get(key.partition(b"-")[0])) and (rows := self._late_rows(history)):
                self.kept += [
                    f"{kind} {row.get('name') or row.get('label') or 'without a label'}" for row in rows
                ]

    def _withhold_link_if_late(self, history: History) -> None:
        for link in _state_at(self._source, history, None).get("rows", {}).values():
            if self._late_rows(history) or link["bucket"] in self._plan.recovered_buckets:
                key = bytes.fromhex(link["key"]["$hex"]).decode(errors="replace")
                self.withheld.append(
                    f"a {'share of' if 'to' in _granting_fields(link) else 'link to'} {link['bucket']}/{key}"
                )
                self._plan.withheld_links.add(history.name)
            else:
                self.shared_buckets.add(link["bucket"])

    def _late_rows(self, history: History) -> list[Fields]:
        """Return the rows of an account or link whose change after the covered time may grant access."""
        if last_change_us(history) <= self._plan.covered_us:
            return []
        before, now = (
            _state_at(self._source, history, at_us).get("rows", {}) for at_us in (self._plan.covered_us, None)
        )
        if not now and "/group-" in history.name:  # a deleted group may have denied something to its members
            return list(before.values())
        return [
            row for id, row in now.items() if _granting_fields(row) != _granting_fields(before.get(id, {}))
        ]

    def _narrow_bucket(self, part: Part) -> None:
        """Limit the bucket's rights to what they also allowed at the covered time."""
        if not isinstance(part.bucket, VersionDescription) or part.scope.into:
            return
        name, state = part.scope.bucket, part.bucket.state
        before = _state_at(
            self._source, self._source.history(folder_of(BUCKETS, name.encode())), self._plan.covered_us
        )
        # A bucket that is newer than that, or that comes back although it was deleted, counts as having been private.
        if before.get("created_us") != state["created_us"] or name in self._plan.recovered_buckets:
            before = state | {"rights": {}}
        rights = narrow_rights(before["rights"], state["rights"])
        if rights != state["rights"]:
            self.withheld.append(f"what the policy, ACL or public access of the bucket {name} allows")
            part.bucket = part.bucket._replace(state=state | {"rights": rights})
        if before["tenant"] != state["tenant"] or _lifts_denials(before["rights"], rights):
            self.kept.append(f"bucket {name}")
        if "policy" in rights or rights.get("acl", "private") != "private":
            self.shared_buckets.add(name)


def _state_at(source: Source, history: History, at_us: int | None) -> Fields:
    """Read the state of an account or bucket at a time (None: the newest). It is empty if it is absent or damaged."""
    for description in source.describe([record for record, _ in history.at(at_us)]):
        if isinstance(description, VersionDescription):
            return description.state
        if not isinstance(description, Damaged):
            raise description
    return {}


def revived_access(plan: RestorePlan) -> Iterator[str]:
    """Name the buckets, accounts and links whose revoked access a full restore to an earlier time brings back."""
    if not plan.is_full_restore or plan.at_us is None:
        return
    for part in plan.parts:
        if isinstance(bucket := part.bucket, VersionDescription):
            for last, _ in states_to_compare(plan.bucket_states(part.scope.bucket), bucket, None, plan.at_us):
                if allows_more(bucket.state, last.state) or bucket.state["tenant"] != last.state["tenant"]:
                    yield f"the policy, ACL or tenant of bucket {part.scope.bucket}"
    for history in plan.source.histories(prefix_of(ACCOUNTS)):
        key = key_of(history.name)[1]
        kind = (
            "a link or share to"
            if key.startswith(LINK_PREFIX)
            else _ACCOUNT_KINDS.get(key.partition(b"-")[0])
        )
        if kind and last_change_us(history) > plan.at_us:
            then, now = (
                _state_at(plan.source, history, at_us).get("rows", {}) for at_us in (plan.at_us, None)
            )
            for row in (
                row for id, row in then.items() if _access_fields(row) != _access_fields(now.get(id, {}))
            ):
                yield f"{kind} {_row_name(row)}"


def states_to_compare(
    states: Sequence[BucketState],
    restored: VersionDescription,
    undeleted: DeletionGroup | None,
    at_us: int | None,
) -> Iterator[tuple[VersionDescription, int]]:
    """Yield the other settings of a bucket that must also have allowed a reader, or else that reader is new (CATALOG-3).

    These are the settings when the `undeleted` files were deleted, and the bucket's last settings if they differ from the
    `restored` ones. Each comes with the time at which to look up links."""
    if undeleted:
        own = [state for state in states if state.created_us == undeleted.bucket_created_us]
        for time_us in {undeleted.first_us - 1, undeleted.last_us - 1}:
            # This does not use `state.covers`, because a deletion may be dated after the removal of its bucket.
            yield from [(state.description, time_us) for state in own if state.from_us <= time_us][-1:]
    for last in [state for state in states if state.created_us == restored.state["created_us"]][-1:]:
        if any(last.description.state[name] != restored.state[name] for name in ("rights", "tenant")):
            yield last.description, at_us or last.from_us


def allows_more(state: Fields, other: Fields) -> bool:
    """Return whether one state of a bucket allows outsiders something that the other does not."""
    return bool(narrow_rights(other["rights"], state["rights"]) != state["rights"])


def narrow_rights(before: dict[str, str], now: dict[str, str]) -> dict[str, str]:
    """Return the bucket rights `now`, without anything that they allow outsiders beyond the rights `before`."""
    rights = dict(now)
    # If a Deny was lifted, even an unchanged Allow may allow more than before.
    unchanged = [] if _lifts_denials(before, now) else _statements(before)
    statements = [rule for rule in _statements(now) if rule["Effect"] == "Deny" or rule in unchanged]
    if statements != _statements(now):
        policy = json.loads(rights.pop("policy"))
        if statements:
            rights["policy"] = json.dumps(
                policy | {"Statement": statements}, ensure_ascii=False, separators=(",", ":")
            )
    if now.get("acl", "private") not in ("private", before.get("acl")):
        del rights["acl"]
    blocks = now.get("block", "").split()
    if lifted := [block for block in before.get("block", "").split() if block not in blocks]:
        rights["block"] = " ".join(blocks + lifted)
    if before.get("ownership") == "BucketOwnerEnforced":  # this setting disables ACLs
        rights["ownership"] = before["ownership"]
    return rights


def _lifts_denials(before: dict[str, str], now: dict[str, str]) -> bool:
    statements = _statements(now)
    return any(rule["Effect"] == "Deny" and rule not in statements for rule in _statements(before))


def _statements(rights: dict[str, str]) -> list[Fields]:
    statements = json.loads(rights.get("policy", "{}")).get("Statement", [])
    return statements if isinstance(statements, list) else [statements]


def _row_name(row: Fields) -> str:
    """Name a link by its path, an access key by the id that `atoll key revoke` accepts, and anything else by its name."""
    if "bucket" in row:
        return f"{row['bucket']}/{bytes.fromhex(row['key']['$hex']).decode(errors='replace')} (see `atoll share list`)"
    if "number" not in row:
        return str(row.get("name"))
    # A key's id either was given when the key was created, or is derived from its user and number.
    user, number = (bytes.fromhex(row[field]["$hex"]) for field in ("user", "number"))
    _, is_given, given_id = number.partition(b"given\0")
    id = (
        given_id.decode(errors="replace")
        if is_given
        else base64.b32encode(user + number).decode().rstrip("=")
    )
    return f"{id} ({row['label']})" if row.get("label") else id


def _access_fields(row: Fields) -> tuple[Fields, object, object]:
    """Return the granting fields, and two that only restrict access: second factors and the mark of revocation."""
    return _granting_fields(row), row.get("factors"), (row.get("more") or {}).get("revoked")


def _granting_fields(row: Fields) -> Fields:
    fields = row | (row.get("more") or {})  # "more" holds the optional fields of a row
    return {name: value for name, value in fields.items() if name not in ("more", *_HARMLESS_FIELDS)}
