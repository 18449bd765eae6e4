"""`atoll ring rotate-key` on real processes, while clients work."""

import asyncio
import json
import os
import re
import signal
import socket
import sqlite3
import ssl
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from atoll.client import Client
from atoll.errors import AtollError, Corrupt, NoPeerAnswers, Refused, UnknownOutcome
from peer.identity.accounts.machine import MACHINE, machine_secret
from peer.identity.accounts.records import AccessKey
from peer.identity.accounts.sealing import Sealer, fingerprint_of
from peer.network.rpc.bulkserver import IDLE_S
from peer.network.rpc.hello import Hello
from peer.network.rpc.sockets import connect
from peer.network.tls.authority import Authority
from peer.storage.datadir import KEY_FILE, read_cluster_keys
from ring.levels import WIRE_LEVEL
from tests.support.backup import drills
from tests.support.cluster import forked
from tests.support.cluster.machine_world import MachineWorld
from tests.support.cluster.tools import Paced, Writer, temporary_client
from tests.support.cluster.world import PATIENCE_S, ClusterWorld
from tests.support.faults.loop_disks import Shelf, cut_off
from tests.support.waiting import DEADLINE_S, wait_until
from tools.dev.layout import peer_environment

ROTATE = ("ring", "rotate-key", "--yes", "-o", "json")
LARGE = 300_000
"""Chunks of this size use bulk connections."""


class Insisting(Writer):
    """Repeats a step that finds no peer or whose outcome is unknown, as when all peers are killed."""

    def _step(self, number: int) -> None:
        until_s = time.monotonic() + DEADLINE_S
        while time.monotonic() < until_s:
            with suppress(UnknownOutcome, NoPeerAnswers):
                return super()._step(number)
        return super()._step(number)


class KeyMaker(Paced):
    """Makes access keys, and remembers those that were acknowledged."""

    def __init__(self, client: Client) -> None:
        super().__init__("key maker")
        self._client = client
        self.made: dict[str, str] = {}

    def _step(self, number: int) -> None:
        with suppress(AtollError):
            user = f"user-{os.urandom(4).hex()}"
            self._client.create_user(user)
            key = self._client.create_access_key(user=user)
            self.made[key.access_key] = str(key.secret_key)

    def check(self, url: str, tls: Any = None) -> None:
        assert self.made and self.failure is None, self.failure
        for access, secret in self.made.items():
            with Client(
                url, access_key=access, secret_key=secret, pin=True, patience_s=PATIENCE_S, tls=tls
            ) as user:
                user.buckets()


def files_of(world: ClusterWorld, *peers: int) -> list[Path]:
    return [world.place(peer).directory / KEY_FILE for peer in peers]


def write_above(files: Iterable[Path], key: bytes) -> None:
    for file in files:
        file.write_text(f"{key.hex()}\n{file.read_text()}")


def opened(port: int, key: bytes, kind: str = "calls") -> socket.socket | None:
    """A connection to a peer port; None if it refuses the key."""
    hello = Hello("", "", 0, WIRE_LEVEL, 0)
    dial = connect(
        ("127.0.0.1", port), keys=[key], hello=lambda: hello, kind=kind, wanted="", timeout_s=DEADLINE_S
    )
    try:
        sock = asyncio.run(dial)[0]
    except Refused as refusal:
        assert refusal.code == "WrongKey"
        return None
    sock.settimeout(IDLE_S / 3)  # an idle bulk connection would end by itself later
    return sock


def admits(port: int, key: bytes) -> bool:
    if (sock := opened(port, key)) is not None:
        sock.close()
    return sock is not None


def secrets_opened(directory: Path, key: bytes) -> int:
    """How many access keys in a peer's database open with this cluster key, found without the product's tables."""
    with closing(sqlite3.connect(f"file:{directory}/rows/atoll.db?mode=ro", uri=True)) as database:
        tables = [name for (name,) in database.execute("select name from sqlite_master where type = 'table'")]
        rows = [row for name in tables for row in database.execute(f'select * from "{name}"')]
    sealer, found = Sealer(key), 0
    for value in (one for row in rows for one in row if isinstance(one, bytes)):
        if (at := value.find(bytes([0x91 + len(AccessKey._fields), 1, 0xC4, 8]))) >= 0 and len(
            value
        ) > at + 20:
            user, number, length = value[at + 4 : at + 12], value[at + 14 : at + 18], value[at + 19]
            with suppress(Corrupt):
                found += bool(sealer.open(value[at + 20 : at + 20 + length], user + number))
    return found


def healthy(world: ClusterWorld) -> None:
    world.wait_all_alive()
    wait_until(lambda: world.json_of("/v1/cluster").get("verdict") == "healthy", "healthy")


def test_the_key_is_replaced_under_load_and_a_peer_that_was_away_comes_back(tmp_path: Path) -> None:
    new = os.urandom(32)
    with (
        ClusterWorld(tmp_path, 3) as world,
        world.client() as client,
        world.client() as other,
        ExitStack() as stack,
    ):
        (old,) = read_cluster_keys(*files_of(world, 0))
        ports = [world.place(peer).peer_port for peer in range(3)]
        client.create_bucket("load")
        temporary = temporary_client(world, world.credentials)
        for peer in (1, 2):  # they have joined with the founder's file as --cluster-key-file
            world.restart(peer)
        healthy(world)
        with Writer(client, "load", "a", size=LARGE) as writer, KeyMaker(other) as maker:
            writer.wait_for(3)
            wait_until(lambda: secrets_opened(world.place(2).directory, old) > 0, "a secret is stored")
            assert world.call("POST", "/v1/cluster/key/rotate", b"{}").code == "ClusterKeyNotReady"
            write_above(files_of(world, 0), new)
            refused = world.atoll(*ROTATE)
            assert refused.returncode == 6 and "peer-2, peer-3" in refused.stderr and admits(ports[0], old)

            world.stop(2)
            write_above(files_of(world, 1), new)
            held = [stack.enter_context(opened(ports[0], old, kind)) for kind in ("calls", "bulk")]  # type: ignore[arg-type]
            done = world.atoll(*ROTATE)
            told = json.loads(done.stdout)
            assert (done.returncode, told["key"], told["away"]) == (7, fingerprint_of(new).hex(), ["peer-3"])
            assert [sock.recv(1) for sock in held] == [b"", b""], "connections with the old key have ended"
            assert [(admits(port, old), admits(port, new)) for port in ports[:2]] == [(False, True)] * 2
            assert [read_cluster_keys(file) for file in files_of(world, 0, 1, 2)] == [[new], [new], [old]]
            assert (
                secrets_opened(world.place(0).directory, old)
                == 0
                < secrets_opened(world.place(0).directory, new)
            )
            with pytest.raises(ClientError, match="InvalidToken"):
                temporary.list_buckets()
            for key, status in ((old, 403), (new, 200)):
                header = {
                    "Authorization": f"Bearer {MACHINE}:{machine_secret(Sealer(key), int(time.time()))}"
                }
                assert world.call("GET", "/v1/cluster/ring", headers=header).status == status

            write_above(files_of(world, 2), new)
            world.restart(2)
            writer.wait_for(3)
        healthy(world)
        with world.client(2, pin=True) as returned:
            writer.check(returned)
        maker.check(world.api_url(2))
        wait_until(lambda: not admits(ports[2], old), "the peer that was away refuses the old key")
        wait_until(lambda: not secrets_opened(world.place(2).directory, old), "its rows are sealed again")
        again = world.atoll(*ROTATE)
        assert (again.returncode, json.loads(again.stdout)["new"]) == (6, False)
        assert world.atoll("ring", "rotate-key", "--plan").returncode == 6
        logs = b"".join(world.place(peer).log.read_bytes() for peer in range(3))
        assert old.hex().encode() not in logs and new.hex().encode() not in logs


@pytest.mark.slow
def test_sigkill_at_each_step_loses_no_secret_and_no_object(tmp_path: Path) -> None:
    """Goal: after each kill every key that was acknowledged works at once, and the command completes."""
    with ClusterWorld(tmp_path, 3) as world, world.client() as client, world.client() as other:
        files, directory = files_of(world, 0, 1, 2), world.place(0).directory
        for peer in (1, 2):
            world.restart(peer)
        healthy(world)
        client.create_bucket("load")
        for number in range(30):  # enough that a kill can meet the resealing
            client.create_user(f"many-{number}")
            for _ in range(10):
                client.create_access_key(user=f"many-{number}")

        def stamp() -> int:
            return files[2].stat().st_ino

        with Insisting(client, "load", "a", size=LARGE, most=2000) as writer, KeyMaker(other) as maker:
            wait_until(lambda: bool(maker.made), "a key is made")
            for step, victims in (
                ("written", (0, 1, 2)), ("read", (0,)), ("read", (0, 1, 2)), ("decided", (0,)), ("decided", (1,)),
                ("file not written", (0, 1, 2)), ("resealing", (0,)), ("resealing", (0, 1, 2)),
            ):  # fmt: skip
                (old,), new = read_cluster_keys(files[0]), os.urandom(32)
                write_above(files, new)
                written = stamp()
                reached: dict[str, Callable[[], bool]] = {
                    "written": lambda: True,
                    "read": lambda: stamp() != written,  # noqa: B023
                    "resealing": lambda: secrets_opened(directory, new) > 100,  # noqa: B023
                }
                is_there = reached.get(step, lambda: len(read_cluster_keys(files[0])) == 1)
                with ThreadPoolExecutor(1) as thread:
                    request = thread.submit(world.call, "POST", "/v1/cluster/key/rotate", b"{}")
                    until_s = time.monotonic() + DEADLINE_S
                    while not is_there():
                        assert time.monotonic() < until_s, (step, request.done() and request.result())
                        time.sleep(0.001)
                    for peer in victims:
                        world.signal(peer, signal.SIGKILL)
                    for peer in victims:
                        world.kill(peer)
                    if step == "file not written":
                        for file in files:
                            file.write_text(f"{new.hex()}\n{old.hex()}\n")
                    world.start_again()
                world.wait_all_alive()
                KeyMaker.check(_last(maker), world.api_url(victims[-1]))
                done = world.atoll(*ROTATE, peer=2)
                assert done.stdout, (step, done.stderr)
                told = json.loads(done.stdout)
                assert done.returncode == (0 if told["new"] or told["resealed"] else 6), (step, done.stderr)
                assert [read_cluster_keys(file) for file in files] == [[new]] * 3
                assert not any(admits(world.place(peer).peer_port, old) for peer in range(3))
                wait_until(lambda: not secrets_opened(directory, old), "no secret opens with the old key")  # noqa: B023
                writer.wait_for(2)
        healthy(world)
        writer.check(client)
        maker.check(world.api_url(1))


@pytest.mark.slow
def test_status_tells_of_an_interrupted_replacement_until_its_remedy_is_followed(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 1, replicas=1) as world, world.client() as client:
        client.create_user("ann")
        client.create_access_key(user="ann")
        (file,) = files_of(world, 0)
        write_above([file], os.urandom(32))
        with ThreadPoolExecutor(1) as thread:
            thread.submit(world.call, "POST", "/v1/cluster/key/rotate", b"{}")
            wait_until(lambda: len(read_cluster_keys(file)) == 1, "the new key is in use")
            world.kill(0)
        world.restart(0)
        wait_until(lambda: "(cluster_key)" in world.atoll("status").stdout, "status warns")
        assert "`atoll ring rotate-key`" in world.atoll("status").stdout
        assert world.atoll("ring", "rotate-key").returncode == 0
        wait_until(lambda: "(cluster_key)" not in world.atoll("status").stdout, "the warning ends")
        assert world.atoll(*ROTATE).returncode == 6


@pytest.mark.slow
def test_a_planned_key_whose_line_is_removed_is_named_and_ends_with_the_next_one(tmp_path: Path) -> None:
    planned = os.urandom(32)
    with MachineWorld(tmp_path, start=False) as world:
        machine, old = world.machines[0], world.key_file.read_text()
        machine.start("--cluster-key-file", str(world.key_file)).wait_ready()
        write_above([world.key_file], planned)
        assert "To withdraw" in world.atoll("ring", "rotate-key", "--plan").stderr
        world.key_file.write_text(old)
        refused = world.atoll(*ROTATE)
        assert refused.returncode == 6 and fingerprint_of(planned).hex() in refused.stderr
        write_above([world.key_file], os.urandom(32))
        assert world.atoll(*ROTATE).returncode == 0
        assert not admits(machine.port + 2, planned)


@pytest.mark.slow
def test_a_stopped_disk_and_a_removed_one_come_back_as_they_are_told(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=4) as world:
        machine = world.machines[0]
        *stay, stopped, removed = disks = machine.disks
        assert world.atoll("node", "remove", "m1-disk4", "--confirm", "m1-disk4").returncode == 0
        world.wait_healthy(3)
        assert machine.stop() == 0
        machine.disks = stay
        machine.start().wait_ready()
        write_above([disk / KEY_FILE for disk in stay], new := os.urandom(32))
        wait_until(lambda: world.atoll(*ROTATE).returncode == 7, "the key is replaced")
        assert machine.stop() == 0
        machine.disks, before = disks, len(machine.log)
        machine.start()
        wait_until(lambda: f"at the top of {stopped / KEY_FILE}" in machine.log[before:], "it is told")
        write_above([stopped / KEY_FILE], new)
        world.wait_healthy(3)
        command = re.findall(r"let it join again: `(.*)`", machine.log[before:])[-1]
        subprocess.run(["sh", "-c", command], check=True)
        world.wait_healthy(4)
        assert [read_cluster_keys(disk / KEY_FILE) for disk in (stopped, removed)] == [[new]] * 2


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [False, True], ids=["without seeds", "with seeds"])
def test_a_peer_with_the_old_key_that_starts_first_is_told_and_hinders_nobody(
    tmp_path: Path, seeds: bool
) -> None:
    with ClusterWorld(tmp_path, 3) as world:
        for peer in (1, 2):
            world.restart(peer)
        healthy(world)
        world.stop(2)
        write_above(files_of(world, 0, 1), new := os.urandom(32))
        wait_until(lambda: world.atoll(*ROTATE).returncode == 7, "the key is replaced")
        world.kill_all()
        join = [f"--join=127.0.0.1:{world.place(peer).peer_port}" for peer in range(3) if seeds]

        def start(peer: int) -> None:
            log = world.place(peer).log
            log.write_text("")
            world.start(peer, *join)
            wait_until(lambda: "answers on" in log.read_text() or not world.running(peer), "it has started")
            assert world.running(peer), log.read_text()

        for peer in (2, 0, 1):
            start(peer)
        (file,) = files_of(world, 2)
        wait_until(lambda: f"at the top of {file}" in world.place(2).log.read_text(), "it is told")
        if seeds:
            wait_until(lambda: not world.running(2), "it ends, so that its supervisor starts it again")
        else:
            world.stop(2)
        write_above([file], new)
        start(2)
        healthy(world)


def _last(maker: KeyMaker) -> KeyMaker:
    """A copy with the newest keys, which the thread does not change."""
    copy = KeyMaker(maker._client)
    copy.made = dict(list(maker.made.items())[-20:])
    return copy


@pytest.mark.slow
def test_clients_with_both_authorities_go_on_and_the_old_key_makes_no_valid_certificate(
    tmp_path: Path,
) -> None:
    new = os.urandom(32)
    with ClusterWorld(tmp_path, 2, replicas=2, tls="auto") as world:
        (old,), ca = read_cluster_keys(*files_of(world, 0)), world.place(0).directory / "ca.pem"
        cluster = json.loads((ca.parent / "cluster.json").read_text())["id"]
        was, will = Authority(old, cluster).pem, Authority(new, cluster).pem

        def trusted(pem: bytes, peer: int) -> bool:
            context = ssl.create_default_context(cadata=pem.decode())
            with socket.create_connection(("127.0.0.1", world.place(peer).api_port)) as sock:
                try:
                    context.wrap_socket(sock, server_hostname="127.0.0.1").close()
                except ssl.SSLCertVerificationError:
                    return False
            return True

        def by_profile(*words: str) -> subprocess.CompletedProcess[str]:
            command = [sys.executable, "-m", "tools.cli", *words]
            environment = peer_environment() | {"ATOLL_CONFIG_HOME": str(tmp_path / "client")}
            return forked.run(command, env=environment, capture_output=True, text=True, timeout=120)

        healthy(world)
        given = ("--endpoint", world.api_url(0), "--credentials-file", str(ca.with_name("root.json")))
        assert by_profile("profile", "add", "nas", *given).returncode == 0
        write_above(files_of(world, 0, 1), new)
        assert world.atoll("ring", "rotate-key", "--plan").returncode == 0
        assert ca.read_bytes() == was + will and trusted(was, 1) and not trusted(will, 1)
        access, secret = world.credentials
        both = ssl.create_default_context(cafile=ca)
        with Client(
            world.api_url(1), access_key=access, secret_key=secret, patience_s=PATIENCE_S, tls=both
        ) as client:
            client.create_bucket("load")
            with Writer(client, "load", "a") as writer:
                drills.succeed(world, *ROTATE)
                writer.wait_for(3)
            writer.check(client)
        assert ca.read_bytes() == will
        assert "`atoll profile add NAME --ca-file FILE`" in by_profile("ls").stderr
        assert by_profile("profile", "add", "nas", "--ca-file", str(ca)).returncode == 0
        assert by_profile("ls", "-o", "name").stdout.split() == ["load"]
        for peer in range(2):
            assert (trusted(was, peer), trusted(will, peer), trusted(was + will, peer)) == (False, True, True)


@pytest.mark.slow
def test_a_backup_goes_on_and_restores_what_people_had_before(tmp_path: Path) -> None:
    target = drills.Target.folder(tmp_path / "target")
    with drills.site(tmp_path / "first") as world:
        known = drills.fill(world)
        drills.succeed(world, *target.add)
        drills.backed_up(world)
        write_above(files_of(world, 0), os.urandom(32))
        drills.succeed(world, *ROTATE)
        world.restart(0)
        drills.assert_people_get_in(world, known)
        drills.s3_of(world).put_object(Bucket="odd", Key="after", Body=b"after")
        before = drills.survey(world, known)
        drills.claimed_at_target(world, target)
    with drills.site(tmp_path / "second") as world:
        drills.succeed(world, *target.restore)
        drills.assert_equal(before, drills.survey(world, known))
        drills.assert_people_get_in(world, known)


@pytest.mark.slow
def test_a_disk_leaves_the_house_as_the_manual_says(tmp_path: Path) -> None:
    """Goal: on ext4 under `atoll serve` and load. One disk is removed; another fails, and misses the replacement; then the
    power fails. The failed disk comes back, a new one joins, and the disk that has left gets nowhere."""
    with Shelf(tmp_path) as shelf, MachineWorld(tmp_path, disks=4, start=False) as world:
        machine, new = world.machines[0], os.urandom(32)
        for disk in machine.disks:
            shelf.new(disk)
        machine.start()
        world.wait_healthy()
        *stay, failing, leaving = machine.disks
        with world.client() as client, world.client() as other:
            client.create_bucket("load")
            with Insisting(client, "load", "a", size=LARGE) as writer, KeyMaker(other) as maker:
                writer.wait_for(5)
                assert world.atoll("repair", "start", "scrub").returncode == 0
                wait_until(lambda: "Last scrub: ended" in world.atoll("status").stdout, "the scrub has ended")
                assert world.atoll("node", "remove", "m1-disk4", "--confirm", "m1-disk4").returncode == 0
                world.wait_healthy(3)
                (old,) = read_cluster_keys(leaving / KEY_FILE)
                cut_off(failing)
                write_above([disk / KEY_FILE for disk in stay], new)
                wait_until(
                    lambda: world.atoll("ring", "rotate-key", "--plan").stdout.count("m1-disk3") == 1,
                    "it is away",
                )
                done = world.atoll(*ROTATE)
                assert (done.returncode, json.loads(done.stdout)["away"]) == (7, ["m1-disk3"]), done.stderr
                writer.wait_for(3)

                for disk in stay:
                    cut_off(disk)
                machine.kill()
                for disk in (*stay, failing):
                    shelf.remount(disk)
                machine.disks = [*stay, failing]
                machine.start().wait_ready()
                writer.wait_for(3)
                assert [read_cluster_keys(disk / KEY_FILE) for disk in machine.disks] == [[new], [new], [old]]

                assert machine.stop() == 0
                write_above([failing / KEY_FILE], new)
                machine.disks.append(machine.new_disk(5))
                shelf.new(machine.disks[-1])
                machine.start()
                world.wait_healthy(4)
            writer.check(client)
        maker.check(machine.url)
        assert [read_cluster_keys(disk / KEY_FILE) for disk in machine.disks] == [[new]] * 4
        wait_until(
            lambda: not any(admits(machine.port + 2 + at, old) for at in range(3)), "the old key is refused"
        )
        assert world.atoll("key", "root", "--replace", "--yes").returncode == 0
        machine.kill()


@pytest.mark.slow
def test_machines_take_the_key_from_their_key_file_and_one_that_missed_it_is_told_what_to_do(
    tmp_path: Path,
) -> None:
    with MachineWorld(tmp_path, machines=3) as world:
        (old,), new, away = read_cluster_keys(world.key_file), os.urandom(32), world.machines[2]
        assert away.stop() == 0
        write_above([world.key_file], new)
        assert world.atoll(*ROTATE).returncode == 7
        world.key_file.write_text(new.hex())
        assert world.machines[1].stop() == 0
        world.machines[1].start().wait_ready()
        assert away.start().exit_code() != 0 and "the new one above the old one" in away.log
        world.key_file.write_text(f"{new.hex()}\n{old.hex()}")
        away.start()
        world.wait_healthy()
        assert [read_cluster_keys(one.disks[0] / KEY_FILE) for one in world.machines] == [[new]] * 3
