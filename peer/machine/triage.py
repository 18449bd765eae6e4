"""Decides which paths of a machine get a peer, and says of the others why not, and what to do. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Literal, NamedTuple

from peer.base.uncoded import DISK_READS
from peer.errors import StartupError, invalid_argument
from peer.machine.disk_scan import DiskScan
from peer.machine.mounts import Location
from peer.machine.roster import Entry
from peer.machine.roster_check import LEAST_SIZE, RosterCheck
from peer.machine.settings import MachineConfig
from peer.reports.advice import advice, step
from peer.runtime.cluster_file import left_behind
from peer.storage.datadir import KEY_FILE, MIRRORED_FILE, USE_FILE
from ring.wishes import OFF

ExcludedState = Literal["not_mounted", "failed", "waiting", "left"]
_CHECK = "read the kernel's log (`dmesg`), then mount the disk again, or an empty one in its place"
_RESTORE = advice(step("restore", otherwise="all disks of the cluster are lost for good"))["remedy"].rstrip(
    "."
)


class Exclusion(NamedTuple):
    """Why a path gets no peer. `problem` calls the path "it"."""

    state: ExcludedState
    problem: str
    remedy: str


class Triage:
    """Each step moves paths from `served` to `idle`."""

    def __init__(self, machine: MachineConfig, roll: RosterCheck, listed: bool, note: Path | None) -> None:
        """`listed`: `--join` names this machine. `note` is the machine's note, if there is one."""
        self._machine, self._roll, self._listed, self._note = machine, roll, listed, note
        self.served = dict(roll.seen)
        self.idle: dict[Path, Exclusion] = {}
        self.replaces: dict[Path, Entry] = {}
        self.shares: dict[Path, Path] = {}
        """For a member on the disk of an earlier one, the path of that one. It is served all the same."""
        self.may_bootstrap = False
        self.doubt = ""
        """For a machine that remembers no disk: why its directories may be bare mount points, and what to do."""
        self._refused: set[Path] = set()
        self._doubted: list[Path] = []
        self._bad: list[Path] = []
        """The paths that keep the machine from starting."""

    def decide(self, failed: Mapping[Path, DiskScan]) -> None:
        """Raises as `disks.make_plan` says."""
        roll = self._roll
        self._refuse_overlaps()
        self._refuse_strangers()
        roll.call(self.served)
        for path, seen in list(self.served.items()):
            if not seen.member:
                self._judge_empty(path, seen)
            elif path not in roll.running:
                self._judge_member(path, seen, failed.get(path))
        self._refuse_forks()
        self._refuse_shared_disks()
        virgin = self._note is None and not roll.before.disks and not roll.present
        self.may_bootstrap = virgin and not self.idle  # DISK-3
        if virgin and not self._machine.trial and not any(seen.approved for seen in self.served.values()):
            doubts = ((path, self._doubt(path, seen, 0)) for path, seen in self.served.items())
            self.doubt = next((_unsure(path, doubt) for path, doubt in doubts if doubt), "")
        if not (
            self.may_bootstrap or self._machine.join or any(seen.member for seen in self.served.values())
        ):
            self._hold_back()
        if virgin:
            self._bad += [path for path, idle in self.idle.items() if idle.state == "not_mounted"]
        if not self.served and all(idle.state == "waiting" for idle in self.idle.values()):
            self._bad += self.idle
        for path, idle in self.idle.items():
            if not (self.served or virgin or idle.state == "left" or path in self._refused):
                remedy = idle.remedy.replace(_CHECK, f"{_CHECK} if other machines have the data")
                if DISK_READS.match(idle.problem):
                    remedy += ". If it stays read-only, copy all of it to a new disk (`cp -a`), and mount that in its place"
                self.idle[path] = idle._replace(remedy=f"{remedy}. {_RESTORE}")
        if self._bad and not roll.running:
            path = self._bad[0]
            message = f"{about(path, self.idle[path].problem)}; {self.idle[path].remedy}"
            lasts = path in self._refused and not roll.seen[path].in_use
            raise invalid_argument(message) if lasts else StartupError(message)

    def _set_aside(self, path: Path, state: ExcludedState, problem: str, remedy: str = "") -> None:
        if not remedy:  # a message of the form "PATH is ...; remedy"
            problem, _, remedy = problem.rpartition("; ") if "; " in problem else (problem, "", _CHECK)
            problem = f"it{problem.removeprefix(str(path))}" if problem.startswith(f"{path} ") else problem
        self.idle[path] = Exclusion(state, problem, remedy)
        self.served.pop(path, None)

    def _refuse(self, path: Path, problem: str, remedy: str = "", *, always: bool = False) -> None:
        """At a path that has served before, the cause is rather a disk than the command line (DISK-5)."""
        self._refused.add(path)
        if always or not self._roll.was_used(path):
            self._bad.append(path)
        self._set_aside(path, "waiting", problem, remedy)

    def _refuse_overlaps(self) -> None:
        kept: dict[Path, Location] = {}
        for path, seen in list(self.served.items()):
            if (place := seen.location) is None:
                continue
            other = next((one for one, at in kept.items() if at.contains(place) or place.contains(at)), None)
            if other is None:
                kept[path] = place
            elif kept[other].contains(place) and place.contains(kept[other]):
                self._refuse(path, f"it is the same directory as {other}", "give each directory once")
            else:
                problem = f"it lies inside {other}" if kept[other].contains(place) else f"it contains {other}"
                self._refuse(path, problem, "give directories that lie side by side")

    def _refuse_strangers(self) -> None:
        """Refuse members of other clusters, and copies."""
        roll = self._roll
        kept: dict[Path, DiskScan] = {}
        for path, seen in [(path, seen) for path, seen in self.served.items() if seen.member]:
            ours, theirs, entry = roll.before.cluster, seen.known.cluster_id, roll.entry(seen)
            foreign = [one for one, other in kept.items() if _of_two_clusters(seen, other)]
            copied = [
                one for one, other in kept.items()
                if other.member == seen.member or other.key == seen.key or (entry and entry == roll.entry(other))
            ]  # fmt: skip
            if foreign:
                problem = f"it belongs to another cluster than {foreign[0]}"
                self._refuse(path, problem, "give only the disks of one cluster", always=not roll.is_certain)
            elif ours and theirs and ours != theirs:
                forget = (
                    f", or remove {self._note} if this machine is to serve that cluster" if self._note else ""
                )
                self._refuse(
                    path,
                    f"it belongs to cluster {theirs}, and this machine to {ours}",
                    f"leave it out{forget}",
                )
            elif copied:
                problem = f"it holds the same peer as {copied[0]}, {seen.name}, so one is a copy"
                self._refuse(path, problem, "leave the older one out")
            else:
                kept[path] = seen

    def _judge_member(self, path: Path, seen: DiskScan, at_failure: DiskScan | None) -> None:
        retired = self._roll.present[path].retired
        has_failed = at_failure is not None and _is_unchanged(seen, at_failure)
        if retired and seen.known.left and not seen.approved:
            remedy = f"leave it out; or let it join again: {_approval_command(path, key_from=self._newer_key(seen))}"
            self._set_aside(path, "left", f"its peer {seen.name} was removed on request", remedy)
        elif retired and self._may_hold_more(seen):  # DISK-6
            self._keep_for_export(path)
        elif retired:
            remedy = "leave it out; or empty it once the cluster is healthy, and it joins as a new disk"
            self._set_aside(path, "left", f"its peer {seen.name} was replaced by another disk", remedy)
        elif seen.in_use or (seen.refusal and (seen.approved or not has_failed)):
            self._refuse(path, seen.refusal or seen.in_use)
        elif seen.damage:
            self._set_aside(path, "failed", seen.damage)
        elif seen.approved:
            return
        elif seen.lost_rows:
            remedy = f"mount their disk; if that is lost, {self._without_rows(path, seen)}"
            self._set_aside(path, "not_mounted", f"its rows are missing at {seen.lost_rows}", remedy)
        elif seen.marked_failed or has_failed:  # DISK-4
            remedy = f"{_CHECK}; to go on with it as it is: {_approval_command(path)}"
            where = ""
            if seen.rows:
                where = f", here or at its rows in {seen.rows.real.parent}"
                remedy = f"see in `dmesg` which disk has failed, and mount it again; then {_approval_command(path)}"
            self._set_aside(path, "failed", f"its peer {seen.name} has met an I/O error{where}", remedy)

    def _without_rows(self, path: Path, seen: DiskScan) -> str:
        """The way on for a member whose rows are lost for good."""
        ring = seen.known
        lost = ring.members & {one.member for one in self._roll.seen.values() if one.lost_rows}
        if lost and lost == ring.members:
            return "no other disk has the rows, so no object can be read: restore a backup into a new cluster"
        if len(lost) > 1 and ring.zones < ring.replicas:
            return 'the other disks may lack some of the rows: see "A lost majority" in docs/troubleshoot.md'
        return f"let the peer copy them from the others: {_approval_command(path)}"

    def _newer_key(self, seen: DiskScan) -> Path | None:
        """A disk with the cluster key in use, if `seen` has missed a replacement."""
        newest = max(self.served, key=lambda path: self.served[path].known.order)
        theirs = self.served[newest].key_digests
        return newest if theirs and theirs.isdisjoint(seen.key_digests) else None

    def _refuse_forks(self) -> None:
        """DISK-6. Of two rings without a common member, the one that answers clients stays, or else the newer one. The
        other is merely stale if it has no majority here, and no override was ever made."""
        roll = self._roll
        rings = {path: seen.known for path, seen in self.served.items() if seen.member in seen.known.members}
        here = {seen.member for seen in self.served.values()}
        able = {path for path, ring in rings.items() if 2 * len(ring.members & here) > len(ring.members)}
        if not rings:
            return
        kept = max(rings, key=lambda path: (path in able and path in roll.running, rings[path].order))
        for path, ring in rings.items():
            may_fork = path in able or ring.generation or rings[kept].generation
            if may_fork and path not in roll.running and ring.members.isdisjoint(rings[kept].members):
                self._keep_for_export(path)

    def _may_hold_more(self, seen: DiskScan) -> bool:
        """Whether a replaced disk may have writes that the others lack. Only an override replaces a ring's last member."""
        own = seen.known
        others = (self._roll.seen[path].known for path in self._roll.present)
        return own.members == {seen.member} or any(
            one.generation != own.generation or (own.generation and own.members.isdisjoint(one.members))
            for one in others
        )

    def _keep_for_export(self, path: Path) -> None:
        seen = self._roll.seen[path]
        self._set_aside(path, "waiting", *left_behind(path, alone=seen.known.members == {seen.member}))

    def _judge_empty(self, path: Path, seen: DiskScan) -> None:
        roll, rows = self._roll, self._machine.rows
        dead = roll.missing_at(path)
        # A claim that ignores the dead disk was left in the bare mount point, while all disks were away.
        claim = seen.claim if seen.claim and (dead is None or seen.claim.replaces) else None
        meant = seen.approved or claim is not None
        if not meant and (mount := roll.unmounted(path, seen.location)):  # DISK-2
            where = "there" if mount == str(path) else f"at {mount}"
            self._set_aside(path, "not_mounted", f"no disk is mounted {where}", _mounting(mount))
        elif seen.damage:
            self._set_aside(path, "failed", seen.damage)
        elif seen.refusal or seen.in_use:
            self._refuse(path, seen.refusal or seen.in_use)
        elif not seen.exists and self._machine.join:
            remedy = (
                f"mount its disk, or create it, which --join never does: `mkdir -p {shlex.quote(str(path))}`"
            )
            self._set_aside(path, "not_mounted", "it does not exist", remedy)
        elif rows and not meant and (mount := roll.unmounted(rows, seen.rows)):
            self._set_aside(
                path, "not_mounted", f"no disk is mounted at {mount}, for its rows", _mounting(mount)
            )
        elif claim is not None:
            if claim.replaces in roll.absent:
                self.replaces[path] = roll.absent[claim.replaces]
        elif dead is not None and not meant and (doubt := self._doubt(path, seen, dead.total_bytes)):
            command = _approval_command(path, create=not seen.exists)
            remedy = (
                f"mount the disk of {dead.name}; if that is lost, replace it by this directory: {command}"
            )
            self._doubted.append(path)
            self._set_aside(path, "waiting", f"it is empty where {dead.name} was, but {doubt}", remedy)
        elif dead is not None:
            self.replaces[path] = dead

    def _doubt(self, path: Path, seen: DiskScan, dead_bytes: int) -> str:
        """Why an empty directory may not be a disk that was put in for a dead one. In a container it is a mount point in
        any case."""
        for other, sibling in self._roll.seen.items():
            if other != path and sibling.location and sibling.location.pool == seen.known_location.pool:
                return f"shares its file system with {other}"
        if not seen.has_own_file_system:
            return "its file system holds other files"
        if seen.known_location.total_bytes < LEAST_SIZE * dead_bytes:
            return f"has only {seen.known_location.total_bytes * 100 // dead_bytes} % of that disk's size"
        return ""

    def _refuse_shared_disks(self) -> None:
        """Refuse a new directory if it could hold a copy of what another on its disk holds. With as many zones as
        replicas, a machine has one copy at most, but it may have several fragments."""
        machine, roll = self._machine, self._roll
        members = {path: roll.seen[path] for path, entry in roll.present.items() if not entry.retired}
        known = [seen.known for seen in members.values()]
        replicas = max([machine.given.get("replicas", 3), *(one.replicas for one in known)])
        zones = max([len(set(machine.join)) + (not self._listed), *(one.zones for one in known)])
        codes = [one.code for one in known] or [machine.code]
        coded = any(code not in ("", OFF) for code in codes) and not machine.trial
        stores = {disk: path for path, seen in members.items() for disk in _disks(seen.location)}
        users = {disk: path for path, seen in members.items() for disk in _disks(seen.location, seen.rows)}
        if not machine.trial and (coded or zones < replicas):
            self.shares = _sharing({path: members[path] for path in members if path in self.served})
        for path, seen in [(path, seen) for path, seen in self.served.items() if not seen.member]:
            own, disks = (
                _disks(seen.location),
                _disks(seen.location, None if seen.mirrored_rows else seen.rows),
            )
            shared = next((disk for disk in disks if disk in users), None)
            outer = [
                one
                for one, other in roll.seen.items()
                if seen.rows and other.location and other.known_location.contains(seen.rows)
            ]
            if outer:
                self._refuse(
                    path, f"--rows {machine.rows} lies inside {outer[0]}", "give a directory beside the disks"
                )
            elif coded and (first := next((stores[disk] for disk in own if disk in stores), None)):
                problem = f"it shares a disk with {first}, so two fragments could be lost at once"
                self._refuse(path, problem, "give each its own disk, or accept that with --trial")
            elif shared is None or machine.trial or zones >= replicas:
                users |= dict.fromkeys(disks, path)
                stores |= dict.fromkeys(own, path)
            else:
                what = "it shares a disk" if shared in own else "its rows would share a disk"
                remedy = f"give each its own disk, name {replicas} machines with --join, or accept that with --trial"
                if shared not in own and machine.rows:
                    remedy = (
                        f"if {machine.rows} is a mirror, say so: `touch {shlex.quote(str(machine.rows / MIRRORED_FILE))}`."
                        " Otherwise its failure can lose every object: leave out --rows, or accept that with --trial"
                    )
                self._refuse(
                    path, f"{what} with {users[shared]}, so two copies could be lost at once", remedy
                )

    def _hold_back(self) -> None:
        """New disks have nobody to join, and may not found."""
        for path in (*self.served, *self._doubted):
            if self._note is not None:
                problem = f"it is empty, but {self._note} says that this machine has served a cluster"
                remedy = "mount its disks, or name another machine with --join; to found a new cluster, remove that file"
            else:
                problem = "it is empty, and the cluster may be on a disk that cannot be used now"
                remedy = "mend the other disks first, or name another machine with --join"
            self._set_aside(path, "waiting", problem, remedy)


def about(path: Path, problem: str) -> str:
    """The problem, with the path as its subject."""
    return f"{path}{problem.removeprefix('it')}" if problem.startswith("it ") else f"{path}: {problem}"


def _disks(*places: Location | None) -> list[str]:
    return [disk for place in places if place for disk in sorted(place.disks)]


def _sharing(members: Mapping[Path, DiskScan]) -> dict[Path, Path]:
    first_on: dict[str, Path] = {}
    shares: dict[Path, Path] = {}
    for path, seen in sorted(members.items()):
        for disk in _disks(seen.location):
            if (first := first_on.setdefault(disk, path)) != path:
                shares[path] = shares.get(first, first)
    return shares


def _unsure(path: Path, doubt: str) -> str:
    remedy = (
        f"mount the disks; if they are lost, replace them by these directories: {_approval_command(path)}"
    )
    return f"{path} is empty, and {doubt}; {remedy}"


def _of_two_clusters(one: DiskScan, other: DiskScan) -> bool:
    """The keys count only without ids, because a disk may have missed a replacement of the key."""
    if one.known.cluster_id and other.known.cluster_id:
        return one.known.cluster_id != other.known.cluster_id
    return bool(one.key_digests and other.key_digests) and one.key_digests.isdisjoint(other.key_digests)


def _is_unchanged(now: DiskScan, then: DiskScan) -> bool:
    return now.key == then.key and not now.known_location.stamp.is_remount_of(then.known_location.stamp)


def _mounting(point: str) -> str:
    return f"mount it: `mount {shlex.quote(point)}`"


def _approval_command(path: Path, *, create: bool = False, key_from: Path | None = None) -> str:
    first = f"mkdir -p {shlex.quote(str(path))} && " if create else ""
    if key_from is not None:
        script = f"1e cat {shlex.quote(str(key_from / KEY_FILE))}"
        first += f"{shlex.join(['sed', '-i', script, str(path / KEY_FILE)])} && "
    return f"`{first}touch {shlex.quote(str(path / USE_FILE))}`"
