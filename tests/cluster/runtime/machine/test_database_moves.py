"""`atoll serve --rows` moves the databases of real peers."""

import os
import re
import shlex
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from peer.runtime.machine.mounts import has_rows_on_ssd
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.memory_group import memory_group
from tests.support.cluster.tools import content
from tests.support.faults.loop_disks import Shelf
from tests.support.storage.moves import move
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def test_crashed_peers_keep_their_ids_and_a_rollback_is_still_noticed(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=3) as world, world.client() as client:
        (machine,) = world.machines
        ssd, first = machine.new_disk(9), machine.disks[0]
        client.create_bucket("kept")
        assert machine.stop() == 0
        machine.start("--rows", str(ssd))
        world.wait_healthy()
        assert f"the database of {first} is not in {ssd}" in machine.log and not os.listdir(ssd)
        client.put("kept", "small", b"in the log")
        ids = {node.id for node in client.nodes()}
        machine.kill()
        assert (first / "rows/atoll.db-wal").stat().st_size
        shutil.copytree(first / "rows", tmp_path / "old")

        machine.options += ["--rows", str(ssd), "--yes"]
        machine.start()
        world.wait_healthy()
        assert len(os.listdir(ssd)) == 3 and {node.id for node in client.nodes()} == ids
        assert machine.call("GET", "/v1/buckets/kept/objects/small").body == b"in the log"

        assert machine.stop() == 0
        ssd.rename(tmp_path / "away")
        machine.start()
        wait_until(lambda: "no other disk has the metadata" in machine.log, "the SSD is missed")
        machine.kill()
        assert not ssd.exists()
        (tmp_path / "away").rename(ssd)

        (first / "rows").unlink()
        (tmp_path / "old").rename(first / "rows")
        machine.start()
        wait_until(lambda: "under the new id" in machine.log, "the old copy is noticed")


def test_each_remedy_of_the_note_on_memory_ends_it(tmp_path: Path) -> None:
    if has_rows_on_ssd(tmp_path):
        pytest.skip("needs a disk that claims to rotate")
    with Shelf(tmp_path) as shelf, memory_group(600 * 10**6) as group, MachineWorld(tmp_path) as world:
        (machine,) = world.machines
        shelf.new(ssd := machine.new_disk(9), 1 << 30)
        with world.client() as client, ThreadPoolExecutor(16) as threads:
            client.create_bucket("small")
            list(threads.map(lambda at: client.put("small", str(at), content(at, 24_000)), range(4500)))

        def status_with(memory_mb: int, *options: str) -> str:
            assert machine.stop() == 0
            (group.path / "memory.limit_in_bytes").write_text(str(memory_mb * 10**6))
            machine.within = group.within
            machine.start(*options)
            world.wait_healthy()
            return " ".join(world.atoll("status").stdout.split())

        status = status_with(600)
        advice = re.search(r"too much to cache .* with (\d+) GiB .* with `(--rows.*?)`", status)
        assert advice, status
        assert "to cache" not in status_with(1074 * int(advice[1]))
        assert "to cache" not in status_with(600, *advice[2].replace("DIR", str(ssd)).split())
        assert machine.call("GET", "/v1/buckets/small/objects/7").body == content(7, 24_000)
        assert not (machine.disks[0] / "ballast").exists()


def test_the_advice_leads_from_a_lost_ssd_to_a_healthy_cluster(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=3) as world:
        (machine,) = world.machines
        with world.client() as client:
            client.create_bucket("kept")
            client.put("kept", "large", content(1, 300_000))
        assert machine.stop() == 0
        ssd = machine.new_disk(9)
        for disk in machine.disks[:2]:
            move(disk, ssd)
        shutil.rmtree(ssd)

        def advised(command: str) -> list[str]:
            machine.start("--rows", str(ssd))
            wait_until(lambda: f"`{command}" in str(machine.json_of("/v1/cluster")), f"{command} is advised")
            status = " ".join(world.atoll("status").stdout.split())
            assert "not mounted" not in status and "empty disk" not in status, status
            (line,) = re.findall(f"`({command}.*?)`", status)
            return shlex.split(line)

        recover = advised("atoll recover")
        assert machine.stop() == 0
        assert world.atoll(*recover[1:]).returncode == 0
        logged = len(machine.log)
        subprocess.run(advised("touch"), check=True)
        world.wait_healthy()
        assert "may lack some of the metadata" not in machine.log[logged:] and len(os.listdir(ssd)) == 2
        assert machine.call("GET", "/v1/buckets/kept/objects/large").body == content(1, 300_000)
