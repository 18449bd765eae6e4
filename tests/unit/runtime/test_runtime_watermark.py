"""The watermark accuses every database that lacks a commit which it names, and no other (WATERMARK-1, WATERMARK-2)."""

from __future__ import annotations

from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from peer.recovery import watermark
from peer.recovery.watermark import MAX_FORMER_IDS, Watermark
from peer.replication.agreement.identity import StartHistory

ME, OTHER = "a" * 16, "b" * 16


def history_after(events: list[bool], nonce: int, base: StartHistory | None = None) -> StartHistory:
    """True is a start, and False a commit. A start commits, too."""
    lineage, ends, sequence = base or StartHistory([(1, 0)], {1: 1}, 1)
    lineage, ends = list(lineage), dict(ends)
    for is_start in events:
        if is_start:
            lineage.append((lineage[-1][0] + 1, nonce))
        ends[lineage[-1][0]] = sequence = sequence + 1
    return StartHistory(lineage, ends, sequence)


def mark_of(history: StartHistory) -> Watermark:
    return Watermark(ME, history.last_start, history.sequence)


EVENTS = st.lists(st.booleans(), max_size=12)


@given(EVENTS, EVENTS, EVENTS)
def test_a_copy_is_accused_exactly_if_the_original_went_on(
    before: list[bool], since: list[bool], on_the_copy: list[bool]
) -> None:
    copied = history_after(before, 1)
    original = history_after(since, 2, copied)
    assert not mark_of(copied).is_ahead_of(ME, original)
    assert mark_of(original).is_ahead_of(ME, copied) == bool(since)
    # Starts of the copy, as by an earlier version, do not make up for what it lacks.
    assert mark_of(original).is_ahead_of(ME, history_after([True, *on_the_copy], 3, copied)) == bool(since)


def test_a_database_from_before_a_rejoin_is_accused_and_that_of_a_stranger_is_not() -> None:
    history = history_after([True], 1)
    mark = mark_of(history_after([True] * 5, 2))
    assert not mark.is_ahead_of(OTHER, history)
    rejoined = mark.restarted_as(OTHER)
    assert rejoined.is_ahead_of(ME, history) and not rejoined.is_ahead_of(OTHER, history)
    assert not rejoined.restarted_as(ME).is_ahead_of(ME, history)


def test_the_largest_watermark_fits_one_sector_and_any_damage_voids_it(tmp_path: Path) -> None:
    mark = Watermark(ME)
    for number in range(2 * MAX_FORMER_IDS):
        mark = mark.restarted_as(f"{number:016}")
    most = (1 << 32, 1 << 63)
    mark = Watermark(mark.member, most, 1 << 63, most, mark.former)
    assert watermark.read(tmp_path) is None
    watermark.write(tmp_path, mark)
    stored = (file := tmp_path / watermark.FILE).read_bytes()
    assert len(stored) == 512 and watermark.read(tmp_path) == mark
    for at in range(0, len(stored), 7):
        for damaged in (stored[:at], stored[:at] + bytes([stored[at] ^ 1]) + stored[at + 1 :]):
            file.write_bytes(damaged)
            assert watermark.read(tmp_path) is None


def test_the_watermark_of_0_32_0_is_read(tmp_path: Path) -> None:
    body = f'{{"member":"{ME}","start":[3,77],"sequence":912,"opened":[4,5],"former":["{OTHER}"]}}'
    (tmp_path / "watermark").write_bytes(bytes.fromhex("b50b1075") + body.encode().ljust(508))
    assert watermark.read(tmp_path) == Watermark(ME, (3, 77), 912, (4, 5), (OTHER,))
