"""An earlier cluster with a code, encryption, versions and a backup is upgraded machine by machine while clients work."""

import random
import secrets
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from atoll.client import Client, Prefix
from ring.levels import READS
from tests.support.backup.drills import Target, assert_equal, backed_up, s3_of, site, succeed, survey_bucket
from tests.support.cluster.kill_loads import Reader
from tests.support.cluster.steps import metric
from tests.support.cluster.tools import MIB, Paced, Writer, content
from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import LEVEL, earlier_code, runs
from tests.support.s3.bucket_model import BucketModel
from tests.support.s3.comparison import Account
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

PEERS = range(6)
STEADY = [900, 300_000, 2 * MIB + 7]
LONG_S = 300.0


class Lister(Paced):
    """Lists the folders of the bucket `busy` over and over, in pages, while keys in one of them change."""

    def __init__(self, client: Client) -> None:
        self._client = client
        super().__init__("lister")

    def _step(self, number: int) -> None:
        top = list(self._client.list("busy", delimiter="/", page_limit=1))
        assert [isinstance(one, Prefix) and one.prefix for one in top] == ["steady/", "w/"], top
        assert len(list(self._client.list("busy", "steady/", page_limit=2))) == len(STEADY)


class Machines:
    """Three machines with two peers each, and two buckets: `plain`, and `sealed` with versions and encryption."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.buckets = [BucketModel("plain", versioned=False), BucketModel("sealed", versioned=True)]
        self.steps: list[str] = []

    def accounts(self) -> list[Account]:
        world = self.world
        return [
            Account(world.place(peer).s3_url, *world.credentials) for peer in filter(world.running, PEERS)
        ]

    def stop(self, machine: int) -> None:
        assert [self.world.stop(peer) for peer in PEERS if peer // 2 == machine] == [0, 0]

    def start(self, machine: int, code: Path | None) -> None:
        self.world.code = code
        self.world.start_again()
        assert all(runs(self.world, peer, code) for peer in PEERS if peer // 2 == machine)
        self.wait_healthy()

    def wait_healthy(self) -> None:
        wait_until(
            lambda: all(self.world.json_of("/v1/cluster", peer=peer)["verdict"] == "healthy" for peer in PEERS),
            f"healthy after {self.steps}", LONG_S,
        )  # fmt: skip

    def step(self, name: str) -> None:
        """Change the buckets through any peers, then compare them through every peer."""
        top = f"{len(self.steps):02d}-{name}/"
        for bucket in self.buckets:
            self._change(bucket, top, self.steps[-1] if self.steps else "")
        self.steps.append(top)
        self.check()

    def _change(self, bucket: BucketModel, top: str, last: str) -> None:
        """What a step leaves below `top` is changed by the next one, and then stays."""
        accounts = self.accounts()

        def at() -> Account:
            return random.choice(accounts)

        for key in (
            "a",
            "a-",
            "a/",
            "a/b/c",
            "a0",
            "deleted/1",
            "deleted/2",
            "erased/1",
            "erased/2/3",
            "thin/1",
            "thin/2",
        ):
            bucket.put(at(), top + key)
        bucket.put(at(), f"{top}copies", 200_000)
        bucket.put(at(), f"{top}coded", MIB + 300_001)
        for key in ("aborted/1", "completed/1", "open/1"):
            bucket.add_part(at(), top + key, 70_000)
        if last:
            bucket.put(at(), f"{last}a", 30_000)
            bucket.put(at(), f"{last}later/1")
            for key in ("deleted/1", "deleted/2", "thin/1"):
                bucket.delete(at(), last + key)
            bucket.erase(at(), f"{last}erased/")
            bucket.abort(at(), f"{last}aborted/1")
            bucket.complete(at(), f"{last}completed/1")

    def check(self, *, everything: bool = False) -> None:
        """`everything`: look into the folders of all steps, not only into those of the last two."""
        tops = self.steps if everything else self.steps[-2:]
        below = [f"{top}{folder}" for top in tops for folder in ("", "deleted/", "erased/", "thin/")]
        names = [top + key for top in tops for key in ("a", "copies", "coded", "completed/1")]
        for at in self.accounts():
            for bucket in self.buckets:
                bucket.check_listings(at, below)
                for key in filter(bucket.keys.__contains__, (*names, "parts", "two levels")):
                    bucket.check_reads(at, key)


@contextmanager
def founded(home: Path, earlier: Path, target: Target) -> Iterator[Machines]:
    """A cluster of the earlier version, set up by that version's commands."""
    home.mkdir()
    (home / "master").write_text(secrets.token_hex(32))
    world = ClusterWorld(
        home / "peers", len(PEERS), options=["--chunk-size", "1MiB"], code=earlier,
        environment={"ATOLL_ENCRYPTION_KEY_FILE": str(home / "master")},
        under=lambda peer: ["/usr/bin/env", f"ATOLL_ZONE=m{peer // 2}"],
    )  # fmt: skip
    with world, world.client() as client:
        machines = Machines(world)
        world.set_code("4+2")
        client.encryption(new_buckets=False)
        for name in ("plain", "sealed", "busy"):
            client.create_bucket(name)
        for name in ("sealed", "busy"):
            client.encrypt_bucket(name)
        client.set_versioning("sealed", enabled=True)
        assert world.atoll(*target.add, code=earlier).returncode == 0
        machines.wait_healthy()
        yield machines


def lists_by_index(world: ClusterWorld, peer: int) -> bool:
    assert world.call("GET", "/v1/buckets/plain/objects?delimiter=/", peer=peer).status == 200
    return metric(world, peer, 'scan_events_total{event="by_index"}') > 0


def assert_no_traceback(world: ClusterWorld) -> None:
    for place in world.layout.places:
        assert "Traceback" not in (log := place.log.read_text()), log[log.find("Traceback") - 300 :][:4000]


def upgrade(machines: Machines, earlier: Path, work: Callable[[], None]) -> None:
    """`work` waits until the clients in the background have made progress."""
    world = machines.world
    for bucket in machines.buckets:
        for key in ("parts", "two levels"):
            bucket.add_part(machines.accounts()[0], key, 5 * MIB + 1)
        bucket.add_part(machines.accounts()[1], "parts", 300_000)
        bucket.complete(machines.accounts()[2], "parts")
    machines.step("old")
    for machine, code in ((0, None), (1, None), (0, earlier), (2, None), (0, None)):
        machines.stop(machine)
        work()
        if machine == 2:
            machines.step("missed")
        machines.start(machine, code)
        machines.step(f"m{machine}-{'back' if code else 'new'}")
    machines.check()
    wait_until(
        lambda: all(world.json_of("/v1/cluster/ring", peer=peer)["format_level"] == READS for peer in PEERS),
        "all have the newest format level",
    )
    for bucket in machines.buckets:
        bucket.add_part(machines.accounts()[3], "two levels", MIB + 5)
        bucket.complete(machines.accounts()[4], "two levels")
    work()
    for peer in PEERS:
        wait_until(partial(lists_by_index, world, peer), "the indexes are built", LONG_S)
    machines.step("raised")
    machines.stop(2)
    machines.check(everything=True)
    assert sum(metric(world, peer, 'chunk_events_total{event="decoded"}') for peer in PEERS[:4]) > 0
    machines.start(2, None)


def test_listings_and_reads_stay_alike_at_every_step_of_an_upgrade(
    large_path: Path, record_property: Callable[[str, object], None]
) -> None:
    """Goal: every peer lists keys, folders, versions and uploads exactly as they were written, and reads objects of all
    steps whole and in ranges: with both versions mixed, with a machine away, and after a downgrade and a second upgrade.
    No request of the clients in the background fails, and the backup restores the same."""
    earlier, target = earlier_code(large_path / "earlier", LEVEL - 1), Target.folder(large_path / "target")
    with founded(large_path / "old", earlier, target) as machines, machines.world.client() as client:
        for number, size in enumerate(STEADY):
            client.put("busy", f"steady/{number}", content(number, size))
        client.put("busy", "w/", b"")
        with (
            Reader(client, "busy", STEADY, 1) as reader,
            Writer(client, "busy", "w/k", size=40_000, most=100_000) as writer,
            Lister(client) as lister,
        ):

            def work() -> None:
                reader.wait_for(3)
                writer.wait_for(3)
                assert [one.failure for one in (reader, writer, lister)] == [None] * 3

            upgrade(machines, earlier, work)
            work()
        assert lister.steps and writer.check(client)
        backed_up(machines.world)
        succeed(machines.world, "backup", "check", "offsite", "--all")
        succeed(machines.world, "backup", "status", "--wait")
        before = {name: survey_bucket(s3_of(machines.world), name) for name in ("plain", "sealed", "busy")}
        assert_no_traceback(machines.world)
    with site(large_path / "new") as new:
        succeed(new, *target.restore)
        assert_equal(before, {name: survey_bucket(s3_of(new), name) for name in before})
        assert_no_traceback(new)
    record_property(
        "in the background", f"{reader.steps} reads, {len(writer.state)} keys, {lister.steps} listings"
    )
