"""Errors that no script of the page catches."""

from __future__ import annotations

import pytest
from playwright.sync_api import Browser

from tests.support.console.browser import assert_nothing_uncaught, page_without_peer


@pytest.mark.parametrize("script", ["throw new Error('boom')", "Promise.reject(new Error('boom'))"])
def test_an_error_on_any_page_fails_its_test(browser: Browser, script: str) -> None:
    with page_without_peer(browser) as page, page.expect_event("pageerror"):
        page.evaluate(f"setTimeout(() => {{ {script} }})")
    with pytest.raises(AssertionError, match="boom"):
        assert_nothing_uncaught()
