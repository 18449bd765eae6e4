"""Deleted and Storage in a real browser: what they show, what they free, and what they must leave."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.api.rewinds import now
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import drop, page_of, until, violations
from tests.support.console.steps import Owner, choose, upload
from tests.support.waiting import wait_until

KIB = 1024
DRIVE = "/v1/buckets/<drive>"


class Keeper(Owner):
    """A user with a page, who also changes the drive behind that page's back."""

    def __init__(self, world: ClusterWorld, page: Page, name: str) -> None:
        super().__init__(world, page, name)
        self.page = page

    def do(self, method: str, path: str, body: Any = None) -> Any:
        sent = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        answer = self.call(method, DRIVE + path, sent)
        assert answer.status < 300, answer
        return answer.json if answer.body else None

    def put(self, key: str, *sizes_kb: int) -> None:
        for size_kb in sizes_kb or (1,):
            self.store(key, body=bytes(size_kb * KIB))

    def delete(self, *keys: str) -> None:
        self.do("POST", "/delete", {"objects": [{"key": key} for key in keys]})

    def rename(self, key: str, to_key: str) -> None:
        self.do("POST", "/move", {"key": key, "to_key": to_key, "rename": True})

    def begin(self, key: str, size_kb: int) -> None:
        path = f"/uploads/{quote(key, safe='')}"
        self.do("PUT", f"{path}?upload={self.do('POST', path)['upload']}&part=1", bytes(size_kb * KIB))

    def keys(self) -> list[str]:
        return [one["key"] for one in self.do("GET", "/objects")["objects"]]

    def versions(self) -> list[tuple[str, int | None]]:
        """Keys and sizes in KiB; None for a marker."""
        listed = self.do("GET", "/versions")["versions"]
        return [(one["key"], None if one["marker"] else one["size"] // KIB) for one in listed]

    def counted(self, size_kb: int) -> None:
        """Wait until the quota counts this much."""
        used = lambda: self.call("GET", "/v1/usage").json["tenants"][0]["bytes"]  # noqa: E731
        wait_until(lambda: used() == size_kb * KIB, f"the quota counts {size_kb} KiB")

    def limit(self, **limits: int) -> None:
        body = json.dumps({"limits": limits}).encode()
        assert self.world.call("PATCH", f"/v1/tenants/{self.name}", body).status == 200

    def go(self, place: str, seen: str) -> str:
        self.page.goto(f"{self.world.api_url()}/#/{place}")
        return until(self.page, seen, ".sheet")

    def click(self, name: str) -> None:
        self.page.get_by_role("button", name=name, exact=True).click()

    def sure(self, told: str) -> None:
        until(self.page, told, "dialog")
        self.page.locator("dialog").get_by_role("button", name="Delete forever").click()


@contextmanager
def keeper(cluster: ClusterWorld, browser: Browser, name: str) -> Iterator[Keeper]:
    with page_of(browser, cluster.api_url()) as page:
        yield Keeper(cluster, page, name)


def test_a_deleted_folder_comes_back_whole_and_deleted_files_make_room(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    """Goal: a folder is one entry, and returns without what was deleted in it a moment earlier. The warning about the
    quota leads to Storage, whose sums are the quota's, and which frees each kind."""
    film = tmp_path / "film.mp4"
    film.write_bytes(bytes(315 * KIB))
    with keeper(cluster, browser, "tidy-ann") as ann:
        page, docs = ann.page, ["Docs/Empty/", "Docs/Taxes/2025/final.txt", "Docs/letter.txt"]
        ann.put(docs[0], 0)
        ann.put(docs[1], 2, 3)
        ann.put(docs[2], 5)
        ann.put("Docs/earlier.txt", 7)
        ann.put("film.mp4", 315)
        ann.begin("Films/half.mp4", 40)
        ann.limit(bytes=400 * KIB)
        page.reload()
        choose(page, "Docs")
        ann.delete("Docs/earlier.txt", "film.mp4")
        page.keyboard.press("Delete")
        until(page, "“Docs” deleted")
        ann.go("~deleted", "4 files, 332 KiB")
        shown = [
            (one[0], one[-3])
            for row in page.locator(".gone > li").all()
            if (one := row.inner_text().split("\n"))
        ]
        assert sorted(shown) == [("Docs", "10 KiB"), ("earlier.txt", "7.0 KiB"), ("film.mp4", "315 KiB")]
        ann.click("Restore: “Docs”")
        until(page, "2 files, 322 KiB")
        assert ann.keys() == docs

        ann.go(f"{ann.drive}/", "Docs")
        upload(page, film)
        page.locator("dialog").get_by_role("button", name="Free up space").click()
        text = until(page, "Largest files", ".sheet")
        assert "372 KiB of 400 KiB used" in text and "Quotas count" not in text
        expect(page.locator(".kinds b")).to_have_text(["8.0 KiB", "2.0 KiB", "322 KiB", "40 KiB"])
        ann.counted(372)
        for button, told, left_kb in (
            ("Empty Deleted", "Deleting 2 files frees 322 KiB", 50),
            ("Delete all old versions", "1 old version frees 2.0 KiB", 48),
            ("Delete all unfinished uploads", "1 upload frees 40 KiB", 8),
        ):
            ann.click(button)
            ann.sure(told)
            ann.counted(left_kb)
            until(page, f"{left_kb:.1f} KiB" if left_kb < 10 else f"{left_kb} KiB", ".summed")
        until(page, "8.0 KiB of 400 KiB used", ".rail")
        assert ann.versions() == list(zip(docs, (0, 3, 5), strict=True))


@pytest.mark.slow
def test_emptying_leaves_what_was_restored_stored_or_deleted_meanwhile(
    cluster: ClusterWorld, browser: Browser
) -> None:
    """Goal: only what the user saw goes, even if a file returns between the last listing and the request. The versions
    that a moved file has left are not deleted files."""
    with keeper(cluster, browser, "tidy-bob") as bob:
        for key in ("anew", "gone", "later", "moved", "restored"):
            bob.put(key, 1, 2)
        bob.do("POST", "/move", {"key": "moved", "to_key": "new name", "rename": True})
        bob.put("moved", 4)
        bob.delete("anew", "gone", "moved", "restored")
        bob.go("~deleted", "4 files, 13 KiB")
        bob.click("Empty")
        bob.put("anew", 3)
        bob.delete("later")

        def restore_first(route: Route) -> None:
            marker = bob.do("GET", "/versions?prefix=restored")["versions"][0]["version"]
            bob.do("DELETE", f"/objects/restored?version={marker}")
            route.continue_()

        bob.page.route("**/delete", restore_first, times=1)
        bob.sure("4 files frees")
        until(bob.page, "7.0 KiB freed. What was restored meanwhile stays")
        assert bob.versions() == [
            ("anew", 3), ("anew", None), ("anew", 2), ("anew", 1), ("later", None), ("later", 2), ("later", 1),
            ("moved", None), ("moved", 1), ("new name", 2), ("restored", 2), ("restored", 1),
        ]  # fmt: skip


@pytest.mark.slow
def test_locked_files_are_named_and_stay_deleted(cluster: ClusterWorld, browser: Browser) -> None:
    with keeper(cluster, browser, "tidy-cy") as cy:
        cy.put("Books/free", 2)
        cy.do("PUT", "/lock", {"mode": "governance", "days": 1})
        cy.put("Books/locked", 3)
        cy.delete("Books/free", "Books/locked")
        cy.go("~deleted", "2 files, 5.0 KiB")
        cy.click("Delete forever: “Books”")
        cy.sure("2 files frees")
        until(cy.page, "Books/locked")
        assert "retention" in until(cy.page, "2.0 KiB freed", "dialog")
        assert not violations(cy.page)
        assert cy.versions() == [("Books/locked", None), ("Books/locked", 3)]


@pytest.mark.slow
def test_a_file_stored_anew_under_the_null_version_stays(cluster: ClusterWorld, browser: Browser) -> None:
    """Goal: while versioning is suspended, a marker and the file that replaces it have the same id."""
    with keeper(cluster, browser, "tidy-di") as di:
        di.put("a", 1)
        di.do("PUT", "/versioning", {"versioning": "suspended"})
        di.delete("a")
        di.go("~deleted", "1 file, 1.0 KiB")

        def store_first(route: Route) -> None:
            di.put("a", 2)
            route.continue_()

        di.page.route("**/delete", store_first, times=1)
        di.click("Restore: “a”")
        until(di.page, "Nothing was restored")
        assert di.versions() == [("a", 2), ("a", 1)]


@pytest.mark.slow
def test_a_large_folder_and_odd_names_are_restored_found_and_freed(
    cluster: ClusterWorld, browser: Browser
) -> None:
    """Goal: pages of a listing end within a key's versions, and names are no paths."""
    odd = ["..", "100%/a//b", "ü" * 512, "evil\u202etxt.exe"]
    with keeper(cluster, browser, "tidy-ed") as ed:
        page = ed.page
        ed.put("Many/0000", 1, 1)
        for number in range(1, 1100):
            ed.put(f"Many/{number:04}")
        for key in odd:
            ed.do("PUT", f"/objects/?key={quote(key)}", bytes(KIB))
        ed.do("POST", "/uploads/?key=..")
        ed.delete(*odd)
        page.reload()
        choose(page, "Many")
        page.keyboard.press("Delete")
        until(page, "“Many” deleted")
        ed.go("~deleted", "1,104 files")
        assert page.locator(".gone > li").count() == 5
        ed.click("Many")
        until(page, "and 1,000 more")
        assert not violations(page)
        page.get_by_label("Search deleted files").fill("many 1099")
        until(page, "1 file found")
        ed.click("Restore: “1099”")
        until(page, "0 files found")
        page.get_by_label("Search deleted files").fill("")
        until(page, "1,103 files")
        ed.click("Delete forever: “..”")
        ed.sure("1 file frees")
        until(page, "1,102 files")
        ed.click("Empty")
        ed.sure("1,102 files frees")
        until(page, "no deleted files")
        assert ed.versions() == [("Many/1099", 1)]
        ed.go("~storage", "Unfinished uploads")
        ed.click("Delete forever: the upload of “..”")
        ed.sure("A program that is still sending will fail")
        until(page, "0 uploads")


@pytest.mark.slow
def test_phones_reach_storage_from_every_warning_and_look_into_folders(
    cluster: ClusterWorld, browser: Browser, tmp_path: Path
) -> None:
    """Goal: also for a quota of objects, and for a write that only the peer refuses."""
    with keeper(cluster, browser, "tidy-flo") as flo:
        page = flo.page
        flo.put("A/B/large", 20, 30)
        flo.put("A/B/larger", 1, 40)
        flo.put("top", 5)
        flo.limit(objects=5)
        wait_until(
            lambda: cluster.json_of("/v1/tenants/tidy-flo")["limits"]["objects"] == 5, "the limit is known"
        )
        page.reload()
        until(page, "5 of 5 objects used\nFree up space", ".rail")
        choose(page, "top")
        page.keyboard.press("Control+c")
        until(page, "copied")
        page.keyboard.press("Control+v")
        until(page, "Free up space", ".toasts")
        page.keyboard.press("Escape")
        (tmp_path / "new").write_text("new")
        page.route("**/v1/usage", lambda route: route.fulfill(status=500), times=1)
        drop(page, tmp_path / "new")
        until(page, "Free up space", ".tray")
        page.set_viewport_size({"width": 390, "height": 780})
        flo.click("More of this folder")
        page.get_by_role("menuitem", name="Free up space").click()
        until(page, "Largest files")
        flo.go("~drives", "Deleted")
        page.locator(".sheet").get_by_role("link", name="Storage").click()
        page.get_by_role("link", name="A", exact=True).click()
        page.get_by_role("link", name="B", exact=True).click()
        until(page, "91 KiB", ".summed")
        assert not violations(page)
        flo.click("Delete forever: the old versions of “large”")
        flo.sure("frees 20 KiB")
        until(page, "71 KiB", ".summed")
        flo.click("Delete: “larger”")
        flo.click("Empty Deleted")
        flo.sure("1 file frees 41 KiB")
        until(page, "30 KiB", ".summed")
        assert flo.versions() == [("A/B/large", 30), ("top", 5)]


@pytest.mark.slow
def test_a_deletion_in_a_full_drive_without_versions_lifts_the_warning(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with keeper(cluster, browser, "tidy-hal") as hal:
        assert hal.call("PUT", "/v1/buckets/tidy-plain", b'{"shards": 1}').status == 201
        hal.drive = "tidy-plain"
        hal.put("a", 10)
        hal.limit(bytes=10 * KIB)
        hal.page.reload()
        hal.go("tidy-plain/", "10 KiB")
        until(hal.page, "Free up space", ".rail")
        choose(hal.page, "10 KiB")
        hal.page.keyboard.press("Delete")
        hal.page.locator("dialog").get_by_role("button", name="Delete").click()
        until(hal.page, "0 B of 10 KiB used", ".rail")


@pytest.mark.slow
def test_the_first_screens_of_a_large_drive_wait_for_no_listing(
    cluster: ClusterWorld, browser: Browser
) -> None:
    """Goal: the usage is made to say that there are a million more files, and listings of versions are never answered."""

    def enlarge(route: Route) -> None:
        told = route.fetch().json()
        for line in told["buckets"]:
            line.update(objects=line["objects"] + 1_000_000, bytes=line["bytes"] + 2_000_000 * KIB)
        route.fulfill(json=told)

    with keeper(cluster, browser, "tidy-large") as jo:
        jo.put("a.txt", 3)
        jo.counted(3)
        jo.page.route("**/v1/usage", enlarge)
        jo.page.route("**/versions?*", lambda _: None)
        jo.page.reload()
        jo.go("~deleted", "Nothing here")
        jo.put("b.txt", 1)  # after the page has learnt the totals
        jo.counted(4)
        assert "1.9 GiB" in jo.go("~storage", "1,000,002 files")
        jo.page.unroute("**/versions?*")
        jo.delete("a.txt")
        wait_until(lambda: jo.call("GET", "/v1/usage").json["buckets"][0]["old_objects"] == 1, "it is old")
        jo.go("~deleted", "1 file, 3.0 KiB")


@pytest.mark.slow
def test_the_sums_of_all_drives_are_what_the_quota_counts(cluster: ClusterWorld, browser: Browser) -> None:
    """Goal: also after both kinds of moves, a completed upload, a part sent twice, and null versions. What a policy
    keeps is named."""
    with keeper(cluster, browser, "tidy-ida") as ida:
        ida.put("moved", 1, 2)
        ida.do("POST", "/move", {"key": "moved", "to_key": "A/moved"})
        ida.put("renamed", 4, 8)
        ida.do("POST", "/move", {"key": "renamed", "to_key": "A/renamed", "rename": True})
        ida.delete("A/renamed")
        for key in ("whole", "half"):
            path = f"/uploads/{key}?upload={ida.do('POST', f'/uploads/{key}')['upload']}"
            for size_kb in (1, 16):
                ida.do("PUT", f"{path}&part=1", bytes(size_kb * KIB))
            if key == "whole":
                ida.do("POST", path, {})
        ida.do("PUT", "/versioning", {"versioning": "suspended"})
        ida.put("whole", 1, 32)
        deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObjectVersion"}
        deny["Resource"] = f"arn:aws:s3:::{ida.drive}/whole"
        ida.do("PUT", "/policy", {"policy": json.dumps({"Version": "2012-10-17", "Statement": [deny]})})
        assert ida.call("PUT", "/v1/buckets/tidy-second", b'{"shards": 1}').status == 201
        ida.drive = "tidy-second"
        ida.put("plain", 1, 64)
        ida.counted(145)
        ida.page.reload()
        ida.go("~storage", "Largest files")
        sums = ida.page.locator(".kinds b").all_inner_texts
        wait_until(lambda: sums() == ["98 KiB", "23 KiB", "8.0 KiB", "16 KiB"], "both drives are summed up")
        assert "Quotas count" not in ida.page.inner_text(".sheet")
        ida.click("Delete all old versions")
        ida.sure("4 old versions frees")
        assert "whole" in until(ida.page, "7.0 KiB freed")
        ida.counted(138)


@pytest.mark.slow
def test_a_file_that_is_purged_during_its_restore_is_named(cluster: ClusterWorld, browser: Browser) -> None:
    with keeper(cluster, browser, "tidy-zoe") as zoe:
        zoe.put("a")
        [stored] = zoe.do("GET", "/versions")["versions"]
        zoe.delete("a")
        zoe.go("~deleted", "1 file, 1.0 KiB")

        def purge_first(route: Route) -> None:
            zoe.do("DELETE", f"/objects/a?version={stored['version']}")
            route.continue_()

        zoe.page.route("**/delete", purge_first, times=1)
        zoe.click("Restore: “a”")
        assert "there again" not in until(zoe.page, "It was deleted or moved meanwhile", "body")


@pytest.mark.parametrize("undo", ["rename", "rewind"])
def test_a_deleted_file_stays_in_deleted_after_another_has_passed_through_its_name(
    cluster: ClusterWorld, browser: Browser, undo: str
) -> None:
    with keeper(cluster, browser, f"tidy-{undo}") as ann:
        names = {"draft.txt": "report.txt", "New/": "Old/", "New/a.txt": "Old/a.txt"}
        for new, old in names.items():
            ann.put(old, 0 if old.endswith("/") else 2)
            ann.put(new, 0 if new.endswith("/") else 5)
        ann.delete(*names.values())
        before = now()
        for new, old in names.items():
            ann.rename(new, old)
        between = now()
        if undo == "rewind":
            ann.do("POST", "/rewind", {"prefix": "", "to": before, "as_of": now()})
        else:
            for new, old in names.items():
                ann.rename(old, new)
        ann.go("~deleted", "2 files, 4.0 KiB")
        for name in ("report.txt", "Old"):
            ann.click(f"Restore: “{name}”")
            until(ann.page, f"“{name}” is there again", ".toasts")
        sizes = {one["key"]: one["size"] // KIB for one in ann.do("GET", "/objects")["objects"]}
        assert sizes == {
            "New/": 0,
            "New/a.txt": 5,
            "Old/": 0,
            "Old/a.txt": 2,
            "draft.txt": 5,
            "report.txt": 2,
        }
        then = ann.do("GET", f"/objects?at={between}")["objects"]
        assert [one["size"] // KIB for one in then] == [0, 5, 5]


def test_deleting_forever_takes_the_history_under_former_names_and_no_other(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with keeper(cluster, browser, "tidy-former") as ann:
        ann.put("A/first.txt", 11, 12)
        ann.rename("A/first.txt", "kept.txt")
        ann.put("report.txt", 13)
        ann.delete("report.txt")
        ann.put("A/first.txt", 1, 2)
        for old, new in pairwise(("A/first.txt", "report.txt", "second.txt")):
            ann.rename(old, new)
        ann.put("second.txt", 3, 4)
        ann.rename("second.txt", "third.txt")
        ann.put("A/first.txt", 14)
        ann.delete("third.txt")
        ann.go("~deleted", "2 files, 17 KiB")
        ann.click("Delete forever: “third.txt”")
        ann.sure("This cannot be undone")
        until(ann.page, "10 KiB freed", ".toasts")
        assert ann.versions() == [
            ("A/first.txt", 14), ("A/first.txt", None), ("A/first.txt", 11), ("kept.txt", 12),
            ("report.txt", None), ("report.txt", 13),
        ]  # fmt: skip


def test_emptying_deleted_spares_the_history_of_a_file_whose_rename_was_rewound(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with keeper(cluster, browser, "tidy-rewound") as ann:
        ann.put("a.txt", 1, 2)
        before = now()
        ann.rename("a.txt", "b.txt")
        ann.do("POST", "/rewind", {"prefix": "", "to": before, "as_of": now()})
        ann.go("~deleted", "1 file, 2.0 KiB")
        ann.click("Empty")
        ann.sure("This cannot be undone")
        until(ann.page, "2.0 KiB freed", ".toasts")
        assert ann.versions() == [("a.txt", 2), ("a.txt", None), ("a.txt", 1)]


def test_deleting_forever_spares_the_history_of_a_file_that_has_its_former_name_again(
    cluster: ClusterWorld, browser: Browser
) -> None:
    with keeper(cluster, browser, "tidy-revived") as ann:
        ann.put("A/a.txt", 1, 2)
        before = now()
        ann.rename("A/a.txt", "b.txt")
        ann.put("b.txt", 3)
        ann.do("POST", "/rewind", {"prefix": "A/", "to": before, "as_of": now()})
        ann.delete("b.txt")
        ann.go("~deleted", "1 file, 5.0 KiB")
        ann.click("Empty")
        ann.sure("This cannot be undone")
        until(ann.page, "5.0 KiB freed", ".toasts")
        assert ann.versions() == [("A/a.txt", 2), ("A/a.txt", None), ("A/a.txt", 1)]
