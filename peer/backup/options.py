"""The periods and bounds of the backup. Simulations and tests shorten them."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Options:
    round_s: float = 2.0
    refresh_s: float = 15.0
    """A peer that knows of a backup reads the rows this often, in case it has missed a wake-up."""
    absent_s: float = 15.0
    """How long a leader waits for a silent journal that it needs, before it compares instead."""
    marker_poll_s: float = 300.0
    """An idle leader asks for the target's marker this often."""
    guard_s: float = 5.0
    """A peer writes only if it has seen the marker, and no other writer, at most this long ago."""
    retry_s: float = 1.0
    max_retry_s: float = 60.0
    rest_files: int = 100
    max_rest_s: float = 45.0
    """After a key was copied it rests a second for each `rest_files` files in its folder, but at most this long."""
    compare_s: float = 86_400.0
    check_s: float = 7 * 86_400.0
    journal_bytes: int = 8 << 20
    backlog: int = 50_000
    """The most keys that wait at the leader. Changes beyond them are left to a comparison."""
    groups: int = 1 << 16
    """Into how many sums a comparison puts the keys."""
    sample: int = 200
    sample_bytes: int = 1 << 30
    """A check reads back about `sample` keys, but begins no further one after this many bytes."""
    lanes: tuple[tuple[int, int], ...] = ((1 << 20, 16), (64 << 20, 2), (1 << 62, 1))
    """(bytes, number): a peer copies this number of keys at once that have up to so many bytes."""
    batched: tuple[int, ...] = (224, 62)
    """For the first lanes: how many more keys a peer is given if the target is a folder, to fill its batches."""
    cover_waits: int = 30
    cover_wait_s: float = 60.0
    """How often the wait for an exact round begins again, and the least length of each (COVER-3)."""


DEFAULT = Options()
