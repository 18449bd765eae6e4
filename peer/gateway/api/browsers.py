"""Detects browsers, and whether a request comes from this cluster's pages or from another site.

BASIC-1  A browser is never challenged for an access key. It would keep the key, and add it to requests that other sites
    cause. In case a browser has a key anyway, the JSON API refuses Basic from other sites.
"""

from atoll.errors import Denied
from peer.gateway.api.context import Call


def is_browser(call: Call) -> bool:
    """Browsers send Origin with every method but GET and HEAD. So the User-Agent matters only for these two, and apps
    that imitate a browser's are still challenged at their first OPTIONS or PROPFIND. Sec-Fetch-Dest is not enough,
    because browsers omit it over plain HTTP."""
    headers = call.request.headers
    if "Origin" in headers:
        return True
    return call.method in ("GET", "HEAD") and (
        "Sec-Fetch-Dest" in headers
        or "Upgrade-Insecure-Requests" in headers
        or "Gecko" in headers.get("User-Agent", "")
    )


def is_own_page(call: Call) -> bool:
    """Whether the Origin is a member's API, or matches the Host. Other sites can cause a cookie to be sent (CONSOLE-3)."""
    origin = call.request.headers.get("Origin")
    host = call.request.headers.get("Host", "")
    return origin is not None and (
        origin in call.context.endpoints.origins or origin.partition("://")[2] == host
    )


def refuse_foreign_basic(call: Call) -> None:
    """Over plain HTTP, a browser's GET does not show which site caused it, so it counts as cross-site."""
    headers = call.request.headers
    if headers.get("Authorization", "")[:5].lower() != "basic" or not is_browser(call):
        return
    if not is_own_page(call) and headers.get("Sec-Fetch-Site") not in ("same-origin", "none"):
        raise Denied(
            "Basic is not accepted from pages of other sites; send Authorization: Bearer ACCESS:SECRET"
        )
