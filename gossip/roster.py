"""A set of members to draw from, in a random order without repetition or a few at random. Each operation takes O(1).

SWIM probes in rounds, each in a new random order, so that every member is probed at least once in any 2n - 1 probes
(SWIM, section 4.3). The list has two parts: the members already drawn in this round, then the rest. A draw swaps a
random member of the rest to the boundary, and moves the boundary behind it. Over a round this shuffles the list.
"""

from collections.abc import Callable
from typing import Protocol


class Rng(Protocol):
    """What the state machine needs of `random.Random`."""

    def random(self) -> float:
        """Return a random number in [0, 1)."""

    def getrandbits(self, k: int, /) -> int:
        """Return an integer of `k` random bits."""


class Indexed(Protocol):
    """An item that is in one roster at most. `index` is its index there, -1 if it is in none."""

    index: int


class Roster[T: Indexed]:
    """A set of items to draw from at random. `rng` is the source of its choices."""

    def __init__(self, rng: Rng) -> None:
        self._rng = rng
        self._items: list[T] = []
        self._boundary = 0  # items before it were drawn in this round

    def __len__(self) -> int:
        return len(self._items)

    def add(self, item: T) -> None:
        """Add an item that is in no roster. It will be drawn in this round."""
        assert item.index < 0
        item.index = len(self._items)
        self._items.append(item)

    def remove(self, item: T) -> None:
        """Remove an item, which must be in this roster."""
        index = item.index
        assert self._items[index] is item
        if index < self._boundary:
            self._boundary -= 1
            self._swap(index, self._boundary)
            index = self._boundary
        self._swap(index, len(self._items) - 1)
        self._items.pop()
        item.index = -1

    def draw(self) -> T | None:
        """The next item of this round, in random order; None if the roster is empty. The item stays in the roster. When
        all have been drawn, a new round begins."""
        if not self._items:
            return None
        if self._boundary >= len(self._items):
            self._boundary = 0
        self._swap(
            self._boundary, self._boundary + int(self._rng.random() * (len(self._items) - self._boundary))
        )
        self._boundary += 1
        return self._items[self._boundary - 1]

    def pick(self) -> T | None:
        """A random item, regardless of the round of `draw`; None if the roster is empty."""
        return self._items[int(self._rng.random() * len(self._items))] if self._items else None

    def sample(self, count: int, accept: Callable[[T], bool]) -> list[T]:
        """Up to `count` different random items for which `accept` is true. A large roster gets only 4 * `count` tries,
        so acceptable items may be missed."""
        chosen: list[T] = []
        items = self._items
        if len(items) <= 4 * count:
            rest = [item for item in items if accept(item)]
            while rest and len(chosen) < count:
                chosen.append(rest.pop(int(self._rng.random() * len(rest))))
            return chosen
        for _ in range(4 * count):
            item = items[int(self._rng.random() * len(items))]
            if item not in chosen and accept(item):
                chosen.append(item)
                if len(chosen) == count:
                    break
        return chosen

    def __contains__(self, item: T) -> bool:
        return 0 <= item.index < len(self._items) and self._items[item.index] is item

    def _swap(self, one: int, other: int) -> None:
        """Swap the items at these positions, and update the `index` of each."""
        items = self._items
        items[one], items[other] = items[other], items[one]
        items[one].index = one
        items[other].index = other
