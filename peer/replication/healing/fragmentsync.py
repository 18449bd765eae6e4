"""Rebuilds missing fragments. The holders of a partition compare the references of their own seats, as owners do for copies.

FRAG-9  A holder's digest of a partition covers only the references of its current seat, with k and index removed from
    their keys. So equal digests mean that no holder lacks a fragment that another one has, and a difference names the chunk.
"""

import logging
from collections.abc import Callable, Iterable, Sequence

from atoll.errors import Corrupt
from peer.replication.chunks.coordinator import Chunks
from peer.replication.copying.digests import Digests
from peer.replication.fragments.coordinator import Keep
from peer.replication.garbage.attempt_state import AttemptStates
from peer.replication.garbage.attempts import coordinator_of
from peer.replication.healing.chunksync import MAX_MISSING, ChunkDataset
from peer.replication.keys import key_in
from peer.replication.replica import Replica
from peer.storage.records import NAME_BYTES
from ring.epoch import Epoch

log = logging.getLogger(__name__)


def seat_in(epoch: Epoch | None, member: str, partition: int) -> bytes | None:
    """k and index of a member's seat in a partition, as in the name of a fragment; None if it has no seat there."""
    seats = None if epoch is None else epoch.seats
    if seats is None or partition >= len(seats.rows) or (index := seats.seat_of(member, partition)) is None:
        return None
    return bytes((seats.code.k, index))


def fellow_holders(epoch: Epoch, member: str, partitions: Iterable[int]) -> dict[str, list[int]]:
    """Map each other holder to those of the `partitions` in which both it and `member` have a seat."""
    shared: dict[str, list[int]] = {}
    for partition in partitions if epoch.seats is not None else ():
        holders = epoch.holders(partition)
        for holder in holders if member in holders else ():
            if holder != member:
                shared.setdefault(holder, []).append(partition)
    return shared


class FragmentDataset(ChunkDataset):
    """The references to the fragments of one peer's seats, under the keys that they would have for copies."""

    def __init__(
        self, replica: Replica, chunks: Chunks, attempts: AttemptStates,
        check_reference: Callable[[bytes, bytes], None], *, rows_are_cold: Callable[[], bool], on_many: Callable[[], None],
    ) -> None:  # fmt: skip
        self._replica = replica
        self._epoch = replica.epochs.current
        self._logged: set[bytes] = set()
        self.on_missed: list[Callable[[bytes, bytes, bytes], None]] = []
        """Called whenever `is_missed` returns True."""
        super().__init__(
            replica.env, chunks, attempts, check_reference, replica.throttle, chunks.store.fragments,
            are_coded=None, rows_are_cold=rows_are_cold, on_many=on_many,
        )  # fmt: skip

    @property
    def digests(self) -> Digests:
        self._follow_epoch()
        return self._digests

    def seat(self, partition: int) -> bytes | None:
        return seat_in(self._replica.epochs.current, self._replica.me, partition)

    def covers(self, row_key: bytes) -> bool:
        self._follow_epoch()
        return super().covers(row_key)

    def _follow_epoch(self) -> None:
        """Drop the digests of partitions in which this peer's seat has changed: they cover only that seat (FRAG-9)."""
        before, epoch, me = self._epoch, self._replica.epochs.current, self._replica.me
        if epoch is not before and epoch is not None:
            self._epoch = epoch
            for partition in range(1 << epoch.partition_power) if self._digests.known else ():
                if seat_in(before, me, partition) != seat_in(epoch, me, partition):
                    self._digests.drop(partition)

    async def _fetch_bytes(
        self, name: bytes, attempt: bytes, back: bytes, also: Sequence[str], keep: Keep, sources: list[str]
    ) -> int:
        return await self._chunks.fragments.rebuild(name, attempt, back, also, keep, sources)

    async def _note_lost(self, name: bytes, attempt: bytes, back: bytes) -> None:
        self._note_missing(name)
        await self.is_missed(name[-NAME_BYTES:], attempt, back)

    async def is_missed(self, name: bytes, attempt: bytes, back: bytes) -> bool:
        """Whether a head names this reference to a chunk that has too few fragments. If so, log its key, once."""
        if not await self.is_wanted(self._chunks.store.key_of(name) + attempt, back):
            return False
        for listener in self.on_missed:
            listener(back, attempt, name)
        if back not in self._logged and len(self._logged) < MAX_MISSING:
            self._logged.add(back)
            log.error(
                "chunk %s has too few fragments: the object with the key %r is lost unless a peer returns",
                name.hex(), key_in(back).decode(errors="replace"),
            )  # fmt: skip
        return True

    def _is_awaited(self, error: Exception, attempt: bytes) -> bool:
        """Do not wait for a dead coordinator: it may have left too few fragments, and its removal would wait for them."""
        return self._is_worth_waiting(error) and self._replica.may_be_alive(coordinator_of(attempt))

    def _is_worth_waiting(self, error: Exception) -> bool:
        """Unlike copies, the last fragments of a lost chunk stay listed forever, so nothing may wait for that chunk."""
        return not isinstance(error, Corrupt)
