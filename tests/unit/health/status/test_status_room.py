"""Free space is what the file systems can take, and every view has the same figure."""

from dataclasses import replace
from typing import Any

import pytest

from ring.changes import joint_of, replaced
from tests.support.status.machines import Machines
from tools.cli.cluster import text
from tui.dashboard import facts
from tui.model import cluster_of
from tui.state import State

GIB = 1 << 30


class Filled(Machines):
    """Each member holds 1 GiB. `free_gib` has, by name, what its file system has free instead of 70 GiB."""

    def __init__(self, *counts: int, shared: bool = False, code: str = "", **free_gib: int) -> None:
        super().__init__(*counts, code=code)
        self.used_bytes, self._shared, self._free_gib = GIB, shared, free_gib

    def _report(self, member: str) -> Any:
        one = self.member(member)
        room_bytes = GIB + self._free_gib.get(one.zone, 70) * GIB
        on = "all" if self._shared else one.name
        storage = {"room_bytes": room_bytes, "capacity_bytes": one.weight}
        return super()._report(member) | {"storage": storage, "file_system": on}


@pytest.mark.parametrize(
    ("world", "gib"),
    [
        (Filled(1, 1, 1), 70),
        (Filled(2, 2, 2), 140),
        (Filled(1, 1, 1, code="2+1"), 140),
        (Filled(1, 1, 1, m2=12), 12),
        (Filled(1, 1, 1, shared=True), 23),
    ],
)
def test_the_room_is_what_fits_until_the_first_disk_is_full(world: Filled, gib: int) -> None:
    told = world.told()
    assert told["room"]["bytes"] == pytest.approx(gib * GIB, rel=0.02)
    assert any(f"room for about {gib} GiB more" in line for line in text.summary(told))
    state = State()
    state.cluster = cluster_of(told)
    limit = " with 3 copies, limited by m2" * (gib == 12)
    assert facts.fact_lines(state, 80, unicode=True)["room"].plain.endswith(f"about {gib} GiB more{limit}")


def test_a_disk_that_other_files_fill_is_full_however_large_it_is() -> None:
    told = Filled(1, 1, 1, code="2+1", m2=0).told()
    assert [node["standing"]["space"] for node in told["nodes"]] == ["fine", "act", "fine"]
    assert [node["free_bytes"] for node in told["nodes"]] == [70 * GIB, 0, 70 * GIB]
    assert told["room"]["bytes"] == 0 and told["coding"]["used_bytes"] <= told["coding"]["usable_bytes"]


def test_a_new_disk_does_not_share_its_room_with_the_one_that_it_replaces() -> None:
    """Goal: both report the same file system, because the new disk has got the old one's device number."""
    world = Filled(1, 1, 1)
    before, old = world.told()["room"], world.member("m2-1")
    new = replace(old, id="f" * len(old.id))
    world.epoch = joint_of(world.epoch, replaced(world.epoch, old.id, new))
    told = world.told()
    assert [node["free_bytes"] for node in told["nodes"]] == [70 * GIB] * 3
    assert told["room"]["bytes"] == before["bytes"]


def test_peers_that_do_not_tell_their_free_space_give_no_figure() -> None:
    assert "room" not in Machines(1, 1, 1).told()


@pytest.mark.parametrize(
    ("world", "ending"),
    [
        (Filled(4, code="2+2"), "140 GiB more"),
        (Filled(4, 2, code="2+2"), "140 GiB more, limited by m2, which gets 50 % of the data"),
        (Filled(4, 4, code="2+2"), "280 GiB more"),
        (Filled(4, 2), "140 GiB more"),
        (Filled(4, 2, m2=40), "80 GiB more, limited by m2, which gets 33 % of the data"),
    ],
)
def test_a_machine_that_leaves_the_space_of_others_unused_is_named(world: Filled, ending: str) -> None:
    assert world.told()["room"]["message"].endswith(ending)
