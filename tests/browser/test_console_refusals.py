"""The page does not split a folder over a long name, and does not show dead links as working."""

from __future__ import annotations

import pytest
from playwright.sync_api import Browser

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import CHROMIUM, MISSING, load_rest, page_of, until
from tests.support.console.steps import Owner, choose

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not CHROMIUM, reason=MISSING)]


def test_a_rename_with_too_long_a_key_moves_nothing(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner, keys = Owner(cluster, page, "long-ann"), ["Trip/a", "Trip/" + "x" * 1018]
        owner.store(*keys)
        for why in ("Nothing was moved, because", "is too long"):
            page.reload()
            until(page, "Trip", "virtual-list")
            load_rest(page)
            choose(page, "Trip")
            page.keyboard.press("F2")
            page.get_by_label("Name", exact=True).fill("Journey")
            page.keyboard.press("Enter")
            until(page, why, ".toasts")
            page.screenshot(path=f"/tmp/w/rewind-{why[:2]}.png")
            assert [
                one["key"] for one in owner.call("GET", "/v1/buckets/<drive>/objects").json["objects"]
            ] == keys
            for path in ("**/v1/moves", "**/v1/moves/preview"):  # now the page moves each file itself
                page.route(
                    path,
                    lambda route: route.fulfill(
                        status=501, json={"error": {"code": "NotImplemented", "message": "no"}}
                    ),
                )


def test_a_link_into_a_removed_drive_has_ended(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "ended-ann")
        owner.call("PUT", "/v1/buckets/ended-drive")
        assert owner.call("POST", "/v1/shares", b'{"bucket": "ended-drive", "prefix": "Trip/"}').status == 201
        owner.call("DELETE", "/v1/buckets/ended-drive")
        page.get_by_role("link", name="Shared by me").click()
        page.locator("li.over", has_text="its files were deleted").wait_for(state="attached")
        page.screenshot(path="/tmp/w/rewind-links.png")
