"""Zip archives that are made while they are sent, of files whose sizes are known.

ARCHIVE-1  The length of an archive is known before its first byte (`length_of`), so that clients notice an incomplete
    one.
ARCHIVE-2  An archive can be unpacked on every usual disk. No file leaves the folder to which it is unpacked, and none
    replaces another one, even on disks that ignore capitals (`disk_names`).

Nothing is compressed. A file's checksum is known only after its bytes, so it follows them in a data descriptor. Sizes and
positions beyond 4 GiB and more than 65,534 files use the fields of zip64.
"""

import re
import struct
import unicodedata
import warnings
import zlib
from collections.abc import Iterable, Sequence
from datetime import datetime, tzinfo
from functools import cache
from typing import Final, NamedTuple

from atoll.base.display import escape_unprintable
from peer.gateway.console.bidi import TURNS

# conda-forge's build warns of its own search path for zones.
with warnings.catch_warnings(action="ignore", category=RuntimeWarning):
    from zoneinfo import ZoneInfo, available_timezones


class Member(NamedTuple):
    """A file of an archive, or an empty folder, whose name ends with a slash. `modified_us`: microseconds since 1970."""

    name: str
    size: int
    modified_us: int


class Plan(NamedTuple):
    """What an archive will contain. If names were changed, the first of `members` is a text file that lists them."""

    members: list[Member]
    changed: bytes
    """The content of that list; b"" if no name was changed."""
    length: int
    """The size of the archive in bytes."""


def plan(stored: Sequence[Member]) -> Plan:
    """Plan the archive of these files. `disk_names` changes names that some file system refuses, or that collide with
    each other or with CHANGED. If any name changes, the first member is a file that lists the changes."""
    before = [one.name for one in stored]
    listed_as, *names = disk_names([CHANGED, *before])
    changed = _list_of_changed(before, names)
    members = [one._replace(name=name) for one, name in zip(stored, names, strict=True)]
    if changed:
        newest_us = max(one.modified_us for one in stored)
        members.insert(0, Member(listed_as, len(changed), newest_us))
    return Plan(members, changed, length_of(members))


# --- names

CHANGED: Final = "Names that were changed.txt"
EXPLAINED: Final = (
    "Not every disk can keep these names, or another file has them already. So they were changed:\r\n\r\n"
)
PART_BYTES: Final = 230
"""The longest name of a file or folder, in bytes of UTF-8. Disks accept 255; a number may be added."""
_FORBIDDEN = re.compile(rf'[\x00-\x1f\x7f-\x9f<>:"|?*\\{TURNS}]')
_DEVICE = re.compile(r"(con|prn|aux|nul|com[0-9¹²³]|lpt[0-9¹²³])(\..*)?", re.IGNORECASE)
"""Names that Windows gives to devices."""


def disk_names(names: Sequence[str]) -> list[str]:
    """Return the names that files have in an archive, in the same order (ARCHIVE-2). A name that ends with a slash is
    an empty folder.

    Names are made valid for all usual file systems. A file whose name then collides with another file or a folder,
    ignoring case and Unicode form, gets a number: `b (2).txt`. Folders that collide get none, unless both are empty.
    Names that were valid as given have priority, then earlier ones.
    """
    safe = ["/".join(map(_part, name.removesuffix("/").split("/"))) for name in names]
    empty = [name.endswith("/") for name in names]
    changed = [name.removesuffix("/") != one for name, one in zip(names, safe, strict=True)]
    folders = set(map(_folded, _folders(safe)))
    folders.update(_folded(one) for one, is_folder in zip(safe, empty, strict=True) if is_folder)
    taken: set[str] = set()
    tries: dict[str, int] = {}
    for at in sorted(range(len(names)), key=changed.__getitem__):
        wanted = safe[at]
        folded = key = _folded(wanted)
        while folded in taken or (folded in folders and not empty[at]):
            tries[key] = tries.get(key, 1) + 1
            safe[at] = _numbered(wanted, tries[key])
            folded = _folded(safe[at])
        taken.add(folded)
    return [f"{one}/" if is_folder else one for one, is_folder in zip(safe, empty, strict=True)]


def _folders(names: Iterable[str]) -> set[str]:
    """The paths of all folders above these files, at every level, without a slash at the end."""
    found: set[str] = set()
    for name in names:
        folder = name.rpartition("/")[0]
        while folder and folder not in found:
            found.add(folder)
            folder = folder.rpartition("/")[0]
    return found


def _part(part: str) -> str:
    """Return one part of a path, changed if necessary so that the usual file systems accept it. `.`, `..` and "" are
    changed, too. Bidirectional control characters are replaced, and a long part is cut to PART_BYTES."""
    part = _FORBIDDEN.sub("_", part)
    if len(part) * 4 > PART_BYTES and len(part.encode("utf-8", "replace")) > PART_BYTES:
        stem, dot, kind = part.rpartition(".")
        end = dot + kind if stem and len(kind) <= 10 else ""
        kept = part.encode("utf-8", "replace")[: PART_BYTES - len(end.encode("utf-8", "replace"))]
        part = kept.decode("utf-8", "ignore") + end
    if not part or part.endswith((".", " ")):  # `..`, too; Windows drops dots and spaces at the end
        part = part[:-1] + "_"
    return f"_{part}" if _DEVICE.fullmatch(part) else part


def _numbered(name: str, number: int) -> str:
    """Insert `number` before the extension of a name: `a/b.txt` becomes `a/b (2).txt`."""
    folder, slash, last = name.rpartition("/")
    stem, dot, kind = last.rpartition(".")
    if not stem:
        stem, dot, kind = last, "", ""
    return f"{folder}{slash}{stem} ({number}){dot}{kind}"


def _folded(name: str) -> str:
    """The name case-folded and in Unicode form NFD: equal for names that some file system treats as equal."""
    return unicodedata.normalize("NFD", unicodedata.normalize("NFD", name).casefold())


def _shown(name: str) -> str:
    """A name in quotes, with unprintable characters written as escapes."""
    return f"“{escape_unprintable(name)}”"


def _list_of_changed(stored: Iterable[str], names: Iterable[str]) -> bytes:
    """The content of the list of changed names; b"" if none was changed. `stored`: the original names. `names`: those
    in the archive, in the same order."""
    lines = [
        f"{name}\r\n    was {_shown(before)}\r\n"
        for before, name in zip(stored, names, strict=True)
        if name != before
    ]
    return (EXPLAINED + "".join(lines)).encode() if lines else b""


# --- bytes


LOCAL: Final = struct.Struct("<4s5H3L2H")
CENTRAL: Final = struct.Struct("<4s6H3L5H2L")
END: Final = struct.Struct("<4s4H2LH")
END_64: Final = struct.Struct("<4sQ2H2L4Q4sLQL")
"""The end of a zip64 archive and its locator."""
TIME: Final = struct.Struct("<2HBL")
SIZES_64: Final = struct.Struct("<2H2Q")
MOST_32: Final = 0xFFFFFFFF
MOST_16: Final = 0xFFFF
"""A field with this value says that the real value is in the zip64 fields."""
OLDEST_S: Final = 315_532_800
"""The beginning of 1980, the oldest time in this format."""
NEWEST_S: Final = 0x7FFFFFFF
BY_UNIX, FILE_MODE, FOLDER_MODE, IS_FOLDER = 3 << 8, 0o100644 << 16, 0o40755 << 16, 0x10
PLAIN, WITH_64 = 20, 45
"""The version of the format that a program has to support."""
UTF_8, CHECKSUM_FOLLOWS = 1 << 11, 1 << 3


def length_of(members: Iterable[Member]) -> int:
    """The length in bytes of an archive with these members, in this order."""
    at = central = count = 0
    for member in members:
        size, named = member.size, len(member.name.encode())
        large = size >= MOST_32
        far = at >= MOST_32
        central += CENTRAL.size + named + TIME.size + (4 + 16 * large + 8 * far if large or far else 0)
        at += LOCAL.size + named + TIME.size + size + SIZES_64.size * large
        if not member.name.endswith("/"):
            at += 24 if large else 16
        count += 1
    is_64 = count >= MOST_16 or at >= MOST_32 or central >= MOST_32
    return at + central + END.size + END_64.size * is_64


_zone_names = cache(available_timezones)


def time_zone(name: str) -> tzinfo | None:
    """The zone with this IANA name; None if this machine does not know it. May read from the disk."""
    return ZoneInfo(name) if name and name in _zone_names() else None


class Archive:
    """Makes the bytes before and after the contents of the members. It keeps the central directory in memory: some 55
    bytes and the name for each member."""

    def __init__(self, zone: tzinfo | None = None) -> None:
        """The format's basic time field has no zone, and programs read it as local time. It is written in `zone`, by
        default in this machine's. The extended field, which not all programs read, is in UTC."""
        self._zone = zone
        self._at = 0
        self._central = bytearray()
        self._count = 0
        self._crc = 0
        self._left = 0

    def begin(self, member: Member) -> bytes:
        """Begin the next member, and return its local header. Pass its content to `add`, then call `end`. A time before
        1980 or after January 2038 is stored as that limit."""
        self._member, self._name, self._offset = member, member.name.encode(), self._at
        self._crc, self._left = 0, member.size
        seconds = min(max(member.modified_us // 1_000_000, OLDEST_S), NEWEST_S)
        then = max(datetime.fromtimestamp(seconds, self._zone).replace(tzinfo=None), datetime(1980, 1, 1))
        self._date = (then.year - 1980) << 9 | then.month << 5 | then.day
        self._time = then.hour << 11 | then.minute << 5 | then.second // 2
        self._extra = TIME.pack(0x5455, 5, 1, seconds)
        is_folder = member.name.endswith("/")
        self._flags = UTF_8 if is_folder else UTF_8 | CHECKSUM_FOLLOWS
        large = member.size >= MOST_32
        sizes = SIZES_64.pack(1, 16, member.size, member.size) if large else b""
        size = MOST_32 if large else member.size
        head = LOCAL.pack(
            b"PK\3\4", WITH_64 if large else PLAIN, self._flags, 0, self._time, self._date, 0, size, size,
            len(self._name), len(self._extra) + len(sizes),
        )  # fmt: skip
        return self._moved(head + self._name + self._extra + sizes)

    def add(self, piece: bytes | memoryview) -> None:
        """Add the next bytes of the member's content to its checksum and length. The caller sends them itself."""
        self._crc = zlib.crc32(piece, self._crc)
        self._left -= len(piece)
        self._at += len(piece)

    def end(self) -> bytes:
        """End the present member, and add it to the central directory. Returns its data descriptor; b"" for a folder.
        Raises ValueError if the content is not as long as `Member.size`."""
        if self._left:
            raise ValueError(f"a member of an archive has {-self._left} bytes more than it said")
        size = self._member.size
        large, far = size >= MOST_32, self._offset >= MOST_32
        follows = b""
        if self._flags & CHECKSUM_FOLLOWS:
            follows = struct.pack("<4sL2Q" if large else "<4s3L", b"PK\7\x08", self._crc, size, size)
        whole = [size, size] * large + [self._offset] * far
        extra = struct.pack(f"<2H{len(whole)}Q", 1, 8 * len(whole), *whole) if whole else b""
        needs = WITH_64 if whole else PLAIN
        is_folder = self._member.name.endswith("/")
        self._central += CENTRAL.pack(
            b"PK\1\2", BY_UNIX | needs, needs, self._flags, 0, self._time, self._date, self._crc,
            min(size, MOST_32), min(size, MOST_32), len(self._name), len(extra) + len(self._extra), 0, 0, 0,
            FOLDER_MODE | IS_FOLDER if is_folder else FILE_MODE, min(self._offset, MOST_32),
        )  # fmt: skip
        self._central += self._name + extra + self._extra
        self._count += 1
        return self._moved(follows)

    def close(self) -> bytes:
        """Return the end of the archive: the central directory and the end records. Call it once."""
        count, at, size = self._count, self._at, len(self._central)
        if count >= MOST_16 or at >= MOST_32 or size >= MOST_32:
            self._central += END_64.pack(
                b"PK\6\6", 44, BY_UNIX | WITH_64, WITH_64, 0, 0, count, count, size, at,
                b"PK\6\7", 0, at + size, 1,
            )  # fmt: skip
        self._central += END.pack(
            b"PK\5\6", 0, 0, min(count, MOST_16), min(count, MOST_16), min(size, MOST_32), min(at, MOST_32), 0
        )
        return bytes(self._central)

    def _moved(self, piece: bytes) -> bytes:
        """Advance the position in the archive by `piece`, and return `piece`."""
        self._at += len(piece)
        return piece
