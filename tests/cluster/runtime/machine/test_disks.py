"""`atoll serve` and its disks: what an operator does to them, with the commands that `status` prints."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import Full
from peer.runtime.machine.mount_monitor import MountMonitor
from peer.runtime.machine.mounts import has_own_file_system, location_of, shares_disk
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.loop_disks import DISK_BYTES, Shelf, btrfs_partitions, cut_off
from tests.support.released.earlier import earlier_code
from tests.support.waiting import wait_until

OBJECT = "/v1/buckets/kept/objects/a"
BODY = bytes(range(256)) * 1000
HEALS_S = 180.0


@pytest.fixture
def shelf(tmp_path: Path) -> Iterator[Shelf]:
    with Shelf(tmp_path) as made:
        yield made


def store(machine: Machine) -> None:
    assert machine.call("PUT", "/v1/buckets/kept").status == 201
    assert machine.call("PUT", OBJECT, BODY).status == 200


def members(machine: Machine) -> dict[str, str]:
    return {one["name"]: one["id"] for one in (machine.json_of("/v1/cluster/nodes") or {}).get("nodes", ())}


def said(machine: Machine, code: str, words: str = "") -> Any:
    """Wait until the status has a reason or warning with this code and these words, and return it."""
    found: list[Any] = []

    def is_said() -> bool:
        told = machine.json_of("/v1/cluster") or {}
        every = (*told.get("reasons", ()), *told.get("warnings", ()))
        found[:] = [one for one in every if one["code"] == code and words in one["message"]]
        return bool(found)

    wait_until(is_said, f"status says {code} {words}", HEALS_S)
    return found[0]


def obey(reason: Any) -> None:
    """Run the remedy's command that accepts the directory."""
    (command,) = (one for one in re.findall("`([^`]+)`", reason["remedy"]) if "touch " in one)
    subprocess.run(command, shell=True, check=True)


def is_replaced(machine: Machine, before: dict[str, str], name: str) -> bool:
    now = members(machine)
    return now.keys() == before.keys() and [one for one in now if now[one] != before[one]] == [name]


def test_a_removed_disk_stays_out_until_the_operator_says_otherwise(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=2, start=False) as world:
        machine = world.machines[0]
        machine.options += ["--replicas", "1"]
        machine.start()
        world.wait_healthy()
        store(machine)
        before = members(machine)
        assert world.atoll("node", "remove", "m1-disk1", "--confirm", "m1-disk1").returncode == 0
        wait_until(
            lambda: "m1-disk1 was removed or replaced on request" in machine.log, "it has left", HEALS_S
        )
        assert machine.stop() == 0 and "`atoll peer`" not in machine.log
        machine.start()
        world.wait_healthy(peers=1)
        assert (
            machine.log.count("was removed or replaced on request") == 2
            and not (machine.disks[0] / "peer.pid").exists()
        )
        assert machine.call("GET", OBJECT).body == BODY
        (machine.disks[0] / "use-this-disk").touch()
        world.wait_healthy()
        assert is_replaced(machine, before, "m1-disk1") and machine.call("GET", OBJECT).body == BODY


@pytest.mark.slow
@pytest.mark.parametrize("removed", [False, True])
def test_an_emptied_directory_replaces_its_peer_after_the_printed_command(
    tmp_path: Path, removed: bool
) -> None:
    """Goal: also if the dead member is no longer in the ring."""
    with MachineWorld(tmp_path / "with space", disks=4) as world:
        machine = world.machines[0]
        store(machine)
        before = members(machine)
        assert machine.stop() == 0
        shutil.rmtree(machine.disks[0])
        machine.start().wait_ready()
        reason = said(machine, "disk_waiting", "it is empty where m1-disk1 was")
        assert not machine.disks[0].exists()
        if removed:
            wait_until(
                lambda: world.atoll("node", "remove", "m1-disk1", "--confirm", "m1-disk1").returncode == 0,
                "it is removed",
            )
            world.wait_healthy(peers=3)
        obey(reason)
        wait_until(lambda: is_replaced(machine, before, "m1-disk1"), "it is replaced", HEALS_S)
        world.wait_healthy()
        assert machine.call("GET", OBJECT).body == BODY


@pytest.mark.slow
def test_directories_of_earlier_peers_are_served_together_and_go_back(tmp_path: Path) -> None:
    code = earlier_code(tmp_path / "code")
    with ClusterWorld(tmp_path / "peers", code=code) as peers, MachineWorld(tmp_path, start=False) as world:
        assert peers.call("PUT", "/v1/buckets/kept").status == 201
        assert peers.call("PUT", OBJECT, BODY).status == 200
        ring = peers.json_of("/v1/cluster/ring")["members"]
        peers.kill_all()
        machine = world.machines[0]
        machine.disks, machine.options = [peers.place(index).directory for index in (2, 0, 1)], []
        machine.port = peers.place(0).api_port - 1
        for name in ("ATOLL_ROOT_ACCESS_KEY", "ATOLL_ROOT_SECRET_KEY"):  # those peers have made their own
            del machine.environment[name]
        machine.start().wait_ready()
        peers.forget_connections()
        assert peers.call("GET", OBJECT).body == BODY
        wait_until(lambda: peers.json_of("/v1/cluster")["verdict"] == "healthy", "healthy", HEALS_S)
        assert machine.stop() == 0
        for index in range(3):
            kept = (peers.place(index).directory / "peer.json").read_text()
            assert f'"api_port": {peers.place(index).api_port},' in kept
        peers.start_again()
        assert peers.call("GET", OBJECT, peer=2).body == BODY
        assert peers.json_of("/v1/cluster/ring")["members"] == ring


def test_a_failed_disk_starts_on_a_new_mount_and_a_small_one_replaces_it_on_request(
    tmp_path: Path, shelf: Shelf
) -> None:
    with MachineWorld(tmp_path, disks=3, start=False) as world:
        machine = world.machines[0]
        machine.options.remove("--trial")
        for disk in machine.disks:
            shelf.new(disk)
        machine.start()
        world.wait_healthy()
        store(machine)
        disk, before, pid = machine.disks[1], members(machine), machine.peer_pid(1)

        def is_put() -> bool:
            with suppress(ConnectionError):  # the peer of the failed disk may get the request, and end
                return machine.call("PUT", OBJECT, BODY).status == 200
            return False

        def fail() -> None:
            cut_off(disk)
            wait_until(is_put, "a put")

        fail()
        said(machine, "disk_failed", str(disk))
        assert not Path(f"/proc/{pid}").exists()
        assert "is damaged" not in machine.log and "cluster.key" not in machine.log
        machine.kill()
        machine.start().wait_ready()
        said(machine, "disk_failed", str(disk))
        shelf.remount(disk)
        world.wait_healthy()
        assert members(machine) == before

        fail()
        said(machine, "disk_failed", str(disk))
        shelf.unmount(disk)
        shelf.new(disk, DISK_BYTES // 2)
        obey(said(machine, "disk_waiting", "of that disk's size"))
        wait_until(lambda: is_replaced(machine, before, "m1-disk2"), "it is replaced", HEALS_S)
        world.wait_healthy()
        assert machine.call("GET", OBJECT).body == BODY


def test_a_machine_without_any_disk_founds_nothing_and_starts_when_they_come(
    tmp_path: Path, shelf: Shelf
) -> None:
    """Goal (DISK-3). Its rows are on a disk of their own, which comes last."""
    with MachineWorld(
        tmp_path, environment={"STATE_DIRECTORY": str(tmp_path / "state")}, start=False
    ) as world:
        machine = world.machines[0]
        points = (machine.disks[0], machine.new_disk(2))
        machine.options += ["--rows", str(points[1])]
        for point in points:
            shelf.new(point)
        machine.start()
        world.wait_healthy()
        store(machine)
        assert machine.stop() == 0 and list(points[1].glob("m1-disk1.*/atoll.db"))
        images = [*map(shelf.unmount, points)]
        machine.start()
        wait_until(lambda: "no disk is mounted there" in machine.log, "it says so")
        assert not any(points[0].iterdir())
        shelf.mount(images[0], points[0])
        wait_until(lambda: "its rows are missing" in machine.log, "it says so")
        (points[0] / "use-this-disk").touch()
        wait_until(
            lambda: f"no disk is mounted at {points[1]}" in machine.log, "it refuses the bare mount point"
        )
        assert not any(points[1].iterdir())
        doctor = world.atoll("doctor", "--data", str(points[0]))
        assert doctor.returncode == 11 and "mount its disk" in doctor.stdout, doctor
        shelf.mount(images[1], points[1])
        assert machine.wait_ready().call("GET", OBJECT).body == BODY


@pytest.mark.slow
def test_the_first_disk_is_dropped_and_other_machines_still_find_this_one(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, machines=2, disks=2, start=False) as world:
        first, second = world.machines
        first.disks += [first.new_disk(3), first.new_disk(4)]
        first.options = [word for word in first.options if word not in world.join]
        first.start()
        world.wait_healthy()
        store(first)
        assert first.stop() == 0
        del first.disks[0]
        first.start().wait_ready()
        wait_until(
            lambda: world.atoll("node", "remove", "m1-disk1", "--confirm", "m1-disk1").returncode == 0,
            "it is removed",
        )
        second.start()
        world.wait_healthy()
        assert second.call("GET", OBJECT).body == BODY


def test_real_mounts_are_told_apart(tmp_path: Path, shelf: Shelf) -> None:
    disk, bound = tmp_path / "my disk", tmp_path / "bound"
    disk.mkdir()
    bound.mkdir()
    shelf.new(disk, 128 << 20)
    first = location_of(disk / "atoll")
    assert first.mount == disk and first.disks != location_of(tmp_path).disks and has_own_file_system(first)
    (disk / "atoll").mkdir()
    subprocess.run(["mount", "--bind", disk / "atoll", bound], check=True)
    try:
        assert (
            first.contains(location_of(bound))
            and location_of(bound).contains(first)
            and has_own_file_system(location_of(bound))
        )
        (disk / "film").write_bytes(bytes(70 << 20))
        assert not has_own_file_system(location_of(bound))
        (disk / "film").unlink()
        for number in range(100):
            (disk / str(number)).touch()
        assert not has_own_file_system(first) and not has_own_file_system(location_of(bound))
    finally:
        subprocess.run(["umount", "-l", bound], check=True)
    assert not location_of(disk).stamp.is_remount_of(first.stamp)


def test_two_btrfs_partitions_of_one_disk_share_it(tmp_path: Path, shelf: Shelf) -> None:
    first, second, other = points = [tmp_path / name for name in ("first", "second", "other")]
    for point in points:
        point.mkdir()
    shelf.new(other, 128 << 20)
    with btrfs_partitions(tmp_path / "parted.img", first, second):
        assert location_of(first).pool != location_of(second).pool
        assert shares_disk(first / "backup", [other, second]) and not shares_disk(first, [other])


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["abort", "shutdown"])
def test_an_idle_ext4_that_has_stopped_is_noticed(tmp_path: Path, shelf: Shelf, fault: str) -> None:
    (disk := tmp_path / "disk").mkdir()
    shelf.new(disk, 128 << 20)
    counters = Path("/sys/dev/block", location_of(disk).device, "stat")
    watch = MountMonitor(disk)
    assert not watch.has_changed()
    reads = counters.read_text().split()[0]
    assert not any(watch.has_changed() for _ in range(10)) and counters.read_text().split()[0] == reads
    if fault == "abort":
        subprocess.run(["mount", "-o", "remount,abort", disk], check=True)
    else:
        cut_off(disk)
    assert watch.has_changed()


@pytest.mark.slow
def test_status_names_an_idle_disk_that_has_stopped(tmp_path: Path, shelf: Shelf) -> None:
    with MachineWorld(tmp_path, disks=2, start=False) as world:
        machine = world.machines[0]
        for disk in machine.disks:
            shelf.new(disk)
        machine.start()
        world.wait_healthy()
        wait_until(lambda: machine.json_of("/v1/cluster")["tolerates"], "it is a mirror")
        subprocess.run(["mount", "-o", "remount,abort", machine.disks[1]], check=True)
        said(machine, "disk_failed", str(machine.disks[1]))


@pytest.mark.slow
def test_a_lost_peer_file_is_written_anew_by_the_printed_command(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=3) as world:
        machine = world.machines[0]
        store(machine)
        before = members(machine)
        assert machine.stop() == 0
        (machine.disks[1] / "peer.json").unlink()
        machine.start()
        wait_until(lambda: "`echo " in said(machine, "disk_failed")["remedy"], "it prints the command")
        (command,) = re.findall("`(echo [^`]+)`", said(machine, "disk_failed")["remedy"])
        subprocess.run(command, shell=True, check=True)
        world.wait_healthy()
        assert members(machine) == before and machine.call("GET", OBJECT).body == BODY


@pytest.mark.slow
def test_the_disks_that_a_smaller_successor_lacks_can_be_removed(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, machines=3, disks=2, start=False) as world:
        first, _, last = world.machines
        last.disks.append(last.new_disk(3))
        for machine in world.machines:
            machine.options += ["--code", "4+2"]
            machine.start()
        world.wait_healthy()
        store(first)
        last.kill()
        last.disks = [last.new_disk(4)]
        (last.disks[0] / "use-this-disk").touch()
        last.start()
        wait_until(
            lambda: "add an empty disk" in str(first.json_of("/v1/cluster")["summary"]),
            "4+2 needs six",
            HEALS_S,
        )
        assert last.wait_ready().stop() == 0
        last.disks.append(last.new_disk(5))
        last.start()

        def removes() -> bool:
            told = first.json_of("/v1/cluster")
            advice = " ".join(told["summary"]["advice"])
            assert "atoll peer" not in advice
            for name in re.findall(r"`atoll node remove (m3-\S+)`", advice)[:1]:
                world.atoll("node", "remove", name, "--confirm", name)
            return len(told["nodes"]) == 6 and told["verdict"] == "healthy"

        wait_until(removes, "only the new disks of m3 are left", HEALS_S)
        assert last.call("GET", OBJECT).body == BODY


@pytest.mark.slow
def test_a_full_disk_gets_room_from_one_more_as_advised(tmp_path: Path, shelf: Shelf) -> None:
    with MachineWorld(tmp_path, start=False) as world:
        machine = world.machines[0]
        shelf.new(machine.disks[0], 360 << 20)
        machine.start().wait_ready()
        store(machine)
        with world.client() as client, pytest.raises(Full):
            for number in range(100):
                client.put("kept", str(number), os.urandom(4 << 20))
        _, keep, add, _ = said(machine, "disk_full")["steps"]
        assert world.atoll(*keep["command"].split()[1:], "--yes").returncode == 0
        assert machine.stop() == 0 and add["count"] == 1
        machine.disks.append(machine.new_disk(2))
        shelf.new(machine.disks[1], max(add["bytes"], 360 << 20))
        machine.start("--garbage-after", "2s")
        world.wait_healthy()
        wait_until(
            lambda: machine.json_of("/v1/cluster")["room"]["bytes"] > 100 << 20, "there is room", HEALS_S
        )
        assert machine.call("PUT", OBJECT, os.urandom(40 << 20)).status == 200
