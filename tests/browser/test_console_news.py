"""The marks for new shares and received files, and an address that is not confirmed."""

import json
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.steps import PASSWORD, Owner

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("width", [1440, 390])
def test_marks_come_without_a_reload_and_go_with_a_look(
    cluster: ClusterWorld, bucket: str, browser: Browser, width: int
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        bob = Owner(cluster, page, f"news-{width}")
        page.set_viewport_size({"width": width, "height": 900})
        dots = page.get_by_role("img", name="New", exact=True)
        asked = {"bucket": bob.drive, "prefix": "Party/", "receive": 2 << 30}
        link = urlsplit(bob.call("POST", "/v1/shares", json.dumps(asked).encode()).json["url"]).path
        assert not dots.count()
        asked = {"bucket": bucket, "prefix": "Trip/", "user": bob.name}
        assert cluster.call("POST", "/v1/shares", json.dumps(asked).encode()).status == 201
        assert cluster.call("PUT", f"{link}/a.txt", b"abc", authorised=False).status < 300
        dots.nth(1).wait_for(timeout=120_000)
        until(page, "Party", "main")
        assert not violations(page)
        page.locator("a[href$='~shared']:visible").click()
        until(page, "New", ".listing")
        dots.nth(1).wait_for(state="hidden")
        if width < 760:
            page.get_by_role("link", name="Drives New").click()
        page.get_by_role("link", name="Shared by me New").click()
        dots.first.wait_for(state="hidden")
        assert "New" in until(page, "3 B of 2.0 GiB received", "main") and not violations(page)
        cluster.call("PUT", f"{link}/b.txt", b"abc", authorised=False)
        page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
        until(page, "6 B of 2.0 GiB received")

        page.locator("a[href$='~you']:visible").click()
        page.get_by_role("button", name="Add", exact=True).click()
        page.get_by_label("E-mail", exact=True).fill(f"{bob.name}@example.org")
        page.get_by_label("Your password").fill(PASSWORD)
        page.keyboard.press("Enter")
        until(page, "Check your mail")
        page.keyboard.press("Escape")
        until(page, f"{bob.name}@example.org is not confirmed yet")
