"""The cluster by machine: what may fail, what is said of disks and machines, and what to do."""

import asyncio
import re
from dataclasses import replace
from itertools import combinations
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import NotFound
from peer.base.reports.records import Cluster
from peer.health.status.faults.advice import GIVE_SAME_OPTIONS
from peer.health.status.members import TLS
from peer.health.status.timeline.health_journal import HealthJournal
from ring.changes import drained, joined, joint_of, removed
from tests.support.effort import examples
from tests.support.status.machines import TROUBLES, Machines, ring_of
from tools.cli.cluster import text

MENDS = {"failed": ["remount", "replace"], "not_mounted": ["mount", "replace"], "waiting": ["mount", "run"]}


def actions(told: Any) -> list[list[str]]:
    return [[step["do"] for step in one["steps"]] for one in told["summary"]["remedies"]]


def short(told: Any) -> tuple[str, str, str, list[str]]:
    """The verdict, the title, whether a machine may fail, and the codes."""
    msgspec.convert(told, Cluster)
    answer = told["summary"]["answers"][2]
    assert answer["question"] == "May a machine fail?"
    codes = [one["code"] for one in (*told["reasons"], *told["warnings"])]
    return told["verdict"], told["summary"]["title"], answer["answer"], codes


def ids_of(world: Machines, machine: str) -> list[str]:
    return [one.id for one in world.view.find_all(machine)]


@pytest.mark.parametrize(("counts", "todo"), [((2, 2, 2), "Keep m2 running"), ((1, 1), "its newest disks")])
def test_a_machine_that_was_rolled_back_is_not_called_dead(counts: tuple[int, ...], todo: str) -> None:
    world = Machines(*counts)
    world.more["m1-1"] = {"rolled_back": ids_of(world, "m2")}
    assert world.told()["verdict"] == "healthy", "a copy was started, but the original runs"
    world.kill("m2")
    told = world.told()
    assert "m2 was rolled back" in next(text.summary(told)) and "peer_down" not in short(told)[3]
    assert told["machines"]["each"][1]["word"] == "rolled back" and todo in told["summary"]["advice"][0]


@pytest.mark.parametrize("is_old_copy", [False, True])
@pytest.mark.parametrize(
    ("counts", "todo"), [((1, 1, 1), "recover export"), ((1, 1), "disks that served last")]
)
def test_a_disk_that_refuses_to_rejoin_may_have_lost_files(counts, todo, is_old_copy) -> None:
    world = Machines(*counts)
    world.more["m1-1"] = {"diverged": ["m2-1"], "rolled_back": ids_of(world, "m2") * is_old_copy}
    assert world.told()["verdict"] == "healthy", "another disk serves in its place"
    world.kill("m2")
    told = world.told()
    shown = "\n".join(text.summary(told))
    assert re.search(r"Is anything lost\? +Perhaps", shown) and "m2-1 does not join again" in shown
    assert todo in told["summary"]["advice"][0] and "Keep m2 running" not in shown


@pytest.mark.parametrize("state", MENDS)
def test_a_disk_that_was_declared_lost_is_not_asked_for(state: str) -> None:
    world = Machines(3)
    world.disk("m1", "/mnt/old", state, "former", *TROUBLES[state])
    assert actions(world.told()) == [[*MENDS[state], "drop"]]
    world.more["m1-2"] = {"given_up": ["former"]}
    assert actions(world.told()) == [[MENDS[state][1], "drop"]]


@pytest.mark.parametrize(
    ("counts", "code", "faults", "expected"),
    [
        ((2,), "", {"m1-2": "waiting"}, "mount recover"),
        ((2,), "", {"m1-2": "new"}, "mount recover"),
        ((2,), "", {"m1-2": "member"}, "wait restart"),
        ((4,), "2+2", {"m1-2": "failed", "m1-3": "not_mounted"}, "remount mount recover"),
        ((4,), "2+2", {"m1-2": "failed", "m1-3": "member"}, "remount wait restart"),
        ((4,), "3+1", {"m1-2": "failed", "m1-3": "failed"}, "remount remount restore"),
        ((2, 2, 2), "", {"m2": "", "m3-1": "failed"}, "start connect remount recover"),
    ],
)
def test_without_a_majority_nothing_is_replaced_and_data_is_given_up_last(
    counts: tuple[int, ...], code: str, faults: dict[str, str], expected: str
) -> None:
    world = Machines(*counts, code=code)
    world.disk("m1", "/mnt/old", "failed", "former", *TROUBLES["failed"])
    for name, state in faults.items():
        world.fail(name, state) if state else world.kill(name)
    told = world.told()
    assert actions(told) == [expected.split()]
    steps = told["summary"]["todo"]["steps"]
    assert all("otherwise" in step for step in steps[1:])
    if steps[-1]["do"] == "recover":
        assert steps[-1]["command"].split()[6::2] == list(faults)


def test_a_read_only_survivor_is_mended_before_anything_is_given_up() -> None:
    world = Machines(2)
    world.fail("m1-2")
    AILMENTS["is read-only"](world, "m1-1")
    assert actions(world.told()) == [["remount", "wait"], ["revive", "clone"]]


def test_a_disk_that_may_have_a_last_copy_is_replaced_only_if_none_returns() -> None:
    world = Machines(2, 2, 2)
    world.fail("m2-1")
    world.healing["m1-1"] = {"missing": 1}
    assert actions(told := world.told()) == [["remount", "replace"]]
    assert "lost for good, replace" in told["summary"]["advice"][0] and "removable" not in str(told)


AILMENTS: dict[str, Any] = {
    "has failed": lambda world, name: world.fail(name),
    "is not mounted": lambda world, name: world.fail(name, "not_mounted"),
    "is read-only": lambda world, name: world.more.update({name: {"condition": {"read_only": "EROFS"}}}),
    "is full": lambda world, name: world.full.add(name),
    "has damaged data": lambda world, name: world.healing.update({name: {"damaged": 1}}),
}
"""The worst first."""


@pytest.mark.parametrize("code", ["", "2+2"])
@pytest.mark.parametrize(("worse", "other"), list(combinations(AILMENTS, 2)))
def test_the_headline_names_causes_and_disks_and_leaves_out_the_details(
    code: str, worse: str, other: str
) -> None:
    world = Machines(4, code=code)
    AILMENTS[worse](world, "m1-3")
    AILMENTS[other](world, "m1-2")
    world.healing["m1-1"] = {"hints": {world.member("m1-2").id: 89}}
    summary = world.told()["summary"]
    headline = "{title}. {told}".format_map(summary)
    assert f"/mnt/disk3 on m1 {worse}. /mnt/disk2 on m1 {other}." in headline
    words = " ".join([headline, *(one["because"] for one in summary["answers"]), *summary["advice"]])
    assert not re.search("partition|owner|epoch|chunk|peer|m1-", re.sub("`.*?`", "", words)), words


def test_suspects_that_cost_the_majority_are_called_down() -> None:
    world: Any = Machines(3, served=False)
    world.silent, alive = {"m1-2", "m1-3"}, world.get
    world.get = lambda member: replace(alive(member), state="suspect")
    assert world.told()["summary"]["told"].startswith("m1-2 and m1-3 are down. Too few")


def test_the_copies_that_are_left_are_counted() -> None:
    world = Machines(2, 2, 2)
    world.healing["m1-1"] = {"objects": 86, "counted": 1}
    world.kill("m3")
    assert world.told()["summary"]["answers"][1]["because"] == "all files have two of their three copies"


SHAPES = [(4,), (1, 1), (2, 2), (4, 1), (1, 1, 1), (2, 2, 2), (3, 1, 1), (2, 1, 2, 1), (2, 1, 1, 1, 2)]


@settings(max_examples=examples(200), deadline=None)
@given(st.sampled_from(SHAPES), st.sampled_from((1, 2, 3, 3, 3, 4, 5, 5)), st.booleans(), st.data())
def test_whether_a_machine_may_fail_agrees_with_brute_force_over_the_table(
    counts: tuple[int, ...], replicas: int, changing: bool, data: st.DataObject
) -> None:
    world = Machines(*counts, replicas=min(replicas, sum(counts)))
    others = sorted(one.name for one in world.epoch.members if one.id != world.me)
    if changing and sum(counts) > replicas:
        world.epoch = joint_of(world.epoch, drained(world.epoch, world.member(others[-1]).id))
    ailing = data.draw(
        st.dictionaries(
            st.sampled_from(others), st.sampled_from(("dead", "behind", "silent", "full")), max_size=2
        )
    )
    for name, how in ailing.items():
        getattr(world, how).add(name)
    told, epoch = world.told(), world.epoch
    rows = {owners for table in (epoch.table, epoch.previous) if table for owners in table.all_owners}
    zones = sorted({one.zone for one in epoch.members})

    def survives(failed: tuple[str, ...], lacking: set[str]) -> bool:
        good = {one.id for one in epoch.members if one.zone not in failed and one.name not in lacking}
        return all(2 * len(good.intersection(owners)) > len(owners) for owners in rows)

    def most(lacking: set[str]) -> int:
        safe = [
            n
            for n in range(len(zones) + 1)
            if all(survives(some, lacking) for some in combinations(zones, n))
        ]
        return max(safe, default=-1)

    machines = told["machines"]
    assert machines["tolerates"] == max(0, most(set(ailing) - world.full))
    assert machines["tolerates_writing"] == most(world.dead | world.full)
    assert {one["name"]: one["may_fail"] for one in machines["each"]} == {
        zone: survives((zone,), set(ailing)) for zone in zones
    }
    verdict, title, answer, _ = short(told)
    assert answer.startswith("Yes") == (most(set(ailing)) > 0)
    assert title != "All is well" or answer.startswith("Yes") or len(zones) == 1
    assert verdict != "healthy" or not ailing

    def writable(failed: str) -> list[bool]:
        good = {
            one.id for one in epoch.members if one.zone != failed and one.name not in world.dead | world.full
        }
        partitions = zip(*(table.all_owners for table in (epoch.table, epoch.previous) if table), strict=True)
        return [
            all(2 * len(good.intersection(owners)) > len(owners) for owners in sets) for sets in partitions
        ]

    for zone in zones:
        safe = survives((zone,), world.dead | world.silent) and writable(zone) == writable("")
        assert world.view.safe_without(zone) == safe


@pytest.mark.parametrize(
    ("counts", "title", "answer", "codes", "said", "todo"),
    [
        ((1,), "Working, with one copy of everything", "No", ["no_failures_tolerated"],
         "Nothing has a second copy", "more disks"),
        ((2,), "Working, with two copies of everything", "No", ["no_failures_tolerated"],
         "both are needed to answer", "third disk"),
        ((4,), "All is well", "No, but a disk may", [], "3 copies, all on one machine.", ""),
        ((2, 2), "Working, but no machine may fail", "No, but a disk may", ["no_machine_may_fail"],
         "only two machines", "Add a machine"),
        ((1, 1, 1), "All is well", "Yes, one", [], "Every object has its 3 copies.", ""),
        ((4, 4, 4), "All is well", "Yes, one", [], "Every object has its 3 copies.", ""),
    ],
)  # fmt: skip
def test_a_cluster_without_a_fault_is_healthy_and_says_plainly_what_may_not_fail(
    counts: tuple[int, ...], title: str, answer: str, codes: list[str], said: str, todo: str
) -> None:
    told = Machines(*counts).told()
    assert short(told) == ("healthy", title, answer, codes)
    assert said in told["summary"]["told"]
    assert len(told["summary"]["advice"]) == bool(todo) and todo in "".join(told["summary"]["advice"])


@pytest.mark.parametrize("served", [True, False])
def test_after_one_of_three_machines_was_removed_not_all_is_well(served: bool) -> None:
    world = Machines(4, 4, 4, served=served)
    wanted = removed(world.epoch, *ids_of(world, "m3"))
    assert world.view.describe_tolerance_after(wanted) == (
        "Afterwards 2 machines keep 3 copies of everything, 2 of them on one machine. A disk may fail, but no machine."
    )
    world.epoch = wanted
    told = world.told()
    assert short(told) == (
        "healthy",
        "Working, but no machine may fail",
        "No, but a disk may",
        ["no_machine_may_fail"],
    )
    assert "2 of the 3 copies lie on one machine" in told["summary"]["told"]
    assert told["summary"]["tolerance"] == "tolerates the failure of 1 disk now, but not of a machine"
    assert told["summary"]["todo"]["remedy"] == (
        "Add a machine, copy cluster.key from any disk to it as FILE, and run there:"
        " `atoll serve DIR... --join 10.0.0.1:7402 --cluster-key-file FILE"
        " --insecure`. Also give it the options and files that you use for the master key, alerts and certificates."
    )


@pytest.mark.parametrize("is_shared", [False, True])
def test_folders_on_one_file_system_are_not_called_disks_that_may_fail(is_shared: bool) -> None:
    world = Machines(3)
    for name in ("m1-1", "m1-2", "m1-3"):
        world.more[name] = {"file_system": "8:1" if is_shared and name != "m1-3" else name}
    told = world.told()
    lines = "\n".join(text.summary(told))
    assert ("/mnt/disk1 and /mnt/disk2 on m1 share a disk" in lines) == is_shared
    assert short(told)[2] == ("No" if is_shared else "No, but a disk may")
    assert told["summary"]["tolerance"].endswith(
        "1 folder now, but not of a shared disk" if is_shared else "1 disk now, but not of a machine"
    )


def test_a_further_machine_is_told_to_use_tls_if_the_others_do() -> None:
    world: Any = Machines(2, 2)
    plain = world.get
    world.get = lambda member: replace(plain(member), flags=frozenset([TLS]))
    assert world.told()["summary"]["todo"]["remedy"].endswith(
        "--cluster-key-file FILE --tls auto`. " + GIVE_SAME_OPTIONS + "."
    )


def test_a_drained_machine_is_to_be_taken_back() -> None:
    world = Machines(2, 2, 2)
    world.epoch = drained(world.epoch, *ids_of(world, "m3"))
    assert "`atoll node undrain m3`" in world.told()["summary"]["todo"]["remedy"]


def test_a_plan_says_whether_a_machine_may_fail_afterwards() -> None:
    world = Machines(2, 2, 2, 2)
    wanted = removed(world.epoch, *ids_of(world, "m4"))
    assert (
        world.view.describe_tolerance_after(wanted)
        == "Afterwards 3 machines keep 3 copies of everything. One machine may fail."
    )
    world.fail("m2-1")
    assert world.view.describe_tolerance_after(wanted).endswith("No machine may fail while m2-1 is down.")


@pytest.mark.parametrize("counts", [(3,), (1, 1, 1)])
def test_peers_that_share_one_zone_or_have_one_each_are_shown_as_peers(counts: tuple[int, ...]) -> None:
    world = Machines(*counts, served=False)
    told = world.told()
    answer = told["summary"]["answers"][2]
    assert (answer["question"], answer["answer"]) == ("May another peer fail?", "Yes, one")
    assert ("one machine" in answer["because"]) == (len(counts) == 1)
    assert (
        "machines" not in told
        and told["warnings"] == []
        and world.view.describe_tolerance_after(world.epoch) == ""
    )


def test_a_dead_machine_is_one_message_with_the_reason_why_it_stays() -> None:
    world = Machines(4, 4, 4)
    world.kill("m3")
    world.outlook = "(20 min), and not removed automatically: too few machines"
    told = world.told()
    assert short(told) == (
        "degraded",
        "Working, but m3 is down",
        "Not now",
        ["peer_down", "no_failures_tolerated"],
    )
    assert told["reasons"][0]["message"] == f"m3 is dead {world.outlook}"
    assert told["summary"]["todo"]["remedy"] == (
        "Start m3 again, with its disks mounted. If it is running, check the network cable, address and firewall of m3."
        " If its disks are lost, start m3 with empty disks. If it will not return, go on without it: `atoll node remove m3`."
    )
    shown = [*text.summary(told), *map(" ".join, text.by_machine(told))]
    assert not [line for line in shown if "m3-" in line]


@pytest.mark.parametrize(("how", "code"), [("behind", "catching_up"), ("silent", "silent")])
def test_what_all_peers_of_a_machine_have_is_said_once(how: str, code: str) -> None:
    world = Machines(2, 2, 2)
    getattr(world, how).update({"m2-1", "m2-2", "m3-1"})
    said = sorted((one["code"], one["message"].split()[0]) for one in world.told()["reasons"])
    assert said == [(code, "m2"), (code, "m3-1")]


@pytest.mark.parametrize("state", ["failed", "not_mounted", "waiting"])
@pytest.mark.parametrize("noticed", [True, False], ids=["dead", "not yet dead in gossip"])
def test_a_disk_that_cannot_run_has_its_own_remedy_and_no_other(state: str, noticed: bool) -> None:
    world = Machines(2, 2, 2)
    world.fail("m2-2", state)
    if not noticed:
        world.dead, world.silent = set(), {"m2-2"}
    told = world.told()
    verdict, title, answer, codes = short(told)
    assert (verdict, answer) == ("degraded", "Not now") and title.startswith("Working, but /mnt/disk2 on m2 ")
    assert codes == [f"disk_{state}", "no_failures_tolerated"]
    assert told["reasons"][0]["message"] == f"/mnt/disk2 on m2: {TROUBLES[state][0]}"
    assert actions(told) == [[*MENDS[state], "run"]]
    assert state == "waiting" or "an empty disk of at least 931 GiB" in told["summary"]["advice"][0]
    assert told["summary"]["answers"][2]["because"].endswith("only m2 may be stopped")
    assert [one["word"] for one in told["machines"]["each"]] == ["alive", "1 of 2 down", "alive"]


def test_each_failed_disk_has_its_line_of_what_to_do() -> None:
    world = Machines(4, 4, 4)
    world.fail("m2-1")
    world.fail("m2-2")
    assert [line.partition(",")[0] for line in text.summary(world.told()) if line.startswith("To do")] == [
        "To do: Unmount /mnt/disk1 on m2",
        "To do: Unmount /mnt/disk2 on m2",
    ]


def test_a_failed_disk_whose_copies_were_made_anew_is_a_warning() -> None:
    world = Machines(2, 2, 2)
    world.fail("m2-2")
    world.epoch, world.dead = removed(world.epoch, world.member("m2-2").id), set()
    told = world.told()
    assert short(told) == ("healthy", "Working, but /mnt/disk2 on m2 has failed", "Yes, one", ["disk_failed"])
    assert actions(told) == [["remount", "replace", "drop"]]
    assert ["  /mnt/disk2", "", "disk failed", "", "", "", ""] in list(text.by_machine(told))


def test_the_last_notice_of_a_dead_machine_only_gives_paths() -> None:
    world = Machines(2, 2, 2)
    world.fail("m2-2")
    world.told()
    world.kill("m2")
    told = world.told()
    assert [one["code"] for one in told["reasons"]] == ["peer_down"]
    assert [one["disk"]["path"] for one in told["nodes"] if one["zone"] == "m2"] == [
        "/mnt/disk1",
        "/mnt/disk2",
    ]


def test_a_member_that_answers_elsewhere_is_not_down_with_its_former_place() -> None:
    world = Machines(2, 2, 2)
    world.disk("m1", "/mnt/old", "not_mounted", world.member("m2-2").id)
    assert short(world.told())[::3] == ("healthy", ["disk_not_mounted"])


def test_the_path_of_a_lost_disk_may_be_dropped_once_its_member_is_removed() -> None:
    world = Machines(2, 2, 2)
    world.disk("m1", "/mnt/old", "not_mounted", "removed", remedy="Mount it: `mount /mnt/old`")
    assert world.told()["summary"]["todo"]["remedy"].endswith(
        "`mount /mnt/old`. If it is gone for good, take this path off Atoll's list of directories, and restart Atoll."
    )
    world = Machines(2, 2, 2)
    world.fail("m2-2", "not_mounted")
    assert "take this path off" not in str(world.told()["summary"])


def test_nobody_is_told_to_start_a_peer_that_serve_starts() -> None:
    world = Machines(2, 2, 2)
    world.told()
    world.dead = {"m2-2"}
    world.disk("m2", "/mnt/disk2", "member", world.member("m2-2").id, "its port is busy")
    assert "it exited with: its port is busy" in world.told()["reasons"][0]["message"]
    assert world.told()["summary"]["todo"]["remedy"].startswith("Wait until /mnt/disk2 on m2 is in use again")
    del world.disks["m2"]["/mnt/disk2"]
    assert world.told()["summary"]["todo"]["remedy"].startswith("Give the disk of m2-2 to Atoll on m2 again.")


@pytest.mark.parametrize("counts", [(2,), (1, 1)])
def test_after_the_loss_of_one_of_two_disks_the_command_goes_on_with_the_other(
    counts: tuple[int, ...],
) -> None:
    world = Machines(*counts)
    lost = "m1-2" if counts == (2,) else "m2-1"
    world.fail(lost)
    told = world.told()
    assert told["verdict"] == "unavailable"
    assert (
        f"`atoll recover epoch --data /mnt/disk1 --lost {lost.removesuffix('-1')} --accept-data-loss`"
        in told["summary"]["advice"][0]
    )
    assert "the latest changes may be lost" in told["summary"]["advice"][0]
    assert ("ran alone" in told["summary"]["advice"][0]) == (counts == (2,))
    assert "node remove" not in str(told) and "start the peers" not in str(told).lower()


def test_after_the_loss_of_one_of_two_machines_the_command_names_the_machine() -> None:
    world = Machines(2, 2)
    world.kill("m2")
    world.outlook = "(0 s), and not removed automatically"
    told = world.told()
    (advice,) = told["summary"]["advice"]
    assert "--data /mnt/disk1 --lost m2 --accept" in advice and "removed automatically" not in str(told)
    world = Machines(2, replicas=1)
    world.fail("m1-2")
    assert "recover epoch" not in str(world.told()), "the other disk does not hold everything"


def test_two_small_machines_are_ready_without_a_large_one() -> None:
    world = Machines(1, 1, 4)
    world.kill("m3")
    assert world.view.ready() == (True, []) and world.told()["verdict"] == "degraded"
    world.kill("m2")
    assert world.view.ready() == (False, ["no majority of the peers is in reach: 1 of 6"])


def test_no_removal_is_advised_that_would_be_refused() -> None:
    world = Machines(1, 1, 1)
    world.kill("m3")
    assert actions(world.told()) == [["start", "connect", "start_empty"]]


def test_no_machine_may_stop_if_writes_would_then_fail() -> None:
    world = Machines(1, 1, 1)
    world.full = {"m2-1"}
    world.told()
    assert world.view.safe_without("m2") and not world.view.safe_without("m3")
    world.full = {"m1-1", "m2-1", "m3-1"}
    world.told()
    assert world.view.safe_without("m3"), "a full cluster could not get new disks"


def test_full_disks_of_one_machine_do_not_stop_writes() -> None:
    world = Machines(2, 2, 2)
    world.full = {"m2-1", "m2-2"}
    assert [one["answer"] for one in world.told()["summary"]["answers"][::2]] == [
        "Yes",
        "No, writes would fail",
    ]
    world.full = {"m2-1", "m3-1"}
    assert world.told()["summary"]["answers"][0]["answer"] == "Partly"


@pytest.mark.parametrize(
    ("disks", "full", "takes_rows", "title", "answer"),
    [
        (1, {"m2-1"}, False, "Storage is read-only", "Read only"),
        (1, {"m2-1"}, True, "Some writes fail", "Partly"),
        (2, {"m2-1", "m2-2"}, False, "Storage is read-only", "Read only"),
        (2, {"m2-1"}, False, "Some writes fail", "Partly"),
        (2, {"m2-1"}, True, "Working, but m3 is down", "Yes"),  # fallbacks take its chunks
    ],
)
def test_with_a_machine_down_and_a_full_disk_status_says_which_writes_fail(
    disks: int, full: set[str], takes_rows: bool, title: str, answer: str
) -> None:
    world = Machines(disks, disks, disks)
    world.kill("m3")
    world.full, world.takes_rows = full, full if takes_rows else set()
    summary = world.told()["summary"]
    assert (summary["title"], summary["answers"][0]["answer"]) == (title, answer)


def test_a_full_disk_has_its_line_of_what_to_do_while_a_machine_is_down() -> None:
    world = Machines(2, 2, 2)
    world.kill("m3")
    world.full = {"m2-1"}
    first, second = (line for line in text.summary(world.told()) if line.startswith("To do"))
    assert first.startswith("To do: Start m3") and second.startswith("To do: Free space on /mnt/disk1 on m2")


def test_copies_that_did_not_fit_are_a_warning_with_one_remedy() -> None:
    world = Machines(3, replicas=1)
    world.epoch = replace(ring_of((3,), 1), wanted_replicas=3, format_level=4)
    told = world.told()
    assert short(told)[::3] == ("healthy", ["copies_waiting", "no_failures_tolerated"])
    assert told["summary"]["advice"] == ["Add a disk. Or free space, then `atoll ring set-replicas 3`."]


def test_a_name_is_a_peer_before_it_is_a_machine() -> None:
    world = Machines(2, 2)
    assert [one.name for one in world.view.find_all("m2")] == ["m2-1", "m2-2"]
    assert [one.name for one in world.view.find_all("m2-1")] == ["m2-1"]
    assert [one.name for one in world.view.find_all("self")] == ["m1-1", "m1-2"]
    assert [one.name for one in Machines(2, 2, served=False).view.find_all("self")] == ["m1-1"]
    assert world.view.find_all("machine:m2") == world.view.find_all("m2")
    with pytest.raises(NotFound):
        world.view.find_all("m3")


def test_the_journal_tells_once_of_a_failed_disk_and_of_its_return() -> None:
    world, entries = Machines(2, 2, 2), []
    world.me = min(one.id for one in world.epoch.members)
    other = next(one for one in world.epoch.members if one.id != world.me)
    path = f"/mnt/disk{other.name[-1]}"
    world.note = lambda level, kind, code, message: kind == "disk" and entries.append((code, message))  # type: ignore[attr-defined]
    writer = HealthJournal(world, world.view, world)  # type: ignore[arg-type]
    world.fail(other.name)
    for _ in range(2):
        asyncio.run(writer.check())
    world.dead = set()
    world.disk(other.zone, path, "member", other.id)
    asyncio.run(writer.check())
    assert entries == [
        ("disk_failed", f"{path} on {other.zone}: it is failed. Read the kernel's log."),
        ("disk_in_use", f"{path} on {other.zone} is in use again"),
    ]


@pytest.mark.parametrize("counts", [(1,), (1, 1, 1)])
def test_a_joining_machine_that_gossip_does_not_know_yet_is_waited_for(counts: tuple[int, ...]) -> None:
    """Goal: the advice is neither to remove it, nor that for a lost majority."""
    world = Machines(*counts)
    new = replace(ring_of((1, 1, 1), 3).members[0], id="f" * 16, name="m9-1", zone="m9")
    world.epoch = joint_of(world.epoch, joined(world.epoch, new))
    known = world.get
    world.get = lambda member: None if member == new.id else known(member)
    world.members = lambda: [known(one.id) for one in world.epoch.previous_members]
    advice = world.told()["summary"]["advice"]
    assert advice[0] == "Wait until m9 has joined. If this lasts, start it again."
    assert world.told()["reasons"][0]["message"] == "m9 is joining, but has not been seen yet"
    assert not any("remove" in one or "lost" in one for one in advice)


@pytest.mark.parametrize("code", ["", "4+2"])
def test_the_short_answer_says_how_many_disks_may_fail(code: str) -> None:
    world = Machines(6, replicas=5, code=code)
    assert short(world.told())[2] == "No, but 2 disks may"


@pytest.mark.parametrize("counts", [(2,), (2, 2, 2)])
@pytest.mark.parametrize(
    "problem",
    ["/mnt/disk2: No space left on device", "Disk quota exceeded", "the disk of /mnt/disk2/rows is full"],
)
def test_a_disk_that_is_too_full_to_start_is_freed_first(counts: tuple[int, ...], problem: str) -> None:
    world = Machines(*counts)
    world.dead = {"m1-2"}
    world.disk("m1", "/mnt/disk2", "member", world.member("m1-2").id, problem)
    assert world.told()["summary"]["todo"]["remedy"].startswith("Free space on /mnt/disk2 on m1 (a few MiB")


@pytest.mark.parametrize(("problem", "no_room"), [("it has run out", True), ("the queue is full", False)])
def test_a_field_says_that_a_disk_is_too_full_to_start(problem: str, no_room: bool) -> None:
    world = Machines(2, 2, 2)
    world.dead = {"m1-2"}
    world.disk("m1", "/mnt/disk2", "member", world.member("m1-2").id, problem, "", {"no_room": no_room})
    assert world.told()["summary"]["todo"]["remedy"].startswith("Free space") == no_room


@pytest.mark.parametrize("code", ["", "2+2"])
def test_if_only_one_machine_is_needed_every_sentence_names_it(code: str) -> None:
    told = Machines(4, 2, code=code).told()
    summary = told["summary"]
    assert short(told) == ("healthy", "Working, but m1 must not fail", "Not m1", ["no_machine_may_fail"])
    assert summary["answers"][2]["because"].endswith("; a disk or m2 may fail")
    assert summary["tolerance"].endswith("but not of m1")
    assert summary["told"].endswith("but not if m1 does." if code else "on one machine.")
