"""Finds the faults of a cluster that uses erasure coding, for `atoll status`."""

from functools import cached_property

from peer.base.erasure import PLAIN
from peer.base.reports.records import Coding
from peer.base.reports.steps import Step
from peer.health.status.faults.advice import step
from peer.health.status.faults.data import FragmentsUnreadable
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.peers import CodecSlow
from peer.health.status.faults.repair import (
    FragmentsOnAbsentPeers,
    FragmentsSought,
    FragmentsToMove,
    FragmentsUnconfirmed,
    Move,
)
from peer.health.status.faults.tolerance import FragmentsShareMachine, NoMachineUntilRepaired, SeatsVacant
from peer.health.status.members import Snapshot
from peer.health.status.tolerance import recoding
from peer.health.status.tolerance.coded_tolerance import CodedTolerance
from peer.health.status.tolerance.coding_summary import summarize_coding
from ring.members import ACTIVE

MIN_REPLICAS_FOR_CODE = 3
"""Metadata is always stored as copies. The ring refuses a code unless it keeps at least this many of them."""


class Coded(CodedTolerance):
    """The status of erasure coding, from one snapshot of the members."""

    @cached_property
    def _progress(self) -> recoding.Recoding:
        return recoding.Recoding(self._snapshot, self.seatmap)

    def to_map(self, peers: int, machines: int | None, needed: str = "") -> Coding:
        """Build the `coding` part of the API's status, given how many `peers` and how many `machines` may fail."""
        return summarize_coding(self._snapshot, self, self._progress, peers, machines, needed)

    def left_s(self) -> float | None:
        return self._progress.left_s()

    # --- reasons

    def reasons(self) -> list[Fault]:
        reasons: list[Fault] = []
        if partitions := self.unreadable_partitions():  # the parts of the data with fewer than k holders up
            reasons.append(FragmentsUnreadable(partitions, self.seatmap.k, self.seatmap.width))
        some_fragments_have_no_holder = bool(self._progress.vacant_seats)
        if some_fragments_have_no_holder:
            reasons.append(self._too_few_holders())
        if moving := self.moving():
            reasons.append(moving)
        return reasons

    def _too_few_holders(self) -> Fault:
        """The reason for a code that is wider than the cluster, such as 4+2 after one of six disks was removed.

        Its advice is to add disks, or else to choose a narrower code. If the ring would refuse any code, the
        alternative is to go back to copies.
        """
        snapshot = self._snapshot
        width, holder_count = self.seatmap.width, len(self._holders)
        are_disks_known = bool(snapshot.disks.of_member)  # only machines that run `atoll serve` report them
        add_disks = add_disks_step(snapshot, width - holder_count) if are_disks_known else None
        metadata_copies = snapshot.epoch.replicas
        has_a_disk_for_each_copy = holder_count >= metadata_copies
        is_any_code_allowed = metadata_copies >= MIN_REPLICAS_FOR_CODE and has_a_disk_for_each_copy
        return SeatsVacant(
            str(self._code), width, holder_count, add_disks, does_another_code_fit=is_any_code_allowed
        )

    def moving(self) -> Move | None:
        """The fault that says why fragments may be misplaced; None if none are."""
        snapshot = self._snapshot
        # These members have found misplaced fragments, or have not finished their scan.
        suspected = snapshot.with_misplaced
        if not suspected:
            # As the last step of recoding, all members confirm to the ring that they are done. A member that still
            # lacks fragments delays that, but is reported elsewhere.
            awaits_confirmation = snapshot.epoch.unsettled
            if awaits_confirmation and not snapshot.lacking_fragments:
                return FragmentsUnconfirmed()
            return None
        if found_so_far := self._progress.misplaced_fragments:
            return FragmentsToMove(found_so_far, has_code=bool(self._code))
        if unable_to_scan := suspected & self._down:
            return FragmentsOnAbsentPeers(snapshot.describe(unable_to_scan))
        return FragmentsSought(snapshot.describe(suspected))

    # --- warnings

    def warnings(self) -> list[Fault]:
        """Return a warning for each peer that computes fragments in plain Python, for lack of the fast library."""
        snapshot = self._snapshot
        return [
            CodecSlow(peer.name)
            for peer in snapshot.answering
            if snapshot.info(peer.id).get("codec") == PLAIN
        ]

    def exposed(self, tolerates: int) -> list[Fault]:
        """Return a warning if the failure of one machine would leave too few fragments of some chunk.

        `tolerates` is the number of single disks that may fail now.
        """
        code, spread = self._code, self._fragment_spread
        if code is None:
            return []
        if len(spread.machines) < 2:  # nobody expects a cluster to survive the failure of its only machine
            return []
        fragments_by_machine = spread.max_copies  # the most fragments that each machine has of any one chunk
        if crowded := sorted(machine for machine, count in fragments_by_machine.items() if count > code.m):
            most = max(fragments_by_machine.values())
            return [FragmentsShareMachine(crowded, most, str(code), code.width, code.m)]
        # The layout is good. But while holders are down or lack fragments, a machine may be needed all the same.
        # If not even a disk may fail, a more general warning says so.
        if self.fragments_in_place and tolerates > 0:
            machines_that_may_fail = self._fragment_margin().machines
            if machines_that_may_fail <= 0:
                return [NoMachineUntilRepaired(has_fragments=True)]
        return []


def add_disks_step(snapshot: Snapshot, count: int) -> Step:
    """The advice to add `count` disks, each at least as large as the smallest one, to the machine with the fewest disks."""
    active = [member for member in snapshot.epoch.members if member.state == ACTIVE]
    _disk_count, machine = min((len(snapshot.machines[member.zone]), member.zone) for member in active)
    smallest_disk_bytes = min(member.weight for member in active)
    return step("add_disks", machine=machine, count=count, bytes=smallest_disk_bytes)
