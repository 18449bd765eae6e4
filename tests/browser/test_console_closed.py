"""What the page shows while a bucket is being restored."""

from pathlib import Path

import pytest
from playwright.sync_api import Browser

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until
from tests.support.console.steps import PASSWORD, enter
from tests.support.released.closed_fixture import HOME

pytestmark = pytest.mark.slow


def test_a_closed_drive_does_not_look_empty(browser: Browser, tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 1, replicas=1) as world, world.client() as client:
        client.create_user("olga", password=PASSWORD, role="operator")
        client.restore_step("bucket", [HOME], note={"close": True})
        client.restore_step("stopped", [])
        with page_of(browser, f"{world.api_url()}/#/~control") as page:
            enter(page, "olga")
            assert "atoll backup restore" in until(page, "A restore has stopped")
            page.evaluate("location.hash = '#/home/'")
            assert "Drop files here" not in until(page, "These files are being restored")
