"""Security headers: what browsers may do with the page, and with what users stored. Other answers with objects have
`peer.gateway.http.headers.UNTRUSTED`.

CONSOLE-1  The page runs only its own scripts, and connects only to members of the cluster.
CONSOLE-2  What users stored never runs scripts at the origin of the page: it is sandboxed, whatever type it claims to
    have.
CONSOLE-3  Only pages of members can send requests with credentials of this cluster. The cookie of a session is enough
    only to ask for a pass (`peer.gateway.api.accounts.console`).
"""

from collections.abc import Iterable
from typing import Final

STORED: Final = {
    "Content-Security-Policy": "sandbox; default-src 'none'; style-src 'unsafe-inline'; media-src 'self'; img-src 'self'",
    "X-Content-Type-Options": "nosniff",
}
"""For what users stored, if a browser loads it by its address."""
SECRET: Final = {
    "Cache-Control": "private, no-cache",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Robots-Tag": "noindex",
}
"""For answers at an address that is a secret itself, such as that of a share link."""
PAGE: Final = {
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Permissions-Policy": "camera=(), microphone=(), geolocation=()",
}
EXPOSED_HEADERS: Final = (
    "date, etag, retry-after, x-atoll-version, x-atoll-picture, x-request-id, content-range"
)


def page_headers(members: Iterable[str]) -> dict[str, str]:
    """The security headers of the console's page. `members`: the origins of all peers, to which it may connect."""
    others = " ".join(["'self'", *members])
    policy = (
        "default-src 'none'; script-src 'self'; style-src 'self'; worker-src 'self'; font-src 'self'; manifest-src 'self';"
        f" connect-src {others}; img-src {others} blob:; media-src {others}; frame-src {others} blob:; form-action {others};"
        " base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types atoll"
    )
    return {**PAGE, "Content-Security-Policy": policy}


def by_https(origin: str | None, public_url: str) -> bool:
    """Whether a browser that sent this `Origin` uses https, perhaps to a proxy. Then its cookies are `Secure`. If the
    request does not tell its origin, the public URL decides."""
    return (public_url if origin in (None, "null") else origin or "").startswith("https:")


def link_headers(style_hash: str, script_hashes: Iterable[str] = ()) -> dict[str, str]:
    """The headers of the page that a share link opens. They allow only the inline style and scripts with these hashes.
    Browsers must revalidate the page, because the link may be revoked. They must not send its secret address to other
    origins."""
    scripts = " ".join(f"'sha256-{one}'" for one in script_hashes) or "'none'"
    policy = (
        f"default-src 'none'; style-src 'sha256-{style_hash}'; img-src 'self' data:; media-src 'self';"
        f" script-src {scripts}; connect-src 'self';"
        " frame-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    )
    # With `no-referrer`, a browser would also hide the origin of the form with the password (`by_https`).
    own = {"Referrer-Policy": "same-origin", "Content-Type": "text/html; charset=utf-8"}
    return {**SECRET, "Content-Security-Policy": policy, **own}


def for_other_page(origin: str) -> dict[str, str]:
    """The CORS headers that let the page at `origin` read an answer. The caller checks that it is a member's."""
    return {
        "Access-Control-Allow-Origin": origin,
        "Access-Control-Expose-Headers": EXPOSED_HEADERS,
        "Vary": "Origin",
    }


def preflight(origin: str, headers: str) -> dict[str, str]:
    """The headers of an answer to a CORS preflight: they let the page at `origin` send `headers`, a list of names with
    commas. Neither argument is checked here."""
    return {
        **for_other_page(origin),
        "Access-Control-Allow-Headers": headers,
        "Access-Control-Allow-Methods": "GET, HEAD, POST, PUT, PATCH, DELETE",
        "Access-Control-Max-Age": "600",
    }
