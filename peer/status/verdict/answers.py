"""The state of the cluster in plain words: a title, four questions with their answers, and what to do.

It is part of the answer to `GET /v1/cluster`, so the command line, the terminal UI and the console show the same words. It
never claims more health than the verdict. Pure: clients use it for the answers of older peers.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final, Literal, cast

from peer.base.bandwidths import bandwidth_text
from peer.base.remedies import COMPARING, REMEDIES, remedy
from peer.base.words import counted, names, with_verb
from peer.status import node_status
from peer.status.node_status import ACT, FINE, MIND
from peer.status.verdict.causes import Cause, causes, disks, hosts, places

if TYPE_CHECKING:
    from peer.reports.records import (
        Answer,
        Cluster,
        ClusterFacts,
        Look,
        Machines,
        Node,
        Reason,
        Remedy,
        Summary,
    )

CALLED_AT: Final = "; its last known address is"
"""Precedes the address of a missing peer, at the end of its reason."""
NO_FILE: Final = "no file can be read or written"
NO_ENCRYPTED_FILE: Final = "encrypted buckets cannot be read or written"
"""One of these ends the reason about a master key that no peer has."""
PAUSED: Final = "Repair is paused: atoll repair resume"
DRILL: Final = "This is a drill: it gets none of the real cluster's later changes, and sends no alerts, mails or webhooks."
BY_ITSELF: Final = "Wait. Atoll repairs this by itself."
MOVING: Final = frozenset(
    {"ring_changing", "chunks_moving", "catching_up", "changes_missed", "hints_dropped", "fragments_moving"}
)
"""Health codes of a cluster that is repairing or moving data by itself."""
RESTORES: Final[dict[str, tuple[str, Look]]] = {
    "restoring": ("Restoring from a backup", MIND),
    "restore_stopped": ("Not all is restored", ACT),
}
"""The titles for an unfinished restore, by health code."""
TOO_FEW: Final = frozenset({"too_few_peers", "seats_vacant"})
OF_DISKS: Final = tuple(node_status.DISK_CODES.values())
OF_MARGINS: Final = TOO_FEW | {"no_machine_may_fail", "no_failures_tolerated"}
NEED_A_MAJORITY: Final = OF_MARGINS | {
    "objects_damaged",
    "rolled_back",
    "leaving",
    "backup_failing",
    "backup_held",
    "backup_late",
    "not_ready",
}
OF_DATA: Final = frozenset({"no_quorum", "fragments_unreadable", "cut_off", "objects_damaged"})
NO_CAUSES: Final = MOVING | OF_MARGINS | OF_DATA | {*RESTORES, "leaving", "copies_waiting"}
"""Codes that follow from a fault, or have a title of their own."""
NO_WRITES: Final = frozenset({"full", "read-only"})
"""Gossip flags of peers that take no new data."""

Refused = Literal["none", "chunks", "partitions", "all"]
"""Which writes full or read-only disks make fail: "chunks" spares small objects, "partitions" hits only some keys."""


def judged(
    facts: ClusterFacts,
    *,
    paused: bool = False,
    hanging: Collection[str] = (),
    limit: str = "",
    refused: Refused | None = None,
) -> Cluster:
    """The overview with every judgement. Those that it has already are kept, so only an older peer's gaps are filled.
    `paused`: whether an operator has paused a worker. `hanging`: the peers whose disk does not answer at all.
    `limit`: that of `spread.for_good`. Without `refused`, the worst case is assumed."""
    warnings = facts.get("warnings", [])
    if not _unknown(facts) and "no_failures_tolerated" not in _codes(warnings):
        warnings = warnings + intolerant(facts["verdict"], facts.get("tolerates"))
    cluster: ClusterFacts = {
        **facts,
        "warnings": warnings,
        "nodes": list(map(node_status.with_standing, facts["nodes"])),
    }
    sent = cast("Summary", facts.get("summary", {}))
    hangs = [one for one in warnings if one["code"] == "disk_slow" and one.get("node") in hanging]
    made = answers_of(cluster, hangs, refused)
    if limit:
        made["told"] += f" {limit.capitalize()}."
    made["advice"] = _advice(cluster, sent.get("remedies", made["remedies"]), paused, hangs)
    return cast("Cluster", {**cluster, "summary": made | sent})


def of_drill(cluster: Cluster, paused: Collection[str]) -> Cluster:
    """Says that the cluster is a drill. Its advice names the `paused` workers, as resuming all would send the webhooks."""
    summary = cluster["summary"]
    advice = [line for line in summary["advice"] if line != PAUSED]
    advice += [f"{PAUSED} {worker}" for worker in sorted(paused)]
    return {**cluster, "summary": {**summary, "told": f"{summary['told']} {DRILL}", "advice": advice}}


def in_doubt(cluster: Cluster, overdue: Sequence[str]) -> Cluster:
    """Withdraws a "Yes" to "Can people work?": the `overdue` machines are needed, but not yet known to be down."""
    summary = cluster["summary"]
    if not summary["answers"] or summary["answers"][0]["look"] != FINE:
        return cluster
    work, *others = summary["answers"]
    why = f"{with_verb(overdue)} not answering, and too few others are left"
    answers = [_answer(work["question"], "Not known", why, MIND), *others]
    told = _sentence(cluster, why)
    return {**cluster, "summary": {**summary, "title": "Requests may fail", "told": told, "answers": answers}}


def answers_of(
    cluster: ClusterFacts, hangs: Sequence[Reason] = (), refused: Refused | None = None
) -> Summary:
    """`hangs`: the warnings about disks that do not answer. No copy is made on them."""
    try:
        if _stuck(cluster):
            refused = refused or _worst_refused(cluster)
        elif not (hangs and refused):
            refused = "none"
        answers = [_work(cluster, refused, hangs), _lost(cluster), _may_fail(cluster), _whole(cluster, hangs)]
        title, look = _title(cluster, answers[0]["look"], hangs, refused)
        told = _subtitle(cluster, title, answers[0]["because"], hangs)
        if "coding" in cluster and answers[0]["look"] != ACT:
            told = f"{told} {cluster['coding']['message']}"
    except KeyError:  # a client was sent too little to answer the questions
        answers, title, look, told = [], "", MIND, ""
    found = _remedies(cluster)
    return {
        "title": title,
        "told": told,
        "look": look,
        "answers": answers,
        "remedies": found,
        "todo": found[0] if found else None,
        "tolerance": _tolerance(cluster),
        "advice": _advice(cluster, found, False, hangs),
    }


def tolerance(failures: int | None) -> str:
    """How many failures a cluster tolerates, in words."""
    if failures is None:
        return "how many failures it tolerates is not known"
    return f"tolerates {counted(failures, 'failure') if failures else 'no further failure'} now"


def _unknown(cluster: ClusterFacts) -> bool:
    """Whether `tolerates` is 0 because it is not known where all fragments are."""
    return "coding" in cluster and cluster["coding"].get("survives_disks") is None


def _codes(reasons: list[Reason]) -> set[str]:
    return {one["code"] for one in reasons}


def _may_fail(cluster: ClusterFacts) -> Answer:
    """The answer about a further failure. While fragments are not counted, only a warning or an outage gives one."""
    found = _machine(cluster, cluster["machines"]) if "machines" in cluster else _another(cluster)
    if _keyless(cluster) and not (
        cluster["machines"]["tolerates"] if "machines" in cluster else not _said(cluster, "encryption_key")
    ):
        return _answer(found["question"], "Not now", "the master key is missing", ACT)
    if (accepted := _accepted(cluster)) is not None and len(accepted) < 2:
        return _answer(found["question"], "Not now", "clients would find no valid certificate", ACT)
    warned = _codes(cluster["warnings"]) & {"no_failures_tolerated", "no_machine_may_fail"}
    if not _unknown(cluster) or cluster["partitions"]["unavailable"] or warned:
        return found
    if "fragments_moving" in _codes(cluster["reasons"]):
        return _answer(found["question"], "Not known", "until all fragments are in their places", MIND)
    return _answer(found["question"], "Not known", "until Atoll has compared the fragments", MIND)


def _tolerance(cluster: ClusterFacts) -> str:
    peers = None if _unknown(cluster) and not _down(cluster) else cluster.get("tolerates")
    if "machines" not in cluster or not peers:
        return tolerance(peers)
    machines = cluster["machines"].get("tolerates", 0)
    fewer = _stuck(cluster) and cluster["machines"].get("tolerates_writing", 0) < max(machines, 1)
    when = "for reads" if fewer else "now"
    if machines:
        return f"tolerates the failure of {counted(machines, 'machine')} {when}"
    return f"tolerates the failure of {counted(peers, 'disk')} {when}, but not of a machine"


def intolerant(verdict: str, tolerates: int | None) -> list[Reason]:
    """The warning that no further peer may fail, if it applies."""
    if tolerates != 0 or verdict == "unavailable":
        return []
    message = "no failure is tolerated now: if one more peer fails, some data cannot be reached"
    return [{"code": "no_failures_tolerated", "message": message}]


def _advice(
    cluster: ClusterFacts, remedies: list[Remedy], paused: bool, hangs: Sequence[Reason]
) -> list[str]:
    lines, codes = list(dict.fromkeys(one["remedy"] for one in remedies)), {one["code"] for one in remedies}
    if "room" in cluster and (for_room := cluster["room"].get("remedy")) and for_room not in lines:
        lines.append(for_room)
    if paused:
        return [*lines, PAUSED]
    if not hangs and cluster["reasons"] and codes.isdisjoint(_codes(cluster["reasons"])):
        needs_you = any(cause.is_serious for cause in causes(cluster, cluster["warnings"]))
        return lines if needs_you else [BY_ITSELF, *lines]
    return lines


def _remedies(cluster: ClusterFacts) -> list[Remedy]:
    """What to do, the most urgent first, and faults that cost copies before mere warnings about disks: one entry for
    each code that has a remedy, and for each remedy that a reason brings along. It has the peers concerned and the first
    message, without the address of a missing peer."""
    alike: dict[tuple[str, str], list[Reason]] = {}
    for reason in (*cluster["reasons"], *cluster["warnings"]):
        if reason["code"] in REMEDIES and not _can_wait(cluster, reason):
            alike.setdefault((reason["code"], reason.get("remedy", "")), []).append(reason)
    order, found = list(REMEDIES), []
    for (code, own), reasons in alike.items():
        first = reasons[0]
        subjects = list(dict.fromkeys(one.get("machine", one["node"]) for one in reasons if "node" in one))
        entry: Remedy = {
            "code": code,
            "nodes": list(dict.fromkeys(one["node"] for one in reasons if "node" in one)),
            "why": first["message"].partition(CALLED_AT)[0],
            "remedy": own or _remedy(cluster, code, subjects),
        }
        if "steps" in first:
            entry["steps"] = first["steps"]
        if first.get("removable"):
            entry["removable"] = True
        spare = code in OF_DISKS and first not in cluster["reasons"]
        rank = order.index("no_machine_may_fail") - 0.5 if spare else order.index(code)
        found.append((rank, entry | {"machine": first["machine"]} if "machine" in first else entry))
    distinct: dict[object, Remedy] = {}
    for _, entry in sorted(found, key=lambda one: one[0]):
        kept = distinct.setdefault(entry["remedy"] if "steps" in entry else len(distinct), entry)
        kept["nodes"] = list(dict.fromkeys(kept["nodes"] + entry["nodes"]))
    return list(distinct.values())


def _can_wait(cluster: ClusterFacts, reason: Reason) -> bool:
    """Whether its remedy follows from the steps of another reason, or cannot be done before them."""
    advised = {one["code"] for one in (*cluster["reasons"], *cluster["warnings"]) if "steps" in one}
    code = reason["code"]
    if advised & {"no_quorum", "fragments_unreadable"}:
        deletes = code == "disk_full" and "steps" not in reason
        return deletes or code in NEED_A_MAJORITY or (code in OF_DISKS and "node" not in reason)
    if code == "backup_held":  # it is not known yet what is to be restored
        return "losses" in cluster and cluster["losses"]["checking"]
    awaits = code == "backup_failing" and "steps" in reason and reason["steps"][0]["do"] in ("wait", "start")
    return (awaits or code in OF_MARGINS) and not advised.isdisjoint(
        ("peer_down", "disk_read_only", "disk_slow", "encryption_key", *OF_DISKS)
    )


def _remedy(cluster: ClusterFacts, code: str, peers: list[str]) -> str:
    """The remedy for a health code. It is that of REMEDIES, unless that would tell to start peers that may be running."""
    if code == "peer_down" and _may_be_starting(cluster):
        return f"Wait if {with_verb(peers)} starting; otherwise start {'it' if len(peers) == 1 else 'them'}."
    if code == "no_failures_tolerated" and _said(cluster, "link_down"):
        return "Repair the network before you stop anything."
    if code == "no_failures_tolerated" and "machines" in cluster:
        if may := _stoppable(cluster):
            return f"Until all copies are there again, only {may} may be stopped."
        return "Stop nothing else until all copies are there again."
    if code == "no_failures_tolerated" and not _down(cluster):
        owners = sum(node.get("ring") != "drained" for node in cluster["nodes"])
        if min(cluster.get("replicas", owners), owners) < 3:
            return "Do not stop any peer. To tolerate a failure, the cluster needs 3 peers and 3 replicas."
        return "Do not stop any peer until all have caught up."
    of_disks = code.startswith("disk_") or code in ("silent", "database_damaged")
    return remedy(code, (disks if of_disks else hosts)(cluster, peers))


def _may_be_starting(cluster: ClusterFacts) -> bool:
    """Whether members are missing, and gossip has heard of none of them. That is so just after a peer has joined."""
    missing = [node for node in cluster["nodes"] if _is_down(node)]
    return bool(missing) and all(
        node["state"] == "unknown" and not node_status.has_unusable_disk(node) for node in missing
    )


def _down_word(cluster: ClusterFacts) -> str:
    """What is known about the members that are not living: "down", or "starting or down"."""
    return "starting or down" if _may_be_starting(cluster) else "down"


def _down(cluster: ClusterFacts) -> list[str]:
    return list(_silences(cluster))


def _silences(cluster: ClusterFacts) -> dict[str, float | None]:
    """The dead machines, then the other members that are down, by their disk or their name; each with the seconds
    since it was heard. Without a majority, suspects that do not answer count, as they do for the verdict."""
    dead, out = _dead_machines(cluster), cluster.get("verdict") == "unavailable"
    found: dict[str, float | None] = dict.fromkeys(dead)
    for node in cluster["nodes"]:
        if _is_down(node) or (out and node["state"] == "suspect" and not node.get("whole")):
            name = f"{node['disk']['path']} on {node['zone']}" if "disk" in node else node["name"]
            name = node["zone"] if node.get("zone") in dead else name
            found[name] = min(filter(None, (found.get(name), node.get("last_heard_s"))), default=None)
    return found


def removable(reasons: list[Reason]) -> bool:
    """Whether the cluster can go on without each peer or machine that is down."""
    return all(
        one.get("removable") for one in reasons if one["code"] in ("peer_down", "rolled_back", *OF_DISKS)
    )


def _is_down(node: Node) -> bool:
    return node_status.with_standing(node)["standing"]["down"]


def _dead_machines(cluster: ClusterFacts) -> list[str]:
    return (
        [one["name"] for one in cluster["machines"]["each"] if one["down"]] if "machines" in cluster else []
    )


def _how_many_down(cluster: ClusterFacts) -> str:
    """Such as "one machine and 2 disks"."""
    machines = len(_dead_machines(cluster))
    counts = {
        "machine": machines,
        "disk" if "machines" in cluster else "peer": len(_down(cluster)) - machines,
    }
    return " and ".join(
        f"one {noun}" if many == 1 else f"{many} {noun}s" for noun, many in counts.items() if many
    )


def _stuck(cluster: ClusterFacts) -> list[str]:
    """The names of the peers whose disk is full or read-only, by their gossip flags."""
    return [node["name"] for node in cluster["nodes"] if NO_WRITES.intersection(node["flags"])]


def _no_writes(cluster: ClusterFacts) -> str:
    return f"{with_verb(disks(cluster, _stuck(cluster)), 'takes', 'take')} no writes"


def _failing(cluster: ClusterFacts) -> list[Reason]:
    """The reasons that say that requests keep failing."""
    return [reason for reason in cluster["reasons"] if reason["code"] == "requests_failing"]


def _keyless(cluster: ClusterFacts) -> str:
    """The first message about a missing master key that some bucket needs; "" if there is none."""
    conditions = (*cluster["reasons"], *cluster.get("warnings", []))
    return next(
        (one["message"] for one in conditions if one["code"] == "encryption_key" and "steps" in one), ""
    )


def _accepted(cluster: ClusterFacts) -> list[str] | None:
    """The running machines whose certificate clients accept; None if that is all of them."""
    running = [node for node in cluster["nodes"] if not _is_down(node)]
    conditions = (*cluster["reasons"], *cluster.get("warnings", []))
    refused = {one.get("machine", one.get("node", "")) for one in conditions if one.get("refused")}
    valid = [node["name"] for node in running if refused.isdisjoint((node["name"], node.get("zone")))]
    return hosts(cluster, valid) if len(valid) < len(running) else None


def _restore(cluster: ClusterFacts) -> Reason | None:
    return next(
        (one for one in (*cluster["reasons"], *cluster.get("warnings", [])) if one["code"] in RESTORES), None
    )


def _said(cluster: ClusterFacts, code: str) -> str:
    """The message of the first reason with this code; "" if there is none."""
    return next((reason["message"] for reason in cluster["reasons"] if reason["code"] == code), "")


def _spare(cluster: ClusterFacts) -> int:
    """How many more peers may fail while all writes still succeed; below 0 if some writes may fail now. A write needs a
    majority of its owners. The worst case is assumed: one partition has all the owners that are down or take no writes.
    Drained peers own nothing, and with too few other peers a partition has fewer owners than `replicas`."""
    owners = {node["name"] for node in cluster["nodes"] if node["ring"] != "drained"}
    failed = owners.intersection((*_stuck(cluster), *_down(cluster)))
    return int((min(cluster["replicas"], len(owners)) - 1) // 2 - len(failed))


def _title(cluster: ClusterFacts, work: Look, hangs: Sequence[Reason], refused: Refused) -> tuple[str, Look]:
    """The title, and how serious the state is (FINE, MIND or ACT). `work`: how serious the answer to "Can people work?"
    is."""
    down, codes = len(_down(cluster)), _codes(cluster["reasons"])
    if work == ACT:
        return _outage(cluster, refused), ACT
    if "objects_damaged" in codes:
        return "Some data is lost", ACT
    if restore := _restore(cluster):
        return RESTORES[restore["code"]]
    if down and ("machines" not in cluster or _may_be_starting(cluster)) and "peer_down" in codes:
        return f"Working, with {_how_many_down(cluster)} {_down_word(cluster)}", MIND
    if worst := leading(cluster, hangs):
        return f"Working, but {worst[0].words}", MIND
    for field, verb in (("leaving", "leave"), ("joining", "join")):
        if (some := cast("list[str]", cluster.get(field))) and codes <= {*MOVING, *TOO_FEW, "leaving"}:
            state = "Starting" if "too_few_peers" in codes and field == "joining" else "Working"
            return f"{state}, while {with_verb(disks(cluster, some), f'{verb}s', verb)}", MIND
    noun, warned = "disk" if "machines" in cluster else "peer", _codes(cluster["warnings"])
    if codes & TOO_FEW:
        return f"Working, with too few {noun}s", MIND
    if cluster["verdict"] != "healthy":
        return f"Working, while {_being_done(cluster)}", MIND
    if "no_machine_may_fail" in warned:
        return "Working, but no machine may fail", MIND
    few = "machines" in cluster and cluster["replicas"] < 3
    if few and warned - {"copies_waiting"} == {"no_failures_tolerated"}:
        return f"Working, with {'one copy' if cluster['replicas'] == 1 else 'two copies'} of everything", MIND
    if "copies_waiting" in warned:
        return "Working, with too little room for all copies", MIND
    if not warned and "room" in cluster and "remedy" in cluster["room"]:
        filling = [node["name"] for node in cluster["nodes"] if node["standing"]["space"] in (MIND, ACT)]
        return f"Working, but {with_verb(disks(cluster, filling))} filling up", MIND
    return (f"Working, but no {noun} may fail", MIND) if warned else ("All is well", FINE)


def _outage(cluster: ClusterFacts, refused: Refused) -> str:
    if cluster["partitions"]["unavailable"]:
        return "Storage is offline" if _offline(cluster) else "Storage is partly offline"
    if _accepted(cluster) == []:
        return "Clients cannot connect"
    if _keyless(cluster):
        return "Encrypted files cannot be read"
    if refused == "none":
        return "Requests are failing"
    return "Storage is read-only" if refused == "all" else "Some writes fail"


def _offline(cluster: ClusterFacts) -> bool:
    """Whether no partition answers. Those that only lack fragments still serve small objects."""
    partitions = cluster["partitions"]
    no_majority = not _codes(cluster["reasons"]).isdisjoint(("no_quorum", "cut_off"))
    return partitions["unavailable"] == partitions["total"] and no_majority


def _worst_refused(cluster: ClusterFacts) -> Refused:
    spare = cluster["machines"]["tolerates_writing"] if "machines" in cluster else _spare(cluster)
    return "all" if spare < 0 else "none"


def _being_done(cluster: ClusterFacts) -> str:
    return "data is being moved or recoded" if "coding" in cluster else "copies are being made"


def leading(cluster: ClusterFacts, hangs: Sequence[Reason] = ()) -> list[Cause]:
    """The causes for the headline, the worst first. A minor warning gives way to any reason."""
    reasons, warnings = (
        [one for one in some if one["code"] not in NO_CAUSES]
        for some in (cluster["reasons"], cluster["warnings"])
    )
    warnings = [one for one in warnings if one["code"] != "backup_failing" or not _can_wait(cluster, one)]
    serious = [cause for cause in causes(cluster, reasons + warnings, hangs) if cause.is_serious]
    return serious or causes(cluster, reasons if cluster["reasons"] else warnings)


def _subtitle(cluster: ClusterFacts, title: str, work: str, hangs: Sequence[Reason]) -> str:
    """The sentences below the title: the causes that it does not name, and what follows, or else `work`."""
    down, out, worst = _down(cluster), cluster["partitions"]["unavailable"], leading(cluster, hangs)[:3]
    parts = [cause.explanation if cause.words in title else str(cause) for cause in worst]
    codes = _codes(cluster["reasons"])
    if down and codes.isdisjoint(("rolled_back", *OF_DISKS)) and not title.startswith("Working, but"):
        since = [
            f"{name} (for {_span(for_s) if for_s >= 10 else f'{for_s:.0f} s'})" if for_s and out else name
            for name, for_s in _silences(cluster).items()
        ]
        further = [str(cause) for cause in worst["peer_down" in codes :] if cause.is_serious]
        parts = [f"{with_verb(since)} {_down_word(cluster)}", *further]
    if out:
        parts.append(f"too few {_forms(cluster)} are left to answer")
    elif damaged := _said(cluster, "objects_damaged"):
        parts.insert(0, damaged.partition(":")[0])
    elif restore := _restore(cluster):
        parts.insert(0, restore["message"])
    elif down and title.startswith("Working"):
        parts.append(f"clients are served by {_others(cluster)}")
    elif not any(parts):
        parts = [work if worst or cluster["reasons"] else _shape(cluster)]
    return " ".join(_sentence(cluster, part) for part in parts if part)


def _others(cluster: ClusterFacts) -> str:
    down = len(_down(cluster))
    if "machines" in cluster:
        return "the others" if len(_dead_machines(cluster)) == down else "the other disks"
    return "the other one" if (left := len(cluster["nodes"]) - down) == 1 else f"the other {left:,}"


def _shape(cluster: ClusterFacts) -> str:
    """How safe a cluster without a fault is."""
    if cluster["warnings"]:
        return cluster["warnings"][0]["message"]
    alone = "machines" in cluster and len(cluster["machines"]["each"]) == 1
    return cluster["redundancy"]["message"].rstrip(".") + ", all on one machine" * alone


def _sentence(cluster: ClusterFacts, told: str) -> str:
    known = [name for node in cluster["nodes"] for name in (node["name"], node.get("zone")) if name]
    if not any(re.match(rf"{re.escape(name)}\b", told) for name in known):  # a name keeps its case
        told = f"{told[:1].upper()}{told[1:]}"
    return f"{told.rstrip('.')}."


def _forms(cluster: ClusterFacts) -> str:
    return "copies or fragments" if "coding" in cluster else "copies"


def _answer(question: str, answer: str, because: str, look: Look) -> Answer:
    return {"question": question, "answer": answer, "because": because, "look": look}


def _work(cluster: ClusterFacts, refused: Refused, hangs: Sequence[Reason]) -> Answer:
    """The answer to "Can people work?", from the partitions without a majority, the peers that take no writes, and the
    requests that fail."""
    question, accepted = "Can people work?", _accepted(cluster)
    if accepted == []:
        return _answer(question, "No", "clients refuse the certificate", ACT)
    if cluster["partitions"]["unavailable"]:
        answer, files = ("No", "no file can") if _offline(cluster) else ("Partly", "some files cannot")
        return _answer(question, answer, f"{files} be reached", ACT)
    if keyless := _keyless(cluster):
        return _answer(question, "No" if keyless.endswith(NO_FILE) else "Partly", keyless, ACT)
    if cut_off := _said(cluster, "cut_off"):
        return _answer(question, "Partly", cut_off, ACT)
    if hangs and refused != "none":
        which = names(disks(cluster, [one["node"] for one in hangs]))
        return _answer(question, "Partly", f"writes wait for {which}, and reads may, too", ACT)
    if refused == "all":
        return _answer(question, "Read only", _no_writes(cluster), ACT)
    if refused == "partitions":
        return _answer(question, "Partly", f"some files cannot be written: {_no_writes(cluster)}", ACT)
    if refused == "chunks":
        which = with_verb(disks(cluster, _stuck(cluster)), "takes", "take")
        return _answer(question, "Partly", f"large files may be refused: {which} only small ones", ACT)
    if failing := _failing(cluster):
        at = names(hosts(cluster, [reason["node"] for reason in failing]))
        return _answer(question, "Partly", f"requests keep failing because of {at}", ACT)
    if restore := _restore(cluster):
        return _answer(question, "Partly", restore["message"], MIND)
    if accepted:
        return _answer(question, "Partly", f"clients accept only the certificate of {names(accepted)}", MIND)
    return _answer(question, "Yes", "files can be read and written", FINE)


def _lost(cluster: ClusterFacts) -> Answer:
    """The answer about losses: "Yes" if objects are listed as damaged. "Perhaps" if the cluster has the reason
    `chunks_missing` or a held backup. "Not known" if a partition has no majority, because a write may have reached
    only the missing owners. Else "No", even if peers are down."""
    question, redundancy = "Is anything lost?", cluster["redundancy"]
    if damaged := _damaged(cluster):
        return _answer(question, "Yes", damaged, ACT)
    if "chunks_missing" in _codes(cluster["reasons"]):
        return _answer(question, "Perhaps", "some data is on no disk that answers", ACT)
    if "backup_held" in _codes(cluster.get("warnings", [])):
        return _answer(question, "Perhaps", "a held backup may have files that the cluster lacks", MIND)
    if cluster["partitions"]["unavailable"]:
        return _answer(question, "Not known", "some data may be only on disks that do not answer", MIND)
    if "losses" in cluster and cluster["losses"]["checking"]:
        return _answer(question, "Not known", "Atoll checks whether all files are complete", MIND)
    if _keyless(cluster).endswith((NO_FILE, NO_ENCRYPTED_FILE)):
        return _answer(question, "Not known", "nothing is, if you still have the master key", MIND)
    if "coding" in cluster:
        if _unknown(cluster) and _down(cluster):
            return _answer(
                question, "Not known", "some fragments may be only on disks that do not answer", MIND
            )
        return _answer(question, "No", "all files can be read", FINE)
    if lacking := redundancy["lacking"]:
        objects = redundancy["objects"]
        some = "all" if lacking >= objects else f"about {lacking:,} of {objects:,}"
        return _answer(question, "No", f"{some} files have {_copies_left(cluster)}", FINE)
    return _answer(question, "No", "all files can be read", FINE)


def _copies_left(cluster: ClusterFacts) -> str:
    short = [node["name"] for node in cluster["nodes"] if not node.get("whole")]
    one = len(short) == 1 or places(cluster, short) == _down(cluster)[:1]
    if short and one and cluster["replicas"] == 3 and not _said(cluster, "too_few_peers"):
        return "two of their three copies"
    return "a copy missing, but can be read"


def _damaged(cluster: ClusterFacts) -> str:
    """The damaged objects in words; "" if there are none."""
    if "losses" not in cluster or not (count := cluster["losses"]["objects"]):
        return ""
    told = f"{counted(count, 'object')} cannot be read"
    if first := cluster["losses"].get("first"):
        told += f": {first['bucket']}/{first['key']}" + (f" and {count - 1:,} more" if count > 1 else "")
    return told


def _yes(cluster: ClusterFacts, question: str, some: int, but: str = "") -> Answer:
    because = "enough copies would be left" if _failing(cluster) else "reads and writes would continue"
    return _answer(question, f"Yes, {'one' if some == 1 else some}", because + but, FINE)


def _another(cluster: ClusterFacts) -> Answer:
    """The answer to "May another peer fail?". Full and read-only peers count as failed for writes."""
    question, tolerates = "May another peer fail?", cluster.get("tolerates")
    if tolerates is None:
        return _answer(question, "Not known", "the peer does not say", MIND)
    if tolerates > 0 and _stuck(cluster):
        tolerates = min(tolerates, _spare(cluster))
        if tolerates <= 0:
            return _answer(question, "No, writes would fail", _no_writes(cluster), MIND)
    if tolerates > 0:
        together = (
            len(cluster["nodes"]) > len({one.get("zone") or one["name"] for one in cluster["nodes"]}) == 1
        )
        return _yes(cluster, question, tolerates, "; but all peers are on one machine" * together)
    if len(cluster["nodes"]) == 1:
        return _answer(question, "No", "there is only one peer", MIND)
    return _answer(question, "Not now", "some data would be unavailable", ACT)


def _stoppable(cluster: ClusterFacts) -> str:
    each, owning = cluster["machines"]["each"], {one["zone"] for one in cluster["nodes"] if one["partitions"]}
    spared = [one["name"] for one in each if one["may_fail"] and not one["down"] and one["name"] in owning]
    return f"one of {names(spared)}" if spared[1:] else names(spared)


def _machine(cluster: ClusterFacts, machines: Machines) -> Answer:
    """The answer to "May a machine fail?", whichever machine it is."""
    question, each, stuck = "May a machine fail?", machines["each"], _stuck(cluster)
    safe = all(one["may_fail"] for one in each)
    if safe and (some := min(machines["tolerates"], machines["tolerates_writing"])) > 0:
        return _yes(cluster, question, some)
    if machines["tolerates"]:
        return _answer(question, "No, writes would fail", _no_writes(cluster), MIND)
    owners = [node for node in cluster["nodes"] if node["partitions"]]
    owning = {node["zone"] for node in owners}
    may = _stoppable(cluster)
    if cluster["partitions"]["unavailable"]:
        return _answer(question, "No", "some data is unavailable already", ACT)
    only = f"; only {may} may be stopped" if may else ""
    if cut := _said(cluster, "link_down"):
        return _answer(question, "Not now", f"{cut}{only}", ACT)
    if cluster["tolerates"] and all(node["whole"] for node in owners):
        because = "there is only one machine" if len(owning) == 1 else f"{_forms(cluster)} share a machine"
        if len(owning) > 1 and "coding" in cluster and not cluster["redundancy"]["whole"]:
            because = "fragments are missing"
        because += f"; only {may} may fail" if may else ""
        some_disks = f"{cluster['tolerates']} disks" if cluster["tolerates"] > 1 else "a disk"
        return _answer(question, "No" if stuck else f"No, but {some_disks} may", because, MIND)
    if min(cluster["replicas"], len(owners)) < 3:
        few = {
            1: "only one disk is in use",
            2: f"both {'machines' if len(owning) == 2 else 'disks'} are needed to answer",
        }
        return _answer(question, "No", few.get(len(owners), "that needs three replicas"), MIND)
    if len(owning) == 1:
        return _answer(question, "No", "there is only one machine, and no further disk may fail now", ACT)
    return _answer(question, "Not now", f"some data would be unavailable{only}", ACT)


def _whole(cluster: ClusterFacts, hangs: Sequence[Reason]) -> Answer:
    """The answer to "When is repair done?": "Now", the estimated time, or "Not yet" with what the cluster waits for."""
    question, redundancy, down = "When is repair done?", cluster["redundancy"], _down(cluster)
    if redundancy["whole"] and _codes(cluster["reasons"]) <= {
        "requests_failing",
        "encryption_key",
        "tls_certificate",
        *RESTORES,
    }:
        if any(one["message"] == COMPARING for one in cluster["warnings"]):
            return _answer(question, "Not yet", "Atoll is comparing the copies", MIND)
        return _answer(question, "Now", "nothing waits for repair", FINE)
    if _damaged(cluster):
        return _answer(
            question, "Not yet", "when the damaged objects are restored, replaced or deleted", MIND
        )
    if _said(cluster, "link_down"):
        return _answer(question, "Not yet", "when the network is repaired", MIND)
    if not down and hangs:
        which = names(disks(cluster, [one["node"] for one in hangs]))
        leaves = all(one["node"] in cluster.get("leaving", ()) for one in hangs)
        return _answer(question, "Not yet", f"when {which} {'has left' if leaves else 'answers again'}", MIND)
    if not (down or cluster.get("leaving") or cluster.get("joining")) and (
        stuck := disks(cluster, _stuck(cluster))
    ):
        return _answer(question, "Not yet", f"when {with_verb(stuck)} writable again, or replaced", MIND)
    limit = redundancy.get("bytes_per_s")
    throttled = f"; repair is throttled to {bandwidth_text(limit)}" if limit else ""
    if redundancy["left_s"] is not None:
        return _answer(question, f"In {_span(redundancy['left_s'])}", _being_done(cluster) + throttled, MIND)
    if down:
        end = ", replaced or removed" if removable(cluster["reasons"]) else " or replaced"
        end = "" if cluster["partitions"]["unavailable"] else end
        return _answer(question, "Not yet", f"when {with_verb(down)} back{end}", MIND)
    for some, what in ((cluster.get("leaving"), "left"), (cluster.get("joining"), "joined")):
        if some:
            who = with_verb(disks(cluster, some), "has", "have")
            return _answer(question, "Not yet", f"when {who} {what}{throttled}", MIND)
    if TOO_FEW & _codes(cluster["reasons"]):
        if out := [
            one["message"].partition(": ")[0] for one in cluster["reasons"] if one["code"] in OF_DISKS
        ]:
            return _answer(question, "Not yet", f"when {with_verb(out)} back or replaced", MIND)
        return _answer(question, "Not yet", "when there are more disks", MIND)
    if "fragments_moving" in _codes(cluster["reasons"]):
        return _answer(question, "Not yet", f"when all fragments are in their places{throttled}", MIND)
    doing = _being_done(cluster) + throttled if limit else "Atoll is comparing the copies"
    return _answer(question, "Not yet", doing, MIND)


def _span(seconds: float) -> str:
    """A duration in words, rounded so that the shown text seldom changes; at least 10 s."""
    if seconds < 90:
        return f"{max(10, 10 * round(seconds / 10))} s"
    return f"{round(seconds / 60)} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"
