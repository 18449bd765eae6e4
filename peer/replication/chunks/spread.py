"""Spreads large reads over the disks of this machine. This affects only speed."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import takewhile

from peer.replication.chunks.store import SMALL_BYTES


class Spread:
    """Chooses the disk for a large read. A peer prefers its own, which costs the least CPU. But when reads miss the page
    cache, it is faster to ask the sibling to which it has the fewest reads in flight."""

    def __init__(self, is_candidate: Callable[[str], bool], is_cold: Callable[[], bool]) -> None:
        """`is_candidate` tells whether a member is on this machine and is expected to answer promptly.
        `is_cold` tells whether this peer's large reads miss the page cache at present."""
        self._is_cold = is_cold
        self._is_candidate = is_candidate
        self._reads: Counter[str] = Counter()

    @contextmanager
    def reading(self, members: list[str], length: int, needed: int = 1) -> Iterator[list[str]]:
        """Reorder the preferred `members` for a read of `length` bytes. In the block, the first `needed` count as busy."""
        if length <= SMALL_BYTES or not self._is_cold():
            yield members
            return
        siblings = sorted(takewhile(self._is_candidate, members), key=self._reads.__getitem__)
        chosen = Counter(siblings[:needed])
        self._reads += chosen
        try:
            yield siblings + members[len(siblings) :]
        finally:
            self._reads -= chosen
