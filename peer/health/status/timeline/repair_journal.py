"""Writes the journal entries about hinted handoff, read repair and anti-entropy on one peer.

An entry sums up the repairs since the previous one. The first entries follow within seconds. While repairs go on, the
entries become rarer, so that they do not push everything else out of the journal.
"""

from typing import Final

from atoll.base.backoff import Backoff
from peer.base.reports.report import HealingReport
from peer.base.words import counted
from peer.health.status.self_healing import hints_fetched
from peer.health.status.timeline.journal import INFO, REPAIR, Journal
from peer.network.membership.service import MemberView

DELAY: Final = Backoff(4.0, 2400.0)
"""For how long repairs that go on are summed up. The delay grows with each entry."""
QUIET_PART: Final = 1 / 8
"""A sum is written early if no repair was made for this part of the delay."""
RESET_AFTER_S: Final = DELAY.most_s * QUIET_PART
"""After this long without a repair, the delay is short again."""


class _Sum:
    """The growth of a counter that no entry has reported yet."""

    def __init__(self) -> None:
        self.unwritten = 0
        self._count = 0
        self._delay_s = DELAY.first_s
        self._first_s = 0.0  # when the first unwritten repair was seen
        self._last_s = 0.0

    def observe(self, count: int, now_s: float) -> None:
        if count == self._count:
            return
        if not self.unwritten:
            self._first_s = now_s
            if now_s - self._last_s > RESET_AFTER_S:
                self._delay_s = DELAY.first_s
        self.unwritten += count - self._count
        self._count, self._last_s = count, now_s

    def take_if_due(self, now_s: float, *, expects_more: bool = False) -> int:
        """The number for an entry; 0 if none is due. With `expects_more`, the entry is not written early."""
        is_quiet = not expects_more and now_s - self._last_s >= self._delay_s * QUIET_PART
        is_overdue = now_s - self._first_s >= self._delay_s
        if not self.unwritten or not (is_quiet or is_overdue):
            return 0
        self._delay_s = DELAY.after(self._delay_s)
        taken, self.unwritten = self.unwritten, 0
        return taken


class RepairJournal:
    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._hints, self._read_repairs, self._fetched = _Sum(), _Sum(), _Sum()
        self._hints_kept: dict[str, int] = {}
        self._away: dict[str, str] = {}
        """The names of the members that are dead or have stopped, by id."""
        self._announced: set[str] = set()
        """Those of them whose hints have an entry."""

    @property
    def has_unwritten(self) -> bool:
        """Whether an entry may become due without further work, so that `check` is needed even on an idle peer."""
        return bool(self._hints.unwritten or self._read_repairs.unwritten or self._fetched.unwritten)

    def member(self, view: MemberView) -> None:
        if view.state in ("dead", "left"):
            self._away[view.id] = view.label
            self._note_kept_hints()
        elif view.state == "alive":
            self._away.pop(view.id, None)
            self._announced.discard(view.id)

    def keep_only(self, members: set[str]) -> None:
        """Forget the peers that have left the ring."""
        self._away = {member: name for member, name in self._away.items() if member in members}
        self._announced &= members

    def check(self, name: str, healing: HealingReport, now_s: float) -> None:
        """Write the entries that are due. `name` and `healing` are this peer's.

        The messages name this peer, because equal messages of several peers are shown as one event.
        """
        self._hints_kept = healing.get("hints", {})
        self._note_kept_hints()

        self._hints.observe(hints_fetched(healing), now_s)
        if count := self._hints.take_if_due(now_s, expects_more=healing.get("collecting", False)):
            message = f"{name} has caught up on {counted(count, 'hint')} (hinted handoff)"
            self._journal.note(INFO, REPAIR, "hints_delivered", message, (name,))

        self._read_repairs.observe(healing["read_repairs"]["count"], now_s)
        if count := self._read_repairs.take_if_due(now_s):
            message = (
                f"reads repaired {counted(count, 'stale copy', 'stale copies')} via {name} (read repair)"
            )
            self._journal.note(INFO, REPAIR, "read_repaired", message, (name,))

        self._fetched.observe(healing["fetched"]["count"], now_s)
        if count := self._fetched.take_if_due(now_s):
            message = f"{name} has fetched {counted(count, 'missing copy', 'missing copies')} (anti-entropy)"
            self._journal.note(INFO, REPAIR, "copies_fetched", message, (name,))

    def _note_kept_hints(self) -> None:
        for member, name in self._away.items():
            if self._hints_kept.get(member) and member not in self._announced:
                self._announced.add(member)
                message = f"hints are kept for the writes that {name} misses (hinted handoff)"
                self._journal.note(INFO, REPAIR, "hints_kept", message, (name,))
