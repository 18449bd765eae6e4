"""Tells the files of a key that a restore to an earlier time reads from those that came after.

With --target-at, the histories are those of `Source.with_later_files`. A file that the store got after that time is
**untrusted**: a thief may have written it, with any time in its name and any content.
"""

from collections.abc import Iterator
from itertools import groupby
from typing import NamedTuple

from peer.services.backup.target.listings import Span
from peer.services.backup.target.names import Record, Removal
from tools.restoring.reading.history import History

type File = Record | Removal


class Timeline(NamedTuple):
    """The files of one slot of a key, each list in the order of their names. Accounts and settings have only one slot."""

    earlier: list[File]
    """Up to the restored time."""
    later: list[File]
    untrusted: list[File]

    @property
    def restored(self) -> Record | None:
        return self.earlier[-1] if self.earlier and isinstance(self.earlier[-1], Record) else None

    @property
    def last_changes(self) -> list[File]:
        """Each untrusted file may be the last real one, because a thief can add a newer one."""
        return [*self.later[-1:], *self.untrusted]

    @property
    def is_removed(self) -> bool:
        return any(isinstance(file, Removal) for file in self.last_changes)


def timelines(history: History, at_us: int | None, target_at_us: int | None) -> Iterator[Timeline]:
    for _, spans in groupby(history.spans(), lambda span: span.file.slot):
        timeline = Timeline([], [], [])
        for span in spans:
            if target_at_us is not None and _stored_us(span) > target_at_us:
                timeline.untrusted.append(span.file)
            elif at_us is not None and span.file.time_us > at_us:
                timeline.later.append(span.file)
            else:
                timeline.earlier.append(span.file)
        yield timeline


def catalog_timeline(history: History, at_us: int | None, target_at_us: int | None) -> Timeline:
    """Return the files of an account, or of a bucket's settings. Any further slot can only be forged."""
    merged = Timeline([], [], [])
    for timeline in timelines(history, at_us, target_at_us):
        for files, more in zip(merged, timeline, strict=True):
            files.extend(more)
    return merged


def untrusted_records(
    history: History, at_us: int | None, target_at_us: int
) -> Iterator[tuple[Record, Record]]:
    """Yield pairs of an object's record up to the restored time, and an untrusted record that took its place.

    That is a later record of the same version, or one of a new version, which replaced the key's newest object."""
    newest: Record | None = None
    new_versions: list[Record] = []
    for earlier, _, untrusted in timelines(history, at_us, target_at_us):
        if not (objects := _objects_in(earlier)):
            new_versions += _objects_in(untrusted)
            continue
        yield from ((objects[-1], record) for record in _objects_in(untrusted))
        if newest is None or objects[-1].version > newest.version:
            newest = objects[-1]
        if objects[-1].null:  # an overwrite in this slot is a new version, too
            new_versions += [
                record for record in _objects_in(untrusted) if record.version != objects[-1].version
            ]
    if newest is not None:
        yield from ((newest, record) for record in new_versions)


def deleted_records(history: History, at_us: int | None, target_at_us: int | None) -> Iterator[Record]:
    """Yield the restored objects that were removed later, or hidden by a delete marker."""
    newest: Record | None = None
    is_hidden = False
    for timeline in timelines(history, at_us, target_at_us):
        is_hidden |= any(isinstance(file, Record) and file.is_marker for file in timeline.last_changes)
        if (record := timeline.restored) and record.content:
            if timeline.is_removed:
                yield record
            if newest is None or record.version > newest.version:
                newest = record
    if newest and is_hidden:
        yield newest


def _objects_in(files: list[File]) -> list[Record]:
    return [file for file in files if isinstance(file, Record) and file.content]


def _stored_us(span: Span) -> int:
    """By the store's own clock (ASITWAS-1)."""
    return span.folder.entries[span.file].modified_us
