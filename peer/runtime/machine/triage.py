"""Decides which data directories of a machine get a peer. Each of the others gets an `Exclusion`: a problem and a remedy.

The checks protect data. They exclude a directory if a peer there might write to a bare mount point (one whose disk is not
mounted), serve a stale copy, or put two copies on one disk. This module does no I/O.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Literal

from atoll.errors import StartupError, invalid_argument
from peer.runtime.machine import exclusions
from peer.runtime.machine.disk_scan import DiskScan
from peer.runtime.machine.disk_sharing import DiskSharing
from peer.runtime.machine.exclusions import Exclusion
from peer.runtime.machine.mounts import Location
from peer.runtime.machine.roster import RosterEntry
from peer.runtime.machine.roster_check import MIN_SIZE_RATIO, RosterCheck
from peer.runtime.machine.settings import MachineConfig


class Triage:
    """All paths start in `served`, and each check of `decide` moves some to `excluded`.

    To *refuse* a path is to exclude it as bad input from the operator, which can keep the whole machine from starting.
    """

    def __init__(
        self, machine: MachineConfig, check: RosterCheck, is_listed: bool, state_file: Path | None
    ) -> None:
        """`state_file` is the copy of the roster outside the data disks, if one exists.

        `is_listed` says whether the list of machines in `--join` includes this one, so that it is not counted twice.
        """
        self._machine, self._check, self._is_listed, self._state_file = machine, check, is_listed, state_file
        self.served = dict(check.scans)
        self.excluded: dict[Path, Exclusion] = {}
        self.replaces: dict[Path, RosterEntry] = {}
        self.shares: dict[Path, Path] = {}
        """For a member on the same disk as an earlier one, the path of that one. Both are served."""
        self.may_bootstrap = False
        self.mount_warning = ""
        self._refused: set[Path] = set()
        self._unconfirmed_replacements: list[Path] = []
        self._fatal: list[Path] = []
        """The paths that keep the machine from starting."""

    def decide(self, failed: Mapping[Path, DiskScan]) -> None:
        """Run all checks. Raises if the machine must not start.

        For each peer that met an I/O error, `failed` has the scan from which it was started.
        """
        check = self._check
        self._refuse_overlaps()
        self._refuse_foreign_and_copied()
        check.record_present(self.served)
        for path, scan in list(self.served.items()):
            if not scan.member:
                self._check_empty(path, scan)
            elif check.present[path].retired:
                self._exclude(path, self._why_retired(path, scan))
            elif path not in check.running:
                self._check_member(path, scan, failed.get(path))
        self._exclude_split_brain()
        self._exclude_if_rows_were_used()  # first, because bare mount points also share a disk
        self._check_shared_disks()
        self._check_whole_machine()
        if self._fatal and not check.running:  # running peers are never stopped for bad input
            self._raise_for(self._fatal[0])

    def _exclude(self, path: Path, exclusion: Exclusion) -> None:
        self.excluded[path] = exclusion
        self.served.pop(path, None)

    def _refuse(self, path: Path, exclusion: Exclusion, *, always_fatal: bool = False) -> None:
        """Exclude a path as bad input. If it has never been served, that keeps the machine from starting.

        Otherwise a faulty disk is likelier than a typing error, and one disk must not stop the rest (DISK-5).
        """
        self._refused.add(path)
        if always_fatal or not self._check.was_used(path):
            self._fatal.append(path)
        self._exclude(path, exclusion)

    # --- directories that conflict. Of two, the earlier one in `served` is kept.

    def _refuse_overlaps(self) -> None:
        kept: dict[Path, Location] = {}
        for path, scan in list(self.served.items()):
            if scan.location is None:
                continue
            if overlap := _find_overlap(scan.location, kept):
                self._refuse(path, overlap)
            else:
                kept[path] = scan.location

    def _refuse_foreign_and_copied(self) -> None:
        kept: dict[Path, DiskScan] = {}
        for path, scan in list(self.served.items()):
            if not scan.member:
                continue
            ours, theirs = self._check.previous.cluster, scan.known.cluster_id
            foreign = [earlier for earlier in kept if _in_different_clusters(scan, kept[earlier])]
            originals = [earlier for earlier in kept if self._is_same_member(scan, kept[earlier])]
            if foreign:
                # If the rosters on the disks do not show which of the two belongs to this machine, neither starts.
                is_unclear = not self._check.is_machine_certain
                self._refuse(path, exclusions.other_cluster_than_disk(foreign[0]), always_fatal=is_unclear)
            elif ours and theirs and ours != theirs:
                self._refuse(path, exclusions.other_cluster_than_machine(theirs, ours, self._state_file))
            elif originals:
                self._refuse(path, exclusions.copy_of(originals[0], scan.name))
            else:
                kept[path] = scan

    def _is_same_member(self, first: DiskScan, second: DiskScan) -> bool:
        if first.member == second.member or first.key == second.key:  # `key` is the first id that a disk had
            return True
        entry = self._check.previous_entry(first)
        return entry is not None and entry == self._check.previous_entry(second)

    # --- members

    def _check_member(self, path: Path, scan: DiskScan, scan_before_error: DiskScan | None) -> None:
        """Exclude a member whose peer is not running, if it must not be started."""
        has_failed = scan_before_error is not None and _is_same_disk_and_mount(scan, scan_before_error)
        # A `refusal` blames the configuration, such as wrong permissions. But after an I/O error the disk is the likelier
        # cause, unless the operator has vouched for it.
        is_misconfigured = scan.refusal and (scan.approved or not has_failed)
        if scan.in_use or is_misconfigured:
            self._refuse(path, exclusions.unusable(path, scan))
        elif scan.damage:
            self._exclude(path, exclusions.damaged(path, scan))
        elif scan.locked:  # no refusal, as the master key's medium or server may come up later
            self._exclude(path, exclusions.locked(path, scan))
        elif scan.lost_rows and not scan.approved:
            self._exclude(path, exclusions.rows_missing(path, scan, self._rows_on_other_disks()))
        elif mount_point := self._check.missing_mount(self._machine.rows or path / "rows", scan.new_rows):
            # The operator's approval is for a new database, but not for one on the system's disk (DISK-2).
            self._exclude(path, exclusions.rows_not_mounted(mount_point, scan.lost_rows))
        elif scan.approved:
            return
        elif scan.marked_failed or has_failed:
            # Until the disk is mounted again, the page cache may show data that the disk does not hold (DISK-4).
            self._exclude(path, exclusions.io_error(path, scan))

    def _rows_on_other_disks(self) -> Literal["all", "some", "none"]:
        """A member has lost its database. Return how much of it the rest of the cluster surely has."""
        # Its own ring may be older than `atoll recover epoch`.
        rings = [self._check.scans[path].known for path in self._check.present]
        ring = max(rings, key=lambda known: known.order)
        without_rows = ring.members & {
            other.member for other in self._check.scans.values() if other.lost_rows
        }
        if without_rows and without_rows == ring.members:
            return "none"
        # With fewer machines (zones) than copies, this machine has several copies of a row, and may have lost them all.
        if len(without_rows) > 1 and ring.zones < ring.replicas:
            return "some"
        return "all"

    def _why_retired(self, path: Path, scan: DiskScan) -> Exclusion:
        """Explain why a disk is no longer a member: it has `left` on request, or another disk has replaced it."""
        if scan.known.left and not scan.approved and not self._check.has_successor(scan):
            return exclusions.removed(path, scan.name, self._newer_key_source(scan))
        if self._may_have_unique_writes(scan):
            return exclusions.diverged(path, scan)
        return exclusions.replaced(scan.name)

    def _newer_key_source(self, scan: DiskScan) -> Path | None:
        """If the scanned disk has missed a rotation of the cluster key, return a disk that has the current key."""
        # The disk with the newest ring has the current key.
        newest = max(self.served, key=lambda path: self.served[path].known.order)
        current_keys = self.served[newest].key_digests
        return newest if current_keys and current_keys.isdisjoint(scan.key_digests) else None

    def _may_have_unique_writes(self, scan: DiskScan) -> bool:
        """Whether a replaced disk may have writes that the others lack because of a forced ring."""
        ring = scan.known
        if ring.members == {scan.member}:  # only a forced ring can have replaced a ring's last member
            return True
        other_rings = [self._check.scans[path].known for path in self._check.present]
        if any(other.generation != ring.generation for other in other_rings):
            return True
        # Two sides that were both forced have the same generation, but no member in common.
        was_forced = ring.generation > 0
        return was_forced and any(ring.members.isdisjoint(other.members) for other in other_rings)

    def _exclude_split_brain(self) -> None:
        """If two disks remember rings without a common member, serve only one side (DISK-6).

        Both sides may have accepted writes. The excluded one keeps its data for the operator.
        """
        running = self._check.running
        rings = {path: scan.known for path, scan in self.served.items() if scan.member in scan.known.members}
        if not rings:
            return
        local_members = {scan.member for scan in self.served.values()}
        with_majority = {
            path for path, ring in rings.items() if 2 * len(ring.members & local_members) > len(ring.members)
        }
        answering_clients = with_majority.intersection(running)
        # The ring that is answering clients wins, or else the newest one.
        winner = rings[max(rings, key=lambda path: (path in answering_clients, rings[path].order))]
        for path, ring in rings.items():
            # A side can have accepted writes of its own only if it has a majority here, or if a ring was forced.
            may_diverge = path in with_majority or ring.generation > 0 or winner.generation > 0
            if may_diverge and path not in running and ring.members.isdisjoint(winner.members):
                self._exclude(path, exclusions.diverged(path, self._check.scans[path]))

    # --- empty directories

    def _check_empty(self, path: Path, scan: DiskScan) -> None:
        """Exclude an empty directory unless it is a new disk. Note which dead disk it replaces, if any."""
        check, rows = self._check, self._machine.rows
        dead = check.missing_at(path)  # the member that the roster expects here
        pending_join = scan.pending_join  # a note that this directory has begun to join, and whom it replaces
        if pending_join and dead and not pending_join.replaces:
            # A real replacement would name the dead disk. So this note is old, and was hidden while that disk was mounted.
            pending_join = None
        is_intended = scan.approved or pending_join is not None
        if not is_intended and (mount_point := check.missing_mount(path, scan.location)):
            self._exclude(path, exclusions.not_mounted(path, mount_point))
        elif scan.damage:
            self._exclude(path, exclusions.damaged(path, scan))
        elif scan.refusal or scan.in_use:
            self._refuse(path, exclusions.unusable(path, scan))
        elif not scan.exists and self._machine.join:
            self._exclude(path, exclusions.does_not_exist(path))
        elif rows and (mount_point := check.missing_mount(rows, scan.rows)):
            self._exclude(path, exclusions.rows_not_mounted(mount_point))
        elif pending_join:
            if pending_join.replaces in check.absent:
                self.replaces[path] = check.absent[pending_join.replaces]
        elif dead:
            self._check_replacement(path, scan, dead)

    def _check_replacement(self, path: Path, scan: DiskScan, dead: RosterEntry) -> None:
        if not scan.approved and (suspicion := self._why_not_a_new_disk(path, scan, dead.total_bytes)):
            self._unconfirmed_replacements.append(path)
            self._exclude(path, exclusions.unconfirmed_replacement(path, scan, dead.name, suspicion))
        else:
            self.replaces[path] = dead

    def _why_not_a_new_disk(self, path: Path, scan: DiskScan, dead_bytes: int = 0) -> str:
        """Return a sign that an empty directory is not a new disk in place of a dead one, or "".

        It is not enough that the directory is a mount point, because in a container it always is one.
        """
        location = scan.known_location
        for other_path, other in self._check.scans.items():
            if other_path != path and other.location and other.location.pool == location.pool:
                return exclusions.shares_file_system(other_path)
        if not scan.has_own_file_system:
            return exclusions.HOLDS_OTHER_FILES
        if location.total_bytes < MIN_SIZE_RATIO * dead_bytes:
            return exclusions.too_small(location.total_bytes, dead_bytes)
        return ""

    def _check_shared_disks(self) -> None:
        """Refuse a new directory that could fail together with another one. Members only get a warning."""
        check = self._check
        members = {path: check.scans[path] for path, entry in check.present.items() if not entry.retired}
        sharing = DiskSharing(self._machine, members, is_listed=self._is_listed)
        self.shares = sharing.members_at_risk(self.served)
        for path, scan in list(self.served.items()):
            if not scan.member and (exclusion := self._check_rows_location(scan) or sharing.add(path, scan)):
                self._refuse(path, exclusion)

    def _check_rows_location(self, scan: DiskScan) -> Exclusion | None:
        for other_path, other in self._check.scans.items():
            if scan.rows and other.location and other.location.contains(scan.rows):
                return exclusions.rows_inside(self._machine.rows, other_path)
        return None

    # --- the machine as a whole

    @property
    def _is_new_machine(self) -> bool:
        return self._state_file is None and not self._check.previous.disks and not self._check.present

    def _check_whole_machine(self) -> None:
        """Decide whether the machine may create a cluster, and whether it should exit rather than wait for its disks."""
        if self._is_new_machine:
            self.may_bootstrap = not self.excluded  # an excluded path might hold an existing cluster (DISK-3)
            self.mount_warning = self._find_mount_warning()
        self._exclude_if_no_cluster()
        if self._is_new_machine:
            # It has no data to serve yet, so the operator should first mount all its disks.
            self._fatal += self._paths_in_state("not_mounted")
        elif not self.served:
            self._add_advice_to_restore()
        # A disk that is not mounted or has failed may come back. The state "waiting" means that the operator must decide.
        all_need_operator = self._paths_in_state("waiting") == list(self.excluded)
        if not self.served and all_need_operator:
            self._fatal += self.excluded

    def _exclude_if_rows_were_used(self) -> None:
        """Databases in `--rows` show that this machine had disks, which may just not be mounted (DISK-3)."""
        rows, scans = self._machine.rows, self._check.scans.values()
        is_intended = self._machine.join or any(scan.approved or scan.pending_join for scan in scans)
        if self._is_new_machine and rows and not is_intended and any(scan.rows_were_used for scan in scans):
            for path, scan in list(self.served.items()):
                self._exclude(path, exclusions.rows_were_used(path, scan, rows))

    def _find_mount_warning(self) -> str:
        # With `--trial`, the operator accepts directories that are not disks of their own.
        if self._machine.trial or any(scan.approved for scan in self.served.values()):
            return ""
        for path, scan in self.served.items():
            if suspicion := self._why_not_a_new_disk(path, scan):
                return exclusions.mount_warning(path, suspicion)
        return ""

    def _exclude_if_no_cluster(self) -> None:
        """Exclude the new disks if they have no cluster to join, and may not create one."""
        if self.may_bootstrap or self._machine.join or any(scan.member for scan in self.served.values()):
            return
        for path in (*self.served, *self._unconfirmed_replacements):
            self._exclude(path, exclusions.no_cluster_to_join(self._state_file))

    def _add_advice_to_restore(self) -> None:
        """Extend the remedies of a machine without a usable disk: say how to save its data, or restore a backup."""
        for path, exclusion in self.excluded.items():
            is_retired = exclusion.state == "left"
            if not is_retired and path not in self._refused:
                self.excluded[path] = exclusions.with_last_resort(exclusion)

    def _paths_in_state(self, state: exclusions.ExcludedState) -> list[Path]:
        return [path for path, exclusion in self.excluded.items() if exclusion.state == state]

    def _raise_for(self, path: Path) -> None:
        """Raise Invalid for bad input, and StartupError if the cause may pass by itself."""
        exclusion = self.excluded[path]
        message = f"{exclusions.with_path(path, exclusion.problem)}; {exclusion.remedy}"
        if path in self._refused and not self._check.scans[path].in_use:
            raise invalid_argument(message)
        raise StartupError(message)


def _find_overlap(location: Location, others: Mapping[Path, Location]) -> Exclusion | None:
    for other_path, other in others.items():
        is_inner, is_outer = other.contains(location), location.contains(other)
        if is_inner and is_outer:
            return exclusions.same_directory(other_path)
        if is_inner or is_outer:
            return exclusions.nested(other_path, is_inner=is_inner)
    return None


def _in_different_clusters(first: DiskScan, second: DiskScan) -> bool:
    """Compare the cluster ids. Only if one is missing, compare the cluster keys, of which a disk may have an old one."""
    if first.known.cluster_id and second.known.cluster_id:
        return first.known.cluster_id != second.known.cluster_id
    return bool(first.key_digests and second.key_digests) and first.key_digests.isdisjoint(second.key_digests)


def _is_same_disk_and_mount(now: DiskScan, before: DiskScan) -> bool:
    return now.key == before.key and not now.known_location.stamp.is_remount_of(before.known_location.stamp)
