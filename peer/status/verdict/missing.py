"""What to do about the machines and disks that are missing under `atoll serve`. Pure.

What is missing is first to be brought back. It is replaced or removed only while the others have a majority, because an
empty disk cannot join without one.
"""

from __future__ import annotations

from collections.abc import Sequence
from shlex import join

from peer.base.uncoded import DISK_READS
from peer.base.words import with_verb
from peer.reports.advice import Step, advice, either, step
from peer.reports.records import Reason
from peer.status.disks import FORMER
from peer.status.distances import are_far
from peer.status.members import Snapshot
from peer.status.node_status import DISK_CODES
from peer.status.tolerance.zones import RealZonesEpoch
from peer.status.verdict.machines import absent, removable, typed
from ring.changes import aborted
from ring.eviction import lost_fragments, lost_majorities
from ring.members import Member

OF_MEMBERS = frozenset({"peer_down", *DISK_CODES.values()})
OF_LAST_COPIES = frozenset({"no_quorum", "fragments_unreadable", "chunks_missing"})
"""Codes which say that the missing members may have the last copy of something."""
Unit = Sequence[Member]
"""The members of a machine that is missing, or one member."""


def advise(snapshot: Snapshot, reasons: list[Reason]) -> None:
    """Give steps to the reasons about missing members. While data is out of reach, all get the same ones."""
    units, codes = _units(snapshot), {reason["code"] for reason in reasons}
    if not (units and snapshot.disks.of_member):
        return
    common = _regain(snapshot, units, codes) if codes & OF_LAST_COPIES else []
    by_name = {member.name: unit for unit in units for member in unit}
    for reason in reasons:
        unit = by_name.get(reason.get("node", "")) if reason["code"] in OF_MEMBERS else None
        if common and (unit or reason["code"] in OF_LAST_COPIES):
            reason.update(advice(*common))
            reason.pop("removable", None)
        elif unit and (steps := _mend(snapshot, unit)):
            reason.update(advice(*steps))


def _units(snapshot: Snapshot) -> list[Unit]:
    gone, units = absent(snapshot), list[Unit]()
    for members in snapshot.machines.values():
        missing = [member for member in members if member.id in gone]
        units += [missing] if missing == members else [[member] for member in missing]
    return units


def _is_machine(snapshot: Snapshot, unit: Unit) -> bool:
    return unit == snapshot.machines[unit[0].zone] and unit[0].id not in snapshot.disks.served


def _mend(snapshot: Snapshot, unit: Unit) -> list[Step]:
    """The steps while the others have everything; none where the reason's own sentence knows better."""
    member, disks = unit[0], snapshot.disks
    if _is_machine(snapshot, unit):
        anew = step("start_empty", machine=member.zone, otherwise="its disks are lost")
        steps, case = [*_bring_back(snapshot, unit), anew], "it will not return"
    elif disks.ails(member.id):
        steps, case = disks.steps[member.id], "you have no other disk"
    elif member.id in disks.served:
        return _await_start(snapshot, member)
    else:
        return []
    if steps and removable(snapshot, {member.id for member in unit}):
        command = join(["atoll", "node", "remove", _argument(snapshot, unit)])
        return [*steps, step("run", purpose="go on without it", command=command, otherwise=case)]
    return steps


def _bring_back(snapshot: Snapshot, unit: Unit) -> list[Step]:
    member, machine, disks = unit[0], unit[0].zone, snapshot.disks
    if member.id in snapshot.rolled_back:
        return [step("restart", machine=machine, purpose="with its newest disks, not the snapshot or copy")]
    if _is_machine(snapshot, unit):
        return either([step("start", machine=machine)], "it is running", [_connect(snapshot, machine)])
    if disks.ails(member.id):
        disk = disks.of_member[member.id]
        mount = step("mount", machine=machine, path=disk["path"], purpose=disk["problem"])
        clone = step("clone", machine=machine, path=disk["path"], otherwise="it stays read-only")
        return (disks.steps[member.id][:1] or [mount]) + (
            [clone] if DISK_READS.match(disk["problem"]) else []
        )
    if _is_starting(snapshot, unit):
        return _await_start(snapshot, member)
    if member.id in disks.served and disks.of_member[member.id]["state"] == "new":
        return [step("mount", machine=machine, path=disks.of_member[member.id]["path"], purpose=FORMER)]
    return [step("restart", machine=machine, purpose="with all its disks")]


def _connect(snapshot: Snapshot, machine: str) -> Step:
    return step("check_line" if are_far(snapshot) else "connect", machine=machine)


def _is_starting(snapshot: Snapshot, unit: Unit) -> bool:
    """A supervisor tells the id of a new disk only after the ring has admitted it."""
    member, disks = unit[0], snapshot.disks
    is_new = member.id in snapshot.epoch.joining - disks.served and not _is_machine(snapshot, unit)
    return is_new or disks.runs(member.id)


def _await_start(snapshot: Snapshot, member: Member) -> list[Step]:
    return [
        step("wait", purpose=f"{snapshot.describe([member.id])} is in use again"),
        step("restart", machine=member.zone, purpose="read its log first", otherwise="that takes minutes"),
    ]


def _regain(snapshot: Snapshot, units: list[Unit], codes: set[str]) -> list[Step]:
    """Each unit that returns is progress, so data is given up only if none can, and none runs (ADVICE-2)."""
    emptied = {member.id for member in snapshot.without_database} - snapshot.rolled_back
    intact = [unit for unit in units if not emptied.issuperset(member.id for member in unit)]
    steps: list[Step] = []
    here, *others = {member.zone for member in snapshot.answering} or {""}
    if here and not others and len(snapshot.machines) > 1:
        steps = [_connect(snapshot, here) | {"purpose": "it reaches no other machine"}]
    for unit in intact:
        steps = either(steps, "that fails or is not enough", _bring_back(snapshot, unit))
    if any(_is_starting(snapshot, unit) for unit in intact if unit[0].id not in snapshot.rolled_back):
        return steps
    if "no_quorum" in codes and (waiting := _cancel_join(snapshot)):
        return waiting
    lost = snapshot.display_names({member.id for unit in intact for member in unit})
    case = "those are lost for good" if "rolled_back" in codes else f"{with_verb(lost)} lost for good"
    if are_far(snapshot):  # an override here would split a cluster that works on elsewhere
        case += " (ask the people there first: their machines may be working on without this one)"
    return either(steps, case, _give_up(snapshot, units, codes))


def _cancel_join(snapshot: Snapshot) -> list[Step]:
    """If only the new owners lack a majority, the ring goes back to the old ones, which have everything (EVICT-4)."""
    epoch, gone = snapshot.epoch, absent(snapshot)
    joiners = gone & epoch.joining
    if not joiners or lost_majorities(epoch, gone) or lost_fragments(aborted(epoch), gone):
        return []
    goes_on = f"Atoll goes on without {snapshot.describe(joiners)}, which had not finished joining"
    return [
        step("wait", purpose=f"{goes_on}. That takes about a minute, and loses nothing"),
        step("run", purpose="cancel the join", command="atoll ring abort", otherwise="it takes much longer"),
    ]


def _give_up(snapshot: Snapshot, units: list[Unit], codes: set[str]) -> list[Step]:
    epoch, gone, disks = snapshot.epoch, absent(snapshot), snapshot.disks.of_member
    if codes & OF_LAST_COPIES == {"chunks_missing"}:
        replacing = ("start_empty", "replace", "run")
        return [step for step in _mend(snapshot, units[0]) if step["do"] in replacing][:1]
    unfit = gone | epoch.joining
    survivors = [member for member in snapshot.answering if member.id in disks.keys() - unfit]
    owners = (epoch.previous or epoch.table).all_owners
    incomplete = lost_fragments(epoch, gone) or any(map(gone.issuperset, owners))
    if "no_quorum" not in codes or not survivors or incomplete:
        return [step("restore", purpose="`atoll recover export` saves what is left on them")]
    if any(member.id in snapshot.read_only for member in survivors):
        return [step("wait", purpose="you have mended the read-only disks; status then says how to go on")]
    survivor = min(survivors, key=lambda member: (member.id in snapshot.full, member.name))
    names = [_argument(snapshot, unit) for unit in units]
    if isinstance(epoch, RealZonesEpoch):  # the command runs offline, and would take a machine for its zone
        names = [member.name for unit in units for member in unit]
    lost = [word for name in names for word in ("--lost", name)]
    command = ["atoll", "recover", "epoch", "--data", disks[survivor.id]["path"], *lost, "--accept-data-loss"]
    recover = step("recover", machine=survivor.zone, command=join(command))
    if len(epoch.members) == 2 and len(snapshot.machines) == 1:
        recover["purpose"] = "if the missing disk ran alone, all that was written meanwhile"
    return [recover]


def _argument(snapshot: Snapshot, unit: Unit) -> str:
    return typed(snapshot, unit[0].zone) if _is_machine(snapshot, unit) else unit[0].name
