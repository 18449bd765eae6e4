"""Compares what the paths hold with the machine's roster: which disks are present, and which are absent. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec.structs import replace

from peer.machine import roster
from peer.machine.disk_scan import DiskScan
from peer.machine.mounts import Location
from peer.machine.roster import Entry, Roster
from peer.runtime.settings import DEFAULT_PORT

LEAST_SIZE = 0.9
"""The part of a disk's size that counts as that size."""


class RosterCheck:
    """`present` and `absent` are filled by `call`, once it is clear which members are this machine's."""

    def __init__(
        self, seen: Mapping[Path, DiskScan], running: Collection[Path], own: Collection[Roster]
    ) -> None:
        """`own` are copies of the roster that lie on no disk: the note, and that of an earlier plan."""
        self.running = running
        ours, self.is_certain = _machine_of(seen, own)
        copies = (*own, *(one.record.roster for one in seen.values() if one.record))
        self.before = roster.united(one for one in copies if one.machine == ours)
        self.seen = dict(sorted(seen.items(), key=lambda item: self._rank(*item)))
        """Of two paths that exclude each other, the earlier one here is kept."""
        self.present: dict[Path, Entry] = {}
        self.absent: dict[str, Entry] = {}

    def entry(self, seen: DiskScan) -> Entry | None:
        """What the roster said of this member."""
        return next(
            (one for one in self.before.disks if one.key == seen.key or one.member == seen.member), None
        )

    def _rank(self, path: Path, seen: DiskScan) -> tuple[object, ...]:
        entry = self.entry(seen)
        serial = seen.record.roster.serial if seen.record and entry else 0
        stranger, moved = entry is None or entry.retired, entry is None or entry.path != str(path)
        port = seen.options.get("peer_port", 0)
        return path not in self.running, not seen.member, stranger, -serial, port, seen.member, moved, path

    def call(self, paths: Collection[Path]) -> None:
        """Take the members at `paths` as present. An absent disk whose path another has taken is expected at the path
        which that one has left."""
        members = {path: seen for path, seen in self.seen.items() if seen.member and path in paths}
        replaced = {seen.claim.replaces for seen in members.values() if seen.claim}
        came_from = {}
        for path, seen in members.items():
            entry = self.entry(seen)
            came_from[str(path)] = entry.path if entry else ""
            now = _entry_of(path, seen, entry, path in self.running)
            retired = now.key in replaced or self._is_retired(seen, entry)
            self.present[path] = replace(now, retired=retired and path not in self.running)
        here = {entry.key for entry in self.present.values()}
        for entry in self.before.disks:
            if entry.key not in here:
                at, moves = entry.path, dict(came_from)
                while at in moves and not entry.retired:
                    at = moves.pop(at)
                retired = entry.retired or entry.key in replaced
                self.absent[entry.key] = replace(entry, path="" if at in came_from else at, retired=retired)

    def _is_retired(self, seen: DiskScan, entry: Entry | None) -> bool:
        """A disk that has left may come back, by `atoll peer` or at the operator's word, unless another has its name."""
        noted = entry is not None and entry.retired
        if noted and any(one.name == seen.name and not one.retired for one in self.before.disks):
            return True
        if seen.known.left:
            return not seen.approved
        return noted and entry is not None and entry.member == seen.member

    @property
    def living(self) -> list[Entry]:
        """The disks that may still be in the ring."""
        return [one for one in (*self.present.values(), *self.absent.values()) if not one.retired]

    def missing_at(self, path: Path) -> Entry | None:
        return next((one for one in self.absent.values() if one.path == str(path) and not one.retired), None)

    def was_used(self, path: Path) -> bool:
        return any(one.path == str(path) for one in self.before.disks)

    def unmounted(self, path: Path, place: Location | None) -> str:
        """The mount point below which the path lay, or lies by /etc/fstab, if nothing is mounted there; else ""."""
        if place is None:
            return ""
        points = (Path(one) for one in (self.before.mounts.get(str(path)), place.listed_mount) if one)
        return next(
            (str(one) for one in points if place.real.is_relative_to(one) and place.mount in one.parents), ""
        )

    def after(self, zone: str, ports: tuple[int, int, int], rows: Path | None) -> Roster:
        """The roster as it is now. Its serial rises only if something has changed."""
        before = self.before
        if not self.present:
            return before
        absent = list(self.absent.values())[-roster.ABSENT_MOST :]
        now = {entry.key: entry for entry in (*absent, *self.present.values())}
        keys = dict.fromkeys((*(entry.key for entry in before.disks), *sorted(now)))
        disks = tuple(now[key] for key in keys if key in now)
        mounts = dict(before.mounts)
        for path in self.present:
            seen = self.seen[path]
            mounts[str(path)] = str(seen.known_location.mount)
            if rows and seen.rows and not seen.lost_rows:
                mounts[str(rows)] = str(seen.rows.mount)
        wanted = {*(entry.path for entry in disks), *map(str, (*self.seen, rows))}
        clusters = (self.seen[path].known.cluster_id for path in self.present)
        after = Roster(
            machine=before.machine or min(now), cluster=before.cluster or next(filter(None, clusters), ""),
            serial=before.serial, zone=zone, ports=ports, disks=disks,
            mounts={path: mount for path, mount in mounts.items() if path in wanted},
        )  # fmt: skip
        return after if after == before else replace(after, serial=before.serial + 1)


def _machine_of(seen: Mapping[Path, DiskScan], own: Collection[Roster]) -> tuple[str, bool]:
    """The id of this machine's roster, and whether that is certain. A disk of another machine brings that one's."""
    if ours := next((one.machine for one in own if one.machine), ""):
        return ours, True
    copies = [
        (path, one.record.roster) for path, one in seen.items() if one.record and one.record.roster.machine
    ]
    votes = Counter(copy.machine for _, copy in copies)
    at_home = {copy.machine for path, copy in copies if any(one.path == str(path) for one in copy.disks)}
    ours = max(votes, key=lambda one: (votes[one], one in at_home, one), default="")
    return ours, 2 * votes[ours] > sum(bool(one.member) for one in seen.values())


def _entry_of(path: Path, seen: DiskScan, before: Entry | None, runs: bool) -> Entry:
    port, size = int(seen.options.get("peer_port", DEFAULT_PORT + 2)), seen.known_location.total_bytes
    if before is not None:
        port = before.peer_port if runs else port  # the look is older than the start
        if LEAST_SIZE * before.total_bytes <= size <= before.total_bytes / LEAST_SIZE:
            size = before.total_bytes  # that of a ZFS dataset changes all the time
    key, hardware = (before.key, before.hardware) if before else (seen.key, "")
    return Entry(
        key, seen.member, seen.name, port, size, str(path), hardware=seen.known_location.hardware or hardware
    )
