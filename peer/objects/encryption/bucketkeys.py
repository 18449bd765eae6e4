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

import logging
import os
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, suppress
from typing import Any, Final, NamedTuple, NoReturn

import msgpack

from atoll.errors import AtollError, NotFound, Unavailable
from peer.base.buffers import BufferPool
from peer.base.caches import remember
from peer.base.jobs.loops import every
from peer.base.reports.report import MasterKeys
from peer.objects.encryption.ciphers import KEY_BYTES, BucketCipher
from peer.objects.encryption.masters import Masters, MissingMaster, missing_master, sealed_by
from peer.objects.heads import BUCKET_ID_BYTES, Bucket, fields_in
from peer.objects.versions.history import GarbageSink
from peer.replication.ballot import counter_of
from peer.replication.chunks.coordinator import Chunks
from peer.replication.garbage.attempts import place_of
from peer.replication.keys import SYSTEM, Space, bucket_in
from peer.replication.messages import NO_GATE
from peer.replication.ownrows import OwnRows
from peer.replication.registers import judges
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.replica import Replica

log = logging.getLogger(__name__)

KEYS_ID: Final = (10).to_bytes(8, "big")
SHARDS: Final = 64
CACHE_SIZE: Final = 10_000
RELOAD_EVERY_S: Final = 5.0
"""If a key does not open, the masters are read again, but at most this often."""
BUFFER_WAIT_S: Final = 30.0
ROWS_PER_PAGE: Final = 500
CHECK_EVERY_S: Final = 10.0
FIRST_CHECK_EVERY_S: Final = 0.25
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

    def matches(self, other: KeyId) -> bool:
        """Whether both name the same key, or both mean "not encrypted". Then bytes need not be stored again."""
        return self.number == other.number and (not self.number or self.bucket == other.bucket)


class KeyRecord(NamedTuple):
    attempt: bytes
    name: bytes
    more: dict[str, Any] | None = None

    def encode(self) -> bytes:
        return bytes(_pack((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> KeyRecord:
        return KeyRecord(*fields_in(payload, (4,), "the record of a bucket's key"))


class Policy(NamedTuple):
    new_buckets: bool
    """Whether new buckets are encrypted from their creation on."""
    master: bytes
    """The fingerprint of the master key that seals the keys of buckets."""
    more: dict[str, Any] | None = None

    def encode(self) -> bytes:
        return bytes(_pack((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> Policy:
        return Policy(*fields_in(payload, (4,), "the record about encryption"))


class BucketKeys:
    def __init__(
        self, replica: Replica, chunks: Chunks, pool: BufferPool, garbage: GarbageSink | None, masters: Masters,
        find_obstacle: Callable[[str], Awaitable[str]], *, founding: bool,
    ) -> None:  # fmt: skip
        self.masters = masters
        self.lacking = b""
        """The fingerprint of a master that this peer needs but does not have; b"" if it has all."""
        self._affects = "some"
        self.checked = ""
        """`backfill.checked_mark`, which upkeep sets; "" while plain versions may be left."""
        self.founding = founding
        """Whether the cluster was created with master keys, so that its first policy encrypts new buckets."""
        self._find_obstacle = find_obstacle
        self._obstacle = ""
        self._has_policy = False
        self._replica = replica
        self._registers = replica.registers
        self._chunks = chunks
        self._pool = pool
        self._garbage = garbage
        self._opened: OrderedDict[KeyId, BucketCipher] = OrderedDict()
        self.on_checked: list[Callable[[], None]] = []
        """Called whenever this peer has found that it has the master key that the cluster uses."""
        self._kept: list[tuple[KeyId, BucketCipher]] = []
        self._reloaded_s = replica.env.now() - RELOAD_EVERY_S

    # --- using keys

    async def cipher(self, key: KeyId) -> BucketCipher | None:
        if not key.number:
            return None
        cached = self._opened.get(key) or dict(self._kept).get(key)
        if cached is not None:
            return cached
        opened = BucketCipher(await self._open(key, await self._chunks.load(await self.chunk_of(key))))
        return remember(self._opened, key, opened, CACHE_SIZE)

    def keep(self, key: KeyId, cipher: BucketCipher, until: ExitStack) -> None:
        """Keep a cipher even if it leaves the cache. A write that turns out to have used the key of a deleted bucket
        needs it to encrypt its bytes anew."""
        self._kept.append((key, cipher))
        until.callback(self._kept.remove, (key, cipher))

    async def chunk_of(self, key: KeyId) -> bytes:
        record = await self._read(key)
        if record is None:
            raise NotFound(
                "the bucket's encryption key is gone, as the bucket was deleted", code="NoSuchBucket"
            )
        return record.name

    async def _open(self, key: KeyId, sealed: bytes) -> bytes:
        await self._require_master(sealed_by(sealed))
        return self.masters.open(sealed, column_of(key))

    async def _require_master(self, master: bytes) -> None:
        """Raise MissingMaster unless this peer has the master key, if need be after a reload. Update `lacking`."""
        if master not in self.masters.fingerprints:
            now_s = self._replica.env.now()
            if now_s >= self._reloaded_s + RELOAD_EVERY_S:
                self._reloaded_s = now_s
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
            "masters": [master.hex() for master in self.masters.fingerprints],
            "lacking": self.lacking.hex(),
            "affects": self._affects,
            "problem": self.masters.problem,
            "checked": self.checked,
            "obstacle": self._obstacle,
        }

    async def watch(
        self, buckets: Callable[[], Awaitable[tuple[Sequence[Bucket], str | None]]] | None = None
    ) -> NoReturn:
        """Periodically reload the master keys and update `lacking`. `buckets()` returns the first page of buckets."""
        env, pause_s = self._replica.env, FIRST_CHECK_EVERY_S

        async def check() -> None:
            nonlocal pause_s
            pause_s = min(CHECK_EVERY_S, 1.5 * pause_s)
            if env.now() >= self._reloaded_s + self.masters.every_s:
                self._reloaded_s = env.now()
                with suppress(AtollError):  # `Masters.problem` has it
                    await self.masters.renew()
            await self.check_master()
            if self.masters.fingerprints and not self._has_policy:
                await self.policy_in_force()
            if self.lacking and buckets and (policy := await self.policy()):
                page, more = await buckets()
                encrypted = {policy.new_buckets, *(bool(bucket.key_number) for bucket in page)}
                self._affects = "some" if more or len(encrypted) > 1 else "all" if all(encrypted) else "none"
            pause_s = CHECK_EVERY_S

        await every(env, lambda: pause_s, check, "a look for the master key")

    # --- the policy

    async def policy(self) -> Policy | None:
        """Return the policy; None if encryption was never set up."""
        current = await self._registers.read(self._row(_POLICY))
        if current.payload is None:
            return None
        self._has_policy, self._obstacle = True, ""
        return Policy.decode(current.payload)

    async def policy_in_force(self) -> Policy | None:
        """As `policy`, but first store one that encrypts new buckets, if this peer has a master key and nothing is in
        the way. Whoever gives all peers a key expects encryption."""
        policy = await self.policy()
        if policy is not None:
            return policy
        if not self.founding:
            if not self.masters.fingerprints:
                return None
            self._obstacle = await self._find_obstacle(self.masters.fingerprints[0].hex())
            if self._obstacle:
                return None
            log.info("all peers have the master key, so new buckets are encrypted")
        return await self._change_policy(lambda old: old, first_encrypts=True)

    def check_own_copy(self, rows: OwnRows) -> None:
        """Set `lacking` from the local policy row, before there is a quorum. `check_master` corrects a stale result."""
        with suppress(AtollError):
            payload = rows.payload(self._row(_POLICY))
            if payload and (master := Policy.decode(payload).master) not in self.masters.fingerprints:
                self.lacking = master

    async def check_master(self) -> None:
        """Update `lacking`. A missing master key raises no error."""
        if (policy := await self.policy()) is None:
            self.lacking = b""
            return
        with suppress(MissingMaster):
            await self._require_master(policy.master)
            self.lacking = b""
            for listener in self.on_checked:
                listener()

    async def set_policy(self, new_buckets: bool) -> Policy:
        """Set whether new buckets are encrypted. This implies `set_up`."""
        return await self._change_policy(lambda old: old._replace(new_buckets=new_buckets))

    async def set_up(self) -> None:
        """Create the policy, if there is none, with this peer's newest master key. All peers must have that key."""
        await self.policy_in_force()
        await self._change_policy(lambda old: old)

    async def _change_policy(
        self, change: Callable[[Policy], Policy], *, first_encrypts: bool = False
    ) -> Policy:
        fingerprints = self.masters.fingerprints
        if not fingerprints:
            raise missing_master()
        wanted = b""

        def judge(current: Current) -> Assign | type[Keep]:
            nonlocal wanted
            old = (
                Policy(first_encrypts or self.founding, fingerprints[0])
                if current.payload is None
                else Policy.decode(current.payload)
            )
            wanted = change(old).encode()
            return Keep if wanted == current.payload else Assign(wanted)

        await self._registers.change(self._row(_POLICY), judge)
        self._obstacle = ""
        return Policy.decode(wanted)

    # --- making keys

    async def number_for_new(self, bucket: bytes) -> int:
        """Create a new bucket's key if the policy says so. Return its number, or 0 for no encryption."""
        policy = await self.policy_in_force()
        if policy is None or not policy.new_buckets:
            return 0
        key = KeyId(bucket, 1)
        try:
            await self.make(key)
        except MissingMaster:
            await self._remove(key)  # a rotation may have passed it, and the next one could not open it
            raise
        return 1

    async def make(self, key: KeyId) -> None:
        """Create a random key unless it exists. On return it is durable, and sealed by the policy's master (KEY-1)."""
        policy = await self.policy()
        if policy is None:
            raise MissingMaster(
                "encryption at rest is not set up; operators do that with `atoll encryption on`"
            )
        await self._require_master(policy.master)
        if await self._read(key) is None:
            sealed = self.masters.seal(policy.master, os.urandom(KEY_BYTES), column_of(key))
            await self._write(key, sealed, None)
        await self._ensure_sealed(key)

    async def _ensure_sealed(self, key: KeyId) -> bool:
        """Ensure that the policy's master seals a key. Return whether it had to be resealed."""
        for tries in range(TRIES):
            if not await self._reseal(key):
                return tries > 0
        raise Unavailable("the master key keeps changing; try again")

    async def _reseal(self, key: KeyId) -> bool:
        """Try once to reseal a key. Return whether that was needed, even if a concurrent change prevented the write."""
        record, policy = await self._read(key), await self.policy()
        if record is None or policy is None:
            return False
        sealed = await self._chunks.load(record.name)
        if sealed_by(sealed) == policy.master:
            return False
        opened = await self._open(key, sealed)
        await self._require_master(policy.master)
        await self._write(key, self.masters.seal(policy.master, opened, column_of(key)), record)
        return True

    async def _write(self, key: KeyId, sealed: bytes, old: KeyRecord | None) -> None:
        """Store a sealed key if its record is still `old`; otherwise do nothing. The unused chunk becomes garbage."""
        row = self._row(column_of(key))
        with self._replica.attempts.one() as attempt:
            name, written = b"", False
            try:
                with await self._pool.take(BUFFER_WAIT_S) as lease:
                    lease.fill(sealed)
                    name = await self._chunks.put(lease, attempt, row)
                record = KeyRecord(attempt, name).encode()
                expected = None if old is None else old.encode()
                judge = self._replica.attempts.while_open(attempt, judges.replace(expected, record))
                result = await self._registers.change(row, judge)
                written = result.payload == record
            finally:
                if not written and name and self._garbage is not None:
                    self._garbage.failed(attempt, row, name, 0)
        if written and old is not None and self._garbage is not None:
            self._garbage.replaced(old.attempt, old.name, 0)

    async def rotate(self, master: bytes) -> int:
        """Switch the policy to this master and reseal all bucket keys. Return how many needed it.

        The caller must check that all peers have the master. Older masters are needed until a run succeeds.
        """
        await self.policy_in_force()
        await self._change_policy(lambda old: old._replace(master=master))
        sealed, start = 0, b""
        while True:
            page = await self._replica.scans.page(self._space, start, b"", ROWS_PER_PAGE, NO_GATE)
            for column, _ in page.entries:
                if column != _POLICY:
                    sealed += await self._ensure_sealed(_key_in(column))
            if page.bound is None:
                return sealed
            start = page.bound + b"\0"

    # --- removing keys

    async def remove(self, bucket: Bucket) -> None:
        """Remove a deleted bucket's keys. Other peers may still cache them. After a failure, `upkeep` removes the rest."""
        for number in range(1, bucket.key_number + 1):
            await self._remove(KeyId(bucket.id, number))

    async def _remove(self, key: KeyId) -> None:
        self._opened.pop(key, None)
        result = await self._registers.change(self._row(column_of(key)), judges.delete)
        if result.replaced is not None and self._garbage is not None:
            old = KeyRecord.decode(result.replaced)
            self._garbage.replaced(old.attempt, old.name, 0)

    # --- the rows

    async def _read(self, key: KeyId) -> KeyRecord | None:
        current = await self._registers.read(self._row(column_of(key)))
        return None if current.payload is None else KeyRecord.decode(current.payload)

    def _row(self, column: bytes) -> bytes:
        return self._space.prefix(self._space.shard_of(column[:BUCKET_ID_BYTES])) + column

    @property
    def _space(self) -> Space:
        return keys_space(self._replica.epoch.partition_power)


def keys_space(partition_power: int) -> Space:
    return Space(SYSTEM, KEYS_ID, SHARDS, partition_power)


def made_us(row: bytes, payload: bytes) -> int | None:
    """Return when the key in a row was sealed; None for the policy's row."""
    return None if row.endswith(_POLICY) else counter_of(place_of(KeyRecord.decode(payload).attempt))


def chunk_in(row: bytes, payload: bytes) -> bytes | None:
    """Return the name of the chunk with the sealed key; None if this SYSTEM row is not a bucket key's."""
    return KeyRecord.decode(payload).name if bucket_in(row) == KEYS_ID and not row.endswith(_POLICY) else None


def key_row(key: KeyId, partition_power: int) -> bytes:
    space = keys_space(partition_power)
    return space.prefix(space.shard_of(key.bucket)) + column_of(key)


def policy_row(partition_power: int) -> bytes:
    return key_row(_key_in(_POLICY), partition_power)


def column_of(key: KeyId) -> bytes:
    """Return the end of a key's row key. It is also the associated data with which the key is sealed."""
    return key.bucket + key.number.to_bytes(2, "big")


def _key_in(column: bytes) -> KeyId:
    return KeyId(column[:BUCKET_ID_BYTES], int.from_bytes(column[BUCKET_ID_BYTES:], "big"))
