"""Lists the reasons why this peer should not get requests from clients now. They answer the readiness probe."""

from collections.abc import Callable

from peer.base.reports.node_status import full_database_disk
from peer.base.reports.report import Report
from peer.health.status.reasons import lacks_master, read_only
from peer.health.status.tolerance.reach import cut_from
from peer.replication.replica import Replica
from ring.epoch import Epoch
from ring.eviction import sees_majority


def unready_reasons(
    replica: Replica, own_report: Report, is_living: Callable[[str], bool], *, for_reads: bool
) -> list[str]:
    """All reasons; [] if this peer is ready. With `for_reads`, a disk that only refuses writes is no reason."""
    reasons = inactive_reasons(replica)
    if (epoch := replica.epochs.current) is not None:
        reasons += minority_reasons(epoch, is_living, cut_from(own_report))
    if own_report.get("full") and not for_reads:
        reasons.append(f"{full_database_disk(own_report) or 'the disk'} is below its free-space floor")
    if read_only(own_report) and not for_reads:
        reasons.append("the disk is read-only")
    # Most peers were lost, and an operator has forced a new ring. This peer may lack data that other survivors have.
    if own_report.get("healing", {}).get("recovering"):
        reasons.append("merging the data of the other surviving peers")
    keys = own_report.get("encryption") or {}
    is_key_unused = keys.get("lacking") and keys.get("affects") == "none"  # as after `atoll encryption off`
    if not is_key_unused and (missing_master_key := lacks_master(own_report)):  # encrypted buckets would fail
        reasons.append(missing_master_key)
    return reasons


def inactive_reasons(replica: Replica) -> list[str]:
    """The first reason why this peer does not take part in the ring, or []. Faults of its disk are not considered."""
    if replica.epochs.current is None:
        return ["not joined yet"]
    if not replica.is_member:
        return ["not in the ring any more"]
    if not replica.identity.confirmed:
        return ["waiting for the other peers to confirm this peer's identity"]
    # The ring is about to change, and this peer refuses requests under the old epoch.
    if replica.epochs.fenced:
        return ["waiting for the next epoch"]
    return []


def minority_reasons(epoch: Epoch, is_living: Callable[[str], bool], behind_cut_links: set[str]) -> list[str]:
    """Return a reason, unless this peer reaches a majority of the peers or of the machines."""
    unreachable = {m.id for m in epoch.members if not is_living(m.id) or m.id in behind_cut_links}
    reached = len(epoch.members) - len(unreachable)
    reaches_most_peers = 2 * reached > len(epoch.members)
    # With three machines or more, `sees_majority` counts machines, because one of them may have most of the peers.
    if reaches_most_peers or sees_majority(epoch.members, unreachable):
        return []
    return [f"no majority of the peers is in reach: {reached} of {len(epoch.members)}"]
