"""Undo, and work that ends halfway: the file pages say what was done, and what was not."""

from __future__ import annotations

import json
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import load_rest, page_of, until
from tests.support.console.steps import Owner, choose, upload

pytestmark = pytest.mark.slow

HOLD_UPLOADS = "() => { Worker.prototype.postMessage = () => {}; }"
"""Until a reload, the worker gets no file."""
KEPT = """async (user) => {
  const { src } = document.querySelector("script[type=module]");
  return (await (await import(new URL("link/kept.js", src))).kept(user)).size;
}"""
FILES = ["Trip/x.txt", "Trip/y.txt", "Trip/z.txt", "a.txt", "b.txt"]
FULL = {"error": {"code": "QuotaExceeded", "message": "there is no room"}}


@pytest.fixture
def page(cluster: ClusterWorld, browser: Browser) -> Iterator[Page]:
    with page_of(browser, cluster.api_url()) as page:
        page.on("dialog", lambda dialog: dialog.accept())  # whether to leave the page during an upload
        yield page


@pytest.fixture
def ann(cluster: ClusterWorld, page: Page) -> Owner:
    owner = Owner(cluster, page, f"half-{secrets.token_hex(3)}")
    owner.store(*FILES, body=bytes(1024))
    page.reload()
    until(page, "b.txt", "virtual-list")
    load_rest(page)
    return owner


def keys(owner: Owner, what: str = "objects") -> list[str]:
    return [entry["key"] for entry in owner.call("GET", f"/v1/buckets/<drive>/{what}").json[what]]


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).last.click()


def key_says(page: Page, key: str, words: str) -> None:
    expect(page.locator("dialog")).to_have_count(0)
    page.keyboard.press(key)
    until(page, words, ".toasts")


def rename(page: Page, name: str, new: str) -> None:
    choose(page, name)
    page.keyboard.press("F2")
    page.get_by_label("Name", exact=True).fill(new)
    page.keyboard.press("Enter")
    until(page, f"is now called “{new}”", ".toasts")


def write(folder: Path, *names: str) -> list[Path]:
    folder.mkdir(exist_ok=True)
    for name in names:
        (folder / name).write_text(name)
    return [folder / name for name in names]


def upload_folder(page: Page, folder: Path) -> None:
    """Choose a folder in a dialog, which gives the page no handle."""
    page.get_by_role("button", name="Upload", exact=True).first.click()
    with page.expect_file_chooser() as chooser:
        page.get_by_role("menuitem", name="Upload a folder").click()
    chooser.value.set_files(folder)


def choose_again(page: Page, name: str, files: Path | list[Path]) -> None:
    with page.expect_file_chooser() as chooser:
        page.locator(".tray li", has_text=name).get_by_role("button", name="Choose it again").click()
    chooser.value.set_files(files)


def refuse_copy_of(page: Page, key: str) -> None:
    def answer(route: Route) -> None:
        is_refused = json.loads(route.request.post_data or "")["key"] == key
        route.fulfill(status=403, json=FULL) if is_refused else route.continue_()

    page.route("**/copy", answer)


def test_undo_goes_back_change_by_change_and_skips_none(page: Page, ann: Owner, tmp_path: Path) -> None:
    key_says(page, "Control+z", "There is nothing to undo")
    rename(page, "a.txt", "c.txt")
    press(page, "New folder")
    page.get_by_label("Name", exact=True).fill("Work")
    page.keyboard.press("Enter")
    key_says(page, "Control+z", "Your last change cannot be undone")

    rename(page, "b.txt", "d.txt")
    choose(page, "Trip")
    key_says(page, "Delete", "“Trip” deleted")
    key_says(page, "Control+z", "Undone: deleting “Trip”")
    key_says(page, "Control+z", "Undone: renaming “b.txt”")
    key_says(page, "Control+z", "cannot be undone")

    rename(page, "b.txt", "e.txt")
    upload(page, *write(tmp_path, "f.txt"))
    until(page, "1 file stored", ".tray")
    key_says(page, "Control+z", "cannot be undone")
    assert keys(ann) == [*FILES[:3], "Work/", "c.txt", "e.txt", "f.txt"]

    rename(page, "e.txt", "g.txt")
    page.route("**/delete", lambda _: None)
    choose(page, "c.txt")
    page.keyboard.press("Delete")
    key_says(page, "Control+z", "still under way")
