"""Runs the steps of a restore that concern the catalog, that is, accounts and bucket settings rather than objects.

The restore command sends one `Step` at a time. Each may be repeated, and must run with system permissions. The order is:

- One bucket: `readers`, `bucket`, its objects, `bucket-done`.
- A full restore: `begin`, `account` for tenants, `bucket` for every bucket (closed to clients), `account` for the rest,
  `accounts-done`, each bucket as above, `end`.
- A full restore that cannot close buckets: `begin`, `account` for all but links, each bucket, `account` for links, `end`.

The cluster records the progress of a full restore in one row, `Restored`. A step's `Outcome` is "restored", "there" (it
existed), "missing" (a dry run has work left), or "left" (left out).

CATALOG-1  Accounts are written only between `begin` and `end`, and `begin` requires an empty cluster. So no restore brings a
    revoked key or a deleted user back into a cluster that is in use. Only an account that was left out, and so has never
    existed here, may be restored later. `accounts-done` ends this window early, as people work while the buckets fill.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec import UNSET

from peer.accounts.records import OPERATOR
from peer.accounts.service import Accounts
from peer.backup.catalog.accounts import TENANTS, USERS
from peer.backup.catalog.buckets import closed_buckets
from peer.backup.catalog.common import CatalogState, rows_in
from peer.backup.records import (
    ACCOUNTS_DONE,
    SETTLED,
    UNRESTORED_ACCOUNTS,
    BackupTable,
    Restored,
    Secrets,
    seal,
)
from peer.backup.restore.accounts import AccountsRestore
from peer.backup.restore.buckets import BucketsRestore
from peer.backup.restore.readers import ReaderFinder
from peer.backup.restore.shares import find_ended_shares
from peer.backup.restore.steps import Entry, Note, Outcome, Step
from peer.backup.takeover import BeginAction, decide_begin, invalidates_progress
from peer.base.times import iso_time
from peer.errors import Conflict, NotFound, invalid_argument
from peer.objects.callers import OPERATORS
from peer.objects.heads import bucket_names
from peer.objects.levels import need
from peer.objects.store import Objects
from peer.objects.versions.from_backup import destination_of
from peer.replication.replica import Replica
from ring.levels import CLOSED_LEVEL, GIVEN_LEVEL

CONCURRENCY: Final = 8
MAX_LEFT_OUT: Final = 100


class CatalogRestore:
    def __init__(
        self,
        replica: Replica,
        objects: Objects,
        accounts: Accounts,
        require_master_keys: Callable[[], Awaitable[object]],
    ) -> None:
        """`require_master_keys` raises unless all live peers have a master key for encrypted buckets."""
        self._replica = replica
        self._accounts = accounts
        self._find_bucket = objects.buckets.find
        self._sealer = accounts.sealer
        self._table = BackupTable(replica)
        self._account_restore = AccountsRestore(replica, objects, accounts, require_master_keys)
        self._bucket_restore = BucketsRestore(replica, objects, accounts.tenants, require_master_keys)

    async def run(self, step: Step) -> list[Outcome]:
        """Run any step except `version`, `mend` and `delete`. `step.note` holds its parameters."""
        note = step.note
        try:
            salt = bytes.fromhex(note.salt)
            if step.step in ("begin", "end") and not note.backup:
                raise ValueError("it names no backup")
        except ValueError as error:
            raise invalid_argument(f"the note of the step is malformed: {error}") from None
        if step.step == "begin":
            return [await self._begin(note, salt, step.dry)]
        if step.step == "end":
            return [await self._describe_restore(note.backup) if step.dry else await self._end(note)]
        if step.step == "shares":
            return [await self._find_ended_shares(step)]
        if step.step == "readers":
            return [await self._find_readers(step)]
        if step.step in ("running", "stopped", "accounts-done") and step.dry:
            return [Outcome("missing")]
        if step.step in ("running", "stopped"):  # heartbeats for the status
            if note.percent == 100 and note.everything:
                await self._set_flag(SETTLED)
            await self._table.set_heartbeat(note.percent, step.step == "running")
            return [Outcome("restored")]
        if step.step == "accounts-done":  # its entries are the accounts that the command could not read
            await self._record_left_out(
                await self._require_begun(), step.entries, [Outcome("left")] * len(step.entries)
            )
            await self._set_flag(ACCOUNTS_DONE)
            return [Outcome("restored")]
        if step.step == "open":
            return [await self._bucket_restore.open(note.into, dry=step.dry)]
        if step.step == "account":
            return await self._restore_accounts(step)
        if step.step == "bucket":
            return await self._prepare_buckets(step)
        return await self._finish_buckets(step)

    async def _set_flag(self, flag: str) -> None:
        await self._table.change_restored(
            lambda current: (
                current._replace(more=(current.more or {}) | {flag: True}) if current else _not_begun_error()
            )
        )

    async def _restore_accounts(self, step: Step) -> list[Outcome]:
        progress = None if step.dry else await self._require_begun()
        outcomes = await _for_each_entry(step.entries, partial(self._restore_account, progress=progress))
        if progress is not None:
            await self._record_left_out(progress, step.entries, outcomes)
        return outcomes

    async def _prepare_buckets(self, step: Step) -> list[Outcome]:
        note = step.note
        progress = await self._table.restored() if note.claimed_us and note.everything else None
        prepare = partial(
            self._bucket_restore.prepare,
            into=note.into,
            prefix=note.prefix,
            dry=step.dry,
            is_full_restore=note.everything,
            close=note.close,
            claimed_us=note.claimed_us if progress and progress.skips_completed else 0,
            tenant=note.tenant,
        )
        outcomes = await _for_each_entry(step.entries, prepare)
        if step.dry and note.everything:  # the tenants are not restored yet, so the details would mislead
            return [Outcome(result.outcome, is_complete=result.is_complete) for result in outcomes]
        return outcomes

    async def _finish_buckets(self, step: Step) -> list[Outcome]:
        note = step.note
        progress = await self._table.restored() if note.backup else None
        is_same_state = progress is not None and (progress.backup_id, progress.at_us) == (
            note.backup,
            note.at_us,
        )
        finish = partial(
            self._bucket_restore.finish,
            matches_full_restore=note.everything or is_same_state,
            into=note.into,
            dry=step.dry,
            tenant=note.tenant,
            destination=note.destination,
            prefix=note.prefix,
            claimed_us=note.claimed_us,
        )
        return await _for_each_entry(step.entries, finish)

    async def _find_readers(self, step: Step) -> Outcome:
        if not step.entries:
            raise invalid_argument("the step names no bucket")
        bucket, *links = step.entries
        sources, destination = await self._bucket_restore.access_views(bucket.key, bucket.state, step.note)
        saved_links = {link.key: link.state for link in links}
        finder = ReaderFinder(self._accounts, sources, destination, saved_links, self._replica.env.wall_us())
        readers = await finder.find_all(step.note.tenant)
        if destination.bucket is None:
            return Outcome("missing", readers=readers)
        return Outcome("there", readers=readers, destination=destination_of(destination.bucket))

    async def _find_ended_shares(self, step: Step) -> Outcome:
        if not step.entries or not isinstance(created_us := step.entries[0].state.get("created_us"), int):
            raise invalid_argument("the step names no bucket")
        name, current = step.entries[0].key, None
        with suppress(NotFound):
            current = await self._find_bucket(name, fresh=True)
        destination = await self._find_bucket(step.note.into or name, fresh=True)
        return await find_ended_shares(
            self._accounts, name, created_us, current, destination, self._replica.env.wall_us()
        )

    async def _begin(self, note: Note, salt: bytes, dry: bool) -> Outcome:
        """Start a full restore in an empty cluster, or resume or repeat an earlier one of the same backup."""
        previous, content = await self._table.restored(), await self._describe_existing_content()
        state = previous.state if previous and previous.backup_id == note.backup else None
        decision = decide_begin(state, note.at_us, is_empty=not content)
        if decision is BeginAction.REFUSE:  # reported first, because fixing the other errors would not help
            raise _not_empty_error(content, previous)
        need(self._replica.epoch, GIVEN_LEVEL)
        await self._bucket_restore.check_can_encrypt(note.encrypted)
        if decision is BeginAction.START:
            return Outcome("missing") if dry else await self._start(note, salt, previous)
        if not dry and (snapshot := note.snapshot):
            # Record whether the backup has changed since the earlier run.
            await self._table.change_restored(
                lambda current: (
                    current
                    and current.with_snapshot(
                        snapshot, is_behind=invalidates_progress(current.state, snapshot)
                    )
                )
            )
        if decision is BeginAction.RESUME:
            return Outcome("there")
        return Outcome("there", "this restore has ended before; accounts stay as they are now")

    async def _start(self, note: Note, salt: bytes, previous: Restored | None) -> Outcome:
        row = Restored(note.backup, note.at_us, seal(self._sealer, note.backup, Secrets(None, salt)))
        row = row.with_snapshot(note.snapshot, is_behind=False)
        conflict = Conflict(
            "another restore has begun meanwhile; let it end", code="ClusterNotEmpty", status=409
        )

        def start_unless_raced(current: Restored | None) -> Restored | Conflict:
            # The first two fields, the backup's id and the restored time, identify a restore.
            return row if current is None or current == previous or current[:2] == row[:2] else conflict

        await self._table.change_restored(start_unless_raced)
        if self._replica.epoch.format_level >= CLOSED_LEVEL:
            await self._table.set_heartbeat(0, runs=True)
        return Outcome("restored")

    async def _describe_restore(self, backup_id: str) -> Outcome:
        state = await self._table.restore_state(backup_id)
        return Outcome("missing", cluster=self._replica.epoch.cluster_id, restore=state or UNSET)

    async def _require_begun(self) -> Restored:
        if (progress := await self._table.restored()) is None:
            raise _not_begun_error()
        return progress

    async def _restore_account(self, key: str, state: CatalogState, progress: Restored | None) -> Outcome:
        """`progress` is None in a dry run. Once the accounts are done, only those left out are written (CATALOG-1)."""
        dry = progress is None or (
            progress.has_accounts and (key not in progress.unrestored_accounts or not _has_one_row(state))
        )
        outcome = await self._account_restore.restore(key.encode(), state, dry=dry)
        if outcome.outcome == "missing" and progress is not None:
            milestone = "had ended" if progress.complete else "had brought the accounts"
            return Outcome("left", f"it was removed after this restore {milestone}")
        return outcome

    async def _record_left_out(
        self, progress: Restored, entries: Sequence[Entry], outcomes: Sequence[Outcome]
    ) -> None:
        """Update the list of accounts that a later run may still restore. Once the accounts are done, it only shrinks."""
        left_out = {
            entry.key
            for entry, result in zip(entries, outcomes, strict=True)
            if result.outcome == "left"
            and _has_one_row(entry.state)
            and (not progress.has_accounts or entry.key in progress.unrestored_accounts)
        }
        handled = {entry.key for entry in entries} - left_out

        def update(current: Restored | None) -> Restored | None:
            if current is None or current[:2] != progress[:2]:  # another restore has begun
                return current
            keys = sorted({*current.unrestored_accounts, *left_out} - handled)[:MAX_LEFT_OUT]
            return current._replace(more=(current.more or {}) | {UNRESTORED_ACCOUNTS: keys})

        if left_out.difference(progress.unrestored_accounts) or handled.intersection(
            progress.unrestored_accounts
        ):
            await self._table.change_restored(update)

    async def _end(self, note: Note) -> Outcome:
        """Record that the full restore is complete. This cluster may then take over writing the backup."""
        if closed := await closed_buckets(self._replica):
            raise Conflict(
                f"bucket {closed[0]!r} is still closed; restore it by its name, or open it with"
                f" `atoll bucket set {closed[0]} --open`. Then run this again",
                code="InvalidBucketState",
                status=409,
            )

        def mark_complete(current: Restored | None) -> Restored | Conflict:
            if current is None or current.backup_id != note.backup:
                return _not_begun_error()
            if note.snapshot == current.state.snapshot:
                # This run has restored the recorded snapshot (TAKEOVER-1).
                current = current.with_snapshot(note.snapshot, is_behind=False)
            return current._replace(complete=True, used=False)

        await self._table.change_restored(mark_complete)
        return Outcome("restored")

    async def _describe_existing_content(self) -> str:
        """Name a bucket, user or tenant of this cluster, or return "" if it is empty. One operator does not count."""
        replica, user_count = self._replica, 0
        async for name, _ in rows_in(replica, bucket_names(replica.epoch.partition_power)):
            return f"the bucket {name.decode()!r}"
        users, tenants = USERS.table(replica), TENANTS.table(replica)
        async for _, payload in rows_in(replica, users.space):
            user = users.decode(payload)
            user_count += 1
            if user.role != OPERATOR or user_count > 1:
                return f"the user {user.name!r}"
        async for id, payload in rows_in(replica, tenants.space):
            if id != OPERATORS:
                return f"the tenant {tenants.decode(payload).name!r}"
        return ""


async def _for_each_entry(
    entries: Sequence[Entry], restore: Callable[[str, CatalogState], Awaitable[Outcome]]
) -> list[Outcome]:
    """Process the entries in concurrent batches. An error is raised only after its whole batch has ended."""
    outcomes: list[Outcome] = []
    for start in range(0, len(entries), CONCURRENCY):
        batch = (restore(entry.key, entry.state) for entry in entries[start : start + CONCURRENCY])
        for outcome in await asyncio.gather(*batch, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
            outcomes.append(outcome)
    return outcomes


def _has_one_row(state: CatalogState) -> bool:
    """Only such a state is safe to retry. Of several rows, some may have been restored and then deleted on purpose."""
    rows = state.get("rows")
    return not isinstance(rows, dict) or len(rows) == 1


def _not_empty_error(content: str, previous: Restored | None) -> Conflict:
    advice = "restore into a new cluster, or name a bucket"
    if previous is not None and not previous.complete:
        time = f"with --at {iso_time(previous.at_us)}" if previous.at_us else "without --at"
        advice = (
            f"a restore of backup {previous.backup_id} {time} is unfinished here: run that again, or {advice}"
        )
    return Conflict(
        f"everything is restored only into an empty cluster, and this one has {content}; {advice}",
        code="ClusterNotEmpty",
        status=409,
    )


def _not_begun_error() -> Conflict:
    return Conflict(
        "no restore of everything from this backup was begun here; run `atoll backup restore` again",
        code="RestoreNotBegun",
        status=409,
    )
