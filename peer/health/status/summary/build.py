"""Builds the summary of the cluster's state: a title, four questions with their answers, and what to do.

The summary is part of the answer to `GET /v1/cluster`, so the command line, the terminal UI and the web UI show the same
text. It never claims more health than the verdict. There is no I/O here, and clients use this module to fill in what
the answers of older peers lack. In the summary, `told` is the subtitle and `look` a severity. `remedies` are records of
what to do, `todo` is the first of them, and `advice` has them as lines to show.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final, cast

from peer.base.remedies import PAUSED
from peer.base.reports.cluster_status import (
    codes_of,
    may_be_starting,
)
from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.words import counted, names, with_verb
from peer.health.status.faults import texts
from peer.health.status.standing import with_standing
from peer.health.status.summary import facts as queries
from peer.health.status.summary import todo
from peer.health.status.summary.causes import one_of
from peer.health.status.summary.facts import (
    Refused,
    down_names,
    is_by_machine,
    is_tolerance_unknown,
    spare_for_writes,
    unwritable_peers,
)
from peer.health.status.summary.questions import answer_all
from peer.health.status.summary.title import as_sentence, subtitle_of, title_of

if TYPE_CHECKING:
    from peer.base.reports.records import Answer, Cluster, ClusterFacts, Reason, Severity, Summary

DRILL: Final = "This is a drill: it gets none of the real cluster's later changes, and sends no alerts, mails or webhooks."


def with_summary(
    facts: ClusterFacts,
    *,
    paused: bool = False,
    hanging: Collection[str] = (),
    limit: str = "",
    refused: Refused | None = None,
) -> Cluster:
    """Add the summary and the state of each node. Whatever `facts` has of these already is kept.

    `paused` says that an operator has paused repair. `hanging` names the peers whose disk does not answer at all. `limit` is
    a clause to add to the subtitle, such as "only 1 disk may be lost for good". `refused` says which writes fail because of
    full or read-only disks; if it is None, that is estimated from the number of such disks.
    """
    warnings = facts.get("warnings", [])
    if not is_tolerance_unknown(facts) and "no_failures_tolerated" not in codes_of(warnings):
        warnings = warnings + no_tolerance_warning(facts["verdict"], facts.get("tolerates"))
    cluster: ClusterFacts = {
        **facts,
        "warnings": warnings,
        "nodes": list(map(with_standing, facts["nodes"])),
    }
    received = cast("Summary", facts.get("summary", {}))
    hangs = [
        warning for warning in warnings if warning["code"] == "disk_slow" and warning.get("node") in hanging
    ]
    summary = summarize(cluster, hangs, refused)
    if limit:
        summary["told"] += f" {limit.capitalize()}."
    # Build the advice again, now from the remedies that were received, if any, and knowing whether repair is paused.
    summary["advice"] = todo.advice_lines(
        cluster, received.get("remedies", summary["remedies"]), paused, hangs
    )
    return cast("Cluster", {**cluster, "summary": summary | received})


def summarize(cluster: ClusterFacts, hangs: Sequence[Reason] = (), refused: Refused | None = None) -> Summary:
    severity: Severity
    try:
        refused = _refused_writes(cluster, hangs, refused)
        answers = answer_all(cluster, hangs, refused)
        is_outage = answers[0]["look"] == URGENT  # people cannot work
        title = title_of(cluster, hangs, refused, is_outage=is_outage)
        title_text, severity = title.text, title.severity
        subtitle = subtitle_of(cluster, title, answers[0]["because"], hangs)
        if "coding" in cluster and not is_outage:
            subtitle += f" {cluster['coding']['message']}"
    except KeyError:  # a very old peer has sent too little to answer the questions
        answers, title_text, severity, subtitle = [], "", CAUTION, ""
    remedies = todo.remedies(cluster)
    return {
        "title": title_text,
        "told": subtitle,
        "look": severity,
        "answers": answers,
        "remedies": remedies,
        "todo": remedies[0] if remedies else None,
        "tolerance": _tolerance_of(cluster),
        "advice": todo.advice_lines(cluster, remedies, paused=False, hangs=hangs),
    }


def _refused_writes(cluster: ClusterFacts, hangs: Sequence[Reason], reported: Refused | None) -> Refused:
    """Which writes to show as refused: none, unless a full, read-only or hanging disk can be named as the cause."""
    if not unwritable_peers(cluster):
        return reported if hangs and reported else "none"
    if reported:
        return reported
    spare = cluster["machines"]["tolerates_writing"] if is_by_machine(cluster) else spare_for_writes(cluster)
    return "all" if spare < 0 else "none"


def as_drill(cluster: Cluster, paused_workers: Collection[str]) -> Cluster:
    """Say that the cluster is a drill, a test restore. Its advice names each paused worker, because resuming all of them
    would also send the real cluster's webhooks."""
    summary = cluster["summary"]
    advice = [line for line in summary["advice"] if line != PAUSED]
    advice += [f"{PAUSED} {worker}" for worker in sorted(paused_workers)]  # "...: atoll repair resume NAME"
    return {**cluster, "summary": {**summary, "told": f"{summary['told']} {DRILL}", "advice": advice}}


def with_doubt(cluster: Cluster, overdue: Sequence[str]) -> Cluster:
    """Withdraw a "Yes" to "Can people work?", because the `overdue` machines are needed and do not answer, although
    gossip has not declared them dead yet."""
    summary = cluster["summary"]
    if not summary["answers"] or summary["answers"][0]["look"] != FINE:
        return cluster
    can_work, *others = summary["answers"]
    because = f"{with_verb(overdue)} not answering, and too few others are left"
    doubt: Answer = {
        "question": can_work["question"],
        "answer": "Not known",
        "because": because,
        "look": CAUTION,
    }
    subtitle = as_sentence(cluster, because)
    return {
        **cluster,
        "summary": {**summary, "title": "Requests may fail", "told": subtitle, "answers": [doubt, *others]},
    }


def with_unseen_backup(cluster: Cluster) -> Cluster:
    """Withdraw a "No" to "Is anything lost?", because a backup may yet show that the disks are older than it is."""
    summary = cluster["summary"]
    if not summary["answers"] or summary["answers"][1]["look"] != FINE:
        return cluster
    can_work, is_lost, *others = summary["answers"]
    doubt: Answer = {
        "question": is_lost["question"],
        "answer": "Not known",
        "because": "Atoll checks whether a backup is newer than the disks",
        "look": CAUTION,
    }
    summary = {**summary, "answers": [can_work, doubt, *others]}
    if summary["look"] == FINE:
        summary |= {"title": "Working, while backups are checked after a start", "look": CAUTION}
    return {**cluster, "summary": summary}


def with_doubted_link(cluster: Cluster, ends: tuple[str, str]) -> Cluster:
    """Withdraw an answer that lets something fail, while the link between these two machines or peers is in doubt."""
    summary = cluster["summary"]
    allows_failure = cluster["tolerates"] or (is_by_machine(cluster) and queries.stoppable_machines(cluster))
    if not summary["answers"] or not allows_failure:
        return cluster
    can_work, is_lost, may_fail, *others = summary["answers"]
    doubt: Answer = {
        "question": may_fail["question"],
        "answer": "Not known",
        "because": f"Atoll is checking the link between {names(sorted(ends))}",
        "look": CAUTION,
    }
    answers = [can_work, is_lost, doubt, *others]
    return {**cluster, "summary": {**summary, "answers": answers, "tolerance": tolerance(None)}}


def tolerance(failures: int | None) -> str:
    if failures is None:
        return "how many failures it tolerates is not known"
    return f"tolerates {counted(failures, 'failure') if failures else 'no further failure'} now"


def _tolerance_of(cluster: ClusterFacts) -> str:
    is_any_absent = down_names(cluster) or may_be_starting(cluster)
    peers = None if is_tolerance_unknown(cluster) and not is_any_absent else cluster.get("tolerates")
    if not is_by_machine(cluster) or not peers:
        return tolerance(peers)
    machines = cluster["machines"].get("tolerates", 0)
    less_for_writes = cluster["machines"].get("tolerates_writing", 0) < max(machines, 1)
    when = "for reads" if unwritable_peers(cluster) and less_for_writes else "now"
    if machines:
        return f"tolerates the failure of {counted(machines, 'machine')} {when}"
    if queries.has_shared_disk(cluster):
        return f"tolerates the failure of {counted(peers, 'folder')} {when}, but not of a shared disk"
    needed = one_of(queries.needed_machines(cluster)) or "a machine"
    return f"tolerates the failure of {counted(peers, 'disk')} {when}, but not of {needed}"


def no_tolerance_warning(verdict: str, tolerates: int | None) -> list[Reason]:
    """The warning that no further peer may fail, if it applies."""
    return [texts.no_failures_tolerated()] if tolerates == 0 and verdict != "unavailable" else []
