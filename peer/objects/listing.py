"""Listing of a bucket's objects: prefix, delimiter, pages (promise P4).

A common prefix is listed as soon as one existing key with it is found. The scan then continues after the prefix, without
reading its other keys. Old versions lie in another table, so they do not slow down a listing.
"""

from dataclasses import dataclass
from functools import partial

from peer.objects.callers import JUDGED
from peer.objects.heads import DELETE_MARKER, Bucket, Head
from peer.objects.pages import PageBuilder, first_key, settle_heads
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
    """Return a page of the keys and common prefixes after `after`, in byte order. If `after` lies within a common
    prefix that has further keys, that prefix is listed, too."""

    async def page(known: Bucket) -> Listing:
        builder: PageBuilder[tuple[bytes, Head]] = PageBuilder(replica.env, prefix, delimiter, limit)
        space = known.objects(replica.epoch.partition_power)
        start = await first_key(replica, known, builder, after)
        if start is not None and delimiter and (lone := _lone_keys_below(prefix)):
            for key in lone:
                head = await objects.current(known, key) if key >= start else None
                if head and not head.is_marker and not builder.add(key, (key, head)):
                    break
            start = None
        while start is not None:
            want = builder.left + 1
            scan = await replica.scans.page(
                space, start, builder.end, want, known.generation, view=builder.view()
            )
            settled = await settle_heads(replica.env, scan.entries, known, objects.current)
            if not delimiter:
                heads = [
                    (key, head)
                    for key, payload in scan.entries
                    if (head := settled[key] if key in settled else Head.decode(payload))
                    and not head.flags & DELETE_MARKER
                ]
                builder.add_all(heads)
            else:
                for key, payload in scan.entries:
                    if key < builder.behind:  # not decoded: there may be many
                        continue
                    if payload == FOLDER:
                        builder.add(key, None)
                    elif (
                        head := settled[key] if key in settled else Head.decode(payload)
                    ) and not head.is_marker:
                        builder.add(key, (key, head))
                    if builder.next is not None:
                        break
            start = None if scan.bound is None else builder.resume(scan.bound)
        return Listing(builder.entries, builder.prefixes, None if builder.next is None else builder.next[0])

    return await objects.in_bucket(bucket, partial(objects.uploads.queues.list_in_turn, page))


def _lone_keys_below(prefix: bytes) -> list[bytes]:
    keys = {key for judged in (JUDGED.get() or {}).values() for key in judged.lone_keys}
    return sorted(key for key in keys if key != prefix and key.startswith(prefix))
