"""Puts the deletions in a backup into groups, and chooses the group that `restore --undelete` undoes. Pure functions.

A group includes the keys that were restored since, so that a repeated command picks the same group. A rename looks like a
deletion.

UNDELETE-1  Each key of the latest group gets back the content that it had last, however long ago that was stored.
UNDELETE-2  The user is told how many other keys stay deleted. The exit code is 7 (partial success) if the user may have
    meant one of their groups.
"""

from collections.abc import Iterable, Sequence
from enum import Enum, auto
from functools import reduce
from itertools import takewhile
from typing import NamedTuple

from peer.services.backup.target.names import Names
from tools.restoring.reading.deletions import Deletion

MINUTE_US = 60_000_000
BucketId = int
NO_BUCKET: BucketId = 0


class KeyStatus(Enum):
    """What has happened to a key since its deletion."""

    STILL_DELETED = auto()
    RESTORED = auto()
    """It has the deleted content again."""
    REPLACED = auto()
    """It has another content."""


class ClassifiedDeletion(NamedTuple):
    deletion: Deletion
    status: KeyStatus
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


def group_deletions(deletions: Iterable[ClassifiedDeletion], names: Names) -> list[DeletionGroup]:
    """Return the groups, oldest first. Memory grows with the number of minutes, not of keys."""
    by_minute: dict[tuple[BucketId, int], DeletionGroup] = {}
    for deletion, status, bucket_id in deletions:
        is_deleted = status is KeyStatus.STILL_DELETED
        _, key, _ = names.key_of(deletion.record.folder)  # the key, from its path in the backup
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
    """Return the group to undo, out of `groups`, which are oldest first. Usually it is the latest.

    `occupied_bucket` is the bucket that has the name now, if it has objects where the files would go. Otherwise it is
    NO_BUCKET."""
    if not groups:
        return None
    latest = groups[-1]
    if occupied_bucket == NO_BUCKET:
        return latest
    # If an earlier run began to undo the latest group, go on with it, whatever its bucket.
    if latest.restored_count > 0:
        return latest
    # Say that `photos` was removed, and a new `photos` is in use. The old one's files must not be mixed into it.
    return next((group for group in reversed(groups) if group.bucket_id == occupied_bucket), None)


def may_be_meant(group: DeletionGroup, chosen: DeletionGroup | None, now_us: int) -> bool:
    """Return whether the user may have meant `group` rather than the chosen one (UNDELETE-2)."""
    if chosen is None:
        return True
    # A group of another bucket of this name can be as recent as the chosen one, or even later.
    is_about_as_recent = group.last_us > chosen.first_us - MINUTE_US
    is_larger = group.deleted_count > chosen.deleted_count + chosen.restored_count
    user_began_to_restore_it = group.restored_count > 0
    chosen_is_in_future = chosen.last_us > now_us + MINUTE_US  # so a wrong clock may have made it the latest
    return is_about_as_recent or is_larger or user_began_to_restore_it or chosen_is_in_future


def _common_prefix(first: bytes, second: bytes) -> bytes:
    return bytes(
        byte for byte, _ in takewhile(lambda pair: pair[0] == pair[1], zip(first, second, strict=False))
    )
