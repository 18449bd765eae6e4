"""Distinguishes a busy peer, which a put waits for, from a slow one, which it skips.

Skipping a peer adds work: copies instead of fragments, a fallback or a hint. That must not happen just because all disks
are under load.

BUSY-1  A peer is busy while the fastest peers of recent puts took a comparable time, or while it stores bytes at the rate
    of a healthy hard disk. One that is believed dead, silent for QUIET_S, or degraded while most are not, is never busy.
BUSY-2  Among the peers of one machine, times and rates are not compared. The backlog builds up at whichever disk flushes,
    and rates fall when CPU is short. There is no slow link between them, and a slow disk reports itself as degraded.
BUSY-3  A put waits for a far peer while its bytes move, however slowly: a fallback or a retry would share the same link.
    But only a few acknowledged puts keep their buffers for that, so that the slowest link does not hold up the others.
"""

import math
from collections.abc import Callable, Iterable

from peer.replication.chunks.timings import EARLY_S, FADE_S, LOOK_S, MOVING_S, QUIET_S
from peer.replication.chunks.timings import MAX_BUSY_S as MAX_WAIT_S
from peer.replication.env import Env
from peer.replication.selection import LastHeard

MAX_SLOWDOWN = 4
"""A peer that is merely busy takes up to this many times as long as the fastest ones."""
HEALTHY_BYTES_PER_S = 40e6
MAX_LINGERING = 4


class Load:
    """The latency and throughput that this peer's puts have seen from other peers."""

    def __init__(
        self,
        env: Env,
        heard: LastHeard,
        is_healthy: Callable[[str], bool],
        senders: int,
        is_local: Callable[[str], bool],
        is_far: Callable[[str], bool],
        max_lingering: int = MAX_LINGERING,
    ) -> None:
        """`senders` is the number of peers on this machine. Each gets a similar share of the clients, and so of a receiver's
        throughput. `is_local` tells whether a member is on this machine (BUSY-2)."""
        self.env = env
        self._is_local, self._is_far = is_local, is_far
        self._max_lingering = max_lingering
        self._lingering: set[object] = set()
        self._heard, self._is_healthy, self._senders = heard, is_healthy, senders
        self._peak = 0.0, env.now()  # (longest recent time of the fastest peers, when it was measured)
        self._rates: dict[str, tuple[float, float]] = {}  # (bytes in about the last second, when)

    def note_fastest_time(self, took_s: float) -> None:
        """Note the time until a chunk's first copy, or its first k fragments, were stored."""
        if took_s > self._decayed(*self._peak, FADE_S):
            self._peak = min(took_s, MAX_WAIT_S), self.env.now()

    def stored(self, member: str, size: int) -> None:
        self._rates[member] = self._rate(member) + size, self.env.now()

    def is_busy(self, member: str, since_s: float) -> bool:
        """Whether a member that has not answered since `since_s` is merely busy, and so worth waiting for (BUSY-1)."""
        waited_s = self.env.awake.now() - since_s
        if (
            waited_s >= MAX_WAIT_S
            or not self._is_healthy(member)
            or self._heard.silent_s(member, since_s) >= QUIET_S
        ):
            return False
        if self._is_local(member):
            return True
        keeps_pace = self._rate(member) * self._senders >= HEALTHY_BYTES_PER_S
        return keeps_pace or waited_s < MAX_SLOWDOWN * self._decayed(*self._peak, FADE_S)

    def is_moving(self, member: str, within_s: float = MOVING_S) -> bool:
        """Whether the member is far and healthy, and has made progress within this time."""
        return (
            self._is_far(member)
            and self._heard.silent_s(member, -math.inf) < within_s
            and self._is_healthy(member)
        )

    def lingers(self, put: object, *, wants_to: bool) -> bool:
        """Whether an acknowledged put may go on waiting for far peers (BUSY-3). The put must call until it gets False."""
        self._lingering.discard(put)
        if wants_to and len(self._lingering) < self._max_lingering:
            self._lingering.add(put)
        return put in self._lingering

    def _rate(self, member: str) -> float:
        return self._decayed(*self._rates[member], 1.0) if member in self._rates else 0.0

    def _decayed(self, value: float, at_s: float, decay_s: float) -> float:
        return value * math.exp((at_s - self.env.now()) / decay_s)


class Patience:
    """A timer that calls `on_expiry` after `min_s`, or later, once no `pending` member is busy or still receiving."""

    def __init__(
        self, load: Load, min_s: float, pending: Callable[[], Iterable[str]], on_expiry: Callable[[], object]
    ) -> None:
        self._load, self._pending, self._on_expiry = load, pending, on_expiry
        self._since_s, self._silence_s = load.env.awake.now(), min_s - EARLY_S
        self._timer = load.env.call_later(min_s, self._check)

    def _check(self) -> None:
        if self._waits_for_link() or any(
            self._load.is_busy(member, self._since_s) for member in self._pending()
        ):
            self._timer = self._load.env.call_later(LOOK_S, self._check)
        else:
            self._on_expiry()

    def _waits_for_link(self) -> bool:
        return any(self._load.is_moving(member, self._silence_s) for member in self._pending())

    def cancel(self) -> None:
        self._timer.cancel()


class Lingering(Patience):
    """The timer of a put that has ended. Only a few may wait for far peers (BUSY-3). It is never cancelled."""

    def _waits_for_link(self) -> bool:
        return self._load.lingers(self, wants_to=super()._waits_for_link())
