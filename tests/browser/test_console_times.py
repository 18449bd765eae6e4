"""The page beside other clients: the times of files, names with accents, and what it says of folders and uploads."""

import io
import json
import os
import unicodedata
import zipfile
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import Browser, Page

from tests.support.cli.runner import Atoll
from tests.support.cluster.tools import MIB
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import drop, page_of, until, violations
from tests.support.console.steps import Owner, choose
from tests.support.s3.programs import Program, rclone
from tests.support.waiting import wait_until
from tools.clikit.profiles import write_profile

IN_2019_NS = 1_556_971_201_123_956_789
"""4 May 2019. Rounded to milliseconds it is later than if it is truncated."""


@pytest.fixture(scope="module")
def page(cluster: ClusterWorld, browser: Browser) -> Iterator[Page]:
    with page_of(browser, cluster.api_url()) as one:
        yield one


@pytest.fixture(scope="module")
def ann(cluster: ClusterWorld, page: Page) -> Owner:
    return Owner(cluster, page, "times-ann")


@pytest.fixture
def clients(ann: Owner, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> tuple[Atoll, Program]:
    """The command line and rclone, with a key of the page's user."""
    key = ann.call("POST", "/v1/keys", b"{}").json
    atoll, other = Atoll(tmp_path, monkeypatch), rclone(ann.world, tmp_path)
    write_profile("ann", [ann.world.api_url()], key["access_key"], key["secret_key"], True)
    other.environment |= {"AWS_ACCESS_KEY_ID": key["access_key"], "AWS_SECRET_ACCESS_KEY": key["secret_key"]}
    return atoll, other


def tree(folder: Path, *, large: bool) -> Path:
    """Files of 2019: an empty one, those that a peer reads whole from a form or not, and one that goes in parts."""
    (folder / "sub").mkdir(parents=True)
    sizes = {"empty": 0, "small": 100, "sub/medium": 100_000} | ({"large": 16 * MIB + 65} if large else {})
    for name, size in sizes.items():
        (folder / name).write_bytes(os.urandom(size))
        os.utime(folder / name, ns=(IN_2019_NS, IN_2019_NS))
    return folder


def show(page: Page, ann: Owner, folder: str, seen: str) -> None:
    page.evaluate("place => { location.hash = place }", f"#/{ann.drive}/{folder}")
    until(page, seen)


def versions(ann: Owner, prefix: str) -> list[str]:
    listed = ann.call("GET", f"/v1/buckets/<drive>/versions?prefix={quote(prefix)}").json["versions"]
    return [one["key"] for one in listed]


def answer(page: Page) -> None:
    """Take what the open dialog proposes."""
    page.locator("dialog button.main").click()
    page.locator("dialog").wait_for(state="detached")


def finished(page: Page, words: str) -> None:
    until(page, words, ".tray header")
    page.locator(".tray").get_by_role("button", name="Close").click()


@pytest.mark.slow
def test_rclone_and_sync_do_not_send_what_the_page_stored(
    page: Page, ann: Owner, clients: tuple[Atoll, Program], tmp_path: Path
) -> None:
    """Goal: after the page, neither program transfers a file in either direction, though the disk has nanoseconds."""
    atoll, other = clients
    folder, there = tree(tmp_path / "by-page", large=True), f"{ann.drive}/by-page"
    show(page, ann, "", "Upload")
    drop(page, folder)
    finished(page, "4 files stored")
    stored = versions(ann, "by-page/")
    assert "4 unchanged" in atoll("sync", str(folder), there).err
    assert "4 unchanged" in atoll("sync", there, str(folder)).err
    other.run("sync", "--modify-window=1ms", folder, f"atoll:{there}")
    assert versions(ann, "by-page/") == stored and (folder / "large").stat().st_mtime_ns == IN_2019_NS

    other.run("sync", f"atoll:{there}", tmp_path / "back")  # checks each MD5
    assert (tmp_path / "back/large").stat().st_mtime_ns == IN_2019_NS // 10**6 * 10**6
    log = tmp_path / "rclone.log"
    other.run("sync", "-v", "--log-file", log, folder, f"atoll:{there}")
    assert "Copied" not in log.read_text() and log.read_text().count("Updated modification time") == 4
    assert "4 unchanged" in atoll("sync", str(folder), there).err


@pytest.mark.parametrize(
    ("program", "large"),
    [("rclone", False), *(pytest.param(one, True, marks=pytest.mark.slow) for one in ("rclone", "atoll"))],
)
def test_the_page_shows_the_times_of_other_programs_and_sends_only_what_has_changed(
    page: Page, ann: Owner, clients: tuple[Atoll, Program], tmp_path: Path, program: str, large: bool
) -> None:
    """Goal: a file of 2019 is shown and zipped as such. Replacing sends a file whose time differs, also an older one."""
    atoll, other = clients
    name = f"by-{program}-{large}"
    folder = tree(tmp_path / name, large=large)
    if program == "rclone":
        other.run("sync", "--s3-upload-cutoff=5M", folder, f"atoll:{ann.drive}/{name}")
    else:
        assert atoll("sync", str(folder), f"{ann.drive}/{name}").code == 0
    stored = versions(ann, name)
    show(page, ann, f"{name}/", "4 May 2019")
    zipped = ann.call("GET", f"/v1/archives/a.zip?bucket=<drive>&prefix={name}/").body
    assert {one.date_time[:3] for one in zipfile.ZipFile(io.BytesIO(zipped)).infolist()} == {(2019, 5, 4)}

    show(page, ann, "", name)
    drop(page, folder)
    until(page, "Probably here already", "dialog")
    answer(page)
    (folder / "small").write_bytes(bytes(100))
    os.utime(folder / "small", (1e9, 1e9))
    drop(page, folder)
    until(page, f"Not sent again: {len(stored) - 1} files", "dialog")
    assert not violations(page)
    answer(page)
    finished(page, "1 file stored")
    assert versions(ann, name) == sorted([*stored, f"{name}/small"])


@pytest.mark.slow
def test_a_name_is_the_same_however_its_accents_are_encoded(page: Page, ann: Owner, tmp_path: Path) -> None:
    """Goal: the search finds a name with decomposed accents, and the composed name replaces it after a question."""
    key = unicodedata.normalize("NFD", "Été/Café résumé.txt")
    ann.call("PUT", f"/v1/buckets/<drive>/objects/{quote(key)}", b"old")
    (tmp_path / "Été").mkdir()
    (tmp_path / "Été/Café résumé.txt").write_text("the new one")
    page.evaluate("place => { location.hash = place }", f"#/~find/{ann.drive}/résumé")
    until(page, key.partition("/")[2], "virtual-list")
    show(page, ann, "", "Upload")
    drop(page, tmp_path / "Été")
    until(page, "exists here", "dialog")
    answer(page)
    finished(page, "1 file stored")
    assert versions(ann, key[:2]) == [key, key] and not versions(ann, "É")
    page.get_by_role("button", name="New folder").click()
    page.get_by_label("Name", exact=True).fill("Été")
    page.keyboard.press("Enter")
    until(page, "This folder exists already", "dialog")
    page.keyboard.press("Escape")

    ann.call("PUT", f"/v1/buckets/<drive>/objects/{quote('from/Été/more')}", b"moved")
    show(page, ann, "from/", "Été")
    page.locator("virtual-list").get_by_text("Été").drag_to(page.locator(".crumbs a").first)
    assert "Merge; only files of the same name" in until(page, "“Été” exists in ", "dialog")
    answer(page)
    wait_until(lambda: versions(ann, key[:2])[-1].endswith("/more"), "the file is in the stored folder")
    until(page, "“Été” moved")


def test_a_missing_folder_does_not_look_empty(page: Page, ann: Owner) -> None:
    """Goal: the page tells a folder that does not exist from an empty one."""
    ann.call("PUT", "/v1/buckets/<drive>/objects/hollow/", b"")
    for _ in range(2):  # the second time from what the page has kept
        show(page, ann, "never/", "There is no folder “never”")
        page.get_by_role("button", name="Share", exact=True).wait_for(state="detached")
        show(page, ann, "hollow/", "Drop files here")


@pytest.mark.slow
def test_files_wait_while_the_cluster_cannot_answer_and_are_counted_without_folders(
    page: Page, ann: Owner, tmp_path: Path
) -> None:
    """Goal: a drop is queued although no listing succeeds, and then replaces nothing. Empty folders are not counted."""
    (tmp_path / "waits/hollow").mkdir(parents=True)
    for name in ("new", "taken"):
        (tmp_path / "waits" / name).write_text("mine")
    ann.call("PUT", "/v1/buckets/<drive>/objects/waits/taken", b"theirs")
    show(page, ann, "", "waits")
    refusal = json.dumps(
        {"error": {"message": "no majority (peer-2: refused; peer-3: refused)", "retry": True}}
    )
    page.context.route(
        "**/v1/buckets/**",
        lambda route: route.fulfill(status=503, body=refusal, headers={"access-control-allow-origin": "*"}),
    )
    drop(page, tmp_path / "waits")
    told = until(page, "Waiting for the server", ".tray")
    assert "Uploading 2 files" in told and "0 of 2 files" in told and "interruption" not in told
    page.context.unroute("**/v1/buckets/**")
    until(page, "This name exists already", ".tray")
    finished(page, "1 file not stored")
    assert versions(ann, "waits/") == ["waits/hollow/", "waits/new", "waits/taken"]


@pytest.mark.slow
def test_a_file_that_is_dropped_while_two_of_three_peers_are_dead_is_stored_when_they_return(
    browser: Browser, tmp_path: Path
) -> None:
    """Goal: without a majority the page promises nothing about the data, and keeps the file in its list of uploads."""
    (tmp_path / "late.txt").write_text("late")
    with ClusterWorld(tmp_path / "cluster") as world, page_of(browser, world.api_url()) as page:
        ann = Owner(world, page, "ann")
        world.kill(1)
        world.kill(2)
        show(page, ann, "other/", "cannot be reached at the moment")
        assert "Nothing is lost" not in page.inner_text("body")
        drop(page, tmp_path / "late.txt")
        assert "peer" not in until(page, "Waiting for the server", ".tray")
        world.start(1)
        world.start(2)
        assert "interruption" not in until(page, "1 file stored", ".tray")
        path = "/v1/buckets/<drive>/objects/other/late.txt"
        wait_until(lambda: ann.call("GET", path).body == b"late", "the file is stored")


def test_a_zip_file_has_the_times_of_the_browsers_zone(cluster: ClusterWorld, browser: Browser) -> None:
    def times_after_click(name: str) -> list[tuple[int, ...]]:
        with page.expect_download() as saved:
            page.get_by_role("button", name=name, exact=True).first.click()
        with zipfile.ZipFile(saved.value.path()) as zipped:
            return [one.date_time for one in zipped.infolist()]

    with page_of(browser, cluster.api_url(), zone="Europe/Berlin") as page:
        bea = Owner(cluster, page, "times-bea")
        bea.store("Trip/a.txt", **{"x-atoll-meta-mtime": "1593597600"})
        show(page, bea, "", "Trip")
        choose(page, "Trip")
        assert times_after_click("Download") == [(2020, 7, 1, 12, 0, 0)]
        link = bea.call("POST", "/v1/shares", json.dumps({"bucket": bea.drive, "prefix": "Trip/"}).encode())
        page.goto(link.json["url"])
        assert times_after_click("Download all") == [(2020, 7, 1, 12, 0, 0)]
