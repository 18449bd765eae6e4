"""Compares and sets the modification times of files. `peer.base.filetimes` keeps them in the metadata of objects."""

from __future__ import annotations

import os
from contextlib import suppress

_UNITS = (2 * 10**9, 10**9, 10**6, 10**3, 100, 1)
"""The possible precisions of times in file systems, in ns: FAT, ext3, and so on."""


def same_time(one: int, other: int) -> bool:
    """Whether two times (ns since 1970) are equal at the coarser of their precisions, as a file system or a tool may
    have truncated one. The precision is guessed from the value, and is 2 s at the coarsest."""
    unit = max(_unit(one), _unit(other))
    return one // unit == other // unit


def _unit(time_ns: int) -> int:
    """The coarsest precision that a time may have been stored with, in ns."""
    return next(unit for unit in _UNITS if time_ns % unit == 0)


def set_modified(handle: int | str, modified: int) -> None:
    """Set the modification and access times of a descriptor or path (ns since 1970). Errors are ignored, as some
    file systems cannot store it."""
    with suppress(OSError, OverflowError):
        os.utime(handle, ns=(modified, modified))
