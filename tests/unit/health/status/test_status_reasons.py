"""The reasons and warnings for peers that answer but have a problem."""

from peer.base.words import counted
from peer.health.status import reasons


def test_a_damaged_database_is_a_reason() -> None:
    """Goal: a peer that reports a damaged database becomes a reason, with its name and the damage."""
    told = [
        ("peer-1", {"damage": ""}, ()),
        ("peer-2", {"damage": "page 7 of it is damaged"}, ()),
        ("peer-3", {}, ()),
    ]
    (found,) = reasons.reasons_of(told)
    assert (found.code, found.node) == ("database_damaged", "peer-2")
    assert "page 7 of it is damaged" in found.message and "under a new id" in found.message


def test_a_target_that_refuses_for_long_is_a_warning() -> None:
    """Goal: a notification target that refuses for long becomes one warning, with the events that wait on all peers. A short
    refusal does not."""

    def told(since_s: int, waiting: int) -> dict[str, object]:
        since_us = since_s * 10**6
        part = {"refuses_since_us": since_us, "waiting": waiting, "oldest_us": since_us, "problem": "no"}
        return {
            "wall_us": 2000 * 10**6,
            "notifications": {"hooks": part, "fine": part | {"refuses_since_us": 0}},
        }

    (found,) = reasons.warnings_of([("a", told(1000, 1200), ()), ("b", told(1600, 34), ()), ("c", {}, ())])
    assert (found.code, found.node) == ("target_refusing", "a")
    assert found.message == (
        "the target hooks has accepted no notification since 1970-01-01T00:16:40Z (no); 1,234 events to send, the oldest of"
        " 1970-01-01T00:16:40Z"
    )
    assert not reasons.warnings_of([("a", told(1900, 5), ())])


def test_counts_have_the_right_plural_and_thousands_separators() -> None:
    """Goal: counted nouns have the right singular and plural, and large numbers have separators."""
    assert [counted(number, "chunk") for number in (0, 1, 2000)] == [
        "0 chunks",
        "1 chunk",
        "2,000 chunks",
    ]


def test_a_warning_about_internal_errors_counts_their_other_locations() -> None:
    place = {"count": 1, "since_us": 0, "error": "KeyError", "at": "a.py:1"}
    for places, words in ((2, "at 1 other place;"), (3, "at 2 other places;")):
        (found,) = reasons.warnings_of([("peer-1", {"failing": [place] * places}, ())])
        assert words in found.message
