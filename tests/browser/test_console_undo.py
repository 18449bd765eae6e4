"""Undo and Take back in the control room, in a real browser: they work for as long as they are offered."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.support.cluster.ring_changes import filled, node_of, paused, ring_state
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, page_of, until
from tests.support.console.steps import PASSWORD, enter
from tests.support.waiting import wait_until

LEFT = "peer-4 has left the ring already"


def confirm(page: Page, action: str, said: str) -> None:
    """Make a change to peer-4, and keep its message open."""
    page.get_by_role("button", name=f"{action}…").click()
    if action == "Remove":
        page.get_by_label("Type peer-4").fill("peer-4")
    page.get_by_role("button", name=action, exact=True).click()
    until(page, said, ".toasts")
    page.locator(".toast").hover()


def test_a_removal_is_undone_while_its_data_moves_and_not_offered_afterwards(tmp_path: Path) -> None:
    """Goal: Undo and Take back abort the change. Undo is withdrawn once somebody else has changed the ring, and once the
    peer has left. So is the button of an open dialog about that peer, and Break something no longer waits for it to be
    brought back. A dialog says when it has to wait for another change."""
    with filled(tmp_path, 4, objects=10, first=4) as world, browsers() as browser:
        operator = json.dumps({"name": "olga", "password": PASSWORD, "role": "operator"}).encode()
        assert world.call("POST", "/v1/users", operator).status == 201
        with page_of(browser, f"{world.api_url()}/admin") as page:
            enter(page, "olga")
            page.keyboard.press("2")
            page.locator(".peer-table").get_by_role("link", name="peer-4").click()
            undo = page.get_by_role("button", name="Undo")
            submit = page.locator("dialog [type=submit]")
            with paused(world, "transition", "peer-1", "peer-2", "peer-3"):
                confirm(page, "Remove", "leaves once its data has moved")
                undo.click()
                until(page, "Undone", ".toasts")
                assert ring_state(world, "peer-4") == "active"
                assert world.json_of("/v1/cluster")["epoch"]["kind"] == "final"

                confirm(page, "Drain", "is being drained")
                confirm(page, "Take back", "gets its share again")
                assert ring_state(world, "peer-4") == "active"

                confirm(page, "Drain", "is being drained")
                assert world.call("POST", "/v1/cluster/nodes/peer-4/undrain").status == 200
                assert world.call("POST", "/v1/cluster/nodes/peer-3/drain").status == 200
                undo.wait_for(state="hidden")
                until(page, "is being drained", ".toasts")
                page.get_by_role("button", name="Drain…").click()
                until(page, "wait until it has ended", "dialog")
                assert submit.is_disabled()
                assert world.call("POST", "/v1/cluster/nodes/peer-3/undrain").status == 200
                expect(submit).to_be_enabled(timeout=120_000)
                page.keyboard.press("Escape")

                # Undo would also resume the three peers that were paused before.
                page.keyboard.press("5")
                page.get_by_role("button", name="Resume all").wait_for()
                page.get_by_role("button", name="More about Moving data to new owners").click()
                page.get_by_role("menuitem", name="Pause…").click()
                page.get_by_role("button", name="Pause", exact=True).click()
                assert "Undo" not in until(page, "Paused", ".toasts")
                assert world.call("POST", "/v1/cluster/workers/transition/resume?node=peer-4").status == 200
                page.go_back()

                confirm(page, "Remove", "leaves once its data has moved")
                assert undo.is_visible()

                # The confirmation arrives before the event that tells of the departure.
                page.get_by_role("button", name="Take back…").click()
                problem = {"error": {"code": "NoSuchNode", "message": "there is no peer 'fc0a'"}}
                page.route("**/undrain", lambda route: route.fulfill(status=404, json=problem), times=1)
                submit.click()
                assert "fc0a" not in until(page, LEFT, "body") and submit.all_inner_texts() == ["OK"]
                page.keyboard.press("Escape")

                page.get_by_role("button", name="Take back…").click()
                until(page, "move", "dialog .impact b")
            assert "use-this-disk" in until(page, LEFT, "body") and submit.all_inner_texts() == ["OK"]
            page.keyboard.press("Escape")
            until(page, "It has left the ring.")
            assert not undo.is_visible() and not node_of(world, "peer-4")
            page.keyboard.press("Control+z")
            until(page, "The ring has changed since. Nothing was undone.", ".toasts")

            # Only `atoll dev` knows of broken peers, so its answer is faked.
            now = datetime.now(UTC).isoformat()
            killed = {"name": "peer-4", "state": "dead", "since": now}
            dev = {"dev": True, "ticket": "", "time": now, "peers": [killed]}
            page.route("**/v1/dev", lambda route: route.fulfill(json=dev))
            page.reload()
            page.get_by_role("link", name="Break something").first.click()
            assert "brought back" not in until(page, "removed from the ring", ".aftermath")


@pytest.mark.slow
def test_the_undo_of_a_limit_is_withdrawn_once_another_is_set(cluster: ClusterWorld) -> None:
    def limits() -> set[float | None]:
        workers = cluster.json_of("/v1/cluster/workers")["workers"]
        return {one["per_second"] for one in workers if one["worker"] == "scrub"}

    def set_limit(typed: str) -> None:
        page.get_by_role("button", name="More about Checking disks").click()
        page.get_by_role("menuitem", name="Limit…").click()
        page.get_by_role("spinbutton").fill(typed)
        page.get_by_role("button", name="Apply").click()
        until(page, "The limit is set", ".toasts")
        page.locator(".toast").hover()

    operator = json.dumps({"name": "undo-olga", "password": PASSWORD, "role": "operator"}).encode()
    assert cluster.call("POST", "/v1/users", operator).status == 201
    with browsers() as browser, page_of(browser, f"{cluster.api_url()}/admin") as page:
        enter(page, "undo-olga")
        page.keyboard.press("5")
        undo = page.get_by_role("button", name="Undo")
        set_limit("0.3")
        assert undo.is_visible()
        assert cluster.call("POST", "/v1/cluster/workers/scrub/throttle?per_second=7").status == 200
        undo.wait_for(state="hidden")
        assert "The limit is set" in page.inner_text(".toasts")
        page.keyboard.press("Control+z")
        until(page, "The limit has changed since. Nothing was undone.", ".toasts")
        wait_until(lambda: limits() == {7}, "all peers report the other limit")

        page.reload()
        set_limit("0.3")
        wait_until(lambda: limits() == {0.3}, "all peers report the new limit")
        undo.click()
        until(page, "Undone", ".toasts")
        wait_until(lambda: limits() == {7}, "the former limit is back")
    assert cluster.call("POST", "/v1/cluster/workers/scrub/throttle?per_second=0").status == 200
