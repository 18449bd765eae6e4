"""Warns if the cluster would not survive the failure of one disk or of one machine, and says what to do about it.

A majority of a partition's copies must answer, so it takes three copies to survive a failure.

The only exception is a *mirror*: a cluster of two disks that one `atoll serve` process supervises. The supervisor knows
for certain when one disk has stopped, so the other may go on alone. After each start, the two disks must first compare
their data, so that neither goes on with stale data.
"""

from peer.base.reports.steps import Step
from peer.health.status.capacity.shortage import steps_for_room
from peer.health.status.faults.advice import advice
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.tolerance import (
    CopiesShareMachine,
    CopiesWaiting,
    MirrorComparing,
    NoMachineUntilRepaired,
    OneCopy,
    TwoCopies,
    TwoCopiesOnTwoMachines,
    undrain,
)
from peer.health.status.members import Snapshot
from peer.health.status.tolerance.spread import Spread
from peer.health.status.verdict.peer_remedies import add_machine, machine_argument
from ring.epoch import Epoch
from ring.members import ACTIVE, DRAINING


def tolerance_warnings(snapshot: Snapshot, spread: Spread, tolerates: int) -> list[Fault]:
    """Return at most one warning. `tolerates` is the number of single disks that may fail now."""
    copies = snapshot.epoch.table.width
    # While the ring changes, `copies` describes only the new layout. The checks on `spread` cover the old one, too.
    is_ring_changing = snapshot.epoch.kind != "final"
    if copies < 3 and not is_ring_changing:
        is_ready_mirror = tolerates > 0  # nothing else tolerates a failure with so few copies
        return [] if is_ready_mirror else [_too_few_copies(snapshot, spread)]
    if len(spread.machines) < 2:  # nobody expects a cluster to survive the failure of its only machine
        return []

    # The layout itself may be at fault, as with three copies on two machines.
    most_on_one_machine, margin_when_healthy = max(spread.max_copies.values()), spread.margin()
    if most_on_one_machine > 1 and margin_when_healthy.machines == 0:
        needed = sorted(margin_when_healthy.needed)
        plan = advice(_step_for_another_machine(snapshot, spread))
        return [CopiesShareMachine(needed, len(spread.machines), most_on_one_machine, copies, plan=plan)]

    # Otherwise a machine is needed only for a while, until copies on the other machines are back.
    if tolerates == 0:  # a more general warning says that not even a disk may fail
        return []
    # These members are down, have missed writes, or still fetch chunks that may so far be on only one machine.
    unreliable_members = snapshot.lacking_or_spreading
    margin_now = snapshot.reach.margin(spread, unreliable_members)  # `reach` also considers cut network links
    return [NoMachineUntilRepaired(has_fragments=False)] if margin_now.machines <= 0 else []


def _step_for_another_machine(snapshot: Snapshot, spread: Spread) -> Step:
    """Advise using a machine that an operator has drained of data, if there is one, or else adding a machine."""
    drained = {member.zone for member in snapshot.epoch.members if member.state == DRAINING} - spread.machines
    if drained:
        return undrain(min(drained), machine_argument(snapshot, min(drained)))
    return add_machine(snapshot)


def _too_few_copies(snapshot: Snapshot, spread: Spread) -> Fault:
    """The warning for one or two copies. If two copies are on two machines, it speaks of machines instead of disks."""
    copies, disk_count = snapshot.epoch.table.width, len(spread.owners)
    warning = _no_disk_may_fail(snapshot, copies, disk_count)
    if copies != 2 or len(spread.machines) != 2:
        return warning
    # With two disks a third is needed anyway, and helps most in a third machine.
    plan = advice(add_machine(snapshot)) if disk_count == 2 else warning.advice
    return TwoCopiesOnTwoMachines(sorted(spread.margin().needed), plan=plan)


def _no_disk_may_fail(snapshot: Snapshot, copies: int, disk_count: int) -> Fault:
    """The warning that no disk may fail, because there are only one or two `copies`."""
    # A disk of a mirror reports whether it could go on alone yet: True or False. Any other disk reports None.
    is_mirror = snapshot.info(snapshot.me).get("mirrors") is not None
    if copies == 2 and is_mirror:
        # `tolerance_warnings` has ruled out a mirror that is ready, so the disks are still comparing their data.
        return MirrorComparing()
    warning = OneCopy(disk_count) if copies == 1 else TwoCopies(disk_count, snapshot.has_fragments)
    if lack_of_space := copies_waiting_warning(snapshot.epoch, snapshot):
        # The usual remedy is to keep more copies, but they did not fit. So use the remedy for the lack of space.
        warning.plan = lack_of_space[0].advice
    return warning


def copies_waiting_warning(epoch: Epoch, snapshot: Snapshot | None = None) -> list[Fault]:
    """Return a warning if the ring `epoch` keeps fewer copies than the operator wants, for lack of space.

    Suppose that a cluster should have three copies, but starts with one disk. Whenever a disk joins, the ring adds a
    copy if that fits. So if there are disks for more copies than it keeps, they did not fit.
    """
    kept_copies, wanted_copies = epoch.replicas, epoch.wanted_replicas
    disk_count = sum(member.state == ACTIVE for member in epoch.members)
    possible_copies = min(wanted_copies, disk_count)
    if kept_copies >= possible_copies:
        return []
    steps = None  # for a general remedy, which names no disk
    if snapshot is not None and _knows_disk_usage(snapshot):
        steps = steps_for_room(snapshot)
    return [CopiesWaiting(kept_copies, possible_copies, steps)]


def _knows_disk_usage(snapshot: Snapshot) -> bool:
    are_disks_listed = bool(snapshot.disks.of_member)  # only `atoll serve` lists them
    own_report = snapshot.info(snapshot.me)
    return are_disks_listed and "storage" in own_report
