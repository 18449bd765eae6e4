"""Describes which failures the cluster will survive after a change of the ring, for the plan that the operator sees."""

from peer.health.status.members import Snapshot
from peer.health.status.tolerance import links, planned
from peer.health.status.tolerance.zones import RealZonesEpoch
from ring.changes import staying
from ring.epoch import Epoch


def describe_tolerance(snapshot: Snapshot, wanted: Epoch) -> str:
    """`snapshot` is the cluster now, and `wanted` the ring after the change. Dead members are assumed to stay dead.

    The result is "" for a plain ring, which has no erasure code and is shown as single peers rather than as machines.
    """
    wanted = staying(wanted)  # without the members that are leaving
    if cut := links.cut_links(snapshot):
        return f"Repair the network first: {cut[0].message}, so the change may stall, and requests may fail."
    # The ring records each member's machine as its zone. If disks were moved, the snapshot has corrected their zones.
    if isinstance(snapshot.epoch, RealZonesEpoch):
        wanted = RealZonesEpoch.from_ring(wanted, snapshot.epoch.strays)  # make the same corrections
    # The text speaks of machines if status does so now, or if the change leads to several machines with groups of peers.
    machine_count = len({member.zone for member in wanted.members})
    will_have_groups = 1 < machine_count < len(wanted.members)
    by_machine = snapshot.by_machine or will_have_groups
    if wanted.seats is not None:  # it has an erasure code; `seats` says which member holds which fragment
        return planned.describe_planned_code(wanted, wanted.seats, snapshot.dead, by_machine)
    if by_machine:
        return planned.describe_planned_ring(wanted, snapshot.dead, snapshot.disks.served)
    return ""
