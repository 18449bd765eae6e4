"""The history of requests: any peer returns the last hour, also if peers died or restarted in it."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import Unavailable
from peer.base.durations import REQUEST_S, quantile_s
from peer.gateway.http.accounting import AllPorts, Requests
from peer.health.status.timeline.history import (
    EVERY_S,
    KEEPERS,
    KEPT,
    SETTLED_S,
    History,
    Hour,
    Sample,
    samples_in,
)
from peer.replication.messages import HISTORY, decode
from peer.replication.selection import Preference

CLASSES = len(REQUEST_S) + 1
KINDS = {"get_object": "GET", "put_object": "PUT", "other": ""}


class Peer:
    """A peer with real request counters. `told` is what it reports."""

    def __init__(self) -> None:
        self.uptime_s = 0.0
        self.requests = Requests("api", KINDS)

    def work(self, gets: int, took_s: float = 0.003, code: int = 200) -> None:
        """Serve so many requests."""
        for _ in range(gets):
            self.requests.end("get_object", code, took_s)

    def told(self) -> dict[str, Any]:
        ports = AllPorts([self.requests])
        return {
            "process": {"uptime_s": self.uptime_s}, "requests": ports.summary(), "durations": ports.durations(),
        }  # fmt: skip


class HistoryPeers:
    """Peers that answer each other at once. Only `pass_slot` advances the time."""

    def __init__(self, count: int) -> None:
        self.now_s = 1_800_000_000.0
        self.ids = [f"{number:016x}" for number in range(1, count + 1)]
        self.members = tuple(SimpleNamespace(id=one, name=f"peer-{int(one, 16)}") for one in self.ids)
        self.dead: set[str] = set()
        self.silent: set[str] = set()
        self.peers: dict[str, Peer] = {}
        self.views: dict[str, History] = {}
        self.handlers: dict[str, Any] = {}
        for one in self.ids:
            self.start(one)

    def start(self, one: str) -> None:
        """Start or restart a peer."""
        self.dead.discard(one)
        self.peers[one] = Peer()
        replica: Any = SimpleNamespace(
            me=one,
            env=self,
            send=self._send,
            preference=Preference(self, "", bool, round_trip_s=lambda member: 0.0),
        )
        replica.serve = lambda record, handler, votes: self.handlers.update({one: handler})
        self.views[one] = History(replica, self)  # type: ignore[arg-type]

    # --- what a peer asks of its cluster view and its environment

    def wall_us(self) -> int:
        return round(self.now_s * 1e6)

    def now(self) -> float:
        return self.now_s

    def future(self) -> asyncio.Future[Any]:
        return asyncio.get_running_loop().create_future()

    def time(self) -> str:
        return "now"

    def snapshot(self) -> Any:
        return SimpleNamespace(living=tuple(one for one in self.members if one.id not in self.dead))

    async def poll_reports(self) -> dict[str, Any]:
        """What the living peers answer."""
        told = {one: self.peers[one].told() for one in self.ids if one not in self.dead | self.silent}
        return told

    poll_counters = poll_reports

    def living(self) -> list[str]:
        return [one for one in self.ids if one not in self.dead]

    def _send(self, member: str, message: Any, deadline_s: float, done: Any) -> None:
        if member in self.dead | self.silent:
            return done(Unavailable("no answer in time"))
        return self.handlers[member](decode([HISTORY, *message[1:]]), done)

    # --- what tests do

    def pass_slot(self, work: int = 10) -> None:
        """Let one slot pass, in which each living peer serves `work` gets. Then peers take their samples."""
        self.now_s += EVERY_S
        for one in self.ids:
            if one not in self.dead:
                self.peers[one].uptime_s += EVERY_S
                self.peers[one].work(work)
        for one in self.ids:
            if one not in self.dead:
                asyncio.run(self.views[one].check())

    def told(self, one: int = -1) -> dict[str, Any]:
        """The history that a peer returns once the last slot has settled."""
        self.now_s += SETTLED_S
        found = asyncio.run(self.views[self.ids[one]].listed())
        self.now_s -= SETTLED_S
        return found

    def rates(self, one: int = -1) -> list[tuple[int, float]]:
        return [(sample["peers"], sample["requests"]) for sample in self.told(one)["samples"]]


def test_a_peer_that_keeps_no_samples_returns_the_whole_hour() -> None:
    """Goal: a peer that keeps no samples returns those of the keepers, for one hour."""
    world = HistoryPeers(KEEPERS + 2)
    for _ in range(KEPT + 5):
        world.pass_slot()
    every = (len(world.ids), 1.0 * len(world.ids))
    assert world.rates() == world.rates(0) == [every] * KEPT
    assert not world.views[world.ids[-1]]._hour.samples


def test_past_samples_survive_the_death_and_restart_of_a_peer() -> None:
    """Goal: samples keep the requests of a peer that has died since. A restarted keeper gets its missing samples from the
    others."""
    world = HistoryPeers(3)
    for _ in range(4):
        world.pass_slot()
    world.dead = {world.ids[0]}
    world.pass_slot()
    world.start(world.ids[0])
    world.pass_slot()
    world.pass_slot()
    expected = [(3, 3.0)] * 4 + [(2, 2.0)] + [(3, 3.0)] * 2
    assert world.rates(0) == world.rates(1) == expected


def test_silent_peers_are_named() -> None:
    world = HistoryPeers(3)
    world.silent = {world.ids[2]}
    world.pass_slot()
    world.pass_slot()
    told = world.told(0)
    assert [one["peers"] for one in told["samples"]] == [2, 2]
    assert told["failed"] == [
        {"node": "peer-3", "message": "it did not answer"},
    ]


def test_a_follower_gets_each_sample_once_after_it_has_settled() -> None:
    """Goal: each sample is reported once, after it has settled, also by a peer that keeps none."""
    world = HistoryPeers(KEEPERS + 1)
    view = world.views[world.ids[-1]]

    def news() -> Any:
        return asyncio.run(view.news(asyncio.run(world.poll_reports())))

    world.pass_slot()
    assert news() is None
    world.now_s += SETTLED_S
    told = news()
    assert told == world.told()["samples"][-1] and news() is None
    view.forget()
    assert news() == told


def test_a_sample_has_the_rates_errors_and_latencies_of_all_peers() -> None:
    """Goal: a sample has rates by each peer's own clock, errors, and latencies over all peers, so that one slow peer of two
    shows in the 99th percentile."""
    hour, one, other = Hour(), Peer(), Peer()
    one.uptime_s = other.uptime_s = 1000.0
    hour.add(1, {"a": one.told(), "b": other.told()})
    assert not hour.samples, "nothing is known of the time before the first look"
    one.uptime_s, other.uptime_s = 1010.0, 1020.0
    one.work(90, 0.003)
    other.work(10, 2.0, code=503)
    hour.add(2, {"a": one.told(), "b": other.told()})
    (sample,) = hour.samples
    assert sample[:6] == (2, 2, 9.5, 0.5, 9.5, 0)
    assert sample.get_p50_ms is not None and 2.5 < sample.get_p50_ms < 5
    assert sample.get_p99_ms is not None and 1000 < sample.get_p99_ms < 2500
    assert sample.put_p50_ms is sample.put_p99_ms is None


def test_quantiles_are_interpolated_within_histogram_buckets() -> None:
    """Goal: quantiles are interpolated as in Prometheus. In the last bucket they are its lower bound, and without data
    None."""
    bounds = (1.0, 2.0, 4.0)
    assert quantile_s(bounds, (0, 0, 0, 0), 0.5) is None
    assert quantile_s(bounds, (4, 0, 4, 0), 0.5) == 1.0
    assert quantile_s(bounds, (4, 0, 4, 0), 0.75) == 3.0
    assert quantile_s(bounds, (1, 0, 0, 9), 0.99) == 4.0


@pytest.mark.parametrize("nonsense", [7, [7], [[1, 2]], [["x"] * 10], [[1, 1, None, 0, 0, 0, 0, 0, 0, 0]]])
def test_malformed_samples_are_skipped_and_extra_fields_ignored(nonsense: Any) -> None:
    """Goal: malformed samples of one peer are skipped. Fields of later versions are ignored."""
    good = Sample(5, 3, 1.5, 0, 1, 0.5, 1.0, None, 2, 3)
    assert list(samples_in(nonsense)) == []
    assert list(samples_in([*(nonsense if isinstance(nonsense, list) else ()), [*good, "new"]])) == [good]


def test_durations_cover_only_gets_and_puts_summed_over_all_ports() -> None:
    """Goal: durations are reported for gets and puts only, summed over all ports."""
    peer, other = Peer(), Peer()
    peer.work(2, 0.0004)
    peer.requests.end("put_object", 200, 99.0)
    peer.requests.end("other", 200, 1.0)
    other.work(1, 0.0004)
    told = AllPorts([peer.requests, other.requests]).durations()
    assert told == {"GET": [3] + [0] * (CLASSES - 1), "PUT": [0] * (CLASSES - 1) + [1]}
