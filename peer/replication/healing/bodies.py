"""Sorts inline bodies by id, which is the order in which they were written, so that scrub reads the database sequentially.

SCRUB-3  While bodies wait in a batch, the stored position stays at the batch's first row.
"""

from peer.base.jobs.sorting import Scratch, Sorter

COLLECT_S = 900.0
"""How long rows are added to one batch. A restart repeats the batch, and each batch sweeps the database file once."""
RESUMED_COLLECT_S = 2.0
"""Replaces COLLECT_S after a restart. It doubles with each batch, so a peer that never runs for long still ends its pass."""
_ID_BYTES = 8


class BodyBatch:
    """The inline bodies of the registers from the key `start` on. While it is `collecting`, `add` them, and call `collected`
    after each page. Then `take` them."""

    def __init__(self, start: bytes, scratch: Scratch | None, until_s: float) -> None:
        self.start = start
        self.collecting = True
        self._sorter = Sorter(scratch)
        self._until_s = until_s

    @property
    def part(self) -> float:
        """The fraction that was taken."""
        return self._sorter.taken / max(1, self._sorter.added)

    def add(self, side_id: int, key: bytes) -> None:
        self._sorter.add(side_id.to_bytes(_ID_BYTES) + key)

    async def collected(self, now_s: float, *, is_last: bool) -> None:
        self.collecting = not is_last and now_s < self._until_s and await self._sorter.make_room()

    async def take(self, count: int) -> list[tuple[int, bytes]]:
        """Id and row key of the next bodies; fewer than `count` only at the end. After an error, discard the batch."""
        return [
            (int.from_bytes(entry[:_ID_BYTES]), entry[_ID_BYTES:]) for entry in await self._sorter.take(count)
        ]
