"""Finds the buckets that no backup copies, so that the operator can be warned. Does no I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from peer.objects.heads import Bucket
from peer.services.backup.records import Backup


class Omission(NamedTuple):
    buckets: list[str]
    """Sorted, and never empty."""
    widen: str | None
    """The name of a backup that would copy them all if it were not limited to a list of buckets. None if there is no such
    backup, because some of the buckets are encrypted and all backups are plain."""


def copies_bucket(backup: Backup, bucket: Bucket) -> bool:
    if bucket.key_number and not backup.recipient:  # a plain backup leaves out encrypted buckets
        return False
    return not backup.buckets or bucket.name in backup.buckets


def omission_of(backups: Sequence[Backup], buckets: Sequence[Bucket]) -> Omission | None:
    omitted = [bucket for bucket in buckets if not any(copies_bucket(backup, bucket) for backup in backups)]
    if not omitted:
        return None
    widened = (backup._replace(buckets=()) for backup in backups)
    candidates = (
        backup.name for backup in widened if all(copies_bucket(backup, bucket) for bucket in omitted)
    )
    return Omission(sorted(bucket.name for bucket in omitted), next(candidates, None))
