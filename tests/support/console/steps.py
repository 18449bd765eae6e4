"""What people do in the page."""

import json
from pathlib import Path
from urllib.parse import quote

from playwright.sync_api import Page

from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.console.browser import load_rest, until

PASSWORD = "correct horse battery"


def register(page: Page, name: str) -> None:
    """Create an account, which gets its first drive."""
    until(page, "Sign in")
    page.get_by_role("button", name="Create an account").click()
    page.get_by_label("Name", exact=True).fill(name)
    page.get_by_label("Password").fill(PASSWORD)
    page.keyboard.press("Enter")
    until(page, "Drop files here")
    load_rest(page)


def submit_sign_in(page: Page, name: str) -> None:
    page.get_by_label("Name or e-mail").fill(name)
    page.get_by_label("Password", exact=True).fill(PASSWORD)
    page.keyboard.press("Enter")


def enter(page: Page, name: str) -> None:
    """Sign in and wait for the control room."""
    until(page, "Sign in")
    submit_sign_in(page, name)
    until(page, "May another peer fail?")


def upload(page: Page, *files: Path) -> None:
    """Choose files in the dialog of the button Upload."""
    page.get_by_role("button", name="Upload", exact=True).first.click()
    with page.expect_file_chooser() as chooser:
        page.get_by_role("menuitem", name="Upload files").click()
    chooser.value.set_files([str(file) for file in files])


def choose(page: Page, name: str) -> None:
    """Select a file."""
    page.locator("virtual-list").get_by_text(name).click()


class Owner:
    """A user who is signed in to the page, and also sends requests without it."""

    def __init__(self, world: ClusterWorld, page: Page, name: str) -> None:
        register(page, name)
        self.world = world
        self.name = name
        login = json.dumps({"user": name, "password": PASSWORD}).encode()
        token = world.call("POST", "/v1/auth/login", login, authorised=False).json["token"]
        self._headers = {"Authorization": f"Bearer {token}"}
        self.drive = self.call("GET", "/v1/buckets").json["buckets"][0]["name"]

    def call(self, method: str, path: str, body: bytes | None = None, **headers: str) -> Answer:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        path = path.replace("<drive>", getattr(self, "drive", ""))
        return self.world.call(method, path, body, self._headers | named, peer=1, authorised=False)

    def store(self, *keys: str, body: bytes = b"x", **headers: str) -> None:
        """Store files in the user's first drive."""
        for key in keys:
            path = f"/v1/buckets/<drive>/objects/{quote(key, safe='')}"
            assert self.call("PUT", path, body, **headers).status == 200
