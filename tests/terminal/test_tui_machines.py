"""`atoll top` by machine: the tables, the actions on a machine, and one line for its death."""

from datetime import UTC, datetime

from textual.pilot import Pilot

from atoll.client import Event
from tests.support.status.machines import Machines
from tests.support.terminal.canned import finished, play, screen, tell, until
from tests.support.terminal.obeying import Obeying
from tui.app import TopApp
from tui.dashboard.reasons import reason_lines
from tui.model import cluster_of
from tui.state import State


def flat(app: TopApp) -> str:
    return " ".join(screen(app).split())


def death(name: str) -> Event:
    at = datetime(2026, 11, 21, tzinfo=UTC).isoformat()
    return Event(
        "log",
        {
            "id": name,
            "time": at,
            "code": "peer_dead",
            "about": [name],
            "message": f"{name} (10.0.0.3:7402) is dead",
        },
    )


def test_machines_in_trouble_come_first_and_actions_apply_to_a_whole_machine() -> None:
    world, client = Machines(4, 4, 4), Obeying()
    world.fail("m2-3")
    world.disk("m2", "/mnt/disk5", "not_mounted")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        shown = flat(app)
        assert "May a machine fail? Not now" in shown and "replace /mnt/disk3 on m2" in shown
        assert "Working, but /mnt/disk3 on m2 has failed" in shown
        assert (
            shown.index("1 of 4 down")
            < shown.index("/mnt/disk3 m2-3 ✗ disk failed")
            < shown.index("m1 ● alive")
        )
        assert "/mnt/disk1" not in shown and "2 peers of m3 are dead" in shown and "m3-1 (" not in shown
        await pilot.press("2", *["down"] * 10, "D")
        await tell(app, pilot)
        assert "/mnt/disk1 m1-1" in flat(app) and "/mnt/disk5 holds no peer" in flat(app)
        await pilot.press("down", "D")
        await until(pilot, lambda: "Drain the machine m3?" in screen(app) and "Afterwards" in screen(app))
        await pilot.click("#dialog-yes")
        await finished(app)
        await until(pilot, lambda: "Drain the machine m3?" not in screen(app))
        await pilot.press("P")
        await until(pilot, lambda: "Lost and damaged" in screen(app))
        await pilot.click("#dialog-yes")
        await finished(app)

    play([Event("cluster", world.told()), death("m3-1"), death("m3-2")], story, size=(110, 34), client=client)
    paused = [("pause", "all", one.id) for one in world.view.find_all("m3")]
    assert client.asked == [("drain", "machine:m3", True), ("drain", "machine:m3", False), *paused]


def test_a_command_in_a_remedy_is_never_cut_off() -> None:
    world = Machines(2)
    world.fail("m1-2")
    lines = reason_lines(State(cluster=cluster_of(world.told())), 60, unicode=True, room=0)
    shown = " ".join(" ".join(words for words, _ in lines).split())
    assert "`atoll recover epoch --data /mnt/disk1 --lost m1-2 --accept-data-loss`" in shown


def test_one_disk_is_one_row_and_has_its_notice() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "nothing has a second copy" in flat(app) and "m1 /mnt/disk1 m1-1 <" in flat(app)

    play([Event("cluster", Machines(1).told())], story)
