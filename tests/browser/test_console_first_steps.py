"""What new users meet: the first drive, the home screen, a folder's upload, and sharing with the same people again."""

import io
import json
from pathlib import Path
from urllib.parse import urljoin

import pytest
from PIL import Image
from playwright.sync_api import Browser, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import drop, page_of, until, violations
from tests.support.console.clock import PageClock
from tests.support.console.steps import PASSWORD, Owner, choose, submit_sign_in
from tests.support.waiting import wait_until


@pytest.mark.slow
def test_an_operator_begins_at_the_drives_and_creates_my_files(browser: Browser, tmp_path: Path) -> None:
    with ClusterWorld(tmp_path, 1, replicas=1) as world, page_of(browser, "about:blank") as page:
        world.call(
            "POST",
            "/v1/users",
            json.dumps({"name": "mum", "password": PASSWORD, "role": "operator"}).encode(),
        )
        page.goto(world.api_url())
        submit_sign_in(page, "mum")
        assert "Buckets" in until(page, "Create “My files”")
        assert not world.json_of("/v1/buckets")["buckets"]
        world.call("PUT", "/v1/buckets/restic")
        page.reload()
        until(page, "restic", ".all-drives")
        assert not violations(page)
        page.get_by_role("button", name="Create “My files”").click()
        until(page, "Drop files here")
        assert world.json_of("/v1/buckets/mum-files")["versioning"] == "enabled"

        PageClock(page, "mum-files/")
        page.get_by_role("link", name="Control room").click()
        page.get_by_role("link", name="Overview").wait_for()
        page.evaluate("location.hash = '#/'")
        assert "Create" not in until(page, "My files", ".all-drives")
        page.evaluate("asked.length = 0")
        page.locator(".all-drives").get_by_text("restic").click()
        until(page, "Drop files here")
        assert sum("delimiter" in url for url in page.evaluate("asked")) == 1, "the folder is open twice"


def test_the_page_can_be_installed(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        until(page, "Sign in")
        loaded = page.context.new_cdp_session(page).send("Page.getAppManifest")
        manifest = json.loads(loaded["data"])
        assert not loaded["errors"] and (manifest["start_url"], manifest["display"]) == ("/", "standalone")
        for icon, size in zip(manifest["icons"], (192, 512), strict=True):
            url = urljoin(loaded["url"], icon["src"])
            page.evaluate("src => Object.assign(new Image(), { src }).decode()", url)
            assert Image.open(io.BytesIO(page.request.get(url).body())).size == (size, size)
        assert not page.context.service_workers


@pytest.mark.slow
def test_system_files_type_names_and_buckets(cluster: ClusterWorld, browser: Browser, tmp_path: Path) -> None:
    system = ("Trip/.DS_Store", "Trip/Empty/Thumbs.db", "Trip/._1.jpg", "Trip/._2.jpg", "Trip/desktop.ini")
    for name in (*system, "Trip/my.DS_Store", "Trip/._own/a", "Thumbs.db", "Letter.docx"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("x")
    with page_of(browser, cluster.api_url()) as page:
        ann = Owner(cluster, page, "steps-ann")
        drop(page, tmp_path / "Trip", tmp_path / "Thumbs.db", tmp_path / "Letter.docx")
        until(page, "Left out 5 system files: .DS_Store, ._*, Thumbs.db and desktop.ini")
        wanted = ["Letter.docx", "Thumbs.db", "Trip/._own/a", "Trip/Empty/", "Trip/my.DS_Store"]
        wait_until(
            lambda: (
                [one["key"] for one in ann.call("GET", "/v1/buckets/<drive>/objects").json["objects"]]
                == wanted
            ),
            "the other files are stored",
        )
        choose(page, "Letter.docx")
        assert "application/" not in until(page, "Word document", "aside")
        page.keyboard.press("Enter")
        until(page, "Word document", ".viewer")
        page.goto(f"{cluster.api_url()}/#/~drives")
        page.locator(".all-drives").wait_for()
        assert not page.locator("a[href$='~buckets']").count()
        page.get_by_role("link", name=ann.name).click()
        page.get_by_role("link", name="Buckets").click()
        page.get_by_role("row", name="My files").wait_for()


@pytest.mark.slow
def test_only_partners_of_shares_are_suggested(cluster: ClusterWorld, bucket: str, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page, page_of(browser, cluster.api_url()) as other:
        eve, sender = Owner(cluster, page, "hint-eve"), Owner(cluster, other, "hint-sender")
        for name in ("hint-gran", "hint-stranger"):
            assert (
                cluster.call(
                    "POST", "/v1/users", json.dumps({"name": name, "password": PASSWORD}).encode()
                ).status
                == 201
            )
        cluster.call("PUT", "/v1/groups/kids?tenant=hint-gran", b'{"policies": ["readwrite"]}')
        for call, terms in (
            (eve.call, {"bucket": eve.drive, "user": "hint-gran"}),
            (eve.call, {"bucket": eve.drive, "group": "hint-gran/kids"}),
            (sender.call, {"bucket": sender.drive, "user": eve.name}),
            (sender.call, {"bucket": sender.drive, "user": "hint-stranger"}),
            (cluster.call, {"bucket": bucket, "user": eve.name}),
        ):
            assert call("POST", "/v1/shares", json.dumps({"prefix": "Trip/", **terms}).encode()).status == 201
        eve.store("plan.txt")
        clock = PageClock(page, f"{eve.drive}/")
        choose(page, "plan.txt")
        page.get_by_role("button", name="Share", exact=True).click()
        offered = page.get_by_role("group", name="Suggestions").get_by_role("button")
        expect(offered).to_have_text(["Group hint-gran/kids", "hint-gran", "hint-sender"])
        clock.settle()
        page.keyboard.type("HINT-S")
        expect(offered).to_have_text(["hint-sender"])
        assert not clock.settle()
        page.get_by_label("User name or e-mail").fill("kids")
        offered.click()
        page.keyboard.press("Enter")
        until(page, "Group hint-gran/kids", ".holders")
        expect(offered).to_have_text(["hint-gran", "hint-sender"])
        page.clock.resume()
        assert not violations(page)
