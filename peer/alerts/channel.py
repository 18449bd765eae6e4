"""The tellers of one receiver on one peer, and when they remind it. Pure.

Up to version 0.27, a peer takes a fault that it does not know for resolved, and says so. So the faults that were added
since have a teller and a record of their own, which such a peer never sees.

ALERT-9  No fault is in the record of a version that cannot detect it.
ALERT-10  While a fault lasts that was told, a reminder follows `remind_s` after the last message of either teller.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from peer.alerts.teller import TIMES, News, Stance, Teller, Times, Told

FIRST_CODES: Final = frozenset(
    {
        "backup_damaged", "backup_failing", "backup_held", "backup_late", "cut_off", "degraded", "disk", "disk_full",
        "disk_read_only", "down", "encryption_key", "filling", "link_down", "nearly_full", "objects_damaged",
        "requests_failing", "restore_stopped", "unavailable",
    }
)  # fmt: skip
"""The codes of the faults that versions 0.24 to 0.27 detect. Add none."""


class Channel:
    """`records`: the last messages of the first and of the later faults. All pairs are in this order."""

    def __init__(self, me: str, records: Sequence[Told], now_s: float, times: Times = TIMES) -> None:
        self.tellers = [Teller(me, told, now_s, times) for told in records]

    @property
    def told(self) -> set[str]:
        """The faults that the receiver knows of."""
        return {fault for teller in self.tellers for fault in teller.stance.told.faults}

    def learn(self, others: Sequence[Mapping[str, Stance]], now_s: float) -> None:
        for teller, stances in zip(self.tellers, others, strict=True):
            for stance in stances.values():
                teller.learn(stance.told, now_s)

    def look(
        self, faults: Collection[str], others: Sequence[Mapping[str, Stance]], now_s: float, wall_us: int
    ) -> list[tuple[Teller, News]]:
        """As `Teller.look`. The second teller reminds, because the turn of the first may be with an older peer."""
        first, later = self.tellers
        known_to_all = {fault for fault in faults if fault.partition(" ")[0] in FIRST_CODES}
        is_stale = first.is_stale(now_s, wall_us) and later.is_stale(now_s, wall_us)
        remind = is_stale and not self.told.isdisjoint(faults)
        due = [
            (first, first.look(known_to_all, others[0], now_s, wall_us)),
            (later, later.look(set(faults) - known_to_all, others[1], now_s, wall_us, remind=remind)),
        ]
        return [(teller, news) for teller, news in due if news]
