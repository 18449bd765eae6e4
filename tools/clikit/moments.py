"""Times in the past as people type them, for `--to` and `--at`. Without a zone they are local."""

import re
from datetime import UTC, date, datetime, time, timedelta
from typing import Any

import click

from atoll.errors import Invalid
from peer.base.words import seconds_text

FORMS = (
    "'2026-12-24 18:00', 2026-12-24T17:00Z, 2026-12-24, 'yesterday 18:00', 'monday 9am', 18:00 or '2h ago'"
)

_WEEKDAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_DAY_AND_CLOCK = re.compile(
    r"(?:(?P<day>\d{4}-\d\d-\d\d|[a-z]{3,9})(?:,? (?:at )?|t|$))?"
    r"(?:(?P<clock>\d\d?(?::\d\d(?::\d\d(?:\.\d+)?)?|(?= ?[ap]m))) ?(?P<half>[ap]m)?"
    r" ?(?P<zone>z|utc|[+-]\d\d(?::?\d\d)?)?)?",
    re.ASCII,
)


class PastTime(click.ParamType):  # type: ignore[type-arg]  # generic only in newer versions
    """A time as `read_moment` understands it."""

    name = "TIME"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> datetime:
        """Parse the text. Whether it lies in the future is for the peer to say, by its own clock."""
        try:
            return read_moment(str(value), datetime.now(UTC))
        except Invalid as problem:
            self.fail(str(problem), param, ctx)


def read_moment(text: str, now: datetime) -> datetime:
    """The time that `text` names, with a zone. A day alone means its beginning; a weekday or a time of day alone means
    the latest one. Raises Invalid, also for a local time that the clocks have skipped or shown twice."""
    from peer.runtime.option import refuse_months  # imported here, as few commands get a time

    refuse_months(text)
    words = " ".join(text.lower().split())
    try:
        moment = _ago(words, now) or _on_calendar(words, now)
        if moment.astimezone(UTC).year >= 1970:
            return moment
    except ValueError, OverflowError, OSError:
        pass
    raise Invalid(f"{text!r} is not a time; write it like {FORMS}")


def moment_text(moment: datetime) -> str:
    """A time as it was understood: Thu 2026-12-24 18:00:00 CET (17:00:00 UTC), 44 h ago."""
    local, utc = moment.astimezone(), moment.astimezone(UTC)
    text = f"{local:%a %Y-%m-%d %H:%M:%S %Z}"
    if local.utcoffset():
        text += f" ({utc:%H:%M:%S} UTC)" if utc.date() == local.date() else f" ({utc:%a %H:%M:%S} UTC)"
    ago_s = (datetime.now(UTC) - moment).total_seconds()
    return f"{text}, {seconds_text(ago_s)} ago" if ago_s >= 0 else text


def _ago(words: str, now: datetime) -> datetime | None:
    from peer.runtime.option import parse_time  # imported here, as few commands get a time

    if words == "now":
        return now
    span = re.sub(r"^an? ", "1 ", words.removesuffix(" ago"))
    span = re.sub(r"^(\d{1,4}) ?w(?:eeks?)?(?![a-z])", lambda weeks: f"{int(weeks[1]) * 7}d", span)
    if not span[-1:].isalpha():  # 2026 or 18 is not meant as seconds
        return None
    try:
        return now - timedelta(seconds=parse_time(span))
    except Invalid:
        return None


def _on_calendar(words: str, now: datetime) -> datetime:
    found = _DAY_AND_CLOCK.fullmatch(words.removeprefix("last "))
    if found is None or not words:
        moment = datetime.fromisoformat(words.upper())
        return moment if moment.tzinfo else _local(moment)
    clock = _clock(found["clock"] or "0", found["half"], found["zone"])
    here = now.astimezone(clock.tzinfo)
    today, to_come = here.date(), clock.replace(tzinfo=None) > here.time()
    name = found["day"]
    weekday = next((at for at, one in enumerate(_WEEKDAYS) if name in (one, one[:3])), None)
    if name is None:
        day = today - timedelta(days=to_come)
    elif name in ("today", "yesterday"):
        day = today - timedelta(days=name == "yesterday")
    elif weekday is not None:
        week_ago = to_come or words.startswith("last ")
        day = today - timedelta(days=(today.weekday() - weekday) % 7 or 7 * week_ago)
    else:
        day = date.fromisoformat(name)
    moment = datetime.combine(day, clock)
    if found["clock"] is None:
        return _beginning(moment)
    return moment if moment.tzinfo else _local(moment)


def _clock(digits: str, half: str | None, zone: str | None) -> time:
    first, _, rest = digits.partition(":")
    hour = int(first)
    if half is not None:
        if not 1 <= hour <= 12:
            raise ValueError(digits)
        hour = hour % 12 + 12 * (half == "pm")
    return time.fromisoformat(f"{hour:02d}:{rest or '00'}{'Z' if zone in ('z', 'utc') else zone or ''}")


def _beginning(midnight: datetime) -> datetime:
    """The first moment of a local day. In some zones the clocks change at midnight."""
    return min(one for one in _readings(midnight) if one.date() == midnight.date())


def _local(wall: datetime) -> datetime:
    early, late = _readings(wall)
    if early == late:
        return early
    what = "occurred twice here, as the clocks were put back"
    if early.replace(tzinfo=None) != wall:
        what = "did not occur here, as the clocks were put forward"
    raise Invalid(f"{wall:%Y-%m-%d %H:%M} {what}; write {early.isoformat()} or {late.isoformat()}")


def _readings(wall: datetime) -> list[datetime]:
    """A local time by the offsets before and after a change of the clocks, sorted. Usually both are the same."""
    whole = wall.replace(microsecond=0)
    seconds = sorted(whole.replace(fold=fold).timestamp() for fold in (0, 1))
    return [
        datetime.fromtimestamp(one, UTC).astimezone().replace(microsecond=wall.microsecond) for one in seconds
    ]
