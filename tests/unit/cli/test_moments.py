"""Goal: times are understood as people mean them, or refused with the forms that are known."""

import time
from collections.abc import Iterator
from datetime import UTC, datetime

import pytest

from atoll.errors import Invalid
from tools.clikit.moments import moment_text, read_moment

NOW = datetime(2026, 12, 26, 12, 0, tzinfo=UTC)  # a Saturday, 13:00 in Berlin
BERLIN = "CET-1CEST,M3.5.0,M10.5.0/3"


@pytest.fixture(autouse=True)
def zone(request: pytest.FixtureRequest) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", getattr(request, "param", BERLIN))
        time.tzset()
        yield
    time.tzset()


def test_times_are_understood() -> None:
    meant = {
        "2026-12-24T18:00": "12-24T17:00", "2026-12-24 18:00:30.5": "12-24T17:00:30.5", "2026-12-24": "12-23T23:00",
        "2026-07-01 18:00": "07-01T16:00", "2026-12-24 18:00:00Z": "12-24T18:00", "2026-12-24T18:00-05:00": "12-24T23:00",
        "2026-12-24T18:00:00.000001Z": "12-24T18:00:00.000001", "20261224T180000": "12-24T17:00",
        "2026-12-24 6:30 PM": "12-24T17:30", "Yesterday  18:00": "12-25T17:00", "yesterday at 12am": "12-24T23:00",
        "yesterday": "12-24T23:00", "today": "12-25T23:00", "today 12pm": "12-26T11:00", "9:05": "12-26T08:05",
        "18:00": "12-25T17:00", "12:30": "12-26T11:30", "12:30 UTC": "12-25T12:30", "monday 9am": "12-21T08:00",
        "sat 9:00": "12-26T08:00", "saturday 18:00": "12-19T17:00", "last saturday": "12-18T23:00",
        "2h ago": "12-26T10:00", "1h30m": "12-26T10:30", "an hour ago": "12-26T11:00", "3 days ago": "12-23T12:00",
        "2 weeks ago": "12-12T12:00", "now": "12-26T12:00", "2026-10-25T02:30+01:00": "10-25T01:30",
    }  # fmt: skip
    understood = {text: read_moment(text, NOW) for text in meant}
    assert understood == {text: datetime.fromisoformat(f"2026-{utc}Z") for text, utc in meant.items()}


def test_other_text_is_refused_with_the_forms() -> None:
    for text in (
        *("", " ", "18", "2026", "ago", "last", "soon", "tomorrow", "24:30", "13pm", "2026-02-30", "12/11/2026"),
        *("yesterday 18", "-2h", "2 months ago", "999999999999d", "0001-01-01", "1969-01-01T00:00Z", "18:00 PST"),
    ):  # fmt: skip
        with pytest.raises(Invalid, match=r"is not a time; .*'yesterday 18:00'"):
            read_moment(text, NOW)


def test_a_time_that_the_clocks_repeat_or_skip_needs_its_zone() -> None:
    with pytest.raises(Invalid, match=r"twice.*T02:30:00\+02:00 or 2026-10-25T02:30:00\+01:00"):
        read_moment("2026-10-25 02:30", NOW)
    with pytest.raises(Invalid, match=r"did not occur.*T01:30:00\+01:00 or 2026-03-29T03:30:00\+02:00"):
        read_moment("2026-03-29 02:30", NOW)


def test_yesterday_has_the_offset_of_yesterday() -> None:
    after_the_change = datetime(2026, 10, 25, 12, 0, tzinfo=UTC)
    assert read_moment("yesterday 18:00", after_the_change) == datetime(2026, 10, 24, 16, 0, tzinfo=UTC)


@pytest.mark.parametrize("zone", ["CST5CDT,M3.2.0/0,M11.1.0/1"], indirect=True)
def test_a_day_has_a_beginning_where_the_clocks_change_at_midnight() -> None:
    assert read_moment("2026-03-08", NOW) == datetime(2026, 3, 8, 5, 0, tzinfo=UTC)
    assert read_moment("2026-11-01", NOW) == datetime(2026, 11, 1, 4, 0, tzinfo=UTC)


def test_a_time_is_shown_locally_and_in_utc() -> None:
    shown = moment_text(datetime(2020, 12, 24, 23, 30, tzinfo=UTC))
    assert shown.startswith("Fri 2020-12-25 00:30:00 CET (Thu 23:30:00 UTC), ") and shown.endswith(" d ago")
