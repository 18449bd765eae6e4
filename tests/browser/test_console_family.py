"""What a family does: tell drives apart, connect a phone, share some photos, and find a deleted one."""

import io
import json
import os
import shutil
import subprocess
import zipfile
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.media import heic, video
from tests.support.console.photos import photo
from tests.support.console.steps import PASSWORD, Owner, choose


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).last.click()


def new_drive(page: Page, title: str, bucket: str = "") -> str:
    press(page, "New drive")
    page.locator("dialog").get_by_label("Name").fill(title)
    page.locator("dialog").get_by_label("Bucket").fill(bucket)
    with page.expect_navigation():
        press(page, "Create")
    return page.url.split("/")[-2]


def shown(page: Page, label: str) -> str:
    return page.inner_text(f".copyable:has(span:text-is('{label}')) code")


def upload_as_shown(page: Page, home: Path, folder: str) -> None:
    """Have rclone make a folder, upload and rename, knowing only what the dialog shows."""
    env = {"PATH": os.environ["PATH"], "HOME": str(home)}
    (home / "a.part").write_bytes(b"photo")
    url, user, password = (shown(page, label) for label in ("Address", "Name", "Password"))
    for arguments in (
        ("config", "create", "app", "webdav", f"url={url}", f"user={user}", f"pass={password}", "--obscure"),
        ("mkdir", f"app:{folder}"),
        ("copy", "a.part", f"app:{folder}"),
        ("moveto", f"app:{folder}/a.part", f"app:{folder}/a.jpg"),
    ):
        subprocess.run(["rclone", *arguments], cwd=home, env=env, check=True, timeout=120)


@pytest.mark.skipif(
    not shutil.which("rclone"), reason="rclone is not installed; `make test-deps` installs it"
)
def test_a_new_operator_connects_a_phone(browser: Browser, tmp_path: Path) -> None:
    with ClusterWorld(tmp_path / "peers", 1, replicas=1) as world, world.client(0) as root:
        root.create_user("Mum", role="operator")  # as `atoll setup` does
        with page_of(browser, root.make_sign_in_link("Mum", invite=True).url) as page:
            page.get_by_label("Password", exact=True).fill(PASSWORD)
            press(page, "Open my account")
            until(page, "No drive yet")
            root.create_user("wiki")
            root.create_bucket("wiki", shards=1, tenant="wiki")
            page.goto(f"{world.api_url()}/#/wiki/")
            until(page, "This drive belongs to the tenant wiki")
            for place in ("~buckets", "~drives", ""):
                page.goto(f"{world.api_url()}/#/{place}")
                page.reload()
                until(page, "Other tenants have buckets")
            press(page, "Connect a phone or app")
            press(page, "Continue")
            upload_as_shown(page, tmp_path, "Camera")
            assert world.call("GET", "/v1/buckets/mum-files/objects/Camera/a.jpg").body == b"photo"
            press(page, "I have it")

            assert new_drive(page, "Work") == "mum-work"
            page.goto(f"{world.api_url()}/#/~you")
            until(page, "reads and changes files in My files")
            press(page, "New key")
            press(page, "Create")
            page.locator("dialog").get_by_role("combobox", name="Drive").select_option(label="Work")
            upload_as_shown(page, tmp_path, "Scans")
            assert world.call("GET", "/v1/buckets/mum-work/objects/Scans/a.jpg").body == b"photo"


@pytest.mark.slow
def test_a_new_drive_takes_over_no_bucket_and_no_key(cluster: ClusterWorld, browser: Browser) -> None:
    assert cluster.call("PUT", "/v1/buckets/zoe-files").status == 201  # as a deleted namesake leaves it
    with page_of(browser, cluster.api_url()) as page:
        zoe = Owner(cluster, page, "Zoë")
        assert zoe.drive == "zoe-files-2"
        assert zoe.call("DELETE", "/v1/buckets/<drive>").status == 204
        at_once = """async () => {
          const { src } = document.querySelector("script[type=module]");
          const { makeFirst } = await import(new URL("drive/drives/make.js", src));
          return (await Promise.all([makeFirst(), makeFirst()])).map((drive) => [drive.name, drive.versions]);
        }"""
        assert page.evaluate(at_once) == [["zoe-files-2", True]] * 2

        assert zoe.call("PUT", "/v1/buckets/zoe-foto").status == 201
        assert new_drive(page, "Фото") == "zoe-foto-2"
        assert zoe.call("GET", "/v1/buckets/zoe-foto").json["versioning"] != "enabled"
        until(page, "Фото", "h1")
        press(page, "Connect a phone or app")
        press(page, "Continue")
        assert shown(page, "Address").endswith("/dav/zoe-foto-2/") and not violations(page)
        press(page, "I have it")
        assert new_drive(page, "写真", "shashin") == "shashin"
        assert zoe.call("DELETE", "/v1/buckets/zoe-foto-2").status == 204
        assert new_drive(page, "Фото") == "zoe-foto-3"


@pytest.mark.slow
def test_some_photos_are_shared_and_have_thumbnails_once_deleted(
    cluster: ClusterWorld, browser: Browser
) -> None:
    files = {"1.jpg": photo(60, 40), "2.HIF": heic(128, 64, seed=1), "3.3gp": video(container="3gp", seed=2)}
    with cluster.client(0) as root:
        root.create_user("family-gran")
    with page_of(browser, cluster.api_url()) as page:
        ben = Owner(cluster, page, "family-ben")
        for name, content in files.items():
            ben.store(f"p/{name}", body=content, Content_Type="binary/octet-stream")
        ben.store("p/1.jpg.txt", "p/Best/private.txt")
        waiting = {"bucket": ben.drive, "prefix": "p/Best (2)/"}
        assert ben.call("POST", "/v1/shares", json.dumps(waiting).encode()).status == 201
        page.goto(f"{cluster.api_url()}/#/{ben.drive}/p/")
        choose(page, "2.HIF")
        page.locator("virtual-list").get_by_text("1.jpg", exact=True).click(modifiers=["Control"])
        page.locator(".chosen-act[title=Share]").click()
        page.get_by_label("User name or e-mail").fill("family-gran")
        page.keyboard.press("Enter")
        until(page, "Shared with family-gran. Change", "dialog")
        shares = ben.call("GET", "/v1/shares?people=true").json["shares"]
        assert {share["key"] for share in shares if "to" in share} == {"p/1.jpg", "p/2.HIF"}

        press(page, "Share by link…")
        page.locator("dialog").get_by_label("New folder").fill("Best")
        press(page, "Copy and make a link")
        path = urlsplit(page.inner_text("dialog .copyable code")).path
        with zipfile.ZipFile(
            io.BytesIO(cluster.call("GET", f"{path}?zip=true", authorised=False).body)
        ) as got:
            seen = {Path(name).name: got.read(name) for name in got.namelist() if not name.endswith("/")}
        assert seen == {name: files[name] for name in ("1.jpg", "2.HIF")}
        assert ben.call("GET", "/v1/shares").json["shares"][0]["prefix"] == "p/Best (3)/"
        press(page, "Done")

        gone = {"objects": [{"key": f"p/{name}"} for name in (*files, "1.jpg.txt")], "batch": "one"}
        assert ben.call("POST", "/v1/buckets/<drive>/delete", json.dumps(gone).encode()).status == 200
        page.goto(f"{cluster.api_url()}/#/~deleted")
        page.locator(".gone button.name").click()
        expect(page.locator(".gone ul img")).to_have_count(3)
