"""Uploads of several loose files, which share one row, go on in a real browser without losing a file."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import PATIENCE_S, drop, page_of, until
from tests.support.console.steps import Owner

HOLD_UPLOADS = "() => { Worker.prototype.postMessage = () => {}; }"
"""Until a reload, the worker gets no file. Aborting its requests would not do: one that is under way when the page
closes can reach the peer."""
LOOKUPS = re.compile(r"/objects\?.*after=")
KEPT = """async (entries) => {
  const { src } = document.querySelector("script[type=module]");
  const { keep, kept } = await import(new URL("link/kept.js", src));
  for (const one of entries) await keep({ ...one, user: "resume-ann" });
  return [...(await kept("resume-ann")).values()].map((one) => one.handles);
}"""
"""Adds entries to the unfinished uploads that the browser keeps, and returns the handles of each kept upload."""


def loose(folder: Path, stem: str) -> list[Path]:
    """Write seven small files, each with its name as its content."""
    files = [folder / f"{stem}{number}.txt" for number in range(7)]
    for file in files:
        file.write_text(file.name)
    return files


def stored(ann: Owner) -> dict[str, int]:
    """The sizes of the objects in the user's drive, by key."""
    listed = ann.call("GET", "/v1/buckets/<drive>/objects").json["objects"]
    return {one["key"]: one["size"] for one in listed}


@contextmanager
def dropped_but_unread(page: Page, files: list[Path]) -> Iterator[None]:
    """Drop files. The page reads them only after the block."""
    held: list[Route] = []
    page.route(LOOKUPS, lambda route: held.append(route), times=1)
    drop(page, *files)
    end_s = time.monotonic() + PATIENCE_S
    while not held:
        assert time.monotonic() < end_s, "the page did not look for existing names"
        page.wait_for_timeout(10)
    yield
    held[0].continue_()


@pytest.mark.slow
def test_go_on_after_a_reload_sends_all_loose_files(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    """Goal: two rows of equally many files both survive a reload. "Continue" sends every file that still exists and names
    the one that is gone. Afterwards the browser keeps neither row."""
    first, second = loose(tmp_path, "a"), loose(tmp_path, "b")
    with page_of(browser, cluster.api_url()) as page:
        page.on("dialog", lambda dialog: dialog.accept())  # whether to leave the page during an upload
        ann = Owner(cluster, page, "resume-ann")
        page.evaluate(HOLD_UPLOADS)
        for files, words in ((first, "Uploading 7 files"), (second, "Uploading 14 files")):
            drop(page, *files)
            until(page, words, ".tray")
        assert len(page.evaluate(KEPT, [])) == 2  # reading waits until both rows are written
        page.reload()
        second.pop(3).unlink()
        until(page, "Continue", ".tray")
        go_on = page.locator(".tray .notes").get_by_role("button", name="Continue", exact=True)
        assert go_on.count() == 2
        assert not stored(ann)
        go_on.first.click()
        seven_first = "7 files" in until(page, "files stored", ".tray header")
        go_on.click()
        until(page, "6 files stored" if seven_first else "7 files stored", ".tray header")
        until(page, "“b3.txt” is gone", ".toasts")
        assert set(stored(ann)) == {file.name for file in first + second}
        assert page.evaluate(KEPT, []) == []
        # Entries of earlier pages have one handle, which serves for a folder but not for loose files.
        earlier = [{"id": kind, "folder": True, "handle": {"kind": kind}} for kind in ("directory", "file")]
        assert page.evaluate(KEPT, earlier) == [[{"kind": "directory"}], []]


def test_loose_files_that_changed_are_all_sent_again(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    """Goal: files that change between the drop and the upload are read again, also one that "Keep both" has renamed. A
    file that is gone stays in the list as not stored."""
    files = loose(tmp_path, "a")
    with page_of(browser, cluster.api_url()) as page:
        ann = Owner(cluster, page, "resume-bob")
        assert ann.call("PUT", "/v1/buckets/<drive>/objects/a0.txt", b"old").status == 200
        with dropped_but_unread(page, files):
            for number in (0, 2, 4):
                files[number].write_text("x" * 100)
            files[6].unlink()
        page.get_by_label("Keep both").check()
        page.locator("dialog").get_by_role("button", name="Continue").click()
        until(page, "so it started again", ".tray")
        until(page, "1 file not stored", ".tray")
        assert "a6.txt" in page.inner_text(".tray .failed")
        sizes = {re.sub(r"\(.*\)", "(time)", key): size for key, size in stored(ann).items()}
        changed = {"a0 (time).txt": 100, "a2.txt": 100, "a4.txt": 100}
        assert sizes == {"a0.txt": 3, "a1.txt": 6, "a3.txt": 6, "a5.txt": 6} | changed
