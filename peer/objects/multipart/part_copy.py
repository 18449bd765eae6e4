"""UploadPartCopy: stores a range of an object as a part. Whole chunks are only referenced. Partial chunks are stored
again, as is everything if the encryption key differs. Compressed chunks are read, because the ETag needs their
plaintext hash."""

from functools import partial
from typing import NamedTuple

from blake3 import blake3

from atoll.errors import Corrupt
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.encryption.ciphers import BucketCipher
from peer.objects.heads import INLINE, Found
from peer.objects.layout import Lists, Piece, Pieces, is_packed, is_sized
from peer.objects.upload import REFERENCE_BATCH, EtagOfDigests, Stored, StoredChunk, Uploads
from peer.replication.chunks.coordinator import Chunks


class PartKey(NamedTuple):
    """The key that a part gets, and its cipher; None if the part is not encrypted. `compress` applies to new chunks."""

    key: KeyId
    cipher: BucketCipher | None
    compress: bool


class PartCopy:
    """Bytes [start, stop) of an object, to be stored as a part. Used like `peer.objects.upload.Upload`."""

    def __init__(
        self, uploads: Uploads, source: Found, start: int, stop: int, attempt: bytes, back: bytes,
        opens: BucketCipher | None, seals: PartKey,
    ) -> None:  # fmt: skip
        """`opens` decrypts the source, and `seals` encrypts the part."""
        self._uploads = uploads
        self._chunks: Chunks = uploads.chunks
        self._source = source
        self._start, self._stop = start, stop
        self._attempt, self._back = attempt, back
        chunk_bytes = uploads.chunk_bytes
        kind = source.head.kind
        self._source_cipher, self._cipher, self._compress = opens, seals.cipher, seals.compress
        self._same_key = KeyId(source.bucket_id, source.head.key_number).matches(seals.key)
        self._sized = is_sized(kind) or (kind != INLINE and start % chunk_bytes != 0)
        self._sized = self._sized or self._cipher is not None
        packed = seals.compress or is_packed(kind)
        self._lists = Lists(self._store_manifest, chunk_bytes, sized=self._sized, packed=packed)
        self._window = uploads.window(stop - start, attempt, back)
        self._names: list[bytes] = []  # of chunks that still need references

    async def _store_manifest(self, data: bytes) -> bytes:
        return await self._uploads.store(data, self._attempt, self._back)

    async def _store_data(self, data: bytes) -> StoredChunk:
        with await self._uploads.queues.take_buffer() as lease:
            lease.fill(data)
            return await self._uploads.put(
                lease, self._cipher, self._attempt, self._back, compress=self._compress, window=self._window
            )

    async def run(self) -> Stored:
        etag = EtagOfDigests()
        if self._source.head.kind == INLINE:
            data = (self._source.inline or b"")[self._start : self._stop]
            pieces = None
            if data:
                await self._add(await self._store_data(data), len(data), etag)
        else:
            pieces = Pieces(self._chunks.load, self._source.head, self._uploads.chunk_bytes, self._start)
        at = self._start
        while pieces is not None and at < self._stop:
            piece = await pieces.next()
            if piece is None:
                raise Corrupt("an object's head names fewer chunks than its size needs")
            stop = min(piece.stop, self._stop)
            self._sized |= piece.start % self._uploads.chunk_bytes != 0  # a packed kind may be uneven
            await self._add(await self._part_of(piece, at, stop), stop - at, etag)
            at = stop
        if self._window is not None:
            await self._window.confirm()
        await self._flush_references()
        kind, names = await self._lists.end()
        value = etag.value()
        if self._sized:
            # An upload of the same bytes has other chunks, so the ETag must not have the form of its ETag.
            value = f"{blake3(value.encode()).hexdigest()[:32]}-0{value.rpartition('-')[2]}"
        return Stored(kind, names, self._stop - self._start, value, None)

    async def _add(self, chunk: StoredChunk, length: int, etag: EtagOfDigests) -> None:
        etag.add(chunk.digest if self._cipher is None else chunk.name)
        await self._lists.add(chunk.name, length, chunk.salt, chunk.saved, chunk.tagged)

    async def _part_of(self, piece: Piece, start: int, stop: int) -> StoredChunk:
        """Return a chunk with the object's bytes [start, stop): `piece` itself if possible, else a new one."""
        if self._same_key and (start, stop) == (piece.start, piece.stop):
            self._names.append(piece.name)
            if len(self._names) >= REFERENCE_BATCH:
                await self._flush_references()
            digest = await self._digest(piece) if piece.saved and self._cipher is None else piece.name
            return StoredChunk(piece.name, digest, piece.salt, piece.saved, piece.tagged)
        with await self._uploads.get(piece, self._source_cipher) as lease:
            data = bytes(lease.data[start - piece.start : stop - piece.start])
        return await self._store_data(data)

    async def _digest(self, piece: Piece) -> bytes:
        with await self._uploads.get(piece, None) as lease:
            return (await self._uploads.work(lease.length, partial(blake3, lease.data))).digest()

    async def _flush_references(self) -> None:
        await self._chunks.refer_all(self._names, self._attempt, self._back)
        self._names.clear()

    def names(self) -> list[tuple[bytes, int]]:
        return self._lists.names()
