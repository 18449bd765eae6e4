"""Reads what one data directory holds: a member of a cluster, nothing yet, or something unusable.

`atoll serve` and `atoll setup` plan from these scans. A disk may hang, so the supervisor runs each scan in its own process.
"""

import errno
import json
import os
import shlex
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from atoll.errors import StartupError
from peer.base.system import exists, is_dir
from peer.runtime.advertise import OWN, OWN_VPN
from peer.runtime.cluster_file import Known, known_cluster
from peer.runtime.identity_files import BOTH_KEYS
from peer.runtime.local_keys import keys_of, secret_options
from peer.runtime.machine.mounts import Location, MountStamp, has_own_file_system, location_of
from peer.runtime.machine.roster import DiskRecord, PendingJoin, read_record
from peer.runtime.machine.settings import MachineConfig
from peer.runtime.settings import damaged_message, merged, remembered
from peer.services.clusterkey.sealed import Locked, fingerprints
from peer.storage import datadir
from peer.storage.datadir import DataDir, read_cluster_keys, read_json
from peer.storage.relocation import DATABASE

SCAN_TIMEOUT_S = 30.0
"""A disk that is asleep needs ten seconds to spin up."""
_NO_CLUSTER = Known("", ())
_DISK_ERRNOS = (errno.EIO, errno.ENXIO, errno.ENODEV, errno.EUCLEAN, errno.EBADMSG)


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskScan:
    """What a scan has found at a path. `refusal`, `damage` and `in_use` are messages for the operator, or ""."""

    location: Location | None = None
    """None if not even the mount could be read."""
    exists: bool = True
    refusal: str = ""
    """Why the directory is unsuitable, if the cause is in the configuration: wrong permissions, for example."""
    damage: str = ""
    """Why the directory cannot be used, if the cause may be in the disk."""
    is_read_only: bool = False
    """The `damage` is that a member's disk refuses writes. It can still be copied."""
    in_use: str = ""
    record: DiskRecord | None = None
    approved: bool = False

    # Only for the directory of a member:
    member: str = ""
    """The member's id."""
    options: Mapping[str, Any] = field(default_factory=dict)
    """The options that DIR/peer.json remembers."""
    own_address: str = ""
    """The last advertised address that was on one of the machine's interfaces, unlike that of a NAT."""
    own_vpn: str = ""
    """The interface of that address, if it is a VPN's."""
    known: Known = _NO_CLUSTER
    """What the member last knew about its cluster (DIR/cluster.json)."""
    key_digests: frozenset[bytes] = frozenset()
    """The fingerprints of its cluster keys."""
    locked: str = ""
    """Why its sealed cluster key does not open."""
    marked_failed: bool = False
    """DIR/failed says that its peer has met an I/O error since the disk was mounted."""
    lost_rows: str = ""
    """The target of the link DIR/rows, if that target is missing."""
    new_rows: Location | None = None
    """Where a new database would be made, if it has none."""

    has_own_file_system: bool = False
    """The file system holds nothing else. Not checked for a member."""
    rows: Location | None = None
    """Where its database is or would be, if that is outside the directory."""
    rows_were_used: bool = False
    """`--rows` holds a database. Not checked for a member."""
    mirrored_rows: bool = False
    """The operator has declared that `--rows` is on mirrored disks, so peers may share it. Not checked for a member."""

    @property
    def known_location(self) -> Location:
        """`location`, for callers that know that it could be read."""
        assert self.location is not None
        return self.location

    @property
    def key(self) -> str:
        """The disk's identifier in the roster: its first member id, which stays when it rejoins under a new one."""
        if self.member and self.record and self.record.key:
            return self.record.key
        return self.member

    @property
    def pending_join(self) -> PendingJoin | None:
        """The name and port with which this disk has begun to join the cluster."""
        return self.record.claim if self.record else None

    @property
    def name(self) -> str:
        return str(self.options.get("name") or f"peer-{self.member[:6]}")

    @property
    def zone(self) -> str:
        """The member's zone in the ring, which `atoll node set` may have changed; "" if it is unknown."""
        return self.known.zone or str(self.options.get("zone", ""))


def scan_disk(path: Path, machine: MachineConfig, *, unseal: bool = True) -> DiskScan:
    """Changes nothing and raises nothing. Errors are in the result, with whatever was read before them. Without `unseal`,
    it needs no master key, and the result lacks the sealed options."""
    scan = DiskScan()
    try:
        scan = DiskScan(location=location_of(path), exists=exists(path))
        nearest = next(folder for folder in (path, *path.parents) if exists(folder))
        if not is_dir(nearest):
            return replace(
                scan, refusal=f"{nearest} is a file; give a directory, such as the mount point of a disk"
            )
        # A read-only file system is no matter of permissions, and is reported below.
        if not (os.access(nearest, os.W_OK | os.X_OK) or _is_read_only(nearest)):
            scan = replace(scan, refusal=permission_message(path, "written", create=not scan.exists))
        if scan.exists:
            os.listdir(path)  # raises PermissionError now, so that it is not mistaken for damage later
            record = read_record(path / datadir.MACHINE_FILE)
            scan = replace(
                scan, record=record, approved=exists(path / datadir.USE_FILE), in_use=_in_use_message(path)
            )
        if scan.exists and exists(path / datadir.PEER_FILE):
            scan = _scan_member(scan, path, machine)
            if unseal:
                scan = _unsealed(scan, path, machine)
            if not scan.in_use and _refuses_writes(path / datadir.PEER_FILE):
                return replace(scan, refusal="", damage=f"{path} is read-only", is_read_only=True)
            return replace(scan, refusal=_key_mismatch(scan, path, machine) or _peer_refusal(scan, path))
        return _scan_non_member(scan, path, machine)
    except PermissionError:
        return replace(scan, refusal=permission_message(path, "read", create=not scan.exists))
    except OSError as error:
        return replace(scan, damage=f"{path} cannot be read: {error.strerror or error}")
    except StartupError as error:
        return replace(scan, damage=str(error))


def scan_disks(machine: MachineConfig) -> dict[Path, DiskScan]:
    """Scan all directories in parallel. A failing disk can block forever, so after a deadline it is reported as
    damaged. Sealed files stay closed."""
    disks = {path: DiskScan(damage=f"{path} does not answer") for path in machine.paths}

    def scan_one(path: Path) -> None:
        disks[path] = scan_disk(path, machine, unseal=False)

    threads = [threading.Thread(target=scan_one, args=(path,), daemon=True) for path in disks]
    for thread in threads:
        thread.start()
    deadline_s = time.monotonic() + SCAN_TIMEOUT_S
    for thread in threads:
        thread.join(max(0, deadline_s - time.monotonic()))
    return dict(disks)


def permission_message(path: Path, participle: str, *, create: bool) -> str:
    """Say how to get access. Operators often need this, because a new file system belongs to root."""
    command = f"{'install -d -o' if create else 'chown -R'} {os.getuid()} {shlex.quote(str(path))}"
    remedy = f"run Atoll as its owner, or have root give it to this one: `{command}`"
    return f"{path} cannot be {participle} by this user: Permission denied; {remedy}"


def _is_read_only(path: Path) -> bool:
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def _refuses_writes(file: Path) -> bool:
    """After an error, newer kernels refuse writes to an ext4 that they still list as writable."""
    try:
        os.close(os.open(file, os.O_WRONLY))
    except OSError as error:
        return error.errno in (errno.EROFS, errno.EPERM)
    return False


def _in_use_message(path: Path) -> str:
    try:
        # Without a pid file, testing the lock could disturb a peer that is starting.
        if exists(path / datadir.PID_FILE):
            DataDir.refuse_used(path)
    except StartupError as error:
        return str(error)
    return ""


def _scan_member(scan: DiskScan, path: Path, machine: MachineConfig) -> DiskScan:
    (path / datadir.PEER_FILE).open("rb").close()  # raises the plain OSError if the file is unreadable
    options, stored = remembered(path), read_json(path / datadir.PEER_FILE) or {}
    member = stored.get("id")
    if not isinstance(member, str) or not member:
        raise StartupError(damaged_message(path / datadir.PEER_FILE))
    try:
        known = known_cluster(path)
    except StartupError:  # the peer will rewrite the file
        known = _NO_CLUSTER
    rows = path / "rows"
    new_rows = rows if exists(rows) else machine.rows
    return replace(
        scan,
        member=member,
        options=options,
        known=replace(known, book=None),  # planning does not need the addresses of the other peers
        own_address=stored.get(OWN, ""),
        own_vpn=stored.get(OWN_VPN, ""),
        key_digests=_key_digests(path / datadir.KEY_FILE),
        marked_failed=_is_marked_failed(scan, path),
        lost_rows=os.readlink(rows) if rows.is_symlink() and not exists(rows) else "",
        rows=location_of(rows) if rows.is_symlink() else None,
        new_rows=location_of(new_rows) if new_rows and not exists(rows / DATABASE) else None,
    )


def _unsealed(scan: DiskScan, path: Path, machine: MachineConfig) -> DiskScan:
    given = {"cluster_key_file": None} | merged(machine.given, scan.options)  # as its peer will have them
    try:
        return replace(scan, options={**scan.options, **secret_options(path, keys_of(path, given))})
    except Locked as error:
        return replace(scan, locked=str(error))


def _key_digests(key_file: Path) -> frozenset[bytes]:
    return frozenset(fingerprints(read_cluster_keys(key_file)))


def _key_mismatch(scan: DiskScan, path: Path, machine: MachineConfig) -> str:
    file = machine.given.get("cluster_key_file")
    try:
        given_digests = _key_digests(file) if file else frozenset()
    except StartupError as error:
        return str(error)
    if given_digests and scan.key_digests and given_digests.isdisjoint(scan.key_digests):
        remedy = f"leave it out, or give its cluster's key. {BOTH_KEYS}"
        return f"{path} belongs to another cluster than the key in {file}; {remedy}"
    return ""


def _is_marked_failed(scan: DiskScan, path: Path) -> bool:
    """DIR/failed identifies the mount on which the error happened. It no longer counts once the disk is mounted again."""
    try:
        return not scan.known_location.stamp.is_remount_of(
            msgspec.json.decode((path / datadir.FAILED_FILE).read_bytes(), type=MountStamp)
        )
    except FileNotFoundError:
        return False
    except msgspec.DecodeError, UnicodeDecodeError:
        return True  # the failing disk stored the file's name, but not its content


def _scan_non_member(scan: DiskScan, path: Path, machine: MachineConfig) -> DiskScan:
    scan = replace(
        scan,
        has_own_file_system=has_own_file_system(scan.known_location),
        rows=location_of(machine.rows) if machine.rows else None,
        rows_were_used=machine.rows is not None and any(machine.rows.glob(f"*/{DATABASE}")),
    )
    if not scan.exists and path.is_symlink():
        return replace(
            scan,
            refusal=f"{path} is a link to {scan.known_location.real}, which does not exist; mount or create it",
        )
    if scan.exists and exists(path / datadir.CLUSTER_FILE) and not scan.pending_join:
        remedy = _remedy_for_lost_peer_file(path, scan.record)
        remedy = f"if this is an unfinished copy, mount the original. Otherwise {remedy}"
        return replace(scan, damage=f"a peer has run in {path}, but {datadir.PEER_FILE} is missing; {remedy}")
    # A missing `--rows` is created later, but not with `--join`, where it more likely means that a disk is not mounted.
    if machine.rows is not None and not is_dir(machine.rows) and (machine.join or exists(machine.rows)):
        return replace(scan, refusal=f"--rows {machine.rows} is no directory; mount its disk, or create it")
    is_mirrored = machine.rows is not None and exists(machine.rows / datadir.MIRRORED_FILE)
    return replace(scan, mirrored_rows=is_mirrored, refusal=_peer_refusal(scan, path))


def _remedy_for_lost_peer_file(path: Path, record: DiskRecord | None) -> str:
    """If `atoll serve` has used the directory, its record still has the member's id, name and port."""
    entry = next((disk for disk in record.roster.disks if disk.key == record.key), None) if record else None
    if entry is None:
        return f"start it once with `atoll peer --data {path}` and the options of its first start"
    content = json.dumps({"id": entry.member, "name": entry.name, "peer_port": entry.peer_port})
    command = f"echo {shlex.quote(content)} > {shlex.quote(str(path / datadir.PEER_FILE))}"
    return f"see that Atoll has the options of its first start, and write the file anew: `{command}`"


def _peer_refusal(scan: DiskScan, path: Path) -> str:
    """Return why a peer would refuse the directory, or "". Raises StartupError instead if the disk is the cause."""
    if scan.refusal:
        return scan.refusal
    try:
        DataDir.examine(path)
    except StartupError as error:
        is_disk_error = isinstance(error.__cause__, OSError) and error.__cause__.errno in _DISK_ERRNOS
        if is_disk_error or (scan.member and _is_read_only(path)):
            raise
        return str(error)
    return ""
