"""Decides which directories of a machine get a peer. For each of the others it gives the problem and a remedy.

The inputs are a scan of each directory, and the roster (the machine's list of its disks). The checks protect data: they
exclude a directory if a peer there might write to a bare mount point, serve a stale copy, or put two copies on one disk.
The operator overrides many of them by creating DIR/use-this-disk (`DiskScan.approved`). This module does no I/O. The rules
DISK-1 to DISK-6 are in `disks`.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Literal, NamedTuple

from peer.base.uncoded import DISK_READS
from peer.errors import StartupError, invalid_argument
from peer.machine.disk_scan import DiskScan
from peer.machine.mounts import Location
from peer.machine.roster import RosterEntry
from peer.machine.roster_check import MIN_SIZE_RATIO, RosterCheck
from peer.machine.settings import MachineConfig
from peer.reports.advice import advice, step
from peer.runtime.cluster_file import left_behind
from peer.storage.datadir import KEY_FILE, MIRRORED_FILE, USE_FILE
from ring.wishes import OFF

ExcludedState = Literal["not_mounted", "failed", "waiting", "left"]
"""A disk is "waiting" for the operator. It has "left" if it was replaced, or removed on request."""
_CHECK_DISK = "read the kernel's log (`dmesg`), then mount the disk again, or an empty one in its place"
_RESTORE = advice(step("restore", otherwise="all disks of the cluster are lost for good"))["remedy"].rstrip(
    "."
)


class Exclusion(NamedTuple):
    """Why a path gets no peer. `problem` calls the path "it"."""

    state: ExcludedState
    problem: str
    remedy: str


class Triage:
    """All paths start in `served`, and each check of `decide` moves some to `excluded`."""

    def __init__(
        self, machine: MachineConfig, check: RosterCheck, is_listed: bool, state_file: Path | None
    ) -> None:
        """`is_listed` means that `--join` names this machine. `state_file` is the roster in its state directory, if any."""
        self._machine, self._check, self._is_listed, self._state_file = machine, check, is_listed, state_file
        self.served = dict(check.scans)
        self.excluded: dict[Path, Exclusion] = {}
        self.replaces: dict[Path, RosterEntry] = {}
        """For a new disk, the dead one that it replaces."""
        self.shares: dict[Path, Path] = {}
        """For a member on the same disk as an earlier one, the path of that one. Both are served."""
        self.may_bootstrap = False
        self.mount_warning = ""
        """For a machine that remembers no disk: why its directories may be bare mount points, with the remedy."""
        self._refused: set[Path] = set()
        self._unconfirmed_replacements: list[Path] = []
        self._fatal: list[Path] = []
        """The paths that keep the machine from starting."""

    def decide(self, failed: Mapping[Path, DiskScan]) -> None:
        """For each peer that met an I/O error, `failed` has the scan from which it was started."""
        check = self._check
        self._refuse_overlaps()
        self._refuse_foreign_and_copied()
        check.record_present(self.served)
        for path, scan in list(self.served.items()):
            if not scan.member:
                self._check_empty(path, scan)
            elif path not in check.running:
                self._check_member(path, scan, failed.get(path))
        self._exclude_split_brain()
        self._refuse_shared_disks()
        is_fresh = self._state_file is None and not check.previous.disks and not check.present
        self.may_bootstrap = is_fresh and not self.excluded  # DISK-3
        if is_fresh and not self._machine.trial and not any(scan.approved for scan in self.served.values()):
            suspicions = (
                (path, self._why_not_a_new_disk(path, scan, 0)) for path, scan in self.served.items()
            )
            self.mount_warning = next(
                (_mount_warning(path, suspicion) for path, suspicion in suspicions if suspicion), ""
            )
        if not (
            self.may_bootstrap or self._machine.join or any(scan.member for scan in self.served.values())
        ):
            self._exclude_for_lack_of_cluster()
        if is_fresh:
            self._fatal += [
                path for path, exclusion in self.excluded.items() if exclusion.state == "not_mounted"
            ]
        if not self.served and all(exclusion.state == "waiting" for exclusion in self.excluded.values()):
            self._fatal += self.excluded
        for path, exclusion in self.excluded.items():
            if not (self.served or is_fresh or exclusion.state == "left" or path in self._refused):
                remedy = exclusion.remedy.replace(
                    _CHECK_DISK, f"{_CHECK_DISK} if other machines have the data"
                )
                if DISK_READS.match(exclusion.problem):
                    remedy += ". If it stays read-only, copy all of it to a new disk (`cp -a`), and mount that in its place"
                self.excluded[path] = exclusion._replace(remedy=f"{remedy}. {_RESTORE}")
        if self._fatal and not check.running:
            path = self._fatal[0]
            message = f"{with_path(path, self.excluded[path].problem)}; {self.excluded[path].remedy}"
            is_permanent = path in self._refused and not check.scans[path].in_use
            raise invalid_argument(message) if is_permanent else StartupError(message)

    def _exclude(self, path: Path, state: ExcludedState, problem: str, remedy: str = "") -> None:
        if not remedy:  # a message of the form "PATH is ...; remedy"
            problem, _, remedy = problem.rpartition("; ") if "; " in problem else (problem, "", _CHECK_DISK)
            problem = f"it{problem.removeprefix(str(path))}" if problem.startswith(f"{path} ") else problem
        self.excluded[path] = Exclusion(state, problem, remedy)
        self.served.pop(path, None)

    def _refuse(self, path: Path, problem: str, remedy: str = "", *, always_fatal: bool = False) -> None:
        """Exclude a path as bad input, which keeps the machine from starting.

        If the path has served before, a disk is the likelier cause, so the other disks start (DISK-5).
        """
        self._refused.add(path)
        if always_fatal or not self._check.was_used(path):
            self._fatal.append(path)
        self._exclude(path, "waiting", problem, remedy)

    def _refuse_overlaps(self) -> None:
        kept: dict[Path, Location] = {}
        for path, scan in list(self.served.items()):
            if (location := scan.location) is None:
                continue
            other = next(
                (
                    earlier
                    for earlier, there in kept.items()
                    if there.contains(location) or location.contains(there)
                ),
                None,
            )
            if other is None:
                kept[path] = location
            elif kept[other].contains(location) and location.contains(kept[other]):
                self._refuse(path, f"it is the same directory as {other}", "give each directory once")
            else:
                problem = (
                    f"it lies inside {other}" if kept[other].contains(location) else f"it contains {other}"
                )
                self._refuse(path, problem, "give directories that lie side by side")

    def _refuse_foreign_and_copied(self) -> None:
        check = self._check
        kept: dict[Path, DiskScan] = {}
        for path, scan in [(path, scan) for path, scan in self.served.items() if scan.member]:
            ours, theirs, entry = check.previous.cluster, scan.known.cluster_id, check.previous_entry(scan)
            foreign = [earlier for earlier, other in kept.items() if _in_different_clusters(scan, other)]
            copied = [
                earlier
                for earlier, other in kept.items()
                if other.member == scan.member
                or other.key == scan.key
                or (entry and entry == check.previous_entry(other))
            ]
            if foreign:
                problem = f"it belongs to another cluster than {foreign[0]}"
                self._refuse(
                    path,
                    problem,
                    "give only the disks of one cluster",
                    always_fatal=not check.is_machine_certain,
                )
            elif ours and theirs and ours != theirs:
                alternative = (
                    f", or remove {self._state_file} if this machine is to serve that cluster"
                    if self._state_file
                    else ""
                )
                self._refuse(
                    path,
                    f"it belongs to cluster {theirs}, and this machine to {ours}",
                    f"leave it out{alternative}",
                )
            elif copied:
                problem = f"it holds the same peer as {copied[0]}, {scan.name}, so one is a copy"
                self._refuse(path, problem, "leave the older one out")
            else:
                kept[path] = scan

    def _check_member(self, path: Path, scan: DiskScan, scan_before_error: DiskScan | None) -> None:
        retired = self._check.present[path].retired
        has_failed = scan_before_error is not None and _is_same_disk_and_mount(scan, scan_before_error)
        if retired and scan.known.left and not scan.approved:
            remedy = f"leave it out; or let it join again: {_approval_command(path, key_from=self._newer_key_source(scan))}"
            self._exclude(path, "left", f"its peer {scan.name} was removed on request", remedy)
        elif retired and self._may_have_unique_writes(scan):  # DISK-6
            self._keep_for_export(path)
        elif retired:
            remedy = "leave it out; or empty it once the cluster is healthy, and it joins as a new disk"
            self._exclude(path, "left", f"its peer {scan.name} was replaced by another disk", remedy)
        elif scan.in_use or (scan.refusal and (scan.approved or not has_failed)):
            self._refuse(path, scan.refusal or scan.in_use)
        elif scan.damage:
            self._exclude(path, "failed", scan.damage)
        elif scan.approved:
            return
        elif scan.lost_rows:
            remedy = f"mount their disk; if that is lost, {self._remedy_for_lost_rows(path, scan)}"
            self._exclude(path, "not_mounted", f"its rows are missing at {scan.lost_rows}", remedy)
        elif scan.marked_failed or has_failed:  # DISK-4
            remedy = f"{_CHECK_DISK}; to go on with it as it is: {_approval_command(path)}"
            where = ""
            if scan.rows:
                where = f", here or at its rows in {scan.rows.real.parent}"
                remedy = f"see in `dmesg` which disk has failed, and mount it again; then {_approval_command(path)}"
            self._exclude(path, "failed", f"its peer {scan.name} has met an I/O error{where}", remedy)

    def _remedy_for_lost_rows(self, path: Path, scan: DiskScan) -> str:
        ring = scan.known
        lost = ring.members & {other.member for other in self._check.scans.values() if other.lost_rows}
        if lost and lost == ring.members:
            return "no other disk has the rows, so no object can be read: restore a backup into a new cluster"
        if len(lost) > 1 and ring.zones < ring.replicas:
            return 'the other disks may lack some of the rows: see "A lost majority" in docs/troubleshoot.md'
        return f"let the peer copy them from the others: {_approval_command(path)}"

    def _newer_key_source(self, scan: DiskScan) -> Path | None:
        """If the scanned disk has missed a rotation of the cluster key, return a disk that has the current key."""
        newest = max(self.served, key=lambda path: self.served[path].known.order)
        current_keys = self.served[newest].key_digests
        return newest if current_keys and current_keys.isdisjoint(scan.key_digests) else None

    def _exclude_split_brain(self) -> None:
        """If two disks remember rings without a common member, serve only one side (DISK-6)."""
        check = self._check
        rings = {path: scan.known for path, scan in self.served.items() if scan.member in scan.known.members}
        local_members = {scan.member for scan in self.served.values()}
        with_majority = {
            path for path, ring in rings.items() if 2 * len(ring.members & local_members) > len(ring.members)
        }
        if not rings:
            return
        # The ring that is answering clients wins, or else the newest one.
        winner = max(
            rings, key=lambda path: (path in with_majority and path in check.running, rings[path].order)
        )
        for path, ring in rings.items():
            # Another ring is merely stale if it has no majority here, and no operator has ever overridden a lost
            # majority, which raises the generation.
            may_diverge = path in with_majority or ring.generation or rings[winner].generation
            if may_diverge and path not in check.running and ring.members.isdisjoint(rings[winner].members):
                self._keep_for_export(path)

    def _may_have_unique_writes(self, scan: DiskScan) -> bool:
        """Whether a replaced disk may have writes that the others lack, because an operator has overridden its ring.

        An override raises the ring's generation, and is the only way to replace a ring's last member.
        """
        ring = scan.known
        other_rings = (self._check.scans[path].known for path in self._check.present)
        return ring.members == {scan.member} or any(
            other.generation != ring.generation
            or (ring.generation and ring.members.isdisjoint(other.members))
            for other in other_rings
        )

    def _keep_for_export(self, path: Path) -> None:
        scan = self._check.scans[path]
        self._exclude(path, "waiting", *left_behind(path, alone=scan.known.members == {scan.member}))

    def _check_empty(self, path: Path, scan: DiskScan) -> None:
        check, rows = self._check, self._machine.rows
        dead = check.missing_at(path)
        # A pending join that ignores the dead disk was written to the bare mount point while no disk was mounted.
        pending_join = (
            scan.pending_join if scan.pending_join and (dead is None or scan.pending_join.replaces) else None
        )
        is_intended = scan.approved or pending_join is not None
        if not is_intended and (mount := check.missing_mount(path, scan.location)):  # DISK-2
            where = "there" if mount == str(path) else f"at {mount}"
            self._exclude(path, "not_mounted", f"no disk is mounted {where}", _mount_remedy(mount))
        elif scan.damage:
            self._exclude(path, "failed", scan.damage)
        elif scan.refusal or scan.in_use:
            self._refuse(path, scan.refusal or scan.in_use)
        elif not scan.exists and self._machine.join:
            remedy = (
                f"mount its disk, or create it, which --join never does: `mkdir -p {shlex.quote(str(path))}`"
            )
            self._exclude(path, "not_mounted", "it does not exist", remedy)
        elif rows and not is_intended and (mount := check.missing_mount(rows, scan.rows)):
            self._exclude(
                path, "not_mounted", f"no disk is mounted at {mount}, for its rows", _mount_remedy(mount)
            )
        elif pending_join is not None:
            if pending_join.replaces in check.absent:
                self.replaces[path] = check.absent[pending_join.replaces]
        elif (
            dead is not None
            and not is_intended
            and (suspicion := self._why_not_a_new_disk(path, scan, dead.total_bytes))
        ):
            command = _approval_command(path, create=not scan.exists)
            remedy = (
                f"mount the disk of {dead.name}; if that is lost, replace it by this directory: {command}"
            )
            self._unconfirmed_replacements.append(path)
            self._exclude(path, "waiting", f"it is empty where {dead.name} was, but {suspicion}", remedy)
        elif dead is not None:
            self.replaces[path] = dead

    def _why_not_a_new_disk(self, path: Path, scan: DiskScan, dead_bytes: int) -> str:
        """Return a sign that an empty directory is not a new disk in place of a dead one, or "".

        Being a mount point proves nothing, because in a container the directory always is one.
        """
        for other_path, other in self._check.scans.items():
            if other_path != path and other.location and other.location.pool == scan.known_location.pool:
                return f"shares its file system with {other_path}"
        if not scan.has_own_file_system:
            return "its file system holds other files"
        if scan.known_location.total_bytes < MIN_SIZE_RATIO * dead_bytes:
            return f"has only {scan.known_location.total_bytes * 100 // dead_bytes} % of that disk's size"
        return ""

    def _refuse_shared_disks(self) -> None:
        """Refuse a new directory if one disk could then hold two copies, or two fragments, of the same data."""
        machine, check = self._machine, self._check
        members = {path: check.scans[path] for path, entry in check.present.items() if not entry.retired}
        rings = [scan.known for scan in members.values()]
        replicas = max([machine.given.get("replicas", 3), *(ring.replicas for ring in rings)])
        zones = max([len(set(machine.join)) + (not self._is_listed), *(ring.zones for ring in rings)])
        codes = [ring.code for ring in rings] or [machine.code]
        coded = any(code not in ("", OFF) for code in codes) and not machine.trial
        data_on = {disk: path for path, scan in members.items() for disk in _disks(scan.location)}
        data_or_rows_on = {
            disk: path for path, scan in members.items() for disk in _disks(scan.location, scan.rows)
        }
        if not machine.trial and (coded or zones < replicas):
            self.shares = _find_shared({path: members[path] for path in members if path in self.served})
        for path, scan in [(path, scan) for path, scan in self.served.items() if not scan.member]:
            data_disks, all_disks = (
                _disks(scan.location),
                _disks(scan.location, None if scan.mirrored_rows else scan.rows),
            )
            shared = next((disk for disk in all_disks if disk in data_or_rows_on), None)
            around_rows = [
                other_path
                for other_path, other in check.scans.items()
                if scan.rows and other.location and other.known_location.contains(scan.rows)
            ]
            if around_rows:
                self._refuse(
                    path,
                    f"--rows {machine.rows} lies inside {around_rows[0]}",
                    "give a directory beside the disks",
                )
            elif coded and (
                neighbour := next((data_on[disk] for disk in data_disks if disk in data_on), None)
            ):
                problem = f"it shares a disk with {neighbour}, so two fragments could be lost at once"
                self._refuse(path, problem, "give each its own disk, or accept that with --trial")
            elif shared is None or machine.trial or zones >= replicas:
                data_or_rows_on |= dict.fromkeys(all_disks, path)
                data_on |= dict.fromkeys(data_disks, path)
            else:
                subject = "it shares a disk" if shared in data_disks else "its rows would share a disk"
                remedy = f"give each its own disk, name {replicas} machines with --join, or accept that with --trial"
                if shared not in data_disks and machine.rows:
                    remedy = (
                        f"if {machine.rows} is a mirror, say so: `touch {shlex.quote(str(machine.rows / MIRRORED_FILE))}`."
                        " Otherwise its failure can lose every object: leave out --rows, or accept that with --trial"
                    )
                self._refuse(
                    path,
                    f"{subject} with {data_or_rows_on[shared]}, so two copies could be lost at once",
                    remedy,
                )

    def _exclude_for_lack_of_cluster(self) -> None:
        """The new disks have no cluster to join, and may not create one."""
        for path in (*self.served, *self._unconfirmed_replacements):
            if self._state_file is not None:
                problem = f"it is empty, but {self._state_file} says that this machine has served a cluster"
                remedy = "mount its disks, or name another machine with --join; to found a new cluster, remove that file"
            else:
                problem = "it is empty, and the cluster may be on a disk that cannot be used now"
                remedy = "mend the other disks first, or name another machine with --join"
            self._exclude(path, "waiting", problem, remedy)


def with_path(path: Path, problem: str) -> str:
    """Make the path the subject of the problem."""
    return f"{path}{problem.removeprefix('it')}" if problem.startswith("it ") else f"{path}: {problem}"


def _disks(*locations: Location | None) -> list[str]:
    return [disk for location in locations if location for disk in sorted(location.disks)]


def _find_shared(members: Mapping[Path, DiskScan]) -> dict[Path, Path]:
    first_on: dict[str, Path] = {}
    shares: dict[Path, Path] = {}
    for path, scan in sorted(members.items()):
        for disk in _disks(scan.location):
            if (first := first_on.setdefault(disk, path)) != path:
                shares[path] = shares.get(first, first)
    return shares


def _mount_warning(path: Path, suspicion: str) -> str:
    remedy = (
        f"mount the disks; if they are lost, replace them by these directories: {_approval_command(path)}"
    )
    return f"{path} is empty, and {suspicion}; {remedy}"


def _in_different_clusters(first: DiskScan, second: DiskScan) -> bool:
    """Keys are compared only if an id is missing, because a disk may have missed a key rotation."""
    if first.known.cluster_id and second.known.cluster_id:
        return first.known.cluster_id != second.known.cluster_id
    return bool(first.key_digests and second.key_digests) and first.key_digests.isdisjoint(second.key_digests)


def _is_same_disk_and_mount(now: DiskScan, before: DiskScan) -> bool:
    return now.key == before.key and not now.known_location.stamp.is_remount_of(before.known_location.stamp)


def _mount_remedy(point: str) -> str:
    return f"mount it: `mount {shlex.quote(point)}`"


def _approval_command(path: Path, *, create: bool = False, key_from: Path | None = None) -> str:
    """The shell command that approves a directory, after creating it or copying the cluster key of `key_from` into it."""
    preparation = f"mkdir -p {shlex.quote(str(path))} && " if create else ""
    if key_from is not None:
        script = f"1e cat {shlex.quote(str(key_from / KEY_FILE))}"
        preparation += f"{shlex.join(['sed', '-i', script, str(path / KEY_FILE)])} && "
    return f"`{preparation}touch {shlex.quote(str(path / USE_FILE))}`"
