"""Stops a peer that the ring has removed."""

from collections.abc import Callable

from atoll.errors import AtollError
from peer.replication.replica import Replica
from ring.epoch import Epoch
from ring.members import LEAVING

LEAVE_S = 5.0
"""Pause between the removal and the end of the process, so that the other members receive the epoch."""


class Removed(AtollError):
    """The ring has changed, and this peer is no longer a member."""

    code = "Removed"


class Evicted(Removed):
    """This peer was removed although it was not leaving: automatically, because it had been dead for too long, or by an
    operator."""


class Overruled(Removed):
    """An operator's override made a ring of a higher generation, without this peer."""


class Departure:
    """Detects that the ring no longer includes this peer, and calls `on_removed` with the reason.

    First the newest epoch is sent to its voters. If the peer is admitted again meanwhile, `on_removed` is not called.
    If another change is under way by then, the call waits for its final epoch.
    """

    def __init__(self, replica: Replica, on_removed: Callable[[Removed], None]) -> None:
        self._replica = replica
        self._on_removed = on_removed
        self._generation = 0  # of the last ring that included this peer
        self._stays = False  # whether this peer was neither leaving nor still joining in that ring
        current = replica.epochs.current
        if current is not None:
            self._note(current)

    def ring_changed(self, epoch: Epoch) -> None:
        if epoch.kind == "final" and epoch.member(self._replica.me) is None:
            self._replica.env.spawn_loop(self._leave, "leave")
        else:
            self._note(epoch)

    def _note(self, epoch: Epoch) -> None:
        """Record what `_reason` needs. A joining peer is not yet meant to stay, because that change may be aborted."""
        me = epoch.member(self._replica.me)
        if any(member.id == self._replica.me for member in epoch.everybody):
            self._generation = epoch.generation
        if me is not None:
            joining = epoch.kind == "joint" and all(member.id != me.id for member in epoch.previous_members)
            self._stays = me.state != LEAVING and not joining

    async def _leave(self) -> None:
        await self._replica.proposals.hand_on()
        await self._replica.env.sleep(LEAVE_S)
        epoch = self._replica.epoch
        if epoch.kind == "final" and epoch.member(self._replica.me) is None:
            self._on_removed(self._reason(epoch))

    def _reason(self, epoch: Epoch) -> Removed:
        if epoch.generation > self._generation:
            return Overruled("an operator's override made a new ring without this peer")
        if self._stays:
            return Evicted("this peer was out of reach for so long that it was removed from the ring")
        return Removed("this peer was removed from the ring, so it stops")
