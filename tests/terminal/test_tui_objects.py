"""Page 7 browses buckets and objects with the real client. It overwrites files and deletes objects only after a
confirmation."""

import os
import re
from collections.abc import Awaitable, Callable, Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from textual.pilot import Pilot
from textual.widgets import Input

from atoll.base.etag import etag_of
from atoll.client import AsyncClient, ObjectInfo
from tests.support.api.fake_api import ACCESS_KEY, CHUNK_BYTES, SECRET_KEY, ApiError, FakeCluster, Stored
from tests.support.effort import only
from tests.support.terminal.canned import (
    TERMINALS,
    Clock,
    finished,
    healthy_events,
    play,
    screen,
    tell,
    until,
)
from tui.app import TopApp
from tui.browser.listing import ITSELF, REFRESH_S, Listing
from tui.browser.objects import PagedRows
from tui.browser.objectwords import object_lines, owner_lines
from tui.browser.saving import Transfer, file_name, target_of, target_problem
from tui.widgets.dialog import Ask, Confirm

STRANGE = [
    "..",
    "/etc/passwd",
    "a//b",
    "evil\x1b[2J\x07",
    "\u202etxt.exe",
    "new\nline",
    "x" * 1000,
    "../../up",
    "grün",
    "\\",
]


@pytest.fixture
def store() -> Iterator[FakeCluster]:
    with FakeCluster(3) as cluster:
        cluster.buckets |= {"photos": {}, "empty": {}}
        cluster.shards |= {"photos": 64, "empty": 64}
        yield cluster


def put(store: FakeCluster, key: str, data: bytes = b"hello", **meta: str) -> None:
    headers = {f"x-atoll-meta-{name}": value for name, value in meta.items()}
    moment = datetime(2026, 11, 20, 8, 30, tzinfo=UTC)
    store.buckets["photos"][key] = Stored(data, etag_of(data, CHUNK_BYTES), moment, "text/plain", headers)


Browse = Callable[[TopApp, Pilot[None]], Awaitable[None]]


def browse(store: FakeCluster, story: Browse, **options: Any) -> TopApp:
    """Run `story` on page 7 with the real client, once the buckets are visible."""
    client = AsyncClient(store.urls, access_key=ACCESS_KEY, secret_key=SECRET_KEY)

    async def whole(app: TopApp, pilot: Pilot[None]) -> None:
        try:
            await pilot.press("7")
            await settled(app, pilot)
            await story(app, pilot)
        finally:
            await finished(app)
            await client.close()

    return play(healthy_events(), whole, client=client, **options)


async def settled(app: TopApp, pilot: Pilot[None]) -> None:
    """Wait until no request is running, and redraw."""
    await finished(app)
    await tell(app, pilot)


async def press(app: TopApp, pilot: Pilot[None], *keys: str) -> None:
    for key in keys:
        await pilot.press(key)
        await settled(app, pilot)


async def into_photos(app: TopApp, pilot: Pilot[None]) -> None:
    await press(app, pilot, "down", "enter")


# --- words


@given(st.text(max_size=60))
def test_every_key_gives_a_printable_file_name_without_a_slash(key: str) -> None:
    """Goal: every key gives a printable file name that stays within the chosen directory."""
    name = file_name(key)
    assert (
        name.isprintable() and name not in ("", ".", "..") and "/" not in name and len(name.encode()) <= 200
    )


@pytest.mark.parametrize("key", STRANGE)
def test_downloads_of_strange_keys_stay_in_the_chosen_directory(key: str, tmp_path: Path) -> None:
    assert target_of(str(tmp_path), key).parent == tmp_path
    assert target_of(f"{tmp_path}/", key).parent == tmp_path
    assert target_problem(str(tmp_path), key) == ""


def test_a_download_target_expands_home_and_an_impossible_one_is_explained(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a path is a file or an existing directory, `~` is the home directory, and an impossible path is explained."""
    monkeypatch.setenv("HOME", str(tmp_path))
    assert target_of("~/x", "a/b.jpg") == tmp_path / "x"
    assert target_of("~", "a/b.jpg") == tmp_path / "b.jpg"
    (tmp_path / "taken" / "b.jpg").mkdir(parents=True)
    assert "is a directory" in target_problem(str(tmp_path / "taken"), "a/b.jpg")
    assert "no directory" in target_problem(str(tmp_path / "no" / "x"), "k")
    assert target_problem("  ", "k") and target_problem("~nobody-of-that-name/x", "k")
    assert target_problem("x" * 5000, "k")


def test_download_progress_shows_bytes_share_rate_and_time_left() -> None:
    transfer = Transfer("photos/a", 100.0, 4096)
    transfer.count(1024)
    assert transfer.words(102.0) == "1.0 KiB of 4.0 KiB (25 %), 512 B/s, 6.0 s left: photos/a"
    assert Transfer("empty", 100.0, 0).words(100.0) == "0 B of 0 B (100 %), 0 B/s: empty"


def test_keys_are_shown_relative_to_the_open_prefix() -> None:
    from atoll.client import Page, Prefix

    moment = datetime(2026, 11, 20, tzinfo=UTC)
    place = Listing("b", "a/")
    keys = [ObjectInfo("b", key, 1, "e", moment) for key in ("a/", "a/b", "a/\x1b")]
    place.add_page(Page(tuple(keys), (Prefix("b", "a//"),), None), unicode=True)
    assert [item.shown for item in place.items] == [ITSELF, "\\x1b", "/", "b"]


def test_malformed_owners_and_unprintable_metadata_are_shown_safely() -> None:
    """Goal: a malformed answer about an object's owners raises no error, and its metadata is shown printable."""
    for told in ({}, {"owners": 7, "partition": "x"}, {"owners": [None, {"state": 3, "holds": []}]}):
        assert owner_lines(told, unicode=False)
    told = {"partition": 5, "owners": [{"name": "peer-2", "state": "dead", "holds": False}]}
    assert owner_lines(told, unicode=True)[1][0] == "owner     ✗ dead peer-2, does not hold it"
    info = ObjectInfo("b", "k\n", 1234, "", datetime(2026, 11, 20, tzinfo=UTC), "a\x1b", {"n": "v\u202e"})
    assert all(words.isprintable() for words, _ in object_lines(info, unicode=True))


def test_the_details_say_that_an_object_needs_its_clients_key() -> None:
    for needs_key in (True, False):
        info = ObjectInfo("b", "k", 1, "", datetime(2026, 11, 20, tzinfo=UTC), needs_key=needs_key)
        assert any("SSE-C" in words for words, _ in object_lines(info, unicode=True)) == needs_key


# --- browsing


@pytest.mark.parametrize(("size", "unicode"), TERMINALS)
def test_bucket_prefix_and_object_open_and_close_step_by_step_at_every_size(
    store: FakeCluster, size: tuple[int, int], unicode: bool
) -> None:
    """Goal: at every usual size one can open bucket, prefix and object with its details, and go back step by step."""
    put(store, "2024/may/a.txt", b"x" * 3000, author="someone")
    put(store, "readme")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        assert "all buckets" in screen(app) and "photos" in screen(app) and "2 entries" in screen(app)
        await into_photos(app, pilot)
        assert "photos/" in screen(app) and "2024/" in screen(app) and "readme" in screen(app)
        await press(app, pilot, "enter", "enter", "enter")
        text = screen(app)
        assert "photos/2024/may/a.txt" in text and "2.9 KiB (3,000 bytes)" in text
        if size[1] == 14:
            await press(app, pilot, "pagedown", "pagedown", "pagedown")
        for words in ("partition 5", "alive peer-1", "as of"):
            assert words in screen(app), (words, screen(app))
        assert size[1] == 14 or ("text/plain" in text and "meta author someone" in text)
        assert unicode or text.isascii()
        await press(app, pilot, "escape", "backspace", "backspace")
        assert "readme" in screen(app) and "partition 5" not in screen(app)
        await press(app, pilot, "escape", "escape")
        assert "all buckets" in screen(app) and app.query_one(PagedRows).current.name == "photos"

    browse(store, story, size=size, unicode=unicode)


def test_strange_keys_are_shown_safely(store: FakeCluster) -> None:
    """Goal: keys are shown without control characters, and different keys look different."""
    for key in STRANGE:
        put(store, key)

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        text = screen(app)
        assert all(line.isprintable() for line in text.split("\n"))
        for words in (r"evil\x1b[2J\x07", r"\u202etxt.exe", r"new\nline", "../", "xxx…", r"\\", "grün"):
            assert words in text, (words, text)
        for name in (r"evil\x1b[2J\x07", "x" * 60):
            app.query_one(PagedRows).choose(
                next(i.name for i in app.query_one(PagedRows).rows if name in i.shown)
            )
            await press(app, pilot, "enter")
            assert name in screen(app) and "photos/" in screen(app) and "5 B" in screen(app)
            await press(app, pilot, "escape")

    browse(store, story)


def test_a_long_listing_is_loaded_page_by_page_as_the_user_scrolls(store: FakeCluster) -> None:
    """Goal: long lists are loaded page by page, as far as one scrolls."""
    for number in range(1000):
        put(store, f"key-{number:04}")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        assert "200, more below" in screen(app)
        assert sum("list?" in path or "/objects?" in path for _, path in store.seen) <= 1
        await press(app, pilot, "end")
        assert "400, more below" in screen(app)
        await press(app, pilot, "end", "end", "end", "end")
        assert "1,000 entries" in screen(app) and "key-0999" in screen(app)

    browse(store, story)


def test_a_filter_is_sent_to_the_cluster_as_a_prefix(store: FakeCluster) -> None:
    """Goal: a filter is sent to the cluster as a prefix, in few requests. Escape removes it."""
    for number in range(300):
        put(store, f"key-{number:04}")
    put(store, "zebra")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        before = len(store.seen)
        await pilot.press("slash", *"zeb")
        await settled(app, pilot)
        assert "zebra" in screen(app) and "1 entry" in screen(app) and "photos/zeb*" in screen(app)
        assert len(store.seen) - before <= 3
        await press(app, pilot, "enter", "escape")
        assert "200, more below" in screen(app)
        await press(app, pilot, "escape", "slash", "e", "enter")
        assert "empty" in screen(app) and "▸ photos" not in screen(app)

    browse(store, story)


def test_a_listing_shows_its_age_and_a_reload_shows_new_objects_or_the_error(store: FakeCluster) -> None:
    """Goal: the server's errors are shown as they are, a list shows its age, and `r` loads it again."""
    clock = Clock()
    put(store, "readme")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        clock.now += 4
        await tell(app, pilot)
        assert "4.0 s ago" in screen(app)
        put(store, "second")
        await tell(app, pilot)
        assert "second" not in screen(app)
        await press(app, pilot, "r")
        assert "second" in screen(app) and "0.0 s ago" in screen(app)
        del store.buckets["photos"]
        await press(app, pilot, "r")
        assert "there is no bucket photos" in screen(app)
        await press(app, pilot, "escape")
        assert "4.0 s ago" in screen(app)

    browse(store, story, clock=clock)


def test_an_open_list_refreshes_itself_and_a_hidden_one_does_not(store: FakeCluster) -> None:
    """Goal: buckets show their objects, size and versioning, and stay fresh. So do objects, where the selection stays."""
    clock = Clock()

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        async def wait() -> None:
            clock.now += REFRESH_S
            await tell(app, pilot)
            await settled(app, pilot)

        put(store, "readme")
        await wait()
        assert re.search(r"photos +1 +5 B +off ", screen(app)) and "shards" not in screen(app), screen(app)
        store.has_usage = False
        await wait()
        assert re.search(r"photos +- +- +off ", screen(app)), screen(app)
        await into_photos(app, pilot)
        put(store, "earlier")
        await wait()
        assert "earlier" in screen(app) and app.query_one(PagedRows).current.name == "readme"
        del store.buckets["photos"]
        await wait()
        assert "there is no bucket photos" in screen(app)
        await press(app, pilot, "1")
        asked = len(store.seen)
        await wait()
        assert len(store.seen) == asked

    browse(store, story, clock=clock)


def test_the_details_of_a_deleted_object_show_the_error_and_its_partition(store: FakeCluster) -> None:
    """Goal: the details of a deleted object show the error, and still the key's partition."""
    put(store, "readme")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        del store.buckets["photos"]["readme"]
        await press(app, pilot, "enter")
        assert "stat photos/readme" in screen(app) and "partition 5" in screen(app)

    browse(store, story)


def test_a_recording_says_that_there_is_no_cluster_to_browse() -> None:
    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await pilot.press("7", "d", "D", "r")
        await tell(app, pilot)
        assert "there is no cluster to browse yet" in screen(app)

    play(healthy_events(), story)


# --- download


async def answered(app: TopApp, pilot: Pilot[None], *keys: str, text: str | None = None) -> None:
    """Enter `text` into the dialog, if given, and press these keys."""
    if text is not None:
        app.screen.query_one("#dialog-input", Input).value = text
    await pilot.press(*keys)
    await pilot.pause()


async def opens(app: TopApp, pilot: Pilot[None], key: str, dialog: type[Any]) -> None:
    """Press a key, and wait until this dialog is open."""
    await pilot.press(key)
    await until(pilot, lambda: isinstance(app.screen, dialog) and "Cancel" in screen(app))


def test_a_download_replaces_an_existing_file_only_after_a_confirmation(
    store: FakeCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a download goes to the current directory by default. An existing file is replaced only after a confirmation, and
    always as a whole."""
    monkeypatch.chdir(tmp_path)
    put(store, "dir/readme", b"from the cluster")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        await press(app, pilot, "enter")
        await opens(app, pilot, "d", Ask)
        assert app.screen.query_one("#dialog-input", Input).value == str(tmp_path / "readme")
        await answered(app, pilot, "enter")
        await settled(app, pilot)
        assert f"downloaded photos/dir/readme to {tmp_path}"[:60] in screen(app)
        assert (tmp_path / "readme").read_bytes() == b"from the cluster"
        (tmp_path / "readme").write_bytes(b"mine")
        for keys, content in ((["enter"], b"mine"), (["tab", "enter"], b"from the cluster")):
            await opens(app, pilot, "d", Ask)
            await answered(app, pilot, "enter", text=str(tmp_path))
            await until(pilot, lambda: isinstance(app.screen, Confirm))
            assert "Overwrite this file?" in screen(app)
            await answered(app, pilot, *keys)
            await settled(app, pilot)
            assert (tmp_path / "readme").read_bytes() == content
        assert os.listdir(tmp_path) == ["readme"]

    browse(store, story, size=(120, 30))


@pytest.mark.slow
def test_a_file_that_appears_during_a_download_is_not_overwritten(store: FakeCluster, tmp_path: Path) -> None:
    """Goal: a file that appears during the download is kept, and the partial download is removed."""
    put(store, "readme", b"x" * 100_000)
    target = tmp_path / "readme"

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        for peer in store.peers:
            peer.plan("freeze-body")
        await opens(app, pilot, "d", Ask)
        await answered(app, pilot, "enter", text=str(tmp_path))
        await until(pilot, lambda: any(name.endswith(".part") for name in os.listdir(tmp_path)))
        target.write_bytes(b"mine")
        for peer in store.peers:
            peer.faults.clear()
            peer.thaw()
        await settled(app, pilot)
        assert "nothing was overwritten" in screen(app)
        assert target.read_bytes() == b"mine" and os.listdir(tmp_path) == ["readme"]

    browse(store, story, size=(160, 30))


def test_a_cancelled_download_leaves_no_partial_file(store: FakeCluster, tmp_path: Path) -> None:
    """Goal: a download shows its progress, and `x` cancels it and removes the partial file."""
    put(store, "readme", b"x" * 100_000)

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        assert "cancel" not in screen(app)
        for peer in store.peers:
            peer.plan("freeze-body")
        await opens(app, pilot, "d", Ask)
        await answered(app, pilot, "enter", text=f"{tmp_path}/here")
        await until(pilot, lambda: bool(os.listdir(tmp_path)))
        await tell(app, pilot)
        assert "x cancels" in screen(app) and "of 98 KiB" in screen(app) and "cancel download" in screen(app)
        await pilot.press("d")
        await tell(app, pilot)
        assert "a download is already running" in screen(app)
        await pilot.press("x")
        await until(pilot, lambda: not os.listdir(tmp_path))
        await until(pilot, lambda: not app.page._downloader.under_way)  # type: ignore[attr-defined]
        await tell(app, pilot)
        assert "cancelled; nothing was written" in screen(app) and "x cancels" not in screen(app)
        for peer in store.peers:
            peer.faults.clear()
            peer.thaw()

    browse(store, story, size=(120, 30))


def test_a_download_that_does_not_match_its_etag_shows_an_error_and_writes_no_file(
    store: FakeCluster, tmp_path: Path
) -> None:
    """Goal: if the received bytes do not match the ETag, an error is shown and no file is written."""
    put(store, "readme", b"x" * 1000)

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        for peer in store.peers:
            peer.plan("flip")
        await opens(app, pilot, "d", Ask)
        await answered(app, pilot, "enter", text=str(tmp_path))
        await settled(app, pilot)
        assert "the bytes received are not those of ETag" in screen(app) and not os.listdir(tmp_path)

    browse(store, story, size=(160, 30))


# --- delete


@pytest.mark.parametrize(
    ("keys", "gone"), only([(["enter"], False), (["tab", "enter"], True)], [(["escape"], False)])
)
def test_an_object_is_deleted_only_after_a_confirmation(
    store: FakeCluster, keys: list[str], gone: bool
) -> None:
    """Goal: the confirmation shows the object's full name, and Cancel is preselected. After the deletion its line
    disappears."""
    put(store, "evil\x1b")
    put(store, "other")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        await opens(app, pilot, "D", Confirm)
        assert r"photos/evil\x1b" in screen(app)
        await answered(app, pilot, *keys)
        await settled(app, pilot)
        assert ("evil\x1b" not in store.buckets["photos"]) == gone and "other" in store.buckets["photos"]
        assert (r"deleted photos/evil\x1b" in screen(app)) == gone
        assert ("1 entry" in screen(app)) == gone

    browse(store, story)


def test_the_delete_dialog_says_whether_a_version_stays(
    store: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: the dialog goes by the bucket's versioning as it is now, not as it was listed, and promises nothing if the
    bucket cannot be read."""
    put(store, "readme")
    listed = store.bucket_entry

    def entry(versioning: str, name: str) -> dict[str, Any]:
        if versioning == "unreadable":
            raise ApiError(403, "AccessDenied", "this key may not read the bucket")
        return listed(name) | {"versioning": versioning}

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        for versioning, words in (
            ("off", "This cannot be undone."),
            ("enabled", "it stays as an old version"),
            ("suspended", "only if it was stored while"),
            ("unreadable", "This may be impossible to undo"),
        ):
            monkeypatch.setattr(store, "bucket_entry", partial(entry, versioning))
            await opens(app, pilot, "D", Confirm)
            text = " ".join(re.findall(r"[\w.]+", screen(app)))
            await answered(app, pilot, "escape")
            await finished(app)
            assert words in text
            assert ("cannot be undone" in text) == ("every copy" in text) == (versioning == "off")

    browse(store, story)


def test_an_object_replaced_since_it_was_listed_is_not_deleted(store: FakeCluster) -> None:
    """Goal: if the object was replaced since it was listed, it is not deleted, and the error is shown."""
    put(store, "readme")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        put(store, "readme", b"newer")
        await opens(app, pilot, "D", Confirm)
        await answered(app, pilot, "tab", "enter")
        await settled(app, pilot)
        assert "was not deleted: it has changed; press r" in screen(app)
        assert store.buckets["photos"]["readme"].data == b"newer"

    browse(store, story)


def test_readonly_offers_download_but_not_delete(store: FakeCluster) -> None:
    """Goal: with --readonly the page offers to download objects, but not to delete them."""
    put(store, "readme")

    async def story(app: TopApp, pilot: Pilot[None]) -> None:
        await into_photos(app, pilot)
        await press(app, pilot, "D", "delete")
        assert (
            not isinstance(app.screen, Confirm)
            and "D delete" not in screen(app)
            and "d download" in screen(app)
        )
        assert [command.title for command in app.page.commands()] == ["Download"]

    browse(store, story, readonly=True)
