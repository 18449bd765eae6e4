"""Finds physical disks on which several members depend, and builds the warnings about them.

The ring assumes that each member has a disk of its own, so the failure of a shared disk can destroy several copies
at once. Members share a disk if they keep their metadata databases (their *rows*, see the option `--rows`) on it, or
if their data directories are on it.
"""

from __future__ import annotations

from typing import NamedTuple

from peer.reports.records import Reason
from peer.status import health_texts as texts
from peer.status.members import Snapshot
from peer.storage.datadir import MIRRORED_FILE


class SharedRows(NamedTuple):
    """A disk that holds the databases of several members. `members` has their ids."""

    machine: str
    path: str
    members: set[str]

    def warning(self) -> Reason:
        """The warning to show if the cluster would not survive the loss of this disk."""
        return texts.databases_share_disk(self.machine, self.path, len(self.members), MIRRORED_FILE)


class SharedDisk(NamedTuple):
    """A disk that holds the data directories of several members.

    `atoll serve` refuses to create such directories, but keeps using those that exist.
    """

    machine: str
    paths: list[str]
    members: set[str]

    def warning(self) -> Reason:
        return texts.directories_share_disk(self.machine, self.paths)


def find_shared_disks(snapshot: Snapshot) -> list[SharedRows | SharedDisk]:
    """All disks on which more than one living member depends."""
    return [*_shared_rows(snapshot), *_shared_disks(snapshot)]


def _shared_disks(snapshot: Snapshot) -> list[SharedDisk]:
    paths_by_disk: dict[tuple[str, str], dict[str, str]] = {}
    for member in snapshot.living:
        if disk := snapshot.disks.of_member.get(member.id):
            # A member that shares a disk reports the path of another member on it. That path identifies the disk.
            disk_key = snapshot.disks.shares.get(member.id, disk["path"])
            paths_by_disk.setdefault((member.zone, disk_key), {})[member.id] = disk["path"]
    return [
        SharedDisk(machine, sorted(paths.values()), set(paths))
        for (machine, _), paths in paths_by_disk.items()
        if not snapshot.disks.shares.keys().isdisjoint(paths) and len(paths) > 1
    ]


def _shared_rows(snapshot: Snapshot) -> list[SharedRows]:
    """The disks with the databases of several members. Members do not report a disk that is marked as a mirror."""
    disks: dict[str, SharedRows] = {}
    for member in snapshot.living:
        file_system, path = snapshot.info(member.id).get("rows_apart") or ("", "")
        if file_system:
            disks.setdefault(file_system, SharedRows(member.zone or member.name, path, set())).members.add(
                member.id
            )
    # A member whose data directory is on such a disk depends on it, too.
    for member in snapshot.living:
        if disk := disks.get(snapshot.info(member.id).get("file_system", "")):
            disk.members.add(member.id)
    return [disk for disk in disks.values() if len(disk.members) > 1]


# Former names, kept for programs that import them.
of = find_shared_disks
