"""What the page says when an account or a share changes is true, for the operator and for the user."""

import re
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.support.accounts.mail_server import Receiver, serving
from tests.support.api.steps import post
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until
from tests.support.console.sharing import act, add, give, press, show
from tests.support.console.steps import PASSWORD, Owner, choose, submit_sign_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def inbox() -> Receiver:
    return Receiver()


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory, inbox: Receiver) -> Iterator[ClusterWorld]:
    """Only the first peer can send mails."""
    server = serving(inbox)
    folder, environment = tmp_path_factory.mktemp("accounts"), {"ATOLL_SMTP": ""}
    try:
        with ClusterWorld(folder, environment=environment) as world:
            world.stop(0)
            world.start(0, "--smtp", f"smtp://127.0.0.1:{server.port}")
            world.wait_ready(0)
            yield world
    finally:
        server.stop()


@pytest.fixture(scope="module")
def operator(browser: Browser, world: ClusterWorld) -> Iterator[Page]:
    with world.client() as root:
        root.create_user("olga", password=PASSWORD, role="operator")
    with page_of(browser, f"{world.api_url()}/#/~control/people") as page:
        submit_sign_in(page, "olga")
        until(page, "New user")
        yield page


def manage(operator: Page, name: str, action: str) -> None:
    operator.reload()
    operator.get_by_label(f"What to do with {name}").click()
    operator.get_by_role("menuitem", name=action).click()


def test_a_sign_in_promises_only_codes_that_can_come(
    world: ClusterWorld, browser: Browser, operator: Page, inbox: Receiver
) -> None:
    with world.client() as root:
        root.create_user("cora", password=PASSWORD, email="cora@example.org")
        link = root.make_sign_in_link("cora").url.partition("#")[2]
    token = post(world, "/v1/auth/login", {"user": "cora", "password": PASSWORD}).json["token"]
    post(world, "/v1/auth/factors/begin", {"kind": "email", "password": PASSWORD}, token=token)
    wait_until(lambda: inbox.mails, "a mail")
    code = re.findall(r"\d{6}", inbox.mails[-1][2])[0]
    spare = post(world, "/v1/auth/factors/confirm", {"kind": "email", "code": code}, token=token).json[
        "recovery_codes"
    ]

    manage(operator, "cora", "E-mail address…")
    operator.locator("dialog").get_by_label("E-mail").fill("")
    press(operator, "Save")
    until(operator, "would be locked out", "dialog")

    with page_of(browser, f"{world.api_url()}/#{link}") as page:
        until(page, "We mailed you a code")
        page.get_by_role("button", name="Back").click()
        until(page, "Create an account")
        page.get_by_role("button", name="Password forgotten?").click()
        until(page, "A code can be mailed")

    with page_of(browser, world.api_url(1)) as page:
        submit_sign_in(page, "cora")
        assert "Mail me" not in until(page, "No code can be sent")
        page.get_by_label("Recovery code").fill(spare[0])
        page.keyboard.press("Enter")
        until(page, "Sign out")


def test_disabling_ends_an_invitation_for_good_and_says_so(
    world: ClusterWorld, browser: Browser, operator: Page
) -> None:
    with world.client() as root:
        root.create_user("ida")
        invitation = root.make_sign_in_link("ida", invite=True).url
    manage(operator, "ida", "Disable…")
    until(operator, "open invitations and links that sign in end for good", "dialog")
    press(operator, "Disable")
    until(operator, "ida is disabled")
    manage(operator, "ida", "Enable again")
    until(operator, "needs a new invitation")
    with page_of(browser, invitation) as page:
        page.get_by_label("Password", exact=True).fill(PASSWORD)
        page.keyboard.press("Enter")
        until(page, "ask for another one")


def test_a_user_in_another_tenant_is_told_why_her_shares_have_ended(
    world: ClusterWorld, browser: Browser, operator: Page
) -> None:
    with page_of(browser, world.api_url()) as page, world.client() as root:
        mia = Owner(world, page, "mia")
        mia.store("Trip/plan.txt")
        give(mia, prefix="Trip/")
        give(mia, prefix="Trip/", user="olga")
        root.create_user("team")
        manage(operator, "mia", "Another tenant…")
        until(operator, "The links and shares that mia has made stop working", "dialog")
        operator.locator("dialog").get_by_label("Tenant").select_option("team")
        press(operator, "Move")
        expect(operator.locator("dialog")).to_have_count(0)
        wait_until(lambda: mia.call("GET", "/v1/shares").json["shares"][0].get("other_tenant"), "the move")

        def is_listed() -> bool:
            show(page, "~links", "Trip")
            return page.inner_text(".all-links").count("no longer in the same tenant") == 2

        wait_until(is_listed, "the cause")
        assert page.locator(".over button").all_inner_texts() == ["Remove", "Remove"]
        expect(page.locator(".over select")).to_have_count(0)
        page.locator(".over", has_text="olga").get_by_role("button").click()
        expect(page.locator(".over")).to_have_count(1)
        expect(page.locator(".toast")).to_have_count(0)
        assert not root.change_user("mia", tenant="mia").warning
        assert "have stopped working" in root.change_user("mia", tenant="team").warning


def test_shares_within_shares_and_a_rename_by_an_editor(world: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, world.api_url()) as hers, page_of(browser, world.api_url()) as his:
        ann, _ = Owner(world, hers, "ann"), Owner(world, his, "bob")
        ann.store("Home/Trip/plan.txt", body=b"Leave at noon", content_type="text/plain")
        above = give(ann, prefix="Home/", user="bob", edit=True)
        give(ann, prefix="Home/Trip/", user="bob", edit=True)

        show(his, "~shared", "Trip")
        his.get_by_label("Remove Trip").click()
        until(his, "You can still open it, through ann's share of “Home”", "dialog")
        show(his, f"{ann.drive}/Home/Trip/", "plan.txt")
        choose(his, "plan.txt")
        until(his, "Leave at noon", ".details")
        held: list[Route] = []
        his.route(re.compile("/(rename|v1/moves)$"), lambda route: held.append(route))
        act(his, "plan.txt", "Rename")
        his.locator("dialog").get_by_label("Name").fill("route.txt")
        press(his, "Rename")
        until(his, "route.txt", ".details")
        wait_until(lambda: his.title() and held, "the rename")
        held[0].continue_()
        until(his, "For developers", ".details")
        assert "could not be read" not in until(his, "Leave at noon", ".details")

        show(hers, f"{ann.drive}/Home/", "Trip")
        act(hers, "Trip", "Share")
        kept = "bob can still edit this, through your share of “Home”."
        hers.get_by_label("What bob can do").select_option("view")
        until(hers, kept, "dialog")
        add(hers, "bob")
        until(hers, "bob has this already", "dialog")
        press(hers, "Stop sharing with bob")
        assert "already" not in until(hers, kept, "dialog")
        assert "No longer shared" not in hers.text_content("body")

        his.get_by_label("More for route.txt").dispatch_event("click")
        his.get_by_role("menuitem").first.wait_for()
        ann.call("DELETE", f"/v1/shares/{above}")
        his.evaluate("dispatchEvent(new Event('visibilitychange'))")
        until(his, "is no longer shared with you")
        expect(his.get_by_role("menuitem")).to_have_count(0)
