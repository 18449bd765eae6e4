"""While status says that a machine may fail, every acknowledged chunk survives its loss. The simulator's judges check that
at each acknowledgement and deletion, and each second against the real status. `test_sim_objects.py` has the controls."""

import asyncio
from dataclasses import replace
from typing import Any

import pytest
from blake3 import blake3

from peer.replication.messages import MERGED
from ring.changes import aborted, drained, undrained
from tests.support.effort import only, seeds
from tools.lab.sim.batch import run_seeds
from tools.lab.sim.judges import linear
from tools.lab.sim.machine.bulk import BULK
from tools.lab.sim.machine.result import Result
from tools.lab.sim.objects.clients import CHUNK_BYTES
from tools.lab.sim.objects.codeschedules import Stage
from tools.lab.sim.objects.expected import object_totals
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld, Schedule, run_object_seed

SAID = "said a machine may fail"


def play(schedule: Schedule, shape: tuple[int, ...], replicas: int = 3, seed: int = 0, **more: Any) -> Result:
    options = ObjectOptions(homes=(shape, replicas), schedule=schedule, versions=0.0, calm_s=120.0)
    result = run_object_seed(seed, replace(options, **more))
    assert result.problems == []
    return result


@pytest.mark.parametrize(
    ("is_measured", "queue_s"), only([(True, 1.0)], [(True, 0.1), (False, 0.1), (False, 1.0)])
)
def test_puts_that_share_a_slow_uplink_are_acknowledged_on_two_machines(
    is_measured: bool, queue_s: float
) -> None:
    """Goal: the bytes take their time, and no put fails or is acknowledged early for that."""

    async def schedule(world: ObjectWorld) -> None:
        stage, lines = Stage(world), world.cluster.network.lines
        lines.is_measured, lines.queue_s = is_measured, queue_s
        await stage.spread()
        began_s = world.loop.time()
        puts = (stage.put(key, content) for content, key in enumerate(world.keys))
        assert set(await asyncio.gather(*puts)) == {linear.OK}
        assert world.loop.time() - began_s > len(world.keys) * (4 << 20) * 8 / 20e6

    assert play(schedule, (2, 2, 2), lines=1.0).safeguards[SAID]


@pytest.mark.soak
def test_many_seeds_on_slow_lines_pass() -> None:
    totals = object_totals()
    for result in run_seeds(seeds(2, 40), run_object_seed, ObjectOptions(lines=1.0)):
        totals.add(result)
    assert [(bad.seed, bad.problems[:2]) for bad in totals.bad] == []
    assert totals.safeguards[SAID]


@pytest.mark.slow
@pytest.mark.parametrize(("replicas", "code"), [(5, ""), (3, "4+2")])
def test_no_machine_may_fail_if_one_has_four_of_six_disks(replicas: int, code: str) -> None:
    async def schedule(world: ObjectWorld) -> None:
        stage = Stage(world)
        await stage.spread()
        await stage.stored(code)
        world.story.safeguards[SAID] = 0  # three replicas without a code allow it

    assert not play(schedule, (4, 1, 1), replicas, coding=1.0).safeguards[SAID]


@pytest.mark.parametrize("ending", only(["aborted"], ["completed"]))
def test_no_machine_may_fail_until_the_others_have_fetched_what_only_one_has(ending: str) -> None:
    """Goal: a chunk is stored while one machine owns everything. Then the table spreads it, but the bytes are slow."""

    async def schedule(world: ObjectWorld) -> None:
        stage, network = Stage(world), world.cluster.network
        await stage.spread()
        await asyncio.sleep(5.0)
        others = [peer.id for peer in stage.peers[3:]]
        network.lose(lambda sender, target, what: what == MERGED and ending == "aborted")
        assert await stage.change(lambda base: drained(base, *others))
        await asyncio.sleep(10.0)
        await stage.stored()
        network.lose(lambda sender, target, what: what == BULK)
        if ending == "aborted":
            assert await stage.change(lambda base: aborted(base) if base.kind == "joint" else base)
        else:
            assert await stage.change(lambda base: undrained(base, *others))
        await stage.spread()
        await asyncio.sleep(15.0)

    play(schedule, (3, 1, 1))


@pytest.mark.parametrize("has_room", only([False], [True]))
def test_copies_on_a_joining_machine_do_not_count_as_a_second_machine(has_room: bool) -> None:
    """Goal: the join may be aborted. The copies and the hints of that machine are gone then, and status does not know."""

    async def schedule(world: ObjectWorld) -> None:
        stage, cluster = Stage(world), world.cluster
        await stage.spread()
        new = cluster.add("new")
        cluster.network.lose(lambda sender, target, what: what == MERGED)
        new.start()
        await stage.until(lambda: new.serving)
        await asyncio.sleep(2.0)
        for peer in stage.peers[1:]:
            peer.disk.at_floor = not (has_room and peer is stage.peers[3])
        owners_of, wanted = world.stores[new.name].chunks.owners_of, {stage.peers[0].id, new.id}
        contents = (world.rng.randbytes(CHUNK_BYTES) for _ in range(1000))
        world.contents[0] = next(one for one in contents if wanted <= set(owners_of(blake3(one).digest())))
        outcome = await stage.put(through=new)
        assert await stage.change(lambda base: aborted(base) if base.kind == "joint" else base)
        world.margins.leaves(new)
        cluster.lose(new)
        await asyncio.sleep(10.0)
        assert outcome == (linear.OK if has_room else linear.FAILED), world.problems

    play(schedule, (1, 1, 2))


@pytest.mark.slow
def test_no_machine_may_fail_while_an_earlier_version_has_left_a_chunk_on_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal: the fallback's hint is committed with its copy, so status knows even if the coordinator's hints are lost."""

    async def schedule(world: ObjectWorld) -> None:
        stage = Stage(world)
        await stage.spread()
        await asyncio.sleep(5.0)
        for peer in stage.peers[3:]:
            peer.disk.at_floor = True
        monkeypatch.setattr("ring.zones.zones_needed", lambda _: 1)
        monkeypatch.setattr("peer.replication.hints.UNWRITTEN_MOST", 0)
        assert await stage.put() == linear.OK
        monkeypatch.undo()
        assert "but not for a new chunk" in world.problems.pop()
        await asyncio.sleep(20.0)

    play(schedule, (3, 1, 1))
