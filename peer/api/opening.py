"""/s/TOKEN: what a share link opens, without credentials. An object is a download; a prefix is a list of downloads.

Browsers, which ask for text/html, get a page (`peer.console.linkpage`) that shows what the link opens, with a button to
download it. Stored content never runs as a page of this address: it is sent in a sandbox, as an attachment unless the
page shows it, and browsers may not guess its type.
"""

from __future__ import annotations

import base64
import binascii
import codecs
import contextlib
from collections.abc import Awaitable
from typing import Any, Final
from urllib.parse import parse_qs

from aiohttp import web

from peer.accounts.links import PasswordNeeded, no_link, used_up
from peer.accounts.records import Grant, Link
from peer.api.archives import Selection, send_archive
from peer.api.arguments import read_body, truth
from peer.api.console import over_tls
from peer.api.context import Call
from peer.base.times import iso_time
from peer.console.headers import SECRET, STORED, link_headers
from peer.console.linkpage import (
    TEXT,
    Entry,
    File,
    Folder,
    ended_page,
    file_page,
    folder_page,
    kind_of,
    password_page,
    style_hash,
)
from peer.errors import AtollError, NotFound, Unavailable
from peer.http.dispositions import disposition, names_in
from peer.http.headers import UNTRUSTED, object_headers
from peer.http.sending import answer_object
from peer.http.urls import parse_int
from peer.objects.heads import Found
from peer.objects.listing import Listing, list_objects
from peer.objects.pages import MAX_LIMIT

HIDDEN = ("Expires",)
"""Headers of an object that are left out, because they say how long caches may keep it."""
TEXT_BYTES: Final = 64 * 1024
"""How much of a text the page shows."""
FORM_BYTES: Final = 4096
WHY: Final = {
    "NoSuchLink": (
        "This link opens nothing",
        "It was revoked, or a part of its address is missing. Ask the person who sent it.",
    ),
    "LinkExpired": ("This link has expired", "Ask the person who sent it for a new one."),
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


async def open_link(call: Call, token: str, name: bytes) -> web.StreamResponse:
    """Answer with what a link opens; a browser gets errors as a page (`_for_people`).

    `name`: the path after the token, relative to the shared prefix's folder. With the prefix `a/b`, the name `bc` means
    the key `a/bc`. For a link to one object, `name` must be empty.
    """
    return await _for_people(call, _open(call, token, name))


async def take_password(call: Call, token: str, name: bytes) -> web.StreamResponse:
    """Check the password from the form, and redirect to the same path. A cookie for this link alone remembers that the
    password was right. `name` is not used."""
    return await _for_people(call, _enter(call, token))


async def _for_people(call: Call, answer: Awaitable[web.StreamResponse]) -> web.StreamResponse:
    """Await and return the answer. If it raises an AtollError and a browser asks for a page, return a page that
    explains the error, or asks for the password. For other clients the error is raised."""
    try:
        return await answer
    except AtollError as error:
        if not _is_person(call):
            raise
        if isinstance(error, PasswordNeeded):
            page = password_page(error.code == "WrongPassword")
        elif isinstance(error, Unavailable):
            page = ended_page("Not reachable at the moment", "Nothing is lost. Try again in a minute.")
        else:
            told = str(error)
            page = ended_page(*WHY.get(error.code, ("This did not work", told[:1].upper() + told[1:] + ".")))
        return _page(page, error.status)


def _is_person(call: Call) -> bool:
    """Whether the request's Accept header names text/html, as a browser's does. False for HEAD."""
    return call.method != "HEAD" and "text/html" in call.request.headers.get("Accept", "")


def _page(page: str, status: int = 200) -> web.Response:
    """Answer with this HTML, under the headers of a link's page, which allow no scripts (`link_headers`)."""
    return web.Response(
        status=status, body=page.encode("utf-8", "replace"), headers=link_headers(style_hash())
    )


# --- passwords


def _cookie(token: str) -> str:
    """The name of the cookie that proves that a link's password was entered."""
    return f"atoll-link-{token[-8:]}"


async def _enter(call: Call, token: str) -> web.StreamResponse:
    """Check the password in a form, set the cookie if the link has a password, and redirect to the same path. Raises
    PasswordNeeded if the password is wrong or missing, and otherwise as `Links.open`."""
    call.only()
    sent = await read_body(call, FORM_BYTES)
    password = parse_qs(sent.decode("utf-8", "replace")).get("password", [""])[0]
    links = call.context.accounts.links
    link = await links.open(token, password, call.origin.network)
    response = web.Response(status=303, headers=SECRET | {"Location": "?"})
    if link.password:
        response.set_cookie(
            _cookie(token), links.proof_of(link), path=f"/s/{token}", httponly=True, samesite="Lax",
            secure=over_tls(call),
        )  # fmt: skip
    return response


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


async def _open(call: Call, token: str, name: bytes) -> web.StreamResponse:
    """Find the link of a token, act for its user, and answer with what the link opens. `name`: the path after the
    token, relative to the shared prefix's folder. Raises PasswordNeeded unless the password, if there is one, is proven
    by Basic authentication or the cookie; Denied after too many wrong passwords; NotFound if the link is not valid."""
    links, credentials = call.context.accounts.links, call.context.accounts.credentials
    headers, proof = call.request.headers, call.request.cookies.get(_cookie(token), "")
    link = await links.open(token, _password(headers.get("Authorization")), call.origin.network, proof)
    granted = Grant(link.bucket, link.key.decode("utf-8", "replace"), True, False)
    principal = await credentials.without_session(link.user, (granted,))
    if principal is None:
        raise no_link()
    call.act_for(principal)
    if not link.is_prefix:
        if name:
            raise no_link()
        return await _object(call, link, link.key, link.version or None)
    key = _folder(link) + name
    if key.endswith(b"/") or not name:
        return await _list(call, link, link.key if link.key.startswith(key) else key)
    return await _object(call, link, key, None)


def _folder(link: Link) -> bytes:
    """The shared prefix up to and including its last slash. Names in the link are relative to it."""
    return link.key[: link.key.rfind(b"/") + 1]


async def _object(call: Call, link: Link, key: bytes, version: str | None) -> web.StreamResponse:
    """Answer with the object as a download. A browser gets the object's page instead, unless the query has `download`
    or `show`. With `show`, the content is sent as the page's preview.

    Sending the content counts as a download of the link. If the link has a limit, only a Range request that continues a
    download is exempt (GUEST-3). Without a limit, all Range requests and previews are.
    """
    call.only("download", "show")
    _check(link, key)
    shows, reads = truth(call, "show"), call.method == "GET"
    try:
        found = await call.context.objects.find(link.bucket, key, inline=reads, version=version)
    except NotFound as error:
        raise _hidden(error) from None
    await _same_bucket(call, link)
    if _is_person(call) and not shows and not truth(call, "download"):
        return await _file(call, link, key, found)
    headers = _headers(found, key)
    if shows and kind_of(found.head.content_type) not in (TEXT, ""):
        headers["Content-Disposition"] = headers["Content-Disposition"].replace("attachment", "inline", 1)
        headers |= STORED

    links, network = call.context.accounts.links, call.origin.network
    content = key + b"\0" + found.head.etag.encode()
    if call.method == "HEAD":
        await links.check(link, network, content)

    async def permit() -> None:
        """Count the download (`Links.count`, which may refuse it), unless it is a preview of a link without a limit."""
        if link.most or not shows:
            await links.count(link, network, content, continued="Range" in call.request.headers)

    return await answer_object(call, found, headers, permit)


async def _file(call: Call, link: Link, key: bytes, found: Found) -> web.StreamResponse:
    """Return the page of an object. If downloads are limited, it has no preview, because a preview would count as a
    download. Raises NotFound (410) if none is left."""
    head, left = found.head, _left(link)
    previews = left is None
    is_text = previews and kind_of(head.content_type) == TEXT
    return _page(
        file_page(
            File(
                _name(found, key), head.size, head.modified_us, head.content_type,
                await _beginning(call, found) if is_text else "", previews, left, link.is_prefix,
            )
        )
    )  # fmt: skip


def _left(link: Link) -> int | None:
    """How many downloads are left; None: any number. Raises NotFound (410) if there are none."""
    if not link.most:
        return None
    if link.used >= link.most:
        raise used_up()
    return link.most - link.used


async def _beginning(call: Call, found: Found) -> str:
    """Return the object's first TEXT_BYTES, decoded as UTF-8; "" if a zero byte near its start shows it to be
    binary."""
    read = b""
    pieces = call.context.objects.read(found, 0, min(found.head.size, TEXT_BYTES), ahead=False)
    async with contextlib.aclosing(pieces) as every:
        async for piece in every:
            read += piece.data
    if 0 in read[:FORM_BYTES]:
        return ""
    return codecs.getincrementaldecoder("utf-8")("replace").decode(read)  # the end may be within a character


def _check(link: Link, key: bytes) -> None:
    """Raise NotFound for a key outside of what is shared."""
    if not (key.startswith(link.key) if link.is_prefix else key == link.key):
        raise NotFound("this link has no such object", code="NoSuchKey")


async def _same_bucket(call: Call, link: Link) -> None:
    """Raise NotFound if the link's bucket was deleted and another one created under its name. Call it after a read in
    the bucket, because that read refreshes a stale cached record of the bucket."""
    if (await call.context.objects.buckets.find(link.bucket)).id != link.bucket_id:
        raise no_link()


def _hidden(error: NotFound) -> NotFound:
    """The error to show to a guest in place of `error`. It names neither bucket nor key, and reports a missing bucket
    as a missing link."""
    if error.code in ("NoSuchLink", "LinkUsedUp"):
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


async def _list(call: Call, link: Link, prefix: bytes) -> web.StreamResponse:
    """Answer with up to `limit` objects and folders below a prefix: as HTML for people, else as JSON. With `zip`, send
    all objects as a zip file. If the link is used up, the page and the zip file raise NotFound (410), but the JSON is
    still sent."""
    call.only("after", "limit", "delimiter", "zip")
    _check(link, prefix)
    folder = prefix[: prefix.rfind(b"/") + 1]
    title = folder.rstrip(b"/").rpartition(b"/")[2].decode("utf-8", "replace") or "Shared files"
    if truth(call, "zip"):
        return await _whole(call, link, prefix, title)
    after = call.argument("after").encode()
    try:
        listing = await list_objects(
            call.context.objects,
            call.context.replica,
            link.bucket,
            prefix=prefix,
            delimiter=call.argument("delimiter", "/").encode(),
            after=folder + after if after else b"",
            limit=parse_int(call.argument("limit", str(MAX_LIMIT)), "limit", 1, MAX_LIMIT),
        )
    except NotFound as error:
        raise _hidden(error) from None
    await _same_bucket(call, link)
    if not _is_person(call):
        return web.json_response(_listing_fields(listing, len(folder)), headers=SECRET)
    last = call.request.raw_path.partition("?")[0].rpartition("/")[2]
    here = f"./{last}" if not last or last.upper().endswith("%2F") else f"./{last}/"
    entries = [Entry(name.decode("utf-8", "replace")) for name in _behind(listing.prefixes, folder)]
    entries += [
        Entry(key[len(folder) :].decode("utf-8", "replace"), head.size, head.modified_us, head.content_type)
        for key, head in listing.objects
        if len(key) > len(folder)  # without the key of the folder itself
    ]
    goes_on = None if listing.next is None else listing.next[len(folder) :].decode("utf-8", "replace")
    return _page(folder_page(Folder(title, here, entries, folder == _folder(link), goes_on, _left(link))))


def _behind(keys: list[bytes], folder: bytes) -> list[bytes]:
    """The keys without their prefix `folder`."""
    return [key[len(folder) :] for key in keys]


async def _whole(call: Call, link: Link, prefix: bytes, title: str) -> web.StreamResponse:
    """Answer with all objects below a prefix as one zip file, which counts as one download. Raises Invalid for more
    than `archives.NAMES_MOST` objects."""
    call.operation = "get_archive"
    await call.context.accounts.links.check(
        link, call.origin.network
    )  # refuse before all objects are looked up

    async def permit() -> None:
        """Count one download. Raises NotFound if the link is used up, or its bucket was deleted or replaced."""
        await _same_bucket(call, link)
        await call.context.accounts.links.count(link, call.origin.network, b"zip\0" + prefix, continued=False)

    try:
        return await send_archive(call, Selection(link.bucket, prefix), f"{title}.zip", permit)
    except NotFound as error:
        raise _hidden(error) from None


def _listing_fields(listing: Listing, behind: int) -> dict[str, Any]:
    """A listing as JSON. Names omit their first `behind` bytes. The object that stands for the folder itself is left
    out."""

    def name(key: bytes) -> str:
        """The key as text, without its first `behind` bytes."""
        return key[behind:].decode("utf-8", "replace")

    return {
        "objects": [
            {
                "key": name(key),
                "size": head.size,
                "etag": head.etag,
                "modified": iso_time(head.modified_us),
                "content_type": head.content_type,
            }
            for key, head in listing.objects
            if len(key) > behind  # without the key of the folder itself
        ],
        "prefixes": [name(prefix) for prefix in listing.prefixes],
        "next": None if listing.next is None else name(listing.next),
    }
