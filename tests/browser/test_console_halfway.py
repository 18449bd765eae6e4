"""Undo, and work that ends halfway: the file pages say what was done, and what was not."""

import json
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import load_rest, page_of, until
from tests.support.console.steps import PASSWORD, Owner, choose, upload
from tests.support.waiting import wait_until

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


def store_as_the_page(owner: Owner, prefix: str, *files: Path) -> None:
    """Store files with their times, as an upload does that is interrupted before it notes them."""
    for file in files:
        time = f"{file.stat().st_mtime_ns // 1_000_000 / 1000:.3f}"
        owner.store(prefix + file.name, body=file.read_bytes(), x_atoll_meta_mtime=time)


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


def test_an_editor_keeps_the_right_and_cannot_undo_a_deletion(
    cluster: ClusterWorld, browser: Browser, page: Page, ann: Owner
) -> None:
    with page_of(browser, cluster.api_url()) as his:
        bob = Owner(cluster, his, f"{ann.name}-bob")
        mailed = {"name": f"{ann.name}-eve", "password": PASSWORD, "email": f"{ann.name}@example.org"}
        assert cluster.call("POST", "/v1/users", json.dumps(mailed).encode()).status == 201
        for user in (bob.name, mailed["name"]):
            terms = {"bucket": ann.drive, "prefix": "Trip/", "user": user, "edit": True}
            assert ann.call("POST", "/v1/shares", json.dumps(terms).encode()).status == 201
        choose(page, "Trip")
        page.get_by_role("button", name="Share").first.click()
        page.get_by_label("User name or e-mail").fill(f"{bob.name}b")
        press(page, "Add")
        until(page, "Nobody here has the name", "dialog")
        for typed, user in ((bob.name, bob.name), (mailed["email"], mailed["name"])):
            page.get_by_label("User name or e-mail").fill(typed)
            press(page, "Add")
            until(page, f"{user} has this already", "dialog")
        assert [one["edit"] for one in ann.call("GET", "/v1/shares?people=true").json["shares"]] == [True] * 2

        his.goto(f"{cluster.api_url()}/#/{ann.drive}/Trip/")
        his.reload()
        load_rest(his)
        rename(his, "x.txt", "w.txt")
        choose(his, "y.txt")
        his.keyboard.press("Delete")
        press(his, "Delete")
        until(his, "“y.txt” deleted", ".toasts")
        key_says(his, "Control+z", "cannot be undone")
        assert keys(ann)[:3] == ["Trip/", "Trip/w.txt", "Trip/z.txt"]


def test_every_interrupted_upload_is_offered_whole(page: Page, ann: Owner, tmp_path: Path) -> None:
    """Goal: also without handles, and if the cluster has seen nothing of it. What has arrived is not offered."""
    photos = tmp_path / "Photos"
    write(photos, "1.jpg", "2.jpg", "3.jpg")
    note, arrived = write(tmp_path, "note.txt", "arrived.txt")
    loose = write(tmp_path / "other", *(f"{number}.txt" for number in range(6)))
    upload(page, arrived)
    until(page, "1 file stored", ".tray")
    page.evaluate(HOLD_UPLOADS)
    upload(page, arrived)
    page.get_by_label("Replace").check()
    press(page, "Continue")
    upload_folder(page, photos)
    upload(page, note)
    upload(page, *loose)
    until(page, "Uploading 11 files", ".tray")
    assert page.evaluate(KEPT, ann.name) == 4  # reading waits until all rows are written
    store_as_the_page(ann, "Photos/", photos / "1.jpg")
    page.reload()
    expect(page.locator(".tray .name")).to_have_text(["6 files", "Photos", "note.txt"])

    choose_again(page, "Photos", tmp_path / "other")
    until(page, "That is “other”. Choose “Photos”.", ".toasts")
    choose_again(page, "6 files", loose[:2])
    until(page, "Choose all 6 files", ".toasts")
    for name, files, stored in (("Photos", photos, 3), ("6 files", loose, 6), ("note.txt", note, 1)):
        choose_again(page, name, files)
        expect(page.locator(".tray h2").first).to_have_text(f"{stored} file{'s' * (stored > 1)} stored")
    assert len(keys(ann)) == len(FILES) + 11
    assert page.evaluate(KEPT, ann.name) == 0


def test_an_upload_that_is_interrupted_twice_is_still_offered_whole(
    page: Page, ann: Owner, tmp_path: Path
) -> None:
    loose = write(tmp_path, *(f"{number}.txt" for number in range(8)))
    page.evaluate(HOLD_UPLOADS)
    upload(page, *loose)
    until(page, "Uploading 8 files", ".tray")
    assert page.evaluate(KEPT, ann.name) == 1
    store_as_the_page(ann, "", *loose[6:])
    page.reload()
    page.evaluate(HOLD_UPLOADS)
    choose_again(page, "8 files", loose)
    until(page, "Uploading 6 files", ".tray")
    assert page.evaluate(KEPT, ann.name) == 1
    page.reload()
    until(page, "2 of 8 files stored", ".tray")
    choose_again(page, "8 files", loose[2:])
    until(page, "Choose all 8 files", ".toasts")


def test_a_folder_stays_in_place_during_its_upload(page: Page, ann: Owner, tmp_path: Path) -> None:
    write(tmp_path / "Trip", "new.txt")
    page.evaluate(HOLD_UPLOADS)
    upload_folder(page, tmp_path / "Trip")
    until(page, "Uploading 1 file", ".tray")
    for key in ("F2", "Delete"):
        choose(page, "Trip")
        key_says(page, key, "The upload to “Trip” is still running")
        page.locator(".toast").get_by_label("Close").click()
    press(page, "Stop Trip")
    rename(page, "Trip", "Tour")


def test_a_copy_is_checked_first_and_counted_if_it_fails(
    cluster: ClusterWorld, page: Page, ann: Owner
) -> None:
    refuse_copy_of(page, "Trip/z.txt")
    choose(page, "Trip")
    page.keyboard.press("Control+c")
    key_says(page, "Control+v", "Only 2 of 3 files copied.")

    quota = json.dumps({"limits": {"bytes": 9 * 1024}}).encode()
    assert cluster.call("PATCH", f"/v1/buckets/{ann.drive}", quota).status == 200
    page.unroute("**/copy")

    def drive() -> dict[str, int]:
        return dict(ann.call("GET", "/v1/usage").json["buckets"][0])

    wait_until(lambda: (drive()["bytes"], drive()["max_bytes"]) == (7 * 1024, 9 * 1024), "2 KiB are left")
    key_says(
        page, "Control+v", "Nothing was copied. The copy needs 3.0 KiB, and 2.0 KiB of the drive's quota"
    )
    assert len(keys(ann)) == len(FILES) + 2


def test_a_link_to_several_files_that_fails_leaves_nothing(page: Page, ann: Owner) -> None:
    choose(page, "a.txt")
    page.locator("virtual-list").get_by_text("b.txt").click(modifiers=["Control"])
    page.locator(".chosen-act[title=Share]").click()
    press(page, "Share by link…")
    page.get_by_label("Password").fill("password")
    press(page, "Copy and make a link")
    until(page, "most common", "dialog")
    assert keys(ann, "versions") == FILES

    refuse_copy_of(page, "b.txt")
    page.get_by_label("Password").fill("")
    press(page, "Copy and make a link")
    until(page, "Nothing was shared.", "dialog")
    assert keys(ann) == FILES and not ann.call("GET", "/v1/shares").json["shares"]
    expect(page.locator("virtual-list")).not_to_contain_text("Shared")


def test_a_table_of_years_has_a_header_and_its_emptied_folder_is_not_missing(page: Page, ann: Owner) -> None:
    ann.store("Solo/people.csv", body=b"Country,2023,2024\nPeru,33,34\n", Content_Type="text/csv")
    page.evaluate(f"location.hash = '#/{ann.drive}/Solo/'")
    page.locator("virtual-list").get_by_text("people.csv").dblclick()
    expect(page.locator("dialog thead")).to_contain_text("Country")
    page.keyboard.press("Escape")
    choose(page, "people.csv")
    key_says(page, "Delete", "deleted")
    assert "no folder" not in until(page, "“Solo” is empty now")
