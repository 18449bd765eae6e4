"""The two notifiers that a peer runs for each receiver of alerts, and the weekly reminder. Does no I/O.

A notifier decides when to send, and shares its record of the reported faults with the other peers. There are two because
0.36 stores and exchanges both records, and reports a fault as resolved if it finds it in the wrong one. The *original*
notifier handles ORIGINAL_CODES, and the *extended* one all other faults, and the reminders.

ALERT-9  No fault is in the record of a version that cannot detect it.
ALERT-10  While a reported fault lasts, a reminder follows `remind_after_s` after the last message of either notifier.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from peer.health.alerts.notifier import TIMES, AlertTimes, Notification, Notifier, NotifierState, SentRecord

ORIGINAL_CODES: Final = frozenset(
    {
        "backup_damaged", "backup_failing", "backup_held", "backup_late", "cut_off", "degraded", "disk", "disk_full",
        "disk_read_only", "down", "encryption_key", "filling", "link_down", "nearly_full", "objects_damaged",
        "requests_failing", "restore_stopped", "unavailable",
    }
)  # fmt: skip
"""As in 0.36. Never add one."""


class Channel:
    """`records`, `notifiers` and `others` are pairs: first for the original notifier, then for the extended one.

    Each item of `others` has the states of the other peers' notifiers, by member id.
    """

    def __init__(
        self, me: str, records: Sequence[SentRecord], now_s: float, times: AlertTimes = TIMES
    ) -> None:
        self.notifiers = [Notifier(me, record, now_s, times) for record in records]

    @property
    def reported_faults(self) -> set[str]:
        return {fault for notifier in self.notifiers for fault in notifier.state.last_sent.faults}

    def adopt(self, others: Sequence[Mapping[str, NotifierState]], now_s: float) -> None:
        """Learn of the messages that other peers have sent."""
        for notifier, states in zip(self.notifiers, others, strict=True):
            for state in states.values():
                notifier.adopt(state.last_sent, now_s)

    def evaluate(
        self,
        faults: Collection[str],
        others: Sequence[Mapping[str, NotifierState]],
        now_s: float,
        wall_us: int,
        *,
        is_cut_off: bool = False,
    ) -> list[tuple[Notifier, Notification]]:
        """Return the messages that this peer must send now, each with the notifier that awaits the outcome."""
        original, extended = self.notifiers
        original_faults = {fault for fault in faults if fault.partition(" ")[0] in ORIGINAL_CODES}
        is_due = original.is_reminder_due(now_s, wall_us) and extended.is_reminder_due(now_s, wall_us)
        remind = is_due and not self.reported_faults.isdisjoint(faults)
        results = [
            (original, original.evaluate(original_faults, others[0], now_s, wall_us, is_cut_off=is_cut_off)),
            (
                extended,
                extended.evaluate(
                    set(faults) - original_faults,
                    others[1],
                    now_s,
                    wall_us,
                    remind=remind,
                    is_cut_off=is_cut_off,
                ),
            ),
        ]
        return [(notifier, notification) for notifier, notification in results if notification]
