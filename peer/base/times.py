"""The format of times in answers, journals and health messages."""

from datetime import date, timedelta
from functools import lru_cache

SECOND_US = 1_000_000
DAY_US = 86_400 * SECOND_US
LAST_SECOND = 253_402_300_799
"""The last second of the year 9999, as Unix time. Later times cannot be formatted and are shown as this one."""
_DIGITS = tuple(f"{number:03d}" for number in range(1000))  # listings format thousands of times
_SIXTY = tuple(digits[1:] for digits in _DIGITS[:60])
_MINUTES = tuple(f"{hour}:{minute}:" for hour in _SIXTY[:24] for minute in _SIXTY)
_MILLISECONDS = tuple(f".{digits}Z" for digits in _DIGITS)


def iso_time(us: int) -> str:
    """Microseconds since 1970 as 2026-11-21T01:02:03.456789Z. The seconds are capped at LAST_SECOND."""
    return f"{_iso_second(us // 1_000_000)}.{_DIGITS[us // 1000 % 1000]}{_DIGITS[us % 1000]}Z"


def iso_millisecond(us: int) -> str:
    """Microseconds since 1970 as 2026-11-21T01:02:03.456Z. The seconds are capped at LAST_SECOND."""
    return _iso_second(us // 1_000_000) + _MILLISECONDS[us // 1000 % 1000]


def iso_decimal(seconds: str) -> str | None:
    """Seconds since 1970 in decimal digits, as `iso_time` formats them; None unless there are ten before the
    point. It is for the times of files, which rarely share a second."""
    whole, dot, part = seconds.partition(".")
    if len(whole) != 10 or len(part) > 30:
        return None
    if not (whole.isdigit() and (part.isdigit() or not dot) and seconds.isascii()):
        return None
    day, rest = divmod(int(whole), 86_400)
    return f"{_iso_day(day)}T{_MINUTES[rest // 60]}{_SIXTY[rest % 60]}.{(part + '000000')[:6]}Z"


@lru_cache(4096)
def _iso_second(second: int) -> str:
    """Unix time as 2026-11-21T01:02:03, in UTC, capped at LAST_SECOND. Cached, because many objects in a listing were
    stored within the same few seconds."""
    day, rest = divmod(min(second, LAST_SECOND), 86_400)
    return f"{_iso_day(day)}T{_SIXTY[rest // 3600]}:{_SIXTY[rest // 60 % 60]}:{_SIXTY[rest % 60]}"


@lru_cache(8192)
def _iso_day(day: int) -> str:
    return (date(1970, 1, 1) + timedelta(days=day)).isoformat()
