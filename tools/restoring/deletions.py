"""Works out from a backup when keys were deleted, and which of them `restore --undelete` brings back. Pure functions.

One accident, such as `rm -r`, deletes many keys in a short time. So deletions are put into **groups**: the deletions of
adjacent minutes in one bucket. A group includes the keys that were restored since, so that a repeated command picks the
same group. A rename looks like a deletion.

UNDELETE-1  Each key of the latest group gets back the content that it had last, however long ago that was stored.
UNDELETE-2  The user is told how many other keys stay deleted. The exit code is 7 (partial success) if the user may have
    meant one of their groups.

A key's `History` lists its files in the backup. A `Record` describes a version, which is an object (it has `content`) or a
delete marker. A `Removal` says that a version was permanently removed. A `Span` is one such `file` with the period in which
it applied. `history.current(time)` is the key's object at that time, or None. An `at_us` of None means the newest state.

Version ids sort by age, and a restore keeps them. Each version has its own `slot`, except that the objects written without
versioning share one, because they overwrite one another.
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
BucketId = int
"""A bucket's creation time. It tells apart the buckets that have had the same name."""
NO_BUCKET: BucketId = 0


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


class ClassifiedDeletion(NamedTuple):
    deletion: Deletion
    status: KeyStatus = KeyStatus.STILL_DELETED
    bucket_id: BucketId = NO_BUCKET


class DeletionGroup(NamedTuple):
    bucket_id: BucketId
    first_us: int
    last_us: int
    deleted_count: int
    """The number of its keys that are still deleted."""
    restored_count: int
    prefix: bytes | None
    """The common prefix of the keys that are still deleted, or None if there are none."""

    def merge(self, other: DeletionGroup) -> DeletionGroup:
        prefixes = [prefix for prefix in (self.prefix, other.prefix) if prefix is not None]
        return DeletionGroup(
            self.bucket_id,
            min(self.first_us, other.first_us),
            max(self.last_us, other.last_us),
            self.deleted_count + other.deleted_count,
            self.restored_count + other.restored_count,
            reduce(_common_prefix, prefixes) if prefixes else None,
        )


class BucketState(NamedTuple):
    """A bucket's settings during a period. `until_us` is 0 if they still apply."""

    description: VersionDescription
    from_us: int
    until_us: int

    @property
    def bucket_id(self) -> BucketId:
        return int(self.description.state.get("created_us", 0))

    def covers(self, time_us: int | None) -> bool:
        if time_us is None:
            return not self.until_us
        return self.from_us <= time_us and not 0 < self.until_us <= time_us


def is_being_restored(settings: VersionDescription) -> bool:
    """Return whether these are the settings of a bucket that a restore had created, but not yet finished."""
    optional_fields = settings.state.get("more", ())
    return "restoring" in optional_fields


def last_deletion(history: History, at_us: int | None) -> Deletion | None:
    """Return the key's last deletion up to `at_us`, even if the key has an object again by then."""
    if (current := history.current(at_us)) is None:
        return _deletion_before(history, at_us)
    deletion_times = (span.file.time_us for span in _spans_until(history, at_us) if _may_delete(span.file))
    deleted_us = max(deletion_times, default=0)
    if not deleted_us or history.current(deleted_us):  # the key was not left without an object
        return None
    if (deletion := _deletion_before(history, deleted_us)) is None:
        return None
    # A restore sends a key's versions oldest first. If the key now shows an older version than the deleted one, such a
    # restore was interrupted, and the key still counts as deleted.
    is_half_restored = current.slot != deletion.record.slot and current.version < deletion.record.version
    return deletion if is_half_restored else deletion._replace(successor=current)


def removal_of_newest_version(history: History, at_us: int | None) -> Deletion | None:
    """Return the permanent removal of the newest version, if that made an older version current."""
    has_single_version = history.files <= 2  # a record, and the file with its content
    if has_single_version or (current := history.current(at_us)) is None:
        return None
    newest = newest_content(history, at_us)
    if newest is None or newest.slot == current.slot or newest.version < current.version:
        return None
    removed_us = next(span.until_us for span in history.spans() if span.file == newest)
    return Deletion(removed_us, newest, existed_us=newest.time_us, successor=current)


def versions_before(history: History, deletion: Deletion) -> Iterator[ListedVersion]:
    """Yield the versions that undo a deletion, oldest first (UNDELETE-1)."""
    for version in versions_at(history, deletion.existed_us):
        if version.record.version <= deletion.record.version:
            yield version._replace(current=version.record == deletion.record)


def is_stored_again(history: History, time_us: int) -> bool:
    """Return whether the key has records of objects from both before and after a time, so that a restore to that time
    would undo a change."""
    is_later = {record.time_us > time_us for record in _content_records(history, None)}
    return is_later == {False, True}


def group_deletions(deletions: Iterable[ClassifiedDeletion]) -> list[DeletionGroup]:
    """Return the groups, oldest first. Memory grows with the number of minutes, not of keys."""
    by_minute: dict[tuple[BucketId, int], DeletionGroup] = {}
    for deletion, status, bucket_id in deletions:
        is_deleted = status is KeyStatus.STILL_DELETED
        _, key, _ = key_of(deletion.record.folder)
        single = DeletionGroup(
            bucket_id,
            first_us=deletion.time_us,
            last_us=deletion.time_us,
            deleted_count=int(is_deleted),
            restored_count=int(status is KeyStatus.RESTORED),
            prefix=key if is_deleted else None,
        )
        index = bucket_id, deletion.time_us // MINUTE_US
        by_minute[index] = by_minute[index].merge(single) if index in by_minute else single
    groups: list[DeletionGroup] = []
    for (bucket_id, minute), group in sorted(by_minute.items()):
        if (bucket_id, minute - 1) in by_minute:
            groups[-1] = groups[-1].merge(group)
        else:
            groups.append(group)
    relevant = (group for group in groups if group.deleted_count or group.restored_count)
    return sorted(relevant, key=lambda group: group.last_us)


def choose_group(groups: Sequence[DeletionGroup], occupied_bucket: BucketId) -> DeletionGroup | None:
    """Return the group to undo, which usually is the latest.

    `occupied_bucket` is the present bucket if it has objects where the files would go, otherwise NO_BUCKET. Only its own
    groups can then be chosen, so that the files of an earlier bucket of that name are not mixed in."""
    if not groups:
        return None
    latest = groups[-1]
    was_begun_by_earlier_run = latest.restored_count > 0
    if occupied_bucket == NO_BUCKET or was_begun_by_earlier_run:
        return latest
    return next((group for group in reversed(groups) if group.bucket_id == occupied_bucket), None)


def choose_settings(
    states: Sequence[BucketState], group: DeletionGroup | None, occupied_bucket: BucketId
) -> BucketState:
    """Return the settings with which to create the bucket if it is missing. They usually are its last ones.

    `states` are those of all buckets that had its name, oldest first. For `occupied_bucket`, see `choose_group`."""
    bucket_id = occupied_bucket or (group.bucket_id if group else NO_BUCKET)
    own_states = [state for state in states if state.bucket_id == bucket_id] or [states[-1]]
    last = own_states[-1]
    for index in reversed(range(1, len(own_states))):
        before, after = own_states[index - 1], own_states[index]
        # A gap means that the bucket was removed, and a restore created it again with the same id. Until that restore is
        # finished, the bucket lacks some settings, so those from before the gap count.
        has_gap = before.until_us < after.from_us
        lacks_files = group is not None and group.deleted_count > 0 and group.last_us < after.from_us
        if has_gap and (lacks_files or is_being_restored(last.description)):
            return before
    return last


def settings_at_deletion(
    states: Sequence[BucketState], group: DeletionGroup
) -> Iterator[tuple[VersionDescription, int]]:
    """Yield the bucket's settings just before the group's first and last deletion, each with that time."""
    for time_us in {group.first_us - 1, group.last_us - 1}:
        # The last settings count even if they had ended, as the backup may date a deletion after the bucket's removal.
        earlier = [
            state for state in states if state.bucket_id == group.bucket_id and state.from_us <= time_us
        ]
        if earlier:
            yield earlier[-1].description, time_us


def may_be_meant(group: DeletionGroup, chosen: DeletionGroup | None, now_us: int) -> bool:
    """Return whether the user may have meant `group` rather than the chosen one (UNDELETE-2)."""
    if chosen is None or group.last_us > chosen.first_us - MINUTE_US:
        # No later group won. This one was passed over only because it belongs to another bucket of the same name.
        return True
    is_larger = group.deleted_count > chosen.deleted_count + chosen.restored_count
    user_began_to_restore_it = group.restored_count > 0
    chosen_is_in_future = chosen.last_us > now_us + MINUTE_US  # so a wrong clock may have made it the latest
    return is_larger or user_began_to_restore_it or chosen_is_in_future


def _deletion_before(history: History, at_us: int | None) -> Deletion | None:
    """Return the deletion of a key that has no object at `at_us`, or None if it never had one."""
    if (newest := newest_content(history, at_us)) is None:
        return None
    deleted_us = _deleted_since_us(history, at_us)
    # A version that is newer than the newest object can only be a delete marker.
    has_marker = any(record.version > newest.version for record in history.records_at(deleted_us))
    if has_marker and (hidden_by_marker := history.current(deleted_us - 1)):
        return Deletion(deleted_us, hidden_by_marker, existed_us=deleted_us - 1)
    # The versions were removed permanently. That happens one by one, in any order, so the one to bring back is the newest
    # rather than the last to be removed.
    return Deletion(deleted_us or newest.time_us, newest, existed_us=newest.time_us)


def newest_content(history: History, at_us: int | None) -> Record | None:
    """Return the newest version with content up to a time, even if it was removed. Of the versions that share a slot,
    the one that was stored last counts."""
    by_slot = groupby(_content_records(history, at_us), attrgetter("slot"))
    last_of_each_slot = (deque(records, maxlen=1).pop() for _, records in by_slot)
    return max(last_of_each_slot, key=attrgetter("version"), default=None)


def _deleted_since_us(history: History, at_us: int | None) -> int:
    """For a key that has no object at `at_us`, return when it lost its last one, or 0 if it never had one."""
    # A deleted key can get further markers and removals. So step back until the key had an object just before the change.
    change_us = _last_deleting_change_us(history, at_us)
    while change_us and not history.current(change_us - 1):
        change_us = _last_deleting_change_us(history, change_us - 1)
    return change_us


def _last_deleting_change_us(history: History, at_us: int | None) -> int:
    """Return the time of the last change up to `at_us` that may have left the key without an object, or 0.

    That is either the writing of the marker that hides the key's objects, or the removal of an object that no marker hid."""
    marker = _hiding_marker(history, at_us)
    change_us = marker.time_us if marker else 0
    for span in _spans_until(history, at_us):
        record = span.file
        if isinstance(record, Record) and record.content:
            has_ended = not span.covers(at_us)
            is_hidden = marker is not None and record.version <= marker.version
            if has_ended and not is_hidden:
                change_us = max(change_us, span.until_us)
    return change_us


def _hiding_marker(history: History, at_us: int | None) -> Record | None:
    """Of the delete markers that are newer than all of the key's objects at `at_us`, return the first to be written."""
    marker: Record | None = None
    for record in history.records_at(at_us):  # from the oldest version to the newest
        if not record.is_marker:
            marker = None
        elif marker is None or record.time_us < marker.time_us:
            marker = record
    return marker


def _common_prefix(first: bytes, second: bytes) -> bytes:
    return bytes(
        byte for byte, _ in takewhile(lambda pair: pair[0] == pair[1], zip(first, second, strict=False))
    )


def _may_delete(file: Record | Removal) -> bool:
    """Return whether the file is a delete marker, or a removal that left the key without an object."""
    return file.deleted if isinstance(file, Removal) else file.is_marker


def _spans_until(history: History, at_us: int | None) -> Iterator[Span]:
    return (span for span in history.spans() if at_us is None or span.file.time_us <= at_us)


def _content_records(history: History, at_us: int | None) -> Iterator[Record]:
    files = (span.file for span in _spans_until(history, at_us))
    return (file for file in files if isinstance(file, Record) and file.content)
