"""Says which failures a layout of copies does not survive: as warnings for the current ring, and as text for a planned one.

A partition needs a majority of its copies to answer, and `epoch.table.width` is the number of copies that each has. A
`Spread` describes the layout: the disks that have copies (`owners`), their `machines` (the ring's zones), and the most
copies of one partition on each machine (`max_copies`). Its `margin` tells how many `machines` may fail, and which ones
are `needed` because some partition would lose its majority without them.
"""

from __future__ import annotations

from collections.abc import Collection

from peer.base.words import counted, with_verb
from peer.reports.advice import Step, advice
from peer.reports.records import Reason
from peer.status import health_texts as texts
from peer.status.capacity.forecast import is_mirror
from peer.status.capacity.shortage import steps_for_room
from peer.status.members import Snapshot
from peer.status.tolerance.coding import join_clauses
from peer.status.tolerance.spread import Spread, permanent_loss_remark
from peer.status.verdict.peer_remedies import add_machine, machine_argument
from ring.epoch import Epoch
from ring.members import ACTIVE, DRAINING


def tolerance_warnings(snapshot: Snapshot, spread: Spread, tolerates: int) -> list[Reason]:
    """The warning that the cluster would not survive the failure of a disk or of a machine, if that is so.

    `tolerates` is how many single peers may fail.
    """
    copies, is_ring_stable = snapshot.epoch.table.width, snapshot.epoch.kind == "final"
    if copies < 3 and is_ring_stable:
        return [] if tolerates else [_too_few_copies(snapshot, spread)]
    if len(spread.machines) < 2:  # nobody expects a cluster to survive the failure of its only machine
        return []
    most_on_one_machine, margin_when_healthy = max(spread.max_copies.values()), spread.margin()
    if most_on_one_machine > 1 and not margin_when_healthy.machines:
        needed = sorted(margin_when_healthy.needed)
        warning = texts.copies_share_machine(needed, len(spread.machines), most_on_one_machine, copies)
        warning.update(advice(_step_for_another_machine(snapshot, spread)))
        return [warning]
    if not tolerates:  # another warning says that not even a peer may fail
        return []
    unreliable_members = snapshot.lacking_or_spreading
    margin_now = snapshot.reach.margin(spread, unreliable_members)  # this also considers cut network links
    return [texts.no_machine_until_repaired(has_fragments=False)] if margin_now.machines <= 0 else []


def _step_for_another_machine(snapshot: Snapshot, spread: Spread) -> Step:
    """Advise using a machine that an operator has drained of data, if there is one, or else adding a machine."""
    drained = {member.zone for member in snapshot.epoch.members if member.state == DRAINING} - spread.machines
    if drained:
        return texts.undrain(min(drained), machine_argument(snapshot, min(drained)))
    return add_machine(snapshot)


def _too_few_copies(snapshot: Snapshot, spread: Spread) -> Reason:
    """The warning for one or two copies, with the remedy that fits the number of disks and machines."""
    copies, disks = snapshot.epoch.table.width, len(spread.owners)
    has_fragments = snapshot.has_fragments
    warning = texts.one_copy(disks) if copies == 1 else texts.two_copies(disks, has_fragments=has_fragments)
    # A ring of two disks under one `atoll serve` is a mirror. Either disk may fail once they have compared their data.
    is_mirror_pair = snapshot.info(snapshot.me).get("mirrors") is not None
    if copies == 2 and is_mirror_pair:
        warning = texts.mirror_comparing()
    elif space_warnings := copies_waiting_warning(snapshot.epoch, snapshot):
        # More copies did not fit. Keep the code and message, but take the remedy from the warning about space.
        warning = space_warnings[0] | {"code": warning["code"], "message": warning["message"]}
    if copies == len(spread.machines) == 2:
        warning["message"] = texts.machines_needed(sorted(spread.margin().needed), machines=2)
        warning.pop("case", None)  # it would mark the message as that of a mirror
        if disks == 2:
            warning.update(advice(add_machine(snapshot)))
    return warning


def copies_waiting_warning(epoch: Epoch, snapshot: Snapshot | None = None) -> list[Reason]:
    """The warning that more copies are wanted, and there are enough disks for them, but they did not fit."""
    possible = min(epoch.wanted_replicas, sum(member.state == ACTIVE for member in epoch.members))
    if epoch.replicas >= possible:
        return []
    steps = None
    if snapshot is not None and snapshot.disks.of_member and "storage" in snapshot.info(snapshot.me):
        # The disks and their usage are known, so the remedy can say where to make room.
        steps = steps_for_room(snapshot)
    return [texts.copies_waiting(epoch.replicas, possible, steps)]


def describe_planned_ring(wanted: Epoch, dead: Collection[str], served: Collection[str] = ()) -> str:
    """Describe a planned ring: where it keeps the copies, and what may fail if the `dead` members are still dead then.
    `served` are the members that run under `atoll serve`."""
    spread, copies = Spread.after(wanted), wanted.table.width
    keepers = counted(len(spread.machines), "machine keeps", "machines keep")
    layout = f"Afterwards {keepers} {counted(copies, 'copy', 'copies')} of everything"
    if len(spread.machines) > 1 and (shared := max(spread.max_copies.values())) > 1:
        layout += f", {shared} of them on one machine"
    spare_machines, spare_disks = spread.margin(dead).machines, spread.spare(dead)
    down = [member.name for member in wanted.members if member.id in spread.owners and member.id in dead]
    if spare_machines > 0:
        subject = "One machine" if spare_machines == 1 else f"{spare_machines} machines"
        if spare_disks > spare_machines:
            subject += f" or {spare_disks} disks"
        may_fail = f"{subject} may fail"
    elif copies > 2 and down:
        may_fail = f"No machine may fail while {with_verb(down)} down"
    elif spare_disks > 1:
        may_fail = f"{spare_disks} disks may fail, but no machine"
    elif spare_disks == 1 or (is_mirror(wanted, served) and not down):
        may_fail = "A disk may fail, but no machine"
    else:
        may_fail = "Nothing may fail"
    return join_clauses(f"{layout}. {may_fail}", permanent_loss_remark(wanted, dead, spare_disks))
