"""Going back in time in the page, with real peers."""

import json
import math
import time
from urllib.parse import quote

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import load_rest, page_of, until, violations
from tests.support.console.steps import Owner, choose
from tests.support.waiting import wait_until

HOME = "/v1/buckets/<drive>"


def moment() -> int:
    """A whole second between what was stored and what will be."""
    second = math.ceil(time.time())
    wait_until(lambda: time.time() > second + 0.01, "the second has passed")
    return second


def files(owner: Owner) -> dict[str, bytes]:
    keys = [one["key"] for one in owner.call("GET", f"{HOME}/objects").json["objects"]]
    return {key: owner.call("GET", f"{HOME}/objects/{quote(key, safe='')}").body for key in keys}


def visit(page: Page, owner: Owner, folder: str, seen: str) -> None:
    page.evaluate("place => location.hash = place", f"#/{owner.drive}/{folder}")
    page.reload()
    until(page, seen, "virtual-list")
    load_rest(page)


def preview(page: Page, second: int, seen: str) -> str:
    """Ask what going back would do in the open folder."""
    page.get_by_role("button", name="More of this folder").click()
    page.get_by_role("menuitem", name="Go back to…").click()
    local = time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(second)).removesuffix(":00")
    page.get_by_label("Date and time").fill(local)
    return until(page, seen, "dialog")


def confirm(page: Page) -> None:
    page.locator("dialog [type=submit]").click()


def share(owner: Owner, **what: str) -> str:
    made = owner.call("POST", "/v1/shares", json.dumps({"bucket": owner.drive} | what).encode())
    return "/s/" + made.json["url"].partition("/s/")[2]


def test_a_folder_goes_back_after_a_preview_and_that_is_undone(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url(), 900) as page:
        owner = Owner(cluster, page, "rewind-ann")
        owner.store("Trip/lost.txt", "Trip/plan.txt", "Trip/same.txt", body=b"then")
        then, second = files(owner), moment()
        owner.call("DELETE", f"{HOME}/objects/Trip/lost.txt")
        owner.store("Trip/plan.txt", "Trip/new.txt", "Trip-old/other.txt", body=b"today")
        today = files(owner)
        visit(page, owner, "Trip/", "new.txt")

        told = preview(page, second, "1 file comes back (4 B)")
        assert "1 file is set back" in told and "1 file goes" in told and "same.txt" not in told
        assert f"atoll rewind {owner.drive}/Trip/ --to " in told
        assert files(owner) == today and "Restore 2 files, remove 1 file" in told
        confirm(page)
        until(page, "lost.txt", "virtual-list")
        until(page, "“Trip” is as it was", ".toasts")
        assert files(owner) == then | {"Trip-old/other.txt": b"today"}

        page.keyboard.press("Control+z")
        until(page, "new.txt", "dialog")
        confirm(page)
        until(page, "new.txt", "virtual-list")
        wait_until(lambda: files(owner) == today, "all is as before")


@pytest.mark.slow
def test_links_to_what_goes_end_and_the_others_stay(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "rewind-ben")
        owner.store("Kept/a.txt", "Mixed/old.txt", body=b"then")
        second = moment()
        owner.store("Kept/a.txt", "Mixed/new.txt", "New/a.txt", "new.txt", body=b"today")
        staying = [
            share(owner, prefix="Kept/"),
            share(owner, prefix="Mixed/"),
            share(owner, key="Kept/a.txt"),
        ]
        ending = [share(owner, prefix="New/"), share(owner, key="new.txt")]
        visit(page, owner, "", "new.txt")

        told = preview(page, second, "Your link to “New” will open nothing")
        assert told.count(" will open nothing.") == 2 and "the link to “Kept” will see it as it was" in told
        assert not violations(page)
        confirm(page)
        until(page, "is as it was", ".toasts")
        owner.store("New/secret.txt", "new.txt")
        opens = [cluster.call("GET", link, authorised=False).status == 200 for link in staying + ending]
        assert opens == [True, True, True, False, False]


@pytest.mark.slow
def test_a_rename_is_undone_and_what_changes_after_the_preview_is_named_and_stays(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "rewind-cem")
        owner.store("Photos/a.txt", body=b"then")
        second = moment()
        visit(page, owner, "", "Photos")
        choose(page, "Photos")
        page.keyboard.press("F2")
        page.get_by_label("Name", exact=True).fill("Albums")
        page.keyboard.press("Enter")
        until(page, "is now called", ".toasts")
        owner.store("Albums/<b>.txt")
        visit(page, owner, "Albums/", "a.txt")

        assert "changes 1 name outside “Albums”" in preview(page, second, "back to My files/Photos/a.txt")
        owner.store("Albums/<b>.txt", body=b"meanwhile")
        confirm(page)
        assert "<b>.txt" in until(page, "It was changed after the preview", "dialog")
        until(page, "except for 1 file", ".toasts")
        assert files(owner) == {"Photos/a.txt": b"then", "Albums/<b>.txt": b"meanwhile"}


@pytest.mark.slow
def test_a_renamed_folder_is_one_line_and_names_are_sorted_as_in_a_folder(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "rewind-fay")
        owner.store(*(f"Photos/{number}.txt" for number in range(14)))
        second = moment()
        visit(page, owner, "", "Photos")
        choose(page, "Photos")
        page.keyboard.press("F2")
        page.get_by_label("Name", exact=True).fill("Albums")
        page.keyboard.press("Enter")
        until(page, "is now called", ".toasts")
        owner.store("1.txt", "10.txt", "2.txt")
        visit(page, owner, "", "10.txt")
        assert "14 files get their old names back" in preview(
            page, second, "Restore 14 files, remove 3 files"
        )
        lines = [" ".join(one.split()) for one in page.locator(".rewound li").all_inner_texts()]
        assert lines == ["14 files in Albums/ back to Photos/", "1.txt", "2.txt", "10.txt"]


@pytest.mark.slow
def test_a_stopped_rewind_is_finished_by_repeating_it(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "rewind-dan")
        owner.store("a.txt")
        second = moment()
        owner.store(*(f"Many/{number:04}" for number in range(1100)))
        visit(page, owner, "", "Many")
        assert "And 1,050 more" in preview(page, second, "1,100 files go")
        held: list[Route] = []
        page.route("**/rewind", lambda route: held.append(route))
        confirm(page)
        stop, looked = page.get_by_role("button", name="Stop"), 0
        while looked <= 101:  # on a slow machine one request covers fewer keys
            wait_until(lambda: stop.is_visible() and held, "the page sends a request")
            answer = (route := held.pop()).fetch()
            looked += answer.json()["looked"]
            if looked > 101:
                stop.click()
            route.fulfill(response=answer)
        until(page, "To do the rest, go back to", ".toasts")
        page.unroute("**/rewind")
        assert 1 < len(owner.call("GET", f"{HOME}/objects").json["objects"]) < 1000

        preview(page, second, "files go")
        confirm(page)
        until(page, "is as it was", ".toasts")
        assert list(files(owner)) == ["a.txt"]


@pytest.mark.slow
def test_the_page_says_why_it_cannot_go_back(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "rewind-eve")
        owner.store("Trip/a.txt", body=bytes(1000))
        second = moment()
        visit(page, owner, "", "Trip")

        def refused(at: int, why: str) -> None:
            assert "Z is" not in preview(page, at, why)
            expect(page.locator("dialog [type=submit]")).to_be_disabled()
            page.keyboard.press("Escape")

        refused(second, "Nothing in “My files” differs")
        refused(second + 86_400, "future")
        preview(page, second - 86_400, "The drive was made")
        page.keyboard.press("Escape")
        owner.store("Trip/a.txt")
        limit = json.dumps({"limits": {"bytes": 1500}}).encode()
        assert cluster.call("PATCH", f"/v1/buckets/{owner.drive}", limit).status == 200
        wait_until(
            lambda: owner.call("GET", "/v1/usage").json["buckets"][0]["bytes"] == 1001, "it is counted"
        )
        preview(page, second, "This needs 1.0 KiB, but the drive's quota leaves 499 B")
        page.keyboard.press("Escape")
        assert (
            cluster.call("PATCH", f"/v1/buckets/{owner.drive}", b'{"limits": {"bytes": 1000}}').status == 200
        )
        refused(second, "twice the quota, but no more")
        owner.call("PUT", f"{HOME}/versioning", b'{"versioning": "suspended"}')
        refused(second, "Settings")

        assert owner.call("PUT", "/v1/buckets/rewind-plain").status == 201
        owner.drive = "rewind-plain"
        owner.store("Plain/a.txt")
        visit(page, owner, "", "Plain")
        page.get_by_role("button", name="More of this folder").click()
        assert "Go back" not in until(page, "Settings", "[role=menu]")


@pytest.mark.slow
def test_undo_keeps_a_copy_whose_original_is_gone(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "rewind-gus")
        owner.store("Trip/a.txt")
        visit(page, owner, "", "Trip")
        choose(page, "Trip")
        page.keyboard.press("Control+c")
        page.keyboard.press("Control+v")
        until(page, "“Trip” copied", ".toasts")
        page.keyboard.press("Control+z")
        wait_until(lambda: page.title() and list(files(owner)) == ["Trip/a.txt"], "the copy is undone")
        visit(page, owner, "", "Trip")
        choose(page, "Trip")
        page.keyboard.press("Control+c")
        page.keyboard.press("Control+v")
        until(page, "“Trip” copied", ".toasts")
        owner.call("DELETE", f"{HOME}/objects/Trip/a.txt")
        page.keyboard.press("Control+z")
        until(page, "may be the only copy", ".toasts")
        assert list(files(owner)) == ["Trip (2)/a.txt"]


def test_a_file_whose_old_version_is_gone_is_named_and_stays(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "rewind-lost")
        owner.store("Trip/plan.txt", body=b"then")
        second = moment()
        owner.store("Trip/plan.txt", "Trip/new.txt", body=b"today")
        _, old = owner.call("GET", f"{HOME}/versions?prefix=Trip/plan.txt").json["versions"]
        owner.call("DELETE", f"{HOME}/objects/Trip/plan.txt?version={old['version']}")
        visit(page, owner, "Trip/", "new.txt")
        told = preview(page, second, "1 file cannot go back")
        assert "plan.txt" in told and "no longer kept" in told and "Remove 1 file" in told
        confirm(page)
        until(page, "except for 1 file", ".toasts")
        assert files(owner) == {"Trip/plan.txt": b"today"}
