"""Detects that clients' requests keep failing or hanging through Atoll's own fault: the health code `requests_failing`.

Each peer watches its own error counters and buffer pools (`ServiceMonitor`), and reports the result to the others. Any peer
then applies the rule (`failing_requests`) to these reports. The share of failed requests does not matter, because one
kind of request may always fail among many that work.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from peer.base.buffers import BufferStats
from peer.base.reports.report import Report, ServiceReport, SoftwareFailure
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.peers import RequestsFail, RequestsHang, RequestsRefused
from peer.health.status.reasons import Reported

REPEATS = 3
WITHIN_S = 900.0
"""Errors form a series once there are REPEATS of them within this time."""
QUIET_S = 60.0
"""A series is over after this time without an error, or after twice the mean gap between its errors if that is longer."""
STUCK_S = 10.0
"""A pool is stuck if all its buffers are in use, and none has come back this long after a request began to wait."""
CLIENT_POOL = "client"
UPLOAD_POOL = "upload"
"""The uploads' share of CLIENT_POOL. Uploads wait for it even if that pool has free buffers."""


class _ErrorSeries:
    def __init__(self) -> None:
        self._counts: Mapping[str, int] = {}
        self._latest: deque[tuple[float, str]] = deque(maxlen=REPEATS)  # time and name of each error

    def update(self, now_s: float, counts: Mapping[str, int]) -> list[str]:
        """`counts` are totals since the start, by name. Return the names of the latest errors while a series lasts."""
        for name, count in counts.items():
            for _ in range(min(REPEATS, count - self._counts.get(name, 0))):
                if self._is_series() and self._is_over(now_s):
                    self._latest.clear()  # a single further error does not revive it
                self._latest.append((now_s, name))
        self._counts = counts
        return (
            sorted({name for _, name in self._latest})
            if self._is_series() and not self._is_over(now_s)
            else []
        )

    def _is_series(self) -> bool:
        return len(self._latest) == REPEATS and self._latest[-1][0] - self._latest[0][0] <= WITHIN_S

    def _is_over(self, now_s: float) -> bool:
        mean_gap_s = (self._latest[-1][0] - self._latest[0][0]) / (REPEATS - 1)
        return now_s - self._latest[-1][0] >= max(QUIET_S, 2 * mean_gap_s)


class _PoolMonitor:
    def __init__(self) -> None:
        self._served = self._timeouts = 0
        self._waiting_since_s: float | None = None

    def is_stuck(self, now_s: float, stats: BufferStats) -> bool:
        served = stats.waits - stats.waiting - stats.timeouts  # the waits that ended with a buffer
        has_free_buffer = stats.lent < stats.bound
        if has_free_buffer or served != self._served:
            self._waiting_since_s = None
        elif self._waiting_since_s is None and (stats.waiting or stats.timeouts > self._timeouts):
            self._waiting_since_s = now_s
        self._served, self._timeouts = served, stats.timeouts
        return self._waiting_since_s is not None and now_s - self._waiting_since_s >= STUCK_S


class ServiceMonitor:
    """Tracks how well one peer serves its clients. Call `look` about once a second."""

    def __init__(self) -> None:
        self._failed, self._refused, self._pool_timeouts = _ErrorSeries(), _ErrorSeries(), _ErrorSeries()
        self._pools: dict[str, _PoolMonitor] = {}

    def look(
        self,
        now_s: float,
        failed: Mapping[str, int],
        refused: Mapping[str, int],
        pools: Iterable[BufferStats],
    ) -> ServiceReport:
        """Take a sample. `failed` and `refused` count the answers with 500 and 503 so far, by operation.

        The result names the operations that keep answering 500 ("failed") or 503 ("refused"), the pools that are "stuck",
        and the pools that are "short" of buffers, so that waits keep timing out.
        """
        pools = list(pools)
        return {
            "failed": self._failed.update(now_s, failed),
            "refused": self._refused.update(now_s, refused),
            "stuck": [
                pool.name
                for pool in pools
                if self._pools.setdefault(pool.name, _PoolMonitor()).is_stuck(now_s, pool)
            ],
            "short": self._pool_timeouts.update(now_s, {pool.name: pool.timeouts for pool in pools}),
        }


def failing_requests(reports: Iterable[Reported]) -> list[Fault]:
    by_name = {name: report for name, report, _ in reports}
    refused = sorted({operation for report in by_name.values() for operation in _listed(report, "refused")})
    return [reason for name, report in by_name.items() if (reason := _blame(name, report, refused))]


def _blame(peer: str, report: Report, refused: Sequence[str]) -> Fault | None:
    """The reason against `peer`, if it makes requests fail. `refused` are the operations to which any peer keeps
    answering 503."""
    exception = _recurring_exception(report)
    stuck_pools = _listed(report, "stuck")
    troubled_pools = sorted({*stuck_pools, *_listed(report, "short")})
    if failed := _listed(report, "failed"):
        return RequestsFail(peer, failed, exception)
    if CLIENT_POOL in stuck_pools or UPLOAD_POOL in stuck_pools:
        return RequestsHang(peer)
    # Most causes of 503s, such as dead peers, have rules of their own. Here only a peer with failing software or buffers
    # is blamed, even if another peer gave the answers.
    if refused and (troubled_pools or exception):
        return RequestsRefused(peer, refused, troubled_pools, exception)
    return None


def _listed(report: Report, key: Literal["failed", "refused", "stuck", "short"]) -> list[str]:
    return list(report.get("service", {}).get(key, ()))


def _recurring_exception(report: Report) -> SoftwareFailure | None:
    """The latest exception in the peer's software that has recurred, and has not stopped."""
    exceptions = report.get("failing") or ()
    return next(
        (error for error in exceptions if error["count"] >= REPEATS and error["ago_s"] < QUIET_S), None
    )
