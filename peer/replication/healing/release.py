"""Decides when a peer whose disk is read-only or hangs may exit. It cannot store an epoch, so no change of the ring can
complete while it runs. Afterwards it is an ordinary dead member. Nothing on its disk is deleted. It exits only if:

RELEASE-1  Every other member of the newest ring answers, has a disk that works, and knows of no damaged or missing data.
    So if two peers have failing disks, neither exits.
RELEASE-2  Without this peer the voters and all owners, old and new, keep a majority, and every partition keeps k holders.
RELEASE-3  It holds no last copy. What was written with two replicas or more is on another member, too, until a member is
    lost. So the others must have been seen with nothing to fetch since this peer started, since the ring last lost a
    member, and since it last had one replica.
RELEASE-4  No other member is still fetching, or this peer can no longer serve as a source.
"""

from collections.abc import Collection
from enum import Enum, auto

from peer.base.reports.report import Report
from peer.replication import messages
from peer.replication.agreement.epochs import tag_of
from peer.replication.agreement.sizes import ASK_S, Reports, reports_of
from peer.replication.quorum import ask
from peer.replication.replica import Replica
from ring.epoch import Epoch
from ring.eviction import can_spare
from ring.members import LEAVING


class Need(Enum):
    """What the others need this peer for."""

    VITAL = auto()
    SOURCE = auto()
    NONE = auto()


class Release:
    """Call `follow` for each epoch, and `prepare` regularly: once this peer has missed an epoch, the others cannot
    compare with it any more."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._newest = replica.epochs.current
        self._is_copied = False  # whether this peer is known to hold no last copy (RELEASE-3)
        self._last_loss_s = float("-inf")

    @property
    def ring(self) -> Epoch:
        """The newest known epoch, which the disk may have refused."""
        return self._newest or self._replica.epoch

    def follow(self, epoch: Epoch) -> None:
        before = self.ring
        if epoch.order < before.order:
            return
        kept = {self._replica.me, *(member.id for member in epoch.members)}
        lost = any(member.id not in kept and member.state != LEAVING for member in before.members)
        if lost or epoch.table.width < 2:
            self._is_copied, self._last_loss_s = False, self._replica.env.now()
        self._newest = epoch

    async def prepare(self) -> None:
        """Ask the others, unless it is already known that this peer holds no last copy (RELEASE-3)."""
        if not self._is_copied and self.ring.table.width > 1:
            await self.need(reads=True)

    async def need(self, *, reads: bool) -> Need:
        """Ask the others what they need. `reads` says whether this peer's disk is still readable. Raises Unavailable."""
        replica, ring = self._replica, self.ring
        others = [member.id for member in ring.everybody if member.id != replica.me]
        max_age_s = replica.env.now() - self._last_loss_s
        alive = all(map(replica.may_be_alive, others))
        reports = await reports_of(replica.env, replica.send, others) if alive else {}
        await self._learn_epoch(reports)
        if self.ring is not ring or len(reports) < len(others) or not all(map(_is_healthy, reports.values())):
            return Need.VITAL  # another member is silent or unhealthy (RELEASE-1)
        fetched = _have_fetched(ring, reports.values(), max_age_s)
        complete = fetched and ring.kind == "final" and not ring.unsettled
        self._is_copied |= complete and ring.table.width > 1
        if not can_spare(ring, replica.me):
            return Need.VITAL  # a majority or k holders would be lost (RELEASE-2)
        if reads and replica.tag == tag_of(ring) and ring.kind == "final" and not fetched:
            return Need.SOURCE  # others may still fetch from this peer (RELEASE-4)
        return Need.NONE if complete or self._is_copied else Need.VITAL

    async def _learn_epoch(self, reports: Reports) -> None:
        for member, report in reports.items():
            if report["replication"]["epoch_tag"] > tag_of(self.ring):
                reply = await ask(self._replica.env, self._replica.send, member, messages.EpochGet(0), ASK_S)
                self.follow(Epoch.decode(reply.epoch))


def _is_healthy(report: Report) -> bool:
    condition, healing = report.get("condition", {}), report["healing"]
    slow = condition.get("slow")
    is_failing = condition.get("read_only") or (slow and slow.get("silent_s")) or report.get("damage")
    return not (is_failing or any(map(healing.get, ("missing", "damaged", "damaged_rows", "recovering"))))


def _have_fetched(ring: Epoch, reports: Collection[Report], max_age_s: float) -> bool:
    """A restarted peer does not know what it has to fetch until it has compared with all others. A comparison from
    before a loss misses what only this peer and the lost member have stored since."""
    return all(
        report["replication"]["epoch_tag"] == tag_of(ring)
        and report["healing"]["compared_s"] is not None
        and report["healing"]["compared_s"] <= max_age_s
        and not (report["healing"]["fetching"] or report["healing"]["behind"])
        for report in reports
    )
