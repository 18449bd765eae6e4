"""Tells a repair that advances from one that has stalled. Pure.

On slow lines catching up takes hours. The cluster is degraded meanwhile, but needs nobody.
"""

from __future__ import annotations

from peer.status.members import Snapshot

_CLUSTER = ""


class Progress:
    def __init__(self, patience_s: float) -> None:
        self._patience_s = patience_s
        self._counts: dict[str, tuple[int, float]] = {}  # by member: its count of repairs, and since when

    def advances(self, snapshot: Snapshot, now_s: float) -> bool:
        """Call it at each look. True if, within `patience_s`, something was repaired in the cluster, and on each member
        that has had to catch up for so long. So one member's progress hides no other's stall."""
        healing = {member.id: snapshot.healing(member.id) for member in snapshot.living}
        counts = {
            member: report.get("repaired", 0)
            for member, report in healing.items()
            if member in snapshot.lacking_copies or report.get("fetching") or report.get("merging")
        }
        counts[_CLUSTER] = sum(report.get("repaired", 0) for report in healing.values())
        unchanged = {name: old for name, old in self._counts.items() if counts.get(name) == old[0]}
        self._counts = {name: unchanged.get(name, (count, now_s)) for name, count in counts.items()}
        return all(now_s - since_s < self._patience_s for _, since_s in self._counts.values())
