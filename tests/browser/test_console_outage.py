"""The control room while peers are down, in a real browser."""

import json
from pathlib import Path

import pytest

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.console.steps import PASSWORD, enter


@pytest.mark.slow
def test_an_outage_has_another_colour_than_one_dead_peer_and_no_removal_is_offered(tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 3, environment={"ATOLL_CAPACITY": "1GiB"}) as world:
        operator = {"name": "olga", "password": PASSWORD, "role": "operator"}
        assert world.call("POST", "/v1/users", json.dumps(operator).encode()).status == 201
        with browsers() as browser, page_of(browser, f"{world.api_url()}/admin") as page:

            def colours() -> tuple[str, str]:
                return (
                    page.locator(".said h1").evaluate("one => getComputedStyle(one).color"),
                    page.locator(".todo").first.evaluate("one => getComputedStyle(one).backgroundColor"),
                )

            enter(page, "olga")
            until(page, "Room for about 1.0 GiB more", ".said")
            assert "room for about 1.0 GiB more" in world.atoll("status").stdout
            world.kill(2)
            until(page, "--replace peer-3", ".todo")
            assert not page.get_by_role("button", name="Remove").count()
            before = colours()
            world.kill(1)
            said = until(page, "Storage is offline", ".said")
            assert "peer-2 (for " in said and "peer-3 (for " in said
            assert all(then != now for then, now in zip(before, colours(), strict=True))
            assert not (found := violations(page)), found

            page.reload()
            until(page, "Start the peers that are down")
            world.restart(1)
            until(page, "Working, with one peer down")
