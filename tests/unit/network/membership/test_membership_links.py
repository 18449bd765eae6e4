"""What a peer measures of its own links."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Iterable
from itertools import cycle
from types import SimpleNamespace

import pytest

from peer.health.status.poller import CHECK_S
from peer.network.membership import links
from peer.network.membership.links import WINDOW, Links, ProbeResult
from peer.network.rpc.sockets import UNACKED_MS
from tools.lab.sim.machine.loop import VirtualLoop


@pytest.fixture(autouse=True)
def quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(links, "EVERY_S", 0.005)


async def until(holds: Callable[[], object]) -> None:
    async with asyncio.timeout(60):
        while True:
            if holds():
                return
            await asyncio.sleep(links.EVERY_S)


def loss_of(numbers: Iterable[int]) -> float | None:
    measured = Links(None, None, random.Random(1), queue_s=lambda member: 0.0)
    measured._next({"a": (1, ("a", ""))})
    for number in numbers:
        measured.received("a", number)
    return measured.lossy().get("a")


def test_loss_is_told_until_a_window_has_arrived_without() -> None:
    lossy = [number for number in range(500) if number % 5]
    assert loss_of(lossy) == pytest.approx(0.2, abs=0.05)
    assert loss_of([*lossy, *range(500, 500 + WINDOW)]) is None


def test_outages_repetitions_and_reordering_are_no_loss() -> None:
    assert loss_of([*range(30), *range(900, 930), *range(5000, 5030)]) is None
    assert loss_of(number // 2 for number in range(500)) is None
    assert loss_of(number ^ 5 for number in range(500)) is None


@pytest.mark.parametrize("seed", range(5))
def test_one_datagram_a_turn_is_enough_to_notice_loss_and_its_end(seed: int) -> None:
    """Goal (LOSSY-2): only the receiver sees the loss, so it must ask for more."""
    rng, loss, sent = random.Random(seed), [0.0], []

    def to_b(_: str, number: int | None) -> None:
        sent.append(number)
        if rng.random() >= loss[0]:
            b.received("a", number)

    def turns_until(holds: Callable[[], object]) -> int:
        for turn in range(WINDOW):
            for links_of, member in ((a, "b"), (b, "a")):
                links_of._send_turn(links_of._next({member: (1, (member, ""))}), links_of._links[member])
            if holds():
                return turn
        return WINDOW

    a, b = (
        Links(None, to_b, rng, queue_s=lambda member: 0.0),
        Links(None, lambda _, number: a.received("b", number), rng, queue_s=lambda member: 0.0),
    )
    assert turns_until(b.lossy) == len(sent) == WINDOW
    loss[0] = 0.3
    assert turns_until(b.lossy) < 20
    loss[0] = 0.0
    assert turns_until(lambda: not b.lossy()) < 4
    turns_until(bool), sent.clear()
    assert turns_until(bool) == len(sent)


def test_a_member_is_unreached_until_it_answers_or_starts_anew() -> None:
    cut = {"b", "c"}

    async def probe(member: str, _deadline_s: float, _padded: str) -> ProbeResult:
        return ProbeResult(member not in cut)

    async def play() -> None:
        measured = Links(probe, lambda *_: None, random.Random(1), queue_s=lambda member: 0.0)
        watching = asyncio.create_task(measured.watch(lambda: {name: (1, (name, "")) for name in "abc"}, int))
        await until(lambda: measured.unreached().keys() == cut)
        measured.changed("b", 1, lives=True)
        measured.changed("c", 2, lives=True)
        assert measured.unreached().keys() == {"b"}
        cut.clear()
        await until(lambda: not measured.unreached())
        watching.cancel()

    asyncio.run(play())


class Wire:
    """The links of a peer to two machines with two members each, in virtual time. Packets hold 9,000 bytes."""

    def __init__(self) -> None:
        self.narrow, self.took_s, self.padding, self.failures = "", 0.01, 0, 0
        self.members = {name: (1, (name[0], "")) for name in ("a1", "a2", "b1", "b2")}
        self.links = Links(self.probe, self.links_received, random.Random(1), queue_s=lambda member: 0.0)

    def links_received(self, member: str, number: int | None) -> None:
        self.links.received(member, number)

    async def probe(self, member: str, deadline_s: float, padded: str) -> ProbeResult:
        padding = 0 if padded == "nothing" else 9000
        self.padding += padding * (2 if padded == "both" else 1)
        is_lost = bool(padding) and member[0] == self.narrow
        is_lost |= self.took_s > deadline_s
        await asyncio.sleep(deadline_s if is_lost else self.took_s)
        return ProbeResult(not is_lost, padding)


@pytest.fixture
def play(monkeypatch: pytest.MonkeyPatch) -> Callable[[Callable[[Wire], Awaitable[None]]], None]:
    loop = VirtualLoop()
    monkeypatch.setattr(links, "EVERY_S", 1.0)
    monkeypatch.setattr(links, "time", SimpleNamespace(monotonic=loop.time))
    monkeypatch.setattr(links, "sleep_until_tick", asyncio.sleep)

    async def main(scenario: Callable[[Wire], Awaitable[None]]) -> None:
        wire = Wire()
        watching = asyncio.create_task(wire.links.watch(lambda: wire.members, lambda: wire.failures))
        try:
            await asyncio.sleep(30)
            await scenario(wire)
        finally:
            watching.cancel()
            await asyncio.wait([watching])

    return lambda scenario: loop.run_until_complete(main(scenario))


@pytest.mark.parametrize("host", "ab")
def test_checks_at_rest_keep_their_budget_and_reach_every_host(play, host: str) -> None:
    """Goal (MTU-1, MTU-2)."""
    pause_s = 9000 / links.PADDING_BYTES_PER_S

    async def scenario(wire: Wire) -> None:
        wire.padding = 0
        await asyncio.sleep(10 * pause_s)
        assert 9 <= wire.padding / 9000 <= 11 and not wire.links.unreached()
        wire.narrow = host
        await asyncio.sleep(2 * pause_s + 40)
        for _ in range(30):  # small probes would pass
            assert wire.links.narrow() == list(wire.links.unreached()) == [f"{host}1", f"{host}2"]
            await asyncio.sleep(1)
        wire.narrow = ""
        await asyncio.sleep(links.PROBE_S + 1)
        assert wire.links.unreached() == {f"{host}1": 0, f"{host}2": 0} and not wire.links.narrow()
        await asyncio.sleep(UNACKED_MS / 1000 - links.PROBE_S - 1)
        assert wire.links.unreached(), "a connection may still be stuck"
        await asyncio.sleep(links.PROBE_S + 1)
        assert not wire.links.unreached()

    play(scenario)


@pytest.mark.parametrize("host", [("renamed", ""), ("a", "moved")])
def test_a_host_is_still_checked_under_a_new_zone_or_address(play, host: links.Host) -> None:
    async def scenario(wire: Wire) -> None:
        wire.members |= {"a1": (1, host), "a2": (1, host)}
        await asyncio.sleep(10)
        wire.narrow = "a"
        await wire.links.check_now()
        assert wire.links.unreached().keys() == {"a1", "a2"}

    play(scenario)


def test_a_failed_request_causes_a_check(play) -> None:
    async def scenario(wire: Wire) -> None:
        await wire.links.check_now()
        await asyncio.sleep(links.RECHECK_S + 1)
        wire.narrow, wire.failures = "a", 1
        await asyncio.sleep(15)
        assert wire.links.narrow() == ["a1", "a2"]

    play(scenario)


def test_a_check_on_request_doubts_a_whole_host_at_once_but_not_a_slow_one(play) -> None:
    async def scenario(wire: Wire) -> None:
        wire.narrow = "a"
        await wire.links.check_now()
        assert wire.links.unreached() == {"a1": 0, "a2": 0}
        wire.narrow, wire.took_s = "", 2.5
        await asyncio.sleep(60)
        await wire.links.check_now()
        await asyncio.sleep(wire.took_s + links.FRESH_S)
        await wire.links.check_now()
        assert not wire.links.unreached()

    play(scenario)


@pytest.mark.parametrize("took_s", [0.8, 2.0, 2.9])
@pytest.mark.parametrize("pause_s", [1.0, 20.0])
def test_no_earlier_check_vouches_for_a_slow_link(play, took_s: float, pause_s: float) -> None:
    """Goal (MTU-3): whoever asks again and again is never told that a broken link works, and soon that a sound one does."""

    async def scenario(wire: Wire) -> None:
        wire.took_s = took_s
        await wire.links.check_now()
        await asyncio.sleep(4 * took_s)
        await wire.links.check_now()
        assert not wire.links.unreached()
        wire.narrow = "a"
        for _ in range(5):
            await asyncio.sleep(pause_s + 0.1)
            await wire.links.check_now()
            assert wire.links.unreached().keys() == {"a1", "a2"}

    play(scenario)


def test_whoever_stops_waiting_for_a_check_sees_a_doubt(play) -> None:
    async def scenario(wire: Wire) -> None:
        wire.took_s = 2.5
        await asyncio.sleep(60)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(wire.links.check_now(), CHECK_S)
        assert wire.links.unreached() == dict.fromkeys(["a1", "a2", "b1", "b2"], 0)
        await asyncio.sleep(1)
        assert not wire.links.unreached()

    play(scenario)


def test_luck_does_not_clear_a_link_that_loses_most_large_packets(play) -> None:
    async def scenario(wire: Wire) -> None:
        async def probe(member: str, deadline_s: float, padded: str) -> ProbeResult:
            is_lost = padded == "strict" and next(fates)
            await asyncio.sleep(deadline_s if is_lost else 0.5 if padded == "strict" else wire.took_s)
            return ProbeResult(not is_lost)

        fates, wire.links._probe = cycle([False, False, False, True]), probe
        for _ in range(20):
            await wire.links.check_now()
            assert wire.links.unreached()
            await asyncio.sleep(2)

    play(scenario)
