"""With one or two replicas, a peer that is restored from a snapshot has no majority to copy from (REJOIN-2).

The tests follow the advice of status to its end.
"""

import re
import shlex
import shutil
from pathlib import Path
from typing import Any

import pytest

from atoll.client import Client
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.ring_changes import node_of, wait_settled
from tests.support.cluster.tools import content
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.waiting import wait_until

FILES = {str(number): content(number, 200_000) for number in range(30)}
HASTY = {"ATOLL_GARBAGE_AFTER": "1s", "ATOLL_ERASE_AFTER": "1s"}
WAIT_S = 90.0


def fill(client: Client) -> None:
    with client:
        client.create_bucket("kept")
        for key, data in FILES.items():
            client.put("kept", key, data)


def roll_back(world: ClusterWorld, snapshot: Path) -> None:
    """Leave peer-2 stopped, on a copy that lacks its last start."""
    disk = world.place(1).directory
    world.stop(1)
    shutil.copytree(disk, snapshot)
    world.restart(1)
    world.stop(1)
    shutil.rmtree(disk)
    snapshot.rename(disk)


def commands_in(text: str) -> list[list[str]]:
    return [shlex.split(command) for command in re.findall("`(.*?)`", text)]


def advised(server: Any) -> list[list[str]]:
    """Wait until status advises an export and an override, and nothing else. Return these commands."""
    remedies: set[str] = set()

    def is_advised() -> bool:
        try:
            reasons = server.json_of("/v1/cluster").get("reasons", ())
        except OSError:  # it is still starting
            return False
        remedies.clear()
        remedies.update(
            r.get("remedy", "") for r in reasons if r["code"] in ("no_quorum", "rolled_back", "peer_down")
        )
        return len(remedies) == 1 and bool(re.search("recover export.*recover epoch", min(remedies)))

    wait_until(is_advised, "status advises an export", WAIT_S)
    return [command[1:] for command in commands_in(min(remedies)) if "recover" in command]


def notes(server: Any) -> list[str]:
    found = server.json_of("/v1/cluster").get("notes", ())
    return [note["message"] for note in found if note["code"] == "former_database"]


def check_export(world: Any, command: list[str], more: list[Path], out: Path) -> None:
    named = " ".join(command).replace("--data DIR", "").split()[:-1]
    ran = world.atoll(*named, *(f"--data={path}" for path in more), str(out))
    assert ran.returncode == 0, ran
    assert {file.name: file.read_bytes() for file in (out / "kept").iterdir()} == FILES


def storage(world: ClusterWorld, peer: int) -> Any:
    return world.json_of("/v1/cluster/nodes/self", peer=peer)["storage"]


def allocated(disk: Path) -> int:
    return sum(file.stat().st_blocks * 512 for file in disk.glob("segments/*.seg"))


def force_ring(world: ClusterWorld, command: list[str]) -> None:
    ran = world.atoll(*(str(world.place(0).directory) if word == "DIR" else word for word in command))
    assert ran.returncode == 0, ran
    world.start_again()
    wait_settled(world, [0, 1, 2], 3)


def commands_of_note(server: Any) -> list[list[str]]:
    wait_until(lambda: notes(server), "status names the former database", WAIT_S)
    assert server.json_of("/v1/cluster")["summary"]["answers"][1]["answer"] == "Perhaps"
    return commands_in(*notes(server))


def test_status_leads_from_a_snapshot_to_all_files_and_a_working_cluster(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "cluster", replicas=1) as world:
        disks = [place.directory for place in world.layout.places]
        fill(world.client())
        former = node_of(world, "peer-2")["id"]
        roll_back(world, tmp_path / "snapshot")
        world.start(1)
        export, recover = advised(world)
        wait_until(lambda: "lost their majority" in world.place(1).log.read_text(), "it is refused")
        assert node_of(world, "peer-2")["id"] == former and not (disks[1] / "rows/lost").exists()
        assert "peers that are down" not in world.atoll("status").stdout
        world.kill_all()
        check_export(world, export, disks, tmp_path / "before")
        force_ring(world, recover)
        export, _ = commands_of_note(world)
        world.kill_all()
        check_export(world, export[1:], [disks[0], disks[2]], tmp_path / "after")


@pytest.mark.slow
@pytest.mark.parametrize("removed", ["while it runs", "while it is stopped"])
def test_chunks_stay_until_the_former_database_is_removed(tmp_path: Path, removed: str) -> None:
    with ClusterWorld(tmp_path / "cluster", replicas=2, environment=HASTY) as world:
        disks = [place.directory for place in world.layout.places]
        fill(world.client())
        roll_back(world, tmp_path / "snapshot")
        world.start(1)
        _, recover = advised(world)
        world.kill_all()
        held = sum(
            data[:64] in file.read_bytes()
            for file in disks[1].glob("segments/*.seg")
            for data in FILES.values()
        )
        force_ring(world, recover)
        with world.client() as client:
            for key in FILES:
                client.delete("kept", key)
        wait_until(lambda: not storage(world, 1)["live_bytes"], "no row names its chunks", WAIT_S)
        _, (_, _, *folders) = commands_of_note(world)
        world.restart(1)
        wait_until(lambda: storage(world, 1)["dying_bytes"] and notes(world), "it finds them again", WAIT_S)
        world.stop(1)  # a stop punches all that it may
        assert held and allocated(disks[1]) >= held * 200_000
        if removed == "while it runs":
            world.restart(1)
            wait_until(lambda: notes(world), "the note is back")
        for folder in folders:
            shutil.rmtree(folder)
        world.start_again()
        wait_until(lambda: allocated(disks[1]) < 200_000 and not notes(world), "the space is free", WAIT_S)


@pytest.mark.slow
def test_a_peer_without_a_database_waits_for_the_override_and_keeps_nothing(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "cluster", replicas=2) as world:
        fill(world.client())
        world.kill(1)
        for file in world.place(1).directory.glob("rows/atoll.db*"):
            file.unlink()
        world.start(1)
        _, recover = advised(world)
        world.kill_all()
        force_ring(world, recover)
        with world.client() as client:
            assert {key: client.get("kept", key).read() for key in FILES} == FILES
        assert not notes(world)


@pytest.mark.slow
def test_fragments_stay_with_the_former_database(tmp_path: Path) -> None:
    """An erasure code needs three replicas, so two peers are declared lost. Both keep a database."""
    with ClusterWorld(tmp_path / "cluster", environment=HASTY) as world:
        disks = [place.directory for place in world.layout.places]
        world.set_code("2+1")
        wait_settled(world, [0, 1, 2], 3)
        world.stop(0)
        shutil.copytree(disks[0], tmp_path / "empty")
        world.restart(0)
        fill(world.client())
        world.kill_all()
        shutil.rmtree(disks[0])
        (tmp_path / "empty").rename(disks[0])  # the survivor knows none of the files
        lost = ["--lost", "peer-2", "--lost", "peer-3", "--accept-data-loss"]
        assert world.atoll("recover", "epoch", "--data", str(disks[0]), *lost).returncode == 0
        # A peer that meets a joint ring starts under its former id, and would expose the survivor as an old copy.
        for peer in range(3):
            world.restart(peer)
            wait_until(lambda: world.json_of("/v1/cluster")["epoch"]["kind"] == "final", "the join has ended")
        wait_until(lambda: len(notes(world)) == 2, "status names both databases", WAIT_S)
        for peer in (1, 2):
            wait_until(lambda peer=peer: storage(world, peer)["dying_bytes"], "they are garbage", WAIT_S)
        export, _ = commands_in(min(notes(world)))  # that of peer-2
        for peer in range(3):
            world.stop(peer)
        check_export(world, export[1:], [disks[0], disks[2]], tmp_path / "out")


@pytest.mark.slow
@pytest.mark.parametrize("replicas", ["1", "2"])
def test_machines_get_the_same_advice(tmp_path: Path, replicas: str) -> None:
    with MachineWorld(tmp_path / "cluster", 3, options=[*FEW, "--replicas", replicas]) as world:
        first, second, _ = world.machines
        disks = [machine.disks[0] for machine in world.machines]
        fill(world.client())
        second.stop()
        shutil.copytree(disks[1], tmp_path / "snapshot")
        second.start().wait_ready().stop()
        shutil.rmtree(disks[1])
        (tmp_path / "snapshot").rename(disks[1])
        second.start()
        export, recover = advised(first)
        for machine in world.machines:
            machine.stop()
        check_export(world, export, disks, tmp_path / "before")
        assert world.atoll(*recover).returncode == 0
        for machine in world.machines:
            machine.start()
        first.wait_ready()
        _, (_, _, folder) = commands_of_note(first)
        shutil.rmtree(folder)
        wait_until(lambda: not notes(first), "the note ends")
