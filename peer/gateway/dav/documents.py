"""The XML of WebDAV: reads requests within limits, and writes answers, in which `D:` stands for the namespace `DAV:`."""

import html
import re
from collections.abc import AsyncIterator, Mapping
from http.client import responses
from typing import Final
from xml.etree import ElementTree
from xml.parsers import expat

from aiohttp import web

from atoll.base.documents import MAX_DEPTH
from atoll.errors import Invalid
from peer.gateway.api.arguments import read_body
from peer.gateway.api.context import Call
from peer.gateway.http.bodies import Transfer
from peer.gateway.http.protocol import expect_writes

DAV: Final = "{DAV:}"
MAX_BYTES: Final = 64 * 1024
MAX_ELEMENTS: Final = 256
MAX_NAME: Final = 256
"""The longest name or namespace. A listing repeats them for each file."""
PIECE_CHARACTERS: Final = 64 * 1024
_TYPE: Final = {"Content-Type": "application/xml; charset=utf-8"}
_START: Final = '<?xml version="1.0" encoding="utf-8"?>\n<D:{} xmlns:D="DAV:">'
_PREFIXES: Final = {"DAV:": "D", "http://www.w3.org/XML/1998/namespace": "xml"}
_NOT_XML: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")

# --- reading


async def read_short_body(call: Call) -> bytes:
    return await call.read_once(lambda: read_body(call, MAX_BYTES))


async def read_document(call: Call, root: str) -> ElementTree.Element | None:
    """The request's XML, whose root must be `DAV + root`; None without a body."""
    body = await read_short_body(call)
    if not body.strip():
        return None
    try:
        _check_limits(body)
        tree = ElementTree.fromstring(body)
    except (expat.ExpatError, ElementTree.ParseError, ValueError, LookupError) as error:
        raise malformed(str(error)[:200]) from None
    if tree.tag != DAV + root:
        raise malformed(f"its root must be {DAV}{root}, not {tree.tag[:80]}")
    return tree


def malformed(why: str) -> Invalid:
    return Invalid(f"the XML of the request is not what WebDAV expects: {why}", code="MalformedXML")


def _check_limits(body: bytes) -> None:
    """Runs before namespaces are resolved, because that copies one into every name."""
    parents: list[str] = []
    count = 0

    def start(name: str, attributes: dict[str, str]) -> None:
        nonlocal count
        count += 1
        parents.append(name)
        if count > MAX_ELEMENTS or len(parents) > MAX_DEPTH:
            raise ValueError(f"it may have {MAX_ELEMENTS} elements in {MAX_DEPTH} levels")
        if max(map(len, (name, *attributes.values()))) > MAX_NAME:
            raise ValueError(f"a name, namespace or attribute may have {MAX_NAME} characters")

    def doctype(*_: object) -> None:
        raise ValueError("it must not have a document type")

    parser = expat.ParserCreate()
    parser.StartDoctypeDeclHandler = doctype
    parser.StartElementHandler = start
    parser.EndElementHandler = lambda _: parents.pop()
    parser.Parse(body, True)


# --- writing


def escaped(text: str) -> str:
    """Text as XML. Characters that XML cannot hold become U+FFFD."""
    return _NOT_XML.sub("\ufffd", html.escape(text, quote=False).replace('"', "&quot;"))


def element(tag: str, xml: str = "") -> str:
    """An element around `xml`. `tag` is in ElementTree's form, `{namespace}name`."""
    namespace, _, name = tag.removeprefix("{").rpartition("}")
    if namespace in _PREFIXES:
        name = start = f"{_PREFIXES[namespace]}:{name}"
    else:
        start = f'{name} xmlns="{escaped(namespace)}"'
    return f"<{start}>{xml}</{name}>" if xml else f"<{start}/>"


def propstat(properties: str, status: int = 200) -> str:
    line = f"HTTP/1.1 {status} {responses[status]}"
    return f"<D:propstat><D:prop>{properties}</D:prop><D:status>{line}</D:status></D:propstat>"


def response(href: str, xml: str) -> str:
    """One entry of a multistatus. `href` is percent-encoded already."""
    return f"<D:response><D:href>{escaped(href)}</D:href>{xml}</D:response>"


def document(root: str, xml: str, status: int = 200, headers: Mapping[str, str] = {}) -> web.Response:
    """An answer whose root element is `DAV + root`."""
    body = f"{_START.format(root)}{xml}</D:{root}>\n".encode()
    return web.Response(status=status, body=body, headers={**_TYPE, **headers})


async def stream_multistatus(call: Call, entries: AsyncIterator[str]) -> web.StreamResponse:
    """Answer 207 in bounded memory. An error after the first piece aborts the connection, so that no client takes a
    part of a listing for all of it."""
    piece = await _next_piece(entries)
    if len(piece) < PIECE_CHARACTERS:
        return document("multistatus", piece, 207)
    answer = web.StreamResponse(status=207, headers=_TYPE | call.extra_headers | {"x-request-id": call.id})
    piece = _START.format("multistatus") + piece
    expect_writes(call.request, len(piece))
    with Transfer(call.request, call.context.transfers) as transfer:
        try:
            await answer.prepare(call.request)
            while piece:
                await transfer.send(answer, piece.encode())
                piece = await _next_piece(entries)
            await transfer.send(answer, b"</D:multistatus>\n")
            await answer.write_eof()
        except BaseException:
            transfer.abort()
            raise
    return answer


async def _next_piece(entries: AsyncIterator[str]) -> str:
    piece = ""
    while len(piece) < PIECE_CHARACTERS and (entry := await anext(entries, None)) is not None:
        piece += entry
    return piece
