"""Which removals a claim covers, and what a restore does about the others (BACKUP-7)."""

from __future__ import annotations

import json
from dataclasses import replace

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from peer.backup.leader.coverage import ALL_BUCKETS, Coverage
from peer.backup.leader.events import Round
from peer.backup.options import DEFAULT
from peer.backup.target.marks import COVER_BYTES, MAX_BUSY, Cover
from peer.backup.target.names import LAST_US, Content
from tools.restoring.grants import narrowed
from tools.restoring.removals import key_aside

MINUTE_US = 60_000_000


def claim(coverage: Coverage, minute: int, *busy: str, late_by: int = 0) -> Cover:
    time_us = minute * MINUTE_US
    coverage.begin(minute, time_us, [])
    for bucket in busy:
        coverage.copied(bucket, minute, time_us - 1, time_us + 1)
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
    coverage.begin(1, MINUTE_US, [])
    coverage.begin(2, MINUTE_US + 2_000_000, [first])
    coverage.noted(2, removed_us := MINUTE_US - 3_000_000)
    coverage.advance([first], 2 * MINUTE_US)
    assert coverage.cover.covered_us == removed_us - 1


def test_the_largest_cover_fits_its_room() -> None:
    assert (
        len(msgspec.json.encode(Cover(LAST_US, LAST_US, LAST_US, (("b" * 63, LAST_US),) * MAX_BUSY)))
        <= COVER_BYTES
    )


@given(st.text("a./ü🙂", min_size=1), st.sampled_from(["", "ü" * 500, "a/" * 500]))
def test_a_recovered_name_is_a_key_of_its_own(name: str, above: str) -> None:
    key = (above + name).encode()[:1024].decode(errors="ignore")
    names = {key_aside(key, Content("", time_us, "", "")) for time_us in (1, 2)}
    assert len(names - {key}) == 2 and all(len(name.encode()) <= 1024 for name in names)


def test_late_rights_revoke_but_do_not_grant() -> None:
    def policy(*rules: str) -> dict[str, str]:
        statements = [dict(zip(("Effect", "Resource"), rule.split(), strict=True)) for rule in rules]
        return {"policy": json.dumps({"Statement": statements}, separators=(",", ":"))}

    before = policy("Allow a", "Allow b", "Deny c")
    assert narrowed(before, before) == before and narrowed(before, {}) == {}
    assert narrowed(before, policy("Allow a", "Allow d", "Deny c", "Deny e")) == policy(
        "Allow a", "Deny c", "Deny e"
    )
    assert narrowed(before, policy("Allow a")) == {}
    assert narrowed({"block": "IgnorePublicAcls"}, {"acl": "public-read"}) == {"block": "IgnorePublicAcls"}
