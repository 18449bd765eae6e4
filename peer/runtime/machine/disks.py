"""Plans what `atoll serve` does with each of its directories (`make_plan`), and prepares one for its peer (`prepare`).

DISK-1  A member is identified by what its directory holds. Its name and port depend neither on its path nor on the order
    of the paths.
DISK-2  Nothing is written where a disk is not mounted, or where a member is missing and it is unclear why.
DISK-3  A cluster is created only if every path was read and is empty, and nothing shows that the machine was in one before.
DISK-4  After an I/O error, a peer starts only once its disk is mounted again or the operator approves. Until then the page
    cache may show data that the disk does not hold.
DISK-5  A broken, hanging or missing disk does not keep the others from starting.
DISK-6  If disks have continued without each other (a split brain), only one side is served. The other side keeps its data
    for the operator.
"""

import logging
import os
from collections import Counter
from collections.abc import Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from atoll.errors import StartupError, invalid_argument
from peer.base.reports.disk_fault import DATABASE_IS_OLDER, DiskFault
from peer.base.system import exists
from peer.base.words import with_hardware
from peer.runtime import cluster_file, older_database
from peer.runtime.machine import roster
from peer.runtime.machine.disk_scan import DiskScan, permission_message, scan_disk
from peer.runtime.machine.exclusions import ExcludedState, Exclusion, with_path
from peer.runtime.machine.mounts import MountStamp, location_of
from peer.runtime.machine.network_identity import NetworkIdentity
from peer.runtime.machine.peer_options import PeerOptions
from peer.runtime.machine.roster import DiskRecord, PendingJoin, Roster
from peer.runtime.machine.roster_check import RosterCheck
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.machine.triage import Triage
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import FAILED_FILE, MACHINE_FILE, PEER_FILE, USE_FILE, unusable
from peer.storage.durable import sync_directory
from peer.storage.relocation import new_folder

__all__ = ["DiskPlan", "DiskScan", "MachinePlan", "make_plan", "prepare", "scan_disk"]

log = logging.getLogger("atoll.machine")


class DiskPlan(NamedTuple):
    """The plan for one path. A "member" is started, a "new" disk is enrolled, and the other states get no peer."""

    path: Path
    state: Literal["member", "new"] | ExcludedState
    peer: PeerConfig | None = None
    """The options of its peer, if it gets one."""
    member: str = ""
    """The id of the member that is or was at this path."""
    problem: str = ""
    remedy: str = ""
    record: DiskRecord | None = None
    """What to write to DIR/machine.json."""
    absent: bool = False
    """Whether the member's disk is gone: it was found at none of the paths, and no process uses this path."""
    stamp: MountStamp | None = None
    """For a path without a peer: identifies the mount on which it was scanned, so that a remount is noticed."""
    hardware: str = ""
    """Model and serial number of the disk of `member`."""
    shares: str = ""
    """The path of another member on the same disk, if both could be lost at once."""
    fault: DiskFault = {}  # noqa: RUF012

    @property
    def message(self) -> str:
        problem = with_hardware(with_path(self.path, self.problem), self.hardware)
        return f"{problem}. {self.remedy}" if self.problem else ""

    def with_older_database(self) -> DiskPlan:
        return self._replace(
            state="waiting",
            problem=DATABASE_IS_OLDER,
            remedy=older_database.remedy(self.path),
            hardware="",  # the database's disk is at fault, not this one
            fault={"older_database": True, "approval": older_database.approval(self.path)},
        )

    @property
    def warning(self) -> str:
        problem = f"{self.path} shares a disk with {self.shares}, so both can be lost at once"
        remedy = "stop Atoll, copy all of it to a new disk (`cp -a`), and mount that in its place"
        return f"{problem}; {remedy}" if self.shares else ""


class MachinePlan(NamedTuple):
    """The plans for all paths, in the order in which they were given."""

    disks: tuple[DiskPlan, ...]
    may_bootstrap: bool
    """Whether the machine may create a new cluster (DISK-3)."""
    peer: PeerConfig
    """The options that all peers share."""
    outdated: tuple[DiskPlan, ...]
    """The running or failed disks that need `prepare`. A disk whose peer is about to start is prepared in any case."""
    warnings: tuple[str, ...]
    machine: MachineConfig
    roster: Roster
    mount_warning: str = ""
    """A message if the machine seems new, but its empty directories may be the mount points of unmounted disks."""


def make_plan(
    machine: MachineConfig,
    identity: NetworkIdentity,
    scans: Mapping[Path, DiskScan | None],
    failed: Mapping[Path, DiskScan],
    running: Collection[Path] = (),
    previous: MachinePlan | None = None,
) -> MachinePlan:
    """Make the plan without reading a data disk.

    A scan is None if it timed out. For each peer that met an I/O error, `failed` has the scan from which it was started.
    The `previous` plan supplies the latest roster, which the scans of the `running` paths may be too old to have.

    While no peer is running, this raises if a path that was never used is unsuitable, or if every disk needs a
    decision by the operator. The error is StartupError if the cause may pass by itself, and otherwise Invalid.
    """
    for path, count in Counter(machine.paths).items():
        if count > 1:
            raise invalid_argument(f"{path} is given twice; give each directory once")
    all_scans = {
        path: scans.get(path) or DiskScan(damage=f"{path} does not answer") for path in machine.paths
    }
    state_copy = roster.read_state_copy(machine.state)
    state_file = machine.state / roster.NOTE_FILE if machine.state and state_copy else None
    own_rosters = [copy for copy in (previous.roster if previous else None, state_copy) if copy]
    # Find out which disks are present, then which directories are served, and then with which options.
    check = RosterCheck(all_scans, running, own_rosters)
    triage = Triage(machine, check, is_listed=identity.listed, state_file=state_file)
    triage.decide(failed)
    options = PeerOptions(machine, identity, check, triage.served, triage.replaces)
    peers = {path: options.for_peer(path) for path in triage.served}
    # The new roster must have the ports that were just chosen.
    for path in peers.keys() & check.present.keys():
        check.present[path] = msgspec.structs.replace(check.present[path], peer_port=peers[path].peer_port)
    new_roster = check.updated_roster(options.zone, options.ports, machine.rows)
    disks = tuple(
        _plan_served(peers[path], triage, check, new_roster)
        if path in peers
        else _plan_excluded(path, triage.excluded[path], check)
        for path in machine.paths
    )
    has_new_roster = previous is None or previous.roster != new_roster
    outdated = tuple(disk for disk in disks if _is_outdated(disk, check, has_new_roster))
    warnings = (*options.warnings(), *(disk.warning for disk in disks if disk.shares))
    return MachinePlan(
        disks,
        triage.may_bootstrap,
        options.common(),
        outdated,
        warnings,
        machine,
        new_roster,
        triage.mount_warning,
    )


def _plan_served(peer: PeerConfig, triage: Triage, check: RosterCheck, new_roster: Roster) -> DiskPlan:
    path = peer.data
    if entry := check.present.get(path):
        record, shares = DiskRecord(new_roster, key=entry.key), str(triage.shares.get(path, ""))
        return DiskPlan(
            path, "member", peer, entry.member, record=record, hardware=entry.hardware, shares=shares
        )
    replaced = triage.replaces.get(path)
    replaced_key, replaced_member = (replaced.key, replaced.member) if replaced else ("", "")
    record = DiskRecord(new_roster, claim=PendingJoin(peer.name, peer.peer_port, replaced_key))
    return DiskPlan(path, "new", peer, replaced_member, record=record)


def _plan_excluded(path: Path, exclusion: Exclusion, check: RosterCheck) -> DiskPlan:
    entry = check.present.get(path) or check.missing_at(path)
    remedy = f"{exclusion.remedy[:1].upper()}{exclusion.remedy[1:]}."
    absent = entry is not None and path not in check.present and not check.scans[path].in_use
    member, hardware = (entry.member, entry.hardware) if entry else ("", "")
    stamp = location.stamp if (location := check.scans[path].location) else None
    return DiskPlan(
        path,
        exclusion.state,
        None,
        member,
        exclusion.problem,
        remedy,
        absent=absent,
        stamp=stamp,
        hardware="" if "missing_rows" in exclusion.fault else hardware,  # another disk is at fault
        fault=exclusion.fault,
    )


def _is_outdated(disk: DiskPlan, check: RosterCheck, has_new_roster: bool) -> bool:
    scan = check.scans[disk.path]
    if disk.state == "failed":  # does it still need the file DIR/failed?
        return bool(scan.member) and not (scan.marked_failed or scan.damage)
    return disk.state == "member" and disk.path in check.running and (has_new_roster or scan.approved)


def prepare(disk: DiskPlan, plan: MachinePlan) -> None:
    """Bring the disk's files, and the roster in the state directory, into line with the plan. Raises StartupError."""
    path = disk.path
    try:
        if disk.state == "failed":
            _mark_failed(path, disk.stamp or location_of(path).stamp)
        if disk.record is None:
            return
        if disk.state == "new":
            # This subdirectory marks the directory as Atoll's, so the files below do not look foreign after a crash.
            _make_directories(path / "segments")
        if disk.state == "new" or exists(path / USE_FILE):
            _link_rows(disk, plan.machine.rows)
        _write_record(disk, disk.record)
        # The approval of an older database, or of a return, must stay until the peer has read it (OLDER-3, REJOIN-5).
        is_for_peer = older_database.was_asked(path) or cluster_file.has_left(path)
        for name in (FAILED_FILE,) if is_for_peer else (FAILED_FILE, USE_FILE):
            if exists(path / name):
                (path / name).unlink()
                sync_directory(path)
    except OSError as error:
        raise unusable(path, error) from error
    if disk.state == "member" and plan.machine.state is not None:
        _write_state_copy(plan.machine.state, disk.record.roster)


def _mark_failed(path: Path, stamp: MountStamp) -> None:
    """Write DIR/failed (DISK-4), but only into a member's directory: the operator may have changed disks since the scan."""
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if PEER_FILE in os.listdir(folder):
            # A sync would fail, and the mark is needed only for as long as the page cache lasts.
            with open(FAILED_FILE, "wb", opener=partial(os.open, mode=0o666, dir_fd=folder)) as file:
                file.write(msgspec.json.encode(stamp))
    finally:
        os.close(folder)


def _make_directories(path: Path) -> None:
    missing = [folder for folder in (path, *path.parents) if not exists(folder)]
    for folder in reversed(missing):
        folder.mkdir(mode=0o700, exist_ok=True)
        sync_directory(folder.parent)


def _link_rows(disk: DiskPlan, rows: Path | None) -> None:
    """Unless the disk has a database (DIR/rows), link that path to a new directory in `rows`, the value of `--rows`."""
    link = disk.path / "rows"
    if exists(link):
        return
    target, lost = None, link.resolve()  # there may be a link whose target is lost
    if rows is not None and disk.peer is not None:
        # The folder keeps its name, so that the database is found if its disk turns up again.
        target = rows / lost.name if lost.parent == rows.resolve() else new_folder(rows, disk.peer.name)
        try:
            _make_directories(target)
        except PermissionError as error:  # a new SSD belongs to root, and the data disk is not at fault
            raise StartupError(permission_message(rows, "written", create=True)) from error
    if not exists(link):  # an existing link is valid again if its folder has just been made
        link.unlink(missing_ok=True)
        if target is not None:
            link.symlink_to(target)
    sync_directory(disk.path)


def _write_record(disk: DiskPlan, record: DiskRecord) -> None:
    file = disk.path / MACHINE_FILE
    try:
        if roster.read_record(file) != record:
            roster.write(file, record)
    except OSError as error:
        if disk.state == "new":
            raise
        log.warning("cannot write %s: %s", file, error.strerror)  # a member must start on a full disk, too


def _write_state_copy(state: Path, new_roster: Roster) -> None:
    stored = roster.read_state_copy(state)
    if stored != new_roster and (stored is None or stored.serial <= new_roster.serial):
        try:
            _make_directories(state)
            roster.write(state / roster.NOTE_FILE, new_roster)
        except OSError as error:
            log.warning("cannot write %s: %s", state / roster.NOTE_FILE, error.strerror)
