"""The health rule about clocks. The order of writes does not depend on them, but dates, locks and lifecycle rules do."""

from __future__ import annotations

from collections.abc import Iterator

from peer.reports.records import Reason
from peer.status import health_texts as texts
from peer.status.members import Snapshot
from peer.status.node_status import is_skewed
from ring.eviction import duration_text


def wrong_clocks(snapshot: Snapshot) -> Iterator[Reason]:
    """Warn of clocks that differ from the others, have leapt ahead (CLOCK-3), or were set back (CLOCK-6)."""
    skewed = list(_skewed_clocks(snapshot))
    yield from skewed
    is_one_machine = len({member.zone for member in snapshot.answering}) == 1
    for member in snapshot.answering:
        report = snapshot.info(member.id)
        if (setback := report.get("setback")) and not skewed:
            yield texts.clock_set_back(member.name, member.zone, duration_text(setback[0]), setback[1])
        elif leap := report.get("leap"):
            leap_s, left_s = leap
            # If the peer waits for another machine that answers, their clocks differ, which was reported above.
            if left_s is not None or is_one_machine:
                yield texts.clock_leapt(member.name, member.zone, duration_text(leap_s), left_s)


def _skewed_clocks(snapshot: Snapshot) -> Iterator[Reason]:
    """Unless most machines agree, any clock may be the wrong one, so the remedy names them all."""
    measured = [member for member in snapshot.epoch.members if member.id in snapshot.skews]
    skewed = [member for member in measured if is_skewed(snapshot.skews[member.id])]
    agreeing = {member.zone for member in measured if member not in skewed}
    most_agree = 2 * len(agreeing) > len({member.zone for member in measured})
    for member in skewed:
        suspects = None if most_agree else snapshot.describe({other.id for other in measured})
        yield texts.clock_differs(member.name, skew_of(snapshot.skews[member.id]), suspects)


def skew_of(skew_s: float) -> str:
    """As in "40 s ahead of the others"."""
    return f"{duration_text(abs(skew_s))} {'ahead of' if skew_s > 0 else 'behind'} the others"
