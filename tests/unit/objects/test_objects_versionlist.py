"""Listings of a bucket that keeps versions, compared with a simple model, in pages of any size."""

import asyncio
from dataclasses import dataclass, field

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Conflict, Invalid, NotFound
from peer.objects import pages
from peer.objects.heads import ENABLED, INLINE, NEVER, NULL, SUSPENDED, Head, Unsettled
from peer.objects.listing import list_objects
from peer.objects.store import Objects
from peer.objects.versions.history import column_of
from peer.objects.versions.listing import Listed, VersionLister
from peer.objects.writes import MAX_TIDYING
from peer.replication.messages import SCAN
from peer.replication.registers import scan
from peer.replication.registers.coordinator import Assign
from peer.replication.value import encode_row, wrap
from tests.support.effort import examples
from tests.support.objects.versioned import KEY, Versioned, simulate
from tests.support.objects.world import Body, objects_of, put
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.world import POWER, SimPeers, ballot_at, error_of
from tests.support.waiting import until

KEYS = (b"a", b"a\0", b"a/1", b"a/2", b"b/\xc3\xa9", b"c")


@dataclass
class Model:
    """What a bucket holds: for each key its versions as (id, whether it is a delete marker), newest first."""

    keys: dict[bytes, list[tuple[str, bool]]] = field(default_factory=dict)

    def add(self, key: bytes, version: str, marker: bool = False) -> None:
        """Make this the latest version of the key. A former version of the same name is replaced."""
        versions = [one for one in self.keys.get(key, []) if one[0] != version]
        self.keys[key] = [(version, marker), *versions]

    def remove(self, key: bytes, version: str) -> None:
        self.keys[key] = [one for one in self.keys[key] if one[0] != version]

    def listed(
        self, prefix: bytes, delimiter: bytes
    ) -> tuple[list[tuple[bytes, str, bool, bool]], list[bytes]]:
        """What a listing must contain: (entries, common prefixes)."""
        entries, prefixes = [], set()
        for key, versions in sorted(self.keys.items()):
            if not versions or not key.startswith(prefix):
                continue
            at = key.find(delimiter, len(prefix)) if delimiter else -1
            if at >= 0:
                prefixes.add(key[: at + len(delimiter)])
            else:
                entries += [(key, one, marker, number == 0) for number, (one, marker) in enumerate(versions)]
        return entries, sorted(prefixes)


def told(entries: list[Listed]) -> list[tuple[bytes, str, bool, bool]]:
    return [(one.key, one.head.version, one.head.is_marker, one.latest) for one in entries]


async def all_pages(
    objects: Objects, limit: int, prefix: bytes = b"", delimiter: bytes = b""
) -> tuple[list[tuple[bytes, str, bool, bool]], list[bytes]]:
    """Read all pages. Return the versions and the common prefixes."""
    entries: list[Listed] = []
    prefixes: list[bytes] = []
    after = (b"", "")
    while True:
        page = await objects.versions(
            "bucket",
            prefix=prefix,
            delimiter=delimiter,
            after_key=after[0],
            after_version=after[1],
            limit=limit,
        )
        assert len(page.entries) + len(page.prefixes) <= limit
        entries += page.entries
        prefixes += page.prefixes
        if page.next is None:
            return told(entries), prefixes
        assert page.next > after or page.next[0] == after[0], "it goes on"
        after = page.next


async def settled(*all_objects: Objects) -> None:
    """Wait until no gateway is tidying up after a deletion, so that no head is a delete marker."""
    await until(lambda: not any(objects._writes.tidying for objects in all_objects))


STEPS = st.lists(
    st.tuples(
        st.sampled_from(["put", "put", "delete", "remove", "enable", "suspend"]), st.integers(0, 5), st.integers(0, 9)
    ),
    min_size=1, max_size=22,
)  # fmt: skip


@settings(deadline=None, max_examples=examples(25))
@given(STEPS, st.integers(1, 7), st.sampled_from([1, 3]))
def test_listings_agree_with_the_model_for_any_page_size(
    steps: list[tuple[str, int, int]], limit: int, shards: int
) -> None:
    """Goal: after any sequence of puts, deletions, removals and changes of versioning, listings agree with the model for
    every page size."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        gateways = [objects_of(store) for store in stores]
        await gateways[0].buckets.create("bucket", shards)
        model = Model()
        for number, (kind, which, other) in enumerate(steps):
            objects, key = gateways[number % 3], KEYS[which]
            if kind == "put":
                head = await objects.put("bucket", key, Body(b""), size=0, content_type="")
                model.add(key, head.version)
            elif kind == "delete":
                deleted = await objects.delete("bucket", key)
                if deleted.marker:
                    assert deleted.version is not None
                    model.add(key, deleted.version, marker=True)
                else:
                    model.keys.pop(key, None)
            elif kind == "remove" and (versions := model.keys.get(key)):
                version = versions[other % len(versions)][0]
                await objects.delete("bucket", key, version=version)
                model.remove(key, version)
            elif kind in ("enable", "suspend"):
                await objects.buckets.set_versioning("bucket", ENABLED if kind == "enable" else SUSPENDED)
            if other % 2:
                await settled(*gateways)
        for size in (limit, 1000):
            for prefix, delimiter in ((b"", b""), (b"", b"/"), (b"a", b"\0"), (b"a/", b"/")):
                assert await all_pages(gateways[size % 3], size, prefix, delimiter) == model.listed(
                    prefix, delimiter
                )
        live = [key for key, versions in sorted(model.keys.items()) if versions and not versions[0][1]]
        page = await list_objects(
            gateways[1], stores[1].peer.replica, "bucket", prefix=b"", delimiter=b"", after=b"", limit=1000
        )
        assert [key for key, _ in page.objects] == live

    simulate_stores(scenario)


async def hold(world: SimPeers, objects: Objects, key: bytes, versions: int) -> list[str]:
    """Store `versions` old versions of a key on all owners. Return their ids, newest first."""
    known = await objects.buckets.find("bucket")
    space, begun_us = known.history(POWER), world.peers[0].env.wall_us() - 10_000_000
    heads = [
        Head(0, "", number, "", None, ballot_at(begun_us + number), INLINE, b"", flags=0)
        for number in reversed(range(versions))
    ]
    rows = {space.row_key(key, column_of(head.place, False)): head.encode() for head in heads}
    for peer in world.peers:
        writes = [
            ("rows", row_key, encode_row(row_key, ballot_at(1), 0, wrap(payload, b"", b"op-id-01")))
            for row_key, payload in rows.items()
        ]
        future = peer.env.future()
        peer.rows.commit(writes, future.set_result)
        assert await future is None
    return [head.version for head in heads]


async def versioned(*stores: Store, shards: int = 16) -> list[Objects]:
    """Create a bucket that keeps versions. Return its three gateways."""
    gateways = [objects_of(store) for store in stores]
    await gateways[0].buckets.create("bucket", shards)
    await gateways[0].buckets.set_versioning("bucket", ENABLED)
    return gateways


def test_many_versions_of_a_key_cost_ordinary_listings_nothing() -> None:
    """Goal: a listing of objects takes one round, although one key has thousands of old versions. A listing of versions
    takes one round for each page within that key, and asks only the key's shard."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = await versioned(*stores)
        for key in (b"a", b"many", b"z"):
            await put(a, key, b"x")
        ids = await hold(world, a, b"many", 3_500)
        scans = stores[1].peer.replica.scans.counts
        before = scans["pages"]
        listing = await list_objects(
            b, stores[1].peer.replica, "bucket", prefix=b"", delimiter=b"", after=b"", limit=1000
        )
        assert [key for key, _ in listing.objects] == [b"a", b"many", b"z"] and scans["pages"] == before + 1
        found, _ = await all_pages(b, 1000)
        assert [version for key, version, _, _ in found if key == b"many"][1:] == ids
        assert [(key, latest) for key, _, _, latest in found if latest] == [
            (b"a", True),
            (b"many", True),
            (b"z", True),
        ]
        assert scans["pages"] - before < 20
        with world.when(lambda: None, SCAN) as asked:
            page = await b.versions("bucket", after_key=b"many", after_version=ids[100], limit=1000)
        assert [one.head.version for one in page.entries] == ids[101:1101]
        assert asked.hits <= 6, "of one shard, by two owners"
        grouped = await b.versions("bucket", delimiter=b"an")
        assert (grouped.prefixes, len(grouped.entries), grouped.next) == ([b"man"], 2, None)

    simulate_stores(scenario)


def test_a_page_can_begin_after_a_version_that_was_removed() -> None:
    """Goal: a client that removes all versions page by page misses none: a page can begin after a version that no longer
    exists."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = await versioned(*stores, shards=2)
        for number in range(9):
            await put(a, b"key", b"%d" % number)
            if number == 4:
                await a.buckets.set_versioning("bucket", SUSPENDED)
                await put(a, b"key", b"null")
                await a.buckets.set_versioning("bucket", ENABLED)
        after, removed = (b"", ""), 0
        while True:
            page = await b.versions("bucket", after_key=after[0], after_version=after[1], limit=3)
            for one in page.entries:
                await b.delete("bucket", one.key, version=one.head.version)
                removed += 1
            if page.next is None:
                break
            after = page.next
        assert removed == 10 and (await b.versions("bucket")).entries == []
        error = await error_of(b.versions("bucket", after_key=b"key", after_version="nonsense"))
        assert isinstance(error, Invalid) and error.code == "InvalidArgument"

    simulate_stores(scenario)


def test_a_listing_continued_after_the_null_version_returns_the_older_versions() -> None:
    """Goal: a listing that continues after the null version returns the older versions, each once."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = await versioned(*stores)
        await put(a, b"key", b"one")
        await a.buckets.set_versioning("bucket", SUSPENDED)
        await put(a, b"key", b"null")
        await a.buckets.set_versioning("bucket", ENABLED)
        await put(a, b"key", b"three")
        everything = await b.versions("bucket")
        assert [one.head.version == NULL for one in everything.entries] == [False, True, False]
        behind = await b.versions("bucket", after_key=b"key", after_version=NULL)
        assert behind.entries == everything.entries[2:]

    simulate_stores(scenario)


def test_a_removal_that_was_interrupted_is_finished_before_the_key_is_listed() -> None:
    """Goal (VERSION-5): if a head says that its current version is being removed, listings show only the versions that
    remain."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = await versioned(*stores)
        replica = stores[1].peer.replica
        heads = {}
        for key in (b"gone/1", b"left", b"other"):
            if key == b"left":
                heads[b"older"] = await a.put("bucket", key, Body(b"1"), size=1, content_type="")
            heads[key] = await a.put("bucket", key, Body(b"2"), size=1, content_type="")
        known = await a.buckets.find("bucket")
        for key in (b"gone/1", b"left"):
            mark = Unsettled(replica.registers.clock.next(), heads[key].place, False)
            row = known.objects(POWER).row_key(key)
            await replica.registers.change(
                row, lambda _, mark=mark: Assign(mark.encode()), gate=known.generation
            )
        listing = await list_objects(b, replica, "bucket", prefix=b"", delimiter=b"/", after=b"", limit=1000)
        assert [(key, head.version) for key, head in listing.objects] == [
            (b"left", heads[b"older"].version), (b"other", heads[b"other"].version),
        ]  # fmt: skip
        assert listing.prefixes == [], "nothing is left there"
        assert told((await c.versions("bucket")).entries) == [
            (b"left", heads[b"older"].version, False, True), (b"other", heads[b"other"].version, False, True),
        ]  # fmt: skip

    simulate_stores(scenario)


def test_a_key_whose_head_is_a_delete_marker_is_not_listed_as_an_object() -> None:
    """Goal: a key whose head is a delete marker appears neither as an object nor in a common prefix."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = await versioned(*stores)
        for key in (b"dir/1", b"dir/2", b"key", b"stays"):
            await put(a, key, b"x")
        a._writes.tidying = MAX_TIDYING
        for key in (b"dir/1", b"dir/2", b"key"):
            assert (await a.delete("bucket", key)).marker
        listing = await list_objects(
            b, stores[1].peer.replica, "bucket", prefix=b"", delimiter=b"/", after=b"", limit=1
        )
        assert [key for key, _ in listing.objects] == [b"stays"] and (listing.prefixes, listing.next) == (
            [],
            None,
        )
        versions = await b.versions("bucket", prefix=b"key")
        assert [(one.head.is_marker, one.latest) for one in versions.entries] == [
            (True, True),
            (False, False),
        ]

    simulate_stores(scenario)


def test_a_slow_page_ends_early_without_missing_or_repeating_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: if many deleted keys make a page slow, it ends early with what was found and where to continue. No key is
    missing or repeated, also if a deleted key equals a common prefix."""
    monkeypatch.setattr(pages, "PAGE_TIMEOUT_S", 0.0)
    monkeypatch.setattr(scan, "WALK_ROWS", 16)

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, _ = await versioned(*stores, shards=1)
        await a.buckets.create("plain", 1)
        names = [b"%c/%d" % (letter, number) for letter in b"abc" for number in range(12)]
        for key in (*names, b"b/", b"b"):
            for bucket in ("bucket", "plain"):
                await a.put(bucket, key, Body(b""), size=0, content_type="")
                if key not in (b"a/3", b"b/7", b"c/1"):
                    await a.delete(bucket, key)
        await settled(a)
        for bucket in ("bucket", "plain"):
            for delimiter, expected in ((b"", [b"a/3", b"b/7", b"c/1"]), (b"/", [b"a/", b"b/", b"c/"])):
                found, after, rounds = [], b"", 0
                while True:
                    listing = await list_objects(
                        b,
                        stores[1].peer.replica,
                        bucket,
                        prefix=b"",
                        delimiter=delimiter,
                        after=after,
                        limit=4,
                    )
                    found += [*(key for key, _ in listing.objects), *listing.prefixes]
                    rounds += 1
                    if listing.next is None:
                        break
                    assert listing.next > after
                    after = listing.next
                assert found == expected and rounds > 1
        assert len((await all_pages(b, 4))[0]) == 2 * len(names) - 3 + 4

    simulate_stores(scenario)


def test_a_bucket_with_old_versions_is_not_empty() -> None:
    """Goal: a bucket can be deleted only when no version and no delete marker is left. An interrupted removal of a version
    is finished first."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        a, b, c = await versioned(*stores, shards=2)
        replica = stores[0].peer.replica
        await put(a, b"key", b"x")
        await a.delete("bucket", b"key")
        await settled(a)
        marker, first = (await b.versions("bucket")).entries
        for one in (first, marker):
            error = await error_of(c.buckets.delete("bucket"))
            assert isinstance(error, Conflict) and error.code == "BucketNotEmpty"
            assert await b.delete("bucket", b"key", version=one.head.version)
        head = await a.put("bucket", b"key", Body(b""), size=0, content_type="")
        known = await a.buckets.find("bucket")
        mark = Unsettled(replica.registers.clock.next(), head.place, False)
        row = known.objects(POWER).row_key(b"key")
        await replica.registers.change(row, lambda _: Assign(mark.encode()), gate=known.generation)
        await c.buckets.delete("bucket")
        assert isinstance(await error_of(b.versions("bucket")), NotFound)

    simulate_stores(scenario)


@pytest.mark.parametrize("limit", [1, 2, 3])
def test_a_removed_marker_does_not_make_an_old_null_version_the_latest(limit: int) -> None:
    """Goal: the null version's row comes first in history, and tombstones can end a read right after it."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.a, b"before versions")
        await it.a.buckets.set_versioning("bucket", ENABLED)
        for _ in range(8):
            await it.a.delete("bucket", KEY)
        await it.retired()
        for one in (await it.a.versions("bucket")).entries[:6]:
            await it.a.delete("bucket", KEY, version=one.head.version)
        await it.retired()
        latest, after = [], (b"", "")
        while after is not None:
            page = await it.b.versions("bucket", after_key=after[0], after_version=after[1], limit=limit)
            latest, after = latest + [one.latest for one in page.entries], page.next
        assert latest == [True, False, False]

    simulate(scenario, NEVER)


def test_a_late_page_does_not_end_before_the_version_that_it_found_current() -> None:
    """Goal: newer versions arrive after the head was read, and the time for the page is over. If that page had no entry,
    the next one would list the version as an old one, and the listing would have no latest version."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.a, b"old")
        version = await it.put(it.a, b"current")
        head, known = (await it.a.find("bucket", KEY)).head, await it.a.buckets.find("bucket")

        async def read_head_slowly(*_: object) -> Head:
            for _ in range(8):
                await it.put(it.b, b"newer")
            await asyncio.sleep(60)
            return head

        lister = VersionLister(it.a._replica, known, read_head_slowly, prefix=KEY, delimiter=b"", limit=2)
        page = await lister.of_key(KEY, "")
        assert [(entry.head.version, entry.latest) for entry in page.entries[:1]] == [(version, True)]

    simulate(scenario)
