"""/v1/archives: a folder, or some of its contents, as a zip file that is made while it is sent.

The address of an archive says what is in it. So any peer can make the archive, and nothing is stored for it.

ARCHIVE-3  The versions of the objects are chosen before the first byte is sent. If one of them cannot be read any more,
    or was replaced in a bucket without versions, the connection is reset before the announced length is reached.
ARCHIVE-4  The gate judges each object when the archive is planned, and again before the object is sent. One that the sender
    may not read, or that needs its client's key, refuses the whole archive, which is never silently incomplete.
ARCHIVE-5  A selection that is described by what it leaves out has exactly the names that were selected, or is refused.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
import contextlib
import hashlib
import math
import re
import zlib
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Iterator
from functools import partial
from itertools import filterfalse, islice
from typing import Annotated, Final, NamedTuple
from urllib.parse import quote, urlencode

from aiohttp import web
from msgspec import Meta, Struct

from peer.access.actions import Action
from peer.access.facts import Params
from peer.access.gate import Permit
from peer.accounts.passes import SIGNED_S
from peer.api.context import Call
from peer.api.data.objects import permitted_page
from peer.api.declare import Answer, route
from peer.api.headers import DISPOSITION
from peer.base.filetimes import changed_us
from peer.base.shapes import Count, about
from peer.base.tasks import cancel_all
from peer.console.archive import Archive, Member, Plan, plan
from peer.errors import AtollError, Invalid, KeyNeeded, NotFound, Unavailable, invalid_argument
from peer.http.dispositions import disposition
from peer.http.headers import UNTRUSTED
from peer.http.sending import Sender
from peer.http.urls import decode_name
from peer.objects.encryption.customer import STORED
from peer.objects.heads import Found, Head
from peer.objects.listing import list_objects
from peer.objects.pages import MAX_LIMIT

ARCHIVES: Final = "/v1/archives/"
NAMES_MOST: Final = 50_000
"""Objects in one archive."""
SELECTED_BYTES: Final = 1 << 20
"""Bytes of the names in one selection."""
ADDRESS_MOST: Final = 7_500
"""The longest address in characters. Proxies accept 8,000."""
AHEAD: Final = 16
"""Objects that are looked up at once."""
WRITTEN_BYTES: Final = 64 * 1024
"""Bytes are collected up to this size, so that small files are sent together."""
RESERVED_NAMES: Final = 250
"""Room for names is reserved in steps of this many. The first step also stands for an archive's other memory."""
FREEING_S: Final = 0.25
"""Time for archives that were cut off to give their room back."""
ZERO: Final = b"\xc0\x80"
"""Stands for a zero byte within a packed name, because zero bytes separate the names. UTF-8 never has these bytes."""
_PROOF: Final = re.compile(r"/([0-9]{1,18})/([0-9a-f]{32})")
"""The last entry of `but`: when the selection was made, in µs, and the digest of its names. No name in a folder has this
form, so peers before 0.11 pass over it."""
_FOLDER: Final = "The folder, as in `2026/`. By default the whole bucket."
_ZIP: Final = (
    "The zip file, which is not compressed. If a part of it cannot be read, the connection ends before Content-Length"
    " is reached."
)


class Selection(NamedTuple):
    """What an archive contains: everything below `prefix`, or only `names` there, or everything except `but`. A name that
    ends with a slash is a folder. Names in the archive omit the prefix up to its last slash."""

    bucket: str
    prefix: bytes
    names: tuple[str, ...] = ()
    but: tuple[str, ...] = ()

    @property
    def folder(self) -> bytes:
        """The prefix up to and including its last slash. Names in the archive omit it."""
        return self.prefix[: self.prefix.rfind(b"/") + 1]

    @property
    def keys(self) -> list[bytes]:
        """`prefix` + name for each of `names`; one that ends with a slash stands for a folder. Without names, only
        `prefix`."""
        return [self.prefix + name.encode() for name in self.names] or [self.prefix]

    def is_folder(self, key: bytes) -> bool:
        """Whether one of `keys` stands for all objects below it."""
        return not self.names or key.endswith(b"/")

    def name_of(self, key: bytes) -> str:
        """The file or folder right below `prefix` to which a key belongs."""
        name, slash, _ = key[len(self.prefix) :].decode().partition("/")
        return name + slash


class ArchivedObject(NamedTuple):
    """An object that will be sent."""

    key: bytes
    size: int
    modified_us: int
    changed_us: int
    etag: str
    version: str | None
    """None in a bucket that keeps no versions."""


class WantedArchive(Struct):
    bucket: str
    prefix: Annotated[str, about(_FOLDER)] = ""
    title: str | None = None
    """The name of the zip file, without `.zip`."""
    names: (
        Annotated[list[Annotated[str, Meta(min_length=1)]], Meta(min_length=1, max_length=NAMES_MOST)] | None
    ) = None
    """Include only these objects and folders, named relative to the prefix. A name that ends with a slash is a folder."""


class PlannedArchive(Struct):
    """What the zip file will contain. Nothing is stored for it."""

    path: str
    objects: Count
    bytes: Count
    """The total size of the objects."""
    length: Count
    """The size of the zip file, in bytes."""
    for_s: int | None
    """For how many seconds the address works without credentials; null if it needs them."""


# --- requests


@route(
    "POST /v1/archives", "list_objects", Action.GetObject, by_handler=True, what="the archive", most=4 * SELECTED_BYTES,
    secret=True, errors=[404],
)  # fmt: skip
async def plan_archive(call: Call, body: WantedArchive) -> PlannedArchive:
    """Plan a zip file of a folder, or of a selection in it, and get the address from which to download it.

    If the sender has a session, the address needs no credentials, and ends with the session.
    """
    names = tuple(body.names or ())
    selection = Selection(body.bucket, body.prefix.encode(), names)
    path = ARCHIVES + quote(f"{body.title or _title(selection)}.zip".replace("/", "_"), safe="")
    if len(path + _query(selection)) > ADDRESS_MOST:
        selection = await _inverted(call, selection)
    address = f"{path}?{_query(selection)}"
    if len(address) > ADDRESS_MOST:
        raise Invalid(
            f"{len(names)} single names do not fit into an address; select whole folders, or fewer files",
            code="SelectionTooLarge",
        )
    if call.principal.session:
        seal = call.context.accounts.passes.issue(call.principal, _sealed(address))
        address += f"&signed={seal}"
    async with _planned(call, selection) as (_, stored, planned):
        size = sum(one.size for one in stored)
        return PlannedArchive(
            address, len(stored), size, planned.length, SIGNED_S if call.principal.session else None
        )


async def _inverted(call: Call, selection: Selection) -> Selection:
    """Describe the selection by what it leaves out of its folder, which is shorter if nearly all is selected. Return it
    unchanged if that is not possible: one of the names is not there, or the folder is too large. The sender must be
    allowed to list the whole folder."""
    behind, there = len(selection.prefix), set[str]()
    after: bytes | None = b""
    while after is not None and len(there) < NAMES_MOST:
        _, page = await permitted_page(call, selection.bucket, selection.prefix, b"/", after)
        there.update(key[behind:].decode() for key in (*(key for key, _ in page.objects), *page.prefixes))
        after = page.next
    there.discard("")  # the folder itself
    if after is not None or not there.issuperset(selection.names):
        return selection
    proof = f"/{call.context.replica.env.wall_us()}/{_digest(selection.names)}"
    return selection._replace(names=(), but=(*sorted(there.difference(selection.names)), proof))


def _digest(names: Iterable[str]) -> str:
    return hashlib.sha256(b"\xff".join(sorted({name.encode() for name in names}))).hexdigest()[:32]


def _as_selected(selection: Selection, stored: list[ArchivedObject]) -> list[ArchivedObject]:
    """Leave out the names that were added to the folder after it was selected (ARCHIVE-5). Times only suggest which
    these are; the digest decides."""
    proof = _PROOF.fullmatch(selection.but[-1]) if selection.but else None
    if proof is None:
        return stored
    for until_us in (math.inf, int(proof[1])):
        names = {selection.name_of(one.key) for one in stored if one.modified_us <= until_us} - {""}
        if _digest(names) == proof[2]:
            return [one for one in stored if selection.name_of(one.key) in names]
    raise Invalid(
        "the folder has changed since these files were selected; select them again", code="SelectionChanged"
    )


@route(
    "GET /v1/archives/{archive}", "get_archive", Action.GetObject, by_handler=True,
    answers=[Answer(200, _ZIP, [DISPOSITION], {"application/zip": None})],
)  # fmt: skip
@route(
    "HEAD /v1/archives/{archive}", "get_archive", Action.GetObject, by_handler=True, id="headArchive",
    summary=
        "Get the size of a zip file without downloading it.",
        answers=[Answer(200, "The headers of the zip file.", [DISPOSITION])],
)  # fmt: skip
async def get_archive(
    call: Call, archive: Annotated[str, about("The name of the zip file.")], *, bucket: str,
    prefix: Annotated[str, about(_FOLDER)] = "",
    names: Annotated[str, about("A selection in the folder, encoded as POST /v1/archives does it.")] = "",
    but: Annotated[str, about("What to leave out of the folder, encoded like `names`.")] = "",
) -> web.StreamResponse:  # fmt: skip
    """Download a folder, or a selection in it, as a zip file.

    Names that some file systems cannot store are changed, and the zip file lists these changes. If the sender may not read
    one of the objects, the whole request is refused.
    """
    return await send_archive(call, _selection(bucket, prefix, names, but), archive)


async def get_signed_archive(call: Call, path: str, seal: str) -> web.StreamResponse:
    """Check the signature of an archive's URL, act for the user who signed, and answer with the zip file. This is for
    browsers, which send no other credentials. `seal`: the signature; `path`: the path as it was sent."""
    selection = _selection(*map(call.argument, ("bucket", "prefix", "names", "but")))
    address = path + "?" + _query(selection)
    call.act_for(await call.context.accounts.credentials.of_pass(seal, _sealed(address)))
    call.operation = "get_archive"
    return await send_archive(call, selection, decode_name(path.rpartition("/")[2]))


def _title(selection: Selection) -> str:
    """The name of an archive, without `.zip`, if the request gives none. If the selection names one folder and nothing
    else, it is that folder's name. Otherwise it is that of the prefix's folder, or of the bucket if there is none."""
    (one, *more) = selection.names or ("",)
    within = selection.folder.decode() if more or not one.endswith("/") else one
    return within.removesuffix("/").rpartition("/")[2] or selection.bucket


def _sealed(address: str) -> str:
    """The text that is signed for an archive's URL: its hash. The signature contains this text and is appended to the
    URL, so the text has to be short."""
    return "archive " + hashlib.sha256(address.encode()).hexdigest()


def _query(selection: Selection) -> str:
    """The query string that describes a selection; always the same for one selection."""
    told = {
        "bucket": selection.bucket,
        "prefix": selection.prefix.decode(),
        "names": _packed(selection.names),
        "but": _packed(selection.but),
    }
    return urlencode({name: value for name, value in told.items() if value}, quote_via=quote)


def _selection(bucket: str, prefix: str, names: str, but: str) -> Selection:
    if not bucket:
        raise invalid_argument("name the bucket, as in ?bucket=photos&prefix=2026/")
    return Selection(bucket, prefix.encode(), _unpacked(names), _unpacked(but))


def _packed(names: tuple[str, ...]) -> str:
    """Names as a parameter of an address: compressed, in base64."""
    if not names:
        return ""
    joined = b"\0".join(name.encode().replace(b"\0", ZERO) for name in names)
    return base64.urlsafe_b64encode(zlib.compress(joined, 9)).decode().rstrip("=")


def _unpacked(packed: str) -> tuple[str, ...]:
    """Return the names that `_packed` has encoded. Raises Invalid if they are damaged or exceed SELECTED_BYTES."""
    if not packed:
        return ()
    opener = zlib.decompressobj()
    try:
        text = opener.decompress(base64.urlsafe_b64decode(packed + "=" * (-len(packed) % 4)), SELECTED_BYTES)
        if not opener.eof:
            raise ValueError
        return tuple(name.replace(ZERO, b"\0").decode() for name in text.split(b"\0"))
    except (binascii.Error, zlib.error, ValueError):
        raise invalid_argument("the address is damaged; get a new one with POST /v1/archives") from None


# --- what is in it


@contextlib.asynccontextmanager
async def _planned(
    call: Call, selection: Selection, *, guest: bool = False
) -> AsyncIterator[tuple[Permit, list[ArchivedObject], Plan]]:
    """Yield a permit for the bucket, the selected objects, each once, and the plan of their archive. Their names count
    towards the peer's limit (`context.ArchiveNames`), until the block ends. `guest`: the sender has
    only a share link."""
    bucket = selection.bucket
    for key in selection.keys:
        if selection.is_folder(key):
            permit = await call.need(Action.ListBucket, bucket, params=Params(prefix=key))
        else:
            permit = await call.need(Action.GetObject, bucket, key)
    found: dict[bytes, ArchivedObject] = {}
    room, held = call.context.archived, 0
    try:
        async with contextlib.aclosing(_stored(call, permit, selection)) as every:
            async for key, head in every:
                await _need_object(call, permit, bucket, key, head)
                if head.needs_key and head.size:
                    raise KeyNeeded(
                        f"{key[len(selection.folder) :].decode()[-80:]!r} is encrypted with its owner's key (SSE-C), so it"
                        " cannot go into a zip file; download the other files without it"
                    )
                if len(found) == NAMES_MOST:
                    raise Invalid(
                        f"an archive has at most {NAMES_MOST:,} files; select fewer, or use `atoll get -r`",
                        code="TooManyObjects",
                    )
                if len(found) == held:
                    await _reserve(call, guest=guest)
                    held += RESERVED_NAMES
                version = None if head.is_null else head.version
                changed = changed_us(head.metadata, head.stored_us)
                found[key] = ArchivedObject(key, head.size, head.modified_us, changed, head.etag, version)
        if not found:
            raise NotFound("there is no file in this folder", code="NoSuchKey")
        stored = await asyncio.to_thread(_as_selected, selection, list(found.values()))
        yield permit, stored, await asyncio.to_thread(_plan, stored, len(selection.folder))
    finally:
        room.give(held, guest=guest)


async def _reserve(call: Call, *, guest: bool) -> None:
    """Reserve room for more names, if necessary that of archives whose clients stall. Raises Unavailable."""
    room = call.context.archived
    try:
        room.take(RESERVED_NAMES, guest=guest)
    except Unavailable:
        if not sum(map(call.context.transfers.cut_if_stalled, room.sending)):
            raise
        await asyncio.sleep(FREEING_S)
        room.take(RESERVED_NAMES, guest=guest)


async def _need_object(call: Call, permit: Permit, bucket: str, key: bytes, head: Head) -> None:
    """Raise Denied unless the sender may read this object (ARCHIVE-4). A permit for each would keep all heads in memory."""
    if not await permit.allows(Action.GetObject, key, head):
        await call.need(Action.GetObject, bucket, key, params=Params(head=head))


def _plan(stored: list[ArchivedObject], behind: int) -> Plan:
    """Plan the archive of these objects. Their names in it are their keys without the first `behind` bytes, unless
    `_name` or `plan` has to change them."""
    return plan([Member(_name(one, behind), one.size, one.changed_us) for one in stored])


def _name(one: ArchivedObject, behind: int) -> str:
    """The name of an object in the archive: its key without the first `behind` bytes. If the object has content, but
    that name is empty or ends with a slash, `_` is appended."""
    name = one.key[behind:].decode()
    return (
        f"{name}_" if one.size and name[-1:] in ("", "/") else name
    )  # else it would be unpacked as a folder


async def _stored(call: Call, permit: Permit, selection: Selection) -> AsyncGenerator[tuple[bytes, Head]]:
    """Yield the objects of a selection; overlapping names yield an object twice. An empty object that stands for the
    selection's own folder is left out. Raises NotFound if an object that is named singly is missing."""
    but = frozenset(selection.but)
    for folder in filter(selection.is_folder, selection.keys):
        async for key, head in _objects_below(call, permit, selection.bucket, folder):
            if selection.name_of(key) not in but and (head.size or key != selection.folder):
                yield key, head
    single = filterfalse(selection.is_folder, selection.keys)
    finds = (partial(permit.objects.find, selection.bucket, key, inline=False) for key in single)
    async with contextlib.aclosing(_find_ahead(finds)) as heads:
        async for found in heads:
            yield found.key, found.head


async def _objects_below(
    call: Call, permit: Permit, bucket: str, prefix: bytes
) -> AsyncGenerator[tuple[bytes, Head]]:
    """All objects below a prefix. An empty object that stands for a folder is left out if the folder has other objects."""
    folder: tuple[bytes, Head] | None = None
    after: bytes | None = b""
    while after is not None:
        page = await list_objects(
            permit.objects,
            call.context.replica,
            bucket,
            prefix=prefix,
            delimiter=b"",
            after=after,
            limit=MAX_LIMIT,
        )
        for key, head in page.objects:
            if folder is not None and not key.startswith(folder[0]):
                yield folder
            folder = None
            if key.endswith(b"/") and not head.size:
                folder = key, head
            else:
                yield key, head
        after = page.next
    if folder is not None:
        yield folder


async def _find_ahead(finds: Iterator[Callable[[], Awaitable[Found]]]) -> AsyncGenerator[Found]:
    """Call these look-ups of objects, up to AHEAD at once, and yield their results in order. Closing the generator
    cancels those under way."""
    coming: deque[asyncio.Future[Found]] = deque()
    try:
        while True:
            coming += [asyncio.ensure_future(find()) for find in islice(finds, AHEAD - len(coming))]
            if not coming:
                return
            yield await coming.popleft()
    finally:
        await cancel_all(*coming)


# --- sending


async def send_archive(
    call: Call, selection: Selection, name: str, count: Callable[[], Awaitable[None]] | None = None
) -> web.StreamResponse:
    """Answer with the archive as a download with the file name `name`; for HEAD with its headers.

    `count` is for share links. It is called before the first byte, except for HEAD, and can refuse with an error. With
    it, the archive counts towards the limit for guests. An error after the first byte aborts the connection
    (ARCHIVE-3).
    """
    async with _planned(call, selection, guest=count is not None) as (permit, stored, planned):
        headers = {
            "Content-Type": "application/zip",
            "Content-Disposition": disposition("attachment", name) or "attachment",
            "Content-Length": str(planned.length),
            "Cache-Control": "private, no-store",
            "Accept-Ranges": "none",
            **UNTRUSTED,
        }
        if call.method == "HEAD":
            return web.Response(headers=headers)
        finds = (partial(_unchanged, call, permit, selection.bucket, one) for one in stored)
        async with contextlib.aclosing(_find_ahead(finds)) as heads:
            first = await anext(heads)
            if count is not None:
                await count()
            with _Sending(call, headers) as sending:
                await sending.begin()
                members = iter(planned.members)
                if planned.changed:
                    await sending.member(next(members), planned.changed)
                await sending.member(next(members), first)
                for member in members:
                    await sending.member(member, await anext(heads))
                return await sending.finish(planned.length)


async def _unchanged(call: Call, permit: Permit, bucket: str, one: ArchivedObject) -> Found:
    """Look up the planned version of the object again, and return it. Raises NotFound if it is gone, and Unavailable
    (ObjectReplaced) if its size or ETag has changed since the archive was planned (ARCHIVE-3)."""
    # An empty object needs no key, such as the one that stands for a folder.
    found = await permit.objects.find(
        bucket, one.key, version=one.version, customer=None if one.size else STORED
    )
    await _need_object(call, permit, bucket, one.key, found.head)
    if (found.head.size, found.head.etag) != (one.size, one.etag):
        raise Unavailable(
            f"{one.key[:80].decode('utf-8', 'replace')!r} was replaced while the archive was being sent; download it again",
            code="ObjectReplaced",
        )
    return found


class _Sending(Sender):
    """Sends one archive to a client."""

    def __init__(self, call: Call, headers: dict[str, str]) -> None:
        self._archive = Archive()
        super().__init__(call, 200, headers, self._archive.add)
        self._held: list[bytes] = []
        self._held_bytes = 0
        self._room_for_names = call.context.archived
        self._room_for_names.sending.add(self.outflow)

    def done(self) -> None:
        self._room_for_names.sending.discard(self.outflow)
        super().done()

    async def member(self, member: Member, content: Found | bytes) -> None:
        """Write one file of the archive. `content`: its bytes, or an object that is read meanwhile. Its last bytes may
        wait for the next `_flush`."""
        await self._write(self._archive.begin(member))
        if isinstance(content, bytes):
            await self._add(content)
        elif member.size <= WRITTEN_BYTES:
            pieces = self._objects.read(content, 0, member.size, ahead=False)
            async with contextlib.aclosing(pieces):
                whole = b"".join([bytes(piece.data) async for piece in pieces])
            await self._add(whole)
        else:
            await self._flush()
            await self.send_object(content, 0, member.size)
        await self._write(self._archive.end())

    async def finish(self, length: int) -> web.StreamResponse:
        """Send the end of the archive. Raises AtollError if the archive has not the announced length."""
        await self._write(self._archive.close())
        await self._flush()
        if self._sent_bytes != length:
            raise AtollError(f"an archive has {self._sent_bytes} bytes, but {length} were announced")
        return await self.end()

    async def _add(self, piece: bytes) -> None:
        """Write a piece of the current member's content, and add it to the member's CRC."""
        self._archive.add(piece)
        await self._write(piece)

    async def _write(self, piece: bytes) -> None:
        """Collect a piece, and send all collected pieces once they have WRITTEN_BYTES."""
        self._held.append(piece)
        self._held_bytes += len(piece)
        if self._held_bytes >= WRITTEN_BYTES:
            await self._flush()

    async def _flush(self) -> None:
        """Send the collected pieces as one, and count their bytes as traffic."""
        whole = self._held[0] if len(self._held) == 1 else b"".join(self._held)
        self._held, self._held_bytes = [], 0
        await self.send_bytes(whole)
