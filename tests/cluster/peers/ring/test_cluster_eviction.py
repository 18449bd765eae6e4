"""Automatic removal on real peers: a peer that stays dead is removed, its data are copied, and it can join again."""

import signal
from pathlib import Path

import pytest

from tests.support.cluster.ring_changes import (
    CHANGE_S,
    LATER,
    SOON,
    audit,
    check_old,
    filled,
    node_of,
    state,
    wait_settled,
    writing,
)
from tests.support.cluster.world import READY_S, ClusterWorld
from tests.support.waiting import wait_until
from tools.dev.layout import last_words


def reasons(world: ClusterWorld) -> str:
    """The messages of all reasons that peer 0 gives for its verdict."""
    return " / ".join(reason["message"] for reason in world.json_of("/v1/cluster")["reasons"])


def test_a_dead_peer_is_removed_automatically(tmp_path: Path) -> None:
    """Goal: a peer killed under load is removed automatically, after `status` announced it. The cluster is healthy again,
    and everything can be read with any further peer killed. When the removed peer returns, it joins under a new id."""
    with filled(tmp_path, 4, environment=LATER, first=4) as world:
        old = node_of(world, "peer-2")["id"]
        with writing(world, (0, 2, 3), 2) as writer:
            writer.wait_for(5)
            world.kill(1)
            wait_until(lambda: "it is removed after 12 s" in reasons(world), "status says when", CHANGE_S)
            wait_settled(world, [0, 2, 3], 3)
        audit(world, [0, 2, 3])
        logs = "".join(world.place(number).log.read_text() for number in (0, 2, 3))
        assert "removing peer-2" in logs
        for victim, reader in ((0, 2), (2, 3), (3, 0)):
            world.kill(victim)
            check_old(world, reader)
            world.restart(victim)
        world.restart(1)
        wait_settled(world, [0, 1, 2, 3], 4)
        assert node_of(world, "peer-2")["id"] != old
        check_old(world, 1)
        audit(world, [0, 1, 2, 3])


@pytest.mark.slow
def test_a_join_blocked_by_a_dead_peer_completes_without_an_operator(tmp_path: Path) -> None:
    """Goal: a dead peer is not removed while too few would be left, and `status` says so. When a fourth peer joins, the
    change first waits for the dead one, and is then repeated without it."""
    with filled(tmp_path, 4, environment=SOON) as world:
        world.kill(1)
        wait_until(lambda: state(world, "peer-2") == "dead", "peer-2 is known to be dead", CHANGE_S)
        wait_until(lambda: "2 peers would be left for 3 replicas" in reasons(world), "it says why", CHANGE_S)
        workers = world.atoll("repair", "status")
        assert "eviction" in workers.stdout and "2 peers would be left" in workers.stdout
        world.start(3)
        world.wait_ready(3)
        with writing(world, (0, 2), 3) as writer:
            writer.wait_for(5)
            wait_settled(world, [0, 2, 3], 3)
        check_old(world, 3)
        audit(world, [0, 2, 3])


@pytest.mark.slow
def test_a_peer_removed_while_frozen_rejoins_without_a_restart(tmp_path: Path) -> None:
    """Goal: a peer that is frozen until it is removed joins again under a new id when it goes on, without a restart."""
    with filled(tmp_path, 4, environment=SOON, first=4) as world:
        old = node_of(world, "peer-2")["id"]
        world.signal(1, signal.SIGSTOP)
        with writing(world, (0, 2, 3), 2) as writer:
            writer.wait_for(5)
            wait_settled(world, [0, 2, 3], 3)
        world.signal(1, signal.SIGCONT)
        wait_until(lambda: node_of(world, "peer-2").get("id", old) != old, "it is back", CHANGE_S)
        world.wait_ready(1)
        wait_settled(world, [0, 1, 2, 3], 4)
        check_old(world, 1)
        audit(world, [0, 1, 2, 3])


def test_a_dead_peer_is_replaced_by_a_new_one(tmp_path: Path) -> None:
    """Goal: `--replace` puts a new peer into the place of a dead one with a single change of the ring. It is refused for a
    living or unknown peer, and then changes nothing."""
    with filled(tmp_path, 4) as world:
        for name, why in (("peer-2", "peer-2 is alive"), ("peer-7", "no peer 'peer-7' to replace")):
            world.start(3, "--replace", name)
            wait_until(lambda: not world.running(3), "the new peer ends", READY_S)
            assert why in " / ".join(last_words(world.place(3), 5))
            wait_until(lambda: world.json_of("/v1/cluster")["verdict"] == "healthy", "nothing has changed")
        before = world.json_of("/v1/cluster")["epoch"]["number"]
        world.kill(1)
        with writing(world, (0, 2), 3) as writer:
            world.start(3, "--replace", "peer-2")
            world.wait_ready(3)
            writer.wait_for(5)
            wait_settled(world, [0, 2, 3], 3)
        ring = [one for one in world.json_of("/v1/cluster/epochs")["epochs"] if one["number"] > before]
        joint = [sorted(one["members"]) for one in ring if one["kind"] == "joint"]
        assert joint == [["peer-1", "peer-3", "peer-4"]]
        check_old(world, 3)
        audit(world, [0, 2, 3])
