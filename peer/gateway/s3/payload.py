"""The body of an S3 request, which is decoded, counted and checked while it is stored.

A client sends a body as it is, or in chunks (`aws-chunked`). Chunks may be signed, and headers may follow the last one:

    10000;chunk-signature=<64 hex digits>\\r\\n<64 KiB of payload>\\r\\n
    0;chunk-signature=<64 hex digits>\\r\\n
    x-amz-checksum-crc32:<base64>\\r\\n
    x-amz-trailer-signature:<64 hex digits>\\r\\n\\r\\n

A body that differs from the checksums in its headers or its trailer never becomes an object. `read` compares them before it
reports the end. If the upload's buffers are hashed instead (`hash_in_buffers`), `seal` compares them.
"""

import asyncio
import hashlib
import os
import re
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from enum import Enum
from typing import Any, NamedTuple, Protocol

from peer.gateway.http.bodies import Body
from peer.gateway.http.context import Call
from peer.gateway.http.digests import from_base64
from peer.gateway.http.headers import header_of
from peer.gateway.s3.auth.signature import Headers, Seed, Signed, is_same_signature
from peer.gateway.s3.checksums import (
    DEFAULT_ALGORITHM,
    HEADER_PREFIX,
    Algorithm,
    Hasher,
    algorithm,
    encoded,
    named_by,
)
from peer.gateway.s3.errors import S3Error, bad_argument
from peer.objects import upload
from peer.objects.upload import HashChunk, Sealed

BATCH_BYTES = 512 * 1024
"""This much is hashed at a time, in a thread, while the next bytes are received."""
INLINE_BYTES = 128 * 1024
"""A final remainder up to this size is hashed on the event loop, because a thread would cost more."""
INLINE_ITEMS = 1000
"""The same limit for the number of pieces and signatures, because a chunk may have a single byte."""
MAX_LINE_BYTES = 1024
"""The limit for a chunk's header line."""
MAX_TRAILER_BYTES = 16 * 1024

_threads = ThreadPoolExecutor(max(2, os.cpu_count() or 1), "digest")


# --- chunks


class _State(Enum):
    """What the decoder of aws-chunked expects next."""

    LINE = "the line before a chunk"
    PAYLOAD = "payload"
    GAP = "the end of the line behind payload"
    TRAILER = "what follows the last chunk"


class Trailer(NamedTuple):
    """What follows the last chunk."""

    headers: dict[str, str]
    signed: bytes
    """The text that its signature covers."""
    signature: str


class Chunks:
    """Decodes an aws-chunked body. It does no I/O, and does not verify signatures."""

    _LINE = re.compile(rb"([0-9a-fA-F]{1,16})(?:;chunk-signature=([0-9a-f]{64}))?[ \t]*(?:;[^\r\n]*)?")

    def __init__(self, signed: bool) -> None:
        """With `signed`, each chunk must have a signature."""
        self.begun = False
        self._signed = signed
        self._state = _State.LINE
        self._left = 0  # payload bytes remaining in this chunk
        self._signature = ""
        self._rest = b""  # an incomplete line, or the trailer so far

    def feed(self, piece: bytes) -> list[memoryview | str]:
        """Return the payload slices in `piece`, with each signed chunk followed by its signature. Raises S3Error."""
        self.begun = True
        if self._rest:
            piece, self._rest = self._rest + piece, b""
        view = memoryview(piece)
        items: list[memoryview | str] = []
        at = 0
        while at < len(piece):
            if self._state is _State.PAYLOAD:
                taken = view[at : at + self._left]
                items.append(taken)
                at += len(taken)
                self._left -= len(taken)
                if not self._left:
                    self._state = _State.GAP
                    if self._signed:
                        items.append(self._signature)
                continue
            if self._state is _State.TRAILER:
                if len(piece) - at > MAX_TRAILER_BYTES:
                    raise S3Error("MalformedTrailerError")
                self._rest = piece[at:]
                break
            end = piece.find(b"\r\n", at, at + MAX_LINE_BYTES)
            if end < 0:
                if len(piece) - at >= MAX_LINE_BYTES:
                    raise _malformed("the line before a chunk does not end")
                self._rest = piece[at:]
                break
            if self._state is _State.GAP:
                if end != at:
                    raise _malformed("a chunk is longer than the line before it says")
                self._state = _State.LINE
            else:
                self._begin(piece[at:end], items)
            at = end + 2
        return items

    def _begin(self, line: bytes, items: list[memoryview | str]) -> None:
        """Parse a chunk's header line. The last chunk has no payload, so its signature goes to `items` at once."""
        match = self._LINE.fullmatch(line)
        if match is None:
            raise _malformed(f"{line[:80]!r} is no line before a chunk")
        if self._signed and match[2] is None:
            raise _malformed("a chunk has no signature")
        self._left = int(match[1], 16)
        self._signature = (match[2] or b"").decode()
        self._state = _State.PAYLOAD if self._left else _State.TRAILER
        if not self._left and self._signed:
            items.append(self._signature)

    def end(self) -> Trailer:
        """Return the trailer at the end of the body. Raises S3Error if the body is truncated or the trailer malformed."""
        if self._state is not _State.TRAILER:
            raise S3Error("IncompleteBody")
        headers: dict[str, str] = {}
        signed = b""
        signature = ""
        for line in self._rest.splitlines():
            if not line:
                continue
            name, colon, value = line.partition(b":")
            if not colon or not name.isascii() or not value.isascii():
                raise S3Error("MalformedTrailerError")
            if name.lower() == b"x-amz-trailer-signature":
                signature = value.strip().decode()
            else:
                text = value.strip().decode()
                if headers.setdefault(name.decode().strip().lower(), text) != text:
                    raise S3Error("MalformedTrailerError", f"The trailer has {name.decode()[:80]} twice.")
                signed += b"%s:%s\n" % (name.strip().lower(), value.strip())
        return Trailer(headers, signed, signature)


def _malformed(reason: str) -> S3Error:
    return S3Error("IncompleteBody", f"The request body is not in the format aws-chunked: {reason}.")


# --- hashes


class _Digests:
    """Hashes a body in the order of its bytes, large pieces in threads, and checks the signatures of its chunks."""

    def __init__(self, hashers: Sequence[Hasher], seed: Seed | None) -> None:
        """`seed` is None unless the chunks are signed."""
        self.hashers = hashers
        self._seed = seed
        self._signature = seed.signature if seed is not None else ""
        self._chunk = hashlib.sha256() if seed is not None else None
        """The hash of the current chunk's payload."""
        self._queue: list[bytes | memoryview | str] = []
        self._queued_bytes = 0
        self._running: asyncio.Future[None] | None = None
        self._failed = False

    async def add(self, items: Sequence[bytes | memoryview | str], count: int) -> None:
        """Queue payload (`count` bytes) and chunk signatures. Raises S3Error if an earlier batch had a bad signature."""
        if not self.hashers and self._seed is None:
            return
        self._queue += items
        self._queued_bytes += count
        if self._queued_bytes >= BATCH_BYTES:
            await self._wait_for_batch()
            self._start_if_idle()

    def flush(self) -> None:
        """Start hashing the queue as soon as possible, to free its memory. Does not wait."""
        self._start_if_idle()
        if self._queue and self._running is not None:
            self._running.add_done_callback(lambda _: self._start_if_idle())

    def _start_if_idle(self) -> None:
        if self._queue and (self._running is None or self._running.done()):
            self._running = asyncio.get_running_loop().run_in_executor(_threads, self._hash, self._dequeue())

    def _dequeue(self) -> list[bytes | memoryview | str]:
        queue, self._queue, self._queued_bytes = self._queue, [], 0
        return queue

    async def _wait_for_batch(self) -> None:
        while self._running is not None and not self._running.done():
            await self._running
        if self._failed:
            raise _wrong_signature()

    async def end(self) -> None:
        """Finish hashing. Raises S3Error if a chunk's signature was wrong."""
        await self._wait_for_batch()
        if self._queued_bytes > INLINE_BYTES or len(self._queue) > INLINE_ITEMS:
            self._start_if_idle()
        else:
            self._hash(self._dequeue())
        await self._wait_for_batch()

    def _hash(self, queue: list[bytes | memoryview | str]) -> None:
        """Runs in a thread or on the event loop, never concurrently. `_wait_for_batch` raises for a bad signature."""
        for item in queue:
            if isinstance(item, str):
                assert self._seed is not None and self._chunk is not None, (
                    "only signed chunks have signatures"
                )
                self._signature = self._seed.of_chunk(self._signature, self._chunk.hexdigest())
                self._failed = self._failed or not is_same_signature(self._signature, item)
                self._chunk = hashlib.sha256()
                continue
            for hasher in self.hashers:
                hasher.update(item)
            if self._chunk is not None:
                self._chunk.update(item)

    def check(self, trailer: Trailer) -> None:
        """Verify the trailer's signature, if chunks are signed and there is a trailer. Call it after `end`."""
        if self._seed is not None and (trailer.headers or trailer.signature):
            expected = self._seed.of_trailer(self._signature, hashlib.sha256(trailer.signed).hexdigest())
            if not is_same_signature(expected, trailer.signature):
                raise _wrong_signature()


class _BufferDigests:
    """Hashes an upload's buffers in threads, in order. `count` is the number of bytes hashed."""

    def __init__(self, hashers: Sequence[Hasher]) -> None:
        self.count = 0
        self._hashers = hashers
        self._lock = asyncio.Lock()  # asyncio locks are FIFO, so the order is kept

    def add(self, view: memoryview) -> asyncio.Future[None]:
        """Begin to hash the next bytes (`HashChunk`). `view` must not change until the returned future is done."""
        return asyncio.create_task(self._hash_in_order(view), name="digest")

    async def _hash_in_order(self, view: memoryview) -> None:
        async with self._lock:
            await asyncio.get_running_loop().run_in_executor(_threads, self._hash, view)

    def _hash(self, view: memoryview) -> None:
        for hasher in self._hashers:
            hasher.update(view)
        self.count += len(view)


def _wrong_signature() -> S3Error:
    return S3Error("SignatureDoesNotMatch")


# --- the body


class Source(upload.Body, Protocol):
    """Where the bytes of a body come from. `done` is always called at the end."""

    def done(self) -> None:
        """Called when the body is complete or abandoned."""


class S3Body:
    """The body of a request, as `peer.objects.upload.Body` needs it. Always call `done` at the end."""

    def __init__(
        self,
        call: Call[Any],
        signed: Signed,
        max_bytes: int | None = None,
        source: Source | None = None,
        required: Algorithm | None = None,
        collects_bytes: int = upload.GATHER_BYTES,
    ) -> None:
        """Raises S3Error if the checksum and length headers are malformed, contradictory, or conflict with `required`.

        `max_bytes` limits the payload. `source` supplies it if it is only part of the request's body, as in a form.
        """
        headers, self._payload = signed.headers, signed.payload
        chunked = self._payload.chunked
        self._expected_md5 = _parse_content_md5(headers.get("Content-MD5"))
        self._client_algorithm, self._expected_sum = _checksum_of(headers, self._payload.trailer)
        """Both are None if the client sends no checksum. The sum is also None until its trailer has been read."""
        self._algorithm = self._client_algorithm or required or algorithm(DEFAULT_ALGORITHM)
        if required is not None and self._algorithm is not required:
            raise S3Error(
                "InvalidRequest",
                f"Checksum Type mismatch occurred, expected checksum Type: {required.name}, actual checksum Type:"
                f" {self._algorithm.name}",
            )
        content_length = call.request.content_length if source is None else None
        self._left = _decoded_length(headers) if chunked else content_length
        """Payload bytes remaining; None if the length is unknown."""
        self.size = None if chunked and not self._left else self._left
        """Bytes of payload; None if unknown, and for an empty body in chunks: callers do not read a body of size 0,
        which would leave its trailer unchecked."""
        self._chunks = Chunks(self._payload.seed is not None) if chunked else None
        self._md5 = hashlib.md5(usedforsecurity=False)
        self._sum = self._algorithm.new()
        self._sha256 = hashlib.sha256() if self._payload.sha256 else None
        """The hash of the body as it is sent, with the lines around chunks."""
        hashers: list[Hasher] = [self._md5, self._sum]
        if self._sha256 is not None and not chunked:
            hashers.append(self._sha256)
        self._digests = _Digests(hashers, self._payload.seed)
        self._buffer_digests: _BufferDigests | None = None
        self._ended = False
        self._max_bytes = max_bytes
        self._read_bytes = 0
        self._raw: Source = source or Body(call.request, call.context.transfers, collects_bytes)

    def hash_in_buffers(self, chunk_bytes: int) -> HashChunk | None:
        """Have the payload hashed in the upload's buffers of `chunk_bytes`, not as it is read. That keeps no second
        copy and switches threads less often. Call it before `read`, and pass the result to the upload.

        Returns None and changes nothing if the buffers are smaller than BATCH_BYTES, or if the body may fit into one.
        """
        assert self._buffer_digests is None and not self._read_bytes, "called once, before `read`"
        if self.size is None or not BATCH_BYTES <= chunk_bytes < self.size:
            return None
        self._buffer_digests = _BufferDigests(self._digests.hashers)
        self._digests.hashers = ()
        return self._buffer_digests.add

    def holds_buffer(self, yes: bool) -> None:
        """Record whether the upload is filling a buffer. When it stops, start hashing the queued bytes."""
        self._raw.holds_buffer(yes)
        if not yes:
            self._digests.flush()

    def done(self) -> None:
        """Tell the source that the body is complete or abandoned. Checks nothing."""
        self._raw.done()

    async def read(self, *, few: bool = False) -> bytes:
        """Return the next bytes of payload, b"" at the end; with `few`, at most 4 KiB (except from a form).

        Raises S3Error for a wrong length, signature or checksum. If `size` is known, that happens before the last bytes
        are returned; otherwise at the latest in place of the final b"". After `hash_in_buffers`, only `seal` compares
        the checksums. Raises S3Error (EntityTooLarge) beyond `max_bytes`, and Invalid if the client disconnected or
        stalled.
        """
        while not self._ended:
            piece = await self._raw.read(few=few)
            if not piece:
                await self._end()
                break
            if self._chunks is None:
                await self._digests.add((piece,), len(piece))
            else:
                piece = await self._decode(self._chunks, piece)
            self._read_bytes += len(piece)
            if self._max_bytes is not None and self._read_bytes > self._max_bytes:
                raise S3Error("EntityTooLarge", ProposedSize=self._read_bytes, MaxSizeAllowed=self._max_bytes)
            if self._left is not None:
                self._left -= len(piece)
                if self._left < 0:
                    raise S3Error("IncompleteBody", "The request body is longer than its headers say.")
                if self._left == 0:
                    await self._end()
            if piece:
                return piece
        return b""

    async def read_all(self, max_bytes: int) -> bytes:
        """Read a small body completely. Raises whatever `read` raises, and S3Error beyond `max_bytes`."""
        pieces = []
        left = max_bytes
        while piece := await self.read():
            pieces.append(piece)
            left -= len(piece)
            if left < 0:
                raise S3Error("MaxMessageLengthExceeded")
        self.seal()
        return b"".join(pieces)

    def seal(self) -> Sealed:
        """Return the MD5 and the checksum of the body. Raises S3Error if it was not read to its end (one of size 0 need
        not be), or if it differs from the client's checksums."""
        if not self._ended:
            if self.size != 0:
                raise S3Error("IncompleteBody")
            self._ended = True
            self._compare_digests()
        elif self._buffer_digests is not None:
            assert self._buffer_digests.count == self._read_bytes, "the upload has waited for all hashes"
            self._compare_digests()
        return Sealed(self._md5.hexdigest(), {self._algorithm.name: encoded(self._sum)})

    async def _decode(self, chunks: Chunks, piece: bytes) -> bytes:
        """Return the payload in a piece of an aws-chunked body, possibly b"", and queue it for hashing."""
        if self._sha256 is not None:
            self._sha256.update(piece)
        items = chunks.feed(piece)
        payload = b"".join(item for item in items if not isinstance(item, str))
        await self._digests.add(items, len(payload))
        return payload

    async def _end(self) -> None:
        """Check length, signatures and trailer. Also compare checksums, unless `hash_in_buffers` left that to `seal`."""
        if self._chunks is not None:
            while piece := await self._raw.read():
                if await self._decode(self._chunks, piece):
                    raise S3Error("IncompleteBody", "The request body is longer than its headers say.")
        if self._left:
            raise S3Error("IncompleteBody")
        await self._digests.end()
        if self._chunks is not None and (self._chunks.begun or self._left is None):
            self._read_trailer(self._chunks.end())
        if self._buffer_digests is None:
            self._compare_digests()
        self._ended = True

    def _read_trailer(self, trailer: Trailer) -> None:
        if not self._payload.trailer:
            if trailer.headers or trailer.signature:
                raise S3Error("MalformedTrailerError")
            return
        self._digests.check(trailer)
        awaited = self._client_algorithm if self._expected_sum is None else None
        checksums = [name for name in trailer.headers if name.startswith(HEADER_PREFIX)]
        if checksums != ([awaited.header] if awaited is not None else []):
            raise S3Error("MalformedTrailerError")
        if awaited is not None:
            self._expected_sum = awaited.check(trailer.headers[awaited.header])

    def _compare_digests(self) -> None:
        if self._sha256 is not None and self._sha256.hexdigest() != self._payload.sha256:
            raise S3Error(
                "XAmzContentSHA256Mismatch",
                ClientComputedContentSHA256=self._payload.sha256,
                S3ComputedContentSHA256=self._sha256.hexdigest(),
            )
        if self._expected_md5 and self._md5.digest() != self._expected_md5:
            raise S3Error(
                "BadDigest",
                "The Content-MD5 you specified did not match what we received.",
                ExpectedDigest=self._expected_md5.hex(),
                CalculatedDigest=self._md5.hexdigest(),
            )
        if self._client_algorithm is not None and encoded(self._sum) != self._expected_sum:
            raise S3Error(
                "BadDigest",
                f"The {self._algorithm.label} you specified did not match the calculated checksum.",
            )


def _parse_content_md5(header: str | None) -> bytes:
    if header is None:
        return b""
    digest = from_base64(header)
    if len(digest) != 16:
        raise S3Error("InvalidDigest", **{"Content-MD5": header})
    return digest


def _checksum_of(headers: Headers, has_trailer: bool) -> tuple[Algorithm | None, str | None]:
    """Return the algorithm and value of the client's checksum, if any. The value is None if it comes in the trailer."""
    names = list(headers)
    announced = header_of(headers, "x-amz-trailer")
    if announced is not None:
        in_trailer = [name for part in announced.split(",") if (name := part.strip())]
        if not all(name.lower().startswith(HEADER_PREFIX) for name in in_trailer):
            raise S3Error(
                "InvalidRequest", "The value specified in the x-amz-trailer header is not supported"
            )
        names += in_trailer if has_trailer else ()
    algorithms = named_by(names)
    if not algorithms:
        return None, None
    if len(algorithms) > 1:
        raise S3Error(
            "InvalidRequest",
            "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.",
        )
    value = headers.get(algorithms[0].header)
    return algorithms[0], None if value is None else algorithms[0].check(value)


def _decoded_length(headers: Headers) -> int | None:
    given = headers.get("x-amz-decoded-content-length")
    if given is None:
        return None
    if not re.fullmatch(r"[0-9]{1,18}", given):
        raise bad_argument(
            "x-amz-decoded-content-length", given, "x-amz-decoded-content-length must be a number of bytes"
        )
    return int(given)
