"""The arguments and counters that all steps of one sync share."""

from collections.abc import Collection
from dataclasses import dataclass

from peer.services.backup.items import Area


@dataclass
class SyncJob:
    area: Area
    may_write_removals: bool
    """Whether the target may be told of deletions. False while the cluster may have lost objects by accident."""
    claim_us: int
    distrusted: Collection[str]
    """The names of files about which a listing of the target misleads. Either the file is listed but damaged, or it is
    not listed but may still arrive, because its put failed, for example by a timeout."""
    may_be_lost: bool
    """Whether the target may have lost files of these keys. What it lacks is then taken to be old, not a new change."""

    written_files: int = 0
    written_bytes: int = 0
    witnesses: tuple[str, ...] = ()
    """The first and the last file written."""

    # These describe the key that is being synced.
    listed_files: int = 0
    aborted_uploads: int = 0
    """How many uploads broke off because the cluster had deleted the bytes in the meantime."""
    changed_us: int | None = None
    """When the key last changed in the cluster; None if that is unknown."""

    def count_written(self, name: str, size: int) -> None:
        self.witnesses = (self.witnesses[0], name) if self.written_files else (name,)
        self.written_files += 1
        self.written_bytes += size
