"""One backup as one peer sees it. The worker and the leader reach the backup's target through this object.

It owns the connection to the target and the `Copier`, which writes the files of one key. It adds four things:

- It checks that this cluster may write there, by the marker and the writer mark (BACKUP-3) and the `Lineage` (BACKUP-6).
- It keeps track of the last claim, because new files must be dated after it (COPIER-7).
- It hides the buckets that the backup is not set to copy, or **cover**.
- It slows transfers down to this peer's share of the backup's rate limit.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from blake3 import blake3

from atoll.errors import AtollError
from peer.base.jobs import setbacks
from peer.base.times import SECOND_US
from peer.identity.accounts.records import encode
from peer.identity.accounts.sealing import Sealer
from peer.objects.store import Objects
from peer.replication.replica import Replica
from peer.services.backup.catalog.areas import Catalog
from peer.services.backup.catalog.common import RowReader
from peer.services.backup.copier import MAY_BE_LOST, Copier, SyncResult
from peer.services.backup.items import NOTHING_NOTED, Area, Page
from peer.services.backup.lineage import Lineage
from peer.services.backup.objects import BucketArea
from peer.services.backup.options import Options
from peer.services.backup.records import Backup, BackupTable, unseal
from peer.services.backup.target import ciphers
from peer.services.backup.target.claims import read_claimed_us
from peer.services.backup.target.control import MAX_MARK_BYTES
from peer.services.backup.target.hidden_names import HiddenNames, name_key_of
from peer.services.backup.target.marks import MARKER, Marks, WriterMark, read_writer
from peer.services.backup.target.names import BUCKETS, VISIBLE
from peer.services.backup.target.store import Store, TargetError

PACING_STEP_S: Final = 0.5
"""A transfer that waits for the rate limit checks this often whether the limit has changed."""
_CAUSE_BY_CODE: Final = {
    "BackupIsNewer": "newer",
    "EncryptionKeyMissing": "master-key",
    "Outrun": "outrun",
    "NoBackupThere": "marker",
    "OtherBackup": "marker",
    "OtherWriter": "writer",
}


class BucketNotCovered(Exception):
    """The backup does not cover the key's bucket. The key's files at the target stay as they are."""


def cause_of(error: AtollError) -> str:
    """Classify an error for `BackupReport.cause`."""
    if error.code in _CAUSE_BY_CODE:
        return _CAUSE_BY_CODE[error.code]
    return error.cause if isinstance(error, TargetError) else "key"  # "key": one object could not be copied


def cipher_of(backup: Backup) -> ciphers.Cipher:
    return ciphers.for_recipient(backup.recipient) if backup.recipient else ciphers.PLAIN


def settings_digest_of(backup: Backup) -> bytes:
    """Hash the settings that need a new `BackupInstance` when they change: all but retention and rate limit."""
    return blake3(encode(backup._replace(keep_s=0, bytes_per_s=0))).digest(16)


def scope_of(backup: Backup) -> str:
    """Return a string for the settings under which a claim is made. If it changes, earlier claims are void.

    It begins with the creation time, by which `Progress.is_same_backup` tells apart two backups of the same name."""
    buckets_digest = blake3(" ".join(sorted(backup.buckets)).encode()).hexdigest(8)
    return f"{backup.created_us} {backup.generation} {buckets_digest}"


class BackupInstance:
    def __init__(
        self,
        replica: Replica,
        objects: Objects,
        sealer: Sealer,
        options: Options,
        backup: Backup,
        store: Store,
        read_identity: Callable[[], Awaitable[str]],
        is_paused: Callable[[], bool],
        on_transferred: Callable[[int], None],
        since_us: int = 0,
        spool: Path | None = None,
    ) -> None:
        """`on_transferred` is called with each number of bytes sent or read back. `since_us` is when this peer learned of
        the backup."""
        self._replica, self._env = replica, replica.env
        self._objects = objects
        self._options = options
        self._is_paused = is_paused
        self._on_transferred = on_transferred
        self.backup = backup
        self.store = store
        self.read_identity = read_identity
        self.settings_digest, self.scope = settings_digest_of(backup), scope_of(backup)
        salt = unseal(sealer, backup).salt
        self.copier = Copier(
            replica.env,
            store,
            cipher_of(backup),
            salt,
            pace=self._pace,
            since_us=since_us,
            max_clock_lag_us=self._max_clock_lag_us,
            spool=spool,
            is_damaged=self._is_damaged,
            names=HiddenNames(name_key_of(salt), backup.folder_bytes) if backup.folder_bytes else VISIBLE,
        )
        self.lineage = Lineage(replica, backup, store)
        self.catalog = Catalog(replica, objects, sealer, plain=not backup.recipient, wanted=backup.buckets)
        self.bytes_per_s = 0
        """This peer's share of the rate limit, as last sent by the leader; 0 for no limit."""
        self.sent_bytes = 0
        self._pace_lock, self._check_lock, self._claim_lock = asyncio.Lock(), asyncio.Lock(), asyncio.Lock()
        self._paced_until_s = 0.0
        self._writable_at_s: float | None = None
        """When the last check of the right to write began, if it succeeded."""
        self._check_error: AtollError | None = None
        self._marker_and_writer: tuple[bytes, WriterMark | None] | None = None
        self._claimed_us = 0
        """New files must be dated after this time. It is the newest claim that was read from the target, or, if later,
        when an operator confirmed that this cluster may go on although it is older than the target."""
        self._clock_offset_s = math.inf
        """Wall clock minus monotonic clock when `_claimed_us` was read. Infinity forces a new read."""

    @property
    def held(self) -> bool:
        """Whether deletions and pruning must wait for an operator's confirmation (BACKUP-3).

        The confirmation copies the cluster's new generation into the backup's settings."""
        return self._replica.epoch.generation != self.backup.generation

    def batched(self, lane: int) -> int:
        """Return how many keys may wait for a shared fsync, in addition to those that a peer is copying.

        The result is 0 unless the target is a local disk without a rate limit."""
        waiting_by_lane = self._options.batched
        is_fast_folder = self.backup.address.startswith("/") and not self.backup.bytes_per_s
        return waiting_by_lane[lane] if is_fast_folder and lane < len(waiting_by_lane) else 0

    def area(self, name: str) -> Area:
        """Return a bucket or a part of the catalog. Reading a key of an uncovered bucket raises BucketNotCovered."""
        area = self.catalog.areas.get(name) or BucketArea(self._replica, self._objects, name)
        is_accounts = name != BUCKETS and name in self.catalog.areas
        return area if is_accounts else _CoveredArea(area, self._require_covered)

    async def _require_covered(self, area: str, key: bytes, has_items: bool) -> None:
        bucket_name = key.decode(errors="replace") if area == BUCKETS else area
        if not self.catalog.wants(bucket_name):
            raise BucketNotCovered
        # The backup's settings include the bucket. But a plain backup must still skip it if it is encrypted.
        if self.backup.recipient:
            return
        if area == BUCKETS and has_items:
            return  # that area returns items only for covered buckets
        # Reading an object has just refreshed the cached record of its bucket. Reading settings does not.
        bucket = None if area == BUCKETS else self._objects.buckets.known(bucket_name)
        if bucket is None:
            bucket = await RowReader(self._replica).bucket(bucket_name)
        if bucket is not None and not self.catalog.covers(bucket):
            raise BucketNotCovered

    async def sync(
        self,
        area: Area,
        key: bytes,
        by_folder: bool,
        noted: Mapping[bytes, bytes],
        distrusted: Sequence[str],
        after_us: int,
    ) -> SyncResult:
        """Like `Copier.sync`. With `by_folder`, `key` holds the names of several keys' folders, one per line."""
        await self.require_writable(self._options.guard_s)
        async with self._claim_lock:
            await self._refresh_claim()
        after_us = max(after_us, self._claimed_us)
        own_last_claim_us = self.lineage.recorded_us
        cluster_may_be_older = self._claimed_us > own_last_claim_us  # it has forgotten a claim
        if noted or cluster_may_be_older:
            # The key was just written, or this cluster has gone back to an earlier state. So a difference from the target
            # may be a real change and not a lost file, and must be dated after the claim (COPIER-7).
            distrusted = [name for name in distrusted if name != MAY_BE_LOST]
        if by_folder:
            result = await self.copier.sync_folders(
                area,
                key.decode().split("\n"),
                deletions=not self.held,
                after_us=after_us,
                distrusted=distrusted,
            )
        else:
            result = await self.copier.sync(
                area, key, noted, deletions=not self.held, after_us=after_us, distrusted=distrusted
            )
        self.sent_bytes += result.size
        return result

    async def require_writable(self, max_age_s: float) -> None:
        """Raise unless the target holds this backup and this cluster may write it. A check is reused for `max_age_s`."""
        if self._was_writable_within(max_age_s):
            return
        earlier_error = self._check_error
        async with self._check_lock:
            if self._was_writable_within(max_age_s):
                return
            if self._check_error is not earlier_error and self._check_error is not None:
                raise self._check_error  # another task's check failed while this one waited for the lock
            began_s, self._writable_at_s = self._env.now(), None
            try:
                await self._check_writable()
            except AtollError as error:
                self._check_error = error
                raise
            self._writable_at_s, self._check_error = began_s, None

    async def _check_writable(self) -> None:
        """Check the marker, the writer and the lineage. The other control files are read only after a change."""
        marker_and_writer = None
        try:
            marker_and_writer = await self.store.read(MARKER, MAX_MARK_BYTES), await read_writer(self.store)
        except TargetError as error:
            if error.cause != "missing":
                raise
        if marker_and_writer is None or marker_and_writer != self._marker_and_writer:
            await self.read_marks()
            self._clock_offset_s = math.inf
        self._marker_and_writer = marker_and_writer
        await self.lineage.check()

    def _was_writable_within(self, max_age_s: float) -> bool:
        return self._writable_at_s is not None and self._env.now() - self._writable_at_s < max_age_s

    async def read_marks(self) -> Marks:
        """Read the target's control files. Raise if they name another backup or another writer."""
        marks, epoch = await Marks.read(self.store), self._replica.epoch
        if marks.writer is None:
            message = "the target lacks some of the backup's control files, and may be an incomplete copy"
            raise TargetError(message, "missing", code="NoBackupThere")
        marks.require_writer(self.backup.id, epoch.cluster_id, epoch.generation)
        return marks

    async def _refresh_claim(self) -> None:
        """Read the newest claim from the target: the first time, after the clock has stepped, or if the known claim now
        seems to be in the future. At other times the leader's orders carry the claim."""
        now_us, max_lag_us = self._env.wall_us(), self._max_clock_lag_us()
        offset_s = now_us / SECOND_US - self._env.now()
        has_clock_stepped = abs(offset_s - self._clock_offset_s) > 1
        if has_clock_stepped or self._claimed_us > now_us + max_lag_us:
            claimed_us = await read_claimed_us(self.store, until_us=now_us + max_lag_us)
            self._claimed_us = max(claimed_us, min(self.lineage.confirmed_us, now_us))
            self._clock_offset_s = offset_s

    async def _is_damaged(self) -> bool:
        progress = await BackupTable(self._replica).progress(self.backup.name)
        last_check = progress.checked or {}
        new_damage, older_damage = last_check.get("found"), last_check.get("known")
        return progress.is_repairing or bool(new_damage or older_damage)

    def _max_clock_lag_us(self) -> int:
        """Return how far the wall clock may be behind: by a known backward step, plus one that is too small to detect."""
        setback = self._env.clocks.setback()
        return round((setbacks.STEP_S + (setback.by_s if setback else 0)) * SECOND_US)

    def is_limited(self) -> bool:
        return self._pace_lock.locked() and not self._is_paused()

    async def _pace(self, size: int) -> None:
        """Wait until `size` bytes may be transferred.

        The lock is released after each PACING_STEP_S, so that a small transfer does not wait for all of a large one."""
        remaining = float(size)
        while self._is_paused():
            await self._env.sleep(PACING_STEP_S)
        while remaining > 0 and self.bytes_per_s:
            async with self._pace_lock:
                rate, now_s = self.bytes_per_s or remaining, self._env.now()
                step_bytes = min(remaining, rate * PACING_STEP_S)
                remaining -= step_bytes
                # A step may count as begun slightly in the past, so that oversleeping does not lower the rate.
                start_s = max(self._paced_until_s, now_s - PACING_STEP_S / 10)
                self._paced_until_s = start_s + step_bytes / rate
                await self._env.sleep(max(0.0, self._paced_until_s - now_s))
        await self._replica.throttle.spend(size)  # the limit that all background work of this peer shares
        self._on_transferred(size)


class _CoveredArea:
    """Wraps an `Area`, and checks after each read that the backup covers the key's bucket."""

    def __init__(self, area: Area, require_covered: Callable[[str, bytes, bool], Awaitable[None]]) -> None:
        self.name, self.gone_us, self.scan = area.name, area.gone_us, area.scan
        self._area = area
        self._require_covered = require_covered

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        page = await self._area.page(key, noted, start)
        await self._require_covered(self.name, key, bool(page.items))
        return page
