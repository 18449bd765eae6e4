"""The file fields of HTML forms, read like the body of a put."""

from typing import Any, cast

from aiohttp import StreamReader, web
from aiohttp.multipart import BodyPartReader, MultipartReader

from atoll.errors import Invalid, invalid_argument
from peer.gateway.http.bodies import Body
from peer.gateway.http.digests import sha256_in
from peer.gateway.http.urls import parse_int
from peer.objects.upload import GATHER_BYTES

MAX_LINES = 200
"""The limit on the lines before a field's content: a preamble, the boundary, headers, and skipped nested forms."""


class Form:
    """Finds the fields of a form. It stands between aiohttp's reader and the body, to count the lines that are read."""

    def __init__(self, request: web.BaseRequest, body: Body) -> None:
        self._content, self._body, self._lines = request.content, body, 0
        self._reader = MultipartReader(request.headers, cast(StreamReader, self))

    async def next(self) -> MultipartReader | BodyPartReader | None:
        """Skip to the next field; None at the end. Raises ValueError or one of BODY_ERRORS for a malformed form."""
        self._lines = 0
        self._body.begin_wait()
        try:
            part = await self._reader.next()
        except RuntimeError as error:  # a long `_charset_`
            raise ValueError(str(error)) from error
        self._lines = 0  # aiohttp also reads the line break after the content
        self._body.end_wait()
        return part

    async def readline(self, **options: Any) -> bytes:
        self._lines += 1
        if self._lines > MAX_LINES:
            raise ValueError(f"more than {MAX_LINES} lines precede a field")
        return await self._content.readline(**options)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._content, name)


class FormPart:
    """One field of a form. Checks the field's Content-Length, and the SHA-256 in its Content-Digest."""

    def __init__(self, part: BodyPartReader, body: Body, content: StreamReader) -> None:
        """`body` and `content` belong to the whole request. Raises Invalid for a malformed length or digest."""
        self._part = part
        self._content = content
        self._body = body
        body.collects_bytes = GATHER_BYTES  # again, if an earlier file has had a buffer
        self._digest = sha256_in(part.headers)
        length = part.headers.get("Content-Length")
        self._left = None if length is None else parse_int(length, "a field's Content-Length", 0, 10**18 - 1)

    async def read(self, *, few: bool = False) -> bytes:
        """Return the next bytes of the field, b"" at its end; `few` is ignored. At the end, raises Invalid if the field
        was cut short, or differs from its announced length or hash. Errors of aiohttp's reader are not translated."""
        if self._body.needs_place:
            await self._body.make_room()
        self._body.begin_wait()
        piece = bytes(await self._part.read_chunk(65536))
        self._body.end_wait(len(piece))
        if self._left is not None:
            self._left -= len(piece)
        if self._digest is not None:
            self._digest.update(piece)
        if not piece:
            self._check_end()
            if self._digest is not None:
                self._digest.check()
        return piece

    def holds_buffer(self, yes: bool) -> None:
        self._body.holds_buffer(yes)

    def _check_end(self) -> None:
        # aiohttp also ends a field when the body is truncated. A complete field is followed by a boundary.
        if self._content.at_eof():
            raise Invalid("the form ends in the middle of a field; send it again", code="IncompleteBody")
        if self._left:
            raise invalid_argument("a field does not have the length in its Content-Length")
