"""POST /v1/buckets/{bucket}/upload: files from an HTML form, or from `curl -F`."""

import asyncio
import hashlib
from collections import Counter, deque
from collections.abc import AsyncIterator, Mapping
from functools import partial
from types import TracebackType
from typing import Annotated, Final

from aiohttp.multipart import BodyPartReader
from msgspec import UNSET, Struct, UnsetType
from multidict import CIMultiDict

from atoll.errors import AtollError, Conflict, Invalid, NotFound, invalid_argument
from peer.base.shapes import about
from peer.gateway.api.context import Call
from peer.gateway.api.data.objects import Stored, operation_of
from peer.gateway.api.declare import OPERATION, Header, Raw, route
from peer.gateway.api.headers import DEFAULT_TYPE, METADATA_PREFIX
from peer.gateway.http.bodies import BODY_ERRORS, Body
from peer.gateway.http.conditions import parse_etags, write_conditions
from peer.gateway.http.dispositions import names_in
from peer.gateway.http.formparts import Form, FormPart
from peer.gateway.http.headers import content_type_of, header_of, metadata_of
from peer.identity.access.actions import Action
from peer.identity.access.gate import Permit
from peer.objects.conditions import Conditions
from peer.objects.heads import Attributes
from peer.objects.store import ObjectPut

ONLY_NEW: Final = Conditions(if_none_match=frozenset("*"))
SMALL_FILE_BYTES: Final = 64 << 10
"""A file up to this size is read completely before it is stored."""
MAX_CONCURRENT_WRITES: Final = 8
_FILES: Final = {"type": "array", "items": {"type": "string", "format": "binary"}}
_FORM: Final = {
    "multipart/form-data": {"type": "object", "properties": {"file": _FILES}, "required": ["file"]}
}


class StoredFiles(Struct):
    """The files that were stored, in the form's order."""

    objects: list[Stored]
    taken: list[str] | UnsetType = UNSET
    """The object names that exist already, or for which a field's If-Match does not hold. Nothing was stored under them."""


@route(
    "POST /v1/buckets/{bucket}/upload", "upload_form", Action.PutObject, by_handler=True,
    raw=Raw("A form with the files.", _FORM), errors=[409, 412],
    headers=[Header("If-None-Match", "Only `*` is accepted: fields without If-Match replace nothing.", r"^\*$"), OPERATION],
)  # fmt: skip
async def upload_form(
    call: Call,
    bucket: str,
    *,
    prefix: Annotated[str, about("A text that is put before each file name to make the object's name.")] = "",
) -> StoredFiles:
    """Store the files of a form, as `curl -F file=@NAME` sends them.

    Each field named `file` is stored under its file name, and other fields are skipped. A field may have its own
    Content-Digest and x-atoll-meta-* headers. After an error, the message names the files that were stored before it. With
    `If-None-Match: *`, files whose names are taken are left out. A field with its own If-Match instead replaces the object
    that has this ETag, or is left out. If all files are left out, the status is 412.
    """
    request = call.request
    if not request.headers.get("Content-Type", "").lower().startswith("multipart/form-data"):
        raise invalid_argument("send multipart/form-data with `file` fields, as curl -F file=@NAME does")
    conditions = write_conditions(request.headers)
    if conditions not in (None, ONLY_NEW):
        raise invalid_argument("the only condition for a form is If-None-Match: *")
    operation = operation_of(request.headers)
    await call.context.gate.reach(call.principal, bucket, call, cached=True)
    body = Body(request, call.context.transfers)
    body.send_continue()
    form_files = FormFiles(bucket, conditions, operation)
    try:
        async with form_files:
            async for part, key in _files(call, prefix, body):
                permit = await call.need(Action.PutObject, bucket, key)
                await form_files.take(permit, key, FormPart(part, body, request.content), part.headers)
    except (ValueError, AssertionError, *BODY_ERRORS) as error:
        raise Invalid(
            f"the form is malformed or was cut off: {error}{_stored_before(form_files.stored)}",
            code="MalformedForm",
        ) from error
    except AtollError as error:
        # After an unknown outcome it cannot be said that nothing was stored.
        if form_files.stored or isinstance(error, Invalid):
            error.args = (f"{error}{_stored_before(form_files.stored)}",)
        raise
    finally:
        body.done()
    stored, taken = form_files.stored, form_files.taken
    if taken and not stored:
        raise Conflict("all of these objects exist already, or their If-Match does not hold")
    if not stored:
        raise invalid_argument(
            "the form has no `file` field with a file name; send one as curl -F file=@NAME does"
        )
    return StoredFiles(stored, taken or UNSET)


async def _files(call: Call, prefix: str, body: Body) -> AsyncIterator[tuple[BodyPartReader, bytes]]:
    """Yield the `file` fields of a form that have a file name, each with its key; skip other fields."""
    form, fields = Form(call.request, body), 0
    while (part := await form.next()) is not None:
        fields += 1
        if fields > call.context.limits.form_fields:
            raise invalid_argument(f"a form has at most {call.context.limits.form_fields} fields")
        name, filename = names_in(part.headers.get("Content-Disposition", ""))
        if not isinstance(part, BodyPartReader) or name != "file" or not filename.strip("/"):
            continue
        if part.headers.get("Content-Transfer-Encoding", "binary").lower() not in ("binary", "8bit", "7bit"):
            raise invalid_argument("send fields without Content-Transfer-Encoding")
        yield part, (prefix + filename.lstrip("/")).encode("utf-8", "surrogateescape")


def _attributes_of(headers: Mapping[str, str]) -> Attributes:
    # The field's other headers, such as its Content-Disposition, describe the form and not the object.
    metadata = CIMultiDict(item for item in headers.items() if item[0].lower().startswith(METADATA_PREFIX))
    return Attributes(content_type_of(headers, DEFAULT_TYPE), metadata_of(metadata, METADATA_PREFIX))


class FormFiles:
    """Stores the files of one form. Each write waits for several peers' disks, so small files are stored concurrently."""

    def __init__(self, bucket: str, conditions: Conditions | None, operation: bytes) -> None:
        """Each file derives its operation id from `operation`, unless that is empty."""
        self._bucket = bucket
        self._conditions = conditions
        self._operation = operation
        self._occurrences: Counter[bytes] = Counter()
        self._writes: dict[bytes, asyncio.Task[None]] = {}
        self._results: dict[int, Stored | str] = {}
        """Results by the position of the files in the form: the object, or only its key if its condition failed."""
        self._error: BaseException | None = None

    @property
    def stored(self) -> list[Stored]:
        """The files stored so far, in the order of the form."""
        return [result for _, result in sorted(self._results.items()) if not isinstance(result, str)]

    @property
    def taken(self) -> list[str]:
        """The keys that were skipped because their conditions failed, in the order of the form."""
        return [result for _, result in sorted(self._results.items()) if isinstance(result, str)]

    async def take(self, permit: Permit, key: bytes, source: FormPart, headers: Mapping[str, str]) -> None:
        """Store the next file. A small one is stored in the background; a later `take` or `__aexit__` raises its error."""
        attributes = _attributes_of(headers)
        conditions = self._conditions
        if etags := parse_etags(header_of(headers, "If-Match"), "If-Match"):
            conditions = await permit.guarded(Conditions(if_match=etags))
        self._occurrences[key] += 1
        index, occurrence = self._occurrences.total(), self._occurrences[key]
        body = ReadAhead(source)
        whole = await body.fill(SMALL_FILE_BYTES)
        if key in self._writes:  # the later file of a name wins
            await asyncio.wait([self._writes[key]])
        while len(self._writes) >= MAX_CONCURRENT_WRITES:
            await asyncio.wait(self._writes.values(), return_when=asyncio.FIRST_COMPLETED)
        if self._error is not None:
            raise self._error
        operation = self._operation and _file_operation(self._operation, occurrence, key)
        put = ObjectPut(attributes, body.size if whole else None, conditions, operation)
        storing = self._store(permit, index, key, body, put)
        if not whole:
            return await storing
        task = self._writes[key] = asyncio.create_task(storing)
        task.add_done_callback(partial(self._on_write_done, key))
        return None

    async def _store(self, permit: Permit, index: int, key: bytes, body: ReadAhead, put: ObjectPut) -> None:
        try:
            head = await permit.objects.write(self._bucket, key, body, put)
        except (Conflict, NotFound) as error:
            is_unmet = not error.retry if isinstance(error, Conflict) else error.code == "NoSuchKey"
            if put.conditions is None or not is_unmet:
                raise
            self._results[index] = key.decode()
        else:
            self._results[index] = Stored(key.decode(), head.size, head.etag)

    def _on_write_done(self, key: bytes, task: asyncio.Task[None]) -> None:
        del self._writes[key]
        if not task.cancelled():
            self._error = self._error or task.exception()

    async def __aenter__(self) -> FormFiles:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Wait for the background writes, and raise the first error, unless another one is being raised."""
        if self._writes:
            await asyncio.wait(self._writes.values())
            await asyncio.sleep(0)  # lets the last done callbacks run
        if error is None and self._error is not None:
            raise self._error


class ReadAhead:
    """A body whose first bytes are read in advance."""

    def __init__(self, source: FormPart) -> None:
        self._source = source
        self._pieces: deque[bytes] = deque()
        self._ended = False
        self.size = 0
        """How many bytes were read in advance."""

    async def fill(self, size: int) -> bool:
        """Read until there are more than `size` bytes, or the body ends. Return whether it has ended."""
        while self.size <= size:
            piece = await self._source.read()
            if not piece:
                self._ended = True  # the next bytes of the form belong to another file
                break
            self._pieces.append(piece)
            self.size += len(piece)
        return self._ended

    async def read(self, *, few: bool = False) -> bytes:
        if self._pieces:
            return self._pieces.popleft()
        return b"" if self._ended else await self._source.read(few=few)

    def holds_buffer(self, yes: bool) -> None:
        if not self._ended:
            self._source.holds_buffer(yes)


def _file_operation(form_id: bytes, occurrence: int, key: bytes) -> bytes:
    """Derive a file's operation id. It stays the same if the form is sent again, even with fewer files.

    `occurrence` is 1 for the form's first file with this key, 2 for the second, and so on."""
    return hashlib.sha256(form_id + occurrence.to_bytes(4, "big") + key).digest()[: len(form_id)]


def _stored_before(stored: list[Stored]) -> str:
    """The suffix of an error message that says which files were stored before the error."""
    if not stored:
        return "; nothing was stored"
    keys = ", ".join(repr(entry.key) for entry in stored[:10])
    return f"; stored before it: {keys}" + (f" and {len(stored) - 10} more" if len(stored) > 10 else "")
