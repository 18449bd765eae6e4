"""The console in a real browser, on machines whose peers share an address."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.support.cluster.machine_world import MachineWorld
from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.console.steps import PASSWORD, register, submit_sign_in, upload


@pytest.mark.slow
def test_the_page_goes_on_at_another_machine(tmp_path: Path) -> None:
    (letter := tmp_path / "letter.txt").write_text("Dear Ann")
    with (
        MachineWorld(tmp_path, 3, 2) as world,
        browsers() as browser,
        page_of(browser, world.machines[0].url) as page,
    ):
        register(page, "ann")
        world.machines[0].kill()
        upload(page, letter)
        until(page, "1 file stored")
        until(page, "went on after an interruption", "aside")


@pytest.mark.slow
def test_the_control_room_follows_a_machine_until_it_has_left(tmp_path: Path) -> None:
    with (
        MachineWorld(tmp_path, 4, 2) as world,
        world.client(0) as root,
        browsers() as browser,
        page_of(browser, f"{world.machines[0].url}/admin") as page,
    ):
        root.create_user("olga", password=PASSWORD, role="operator")
        submit_sign_in(page, "olga")
        page.get_by_role("link", name="Peers", exact=True).click()
        until(page, "8 peers on 4 machines; all alive")
        expect(page.locator("tr.inside")).to_have_count(8)
        last = world.machines[3].json_of("/v1/cluster")["peer"]["name"]
        (zone,) = (
            one["zone"] for one in world.machines[0].json_of("/v1/cluster")["nodes"] if one["name"] == last
        )
        page.get_by_role("link", name=zone, exact=True).click()
        until(page, "may be stopped")
        assert not (found := violations(page)), found
        page.get_by_role("button", name="Remove…").click()
        page.locator("dialog input").fill(zone)
        page.locator("dialog").get_by_role("button", name="Remove").click()
        until(page, "not in the ring", ".one-peer")
        expect(page.locator(".one-peer button")).to_have_count(0)
        page.get_by_role("link", name="All peers").click()
        until(page, "6 peers on 3 machines; all alive")
        world.machines[2].kill()
        expect(page.locator("tr.machine.down")).to_have_count(1)
