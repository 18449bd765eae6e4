"""POST /v1/buckets/{bucket}/upload: files from an HTML form, or from `curl -F`."""

from __future__ import annotations

import asyncio
import hashlib
from collections import Counter, deque
from collections.abc import AsyncIterator, Mapping
from functools import partial
from types import TracebackType
from typing import Annotated, Final

from aiohttp.multipart import BodyPartReader, MultipartReader
from msgspec import UNSET, Struct, UnsetType
from multidict import CIMultiDict

from peer.access.actions import Action
from peer.access.gate import Permit
from peer.api.context import Call
from peer.api.data.objects import Stored, operation_of
from peer.api.declare import OPERATION, Header, Raw, route
from peer.api.headers import DEFAULT_TYPE, METADATA_PREFIX
from peer.base.shapes import about
from peer.errors import AtollError, Conflict, Invalid, invalid_argument
from peer.http.bodies import BODY_ERRORS, Body
from peer.http.conditions import write_conditions
from peer.http.dispositions import names_in
from peer.http.formparts import FormPart
from peer.http.headers import content_type_of, metadata_of
from peer.objects.conditions import Conditions
from peer.objects.heads import Attributes
from peer.objects.store import ObjectPut

ONLY_NEW: Final = Conditions(if_none_match=frozenset("*"))
SMALL: Final = 64 << 10
"""A file up to this size is read completely before it is stored."""
AT_ONCE: Final = 8
_FILES: Final = {"type": "array", "items": {"type": "string", "format": "binary"}}
_FORM: Final = {
    "multipart/form-data": {"type": "object", "properties": {"file": _FILES}, "required": ["file"]}
}


class StoredFiles(Struct):
    """The files that were stored, in the form's order."""

    objects: list[Stored]
    taken: list[str] | UnsetType = UNSET
    """With If-None-Match: the object names that exist already. Nothing was stored under them."""


@route(
    "POST /v1/buckets/{bucket}/upload", "upload_form", Action.PutObject, by_handler=True,
    raw=Raw("A form with the files.", _FORM), errors=[409, 412],
    headers=[Header("If-None-Match", "Only `*` is accepted, with which no object is replaced.", r"^\*$"), OPERATION],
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
    `If-None-Match: *`, files whose names are taken are left out. If all names are taken, the status is 412.
    """
    request = call.request
    if not request.headers.get("Content-Type", "").lower().startswith("multipart/form-data"):
        raise invalid_argument("send multipart/form-data with `file` fields, as curl -F file=@NAME does")
    conditions = write_conditions(request.headers)
    if conditions not in (None, ONLY_NEW):
        raise invalid_argument("the only condition for a form is If-None-Match: *")
    operation = operation_of(request.headers)
    await call.context.gate.reach(call.principal, bucket, call)
    body = Body(request, call.context.transfers)
    body.send_continue()
    filing = FormFiles(bucket, conditions, operation)
    try:
        async with filing:
            async for part, key in _files(call, prefix, body):
                permit = await call.need(Action.PutObject, bucket, key)
                await filing.take(permit, key, FormPart(part, body, request.content), part.headers)
    except (ValueError, AssertionError, *BODY_ERRORS) as error:
        raise Invalid(
            f"the form is malformed or was cut off: {error}{_stored_before(filing.stored)}",
            code="MalformedForm",
        ) from error
    except AtollError as error:
        # After an unknown outcome it cannot be said that nothing was stored.
        if filing.stored or isinstance(error, Invalid):
            error.args = (f"{error}{_stored_before(filing.stored)}",)
        raise
    finally:
        body.done()
    stored, taken = filing.stored, filing.taken
    if taken and not stored:
        raise Conflict("all of these objects exist already")
    if not stored:
        raise invalid_argument(
            "the form has no `file` field with a file name; send one as curl -F file=@NAME does"
        )
    return StoredFiles(stored, taken or UNSET)


async def _files(call: Call, prefix: str, body: Body) -> AsyncIterator[tuple[BodyPartReader, bytes]]:
    """Yield the `file` fields of a form that have a file name, each with its key; skip other fields."""
    reader = MultipartReader(call.request.headers, call.request.content)
    fields = 0
    while True:
        body.begin_wait()
        part = await reader.next()
        body.end_wait()
        if part is None:
            return
        fields += 1
        if fields > call.context.limits.form_fields:
            raise invalid_argument(f"a form has at most {call.context.limits.form_fields} fields")
        name, filename = names_in(part.headers.get("Content-Disposition", ""))
        if not isinstance(part, BodyPartReader) or name != "file" or not filename.strip("/"):
            continue
        if part.headers.get("Content-Transfer-Encoding", "binary").lower() not in ("binary", "8bit", "7bit"):
            raise invalid_argument("send fields without Content-Transfer-Encoding")
        yield part, (prefix + filename.lstrip("/")).encode("utf-8", "surrogateescape")


def _described(headers: Mapping[str, str]) -> Attributes:
    # The field's other headers, such as its Content-Disposition, describe the form and not the object.
    own = CIMultiDict(one for one in headers.items() if one[0].lower().startswith(METADATA_PREFIX))
    return Attributes(content_type_of(headers, DEFAULT_TYPE), metadata_of(own, METADATA_PREFIX))


class FormFiles:
    """Stores the files of one form. Each waits for the disks of several peers, so small files are read completely, and up
    to AT_ONCE of them are stored at the same time."""

    def __init__(self, bucket: str, conditions: Conditions | None, operation: bytes) -> None:
        """`conditions` apply to each file. `operation`: the form's id, from which each file gets its own; b"" for none."""
        self._bucket = bucket
        self._conditions = conditions
        self._operation = operation
        self._seen: Counter[bytes] = Counter()
        self._under_way: dict[bytes, asyncio.Task[None]] = {}
        self._results: dict[int, Stored | str] = {}
        """Results by the position of the files in the form: the object, or only its key if it existed already."""
        self._error: BaseException | None = None

    @property
    def stored(self) -> list[Stored]:
        """Key, size and ETag of the files stored so far, in the order of the form."""
        return [told for _, told in sorted(self._results.items()) if not isinstance(told, str)]

    @property
    def taken(self) -> list[str]:
        """The keys of the files that were left out because they existed already, in the order of the form."""
        return [told for _, told in sorted(self._results.items()) if isinstance(told, str)]

    async def take(self, permit: Permit, key: bytes, source: FormPart, headers: Mapping[str, str]) -> None:
        """Store the next file. One of up to SMALL bytes is only read here, and stored in the background. Its error is
        raised by a later `take`, or by `__aexit__`. Waits while AT_ONCE files, or one with this key, are being
        stored."""
        described = _described(headers)
        self._seen[key] += 1
        number, time = self._seen.total(), self._seen[key]
        start = ReadAhead(source)
        whole = await start.fill(SMALL)
        if key in self._under_way:  # the later file of a name wins
            await asyncio.wait([self._under_way[key]])
        while len(self._under_way) >= AT_ONCE:
            await asyncio.wait(self._under_way.values(), return_when=asyncio.FIRST_COMPLETED)
        if self._error is not None:
            raise self._error
        storing = self._store(permit, number, key, start, start.size if whole else None, described, time)
        if not whole:
            return await storing
        task = self._under_way[key] = asyncio.create_task(storing)
        task.add_done_callback(partial(self._done, key))
        return None

    async def _store(
        self, permit: Permit, number: int, key: bytes, body: ReadAhead, size: int | None, described: Attributes,
        time: int,
    ) -> None:  # fmt: skip
        """Store one file, and note it as `stored`, or as `taken` if the condition fails. `number`: its position in the
        form. `size`: None if unknown. `time`: 1 for the form's first file with this key, 2 for the second, and so on."""
        operation = self._operation and _operation(self._operation, time, key)
        put = ObjectPut(described, size, self._conditions, operation)
        try:
            head = await permit.objects.write(self._bucket, key, body, put)
        except Conflict as conflict:
            if self._conditions is None or conflict.retry:
                raise
            self._results[number] = key.decode()
        else:
            self._results[number] = Stored(key.decode(), head.size, head.etag)

    def _done(self, key: bytes, task: asyncio.Task[None]) -> None:
        """Remove a finished task from those under way, and keep its error if it is the first one."""
        del self._under_way[key]
        if not task.cancelled():
            self._error = self._error or task.exception()

    async def __aenter__(self) -> FormFiles:
        """Return this object. Leaving the block waits for the files under way."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Wait for the files under way. Raises the error of one of them, unless another error is being raised."""
        if self._under_way:
            await asyncio.wait(self._under_way.values())
            await asyncio.sleep(0)  # the callbacks of the last ones
        if error is None and self._error is not None:
            raise self._error


class ReadAhead:
    """A body whose first bytes are read in advance."""

    def __init__(self, source: FormPart) -> None:
        """Wrap `source`; nothing is read in advance before `fill`."""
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
        """Return the pieces read in advance (ignoring `few`), then the rest of the body; b"" at the end."""
        if self._pieces:
            return self._pieces.popleft()
        return b"" if self._ended else await self._source.read(few=few)

    def holds_buffer(self, yes: bool) -> None:
        """Tell the source whether the upload is filling a buffer, unless the whole body was read in advance."""
        if not self._ended:
            self._source.holds_buffer(yes)


def _operation(form: bytes, time: int, key: bytes) -> bytes:
    """The operation id for the write of one file, from the form's id, the key, and `time` (1 for the first file with
    this key, 2 for the second). It is the same if the form is sent again, even with fewer files."""
    return hashlib.sha256(form + time.to_bytes(4, "big") + key).digest()[: len(form)]


def _stored_before(stored: list[Stored]) -> str:
    """The end of an error's message: the first ten files of the form that are stored nevertheless and how many more, or
    that none is."""
    if not stored:
        return "; nothing was stored"
    keys = ", ".join(repr(entry.key) for entry in stored[:10])
    return f"; stored before it: {keys}" + (f" and {len(stored) - 10} more" if len(stored) > 10 else "")
