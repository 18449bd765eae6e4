"""Serves a bucket's website to browsers. `peer.gateway.http.sites` decides which requests are for a website.

SITE-3  A visitor is anonymous, whatever credentials the request has. Each object that decides an answer, even a
    redirect or an error, is read with a permit for an unsigned GetObject.
SITE-4  What a visitor or a key adds to a redirect is percent-encoded, and never changes its host.
"""

import html
import re
from contextlib import suppress
from http import HTTPStatus
from typing import Final
from urllib.parse import quote

from aiohttp import hdrs, web
from multidict import CIMultiDict

from atoll.errors import AtollError, Invalid, NotFound
from peer.gateway.http.errors import error_headers
from peer.gateway.http.headers import object_headers
from peer.gateway.http.sending import answer_object, send_object
from peer.gateway.http.sites import forwarded_hosts
from peer.gateway.http.urls import decode_segment
from peer.gateway.s3.auth.signature import Payload, Signed
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error, translated
from peer.gateway.s3.headers import METADATA
from peer.gateway.s3.subresources import cors
from peer.identity.access.actions import Action
from peer.identity.access.gate import Forbidden
from peer.identity.access.public import opens_all
from peer.identity.access.restarts import restarting
from peer.objects.buckets import BucketChanged, BucketClosed
from peer.objects.heads import Found
from peer.objects.metadata import REDIRECT
from peer.objects.names import check_key
from peer.services.bucketsettings.website import NAME, RoutingRule, Website, load

_UNSIGNED: Final = Signed(None, Payload(), False, CIMultiDict())
_URL_SAFE: Final = "!#$%&'()*+,/:;=?@[]"
"""Characters that are left unescaped in text that is already part of a URL."""
_ERROR_DOCUMENT_HEADERS: Final = ("Content-Type", "Content-Encoding", "Content-Language")
"""The headers of the error document that are sent. The others would describe the missing object."""
_NO_CHARSET: Final = re.compile(r"(?i)(?!.*charset=)(text/(?!html|xml|css)|application/javascript)")
"""Text types without a charset. HTML, XML and CSS can declare their own, which a header would override."""
_PAGE: Final = """<!doctype html>
<meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>{title}</title>
<h1>{title}</h1>
<p>{message}</p>
<p><small>{code}, request {id}</small></p>
"""


class _Absent(Exception):
    """The key has no object that the visitor may read. `statuses` has the one to send, then S3's if that differs."""

    def __init__(self, *statuses: int) -> None:
        self.statuses = statuses


async def answer(call: S3Call) -> web.StreamResponse:
    """Answer a request to the website of `call.bucket`. Client errors are rendered as HTML."""
    call.signed, call.operation = _UNSIGNED, "head_object" if call.method == "HEAD" else "get_object"
    context, headers = call.context, call.request.headers
    try:
        context.sites.refuse_own(call.request)
        if not call.bucket:
            raise S3Error("NoSuchBucket")
        if call.method == "OPTIONS":
            return await cors.preflight(context, call.bucket, headers)
        if call.method not in ("GET", "HEAD"):
            call.extra_headers[hdrs.ALLOW] = "GET, HEAD, OPTIONS"
            raise S3Error("MethodNotAllowed")
        call.key = decode_segment(call.request.raw_path[1:].partition("?")[0])
        call.extra_headers |= await cors.headers_for(context, call.bucket, headers, call.method)
        return await restarting(lambda: _serve(call))
    except AtollError as error:
        if error.status >= 500 and not isinstance(error, BucketClosed):
            raise
        call.error = call.error or error
        return _error_page(call, error)


async def _serve(call: S3Call) -> web.StreamResponse:
    key, site = call.key, await _load_site(call, cached=True)
    if site is None or site.rule_for(key, None):  # no object read will detect a stale cache here
        site = await _load_site(call)
    if site is None:
        raise S3Error("NoSuchWebsiteConfiguration")
    if (rule := site.rule_for(key, None)) is not None:
        return _rule_redirect(call, rule)
    index, is_folder = (site.index or "").encode(), key[-1:] in (b"", b"/")
    try:
        found = await _find(call, site, key + index if is_folder else key)
    except _Absent as absent:
        if not is_folder:
            with suppress(_Absent):
                await _find(call, site, key + b"/" + index)
                return _redirect(302, _with_query(call, _path(quote(key) + "/")))
        if (rule := site.rule_for(key, *absent.statuses)) is not None:
            return _rule_redirect(call, rule)
        call.error = absent.__context__ or S3Error("NoSuchKey")
        return await _error_document(call, site, absent.statuses[0])
    headers = _headers(found)
    if target := headers.get(REDIRECT):
        target = _encode_target(target)
        return _redirect(301, _path(target[1:]) if target.startswith("/") else target)
    headers.setdefault("Cache-Control", "no-cache")  # otherwise browsers guess, and show stale pages
    return await answer_object(call, found, headers)


def _headers(found: Found) -> dict[str, str]:
    headers = object_headers(found.head, METADATA)
    if _NO_CHARSET.match(headers.get("Content-Type", "")):
        headers["Content-Type"] += "; charset=utf-8"
    return headers


async def _load_site(call: S3Call, *, cached: bool = False) -> Website | None:
    bucket, rights = await call.context.gate.look(call.bucket, cached=cached)
    if not cached and bucket.is_closed:
        raise BucketClosed
    return load(rights[NAME]) if NAME in rights else None


async def _find(call: S3Call, site: Website, key: bytes) -> Found:
    """Look up an object anonymously (SITE-3). Raises _Absent, or BucketChanged if `site` is stale."""
    try:
        call.permit = await call.need(Action.GetObject, call.bucket, check_key(key))
        call.permit.restarts = True
        with suppress(NotFound):
            found = await call.objects.find(call.bucket, key, inline=call.method == "GET")
            if not found.head.needs_key:
                return found
        if not await call.permit.hides_missing():
            raise _Absent(404)
        raise _Absent(404, 403) if opens_all(call.permit.rights, call.bucket) else _Absent(403)
    except Forbidden:
        raise _Absent(403) from None
    except Invalid:  # no object can have this key
        raise _Absent(404) from None
    finally:
        if await _load_site(call, cached=True) != site:
            raise BucketChanged(f"the website of bucket {call.bucket!r} has just changed; try again")


# --- redirects


def _rule_redirect(call: S3Call, rule: RoutingRule) -> web.Response:
    """Return a rule's redirect. Without host and protocol it is a bare path, which works behind any proxy."""
    if rule.key is not None:
        rest = _encode_target(rule.key.removeprefix("/"))
    elif rule.prefix is not None:
        rest = _encode_target(rule.prefix.removeprefix("/")) + quote(
            call.key.removeprefix((rule.if_prefix or "").encode())
        )
    else:
        rest = quote(call.key)
    origin = ""
    if rule.host or rule.protocol:
        request = call.request
        hosts = (forwarded_hosts(request) if call.forwarded else []) or [request.headers[hdrs.HOST]]
        origin = f"{rule.protocol or request.scheme}://{rule.host or quote(hosts[0], ':', errors='replace')}"
    return _redirect(rule.status or 301, _with_query(call, origin.removesuffix("/") + _path(rest)))


def _encode_target(target: str) -> str:
    """Encode what is not yet encoded in the target of a redirect."""
    return re.sub("%(?![0-9A-Fa-f]{2})", "%25", quote(target, _URL_SAFE))


def _path(rest: str) -> str:
    """Return the path for an encoded key. After two slashes, browsers would read it as another host (SITE-4)."""
    return f"/%2F{rest[1:]}" if rest.startswith("/") else f"/{rest}"


def _with_query(call: S3Call, target: str) -> str:
    query = call.request.raw_path.partition("?")[2]
    if not query or "?" in target:
        return target
    # The router of a single-page application reads the query behind its `#!/` or `#/`. An anchor follows the query.
    path, mark, anchor = (target, "", "") if re.search("#[!/]", target) else target.partition("#")
    return f"{path}?{quote(query, _URL_SAFE, errors='surrogateescape')}{mark}{anchor}"


def _redirect(status: int, target: str) -> web.Response:
    return web.Response(status=status, headers={hdrs.LOCATION: target})


# --- errors


async def _error_document(call: S3Call, site: Website, status: int) -> web.StreamResponse:
    """Serve the site's own page for 403 or 404. Raises that error if there is none that the visitor can read."""
    with suppress(_Absent):
        if site.error is not None:
            found = await _find(call, site, site.error.encode())
            headers = {
                name: value for name, value in _headers(found).items() if name in _ERROR_DOCUMENT_HEADERS
            }
            if call.method == "HEAD":
                return web.Response(status=status, headers=headers | {"Content-Length": str(found.head.size)})
            if found.inline is not None:
                return web.Response(status=status, body=found.inline, headers=headers)
            return await send_object(call, found, 0, found.head.size, status, headers)
    raise S3Error("NoSuchKey" if status == 404 else "AccessDenied")


def _error_page(call: S3Call, error: AtollError) -> web.Response:
    s3_error = translated(error)
    title = f"{s3_error.status} {HTTPStatus(s3_error.status).phrase}"
    page = _PAGE.format(
        title=title, message=html.escape(str(s3_error)), code=s3_error.code, id=html.escape(call.id)
    )
    headers = error_headers(error) | {
        "Content-Type": "text/html; charset=utf-8",
        "x-amz-error-code": s3_error.code,
    }
    return web.Response(status=s3_error.status, body=page.encode(errors="replace"), headers=headers)
