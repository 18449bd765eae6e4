"""Builds and parses the names of the folders and files in a backup. docs/internals/formats.md specifies them exactly.

A key's folder is `AREA/ESCAPED-KEY@/`. The file names in it carry enough to work out the key's history from a listing.
The functions here give visible names. For the keys of a bucket, use the backup's `Names`, which may encrypt them.

FILENAME-1  Different keys have different folders, even after Unicode normalisation, and no key's folder is inside
    another's.
FILENAME-2  A name has at most 414 bytes. With 64 for the address's prefix, that fits Garage's limit of 479. Only a backup
    with hidden names has longer ones, and only if its target took such a name when the backup was created.
FILENAME-3  A name belongs to the backup only if this module would write it exactly so. No other file is read or deleted.
"""

import re
import unicodedata
from datetime import datetime, timedelta
from typing import Final, NamedTuple
from urllib.parse import unquote_to_bytes

from blake3 import blake3

from peer.base.times import LAST_SECOND, SECOND_US, iso_time

ACCOUNTS, BUCKETS = ".accounts", ".buckets"
"""The two areas that are not buckets."""
TRIPWIRES: Final = f"{ACCOUNTS}/tripwire-"
"""Begins the folders of made-up keys, by which 0.30.1 to 0.35 noticed a leader before 0.30."""
MAX_FOLDER_BYTES: Final = 180
NULL: Final = "null"
LAST_US: Final = LAST_SECOND * SECOND_US
TIME_PATTERN: Final = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{6}Z"
"""Matches the output of `time_to_name`."""

KEY_HASH_BYTES: Final = 16

_VERSION_ID_LENGTH: Final = 32
_SHORTENED_ENDING_BYTES: Final = len("%~@/") + 2 * KEY_HASH_BYTES
_UNSAFE: Final = re.compile(
    r'[\x00-\x1f\x7f-\x9f%\\:*?"<>|'
    r"\u202a-\u202e\u2066-\u2069"  # these change the direction of text
    r"\u201b\u2400-\u2421\uff0e\uff0f"  # rclone substitutes these for other characters
    r"\udc80-\udcff\ufffe\uffff]"  # invalid in UTF-8 or in XML
    r"|\A |[ .@]\Z"
    r"|(?<=\Axl)\.(?=meta\Z)|(?<=__XLDIR_)_\Z"  # names that MinIO reserves
)
_NOT_ASCII: Final = re.compile(r"[^\x00-\x7f]")
_SHORTENED: Final = re.compile(r"%~[0-9a-f]{32}\Z")
_AREA: Final = re.compile(r"\.accounts|\.buckets|[a-z0-9][a-z0-9.-]*")
_HIDDEN_FOLDER: Final = re.compile(r"[a-z0-9][a-z0-9.-]*(?:/[\w-]{11,252})+~?@/", re.ASCII)
_CONTENT: Final = re.compile(rf"({TIME_PATTERN})_content_([0-9a-f]{{16}})(\.age|)", re.ASCII)
_REMOVAL: Final = re.compile(rf"({TIME_PATTERN})_(deleted|removed)_(null|[0-9a-v]{{32}})", re.ASCII)
_RECORD: Final = re.compile(
    rf"({TIME_PATTERN})_(?P<kind>record|deleted)"
    r"_(?P<version>null|(?:null-)?[0-9a-v]{32})_(?P<digest>[0-9a-f]{16})"
    r"(?:_(?P<content_us>0|[1-9a-f][0-9a-f]{0,14})-(?P<nonce>[0-9a-f]{16})"
    r"-(?P<content_size>0|[1-9]\d{0,14})-(?P<content_hash>[0-9a-f]{32}))?"
    r"_(?P<size>[1-9]\d{0,7})-(?P<hash>[0-9a-f]{16})\.json(?P<suffix>\.age|)",
    re.ASCII,
)
_1970: Final = datetime.fromisoformat("1970-01-01T00:00:00Z")
_MICROSECOND: Final = timedelta(microseconds=1)


class Content(NamedTuple):
    folder: str
    modified_us: int
    """A time at or after the version's modification. It is later if the name had to sort last in the folder (COPIER-6)."""
    nonce: str
    """Random, so that two copies never get the same name."""
    suffix: str
    """".age" in an encrypted backup, else empty."""

    @property
    def name(self) -> str:
        return f"{self.folder}{time_to_name(self.modified_us)}_content_{self.nonce}{self.suffix}"


class SizeAndHash(NamedTuple):
    """The size of a file, and the first hex digits of its BLAKE3 hash."""

    size: int
    hash: str


class Record(NamedTuple):
    folder: str
    time_us: int
    version: str
    """The version id. Empty for accounts and bucket settings, which have no versions."""
    null: bool
    """Whether it is a null version. Such a version has an id, too, but S3 clients see only "null"."""
    digest: str
    """A hash of the metadata, keyed with the backup's salt."""
    content: Content | None
    content_sent: SizeAndHash | None
    """Size and hash of the content file, as it was sent to the target."""
    sent: SizeAndHash
    """The same for the record file itself."""
    suffix: str

    @property
    def slot(self) -> str:
        return slot_of(self.version, self.null)

    @property
    def is_marker(self) -> bool:
        return self.content is None and bool(self.version)

    @property
    def name(self) -> str:
        # The version field is "ID", or "null-ID" for a null version, or "null" if there is no id.
        version = f"{NULL}-{self.version}" if self.null and self.version else self.slot
        fields = [time_to_name(self.time_us), "deleted" if self.is_marker else "record", version, self.digest]
        if self.content and self.content_sent:
            size, digest = self.content_sent
            fields.append(f"{self.content.modified_us:x}-{self.content.nonce}-{size}-{digest}")
        return f"{self.folder}{'_'.join(fields)}_{self.sent.size}-{self.sent.hash}.json{self.suffix}"


class Removal(NamedTuple):
    folder: str
    time_us: int
    slot: str
    deleted: bool = False
    """Whether the key was left without a current object. This is only informational."""

    @property
    def name(self) -> str:
        return f"{self.folder}{time_to_name(self.time_us)}_{'deleted' if self.deleted else 'removed'}_{self.slot}"


def slot_of(version: str, null: bool) -> str:
    return NULL if null else version


def unrecorded_slot_of(content: Content) -> str:
    """Return a pseudo-slot that stands for this content, and that no version uses.

    If a version is deleted after its content was copied but before its record was, a `Removal` is written to this slot.
    It shows that the record was never written, and so has not been lost.
    """
    return content.nonce.zfill(_VERSION_ID_LENGTH)


def time_to_name(us: int) -> str:
    """Format Unix microseconds as 2026-11-21T01-02-03.456789Z, since some file systems do not allow colons."""
    return iso_time(us).replace(":", "-")


def time_from_name(text: str) -> int | None:
    """Parse a text that matches TIME_PATTERN. Return None if it is not a valid time."""
    if text < "1970" or text[11:13] > "23":
        return None
    try:
        return (datetime.fromisoformat(f"{text[:13]}:{text[14:16]}:{text[17:]}") - _1970) // _MICROSECOND
    except ValueError:
        return None


def folder_of(area: str, key: bytes) -> str:
    """Return a key's folder, with a final slash. A name that is too long is cut, and ends with a hash of the key."""
    parts = [_escape(part) for part in key.split(b"/")]
    folder = f"{area}/{'/'.join(parts)}@/"
    if len(folder.encode()) <= MAX_FOLDER_BYTES:
        return folder
    parent, count = _join_fitting_parts(area, parts[:-1])
    free_bytes = MAX_FOLDER_BYTES - len(parent.encode()) - _SHORTENED_ENDING_BYTES
    # Cut neither within a character nor within a %XX escape.
    beginning = re.sub(r"%.?\Z", "", parts[count].encode()[:free_bytes].decode(errors="ignore"))
    return f"{parent}{beginning}%~{blake3(key).hexdigest(KEY_HASH_BYTES)}@/"


def prefix_of(area: str, key_prefix: bytes = b"") -> str:
    """Return a prefix for `Store.list` that covers the folders of all keys with this prefix, and perhaps others."""
    return _join_fitting_parts(area, [_escape(part) for part in key_prefix.split(b"/")[:-1]])[0]


def key_of(folder: str) -> tuple[str, bytes, bool]:
    """Return the area, the key, and whether the key is complete. A shortened folder gives only the key's beginning."""
    area, _, escaped = folder[:-2].partition("/")
    escaped, shortened = _SHORTENED.subn("", escaped)
    parts = (b"" if part == "%" else unquote_to_bytes(part) for part in escaped.split("/"))
    return area, b"/".join(parts), not shortened


class Names:
    """Maps the keys of one backup to their folders, and back. This class leaves them visible; see `hidden_names`."""

    is_hidden = False

    def folder_of(self, area: str, key: bytes) -> str:
        return folder_of(area, key)

    def prefix_of(self, area: str, key_prefix: bytes = b"") -> str:
        return prefix_of(area, key_prefix)

    def key_of(self, folder: str) -> tuple[str, bytes, bool]:
        return key_of(folder)

    def key_hash(self, folder: str) -> str:
        """Return a hash of the folder's whole key, which is the same in every backup."""
        _, key, is_complete = self.key_of(folder)
        if is_complete:
            return blake3(key).hexdigest(KEY_HASH_BYTES)
        return folder.removesuffix("@/")[-2 * KEY_HASH_BYTES :]

    def label(self, folder: str) -> str:
        """Return `BUCKET/KEY` for a message. For a shortened folder, it ends in `...`."""
        area, key, is_complete = self.key_of(folder)
        return f"{area}/{key.decode(errors='replace')}{'' if is_complete else '...'}"


VISIBLE: Final = Names()


def is_area(name: str) -> bool:
    return _AREA.fullmatch(name) is not None


def is_folder(folder: str) -> bool:
    """Whether this is the folder of a key (FILENAME-3). A hidden name is judged by its form alone."""
    if _HIDDEN_FOLDER.fullmatch(folder):
        return True
    if not folder.endswith("@/") or folder.count("@/") > 1 or not is_area(folder.partition("/")[0]):
        return False
    try:
        area, key, is_complete = key_of(folder)
    except UnicodeError:  # a file system's name that is not UTF-8
        return False
    if is_complete:
        return folder_of(area, key) == folder
    # A shortened name cannot be rebuilt without the rest of its key, so only its parent folders are checked.
    parent = folder[: folder.rfind("/", 0, -1) + 1]
    return parent == prefix_of(area, key)


def parse_name(name: str) -> Content | Record | Removal | None:
    """Parse a full name. Return None unless it is a file in a key's folder."""
    folder = name[: name.rfind("/") + 1]
    return parse_file_name(folder, name[len(folder) :]) if is_folder(folder) else None


def parse_file_name(folder: str, file_name: str) -> Content | Record | Removal | None:
    """Like `parse_name`, for a caller who knows that `folder` is a key's folder."""
    match = _CONTENT.fullmatch(file_name) or _RECORD.fullmatch(file_name) or _REMOVAL.fullmatch(file_name)
    if match is None or (time_us := time_from_name(match[1])) is None:
        return None
    if match.re is _CONTENT:
        return Content(folder, time_us, match[2], match[3])
    if match.re is _REMOVAL:
        return Removal(folder, time_us, match[3], match[2] == "deleted")
    return _parse_record(folder, time_us, match)


def _parse_record(folder: str, time_us: int, match: re.Match[str]) -> Record | None:
    version, digest, suffix = match.group("version", "digest", "suffix")
    is_null = len(version) != _VERSION_ID_LENGTH  # "null" or "null-ID"
    if is_null:
        version = version.removeprefix(NULL).removeprefix("-")
    content = content_sent = None
    if nonce := match["nonce"]:
        content_us = int(match["content_us"], 16)
        if content_us >= LAST_US + SECOND_US:  # no content's name can have such a time
            return None
        content = Content(folder, content_us, nonce, suffix)
        content_sent = SizeAndHash(int(match["content_size"]), match["content_hash"])
    sent = SizeAndHash(int(match["size"]), match["hash"])
    record = Record(folder, time_us, version, is_null, digest, content, content_sent, sent, suffix)
    return record if record.is_marker == (match["kind"] == "deleted") else None


def _join_fitting_parts(area: str, parts: list[str]) -> tuple[str, int]:
    """Join as many parts as leave space for the ending of a shortened folder. Return the path and their number."""
    path = f"{area}/"
    free_bytes = MAX_FOLDER_BYTES - _SHORTENED_ENDING_BYTES - len(path)
    for count, part in enumerate(parts):
        if (free_bytes := free_bytes - len(part.encode()) - 1) < 0:
            return path, count
        path += f"{part}/"
    return path, len(parts)


def _escape(part: bytes) -> str:
    text = _UNSAFE.sub(_percent_encode, part.decode(errors="surrogateescape"))
    if not text.isascii() and not _is_composed(text):
        return _NOT_ASCII.sub(_percent_encode, text)
    return text or "%"


def _percent_encode(match: re.Match[str]) -> str:
    return "".join(f"%{byte:02X}" for byte in match[0].encode(errors="surrogateescape"))


def _is_composed(text: str) -> bool:
    """Whether a text is in NFC. Characters newer than Unicode 3.2 are ignored, so that all Python versions agree."""
    if unicodedata.is_normalized("NFC", text):
        return True
    known = "".join("_" if unicodedata.ucd_3_2_0.category(char) == "Cn" else char for char in text)
    return unicodedata.is_normalized("NFC", known)
