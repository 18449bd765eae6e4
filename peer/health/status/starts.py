"""Recognises a cluster whose peers have just started, and have yet to find each other."""

from collections.abc import Iterable
from typing import Final

from peer.base.reports.cluster_status import PLANNED_CODES
from peer.base.reports.report import Report

START_S: Final = 60.0
"""For this long after its start, a peer may not have heard of the others."""
START_CODES: Final = PLANNED_CODES | {
    "silent",
    "no_quorum",
    "fragments_unreadable",
    "too_few_peers",
    "not_ready",
}
"""The health codes that such a cluster can have."""


def is_just_after_start(uptime_s: float) -> bool:
    return uptime_s < START_S


def have_just_started(reports: Iterable[Report]) -> bool:
    return all(is_just_after_start(report.get("process", {}).get("uptime_s", START_S)) for report in reports)
