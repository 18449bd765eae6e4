"""Formats times, keys and lists of names for the messages of the backup commands."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from peer.backup.target.names import key_of
from peer.client.model import format_time
from tools.clikit.moments import moment_text

_1970, _MICROSECOND = datetime.fromtimestamp(0, UTC), timedelta(microseconds=1)


def datetime_to_us(moment: datetime) -> int:
    return (moment - _1970) // _MICROSECOND


def when(time_us: int) -> str:
    return moment_text(_1970 + time_us * _MICROSECOND)


def exactly(time_us: int) -> str:
    return format_time(_1970 + time_us * _MICROSECOND)


def at_option(time_us: int) -> str:
    """The option that names exactly this time."""
    return f"--at {exactly(time_us)}"


def label_of(folder: str) -> str:
    area, key, whole = key_of(folder)
    return f"{area}/{key.decode(errors='replace')}{'' if whole else '...'}"


def listed(names: list[str], most: int = 10) -> str:
    return ", ".join(names[:most]) + (f" and {len(names) - most:,} more" if len(names) > most else "")
