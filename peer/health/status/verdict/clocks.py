"""The health rule about wrong clocks. Dates, object locks and lifecycle rules depend on them; the order of writes does not.

A clock is *skewed* if it differs from the median of all machines (the ring's zones). Each peer also reports if its own
clock has jumped. It then distrusts the new time for a while, and reports how many seconds of that wait are left.
"""

from __future__ import annotations

from collections.abc import Iterator

from peer.base.reports.node_status import is_skewed
from peer.base.reports.records import Reason
from peer.health.status.faults import texts
from peer.health.status.members import Snapshot
from ring.eviction import duration_text


def wrong_clocks(snapshot: Snapshot) -> Iterator[Reason]:
    """Warn of clocks that are skewed, were set back (CLOCK-6), or have leapt ahead (CLOCK-3)."""
    skew_warnings = list(_skew_warnings(snapshot))
    yield from skew_warnings
    several_machines_answer = len({member.zone for member in snapshot.answering}) > 1
    for member in snapshot.answering:
        report = snapshot.info(member.id)
        # While clocks differ, the operator is asked to check them anyway, so a setback needs no warning of its own.
        if (setback := report.get("setback")) and not skew_warnings:
            behind_s, wait_left_s = setback
            yield texts.clock_set_back(member.name, member.zone, duration_text(behind_s), wait_left_s)
        elif leap := report.get("leap"):
            ahead_s, leap_wait_left_s = leap
            waits_until_another_machine_agrees = leap_wait_left_s is None
            if waits_until_another_machine_agrees and several_machines_answer:
                continue  # the others answer but do not agree, which is reported as skew
            yield texts.clock_leapt(member.name, member.zone, duration_text(ahead_s), leap_wait_left_s)


def _skew_warnings(snapshot: Snapshot) -> Iterator[Reason]:
    """One warning for each skewed clock. Unless most machines agree, any clock may be the wrong one, so the warning
    then names all of them as suspects."""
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
