"""A file's modification time and mode in the metadata of its object.

The entry `mtime` has seconds since 1970 with up to nine decimals, as rclone and s3fs write it. The times that s3cmd keeps
in `s3cmd-attrs` are read as well. The entry `mode` has `st_mode` in octal, as with rclone.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

MTIME = "mtime"
MODE = "mode"
METADATA_BYTES = 2048
"""The most metadata that an object may have: bytes of all names and values together, in UTF-8."""
_SECONDS = re.compile(r"(-?)([0-9]{1,11})(?:\.([0-9]{1,30}))?")
_S3CMD = re.compile(r"(?:^|/)mtime:([^/]*)")
_FILE_MODE = re.compile(r"0?10[0-7]([0-7]{3})")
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
    """A copy of the metadata with the entry `mtime` for `modified` (ns since 1970). An existing `mtime` is kept, and
    none is added if the total would exceed METADATA_BYTES."""
    # The precision of this time is not known, so final zeros must not claim any.
    return with_entry(metadata, MTIME, mtime_text(modified).rstrip("0").rstrip("."))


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
    if text is None and (attributes := _S3CMD.search(metadata.get("s3cmd-attrs", ""))):
        text = attributes[1]
    return _SECONDS.fullmatch(text or "")


def mode_text(permissions: int) -> str:
    """The entry `mode` for a regular file. Without the first zero, s3fs would read it as decimal, and show setuid."""
    return f"0100{permissions:03o}"


def permissions_of(metadata: Mapping[str, str]) -> int | None:
    """The original file's permissions, without setuid, setgid and the sticky bit; None if they are not known."""
    match = _FILE_MODE.fullmatch(metadata.get(MODE, ""))
    return int(match[1], 8) if match else None


def changed_us(metadata: Mapping[str, str] | None, stored_us: int) -> int:
    """The time that people are shown for a file: its own, or `stored_us` if that is not known."""
    if not metadata:
        return stored_us
    found = modified_ns(metadata, _OLDEST_NS)
    return found // 1000 if found > _OLDEST_NS else stored_us
