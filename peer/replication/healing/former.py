"""Records why members have left the ring. An evicted one returns by itself, and one that an operator has removed must not.

    row key      table SYSTEM, space FORMER | member id

FORMER-1  The row is written before the ring changes. If it cannot be, because its owners are those that the change replaces,
    it is written afterwards. It counts only while the ring lacks the member.
FORMER-2  An eviction overwrites only a row of an earlier epoch. So it does not undo a removal that is asked for at the same
    time, and a removal that was cancelled does not count for ever.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import msgpack

from atoll.errors import AtollError
from peer.replication.keys import SYSTEM, Space
from peer.replication.messages import NO_GATE
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.replica import Replica
from ring.epoch import Epoch
from ring.members import LEAVING, Member

log = logging.getLogger(__name__)

FORMER_ID: Final = (50).to_bytes(8, "big")
ROWS_PER_PAGE: Final = 1000


class Former(NamedTuple):
    """A member that has left. `generation` and `number` are those of the epoch in which that was decided."""

    id: str
    name: str
    zone: str
    on_request: bool
    generation: int
    number: int

    def encode(self) -> bytes:
        return bytes(msgpack.packb((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> Former:
        return Former(*msgpack.unpackb(payload)[1:7])


async def record(
    replica: Replica, base: Epoch, members: Sequence[Member | Former], *, on_request: bool
) -> None:
    """Write the rows of members that leave `base`, or have left. One that was asked to leave does so on request."""

    async def write(member: Member | Former) -> None:
        was_asked = on_request or (isinstance(member, Member) and member.state == LEAVING)
        row = Former(member.id, member.name, member.zone, was_asked, *base.order)

        def update(current: Current) -> Assign | type[Keep]:
            if current.payload is not None and not was_asked:
                known = Former.decode(current.payload)
                if (known.generation, known.number) >= base.order:  # FORMER-2
                    return Keep
            return Assign(row.encode())

        await replica.registers.change(_space(replica).row_key(member.id.encode()), update)

    await asyncio.gather(*map(write, members))


async def change_and_record(
    replica: Replica, base: Epoch, ids: Sequence[str], change: Callable[[], Awaitable[Epoch]], *, on_request: bool
) -> Epoch:  # fmt: skip
    """Make a `change` that takes these members out of `base` (FORMER-1). A row that cannot be written does not stop
    it, since the change may be what heals the cluster."""
    members = [member for member in base.members if member.id in ids]
    is_recorded = False
    with suppress(AtollError):
        await record(replica, base, members, on_request=on_request)
        is_recorded = True
    changed = await change()
    if not is_recorded:
        try:
            await record(replica, base, members, on_request=on_request)
        except AtollError as error:
            log.warning("cannot record why %s left the ring: %s", members[0].name, error)
    return changed


async def was_removed(replica: Replica, member_id: str) -> bool:
    """Whether an operator has removed or replaced this member, which the ring lacks."""
    current = await replica.registers.read(_space(replica).row_key(member_id.encode()))
    return current.payload is not None and Former.decode(current.payload).on_request


async def evicted(replica: Replica) -> list[Former]:
    """The former members that may return by themselves."""
    rows: list[Former] = []
    start: bytes | None = b""
    while start is not None:
        page = await replica.scans.page(_space(replica), start, b"", ROWS_PER_PAGE, NO_GATE)
        rows += [Former.decode(payload) for _, payload in page.entries]
        start = None if page.bound is None else page.bound + b"\0"
    return [row for row in rows if not row.on_request and replica.epoch.member(row.id) is None]


def _space(replica: Replica) -> Space:
    return Space(SYSTEM, FORMER_ID, 1, replica.epoch.partition_power)
