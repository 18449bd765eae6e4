"""A real Chromium for tests of the console. Tests wait for text by reading the page repeatedly, as the page's policy forbids
injected scripts."""

import os
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from axe_playwright_python.base import AXE_SCRIPT, AxeResults
from playwright.sync_api import Browser, Page, Route, WebError, expect, sync_playwright

from tests import ROOT

PROGRAMS = ("chromium-headless-shell", "chromium", "chromium-browser")
"""The first is the same engine without the browser's own interface, which costs CPU time for each window."""
CHROMIUM = os.environ.get("CHROMIUM") or next(filter(None, map(shutil.which, PROGRAMS)), None)
PATIENCE_S = 120.0
expect.set_options(timeout=PATIENCE_S * 1000)
PLAIN_CHOOSER = "delete window.showOpenFilePicker"
"""Playwright can answer only the file dialogs of <input>."""
FRUGAL = ("--disable-gpu", "--disable-software-rasterizer", "--js-flags=--no-turbofan --no-maglev")
"""Pages live too briefly for V8's optimising compilers to pay."""
os.environ.setdefault("NODE_COMPILE_CACHE", str(Path(__file__).with_name("__pycache__")))  # for Playwright
_uncaught: list[str] = []


def _note(error: WebError) -> None:
    _uncaught.append(f"{error.page.url if error.page else ''}: {error.error.stack or error.error.message}")


def assert_nothing_uncaught() -> None:
    """Fail if a script on any page of any browser has raised an error since the last call."""
    errors = _uncaught.copy()
    _uncaught.clear()
    assert not errors, "uncaught errors:\n" + "\n".join(errors)


@contextmanager
def browsers(*more: str) -> Iterator[Browser]:
    """Yield a browser that is closed with the block, or skip the test. Fail if a script on any of its pages
    raises an error. `more`: further options of Chromium."""
    if not CHROMIUM:
        pytest.skip("chromium is not installed; `make test-deps` installs it")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=CHROMIUM, args=[*FRUGAL, *more])
        browser.on("context", lambda context: context.on("weberror", _note))
        try:
            yield browser
        finally:
            browser.close()
            assert_nothing_uncaught()  # also after a failure, which such an error often explains


@contextmanager
def page_of(
    browser: Browser,
    url: str,
    width: int = 1440,
    *,
    dark: bool = False,
    locale: str = "en-GB",
    zone: str | None = None,
) -> Iterator[Page]:
    """Yield a page with its own cookies. Fail if its security policy blocks anything."""
    context = browser.new_context(
        viewport={"width": width, "height": 900},
        color_scheme="dark" if dark else "light",
        locale=locale,
        timezone_id=zone,
        reduced_motion="reduce",
    )
    context.add_init_script(PLAIN_CHOOSER)
    page = context.new_page()
    page.set_default_timeout(PATIENCE_S * 1000)
    wrong: list[str] = []
    page.on(
        "console", lambda message: "Content Security Policy" in message.text and wrong.append(message.text)
    )
    page.goto(url)
    yield page
    context.close()
    assert not wrong, wrong


def page_without_peer(browser: Browser) -> Page:
    """An empty page that can import the modules of the web UI. Its requests to the API stay unanswered."""
    web = ROOT / "peer/gateway/console/web"

    def serve(route: Route) -> None:
        file = web / route.request.url.split("/", 3)[3]
        if file == web:
            route.fulfill(content_type="text/html", body="<!doctype html><body>")
        else:
            route.fulfill(path=file)

    page = browser.new_page()
    page.set_default_timeout(PATIENCE_S * 1000)
    page.add_init_script("window.fetch = () => new Promise(() => {})")
    page.route("**/*", serve)
    page.goto("http://localhost/")
    return page


def set_pdf_viewer(page: Page, *, enabled: bool) -> None:
    """Decide what the loaded page believes. Of Chromium's builds, the headless shell has no viewer."""
    page.evaluate(
        "value => void Object.defineProperty(navigator, 'pdfViewerEnabled', {value, configurable: true})",
        enabled,
    )


def until(page: Page, words: str, selector: str = "body", patience_s: float = PATIENCE_S) -> str:
    """Wait until the element contains these words; return its text."""
    began_s = time.monotonic()
    while words not in (text := page.inner_text(selector)):
        waited_s = time.monotonic() - began_s
        assert waited_s < patience_s, f"{words!r} is not on the screen: {text[:2000]}"
        time.sleep(min(max(waited_s / 10, 0.05), 0.25))
    return text


def load_rest(page: Page) -> None:
    """Wait until the drive has loaded the modules that its first view does not need. From then on the page does not depend
    on the peer that served it."""
    page.evaluate(
        """async () => {
          const { src } = document.querySelector("script[type=module]");
          await (await import(new URL("drive/later.js", src))).rest();
        }"""
    )


def violations(page: Page, *rules: str) -> str:
    """Report the problems of accessibility that axe finds; "" if there are none. `rules` limits the check to these."""
    if page.evaluate("typeof axe") == "undefined":
        page.evaluate(AXE_SCRIPT)
    wanted = {"reporter": "no-passes"} | ({"runOnly": list(rules)} if rules else {})
    found = AxeResults(page.evaluate("wanted => axe.run(wanted)", wanted))
    return f"{page.url}\n{found.generate_report()}" if found.violations_count else ""


def drop(page: Page, *paths: Path, on: str = "virtual-list") -> None:
    """Drop files and folders of this machine on an element, as a user would with the mouse."""
    box = page.locator(on).bounding_box()
    assert box is not None, f"{on} is not on the screen"
    at = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2}
    data = {"items": [], "files": [str(path) for path in paths], "dragOperationsMask": 1}
    session = page.context.new_cdp_session(page)
    for kind in ("dragEnter", "dragOver", "drop"):
        session.send("Input.dispatchDragEvent", {"type": kind, **at, "data": data})
    session.detach()
