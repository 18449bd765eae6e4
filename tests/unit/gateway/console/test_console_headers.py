"""Whether the console's cookies are restricted to https."""

import pytest

from peer.gateway.console.headers import by_https


@pytest.mark.parametrize(
    ("origin", "public_url", "wanted"),
    [
        ("https://files.test", "http://10.0.0.1:7401", True),
        ("http://10.0.0.1:7401", "https://files.test", False),
        ("null", "https://files.test", True),
        (None, "https://files.test", True),
        ("null", "http://10.0.0.1:7401", False),
    ],
)
def test_cookies_are_secure_only_if_the_browser_came_by_https_also_through_a_proxy(
    origin: str | None, public_url: str, wanted: bool
) -> None:
    """Goal: cookies are marked Secure if the browser came by https, also through a proxy, and not otherwise."""
    assert by_https(origin, public_url) is wanted
