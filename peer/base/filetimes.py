"""A file's modification time in the metadata of its object.

The entry `mtime` has seconds since 1970 with up to nine decimals, as rclone and s3fs write it. The times that s3cmd keeps
in `s3cmd-attrs` are read as well.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

MTIME = "mtime"
METADATA_BYTES = 2048
"""The most metadata that an object may have: bytes of all names and values together, in UTF-8."""
_SECONDS = re.compile(r"(-?)([0-9]{1,11})(?:\.([0-9]{1,30}))?")
_S3CMD = re.compile(r"(?:^|/)mtime:([^/]*)")
_OLDEST_NS = -11_644_473_600 * 10**9
"""1601, when the times of Windows begin. Programs write this or the year 1 for a time that they do not know."""


def mtime_text(modified_ns: int) -> str:
    """Convert ns since 1970 to the text of the metadata entry `mtime`: seconds with up to nine decimals."""
    whole, part = divmod(abs(modified_ns), 10**9)
    return ("-" if modified_ns < 0 else "") + f"{whole}.{part:09}".rstrip("0").rstrip(".")


def is_mtime(text: str) -> bool:
    """Whether this is a valid value of the entry `mtime`."""
    return _SECONDS.fullmatch(text) is not None


def with_time(metadata: Mapping[str, str], modified: int) -> dict[str, str]:
    """A copy of the metadata with the entry `mtime` for `modified` (ns since 1970). An existing `mtime` is kept, and
    none is added if the total would exceed METADATA_BYTES."""
    return with_entry(metadata, MTIME, mtime_text(modified))


def with_entry(metadata: Mapping[str, str], name: str, value: str) -> dict[str, str]:
    """A copy of an object's metadata with one more entry. The entry is left out if there is one of that name, or if the
    total would exceed METADATA_BYTES."""
    used = sum(len(text.encode(errors="replace")) for entry in metadata.items() for text in entry)
    taken = name in (given.lower() for given in metadata)  # objects have them in lower case
    if taken or used + len(name) + len(value) > METADATA_BYTES:
        return dict(metadata)
    return {**metadata, name: value}


def modified_ns(metadata: Mapping[str, str], stored_ns: int) -> int:
    """The original file's modification time from an object's metadata, in ns since 1970. Returns `stored_ns` if the
    metadata has no valid time."""
    text = metadata.get(MTIME)
    if text is None:
        attributes = "s3cmd-attrs" in metadata and _S3CMD.search(metadata["s3cmd-attrs"])
        if not attributes:
            return stored_ns
        text = attributes[1]
    match = _SECONDS.fullmatch(text)
    if match is None:
        return stored_ns
    found = int(match[2]) * 10**9 + int((match[3] or "")[:9].ljust(9, "0"))
    return -found if match[1] else found


def changed_us(metadata: Mapping[str, str] | None, stored_us: int) -> int:
    """The time that people are shown for a file: its own, or `stored_us` if that is not known."""
    if not metadata:
        return stored_us
    found = modified_ns(metadata, _OLDEST_NS)
    return found // 1000 if found > _OLDEST_NS else stored_us
