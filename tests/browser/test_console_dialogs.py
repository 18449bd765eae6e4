"""Dialogs drop no input unasked, the keyboard's focus stays in place, and the page is never blank."""

import json
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.steps import PASSWORD, Owner, choose


@pytest.fixture
def page(cluster: ClusterWorld, browser: Browser) -> Iterator[Page]:
    with page_of(browser, cluster.api_url()) as page:
        yield page


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).last.click()


def open_share(cluster: ClusterWorld, page: Page, name: str) -> Owner:
    """Open the Share dialog of a new user, who has shared something else with NAME-gran."""
    owner = Owner(cluster, page, name)
    cluster.call("POST", "/v1/users", json.dumps({"name": f"{name}-gran", "password": PASSWORD}).encode())
    terms = {"bucket": owner.drive, "prefix": "Trip/", "user": f"{name}-gran"}
    assert owner.call("POST", "/v1/shares", json.dumps(terms).encode()).status == 201
    owner.store("plan.txt")
    page.reload()
    choose(page, "plan.txt")
    press(page, "Share")
    return owner


def test_a_name_is_neither_dropped_nor_shared_with_unasked(cluster: ClusterWorld, page: Page) -> None:
    ann = open_share(cluster, page, "asked")
    name, warning = page.get_by_label("User name or e-mail"), page.locator(".unsaved")
    for button in ("Done", "Close", "Share by link…"):
        name.fill("asked-g")
        expect(warning).to_be_hidden()
        press(page, button)
        expect(warning).to_contain_text("“asked-g” is not added yet")
    press(page, "asked-gran")
    page.mouse.click(5, 5)
    page.keyboard.press("Escape")
    expect(warning).to_contain_text("“asked-gran” is not added yet")
    press(page, "Done")
    assert len(ann.call("GET", "/v1/shares?people=true").json["shares"]) == 1
    press(page, "Add")
    until(page, "asked-gran", ".holders")
    press(page, "Done")
    expect(page.locator("dialog")).to_have_count(0)


@pytest.mark.slow
def test_a_form_warns_unless_it_is_cancelled(cluster: ClusterWorld, page: Page) -> None:
    open_share(cluster, page, "forms")
    page.get_by_label("User name or e-mail").fill("forms-gran")
    press(page, "Share by link…")
    press(page, "Discard")
    page.get_by_label("Downloads").fill("3")
    page.keyboard.press("Escape")
    until(page, "What you entered is not saved", "dialog")
    assert not violations(page)
    page.keyboard.press("Escape")
    for text, button in (("3", "Cancel"), ("", "Close")):
        press(page, "Share")
        press(page, "Share by link…")
        page.get_by_label("Downloads").fill(text)
        press(page, button)
        expect(page.locator("dialog")).to_have_count(0)

    page.get_by_role("link", name="My files").first.click(button="right")
    page.get_by_role("menuitem", name="Connect a phone or app").click()
    press(page, "Continue")
    until(page, "Enter this in the app")
    page.keyboard.press("Escape")
    until(page, "This cannot be shown again", "dialog")


@pytest.mark.slow
def test_a_slow_answer_loses_neither_input_nor_an_error(cluster: ClusterWorld, page: Page) -> None:
    open_share(cluster, page, "slowly")
    held: list[Route] = []
    page.route("**/v1/shares**", lambda r: r.continue_() if r.request.method == "GET" else held.append(r))
    page.route("**/v1/shares/*", lambda route: held.append(route))

    def request() -> Route:
        for _ in range(600):
            if held:
                break
            page.wait_for_timeout(50)
        return held.pop()

    name = page.get_by_label("User name or e-mail")
    name.fill("slowly-gran")
    press(page, "Add")
    name.fill("next")
    request().continue_()
    until(page, "slowly-gran", ".holders")
    expect(name).to_have_value("next")
    name.fill("")
    for buttons in (
        ("Stop sharing with slowly-gran", "Done"),
        ("Share", "Share by link…", "Make a link", "Cancel"),
    ):
        for button in buttons:
            press(page, button)
        expect(page.locator("dialog")).to_have_count(0)
        request().fulfill(status=400, json={"error": {"code": "InvalidArgument", "message": "Refused."}})
        page.locator(".toast.error").get_by_label("Close").click()


@pytest.mark.slow
@pytest.mark.parametrize(("width", "search"), [(1440, False), (900, True)])
def test_the_focus_follows_a_rename(cluster: ClusterWorld, page: Page, width: int, search: bool) -> None:
    Owner(cluster, page, f"focus-{width}").store("a.txt", *(f"m{number}.txt" for number in range(40)))
    page.set_viewport_size({"width": width, "height": 600})
    page.reload()
    if search:
        page.get_by_role("searchbox").fill("txt")
        until(page, "“txt”", ".crumbs")
    choose(page, "a.txt")
    page.keyboard.press("F2")
    page.get_by_label("Name", exact=True).fill("z.txt")
    page.keyboard.press("Enter")
    until(page, "is now called")
    current = page.locator("virtual-list:focus [data-current][aria-selected=true]")
    expect(current).to_contain_text("z.txt")
    expect(current).to_be_in_viewport()
    page.keyboard.press("Control+z")
    expect(current).to_contain_text("a.txt")


@pytest.mark.slow
def test_the_first_link_skips_the_navigation(cluster: ClusterWorld, page: Page) -> None:
    owner = Owner(cluster, page, "skipping")
    owner.store("a.txt")
    page.reload()
    until(page, "a.txt")
    skip = page.get_by_role("link", name="Skip to the content")
    expect(skip).not_to_be_in_viewport()
    skip.press("Enter")
    expect(page.locator("virtual-list")).to_be_focused()
    page.goto(f"{cluster.api_url()}/#/~links")
    page.reload()
    until(page, "Nothing is shared")
    page.keyboard.press("Tab")
    expect(skip).to_be_in_viewport()
    page.keyboard.press("Enter")
    expect(page.locator("main")).to_be_focused()
    assert page.url.endswith("~links")


@pytest.mark.slow
@pytest.mark.parametrize("script", ["start", "control"])
def test_the_page_says_that_it_loads(cluster: ClusterWorld, page: Page, script: str) -> None:
    Owner(cluster, page, f"loads-{script}")
    page.route(f"**/{script}.js", lambda _: None)
    with page.expect_request(f"**/{script}.js"):
        page.goto(f"{cluster.api_url()}/admin", wait_until="commit")
    expect(page.get_by_text("Loading Atoll…")).to_be_visible()


def test_back_closes_a_dialog_unless_input_would_be_lost(cluster: ClusterWorld, page: Page) -> None:
    def back() -> None:
        """The browser's button. `Page.go_back` would wait for a navigation, which the page may refuse."""
        session = page.context.new_cdp_session(page)
        history = session.send("Page.getNavigationHistory")
        before = history["entries"][history["currentIndex"] - 1]
        session.send("Page.navigateToHistoryEntry", {"entryId": before["id"]})

    Owner(cluster, page, "goes-back")
    for name in ("", "Holidays"):
        page.get_by_role("link", name="Recent").click()
        press(page, "New drive")
        page.get_by_label("Name", exact=True).fill(name)
        back()
        if name:
            expect(page.locator(".unsaved")).to_contain_text("What you entered is not saved")
            press(page, "Discard")
        expect(page.locator("dialog")).to_have_count(0)
