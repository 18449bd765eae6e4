"""Goal (CONFIRM-1 to CONFIRM-6): a window's chunks are acknowledged only when they are as durable as those of a put."""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from unittest.mock import AsyncMock, Mock, patch

import pytest

from atoll.errors import Full, NotFound, ProtocolError, Refused, Unavailable
from peer.base.buffers import BufferPool
from peer.network.rpc.bulksocket import FRAGMENT_KINDS
from peer.replication.chunks import window
from peer.replication.chunks.confirm import MAX_WRITES, Written
from peer.replication.chunks.headers import WriteFragment
from peer.replication.chunks.ownwrites import OwnWrites
from peer.replication.chunks.store import SMALL_BYTES, OtherEpoch
from peer.replication.fragments.seating import Seating
from peer.replication.hints import CHUNK, FRAGMENT
from peer.replication.messages import CONFIRM, STALE, ConfirmOk
from tests.support.replication.chunks import Store, name_of, owners_first, simulate_stores
from tests.support.replication.fragments import DATA, believe_dead, set_code, simulate_coded
from tests.support.replication.world import SimPeers, next_of, stall_repeatedly

ATTEMPT = b"attempt1"
FORMS = {"messages": (3, None, 2000), "transfers": (3, None, SMALL_BYTES + 1), "fragments": (4, "2+2", 2000)}
"""Peers, code and the size of a chunk. In each, all peers but one are needed."""


class Request:
    """A window of the first store."""

    def __init__(self, world: SimPeers, stores: Sequence[Store], size: int = 2000) -> None:
        self.world, self.stores, self._size = world, stores, size
        self.window = stores[0].chunks.window(ATTEMPT, b"back")
        self.names: list[bytes] = []

    async def write(self, count: int = 3) -> None:
        for _ in range(count):
            with await self.stores[0].pool.take(30) as lease:
                lease.fill(random.Random(len(self.names)).randbytes(self._size))
                self.names.append(await self.window.put(lease))
            await self.window.make_room()

    def durable(self) -> list[int]:
        """For each store, of how many chunks its disk has a reference."""
        tables = [store.peer.disk.tables for store in self.stores]
        keys = [{key[-40:] for name in its if name.endswith("refs") for key in its[name]} for its in tables]
        return [sum(name + ATTEMPT in its for name in self.names) for its in keys]

    async def confirm(self) -> float:
        """Confirm, check that all stores but one have all chunks, and return the virtual seconds."""
        began_s = self.world.now
        await self.window.confirm()
        assert sum(self.durable()) >= (len(self.stores) - 1) * len(self.names)
        return self.world.now - began_s

    async def hinted(self, after_s: float = 1.0) -> list[int]:
        await asyncio.sleep(after_s)
        targets = [key[:8].hex() for key in self.stores[0].peer.disk.tables["hints"]]
        return [targets.count(store.peer.id) for store in self.stores]

    @property
    def stored_again(self) -> int:
        return self.stores[0].chunks.counts["unconfirmed"]


def in_each_form(scenario: Callable[[Request], Awaitable[None]]) -> Callable[[str], None]:
    @pytest.mark.parametrize("form", FORMS)
    def test(form: str) -> None:
        peers, code, size = FORMS[form]

        async def run(world: SimPeers, *stores: Store) -> None:
            if code:
                await set_code(stores, code)
            await scenario(Request(world, stores, size))
            await asyncio.sleep(100)

        simulate_stores(run, peers)

    return test


def slow_down(store: Store, delay_s: float) -> None:
    unsynced = store.chunks.store._unsynced
    unsynced._sync = lambda *given: store.peer.env.call_later(delay_s, partial(store.files.sync, *given))


async def forget(*stores: Store) -> None:
    """Lose what is written, as a restart does."""
    await asyncio.sleep(0.1)
    for store in stores:
        for record in store.chunks.store._unsynced:
            store.files.abandon(record.extent)
        store.chunks.store._unsynced._timer.cancel()
        store.chunks.store._unsynced.__init__(store.peer.env, store.rows, store.files.sync)


async def next_epoch(stores: Sequence[Store]) -> None:
    base = stores[0].peer.replica.epoch
    await asyncio.gather(*(store.peer.replica.epochs.install(next_of(base.number)(base)) for store in stores))


@in_each_form
async def test_each_peer_flushes_once_even_if_it_writes_late(request: Request) -> None:
    syncs = [Mock(wraps=store.files.sync) for store in request.stores]
    for store, sync in zip(request.stores, syncs, strict=True):
        store.chunks.store._unsynced._sync = sync
    request.stores[1].files.append_s = 0.2
    await request.write(10)
    assert not any(request.durable())
    await request.confirm()
    assert not any(await request.hinted()) and not request.stored_again
    assert set(request.durable()) == {10} and {sync.call_count for sync in syncs} == {1}


@in_each_form
async def test_a_peer_without_a_connection_syncs_at_once_and_is_not_asked(request: Request) -> None:
    unlinked = request.stores[1].peer
    request.world.network.unlinked.add(unlinked.id)
    believe_dead(request.world, request.stores[2])
    with request.world.lost(CONFIRM, to=unlinked) as asked:
        await request.write()
        assert request.durable()[:2] == [0, 3]
        await request.confirm()
    assert not asked.hits and not request.stored_again


@in_each_form
async def test_a_peer_that_missed_the_put_gets_its_hints_when_there_is_something_to_fetch(
    request: Request,
) -> None:
    request.stores[1].files.full = True
    await request.write()
    assert not any(await request.hinted())
    await request.confirm()
    assert (await request.hinted())[:3] == [0, 3, 0]


@in_each_form
async def test_a_peer_that_lost_its_writes_gets_hints(request: Request) -> None:
    await request.write()
    await forget(request.stores[1])
    await request.confirm()
    assert (await request.hinted())[:3] == [0, 3, 0] and not request.stored_again
    first = request.stores[0]
    assert {key[8] for key in first.peer.disk.tables["hints"]} == {
        FRAGMENT if first.peer.replica.epoch.seats else CHUNK
    }


@in_each_form
async def test_a_silent_peer_delays_nothing_and_gets_hints(request: Request) -> None:
    await request.write()
    await asyncio.sleep(0.1)
    request.world.silence(request.stores[1].peer)
    assert await request.confirm() < 1
    assert (await request.hinted(6))[:3] == [0, 3, 0]


@in_each_form
async def test_a_chunk_that_repeats_is_written_once(request: Request) -> None:
    for _ in range(3):
        request.names.clear()
        await request.write(1)
    await request.confirm()
    assert max(len(store.files.records) for store in request.stores) == 1


async def write_on_just_enough(request: Request) -> None:
    request.stores[2].files.full = True
    await request.write()
    await asyncio.sleep(1.5)
    request.stores[2].files.full = False


@in_each_form
async def test_chunks_are_put_again_if_a_needed_peer_restarts(request: Request) -> None:
    await write_on_just_enough(request)
    await forget(request.stores[1])
    await request.window.confirm()
    assert request.stored_again == 3 and sum(request.durable()) >= 6


@in_each_form
async def test_chunks_are_put_again_if_a_needed_peer_hangs(request: Request) -> None:
    await write_on_just_enough(request)
    request.world.isolate(request.stores[1].peer)
    await request.confirm()
    assert request.durable()[2] == 3


@in_each_form
async def test_chunks_are_put_again_if_the_own_disk_hangs(request: Request) -> None:
    await write_on_just_enough(request)
    slow_down(request.stores[0], 60)
    assert await request.confirm() < 10


@in_each_form
async def test_repeated_pauses_do_not_prolong_the_wait_for_a_disk_that_hangs(request: Request) -> None:
    await write_on_just_enough(request)
    slow_down(request.stores[0], 60)
    confirming = asyncio.ensure_future(request.window.confirm())
    await stall_repeatedly(request.stores[0].peer.env, 5)
    assert request.stored_again
    await confirming


@in_each_form
async def test_disks_that_are_all_slow_are_waited_for(request: Request) -> None:
    await request.write()
    for store in request.stores:
        slow_down(store, 12)
    await request.confirm()
    assert not any(await request.hinted()) and not request.stored_again


@in_each_form
async def test_disks_that_all_hang_fail_the_request(request: Request) -> None:
    await request.write()
    for store in request.stores:
        slow_down(store, 60)
    with pytest.raises(Unavailable):
        await request.window.confirm()


@in_each_form
async def test_a_silent_majority_fails_the_request_in_five_seconds(request: Request) -> None:
    await request.write()
    request.world.isolate(request.stores[0].peer)
    with pytest.raises(Unavailable):
        await asyncio.wait_for(request.window.confirm(), 5)


@in_each_form
async def test_bytes_that_all_have_lost_ask_for_a_retry(request: Request) -> None:
    await request.write()
    await forget(*request.stores)
    with pytest.raises(Unavailable, match="try again"):
        await request.window.confirm()
    assert not any(await request.hinted())


@in_each_form
async def test_disks_that_fill_up_before_the_commit_are_reported(request: Request) -> None:
    await request.write()
    for store in request.stores:
        store.peer.disk.low = True
    with pytest.raises(Full):
        await request.window.confirm()


@in_each_form
async def test_one_full_disk_among_peers_that_lost_the_bytes_asks_for_a_retry(request: Request) -> None:
    await request.write()
    await forget(*request.stores)
    request.stores[1].peer.disk.low = True
    with pytest.raises(Unavailable, match="try again"):
        await request.window.confirm()


@in_each_form
async def test_writes_of_an_earlier_epoch_are_flushed_and_counted_anew(request: Request) -> None:
    await request.write()
    await next_epoch(request.stores[1:])
    assert await request.confirm() < 1
    assert request.stored_again == 3


def test_nothing_is_confirmed_if_the_epoch_changes_during_the_flush() -> None:
    async def scenario(world: SimPeers, store: Store) -> None:
        request = Request(world, [store])
        await request.write()
        slow_down(store, 0.5)
        answer = store.peer.ask(CONFIRM, [[request.names[0], ATTEMPT]])
        await next_epoch([store])
        assert (await answer)[0] == STALE

    simulate_stores(scenario, 1)


def test_the_window_is_bounded() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        request = Request(world, stores)
        with world.late(3.0, CONFIRM):
            writing = asyncio.ensure_future(request.write(2 * window.MAX_CHUNKS))
            await asyncio.sleep(2.5)
            assert stores[0].chunks.counts["puts"] == window.MAX_CHUNKS
        await writing
        await request.confirm()

    simulate_stores(scenario)


def test_the_newer_half_of_a_full_window_is_confirmed_in_the_end() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        request = Request(world, stores)
        with patch.object(window, "MAX_CHUNKS", 4):
            await request.write(4)
        await request.confirm()
        await asyncio.sleep(1)
        assert stores[0].chunks.counts["confirmed"] == 4 * len(stores)

    simulate_stores(scenario)


def test_fragments_are_confirmed_only_if_they_survive_the_loss_of_a_machine() -> None:
    """Goal (FRAG-2): k + 1 fragments are too few if one machine has two of them."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        receipt = Seating(stores[0].chunks._shared, name_of(DATA)).receipt()
        ordered = [store.peer.id for store in sorted(stores, key=lambda store: store.peer.member.zone)]
        assert receipt.enough({one: one for one in ordered[1:]})
        assert not receipt.enough({one: one for one in ordered[:4]})

    simulate_coded(scenario, "3+3", 6, disks=2)


def test_a_repair_lists_the_fragments_to_confirm_and_has_a_peer_without_a_connection_sync() -> None:
    async def scenario(world: SimPeers, first: Store, unlinked: Store, linked: Store) -> None:
        world.network.unlinked.add(unlinked.peer.id)
        fragments, unconfirmed = first.chunks.fragments, list[Written]()
        with await first.pool.take(30) as lease:
            lease.fill(DATA)
            await fragments.spread(lease, name_of(DATA), ATTEMPT, b"back", [1, 2], unconfirmed=unconfirmed)
        assert [write.member for write in unconfirmed] == [linked.peer.id]
        assert unlinked.peer.disk.tables["fragment_refs"] and not await fragments.confirm_writes(unconfirmed)

    simulate_coded(scenario, "2+1", 3)


def test_one_write_that_syncs_passes_the_queue_while_only_deferred_ones_run() -> None:
    pool, writes, running = BufferPool(4, name="test", chunk_bytes=4096), OwnWrites(1), {}

    def add(name: str) -> None:
        def start(lease, ended) -> None:
            running[name] = ended
            lease.release()

        with pool.take_blocking(0) as lease:
            writes.add(lease, start, Mock(), deferred=name.startswith("deferred"))

    for name in ("deferred 1", "deferred 2", "synced 1", "synced 2"):
        add(name)
    assert list(running) == ["deferred 1", "synced 1"]
    running.pop("deferred 1")(None)
    assert list(running) == ["synced 1"]
    running.pop("synced 1")(None)
    assert list(running) == ["deferred 2", "synced 2"]


def test_fallbacks_confirm_with_their_hints() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        request = Request(world, owners_first(stores, name_of(random.Random(0).randbytes(2000))))
        believe_dead(world, *request.stores[1:3])
        await request.write(1)
        await request.window.confirm()
        assert sum(request.durable()) >= 2 and not request.stored_again and not any(await request.hinted())
        assert [len(store.peer.disk.tables["hints"]) for store in request.stores[3:]] == [1, 1]

    simulate_stores(scenario, 5)


def test_a_confirmation_says_why_it_fails_and_adds_no_reference() -> None:
    async def scenario(world: SimPeers, store: Store) -> None:
        name = await store.put(b"bytes", ATTEMPT)
        good = Written(store.peer.id, store.peer.replica.tag, name, ATTEMPT)
        old, other = good._replace(tag=good.tag - 1), good._replace(attempt=b"attempt2")
        failures = await store.chunks.fragments.confirm_writes([*[good] * MAX_WRITES, old, other])
        assert {write: type(error) for write, error in failures.items()} == {old: OtherEpoch, other: NotFound}
        assert store.references(name) == [ATTEMPT]
        with patch("peer.replication.chunks.confirm.answer_of", AsyncMock(return_value=ConfirmOk([], False))):
            assert isinstance((await store.chunks.fragments.confirm_writes([good]))[good], Refused)
        for references in ([[b"short", ATTEMPT]], [[name, ATTEMPT]] * (MAX_WRITES + 1)):
            assert isinstance(await store.peer.ask(CONFIRM, references), ProtocolError)

    simulate_stores(scenario, 1)


def test_written_fragments_get_the_threads_and_buffers_of_fragments() -> None:
    assert WriteFragment._code[0] in FRAGMENT_KINDS


@pytest.mark.parametrize("deleted", ["reference", "chunk"])
def test_rows_that_are_being_deleted_confirm_nothing(deleted: str) -> None:
    async def scenario(world: SimPeers, store: Store) -> None:
        name, held = await store.put(b"bytes", ATTEMPT), store.chunks.store
        assert await held.are_durable([(name, ATTEMPT)]) == [True]
        if deleted == "reference":
            held.drop([held.key_of(name) + ATTEMPT], Mock())
        else:
            held.drop_delivered(held.key_of(name) + ATTEMPT)
        assert await held.are_durable([(name, ATTEMPT)]) == [False]
        await asyncio.sleep(1)

    simulate_stores(scenario, 1)
