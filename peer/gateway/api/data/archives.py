"""/v1/archives: streams a folder, or a selection in it, as a zip file.

The URL of an archive describes its contents, so any peer can build the archive, and nothing is stored for it.

ARCHIVE-3  The versions of the objects are chosen before the first byte is sent. If one of them cannot be read any more,
    or was replaced in a bucket without versions, the connection is reset before the announced length is reached.
ARCHIVE-4  Permissions are checked for each object when the archive is planned, and again before the object is sent. An
    object that is forbidden or encrypted with SSE-C fails the whole archive, so an archive is never silently incomplete.
ARCHIVE-5  A selection that is described by what it leaves out has exactly the names that were selected, or is refused.
"""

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
from datetime import tzinfo
from functools import partial
from itertools import filterfalse, islice
from typing import Annotated, Final, NamedTuple
from urllib.parse import quote, urlencode

from aiohttp import web
from msgspec import Meta, Struct

from atoll.errors import AtollError, Invalid, KeyNeeded, NotFound, Unavailable, invalid_argument
from peer.base.filetimes import changed_us
from peer.base.shapes import Count, about
from peer.base.tasks import cancel_all
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import permitted_page
from peer.gateway.api.data.zips import Archive, Member, Plan, plan, time_zone
from peer.gateway.api.declare import Answer, Header, route
from peer.gateway.http.dispositions import disposition
from peer.gateway.http.headers import UNTRUSTED
from peer.gateway.http.sending import Sender
from peer.gateway.http.urls import decode_name
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.gate import Permit
from peer.identity.accounts.passes import SIGNED_S
from peer.objects.encryption.customer import STORED
from peer.objects.heads import Found, Head
from peer.objects.listing import list_objects
from peer.objects.pages import MAX_LIMIT

ARCHIVES: Final = "/v1/archives/"
MAX_OBJECTS: Final = 50_000
MAX_LIST_BYTES: Final = 1 << 20
"""The total size of the names in one selection."""
MAX_URL_LENGTH: Final = 7_500
"""In characters. Proxies accept 8,000."""
MAX_LOOKUPS: Final = 16
BUFFER_BYTES: Final = 64 * 1024
"""Output is buffered up to this size, so that small files are sent together."""
RESERVED_NAMES: Final = 250
"""Room for names is reserved in steps of this size. The first step also covers an archive's other memory."""
RELEASE_WAIT_S: Final = 0.25
"""How long to wait until disconnected archives have released their reservations."""
ESCAPED_ZERO: Final = b"\xc0\x80"
"""Escapes a zero byte within a packed name, because zero bytes separate the names. These bytes are not valid UTF-8."""
_CHECKSUM_ENTRY: Final = re.compile(r"/([0-9]{1,18})/([0-9a-f]{32})")
"""The last entry of `excluded`: the time of the selection in µs, and the digest of its names. No name in a folder has this
form."""
_FOLDER: Final = "The folder, as in `2026/`. By default the whole bucket."
_FILE_NAME: Final = Header("Content-Disposition", "The name under which browsers save the zip file.")
_ZIP: Final = (
    "The zip file, which is not compressed. If a part of it cannot be read, the connection ends before Content-Length"
    " is reached."
)
Zone = Annotated[
    str,
    about(
        "The time zone in which the zip file will be unpacked, as in `Europe/Berlin`. If it is missing or unknown, the"
        " peer's own is used."
    ),
]


class Selection(NamedTuple):
    """What an archive contains: everything below `prefix`, or only `names` there, or everything except `excluded`.
    A name that ends with a slash is a folder."""

    bucket: str
    prefix: bytes
    names: tuple[str, ...] = ()
    excluded: tuple[str, ...] = ()

    @property
    def folder(self) -> bytes:
        return self.prefix[: self.prefix.rfind(b"/") + 1]

    @property
    def keys(self) -> list[bytes]:
        """The full keys of `names`, or only `prefix` if there are no names."""
        return [self.prefix + name.encode() for name in self.names] or [self.prefix]

    def is_folder(self, key: bytes) -> bool:
        """Whether one of `keys` stands for all objects below it."""
        return not self.names or key.endswith(b"/")

    def name_of(self, key: bytes) -> str:
        """The file or folder right below `prefix` to which a key belongs."""
        name, slash, _ = key[len(self.prefix) :].decode().partition("/")
        return name + slash


class ArchivedObject(NamedTuple):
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
        Annotated[list[Annotated[str, Meta(min_length=1)]], Meta(min_length=1, max_length=MAX_OBJECTS)] | None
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
    "POST /v1/archives", "list_objects", Action.GetObject, by_handler=True, what="the archive",
    max_body_bytes=4 * MAX_LIST_BYTES, secret=True, errors=[404],
)  # fmt: skip
async def plan_archive(call: Call, body: WantedArchive) -> PlannedArchive:
    """Plan a zip file of a folder, or of a selection in it, and get the address from which to download it.

    If the sender has a session, the address needs no credentials, and ends with the session.
    """
    names = tuple(body.names or ())
    selection = Selection(body.bucket, body.prefix.encode(), names)
    path = ARCHIVES + quote(f"{body.title or _default_title(selection)}.zip".replace("/", "_"), safe="")
    if len(path + _query(selection)) > MAX_URL_LENGTH:
        selection = await _invert_selection(call, selection)
    address = f"{path}?{_query(selection)}"
    if len(address) > MAX_URL_LENGTH:
        raise Invalid(
            f"{len(names)} single names do not fit into an address; select whole folders, or fewer files",
            code="SelectionTooLarge",
        )
    if call.principal.session:
        signature = call.context.accounts.passes.issue(call.principal, _text_to_sign(address))
        address += f"&signed={signature}"
    async with _planned(call, selection) as (_, objects, planned):
        size = sum(obj.size for obj in objects)
        return PlannedArchive(
            address, len(objects), size, planned.length, SIGNED_S if call.principal.session else None
        )


async def _invert_selection(call: Call, selection: Selection) -> Selection:
    """Describe the selection by what it excludes from its folder, which is shorter if nearly everything is selected.

    Returns it unchanged if a name is missing or the folder is too large. The sender must be allowed to list the folder.
    """
    start, present = len(selection.prefix), set[str]()
    after: bytes | None = b""
    while after is not None and len(present) < MAX_OBJECTS:
        _, page = await permitted_page(call, selection.bucket, selection.prefix, b"/", after)
        present.update(key[start:].decode() for key in (*(key for key, _ in page.objects), *page.prefixes))
        after = page.next
    present.discard("")  # the folder itself
    if after is not None or not present.issuperset(selection.names):
        return selection
    checksum = f"/{call.context.replica.env.wall_us()}/{_digest(selection.names)}"
    return selection._replace(names=(), excluded=(*sorted(present.difference(selection.names)), checksum))


def _digest(names: Iterable[str]) -> str:
    return hashlib.sha256(b"\xff".join(sorted({name.encode() for name in names}))).hexdigest()[:32]


def _drop_later_additions(selection: Selection, objects: list[ArchivedObject]) -> list[ArchivedObject]:
    """Drop the names that were added after the selection was made (ARCHIVE-5). Times suggest which; the digest decides."""
    checksum = _CHECKSUM_ENTRY.fullmatch(selection.excluded[-1]) if selection.excluded else None
    if checksum is None:
        return objects
    for until_us in (math.inf, int(checksum[1])):
        names = {selection.name_of(obj.key) for obj in objects if obj.modified_us <= until_us} - {""}
        if _digest(names) == checksum[2]:
            return [obj for obj in objects if selection.name_of(obj.key) in names]
    raise Invalid(
        "the folder has changed since these files were selected; select them again", code="SelectionChanged"
    )


@route(
    "GET /v1/archives/{archive}", "get_archive", Action.GetObject, by_handler=True,
    answers=[Answer(200, _ZIP, [_FILE_NAME], {"application/zip": None})],
)  # fmt: skip
@route(
    "HEAD /v1/archives/{archive}", "get_archive", Action.GetObject, by_handler=True, id="headArchive",
    summary=
        "Get the size of a zip file without downloading it.",
        answers=[Answer(200, "The headers of the zip file.", [_FILE_NAME])],
)  # fmt: skip
async def get_archive(
    call: Call, archive: Annotated[str, about("The name of the zip file.")], *, bucket: str,
    prefix: Annotated[str, about(_FOLDER)] = "",
    names: Annotated[str, about("A selection in the folder, encoded as POST /v1/archives does it.")] = "",
    but: Annotated[str, about("What to leave out of the folder, encoded like `names`.")] = "",
    zone: Zone = "",
) -> web.StreamResponse:  # fmt: skip
    """Download a folder, or a selection in it, as a zip file.

    Names that some file systems cannot store are changed, and the zip file lists these changes. If the sender may not read
    one of the objects, the whole request is refused.
    """
    return await send_archive(call, _parse_selection(bucket, prefix, names, but), archive, zone)


async def get_signed_archive(call: Call, path: str, signature: str) -> web.StreamResponse:
    """Verify a signed archive URL, and send the zip file on behalf of the user who signed. `path` is undecoded."""
    selection = _parse_selection(*map(call.argument, ("bucket", "prefix", "names", "but")))
    address = path + "?" + _query(selection)
    call.act_for(await call.context.accounts.credentials.of_pass(signature, _text_to_sign(address)))
    call.operation = "get_archive"
    return await send_archive(call, selection, decode_name(path.rpartition("/")[2]), call.argument("zone"))


def _default_title(selection: Selection) -> str:
    """The default name, without `.zip`: that of the only selected folder, or of the prefix's folder, or of the bucket."""
    (first, *others) = selection.names or ("",)
    folder = selection.folder.decode() if others or not first.endswith("/") else first
    return folder.removesuffix("/").rpartition("/")[2] or selection.bucket


def _text_to_sign(address: str) -> str:
    """The signature contains the signed text and is appended to the URL, so only a hash of the URL is signed."""
    return "archive " + hashlib.sha256(address.encode()).hexdigest()


def _query(selection: Selection) -> str:
    """The canonical query string of a selection."""
    parameters = {
        "bucket": selection.bucket,
        "prefix": selection.prefix.decode(),
        "names": _pack_names(selection.names),
        "but": _pack_names(selection.excluded),
    }
    return urlencode({name: value for name, value in parameters.items() if value}, quote_via=quote)


def _parse_selection(bucket: str, prefix: str, names: str, excluded: str) -> Selection:
    if not bucket:
        raise invalid_argument("name the bucket, as in ?bucket=photos&prefix=2026/")
    return Selection(bucket, prefix.encode(), _unpack_names(names), _unpack_names(excluded))


def _pack_names(names: tuple[str, ...]) -> str:
    if not names:
        return ""
    joined = b"\0".join(name.encode().replace(b"\0", ESCAPED_ZERO) for name in names)
    return base64.urlsafe_b64encode(zlib.compress(joined, 9)).decode().rstrip("=")


def _unpack_names(packed: str) -> tuple[str, ...]:
    if not packed:
        return ()
    stream = zlib.decompressobj()
    try:
        text = stream.decompress(base64.urlsafe_b64decode(packed + "=" * (-len(packed) % 4)), MAX_LIST_BYTES)
        if not stream.eof:
            raise ValueError
        return tuple(name.replace(ESCAPED_ZERO, b"\0").decode() for name in text.split(b"\0"))
    except binascii.Error, zlib.error, ValueError:
        raise invalid_argument("the address is damaged; get a new one with POST /v1/archives") from None


# --- planning


@contextlib.asynccontextmanager
async def _planned(
    call: Call, selection: Selection, *, guest: bool = False
) -> AsyncIterator[tuple[Permit, list[ArchivedObject], Plan]]:
    """Yield a permit, the distinct selected objects, and the plan. Their names count towards the peer's limit meanwhile."""
    bucket = selection.bucket
    for key in selection.keys:
        if selection.is_folder(key):
            permit = await call.need(Action.ListBucket, bucket, params=Params(prefix=key))
        else:
            permit = await call.need(Action.GetObject, bucket, key)
    by_key: dict[bytes, ArchivedObject] = {}
    budget, reserved = call.context.archived, 0
    try:
        async with contextlib.aclosing(_select(call, permit, selection)) as selected:
            async for key, head in selected:
                await _check_readable(call, permit, bucket, key, head)
                if head.needs_key and head.size:
                    raise KeyNeeded(
                        f"{key[len(selection.folder) :].decode()[-80:]!r} is encrypted with its owner's key (SSE-C), so it"
                        " cannot go into a zip file; download the other files without it"
                    )
                if len(by_key) == MAX_OBJECTS:
                    raise Invalid(
                        f"an archive has at most {MAX_OBJECTS:,} files; select fewer, or use `atoll get -r`",
                        code="TooManyObjects",
                    )
                if len(by_key) == reserved:
                    await _reserve(call, guest=guest)
                    reserved += RESERVED_NAMES
                version = None if head.is_null else head.version
                changed = changed_us(head.metadata, head.stored_us)
                by_key[key] = ArchivedObject(key, head.size, head.modified_us, changed, head.etag, version)
        if not by_key:
            raise NotFound("there is no file in this folder", code="NoSuchKey")
        objects = await asyncio.to_thread(_drop_later_additions, selection, list(by_key.values()))
        yield permit, objects, await asyncio.to_thread(_plan, objects, len(selection.folder))
    finally:
        budget.release(reserved, guest=guest)


async def _reserve(call: Call, *, guest: bool) -> None:
    """Reserve room for more names, if necessary by disconnecting stalled downloads. Raises Unavailable."""
    budget = call.context.archived
    try:
        budget.take(RESERVED_NAMES, guest=guest)
    except Unavailable:
        if not sum(map(call.context.transfers.cut_if_stalled, budget.sending)):
            raise
        await asyncio.sleep(RELEASE_WAIT_S)
        budget.take(RESERVED_NAMES, guest=guest)


async def _check_readable(call: Call, permit: Permit, bucket: str, key: bytes, head: Head) -> None:
    """Raise Denied unless the sender may read the object. Keeping a permit for each would keep all heads in memory."""
    if not await permit.allows(Action.GetObject, key, head):
        await call.need(Action.GetObject, bucket, key, params=Params(head=head))


def _plan(objects: list[ArchivedObject], strip: int) -> Plan:
    return plan([Member(_member_name(obj, strip), obj.size, obj.changed_us) for obj in objects])


def _member_name(obj: ArchivedObject, strip: int) -> str:
    """A file whose name is empty or ends with a slash gets a final `_`, or else it would be unpacked as a folder."""
    name = obj.key[strip:].decode()
    return f"{name}_" if obj.size and name[-1:] in ("", "/") else name


async def _select(call: Call, permit: Permit, selection: Selection) -> AsyncGenerator[tuple[bytes, Head]]:
    """Yield the selected objects, except the marker of the selection's own folder. Overlapping names yield duplicates.

    Raises NotFound if an individually named object is missing.
    """
    excluded = frozenset(selection.excluded)
    for folder in filter(selection.is_folder, selection.keys):
        async for key, head in _objects_below(call, permit, selection.bucket, folder):
            if selection.name_of(key) not in excluded and (head.size or key != selection.folder):
                yield key, head
    file_keys = filterfalse(selection.is_folder, selection.keys)
    lookups = (partial(permit.objects.find, selection.bucket, key, inline=False) for key in file_keys)
    async with contextlib.aclosing(_find_ahead(lookups)) as heads:
        async for found in heads:
            yield found.key, found.head


async def _objects_below(
    call: Call, permit: Permit, bucket: str, prefix: bytes
) -> AsyncGenerator[tuple[bytes, Head]]:
    """Yield all objects below a prefix. A folder's empty marker object is included only if the folder has nothing else."""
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


async def _find_ahead(lookups: Iterator[Callable[[], Awaitable[Found]]]) -> AsyncGenerator[Found]:
    """Run the lookups concurrently, and yield their results in order. Closing the generator cancels the pending ones."""
    pending: deque[asyncio.Future[Found]] = deque()
    try:
        while True:
            pending += [asyncio.ensure_future(find()) for find in islice(lookups, MAX_LOOKUPS - len(pending))]
            if not pending:
                return
            yield await pending.popleft()
    finally:
        await cancel_all(*pending)


# --- sending


async def send_archive(
    call: Call,
    selection: Selection,
    name: str,
    zone: str,
    count_download: Callable[[], Awaitable[None]] | None = None,
) -> web.StreamResponse:
    """Send the archive as a download called `name`; for HEAD, only its headers.

    Share links pass `count_download`, which is called before the first byte of a GET and may raise. Their archives count
    towards the limit for guests. An error after the first byte resets the connection, so the client notices (ARCHIVE-3).
    """
    async with _planned(call, selection, guest=count_download is not None) as (permit, objects, planned):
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
        local_zone = await asyncio.to_thread(time_zone, zone)
        lookups = (partial(_find_unchanged, call, permit, selection.bucket, obj) for obj in objects)
        async with contextlib.aclosing(_find_ahead(lookups)) as heads:
            first = await anext(heads)
            if count_download is not None:
                await count_download()
            with _ArchiveSender(call, headers, local_zone) as sending:
                await sending.begin()
                members = iter(planned.members)
                if planned.changed:
                    await sending.member(next(members), planned.changed)
                await sending.member(next(members), first)
                for member in members:
                    await sending.member(member, await anext(heads))
                return await sending.finish(planned.length)


async def _find_unchanged(call: Call, permit: Permit, bucket: str, obj: ArchivedObject) -> Found:
    """Look up the planned version again. Raises NotFound if it is gone, and Unavailable if it has changed (ARCHIVE-3)."""
    # An empty object, such as a folder marker, needs no SSE-C key.
    found = await permit.objects.find(
        bucket, obj.key, version=obj.version, customer=None if obj.size else STORED
    )
    await _check_readable(call, permit, bucket, obj.key, found.head)
    if (found.head.size, found.head.etag) != (obj.size, obj.etag):
        raise Unavailable(
            f"{obj.key[:80].decode('utf-8', 'replace')!r} was replaced while the archive was being sent; download it again",
            code="ObjectReplaced",
        )
    return found


class _ArchiveSender(Sender):
    def __init__(self, call: Call, headers: dict[str, str], zone: tzinfo | None) -> None:
        self._archive = Archive(zone)
        super().__init__(call, 200, headers, self._archive.add)
        self._buffer: list[bytes] = []
        self._buffered_bytes = 0
        self._name_budget = call.context.archived
        self._name_budget.sending.add(self.outflow)

    def done(self) -> None:
        self._name_budget.sending.discard(self.outflow)
        super().done()

    async def member(self, member: Member, content: Found | bytes) -> None:
        """Write one file of the archive. Its last bytes may stay buffered until the next `_flush`."""
        await self._write(self._archive.begin(member))
        if isinstance(content, bytes):
            await self._add(content)
        elif member.size <= BUFFER_BYTES:
            pieces = self._objects.read(content, 0, member.size, ahead=False)
            async with contextlib.aclosing(pieces):
                whole = b"".join([bytes(piece.data) async for piece in pieces])
            await self._add(whole)
        else:
            await self._flush()
            await self.send_object(content, 0, member.size)
        await self._write(self._archive.end())

    async def finish(self, length: int) -> web.StreamResponse:
        """Send the end of the archive. Raises AtollError if its length differs from the announced one."""
        await self._write(self._archive.close())
        await self._flush()
        if self._sent_bytes != length:
            raise AtollError(f"an archive has {self._sent_bytes} bytes, but {length} were announced")
        return await self.end()

    async def _add(self, piece: bytes) -> None:
        """Write file content, and add it to the file's CRC."""
        self._archive.add(piece)
        await self._write(piece)

    async def _write(self, piece: bytes) -> None:
        self._buffer.append(piece)
        self._buffered_bytes += len(piece)
        if self._buffered_bytes >= BUFFER_BYTES:
            await self._flush()

    async def _flush(self) -> None:
        whole = self._buffer[0] if len(self._buffer) == 1 else b"".join(self._buffer)
        self._buffer, self._buffered_bytes = [], 0
        await self.send_bytes(whole)
