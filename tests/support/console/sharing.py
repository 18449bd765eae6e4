"""What people do in the page when they share files."""

import json
from typing import Any

from playwright.sync_api import Page

from tests.support.console.browser import load_rest, until
from tests.support.console.steps import Owner


def give(owner: Owner, **what: Any) -> str:
    made = owner.call("POST", "/v1/shares", json.dumps({"bucket": owner.drive, **what}).encode())
    assert made.status == 201, made.json
    return str(made.json["id"])


def show(page: Page, address: str, words: str) -> None:
    page.evaluate("address => history.replaceState(null, '', address)", f"#/{address}")
    page.reload()
    until(page, words)
    load_rest(page)


def press(page: Page, name: str) -> None:
    page.locator("dialog").last.get_by_role("button", name=name, exact=True).click()


def menu_of(page: Page, name: str) -> list[str]:
    page.get_by_label(f"More for {name}").dispatch_event("click")
    page.get_by_role("menuitem").first.wait_for()
    return [text.split("\n")[0] for text in page.get_by_role("menuitem").all_inner_texts()]


def act(page: Page, name: str, action: str) -> None:
    menu_of(page, name)
    page.get_by_role("menuitem", name=action).click()


def add(page: Page, name: str) -> None:
    page.get_by_label("User name or e-mail").fill(name)
    page.keyboard.press("Enter")
