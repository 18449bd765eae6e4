"""`Compaction` and `Damage.rewrite` move real records (COMPACT-1 to COMPACT-3). Only btrfs is simulated."""

import asyncio
import errno
import os
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import pytest
from blake3 import blake3

from atoll.errors import Full, Unavailable
from peer.base.buffers import Buffer
from peer.replication.fragments.names import fragment_name
from peer.runtime.compaction import Compaction, missing_bytes, wasteful
from peer.storage import segmentdir, syscalls
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions, Usage
from peer.storage.records import Extent, pack_trailer
from peer.storage.segments import MIB
from peer.storage.syscalls import FileSystem
from tests.support.bare_parts import bare_throttle
from tests.support.storage.real_store import ROOMY, Owner, owner_in
from tests.support.waiting import DEADLINE_S, until, wait_until

ATTEMPT, BACK = b"a" * 20, b"\0" * 20
COPY, OTHER, DELETED = b"copy" * 5000, b"other" * 5000, b"deleted" * 50_000
NAME = blake3(COPY).digest()
QUICK = ChunkOptions(limits=ROOMY, punch_after_s=0.01, erase_after_s=0)


@pytest.fixture(autouse=True)
def copied_btrfs(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each segment is one extent, and much space is missing."""
    attributes: dict[int, dict[str, bytes]] = {}

    def of(fd: int) -> dict[str, bytes]:
        return attributes.setdefault(os.fstat(fd).st_ino, {})

    monkeypatch.setattr(os, "setxattr", lambda fd, name, value: of(fd).update({name: value}))
    monkeypatch.setattr(os, "getxattr", lambda fd, name: of(fd)[name])
    monkeypatch.setattr(os, "listxattr", lambda fd: list(of(fd)))
    monkeypatch.setattr(segmentdir, "file_system", lambda path: FileSystem("btrfs", "local"))
    monkeypatch.setattr(syscalls, "_first_extent", lambda *_: (range(1 << 30), 0))
    monkeypatch.setattr(segmentdir.SegmentDir, "used_bytes", lambda *_, commit: 1 << 30)


class Peer:
    """Its one segment is of an earlier start, and holds COPY, OTHER, a fragment, and DELETED without a row."""

    def __init__(self, owner: Owner, extents: dict[bytes, Extent]) -> None:
        self.owner, self.store, self.files, self.extents = owner, owner.store, owner.files, extents
        self.unreferenced: list[bytes] = []
        self.scrub = Mock()
        self.compaction = Compaction(
            owner.env,
            owner.files,
            owner.disk,
            owner.store,
            owner.pool,
            bare_throttle(owner.env),
            self.unreferenced.append,
            self.scrub,
            lambda: 0,
            lambda: False,
        )

    async def compact(self) -> None:
        for _ in range(20):
            if not await self.compaction.step():
                return
        raise AssertionError("it does not end (COMPACT-2)")

    def moved(self) -> set[bytes]:
        """The names of the records that have moved. Checks that all which are live can be read."""
        found = {name: extent for name in self.extents if (extent := self.store.of(name).find(name))}
        for name, extent in found.items():
            self.files.read(extent, name, Buffer(MIB))
        assert self.owner.pool.stats.lent == 0 and not self.store.is_locked(NAME)
        return {name for name, extent in found.items() if extent != self.extents[name]}

    def is_released(self, extent: Extent) -> bool:
        return self.files._machine.all[extent.segment].stages.get(extent.offset) is not None

    def after_the_copy(self, act: Callable[[], Awaitable[object]]) -> None:
        """Have `act` run between the next append and the commit that follows it."""
        append = self.owner.disk.append

        async def act_then(done: Callable[[Any], None], result: Any) -> None:
            await act()
            done(result)

        def hooked(buffer: Buffer, length: int, name: bytes, done: Any, **options: Any) -> None:
            self.owner.disk.append = append
            append(buffer, length, name, lambda new: self.owner.env.spawn(act_then(done, new), ""), **options)

        self.owner.disk.append = hooked


async def store_record(owner: Owner, data: bytes, *, coded: bool = False) -> tuple[bytes, Extent]:
    name, options, done = blake3(data).digest(), {}, owner.env.future()
    if coded:
        data += pack_trailer(name, 2, 0, 2 * len(data))
        name, options["sum"] = fragment_name(2, 0, name), blake3(data).digest()
    with await owner.pool.take(DEADLINE_S) as lease:
        lease.fill(data)
        store = owner.store.of(name)
        store.write(
            lease, name, ATTEMPT, BACK, lambda _: owner.store.flush(Mock()), done.set_result, **options
        )
    assert await done is None
    return name, store.find(name)


def remove(owner: Owner, name: bytes) -> asyncio.Future[int | None]:
    owner.store.remove(owner.store.key_of(name), (done := owner.env.future()).set_result, [ATTEMPT])
    return done


def quarantine(peer: Peer) -> asyncio.Future[None]:
    done = peer.owner.env.future()
    peer.store.damage.quarantine(NAME, peer.extents[NAME], lambda: done.set_result(None))
    return done


def with_peer(scenario: Callable[[Peer], Awaitable[None]]) -> Callable[[Path], None]:
    async def main(directory: Path) -> None:
        async with owner_in(directory) as owner:
            extents = dict([await store_record(owner, data, coded=at == 2) for at, data in enumerate(kept)])
            name, _ = await store_record(owner, DELETED)
            await remove(owner, name)
        async with owner_in(directory) as owner:
            for extent in extents.values():
                owner.files.count(extent)
            await scenario(Peer(owner, extents))

    kept = (COPY, OTHER, b"fragment" * 8)
    return lambda tmp_path: asyncio.run(asyncio.wait_for(main(tmp_path), DEADLINE_S))


@with_peer
async def test_copies_and_fragments_move_and_the_segment_goes(peer: Peer) -> None:
    await peer.compact()
    await until(lambda: 1 not in peer.files.usage())
    assert peer.moved() == set(peer.extents) and peer.files.stats["live_count"] == 3
    assert not peer.unreferenced and not peer.scrub.called and peer.compaction.report is None
    assert not await peer.compaction.step()


@with_peer
async def test_a_moved_record_without_references_is_handed_to_garbage_collection(peer: Peer) -> None:
    key, dropped = peer.store.key_of(NAME), peer.owner.env.future()
    peer.store.drop([key + ATTEMPT], dropped.set_result)
    await dropped
    await peer.compact()
    assert peer.unreferenced == [key]


@with_peer
async def test_the_copy_is_synced_before_the_commit_and_the_original_released_after_it(peer: Peer) -> None:
    def commit(writes: Any, done: Any) -> None:
        events.append((peer.files.stats["syncs"], peer.store.is_locked(NAME), peer.is_released(original)))
        assert beside in writes and peer.store.before_change[0].called
        real_commit(writes, done)

    events: list[tuple[int, bool, bool]] = []
    real_commit, original, beside = peer.owner.rows.commit, peer.extents[NAME], ("meta", b"beside", b"")
    peer.store.before_change, peer.store.beside_chunk = [Mock()], [lambda _: [beside]]
    with patch.object(peer.owner.rows, "commit", commit):
        assert await peer.compaction.step() and await peer.compaction.step()
    assert events == [(1, True, False)] and peer.is_released(original)


@with_peer
async def test_a_chunk_that_is_deleted_during_the_copy_stays_deleted(peer: Peer) -> None:
    peer.after_the_copy(lambda: remove(peer.owner, NAME))
    await peer.compact()
    assert peer.store.find(NAME) is None and len(peer.moved()) == 2 and peer.owner.abandoned == 1


@with_peer
async def test_a_row_that_another_commit_has_locked_is_not_changed(peer: Peer) -> None:
    async def lock() -> None:
        peer.store.lock(NAME)

    peer.after_the_copy(lock)
    await peer.compact()
    peer.store.unlock(NAME)
    assert NAME not in peer.moved() and peer.owner.abandoned == 1


@with_peer
async def test_a_commit_that_is_under_way_is_awaited(peer: Peer) -> None:
    peer.store.lock(NAME)
    with patch.object(peer.store, "settled", wraps=peer.store.settled) as settled:
        compacting = asyncio.create_task(peer.compact())
        await until(lambda: settled.called or compacting.done())
    assert not peer.files.stats["appends"]
    peer.store.unlock(NAME)
    await compacting
    assert peer.moved() == set(peer.extents)


@with_peer
async def test_a_quarantined_record_is_left_to_its_repair(peer: Peer) -> None:
    await quarantine(peer)
    await peer.compact()
    assert peer.store.find(NAME) is None and not peer.is_released(peer.extents[NAME])
    assert peer.files.stats["appends"] == 2


@with_peer
async def test_a_damaged_record_starts_one_scrub_and_is_not_read_again(peer: Peer) -> None:
    with (peer.files._files.path / "00000001.seg").open("r+b") as segment:
        segment.seek(peer.extents[NAME].offset + 1000)
        segment.write(b"damage")
    with patch.object(peer.files, "stray"), patch.object(peer.files, "unnamed"):  # no punch hides it
        await peer.compact()
    assert peer.scrub.call_count == 1 and peer.compaction.done == 3
    assert peer.store.find(NAME) == peer.extents[NAME]


async def fails_and_is_tried_again(peer: Peer, failing: Any, abandoned: int) -> None:
    with failing, pytest.raises(Unavailable, match="cannot move"):
        await peer.compact()
    assert not peer.moved() and not peer.is_released(peer.extents[NAME])
    assert peer.owner.abandoned == abandoned
    await peer.compact()
    assert peer.moved() == set(peer.extents)


@with_peer
async def test_the_original_stays_if_the_write_fails(peer: Peer) -> None:
    await fails_and_is_tried_again(peer, patch.object(os, "pwrite", side_effect=OSError(errno.EIO, "")), 0)


@with_peer
async def test_the_original_stays_if_the_commit_fails(peer: Peer) -> None:
    failing = patch.object(peer.owner.rows, "commit", lambda _, done: done(Full("")))
    await fails_and_is_tried_again(peer, failing, 1)


@with_peer
async def test_the_original_stays_if_the_database_cannot_be_read(peer: Peer) -> None:
    await fails_and_is_tried_again(
        peer, patch.object(peer.store, "before_change", [Mock(side_effect=Unavailable(""))]), 1
    )


@with_peer
async def test_no_segment_is_begun_under_a_snapshot_or_without_room(peer: Peer) -> None:
    for obstacle, patched in (
        ("snapshots", patch.object(segmentdir, "is_shared", return_value=True)),
        ("room", patch.object(peer.files, "has_room_for", return_value=False)),
    ):
        with patched:
            await peer.compact()
        assert not peer.moved() and peer.compaction.report["obstacle"] == obstacle


@with_peer
async def test_it_stops_when_clients_have_taken_the_room(peer: Peer) -> None:
    assert await peer.compaction.step()
    with patch.object(ChunkFiles, "full", "the disk is full"):
        assert not await peer.compaction.step()
    assert not peer.compaction.done


@with_peer
async def test_nothing_moves_before_all_records_are_counted_and_adopted(peer: Peer) -> None:
    machine = peer.files._machine
    for patched in (patch.object(machine, "counting", True), patch.object(machine.all[1], "adopted", False)):
        with patched:
            assert not await peer.compaction.step()


@with_peer
async def test_the_open_segment_and_one_that_is_being_punched_are_left_alone(peer: Peer) -> None:
    peer.files.append(Buffer(MIB), 100, blake3(bytes(100)).digest())
    with patch.object(peer.files._machine.all[1], "punching", 1):
        assert [segment.punched for segment in peer.files.usage().values()] == [0, 0]


@with_peer
async def test_records_that_are_deleted_during_the_measurement_are_not_missing_space(peer: Peer) -> None:
    full, emptied = ({1: Usage(1 << 30, (1 << 30) - size, size, 0, True, True)} for size in (0, 1 << 29))
    with patch.object(peer.files, "usage", side_effect=[full, emptied]):
        assert not await peer.compaction.step()


@with_peer
async def test_a_request_makes_one_pass_over_segments_that_seem_freed(peer: Peer) -> None:
    peer.files._freed[1] = len(DELETED) * 2
    assert not await peer.compaction.step()
    peer.compaction.start()
    await peer.compact()
    assert peer.moved() == set(peer.extents) and not peer.compaction._requested


# --- which segments are worth it


@pytest.mark.parametrize(("extent_bytes", "freed"), [(8192, 8192), (1 << 30, 0)])
def test_what_a_punch_has_not_freed_is_known_also_after_a_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, extent_bytes: int, freed: int
) -> None:
    monkeypatch.setattr(syscalls, "_first_extent", lambda *_: (range(extent_bytes), 0))
    records = []
    with closing(ChunkFiles(tmp_path, options=QUICK, may_sum=lambda: True)) as files:
        files.open([], Mock())
        for _ in range(2):
            records.append((name := blake3(bytes(5000)).digest(), files.append(Buffer(MIB), 5000, name)))
            files.named(records[-1][1])
        files.unnamed(records.pop(0)[1])
        wait_until(lambda: files.usage()[1].punched)
        assert files.usage() == {1: Usage(16384, 8192, 8192, freed, True, False)}
    with closing(ChunkFiles(tmp_path, options=QUICK, may_sum=lambda: True)) as files:
        files.open(records, Mock())
        assert files.usage() == {1: Usage(16384, 8192, 8192, freed, True, True)}


@pytest.mark.parametrize(
    ("hole", "kept"), [((10, 10), 0), ((10, 30), 0), ((12, 5), 5), ((10, 5), 5), ((15, 15), 5), ((18, 15), 5)]
)
def test_a_punch_frees_only_whole_extents(monkeypatch: pytest.MonkeyPatch, hole: Any, kept: int) -> None:
    monkeypatch.setattr(
        syscalls, "_first_extent", lambda _, at, __: (range(at - at % 10, at - at % 10 + 10), 0)
    )
    assert syscalls.bytes_in_cut_extents(0, *hole) == kept


def segment(live: int, kept: int = 0, *, is_marked: bool = True, is_earlier: bool = True) -> Usage:
    """One of 100 MiB."""
    punched = (100 - live) * MIB
    return Usage(100 * MIB, live * MIB, punched, punched - kept * MIB, is_marked, is_earlier)


@pytest.mark.parametrize(
    ("segments", "missing", "evidence", "chosen"),
    [
        pytest.param([segment(50, 50), segment(10, 90), segment(10)], 999, "", [1, 0], id="seen"),
        pytest.param([segment(95, 5)], 999, "alone", [], id="little to gain"),
        pytest.param([segment(10, 90)], 0, "alone", [], id="no space is missing"),
        pytest.param([segment(10)], 999, "", [], id="other people's files"),
        pytest.param([segment(10)], 999, "requested", [0], id="requested"),
        pytest.param([segment(10)], 90, "alone", [0], id="unexplained"),
        pytest.param([segment(10, is_earlier=False)], 90, "alone", [], id="all punches were seen"),
        pytest.param([segment(10), segment(10, 90)], 90, "alone", [1], id="explained by another"),
        pytest.param([segment(50)] * 10, 20, "alone", [], id="little is missing"),
        pytest.param([segment(100, is_marked=False)], 156, "", [0], id="preallocated"),
        pytest.param([segment(100, is_marked=False)], 0, "alone", [], id="copied without attributes"),
        pytest.param([segment(100)], 999, "alone requested", [], id="its own copies"),
    ],
)
def test_which_segments_are_emptied(segments: Any, missing: int, evidence: str, chosen: list[int]) -> None:
    usage = dict(enumerate(segments))
    gains = wasteful(usage, missing * MIB, is_alone="alone" in evidence, is_requested="requested" in evidence)
    assert list(gains) == chosen and sum(gains.values()) <= missing * MIB


def test_the_file_systems_own_data_is_not_missing_space() -> None:
    usage = dict.fromkeys(range(1000), segment(50))
    assert not missing_bytes(usage, 51_000 * MIB) and not missing_bytes({}, 8 * MIB)
    assert missing_bytes(usage, 100_000 * MIB) > 45_000 * MIB


def test_no_segment_is_offered_for_compaction_while_some_are_kept(tmp_path: Path) -> None:
    """REJOIN-2: the originals of the copied records could not be freed."""
    with closing(ChunkFiles(tmp_path, options=QUICK, may_sum=lambda: True)) as files:
        files.open([], Mock())
        files.named(files.append(Buffer(MIB), 5000, blake3(bytes(5000)).digest()))
        files.keep_below(2)
        assert not files.usage()
        files.keep_below(0)
        assert 1 in files.usage()
