"""Search and Recent with what is shared, who added a file, and an album as a guest sees it."""

import json

import pytest
from playwright.sync_api import Browser, expect

from tests.support.api.steps import Api
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.media import heic, video
from tests.support.console.photos import photo
from tests.support.console.steps import PASSWORD, Owner, choose, submit_sign_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def share(owner: Owner, **what: object) -> str:
    made = owner.call("POST", "/v1/shares", json.dumps({"bucket": owner.drive, **what}).encode())
    assert made.status == 201, made.json
    return str(made.json.get("url"))


def test_search_and_recent_have_each_shared_file_once_and_say_what_is_missing(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, "search-ann"), Owner(cluster, his, "search-bob")
        ann.store("Zoe's/Trip/Day/Zoë.txt", "Zoe's/Trip/plan.txt", "Zoe's/zoe.md", "Zoe's/zoe.md.private")
        bob.store("zoe-signed.txt")
        for what in ({"prefix": "Zoe's/Trip/"}, {"prefix": "Zoe's/Trip/Day/"}, {"key": "Zoe's/zoe.md"}):
            share(ann, user=bob.name, **what)
        names = his.locator(".hits .name")
        his.get_by_role("searchbox").fill("zoe")
        expect(names).to_have_text(["zoe.md", "Zoë.txt"])
        for typed in ("delete", "sign"):
            his.evaluate(f"location.hash = '#/{bob.drive}/'")
            expect(his.locator("h1")).to_have_text("My files")
            choose(his, "zoe-signed.txt")
            his.keyboard.press("Control+k")
            his.keyboard.type(f"{typed}\n")
            until(his, "Deleted" if typed == "delete" else "“sign”", "h1")

        his.set_viewport_size({"width": 390, "height": 800})
        his.get_by_role("link", name="Search").click()
        expect(his.get_by_label("Search your files")).to_be_focused()
        his.keyboard.type("Zoë\n")
        expect(names).to_have_text(["zoe-signed.txt", "zoe.md", "Zoë.txt"], use_inner_text=True)
        assert "Zoe's" not in his.inner_text(".hits") and not violations(his)
        names.nth(1).click()
        until(his, "zoe.md", ".viewer")
        his.keyboard.press("Escape")
        his.wait_for_url("**/~search/*")
        his.get_by_role("link", name="Trip / Day").click()
        until(his, "by search-ann", "virtual-list")
        his.get_by_role("link", name="Recent").click()
        expect(names).to_have_count(4)

        his.route("**/objects?prefix=*zoe.md*", lambda route: route.fulfill(status=500, json={}))
        his.reload()
        until(his, "“zoe.md” cannot be read")
        expect(names).to_have_count(3)
        his.unroute("**/objects?prefix=*zoe.md*")
        his.get_by_role("button", name="Try again").click()
        expect(names).to_have_count(4)
        many = [
            {"key": f"Zoe's/Trip/{number}", "size": 1, "modified": "2026-01-01T00:00:00Z", "content_type": ""}
            for number in range(25_000)
        ]
        endless = json.dumps({"objects": many, "next": "more"})
        his.route(
            "**/objects?prefix=*Trip*",
            lambda route: route.fulfill(body=endless, content_type="application/json"),
        )
        his.get_by_role("link", name="Search").click()
        his.get_by_role("searchbox").fill("zoe")
        until(his, "Only the first 100,000 names of “Trip”")
        his.get_by_role("searchbox").fill("11")
        until(his, "the first 200 hits")


def test_a_user_without_a_drive_finds_what_a_group_has(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url()) as his:
        ann, api = Owner(cluster, hers, "search-amy"), Api(cluster)
        tenant, _ = api.user()
        api.call(
            "PUT", "/v1/groups/{group}", {"policies": ["readwrite"]}, one="kids", query=f"?tenant={tenant}"
        )
        kid, _ = api.user(tenant=tenant, groups=["kids"], password=PASSWORD)
        ann.store("Łódź/Straße.txt")
        share(ann, prefix="", group=f"{tenant}/kids")
        submit_sign_in(his, kid)
        until(his, "No drive yet")
        his.keyboard.press("Control+k")
        his.keyboard.type("lodz strasse\n")
        until(his, "Straße.txt", ".hits")


def test_a_guest_leafs_through_an_album(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        ann = Owner(cluster, page, "search-eve")
        ann.store("Trip/1.jpg", body=photo(400, 300))
        ann.store("Trip/2.heic", body=heic())
        ann.store("Trip/4.mov", body=video())
        ann.store("Trip/3.mov", "Trip/5.mov", "Trip/.DS_Store", "Trip/._1.jpg", "Trip/__MACOSX/a")
        page.set_viewport_size({"width": 390, "height": 800})
        page.route("**/1.jpg?preview=small", lambda route: route.fulfill(status=503), times=1)
        page.goto(share(ann, prefix="Trip/"))
        expect(page.locator("li span")).to_have_text(["1.jpg", "2.heic", "3.mov", "4.mov", "5.mov"])
        wait_until(
            lambda: page.locator(".tiles img").first.evaluate("one => one.naturalWidth"), "a second try"
        )
        wait_until(lambda: page.locator(".tiles img").nth(3).evaluate("one => one.naturalWidth"), "a still")
        page.get_by_role("link", name="1.jpg").click()
        page.wait_for_url("**/1.jpg")
        page.keyboard.press("ArrowRight")
        page.wait_for_url("**/2.heic")
        assert page.locator(".look img").evaluate("one => one.naturalWidth")
        page.dispatch_event("img", "touchstart", {"touches": [{"identifier": 0, "clientX": 300}]})
        page.dispatch_event("img", "touchend", {"changedTouches": [{"identifier": 0, "clientX": 100}]})
        page.wait_for_url("**/3.mov")
        assert "3 of 5" in until(page, "cannot play")
        assert not page.locator("video[controls]").count()
        page.keyboard.press("Escape")
        page.locator(".tiles").wait_for()
