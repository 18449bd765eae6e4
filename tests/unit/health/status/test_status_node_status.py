"""A peer's standing names its worst trouble, and never makes it look better than is known."""

from typing import Any

import pytest

from peer.health.status.standing import standing_of, with_standing

WELL: Any = {
    "state": "alive", "ring": "active", "whole": True, "flags": [], "used_bytes": 0, "capacity_bytes": 100,
    "clock_skew_s": 0.0,
}  # fmt: skip


@pytest.mark.parametrize(
    ("facts", "word", "look", "down"),
    [
        ({}, "alive", "fine", False),
        ({"state": "dead", "flags": ["full"]}, "dead", "act", True),
        ({"state": "left"}, "stopped", "act", True),
        ({"state": "unknown"}, "not seen yet", "act", True),
        ({"state": "of a later version"}, "not seen yet", "act", True),
        ({"state": "suspect", "flags": ["full"]}, "suspected", "mind", False),
        ({"flags": ["blocked", "full"], "ring": "draining"}, "disk full", "mind", False),
        ({"flags": ["read-only", "slow"]}, "disk read-only", "mind", False),
        ({"flags": ["slow"]}, "slow disk", "mind", False),
        ({"flags": ["blocked"]}, "hangs at times", "mind", False),
        ({"ring": "leaving", "whole": False}, "leaving", "mind", False),
        ({"ring": "drained"}, "drained", "fine", False),
        ({"whole": False}, "catching up", "mind", False),
    ],
)
def test_the_worst_trouble_gives_the_word(facts: dict[str, Any], word: str, look: str, down: bool) -> None:
    found = standing_of(WELL | facts)
    assert (found["word"], found["look"], found["down"]) == (word, look, down)


@pytest.mark.parametrize(
    ("used", "look"), [(0, "fine"), (84, "fine"), (85, "mind"), (94, "mind"), (95, "act"), (None, None)]
)
def test_space_is_judged_by_the_part_used(used: int | None, look: str | None) -> None:
    assert standing_of(WELL | {"used_bytes": used})["space"] == look


@pytest.mark.parametrize(("skew_s", "look"), [(5.0, "fine"), (5.1, "mind"), (-5.1, "mind"), (None, None)])
def test_a_clock_is_judged_in_both_directions(skew_s: float | None, look: str | None) -> None:
    assert standing_of(WELL | {"clock_skew_s": skew_s})["clock"] == look


def test_the_standing_is_added_to_a_copy() -> None:
    assert with_standing(WELL) == WELL | {"standing": standing_of(WELL)} and "standing" not in WELL
