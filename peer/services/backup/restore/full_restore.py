"""Begins and ends a full restore, which brings a whole backup into an empty cluster.

A run sends the step `begin` first, and `end` if it gets through. The cluster remembers the restore in a single database row,
of the type `Restored`.

Each run sends a snapshot of the target, which the row keeps for the takeover (TAKEOVER-1). The row is marked as *behind*
while the backup has changes that no run has finished restoring.
"""

from collections.abc import Awaitable, Callable

from msgspec import UNSET

from atoll.errors import Conflict
from peer.base.times import iso_time
from peer.identity.accounts.records import OPERATOR
from peer.identity.accounts.service import Accounts
from peer.objects.callers import OPERATORS
from peer.objects.heads import bucket_names
from peer.replication.replica import Replica
from peer.services.backup.catalog.accounts import TENANTS, USERS
from peer.services.backup.catalog.buckets import closed_buckets
from peer.services.backup.catalog.common import rows_in
from peer.services.backup.records import SETTLED, BackupTable, Restored, Secrets, seal
from peer.services.backup.restore.destination import check_can_encrypt
from peer.services.backup.restore.steps import Note, Outcome
from peer.services.backup.takeover import BeginAction, decide_begin, invalidates_progress
from peer.services.backup.target.hidden_names import name_key_of
from peer.services.backup.target.snapshots import Snapshot


class FullRestore:
    def __init__(
        self, replica: Replica, accounts: Accounts, require_master_keys: Callable[[], Awaitable[object]]
    ) -> None:
        self._replica = replica
        self._sealer = accounts.sealer
        self._table = BackupTable(replica)
        self._require_master_keys = require_master_keys

    async def begin(self, note: Note, salt: bytes, *, dry: bool) -> Outcome:
        """Start a full restore in an empty cluster, or resume or repeat an earlier one of the same backup."""
        previous, content = await self._table.restored(), await self._describe_existing_content()
        state = previous.state if previous and previous.backup_id == note.backup else None
        decision = decide_begin(state, note.at_us, is_empty=not content)
        if decision is BeginAction.REFUSE:  # reported first, because fixing the other errors would not help
            raise _not_empty_error(content, previous)
        await check_can_encrypt(note.encrypted, self._require_master_keys)
        if decision is BeginAction.START:
            return Outcome("missing") if dry else await self._start(note, salt, previous)
        if not dry and note.snapshot:
            await self._renew_snapshot(note.snapshot)
        if decision is BeginAction.RESUME:
            return Outcome("there")
        return Outcome("there", "this restore has ended before; accounts stay as they are now")

    async def _renew_snapshot(self, snapshot: Snapshot) -> None:
        """Store the snapshot of a further run. Mark the row as behind if that run must go through all buckets again."""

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
            if current is None or current == previous or is_same_restore(current, row):
                return row
            return conflict

        await self._table.change_restored(start_unless_raced)
        await self._table.set_heartbeat(percent=0, runs=True)  # so that status shows the restore
        return Outcome("restored")

    async def describe(self, backup_id: str, wants_name_key: bool) -> Outcome:
        """Answer a dry `end`, by which the command asks how far the restore of this backup has come."""
        state = await self._table.restore_state(backup_id)
        outcome = Outcome("missing", cluster=self._replica.epoch.cluster_id, restore=state or UNSET)
        if wants_name_key and (salts := await self._table.salts(self._sealer, backup_id)):
            outcome.name_key = name_key_of(salts[0]).hex()
        return outcome

    async def record_heartbeat(self, note: Note, *, is_running: bool) -> Outcome:
        """Store the command's progress, which the cluster's status shows. A restore of one bucket reports it, too."""
        is_full_restore = note.everything
        if note.percent == 100 and is_full_restore:
            # If the backup has lost files, the command never sends `end`. SETTLED records that all the rest is here, so that
            # the status stops saying that the buckets are still being filled.
            await self.set_flag(SETTLED)
        await self._table.set_heartbeat(note.percent, runs=is_running)
        return Outcome("restored")

    async def end(self, note: Note) -> Outcome:
        """Record that the full restore is complete. No bucket may still be closed."""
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
                # This run has restored the backup as it was last seen, so the cluster has caught up (TAKEOVER-1).
                current = current.with_snapshot(note.snapshot, is_behind=False)
            # Each completed run permits one takeover. `used` records that this permission has been spent.
            return current._replace(complete=True, used=False)

        await self._table.change_restored(mark_complete)
        return Outcome("restored")

    async def require_begun(self) -> Restored:
        if (progress := await self._table.restored()) is None:
            raise _not_begun_error()
        return progress

    async def set_flag(self, flag: str) -> None:
        def with_flag(current: Restored | None) -> Restored | Conflict:
            if current is None:
                return _not_begun_error()
            return current._replace(more=(current.more or {}) | {flag: True})

        await self._table.change_restored(with_flag)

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


def is_same_restore(first: Restored, second: Restored) -> bool:
    return (first.backup_id, first.at_us) == (second.backup_id, second.at_us)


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
