"""Selects the versions of one key that a restore sends, from the key's history in the backup.

The simple case is `versions_at`: the versions that existed at one time.

`versions_since` is for a backup that was still catching up when its cluster was lost. A rename is a deletion plus a write,
and the backup may have copied only the deletion. So a full restore does not trust deletions after the backup's **covered
time**, up to which the new names of all renamed files are known to be copied. It **recovers** what was deleted or replaced
after that time (BACKUP-7).

A `History` lists the backup's files for one key. A `Record` describes one version (an object or a delete marker) from some
time on, and the version gets a further record when, say, its ACL changes. A removal file says that the version was
permanently removed. A `Span` is one such `file`, plus the `following` file of the same version, which ends its period at
`until_us`. Version ids sort by age.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import chain, pairwise
from pathlib import PurePosixPath
from typing import NamedTuple

from peer.backup.target.listings import Span
from peer.backup.target.names import Content, Record, time_to_name
from peer.client.protocol.wire import MAX_KEY_BYTES
from tools.restoring.history import History

MAX_NAME_BYTES = 255
MAX_SUFFIX_CHARS = 16


class ListedVersion(NamedTuple):
    """A version to restore, as far as the file names in the backup describe it."""

    record: Record
    current: bool
    """Whether it is to be the newest version of the key under which it is restored."""
    is_intact: bool
    """False if the backup has lost its bytes, or a part of them."""
    recovered: bool = False
    """Whether it is restored although it was deleted or replaced."""
    needs_new_key: bool = False
    """Whether it is restored under `recovered_key`, because another object has its key."""


def versions_at(history: History, at_us: int | None) -> Iterator[ListedVersion]:
    """Yield the versions that existed at a time (None: the newest state), oldest first."""
    for version, next_version in pairwise(chain(history.at(at_us), [None])):
        assert version is not None
        record, span = version
        yield ListedVersion(
            record, current=next_version is None, is_intact=span.folder.is_content_intact(record)
        )


def last_change_us(history: History) -> int:
    """Return when a version of the key was last stored, changed or removed."""
    spans = (span for span in history.spans() if isinstance(span.file, Record))
    return max((span.until_us or span.file.time_us for span in spans), default=0)


def versions_since(history: History, covered_us: int) -> Iterator[ListedVersion]:
    """Yield the key's newest state, and recover every other content that it has had since `covered_us`.

    A deleted key is **revived**: it gets back the version that was last on top. Objects that were replaced get new keys.
    Old versions that were removed come back as old versions. The result is not sorted by age."""
    top_at_covered, top_now = _top_version(history, covered_us), _top_version(history, None)
    is_deleted = top_now is None or top_now.is_marker
    top_restored = _version_to_revive(history, covered_us, top_at_covered, top_now) if is_deleted else top_now
    if top_restored is None:
        return
    is_revived = top_restored != top_now
    if is_revived and top_restored.is_marker:
        # The marker was removed. It must come back to hide the old versions that the last loop recovers.
        yield ListedVersion(top_restored, current=True, is_intact=True, recovered=True)

    # The versions that still exist. A revived key loses the delete markers that would hide its revived version.
    for version in versions_at(history, None):
        if not is_revived:
            yield version
        elif version.record.version < top_restored.version:
            yield version._replace(current=False)

    # The objects that were deleted, removed or replaced.
    for record, span in _objects_since(history, covered_us):
        is_intact = span.folder.is_content_intact(record)
        if is_revived and record == top_restored:
            yield ListedVersion(record, current=True, is_intact=is_intact, recovered=True)
        elif _is_old_version(record, top_at_covered, top_now):
            was_removed = span.following is not None  # otherwise the first loop has yielded it
            if was_removed:
                yield ListedVersion(record, current=False, is_intact=is_intact, recovered=True)
        elif _is_other_object(record, top_restored):
            yield ListedVersion(record, current=True, is_intact=is_intact, recovered=True, needs_new_key=True)


def _version_to_revive(
    history: History, covered_us: int, top_at_covered: Record | None, top_now: Record | None
) -> Record | None:
    """Choose the new top version of a deleted key. If the key is to stay deleted, that is a delete marker or None."""

    def top_if_recovered(record: Record) -> Record:
        """An old version must not become current, so the version that was above it at the covered time stays on top."""
        if top_at_covered and _is_old_version(record, top_at_covered, top_now):
            return top_at_covered
        return record

    candidates = (top_if_recovered(record) for record, _ in _objects_since(history, covered_us))
    best = max(candidates, key=lambda record: (record.version, record.time_us), default=top_now)
    if best and best.is_marker and top_now and top_now.version >= best.version:
        return top_now  # the key stays deleted, and its present marker already hides all that `best` would
    return best


def _is_old_version(record: Record, top_at_covered: Record | None, top_now: Record | None) -> bool:
    """Return whether a newer version was above this one at the covered time, and it is not the key's object now."""
    if top_at_covered is None or record.version > top_at_covered.version:
        return False
    # Objects that are written without versioning have different ids, but share one `slot`: they overwrite one another, so
    # neither is an old version below the other. Every other version has a slot of its own.
    if record.slot == top_at_covered.slot:
        return False
    return top_now is None or top_now.is_marker or record.version < top_now.version


def _is_other_object(record: Record, other: Record) -> bool:
    """Return whether two records differ both in their version and in their bytes (`content_sent` is a size and a hash)."""
    return record.version != other.version and record.content_sent != other.content_sent


def later_records(history: History, at_us: int) -> Iterator[tuple[Record, Record]]:
    """Yield pairs (record at `at_us`, later record that superseded it), so that a caller can compare their ACLs.

    A version that changed since is paired with its own last record. The current object of that time is also paired with
    the key's last object, if that is another version."""
    record_then: Record | None = None
    last_object: Record | None = None
    for span in history.spans():  # the spans of one version are adjacent, in the order of time
        if isinstance(span.file, Record) and span.covers(at_us):
            record_then = span.file
        if record := _final_record(span, at_us):
            if record_then and record_then.version == record.version and record_then != record:
                yield record_then, record
            if last_object is None or record.version > last_object.version:
                last_object = record
    if last_object and (object_then := history.current(at_us)) and object_then.version != last_object.version:
        yield object_then, last_object


def recovered_key(key: str, content: Content) -> str:
    """Turn `a.txt` into `a (recovered TIME).txt`. A long name is cut to the limits of keys and of file systems."""
    folder, slash, name = key.rstrip("/").rpartition("/")
    suffix = PurePosixPath(name).suffix[-MAX_SUFFIX_CHARS:]
    ending = f" (recovered {time_to_name(content.modified_us)}){suffix}".encode()
    stem = name.removesuffix(suffix).encode()[: MAX_NAME_BYTES - len(ending)]
    return ((f"{folder}{slash}".encode() + stem)[: MAX_KEY_BYTES - len(ending)] + ending).decode(
        errors="ignore"
    )


def _top_version(history: History, at_us: int | None) -> Record | None:
    """Return the newest version at a time, which may be a delete marker."""
    last = deque(history.records_at(at_us), maxlen=1)
    return last[0] if last else None


def _objects_since(history: History, since_us: int) -> Iterator[tuple[Record, Span]]:
    """Yield the last record of each version that is no delete marker, and that existed at or after a time."""
    for span in history.spans():
        if record := _final_record(span, since_us):
            yield record, span


def _final_record(span: Span, since_us: int) -> Record | None:
    """Return the span's file if it is the last record of an object, and still applied after `since_us`."""
    record, following = span.file, span.following
    if not isinstance(record, Record) or record.content is None:
        return None
    has_ended_before = span.until_us != 0 and span.until_us <= since_us  # 0: it has not ended
    has_later_record = isinstance(following, Record) and following.version == record.version
    return None if has_ended_before or has_later_record else record
