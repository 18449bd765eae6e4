"""The names of folders and files at a target (docs/internals/formats.md has them to the byte).

FILENAME-1  Different keys have different folders, also after Unicode normalisation, and no folder lies in another.
FILENAME-2  A name has at most 414 bytes. With 64 for the address's prefix, that fits the 479 that Garage takes.
FILENAME-3  A name is ours only if this module would write it exactly so. No other is ever read or deleted.
"""

from __future__ import annotations

import re
import unicodedata
from datetime import datetime, timedelta
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from blake3 import blake3

from peer.base.times import LAST_SECOND, SECOND_US, iso_time

ACCOUNTS, BUCKETS = ".accounts", ".buckets"
"""The areas that are no buckets."""
MAX_FOLDER_BYTES: Final = 180
NULL: Final = "null"
"""The slot that a key's null versions share."""
LAST_US: Final = LAST_SECOND * SECOND_US
TIME_PATTERN: Final = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{6}Z"
"""The pattern of `time_to_name`."""

_ENDING_BYTES: Final = len("%~@/") + 32
_UNSAFE: Final = re.compile(
    r'[\x00-\x1f\x7f-\x9f%\\:*?"<>|'
    r"\u202a-\u202e\u2066-\u2069"  # change the direction of text
    r"\u201b\u2400-\u2421\uff0e\uff0f"  # rclone writes them in place of others
    r"\udc80-\udcff\ufffe\uffff]"  # not UTF-8; not XML
    r"|\A |[ .@]\Z"
    r"|(?<=\Axl)\.(?=meta\Z)|(?<=__XLDIR_)_\Z"  # MinIO's own names
)
_NOT_ASCII: Final = re.compile(r"[^\x00-\x7f]")
_SHORTENED: Final = re.compile(r"%~[0-9a-f]{32}\Z")
_AREA: Final = re.compile(r"\.accounts|\.buckets|[a-z0-9][a-z0-9.-]*")
_CONTENT: Final = re.compile(rf"({TIME_PATTERN})_content_([0-9a-f]{{16}})(\.age|)", re.ASCII)
_GONE: Final = re.compile(rf"({TIME_PATTERN})_(deleted|removed)_(null|[0-9a-v]{{32}})", re.ASCII)
_RECORD: Final = re.compile(
    rf"({TIME_PATTERN})_(record|deleted)_(null|(?:null-)?[0-9a-v]{{32}})_([0-9a-f]{{16}})"
    r"(?:_(0|[1-9a-f][0-9a-f]{0,14})-([0-9a-f]{16})-(0|[1-9]\d{0,14})-([0-9a-f]{32}))?"
    r"_([1-9]\d{0,7})-([0-9a-f]{16})\.json(\.age|)",
    re.ASCII,
)
_1970: Final = datetime.fromisoformat("1970-01-01T00:00:00Z")
_MICROSECOND: Final = timedelta(microseconds=1)


class Content(NamedTuple):
    """The file with a version's bytes."""

    folder: str
    modified_us: int
    nonce: str
    suffix: str

    @property
    def name(self) -> str:
        return f"{self.folder}{time_to_name(self.modified_us)}_content_{self.nonce}{self.suffix}"


class SizeAndHash(NamedTuple):
    """The size of a file at the target, and the beginning of its BLAKE3 in hex."""

    size: int
    hash: str


class Record(NamedTuple):
    """The file that says: from `time_us` on this version had this state."""

    folder: str
    time_us: int
    version: str
    null: bool
    digest: str
    """Of the state, keyed by the backup's salt."""
    content: Content | None
    content_sent: SizeAndHash | None
    sent: SizeAndHash
    suffix: str

    @property
    def slot(self) -> str:
        return slot_of(self.version, self.null)

    @property
    def is_marker(self) -> bool:
        """Whether it is a delete marker: a version of an object, without content."""
        return self.content is None and bool(self.version)

    @property
    def name(self) -> str:
        version = f"{NULL}-{self.version}" if self.null and self.version else self.slot
        fields = [time_to_name(self.time_us), "deleted" if self.is_marker else "record", version, self.digest]
        if self.content and self.content_sent:
            size, digest = self.content_sent
            fields.append(f"{self.content.modified_us:x}-{self.content.nonce}-{size}-{digest}")
        return f"{self.folder}{'_'.join(fields)}_{self.sent.size}-{self.sent.hash}.json{self.suffix}"


class Removal(NamedTuple):
    """The empty file that says: from `time_us` on this slot had no version."""

    folder: str
    time_us: int
    slot: str
    deleted: bool = False
    """For people only: the key was left without a current object."""

    @property
    def name(self) -> str:
        return f"{self.folder}{time_to_name(self.time_us)}_{'deleted' if self.deleted else 'removed'}_{self.slot}"


def slot_of(version: str, null: bool) -> str:
    return NULL if null else version


def unrecorded_slot_of(content: Content) -> str:
    """A slot that no version has. A `Removal` there says that the content's version was removed before it had a record."""
    return content.nonce.zfill(32)


def time_to_name(us: int) -> str:
    """Microseconds since 1970 as 2026-11-21T01-02-03.456789Z: some file systems take no colon."""
    return iso_time(us).replace(":", "-")


def time_from_name(text: str) -> int | None:
    """The reverse of `time_to_name`, for a text that matches TIME. None if there is no such time."""
    if text < "1970" or text[11:13] > "23":
        return None
    try:
        return (datetime.fromisoformat(f"{text[:13]}:{text[14:16]}:{text[17:]}") - _1970) // _MICROSECOND
    except ValueError:
        return None


def folder_of(area: str, key: bytes) -> str:
    """The folder of a key, with a final slash."""
    parts = [_escaped(part) for part in key.split(b"/")]
    folder = f"{area}/{'/'.join(parts)}@/"
    if len(folder.encode()) <= MAX_FOLDER_BYTES:
        return folder
    above, count = _fitting(area, parts[:-1])
    room = MAX_FOLDER_BYTES - len(above.encode()) - _ENDING_BYTES
    beginning = re.sub(r"%.?\Z", "", parts[count].encode()[:room].decode(errors="ignore"))
    return f"{above}{beginning}%~{blake3(key).hexdigest(16)}@/"


def prefix_of(area: str, key_prefix: bytes = b"") -> str:
    """A prefix for `Store.list` that holds the folders of all keys that begin so, and perhaps others."""
    return _fitting(area, [_escaped(part) for part in key_prefix.split(b"/")[:-1]])[0]


def key_of(folder: str) -> tuple[str, bytes, bool]:
    """Return the area, the key or its beginning, and whether that is the whole key."""
    area, _, escaped = folder[:-2].partition("/")
    escaped, shortened = _SHORTENED.subn("", escaped)
    parts = (b"" if part == "%" else unquote_to_bytes(part) for part in escaped.split("/"))
    return area, b"/".join(parts), not shortened


def is_area(name: str) -> bool:
    return _AREA.fullmatch(name) is not None


def is_folder(folder: str) -> bool:
    """Whether this is the folder of a key (FILENAME-3)."""
    if not folder.endswith("@/") or folder.count("@/") > 1 or not is_area(folder.partition("/")[0]):
        return False
    try:
        area, key, whole = key_of(folder)
    except UnicodeError:  # a file system's name that is not UTF-8
        return False
    if whole:
        return folder_of(area, key) == folder
    return folder[: folder.rfind("/", 0, -1) + 1] == prefix_of(area, key)


def parse_name(name: str) -> Content | Record | Removal | None:
    """None for a name that is not that of a key's file."""
    folder = name[: name.rfind("/") + 1]
    return parse_file_name(folder, name[len(folder) :]) if is_folder(folder) else None


def parse_file_name(folder: str, file: str) -> Content | Record | Removal | None:
    """As `parse_name`, for a file in what is known to be the folder of a key."""
    found = _CONTENT.fullmatch(file) or _RECORD.fullmatch(file) or _GONE.fullmatch(file)
    if found is None or (time_us := time_from_name(found[1])) is None:
        return None
    if found.re is _CONTENT:
        return Content(folder, time_us, found[2], found[3])
    if found.re is _GONE:
        return Removal(folder, time_us, found[3], found[2] == "deleted")
    _, kind, version, digest, modified, nonce, size, sent, own_size, own, suffix = found.groups()
    if modified and int(modified, 16) >= LAST_US + SECOND_US:
        return None
    record = Record(
        folder,
        time_us,
        version.removeprefix(NULL).removeprefix("-") if len(version) != 32 else version,
        len(version) != 32,
        digest,
        Content(folder, int(modified, 16), nonce, suffix) if nonce else None,
        SizeAndHash(int(size), sent) if nonce else None,
        SizeAndHash(int(own_size), own),
        suffix,
    )
    return record if record.is_marker == (kind == "deleted") else None


def _fitting(area: str, parts: list[str]) -> tuple[str, int]:
    """The path of as many of these parts as leave room for a shortened one, and their number."""
    path = f"{area}/"
    room = MAX_FOLDER_BYTES - _ENDING_BYTES - len(path)
    for count, part in enumerate(parts):
        if (room := room - len(part.encode()) - 1) < 0:
            return path, count
        path += f"{part}/"
    return path, len(parts)


def _escaped(part: bytes) -> str:
    text = _UNSAFE.sub(_percent, part.decode(errors="surrogateescape"))
    if not text.isascii() and not _is_composed(text):
        return _NOT_ASCII.sub(_percent, text)
    return text or "%"


def _percent(found: re.Match[str]) -> str:
    return "".join(f"%{byte:02X}" for byte in found[0].encode(errors="surrogateescape"))


def _is_composed(text: str) -> bool:
    """Whether a text is in NFC. Only characters of Unicode 3.2 count, so that every Python gives the same answer."""
    if unicodedata.is_normalized("NFC", text):
        return True
    known = "".join("_" if unicodedata.ucd_3_2_0.category(one) == "Cn" else one for one in text)
    return unicodedata.is_normalized("NFC", known)
