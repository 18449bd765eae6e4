"""A machine that starts with databases that are older than its disks (OLDER-1 to OLDER-3)."""

import errno
import re
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from peer.runtime.recovery import watermark
from peer.storage.offline import OfflineRows
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.tools import content
from tests.support.cluster.world import FEW
from tests.support.cluster.wrong_disks import IS_OLDER, Site, copy, site, wait_until_nothing_is_lost
from tests.support.waiting import wait_until


def is_closed(port: int) -> bool:
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == errno.ECONNREFUSED


def ids_of(made: Site) -> set[str]:
    return {node["id"] for node in made.machine.json_of("/v1/cluster/nodes")["nodes"]}


def test_the_stale_half_of_a_mirror_changes_nothing_and_the_current_one_serves_again(tmp_path: Path) -> None:
    with site(tmp_path, 1, 3) as made:
        before, first = made.data_disks(), str(made.machine.disks[0])
        made.exchange(rows="older")
        doctor = made.world.atoll("doctor", "--data", first)
        assert doctor.returncode == 11 and IS_OLDER in doctor.stdout, doctor
        export = made.world.atoll("recover", "export", "--data", first, str(tmp_path / "out"))
        assert export.returncode == 7 and "older than the disk" in export.stderr, export

        made.accept_loss()  # meant for something else, as nobody has asked yet
        made.start("--rows", str(made.machine.new_disk(9)), "--yes")
        made.wait_for_log(IS_OLDER, 3)
        assert f"the database of {first} is not moved" in made.log
        wait_until(lambda: is_closed(made.machine.port), "clients are sent elsewhere")
        assert "if Atoll runs there, its log says" in made.world.atoll("--patience", "1", "status").stderr
        assert "put that database back" in made.log and f"`touch {first}/use-this-disk`" in made.log
        made.stop()
        assert made.data_disks() == before

        made.put_back()
        made.start()
        made.world.wait_healthy()
        assert not made.wrong_files() and "new id" not in made.log


@pytest.mark.slow
def test_accepting_the_loss_ends_healthy_holds_the_backup_and_counts_once(tmp_path: Path) -> None:
    with site(tmp_path, 1, 3, backup=True) as made:
        copy(made.machine.place / "older-ssd", tmp_path / "again")
        made.exchange(rows="older")
        made.start()
        made.wait_for_log(IS_OLDER, 3)
        made.stop()
        for command in set(re.findall("`(touch .*?)`", made.log)):
            subprocess.run(command, shell=True, check=True)
        with made.watching_status() as shown:
            made.start()
            made.machine.wait_ready()
            wait_until(lambda: made.backup_state() == "held" and shown, "the backup is held")
        assert {one.is_lost for one in shown} <= {"Not known", "Perhaps"}, shown
        made.run("rm", "kept/old/1")  # its bytes may have been freed
        made.world.wait_healthy()
        assert made.wrong_files() == [key for key in made.files if key.startswith("new/")]
        identity = str(made.target.home / "identity.txt")
        made.run("backup", "restore", "kept", "--from", made.target.address, "--identity", identity, "--yes")
        assert not made.wrong_files()

        made.stop()
        shutil.rmtree(made.ssd)
        (tmp_path / "again").rename(made.ssd)
        made.start()
        made.wait_for_log(IS_OLDER, 3)


def test_a_file_whose_bytes_were_freed_since_the_copy_is_not_called_well(tmp_path: Path) -> None:
    with site(tmp_path, 1, 1) as made:
        made.start()
        segment = min(made.machine.disks[0].glob("segments/*.seg"))
        wait_until(lambda: segment.stat().st_blocks * 512 < 1_000_000, "the deleted file is punched")
        made.stop()
        made.exchange(rows="older")
        made.start()
        made.wait_for_log(IS_OLDER)
        made.accept_loss()
        made.machine.wait_ready()
        assert "has no data there" in made.machine.log, "the start finds it, long before a scrub would"
        assert made.machine.json_of("/v1/cluster")["verdict"] != "healthy"
        wait_until(lambda: "old/1" in made.world.atoll("repair", "damaged").stdout, "it is named")
        made.run("rm", "kept/old/1")
        made.world.wait_healthy()

        with segment.open("r+b") as file:  # later damage is not blamed on a copy of the disk
            file.seek(file.read().index(made.files["old/2"][1000:1032]))
            file.write(b"rotten")
        wait_until(lambda: "old/2" in made.world.atoll("repair", "damaged").stdout, "scrub finds it")
        assert "original disks" not in str(made.machine.json_of("/v1/cluster")["reasons"])


def last_commit(made: Site) -> int:
    with closing(OfflineRows(made.machine.disks[-1] / "rows" / "atoll.db")) as rows:
        return rows.sequence


def copy_while_running(made: Site) -> None:
    shutil.rmtree(older := made.machine.place / "older-ssd")
    disks = range(len(made.machine.disks))
    for disk in disks:
        made.machine.signal_peer(disk, signal.SIGSTOP)
    copy(made.ssd, older)
    for disk in disks:
        made.machine.signal_peer(disk, signal.SIGCONT)


@pytest.mark.slow
def test_a_copy_that_lacks_any_kind_of_change_is_noticed_after_a_crash(tmp_path: Path) -> None:
    def wait_for_watermark(change: Callable[[], object]) -> None:
        before = last_commit(made)
        change()
        wait_until(lambda: watermark.read(segments).sequence > before, "the watermark follows")

    with site(tmp_path, 1, 1) as made:
        segments = made.machine.disks[0] / "segments"
        made.machine.environment |= {"ATOLL_SCRUB_EVERY": "30d", "ATOLL_GARBAGE_AFTER": "1h"}
        made.start()
        made.world.wait_healthy()
        wait_for_watermark(lambda: made.store("large"))
        wait_for_watermark(lambda: made.run("mb", "other"))
        wait_for_watermark(lambda: made.delete("old/0"))
        copy_while_running(made)
        wait_for_watermark(lambda: made.store("small", count=0))
        made.machine.kill()
        made.exchange(rows="older")
        made.start()
        made.wait_for_log(IS_OLDER)
        made.stop()
        made.put_back()
        made.start()
        made.world.wait_healthy()
        assert not made.wrong_files()


@pytest.mark.slow
@pytest.mark.parametrize(("disks", "unaware"), [(1, 1), (3, 3), (3, 2)])
def test_a_copy_that_passes_after_a_crash_costs_no_file_of_the_original(
    tmp_path: Path, disks: int, unaware: int
) -> None:
    """WATERMARK-3. The `unaware` disks get their earlier watermarks back, as if the crash had come before the next."""
    with site(tmp_path, 1, disks) as made:
        made.start()
        made.world.wait_healthy()
        folders = [disk / "segments" for disk in made.machine.disks]
        marks = list(map(watermark.read, folders))
        copy_while_running(made)
        copied = last_commit(made)
        made.store("last")
        wait_until(lambda: watermark.read(folders[-1]).sequence > copied, "the watermark follows")
        made.machine.kill()
        for folder, mark in zip(folders[:unaware], marks, strict=False):
            watermark.write(folder, mark)
        made.exchange(rows="older")
        for _ in range(2):
            made.start()
            made.world.wait_healthy()
            for _ in range(2):
                made.wait_for_scrubs()
            made.stop()

        made.put_back()
        made.start()
        made.wait_for_log(IS_OLDER, disks)
        made.accept_loss()
        made.machine.wait_ready()
        assert not made.wrong_files()
        assert "if this one is the right one" in made.log and "old copy" not in made.log
        made.world.wait_healthy()


@pytest.mark.slow
def test_one_of_three_machines_heals_from_the_others_and_again_when_its_own_ssd_is_back(
    tmp_path: Path,
) -> None:
    with site(tmp_path, 3, 1) as made:
        made.exchange(rows="older")
        seen = []
        for _ in range(2):
            made.start()
            made.wait_for_log("admitted in epoch")
            made.world.wait_healthy()
            assert not made.wrong_files() and ids_of(made) not in seen
            seen.append(ids_of(made))
            made.stop()
            made.put_back()


@pytest.mark.slow
def test_disks_that_were_rolled_back_with_their_databases_vouch_for_nobody(tmp_path: Path) -> None:
    with site(tmp_path, 1, 3) as made:
        made.places["disks"] = made.machine.disks[:2]
        made.exchange(rows="older", disks="older")
        made.start()
        made.machine.wait_ready()
        wait_until(lambda: IS_OLDER in made.world.atoll("status").stdout, "status names the third disk")
        made.wait_for_scrubs()
        status = " ".join(made.world.atoll("status").stdout.split())
        assert "with its newest databases" in status and "Mount" not in status, status
        assert "Is anything lost? Not known" in status, status
        assert "new id" not in made.log and made.machine.json_of("/v1/cluster")["verdict"] != "healthy"
        subprocess.run(re.findall("`(touch .*?)`", status)[0], shell=True, check=True)
        made.world.wait_healthy()


def test_a_faulty_copy_of_a_disk_costs_no_file_of_the_original(tmp_path: Path) -> None:
    """The copy has garbage in place of the old files, and lacks the new ones. One of these is uploaded again, so that the
    database no longer names its bytes on the original."""
    with site(tmp_path, 1, 1) as made:
        made.exchange(disks="older")
        for segment in made.machine.disks[0].glob("segments/0*"):
            segment.write_bytes(b"x" * min(segment.stat().st_size, 2_000_000))
        made.start()
        made.machine.wait_ready()
        assert {"old/2", "new/2"} <= set(made.wrong_files()) and "prefer the original" in made.log
        assert made.machine.call("PUT", "/v1/buckets/kept/objects/new%2F2", made.files["new/2"]).status == 200
        made.stop()

        made.put_back()
        made.machine.environment["ATOLL_SCRUB_EVERY"] = "30d"
        made.start()
        made.world.wait_healthy()
        assert not made.wrong_files()


@pytest.mark.parametrize(
    ("disks", "state"),
    [(1, "zeros"), *(pytest.param(3, one, marks=pytest.mark.slow) for one in ("zeros", "older"))],
)
def test_every_status_on_incomplete_disks_leads_to_the_originals(
    tmp_path: Path, disks: int, state: str
) -> None:
    def names_the_loss() -> bool:
        summary = str((made.machine.json_of("/v1/cluster") or {}).get("summary"))
        assert not re.search("All is well|all files can be read|but can be read|repairs this by", summary), (
            summary
        )
        return "4 objects cannot be read" in summary

    with site(tmp_path, 1, disks) as made:
        made.exchange(disks=state)
        made.machine.environment["ATOLL_SCRUB_EVERY"] = "30d"
        for _ in range(1 if disks == 1 else 2):  # the slow cases show that a restart forgets nothing
            made.start()
            made.machine.wait_ready()
            wait_until(names_the_loss, "status names the loss")
            for ran in made.world.atoll("status"), made.world.atoll("repair", "damaged"):
                said = " ".join((ran.stdout + ran.stderr).split())
                assert re.search("original disks back.*stored meanwhile", said.partition(" restore ")[0]), (
                    said
                )
            made.stop()
        made.put_back()
        with made.watching_status() as shown:
            made.start()
            made.world.wait_healthy()
            wait_until_nothing_is_lost(shown)
        assert not made.wrong_files()


def empty_databases(made: Site) -> None:
    copy(made.ssd, made.machine.place / "complete")
    for file in made.ssd.rglob("atoll.db*"):
        file.write_bytes(b"")


def test_a_machine_whose_databases_are_all_empty_refuses_clients(tmp_path: Path) -> None:
    with site(tmp_path, 1, 3) as made:
        empty_databases(made)
        made.start()
        made.wait_for_log("put the complete databases back", 3)
        wait_until(lambda: is_closed(made.machine.port), "clients are sent elsewhere")
        assert "if Atoll runs there, its log says" in made.world.atoll("--patience", "1", "status").stderr
        for _ in ("while it waits", "after its stop"):
            doctor = made.world.atoll("doctor", "--data", str(made.machine.disks[0]))
            assert re.search(r"put the complete\s+databases?\s+back", " ".join(doctor.stdout.split())), doctor
            made.stop()

        shutil.rmtree(made.ssd)
        (made.machine.place / "complete").rename(made.ssd)
        made.start()
        made.world.wait_healthy()
        assert not made.wrong_files()
        assert "holds a peer" in made.world.atoll("doctor", "--data", str(made.machine.disks[0])).stdout


@pytest.mark.slow
def test_a_machine_that_has_waited_for_its_admission_opens_its_ports_again(tmp_path: Path) -> None:
    with site(tmp_path, 3, 1) as made:
        others = made.world.machines[1:]
        assert [machine.stop() for machine in others] == [0, 0]
        empty_databases(made)
        made.start()
        made.wait_for_log("under the new id")
        wait_until(lambda: is_closed(made.machine.port), "clients are sent elsewhere")
        for machine in others:
            machine.start()
        made.world.wait_healthy()
        assert not made.wrong_files() and made.log.count("comes back under the new id") == 1


@pytest.mark.slow
def test_files_that_are_only_on_a_stopped_machine_are_not_called_readable(tmp_path: Path) -> None:
    with site(tmp_path, 3, 1) as made:
        _, second, third = made.world.machines
        made.start()
        made.world.wait_healthy()
        assert third.stop() == 0
        made.store("missed")
        made.stop()
        assert second.stop() == 0
        made.exchange(disks="older")
        with made.watching_status() as shown, made.watching_status(2) as shown_on_third:
            made.start()
            third.start()
            wait_until(lambda: shown_on_third and shown_on_third[-1].is_lost == "Perhaps", "the search ends")
        assert {one.is_lost for one in shown + shown_on_third} <= {"Not known", "Perhaps"}, shown


@pytest.mark.slow
def test_the_only_copy_is_spread_again_when_its_disk_returns_under_a_new_id(tmp_path: Path) -> None:
    with site(tmp_path, 3, 1) as made:
        first, second, third = made.world.machines
        made.start()
        made.world.wait_healthy()
        assert third.stop() == 0 and second.stop() == 0
        copy(segments := second.disks[0] / "segments", tmp_path / "older")
        second.start().wait_ready()
        made.store("missed")
        made.stop()
        assert second.stop() == 0
        shutil.rmtree(segments)
        (tmp_path / "older").rename(segments)
        made.exchange(rows="missing", disks="missing")
        made.accept_loss()
        for machine in made.world.machines:
            machine.environment |= {"ATOLL_SCRUB_EVERY": "30d", "ATOLL_GARBAGE_AFTER": "1h"}
            machine.start()
        wait_until(lambda: "4 objects cannot be read" in str(second.json_of("/v1/cluster")), "they are lost")
        wait_until(
            lambda: second.json_of("/v1/cluster")["epoch"]["kind"] == "final", "the empty disk has joined"
        )
        assert "by itself" not in made.world.atoll("doctor", machine=1).stdout
        made.run("repair", "pause", "scrub")  # the pass that the wrong disk has started would mend them, too
        assert first.stop() == 0

        made.put_back()
        first.start()
        made.world.wait_healthy()
        assert not made.wrong_files()


@pytest.mark.slow
def test_status_leads_on_if_the_original_disk_returns_while_its_copy_joins(tmp_path: Path) -> None:
    with site(tmp_path, 1, 3) as made:
        made.start()
        made.world.wait_healthy()
        made.run("repair", "pause")  # so that the join does not end
        made.stop()
        disk = made.machine.disks[0]
        copy(original := disk.rename(tmp_path / "original"), disk)
        (disk / "rows").unlink()
        made.start()
        made.wait_for_log("admitted in epoch")
        made.stop()
        (disk / "peer.json").unlink()
        assert "peer.json is missing" in made.world.atoll("doctor", "--data", str(disk)).stdout
        shutil.rmtree(disk)
        original.rename(disk)

        made.start()
        wait_until(
            lambda: "`atoll ring abort`" in made.world.atoll("status").stdout, "status names the way on"
        )
        assert {made.machine.call("GET", "/v1/cluster").status for _ in range(30)} == {200}
        made.run("ring", "abort", "--yes")
        made.run("repair", "resume")
        made.world.wait_healthy()
        assert not made.wrong_files()


@pytest.mark.slow
@pytest.mark.parametrize("returning", [0, 1])
def test_an_original_disk_keeps_the_writes_that_an_unnoticed_snapshot_lacks(
    tmp_path: Path, returning: int
) -> None:
    """The third machine was down during the writes. The first is replaced, and the second runs from a snapshot."""
    with MachineWorld(tmp_path, 3) as world:
        first, second, third = machines = world.machines
        body, path = content(1, 300_000), "/v1/buckets/kept/objects/a"
        assert world.atoll("mb", "kept").returncode == 0
        assert third.stop() == 0 and second.stop() == 0
        copy(second.disks[0], tmp_path / "snapshot")
        second.start().wait_ready()
        wait_until(lambda: first.call("PUT", path, body).status == 200, "the write is acknowledged")
        assert first.stop() == 0 and second.stop() == 0
        for number in 0, 1:
            machines[number].disks[0].rename(tmp_path / f"original{number}")
        (tmp_path / "snapshot").rename(second.disks[0])
        first.disks[0].mkdir()
        (first.disks[0] / "use-this-disk").touch()
        for machine in machines:
            machine.start()
        world.wait_healthy()
        assert third.call("GET", path).status == 404
        for machine in (
            second,
            third,
        ):  # the copy gets ahead of its original, and the witness has only its disk
            assert machine.stop() == 0
            machine.start().wait_ready()

        machine, disk = machines[returning], machines[returning].disks[0]
        assert machine.stop() == 0
        shutil.rmtree(disk)
        (tmp_path / f"original{returning}").rename(disk)
        for count in 1, 2:  # a second start must not forget it
            machine.start()
            wait_until(lambda count=count: machine.log.count("does not join again") >= count, "it refuses")
            if machine.running:
                machine.stop()
        wait_until(
            lambda: "does not join again" in str(third.json_of("/v1/cluster")["reasons"]), "status knows"
        )
        assert world.atoll("recover", "export", "--data", str(disk), str(tmp_path / "out")).returncode == 0
        assert (tmp_path / "out/kept/a").read_bytes() == body
        subprocess.run(re.findall("`(rm .*?)`", machine.log)[0], shell=True, check=True)
        machine.start()
        world.wait_healthy()


@pytest.mark.slow
def test_a_snapshot_that_has_voted_names_the_way_on_when_the_peer_that_knows_returns(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, 3) as world:
        first, second, third = world.machines
        body, path = content(1, 300_000), "/v1/buckets/kept/objects/"
        assert world.atoll("mb", "kept").returncode == 0
        assert third.stop() == 0 and second.stop() == 0
        copy(second.disks[0], tmp_path / "snapshot")
        second.start().wait_ready()
        wait_until(lambda: first.call("PUT", path + "a", body).status == 200, "the original stores")
        assert first.stop() == 0 and second.stop() == 0
        shutil.rmtree(second.disks[0])
        (tmp_path / "snapshot").rename(second.disks[0])
        second.start()
        third.start().wait_ready()
        wait_until(lambda: third.call("PUT", path + "b", body).status == 200, "the copy stores")

        first.start()
        wait_until(lambda: "does not join again" in second.log, "the copy refuses")
        assert "clients may have read older contents" in second.log
        if second.running:
            second.stop()
        subprocess.run(re.findall("`(rm .*?)`", second.log)[0], shell=True, check=True)
        second.start()
        world.wait_healthy()
        assert [second.call("GET", path + key).body for key in "ab"] == [body, body]


@pytest.mark.slow
def test_a_mounted_twin_with_an_older_database_is_not_called_missing(tmp_path: Path) -> None:
    with site(tmp_path, 1, 2) as made:
        made.places["disks"] = made.machine.disks[:1]
        made.exchange(rows="older", disks="older")
        made.start()
        made.wait_for_log("nothing is served")
        assert re.search(f"nothing is served.*{IS_OLDER}.*put that database back", made.log)
        assert "is missing" not in made.log and "--accept-data-loss" not in made.log


def test_a_disk_without_a_watermark_is_recognised_by_its_segments(tmp_path: Path) -> None:
    """As at the first start after an upgrade. The file was uploaded again while the segments were not mounted."""
    with MachineWorld(tmp_path) as world:
        (machine,), body, path = world.machines, content(1, 300_000), "/v1/buckets/kept/objects/a"
        segments = machine.disks[0] / "segments"
        assert world.atoll("mb", "kept").returncode == 0 and machine.call("PUT", path, body).status == 200
        assert machine.stop() == 0
        (segments / watermark.FILE).unlink()
        segments.rename(tmp_path / "away")
        assert machine.start().wait_ready().call("PUT", path, body).status == 200
        assert machine.stop() == 0
        shutil.rmtree(segments)
        (tmp_path / "away").rename(segments)
        machine.start()
        world.wait_healthy()
        assert machine.call("GET", path).body == body


@pytest.mark.slow
def test_status_leads_from_two_stale_machines_of_three_to_all_coded_files(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, 3, options=[*FEW, "--code", "2+1"]) as world:
        *stale, current = world.machines
        body, path = content(1, 3_000_000), "/v1/buckets/kept/objects/a"
        for machine in stale:
            assert machine.stop() == 0
            copy(machine.disks[0] / "rows", machine.place / "older")
            machine.start()
            world.wait_healthy()
        assert world.atoll("mb", "kept").returncode == 0 and current.call("PUT", path, body).status == 200
        world.wait_healthy()
        for machine in stale:
            assert machine.stop() == 0
        for machine in stale:
            shutil.rmtree(machine.disks[0] / "rows")
            (machine.place / "older").rename(machine.disks[0] / "rows")
            machine.start()

        def advice() -> list[str]:
            status = " ".join(world.atoll("status", machine=2).stdout.split())
            return (
                []
                if "network cable" in status
                else re.findall("with its newest disks.*`atoll (recover epoch --data .*?)`", status)
            )

        wait_until(advice, "status names both ways on")
        (command,) = advice()
        assert current.stop() == 0 and world.atoll(*command.split(), machine=2).returncode == 0
        current.start()
        world.wait_healthy()
        assert current.call("GET", path).body == body
