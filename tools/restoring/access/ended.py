"""Removes the access that has ended since the restored time from a plan (CATALOG-4).

This module reads the earlier and the later states. `account_rules` and `bucket_rules` decide.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from itertools import batched, islice

import msgspec
from blake3 import blake3

from peer.services.backup.target.names import ACCOUNTS, BUCKETS, Record, prefix_of
from peer.services.backup.target.records import VersionDescription
from tools.clikit.progress import Steps
from tools.restoring.access.account_rows import Row, kind_of
from tools.restoring.access.account_rules import ACTIVE, DELETED, UNREADABLE, Account, narrow_accounts
from tools.restoring.access.bucket_rules import State, is_well_formed, narrow_bucket
from tools.restoring.access.object_acls import RevokedAcls
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.later_files import File, Timeline, catalog_timeline
from tools.restoring.reading.source import Source
from tools.restoring.sending.entries import MAX_BATCH_RECORDS

MAX_UNTRUSTED_BYTES = 16 << 20
"""Of one account or bucket. If a thief has written more, its later state counts as unreadable."""

type Rows = dict[str, Row]
"""The rows of one key of the accounts, by their ids. They are empty only if they cannot be read."""


def withhold_ended(plan: RestorePlan, acls: RevokedAcls) -> list[str]:
    """Return a phrase for each thing that is left out."""
    names: list[str] = []
    with plan.source.with_later_files() as source, Steps("compared") as steps:
        if plan.at_us is not None or source.target_at_us is not None:
            if plan.is_full_restore:
                names += _withhold_accounts(plan, source, steps)
            for part in plan.parts:
                names += _withhold_settings(plan, source, part)
        if files := acls.withhold(source, steps):
            names.append(f"the public ACL of {files}")
    return names


# --- accounts


def _withhold_accounts(plan: RestorePlan, source: Source, steps: Steps) -> Iterator[str]:
    keys = list(_read_accounts(plan, source, steps))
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


def _read_accounts(
    plan: RestorePlan, source: Source, steps: Steps
) -> Iterator[tuple[Record | None, dict[str, Account]]]:
    """Yield each key's restored record, and its rows by id. Links that have not changed are skipped, as they are many."""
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
            later, is_deleted = _later_rows(source, timeline)
            later += [{}] if directory in plan.lost_later else []
            accounts = {}
            for id in dict.fromkeys(id for rows in (then, *later) for id in rows):
                rows = [state.get(id, DELETED) if state else UNREADABLE for state in later]
                accounts[id] = Account(kind, then.get(id), [*rows, DELETED] if is_deleted else rows)
            steps.advance(1)
            yield record, accounts


def _later_rows(source: Source, timeline: Timeline) -> tuple[list[Rows], bool]:
    """Return the later states of an account that count, and whether it was deleted.

    A deleted user counts with the last row, too, or enabling the user would revive a password that was changed before.
    Each untrusted state counts, because the newest may be a thief's copy of the restored one."""
    is_deleted = any(not isinstance(file, Record) for file in (*timeline.later[-1:], *timeline.untrusted))
    states = source.read_later_states(_records_in(timeline.later)[-1:]) + _read_untrusted(source, timeline)
    return [_rows_in(state) for state in states], is_deleted


def _rows_in(state: State) -> Rows:
    try:
        return msgspec.convert(state.get("rows"), dict[str, Row])
    except msgspec.ValidationError:
        return {}


# --- buckets


def _withhold_settings(plan: RestorePlan, source: Source, part: Part) -> Iterator[str]:
    restored, name = part.settings, part.scope.bucket
    if not isinstance(restored, VersionDescription):
        return
    history = source.history_of(BUCKETS, name)
    timeline = catalog_timeline(history, plan.at_us, source.target_at_us)
    # A bucket that was removed counts with its last settings.
    trusted = _of_bucket(part, source.read_later_states(_records_in(timeline.later)))[-1:]
    trusted += [{}] if history.name in plan.lost_later else []
    untrusted = _of_bucket(part, _read_untrusted(source, timeline))
    if not (trusted or untrusted):
        return
    state, withheld, part.tenant_doubt = narrow_bucket(name, restored.state, trusted, untrusted)
    if not part.scope.into:  # a bucket with another name gets no rights anyway
        part.settings = restored._replace(state=state)
        yield from withheld
    if part.tenant_doubt and plan.is_full_restore:  # any other restore asks
        assert isinstance(part.settings, VersionDescription)
        part.settings = part.settings._replace(
            state=part.settings.state | {"tenant": _add_empty_tenant(plan)}
        )
        destination = part.scope.destination
        yield (
            f"all access of its tenant to bucket {destination}, because {part.tenant_doubt};"
            f" give it to a tenant with `atoll bucket set {shlex.quote(destination)} --tenant NAME`"
        )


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
