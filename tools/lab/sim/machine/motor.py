"""The motor of a simulated hard disk, which spins down and up."""

import math
from collections.abc import Iterable

from peer.replication.replica import Replica
from peer.storage.monitor import MAX_WAKING_S
from tools.lab.sim.machine.env import SimEnv


class Motor:
    """It runs until `spin_down`. Times are those of the virtual loop."""

    def __init__(self) -> None:
        self.spin_ups = 0
        self.cached = True
        """Whether rows can be read while the disk sleeps."""
        self._spin_up_s = 0.0
        self._spins_at_s = 0.0  # infinite while it sleeps

    def spin_down(self, spin_up_s: float, *, cached: bool) -> None:
        self._spin_up_s, self._spins_at_s, self.cached = spin_up_s, math.inf, cached

    def wait_s(self, now_s: float) -> float:
        """How long an operation waits for the motor. It starts a sleeping one."""
        if self._spins_at_s == math.inf:
            self._spins_at_s = now_s + self._spin_up_s
            self.spin_ups += 1
        return max(0.0, self._spins_at_s - now_s)

    def may_sleep(self, now_s: float) -> bool:
        return now_s < min(self._spins_at_s, self._spins_at_s - self._spin_up_s + MAX_WAKING_S)

    def waking(self, now_s: float) -> bool:
        return self._spins_at_s < math.inf and self.may_sleep(now_s)

    async def is_waking(self, env: SimEnv, spin: bool) -> bool:
        """As `Vitals.is_waking`."""
        if spin:
            self.wait_s(env.loop.time())
        return self.waking(env.loop.time())


def gossip(motors: dict[str, Motor], replicas: Iterable[Replica], now_s: float) -> None:
    """Tell the replicas the flags of these members' disks."""
    for replica in replicas:
        for member, motor in motors.items():
            replica.spin_ups.note(member, idle=motor.may_sleep(now_s), waking=motor.waking(now_s))
