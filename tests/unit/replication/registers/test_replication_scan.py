"""Listings over shards and owners: complete and correct, whatever one owner has missed (SCAN-1 to SCAN-6)."""

import asyncio
from itertools import islice

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from atoll.errors import Unavailable
from peer.replication.keys import SYSTEM, Space
from peer.replication.messages import ACCEPT, NO_GATE, READ, SCAN
from peer.replication.quorum import HEDGE_S
from peer.replication.registers import scan
from peer.replication.registers.scan import DIGEST, ROWS, Page, digest_of
from peer.replication.value import encode_row, wrap
from tests.support.effort import examples, only
from tests.support.replication.world import POWER, Peer, SimPeers, ballot_at, error_of, rot, simulate
from tests.support.waiting import until

THREE = Space(SYSTEM, b"scanning", 3, POWER)
ONE = Space(SYSTEM, b"scanning", 1, POWER)


async def put(peer: Peer, name: bytes, payload: bytes | None = b"v", space: Space = THREE) -> None:
    await peer.put(payload, space.row_key(name))


async def page(
    peer: Peer, start: bytes = b"", end: bytes = b"", limit: int = 100, space: Space = THREE
) -> Page:
    return await peer.replica.scans.page(space, start, end, limit, NO_GATE)


async def listing(peer: Peer, limit: int = 100, space: Space = THREE) -> list[bytes]:
    """Read all pages. Return the keys."""
    found: list[bytes] = []
    start = b""
    while True:
        one = await page(peer, start, b"", limit, space)
        assert len(one.entries) <= limit
        assert all(start <= key <= (one.bound or key) for key, _ in one.entries)
        found += [key for key, _ in one.entries]
        if one.bound is None:
            assert found == sorted(set(found))
            return found
        assert one.bound >= start
        start = one.bound + b"\0"


def in_shard(shard: int, prefix: bytes, count: int) -> list[bytes]:
    """The first `count` names with this prefix that fall into this shard of THREE."""
    names = (b"%s%04d" % (prefix, number) for number in range(10_000))
    return list(islice((name for name in names if THREE.shard_of(name) == shard), count))


def scan_counts(peer: Peer) -> dict[str, int]:
    return peer.replica.scans.counts


# --- the plain case


@given(
    st.lists(st.tuples(st.integers(0, 12), st.booleans(), st.integers(0, 3)), max_size=25),
    st.integers(1, 9),
    st.integers(1, 4),
)
@settings(deadline=None, max_examples=examples(25))
def test_pages_hold_exactly_the_live_keys(
    steps: list[tuple[int, bool, int]], limit: int, shards: int
) -> None:
    """Goal (SCAN-1, SCAN-2): pages of any size hold exactly the live keys, although one owner or another missed some
    changes."""
    space = Space(SYSTEM, b"scanning", shards, POWER)

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        live: dict[bytes, bytes] = {}
        for number, (name, exists, missing) in enumerate(steps):
            key, payload = b"key %02d" % name, b"%d" % number
            misses = peers[missing] if missing < 3 else None
            coordinator = peers[(missing + 1) % 3]
            if misses is None:
                await put(coordinator, key, payload if exists else None, space)
            else:
                with world.lost(ACCEPT, to=misses):
                    await put(coordinator, key, payload if exists else None, space)
            if exists:
                live[key] = payload
            else:
                live.pop(key, None)
        for peer in peers:
            assert await listing(peer, limit, space) == sorted(live)
        assert dict((await page(peers[0], space=space)).entries) == live

    simulate(scenario)


def test_a_listing_reads_no_single_keys_if_the_owners_agree() -> None:
    """Goal: if the owners agree, one sends rows and another a digest, and no key is read by itself."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        names = [b"%02d" % number for number in range(20)]
        for name in names:
            await put(a, name)
        await put(a, names[3], None)
        await asyncio.sleep(1)
        with world.lost(READ) as reads:
            assert await listing(b) == names[:3] + names[4:]
        assert reads.hits == 0
        assert scan_counts(b) == {"pages": 1, "doubtful_shards": 0, "reads": 0, "by_index": 0}

    simulate(scenario)


def test_a_scan_of_one_shard_returns_only_its_keys() -> None:
    """Goal: a scan of one shard returns only the keys of that shard."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        mine, others = in_shard(1, b"n", 3), in_shard(2, b"n", 2)
        for name in mine + others:
            await put(a, name)
        found = await b.replica.scans.page(THREE, b"", b"", 10, NO_GATE, shard=1)
        assert [key for key, _ in found.entries] == mine and found.bound is None

    simulate(scenario)


def test_a_page_includes_its_start_excludes_its_end_and_stops_at_its_limit() -> None:
    """Goal: `start` is inclusive and `end` exclusive. An empty `end` means no end. A full page says where it ends."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for letter in b"abcdef":
            await put(a, bytes([letter]))
        assert [key for key, _ in (await page(b, b"b", b"e")).entries] == [b"b", b"c", b"d"]
        assert [key for key, _ in (await page(b, b"e")).entries] == [b"e", b"f"]
        first = await page(c, limit=4)
        assert ([key for key, _ in first.entries], first.bound) == ([b"a", b"b", b"c", b"d"], b"d")
        last = await page(c, b"d\0", limit=4)
        assert ([key for key, _ in last.entries], last.bound) == ([b"e", b"f"], None)

    simulate(scenario)


# --- SCAN-1: what is listed is chosen


def test_a_key_that_one_owner_missed_is_listed() -> None:
    """Goal (SCAN-1): an acknowledged key that one owner missed is listed, whichever two owners answer."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(ACCEPT, to=c):
            await put(a, b"key")
        for peer in (a, b, c):
            assert await listing(peer) == [b"key"]

    simulate(scenario)


def test_a_deleted_key_is_not_listed_although_one_owner_missed_the_deletion() -> None:
    """Goal (SCAN-1): a deleted key is not listed, although one owner missed the deletion."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await put(a, b"key")
        await asyncio.sleep(0.1)
        with world.lost(ACCEPT, to=c):
            await put(a, b"key", None)
        for silent in (a, b):
            world.isolate(silent)
            assert await listing(c) == []
            world.join_up()

    simulate(scenario)


def test_a_key_on_one_owner_is_stored_by_a_majority_before_it_is_listed() -> None:
    """Goal (SCAN-1): a value that only one owner holds is stored by a majority before it is listed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.plant(b"left behind", world.ballot(), THREE.row_key(b"key"))
        world.isolate(c)
        assert (await page(b)).entries == [(b"key", b"left behind")]
        world.join_up()
        a.crash()
        assert await c.get(THREE.row_key(b"key")) == b"left behind"
        assert await listing(c) == [b"key"]

    simulate(scenario)


def test_a_key_that_a_majority_lacks_is_listed_only_if_it_can_be_read_afterwards() -> None:
    """Goal (SCAN-1): that two owners answer without the key proves a tombstone on the third, but no value."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.plant(b"left behind", world.ballot(), THREE.row_key(b"key"))
        listed = dict((await page(a)).entries)
        a.crash()
        assert listed.get(b"key") == await c.get(THREE.row_key(b"key"))

    simulate(scenario)


def test_a_listing_returns_the_values_with_the_highest_ballots() -> None:
    """Goal (SCAN-1): a listing returns the newest value, also if the owner that sends rows has an older one."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await put(a, b"key", b"old")
        await asyncio.sleep(0.1)
        with world.lost(ACCEPT, to=c):
            await put(a, b"key", b"new")
        assert (await page(c)).entries == [(b"key", b"new")]

    simulate(scenario)


def test_keys_that_exist_all_the_time_are_listed_while_others_change() -> None:
    """Goal (P4): while other keys change, listings include every key that exists all the time and none that is absent all
    the time."""
    stable = [b"stable %02d" % number for number in range(0, 20, 2)]
    absent = [b"stable %02d" % number for number in range(1, 20, 2)]

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        for name in stable:
            await put(peers[0], name)
        for name in absent:
            await put(peers[0], name)
            await put(peers[0], name, None)

        async def churn(peer: Peer, number: int) -> None:
            for step in range(60):
                await put(peer, b"churn %d" % ((step + number) % 4), None if step % 3 == 0 else b"v")

        churning = [asyncio.ensure_future(churn(peer, number)) for number, peer in enumerate(peers)]
        with world.late(0.004, ACCEPT, to=peers[2]):
            for step in range(12):
                found = set(await listing(peers[step % 3], limit=7))
                assert found.issuperset(stable)
                assert found.isdisjoint(absent)
        await asyncio.gather(*churning)
        assert scan_counts(peers[0])["doubtful_shards"] > 0, "nothing disagreed: the test proves little"

    simulate(scenario)


def test_a_damaged_row_is_listed_from_a_good_owner() -> None:
    """Goal (ACC-4, P5): a key whose row is damaged on one owner is listed with the value of the others."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for name in (b"a", b"b", b"c"):
            await put(a, name, b"payload of " + name)
        await asyncio.sleep(0.1)
        rot(a.disk, "rows", THREE.row_key(b"b"))
        a.crash()
        a.open()
        await a.start()
        assert (await page(a)).entries == [(name, b"payload of " + name) for name in (b"a", b"b", b"c")]

    simulate(scenario)


# --- SCAN-2: how far a page reaches


def test_a_page_ends_where_a_truncated_answer_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (SCAN-2): if one shard's answer is cut off after many tombstones, the page ends there. Keys after that come in
    later pages."""
    monkeypatch.setattr(scan, "WALK_ROWS", 45)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        dead = in_shard(0, b"a", 40)
        late = in_shard(0, b"b", 1)[0]
        other = in_shard(1, b"z", 1)[0]
        for name in dead:
            await put(a, name, None)
        await put(a, late)
        await put(a, other)
        await asyncio.sleep(0.1)
        first = await page(b, limit=10)
        assert first.entries == []
        assert first.bound in dead
        assert await listing(b, limit=10) == [late, other]

    simulate(scenario)


def test_a_page_ends_at_the_smallest_key_at_which_an_answer_was_cut_off() -> None:
    """Goal (SCAN-2): if two answers are cut off at different keys, the page ends at the smaller one."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        names = in_shard(0, b"a", 60)
        with world.lost(ACCEPT, to=c):
            for name in names[::2]:
                await put(a, name)
        for name in names[1::2]:
            await put(a, name)
        await asyncio.sleep(0.1)
        for peer in (a, b, c):
            assert await listing(peer, limit=5) == names

    simulate(scenario)


# --- SCAN-3: silence is not emptiness


def test_without_a_majority_there_is_no_page() -> None:
    """Goal (SCAN-3): without a majority a listing raises Unavailable and returns no partial page."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await put(a, b"key")
        world.isolate(a)
        assert isinstance(await error_of(page(a)), Unavailable)

    simulate(scenario)


def test_a_listing_succeeds_with_one_silent_owner() -> None:
    """Goal: a listing succeeds with any one of three owners silent."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await put(peers[0], b"key")
        await asyncio.sleep(0.1)
        for silent in peers:
            world.isolate(silent)
            for peer in peers:
                if peer is not silent:
                    assert await listing(peer) == [b"key"]
            world.join_up()

    simulate(scenario)


@pytest.mark.parametrize("which", [0, 1, 2])
def test_a_silent_owner_delays_only_the_first_page_by_one_hedge(which: int) -> None:
    """Goal: an owner that is silent but alive by gossip delays a page by HEDGE_S. Later pages ask it last."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await put(peers[0], b"key")
        await asyncio.sleep(0.1)
        silent = peers[which]
        world.silence(silent)
        for peer in peers:
            if peer is not silent:
                begun_s = world.now
                assert await listing(peer) == [b"key"]
                first_s, begun_s = world.now - begun_s, world.now
                assert await listing(peer) == [b"key"]
                assert first_s < HEDGE_S + 0.05 and world.now - begun_s < 0.05

    simulate(scenario)


def test_a_hedged_page_is_complete_although_an_owner_missed_changes() -> None:
    """Goal (SCAN-1): a page is complete also if the owner that replaces a silent one, or the other one, has missed a key."""
    for which in range(3):

        async def scenario(world: SimPeers, *peers: Peer, which: int = which) -> None:
            lagging, silent, asker = peers[which], peers[(which + 1) % 3], peers[(which + 2) % 3]
            await put(asker, b"seen by all")
            with world.lost(ACCEPT, to=lagging):
                await put(asker, b"seen by two")
                await put(asker, b"seen by all", None)
            world.silence(silent)
            for _ in range(2):
                assert await listing(asker) == [b"seen by two"]

        simulate(scenario)


def test_the_late_answer_of_a_slow_owner_is_used_if_no_other_is_left() -> None:
    """Goal: if no other owner is left to ask, the late answer of a slow one is used."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await put(a, b"key")
        await asyncio.sleep(0.1)
        world.silence(c)
        with world.late(3 * HEDGE_S, SCAN, to=b):
            begun_s = world.now
            assert await listing(a) == [b"key"]
            assert world.now - begun_s < 5 * HEDGE_S

    simulate(scenario)


@pytest.mark.parametrize("which", [1, 2, 3])
def test_a_page_does_not_wait_for_a_hung_owner_once_a_slow_majority_has_answered(which: int) -> None:
    """Goal: if all owners are late, the majority that answers may have sent only digests, or only rows. The page then asks
    again, and does not wait for the owner that is alive but never answers."""
    space = Space(SYSTEM, b"scanning", 16, POWER)

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await put(peers[0], b"key", space=space)
        await asyncio.sleep(0.1)
        with world.late(2 * HEDGE_S, SCAN), world.lost(SCAN, to=peers[which]):
            begun_s = world.now
            assert await listing(peers[0], space=space) == [b"key"]
            assert world.now - begun_s < scan.SCAN_S

    simulate(scenario, peers=4)


def test_listings_are_complete_with_more_peers_than_replicas() -> None:
    """Goal (SCAN-3): in a ring with more peers than replicas, every peer returns complete listings."""
    space = Space(SYSTEM, b"scanning", 16, POWER)
    names = [b"%03d" % number for number in range(60)]

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        for number, name in enumerate(names):
            await put(peers[number % 6], name, space=space)
        world.isolate(peers[5])
        for peer in peers[:5]:
            assert await listing(peer, 25, space) == names

    simulate(scenario, peers=6)


def test_requests_of_a_page_are_batched_for_each_peer() -> None:
    """Goal: a page over 16 shards takes at most two requests to other peers in all."""
    space = Space(SYSTEM, b"scanning", 16, POWER)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for number in range(30):
            await put(a, b"%d" % number, space=space)
        await asyncio.sleep(0.1)
        with world.when(lambda: None, SCAN) as scans:
            await page(a, space=space)
        assert scans.hits <= 2

    simulate(scenario)


# --- walks past tombstones


def stored(key: bytes, payload: bytes | None, number: int = 1) -> bytes:
    return encode_row(key, ballot_at(number), 0, wrap(payload, b"", b"op-id-01"))


async def hold(peer: Peer, rows: dict[bytes, bytes]) -> None:
    """Store these rows on the peer's disk directly."""
    future = peer.env.future()
    peer.rows.commit([("rows", key, row) for key, row in rows.items()], future.set_result)
    assert await future is None


@given(
    st.lists(st.one_of(st.none(), st.integers(0, 4_000)), max_size=300),
    st.integers(1, 40),
    st.integers(1, 250),
)
@example(sizes=[None] * 100, limit=10, walk=30)
@settings(deadline=None, max_examples=examples(60))
def test_answers_with_rows_and_with_digests_cover_the_same_range(
    sizes: list[int | None], limit: int, walk: int
) -> None:
    """Goal (SCAN-5, SCAN-6): an owner that sends rows and one that sends a digest cover the same range. Together the answers
    hold all live rows and no tombstones, and none exceeds the requested size."""
    keys = [ONE.prefix(0) + b"%04d" % number for number in range(len(sizes))]
    rows = {
        key: stored(key, None if size is None else b"v" * size) for key, size in zip(keys, sizes, strict=True)
    }
    live = [(key, rows[key]) for key, size in zip(keys, sizes, strict=True) if size is not None]

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await hold(a, rows)
        start, found = b"", []
        while True:
            request = ([ONE.prefix(0)], start, b"", limit, NO_GATE)
            _, [(truncated, last, some, digest)] = await a.ask(SCAN, *request, ROWS, walk)
            assert (await a.ask(SCAN, *request, DIGEST, walk))[1] == [(truncated, last, digest)]
            walked = [
                (key, rows[key]) for key in keys if key[13:] >= start and (key <= last or not truncated)
            ]
            assert digest == digest_of(walked)
            assert len(some) <= limit and len(walked) <= max(walk, limit)
            assert len(some) <= 1 or sum(len(key) + len(row) for key, row in some) <= limit * scan.ROW_BYTES
            found += some
            if not truncated:
                break
            start = last[13:] + b"\0"
        assert found == live

    simulate(scenario)


def test_a_page_skips_thousands_of_tombstones_in_one_round() -> None:
    async def scenario(world: SimPeers, *peers: Peer) -> None:
        space = Space(SYSTEM, b"scanning", 16, POWER)
        dead = [space.row_key(b"%05d" % number) for number in range(6_000)]
        last = space.row_key(b"99999")
        rows = {key: stored(key, None) for key in dead} | {last: stored(last, b"v")}
        for peer in peers:
            await hold(peer, rows)
        with world.when(lambda: None, SCAN) as scans:
            assert await listing(peers[0], 100, space) == [b"99999"]
        rounds = scan_counts(peers[0])["pages"]
        assert scans.hits == 2 * rounds and scan_counts(peers[0])["doubtful_shards"] == 0
        assert rounds == 1

    simulate(scenario)


def test_a_row_that_a_flipped_bit_made_a_tombstone_is_listed() -> None:
    """Goal (SCAN-6): a flipped bit makes a live row look like a tombstone on one owner. The key is still listed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for name in (b"a", b"b", b"c"):
            await put(a, name)
        await asyncio.sleep(0.1)
        row = bytearray(a.disk.tables["rows"][THREE.row_key(b"b")])
        row[33] ^= 0x80
        a.disk.tables["rows"][THREE.row_key(b"b")] = bytes(row)
        await a.restart()
        assert await listing(a) == [b"a", b"b", b"c"]
        assert scan_counts(a)["reads"] == 1

    simulate(scenario)


def test_owners_that_disagree_about_one_shard_do_not_shorten_the_page() -> None:
    """Goal: if the owners of one shard disagree about a key, the page covers as much as it would otherwise."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        space = Space(SYSTEM, b"scanning", 16, POWER)
        rows = {
            key: stored(key, None) for key in (space.row_key(b"%05d" % number) for number in range(3_000))
        }
        for peer in (a, b, c):
            await hold(peer, rows)
        with world.lost(ACCEPT, to=a):
            await put(b, b"00100", b"v", space)
        assert await listing(a, 100, space) == [b"00100"]
        counts = scan_counts(a)
        assert counts["doubtful_shards"] == 1
        assert counts["pages"] == 1

    simulate(scenario)


@pytest.mark.parametrize("purged", [False, True])
def test_no_single_key_is_read_if_two_owners_agree_against_the_third(purged: bool) -> None:
    """Goal: if one owner missed many deletions, or purged its tombstones first, the agreement of the two others is enough.
    No key is read by itself, which would write each tombstone again."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        keys = [THREE.row_key(b"%03d" % number) for number in range(300)]
        for peer in (a, b):
            await hold(peer, {key: stored(key, None, 2) for key in keys})
        if not purged:
            await hold(c, {key: stored(key, b"v") for key in keys})
        await put(a, b"999")
        await asyncio.sleep(0.1)
        for peer in (a, b, c):
            assert await listing(peer) == [b"999"]
        assert sum(scan_counts(peer)["doubtful_shards"] for peer in (a, b, c)) > 0
        assert sum(scan_counts(peer)["reads"] for peer in (a, b, c)) == 0

    simulate(scenario)


def test_a_page_does_not_wait_for_a_silent_owner_if_the_two_others_disagree() -> None:
    """Goal: if two owners disagree and the third is silent, a page still takes less than HEDGE_S."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await put(a, b"key")
        await asyncio.sleep(0.1)
        world.silence(c)
        await listing(a)  # from now on c is asked last
        for number in range(3):
            with world.lost(ACCEPT, to=a), world.lost(ACCEPT, to=c):
                await error_of(put(b, b"key", b"%d" % number))
            begun_s = world.now
            assert await listing(a) == [b"key"]
            assert world.now - begun_s < HEDGE_S
        assert scan_counts(a)["doubtful_shards"] >= 3

    simulate(scenario)


def test_a_key_with_a_tombstone_on_one_owner_is_listed_if_a_read_finds_it() -> None:
    """Goal (SCAN-1): a tombstone that only one owner holds does not hide the key by itself: the key is read, and listed if
    it exists."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(ACCEPT, to=a):
            await put(b, b"key")
        await asyncio.sleep(0.1)
        await c.plant(None, world.ballot(), THREE.row_key(b"key"))
        world.isolate(c)
        assert await listing(a) == [b"key"]
        world.join_up()
        world.isolate(b)
        found = await listing(a)
        world.join_up()
        assert found == ([b"key"] if await a.get(THREE.row_key(b"key")) else [])

    simulate(scenario)


# --- digests


@given(
    st.lists(st.tuples(st.binary(max_size=6), st.integers(0, 5)), max_size=6, unique_by=lambda row: row[0])
)
@settings(deadline=None, max_examples=examples(60))
def test_a_digest_depends_only_on_keys_and_ballots(rows: list[tuple[bytes, int]]) -> None:
    """Goal: digests are equal exactly if keys and ballots are. The rest of the rows does not matter."""
    stored = [
        (key, encode_row(key, ballot_at(n), 0, wrap(b"x", b"", b"op-id-01"))) for key, n in sorted(rows)
    ]
    cut = [(key, row[:25]) for key, row in stored]
    assert digest_of(stored) == digest_of(cut)
    others = [
        (key, encode_row(key, ballot_at(n), 7, wrap(None, b"", b"op-id-02"))) for key, n in sorted(rows)
    ]
    assert digest_of(others) == digest_of(stored)
    for at in range(len(stored)):
        key, number = sorted(rows)[at]
        changed = list(stored)
        changed[at] = (key, encode_row(key, ballot_at(number + 1), 0, b""))
        assert digest_of(changed) != digest_of(stored)
        assert digest_of(stored[:at] + stored[at + 1 :]) != digest_of(stored)


@pytest.mark.parametrize("limit", [1, 1000, 5000])
def test_a_page_has_at_most_1001_rows_whatever_limit_is_requested(limit: int) -> None:
    """Goal (P8): a page holds at most 1,001 rows, whatever limit is requested."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        prefix = ONE.prefix(0)
        rows = [(prefix + b"%05d" % n, wrap(b"v", b"", b"op-id-01")) for n in range(1200)]
        for peer in world.peers:
            writes = [("rows", key, encode_row(key, ballot_at(1), 0, value)) for key, value in rows]
            peer.rows.commit(writes, lambda error: None)
        await until(lambda: all(len(peer.disk.tables["rows"]) == 1200 for peer in world.peers))
        found = await page(a, limit=limit, space=ONE)
        assert len(found.entries) == min(limit, 1001)
        assert found.bound == found.entries[-1][0]

    simulate(scenario)


LONG = b"k" * 1018
"""With six digits behind it a key of 1,024 bytes."""


async def fill(peers: list[Peer], space: Space, keys: list[bytes], value_bytes: int) -> None:
    """Store rows with values of this size on all their owners, under one ballot."""
    rows = [(space.row_key(key), wrap(b"v" * value_bytes, b"", b"op-id-01")) for key in keys]
    for peer in peers:
        owned = [(key, value) for key, value in rows if peer.id in peer.replica.owners_of_row(key).everyone]
        futures = [peer.env.future() for _ in owned]
        for (key, value), future in zip(owned, futures, strict=True):
            peer.rows.commit([("rows", key, encode_row(key, ballot_at(1), 0, value))], future.set_result)
        assert await asyncio.gather(*futures) == [None] * len(owned)


@pytest.mark.parametrize("shards", only([1, 64], [2, 50, 300]))
@pytest.mark.parametrize("value_bytes", [200, 8_000])
def test_answers_with_long_keys_and_much_metadata_fit_into_messages(shards: int, value_bytes: int) -> None:
    """Goal (SCAN-5): listings of the longest keys with large heads are complete. Answers with rows and with digests are cut
    at the same key, and none exceeds the size limit of a message."""
    space = Space(SYSTEM, b"scanning", shards, POWER)
    keys = [LONG + b"%06d" % number for number in range(1500)]

    async def scenario(world: SimPeers, a: Peer, *others: Peer) -> None:
        await fill(world.peers, space, keys, value_bytes)
        assert await listing(a, 1000, space) == keys
        assert scan_counts(a)["doubtful_shards"] == 0
        assert scan_counts(a)["reads"] == 0

    simulate(scenario, peers=6)


def test_answers_fit_into_messages_if_the_owners_disagree() -> None:
    """Goal (SCAN-5): answers also fit into messages if the owners disagree, so that all of them send rows."""
    space = Space(SYSTEM, b"scanning", 64, POWER)
    keys = [LONG + b"%06d" % number for number in range(800)]

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await fill([a, b, c], space, keys, 8_000)
        for number in range(0, 800, 100):
            row = space.row_key(keys[number])
            for peer in (b, c):
                del peer.disk.tables["rows"][row]
        assert await listing(a, 1000, space) == keys
        assert scan_counts(a)["doubtful_shards"] > 0

    simulate(scenario)
