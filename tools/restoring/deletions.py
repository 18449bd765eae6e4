"""When keys were deleted, and which of them `--undelete` brings back. Pure functions.

A **group** is the deletions of adjacent minutes in one bucket. It includes the keys that were restored since, so that a
repeated command picks the same group. A rename looks like a deletion.

UNDELETE-1  Each key of the latest group gets its own last content, whenever that was stored.
UNDELETE-2  All other deleted keys are counted. The exit code is 7 if the user may have meant one of their groups.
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
from tools.restoring.key_versions import Found, versions_at

MINUTE_US = 60_000_000


class Deletion(NamedTuple):
    time_us: int
    record: Record
    """The key's last content."""
    state_us: int
    """A time at which the key had that content."""
    successor: Record | None = None
    """The object that the key has got since."""


class Fate(Enum):
    """What has become of a key since its deletion."""

    DELETED = auto()
    RESTORED = auto()
    REPLACED = auto()


class Group(NamedTuple):
    bucket_us: int
    """When the bucket was created. An earlier one may have had the same name."""
    first_us: int
    last_us: int
    deleted: int
    restored: int
    prefix: bytes | None
    """How all its deleted keys begin; None if there is none."""

    def joined(self, other: Group) -> Group:
        prefixes = [prefix for prefix in (self.prefix, other.prefix) if prefix is not None]
        return Group(
            self.bucket_us,
            min(self.first_us, other.first_us),
            max(self.last_us, other.last_us),
            self.deleted + other.deleted,
            self.restored + other.restored,
            reduce(_common, prefixes) if prefixes else None,
        )


class BucketState(NamedTuple):
    """A bucket's settings during a span of time. `until_us` is 0 if they still hold."""

    described: VersionDescription
    from_us: int
    until_us: int

    @property
    def created_us(self) -> int:
        return int(self.described.state.get("created_us", 0))

    def covers(self, time_us: int | None) -> bool:
        if time_us is None:
            return not self.until_us
        return self.from_us <= time_us and not 0 < self.until_us <= time_us


def last_deletion(history: History, at_us: int | None) -> Deletion | None:
    """The last time up to `at_us` at which the key lost its object."""
    if (current := history.current(at_us)) is None:
        return _deletion_before(history, at_us)
    ends = (file.time_us for file, _, _ in _until(history, at_us) if _may_delete(file))
    if not (ended_us := max(ends, default=0)) or history.current(ended_us):
        return None
    if (deletion := _deletion_before(history, ended_us)) is None:
        return None
    # A restore sends old versions first, and may have been interrupted before the last.
    is_half_back = current[0].slot != deletion.record.slot and current[0].version < deletion.record.version
    return deletion if is_half_back else deletion._replace(successor=current[0])


def removed_top(history: History, at_us: int | None) -> Deletion | None:
    """The newest version, if it was removed for good and an older one has taken its place."""
    if history.files <= 2 or (current := history.current(at_us)) is None:
        return None
    newest = newest_content(history, at_us)
    if newest is None or newest.slot == current[0].slot or newest.version < current[0].version:
        return None
    until_us = next(span.until_us for span in history.spans() if span.file == newest)
    return Deletion(until_us, newest, newest.time_us, current[0])


def versions_before(history: History, deletion: Deletion) -> Iterator[Found]:
    """UNDELETE-1. Oldest first."""
    for found in versions_at(history, deletion.state_us):
        if found.record.version <= deletion.record.version:
            yield found._replace(current=found.record == deletion.record)


def is_stored_again(history: History, time_us: int) -> bool:
    """Whether the key has contents or ACLs from before and after a time, so that a restore to it would undo a change."""
    return len({record.time_us > time_us for record in _contents(history, None)}) == 2


def grouped(deletions: Iterable[tuple[Deletion, Fate, int]]) -> list[Group]:
    """Oldest first. Each deletion comes with `Group.bucket_us`. Memory grows with the minutes, not with the keys."""
    minutes: dict[tuple[int, int], Group] = {}
    for deletion, fate, bucket_us in deletions:
        time_us, is_deleted = deletion.time_us, fate is Fate.DELETED
        key = key_of(deletion.record.folder)[1] if is_deleted else None
        one = Group(bucket_us, time_us, time_us, int(is_deleted), int(fate is Fate.RESTORED), key)
        place = bucket_us, time_us // MINUTE_US
        minutes[place] = minutes[place].joined(one) if place in minutes else one
    groups: list[Group] = []
    for (bucket_us, minute), group in sorted(minutes.items()):
        groups.append(groups.pop().joined(group) if (bucket_us, minute - 1) in minutes else group)
    return sorted(
        (group for group in groups if group.deleted or group.restored), key=lambda group: group.last_us
    )


def choose_group(groups: Sequence[Group], used_bucket_us: int) -> Group | None:
    """The latest. `used_bucket_us`: that of the present bucket, if it has objects in the place that was named. Those are not
    mixed with the files of an earlier bucket of its name, unless a run has begun to."""
    if groups and (not used_bucket_us or groups[-1].restored):
        return groups[-1]
    return next((group for group in reversed(groups) if group.bucket_us == used_bucket_us), None)


def choose_settings(states: Sequence[BucketState], group: Group | None, used_bucket_us: int) -> BucketState:
    """Those that a missing bucket gets. `states` are all of its name, oldest first."""
    bucket_us = used_bucket_us or (group.bucket_us if group else 0)
    own = [state for state in states if state.created_us == bucket_us] or [states[-1]]
    for before, after in zip(own[-2::-1], own[::-1], strict=False):
        if before.until_us < after.from_us:  # removed, and created again by a restore
            is_unfinished = group is not None and group.deleted > 0 and group.last_us < after.from_us
            if is_unfinished or "restoring" in own[-1].described.state.get("more", ()):
                return before
    return own[-1]


def may_be_meant(group: Group, chosen: Group | None, now_us: int) -> bool:
    """UNDELETE-2, for a group that is left out."""
    if chosen is None or group.last_us > chosen.first_us - MINUTE_US:  # it is of another bucket of this name
        return True
    is_larger = group.deleted > chosen.deleted + chosen.restored
    is_misdated = chosen.last_us > now_us + MINUTE_US
    return is_larger or group.restored > 0 or is_misdated


def _deletion_before(history: History, at_us: int | None) -> Deletion | None:
    """For a key that has no object at that time."""
    if (newest := newest_content(history, at_us)) is None:
        return None
    time_us = _deleted_since(history, at_us)
    marker = max((record for record, _ in history.at(time_us)), key=attrgetter("version"), default=None)
    if marker and marker.version > newest.version and (hidden := history.current(time_us - 1)):
        return Deletion(time_us, hidden[0], time_us - 1)
    # Versions are removed for good one by one, in any order, so the last that went need not be the newest.
    return Deletion(time_us or newest.time_us, newest, newest.time_us)


def newest_content(history: History, at_us: int | None) -> Record | None:
    """Also if it was removed. Versions that share a slot count in the order in which they were stored."""
    slots = groupby(_contents(history, at_us), attrgetter("slot"))
    return max((deque(records, maxlen=1)[0] for _, records in slots), key=attrgetter("version"), default=None)


def _deleted_since(history: History, at_us: int | None) -> int:
    """Go back over delete markers and removals until the key has an object. 0 if it never has."""
    while True:
        marker: Record | None = None  # of those above all objects, the first that came
        for record, _ in history.at(at_us):
            if not record.is_marker:
                marker = None
            elif marker is None or record.time_us < marker.time_us:
                marker = record
        removals = (
            span.until_us
            for span in _until(history, at_us)
            if isinstance(span.file, Record) and span.file.content and not span.covers(at_us)
            if marker is None or span.file.version > marker.version
        )
        time_us = max(marker.time_us if marker else 0, max(removals, default=0))
        if not time_us or history.current(time_us - 1):
            return time_us
        at_us = time_us - 1


def _common(one: bytes, other: bytes) -> bytes:
    return bytes(
        byte for byte, _ in takewhile(lambda pair: pair[0] == pair[1], zip(one, other, strict=False))
    )


def _may_delete(file: Record | Removal) -> bool:
    return file.deleted if isinstance(file, Removal) else file.is_marker


def _until(history: History, at_us: int | None) -> Iterator[Span]:
    return (span for span in history.spans() if at_us is None or span.file.time_us <= at_us)


def _contents(history: History, at_us: int | None) -> Iterator[Record]:
    return (file for file, _, _ in _until(history, at_us) if isinstance(file, Record) and file.content)
