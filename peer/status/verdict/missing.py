"""Chooses the steps that an operator should take about missing machines and disks. No I/O.

This applies to machines that run `atoll serve`, a *supervisor* that starts one peer for each disk and reports on all its
disks. A machine is a zone of the ring. An **outage** is what fails and returns together: all members of a machine, or
else a single member.

The first step is always to bring back what is missing. Replacing or removing it is offered only while the others have a
majority, because an empty disk cannot join without one. Steps that lose data come last (ADVICE-2).

A `step` is one instruction, and `advice` renders steps as sentences. A step's `purpose` is shown as a remark in
parentheses, except in "wait until PURPOSE" and, for "run", in "PURPOSE: COMMAND". A step with `otherwise=CASE` reads "If
CASE, ...", and begins an alternative to the steps before it. `with_alternative(a, CASE, b)` appends `b` to `a` in that way.
"""

from __future__ import annotations

from collections.abc import Sequence
from shlex import join

from peer.base.words import with_verb
from peer.reports.advice import Step, advice, step, with_alternative
from peer.reports.records import Reason
from peer.status.disks import FORMER_DISK_REMARK
from peer.status.distances import are_far
from peer.status.members import Snapshot
from peer.status.node_status import DISK_CODES
from peer.status.tolerance.zones import RealZonesEpoch
from peer.status.verdict.peer_remedies import absent, machine_argument, removable
from ring.changes import aborted
from ring.eviction import lost_fragments, lost_majorities
from ring.members import Member

MEMBER_CODES = frozenset({"peer_down", *DISK_CODES.values()})
UNREACHABLE_DATA_CODES = frozenset({"no_quorum", "fragments_unreadable", "chunks_missing"})
"""With these, the missing members may have the last copy of something."""
Outage = Sequence[Member]


def add_steps_for_missing_members(snapshot: Snapshot, reasons: list[Reason]) -> None:
    """Add steps to those health `reasons` that are about missing members. While data is unreachable, all of them get the
    same steps."""
    outages, codes = _outages(snapshot), {reason["code"] for reason in reasons}
    has_supervisors = bool(snapshot.disks.of_member)
    if not outages or not has_supervisors:
        return
    common_steps = _regain_data(snapshot, outages, codes) if codes & UNREACHABLE_DATA_CODES else []
    by_name = {member.name: outage for outage in outages for member in outage}
    for reason in reasons:
        outage = by_name.get(reason.get("node", "")) if reason["code"] in MEMBER_CODES else None
        if common_steps and (outage or reason["code"] in UNREACHABLE_DATA_CODES):
            reason.update(advice(*common_steps))
            reason.pop("removable", None)  # clients must not offer to remove a member whose data is needed
        elif outage and (steps := _repair_or_replace(snapshot, outage)):
            reason.update(advice(*steps))


def _outages(snapshot: Snapshot) -> list[Outage]:
    absent_ids, outages = absent(snapshot), list[Outage]()
    for members in snapshot.machines.values():
        missing = [member for member in members if member.id in absent_ids]
        outages += [missing] if missing == members else [[member] for member in missing]
    return outages


def _has_running_supervisor(snapshot: Snapshot, member: Member) -> bool:
    """Whether a running supervisor lists the member's disk, whatever the state of that disk and of its peer."""
    return member.id in snapshot.disks.served


def _is_whole_machine(snapshot: Snapshot, outage: Outage) -> bool:
    """Whether a whole machine is down, its supervisor included."""
    return outage == snapshot.machines[outage[0].zone] and not _has_running_supervisor(snapshot, outage[0])


def _repair_or_replace(snapshot: Snapshot, outage: Outage) -> list[Step]:
    """The steps while the other members have all data. If there are none, the reason keeps its own remedy."""
    member = outage[0]
    if _is_whole_machine(snapshot, outage):
        start_empty = step("start_empty", machine=member.zone, otherwise="its disks are lost")
        steps, remove_if = [*_bring_back(snapshot, outage), start_empty], "it will not return"
    elif snapshot.disks.is_unusable(member.id):  # failed, not mounted, or waiting for approval
        mount_or_replace = snapshot.disks.steps[member.id]
        steps, remove_if = mount_or_replace, "you have no other disk"
    elif _has_running_supervisor(
        snapshot, member
    ):  # the disk is usable, so the supervisor will start its peer
        return _await_start(snapshot, member)
    else:
        return []
    if steps and removable(snapshot, {member.id for member in outage}):
        command = join(["atoll", "node", "remove", _name_in_command(snapshot, outage)])
        return [*steps, step("run", purpose="go on without it", command=command, otherwise=remove_if)]
    return steps


def _bring_back(snapshot: Snapshot, outage: Outage) -> list[Step]:
    """The steps that make the missing machine or member run again with its data."""
    member, machine = outage[0], outage[0].zone
    if member.id in snapshot.rolled_back:  # it was started from an old copy of its data
        return [step("restart", machine=machine, purpose="with its newest disks, not the snapshot or copy")]
    if _is_whole_machine(snapshot, outage):
        start = step("start", machine=machine)
        return with_alternative([start], "it is running", [_check_network(snapshot, machine)])
    if snapshot.disks.is_unusable(member.id):
        return _bring_back_disk(snapshot, member)
    if _is_starting(snapshot, outage):
        return _await_start(snapshot, member)
    if _has_running_supervisor(snapshot, member):
        disk = snapshot.disks.of_member[member.id]
        if disk["state"] == "new":  # an empty disk has taken the member's path
            return [step("mount", machine=machine, path=disk["path"], purpose=FORMER_DISK_REMARK)]
    return [step("restart", machine=machine, purpose="with all its disks")]


def _bring_back_disk(snapshot: Snapshot, member: Member) -> list[Step]:
    """The steps that make a member's unusable disk work again, or that copy its data to a new one."""
    machine, disk = member.zone, snapshot.disks.of_member[member.id]
    if mount_or_replace := snapshot.disks.steps[member.id]:
        steps = mount_or_replace[:1]  # without the alternative, which is an empty disk
    else:
        steps = [step("mount", machine=machine, path=disk["path"], purpose=disk["problem"])]
    can_be_copied = member.id in snapshot.disks.readable
    if can_be_copied:
        steps.append(step("clone", machine=machine, path=disk["path"], otherwise="it stays read-only"))
    return steps


def _check_network(snapshot: Snapshot, machine: str) -> Step:
    """Advise checking the machine's network; its internet line too, if the cluster spans distant sites."""
    return step("check_line" if are_far(snapshot) else "connect", machine=machine)


def _is_starting(snapshot: Snapshot, outage: Outage) -> bool:
    """Whether the missing member will probably be up soon without any help."""
    member = outage[0]
    if snapshot.disks.is_running(member.id):  # its supervisor has started it, and knows of no problem
        return True
    # A supervisor lists a new disk under its member's id only after the ring has admitted that member.
    is_not_listed_yet = member.id in snapshot.epoch.joining and not _has_running_supervisor(snapshot, member)
    return is_not_listed_yet and not _is_whole_machine(snapshot, outage)


def _await_start(snapshot: Snapshot, member: Member) -> list[Step]:
    return [
        step("wait", purpose=f"{snapshot.describe([member.id])} is in use again"),
        step("restart", machine=member.zone, purpose="read its log first", otherwise="that takes minutes"),
    ]


def _regain_data(snapshot: Snapshot, outages: list[Outage], codes: set[str]) -> list[Step]:
    """The steps while data is unreachable. Ending any one outage may be enough, so the operator should try them all."""
    emptied = {member.id for member in snapshot.without_database} - snapshot.rolled_back
    with_data = [outage for outage in outages if not emptied.issuperset(member.id for member in outage)]
    steps: list[Step] = []
    answering_machines = {member.zone for member in snapshot.answering}
    if (
        len(answering_machines) == 1 and len(snapshot.machines) > 1
    ):  # this machine may be the one that is cut off
        steps = [
            _check_network(snapshot, answering_machines.pop()) | {"purpose": "it reaches no other machine"}
        ]
    for outage in with_data:
        steps = with_alternative(steps, "that fails or is not enough", _bring_back(snapshot, outage))
    if any(
        _is_starting(snapshot, outage) for outage in with_data if outage[0].id not in snapshot.rolled_back
    ):
        return steps  # data is about to return, so do not offer to give it up
    if "no_quorum" in codes and (cancel := _cancel_join(snapshot)):
        return cancel
    if (
        "rolled_back" in codes
    ):  # the peer itself runs; what is missing are its newest disks, which a step has named
        give_up_if = "those are lost for good"
    else:
        missing_names = snapshot.display_names({member.id for outage in with_data for member in outage})
        give_up_if = f"{with_verb(missing_names, 'is', 'are')} lost for good"
    if are_far(snapshot):  # recovering here would split a cluster that still works at another site
        give_up_if += " (ask the people there first: their machines may be working on without this one)"
    return with_alternative(steps, give_up_if, _give_up(snapshot, outages, codes))


def _cancel_join(snapshot: Snapshot) -> list[Step]:
    """The steps if only joining members keep the cluster from answering; otherwise none. Aborting the change of the ring
    restores the old owners, which have everything (EVICT-4)."""
    epoch, absent_ids = snapshot.epoch, absent(snapshot)
    joiners = absent_ids & epoch.joining
    if not joiners or lost_majorities(epoch, absent_ids) or lost_fragments(aborted(epoch), absent_ids):
        return []
    goes_on = f"Atoll goes on without {snapshot.describe(joiners)}, which had not finished joining"
    return [
        step("wait", purpose=f"{goes_on}. That takes about a minute, and loses nothing"),
        step("run", purpose="cancel the join", command="atoll ring abort", otherwise="it takes much longer"),
    ]


def _give_up(snapshot: Snapshot, outages: list[Outage], codes: set[str]) -> list[Step]:
    """The last resort: go on with the survivors if they have a copy of everything, and otherwise restore a backup."""
    epoch, absent_ids = snapshot.epoch, absent(snapshot)
    if codes & UNREACHABLE_DATA_CODES == {"chunks_missing"}:
        # There is a majority, so ordinary replacement works. One step is offered at a time, for the first outage.
        usual_steps = _repair_or_replace(snapshot, outages[0])
        replace_or_remove = [
            usual for usual in usual_steps if usual["do"] in ("start_empty", "replace", "run")
        ]
        return replace_or_remove[:1]
    candidates = snapshot.disks.of_member.keys() - absent_ids - epoch.joining
    survivors = [member for member in snapshot.answering if member.id in candidates]
    owner_sets = (
        epoch.previous or epoch.table
    ).all_owners  # during a change of the ring, the old owners have the data
    lacks_data = lost_fragments(epoch, absent_ids) or any(map(absent_ids.issuperset, owner_sets))
    if "no_quorum" not in codes or not survivors or lacks_data:
        # The sentence of this step ends in "Keep the old disks as they are", to which the remark refers.
        return [step("restore", purpose="`atoll recover export` saves what is left on them")]
    if any(member.id in snapshot.read_only for member in survivors):
        return [step("wait", purpose="you have mended the read-only disks; status then says how to go on")]
    survivor = min(survivors, key=lambda member: (member.id in snapshot.full, member.name))
    return [_recover_epoch(snapshot, survivor, outages)]


def _recover_epoch(snapshot: Snapshot, survivor: Member, outages: list[Outage]) -> Step:
    """The step that forces a new ring without the missing members, by a command on the `survivor`'s disk."""
    some_disks_changed_machine = isinstance(snapshot.epoch, RealZonesEpoch)
    if some_disks_changed_machine:  # the command runs offline, and would assume their old machines
        names = [member.name for outage in outages for member in outage]
    else:
        names = [_name_in_command(snapshot, outage) for outage in outages]
    lost = [word for name in names for word in ("--lost", name)]
    path = snapshot.disks.of_member[survivor.id]["path"]
    command = ["atoll", "recover", "epoch", "--data", path, *lost, "--accept-data-loss"]
    recover = step("recover", machine=survivor.zone, command=join(command))
    if len(snapshot.epoch.members) == 2 and len(snapshot.machines) == 1:
        # Either of two disks in one machine can run alone. The remark follows "the latest changes may be lost".
        recover["purpose"] = "if the missing disk ran alone, all that was written meanwhile"
    return recover


def _name_in_command(snapshot: Snapshot, outage: Outage) -> str:
    return (
        machine_argument(snapshot, outage[0].zone) if _is_whole_machine(snapshot, outage) else outage[0].name
    )
