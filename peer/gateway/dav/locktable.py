"""The stored WebDAV locks: one register holds all locks of a bucket.

DAVLOCK-1  No two live locks conflict, because the change that adds one sees all others.
DAVLOCK-2  Locks go by the cautious time (CLOCK-2), so one machine's wrong clock ends none early. One that would last
    far longer than MAX_TIMEOUT_S was dated by a wrong clock, and is void.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple
from uuid import uuid4

import msgspec

from atoll.errors import AtollError, Conflict, Corrupt, UnknownOutcome
from peer.base.times import SECOND_US
from peer.identity.accounts.sweep import Rule
from peer.identity.accounts.tables import Table
from peer.objects.heads import fields_in
from peer.replication.replica import Replica
from peer.services.moves.records import is_folder

SPACE: Final = 42
MAX_TIMEOUT_S: Final = 3600
MAX_BUCKET_BYTES: Final = 256 << 10
MAX_USER_BYTES: Final = 96 << 10
"""In one bucket: about 1,000 locks with usual names."""


def contains(folder: bytes, key: bytes) -> bool:
    """Whether `key` is that name, or lies below it."""
    return key.startswith(folder) if is_folder(folder) else key == folder


def locked() -> Conflict:
    """It does not name the lock, which may be on a file that the sender cannot list."""
    return Conflict(
        "another program has locked this file or folder; close it there, or wait until the lock expires",
        code="lock-token-submitted",
        status=423,
    )


def new_id(since_us: int) -> bytes:
    """A UUID of version 8 that ends with the time. It need not be secret (DAVLOCK-3)."""
    random = uuid4().bytes
    return random[:6] + b"\x80" + random[7:9] + since_us.to_bytes(7)


class Lock(NamedTuple):
    id: bytes
    user: bytes
    key: bytes
    exclusive: bool
    deep: bool
    owner: str
    """The client's note, as XML."""
    until_us: int

    @property
    def token(self) -> str:
        id = self.id.hex()
        return f"opaquelocktoken:{id[:8]}-{id[8:12]}-{id[12:16]}-{id[16:20]}-{id[20:]}"

    @property
    def since_us(self) -> int | None:
        """When it was taken; None if its id is from earlier software (see `new_id`)."""
        return int.from_bytes(self.id[9:]) if self.id[6] >> 4 == 8 else None

    def covers(self, key: bytes) -> bool:
        return contains(self.key, key) if self.deep else key == self.key

    def conflicts(self, other: Lock) -> bool:
        return (self.exclusive or other.exclusive) and (self.covers(other.key) or other.covers(self.key))


class BucketLocks(NamedTuple):
    locks: list[Lock]
    more: dict[str, object] | None = None

    def live(self, now_us: int) -> list[Lock]:
        """DAVLOCK-2. All of them while a starting peer does not know the time."""
        latest_us = now_us + 2 * MAX_TIMEOUT_S * SECOND_US
        return [lock for lock in self.locks if not now_us or now_us < lock.until_us <= latest_us]


class LockTable(Table[BucketLocks]):
    """Its keys are the ids of buckets."""

    def __init__(self, replica: Replica) -> None:
        super().__init__(replica, SPACE, BucketLocks)
        self._clocks = replica.env.clocks

    def decode(self, payload: bytes) -> BucketLocks:
        try:
            return msgspec.convert(fields_in(payload, (3,), "the record of WebDAV locks"), BucketLocks)
        except msgspec.ValidationError as error:
            raise Corrupt(f"the record of WebDAV locks cannot be decoded ({error})") from error

    @property
    def expiry(self) -> Rule[BucketLocks]:
        return Rule(table=self, over=lambda now_us, row: not row.live(now_us))

    async def live(self, bucket: bytes) -> list[Lock]:
        row = await self.get(bucket)
        return row.live(self._clocks.cautious_us()) if row else []

    async def add(self, bucket: bytes, lock: Lock) -> None:
        def added(locks: list[Lock]) -> list[Lock] | AtollError:
            if any(map(lock.conflicts, locks)):  # DAVLOCK-1
                return Conflict(str(locked()), code="no-conflicting-lock", status=423)
            locks = [*locks, lock]
            own = [other for other in locks if other.user == lock.user]
            encode = msgspec.msgpack.encode
            if len(encode(own)) > MAX_USER_BYTES or len(encode(locks)) > MAX_BUCKET_BYTES:
                message = (
                    "too many files of this drive are locked; close some, or wait until their locks expire"
                )
                return Conflict(message, code="TooManyLocks", status=507)
            return locks

        try:
            await self._edit(bucket, added)
        except UnknownOutcome:
            with suppress(AtollError):  # no client has its token
                await self.remove(bucket, [lock])
            raise

    async def renew(self, bucket: bytes, lock: Lock) -> bool:
        """Store a lock's new expiry. Return False if it has ended."""
        return lock in await self._edit(
            bucket, lambda now: [lock if old.id == lock.id else old for old in now]
        )

    async def remove(self, bucket: bytes, locks: list[Lock]) -> None:
        ids = {lock.id for lock in locks}
        await self._edit(bucket, lambda now: [lock for lock in now if lock.id not in ids])

    async def _edit(self, bucket: bytes, edit: Callable[[list[Lock]], list[Lock] | AtollError]) -> list[Lock]:
        def change(row: BucketLocks | None) -> BucketLocks | AtollError | None:
            row = row or BucketLocks([])
            locks = edit(row.live(self._clocks.cautious_us()))
            if isinstance(locks, AtollError):
                return locks
            return row._replace(locks=locks) if locks else None

        row = await self.change(bucket, change)
        return row.locks if row else []
