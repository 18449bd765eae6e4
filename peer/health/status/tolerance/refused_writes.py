"""Works out which writes fail because disks are full, read-only or hanging.

Every write stores metadata, which needs a majority of the owners. A large object's chunks need as many copies, but fallbacks
may store them in place of owners.
"""

from typing import Literal

from peer.health.status.members import Snapshot
from peer.health.status.verdict.assessment import Partitions
from peer.replication.replica import Replica
from ring.zones import Quorum

Refused = Literal["none", "chunks", "partitions", "all"]
"""Which writes fail because of full or read-only disks: "chunks" spares small objects, "partitions" hits only some keys."""


def refused_writes(snapshot: Snapshot, partitions: Partitions, replica: Replica) -> Refused:
    """Return "all", "partitions" (the writes to some partitions), "chunks" (those of large objects) or "none"."""
    refusing_chunks = snapshot.full | snapshot.read_only | snapshot.hanging
    if not refusing_chunks:
        return "none"
    # A disk that is too full for chunks may still have space for metadata. Its report says so in "takes_rows".
    taking_metadata = {id for id in refusing_chunks if snapshot.info(id).get("takes_rows")} - snapshot.hanging
    # Count the partitions that would have no majority if the members that refuse metadata were dead.
    counts, _ = partitions.count(snapshot, gone=refusing_chunks - taking_metadata)
    if counts["unavailable"]:
        return "all" if counts["unavailable"] == counts["total"] else "partitions"
    down = snapshot.non_voting  # dead, or otherwise out of service
    return "none" if _can_store_all_chunks(snapshot, refusing_chunks | down, replica) else "chunks"


def _can_store_all_chunks(snapshot: Snapshot, unable: frozenset[str], replica: Replica) -> bool:
    epoch = snapshot.epoch
    owners_per_partition = epoch.table.width
    # A fallback must also store a hint, a note to pass the chunk on to its owner later. So it needs space for hints.
    unable_as_fallback = unable | {
        member.id for member in snapshot.living if snapshot.healing(member.id).get("hints_full")
    }
    machine_of = {member.id: member.zone for member in epoch.everybody}
    for partition in range(epoch.table.partitions):
        able_owners = set(epoch.table.owners(partition)) - unable
        if 2 * len(able_owners) > owners_per_partition:  # no fallback is needed
            continue
        able_fallbacks = set(replica.fallbacks(partition)) - unable_as_fallback
        # Fallbacks may be anywhere, so a count is not enough. `Quorum` also checks that they are on enough machines.
        if not Quorum.of(epoch, partition, machine_of).is_possible(able_owners | able_fallbacks):
            return False
    return True
