"""Builds the part `coding` of the API's cluster status: the space, the safety and the progress of erasure coding."""

from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.reports.records import Coding, Severity
from peer.base.words import counted
from peer.health.status.capacity import forecast
from peer.health.status.members import Snapshot
from peer.health.status.tolerance.coded_tolerance import CodedTolerance
from peer.health.status.tolerance.planned import describe_client_impact, join_clauses
from peer.health.status.tolerance.recoding import Recoding, percent
from peer.health.status.tolerance.spread import loss_limit_clause
from ring.members import ACTIVE
from ring.space import usable_bytes


def summarize_coding(
    snapshot: Snapshot,
    tolerance: CodedTolerance,
    progress: Recoding,
    peers_may_fail: int,
    machines_may_fail: int | None,
    needed: str = "",
) -> Coding:
    """`peers_may_fail` and `machines_may_fail` count the failures that clients would not notice. The latter is None if
    status does not group the peers by machine; it then speaks of peers instead of disks."""
    ring, placement = snapshot.epoch, tolerance.seatmap
    survives_disks, survives_machines = tolerance.survivable_losses()  # permanent losses; None if unknown
    unreadable_partitions = tolerance.unreadable_partitions()
    # If too few members of a partition accept fragments, its new data is stored as copies instead.
    down = snapshot.non_voting
    fallback_partitions = placement.as_copies(down | snapshot.read_only | snapshot.full)
    used_bytes, fraction_recoded = progress.used_bytes(), progress.fraction_done()
    copies_of_each_chunk = ring.table.width

    noun = "peer" if machines_may_fail is None else "disk"
    if unreadable_partitions:
        safety = f"The large objects of {counted(unreadable_partitions, 'partition')} cannot be read."
    elif survives_disks is None:
        # Fragments are not in place, so there is no exact figure. If a disk is down as well, the answer is cautious.
        members_with_copies = placement.copies.owners
        are_all_up = down.isdisjoint(members_with_copies)
        safety = "What may fail is not known yet." if are_all_up else f"No further {noun} may fail."
    elif not peers_may_fail:
        safety = f"No further {noun} may fail."
    else:
        safety = join_clauses(
            describe_client_impact(peers_may_fail, machines_may_fail, needed=needed),
            # This is empty unless fewer disks may be lost for good than may be down for a while.
            loss_limit_clause(survives_disks, peers_may_fail, noun),
        )
    sentences = [safety, _describe_fallback(fallback_partitions / ring.table.partitions), progress.describe()]

    summary: Coding = {
        "code": str(ring.code) if ring.code else None,
        "raw_bytes": sum(member.weight for member in ring.members if member.state == ACTIVE),  # disk sizes
        # More can be in use than this estimate allows, because the other disks still accept data when one is full.
        "usable_bytes": max(used_bytes, _bytes_until_first_disk_is_full(snapshot)),
        "used_bytes": used_bytes,
        "survives_disks": survives_disks,
        "survives_machines": survives_machines,
        "vacant": progress.vacant_seats,  # places for fragments that no member fills, for lack of disks
        "unreadable": unreadable_partitions,
        "as_copies": fallback_partitions,
        "copy_bytes": progress.uncoded_bytes // copies_of_each_chunk,  # data to be coded, counted once
        "moving_bytes": progress.misplaced_bytes,
        "done": progress.is_done(),
        "part": fraction_recoded,  # None if no data is known to wait for recoding
        "left_s": None if fraction_recoded is None else progress.left_s(),
        "message": " ".join(filter(None, sentences)),
        "look": _severity(unreadable_partitions, fallback_partitions, peers_may_fail),
    }
    is_ring_changing = ring.kind != "final"
    is_at_rest = not is_ring_changing and tolerance.fragments_in_place and not snapshot.lacking_fragments
    # A code such as 4+2 survives the loss of two disks, but three copies of the metadata survive only one. Five copies
    # close that gap. `offer` is a sentence that suggests them, or "" if they would not help.
    if is_at_rest and placement.offer:
        summary["offer"] = placement.offer
    return summary


def _bytes_until_first_disk_is_full(snapshot: Snapshot) -> int:
    """How much data the cluster can hold in all, including what it holds now."""
    reports = {member.id: snapshot.info(member.id) for member in snapshot.epoch.members}
    capacity_by_member = forecast.total_rooms(reports)
    return usable_bytes(snapshot.epoch, capacity_by_member)


def _describe_fallback(fraction_of_partitions: float) -> str:
    if fraction_of_partitions == 0:
        return ""
    if fraction_of_partitions == 1:
        return "New data is stored as copies."
    return f"{percent(fraction_of_partitions)} of new data is stored as copies."


def _severity(unreadable_partitions: int, fallback_partitions: int, peers_may_fail: int) -> Severity:
    if unreadable_partitions:
        return URGENT
    return FINE if peers_may_fail and not fallback_partitions else CAUTION
