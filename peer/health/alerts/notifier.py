"""Decides when a receiver gets a message, and which peer sends it. Does no I/O.

Every peer that is configured with the receiver runs a `Notifier`. Every few seconds the peer **polls**: it asks all peers
for their health, from which it derives the current faults, and for the `NotifierState` of their notifiers. All notifiers
then sort the peers in the same way, and the first has the **turn** to send. They do not use consensus, because the loss
of a majority must be reported, too.

Nothing is queued. A message is due while the current faults differ from those in the last message, so a receiver that was
down gets a single message with the current state. A reminder can repeat the open faults.

ALERT-1  A fault is reported once it has lasted `alert_after_s`.
ALERT-2  Once a reported fault has been absent for a delay, a message reports all absent faults as resolved. That delay grows
    with each such message (`resolve_after_s`). So a fault that comes and goes causes few messages.
ALERT-3  Among peers that reach each other, one sends, and the others adopt its record of the message. A message is repeated
    only if its sender dies before another peer has polled it, or does not get the receiver's answer.
ALERT-4  After a failed send the turn passes to the next peer, and the pause grows with the failures of all peers.
ALERT-11  No peer waits for one whose state it has not fetched lately. A peer that is cut off from the majority sends only
    after the others have failed: its view is the least accurate, and its own network is the most likely to be broken.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from atoll.base.backoff import Backoff


class AlertTimes(NamedTuple):
    """The settings of the notifiers, and of the loop in `peer.health.alerts.service` that polls for them."""

    poll_interval_s: float = 5.0
    alert_after_s: float = 60.0
    resolve_after_s: Sequence[float] = (60.0, 300.0, 1500.0, 7200.0)
    """The delays for the first, second, third and any further resolution (ALERT-2)."""
    flap_reset_s: float = 6 * 3600.0
    """After this long without a message, `resolve_after_s` starts again at its first delay."""
    max_poll_gap_s: float = 45.0
    """A peer that has not polled for this long was frozen, and is treated as if it had just started."""
    retry: Backoff = Backoff(15.0, 900.0)
    max_pollers: int = 6
    """Only this many peers poll at `poll_interval_s`."""
    spare_poll_interval_s: float = 300.0
    remind_after_s: float = 7 * 86_400.0


TIMES: Final = AlertTimes()
_REMINDER: Final = ""
"""The key of a due reminder in `Notifier._changed_since_s`. No fault has an empty name."""


class SentRecord(NamedTuple):
    """The last message that the receiver accepted. A later record compares greater."""

    stamp_us: int = 0
    """When it was sent; always above the previous stamp, even if the clock went back."""
    faults: tuple[str, ...] = ()
    """The faults that the receiver knows to be open."""
    resolutions: int = 0
    """How many messages have resolved a fault since the last reset by `flap_reset_s`."""


class NotifierState(NamedTuple):
    """What a notifier shows to those of the other peers."""

    last_sent: SentRecord = SentRecord()
    is_sending: bool = False
    is_warmed_up: bool = False
    """Whether it has polled for `alert_after_s`. A peer that keeps restarting never warms up, and so blocks no other."""
    failures: int = 0
    """Its failed attempts to send what is due now."""
    is_cut_off: bool = False


class Notification(NamedTuple):
    """A message to send, and the record to keep if it arrives. In a reminder both lists are empty."""

    begun: list[str]
    resolved: list[str]
    record: SentRecord


class Notifier:
    """Call `evaluate` after each poll. If it returns a notification, send it, and then call `on_sent` or `on_failed`."""

    def __init__(self, me: str, last_sent: SentRecord, now_s: float, times: AlertTimes = TIMES) -> None:
        self.state = NotifierState(last_sent)
        self._me, self._times = me, times
        self._polling_since_s = self._last_poll_s = self._last_sent_s = now_s
        # For each fault that has begun or ended since the last message: when this peer first saw that.
        self._changed_since_s: dict[str, float] = {}
        self._total_failures, self._last_failure_s = 0, -math.inf  # of all peers
        self._is_first = False  # in the order of senders, as of the last poll

    def adopt(self, record: SentRecord, now_s: float) -> None:
        if record > self.state.last_sent:
            self.state = self.state._replace(last_sent=record, failures=0)
            self._last_sent_s, self._changed_since_s = now_s, {}

    def evaluate(
        self,
        faults: Collection[str],
        others: Mapping[str, NotifierState],
        now_s: float,
        wall_us: int,
        *,
        remind: bool = False,
        is_cut_off: bool = False,
    ) -> Notification | None:
        """Return the message that this peer must send now, if any.

        `others` has the states of the other peers with this receiver that answer polls, by member id; `adopt`
        their records first. With `remind`, a reminder of the open faults becomes due even if none has changed.
        """
        if now_s - self._last_poll_s > self._times.max_poll_gap_s:
            self._polling_since_s, self._changed_since_s = now_s, {}
        self._last_poll_s = now_s
        is_warmed_up = now_s - self._polling_since_s >= self._times.alert_after_s
        self.state = self.state._replace(is_warmed_up=is_warmed_up, is_cut_off=is_cut_off)
        changed = set(faults).symmetric_difference(self.state.last_sent.faults)
        if remind:
            # A reminder waits `alert_after_s` like a new fault. Other peers skip their polls while this one has nothing
            # to send (`is_idle`). The wait makes them poll again, so they will see that the reminder was sent.
            changed.add(_REMINDER)
        self._changed_since_s = {fault: self._changed_since_s.get(fault, now_s) for fault in changed}
        if not changed:  # nothing is left to retry
            self.state = self.state._replace(failures=0)
        if not self._update_turn(others, now_s):
            return None
        if due := self._due_notification(set(faults), now_s, wall_us):
            self.state = self.state._replace(is_sending=True)
        return due

    def is_reminder_due(self, now_s: float, wall_us: int) -> bool:
        """Whether the last message is `remind_after_s` old by either clock.

        The wall clock spans restarts, and the monotonic one is immune to a wrong stamp.
        """
        age_by_wall_s = (wall_us - self.state.last_sent.stamp_us) / 1e6
        return max(now_s - self._last_sent_s, age_by_wall_s) >= self._times.remind_after_s

    @property
    def is_idle(self) -> bool:
        """Whether this notifier could send, but has nothing to send. Other peers may then skip their polls."""
        state = self.state
        return state.is_warmed_up and not (self._changed_since_s or state.is_sending or state.failures)

    def stay_warmed_up(self, now_s: float) -> None:
        """Note that a poll was skipped because another peer is idle, so that the pause is not taken for a freeze."""
        self._last_poll_s = now_s

    def give_up_turn(self) -> None:
        """Note that this peer now polls only every `spare_poll_interval_s`. It sorts last until it has warmed up again."""
        self.state = self.state._replace(is_warmed_up=False)
        self._last_poll_s = -math.inf

    def on_sent(self, notification: Notification, now_s: float) -> None:
        self.state = self.state._replace(is_sending=False)
        self.adopt(notification.record, now_s)

    def on_failed(self) -> None:
        self.state = self.state._replace(is_sending=False, failures=self.state.failures + 1)

    def _update_turn(self, others: Mapping[str, NotifierState], now_s: float) -> bool:
        """Return whether this peer may send now.

        Warmed-up peers come first, then those with the fewest failures, then those that are not cut off, then the lowest
        id. A peer must be first in two polls in a row. By then the peer that had the turn before has polled, too: either it
        knows that it has lost the turn, or its state shows that it is sending. So the two never both send (ALERT-3).
        """
        states = {**others, self._me: self.state}
        failures = sum(state.failures for state in states.values())
        if failures > self._total_failures:
            self._last_failure_s = now_s
        self._total_failures = failures
        first = min(
            states,
            key=lambda id: (not states[id].is_warmed_up, states[id].failures, states[id].is_cut_off, id),
        )
        was_first = self._is_first
        self._is_first = first == self._me and self.state.is_warmed_up
        may_retry = not failures or now_s - self._last_failure_s >= self._times.retry.pause_s(failures - 1)
        anyone_sending = any(state.is_sending for state in states.values())
        return was_first and self._is_first and may_retry and not anyone_sending

    def _due_notification(self, faults: set[str], now_s: float, wall_us: int) -> Notification | None:
        """Return a message if some change has lasted long enough.

        The message also lists more recent changes, so that one incident makes one message.
        """
        last, times = self.state.last_sent, self._times
        begun, resolved = sorted(faults.difference(last.faults)), sorted(set(last.faults) - faults)
        resolutions = last.resolutions if now_s - self._last_sent_s < times.flap_reset_s else 0
        resolve_after_s = times.resolve_after_s[min(resolutions, len(times.resolve_after_s) - 1)]
        stamp_us = max(wall_us, last.stamp_us + 1)
        if any(now_s - self._changed_since_s[fault] >= resolve_after_s for fault in resolved):
            return Notification(begun, resolved, SentRecord(stamp_us, tuple(sorted(faults)), resolutions + 1))
        if any(now_s - self._changed_since_s[fault] >= times.alert_after_s for fault in begun):
            # No absent fault has been absent for long enough, so they all stay in the record as open (ALERT-2).
            return Notification(
                begun, [], SentRecord(stamp_us, tuple(sorted({*faults, *last.faults})), resolutions)
            )
        reminder_since_s = self._changed_since_s.get(_REMINDER)
        if reminder_since_s is not None and now_s - reminder_since_s >= times.alert_after_s:
            return Notification([], [], SentRecord(stamp_us, last.faults, resolutions))
        return None
