"""Gives load balancers notice of a stop, if there are any (STOP-1)."""

import mmap
from typing import Final

NOTICE_S: Final = 2.5
"""The proxies in deploy/ check every second, so one check may be late."""
MIN_INTERVAL_S, MAX_AGE_S = 0.5, 10.0
"""Two passed checks, this far apart and this recent, show a load balancer. Whoever waits for a start passes only one."""
_EARLIER_CHECK, _LATEST_CHECK, _CLOSING = range(3)


class StopNotice:
    """Lives in shared memory, because a check reaches only one peer of a machine. Times are of `time.monotonic`."""

    def __init__(self) -> None:
        self._times_s = memoryview(mmap.mmap(-1, 3 * 8)).cast("d")  # 0 means never

    def note_passed_check(self, now_s: float, *, by_balancer: bool) -> None:
        """`by_balancer`: the request itself shows that it comes from one."""
        times_s = self._times_s
        if by_balancer or now_s - times_s[_LATEST_CHECK] >= MIN_INTERVAL_S:
            times_s[_EARLIER_CHECK] = now_s if by_balancer else times_s[_LATEST_CHECK]
            times_s[_LATEST_CHECK] = now_s

    def give(self, now_s: float, drain_s: float) -> None:
        """Make health checks fail from now on."""
        self._times_s[_CLOSING] = now_s + self.needed_s(now_s, drain_s)

    def needed_s(self, now_s: float, drain_s: float) -> float:
        """How long load balancers need to notice that their checks fail."""
        is_polled = self._times_s[_EARLIER_CHECK] > max(0.0, now_s - MAX_AGE_S)
        return min(NOTICE_S, drain_s) if is_polled else 0.0

    @property
    def is_given(self) -> bool:
        return bool(self._times_s[_CLOSING])

    def left_s(self, now_s: float) -> float:
        """How much longer the ports must accept connections."""
        return max(0.0, self._times_s[_CLOSING] - now_s)
