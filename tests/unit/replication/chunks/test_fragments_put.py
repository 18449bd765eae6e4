"""Goal (FRAG-2): a put or a reference is acknowledged on enough fragments of one epoch, or else on a majority of copies."""

import asyncio
import random

import pytest

from atoll.errors import Full, Unavailable
from peer.base.buffers import BufferPool
from peer.replication.chunks.put import STRAGGLE_S
from peer.replication.fragments.put import BEHIND_S
from peer.replication.messages import ADD_FRAGMENT_REFS
from peer.storage.records import TRAILER_BYTES
from ring.changes import joint_of, removed
from tests.support.replication.chunks import CHUNK_BYTES, LARGE, Store, holding, name_of
from tests.support.replication.fragments import (
    DATA,
    LEAST,
    NAME,
    attempts,
    believe_dead,
    by_seat,
    discard,
    held,
    set_code,
    simulate_coded,
)  # fmt: skip
from tests.support.replication.world import SimPeers, error_of

ALL = [[(4, index)] for index in range(6)]


def hinted(store: Store) -> set[str]:
    return {key[:8].hex() for key in store.peer.disk.tables["hints"]}


@pytest.mark.parametrize("through", [0, 5, 6], ids=["data", "parity", "no seat"])
def test_a_put_stores_one_fragment_on_each_holder_and_no_copy(through: int) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        with world.when(lambda: None, ADD_FRAGMENT_REFS) as asked:
            await stores[through].put(DATA)
        assert asked.hits == (6 if through == 6 else 0), "a holder knows that the chunk is new"
        await asyncio.sleep(3)
        assert held(stores) == [*ALL, []]
        assert (holding(stores, DATA), hinted(stores[through])) == (0, set())
        assert [await store.get(NAME) for store in stores] == [DATA] * 7

    simulate_coded(scenario)


def test_the_padding_is_zeros_whatever_the_buffer_held() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stores[0].put(b"small")
        await asyncio.sleep(1)
        await stores[0].put(DATA)
        await asyncio.sleep(1)
        (last,) = (record for record in stores[3].files.records.values() if len(record.name) > 32)
        assert last.data[:-TRAILER_BYTES] == DATA[3 * 12_544 :].ljust(12_544, b"\0")

    simulate_coded(scenario)


def test_a_chunk_of_the_least_length_keeps_its_copies() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        small, large = await stores[0].put(DATA[:LEAST]), await stores[0].put(DATA[: LEAST + 1])
        await asyncio.sleep(1)
        assert (holding(stores, DATA[:LEAST]), holding(stores, DATA[: LEAST + 1])) == (3, 0)
        assert (sum(map(len, held(stores, small))), sum(map(len, held(stores, large)))) == (0, 6)

    simulate_coded(scenario)


def test_an_equal_chunk_is_sent_only_to_holders_that_lack_it_and_are_needed() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stores[0].put(DATA)
        await asyncio.sleep(1)
        await stores[1].put(DATA, b"attempt2")
        await asyncio.sleep(1)
        assert stores[1].bulk.headers == []
        assert all(attempts(stores[index], 4, index) == [b"attempt1", b"attempt2"] for index in range(6))
        await discard(stores[2], 4, 2)
        await discard(stores[4], 4, 4)
        await stores[1].put(DATA, b"attempt3")
        assert sorted(header[3] for header in stores[1].bulk.headers) == [2, 4]

    simulate_coded(scenario)


@pytest.mark.parametrize("fault", ["dead", "silent", "full"])
def test_one_holder_that_takes_nothing_gets_a_hint_and_delays_nothing(fault: str) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        if fault == "dead":
            believe_dead(world, stores[2])
        elif fault == "silent":
            world.isolate(stores[2].peer)
        stores[2].files.full = True
        began = world.now
        await stores[0].put(DATA)
        assert world.now - began < 0.2
        await asyncio.sleep(STRAGGLE_S + 1)
        assert (holding(stores, DATA), hinted(stores[0]), stores[0].lent) == (0, {stores[2].peer.id}, 0)

    simulate_coded(scenario)


@pytest.mark.parametrize("fault", ["dead", "silent", "full", "slow"])
def test_with_only_k_holders_a_put_stores_copies_and_the_next_does_not_try_fragments(fault: str) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        if fault == "dead":
            believe_dead(world, c)
        elif fault == "silent":
            world.isolate(c.peer)
        c.files.full, c.files.append_s = fault == "full", 3 if fault == "slow" else 0.002
        began = world.now
        await a.put(DATA)
        assert world.now - began < (BEHIND_S + 0.2 if fault in ("silent", "slow") else 0.2)
        assert holding((a, b), DATA) == 2
        other = await a.put(DATA[1:])
        assert holding((a, b), DATA[1:]) == 2
        assert held([a, b], other) == [[], []]
        assert await b.get(NAME) == DATA

    simulate_coded(scenario, "2+1", 3)


def test_holders_that_are_all_slow_get_fragments() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        for at, store in enumerate(stores):
            store.files.append_s = 3 + at / 10
        await stores[0].put(DATA)
        assert stores[0].chunks.counts["coded_puts"] == 1

    simulate_coded(scenario)


def test_five_fragments_are_too_few_if_one_machine_has_two_of_them() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        stores[3].files.full = True
        await stores[0].put(DATA)
        assert holding(stores, DATA) >= 2

    simulate_coded(scenario, "4+2", 6, disks=2)


def test_a_put_fails_in_time_and_says_why() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        b.files.full = c.files.full = True
        assert isinstance(await error_of(a.put(DATA)), Full)
        b.files.full = c.files.full = False
        await asyncio.sleep(60)
        world.isolate(b.peer)
        world.isolate(c.peer)
        began = world.now
        error = await error_of(b.put(DATA[1:]))
        assert isinstance(error, Unavailable)
        assert f"{a.peer.id}: silent" in str(error)
        assert world.now - began < 5

    simulate_coded(scenario, "2+1", 3)


@pytest.mark.parametrize("code", ["4+2", "3+2", None])
def test_a_put_that_meets_a_newer_epoch_begins_again_under_it(code: str | None) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await set_code(stores[2:], code)
        await stores[0].put(DATA)
        await asyncio.sleep(1)
        assert holding(stores, DATA) == (0 if code else 3)
        if code:
            k = int(code[0])
            assert all((k, index) in held(by_seat(stores))[index] for index in range(k + 2))
        assert await stores[1].get(NAME) == DATA

    simulate_coded(scenario)


def test_a_put_of_copies_that_meets_the_first_code_begins_again() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        await set_code([a, b, c], None)
        await set_code([b, c], "2+1")
        await a.put(LARGE)
        assert await b.get(name_of(LARGE)) == LARGE

    simulate_coded(scenario, "2+1", 3)


def test_many_clients_share_one_parity_buffer() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        for store in stores:
            store.chunks._shared.parity_pool = BufferPool(1, name="parity", chunk_bytes=CHUNK_BYTES)
            store.chunks._shared.encoding_pool = store.chunks._shared.parity_pool

        async def client(number: int) -> None:
            data = random.Random(number).randbytes(5000)
            name = await stores[number % 3].put(data)
            with await stores[(number + 1) % 3].chunks.get(name, len(data)) as lease:
                assert lease.data == data

        await asyncio.gather(*map(client, range(60)))
        assert sum(store.chunks.counts["coded_puts"] for store in stores) == 60

    simulate_coded(scenario, "2+1", 3)


# --- references without bytes


def test_references_go_to_fragments_or_copies_and_move_no_bytes() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        small = await stores[0].put(b"small")
        await stores[0].put(DATA)
        await asyncio.sleep(1)
        await discard(stores[3], 4, 3)
        await stores[6].chunks.refer_all([NAME, small, NAME], b"attempt2", b"there")
        await asyncio.sleep(2)
        assert [index for index in range(6) if b"attempt2" not in attempts(stores[index], 4, index)] == [3]
        assert sum(b"attempt2" in store.references(small) for store in stores) == 3
        assert (stores[6].bulk.headers, hinted(stores[6])) == ([], {stores[3].peer.id})

    simulate_coded(scenario)


@pytest.mark.parametrize("fault", ["dead", "silent"])
def test_a_reference_that_only_k_holders_can_take_moves_the_bytes(fault: str) -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        datas = [DATA[start:] for start in range(4)]
        names = [await a.put(data) for data in datas]
        world.isolate(c.peer)
        if fault == "dead":
            believe_dead(world, c)
        began = world.now
        await a.chunks.refer_all(names, b"attempt2", b"there")
        assert world.now - began < 10
        assert all(store.references(name) == [b"attempt2"] for store in (a, b) for name in names)
        assert all(holding((a, b), data) == 2 for data in datas)

    simulate_coded(scenario, "2+1", 3)


def test_fragments_and_a_copy_do_not_add_up() -> None:
    async def scenario(world: SimPeers, a: Store, b: Store, c: Store) -> None:
        with await a.pool.take(1) as lease:
            lease.fill(DATA)
            await a.chunks.fragments.spread(lease, NAME, b"attempt1", b"back", [0, 1])
            await a.chunks.fragments.copy_to(lease, NAME, b"attempt1", b"back", [c.peer.id])
        with world.late(0.5, ADD_FRAGMENT_REFS, to=c.peer):
            await a.chunks.refer_all([NAME], b"attempt2", b"there")
        assert [attempts(store, 2, index)[-1:] for index, store in enumerate((a, b, c))] == [
            [b"attempt2"]
        ] * 3

    simulate_coded(scenario, "2+1", 3)


# --- for the coder


def test_confirm_tells_holders_that_lack_from_those_that_do_not_say() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stores[0].put(DATA)
        await asyncio.sleep(1)
        await discard(stores[1], 4, 1)
        world.isolate(stores[2].peer)
        references = [(NAME, b"attempt%d" % number, b"back") for number in range(300)]
        said = await stores[6].chunks.fragments.confirm(
            [*references, (name_of(b"none"), b"attempt", b"back")]
        )
        assert (said.indexes[299], said.lacking[299], said.indexes[300]) == ({0, 3, 4, 5}, {1}, set())
        assert list(said.failures) == [stores[2].peer.id]

    simulate_coded(scenario)


def test_a_holder_that_is_being_removed_confirms_nothing() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await stores[0].put(DATA)
        await asyncio.sleep(1)
        base = stores[0].peer.replica.epoch
        joint = joint_of(base, removed(base, stores[4].peer.id))
        await asyncio.gather(*(store.peer.replica.epochs.install(joint) for store in stores))
        said = await stores[0].chunks.fragments.confirm([(NAME, b"attempt1", b"back")])
        assert (said.indexes, list(said.failures)) == ([{0, 1, 2, 3, 5}], [stores[4].peer.id])

    simulate_coded(scenario)


def test_spread_sends_the_named_fragments_and_tells_who_had_no_room() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        stores[4].files.full = True
        failures: dict[str, object] = {}
        with await stores[1].pool.take(1) as lease:
            lease.fill(DATA)
            spread = stores[1].chunks.fragments.spread
            assert await spread(lease, NAME, b"attempt1", b"back", [1, 4, 5], failures=failures) == {1, 5}  # type: ignore[arg-type]
            assert await spread(lease, NAME, b"attempt1", b"back", [0, 3]) == {0, 3}
        assert isinstance(failures[stores[4].peer.id], Full)
        assert await stores[6].get(NAME) == DATA

    simulate_coded(scenario)
