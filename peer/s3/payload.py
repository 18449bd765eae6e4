"""The body of an S3 request, which is decoded, counted and checked while it is stored.

A client sends a body as it is, or in chunks (`aws-chunked`). Chunks may be signed, and headers may follow the last one:

    10000;chunk-signature=<64 hex digits>\\r\\n<64 KiB of payload>\\r\\n
    0;chunk-signature=<64 hex digits>\\r\\n
    x-amz-checksum-crc32:<base64>\\r\\n
    x-amz-trailer-signature:<64 hex digits>\\r\\n\\r\\n

A body that differs from the checksums in its headers or its trailer never becomes an object. `read` compares them before it
reports the end. If the upload's buffers are hashed instead (`hash_in_buffers`), `seal` compares them.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from enum import Enum
from typing import Any, NamedTuple, Protocol

from peer.http.bodies import Body
from peer.http.context import Call
from peer.http.digests import from_base64
from peer.http.headers import header_of
from peer.objects import upload
from peer.objects.upload import HashChunk, Sealed
from peer.s3.auth.signature import Headers, Seed, Signed, is_same_signature
from peer.s3.checksums import HEADER_PREFIX, USUAL, Algorithm, Hasher, algorithm, encoded, named_by
from peer.s3.errors import S3Error, bad_argument

BATCH_BYTES = 512 * 1024
"""This much is hashed at a time, in a thread, while the next bytes are received."""
INLINE_BYTES = 128 * 1024
"""The rest at the end is hashed on the event loop if it is not larger than this, because a thread would cost more."""
INLINE_ITEMS = 1000
"""The same for pieces and signatures: a chunk may have a single byte."""
MAX_LINE_BYTES = 1024
"""The longest line before a chunk."""
MAX_TRAILER_BYTES = 16 * 1024

_threads = ThreadPoolExecutor(max(2, os.cpu_count() or 1), "digest")


# --- chunks


class _At(Enum):
    """What comes next in a body of chunks."""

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
    """Decodes a body of chunks. It does no I/O, and does not check signatures."""

    _LINE = re.compile(rb"([0-9a-fA-F]{1,16})(?:;chunk-signature=([0-9a-f]{64}))?[ \t]*(?:;[^\r\n]*)?")

    def __init__(self, signed: bool) -> None:
        """`signed`: whether each chunk must have a signature."""
        self.begun = False
        self._signed = signed
        self._at = _At.LINE
        self._left = 0  # bytes of payload that are still due of this chunk
        self._signature = ""
        self._rest = b""  # the beginning of a line, or of the trailer

    def feed(self, piece: bytes) -> list[memoryview | str]:
        """Decode the next bytes of the body. Return pieces of payload, and after each signed chunk its signature. Raises
        S3Error."""
        self.begun = True
        if self._rest:
            piece, self._rest = self._rest + piece, b""
        view = memoryview(piece)
        found: list[memoryview | str] = []
        at = 0
        while at < len(piece):
            if self._at is _At.PAYLOAD:
                taken = view[at : at + self._left]
                found.append(taken)
                at += len(taken)
                self._left -= len(taken)
                if not self._left:
                    self._at = _At.GAP
                    if self._signed:
                        found.append(self._signature)
                continue
            if self._at is _At.TRAILER:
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
            if self._at is _At.GAP:
                if end != at:
                    raise _malformed("a chunk is longer than the line before it says")
                self._at = _At.LINE
            else:
                self._begin(piece[at:end], found)
            at = end + 2
        return found

    def _begin(self, line: bytes, found: list[memoryview | str]) -> None:
        """Begin a chunk with the size and signature in `line`. The last chunk has no payload, so its signature, if
        chunks are signed, is added to `found` at once. Raises S3Error if the line is malformed or lacks a required
        signature."""
        match = self._LINE.fullmatch(line)
        if match is None:
            raise _malformed(f"{line[:80]!r} is no line before a chunk")
        if self._signed and match[2] is None:
            raise _malformed("a chunk has no signature")
        self._left = int(match[1], 16)
        self._signature = (match[2] or b"").decode()
        self._at = _At.PAYLOAD if self._left else _At.TRAILER
        if not self._left and self._signed:
            found.append(self._signature)

    def end(self) -> Trailer:
        """Return the trailer, at the end of the body. Raises S3Error if the last chunk is missing or incomplete, or if
        the trailer is malformed."""
        if self._at is not _At.TRAILER:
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


def _malformed(why: str) -> S3Error:
    """The error (IncompleteBody) for a body that is not valid aws-chunked."""
    return S3Error("IncompleteBody", f"The request body is not in the format aws-chunked: {why}.")


# --- hashes


class _Digests:
    """Hashes a body in the order of its bytes, large pieces in threads, and checks the signatures of its chunks."""

    def __init__(self, hashers: Sequence[Hasher], seed: Seed | None) -> None:
        """`seed`: what the signatures of chunks are computed from; None if they are not signed."""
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
        """Queue `items`: pieces of payload, `count` bytes in all, and the signature of each chunk that ends among them.
        Once BATCH_BYTES are queued, wait for the previous batch and start this one. Raises S3Error then if an earlier
        chunk had a wrong signature."""
        if not self.hashers and self._seed is None:
            return
        self._queue += items
        self._queued_bytes += count
        if self._queued_bytes >= BATCH_BYTES:
            await self._settle()
            self._start()

    def flush(self) -> None:
        """Have the queued bytes hashed as soon as possible, so that they are not kept longer than necessary. Returns at
        once."""
        self._start()
        if self._queue and self._running is not None:
            self._running.add_done_callback(lambda _: self._start())

    def _start(self) -> None:
        """Begin to hash what is queued, unless something is being hashed."""
        if self._queue and (self._running is None or self._running.done()):
            self._running = asyncio.get_running_loop().run_in_executor(_threads, self._hash, self._take())

    def _take(self) -> list[bytes | memoryview | str]:
        """Empty the queue, and return its items."""
        queue, self._queue, self._queued_bytes = self._queue, [], 0
        return queue

    async def _settle(self) -> None:
        """Wait for the thread that is hashing. Raises S3Error if the signature of a chunk was wrong."""
        while self._running is not None and not self._running.done():
            await self._running
        if self._failed:
            raise _wrong_signature()

    async def end(self) -> None:
        """Hash what is still queued, and wait until all is hashed. Raises S3Error if the signature of a chunk was
        wrong."""
        await self._settle()
        if self._queued_bytes > INLINE_BYTES or len(self._queue) > INLINE_ITEMS:
            self._start()
        else:
            self._hash(self._take())
        await self._settle()

    def _hash(self, queue: list[bytes | memoryview | str]) -> None:
        """Hash queued items, and compare signatures; a wrong one is recorded for `_settle` to raise. It runs in a
        thread or on the event loop, but never twice at once."""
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
        """Raise S3Error if the trailer's signature is wrong. Does nothing for unsigned chunks or an empty trailer. Call
        it after `end`."""
        if self._seed is not None and (trailer.headers or trailer.signature):
            expected = self._seed.of_trailer(self._signature, hashlib.sha256(trailer.signed).hexdigest())
            if not is_same_signature(expected, trailer.signature):
                raise _wrong_signature()


class _BufferDigests:
    """Hashes the buffers of an upload in threads, one after the other. `count`: the bytes hashed so far."""

    def __init__(self, hashers: Sequence[Hasher]) -> None:
        self.count = 0
        self._hashers = hashers
        self._turn = asyncio.Lock()  # it is fair, so it keeps the order

    def add(self, view: memoryview) -> asyncio.Future[None]:
        """Begin to hash the next bytes (`HashChunk`). `view` must not change until the returned future is done."""
        return asyncio.create_task(self._in_turn(view), name="digest")

    async def _in_turn(self, view: memoryview) -> None:
        """Hash `view` in a thread, after the buffers that were added before it."""
        async with self._turn:
            await asyncio.get_running_loop().run_in_executor(_threads, self._hash, view)

    def _hash(self, view: memoryview) -> None:
        """Feed `view` to all hashers, and add its length to `count`. Runs in a thread."""
        for hasher in self._hashers:
            hasher.update(view)
        self.count += len(view)


def _wrong_signature() -> S3Error:
    """The error for a wrong signature of a chunk or of the trailer."""
    return S3Error("SignatureDoesNotMatch")


# --- the body


class Source(upload.Body, Protocol):
    """Where the bytes of a body come from. `done` is always called at the end."""

    def done(self) -> None:
        """Note that the body is complete or given up."""


class S3Body:
    """The body of a request, as `peer.objects.upload.Body` needs it. Always call `done` at the end."""

    def __init__(
        self,
        call: Call[Any],
        signed: Signed,
        most: int | None = None,
        source: Source | None = None,
        due: Algorithm | None = None,
    ) -> None:
        """`most`: the largest payload, in bytes. `source`: where the payload comes from, if it is only a part of the
        request's body. `due`: the algorithm by which the payload must be summed; by default the client's, or USUAL. Raises
        S3Error if the headers about checksums and length are malformed or contradictory, or name another algorithm."""
        headers, self._payload = signed.headers, signed.payload
        chunked = self._payload.chunked
        self._wanted_md5 = _md5_of(headers.get("Content-MD5"))
        self._promised, self._wanted_sum = _checksum_of(headers, self._payload.trailer)
        """The algorithm of the checksum that the client sends, None if it sends none. And the checksum itself, None while it
        may still follow the body."""
        self._algorithm = self._promised or due or algorithm(USUAL)
        if due is not None and self._algorithm is not due:
            raise S3Error(
                "InvalidRequest",
                f"Checksum Type mismatch occurred, expected checksum Type: {due.name}, actual checksum Type:"
                f" {self._algorithm.name}",
            )
        whole = call.request.content_length if source is None else None
        self._left = _decoded_length(headers) if chunked else whole
        """Bytes of payload that are still missing; None if the client did not say how many there are."""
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
        self._of_buffers: _BufferDigests | None = None
        self._ended = False
        self._most = most
        self._got = 0
        self._raw: Source = source or Body(call.request, call.context.transfers)

    def hash_in_buffers(self, chunk_bytes: int) -> HashChunk | None:
        """Have the payload hashed in the upload's buffers of `chunk_bytes`, not as it is read. That keeps no second
        copy and switches threads less often. Call it before `read`, and pass the result to the upload.

        Returns None and changes nothing if the buffers are smaller than BATCH_BYTES, or if the body may fit into one.
        """
        assert self._of_buffers is None and not self._got, "called once, before `read`"
        if self.size is None or not BATCH_BYTES <= chunk_bytes < self.size:
            return None
        self._of_buffers = _BufferDigests(self._digests.hashers)
        self._digests.hashers = ()
        return self._of_buffers.add

    def holds_buffer(self, yes: bool) -> None:
        """Note whether the upload is filling a buffer from now on. If not, also begin to hash the queued bytes."""
        self._raw.holds_buffer(yes)
        if not yes:
            self._digests.flush()

    def done(self) -> None:
        """Tell the source that the body is complete or given up. Checks nothing."""
        self._raw.done()

    async def read(self, *, few: bool = False) -> bytes:
        """Return the next bytes of payload, b"" at the end; with `few`, at most 4 KiB (except from a form).

        Raises S3Error for a wrong length, signature or checksum. If `size` is known, that happens before the last bytes
        are returned; otherwise at the latest in place of the final b"". After `hash_in_buffers`, only `seal` compares
        the checksums. Raises S3Error (EntityTooLarge) beyond `most` bytes, and Invalid if the client disconnected or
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
            self._got += len(piece)
            if self._most is not None and self._got > self._most:
                raise S3Error("EntityTooLarge", ProposedSize=self._got, MaxSizeAllowed=self._most)
            if self._left is not None:
                self._left -= len(piece)
                if self._left < 0:
                    raise S3Error("IncompleteBody", "The request body is longer than its headers say.")
                if self._left == 0:
                    await self._end()
            if piece:
                return piece
        return b""

    async def whole(self, most: int) -> bytes:
        """Return all of a small body. Raises as `read`, and S3Error if it has more than `most` bytes."""
        pieces = []
        left = most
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
            self._compare()
        elif self._of_buffers is not None:
            assert self._of_buffers.count == self._got, "the upload has waited for all hashes"
            self._compare()
        return Sealed(self._md5.hexdigest(), {self._algorithm.name: encoded(self._sum)})

    async def _decode(self, chunks: Chunks, piece: bytes) -> bytes:
        """Return the payload in a piece of an aws-chunked body, perhaps b"", and queue it for hashing. Raises S3Error
        for malformed chunks or a wrong signature."""
        if self._sha256 is not None:
            self._sha256.update(piece)
        found = chunks.feed(piece)
        payload = b"".join(item for item in found if not isinstance(item, str))
        await self._digests.add(found, len(payload))
        return payload

    async def _end(self) -> None:
        """Read what follows the payload, check length, signatures and trailer, and mark the body as ended. Compare the
        checksums, too, unless `hash_in_buffers` left that to `seal`. Raises S3Error."""
        if self._chunks is not None:
            while piece := await self._raw.read():
                if await self._decode(self._chunks, piece):
                    raise S3Error("IncompleteBody", "The request body is longer than its headers say.")
        if self._left:
            raise S3Error("IncompleteBody")
        await self._digests.end()
        if self._chunks is not None and (self._chunks.begun or self._left is None):
            self._read_trailer(self._chunks.end())
        if self._of_buffers is None:
            self._compare()
        self._ended = True

    def _read_trailer(self, trailer: Trailer) -> None:
        """Check the trailer, and take the checksum from it. Raises S3Error."""
        if not self._payload.trailer:
            if trailer.headers or trailer.signature:
                raise S3Error("MalformedTrailerError")
            return
        self._digests.check(trailer)
        due = self._promised if self._wanted_sum is None else None
        checksums = [name for name in trailer.headers if name.startswith(HEADER_PREFIX)]
        if checksums != ([due.header] if due is not None else []):
            raise S3Error("MalformedTrailerError")
        if due is not None:
            self._wanted_sum = due.check(trailer.headers[due.header])

    def _compare(self) -> None:
        """Raise S3Error for the first digest that differs from what the client said."""
        if self._sha256 is not None and self._sha256.hexdigest() != self._payload.sha256:
            raise S3Error(
                "XAmzContentSHA256Mismatch",
                ClientComputedContentSHA256=self._payload.sha256,
                S3ComputedContentSHA256=self._sha256.hexdigest(),
            )
        if self._wanted_md5 and self._md5.digest() != self._wanted_md5:
            raise S3Error(
                "BadDigest",
                "The Content-MD5 you specified did not match what we received.",
                ExpectedDigest=self._wanted_md5.hex(),
                CalculatedDigest=self._md5.hexdigest(),
            )
        if self._promised is not None and encoded(self._sum) != self._wanted_sum:
            raise S3Error(
                "BadDigest",
                f"The {self._algorithm.label} you specified did not match the calculated checksum.",
            )


def _md5_of(header: str | None) -> bytes:
    """The digest in Content-MD5, b"" without one. Raises S3Error (InvalidDigest) if it is malformed."""
    if header is None:
        return b""
    digest = from_base64(header)
    if len(digest) != 16:
        raise S3Error("InvalidDigest", **{"Content-MD5": header})
    return digest


def _checksum_of(headers: Headers, trailer: bool) -> tuple[Algorithm | None, str | None]:
    """Return the algorithm and the value of the client's checksum; (None, None) if it sends none. The value is None if
    it comes in the trailer. `trailer`: whether the body can have one. Raises S3Error for several checksums, a malformed
    or unknown one, or an `x-amz-trailer` that names a header other than a checksum."""
    names = list(headers)
    announced = header_of(headers, "x-amz-trailer")
    if announced is not None:
        behind = [name for part in announced.split(",") if (name := part.strip())]
        if not all(name.lower().startswith(HEADER_PREFIX) for name in behind):
            raise S3Error(
                "InvalidRequest", "The value specified in the x-amz-trailer header is not supported"
            )
        names += behind if trailer else ()
    found = named_by(names)
    if not found:
        return None, None
    if len(found) > 1:
        raise S3Error(
            "InvalidRequest",
            "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.",
        )
    value = headers.get(found[0].header)
    return found[0], None if value is None else found[0].check(value)


def _decoded_length(headers: Headers) -> int | None:
    """Bytes of payload in a body of chunks; None if the client did not say. Raises S3Error for a malformed number."""
    given = headers.get("x-amz-decoded-content-length")
    if given is None:
        return None
    if not re.fullmatch(r"[0-9]{1,18}", given):
        raise bad_argument(
            "x-amz-decoded-content-length", given, "x-amz-decoded-content-length must be a number of bytes"
        )
    return int(given)
