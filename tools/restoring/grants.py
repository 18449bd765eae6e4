"""Keeps a grant from overtaking an earlier removal: somebody deletes a secret, and then shares its folder.

Both are copied at once, so the target may have only the grant. A restore of everything therefore applies all revocations,
but no share, link, bucket policy or ACL from after the time up to which removals are covered.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator, Sequence
from typing import Any

from peer.backup.target.names import ACCOUNTS, BUCKETS, folder_of, key_of, prefix_of
from peer.backup.target.records import VersionDescription
from tools.restoring.deletions import BucketState, Group
from tools.restoring.history import History
from tools.restoring.key_versions import last_change_us
from tools.restoring.plan import Part, RestorePlan
from tools.restoring.source import Damaged, Source

Fields = dict[str, Any]
LINKS = b"4/"
_KINDS = {
    b"1/user": "user",
    b"3/key": "access key",
    b"3/group": "group",
    b"3/policy": "policy",
    b"3/provider": "provider",
}
_NO_GRANTS = (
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
"""The fields of accounts and links whose changes let nobody read more."""


class LateGrants:
    """Takes them out of a plan."""

    def __init__(self, plan: RestorePlan) -> None:
        self.withheld: list[str] = []
        self.kept: list[str] = []
        """Changes that may grant and revoke at once."""
        self.shared: set[str] = set()
        """The buckets that are restored with a share, a link, a policy or an ACL."""
        self._plan, self._source = plan, plan.source
        for part in plan.parts:
            self._narrow_bucket(part)
        for history in self._source.histories(prefix_of(ACCOUNTS)):
            key = key_of(history.name)[1]
            if key.startswith(LINKS):
                self._judge_link(history)
            elif (kind := _KINDS.get(key.partition(b"-")[0])) and (rows := self._changed_rows(history)):
                self.kept += [
                    f"{kind} {row.get('name') or row.get('label') or 'without a label'}" for row in rows
                ]

    def _judge_link(self, history: History) -> None:
        for link in _state(self._source, history, None).get("rows", {}).values():
            if self._changed_rows(history) or link["bucket"] in self._plan.recovered_buckets:
                key = bytes.fromhex(link["key"]["$hex"]).decode(errors="replace")
                self.withheld.append(
                    f"a {'share of' if 'to' in _grant(link) else 'link to'} {link['bucket']}/{key}"
                )
                self._plan.withheld.add(history.name)
            else:
                self.shared.add(link["bucket"])

    def _changed_rows(self, history: History) -> list[Fields]:
        if last_change_us(history) <= self._plan.covered_us:
            return []
        before, now = (
            _state(self._source, history, at_us).get("rows", {}) for at_us in (self._plan.covered_us, None)
        )
        if not now and "/group-" in history.name:  # it may have denied something
            return list(before.values())
        return [row for id, row in now.items() if _grant(row) != _grant(before.get(id, {}))]

    def _narrow_bucket(self, part: Part) -> None:
        if not isinstance(part.bucket, VersionDescription) or part.scope.into:
            return
        name, state = part.scope.bucket, part.bucket.state
        before = _state(
            self._source, self._source.history(folder_of(BUCKETS, name.encode())), self._plan.covered_us
        )
        if before.get("created_us") != state["created_us"] or name in self._plan.recovered_buckets:
            before = state | {"rights": {}}
        rights = narrow_rights(before["rights"], state["rights"])
        if rights != state["rights"]:
            self.withheld.append(f"what the policy, ACL or public access of the bucket {name} allows")
            part.bucket = part.bucket._replace(state=state | {"rights": rights})
        if before["tenant"] != state["tenant"] or _lifts_denials(before["rights"], rights):
            self.kept.append(f"bucket {name}")
        if "policy" in rights or rights.get("acl", "private") != "private":
            self.shared.add(name)


def _state(source: Source, history: History, at_us: int | None) -> Fields:
    """Empty if there is none, or if it is damaged."""
    for described in source.describe([record for record, _ in history.at(at_us)]):
        if isinstance(described, VersionDescription):
            return described.state
        if not isinstance(described, Damaged):
            raise described
    return {}


def revived_access(plan: RestorePlan) -> Iterator[str]:
    """The accounts, links and buckets whose revoked access a restore of everything to a time brings back."""
    if not plan.everything or plan.at_us is None:
        return
    for part in plan.parts:
        if isinstance(bucket := part.bucket, VersionDescription):
            for last, _ in states_to_compare(plan.states_of(part.scope.bucket), bucket, None, plan.at_us):
                if allows_more(bucket.state, last.state) or bucket.state["tenant"] != last.state["tenant"]:
                    yield f"the policy, ACL or tenant of bucket {part.scope.bucket}"
    for history in plan.source.histories(prefix_of(ACCOUNTS)):
        key = key_of(history.name)[1]
        kind = "a link or share to" if key.startswith(LINKS) else _KINDS.get(key.partition(b"-")[0])
        if kind and last_change_us(history) > plan.at_us:
            then, now = (_state(plan.source, history, at_us).get("rows", {}) for at_us in (plan.at_us, None))
            for row in (row for id, row in then.items() if _access(row) != _access(now.get(id, {}))):
                yield f"{kind} {_name_of(row)}"


def states_to_compare(
    states: Sequence[BucketState], restored: VersionDescription, undeleted: Group | None, at_us: int | None
) -> Iterator[tuple[VersionDescription, int]]:
    """The settings that a reader must satisfy besides the restored ones, each with a time for the links (CATALOG-3):
    those at the deletions that are undone, and the bucket's last ones."""
    if undeleted:
        own = [state for state in states if state.created_us == undeleted.bucket_us]
        for time_us in {undeleted.first_us - 1, undeleted.last_us - 1}:
            # Not `covers`, because a deletion may be dated after the removal of its bucket.
            yield from [(state.described, time_us) for state in own if state.from_us <= time_us][-1:]
    for last in [state for state in states if state.created_us == restored.state["created_us"]][-1:]:
        if any(last.described.state[name] != restored.state[name] for name in ("rights", "tenant")):
            yield last.described, at_us or last.from_us


def allows_more(bucket: Fields, other: Fields) -> bool:
    """Whether one state of a bucket allows outsiders something that the other does not."""
    return bool(narrow_rights(other["rights"], bucket["rights"]) != bucket["rights"])


def narrow_rights(before: dict[str, str], now: dict[str, str]) -> dict[str, str]:
    """A bucket's rights, which allow outsiders no more than both of these."""
    rights = dict(now)
    allowed = [] if _lifts_denials(before, now) else _statements(before)
    statements = [rule for rule in _statements(now) if rule["Effect"] == "Deny" or rule in allowed]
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
    if before.get("ownership") == "BucketOwnerEnforced":
        rights["ownership"] = before["ownership"]
    return rights


def _lifts_denials(before: dict[str, str], now: dict[str, str]) -> bool:
    statements = _statements(now)
    return any(rule["Effect"] == "Deny" and rule not in statements for rule in _statements(before))


def _statements(rights: dict[str, str]) -> list[Fields]:
    statements = json.loads(rights.get("policy", "{}")).get("Statement", [])
    return statements if isinstance(statements, list) else [statements]


def _name_of(row: Fields) -> str:
    """For an access key, the id that `atoll key revoke` takes, and its label."""
    if "bucket" in row:
        return f"{row['bucket']}/{bytes.fromhex(row['key']['$hex']).decode(errors='replace')} (see `atoll share list`)"
    if "number" not in row:
        return str(row.get("name"))
    user, number = (bytes.fromhex(row[field]["$hex"]) for field in ("user", "number"))
    _, is_given, given = number.partition(b"given\0")
    id = given.decode(errors="replace") if is_given else base64.b32encode(user + number).decode().rstrip("=")
    return f"{id} ({row['label']})" if row.get("label") else id


def _access(row: Fields) -> tuple[Fields, object, object]:
    return _grant(row), row.get("factors"), (row.get("more") or {}).get("revoked")


def _grant(row: Fields) -> Fields:
    fields = row | (row.get("more") or {})
    return {name: value for name, value in fields.items() if name not in ("more", *_NO_GRANTS)}
