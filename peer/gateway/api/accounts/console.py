"""Serves the web UI: its static files, its session, and signed download URLs.

The session's token is in a cookie that scripts cannot read, and that only POST /v1/console accepts. There the
page gets a pass (`peer.identity.accounts.passes`), which it sends with every other request, also to other peers. No other
route accepts the cookie, so pages of other sites cannot use it.
"""

import asyncio
from contextlib import suppress
from typing import Annotated, Final
from urllib.parse import quote

from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType, field

from atoll import __version__
from atoll.errors import AtollError, Denied, NotFound
from peer.base.shapes import about
from peer.gateway.api.accounts.auth import Me, me
from peer.gateway.api.arguments import decode
from peer.gateway.api.browsers import is_own_page
from peer.gateway.api.context import Call, endpoints_for
from peer.gateway.api.data.archives import ARCHIVES, get_signed_archive
from peer.gateway.api.data.objects import get_object
from peer.gateway.api.declare import Later, as_json, route
from peer.gateway.console.headers import STORED, by_https, for_other_page, page_headers, preflight
from peer.gateway.console.linkpage import TEXT, kind_of
from peer.gateway.console.pages import ASSETS, File, pages
from peer.gateway.console.previews.kinds import Size, type_of
from peer.gateway.http.dispositions import disposition_of
from peer.gateway.http.headers import cookie_of
from peer.gateway.http.urls import decode_name, decode_segment
from peer.identity.access.actions import Action
from peer.identity.accounts.passes import PASS_S, PREFIX, SIGNED_S, VIEWS
from peer.identity.accounts.principal import Principal
from peer.objects.names import check_key

PAGES: Final = frozenset({"/", "/admin"})
FAVICON: Final = "/favicon.ico"
"""Browsers request it when they display a file directly."""
CACHE_FOREVER: Final = "public, max-age=31536000, immutable"
SIGNED: Final = "signed"
"""The query parameter that holds a URL's signature."""
MAX_SIGNED_OBJECTS: Final = 1000
LOOKUP_TIMEOUT_S: Final = 1.0


# --- static files


async def serve_page(call: Call, path: str) -> web.StreamResponse:
    """Serve a static file of the web UI. Raises NotFound, and Denied (405) for methods other than GET and HEAD."""
    if call.method not in ("GET", "HEAD"):
        raise Denied("the page can only be read; use GET, or for WebDAV add /dav/ to the address", status=405)
    if path in PAGES:
        return _file_response(
            call, pages().front, page_headers(call.context.endpoints.origins) | {"Cache-Control": "no-cache"}
        )
    call.operation = "console"
    if path == FAVICON:
        return _file_response(call, pages().icon, {"Cache-Control": "public, max-age=86400"})
    asset = pages().assets.get(path)
    if asset is None:
        raise NotFound("there is no such file; load the page again", code="NoSuchPath")
    return _file_response(call, asset, {"Cache-Control": CACHE_FOREVER, "X-Content-Type-Options": "nosniff"})


def is_page(path: str) -> bool:
    """Whether the path is reserved for the web UI's files. The file need not exist."""
    return path in PAGES or path == FAVICON or path.startswith(ASSETS)


def _file_response(call: Call, file: File, headers: dict[str, str]) -> web.Response:
    """Modifies `headers` in place."""
    accepts_gzip = "gzip" in call.request.headers.get("Accept-Encoding", "")
    headers |= {"Content-Type": file.type, "Vary": "Accept-Encoding"}
    if accepts_gzip:
        headers["Content-Encoding"] = "gzip"
    return web.Response(body=file.packed if accepts_gzip else file.content, headers=headers)


# --- CORS


def check_origin(call: Call) -> web.Response | None:
    """Handle CORS: if the request's Origin is the API of a member, set `call.extra_headers` so that its page may read
    the answer. Return the answer to a preflight from such an origin, else None. No request is refused here."""
    origin = call.request.headers.get("Origin")
    if origin is None or origin not in call.context.endpoints.origins:
        return None
    call.extra_headers |= for_other_page(origin)
    if call.method == "OPTIONS" and "Access-Control-Request-Method" in call.request.headers:
        call.extra_headers |= preflight(
            origin, call.request.headers.get("Access-Control-Request-Headers", "")
        )
        return web.Response(status=204)
    return None


# --- the session


def _cookie(call: Call) -> tuple[str, str]:
    """Return the name and path of this cluster's session cookie.

    The prefix __Host- keeps a website on a sibling domain from planting its own session. Browsers accept
    it only over TLS, and only for the path /.
    """
    epoch = call.context.replica.epoch
    name = f"atoll-{epoch.cluster_id[:8]}"
    return (f"__Host-{name}", "/") if over_tls(call) else (name, "/v1/console")


class ConsoleMember(Struct):
    id: Annotated[str, about(pattern="^[0-9a-f]{16}$")]
    name: str
    url: str
    s3_url: str
    alive: bool


class Button(Struct):
    """A provider through which people sign in (beginSso)."""

    name: str
    label: str


class Console(Struct):
    """What the web UI needs to know about the session and the cluster."""

    version: str
    cluster: str
    members: list[ConsoleMember]
    chunk_bytes: int
    registration: str
    domains: list[str]
    """The domains that the e-mail address of a new account may have. An empty list allows all."""
    mails: bool
    """Whether this peer can send mails."""
    providers: list[Button]
    user: Me | None = None
    pass_: str | None = field(default=None, name="pass")
    """A short-lived token that the web UI sends as its credentials; null without a valid session."""
    pass_for_s: int = PASS_S
    encrypts: bool | UnsetType = UNSET
    """Whether this peer has a master key, without which no bucket can be encrypted. Only for users who have signed in."""
    view: str | UnsetType = UNSET
    """A token for operators and viewers, to be sent as x-atoll-view beside their credentials. With it, /v1/cluster and
    /v1/events answer even while no majority of the peers can confirm the session. The token lasts as long as `pass`."""
    needs_operator: bool | UnsetType = UNSET
    """Present while there is no operator, and nobody else who signs in."""


class Visit(Struct):
    leave: str | None = None
    """Delete the cookie. The session does not end."""


@route("POST /v1/console", "console", Action.Anybody, returns=Console, errors=[401, 403])
async def enter_console(call: Call, body: Visit) -> web.StreamResponse:
    """Get what the web UI needs: who has signed in, a pass that lasts a few minutes, and the addresses of the peers.

    Send a session's token or a pass in the Authorization header. A token is then stored in a cookie. Without that header
    the cookie is used, if a page of this cluster sends it. An invalid header is refused, and an invalid cookie is deleted.
    """
    request, accounts = call.request, call.context.accounts
    header = request.headers.get("Authorization")
    value = (header or "").partition(" ")[2]
    cookie, path = _cookie(call)
    token = cookie_of(request.headers, cookie)
    if header is None and not is_own_page(call):
        token = ""
    is_leaving = body.leave is not None
    principal: Principal | None = None
    try:
        if header is not None:
            if value.startswith(PREFIX):
                principal = await accounts.credentials.of_pass(value, renews=True)
            else:
                principal = await accounts.credentials.check(header)
        elif token:
            principal = await accounts.credentials.of_token(token)
    except Denied:
        if header is not None:
            raise
    answer = Console(
        version=__version__,
        cluster=call.context.replica.epoch.cluster_id,
        members=[ConsoleMember(*endpoint) for endpoint in endpoints_for(call)],
        chunk_bytes=call.context.replica.epoch.chunk_bytes,
        registration=accounts.registration.mode,
        domains=sorted(accounts.registration.domains),
        mails=accounts.outbox.can_mail,
        providers=await _buttons(call),
    )
    if principal is not None and principal.session and not is_leaving:
        call.act_for(principal)
        answer.user, answer.pass_ = await me(call), accounts.passes.issue(principal)
        permit = await call.need(Action.Authenticated)
        answer.encrypts = bool(permit.objects.keys.masters.fingerprints)
        if principal.sees_cluster:
            answer.view = accounts.passes.issue(principal, VIEWS)
    elif principal is None and await _needs_operator(call):
        answer.needs_operator = True
    response = as_json(answer, headers={"Cache-Control": "no-store"})
    if is_leaving or (token and principal is None):
        response.del_cookie(cookie, path=path, secure=over_tls(call))
    elif header is not None and principal is not None and principal.session and not value.startswith(PREFIX):
        set_session_cookie(call, response, value)
    return response


def set_session_cookie(call: Call, response: web.Response, token: str) -> None:
    cookie, path = _cookie(call)
    response.set_cookie(
        cookie, token, path=path, httponly=True, samesite="Strict", secure=over_tls(call),
        max_age=int(call.context.accounts.sessions.lifetime_s),
    )  # fmt: skip


async def _buttons(call: Call) -> list[Button]:
    """The page must load without a majority too, so this falls back to the providers that were read last."""
    providers = call.context.accounts.providers
    with suppress(AtollError, TimeoutError):
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            await providers.cached()
    return [Button(provider.name, provider.label) for provider in providers.last if provider.label]


async def _needs_operator(call: Call) -> bool:
    with suppress(AtollError, TimeoutError):
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            return bool(await call.context.accounts.needs_first.get(b""))
    return False


def over_tls(call: Call) -> bool:
    """Whether the browser uses TLS, to this peer or a proxy. Behind an untrusted proxy, Origin or the public URL decides."""
    origin = call.request.headers.get("Origin")
    return call.request.secure or by_https(origin, call.context.accounts.public_url)


# --- signed URLs


async def serve_signed(call: Call, path: str) -> web.StreamResponse:
    """Verify a signed URL, and send its object or archive as the signer. Only types without scripts are displayed."""
    signature, save = call.query.pop(SIGNED), call.query.pop("save", "")
    if path.startswith(ARCHIVES):
        return await get_signed_archive(call, path, signature)
    name, _, rest = path.removeprefix("/v1/buckets/").partition("/objects/")
    key = decode_segment(rest) or call.query.pop("key", "").encode()
    address = _address(path if rest else path + _encode_key(key), call.query.get("version"))
    call.act_for(await call.context.accounts.credentials.of_pass(signature, address))
    call.operation = "head_object" if call.method == "HEAD" else "get_object"
    bucket, version = decode_name(name), call.query.get("version")
    call.permit = await call.need(Action.GetObject, bucket, key, version)
    call.only("version", "preview")
    if "preview" in call.query:
        size = decode(call.query["preview"], Size, "the query", "preview")
        return await get_object(call, bucket, key, version=version, preview=size)
    found = await call.objects.find(bucket, key, inline=False, version=version)
    stored_type = found.head.content_type
    kind = type_of(key.decode("utf-8", "replace"), stored_type)
    # Any other text could be a page with scripts. Browsers save what they are not told to show.
    is_inline = not save and (kind == "text/plain" or kind_of(kind) not in (TEXT, ""))
    disposition = disposition_of(key).replace("inline", "inline" if is_inline else "attachment", 1)
    call.extra_headers |= STORED | {
        "Content-Disposition": disposition or "attachment",
        "Cache-Control": "no-store" if found.head.key_number else "private, no-cache",
    }
    if is_inline and not stored_type.lower().startswith(kind):
        call.extra_headers["Content-Type"] = kind
    return await get_object(call, bucket, key, version=version)


class ObjectToSign(Struct):
    key: str
    version: str | None = None


class ObjectsToSign(Struct):
    bucket: str
    objects: Annotated[list[ObjectToSign], Meta(min_length=1, max_length=MAX_SIGNED_OBJECTS)]


class SignedAddresses(Struct):
    """A signed path for each object, in the order of the request. The peer has not checked that the objects exist."""

    paths: list[str]
    for_s: int


@route("POST /v1/sign", "console", Action.Authenticated, max_body_bytes=4 << 20, secret=True)
async def sign_addresses(call: Call, body: Later[ObjectsToSign]) -> SignedAddresses:
    """Get addresses that open objects without credentials, for downloads and media players. The addresses end with the
    session."""
    if not call.principal.session:
        raise Denied("signed addresses end with the session that made them; sign in, or make a share link")
    request = await body()
    paths = []
    for entry in request.objects:
        key = check_key(entry.key.encode())
        address = _address(f"/v1/buckets/{request.bucket}/objects/{_encode_key(key)}", entry.version)
        signature = call.context.accounts.passes.issue(call.principal, address)
        paths.append(f"{address}{'&' if '?' in address else '?'}{SIGNED}={signature}")
    return SignedAddresses(paths, SIGNED_S)


def _address(path: str, version: str | None) -> str:
    """The text that is signed for an object."""
    return f"{path}{'&' if '?' in path else '?'}version={quote(version, safe='')}" if version else path


def _encode_key(key: bytes) -> str:
    """Browsers resolve `.` and `..` in a path however they are encoded, so these keys go into the query."""
    return f"?key={key.decode()}" if key in (b".", b"..") else quote(key, safe="")
