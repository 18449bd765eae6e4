"""A clean stop of `atoll serve` fails no request."""

import http.client
import os
import select
import signal
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.tools import MIB, content
from tests.support.effort import only
from tests.support.s3.comparison import Account
from tests.support.s3.unretried import BUCKET, clients, use_new_key
from tests.support.waiting import wait_until

LARGE = content(1, 24 * MIB)
"""More than the sockets between a peer and a client buffer."""
OBJECTS = "/v1/buckets/stop/objects"
PATIENT = {"ATOLL_DRAIN": "50s", "ATOLL_CHUNK_SIZE": "1MiB"}
ROOT = {"Authorization": f"Bearer {ACCESS}:{SECRET}"}
NOTICE = "load balancers"


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MachineWorld]:
    with MachineWorld(tmp_path_factory.mktemp("stop"), disks=4, environment=PATIENT) as world:
        assert world.machines[0].call("PUT", "/v1/buckets/stop").status == 201
        assert world.machines[0].call("PUT", f"{OBJECTS}/down", LARGE).status == 200
        yield world


@pytest.fixture
def machine(world: MachineWorld) -> Iterator[Machine]:
    (machine,) = world.machines
    (machine.place / "log").write_text("")
    yield machine if machine.running else machine.start().wait_ready()
    machine.kill()


def begin(machine: Machine, method: str, key: str, length: int = 0) -> http.client.HTTPConnection:
    """Send the head of a request, on a connection that a peer has accepted."""
    connection = http.client.HTTPConnection(machine.host, machine.port + 1, timeout=60)
    connection.connect()
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65536)
    connection.request("GET", "/health")
    connection.getresponse().read()
    headers = ROOT | {"Content-Length": str(length)}
    connection.request(method, f"{OBJECTS}/{key}", headers=headers)
    return connection


def members(machine: Machine) -> int:
    return len(machine.json_of("/v1/cluster/ring")["members"])


def wait_until_closed(machine: Machine) -> None:
    def refuses(port: int) -> bool:
        with socket.socket() as client:
            return client.connect_ex((machine.host, port)) != 0

    wait_until(lambda: refuses(machine.port) and refuses(machine.port + 1), "the ports are closed")


@pytest.mark.parametrize("to", only(["the supervisor"], ["all processes"]))
def test_idle_peers_stay_for_the_transfers_of_their_siblings(machine: Machine, to: str) -> None:
    """Goal (STOP-3, STOP-4): both transfers need other disks. The upload's answer announces the end of its connection."""
    with (
        closing(begin(machine, "PUT", "up", len(LARGE))) as upload,
        closing(begin(machine, "GET", "down")) as download,
    ):
        upload.send(LARGE[:MIB])
        body = download.getresponse()
        (os.kill if to == "the supervisor" else os.killpg)(machine.process.pid, signal.SIGTERM)
        wait_until_closed(machine)
        time.sleep(1)  # gives idle peers the chance to end too early
        assert body.read() == LARGE
        upload.send(LARGE[MIB:])
        answer = upload.getresponse()
        assert (answer.status, answer.will_close) == (200, True), answer.read()
    assert machine.exit_code() == 0
    assert NOTICE not in machine.log, "waiting for the start is no health check"


def test_health_checks_fail_while_the_ports_still_serve(
    world: MachineWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal (STOP-1): one peer has seen the check, and all of them keep accepting."""
    (machine,) = world.machines
    machine.kill()
    monkeypatch.setattr(machine, "module", "tests.support.cluster.long_notice")
    machine.start().wait_ready()
    assert machine.call("GET", "/ready?reads=true").status == 200
    machine.signal(signal.SIGTERM)
    wait_until(lambda: machine.call("GET", "/ready?reads=true").status == 503, "it is not ready")
    assert machine.call("GET", "/health").status == 503
    assert machine.call("PUT", f"{OBJECTS}/late", b"late").status == 200
    wait_until(lambda: machine.log.count(NOTICE) == 4, "all peers wait")
    machine.kill()


def test_a_machine_ends_after_its_notice(machine: Machine) -> None:
    assert machine.call("GET", "/ready?reads=true").status == 200
    assert machine.stop() == 0 and NOTICE in machine.log


@pytest.mark.slow
def test_a_download_runs_until_its_last_byte_has_arrived(machine: Machine) -> None:
    """Goal (STOP-3): its handler has ended, but its connection is not idle."""
    assert machine.call("PUT", f"{OBJECTS}/short", LARGE[:200_000]).status == 200
    with closing(begin(machine, "GET", "short")) as download:
        body = download.getresponse()
        machine.signal(signal.SIGTERM)
        time.sleep(3)  # gives it the chance to end too early
        assert machine.running and body.read() == LARGE[:200_000]
    assert machine.exit_code() == 0


@pytest.mark.slow
def test_a_peer_that_stops_alone_leaves_the_machine_ready(machine: Machine) -> None:
    assert machine.call("GET", "/ready?reads=true").status == 200
    machine.signal_peer(0, signal.SIGTERM)
    starts = machine.log.count("identity confirmed")

    def is_back() -> bool:
        assert machine.call("GET", "/ready?reads=true").status == 200
        return machine.log.count("identity confirmed") > starts

    wait_until(is_back, "the peer has started again")
    assert NOTICE not in machine.log


@pytest.mark.slow
def test_no_machine_may_stop_while_another_one_drains(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, machines=3, environment=PATIENT) as world:
        first, second, _ = world.machines
        question = "/health/cluster?maintenance=self"
        assert first.call("PUT", "/v1/buckets/stop").status == 201
        wait_until(lambda: second.call("GET", question).status == 200, "it may stop")
        with closing(begin(first, "PUT", "up", 1)):
            first.signal(signal.SIGTERM)
            wait_until_closed(first)
            assert second.call("GET", question).status == 412


@pytest.mark.slow
def test_removing_a_disk_fails_no_request(tmp_path: Path) -> None:
    """Goal (STOP-5): nor does the removed peer keep an idle connection, on which it would refuse the next request."""
    with MachineWorld(tmp_path, disks=4, environment=PATIENT) as world, ExitStack() as stack:
        (machine,) = world.machines
        account = Account(f"http://{machine.host}:{machine.port}", ACCESS, SECRET)
        account.do("PUT", BUCKET)
        idle = []

        def open_another() -> bool:
            connection = stack.enter_context(closing(begin(machine, "GET", "none")))
            connection.getresponse().read()
            if connection.sock:  # a peer that is not ready yet closes it with its answer
                idle.append(connection)
            return len(idle) == 12

        wait_until(open_another, "twelve connections stay open")
        with clients([account], [use_new_key] * 6, 0.02) as traffic:
            assert world.atoll("node", "remove", "m1-disk4", "--confirm", "m1-disk4").returncode == 0
            wait_until(lambda: members(machine) == 3, "the disk is removed", 120)
            for connection in idle:
                if not select.select([connection.sock], [], [], 0)[0]:  # as a pool checks it
                    connection.request("PUT", f"/v1/buckets/{BUCKET}/objects/late", b"late", ROOT)
                    assert (answer := connection.getresponse()).status == 200, answer.read()
            traffic.wait_for(3)
        assert not traffic.failures, str(traffic)


@pytest.mark.slow
def test_a_leaving_machine_fails_its_check_and_completes_its_requests(tmp_path: Path) -> None:
    """Goal (STOP-5)."""
    with MachineWorld(tmp_path, machines=4, environment=PATIENT) as world:
        first, *_, last = world.machines
        assert last.call("PUT", "/v1/buckets/stop").status == 201
        with closing(begin(last, "PUT", "up", 1)) as upload:
            assert world.atoll("node", "remove", "m4", "--confirm", "m4").returncode == 0
            wait_until(lambda: last.call("GET", "/ready?reads=true").status == 503, "it is not ready")
            time.sleep(12)  # gives the others the chance to remove it too early
            upload.send(b"x")
            assert (answer := upload.getresponse()).status == 200, answer.read()
            assert answer.will_close
        wait_until(lambda: members(first) == 3, "the machine is removed", 120)


def test_sighup_does_not_end_a_machine_that_is_still_reading_its_options(tmp_path: Path) -> None:
    os.mkfifo(config := tmp_path / "atoll.toml")
    with MachineWorld(tmp_path, environment={"ATOLL_CONFIG": str(config)}, start=False) as world:
        machine = world.machines[0].start()
        with config.open("w"):  # returns once the command reads it
            machine.signal(signal.SIGHUP)
            config.unlink()
            config.touch()
        machine.wait_ready()
        wait_until(lambda: "SIGHUP: looking at the disks again" in machine.log, "the reload is made up for")
