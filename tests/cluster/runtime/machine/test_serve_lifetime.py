"""One cluster from three peers of the last release to twelve disks at 4+2, while clients work, and out of it again."""

import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from atoll.client import Client
from peer.runtime.recovery.audit import audit
from tests.support.cluster.kill_loads import Reader
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine, MachineWorld
from tests.support.cluster.tools import MIB, Writer, content
from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import earlier_code, runs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

BUCKETS = ("plain", "secret")
STEADY = [900, 30_000, 262_144, 262_145, MIB, 2 * MIB + 7, 3 * MIB - 1, 20 * MIB + 300_000]
WRITTEN_BYTES = 300_001
DISK = ("--capacity", "4GiB")
SETTLES_S = 600.0


class Data:
    """In a plain and an encrypted bucket: unchanging objects, the versions of a diary, and what a writer stores."""

    def __init__(self, client: Client) -> None:
        self.versions: dict[str, dict[str, bytes]] = {bucket: {} for bucket in BUCKETS}
        self.writers = {one: Writer(client, one, "w/", size=WRITTEN_BYTES, most=100_000) for one in BUCKETS}
        self.readers = [Reader(client, bucket, STEADY, seed) for seed, bucket in enumerate(BUCKETS)]
        self._client = client
        for bucket in BUCKETS:
            client.create_bucket(bucket, shards=4)
            client.set_versioning(bucket, enabled=True)
        client.encrypt_bucket("secret")
        for bucket in BUCKETS:
            for number, size in enumerate(STEADY):
                client.put(bucket, f"steady/{number}", content(number, size))

    def go_on(self) -> None:
        """Add a version, and let all clients work for a moment."""
        for bucket, versions in self.versions.items():
            body = content(-len(versions) % 2**40, MIB + 400_000)
            versions[str(self._client.put(bucket, "diary", body).version)] = body
        for one in (*self.readers, *self.writers.values()):
            one.wait_for(3)
            assert one.failure is None
        self.check_old(self._client)

    def check_old(self, client: Client) -> None:
        for bucket, versions in self.versions.items():
            listed = [one.version for one in client.versions(bucket, "diary")]
            assert listed == list(reversed(versions))
            assert all(client.get(bucket, "diary", version=one).read() == versions[one] for one in listed)
            for number, size in enumerate(STEADY):
                start, stop = size // 3, size // 3 + 300_000
                found = client.get(bucket, f"steady/{number}", span=(start, stop)).read()
                assert found == content(number, size)[start:stop], (bucket, number)

    def current(self) -> Iterator[tuple[str, bytes]]:
        for bucket in BUCKETS:
            yield f"{bucket}/diary", next(reversed(self.versions[bucket].values()))
            for number, size in enumerate(STEADY):
                yield f"{bucket}/steady/{number}", content(number, size)
            for key, number_or_none in self.writers[bucket].state.items():
                if number_or_none is not None:
                    yield f"{bucket}/{key}", content(number_or_none, WRITTEN_BYTES)


def disks_of(machines: list[Machine]) -> list[Path]:
    return [disk for machine in machines for disk in machine.disks]


def settle(world: MachineWorld, code: str) -> None:
    """Wait as the manual asks before a machine is stopped: until `status` says that one may fail."""
    disks, seen = len(disks_of(world.machines)), dict[str, Any]()

    def is_settled(machine: Machine) -> bool:
        seen.update(machine.json_of("/v1/cluster") or {"verdict": "silent"})
        coding = seen.get("coding", {})
        return (
            seen["verdict"] == "healthy"
            and len(seen["nodes"]) == disks
            and (coding.get("code"), coding.get("done"), coding.get("survives_machines")) == (code, True, 1)
        )

    def has_done(part: float) -> bool:
        return is_settled(world.machines[0]) or (seen.get("coding", {}).get("part") or 0) >= part

    try:
        for part in (
            0.25,
            0.5,
            0.75,
            0.9,
        ):  # the coder yields to clients, so a busy machine needs many times as long
            wait_until(partial(has_done, part), f"{part:.0%} of {code}", SETTLES_S)
        wait_until(lambda: all(map(is_settled, world.machines)), f"{code} on {disks} disks", SETTLES_S)
    except AssertionError as late:
        raise AssertionError(f"{late}: {seen.get('reasons')} {seen.get('coding')}") from None


def fragments_by_k(disks: list[Path]) -> list[set[int]]:
    """For each disk, the k of its fragments that have references."""
    found = []
    for disk in disks:
        with closing(sqlite3.connect(f"file:{disk}/rows/atoll.db?mode=ro", uri=True)) as rows:
            found.append({key[2] for (key,) in rows.execute("select k from fragment_refs")})
    return found


@pytest.mark.alone
def test_a_released_cluster_is_upgraded_coded_grown_recoded_and_exported_without_one_machine(
    tmp_path: Path, large_path: Path, record_property: Callable[[str, object], None]
) -> None:
    @contextmanager
    def step(what: str) -> Iterator[None]:
        began_s = time.monotonic()
        yield
        record_property(what, f"{time.monotonic() - began_s:.0f} s")
        data.go_on()

    def atoll(*words: str) -> None:
        ran = world.atoll(*words)
        assert ran.returncode == 0, ran.stderr

    master = tmp_path / "master"
    master.write_text(bytes(range(32)).hex())
    environment = {
        "ATOLL_ENCRYPTION_KEY_FILE": str(master), "ATOLL_ROOT_ACCESS_KEY": ACCESS, "ATOLL_ROOT_SECRET_KEY": SECRET,
    }  # fmt: skip
    earlier = earlier_code(tmp_path / "earlier")
    old = ClusterWorld(
        tmp_path / "peers", options=["--chunk-size", "1MiB"], environment=environment, code=earlier
    )
    with (
        closing(old),
        MachineWorld(tmp_path, environment=environment, start=False) as world,
        ExitStack() as load,
    ):
        told = world.machines.pop().environment
        for peer, place in enumerate(old.layout.places):
            machine = Machine(tmp_path / f"m{peer + 1}", place.port, 0, told)
            machine.disks.append(place.directory)
            machine.options += DISK
            world.machines.append(machine)
            old.start(peer, "--zone", machine.name, *DISK)
            old.wait_ready(peer)
        assert runs(old, 0, earlier)
        wait_until(lambda: old.json_of("/v1/cluster")["verdict"] == "healthy", "healthy")
        data = Data(load.enter_context(world.client()))
        for one in (*data.readers, *data.writers.values()):
            load.enter_context(one)
        data.go_on()

        for peer, machine in enumerate(world.machines):
            with step(f"upgrade of {machine.name}"):
                assert old.stop(peer) == 0
                machine.start()
                world.wait_healthy(3)
        with step("2+1"):
            atoll("ring", "set-code", "2+1", "--yes")
            settle(world, "2+1")
        assert fragments_by_k(disks_of(world.machines)) == [{2}] * 3
        for machine in world.machines:
            with step(f"three more disks in {machine.name}"):
                assert machine.stop() == 0
                machine.disks += [machine.new_disk(number) for number in (2, 3, 4)]
                machine.start().wait_ready()
                settle(world, "2+1")
        disks = disks_of(world.machines)
        assert fragments_by_k(disks) == [{2}] * 12
        with step("4+2"):
            atoll("ring", "set-code", "4+2", "--yes")
            settle(world, "4+2")
        load.close()
        assert [one.failure for one in data.readers] == [None, None]

        settle(world, "4+2")
        assert fragments_by_k(disks) == [{4}] * 12
        found = audit(disks, deep=True)
        assert (found.lacking, found.uncoded) == ({}, 0) and found.coded > 2 * sum(STEADY) // MIB
        record_property("coded chunks", found.coded)
        lost, *left = world.machines
        lost.kill()
        with world.client(1, 2) as client:
            data.check_old(client)
            for writer in data.writers.values():
                writer.check(client)
        assert [machine.stop() for machine in left] == [0, 0]

        given = [word for disk in disks_of(left) for word in ("--data", str(disk))]
        atoll("recover", "export", *given, "--encryption-key-file", str(master), str(large_path))
        files = {str(file.relative_to(large_path)) for file in large_path.glob("*/**/*") if file.is_file()}
        for name, body in data.current():
            assert (large_path / name).read_bytes() == body, name
            files.remove(name)
        assert not files
