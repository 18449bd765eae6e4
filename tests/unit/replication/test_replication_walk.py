"""The garbage walk asks for heads in their order, skips nothing, and copes with slow disks and many deletions."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from unittest.mock import AsyncMock

import pytest

from atoll.errors import Unavailable
from peer.base.jobs.workers import Workers
from peer.replication import messages
from peer.replication.chunks.rows import BOTH, KEYS_END, NAME_END, RowKey, decode_reference
from peer.replication.env import durable
from peer.replication.garbage import garbage as garbage_module
from peer.replication.garbage.attempt_state import AttemptStates
from peer.replication.garbage.garbage import Garbage
from peer.replication.garbage.walk import Reference, Walk, WalkLimits, _Position
from peer.storage.records import pack_trailer
from peer.storage.rows import FRAGMENTS_FORMAT
from tests.support.effort import few
from tests.support.replication.chunks import Store, name_of, simulate_stores
from tests.support.replication.collected import ITSELF, collected
from tests.support.replication.world import SPACE, SimPeers
from tools.lab.sim.machine.scratch import MemoryScratch

LIMITS = WalkLimits(page_rows=4, keep_every_pages=1, run_bytes=1000)
CHUNKS = 40


async def put(store: Store, number: int, head: int, *, fragment: bool = False) -> None:
    data = b"%03d" % number * 10
    name, total = name_of(data), b""
    if fragment:
        data += pack_trailer(name, 2, 0, 2 * len(data))
        name, total = b"\2\0" + name, name_of(data)
    with store.pool.take_blocking(0) as lease:
        lease.fill(data)
        write = partial(store.chunks.store.of(name).put, sum=total)
        await durable(
            store.peer.env, partial(write, lease, name, head.to_bytes(20), SPACE.row_key(b"%03d" % head))
        )


def keys_in(store: Store, *tables: str) -> list[bytes]:
    return [key for table in tables for key, _ in store.rows.scan(table, b"", KEYS_END, 1000)]


class Recorded:
    """A walk over copies and fragments with no, one or several references, and what it has had checked."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.chunks: list[bytes] = []
        self.references: list[Reference] = []
        self.fails: Callable[[], bool] = lambda: False

    async def fill(self) -> None:
        store = self.store
        await durable(store.peer.env, lambda done: store.rows.commit([], done, FRAGMENTS_FORMAT))
        for head, number in enumerate([*range(CHUNKS), *[1] * 9]):
            await put(store, number, head, fragment=number % 2 == 1)
        await durable(store.peer.env, partial(store.chunks.store.drop, keys_in(store, "refs")[3:12]))

    def restart(self, scratch: MemoryScratch) -> Walk:
        async def record(seen: list, items: Sequence) -> None:
            if self.fails():
                raise Unavailable("busy")
            seen += items

        store = self.store
        checks = lambda _, keys: record(self.chunks, keys), partial(record, self.references)
        return Walk(store.peer.env, store.rows, store.chunks.store, scratch, LIMITS, *checks)

    def assert_complete(self) -> None:
        assert set(self.chunks) == set(keys_in(self.store, "chunks", "fragments"))
        assert {(one.store.tables, one.key, one.back) for one in self.references} == {
            (kind, key, decode_reference(key, row))
            for kind in BOTH
            for key, row in self.store.rows.scan(kind.refs, b"", KEYS_END, 1000)
        }


@pytest.mark.parametrize("restarts", [False, True])
def test_each_head_is_asked_for_once_and_in_order(restarts: bool) -> None:
    async def scenario(world: SimPeers, store: Store) -> None:
        seen, scratch, parts = Recorded(store), MemoryScratch(), []
        await seen.fill()
        walk = seen.restart(scratch)
        while not parts or walk.under_way:
            parts.append(walk.part(store.peer.replica.epoch.partition_power))
            before = len(seen.references)
            await walk.step()
            if restarts and len(seen.references) > before:
                walk = seen.restart(scratch)
        seen.assert_complete()
        backs = [reference.back for reference in seen.references]
        assert backs == sorted(set(backs)) and not scratch.data
        assert restarts or (parts == sorted(parts) and parts[0] == 0 and 0.9 < parts[-1] < 1)

    simulate_stores(scenario, 1)


@pytest.mark.parametrize("seed", range(few(12, 200)))
def test_nothing_is_skipped_after_errors_and_restarts_or_without_a_scratch_file(seed: int) -> None:
    """Goal (GARBAGE-5)."""

    async def scenario(world: SimPeers, store: Store) -> None:
        seen, rng, walk = Recorded(store), random.Random(seed), None
        await seen.fill()
        seen.fails = lambda: rng.random() < 0.2
        while walk is None or walk.under_way:
            if walk is None or rng.random() < 0.1:
                walk = seen.restart(MemoryScratch(rng.choice([0, 1000, 1 << 20]), rots=rng.random() < 0.3))
            with suppress(Unavailable):
                await walk.step()
        seen.assert_complete()

    simulate_stores(scenario, 1)


@pytest.mark.parametrize("steps", [3, 7])
def test_a_pass_ends_although_no_process_lives_to_collect_all_rows(steps: int) -> None:
    """GARBAGE-6. The smallest sweep takes three steps: a full page, an empty one, and the check."""

    async def scenario(world: SimPeers, store: Store) -> None:
        seen = Recorded(store)
        await seen.fill()
        for step in range(100):
            if step % steps == 0:
                walk = seen.restart(MemoryScratch())
            await walk.step()
            if not walk.under_way:
                break
        seen.assert_complete()
        assert not walk.under_way

    simulate_stores(scenario, 1)


def test_a_stored_sweep_that_begins_with_a_chunk_includes_it() -> None:
    async def scenario(world: SimPeers, store: Store) -> None:
        seen = Recorded(store)
        await seen.fill()
        first = keys_in(store, "chunks")[5]
        await store.peer.replica.notes.keep(b"garbage/walk", _Position(RowKey(False, first)).encode())
        await seen.restart(MemoryScratch()).step()
        assert seen.chunks[0] == first

    simulate_stores(scenario, 1)


@pytest.mark.parametrize("table", range(4))
def test_a_position_of_earlier_software_is_continued(table: int) -> None:
    async def scenario(world: SimPeers, store: Store) -> None:
        seen = Recorded(store)
        await seen.fill()
        rest = keys_in(store, "chunks", "fragments")[5 + CHUNKS // 2 * (table // 2) :]
        await store.peer.replica.notes.keep(b"garbage/walk", [table, rest[0]])
        walk = seen.restart(MemoryScratch())
        while walk.under_way:
            await walk.step()
        assert set(seen.chunks) == set(rest)

    simulate_stores(scenario, 1)


def test_messages_shrink_for_a_cold_disk_and_grow_again() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        asker, *owners = collected(*stores, walks=False)
        asker.peer.replica.prefer = lambda _: [owners[0].peer.id]
        seek_s, sizes = 0.03, []

        def slowly(message: messages.Named | messages.Drop, reply: Callable) -> None:
            sizes.append(count := len(message[-1]))
            answer = messages.Items([True] * count) if isinstance(message, messages.Named) else messages.ACK
            asker.peer.env.call_later(seek_s * count, lambda: reply(answer))

        for kind in (messages.Named, messages.Drop):
            owners[0].peer.replica.serve(kind, slowly)
        asker.garbage.replaced(bytes(20), random.Random(0).randbytes(32 * 300), 0)
        await eventually(lambda: asker.garbage.done >= 300)
        assert not asker.garbage.detail["untold"]
        pairs = [(SPACE.row_key(b"%d" % number), b"") for number in range(1000)]
        assert all(await asker.attempts.named(pairs))
        seek_s, sizes = 0.0, []
        assert all(await asker.attempts.named(pairs)) and sizes[0] < 100 < max(sizes)
        seek_s, sizes = 1.0, []
        assert set(await asker.attempts.named(pairs)) == {None} and len(sizes) == 3

    simulate_stores(scenario)


class Collector:
    """The worker of a single peer. `answer` stands in for the owners of heads, which take `page_s` for a request."""

    def __init__(self, store: Store) -> None:
        self.store, self.page_s, self.asked = store, 0.0, 0
        self.answer: Callable[[bytes], bool | None] = lambda attempt: True

    async def restart(self, summary: Sequence | None = None) -> Garbage:
        env, replica, store = self.store.peer.env, self.store.peer.replica, self.store
        self.states = AttemptStates(env, replica, replica.registers, replica.acceptor.stored, ITSELF)
        self.states.named = self._named
        garbage = Garbage(
            env, store.rows, replica, store.chunks, self.states,
            grace_s=1.0, pass_every_s=100.0, scratch=MemoryScratch(), limits=LIMITS,
        )  # fmt: skip
        garbage.audit.survey = AsyncMock(return_value=b"no lapse")
        if summary:
            garbage.resume(summary)
        replica.serve(messages.Drop, garbage.on_drop)
        self.workers = Workers(env, replica.notes, replica.throttle)
        await self.workers.resume(["garbage"])
        self.workers.add(garbage)
        return garbage

    async def _named(self, pairs: Sequence[tuple[bytes, bytes]]) -> list[bool | None]:
        self.asked += len(pairs)
        await asyncio.sleep(self.page_s if pairs else 0)
        return [self.answer(attempt) for _, attempt in pairs]


def with_collector(scenario: Callable[[Collector, Garbage], Awaitable[None]]) -> None:
    async def filled(world: SimPeers, store: Store) -> None:
        for number in range(CHUNKS):
            await put(store, number, number)
        peer = Collector(store)
        await scenario(peer, await peer.restart())

    simulate_stores(filled, 1)


async def eventually(holds: Callable[[], object]) -> None:
    """The virtual loop has the deadline."""
    while not holds():  # noqa: ASYNC110
        await asyncio.sleep(0.5)


async def passes(garbage: Garbage, count: int) -> None:
    await eventually(lambda: garbage.detail["passes"] >= count)


def test_after_timeouts_only_the_unanswered_are_asked_for_again() -> None:
    async def scenario(peer: Collector, garbage: Garbage) -> None:
        peer.answer = lambda attempt: None if peer.asked == LIMITS.page_rows else True
        garbage.audit.survey.side_effect = [b"no lapse", None, b"no lapse", b"no lapse"]
        await passes(garbage, 3)
        assert peer.asked == CHUNKS + LIMITS.page_rows

    with_collector(scenario)


def test_deletions_overtake_a_slow_walk_and_do_not_look_like_lost_reports(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(garbage_module, "KEYS_PER_STEP", 1)

    async def scenario(peer: Collector, garbage: Garbage) -> None:
        peer.page_s, suspected = 20.0, []
        await eventually(lambda: peer.asked)
        garbage.check_reference = lambda key, back: suspected.append(key)
        for key in keys_in(peer.store, "refs"):
            garbage.replaced(key[NAME_END:], key[2:NAME_END], 0)
        peer.answer = lambda attempt: peer.asked == LIMITS.page_rows
        await eventually(lambda: not keys_in(peer.store, "chunks"))
        status = peer.workers.statuses()[0]
        assert 0.5 < status.part < 0.8 and status.left_s
        await passes(garbage, 1)
        assert not suspected and garbage.passing() is None

    with_collector(scenario)


def test_one_pass_deletes_more_than_its_queue_holds(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(garbage_module, "MAX_DOUBTED", 10)
    monkeypatch.setattr(garbage_module, "CHECKS_PER_STEP", 1)

    async def scenario(peer: Collector, garbage: Garbage) -> None:
        peer.answer = lambda attempt: False
        peer.states.are_dead = lambda pairs: asyncio.sleep(1, [True] * len(pairs))
        await eventually(lambda: not keys_in(peer.store, "refs"))
        assert not garbage.detail["forgotten"]

    with_collector(scenario)


def test_other_deletions_do_not_hold_the_walk_while_a_queue_stays_full(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(garbage_module, "MAX_ORPHANS", 0)

    async def scenario(peer: Collector, garbage: Garbage) -> None:
        for _ in range(100):
            garbage.replaced(b"a" * 20, bytes(32), 0)
            await asyncio.sleep(2)
        assert garbage.detail["passes"] and peer.asked == CHUNKS

    with_collector(scenario)


@pytest.mark.parametrize("is_full", [False, True])
def test_a_clean_restart_costs_no_second_pass_if_the_position_is_stored(is_full: bool) -> None:
    async def scenario(peer: Collector, garbage: Garbage) -> None:
        if is_full:
            garbage._walk._notes.keep = AsyncMock(side_effect=Unavailable("full"))
        await eventually(lambda: peer.asked)
        await peer.workers.pause(["garbage"])
        await asyncio.sleep(1)
        repeated = peer.asked if is_full else 0
        await passes(await peer.restart(garbage.summary()), 2)
        assert peer.asked == CHUNKS + repeated

    with_collector(scenario)


def test_the_references_of_a_rebuild_are_left_to_one_pass_after_it() -> None:
    async def scenario(peer: Collector, garbage: Garbage) -> None:
        await passes(garbage, 1)
        for number in range(CHUNKS, 2 * CHUNKS):
            garbage.expect_many()
            await put(peer.store, number, number)
            await asyncio.sleep(4)
        assert peer.asked == CHUNKS and garbage.summary()[0] is None
        await passes(garbage, 5)
        assert peer.asked == 3 * CHUNKS

    with_collector(scenario)
