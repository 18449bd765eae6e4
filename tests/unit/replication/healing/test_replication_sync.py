"""Copying registers between owners: digests follow every commit, and a pull brings exactly what was missed."""

import asyncio
import random
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from peer.replication.copying.digests import LEAVES, SLICE_ROWS, Digests, entry_of, leaf_of
from peer.replication.copying.reconcile import ASK_S
from peer.replication.copying.registersync import RegisterDataset, ranges_of
from peer.replication.keys import SYSTEM, TABLES, Space, partition_in
from peer.replication.messages import (
    ACCEPT,
    COPY_DIGESTS,
    COPY_LEAVES,
    COPY_LIST,
    NO_GATE,
    OK,
    PREPARE,
    REGISTERS,
)
from peer.replication.registers.coordinator import Assign, Current
from peer.replication.value import encode_row, encode_side, wrap
from tests.support.effort import examples
from tests.support.replication.digests import slices
from tests.support.replication.world import KEY, POWER, SPACE, Peer, SimPeers, ballot_at, rot, simulate
from tests.support.waiting import until

PARTITION = partition_in(KEY)


def keys(count: int) -> list[bytes]:
    return [SPACE.row_key(b"key %d" % number) for number in range(count)]


async def write(peer: Peer, key: bytes, payload: bytes) -> None:
    await peer.replica.registers.change(key, lambda _: Assign(payload))


def dataset_of(peer: Peer) -> RegisterDataset:
    dataset = peer.replica.copies.dataset(REGISTERS)
    assert isinstance(dataset, RegisterDataset)
    return dataset


def digest_by_hand(peer: Peer) -> bytes:
    """The leaves of the digest, computed from the rows on the peer's disk."""
    leaves = [0] * LEAVES
    for start, end in ranges_of(PARTITION):
        for key, _ in peer.disk.tables["rows"].scan(start, end, 10_000):
            leaves[leaf_of(key)] ^= entry_of(key, peer.stored(key).ballot)
    return b"".join(leaf.to_bytes(8, "big") for leaf in leaves)


@pytest.mark.parametrize("asked", [COPY_DIGESTS, COPY_LEAVES])
def test_a_pull_succeeds_if_its_digest_is_dropped_while_it_waits_for_an_answer(asked: int) -> None:
    """Goal: if the digest is dropped during a pull, it is built again and the pull succeeds."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(sender=a, to=c):
            await write(a, KEY, b"missed")
        digests = dataset_of(c).digests
        with world.when(lambda: digests.drop(PARTITION), asked, to=a) as dropped:
            pulled = await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        assert dropped.hits == 1 and pulled.rows == 1 and c.holds() == b"missed"

    simulate(scenario)


# --- digests


@given(
    st.lists(
        st.tuples(st.integers(0, 1200), st.integers(1, 9), st.sampled_from(["commit", "commit", "scan"])),
        max_size=60,
    ),
    st.integers(0, 2 * SLICE_ROWS + 7),
    st.integers(0, 2**32),
)
@settings(deadline=None, max_examples=examples(150))
def test_a_digest_built_during_commits_matches_the_final_rows(
    events: list[tuple[int, int, str]], there: int, seed: int
) -> None:
    """Goal (DIGEST-1, DIGEST-2): a digest that is built while rows are committed, anywhere around the scan's position,
    equals that of the final rows. This holds also if a commit is visible before it is reported to the digest."""
    rng = random.Random(seed)
    rows = {b"%06d" % (2 * number): b"v0" for number in range(there)}
    # Commits that are visible, but not reported to the digest yet: key -> (former value, new value).
    untold: dict[bytes, tuple[bytes | None, bytes]] = {}

    def scan(start: bytes, end: bytes, limit: int) -> list[tuple[bytes, bytes | None]]:
        found = sorted(key for key in rows if start <= key < end)[:limit]
        return [(key, untold[key][0] if key in untold else rows[key]) for key in found]

    digests = Digests(scan, lambda _: [(b"", b"5"), (b"5", b"\xff")], lambda _: 0)

    def tell(key: bytes) -> None:
        digests.fold(key, *untold.pop(key))

    building = slices(digests, 0)
    for number, version, event in events:
        key = b"%06d" % number
        if event == "scan":
            next(building, None)
            continue
        if key in untold:
            tell(key)
        untold[key] = rows.get(key), b"v%d" % version
        rows[key] = b"v%d" % version
        if rng.random() < 0.5:
            tell(key)
    for key in list(untold):
        tell(key)
    for _ in building:
        pass
    for _ in slices(digests, 0):
        pass
    expected = [0] * LEAVES
    for key, row in rows.items():
        expected[leaf_of(key)] ^= entry_of(key, row)
    assert digests.leaves(0) == b"".join(leaf.to_bytes(8, "big") for leaf in expected)


def test_a_digest_that_is_dropped_while_it_is_built_is_begun_anew() -> None:
    async def scenario(world: SimPeers, a: Peer) -> None:
        await write(a, KEY, b"value")
        digests = dataset_of(a).digests
        building = asyncio.ensure_future(digests.make_ready(PARTITION, a.env, a.rows))
        await asyncio.sleep(0)
        assert digests.known and not building.done()
        digests.drop(PARTITION)
        await building
        assert digests.leaves(PARTITION) == digest_by_hand(a)

    simulate(scenario, 1)


def test_digests_follow_every_commit() -> None:
    """Goal: after any writes and deletions each owner's digest agrees with its rows."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        for peer in peers:
            await peer.replica.copies.build(dataset_of(peer), [PARTITION])
        for number, key in enumerate(keys(30)):
            await write(peers[number % 3], key, b"one")
        await asyncio.gather(*(write(peers[number % 3], key, b"two") for number, key in enumerate(keys(20))))
        await peers[0].replica.registers.change(keys(3)[2], lambda _: Assign(None))
        await asyncio.sleep(1)
        for peer in peers:
            assert dataset_of(peer).digests.leaves(PARTITION) == digest_by_hand(peer)
        roots = {dataset_of(peer).digests.root(PARTITION) for peer in peers}
        assert len(roots) == 1, "owners that hold the same have the same digest"

    simulate(scenario)


def test_a_commit_that_failed_leaves_the_digest_as_it_was() -> None:
    """Goal (DIGEST-1): a full disk changes no row and no digest."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await write(a, KEY, b"one")
        await asyncio.sleep(1)
        await c.replica.copies.build(dataset_of(c), [PARTITION])
        before = dataset_of(c).digests.leaves(PARTITION)
        c.disk.full = True
        await write(a, KEY, b"two")
        await asyncio.sleep(1)
        assert dataset_of(c).digests.leaves(PARTITION) == before == digest_by_hand(c)
        c.disk.full = False
        await write(a, KEY, b"three")
        await until(lambda: dataset_of(c).digests.leaves(PARTITION) != before)
        assert dataset_of(c).digests.leaves(PARTITION) == digest_by_hand(c)

    simulate(scenario)


# --- pulling


def test_a_pull_transfers_only_the_rows_that_were_missed() -> None:
    """Goal: an owner that missed ten keys of 400 gets exactly these, with inline bytes and tombstones. For the others only
    digests are sent."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for key in keys(400):
            await write(a, key, b"x" * 50)
        await asyncio.sleep(1)
        world.isolate(c)
        for key in keys(9):
            await a.replica.registers.change(key, lambda _: Assign(b"new", b"inline bytes"))
        await a.replica.registers.change(keys(10)[9], lambda _: Assign(None))
        world.join_up()
        pulled = await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        assert (pulled.rows, pulled.settled) == (10, 0)
        assert pulled.bytes < 400 * 40, "less than all keys with their ballots"
        for key in keys(10):
            assert c.stored(key).ballot == a.stored(key).ballot and c.stored(key).value == a.stored(key).value
        current = await c.replica.registers.read(keys(1)[0], want_side=True)
        assert current.side == b"inline bytes"
        again = await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        assert (again.rows, again.settled) == (0, 0) and again.bytes < 100
        assert dataset_of(c).digests.leaves(PARTITION) == digest_by_hand(c)

    simulate(scenario)


def test_a_write_during_a_digest_rebuild_is_seen_by_the_next_exchange() -> None:
    """Schedule 12: an owner misses writes that are committed before and after the scan's position while another owner
    rebuilds its digest. The next comparison brings them, and then the digests are equal."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        ordered = sorted(keys(3 * SLICE_ROWS))
        await asyncio.gather(*(write(a, key, b"old") for key in ordered))
        await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        for peer in (a, b, c):
            await peer.replica.copies.build(dataset_of(peer), [PARTITION])
        dataset_of(a).digests.drop(PARTITION)
        rebuild = slices(dataset_of(a).digests, PARTITION)
        next(rebuild)
        assert not dataset_of(a).digests.ready(PARTITION)
        with world.lost(sender=a, to=c):
            for key in (ordered[0], ordered[-1]):
                await write(a, key, b"new")
        for _ in rebuild:
            pass
        assert c.holds(ordered[0]) == c.holds(ordered[-1]) == b"old"
        pulled = await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        assert pulled.rows == 2 and c.holds(ordered[0]) == c.holds(ordered[-1]) == b"new"
        assert dataset_of(a).digests.root(PARTITION) == dataset_of(c).digests.root(PARTITION)
        assert dataset_of(a).digests.leaves(PARTITION) == digest_by_hand(a)

    simulate(scenario)


def test_an_owner_that_stays_behind_has_a_digest_rebuilt_once_but_a_wrong_one_is_still_corrected() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(sender=a, to=c):
            await write(a, KEY, b"missed")
            await asyncio.sleep(60)
        digests, dropped = dataset_of(a).digests, []
        for key in keys(3):
            await write(a, key, b"reaches all")
            await asyncio.sleep(1)
            await a.replica.copies.pull(REGISTERS, c.id, [PARTITION])
            dropped.append(not digests.ready(PARTITION))
        assert dropped == [True, False, False]
        for member in (c, b, b):
            digests.fold(KEY, None, b"never stored")
            for _ in range(2):
                await a.replica.copies.pull(REGISTERS, member.id, [PARTITION])
            await a.replica.copies.build(dataset_of(a), [PARTITION])
            assert digests.leaves(PARTITION) == digest_by_hand(a)

    simulate(scenario)


def test_a_pull_from_an_owner_with_older_rows_changes_nothing() -> None:
    """Goal (COPY-1): a pull from an owner with older rows changes nothing."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await write(a, KEY, b"old")
        await asyncio.sleep(1)
        world.isolate(c)
        await write(a, KEY, b"new")
        world.join_up()
        pulled = await a.replica.copies.pull(REGISTERS, c.id, [PARTITION])
        assert pulled.rows == 0 and a.holds() == b"new"

    simulate(scenario)


def test_a_pulled_row_below_a_promise_is_settled() -> None:
    """Goal (COPY-2): if a pulled row is below a promise, it is not stored directly. The register is settled instead, and all
    owners agree."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(c)
        await write(a, KEY, b"chosen without c")
        world.join_up()
        assert (await c.ask(PREPARE, KEY, world.ballot(1_000_000), NO_GATE, False))[0] == OK
        pulled = await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        assert (pulled.rows, pulled.settled) == (0, 1)
        await until(lambda: world.holding(b"chosen without c") == 3)

    simulate(scenario)


def test_a_damaged_row_is_pulled_from_the_other_owners() -> None:
    """Goal (COPY-3): if the source's row is damaged, the puller gets the value from the other owners."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(c)
        await write(a, KEY, b"chosen")
        world.join_up()
        rot(a.disk, "rows", KEY)
        dataset_of(a).digests.drop(PARTITION)
        c_before = c.holds()
        pulled = await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        assert c_before is None and pulled.settled >= 1
        current: Current = await c.replica.registers.read(KEY)
        assert current.payload == b"chosen"

    simulate(scenario)


def test_the_key_ranges_of_a_partition_cover_exactly_its_rows() -> None:
    """Goal: the ranges of a partition cover exactly its rows. Ranges of neighbouring partitions touch."""
    for partition in (0, 1, 255, 256, (1 << 16) - 1):
        for start, end in ranges_of(partition):
            assert partition_in(start) == partition and start[0] in TABLES
            assert start < start + b"\xff" * 1100 < end
            assert len(end) in (1, 3)
    assert [end for _, end in ranges_of(7)] == [start for start, _ in ranges_of(8)]


def test_copies_of_long_keys_and_large_values_fit_into_messages() -> None:
    """Goal: the longest keys with large heads and inline bytes are copied in messages within the size limit."""
    shard = Space(SYSTEM, b"copying!", 1, POWER)
    rows = [shard.row_key(b"k" * 1018 + b"%06d" % number) for number in range(1100)]

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for peer in (a, c):
            writes: list[tuple[str, Any, bytes]] = []
            for number, key in enumerate(rows, 1):
                value = wrap(b"v" * 8_000, b"", b"op-id-01")
                writes.append(("rows", key, encode_row(key, ballot_at(1), number, value)))
                writes.append(("side", number, encode_side(key, bytes(16_384))))
            done = peer.env.future()
            peer.rows.commit(writes, done.set_result)
            assert await done is None
        pulled = await b.replica.copies.pull(REGISTERS, a.id, [partition_in(rows[0])])
        assert pulled.rows == len(rows)
        assert all(b.holds(key) is not None for key in rows)
        answer = a.replica.copies.dataset(REGISTERS).fetch(rows[:256])
        size = sum(len(value) + len(side or b"") for _, _, value, side in answer)
        assert 4 * size / 500_000 < ASK_S, "four at once come in time over half a megabyte a second"

    simulate(scenario)


def test_writes_under_way_do_not_have_a_large_partition_listed_but_a_missed_row_is_still_fetched() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for peer in (a, b, c):
            for key in keys(1200):
                peer.disk.tables["rows"][key] = encode_row(key, ballot_at(5), 0, wrap(b"v", b"", b"12345678"))
        dataset_of(c).digests._counts = lambda key: True

        async def client() -> None:
            for key in keys(1200):
                await write(a, key, b"new")
                await a.env.sleep(0.05)

        a.env.spawn(client(), "client")
        with world.late(0.2, ACCEPT, to=c), world.when(lambda: None, COPY_LIST) as listed:
            await a.env.sleep(1.0)
            await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        assert listed.hits == 0
        with world.lost(ACCEPT, to=c):
            await write(a, KEY, b"missed")
        await c.replica.copies.pull(REGISTERS, a.id, [PARTITION])
        assert c.holds() == b"missed"

    simulate(scenario)
