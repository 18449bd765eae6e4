"""What status promises if each machine keeps all its databases on one SSD."""

import pytest

from tests.support.status.machines import Machines


@pytest.mark.parametrize(
    ("disks", "code", "tolerates"),
    [
        ((4,), "", 0),
        ((4,), "2+2", 0),
        ((2, 2), "", 0),
        ((2, 2, 2), "", 1),
        ((2, 2, 2), "4+2", 1),
        ((2, 2, 2), "5+1", 0),
    ],
)
def test_a_disk_may_fail_only_if_the_ssd_may(disks: tuple[int, ...], code: str, tolerates: int) -> None:
    world = Machines(*disks, code=code)
    assert world.told()["tolerates"] == 1
    world = Machines(*disks, code=code)
    world.more = {one.name: {"rows_apart": [one.zone, "/ssd"]} for one in world.epoch.members}
    told = world.told()
    summary = told["summary"]
    assert (told["verdict"], told["tolerates"]) == ("healthy", tolerates)
    assert not code or told["coding"]["survives_disks"] == tolerates
    assert ("keep their databases in /ssd" in summary["told"]) == (not tolerates)
    assert any("touch /ssd/mirrored" in line for line in summary["advice"]) == (not tolerates)
    assert "two copies" not in summary["title"]
