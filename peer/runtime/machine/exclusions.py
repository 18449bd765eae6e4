"""The messages that tell the operator why no peer process is started for a data directory, and what to do."""

import shlex
from pathlib import Path
from typing import Literal, NamedTuple

from peer.base.reports.disk_fault import DiskFault
from peer.health.status.faults.advice import advice, step
from peer.runtime.cluster_file import left_behind
from peer.runtime.machine.disk_scan import DiskScan
from peer.storage.datadir import KEY_FILE, MIRRORED_FILE, USE_FILE

ExcludedState = Literal["not_mounted", "failed", "waiting", "left"]
"""A disk is "waiting" for the operator. It has "left" if it was replaced, or removed on request."""

_CHECK_DISK = "read the kernel's log (`dmesg`), then mount the disk again, or an empty one in its place"
# The standard sentence on restoring from a backup. `otherwise` is the condition under which it applies.
_RESTORE = advice(step("restore", otherwise="all disks of the cluster are lost for good")).remedy


class Exclusion(NamedTuple):
    """Why a path gets no peer. `problem` calls the path "it"."""

    state: ExcludedState
    problem: str
    remedy: str
    fault: DiskFault = {}  # noqa: RUF012
    """Facts from which `atoll status` chooses its advice: whether the disk is `broken` or still `readable`, where it
    should be mounted (`mount_point`), and the command that accepts it as it is (`approval`)."""


def with_path(path: Path, problem: str) -> str:
    """Make the path the subject of the problem."""
    return f"{path}{problem.removeprefix('it')}" if problem.startswith("it ") else f"{path}: {problem}"


def with_last_resort(exclusion: Exclusion) -> Exclusion:
    """Extend the remedy for a machine that has no usable disk, where this disk may hold the only copy."""
    remedy = exclusion.remedy.replace(_CHECK_DISK, f"{_CHECK_DISK} if other machines have the data")
    if exclusion.fault.get("readable"):
        remedy += (
            ". If it stays read-only, copy all of it to a new disk (`cp -a`), and mount that in its place"
        )
    return exclusion._replace(remedy=f"{remedy}. {_RESTORE.rstrip('.')}")


def approval_command(path: Path, *, create: bool = False, key_from: Path | None = None) -> str:
    """Return the command by which the operator accepts a directory as it is.

    The command can first create the directory. If it has missed a key rotation, it gets the cluster keys of `key_from`.
    """
    preparation = f"mkdir -p {shlex.quote(str(path))} && " if create else ""
    if key_from is not None:
        # This command of GNU sed inserts the other file before line 1, because the newest key must come first.
        script = f"1e cat {shlex.quote(str(key_from / KEY_FILE))}"
        preparation += f"{shlex.join(['sed', '-i', script, str(path / KEY_FILE)])} && "
    return f"{preparation}touch {shlex.quote(str(path / USE_FILE))}"


# --- problems that the scan has found


def damaged(path: Path, scan: DiskScan) -> Exclusion:
    exclusion = _from_message("failed", path, scan.damage)
    return exclusion._replace(fault=exclusion.fault | {"readable": scan.is_read_only})


def unusable(path: Path, scan: DiskScan) -> Exclusion:
    return _from_message("waiting", path, scan.refusal or scan.in_use)


def locked(path: Path, scan: DiskScan) -> Exclusion:
    return _from_message("waiting", path, scan.locked.replace(f"{path / KEY_FILE} ", f"its {KEY_FILE} ", 1))


def _from_message(state: ExcludedState, path: Path, message: str) -> Exclusion:
    """Split an error message of the form "PATH is ...; remedy". An error without a remedy is put down to the disk."""
    if message.startswith(f"{path} "):
        message = f"it{message.removeprefix(str(path))}"
    problem, separator, remedy = message.rpartition("; ")
    return (
        Exclusion(state, problem, remedy)
        if separator
        else Exclusion(state, message, _CHECK_DISK, {"broken": True})
    )


# --- directories that conflict


def same_directory(other: Path) -> Exclusion:
    return Exclusion("waiting", f"it is the same directory as {other}", "give each directory once")


def nested(other: Path, *, is_inner: bool) -> Exclusion:
    problem = f"it lies inside {other}" if is_inner else f"it contains {other}"
    return Exclusion("waiting", problem, "give directories that lie side by side")


def other_cluster_than_disk(other: Path) -> Exclusion:
    problem = f"it belongs to another cluster than {other}"
    return Exclusion("waiting", problem, "give only the disks of one cluster")


def other_cluster_than_machine(its_cluster: str, our_cluster: str, state_file: Path | None) -> Exclusion:
    remedy = "leave it out"
    if state_file:
        remedy += f", or remove {state_file} if this machine is to serve that cluster"
    return Exclusion(
        "waiting", f"it belongs to cluster {its_cluster}, and this machine to {our_cluster}", remedy
    )


def copy_of(other: Path, peer_name: str) -> Exclusion:
    problem = f"it holds the same peer as {other}, {peer_name}, so one is a copy"
    return Exclusion("waiting", problem, "leave the older one out")


# --- members


def removed(path: Path, peer_name: str, key_from: Path | None) -> Exclusion:
    command = approval_command(path, key_from=key_from)
    remedy = f"leave it out; or, if files are missing or you want it back, let it join again: `{command}`"
    return Exclusion("left", f"its peer {peer_name} was removed or replaced on request", remedy)


def replaced(peer_name: str) -> Exclusion:
    remedy = (
        "leave it out; or empty it once the cluster is healthy and no file is missing, and it joins as a new disk."
        ' If files are missing, see "A disk has files that the cluster lacks" in docs/recover.md'
    )
    return Exclusion("left", f"its peer {peer_name} was replaced by another disk", remedy)


def diverged(path: Path, scan: DiskScan) -> Exclusion:
    """The cluster has continued without this disk, which may hold writes of its own. The remedy is to export them."""
    was_only_member = scan.known.members == {scan.member}  # in the ring that this disk last saw
    problem, remedy = left_behind(path, alone=was_only_member)
    return Exclusion("waiting", problem, remedy)


def io_error(path: Path, scan: DiskScan) -> Exclusion:
    problem, approval = f"its peer {scan.name} has met an I/O error", approval_command(path)
    if scan.rows:
        problem += f", here or at its database in {scan.rows.real.parent}"
        remedy = f"see in `dmesg` which disk has failed, and mount it again; then `{approval}`"
    else:
        remedy = f"{_CHECK_DISK}; to go on with it as it is: `{approval}`"
    return Exclusion("failed", problem, remedy, {"approval": approval, "broken": not scan.rows})


def rows_missing(path: Path, scan: DiskScan, others_have: Literal["all", "some", "none"]) -> Exclusion:
    recovery = {
        "all": f"mount another in its place, and let the peer copy them from the others: `{approval_command(path)}`",
        "some": 'the other disks may lack some of the metadata: see "A lost majority" in docs/troubleshoot.md;'
        f" once the cluster answers without this disk, mount another for the database, and run `{approval_command(path)}`",
        "none": "no other disk has the metadata, so no object can be read: restore a backup into a new cluster",
    }
    remedy = f"mount their disk; if that is lost, {recovery[others_have]}"
    fault: DiskFault = {"approval": approval_command(path)} if others_have == "all" else {}
    fault["missing_rows"] = scan.lost_rows
    return Exclusion("not_mounted", f"its rows are missing at {scan.lost_rows}", remedy, fault)


# --- empty directories


def not_mounted(path: Path, mount_point: str) -> Exclusion:
    where = "there" if mount_point == str(path) else f"at {mount_point}"
    return Exclusion(
        "not_mounted", f"no disk is mounted {where}", _mount_remedy(mount_point), {"mount_point": mount_point}
    )


def rows_not_mounted(mount_point: str, lost_rows: str = "") -> Exclusion:
    problem = f"no disk is mounted at {mount_point}, for its rows"
    fault: DiskFault = {"missing_rows": lost_rows} if lost_rows else {}
    return Exclusion("not_mounted", problem, _mount_remedy(mount_point), fault)


def _mount_remedy(mount_point: str) -> str:
    return f"mount it: `mount {shlex.quote(mount_point)}`"


def does_not_exist(path: Path) -> Exclusion:
    remedy = f"mount its disk, or create it, which --join never does: `mkdir -p {shlex.quote(str(path))}`"
    return Exclusion("not_mounted", "it does not exist", remedy)


def no_cluster_to_join(state_file: Path | None) -> Exclusion:
    if state_file is not None:
        problem = f"it is empty, but {state_file} says that this machine has served a cluster"
        remedy = (
            "mount its disks, or name another machine with --join; to found a new cluster, remove that file"
        )
    else:
        problem = "it is empty, and the cluster may be on a disk that cannot be used now"
        remedy = "mend the other disks first, or name another machine with --join"
    return Exclusion("waiting", problem, remedy)


def rows_were_used(path: Path, scan: DiskScan, rows: Path) -> Exclusion:
    command = approval_command(path, create=not scan.exists)
    remedy = f"mount those disks; if they are lost, found a new cluster: `{command}`"
    return Exclusion("waiting", f"it has no peer, but {rows} holds the databases of earlier disks", remedy)


# --- empty directories that may be the mount points of unmounted disks
# HOLDS_OTHER_FILES, `shares_file_system` and `too_small` each give a `suspicion`: a sign that a directory is no new disk.

HOLDS_OTHER_FILES = "its file system holds other files"


def shares_file_system(other: Path) -> str:
    return f"shares its file system with {other}"


def too_small(size_bytes: int, dead_bytes: int) -> str:
    """`dead_bytes` is the size of the dead disk that the directory would replace."""
    return f"has only {size_bytes * 100 // dead_bytes} % of that disk's size"


def unconfirmed_replacement(path: Path, scan: DiskScan, dead_name: str, suspicion: str) -> Exclusion:
    command = approval_command(path, create=not scan.exists)
    remedy = f"mount the disk of {dead_name}; if that is lost, replace it by this directory: `{command}`"
    return Exclusion(
        "waiting", f"it is empty where {dead_name} was, but {suspicion}", remedy, {"approval": command}
    )


def mount_warning(path: Path, suspicion: str) -> str:
    remedy = (
        f"mount the disks; if they are lost, replace them by these directories: `{approval_command(path)}`"
    )
    return f"{path} is empty, and {suspicion}; {remedy}"


# --- new directories that would fail together with another


def rows_inside(rows: Path | None, other: Path) -> Exclusion:
    return Exclusion("waiting", f"--rows {rows} lies inside {other}", "give a directory beside the disks")


def fragments_share_disk(other: Path) -> Exclusion:
    problem = f"it shares a disk with {other}, so two fragments could be lost at once"
    return Exclusion("waiting", problem, "give each its own disk, or accept that with --trial")


def copies_share_disk(other: Path, replicas: int) -> Exclusion:
    problem = f"it shares a disk with {other}, so two copies could be lost at once"
    return Exclusion("waiting", problem, _separate_disks_remedy(replicas))


def rows_share_disk(other: Path, replicas: int, rows: Path | None) -> Exclusion:
    problem = f"its database would share a disk with {other}, so two copies could be lost at once"
    if not rows:
        return Exclusion("waiting", problem, _separate_disks_remedy(replicas))
    remedy = (
        f"if {rows} is a mirror, say so: `touch {shlex.quote(str(rows / MIRRORED_FILE))}`."
        " Otherwise its failure can lose every object: leave out --rows, or accept that with --trial"
    )
    return Exclusion("waiting", problem, remedy)


def _separate_disks_remedy(replicas: int) -> str:
    return f"give each its own disk, name {replicas} machines with --join, or accept that with --trial"
