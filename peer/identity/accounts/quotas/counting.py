"""The worker that counts what this peer's rows hold, after its start and after changes of the ring.

Afterwards each commit updates the sums, so the worker idles.
"""

from functools import partial
from typing import Final

from peer.base.jobs.workers import Worker
from peer.objects.weights import weigh
from peer.replication.env import read_rows
from peer.replication.registers.sums import SLICE_ROWS, Sums
from peer.replication.replica import Replica

ROWS_PER_STEP: Final = 1000
PARTITIONS_PER_STEP: Final = 64


class Counting(Worker):
    """Counts the rows of this peer's partitions into its sums: the bytes and objects of each bucket and user."""

    name = "usage"

    def __init__(self, replica: Replica) -> None:
        super().__init__(replica.env)
        self._replica = replica
        self._tag = -1
        self._partitions = 0
        self._digests = replica.register_dataset.digests
        self._digests.followers.append(self._follow)

    @property
    def sums(self) -> Sums | None:
        """This peer's running totals; None without a ring. As a side effect, the first access
        makes the acceptor maintain them, and the first after a ring change tells them the owned partitions."""
        epoch = self._replica.epochs.current
        if epoch is None:
            return None
        acceptor = self._replica.acceptor
        sums = acceptor.sums or acceptor.weigh(weigh)
        if self._tag != self._replica.tag:
            self._tag = self._replica.tag
            owned = {}
            for partition in range(1 << epoch.partition_power):
                owners = self._replica.owners_of(partition)
                if self._replica.me in owners.everyone:
                    owned[partition] = owners.sets[0]
            sums.ring_changed(owned)
            self._partitions = len(owned)
        return sums

    @property
    def complete(self) -> bool:
        """Whether the rows of all this peer's partitions are counted; False while `sums` is None."""
        sums = self.sums
        return sums is not None and not sums.todo

    def queue(self) -> int:
        """How many partitions are still to be counted; 0 before counting has begun."""
        sums = self._replica.acceptor.sums
        return 0 if sums is None else len(sums.todo)

    async def step(self) -> bool:
        sums = self.sums
        if sums is None:
            return False
        rows = done = 0
        for partition in [p for p in sums.todo if not self._replica.unclean(p)][:PARTITIONS_PER_STEP]:
            while partition in sums.todo and rows < ROWS_PER_STEP:
                if self._replica.rows.cache.cold and not self._digests.ready(partition):
                    await self._digests.build_slice(
                        partition, self.env, self._replica.rows
                    )  # calls `_follow`
                    rows += SLICE_ROWS
                else:
                    rows += await self._count_slice(sums, partition)
            done += partition not in sums.todo
        self.did(done)
        self.set_progress(1 - len(sums.todo) / self._partitions if sums.todo and (done or rows) else None)
        return bool(done or rows)

    async def _follow(self, partition: int, is_first: bool) -> None:
        if not self.paused and (sums := self.sums) is not None and partition in sums.todo:
            await self._count_slice(sums, partition)

    async def _count_slice(self, sums: Sums, partition: int) -> int:
        rows = self._replica.rows
        touch = partial(sums.touch, partition, partial(rows.scan, "rows"))
        return await read_rows(self.env, rows, partial(self._count, partition), touch=touch)

    def _count(self, partition: int) -> int:
        """Count the next rows of a partition, unless the ring has changed so that they must not be counted."""
        sums = self.sums
        wanted = sums is not None and partition in sums.todo and not self._replica.unclean(partition)
        return sums.build(partition) if sums is not None and wanted else ROWS_PER_STEP
