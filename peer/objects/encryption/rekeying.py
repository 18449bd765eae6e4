"""Encrypts stored bytes with another key: those of plain objects when a bucket is encrypted, and those of copies.

The bytes pass through this peer one chunk at a time. Each chunk is read, decrypted, encrypted and stored again with the same
length. Size and ETag of the object stay the same.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from peer.objects.encryption.bucketkeys import BucketKeys, KeyId
from peer.objects.encryption.ciphers import BucketCipher
from peer.objects.heads import INLINE, PIECE_MANIFESTS, PIECES, Head
from peer.objects.layout import PART_LISTS, Lists, Piece, Pieces, StoredContent
from peer.objects.upload import StoredChunk, Uploads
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
        self._garbage = garbage

    async def inline(self, text: bytes, key: KeyId) -> tuple[bytes, bytes]:
        """Encrypt the bytes of a small object. Return (ciphertext, salt), or (`text`, b"") for key number 0. Raises as
        `BucketKeys.cipher`."""
        cipher = await self.keys.cipher(key)
        return (text, b"") if cipher is None else cipher.sealed(text)

    async def head(
        self, head: Head, side: bytes | None, old: KeyId, new: KeyId, attempt: bytes, back: bytes,
        moved: Moved | None = None,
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
        sized = new.number != 0 or head.kind in (PIECES, PIECE_MANIFESTS)
        uploads = self._uploads
        lists = Lists(
            lambda data: uploads.store(data, attempt, back), uploads.chunk_bytes, sized=sized
        )  # fmt: skip
        stored = False
        try:
            await self.add(lists, head, old, new, attempt, back, moved)
            await self._chunks.refer_all(split_names((head.more or {}).get(PART_LISTS, b"")), attempt, back)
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
        moved: Moved | None = None,
    ) -> None:  # fmt: skip
        """Store the chunks of an object or part again, with the key `new` instead of `old`, and add them to `lists`.
        Their references get `attempt` and the back pointer `back`. `moved` is awaited after each chunk. Raises as
        `BucketKeys.cipher`, `chunk` and `Lists.add`."""
        opens, seals = await self.keys.cipher(old), await self.keys.cipher(new)
        pieces = Pieces(self._chunks.load, source, self._uploads.chunk_bytes)
        while piece := await pieces.next():
            name, _, salt = await self.chunk(piece, opens, seals, attempt, back)
            await lists.add(name, piece.length, salt)
            if moved is not None:
                await moved(piece.length)

    async def chunk(
        self, piece: Piece, opens: BucketCipher | None, seals: BucketCipher | None, attempt: bytes, back: bytes
    ) -> StoredChunk:  # fmt: skip
        """Store a chunk again, decrypted by `opens` and encrypted by `seals`; None: plain. Raises as `Chunks.get` and
        `Chunks.put`, and Corrupt if it has the wrong length or cannot be decrypted."""
        with await self._chunks.get(piece.name, piece.length) as lease:
            if opens is not None:
                await self._uploads.work(lease.length, partial(opens.open, lease.data, piece.salt))
            return await self._uploads.put(lease, seals, attempt, back)
