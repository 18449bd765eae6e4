"""Listing of a bucket's objects: prefix, delimiter, pages (promise P4).

A common prefix is listed as soon as one existing key with it is found. The scan then continues after the prefix, without
reading its other keys. Old versions lie in another table, so they do not slow down a listing.
"""

from __future__ import annotations

from dataclasses import dataclass

from peer.objects.callers import JUDGED
from peer.objects.heads import DELETE_MARKER, Bucket, Head
from peer.objects.pages import PageBuilder, settle_heads
from peer.objects.store import Objects
from peer.replication.registers.seek import FOLDER
from peer.replication.replica import Replica


@dataclass(frozen=True, slots=True)
class Listing:
    """One page. `next` is the `after` of the next page, None at the end. Prefixes count against the limit."""

    objects: list[tuple[bytes, Head]]
    prefixes: list[bytes]
    next: bytes | None


async def list_objects(
    objects: Objects,
    replica: Replica,
    bucket: str,
    *,
    prefix: bytes,
    delimiter: bytes,
    after: bytes,
    limit: int,
) -> Listing:
    """Return at most `limit` keys and common prefixes that follow `after`, in byte order. `limit` is capped at
    `pages.MAX_LIMIT`. If `after` lies within a common prefix that has further keys, that prefix is listed, too. A page
    has fewer entries, perhaps none, if the scan passes deleted keys for LONGEST_S; the next page continues at `next`.

    Raises Invalid for a malformed bucket name, NotFound (NoSuchBucket), Unavailable.
    """

    async def page(known: Bucket) -> Listing:
        """Scan the bucket's heads into one page. Delete markers are skipped, and interrupted removals are finished."""
        filling: PageBuilder[tuple[bytes, Head]] = PageBuilder(replica.env, prefix, delimiter, limit)
        space = known.objects(replica.epoch.partition_power)
        start = filling.begin(after)
        if start is not None and delimiter and (lone := _lone_keys_below(prefix)):
            for key in lone:
                head = await objects.current(known, key) if key >= start else None
                if head and not head.is_marker and not filling.add(key, (key, head)):
                    break
            start = None
        while start is not None:
            want = filling.left + 1
            found = await replica.scans.page(
                space, start, filling.end, want, known.generation, view=filling.view()
            )
            settled = await settle_heads(replica.env, found.entries, known, objects.current)
            if not delimiter:
                heads = [
                    (key, head)
                    for key, payload in found.entries
                    if (head := settled[key] if key in settled else Head.decode(payload))
                    and not head.flags & DELETE_MARKER
                ]
                filling.add_all(heads)
            else:
                for key, payload in found.entries:
                    if key < filling.behind:  # not decoded: there may be many
                        continue
                    if payload == FOLDER:
                        filling.add(key, None)
                    elif (
                        head := settled[key] if key in settled else Head.decode(payload)
                    ) and not head.is_marker:
                        filling.add(key, (key, head))
                    if filling.next is not None:
                        break
            start = None if found.bound is None else filling.resume(found.bound)
        return Listing(filling.entries, filling.prefixes, None if filling.next is None else filling.next[0])

    return await objects.in_bucket(bucket, page)


def _lone_keys_below(prefix: bytes) -> list[bytes]:
    keys = {key for judged in (JUDGED.get() or {}).values() for key in judged.lone_keys}
    return sorted(key for key in keys if key != prefix and key.startswith(prefix))
