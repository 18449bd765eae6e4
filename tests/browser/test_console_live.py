"""An open folder and its total follow what others change, at a bounded cost."""

import json
import re
import secrets
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.clock import PageClock
from tests.support.console.steps import Owner, choose, submit_sign_in, upload
from tests.support.waiting import wait_until

LIST = "virtual-list"
LISTING = re.compile(r"/objects\?")


@pytest.fixture
def page(cluster: ClusterWorld, browser: Browser) -> Iterator[Page]:
    with page_of(browser, cluster.api_url()) as page:
        yield page


@pytest.fixture
def ann(cluster: ClusterWorld, page: Page) -> Owner:
    return Owner(cluster, page, f"live-{secrets.token_hex(3)}")


def set_hidden(page: Page, hidden: bool) -> None:
    page.evaluate(
        """value => {
          Object.defineProperty(document, "hidden", { value, configurable: true });
          document.dispatchEvent(new Event("visibilitychange"));
        }""",
        hidden,
    )


def listings(urls: list[str]) -> int:
    return sum(bool(LISTING.search(url)) for url in urls)


def test_only_a_tab_in_use_polls(cluster: ClusterWorld, page: Page, ann: Owner) -> None:
    ann.store("Trip/a.txt", "old.txt")
    clock = PageClock(page, f"{ann.drive}/")
    ann.store("new.txt")
    ann.call("DELETE", "/v1/buckets/<drive>/objects/old.txt")
    clock.advance(10)
    assert "new.txt" in page.inner_text(LIST) and "old.txt" not in page.inner_text(LIST)
    ann.store("next.txt")  # the first pause had begun before the change
    clock.advance(10)
    assert "next.txt" in page.inner_text(LIST)

    assert listings(clock.advance(270, 270))
    audit = cluster.json_of(f"/v1/audit?user={ann.name}")["events"]
    clock.advance(10, 10)
    ann.store("idle.txt")
    assert not clock.advance(600, 100)
    page.mouse.move(5, 5)
    until(page, "idle.txt", LIST)

    clock.advance(4)
    set_hidden(page, True)
    ann.store("hidden.txt")
    assert not clock.advance(200, 100)
    set_hidden(page, False)
    until(page, "hidden.txt", LIST)
    assert cluster.json_of(f"/v1/audit?user={ann.name}")["events"] == audit


@pytest.mark.slow
def test_a_refresh_disturbs_nothing(page: Page, ann: Owner, tmp_path: Path) -> None:
    ann.store(*(f"m{number}.txt" for number in range(40)))
    clock = PageClock(page, f"{ann.drive}/")
    page.locator(LIST).press("End")
    selected = page.locator(".row[aria-selected=true]")
    place = selected.bounding_box()

    def others_add(*keys: str) -> None:
        before = int(page.get_attribute(LIST, "aria-rowcount") or 0)
        ann.store(*keys)
        clock.advance(10)
        assert page.get_attribute(LIST, "aria-rowcount") == str(before + len(keys))
        assert "m39.txt" in selected.inner_text() and selected.bounding_box() == place

    page.keyboard.press("F2")
    page.keyboard.type("half")
    others_add("a.txt", "b.txt", "z.txt")
    page.keyboard.type("way")
    assert page.input_value("dialog input") == "halfway.txt"
    page.keyboard.press("Escape")

    page.get_by_label("More for m39.txt").dispatch_event("click")
    others_add("c.txt")
    page.get_by_role("menuitem").first.click()
    until(page, "43 of 44", ".viewer")
    others_add("d.txt")
    ann.call("DELETE", "/v1/buckets/<drive>/objects/m39.txt")
    clock.advance(10)
    assert "m39.txt" in page.inner_text(".viewer h2") and not selected.count()
    page.keyboard.press("Escape")

    held: list[Route] = []
    page.context.route(
        "**/v1/buckets/**", lambda one: held.append(one) if one.request.method != "GET" else one.fallback()
    )
    (tmp_path / "m37b.txt").write_text("mine")
    upload(page, tmp_path / "m37b.txt")
    wait_until(lambda: page.title() and held, "the upload begins")  # routes are handled during calls
    assert listings(clock.advance(10))
    for route in held:
        route.continue_()
    page.context.unroute_all()
    page.clock.resume()
    expect(page.locator(LIST).get_by_text("m37b.txt")).to_have_count(1)


@pytest.mark.slow
def test_a_slow_or_failed_refresh_does_not_pile_up_and_recovers(page: Page, ann: Owner) -> None:
    ann.store("Trip/a.txt")
    clock = PageClock(page, f"{ann.drive}/")
    page.evaluate(
        """() => {
          const real = fetch, gate = new Promise(go => window.release = go);
          window.held = 0;
          window.fetch = (url, how) =>
            url.includes("delimiter") ? (held += 1, gate.then(() => real(url, how))) : real(url, how);
        }"""
    )
    clock.advance(40, 10)
    set_hidden(page, False)
    assert page.evaluate("held") == 1
    page.evaluate("release()")
    clock.settle()

    page.route(LISTING, lambda route: route.fulfill(status=500, json={}))
    clock.advance(40, 10)
    assert "Trip" in until(page, "This list is from", ".files")
    assert "1 B in 1 file" not in until(page, "Could not be counted", "aside")
    set_hidden(page, True)
    assert not clock.advance(100, 50)
    page.unroute(LISTING)
    ann.store("back.txt")
    set_hidden(page, False)
    assert "This list is from" not in until(page, "back.txt", ".files")
    until(page, "2 B in 2 files", "aside")

    page.route(LISTING, lambda route: route.fulfill(status=403, json={}))
    clock.advance(10)
    assert "Trip" not in until(page, "This cannot be opened", ".files")
    page.route(LISTING, lambda route: route.fulfill(status=401, json={}))
    clock.advance(10)
    until(page, "Sign in")
    assert not clock.advance(100, 50)
    page.unroute(LISTING)
    page.clock.resume()
    submit_sign_in(page, ann.name)
    until(page, "back.txt")
    expect(page.get_by_text("This cannot be opened")).to_have_count(0)


@pytest.mark.slow
def test_a_shared_folder_is_live_until_it_is_withdrawn(
    cluster: ClusterWorld, bucket: str, page: Page, ann: Owner
) -> None:
    terms = {"bucket": bucket, "prefix": "Trip/", "user": ann.name}
    share = cluster.call("POST", "/v1/shares", json.dumps(terms).encode()).json["id"]
    clock = PageClock(page, f"{bucket}/Trip/")
    cluster.call("PUT", f"/v1/buckets/{bucket}/objects/Trip/Day/a.txt", b"abc")
    clock.advance(10)
    until(page, "3 B in 1 file", "aside")
    cluster.call("DELETE", f"/v1/shares/{share}")
    clock.advance(10)
    assert "Day" not in until(page, "no longer shared with you", "main")
    assert not listings(clock.advance(100, 50))


@pytest.mark.slow
def test_a_total_includes_subfolders_and_follows_them(page: Page, ann: Owner) -> None:
    ann.store("a.txt", "Trip/b.txt", "Trip/Day/c.txt", body=bytes(100))
    clock = PageClock(page, f"{ann.drive}/")
    assert "(100 B)" not in until(page, "300 B in 3 files", "aside")
    ann.store("Trip/Day/d.txt")
    clock.advance(40, 10)
    until(page, "301 B in 4 files", "aside")
    choose(page, "Trip")
    until(page, "201 B in 3 files", "aside")

    page.set_viewport_size({"width": 390, "height": 844})
    page.locator(".split[data-closed]").wait_for()
    page.get_by_label("More for Trip").click()
    page.get_by_role("menuitem", name="Details").click()
    until(page, "201 B in 3 files", "dialog")
    page.keyboard.press("Escape")
    page.locator("dialog").wait_for(state="detached")
    assert not listings([url for url in clock.advance(80, 20) if "delimiter" not in url])


@pytest.mark.slow
def test_a_large_folder_is_read_again_and_counted_only_on_request(page: Page, ann: Owner) -> None:
    def seven_pages(route: Route) -> None:
        query = parse_qs(urlsplit(route.request.url).query)
        start = int(query.get("after", ["0"])[0])
        facts = {"size": 1000, "modified": "2020-01-01T00:00:00Z", "content_type": "", "etag": "e"}
        objects = [{"key": str(start + number), **facts} for number in range(1000)]
        after = str(start + 1000) if start < 6000 else None
        route.fulfill(json={"objects": objects, "prefixes": [] if start else ["Trip/"], "next": after})

    page.route(LISTING, seven_pages)
    clock = PageClock(page, f"{ann.drive}/")
    assert "At least 4.8 MiB in 5,000 files" in until(page, "too large to update by itself")
    assert not listings(clock.advance(80, 20))
    page.get_by_role("button", name="Refresh").click()
    assert listings(clock.settle()) == 7
    page.get_by_role("button", name="Calculate size").click()
    assert "At least" not in until(page, "6.7 MiB in 7,000 files", "aside")
    assert not listings(clock.advance(80, 20))
    page.clock.resume()
    assert not violations(page)
