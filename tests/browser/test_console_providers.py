"""Signing in through a provider, in a real browser."""

import re
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest
from playwright.sync_api import Browser, Page

from peer.identity.oidc.remote import AGAIN_S
from tests.support.accounts.provider import Provider, mock_provider
from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import page_of, until, violations
from tests.support.console.steps import submit_sign_in
from tests.support.screens.content import Content
from tests.support.waiting import wait_until

slow = pytest.mark.slow


class SsoLogin:
    """A cluster's entry for a provider, whose group `staff` has access, and the name of a person."""

    def __init__(self, world: ClusterWorld) -> None:
        mark = secrets.token_hex(3)
        self.world, self.content = world, Content(world, f"-{mark}")
        self.name, self.label, self.person = f"id-{mark}", f"ID {mark}", f"pat-{mark}"

    def use(self, settings: dict[str, Any], **rule: Any) -> None:
        wanted = settings | {"label": self.label, "rules": [{"group": "staff"} | rule]}
        self.content.call("PUT", f"/v1/providers/{self.name}", wanted)

    def leave(self, page: Page) -> None:
        page.get_by_role("button", name=f"Sign in with {self.label}").click()

    def sign_in(self, page: Page, button: str = "Sign in") -> None:
        self.leave(page)
        page.get_by_label("Subject").fill(self.person)
        page.get_by_role("button", name=button).click()

    @contextmanager
    def page(self, browser: Browser, place: str = "~you") -> Iterator[Page]:
        def offered() -> bool:
            return self.label in str(self.world.call("POST", "/v1/console", b"{}", authorised=False).json)

        wait_until(offered, "the button is there")
        with page_of(browser, f"{self.world.api_url()}/#/{place}") as page:
            yield page

    def has_account(self) -> bool:
        return self.world.call("GET", f"/v1/users/{self.person}").status == 200


@pytest.fixture
def site(cluster: ClusterWorld) -> Iterator[SsoLogin]:
    yield (site := SsoLogin(cluster))
    cluster.call("DELETE", f"/v1/providers/{site.name}")


@pytest.fixture
def provider(site: SsoLogin, request: pytest.FixtureRequest) -> Iterator[Provider]:
    with Provider(getattr(request, "param", "")) as provider:
        provider.person(site.person, groups=["staff"])
        site.use(provider.settings())
        yield provider


def arrived(page: Page, site: SsoLogin) -> None:
    """The account is shown, which is where the person wanted to go."""
    assert site.person in until(page, "Through your provider")
    assert page.url.endswith("/#/~you")


def test_a_sign_in_begins_at_one_peer_and_ends_at_another(browser: Browser, site: SsoLogin) -> None:
    """Goal: with oidc-provider-mock. Its redirect is led to another peer, as a load balancer would."""
    first, other = site.world.api_url(0), site.world.api_url(1)
    with mock_provider() as issuer:
        site.use({"issuer": issuer, "client_id": "atoll", "secret": "any", "local": True})
        with site.page(browser) as page:
            claims = {"preferred_username": site.person, "groups": ["staff"]}
            assert page.request.put(f"{issuer}/users/{site.person}", data=claims).ok
            page.route(re.compile("^https://"), lambda route: route.abort())  # its form wants a style sheet
            site.leave(page)
            page.wait_for_url(f"{issuer}/**")
            back = page.request.post(page.url, form={"sub": site.person}, max_redirects=0).headers["location"]
            assert back.startswith(first)
            page.goto(back.replace(first, other, 1))
            assert page.url.startswith(other)
            arrived(page, site)
            shown = page.inner_text("main")
            assert "Password" not in shown and "A code at sign-in" not in shown


@slow
def test_the_provider_rotates_its_keys(browser: Browser, site: SsoLogin, provider: Provider) -> None:
    for algorithm in ("ES256", "RS256", "RS256"):
        provider.rotate(algorithm)
        time.sleep(AGAIN_S)  # a peer asks for new keys no more often
        with site.page(browser) as page:
            site.sign_in(page)
            arrived(page, site)


@slow
def test_while_the_provider_is_down_the_password_works(
    browser: Browser, site: SsoLogin, provider: Provider
) -> None:
    site.content.account("ann")
    provider.down = True
    with site.page(browser) as page:
        site.leave(page)
        until(page, "The provider cannot be reached", ".providers")
        assert not violations(page)
        submit_sign_in(page, site.content.name("ann"))
        until(page, "At least 8 characters")


REFUSED = "answer was not accepted"
FAULTS: dict[str, tuple[dict[str, Any], str]] = {
    "audience": ({"wrong": {"aud": "another"}}, REFUSED),
    "issuer": ({"wrong": {"iss": "http://127.0.0.1/another"}}, REFUSED),
    "nonce": ({"wrong": {"nonce": "another"}}, REFUSED),
    "no signature": ({"algorithm": "none"}, REFUSED),
    "signed with the secret": ({"algorithm": "HS256"}, REFUSED),
    "no group": ({"people": {}}, "none of your groups has access"),
    "declined": ({}, "The provider did not sign you in"),
}


@slow
def test_each_failure_is_shown_and_the_next_try_ends_where_one_wanted_to_go(
    browser: Browser, site: SsoLogin, provider: Provider
) -> None:
    with site.page(browser) as page:
        for fault, (switches, words) in FAULTS.items():
            vars(provider).update(switches)
            site.sign_in(page, "Deny" if fault == "declined" else "Sign in")
            page.wait_for_url(f"{site.world.api_url()}/**")
            until(page, words)
            assert not site.has_account(), fault
            provider.reset()
            provider.person(site.person, groups=["staff"])
        site.sign_in(page)
        arrived(page, site)


DIFFERENCES: dict[str, Callable[[Provider, str], object]] = {
    "authelia": lambda provider, _: setattr(provider, "only_userinfo", True),
    "keycloak": lambda provider, person: provider.person(person, groups=["/staff"]),
    "authentik": lambda provider, _: provider.issuer.endswith("/") or pytest.fail("no slash"),
    "dex": lambda provider, _: setattr(provider, "groups_need_scope", True),
}


@slow
@pytest.mark.parametrize(
    ("provider", "kind"),
    [("/application/o/atoll/" if kind == "authentik" else "", kind) for kind in DIFFERENCES],
    indirect=["provider"],
)
def test_providers_differ(browser: Browser, site: SsoLogin, provider: Provider, kind: str) -> None:
    DIFFERENCES[kind](provider, site.person)
    with site.page(browser) as page:
        site.sign_in(page)
        arrived(page, site)


@slow
def test_the_table_gives_tenant_and_policy_and_operators_are_told_so(
    browser: Browser, site: SsoLogin, provider: Provider
) -> None:
    """Goal: also an address with odd characters survives the way through the provider."""
    content = site.content
    content.account("ann")
    content.account("olga", "operator")
    content.drive("team")
    content.put("team", "50% ä&b?#/plan.txt", b"words")
    site.use(provider.settings(), tenant=content.name("ann"), policies=["readonly"])
    with site.page(browser, f"{content.drives['team']}/50%25%20%C3%A4%26b%3F%23/") as page:
        site.sign_in(page, "Deny")
        until(page, "did not sign you in")
        site.sign_in(page)
        until(page, "plan.txt")
    with site.page(browser, "~control/people") as page:
        submit_sign_in(page, content.name("olga"))
        page.get_by_label("Find by name").fill(site.person)
        until(page, "1 user", ".more-rows")
        page.get_by_role("button", name=f"What to do with {site.person}").click()
        assert "password" not in until(page, "Quota", "[role=menu]")
        page.get_by_role("menuitem", name="Policies and groups").click()
        told = until(page, "come from its table", "dialog")
        assert "readonly" in told and "Change the table with atoll provider set" in told
