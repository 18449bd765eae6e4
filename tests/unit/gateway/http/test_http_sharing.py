"""Goal: the peers behind one address act as one: whose turn a connection is, the notice, caches, metrics, certificates."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry, Counter, Histogram
from prometheus_client.exposition import choose_encoder
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from peer.base import machine
from peer.base.machine import API, S3, SLOTS, Board, DiskNotice, Fitness, Notice
from peer.gateway.http.sharing import PATIENCE_S, SLACK, Turns
from peer.gateway.metrics.machine import Merged, labels_of, told
from peer.health.status.endpoints import Endpoints
from peer.identity.accounts.fresh import RecordCache
from peer.replication.selection import Preference
from peer.runtime import tls_options
from peer.runtime.settings import PeerConfig
from tests.support.replication.world import Peer, SimPeers, simulate


def siblings(*fitness: Fitness) -> tuple[Board, list[Turns]]:
    board = Board()
    for slot, one in enumerate(fitness):
        board.fitness[slot] = one
    return board, [Turns(board, slot, S3) for slot in range(len(fitness))]


@given(st.lists(st.sampled_from(list(Fitness)[1:]), min_size=1, max_size=6), st.randoms(use_true_random=True))
def test_connections_spread_evenly_over_the_fittest_whoever_looks_first(
    fitness: list[Fitness], rng: Any
) -> None:
    board, turns = siblings(*fitness)
    counts = board.connections[S3]
    for _ in range(40):
        order = rng.sample(range(len(turns)), len(turns))
        slot = next(slot for slot in order if turns[slot].is_mine(0.0))
        turns[slot].has(counts[slot] + 1)
    fittest = [counts[slot] for slot, one in enumerate(fitness) if one == max(fitness)]
    assert sum(fittest) == 40 and max(fittest) - min(fittest) <= 1 + max(fittest) // SLACK
    assert not any(board.connections[API])


def test_a_frozen_sibling_is_waited_for_once_and_counts_again_when_it_looks() -> None:
    _, (me, frozen) = siblings(Fitness.NOT_READY, Fitness.READY)
    assert not me.is_mine(0.0) and me.fittest_sibling(0.0) == Fitness.READY
    assert me.is_mine(PATIENCE_S) and me.is_mine(100.0) and me.fittest_sibling(100.0) == Fitness.ABSENT
    frozen.looked()
    assert not me.is_mine(200.0)


def test_a_sibling_that_has_ended_is_not_waited_for() -> None:
    board, (me, _) = siblings(Fitness.WAITING, Fitness.READY)
    board.enter(0, "00000000000000ff")
    board.enter(1, "f" * 16)
    board.clear(1)
    assert me.is_mine(0.0) and board.members() == ["00000000000000ff"]


def test_a_notice_is_read_whole_or_not_at_all() -> None:
    board = Board()
    assert board.notice() == Notice((), ())
    first = Notice(("applying",), (DiskNotice("/mnt/d\udcffä", "failed", "", "it hangs", "Replace it."),))
    board.post(first)
    assert board.notice() == first
    board.post(Notice(("another",)))
    board._memory[machine._NOTICE_AT + 12] ^= 1  # as if the supervisor were killed while it writes
    assert board.notice() == first
    board.post(Notice(("\udcff" * 10_000,) * 100, (DiskNotice(*["\x01" * 10_000] * 5),) * 100))
    assert len(board.notice().disks) == SLOTS
    fault = {"broken": True, "approval": "touch /" + "x" * 10_000}
    board.post(Notice(disks=(first.disks[0]._replace(fault=fault),)))
    assert board.notice().disks[0].fault == {"broken": True}, "no command is cut short"


def test_a_change_of_an_account_holds_at_once_on_the_siblings() -> None:
    """Goal (FRESH-4): also if the sibling has a read under way that has seen the old record."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        stored, reads = {b"key": "old", b"other": "same"}, []

        async def read(key: bytes) -> str:
            reads.append(key)
            found = stored[key]
            await asyncio.sleep(0.01)
            return found

        here, sibling = RecordCache(a.env, read), RecordCache(a.env, read)
        here.stamps = sibling.stamps = Board().stamps
        assert [await sibling.get(key) for key in (b"key", b"other", b"key")] == ["old", "same", "old"]
        stored[b"key"] = "new"
        here.forget(b"key")
        early = asyncio.ensure_future(sibling.get(b"key"))
        await asyncio.sleep(0.005)
        stored[b"key"] = "newest"
        here.forget(b"key")
        assert await sibling.get(b"key") == "newest" and await early == "new"
        assert await sibling.get(b"other") == "same" and reads.count(b"other") == 1

    simulate(scenario, 1)


def test_owners_of_the_own_zone_are_asked_first_unless_they_are_degraded() -> None:
    members: Any = [SimpleNamespace(id=name, zone=zone) for name, zone in zip("abcde", "11123", strict=True)]
    preference = Preference(None, "a", lambda _: True, round_trip_s=lambda member: 0.0)  # type: ignore[arg-type]
    preference.ring_changed(members)
    assert preference.order("edb") == list("bed") and preference.order("ebdca") == list("abced")
    preference.degraded = frozenset("ab")
    assert preference.order("ebdca") == list("cedab")


def test_an_address_is_listed_once_and_alike_by_all_its_peers() -> None:
    peers = {"b": "m1", "a": "m1", "c": "m1", "e": "m2", "d": "m2", "f": "m3"}

    def listed(me: str) -> list[tuple[str, str, str, bool]]:
        snapshot = SimpleNamespace(
            me=me,
            epoch=SimpleNamespace(
                members=[SimpleNamespace(id=k, name=k.upper(), zone=v) for k, v in peers.items()]
            ),
            addresses=lambda one: {"api_url": f"http://{one.zone}:7401", "s3_url": ""},
            is_living=lambda member: member in "bcf",
        )
        env: Any = SimpleNamespace(now=lambda: 0.0)
        view: Any = SimpleNamespace(snapshot=lambda: snapshot)
        return [(one.id, one.name, one.url, one.alive) for one in Endpoints(env, view).all]

    m1, m2 = ("b", "m1", "http://m1:7401", True), ("d", "m2", "http://m2:7401", False)
    m3 = "f", "F", "http://m3:7401", True
    assert listed("b") == listed("c") == [m1, m2, m3] and listed("f") == [m3, m1, m2]


def test_the_merged_page_has_each_family_once_and_no_series_twice() -> None:
    pages = {}
    for member, label in labels_of({"1": "same", "2": "same", "3": 'n"3'}).items():
        registry = CollectorRegistry()
        Counter("calls", "Calls.", ["kind"], registry=registry).labels("a").inc(int(member))
        Histogram("took", "Took.", registry=registry).observe(1)
        pages[label] = told(registry)
    encode, _ = choose_encoder("application/openmetrics-text; version=1.0.0")
    calls, _ = text_string_to_metric_families(encode(Merged(pages)).decode())
    totals = {one.labels["peer_name"]: one.value for one in calls.samples if one.name == "calls_total"}
    assert totals == {"1": 1, "2": 2, 'n"3': 3}


@pytest.mark.parametrize("shares_port", [True, False])
def test_only_the_peers_of_one_machine_show_the_same_certificate(tmp_path: Path, shares_port: bool) -> None:
    leaves = []
    for name in ("one", "two"):
        config = PeerConfig(data=tmp_path, name=name, zone="nas", tls="auto")
        found = tls_options.certificates(config, [bytes(32)], "c" * 32, tmp_path, shares_port)
        assert found is not None and found.info()["expires_in_s"] > 29 * 86400
        leaves.append(found._leaf)
    assert (leaves[0] == leaves[1]) == (leaves[0].public_key() == leaves[1].public_key()) == shares_port
