"""Internet lines between machines. Each machine, which is a zone, has one uplink for all its peers.

Transfers share an uplink evenly, in steps. While any runs, the uplink's queue is full, and messages wait in it. A lost
packet only delays its message, as TCP sends it again.
"""

import random
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Protocol

from tools.lab.sim.machine.loop import VirtualLoop

ROUND_TRIP_S = 0.04
RESEND_S = 0.25
SHORT_QUEUE_S, LONG_QUEUE_S = 0.1, 1.0
BYTES_PER_S = 10e6 / 8, 20e6 / 8


class Flow(Protocol):
    """The bytes of one transfer."""

    def is_moving(self) -> bool: ...

    def advance(self, share_bytes: float) -> bool:
        """Take a share of one step, which is 0 unless the flow `is_moving`. Return whether it goes on."""


@dataclass
class _Uplink:
    bytes_per_s: float
    flows: list[Flow] = field(default_factory=list)
    message_bytes: int = 0  # since the last step


class Lines:
    """The uplinks of one run. `zones` has the zone of each member."""

    def __init__(self, loop: VirtualLoop, rng: random.Random, zones: Mapping[str, str]) -> None:
        self._loop, self._rng, self._zones = loop, rng, zones
        self.queue_s = rng.choice((SHORT_QUEUE_S, SHORT_QUEUE_S, LONG_QUEUE_S))
        self.loss = rng.choice((0.0, 0.01))
        self.is_measured = rng.random() < 0.75
        """Whether the peers know the round trip, and so take each other for far."""
        self._speed = 1
        self._uplinks: dict[str, _Uplink] = defaultdict(
            lambda: _Uplink(self._speed * rng.uniform(*BYTES_PER_S))
        )

    def widen(self) -> None:
        """Keep distance and loss, but let the clients not overload the lines. Call it before the first message."""
        self.queue_s, self._speed = SHORT_QUEUE_S, 30

    @property
    def _step_s(self) -> float:
        return 0.1 if self.is_measured else 0.25  # flows report their progress at each step (BULK-3)

    def separate(self, one: str, other: str) -> bool:
        return self._zones[one] != self._zones[other]

    def round_trip_s(self, one: str, other: str) -> float:
        """What `one` has measured."""
        return ROUND_TRIP_S if self.is_measured and self.separate(one, other) else 0.0

    def delay_s(self, sender: str, target: str, size: int) -> float:
        """Send a message, and return how much longer it takes than on a LAN."""
        if not self.separate(sender, target):
            return 0.0
        uplink = self._uplinks[self._zones[sender]]
        delay_s = ROUND_TRIP_S / 2 + size / uplink.bytes_per_s
        if any(flow.is_moving() for flow in uplink.flows):
            uplink.message_bytes += size
            delay_s += self.queue_s
        return delay_s + RESEND_S * (self._rng.random() < self.loss)

    def begin(self, sender: str, flow: Flow) -> None:
        uplink = self._uplinks[self._zones[sender]]
        if not uplink.flows:
            self._loop.call_later(self._step_s, self._step, uplink)
        uplink.flows.append(flow)

    def _step(self, uplink: _Uplink) -> None:
        moving = [flow for flow in uplink.flows if flow.is_moving()]
        share = max(1.0, uplink.bytes_per_s * self._step_s - uplink.message_bytes) / max(1, len(moving))
        uplink.message_bytes = 0
        # The end of a flow may begin another, which this loop then meets, too.
        uplink.flows = [flow for flow in uplink.flows if flow.advance(share if flow in moving else 0.0)]
        if uplink.flows:
            self._loop.call_later(self._step_s, self._step, uplink)
