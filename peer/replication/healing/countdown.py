"""Estimates how long a peer needs to fetch its chunks, after a change of the ring or an absence.

The queue length is a poor measure: the first comparison of a partition fetches everything, and those with its other
owners take no time. So this counts the partitions that no comparison has completed yet. Hashing makes them equally large.
"""

from peer.base.pace import Pace
from ring.epoch import Epoch


class Countdown:
    """Counts the partitions of one dataset. The other datasets must be fetched at the same pace."""

    def __init__(self) -> None:
        self.partitions: set[int] = set()
        self.total = 0
        self._dataset: int | None = None
        self._placement: object = None
        self._pace = Pace()

    def count(self, epoch: Epoch, dataset: int, partitions: set[int]) -> None:
        """Set the partitions to compare. An epoch that moves nothing, such as a final one, keeps the estimate."""
        placement = epoch.table.all_owners, epoch.seats
        if self.partitions and (dataset, placement) == (self._dataset, self._placement):
            self.partitions &= partitions
        else:
            self._dataset, self._placement = dataset, placement
            self.partitions, self.total, self._pace = partitions, len(partitions), Pace()

    def forget_pace(self) -> None:
        self._pace = Pace()

    def pulled(self, dataset: int, partition: int) -> None:
        if dataset == self._dataset:
            self.partitions.discard(partition)
            self.partitions = self.partitions or set()  # an emptied set does not free its memory

    def left_s(self, now_s: float, *, paused: bool) -> float | None:
        return self._pace.left_s(now_s, 0 if paused else len(self.partitions))
