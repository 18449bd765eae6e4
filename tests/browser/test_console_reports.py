"""What the control room reports of settings and of backups is true, and is in words."""

import json
import signal
from pathlib import Path

from playwright.sync_api import Browser

from tests.support.backup.drills import backed_up, site, succeed, versioned_store
from tests.support.cluster.patched import patched
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until
from tests.support.console.steps import PASSWORD, submit_sign_in


def send(world: ClusterWorld, method: str, path: str, body: object) -> None:
    answer = world.call(method, path, json.dumps(body).encode())
    assert answer.status < 300, answer.body


def public(*folders: str) -> dict[str, str]:
    resources = [f"arn:aws:s3:::box/{folder}/*" for folder in folders]
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resources}
    return {"policy": json.dumps({"Statement": [statement]})}


def test_the_audit_log_has_new_values_and_a_backup_says_that_its_target_hangs(
    browser: Browser, tmp_path: Path
) -> None:
    impatient = patched(tmp_path, "from peer.services.backup.leader import driver; driver.HANG_S = 4")
    with (
        site(tmp_path / "site", environment=impatient) as world,
        versioned_store(tmp_path) as (store, target),
    ):
        rule = {"id": "hush", "filter": {"prefix": "hush/"}, "expire": {"days": 30}}
        cors = {"origins": ["https://app.example"], "methods": ["GET", "PUT"], "headers": ["hush"]}
        grant = {"bucket": "box", "prefix": "hush/", "read": True, "write": False}
        send(world, "POST", "/v1/users", {"name": "olga", "password": PASSWORD, "role": "operator"})
        send(world, "PUT", "/v1/buckets/box", {})
        send(world, "PUT", "/v1/buckets/box/lifecycle", {"rules": [rule]})
        send(world, "PUT", "/v1/buckets/box/cors", {"rules": [cors]})
        send(world, "PUT", "/v1/buckets/box/policy", public("hush", "hush2"))
        send(world, "PUT", "/v1/buckets/box/policy", public("hush"))
        send(world, "PUT", "/v1/buckets/box/website", {"index": "hush.html"})
        send(world, "PUT", "/v1/groups/staff", {"policies": ["readonly"]})
        send(world, "POST", "/v1/tenants", {"name": "team", "limits": {"objects": 5}})
        send(
            world, "POST", "/v1/keys", {"user": "olga", "grants": [grant], "expires": "2099-01-31T12:00:00Z"}
        )
        send(world, "POST", "/v1/targets", {"name": "hook", "url": f"{store.api_url()}/hush", "local": True})
        succeed(world, *target.add)
        backed_up(world)
        with page_of(browser, world.api_url(), zone="Asia/Tokyo") as page:
            submit_sign_in(page, "olga")
            page.locator(".rail").wait_for(state="attached")
            page.goto(f"{world.api_url()}/#/~control/people")
            shown = until(page, "created the bucket box", ".audit")
            for text in shown, succeed(world, "audit", "-o", "jsonl"):
                for words in (
                    "(lifecycle set to 1 rule: for some objects, delete after 30 days)",
                    "(cors set to allow GET, PUT from https://app.example)",
                    "(policy set, with public access to 2 folders)",
                    "(policy set, with public access to 1 folder)",
                    "(website set, with an index page, no error page and 0 redirects)",
                    "group staff of operators (policies: readonly)",
                    "tenant team (quota 5 objects)",
                    "of olga (read in a part of box; until ",
                    "for notifications at 127.0.0.1",
                    f"offsite (to {target.address}; encrypted; keeps old data for 30 days; keys given; all buckets)",
                ):
                    assert words in text
                assert "hush" not in text and store.credentials[1] not in text
            assert "until 31 January 2099 at 21:00:00" in shown

            page.goto(f"{world.api_url()}/#/~control/backups")
            until(page, "Changes are copied as they happen", ".page")
            store.signal(0, signal.SIGSTOP)
            try:
                # A request of the copier fails only after minutes.
                until(page, "Its target does not answer in time", ".page")
            finally:
                store.signal(0, signal.SIGCONT)
            until(page, "Changes are copied as they happen", ".page")
