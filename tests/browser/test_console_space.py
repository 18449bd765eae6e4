"""The table of space, with real peers and a real browser."""

import json
from pathlib import Path

import pytest
from playwright.sync_api import Browser

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.steps import PASSWORD, enter
from tests.support.status.space import MIB, begin_upload, noise, text


@pytest.mark.slow
def test_a_viewer_sees_where_the_space_went(tmp_path: Path, browser: Browser) -> None:
    """Goal: the table follows the cluster, fits a phone, and says when a peer is missing."""
    with ClusterWorld(tmp_path, 3) as world:
        viewer = {"name": "vera", "password": PASSWORD, "role": "viewer"}
        assert world.call("POST", "/v1/users", json.dumps(viewer).encode()).status == 201
        with world.client() as client:
            client.create_bucket("films")
            client.set_bucket_setting("films", "compression", {"compressed": True})
            client.put("films", "a", noise(13 * MIB))
            client.put("films", "b", text(8 * MIB))
        with page_of(browser, f"{world.api_url()}/admin") as page:
            enter(page, "vera")
            until(page, "Current files\t21 MiB", ".space")
            until(page, "Saved by compression\t−4.0 MiB", ".space")
            begin_upload(world, "films/left", 2, 6 * MIB)
            until(page, "Unfinished uploads\t12 MiB", ".space")
            assert "atoll uploads BUCKET --abort" in page.locator(".space code").all_inner_texts()
            assert not (found := violations(page)), found
            page.locator(".space").scroll_into_view_if_needed()
            page.screenshot(path=tmp_path / "desktop.png")

            world.kill(2)
            until(page, "Approximate: peer-3 does not answer", ".space", 120)
            page.set_viewport_size({"width": 360, "height": 1200})
            assert page.locator(".space").evaluate("one => one.scrollWidth <= one.clientWidth")
            assert not (found := violations(page)), found
            page.locator(".space").screenshot(path=tmp_path / "phone.png")
