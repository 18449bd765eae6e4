"""The format of times in answers, journals and health messages."""

from __future__ import annotations

from datetime import UTC, datetime
from functools import lru_cache

SECOND_US = 1_000_000
DAY_US = 86_400 * SECOND_US
LAST_SECOND = 253_402_300_799
"""The last second of the year 9999, as Unix time. Later times cannot be formatted and are shown as this one."""
_DIGITS = tuple(f"{number:03d}" for number in range(1000))  # listings format thousands of times
_MILLISECONDS = tuple(f".{digits}Z" for digits in _DIGITS)


def iso_time(us: int) -> str:
    """Microseconds since 1970 as 2026-11-21T01:02:03.456789Z. The seconds are capped at LAST_SECOND."""
    return f"{_iso_second(us // 1_000_000)}.{_DIGITS[us // 1000 % 1000]}{_DIGITS[us % 1000]}Z"


def iso_millisecond(us: int) -> str:
    """Microseconds since 1970 as 2026-11-21T01:02:03.456Z. The seconds are capped at LAST_SECOND."""
    return _iso_second(us // 1_000_000) + _MILLISECONDS[us // 1000 % 1000]


@lru_cache(4096)
def _iso_second(second: int) -> str:
    """Unix time as 2026-11-21T01:02:03, in UTC, capped at LAST_SECOND. Cached, because many objects in a listing were
    stored within the same few seconds."""
    return datetime.fromtimestamp(min(second, LAST_SECOND), UTC).strftime("%Y-%m-%dT%H:%M:%S")
