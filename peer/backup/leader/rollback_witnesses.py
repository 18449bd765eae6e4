"""Notices a target that has gone back to an earlier state, as after a snapshot was restored or a clone plugged in.

WITNESS-1  Such a target lacks all that was written during some span of time. So the leader remembers **witnesses**: its
    last claim, and files from all over the time since. They are stored with the cursors, looked for before and after each
    claim at the target, and forgotten only once a later file has been at the target together with them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from peer.backup.target.records import close_stream
from peer.backup.target.store import Store, TargetError

MOST: Final = 32
NEWEST: Final = 8
"""So many stand for all before them. One would do if peers told of their files in the order of writing."""


class WitnessSet:
    def __init__(self, names: Iterable[str]) -> None:
        self._noted_s = dict.fromkeys(names, 0.0)

    def names(self) -> list[str]:
        """Oldest first."""
        return list(self._noted_s)

    def note(self, name: str, now_s: float) -> None:
        """Beyond MOST, the one goes that leaves the shortest span without a witness."""
        self._noted_s[name] = now_s
        if len(self._noted_s) > MOST:
            times = list(self._noted_s.values())
            at = min(range(1, len(times) - NEWEST), key=lambda at: times[at + 1] - times[at - 1])
            del self._noted_s[self.names()[at]]

    def forget(self, names: Iterable[str]) -> None:
        for name in names:
            self._noted_s.pop(name, None)


async def file_exists(store: Store, name: str) -> bool:
    """Reads at most one block."""
    blocks = store.get(name)
    try:
        await anext(blocks, None)
    except TargetError as error:
        if error.cause not in ("missing", "archived"):
            raise
        return error.cause == "archived"
    finally:
        await close_stream(blocks)
    return True
