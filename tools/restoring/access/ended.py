"""Removes the access that has ended since the restored time from a plan (CATALOG-4).

This module reads the earlier and the later states. `account_rules` and `bucket_rules` decide.
"""

import shlex
from collections.abc import Iterator, Sequence
from itertools import batched, islice

import msgspec
from blake3 import blake3

from peer.services.backup.target.names import ACCOUNTS, BUCKETS, Record, prefix_of
from peer.services.backup.target.records import VersionDescription
from tools.clikit.progress import Steps
from tools.restoring.access.account_rows import Row, fields_of, kind_of
from tools.restoring.access.account_rules import ACTIVE, DELETED, UNREADABLE, Account, narrow_accounts
from tools.restoring.access.bucket_rules import Narrowed, State, is_well_formed, narrow_bucket, without_grants
from tools.restoring.access.object_acls import RevokedAcls
from tools.restoring.access.object_tags import depends_on_tags, retagged_objects
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.later_files import File, Timeline, catalog_timeline
from tools.restoring.reading.source import Source
from tools.restoring.sending.entries import MAX_BATCH_RECORDS

MAX_UNTRUSTED_BYTES = 16 << 20
"""Of one account or bucket. If a thief has written more, its later state counts as unreadable."""

type Rows = dict[str, Row]
"""The rows of one key of the accounts, by their ids. They are empty only if they cannot be read."""
type AccountKey = tuple[Record | None, dict[str, Account]]
"""The record that is restored of such a key, and the history of each of its rows."""


def withhold_ended(plan: RestorePlan, acls: RevokedAcls) -> list[str]:
    """Return a phrase for each thing that is left out."""
    names: list[str] = []
    with plan.source.with_later_files() as source, Steps("compared") as steps:
        if plan.at_us is not None or source.target_at_us is not None:
            keys = list(_read_accounts(plan, source, steps)) if plan.is_full_restore else []
            names += _withhold_accounts(plan, keys)
            accounts_use_tags = any(map(depends_on_tags, _policies_in(keys)))
            for part in plan.parts:
                if isinstance(part.settings, VersionDescription):
                    names += _withhold_bucket(plan, part, part.settings, source, steps, accounts_use_tags)
        if files := acls.withhold(source, steps):
            names.append(f"the public ACL of {files}")
    return names


# --- accounts


def _policies_in(keys: Sequence[AccountKey]) -> Iterator[str]:
    """Yield the texts of the restored policies, including those that belong to one access key."""
    for _, accounts in keys:
        for kind, then, _ in accounts.values():
            if then is not None:
                yield then["text"] if kind == "policy" else fields_of(then).get("policy", "")


def _withhold_accounts(plan: RestorePlan, keys: Sequence[AccountKey]) -> Iterator[str]:
    outcomes = narrow_accounts([account for _, accounts in keys for account in accounts.values()])
    for record, accounts in keys:
        rows: Rows = {}
        for id, outcome in zip(accounts, islice(outcomes, len(accounts)), strict=True):
            yield from outcome.withheld
            if outcome.row is not None:
                rows[id] = outcome.row
        restored = {id: account.then for id, account in accounts.items() if account.then is not None}
        if record is None or rows == restored:
            continue
        if rows:
            plan.overrides[record] = {"rows": rows}
        else:
            plan.withheld_accounts.add(record.folder)


def _read_accounts(plan: RestorePlan, source: Source, steps: Steps) -> Iterator[AccountKey]:
    """Links that have not changed are skipped, as they are many."""
    timelines = (
        (history.name, catalog_timeline(history, plan.at_us, source.target_at_us))
        for history in source.histories(prefix_of(ACCOUNTS))
    )
    needed = (
        (directory, timeline)
        for directory, timeline in timelines
        if kind_of(directory) != "link"
        or timeline.later
        or timeline.untrusted
        or directory in plan.lost_later
    )
    for batch in batched(needed, MAX_BATCH_RECORDS, strict=False):
        restored = [timeline.restored for _, timeline in batch if timeline.restored]
        states = dict(zip(restored, source.read_states(restored), strict=True))
        for directory, timeline in batch:
            record, kind = timeline.restored, kind_of(directory)
            then = _rows_in(states[record]) if record else {}
            later = _later_rows(source, timeline)
            later += [{}] if directory in plan.lost_later else []
            accounts = {}
            for id in dict.fromkeys(id for rows in (then, *later) for id in rows):
                rows = [state.get(id, DELETED) if state else UNREADABLE for state in later]
                accounts[id] = Account(kind, then.get(id), [*rows, DELETED] if timeline.is_removed else rows)
            steps.advance(1)
            yield record, accounts


def _later_rows(source: Source, timeline: Timeline) -> list[Rows]:
    """Return the later states of an account that count.

    A deleted user counts with the last row, too, or enabling the user would revive a password that was changed before.
    Each untrusted state counts, because the newest may be a thief's copy of the restored one."""
    states = source.read_later_states(_records_in(timeline.later)[-1:]) + _read_untrusted(source, timeline)
    return [_rows_in(state) for state in states]


def _rows_in(state: State) -> Rows:
    try:
        return msgspec.convert(state.get("rows"), dict[str, Row])
    except msgspec.ValidationError:
        return {}


# --- buckets


def _withhold_bucket(
    plan: RestorePlan, part: Part, restored: VersionDescription, source: Source, steps: Steps, accounts_use_tags: bool
) -> Iterator[str]:  # fmt: skip
    state, withheld, doubt = _narrow_settings(plan, part, restored.state, source)
    uses_tags = accounts_use_tags or depends_on_tags(state["rights"].get("policy", ""))
    if uses_tags and (files := retagged_objects(plan, part, source, steps)):
        open_state, state = state, without_grants(state, of_objects=True)
        if open_state["rights"].get("policy") != state["rights"].get("policy"):
            withheld = [*withheld, f"the Allow statements in the policy of bucket {part.scope.destination}"]
        doubt = f"a policy goes by tags, and those of {files} were changed" + (doubt and f", and {doubt}")
    part.tenant_doubt = doubt
    if part.scope.into:  # a bucket with another name gets no rights anyway
        state, withheld = restored.state, []
    if doubt and plan.is_full_restore:  # any other restore asks
        state = state | {"tenant": _add_empty_tenant(plan)}
        destination = part.scope.destination
        withheld.append(
            f"all access of its tenant to bucket {destination}, because {doubt}; after the restore,"
            f" give it to a tenant with `atoll bucket set {shlex.quote(destination)} --tenant NAME`: first to operators,"
            " who must correct its tags and its policy, and then to its own"
        )
    part.settings = restored._replace(state=state)
    yield from withheld


def _narrow_settings(plan: RestorePlan, part: Part, then: State, source: Source) -> Narrowed:
    history = source.history_of(BUCKETS, part.scope.bucket)
    timeline = catalog_timeline(history, plan.at_us, source.target_at_us)
    later, unverified = (
        source.read_later_states(_records_in(timeline.later)),
        _read_untrusted(source, timeline),
    )
    own, untrusted = _of_bucket(part, later), _of_bucket(part, unverified)
    trusted = own[-1:] + ([{}] if history.name in plan.lost_later else [])
    # The backup may have missed a change just before a bucket's removal. Whoever names the bucket is told who can read it.
    has_successor = len(own) + len(untrusted) < len(later) + len(unverified)
    if plan.is_full_restore and (timeline.is_removed or has_successor):
        trusted.append(without_grants(then))
    return narrow_bucket(part.scope.bucket, then, trusted, untrusted)


def _of_bucket(part: Part, states: Sequence[State]) -> list[State]:
    """Drop the states of other buckets that have had the name, and make malformed ones empty."""
    checked = (state if is_well_formed(state) else {} for state in states)
    return [state for state in checked if not state or state["created_us"] == part.created_us]


def _add_empty_tenant(plan: RestorePlan) -> str:
    """Add a tenant without users, and return its id. A repeated restore gets the same one."""
    id = blake3(f"{plan.first_claim_us} {plan.at_us} {plan.source.target_at_us}".encode()).hexdigest(8)
    row = {
        "id": {"$hex": id},
        "name": f"unassigned-{id[:4]}",
        "created_us": plan.first_claim_us,
        "state": ACTIVE,
    }
    plan.empty_tenant = VersionDescription(ACCOUNTS, f"2/tenant-{id}".encode(), "", True, {"rows": {id: row}})
    return id


# --- reading


def _records_in(files: Sequence[File]) -> list[Record]:
    return [file for file in files if isinstance(file, Record)]


def _read_untrusted(source: Source, timeline: Timeline) -> list[State]:
    records = _records_in(timeline.untrusted)
    if sum(record.sent.size for record in records) > MAX_UNTRUSTED_BYTES:
        return [{}]
    return source.read_later_states(records)
