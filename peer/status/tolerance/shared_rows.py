"""Disks with which several members would fail: they hold their databases (`--rows`), or their whole directories."""

from __future__ import annotations

from shlex import quote
from typing import NamedTuple

from peer.base.words import names
from peer.reports.advice import advice, step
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


class SharedDisk(NamedTuple):
    """A disk with the directories of several members. `atoll serve` refuses new ones there, but keeps those in use."""

    machine: str
    paths: list[str]
    members: set[str]

    def warning(self) -> Reason:
        message = f"{names(self.paths)} on {self.machine} are on one disk; if it fails, objects can be lost"
        move = step("clone", machine=self.machine, path=self.paths[-1])
        return {"code": "no_failures_tolerated", "message": message, "machine": self.machine, **advice(move)}


def of(snapshot: Snapshot) -> list[SharedRows | SharedDisk]:
    return [*_shared_rows(snapshot), *_shared_disks(snapshot)]


def _shared_disks(snapshot: Snapshot) -> list[SharedDisk]:
    groups: dict[tuple[str, str], dict[str, str]] = {}
    for member in snapshot.living:
        if disk := snapshot.disks.of_member.get(member.id):
            first = snapshot.disks.shares.get(member.id, disk["path"])
            groups.setdefault((member.zone, first), {})[member.id] = disk["path"]
    return [
        SharedDisk(machine, sorted(paths.values()), set(paths))
        for (machine, _), paths in groups.items()
        if not snapshot.disks.shares.keys().isdisjoint(paths) and len(paths) > 1
    ]


def _shared_rows(snapshot: Snapshot) -> list[SharedRows]:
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
