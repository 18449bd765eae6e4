"""Real machines tell a webhook, a mail server and ntfy of their faults."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests import ROOT
from tests.support.alerts.machines import BODY, TOLD_S, hasty, heard_by, standing, start, told, write
from tests.support.api.alert_servers import get, server
from tests.support.api.webhook_world import Hook
from tests.support.cluster.machine_world import Machine, MachineWorld
from tests.support.faults.loop_disks import Shelf, cut_off
from tests.support.ports import free_port
from tests.support.waiting import wait_until


def test_each_event_is_told_once_also_without_a_majority_and_after_a_restart(tmp_path: Path) -> None:
    """m1 and m2 name the webhook, m3 does not."""
    with Hook() as hook, hasty(tmp_path, 3) as world:
        one, two, three = world.machines
        one.options += ["--alert", f"{hook.url}/SECRET"]
        two.environment["ATOLL_ALERT"] = f"{hook.url}/SECRET"
        start(world)
        wait_until(
            lambda: one.url in world.atoll("target", "test", "@alert", machine=2).stderr, "m3 knows m1"
        )
        assert world.atoll("target", "test", "@alert").returncode == 0
        assert any("Trial: " in got.body["title"] for got in hook.got)
        told(hook)  # on a busy machine, the slow start of a peer is a fault, too

        hook.refuses = True
        trial = world.atoll("target", "test", "@alert")
        assert trial.returncode == 5 and "it answered 500" in trial.stderr
        three.kill()
        wait_until(
            lambda: all("has not reached" in each.log for each in (one, two)), "both have tried", TOLD_S
        )
        hook.refuses = False
        message = told(hook, "degraded", "down m3-disk1")
        assert message["title"].endswith(one.json_of("/v1/cluster")["summary"]["title"])
        assert "To do: Start m3" in message["message"]

        sender, other = (one, two) if "was told: Working" in one.log else (two, one)
        wait_until(lambda: has_stored(other, hook), "the other has learnt it")
        sender.kill()
        lost = ("unavailable", "degraded", "down m3-disk1", f"down {sender.name}-disk1")
        assert told(hook, *lost)["title"].endswith("Storage is offline")

        wait_until(lambda: has_stored(other, hook), "it has stored that")
        other.kill()
        one.options, two.environment = one.options[:-2], three.environment  # the disks remember it
        start(world)
        assert told(hook)["title"].endswith("All is well")
        shown = [each.log for each in world.machines] + [trial.stderr, str(one.json_of("/v1/cluster/log"))]
        assert "SECRET" not in "".join(shown)


@pytest.mark.slow
def test_a_machine_that_returns_alone_after_a_power_cut_tells_that_storage_is_offline(tmp_path: Path) -> None:
    with Hook() as hook, MachineWorld(tmp_path, 3) as world:
        for machine in world.machines:
            machine.kill()
        world.machines[0].module = "tests.support.cluster.alert_world"
        world.machines[0].start("--alert", hook.url)
        message = told(hook, "unavailable", "degraded", "down m2-disk1", "down m3-disk1")
        assert message["title"].endswith("Storage is offline") and len(heard_by(hook)) == 1


def has_stored(machine: Machine, hook: Hook) -> bool:
    """Whether it has the record of the last message. A fault's name would also match the record of a slow start."""
    stamp = int(hook.got[-1].id.removeprefix("alert_")).to_bytes(8, "big")
    return any(stamp in path.read_bytes() for path in (machine.disks[0] / "rows").glob("atoll.db*"))


@pytest.mark.slow
def test_a_machine_tells_that_its_only_disk_is_full_has_died_or_is_not_mounted(tmp_path: Path) -> None:
    with Shelf(tmp_path) as shelf, Hook() as hook, hasty(tmp_path, 1) as world:
        (machine,), (disk,) = world.machines, world.machines[0].disks
        machine.options += ["--alert", hook.url]
        machine.environment["STATE_DIRECTORY"] = str(tmp_path)
        shelf.new(disk, 4 << 30)
        start(world)
        with (disk / "foreign").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - (150 << 20))
        message = told(hook, "filling", "nearly_full")
        assert message["title"].endswith("nearly full") and "To do: Free space" in message["message"]
        (disk / "foreign").unlink()
        subprocess.run(["sync", "--file-system", disk], check=True)  # or the cut brings the file back
        told(hook)
        wait_until(lambda: machine.log.count(" was told: ") == len(hook.got), "it has the answer")
        write(machine)  # commits after the alert's record; without that, the alert is repeated (ALERT-3)

        cut_off(disk)
        wait_until(lambda: write(machine) or not machine.running, "it ends", TOLD_S)
        assert machine.exit_code() == 70 and standing(hook) == {"no_disk"}
        assert str(disk) in (said := hook.got.pop().body["message"]) and "dmesg" in said

        image = shelf.unmount(disk)
        machine.start()
        assert "no disk is mounted" in told(hook, "no_disk")["message"]
        shelf.mount(image, disk)
        assert told(hook)["title"].endswith("m1 is serving again")


@pytest.mark.slow
def test_a_machine_whose_peers_cannot_be_admitted_tells_it(tmp_path: Path) -> None:
    with Hook() as hook, hasty(tmp_path, 3) as world:
        first = world.machines[0]
        start(world)
        assert [machine.stop() for machine in world.machines] == [0, 0, 0]
        shutil.rmtree(first.disks[0] / "rows")
        first.start("--alert", hook.url)
        assert "put the complete databases back" in told(hook, "no_disk")["message"]


@pytest.mark.slow
@pytest.mark.parametrize("others", [True, False])
def test_a_machine_whose_only_disk_dies_tells_it_unless_another_does(tmp_path: Path, others: bool) -> None:
    with Shelf(tmp_path) as shelf, Hook() as hook, hasty(tmp_path, 3) as world:
        first = world.machines[0]
        for machine in world.machines if others else [first]:
            machine.options += ["--alert", hook.url]
        shelf.new(first.disks[0])
        start(world)
        world.machines[2].kill()  # these two messages show that all have looked
        told(hook, "degraded", "down m3-disk1")
        world.machines[2].start()
        told(hook)
        cut_off(first.disks[0])
        wait_until(lambda: write(first) or not first.running, "it ends", TOLD_S)
        told(hook, *(["degraded", "down m1-disk1"] if others else ["no_disk"]))


@pytest.mark.slow
def test_a_mirror_that_goes_on_with_one_disk_tells_it_and_that_an_empty_one_has_ended_it(
    tmp_path: Path,
) -> None:
    with Shelf(tmp_path) as shelf, Hook() as hook, hasty(tmp_path, 1, disks=2) as world:
        (machine,), disk = world.machines, world.machines[0].disks[0]
        machine.options.remove("--trial")
        machine.options += ["--alert", hook.url]
        for each in machine.disks:
            shelf.new(each)
        start(world)
        write(machine)
        cut_off(disk)
        wait_until(lambda: write(machine) or "I/O error" in machine.log, "the disk fails")
        wait_until(lambda: standing(hook) >= {"degraded", "disk m1"}, "it is told", TOLD_S)
        assert f"replace {disk} on m1" in hook.got[-1].body["message"]
        shelf.unmount(disk)
        shelf.new(disk)
        told(hook)


@pytest.mark.slow
def test_a_failing_backup_and_lost_data_are_told(tmp_path: Path) -> None:
    with Hook() as hook, hasty(tmp_path, 1) as world:
        (machine,), usb = world.machines, tmp_path / "usb"
        machine.options += ["--alert", hook.url]
        start(world)
        usb.mkdir()
        write(machine)
        assert world.atoll("backup", "add", "usb", "--to", str(usb), "--plain").returncode == 0
        assert "partial" in world.atoll("backup", "status", "--wait", "--output", "json").stdout
        usb.rename(tmp_path / "away")
        machine.call("PUT", "/v1/buckets/kept/objects/b", b"b")
        assert "To do: Mount the disk of the backup" in told(hook, "backup_failing usb")["message"]
        (tmp_path / "away").rename(usb)
        told(hook)

        for path in (machine.disks[0] / "segments").glob("[0-9]*"):
            with path.open("r+b") as file:
                if (at := file.read(8 << 20).find(BODY[:256])) >= 0:
                    os.pwrite(file.fileno(), b"rotten", at)
        assert world.atoll("repair", "start", "scrub").returncode == 0
        assert told(hook, "degraded", "objects_damaged 1")["title"].endswith("Some data is lost")


@pytest.mark.outside
def test_mailpit_and_ntfy_hear_of_a_failed_disk_and_of_its_end_by_the_lines_of_the_manual(
    tmp_path: Path,
) -> None:
    """With the real times, so it takes three minutes. Only the host in the manual's line is replaced."""
    smtp, pit, ntfy = (f"127.0.0.1:{free_port()}" for _ in range(3))
    (query,) = re.findall(r"https://ntfy\.sh/[\w-]+(\?[^\s'\"]+)", (ROOT / "docs" / "alerts.md").read_text())
    mailpit = ("mailpit", "--smtp", smtp, "--listen", pit, "--disable-version-check", "--smtp-disable-rdns")

    def heard(count: int) -> str:
        """The newest message, which must be the same at both."""
        inbox, topic = f"http://{pit}/api/v1/messages", f"http://{ntfy}/nas/json?poll=1"
        wait_until(lambda: get(inbox)[0]["total"] >= count, f"mail {count}", TOLD_S)
        wait_until(lambda: len(get(topic)) >= count, f"push {count}")  # second, because ntfy limits requests
        mails, pushed = get(inbox)[0]["messages"], get(topic)
        text = get(f"http://{pit}/api/v1/message/{mails[0]['ID']}")[0]["Text"]
        assert (len(mails), len(pushed), mails[0]["Subject"]) == (count, count, pushed[-1]["title"])
        assert text.splitlines()[:3] == pushed[-1]["message"].splitlines()[:3]
        return f"{mails[0]['Subject']}\n{text}"

    with (
        server(tmp_path, f"http://{pit}/api/v1/messages", *mailpit),
        server(tmp_path, f"http://{ntfy}/v1/health", "ntfy", "serve", "--listen-http", ntfy),
        Shelf(tmp_path) as shelf,
        MachineWorld(tmp_path, disks=3, start=False) as world,
    ):
        (machine,), disk = world.machines, world.machines[0].disks[0]
        machine.options += [
            "--smtp",
            f"smtp://{smtp}",
            "--alert",
            f"ann@example.org,http://{ntfy}/nas{query}",
        ]
        shelf.new(disk)
        start(world)
        assert world.atoll("target", "test", "@alert").returncode == 0 and "Trial" in heard(1)
        cut_off(disk)
        wait_until(lambda: write(machine) or "I/O error" in machine.log, "the disk fails")
        said = heard(2)
        assert f"Working, but {disk} on m1" in said and f"replace {disk} on m1" in said
        shelf.remount(disk)
        assert re.search(r"Resolved: \S+disk1 (on m1 )?is down", heard(3))
