"""Turns the cluster's faults into the list of what an operator should do, the most urgent first.

A fault has advice of its own, or else the usual remedy of its code. Codes that heal by themselves have no remedy. Advice
with `steps` was worked out for the cluster's present state, so it may hide the remedies of the faults that follow from it.
"""

from typing import Final

from peer.base.remedies import BY_ITSELF, resume_repair
from peer.base.reports.cluster_status import MAY_BE_LOST
from peer.base.reports.records import Remedy
from peer.base.words import with_verb
from peer.health.status.faults.codes import REMEDIES, usual_remedy
from peer.health.status.faults.disks import UNUSABLE_DISKS, UnusableDisk
from peer.health.status.faults.fault import Fault
from peer.health.status.summary import naming
from peer.health.status.summary.facts import LOW_TOLERANCE_CODES, Facts

STARTING: Final = "Wait a minute for the other peers to start, and then ask again."
NEED_A_MAJORITY: Final = LOW_TOLERANCE_CODES | {
    "objects_damaged",
    "rolled_back",
    "leaving",
    "backup_failing",
    "backup_held",
    "backup_late",
    "not_ready",
}
"""The health codes whose remedies cannot be carried out while data is unavailable."""
ROOT_CAUSES: Final = ("peer_down", "disk_read_only", "disk_slow", "encryption_key", *UNUSABLE_DISKS)
"""The health codes of faults that can lower the tolerance of failures, or stop a backup."""

# --- the lines to show


def advice_lines(facts: Facts, todo: list[Remedy]) -> list[str]:
    """The remedies as lines to show. If the cluster is degraded but needs no help, the first line says to wait."""
    resume = [resume_repair(command) for command in resume_commands(facts)]
    if facts.is_starting:
        return [STARTING, *resume]
    lines = [entry["remedy"] for entry in todo]
    if "room" in facts.cluster and (for_space := facts.cluster["room"].get("remedy")):
        lines.append(for_space)
    if resume:
        lines += resume
    elif _heals_by_itself(facts, todo):
        lines.insert(0, BY_ITSELF)
    return list(dict.fromkeys(lines))


def resume_commands(facts: Facts) -> list[str]:
    # A drill names each worker, because resuming all of them would also send the real cluster's webhooks.
    if facts.is_drill:
        return [f"atoll repair resume {worker}" for worker in sorted(facts.paused_workers)]
    return ["atoll repair resume"] if facts.paused_workers and not facts.is_starting else []


def _heals_by_itself(facts: Facts, todo: list[Remedy]) -> bool:
    if not facts.reasons:  # there is nothing to heal
        return False
    if facts.has_reason_with_case(MAY_BE_LOST):
        return False
    if any(entry["code"] in facts.reason_codes for entry in todo):  # some reason needs the operator
        return False
    # Advice to wait would play down a serious warning. A hanging disk is one, and also keeps repair from finishing.
    return not any(warning.headline.is_serious for warning in facts.warnings)


# --- the remedies


def remedies(facts: Facts) -> list[Remedy]:
    """One entry for each group of faults that share a code and a remedy. A remedy with steps appears only once, even if
    faults with different codes share it."""
    groups: dict[tuple[str, str], list[Fault]] = {}
    for fault in facts.faults:
        if fault.code in REMEDIES and not can_wait(facts, fault):
            remedy = advice.remedy if (advice := fault.advice) else ""
            groups.setdefault((fault.code, remedy), []).append(fault)
    entries: list[Remedy] = []
    for group in sorted(groups.values(), key=lambda group: _urgency(facts, group[0])):
        entry = _entry(facts, group)
        steps = entry.get("steps")
        earlier = next((other for other in entries if other.get("steps") == steps), None)
        if steps and earlier:
            earlier["nodes"] = list(dict.fromkeys(earlier["nodes"] + entry["nodes"]))
        else:
            entries.append(entry)
    return entries


def _urgency(facts: Facts, fault: Fault) -> float:
    """The position of a fault's remedy in the list; lower is more urgent."""
    order = list(REMEDIES)
    if isinstance(fault, UnusableDisk) and fault not in facts.reasons:
        # As a mere warning, it is about a disk that the ring does not need. That is no emergency, so it goes near the
        # end, just before the advice to add machines.
        return order.index("no_machine_may_fail") - 0.5
    return order.index(fault.code)


def _entry(facts: Facts, group: list[Fault]) -> Remedy:
    first, about_peers = group[0], [fault for fault in group if fault.node]
    subjects = list(dict.fromkeys(fault.machine or fault.node for fault in about_peers))
    advice = first.advice
    entry: Remedy = {
        "code": first.code,
        "nodes": list(dict.fromkeys(fault.node for fault in about_peers)),
        "why": first.short_message,
        "remedy": advice.remedy if advice else _usual_remedy(facts, first.code, subjects),
    }
    if first.steps:
        entry["steps"] = list(first.steps)
    if first.is_removable:
        entry["removable"] = True
    if first.machine:
        entry["machine"] = first.machine
    return entry


def _usual_remedy(facts: Facts, code: str, peers: list[str]) -> str:
    """The remedy for a fault without advice. Two codes have variants that fit the situation better."""
    if code == "peer_down" and facts.may_be_starting:
        return f"Wait if {with_verb(peers)} starting; otherwise start {'it' if len(peers) == 1 else 'them'}."
    if code == "no_failures_tolerated" and (caution := _stop_nothing(facts)):
        return caution
    is_about_disks = code.startswith("disk_") or code in ("silent", "database_damaged")
    name = naming.disks if is_about_disks else naming.machines
    return usual_remedy(code, name(facts.cluster, peers))


def _stop_nothing(facts: Facts) -> str:
    """The remedy for a cluster that tolerates no failure; "" if the usual one, to start the peers that are down, fits."""
    stoppable = naming.one_of(facts.stoppable_machines)
    if facts.reason("link_down"):
        return f"Repair the network before you stop anything{f' but {stoppable}' if stoppable else ''}."
    if stoppable:
        return f"Until all copies are there again, only {stoppable} may be stopped."
    if facts.is_by_machine:
        return "Stop nothing else until all copies are there again."
    if facts.down:
        return ""
    if len(facts.nodes) == 1:
        return "For data that matters, use 3 peers and 3 replicas."
    peers_with_data = sum(node["ring"] != "drained" for node in facts.nodes)
    if min(facts.cluster["replicas"], peers_with_data) < 3:
        return "Do not stop any peer. To tolerate a failure, the cluster needs 3 peers and 3 replicas."
    return "Do not stop any peer until all have caught up."


# --- remedies that are left out for now


def can_wait(facts: Facts, fault: Fault) -> bool:
    """Whether a fault's remedy is left out for now, because the steps for another fault come first, or will cure it."""
    if facts.codes_with_steps & {"no_quorum", "fragments_unreadable"}:  # data is unavailable
        return _must_wait_until_available(fault)
    if fault.code == "backup_held":
        # A backup is held if it may have files that the cluster has lost. The check for losses must find them first.
        return facts.is_checking_for_losses
    first_action = fault.steps[0]["do"] if fault.code == "backup_failing" and fault.steps else None
    backup_waits_for_peers = first_action in ("wait", "start")
    is_consequence = backup_waits_for_peers or fault.code in LOW_TOLERANCE_CODES
    return is_consequence and not facts.codes_with_steps.isdisjoint(ROOT_CAUSES)


def _must_wait_until_available(fault: Fault) -> bool:
    """Whether a fault's remedy is impossible or beside the point while data is unavailable."""
    if fault.code == "disk_full":
        # Without steps it has the usual remedy, to delete objects or add a disk, which needs a majority.
        return not fault.steps
    if isinstance(fault, UnusableDisk):
        return not fault.node  # the disk is not in the ring, so it cannot bring data back
    return fault.code in NEED_A_MAJORITY
