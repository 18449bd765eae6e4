"""Finds directories of a machine that are on the same physical disk, which could then hold two copies of the same data.

A machine is one zone. With at least as many zones as replicas it holds at most one copy of an object, so its directories may
share a disk. With an erasure code it may still hold several fragments of one object. `--trial` accepts both risks.
"""

from collections.abc import Collection, Mapping
from pathlib import Path

from peer.runtime.machine import exclusions
from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.exclusions import Exclusion
from peer.runtime.machine.mounts import Location
from peer.runtime.machine.settings import MachineConfig
from ring.wishes import OFF


class DiskSharing:
    """Tracks which directory uses which disk. It starts with the `members`, and new directories are added one by one."""

    def __init__(self, machine: MachineConfig, members: Mapping[Path, DiskScan], *, is_listed: bool) -> None:
        """`is_listed` says whether the list of machines in `--join` includes this one."""
        self._members, self._rows = members, machine.rows
        # Use both the command line (`machine.given`) and the ring as each member last saw it (`scan.known`).
        rings = [scan.known for scan in members.values()]
        self._replicas = max([machine.given.get("replicas", 3), *(ring.replicas for ring in rings)])
        machine_count = len(set(machine.join)) + (0 if is_listed else 1)
        zones = max([machine_count, *(ring.zones for ring in rings)])
        codes = [ring.code for ring in rings] or [machine.code]  # `--code` is only for a new cluster
        self._must_separate_fragments = not machine.trial and any(code not in ("", OFF) for code in codes)
        self._must_separate_copies = not machine.trial and zones < self._replicas
        self._data_on: dict[str, Path] = {}
        self._data_or_rows_on: dict[str, Path] = {}
        for path, scan in members.items():
            self._record(path, _disks(scan.location), _disks(scan.rows))

    def members_at_risk(self, served: Collection[Path]) -> dict[Path, Path]:
        """Among the members that get a peer (`served`), find those that wrongly share a disk.

        Each is mapped to the first path, in sorted order, of the group of members that are connected by shared disks."""
        if not (self._must_separate_fragments or self._must_separate_copies):
            return {}
        first_on: dict[str, Path] = {}
        shares: dict[Path, Path] = {}
        for path in sorted(self._members.keys() & served):
            for disk in _disks(self._members[path].location):
                if (first := first_on.setdefault(disk, path)) != path:
                    # A directory can span several disks, so `first` may itself share one with an earlier member.
                    shares[path] = shares.get(first, first)
        return shares

    def add(self, path: Path, scan: DiskScan) -> Exclusion | None:
        """Add a new directory, or return why it must not be used."""
        data_disks = _disks(scan.location)
        rows_disks = [] if scan.mirrored_rows else _disks(scan.rows)  # databases may share a mirror
        if self._must_separate_fragments and (other := _first_user(data_disks, self._data_on)):
            return exclusions.fragments_share_disk(other)
        if self._must_separate_copies:
            if other := _first_user(data_disks, self._data_or_rows_on):
                return exclusions.copies_share_disk(other, self._replicas)
            if other := _first_user(rows_disks, self._data_or_rows_on):
                return exclusions.rows_share_disk(other, self._replicas, self._rows)
        self._record(path, data_disks, rows_disks)
        return None

    def check_rows(self, path: Path) -> Exclusion | None:
        """Return why the database of one of the `members` must not be where its scan says."""
        scan = self._members[path]
        if self._must_separate_copies and not scan.mirrored_rows:
            for other_path, other in self._members.items():
                if other_path != path and {*_disks(other.location), *_disks(other.rows)} & {
                    *_disks(scan.rows)
                }:
                    return exclusions.rows_share_disk(other_path, self._replicas, self._rows)
        return None

    def _record(self, path: Path, data_disks: list[str], rows_disks: list[str]) -> None:
        self._data_on |= dict.fromkeys(data_disks, path)
        self._data_or_rows_on |= dict.fromkeys(data_disks + rows_disks, path)


def _disks(location: Location | None) -> list[str]:
    return sorted(location.disks) if location else []


def _first_user(disks: list[str], users: Mapping[str, Path]) -> Path | None:
    return next((users[disk] for disk in disks if disk in users), None)
