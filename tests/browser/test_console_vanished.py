"""Files and folders that somebody else removes while the user works on them."""

import json
import secrets
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import load_rest, page_of, until
from tests.support.console.steps import Owner, choose
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

OBJECTS = "/v1/buckets/<drive>/objects"


@pytest.fixture
def page(cluster: ClusterWorld, browser: Browser) -> Iterator[Page]:
    with page_of(browser, cluster.api_url()) as page:
        yield page


@pytest.fixture
def ann(cluster: ClusterWorld, page: Page) -> Owner:
    owner = Owner(cluster, page, f"gone-{secrets.token_hex(3)}")
    owner.store("a.txt", "b.txt", "c.txt", "Trip/x.txt", "Work/y.txt")
    page.reload()
    until(page, "c.txt", "virtual-list")
    load_rest(page)
    return owner


def delete(owner: Owner, key: str) -> None:
    assert owner.call("DELETE", f"{OBJECTS}/{key}").status < 300


def keys(owner: Owner) -> list[str]:
    return [entry["key"] for entry in owner.call("GET", OBJECTS).json["objects"]]


def begin_rename(page: Page, name: str) -> None:
    choose(page, name)
    page.keyboard.press("F2")
    page.get_by_label("Name", exact=True).fill("new")


def begin_copy(page: Page, name: str) -> None:
    page.get_by_label(f"More for {name}").dispatch_event("click")
    page.get_by_role("menuitem", name="Copy to…").click()


def send_twice(route: Route) -> None:
    route.fetch()
    route.continue_()


def assert_reported(page: Page, name: str) -> None:
    assert f"“{name}” is no longer there" in until(page, f"“{name}” is no", ".toasts")
    assert not page.get_by_role("button", name="Undo").count()


def test_a_rename_of_what_has_vanished_fails(page: Page, ann: Owner) -> None:
    for name, key in (("a.txt", "a.txt"), ("Trip", "Trip/x.txt")):
        begin_rename(page, name)
        delete(ann, key)
        page.keyboard.press("Enter")
        assert_reported(page, name)

    for name, key, path in (("b.txt", "b.txt", "**/move"), ("Work", "Work/y.txt", "**/v1/moves")):

        def delete_at_the_last_moment(route: Route, _: object, key: str = key) -> None:
            if route.request.method == "POST":
                delete(ann, key)
            route.continue_()

        page.route(path, delete_at_the_last_moment)
        begin_rename(page, name)
        page.keyboard.press("Enter")
        assert_reported(page, name)
    assert keys(ann) == ["c.txt"]


def test_a_copy_and_each_undo_name_what_has_vanished(page: Page, ann: Owner) -> None:
    rows, undo = page.locator("virtual-list"), "Control+z"
    begin_copy(page, "Trip")
    delete(ann, "Trip/x.txt")
    page.get_by_role("button", name="Copy", exact=True).click()
    assert_reported(page, "Trip")
    expect(rows.get_by_text("Trip")).to_have_count(0)

    choose(page, "a.txt")
    rows.get_by_text("b.txt").click(modifiers=["Control"])
    rows.get_by_text("b.txt").drag_to(rows.get_by_text("Work"))
    until(page, "2 files moved", ".toasts")
    delete(ann, "Work/a.txt")
    page.keyboard.press(undo)
    assert_reported(page, "a.txt")
    assert keys(ann) == ["Work/y.txt", "b.txt", "c.txt"]

    begin_copy(page, "c.txt")
    page.get_by_role("button", name="Copy", exact=True).click()
    until(page, "copied", ".toasts")
    delete(ann, "c%20(2).txt")
    page.keyboard.press(undo)
    assert_reported(page, "c (2).txt")

    [stored] = ann.call("GET", "/v1/buckets/<drive>/versions?prefix=c.txt").json["versions"]
    choose(page, "c.txt")
    page.keyboard.press("Delete")
    until(page, "“c.txt” deleted", ".toasts")
    assert "No longer" not in page.inner_text("aside")
    delete(ann, f"c.txt?version={stored['version']}")
    page.keyboard.press(undo)
    until(page, "Not restored: “c.txt”.", ".toasts")


def test_a_deleted_shared_folder_is_not_said_to_be_renamed(page: Page, ann: Owner) -> None:
    terms = {"bucket": ann.drive, "prefix": "Trip/"}
    link = ann.call("POST", "/v1/shares", json.dumps(terms).encode()).json
    page.reload()
    load_rest(page)
    begin_rename(page, "Trip")
    delete(ann, "Trip/")
    delete(ann, "Trip/x.txt")
    page.keyboard.press("Enter")
    assert_reported(page, "Trip")
    assert keys(ann) == ["Work/y.txt", "a.txt", "b.txt", "c.txt"]
    assert page.request.get(link["url"]).status == 410


def test_the_folder_does_not_take_the_place_of_a_vanished_selection(page: Page, ann: Owner) -> None:
    ann.store("Trip/z.txt")
    page.evaluate(f"location.hash = '#/{ann.drive}/Trip/'")
    choose(page, "x.txt")
    delete(ann, "Trip/x.txt")
    panel = until(page, "No longer here: “x.txt”", "aside")
    assert "Share" not in panel and "Download" not in panel
    page.get_by_role("button", name="Clear the selection").click()
    until(page, "Share", "aside")

    choose(page, "z.txt")
    page.set_viewport_size({"width": 390, "height": 844})
    ann.store("Trip/Day/a.txt", "Trip/b.txt")
    delete(ann, "Trip/z.txt")
    until(page, "No longer here: “z.txt”", "header.bar")
    page.get_by_role("button", name="Clear the selection").click()
    page.get_by_label("More of this folder").click()
    page.get_by_role("menuitem", name="Details").click()
    until(page, "2 B in 2 files", "dialog")


def bring_to_work(page: Page, *names: str, verb: str = "Move") -> None:
    for name in names:
        page.locator("virtual-list").get_by_text(name).click(modifiers=["Control"])
    page.locator("virtual-list").get_by_text(names[0]).click(button="right")
    page.get_by_role("menuitem", name=f"{verb} to…").click()
    page.locator(".tree").get_by_text("Work").click()
    page.get_by_role("button", name=verb, exact=True).click()


@pytest.mark.parametrize("names", [["a.txt"], ["a.txt", "Trip"]], ids=["page", "cluster"])
def test_undoing_a_move_is_not_fooled_by_another_file(page: Page, ann: Owner, names: list[str]) -> None:
    bring_to_work(page, *names)
    until(page, "moved", ".toasts")
    delete(ann, "Work/a.txt")
    ann.store("a.txt")
    page.keyboard.press("Control+z")
    assert_reported(page, "a.txt")
    assert "Trip/x.txt" in keys(ann)


@pytest.mark.parametrize("way", ["cluster", "page", "copy"])
def test_a_merge_names_the_folder_that_vanishes_after_the_check(page: Page, ann: Owner, way: str) -> None:
    def delete_trip(route: Route) -> None:
        if route.request.method == "POST":
            delete(ann, "Trip/x.txt")
        route.fulfill(status=403, json={}) if way == "page" else route.continue_()

    ann.store("Home/1", "Home/2", "Work/Home/0", "Work/Trip/x.txt")
    page.reload()
    load_rest(page)
    page.route("**/copy" if way == "copy" else "**/v1/moves", delete_trip)
    bring_to_work(page, "Home", "Trip", verb="Copy" if way == "copy" else "Move")
    page.get_by_role("button", name="Continue").click()
    assert_reported(page, "Trip")
    assert "files moved" not in page.inner_text(".toasts")
    assert "Work/Home/2" in keys(ann) and ("Home/2" in keys(ann)) == (way == "copy")


@pytest.mark.parametrize("way", ["cluster", "page"])
@pytest.mark.parametrize("choice", ["Move the rest", "Move everything back"])
def test_what_an_earlier_try_has_settled_has_not_vanished(
    page: Page, ann: Owner, way: str, choice: str
) -> None:
    def take_the_name(route: Route) -> None:
        if route.request.method == "POST" and "Home/1" in keys(ann):
            ann.store("Work/Trip/x.txt")
        route.fulfill(status=403, json={}) if way == "page" else route.continue_()

    ann.store("Home/1")
    page.reload()
    load_rest(page)
    page.route("**/v1/moves", take_the_name)
    bring_to_work(page, "Home", "Trip")
    page.get_by_label(choice).check()
    delete(ann, "Work/Trip/x.txt")
    page.get_by_role("button", name="Continue").click()
    until(page, "1 file of 2 items moved", ".toasts")


def test_a_deletion_names_what_has_vanished(page: Page, ann: Owner) -> None:
    doomed: list[str] = []

    def delete_first(route: Route) -> None:
        while doomed:
            delete(ann, doomed.pop())
        route.continue_()

    page.route("**/v1/shares/moves", delete_first)
    doomed.append("Trip/x.txt")
    choose(page, "Trip")
    page.keyboard.press("Delete")
    assert_reported(page, "Trip")

    doomed.append("a.txt")
    choose(page, "a.txt")
    page.locator("virtual-list").get_by_text("b.txt").click(modifiers=["Control"])
    page.keyboard.press("Delete")
    assert "“a.txt” is no longer there" in until(page, "The rest is deleted", ".toasts")
    page.keyboard.press("Control+z")
    wait_until(lambda: keys(ann) == ["Work/y.txt", "b.txt", "c.txt"], "only b.txt is restored")


def test_undoing_a_deletion_is_not_fooled_by_another_file(page: Page, ann: Owner) -> None:
    ann.store("Trip/z.txt")
    for name, key in (("a.txt", "a.txt"), ("Trip", "Trip/x.txt")):
        choose(page, name)
        page.keyboard.press("Delete")
        until(page, f"“{name}” deleted", ".toasts")
        ann.store(key, body=b"new")
        page.keyboard.press("Control+z")
        until(page, f"Not restored: “{key}”.", ".toasts")
        assert ann.call("GET", f"{OBJECTS}/{key}").body == b"new"
    assert "Trip/z.txt" in keys(ann)


def test_a_file_that_another_stores_at_the_new_name_is_not_said_to_have_moved(page: Page, ann: Owner) -> None:
    def hide_the_loss(route: Route) -> None:
        if route.request.method != "POST":
            return route.continue_()
        delete(ann, "Trip/x.txt")
        answer = route.fetch()
        ann.store("Work/Trip/other.txt")
        return route.fulfill(response=answer)

    page.route("**/v1/moves", hide_the_loss)
    bring_to_work(page, "a.txt", "Trip")
    assert "1 file moved" in until(page, "moved", ".toasts")


def test_what_never_left_is_not_said_to_have_moved_back(page: Page, ann: Owner) -> None:
    def take_the_name(route: Route) -> None:
        if route.request.method == "POST" and "Trip/z.txt" in keys(ann):
            ann.store("new/x.txt")
        route.continue_()

    ann.store("Trip/z.txt")
    page.route("**/v1/moves", take_the_name)
    begin_rename(page, "Trip")
    page.keyboard.press("Enter")
    page.get_by_label("Move everything back").check()
    delete(ann, "new/x.txt")
    delete(ann, "new/z.txt")
    page.get_by_role("button", name="Continue").click()
    assert "0 files of “Trip” moved back" in until(page, "moved", ".toasts")


def test_a_shared_folder_whose_files_have_left_is_said_to_have_been_empty(page: Page, ann: Owner) -> None:
    terms = {"bucket": ann.drive, "prefix": "Trip/"}
    link = ann.call("POST", "/v1/shares", json.dumps(terms).encode()).json
    page.reload()
    load_rest(page)
    choose(page, "Trip")
    page.keyboard.press("Delete")
    until(page, "Delete what is shared?", "dialog")
    assert ann.call("POST", "/v1/buckets/<drive>/move", b'{"key": "Trip/x.txt", "to_key": "x"}').status < 300
    assert page.request.get(link["url"]).status == 200
    page.locator("dialog").get_by_role("button", name="Delete").click()
    assert "It had no files" in until(page, "“Trip”", ".toasts")
    assert page.request.get(link["url"]).status == 410


@pytest.mark.parametrize("case", ["renamed", "lost answer"])
def test_a_shared_folder_with_files_is_not_said_to_have_been_empty(page: Page, ann: Owner, case: str) -> None:
    terms = {"bucket": ann.drive, "prefix": "Trip/"}
    assert ann.call("POST", "/v1/shares", json.dumps(terms).encode()).status < 300
    page.reload()
    load_rest(page)
    choose(page, "Trip")
    page.keyboard.press("Delete")
    until(page, "Delete what is shared?", "dialog")
    if case == "renamed":
        steps = [{"key": "Trip/", "to_key": "New/"}]
        move = {"id": secrets.token_hex(8), "bucket": ann.drive, "to_bucket": ann.drive, "steps": steps}
        assert ann.call("POST", "/v1/moves", json.dumps(move).encode()).status < 300
        wait_until(lambda: ann.call("GET", "/v1/shares").json["shares"][0]["prefix"] == "New/", "it follows")
        wait_until(lambda: "Trip/x.txt" not in keys(ann), "the file has moved")
    else:
        page.route("**/delete", send_twice)
    page.locator("dialog").get_by_role("button", name="Delete").click()
    assert "Nothing is left to delete here" in until(page, "“Trip”", ".toasts")
    assert page.get_by_role("button", name="Undo").count() == (case == "lost answer")


def test_a_lost_answer_is_not_said_to_have_changed_nothing(page: Page, ann: Owner) -> None:
    page.route("**/move", send_twice)
    page.route("**/delete", send_twice)
    begin_rename(page, "a.txt")
    page.keyboard.press("Enter")
    assert "is now called" in until(page, "“a.txt”", ".toasts")
    begin_copy(page, "c.txt")
    page.get_by_role("button", name="Copy", exact=True).click()
    until(page, "copied", ".toasts")
    page.keyboard.press("Control+z")
    assert "Nothing was" not in until(page, "“c (2).txt” is no longer there", ".toasts")
    choose(page, "b.txt")
    page.keyboard.press("Delete")
    until(page, "Nothing is left to delete here", ".toasts")
    page.keyboard.press("Control+z")
    wait_until(
        lambda: page.title() and "b.txt" in keys(ann), "it is restored"
    )  # routes run in the page's calls
