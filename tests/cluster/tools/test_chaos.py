"""`atoll chaos`: audits find missing copies, wrong answers are noticed, and a short run ends without problems."""

import asyncio
import os
import sqlite3
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from atoll.errors import Corrupt, NotFound
from peer.runtime.recovery.audit import Audit, audit
from tests.support.cluster.steps import command
from tests.support.cluster.tools import content
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.effort import seconds
from tests.support.ports import free_base
from tests.support.waiting import wait_until
from tools.lab.chaos import memory, outage, rebuild
from tools.lab.chaos.ailments import NotAllowed
from tools.lab.chaos.backup import Backup
from tools.lab.chaos.faults import FAULTS, Fault
from tools.lab.chaos.load import (
    BUCKET,
    DELETED,
    STEADY,
    VERSIONED,
    Key,
    Load,
    Operation,
    availability,
    longest_outage_s,
)
from tools.lab.chaos.machines import Machines
from tools.lab.chaos.network import Network
from tools.lab.chaos.run import Plan, Run


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    """Three peers whose workers are paused, so that missing copies stay missing."""
    with ClusterWorld(tmp_path_factory.mktemp("audited"), options=["--chunk-size", "64KiB"]) as cluster:
        command(cluster, "all/pause")
        assert cluster.call("PUT", "/v1/buckets/audited", b'{"shards": 4}').status == 201
        yield cluster


def directories(world: ClusterWorld) -> list[Path]:
    return [world.place(peer).directory for peer in range(3)]


def put(world: ClusterWorld, key: str, number: int, size: int, peer: int = 0) -> None:
    path = f"/v1/buckets/audited/objects/{key}"
    assert world.call("PUT", path, content(number, size), peer=peer).status == 200


AUDIT_LOG = (11).to_bytes(8, "big")
"""The space of the audit log, to which the commands of these tests add rows at any time."""


def lacking(world: ClusterWorld, *, deep: bool = False) -> list[tuple[str, bytes]]:
    """What an audit finds missing, without rows of the audit log."""
    found = audit(directories(world), deep=deep).lacking
    return [one for one in found if AUDIT_LOG not in one[1][:16]]


def settle(world: ClusterWorld) -> None:
    """Resume the workers until every copy is where it belongs, then pause them again."""
    command(world, "all/resume")
    command(world, "all/start")
    wait_until(lambda: not lacking(world, deep=True), "everything is everywhere", 120.0)
    command(world, "all/pause")


def test_an_audit_finds_what_an_owner_lacks(world: ClusterWorld) -> None:
    """Goal: an audit counts each head, chunk and deletion that a dead peer missed, and none once the peer has fetched
    them."""
    put(world, "small", 1, 500)
    put(world, "large", 2, 200_000)
    put(world, "gone", 3, 300)
    settle(world)
    assert audit(directories(world)).objects == 3
    world.kill(2)
    put(world, "small", 4, 600)
    put(world, "new", 5, 70_000)
    assert world.call("DELETE", "/v1/buckets/audited/objects/gone").status == 204
    found = audit(directories(world))
    assert len({member for member, _ in lacking(world)}) == 1
    assert len(lacking(world)) == 5, "three registers and two chunks"
    assert 70_000 < found.bytes < 75_000 and found.objects == 3
    world.restart(2)
    assert len(lacking(world)) == 5, "its workers are paused"
    settle(world)


def test_a_deep_audit_finds_flipped_bits(world: ClusterWorld) -> None:
    """Goal: damaged bytes of a chunk are found by a deep audit alone, and a damaged row by every audit."""
    put(world, "rot", 6, 65_000)
    settle(world)
    world.kill(1)
    directory = world.place(1).directory
    for segment in (directory / "segments").iterdir():
        data = segment.read_bytes()
        at = data.find(content(6, 65_000))
        if at >= 0:
            with segment.open("r+b") as file:
                file.seek(at + 100)
                file.write(bytes((data[at + 100] ^ 1,)))
    assert not lacking(world)
    assert len(lacking(world, deep=True)) == 1
    with closing(sqlite3.connect(directory / "rows" / "atoll.db")) as database, database:
        key, value = database.execute("select k, v from rows where k >= x'03' limit 1").fetchone()
        database.execute("update rows set v = ? where k = ?", (value[:-1] + bytes((value[-1] ^ 1,)), key))
    assert len(lacking(world)) == 1
    world.restart(1)


def test_an_audit_counts_a_register_without_an_intact_copy(world: ClusterWorld, tmp_path: Path) -> None:
    """Goal: if all rows of a register are damaged, every owner lacks it. A damaged key that names no partition has no
    owners."""
    key, nowhere = b"\x03\x00\x00damaged", b"\x03\xff\xffdamaged"
    copies = [tmp_path / str(peer) for peer in range(3)]
    for directory, copy in zip(directories(world), copies, strict=True):
        (copy / "rows").mkdir(parents=True)
        with (
            closing(sqlite3.connect(directory / "rows" / "atoll.db")) as original,
            closing(sqlite3.connect(copy / "rows" / "atoll.db")) as database,
        ):
            original.backup(database)
            database.executemany("insert into rows (k, v) values (?, zeroblob(80))", [(key,), (nowhere,)])
            database.commit()
    keys = [one for _, one in audit(copies).lacking]
    assert (keys.count(key), keys.count(nowhere)) == (3, 0)


def test_an_audit_of_directories_without_data_raises_not_found(tmp_path: Path) -> None:
    """Goal: an audit of directories without a peer's data raises NotFound."""
    with pytest.raises(NotFound):
        audit([tmp_path])


# --- judging


class FakeClient:
    """A client that reads the same value for every key, and lists these versions."""

    def __init__(self, value: bytes | None, *listed: str) -> None:
        self.value = value
        self.listed = listed

    async def get(self, bucket: str, key: str, *, span: tuple[int, int] | None, version: str | None) -> Any:
        if self.value is None:
            raise NotFound("no")
        return Mock(read=AsyncMock(return_value=self.value[slice(*span or (None,))]))

    async def stat(self, bucket: str, key: str) -> Any:
        return Mock(size=len(await (await self.get(bucket, key, span=None, version=None)).read()))

    async def versions(self, bucket: str, key: str) -> AsyncIterator[Any]:
        for version in self.listed:
            yield Mock(version=version)

    async def delete(self, bucket: str, key: str, *, version: str) -> None:
        pass


def body(write: int) -> bytes:
    return bytes(STEADY.body("key", write))


def is_wrong(kind: str, client: Any, **known: Any) -> bool:
    load = Load(lambda: pytest.fail("it connects to nobody"), STEADY, 0, 0)
    asyncio.run(load.do(kind, client, Key(BUCKET, "key", **known)))
    return bool(load.wrong)


def test_a_read_must_return_the_last_acknowledged_write_or_one_of_unknown_outcome() -> None:
    cases: list[tuple[set[int], bytes | None, bool]] = [
        ({DELETED}, None, True),
        ({DELETED}, body(1), False),
        ({1}, body(1), True),
        ({1}, None, False),
        ({1, 2}, body(2), True),
        ({1, DELETED}, None, True),
        ({2}, body(2)[:-1], False),
    ]
    for may, value, right in cases:
        for kind in ("get", "head"):
            assert is_wrong(kind, FakeClient(value), may=may) is not right, (kind, may, right)
    assert is_wrong("get", FakeClient(body(1)[::-1]), may={1})


def test_a_wrong_range_and_an_answer_of_damage_are_problems() -> None:
    for write in (1, 2):
        assert not is_wrong("range", FakeClient(body(write)), may={1, 2, DELETED})
    assert is_wrong("range", FakeClient(b"\0" + body(1)), may={1, 2, DELETED})
    assert is_wrong("get", Mock(get=Mock(side_effect=Corrupt("too few fragments"))))


def test_a_version_that_is_lost_changed_or_back_is_a_problem() -> None:
    assert not is_wrong("prune", FakeClient(body(1), *"dcba"), versions={"a": 1})
    assert is_wrong("prune", FakeClient(body(1), *"dcb"), versions={"a": 1})
    assert is_wrong("prune", FakeClient(body(2), *"dcba"), versions={"a": 1})
    assert is_wrong("prune", FakeClient(body(1), *"dcb"), removed={"b"})


@pytest.mark.parametrize(("late", "pid", "problems"), [(110, 7, 0), (120, 7, 1), (100, 8, 1)])
def test_memory_must_stay_as_after_the_first_minutes_in_a_peer_that_never_restarts(
    late: int, pid: int, problems: int
) -> None:
    """Goal: neither a cold start nor a short peak counts as growth."""
    machines = Mock(places=[Mock()], pid=Mock(side_effect=[7, pid]))
    watched = memory.Memory(machines)
    mib = {at_s: 50 if at_s < 300 else 100 if at_s < 2000 else late for at_s in range(0, 3600, 10)} | {
        3590: 400
    }
    watched._samples = [(at_s, 0, used << 20) for at_s, used in mib.items()]
    assert len(watched.problems()) == problems


@pytest.mark.parametrize(("again", "problems"), [(b"row", 1), (b"another", 0)])
def test_a_write_under_way_is_no_missing_copy(
    again: bytes, problems: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    audits = [Audit(lacking={("member", row): 1}) for row in (b"row", again)]
    monkeypatch.setattr("tools.lab.chaos.run.audit", Mock(side_effect=audits))
    monkeypatch.setattr("tools.lab.chaos.run.CALM_S", 0.0)
    run = Run(Plan(), tmp_path, lambda _: None)
    run._audit(Mock(), well=True)
    assert len(run.outcome.problems) == problems


@pytest.mark.parametrize("away", ["silent", "restarted", "restarted after it answered"])
def test_moved_bytes_exclude_what_peers_received_before_the_fault(
    away: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Goal: what a peer had received before a fault does not count, whether its process goes on or is a new one."""
    received = {"struck": 5000, "other": 7000}
    silent: set[str] = set()
    machines = Mock(peers=range(1), places=[Mock()])
    machines.places[0].name = "struck"
    machines.pid.return_value = 1

    @contextmanager
    def during(*_: object) -> Iterator[None]:
        if away != "restarted after it answered":
            silent.add("struck")
        yield
        silent.clear()
        if away != "silent":
            machines.pid.return_value, received["struck"] = 2, 0

    def heal(*_: object) -> float:
        received["struck"] += 300
        received["other"] += 20
        return 1.0

    monkeypatch.setattr("tools.lab.chaos.run.CALM_S", 0.0)
    monkeypatch.setattr("tools.lab.chaos.run.audit", lambda _: Mock(bytes=0))
    monkeypatch.setattr("tools.lab.chaos.run.await_whole", heal)
    monkeypatch.setattr(
        "tools.lab.chaos.run.moved_bytes",
        lambda _: {name: n for name, n in received.items() if name not in silent},
    )
    run = Run(Plan(hold_s=0.0), tmp_path, lambda _: None)
    run._strike(machines, Mock(operations=[]), Fault(away, "", during))
    assert run.outcome.struck[0].moved_bytes == 320


def test_failed_and_slow_operations_lower_availability_and_count_as_an_outage() -> None:
    """Goal: failed and very slow operations lower the availability. An outage lasts from one success to the next."""
    told = [(0.0, 0.1, ""), (1.0, 0.1, ""), (1.2, 6.0, ""), (2.0, 0.1, "Unavailable: no"), (4.0, 0.1, "")]
    operations = [Operation("get", begun_s, took_s, failure) for begun_s, took_s, failure in told]
    assert availability(operations) == 3 / 5
    assert longest_outage_s(operations) == pytest.approx(3.1)
    assert availability([]) == 0.0 and longest_outage_s([]) == 0.0


# --- namespaces


@pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")
def test_packets_to_a_cut_off_machine_are_lost_silently_until_it_is_restored() -> None:
    """Goal: packets to a machine that was cut off are lost without an error, and arrive again once it is restored."""

    def ping(network: Network, by: int, to: int) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*network.words(by), "python3", "-c", SEND, network.address(to)],
            capture_output=True,
            text=True,
            timeout=30,
        )

    try:
        with Network(2) as network:
            listener = subprocess.Popen(
                [*network.words(1), "python3", "-c", ANSWER, network.address(1)], stdout=subprocess.PIPE
            )
            try:
                assert listener.stdout is not None and listener.stdout.readline() == b"ready\n"
                assert ping(network, 0, 1).stdout == "answered\n"
                network.drop(1)
                assert ping(network, 0, 1).stdout == "silence\n"
                network.restore(1)
                assert ping(network, 0, 1).stdout == "answered\n"
            finally:
                listener.kill()
                listener.communicate()
    except NotAllowed as why:
        pytest.skip(f"no network namespaces here: {why}")


ANSWER = """
import socket, sys
listener = socket.create_server((sys.argv[1], 7000))
print("ready", flush=True)
while True:
    connection, _ = listener.accept()
    connection.sendall(b"hello")
    connection.close()
"""
SEND = """
import socket, sys
try:
    with socket.create_connection((sys.argv[1], 7000), timeout=4) as connection:
        print("answered" if connection.recv(5) == b"hello" else "nothing")
except TimeoutError:
    print("silence")
except OSError as error:
    print(error)
"""


# --- whole runs


def chaos(directory: Path, plan: Plan) -> None:
    """Run a plan, and check that it found no problem and used or skipped each of its faults."""
    told: list[str] = []
    with suppress(FileExistsError):
        directory.mkdir()
    outcome = Run(plan, directory, told.append).run()
    assert outcome.problems == [], (outcome.problems, told)
    assert outcome.verified > 0 and outcome.operations > 0 and outcome.audits > 0 and outcome.restored > 2
    assert {struck.fault for struck in outcome.struck} | set(outcome.skipped) == set(plan.faults)
    assert (outcome.code or "", outcome.coded > 0) == (plan.code, bool(plan.code))


@pytest.mark.slow
def test_a_short_run_with_a_killed_peer_and_damaged_bytes_loses_no_data(tmp_path: Path) -> None:
    """Goal: no data is lost when one peer is killed and one has damaged bytes under load."""
    chaos(
        tmp_path / "run",
        Plan(
            clients=2,
            keys=12,
            seconds=0,
            hold_s=2.0,
            port=free_base(3),
            faults=("kill", "corrupt"),
            kill_each=False,
        ),
    )


@pytest.mark.soak
def test_a_run_with_every_fault_loses_no_data(large_path: Path) -> None:
    """Goal: no data is lost in a run with every fault that this machine allows."""
    chaos(large_path / "run", Plan(seconds=seconds(0, 180), port=free_base(3)))


def short(code: str, peers: int, *faults: str) -> Plan:
    return Plan(
        peers,
        clients=2,
        keys=16,
        seconds=0,
        hold_s=2.0,
        port=free_base(peers),
        faults=faults,
        code=code,
        options=FEW,
    )


@pytest.mark.slow
@pytest.mark.parametrize(("code", "peers"), [("2+1", 3), ("4+2", 6)])
def test_a_short_run_with_a_code_loses_no_data(large_path: Path, code: str, peers: int) -> None:
    chaos(large_path / "run", short(code, peers, "kill", "freeze", "corrupt", "lose"))


@contextmanager
def rot_unread(machines: Machines, peer: int, chance: Random) -> Iterator[None]:
    """Damage every fragment on the peer, also that of an object which no client reads."""
    with machines.client() as client:
        client.put(BUCKET, "unread", content(1, 300_000))
    wait_until(lambda: (found := audit(machines.directories)).coded and not found.uncoded, "it is coded")
    Backup(machines.directory(peer).parent).complete(machines)  # a later copy would read it, and so repair it
    machines.kill(peer)
    for segment in (machines.directory(peer) / "segments").glob("0*"):
        data = segment.read_bytes()
        with segment.open("r+b") as file:
            for at in range(50_001, len(data), 100_000):
                if any(data[at : at + 16]):
                    os.pwrite(file.fileno(), bytes((data[at] ^ 1,)), at)
    yield


@contextmanager
def leave_copies(machines: Machines, peer: int, chance: Random) -> Iterator[None]:
    with machines.client() as client:
        client.command_workers("pause", "coder")
        machines.kill(peer)
    with machines.client((peer + 1) % 3) as client:
        # Until then a put leaves two fragments beside its copies, and repair adds the third.
        wait_until(
            lambda: any(node.state == "dead" for node in client.cluster().nodes), "it is believed dead"
        )
        client.put(BUCKET, "copies", content(1, 300_000))
    yield


@pytest.mark.slow
@pytest.mark.parametrize(
    ("begin", "says_done", "problem"),
    [
        (rot_unread, True, "fragments are missing on the disks, but status reports health"),
        (leave_copies, True, "chunks are still copies, but status reports"),
        (leave_copies, False, "coding is not done"),
    ],
    ids=["unscrubbed", "uncoded", "unfinished"],
)
def test_a_run_with_a_code_fails_if_fragments_are_not_there_in_the_end(
    large_path: Path, monkeypatch: pytest.MonkeyPatch, begin: Any, says_done: bool, problem: str
) -> None:
    monkeypatch.setitem(FAULTS, "kill", replace(FAULTS["kill"], during=begin))
    if says_done:
        monkeypatch.setattr("tools.lab.chaos.run.coding_is_done", lambda _: True)
    else:
        monkeypatch.setattr("tools.lab.chaos.run.HEAL_S", 30.0)
    plan = replace(short("2+1", 3, "kill"), clients=1, kill_each=False)
    problems = Run(plan, large_path, lambda _: None).run().problems
    assert any(problem in one for one in problems), problems


@pytest.mark.slow
def test_a_run_fails_if_the_cluster_or_the_backup_loses_a_version(
    large_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    restore, verify = Backup.restore, Run._verify

    def lose_in_cluster(run: Run, machines: Machines, load: Load) -> None:
        key = next(key for key in load.keys[0] if key.versions)
        with machines.client() as client:
            client.delete(VERSIONED, key.name, version=next(iter(key.versions)))
            client.put(BUCKET, "unread", b"only the survey knows it")
        verify(run, machines, load)

    def lose_in_restore(backup: Backup, machines: Machines) -> None:
        restore(backup, machines)
        with machines.client() as client:
            client.delete(BUCKET, "unread")

    monkeypatch.setattr(Run, "_verify", lose_in_cluster)
    monkeypatch.setattr(Backup, "restore", lose_in_restore)
    plan = replace(short("", 3, "freeze"), clients=1, kill_each=False)
    problems = Run(plan, large_path, lambda _: None).run().problems
    assert any("has lost 1 versions" in one for one in problems), problems
    assert any("restore lacks" in one and "unread" in one for one in problems), problems


def test_the_seed_chooses_the_peers_and_a_long_run_never_kills_the_witness(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: `corrupt` draws as many numbers as the stored data asks for. That does not change the later choices."""
    monkeypatch.setattr("tools.lab.chaos.run.CALM_S", 0.0)
    monkeypatch.setattr("tools.lab.chaos.run.audit", lambda _: Mock(bytes=0))
    monkeypatch.setattr("tools.lab.chaos.run.await_whole", lambda *_: 1.0)
    monkeypatch.setattr("tools.lab.chaos.run.moved_bytes", lambda _: {})

    def struck(draws: int, seconds: float = 60.0) -> list[int]:
        peers: list[int] = []

        @contextmanager
        def during(_: object, peer: int, chance: Random) -> Iterator[None]:
            peers.append(peer)
            chance.randbytes(4 * draws)
            yield

        run = Run(Plan(seconds=seconds, hold_s=0.0), tmp_path, lambda _: None)
        for _ in range(20):
            run._strike(
                MagicMock(peers=range(3)), Mock(operations=[]), Fault("draws", "", during, kills=True)
            )
        return peers

    assert struck(1) == struck(40)
    assert set(struck(1)) - set(struck(1, seconds=3600.0)) == {memory.WITNESS}


@pytest.mark.slow
def test_small_outage_and_rebuild_runs_end_without_problems(
    large_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: killing a peer under load causes no errors, and after the loss of a peer all copies are restored."""
    monkeypatch.setattr(outage, "HOLD_S", 6.0)
    told: list[str] = []
    (large_path / "outage").mkdir()
    (found,) = outage.measure(large_path / "outage", ("kill",), 4, free_base(5), 200, told.append)
    assert found.problems == [] and found.errors == 0 and found.healed_s is not None, told
    (large_path / "rebuild").mkdir()
    rebuilt = rebuild.measure(
        large_path / "rebuild", 200, 64 * 1024, 4, free_base(5), told.append, loaded=False
    )
    assert rebuilt.problems == [] and rebuilt.whole_s is not None and rebuilt.heads > 50, (rebuilt, told)
