"""Measures how far the cluster has got in *recoding*: converting its data to the form that the ring prescribes.

Two kinds of data wait for recoding: *uncoded* copies of large chunks, and misplaced fragments. Each member scans its disk
for both, and reports the totals. The ring is `unsettled` until all members have confirmed that no misplaced fragment is
left.
"""

from typing import Final

from atoll.base.uncoded import CODER_WAITS
from peer.base.reports.report import CodingReport, WorkerReport
from peer.health.status.capacity import forecast
from peer.health.status.estimates import rough_duration
from peer.health.status.members import Snapshot
from peer.health.status.tolerance.seatmap import SeatMap
from ring.members import ACTIVE

CODER: Final = "coder"
"""The name of the background worker that recodes on each member."""
USUAL_RATIO: Final = 2 / 3
"""The assumed bytes of data for each byte of fragments, if the code of these fragments is no longer known."""


def coder_waits(coding: CodingReport | None, coder: WorkerReport) -> bool:
    """`CodingReport.waits`, which peers of 0.36 send only as the first word of `last_error`."""
    if coding and "waits" in coding:
        return coding["waits"]
    return CODER_WAITS.match(coder["last_error"]) is not None


class Recoding:
    def __init__(self, snapshot: Snapshot, seatmap: SeatMap) -> None:
        self._snapshot = snapshot
        self._seatmap = seatmap
        epoch = snapshot.epoch
        self._code = code = epoch.code
        self._replicas = epoch.table.width
        self._data_ratio = code.k / code.width if code else 1 / self._replicas
        """The bytes of data for each byte on disk, once a large chunk has its prescribed form."""
        self.vacant_seats = epoch.seats.vacant if epoch.seats else 0
        reports = [report for member in snapshot.living if (report := snapshot.coding(member.id))]
        self.uncoded_bytes = sum(report["copy_bytes"] for report in reports)
        """Each copy of a chunk counts."""
        self.misplaced_bytes = sum(report["moving_bytes"] for report in reports)
        self.misplaced_fragments = sum(report["misplaced"] for report in reports)

    def is_done(self) -> bool:
        """Whether all members have finished their scans, and nothing is left to recode."""
        snapshot = self._snapshot
        all_scanned = all(snapshot.has_counted_misplaced(member.id) for member in snapshot.living)
        may_have_misplaced = snapshot.with_misplaced or snapshot.epoch.unsettled
        return all_scanned and not (self.uncoded_bytes or self.misplaced_bytes or may_have_misplaced)

    def fraction_done(self) -> float | None:
        """The fraction of the data that has its prescribed form, rounded down; None if nothing is known to wait."""
        # `waiting` and `done` are bytes of data, without further copies and parity. Misplaced fragments are assumed to
        # have the present code, if there is one.
        misplaced_ratio = self._data_ratio if self._code else USUAL_RATIO
        waiting = self.uncoded_bytes / self._replicas + self.misplaced_bytes * misplaced_ratio
        if not waiting:
            return None
        done = max(0, self._bytes_on_disks() - self.uncoded_bytes - self.misplaced_bytes) * self._data_ratio
        return int(1000 * done / (done + waiting)) / 1000

    def _bytes_on_disks(self) -> float:
        """The bytes on all disks. A member that has never reported is assumed to be as full as the others."""
        members = self._snapshot.epoch.members
        used = {member: self._snapshot.info(member.id).get("used_bytes") for member in members}
        reported = {member: size for member, size in used.items() if size is not None}
        reported_capacity = max(1, sum(member.weight for member in reported))
        other_capacity = sum(
            member.weight for member in members if member not in reported and member.state == ACTIVE
        )
        return sum(reported.values()) * (1 + other_capacity / reported_capacity)

    def used_bytes(self) -> int:
        """How much of the usable space the data takes once recoding is done.

        Usable space is measured in large objects. Small chunks stay copies, and so take more of it than their size.
        Large chunks count with their size, whether they are still `copies` or already `coded`.
        """
        snapshot = self._snapshot
        reports = {member.id: snapshot.info(member.id) for member in snapshot.living}
        per_partition = forecast.estimate_stored(snapshot.epoch, reports)
        small_as_large = per_partition.small * self._replicas * self._data_ratio
        return round(
            (small_as_large + per_partition.copies + per_partition.coded) * snapshot.epoch.table.partitions
        )

    def left_s(self) -> float | None:
        """Seconds until the slowest coder is done; None if the work is blocked, or a busy coder has no estimate."""
        if self._obstacle():
            return None
        estimates_s: list[float] = []
        for member in self._snapshot.living:
            if (coder := self._coder_report(member.id)) and coder["queue"]:
                if (left_s := coder.get("left_s")) is None:
                    return None
                estimates_s.append(left_s)
        return round(max(estimates_s), 1) if estimates_s else None

    def describe(self) -> str:
        """A sentence about the progress; "" if there is nothing to report."""
        snapshot, fraction_done = self._snapshot, self.fraction_done()
        if fraction_done is None:
            has_other_health_message = snapshot.epoch.unsettled or snapshot.lacking_fragments
            return "" if self.is_done() or has_other_health_message else "Atoll looks for data to recode."
        subject = f"{percent(1 - fraction_done)} of the data"
        if obstacle := self._obstacle():
            state = "is still to be moved or recoded" if self.misplaced_bytes else "is still copies"
            return f"{subject} {state}; coding {obstacle}."
        if self.misplaced_bytes:
            state = "is being moved or recoded" if self._code else "is being turned into copies"
        else:
            state = "is still copies, and is being coded"
        left_s = self.left_s()
        time_left = "" if left_s is None else f"; {rough_duration(left_s)} left"
        return f"{subject} {state}{time_left}."

    def _obstacle(self) -> str:
        """A phrase that completes "coding ...", such as "waits for more disks"; "" if nothing blocks the coders."""
        snapshot = self._snapshot
        seat_holders, copy_owners = self._seatmap.spread.owners, self._seatmap.copies.owners
        receivers = seat_holders if self._code else copy_owners
        if unwritable := receivers & (snapshot.non_voting | snapshot.read_only):  # down, or read-only
            return f"waits for {snapshot.describe(unwritable)}"
        if self.vacant_seats:
            return "waits for more disks"
        coders = {
            member.id: coder for member in snapshot.answering if (coder := self._coder_report(member.id))
        }
        if paused := [member for member, coder in coders.items() if coder["state"] == "paused"]:
            return f"is paused on {snapshot.describe(paused)}"
        if any(coder["rate"] for coder in coders.values() if coder["queue"]):  # some coder makes progress
            return ""
        for member, coder in coders.items():
            if error := coder["last_error"]:
                waits = coder_waits(snapshot.coding(member), coder)
                return error if waits else f"fails on {snapshot.describe([member])}: {error}"
        return ""

    def _coder_report(self, member: str) -> WorkerReport | None:
        workers = self._snapshot.healing(member).get("workers", ())
        return next((worker for worker in workers if worker["name"] == CODER), None)


def percent(part: float) -> str:
    """Format a fraction above 0 as a percentage. Rounding never gives 0 % or 100 %."""
    if part >= 1:
        return "100 %"
    return "Less than 1 %" if part < 0.005 else f"{min(99, round(100 * part))} %"
