"""Which removals a claim covers, and what a restore does about the others (BACKUP-7)."""

from dataclasses import replace

import msgspec
from hypothesis import example, given
from hypothesis import strategies as st

from peer.services.backup.leader.coverage import ALL_BUCKETS, Coverage
from peer.services.backup.leader.events import Round
from peer.services.backup.options import DEFAULT
from peer.services.backup.target.claims import COVER_BYTES, MAX_BUSY_BUCKETS, Cover
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.listings import Listing
from peer.services.backup.target.names import LAST_US, Content, Record, Removal, SizeAndHash
from peer.services.backup.target.store import Entry
from tools.restoring.reading.history import History
from tools.restoring.reading.recovering import recovered_key, versions_since

MINUTE_US = 60_000_000


def claim(coverage: Coverage, minute: int, *busy: str, late_by: int = 0) -> Cover:
    time_us = minute * MINUTE_US
    coverage.begin_round(minute, time_us, [])
    for bucket in busy:
        coverage.record_copy(bucket, minute, time_us - 1, time_us + 1)
    coverage.advance([Round(minute, time_us, {})], time_us + late_by * MINUTE_US)
    return coverage.cover


def test_a_busy_key_holds_up_neither_other_buckets_nor_all_removals() -> None:
    coverage = Coverage(replace(DEFAULT, cover_waits=3))
    claim(coverage, 1)
    covered = [claim(coverage, minute, "logs").covered_us // MINUTE_US for minute in range(2, 8)]
    assert covered == [1, 1, 1, 2, 3, 4]
    assert coverage.cover[1:] == (MINUTE_US, 7 * MINUTE_US, (("logs", MINUTE_US),))
    assert claim(coverage, 8, ALL_BUCKETS).exact_for("photos") == 7 * MINUTE_US
    assert claim(coverage, 9) == Cover(*[9 * MINUTE_US] * 3)


def test_a_slow_target_makes_each_wait_longer() -> None:
    coverage = Coverage(replace(DEFAULT, cover_waits=3))
    claim(coverage, 1)
    assert {claim(coverage, minute, "docs", late_by=100).covered_us for minute in range(2, 300)} == {
        MINUTE_US
    }


def test_a_removal_that_a_slow_clock_has_dated_before_the_round_is_not_covered() -> None:
    coverage, first = Coverage(DEFAULT), Round(1, MINUTE_US, {})
    coverage.begin_round(1, MINUTE_US, [])
    coverage.begin_round(2, MINUTE_US + 2_000_000, [first])
    coverage.record_change(2, removed_us := MINUTE_US - 3_000_000)
    coverage.advance([first], 2 * MINUTE_US)
    assert coverage.cover.covered_us == removed_us - 1


def test_a_forced_cover_shows_even_if_no_time_was_ever_exact() -> None:
    coverage = Coverage(replace(DEFAULT, cover_waits=1))
    claim(coverage, 1, "docs")
    assert 0 < (cover := claim(coverage, 2, "docs")).exact_us < cover.covered_us


@given(
    st.lists(st.tuples(st.sampled_from(("put", "mark", "remove", "tag")), st.integers(0, 3)), max_size=9),
    st.integers(0, 9),
)
@example([("put", 1), ("mark", 1), ("remove", 0), ("remove", 0)], 2)
@example([("put", 0), ("mark", 1), ("mark", 1)], 2)
def test_all_contents_since_return_and_the_trash_stays_hidden(
    changes: list[tuple[str, int]], covered_us: int
) -> None:
    name, entries = "b/k@/", []
    for time_us, (change, number) in enumerate(changes, 1):
        versions = Folder(name, entries).at()
        content = (
            (Content(name, time_us, "0" * 16, ""), SizeAndHash(1, f"{time_us:032}"))
            if change == "put"
            else (None, None)
        )
        file = Record(
            name, time_us, f"{time_us:032}", not number, "0" * 16, *content, SizeAndHash(1, "0" * 16), ""
        )
        if versions and change in ("remove", "tag"):
            file = versions[number % len(versions)]._replace(time_us=time_us)
            file = Removal(name, time_us, file.slot) if change == "remove" else file
        entries.append(Entry(file.name, 1, 0))
    folder = Folder(name, entries)
    states = [folder.at(time_us) for time_us in range(covered_us, 10)]
    sent = list(versions_since(History(Listing(folder), None), covered_us))
    in_place = sorted(
        (version.record.version, version.current) for version in sent if not version.needs_new_key
    )
    shown = {version.record.content for version in sent if version.current} - {None}

    assert {version.record.content for version in sent} - {None} == {
        record.content for state in states for record in state
    } - {None}
    assert len(dict(in_place)) == len(in_place) and all(
        current == (id == in_place[-1][0]) for id, current in in_place
    )
    assert {state[-1].content for state in (states[0], states[-1]) if state} - {None} <= shown
    if not any(state and state[-1].content for state in states):
        assert not shown


def test_whoever_waits_gets_an_exact_claim_if_one_comes_soon() -> None:
    coverage = Coverage(DEFAULT)
    claim(coverage, 1, "docs")
    assert [
        coverage.should_wait_for_later_round(Round(1, MINUTE_US, {}), now_s) for now_s in (0, 14, 15)
    ] == [
        True,
        True,
        False,
    ]
    claim(coverage, 2)
    assert not coverage.should_wait_for_later_round(Round(2, 2 * MINUTE_US, {}), 16)


def test_the_largest_cover_fits_its_room() -> None:
    assert (
        len(msgspec.json.encode(Cover(LAST_US, LAST_US, LAST_US, (("b" * 63, LAST_US),) * MAX_BUSY_BUCKETS)))
        <= COVER_BYTES
    )


@given(st.text("a./ü🙂", min_size=1), st.sampled_from(["", "ü" * 500, "a/" * 500]))
def test_a_recovered_name_is_a_key_of_its_own(name: str, above: str) -> None:
    key = (above + name).encode()[:1024].decode(errors="ignore")
    names = {recovered_key(key, Content("", time_us, "", "")) for time_us in (1, 2)}
    assert len(names - {key}) == 2 and all(len(name.encode()) <= 1024 for name in names)
