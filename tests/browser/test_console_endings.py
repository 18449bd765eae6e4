"""Each page while its subject vanishes, and while the session ends. As everywhere, an uncaught error fails the test."""

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.backup.drills import site, succeed
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import PATIENCE_S, page_of, until, violations
from tests.support.console.steps import PASSWORD, Owner, submit_sign_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

PAGES = {
    "olga-files/Trip/": "plan.txt",
    "olga-files/Trip/plan.txt": "Leave at noon",
    "~drives": "olga-files",
    "~search/plan": "plan.txt",
    "~recent": "plan.txt",
    "~shared": "Shared with me",
    "~links": "Shared by me",
    "~deleted": "Deleted",
    "~storage": "Storage",
    "~buckets": "olga-files",
    "~buckets/olga-files": "Open the files",
    "~you": "this one",
    "~control": "May another peer fail?",
    "~control/peers": "all alive",
    "~control/peers/peer-2": "open files",
    "~control/ring": "Epochs",
    "~control/ring/beliefs": "peer-3",
    "~control/repair": "Repair",
    "~control/backups": "can take all copies",
    "~control/log": "peer-1",
    "~control/objects/olga-files/Trip/plan.txt": "stored with its head",
    "~control/people": "olga signed in",
    "~control/people/tenants": "New tenant",
    "~control/people/policies": "readonly",
    "~control/buckets/olga-files": "Open the files",
}
"""Addresses, and words that each shows once it has loaded."""


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterWorld]:
    with site(tmp_path_factory.mktemp("endings") / "site", 4) as world, world.client() as root:
        root.create_user("olga", password=PASSWORD, role="operator")
        root.create_bucket("olga-files")
        yield world


@pytest.fixture
def page(browser: Browser, world: ClusterWorld) -> Iterator[Page]:
    with page_of(browser, f"{world.api_url()}/#/~drives") as page:
        submit_sign_in(page, "olga")
        until(page, "Sign out")
        yield page


def as_olga(page: Page, method: str, path: str, body: str | None = None) -> None:
    """Send a request in the page's session, which the page does not notice."""
    origin = page.url.partition("/#")[0]
    told = page.request.post(f"{origin}/v1/console", data={}, headers={"Origin": origin}).json()
    headers = {"Authorization": f"Bearer {told['pass']}"}
    answer = page.request.fetch(origin + path, method=method, data=body, headers=headers)
    assert answer.ok, answer.text()


def visit(page: Page, address: str, words: str) -> None:
    page.evaluate("address => location.hash = `#/${address}`", address)
    until(page, words)


def notice(page: Page, words: str) -> None:
    """Return to the window, as a user would, until the page shows these words."""

    def is_shown() -> bool:
        page.evaluate("dispatchEvent(new Event('focus'))")
        return words in page.inner_text("body")

    try:
        wait_until(is_shown, words, PATIENCE_S)
    except AssertionError:
        until(page, words, patience_s=0)  # says what is shown instead


def end_session(world: ClusterWorld, page: Page, name: str = "olga") -> None:
    with world.client(0, pin=True) as root:
        root.change_user(name, end_sessions=True)
    notice(page, "Your session has ended")
    expect(page.locator("dialog")).to_have_count(0)
    assert page.inner_text("body").strip() == page.inner_text(".sign-in").strip()


def test_each_page_gives_way_to_the_sign_in_and_is_read_again_afterwards(
    world: ClusterWorld, page: Page
) -> None:
    as_olga(page, "PUT", "/v1/buckets/olga-files/objects/Trip/plan.txt", "Leave at noon")
    for address, words in PAGES.items():
        visit(page, address, words)
        end_session(world, page)
        submit_sign_in(page, "olga")
        until(page, "plan.txt" if words == "Leave at noon" else words)
        expect(page.locator(".toast", has_not_text="the last step")).to_have_count(0)


def test_a_change_that_meets_the_end_of_the_session_is_reported_afterwards(page: Page) -> None:
    def refuse(route: Route) -> None:
        if route.request.method == "POST":
            route.fulfill(status=401, json={"error": {"code": "SessionEnded", "message": "sign in again"}})
        else:
            route.fallback()

    page.route("**/v1/keys", refuse)
    visit(page, "~you", "this one")
    page.get_by_role("button", name="New key").click()
    page.get_by_role("button", name="Create", exact=True).click()
    until(page, "Your session has ended")
    submit_sign_in(page, "olga")
    until(page, "Your session ended before the last step was finished")


def test_a_secret_goes_with_the_session_and_the_account_is_read_again(
    world: ClusterWorld, page: Page
) -> None:
    visit(page, "~you", "this one")
    page.get_by_role("button", name="New key").click()
    page.get_by_role("button", name="Create", exact=True).click()
    page.get_by_role("button", name="I have it").wait_for()
    end_session(world, page)
    assert not (found := violations(page)), found
    with world.client() as root:
        root.create_access_key(user="olga", label="Made meanwhile")
    submit_sign_in(page, "olga")
    until(page, "Made meanwhile")
    until(page, "this one")


def test_sessions_that_a_new_password_ends_are_not_listed(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        Owner(cluster, page, "two-sessions")
        visit(page, "~you", "End all others")
        page.get_by_role("row", name="Password").get_by_role("button", name="Change").click()
        page.get_by_label("Old password").fill(PASSWORD)
        page.get_by_label("New password").fill(f"another {PASSWORD}")
        page.keyboard.press("Enter")
        until(page, "The password is changed")
        expect(page.get_by_role("button", name=re.compile("^End"))).to_have_count(0)
        until(page, "this one")


def test_each_page_says_that_its_subject_has_vanished(
    world: ClusterWorld, page: Page, tmp_path: Path
) -> None:
    def vanishes(address: str, before: str, remove: Callable[[], object], after: str) -> None:
        visit(page, address, before)
        remove()
        notice(page, after)

    def deleting(path: str) -> Callable[[], None]:
        return lambda: as_olga(page, "DELETE", f"/v1/buckets/{path}")

    for bucket in ("first", "second", "third"):
        as_olga(page, "PUT", f"/v1/buckets/{bucket}")
    for key in ("a/one.txt", "b/two.txt", "b/three.txt"):
        as_olga(page, "PUT", f"/v1/buckets/first/objects/{key}", f"Text of {key}")
    notice(page, "third")
    vanishes("first/a/", "one.txt", deleting("first/objects/a/one.txt"), "There is no folder")
    vanishes("first/b/two.txt", "Text of b/two", deleting("first/objects/b/two.txt"), "1 file")
    page.keyboard.press("Escape")
    expect(page).to_have_url(re.compile("/b/$"))
    as_olga(page, "DELETE", "/v1/buckets/first/objects/b/three.txt")
    vanishes("first/", "Drop files here", deleting("first"), "This drive does not exist")
    vanishes("~buckets/second", "Open the files", deleting("second"), "There is no bucket")
    vanishes("~control/buckets/third", "Open the files", deleting("third"), "There is no bucket")

    succeed(world, "backup", "add", "usb", "--to", str(tmp_path), "--plain")
    removal = ("backup", "remove", "usb", "--yes")
    vanishes("~control/backups", "Goes to", lambda: succeed(world, *removal), "can take all copies")

    removal = ("node", "remove", "peer-4", "--confirm", "peer-4")
    vanishes("~control/peers/peer-4", "open files", lambda: succeed(world, *removal), "It has left the ring")
    visit(page, "~control/peers", "3 peers")
    visit(page, "~control/ring", "peer-4 left")
    until(page, "peer-4 gave up all data, to be removed")


def test_a_sign_in_and_an_invitation_outlast_a_reload_during_a_failover(
    world: ClusterWorld, browser: Browser
) -> None:
    with world.client() as root:
        root.create_user("ben")
    (link,) = re.findall(r"#/~invite/\S+", succeed(world, "user", "link", "ben", "--invite"))
    with page_of(browser, f"{world.api_url()}/{link}") as page:
        until(page, "Choose its password")
        page.reload()
        until(page, "Choose its password")
        page.route(f"{world.api_url()}/{{v1/**,health}}", lambda route: route.abort())
        page.get_by_label("Password", exact=True).fill(PASSWORD)
        page.keyboard.press("Enter")
        until(page, "Drop files here")
        page.unroute_all()
        for _ in range(2):
            page.reload()
            until(page, "Drop files here")
        page.get_by_role("button", name="Sign out").click()
        until(page, "Password forgotten?")
        assert page.evaluate("sessionStorage.length") == 0
