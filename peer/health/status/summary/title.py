"""Chooses the title, such as "Working, but nas-2 is down", and writes the subtitle, the sentences that follow it."""

import re
from typing import Final, NamedTuple

from peer.base.reports.cluster_status import MOVING_CODES
from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.reports.records import Severity
from peer.base.words import names, with_verb
from peer.health.status.estimates import rounded_duration
from peer.health.status.faults.disks import UNUSABLE_DISKS
from peer.health.status.faults.services import Restoring
from peer.health.status.faults.tolerance import NoFailuresTolerated
from peer.health.status.summary import naming
from peer.health.status.summary.causes import Cause, leading_causes
from peer.health.status.summary.facts import TOO_FEW_CODES, Facts
from peer.health.status.summary.questions import Answer, Answers, pieces_text, repair_text

MAX_CAUSES: Final = 3
"""The subtitle names at most this many causes."""
DRILL: Final = "This is a drill: it gets none of the real cluster's later changes, and sends no alerts, mails or webhooks."

# --- the title


class Title(NamedTuple):
    text: str
    severity: Severity
    says_working: bool = False
    """Whether it promises that clients are served, so that the subtitle should say by whom."""
    cause: Cause | None = None
    """The cause that it names, which the subtitle need not repeat."""


def title_of(facts: Facts, answers: Answers) -> Title:
    """Describe the worst thing that is going on."""
    if answers.can_work.severity == URGENT:
        return Title(_outage_text(facts), URGENT)
    if answers.can_work.is_doubt:
        return Title("Requests may fail", URGENT if facts.reason("objects_damaged") else CAUTION)
    if title := _for_faults(facts) or _for_changes(facts) or _for_warnings(facts):
        return title
    if answers.is_lost.is_doubt:
        return _working("while backups are checked after a start")
    return Title("All is well", FINE)


def _working(remark: str, cause: Cause | None = None) -> Title:
    return Title(f"Working, {remark}", CAUTION, says_working=True, cause=cause)


def _outage_text(facts: Facts) -> str:
    """The order differs from that of `questions._can_work`, which says what clients notice: refused certificates stop all
    of them, so they come first there. The title names the gravest fault. So unavailable data comes before certificates,
    and writes that do fail come before requests that only may."""
    if facts.is_starting:
        return "Starting, and not yet available"
    if facts.is_unavailable:
        return "Storage is offline" if facts.is_offline else "Storage is partly offline"
    if facts.untrusted_peers and not facts.trusted_peers:
        return "Clients cannot connect"
    if facts.missing_key:
        return "Encrypted files cannot be read"
    if facts.failing_writes != "none":
        return "Storage is read-only" if facts.failing_writes == "all" else "Some writes fail"
    # A machine that can open no new connections may still serve over those that it has.
    return "Requests may fail" if facts.reason("cut_off") else "Requests are failing"


def _for_faults(facts: Facts) -> Title | None:
    if facts.reason("objects_damaged"):
        return Title("Some data may be lost" if facts.is_rechecking else "Some data is lost", URGENT)
    if isinstance(facts.unfinished_restore, Restoring):
        return Title("Restoring from a backup", CAUTION)
    if facts.unfinished_restore:
        return Title("Not all is restored", URGENT)
    # Single peers, and whatever may just be starting, are only counted. Otherwise the leading cause names what is down.
    only_count = not facts.is_by_machine or facts.may_be_starting
    if facts.reason("peer_down") and facts.down and only_count:
        return _working(f"with {_count_down(facts)} {_down_text(facts)}")
    if causes := leading_causes(facts):
        return _working(f"but {causes[0].words.statement}", causes[0])
    return None


def _for_changes(facts: Facts) -> Title | None:
    """The title while the cluster grows, shrinks or repairs itself."""
    codes = facts.reason_codes
    if facts.is_only_moving or codes <= {*MOVING_CODES, *TOO_FEW_CODES, "leaving"}:
        if facts.leaving:
            return _working(
                f"while {with_verb(naming.disks(facts.cluster, facts.leaving), 'leaves', 'leave')}"
            )
        if facts.joining:
            remark = f"while {with_verb(naming.disks(facts.cluster, facts.joining), 'joins', 'join')}"
            return Title(f"Starting, {remark}", CAUTION) if "too_few_peers" in codes else _working(remark)
    if codes & TOO_FEW_CODES:
        return _working(f"with too few {_noun(facts)}s")
    return _working(f"while {repair_text(facts)}") if facts.cluster["verdict"] != "healthy" else None


def _for_warnings(facts: Facts) -> Title | None:
    codes, cluster = facts.warning_codes, facts.cluster
    if "no_machine_may_fail" in codes:
        needed = facts.needed_machines
        return _working(f"but {names(needed)} must not fail" if needed else "but no machine may fail")
    if (
        facts.is_by_machine
        and cluster["replicas"] < 3
        and codes - {"copies_waiting"} == {"no_failures_tolerated"}
    ):
        return _working(f"with {'one copy' if cluster['replicas'] == 1 else 'two copies'} of everything")
    if "copies_waiting" in codes:
        return _working("with too little room for all copies")
    if codes:  # `_for_faults` has dealt with all other warnings, so this one is that no failure is tolerated
        return _working(f"but no {_noun(facts)} may fail")
    if "room" in cluster and "remedy" in cluster["room"]:
        filling = [node["name"] for node in facts.nodes if node["standing"]["space"] in (CAUTION, URGENT)]
        return _working(f"but {with_verb(naming.disks(cluster, filling))} filling up")
    for backup in cluster.get("backups", ()):
        if backup["state"] == "failing" and not backup.get("away"):  # its warning comes only after a minute
            return _working(f"but the backup {backup['name']} is failing")
    return None


def _noun(facts: Facts) -> str:
    return "disk" if facts.is_by_machine else "peer"


def _down_text(facts: Facts) -> str:
    return "starting or down" if facts.may_be_starting else "down"


def _count_down(facts: Facts) -> str:
    """As in "one machine and 2 disks"."""
    machines = len(facts.dead_machines)
    counts = {"machine": machines, _noun(facts): len(facts.down) - machines}
    return " and ".join(
        f"one {noun}" if count == 1 else f"{count} {noun}s" for noun, count in counts.items() if count
    )


# --- the subtitle


def subtitle_of(facts: Facts, title: Title, answers: Answers) -> str:
    """The causes that the title does not name, what they mean for clients, and then what may fail."""
    can_work = answers.can_work
    if can_work.is_doubt:  # so nothing else is promised
        sentences = [_as_sentence(facts, can_work.because)]
    else:
        sentences = [_as_sentence(facts, clause) for clause in _clauses(facts, title, can_work) if clause]
        if facts.has_fragments and can_work.severity != URGENT:
            sentences.append(facts.cluster["coding"]["message"])
        if facts.loss_limit:
            sentences.append(f"{facts.loss_limit.capitalize()}.")
    if facts.is_drill:
        sentences.append(DRILL)
    return " ".join(sentences)


def _clauses(facts: Facts, title: Title, can_work: Answer) -> list[str]:
    causes = leading_causes(facts)[:MAX_CAUSES]
    about_causes = _cause_clauses(facts, title, causes)
    if facts.is_unavailable:
        return [*about_causes, f"too few {pieces_text(facts)} are left to answer"]
    if damaged := facts.reason("objects_damaged"):
        return [damaged.words().statement, *about_causes]
    if restore := facts.unfinished_restore:
        return [restore.message, *about_causes]
    if facts.down and title.says_working:
        return [*about_causes, f"clients are served by {_the_others(facts)}"]
    if any(about_causes):
        return about_causes
    return [can_work.because if causes or facts.reasons else _redundancy_text(facts)]


def _cause_clauses(facts: Facts, title: Title, causes: list[Cause]) -> list[str]:
    """One clause for each cause. Of the cause that the title names, only the explanation is left, which may be empty."""
    # If a peer is down because of a rollback or an unusable disk, that cause says more than "is down".
    is_absence_explained = not facts.reason_codes.isdisjoint(("rolled_back", *UNUSABLE_DISKS))
    if facts.down and not title.cause and not is_absence_explained:
        others = [str(cause.words) for cause in causes if cause.is_serious and cause.code != "peer_down"]
        return [_down_clause(facts), *others]
    return [cause.words.explanation if cause == title.cause else str(cause.words) for cause in causes]


def _down_clause(facts: Facts) -> str:
    subjects = []
    for name, seconds in facts.down_for_s.items():
        if seconds and facts.is_unavailable:  # during an outage, also say for how long
            name += f" (for {rounded_duration(seconds) if seconds >= 10 else f'{seconds:.0f} s'})"
        subjects.append(name)
    return f"{with_verb(subjects)} {_down_text(facts)}"


def _the_others(facts: Facts) -> str:
    if facts.is_by_machine:
        return "the others" if facts.dead_machines == facts.down else "the other disks"
    running = len(facts.nodes) - len(facts.down)
    return "the other one" if running == 1 else f"the other {running:,}"


def _redundancy_text(facts: Facts) -> str:
    """How safe the data is in a cluster that has no reason, and no warning that is a cause."""
    for warning in facts.warnings:
        # Without advice, the general warning only repeats the answer to whether a peer may fail.
        if not isinstance(warning, NoFailuresTolerated) or warning.advice:
            return warning.message
    is_one_machine = facts.is_by_machine and len(facts.cluster["machines"]["each"]) == 1
    return facts.cluster["redundancy"]["message"].rstrip(".") + (
        ", all on one machine" if is_one_machine else ""
    )


def _as_sentence(facts: Facts, clause: str) -> str:
    """Add a full stop and a capital letter. The name of a peer or machine keeps its case."""
    known_names = [name for node in facts.nodes for name in (node["name"], node["zone"]) if name]
    if not any(re.match(rf"{re.escape(name)}\b", clause) for name in known_names):
        clause = f"{clause[:1].upper()}{clause[1:]}"
    return f"{clause.rstrip('.')}."
