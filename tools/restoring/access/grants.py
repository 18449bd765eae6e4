"""Withholds the access that was granted just before a cluster was lost, while its backup was behind.

Somebody deletes a secret, and then shares its folder. The backup copies both changes in parallel, so if the cluster is lost
just then, it may have only the share. A full restore therefore applies all revocations, but restores no share, link, bucket
policy or ACL from after the covered time.
"""

from typing import Any

from peer.services.backup.target.names import ACCOUNTS, BUCKETS, prefix_of
from peer.services.backup.target.records import VersionDescription
from tools.restoring.access.account_rows import Row, changed_fields, kind_of, row_name
from tools.restoring.access.bucket_rules import lifts_denials, narrow_rights
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.history import History
from tools.restoring.reading.key_versions import last_change_us
from tools.restoring.reading.source import Source

_NOUNS = {"user": "user", "key": "access key", "group": "group", "policy": "policy", "provider": "provider"}
"""The kinds of accounts, besides links, that can let somebody read a file."""
_NO_GRANTS = frozenset(("used", "receive", "email", "phone", "factors", "revoked", "must reset"))
"""Fields that concern access, but whose newest values let nobody read more."""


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
            if kind_of(history.name) == "link":
                self._withhold_link_if_late(history)
            elif kind := _NOUNS.get(kind_of(history.name)):
                self.kept += [
                    f"{kind} {row.get('name') or row.get('label') or 'without a label'}"
                    for row in self._late_rows(history)
                ]

    def _withhold_link_if_late(self, history: History) -> None:
        for link in _rows_at(self._source, history, None).values():
            if self._late_rows(history) or link["bucket"] in self._plan.recovered_buckets:
                self.withheld.append(row_name(link))
                self._plan.withheld_accounts.add(history.name)
            else:
                self.shared_buckets.add(link["bucket"])

    def _late_rows(self, history: History) -> list[Row]:
        """Return the rows of an account or link whose change after the covered time may grant access."""
        if last_change_us(history) <= self._plan.covered_us:
            return []
        before = _rows_at(self._source, history, self._plan.covered_us)
        now = _rows_at(self._source, history, None)
        if (
            not now and kind_of(history.name) == "group"
        ):  # a deleted group may have denied something to its members
            return list(before.values())
        return [row for id, row in now.items() if changed_fields(before.get(id, {}), row) - _NO_GRANTS]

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
        if before["tenant"] != state["tenant"] or lifts_denials(before["rights"], rights):
            self.kept.append(f"bucket {name}")
        if "policy" in rights or rights.get("acl", "private") != "private":
            self.shared_buckets.add(name)


def _state_at(source: Source, history: History, at_us: int | None) -> dict[str, Any]:
    """Read the state of an account or bucket at a time (None: the newest). It is empty if it is absent or damaged."""
    return next(iter(source.read_states(list(history.records_at(at_us)))), {})


def _rows_at(source: Source, history: History, at_us: int | None) -> dict[str, Row]:
    return dict(_state_at(source, history, at_us).get("rows", {}))
