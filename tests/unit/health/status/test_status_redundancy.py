"""The sentence that says whether every object has all its copies. It never claims more than is known."""

from types import SimpleNamespace
from typing import Any

import pytest

from peer.health.status.members import Snapshot
from peer.health.status.verdict.redundancy import Redundancy
from ring.changes import completed, drained, joined, joint_of, removed
from ring.epoch import Epoch
from ring.levels import READS
from tests.support.replication.world import member, ring_of
from tests.support.status.machines import Machines
from tools.cli.cluster import text
from tui.model import cluster_of, headline, partition_words

THREE = ring_of(*(member(index) for index in range(1, 4)))
FIVE = ring_of(*(member(index) for index in range(1, 6)))
OBJECTS = 20_480  # 80 in each of the 256 partitions


def ids(epoch: Epoch, *numbers: int) -> list[str]:
    return [member(number).id for number in numbers]


def infos(epoch: Epoch, *dead: int, per_partition: int = 80, **more: Any) -> dict[str, dict[str, Any]]:
    """What the living members report. `more` is added to the healing of member 1."""
    told: dict[str, dict[str, Any]] = {}
    for one in epoch.everybody:
        if one.id not in ids(epoch, *dead):
            counted = epoch.table.partitions_of(one.id)
            told[one.id] = {
                "healing": {"objects": counted * per_partition, "counted": counted, "workers": []}
            }
    told[member(1).id]["healing"] |= more
    return told


def judged(
    epoch: Epoch, told: dict[str, Any], dead: tuple[int, ...] = (), behind: tuple[int, ...] = (),
    silent: tuple[int, ...] = (),
) -> Any:  # fmt: skip
    for one in ids(epoch, *behind):
        told[one]["healing"]["behind"] = True
    alive: Any = SimpleNamespace(state="alive", flags=(), format_level=READS)
    views = {one.id: alive for one in epoch.everybody if one.id not in ids(epoch, *dead)}
    return Redundancy(Snapshot(epoch, member(1).id, views, told, views, ids(epoch, *silent), {})).to_map()


def worker(name: str, **facts: Any) -> dict[str, Any]:
    return {"name": name, "state": "busy", "rate": 0.0, "left_s": None} | facts


def test_a_healthy_cluster_reports_that_every_object_has_its_copies() -> None:
    """Goal: a healthy cluster, also an empty one, gets the sentence that every object has its copies."""
    assert judged(THREE, infos(THREE)) == {
        "whole": True,
        "lacking": 0,
        "objects": OBJECTS,
        "left_s": None,
        "message": "Every object has its 3 copies.",
    }
    assert judged(THREE, infos(THREE, per_partition=0))["message"] == "Every object has its 3 copies."


@pytest.mark.parametrize(("epoch", "share"), [(THREE, 1.0), (FIVE, 0.6)])
def test_the_objects_of_a_dead_peer_lack_a_copy_without_a_time_estimate(epoch: Epoch, share: float) -> None:
    """Goal: exactly the objects of a dead peer lack a copy, without an estimate of the time."""
    told = judged(epoch, infos(epoch, 2), dead=(2,))
    assert told["lacking"] == pytest.approx(share * OBJECTS, rel=0.02)
    assert (told["whole"], told["left_s"], told["objects"]) == (False, None, OBJECTS)
    subject = "All" if share == 1 else f"About {100 * told['lacking'] / OBJECTS:.0f} % of the"
    assert told["message"] == f"{subject} objects lack one of their copies until p2 is back."


def test_no_copy_is_lacking_if_a_drained_peer_is_dead() -> None:
    """Goal: if a drained peer is dead no object lacks a copy."""
    final = completed(joint_of(FIVE, drained(FIVE, member(2).id)))
    assert judged(final, infos(final, 2), dead=(2,))["whole"]


def test_the_message_has_no_number_before_objects_are_counted() -> None:
    """Goal: before the objects are counted the sentence has no number."""
    told = infos(THREE, 2)
    for one in told.values():
        one["healing"] |= {"objects": 0, "counted": 0}
    assert (
        judged(THREE, told, dead=(2,))["message"] == "Some objects lack one of their copies until p2 is back."
    )


def test_missing_copies_decrease_while_a_dead_member_is_removed() -> None:
    """Goal: while a dead member is being removed, the number of objects that lack a copy falls as owners merge, and there is
    an estimate of the time left."""
    joint = joint_of(FIVE, removed(FIVE, member(2).id))
    told = judged(joint, infos(joint, 2, merging=16, moving_s=40.2), dead=(2,))
    assert told["message"] == "About 6 % of the objects lack one of their copies; about 40 s left."
    assert (told["whole"], told["left_s"]) == (False, 40.2)
    unbegun = judged(joint, infos(joint, 2), dead=(2,))
    assert unbegun["lacking"] == pytest.approx(0.6 * OBJECTS, rel=0.02), "nobody has begun to merge"


def test_a_joining_member_unknown_to_gossip_does_not_count_as_dead() -> None:
    """Goal: a joining member that gossip does not know yet counts as a new owner to copy to, not as a dead one: the old
    owners have all copies."""
    joint = joint_of(FIVE, joined(FIVE, member(6)))
    told = judged(joint, infos(joint, 6), dead=(6,))
    assert "still to be copied to their new owners" in told["message"]
    assert judged(joint, infos(joint, 2, 6), dead=(2, 6))["message"].endswith("until p2 is back.")


def test_objects_still_to_be_copied_to_new_owners_are_reported() -> None:
    """Goal: while objects are being copied to new owners, during a change of the ring or after it, the sentence says so."""
    joint = joint_of(FIVE, drained(FIVE, member(2).id))
    assert not judged(joint, infos(joint))["whole"]
    told = judged(FIVE, infos(FIVE, fetching=32, moving_s=150.0))
    assert told["message"] == (
        "About 12 % of the objects are still to be copied to their new owners; about 2 min left."
    )


def test_hints_for_a_living_owner_are_not_stated_as_missing_copies() -> None:
    """Goal: hints for a living owner give the time left at its rate, but no share of the objects, since a read may have
    repaired the copy. Hints for a dead one do not count in addition."""
    hints = {member(2).id: 1204, member(3).id: 0}
    told = infos(THREE, hints=hints)
    told[member(2).id]["healing"]["workers"] = [worker("hints", rate=30.0), worker("garbage", left_s=9e9)]
    answer = judged(THREE, told, behind=(2,))
    assert answer["message"] == "p2 may lack copies: 1,204 hints wait; about 40 s left."
    assert (answer["lacking"], answer["left_s"], answer["whole"]) == (0, 40.1, False)
    dead = judged(THREE, infos(THREE, 2, hints=hints), dead=(2,))
    assert dead["lacking"] == OBJECTS


def test_stalled_healing_is_reported_with_its_cause_instead_of_a_time() -> None:
    """Goal: if healing is paused, or the owner's disk is read-only or full, the sentence names that instead of a time."""
    told = infos(THREE, hints={member(2).id: 5})
    told[member(2).id]["healing"]["workers"] = [worker("hints", rate=30.0, state="paused")]
    answer = judged(THREE, told)
    assert answer["message"] == "p2 may lack copies: 5 hints wait; repair is paused on p2."
    assert answer["left_s"] is None
    told[member(2).id] |= {"condition": {"read_only": "Read-only file system"}}
    assert judged(THREE, told)["message"] == (
        "p2 may lack copies: 5 hints wait; the disk of p2 takes no writes."
    )
    told[member(2).id] |= {"condition": {}, "full": "1 MiB free is below the floor of 64 MiB"}
    assert judged(THREE, told)["message"] == "p2 may lack copies: 5 hints wait; the disk of p2 is full."


def test_full_redundancy_is_not_claimed_while_a_peer_is_behind_or_silent() -> None:
    """Goal: if a peer was away or does not answer, the sentence does not claim that all copies exist."""
    told = judged(THREE, infos(THREE), behind=(3,))
    assert (told["whole"], told["message"]) == (
        False,
        "p3 may lack copies, and is comparing with the others.",
    )
    told = judged(THREE, infos(THREE), silent=(3,))
    assert told["message"] == "p3 does not answer, so it is not known which copies exist."
    assert (told["whole"], told["left_s"]) == (False, None)


def test_damaged_chunks_and_dropped_hints_have_their_own_messages() -> None:
    """Goal: damaged chunks and dropped hints each have their own sentence."""
    assert judged(THREE, infos(THREE, damaged=1))["message"] == (
        "1 chunk lacks a good copy; it is fetched from the others."
    )
    dropped = judged(THREE, infos(THREE, dropped_s=1.0))
    assert (
        dropped["message"]
        == "Some objects may lack one of their copies; all peers are comparing their copies."
    )


def test_with_fewer_peers_than_replicas_the_message_asks_for_more() -> None:
    """Goal: with fewer peers than replicas the sentence says that more peers are needed."""
    two = ring_of(member(1), member(2))
    told = judged(two, infos(two))
    assert told["message"] == "Every object has 2 of 3 copies: more peers are needed."
    assert told["lacking"] == OBJECTS and not told["whole"]


@pytest.mark.parametrize("left_s", [None, 12.0])
def test_a_move_is_estimated_without_the_routine_comparisons_that_wait(left_s: float | None) -> None:
    reports = infos(FIVE, fetching=32, moving_s=left_s, workers=[worker("anti-entropy", left_s=230.0)])
    assert judged(FIVE, reports)["left_s"] == left_s


@pytest.mark.parametrize("trouble", ["", "paused", "full", "silent"])
def test_no_time_is_given_for_a_peer_that_cannot_go_on(trouble: str) -> None:
    """Earlier software goes on reporting one. Member 2 only waits for a dead owner to leave the ring."""
    state = "paused" if trouble == "paused" else "busy"
    reports = infos(FIVE, fetching=32, moving_s=12.0, workers=[worker("anti-entropy", state=state)])
    reports[member(1).id]["full"] = trouble == "full"
    reports[member(2).id]["healing"] |= {"fetching": 9, "moving_s": 0.0}
    told = judged(FIVE, reports, silent=(1,) if trouble == "silent" else ())
    assert told["left_s"] == (None if trouble else 12.0)


@pytest.mark.parametrize(
    ("throttled", "used_mb", "moving_s", "left_s"),
    [
        (True, 20, None, 160.0),
        (True, 20, 900.0, 160.0),
        (True, 95, None, None),
        (True, 95, 12.0, 12.0),
        (True, 95, 900.0, None),
        (False, 20, None, None),
        (False, 20, 900.0, 900.0),
    ],
)
def test_a_throttled_rebuild_is_estimated_from_the_bytes_that_it_lacks(
    throttled: bool, used_mb: int, moving_s: float | None, left_s: float | None
) -> None:
    reports = infos(THREE, fetching=200, moving_s=moving_s, bytes_per_s=500_000, throttled=throttled)
    for number, megabytes in enumerate((used_mb, 100, 150), 1):
        reports[member(number).id]["used_bytes"] = megabytes * 10**6
    told = judged(THREE, reports)
    assert (told["left_s"], told.get("bytes_per_s")) == (left_s, 500_000 if throttled else None)


def test_a_few_throttled_hints_are_not_promised_within_seconds() -> None:
    reports = infos(THREE, bytes_per_s=200_000, throttled=True)
    reports[member(2).id]["healing"]["hints"] = {member(1).id: 5}
    assert judged(THREE, reports)["left_s"] is None


def test_a_change_is_a_move_only_if_nothing_suggests_a_missing_copy() -> None:
    def reports(*dead: int, **more: Any) -> dict[str, Any]:
        return infos(FIVE, *dead, fetching=32, relocating=True, **more)

    assert judged(FIVE, reports())["moving"]
    assert "moving" not in judged(FIVE, reports(2), dead=(2,))
    assert "moving" not in judged(FIVE, reports(), behind=(2,))
    for fault in ({"damaged": 1}, {"missing": 1}, {"hints": {member(2).id: 1}}):
        assert "moving" not in judged(FIVE, reports(**fault))
    rebuilding_or_older = reports()
    rebuilding_or_older[member(2).id]["healing"]["fetching"] = 1
    assert "moving" not in judged(FIVE, rebuilding_or_older)


def test_a_join_stays_a_move_while_peers_catch_up_and_other_gaps_are_named() -> None:
    def because(behind: str = "", silent: str = "", dead: str = "", missed: str = "", **more: Any) -> str:
        world = Machines(1, 1, 1, 1)
        world.behind, world.silent, world.dead = {"m4-1", behind}, {silent}, set(dead.split())
        world.healing["m4-1"] = {"fetching": 1 << 16, "relocating": True, "new": True} | more
        hints = {world.member(missed).id: 1} if missed else {}
        world.healing["m1-1"] = {"objects": 10, "counted": 1, "hints": hints}
        return world.told()["summary"]["answers"][1]["because"]

    moved = "all files are being moved"
    assert because() == f"{moved}, and keep their old copies meanwhile"
    assert because(behind="m2-1") == f"{moved}; some may lack a copy, as m2 is catching up"
    assert because(new=False) == f"{moved}; some may lack a copy, as m4 is catching up"
    assert because(silent="m2-1") == f"{moved}; some may lack a copy, as m2 does not answer"
    assert because(missed="m4-1") == because(damaged=1) == f"{moved}; some may lack a copy on m4"
    assert "moved" not in because(dead="m2-1") + because(dead="m4-1") + because(relocating=False)


def test_a_partition_that_three_owners_merge_counts_once() -> None:
    assert judged(FIVE, infos(FIVE, merging=3 * 32))["lacking"] == 32 * 80


@pytest.mark.parametrize(
    ("report", "fault", "word"),
    [
        ({}, "", "moving"),
        ({"objects": 0}, "", "moving"),
        ({"relocating": False}, "", "degraded"),
        ({"damaged": 1}, "", "degraded"),
        *(({}, fault, "degraded") for fault in ("dead", "behind", "silent", "disk", "code", "check")),
    ],
)
def test_only_a_move_without_any_fault_is_headed_moving(
    report: dict[str, Any], fault: str, word: str
) -> None:
    world = Machines(1, 1, 1, 1, code="2+1" if fault == "code" else "")
    world.behind = {"m4-1"}
    world.healing["m4-1"] = {
        "fetching": 9,
        "relocating": True,
        "new": True,
        "objects": 9,
        "counted": 1,
    } | report
    if fault in ("dead", "behind", "silent"):
        getattr(world, fault).add("m2-1")
    cluster = world.told()
    if fault == "disk":
        cluster["reasons"].append({"code": "disk_failed", "message": ""})
    if fault == "check":
        cluster["losses"]["checking"] = True
    assert cluster["verdict"] == "degraded", "scripts wait for the end of a move"
    assert headline(cluster_of(cluster)).startswith(word.upper())
    assert ("moving" in str(partition_words(cluster_of(cluster)))) == (word == "moving")
    assert any(line.startswith(f"{word}: ") for line in text.summary(cluster))
    assert ("degraded" in " ".join(text.everything(cluster))) == (word == "degraded")
    if word == "moving":
        assert cluster["summary"]["title"] == "Working, while data is being moved"


def test_the_files_to_move_are_those_of_the_partitions_that_the_ring_shows_as_pending() -> None:
    reports = infos(FIVE, fetching=8, merging=8)
    reports[member(1).id]["pending"], reports[member(2).id]["pending"] = b"\xff\0", b"\x0f\x0f"
    assert judged(FIVE, reports)["lacking"] == 12 * 80


@pytest.mark.parametrize(("code", "damaged", "is_safe"), [("", 2, True), ("", 3, False), ("2+1", 2, False)])
def test_damage_that_may_affect_every_copy_is_not_called_harmless(
    code: str, damaged: int, is_safe: bool
) -> None:
    world = Machines(1, 1, 1, 1, 1, code=code)
    world.healing.update({f"m{number + 1}-1": {"damaged": 1} for number in range(damaged)})
    summary = str(world.told()["summary"])
    assert ("repairs this by itself" in summary) == ("looks for good copies" not in summary) == is_safe
