"""The watermark: a small file beside the segments that says how far their database had come.

The database may be on another disk, and so may be replaced by an older copy while the segments stay. A peer would then take
all newer chunks for garbage. The other peers cannot always tell (ID-1), because their databases may be on the same disk.

WATERMARK-1  A watermark names only commits that were durable when it was written. So a database that lacks them is an older
    copy, and one that survived a crash or was snapshotted together with the segments never is.
WATERMARK-2  A watermark that is missing, damaged, behind or of an unrelated member is ignored. Earlier versions do
    not write it, and a full or read-only disk may refuse to.
WATERMARK-3  After a crash, a copy that lacks only the last seconds looks like the right database. So nothing is freed in the
    segments of those seconds for a while, and the right database still finds its chunks if it is put back.
    No segment is spared for a second period, or repeated crashes would keep deleted data for ever.
"""

import os
import zlib
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from peer.replication import meta
from peer.replication.agreement.identity import Start, StartHistory
from peer.storage.durable import sync_directory
from peer.storage.offline import OfflineRows
from peer.storage.sqlite import SqliteRows

FILE = "watermark"
JSON_BYTES = 508
"""With its checksum the file is one sector, so it can be overwritten in place: that takes one flush, and no free space."""
MAX_FORMER_IDS = 12
NO_START = (0, 0)
ACTIVE_SEGMENTS = 3
"""A write in progress may involve the open segment, the one before it, and the one that was created in advance."""


class Watermark(msgspec.Struct, frozen=True):
    member: str
    start: Start = NO_START
    """The last start in which the member could vote."""
    sequence: int = 0
    """The number of a durable commit of that start."""
    opened: Start = NO_START
    """The last start that opened the segments, even if it never voted."""
    former: tuple[str, ...] = ()
    """The ids that this directory had before it rejoined the ring."""
    newest: int | None = None
    """The id of the newest segment; None after a clean stop."""
    spared: tuple[int, int] = (0, 0)
    """The range of segments that were being written at the last crash (WATERMARK-3)."""
    spared_s: int = 0
    """The Unix time since which they are spared."""
    kept: int = 0
    """The segments below this id may have chunks of a former database (REJOIN-2)."""
    inode: int = 0
    """That of the file to which this was written."""

    def is_ahead_of(self, member: str, history: StartHistory) -> bool:
        """Whether the database with this member id and history lacks changes that were made with these segments."""
        if member != self.member:
            return member in self.former
        return not history.includes(self.start, self.sequence)

    def restarted_as(self, member: str) -> Watermark:
        """A new watermark for `member`, which accepts any of its databases but none of an earlier id."""
        former = tuple(other for other in (*self.former, self.member) if other != member)
        return replace(
            self, member=member, start=NO_START, sequence=0, opened=NO_START, former=former, kept=0
        )

    def is_sparing(self, now_s: int, period_s: float) -> bool:
        return abs(now_s - self.spared_s) < period_s  # the clock may have been set back

    def reopened(self, newest: int, now_s: int, period_s: float) -> Watermark:
        """The watermark for a start that finds segments up to `newest`. After a crash, it spares the last ones."""
        if self.newest is None:
            return self
        if self.is_sparing(now_s, period_s / 2):
            return replace(self, spared=(self.spared[0], newest + 1))
        first = max(self.newest + 1 - ACTIVE_SEGMENTS, self.spared[1])  # earlier ones were sealed by then
        return replace(self, spared=(first, newest + 1), spared_s=now_s)


def read(segments: Path) -> Watermark | None:
    """None if the file is missing, unreadable or damaged."""
    with suppress(OSError, msgspec.DecodeError), (segments / FILE).open("rb") as file:
        checksum, body = file.read(4), file.read(JSON_BYTES)
        if checksum == _checksum(body):
            return msgspec.json.decode(body, type=Watermark)
    return None


def may_be_copy(segments: Path, mark: Watermark | None) -> bool:
    """Whether the files may have been copied since `mark` was written. A copy that broke off may lack the watermark."""
    with suppress(OSError):
        status = (segments / FILE).stat()
        # A write sets both times. A copy may happen to get the same inode, but it cannot preserve the ctime.
        return not mark or mark.inode not in (0, status.st_ino) or status.st_ctime_ns != status.st_mtime_ns
    return True


def is_older(rows: OfflineRows | SqliteRows, mark: Watermark | None) -> bool:
    """Whether the database lacks changes that the watermark names. Raises Corrupt."""
    member = (meta.load(rows, b"member") or b"").decode()
    return mark is not None and mark.is_ahead_of(member, StartHistory.of(rows, rows.sequence))


def write(segments: Path, watermark: Watermark) -> None:
    """Blocks until it is durable. Raises OSError."""
    watermark = replace(watermark, former=watermark.former[-MAX_FORMER_IDS:])
    with open(os.open(segments / FILE, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600), "wb") as file:
        status = os.fstat(file.fileno())
        body = msgspec.json.encode(replace(watermark, inode=status.st_ino)).ljust(JSON_BYTES)
        if not status.st_size:
            sync_directory(segments)
        file.write(_checksum(body) + body)
        file.flush()
        os.fdatasync(file.fileno())


def _checksum(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(4, "big")
