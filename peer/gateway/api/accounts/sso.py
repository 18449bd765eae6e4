"""/v1/auth/sso: the two steps of a browser that signs in through a provider. Each answers with a redirect: to the provider,
to `--public-url`, or to the page at the same address."""

import re
import secrets
from typing import Annotated, Final
from urllib.parse import quote, urlencode

from aiohttp import web

from atoll.errors import Denied
from peer.base.shapes import about
from peer.gateway.api.accounts.console import set_session_cookie
from peer.gateway.api.context import Call, endpoints_for, reached_url
from peer.gateway.api.declare import Answer, Header, route
from peer.gateway.http.headers import cookie_of
from peer.identity.access.actions import Action
from peer.identity.oidc.flow import COMMAND, SIGN_IN_S, Again, Failed

BEGIN: Final = "/v1/auth/sso"
CALLBACK: Final = f"{BEGIN}/callback"
MAX_FRAGMENT_LENGTH: Final = 1000
_BROWSER_ID: Final = re.compile(r"[A-Za-z0-9_-]{43}")
_REDIRECT: Final = [
    Answer(
        303,
        "A redirect to the next step of the sign-in. A failure leads to /#/~sso/REASON.",
        [Header("Location", "The address of the next step.")],
        {},
    )
]


def redirect_urls(call: Call) -> list[str]:
    """The URLs to which providers may have to redirect. Without `--public-url`, that is wherever the browser began."""
    others = [] if call.context.has_public_url else [endpoint.url for endpoint in endpoints_for(call)]
    return [url + CALLBACK for url in dict.fromkeys([_base_url(call), *others])]


def _base_url(call: Call) -> str:
    """The Host header can be trusted here: it is the browser's own, and the provider accepts only registered URLs."""
    return call.context.accounts.public_url if call.context.has_public_url else reached_url(call)


def _cookie(call: Call) -> tuple[str, bool]:
    """Return the cookie's name, and whether it needs TLS. The prefix __Host- keeps sibling domains from setting it."""
    secure = _base_url(call).startswith("https:")
    return f"{'__Host-' if secure else ''}atoll-sso", secure


def _browser_id(call: Call) -> str:
    value = cookie_of(call.request.headers, _cookie(call)[0])
    return value if _BROWSER_ID.fullmatch(value) else ""


@route(f"GET {BEGIN}", "sign_in", Action.Anybody, answers=_REDIRECT, returns=None)
async def begin_sso(
    call: Call,
    *,
    provider: Annotated[str, about("The name of the provider.")],
    to: Annotated[
        str, about("Where in the web UI the sign-in ends: the part of the address that follows the `#`.")
    ] = "",
    moved: Annotated[bool, about("Set by a peer that has sent the browser to the public URL.")] = False,
) -> web.StreamResponse:
    """Begin to sign in through a provider. For browsers.

    If `to` is ~command/PORT/CHALLENGE, the browser ends at http://127.0.0.1:PORT/ with `code` or `error` in the query. Send
    that one-time code to useLink, with the verifier whose SHA-256 in hex is CHALLENGE.
    """
    base_url = _base_url(call)
    to = quote(to.removeprefix("#").removeprefix("/"), safe="/%~?=&:@+,;!$'()*", errors="replace")
    to = to if len(to) <= MAX_FRAGMENT_LENGTH else ""
    if not moved and base_url.partition("://")[2] != reached_url(call).partition("://")[2]:
        # The cookie has to be set for the host to which the browser comes back.
        return _redirect(
            f"{base_url}{BEGIN}?{urlencode({'provider': provider, 'to': f'/{to}', 'moved': 'true'})}"
        )
    browser_id = _browser_id(call) or secrets.token_urlsafe(32)  # reused, so that several tabs can sign in
    try:
        response = _redirect(
            await call.context.oidc.flow.begin(provider, base_url + CALLBACK, to, browser_id, call.origin)
        )
    except Failed as failed:
        return _failure_redirect(call, failed)
    name, secure = _cookie(call)
    response.set_cookie(name, browser_id, httponly=True, samesite="Lax", secure=secure, max_age=2 * SIGN_IN_S)
    return response


@route(f"GET {CALLBACK}", "sign_in", Action.Anybody, answers=_REDIRECT, returns=None, any_query=True)
async def finish_sso(call: Call) -> web.StreamResponse:
    """Complete a sign-in through a provider, which sends the browser here.

    Any peer can answer. The web UI then finds the session in its cookie.
    """
    try:
        token, to = await call.context.oidc.flow.finish(call.query, _browser_id(call), call.origin)
    except Failed as failed:
        return _failure_redirect(call, failed)
    except Again as again:
        return _redirect(again.url)
    if command := COMMAND.fullmatch(to):
        return _redirect(f"http://127.0.0.1:{command['port']}/?code={token}")
    response = _redirect(f"/#/{to}")
    set_session_cookie(call, response, token)
    return response


def _failure_redirect(call: Call, failed: Failed) -> web.Response:
    call.error = Denied("single sign-on has failed; the audit log says why", code=failed.reason)
    if command := COMMAND.fullmatch(failed.to):
        return _redirect(f"http://127.0.0.1:{command['port']}/?error={failed.reason}")
    place = f"/{quote('/' + failed.to, safe='')}" if failed.to else ""
    return _redirect(f"/#/~sso/{failed.reason}{place}")


def _redirect(url: str) -> web.Response:
    headers = {"Location": url, "Cache-Control": "no-store", "Referrer-Policy": "no-referrer"}
    return web.Response(status=303, headers=headers)
