"""Signs a device in: Basic, with an access key as name and its secret as password."""

import asyncio
import base64
from contextlib import suppress
from typing import Final

from atoll.errors import Denied, Invalid
from peer.gateway.api.browsers import is_browser
from peer.gateway.api.context import Call
from peer.gateway.http.bodies import Body
from peer.identity.accounts.principal import ROOT, Principal

CHALLENGE: Final = 'Basic realm="Atoll: access key and secret", charset="UTF-8"'
DISCARD_S: Final = 60.0
_HOW: Final = "the name and password from New key on Atoll's web page, not those of your account"


async def sender(call: Call) -> Principal:
    """The holder of the request's access key. Cookies, sessions and Bearer do not count. Raises Denied: 401, on which
    a device asks its user again, but 403 for a browser (BASIC-1)."""
    access_key, secret = _basic(call.request.headers.get("Authorization", ""))
    why = f"sign in with {_HOW}"
    if access_key:
        try:
            principal = await call.context.accounts.credentials.check(f"Bearer {access_key}:{secret}")
        except Denied:
            why = f"this access key is wrong, revoked or expired, or its user cannot sign in; use {_HOW}"
        else:
            if principal is ROOT:
                call.claimed_key = access_key
            return principal
    if is_browser(call):
        raise Denied(
            f"this WebDAV address is not for browsers; open it in a file manager or app, with {_HOW}"
        )
    await _discard_body(call)
    call.extra_headers["WWW-Authenticate"] = CHALLENGE
    raise Denied(why, code="InvalidCredentials" if access_key else "Unauthorized", status=401)


def _basic(header: str) -> tuple[str, str]:
    """Name and password, without the domain that Windows puts before a name; empty unless the header is valid Basic."""
    scheme, _, encoded = header.partition(" ")
    if scheme.lower() == "basic":
        with suppress(ValueError):
            name, password = (
                base64.b64decode(encoded.strip(), validate=True).decode(errors="replace").split(":", 1)
            )
            return name.rpartition("\\")[2].strip(), password
    return "", ""


async def _discard_body(call: Call) -> None:
    """Windows sends all of a body before it reads the challenge, and gives up if the connection closes earlier."""
    if "Expect" not in call.request.headers:
        with (
            Body(call.request, call.context.transfers, collects_bytes=0) as body,
            suppress(Invalid, TimeoutError),
        ):
            async with asyncio.timeout(DISCARD_S):
                while await body.read():
                    pass
