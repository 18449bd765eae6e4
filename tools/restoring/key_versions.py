"""Selects the versions of one key that a restore sends, from the key's history in the backup.

The simple case is `versions_at`: the versions that existed at one time.

`versions_since` is for a backup that was still catching up when its cluster was lost. A rename is a deletion plus a write,
and the backup may have copied only the deletion. So a full restore does not trust deletions after the backup's **covered
time**, up to which the new names of all renamed files are known to be copied. It **recovers** what was deleted or replaced
after that (BACKUP-7).

A `Record` describes one version from some time on; a version gets a further record when, say, its ACL changes. Version ids
sort by age. A record's `slot` is its version id, except that all null versions of a key share one slot.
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
    has_content: bool
    """False if the backup has lost its bytes, or a part of them."""
    recovered: bool = False
    """Whether it is restored although it was deleted or replaced."""
    needs_new_key: bool = False
    """Whether it is restored under `recovered_key`, because another object has its key."""


def versions_at(history: History, at_us: int | None) -> Iterator[ListedVersion]:
    """Yield the versions that existed at a time (None: the newest state), oldest first."""
    for version, following in pairwise(chain(history.at(at_us), [None])):
        assert version is not None
        record, span = version
        yield ListedVersion(record, following is None, span.folder.is_content_intact(record))


def last_change_us(history: History) -> int:
    spans = (span for span in history.spans() if isinstance(span.file, Record))
    return max((span.until_us or span.file.time_us for span in spans), default=0)


def versions_since(history: History, covered_us: int) -> Iterator[ListedVersion]:
    """Yield the newest state, and recover every other content that the key has had since `covered_us`.

    A deleted key gets its last object back. Other objects that were current in that period get new keys. Removed old
    versions come back as old versions."""
    at_covered, newest = _newest(history, covered_us), _newest(history, None)
    is_deleted = newest is None or newest.is_marker
    current = _version_to_revive(history, covered_us, at_covered, newest) if is_deleted else newest
    if current is None:
        return
    if current.is_marker and current != newest:  # a removed delete marker comes back with what it hid
        yield ListedVersion(current, current=True, has_content=True, recovered=True)

    # These versions still exist. Delete markers above a revived version are left out.
    for version in versions_at(history, None):
        if current == newest:
            yield version
        elif version.record.version < current.version:
            yield version._replace(current=False)

    # These are recovered, unless the loop above has covered their content.
    for record, span in _contents_since(history, covered_us):
        recovered = ListedVersion(record, True, span.folder.is_content_intact(record), recovered=True)
        if record == current and current != newest:
            yield recovered
        elif _is_old_version(record, at_covered, newest):
            if span.following:  # it was removed
                yield recovered._replace(current=False)
        elif record.version != current.version and record.content_sent != current.content_sent:
            yield recovered._replace(needs_new_key=True)


def _version_to_revive(
    history: History, covered_us: int, at_covered: Record | None, newest: Record | None
) -> Record | None:
    """Choose the new current version of a deleted key. If the key is to stay deleted, that is a delete marker or None."""
    # An old version stays below whatever was on top of it at the covered time, even if that is a delete marker.
    candidates = (
        at_covered if at_covered and _is_old_version(record, at_covered, newest) else record
        for record, _ in _contents_since(history, covered_us)
    )
    best = max(candidates, key=lambda record: (record.version, record.time_us), default=newest)
    if best and best.is_marker and newest and newest.version >= best.version:
        return newest
    return best


def _is_old_version(record: Record, at_covered: Record | None, newest: Record | None) -> bool:
    """Return whether a version was already superseded at the covered time, and is not the key's object now."""
    if at_covered is None or record.slot == at_covered.slot or record.version > at_covered.version:
        return False
    return newest is None or newest.is_marker or record.version < newest.version


def later_records(history: History, at_us: int) -> Iterator[tuple[Record, Record]]:
    """Yield pairs (record at `at_us`, later record that superseded it), so that a caller can compare their ACLs.

    A version that changed since is paired with its own last record. The current version of that time is also paired with
    the key's newest content, if that is another version."""
    record_then: Record | None = None
    newest: Record | None = None
    for span in history.spans():
        if isinstance(span.file, Record) and span.covers(at_us):
            record_then = span.file
        if record := _last_of_version(span, at_us):
            if record_then and record_then.version == record.version and record_then != record:
                yield record_then, record
            newest = record if newest is None or record.version > newest.version else newest
    if newest and (current := history.current(at_us)) and current[0].version != newest.version:
        yield current[0], newest


def recovered_key(key: str, content: Content) -> str:
    """Turn `a.txt` into `a (recovered TIME).txt`. A long name is cut to the limits of keys and of file systems."""
    folder, slash, name = key.rstrip("/").rpartition("/")
    suffix = PurePosixPath(name).suffix[-MAX_SUFFIX_CHARS:]
    ending = f" (recovered {time_to_name(content.modified_us)}){suffix}".encode()
    stem = name.removesuffix(suffix).encode()[: MAX_NAME_BYTES - len(ending)]
    return ((f"{folder}{slash}".encode() + stem)[: MAX_KEY_BYTES - len(ending)] + ending).decode(
        errors="ignore"
    )


def _newest(history: History, at_us: int | None) -> Record | None:
    """Return the newest version at a time, which may be a delete marker."""
    return next((record for record, _ in deque(history.at(at_us), maxlen=1)), None)


def _contents_since(history: History, time_us: int) -> Iterator[tuple[Record, Span]]:
    """Yield the last record of each version that has content and existed at or after a time."""
    for span in history.spans():
        if record := _last_of_version(span, time_us):
            yield record, span


def _last_of_version(span: Span, since_us: int) -> Record | None:
    """Return the span's record if it has content, still applied after `since_us`, and is the last of its version."""
    record, following = span.file, span.following
    if not isinstance(record, Record) or record.content is None or 0 < span.until_us <= since_us:
        return None
    return None if isinstance(following, Record) and following.version == record.version else record
