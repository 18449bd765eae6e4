"""Decides whether some members can be stopped now without harm, as for a restart or an upgrade.

Each partition needs a majority of its owners and, with an erasure code, enough fragments of its data. A broken network link
can hide a member from only some peers, so this must hold from the viewpoint of every peer that remains (REACH-1). To be
safe, a single failed probe or missed poll counts as a fault.
"""

from collections.abc import Collection

from peer.health.status.members import Snapshot
from peer.health.status.reasons import is_refused
from peer.health.status.verdict.assessment import Partitions
from peer.health.status.verdict.keyless import Keyless


def is_safe(snapshot: Snapshot, partitions: Partitions, stopped: Collection[str]) -> bool:
    """Whether clients can do as much as now once the members with the ids in `stopped` are down."""
    if _blocks_more_writes(snapshot, partitions, stopped):
        return False
    with_valid_certificate = {
        member.id for member in snapshot.answering if not is_refused(snapshot.info(member.id).get("tls"))
    }
    if with_valid_certificate and with_valid_certificate.issubset(stopped):
        return False
    have_only_master_key = Keyless(snapshot).needs(stopped)  # without it, encrypted buckets cannot be read
    return not have_only_master_key and keeps_data_available(snapshot, partitions, stopped)


def keeps_data_available(
    snapshot: Snapshot, partitions: Partitions, stopped: Collection[str], *, even_while_recoding: bool = False
) -> bool:
    """Whether every remaining peer can still use every partition.

    While data is being converted to another erasure code, its fragments are not all in place, and the answer is normally
    no. `even_while_recoding` relies instead on the rule that all stored data survives the loss of one member.
    """
    fragments = partitions.coded(snapshot)  # None without an erasure code
    silent = set(snapshot.silent) - snapshot.dead  # alive in gossip, but did not answer the last poll
    for unreachable in _unreachable_after(snapshot, stopped):
        gone = silent | unreachable
        if _count_without_majority(snapshot, partitions, gone):
            return False
        if fragments is not None and not fragments.safe_without(gone, recoding=even_while_recoding):
            return False
    return True


def _blocks_more_writes(snapshot: Snapshot, partitions: Partitions, stopped: Collection[str]) -> bool:
    """Whether more partitions than now would lack a majority of owners that accept writes."""
    not_writing = snapshot.read_only | snapshot.full | snapshot.hanging
    if not not_writing:
        return False
    unwritable_now = _count_without_majority(snapshot, partitions, not_writing)
    return any(
        _count_without_majority(snapshot, partitions, not_writing | unreachable) > unwritable_now
        for unreachable in _unreachable_after(snapshot, stopped)
    )


def _unreachable_after(snapshot: Snapshot, stopped: Collection[str]) -> set[frozenset[str]]:
    """Return, for each viewpoint in the network, the members that are out of reach after the stop."""
    return snapshot.reach_with_doubts.views(stopped)


def _count_without_majority(snapshot: Snapshot, partitions: Partitions, gone: Collection[str]) -> int:
    """Count the partitions that would have no majority if the members in `gone` were dead."""
    counts, _ = partitions.count(snapshot, gone)
    return counts["unavailable"]
