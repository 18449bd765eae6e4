"""P6 on real peers: the ring changes while clients work. Afterwards every owner holds its data, and no other peer holds its
rows.

Each test ends by reading the data directories and not the API: the rows and chunks of each partition must be on all of its
owners, and the rows on no other peer.
"""

import time
from pathlib import Path

import pytest

from peer.replication.healing.transition import IDLE_S
from tests.support.cluster.ring_changes import (
    BUCKET,
    CHANGE_S,
    LARGE,
    SMALL,
    audit,
    check_old,
    filled,
    held,
    node_of,
    paused,
    ring_state,
    state,
    wait_settled,
    writing,
)
from tests.support.cluster.tools import content
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until


def test_a_peer_joins_a_filled_cluster_under_load(tmp_path: Path) -> None:
    """Goal: a fourth peer joins while clients write. No write fails, all objects can be read, and each peer owns an equal
    share."""
    with filled(tmp_path, 4) as world:
        with writing(world, (0, 1, 2), 3) as writer:
            writer.wait_for(20)
            world.start(3)
            world.wait_ready(3)
            wait_settled(world, [0, 1, 2, 3], 4)
            writer.wait_for(20)
        check_old(world, 3)
        audit(world, [0, 1, 2, 3])
        nodes = world.json_of("/v1/cluster/nodes", peer=3)["nodes"]
        assert [node["partitions"] for node in nodes] == [192] * 4


def test_draining_undraining_and_removing_a_peer_under_load_loses_no_data(tmp_path: Path) -> None:
    """Goal: under load, a peer is drained, made active again, and removed. It then exits with 0, and no data are lost."""
    with filled(tmp_path, 4, first=4) as world:
        plan = world.call("POST", "/v1/cluster/nodes/peer-2/drain?plan=true").json
        assert (plan["applied"], plan["partitions"]) == (False, 192) and plan["bytes"] > 0
        with writing(world, (0, 2, 3), 2):
            assert world.atoll("node", "drain", "peer-2", "--yes").returncode == 0
            wait_until(lambda: ring_state(world, "peer-2") == "drained", "peer-2 is drained", CHANGE_S)
            audit(world, [0, 2, 3])
            assert world.atoll("node", "undrain", "peer-2", "--yes").returncode == 0
            wait_until(lambda: ring_state(world, "peer-2") == "active", "peer-2 is active again", CHANGE_S)
            wait_settled(world, [0, 1, 2, 3], 4)
            refused = world.atoll("node", "remove", "peer-2", "--yes")
            assert refused.returncode == 6 and "--confirm peer-2" in refused.stderr
            assert world.atoll("node", "remove", "peer-2", "--confirm", "peer-2").returncode == 0
            wait_until(lambda: not world.running(1), "the removed peer ends", CHANGE_S)
            history = world.atoll("ring", "history").stdout
            assert history.count("peer-2:draining") == history.count("peer-2:leaving") == 1
            assert world.stop(1) == 0  # so that systemd's Restart=on-failure does not start it again
            logged = world.place(1).log.read_text()
            assert "INFO atoll.peer this peer was removed from the ring" in logged and " ERROR " not in logged
            wait_settled(world, [0, 2, 3], 3)
        check_old(world, 0)
        audit(world, [0, 2, 3])
        few = world.call("POST", "/v1/cluster/nodes/peer-1/drain")
        assert (few.status, few.code) == (409, "TooFewPeers")


@pytest.mark.slow
def test_a_keeper_of_hints_leaves_only_when_they_are_delivered(tmp_path: Path) -> None:
    """Schedule 9 (a hint holder drains): an operator removes a peer that keeps hints for another one, which lives but does
    not fetch them. The peer stays until the other one has fetched the hints, and then leaves."""
    with filled(tmp_path, 4, first=4) as world:
        assert world.atoll("repair", "pause", "hints", "--node", "peer-2").returncode == 0
        world.kill(1)
        with world.client(0, pin=True) as client:
            for number in range(40):
                client.put(BUCKET, f"missed/{number}", content(number, LARGE if number % 10 == 0 else SMALL))
        wait_until(lambda: keeps(world, "peer-1") > 0, "hints are kept", CHANGE_S)
        world.restart(1)
        wait_until(lambda: state(world, "peer-2") == "alive", "peer-2 is back", CHANGE_S)
        assert world.atoll("node", "remove", "peer-1", "--confirm", "peer-1", peer=2).returncode == 0
        wait_until(lambda: moved(world) == {"changes_missed", "leaving"}, "all else is done", CHANGE_S)
        until_s = uptime_s(world, 2) + 3 * IDLE_S
        wait_until(lambda: uptime_s(world, 2) > until_s, "those who would let it go have looked again")
        assert world.running(0) and keeps(world, "peer-1") > 0
        assert world.atoll("repair", "resume", "hints", "--node", "peer-2", peer=2).returncode == 0
        wait_until(lambda: not world.running(0), "the keeper leaves", CHANGE_S)
        wait_settled(world, [1, 2, 3], 3)
        with world.client(1, pin=True) as client:
            for number in range(40):
                expected = content(number, LARGE if number % 10 == 0 else SMALL)
                assert client.get(BUCKET, f"missed/{number}").read() == expected
        audit(world, [1, 2, 3])


def keeps(world: ClusterWorld, name: str) -> int:
    """The number of hints that a peer keeps for others."""
    workers = world.json_of("/v1/cluster/workers", peer=2)["workers"]
    return sum(
        int(one["queue"]) for one in workers if one["worker"] == "hints" and one["node"]["name"] == name
    )


def moved(world: ClusterWorld) -> set[str]:
    """The codes of all reasons for the verdict, or "joint" during a change of the ring."""
    told = world.json_of("/v1/cluster", peer=2)
    return {reason["code"] for reason in told["reasons"]} if told["epoch"]["kind"] == "final" else {"joint"}


def uptime_s(world: ClusterWorld, peer: int) -> float:
    return float(world.json_of("/v1/cluster", peer=peer)["peer"]["uptime_s"])


@pytest.mark.slow
def test_a_dead_peer_removed_by_an_operator_rejoins_under_a_new_id(tmp_path: Path) -> None:
    """Goal: a dead peer is removed, and its data are copied to the others. With approval, it joins under a new id."""
    with filled(tmp_path, 4, first=4) as world:
        old = node_of(world, "peer-2")["id"]
        world.kill(1)
        wait_until(lambda: state(world, "peer-2") == "dead", "peer-2 is known to be dead", CHANGE_S)
        with writing(world, (0, 2, 3), 2) as writer:
            writer.wait_for(5)
            assert world.atoll("node", "remove", "peer-2", "--confirm", "peer-2").returncode == 0
            wait_settled(world, [0, 2, 3], 3)
        check_old(world, 3)
        audit(world, [0, 2, 3])
        (world.place(1).directory / "use-this-disk").touch()
        world.restart(1)
        wait_settled(world, [0, 1, 2, 3], 4)
        assert node_of(world, "peer-2")["id"] != old
        check_old(world, 1)
        audit(world, [0, 1, 2, 3])


@pytest.mark.slow
def test_a_replaced_peer_returns_by_replacing_its_dead_successor(tmp_path: Path) -> None:
    """Goal: the advice works that an approved peer gets if a member at another address has its name."""
    with filled(tmp_path, 4) as world:
        world.kill(1)
        world.start(3, "--name", "peer-2", "--replace", "peer-2")
        world.wait_ready(3)
        wait_settled(world, [0, 2, 3], 3)
        world.kill(3)
        approval = world.place(1).directory / "use-this-disk"
        approval.touch()
        world.start(1)
        wait_until(lambda: not world.running(1), "it is refused", CHANGE_S)
        assert "--replace peer-2" in world.place(1).log.read_text()
        approval.touch()  # each start uses it up
        world.start(1, "--replace", "peer-2", "--join", f"127.0.0.1:{world.place(0).peer_port}")
        world.wait_ready(1)
        wait_settled(world, [0, 1, 2], 3)
        check_old(world, 1)
        audit(world, [0, 1, 2])


@pytest.mark.slow
def test_a_join_completes_once_an_operator_removes_a_dead_peer(tmp_path: Path) -> None:
    """Goal: the join of a new peer waits for a dead one until an operator removes that one. Then all data are on their
    owners."""
    with filled(tmp_path, 4) as world:
        world.kill(1)
        wait_until(lambda: state(world, "peer-2") == "dead", "peer-2 is known to be dead", CHANGE_S)
        world.start(3)
        world.wait_ready(3)
        with writing(world, (0, 2), 3) as writer:
            writer.wait_for(5)
            assert world.atoll("node", "remove", "peer-2", "--confirm", "peer-2").returncode == 0
            wait_settled(world, [0, 2, 3], 3)
        check_old(world, 3)
        audit(world, [0, 2, 3])


@pytest.mark.slow
def test_a_join_completes_although_each_peer_is_killed_in_the_joint_epoch(tmp_path: Path) -> None:
    """Goal: a fourth peer joins under load, and the change is held in the joint epoch. The proposer, the joining peer and
    two owners are killed and restarted one after the other. The change completes, and no data are lost."""
    with filled(tmp_path, 4) as world:
        with writing(world, (0, 1, 2), 3) as writer:
            with paused(world, "transition", "peer-3"):
                world.start(3)
                world.wait_ready(3)
                wait_until(lambda: world.json_of("/v1/cluster")["epoch"]["kind"] == "joint", "all know of it")
                joint = world.json_of("/v1/cluster")["epoch"]
                for victim in (0, 3, 1, 2):
                    world.kill(victim)
                    writer.wait_for(2)
                    world.restart(victim)
                    wait_until(
                        lambda victim=victim: world.json_of("/v1/cluster", peer=victim)["epoch"] == joint,
                        "it goes on",
                    )
            wait_settled(world, [0, 1, 2, 3], 4)
        check_old(world, 1)
        audit(world, [0, 1, 2, 3])


@pytest.mark.slow
def test_a_removed_holder_stays_until_it_has_handed_over_its_fragments(tmp_path: Path) -> None:
    """Goal (FRAG-7, SEAT-5): afterwards the three others have every fragment, and any two of them serve all objects."""
    large = {f"large/{number}": content(number, 600_000) for number in range(24)}
    with filled(tmp_path, 4, objects=0, first=4) as world:
        world.set_code("2+1")
        with world.client(0) as client:
            for key, data in large.items():
                client.put(BUCKET, key, data)
        with paused(world, "coder", "peer-2"):
            assert world.atoll("node", "remove", "peer-2", "--confirm", "peer-2").returncode == 0
            wait_until(lambda: world.json_of("/v1/cluster")["epoch"]["kind"] == "final", "final", CHANGE_S)
            time.sleep(4 * IDLE_S)  # time for a removal that must not happen
            assert node_of(world, "peer-2") and held(world, 1, "fragments")
        wait_until(lambda: not world.running(1), "the removed peer ends", CHANGE_S)
        assert not held(world, 1, "fragments")
        wait_settled(world, [0, 2, 3], 3)
        assert [sum(map(len, held(world, peer, "fragments").values())) for peer in (0, 2, 3)] == [24] * 3
        world.kill(3)
        with world.client(0, pin=True) as client:
            assert {key: client.get(BUCKET, key).read() for key in large} == large
