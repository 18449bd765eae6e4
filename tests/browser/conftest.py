"""Fixtures of the tests in a browser."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser

from tests.support.console.browser import assert_nothing_uncaught, browsers


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Not for the whole session: while Playwright runs, its thread can run no other event loop."""
    with browsers() as one:
        yield one


@pytest.fixture(autouse=True)
def nothing_uncaught() -> Iterator[None]:
    """Fail the test during which a page raised an error, even if its browser serves further tests."""
    yield
    assert_nothing_uncaught()
