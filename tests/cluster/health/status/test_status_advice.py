"""Goal: each piece of advice can be followed. A drill brings real peers into a state, does what `atoll status` prints,
and ends healthy. A health code without a drill needs a reason."""

import os
import re
import secrets
import shutil
import signal
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from peer.health.status.faults.codes import REMEDIES
from tests.support.api.webhook_world import Hook
from tests.support.cli.advised import BODY, HEALS_S, Operator
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.loop_disks import Shelf, cut_off, frozen
from tests.support.network.certificates import new_authority, put_pair
from tests.support.storage.tools import refuse_or_skip
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import make_writable
from tui.model import cluster_of, headline

MIB = 1 << 20
DRILLS: list[Any] = []
ELSEWHERE = {
    "old_version": "the tests of upgrades follow its advice",
    "writes_wait": "it needs an earlier version; the simulated tests of the raising follow its advice",
    "not_ready": "the advice is to wait, and the state ends before a command has started",
    "clock_skew": "the tests of clocks follow its advice",
    "cannot_restart": "the tests of alerts and of the first year follow its advice",
    "not_applied": "the tests of --apply follow its advice",
    "link_down": "the tests of links follow its advice",
    "link_lossy": "the tests of links follow its advice",
    "cut_off": "the tests of links follow its advice",
    "backup_copying": "the tests of exchanged targets follow its advice",
    "database_disk_filling": "the tests of the database disk follow its advice",
    "backup_same_disk": "the tests of the backup follow its advice",
    "backup_filling": "the tests of early alerts follow its advice",
    "backup_certificate": "the tests of early alerts follow its advice",
    "disk_unreliable": "a new disk has no record of damage; the drills of failed disks replace one",
    "restoring": "the tests of closed buckets follow its advice",
    "restore_stopped": "the tests of closed buckets follow its advice",
    "cluster_key": "the tests of the cluster key follow its advice",
    "chunks_missing": "the tests of damage follow its advice",
    "objects_damaged": "the tests of damage follow its advice",
}
"""Why a health code has no drill here."""


def drill(*codes: str, quick: bool = False) -> Callable[[Callable[[Operator], None]], None]:
    """Add a drill that follows the advice for these codes."""
    marks = () if quick else pytest.mark.slow
    return lambda play: DRILLS.append(pytest.param(play, set(codes), id=play.__name__, marks=marks))


def answers(told: Any) -> list[str]:
    return [one["answer"] for one in told["summary"]["answers"]]


def healthy(you: Operator) -> Any:
    return you.sees(lambda told: told["verdict"] == "healthy", "healthy")


def on_disks(you: Operator, count: int = 3) -> tuple[MachineWorld, Shelf]:
    """One machine whose disks are file systems of their own."""
    shelf = you.enter_context(Shelf(you.home))
    world = you.world = you.enter_context(MachineWorld(you.home, disks=count, start=False))
    machine = world.machines[0]
    machine.options.remove("--trial")
    for disk in machine.disks:
        shelf.new(disk)
    machine.start()
    world.wait_healthy()
    you.store()
    return world, shelf


def puts_until(you: Operator, code: str) -> None:
    """Store objects, which may fail, until status has the code."""

    def shows(told: Any) -> bool:
        you.world.atoll("put", __file__, "kept/more", "--patience", "0")
        return code in [one["code"] for one in (*told["reasons"], *told["warnings"])]

    you.sees(shows, code)


# --- peers that are down


@drill("no_quorum", "no_failures_tolerated", quick=True)
def two_of_three_are_killed(you: Operator) -> None:
    world = you.peers()
    world.kill(1)
    world.kill(2)
    you.advice("no_quorum", "Start peer-2 and peer-3. One of them is enough")
    summary = (told := you.told())["summary"]
    assert (summary["title"], summary["look"], answers(told)[0]) == ("Storage is offline", "act", "No")
    assert "peer-2 (for " in summary["told"] and "peer-3 (for " in summary["told"]
    assert "removed" not in you.run("status") and headline(cluster_of(told)).endswith("Storage is offline")
    (line,) = you.run("ls", "--patience", "1", code=5).splitlines()
    assert len(line) < 140 and "peer-2: not running" in line and "peer-3: not running" in line
    world.start(1)
    you.advice("no_failures_tolerated", "Start those that are down")
    assert you.run("ls", "-o", "name").startswith("kept")
    world.start(2)


@drill("peer_down")
def one_of_three_is_lost_for_good(you: Operator) -> None:
    world = you.peers()
    world.kill(2)
    shutil.rmtree(world.place(2).directory)
    advice = you.advice("peer_down", "--replace peer-3")
    summary = you.told()["summary"]
    assert summary["answers"][3]["because"] == "when peer-3 is back or replaced"
    assert "node remove" not in advice and "removable" not in summary["todo"]
    you.start_peer(advice, 2)
    you.sees(lambda told: "peer-3" not in [one["name"] for one in told["nodes"]], "it is replaced")


@drill("peer_down")
def one_of_four_is_lost_for_good(you: Operator) -> None:
    you.peers(4).kill(3)
    advice = you.advice("peer_down", "node remove")
    assert you.told()["summary"]["todo"]["removable"]
    you.obey(advice, "atoll node remove")


@drill("peer_down")
def one_of_three_machines_comes_back_with_empty_disks(you: Operator) -> None:
    machine = you.machines(3).machines[2]
    machine.kill()
    shutil.rmtree(machine.disks[0])
    machine.new_disk(1)
    assert "node remove" not in you.advice("peer_down", "with empty disks")
    machine.start()


@drill("no_quorum", "backup_held")
def one_of_two_machines_is_lost_for_good(you: Operator) -> None:
    first, second = you.machines(2).machines
    add_backup(you)
    second.kill()
    advice = you.advice("no_quorum", "stop `atoll serve` on m1")
    assert first.stop() == 0
    you.obey(advice, "atoll recover epoch")
    first.start()
    you.obey(you.advice("backup_held", "--confirm"), "atoll backup add")


@drill("rolled_back")
def one_of_three_machines_starts_from_a_snapshot(you: Operator) -> None:
    world = you.machines(3, 2)
    machine, snapshot = world.machines[2], you.home / "snapshot"
    assert machine.stop() == 0
    shutil.copytree(machine.place, snapshot, ignore=shutil.ignore_patterns("ballast"))
    machine.start()
    world.wait_healthy()
    you.run("repair", "pause", "transition")
    machine.kill()
    shutil.rmtree(machine.place)
    snapshot.rename(machine.place)
    machine.start()
    you.advice("rolled_back", "Keep m3 running")
    printed = you.run("status")
    assert "m3 was rolled back" in printed and not re.search("dead|peer_down|node remove", printed), printed
    you.run("repair", "resume", code=7)  # the second disk still waits to join
    world.wait_healthy()
    assert "m3-disk1 was rolled back" in str(world.machines[0].json_of("/v1/cluster/log"))


@drill("disk_not_mounted")
def two_of_four_disks_with_a_code_are_declared_lost(you: Operator) -> None:
    world, shelf = on_disks(you, 4)
    machine = world.machines[0]
    you.run("ring", "set-code", "2+2", "--yes")
    you.sees(lambda told: told["verdict"] == "healthy" and told["coding"]["done"], "all is coded")
    machine.kill()
    for disk in machine.disks[2:]:
        shelf.unmount(disk)
    lost = ("--lost", "m1-disk3", "--lost", "m1-disk4", "--accept-data-loss")
    you.run("recover", "epoch", "--data", machine.disks[0], *lost)
    machine.start()
    you.advice("disk_not_mounted", "Replace ")
    told = you.sees(
        lambda told: [one["code"] for one in told["reasons"]] == ["seats_vacant"], "it has merged"
    )
    assert told["room"]["bytes"] <= shutil.disk_usage(machine.disks[0]).total, "new data takes two copies"
    assert not re.search("Mount /|set-code auto|holds everything", you.run("status"))
    you.obey(told["reasons"][0]["remedy"], "atoll ring")
    healthy(you)
    for disk in machine.disks[2:]:
        shelf.new(disk)
    world.wait_healthy()


@drill("recovering")
def a_survivor_is_down_after_the_override(you: Operator) -> None:
    world = you.peers(5)
    healthy(you)
    world.kill_all()
    lost = ("--lost", "peer-4", "--lost", "peer-5", "--accept-data-loss")
    you.run("recover", "epoch", "--data", world.place(0).directory, *lost)
    world.start(0)
    world.start(1)
    you.advice("recovering", "Start the surviving peers that are down")
    world.start(2)


@drill("fragments_unreadable")
def too_few_holders_live(you: Operator) -> None:
    world = coded(you, 3)
    world.kill(1)
    world.kill(2)
    you.advice("fragments_unreadable", "Start the peers that are down")
    assert you.run("ls", "--patience", "8", code=5).count("trying again") == 1
    world.start_again()


@drill("silent", "loop_blocked")
def a_peer_is_suspended(you: Operator) -> None:
    world = you.peers()
    healthy(you)

    def is_advised() -> bool:  # a suspended peer is silent only until it is given up
        world.signal(2, signal.SIGSTOP)
        printed = you.run("status", "--plain") + you.run("status", "--plain")
        world.signal(2, signal.SIGCONT)
        return "check the process, disk and network of peer-3" in printed

    wait_until(is_advised)
    you.advised.add("silent")
    you.advice("loop_blocked", "peer-3 is overloaded, suspended")


# --- growing and shrinking


def coded(you: Operator, peers: int, code: str = "2+1", **options: Any) -> ClusterWorld:
    world = you.peers(peers, **options)
    world.set_code(code)
    you.sees(lambda told: told["verdict"] == "healthy" and told["coding"]["done"], "all is coded")
    return world


@drill("too_few_peers", quick=True)
def there_are_two_peers_for_three_copies(you: Operator) -> None:
    world = you.world = ClusterWorld(you.home)
    you.callback(world.__exit__, None)
    for index in (0, 1):
        world.start(index)
        world.wait_ready(index)
    you.store()
    you.start_peer(you.advice("too_few_peers", "atoll peer --data"), 2)


@drill("no_failures_tolerated")
def there_is_one_disk(you: Operator) -> None:
    machine = you.machines(1).machines[0]
    you.advice("no_failures_tolerated", "more disks")
    assert machine.stop() == 0
    machine.disks.append(machine.new_disk(2))
    machine.start()


@drill("no_failures_tolerated")
def three_disks_keep_two_copies(you: Operator) -> None:
    you.machines(1, 3)
    you.run("ring", "set-replicas", 2, "--yes")
    healthy(you)
    you.obey(you.advice("no_failures_tolerated", "set-replicas"), "atoll ring")


@drill("no_machine_may_fail")
def there_are_two_machines(you: Operator) -> None:
    world = you.machines(3, 2, running=2)
    you.start_machine(you.advice("no_machine_may_fail", "Add a machine"), world.machines[2])


@drill("no_machine_may_fail")
def a_machine_is_drained(you: Operator) -> None:
    you.machines(3, 2)
    you.run("node", "drain", "m3", "--yes")
    you.obey(you.advice("no_machine_may_fail", "undrain m3"), "atoll node")


@drill("no_machine_may_fail")
def two_machines_join_at_once(you: Operator) -> None:
    world = you.machines(3, 2, running=1)
    you.run("repair", "pause", "transition")
    for machine in world.machines[1:]:
        machine.start("--join", world.machines[0].address, "--cluster-key-file", str(world.key_file))
    told = you.sees(lambda told: sorted(told.get("joining", ())) == ["m2", "m3"], "both are known")
    assert "waits for its turn" in you.run("status") and "Add " not in str(told["summary"])
    you.advice("no_machine_may_fail", "have joined")
    assert "Repair is paused: atoll repair resume" in you.run("status")
    you.run("repair", "resume")
    world.wait_healthy()


@drill("leaving", "backup_failing")
def the_machine_of_a_backup_is_removed(you: Operator) -> None:
    leaver = you.machines(3, 2).machines[2]
    add_backup(you, "m3:")
    assert "backup" not in you.run("node", "remove", "m2", "--plan")
    you.run("repair", "pause", "transition")
    assert "The backup usb will stop, because only m3" in you.run("node", "remove", "m3", "--confirm", "m3")
    you.advice("leaving", "keep it running")
    told = you.told()
    assert (told["verdict"], told["summary"]["title"]) == ("degraded", "Working, while m3 leaves")
    you.run("repair", "resume")

    def has_left(told: Any) -> bool:
        listed = "m3" in [one["zone"] for one in told["nodes"]]
        assert "undrain" not in str(told) and not (listed and told["verdict"] == "healthy")
        return not listed

    you.sees(has_left, "m3 is no longer listed")
    assert leaver.exit_code() == 0
    advice = you.advice("backup_failing", "Add a backup on another disk")
    assert "m3, which wrote its folder" in you.run("status") and "m3" in you.run("backup", "status", code=10)
    you.obey(advice, "atoll backup remove")
    add_backup(you, folder="other")


@drill("seats_vacant")
def a_code_has_lost_a_peer(you: Operator) -> None:
    coded(you, 4, "2+2").kill(3)
    assert "node remove" not in you.advice("peer_down", "Start peer-4")
    you.run("node", "remove", "peer-4", "--confirm", "peer-4")
    advice = you.advice("seats_vacant", "set-code auto")
    you.sees(lambda told: told["epoch"]["kind"] == "final", "the ring takes a change")
    you.obey(advice, "atoll ring")
    you.advised.discard("peer_down")


@drill()
def the_third_machine_is_tiny(you: Operator) -> None:
    world = you.world = you.enter_context(MachineWorld(you.home, 3, 2, start=False))
    del world.machines[2].disks[1]
    for machine, capacity in zip(world.machines, ("2GiB", "2GiB", "64MiB"), strict=True):
        machine.start("--capacity", capacity)
    world.wait_healthy()
    you.store()
    room = healthy(you)["room"]
    assert room["bytes"] <= 64 * MIB and "with 3 copies, limited by m3" in room["message"]
    you.obey(you.run("status", "--plain").replace(" --plan", ""), "atoll ring")
    you.sees(
        lambda told: told["room"]["bytes"] > 1000 * MIB and told["machines"]["tolerates"], "there is room"
    )


@drill("copies_waiting")
def a_small_disk_joins(you: Operator) -> None:
    world = you.machines(3, running=2)
    with world.client(0) as client:
        client.put("kept", "large", os.urandom(40 * MIB))
    seed = ("--join", world.machines[0].address, "--cluster-key-file", str(world.key_file))
    world.machines[2].start(*seed, "--capacity", "32MiB")
    you.advice("copies_waiting", "on m3 with a larger --capacity")
    world.machines[2].stop()
    world.machines[2].start(*seed, "--capacity", "1GiB")
    you.sees(lambda told: "fit now" in str(told["warnings"]), "the copies fit")
    healthy(you)
    you.obey(you.advice("copies_waiting", "fit now"), "atoll ring")


# --- disks


@drill("disk_full")
def a_foreign_file_fills_one_disk_under_a_code(you: Operator) -> None:
    world, _ = on_disks(you)
    disk = world.machines[0].disks[1]
    you.run("ring", "set-code", "2+1", "--yes")
    before = healthy(you)["room"]["bytes"]
    assert before == pytest.approx(2 * shutil.disk_usage(disk).free, rel=0.25)
    with (disk / "foreign").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(disk).free - 32 * MIB)
    you.advice("disk_full", f"Free space on {disk} on m1")
    with world.client(0) as client:
        client.put("kept", "large", os.urandom(40 * MIB))
    told = you.told()
    assert told["room"]["bytes"] == 0 and told["coding"]["used_bytes"] <= told["coding"]["usable_bytes"]
    assert "stored, no room for more" in you.run("status")
    (disk / "foreign").unlink()


@drill("disk_full")
def a_peer_is_at_its_capacity(you: Operator) -> None:
    world = you.peers(environment={"ATOLL_CAPACITY": "32MiB"})
    while (
        world.call("PUT", f"/v1/buckets/kept/objects/{secrets.token_hex(4)}", os.urandom(MIB)).status == 200
    ):
        pass
    you.advice("disk_full", "raise --capacity")
    for index in range(3):
        world.stop(index)
        world.start(index, "--capacity", "1GiB")


@drill("disk_read_only", "disk_slow")
def a_disk_takes_no_writes_and_then_hangs(you: Operator) -> None:
    disk = on_disks(you)[0].machines[0].disks[1]
    refuse_or_skip(disk)
    try:
        puts_until(you, "disk_read_only")
        you.advice("disk_read_only", str(disk))
    finally:
        make_writable(disk)
    healthy(you)
    with frozen(disk):
        you.advice("disk_slow", str(disk))


@drill("disk_failed", "disk_not_mounted", "disk_waiting")
def a_disk_fails_and_a_smaller_one_replaces_it(you: Operator) -> None:
    world, shelf = on_disks(you)
    disk = world.machines[0].disks[1]
    size = shutil.disk_usage(disk).total
    cut_off(disk)
    puts_until(you, "disk_failed")
    you.advice("disk_failed", "mount an empty disk")
    shelf.unmount(disk)
    you.advice("disk_not_mounted", "Mount ")
    shelf.new(disk, size // 2)
    you.obey(you.advice("disk_waiting", "touch"), "touch")


@drill("database_damaged")
def a_database_is_damaged(you: Operator) -> None:
    world = you.peers()
    with world.client(0) as client:
        for number in range(300):
            client.put("kept", str(number), b"x")
    healthy(you)
    world.stop(1)
    world.kill(2)
    path = world.place(1).directory / "rows" / "atoll.db"
    with closing(sqlite3.connect(path)) as rows:
        pages = rows.execute("select pageno from dbstat where name = 'rows' and pagetype = 'leaf'").fetchall()
    with path.open("r+b") as file:
        for (page,) in pages:
            os.pwrite(file.fileno(), os.urandom(4096), (page - 1) * 4096)
    world.start(1)
    you.advice("database_damaged", "Start the peers that are down")
    world.start(2)


# --- software and keys

FAILING = """
import pathlib
from peer.objects.store import Objects
if pathlib.Path(__file__).with_name("broken").exists():
    Objects.read = None
"""
PLAIN_CODEC = """
import pathlib
from peer.base import isal
if not pathlib.Path(__file__).with_name("installed").exists():
    isal.candidates = list
"""


@drill("requests_failing", "software_failing")
def a_version_fails(you: Operator) -> None:
    world = you.peers(patch=FAILING)
    (broken := you.home / "patched" / "broken").touch()
    world.restart(1)
    for _ in range(3):
        assert world.call("GET", "/v1/buckets/kept/objects/a", peer=1).status == 500
    you.advice("requests_failing", "downgrade Atoll")
    you.advice("software_failing", "Restart peer-2")
    broken.unlink()
    world.restart(1)


@drill("codec_slow")
def the_fast_codec_is_missing(you: Operator) -> None:
    world = coded(you, 3, patch=PLAIN_CODEC)
    you.advice("codec_slow", "Install the package pyeclib")
    (you.home / "patched" / "installed").touch()
    for index in range(3):
        world.restart(index)


@drill("encryption_key")
def a_peer_lacks_the_master_key(you: Operator) -> None:
    for name in ("master", "other"):
        (you.home / name).write_text(secrets.token_hex(32))
    world = you.peers(environment={"ATOLL_ENCRYPTION_KEY_FILE": str(you.home / "master")})
    world.stop(2)
    world.start(2, "--encryption-key-file", str(you.home / "other"), *world.plain_key_option())
    you.advice("encryption_key", "Put your existing master key back on peer-3")
    world.stop(2)
    world.start(2, "--encryption-key-file", str(you.home / "master"))


@drill("tls_certificate")
def a_certificate_expires(you: Operator) -> None:
    authority = new_authority()
    (you.home / "ca.pem").write_bytes(authority.pem)
    certificate, key = put_pair(you.home, authority.issue("127.0.0.1", days=3, since_days=87))
    files = {"ATOLL_TLS_CERT": str(certificate), "ATOLL_TLS_KEY": str(key)}
    you.peers(1, replicas=1, ca_file=you.home / "ca.pem", environment=files)
    you.advice("tls_certificate", "Renew the certificate of peer-1")
    put_pair(you.home, authority.issue("127.0.0.1"))


# --- webhooks and backups

IMPATIENT = """
from peer.health.status import backups
from peer.health.status import reasons
reasons.REFUSES_LONG_S = backups.FAILURE_GRACE_S = 2
"""


def add_backup(you: Operator, machine: str = "", folder: str = "usb", *more: str) -> Path:
    (disk := you.home / folder).mkdir()
    you.run("backup", "add", "usb", "--to", f"{machine}{disk}", "--plain", *more)
    if not more:
        wait_until(lambda: you.told()["backups"][0]["copied_up_to"], "all is copied", HEALS_S)
    return disk


@drill("target_refusing")
def a_webhook_refuses(you: Operator) -> None:
    you.peers(1, replicas=1, patch=IMPATIENT)
    hook = you.enter_context(Hook())
    you.run("target", "create", "hooks", hook.url, "--local")
    you.run("bucket", "notify", "kept", "--to", "hooks", "--events", "put")
    hook.refuses = True
    you.run("put", __file__, "kept/more")
    advice = you.advice("target_refusing", "atoll target test")
    hook.refuses = False
    you.obey(advice, "atoll target")


@drill("backup_failing", "backup_damaged")
def a_backup_is_paused_unplugged_and_damaged(you: Operator) -> None:
    you.peers(1, replicas=1, patch=IMPATIENT)
    disk = add_backup(you)
    you.run("repair", "pause", "backup")
    you.obey(you.advice("backup_failing", "Resume"), "atoll repair")
    disk.rename(away := you.home / "away")
    you.run("put", __file__, "kept/more")
    you.advice("backup_failing", "Mount the disk of the backup")
    away.rename(disk)
    you.sees(lambda told: told["backups"][0]["state"] in ("complete", "partial"), "it has caught up")
    (file,) = [one for one in disk.rglob("*") if one.stat().st_size == len(BODY)]
    file.write_bytes(bytes(len(BODY)))
    you.run("backup", "check", "usb", "--all", code=10)
    you.obey(you.advice("backup_damaged", "backup check"), "atoll backup")


@drill("backup_late")
def a_backup_is_too_slow(you: Operator) -> None:
    world = you.peers(1, replicas=1, patch="from peer.health.status import backups\nbackups.FIRST_LATE_S = 2")
    with world.client() as client:
        client.put("kept", "large", os.urandom(30 * MIB))
    add_backup(you, "", "usb", "--limit", "100kB")
    you.obey(you.advice("backup_late", "--limit"), "atoll backup add")


@pytest.mark.parametrize(("play", "codes"), DRILLS)
def test_following_the_advice_ends_healthy(
    tmp_path: Path, play: Callable[[Operator], None], codes: set[str]
) -> None:
    with Operator(tmp_path) as you:
        play(you)
        assert you.advised == codes
        you.ends_healthy()


def test_every_remedy_has_a_drill_or_a_reason() -> None:
    drilled = {code for one in DRILLS for code in one.values[1]}
    assert drilled ^ ELSEWHERE.keys() == REMEDIES.keys()
