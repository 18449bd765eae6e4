"""Where the records of accounts are stored: rows of the registers' table SYSTEM, in one space for each kind.

| space | key | record |
| 2 | tenant 8 | Tenant |
| 3 | user 8 | User |
| 4 | e-mail address, case-folded | Reference to a user |
| 5 | user 8, number 4 or GIVEN and the id | AccessKey |
| 6 | user 8, hash of the token 16 | Session |
| 7 | user 8, hash of the token 16 | Link |
| 11 | time in µs 8, member 8, number 2 | Audited |
| 12 | kind of name, the name case-folded | Reference to a user or tenant |
| 13 | user 8, kind, id | Proof |
| 14 | hash of what is counted 16 | Tries |
| 17 | the id of a given access key | Reference to its user, for good (GIVEN-1) |
| 17 | `user\\0`, a deleted user's name, case-folded | Reference to that user, for good (USER-5) |
| 18 | `files` | Applied |
| 21 | tenant 8, name | Policy |
| 22 | tenant 8, name | Group |
| 23 | name | Provider (`peer.identity.accounts.providers`) |
| 24 | hash of issuer and subject 32 | Reference to a user |
| 26 | bucket 8, user 8 | Reference to a user who has made a link into the bucket (GUEST-7) |
| 29 | recipient 8, bucket 8, share 16 | Reference to a share with people (`peer.identity.accounts.shares`) |

ACCOUNT-1  The first field of a key decides the row's shard. So a scan of one shard finds all records of a kind that
    belong to a user.
ACCOUNT-2  Only names and addresses are stored twice: in the owner's record, and as References. A Reference counts as free
    if the owner's record does not have the name. So a crash between the two writes does not reserve a name for ever.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple, TypeVar

from atoll.errors import AtollError
from peer.identity.accounts.records import (
    AccessKey,
    Applied,
    Audited,
    Group,
    Link,
    Policy,
    Proof,
    Reference,
    Session,
    Tenant,
    Tries,
    User,
    decode,
    encode,
)
from peer.objects.callers import ID_BYTES
from peer.replication.keys import SYSTEM, Space, prefix_end
from peer.replication.messages import NO_GATE
from peer.replication.registers.coordinator import BUDGET_S, Assign, Current, Keep
from peer.replication.registers.refusals import wait_for_floor
from peer.replication.replica import Replica
from ring.epoch import Epoch

SHARDS: Final = 64
READ_CONCURRENCY: Final = 16

R = TypeVar("R", bound=tuple[Any, ...])
Change = Callable[[R | None], R | AtollError | None]
"""Gets the present record, or None, and returns the new one. None deletes the record; the same record changes nothing; an
error is raised. The function must be pure, because it may run several times."""


async def in_batches[A, T](work: Callable[[A], Awaitable[T]], items: Sequence[A]) -> list[T]:
    """Do `work` for each item, READ_CONCURRENCY at a time, and return the results in the same order."""
    results: list[T] = []
    for at in range(0, len(items), READ_CONCURRENCY):
        results += await asyncio.gather(*map(work, items[at : at + READ_CONCURRENCY]))
    return results


class Page[R: tuple[Any, ...]](NamedTuple):
    """Records in the order of their keys. `next`: the start of the next page, None at the end."""

    records: list[R]
    next: bytes | None


class Table[R: tuple[Any, ...]]:
    """The records of one kind."""

    def __init__(self, replica: Replica, space: int, kind: type[R], first: int | None = ID_BYTES) -> None:
        """`space`: the kind's number in the module's table. `first`: the length in bytes of the key's first field,
        which decides the shard; None: the whole key decides it."""
        self._replica = replica
        self._id = space.to_bytes(8, "big")
        self.kind = kind
        self._first = first

    async def wait_for_floor(self) -> None:
        env = self._replica.env
        await wait_for_floor(env, self._replica, env.awake.now() + BUDGET_S)

    async def get(self, key: bytes) -> R | None:
        current = await self._replica.registers.read(self.row(key))
        return None if current.payload is None else self.decode(current.payload)

    async def change(self, key: bytes, change: Change[R]) -> R | None:
        """Apply `change` atomically, and return the new record, or None. Raises the error that `change` returns, and
        the register's errors, such as UnknownOutcome."""

        def update(current: Current) -> Assign | type[Keep] | AtollError:
            known = None if current.payload is None else self.decode(current.payload)
            wanted = change(known)
            if isinstance(wanted, AtollError):
                return wanted
            return Keep if wanted == known else Assign(None if wanted is None else encode(wanted))

        stored = await self._replica.registers.change(self.row(key), update)
        return None if stored.payload is None else self.decode(stored.payload)

    async def delete(self, key: bytes) -> None:
        await self.change(key, lambda _: None)

    async def page(self, prefix: bytes = b"", start: bytes = b"", limit: int = 1000) -> Page[R]:
        """Up to `limit` records under `prefix`, from the key `start` on. Raises Corrupt if any cannot be decoded."""
        entries, cursor = await self.entries(prefix, start, limit)
        return Page([record for _, record in entries], cursor)

    async def entries(
        self, prefix: bytes, start: bytes, limit: int
    ) -> tuple[list[tuple[bytes, R]], bytes | None]:
        """As `page`, but return pairs (key, record), and the start of the next page, None at the end."""
        space = self.space
        one_shard = self._first is not None and len(prefix) >= self._first
        page = await self._replica.scans.page(
            space, max(start, prefix), prefix_end(prefix) if prefix else b"", limit, NO_GATE,
            shard=space.shard_of(prefix[: self._first]) if one_shard else None,
        )  # fmt: skip
        entries = [(key, self.decode(payload)) for key, payload in page.entries]
        return entries, None if page.bound is None else page.bound + b"\0"

    async def all(self, prefix: bytes, limit: int) -> list[R]:
        records: list[R] = []
        start: bytes | None = prefix
        while start is not None and len(records) < limit:
            page = await self.page(prefix, start, limit - len(records))
            records += page.records
            start = page.next
        return records

    async def each(self) -> AsyncIterator[R]:
        start: bytes | None = b""
        while start is not None:
            records, start = await self.page(start=start)
            for record in records:
                yield record

    @property
    def epoch(self) -> Epoch:
        return self._replica.epoch

    def decode(self, payload: bytes) -> R:
        return decode(self.kind, payload)

    @property
    def space(self) -> Space:
        return Space(SYSTEM, self._id, SHARDS, self._replica.epoch.partition_power)

    def row(self, key: bytes) -> bytes:
        space = self.space
        return space.prefix(space.shard_of(key[: self._first])) + key


class Tables:
    def __init__(self, replica: Replica) -> None:
        self.tenants = Table(replica, 2, Tenant)
        self.users = Table(replica, 3, User)
        self.emails = Table(replica, 4, Reference, None)
        self.keys = Table(replica, 5, AccessKey)
        self.sessions = Table(replica, 6, Session)
        self.links = Table(replica, 7, Link)
        self.audit = Table(replica, 11, Audited)
        self.names = Table(replica, 12, Reference, None)
        self.proofs = Table(replica, 13, Proof)
        self.tries = Table(replica, 14, Tries)
        self.given = Table(replica, 17, Reference, None)
        self.applied = Table(replica, 18, Applied, None)
        self.policies = Table(replica, 21, Policy)
        self.groups = Table(replica, 22, Group)
        self.makers = Table(replica, 26, Reference)
        self.recipients = Table(replica, 29, Reference)
