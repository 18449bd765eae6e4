"""POST /v1/buckets/{bucket}/put and /get: many small objects in one request.

MANY-1  A batch only saves requests. Each object has its own permit, operation id, line in the access log and count in
    the metrics, and passes through the code of a single put or get.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Mapping, Sequence
from time import perf_counter
from types import MappingProxyType
from typing import Annotated, Final

import msgspec
from aiohttp import web
from msgspec import UNSET, Meta, Struct, UnsetType
from multidict import CIMultiDict

from atoll.base.batches import MAX_BYTES, MAX_OBJECT_BYTES, MAX_OBJECTS, MSGPACK
from atoll.errors import AtollError, Invalid, Unavailable, UnknownOutcome, invalid_argument
from peer.gateway.api.arguments import read_body
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import ETag, headers_for, permitted_put
from peer.gateway.api.declare import OPERATION, Answer, Raw, route
from peer.gateway.api.errors import KeyProblem, error_fields, member_names
from peer.gateway.api.headers import DIGESTS, METADATA_PREFIX, STORED
from peer.gateway.http.accesslog import ACCESS_LOG
from peer.gateway.http.accounting import GONE
from peer.gateway.http.protocol import expect_writes, inflow_of, may_have_left
from peer.gateway.http.sending import MIN_TLS_BYTES, Sender
from peer.identity.access.actions import Action
from peer.identity.access.gate import separate_permits
from peer.objects.names import check_key
from peer.objects.upload import BytesBody

MAX_BODY_BYTES: Final = 2 << 20
"""Enough for MAX_BYTES, and for MAX_OBJECTS with the longest names and headers."""
MAX_HEADERS: Final = 128
ROUND_BYTES: Final = 64 * 1024
"""An answer that is not kept whole waits for its client after so many bytes."""
_PUT_HEADERS: Final = {"content-type", *(header.name.lower() for header in (OPERATION, *STORED))}
_TYPE: Final = {"Content-Type": MSGPACK}


class BatchPut(Struct, forbid_unknown_fields=True):
    key: str
    data: Annotated[bytes, Meta(max_length=MAX_OBJECT_BYTES)]
    headers: Annotated[dict[str, str], Meta(max_length=MAX_HEADERS)] = {}
    """The headers of a single put: Content-Type, X-Atoll-Operation, and those that are stored with the object."""


class BatchPuts(Struct, forbid_unknown_fields=True):
    objects: Annotated[list[BatchPut], Meta(min_length=1, max_length=MAX_OBJECTS)]


class BatchGet(Struct, forbid_unknown_fields=True):
    key: str
    version: str | None = None
    """By default the current version."""


class BatchGets(Struct, forbid_unknown_fields=True):
    objects: Annotated[list[BatchGet], Meta(min_length=1, max_length=MAX_OBJECTS)]


class BatchResult(Struct):
    """The result for one object: `etag` after a put, `headers` and `data` after a get, or else `error`."""

    etag: ETag | UnsetType = UNSET
    version: str | UnsetType = UNSET
    """The id of the new version, in a bucket that keeps versions."""
    headers: dict[str, str] | UnsetType = UNSET
    """The headers that describe the object, as in a single get."""
    data: bytes | UnsetType = UNSET
    error: KeyProblem | UnsetType = UNSET


class BatchResults(Struct):
    results: list[BatchResult]


_RESULTS: Final = Answer(
    200, "A result for each object, in the order of the request.", media={MSGPACK: BatchResults}
)


@route(
    "POST /v1/buckets/{bucket}/put", "put_objects", Action.PutObject, by_handler=True,
    raw=Raw("The objects with their bytes.", {MSGPACK: BatchPuts}), headers=DIGESTS, answers=[_RESULTS],
)  # fmt: skip
async def put_objects(call: Call, bucket: str) -> web.StreamResponse:
    """Store up to 100 objects of up to 128 KiB each, with a body of up to 2 MiB.

    Each object is stored as by a single put without conditions, and independently of the others. The status is 200 even
    if some objects have an error. It is 503 if no majority answers for any of them. A malformed entry, a name that is
    given twice, or one outside the grants of the access key, fails the whole request. So does a condition, or a header
    for an object, on the request itself.
    """
    for name in map(str.lower, call.request.headers):
        if name.startswith(METADATA_PREFIX) or name in _PUT_HEADERS - {"content-type", "cache-control"}:
            raise invalid_argument(
                f"give {name[:80]!r} in the `headers` of each object, not for the whole batch"
            )
    entries = (await _read(call, bucket, BatchPuts)).objects
    if len({entry.key for entry in entries}) < len(entries):
        raise invalid_argument("the body names an object twice; send each object once")
    for name in {name.lower() for entry in entries for name in entry.headers} - _PUT_HEADERS:
        if not name.startswith(METADATA_PREFIX):
            raise invalid_argument(f"a batch does not take the header {name[:80]!r}; put that object alone")

    async def put(at: int, key: bytes) -> BatchResult:
        data, headers = entries[at].data, CIMultiDict(entries[at].headers)
        permit, permitted = await permitted_put(call, bucket, key, headers, len(data))
        head = await permit.objects.write(bucket, key, BytesBody(data), permitted)
        return BatchResult(head.etag, UNSET if head.is_null else head.version)

    keys = [entry.key.encode() for entry in entries]
    results = await _Batch(call, Action.PutObject, "put_object", bucket, keys, put).run()
    return web.Response(body=msgspec.msgpack.encode(BatchResults(results)), headers=_TYPE)


@route(
    "POST /v1/buckets/{bucket}/get", "get_objects", Action.GetObject, by_handler=True,
    raw=Raw("The names of the objects.", {MSGPACK: BatchGets}), headers=DIGESTS, answers=[_RESULTS],
)  # fmt: skip
async def get_objects(call: Call, bucket: str) -> web.StreamResponse:
    """Download up to 100 objects of up to 128 KiB each, and 768 KiB together.

    Each object is read as by a single get, and independently of the others. One that does not fit has the error
    EntityTooLarge. The status is 200 even if some objects have an error. It is 503 if no majority answers for any of
    them. A malformed entry, or one outside the grants of the access key, fails the whole request.
    """
    keys, versions = _names_in(await _read(call, bucket, BatchGets))
    room_bytes = MAX_BYTES

    async def get(at: int, key: bytes) -> BatchResult:
        nonlocal room_bytes
        permit = await call.need(Action.GetObject, bucket, key, versions.get(at))
        found = await permit.objects.find(bucket, key, version=versions.get(at))
        size = found.head.size
        if size > min(room_bytes, MAX_OBJECT_BYTES):
            raise Invalid(
                "the object does not fit into the batch; get it alone", code="EntityTooLarge", status=413
            )
        room_bytes -= size
        if (data := found.inline) is None:
            async with contextlib.aclosing(permit.objects.read(found, 0, size)) as pieces:
                data = b"".join([bytes(piece.data) async for piece in pieces])
        return BatchResult(headers=await headers_for(permit, found.head), data=data)

    batch = _Batch(call, Action.GetObject, "get_object", bucket, keys, get, versions)
    places = inflow_of(call.request).budget.answers
    if not places.has_room(MAX_BYTES):  # slow readers may hold them for minutes
        return await _send_one_by_one(call, batch, len(keys))
    end_turn = await places.take(call.principal.caller, MAX_BYTES)
    try:
        answer = msgspec.msgpack.encode(BatchResults(await batch.run()))
        with Sender(call, 200, _TYPE) as sender:
            sender.response.content_length = len(answer)
            await sender.begin()
            await sender.send_bytes(answer)
            return await sender.end()
    finally:
        end_turn()


def _names_in(request: BatchGets) -> tuple[list[bytes], dict[int, str]]:
    """The keys, and the versions by index. A slow reader's request stays in memory for long, so nothing else is kept."""
    versions = {at: entry.version for at, entry in enumerate(request.objects) if entry.version is not None}
    return [entry.key.encode() for entry in request.objects], versions


async def _send_one_by_one(call: Call, batch: _Batch, count: int) -> web.StreamResponse:
    """Send the same answer with the memory of a single get: objects are read only as the client takes them."""
    opening = msgspec.msgpack.encode({"results": [None] * count})[:-count]  # each None is one byte
    await batch.find_bucket()
    piece = opening + msgspec.msgpack.encode(await batch.run_alone(0))
    unconfirmed_bytes, failure = 0, None
    expect_writes(call.request, MIN_TLS_BYTES)
    with Sender(call, 200, _TYPE) as sender:
        await sender.begin()
        for following in range(1, count + 1):
            for start in range(0, len(piece), MIN_TLS_BYTES):
                await sender.wait_for_room()
                await sender.send(sender.response, piece[start : start + MIN_TLS_BYTES])
            unconfirmed_bytes, piece = unconfirmed_bytes + len(piece), b""
            if following == count:
                break
            if unconfirmed_bytes >= ROUND_BYTES:
                await sender.outflow.wait_until_sent(call.context.limits.idle_body_s)
                unconfirmed_bytes = 0
            try:
                piece = failure or msgspec.msgpack.encode(await batch.run_alone(following))
            except Unavailable as error:  # the rest is not tried, as each object might take seconds to fail
                piece = failure = msgspec.msgpack.encode(batch.failed(error))
        return await sender.end()


async def _read[T](call: Call, bucket: str, kind: type[T]) -> T:
    call.subject = bucket, b"", None
    await call.need(Action.Authenticated)  # so that the body waits for memory in its sender's turn
    body = await call.read_once(lambda: read_body(call, MAX_BODY_BYTES))
    try:
        return msgspec.msgpack.decode(body, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise invalid_argument(
            f"the body is not a batch in MessagePack ({str(error)[:200]}); see /openapi.json"
        ) from None


class _Batch:
    """Runs `work` with the index of each key, and the key (MANY-1). `operation` is that of the single request."""

    def __init__(
        self, call: Call, action: Action, operation: str, bucket: str, keys: Sequence[bytes],
        work: Callable[[int, bytes], Awaitable[BatchResult]], versions: Mapping[int, str] = MappingProxyType({}),
    ) -> None:  # fmt: skip
        """Raises if a key is malformed, or outside the grants of the access key."""
        self._call, self._operation, self._work = call, operation, work
        self._bucket, self._keys, self._versions = bucket, keys, versions
        for key in keys:
            call.context.gate.check(call.principal, action, bucket, check_key(key))

    async def run(self) -> list[BatchResult]:
        """Raises Unavailable if that is the error of all objects, so that the client tries another peer."""
        outcomes = await self._call.context.batches.run(self._keys, self._run_one, self.find_bucket)
        unavailable = [outcome for outcome in outcomes if isinstance(outcome, Unavailable)]
        if len(unavailable) == len(outcomes):
            raise next((error for error in unavailable if isinstance(error, UnknownOutcome)), unavailable[0])
        return [self.failed(outcome) if isinstance(outcome, AtollError) else outcome for outcome in outcomes]

    async def find_bucket(self) -> None:
        await self._call.context.gate.reach(self._call.principal, self._bucket, self._call)

    async def run_alone(self, at: int) -> BatchResult:
        """Call `find_bucket` first. Raises Unavailable."""
        try:
            async with self._call.context.batches.turns:
                await asyncio.sleep(0)  # cached objects need no wait, so a crowd would block the event loop
                return await self._run_one(at)
        except Unavailable:
            raise
        except AtollError as error:
            return self.failed(error)

    def failed(self, error: AtollError) -> BatchResult:
        return BatchResult(error=KeyProblem(**error_fields(error, member_names(self._call.context.replica))))

    async def _run_one(self, at: int) -> BatchResult:
        call = self._call
        # An interrupted command may be repeated at once. It would send again what is stored after its listing.
        if may_have_left(call.request):
            raise Invalid("not tried, as the client has closed the connection", code="IncompleteBody")
        began_s, status, error = perf_counter(), GONE, None
        try:
            with separate_permits():
                result = await self._work(at, self._keys[at])
            status = 200
            inflow_of(call.request).budget.bodies.note_progress()
            return result
        except AtollError as problem:
            status, error = problem.status, problem
            raise
        finally:
            call.context.requests.count(self._operation, status, perf_counter() - began_s, error)
            subject = self._bucket, self._keys[at], self._versions.get(at)
            ACCESS_LOG.item(call, subject, status, error, operation=self._operation)
