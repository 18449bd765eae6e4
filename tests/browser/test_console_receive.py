"""A link that receives files, from the owner's dialog to the guest's page."""

import pytest
from playwright.sync_api import Browser

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import load_rest, page_of, until, violations
from tests.support.console.steps import Owner

pytestmark = pytest.mark.slow


def test_a_guest_sends_files_and_the_owner_sees_how_much_has_arrived(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "receives-ann")
        owner.store("Party/a.txt", body=b"own")
        page.reload()
        until(page, "Party", "virtual-list")
        load_rest(page)
        page.locator(".row", has_text="Party").click()
        page.get_by_role("button", name="Share").first.click()
        page.get_by_role("button", name="Receive files…").click()
        page.get_by_role("textbox", name="Size").fill("0.001 GiB")
        page.get_by_label("Password").fill("correct horse")
        page.get_by_role("button", name="Make a link").click()
        until(page, "0 B of 1.0 MiB received", "dialog")
        (link,) = owner.call("GET", "/v1/shares").json["shares"]

        with page_of(browser, link["url"], 390) as guest:
            guest.get_by_label("Password").fill("correct horse")
            guest.get_by_role("button", name="Open").click()
            assert "up to 1.0 MiB more, if the recipient has" in until(guest, "Send files to receives-ann")
            guest.wait_for_load_state()
            sizes = {"a.txt": 300_000, "large.bin": 800_000, "b #?%.txt": 0}
            files = [
                {"name": name, "mimeType": "text/plain", "buffer": bytes(size)}
                for name, size in sizes.items()
            ]
            guest.locator("input").set_input_files(files)
            told = until(guest, "2 files have arrived. 1 could not be sent.")
            assert "takes only 756 KiB more" in told and "Party" not in told and not violations(guest)

        page.get_by_role("button", name="Done").click()
        page.get_by_role("link", name="Shared by me").click()
        until(page, "293 KiB of 1.0 MiB received")
        stored = owner.call("GET", "/v1/buckets/<drive>/objects?prefix=Party/").json["objects"]
        assert [one["size"] for one in stored] == [0, 300_000, 3, 0] and stored[3]["key"] == "Party/b #?%.txt"


def test_guests_read_the_end_of_a_link_in_their_own_zone(
    cluster: ClusterWorld, bucket: str, browser: Browser
) -> None:
    asked = f'{{"bucket": "{bucket}", "prefix": "", "expires": "2090-02-03T23:30:00Z"}}'
    link = cluster.call("POST", "/v1/shares", asked.encode()).json
    with browser.new_context(timezone_id="Asia/Tokyo", locale="en-GB") as context:
        page = context.new_page()
        page.goto(link["url"])
        until(page, "until 4 February 2090, 08:30.")
