"""Encrypts the versions that a bucket held before it was encrypted. Upkeep uses this.

A version keeps its id, times, ETag and metadata. Only its bytes are stored again. Then its head, or its row of history, is
replaced by one that names the new bytes.

REWRITE-1  A reference says which attempt needs a chunk, and an attempt is dead when no row names it (GARBAGE-1). So the new
    chunks belong to an attempt of their own, which the head names as its `holder`. From then on the references to the plain
    chunks are garbage, even if this peer dies before it drops them.
REWRITE-2  The new attempt does not tell in which row of history its version is. So the references of the new chunks point
    back to that row, from which garbage collection also finds the head (`references`).
"""

from collections.abc import Iterable

from blake3 import blake3

from peer.objects import fields
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.heads import INLINE, Bucket, Head
from peer.objects.layout import is_packed, named_in
from peer.objects.versions.history import Row
from peer.objects.writes import Writes


class Backfill:
    def __init__(self, writes: Writes) -> None:
        self._writes = writes

    async def encrypt(self, known: Bucket, key: bytes, version: str) -> bool:
        """Encrypt a version, at the workers' rate limit. Return False if it needs no encryption, or has changed."""
        writes = self._writes
        history = writes.history(known, key)
        stored = await history.find(version, want_side=True)
        if stored is None or stored.head.is_marker:
            return False
        old, new = KeyId(known.id, stored.head.key_number), KeyId.of(known)
        if old.matches(new):
            await history.renew(stored.head)
            return False
        with writes.replica.attempts.one() as attempt:
            back = history.row if stored.head.is_null else history.row_of(Row.of(stored.head))
            compress = is_packed(stored.head.kind) or writes.rekeying.compresses(
                known, needs_key=stored.head.needs_key
            )
            head, side = await writes.rekeying.head(
                stored.head, stored.side, old, new, attempt, back, writes.replica.throttle.spend, compress=compress
            )  # fmt: skip
            if head.kind != INLINE:
                head = head._replace(attempt=stored.head.attempt, more=fields.HOLDER.into(head.more, attempt))
            done = False
            try:
                done = await history.swap(stored.head, head, side)
            finally:
                if not done and head.kind != INLINE:
                    writes.abandon(attempt, back, named_in(head))
        return done


def is_plain(bucket: Bucket, head: Head) -> bool:
    """Whether a version still has to be encrypted with its bucket's key."""
    return head.key_number != bucket.key_number != 0 and not head.is_marker


def checked_mark(ring_tag: int, bucket_ids: Iterable[bytes]) -> str:
    """Return the digest that a peer reports once its shards of these buckets hold no plaintext version (UPKEEP-5)."""
    return blake3(b"%d " % ring_tag + b"".join(sorted(bucket_ids))).hexdigest(8)
