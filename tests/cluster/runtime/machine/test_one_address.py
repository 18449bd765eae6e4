"""Goal: the peers of a machine answer at one address as one store, and reads stay on the machine."""

import asyncio
import http.client
import json
import os
import signal
import ssl
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, aclosing, closing, contextmanager, suppress
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from atoll.client import AsyncClient, Client
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.world import PATIENCE_S
from tests.support.waiting import wait_until

CHUNK = 1 << 20


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MachineWorld]:
    """Three machines: the first has two disks, the others one."""
    options = ("--partition-power", "8", "--chunk-size", "1MiB")
    with MachineWorld(tmp_path_factory.mktemp("address"), 3, 1, options=options, start=False) as world:
        world.machines[0].disks.append(world.machines[0].new_disk(2))
        for machine in world.machines:
            machine.start()
        world.wait_healthy()
        yield world


def connect(machine: Machine) -> http.client.HTTPConnection:
    connection = http.client.HTTPConnection("127.0.0.1", machine.port + 1, timeout=60)
    connection.connect()
    return connection


def ask(
    connection: http.client.HTTPConnection, path: str, secret: str = f"{ACCESS}:{SECRET}"
) -> tuple[int, str]:
    """The status of the answer, and the beginning of the id of the peer that gave it."""
    connection.request("GET", path, headers={"Authorization": f"Bearer {secret}"})
    with connection.getresponse() as answer:
        answer.read()
        return answer.status, answer.headers["x-request-id"].partition("-")[0]


def body_of(connection: http.client.HTTPConnection, path: str) -> bytes:
    connection.request("GET", path, headers={"Authorization": f"Bearer {ACCESS}:{SECRET}"})
    with connection.getresponse() as answer:
        return answer.read()


@contextmanager
def one_to_each(machine: Machine) -> Iterator[list[http.client.HTTPConnection]]:
    with ExitStack() as held:
        found: dict[str, http.client.HTTPConnection] = {}

        def has_all() -> bool:
            connection = held.enter_context(closing(connect(machine)))
            found[ask(connection, "/health")[1]] = connection
            return len(found) == len(machine.disks)

        wait_until(has_all, "each peer has taken a connection")
        yield list(found.values())


@contextmanager
def frozen(machine: Machine, disk: int) -> Iterator[None]:
    machine.signal_peer(disk, signal.SIGSTOP)
    try:
        stat = Path(f"/proc/{machine.peer_pid(disk)}/stat")
        wait_until(lambda: stat.read_text().rpartition(")")[2].split()[0] == "T", "the peer is frozen")
        yield
    finally:
        machine.signal_peer(disk, signal.SIGCONT)


def series(machine: Machine, name: str, **labels: str) -> dict[str, float]:
    """Peer's name -> the sum of its samples with this name and these labels."""
    found: dict[str, float] = {}
    for family in text_string_to_metric_families(machine.call("GET", "/metrics").body.decode()):
        for one in family.samples:
            if one.name == name and labels.items() <= one.labels.items():
                found[one.labels["peer_name"]] = found.get(one.labels["peer_name"], 0) + one.value
    return found


def counts(machine: Machine, name: str, **labels: str) -> float:
    """The sum over all peers of the machine."""
    found: dict[str, float] = {}
    wait_until(
        lambda: found.update(series(machine, name, **labels)) or len(found) == len(machine.disks), name
    )
    return sum(found.values())


def test_connections_that_open_at_once_spread_evenly(world: MachineWorld) -> None:
    """A peer that a busy machine stalls is passed over by design, so the burst may be repeated."""

    def spreads() -> bool:
        with ExitStack() as held:
            connections = [held.enter_context(closing(connect(world.machines[0]))) for _ in range(128)]
            shares = Counter(ask(connection, "/health")[1] for connection in connections)
        return len(shares) == 2 and min(shares.values()) >= 60

    wait_until(spreads, "128 connections spread evenly")


def test_each_machine_is_listed_once(world: MachineWorld) -> None:
    with world.client(1, pin=True) as client:
        members = client.members()
    assert sorted(one.api_url for one in members) == sorted(machine.url for machine in world.machines)
    assert members[0].api_url == world.machines[1].url and "m1" in [one.name for one in members]


def test_a_revoked_key_is_refused_at_once_by_every_peer_of_the_machine(world: MachineWorld) -> None:
    with world.client(0, pin=True) as client, one_to_each(world.machines[0]) as connections:
        client.create_user("ann", password="a long password of ann")
        key = client.create_access_key(user="ann")
        secret = f"{key.access_key}:{key.secret_key}"
        assert [ask(one, "/v1/buckets", secret)[0] for one in connections] == [200, 200]
        client.revoke_access_key(key.access_key)
        assert [ask(one, "/v1/buckets", secret)[0] for one in connections] == [403, 403]


def test_a_get_takes_its_bytes_from_its_own_machine(world: MachineWorld) -> None:
    """Other machines are asked for ballots only. A hedge on a busy machine may ask them for more, so the reads may be
    repeated."""
    here, *others = world.machines
    bodies = {"large": os.urandom(16 * CHUNK), **{f"inline{at}": os.urandom(20_000) for at in range(16)}}
    with world.client(0, pin=True) as client:
        client.create_bucket("near")
        for key, body in bodies.items():
            client.put("near", key, body)
        assert client.get("near", "large").read() == bodies["large"]

    def sent_by_others() -> float:
        return sum(counts(machine, "atoll_rpc_sent_bytes_total") for machine in others)

    def chunks(event: str) -> float:
        return counts(here, "atoll_chunk_events_total", event=event)

    def stays() -> bool:
        remote, near, sent = chunks("remote_gets"), chunks("sibling_gets"), sent_by_others()
        with one_to_each(here) as connections:
            for connection in connections:
                for key in (*bodies, *list(bodies)[1:] * 7):
                    assert ask(connection, f"/v1/buckets/near/objects/{key}")[0] == 200
        # Half of 5 MB of inline bytes would come from there. What does come is mostly the peers' reports.
        return (
            chunks("remote_gets") == remote
            and chunks("sibling_gets") == near + 16
            and sent_by_others() - sent < 500_000
        )

    wait_until(stays, "no chunk and no inline bytes come from another machine")


def test_a_damaged_chunk_of_a_sibling_is_noticed_there_and_not_served(world: MachineWorld) -> None:
    here, body = world.machines[0], os.urandom(CHUNK)
    with world.client(0, pin=True) as client:
        client.create_bucket("damage")
        client.put("damage", "one", body)

    damaged: list[int] = []

    def damage() -> bool:
        for disk, path in enumerate(here.disks):
            for segment in (path / "segments").iterdir():
                with suppress(FileNotFoundError), segment.open("r+b") as file:  # its seal renames it
                    if (at := file.read(64 << 20).find(body)) >= 0:
                        os.pwrite(file.fileno(), b"damage", at + 100)
                        damaged.append(here.peer_pid(disk))
        return bool(damaged)

    wait_until(damage, "this machine has a copy")

    def is_noticed() -> bool:
        with one_to_each(here) as connections:
            for connection in connections:
                if json.loads(body_of(connection, "/v1/cluster/nodes/self"))["process"]["pid"] not in damaged:
                    assert body_of(connection, "/v1/buckets/damage/objects/one") == body
        return counts(here, "atoll_segments_corrupt_reads_total") > 0

    wait_until(is_noticed, "the owner has read its copy")


def test_metrics_cover_the_machine_and_a_frozen_peer_blocks_nothing(world: MachineWorld) -> None:
    machine = world.machines[0]
    names = {node["name"] for node in machine.json_of("/v1/cluster/nodes")["nodes"] if node["zone"] == "m1"}
    wait_until(
        lambda: series(machine, "atoll_peer_ready") == dict.fromkeys(names, 1), "both peers are on the page"
    )
    with frozen(machine, 0), ExitStack() as held:
        connections = [held.enter_context(closing(connect(machine))) for _ in range(8)]
        assert len({ask(connection, "/health")[1] for connection in connections}) == 1
        wait_until(lambda: len(series(machine, "process_cpu_seconds_total")) == 1, "the page of one peer")
        machine.wait_ready()
    with one_to_each(machine):
        pass


def test_with_tls_all_peers_show_one_certificate_and_sighup_stops_none(tmp_path: Path) -> None:
    with MachineWorld(tmp_path, disks=2, start=False) as world, ExitStack() as held:
        machine = world.machines[0].start("--tls", "auto")
        wait_until(lambda: machine.log.count("identity confirmed") == 2, "both peers have started")
        pids = [machine.peer_pid(disk) for disk in range(2)]
        machine.signal(signal.SIGHUP)
        trust = ssl.create_default_context(cafile=machine.disks[0] / "ca.pem")
        shown: dict[str, bytes] = {}

        def has_both() -> bool:
            connection = http.client.HTTPSConnection("127.0.0.1", machine.port + 1, timeout=60, context=trust)
            held.enter_context(closing(connection)).connect()
            certificate = connection.sock.getpeercert(binary_form=True)
            shown[ask(connection, "/health")[1]] = certificate
            return len(shown) == 2

        wait_until(has_both, "each peer has taken a connection")
        assert len(set(shown.values())) == 1 and [machine.peer_pid(disk) for disk in range(2)] == pids


@pytest.mark.slow
def test_a_client_of_one_machine_gets_past_its_connections_to_a_frozen_peer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("atoll.client.network.connections.IDLE_S", 1000.0)
    with MachineWorld(tmp_path, disks=3) as world:
        machine = world.machines[0]
        with Client(machine.url, access_key=ACCESS, secret_key=SECRET, pin=True) as client:
            client.create_bucket("frozen")
            client.put("frozen", "one", bytes(100_000))
            with frozen(machine, 1), frozen(machine, 2):
                idle = client._connections._idle[machine.url]
                for _ in range(16):
                    idle.append((connect(machine), time.monotonic()))
                    ask(idle[-1][0], "/health")
            with frozen(machine, 0):
                assert client.get("frozen", "one").read() == bytes(100_000)


def test_clients_and_their_events_go_on_at_another_machine(tmp_path: Path) -> None:
    async def follow(world: MachineWorld) -> None:
        first = world.machines[0]
        async with AsyncClient(
            first.url, access_key=ACCESS, secret_key=SECRET, patience_s=PATIENCE_S
        ) as client:
            await client.create_bucket("kept")
            await client.put("kept", "one", b"1")
            async with asyncio.timeout(120), aclosing(client.events()) as events:  # type: ignore[type-var]
                async for event in events:
                    if event.kind == "cluster":
                        first.kill()
                    if event.kind == "connected" and event.data["url"] != first.url:
                        break
            assert (await client.stat("kept", "one")).size == 1

    with MachineWorld(tmp_path, 3, 2) as world:
        asyncio.run(follow(world))
