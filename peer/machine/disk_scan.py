"""Reads what one path of a machine holds. A disk may hang, so each look runs in a process of its own."""

from __future__ import annotations

import errno
import hashlib
import json
import os
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import msgspec

from peer.base.system import exists, is_dir
from peer.errors import StartupError
from peer.machine.mounts import Location, MountStamp, has_own_file_system, location_of
from peer.machine.roster import PendingJoin, Record, read_record
from peer.machine.settings import MachineConfig
from peer.runtime.advertise import OWN, OWN_VPN
from peer.runtime.cluster_file import Known, known_cluster
from peer.runtime.identity_files import BOTH_KEYS
from peer.runtime.settings import damaged_message, remembered
from peer.storage import datadir
from peer.storage.datadir import DataDir, read_cluster_keys, read_json

_UNKNOWN = Known("", ())
_DISK_ERRNOS = (errno.EIO, errno.ENXIO, errno.ENODEV, errno.EUCLEAN, errno.EBADMSG)


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskScan:
    """What a look has found at a path."""

    location: Location | None = None
    """None if even that could not be read."""
    exists: bool = True
    refusal: str = ""
    """Why the operator cannot have meant this directory, with the remedy."""
    damage: str = ""
    """Why it cannot be used, if the cause may lie in the disk."""
    in_use: str = ""
    record: Record | None = None
    approved: bool = False
    """The operator has created DIR/use-this-disk."""

    member: str = ""
    options: Mapping[str, Any] = field(default_factory=dict)
    own_address: str = ""
    """The last advertised address that the machine really had."""
    own_vpn: str = ""
    """The interface of that address, if it is a VPN's."""
    known: Known = _UNKNOWN
    key_digests: frozenset[bytes] = frozenset()
    marked_failed: bool = False
    """DIR/failed says that its peer has met an I/O error since the disk was mounted."""
    lost_rows: str = ""
    """The target of the link DIR/rows, if that is missing."""

    has_own_file_system: bool = False
    """Its file system holds nothing else. Not looked at for a member."""
    rows: Location | None = None
    """Where its rows lie, or would lie, if not in the directory."""
    mirrored_rows: bool = False
    """The operator has created `mirrored` in the directory of `--rows`. Not looked at for a member."""

    @property
    def known_location(self) -> Location:
        """The place of a directory that could be read."""
        assert self.location is not None
        return self.location

    @property
    def key(self) -> str:
        """The member's key in the roster."""
        return (self.record.key if self.record and self.member else "") or self.member

    @property
    def claim(self) -> PendingJoin | None:
        return self.record.claim if self.record else None

    @property
    def name(self) -> str:
        """The member's name in the ring."""
        return str(self.options.get("name") or f"peer-{self.member[:6]}")

    @property
    def zone(self) -> str:
        """The member's zone in the ring, which `atoll node set` may have changed; "" if it is not known."""
        return self.known.zone or str(self.options.get("zone", ""))


def scan_disk(path: Path, machine: MachineConfig) -> DiskScan:
    """Changes nothing and raises nothing: what goes wrong is in the result."""
    seen = DiskScan()
    try:
        seen = DiskScan(location=location_of(path), exists=exists(path))
        there = next(one for one in (path, *path.parents) if exists(one))
        if not is_dir(there):
            return replace(
                seen, refusal=f"{there} is a file; give a directory, such as the mount point of a disk"
            )
        if not (os.access(there, os.W_OK | os.X_OK) or _is_read_only(there)):
            seen = replace(seen, refusal=_foreign_owner(path, "written", create=not seen.exists))
        if seen.exists:
            os.listdir(path)  # so that a lack of rights is not taken for damage
            record = read_record(path / datadir.MACHINE_FILE)
            seen = replace(seen, record=record, approved=exists(path / datadir.USE_FILE), in_use=_user(path))
        if seen.exists and exists(path / datadir.PEER_FILE):
            seen = _with_member(seen, path)
            if not seen.in_use and _refuses_writes(path / datadir.PEER_FILE):
                return replace(seen, refusal="", damage=f"{path} is read-only")
            return replace(seen, refusal=_other_key(seen, path, machine) or _unfit(seen, path))
        return _with_room(seen, path, machine)
    except PermissionError:
        return replace(seen, refusal=_foreign_owner(path, "read", create=not seen.exists))
    except OSError as error:
        return replace(seen, damage=f"{path} cannot be read: {error.strerror or error}")
    except StartupError as error:
        return replace(seen, damage=str(error))


def _foreign_owner(path: Path, done: str, *, create: bool) -> str:
    """A file system that was just made belongs to root."""
    command = f"{'install -d -o' if create else 'chown -R'} {os.getuid()} {shlex.quote(str(path))}"
    remedy = f"run Atoll as its owner, or have root give it to this one: `{command}`"
    return f"{path} cannot be {done} by this user: Permission denied; {remedy}"


def _is_read_only(path: Path) -> bool:
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def _refuses_writes(file: Path) -> bool:
    """After an error, newer kernels refuse writes to an ext4 that they still list as writable."""
    try:
        os.close(os.open(file, os.O_WRONLY))
    except OSError as error:
        return error.errno in (errno.EROFS, errno.EPERM)
    return False


def _user(path: Path) -> str:
    """The message about a peer that runs there; "" if none does."""
    try:
        if exists(path / datadir.PID_FILE):  # otherwise the trial of the lock could disturb a start
            DataDir.refuse_used(path)
    except StartupError as error:
        return str(error)
    return ""


def _with_member(seen: DiskScan, path: Path) -> DiskScan:
    (path / datadir.PEER_FILE).open("rb").close()
    options, stored = remembered(path), read_json(path / datadir.PEER_FILE) or {}
    member = stored.get("id")
    if not isinstance(member, str) or not member:
        raise StartupError(damaged_message(path / datadir.PEER_FILE))
    try:
        known = known_cluster(path)
    except StartupError:  # the peer writes it anew
        known = _UNKNOWN
    rows = path / "rows"
    return replace(
        seen, member=member, options=options, known=replace(known, book=None), own_address=stored.get(OWN, ""),
        own_vpn=stored.get(OWN_VPN, ""),
        key_digests=_digests(path / datadir.KEY_FILE), marked_failed=_is_marked(seen, path),
        lost_rows=os.readlink(rows) if rows.is_symlink() and not exists(rows) else "",
        rows=location_of(rows) if rows.is_symlink() else None,
    )  # fmt: skip


def _digests(key_file: Path) -> frozenset[bytes]:
    return frozenset(hashlib.sha256(key).digest() for key in read_cluster_keys(key_file))


def _other_key(seen: DiskScan, path: Path, machine: MachineConfig) -> str:
    file = machine.given.get("cluster_key_file")
    try:
        given = _digests(file) if file else frozenset()
    except StartupError as error:
        return str(error)
    if given and seen.key_digests and given.isdisjoint(seen.key_digests):
        remedy = f"leave it out, or give its cluster's key. {BOTH_KEYS}"
        return f"{path} belongs to another cluster than the key in {file}; {remedy}"
    return ""


def _is_marked(seen: DiskScan, path: Path) -> bool:
    try:
        return not seen.known_location.stamp.is_remount_of(
            msgspec.json.decode((path / datadir.FAILED_FILE).read_bytes(), type=MountStamp)
        )
    except FileNotFoundError:
        return False
    except (msgspec.DecodeError, UnicodeDecodeError):  # the failing disk took only the name
        return True


def _with_room(seen: DiskScan, path: Path, machine: MachineConfig) -> DiskScan:
    """`seen`, with what matters about a directory that holds no member."""
    seen = replace(
        seen,
        has_own_file_system=has_own_file_system(seen.known_location),
        rows=location_of(machine.rows) if machine.rows else None,
    )
    if not seen.exists and path.is_symlink():
        return replace(
            seen,
            refusal=f"{path} is a link to {seen.known_location.real}, which does not exist; mount or create it",
        )
    if seen.exists and exists(path / datadir.CLUSTER_FILE) and not seen.claim:
        remedy = _without_peer_file(path, seen.record)
        return replace(seen, damage=f"a peer has run in {path}, but {datadir.PEER_FILE} is missing; {remedy}")
    if machine.rows is not None and not is_dir(machine.rows) and (machine.join or exists(machine.rows)):
        return replace(seen, refusal=f"--rows {machine.rows} is no directory; mount its disk, or create it")
    mirrored = machine.rows is not None and exists(machine.rows / datadir.MIRRORED_FILE)
    return replace(seen, mirrored_rows=mirrored, refusal=_unfit(seen, path))


def _without_peer_file(path: Path, record: Record | None) -> str:
    """A directory that `atoll serve` has used still has the member's id, name and port in its record."""
    entry = next((one for one in record.roster.disks if one.key == record.key), None) if record else None
    if entry is None:
        return f"start it once with `atoll peer --data {path}` and the options of its first start"
    content = json.dumps({"id": entry.member, "name": entry.name, "peer_port": entry.peer_port})
    command = f"echo {shlex.quote(content)} > {shlex.quote(str(path / datadir.PEER_FILE))}"
    return f"see that Atoll has the options of its first start, and write the file anew: `{command}`"


def _unfit(seen: DiskScan, path: Path) -> str:
    """Why a peer would refuse the directory. Raises StartupError if the disk is the cause."""
    if seen.refusal:
        return seen.refusal
    try:
        DataDir.examine(path)
    except StartupError as error:
        broken = isinstance(error.__cause__, OSError) and error.__cause__.errno in _DISK_ERRNOS
        if broken or (seen.member and _is_read_only(path)):
            raise
        return str(error)
    return ""
