"""The page after it has gone on at a peer of version 0.10.0."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, load_rest, page_of, until
from tests.support.console.photos import photo
from tests.support.console.steps import Owner, choose
from tests.support.released.earlier import BEFORE_RENAMES, earlier_code, replace_code

pytestmark = pytest.mark.slow
HOME = "/v1/buckets/<drive>"


def test_at_an_older_peer_the_page_does_without_or_says_so_and_changes_nothing_else(tmp_path: Path) -> None:
    earlier = earlier_code(tmp_path / "earlier", BEFORE_RENAMES)
    with ClusterWorld(tmp_path / "peers", code=earlier) as world, browsers() as browser:
        replace_code(world, 0, None)
        with page_of(browser, world.api_url()) as page:
            owner = Owner(world, page, "ann")
            for key in ("Trip/a.txt", "Gone/a.txt", "Gone/b.txt", "note.md"):
                owner.call("PUT", f"{HOME}/objects/{key}", b"# Words")
            for number in range(6):
                owner.call(
                    "PUT", f"{HOME}/objects/Pictures/{number}.jpg", photo(40, 30), Content_Type="image/jpeg"
                )
            owner.call("POST", "/v1/shares", json.dumps({"bucket": owner.drive, "prefix": "Trip/"}).encode())
            page.reload()
            until(page, "note.md", "virtual-list")
            load_rest(page)
            world.kill(0)

            choose(page, "note.md")
            until(page, "cannot tell tags", "aside")
            until(page, "Words", "aside")

            choose(page, "Trip")
            page.keyboard.press("F2")
            page.get_by_label("Name", exact=True).fill("Other")
            page.keyboard.press("Enter")
            until(page, "earlier version", ".toasts")
            assert len(owner.call("GET", "/v1/shares").json["shares"]) == 1
            assert not [name for name in page.evaluate("Object.keys(localStorage)") if "mov" in name]

            page.keyboard.press("Shift+F10")
            page.get_by_role("menuitem", name="Go back to…").click()
            page.get_by_role("button", name="An hour ago").click()
            until(page, "cannot go back in time", "dialog")
            page.keyboard.press("Escape")

            choose(page, "Gone")
            page.keyboard.press("Delete")
            until(page, "“Gone” deleted", ".toasts")
            page.get_by_role("link", name="Deleted").click()
            page.get_by_role("button", name="Delete forever: “Gone”").click()
            page.locator("dialog").get_by_role("button", name="Delete forever").click()
            until(page, "cannot do this safely", ".toasts")
            page.get_by_role("button", name="Restore: “Gone”").click()
            until(page, "is there again", ".toasts")
            assert owner.call("GET", f"{HOME}/objects/Gone/b.txt").status == 200

            page.evaluate(f"location.hash = '#/{owner.drive}/Pictures/'")
            expect(page.locator(".tile img")).to_have_count(6, timeout=60_000)
            page.evaluate("location.hash = '#/~storage'")
            until(page, "10 files", "main")
            page.evaluate("location.hash = '#/~buckets'")
            until(page, owner.drive, "main")
