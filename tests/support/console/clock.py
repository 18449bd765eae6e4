"""A page whose time passes only when the test says so."""

from datetime import datetime, timedelta

from playwright.sync_api import Page

from tests.support.console.browser import load_rest
from tests.support.waiting import wait_until

_WATCH = """window.asked = [];
window.pending = 0;
const reader = ReadableStreamDefaultReader.prototype;
for (const [owner, name] of [[window, "fetch"], [Response.prototype, "json"], [reader, "read"]]) {
  const real = owner[name];
  owner[name] = function (...given) {
    if (name === "fetch") asked.push(String(given[0]));
    pending += 1;
    return real.apply(this, given).finally(() => pending -= 1);
  };
}"""


class PageClock:
    """Opens the folder at `address`, and stops the clock."""

    def __init__(self, page: Page, address: str) -> None:
        self._page = page
        page.add_init_script(_WATCH)
        now = datetime.now()
        page.clock.install(time=now - timedelta(hours=1))
        page.clock.pause_at(now)
        page.evaluate("address => history.replaceState(null, '', address)", f"#/{address}")
        page.reload()
        page.locator("virtual-list").wait_for()
        load_rest(page)
        self.advance(2)

    def advance(self, seconds: int, step_s: int = 2) -> list[str]:
        """Return the URLs that the page fetched meanwhile. Requests take no time, so none times out."""
        self.settle()
        for _ in range(0, seconds, step_s):
            self._page.clock.fast_forward(step_s * 1000)
            self._wait()
        return self.settle()

    def settle(self) -> list[str]:
        """Wait for all answers. Return the URLs that were fetched since the last call."""
        self._wait()
        return list(self._page.evaluate("asked.splice(0)"))

    def _wait(self) -> None:
        wait_until(lambda: not self._page.evaluate("pending"), "the page has its answers")
