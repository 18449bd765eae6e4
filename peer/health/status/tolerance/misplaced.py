"""Decides whether status can trust the ring about where the fragments of erasure-coded chunks are.

Status computes from the seats how many members may fail. It may do so only if the fragments really are in their seats. There
are two reasons to doubt that:

- The seats or the code have changed, and some fragments are still misplaced.
- A member has missed a write, and the record of that is lost.
"""

from peer.health.status.member_states import MemberStates
from peer.replication.agreement.epochs import tag_of


def has_finished_scan(cluster: MemberStates, member: str) -> bool:
    """Whether the member has searched its whole disk for data that is misplaced under the present epoch."""
    reported_epoch = cluster.info(member).get("replication", {}).get("epoch_tag")
    if reported_epoch != tag_of(cluster.epoch):
        return False
    coding_report = cluster.coding(member)
    if coding_report is None:
        # The member knows of no code and has no fragments. If the ring has no code either, there is nothing to search for.
        return cluster.epoch.seats is None
    return coding_report["looked"]  # true once the search has ended


def may_have_misplaced(cluster: MemberStates, member: str) -> bool:
    """Whether the member has reported misplaced fragments, or might have some that it has not found yet."""
    coding_report = cluster.coding(member)
    has_reported_some = bool(coding_report and coding_report["misplaced"])
    # After a change of seats, the ring is `unsettled` until every member has confirmed that nothing is misplaced (SEAT-5).
    if cluster.epoch.unsettled:
        return has_reported_some or not has_finished_scan(cluster, member)
    # All have confirmed it. A dead member's last report may be from before its confirmation, and so is ignored.
    return has_reported_some and cluster.is_living(member)


def members_with_misplaced(cluster: MemberStates) -> frozenset[str]:
    """The members that may have misplaced fragments. If just one of them is down, it is left out.

    Suppose that only A is down. Each chunk with a fragment on A also has one on a running member B, so nothing is hidden.
    If B's fragment is misplaced too, B is in the result. If it is in its seat, the other members with seats learn of the
    chunk from B, and themselves report that they lack their fragments.

    Two members that are down can have the only fragments of a chunk. No running member would notice, so both are included.
    """
    members = frozenset(m.id for m in cluster.epoch.everybody if may_have_misplaced(cluster, m.id))
    down = members & cluster.non_voting
    return members if len(down) > 1 else members - down


def may_have_unrecorded_misses(cluster: MemberStates, not_dead: frozenset[str] = frozenset()) -> bool:
    """Whether a member may have missed a write of which no record is left.

    If B misses a write, the member A that coordinated it keeps a hint. A drops hints if it has too many, or if its disk is
    full, and loses unwritten ones if it dies. B then finds the gap only when it next compares its data with that of the
    others. So the doubt lasts until every living member has made such a comparison since the last loss of hints.
    """
    reports = [cluster.healing(member.id) for member in cluster.living]
    lost_ago_s = [ago_s for report in reports if (ago_s := report.get("dropped_s")) is not None]
    lost_ago_s += _seconds_since_seatless_died(cluster, cluster.dead - not_dead)
    if not lost_ago_s:
        return False
    last_loss_ago_s = min(lost_ago_s)
    compared_ago_s = [report.get("compared_s") for report in reports]  # None if it never has
    have_all_compared_since = all(ago_s is not None and ago_s < last_loss_ago_s for ago_s in compared_ago_s)
    return not have_all_compared_since


def _seconds_since_seatless_died(cluster: MemberStates, dead: frozenset[str]) -> list[float]:
    """For each dead member without a seat, how long ago it died. The hints that it kept count as lost since then.

    Suppose that A has no seat, keeps a hint that B lacks a fragment, and dies. Every seat is still filled, so all would
    seem well. If A had a seat, its death would already show as a loss of fragments.
    """
    seats = cluster.epoch.seats
    if seats is None:
        return []
    # If gossip has no view of a member, this peer has not heard of it for as long as it has been running.
    uptime_s = cluster.info(cluster.me).get("process", {}).get("uptime_s", 0.0)
    views = (cluster.views.get(member) for member in dead if not seats.seats_of(member))
    return [uptime_s if view is None else view.last_heard_s for view in views]
