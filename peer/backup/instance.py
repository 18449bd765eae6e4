"""One backup on one peer: its store, what it covers, its share of the limit, and the right to write (BACKUP-3)."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

from blake3 import blake3

from peer.accounts.records import encode
from peer.accounts.sealing import Sealer
from peer.backup.catalog.areas import Catalog
from peer.backup.catalog.common import RowReader
from peer.backup.copier import MAY_BE_LOST, Copier, SyncResult
from peer.backup.items import NOTHING_NOTED, Area, Page
from peer.backup.lineage import Lineage
from peer.backup.objects import BucketArea
from peer.backup.options import Options
from peer.backup.records import Backup, BackupTable, unseal
from peer.backup.target import ciphers
from peer.backup.target.marks import MARKER, MAX_MARK_BYTES, Marks, WriterMark, read_claimed_us, read_writer
from peer.backup.target.names import BUCKETS
from peer.backup.target.store import Store, TargetError
from peer.base.times import SECOND_US
from peer.errors import AtollError
from peer.jobs import setbacks
from peer.objects.store import Objects
from peer.replication.replica import Replica

STEP_S: Final = 0.5
"""A transfer that waits for the limit looks this often whether the limit has changed."""
_CAUSES: Final = {
    "BackupIsNewer": "newer",
    "EncryptionKeyMissing": "master-key",
    "Outrun": "outrun",
    "NoBackupThere": "marker",
    "OtherBackup": "marker",
    "OtherWriter": "writer",
}


class BucketNotCovered(Exception):
    """The key belongs to a bucket that the backup does not cover. What the target has of it stays as it is."""


def cause_of(error: AtollError) -> str:
    """As `BackupReport` has it."""
    return _CAUSES.get(error.code) or (error.cause if isinstance(error, TargetError) else "key")


def cipher_of(backup: Backup) -> ciphers.Cipher:
    return ciphers.for_recipient(backup.recipient) if backup.recipient else ciphers.PLAIN


def settings_digest_of(backup: Backup) -> bytes:
    """A digest of all that cannot change while work goes on."""
    return blake3(encode(backup._replace(keep_s=0, bytes_per_s=0))).digest(16)


def scope_of(backup: Backup) -> str:
    """What a claim is about. Its first word is the same until the backup is removed."""
    covered = blake3(" ".join(sorted(backup.buckets)).encode()).hexdigest(8)
    return f"{backup.created_us} {backup.generation} {covered}"


class BackupInstance:
    def __init__(
        self, replica: Replica, objects: Objects, sealer: Sealer, options: Options, backup: Backup, store: Store,
        paused: Callable[[], bool], moved: Callable[[int], None], since_us: int = 0, spool: Path | None = None,
    ) -> None:  # fmt: skip
        """`moved(bytes)` is told what is sent or read back. `since_us`, `spool`: as for `Copier`."""
        self._replica, self._env = replica, replica.env
        self._objects = objects
        self._options = options
        self._paused = paused
        self._moved = moved
        self.backup = backup
        self.store = store
        self.settings_digest, self.scope = settings_digest_of(backup), scope_of(backup)
        self.copier = Copier(
            replica.env,
            store,
            cipher_of(backup),
            unseal(sealer, backup).salt,
            self._pace,
            since_us,
            self._doubt_us,
            spool,
            self._is_damaged,
        )
        self.lineage = Lineage(replica, backup, store)
        self.catalog = Catalog(replica, objects, sealer, plain=not backup.recipient, wanted=backup.buckets)
        self.bytes_per_s = 0
        """This peer's share of the limit, as the leader last told it."""
        self.sent_bytes = 0
        self._pacing, self._guarding, self._reading = asyncio.Lock(), asyncio.Lock(), asyncio.Lock()
        self._paid_s = 0.0
        self._guarded_s: float | None = None
        self._refusal: AtollError | None = None
        self._seen: tuple[bytes, WriterMark | None] | None = None
        self._claimed_us = 0
        """The target's newest claim at the last reading, or the confirmation if that is later."""
        self._offset_s = math.inf
        """The wall clock at that reading, less the monotonic one."""

    @property
    def held(self) -> bool:
        """Whether deletions and pruning wait for an operator (BACKUP-3)."""
        return self._replica.epoch.generation != self.backup.generation

    def batched(self, lane: int) -> int:
        """As `Options.batched`; 0 if the keys of this lane are synced one by one."""
        batched = self._options.batched
        is_fast_folder = self.backup.address.startswith("/") and not self.backup.bytes_per_s
        return batched[lane] if is_fast_folder and lane < len(batched) else 0

    def area(self, name: str) -> Area:
        """It raises LeftOut for a key of a bucket that is not covered at the time of the reading."""
        area = self.catalog.areas.get(name) or BucketArea(self._replica, self._objects, name)
        return area if name != BUCKETS and name in self.catalog.areas else _Covered(area, self._check_covered)

    async def _check_covered(self, area: str, key: bytes, found: bool) -> None:
        name = key.decode(errors="replace") if area == BUCKETS else area
        if not self.catalog.wants(name):
            raise BucketNotCovered
        if self.backup.recipient or (area == BUCKETS and found):
            return
        bucket = None if area == BUCKETS else self._objects.buckets.known(name)  # as new as the reading
        if bucket is None:
            bucket = await RowReader(self._replica).bucket(name)
        if bucket is not None and not self.catalog.covers(bucket):
            raise BucketNotCovered

    async def sync(
        self, area: Area, key: bytes, by_folder: bool, noted: Mapping[bytes, bytes], distrusted: Sequence[str], after_us: int
    ) -> SyncResult:  # fmt: skip
        await self.require_writable(self._options.guard_s)
        async with self._reading:
            await self._read_claimed()
        after_us = max(after_us, self._claimed_us)
        may_be_older = self._claimed_us > self.lineage.recorded_us
        if noted or may_be_older:
            distrusted = [name for name in distrusted if name != MAY_BE_LOST]
        if by_folder:
            synced = await self.copier.sync_folders(
                area,
                key.decode().split("\n"),
                deletions=not self.held,
                after_us=after_us,
                distrusted=distrusted,
            )
        else:
            synced = await self.copier.sync(
                area, key, noted, deletions=not self.held, after_us=after_us, distrusted=distrusted
            )
        self.sent_bytes += synced.size
        return synced

    async def require_writable(self, within_s: float) -> None:
        """Raise unless the target was this backup's, and this cluster's to write, at most `within_s` ago."""
        if self._is_guarded(within_s):
            return
        before = self._refusal
        async with self._guarding:
            if self._is_guarded(within_s):
                return
            if self._refusal is not before and self._refusal is not None:
                raise self._refusal  # of the attempt that this call has waited for
            began_s, self._guarded_s = self._env.now(), None
            try:
                await self._look()
            except AtollError as error:
                self._refusal = error
                raise
            self._guarded_s, self._refusal = began_s, None

    async def _look(self) -> None:
        """Three requests, unless marker or writer have changed."""
        seen = None
        try:
            seen = await self.store.read(MARKER, MAX_MARK_BYTES), await read_writer(self.store)
        except TargetError as error:
            if error.cause != "missing":
                raise
        if seen is None or seen != self._seen:
            await self.read_marks()
            self._offset_s = math.inf
        self._seen = seen
        await self.lineage.check()

    async def _read_claimed(self) -> None:
        """At first, and when the clock has stepped or a doubt about it has ended. Otherwise leaders tell the claims."""
        now_us, doubt_us = self._env.wall_us(), self._doubt_us()
        offset_s = now_us / SECOND_US - self._env.now()
        if abs(offset_s - self._offset_s) > 1 or self._claimed_us > now_us + doubt_us:
            claimed_us = await read_claimed_us(self.store, now_us + doubt_us)
            self._claimed_us = max(claimed_us, min(self.lineage.confirmed_us, now_us))
            self._offset_s = offset_s

    async def _is_damaged(self) -> bool:
        progress = await BackupTable(self._replica).progress(self.backup.name)
        checked = progress.checked or {}
        return progress.is_repairing or bool(checked.get("found") or checked.get("known"))

    def _doubt_us(self) -> int:
        """CLOCK-6, which does not notice a small step."""
        setback = self._env.clocks.setback()
        return round((setbacks.STEP_S + (setback.by_s if setback else 0)) * SECOND_US)

    def _is_guarded(self, within_s: float) -> bool:
        return self._guarded_s is not None and self._env.now() - self._guarded_s < within_s

    async def read_marks(self) -> Marks:
        """Read all marks. Raises as `guard`."""
        marks, epoch = await Marks.read(self.store), self._replica.epoch
        marks.require_writer(self.backup.id, epoch.cluster_id, epoch.generation)
        return marks

    def is_limited(self) -> bool:
        return self._pacing.locked() and not self._paused()

    async def _pace(self, size: int) -> None:
        """Transfers take turns of STEP_S at the limit, so a small one does not wait for the whole block of a large one."""
        left = float(size)
        while self._paused():
            await self._env.sleep(STEP_S)
        while left > 0 and self.bytes_per_s:
            async with self._pacing:
                rate, now_s = self.bytes_per_s or left, self._env.now()
                part = min(left, rate * STEP_S)
                left -= part
                self._paid_s = max(self._paid_s, now_s - STEP_S / 10) + part / rate
                await self._env.sleep(max(0.0, self._paid_s - now_s))
        await self._replica.throttle.spend(size)
        self._moved(size)


class _Covered:
    def __init__(self, area: Area, check: Callable[[str, bytes, bool], Awaitable[None]]) -> None:
        self.name, self.gone_us, self.scan = area.name, area.gone_us, area.scan
        self._area = area
        self._check = check

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        page = await self._area.page(key, noted, start)
        await self._check(self.name, key, bool(page.items))
        return page
