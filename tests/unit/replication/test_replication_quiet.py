"""Idle peers neither write nor read rows of objects and chunks (WORK-5), and still do all that becomes due."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import msgpack
import pytest

from peer.identity.accounts.quotas.counting import Counting
from peer.objects.heads import ENABLED
from peer.objects.lifecycle.upkeep import Upkeep
from peer.objects.references import NAMING
from peer.replication import meta
from peer.replication.agreement import identity
from peer.replication.env import durable
from peer.replication.healing.antientropy import PASS_EVERY_S
from peer.replication.healing.service import Healing, HealingOptions
from peer.replication.keys import HISTORY, OBJECT, UPLOAD, partition_in
from peer.replication.messages import COPY_DIGESTS, COPY_MARKS
from tests.support.bare_parts import bare_storage
from tests.support.objects.tended import UpkeepPeers
from tests.support.replication.chunks import LARGE, Store, name_of, simulate_stores
from tests.support.replication.world import KEY, SimPeers
from tests.support.waiting import until

HOUR_S, DAY_S = 4.0, 100.0


class Quiet(UpkeepPeers):
    """Three peers with all workers, and short hours. Their objects do not report what they replace, as if every such
    report were lost."""

    def __init__(self, world: SimPeers, stores: tuple[Store, ...]) -> None:
        super().__init__(world, stores)
        self.read: Counter[str] = Counter()
        self.healing: list[Healing] = []
        options = HealingOptions(garbage_after_s=1.0, garbage_every_s=HOUR_S, tombstone_age_s=HOUR_S)
        for store, upkeep in zip(stores, self.upkeep, strict=True):
            replica, storage = store.peer.replica, bare_storage(store.rows, store.files, store.pool)
            healing = Healing(
                replica,
                store.chunks,
                storage,
                NAMING,
                lambda _: True,
                print,
                options,
                host_of=lambda member: "",
            )
            healing.begin(False)
            healing.workers.add(upkeep)
            healing.workers.add(Counting(replica))
            self.healing.append(healing)
            for name in ("rows", "refs", "chunks"):
                self._watch(name, store.peer.disk.tables[name])

    def make(self, number: int) -> Upkeep:
        peer = self.stores[number].peer
        return Upkeep(peer.replica, peer.rows, self.all[number], pass_every_s=HOUR_S, day_s=DAY_S)

    def _watch(self, name: str, table: Any) -> None:
        scan = table.scan

        def counting(start: bytes, end: bytes, limit: int) -> Any:
            found = scan(start, end, limit)
            self.read[name] += sum(name != "rows" or key[0] >= OBJECT for key, _ in found)
            return found

        table.scan = counting

    def activity(self) -> tuple[int, int]:
        return sum(store.peer.disk.sequence for store in self.stores), self.read.total()

    async def rests(self, hours: int = 3) -> None:
        """Wait until no peer has written, or read rows of objects or chunks, for so many hours."""
        for _ in range(6):
            before, passes = self.activity(), self.healing[0].garbage.detail["passes"]
            await asyncio.sleep(hours * HOUR_S)
            if self.activity() == before:
                assert self.healing[0].garbage.detail["passes"] > passes
                return
        raise AssertionError(f"the disks do not rest: {before}, then {self.activity()}; {self.read}")


@pytest.fixture(autouse=True)
def short_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(identity, "REPORT_EVERY_S", 1.0)
    monkeypatch.setattr(identity, "PERSIST_EVERY_S", 2.0)


def simulate(scenario: Callable[[Quiet], Awaitable[None]]) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        cluster = Quiet(world, stores)
        await cluster.a.buckets.create("bucket", 4)
        await scenario(cluster)

    simulate_stores(run)


def test_garbage_and_tombstones_still_go_after_a_rest() -> None:
    """Goal (GARBAGE-3, PURGE-2, ID-8): the disks rest. A deletion whose report is lost changes no reference, but the walk
    finds its garbage; its tombstone is purged, and the disks rest again."""

    async def scenario(cluster: Quiet) -> None:
        await cluster.put(b"kept", LARGE[:100_000])
        await cluster.put(b"key", LARGE[:50_000])
        await cluster.rests()
        name = name_of(LARGE[:50_000])
        assert all(store.holds(name) for store in cluster.stores)
        await cluster.a.delete("bucket", b"key")
        await until(lambda: not any(store.holds(name) for store in cluster.stores), 10 * HOUR_S)
        await cluster.rests()
        for store in cluster.stores:
            assert sum(key[0] == OBJECT for key in store.peer.disk.tables["rows"]) == 1

    simulate(scenario)


def test_the_chunks_of_a_put_that_dies_after_a_pass_still_go() -> None:
    """Goal (GARBAGE-3): no register changes, neither when the chunk is stored nor when its attempt ends."""

    async def scenario(cluster: Quiet) -> None:
        await cluster.put(b"kept", LARGE[:100_000])
        await cluster.rests()
        first = cluster.stores[0]
        back = next(key for key in first.peer.disk.tables["rows"] if key[0] == OBJECT)
        with first.peer.replica.attempts.one() as attempt:
            name = await first.put(b"never named" * 4000, attempt, back)
            await asyncio.sleep(4 * HOUR_S)
            assert all(store.holds(name) for store in cluster.stores)
        await until(lambda: not any(store.holds(name) for store in cluster.stores), 10 * HOUR_S)

    simulate(scenario)


@pytest.mark.parametrize(
    ("rule", "table"),
    [
        ({"expire": {"days": 1}}, OBJECT),
        pytest.param({"expire_old": {"days": 1}}, HISTORY, marks=pytest.mark.slow),
        pytest.param({"abort_uploads": {"days": 1}}, UPLOAD, marks=pytest.mark.slow),
    ],
    ids=["object", "old version", "upload"],
)
def test_what_becomes_due_during_a_rest_expires(rule: dict[str, Any], table: int) -> None:
    """Goal (UPKEEP-4): a rule that is set during a rest counts. The disks rest until its time, too."""

    async def scenario(cluster: Quiet) -> None:
        if table == HISTORY:
            await cluster.a.buckets.set_versioning("bucket", ENABLED)
        await cluster.put(b"key")
        await (cluster.begin(b"key") if table == UPLOAD else cluster.put(b"key"))
        await cluster.rests(2)
        await cluster.set_rules(rule)
        await cluster.rests(2)
        assert cluster.count("expired") == 0
        await until(lambda: cluster.count("expired") == 1, 2 * DAY_S)

    simulate(scenario)


def test_the_last_commits_of_a_peer_are_stored_by_those_that_write_nothing() -> None:
    """Goal (ID-1, ID-8): the evidence against an old copy becomes durable on an idle peer, too."""

    async def scenario(cluster: Quiet) -> None:
        await cluster.rests()
        busy, idle = cluster.stores[0].peer, cluster.stores[1].peer
        for _ in range(2):
            await durable(busy.env, partial(busy.rows.commit, [meta.write(b"any", b"")]))
        sequence = busy.rows.sequence
        await cluster.rests()
        stored = msgpack.unpackb(idle.disk.kept(b"boots"))
        assert max(seen for member, _, seen, _ in stored if member == busy.id) >= sequence

    simulate(scenario)


def test_owners_that_agree_exchange_one_digest_and_still_find_a_missed_write() -> None:
    """Goal: a write that leaves no hint is fetched by the next pass, although its owner has kept the digest of before."""

    async def scenario(cluster: Quiet) -> None:
        world, (a, _, c) = cluster.stores[0].peer.world, (store.peer for store in cluster.stores)
        await cluster.put(b"kept", LARGE[:100_000])
        await asyncio.sleep(PASS_EVERY_S + 10)
        with world.when(int, COPY_DIGESTS) as digests, world.when(int, COPY_MARKS) as marks:
            await asyncio.sleep(PASS_EVERY_S)
        assert (digests.hits, marks.hits) == (0, 6)
        assert all(healing.anti_entropy.compared_s <= PASS_EVERY_S + 1 for healing in cluster.healing)
        await a.plant(b"only here", world.ballot())
        await until(lambda: c.holds() == b"only here", PASS_EVERY_S + 5)

    simulate(scenario)


@pytest.mark.parametrize("during_pass", [False, True])
def test_digests_that_are_built_anew_show_a_row_that_has_vanished(during_pass: bool) -> None:
    """Goal: after a scrub neither the digests from before count, nor do two owners agree because both have none. The
    row's ballot is still in memory."""

    async def scenario(cluster: Quiet) -> None:
        a, _, c = peers = [store.peer for store in cluster.stores]

        def scrub() -> None:
            for peer in peers:
                peer.replica.register_dataset.digests.drop(partition_in(KEY))

        await a.put(b"kept")
        await asyncio.sleep(2 * PASS_EVERY_S + 10)
        del c.disk.tables["rows"][KEY]
        scrub()
        with a.world.when(scrub if during_pass else int, COPY_MARKS):
            await until(lambda: c.holds() == b"kept", PASS_EVERY_S + 5)

    simulate(scenario)
