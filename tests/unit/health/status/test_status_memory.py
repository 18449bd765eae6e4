"""The note on databases that outgrow the memory."""

import re

import pytest

from tests.support.status.machines import Machines


def notes(memory_gib: float, *databases_gib: float) -> list[str]:
    """Of three machines with two disks. The peers beyond `databases_gib` have an earlier version."""
    world = Machines(2, 2, 2)
    world.more = {
        name: {"cache": {"memory_bytes": int(memory_gib * 2**30), "database_bytes": int(size * 2**30)}}
        for name, size in zip(sorted(one.name for one in world.epoch.members), databases_gib, strict=False)
    }
    status = world.told()
    assert status["verdict"] == "healthy" and not status["warnings"]
    return [note["message"] for note in status["notes"] if note["code"] == "databases_outgrow_memory"]


def test_each_machine_gets_its_figures_and_the_advised_memory_is_enough() -> None:
    first, second = notes(8, 5, 5, 3, 0)
    assert re.search(r"take 10(\.0)? GiB.* in 8(\.0)? GiB", first) and "--rows DIR" in second
    assert "DIR/mirrored" in first, "or the move is refused"
    assert not notes(0.95 * int(re.findall(r"with (\d+) GiB", first)[0]), 5, 5)


@pytest.mark.parametrize("sizes_gib", [(8,), (8, 1, 1, 1, 1, 1, 1), (1, 0, 0), (0.3, 0.01, 0.01)])
def test_databases_that_fit_or_are_on_ssds_get_no_note(sizes_gib: tuple[float, ...]) -> None:
    assert not notes(*sizes_gib)
