"""The notifiers of one receiver on one peer, and when they remind it. Pure.

Up to version 0.27, a peer takes a fault that it does not know for resolved, and says so. So the faults that were added
since have a notifier and a record of their own, which such a peer never sees.

ALERT-9  No fault is in the record of a version that cannot detect it.
ALERT-10  While a fault lasts that was told, a reminder follows `remind_after_s` after the last message of either notifier.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from peer.alerts.notifier import TIMES, AlertTimes, Notification, Notifier, NotifierState, SentRecord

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

    def __init__(
        self, me: str, records: Sequence[SentRecord], now_s: float, times: AlertTimes = TIMES
    ) -> None:
        self.notifiers = [Notifier(me, told, now_s, times) for told in records]

    @property
    def told(self) -> set[str]:
        """The faults that the receiver knows of."""
        return {fault for notifier in self.notifiers for fault in notifier.state.last_sent.faults}

    def adopt(self, others: Sequence[Mapping[str, NotifierState]], now_s: float) -> None:
        for notifier, stances in zip(self.notifiers, others, strict=True):
            for stance in stances.values():
                notifier.adopt(stance.last_sent, now_s)

    def evaluate(
        self,
        faults: Collection[str],
        others: Sequence[Mapping[str, NotifierState]],
        now_s: float,
        wall_us: int,
    ) -> list[tuple[Notifier, Notification]]:
        """As `Notifier.look`. The second notifier reminds, because the turn of the first may be with an older peer."""
        first, later = self.notifiers
        known_to_all = {fault for fault in faults if fault.partition(" ")[0] in FIRST_CODES}
        is_stale = first.is_reminder_due(now_s, wall_us) and later.is_reminder_due(now_s, wall_us)
        remind = is_stale and not self.told.isdisjoint(faults)
        due = [
            (first, first.evaluate(known_to_all, others[0], now_s, wall_us)),
            (later, later.evaluate(set(faults) - known_to_all, others[1], now_s, wall_us, remind=remind)),
        ]
        return [(notifier, news) for notifier, news in due if news]
