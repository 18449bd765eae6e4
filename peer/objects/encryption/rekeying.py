"""Encrypts stored bytes with another key: those of plain objects when a bucket is encrypted, and those of copies.

The bytes pass through this peer one chunk at a time. Each chunk is read, and stored again as a put would store it. Size and
ETag of the object stay the same.
"""

from collections.abc import Awaitable, Callable

from peer.objects import fields
from peer.objects.encryption.bucketkeys import BucketKeys, KeyId
from peer.objects.heads import INLINE, Head
from peer.objects.layout import Lists, Pieces, StoredContent, is_packed, is_sized
from peer.objects.upload import Uploads
from peer.objects.versions.history import GarbageSink
from peer.replication.chunks.rows import split_names

OnProgress = Callable[[int], Awaitable[None]]
"""Awaited after each chunk, with its number of bytes."""


class Rekeying:
    def __init__(self, uploads: Uploads, keys: BucketKeys, garbage: GarbageSink | None) -> None:
        self._uploads = uploads
        self._chunks = uploads.chunks
        self.keys = keys
        self.compresses = uploads.compresses
        self._garbage = garbage

    async def inline(self, text: bytes, key: KeyId) -> tuple[bytes, bytes]:
        """Return (ciphertext, salt), or (`text`, b"") for key number 0."""
        cipher = await self.keys.cipher(key)
        return (text, b"") if cipher is None else cipher.sealed(text)

    async def head(
        self, head: Head, side: bytes | None, old: KeyId, new: KeyId, attempt: bytes, back: bytes,
        progress: OnProgress | None = None, *, compress: bool,
    ) -> tuple[Head, bytes | None]:  # fmt: skip
        """Re-encrypt an object. Return the uncommitted new head and its inline bytes, if any. The head gets `attempt`,
        unless it is inline. After an error, the new chunks are reported as possible garbage."""
        if head.kind == INLINE:
            cipher = await self.keys.cipher(old)
            text = side or b"" if cipher is None else cipher.opened(side or b"", head.salt)
            side, salt = await self.inline(text, new)
            return head._replace(key_number=new.number, salt=salt), side
        uploads = self._uploads
        sized = new.number != 0 or is_sized(head.kind) or is_packed(head.kind)
        lists = Lists(
            lambda data: uploads.store(data, attempt, back), uploads.chunk_bytes, sized=sized, packed=compress
        )  # fmt: skip
        stored = False
        try:
            await self.add(lists, head, old, new, attempt, back, progress, compress=compress)
            await self._chunks.refer_all(split_names(fields.PART_LISTS.of(head.more) or b""), attempt, back)
            kind, names = await lists.end()
            stored = True
        finally:
            if not stored and self._garbage is not None:
                for names, kind in lists.names():
                    self._garbage.failed(attempt, back, names, kind)
        return head._replace(
            attempt=attempt, kind=kind, names=names, key_number=new.number, salt=b""
        ), None  # fmt: skip

    async def add(
        self, lists: Lists, source: StoredContent, old: KeyId, new: KeyId, attempt: bytes, back: bytes,
        progress: OnProgress | None = None, *, compress: bool,
    ) -> None:  # fmt: skip
        """Re-encrypt the chunks of an object or part, and add them to `lists`."""
        opens, seals = await self.keys.cipher(old), await self.keys.cipher(new)
        pieces = Pieces(self._chunks.load, source, self._uploads.chunk_bytes)
        window = self._uploads.window(source.size, attempt, back)
        while piece := await pieces.next():
            with await self._uploads.get(piece, opens) as lease:
                chunk = await self._uploads.put(lease, seals, attempt, back, compress=compress, window=window)
            await lists.add(chunk.name, piece.length, chunk.salt, chunk.saved, chunk.tagged)
            if progress is not None:
                await progress(piece.length)
        if window is not None:
            await window.confirm()
