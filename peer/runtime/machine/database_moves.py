"""Decides which databases of existing disks move to the directory of `--rows`, and checks that directory.

`peer.storage.relocation` moves them. The supervisor never does: the commands do it before they start one.
"""

import shutil
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple, NoReturn

from atoll.base.display import size_text
from atoll.errors import AtollError, StartupError, invalid_argument
from peer.base.system import exists, is_dir
from peer.base.words import counted
from peer.runtime import older_database
from peer.runtime.machine import exclusions
from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.disk_sharing import DiskSharing
from peer.runtime.machine.disks import make_plan
from peer.runtime.machine.mounts import Location, location_of
from peer.runtime.machine.network_identity import NetworkIdentity
from peer.runtime.machine.roster_check import RosterCheck
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.recovery import watermark
from peer.storage.datadir import MIN_FREE_BYTES, MIRRORED_FILE
from peer.storage.relocation import DATABASE, SPARE, folder_bytes, is_movable
from peer.storage.syscalls import file_system


class Move(NamedTuple):
    disk: Path
    peer_name: str
    size_bytes: int


class MovePlan(NamedTuple):
    home: Path
    moves: list[Move]
    warnings: list[str]
    """One for each database that cannot move."""

    @property
    def size_bytes(self) -> int:
        return sum(move.size_bytes for move in self.moves)

    @property
    def description(self) -> str:
        return (
            f"{counted(len(self.moves), 'database')} ({size_text(self.size_bytes, wide=True)}) to {self.home}"
        )


def outside(home: Path, scans: Mapping[Path, DiskScan]) -> list[Path]:
    """Return the members whose databases are not in `home`."""
    real = home.resolve()
    return [
        path
        for path, scan in scans.items()
        if scan.member
        and not scan.known.left
        and not (scan.rows and real in (scan.rows.real, scan.rows.real.parent))
    ]


def why_outside(home: Path, path: Path, scan: DiskScan) -> str:
    if scan.new_rows and not scan.rows:
        return f"{path} has no database, and no link to one in {home}; if it is an unfinished copy, mount the original"
    return f"the database of {path} is not in {home}; to move it, run `atoll setup --rows {home}`, or start with --yes"


def plan_moves(machine: MachineConfig, identity: NetworkIdentity, scans: Mapping[Path, DiskScan]) -> MovePlan:
    """Changes nothing. Raises if a peer still runs, or if `machine.rows` is unfit for the existing or the new disks."""
    home = machine.rows
    assert home is not None
    if in_use := next((scan.in_use for scan in scans.values() if scan.in_use), ""):
        raise StartupError(in_use)
    location, is_mirrored = _check_home(home, scans), exists(home / MIRRORED_FILE)
    disks = {disk.path: disk for disk in make_plan(machine, identity, scans, {}).disks}
    plan = MovePlan(home, [], [])
    for path in outside(home, scans):
        rows, stays = path / "rows", f"the database of {path} is not moved"
        if disks[path].state != "member":  # such as a copy of a disk, or one whose cache is in doubt (DISK-4)
            plan.warnings.append(f"{stays}: {disks[path].message}")
        elif not exists(rows / DATABASE):
            plan.warnings.append(
                f"{stays}: it is missing; if the disk is an unfinished copy, mount the original, and otherwise try"
                " again once its peer has run"
            )
        elif not is_movable(rows):
            plan.warnings.append(
                f"{stays}: {rows} is your own link or mount, or has other files; move it by hand"
            )
        else:
            plan.moves.append(Move(path, scans[path].name, folder_bytes(rows)))

    arriving = [move.disk for move in plan.moves] + [path for path in disks if disks[path].state == "new"]
    after = {path: scan for path, scan in scans.items() if scan.member and disks[path].state != "left"}
    after |= {path: replace(scans[path], rows=location, mirrored_rows=is_mirrored) for path in arriving}
    sharing = DiskSharing(machine, after, is_listed=identity.listed)
    for path in arriving:
        if exclusion := sharing.check_rows(path):
            _refuse(exclusion, f"{path}: ")
    _check_room(plan)
    return plan


def has_older_database(disk: Path) -> bool:
    """A move would cut the link to the newer one. Planning cannot check this, as the peers may still run then."""
    with suppress(AtollError, OSError):  # a damaged database is moved as it is
        return watermark.read(disk / "segments") is not None and older_database.is_older(disk)
    return False


def _check_home(home: Path, scans: Mapping[Path, DiskScan]) -> Location:
    location = location_of(home)
    if mount_point := RosterCheck(scans, (), ()).missing_mount(home, location):
        _refuse(exclusions.not_mounted(home, mount_point), f"--rows {home}: ")
    if not is_dir(home):
        raise invalid_argument(f"--rows {home} is no directory; mount its disk, or create it")
    for path, scan in scans.items():
        if scan.location and scan.location.contains(location):
            _refuse(exclusions.rows_inside(home, path))
        if scan.member and scan.rows and scan.rows.contains(location) and is_movable(path / "rows"):
            _refuse(exclusions.rows_inside(home, scan.rows.real))
    # An overlayfs is a container's own, and is deleted with it. A test may keep all its data on such a file system.
    system, devices = file_system(home), {scan.location.device for scan in scans.values() if scan.location}
    if (system.kind != "local" or system.name == "overlayfs") and devices != {location.device}:
        raise invalid_argument(
            f"--rows {home} is on {system.name}, which may lose the databases; give a directory on a local disk"
        )
    return location


def _check_room(plan: MovePlan) -> None:
    needed = plan.size_bytes + len(plan.moves) * MIN_FREE_BYTES
    free = shutil.disk_usage(plan.home).free
    for move in plan.moves:  # an interrupted copy is deleted first
        if (spare := (move.disk / SPARE).resolve()).parent == plan.home.resolve():
            free += folder_bytes(spare)
    if free < needed:
        raise invalid_argument(
            f"--rows {plan.home} has {size_text(free, wide=True)} free, but the databases need"
            f" {size_text(needed, wide=True)}; free some space there, or give another directory"
        )


def _refuse(exclusion: exclusions.Exclusion, prefix: str = "") -> NoReturn:
    raise invalid_argument(f"{prefix}{exclusion.problem}; {exclusion.remedy}")
