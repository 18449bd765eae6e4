"""What an operator sees of other people's accounts, and what the page offers only if it can work."""

import json
import secrets
from typing import Any

import pytest
from playwright.sync_api import Page, Route

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import browsers, page_of, until, violations
from tests.support.console.steps import PASSWORD, submit_sign_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def post(cluster: ClusterWorld, path: str, body: object) -> Any:
    answer = cluster.call("POST", path, json.dumps(body).encode())
    assert answer.status == 201, answer.body
    return answer.json


def sign_in(page: Page, cluster: ClusterWorld) -> str:
    name = f"op-{secrets.token_hex(4)}"
    post(cluster, "/v1/users", {"name": name, "password": PASSWORD, "role": "operator"})
    submit_sign_in(page, name)
    page.get_by_role("heading", name="Sign in").wait_for(state="detached")
    return name


def lapse(route: Route) -> None:
    """Only a provider's users lapse, and only after hours."""
    answer = route.fetch()
    told = answer.json()
    told["users"] = [one | {"sso": True, "lapsed": True} for one in told["users"]]
    route.fulfill(response=answer, body=json.dumps(told))


def test_an_operator_revokes_the_key_of_another_user(cluster: ClusterWorld, bucket: str) -> None:
    """Goal: the audit log says so. The list marks lapsed users. Without a master key nothing offers to encrypt."""
    ann = f"ann-{secrets.token_hex(4)}"
    post(cluster, "/v1/users", {"name": ann})
    issued = post(cluster, "/v1/keys", {"user": ann, "label": "Laptop"})
    key = issued["access_key"]
    with browsers() as browser, page_of(browser, cluster.api_url()) as page:
        operator = sign_in(page, cluster)
        page.route("**/v1/users?*", lapse)
        page.evaluate("location.hash = '#/~control/people'")
        page.get_by_role("searchbox", name="Find by name").fill(ann)
        until(page, "lapsed", ".folk")
        wait_until(lambda: page.locator(".folk tbody tr").count() == 1, "the user is found")
        page.get_by_role("button", name=f"What to do with {ann}").click()
        page.get_by_role("menuitem", name="Access keys").click()
        assert key in until(page, f"everything that {ann} may do", "dialog")
        assert "never used" in page.get_by_role("dialog").inner_text()
        assert not violations(page)
        by_key = {"Authorization": f"Bearer {key}:{issued['secret_key']}"}
        child = cluster.call("POST", "/v1/keys", b"{}", by_key).json["access_key"]
        page.get_by_role("button", name="Revoke").click()
        page.get_by_role("listitem").get_by_text(f"access key {child}").wait_for()
        page.get_by_role("dialog", name="Revoke “Laptop”?").get_by_role("button", name="Revoke").click()
        until(page, f"{ann} has no access keys")
        assert not cluster.json_of(f"/v1/keys?user={ann}")["keys"]
        page.get_by_role("button", name="Done").click()
        page.get_by_role("button", name=f"What to do with {ann}").click()
        page.get_by_role("menuitem", name="Delete").click()
        page.get_by_text("All keys, links and sessions end").wait_for()
        page.get_by_role("button", name="Cancel").click()
        until(page, f"{operator} revoked the access key {key} of {ann}", ".audit")

        page.evaluate(f"location.hash = '#/~buckets/{bucket}'")
        until(page, "must first give the cluster a master key")
        assert not page.get_by_role("button", name="Encrypt").is_visible()


def test_a_forgotten_password_reads_the_same_for_everybody_and_names_another_way(
    cluster: ClusterWorld,
) -> None:
    ann, ben = (f"{one}-{secrets.token_hex(4)}" for one in ("ann", "ben"))
    post(cluster, "/v1/users", {"name": ann, "email": f"{ann}@example.org"})
    post(cluster, "/v1/users", {"name": ben})
    shown = set()
    with browsers() as browser, page_of(browser, cluster.api_url()) as page:
        for name in ann, ben, "nobody":
            page.get_by_role("button", name="Password forgotten?").click()
            until(page, "ask the person who runs")
            page.get_by_label("Name or e-mail").fill(name)
            page.keyboard.press("Enter")
            shown.add(until(page, "If no mail comes, ask"))
            page.get_by_role("button", name="Back").click()
    assert len(shown) == 1
