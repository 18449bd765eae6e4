"""Goal: a change of an option that only creates a cluster is refused, and settings that have started once start again."""

import json
from dataclasses import replace
from typing import Any

import pytest

from atoll.errors import StartupError
from peer.runtime.founding import check, entry, given_in
from ring.levels import MACHINES_LEVEL
from tests.support.replication.world import member, ring_of
from tests.support.ring_samples import epoch

RING = replace(epoch(), root_access_key="admin", root_secret_key="first")
SAME = {"replicas": RING.replicas, "root_access_key": "admin", "root_secret_key": "first"}


@pytest.mark.parametrize(
    ("change", "code", "said"),
    [
        ({"root_secret_key": "second"}, "", "`atoll key root --replace`"),
        ({"root_access_key": "other"}, "", "`atoll key root --replace`"),
        ({"replicas": 7}, "", "`atoll ring set-replicas 7`"),
        ({}, "2+1", "`atoll ring set-code 2+1`"),
        ({"partition_power": 15}, "", "cannot be changed"),
        ({"chunk_bytes": 81920}, "", "cannot be changed"),
    ],
)
def test_only_a_value_that_is_new_to_the_peer_and_to_the_ring_is_refused(
    change: dict[str, Any], code: str, said: str
) -> None:
    changed = given_in(SAME | change, code)
    for last_start in (given_in(SAME), ()):
        with pytest.raises(StartupError) as refusal:
            check(changed, entry(last_start, None), RING)
        assert said in str(refusal.value) and "second" not in str(refusal.value)
    stored = entry(changed, None)
    assert "second" not in json.dumps(stored)
    after_a_start_without_options = entry((), stored)
    for starts in (None, {"id": "of an earlier version"}, stored, after_a_start_without_options):
        (warning,) = check(changed, starts, RING)
        assert said in warning
    assert check(given_in(SAME, "off"), stored, RING) == check((), stored, RING) == []


def test_a_ring_that_still_grows_or_has_no_code_yet_is_what_was_asked_for() -> None:
    given = given_in({"replicas": 7}, "auto")
    assert (
        check(given, entry(given, None), replace(RING, wanted_replicas=7, format_level=MACHINES_LEVEL)) == []
    )
    with pytest.raises(StartupError, match="set-code auto"):
        check(
            given_in({}, "auto"),
            entry((), None),
            replace(ring_of(*map(member, range(3))), chunk_bytes=1 << 20),
        )


def test_auto_agrees_with_a_ring_that_is_too_small_for_a_code() -> None:
    alone = replace(ring_of(member(0)), chunk_bytes=1 << 20)
    assert check(given_in({}, "auto"), entry(given_in({}, "off"), None), alone) == []
