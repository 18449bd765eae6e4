"""Stores a request body as the bytes of an object.

A small body is collected in memory, to be stored beside the object's head. A larger one is cut into chunks: `Upload`
fills a buffer from the body and passes it to `Chunks.put`, then fills the next one. At most three puts run at once. If
there are more chunks than a head can list, their names go into manifest chunks. Several chunks go through a `Window`,
and become durable together.

If the bucket says so, the bytes are compressed (`compression`), then encrypted (`ciphers`), in their buffer.

Nothing of this is visible until the head that names it is accepted (`store`). What a failed upload has stored is garbage.
"""

import asyncio
import contextlib
import threading
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from hashlib import md5
from typing import NamedTuple, Protocol

from blake3 import blake3

from atoll.base.etag import etag_of, etag_of_digests
from atoll.errors import Corrupt, Invalid, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.base.client_budget import ClientBudget
from peer.base.memory import PLENTY, Budget
from peer.base.turns import Lane, Shortage, Turns
from peer.objects import fields
from peer.objects.callers import CALLER
from peer.objects.compression import compress_chunk, decompress_chunk, looks_compressible
from peer.objects.encryption.ciphers import BucketCipher, blocks_for, tagged_bytes
from peer.objects.encryption.customer import CustomerKey
from peer.objects.fields import More
from peer.objects.heads import INLINE, Bucket
from peer.objects.layout import NO_SALT, Lists, Piece, largest
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.window import Window
from peer.replication.env import Env, Ring, Work, here

GATHER_BYTES = 256 * 1024
SLOW_BYTES_S = 1024 * 1024
"""An upload below this rate keeps each buffer for seconds."""
IN_FLIGHT = 3
BUFFER_WAIT_S = 30.0
REFERENCE_BATCH = 1024
"""How many references to stored chunks, of other objects or of parts, are added together."""
VERIFY_TRIES = 4
COMPRESSION_COST = 8
"""Compressing a byte takes as long as hashing or encrypting about this many."""
TAGGED_DISCOUNT = 4
"""Tagged chunks may be this many times as large as others before they are decrypted in a thread. For 1 MiB, which takes
0.36 ms, the thread would add 0.1 ms and three wake-ups."""
EMPTY_ETAG = etag_of_digests(())


class Body(Protocol):
    async def read(self, *, few: bool = False) -> bytes:
        """Return the next bytes, b"" at the end. `few` is a hint to return little. A truncated body raises Invalid."""

    def holds_buffer(self, held: bool) -> None:
        """Report whether the upload holds a buffer. If so, a stalled client can be cut off when others wait for one."""


class BytesBody:
    """A body that is in memory already."""

    def __init__(self, data: bytes = b"") -> None:
        self._data = data

    async def read(self, *, few: bool = False) -> bytes:
        data, self._data = self._data, b""
        return data

    def holds_buffer(self, held: bool) -> None:
        pass


@dataclass(frozen=True, slots=True)
class Sealed:
    """What a front end, such as S3, supplies after the body: an ETag to use instead of Atoll's own, and checksums."""

    etag: str | None = None
    sums: dict[str, str] | None = None
    envelope: bytes = b""
    """Replaces `sums` if the body uses SSE-C."""

    def into(self, more: More | None) -> More | None:
        more = fields.SUMS.into(more, self.sums) if self.sums else more
        return fields.CUSTOMER.into(more, self.envelope) if self.envelope else more


Seal = Callable[[], Sealed]
"""Called between the end of a body and the commit of its head. If it raises, nothing is stored."""
HashChunk = Callable[[memoryview], asyncio.Future[None]]
"""Lets a front end hash each chunk's plaintext in the upload's buffer, in order. It is not called for inline bodies.
The bytes stay unchanged until the future is done, and all futures are done before the `Seal` is called."""


class CustomerBody:
    """Encrypts a body with an SSE-C key, under a new nonce (SSEC-1)."""

    def __init__(self, body: Body, key: CustomerKey, work: Work) -> None:
        self._body = body
        self._key = key
        self._work = work
        self._envelope = key.envelope()
        self._stream = key.stream(self._envelope)

    async def read(self, *, few: bool = False) -> bytes:
        piece = await self._body.read(few=few)
        return await self._work(len(piece), partial(self._stream.update, piece))

    def holds_buffer(self, held: bool) -> None:
        self._body.holds_buffer(held)

    def hide(self, sealed: Sealed, part: str = "") -> Sealed:
        """Drop the ETag of the plain bytes, and put their checksums into the envelope (SSEC-2). A `part`, named by upload
        and number, gets an ETag that needs the key and stays the same if it is sent again, as either try may win."""
        etag = None
        if part and sealed.etag:
            etag = self._key.derive(b"part", f"{part} {sealed.etag}".encode())[:16].hex()
        return Sealed(etag, envelope=self._key.resealed(self._envelope, sealed.sums))


@dataclass(frozen=True, slots=True)
class Stored:
    """The stored bytes of an object: durable as chunks, or `inline`, which become durable with the head."""

    kind: int
    names: bytes
    size: int
    etag: str
    inline: bytes | None
    salt: bytes = b""
    """The salt of encrypted inline bytes."""


class StoredChunk(NamedTuple):
    """A chunk on the disks. `digest`: the hash of its plain bytes, for the ETag. For a plain chunk that is its name."""

    name: bytes
    digest: bytes
    salt: bytes
    saved: int = 0
    tagged: bool = False


class Queues:
    """Per-user queues in which uploads wait, first for a buffer and then for the disks.

    Slow clients need many buffers. The disks need few chunks at once, and each further one delays all other requests.
    For buffers, a user's slow uploads count as another user, so that the fast ones need not wait for them.
    """

    def __init__(self, env: Env, pool: BufferPool, budget: Budget) -> None:
        self._pool = pool
        self._is_failing = False
        self.buffers = Turns(env.now, max(1, 2 * pool.bound // 3), reserve=2)
        """The rest of the pool is left to reads. One user's slow and fast uploads together leave a reserve to another."""
        self.disks = Turns(env.now, budget.chunks_at_once * pool.chunk_bytes, reserve=pool.chunk_bytes)
        self.clients = ClientBudget(env.now, budget)

    def list_in_turn[T](self, page: Callable[[Bucket], Awaitable[T]], known: Bucket) -> Awaitable[T]:
        """A user's listings count as another user, so that they need not wait for that user's downloads."""
        return self.clients.work((CALLER.get(), "listing"), partial(page, known))

    async def take_buffer(self, *, is_slow: bool = False) -> Lease:
        """Wait for a turn and a buffer. The turn lasts until the buffer is back in the pool, which may be after its put."""
        loop, thread = asyncio.get_running_loop(), threading.get_ident()

        def returned() -> None:
            end_turn() if threading.get_ident() == thread else loop.call_soon_threadsafe(end_turn)

        end_turn = await self.buffers.take(Lane(CALLER.get(), is_fast=not is_slow))
        try:
            lease = await self._pool.take(BUFFER_WAIT_S)
        except BaseException:
            end_turn()
            raise
        with lease:
            lease.buffer.on_return = returned
            return lease.hand_on()

    def note_received(self) -> None:
        """Count received bytes as progress (TURN-3), unless the last chunk could not be stored."""
        if not self._is_failing:
            self.buffers.note_progress()
            self.clients.bodies.note_progress()  # its holders may be waiting for this buffer

    def note_wasted(self, *, is_slow: bool) -> None:
        self.buffers.note_wasted(Lane(CALLER.get(), is_fast=not is_slow))

    def note_moving(self) -> None:
        """Count a partial transfer as progress: on a slow link, a whole chunk may take longer than TURN-3 waits."""
        self.buffers.note_progress()
        self.disks.note_progress()
        self.clients.bodies.note_progress()

    def note_stored(self) -> None:
        self._is_failing = False
        self.note_moving()

    def note_failed(self) -> None:
        self._is_failing = True

    def shortage(self) -> Shortage:
        """The shortage of buffers, as far as the clients that hold them are its cause, and not the disks."""
        if self.disks.waiting_since_s is not None:
            return Shortage()
        shortage = self.buffers.shortage()
        return shortage if self.disks.is_idle else shortage._replace(blocked_s=0.0)


class VerifyingWriter(NamedTuple):
    """Reads each chunk back, and stores it again if that fails. A plain put trusts an existing equal chunk, which may
    be damaged without any read having noticed."""

    chunks: Chunks
    pool: BufferPool

    async def put(self, lease: Lease, attempt: bytes, back: bytes) -> bytes:
        with lease:  # given back first, because reading needs a buffer of the same pool
            data = bytes(lease.data)
        for _ in range(VERIFY_TRIES):
            with await self.pool.take(BUFFER_WAIT_S) as copy:
                copy.fill(data)
                name = await self.chunks.put(copy, attempt, back)
            with contextlib.suppress(Corrupt, Unavailable), await self.chunks.get(name, len(data)):
                return name
        raise Unavailable("a chunk cannot be read back after it was stored; check the disks, and try again")


class Uploads:
    """What the uploads of one peer share: chunks, buffers, and queues."""

    def __init__(
        self,
        env: Env,
        ring: Ring,
        chunks: Chunks,
        pool: BufferPool,
        inline_max: int,
        work: Work = here,
        budget: Budget = PLENTY,
    ) -> None:
        self.env = env
        self.chunks = chunks
        self.pool = pool
        self.inline_max = inline_max
        self.work = work
        self._ring = ring
        self._writer: Chunks | VerifyingWriter = chunks
        self.queues = Queues(env, pool, budget)

    @property
    def chunk_bytes(self) -> int:
        return self._ring.epoch.chunk_bytes

    @property
    def largest(self) -> int:
        """The maximum object size. Encrypted objects and those with uneven chunks have a lower one (`layout.largest`)."""
        return largest(self.chunk_bytes)

    async def store(self, data: bytes, attempt: bytes, back: bytes) -> bytes:
        """Store a few bytes, such as a list of chunks, as a plain chunk, and return its name."""
        with await self.pool.take(BUFFER_WAIT_S) as lease:
            lease.fill(data)
            return await self._writer.put(lease, attempt, back)

    def window(self, size: int | None, attempt: bytes, back: bytes) -> Window | None:
        """Return a window for `size` bytes; None for a single chunk, or if chunks are read back."""
        if self._writer is not self.chunks or (size is not None and size <= self.chunk_bytes):
            return None
        return self.chunks.window(attempt, back)

    def compresses(self, bucket: Bucket, *, needs_key: bool) -> bool:
        """SSE-C ciphertext is never compressed."""
        return bucket.compresses and not needs_key

    async def put(
        self, lease: Lease, cipher: BucketCipher | None, attempt: bytes, back: bytes, *, compress: bool = False,
        reading: asyncio.Future[None] | None = None, window: Window | None = None,
    ) -> StoredChunk:  # fmt: skip
        """Take over `lease` and store it as a chunk. Compression and encryption overwrite the buffer, so they wait for
        `reading`. A `window` must have the same reference; the chunk is durable only once that is confirmed."""
        length, digest, salt, packed = lease.length, b"", NO_SALT, None
        if compress and looks_compressible(lease.data):
            packed = await self.work(COMPRESSION_COST * length, partial(_packed, lease.data))
        if reading is not None and (packed or cipher):
            await asyncio.shield(reading)
        if packed is not None:
            lease.fill(packed[0])
            digest, packed = packed[1], None  # frees the frame
        size, tagged = lease.length, cipher is not None
        if cipher is not None:
            seal = partial(cipher.seal_blocks, lease.select(tagged_bytes(size)), size, size < length)
            hashed, salt = await self.work(size, seal)
            digest = digest or hashed
        end_turn = await self.queues.disks.take(CALLER.get(), size)
        try:
            name = await (self._writer.put(lease, attempt, back) if window is None else window.put(lease))
            self.queues.note_stored()
        except Unavailable:
            self.queues.note_failed()
            raise
        finally:
            end_turn()
        if window is not None:
            await window.make_room()
        return StoredChunk(name, digest or name, salt, length - size, tagged)

    async def get(self, piece: Piece, cipher: BucketCipher | None) -> Lease:
        """Return a chunk's plaintext. This uses a single buffer, so readers cannot deadlock waiting for a second one."""
        with await self.chunks.get(piece.name, piece.stored) as lease:

            def decode() -> None:
                lease.select(piece.decrypt(cipher, lease.data))
                if piece.saved:
                    frame = lease.data
                    decompress_chunk(frame, piece.length, lease.select(lease.buffer.capacity))
                    lease.select(piece.length)

            if piece.tagged and not piece.saved:
                await self.work(piece.length // TAGGED_DISCOUNT, decode)
            elif cipher is not None or piece.saved:
                await self.work(piece.length, decode)
            return lease.hand_on()

    async def get_in_turn(self, piece: Piece, cipher: BucketCipher | None, wanted: range) -> Lease:
        """`get_range` for downloads. A crowd of them waits here, as the wait for a buffer ends after a fixed time."""
        return await self.queues.clients.work(CALLER.get(), partial(self.get_range, piece, cipher, wanted))

    async def get_range(self, piece: Piece, cipher: BucketCipher | None, wanted: range) -> Lease:
        """As `get`, for the `wanted` plain bytes. A chunk that is compressed, or encrypted without tags, is read whole."""
        if cipher is None and not piece.saved:
            return await self.chunks.get(piece.name, piece.length, wanted)
        blocks = blocks_for(wanted, piece.length)
        if cipher is not None and piece.tagged and not piece.saved and len(blocks) < piece.length:
            stored = range(tagged_bytes(blocks.start), tagged_bytes(blocks.stop))
            # If a tag fails although the sums fit, the chunk's name tells which copy or fragment is wrong.
            with (
                await self.chunks.get(piece.name, piece.stored, stored) as lease,
                contextlib.suppress(Corrupt),
            ):
                decrypt = partial(cipher.open_blocks, lease.data, piece.salt, piece.length, blocks)
                await self.work(len(blocks) // TAGGED_DISCOUNT, decrypt)
                start = stored.start + wanted.start - blocks.start
                lease.select(start + len(wanted), start=start)
                return lease.hand_on()
        with await self.get(piece, cipher) as lease:
            lease.select(wanted.stop, start=wanted.start)
            return lease.hand_on()

    def shortage(self) -> Shortage:
        return self.queues.shortage()

    @property
    def lacks_buffers(self) -> bool:
        """Whether requests wait for a buffer that a download could give back, rather than for their turn."""
        return bool(self.pool.stats.waiting)


class VerifiedUploads(Uploads):
    """Reads each chunk back after storing it. It shares the queues and buffers of `uploads`."""

    def __init__(self, uploads: Uploads) -> None:
        chunks, pool = uploads.chunks, uploads.pool
        super().__init__(uploads.env, uploads._ring, chunks, pool, uploads.inline_max, uploads.work)
        self.queues = uploads.queues
        self._writer = VerifyingWriter(chunks, pool)


class Upload:
    """One body that is larger than `inline_max`, whose length is not known, or that is a part of an upload."""

    def __init__(
        self, uploads: Uploads, body: Body, attempt: bytes, back: bytes, *, inline: bool = True,
        cipher: BucketCipher | None = None, hash_chunk: HashChunk | None = None, compress: bool = False,
        size: int | None = None,
    ) -> None:  # fmt: skip
        """`inline`: whether a small body may be stored inline. `size`: the announced length, which is not checked."""
        self._uploads = uploads
        self._queues = uploads.queues
        self._body = body
        self._attempt = attempt
        self.back = back
        self._chunk_bytes = uploads.chunk_bytes
        self._inline_max = uploads.inline_max if inline else -1
        self._cipher = cipher
        self._compress = compress
        self._hash_chunk = hash_chunk
        self._window = uploads.window(size, attempt, back)
        self._size = self._received_bytes = 0
        self._waited_s = 0.0  # for the client
        self._is_slow = False
        self._tasks: list[asyncio.Task[tuple[StoredChunk, int]]] = []
        self._lists = Lists(
            lambda data: uploads.store(data, attempt, back),
            self._chunk_bytes,
            sized=cipher is not None,
            packed=compress,
        )
        self._etag = EtagOfDigests()

    async def run(self) -> Stored:
        """Store the whole body durably as chunks. An inline body is only returned, in `Stored.inline`."""
        try:
            return await self._run()
        finally:
            for task in self._tasks:
                task.cancel()
            if self._tasks:
                await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _run(self) -> Stored:
        gathered, more = await self._gather()
        if len(gathered) <= self._inline_max and not more:
            return stored_inline(bytes(gathered), self._cipher)
        pending = [memoryview(gathered)] if gathered else []
        del gathered  # it would stay in memory after it was stored, which is much for a hundred uploads
        while pending or more:
            # A turn is taken only when bytes are there, so a client that stalls between chunks holds none.
            if more:
                more = await self._read(pending, few=True)
            if pending:
                more = await self._fill_one(pending, more)
        while self._tasks:
            await self._collect()
        if self._window is not None:
            await self._window.confirm()
        kind, names = await self._lists.end()
        return Stored(kind, names, self._size, self._etag.value(), None)

    async def _gather(self) -> tuple[bytearray, bool]:
        """Read the start of the body without taking a pool buffer. Return it, and whether more may follow."""
        gathered = bytearray()
        while len(gathered) < min(GATHER_BYTES, self._chunk_bytes):
            piece = await self._receive()
            if not piece:
                return gathered, False
            gathered += piece
        return gathered, True

    async def _receive(self, *, few: bool = False) -> bytes:
        began_s = self._uploads.env.now()
        piece = await self._body.read(few=few)
        self._waited_s += self._uploads.env.now() - began_s
        self._received_bytes += len(piece)
        # The flag is never cleared: data that piles up during a wait for a turn would make the client look fast.
        self._is_slow |= self._waited_s * SLOW_BYTES_S > max(self._received_bytes, GATHER_BYTES)
        return piece

    async def _read(self, pending: list[memoryview], *, few: bool = False) -> bool:
        """Append the next bytes to `pending`. Return False at the end of the body."""
        piece = await self._receive(few=few)
        if piece:
            pending.append(memoryview(piece))
        return bool(piece)

    async def _fill_one(self, pending: list[memoryview], more: bool) -> bool:
        """Wait for a buffer, fill it, and start its put. Return False if the body has ended."""
        is_slow = self._is_slow
        with await self._queues.take_buffer(is_slow=is_slow) as lease:
            self._body.holds_buffer(True)
            try:
                return await self._fill(lease, pending, more)
            except Invalid:
                self._queues.note_wasted(is_slow=is_slow)
                raise
            finally:
                self._body.holds_buffer(False)

    async def _fill(self, lease: Lease, pending: list[memoryview], more: bool) -> bool:
        filled = 0
        target = lease.select(self._chunk_bytes)
        while filled < self._chunk_bytes:
            if not pending:
                more = more and await self._read(pending)
                if not more:
                    break
                self._queues.note_received()
            view = pending.pop(0)
            take = min(len(view), self._chunk_bytes - filled)
            target[filled : filled + take] = view[:take]
            filled += take
            if take < len(view):
                pending.insert(0, view[take:])
            del view
        if filled:
            if not self._size and not more and not pending:
                self._window = None  # the only chunk
            self._size += filled
            while len(self._tasks) >= IN_FLIGHT:
                await self._collect()
            lease.select(filled)
            self._start_put(lease)
        return more

    def _start_put(self, lease: Lease) -> None:
        hash_chunk, spawn = self._hash_chunk, self._uploads.env.spawn
        hashing = None if hash_chunk is None else lease.share().during(lambda held: hash_chunk(held.data))
        self._tasks.append(lease.during(lambda held: spawn(self._put(held, hashing), "chunk put")))

    async def _put(self, lease: Lease, hashing: asyncio.Future[None] | None) -> tuple[StoredChunk, int]:
        """Return the stored chunk and its length. `hashing` is shielded: cancelling it would end its lease, but not
        stop the thread that reads the buffer."""
        length = lease.length
        chunk = await self._uploads.put(
            lease,
            self._cipher,
            self._attempt,
            self.back,
            compress=self._compress,
            reading=hashing,
            window=self._window,
        )
        if hashing is not None:
            await asyncio.shield(hashing)
        return chunk, length

    async def _collect(self) -> None:
        """Wait for the oldest put, so that chunks enter the ETag and the lists in order."""
        (name, digest, salt, saved, tagged), length = await self._tasks[0]
        self._tasks.pop(0)
        self._etag.add(digest)
        await self._lists.add(name, length, salt, saved, tagged)

    def names(self) -> list[tuple[bytes, int]]:
        """Return `Lists.names`, which lacks the chunks that `_collect` has not seen."""
        return self._lists.names()


def _packed(plain: memoryview) -> tuple[bytes, bytes] | None:
    """Return a chunk's compressed frame and the hash of its plaintext; None if compression saves too little."""
    frame = compress_chunk(plain)
    return None if frame is None else (frame, blake3(plain).digest())


async def read_all(body: Body, size: int) -> bytes:
    """Read until there are `size` bytes or the body ends. The result may be shorter or longer."""
    pieces = []
    received = 0
    while received < size:
        piece = await body.read()
        if not piece:
            break
        pieces.append(piece)
        received += len(piece)
    return pieces[0] if len(pieces) == 1 else b"".join(pieces)


def stored_inline(data: bytes, cipher: BucketCipher | None = None) -> Stored:
    """Prepare bytes for inline storage. Nothing is written."""
    etag = etag_of(data) if data else EMPTY_ETAG
    if cipher is None:
        return Stored(INLINE, b"", len(data), etag, data)
    return Stored(INLINE, b"", len(data), etag, *cipher.sealed(data))


def is_etag_of(etag: str, data: bytes) -> bool:
    """Whether an ETag belongs to these bytes. One with a hyphen is checked as Atoll's own, any other as an MD5."""
    return (etag_of(data) if "-" in etag else md5(data, usedforsecurity=False).hexdigest()) == etag


def incomplete(received: int, size: int) -> Invalid:
    return Invalid(
        f"the body ended after {received} of {size} bytes; nothing was stored", code="IncompleteBody"
    )


class EtagOfDigests:
    """Computes an ETag from the digests of chunks, one by one, in constant memory. A plain chunk's digest is its name."""

    def __init__(self) -> None:
        self._hash = blake3()
        self._count = 0

    def add(self, digest: bytes) -> None:
        self._hash.update(digest)
        self._count += 1

    def value(self) -> str:
        return f"{self._hash.hexdigest()[:32]}-{self._count}"
