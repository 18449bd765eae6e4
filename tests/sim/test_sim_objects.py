"""Whole peers under random faults, in rings that change: stored objects stay, garbage goes, and each safeguard is needed."""

import asyncio
import os
from unittest.mock import AsyncMock

import pytest
from click.testing import CliRunner

from atoll.errors import Corrupt
from peer.replication.healing.departure import Removed
from peer.replication.healing.transition import Transition
from ring.changes import drained
from tests.support.effort import SEED, few, only, seconds, seeds
from tests.support.replication.sim_repeats import digests_elsewhere
from tools.lab.sim.batch import Totals, run_seeds
from tools.lab.sim.command import sim
from tools.lab.sim.faults.zones import MACHINE_FAULTS
from tools.lab.sim.judges import linear
from tools.lab.sim.objects.controls import EXPIRING, OBJECT_CONTROLS
from tools.lab.sim.objects.day import long_options
from tools.lab.sim.objects.ending import BUCKET, Ending
from tools.lab.sim.objects.expected import EXPECTED_SAFEGUARDS, object_totals
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld, run_object_seed

SEEDS = few(9, 12)
SLOW = (
    "expired_by_age_alone", "confirm_bytes_only", "leave_with_fragments", "extents_chunks_only", "seats_in_joint",
    "fragment_remove_unchecked", "fragment_orphan_hasty", "fragment_held_by_owners", "references_k_only",
    "coder_any_reference", "coder_any_epoch", "search_once", "fragments_any_seat", "attempt_not_asked",
    "attempt_only_read", "expired_by_own_clock", "completed_twice", "no_grace", "heads_alone", "purge_by_most",
    "other_parts", "abort_unsettled",
)  # fmt: skip
"""Controls that need many whole runs, or long ones, to be noticed."""
RARE = (
    "assumed",
    "removed by itself", "removal held back", "came back removed", "chunk corrupt", "bad_references", "overload refused",
    "adopted", "rebuilt", "kept", "bad_rows", "strays", "events settled", "full disk refused", "chunk unconfirmed",
)  # fmt: skip
"""Safeguards that a few seeds may do without; the long batch may not."""


def explain(totals: Totals) -> str:
    return "\n".join(f"seed {bad.seed}: " + "\n".join(bad.problems) for bad in totals.bad[:3])


@pytest.mark.parametrize("count", only([2], [SEEDS]))
def test_referenced_data_survives_faults_and_all_garbage_is_collected(count: int) -> None:
    """Goal (P2, P3, P5 to P8): clients put, copy, overwrite, remove and read objects and versions that share chunks.
    Meanwhile three to twelve peers join, leave and die. No object loses a byte, and in the end the owners hold exactly what
    heads and histories name, and no other peer holds anything."""
    totals = object_totals()
    for result in run_seeds(range(count), run_object_seed, ObjectOptions(coding=0.0)):
        totals.add(result)
    assert not totals.bad, explain(totals)
    assert totals.seeds == count
    if count < SEEDS:  # too few for every fault and safeguard to occur
        return
    never = [name for name in EXPECTED_SAFEGUARDS if not totals.safeguards[name] and name not in RARE]
    assert never == []
    assert sum(totals.faults[name] for name in ("peer joins", "peer drains", "peer leaves")) > 0
    assert totals.faults["peer removed"] + totals.faults["peer replaced"] > 0


@pytest.mark.soak
def test_referenced_data_survives_while_whole_machines_join_leave_and_die() -> None:
    totals = object_totals()
    for result in run_seeds(seeds(2, 40), run_object_seed, ObjectOptions(disks=2)):
        totals.add(result)
    assert not totals.bad, explain(totals)
    assert all(totals.faults[name] for name in MACHINE_FAULTS) or totals.seeds < 40


@pytest.mark.parametrize("peers", [1, 2])
def test_clusters_of_one_and_two_peers_pass_all_checks(peers: int) -> None:
    """Goal: the simulation of objects finds no problem with one and with two peers."""
    for seed in range(few(1, 4)):
        result = run_object_seed(seed, ObjectOptions(peers=peers))
        assert not result.problems, f"seed {seed}: {result.problems[:3]}"


def test_expiry_removes_old_objects_and_spares_those_that_replaced_them() -> None:
    """Goal: objects expire by lifecycle rules while clients replace them and peers die. Newer objects stay, and the chunks
    of expired ones are removed."""
    expired = 0
    for seed in range(few(1, 3)):
        world = ObjectWorld(seed, ObjectOptions(peers=3, coding=0.0, **EXPIRING))
        result = world.run()
        assert not result.problems, f"seed {seed}: {result.problems[:3]}"
        expired += sum(op.outcome == linear.OK for op in world.expiry.operations)
    assert expired


@pytest.mark.parametrize("name", only([name for name in OBJECT_CONTROLS if name not in SLOW], SLOW))
def test_a_missing_safeguard_is_caught(name: str) -> None:
    """Goal (negative controls): without the safeguard a check fails within a few seeds. With it the same seed passes."""
    control = OBJECT_CONTROLS[name]
    caught = control.hunt()
    assert caught is not None, f"nobody noticed within {control.seeds} seeds: {control.breaks}"
    assert control.run(caught[0], unsafe=False).problems == []


@pytest.mark.slow
def test_the_same_seed_gives_the_same_run_in_another_process() -> None:
    """Goal: the same seed gives the same run in another process, with and without its story."""
    told = run_object_seed(9, story=True)
    assert digests_elsewhere("tools.lab.sim.objects.world", "run_object_seed", 9) == {told.digest}


@pytest.mark.soak
def test_eight_peers_lose_no_object_and_leave_no_garbage_in_half_a_virtual_hour() -> None:
    """Goal: over half an hour with real periods no acknowledged object is lost, and no garbage is left."""
    faulty_s = seconds(180, 1800)
    result = run_object_seed(SEED, long_options(faulty_s / 3600, 8))
    assert not result.problems, result.problems[:3]
    assert result.operations > 500 * faulty_s / 1800 and result.virtual_s > faulty_s


def test_the_command_reports_a_batch() -> None:
    """Goal: `atoll sim objects` prints faults, safeguards and the verdict, and exits with 0."""
    result = CliRunner().invoke(sim, ["objects", "--seeds", str(few(1, 2)), "--jobs", "1", "--peers", "3"])
    assert result.exit_code == 0, result.output
    for words in ("every promise held", "hints delivered", "partition", "seeds a minute"):
        assert words in result.output


@pytest.mark.soak
def test_hundreds_of_seeds_pass_and_exercise_every_fault_and_safeguard() -> None:
    """Goal: hundreds of seeds pass, and every fault and safeguard occurred."""
    totals = object_totals()
    for result in run_seeds(
        seeds(3, 600, first=1000), run_object_seed, ObjectOptions(), jobs=os.cpu_count() or 1
    ):
        totals.add(result)
    assert not totals.bad, explain(totals)
    assert totals.missing() == [] or totals.seeds < 600


@pytest.mark.soak
def test_twelve_peers_lose_no_object_in_a_virtual_day() -> None:
    """Goal: over a virtual day 12 peers lose no acknowledged object."""
    faulty_s = seconds(180, 86_400)
    result = run_object_seed(SEED + 1, long_options(faulty_s / 3600))
    assert not result.problems, result.problems[:3]
    assert result.virtual_s > faulty_s and result.operations > 20_000 * faulty_s / 86_400


def test_a_cluster_that_does_not_become_clean_is_reported_although_its_rows_cannot_be_read(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: if damaged rows remain at the end, the run reports that, and does not fail at reading the versions from them."""
    monkeypatch.setattr(Ending, "differences", AsyncMock(return_value=["a damaged row"]))
    monkeypatch.setattr(Ending, "standing", AsyncMock(side_effect=Corrupt("a damaged row")))
    options = ObjectOptions(peers=3, versions=1.0, calm_s=1.0, schedule=AsyncMock())
    assert run_object_seed(1, options).problems == ["P7 not clean 1 s after the last fault: a damaged row"]


@pytest.mark.parametrize("was_asked", [True, False])
def test_a_peer_may_stop_during_the_final_reads_only_if_it_was_asked_to_leave(monkeypatch, was_asked) -> None:
    async def schedule(world: ObjectWorld) -> None:
        async def stop_and_operate(*arguments):
            if last.running:
                last.crash()
            return await operate(*arguments)

        last, operate = world.cluster.peers[-1], world.operate
        if was_asked:
            monkeypatch.setattr(Transition, "_continue_change", AsyncMock())  # as slow as on a bad line
            assert await world.nemesis.change(lambda base: drained(base, last.id, leave=True))
        world.operate = stop_and_operate

    problems = run_object_seed(1, ObjectOptions(peers=4, calm_s=1.0, schedule=schedule)).problems
    assert any("not readable" in problem for problem in problems) is not was_asked


def test_a_replacement_that_stops_just_before_it_is_admitted_again_stays_in_the_simulation() -> None:
    async def schedule(world: ObjectWorld) -> None:
        async def stop_and_change(wanted):
            cluster.peers[-1].end(Removed("its first admission was aborted"))
            world.margins.leaves(cluster.peers[-1])
            world.nemesis.change = change
            return await change(wanted)

        cluster, change = world.cluster, world.nemesis.change
        world.nemesis.change = stop_and_change
        await world.nemesis._let_go(cluster.peers[-1], "replaced", replace=True)
        assert {peer.id for peer in cluster.peers} == {member.id for member in cluster.epoch.members}
        assert not world.margins._left

    assert run_object_seed(1, ObjectOptions(peers=3, coding=1.0, schedule=schedule)).problems == []


@pytest.mark.parametrize("early", [False, True])
def test_a_long_read_may_break_off_only_after_the_grace_of_its_deleted_object(early: bool) -> None:
    async def schedule(world: ObjectWorld) -> None:
        async def read_late(store) -> None:
            found = await store.objects.find(BUCKET, b"k0")
            await store.peer.env.sleep(3 * world.options.grace_s)
            await world.read_whole(store, found)

        peer = world.cluster.peers[0]
        await world.operate("c1", peer, linear.PUT, "k0", chunks=3)
        reading = world.loop.create_task(world.ask("c2", peer, "k0", read_late))
        await asyncio.sleep(2.1 * world.options.grace_s if early else 1.0)
        if early:
            for store in world.stores.values():
                store.healing.garbage.grace_s = 0.0
        await world.operate("c1", peer, linear.DELETE, "k0")
        _, _, error = await reading
        assert error.code == "ObjectReplaced"

    problems = run_object_seed(1, ObjectOptions(peers=3, schedule=schedule)).problems
    assert [one.partition(":")[0] for one in problems] == (["P5 broken"] if early else [])
