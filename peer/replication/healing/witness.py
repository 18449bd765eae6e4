"""Records how the ring has changed while this peer ran, so that status can distinguish planned work from a fault."""

from typing import Final

from peer.base.reports.report import HealingReport
from ring.epoch import Epoch
from ring.members import LEAVING

START_S: Final = 60.0
"""For this long, a peer that was started or admitted counts as starting."""


class RingHistory:
    def __init__(self, epoch: Epoch | None, now_s: float) -> None:
        self._order: tuple[int, int] | None = None
        self._starting_until_s = now_s + START_S
        self._new_until_s: dict[str, float] = {}  # member -> until when it counts as new
        self._needed: set[str] = set()
        self._kept_holders = False
        if epoch is not None:
            self.note(epoch, now_s)

    def note(self, epoch: Epoch, now_s: float) -> None:
        if epoch.order == self._order:
            return
        known, members = self._new_until_s, {member.id for member in epoch.members}
        if known:
            self._starting_until_s = now_s
        new_until_s = now_s + START_S if known else now_s
        self._order, self._new_until_s = epoch.order, {id: known.get(id, new_until_s) for id in members}
        if epoch.seats is not None and epoch.seats.vacant:
            self._kept_holders = False  # whoever fills these seats must rebuild their fragments
        elif epoch.kind == "final" and not epoch.unsettled:
            self._kept_holders = True
        elif not members.issuperset(self._needed):
            self._kept_holders = False
        # A leaving member goes after it has handed everything over, but before the ring is settled.
        self._needed = {m.id for m in epoch.members if m.state != LEAVING or epoch.kind == "joint"}

    def report(self, now_s: float) -> HealingReport:
        return {
            "starting": now_s < self._starting_until_s,
            "admitted": sorted(id for id, until_s in self._new_until_s.items() if now_s < until_s),
            "kept_holders": self._kept_holders,
        }
