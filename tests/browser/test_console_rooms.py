"""The pages of the control room in a real browser: an operator looks at all of them and changes the ring."""

import json

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.console.steps import PASSWORD, enter


def test_an_operator_can_change_the_ring_and_a_viewer_can_only_look(
    cluster: ClusterWorld, bucket: str
) -> None:
    """Goal: each page shows its part of the cluster's state. A change that the ring would refuse shows the reason and cannot
    be confirmed. Another change is made and undone. A viewer sees the same pages without actions."""
    for role in ("operator", "viewer"):
        wanted = json.dumps({"name": f"rooms-{role}", "password": PASSWORD, "role": role}).encode()
        assert cluster.call("POST", "/v1/users", wanted).status == 201
    assert cluster.call("PUT", f"/v1/buckets/{bucket}/objects/a/film.bin", b"x" * 200_000).status == 200
    zone = cluster.json_of("/v1/cluster/nodes/peer-2")["zone"]
    with browsers() as browser, page_of(browser, f"{cluster.api_url()}/admin") as page:
        enter(page, "rooms-operator")
        for key, words in (
            ("4", "Gossip: which peers consider each other alive"),
            ("3", "partitions, 3 copies each"),
            ("5", "A read that finds a stale, missing or damaged copy has it replaced."),
            ("6", "has started, version"),
        ):
            page.keyboard.press(key)
            until(page, words)
        page.evaluate(f"location.hash = '#/~control/objects/{bucket}/a/film.bin'")
        until(page, "Every copy is there")
        assert "Chunk 4" in page.inner_text(".page")
        page.keyboard.press("2")
        page.locator(".peer-table").get_by_role("link", name="peer-2").click()
        until(page, "127.0.0.1", ".cards")
        assert not (found := violations(page)), found

        page.keyboard.press("x")
        until(page, "add a peer first", "dialog")
        page.get_by_label("Type peer-2").fill("peer-2")
        assert page.get_by_role("button", name="Remove", exact=True).is_disabled()
        page.keyboard.press("Escape")

        page.get_by_role("button", name="Zone").click()
        page.get_by_role("textbox", name="Zone").fill("rack-7")
        until(page, "atoll node set peer-2 --zone rack-7", "dialog")
        page.get_by_role("button", name="Apply").click()
        until(page, "peer-2 is in another zone", ".toasts")
        until(page, "rack-7", ".cards")
        page.get_by_role("button", name="Undo").click()
        until(page, "Undone", ".toasts")
        until(page, zone, ".cards")

        # The answer is faked, because other tests share the cluster.
        answer = {"copies": 0, "epoch": cluster.json_of("/v1/cluster")["epoch"]}
        page.route("**/v1/cluster/ring/replicas*", lambda route: route.fulfill(json=answer))
        page.keyboard.press("3")
        page.get_by_role("button", name="Number of copies").click()
        page.get_by_role("spinbutton", name="Copies").fill("2")
        page.get_by_label("Type 2 to confirm").fill("2")
        page.get_by_role("button", name="Apply").click()
        assert "All data gets 2 copies" in until(page, "All data gets", ".toasts")
        with page_of(browser, f"{cluster.api_url(1)}/admin") as other:
            enter(other, "rooms-viewer")
            other.keyboard.press("2")
            other.get_by_role("link", name="peer-2").click()
            until(other, zone, ".cards")
            assert other.get_by_role("button", name="Remove").count() == 0
            assert "People" not in other.inner_text(".rail")
    assert cluster.json_of("/v1/cluster/nodes/peer-2")["zone"] == zone
