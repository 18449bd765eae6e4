"""A recipient removes a share from "Shared with me"."""

import json

import pytest
from playwright.sync_api import Browser

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until
from tests.support.console.steps import Owner

pytestmark = pytest.mark.slow


def test_a_recipient_removes_a_share(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as hers, page_of(browser, cluster.api_url(1)) as his:
        ann, bob = Owner(cluster, hers, "decline-ann"), Owner(cluster, his, "decline-bob")
        ann.store("shopping list.txt")
        asked = {"bucket": ann.drive, "key": "shopping list.txt", "user": bob.name, "edit": True}
        assert ann.call("POST", "/v1/shares", json.dumps(asked).encode()).status == 201
        his.evaluate("history.replaceState(null, '', '#/~shared')")
        his.reload()
        until(his, "shopping list.txt")
        his.get_by_role("button", name="Remove shopping list.txt").click()
        his.locator("dialog").get_by_role("button", name="Remove", exact=True).click()
        until(his, "Nothing is shared with you")
