"""Works out from a backup when keys were deleted, and which of them `restore --undelete` brings back. Pure functions.

One accident, such as `rm -r`, deletes many keys in a short time. So deletions are put into **groups**: the deletions of
adjacent minutes in one bucket. A group includes the keys that were restored since, so that a repeated command picks the
same group. A rename looks like a deletion.

UNDELETE-1  Each key of the latest group gets its own last content, whenever that was stored.
UNDELETE-2  All other deleted keys are counted. The exit code is 7 if the user may have meant one of their groups.

In a key's `History`, a `Record` describes a version or a delete marker, and a `Removal` marks a permanent removal. Version
ids sort by age. A record's `slot` is its version id, except that all null versions of a key share one slot. An `at_us` of
None means the newest state. A bucket is identified by its creation time, because its name may have been used before.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from enum import Enum, auto
from functools import reduce
from itertools import groupby, takewhile
from operator import attrgetter
from typing import NamedTuple

from peer.backup.target.listings import Span
from peer.backup.target.names import Record, Removal, key_of
from peer.backup.target.records import VersionDescription
from tools.restoring.history import History
from tools.restoring.key_versions import ListedVersion, versions_at

MINUTE_US = 60_000_000


class Deletion(NamedTuple):
    time_us: int
    record: Record
    """The key's last content before the deletion."""
    existed_us: int
    """A time at which the key had that content."""
    successor: Record | None = None
    """The object that was stored under the key after the deletion."""


class KeyStatus(Enum):
    """What has happened to a key since its deletion."""

    STILL_DELETED = auto()
    RESTORED = auto()
    REPLACED = auto()


class DeletionGroup(NamedTuple):
    bucket_created_us: int
    first_us: int
    last_us: int
    deleted: int
    """The number of its keys that are still deleted."""
    restored: int
    prefix: bytes | None
    """The common prefix of the keys that are still deleted, or None if there are none."""

    def merge(self, other: DeletionGroup) -> DeletionGroup:
        prefixes = [prefix for prefix in (self.prefix, other.prefix) if prefix is not None]
        return DeletionGroup(
            self.bucket_created_us,
            min(self.first_us, other.first_us),
            max(self.last_us, other.last_us),
            self.deleted + other.deleted,
            self.restored + other.restored,
            reduce(_common_prefix, prefixes) if prefixes else None,
        )


class BucketState(NamedTuple):
    """A bucket's settings during a period. `until_us` is 0 if they still apply."""

    description: VersionDescription
    from_us: int
    until_us: int

    @property
    def created_us(self) -> int:
        return int(self.description.state.get("created_us", 0))

    def covers(self, time_us: int | None) -> bool:
        if time_us is None:
            return not self.until_us
        return self.from_us <= time_us and not 0 < self.until_us <= time_us


def last_deletion(history: History, at_us: int | None) -> Deletion | None:
    """Return the key's last deletion up to `at_us`, even if the key has an object again by then."""
    if (current := history.current(at_us)) is None:
        return _deletion_before(history, at_us)
    deletion_times = (file.time_us for file, _, _ in _spans_until(history, at_us) if _may_delete(file))
    if not (deleted_us := max(deletion_times, default=0)) or history.current(deleted_us):
        return None
    if (deletion := _deletion_before(history, deleted_us)) is None:
        return None
    # A restore sends old versions first. If it was interrupted before the last one, the key still counts as deleted.
    is_half_restored = (
        current[0].slot != deletion.record.slot and current[0].version < deletion.record.version
    )
    return deletion if is_half_restored else deletion._replace(successor=current[0])


def removal_of_newest_version(history: History, at_us: int | None) -> Deletion | None:
    """Return the permanent removal of the newest version, if that made an older version current."""
    if history.files <= 2 or (current := history.current(at_us)) is None:  # one version has two files
        return None
    newest = newest_content(history, at_us)
    if newest is None or newest.slot == current[0].slot or newest.version < current[0].version:
        return None
    until_us = next(span.until_us for span in history.spans() if span.file == newest)
    return Deletion(until_us, newest, newest.time_us, current[0])


def versions_before(history: History, deletion: Deletion) -> Iterator[ListedVersion]:
    """Yield the versions that undo a deletion, oldest first (UNDELETE-1)."""
    for version in versions_at(history, deletion.existed_us):
        if version.record.version <= deletion.record.version:
            yield version._replace(current=version.record == deletion.record)


def is_stored_again(history: History, time_us: int) -> bool:
    """Return whether the key has contents or ACLs from both before and after a time, so that a restore to that time would
    undo a change."""
    return len({record.time_us > time_us for record in _content_records(history, None)}) == 2


def group_deletions(deletions: Iterable[tuple[Deletion, KeyStatus, int]]) -> list[DeletionGroup]:
    """Return the groups, oldest first. Each deletion comes with the creation time of its bucket.

    Memory grows with the number of minutes, not of keys."""
    by_minute: dict[tuple[int, int], DeletionGroup] = {}
    for deletion, status, created_us in deletions:
        time_us, is_deleted = deletion.time_us, status is KeyStatus.STILL_DELETED
        key = key_of(deletion.record.folder)[1] if is_deleted else None
        single = DeletionGroup(
            created_us, time_us, time_us, int(is_deleted), int(status is KeyStatus.RESTORED), key
        )
        index = created_us, time_us // MINUTE_US
        by_minute[index] = by_minute[index].merge(single) if index in by_minute else single
    groups: list[DeletionGroup] = []
    for (created_us, minute), group in sorted(by_minute.items()):
        groups.append(groups.pop().merge(group) if (created_us, minute - 1) in by_minute else group)
    return sorted(
        (group for group in groups if group.deleted or group.restored), key=lambda group: group.last_us
    )


def choose_group(groups: Sequence[DeletionGroup], used_bucket_us: int) -> DeletionGroup | None:
    """Return the latest group, but do not mix the files of an earlier bucket into a present one of the same name, unless
    an earlier run has begun to.

    `used_bucket_us` is the creation time of the present bucket if it has objects under the requested name, otherwise 0."""
    if groups and (not used_bucket_us or groups[-1].restored):
        return groups[-1]
    return next((group for group in reversed(groups) if group.bucket_created_us == used_bucket_us), None)


def choose_settings(
    states: Sequence[BucketState], group: DeletionGroup | None, used_bucket_us: int
) -> BucketState:
    """Return the settings with which to create the bucket if it is missing. `states` are those of all buckets that had its
    name, oldest first."""
    created_us = used_bucket_us or (group.bucket_created_us if group else 0)
    own = [state for state in states if state.created_us == created_us] or [states[-1]]
    for before, after in zip(own[-2::-1], own[::-1], strict=False):  # neighbours, from the newest on
        # A gap means that the bucket was removed, and a restore created it again. Until that restore is finished, the
        # bucket lacks some settings, so those from before the gap count.
        if before.until_us < after.from_us:
            is_unfinished = group is not None and group.deleted > 0 and group.last_us < after.from_us
            if is_unfinished or "restoring" in own[-1].description.state.get("more", ()):
                return before
    return own[-1]


def may_be_meant(group: DeletionGroup, chosen: DeletionGroup | None, now_us: int) -> bool:
    """Return whether the user may have meant `group` rather than the chosen one (UNDELETE-2)."""
    if chosen is None or group.last_us > chosen.first_us - MINUTE_US:
        return True  # it was passed over only because it belongs to another bucket of this name
    is_larger = group.deleted > chosen.deleted + chosen.restored
    is_misdated = chosen.last_us > now_us + MINUTE_US
    return is_larger or group.restored > 0 or is_misdated


def _deletion_before(history: History, at_us: int | None) -> Deletion | None:
    """Return the deletion of a key that has no object at `at_us`, or None if it never had one."""
    if (newest := newest_content(history, at_us)) is None:
        return None
    time_us = _deleted_since_us(history, at_us)
    marker = max((record for record, _ in history.at(time_us)), key=attrgetter("version"), default=None)
    if marker and marker.version > newest.version and (hidden := history.current(time_us - 1)):
        return Deletion(time_us, hidden[0], time_us - 1)
    # Versions are removed permanently one by one, in any order, so the last to be removed need not be the newest.
    return Deletion(time_us or newest.time_us, newest, newest.time_us)


def newest_content(history: History, at_us: int | None) -> Record | None:
    """Return the newest version with content up to a time, even if it was removed. Of the versions that share a slot,
    the one that was stored last counts."""
    slots = groupby(_content_records(history, at_us), attrgetter("slot"))
    return max((deque(records, maxlen=1)[0] for _, records in slots), key=attrgetter("version"), default=None)


def _deleted_since_us(history: History, at_us: int | None) -> int:
    """Return since when the key has had no object, or 0 if it never had one.

    The loop steps back in time, over delete markers and removals, until the key has an object."""
    while True:
        marker: Record | None = None  # the earliest of the delete markers that are above all objects
        for record, _ in history.at(at_us):
            if not record.is_marker:
                marker = None
            elif marker is None or record.time_us < marker.time_us:
                marker = record
        removal_times = (
            span.until_us
            for span in _spans_until(history, at_us)
            if isinstance(span.file, Record) and span.file.content and not span.covers(at_us)
            if marker is None or span.file.version > marker.version
        )
        time_us = max(marker.time_us if marker else 0, max(removal_times, default=0))
        if not time_us or history.current(time_us - 1):
            return time_us
        at_us = time_us - 1


def _common_prefix(first: bytes, second: bytes) -> bytes:
    return bytes(
        byte for byte, _ in takewhile(lambda pair: pair[0] == pair[1], zip(first, second, strict=False))
    )


def _may_delete(file: Record | Removal) -> bool:
    return file.deleted if isinstance(file, Removal) else file.is_marker


def _spans_until(history: History, at_us: int | None) -> Iterator[Span]:
    return (span for span in history.spans() if at_us is None or span.file.time_us <= at_us)


def _content_records(history: History, at_us: int | None) -> Iterator[Record]:
    return (file for file, _, _ in _spans_until(history, at_us) if isinstance(file, Record) and file.content)
