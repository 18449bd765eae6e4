"""Finds physical disks on which several members depend, and builds the warnings about them.

The ring assumes that each member has a disk of its own, so the failure of a shared disk can destroy several copies
at once. Members share a disk if they keep their metadata databases (their *rows*, see the option `--rows`) on it, or
if their data directories are on it.
"""

from typing import NamedTuple

from peer.base.reports.records import Reason
from peer.base.words import names
from peer.health.status.faults.fault import Fault
from peer.health.status.faults.tolerance import DatabasesShareDisk, DirectoriesShareDisk
from peer.health.status.members import Snapshot
from peer.storage.datadir import MIRRORED_FILE


class SharedRows(NamedTuple):
    """A disk that holds the databases of several members. `members` has their ids."""

    machine: str
    path: str
    members: set[str]

    def warning(self) -> Fault:
        """The warning to show if the cluster would not survive the loss of this disk."""
        return DatabasesShareDisk(self.machine, self.path, len(self.members), MIRRORED_FILE)


class SharedDisk(NamedTuple):
    """A disk that holds the data directories of several members.

    `atoll serve` refuses to create such directories, but keeps using those that exist.
    """

    machine: str
    paths: list[str]
    members: set[str]

    def warning(self) -> Fault:
        return DirectoriesShareDisk(self.machine, self.paths)


def find_shared_disks(snapshot: Snapshot) -> list[SharedRows | SharedDisk]:
    """All disks on which more than one living member depends."""
    return [*_shared_rows(snapshot), *_shared_disks(snapshot)]


def shared_disk_notes(snapshot: Snapshot) -> list[Reason]:
    """A note for each file system that holds several data directories. With `--trial`, no warning names these."""
    paths_on: dict[tuple[str, str], list[str]] = {}
    for member in snapshot.living:
        disk, file_system = (
            snapshot.disks.of_member.get(member.id),
            snapshot.info(member.id).get("file_system"),
        )
        if disk and file_system:
            paths_on.setdefault((member.zone, file_system), []).append(disk["path"])
    return [
        {
            "code": "shared_disk",
            "message": f"{names(sorted(paths))} on {machine} share a disk, and would fail together.",
        }
        for (machine, _), paths in paths_on.items()
        if len(paths) > 1
    ]


def _shared_disks(snapshot: Snapshot) -> list[SharedDisk]:
    # A member that shares its disk reports the path of another member on it. That path identifies the disk.
    other_path_of = snapshot.disks.shares
    path_of: dict[str, str] = {}
    members_by_disk: dict[tuple[str, str], set[str]] = {}
    for member in snapshot.living:
        if disk := snapshot.disks.of_member.get(member.id):
            path_of[member.id] = disk["path"]
            disk_key = member.zone, other_path_of.get(member.id, disk["path"])
            members_by_disk.setdefault(disk_key, set()).add(member.id)
    return [
        SharedDisk(machine, sorted(path_of[member] for member in members), members)
        for (machine, _), members in members_by_disk.items()
        if len(members) > 1 and any(member in other_path_of for member in members)
    ]


def _shared_rows(snapshot: Snapshot) -> list[SharedRows]:
    """The disks that hold a database apart from its data directory, and on which several members depend."""
    disks: dict[str, SharedRows] = {}
    for member in snapshot.living:
        # This is None if the database is on the member's own disk, or on one that the operator marked as mirrored.
        separate_database_disk = snapshot.info(member.id).get("rows_apart")
        file_system, path = separate_database_disk or ("", "")
        if file_system:
            shared = disks.setdefault(file_system, SharedRows(member.zone or member.name, path, set()))
            shared.members.add(member.id)
    # A member whose data directory is on such a disk depends on it, too.
    for member in snapshot.living:
        if disk := disks.get(snapshot.info(member.id).get("file_system", "")):
            disk.members.add(member.id)
    return [disk for disk in disks.values() if len(disk.members) > 1]
