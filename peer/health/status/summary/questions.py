"""Answers the four questions: whether people can work, whether anything is lost, whether something else may fail, and
when repair is done.

Each function tests its cases from the worst to the best, and the first that applies is the answer. A peer is `whole` if it
is known to have all its copies. The cluster's `redundancy` is `whole` if every object has all its copies.
"""

from typing import Final, NamedTuple

from peer.base.bandwidths import bandwidth_text
from peer.base.reports import records
from peer.base.reports.cluster_status import MAY_BE_LOST
from peer.base.reports.node_status import CAUTION, FINE, URGENT
from peer.base.reports.records import Machines, Severity
from peer.base.words import counted, names, with_verb
from peer.health.status.estimates import rough_share, rounded_duration
from peer.health.status.faults.disks import UnusableDisk
from peer.health.status.faults.services import Restoring
from peer.health.status.faults.tolerance import MirrorComparing
from peer.health.status.summary import naming
from peer.health.status.summary.facts import TOO_FEW_CODES, Facts
from peer.health.status.verdict.missing import are_all_removable

NEED_NO_REPAIR: Final = frozenset({"requests_failing", "encryption_key", "tls_certificate"})


class Answer(NamedTuple):
    text: str
    because: str
    severity: Severity
    is_doubt: bool = False
    """Whether one of the `Doubts` has decided it, rather than a fault."""


class Answers(NamedTuple):
    can_work: Answer
    is_lost: Answer
    may_fail: Answer
    repair_done: Answer

    def to_records(self, *, by_machine: bool) -> list[records.Answer]:
        by_question = {
            "Can people work?": self.can_work,
            "Is anything lost?": self.is_lost,
            "May a machine fail?" if by_machine else "May another peer fail?": self.may_fail,
            "When is repair done?": self.repair_done,
        }
        return [
            {"question": question, "answer": answer.text, "because": answer.because, "look": answer.severity}
            for question, answer in by_question.items()
        ]


def answer_all(facts: Facts) -> Answers:
    return Answers(_can_work(facts), _is_lost(facts), _may_fail(facts), _repair_done(facts))


def _doubt(because: str) -> Answer:
    return Answer("Not known", because, CAUTION, is_doubt=True)


# --- Can people work?


def _can_work(facts: Facts) -> Answer:
    if facts.untrusted_peers and not facts.trusted_peers:
        return Answer("No", "clients refuse the certificate", URGENT)
    if facts.is_offline:
        where = " from here" if facts.reason("link_down") else ""
        return Answer("No", f"no file can be reached{where}", URGENT)
    if facts.is_unavailable:
        return Answer("Partly", "some files cannot be reached", URGENT)
    if key := facts.missing_key:
        return Answer("No" if key.case == "all_files" else "Partly", key.message, URGENT)
    if cut_off := facts.reason("cut_off"):
        return Answer("Partly", cut_off.message, URGENT)
    if facts.failing_writes != "none":
        return _writes_fail(facts)
    if failing := [reason.node for reason in facts.reasons if reason.code == "requests_failing"]:
        culprits = names(naming.machines(facts.cluster, failing))
        return Answer("Partly", f"requests keep failing because of {culprits}", URGENT)
    if restore := facts.unfinished_restore:
        return Answer("Partly", restore.message, CAUTION)
    if facts.untrusted_peers:
        trusted = names(naming.machines(facts.cluster, facts.trusted_peers))
        return Answer("Partly", f"clients accept only the certificate of {trusted}", CAUTION)
    if overdue := facts.doubts.overdue:
        return _doubt(f"{with_verb(overdue)} not answering, and too few others are left")
    return Answer("Yes", "files can be read and written", FINE)


def _writes_fail(facts: Facts) -> Answer:
    if facts.hanging_peers:
        return Answer("Partly", f"writes wait for {_hanging_disks(facts)}, and reads may, too", URGENT)
    if facts.failing_writes == "all":
        return Answer("Read only", _disks_take(facts, "no writes"), URGENT)
    if facts.failing_writes == "partitions":
        return Answer("Partly", f"some files cannot be written: {_disks_take(facts, 'no writes')}", URGENT)
    return Answer("Partly", f"large files may be refused: {_disks_take(facts, 'only small ones')}", URGENT)


def _hanging_disks(facts: Facts) -> str:
    return names(naming.disks(facts.cluster, facts.hanging_peers))


def _disks_take(facts: Facts, what: str) -> str:
    """As in "/mnt/disk2 on nas-1 takes no writes", for the disks that are full or read-only."""
    return f"{with_verb(facts.unwritable_disks, 'takes', 'take')} {what}"


# --- Is anything lost?


def _is_lost(facts: Facts) -> Answer:
    if answer := _signs_of_loss(facts):
        return answer
    if because := _why_losses_are_unknown(facts):
        return Answer("Not known", because, CAUTION)
    if facts.doubts.is_backup_unchecked:
        return _doubt("Atoll checks whether a backup is newer than the disks")
    return Answer("No", _state_of_copies(facts), FINE)


def _signs_of_loss(facts: Facts) -> Answer | None:
    if damaged := _damaged_objects(facts):
        return Answer("Perhaps" if facts.is_rechecking else "Yes", damaged, URGENT)
    if facts.reason("chunks_missing"):
        return Answer("Perhaps", "some data is on no disk that answers", URGENT)
    if isinstance(facts.unfinished_restore, Restoring):
        return Answer("Not known", "until the restore has finished", CAUTION)
    if facts.unfinished_restore:
        return Answer("Perhaps", "some files or accounts may be only in the backup", URGENT)
    if facts.has_reason_with_case("diverged"):
        return Answer(
            "Perhaps", "a disk that does not join again may have files that the cluster lacks", URGENT
        )
    if "backup_held" in facts.warning_codes:
        return Answer("Perhaps", "a held backup may have files that the cluster lacks", CAUTION)
    if any(note.get("case") == MAY_BE_LOST for note in facts.cluster.get("notes", [])):
        return Answer("Perhaps", "some files may be only in a database from before a forced ring", CAUTION)
    return None


def _why_losses_are_unknown(facts: Facts) -> str:
    """Peers that are down lose nothing as long as there is a majority. Without one, a write may have reached only them."""
    if facts.is_unavailable:
        return "some data may be only on disks that do not answer"
    if any(
        isinstance(fault, UnusableDisk) and fault.node and fault.has_older_database for fault in facts.reasons
    ):
        return "the other disks may be as old as that database"
    if facts.is_checking_for_losses:
        return "Atoll checks whether all files are complete"
    if facts.has_reason_with_case(MAY_BE_LOST):
        return "Atoll looks for good copies of the damaged data"
    if facts.missing_key and not facts.missing_key.holders:
        return "nothing is, if you still have the master key"
    if facts.is_tolerance_unknown and facts.down:
        return "some fragments may be only on disks that do not answer"
    return ""


def _state_of_copies(facts: Facts) -> str:
    redundancy = facts.cluster["redundancy"]
    if facts.has_fragments or not redundancy["lacking"]:
        return "all files can be read"
    files = f"{rough_share(redundancy['lacking'], redundancy['objects'])} files"
    if redundancy.get("moving"):
        return f"{files} are being moved, and keep their old copies meanwhile"
    if gaps := redundancy.get("besides_moving"):
        return f"{files} are being moved; {gaps}"
    if _are_two_of_three_copies_left(facts):
        return f"{files} have two of their three copies"
    return f"{files} have a copy missing, but can be read"


def _are_two_of_three_copies_left(facts: Facts) -> bool:
    """They are, if only one peer or one dead machine lacks any."""
    if facts.cluster["replicas"] != 3 or facts.reason("too_few_peers"):
        return False
    incomplete = [node["name"] for node in facts.nodes if not node["whole"]]
    places = naming.places(facts.cluster, incomplete)  # a machine's name stands for all its peers
    # A machine counts only if it is down, and so heads the list of what is down.
    return len(incomplete) == 1 or (len(places) == 1 and places == facts.down[:1])


def _damaged_objects(facts: Facts) -> str:
    losses = facts.cluster["losses"]
    if not (count := losses["objects"]):
        return ""
    text = f"{counted(count, 'object')} {'may be damaged' if facts.is_rechecking else 'cannot be read'}"
    if first := losses.get("first"):
        text += f": {first['bucket']}/{first['key']}" + (f" and {count - 1:,} more" if count > 1 else "")
    return text


# --- May a machine, or another peer, fail?


def _may_fail(facts: Facts) -> Answer:
    if ends := _doubted_link(facts):
        return _doubt(f"Atoll is checking the link between {names(sorted(ends))}")
    if facts.missing_key and not _may_fail_despite_missing_key(facts):
        return Answer("Not now", "the master key is missing", URGENT)
    if facts.untrusted_peers and len(naming.machines(facts.cluster, facts.trusted_peers)) < 2:
        return Answer("Not now", "clients would find no valid certificate", URGENT)
    # While fragments may be out of place, the number of tolerated failures is unknown. A warning or an outage still
    # makes the answer a definite no, which the functions below give.
    is_warned = facts.warning_codes & {"no_failures_tolerated", "no_machine_may_fail"}
    if facts.is_tolerance_unknown and not (is_warned or facts.is_unavailable):
        if facts.reason("fragments_moving"):
            return Answer("Not known", "until all fragments are in their places", CAUTION)
        return Answer("Not known", "until Atoll has compared the fragments", CAUTION)
    if facts.is_by_machine:
        return _may_machine_fail(facts, facts.cluster["machines"])
    return _may_peer_fail(facts)


def _doubted_link(facts: Facts) -> tuple[str, str] | None:
    """The ends of a link that is in doubt. It matters only if something could fail otherwise."""
    return facts.doubts.link if facts.cluster["tolerates"] or facts.stoppable_machines else None


def _may_fail_despite_missing_key(facts: Facts) -> bool:
    if facts.is_by_machine:
        return bool(
            facts.cluster["machines"]["tolerates"]
        )  # that number already leaves one machine with the key
    return not facts.reason("encryption_key")  # as long as some peer has the key, the fault is a mere warning


def _yes(facts: Facts, failures: int, remark: str = "") -> Answer:
    because = (
        "enough copies would be left"
        if facts.reason("requests_failing")
        else "reads and writes would continue"
    )
    return Answer(f"Yes, {'one' if failures == 1 else failures}", because + remark, FINE)


def _may_peer_fail(facts: Facts) -> Answer:
    tolerates, nodes = facts.cluster["tolerates"], facts.nodes
    if tolerates > 0 and facts.unwritable_peers:
        tolerates = min(tolerates, _spare_peers_for_writes(facts))
        if tolerates <= 0:
            return Answer("No, writes would fail", _disks_take(facts, "no writes"), CAUTION)
    if tolerates > 0:
        share_machine = len(nodes) > 1 and len({node["zone"] or node["name"] for node in nodes}) == 1
        return _yes(facts, tolerates, "; but all peers are on one machine" if share_machine else "")
    if len(nodes) == 1:
        return Answer("No", "there is only one peer", CAUTION)
    return Answer("Not now", "some data would be unavailable", URGENT)


def _spare_peers_for_writes(facts: Facts) -> int:
    """How many more peers may fail while all writes still succeed; negative if some may fail already.

    A write needs a majority of its owners. This assumes the worst case, in which one partition has all the owners that
    are down or unwritable. With too few peers, a partition has fewer owners than `replicas`.
    """
    owners = {node["name"] for node in facts.nodes if node["ring"] != "drained"}
    failed = owners.intersection((*facts.unwritable_peers, *facts.down))
    return (min(facts.cluster["replicas"], len(owners)) - 1) // 2 - len(failed)


def _may_machine_fail(facts: Facts, machines: Machines) -> Answer:
    """The answer is yes only if that holds for every machine."""
    spare_for_reads = machines["tolerates"]  # a number of machines
    spare_for_both = min(spare_for_reads, machines["tolerates_writing"])
    if spare_for_both > 0 and all(machine["may_fail"] for machine in machines["each"]):
        return _yes(facts, spare_for_both)
    if spare_for_reads:
        return Answer("No, writes would fail", _disks_take(facts, "no writes"), CAUTION)
    if facts.is_unavailable:
        return Answer("No", "some data is unavailable already", URGENT)
    owners = [node for node in facts.nodes if node["partitions"]]
    owning_machines = len({node["zone"] for node in owners})
    stoppable = naming.one_of(facts.stoppable_machines)
    remark = f"; only {stoppable} may be stopped" if stoppable else ""
    if link_down := facts.reason("link_down"):
        return Answer("Not now", f"{link_down.message}{remark}", URGENT)
    spare_disks = facts.cluster["tolerates"]
    if spare_disks and all(node["whole"] for node in owners):
        return _only_a_disk_may_fail(facts, spare_disks, owning_machines)
    if min(facts.cluster["replicas"], len(owners)) < 3:
        because_by_disk_count = {
            1: "only one disk is in use",
            2: f"both {'machines' if owning_machines == 2 else 'disks'} are needed to answer",
        }
        return Answer("No", because_by_disk_count.get(len(owners), "that needs three replicas"), CAUTION)
    if owning_machines == 1:
        return Answer("No", "there is only one machine, and no further disk may fail now", URGENT)
    return Answer("Not now", f"some data would be unavailable{remark}", URGENT)


def _only_a_disk_may_fail(facts: Facts, spare_disks: int, owning_machines: int) -> Answer:
    stoppable = naming.one_of(facts.stoppable_machines)
    if facts.has_shared_disk:
        return Answer(f"Only {stoppable}" if stoppable else "No", "several folders share a disk", CAUTION)
    if owning_machines == 1:
        because = "there is only one machine"
    elif owning_machines > 1 and facts.has_fragments and not facts.cluster["redundancy"]["whole"]:
        because = "fragments are missing"
    else:
        because = f"{pieces_text(facts)} share a machine"
    disks = f"{spare_disks} disks" if spare_disks > 1 else "a disk"
    is_writable = not facts.unwritable_peers
    if needed := facts.needed_machines:
        spare = f"{disks} or {stoppable}" if is_writable else stoppable
        return Answer(f"Not {names(needed)}", f"{because}; {spare} may fail", CAUTION)
    return Answer(f"No, but {disks} may" if is_writable else "No", because, CAUTION)


def tolerance_text(facts: Facts) -> str:
    """What may fail, as a phrase that follows the verdict: "healthy: tolerates 1 failure now"."""
    is_any_absent = facts.down or facts.may_be_starting
    if _doubted_link(facts) or (facts.is_tolerance_unknown and not is_any_absent):
        return "how many failures it tolerates is not known"
    if not (peers := facts.cluster["tolerates"]):
        return "tolerates no further failure now"
    if not facts.is_by_machine:
        return f"tolerates {counted(peers, 'failure')} now"
    machines = facts.cluster["machines"]["tolerates"]
    is_less_for_writes = facts.cluster["machines"]["tolerates_writing"] < max(machines, 1)
    when = "for reads" if facts.unwritable_peers and is_less_for_writes else "now"
    if machines:
        return f"tolerates the failure of {counted(machines, 'machine')} {when}"
    if facts.has_shared_disk:
        return f"tolerates the failure of {counted(peers, 'folder')} {when}, but not of a shared disk"
    needed = naming.one_of(facts.needed_machines) or "a machine"
    return f"tolerates the failure of {counted(peers, 'disk')} {when}, but not of {needed}"


# --- When is repair done?


def _repair_done(facts: Facts) -> Answer:
    redundancy = facts.cluster["redundancy"]
    if redundancy["whole"] and not facts.unfinished_restore and facts.reason_codes <= NEED_NO_REPAIR:
        if any(isinstance(warning, MirrorComparing) for warning in facts.warnings):
            return Answer("Not yet", "Atoll is comparing the copies", CAUTION)
        return Answer("Not needed", "nothing waits for repair", FINE)
    if obstacle := _obstacle_to_repair(facts):
        return Answer("Not yet", f"when {obstacle}", CAUTION)
    limit = redundancy.get("bytes_per_s")
    throttled = f"; repair is throttled to {bandwidth_text(limit)}" if limit else ""
    if redundancy["left_s"] is not None:
        return Answer(f"In {rounded_duration(redundancy['left_s'])}", repair_text(facts) + throttled, CAUTION)
    if event := _awaited_event(facts, throttled):
        return Answer("Not yet", f"when {event}", CAUTION)
    if limit:
        return Answer("Not yet", repair_text(facts) + throttled, CAUTION)
    return Answer("Not yet", "Atoll is comparing the copies", CAUTION)


def _obstacle_to_repair(facts: Facts) -> str:
    """What must happen before repair can finish, whatever its estimated time says; "" if nothing."""
    if facts.is_rechecking:
        return "Atoll has checked the damaged objects again"
    if facts.cluster["losses"]["objects"]:
        return "the damaged objects are restored, replaced or deleted"
    if facts.reason("link_down"):
        return "the network is repaired"
    if restore := facts.unfinished_restore:
        return (
            "the restore has finished" if isinstance(restore, Restoring) else "you have repeated the restore"
        )
    # Peers that are down need not return: they may be removed, which has an estimated time. See `_awaited_event`.
    if facts.down:
        return ""
    if facts.hanging_peers:
        are_leaving = set(facts.hanging_peers) <= set(facts.leaving)
        return f"{_hanging_disks(facts)} {'has left' if are_leaving else 'answers again'}"
    if facts.unwritable_peers and not (facts.leaving or facts.joining):
        return f"{with_verb(facts.unwritable_disks)} writable again, or replaced"
    return ""


def _awaited_event(facts: Facts, throttled: str) -> str:
    """What ends a repair that has no estimated time; "" if that is not known."""
    if facts.down:
        if facts.is_unavailable:
            return f"{with_verb(facts.down)} back"
        if are_all_removable(facts.reasons):
            return f"{with_verb(facts.down)} back, replaced or removed"
        return f"{with_verb(facts.down)} back or replaced"
    for peers, verb in ((facts.leaving, "left"), (facts.joining, "joined")):
        if peers:
            return f"{with_verb(naming.disks(facts.cluster, peers), 'has', 'have')} {verb}{throttled}"
    if facts.reason_codes & TOO_FEW_CODES:
        unusable = [str(reason.disk) for reason in facts.reasons if isinstance(reason, UnusableDisk)]
        return f"{with_verb(unusable)} back or replaced" if unusable else "there are more disks"
    return f"all fragments are in their places{throttled}" if facts.reason("fragments_moving") else ""


# --- phrases that the title uses, too


def pieces_text(facts: Facts) -> str:
    return "copies or fragments" if facts.has_fragments else "copies"


def repair_text(facts: Facts) -> str:
    if facts.is_only_moving:
        return "data is being moved"
    if {reason.case for reason in facts.reasons} == {"starting"}:
        return "copies are compared after a start"
    return "data is being moved or recoded" if facts.has_fragments else "copies are being made"
