"""Finds out whether an announced change happened, if its coordinator has not said so (EVENT-3)."""

from atoll.errors import NotFound
from peer.objects.events import Event, is_removal
from peer.objects.heads import NULL
from peer.objects.store import Objects
from peer.replication.registers.coordinator import Current, Keep
from peer.replication.replica import Replica
from peer.replication.value import operations_since


async def outcome(
    replica: Replica, objects: Objects, event: Event, place: bytes, later: bytes | None = None
) -> bool | None:
    """Return whether the change of an announced event happened. `place`: the event's ballot (EVENT-2). `later`: the
    `Event.history` of the key's next done event. Raises as `Registers.change`.

    For a change of the head this also writes: the head is accepted again above `place`, so that the change cannot
    happen afterwards.

    Returns None if that cannot be known: the bucket is gone, the change was to tags or other settings of a version, the
    event's version does not exist, or no history reaches back to the announcement.
    """
    try:
        known = await objects.buckets.find(event.bucket)
    except NotFound:
        return None
    if known.id != event.bucket_id:
        return None
    if not event.operation and not is_removal(event):
        return None  # no history records changes to the tags or other settings of a version
    versions = objects.history(known, event.key)
    if not event.operation:
        if event.version == NULL:
            return None  # one that is there may be a newer one
        # A version that is gone may never have existed.
        return False if await versions.find(event.version) else None
    registers = replica.registers
    head = known.objects(replica.epoch.partition_power).row_key(event.key)
    await registers.settle(head, gate=known.generation, above=place)
    seen: list[Current] = []

    def judge(current: Current) -> type[Keep]:
        """Note the head's value, with its history and purge floor, in `seen`, and keep it."""
        seen.append(current)
        return Keep

    await registers.change(head, judge, gate=known.generation)
    made = _in_history(event, seen[-1], later)
    if not made and seen[-1].floor >= place:
        return None  # a purged tombstone takes its history along
    if made and event.version not in ("", NULL) and await versions.find(event.version) is None:
        return None  # another try of the same request may have made the change, under another version id
    return made


def _in_history(event: Event, head: Current, later: bytes | None) -> bool | None:
    """Whether a history shows the event's change; None if neither reaches back far enough. Both are of values above the
    event's place, so by EVENT-2 the change came before them or never."""
    for value in filter(None, (head.value, later)):
        if event.after is not None and (since := operations_since(value, event.after)) is not None:
            return event.operation in since
    return head.names(event.operation)
