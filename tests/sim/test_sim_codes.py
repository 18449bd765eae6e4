"""Whole peers with an erasure code: random faults, and fixed scenarios. `test_sim_objects.py` has the controls."""

import asyncio
from typing import Any

import pytest

from peer.replication.chunks.rows import COPIES, FRAGMENTS, Tables
from peer.replication.healing.service import Healing
from peer.replication.messages import MERGED
from ring.changes import Arrival, aborted, admitted, drained, removed
from tests.support.effort import seeds
from tests.support.replication.sim_repeats import digests_elsewhere
from tools.lab.sim.batch import run_seeds
from tools.lab.sim.machine.network import LOST
from tools.lab.sim.objects.codeschedules import Stage
from tools.lab.sim.objects.expected import CODE_SAFEGUARDS, object_totals
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld, Schedule, run_object_seed


def play(schedule: Schedule, peers: int, **more: Any) -> None:
    options = ObjectOptions(peers=peers, coding=1.0, versions=0.0, schedule=schedule, calm_s=200.0, **more)
    assert run_object_seed(0, options).problems == []


def never_complete(stage: Stage) -> None:
    stage.cluster.network.rule = lambda sender, target, what: LOST if what == MERGED else None


def test_coded_data_survives_faults_and_ends_in_the_form_that_the_ring_asks_for() -> None:
    result = run_object_seed(
        0, ObjectOptions(peers=4, coding=1.0, versions=0.0, operations=60, faulty_s=20.0)
    )
    assert result.problems == []


@pytest.mark.soak
def test_many_seeds_with_a_code_pass_and_use_every_path() -> None:
    totals = object_totals()
    for result in run_seeds(seeds(2, 40), run_object_seed, ObjectOptions(coding=1.0)):
        totals.add(result)
    assert [(bad.seed, bad.problems[:2]) for bad in totals.bad] == []
    assert [name for name in CODE_SAFEGUARDS if not totals.safeguards[name]] == [] or totals.seeds < 40


@pytest.mark.slow
def test_a_hint_that_its_owner_declines_as_dead_breaks_no_promise() -> None:
    assert run_object_seed(1261029471, ObjectOptions(coding=1.0, small=0.0)).problems == []


@pytest.mark.slow
def test_fragments_stay_until_the_old_owners_of_a_joint_epoch_have_copies() -> None:
    """Goal (FRAG-4): the new owners may be joining, and an abort would remove them with the only copies."""

    async def schedule(world: ObjectWorld) -> None:
        stage = Stage(world)
        await stage.stored("2+1")
        await stage.pause("coder")
        await stage.set_code("off")
        never_complete(stage)
        new = [stage.cluster.add() for _ in range(3)]
        arrivals = [Arrival(peer.member) for peer in new]
        old = [peer.id for peer in stage.peers]
        assert await stage.change(
            lambda base: base if base.joining else drained(admitted(base, arrivals), *old)
        )
        for peer in new:
            peer.start()
        await stage.until(lambda: all(peer.serving for peer in new))
        await stage.resume("coder")
        await stage.until(lambda: not stage.having(FRAGMENTS))
        assert set(stage.having(COPIES)) >= set(stage.peers)
        assert await stage.change(lambda base: aborted(base) if base.joining else base)

    play(schedule, 3)


@pytest.mark.slow
def test_a_holder_that_is_being_removed_counts_for_no_put_and_no_coder() -> None:
    """Goal (FRAG-2, FRAG-4): it still runs, but its fragment is gone once the change is complete."""

    async def schedule(world: ObjectWorld) -> None:
        stage = Stage(world)
        await stage.stored("3+1")
        never_complete(stage)
        assert await stage.change(lambda base: removed(base, stage.peers[-1].id))
        await stage.until(
            lambda: all(peer.replica and peer.replica.epoch.kind == "joint" for peer in stage.peers)
        )
        await stage.put("k1", 1)
        await asyncio.sleep(40.0)
        assert len(stage.having(COPIES)) >= 3

    play(schedule, 4)


@pytest.mark.slow
def test_the_dead_stay_and_nothing_is_whole_while_they_may_have_the_only_fragments() -> None:
    """Goal (EVICT-8, P7): all holders of a chunk are drained, and die before they have sent their fragments on."""

    async def schedule(world: ObjectWorld) -> None:
        stage = Stage(world)
        await stage.stored("2+1")
        old = stage.having(FRAGMENTS)
        await stage.pause("coder", old)
        assert await stage.change(lambda base: drained(base, *(peer.id for peer in old)))
        await stage.spread()
        await stage.stop(old[:2])
        await asyncio.sleep(25.0)
        assert all(stage.cluster.epoch.member(peer.id) for peer in old)
        for peer in old[:2]:
            peer.start()
        await stage.until(lambda: all(peer.serving for peer in old))
        await stage.resume("coder")

    play(schedule, 5, disks=2, evict_after_s=5.0)


@pytest.mark.parametrize("tables", [COPIES, FRAGMENTS], ids=["copy", "fragment"])
def test_damaged_misplaced_bytes_without_references_go_although_the_chunk_lives(tables: Tables) -> None:
    """Goal (P7): they can take no reference, the coder does not look at them, and nothing fetches them anew."""

    async def schedule(world: ObjectWorld) -> None:
        stage = Stage(world)
        await stage.stored("2+1")
        rows = stage.peers[0].disk.tables
        key = rows[FRAGMENTS.chunks].keys()[0]
        rows[tables.chunks][key[:2] + bytes((3, 0)) * (tables is FRAGMENTS) + key[4:]] = b"damaged"

    play(schedule, 3)


@pytest.mark.slow
def test_a_seed_with_a_code_gives_the_same_run_in_another_process() -> None:
    told = run_object_seed(6, story=True)
    assert told.faults["code changes"] and told.problems == []
    assert digests_elsewhere("tools.lab.sim.objects.world", "run_object_seed", 6) == {told.digest}


def test_a_misplaced_copy_whose_row_is_damaged_is_repaired_and_then_deleted() -> None:
    """Goal (P7): the coder cannot tell its length, so scrub must fetch it although the fragments are complete."""

    async def schedule(world: ObjectWorld) -> None:
        stage = Stage(world)
        await stage.stored()
        peer = stage.peers[0]
        await stage.pause("coder", [peer])
        await stage.set_code("2+1")
        await stage.until(lambda: stage.having(COPIES) == [peer])
        rows = peer.disk.tables[COPIES.chunks]
        rows[rows.keys()[0]] = b"damaged"
        await stage.restart(peer)
        await stage.resume("coder")

    play(schedule, 3)


@pytest.mark.slow
def test_a_report_that_hides_a_missing_fragment_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (P7): status is not whole while a full holder lacks its fragment, and the judge notices if it were."""
    info = Healing.info

    async def schedule(world: ObjectWorld) -> None:
        stage = Stage(world)
        stage.peers[-1].disk.at_floor = True
        await stage.stored("2+2")
        await asyncio.sleep(15.0)
        assert not stage.cluster.failures
        monkeypatch.setattr(
            Healing,
            "info",
            lambda self: info(self) | {"hints": {}, "missing": 0, "fetching": 0, "behind": False},
        )
        await stage.until(lambda: stage.cluster.failures, 5.0)
        monkeypatch.undo()
        assert "status says whole, but p4 lacks" in stage.cluster.failures.pop()

    play(schedule, 4)
