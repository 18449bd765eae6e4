"""Formats times and lists of names for the messages of the commands that read a backup.

Times in this package are microseconds since 1970 (UTC), and their names end in `_us`.
"""

from datetime import UTC, datetime, timedelta

from atoll.client.model import format_time
from tools.clikit.moments import moment_text

_1970, _MICROSECOND = datetime.fromtimestamp(0, UTC), timedelta(microseconds=1)


def datetime_to_us(moment: datetime) -> int:
    return (moment - _1970) // _MICROSECOND


def human_time(time_us: int) -> str:
    return moment_text(_1970 + time_us * _MICROSECOND)


def exact_time(time_us: int) -> str:
    return format_time(_1970 + time_us * _MICROSECOND)


def at_option(time_us: int) -> str:
    return f"--at {exact_time(time_us)}"


def join_names(names: list[str], limit: int = 10) -> str:
    return ", ".join(names[:limit]) + (f" and {len(names) - limit:,} more" if len(names) > limit else "")
