"""Decides what becomes of each path of a machine (`plan`), and readies a directory for its peer (`prepare`).

DISK-1  A member is known by what its directory holds. Its name and port depend neither on its path nor on their order.
DISK-2  Nothing is written where a disk is not mounted, or where a member is missing and it is unclear why.
DISK-3  A cluster is founded only if every path was read and is empty, and nothing says that one was here.
DISK-4  After an I/O error a peer starts only on a new mount, or at the operator's word: the page cache may show what
    the disk does not hold.
DISK-5  A broken, hanging or missing disk does not keep the others from starting.
DISK-6  Of disks that went on without each other, only one side is served. The other keeps its data for the operator.
"""

from __future__ import annotations

import logging
import os
import tempfile
from collections import Counter
from collections.abc import Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec

from peer.base.system import exists
from peer.base.words import with_hardware
from peer.errors import invalid_argument
from peer.machine import roster
from peer.machine.disk_scan import DiskScan, scan_disk
from peer.machine.mounts import MountStamp, location_of
from peer.machine.network_identity import NetworkIdentity
from peer.machine.peer_options import Naming
from peer.machine.roster import PendingJoin, Record, Roster
from peer.machine.roster_check import RosterCheck
from peer.machine.settings import MachineConfig
from peer.machine.triage import ExcludedState, Exclusion, Triage, about
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import FAILED_FILE, MACHINE_FILE, PEER_FILE, USE_FILE, unusable
from peer.storage.durable import sync_directory

__all__ = ["DiskPlan", "DiskScan", "MachinePlan", "make_plan", "prepare", "scan_disk"]

log = logging.getLogger("atoll.machine")


class DiskPlan(NamedTuple):
    """What becomes of one path. "waiting" needs the operator; "left" was removed on request, or replaced."""

    path: Path
    state: Literal["member", "new"] | ExcludedState
    peer: PeerConfig | None = None
    """Only for "member" and "new"."""
    member: str = ""
    """The id of the member that is or was there."""
    problem: str = ""
    remedy: str = ""
    record: Record | None = None
    """What DIR/machine.json is to hold."""
    absent: bool = False
    """Whether `member` is at none of the paths, and no process uses this one."""
    stamp: MountStamp | None = None
    """Of the mount at which it was seen without a peer."""
    hardware: str = ""
    """Model and serial number of the disk of `member`."""
    shares: str = ""
    """The path of another member on the same disk, if both could be lost at once."""

    @property
    def message(self) -> str:
        """Path, problem and remedy in one line; "" if all is well."""
        problem = with_hardware(about(self.path, self.problem), self.hardware)
        return f"{problem}. {self.remedy}" if self.problem else ""

    @property
    def warning(self) -> str:
        """About a disk that it `shares`; otherwise ""."""
        problem = f"{self.path} shares a disk with {self.shares}, so both can be lost at once"
        remedy = "stop Atoll, copy all of it to a new disk (`cp -a`), and mount that in its place"
        return f"{problem}; {remedy}" if self.shares else ""


class MachinePlan(NamedTuple):
    """What becomes of all paths, in their order."""

    disks: tuple[DiskPlan, ...]
    may_bootstrap: bool
    peer: PeerConfig
    """The options that all peers share."""
    outdated: tuple[DiskPlan, ...]
    """The disks that need `prepare` although no peer is started there now."""
    warnings: tuple[str, ...]
    machine: MachineConfig
    roster: Roster
    doubt: str = ""
    """As `Triage.doubt`."""


def make_plan(
    machine: MachineConfig, where: NetworkIdentity, seen: Mapping[Path, DiskScan | None], failed: Mapping[Path, DiskScan],
    running: Collection[Path] = (), earlier: MachinePlan | None = None,
) -> MachinePlan:  # fmt: skip
    """Decide from the looks and the machine's note; no disk is read. None in `seen`: the look did not end.

    `failed` has what was seen before a peer met an I/O error. The looks at `running` paths may be older than the
    `earlier` plan. Unless peers are running, raises for bad input at a path that has not served before, and if every
    disk needs the operator: StartupError if the cause may pass by itself, otherwise Invalid.
    """
    for path, count in Counter(machine.paths).items():
        if count > 1:
            raise invalid_argument(f"{path} is given twice; give each directory once")
    looks = {path: seen.get(path) or DiskScan(damage=f"{path} does not answer") for path in machine.paths}
    note = roster.read_note(machine.state)
    roll = RosterCheck(looks, running, [one for one in (earlier and earlier.roster, note) if one])
    triage = Triage(
        machine, roll, where.listed, machine.state / roster.NOTE_FILE if machine.state and note else None
    )
    triage.decide(failed)
    naming = Naming(machine, where, roll, triage.served, triage.replaces)
    peers = {path: naming.peer(path) for path in triage.served}
    for path in peers.keys() & roll.present.keys():
        roll.present[path] = msgspec.structs.replace(roll.present[path], peer_port=peers[path].peer_port)
    now = roll.after(naming.zone, naming.ports, machine.rows)

    def disk(path: Path) -> DiskPlan:
        if path in triage.idle:
            return _idle(path, triage.idle[path], roll)
        peer, dead = peers[path], triage.replaces.get(path)
        if path in roll.present:
            entry, shares = roll.present[path], str(triage.shares.get(path, ""))
            record = Record(now, key=entry.key)
            return DiskPlan(
                path, "member", peer, entry.member, record=record, hardware=entry.hardware, shares=shares
            )
        claim = PendingJoin(peer.name, peer.peer_port, dead.key if dead else "")
        return DiskPlan(path, "new", peer, dead.member if dead else "", record=Record(now, claim=claim))

    def is_outdated(one: DiskPlan) -> bool:
        found = looks[one.path]
        if one.state == "failed":
            return bool(found.member) and not (found.marked_failed or found.damage)
        behind = earlier is None or earlier.roster != now or found.approved
        return one.path in running and one.state == "member" and behind

    disks = tuple(map(disk, machine.paths))
    outdated = tuple(filter(is_outdated, disks))
    warnings = (*naming.warnings(), *(one.warning for one in disks if one.shares))
    return MachinePlan(
        disks, triage.may_bootstrap, naming.common(), outdated, warnings, machine, now, triage.doubt
    )


def _idle(path: Path, idle: Exclusion, roll: RosterCheck) -> DiskPlan:
    entry = roll.present.get(path) or roll.missing_at(path)
    remedy = f"{idle.remedy[:1].upper()}{idle.remedy[1:]}."
    absent = entry is not None and path not in roll.present and not roll.seen[path].in_use
    member, hardware = (entry.member, entry.hardware) if entry else ("", "")
    stamp = place.stamp if (place := roll.seen[path].location) else None
    return DiskPlan(
        path, idle.state, None, member, idle.problem, remedy, absent=absent, stamp=stamp, hardware=hardware
    )


def prepare(disk: DiskPlan, plan: MachinePlan) -> None:
    """Write what the plan says to a disk and to the note, as far as they differ. Raises StartupError."""
    path = disk.path
    try:
        if disk.state == "failed":
            _mark(path, disk.stamp or location_of(path).stamp)
        if disk.record is None:
            return
        if disk.state == "new":
            _create(path / "segments")  # first, so that what a crash leaves does not count as foreign files
        if disk.state == "new" or exists(path / USE_FILE):
            _link_rows(disk, plan.machine.rows)
        _keep_record(disk, disk.record)
        for name in (FAILED_FILE, USE_FILE):
            if exists(path / name):
                (path / name).unlink()
                sync_directory(path)
    except OSError as error:
        raise unusable(path, error) from error
    if disk.state == "member" and plan.machine.state is not None:
        _keep_note(plan.machine.state, disk.record.roster)


def _mark(path: Path, stamp: MountStamp) -> None:
    """Only a member's directory is marked: the operator may have changed the disk since the look."""
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        if PEER_FILE in os.listdir(folder):
            # Without a sync, which would fail: the mark is needed only as long as the page cache lasts.
            with open(FAILED_FILE, "wb", opener=partial(os.open, mode=0o666, dir_fd=folder)) as file:
                file.write(msgspec.json.encode(stamp))
    finally:
        os.close(folder)


def _create(path: Path) -> None:
    missing = [one for one in (path, *path.parents) if not exists(one)]
    for one in reversed(missing):
        one.mkdir(mode=0o700, exist_ok=True)
        sync_directory(one.parent)


def _link_rows(disk: DiskPlan, rows: Path | None) -> None:
    """Make DIR/rows a link to a new directory in `rows`, unless there are rows. A replacement has the name of the dead
    disk, and must not get its database."""
    link = disk.path / "rows"
    if exists(link):
        return
    link.unlink(missing_ok=True)
    if rows is not None and disk.peer is not None:
        _create(rows)
        target = tempfile.mkdtemp(prefix=f"{disk.peer.name.replace(os.sep, '-')}.", dir=rows)
        sync_directory(rows)
        link.symlink_to(target)
    sync_directory(disk.path)


def _keep_record(disk: DiskPlan, record: Record) -> None:
    file = disk.path / MACHINE_FILE
    try:
        if roster.read_record(file) != record:
            roster.write(file, record)
    except OSError as error:
        if disk.state == "new":
            raise
        log.warning("cannot write %s: %s", file, error.strerror)  # a member must start on a full disk, too


def _keep_note(state: Path, now: Roster) -> None:
    before = roster.read_note(state)
    if before != now and (before is None or before.serial <= now.serial):
        try:
            _create(state)
            roster.write(state / roster.NOTE_FILE, now)
        except OSError as error:
            log.warning("cannot write %s: %s", state / roster.NOTE_FILE, error.strerror)
