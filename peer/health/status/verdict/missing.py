"""Adds instructions for the operator to the health reasons about missing machines and disks. No I/O.

As long as all data can be reached, each outage gets its own advice: bring it back, or else replace or remove it. Once
data is unreachable, replacing is no option, because a missing disk may have the last copy, and an empty disk cannot join
without a majority. Then there is one plan for all outages, in which the steps that lose data come last (ADVICE-2).
"""

from collections.abc import Iterable

from peer.base.reports.node_status import DISK_CODES
from peer.base.reports.steps import Step
from peer.base.words import with_verb
from peer.health.status.distances import are_far
from peer.health.status.faults.advice import advice, step, with_alternative
from peer.health.status.faults.fault import Fault
from peer.health.status.members import Snapshot
from peer.health.status.verdict import last_resort
from peer.health.status.verdict.outages import Outage, find_outages, step_to_check_network

MISSING_MEMBER_CODES = frozenset({"peer_down", *DISK_CODES.values()})
"""The codes of the reasons that a peer is down, or that its disk is unusable."""
UNREACHABLE_DATA_CODES = frozenset(
    {
        "no_quorum",  # some metadata has no majority of its copies
        "fragments_unreadable",  # too few erasure-coded fragments of some data are on members that answer
        "chunks_missing",  # a peer has looked for a piece of a file, and no member that answers had it
    }
)


def are_all_removable(reasons: Iterable[Fault]) -> bool:
    """Whether the cluster can go on without each peer or machine that is down."""
    return all(
        reason.is_removable for reason in reasons if reason.code in {*MISSING_MEMBER_CODES, "rolled_back"}
    )


def add_steps_for_missing_members(snapshot: Snapshot, reasons: list[Fault]) -> None:
    """Change the `reasons` in place. A reason that gets no steps keeps the advice that it has."""
    outages = find_outages(snapshot)
    are_disks_known = bool(snapshot.disks.of_member)  # only machines that run `atoll serve` report them
    if not (outages and are_disks_known) and not snapshot.stranded:
        return
    codes = {reason.code for reason in reasons}
    if snapshot.outdated and codes & UNREACHABLE_DATA_CODES:
        return  # their upgrade comes first, and may bring all data back
    common_plan = _plan_to_regain_data(snapshot, outages, codes) if codes & UNREACHABLE_DATA_CODES else []
    outage_of_peer = {member.name: outage for outage in outages for member in outage.members}
    for reason in reasons:
        outage = None
        if reason.code in MISSING_MEMBER_CODES:
            outage = outage_of_peer.get(reason.node)
        waits_in_vain = reason.code == "rolled_back" and snapshot.stranded
        if common_plan and (outage or waits_in_vain or reason.code in UNREACHABLE_DATA_CODES):
            reason.plan = advice(*common_plan)
            reason.is_removable = False  # clients must not offer to remove a member whose data is needed
        elif outage and (steps := outage.steps_to_repair_or_replace()):
            reason.plan = advice(*steps)


def _plan_to_regain_data(snapshot: Snapshot, outages: list[Outage], codes: set[str]) -> list[Step]:
    """The steps while data is unreachable. `codes` are those of all present reasons."""
    if snapshot.stranded:
        remark = "the newest disks and databases, if you still have them"
        machines = sorted({peer.zone for peer in snapshot.epoch.members if peer.name in snapshot.stranded})
        start = [step("start", machine=machine, purpose=remark) for machine in machines]
        recover = last_resort.steps_to_recover(snapshot, outages, has_lost_majority=True)
        return with_alternative(start, "those are lost for good", recover)
    with_data = [outage for outage in outages if _may_have_data(snapshot, outage)]
    steps = _steps_if_cut_off(snapshot)
    remedies = [outage.steps_to_bring_back() for outage in with_data]
    if "no_quorum" in codes:
        remedies += [outage.steps_to_put_database_back() for outage in outages if outage not in with_data]
    for index, remedy in enumerate(remedies):  # any one may be enough, so the operator should try each
        if remedy not in remedies[:index]:
            steps = with_alternative(steps, "that fails or is not enough", remedy)

    # A peer that was rolled back to an old copy of its data may look as if it were starting, but brings nothing back.
    is_data_about_to_return = any(outage.is_starting() for outage in with_data if not outage.is_rolled_back)
    if is_data_about_to_return:  # so do not offer to give it up
        return steps
    if "no_quorum" in codes and (cancel := last_resort.steps_to_cancel_join(snapshot)):
        return cancel  # cancelling an unfinished join restores the majority, with nothing brought back

    if codes & UNREACHABLE_DATA_CODES == {"chunks_missing"}:  # the cluster itself still works
        give_up = last_resort.steps_to_give_up_chunks(outages)
    else:
        # This goes on with the surviving members, or restores a backup.
        give_up = last_resort.steps_to_recover(snapshot, outages, has_lost_majority="no_quorum" in codes)
    return with_alternative(steps, _when_to_give_up(snapshot, with_data), give_up)


def _may_have_data(snapshot: Snapshot, outage: Outage) -> bool:
    """Whether bringing these members back could bring data back.

    It cannot if they have returned empty, and wait for a majority to admit them again. A member that was rolled back
    waits in the same way, but the disk with its newest data may still exist somewhere.
    """
    waiting_for_admission = {member.id for member in snapshot.without_database}
    returned_empty = waiting_for_admission - snapshot.rolled_back
    return any(member_id not in returned_empty for member_id in outage.ids)


def _steps_if_cut_off(snapshot: Snapshot) -> list[Step]:
    """If only this peer's machine answers, the others may be fine. Then its own network is the first thing to check."""
    answering_machines = {member.zone for member in snapshot.answering}
    # It has heard from those with an old or lost database, so its network is an unlikely cause.
    has_heard_others = snapshot.rolled_back or snapshot.without_database
    if len(answering_machines) == 1 and len(snapshot.machines) > 1 and not has_heard_others:
        check = step_to_check_network(snapshot, answering_machines.pop())
        return [check | {"purpose": "it reaches no other machine"}]  # shown as a remark in parentheses
    return []


def _when_to_give_up(snapshot: Snapshot, outages: list[Outage]) -> str:
    """The CASE in "If CASE, ..." before the steps that lose data, such as "nas-2 is lost for good"."""
    missing_ids = {id for outage in outages for id in outage.ids}
    if snapshot.rolled_back:
        # The machine runs, but from an old copy of its data. An earlier step has said to restart it "with its newest
        # disks", and "those" refers to them.
        case = "those are lost for good"
    elif missing_ids <= snapshot.disks.missing_rows:
        case = "the databases are lost for good"
    else:
        missing_names = snapshot.display_names(missing_ids)
        case = f"{with_verb(missing_names, 'is', 'are')} lost for good"
    spans_distant_sites = are_far(snapshot)
    if spans_distant_sites:  # recovering here would split a cluster that still works at another site
        case += " (ask the people there first: their machines may be working on without this one)"
    return case
