"""Compares the scans with the roster, to find which disks are present, and computes the next roster. Does no I/O."""

from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec.structs import replace

from peer.runtime.machine import roster
from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.mounts import Location
from peer.runtime.machine.network_identity import FIRST_PEER_PORT
from peer.runtime.machine.roster import Roster, RosterEntry

MIN_SIZE_RATIO = 0.9
"""A size counts as equal to another if it is at least this fraction of it."""


class RosterCheck:
    """Use it in three steps: create it, call `record_present`, and get the `updated_roster`."""

    def __init__(
        self, scans: Mapping[Path, DiskScan], running: Collection[Path], own_copies: Collection[Roster]
    ) -> None:
        """`running` are the paths that have a peer process.

        `own_copies` are rosters that surely belong to this machine: from its state directory, or from memory.
        """
        self.running = running
        machine_id, self.is_machine_certain = _identify_machine(scans, own_copies)
        copies = (*own_copies, *(scan.record.roster for scan in scans.values() if scan.record))
        self.previous = roster.merge(copy for copy in copies if copy.machine == machine_id)
        """The roster as it was before this check."""
        self.scans = dict(sorted(scans.items(), key=lambda item: self._priority(*item)))
        """In order of priority: if two paths conflict, the earlier one is served."""
        self.present: dict[Path, RosterEntry] = {}
        self.absent: dict[str, RosterEntry] = {}  # by key

    def previous_entry(self, scan: DiskScan) -> RosterEntry | None:
        return next(
            (entry for entry in self.previous.disks if entry.key == scan.key or entry.member == scan.member),
            None,
        )

    def _priority(self, path: Path, scan: DiskScan) -> tuple[object, ...]:
        """Return a sort key. False sorts before True, and each comment names the paths that come first."""
        entry = self.previous_entry(scan)
        serial = scan.record.roster.serial if scan.record and entry else 0
        return (
            path not in self.running,  # those with a running peer
            not scan.member,  # members
            entry is None or entry.retired,  # disks that the roster expects
            -serial,  # disks with a newer roster
            scan.options.get("peer_port", 0),  # the port and the id only make the order stable
            scan.member,
            entry is None or entry.path != str(path),  # of two copies of a disk, the one at the usual path
            path,
        )

    def record_present(self, paths: Collection[Path]) -> None:
        """Put the members at `paths` into `present`, and the other disks of the roster into `absent`.

        The caller leaves out the paths that it has refused, such as the disks of another cluster.
        """
        members = {path: scan for path, scan in self.scans.items() if scan.member and path in paths}
        # A disk that has just joined still has a note of the disk that it replaces.
        replaced_keys = {scan.pending_join.replaces for scan in members.values() if scan.pending_join}
        former_path_of = {}
        for path, scan in members.items():
            entry, is_running = self.previous_entry(scan), path in self.running
            former_path_of[str(path)] = entry.path if entry else ""
            updated = _updated_entry(path, scan, entry, is_running)
            is_retired = updated.key in replaced_keys or self._is_retired(scan, entry)
            self.present[path] = replace(updated, retired=is_retired and not is_running)
        present_keys = {entry.key for entry in self.present.values()}
        for entry in self.previous.disks:
            if entry.key not in present_keys:
                is_retired = entry.retired or entry.key in replaced_keys
                expected_path = _expected_path(entry, former_path_of)
                self.absent[entry.key] = replace(entry, path=expected_path, retired=is_retired)

    def has_successor(self, scan: DiskScan) -> bool:
        """Whether this disk is retired and another one has its name, so that it cannot return."""
        entry = self.previous_entry(scan)
        is_name_taken = any(other.name == scan.name and not other.retired for other in self.previous.disks)
        return entry is not None and entry.retired and is_name_taken

    def _is_retired(self, scan: DiskScan, entry: RosterEntry | None) -> bool:
        """Whether a disk that is present counts as retired. `entry` is its entry in the previous roster."""
        if self.has_successor(scan):
            return True
        if scan.known.left:  # the disk itself says that it was removed; the operator may approve its return
            return not scan.approved
        # It stays retired unless it has a new id, which means that the operator has joined it again, with `atoll peer`.
        return entry is not None and entry.retired and entry.member == scan.member

    @property
    def active(self) -> list[RosterEntry]:
        """The disks, present or absent, that are not retired."""
        return [entry for entry in (*self.present.values(), *self.absent.values()) if not entry.retired]

    def missing_at(self, path: Path) -> RosterEntry | None:
        return next(
            (entry for entry in self.absent.values() if entry.path == str(path) and not entry.retired), None
        )

    def was_used(self, path: Path) -> bool:
        return any(entry.path == str(path) for entry in self.previous.disks)

    def missing_mount(self, path: Path, location: Location | None) -> str:
        """Return the mount point that the roster or /etc/fstab expects for the path, if nothing is mounted there."""
        if location is None:
            return ""
        for point in (self.previous.mounts.get(str(path)), location.listed_mount):
            # The path is below that mount point, but on a file system that is mounted further up, such as "/".
            if point and location.real.is_relative_to(point) and location.mount in Path(point).parents:
                return str(Path(point))
        return ""

    def updated_roster(self, zone: str, ports: tuple[int, int, int], rows: Path | None) -> Roster:
        """Return the next roster. Its serial rises only if something has changed.

        `ports` are the S3, API and first peer port. The roster remembers the mount point of `rows` like those of the data
        directories.
        """
        previous = self.previous
        if not self.present:
            return previous
        absent = list(self.absent.values())[-roster.MAX_ABSENT :]
        entries = {entry.key: entry for entry in (*absent, *self.present.values())}
        # Known disks keep their order, and new ones follow.
        ordered_keys = dict.fromkeys((*(entry.key for entry in previous.disks), *sorted(entries)))
        disks = tuple(entries[key] for key in ordered_keys if key in entries)
        mounts = dict(previous.mounts)
        for path in self.present:
            scan = self.scans[path]
            mounts[str(path)] = str(scan.known_location.mount)
            if rows and scan.rows and not scan.lost_rows:  # its database is there, so that disk is mounted
                mounts[str(rows)] = str(scan.rows.mount)
        relevant_paths = {*(entry.path for entry in disks), *map(str, (*self.scans, rows))}
        cluster_ids = (self.scans[path].known.cluster_id for path in self.present)
        updated = Roster(
            machine=previous.machine or min(entries),  # a new machine uses the key of a disk as its id
            cluster=previous.cluster or next(filter(None, cluster_ids), ""),
            serial=previous.serial,
            zone=zone,
            ports=ports,
            disks=disks,
            mounts={path: mount for path, mount in mounts.items() if path in relevant_paths},
        )
        return updated if updated == previous else replace(updated, serial=previous.serial + 1)


def _identify_machine(scans: Mapping[Path, DiskScan], own_copies: Collection[Roster]) -> tuple[str, bool]:
    """Return this machine's id, and whether that is certain.

    A disk that was moved here carries the roster of its former machine. So without `own_copies`, the disks vote. A tie goes
    to a roster that lists the path at which it was read. The result is certain if most members have voted for it.
    """
    if machine_id := next((copy.machine for copy in own_copies if copy.machine), ""):
        return machine_id, True
    copies = [
        (path, scan.record.roster)
        for path, scan in scans.items()
        if scan.record and scan.record.roster.machine
    ]
    votes = Counter(copy.machine for _, copy in copies)
    at_listed_path = {
        copy.machine for path, copy in copies if any(entry.path == str(path) for entry in copy.disks)
    }
    machine_id = max(
        votes, key=lambda machine: (votes[machine], machine in at_listed_path, machine), default=""
    )
    return machine_id, 2 * votes[machine_id] > sum(bool(scan.member) for scan in scans.values())


def _expected_path(absent: RosterEntry, former_path_of: Mapping[str, str]) -> str:
    """Return the path at which an absent disk should turn up, or "" if there is none.

    `former_path_of` maps the path of each present disk to the path that it had before ("" for a new disk). If B has moved
    to the path of the absent A, then A is expected at B's former path. If C has taken that one, at C's, and so on.
    """
    path, unvisited = absent.path, dict(former_path_of)
    while path in unvisited and not absent.retired:
        path = unvisited.pop(path)
    is_occupied = path in former_path_of
    return "" if is_occupied else path


def _updated_entry(path: Path, scan: DiskScan, previous: RosterEntry | None, is_running: bool) -> RosterEntry:
    port, size = int(scan.options.get("peer_port", FIRST_PEER_PORT)), scan.known_location.total_bytes
    if previous is not None:
        port = previous.peer_port if is_running else port  # the scan may be older than the peer's start
        if MIN_SIZE_RATIO * previous.total_bytes <= size <= previous.total_bytes / MIN_SIZE_RATIO:
            size = previous.total_bytes  # the size of a ZFS dataset changes all the time
    key, hardware = (previous.key, previous.hardware) if previous else (scan.key, "")
    return RosterEntry(
        key, scan.member, scan.name, port, size, str(path), hardware=scan.known_location.hardware or hardware
    )
