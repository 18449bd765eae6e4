"""Uploads from a real browser: folders, existing names, quotas, and unfinished uploads."""

import base64
import hashlib
import os
import re
from pathlib import Path

import pytest
from blake3 import blake3
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.steps import write
from tests.support.cluster.tools import MIB
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import drop, page_of, until
from tests.support.console.steps import Owner, upload
from tests.support.effort import few
from tests.support.waiting import wait_until

PART = 16 * MIB  # the size of the page's parts
LONG_S = 1200.0  # long enough for gigabytes on a slow machine


def test_folders_are_uploaded_and_an_upload_begun_elsewhere_sends_only_missing_parts(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    """Goal: dropped folders are uploaded, also empty ones. Before an upload begins, the page asks about existing names and
    refuses files beyond the quota. It finishes an upload that another browser began, and sends only the missing parts."""
    trip, other, film = tmp_path / "trip", tmp_path / "other", tmp_path / "film.bin"
    for folder in (trip / "raw", trip / "empty", other):
        folder.mkdir(parents=True)
    for number in range(250):
        (trip / "raw" / f"{number} é;'\"%41.txt").write_text(str(number))
    (other / "a.txt").write_text("old")
    film.write_bytes(os.urandom(PART + 5 * MIB))
    with page_of(browser, cluster.api_url()) as page:
        ann = Owner(cluster, page, "folders-ann")
        drop(page, trip, other)
        until(page, "251 files stored")
        listed = ann.call("GET", "/v1/buckets/<drive>/objects").json["objects"]
        assert len(listed) == 252 and "trip/empty/" in {one["key"] for one in listed}
        (other / "a.txt").write_text("newer")
        drop(page, other)
        until(page, "“other/a.txt” exists here", "dialog")
        page.locator("dialog").get_by_role("button", name="Continue").click()
        until(page, "1 file stored", ".tray header")  # the earlier row of `other` has the same words
        assert ann.call("GET", "/v1/buckets/<drive>/objects/other/a.txt").body == b"newer"
        page.get_by_role("link", name="Storage", exact=True).click()
        until(page, "Largest files")
        expect(page.locator(".tray")).to_be_hidden()
        page.go_back()
        until(page, "trip", "virtual-list")

        begun = begin_elsewhere(ann, film)
        user = f"/v1/users/{ann.name}"
        assert cluster.call("PATCH", user, b'{"limits": {"bytes": 17000000}}').status == 200
        drop(page, film)
        until(page, "“film.bin” does not fit", "dialog")
        page.keyboard.press("Escape")
        # The quota has room for the missing part, but not for a second copy of the file.
        assert cluster.call("PATCH", user, b'{"limits": {"bytes": 25000000}}').status == 200

        page.reload()
        until(page, "16 MiB of 21 MiB", ".tray")
        (other / film.name).write_bytes(b"another one")
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Choose it again").click()
        chooser.value.set_files(other / film.name)
        until(page, "“film.bin” is not the file that was begun", "dialog")
        page.keyboard.press("Escape")
        sent: list[str] = []
        page.context.on("request", lambda request: sent.append(request.url))
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Choose it again").click()
        chooser.value.set_files(film)
        until(page, "1 file stored")
        parts = [url.partition("upload=")[2] for url in sent if "&part=" in url]
        assert parts == [f"{begun}&part=2"]
        assert ann.call("GET", "/v1/buckets/<drive>/objects/film.bin").body == film.read_bytes()


@pytest.mark.slow
def test_an_upload_can_be_stopped_while_it_is_prepared(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    for name in ("stopped", "sent"):
        (tmp_path / name).write_text(name)
    with page_of(browser, cluster.api_url()) as page:
        bea = Owner(cluster, page, "prepares-bea")
        held: list[Route] = []
        page.route("**/v1/usage", lambda route: held.append(route))
        drop(page, tmp_path / "stopped")
        until(page, "Preparing 1 file", ".tray")
        page.locator(".tray").get_by_role("button", name="Stop").click()
        page.locator(".tray").wait_for(state="hidden")
        page.unroute("**/v1/usage")
        drop(page, tmp_path / "sent")
        until(page, "1 file stored", ".tray")
        listed = bea.call("GET", "/v1/buckets/<drive>/objects").json["objects"]
        assert [one["key"] for one in listed] == ["sent"] and not page.locator(".toast.error").count()


def begin_elsewhere(ann: Owner, file: Path) -> str:
    """Send the first part of a file as the page in another browser would. Return the upload's id."""
    path = "/v1/buckets/<drive>/uploads/film.bin"
    mark = f"{file.stat().st_size}-{file.stat().st_mtime_ns // 1_000_000}-{PART}"
    upload: str = ann.call("POST", path, b"", x_atoll_meta_console_file=mark).json["upload"]
    part = file.read_bytes()[:PART]
    digest = f"sha-256=:{base64.b64encode(hashlib.sha256(part).digest()).decode()}:"
    assert ann.call("PUT", f"{path}?upload={upload}&part=1", part, Content_Digest=digest).status == 200
    return upload


def sent_bytes(page: Page) -> float:
    """What the tray shows of the one upload."""
    shown = re.search(r"([\d.]+)\s([MG])iB of", page.inner_text(".tray"))
    return float(shown[1]) * {"M": 2**20, "G": 2**30}[shown[2]] if shown else 0


@pytest.mark.soak
def test_an_upload_of_5_gib_survives_a_reload_and_the_death_of_its_peer(
    large_path: Path, browser: Browser
) -> None:
    """Goal: an upload of 5 GiB succeeds although the page is reloaded and its peer is killed later."""
    size = few(512, 5 * 1024) * MIB
    sent = write(large_path / "film.bin", size)
    with ClusterWorld(large_path / "cluster") as world, page_of(browser, world.api_url()) as page:
        page.on(
            "dialog", lambda dialog: dialog.accept()
        )  # the question whether to leave the page during an upload
        ann = Owner(world, page, "ann")
        upload(page, large_path / "film.bin")
        wait_until(lambda: sent_bytes(page) > 0.2 * size, "a fifth is sent", LONG_S)
        page.reload()
        until(page, "Choose it again", ".tray")
        with page.expect_file_chooser() as chooser:
            page.get_by_role("button", name="Choose it again").click()
        chooser.value.set_files(large_path / "film.bin")
        wait_until(lambda: sent_bytes(page) > 0.55 * size, "more than half is sent", LONG_S)
        world.kill(0)
        until(page, "went on after an interruption", ".tray")
        until(page, "1 file stored", ".tray", LONG_S)
        given = world.call("PATCH", f"/v1/buckets/{ann.drive}", b'{"tenant": "operators"}', peer=1)
        assert given.status == 200  # lets the client with the root key read the object
        received = blake3()
        with world.client(1, 2) as client:
            for block in client.get(ann.drive, "film.bin"):
                received.update(block)
        assert received.digest() == sent


@pytest.mark.slow
def test_the_button_upload_takes_a_folder(cluster: ClusterWorld, browser: Browser, tmp_path: Path) -> None:
    (tmp_path / "Trip/day").mkdir(parents=True)
    (tmp_path / "Trip/day/a.txt").write_text("a")
    with page_of(browser, cluster.api_url()) as page:
        owner = Owner(cluster, page, "uploads-folder")
        page.locator(".empty").get_by_role("button", name="Upload").click()
        with page.expect_file_chooser() as chooser:
            page.get_by_role("menuitem", name="Upload a folder").click()
        chooser.value.set_files(tmp_path / "Trip")
        until(page, "1 file stored")
        assert owner.call("GET", "/v1/buckets/<drive>/objects/Trip/day/a.txt").body == b"a"
