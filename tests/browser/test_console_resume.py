"""Interrupted uploads go on in a real browser: no file is lost or sent twice, and no answer is forgotten."""

import json
import os
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.tools import MIB
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import PATIENCE_S, drop, load_rest, page_of, until
from tests.support.console.steps import Owner, choose, submit_sign_in
from tests.support.waiting import wait_until

HOLD_UPLOADS = "() => { Worker.prototype.postMessage = () => {}; }"
"""Until a reload, the worker gets no file. Aborting its requests would not do: one that is under way when the page
closes can reach the peer."""
HOLD_FILES = """(names) => {
  const post = Worker.prototype.postMessage;
  Worker.prototype.postMessage = function (message) {
    if (message.files) message.files = message.files.filter(({ path }) => !names.some((name) => path.includes(name)));
    const hear = this.onmessage;
    if (message.begin) this.onmessage = ({ data }) => hear({ data: { ...data, ended: undefined } });
    post.call(this, message);
  };
}"""
"""Until a reload, the worker gets no file that has one of these names in its path, and its rows do not end."""
START_PAUSED = """() => {
  const post = Worker.prototype.postMessage;
  Worker.prototype.postMessage = function (message) {
    post.call(this, message.begin ? { ...message, paused: true } : message);
    if (message.begin) Worker.prototype.postMessage = post;
  };
}"""
"""The worker sends nothing of the next row until the user has paused and continued it."""
LOOKUPS = re.compile(r"/objects\?.*after=")
KEPT = """async (entries) => {
  const { src } = document.querySelector("script[type=module]");
  const { keep, kept } = await import(new URL("link/kept.js", src));
  for (const one of entries) await keep({ user: "resume-ann", ...one });
  return [...(await kept("resume-ann")).values()].map((one) => one.handles);
}"""
"""Adds entries to the unfinished uploads that the browser keeps, and returns the handles of each kept upload."""

OFFERED = """async () => {
  const { src } = document.querySelector("script[type=module]");
  const { reload, unfinished } = await import(new URL("upload/unfinished.js", src));
  await reload();
  return unfinished.value.length;
}"""
"""How many unfinished uploads the page offers, once it has looked."""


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


@pytest.fixture
def page(cluster: ClusterWorld, browser: Browser) -> Iterator[Page]:
    with page_of(browser, cluster.api_url()) as page:
        page.on("dialog", lambda dialog: dialog.accept())  # whether to leave the page during an upload
        yield page


@pytest.fixture
def trip(tmp_path: Path) -> Path:
    """A folder of four small files."""
    folder = tmp_path / "trip"
    folder.mkdir()
    for name in ("a.txt", "b.txt", "c.txt", "last.txt"):
        (folder / name).write_text("local")
    return folder


def answer(page: Page, way: str) -> None:
    page.locator("dialog").get_by_label(way).check()
    page.locator("dialog").get_by_role("button", name="Continue").click()


def reload_at(page: Page, words: str) -> None:
    until(page, words, ".tray")
    page.evaluate(KEPT, [])  # reading waits until all notes are written
    page.reload()


def go_on(page: Page) -> None:
    page.locator(".tray .notes").get_by_role("button", name="Continue", exact=True).click()


@pytest.mark.slow
def test_the_parts_of_a_folder_need_no_room_again(cluster: ClusterWorld, page: Page, trip: Path) -> None:
    """Goal: a folder with a large file continues under a quota that has no room for its first part twice."""
    ann = Owner(cluster, page, "resume-room")
    film = trip / "film.bin"
    film.write_bytes(os.urandom(21 * MIB))
    limits = json.dumps({"limits": {"bytes": 24 * MIB}}).encode()
    assert cluster.call("PATCH", f"/v1/users/{ann.name}", limits).status == 200
    page.evaluate(HOLD_FILES, ["film"])
    drop(page, trip)
    reload_at(page, "4 of 5 files")
    path = "/v1/buckets/<drive>/uploads/trip/film.bin"
    mark = f"{21 * MIB}-{film.stat().st_mtime_ns // 1_000_000}-{16 * MIB}"
    upload = ann.call("POST", path, b"", x_atoll_meta_console_file=mark).json["upload"]
    assert ann.call("PUT", f"{path}?upload={upload}&part=1", film.read_bytes()[: 16 * MIB]).status == 200
    wait_until(lambda: ann.call("GET", "/v1/usage").json["buckets"][0]["bytes"] > 16 * MIB, "the part counts")
    go_on(page)
    expect(page.locator(".tray h2").first).to_have_text("5 files stored")
    assert ann.call("GET", "/v1/buckets/<drive>/objects/trip/film.bin").body == film.read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("way", ["Replace", "Keep both", "Skip"])
def test_a_continued_upload_keeps_its_answer_and_the_changes_of_others(
    cluster: ClusterWorld, page: Page, trip: Path, way: str
) -> None:
    """Goal: only the missing files are sent, without a second question."""
    ann = Owner(cluster, page, f"resume-{way[:4].lower()}")
    ann.store("trip/a.txt", "trip/last.txt", body=b"old")
    total = 2 if way == "Skip" else 4
    page.evaluate(HOLD_FILES, ["c.txt", "last"])
    drop(page, trip)
    answer(page, way)
    reload_at(page, f"{total // 2} of {total} files")
    ann.store("trip/b.txt", body=b"edited later")
    go_on(page)
    expect(page.locator(".tray h2").first).to_have_text(f"{total} files stored")
    clashed = {"Replace": [5], "Keep both": [5, 3], "Skip": [3]}[way]
    assert list(stored(ann).values()) == [*clashed, len("edited later"), 5, *clashed]


@pytest.mark.slow
def test_replace_holds_only_for_the_version_that_was_shown(
    cluster: ClusterWorld, page: Page, trip: Path
) -> None:
    """Goal: files that others edit during a pause are asked about again, whether small or in parts. Those that they delete
    are stored."""
    ann = Owner(cluster, page, "resume-pause")
    for name in ("edited.bin", "gone.bin"):
        (trip / name).write_bytes(bytes(17 * MIB))
    edited, gone = ["trip/a.txt", "trip/edited.bin"], ["trip/b.txt", "trip/gone.bin"]
    ann.store(*edited, *gone, "trip/c.txt", body=b"old")
    page.evaluate(START_PAUSED)
    drop(page, trip)
    answer(page, "Replace")
    page.get_by_role("button", name="Pause trip").click()
    ann.store(*edited, body=b"edited")
    for key in gone:
        assert ann.call("DELETE", f"/v1/buckets/<drive>/objects/{key}").status in (200, 204)
    page.get_by_role("button", name="Continue trip").click()
    expect(page.locator(".tray h2").first).to_have_text(re.compile("stored"))
    sizes = {f"trip/{file.name}": file.stat().st_size for file in trip.iterdir()}
    assert stored(ann) == sizes | dict.fromkeys(edited, len("edited"))
    assert "2 names exist already" in page.inner_text(".tray")
    page.get_by_role("button", name="Decide").click()
    answer(page, "Replace")
    expect(page.locator(".tray h2").first).to_have_text("6 files stored")
    assert stored(ann) == sizes


@pytest.mark.slow
def test_a_replacement_whose_answer_is_lost_causes_no_question(
    cluster: ClusterWorld, page: Page, trip: Path
) -> None:
    """Goal: that holds for a form, and for the put that follows it if the old file was deleted."""
    ann = Owner(cluster, page, "resume-lost")
    ann.store("trip/b.txt", "trip/c.txt", body=b"old")
    unanswered = {"POST", "PUT"}

    def lose_answer(route: Route) -> None:
        response = route.fetch()
        if response.ok and route.request.method in unanswered:
            unanswered.remove(route.request.method)
            route.abort()
        else:
            route.fulfill(response=response)

    page.context.route(re.compile(r"/upload\?|/objects/trip%2Fb\.txt$"), lose_answer)
    drop(page, trip)
    until(page, "Replace", "dialog")
    assert ann.call("DELETE", "/v1/buckets/<drive>/objects/trip/b.txt").status in (200, 204)
    answer(page, "Replace")
    expect(page.locator(".tray h2").first).to_have_text("4 files stored")
    assert not unanswered
    assert list(stored(ann).values()) == [5] * 4


@pytest.mark.slow
@pytest.mark.parametrize("is_ignored", [False, True])
def test_small_replacements_share_a_form(
    cluster: ClusterWorld, page: Page, trip: Path, is_ignored: bool
) -> None:
    """Goal: only what the form has left out is sent singly. A peer that ignores the conditions of fields replaces nothing
    by a form, and so overwrites no edit."""
    ann = Owner(cluster, page, f"resume-form-{is_ignored:d}")
    ann.store("trip/a.txt", "trip/b.txt", "trip/c.txt", body=b"old")
    singly: list[str] = []
    page.context.on("request", lambda sent: sent.method == "PUT" and singly.append(sent.url[-5:]))
    if is_ignored:

        def without_conditions(route: Route) -> None:
            script = route.fetch()
            route.fulfill(response=script, body=script.text().replace("ifMatch(read.entry.replace)", "{}"))

        page.context.route("**/upload/worker.js", without_conditions)
        page.reload()
        load_rest(page)
    drop(page, trip)
    until(page, "Replace", "dialog")
    ann.store("trip/b.txt", body=b"edited")
    answer(page, "Replace")
    expect(page.locator(".tray h2").first).to_have_text(re.compile("stored"))
    assert list(stored(ann).values()) == [5, len("edited"), 5, 5]
    assert page.get_by_role("button", name="Decide").is_visible()
    assert sorted(singly) == (["a.txt", "b.txt", "c.txt"] if is_ignored else ["b.txt"])


@pytest.mark.slow
def test_an_upload_gives_no_file_the_name_of_a_folder(cluster: ClusterWorld, page: Page, trip: Path) -> None:
    """Goal: nor the reverse, and nothing is sent then. A name that both kinds have already is an ordinary clash."""
    ann = Owner(cluster, page, "resume-kinds")
    ann.store("trip")
    drop(page, trip)
    until(page, "A file there is called “trip” already", ".toasts")
    ann.store("trip/b.txt/inner")
    drop(page, trip)
    until(page, "A folder there is called “trip/b.txt” already", ".toasts")
    assert list(stored(ann)) == ["trip", "trip/b.txt/inner"]
    ann.store("trip/b.txt")
    drop(page, trip)
    answer(page, "Replace")
    expect(page.locator(".tray h2").first).to_have_text("4 files stored")


@pytest.mark.slow
def test_a_stopped_upload_is_counted_belongs_to_its_user_and_misses_its_folder(
    cluster: ClusterWorld, browser: Browser, page: Page, trip: Path
) -> None:
    with page_of(browser, cluster.api_url()) as his:
        bob = Owner(cluster, his, "resume-other")
    ann = Owner(cluster, page, "resume-gone")
    page.evaluate(HOLD_FILES, ["last"])
    drop(page, trip)
    until(page, "3 of 4 files", ".tray")
    page.get_by_role("button", name="Stop trip").click()
    expect(page.locator(".tray h2").first).to_have_text("3 of 4 files stored")

    for name, offered in ((bob.name, 0), (ann.name, 1)):
        page.context.clear_cookies()
        page.goto(cluster.api_url())
        submit_sign_in(page, name)
        page.locator("virtual-list").wait_for(state="attached")
        load_rest(page)
        assert page.evaluate(OFFERED) == offered

    choose(page, "trip")
    page.keyboard.press("F2")
    page.get_by_label("Name", exact=True).fill("tour")
    page.keyboard.press("Enter")
    until(page, "is now called “tour”", ".toasts")
    go_on(page)
    until(page, "The folder “trip” is gone", "dialog")
    page.keyboard.press("Escape")
    assert len(stored(ann)) == 3
    go_on(page)
    answer(page, "with all files")
    expect(page.locator(".tray h2").first).to_have_text("4 files stored")
    assert [key[:4] for key in stored(ann)] == ["tour"] * 3 + ["trip"] * 4


@pytest.mark.slow
def test_a_record_without_steps_is_continued_with_a_question(
    cluster: ClusterWorld, page: Page, trip: Path
) -> None:
    """Goal: 0.36 kept only that the user had said Replace. That does not say what may be replaced."""
    ann = Owner(cluster, page, "resume-earlier")
    ann.store("trip/a.txt", body=b"old")
    place = {"id": f"{ann.drive}/trip/", "bucket": ann.drive, "prefix": "", "name": "trip", "user": ann.name}
    place |= {"folder": True, "loose": "", "replace": True, "files": 4, "handles": []}
    page.evaluate(KEPT, [place, place | {"id": f"{ann.drive}/2026/May/trip/", "prefix": "2026/May/"}])
    page.reload()
    elsewhere = page.locator(".tray li", has_text=re.compile("To .+2026.+May"))
    elsewhere.get_by_role("button", name="Remove the upload").click()
    page.locator("dialog").get_by_role("button", name="Remove").click()
    expect(elsewhere).to_have_count(0)
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Choose it again").click()
    chooser.value.set_files(trip)
    answer(page, "Skip")
    expect(page.locator(".tray h2").first).to_have_text("3 files stored")
    assert list(stored(ann).values()) == [3, 5, 5, 5]
    assert page.evaluate(OFFERED) == 0


@pytest.mark.slow
def test_the_replacement_of_a_shared_file_continues(
    cluster: ClusterWorld, browser: Browser, page: Page, trip: Path
) -> None:
    """Goal: the page sees the present file, though the share of a single file allows no listing."""
    with page_of(browser, cluster.api_url()) as hers:
        ann = Owner(cluster, hers, "resume-lender")
    bob = Owner(cluster, page, "resume-editor")
    ann.store("list.txt", body=b"old")
    terms = {"bucket": ann.drive, "key": "list.txt", "user": bob.name, "edit": True}
    assert ann.call("POST", "/v1/shares", json.dumps(terms).encode()).status == 201
    page.evaluate(HOLD_UPLOADS)
    page.get_by_role("link", name="Shared with me").click()
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Replace list.txt").click()
    chooser.value.set_files(trip / "a.txt")
    page.locator("dialog").get_by_role("button", name="Replace", exact=True).click()
    reload_at(page, "Uploading 1 file")
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Choose it again").click()
    chooser.value.set_files(trip / "a.txt")
    answer(page, "Replace")
    until(page, "Others will see what you upload")
    page.locator("dialog").get_by_role("button", name="Continue").click()
    until(page, "1 file stored")
    assert stored(ann) == {"list.txt": 5}
