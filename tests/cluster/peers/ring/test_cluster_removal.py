"""Peers that die during changes of the ring. Paused workers hold a change at a known step.

Whichever peer dies, the change completes or is undone without an operator, and finally every owner holds its data.
"""

import shutil
from pathlib import Path

import pytest

from peer.storage.datadir import USE_FILE
from tests.support.cluster.ring_changes import (
    CHANGE_S,
    LATER,
    SOON,
    audit,
    check_old,
    filled,
    node_of,
    paused,
    ring_state,
    state,
    wait_settled,
    writing,
)
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import few, only
from tests.support.waiting import wait_until

OBJECTS = few(40, 100)


def kind(world: ClusterWorld) -> str:
    """The kind of the current epoch: joint or final."""
    return str(world.json_of("/v1/cluster")["epoch"]["kind"])


def test_a_peer_that_was_killed_a_moment_ago_is_removed(tmp_path: Path) -> None:
    """Goal: an operator can remove a peer that was just killed, although gossip does not know yet that it is dead."""
    with filled(tmp_path, 4, OBJECTS, first=4) as world:
        with writing(world, (0, 2, 3), 2) as writer:
            writer.wait_for(5)
            world.kill(1)
            assert world.atoll("node", "remove", "peer-2", "--confirm", "peer-2").returncode == 0
            wait_settled(world, [0, 2, 3], 3)
        check_old(world, 3, OBJECTS)
        audit(world, [0, 2, 3])


@pytest.mark.parametrize("how", only(["evicted first"], ["removed", "replaced", "without its database"]))
def test_a_dead_peer_that_an_operator_took_out_returns_only_with_approval(tmp_path: Path, how: str) -> None:
    """Goal (REJOIN-5): also if the cluster had evicted it before, and at every later start."""
    environment = SOON if how == "evicted first" else {}
    with filled(tmp_path, 5, OBJECTS, environment=environment, first=4) as world:
        others, directory = [0, 2, 3], world.place(1).directory
        world.kill(1)
        if how == "evicted first":
            wait_settled(world, others, 3)
        if how == "replaced":
            world.start(4, "--replace", "peer-2")
            world.wait_ready(4)
            others.append(4)
        else:
            assert world.atoll("node", "remove", "peer-2", "--confirm", "peer-2").returncode == 0
        if how == "without its database":
            shutil.rmtree(directory / "rows")
        wait_settled(world, others, len(others))
        epoch = world.json_of("/v1/cluster")["epoch"]
        for _ in range(2):
            world.start(1)
            wait_until(lambda: not world.running(1), "it ends", CHANGE_S)
            assert world.stop(1) == 0 and world.json_of("/v1/cluster")["epoch"] == epoch
        assert world.place(1).log.read_text().count(f"touch {directory / USE_FILE}") == 2
        (directory / USE_FILE).touch()
        world.restart(1)
        wait_settled(world, [1, *others], len(others) + 1)
        assert not (directory / USE_FILE).exists()
        check_old(world, 1, OBJECTS)


@pytest.mark.slow
@pytest.mark.parametrize("worker", ["transition", "anti-entropy"])
def test_a_peer_that_dies_while_it_leaves_is_still_removed(tmp_path: Path, worker: str) -> None:
    """Goal: a peer that dies while it leaves is removed, whether it dies in the joint epoch or while the others fetch its
    chunks. Started again it exits, as it was told to leave. With approval it joins under a new id."""
    with filled(tmp_path, 4, OBJECTS, first=4) as world:
        old = node_of(world, "peer-2")["id"]
        with paused(world, worker, "peer-1", "peer-3", "peer-4"):
            assert world.atoll("node", "remove", "peer-2", "--confirm", "peer-2").returncode == 0
            wanted = "joint" if worker == "transition" else "final"
            wait_until(lambda: kind(world) == wanted, f"the ring is {wanted}", CHANGE_S)
            wait_until(
                lambda: world.json_of("/v1/cluster", peer=1)["epoch"]["kind"] == wanted, "it knows", CHANGE_S
            )
            assert ring_state(world, "peer-2") == "leaving"
            world.kill(1)
            wait_until(lambda: state(world, "peer-2") == "dead", "peer-2 is known to be dead", CHANGE_S)
        wait_settled(world, [0, 2, 3], 3)
        check_old(world, 3, OBJECTS)
        audit(world, [0, 2, 3])
        world.start(1)
        wait_until(lambda: not world.running(1), "it ends as it was asked to", CHANGE_S)
        assert world.stop(1) == 0
        (world.place(1).directory / USE_FILE).touch()
        world.restart(1)
        wait_settled(world, [0, 1, 2, 3], 4)
        assert node_of(world, "peer-2")["id"] != old
        audit(world, [0, 1, 2, 3])


@pytest.mark.parametrize("instead", only([False], [True]))
def test_a_join_is_undone_if_the_joining_peer_dies(tmp_path: Path, instead: bool) -> None:
    """Goal: if a peer dies while it joins or replaces a dead one, its join is undone automatically. The peer that then
    returns becomes a member."""
    with filled(tmp_path, 4, OBJECTS, environment=SOON) as world:
        if instead:
            world.kill(1)
            wait_until(lambda: state(world, "peer-2") == "dead", "peer-2 is known to be dead", CHANGE_S)
        with paused(world, "transition", "peer-3"), writing(world, (0, 2), 0) as writer:
            world.start(3, *(("--replace", "peer-2") if instead else ()))
            world.wait_ready(3)
            wait_until(lambda: kind(world) == "joint", "the first peer knows of it", CHANGE_S)
            world.kill(3)
            writer.wait_for(5)
            wait_until(lambda: kind(world) == "final", "it is given up", CHANGE_S)
        names = {node["name"] for node in world.json_of("/v1/cluster/nodes")["nodes"]}
        assert names == {"peer-1", "peer-2", "peer-3"}
        back = 1 if instead else 3
        world.start(back)
        world.wait_ready(back)
        there = [0, 1, 2] if instead else [0, 1, 2, 3]
        wait_settled(world, there, len(there))
        check_old(world, back, OBJECTS)
        audit(world, there)


@pytest.mark.slow
def test_adding_replicas_is_refused_or_undone_without_enough_live_peers(tmp_path: Path) -> None:
    """Goal: four replicas are refused while one of four peers is dead, and the message says which one to start. If a peer
    dies during the change, the change is undone, that peer is removed, and three replicas remain."""
    with filled(tmp_path, 4, OBJECTS, environment=LATER, first=4) as world:
        world.kill(3)
        wait_until(lambda: state(world, "peer-4") == "dead", "peer-4 is known to be dead", CHANGE_S)
        refused = world.atoll("ring", "set-replicas", "4", "--yes")
        assert refused.returncode == 6 and "start peer-4" in refused.stderr
        world.restart(3)
        wait_settled(world, [0, 1, 2, 3], 4)
        with paused(world, "transition", "peer-1"):
            assert world.atoll("ring", "set-replicas", "4", "--yes").returncode == 0
            assert kind(world) == "joint"
            world.kill(3)
        wait_settled(world, [0, 1, 2], 3)
        assert world.json_of("/v1/cluster")["replicas"] == 3
        check_old(world, 1, OBJECTS)
        audit(world, [0, 1, 2])


def test_listings_work_while_the_removal_of_a_dead_peer_is_paused(tmp_path: Path) -> None:
    """Goal (WORK-3): new owners answer for their partitions, although they merge nothing."""
    with filled(tmp_path, 4, OBJECTS, first=4) as world, world.client(0, pin=True) as client:
        (bucket,) = (one.name for one in client.buckets())
        with paused(world, "transition", "peer-1", "peer-3", "peer-4"):
            world.kill(1)
            assert world.atoll("node", "remove", "peer-2", "--confirm", "peer-2").returncode == 0
            wait_until(lambda: kind(world) == "joint", "the removal begins", CHANGE_S)
            wait_until(lambda: world.atoll("ls", "-r", bucket).returncode == 0, "it is listed", 30)
            assert kind(world) == "joint"
