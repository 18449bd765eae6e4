"""Chooses the steps that an operator should take about missing machines and disks under `atoll serve`. No I/O.

The first step is always to bring back what is missing. Replacing or removing it is offered only while the others have a
majority, because an empty disk cannot join without one. Steps that lose data come last (ADVICE-2).

An **outage** here is what fails and returns together: all members of a machine, or else a single member.
"""

from __future__ import annotations

from collections.abc import Sequence
from shlex import join

from peer.base.words import with_verb
from peer.reports.advice import Step, advice, step, with_alternative
from peer.reports.records import Reason
from peer.status.disks import FORMER_DISK
from peer.status.distances import are_far
from peer.status.members import Snapshot
from peer.status.node_status import DISK_CODES
from peer.status.tolerance.zones import RealZonesEpoch
from peer.status.verdict.machines import absent, machine_argument, removable
from ring.changes import aborted
from ring.eviction import lost_fragments, lost_majorities
from ring.members import Member

MEMBER_CODES = frozenset({"peer_down", *DISK_CODES.values()})
UNREACHABLE_DATA_CODES = frozenset({"no_quorum", "fragments_unreadable", "chunks_missing"})
"""With these, the missing members may have the last copy of something."""
Outage = Sequence[Member]


def advise(snapshot: Snapshot, reasons: list[Reason]) -> None:
    """Add steps to the reasons about missing members. While data is unreachable, all these reasons get the same steps."""
    outages, codes = _outages(snapshot), {reason["code"] for reason in reasons}
    if not (outages and snapshot.disks.of_member):
        return
    common_steps = _regain_data(snapshot, outages, codes) if codes & UNREACHABLE_DATA_CODES else []
    by_name = {member.name: outage for outage in outages for member in outage}
    for reason in reasons:
        outage = by_name.get(reason.get("node", "")) if reason["code"] in MEMBER_CODES else None
        if common_steps and (outage or reason["code"] in UNREACHABLE_DATA_CODES):
            reason.update(advice(*common_steps))
            reason.pop("removable", None)
        elif outage and (steps := _repair_or_replace(snapshot, outage)):
            reason.update(advice(*steps))


def _outages(snapshot: Snapshot) -> list[Outage]:
    absent_ids, outages = absent(snapshot), list[Outage]()
    for members in snapshot.machines.values():
        missing = [member for member in members if member.id in absent_ids]
        outages += [missing] if missing == members else [[member] for member in missing]
    return outages


def _is_machine(snapshot: Snapshot, outage: Outage) -> bool:
    """Whether a whole machine is down, its supervisor included."""
    return outage == snapshot.machines[outage[0].zone] and outage[0].id not in snapshot.disks.served


def _repair_or_replace(snapshot: Snapshot, outage: Outage) -> list[Step]:
    """The steps while the other members have all data. Without steps, the reason keeps its own remedy."""
    member, disks = outage[0], snapshot.disks
    if _is_machine(snapshot, outage):
        start_empty = step("start_empty", machine=member.zone, otherwise="its disks are lost")
        steps, case = [*_bring_back(snapshot, outage), start_empty], "it will not return"
    elif disks.is_unusable(member.id):
        steps, case = disks.steps[member.id], "you have no other disk"
    elif member.id in disks.served:
        return _await_start(snapshot, member)
    else:
        return []
    if steps and removable(snapshot, {member.id for member in outage}):
        command = join(["atoll", "node", "remove", _argument(snapshot, outage)])
        return [*steps, step("run", purpose="go on without it", command=command, otherwise=case)]
    return steps


def _bring_back(snapshot: Snapshot, outage: Outage) -> list[Step]:
    """The steps that make it run again with its data."""
    member, machine, disks = outage[0], outage[0].zone, snapshot.disks
    if member.id in snapshot.rolled_back:
        return [step("restart", machine=machine, purpose="with its newest disks, not the snapshot or copy")]
    if _is_machine(snapshot, outage):
        return with_alternative(
            [step("start", machine=machine)], "it is running", [_check_network(snapshot, machine)]
        )
    if disks.is_unusable(member.id):
        disk = disks.of_member[member.id]
        steps = disks.steps[member.id][:1] or [
            step("mount", machine=machine, path=disk["path"], purpose=disk["problem"])
        ]
        if member.id in disks.readable:
            steps.append(step("clone", machine=machine, path=disk["path"], otherwise="it stays read-only"))
        return steps
    if _is_starting(snapshot, outage):
        return _await_start(snapshot, member)
    if member.id in disks.served and disks.of_member[member.id]["state"] == "new":
        return [step("mount", machine=machine, path=disks.of_member[member.id]["path"], purpose=FORMER_DISK)]
    return [step("restart", machine=machine, purpose="with all its disks")]


def _check_network(snapshot: Snapshot, machine: str) -> Step:
    return step("check_line" if are_far(snapshot) else "connect", machine=machine)


def _is_starting(snapshot: Snapshot, outage: Outage) -> bool:
    """A joining disk counts too, because its supervisor reports its id only after the ring has admitted it."""
    member, disks = outage[0], snapshot.disks
    is_new = member.id in snapshot.epoch.joining - disks.served and not _is_machine(snapshot, outage)
    return is_new or disks.is_running(member.id)


def _await_start(snapshot: Snapshot, member: Member) -> list[Step]:
    return [
        step("wait", purpose=f"{snapshot.describe([member.id])} is in use again"),
        step("restart", machine=member.zone, purpose="read its log first", otherwise="that takes minutes"),
    ]


def _regain_data(snapshot: Snapshot, outages: list[Outage], codes: set[str]) -> list[Step]:
    """The steps while data is unreachable. Each outage that ends may be enough, so the operator should try them all.
    Giving data up is not offered while any of them is starting."""
    emptied = {member.id for member in snapshot.without_database} - snapshot.rolled_back
    with_data = [outage for outage in outages if not emptied.issuperset(member.id for member in outage)]
    steps: list[Step] = []
    machine, *others = {member.zone for member in snapshot.answering} or {""}
    if machine and not others and len(snapshot.machines) > 1:
        steps = [_check_network(snapshot, machine) | {"purpose": "it reaches no other machine"}]
    for outage in with_data:
        steps = with_alternative(steps, "that fails or is not enough", _bring_back(snapshot, outage))
    if any(
        _is_starting(snapshot, outage) for outage in with_data if outage[0].id not in snapshot.rolled_back
    ):
        return steps
    if "no_quorum" in codes and (cancel := _cancel_join(snapshot)):
        return cancel
    lost = snapshot.display_names({member.id for outage in with_data for member in outage})
    case = "those are lost for good" if "rolled_back" in codes else f"{with_verb(lost)} lost for good"
    if are_far(snapshot):  # recovering here would split a cluster that still works elsewhere
        case += " (ask the people there first: their machines may be working on without this one)"
    return with_alternative(steps, case, _give_up(snapshot, outages, codes))


def _cancel_join(snapshot: Snapshot) -> list[Step]:
    """If only the new owners lack a majority, the ring goes back to the old ones, which have everything (EVICT-4)."""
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
    if codes & UNREACHABLE_DATA_CODES == {"chunks_missing"}:  # there is a majority, so a replacement can join
        replacing = ("start_empty", "replace", "run")
        return [step for step in _repair_or_replace(snapshot, outages[0]) if step["do"] in replacing][:1]
    candidates = snapshot.disks.of_member.keys() - absent_ids - epoch.joining
    survivors = [member for member in snapshot.answering if member.id in candidates]
    owners = (epoch.previous or epoch.table).all_owners
    lacks_data = lost_fragments(epoch, absent_ids) or any(map(absent_ids.issuperset, owners))
    if "no_quorum" not in codes or not survivors or lacks_data:
        return [step("restore", purpose="`atoll recover export` saves what is left on them")]
    if any(member.id in snapshot.read_only for member in survivors):
        return [step("wait", purpose="you have mended the read-only disks; status then says how to go on")]
    survivor = min(survivors, key=lambda member: (member.id in snapshot.full, member.name))
    return [_recover_epoch(snapshot, survivor, outages)]


def _recover_epoch(snapshot: Snapshot, survivor: Member, outages: list[Outage]) -> Step:
    names = [_argument(snapshot, outage) for outage in outages]
    # The command runs offline, so it cannot know that a disk has moved to another machine than its zone says.
    if isinstance(snapshot.epoch, RealZonesEpoch):
        names = [member.name for outage in outages for member in outage]
    lost = [word for name in names for word in ("--lost", name)]
    path = snapshot.disks.of_member[survivor.id]["path"]
    command = ["atoll", "recover", "epoch", "--data", path, *lost, "--accept-data-loss"]
    recover = step("recover", machine=survivor.zone, command=join(command))
    if len(snapshot.epoch.members) == 2 and len(snapshot.machines) == 1:
        recover["purpose"] = "if the missing disk ran alone, all that was written meanwhile"
    return recover


def _argument(snapshot: Snapshot, outage: Outage) -> str:
    return machine_argument(snapshot, outage[0].zone) if _is_machine(snapshot, outage) else outage[0].name
