"""Disks that hold the databases of several members (`--rows`), so that all of these fail with one disk."""

from __future__ import annotations

from shlex import quote
from typing import NamedTuple

from peer.reports.records import Reason
from peer.status.members import Snapshot
from peer.storage.datadir import MIRRORED_FILE


class SharedRows(NamedTuple):
    """One such disk, and the ids of the members that need it."""

    machine: str
    path: str
    members: set[str]

    def warning(self) -> Reason:
        """For a disk that the cluster cannot do without."""
        message = (
            f"{len(self.members)} disks keep their databases in {self.path} on {self.machine}; if that one disk fails,"
            " objects can be lost"
        )
        remedy = (
            f"Put {self.path} on a mirror. Then run `touch {quote(f'{self.path}/{MIRRORED_FILE}')}` on {self.machine},"
            " and restart Atoll there."
        )
        return {
            "code": "no_failures_tolerated",
            "message": message,
            "machine": self.machine,
            "remedy": remedy,
        }


def of(snapshot: Snapshot) -> list[SharedRows]:
    """Those that are not known to be mirrors. A member whose own directory is on such a disk needs it, too."""
    disks: dict[str, SharedRows] = {}
    for member in snapshot.living:
        system, path = snapshot.info(member.id).get("rows_apart") or ("", "")
        if system:
            disks.setdefault(system, SharedRows(member.zone or member.name, path, set())).members.add(
                member.id
            )
    for member in snapshot.living:
        if disk := disks.get(snapshot.info(member.id).get("file_system", "")):
            disk.members.add(member.id)
    return [disk for disk in disks.values() if len(disk.members) > 1]
