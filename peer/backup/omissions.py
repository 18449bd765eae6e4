"""Decides which buckets no backup copies. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from peer.backup.records import Backup
from peer.objects.heads import Bucket


class Omission(NamedTuple):
    buckets: list[str]
    """Sorted, and never empty."""
    widen: str | None
    """A backup that would copy them all if it were not limited to its buckets; None if that takes an encrypted one."""


def copies(backup: Backup, bucket: Bucket) -> bool:
    """A plain backup leaves out encrypted buckets."""
    if bucket.key_number and not backup.recipient:
        return False
    return not backup.buckets or bucket.name in backup.buckets


def omission_of(backups: Sequence[Backup], buckets: Sequence[Bucket]) -> Omission | None:
    omitted = [bucket for bucket in buckets if not any(copies(backup, bucket) for backup in backups)]
    if not omitted:
        return None
    widened = (backup._replace(buckets=()) for backup in backups)
    able = (backup.name for backup in widened if all(copies(backup, bucket) for bucket in omitted))
    return Omission(sorted(bucket.name for bucket in omitted), next(able, None))
