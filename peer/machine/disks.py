"""Decides what becomes of each path of a machine (`plan`), and readies a directory for its peer (`prepare`).

DISK-1  A member is known by what its directory holds. Its name and port depend neither on its path nor on their order.
DISK-2  Nothing is written where a disk is not mounted, or where a member is missing and it is unclear why.
DISK-3  A cluster is founded only if every path was read and is empty, and nothing says that one was here.
DISK-4  After an I/O error a peer starts only on a new mount, or at the operator's word: the page cache may show what
    the disk does not hold.
DISK-5  A broken, hanging or missing disk does not keep the others from starting.
"""

from __future__ import annotations

import logging
import os
import shlex
import socket
import tempfile
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace as revised

from peer.base.system import exists
from peer.errors import StartupError
from peer.machine import naming, roster
from peer.machine.looking import Seen, look
from peer.machine.mounts import Place, place_of
from peer.machine.roster import Claim, Entry, Record, Roster
from peer.machine.settings import MachineConfig
from peer.machine.whereabouts import Whereabouts
from peer.runtime.settings import DEFAULT_PORT, PeerConfig
from peer.storage.datadir import FAILED_FILE, MACHINE_FILE, USE_FILE, unusable
from peer.storage.durable import sync_directory

__all__ = ["Disk", "Plan", "Seen", "look", "plan", "prepare"]

log = logging.getLogger("atoll.machine")

State = Literal["member", "new", "not_mounted", "failed", "waiting", "left"]
LEAST_SIZE = 0.9
"""The part of a dead disk's size that an empty one needs to replace it unasked."""
_CHECK = "read the kernel's log (dmesg), and mount the disk again or an empty one in its place"


class Disk(NamedTuple):
    """What becomes of one path. "waiting" needs the operator; "left" was removed on request, or replaced."""

    path: Path
    state: State
    peer: PeerConfig | None = None
    """Only for "member" and "new"."""
    member: str = ""
    """The id of the member that is or was there."""
    problem: str = ""
    remedy: str = ""
    record: Record | None = None
    """What DIR/machine.json is to hold."""


class Plan(NamedTuple):
    """What becomes of all paths, in their order."""

    disks: tuple[Disk, ...]
    may_found: bool
    peer: PeerConfig
    """The options that all peers share."""
    outdated: tuple[Disk, ...]
    """The disks that need `prepare` although no peer is started there now."""
    warnings: tuple[str, ...]
    machine: MachineConfig


def plan(
    machine: MachineConfig, where: Whereabouts, seen: Mapping[Path, Seen | None], failed: Mapping[Path, Seen],
    running: Collection[Path] = (),
) -> Plan:  # fmt: skip
    """Decide from the looks and the machine's note; nothing else is read. None in `seen`: the look did not end.

    `failed` has what was seen before a peer met an I/O error. Unless peers are `running`, raises StartupError for bad
    input at a path that the machine has not used before, and if no disk can serve without the operator.
    """
    for path, count in Counter(machine.paths).items():
        if count > 1:
            raise StartupError(f"{path} is given twice; give each directory once")
    return _Planner(machine, where, seen, running, roster.read_note(machine.state)).decide(failed)


class _Planner:
    """One decision. Each step moves paths from `_open` to `_idle`; those that stay get a peer."""

    def __init__(
        self, machine: MachineConfig, where: Whereabouts, seen: Mapping[Path, Seen | None], running: Collection[Path],
        note: Roster | None,
    ) -> None:  # fmt: skip
        self._machine, self._where, self._running, self._note = machine, where, running, note
        silent = "{} does not answer"
        self._seen = {path: seen.get(path) or Seen(damage=silent.format(path)) for path in machine.paths}
        self._before = self._recall()
        self._expected = {Path(one.path): one for one in self._before.disks if one.path and not one.retired}
        # Of two paths that exclude each other, the earlier in this order is kept.
        self._open = dict(sorted(self._seen.items(), key=lambda item: self._rank(*item)))
        self._idle: dict[Path, Disk] = {}
        self._refused: list[Path] = []
        self._present: dict[Path, Entry] = {}
        self._absent: dict[str, Entry] = {}
        self._replaces: dict[Path, Entry] = {}
        self._warnings: list[str] = []

    def decide(self, failed: Mapping[Path, Seen]) -> Plan:
        self._refuse_overlaps()
        self._refuse_strangers()
        self._call_roll()
        for path, seen in list(self._open.items()):
            if seen.member:
                self._judge_member(path, seen, failed.get(path))
            else:
                self._judge_empty(path, seen)
        self._refuse_shared_disks()
        virgin = self._note is None and not self._before.disks and not self._present
        may_found = virgin and not self._idle
        if not (may_found or self._machine.join or any(seen.member for seen in self._open.values())):
            self._hold_back()
        self._raise_for_bad_input(virgin)
        return self._assign(may_found)

    # --- what the machine remembers

    def _recall(self) -> Roster:
        """This machine's roster. A disk that comes from another machine brings that one's, so the note decides, or else
        the majority."""
        copies = [(path, seen.record.roster) for path, seen in self._seen.items() if seen.record]
        votes: Counter[str] = Counter()
        for path, one in copies:
            at_home = any(entry.path == str(path) for entry in one.disks)
            votes[one.machine] += (2 + at_home + 1000 * (path in self._running)) * bool(one.machine)
        noted = [self._note] if self._note and self._note.machine else []
        ours = noted[0].machine if noted else max(sorted(votes), key=votes.__getitem__, default="")
        return roster.united([*noted, *(one for _, one in copies if one.machine == ours)])

    def _entry(self, seen: Seen) -> Entry | None:
        key = seen.record.key if seen.record else ""
        return next((one for one in self._before.disks if one.key == key or one.member == seen.member), None)

    def _rank(self, path: Path, seen: Seen) -> tuple[bool, bool, bool, bool, int, int, str, Path]:
        entry = self._entry(seen)
        serial = seen.record.roster.serial if seen.record and entry else 0
        moved = entry is None or entry.path != str(path)
        port = int(seen.options.get("peer_port", 0))
        return (
            path not in self._running,
            not seen.member,
            entry is None,
            moved,
            -serial,
            port,
            seen.member,
            path,
        )

    def _call_roll(self) -> None:
        """Sort the disks into present and absent. An absent one whose path another has taken is expected at the path
        that this one has left."""
        moves: dict[str, str] = {}
        replaced = set()
        for path, seen in self._open.items():
            if not seen.member:
                continue
            entry, record = self._entry(seen), seen.record
            moves[str(path)] = entry.path if entry else ""
            self._present[path] = Entry(
                key=entry.key if entry else seen.member, member=seen.member, name=naming.name_of(seen),
                peer_port=int(seen.options.get("peer_port", DEFAULT_PORT + 2)),
                total_bytes=_place(seen).total_bytes, path=str(path), retired=seen.known.left,
            )  # fmt: skip
            if entry and entry.retired and entry.member == seen.member:
                replaced.add(entry.key)
            if record and record.claim:
                replaced.add(record.claim.replaces)
        for path, entry in self._present.items():
            if entry.key in replaced and path not in self._running:
                self._present[path] = revised(entry, retired=True)
        here = {entry.key for entry in self._present.values()}
        for entry in self._before.disks:
            if entry.key not in here:
                at, left = entry.path, dict(moves)
                while at in left:
                    at = left.pop(at)
                retired = entry.retired or entry.key in replaced
                self._absent[entry.key] = revised(entry, path="" if at in moves else at, retired=retired)

    def _missing_at(self, path: Path) -> Entry | None:
        return next((one for one in self._absent.values() if one.path == str(path) and not one.retired), None)

    # --- which paths get a peer

    def _set_aside(self, path: Path, state: State, problem: str, remedy: str = "") -> None:
        if not remedy:
            problem, _, remedy = problem.rpartition("; ") if "; " in problem else (problem, "", _CHECK)
        entry = self._present.get(path) or self._missing_at(path)
        self._idle[path] = Disk(path, state, None, entry.member if entry else "", problem, remedy)
        del self._open[path]

    def _refuse(self, path: Path, problem: str, remedy: str = "") -> None:
        self._refused.append(path)
        self._set_aside(path, "waiting", problem, remedy)

    def _refuse_overlaps(self) -> None:
        kept: dict[Path, Place] = {}
        for path, seen in list(self._open.items()):
            if (place := seen.place) is None:
                continue
            other = next((one for one, at in kept.items() if at.holds(place) or place.holds(at)), None)
            if other is None:
                kept[path] = place
            elif kept[other].holds(place) and place.holds(kept[other]):
                self._refuse(path, f"{other} and {path} are the same directory", "give each directory once")
            else:
                inner, outer = (path, other) if kept[other].holds(place) else (other, path)
                self._refuse(path, f"{inner} lies inside {outer}", "give directories that lie side by side")

    def _refuse_strangers(self) -> None:
        """Refuse members of other clusters, and copies."""
        kept: dict[Path, Seen] = {}
        for path, seen in list(self._open.items()):
            if not seen.member:
                continue
            ours, theirs = self._before.cluster, seen.known.cluster_id
            foreign = [one for one, other in kept.items() if _of_two_clusters(seen, other)]
            copied = [one for one, other in kept.items() if self._are_copies(seen, other)]
            if foreign:
                problem = f"{path} belongs to another cluster than {foreign[0]}"
                self._refuse(path, problem, "leave it out, or empty it if its data is not needed")
            elif ours and theirs and ours != theirs:
                remedy = f"leave it out, or remove {self._note_file} if this machine is to serve that cluster"
                problem = f"{path} belongs to cluster {theirs}, and this machine to {ours}"
                self._refuse(path, problem, remedy if self._note else "leave it out")
            elif copied:
                problem = f"{copied[0]} and {path} hold the same peer, {naming.name_of(seen)}: one is a copy"
                self._refuse(path, problem, "leave the older one out, or empty it")
            else:
                kept[path] = seen

    def _are_copies(self, one: Seen, other: Seen) -> bool:
        entry = self._entry(one)
        return one.member == other.member or (entry is not None and entry == self._entry(other))

    def _judge_member(self, path: Path, seen: Seen, at_failure: Seen | None) -> None:
        name = naming.name_of(seen)
        if path in self._running:
            return
        if self._present[path].retired:
            how = "removed from the cluster on request" if seen.known.left else "replaced by another disk"
            remedy = f"leave {path} out; or empty it once the cluster is healthy, and it joins as a new disk"
            self._set_aside(path, "left", f"{name} in {path} was {how}", remedy)
        elif seen.refusal or seen.in_use:
            self._refuse(path, seen.refusal or seen.in_use)
        elif seen.damage:
            self._set_aside(path, "failed", seen.damage)
        elif seen.approved:
            return
        elif seen.marked or (at_failure is not None and _is_same_mount(seen, at_failure)):  # DISK-4
            remedy = f"{_CHECK}; to go on with it as it is: {_approval(path)}"
            self._set_aside(path, "failed", f"{name} in {path} has met an I/O error", remedy)
        elif seen.lost_rows:
            remedy = f"mount their disk; if it is lost, the peer copies them from the others after: {_approval(path)}"
            self._set_aside(
                path, "not_mounted", f"the rows of {path} are missing at {seen.lost_rows}", remedy
            )

    def _judge_empty(self, path: Path, seen: Seen) -> None:
        dead = self._missing_at(path)
        claim = seen.record.claim if seen.record else None
        meant = seen.approved or claim is not None
        if not meant and (mount := self._unmounted(path, seen.place)):  # DISK-2
            self._set_aside(
                path, "not_mounted", f"no disk is mounted at {mount}", f"mount {shlex.quote(mount)}"
            )
        elif seen.damage:
            self._set_aside(path, "failed", seen.damage)
        elif seen.refusal or seen.in_use:
            self._refuse(path, seen.refusal or seen.in_use)
        elif not seen.exists and self._machine.join:
            remedy = (
                f"mount its disk; with --join a directory is not created: mkdir -p {shlex.quote(str(path))}"
            )
            self._set_aside(path, "not_mounted", f"{path} does not exist", remedy)
        elif self._machine.rows and (mount := self._unmounted(self._machine.rows, seen.rows)):
            problem = f"no disk is mounted at {mount}, where the rows of {path} belong"
            self._set_aside(path, "not_mounted", problem, f"mount {shlex.quote(mount)}")
        elif claim is not None:
            if claim.replaces in self._absent:
                self._replaces[path] = self._absent[claim.replaces]
        elif dead is not None and not meant and (doubt := self._doubt(path, seen, dead)):
            command = (
                _approval(path) if seen.exists else f"mkdir -p {shlex.quote(str(path))} && {_approval(path)}"
            )
            remedy = (
                f"mount the disk of {dead.name}; if that is lost, replace it by this directory: {command}"
            )
            self._set_aside(path, "waiting", f"{path} is empty where {dead.name} was, but {doubt}", remedy)
        elif dead is not None:
            self._replaces[path] = dead

    def _unmounted(self, path: Path, place: Place | None) -> str:
        """The mount point below which the path lay, if that is none now."""
        was = self._before.mounts.get(str(path), "")
        gone = (
            place is not None and place.real.is_relative_to(was or "/") and place.mount in Path(was).parents
        )
        return was if gone else ""

    def _doubt(self, path: Path, seen: Seen, dead: Entry) -> str:
        """Why an empty directory may not be a disk that was put in for `dead`. In a container it is a mount point in
        any case."""
        place = _place(seen)
        for other, sibling in self._seen.items():
            if other != path and sibling.place and sibling.place.pool == place.pool:
                return f"it shares its file system with {other}"
        if not seen.alone:
            return "its file system holds other files"
        if place.total_bytes < LEAST_SIZE * dead.total_bytes:
            return f"it has only {place.total_bytes * 100 // dead.total_bytes} % of that disk's size"
        return ""

    def _refuse_shared_disks(self) -> None:
        """Refuse a new directory if it could hold a copy of what another on its disk holds. With as many zones as
        replicas, a machine has one copy at most."""
        machine = self._machine
        known = [seen.known for seen in self._open.values()]
        replicas = max([machine.given.get("replicas", 3), *(one.replicas for one in known)])
        zones = max([len(set(machine.join)) + (not self._where.listed), *(one.zones for one in known)])
        users: dict[str, Path] = {}
        for path, seen in list(self._open.items()):
            if not seen.member and seen.rows and (outer := self._holder(seen.rows)):
                self._refuse(
                    path, f"--rows {machine.rows} lies inside {outer}", "give a directory beside the disks"
                )
                continue
            disks = [place.disk for place in (seen.place, seen.rows) if place]
            shared = next((disk for disk in disks if disk in users), None)
            if shared is None or seen.member or machine.trial or zones >= replicas:
                users |= dict.fromkeys(disks, path)
                continue
            what = "" if shared == disks[0] else "the rows of "
            problem = f"{what}{users[shared]} and {path} would lie on one disk, and two copies would be lost with it"
            remedy = (
                f"give each its own disk, name {replicas} machines with --join, or accept it with --trial"
            )
            self._refuse(path, problem, remedy)

    def _holder(self, place: Place) -> Path | None:
        return next(
            (path for path, seen in self._seen.items() if seen.place and seen.place.holds(place)), None
        )

    @property
    def _note_file(self) -> Path:
        return (self._machine.state or Path()) / roster.NOTE_FILE

    def _hold_back(self) -> None:
        """DISK-3: new disks have nobody to join, and may not found."""
        for path in list(self._open):
            if self._note is not None:
                problem = (
                    f"{path} is empty, but {self._note_file} says that this machine has served a cluster"
                )
                remedy = "mount its disks, or name another machine with --join; to found a new cluster, remove that file"
            else:
                problem = f"{path} is empty, and the cluster may be on a disk that cannot be used now"
                remedy = "mend the other disks first, or name another machine with --join"
            self._set_aside(path, "waiting", problem, remedy)

    def _raise_for_bad_input(self, virgin: bool) -> None:
        if self._running:
            return
        fatal = [path for path in self._refused if path not in self._expected]  # DISK-5
        if virgin:
            fatal += [path for path, disk in self._idle.items() if disk.state == "not_mounted"]
        if not self._open and all(disk.state == "waiting" for disk in self._idle.values()):
            fatal += self._idle
        if fatal:
            raise StartupError(f"{self._idle[fatal[0]].problem}; {self._idle[fatal[0]].remedy}")

    # --- what each peer is

    def _assign(self, may_found: bool) -> Plan:
        machine, where = self._machine, self._where
        members = {path: seen for path, seen in self._open.items() if seen.member}
        eldest = next((self._seen[path] for path in self._present), None)
        address = where.over(eldest.options if eldest else {}, machine.given)
        remembered_zone = (naming.zone_of(eldest) if eldest else "") or self._before.zone
        zone = machine.given.get("zone") or remembered_zone or where.name or socket.gethostname()
        common = naming.options_of(machine, address, eldest, None) | {"zone": zone, "join": machine.join}
        shared = (common.get("s3_port", DEFAULT_PORT), common.get("api_port", DEFAULT_PORT + 1))
        first, ports = self._ports(shared)
        names = self._names(machine.given.get("name") or zone)
        peers = {}
        for path, seen in self._open.items():
            options = naming.options_of(machine, address, eldest, seen) if seen.member else dict(common)
            options |= {"name": names[path], "peer_port": ports[path]}
            if seen.member:
                options["zone"] = naming.zone_of(seen) or zone
                self._present[path] = revised(self._present[path], peer_port=ports[path], name=names[path])
            options["capacity_bytes"] = self._capacity(seen, options.get("capacity_bytes"))
            dead = self._replaces.get(path)
            config = PeerConfig(data=path, **options)
            # When the machine's address changes, all its peers move at once.
            siblings = [(config.advertised_host, ports[other]) for other in members if other != path]
            seeds = tuple(dict.fromkeys((*machine.join, *siblings)))
            peers[path] = replace(config, join=seeds, replace=dead.name if dead else "")
        after = self._roster(zone, first)
        disks = dict(self._idle)
        for path, seen in self._open.items():
            if seen.member:
                record = Record(after, key=self._present[path].key)
            else:
                dead = self._replaces.get(path)
                record = Record(after, claim=Claim(names[path], ports[path], dead.key if dead else ""))
            disks[path] = Disk(
                path, "member" if seen.member else "new", peers[path], seen.member, record=record
            )
        self._warn(members, zone)
        outdated = [
            disks[path]
            for path, seen in members.items()
            if path in self._running and seen.record != disks[path].record
        ]
        outdated += [disk for path, disk in self._idle.items() if self._lacks_mark(disk)]
        peer = PeerConfig(data=machine.paths[0], **common | {"peer_port": first})
        ordered = tuple(disks[path] for path in machine.paths)
        return Plan(ordered, may_found, peer, tuple(outdated), tuple(self._warnings), machine)

    def _lacks_mark(self, disk: Disk) -> bool:
        seen = self._seen[disk.path]
        return disk.state == "failed" and bool(seen.member) and not (seen.marked or seen.damage)

    def _ports(self, shared: tuple[int, int]) -> tuple[int, dict[Path, int]]:
        """The machine's first peer port, and that of each peer. Members keep theirs unless the first is given anew."""
        alive = [entry for entry in self._present.values() if not entry.retired]
        was = self._before.first_port or min((entry.peer_port for entry in alive), default=0)
        first = (
            was if self._running and was else self._machine.given.get("peer_port") or was or DEFAULT_PORT + 2
        )
        wishes: dict[Path, int] = {}
        for path, seen in self._open.items():
            if seen.member:
                wishes[path] = self._present[path].peer_port
            elif seen.record and seen.record.claim:
                wishes[path] = seen.record.claim.peer_port
            elif path in self._replaces:
                wishes[path] = self._replaces[path].peer_port
        away = [entry for path in self._idle if (entry := self._present.get(path) or self._missing_at(path))]
        reserved = {entry.peer_port for entry in away if not entry.retired}
        if was and first != was:
            wishes, reserved = {}, set()
        ports: dict[Path, int] = {}
        for path, port in wishes.items():
            if port not in (*shared, *ports.values()):
                ports[path] = port
        free = naming.free_ports(first, {*shared, *reserved, *ports.values()})
        ports |= {path: next(free) for path in self._open if path not in ports}
        # Other machines know only the first port, so it does not stay with a disk that is gone for good.
        movable = [path for path in ports if path in self._present and path not in self._running]
        if movable and first not in (*shared, *reserved, *ports.values()):
            ports[max(movable, key=ports.__getitem__)] = first
        return first, ports

    def _names(self, machine: str) -> dict[Path, str]:
        names: dict[Path, str] = {}
        for path, seen in self._open.items():
            if seen.member:
                names[path] = self._present[path].name
            elif seen.record and seen.record.claim:
                names[path] = seen.record.claim.name
            elif path in self._replaces:
                names[path] = self._replaces[path].name
            elif len(self._seen) == 1 and "name" in self._machine.given:
                names[path] = machine
        others = [one.name for one in (*self._present.values(), *self._absent.values()) if not one.retired]
        for path in sorted(
            self._open.keys() - names.keys(), key=lambda one: (not naming.numbers_in(one), one)
        ):
            names[path] = naming.new_name(machine, path, {*others, *names.values()})
        return names

    def _sharing(self, seen: Seen) -> int:
        return sum(_place(other).pool == _place(seen).pool for other in self._open.values())

    def _capacity(self, seen: Seen, wanted: int | None) -> int | None:
        """Directories on one file system share its size, or `--capacity`. A member keeps its limit unless that is given."""
        sharing = self._sharing(seen)
        if sharing == 1 or (seen.member and "capacity_bytes" not in self._machine.given):
            return wanted
        return max((wanted or _place(seen).total_bytes) // sharing, 1)

    def _roster(self, zone: str, first_port: int) -> Roster:
        """The roster as it is now. Its serial rises only if something has changed."""
        before = self._before
        if not self._present:
            return before
        known = {entry.key: entry for entry in before.disks}
        present = [_steady(entry, known.get(entry.key)) for entry in self._present.values()]
        absent = list(self._absent.values())[-roster.ABSENT_MOST :]
        now = {entry.key: entry for entry in (*absent, *present)}
        disks = tuple(now[key] for key in dict.fromkeys((*known, *sorted(now))) if key in now)
        mounts = before.mounts | {str(path): str(_place(self._seen[path]).mount) for path in self._present}
        rows = next((seen.rows for seen in self._open.values() if seen.member and seen.rows), None)
        if rows and self._machine.rows:
            mounts[str(self._machine.rows)] = str(rows.mount)
        wanted = {*(entry.path for entry in disks), *map(str, (*self._seen, self._machine.rows))}
        clusters = (self._seen[path].known.cluster_id for path in self._present)
        after = Roster(
            machine=before.machine or min(now), cluster=before.cluster or next(filter(None, clusters), ""),
            serial=before.serial, zone=zone, first_port=first_port, disks=disks,
            mounts={path: mount for path, mount in mounts.items() if path in wanted},
        )  # fmt: skip
        return after if after == before else revised(after, serial=before.serial + 1)

    def _warn(self, members: Mapping[Path, Seen], zone: str) -> None:
        for path, seen in members.items():
            name, total = self._present[path].name, _place(seen).total_bytes
            if naming.zone_of(seen) not in ("", zone):
                self._warnings.append(
                    f"{name} in {path} is in zone {naming.zone_of(seen)}, not in this machine's, so the machine may hold"
                    f" several copies: atoll node set {shlex.quote(name)} --zone {shlex.quote(zone)}"
                )
            share = total // self._sharing(seen)
            if share < total and seen.known.weight * LEAST_SIZE > share:
                self._warnings.append(
                    f"{name} in {path} shares its file system, but counts with more than its share:"
                    f" atoll node set {shlex.quote(name)} --capacity {share}"
                )
        for entry in self._absent.values():
            if not entry.retired and Path(entry.path) not in self._seen:
                self._warnings.append(
                    f"{entry.name} is on none of the given disks; if it is gone for good and `atoll status` still lists"
                    f" it: atoll node remove {shlex.quote(entry.name)}"
                )


def _place(seen: Seen) -> Place:
    assert seen.place is not None
    return seen.place


def _steady(entry: Entry, before: Entry | None) -> Entry:
    """`entry`, with its former size if that differs little: the size of a ZFS dataset changes all the time."""
    if before and LEAST_SIZE * before.total_bytes <= entry.total_bytes <= before.total_bytes / LEAST_SIZE:
        return revised(entry, total_bytes=before.total_bytes)
    return entry


def _of_two_clusters(one: Seen, other: Seen) -> bool:
    pairs = ((one.known.cluster_id, other.known.cluster_id), (one.key_digest, other.key_digest))
    return any(mine and theirs and mine != theirs for mine, theirs in pairs)


def _is_same_mount(now: Seen, then: Seen) -> bool:
    return not _place(now).stamp.follows(_place(then).stamp)


def _approval(path: Path) -> str:
    return f"touch {shlex.quote(str(path / USE_FILE))}"


def prepare(disk: Disk, plan: Plan) -> None:
    """Write what the plan says to a disk and to the note, as far as they differ. Raises StartupError."""
    path = disk.path
    try:
        if disk.state == "failed":
            # Without a sync, which would fail: the mark is needed only as long as the page cache lasts.
            (path / FAILED_FILE).write_bytes(msgspec.json.encode(place_of(path).stamp))
        if disk.record is None:
            return
        if disk.state == "new":
            _create(path)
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


def _create(path: Path) -> None:
    missing = [one for one in (path, *path.parents) if not exists(one)]
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for one in missing:
        sync_directory(one.parent)


def _link_rows(disk: Disk, rows: Path | None) -> None:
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


def _keep_record(disk: Disk, record: Record) -> None:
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
