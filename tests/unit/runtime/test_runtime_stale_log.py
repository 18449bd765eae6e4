"""A start applies a valid write-ahead log, and never one that is older than its database."""

import shutil
from contextlib import closing
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from atoll.errors import StartupError
from peer.replication import meta
from peer.runtime.recovery import stale_log, watermark
from peer.runtime.recovery.stale_log import UNREADABLE, Position, Verdict, decide
from peer.runtime.recovery.watermark import NO_START, Watermark
from peer.storage.sqlite_connections import SqliteOptions, Writer
from peer.storage.sqlite_padding import FRAME_BYTES

MEMBERS, STARTS, SEQUENCES = st.sampled_from("ab"), st.sampled_from([(1, 7), (2, 8)]), st.integers(0, 2)
POSITIONS = st.builds(Position, MEMBERS, STARTS, SEQUENCES) | st.just(UNREADABLE)
MARKS = st.none() | st.builds(Watermark, MEMBERS, STARTS, SEQUENCES, newest=st.none() | st.just(3))


@given(MARKS, POSITIONS, POSITIONS)
def test_a_log_is_applied_unless_it_goes_back_and_set_aside_only_after_a_clean_stop(
    mark, alone, with_log
) -> None:
    verdict = decide(mark, alone, with_log)
    if with_log.sequence < alone.sequence:
        assert verdict is not Verdict.APPLY
    else:
        assert verdict is Verdict.APPLY
    if verdict is Verdict.SET_ASIDE:
        assert mark.newest is None and (mark.member, mark.start, mark.sequence) == alone


class Disk:
    """A data directory whose database gets a row with each commit."""

    def __init__(self, path: Path, member: bytes = b"me") -> None:
        self.path, self.database, self.log = path, path / "rows/atoll.db", path / "rows/atoll.db-wal"
        for folder in ("rows", "segments"):
            (path / folder).mkdir(parents=True)
        self.writer = Writer(self.database, SqliteOptions(synchronous="OFF"))
        self.writer.write([[meta.write(b"member", member)]])
        self.member = member.decode()

    def commit(self, count: int) -> None:
        for _ in range(count):
            self.writer.write([[("rows", b"%d" % self.writer.sequence, bytes(3000))]])

    def stop(self) -> None:
        self.writer.close()
        # Without a start, the history of starts counts no commits.
        self.mark = Watermark(self.member, NO_START, self.writer.sequence)
        watermark.write(self.path / "segments", self.mark)

    def files(self) -> dict[str, bytes]:
        return {file.name: file.read_bytes() for file in (self.database, self.log) if file.exists()}


def rows_after_start(path: Path) -> int:
    stale_log.settle(path)
    Writer(path / "rows/atoll.db", SqliteOptions()).close()
    return rows_offline(path)


def rows_offline(path: Path, problem=pytest.fail) -> int:
    with closing(stale_log.open_rows(path, problem)) as rows:
        return len(list(rows.scan("rows", b"", b"\xff")))


@pytest.fixture
def copied(tmp_path: Path) -> Disk:
    """A stopped disk with 50 rows, and the log from when it had 10."""
    disk = Disk(tmp_path / "disk")
    disk.commit(10)
    early = disk.log.read_bytes()
    disk.commit(40)
    disk.stop()
    disk.log.write_bytes(early)
    return disk


def test_a_leftover_is_set_aside_whole_and_named(copied: Disk, caplog: pytest.LogCaptureFixture) -> None:
    before = copied.files()
    assert rows_offline(copied.path) == 50 and copied.files() == before
    assert rows_after_start(copied.path) == 50
    assert copied.log.with_name("atoll.db-wal.leftover").read_bytes() == before["atoll.db-wal"]
    assert str(copied.log) in caplog.text


def test_the_longer_log_of_a_former_member_is_a_leftover(copied: Disk, tmp_path: Path) -> None:
    former = Disk(tmp_path / "former", b"former")
    former.commit(80)
    shutil.copy(former.log, copied.log)
    former.stop()
    watermark.write(copied.path / "segments", replace(copied.mark, former=(former.member,)))
    assert rows_after_start(copied.path) == 50


@pytest.mark.parametrize(
    "change", [{"newest": 1}, {"sequence": 30}, {"start": (1, 1)}, {"member": "x"}, None]
)
def test_without_proof_of_a_clean_stop_an_older_log_is_refused(copied: Disk, change) -> None:
    if change is None:
        (copied.path / "segments" / watermark.FILE).unlink()
    else:
        watermark.write(copied.path / "segments", replace(copied.mark, **change))
    before, problems = copied.files(), []
    with pytest.raises(StartupError, match=r"older than its database.*rsync -aS --delete"):
        stale_log.settle(copied.path)
    assert rows_offline(copied.path, problems.append) == 50 and "may be incomplete" in problems[0]
    assert copied.files() == before


@pytest.mark.parametrize("is_checkpointed", [False, True])
def test_a_valid_log_is_applied_although_the_watermark_records_a_clean_stop(
    tmp_path: Path, is_checkpointed
) -> None:
    disk = Disk(tmp_path / "disk")
    disk.commit(10)
    disk.stop()
    disk.writer = Writer(disk.database, SqliteOptions(synchronous="OFF"))
    disk.commit(5)
    if is_checkpointed:
        disk.writer.finish_checkpoint()
    crashed = shutil.copytree(disk.path, tmp_path / "crashed")
    disk.writer.close()
    assert rows_after_start(crashed) == 15


def test_a_log_that_rot_has_cut_short_of_its_checkpoint_is_refused(tmp_path: Path) -> None:
    disk = Disk(tmp_path / "disk")
    disk.commit(30)
    disk.writer.finish_checkpoint()
    crashed = shutil.copytree(disk.path, tmp_path / "crashed")
    disk.writer.close()
    with (crashed / "rows/atoll.db-wal").open("r+b") as log:
        log.seek(40 * FRAME_BYTES)
        log.write(b"rot")
    with pytest.raises(StartupError, match="older than its database"):
        stale_log.settle(crashed)
