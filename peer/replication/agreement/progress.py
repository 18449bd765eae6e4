"""How far this peer has merged each partition that it newly owns in a joint epoch. It is durable, so that a restarted
peer continues.

PROGRESS-1  Before a new owner answers for a partition, it deletes the rows that it still holds from an earlier time as
    owner. Their ballots may be above those of values that others have chosen since. If such rows counted as accepted,
    they would bring back overwritten values.
PROGRESS-2  That a partition is merged is durable before any other peer learns of it.
"""

from collections.abc import Iterable

from peer.replication import meta
from peer.replication.env import RowStore, Write

CLEAN, MERGED = 1, 2
_PREFIX = b"joint/"
_MOST = 1 << 17


class Progress:
    """The state of each partition in one joint epoch: 0 at first, CLEAN once this peer has deleted its rows from an
    earlier time as owner (PROGRESS-1), MERGED at the end."""

    def __init__(self, rows: RowStore) -> None:
        """No epoch's states are known until `load` is called."""
        self._rows = rows
        self._tag = -1
        self._states: dict[int, int] = {}

    def load(self, tag: int) -> None:
        """Load the states of the epoch with this tag, unless they are loaded. The deletion of those of other epochs is
        queued; its failure is ignored."""
        if tag == self._tag:
            return
        self._tag = tag
        self._states = {}
        stale: list[Write] = []
        mine = _PREFIX + tag.to_bytes(8, "big")
        for key, value in meta.items(self._rows, _PREFIX, _MOST):
            if key[: len(mine)] == mine:
                self._states[int.from_bytes(key[len(mine) :], "big")] = value[0]
            else:
                stale.append(meta.remove(key))
        if stale:
            self._rows.commit(stale, lambda _: None)

    def state(self, partition: int) -> int:
        """The state of a partition in the epoch that was loaded last: 0, CLEAN or MERGED."""
        return self._states.get(partition, 0)

    def writes(self, tag: int, partitions: Iterable[int], state: int) -> list[Write]:
        """The writes that store `state` for these partitions in the epoch `tag`. Call `note` once they are committed."""
        prefix = _PREFIX + tag.to_bytes(8, "big")
        return [
            meta.write(prefix + partition.to_bytes(2, "big"), bytes((state,))) for partition in partitions
        ]

    def note(self, tag: int, partitions: Iterable[int], state: int) -> None:
        """Set the state of these partitions in memory, once its `writes` are durable. Does nothing unless `tag` is the
        epoch that was loaded last."""
        if tag == self._tag:
            self._states.update(dict.fromkeys(partitions, state))
