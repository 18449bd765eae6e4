"""Judges the write-ahead log of a stopped peer's database, before SQLite applies it.

SQLite applies any intact log, even one from before the database file was last written (`peer.storage.leftovers`). That
mixes old pages with new ones. But after a crash the log holds acknowledged writes, and the watermark alone cannot tell the
two cases apart: its writes may fail, so it can record a clean stop beside a valid log.
"""

import shlex
import shutil
from contextlib import closing
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

from atoll.errors import Corrupt, NotFound, StartupError, Unavailable
from peer.base.system import exists
from peer.replication import meta
from peer.replication.agreement.identity import Start, StartHistory
from peer.runtime.recovery import watermark
from peer.runtime.recovery.watermark import NO_START, Watermark
from peer.storage import leftovers
from peer.storage.datadir import START_BYTES, unusable
from peer.storage.offline import OfflineRows, Problem
from peer.storage.relocation import DATABASE
from peer.storage.sqlite_connections import is_exclusive, written_files


class Verdict(Enum):
    APPLY = auto()
    SET_ASIDE = auto()
    REFUSE = auto()


class Position(NamedTuple):
    """How far a database has come."""

    member: str
    start: Start
    sequence: int


UNREADABLE = Position("", NO_START, -1)


def decide(mark: Watermark | None, alone: Position, with_log: Position) -> Verdict:
    """`alone` is the position of the database file without its log. A valid log never lacks a commit of that file."""
    goes_back = with_log.sequence < alone.sequence
    if mark is not None and mark.newest is None and alone == (mark.member, mark.start, mark.sequence):
        # The commits of a database from before a return under a new id are earlier, whatever their numbers.
        goes_back = goes_back or with_log.member in mark.former
        return Verdict.SET_ASIDE if goes_back else Verdict.APPLY
    return Verdict.REFUSE if goes_back else Verdict.APPLY


def judge(data: Path, *, in_place: bool) -> Verdict:
    """Reads the log and a few pages of the database, and changes neither. `in_place` is as for `OfflineRows`."""
    log, database = written_files(data / "rows" / DATABASE)
    if not exists(log):
        return Verdict.APPLY
    # Reading the log maps a file, which can kill the process on a full copy-on-write disk. A fresh copy always has
    # room, since the start has removed its ballast.
    if in_place and is_exclusive(database) and shutil.disk_usage(log).free < START_BYTES:
        return Verdict.APPLY
    try:
        alone = _position(database, ignore_log=True, in_place=True)
        with_log = _position(database, ignore_log=False, in_place=in_place)
    except NotFound, Unavailable:  # a new database, or a fault that opening it will report
        return Verdict.APPLY
    return decide(watermark.read(data / "segments"), alone, with_log)


def settle(data: Path) -> None:
    """Call it with the directory's lock, before the database is opened for writing. Raises StartupError."""
    try:
        verdict = judge(data, in_place=True)
        if verdict is Verdict.SET_ASIDE:
            leftovers.set_aside(*written_files(data / "rows" / DATABASE))
    except OSError as error:
        raise unusable(data, error) from error
    if verdict is Verdict.REFUSE:
        raise StartupError(f"{problem_of(data)}. Neither was changed. {remedy(data)}")


def open_rows(data: Path, problem: Problem = lambda text: None) -> OfflineRows:
    """The database of a stopped peer, without a log that is older than it. Raises as `OfflineRows`."""
    verdict = judge(data, in_place=False)
    if verdict is Verdict.REFUSE:
        problem(f"{problem_of(data)}, so the database may be incomplete")
    return OfflineRows(data / "rows" / DATABASE, problem, ignore_log=verdict is not Verdict.APPLY)


def problem_of(data: Path) -> str:
    return f"the write-ahead log {data / 'rows' / DATABASE}-wal is older than its database"


def remedy(data: Path) -> str:
    database = shlex.quote(str(data / "rows" / DATABASE))
    return (
        "If this disk is a copy, stop the original, and copy it again with `rsync -aS --delete`. Otherwise the log is"
        f" damaged. If other peers have the data, move the files {database}* to another folder, and the disk gets a new"
        " database from them. If not, save its files with `atoll recover export`"
    )


def _position(database: Path, *, ignore_log: bool, in_place: bool) -> Position:
    try:
        with closing(OfflineRows(database, ignore_log=ignore_log, in_place=in_place)) as rows:
            member = (meta.load(rows, b"member") or b"").decode()
            return Position(member, StartHistory.of(rows, rows.sequence).last_start, rows.sequence)
    except Corrupt:  # as the file alone may be after a crash during a checkpoint
        return UNREADABLE
