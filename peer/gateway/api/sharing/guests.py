"""/s/TOKEN: serves share links without credentials. A link to an object is a download, and one to a prefix is a list.
An upload link shows nothing, and accepts files instead (`receiving`).

Browsers, which ask for text/html, get a page (`peer.gateway.console.linkpage`) that shows what the link opens, with a
button to download it. Stored content never runs as a page of this origin: it is sent in a sandbox, as an attachment unless
the page shows it, and browsers may not guess its type.
"""

import base64
import binascii
import codecs
import contextlib
import zlib
from collections.abc import Awaitable
from functools import partial
from typing import Annotated, Final, NamedTuple
from urllib.parse import parse_qs, quote, unquote

from aiohttp import web
from msgspec import Meta, Struct

from atoll.errors import AtollError, Denied, KeyNeeded, NotFound, Unavailable
from peer.base.filetimes import changed_us
from peer.base.shapes import Count, about
from peer.base.times import SECOND_US
from peer.gateway.api.accounts.console import over_tls
from peer.gateway.api.arguments import read_body
from peer.gateway.api.context import Call
from peer.gateway.api.data.archives import Selection, Zone, send_archive
from peer.gateway.api.data.objects import BYTES, Listing, listing_of, permitted_page, text_of
from peer.gateway.api.data.previews import NO_PREVIEW, PreviewSize, answer_preview
from peer.gateway.api.declare import JSON, OPERATION, Answer, Raw, Reply, route
from peer.gateway.api.headers import CONTENT, DIGESTS, GET_HEADERS, HEAD_HEADERS, RANGE, RANGES, VALIDATORS
from peer.gateway.api.sharing.parties import link_context
from peer.gateway.api.sharing.receiving import GuestUpload
from peer.gateway.console.headers import SECRET, STORED, link_headers
from peer.gateway.console.linkpage import (
    TEXT,
    Entry,
    File,
    Folder,
    Place,
    Sender,
    ended_page,
    file_page,
    folder_page,
    in_order,
    kind_of,
    password_page,
    place_of,
    receiving_page,
    script_hashes,
    style_hash,
)
from peer.gateway.console.previews.kinds import Size, type_of
from peer.gateway.console.previews.service import no_preview
from peer.gateway.http.dispositions import disposition, names_in
from peer.gateway.http.errors import MethodNotAllowed
from peer.gateway.http.headers import UNTRUSTED, object_headers
from peer.gateway.http.sending import answer_object
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.following import SKEW_S, settled
from peer.identity.access.gate import Forbidden, Permit
from peer.identity.accounts.intake import Intake
from peer.identity.accounts.links import PasswordNeeded, id_of_token, no_link, used_up
from peer.identity.accounts.records import ROOT_USER, Grant, Link
from peer.objects import listing
from peer.objects.buckets import BucketClosed
from peer.objects.encryption.customer import STORED as AS_STORED
from peer.objects.heads import Found, Head
from peer.objects.metadata import split
from peer.objects.pages import MAX_LIMIT

OMITTED_HEADERS = ("Expires",)
"""Stored headers that are left out, because they would let caches keep the object."""
MAX_SHOWN_TEXT_BYTES: Final = 64 * 1024
MAX_SORTED_NAMES: Final = 5000
"""The names on one HTML page of a folder, which are sorted together."""
FORM_BYTES: Final = 4096
ERROR_PAGES: Final = {
    "NoSuchLink": (
        "This link opens nothing",
        "It was revoked, or a part of its address is missing. Ask the person who sent it.",
    ),
    "LinkExpired": ("This link has expired", "Ask the person who sent it for a new one."),
    "LinkEnded": ("This link has ended", "What it opened was deleted or moved. Ask the person who sent it."),
    "LinkUsedUp": (
        "This link is used up",
        "All its downloads were made. Ask the person who sent it for a new one.",
    ),
    "NoSuchKey": (
        "This file is not here any more",
        "It was deleted, moved or renamed. Ask the person who sent the link.",
    ),
}
"""Error code -> the title and the advice on its error page."""
_HEADERS: Final = (*VALIDATORS, RANGES, *CONTENT)
_OPENED: Final = Answer(
    200,
    "The object as an attachment, or the list of a prefix. Browsers (Accept: text/html) get web pages, for errors too.",
    _HEADERS, BYTES | {JSON: Listing, "text/html": None, "application/zip": None},
)  # fmt: skip
_PART: Final = Answer(206, "The bytes that Range asks for.", (*_HEADERS, RANGE), BYTES)
_NOT_MODIFIED: Final = Answer(304, "The client's copy is current.", VALIDATORS)
_ERRORS: Final = (
    (401, "PasswordNeeded, WrongPassword: send the link's password as that of HTTP Basic, with any name."),
    (
        410,
        "LinkExpired: the link's time is over. LinkUsedUp: all downloads were made. LinkEnded: the link's files are"
        " gone.",
    ),
    429,
)
_READ_ERRORS: Final = (
    *_ERRORS,
    (
        403,
        "The bucket's policy denies this request to the user who made the link. LinkReceives: the link only receives"
        " files.",
    ),
    412,
    NO_PREVIEW,
    500,
)
_UPLOAD_ERRORS: Final = (
    *_ERRORS,
    (
        403,
        "The user who made the link may not store this file. QuotaExceeded: the file would exceed a quota.",
    ),
    (405, "The link does not receive files."),
    (411, "Content-Length is missing."),
    (413, "LinkFull: the link has no room for the file."),
)
_FORM: Final = {"type": "object", "required": ["password"], "properties": {"password": {"type": "string"}}}

Token = Annotated[str, about("The secret in the link's address.")]
RelativeKey = Annotated[
    bytes,
    about(
        "The object's name relative to the folder of the shared prefix. With the prefix `a/b`, `bc` means the object"
        " `a/bc`."
    ),
]
Opened = web.StreamResponse | Reply[Listing]


class _StaleLink(Unavailable):
    """The link in this peer's cache is out of date."""


class Received(Struct):
    size: Count
    left: Count
    """How many more bytes the link accepts."""


class _LinkQuery(NamedTuple):
    """The query of `open_link`."""

    after: bytes
    limit: int
    delimiter: bytes
    download: bool
    show: bool
    zip: bool
    zone: str
    preview: Size | None


async def open_link(
    call: Call, token: Token, key: RelativeKey = b"", *,
    after: Annotated[bytes, about("For a list: continue after this name.")] = b"",
    limit: Annotated[int, Meta(ge=1, le=MAX_LIMIT, description="For a list: the maximum number of names.")] = MAX_LIMIT,
    delimiter: Annotated[str, about("For a list: group names at this text; empty to list all below the folder.")] = "/",
    download: Annotated[bool, about("For an object: send the bytes as an attachment, even to a browser.")] = False,
    show: Annotated[bool, about("For a picture, video, sound or PDF: send it for display in a web page.")] = False,
    zip_: Annotated[bool, about("For a folder: send it as a zip file, which counts as one download.")] = False,
    zone: Zone = "",
    preview: PreviewSize = None,
) -> Opened:  # fmt: skip
    """Open a share link.

    Below a shared prefix, `key` names an object or, with a slash at its end, the list of a folder. With both `show` and
    `preview`, the object itself is sent if no preview can be made.
    """
    query = _LinkQuery(after, limit, delimiter.encode(), download, show, zip_, zone, preview)
    with contextlib.suppress(_StaleLink):
        return await _open(call, token, key, query)
    return await _open(call, token, key, query)


async def send_to_link(
    call: Call, token: Token, key: Annotated[bytes, about("The file's name.")] = b""
) -> Received:
    """Upload a file to a link that receives files.

    The upload never replaces a file. If the name is taken, the file is stored under another name, which the answer does not
    reveal. If the answer was lost, send the file again with the same X-Atoll-Operation, and it is stored only once.
    """
    link = await _authenticate_link(call, token)
    if not link.receives:
        raise MethodNotAllowed(call.method, ("GET", "HEAD", "POST"))
    upload = GuestUpload(call, link_context(call), link, key)
    await upload.store()
    return Received(upload.size, upload.left)


async def unlock_link(call: Call, token: Token, key: RelativeKey = b"") -> web.StreamResponse:
    """Submit the password of a link, as the link's web page does. A cookie for this link alone remembers it."""
    sent = await read_body(call, FORM_BYTES)
    password = parse_qs(sent.decode("utf-8", "replace")).get("password", [""])[0]
    links = call.context.accounts.links
    call.link_id = id_of_token(token)
    link = await links.open(token, password, call.origin.network)
    response = web.Response(status=303, headers=SECRET | {"Location": "?"})
    if link.password:
        response.set_cookie(
            _cookie(token), links.proof_of(link), path=f"/s/{token}", httponly=True, samesite="Lax",
            secure=over_tls(call),
        )  # fmt: skip
    return response


for _path, _id in (("/s/{token}", "Link"), ("/s/{token}/{key}", "LinkBelow")):
    # Unknown parameters are refused only after the password, whose form redirects to the address without them.
    _route = partial(route, by_handler=True, any_query=True)
    _route(
        f"GET {_path}", "get_object", Action.GetObject, id=f"open{_id}", headers=GET_HEADERS,
        answers=[_OPENED, _PART, _NOT_MODIFIED], errors=[*_READ_ERRORS, 416],
    )(open_link)  # fmt: skip
    _route(
        f"HEAD {_path}", "head_object", Action.GetObject, id=f"head{_id}",
        summary="Get the headers of what a share link opens.", headers=HEAD_HEADERS,
        answers=[Answer(200, "The headers that a GET would have.", _HEADERS, {}), _NOT_MODIFIED], errors=_READ_ERRORS,
    )(open_link)  # fmt: skip
    route(
        f"PUT {_path}", "put_object", Action.PutObject, id=f"sendTo{_id}", by_handler=True, errors=_UPLOAD_ERRORS,
        headers=[OPERATION, *DIGESTS], raw=Raw("The bytes of the file.", {"*/*": None}),
        answers=[Answer(201, "The file is stored.")],
    )(send_to_link)  # fmt: skip
    route(
        f"POST {_path}", "sign_in", Action.Anybody, id=f"unlock{_id}", errors=_ERRORS,
        raw=Raw("A form with the password.", {"application/x-www-form-urlencoded": _FORM}),
        answers=[Answer(303, "The password is accepted, and the browser is redirected to the link.")],
    )(unlock_link)  # fmt: skip


async def with_error_pages(call: Call, answer: Awaitable[web.StreamResponse]) -> web.StreamResponse:
    """Await the response. For a browser, turn an AtollError into an error page or a password prompt."""
    try:
        return await answer
    except AtollError as error:
        if not _wants_html(call):
            raise
        call.error = error
        if isinstance(error, PasswordNeeded):
            page = password_page(error.code == "WrongPassword")
        elif isinstance(error, BucketClosed):
            page = ended_page("These files are being restored", "Keep this link, and try again later.")
        elif isinstance(error, Unavailable):
            page = ended_page("Not reachable at the moment", "Try again in a minute.")
        else:
            message = str(error)
            title = "A file is encrypted" if isinstance(error, KeyNeeded) else "This did not work"
            page = ended_page(*ERROR_PAGES.get(error.code, (title, message[:1].upper() + message[1:] + ".")))
        return _html_response(page, error.status)


def _wants_html(call: Call) -> bool:
    return call.method != "HEAD" and "text/html" in call.request.headers.get("Accept", "")


def _html_response(page: str, status: int = 200) -> web.Response:
    """The headers allow only the page's own scripts and styles."""
    return web.Response(
        status=status,
        body=page.encode("utf-8", "replace"),
        headers=link_headers(style_hash(), script_hashes()),
    )


# --- passwords


def _cookie(token: str) -> str:
    """The name of the cookie that proves that the link's password was entered."""
    return f"atoll-link-{token[-8:]}"


def _password(header: str | None) -> str | None:
    """Return the password in `Authorization: Basic`, if any. The user name is ignored."""
    scheme, _, encoded = (header or "").partition(" ")
    if scheme.lower() != "basic":
        return None
    try:
        return base64.b64decode(encoded.strip(), validate=True).partition(b":")[2].decode("utf-8", "replace")
    except binascii.Error, ValueError:
        return None


# --- an object


async def _authenticate_link(call: Call, token: str) -> Link:
    call.link_id = id_of_token(token)
    password = _password(call.request.headers.get("Authorization"))
    proof, links = call.request.cookies.get(_cookie(token), ""), call.context.accounts.links
    return await links.open(token, password, call.origin.network, proof, partial(settled, link_context(call)))


async def _open(call: Call, token: str, name: bytes, query: _LinkQuery) -> Opened:
    """Serve the link on behalf of its creator, with access only to what it shares."""
    link, credentials = await _authenticate_link(call, token), call.context.accounts.credentials
    grant = Grant(link.bucket, link.key.decode("utf-8", "replace"), True, False)
    principal = await credentials.without_session(link.user, (grant,), link)
    if principal is None:
        raise no_link()
    call.act_for(principal)
    if link.receives:
        return await _upload_page(call, link, name)
    if name and not link.is_prefix:
        raise no_link()
    key = _folder(link) + name
    try:
        if not link.is_prefix:
            return await _serve_object(call, link, link.key, link.version or None, query)
        if key.endswith(b"/") or not name:
            return await _serve_folder(call, link, link.key if link.key.startswith(key) else key, query)
        return await _serve_object(call, link, key, None, query)
    except NotFound as error:
        raise _redact_error(error) from None
    except Forbidden:  # its message names the bucket
        raise Denied("this may not be read through the link; ask the person who sent it") from None


async def _upload_page(call: Call, link: Link, name: bytes) -> web.Response:
    """Return the upload page. An upload link reveals nothing of its folder (DROP-1)."""
    if name or not _wants_html(call):
        raise Denied("this link only receives files; with curl: -T FILE LINK/", code="LinkReceives")
    current = await call.context.accounts.tables.links.get(link.user + link.id)
    try:
        bucket, _ = await call.context.gate.look(link.bucket)
    except NotFound:
        raise no_link() from None
    if current is None or (bucket.id, bucket.tenant) != (link.bucket_id, call.principal.caller.tenant):
        raise no_link()
    if bucket.is_closed:
        raise BucketClosed
    if left := Intake.of(current).left:
        return _html_response(receiving_page(left, _sender(call, link)))
    return _html_response(
        ended_page("This link is full", "It takes no more files. Ask the person who sent it for a new one.")
    )


def _folder(link: Link) -> bytes:
    """The shared prefix up to and including its last slash. Names in the link are relative to it."""
    return link.key[: link.key.rfind(b"/") + 1]


async def _serve_object(
    call: Call, link: Link, key: bytes, version: str | None, query: _LinkQuery
) -> web.StreamResponse:
    """Send the object, or its HTML page to a browser whose query has neither `download` nor `show`.

    With `show`, the content is sent for display, even in place of a `preview` that cannot be made. Sending the content
    counts as a download. With a limit, only a Range request that continues a download is exempt (GUEST-3). Without one,
    all Range requests and previews are.
    """
    call.only("download", "show", "preview", *(["after"] if link.is_prefix else []))
    _check_within_link(link, key)
    permit, for_display = await call.need(Action.GetObject, link.bucket, key, version), query.show
    inline = call.method == "GET" or query.preview is not None
    found = await permit.objects.find(link.bucket, key, inline=inline, version=version, customer=AS_STORED)
    await _check_still_shared(call, permit, link, found.head)
    if found.head.needs_key:
        raise KeyNeeded(
            "this file is encrypted with its owner's key (SSE-C), so no link can open it; ask the person who sent the link"
        )
    if query.preview is not None:
        if link.most:
            raise no_preview("its link has a limit of downloads")
        try:
            return await answer_preview(call, permit, found, query.preview)
        except AtollError as error:
            if not for_display or not (error.code == "NoPreview" or isinstance(error, Unavailable)):
                raise
    if _wants_html(call) and not for_display and not query.download:
        return await _file_page(call, permit, link, found, query.after)
    headers = _headers(found, key)
    display_type = type_of(text_of(key), found.head.content_type)
    if for_display and kind_of(display_type) not in (TEXT, ""):
        if not kind_of(found.head.content_type):
            headers["Content-Type"] = display_type
        if found.head.key_number:
            headers["Cache-Control"] = "no-store"  # keeps encrypted content off the client's disk (PREVIEW-2)
        headers["Content-Disposition"] = headers["Content-Disposition"].replace("attachment", "inline", 1)
        headers |= STORED

    links, network = call.context.accounts.links, call.origin.network
    content = key + b"\0" + found.head.etag.encode()
    if call.method == "HEAD":
        await links.check(link, network, content)

    async def count() -> None:
        if link.most or not for_display:
            await links.count(link, network, content, continued="Range" in call.request.headers)

    return await answer_object(call, found, headers, count)


async def _file_page(
    call: Call, permit: Permit, link: Link, found: Found, after: bytes
) -> web.StreamResponse:
    """`after` is the cursor of the folder page that lists the object."""
    head, sender, name = found.head, _sender(call, link), _download_name(found, found.key)
    is_text = sender.left is None and kind_of(head.content_type) == TEXT
    file = File(
        name, head.size, changed_us(head.metadata, head.stored_us), type_of(text_of(found.key), head.content_type),
        await _read_text_start(permit, found) if is_text else "",
        await _place(call, link, found.key, after) if link.is_prefix else None,
    )  # fmt: skip
    return _html_response(file_page(file, sender))


async def _place(call: Call, link: Link, key: bytes, after: bytes) -> Place:
    folder, name = key[: key.rfind(b"/") + 1], key.rpartition(b"/")[2]
    last = unquote(call.request.raw_path.partition("?")[0].rpartition("/")[2])
    here = "./" + quote(last[: last.rfind("/") + 1], safe="")  # slashes of the address may be encoded
    try:
        entries, _ = await _entries(call, link, max(folder, link.key, key=len), after, b"/", MAX_SORTED_NAMES)
    except Forbidden:
        return Place()
    return place_of(text_of(name), Folder("", here, entries, False, text_of(after)))


def _sender(call: Call, link: Link) -> Sender:
    """Raises NotFound (410) if the link's downloads are used up."""
    if link.most and link.used >= link.most:
        raise used_up()
    name = "" if link.user == ROOT_USER else call.principal.name
    return Sender(name, link.until_us, link.most - link.used if link.most else None, link.is_partial)


async def _read_text_start(permit: Permit, found: Found) -> str:
    """Return the start of a text object, decompressed if it is gzip. Returns "" if it is binary or cannot be decoded."""
    data = b""
    pieces = permit.objects.read(found, 0, min(found.head.size, MAX_SHOWN_TEXT_BYTES), ahead=False)
    async with contextlib.aclosing(pieces) as stream:
        async for piece in stream:
            data += piece.data
    encoding = split(found.head.metadata)[0].get("Content-Encoding", "").lower()
    if encoding == "gzip":
        try:
            data = zlib.decompressobj(zlib.MAX_WBITS | 16).decompress(data, MAX_SHOWN_TEXT_BYTES)
        except zlib.error:
            return ""
    if encoding in ("br", "zstd", "deflate", "compress") or 0 in data[:FORM_BYTES]:
        return ""
    return codecs.getincrementaldecoder("utf-8")("replace").decode(data)  # the end may be within a character


def _check_within_link(link: Link, key: bytes) -> None:
    if not (key.startswith(link.key) if link.is_prefix else key == link.key):
        raise NotFound("this link has no such object", code="NoSuchKey")


async def _check_still_shared(call: Call, permit: Permit, link: Link, head: Head | None = None) -> None:
    """Refuse what was just read if the bucket was replaced, or if a rename or deletion came in between (GUEST-5, GUEST-8).

    The read has refreshed the bucket's record. An old object predates any rename that the cached link lacks.
    """
    if (await permit.objects.buckets.find(link.bucket, cached=True)).id != link.bucket_id:
        raise no_link()
    is_old = head is not None and head.modified_us < call.context.replica.env.wall_us() - SKEW_S * SECOND_US
    has_moved = not is_old and await call.context.accounts.links.has_moved(link)
    if has_moved or not await call.context.gate.share_ids.still_opens(link, head):
        raise _StaleLink("what this link opens is being moved; try again")


def _redact_error(error: NotFound) -> NotFound:
    """Replace the error by one that names neither bucket nor key. A missing bucket is reported as a missing link."""
    if error.code in ("NoSuchLink", "LinkExpired", "LinkUsedUp"):
        return error
    if error.code == "NoSuchBucket":
        return no_link()
    return NotFound("this link has no such object", code="NoSuchKey")


def _headers(found: Found, key: bytes) -> dict[str, str]:
    """The headers for a download through a link, without user metadata."""
    marker = "\0"  # marks user metadata; no real header begins with it
    headers = {
        name: value
        for name, value in object_headers(found.head, marker).items()
        if not name.startswith(marker)
    }
    headers["Content-Disposition"] = disposition("attachment", _download_name(found, key)) or "attachment"
    headers |= SECRET | UNTRUSTED
    return {name: value for name, value in headers.items() if name not in OMITTED_HEADERS}


def _download_name(found: Found, key: bytes) -> str:
    """The download's file name: from the object's Content-Disposition, or else the last segment of its key."""
    stored_disposition = object_headers(found.head, "").get("Content-Disposition", "")
    name = names_in(stored_disposition)[1] or key.rstrip(b"/").rpartition(b"/")[2].decode()
    return name.encode("utf-8", "replace").decode()


# --- a prefix


async def _serve_folder(call: Call, link: Link, prefix: bytes, query: _LinkQuery) -> Opened:
    """List a folder as HTML or JSON, or send it as a zip file. A link that is used up still serves the JSON."""
    call.only("after", "limit", "delimiter", "zip", "zone")
    _check_within_link(link, prefix)
    folder = prefix[: prefix.rfind(b"/") + 1]
    title = folder.rstrip(b"/").rpartition(b"/")[2].decode("utf-8", "replace") or "Shared files"
    if query.zip:
        return await _serve_zip(call, link, prefix, title, query.zone)
    if not _wants_html(call):
        page = await _relative_page(call, link, prefix, query.after, query.delimiter, query.limit)
        return Reply(listing_of(page), headers=SECRET)
    max_entries = query.limit if "limit" in call.query else MAX_SORTED_NAMES
    entries, next_name = await _entries(call, link, prefix, query.after, query.delimiter, max_entries)
    last = call.request.raw_path.partition("?")[0].rpartition("/")[2]
    here = f"./{last}" if not last or last.upper().endswith("%2F") else f"./{last}/"
    view = Folder(title, here, entries, folder == _folder(link), text_of(query.after), next_name)
    return _html_response(folder_page(view, _sender(call, link)))


async def _relative_page(
    call: Call, link: Link, prefix: bytes, after: bytes, delimiter: bytes, limit: int
) -> listing.Listing:
    """Return a page below a prefix. Its names, and `after`, are relative to the prefix's folder."""
    folder = prefix[: prefix.rfind(b"/") + 1]
    permit, page = await permitted_page(call, link.bucket, prefix, delimiter, after and folder + after, limit)
    await _check_still_shared(call, permit, link)
    return _strip_prefix(page, len(folder))


async def _entries(
    call: Call, link: Link, prefix: bytes, after: bytes, delimiter: bytes, max_entries: int
) -> tuple[list[Entry], str | None]:
    """Return files and folders in display order, without system files, and the cursor of the next page."""
    entries: list[Entry] = []
    while True:
        limit = min(max_entries - len(entries), MAX_LIMIT)
        page = await _relative_page(call, link, prefix, after, delimiter, limit)
        entries += [Entry(text_of(name)) for name in page.prefixes]
        entries += [
            Entry(text_of(name), head.size, head.content_type, head.needs_key) for name, head in page.objects
        ]
        is_slow = len(page.prefixes) + len(page.objects) < limit - 1  # time was spent on deleted keys
        if page.next is None or len(entries) >= max_entries or is_slow:
            shown = in_order(entry for entry in entries if not entry.is_system_file)
            return shown, None if page.next is None else text_of(page.next)
        after = page.next


def _strip_prefix(page: listing.Listing, prefix_length: int) -> listing.Listing:
    """Strip the prefix from a page's names, and drop the folder's own marker object."""
    objects = [(key[prefix_length:], head) for key, head in page.objects if len(key) > prefix_length]
    return listing.Listing(
        objects, [prefix[prefix_length:] for prefix in page.prefixes], page.next and page.next[prefix_length:]
    )


async def _serve_zip(call: Call, link: Link, prefix: bytes, title: str, zone: str) -> web.StreamResponse:
    """The whole zip file counts as one download."""
    call.operation = "get_archive"
    links, network = call.context.accounts.links, call.origin.network
    await links.check(link, network)  # refuse before all objects are looked up
    permit = await call.need(Action.ListBucket, link.bucket, params=Params(prefix=prefix))

    async def count() -> None:
        await _check_still_shared(call, permit, link)
        await links.count(link, network, b"zip\0" + prefix, continued=False)

    return await send_archive(call, Selection(link.bucket, prefix), f"{title}.zip", zone, count)
