"""A planned change and a start look calm at each of their stages, and a fault at any of them does not."""

import asyncio
import re
from collections.abc import Callable
from dataclasses import replace
from itertools import product
from random import Random
from typing import Any

import pytest

from peer.base.reports.cluster_status import is_only_moving
from peer.health.status.summary.todo import STARTING
from peer.health.status.timeline.health_journal import HealthJournal
from peer.health.status.timeline.journal import Journal
from peer.replication.healing.witness import START_S, RingHistory
from ring.changes import completed, drained, joined, joint_of, removed
from ring.epoch import Epoch
from ring.members import LEAVING
from tests.support.status.machines import Machines
from tests.support.status.sent import as_sent
from tools.cli.cluster import text
from tui.partitions.ranks import pending_in

NEW = "f" * 16
STAGES = [("join", "unheard"), *product(("join", "leave"), ("begun", "merging", "fetching", "ending"))]


class Changing(Machines):
    """Four machines, whose first peer has seen each epoch. Gossip has not heard of those in `unheard`."""

    def __init__(self, code: str = "") -> None:
        super().__init__(1, 1, 1, 1, code=code)
        self.unheard: set[str] = set()
        self.witness = RingHistory(self.epoch, 0.0)
        self.report("m1-1", objects=10, counted=1)

    def report(self, name: str, **healing: Any) -> None:
        self.healing.setdefault(name, {}).update(healing)

    def install(self, epoch: Epoch, ago_s: float = 0.0) -> None:
        self.epoch = self.epochs.current = epoch
        self.witness.note(epoch, 0.0)
        self.report("m1-1", **self.witness.report(ago_s))

    def begin(self, change: str) -> None:
        ring, last = self.epoch, self.member("m3-1")
        if change == "join":
            wanted = joined(ring, replace(last, id=NEW, name="m9-1", zone="m9", host="10.0.0.9"))
        elif change == "evict":
            wanted = removed(ring, self.member("m4-1").id)
        else:
            wanted = drained(ring, last.id)
            members = (replace(m, state=LEAVING) if m.id == last.id else m for m in wanted.members)
            wanted = replace(wanted, members=tuple(members))
        self.install(joint_of(ring, wanted))

    def get(self, member: str) -> Any:
        return None if self.member(member).name in self.unheard else super().get(member)

    def members(self) -> list[Any]:
        return list(filter(None, super().members()))


def at_stage(change: str, stage: str, code: str = "") -> Changing:
    world = Changing(code)
    world.begin(change)
    if stage in ("fetching", "ending"):
        world.install(completed(world.epoch))
    if stage in ("merging", "fetching"):
        world.report("m2-1", relocating=True, **{stage: 9})
    if stage == "unheard":
        world.unheard.add("m9-1")
    elif change == "join":
        world.behind.add("m9-1")
        world.report("m9-1", new=True)
    return world


FAULTS: dict[str, Callable[[Changing, str], object]] = {
    "dead": lambda world, name: world.dead.add(name),
    "silent": lambda world, name: world.silent.add(name),
    "full": lambda world, name: world.full.add(name),
    "disk": lambda world, name: world.fail(name),
    "cut": lambda world, name: world.cuts.add(("m1-1", name)),
    "read-only": lambda world, name: world.more.update({name: {"condition": {"read_only": "EROFS"}}}),
    "checking": lambda world, name: world.more.update({name: {"losses": {"checking": True}}}),
    "damaged": lambda world, name: world.report(name, damaged=1),
    "rows": lambda world, name: world.report(name, damaged_rows=1),
    "missing": lambda world, name: world.report(name, missing=1),
    "dropped": lambda world, name: world.report(name, dropped_s=0.5),
    "recovering": lambda world, name: world.report(name, recovering=True),
    "rebuild": lambda world, name: world.report(name, fetching=1, relocating=False),
    "failing": lambda world, name: world.report(name, workers=[{"name": "transition", "state": "failing"}]),
}
FAULTS_OF_OLD_MEMBERS = FAULTS | {
    "unheard": lambda world, name: world.unheard.add(name),
    "behind": lambda world, name: world.behind.add(name),
    "hints": lambda world, name: world.report("m1-1", hints={world.member(name).id: 1}),
}


@pytest.mark.parametrize("code", ["", "2+1"])
@pytest.mark.parametrize(("change", "stage"), STAGES)
def test_each_stage_is_a_move_until_anything_fails(change: str, stage: str, code: str) -> None:
    cluster = at_stage(change, stage, code).told()
    assert cluster["verdict"] == "degraded" and is_only_moving(cluster)
    assert cluster["summary"]["title"].startswith("Working, while ")
    assert " down" not in " ".join(text.everything(cluster))
    assert all(machine["look"] != "act" for machine in cluster["machines"]["each"])

    draw = Random(change + stage + code)
    cases = [(fault, draw.choice(["m2-1", "m3-1", "m4-1"])) for fault in FAULTS_OF_OLD_MEMBERS]
    if change == "join" and stage != "unheard":
        cases += [(fault, "m9-1") for fault in FAULTS]
    for faults in [[case] for case in cases] + [draw.sample(cases, 2) for _ in range(3)]:
        world = at_stage(change, stage, code)
        for fault, name in faults:
            FAULTS_OF_OLD_MEMBERS[fault](world, name)
        assert not is_only_moving(world.told()), faults


def test_a_joiner_that_is_never_heard_of_becomes_a_fault() -> None:
    world = at_stage("join", "unheard")
    assert world.told()["nodes"][-1]["standing"]["word"] == "joining"
    world.install(world.epoch, ago_s=START_S)
    assert world.told()["nodes"][-1]["standing"]["look"] == "act"
    assert not is_only_moving(world.told())


@pytest.mark.parametrize(("code", "settles"), [("2+1", False), ("3+1", True)])
def test_a_rebuild_of_fragments_is_no_move_even_if_a_join_follows(code: str, settles: bool) -> None:
    """Under 3+1 the three remaining members leave a seat vacant, which the new one fills."""
    world = Changing(code)
    world.begin("evict")
    assert not is_only_moving(world.told())
    world.install(replace(completed(world.epoch), unsettled=not settles))
    assert not is_only_moving(world.told())
    world.begin("join")
    world.install(completed(world.epoch))
    world.report("m9-1", fetching=9, relocating=True)
    assert not is_only_moving(world.told())


def test_status_and_the_ring_count_the_same_partitions_before_the_joiner_reports() -> None:
    world = at_stage("join", "unheard")
    pending = pending_in(asyncio.run(world.view.ring()), world.epoch.table.partitions)
    assert world.told()["redundancy"]["lacking"] == 10 * len(pending) > 0


def test_a_restart_names_no_new_owners() -> None:
    world = Changing()
    world.behind.add("m1-1")
    world.report("m1-1", fetching=9, relocating=True, **world.witness.report(1.0))
    assert world.told()["summary"]["title"] == "Working, while copies are compared after a start"
    assert "new owners" not in str(world.told())
    world.report("m1-1", **world.witness.report(START_S))
    assert "new owners" in str(world.told())


def test_status_shows_a_start_without_a_majority_as_a_start_for_a_minute() -> None:
    world = Changing()
    world.unheard = {"m2-1", "m3-1", "m4-1"}
    cluster = world.told()
    assert cluster["verdict"] == "unavailable"
    assert (cluster["summary"]["title"], cluster["summary"]["advice"]) == (
        "Starting, and not yet available",
        [STARTING],
    )
    assert as_sent(cluster)["summary"]["advice"] == [STARTING]
    assert STARTING not in as_sent(cluster | {"peer": {"uptime_s": START_S}})["summary"]["advice"]
    world.dead.add(world.unheard.pop())
    assert world.told()["summary"]["title"] == "Storage is offline"


def test_the_log_shows_a_start_and_a_move_calmly_until_they_become_faults() -> None:
    world: Any = Changing()
    world.view.living = lambda: [world.me]
    journal = Journal(world.wall_us, 1)
    writer = HealthJournal(world, world.view, journal)

    def written() -> list[tuple[str, str]]:
        before = journal.newest
        asyncio.run(writer.check())
        return [(entry.level, entry.message.partition(":")[0]) for entry in journal.since(before, 9)]

    world.unheard, world.more["m1-1"] = {"m2-1", "m3-1", "m4-1"}, {"process": {"uptime_s": 1.0}}
    assert written() == [("info", "the cluster is starting")]
    world.more["m1-1"] = {"process": {"uptime_s": START_S}}
    assert written() == [("error", "the cluster is unavailable")]
    world.unheard.clear()
    world.begin("leave")
    assert written() == [("info", "the cluster is moving data")]
    world.dead.add("m2-1")
    assert written() == [("warning", "the cluster is degraded")]


def test_a_removal_stays_a_move_between_the_departure_and_the_last_confirmation() -> None:
    world = at_stage("leave", "ending", "2+1")
    world.install(removed(world.epoch, world.member("m3-1").id))
    assert is_only_moving(world.told())


def test_a_start_is_not_awaited_from_peers_that_have_lost_their_databases() -> None:
    world = Changing()
    world.unheard = {"m2-1", "m3-1", "m4-1"}
    world.more["m1-1"] = {"forgetful": [world.member("m2-1").id]}
    summary = world.told()["summary"]
    assert summary["title"] == "Storage is offline"
    advice = " ".join(summary["advice"])
    assert "network" not in advice.partition("Start m3")[0], "it has heard from m2"
    assert re.search("Start m3.*on m2 .first put its complete databases back.*lost for good", advice), advice


def test_a_peer_that_joins_shows_its_own_start_as_a_start() -> None:
    world = at_stage("join", "begun")
    world.me, world.unheard = NEW, {"m1-1", "m2-1", "m3-1", "m4-1"}
    assert world.told()["summary"]["title"] == "Starting, and not yet available"


def test_a_starting_peer_is_not_called_down_because_another_disk_has_failed() -> None:
    world = Changing()
    world.unheard = {"m2-1", "m3-1"}
    world.disk("m1", "/mnt/disk1", "member", world.member("m1-1").id)
    world.disk("m1", "/mnt/disk9", "failed", world.member("m3-1").id, "it has failed")
    world.epoch = world.epochs.current = replace(
        world.epoch,
        members=tuple(replace(m, zone="m1") if m.name == "m3-1" else m for m in world.epoch.members),
    )
    assert "m2 is starting or down" in world.told()["summary"]["told"]
