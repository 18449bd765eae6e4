"""Errors that no script of the page catches."""

import pytest
from playwright.sync_api import Browser

from tests.support.cluster.world import ClusterWorld
from tests.support.console.browser import assert_nothing_uncaught, page_of, page_without_peer, until

FAILING_EFFECT = """async () => {
  const { src } = document.querySelector("script[type=module]");
  const { effect, signal } = await import(new URL("core/signal.js", src));
  const [number, seen] = [signal(0), []];
  effect(() => { if (number.value === 1) throw new Error("boom"); });
  effect(() => seen.push(number.value));
  for (const next of [1, 2]) {
    number.value = next;
    await new Promise((go) => setTimeout(go));
  }
  return seen;
}"""


@pytest.mark.parametrize("script", ["throw new Error('boom')", "Promise.reject(new Error('boom'))"])
def test_an_error_on_any_page_fails_its_test(browser: Browser, script: str) -> None:
    with page_without_peer(browser) as page, page.expect_event("pageerror"):
        page.evaluate(f"setTimeout(() => {{ {script} }})")
    with pytest.raises(AssertionError, match="boom"):
        assert_nothing_uncaught()


def test_an_error_in_one_effect_stops_no_other_and_is_shown(cluster: ClusterWorld, browser: Browser) -> None:
    with page_of(browser, cluster.api_url()) as page:
        until(page, "Sign in")
        assert page.evaluate(FAILING_EFFECT) == [0, 1, 2]
        until(page, "parts of it may be out of date", ".toasts")
        with pytest.raises(AssertionError, match="boom"):
            assert_nothing_uncaught()
