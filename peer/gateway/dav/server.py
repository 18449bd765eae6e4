"""Answers requests under /dav/: signs the device in, and passes the request to the handler of its method."""

from collections.abc import Awaitable, Callable
from typing import Final
from urllib.parse import unquote_to_bytes

from aiohttp import web

from atoll.errors import AtollError
from peer.gateway.api.browsers import is_browser
from peer.gateway.api.context import Call
from peer.gateway.api.errors import error_fields, member_names
from peer.gateway.console.headers import STORED
from peer.gateway.dav import failures, locks, quirks, tree
from peer.gateway.dav.documents import DAV, document, element, escaped
from peer.gateway.dav.files import get, put
from peer.gateway.dav.mount import ROOT
from peer.gateway.dav.patches import proppatch
from peer.gateway.dav.places import Place, resolve
from peer.gateway.dav.properties import propfind
from peer.gateway.dav.signin import sender
from peer.gateway.http.context import SlowBody
from peer.gateway.http.errors import MethodNotAllowed, error_headers

HANDLERS: Final[dict[str, Callable[[Call, Place], Awaitable[web.StreamResponse]]]] = {
    "GET": get,
    "HEAD": get,
    "PUT": put,
    "PROPFIND": propfind,
    "PROPPATCH": proppatch,
    "MKCOL": tree.mkcol,
    "DELETE": tree.delete,
    "COPY": tree.copy_or_move,
    "MOVE": tree.copy_or_move,
    "LOCK": locks.lock,
    "UNLOCK": locks.unlock,
}
METHODS: Final = ("OPTIONS", *HANDLERS)
HEADERS: Final = STORED | {"Cross-Origin-Resource-Policy": "same-origin"}
"""Of every answer (CONSOLE-2)."""


async def answer(call: Call, path: str) -> web.StreamResponse:
    """`path` is as it was sent."""
    call.extra_headers |= HEADERS
    if call.method not in METHODS:
        raise MethodNotAllowed(call.method, METHODS)
    call.operation = f"dav_{call.method.lower()}"
    bucket, _, key = path[len(ROOT) :].partition("/")
    call.subject = bucket, unquote_to_bytes(key.encode(errors="replace")), None  # for the log of a refusal
    try:
        async with failures.noted(call):
            return await _handle(call, path)
    except AtollError, ConnectionError, SlowBody:
        raise
    except Exception as error:
        if not quirks.MISREADS_ERRORS.applies(call):
            raise
        raise call.context.replica.env.failed(
            "a WebDAV request", error
        ) from error  # so that `render` sees it


async def _handle(call: Call, path: str) -> web.StreamResponse:
    call.act_for(await sender(call))
    if call.method == "OPTIONS":
        return options(call)
    place = await resolve(call, path)
    call.subject = place.bucket, place.name, None
    return await HANDLERS[call.method](call, place)


def options(call: Call) -> web.Response:
    """The same for every path. Windows asks at `/` too, without credentials."""
    call.operation = "dav_options"
    return web.Response(headers={"DAV": "1, 2", "MS-Author-Via": "DAV", "Allow": ", ".join(METHODS)})


def render(call: Call, error: AtollError) -> web.Response:
    """The answer for an error. A code in lower case names a precondition of RFC 4918."""
    message = error_fields(error, member_names(call.context.replica))["message"]
    # Clients show 507 as a full disk, and S3's 403 for quotas as a lack of rights.
    status = 507 if error.code == "QuotaExceeded" else error.status
    reads_as_missing = status in (409, 410) or (status >= 500 and status != 507)
    if reads_as_missing and error.code != "NoSuchFolder" and quirks.MISREADS_ERRORS.applies(call):
        status = 423
    headers = error_headers(error)
    if is_browser(call):
        return web.Response(status=status, text=message, headers=headers)
    precondition = element(DAV + error.code) if error.code.islower() else ""
    details = element("{urn:atoll}code", error.code) + element("{urn:atoll}message", escaped(message))
    return document("error", precondition + details, status, headers)
