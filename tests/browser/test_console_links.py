"""Share links in the page, with real peers: marks, changes, what a move or deletion asks first, and the guests' pages."""

import json
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import drop, load_rest, page_of, until, violations
from tests.support.console.photos import photo
from tests.support.console.sharing import press
from tests.support.console.steps import Owner, upload
from tests.support.waiting import wait_until

NEW_LINK = "/v1/shares"


def share(owner: Owner, prefix: str) -> str:
    made = owner.call("POST", NEW_LINK, json.dumps({"bucket": owner.drive, "prefix": prefix}).encode())
    return str(urlsplit(made.json["url"]).path)


def links(owner: Owner) -> Any:
    return owner.call("GET", NEW_LINK).json["shares"]


def show(page: Page, words: str) -> None:
    page.reload()
    until(page, words, "virtual-list")
    load_rest(page)


def row(page: Page, name: str) -> Any:
    return page.locator(".row", has=page.get_by_text(name, exact=True))


def test_a_link_gets_any_last_day_and_another_password_and_guests_walk_through_its_pictures(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "links-ann")
        owner.store(*(f"Photos/IMG_{number}.jpg" for number in (1, 2, 10)), body=photo(40, 30, seed=1))
        show(page, "Photos")
        row(page, "Photos").click()
        page.get_by_role("button", name="Share").first.click()
        press(page, "Share by link…")
        page.get_by_label("Until…").check()
        page.get_by_label("Last day").fill("2090-02-03")
        press(page, "Make a link")
        press(page, "Done")
        until(page, "Shared", "virtual-list")
        (made,) = links(owner)
        last = page.evaluate("at => new Date(at).toLocaleString('sv')", made["expires"])
        assert last == "2090-02-03 23:59:59"

        page.locator("aside").get_by_role("button", name="Change", exact=True).click()
        page.get_by_label("Password").fill("second thought")
        assert not violations(page)
        press(page, "Save")
        until(page, "with a password", ".toasts")
        assert links(owner) == [made | {"password": True}]
        page.get_by_role("link", name="Shared by me").click()
        page.locator(".all-links").get_by_role("button", name="Change").click()
        page.get_by_label("Remove").check()
        page.get_by_label("Last day").fill("2091-06-15")
        press(page, "Save")
        until(page, "2091", ".listing")
        assert not links(owner)[0]["password"]

        page.goto(made["url"])
        assert "Shared by links-ann. The link works until 1" in until(page, "June 2091")
        assert page.locator(".tiles span").all_inner_texts() == ["IMG_1.jpg", "IMG_2.jpg", "IMG_10.jpg"]
        wait_until(lambda: page.locator(".tiles img").last.evaluate("one => one.naturalWidth"), "a thumbnail")
        page.get_by_role("link", name="IMG_1.jpg").click()
        page.get_by_role("link", name="Next").click()
        until(page, "2 of 3")
        assert page.inner_text("h1") == "IMG_2.jpg" and not violations(page)


@pytest.mark.slow
def test_moves_and_deletions_say_first_what_becomes_of_links(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "links-bob")
        owner.store("Trip/a.txt", "Archive/Trip/private.txt", "Party/b.txt", "diary.txt")
        trip, party = share(owner, "Trip/"), share(owner, "Party/")

        def status(path: str) -> int:
            return cluster.call("GET", path, authorised=False).status

        show(page, "Shared")
        row(page, "diary.txt").drag_to(row(page, "Party"))
        until(page, "Whoever has the link to “Party” will see “diary.txt”.", "dialog")
        press(page, "Cancel")
        assert status(f"{party}/diary.txt") == 404

        row(page, "Trip").drag_to(row(page, "Archive"))
        page.locator("dialog").get_by_label("Replace").check()
        page.keyboard.press("Enter")
        until(page, "Your link to “Trip” ends: it would show other files, too.")
        assert not violations(page) and status(f"{trip}/a.txt") == 200
        press(page, "Continue")
        until(page, "moved", ".toasts")
        assert status(trip) == 410

        row(page, "Party").click()
        page.keyboard.press("Delete")
        until(page, "Your link to “Party” ends.", "dialog")
        press(page, "Delete")
        until(page, "” deleted", ".toasts")
        assert status(party) == 410
        page.get_by_role("button", name="Undo").click()
        until(page, "Shared", "virtual-list")
        assert status(f"{party}/b.txt") == 200


@pytest.mark.slow
def test_what_is_shared_or_public_is_marked_wherever_it_is_shown(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "links-cid")
        owner.store("Site/index.txt", "Trip/a.txt", "own.txt")
        share(owner, "Trip/")
        allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
        policy = json.dumps({"Statement": [allow | {"Resource": f"arn:aws:s3:::{owner.drive}/Site/*"}]})
        assert (
            owner.call("PUT", "/v1/buckets/<drive>/policy", json.dumps({"policy": policy}).encode()).status
            == 200
        )
        show(page, "Shared")
        marks = {
            name: row(page, name).locator(".access").text_content() for name in ("Site", "Trip", "own.txt")
        }
        assert marks == {"Site": "Public", "Trip": "Shared", "own.txt": ""}
        assert "Partly public" in page.inner_text(".rail") and "Partly public" in page.inner_text(".crumbs")
        row(page, "own.txt").drag_to(row(page, "Site"))
        until(page, "anyone can read “own.txt” there", "dialog")
        press(page, "Cancel")
        for place, where, words in (
            (f"{owner.drive}/Trip/", ".crumbs", "Shared"),
            (f"~find/{owner.drive}/index", "virtual-list", "Public"),
            ("~recent", ".listing", "Shared"),
            ("~drives", ".all-drives", "Partly public"),
        ):
            page.evaluate("place => location.hash = '#/' + place", place)
            until(page, words, where)


@pytest.mark.slow
def test_an_emptied_shared_folder_stays_in_sight_and_every_way_into_it_says_who_will_see(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    (tmp_path / "Inbox").mkdir()
    (diary := tmp_path / "Inbox/diary.txt").write_text("dear")
    with page_of(browser, cluster.api_url()) as page, cluster.client() as client:
        owner = Owner(cluster, page, "links-cem")
        client.create_user("links-ben")
        owner.store("Inbox/a.txt", "note.txt")
        asked = {"bucket": owner.drive, "prefix": "Inbox/", "user": "links-ben"}
        assert owner.call("POST", NEW_LINK, json.dumps(asked).encode()).status == 201
        owner.call("DELETE", "/v1/buckets/<drive>/objects/Inbox%2Fa.txt")

        def declined(verb: str) -> None:
            assert f"what you {verb}" in until(page, "Visible to links-ben.", "dialog")
            assert not violations(page)
            press(page, "Cancel")
            stored = owner.call("GET", "/v1/buckets/<drive>/objects?prefix=Inbox").json["objects"]
            assert [entry["key"] for entry in stored] == ["Inbox/"]

        show(page, "Shared")
        drop(page, diary.parent)
        declined("upload")
        row(page, "note.txt").click(button="right")
        page.get_by_role("menuitem", name="Copy to…").click()
        page.locator("dialog").get_by_text("Inbox").click()
        press(page, "Copy")
        page.get_by_role("heading", name="Others will see").wait_for()
        declined("copy")
        page.get_by_role("link", name="Deleted").click()
        page.get_by_role("button", name="Restore").first.click()
        declined("restore")

        page.go_back()
        row(page, "Inbox").dblclick()
        until(page, "What you put here is visible to links-ben.")
        upload(page, diary)
        until(page, "What you upload is visible to links-ben.", ".toasts")
        row(page, "diary.txt").click()
        page.keyboard.press("Delete")
        until(page, "” deleted", ".toasts")
        until(page, "What you put here is visible to links-ben.")

        page.locator(".crumbs a").first.click()
        row(page, "Inbox").click()
        page.keyboard.press("Delete")
        until(page, "Sharing “Inbox” with links-ben ends.", "dialog")
        press(page, "Delete")
        until(page, "“Inbox” deleted", ".toasts")
        row(page, "Inbox").wait_for(state="detached")
        assert owner.call("GET", "/v1/shares?people=true").json["shares"][0]["files_gone"]


@pytest.mark.slow
def test_a_link_into_a_removed_drive_has_ended(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "ended-ann")
        owner.call("PUT", "/v1/buckets/ended-drive")
        assert owner.call("POST", "/v1/shares", b'{"bucket": "ended-drive", "prefix": ""}').status == 201
        assert owner.call("DELETE", "/v1/buckets/ended-drive").status < 300
        page.get_by_role("link", name="Shared by me").click()
        page.locator("li.over", has_text="its files were deleted").wait_for(state="attached")
