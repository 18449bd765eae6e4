"""The console in a real browser with real peers: what users do with a drive, also while a peer dies."""

import json
import os
import re
import signal
import zipfile
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.support.cluster.tools import MIB
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import PATIENCE_S, page_of, set_pdf_viewer, until, violations
from tests.support.console.steps import PASSWORD, choose, register, submit_sign_in, upload


def check_reading(page: Page) -> None:
    """Fail if the page has a problem of accessibility."""
    found = violations(page)
    assert not found, found


def organise(page: Page) -> None:
    """With the keyboard, create a folder and copy a file into it. Move another file there by dragging, find it by search,
    and undo the move."""
    keys = page.keyboard
    keys.press("Control+k")
    keys.type("new folder")
    keys.press("Enter")
    keys.type("Letters")
    keys.press("Enter")
    until(page, "Letters", "virtual-list")
    choose(page, "page.html")
    keys.press("Control+c")
    until(page, "1 item copied", ".toasts")
    keys.type("let")
    keys.press("Enter")
    until(page, "Drop files here")
    keys.press("Control+v")
    until(page, "page.html", "virtual-list")
    until(page, "“page.html” copied", ".toasts")
    keys.press("Escape")
    until(page, "<b>letter<b>.txt", "virtual-list")
    page.locator(".row", has_text="letter<b>").drag_to(page.locator(".row", has_text="Letters"))
    until(page, "txt” moved", ".toasts")
    assert "<b>letter<b>.txt" not in page.inner_text("virtual-list")
    keys.press("/")
    keys.type("LETTER<b> .txt")
    until(page, "1 found among")
    assert "Letters" in page.inner_text("virtual-list"), "where it lies"
    keys.press("Escape")
    keys.press("Escape")
    until(page, "page.html", "virtual-list")
    keys.press("Control+z")
    until(page, "<b>letter<b>.txt", "virtual-list")


def test_a_user_stores_organises_and_shares_files_that_another_user_does_not_see(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    """Goal: a user can register, upload, preview, rename, delete and restore a file, share it by a link, and sign out.
    Another user sees none of it."""
    (tmp_path / "letter.txt").write_text("Dear reader")
    (tmp_path / "page.html").write_text("<script>document.title = 'ran'</script>")
    with page_of(browser, cluster.api_url()) as page:
        register(page, "drive-ann")
        check_reading(page)
        upload(page, tmp_path / "letter.txt", tmp_path / "page.html")
        until(page, "2 files stored")
        choose(page, "letter.txt")
        until(page, "Dear reader", "aside")
        check_reading(page)
        page.keyboard.press("F2")
        page.get_by_label("Name", exact=True).fill("<b>letter<b>.txt")
        page.keyboard.press("Enter")
        until(page, "<b>letter<b>.txt", "virtual-list")
        choose(page, "page.html")
        page.keyboard.press("F2")
        page.get_by_label("Name", exact=True).fill("<b>letter<b>.txt")
        page.keyboard.press("Enter")
        until(page, "“<b>letter<b>.txt” exists already", "dialog")
        page.keyboard.press("Escape")
        choose(page, "<b>letter<b>.txt")
        page.locator("virtual-list").press("Delete")
        until(page, "” deleted", ".toasts")
        page.get_by_role("button", name="Undo").click()
        until(page, "<b>letter<b>.txt", "virtual-list")
        organise(page)
        choose(page, "<b>letter<b>.txt")
        page.get_by_role("button", name="Share").click()
        page.get_by_role("button", name="Share by link").click()
        page.get_by_role("button", name="Make a link").click()
        link = re.findall(r"http\S+/s/\S+", until(page, "/s/", "dialog"))[0]
        page.get_by_role("button", name="Done").click()
        with page_of(browser, cluster.api_url(1)) as other:
            register(other, "drive-bob")
            assert "letter" not in other.inner_text("body")
        answer = cluster.call("GET", "/s/" + link.partition("/s/")[2], authorised=False)
        assert answer.body == b"Dear reader"
        assert cluster.call("PUT", "/v1/buckets/control").status == 201
        assert cluster.call("PATCH", "/v1/buckets/control", b'{"tenant": "drive-ann"}').status == 200
        page.evaluate("location.hash = '#/control/'")  # opens the bucket "control" and not the control room
        until(page, "Drop files here")
        page.get_by_role("link", name="drive-ann").click()
        until(page, "this one")
        check_reading(page)
        assert page.eval_on_selector(".account", "page => page.scrollWidth <= page.clientWidth"), "cut off"
        page.get_by_role("button", name="Sign out").click()
        until(page, "Password forgotten?")
        page.reload()
        until(page, "Password forgotten?")


@pytest.mark.slow
def test_a_drive_says_how_long_its_own_rules_keep_deleted_files(
    cluster: ClusterWorld, browser: Browser
) -> None:
    """Goal: a drive made elsewhere is described by its versioning and lifecycle rules, not by the page's 30 days."""
    week = json.dumps({"rules": [{"id": "week", "expire_old": {"days": 7}}]}).encode()
    drives = {
        "kept-week": ("enabled", "stays for 7 days"),
        "kept-always": ("enabled", "stays until it is deleted forever"),
        "kept-earlier": ("suspended", "unless it was stored while old versions were kept"),
    }
    with page_of(browser, cluster.api_url()) as page:
        register(page, "drive-dan")
        until(page, "stays for 30 days", "aside")
        for name, (versioning, _) in drives.items():
            path, setting = f"/v1/buckets/{name}", json.dumps({"versioning": versioning}).encode()
            assert cluster.call("PUT", path, b'{"shards": 1}').status == 201
            assert cluster.call("PUT", f"{path}/versioning", setting).status == 200
            if name == "kept-week":
                assert cluster.call("PUT", f"{path}/lifecycle", week).status == 200
            assert cluster.call("PATCH", path, b'{"tenant": "drive-dan"}').status == 200
        page.reload()
        for name, (_, words) in drives.items():
            page.get_by_role("link", name=name).click()
            until(page, words, "aside")
        page.get_by_role("link", name="Deleted").click()
        assert "30 days" not in until(page, "no deleted files", ".table-page")


@pytest.mark.slow
def test_a_file_deleted_while_versioning_is_suspended_can_be_restored(
    cluster: ClusterWorld, browser: Browser
) -> None:
    """Goal: Deleted also lists the files of a drive that kept versions earlier."""
    path = "/v1/buckets/suspended-sue"
    with page_of(browser, cluster.api_url()) as page:
        register(page, "drive-sue")
        until(page, "stays for 30 days", "aside")
        for method, below, body in (
            ("PUT", "", b'{"shards": 1}'),
            ("PUT", "/versioning", b'{"versioning": "enabled"}'),
            ("PUT", "/objects/kept.txt", b"kept"),
            ("PUT", "/versioning", b'{"versioning": "suspended"}'),
            ("DELETE", "/objects/kept.txt", b""),
            ("PATCH", "", b'{"tenant": "drive-sue"}'),
        ):
            assert cluster.call(method, path + below, body).status < 300
        page.reload()
        until(page, "suspended-sue")
        page.get_by_role("link", name="Deleted").click()
        until(page, "kept.txt", ".table-page")
        page.get_by_role("button", name="Restore").click()
        until(page, "is there again")
        page.get_by_role("link", name="suspended-sue").first.click()
        until(page, "1 file (4 B)", "aside")


def test_an_upload_completes_after_its_peer_is_killed_and_another_one_freezes(
    tmp_path: Path, browser: Browser
) -> None:
    """Goal: during an upload the page's peer is killed and another one freezes. The upload waits, continues by itself when
    the frozen peer is back, and the object is whole. An operator sees both failures in the control room."""
    big = tmp_path / "big.bin"
    big.write_bytes(os.urandom(96 * MIB))
    with ClusterWorld(tmp_path / "peers") as world:
        wanted = json.dumps({"name": "op", "password": PASSWORD, "role": "operator"}).encode()
        assert world.call("POST", "/v1/users", wanted).status == 201
        with (
            page_of(browser, world.api_url(0)) as page,
            page_of(browser, f"{world.api_url(1)}/admin") as room,
        ):
            register(page, "ann")
            until(room, "Sign in")
            submit_sign_in(room, "op")
            until(room, "All is well")
            check_reading(room)
            upload(page, big)
            until(page, " MiB of 96 MiB")
            world.signal(1, signal.SIGSTOP)
            world.kill(0)
            # Three parts are read and hashed for each of three peers. On a busy machine, each takes over ten seconds.
            until(page, "Waiting for the server", ".tray", 3 * PATIENCE_S)
            world.signal(1, signal.SIGCONT)
            until(page, "1 file stored", patience_s=3 * PATIENCE_S)
            until(page, "address does not answer", ".elsewhere")
            until(room, "with one peer down")
            until(room, "peer-1 is down")
            until(room, " dead", ".chart")
            # Both peers are marked dead within seconds. The chart joins such marks and shows the first one's name.
            assert re.search(r"peer-[12] dead", room.inner_text(".chart"))
            check_reading(room)
        drive = next(name for name in buckets_of(world, "ann") if name == "ann-files")
        world.call("PATCH", f"/v1/buckets/{drive}", b'{"tenant": "operators"}', peer=1)
        assert world.call("GET", f"/v1/buckets/{drive}/objects/big.bin", peer=2).body == big.read_bytes()


def buckets_of(world: ClusterWorld, tenant: str) -> list[str]:
    found = world.json_of(f"/v1/buckets?tenant={tenant}", peer=1)["buckets"]
    return [bucket["name"] for bucket in found]


def test_files_are_zipped_previewed_and_shared_without_running_their_scripts(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    """Goal: selected files are downloaded as one zip file. Scripts in stored pages and pictures never run. A link with a
    password gives the file to a visitor who knows it."""
    script = "<script xmlns='http://www.w3.org/2000/svg'>fetch('/ran')</script>"
    files = {
        "page.html": f"<h1>hi</h1>{script}",
        "fake.pdf": f"<h1>hi</h1>{script}",
        "drawn.svg": f"<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 9 9'>{script}<path d='M0 0h9v9z'/></svg>",
        "notes.txt": "first line\nsecond line",
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    with page_of(browser, cluster.api_url()) as page:
        asked: list[str] = []
        page.context.on("request", lambda request: asked.append(request.url))
        register(page, "drive-cid")
        upload(page, *(tmp_path / name for name in files))
        until(page, "4 files stored")
        choose(page, "notes.txt")
        page.locator("virtual-list").press("Control+a")
        with page.expect_download() as saved:
            page.get_by_role("button", name="Download").first.click()
        with zipfile.ZipFile(saved.value.path()) as whole:
            assert {name: whole.read(name).decode() for name in whole.namelist()} == files
        page.keyboard.press("Escape")
        set_pdf_viewer(page, enabled=True)
        choose(page, "drawn.svg")
        page.locator("virtual-list").press("Enter")
        page.locator(".stage img").wait_for()
        check_reading(page)
        with page.context.expect_page() as alone:
            page.get_by_role("button", name="Open in a new tab").click()
        alone.value.locator("svg").wait_for(state="attached")
        page.keyboard.press("ArrowRight")
        page.locator(".stage iframe").wait_for()
        page.keyboard.press("ArrowRight")
        until(page, "1\n2", ".stage .numbers")
        page.keyboard.press("ArrowRight")
        until(page, "<script", ".stage")
        assert not [url for url in asked if url.endswith("/ran")]
        page.get_by_role("button", name="Share").last.click()
        page.get_by_role("button", name="Share by link").click()
        page.get_by_label("Password").fill(PASSWORD)
        page.get_by_role("button", name="Make a link").click()
        link = re.findall(r"http\S+/s/\S+", until(page, "/s/", "dialog:has(.copyable)"))[0]
        check_reading(page)
    with page_of(browser, link) as stranger:
        check_reading(stranger)
        stranger.get_by_label("Password").fill(PASSWORD)
        stranger.keyboard.press("Enter")
        until(stranger, "fetch('/ran')")
        check_reading(stranger)
        with stranger.expect_download() as saved:
            stranger.get_by_role("button", name="Download").click()
        assert saved.value.path().read_text() == files["page.html"]
