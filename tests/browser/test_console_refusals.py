"""The control room shows operators the latest refusals."""

import json
import secrets

from playwright.sync_api import Browser

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.steps import PASSWORD, enter


def test_it_shows_earlier_and_new_refusals_as_text(
    cluster: ClusterWorld, browser: Browser, bucket: str
) -> None:
    name = f"olga-{secrets.token_hex(3)}"
    user = {"name": name, "password": PASSWORD, "role": "operator"}
    cluster.call("POST", "/v1/users", json.dumps(user).encode())
    wrong = {"Authorization": f"Bearer {cluster.credentials[0]}:wrong"}
    cluster.call("GET", f"/v1/buckets/{bucket}/objects/%3Ci%3Eearlier", None, wrong, peer=1)
    with page_of(browser, f"{cluster.api_url()}/#/~control") as page:
        enter(page, name)
        page.get_by_role("link", name="Refusals").click()
        assert "the secret key is wrong" in until(page, f"{bucket}/<i>earlier")
        for _ in range(3):
            cluster.call("GET", f"/v1/buckets/{bucket}-gone/objects/later", peer=2)
        until(page, "NoSuchBucket at peer-3; at least 3 times")
        assert not violations(page)
    assert len(cluster.json_of(f"/v1/audit?kind=trace&user={name}")["events"]) == 1
