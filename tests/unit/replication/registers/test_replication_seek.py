"""Listings by the index of keys (INDEX-1 to INDEX-6, SEEK-1 to SEEK-6)."""

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from unittest.mock import patch

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Full, Unavailable
from peer.base.lanes import Lane
from peer.objects.heads import DELETE_MARKER, ENABLED, INLINE, KEPT, NULL_VERSION, Head
from peer.objects.listing import list_objects
from peer.objects.store import Objects
from peer.replication.healing import indexing
from peer.replication.healing.indexing import Indexing
from peer.replication.keys import OBJECT, Space
from peer.replication.messages import ACCEPT, SCAN, SEEK
from peer.replication.registers import seek
from peer.replication.registers.index import INDEX_TABLE, MAX_ANSWERS, index_key
from peer.replication.registers.seek import FOLDER, View
from peer.replication.value import encode_row, is_marker, wrap
from ring.changes import upgraded
from ring.levels import SEEKS_LEVEL
from tests.support.effort import examples
from tests.support.objects.world import objects_of, put
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import POWER, Peer, SimPeers, ballot_at, error_of, rot, simulate
from tools.lab.sim.judges.listing import is_indexed
from tools.lab.sim.machine.disk import SimCache, SimRows


async def index(*peers: Peer) -> None:
    """Do the passes that are due."""
    for peer in peers:
        worker = Indexing(peer.replica, peer.rows)
        while await worker.step():
            pass


async def bucket(stores: tuple[Store, ...], keys: list[bytes], shards: int = 8) -> Objects:
    objects = objects_of(stores[0])
    await index(*(store.peer for store in stores))
    await objects.buckets.create("bucket", shards)
    for key in keys:
        await put(objects, key, b"x")
    await stores[0].peer.env.sleep(1.0)  # for the third owners
    return objects


async def listed(
    objects: Objects, prefix: bytes = b"", delimiter: bytes = b"/", limit: int = 1000
) -> list[bytes]:
    """The keys and folders of all pages."""
    found, after = [], b""
    while after is not None:
        page = await list_objects(
            objects, objects._replica, "bucket", prefix=prefix, delimiter=delimiter, after=after, limit=limit
        )
        found += sorted([*page.prefixes, *(key for key, _ in page.objects)])
        after = page.next
    return found


def folded(keys: list[bytes], prefix: bytes, delimiter: bytes) -> list[bytes]:
    """What a listing shows of these keys, which may repeat; a folder is shown once."""
    names, folders = [], set()
    for key in filter(lambda key: key.startswith(prefix), keys):
        at = key.find(delimiter, len(prefix)) if delimiter else -1
        names.append(key) if at < 0 else folders.add(key[: at + len(delimiter)])
    return sorted([*names, *folders])


@contextmanager
def reads() -> Iterator[Counter[tuple[int, str]]]:
    """Count the range reads of each store and table."""
    counted: Counter[tuple[int, str]] = Counter()
    scan = SimRows.scan

    def counting(rows, table, *arguments):
        counted[id(rows), table] += 1
        return scan(rows, table, *arguments)

    with patch.object(SimRows, "scan", counting):
        yield counted


KEYS = st.lists(st.sampled_from([b"a", b"b", b"/", b"/", b"\0", "é".encode()]), min_size=1, max_size=4).map(
    b"".join
)


@given(
    steps=st.lists(st.tuples(KEYS, st.sampled_from("pppddu"), st.integers(0, 8)), max_size=30),
    views=st.lists(
        st.tuples(st.sampled_from([b"", b"", b"a", b"a/", b"/"]), st.sampled_from([b"/", b"/", b"", b"a/", b"\0"])),
        min_size=1, max_size=3,
    ),
    limit=st.sampled_from([1, 2, 5, 1000]), peers=st.sampled_from([1, 3, 3, 5]), versions=st.booleans(),
    passed=st.sampled_from([3, 8000]), many_bytes=st.sampled_from([0, 60, seek.MIN_CACHED_BYTES]),
)  # fmt: skip
@settings(deadline=None, max_examples=examples(60))
def test_objects_versions_and_uploads_are_listed_whatever_an_owner_missed(
    steps, views, limit, peers, versions, passed, many_bytes
):
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = await bucket(stores, [], 5)
        if versions:
            await objects.buckets.set_versioning("bucket", ENABLED)
        current, history, uploads = set(), [], []
        for key, what, missing in steps:
            key = min(current, default=key) if what == "d" and missing % 2 else key
            with ExitStack() as stack:
                if 0 < missing < peers:
                    stack.enter_context(world.lost(ACCEPT, to=stores[missing].peer))
                if what == "u":
                    await objects.multipart.begin("bucket", key, content_type="a/b")
                    uploads.append(key)
                    continue
                await (put(objects, key, b"x") if what == "p" else objects.delete("bucket", key))
                (current.add if what == "p" else current.discard)(key)
                history.append(key)
        for turn, (prefix, delimiter) in enumerate(views):
            through = objects_of(stores[(turn + 1) % peers])
            assert await listed(through, prefix, delimiter, limit) == folded(list(current), prefix, delimiter)
            for pages, name, expected in (
                (through.versions, "after_version", history if versions else list(current)),
                (through.multipart.uploads, "after_upload", uploads),
            ):
                found, after = [], (b"", "")
                while after is not None:
                    page = await pages(
                        "bucket",
                        prefix=prefix,
                        delimiter=delimiter,
                        limit=limit,
                        after_key=after[0],
                        **{name: after[1]},
                    )
                    entries = page.entries if name == "after_version" else page.uploads
                    found, after = found + sorted([*page.prefixes, *(one.key for one in entries)]), page.next
                assert found == folded(expected, prefix, delimiter)
        assert all(is_indexed(store.peer.disk) for store in stores)
        assert any(store.peer.replica.scans.counts["by_index"] for store in stores)

    with patch.multiple(seek, MAX_EXAMINED=passed, MIN_CACHED_BYTES=many_bytes):
        simulate_stores(scenario, peers)


@given(
    steps=st.lists(
        st.tuples(st.sampled_from([b"a", b"a/", b"a/1", b"a0", b"b/1"]), st.booleans(), st.integers(0, 6)),
        max_size=12,
    ),
    peers=st.sampled_from([1, 3, 4]),
    examined=st.sampled_from([1, seek.MAX_EXAMINED]),
)
@settings(deadline=None, max_examples=examples(60))
def test_a_listing_that_was_repeated_during_a_write_shows_it_afterwards(steps, peers, examined):
    """Goal (INDEX-6)."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, current, env = await bucket(stores, [], 3), set(), stores[0].peer.env
        through, views = objects_of(stores[-1]), [(b"", b"/"), (b"a/", b"")]
        for key, is_put, missing in steps:
            with world.lost(ACCEPT, to=stores[missing].peer) if 0 < missing < peers else ExitStack():
                writing = env.spawn(
                    put(objects, key, b"x") if is_put else objects.delete("bucket", key), "write"
                )
                while not writing.done():
                    await listed(through, *views[missing % 2])
                    await env.sleep(0.0005)
                await writing
            (current.add if is_put else current.discard)(key)
            for view in views:
                assert await listed(through, *view) == folded(list(current), *view)

    with patch.multiple(seek, MIN_CACHED_BYTES=0, MAX_EXAMINED=examined, MIN_STEP=min(examined, 4)):
        simulate_stores(scenario, peers)


def test_a_deleted_tree_is_read_once_while_other_keys_change_and_the_cache_is_bounded() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = await bucket(stores, gone := [b"gone/%0200d" % number for number in range(40)])
        for key in gone:
            await objects.delete("bucket", key)
        await stores[0].peer.env.sleep(1.0)
        with reads() as counted:
            for _ in range(10):
                assert await listed(objects, b"gone/", b"") == []
                await put(objects, b"other", b"x")
                await stores[0].peer.env.sleep(1.0)
        assert {count for (_, table), count in counted.items() if table == INDEX_TABLE} == {1}
        for limit in range(1, 2 * MAX_ANSWERS):
            assert await listed(objects, b"gone/", limit=limit) == []
        own = stores[0].peer.replica.acceptor.index
        assert len(own.answers) == MAX_ANSWERS
        own.found_damaged()
        assert not own.answers

    simulate_stores(scenario)


@pytest.mark.parametrize("peers", [1, 3, 4])
def test_more_tombstones_than_the_cache_could_hold_are_read_once_and_never_sent(peers: int) -> None:
    """Goal (SEEK-6). Four peers own different shards, so their answers end at different keys."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = await bucket(stores, [b"a", b"z/1"])
        for number in range(80):
            await objects.delete("bucket", b"gone/%0900d" % number)
        await stores[0].peer.env.sleep(1.0)
        with patch.object(seek, "msgpack", wraps=msgpack) as packing:
            assert await listed(objects) == [b"a", b"z/"]
        assert not packing.unpackb.called
        with reads() as counted:
            assert await listed(objects) == [b"a", b"z/"]
        assert not counted
        await put(objects, b"new", b"x")
        with patch.object(seek, "walk", wraps=seek.walk) as walk:
            assert await listed(objects) == [b"a", b"new", b"z/"]
        assert len({call.args[1].start for call in walk.call_args_list}) == 1, "only the last part"

    with (
        patch.multiple(seek, MAX_EXAMINED=20, MAX_STEP=4, MIN_CACHED_BYTES=100),
        patch("peer.replication.registers.index.MAX_ANSWERS_BYTES", 16 << 10),
    ):
        simulate_stores(scenario, peers)


def test_an_answer_that_a_thread_has_read_is_cached_unless_a_key_was_written_meanwhile() -> None:
    """Goal (INDEX-6)."""

    async def scenario(world: SimPeers, store: Store) -> None:
        objects, cache, env = await bucket((store,), [b"a"]), store.peer.rows.cache, store.peer.env
        fetch = cache.fetch

        def slow_fetch(read, lane, done) -> None:
            fetch(
                read, lane, lambda error: env.call_later(0.5 * (lane is Lane.LISTING), partial(done, error))
            )

        with patch.object(SimCache, "cold", True), patch.object(cache, "fetch", slow_fetch):
            listing = env.spawn(listed(objects), "list")
            await env.sleep(0.7)  # the gates were fetched first
            await objects.delete("bucket", b"a")
            assert await listing == [b"a"]
            assert await listed(objects) == []
            with reads() as counted:
                assert await listed(objects) == []
        assert not counted

    with patch.object(seek, "MIN_CACHED_BYTES", 0):
        simulate_stores(scenario, 1)


@pytest.mark.parametrize("many_bytes", [0, seek.MIN_CACHED_BYTES], ids=["digests", "packed"])
def test_a_tombstone_that_one_owner_has_is_settled_before_a_listing_omits_the_key(many_bytes: int) -> None:
    """Goal (SEEK-5, SEEK-6): the second owner lacks the key, and the third, which has its value, is silent at first."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, (first, second, third) = await bucket(stores, []), (store.peer for store in stores)
        with world.lost(ACCEPT, to=second):
            await put(objects, b"a", b"x")
            with world.lost(ACCEPT, to=third):
                assert await error_of(objects.delete("bucket", b"a"))
        with world.lost(to=third):
            assert await listed(objects) == []
        with world.lost(to=first):
            assert await listed(objects_of(stores[2])) == []

    with patch.object(seek, "MIN_CACHED_BYTES", many_bytes):
        simulate_stores(scenario)


@pytest.mark.parametrize("peers", [3, 6])
def test_a_folder_costs_each_owner_one_seek_and_no_row(peers: int) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        keys = [b"%d/%03d" % (folder, number) for folder in range(5) for number in range(60)]
        objects = await bucket(stores, [*keys, b"readme"], 64)
        await objects.buckets.set_versioning("bucket", ENABLED)
        for key in keys[::6]:
            await objects.multipart.begin("bucket", key, content_type="a/b")
        await stores[0].peer.env.sleep(1.0)
        folders = [b"%d/" % folder for folder in range(5)]
        with reads() as counted, world.lost(SCAN):
            assert await listed(objects) == [*folders, b"readme"]
        assert max(counted.values()) <= 2 * len(folders)
        assert sum(count for (_, table), count in counted.items() if table == "rows") == 1
        for pages in (objects.versions, objects.multipart.uploads):
            with reads() as counted, world.lost(SCAN):
                assert (await pages("bucket", delimiter=b"/")).prefixes == folders
            assert max(counted.values()) <= 2 * len(folders) + 1
        with reads() as counted:
            page = await list_objects(
                objects, objects._replica, "bucket", prefix=b"3/", delimiter=b"", after=b"", limit=1
            )
        assert [key for key, _ in page.objects] == [b"3/000"] and max(counted.values()) <= 2

    simulate_stores(scenario, peers)


def test_a_folder_that_only_a_stale_owner_has_is_not_listed_and_costs_few_pages() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        gone = [b"gone/%03d" % number for number in range(100)]
        objects = await bucket(stores, [b"a/1", *gone, b"z/1"])
        with world.lost(ACCEPT, to=stores[1].peer):
            for key in gone:
                await objects.delete("bucket", key)
        assert await listed(objects_of(stores[1])) == [b"a/", b"z/"]
        assert stores[1].peer.replica.scans.counts["pages"] <= 3

    simulate_stores(scenario)


@pytest.mark.parametrize("peers", [1, 3])
def test_a_rotten_entry_hides_no_key_and_has_the_index_made_anew(peers: int) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, peer = await bucket(stores, [b"a/1", b"b", b"c"]), stores[0].peer
        rot(peer.disk, INDEX_TABLE, peer.disk.tables[INDEX_TABLE].keys()[0])
        assert await listed(objects) == [b"a/", b"b", b"c"]
        assert not peer.replica.acceptor.index.ready
        await index(peer)
        assert peer.replica.acceptor.index.ready and is_indexed(peer.disk)

    simulate_stores(scenario, peers)


@pytest.mark.parametrize("bit", [0x80, 1], ids=["later", "earlier"])
@pytest.mark.parametrize("finder", ["listing", "check"])
def test_an_entry_that_is_out_of_order_goes_with_the_whole_table(bit: int, finder: str) -> None:
    async def scenario(world: SimPeers, store: Store) -> None:
        keys = [b"%02d" % number for number in range(21)]
        objects, peer = await bucket((store,), keys), store.peer
        table = peer.disk.tables[INDEX_TABLE]
        key = table.keys()[10]
        table.keys()[10] = flipped = bytes([key[0] ^ bit]) + key[1:]
        dict.__setitem__(table, flipped, dict.pop(table, key))
        if finder == "listing":
            assert await listed(objects) == keys
        peer.replica.acceptor.index.check()
        await index(peer)
        assert is_indexed(peer.disk)
        with world.lost(SCAN):
            assert await listed(objects) == keys

    with patch.object(indexing, "ROWS_PER_STEP", 4):
        simulate_stores(scenario, 1)


def test_lost_and_stray_entries_change_no_listing_and_a_check_mends_them() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, peer = await bucket(stores, [b"a/1", b"b", b"c", b"d/1"]), stores[0].peer
        table = peer.disk.tables[INDEX_TABLE]
        before = dict(table.items())
        await objects.delete("bucket", b"c")
        await objects.delete("bucket", b"d/1")
        await peer.env.sleep(1.0)
        for key, entry in before.items():
            table.pop(key) if key.endswith((b"a/1", b"b")) else table.__setitem__(key, entry)
        assert await listed(objects) == [b"a/", b"b"]
        table[b"\x03"] = table[b"\x04no bucket"] = b"?"
        peer.replica.acceptor.index.check()
        await index(peer)
        assert is_indexed(peer.disk)

    simulate_stores(scenario)


def test_a_check_of_a_sound_index_leaves_it_in_use_and_writes_no_entry() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, peer = await bucket(stores, [b"%03d" % number for number in range(50)]), stores[0].peer
        peer.replica.acceptor.index.check()
        worker, number = Indexing(peer.replica, peer.rows), 0
        while await worker.step():
            assert peer.replica.acceptor.index.ready
            number += 1
            peer.env.spawn(put(objects, b"%03d" % (7 * number % 60), b"y"), "put")
        assert worker.detail == {"mended": 0, "passes": 1} and number > 5

    with patch.object(indexing, "ROWS_PER_STEP", 8):
        simulate_stores(scenario)


def test_an_upgraded_disk_builds_its_index_beside_writes_and_over_a_crash() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await world.found(level=SEEKS_LEVEL - 1)
        keys = [b"%d/%02d" % (number % 3, number) for number in range(60)]
        objects, peer = await bucket(stores, keys), stores[1].peer
        assert not peer.disk.tables[INDEX_TABLE] and peer.disk.format < 9
        await stores[0].peer.replica.change_ring(partial(upgraded, level=SEEKS_LEVEL))
        await peer.env.sleep(1.0)
        worker = Indexing(peer.replica, peer.rows)
        for key in keys[:45:3]:  # each deletion meets the pass at its own rows
            deleting = stores[0].peer.env.spawn(objects.delete("bucket", key), "delete")
            await peer.env.sleep(0.001)
            await worker.step() if key < b"0/20" else None
            await deleting
            keys.remove(key)
            assert await listed(objects, delimiter=b"") == sorted(keys)
        cursor = peer.replica.acceptor.index.cursor
        assert cursor and not stores[0].peer.replica.scans.counts["by_index"]
        await peer.restart()
        assert peer.replica.acceptor.index.cursor == cursor
        await index(peer, stores[2].peer)
        assert is_indexed(peer.disk)
        with world.lost(SCAN):  # two indexes are a majority
            assert await listed(objects) == [b"0/", b"1/", b"2/"]

    with patch.object(indexing, "ROWS_PER_STEP", 4):
        simulate_stores(scenario, founded=False)


SPACE = Space(OBJECT, b"planted!", 4, POWER)


def plant(peer: Peer, keys: list[bytes], payload: bytes = b"v") -> None:
    """Store rows as an earlier version did, without entries."""
    for key in map(SPACE.row_key, keys):
        peer.disk.tables["rows"][key] = encode_row(key, ballot_at(5), 0, wrap(payload, b"", b"12345678"))


def test_a_pass_does_not_bring_back_the_entry_of_a_row_whose_deletion_is_queued() -> None:
    """Goal (INDEX-4)."""

    async def scenario(world: SimPeers, peer: Peer) -> None:
        plant(peer, [b"a", b"b"])
        compare = indexing.differences

        def beside_a_deletion(*arguments):
            if SPACE.row_key(b"a") in peer.disk.tables["rows"]:
                peer.replica.acceptor.discard([SPACE.row_key(b"a")], lambda _: None)
            return compare(*arguments)

        with patch.object(indexing, "differences", beside_a_deletion):
            await index(peer)
        assert peer.disk.tables[INDEX_TABLE].keys() == [index_key(SPACE.row_key(b"b"))]

    simulate(scenario, 1)


def test_a_pass_indexes_a_row_whose_change_failed_beside_it() -> None:
    """Goal (INDEX-4): the commit that should have written the entry is no reason to go without one."""

    async def scenario(world: SimPeers, peer: Peer) -> None:
        plant(peer, [b"a", b"b", b"c"])
        compare, failed = indexing.differences, []

        def beside_a_failed_deletion(*arguments):
            if not failed:
                with patch.object(peer.rows, "commit", lambda _, done: done(Full("no room"))):
                    peer.replica.acceptor.discard([SPACE.row_key(b"b")], failed.append)
            return compare(*arguments)

        with patch.object(indexing, "differences", beside_a_failed_deletion):
            await index(peer)
        assert failed and peer.replica.acceptor.index.ready
        assert len(peer.disk.tables[INDEX_TABLE]) == 3

    simulate(scenario, 1)


def test_a_delimiter_that_is_longer_than_any_key_makes_no_folders() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = await bucket(stores, [b"a/1", b"b"])
        assert await listed(objects, delimiter=b"/" * 5000) == [b"a/1", b"b"]

    simulate_stores(scenario)


def ask(**fields) -> seek.messages.Seek:
    prefixes = tuple(map(SPACE.prefix, range(4)))
    return seek.messages.Seek(0, prefixes, 4, b"", b"", 1001, 1001, 0, 0, b"", False, True)._replace(**fields)


def test_an_answer_fits_a_message_and_a_late_one_ends_early() -> None:
    async def scenario(world: SimPeers, peer: Peer) -> None:
        keys = [b"%04d/" % number + b"k" * 1000 for number in range(1200)]
        plant(peer, keys, b"v" * 8000)
        await index(peer)
        large = seek.walk(peer.rows, ask(), lambda: False)
        assert len(msgpack.packb(large)) < 4 << 20 and large.bound == max(large.rows)
        late = seek.walk(peer.rows, ask(delimiter=b"/"), lambda: True)
        assert late.bound == max(late.entries) and len(late.entries) == seek.MIN_STEP

    simulate(scenario, 1)


def test_a_damaged_row_is_listed_from_the_other_owners() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects, disk = await bucket(stores, [b"a"]), stores[0].peer.disk
        rot(disk, "rows", next(key for key in disk.tables["rows"] if key[0] == OBJECT))
        assert await listed(objects) == [b"a"]

    simulate_stores(scenario)


def test_one_silent_owner_is_passed_over_and_two_fail_the_listing_within_five_seconds() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = await bucket(stores, [b"a/1"])
        for store in stores[1:]:
            with world.lost(SCAN), world.lost(SEEK, to=store.peer):
                assert await listed(objects) == [b"a/"]
        with world.lost():
            began = world.now
            assert isinstance(await error_of(listed(objects)), Unavailable) and world.now - began < 5

    simulate_stores(scenario)


@pytest.mark.parametrize("level", [SEEKS_LEVEL - 1, SEEKS_LEVEL])
def test_owners_that_are_alive_get_time_for_their_disks_but_not_for_ever(level: int) -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        await world.found(level=level)
        objects = await bucket(stores, [b"a/1"])
        with world.late(8.0, SEEK, SCAN):
            assert await listed(objects) == [b"a/"]
        with world.lost(SEEK, SCAN):
            began = world.now
            assert isinstance(await error_of(listed(objects)), Unavailable) and world.now - began < 30

    simulate_stores(scenario, founded=False)


def test_a_third_disk_is_not_asked_while_an_owner_that_is_alive_walks() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = await bucket(stores, [b"a/1"])
        with world.late(seek.WALK_S, SEEK) as asked:
            assert await listed(objects) == [b"a/"]
        assert asked.hits == 1

    simulate_stores(scenario)


def test_a_page_names_a_folder_by_one_witness() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = await bucket(stores, [b"a/%d" % number for number in range(20)])
        known = await objects.buckets.find("bucket", cached=True)
        page = await objects._replica.scans.page(
            known.objects(POWER), b"", b"", 10, known.generation, view=View(delimiter=b"/")
        )
        assert (page.entries, page.bound) == ([(b"a/0", FOLDER)], None)

    simulate_stores(scenario, 6)


@pytest.mark.parametrize("flags", [0, NULL_VERSION, KEPT, DELETE_MARKER, DELETE_MARKER | NULL_VERSION | KEPT])
def test_owners_know_a_delete_marker_as_listings_do(flags: int) -> None:
    head = Head(0, "", 5, "", None, b"a" * 20, INLINE, b"", flags=flags)
    for one in (head, head._replace(more={"batch": "x"})):
        assert is_marker(one.encode()) == one.is_marker


def test_shards_are_grouped_once_and_by_the_set_of_their_owners() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        objects = await bucket(stores, [b"a"], 64)
        assert await listed(objects) == [b"a"]
        with patch.object(seek, "Group", wraps=seek.Group) as groups:
            misses = seek._grouped.cache_info().misses
            assert await listed(objects) == [b"a"]
        assert groups.call_count == 1 and seek._grouped.cache_info().misses == misses

    simulate_stores(scenario, 3)
