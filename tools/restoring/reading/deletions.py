"""Works out from a key's history in a backup when the key was last deleted, and which object it had before.

A key can lose its object in two ways: a newer marker **hides** it, or it is permanently **removed**, as always happens
without versioning.

The `time_us` of a record or removal is when the change happened in the cluster, or later if the backup noticed it late. So
an older version can have a later time.
"""

from collections import deque
from collections.abc import Iterator
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from peer.services.backup.target.listings import Span
from peer.services.backup.target.names import Record, Removal
from tools.restoring.reading.history import History
from tools.restoring.reading.key_versions import ListedVersion, versions_at


class Deletion(NamedTuple):
    time_us: int
    record: Record
    """The object that was deleted."""
    existed_us: int
    """A time at which that object existed."""
    successor: Record | None = None
    """The object that the key has now, if it has one again."""


def last_deletion(history: History, at_us: int | None) -> Deletion | None:
    """Return the key's last deletion up to `at_us`, even if the key has an object again by then."""
    if (current := history.current(at_us)) is None:
        return _deletion_in_effect(history, at_us)
    # The key has an object. Find out whether it had none just after its last deletion.
    deletion_times = (
        span.file.time_us for span in _spans_until(history, at_us) if _notes_deletion(span.file)
    )
    deleted_us = max(deletion_times, default=0)
    if not deleted_us or history.current(deleted_us):  # it was never deleted, or kept an object throughout
        return None
    if (deletion := _deletion_in_effect(history, deleted_us)) is None:
        return None
    # A restore sends a key's versions oldest first, with their original ids. If the key now shows an older version than
    # the deleted one, such a restore was interrupted, and the key still counts as deleted. The exception is the shared
    # slot: it holds only one object, so no newer one was to follow.
    is_half_restored = current.slot != deletion.record.slot and current.version < deletion.record.version
    return deletion if is_half_restored else deletion._replace(successor=current)


def _notes_deletion(file: Record | Removal) -> bool:
    """Return whether this is a delete marker, or a removal that the backup has flagged as leaving the key no object."""
    return file.deleted if isinstance(file, Removal) else file.is_marker


def _deletion_in_effect(history: History, at_us: int | None) -> Deletion | None:
    """Return the deletion of a key that has no visible object at `at_us`, or None if it has never had any object."""
    if (newest := newest_content(history, at_us)) is None:
        return None
    deleted_us = _last_disappearance_us(history, at_us)  # if this is 0, `has_marker` is False
    # A version that is newer than the newest object can only be a delete marker.
    has_marker = any(record.version > newest.version for record in history.records_at(deleted_us))
    if has_marker and (hidden_by_marker := history.current(deleted_us - 1)):
        # The marker hid what was visible just before. That is not `newest` if `newest` had been removed earlier.
        return Deletion(deleted_us, hidden_by_marker, existed_us=deleted_us - 1)
    if not deleted_us:
        # The object was never visible in the backup, which got it together with the marker that hides it.
        return Deletion(newest.time_us, newest, existed_us=newest.time_us)
    # The versions were removed, one by one and in any order. So bring back the newest, not the last to be removed.
    return Deletion(deleted_us, newest, existed_us=newest.time_us)


def _last_disappearance_us(history: History, at_us: int | None) -> int:
    """For a key that has no visible object at `at_us`, return when it last had one. Return 0 if it never had."""
    # A marker hides a file on Monday, and the file's versions and the marker are removed on Tuesday. The answer is Monday.
    # So step back through the changes, to the one just before which an object was visible.
    change_us = _last_hiding_or_removal_us(history, at_us)
    while change_us and not history.current(change_us - 1):
        change_us = _last_hiding_or_removal_us(history, change_us - 1)
    return change_us


def _last_hiding_or_removal_us(history: History, at_us: int | None) -> int:
    """Return the last time up to `at_us` at which a marker hid the key's objects, or an object's record ended, or 0.

    As a shortcut, skip the objects below a marker that still exists: the caller would only step back past their ends."""
    marker = _hiding_marker(history, at_us)
    change_us = marker.time_us if marker else 0
    for span in _spans_until(history, at_us):
        record = span.file
        if isinstance(record, Record) and record.content:
            has_ended = not span.covers(at_us)  # the record no longer applies at `at_us`
            is_hidden = marker is not None and record.version <= marker.version
            if has_ended and not is_hidden:
                change_us = max(change_us, span.until_us)
    return change_us


def _hiding_marker(history: History, at_us: int | None) -> Record | None:
    """Of the delete markers that are newer versions than all objects at `at_us`, return the one with the earliest time."""
    marker: Record | None = None
    for record in history.records_at(at_us):  # from the oldest version to the newest
        if not record.is_marker:
            marker = None
        elif marker is None or record.time_us < marker.time_us:
            marker = record
    return marker


def removal_of_newest_version(history: History, at_us: int | None) -> Deletion | None:
    """Return the removal of the key's newest object, if that made an older version current."""
    file_count = history.files  # the number of the key's files in the backup
    has_single_version = file_count <= 2  # an object takes two: its record and its bytes
    if has_single_version or (current := history.current(at_us)) is None:
        return None
    newest = newest_content(history, at_us)
    if newest is None or newest.slot == current.slot or newest.version < current.version:
        return None  # the key still shows its newest object
    removed_us = next(span.until_us for span in history.spans() if span.file == newest)
    return Deletion(removed_us, newest, existed_us=newest.time_us, successor=current)


def versions_before(history: History, deletion: Deletion) -> Iterator[ListedVersion]:
    """Yield what a restore sends to undo a deletion: the old versions below the deleted object, and then that object."""
    for version in versions_at(history, deletion.existed_us):
        if version.record.version <= deletion.record.version:
            yield version._replace(current=version.record == deletion.record)


def is_stored_again(history: History, time_us: int) -> bool:
    """Return whether the key has an object's record from up to `time_us`, and another from after it."""
    is_later = {record.time_us > time_us for record in _object_records(history, at_us=None)}
    return is_later == {False, True}  # both answers occur


def newest_content(history: History, at_us: int | None) -> Record | None:
    """Return the key's newest object up to a time, even if it was removed. In each slot, only the last stored counts."""
    by_slot = groupby(_object_records(history, at_us), attrgetter("slot"))
    last_of_each_slot = (deque(records, maxlen=1).pop() for _, records in by_slot)
    return max(last_of_each_slot, key=attrgetter("version"), default=None)


def _spans_until(history: History, at_us: int | None) -> Iterator[Span]:
    return (span for span in history.spans() if at_us is None or span.file.time_us <= at_us)


def _object_records(history: History, at_us: int | None) -> Iterator[Record]:
    files = (span.file for span in _spans_until(history, at_us))
    return (file for file in files if isinstance(file, Record) and file.content)
