"""A file's modification time and mode in the metadata of its object, and a folder's mode in that of its marker.

The entry `mtime` has seconds since 1970 with up to nine decimals, as rclone and s3fs write it. The entry `mode` has
`st_mode`: in octal from Atoll and rclone, and in decimal from s3fs. s3cmd and mc keep both values in one entry of their own.
"""

import re
import stat
from collections.abc import Mapping
from functools import lru_cache

MTIME = "mtime"
MODE = "mode"
TOP_MARKER = ".atoll-top/"
"""The key of the marker that has the mode of a bucket's top, which has no key of its own."""
METADATA_BYTES = 2048
"""The most metadata that an object may have: bytes of all names and values together, in UTF-8."""
_SECONDS = re.compile(r"(-?)([0-9]{1,11})(?:\.([0-9]{1,30}))?")
_ATTRIBUTE_LISTS = ("s3cmd-attrs", "mc-attrs")
"""Entries of the form `mode:33152/mtime:1577836800`. mc may append `#` and a number of nanoseconds to a time."""
_OCTAL_MODE = re.compile(r"0?(?:10|4)[0-7]{4}")
_DECIMAL_MODE = re.compile(r"[1-9][0-9]{2,4}")
_OLDEST_NS = -11_644_473_600 * 10**9
"""1601, when the times of Windows begin. Programs write this or the year 1 for a time that they do not know."""


def mtime_text(modified_ns: int) -> str:
    """Convert ns since 1970 to the text of the metadata entry `mtime`: seconds with nine decimals. Final zeros stay,
    because the digits tell the precision."""
    whole, part = divmod(abs(modified_ns), 10**9)
    return ("-" if modified_ns < 0 else "") + f"{whole}.{part:09}"


def is_mtime(text: str) -> bool:
    """Whether this is a valid value of the entry `mtime`."""
    return _SECONDS.fullmatch(text) is not None


def with_time(metadata: Mapping[str, str], modified: int) -> dict[str, str]:
    """A copy of the metadata with the entry `mtime` for `modified` (ns since 1970). A time that the metadata already
    states wins, in whichever entry. None is added if the total would exceed METADATA_BYTES."""
    # The precision of `modified` is not known, so final zeros must not claim any.
    return with_entry(metadata, MTIME, stated_time(metadata) or mtime_text(modified).rstrip("0").rstrip("."))


def stated_time(metadata: Mapping[str, str]) -> str | None:
    """The file's time as a value of the entry `mtime`; None if the metadata has no valid time."""
    match = _stated_time(metadata)
    return None if match is None else match[0]


def with_entry(metadata: Mapping[str, str], name: str, value: str) -> dict[str, str]:
    """A copy of an object's metadata with one more entry. The entry is left out if there is one of that name, or if the
    total would exceed METADATA_BYTES."""
    used = len("".join([*metadata, *metadata.values()]).encode(errors="replace"))
    taken = name in map(str.lower, metadata)  # objects have them in lower case
    if taken or used + len(name) + len(value) > METADATA_BYTES:
        return dict(metadata)
    return {**metadata, name: value}


def modified_ns(metadata: Mapping[str, str], stored_ns: int) -> int:
    """The original file's modification time from an object's metadata, in ns since 1970. Returns `stored_ns` if the
    metadata has no valid time."""
    match = _stated_time(metadata)
    if match is None:
        return stored_ns
    found = int(match[2]) * 10**9 + int((match[3] or "")[:9].ljust(9, "0"))
    return -found if match[1] else found


def precision_ns(metadata: Mapping[str, str]) -> int | None:
    """The precision of the file's time, which is that of its digits; None if the metadata has no valid time."""
    match = _stated_time(metadata)
    return None if match is None else int(10 ** max(0, 9 - len(match[3] or "")))


def _stated_time(metadata: Mapping[str, str]) -> re.Match[str] | None:
    text = metadata.get(MTIME)
    if text is None:
        seconds, _, part_ns = _attribute(metadata, MTIME).partition("#")
        text = f"{seconds}.{part_ns.zfill(9)}" if part_ns else seconds
    return _SECONDS.fullmatch(text)


def _attribute(metadata: Mapping[str, str], name: str) -> str:
    for entry in _ATTRIBUTE_LISTS:
        if entry in metadata and (match := re.search(f"(?:^|/){name}:([^/]*)", metadata[entry])):
            return match[1]
    return ""


def mode_text(permissions: int, *, is_folder: bool = False) -> str:
    """The entry `mode`. Without the first zero, s3fs would read it as decimal, and show setuid."""
    return f"0{(stat.S_IFDIR if is_folder else stat.S_IFREG) | permissions:o}"


def permissions_of(metadata: Mapping[str, str], *, is_folder: bool = False) -> int | None:
    """The original's permissions, without setuid, setgid and the sticky bit; None if they are not known."""
    return _permissions_in(metadata.get(MODE) or _attribute(metadata, MODE), is_folder)


@lru_cache(64)  # a tree has few different modes
def _permissions_in(text: str, is_folder: bool) -> int | None:
    if _OCTAL_MODE.fullmatch(text):
        mode = int(text, 8)
    elif _DECIMAL_MODE.fullmatch(text):
        mode = int(text)
    else:
        return None
    if is_folder and mode >> 12 == 0 and mode & 0o700 == 0o700:  # s3fs gives a new folder's mode no type
        return mode & 0o777
    return mode & 0o777 if mode & ~0o7777 == (stat.S_IFDIR if is_folder else stat.S_IFREG) else None


def is_private(folder: int) -> bool:
    """Whether a folder's permissions lack a right that a download would give it under the usual umask."""
    return folder & 0o755 != 0o755


def changed_us(metadata: Mapping[str, str] | None, stored_us: int) -> int:
    """The time that people are shown for a file: its own, or `stored_us` if that is not known."""
    if not metadata:
        return stored_us
    found = modified_ns(metadata, _OLDEST_NS)
    return found // 1000 if found > _OLDEST_NS else stored_us
