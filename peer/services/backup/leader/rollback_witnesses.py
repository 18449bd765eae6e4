"""Chooses the files whose absence reveals that a backup's storage was rolled back, as by a snapshot or a cloned disk.

WITNESS-1  Storage that was rolled back lacks everything that was written during some span of time. So the leader remembers
    witnesses: its last claim, and files spread over the time since. They are stored for the next leader, and checked
    before and after each claim is written. A witness that was seen in the storage together with a later one can be
    forgotten: a rollback that loses it would lose the later one too.

Until they are checked, witnesses accumulate. Beyond MAX_WITNESSES they are thinned out evenly, so that they still span the
whole time.
"""

from collections.abc import Iterable
from typing import Final

from peer.services.backup.target.records import close_stream
from peer.services.backup.target.store import Store, TargetError

MAX_WITNESSES: Final = 32
NEWEST_KEPT: Final = 8
"""How many witnesses stay after a check. Peers report files out of order, so any of these may be the one written last."""


class WitnessSet:
    def __init__(self, names: Iterable[str]) -> None:
        self._added_s = dict.fromkeys(names, 0.0)

    def names(self) -> list[str]:
        """Return the file names, oldest first."""
        return list(self._added_s)

    def add(self, name: str, now_s: float) -> None:
        self._added_s[name] = now_s
        if len(self._added_s) > MAX_WITNESSES:
            # Drop the witness whose neighbours are closest in time, but never the oldest or one of the newest.
            times = list(self._added_s.values())
            index = min(
                range(1, len(times) - NEWEST_KEPT), key=lambda index: times[index + 1] - times[index - 1]
            )
            del self._added_s[self.names()[index]]

    def forget(self, names: Iterable[str]) -> None:
        for name in names:
            self._added_s.pop(name, None)


async def file_exists(store: Store, name: str) -> bool:
    """Reads at most one block. A file in an archive storage class exists, although it cannot be read."""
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
