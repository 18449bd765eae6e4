"""Real machines warn in time, and the advice ends the warning."""

import json
import os
import shutil
from pathlib import Path

import pytest

from tests.support.alerts.machines import BODY, hasty, start, told, write
from tests.support.api.webhook_world import Hook
from tests.support.cluster.machine_world import MachineWorld
from tests.support.faults.loop_disks import Shelf
from tests.support.network.certificates import new_authority, put_pair
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def test_certificates_of_a_server_and_of_a_backups_store_are_told_until_renewed(tmp_path: Path) -> None:
    """The store is a second Atoll, so each side tells of the same certificate."""
    authority, ca = new_authority(), tmp_path / "ca.pem"
    ca.write_bytes(authority.pem)
    chain, key = put_pair(tmp_path, authority.issue("127.0.0.1", days=13, since_days=77))
    with (
        Hook() as hook,
        Hook() as store_hook,
        hasty(tmp_path / "home", 1) as world,
        hasty(tmp_path / "store", 1) as stores,
    ):
        (machine,), (store,) = world.machines, stores.machines
        store.start("--tls-cert", str(chain), "--tls-key", str(key), "--alert", store_hook.url)
        assert "To do: Renew the TLS certificate" in told(store_hook, "tls_certificate m1")["message"]

        keys, url = str(store.disks[0] / "root.json"), store.url.replace("http:", "https:")
        there = ("--endpoint", url, "--credentials-file", keys, "--ca-file", str(ca))
        assert world.atoll("mb", "copy", *there).returncode == 0
        machine.start("--alert", hook.url).wait_ready()
        target = ("--to", f"https://127.0.0.1:{store.port}/copy", "--to-credentials-file", keys, "--local")
        added = world.atoll("backup", "add", "far", *target, "--to-ca-file", str(ca), "--plain")
        assert added.returncode == 0, added.stderr
        assert "the backup far will stop on" in told(hook, "backup_certificate far")["title"]

        put_pair(tmp_path, authority.issue("127.0.0.1"))
        told(store_hook)
        store.kill()  # a connection that stays open keeps the former certificate
        store.start()
        wait_until(
            lambda: write(machine) or "backup_cert" not in json.dumps(machine.json_of("/v1/cluster")), "seen"
        )
        told(hook)


def test_the_disk_of_a_backup_is_told_before_it_is_full(tmp_path: Path) -> None:
    with Shelf(tmp_path) as shelf, Hook() as hook, hasty(tmp_path, 1) as world:
        (machine,), usb = world.machines, tmp_path / "usb"
        machine.options += ["--alert", hook.url]
        usb.mkdir()
        shelf.new(usb)
        (usb / "atoll").mkdir()
        start(world)
        assert world.atoll("backup", "add", "usb", "--to", str(usb / "atoll"), "--plain").returncode == 0
        world.atoll("backup", "status", "--wait")
        with (usb / "foreign").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, int(0.9 * shutil.disk_usage(usb).free))
        write(machine)
        assert "To do: Free space on the backup's disk" in told(hook, "backup_filling usb")["message"]
        (usb / "foreign").unlink()
        told(hook)


def test_a_disk_on_which_repaired_damage_recurs_is_told_also_after_a_restart(tmp_path: Path) -> None:
    def damage_and_repair(world: MachineWorld, disk: Path, body: bytes) -> None:
        machine = world.machines[0]
        machine.call("PUT", "/v1/buckets/kept")
        machine.call("PUT", f"/v1/buckets/kept/objects/{body[:16].hex()}", body)

        def rot() -> bool:
            for path in (disk / "segments").glob("[0-9]*"):
                with path.open("r+b") as file:
                    if (at := file.read(16 << 20).find(body[:256])) >= 0:
                        return bool(os.pwrite(file.fileno(), b"rotten", at))
            return False

        def repairs() -> int:
            return json.dumps(machine.json_of("/v1/cluster/log")).count("chunks_mended")

        before = repairs()
        wait_until(rot, "the chunk is on that disk")
        assert world.atoll("repair", "start", "scrub").returncode == 0
        wait_until(lambda: repairs() > before, "it is repaired")

    with Hook() as hook, hasty(tmp_path, 1, disks=3) as world:
        (machine,) = world.machines
        machine.options += ["--alert", hook.url]
        start(world)
        for _ in range(3):
            assert "disk_unreliable" not in json.dumps(machine.json_of("/v1/cluster"))
            damage_and_repair(world, machine.disks[0], os.urandom(len(BODY)))
        told(hook, "disk_unreliable m1-disk1")
        machine.kill()
        start(world)
        assert "disk_unreliable" in json.dumps(machine.json_of("/v1/cluster"))
