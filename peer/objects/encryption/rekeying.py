"""Encrypts stored bytes with another key: those of plain objects when a bucket is encrypted, and those of copies.

The bytes pass through this peer one chunk at a time. Each chunk is read, and stored again as a put would store it. Size and
ETag of the object stay the same.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from peer.objects import fields
from peer.objects.encryption.bucketkeys import BucketKeys, KeyId
from peer.objects.heads import INLINE, Head
from peer.objects.layout import Lists, Pieces, StoredContent, is_packed, is_sized
from peer.objects.upload import Uploads
from peer.objects.versions.history import GarbageCan
from peer.replication.chunks.rows import split_names

Moved = Callable[[int], Awaitable[None]]
"""Awaited after each chunk, with its number of bytes."""


class Rekeying:
    """Encrypts stored bytes with another key; one for each peer."""

    def __init__(self, uploads: Uploads, keys: BucketKeys, garbage: GarbageCan | None) -> None:
        self._uploads = uploads
        self._chunks = uploads.chunks
        self.keys = keys
        self.compresses = uploads.compresses
        self._garbage = garbage

    async def inline(self, text: bytes, key: KeyId) -> tuple[bytes, bytes]:
        """Encrypt the bytes of a small object. Return (ciphertext, salt), or (`text`, b"") for key number 0. Raises as
        `BucketKeys.cipher`."""
        cipher = await self.keys.cipher(key)
        return (text, b"") if cipher is None else cipher.sealed(text)

    async def head(
        self, head: Head, side: bytes | None, old: KeyId, new: KeyId, attempt: bytes, back: bytes,
        moved: Moved | None = None, *, compress: bool,
    ) -> tuple[Head, bytes | None]:  # fmt: skip
        """Encrypt an object's bytes with the key `new` instead of `old`. `side`: its inline bytes as they are stored.
        Return the new head, which is not committed, and its inline bytes, None if it has chunks.

        The references of the new chunks get `attempt` and the back pointer `back`. The head names that attempt; an
        inline head keeps its own. `moved` is awaited after each chunk, with its length. Raises as `add`; the new chunks
        are then reported as possible garbage."""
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
            await self.add(lists, head, old, new, attempt, back, moved, compress=compress)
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
        moved: Moved | None = None, *, compress: bool,
    ) -> None:  # fmt: skip
        """Store the chunks of an object or part again, with the key `new` instead of `old`, and add them to `lists`.
        Their references get `attempt` and the back pointer `back`. `moved` is awaited after each chunk. Raises as
        `BucketKeys.cipher`, `Uploads.get`, `Uploads.put` and `Lists.add`."""
        opens, seals = await self.keys.cipher(old), await self.keys.cipher(new)
        pieces = Pieces(self._chunks.load, source, self._uploads.chunk_bytes)
        window = self._uploads.window(source.size, attempt, back)
        while piece := await pieces.next():
            with await self._uploads.get(piece, opens) as lease:
                chunk = await self._uploads.put(lease, seals, attempt, back, compress=compress, window=window)
            await lists.add(chunk.name, piece.length, chunk.salt, chunk.saved, chunk.tagged)
            if moved is not None:
                await moved(piece.length)
        if window is not None:
            await window.confirm()
