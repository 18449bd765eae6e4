"""The round trip to each member on an idle link.

Connections that are opened anyway supply the samples, as the kernel timed them, so a busy process adds nothing. A queue
can only add time, so the least of the recent samples counts. An uplink can be full for days, so the time of a far member
only falls. But a member that restarted or was away may have moved: its next sample replaces all earlier ones.
"""

from collections import deque
from collections.abc import Callable, Collection
from typing import Final

FAR_S: Final = 0.005
"""A member with a longer round trip is *far*: behind an internet link, which may be slow, and not on the LAN."""
QUEUE_S: Final = 2.0
"""What queues may add to a round trip to a far member: a second in the uplink at each end."""
MAX_GRACE_S: Final = 2 * QUEUE_S
"""How much longer than its deadline a call to a far member may take (LINK-6)."""
SAMPLES: Final = 32
"""With six peers, those of about five minutes."""


class RoundTrips:
    """`on_change()` is called when a member becomes far or near, or the time of a far one halves."""

    def __init__(self, on_change: Callable[[], None] = lambda: None) -> None:
        self.known_s: dict[str, float] = {}
        """By member, also while it is dead."""
        self._samples: dict[str, tuple[int, deque[float]]] = {}  # by member: its boot, and the samples
        self._on_change = on_change

    def of(self, member: str) -> float:
        """0 if it is not known. From any thread."""
        return self.known_s.get(member, 0.0)

    def queue_s(self, member: str) -> float:
        """How much longer than on a LAN to wait for one round trip."""
        return QUEUE_S if self.of(member) > FAR_S else 0.0

    def measured(self, member: str, boot: int, round_trip_s: float) -> None:
        if member not in self._samples or self._samples[member][0] != boot:
            self._samples[member] = boot, deque(maxlen=SAMPLES)
        samples = self._samples[member][1]
        before_s = self.of(member)
        samples.append(min(round_trip_s, before_s) if samples and before_s > FAR_S else round_trip_s)
        now_s = self.known_s[member] = min(samples)
        if (before_s > FAR_S) != (now_s > FAR_S) or FAR_S < now_s < before_s / 2:
            self._on_change()

    def away(self, member: str) -> None:
        self._samples.pop(member, None)

    def keep_only(self, members: Collection[str]) -> None:
        self.known_s = {member: time_s for member, time_s in self.known_s.items() if member in members}
        self._samples = {member: kept for member, kept in self._samples.items() if member in members}
