"""Answers the four questions of `atoll status`: whether people can work, whether anything is lost, whether something
else may fail, and when repair is done.

Each function tests its cases from the worst to the best, and the first that applies is the answer. A peer is `whole` if it
is known to have all its copies. The cluster's `redundancy` is `whole` if every object has all its copies.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from peer.base.bandwidths import bandwidth_text
from peer.base.reports.cluster_status import (
    MAY_BE_LOST,
    codes_of,
    is_only_moving,
)
from peer.base.reports.disk_fault import DATABASE_IS_OLDER
from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.words import counted, names, with_verb
from peer.health.status.faults.texts import (
    DIVERGED,
    KEY_LOST_FOR_ALL,
    KEY_LOST_FOR_ENCRYPTED,
    MIRROR_COMPARING,
    STARTING,
    share_text,
)
from peer.health.status.summary import facts
from peer.health.status.summary.causes import (
    disks,
    machine_names,
    one_of,
    places,
    subject_of,
    unwritable_disks,
)
from peer.health.status.summary.facts import Refused

if TYPE_CHECKING:
    from peer.base.reports.records import Answer, ClusterFacts, Machines, Reason, Severity

    Reply = tuple[str, str, Severity]
    """A short answer, the explanation, and how serious it is."""

NEED_NO_REPAIR: Final = frozenset({"requests_failing", "encryption_key", "tls_certificate"})


def answer_all(cluster: ClusterFacts, hangs: Sequence[Reason], refused: Refused) -> list[Answer]:
    may_fail = "May a machine fail?" if facts.is_by_machine(cluster) else "May another peer fail?"
    replies = {
        "Can people work?": _can_work(cluster, refused, hangs),
        "Is anything lost?": _is_lost(cluster),
        may_fail: _may_fail(cluster),
        "When is repair done?": _repair_done(cluster, hangs),
    }
    return [
        {"question": question, "answer": answer, "because": because, "look": severity}
        for question, (answer, because, severity) in replies.items()
    ]


# --- Can people work?


def _can_work(cluster: ClusterFacts, refused: Refused, hangs: Sequence[Reason]) -> Reply:
    trusted, untrusted = facts.split_by_certificate(cluster)  # peers, by whether clients accept them
    if untrusted and not trusted:
        return "No", "clients refuse the certificate", URGENT
    if cluster["partitions"]["unavailable"]:
        if facts.is_offline(cluster):
            where = " from here" if facts.message_of(cluster, "link_down") else ""
            return "No", f"no file can be reached{where}", URGENT
        return "Partly", "some files cannot be reached", URGENT
    if key := facts.missing_key(cluster):
        answer = "No" if key.get("case") == KEY_LOST_FOR_ALL else "Partly"
        return answer, key["message"], URGENT
    if cut_off := facts.message_of(cluster, "cut_off"):
        return "Partly", cut_off, URGENT
    if refused != "none":
        return _writes_fail(cluster, refused, hangs)
    if failing := [reason["node"] for reason in cluster["reasons"] if reason["code"] == "requests_failing"]:
        return "Partly", f"requests keep failing because of {names(machine_names(cluster, failing))}", URGENT
    if restore := facts.unfinished_restore(cluster):
        return "Partly", restore["message"], CAUTION
    if untrusted:
        return (
            "Partly",
            f"clients accept only the certificate of {names(machine_names(cluster, trusted))}",
            CAUTION,
        )
    return "Yes", "files can be read and written", FINE


def _writes_fail(cluster: ClusterFacts, refused: Refused, hangs: Sequence[Reason]) -> Reply:
    if hangs:
        return "Partly", f"writes wait for {_hanging_disks(cluster, hangs)}, and reads may, too", URGENT
    if refused == "all":
        return "Read only", _disks_take(cluster, "no writes"), URGENT
    if refused == "partitions":
        return "Partly", f"some files cannot be written: {_disks_take(cluster, 'no writes')}", URGENT
    return "Partly", f"large files may be refused: {_disks_take(cluster, 'only small ones')}", URGENT


def _hanging_disks(cluster: ClusterFacts, hangs: Sequence[Reason]) -> str:
    return names(disks(cluster, [warning["node"] for warning in hangs]))


def _disks_take(cluster: ClusterFacts, what: str) -> str:
    """As in "/mnt/disk2 on nas-1 takes no writes", for the disks that are full or read-only."""
    return f"{with_verb(unwritable_disks(cluster), 'takes', 'take')} {what}"


# --- Is anything lost?


def _is_lost(cluster: ClusterFacts) -> Reply:
    """Peers that are down lose nothing as long as there is a majority. Without one, a write may have reached only them."""
    redundancy = cluster["redundancy"]
    if damaged := _damaged_objects(cluster):
        return "Perhaps" if facts.is_rechecking(cluster) else "Yes", damaged, URGENT
    if "chunks_missing" in codes_of(cluster["reasons"]):
        return "Perhaps", "some data is on no disk that answers", URGENT
    if restore := facts.unfinished_restore(cluster):
        if restore["code"] == "restoring":
            return "Not known", "until the restore has finished", CAUTION
        return "Perhaps", "some files or accounts may be only in the backup", URGENT
    if any(reason.get("case") == DIVERGED for reason in cluster["reasons"]):
        return "Perhaps", "a disk that does not join again may have files that the cluster lacks", URGENT
    if "backup_held" in codes_of(cluster.get("warnings", [])):
        return "Perhaps", "a held backup may have files that the cluster lacks", CAUTION
    if any(note.get("case") == MAY_BE_LOST for note in cluster.get("notes", [])):
        return "Perhaps", "some files may be only in a database from before a forced ring", CAUTION
    if cluster["partitions"]["unavailable"]:
        return "Not known", "some data may be only on disks that do not answer", CAUTION
    if any(node["disk"].get("problem") == DATABASE_IS_OLDER for node in cluster["nodes"] if "disk" in node):
        return "Not known", "the other disks may be as old as that database", CAUTION
    if "losses" in cluster and cluster["losses"]["checking"]:
        return "Not known", "Atoll checks whether all files are complete", CAUTION
    if any(reason.get("case") == MAY_BE_LOST for reason in cluster["reasons"]):
        return "Not known", "Atoll looks for good copies of the damaged data", CAUTION
    if (key := facts.missing_key(cluster)) and key.get("case") in (KEY_LOST_FOR_ALL, KEY_LOST_FOR_ENCRYPTED):
        return "Not known", "nothing is, if you still have the master key", CAUTION
    if facts.is_tolerance_unknown(cluster) and facts.down_names(cluster):
        return "Not known", "some fragments may be only on disks that do not answer", CAUTION
    if "coding" not in cluster and (lacking := redundancy["lacking"]):
        how_many = share_text(lacking, redundancy["objects"])
        if redundancy.get("moving"):
            return "No", f"{how_many} files are being moved, and keep their old copies meanwhile", FINE
        if gaps := redundancy.get("besides_moving"):
            return "No", f"{how_many} files are being moved; {gaps}", FINE
        return "No", f"{how_many} files have {_copies_left(cluster)}", FINE
    return "No", "all files can be read", FINE


def _copies_left(cluster: ClusterFacts) -> str:
    """Say what is left of the files that lack a copy. Two of three are left if only one peer or machine lacks any."""
    incomplete = [node["name"] for node in cluster["nodes"] if not node.get("whole")]
    is_one_peer = len(incomplete) == 1
    labels = places(cluster, incomplete)  # a machine's name stands for all its peers
    # A machine counts only if it is down, and so heads the list of what is down.
    is_one_dead_machine = len(labels) == 1 and labels == facts.down_names(cluster)[:1]
    usually_three = cluster["replicas"] == 3 and not facts.message_of(cluster, "too_few_peers")
    if usually_three and (is_one_peer or is_one_dead_machine):
        return "two of their three copies"
    return "a copy missing, but can be read"


def _damaged_objects(cluster: ClusterFacts) -> str:
    if "losses" not in cluster or not (count := cluster["losses"]["objects"]):
        return ""
    state = "may be damaged" if facts.is_rechecking(cluster) else "cannot be read"
    text = f"{counted(count, 'object')} {state}"
    if first := cluster["losses"].get("first"):
        text += f": {first['bucket']}/{first['key']}" + (f" and {count - 1:,} more" if count > 1 else "")
    return text


# --- May a machine, or another peer, fail?


def _may_fail(cluster: ClusterFacts) -> Reply:
    if facts.missing_key(cluster) and not _may_fail_despite_missing_key(cluster):
        return "Not now", "the master key is missing", URGENT
    trusted, untrusted = facts.split_by_certificate(cluster)
    if untrusted and len(machine_names(cluster, trusted)) < 2:
        return "Not now", "clients would find no valid certificate", URGENT
    # While fragments may be out of place, the number of tolerated failures is unknown. A warning or an outage still
    # makes the answer a definite no, which the functions below give.
    is_warned = codes_of(cluster["warnings"]) & {"no_failures_tolerated", "no_machine_may_fail"}
    if facts.is_tolerance_unknown(cluster) and not (is_warned or cluster["partitions"]["unavailable"]):
        if "fragments_moving" in codes_of(cluster["reasons"]):
            return "Not known", "until all fragments are in their places", CAUTION
        return "Not known", "until Atoll has compared the fragments", CAUTION
    if facts.is_by_machine(cluster):
        return _may_machine_fail(cluster, cluster["machines"])
    return _may_peer_fail(cluster)


def _may_fail_despite_missing_key(cluster: ClusterFacts) -> bool:
    """Whether a failure may be tolerable although some peers lack the master key."""
    if facts.is_by_machine(cluster):
        return bool(cluster["machines"]["tolerates"])  # that number already leaves one machine with the key
    # `message_of` searches only the reasons. As long as some peer has the key, the fault is a mere warning.
    no_peer_has_key = bool(facts.message_of(cluster, "encryption_key"))
    return not no_peer_has_key


def _yes(cluster: ClusterFacts, failures: int, remark: str = "") -> Reply:
    requests_fail = "requests_failing" in codes_of(cluster["reasons"])
    because = "enough copies would be left" if requests_fail else "reads and writes would continue"
    return f"Yes, {'one' if failures == 1 else failures}", because + remark, FINE


def _may_peer_fail(cluster: ClusterFacts) -> Reply:
    tolerates, nodes = cluster.get("tolerates"), cluster["nodes"]
    if tolerates is None:
        return "Not known", "the peer does not say", CAUTION
    if tolerates > 0 and facts.unwritable_peers(cluster):
        tolerates = min(tolerates, facts.spare_for_writes(cluster))
        if tolerates <= 0:
            return "No, writes would fail", _disks_take(cluster, "no writes"), CAUTION
    if tolerates > 0:
        share_machine = len(nodes) > 1 and len({node.get("zone") or node["name"] for node in nodes}) == 1
        return _yes(cluster, tolerates, "; but all peers are on one machine" if share_machine else "")
    if len(nodes) == 1:
        return "No", "there is only one peer", CAUTION
    return "Not now", "some data would be unavailable", URGENT


def _may_machine_fail(cluster: ClusterFacts, machines: Machines) -> Reply:
    """The answer is yes only if that holds for every machine."""
    spare_for_reads = machines["tolerates"]  # a number of machines
    spare_for_both = min(spare_for_reads, machines["tolerates_writing"])
    if spare_for_both > 0 and all(machine["may_fail"] for machine in machines["each"]):
        return _yes(cluster, spare_for_both)
    if spare_for_reads:
        return "No, writes would fail", _disks_take(cluster, "no writes"), CAUTION
    if cluster["partitions"]["unavailable"]:
        return "No", "some data is unavailable already", URGENT
    owners = [node for node in cluster["nodes"] if node["partitions"]]
    owning_machines = len({node["zone"] for node in owners})
    stoppable = one_of(facts.stoppable_machines(cluster))
    remark = f"; only {stoppable} may be stopped" if stoppable else ""
    if link_down := facts.message_of(cluster, "link_down"):
        return "Not now", f"{link_down}{remark}", URGENT
    spare_disks = cluster["tolerates"]
    if spare_disks and all(node["whole"] for node in owners):
        return _only_a_disk_may_fail(cluster, owning_machines, stoppable)
    if min(cluster["replicas"], len(owners)) < 3:
        because_by_disk_count = {
            1: "only one disk is in use",
            2: f"both {'machines' if owning_machines == 2 else 'disks'} are needed to answer",
        }
        return "No", because_by_disk_count.get(len(owners), "that needs three replicas"), CAUTION
    if owning_machines == 1:
        return "No", "there is only one machine, and no further disk may fail now", URGENT
    return "Not now", f"some data would be unavailable{remark}", URGENT


def _only_a_disk_may_fail(cluster: ClusterFacts, owning_machines: int, stoppable: str) -> Reply:
    if facts.has_shared_disk(cluster):
        return f"Only {stoppable}" if stoppable else "No", "several folders share a disk", CAUTION
    if owning_machines == 1:
        because = "there is only one machine"
    elif owning_machines > 1 and "coding" in cluster and not cluster["redundancy"]["whole"]:
        because = "fragments are missing"
    else:
        because = f"{pieces_text(cluster)} share a machine"
    spare_disks = f"{cluster['tolerates']} disks" if cluster["tolerates"] > 1 else "a disk"
    is_writable = not facts.unwritable_peers(cluster)
    if needed := facts.needed_machines(cluster):
        spare = f"{spare_disks} or {stoppable}" if is_writable else stoppable
        return f"Not {names(needed)}", f"{because}; {spare} may fail", CAUTION
    return f"No, but {spare_disks} may" if is_writable else "No", because, CAUTION


# --- When is repair done?


def _repair_done(cluster: ClusterFacts, hangs: Sequence[Reason]) -> Reply:
    redundancy = cluster["redundancy"]
    is_whole = redundancy["whole"] and not facts.unfinished_restore(cluster)
    if is_whole and codes_of(cluster["reasons"]) <= NEED_NO_REPAIR:
        if any(warning.get("case") == MIRROR_COMPARING for warning in cluster["warnings"]):
            return "Not yet", "Atoll is comparing the copies", CAUTION
        return "Not needed", "nothing waits for repair", FINE
    if obstacle := _obstacle_to_repair(cluster, hangs):
        return "Not yet", f"when {obstacle}", CAUTION
    limit = redundancy.get("bytes_per_s")
    throttled = f"; repair is throttled to {bandwidth_text(limit)}" if limit else ""
    if redundancy["left_s"] is not None:
        return f"In {rounded_duration(redundancy['left_s'])}", repair_text(cluster) + throttled, CAUTION
    if event := _awaited_event(cluster, throttled):
        return "Not yet", f"when {event}", CAUTION
    if limit:
        return "Not yet", repair_text(cluster) + throttled, CAUTION
    return "Not yet", "Atoll is comparing the copies", CAUTION


def _obstacle_to_repair(cluster: ClusterFacts, hangs: Sequence[Reason]) -> str:
    """What must happen before repair can finish, whatever its estimated time says; "" if nothing."""
    if facts.is_rechecking(cluster):
        return "Atoll has checked the damaged objects again"
    if _damaged_objects(cluster):
        return "the damaged objects are restored, replaced or deleted"
    if facts.message_of(cluster, "link_down"):
        return "the network is repaired"
    if restore := facts.unfinished_restore(cluster):
        return (
            "the restore has finished" if restore["code"] == "restoring" else "you have repeated the restore"
        )
    # Peers that are down need not return: they may be removed, which has an estimated time. See `_awaited_event`.
    if facts.down_names(cluster):
        return ""
    if hangs:
        are_leaving = all(warning["node"] in cluster.get("leaving", ()) for warning in hangs)
        return f"{_hanging_disks(cluster, hangs)} {'has left' if are_leaving else 'answers again'}"
    unwritable = unwritable_disks(cluster)
    if unwritable and not (cluster.get("leaving") or cluster.get("joining")):
        return f"{with_verb(unwritable)} writable again, or replaced"
    return ""


def _awaited_event(cluster: ClusterFacts, throttled: str) -> str:
    """What ends a repair that has no estimated time; "" if that is not known."""
    codes = codes_of(cluster["reasons"])
    if down := facts.down_names(cluster):
        if cluster["partitions"]["unavailable"]:
            return f"{with_verb(down)} back"
        return f"{with_verb(down)} back{', replaced or removed' if facts.removable(cluster['reasons']) else ' or replaced'}"
    for peers, verb in ((cluster.get("leaving"), "left"), (cluster.get("joining"), "joined")):
        if peers:
            return f"{with_verb(disks(cluster, peers), 'has', 'have')} {verb}{throttled}"
    if codes & facts.TOO_FEW_CODES:
        unusable = [
            subject_of(reason) for reason in cluster["reasons"] if reason["code"] in facts.UNUSABLE_DISK_CODES
        ]
        return f"{with_verb(unusable)} back or replaced" if unusable else "there are more disks"
    return f"all fragments are in their places{throttled}" if "fragments_moving" in codes else ""


# --- phrases that the title of `atoll status` uses, too


def pieces_text(cluster: ClusterFacts) -> str:
    return "copies or fragments" if "coding" in cluster else "copies"


def repair_text(cluster: ClusterFacts) -> str:
    if is_only_moving(cluster):
        return "data is being moved"
    if {reason.get("case") for reason in cluster["reasons"]} == {STARTING}:
        return "copies are compared after a start"
    return "data is being moved or recoded" if "coding" in cluster else "copies are being made"


def rounded_duration(seconds: float) -> str:
    """Rounded so that the shown text seldom changes; at least 10 s."""
    if seconds < 90:
        return f"{max(10, 10 * round(seconds / 10))} s"
    return f"{round(seconds / 60)} min" if seconds < 5400 else f"{seconds / 3600:.1f} h"
