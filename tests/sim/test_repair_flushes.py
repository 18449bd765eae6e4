"""Repair, hints and the coder flush many chunks at once, and delete or report only what is confirmed (COPY-5, FRAG-4)."""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import pytest

from atoll.errors import Lost
from peer.replication.chunks.store import ChunkStore
from peer.replication.chunks.unsynced import MAX_WAIT_S, Ended
from peer.replication.fragments.coordinator import Fragments
from peer.replication.healing.antientropy import AntiEntropy
from peer.storage.records import Extent
from tests.support.effort import only
from tests.support.replication.coder_world import LEAST_BYTES
from tests.support.replication.repairing import Repairing, simulate
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.machine.extents import SimExtents

CHUNKS = 48


class Syncs:
    """Counts each peer's syncs of segments, and holds flushes back while `stalled` is a list."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.count = Counter[str]()
        self.stalled: list[Callable[[], None]] | None = None
        real_append, real_sync = SimExtents.append, SimExtents.sync

        def append(files: SimExtents, *arguments: Any, **options: Any) -> None:
            self.count[files._machine.id] += options.get("sync", True)
            real_append(files, *arguments, **options)

        def sync(files: SimExtents, extents: Sequence[Extent], done: Ended) -> None:
            self.count[files._machine.id] += 1
            flush = partial(real_sync, files, extents, done)
            flush() if self.stalled is None else self.stalled.append(flush)

        monkeypatch.setattr(SimExtents, "append", append)
        monkeypatch.setattr(SimExtents, "sync", sync)

    async def lose(self, cluster: Repairing, fault: str, *peers: SimPeer) -> None:
        """Let the stalled flushes fail, by a "crash" or a "full" disk."""
        flushes, self.stalled = self.stalled, None
        assert flushes
        for peer in peers:
            peer.disk.full = fault == "full"
            if fault == "crash":
                peer.crash()
        for flush in flushes if fault == "full" else ():
            flush()
        await asyncio.sleep(2)
        for peer in peers:
            peer.disk.full = False
            if fault == "crash":
                peer.start()
        await cluster.until(lambda: all(peer.serving for peer in peers))


@pytest.fixture
def syncs(monkeypatch: pytest.MonkeyPatch) -> Syncs:
    return Syncs(monkeypatch)


@pytest.fixture
def written_counts_as_durable(monkeypatch: pytest.MonkeyPatch) -> None:
    real_write = ChunkStore.write

    def write(store: ChunkStore, *arguments: Any, **options: Any) -> None:
        real_write(store, *arguments[:4], lambda error: [end(error) for end in arguments[4:]], **options)

    async def confirm_writes(*_: object) -> dict[object, object]:
        return {}

    monkeypatch.setattr(ChunkStore, "write", write)
    monkeypatch.setattr(ChunkStore, "holds_or_awaits", lambda store, name: bool(store.find(name)))
    monkeypatch.setattr(Fragments, "confirm_writes", confirm_writes)


def is_complete(cluster: Repairing) -> bool:
    return cluster.wanted() <= cluster.held()


@pytest.mark.parametrize("code", only(["2+1"], [None]))
def test_a_new_disk_is_filled_with_few_syncs(
    syncs: Syncs, code: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_repairs: list[object] = []  # each would have a flush of its own
    monkeypatch.setattr(AntiEntropy, "compare_soon", lambda *asked: read_repairs.append(asked))

    async def scenario(cluster: Repairing) -> None:
        await cluster.fill(CHUNKS)
        await asyncio.gather(*(cluster.put(LEAST_BYTES) for _ in range(8)))  # these stay copies
        await cluster.on(cluster.peers[0], lambda store: store.objects.buckets.create("wide", shards=64))
        await cluster.pause()
        new = await cluster.grow()
        await cluster.until(lambda: is_complete(cluster))
        assert len(new.disk.extents) > CHUNKS / 2
        assert syncs.count[new.id] <= 4 and new.rows.commits <= 30
        assert not read_repairs

    simulate(scenario, 3, code)


@pytest.mark.parametrize("rests", only(["anti-entropy"], ["hints"]))
def test_missed_fragments_are_rebuilt_with_few_syncs(syncs: Syncs, rests: str) -> None:
    """A second reference to an unconfirmed chunk neither fetches it again nor waits for the timer of the flush."""

    async def scenario(cluster: Repairing) -> None:
        away = cluster.peers[-1]
        await cluster.pause(away, worker=rests)
        await cluster.stop(away)
        names = await cluster.fill(CHUNKS // 2)
        for name in names[:6]:
            await cluster.put_as(b"again" + name, name)
        await cluster.start(away)
        await cluster.until(lambda: len(away.disk.tables["fragment_refs"]) == len(names) + 6, MAX_WAIT_S - 1)
        assert syncs.count[away.id] <= 2
        assert not cluster.store(away).chunks.store.fragments.counts["duplicates"]

    simulate(scenario, 4, "2+2")


def test_recoding_takes_few_syncs(syncs: Syncs) -> None:
    async def scenario(cluster: Repairing) -> None:
        await cluster.fill(CHUNKS // 2)
        cluster.cluster.network.unlinked.clear()
        for code in ("2+1", "off"):
            syncs.count.clear()
            await cluster.set_code(code)
            await cluster.in_form()
            assert max(syncs.count.values()) <= 6

    simulate(scenario, 3, None)


async def hints_in_the_window(syncs: Syncs, fault: str, cluster: Repairing) -> None:
    away = cluster.peers[-1]
    await cluster.pause(away, worker="anti-entropy")
    await cluster.stop(away)
    await cluster.fill(6)
    syncs.stalled = []
    await cluster.start(away)
    await asyncio.sleep(2 * MAX_WAIT_S)
    await syncs.lose(cluster, fault, away)
    await cluster.until(lambda: not any(peer.disk.tables["hints"] for peer in cluster.peers))
    assert is_complete(cluster), "COPY-5"


async def growth_in_the_window(syncs: Syncs, fault: str, cluster: Repairing) -> None:
    await cluster.fill(6)
    syncs.stalled = []
    new = await cluster.grow()
    await asyncio.sleep(2 * MAX_WAIT_S)
    assert cluster.healing(new).info()["fetching"] and cluster.healing(new).to_fetch(()), "COPY-5"
    await syncs.lose(cluster, fault, *([new] if fault == "full" else cluster.peers))
    await cluster.until(cluster.reports_nothing)
    assert is_complete(cluster)


async def recoding_in_the_window(syncs: Syncs, fault: str, cluster: Repairing) -> None:
    await cluster.fill(6)
    syncs.stalled = []
    await cluster.set_code("off" if cluster.epoch.code else "2+2")
    await asyncio.sleep(25)  # until the coders of all owners have had their turn
    await syncs.lose(cluster, fault, *cluster.peers)
    await cluster.check()
    await cluster.in_form()


@pytest.mark.parametrize(
    ("code", "fault"), only([(None, "crash")], [(None, "full"), ("2+2", "crash"), ("2+2", "full")])
)
@pytest.mark.parametrize("scenario", [hints_in_the_window, growth_in_the_window, recoding_in_the_window])
def test_a_lost_flush_loses_nothing(
    syncs: Syncs, scenario: Callable[..., Any], code: str | None, fault: str
) -> None:
    simulate(partial(scenario, syncs, fault), 4, code)


@pytest.mark.slow
@pytest.mark.usefixtures("written_counts_as_durable")
@pytest.mark.parametrize("scenario", [hints_in_the_window, growth_in_the_window, recoding_in_the_window])
def test_control_without_confirmation(syncs: Syncs, scenario: Callable[..., Any]) -> None:
    with pytest.raises((AssertionError, Lost), match=r"COPY-5|data is lost"):
        simulate(partial(scenario, syncs, "crash"), 4, None)
