"""Status decides by the fields of its faults and by its doubts, and words them last."""

from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from peer.health.status.faults.codes import CODES
from peer.health.status.faults.disks import NO_DELETIONS
from peer.health.status.faults.fault import Fault, Words
from peer.health.status.local.about import full_disk
from peer.health.status.summary.facts import Doubts
from tests.support.status.machines import Machines
from tests.support.status.sent import as_sent


def kinds(base: type[Fault] = Fault) -> Iterator[type[Fault]]:
    for kind in base.__subclasses__():
        if kind.__module__.startswith("peer."):
            yield kind
            yield from kinds(kind)


def test_every_health_code_has_a_kind_of_fault_and_the_reverse() -> None:
    assert {kind.code for kind in kinds() if not kind.__subclasses__()} == CODES.keys()


def lose_database(world: Machines, problem: str = "its rows are missing at /ssd/a") -> None:
    world.dead.add("m2-1")
    world.disk(
        "m2", "/mnt/disk1", "not_mounted", world.member("m2-1").id, problem, fault={"missing_rows": "/ssd/a"}
    )


def differ_in_start_problem(world: Machines) -> None:
    world.more = {name: {"start_problem": name} for name in ("m2-1", "m2-2")}


def decisions(status: Any) -> object:
    summary = status["summary"]
    faults = [(fault["code"], fault.get("machine")) for fault in status["reasons"] + status["warnings"]]
    return faults, summary["title"], [answer["answer"] for answer in summary["answers"]], summary["advice"]


@pytest.mark.parametrize("cause", [lose_database, differ_in_start_problem, lambda world: world.kill("m2")])
def test_rewording_the_messages_changes_no_decision(
    cause: Callable[[Machines], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    world = Machines(2, 2, 2)
    cause(world)
    before = decisions(world.told())
    for kind in kinds():
        monkeypatch.setattr(kind, "words", lambda _: Words("something ails"))
    status = world.told()
    assert "something ails" in str(status) and decisions(status) == before


def test_the_title_names_a_missing_database_whatever_the_supervisor_calls_it() -> None:
    world = Machines(2, 2, 2)
    lose_database(world, "no disk is mounted at /ssd, for its rows")
    assert world.told()["summary"]["title"] == "Working, but the database of /mnt/disk1 on m2 cannot be found"


@pytest.mark.parametrize("is_of_0_36", [False, True])
@pytest.mark.parametrize(
    ("roomy", "why", "rest"),
    [
        (False, None, f" (no room for metadata), {NO_DELETIONS}"),
        (True, "the disk of /x is full: ENOSPC", ": it takes no new chunks (the disk of /x is full: ENOSPC)"),
    ],
)
def test_a_full_disk_is_named_with_what_it_refuses(
    roomy: bool, why: str | None, rest: str, is_of_0_36: bool
) -> None:
    world = Machines(3)
    report = full_disk(why, SimpleNamespace(roomy=roomy, exhausted=not roomy, stranded_bytes=0), None)
    world.more["m1-2"] = {"full": report["full"]} if is_of_0_36 else report
    assert world.told()["reasons"][0]["message"] == f"/mnt/disk2 on m1 is full{rest}"


@pytest.mark.parametrize(
    ("doubts", "title", "answers"),
    [
        (Doubts(["m2"], False, None), "Requests may fail", ["Not known", "No", "Yes, one"]),
        (
            Doubts([], True, None),
            "Working, while backups are checked after a start",
            ["Yes", "Not known", "Yes, one"],
        ),
        (Doubts([], False, ("m2", "m1")), "All is well", ["Yes", "No", "Not known"]),
    ],
)
def test_each_doubt_makes_one_answer_unknown(doubts: Doubts, title: str, answers: list[str]) -> None:
    summary = as_sent(Machines(1, 1, 1).told(), doubts=doubts)["summary"]
    assert (summary["title"], [answer["answer"] for answer in summary["answers"][:3]]) == (title, answers)
