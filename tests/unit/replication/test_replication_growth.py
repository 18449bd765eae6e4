"""Background work grows with what has changed, not with what is stored; and garbage that nobody reports still goes."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import cache, partial
from operator import gt
from typing import Any

import msgpack
import pytest

from peer.identity.accounts.quotas.counting import Counting
from peer.identity.accounts.sweep import Sweep, rules
from peer.objects.damage_search import DamageSearch
from peer.objects.encryption.bucketkeys import KeyId, KeyRecord, Policy, key_row, policy_row
from peer.objects.heads import ENABLED, Unsettled
from peer.objects.lifecycle import upkeep
from peer.objects.lifecycle.rules import SETTING, Lifecycle
from peer.objects.lifecycle.upkeep import Upkeep
from peer.objects.references import NAMING
from peer.replication.chunks.rows import decode_reference
from peer.replication.env import durable
from peer.replication.garbage import audit, garbage, purge
from peer.replication.healing import antientropy
from peer.replication.healing.service import Healing, HealingOptions
from peer.replication.keys import OBJECT
from peer.replication.messages import DROP, HELD
from peer.replication.registers.coordinator import Assign
from tests.support.accounts.world import accounts_of
from tests.support.bare_parts import bare_objects, bare_storage
from tests.support.objects.world import Body
from tests.support.replication.chunks import CHUNK_BYTES, Store, simulate_stores
from tests.support.replication.world import SimPeers
from tests.support.waiting import until

HOUR_S, DAY_S = 8.0, 1000.0
TABLES = ("rows", "refs", "chunks")


class Peer:
    """A peer with all workers that read rows of objects or chunks. `read` counts these rows, and lookups of absent ones."""

    def __init__(self, store: Store) -> None:
        replica, rows = store.peer.replica, store.peer.rows
        self.store, self.read = store, 0
        options = HealingOptions(garbage_after_s=1.0, garbage_every_s=HOUR_S, tombstone_age_s=HOUR_S)
        storage = bare_storage(store.rows, store.files, store.pool)
        self.healing = Healing(
            replica, store.chunks, storage, NAMING, lambda _: True, print, options, host_of=lambda member: ""
        )
        self.garbage = self.healing.garbage
        self.objects = bare_objects(replica, store.chunks, store.pool, inline_max=4, garbage=self.garbage)
        self.silent = bare_objects(replica, store.chunks, store.pool, inline_max=4)
        """Reports no garbage."""
        self.upkeep = Upkeep(replica, rows, self.objects, pass_every_s=HOUR_S, day_s=DAY_S)
        sweep = Sweep(
            replica, rows, rules(accounts_of(store.peer), self.objects.buckets), pass_every_s=HOUR_S
        )
        search = DamageSearch(replica, rows, store.chunks, self.healing, self.objects.damage)
        self.healing.begin(False)
        for worker in (self.upkeep, Counting(replica), sweep, search):
            self.healing.workers.add(worker)
        for name in TABLES:
            self._watch(name, store.peer.disk.tables[name])

    def _watch(self, name: str, table: Any) -> None:
        scan, get = table.scan, table.get

        def scanning(*arguments: Any) -> Any:
            found = scan(*arguments)
            self.read += sum(name != "rows" or key[0] >= OBJECT for key, _ in found)
            return found

        def getting(key: Any) -> Any:
            self.read += name != "rows" or key[0] >= OBJECT
            return get(key)

        table.scan, table.get = scanning, getting


class WorkerPeers:
    def __init__(self, world: SimPeers, stores: tuple[Store, ...]) -> None:
        self.world, self.peers = world, [Peer(store) for store in stores]
        self.objects, self.silent = self.peers[0].objects, self.peers[0].silent

    async def put(self, key: bytes, content: bytes, bucket: str = "plain") -> None:
        await self.objects.put(bucket, key, Body(content), size=len(content), content_type="")

    async def keep_versions(self, *rules: dict[str, Any]) -> None:
        await self.objects.buckets.create("kept", 4)
        await self.objects.buckets.set_versioning("kept", ENABLED)
        await self.objects.settings.set("kept", SETTING, Lifecycle.parse({"rules": list(rules)}).encode())

    async def cost(self, hours: int, work: Awaitable[Any] | None = None) -> int:
        """The rows that all peers read during `work` and the hours after it."""
        before = sum(peer.read for peer in self.peers)
        if work is not None:
            await work
        await asyncio.sleep(hours * HOUR_S)
        return sum(peer.read for peer in self.peers) - before

    async def rests(self) -> None:
        for _ in range(8):
            if not await self.cost(2):
                return
        raise AssertionError("the peers keep reading")

    def walked(self) -> list[int]:
        return [peer.garbage.detail["walked"] for peer in self.peers]

    def rows(self, table: str) -> int:
        return sum(len(peer.store.peer.disk.tables[table]) for peer in self.peers)


@pytest.fixture(autouse=True)
def short_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(antientropy, "PASS_EVERY_S", HOUR_S / 2)


def simulate(scenario: Callable[[WorkerPeers], Awaitable[None]], peers: int = 3) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        await world.found()
        cluster = WorkerPeers(world, stores)
        await cluster.objects.buckets.create("plain", 4)
        await scenario(cluster)

    simulate_stores(run, peers, founded=False)


@cache
def costs(keys: int) -> dict[str, int]:
    """The rows read for each event, and for all that follows from it, with so many keys in each of two buckets."""
    found: dict[str, int] = {}

    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.keep_versions({"expire": {"days": 30}}, {"expire_old": {"days": 30}})
        for bucket in ("plain", "kept"):
            for number in range(keys):
                await cluster.put(b"%d" % number, f"{bucket} {number}".encode(), bucket)
        for number in range(1, 20):  # each owner searches a partition once, at its first purge
            await cluster.objects.delete("plain", b"%d" % number)
        await cluster.rests()
        found["put"] = await cluster.cost(2, cluster.put(b"new", b"a new key"))
        found["overwrite"] = await cluster.cost(2, cluster.put(b"new", b"other bytes"))
        found["version"] = await cluster.cost(2, cluster.put(b"0", b"a new version", "kept"))
        found["delete"] = await cluster.cost(4, cluster.objects.delete("plain", b"new"))
        found["nothing"] = await cluster.cost(2)
        for peer in cluster.peers:
            peer.healing.workers.start(["garbage", "upkeep"])
        found["walk"] = await cluster.cost(1)
        assert cluster.rows("chunks") == 3 * (2 * keys - 19 + 1)

    simulate(scenario)
    return found


@pytest.mark.parametrize("keys", [120, pytest.param(1200, marks=pytest.mark.slow)])
def test_one_change_costs_the_same_in_a_small_and_in_a_large_store(keys: int) -> None:
    """Goal (GARBAGE-3, GARBAGE-4, UPKEEP-4, PURGE-2): the request's own reads are included."""
    small, large = costs(30), costs(keys)
    assert large["nothing"] == 0 and large["walk"] > 3 * small["walk"]
    for event in ("put", "overwrite", "version", "delete"):
        assert 0 < large[event] <= small[event] + 5, event
        assert keys < 1000 or large[event] < large["walk"] / 100, event


MANY_CHUNKS = b"".join(bytes([number]) * CHUNK_BYTES for number in range(4))


def test_garbage_that_nobody_reports_goes_from_all_peers() -> None:
    """Goal (LAPSE-2): also from those that own neither the head nor the witness."""

    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.put(b"key", MANY_CHUNKS)
        await cluster.put(b"live", b"these bytes stay")
        await cluster.rests()
        await cluster.silent.delete("plain", b"key")
        await until(lambda: cluster.rows("chunks") == 3, 3 * HOUR_S)

    simulate(scenario, 6)


def test_a_report_that_reaches_no_other_owner_brings_a_walk() -> None:
    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.put(b"key", MANY_CHUNKS)
        await cluster.rests()
        for peer in cluster.peers:  # neither may help
            await peer.healing.workers.pause(["anti-entropy"])
            peer.store.peer.replica.acceptor.watchers.remove(peer.garbage.audit.watch)
        with cluster.world.lost(DROP):
            await cluster.objects.delete("plain", b"key")
            await until(lambda: not cluster.peers[0].store.peer.disk.tables["chunks"], 4 * HOUR_S)
        await until(lambda: cluster.rows("chunks") == 0, 3 * HOUR_S)

    simulate(scenario)


def test_garbage_goes_that_a_walk_took_for_live_because_a_head_was_unsettled() -> None:
    """Goal (LAPSE-2): the value that replaces such a head names no witness."""

    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.put(b"key", b"some bytes")
        await cluster.rests()
        peer = cluster.peers[0].store.peer
        row = next(key for key in peer.disk.tables["rows"] if key[0] == OBJECT)
        gate = (await cluster.objects.buckets.find("plain", cached=True)).generation
        unsettled = Unsettled(b"t" * 20, b"t" * 20, False).encode()
        await peer.replica.registers.change(row, lambda _: Assign(unsettled), gate=gate)
        await cluster.rests()
        assert cluster.rows("chunks") == 3
        await peer.replica.registers.change(row, lambda _: Assign(None), gate=gate)
        await until(lambda: cluster.rows("chunks") == 0, 3 * HOUR_S)

    simulate(scenario)


def test_a_peer_that_is_sent_no_report_keeps_checking_its_references() -> None:
    """Goal (GARBAGE-4): a former owner or fallback still has a chunk when its object is deleted."""

    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.put(b"key", b"some bytes")
        await cluster.rests()
        stores = [peer.store for peer in cluster.peers]
        owner = next(one for one in stores if one.peer.disk.tables["refs"])
        other = next(one for one in stores[1:] if not one.peer.disk.tables["refs"])
        [(key, row)] = owner.peer.disk.tables["refs"].items()
        with cluster.world.lost(HELD):
            with await other.pool.take(1) as lease:
                lease.fill(b"some bytes")
                put = partial(other.chunks.store.put, lease, key[2:34], key[34:], decode_reference(key, row))
                await durable(other.peer.env, put)
            await asyncio.sleep(4 * HOUR_S)
            await cluster.objects.delete("plain", b"key")
        await until(lambda: cluster.rows("chunks") == 0, 10 * HOUR_S)

    simulate(scenario, 5)


def test_the_policy_of_encryption_names_no_chunk() -> None:
    """Goal: its row is among those of the buckets' keys, and has as many fields."""
    assert NAMING.first_chunk(policy_row(8), Policy(True, b"master").encode()) is None
    key = KeyRecord(b"a" * 20, b"n" * 32)
    assert NAMING.first_chunk(key_row(KeyId(b"b" * 8, 1), 8), key.encode()) == (key.name, key.attempt)


def test_a_change_of_the_ring_brings_a_walk() -> None:
    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.put(b"key", b"some bytes")
        await cluster.rests()
        walked, replica = cluster.walked(), cluster.peers[0].store.peer.replica
        following = replace(replica.epoch, number=replica.epoch.number + 1)
        await replica.change_ring(lambda now: now if now.number >= following.number else following)
        await until(lambda: all(map(gt, cluster.walked(), walked, strict=False)), 2 * HOUR_S)

    simulate(scenario)


def test_reported_garbage_brings_no_walk_in_a_ring_of_many() -> None:
    """Goal: owners of heads that get no report themselves find that it has arrived."""

    async def scenario(cluster: WorkerPeers) -> None:
        for number in range(12):
            await cluster.put(b"%d" % number, b"content %d" % number)
        await cluster.rests()
        walked = cluster.walked()
        await cluster.cost(3, asyncio.gather(*(cluster.objects.delete("plain", b"%d" % n) for n in range(6))))
        assert cluster.walked() == walked and cluster.rows("chunks") == 3 * 6

    simulate(scenario, 6)


@pytest.mark.parametrize("clean", [True, False], ids=["stop", "crash"])
def test_a_crash_of_one_peer_brings_a_walk_on_all_and_a_stop_does_not(clean: bool) -> None:
    """Goal (LAPSE-1)."""

    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.put(b"key", b"some bytes")
        await cluster.rests()
        walked, peer = cluster.walked(), cluster.peers[1]
        summary = msgpack.unpackb(msgpack.packb(peer.garbage.summary()), use_list=False)
        peer.garbage.audit.resume((None, (), ()))  # as in a new process
        if clean:
            peer.garbage.resume(summary)
        await asyncio.sleep(2 * HOUR_S)
        assert [now > then for now, then in zip(cluster.walked(), walked, strict=True)] == [not clean] * 3

    simulate(scenario)


@pytest.mark.parametrize("delivered", [True, False])
def test_a_stop_brings_a_walk_only_if_a_report_is_on_its_way(delivered: bool) -> None:
    """Goal (LAPSE-2): the next process would not send that report again."""

    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.put(b"key", b"some bytes")
        await cluster.put(b"kept", b"other bytes")
        await cluster.rests()
        walked = cluster.walked()
        with cluster.world.late(1.0, DROP) as reports:
            await cluster.objects.delete("plain", b"key")
            await until(lambda: cluster.rows("chunks") == 3 if delivered else reports.hits > 0, 60)
            cluster.peers[0].garbage.summary()
        await asyncio.sleep(2 * HOUR_S)
        assert (cluster.walked() == walked) is delivered

    simulate(scenario)


@pytest.mark.parametrize("room", [0, 1000], ids=["overflowing", "noted"])
def test_changes_are_dealt_with_whether_or_not_they_can_be_noted(
    room: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a reference that no head names, a lost report, a tombstone, and an object that is expired when it is put."""

    async def scenario(cluster: WorkerPeers) -> None:
        await cluster.keep_versions({"expire": {"date": "2001-01-01"}})
        await cluster.put(b"key", b"some bytes")
        await cluster.rests()
        monkeypatch.setattr(garbage, "MAX_NOTED", room)
        monkeypatch.setattr(audit, "MAX_NOTES", room)
        monkeypatch.setattr(purge, "MAX_NOTED", room)
        monkeypatch.setattr(upkeep, "MAX_CHANGED_KEYS", room)
        first, rows = cluster.peers[0].store, cluster.rows("rows")
        back = next(key for key in first.peer.disk.tables["rows"] if key[0] == OBJECT)
        with first.peer.replica.attempts.one() as attempt:
            await first.put(b"never named", attempt, back)
        await until(lambda: cluster.rows("chunks") == 3, 3 * HOUR_S)
        await cluster.rests()
        await cluster.silent.delete("plain", b"key")
        await until(lambda: (cluster.rows("chunks"), cluster.rows("rows")) == (0, rows - 3), 4 * HOUR_S)
        await cluster.put(b"late", b"x", "kept")
        await until(lambda: sum(peer.upkeep.detail["expired"] for peer in cluster.peers) == 1, 2 * HOUR_S)

    simulate(scenario)
