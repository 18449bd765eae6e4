"""What surrounds the files in the page: what it loads, what it says about the peers, and whether its parts keep apart."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import PATIENCE_S, load_rest, page_of, until
from tests.support.console.first_view import first_view
from tests.support.console.steps import PASSWORD, Owner, enter, upload
from tests.support.ports import free_base
from tests.support.screens.__main__ import dev_cluster, kill
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
PATIENCE_MS = PATIENCE_S * 1000
LISTING = re.compile(r"/objects\?")
SPILLS = """selector => [...document.querySelectorAll(selector)]
  .filter(one => one.scrollWidth > one.clientWidth + 1).map(one => one.innerText)"""
"""The texts of those elements whose content is wider than they are."""
NEWCOMERS = """async () => {
  const { src } = document.querySelector("script[type=module]");
  return (await import(new URL("link/members.js", src))).newcomers.value.some(one => one.alive);
}"""
BROKEN_PORTS = """() => [...document.querySelectorAll(".copyable code")].filter(code => {
  const last = [...code.childNodes].findLast(one => one.nodeType === Node.TEXT_NODE);
  const port = new Range();
  port.setStart(last, last.data.lastIndexOf(":"));
  port.setEnd(last, last.length);
  return port.getClientRects().length > 1;
}).map(code => code.innerText)"""


@pytest.fixture(scope="module")
def drive(cluster: ClusterWorld, browser: Browser) -> Iterator[Page]:
    """A user's page, which shows a drive with one file."""
    with page_of(browser, cluster.api_url(), 1280) as page:
        ann = Owner(cluster, page, "frame-ann")
        ann.store("Letters/first.txt", body=b"Dear Ann")
        page.reload()
        until(page, "Letters")
        load_rest(page)
        yield page


def operator(world: ClusterWorld, page: Page, name: str) -> None:
    wanted = json.dumps({"name": name, "password": PASSWORD, "role": "operator"}).encode()
    assert world.call("POST", "/v1/users", wanted).status == 201
    enter(page, name)


def test_a_folder_is_shown_by_the_scripts_whose_bytes_are_counted(cluster: ClusterWorld, drive: Page) -> None:
    """Goal: the list needs no script but those of `first_view`."""
    counted, scripts = first_view(), re.compile(r"/assets/\w+/(.*\.js)$")

    def only_counted(route: Route) -> None:
        found = scripts.search(route.request.url)
        route.continue_() if found and found[1] in counted else route.abort()

    with drive.context.new_page() as page:
        page.route(scripts, only_counted)
        page.goto(f"{cluster.api_url()}/")
        until(page, "Letters")


def test_only_a_silent_peer_has_stopped_answering_and_only_until_it_is_back(
    cluster: ClusterWorld, drive: Page
) -> None:
    """Goal: peers that answer 503 are not called silent, and the page does not promise that nothing is lost. A user
    reads nothing about peers."""

    def no_majority(route: Route) -> None:
        error = {"error": {"code": "Unavailable", "message": "no majority"}}
        route.fulfill(status=503, json=error, headers={"access-control-allow-origin": cluster.api_url()})

    drive.route(LISTING, no_majority)
    drive.locator("virtual-list").get_by_text("Letters").dblclick()
    said = until(drive, "The storage is not available")
    assert "peer" not in said and "does not answer" not in said
    assert "Nothing is lost" not in said
    drive.unroute(LISTING)
    first = re.compile(re.escape(cluster.api_url()) + "/")
    drive.route(first, lambda route: route.abort())
    until(drive, "first.txt", "virtual-list")
    assert "peer" not in until(drive, "address does not answer", ".rail")
    drive.unroute(first)
    expect(drive.locator(".rail")).not_to_contain_text("does not answer", timeout=PATIENCE_MS)


def test_a_message_does_not_cover_the_uploads(drive: Page, tmp_path: Path) -> None:
    def hold_writes(route: Route) -> None:
        if route.request.method == "GET":
            route.continue_()

    (letter := tmp_path / "second.txt").write_text("Dear Ben")
    upload(drive, letter)
    until(drive, "1 file stored")
    drive.evaluate(
        """async () => {
          const { src } = document.querySelector("script[type=module]");
          (await import(new URL("ui/toast.js", src))).fail("A long message. ".repeat(9));
        }"""
    )
    for place in ("folder", "without panel", "recent"):
        drive.set_viewport_size({"width": 1280, "height": 800})
        if place == "without panel":
            drive.get_by_role("button", name="Panel with details").click()
        elif place == "recent":
            drive.context.route("**/v1/buckets/**", hold_writes)  # a finished list would go away
            (letter := tmp_path / "third.txt").write_text("Dear Cy")
            upload(drive, letter)
            until(drive, "Uploading 1 file")
            drive.evaluate("location.hash = '#/~recent'")
            drive.get_by_role("heading", name="Recent").wait_for()
        for width in (1280, 1100, 900, 390):
            drive.set_viewport_size({"width": width, "height": 800})
            a, b = (drive.locator(one).bounding_box() for one in (".toast", ".tray"))
            assert a and b
            apart = a["x"] + a["width"] <= b["x"] or a["y"] + a["height"] <= b["y"]
            assert apart, (place, width, a, b)


def test_a_pasted_reset_link_is_taken_and_the_control_room_keeps_its_texts_apart(
    cluster: ClusterWorld, browser: Browser
) -> None:
    """Goal: a link from a mail works in a tab that shows the sign-in. At 1,280 pixels and with times of twelve hours, no
    text runs into its neighbour, and no address breaks within its port."""
    with page_of(browser, f"{cluster.api_url()}/admin", 1280, locale="en-US") as page:
        until(page, "Sign in")
        for code in ("first-code", "second-code"):
            page.evaluate("code => location.hash = `#/~reset/${code}`", code)
            expect(page.get_by_label("Code", exact=True)).to_have_value(code, timeout=PATIENCE_MS)
        page.get_by_role("button", name="Back").click()
        page.evaluate("location.hash = '#/~control'")
        operator(cluster, page, "frame-op")
        until(page, "If peer-1 fails, this page can use 2 other peers.")
        page.evaluate("location.hash = '#/~control/people'")
        until(page, "frame-op signed in")
        assert not page.evaluate(SPILLS, ".audit time")
        page.evaluate("location.hash = '#/~control/peers/peer-2'")
        until(page, "open files")
        for width in (1280, 390):
            page.set_viewport_size({"width": width, "height": 800})
            assert not page.evaluate(SPILLS, ".peer-facts dd, .log time")
            assert not page.evaluate(BROKEN_PORTS)


def test_the_control_room_follows_peers_that_join_leave_and_die(browser: Browser, tmp_path: Path) -> None:
    """Goal: a peer that joins is not asked against the page's policy, and is used after the next change of place. A
    removed peer is no failure. The ring labels peers by their names. A second failure is not called harmless."""
    with (
        dev_cluster(tmp_path, free_base(6)) as world,
        page_of(browser, f"{world.api_url()}/admin") as page,
    ):
        operator(world, page, "op")
        page.get_by_role("link", name="Break something").click()
        until(page, "people go on working")
        page.get_by_role("button", name="Add a peer").click()
        wait_until(lambda: page.evaluate(NEWCOMERS), "the page knows of the new peer", PATIENCE_S)
        expect(page.locator(".toast")).to_have_count(0, timeout=PATIENCE_MS)
        until(page, "can use 4 other peers")
        page.get_by_role("link", name="Overview").click()
        until(page, "can use 5 other peers")
        until(page, "All is well")
        page.get_by_role("link", name="Break something").click()
        until(page, "peer-4", ".victims")
        removal = world.atoll("node", "remove", "peer-4", "--confirm", "peer-4")
        assert removal.returncode == 0, removal.stderr
        expect(page.locator(".victims")).not_to_contain_text("peer-4", timeout=PATIENCE_MS)
        expect(page.get_by_role("button", name="Bring all back")).to_be_disabled()
        assert "killed" not in page.inner_text(".aftermath")
        kill(world, 4)
        until(page, "Another failure would disturb")
        assert "people go on working" not in page.inner_text(".lab")
        page.get_by_role("button", name="Kill peer-6").click()
        page.get_by_role("link", name="Overview").click()
        expect(page.locator(".ring .label.dead")).to_have_text(["5", "6"], timeout=PATIENCE_MS)
        assert "peer-4 removed from the ring" in (tmp_path / "dev.log").read_text()


def test_a_new_peer_costs_nobody_their_work_and_is_offered_if_no_other_answers(
    cluster: ClusterWorld, browser: Browser
) -> None:
    """Goal: the page does not load itself again while a dialog is open. Here peer-3 is new, because the first list of
    the members lacks it."""

    def without_third(route: Route) -> None:
        told = route.fetch().json()
        route.fulfill(json=told | {"members": [one for one in told["members"] if one["name"] != "peer-3"]})

    with page_of(browser, "about:blank") as page:
        page.route("**/v1/console", without_third, times=1)
        page.goto(cluster.api_url())
        ann = Owner(cluster, page, "frame-ben")
        assert page.evaluate(NEWCOMERS)
        page.get_by_role("button", name="New drive").click()
        page.get_by_role("button", name="Cancel").focus()
        with page.expect_request_finished(lambda one: one.url.endswith("/health")):
            page.evaluate("location.hash = '#/~you'")
        until(page, "Access keys")
        page.get_by_role("button", name="Cancel").click()
        assert page.evaluate(NEWCOMERS), "it is still the same page"
        for index in (0, 1):
            page.route(f"{cluster.api_url(index)}/**", lambda route: route.abort())
        page.evaluate("drive => location.hash = `#/${drive}/other/`", ann.drive)
        link = page.get_by_role("link", name="Try its other address.")
        assert link.get_attribute("href") == f"{cluster.api_url(2)}/#/{ann.drive}/other/"
