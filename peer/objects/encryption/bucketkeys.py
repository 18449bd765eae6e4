"""The keys of encrypted buckets: how they are stored, and how a peer makes, opens and removes them.

A key is random, and is sealed by a master key (`masters`). The sealed key is stored as a **chunk**, which is named by a
register:

    row key      table SYSTEM, space KEYS, shard of the bucket's id | bucket id 8 | number of the key u16
    payload      [1, attempt, name of the chunk, map of more fields or nil]

Only chunks and the bytes of small objects are erased from the disk when they are garbage. A database can keep copies of
other deleted rows, so a key that was ever in a row might still be there after its deletion.

One more row, which belongs to no bucket, holds the cluster's **policy**: [1, whether new buckets are encrypted, fingerprint
of the master that seals, map of more fields or nil].

KEY-1  A bucket's record names a key only after the key's row was written, and was then found sealed by the policy's
    master. `rotate` writes the policy first, and then looks at all rows. So a key that it misses is sealed again by the peer
    that made it, and when `rotate` has ended no key needs an older master.
KEY-2  The key that a number stands for never changes. So a peer may cache the keys that it has opened.
"""

from __future__ import annotations

import logging
import os
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple, NoReturn

import msgpack

from peer.base.buffers import BufferPool
from peer.base.caches import remember
from peer.errors import AtollError, NotFound, Unavailable
from peer.jobs.loops import every
from peer.objects.encryption.ciphers import KEY_BYTES, BucketCipher
from peer.objects.encryption.masters import Masters, MissingMaster, missing_master, sealed_by
from peer.objects.heads import BUCKET_ID_BYTES, Bucket, fields_in
from peer.objects.levels import need
from peer.objects.versions.history import GarbageCan
from peer.replication.ballot import counter_of
from peer.replication.chunks.coordinator import Chunks
from peer.replication.garbage.attempts import place_of
from peer.replication.keys import SYSTEM, Space
from peer.replication.messages import NO_GATE
from peer.replication.ownrows import OwnRows
from peer.replication.registers import judges
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.replica import Replica
from peer.reports.report import MasterKeys
from ring.levels import ENCRYPTION_LEVEL

log = logging.getLogger(__name__)

KEYS_ID: Final = (10).to_bytes(8, "big")
SHARDS: Final = 64
LEVEL: Final = ENCRYPTION_LEVEL  # released name
CACHED: Final = 10_000
RENEWED_EVERY_S: Final = 5.0
"""If a key does not open, the masters are read again, but at most this often."""
BUFFER_WAIT_S: Final = 30.0
ROWS_A_PAGE: Final = 500
LOOK_EVERY_S: Final = 10.0
FIRST_LOOK_EVERY_S: Final = 0.25
TRIES: Final = 8
_POLICY: Final = bytes(10)
"""The column of the policy's row. A key's row has the bucket's id and the number of the key there, which are never all 0."""

_pack = msgpack.Packer().pack


class KeyId(NamedTuple):
    """Identifies the key that some bytes are encrypted with. Number 0 means that they are not encrypted."""

    bucket: bytes
    number: int

    @staticmethod
    def of(bucket: Bucket) -> KeyId:
        """Return the key for what is written to a bucket now."""
        return KeyId(bucket.id, bucket.key_number)

    def is_as(self, other: KeyId) -> bool:
        """Whether both name the same key, or both mean "not encrypted". Then bytes need not be stored again."""
        return self.number == other.number and (not self.number or self.bucket == other.bucket)


class KeyRecord(NamedTuple):
    """Where a sealed key is stored."""

    attempt: bytes
    name: bytes
    more: dict[str, Any] | None = None

    def encode(self) -> bytes:
        """Return the payload of the key's row."""
        return bytes(_pack((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> KeyRecord:
        """Decode the row of a key. Raises Corrupt."""
        return KeyRecord(*fields_in(payload, (4,), "the record of a bucket's key"))


class Policy(NamedTuple):
    """The cluster's policy for encryption."""

    new_buckets: bool
    """Whether new buckets are encrypted from their creation on."""
    master: bytes
    """The fingerprint of the master key that seals the keys of buckets."""
    more: dict[str, Any] | None = None

    def encode(self) -> bytes:
        """Return the payload of the policy's row."""
        return bytes(_pack((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> Policy:
        """Decode the row of the policy. Raises Corrupt."""
        return Policy(*fields_in(payload, (4,), "the record about encryption"))


class BucketKeys:
    """Makes, opens and removes the keys of buckets; one for each peer."""

    def __init__(
        self, replica: Replica, chunks: Chunks, pool: BufferPool, garbage: GarbageCan | None, masters: Masters
    ) -> None:  # fmt: skip
        """`chunks` stores the sealed keys, in buffers from `pool`. `garbage`, if any, is told of chunks that are no
        longer used."""
        self.masters = masters
        self.lacking = b""
        """The fingerprint of a master that this peer needs but does not have; b"" if it has all."""
        self._affects = "some"
        self.checked = ""
        """`backfill.checked_mark`, which upkeep sets; "" while plain versions may be left."""
        self.founding = False
        """Whether the cluster was founded with master keys, so that its first policy encrypts new buckets."""
        self._replica = replica
        self._registers = replica.registers
        self._chunks = chunks
        self._pool = pool
        self._garbage = garbage
        self._opened: OrderedDict[KeyId, BucketCipher] = OrderedDict()
        self._renewed_s = replica.env.now() - RENEWED_EVERY_S

    # --- using keys

    async def cipher(self, key: KeyId) -> BucketCipher | None:
        """Return the cipher of a key, and cache it; None for number 0. Raises MissingMaster, NotFound if the key was
        removed with its bucket and is not cached here, Unavailable, Corrupt."""
        if not key.number:
            return None
        known = self._opened.get(key)
        if known is not None:
            return known
        opened = BucketCipher(await self._open(key, await self._chunks.load(await self.chunk_of(key))))
        return remember(self._opened, key, opened, CACHED)

    async def chunk_of(self, key: KeyId) -> bytes:
        """The name of the chunk that holds a sealed key. Raises NotFound if it was removed with its bucket."""
        record = await self._read(key)
        if record is None:
            raise NotFound(
                "the bucket's encryption key is gone, as the bucket was deleted", code="NoSuchBucket"
            )
        return record.name

    async def _open(self, key: KeyId, sealed: bytes) -> bytes:
        """Open a sealed key. Raises MissingMaster, Corrupt."""
        await self._have(sealed_by(sealed))
        return self.masters.open(sealed, column_of(key))

    async def _have(self, master: bytes) -> None:
        """Raise MissingMaster unless this peer has the master of this fingerprint, and update `lacking`. If it is
        missing, the masters are first read again, at most once in RENEWED_EVERY_S."""
        if master not in self.masters.fingerprints:
            now_s = self._replica.env.now()
            if now_s >= self._renewed_s + RENEWED_EVERY_S:
                self._renewed_s = now_s
                try:
                    await self.masters.renew()
                except AtollError as error:
                    log.warning("the master keys could not be read again: %s", error)
        if master not in self.masters.fingerprints:
            self.lacking = master
            raise missing_master(master)
        if self.lacking == master:
            self.lacking = b""

    @property
    def knows_of_master(self) -> bool:
        """Whether this peer has a master key, was told where one is, or has seen that the cluster uses one."""
        return bool(self.masters.fingerprints or self.masters.problem or self.lacking)

    def info(self) -> MasterKeys:
        return {
            "masters": [one.hex() for one in self.masters.fingerprints],
            "lacking": self.lacking.hex(),
            "affects": self._affects,
            "problem": self.masters.problem,
            "checked": self.checked,
        }

    async def watch(
        self, buckets: Callable[[], Awaitable[tuple[Sequence[Bucket], str | None]]] | None = None
    ) -> NoReturn:
        """Every LOOK_EVERY_S, check whether this peer has the master key that the cluster uses, and update `lacking`.
        First read the master keys again if `Masters.every_s` has passed. An AtollError is only logged. `buckets()`
        returns their first page, and where the next begins."""
        env, pause_s = self._replica.env, FIRST_LOOK_EVERY_S

        async def look() -> None:
            nonlocal pause_s
            pause_s = min(LOOK_EVERY_S, 1.5 * pause_s)
            if env.now() >= self._renewed_s + self.masters.every_s:
                self._renewed_s = env.now()
                with suppress(AtollError):  # `Masters.problem` has it
                    await self.masters.renew()
            await self.check_master()
            if self.lacking and buckets and (policy := await self.policy()):
                page, more = await buckets()
                encrypted = {policy.new_buckets, *(bool(bucket.key_number) for bucket in page)}
                self._affects = "some" if more or len(encrypted) > 1 else "all" if all(encrypted) else "none"
            pause_s = LOOK_EVERY_S

        await every(env, lambda: pause_s, look, "a look for the master key")

    # --- the policy

    async def policy(self) -> Policy | None:
        """Return the policy; None if encryption was never set up. Raises Unavailable."""
        current = await self._registers.read(self._row(_POLICY))
        return None if current.payload is None else Policy.decode(current.payload)

    def check_own_copy(self, rows: OwnRows) -> None:
        """Set `lacking` before a majority answers. The copy may be outdated, which `check_master` corrects."""
        with suppress(AtollError):
            payload = rows.payload(self._row(_POLICY))
            if payload and (master := Policy.decode(payload).master) not in self.masters.fingerprints:
                self.lacking = master

    async def check_master(self) -> None:
        """Check whether this peer has the master key that the cluster uses, and update `lacking`; a missing one raises
        no error. None is needed without a policy, or below ENCRYPTION_LEVEL. Raises Unavailable."""
        if self._replica.epoch.format_level < ENCRYPTION_LEVEL or (policy := await self.policy()) is None:
            self.lacking = b""
            return
        with suppress(MissingMaster):
            await self._have(policy.master)
            self.lacking = b""

    async def set_policy(self, new_buckets: bool) -> Policy:
        """Set whether new buckets are encrypted from their creation on. Return the new policy. If there was none, this
        also sets up encryption, with this peer's newest master. Raises MissingMaster, Unavailable, and 501 below
        ENCRYPTION_LEVEL."""
        need(self._replica.epoch, ENCRYPTION_LEVEL)
        return await self._change_policy(lambda old: old._replace(new_buckets=new_buckets))

    async def set_up(self) -> None:
        """Allow buckets to be encrypted, with keys that this peer's newest master seals. An existing policy stays as it
        is. Call it when all peers have that master. Raises as `set_policy`."""
        need(self._replica.epoch, ENCRYPTION_LEVEL)
        await self._change_policy(lambda old: old)

    async def _change_policy(self, change: Callable[[Policy], Policy]) -> Policy:
        """Change the policy and return it. If there is none yet, `change` gets one that names this peer's newest
        master. Raises MissingMaster if this peer has no master key."""
        prints = self.masters.fingerprints
        if not prints:
            raise missing_master()
        wanted = b""

        def judge(current: Current) -> Assign | type[Keep]:
            """Store the changed policy, unless it is stored already. Note its payload in `wanted`."""
            nonlocal wanted
            old = (
                Policy(self.founding, prints[0])
                if current.payload is None
                else Policy.decode(current.payload)
            )
            wanted = change(old).encode()
            return Keep if wanted == current.payload else Assign(wanted)

        await self._registers.change(self._row(_POLICY), judge)
        return Policy.decode(wanted)

    # --- making keys

    async def number_for_new(self, bucket: bytes) -> int:
        """Make the key of a bucket that is being created, if the policy says so. Return the key's number, 0 if the
        bucket is not encrypted. Raises MissingMaster, Unavailable, Full."""
        if self._replica.epoch.format_level < ENCRYPTION_LEVEL:
            return 0
        policy = await self.policy()
        if policy is None and self.founding:
            policy = await self._change_policy(lambda old: old)
        if policy is None or not policy.new_buckets:
            return 0
        await self.make(KeyId(bucket, 1))
        return 1

    async def make(self, key: KeyId) -> None:
        """Make a random key, unless the bucket has one with this number. When this returns, the key is durable and
        sealed by the policy's master (KEY-1). Raises MissingMaster, also if `set_up` was never called, Unavailable,
        Full, and 501 below ENCRYPTION_LEVEL."""
        need(self._replica.epoch, ENCRYPTION_LEVEL)
        policy = await self.policy()
        if policy is None:
            raise MissingMaster(
                "encryption at rest is not set up; operators do that with `atoll encryption on`"
            )
        await self._have(policy.master)
        if await self._read(key) is None:
            sealed = self.masters.seal(policy.master, os.urandom(KEY_BYTES), column_of(key))
            await self._write(key, sealed, None)
        await self._follow(key)

    async def _follow(self, key: KeyId) -> bool:
        """Make sure that a key is sealed by the policy's master. Return whether it had to be sealed again; False if the
        key is gone. Raises MissingMaster if resealing needs a master that this peer lacks, and Unavailable if the
        policy keeps changing."""
        for tries in range(TRIES):
            if not await self._reseal(key):
                return tries > 0
        raise Unavailable("the master key keeps changing; try again")

    async def _reseal(self, key: KeyId) -> bool:
        """Try once to seal a key with the policy's master. Return True if another master had sealed it, even if a
        concurrent change prevented the write. Return False if there was nothing to do, also without key or policy."""
        record, policy = await self._read(key), await self.policy()
        if record is None or policy is None:
            return False
        sealed = await self._chunks.load(record.name)
        if sealed_by(sealed) == policy.master:
            return False
        opened = await self._open(key, sealed)
        await self._have(policy.master)
        await self._write(key, self.masters.seal(policy.master, opened, column_of(key)), record)
        return True

    async def _write(self, key: KeyId, sealed: bytes, old: KeyRecord | None) -> None:
        """Store a sealed key in the place of the record `old`; None if the key has no record yet. If the record has
        changed since `old` was read, nothing is replaced and no error is raised. The chunk that is left unused, the old
        or the new one, is reported as garbage."""
        row = self._row(column_of(key))
        with self._replica.attempts.one() as attempt:
            name, written = b"", False
            try:
                with await self._pool.take(BUFFER_WAIT_S) as lease:
                    lease.fill(sealed)
                    name = await self._chunks.put(lease, attempt, row)
                record = KeyRecord(attempt, name).encode()
                there = None if old is None else old.encode()
                judge = self._replica.attempts.while_open(attempt, judges.replace(there, record))
                stands = await self._registers.change(row, judge)
                written = stands.payload == record
            finally:
                if not written and name and self._garbage is not None:
                    self._garbage.failed(attempt, row, name, 0)
        if written and old is not None and self._garbage is not None:
            self._garbage.replaced(old.attempt, old.name, 0)

    async def rotate(self, master: bytes) -> int:
        """Make the master of this fingerprint the policy's, and seal the keys of all buckets with it. All peers must
        have it, which is not checked before the policy changes. Return how many keys had been sealed with another
        master. Objects are not touched. If there was no policy, this also sets up encryption. If this fails, run it
        again: the older masters are needed until it has succeeded. Raises MissingMaster, Unavailable, and 501 below
        ENCRYPTION_LEVEL."""
        need(self._replica.epoch, ENCRYPTION_LEVEL)
        await self._change_policy(lambda old: old._replace(master=master))
        sealed, start = 0, b""
        while True:
            page = await self._replica.scans.page(self._space, start, b"", ROWS_A_PAGE, NO_GATE)
            for column, _ in page.entries:
                if column != _POLICY:
                    sealed += await self._follow(_key_in(column))
            if page.bound is None:
                return sealed
            start = page.bound + b"\0"

    # --- removing keys

    async def remove(self, bucket: Bucket) -> None:
        """Remove the keys of a deleted bucket. Other peers may keep them in their caches. Raises Unavailable; then
        `upkeep` removes the rest."""
        for number in range(1, bucket.key_number + 1):
            key = KeyId(bucket.id, number)
            self._opened.pop(key, None)
            stands = await self._registers.change(self._row(column_of(key)), judges.delete)
            if stands.replaced is not None and self._garbage is not None:
                old = KeyRecord.decode(stands.replaced)
                self._garbage.replaced(old.attempt, old.name, 0)

    # --- the rows

    async def _read(self, key: KeyId) -> KeyRecord | None:
        """Read the record of a key from a majority; None if there is none."""
        current = await self._registers.read(self._row(column_of(key)))
        return None if current.payload is None else KeyRecord.decode(current.payload)

    def _row(self, column: bytes) -> bytes:
        """Return the row key of a bucket's key or of the policy. `column`: `column_of` the key, or `_POLICY`."""
        return self._space.prefix(self._space.shard_of(column[:BUCKET_ID_BYTES])) + column

    @property
    def _space(self) -> Space:
        """The key space of all buckets' keys and of the policy."""
        return keys_space(self._replica.epoch.partition_power)


def keys_space(partition_power: int) -> Space:
    """Return the key space of all buckets' keys."""
    return Space(SYSTEM, KEYS_ID, SHARDS, partition_power)


def made_us(row: bytes, payload: bytes) -> int | None:
    """Return when the key in a row was sealed, in microseconds since 1970; None for the policy's row. Raises Corrupt."""
    return None if row.endswith(_POLICY) else counter_of(place_of(KeyRecord.decode(payload).attempt))


def chunk_in(row: bytes, payload: bytes) -> bytes | None:
    """Return the name of the chunk with the sealed key, if this row of the table SYSTEM is that of a bucket's key; None
    for any other row. Raises Corrupt."""
    return KeyRecord.decode(payload).name if row[3:11] == KEYS_ID and not row.endswith(_POLICY) else None


def key_row(key: KeyId, partition_power: int) -> bytes:
    """Return the row key of a bucket's key."""
    space = keys_space(partition_power)
    return space.prefix(space.shard_of(key.bucket)) + column_of(key)


def policy_row(partition_power: int) -> bytes:
    """Return the row key of the policy."""
    return key_row(_key_in(_POLICY), partition_power)


def column_of(key: KeyId) -> bytes:
    """Return the end of a key's row key. It is also the associated data with which the key is sealed."""
    return key.bucket + key.number.to_bytes(2, "big")


def _key_in(column: bytes) -> KeyId:
    """The inverse of `column_of`."""
    return KeyId(column[:BUCKET_ID_BYTES], int.from_bytes(column[BUCKET_ID_BYTES:], "big"))
