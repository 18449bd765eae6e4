"""The watermark accuses every database that lacks a commit which it names, and no other (WATERMARK-1, WATERMARK-2)."""

import asyncio
import os
import shutil
from functools import partial
from pathlib import Path
from unittest.mock import Mock, patch

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from peer.base.buffers import Buffer
from peer.replication import meta
from peer.replication.agreement.identity import StartHistory
from peer.replication.env import durable
from peer.runtime.recovery import watermark
from peer.runtime.recovery.watermark import MAX_FORMER_IDS, Watermark
from peer.runtime.watermark_keeper import WatermarkKeeper
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.records import Extent, pack_header, payload_name
from tests.support.storage.real_store import Owner, owner_in
from tests.support.waiting import until

ME, OTHER = "a" * 16, "b" * 16


def history_after(events: list[bool], nonce: int, base: StartHistory | None = None) -> StartHistory:
    """True is a start, and False a commit. A start commits, too."""
    lineage, ends, sequence = base or StartHistory([(1, 0)], {1: 1}, 1)
    lineage, ends = list(lineage), dict(ends)
    for is_start in events:
        if is_start:
            lineage.append((lineage[-1][0] + 1, nonce))
        ends[lineage[-1][0]] = sequence = sequence + 1
    return StartHistory(lineage, ends, sequence)


def mark_of(history: StartHistory) -> Watermark:
    return Watermark(ME, history.last_start, history.sequence)


EVENTS = st.lists(st.booleans(), max_size=12)


@given(EVENTS, EVENTS, EVENTS)
def test_a_copy_is_accused_exactly_if_the_original_went_on(
    before: list[bool], since: list[bool], on_the_copy: list[bool]
) -> None:
    copied = history_after(before, 1)
    original = history_after(since, 2, copied)
    assert not mark_of(copied).is_ahead_of(ME, original)
    assert mark_of(original).is_ahead_of(ME, copied) == bool(since)
    # Starts of the copy, as by an earlier version, do not make up for what it lacks.
    assert mark_of(original).is_ahead_of(ME, history_after([True, *on_the_copy], 3, copied)) == bool(since)


def test_a_database_from_before_a_rejoin_is_accused_and_that_of_a_stranger_is_not() -> None:
    history = history_after([True], 1)
    mark = mark_of(history_after([True] * 5, 2))
    assert not mark.is_ahead_of(OTHER, history)
    rejoined = mark.restarted_as(OTHER)
    assert rejoined.is_ahead_of(ME, history) and not rejoined.is_ahead_of(OTHER, history)
    assert not rejoined.restarted_as(ME).is_ahead_of(ME, history)


def test_the_largest_watermark_fits_one_sector_and_any_damage_voids_it(tmp_path: Path) -> None:
    mark = Watermark(ME)
    for number in range(2 * MAX_FORMER_IDS):
        mark = mark.restarted_as(f"{number:016}")
    most = (1 << 32, 1 << 63)
    mark = Watermark(mark.member, most, 1 << 63, most, mark.former, 10**8, (10**8, 10**8), 1 << 34, 10**8)
    assert watermark.read(tmp_path) is None
    watermark.write(tmp_path, mark)
    stored = (file := tmp_path / watermark.FILE).read_bytes()
    more_digits = len(str(1 << 64)) - len(str(file.stat().st_ino))
    assert len(stored) == 512 and stored.endswith(b" " * more_digits), "any inode fits"
    assert watermark.read(tmp_path) == replace(
        mark, former=mark.former[-MAX_FORMER_IDS:], inode=file.stat().st_ino
    )
    for at in range(0, len(stored), 7):
        for damaged in (stored[:at], stored[:at] + bytes([stored[at] ^ 1]) + stored[at + 1 :]):
            file.write_bytes(damaged)
            assert watermark.read(tmp_path) is None


def test_the_watermark_of_0_32_0_is_read(tmp_path: Path) -> None:
    body = f'{{"member":"{ME}","start":[3,77],"sequence":912,"opened":[4,5],"former":["{OTHER}"]}}'
    (tmp_path / "watermark").write_bytes(bytes.fromhex("b50b1075") + body.encode().ljust(508))
    assert watermark.read(tmp_path) == Watermark(ME, (3, 77), 912, (4, 5), (OTHER,))


def test_a_copy_is_suspected_until_its_watermark_is_written(tmp_path: Path) -> None:
    file = tmp_path / watermark.FILE
    for change in (
        lambda: None,
        lambda: shutil.copyfile(file.rename(tmp_path / "original"), file),
        lambda: os.utime(file, (1, 1)),
        lambda: file.write_bytes(bytes(512)),
    ):
        change()
        assert watermark.may_be_copy(tmp_path, watermark.read(tmp_path))
        watermark.write(tmp_path, Watermark(ME))
        assert not watermark.may_be_copy(tmp_path, watermark.read(tmp_path))


@pytest.mark.parametrize("copied", [0, 30, 100_000, 200_063, 200_064])
def test_only_zeros_that_replace_bytes_cut_a_record_off(tmp_path: Path, copied: int) -> None:
    payload = b"x" * 200_000 + bytes(200_000)
    record = pack_header(payload_name(memoryview(payload)), len(payload)) + payload
    (tmp_path / "00000001.seg").write_bytes(record[:copied].ljust(1 << 20, b"\0"))
    files = ChunkFiles(tmp_path, may_sum=lambda: True)
    assert files.is_cut_off(Extent(1, 0, len(payload)), files.zeros_from(1)) == (copied < 200_064)
    files.close()


SPARE_S, NOW_S = 100, 1_800_000_000


async def started_keeper(owner: Owner, home: Path, now_s: int = NOW_S) -> tuple[WatermarkKeeper, Mock]:
    parts = Mock(
        me=ME, disk=Mock(rows=owner.rows, files=owner.files, watermark=watermark.read(home / "segments"))
    )
    parts.env.wall_us.return_value = now_s * 10**6
    parts.core.replica.identity.start, parts.core.replica.acceptor.watchers = (1, 1), []
    keeper = WatermarkKeeper(parts, Mock(segments_path=home / "segments", former_databases=list), SPARE_S)
    await keeper.begin()
    for _ in range(2):
        await keeper._follow()
    return keeper, parts


def test_the_watermark_follows_registers_even_after_a_failure_but_no_bookkeeping(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with owner_in(tmp_path) as owner:
            keeper, parts = await started_keeper(owner, tmp_path)
            await durable(owner.env, partial(owner.rows.commit, [meta.write(b"scrub", b"")]))
            await keeper._follow()
            assert watermark.read(tmp_path / "segments").sequence < owner.rows.sequence
            for watcher in parts.core.replica.acceptor.watchers:
                watcher(Mock())
            with patch.object(watermark, "write", side_effect=OSError):
                await keeper._follow()
            await keeper._follow()
            assert watermark.read(tmp_path / "segments").sequence == owner.rows.sequence

    asyncio.run(scenario())


@pytest.mark.parametrize("end", ["time", "full disk"])
def test_after_a_crash_the_last_chunks_are_freed_only_later(tmp_path: Path, end: str) -> None:
    """WATERMARK-3. A clean restart in between neither ends nor prolongs that."""

    async def scenario() -> None:
        async with owner_in(tmp_path) as owner:
            await started_keeper(owner, tmp_path)
            await owner.receive(b"only the right database names this")
        async with owner_in(tmp_path) as owner:
            keeper, _ = await started_keeper(owner, tmp_path)
            await keeper.write()
        async with owner_in(tmp_path) as owner:
            keeper, parts = await started_keeper(owner, tmp_path, NOW_S + SPARE_S - 1)
            ((_, extent),) = owner.files.scan(1, Buffer(4096))
            assert owner.files.stray(extent) and 1 in parts.core.healing.scrub.unerased
            assert not owner.files._machine.has_dying and not owner.files.is_erased(extent)
            if end == "time":
                parts.env.wall_us.return_value += 10**6
            with patch.object(type(owner.files), "full", end == "full disk"):
                await keeper._follow()
            await until(lambda: owner.files.stats["punched_bytes"])

    asyncio.run(scenario())


def test_a_second_crash_or_a_new_id_keeps_the_segments_of_the_first_crash_spared() -> None:
    first = Watermark(ME, newest=10).reopened(12, NOW_S, SPARE_S)
    assert first.spared == first.restarted_as(OTHER).spared == (8, 13)
    assert replace(first, newest=20).reopened(20, NOW_S + 1, SPARE_S).spared == (8, 21)
    assert replace(first, newest=20).reopened(20, NOW_S + SPARE_S, SPARE_S).spared == (18, 21)


@given(st.lists(st.tuples(st.integers(0, SPARE_S), st.integers(0, 4))))
def test_repeated_crashes_never_postpone_the_erasing_of_a_segment_again(runs: list[tuple[int, int]]) -> None:
    mark, now_s, newest, since_s = Watermark(ME), NOW_S, 5, dict[int, int]()
    for seconds, created in runs:
        now_s, newest = now_s + seconds, newest + created
        mark = replace(mark, newest=newest).reopened(newest, now_s, SPARE_S)
        assert mark.is_sparing(now_s + SPARE_S // 2, SPARE_S)
        assert newest in range(*mark.spared) or not created
        for segment in range(*mark.spared):
            assert not mark.is_sparing(since_s.setdefault(segment, now_s) + SPARE_S, SPARE_S)


@pytest.mark.parametrize(("member", "folders", "kept"), [(ME, 1, 7), (OTHER, 1, 21), (ME, 0, 0)])
def test_a_restart_keeps_the_same_segments_for_a_former_database_and_searches_them(
    tmp_path: Path, member: str, folders: int, kept: int
) -> None:
    """Only another return keeps the newer segments, too. The search frees what was deleted before the restart."""
    parts = Mock(me=ME, disk=Mock(watermark=Watermark(member, kept=7)))
    parts.disk.files.unnamed_segments = list
    parts.disk.files.newest, parts.env.wall_us.return_value = 20, NOW_S * 10**6
    parts.core.replica.identity.start, parts.core.replica.identity.confirmed = (1, 1), False
    directory = Mock(segments_path=tmp_path, former_databases=lambda: [tmp_path / "lost"] * folders)
    directory.read_json.return_value = None
    asyncio.run(WatermarkKeeper(parts, directory, SPARE_S).begin())
    assert not folders or parts.state.former_databases == [str(tmp_path / "lost")], "status knows at once"
    parts.disk.files.keep_below.assert_called_once_with(kept)
    assert watermark.read(tmp_path).kept == kept and parts.core.healing.scrub.unerased == set(range(7))
