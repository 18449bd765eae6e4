"""GET, HEAD and PUT."""

import re
from typing import Final

from aiohttp import web

from atoll.errors import Conflict, Denied, Invalid, KeyNeeded, NotFound, invalid_argument
from peer.base.filetimes import MTIME, changed_us, is_mtime
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.gateway.api.headers import DEFAULT_TYPE
from peer.gateway.dav import placeholders, quirks
from peer.gateway.dav.dates import Unmodified, conditions_of, etag_as_date_s, translate_dates
from peer.gateway.dav.guard import Guard
from peer.gateway.dav.mediatypes import shown_type, type_by_key
from peer.gateway.dav.places import Place, find, missing, need_parent
from peer.gateway.dav.removals import Kept
from peer.gateway.http.bodies import Body
from peer.gateway.http.digests import md5_in, owncloud_in, sha256_in
from peer.gateway.http.errors import MethodNotAllowed
from peer.gateway.http.headers import content_type_of, http_time, sendable
from peer.gateway.http.sending import answer_object
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.objects import fields
from peer.objects.heads import Attributes, Head
from peer.objects.store import ObjectPut

EXPECTED_LENGTH: Final = "X-Expected-Entity-Length"
FILE_TIME: Final = "X-OC-Mtime"
FOLDER_METHODS: Final = (
    "OPTIONS",
    "GET",
    "HEAD",
    "PROPFIND",
    "PROPPATCH",
    "DELETE",
    "COPY",
    "MOVE",
    "LOCK",
    "UNLOCK",
)


async def get(call: Call, place: Place) -> web.StreamResponse:
    """A file's bytes as they are stored, so without its Content-Encoding. A folder has no content."""
    if place.slash:
        return await _get_folder(call, place, missing(place))
    try:
        permit = await call.need(Action.GetObject, place.bucket, place.key)
        found = await permit.objects.find(place.bucket, place.key, inline=call.method == "GET")
    except (Denied, NotFound) as error:
        return await _get_folder(call, place, error)
    except KeyNeeded as error:
        raise Denied(str(error), code=error.code) from None
    head = found.head
    file_us = changed_us(head.metadata, head.stored_us)
    headers = {
        "ETag": f'"{head.etag}"',
        "Last-Modified": http_time(file_us),
        "Content-Type": sendable(shown_type(place.key, head.content_type)),
        "Accept-Ranges": "bytes",
        "Cache-Control": "private, no-cache",  # caches would keep a file with an old date for long
    }
    if quirks.VALIDATES_BY_DATE.applies(call):
        headers["Last-Modified"] = http_time(etag_as_date_s(head) * SECOND_US)
        translate_dates(call, head)
    return await answer_object(call, found, headers, file_us=file_us)


async def _get_folder(call: Call, place: Place, otherwise: Denied | NotFound) -> web.Response:
    entry = await find(call, place)
    if entry is None or not entry.is_folder:
        raise otherwise
    return web.Response(headers={"Content-Type": "httpd/unix-directory", "Content-Length": "0"})


async def put(call: Call, place: Place) -> web.Response:
    """Store a file. Nothing changes until all of it has arrived."""
    if place.slash:
        raise MethodNotAllowed(call.method, FOLDER_METHODS)
    headers, bucket, key = call.request.headers, place.bucket, place.key
    content_type = type_by_key(key) or content_type_of(headers, DEFAULT_TYPE)
    mtime = _file_time(call)
    permit = await call.need(Action.PutObject, bucket, key)
    guard = await Guard.of(call, place)
    await guard.check_locks(place)
    conditions = await permit.guarded(guard.conditions(place, conditions_of(call)))
    old = await _replaced(call, place)
    if conditions and (old or isinstance(conditions, Unmodified)) and (refusal := conditions.refusal(old)):
        raise refusal  # spares the upload; the commit judges them again
    creates = not (call.request.body_exists or "If" in headers or EXPECTED_LENGTH in headers)
    if creates and old and old.size and quirks.CREATES_BLINDLY.applies(call):
        raise Conflict("a file of this name exists; open its folder again", code="FileExists", status=423)
    conditions = guard.check_unchanged(place, old, conditions)
    kept = await Kept.at(call, place, old)
    metadata = kept.with_time(mtime)
    if kept.tags:
        permit = await call.need(Action.PutObject, bucket, key, params=Params(tags=kept.tags))
    fills = old and placeholders.is_own(call, old)

    async def before_commit() -> list[bytes]:
        await body.read(few=True)  # a small body is read only up to its announced size
        await guard.recheck_locks()
        return [key]

    with _FileBody(call) as body:
        body.expect(md5_in(headers), sha256_in(headers), owncloud_in(headers))
        is_blank = body.size == 0 and not mtime
        more = placeholders.mark(replaces=bool(old and not fills)) if is_blank else None
        wanted = ObjectPut(
            Attributes(content_type, metadata, kept.tags, kept.into(fields.merged(more, guard.holder_field))),
            body.size,
            conditions,
            keys=before_commit,
        )
        try:
            head = await permit.objects.write(bucket, key, body, wanted)
        except NotFound as error:
            if error.code == "NoSuchKey":  # S3's answer to If-Match without an object
                raise Conflict(str(error)) from None
            raise
    await kept.end_save(call, bucket, key)
    if old and fills:
        await placeholders.drop(call, bucket, key, old)
    accepted = {FILE_TIME: "accepted"} if MTIME in (metadata or {}) else {}
    return web.Response(status=204 if old else 201, headers={"ETag": f'"{head.etag}"'} | accepted)


def _file_time(call: Call) -> str | None:
    if (given := call.request.headers.get(FILE_TIME)) is None:
        return None
    if not is_mtime(given):
        raise invalid_argument(f"{FILE_TIME}: give seconds since 1970, not {given[:80]!r}")
    return given


async def _replaced(call: Call, place: Place) -> Head | None:
    """The file that a PUT replaces, if the sender may know of it. Raises if no file can be at this place."""
    if entry := await find(call, place):
        if entry.is_folder:
            raise MethodNotAllowed(call.method, FOLDER_METHODS)
        return entry.head
    await need_parent(call, place)
    return None


class _FileBody(Body):
    """The whole of a file. Finder sends it in chunks, and announces its size in a header of its own."""

    def __init__(self, call: Call) -> None:
        request, headers = call.request, call.request.headers
        if "Content-Range" in headers or "OC-Chunked" in headers:
            raise invalid_argument(
                "a file cannot be stored in ranges or pieces; send all of it in one request"
            )
        if headers.get("Content-Encoding", "identity").lower() != "identity":
            raise Invalid("send the file as it is, without a Content-Encoding", status=415)
        size = request.content_length if request.body_exists else 0
        if (expected := headers.get(EXPECTED_LENGTH)) is not None:
            if not re.fullmatch("[0-9]{1,19}", expected) or size not in (None, int(expected)):
                raise _other_length()
            size = int(expected)
        super().__init__(request, call.context.transfers)
        self.size, self._received = size, 0

    async def read(self, *, few: bool = False) -> bytes:
        self.send_continue()
        piece = await super().read(few=few)
        self._received += len(piece)
        if self.size is not None and self._received > self.size:
            raise _other_length()
        return piece


def _other_length() -> Invalid:
    return Invalid(
        f"the body does not have the length in {EXPECTED_LENGTH}; nothing was stored. Check that proxies pass on chunked"
        " uploads",
        code="IncompleteBody",
    )
