"""A ring of two members with two replicas: when one may continue without the other, its *twin*.

Both are needed for a majority, so each holds every write that was acknowledged in this ring, and neither can do anything
alone. One may therefore remove the other without losing data. The danger is that both do, one after the other.

MIRROR-1  A peer gives up its twin only in a final ring, and only if it has fetched all that the twin holds, in this start
    and this epoch, and knows of no damage. So a stale disk never continues: its twin would have sent it the newer ring.
MIRROR-2  It does so only while the twin's process has ended or has resigned, which is known only on a shared machine. The
    epoch is queued for the disk in the same turn of the loop, so it is durable before a new start of the twin is confirmed.
MIRROR-3  It does not do so if it has voted for a next epoch, because that epoch may have been decided.

The new epoch keeps the generation, as nothing is lost. So backups continue, and an operator's override supersedes it.
"""

from collections.abc import Callable

from peer.replication.replica import Replica
from ring.changes import alone
from ring.epoch import Epoch
from ring.members import Member


def twin_of(epoch: Epoch, me: str) -> Member | None:
    """The other member, if this final ring has two, and each owns everything."""
    others = [member for member in epoch.members if member.id != me]
    is_pair = epoch.kind == "final" and len(epoch.members) == epoch.table.width == 2 and len(others) == 1
    return others[0] if is_pair and not epoch.has_fragments else None


class Mirror:
    """`has_all_of(member)` says whether this peer holds everything that the member does, undamaged."""

    def __init__(self, replica: Replica, has_all_of: Callable[[str], bool]) -> None:
        self._replica = replica
        self._has_all_of = has_all_of

    @property
    def twin(self) -> Member | None:
        return twin_of(self._replica.epoch, self._replica.me)

    @property
    def is_whole(self) -> bool:
        """Whether this peer has all of its twin's data (MIRROR-1), and has not voted for a next epoch (MIRROR-3)."""
        twin = self.twin
        return twin is not None and self._has_all_of(twin.id) and not self._replica.epochs.may_have_changed

    def successor(self) -> Epoch:
        """The ring without the twin."""
        return alone(self._replica.epoch, self._replica.me)

    async def give_up(self, has_failed: Callable[[str], bool]) -> bool:
        """Continue alone if that is safe and `has_failed(twin)` (MIRROR-2). Raises like `Epochs.install`."""
        twin = self.twin
        if twin is None or not (self.is_whole and has_failed(twin.id)):
            return False
        await self._replica.epochs.install(self.successor())
        return True
