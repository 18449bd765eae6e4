"""Finds out whether an announced change happened, if its coordinator has not said so (EVENT-3)."""

from __future__ import annotations

from peer.errors import NotFound
from peer.objects.events import Event, is_removal
from peer.objects.store import Objects
from peer.replication.registers.coordinator import Current, Keep
from peer.replication.replica import Replica
from peer.replication.value import operations_since


async def happened(replica: Replica, objects: Objects, event: Event, place: bytes) -> bool:
    """Return whether the change of an announced event happened. `place`: the event's ballot (EVENT-2). Raises as
    `Registers.change`.

    For a change of the head this also writes: the head is accepted again above `place`, so that the change cannot
    happen afterwards. The removal of a version counts as done if that version does not exist now.

    Returns True if the outcome cannot be known: the bucket is gone, the change was to tags or other settings of a
    version, or the head's history may have lost the change, through many later changes or a purge of tombstones. An
    event too many does less harm than a missing one.
    """
    try:
        known = await objects.buckets.find(event.bucket, fresh=True)
    except NotFound:
        return True
    if known.id != event.bucket_id:
        return True
    if not event.operation and not is_removal(event):
        return True  # no history records changes to the tags or other settings of a version
    if not event.operation:
        return await objects.history(known, event.key).find(event.version) is None
    registers = replica.registers
    head = known.objects(replica.epoch.partition_power).row_key(event.key)
    await registers.settle(head, gate=known.generation, above=place)
    seen: list[Current] = []

    def judge(current: Current) -> type[Keep]:
        """Note the head's value, with its history and purge floor, in `seen`, and keep it."""
        seen.append(current)
        return Keep

    await registers.change(head, judge, gate=known.generation)
    now = seen[-1]
    since = None if event.after is None else operations_since(now.value, event.after)
    made = now.names(event.operation) if since is None else event.operation in since
    return made is not False or now.floor >= place
