"""/s/TOKEN: what a share link opens, without credentials. An object is a download; a prefix is a list of downloads.
A link that receives opens nothing, and takes files instead (`receiving`).

Browsers, which ask for text/html, get a page (`peer.console.linkpage`) that shows what the link opens, with a button to
download it. Stored content never runs as a page of this address: it is sent in a sandbox, as an attachment unless the
page shows it, and browsers may not guess its type.
"""

from __future__ import annotations

import base64
import binascii
import codecs
import contextlib
import zlib
from collections.abc import Awaitable
from functools import partial
from typing import Annotated, Final, NamedTuple, TypeAlias
from urllib.parse import parse_qs, quote, unquote

from aiohttp import web
from msgspec import Meta, Struct

from peer.access.actions import Action
from peer.access.facts import Params
from peer.access.following import SKEW_S, settled
from peer.access.gate import Forbidden, Permit
from peer.accounts.intake import Intake
from peer.accounts.links import PasswordNeeded, id_of_token, no_link, used_up
from peer.accounts.records import ROOT_USER, Grant, Link
from peer.api.accounts.console import over_tls
from peer.api.arguments import read_body
from peer.api.context import Call
from peer.api.data.archives import Selection, send_archive
from peer.api.data.objects import BYTES, Listing, listing_of, permitted_page, text_of
from peer.api.data.previews import NO_PREVIEW, PreviewSize, answer_preview
from peer.api.declare import JSON, OPERATION, Answer, Raw, Reply, route
from peer.api.headers import CONTENT, DIGESTS, OF_GET, OF_HEAD, RANGE, RANGES, VALIDATORS
from peer.api.sharing.parties import link_context
from peer.api.sharing.receiving import Arrival
from peer.base.filetimes import changed_us
from peer.base.shapes import Count, about
from peer.base.times import SECOND_US
from peer.console.headers import SECRET, STORED, link_headers
from peer.console.linkpage import (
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
from peer.console.previews.kinds import Size, type_of
from peer.console.previews.service import no_preview
from peer.errors import AtollError, Denied, KeyNeeded, NotFound, Unavailable
from peer.http.dispositions import disposition, names_in
from peer.http.errors import MethodNotAllowed
from peer.http.headers import UNTRUSTED, object_headers
from peer.http.sending import answer_object
from peer.objects import listing
from peer.objects.buckets import BucketClosed
from peer.objects.encryption.customer import STORED as AS_STORED
from peer.objects.heads import Found, Head
from peer.objects.metadata import split
from peer.objects.pages import MAX_LIMIT

HIDDEN = ("Expires",)
"""Headers of an object that are left out, because they say how long caches may keep it."""
TEXT_BYTES: Final = 64 * 1024
"""How much of a text the page shows."""
SORTED_MOST: Final = 5000
"""The names of one page of a folder, which are sorted together."""
FORM_BYTES: Final = 4096
WHY: Final = {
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
"""Errors for people: what happened, and what to do."""
_SENT: Final = (*VALIDATORS, RANGES, *CONTENT)
_OPENED: Final = Answer(
    200,
    "The object as an attachment, or the list of a prefix. Browsers (Accept: text/html) get web pages, for errors too.",
    _SENT, BYTES | {JSON: Listing, "text/html": None, "application/zip": None},
)  # fmt: skip
_PART: Final = Answer(206, "The bytes that Range asks for.", (*_SENT, RANGE), BYTES)
_UNCHANGED: Final = Answer(304, "The client's copy is current.", VALIDATORS)
_ERRORS: Final = (
    (401, "PasswordNeeded, WrongPassword: send the link's password as that of HTTP Basic, with any name."),
    (
        410,
        "LinkExpired: the link's time is over. LinkUsedUp: all downloads were made. LinkEnded: the link's files are"
        " gone.",
    ),
    429,
)
_OF_READS: Final = (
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
_OF_SENDING: Final = (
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

Token: TypeAlias = Annotated[str, about("The secret in the link's address.")]
Below: TypeAlias = Annotated[
    bytes,
    about(
        "The object's name relative to the folder of the shared prefix. With the prefix `a/b`, `bc` means the object"
        " `a/bc`."
    ),
]
Opened: TypeAlias = web.StreamResponse | Reply[Listing]


class _Outdated(Unavailable):
    """The link in this peer's cache was outdated."""


class Received(Struct):
    size: Count
    left: Count
    """How many more bytes the link accepts."""


class _Wanted(NamedTuple):
    """The query of `open_link`."""

    after: bytes
    limit: int
    delimiter: bytes
    download: bool
    show: bool
    zip: bool
    preview: Size | None


async def open_link(
    call: Call, token: Token, key: Below = b"", *,
    after: Annotated[bytes, about("For a list: continue after this name.")] = b"",
    limit: Annotated[int, Meta(ge=1, le=MAX_LIMIT, description="For a list: the maximum number of names.")] = MAX_LIMIT,
    delimiter: Annotated[str, about("For a list: group names at this text; empty to list all below the folder.")] = "/",
    download: Annotated[bool, about("For an object: send the bytes as an attachment, even to a browser.")] = False,
    show: Annotated[bool, about("For a picture, video, sound or PDF: send it for display in a web page.")] = False,
    zip_: Annotated[bool, about("For a folder: send it as a zip file, which counts as one download.")] = False,
    preview: PreviewSize = None,
) -> Opened:  # fmt: skip
    """Open a share link.

    Below a shared prefix, `key` names an object or, with a slash at its end, the list of a folder. With both `show` and
    `preview`, the object itself is sent if no preview can be made.
    """
    wanted = _Wanted(after, limit, delimiter.encode(), download, show, zip_, preview)
    with contextlib.suppress(_Outdated):
        return await _open(call, token, key, wanted)
    return await _open(call, token, key, wanted)


async def send_to_link(
    call: Call, token: Token, key: Annotated[bytes, about("The file's name.")] = b""
) -> Received:
    """Upload a file to a link that receives files.

    The upload never replaces a file. If the name is taken, the file is stored under another name, which the answer does not
    reveal. If the answer was lost, send the file again with the same X-Atoll-Operation, and it is stored only once.
    """
    link = await _link(call, token)
    if not link.receives:
        raise MethodNotAllowed(call.method, ("GET", "HEAD", "POST"))
    arrival = Arrival(call, link_context(call), link, key)
    await arrival.store()
    return Received(arrival.size, arrival.left)


async def unlock_link(call: Call, token: Token, key: Below = b"") -> web.StreamResponse:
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
        f"GET {_path}", "get_object", Action.GetObject, id=f"open{_id}", headers=OF_GET,
        answers=[_OPENED, _PART, _UNCHANGED], errors=[*_OF_READS, 416],
    )(open_link)  # fmt: skip
    _route(
        f"HEAD {_path}", "head_object", Action.GetObject, id=f"head{_id}",
        summary="Get the headers of what a share link opens.", headers=OF_HEAD,
        answers=[Answer(200, "The headers that a GET would have.", _SENT, {}), _UNCHANGED], errors=_OF_READS,
    )(open_link)  # fmt: skip
    route(
        f"PUT {_path}", "put_object", Action.PutObject, id=f"sendTo{_id}", by_handler=True, errors=_OF_SENDING,
        headers=[OPERATION, *DIGESTS], raw=Raw("The bytes of the file.", {"*/*": None}),
        answers=[Answer(201, "The file is stored.")],
    )(send_to_link)  # fmt: skip
    route(
        f"POST {_path}", "sign_in", Action.Anybody, id=f"unlock{_id}", errors=_ERRORS,
        raw=Raw("A form with the password.", {"application/x-www-form-urlencoded": _FORM}),
        answers=[Answer(303, "The password is accepted, and the browser is redirected to the link.")],
    )(unlock_link)  # fmt: skip


async def for_people(call: Call, answer: Awaitable[web.StreamResponse]) -> web.StreamResponse:
    """Await and return the answer. If it raises an AtollError and a browser asks for a page, return a page that
    explains the error, or asks for the password. For other clients the error is raised."""
    try:
        return await answer
    except AtollError as error:
        if not _is_person(call):
            raise
        call.error = error
        if isinstance(error, PasswordNeeded):
            page = password_page(error.code == "WrongPassword")
        elif isinstance(error, BucketClosed):
            page = ended_page("These files are being restored", "Keep this link, and try again later.")
        elif isinstance(error, Unavailable):
            page = ended_page("Not reachable at the moment", "Try again in a minute.")
        else:
            told = str(error)
            title = "A file is encrypted" if isinstance(error, KeyNeeded) else "This did not work"
            page = ended_page(*WHY.get(error.code, (title, told[:1].upper() + told[1:] + ".")))
        return _page(page, error.status)


def _is_person(call: Call) -> bool:
    """Whether the request's Accept header names text/html, as a browser's does. False for HEAD."""
    return call.method != "HEAD" and "text/html" in call.request.headers.get("Accept", "")


def _page(page: str, status: int = 200) -> web.Response:
    """Answer with this HTML, under the headers of a link's page, which allow only its own scripts (`link_headers`)."""
    return web.Response(
        status=status,
        body=page.encode("utf-8", "replace"),
        headers=link_headers(style_hash(), script_hashes()),
    )


# --- passwords


def _cookie(token: str) -> str:
    """The name of the cookie that proves that a link's password was entered."""
    return f"atoll-link-{token[-8:]}"


def _password(header: str | None) -> str | None:
    """The password in `Authorization: Basic`; None if there is none. The header's user name is ignored."""
    scheme, _, words = (header or "").partition(" ")
    if scheme.lower() != "basic":
        return None
    try:
        return base64.b64decode(words.strip(), validate=True).partition(b":")[2].decode("utf-8", "replace")
    except (binascii.Error, ValueError):
        return None


# --- an object


async def _link(call: Call, token: str) -> Link:
    call.link_id = id_of_token(token)
    password = _password(call.request.headers.get("Authorization"))
    proof, links = call.request.cookies.get(_cookie(token), ""), call.context.accounts.links
    return await links.open(token, password, call.origin.network, proof, partial(settled, link_context(call)))


async def _open(call: Call, token: str, name: bytes, wanted: _Wanted) -> Opened:
    """Find the link of a token, act for its user within what the link shares, and answer with what it opens."""
    link, credentials = await _link(call, token), call.context.accounts.credentials
    granted = Grant(link.bucket, link.key.decode("utf-8", "replace"), True, False)
    principal = await credentials.without_session(link.user, (granted,), link)
    if principal is None:
        raise no_link()
    call.act_for(principal)
    if link.receives:
        return await _receiving(call, link, name)
    if name and not link.is_prefix:
        raise no_link()
    key = _folder(link) + name
    try:
        if not link.is_prefix:
            return await _object(call, link, link.key, link.version or None, wanted)
        if key.endswith(b"/") or not name:
            return await _list(call, link, link.key if link.key.startswith(key) else key, wanted)
        return await _object(call, link, key, None, wanted)
    except NotFound as error:
        raise _hidden(error) from None
    except Forbidden:  # its message names the bucket
        raise Denied("this may not be read through the link; ask the person who sent it") from None


async def _receiving(call: Call, link: Link, name: bytes) -> web.Response:
    """The page for sending files, which is all that such a link shows (DROP-1)."""
    if name or not _is_person(call):
        raise Denied("this link only receives files; with curl: -T FILE LINK/", code="LinkReceives")
    now = await call.context.accounts.tables.links.get(link.user + link.id)
    try:
        bucket, _ = await call.context.gate.look(link.bucket, fresh=True)
    except NotFound:
        raise no_link() from None
    if now is None or (bucket.id, bucket.tenant) != (link.bucket_id, call.principal.caller.tenant):
        raise no_link()
    if bucket.is_closed:
        raise BucketClosed
    if left := Intake.of(now).left:
        return _page(receiving_page(left, _sender(call, link)))
    return _page(
        ended_page("This link is full", "It takes no more files. Ask the person who sent it for a new one.")
    )


def _folder(link: Link) -> bytes:
    """The shared prefix up to and including its last slash. Names in the link are relative to it."""
    return link.key[: link.key.rfind(b"/") + 1]


async def _object(
    call: Call, link: Link, key: bytes, version: str | None, wanted: _Wanted
) -> web.StreamResponse:
    """Answer with the object as a download. A browser gets the object's page instead, unless the query has `download`
    or `show`. With `show`, the content is sent for the page to show, also in place of a `preview` that cannot be made.

    Sending the content counts as a download of the link. If the link has a limit, only a Range request that continues a
    download is exempt (GUEST-3). Without a limit, all Range requests and previews are.
    """
    call.only("download", "show", "preview", *(["after"] if link.is_prefix else []))
    _check(link, key)
    permit, shows = await call.need(Action.GetObject, link.bucket, key, version), wanted.show
    inline = call.method == "GET" or wanted.preview is not None
    found = await permit.objects.find(link.bucket, key, inline=inline, version=version, customer=AS_STORED)
    await _still_shared(call, permit, link, found.head)
    if found.head.needs_key:
        raise KeyNeeded(
            "this file is encrypted with its owner's key (SSE-C), so no link can open it; ask the person who sent the link"
        )
    if wanted.preview is not None:
        if link.most:
            raise no_preview("its link has a limit of downloads")
        try:
            return await answer_preview(call, permit, found, wanted.preview)
        except AtollError as error:
            if not shows or not (error.code == "NoPreview" or isinstance(error, Unavailable)):
                raise
    if _is_person(call) and not shows and not wanted.download:
        return await _file(call, permit, link, found, wanted.after)
    headers = _headers(found, key)
    shown = type_of(text_of(key), found.head.content_type)
    if shows and kind_of(shown) not in (TEXT, ""):
        if not kind_of(found.head.content_type):
            headers["Content-Type"] = shown
        if found.head.key_number:
            headers["Cache-Control"] = "no-store"  # PREVIEW-2
        headers["Content-Disposition"] = headers["Content-Disposition"].replace("attachment", "inline", 1)
        headers |= STORED

    links, network = call.context.accounts.links, call.origin.network
    content = key + b"\0" + found.head.etag.encode()
    if call.method == "HEAD":
        await links.check(link, network, content)

    async def count() -> None:
        """Count the download (`Links.count`, which may refuse it), unless it is a preview of a link without a limit."""
        if link.most or not shows:
            await links.count(link, network, content, continued="Range" in call.request.headers)

    return await answer_object(call, found, headers, count)


async def _file(call: Call, permit: Permit, link: Link, found: Found, after: bytes) -> web.StreamResponse:
    """Return the page of an object. `after`: where the page of its folder begins that lists it."""
    head, sender, name = found.head, _sender(call, link), _name(found, found.key)
    is_text = sender.left is None and kind_of(head.content_type) == TEXT
    file = File(
        name, head.size, changed_us(head.metadata, head.stored_us), type_of(text_of(found.key), head.content_type),
        await _beginning(permit, found) if is_text else "",
        await _place(call, link, found.key, after) if link.is_prefix else None,
    )  # fmt: skip
    return _page(file_page(file, sender))


async def _place(call: Call, link: Link, key: bytes, after: bytes) -> Place:
    folder, name = key[: key.rfind(b"/") + 1], key.rpartition(b"/")[2]
    last = unquote(call.request.raw_path.partition("?")[0].rpartition("/")[2])
    here = "./" + quote(last[: last.rfind("/") + 1], safe="")  # slashes of the address may be encoded
    try:
        entries, _ = await _entries(call, link, max(folder, link.key, key=len), after, b"/", SORTED_MOST)
    except Forbidden:
        return Place()
    return place_of(text_of(name), Folder("", here, entries, False, text_of(after)))


def _sender(call: Call, link: Link) -> Sender:
    """Raises NotFound (410) if no download is left."""
    if link.most and link.used >= link.most:
        raise used_up()
    name = "" if link.user == ROOT_USER else call.principal.name
    return Sender(name, link.until_us, link.most - link.used if link.most else None, link.is_partial)


async def _beginning(permit: Permit, found: Found) -> str:
    """Return the object's first TEXT_BYTES, unpacked if it is stored as gzip, and decoded as UTF-8; "" if it cannot be
    unpacked, or a zero byte near its start shows it to be binary."""
    read = b""
    pieces = permit.objects.read(found, 0, min(found.head.size, TEXT_BYTES), ahead=False)
    async with contextlib.aclosing(pieces) as every:
        async for piece in every:
            read += piece.data
    packed = split(found.head.metadata)[0].get("Content-Encoding", "").lower()
    if packed == "gzip":
        try:
            read = zlib.decompressobj(zlib.MAX_WBITS | 16).decompress(read, TEXT_BYTES)
        except zlib.error:
            return ""
    if packed in ("br", "zstd", "deflate", "compress") or 0 in read[:FORM_BYTES]:
        return ""
    return codecs.getincrementaldecoder("utf-8")("replace").decode(read)  # the end may be within a character


def _check(link: Link, key: bytes) -> None:
    """Raise NotFound for a key outside of what is shared."""
    if not (key.startswith(link.key) if link.is_prefix else key == link.key):
        raise NotFound("this link has no such object", code="NoSuchKey")


async def _still_shared(call: Call, permit: Permit, link: Link, read: Head | None = None) -> None:
    """Refuse what has just been read if another bucket has the name by now, or if the cached link was outdated by a
    rename (GUEST-5). The read has refreshed the bucket's record. An old object was there before any such rename."""
    if (await permit.objects.buckets.find(link.bucket)).id != link.bucket_id:
        raise no_link()
    is_old = read is not None and read.modified_us < call.context.replica.env.wall_us() - SKEW_S * SECOND_US
    if not is_old and await call.context.accounts.links.has_moved(link):
        raise _Outdated("what this link opens is being moved; try again")


def _hidden(error: NotFound) -> NotFound:
    """The error to show to a guest in place of `error`. It names neither bucket nor key, and reports a missing bucket
    as a missing link."""
    if error.code in ("NoSuchLink", "LinkExpired", "LinkUsedUp"):
        return error
    if error.code == "NoSuchBucket":
        return no_link()
    return NotFound("this link has no such object", code="NoSuchKey")


def _headers(found: Found, key: bytes) -> dict[str, str]:
    """The object's headers for a download through a link, as an attachment. User metadata and HIDDEN are left out;
    SECRET and UNTRUSTED are added."""
    own = "\0"  # no header begins so
    told = {
        name: value for name, value in object_headers(found.head, own).items() if not name.startswith(own)
    }
    told["Content-Disposition"] = disposition("attachment", _name(found, key)) or "attachment"
    told |= SECRET | UNTRUSTED
    return {name: value for name, value in told.items() if name not in HIDDEN}


def _name(found: Found, key: bytes) -> str:
    """The name under which browsers save the object: that in its Content-Disposition, else its key's last segment."""
    given = object_headers(found.head, "").get("Content-Disposition", "")
    name = names_in(given)[1] or key.rstrip(b"/").rpartition(b"/")[2].decode()
    return name.encode("utf-8", "replace").decode()


# --- a prefix


async def _list(call: Call, link: Link, prefix: bytes, wanted: _Wanted) -> Opened:
    """Answer with up to `limit` objects and folders below a prefix: as HTML for people, else as JSON. With `zip`, send
    all objects as a zip file. If the link is used up, the page and the zip file raise NotFound (410), but the JSON is
    still sent."""
    call.only("after", "limit", "delimiter", "zip")
    _check(link, prefix)
    folder = prefix[: prefix.rfind(b"/") + 1]
    title = folder.rstrip(b"/").rpartition(b"/")[2].decode("utf-8", "replace") or "Shared files"
    if wanted.zip:
        return await _whole(call, link, prefix, title)
    if not _is_person(call):
        page = await _listed(call, link, prefix, wanted.after, wanted.delimiter, wanted.limit)
        return Reply(listing_of(page), headers=SECRET)
    most = wanted.limit if "limit" in call.query else SORTED_MOST
    entries, goes_on = await _entries(call, link, prefix, wanted.after, wanted.delimiter, most)
    last = call.request.raw_path.partition("?")[0].rpartition("/")[2]
    here = f"./{last}" if not last or last.upper().endswith("%2F") else f"./{last}/"
    shown = Folder(title, here, entries, folder == _folder(link), text_of(wanted.after), goes_on)
    return _page(folder_page(shown, _sender(call, link)))


async def _listed(
    call: Call, link: Link, prefix: bytes, after: bytes, delimiter: bytes, limit: int
) -> listing.Listing:
    """A page of what is below a prefix. Its names, and `after`, are those within the prefix's folder."""
    folder = prefix[: prefix.rfind(b"/") + 1]
    permit, whole = await permitted_page(
        call, link.bucket, prefix, delimiter, after and folder + after, limit
    )
    await _still_shared(call, permit, link)
    return _within(whole, len(folder))


async def _entries(
    call: Call, link: Link, prefix: bytes, after: bytes, delimiter: bytes, most: int
) -> tuple[list[Entry], str | None]:
    """Up to `most` files and folders in the order for people, without system files, and the name after which more follow."""
    entries: list[Entry] = []
    while True:
        limit = min(most - len(entries), MAX_LIMIT)
        page = await _listed(call, link, prefix, after, delimiter, limit)
        entries += [Entry(text_of(name)) for name in page.prefixes]
        entries += [
            Entry(text_of(name), head.size, head.content_type, head.needs_key) for name, head in page.objects
        ]
        is_slow = len(page.prefixes) + len(page.objects) < limit - 1  # its time went into deleted keys
        if page.next is None or len(entries) >= most or is_slow:
            shown = in_order(entry for entry in entries if not entry.is_system_file)
            return shown, None if page.next is None else text_of(page.next)
        after = page.next


def _within(page: listing.Listing, behind: int) -> listing.Listing:
    """A page whose names omit their first `behind` bytes, without the object that stands for the folder itself."""
    objects = [(key[behind:], head) for key, head in page.objects if len(key) > behind]
    return listing.Listing(
        objects, [prefix[behind:] for prefix in page.prefixes], page.next and page.next[behind:]
    )


async def _whole(call: Call, link: Link, prefix: bytes, title: str) -> web.StreamResponse:
    """Answer with all objects below a prefix as one zip file, which counts as one download. Raises Invalid for more
    than `archives.NAMES_MOST` objects."""
    call.operation = "get_archive"
    links, network = call.context.accounts.links, call.origin.network
    await links.check(link, network)  # refuse before all objects are looked up
    permit = await call.need(Action.ListBucket, link.bucket, params=Params(prefix=prefix))

    async def count() -> None:
        await _still_shared(call, permit, link)
        await links.count(link, network, b"zip\0" + prefix, continued=False)

    return await send_archive(call, Selection(link.bucket, prefix), f"{title}.zip", count)
