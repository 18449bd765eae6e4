"""Opens the screens of `scenes.py` in a browser."""

import shutil
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import click
from playwright.sync_api import Browser, BrowserContext, Page

from tests.support.console.browser import PATIENCE_S, PLAIN_CHOOSER, until
from tests.support.screens.content import PASSWORD, Content
from tests.support.screens.scenes import Scene
from tests.support.waiting import wait_until

SMALLER = (("pngquant", "--force", "--ext", ".png", "256"), ("optipng", "-quiet", "-o5"))
"""Commands that make a PNG less than half as large. Both are packages of Debian."""


class SignedInBrowser:
    """A browser with windows of one size, in which the users of the screens have signed in."""

    def __init__(self, browser: Browser, url: str, content: Content, width: int, height: int) -> None:
        self._browser = browser
        self._url = url
        self._content = content
        self._size = {"width": width, "height": height}
        self._contexts: dict[str, BrowserContext] = {}

    def close(self) -> None:
        for context in self._contexts.values():
            context.close()

    def _context(self, who: str) -> BrowserContext:
        """The browser context of a user, who signs in at the first call. With "" nobody signs in."""
        if who not in self._contexts:
            small = self._size["width"] < 600
            context = self._browser.new_context(
                viewport=self._size, locale="en-GB", has_touch=small, reduced_motion="reduce"
            )  # type: ignore[arg-type]
            context.set_default_timeout(PATIENCE_S * 1000)
            context.add_init_script(PLAIN_CHOOSER)
            self._contexts[who] = context
            if who:
                page = context.new_page()
                page.goto(self._url)
                until(page, "Sign in")
                page.get_by_label("Name or e-mail").fill(self._content.name(who))
                page.get_by_label("Password").fill(PASSWORD)
                page.keyboard.press("Enter")
                until(page, "Sign out" if not small else "Drives")
                page.close()
        return self._contexts[who]

    def forget_files(self, who: str) -> None:
        """Empty the browser's cache. The user stays signed in."""
        page = self._context(who).new_page()
        self._context(who).new_cdp_session(page).send("Network.clearBrowserCache")
        page.close()

    @contextmanager
    def opened(self, scene: Scene, script: str = "") -> Iterator[Page]:
        """Open a new page and go to the screen. `script` runs in the page before its own scripts."""
        page = self._context(scene.who).new_page()
        if script:
            page.add_init_script(script)
        try:
            self._go(page, scene)
            yield page
        finally:
            page.close()

    def tour(self, scenes: Iterable[Scene], *, fresh: bool) -> Iterator[tuple[Scene, Page]]:
        """Go to one screen after the other. Unless `fresh`, a page also serves for the next screen, if it can be cleared of
        dialogs and of that screen's words."""
        with ExitStack() as stack:
            page, who = None, ""
            for scene in scenes:
                if page and who == scene.who and who and not fresh and self._clear(page, scene):
                    self._go(page, scene)
                else:
                    stack.close()
                    page, who = stack.enter_context(self.opened(scene)), scene.who
                yield scene, page

    def _clear(self, page: Page, scene: Scene) -> bool:
        page.keyboard.press("Escape")
        page.goto(f"{self._url}/#/~buckets/no-such-bucket")
        text = until(page, "There is no bucket")
        return scene.seen not in text and not page.locator("dialog[open], .viewer").count()

    def _go(self, page: Page, scene: Scene) -> None:
        place = scene.place.format(**self._content.drives)
        page.goto(self._url + (place if place.startswith("/") else f"/#/{place}"))
        until(page, scene.seen)
        scene.steps(page)
        settle(page)


def settle(page: Page) -> None:
    """Wait until everything on the page is loaded, also the pictures down to the screen's end."""
    busy = """Boolean(document.querySelector('[aria-busy]'))
        || [...document.images].some(one => !one.complete && one.getBoundingClientRect().top < innerHeight)"""
    wait_until(lambda: not page.evaluate(busy), "everything is loaded")


def shrink(file: Path) -> None:
    """Compress a PNG that is to be committed, and print its size."""
    for command in SMALLER:
        if shutil.which(command[0]):
            subprocess.run([*command, str(file)], check=True)
        else:
            click.echo(f"{command[0]} is not installed: the picture is larger than it could be", err=True)
    click.echo(f"{file}: {file.stat().st_size / 1000:.0f} KB", err=True)
