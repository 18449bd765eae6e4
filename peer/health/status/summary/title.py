"""Chooses the title of `atoll status`, such as "Working, but nas-2 is down", and writes the sentences below it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from peer.base.reports.cluster_status import (
    MOVING_CODES,
    PLANNED_CODES,
    codes_of,
    is_only_moving,
    may_be_starting,
    repeats_tolerance,
)
from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.words import names, with_verb
from peer.health.status.summary import facts
from peer.health.status.summary.causes import Cause, causes, disks
from peer.health.status.summary.facts import TOO_FEW_CODES, UNUSABLE_DISK_CODES, Refused
from peer.health.status.summary.questions import pieces_text, repair_text, rounded_duration
from peer.health.status.summary.todo import can_wait

if TYPE_CHECKING:
    from peer.base.reports.records import ClusterFacts, Reason, Severity

CODES_WITHOUT_CAUSE: Final = (
    MOVING_CODES
    | facts.LOW_TOLERANCE_CODES
    | facts.RESTORE_CODES
    | {"no_quorum", "fragments_unreadable", "cut_off", "objects_damaged", "leaving", "copies_waiting"}
)
"""The health codes that only follow from another fault, or have a title of their own."""


class Title(NamedTuple):
    text: str
    severity: Severity
    says_working: bool = False
    names_problem: bool = False
    """Whether it has the form "Working, but PROBLEM"."""
    cause: Cause | None = None
    """The cause that it names."""


def _working(remark: str) -> Title:
    return Title(f"Working, {remark}", CAUTION, says_working=True)


def _working_but(problem: str, cause: Cause | None = None) -> Title:
    return Title(f"Working, but {problem}", CAUTION, says_working=True, names_problem=True, cause=cause)


def title_of(cluster: ClusterFacts, hangs: Sequence[Reason], refused: Refused, *, is_outage: bool) -> Title:
    """Describe the worst thing that is going on."""
    if is_outage:
        return Title(_outage_text(cluster, refused), URGENT)
    return (
        _for_faults(cluster, hangs)
        or _for_changes(cluster)
        or _for_warnings(cluster)
        or Title("All is well", FINE)
    )


def _outage_text(cluster: ClusterFacts, refused: Refused) -> str:
    if facts.is_starting(cluster):
        return "Starting, and not yet available"
    if cluster["partitions"]["unavailable"]:
        return "Storage is offline" if facts.is_offline(cluster) else "Storage is partly offline"
    with_good_certificate, with_refused_certificate = facts.split_by_certificate(cluster)
    if with_refused_certificate and not with_good_certificate:
        return "Clients cannot connect"
    if facts.missing_key(cluster):
        return "Encrypted files cannot be read"
    if refused == "none":
        # A machine that can open no new connections may still serve over those that it has.
        return "Requests may fail" if facts.message_of(cluster, "cut_off") else "Requests are failing"
    return "Storage is read-only" if refused == "all" else "Some writes fail"


def _for_faults(cluster: ClusterFacts, hangs: Sequence[Reason]) -> Title | None:
    codes = codes_of(cluster["reasons"])
    if "objects_damaged" in codes:
        return Title("Some data may be lost" if facts.is_rechecking(cluster) else "Some data is lost", URGENT)
    if restore := facts.unfinished_restore(cluster):
        is_running = restore["code"] == "restoring"
        return (
            Title("Restoring from a backup", CAUTION) if is_running else Title("Not all is restored", URGENT)
        )
    # Single peers, and whatever may just be starting, are only counted. Otherwise the leading cause names what is down.
    only_count = not facts.is_by_machine(cluster) or may_be_starting(cluster)
    if "peer_down" in codes and facts.down_names(cluster) and only_count:
        return _working(f"with {_count_down(cluster)} {_down_text(cluster)}")
    if worst := leading_causes(cluster, hangs):
        return _working_but(worst[0].phrase, worst[0])
    return None


def _for_changes(cluster: ClusterFacts) -> Title | None:
    """The title while the cluster grows, shrinks or repairs itself."""
    codes = codes_of(cluster["reasons"])
    if is_only_moving(cluster) or codes <= {*MOVING_CODES, *TOO_FEW_CODES, "leaving"}:
        if leaving := cluster.get("leaving"):
            return _working(f"while {with_verb(disks(cluster, leaving), 'leaves', 'leave')}")
        if joining := cluster.get("joining"):
            remark = f"while {with_verb(disks(cluster, joining), 'joins', 'join')}"
            return Title(f"Starting, {remark}", CAUTION) if "too_few_peers" in codes else _working(remark)
    if codes & TOO_FEW_CODES:
        return _working(f"with too few {_noun(cluster)}s")
    return _working(f"while {repair_text(cluster)}") if cluster["verdict"] != "healthy" else None


def _for_warnings(cluster: ClusterFacts) -> Title | None:
    codes = codes_of(cluster["warnings"])
    if "no_machine_may_fail" in codes:
        needed = facts.needed_machines(cluster)
        return _working_but(f"{names(needed)} must not fail" if needed else "no machine may fail")
    if (
        facts.is_by_machine(cluster)
        and cluster["replicas"] < 3
        and codes - {"copies_waiting"} == {"no_failures_tolerated"}
    ):
        return _working(f"with {'one copy' if cluster['replicas'] == 1 else 'two copies'} of everything")
    if "copies_waiting" in codes:
        return _working("with too little room for all copies")
    if codes:  # `_for_faults` has dealt with all other warnings, so this one is that no failure is tolerated
        return _working_but(f"no {_noun(cluster)} may fail")
    if "room" in cluster and "remedy" in cluster["room"]:
        filling = [
            node["name"] for node in cluster["nodes"] if node["standing"]["space"] in (CAUTION, URGENT)
        ]
        return _working_but(f"{with_verb(disks(cluster, filling))} filling up")
    for backup in cluster.get("backups", ()):
        if backup["state"] == "failing" and not backup.get("away"):  # its warning comes only after a minute
            return _working_but(f"the backup {backup['name']} is failing")
    return None


def leading_causes(cluster: ClusterFacts, hangs: Sequence[Reason] = ()) -> list[Cause]:
    """The causes worth naming, the worst first. Serious causes hide all minor ones. Minor causes come from the warnings
    only if the cluster has no reason at all."""
    harmless = PLANNED_CODES if is_only_moving(cluster) else CODES_WITHOUT_CAUSE
    reasons = [reason for reason in cluster["reasons"] if reason["code"] not in harmless]
    warnings = [
        warning
        for warning in cluster["warnings"]
        if warning["code"] not in CODES_WITHOUT_CAUSE
        and not (warning["code"] == "backup_failing" and can_wait(cluster, warning))
    ]
    serious = [cause for cause in causes(cluster, reasons + warnings, hangs) if cause.is_serious]
    return serious or causes(cluster, reasons if cluster["reasons"] else warnings)


def subtitle_of(cluster: ClusterFacts, title: Title, effect_on_work: str, hangs: Sequence[Reason]) -> str:
    """The sentences below the title: the causes that it does not name, and what they mean for clients.
    `effect_on_work` is a clause such as "files can be read and written"."""
    down, worst = facts.down_names(cluster), leading_causes(cluster, hangs)[:3]
    about_causes = _cause_clauses(cluster, title, worst)
    if cluster["partitions"]["unavailable"]:
        clauses = [*about_causes, f"too few {pieces_text(cluster)} are left to answer"]
    elif damaged := facts.message_of(cluster, "objects_damaged"):
        how_many, _, _explanation = damaged.partition(":")  # "3 objects cannot be read: ..."
        clauses = [how_many, *about_causes]
    elif restore := facts.unfinished_restore(cluster):
        clauses = [restore["message"], *about_causes]
    elif down and title.says_working:
        clauses = [*about_causes, f"clients are served by {_the_others(cluster)}"]
    elif any(about_causes):
        clauses = about_causes
    else:
        clauses = [effect_on_work if worst or cluster["reasons"] else _redundancy_text(cluster)]
    return " ".join(as_sentence(cluster, clause) for clause in clauses if clause)


def _cause_clauses(cluster: ClusterFacts, title: Title, worst: list[Cause]) -> list[str]:
    """One clause for each cause. Of the cause that the title names, only the explanation is left, which may be empty."""
    # If a peer is down because of a rollback or an unusable disk, that cause says more than "is down".
    is_absence_explained = not codes_of(cluster["reasons"]).isdisjoint(("rolled_back", *UNUSABLE_DISK_CODES))
    if facts.down_names(cluster) and not title.names_problem and not is_absence_explained:
        return _down_clauses(cluster, worst)
    return [cause.explanation if cause == title.cause else str(cause) for cause in worst]


def _down_clauses(cluster: ClusterFacts, worst: list[Cause]) -> list[str]:
    """One clause that names everything that is down, followed by the other serious causes."""
    subjects = []
    for name, seconds in facts.down_for_s(cluster).items():
        if seconds and cluster["partitions"]["unavailable"]:  # during an outage, also say for how long
            name += f" (for {rounded_duration(seconds) if seconds >= 10 else f'{seconds:.0f} s'})"
        subjects.append(name)
    # If there is a reason "peer_down", it is `worst[0]`. Leave it out, because `subjects` say the same.
    others = worst[1:] if "peer_down" in codes_of(cluster["reasons"]) else worst
    return [
        f"{with_verb(subjects)} {_down_text(cluster)}",
        *(str(cause) for cause in others if cause.is_serious),
    ]


def _noun(cluster: ClusterFacts) -> str:
    return "disk" if facts.is_by_machine(cluster) else "peer"


def _down_text(cluster: ClusterFacts) -> str:
    return "starting or down" if may_be_starting(cluster) else "down"


def _count_down(cluster: ClusterFacts) -> str:
    """As in "one machine and 2 disks"."""
    machines = len(facts.dead_machines(cluster))
    counts = {"machine": machines, _noun(cluster): len(facts.down_names(cluster)) - machines}
    return " and ".join(
        f"one {noun}" if count == 1 else f"{count} {noun}s" for noun, count in counts.items() if count
    )


def _the_others(cluster: ClusterFacts) -> str:
    down = len(facts.down_names(cluster))
    if facts.is_by_machine(cluster):
        return "the others" if len(facts.dead_machines(cluster)) == down else "the other disks"
    running = len(cluster["nodes"]) - down
    return "the other one" if running == 1 else f"the other {running:,}"


def _redundancy_text(cluster: ClusterFacts) -> str:
    """How safe the data is in a cluster that has no fault."""
    if warnings := [warning for warning in cluster["warnings"] if not repeats_tolerance(warning)]:
        return warnings[0]["message"]
    is_one_machine = facts.is_by_machine(cluster) and len(cluster["machines"]["each"]) == 1
    return cluster["redundancy"]["message"].rstrip(".") + (", all on one machine" if is_one_machine else "")


def as_sentence(cluster: ClusterFacts, clause: str) -> str:
    """Add a full stop and a capital letter. The name of a peer or machine keeps its case."""
    known_names = [name for node in cluster["nodes"] for name in (node["name"], node.get("zone")) if name]
    if not any(re.match(rf"{re.escape(name)}\b", clause) for name in known_names):
        clause = f"{clause[:1].upper()}{clause[1:]}"
    return f"{clause.rstrip('.')}."
