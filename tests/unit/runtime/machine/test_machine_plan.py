"""What becomes of the disks of a machine (DISK-1 to DISK-6), on disks that exist only in memory."""

import copy
import socket
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import Invalid, StartupError
from peer.runtime.cluster_file import Known
from peer.runtime.machine import disks
from peer.runtime.machine.disks import MachinePlan
from peer.runtime.machine.network_identity import NetworkIdentity
from peer.runtime.machine.numbering import new_name, trailing_number
from peer.runtime.machine.roster import NOTE_FILE
from peer.runtime.settings import PeerConfig
from tests.support.effort import few
from tests.support.storage.disk_model import TB, Box, Medium, at, made_by_peer, peers, started, states

THREE = (("nas-1", 7402), ("nas-2", 7402), ("nas-3", 7402))
AS_FOUNDED = [("nas-1-disk1", 7402), ("nas-1-disk2", 7403), ("nas-1-disk3", 7404)]


def options(plan: MachinePlan, index: int) -> PeerConfig:
    peer = plan.disks[index].peer
    assert peer is not None, plan.disks[index].message
    return peer


# --- names, zones, ports


def test_empty_disks_found_with_names_and_ports_that_count_up() -> None:
    plan = Box(3).plan()
    assert (states(plan), peers(plan), plan.may_bootstrap) == (["new"] * 3, AS_FOUNDED, True)
    assert {(one.zone, one.s3_port, one.api_port) for one in (options(plan, 0), options(plan, 2))} == {
        ("nas-1", 7400, 7401)
    }


@pytest.mark.parametrize(
    ("machine", "path", "name"),
    [
        ("nas-1.example.org", "/mnt/disk7", "nas-1-disk7"),
        ("nas", "/mnt/d07/atoll", "nas-disk7"),
        ("nas", "/mnt/disk1", "nas-disk2"),
        ("nas", "/mnt/WD-20418377", "nas-disk2"),
        ("10.0.0.12", "/srv/atoll", "10.0.0.12-disk1"),
        ("127.0.0.1-7412", "/srv/atoll", "127.0.0.1-7412-disk1"),
        ("ä" * 100, "/srv/atoll", "ä" * 25 + "-disk1"),
    ],
)
def test_a_name_is_short_and_follows_the_number_of_the_path(machine: str, path: str, name: str) -> None:
    assert new_name(machine, trailing_number(*Path(path).parts[::-1]), ["nas-disk1"]) == name


def test_a_given_name_is_that_of_a_single_peer_or_begins_those_of_several() -> None:
    assert peers(Box(1).plan(name="box")) == [("box", 7402)]
    assert peers(Box(2).plan(name="box")) == [("box-disk1", 7402), ("box-disk2", 7403)]


def test_a_new_disk_takes_after_its_siblings_also_under_another_host_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    box = Box(1, name="")
    monkeypatch.setattr(socket, "gethostname", lambda: "3f2a9c")
    box.start(tls="auto", s3_port=9000, api_port=9001, peer_port=9002, evict_after_s=60.0)
    monkeypatch.setattr(socket, "gethostname", lambda: "b71d04")
    box.paths.append(at(2))
    box.mounted[at(2)] = Medium()
    plan = box.plan()
    new = options(plan, 1)
    assert (new.zone, new.name, new.ports) == ("3f2a9c", "3f2a9c-disk2", (9000, 9001, 9003))
    assert (new.tls, new.evict_after_s, new.replace, plan.may_bootstrap) == ("auto", 60.0, "", False)


def test_another_first_port_moves_all_peers() -> None:
    box = started(3)
    box.paths.reverse()
    box.start(s3_port=9000, api_port=9001, peer_port=9002)
    assert [options(box.plan(), index).ports for index in (2, 0)] == [(9000, 9001, 9002), (9000, 9001, 9004)]


def test_the_first_port_waits_for_its_disk_but_not_for_a_dropped_path() -> None:
    box = started(3)
    first = box.mounted.pop(at(1))
    assert peers(box.start()) == AS_FOUNDED[1:]
    box.paths.remove(at(1))
    assert peers(box.start()) == [("nas-1-disk2", 7403), ("nas-1-disk3", 7402)]
    box.paths.append(at(9))
    box.mounted[at(9)] = first
    assert peers(box.start()) == [("nas-1-disk2", 7403), ("nas-1-disk3", 7402), ("nas-1-disk1", 7404)]


def test_directories_of_atoll_peer_keep_names_zones_and_ports_for_the_way_back() -> None:
    box = Box(2)
    box.mounted = {
        at(1): made_by_peer(zone="b", s3_port=7410, api_port=7411, peer_port=7412, drain_s=3.0),
        at(2): made_by_peer(zone="a", s3_port=7400, api_port=7401, peer_port=7402, name="first"),
    }
    for _ in range(2):
        plan = box.start()
        second, first = options(plan, 0), options(plan, 1)
        assert (first.name, first.zone, first.ports) == ("first", "a", (7400, 7401, 7402))
        assert (second.zone, second.ports, second.drain_s) == ("b", (7400, 7401, 7412), 3.0)
        assert second.name == f"peer-{plan.disks[0].member[:6]}"
        assert [second.to_json()[name] for name in ("s3_port", "api_port", "peer_port")] == [7410, 7411, 7412]
        assert f"`atoll node set {second.name} --zone a`" in plan.warnings[0]
    box.paths.remove(at(2))
    assert box.plan().peer.ports == (7400, 7401, 7402), "the machine's address does not depend on one disk"


def test_an_interrupted_join_goes_on_under_the_same_name_and_port() -> None:
    box = Box(2)
    first = box.plan()
    for disk in first.disks:
        box.mounted[disk.path].set(record=disk.record)
    box.swap(at(1), at(2))
    again = box.plan()
    assert (peers(again), again.may_bootstrap) == (peers(first)[::-1], True)


# --- missing and dead disks


def test_a_disk_that_is_not_mounted_is_told_by_any_sibling_and_the_others_start() -> None:
    box = started(3)
    member = box.mounted.pop(at(2)).seen.member
    for _ in range(2):
        plan = box.start()
        assert states(plan) == ["member", "not_mounted", "member"]
        assert (plan.disks[1].member, plan.disks[1].remedy) == (member, "Mount it: `mount /mnt/disk2`.")


def test_running_siblings_learn_of_a_new_disk_and_a_later_plan_remembers_it() -> None:
    box = started(1)
    earlier, before = box.plan(), copy.copy(box.mounted[at(1)])
    assert not box.plan([at(1)], earlier).outdated
    box.paths.append(at(2))
    box.mounted[at(2)] = Medium()
    box.start()
    box.mounted[at(1)] = before
    plan = box.plan([at(1)], earlier)
    assert [disk.path for disk in plan.outdated] == [at(1)]
    del box.mounted[at(2)]
    assert states(box.plan([at(1)], plan)) == ["member", "not_mounted"]


def test_an_empty_disk_replaces_the_dead_one_which_stays_out_if_it_comes_back() -> None:
    box = started(3)
    dead, box.mounted[at(2)] = box.mounted[at(2)], Medium(int(3.6 * TB))
    plan = box.start()
    assert (states(plan), peers(plan)) == (["member", "new", "member"], AS_FOUNDED)
    assert (options(plan, 1).replace, plan.disks[1].member) == ("nas-1-disk2", dead.seen.member)
    box.paths.append(at(4))
    box.mounted[at(4)] = dead.set(member="an id that it took just before its death")
    plan = box.plan()
    assert (states(plan)[3], peers(plan)) == ("left", AS_FOUNDED) and "replaced" in plan.disks[3].problem


def test_a_dead_disk_is_expected_where_the_one_that_took_its_path_was() -> None:
    box = started(3)
    box.swap(at(1), at(2))
    del box.mounted[at(1)]
    assert states(box.start()) == ["not_mounted", "member", "member"]
    box.mounted[at(1)] = Medium()
    assert options(box.plan(), 0).replace == "nas-1-disk2"


@pytest.mark.parametrize(
    "doubt", ["holds other files", "has only 89 %", "shares its file system with /mnt/disk1"]
)
def test_a_doubtful_empty_directory_replaces_only_after_the_command(doubt: str) -> None:
    box = started(3, join=THREE)
    new = box.mounted[at(2)] = Medium(int(3.59 * TB) if "%" in doubt else 4 * TB).set(
        has_own_file_system="other" not in doubt
    )
    seen = {path: box.look(path) for path in box.paths}
    if "shares" in doubt:
        ours, theirs = seen[at(2)], seen[at(1)]
        assert ours and theirs
        seen[at(2)] = replace(ours, location=ours.known_location._replace(pool=theirs.known_location.pool))
    waiting = disks.make_plan(box.plan().machine, box.where, seen, {}).disks[1]
    assert waiting.state == "waiting" and doubt in waiting.problem
    assert "`touch /mnt/disk2/use-this-disk`" in waiting.remedy
    new.set(approved=True)
    assert options(box.plan(), 1).replace == "nas-1-disk2"


@pytest.mark.parametrize("count", [1, 2])
def test_the_restore_is_named_only_if_no_disk_is_left(count: int) -> None:
    box = started(count)
    earlier = box.plan()
    box.mounted[at(1)].set(marked_failed=True)
    assert ("atoll backup restore" in box.plan().disks[0].message) == (count == 1)
    del box.mounted[at(1)]
    assert ("atoll backup restore" in box.plan([], earlier).disks[0].message) == (count == 1)


@pytest.mark.parametrize(
    "state",
    [
        {"marked_failed": True},
        {"damage": "/mnt/disk2 is read-only", "is_read_only": True},
        {"lost_rows": "/fast"},
    ],
    ids=str,
)
def test_status_learns_the_fault_of_a_disk_from_fields(state: dict[str, Any]) -> None:
    box = started(3)
    box.mounted[at(2)].set(**state)
    disk = box.plan().disks[1]
    assert any(disk.fault.values())


def test_a_failed_disk_waits_for_a_new_mount_or_the_operator() -> None:
    box = started(2)
    medium, seen = box.mounted[at(2)], box.look(at(2))
    assert seen is not None
    box.failed[at(2)] = seen
    plan = box.plan()
    assert states(plan) == ["member", "failed"] and plan.outdated == plan.disks[1:]
    medium.mount_id += 1
    assert states(box.plan()) == ["member", "member"]
    medium.set(marked_failed=True)
    assert states(box.plan()) == ["member", "failed"] and not box.plan().outdated
    medium.set(approved=True)
    assert states(box.plan()) == ["member", "member"]


def test_a_disk_that_was_removed_on_request_starts_only_at_the_operators_word() -> None:
    box = started(2)
    medium = box.mounted[at(2)]
    medium.set(known=replace(medium.seen.known, left=True))
    assert states(box.start()) == states(box.start()) == ["member", "left"]
    medium.set(approved=True)
    assert states(box.plan()) == ["member", "member"]
    box.mounted[at(2)] = Medium(TB)
    assert (peers(box.plan()), options(box.plan(), 1).replace) == (AS_FOUNDED[:2], "")


def test_a_removed_disk_is_not_offered_a_return_once_another_has_its_name() -> None:
    box = started(2)
    removed = box.mounted[at(2)]
    removed.set(known=replace(removed.seen.known, left=True))
    assert "touch" in box.start().disks[1].remedy
    box.mounted[at(2)] = Medium(TB)
    assert peers(box.start()) == AS_FOUNDED[:2]
    box.paths.append(at(3))
    box.mounted[at(3)] = removed
    for approved in (False, True):
        removed.set(approved=approved)
        disk = box.plan().disks[2]
        assert disk.state == "left" and "touch" not in disk.remedy and "docs/recover.md" in disk.remedy


@pytest.mark.parametrize(
    ("found", "state"),
    [
        ({"damage": "I/O error"}, "failed"),
        ({"refusal": "no; do"}, "waiting"),
        ({"in_use": "no; do"}, "waiting"),
    ],
)
def test_a_broken_or_hanging_disk_does_not_keep_the_others_from_starting(
    found: dict[str, str], state: str
) -> None:
    box = started(3)
    box.mounted[at(1)].hangs = True
    box.mounted[at(2)].set(**found)
    plan = box.plan()
    assert (states(plan), peers(plan)) == (["failed", state, "member"], AS_FOUNDED[2:])
    assert plan.disks[0].message.startswith("/mnt/disk1 does not answer. Read")


# --- founding


def test_nothing_is_founded_beside_a_disk_that_cannot_be_read() -> None:
    box = Box(2)
    box.mounted[at(1)].hangs = True
    plan = box.plan()
    assert (states(plan), plan.may_bootstrap) == (["failed", "waiting"], False)


@pytest.mark.parametrize("damaged", [False, True])
def test_empty_directories_beside_a_note_never_found(tmp_path: Path, damaged: bool) -> None:
    box = started(2, state=tmp_path)
    box.mounted = {}
    assert states(box.plan()) == ["not_mounted"] * 2
    box.mounted = {path: Medium() for path in box.paths}
    if damaged:
        (tmp_path / NOTE_FILE).write_bytes(b"\xff{")
    with pytest.raises(StartupError, match=f"{tmp_path / NOTE_FILE} says"):
        box.plan()
    box.machine["join"] = THREE
    plan = box.plan()
    assert (states(plan), plan.may_bootstrap) == (["new"] * 2, False)
    assert options(plan, 1).replace == ("" if damaged else "nas-1-disk2")


# --- one file system


def on_one_disk(count: int, **machine: Any) -> Box:
    box = Box(count, **machine)
    box.mounted = {Path("/mnt"): Medium(6 * TB)}
    return box


@pytest.mark.parametrize(
    ("machine", "told"), [({"trial": True}, {}), ({"join": THREE}, {}), ({}, {"replicas": 1})]
)
def test_directories_on_one_file_system_share_it(machine: dict[str, Any], told: dict[str, Any]) -> None:
    box = on_one_disk(3, **machine)
    assert options(box.plan(**told), 2).capacity_bytes == 2 * TB
    assert options(box.plan(**told, capacity_bytes=900), 2).capacity_bytes == 300


@pytest.mark.parametrize("join", [(), THREE[:2]])
def test_two_copies_on_one_disk_are_refused(join: Any) -> None:
    with pytest.raises(Invalid, match=r"/mnt/disk2 shares a disk with /mnt/disk1, .* --trial"):
        on_one_disk(2, join=join).plan()


def test_two_fragments_on_one_disk_are_refused_also_among_three_machines() -> None:
    with pytest.raises(Invalid, match=r"shares a disk with /mnt/disk1, so two fragments .* --trial"):
        on_one_disk(2, join=THREE, code="4+2").plan()
    on_one_disk(2, join=THREE, code="4+2", trial=True).plan()


def test_rows_on_one_disk_follow_the_same_rule() -> None:
    box = Box(2, rows=Path("/fast"))
    fast = box.look(Path("/fast"))
    assert fast is not None
    for medium in box.mounted.values():
        medium.set(rows=fast.location)
    with pytest.raises(Invalid, match="its database would share a disk with /mnt/disk1"):
        box.plan()
    box.machine["join"], box.where = THREE, NetworkIdentity("", "", "nas-1", True)
    assert states(box.plan()) == ["new", "new"]


# --- strangers


@pytest.mark.parametrize("cause", ["belongs to another cluster than", "one is a copy"])
def test_a_stranger_ends_the_start_at_a_new_path_and_waits_at_an_old_one(cause: str) -> None:
    box = started(3)
    foreign = started(2, name="other", cluster="theirs").mounted[at(2)]
    stranger = foreign if "cluster" in cause else Medium(seen=box.mounted[at(3)].seen)
    box.paths.insert(0, at(0))
    box.mounted[at(0)] = stranger
    with pytest.raises(Invalid, match=r"^/mnt/disk0 .*(cluster|copy)"):
        box.plan()
    assert states(box.plan(box.paths[1:])) == ["waiting", "member", "member", "member"]
    box.mounted[at(2)] = box.mounted.pop(box.paths.pop(0))
    plan = box.plan()
    assert states(plan) == ["member", "waiting", "member"] and cause in plan.disks[1].problem


def test_one_disk_of_each_of_two_clusters_serves_neither() -> None:
    box = started(2)
    box.mounted[at(2)] = started(2, name="other", cluster="theirs").mounted[at(2)]
    with pytest.raises(Invalid, match="belongs to another cluster"):
        box.plan()


def test_a_disk_of_another_machine_of_the_cluster_is_served_with_a_warning() -> None:
    box = started(2)
    box.paths.append(at(3))
    box.mounted[at(3)] = started(1, name="nas-2").mounted[at(1)]
    plan = box.plan()
    assert peers(plan) == [*AS_FOUNDED[:2], ("nas-2-disk1", 7404)]
    assert "`atoll node set nas-2-disk1 --zone nas-1`" in plan.warnings[0]


def test_a_machine_keeps_its_name_if_only_a_disk_of_another_is_left() -> None:
    box = started(2)
    box.paths.append(at(3))
    box.mounted[at(3)] = started(1, name="nas-2").mounted[at(1)]
    box.start()
    del box.mounted[at(1)], box.mounted[at(2)]
    assert box.plan().peer.zone == "nas-1"


@pytest.mark.parametrize("name", ["nas-1", "nas-2"])
def test_a_reinstalled_machine_tells_its_own_disk_from_a_moved_one(name: str) -> None:
    box = Box(2, name=name)
    box.mounted = {at(number): started(1, name=f"nas-{number}").mounted[at(1)] for number in (1, 2)}
    assert box.plan().peer.zone == name


def test_a_machine_is_renamed_by_the_ring_and_not_by_an_option() -> None:
    box = started(2)
    plan = box.plan(zone="new")
    assert plan.peer.zone == "nas-1" and "--zone new`" in plan.warnings[0]
    del box.mounted[at(2)]
    box.mounted[at(1)].set(known=Known("ours", (), "set"))
    box.start()
    assert box.plan().peer.zone == "set"


# --- laws

PATHS = st.integers(1, 5).map(at)
STEPS = st.tuples(
    st.sampled_from(["swap", "unmount", "mount", "empty", "give", "drop", "hang", "rejoin", "start", "start"]),
    PATHS, PATHS,
)  # fmt: skip


def do(box: Box, drawer: list[Medium], step: str, path: Path, other: Path) -> None:
    medium = box.mounted.get(path)
    if step == "swap":
        box.swap(path, other)
    elif step in ("unmount", "empty", "mount"):
        put = Medium() if step == "empty" else drawer.pop(0) if step == "mount" and drawer else None
        drawer += [box.mounted.pop(path)] if medium else []
        box.mounted |= {path: put} if put else {}
    elif step == "give" and path not in box.paths:
        box.paths.append(path)
        box.mounted.setdefault(path, Medium())
    elif step == "drop" and path in box.paths and len(box.paths) > 1:
        box.paths.remove(path)
    elif step == "hang" and medium:
        medium.hangs = not medium.hangs
    elif step == "rejoin" and medium and medium.seen.member:
        medium.set(member=medium.seen.member + "x")


@settings(max_examples=few(40, 500), derandomize=True)
@given(st.lists(STEPS, max_size=25), st.randoms(use_true_random=False))
def test_whatever_happens_to_the_disks_the_plan_keeps_its_laws(steps: list[Any], chance: Any) -> None:
    """Goal: one disk always stays, so the machine never loses its roster."""
    box, drawer = Box(3), list[Medium]()
    box.paths.append(at(9))
    box.mounted[at(9)] = Medium()
    box.start()
    names: dict[str, str] = {}
    known = set(box.paths)
    for step in (*steps, ("start", at(1), at(1))):
        do(box, drawer, *step)
        known &= set(box.paths)
        if step[0] != "start":
            continue
        # Nothing can tell that a disk belongs to a path which has never had one.
        box.paths = [path for path in box.paths if path in known or path in box.mounted]
        plan = box.plan()
        known |= {disk.path for disk in plan.disks if disk.peer}
        assert not plan.may_bootstrap, "DISK-3"
        for column in zip(*peers(plan), strict=True):
            assert len(set(column)) == len(column), "names and ports are unique"
        held = {box.mounted[disk.path].seen.name for disk in plan.disks if disk.state == "member"}
        for disk in plan.disks:
            medium = box.mounted.get(disk.path)
            if disk.peer is None:
                assert disk.problem and disk.remedy
                assert not medium or medium.hangs or disk.state == "left", "DISK-5"
            else:
                assert medium is not None, "DISK-2"
                assert names.setdefault(medium.device, disk.peer.name) == disk.peer.name, "DISK-1"
                assert disk.peer.replace not in held, "no disk that is there is replaced"
        chance.shuffle(box.paths)
        assert sorted(peers(box.start())) == sorted(peers(plan)), "the order of the paths does not matter"
        box.start()
        writes = box.writes
        box.start()
        assert box.writes == writes, "a record is written only when it changes"


# --- disks that went on without each other


def with_rings(*rings: tuple[tuple[int, int], tuple[int, ...]]) -> Box:
    """A disk for each ring, which is given by its order and the numbers of its disks."""
    box = started(len(rings))
    media = list(box.mounted.values())
    for medium, (order, numbers) in zip(media, rings, strict=True):
        members = frozenset(
            media[one].seen.member if one < len(media) else f"absent {one}" for one in numbers
        )
        medium.set(known=replace(medium.seen.known, order=order, members=members))
    return box


@pytest.mark.parametrize(
    ("rings", "wanted"),
    [
        ((((0, 9), (0,)), ((1, 2), (1,))), ["waiting", "member"]),
        ((((1, 2), (0,)), ((1, 2), (1,))), ["member", "waiting"]),
        ((((0, 4), (0, 1)), ((0, 4), (0, 1)), ((1, 2), (2,))), ["waiting", "waiting", "member"]),
        ((((0, 2), (0,)), ((0, 1), (0, 1))), ["member", "member"]),  # the stale one joins as new
        ((((0, 5), (0,)), ((0, 1), (1, 9))), ["member", "member"]),  # it has no majority
        ((((), ()), ((1, 2), (1,))), ["member", "member"]),  # an earlier version wrote its file
    ],
)
def test_only_one_side_of_a_fork_is_served(rings: Any, wanted: list[str]) -> None:
    assert states(with_rings(*rings).plan()) == wanted


def test_the_side_of_a_fork_that_runs_stays() -> None:
    box = with_rings(((0, 9), (0,)), ((1, 2), (1,)))
    assert states(box.plan(running=[at(1)])) == ["member", "waiting"]


@pytest.mark.parametrize("ring", [((0, 9), (0,)), ((0, 9), (0, 9))])
def test_a_disk_that_an_override_left_behind_does_not_join_as_new(ring: Any) -> None:
    """Also while one of the sides lacks its majority."""
    assert states(with_rings(ring, ((1, 4), (1, 8))).plan()) == ["waiting", "member"]
    assert states(with_rings(ring, ((1, 4), (1,))).plan()) == ["waiting", "member"]


def test_a_stale_disk_that_runs_does_not_keep_out_the_newer_one() -> None:
    box = with_rings(((0, 1), (0, 9)), ((1, 4), (1,)))
    assert states(box.plan(running=[at(1)])) == ["member", "member"]


@pytest.mark.parametrize(
    ("old_ring", "own", "generation", "holds_more"),
    [
        ("alone", 0, 1, True),
        ("alone", 0, None, True),
        ("both", 0, 1, True),
        ("both", 1, 0, True),
        ("both", 0, 0, False),
        ("both", 1, 1, False),
    ],
)
def test_a_replaced_disk_is_to_be_emptied_only_if_the_cluster_has_its_writes(
    old_ring: str, own: int, generation: int | None, holds_more: bool
) -> None:
    """`own` is its generation, `generation` that of the other disks; None if they have not noted it."""
    box = started(2)
    old, box.mounted[at(1)] = box.mounted[at(1)], Medium()
    box.start()
    members = {old.seen.member} | ({box.mounted[at(2)].seen.member} if old_ring == "both" else set())
    old.set(known=replace(old.seen.known, order=(own, 2), members=frozenset(members)))
    ours = frozenset(one.seen.member for one in box.mounted.values())
    for medium in box.mounted.values() if generation is not None else ():
        medium.set(known=replace(medium.seen.known, order=(generation, 5), members=ours))
    box.paths.append(at(3))
    box.mounted[at(3)] = old
    for approved in (False, True):
        old.set(approved=approved)
        plan = box.plan()
        remedy = plan.disks[2].remedy
        assert states(plan) == ["member", "member", "waiting" if holds_more else "left"]
        assert ("recover export" in remedy, "empty" in remedy) == (holds_more, not holds_more)


def test_a_dead_disk_is_named_by_the_label_that_it_had(tmp_path: Path) -> None:
    box = Box(2, state=tmp_path)
    for number in (1, 2):
        box.mounted[at(number)].hardware = f"WD40, serial {number}"
    box.start()
    box.mounted[at(1)].hardware = ""  # unplugged, but still mounted
    box.start()
    box.mounted.clear()
    assert [disk.hardware for disk in box.plan().disks] == ["WD40, serial 1", "WD40, serial 2"]
    assert "(disk: WD40, serial 2)" in box.plan().disks[1].message


def test_a_shared_disk_is_refused_when_new_and_warned_of_when_in_use() -> None:
    box = started(2)
    assert not box.plan().warnings
    box.mounted[at(1)].disks, box.mounted[at(2)].disks = ("8:0",), ("8:0", "8:16")
    plan = box.plan()
    assert states(plan) == ["member", "member"] and [one.shares for one in plan.disks] == ["", str(at(1))]
    assert plan.warnings[0].startswith(f"{at(2)} shares a disk with {at(1)}")
    box.paths.append(at(3))
    box.mounted[at(3)] = Medium(disks=("8:16",))
    with pytest.raises(Invalid, match=f"shares a disk with {at(2)}"):
        box.plan()
    box.machine["trial"] = True
    assert not box.plan().warnings
