"""Goal (BUSY-1): puts wait for holders that are as busy as the others, and pass a slow or hung one by."""

import asyncio
import random

import pytest

from peer.replication.chunks import patience
from peer.replication.chunks.patience import FADE_S, HEALTHY_BYTES_PER_S, MAX_WAIT_S, QUIET_S, Load, Patience
from peer.replication.selection import LastHeard
from tests.support.replication.chunks import LARGE, Store
from tests.support.replication.fragments import DATA, set_code, simulate_coded
from tests.support.replication.world import SimPeers


@pytest.mark.parametrize("control", [False, True])
@pytest.mark.parametrize("coded", [True, False])
def test_equally_busy_disks_cause_no_copies_fallbacks_or_hints(
    monkeypatch: pytest.MonkeyPatch, coded: bool, control: bool
) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        if not coded:
            await set_code(stores, None)
        rng = random.Random(1)
        for store in stores:
            store.files.append_s = 1.0
        for _ in range(12):
            await stores[0].put(rng.randbytes(len(DATA if coded else LARGE)))
            for store in stores:
                store.files.append_s = rng.choice((1.0, 2.8))
        await asyncio.sleep(MAX_WAIT_S)
        counts = stores[0].chunks.counts
        assert bool(counts["puts_as_copies" if coded else "fallbacks"]) is control
        assert control or not counts["missed"]

    if control:
        monkeypatch.setattr(patience, "MAX_WAIT_S", 0)
    simulate_coded(scenario, "2+2", 4)


@pytest.mark.parametrize("degraded", [1, 3])
def test_a_degraded_holder_is_passed_by_unless_most_are_degraded(
    monkeypatch: pytest.MonkeyPatch, degraded: int
) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        a.files.append_s, b.files.append_s, c.files.append_s = 1, 1, 2.8
        members = frozenset(store.peer.id for store in (c, b, a)[:degraded])
        monkeypatch.setattr(type(a.peer.replica), "degraded", members)
        await a.put(DATA)
        assert a.chunks.counts["puts_as_copies"] == (degraded == 1)
        await asyncio.sleep(MAX_WAIT_S)

    simulate_coded(scenario, "2+1", 3)


@pytest.mark.parametrize("holder", ["sibling", "degraded sibling", "remote"])
def test_a_sibling_that_stalls_alone_is_waited_for(monkeypatch: pytest.MonkeyPatch, holder: str) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store, d: Store) -> None:
        a.siblings = {b.peer.id} if holder == "remote" else {b.peer.id, d.peer.id}
        if holder == "degraded sibling":
            monkeypatch.setattr(type(a.peer.replica), "degraded", frozenset({d.peer.id}))
        d.files.append_s = 2.5
        await a.put(DATA)
        await asyncio.sleep(MAX_WAIT_S)
        assert a.chunks.counts["missed"] == (holder != "sibling") and a.chunks.counts["coded_puts"] == 1

    simulate_coded(scenario, "2+2", 4, disks=4)


@pytest.mark.parametrize("in_window", [False, True])
@pytest.mark.parametrize(("code", "peers"), [("2+2", 4), (None, 3)])
def test_a_peer_whose_own_disk_hangs_keeps_buffers_for_puts(
    monkeypatch: pytest.MonkeyPatch, code: str | None, peers: int, in_window: bool
) -> None:
    async def scenario(world: SimPeers, a: Store, *others: Store) -> None:
        if code is None:
            await set_code([a, *others], None)
        a.files.append_s, window, count = 100, a.chunks.window(b"attempt1", b"back"), 20
        for number in range(count):
            with await a.pool.take(5) as lease:
                lease.fill(bytes([number]) + (DATA if code else LARGE))
                await (window.put(lease) if in_window else a.chunks.put(lease, b"attempt1", b"back"))
        await window.confirm()
        await asyncio.sleep(250)
        assert a.chunks.counts["missed"] == count - 2 <= a.chunks.hints.counts["kept"]
        assert not a.pool.stats.lent

    monkeypatch.setattr("peer.replication.chunks.shared.OWN_WRITES", 2)
    monkeypatch.setattr("peer.replication.fragments.put.SMALL_BYTES", 0)
    simulate_coded(scenario, code or "2+1", peers)


@pytest.mark.parametrize("siblings", [False, True])
def test_a_hung_disk_among_busy_ones_is_passed_by(siblings: bool) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        a.siblings = {b.peer.id, c.peer.id} if siblings else set()
        a.files.append_s, b.files.append_s, c.files.append_s = 1, 1, 30
        began = world.now
        await a.put(DATA)
        assert a.chunks.counts["puts_as_copies"] == 1 and world.now - began < QUIET_S + 2.5
        await asyncio.sleep(90)

    simulate_coded(scenario, "2+1", 3)


@pytest.mark.parametrize(
    ("others_s", "ago_s", "rate", "sound", "waited_s"),
    [
        pytest.param(0.05, 0, 0.1, True, 1, id="slow"),
        pytest.param(0.05, 0, 2, True, MAX_WAIT_S, id="fast, with a backlog"),
        pytest.param(2, 0, 0.1, True, 5, id="all are busy"),
        pytest.param(2, 3 * FADE_S, 0.1, True, 1, id="all were busy"),
        pytest.param(2, 0, 2, False, 1, id="degraded"),
        pytest.param(2, 0, 0, True, QUIET_S, id="silent"),
    ],
)
def test_how_long_a_put_waits(
    others_s: float, ago_s: float, rate: float, sound: bool, waited_s: float
) -> None:
    async def scenario(world: SimPeers, store: Store, *_: Store) -> None:
        heard, ended = LastHeard(store.peer.env), []
        load = Load(
            store.peer.env,
            heard,
            lambda _: sound,
            senders=4,
            is_local=lambda _: False,
            is_far=lambda _: False,
        )
        load.note_fastest_time(others_s)
        await asyncio.sleep(ago_s)
        began = world.now
        Patience(load, 1, lambda: ["holder"], lambda: ended.append(world.now - began))
        for _step in range(100):
            if rate:
                heard.note("holder")
                load.stored("holder", int(rate * HEALTHY_BYTES_PER_S / 4 / 10))
            await asyncio.sleep(0.1)
        assert ended == [pytest.approx(waited_s, abs=0.3)]

    simulate_coded(scenario, "2+1", 3)
