"""Runs the steps of a restore that concern the catalog, that is, accounts and bucket settings rather than objects.

The restore command sends one `Step` at a time, with records from the backup as `entries` and parameters in `note`. Each
step may be repeated, and must run with system permissions. With `dry`, it changes nothing.

One bucket takes the steps `readers` (ask who could read the destination), `bucket` (create it), its objects, `bucket-done`
(apply its settings), and `shares` (ask which share links died with the old bucket). A **full restore** of a backup takes:

    begin, account (tenants), bucket (all of them, closed to clients), account (the rest), accounts-done, each bucket, end

A cluster whose storage format is too old cannot close buckets. There, share links are restored last instead, just before
`end`, because a link needs its bucket to exist. The cluster records the progress of a full restore in one row,
`Restored`. The command may have to run several times to complete it.

An `Outcome` is "restored", "there" (nothing to do), "missing" (a dry step, which did not do it), or "left" (left out).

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
from peer.backup.target.snapshots import Snapshot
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
        """Its `change_restored(change)` updates the row atomically. If `change` returns an error, it raises that error."""
        self._account_restore = AccountsRestore(replica, objects, accounts, require_master_keys)
        self._bucket_restore = BucketsRestore(replica, objects, accounts.tenants, require_master_keys)

    async def run(self, step: Step) -> list[Outcome]:
        """Run a step. The caller itself runs those that concern objects: `version`, `mend` and `delete`."""
        note = step.note
        try:
            salt = bytes.fromhex(note.salt)
            if step.step in ("begin", "end") and not note.backup:
                raise ValueError("it names no backup")
        except ValueError as error:
            raise invalid_argument(f"the note of the step is malformed: {error}") from None
        match step.step:
            case "begin":
                return [await self._begin(note, salt, step.dry)]
            case "end" if step.dry:  # the command's way to ask for the state of the restore
                return [await self._describe_restore(note.backup)]
            case "end":
                return [await self._end(note)]
            case "shares":
                return [await self._find_ended_shares(step)]
            case "readers":
                return [await self._find_readers(step)]
            case "running" | "stopped" | "accounts-done" if step.dry:
                return [Outcome("missing")]
            case "running" | "stopped":
                return [await self._record_heartbeat(note, is_running=step.step == "running")]
            case "accounts-done":
                return [await self._end_accounts(unreadable=step.entries)]
            case "open":  # an operator opens a closed bucket before it is finished
                return [await self._bucket_restore.open(note.into, dry=step.dry)]
            case "account":
                return await self._restore_accounts(step)
            case "bucket":
                return await self._prepare_buckets(step)
            case _:  # bucket-done
                return await self._finish_buckets(step)

    async def _record_heartbeat(self, note: Note, *, is_running: bool) -> Outcome:
        """Store the command's progress, which the cluster's status shows."""
        if note.percent == 100 and note.everything:
            # All that can be restored is here, even if `end` never comes because the backup has lost some files.
            await self._set_flag(SETTLED)
        await self._table.set_heartbeat(note.percent, runs=is_running)
        return Outcome("restored")

    async def _end_accounts(self, unreadable: Sequence[Entry]) -> Outcome:
        """End the window for accounts (CATALOG-1). Those that the command could not read count as left out."""
        progress = await self._require_begun()
        await self._record_left_out(progress, unreadable, [Outcome("left")] * len(unreadable))
        await self._set_flag(ACCOUNTS_DONE)
        return Outcome("restored")

    async def _set_flag(self, flag: str) -> None:
        def with_flag(current: Restored | None) -> Restored | Conflict:
            if current is None:
                return _not_begun_error()
            return current._replace(more=(current.more or {}) | {flag: True})

        await self._table.change_restored(with_flag)

    async def _restore_accounts(self, step: Step) -> list[Outcome]:
        progress = None if step.dry else await self._require_begun()
        outcomes = await _for_each_entry(step.entries, partial(self._restore_account, progress=progress))
        if progress is not None:
            await self._record_left_out(progress, step.entries, outcomes)
        return outcomes

    async def _prepare_buckets(self, step: Step) -> list[Outcome]:
        note = step.note
        # `claimed_us` is the time up to which the backup is complete. A bucket that an earlier run has completed with the
        # same time can be skipped, as long as that full restore is unfinished and the backup has not changed under it.
        progress = await self._table.restored() if note.claimed_us and note.everything else None
        may_skip_completed = progress is not None and progress.skips_completed
        prepare = partial(
            self._bucket_restore.prepare,
            into=note.into,
            prefix=note.prefix,
            dry=step.dry,
            is_full_restore=note.everything,
            close=note.close,
            claimed_us=note.claimed_us if may_skip_completed else 0,
            tenant=note.tenant,
        )
        outcomes = await _for_each_entry(step.entries, prepare)
        if step.dry and note.everything:  # the tenants are not restored yet, so the details would mislead
            return [Outcome(result.outcome, is_complete=result.is_complete) for result in outcomes]
        return outcomes

    async def _finish_buckets(self, step: Step) -> list[Outcome]:
        note = step.note
        progress = await self._table.restored() if note.backup else None
        # The restore of a single bucket can stand in for the full restore if it has the same backup and time.
        is_same_state = progress is not None and _identity(progress) == (note.backup, note.at_us)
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
        """List who can read the destination, so that the command can ask the user before it exposes files to new readers."""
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
        """List the share links that died when the bucket was removed, so that the user can create them again."""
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
        need(self._replica.epoch, GIVEN_LEVEL)  # raises if the cluster's storage format is too old
        await self._bucket_restore.check_can_encrypt(note.encrypted)
        if decision is BeginAction.START:
            return Outcome("missing") if dry else await self._start(note, salt, previous)
        if not dry and note.snapshot:
            await self._renew_snapshot(note.snapshot)
        if decision is BeginAction.RESUME:
            return Outcome("there")
        return Outcome("there", "this restore has ended before; accounts stay as they are now")

    async def _renew_snapshot(self, snapshot: Snapshot) -> None:
        """Store the snapshot, a fingerprint of the backup's files at the start of this run.

        If the backup has changed since an earlier run, the restore is marked as behind: what it has completed no longer
        counts, until a run with this snapshot reaches `end`."""

        def renewed(current: Restored | None) -> Restored | None:
            if current is None:
                return None
            return current.with_snapshot(snapshot, is_behind=invalidates_progress(current.state, snapshot))

        await self._table.change_restored(renewed)

    async def _start(self, note: Note, salt: bytes, previous: Restored | None) -> Outcome:
        # The salt keys the hashes in the backup's file names. This cluster needs it to continue the backup later.
        sealed_salt = seal(self._sealer, note.backup, Secrets(credentials=None, salt=salt))
        row = Restored(note.backup, note.at_us, sealed_salt).with_snapshot(note.snapshot, is_behind=False)
        conflict = Conflict(
            "another restore has begun meanwhile; let it end", code="ClusterNotEmpty", status=409
        )

        def start_unless_raced(current: Restored | None) -> Restored | Conflict:
            if current is None or current == previous or _identity(current) == _identity(row):
                return row
            return conflict

        await self._table.change_restored(start_unless_raced)
        can_close_buckets = self._replica.epoch.format_level >= CLOSED_LEVEL
        if can_close_buckets:  # the status explains closed buckets by the heartbeat
            await self._table.set_heartbeat(percent=0, runs=True)
        return Outcome("restored")

    async def _describe_restore(self, backup_id: str) -> Outcome:
        state = await self._table.restore_state(backup_id)
        return Outcome("missing", cluster=self._replica.epoch.cluster_id, restore=state or UNSET)

    async def _require_begun(self) -> Restored:
        if (progress := await self._table.restored()) is None:
            raise _not_begun_error()
        return progress

    async def _restore_account(self, key: str, state: CatalogState, progress: Restored | None) -> Outcome:
        """Restore one account if CATALOG-1 allows it. `progress` is None in a dry step."""
        restore = partial(self._account_restore.restore, key.encode(), state)
        if progress is None:
            return await restore(dry=True)
        is_window_open = not progress.has_accounts
        if is_window_open or (key in progress.unrestored_accounts and _is_safe_to_retry(state)):
            return await restore(dry=False)
        # It is too late to write the account. Only look whether it exists; if not, someone has deleted it.
        outcome = await restore(dry=True)
        if outcome.outcome == "missing":
            milestone = "had ended" if progress.complete else "had brought the accounts"
            return Outcome("left", f"it was removed after this restore {milestone}")
        return outcome

    async def _record_left_out(
        self, progress: Restored, entries: Sequence[Entry], outcomes: Sequence[Outcome]
    ) -> None:
        """Update the list of accounts that a later run may still restore. Once the accounts are done, it only shrinks."""
        is_window_open, listed = not progress.has_accounts, set(progress.unrestored_accounts)
        left_out = {
            entry.key
            for entry, result in zip(entries, outcomes, strict=True)
            if result.outcome == "left"
            and _is_safe_to_retry(entry.state)
            and (is_window_open or entry.key in listed)
        }
        handled = {entry.key for entry in entries} - left_out

        def update(current: Restored | None) -> Restored | None:
            if current is None or _identity(current) != _identity(progress):  # another restore has begun
                return current
            keys = sorted({*current.unrestored_accounts, *left_out} - handled)[:MAX_LEFT_OUT]
            return current._replace(more=(current.more or {}) | {UNRESTORED_ACCOUNTS: keys})

        if left_out - listed or handled & listed:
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
                # This run has restored the backup as it was last seen, so the cluster is not behind it (TAKEOVER-1).
                current = current.with_snapshot(note.snapshot, is_behind=False)
            # `used` means that the cluster has taken the backup over since the last `end`.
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


def _identity(restore: Restored) -> tuple[str, int]:
    """Runs belong to the same full restore if they restore the same backup to the same time."""
    return restore.backup_id, restore.at_us


def _is_safe_to_retry(state: CatalogState) -> bool:
    """Whether an account that was left out has certainly never existed here.

    That holds if it has a single table row, or could not be read at all. Of several rows, some may have been restored and
    then deleted on purpose."""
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
