"""Distinguishes a repair that advances from one that has stalled. Does no I/O.

Over a slow link, a peer may need hours to catch up. The cluster is degraded during that time, but no operator has to act,
so an alert is sent only if the repair stalls.
"""

from peer.health.status.members import Snapshot

_WHOLE_CLUSTER = ""


class Progress:
    def __init__(self, stall_after_s: float) -> None:
        self._stall_after_s = stall_after_s
        # Member id or _WHOLE_CLUSTER -> (its counter of repairs, when the counter got this value)
        self._counts: dict[str, tuple[int, float]] = {}

    def advances(self, snapshot: Snapshot, now_s: float) -> bool:
        """Record the counters from a poll, and return whether all have changed within `stall_after_s`.

        The cluster's total is tracked, and so is each member that needs repair, so that the progress of one member does
        not hide the stall of another.
        """
        healing = {member.id: snapshot.healing(member.id) for member in snapshot.living}
        counts = {
            member: report.get("repaired", 0)
            for member, report in healing.items()
            if member in snapshot.lacking_copies or report.get("fetching") or report.get("merging")
        }
        counts[_WHOLE_CLUSTER] = sum(report.get("repaired", 0) for report in healing.values())
        unchanged = {name: old for name, old in self._counts.items() if counts.get(name) == old[0]}
        self._counts = {name: unchanged.get(name, (count, now_s)) for name, count in counts.items()}
        return all(now_s - since_s < self._stall_after_s for _, since_s in self._counts.values())
