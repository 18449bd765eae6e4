"""Versions of objects: stored, read, listed, removed and restored, with concurrent coordinators."""

import asyncio
from functools import partial
from itertools import permutations
from unittest.mock import AsyncMock, Mock, patch

import pytest

from atoll.errors import AtollError, Conflict, Corrupt, Full, NotFound, Unavailable
from peer.objects.commit import Commit, HeadChange
from peer.objects.conditions import Conditions
from peer.objects.heads import ENABLED, KEPT, NEVER, NULL, SUSPENDED, Unsettled
from peer.objects.references import NAMING
from peer.objects.store import DeleteMarker
from peer.objects.versions.history import History, _judge_replaced, column_of, copy_of, decoded
from peer.replication.env import durable
from peer.replication.messages import ACCEPT, PREPARE
from peer.replication.registers.acceptor import FULL_FOR_S
from peer.replication.registers.coordinator import Assign, Current
from tests.support.objects.versioned import KEY, Versioned, simulate
from tests.support.objects.world import objects_of
from tests.support.replication.chunks import LARGE, Store, simulate_stores
from tests.support.replication.collected import Collected
from tests.support.replication.world import SimPeers, error_of
from tests.support.waiting import until


def test_delete_markers_of_several_requests_move_into_history_together() -> None:
    async def scenario(world: SimPeers, store: Store) -> None:
        objects, disk = objects_of(store), store.peer.disk
        await objects.buckets.create("bucket", 2)
        await objects.buckets.set_versioning("bucket", ENABLED)
        before = disk.sequence
        for number in range(20):
            await objects.delete("bucket", b"%d" % number)
            await asyncio.sleep(0.01)
        await until(lambda: not objects._writes.tidying)
        assert disk.sequence - before < 2 * 20  # alone, each marker takes three commits
        known = await objects.buckets.find("bucket")
        assert not any([await objects.current(known, b"%d" % number) for number in range(20)])

    simulate_stores(scenario, 1)


def test_each_put_makes_a_version_that_is_readable_by_its_id() -> None:
    """Goal: puts of one key through any gateway each make a version, which can be read by its id with its whole content.
    Without an id the newest one is read."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        contents = [b"one", LARGE * 3, b"", b"four"]
        ids = [await it.put(it.all[n % 3], content) for n, content in enumerate(contents)]
        assert len(set(ids)) == 4 and NULL not in ids
        assert await it.get(it.b) == b"four"
        for version, content in zip(ids, contents, strict=True):
            assert await it.get(it.c, version) == content
        assert [head.version for head in await it.rows()] == ids[2::-1], "the current one is in the head"
        for unknown in (NULL, "no such id", ids[0][::-1]):
            error = await error_of(it.a.find("bucket", KEY, version=unknown))
            assert isinstance(error, NotFound) and error.code == "NoSuchVersion"

    simulate(scenario)


def test_a_delete_marker_hides_the_object_until_the_marker_is_removed() -> None:
    """Goal: a deletion adds a delete marker, which moves from the head into history. Once the marker is removed the object
    is current again."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        first = await it.put(it.a, b"one")
        deleted = await it.b.delete("bucket", KEY)
        assert deleted.existed and deleted.marker and deleted.version is not None
        for _ in range(2):  # before and after the marker has moved into history
            error = await error_of(it.c.find("bucket", KEY))
            assert isinstance(error, DeleteMarker) and (error.status, error.code) == (404, "NoSuchKey")
            assert error.head.version == deleted.version
            marker = await error_of(it.c.find("bucket", KEY, version=deleted.version))
            assert isinstance(marker, DeleteMarker) and marker.status == 405
            assert await it.get(it.a, first) == b"one"
            await it.retired()
        assert await (await it.history(it.c)).current() is None, "no marker stays where listings pass"
        assert [head.version for head in await it.rows()] == [deleted.version, first]
        assert (await it.a.delete("bucket", KEY, version=deleted.version)).marker
        assert await it.get(it.b) == b"one"
        assert (await it.b.find("bucket", KEY)).head.flags & KEPT

    simulate(scenario)


def test_tombstones_of_removed_versions_do_not_hide_the_newest_remaining_one() -> None:
    """Goal: the newest remaining version is found although tombstones of removed versions lie between its row and that of
    the null version."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.a, b"null")
        await it.a.buckets.set_versioning("bucket", ENABLED)
        first = await it.put(it.a, b"first")
        for _ in range(3):
            deleted = await it.b.delete("bucket", KEY)
            await it.retired()
            await it.a.delete("bucket", KEY, version=deleted.version)
        assert (await it.c.find("bucket", KEY)).head.version == first

    simulate(scenario, NEVER)


def test_after_a_removal_the_newest_remaining_version_is_current() -> None:
    """Goal: whichever version is removed, the newest remaining one is current. Removing a version twice reports that it did
    not exist."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        one, two, three = [await it.put(it.a, content) for content in (b"one", b"two" * 9000, b"three")]
        assert (await it.b.delete("bucket", KEY, version=three)).existed
        assert await it.get(it.c) == b"two" * 9000
        assert (await it.c.delete("bucket", KEY, version=one)).existed
        assert not (await it.a.delete("bucket", KEY, version=one)).existed
        assert await it.get(it.a) == b"two" * 9000 and await it.get(it.a, one) is None
        assert (await it.a.delete("bucket", KEY, version=two)).existed
        assert await it.get(it.b) is None and await it.rows() == []

    simulate(scenario)


def test_of_concurrent_puts_with_if_none_match_exactly_one_makes_a_version() -> None:
    """Goal: of concurrent creations with If-None-Match one succeeds. A delete marker counts as no object, and a refused put
    leaves no version."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        create = Conditions(if_none_match=frozenset("*"))
        for _ in range(2):
            made = await asyncio.gather(
                *(it.put(objects, b"%d" % n, create) for n, objects in enumerate(it.all)),
                return_exceptions=True,
            )
            assert [type(one) for one in made if not isinstance(one, str)] == [Conflict, Conflict]
            await it.a.delete("bucket", KEY)
        await it.retired()
        assert [head.is_marker for head in await it.rows()] == [True, False, True, False]

    simulate(scenario)


def test_writers_that_race_leave_all_their_versions() -> None:
    """Goal (VERSION-1, VERSION-2): each acknowledged put of a key has a version, although all of them race, and the newest
    one is current."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        ids = await asyncio.gather(*(it.put(objects, b"%d" % n) for n in range(3) for objects in it.all))
        current = (await it.b.find("bucket", KEY)).head.version
        listed = [head.version for head in await it.rows()]
        assert sorted([current, *listed]) == sorted(ids)
        assert listed == sorted(listed, reverse=True) and current > listed[0]

    simulate(scenario)


def test_two_puts_of_equal_bytes_are_two_versions() -> None:
    """Goal: a put reaches only a minority, another gateway completes it and then puts the same bytes. Each client gets the
    id of its own version."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        a, b, c = world.peers
        with world.lost(ACCEPT, sender=a, to=b), world.lost(ACCEPT, sender=a, to=c):
            stalled = asyncio.create_task(it.put(it.a, b"same"))
            with world.lost(PREPARE, sender=b, to=c):
                await asyncio.sleep(0.5)
                second = await it.put(it.b, b"same")
        first = await stalled
        assert first < second
        assert [head.version for head in await it.rows()] == [first]

    simulate(scenario)


def test_a_put_from_a_clock_that_is_behind_still_becomes_the_newest_version() -> None:
    """Goal (VERSION-1): a put through a gateway whose clock is ten minutes behind still becomes the newest version, and its
    chunks can be read."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        first = await it.put(it.a, b"one")
        it.b._env.skew_s = -600  # type: ignore[attr-defined]
        second = await it.put(it.b, LARGE * 2)
        assert second > first and await it.get(it.c) == LARGE * 2

    simulate(scenario)


def test_an_interrupted_removal_is_finished_by_the_next_read() -> None:
    """Goal (VERSION-5): a gateway dies after the first change of a removal. The next read through another gateway finishes
    it, and the version never comes back."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        one, two = await it.put(it.a, b"one"), await it.put(it.a, b"two")
        history = await it.history(it.a)
        gone = (await it.a.find("bucket", KEY)).head
        mark = Unsettled(bytes(20), gone.place, False)
        assert await history._replace(gone.encode(), Assign(mark.encode()))
        assert isinstance(decoded(await it.b._replica.registers.read(history.row, gate=2)), Unsettled)
        assert await it.get(it.b) == b"one"
        assert await it.get(it.c, two) is None and await it.get(it.c, one) == b"one"

    simulate(scenario)


def test_a_removal_reports_success_once_its_first_change_is_committed() -> None:
    """Goal (VERSION-5): if no majority answers after the first change of a removal, the removal still reports success, as an
    error would say that nothing changed."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        one, two = await it.put(it.a, b"one"), await it.put(it.a, b"two")
        history = await it.history(it.a)

        async def fail() -> None:
            raise Unavailable("no majority answered")

        history.settle = fail  # type: ignore[method-assign]
        gone = await history.remove(two)
        assert gone is not None and gone.version == two
        assert await it.get(it.b, two) is None and await it.get(it.c) == await it.get(it.b, one) == b"one"

    simulate(scenario)


def test_a_late_copy_into_history_does_not_restore_a_removed_version() -> None:
    """Goal (VERSION-4): a put stalls after it read the current version, and that version is removed. When the put copies it
    into history, the version stays removed."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        one = await it.put(it.a, b"one")
        stalled = await it.history(it.b)
        read = await stalled._read_head()
        await it.a.delete("bucket", KEY, version=one)
        assert await stalled.keep(read) > read.under
        assert await it.rows() == [] and await it.get(it.c) is None

    simulate(scenario)


def test_suspended_buckets_have_one_null_version() -> None:
    """Goal: while versioning is suspended, puts and deletions replace only the null version. Versions with an id stay."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        kept = await it.put(it.a, b"kept")
        await it.b.buckets.set_versioning("bucket", SUSPENDED)
        assert [await it.put(it.a, b"two"), await it.put(it.c, b"three")] == [NULL, NULL]
        assert (
            await it.get(it.b, NULL) == await it.get(it.b) == b"three" and await it.get(it.b, kept) == b"kept"
        )
        assert (await it.a.delete("bucket", KEY)).version == NULL
        await it.retired()
        assert await it.get(it.c) is None and await it.get(it.c, NULL) is None
        assert [head.version for head in await it.rows()] == [NULL, kept]
        await it.c.buckets.set_versioning("bucket", ENABLED)
        four = await it.put(it.b, b"four")
        assert (await it.a.delete("bucket", KEY, version=NULL)).marker
        assert [head.version for head in await it.rows()] == [kept] and await it.get(it.a, four) == b"four"

    simulate(scenario)


def test_a_malformed_version_id_changes_nothing() -> None:
    """Goal: a change of tags for a malformed version id raises NoSuchVersion, and the current version stays as it is."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        version = await it.put(it.a, b"one")
        for wrong in (version[:-1], "z" * 32, ""):
            assert (await error_of(it.b.retag("bucket", KEY, {"a": "b"}, wrong))).code == "NoSuchVersion"
        assert (await it.c.find("bucket", KEY)).head.tags is None

    simulate(scenario)


def test_the_null_version_is_found_while_it_moves_between_head_and_history() -> None:
    """Goal (VERSION-8): the null version moves between history and head while it is being looked for, and is still found."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.b, b"one")
        await it.b.delete("bucket", KEY)
        await it.retired()
        history = await it.history(it.a)
        current, calls = history.current, 0

        async def beside(*, want_side: bool = False) -> object:
            nonlocal calls
            calls += 1
            if calls == 2:
                await it.b.delete("bucket", KEY)
                await it.retired()
            found = await current(want_side=want_side)
            if calls == 1:
                await it.put(it.b, b"two")
                await it.retired()
            return found

        history.current = beside  # type: ignore[method-assign,assignment]
        found = await history.find(NULL)
        assert found is not None and found.head.is_marker

    simulate(scenario, SUSPENDED)


def test_an_object_from_before_versioning_becomes_the_null_version() -> None:
    """Goal: an object from before versioning stays readable as the null version."""

    async def run(world: SimPeers, *stores: Store) -> None:
        it = Versioned(stores)
        await it.a.buckets.create("bucket", 2)
        assert await it.put(it.b, b"before") == NULL
        await it.put(it.c, b"so that it knows the bucket")
        await it.put(it.c, b"before")
        await it.a.buckets.set_versioning("bucket", ENABLED)
        assert len(await it.put(it.c, b"after")) == 32, "no peer goes on by the old setting"
        assert await it.get(it.b, NULL) == b"before" and await it.get(it.b) == b"after"

    simulate_stores(run)


def test_a_gateway_unaware_of_versioning_removes_the_null_version_without_a_marker() -> None:
    """Goal (BUCKET-3): a gateway that has not heard of versioning yet removes the null version by its id. That leaves no
    delete marker."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.a, b"before")
        await it.get(it.c)
        await it.a.buckets.set_versioning("bucket", ENABLED)
        assert (await it.c.delete("bucket", KEY, version=NULL)).existed
        assert await (await it.history(it.b)).current() is None
        await it.retired()
        assert await it.rows() == []

    simulate(scenario, NEVER)


def test_a_change_of_tags_applies_only_to_the_named_version() -> None:
    """Goal: a change of tags applies to the named version alone, and keeps its content."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        one, two = await it.put(it.a, b"one"), await it.put(it.a, b"two")
        await it.b.retag("bucket", KEY, {"of": "two"})
        await it.c.retag("bucket", KEY, {"of": "one"}, one)
        await it.a.delete("bucket", KEY, version=two)
        await it.a.retag("bucket", KEY, {"of": "the first"})
        found = await it.b.find("bucket", KEY)
        assert (found.head.version, found.head.tags, found.inline) == (one, {"of": "the first"}, b"one")
        three = await it.put(it.b, b"three")
        assert (await it.c.find("bucket", KEY, version=one)).head.tags == {"of": "the first"}
        assert (await it.c.find("bucket", KEY, version=three)).head.tags is None
        with pytest.raises(NotFound):
            await it.a.retag("bucket", KEY, {}, two)

    simulate(scenario)


def test_the_chunks_of_a_version_that_history_keeps_are_not_reported_as_garbage() -> None:
    """Goal: it is replaced, gets tags, becomes current again, and is replaced again."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        garbage = it.a._writes.garbage = Mock()
        one, two = await it.put(it.a, LARGE), await it.put(it.a, b"two")
        await it.a.retag("bucket", KEY, {"of": "one"}, one)
        await it.a.delete("bucket", KEY, version=two)
        await it.put(it.a, b"three")
        assert not garbage.replaced.called
        await it.a.delete("bucket", KEY, version=one)
        assert garbage.replaced.called

    simulate(scenario)


def test_a_head_is_told_from_its_own_copy_and_from_a_later_put() -> None:
    """Goal: the cleanup after a commit spares the former, and a rename's last tries spare the latter."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.a, LARGE)
        head, garbage = (await it.a.find("bucket", KEY)).head, Mock()
        assert not isinstance(_judge_replaced(head, None, Mock(payload=copy_of(head))), Assign)
        commit = Commit(it.a._replica, Mock(), garbage, Mock(), KEY, HeadChange(head, None, None))
        await commit._finish(Mock(), Mock(payload=head.encode(), replaced=head.encode()), head, None)
        assert not garbage.replaced.called
        await it.put(it.b, LARGE)
        with pytest.raises(Conflict):
            await it.a.delete("bucket", KEY, Conditions(attempt=head.attempt))

    simulate(scenario, NEVER)


def test_a_bucket_whose_versions_are_all_in_history_is_not_deleted() -> None:
    async def scenario(world: SimPeers, it: Versioned) -> None:
        one = await it.put(it.a, b"one")
        await it.a.delete("bucket", KEY)
        await it.retired()
        assert (await error_of(it.a.buckets.delete("bucket"))).code == "BucketNotEmpty"
        assert await it.get(it.b, one) == b"one"

    simulate(scenario)


def test_a_move_keeps_a_source_that_was_retagged_meanwhile() -> None:
    """Goal: if the source of a move gets other tags after it was read, it is not removed, as the copy lacks them."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.a, b"one")
        found = await it.a.find("bucket", KEY)
        await it.b.retag("bucket", KEY, {"kept": "yes"})
        assert not (await it.a.copies.move(found, "bucket", b"target")).removed
        found = await it.a.find("bucket", KEY)
        assert found.head.tags == {"kept": "yes"}
        assert (await it.a.copies.move(found, "bucket", b"target")).removed
        assert await it.get(it.b) is None

    simulate(scenario, NEVER)


def test_garbage_collection_finds_the_history_row_that_names_an_attempt() -> None:
    """Goal (VERSION-8): after a version moved into history, garbage collection finds the row that names its attempt."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.a, LARGE)
        row = (await it.history(it.a)).row
        old = (await it.a.find("bucket", KEY)).head
        await it.put(it.b, b"newer")
        rows = (row, *NAMING.elsewhere(row, old.attempt))
        held = [(one, (await it.c._replica.registers.read(one, gate=2)).payload) for one in rows]
        named = [
            payload is not None and NAMING.attempt_in(one, payload) == old.attempt for one, payload in held
        ]
        assert named == [False, True, False]

    simulate(scenario)


def test_the_collector_takes_one_turn_at_a_key_for_all_its_attempts() -> None:
    """Goal: a busy key leaves many attempts to check, and each identity change makes its clients wait."""

    async def run(world: SimPeers, *stores: Store) -> None:
        it = Versioned(stores)
        await it.begin()
        versions = [await it.put(it.a, LARGE) for _ in range(4)]
        heads = [(await it.a.find("bucket", KEY, version=version)).head for version in versions]
        await it.a.delete("bucket", KEY, version=versions[1])
        row = (await it.history(it.a)).row
        states = Collected(stores[2], walks=False, naming=NAMING).attempts
        with patch.object(states, "_settle", wraps=states._settle) as settle:
            assert await states.are_dead([(row, head.attempt) for head in heads]) == [
                False,
                True,
                False,
                False,
            ]
        assert settle.call_count == 1

    simulate_stores(run)


def test_a_null_version_that_returns_to_the_head_is_not_found_dead() -> None:
    """Goal (VERSION-8): the collector has read the head, and is late in reading history. Meanwhile the null version becomes
    current again, gets other tags, and is tidied by upkeep. The collector must still find it."""

    async def run(world: SimPeers, *stores: Store) -> None:
        it = Versioned(stores)
        await it.begin(NEVER)
        await it.put(it.a, LARGE)
        attempt = (await it.a.find("bucket", KEY)).head.attempt
        await it.a.buckets.set_versioning("bucket", ENABLED)
        newer = await it.put(it.a, b"newer")
        history = await it.history(it.b)
        states = Collected(stores[2], walks=False, naming=NAMING).attempts
        named_elsewhere = states._named_elsewhere

        async def late(pair: tuple[bytes, bytes], gate: int) -> bool:
            await it.a.delete("bucket", KEY, version=newer)
            await retag_without_updating_the_row(it, {"a": "b"})
            await history.tidy((await it.b.find("bucket", KEY)).head)
            return await named_elsewhere(pair, gate)

        states._named_elsewhere = late  # type: ignore[method-assign]
        assert await states.are_dead([(history.row, attempt)]) == [False]
        assert (await it.b.find("bucket", KEY)).head.attempt == attempt

    simulate_stores(run)


@pytest.mark.parametrize("content", [b"inline", LARGE], ids=["inline", "chunks"])
def test_a_null_version_is_kept_although_its_tags_change_while_it_is_replaced(content: bytes) -> None:
    """Goal (VERSION-2): a put has copied the null version into history, and pauses. The tags change, upkeep tidies the key,
    and the tags change back. The put then finds the head as it was."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        await it.put(it.a, content)
        await retag_without_updating_the_row(it, {"a": "b"})
        await it.a.buckets.set_versioning("bucket", ENABLED)
        pauses = [True]

        async def keep_and_pause(history: History, read: Current) -> bytes:
            above = await KEEP(history, read)
            if pauses and pauses.pop():
                await retag_without_updating_the_row(it, {"a": "other"})
                await (await it.history(it.a)).tidy((await it.a.find("bucket", KEY)).head)
                await retag_without_updating_the_row(it, {"a": "b"})
            return above

        with patch.object(History, "keep", keep_and_pause):
            await it.put(it.b, b"newer")
        assert await it.get(it.c, NULL) == content

    simulate(scenario, NEVER)


HELD, RELEASED = {"held": "yes"}, {"held": "no"}
KEEP = History.keep


async def copy_into_history(it: Versioned, read: Current | None = None) -> None:
    """As a put does that then fails."""
    history = await it.history(it.c)
    await KEEP(history, read or await history._read_head(want_side=True))


@pytest.mark.parametrize("pausing", ["put", "note_copy"])
def test_a_copy_in_history_is_not_relied_on_after_the_head_has_changed_and_changed_back(pausing: str) -> None:
    """Goal (VERSION-2): a peer has copied the head into history, and pauses. The tags change, another peer copies them, and
    they change back. The version must keep its last tags. A legal hold is changed in the same way."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        version = await it.put(it.a, b"old")
        head = await it.a.retag("bucket", KEY, HELD)
        await copy_into_history(it)
        pauses = [True]

        async def keep_and_pause(history: History, read: Current) -> bytes:
            above = await KEEP(history, read)
            if pauses and pauses.pop():
                await retag_without_updating_the_row(it, RELEASED)
                await copy_into_history(it)
                await retag_without_updating_the_row(it, HELD)
            return above

        with patch.object(History, "keep", keep_and_pause):
            if pausing == "note_copy":
                await (await it.history(it.b)).note_copy(head)
            await it.put(it.b, b"new")
        assert (await it.c.find("bucket", KEY, version=version)).head.tags == HELD

    simulate(scenario)


def test_a_late_copy_of_other_tags_does_not_replace_a_row_that_was_already_right() -> None:
    """Goal (VERSION-4): the put finds the row equal to the head, and must still keep out the copy of an earlier reading."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        version = await it.put(it.a, b"old")
        await it.a.retag("bucket", KEY, HELD)
        await copy_into_history(it)
        await retag_without_updating_the_row(it, RELEASED)
        earlier = await (await it.history(it.c))._read_head(want_side=True)
        await retag_without_updating_the_row(it, HELD)
        await it.put(it.b, b"new")
        await copy_into_history(it, earlier)
        assert (await it.c.find("bucket", KEY, version=version)).head.tags == HELD

    simulate(scenario)


async def retag_without_updating_the_row(it: Versioned, tags: dict[str, str]) -> None:
    """As if the peer died right after it changed the head."""
    with patch.object(History, "note_copy", AsyncMock()):
        await it.a.retag("bucket", KEY, tags)


def test_on_full_disks_a_version_can_be_removed() -> None:
    """Goal: on full disks a user can still remove the current version to free space. The next version is read at once, and
    moves into the head when there is room."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        one, two = await it.put(it.a, b"one" * 99), await it.put(it.a, b"two")
        disks = [peer.disk for peer in world.peers]
        for disk in disks:
            disk.low = True
        assert (await it.b.delete("bucket", KEY, version=two)).existed
        assert await it.get(it.c, two) is None and await it.get(it.a) == b"one" * 99
        for disk in disks:
            disk.low = False
        await asyncio.sleep(2 * FULL_FOR_S)
        assert await it.get(it.b, one) == b"one" * 99
        assert not isinstance(
            decoded(await it.b._replica.registers.read((await it.history(it.a)).row, gate=2)), Unsettled
        )

    simulate(scenario)


def fill(world: SimPeers, full: bool = True) -> None:
    for peer in world.peers:
        peer.disk.low = full


@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_on_full_disks_all_versions_can_be_removed_in_any_order(order: tuple[int, ...]) -> None:
    async def scenario(world: SimPeers, it: Versioned) -> None:
        left = {await it.put(it.a, content): content for content in (b"one", LARGE, b"three")}
        ids = list(left)
        fill(world)
        error = await error_of(it.a.delete("bucket", KEY))
        assert isinstance(error, Full) and "rm -r --versions" in str(error)
        for index in order:
            assert (await it.all[index].delete("bucket", KEY, version=ids[index])).existed
            del left[ids[index]]
            assert [await it.get(it.b, version) for version in ids] == list(map(left.get, ids))
            assert await it.get(it.c) == [None, *left.values()][-1]
        assert await it.rows() == []
        await it.a.buckets.delete("bucket")

    simulate(scenario)


def test_a_version_that_is_removed_on_full_disks_does_not_become_current_later() -> None:
    """Goal (VERSION-9): a slow peer had chosen the version as the next current one, before the disks filled up."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        _, two, three = [await it.put(it.a, content) for content in (b"one", b"two", b"three")]
        fill(world)
        await it.a.delete("bucket", KEY, version=three)
        fill(world, False)
        await asyncio.sleep(2 * FULL_FOR_S)
        slow = await it.history(it.a)
        replace = slow._replace

        async def overtaken(there: bytes, by: Assign) -> bool:
            slow._replace = replace
            fill(world)
            assert (await it.b.delete("bucket", KEY, version=two)).existed
            fill(world, False)
            await asyncio.sleep(2 * FULL_FOR_S)
            return await replace(there, by)

        slow._replace = overtaken
        await slow.settle()
        assert (await it.get(it.c), await it.get(it.c, two)) == (b"one", None)

    simulate(scenario)


def test_a_removal_without_a_majority_raises_unavailable_and_can_be_repeated() -> None:
    """Goal: without a majority a removal raises Unavailable, and it succeeds when it is repeated."""

    async def scenario(world: SimPeers, it: Versioned) -> None:
        one, two = await it.put(it.a, b"one"), await it.put(it.a, b"two")
        with world.lost(ACCEPT):
            assert isinstance(await error_of(it.b.delete("bucket", KEY, version=two)), Unavailable)
        assert await it.get(it.a) in (b"one", b"two")
        await it.c.delete("bucket", KEY, version=two)
        assert await it.get(it.a) == b"one" and await it.get(it.b, one) == b"one"

    simulate(scenario)


def test_columns_order_versions_newest_first() -> None:
    """Goal: in the order of rows the null version comes first, then the others from the newest to the oldest."""
    places = [bytes([n]) * 20 for n in (0, 1, 127, 255)]
    columns = [column_of(place, False) for place in reversed(places)]
    assert columns == sorted(columns) and column_of(places[2], True) <= columns[0]
    assert issubclass(DeleteMarker, AtollError)


@pytest.mark.parametrize("after", ["nothing", "a new version", "a delete marker", "replaced", "removed"])
def test_a_lost_chunk_of_a_null_version_is_corrupt_while_that_version_exists(after: str) -> None:
    """Goal: a null version without its bytes is reported as damaged, whether it is current or old. Only if it is gone
    itself is the reader told to read again."""

    async def scenario(world: SimPeers, *stores: Store) -> None:
        it = Versioned(stores)
        await it.begin(NEVER)
        await it.put(it.a, LARGE)
        found = await it.a.find("bucket", KEY)
        if after in ("a new version", "a delete marker"):
            await it.a.buckets.set_versioning("bucket", ENABLED)
        if after in ("a new version", "replaced"):
            await it.put(it.a, b"new")
        elif after != "nothing":
            await it.a.delete("bucket", KEY)
        await until(lambda: not any(store.lent for store in stores))
        for store in stores:
            extents = [(record.name, extent) for extent, record in store.files.records.items()]
            await durable(store.peer.env, partial(store.chunks.store.lost, extents))
        error = await error_of(anext(it.a.read(found, 0, len(LARGE))))
        gone = after in ("replaced", "removed")
        assert (
            isinstance(error, Unavailable if gone else Corrupt) and (error.code == "ObjectReplaced") == gone
        )

    simulate_stores(scenario)
