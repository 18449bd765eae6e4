"""The health rule about wrong clocks. Dates, object locks and lifecycle rules depend on them; the order of writes does not.

A clock is *skewed* if it differs from the median of all machines (the ring's zones). Each peer also reports if its own
clock has jumped. It then distrusts the new time for a while, and reports how many seconds of that wait are left.
"""

from collections.abc import Iterator

from peer.base.reports.node_status import is_skewed
from peer.health.status.faults.clocks import ClockDiffers, ClockLeapt, ClockSetBack, skew_text
from peer.health.status.faults.fault import Fault
from peer.health.status.members import Snapshot
from ring.eviction import duration_text


def wrong_clocks(snapshot: Snapshot) -> Iterator[Fault]:
    """Warn of clocks that are skewed, were set back (CLOCK-6), or have leapt ahead (CLOCK-3)."""
    skew_warnings = list(_skew_warnings(snapshot))
    yield from skew_warnings
    several_machines_answer = len({member.zone for member in snapshot.answering}) > 1
    for member in snapshot.answering:
        report = snapshot.info(member.id)
        # While clocks differ, the operator is asked to check them anyway, so a setback needs no warning of its own.
        if (setback := report.get("setback")) and not skew_warnings:
            behind_s, wait_left_s = setback
            yield ClockSetBack(member.name, member.zone, duration_text(behind_s), _hours(wait_left_s))
        elif leap := report.get("leap"):
            ahead_s, leap_wait_left_s = leap
            waits_until_another_machine_agrees = leap_wait_left_s is None
            if waits_until_another_machine_agrees and several_machines_answer:
                continue  # the others answer but do not agree, which is reported as skew
            left_h = None if leap_wait_left_s is None else _hours(leap_wait_left_s)
            yield ClockLeapt(member.name, member.zone, duration_text(ahead_s), left_h)


def _skew_warnings(snapshot: Snapshot) -> Iterator[Fault]:
    """One warning for each skewed clock. Unless most machines agree, any clock may be the wrong one, so the warning
    then names all of them as suspects."""
    measured = [member for member in snapshot.epoch.members if member.id in snapshot.skews]
    skewed = [member for member in measured if is_skewed(snapshot.skews[member.id])]
    agreeing = {member.zone for member in measured if member not in skewed}
    most_agree = 2 * len(agreeing) > len({member.zone for member in measured})
    for member in skewed:
        suspects = None if most_agree else snapshot.describe({other.id for other in measured})
        yield ClockDiffers(member.name, skew_text(snapshot.skews[member.id]), suspects)


def _hours(seconds: float) -> int:
    return max(round(seconds / 3600), 1)
