"""The preflight checks of `atoll setup`, which run before it changes anything (SETUP-1).

They cover the machine, its disks and options, the backup's location, and the path of the recovery kit. This module also
predicts the resulting ring, so that setup can show capacity and fault tolerance in advance.
"""

import os
import re
import secrets
import tempfile
import time
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from atoll.base.addresses import covers
from atoll.errors import Conflict, Invalid, StartupError, Unavailable
from peer.base.memory import Budget, memory_bytes
from peer.health.alerts.message import Message
from peer.identity.accounts.names import check_name
from peer.network.tls.certificates import Pair, Unusable, context_of, names_in
from peer.runtime import examine, founding, preflight
from peer.runtime.join import member_of
from peer.runtime.machine import database_moves, disks, network_identity
from peer.runtime.machine.admission import plan_arrivals
from peer.runtime.machine.first_epoch import first_epoch
from peer.runtime.machine.mounts import FSTAB, location_of, shares_disk
from peer.runtime.machine.settings import MachineConfig, parse_code
from peer.runtime.mail import receivers_of
from peer.runtime.settings import SMTP_LOG, PeerConfig
from peer.services.backup import target_checks
from peer.services.backup.guarded_stores import guarded_store, require_allowed_address
from peer.services.backup.target import marks
from peer.services.backup.target.creation import require_empty, require_not_nested
from peer.services.backup.target.store import Address, Credentials
from peer.services.clusterkey.sealed import opened_if_possible, with_plain_root
from peer.storage.datadir import HARMLESS, MIRRORED_FILE, PEER_FILE, floor_bytes, read_json
from peer.storage.relocation import is_own_folder
from ring.changes import Arrival, admitted, completed, rebalanced
from ring.epoch import Epoch
from ring.levels import READS
from ring.space import usable_bytes
from tools.clikit.common_options import read_secret
from tools.clikit.recovery_kit import CLUSTER, MASTER, KitTarget
from tools.clikit.setup_state import Task
from tools.serve.command import machines_in
from tools.setup import firewall, messages, options, system
from tools.setup.host import fetch_ring
from tools.setup.options import SMTP_PASSWORD
from tools.setup.plan import SetupPlan
from tools.setup.versions import Versions

MIN_CLOCK_S = 1_767_225_600
"""2026-01-01. A clock that shows an earlier time has not been set."""
MAX_REBALANCE_STEPS = 16
PLACEHOLDER_UID = 1
"""Used to test chown while the service's user does not exist yet."""
RESERVED_FRACTION = 0.05
"""The share of a disk that ext4 reserves for root."""
_MOUNT_POINTS = ("/mnt/", "/media/")
_MOUNT_ADVICE = "mount a disk there; setup formats and mounts nothing"
_TWO_MACHINES_WARNING = (
    "with two machines both are needed: if one stops, storage can go offline. Add a third one soon;"
    " otherwise a backup is the better use for this machine"
)


class Preflight:
    """Checks a plan against this machine. A fatal problem raises, and any other is added to the plan's warnings.

    The constructor checks the machine, the disks and the options. The caller runs the public checks later, once the
    plan has decided on backups and the kit.
    """

    def __init__(self, plan: SetupPlan, ring: Epoch | None) -> None:
        """`ring` is the current ring if this machine's service is running."""
        self._plan, self._warn, self.ring = plan, plan.warnings.append, ring
        self.is_running = system.is_running()
        self._check_machine()
        if plan.task is Task.JOIN and ring is None:
            self.ring = self._ring_to_join()
        if self.ring and self.ring.format_level > READS:  # READS is the newest format that this version reads
            raise Conflict(
                "the cluster's format is newer than this version of Atoll; install the others' version"
            )
        keys = plan.host.secrets.get(CLUSTER, "").split() if plan.host.member_dir else plan.kit.keys(CLUSTER)
        self.versions = Versions(plan.host, self.ring, keys)
        self.versions.check()
        self.move_plan: database_moves.MovePlan | None = None  # with --rows
        disk_plan = self._check_disks()
        self.directories = [disk.path for disk in disk_plan.disks if disk.peer]
        self.new_peers = [disk.peer for disk in disk_plan.disks if disk.peer and disk.state == "new"]
        self._peer = disk_plan.peer  # the configuration that all peers share; above, each disk's own
        self._check_options()
        self.planned_ring = self._predict_ring(disk_plan.machine.code)
        members = self.ring.members if self.ring else ()
        other_hosts = {member.host for member in members} - {self._peer.advertised_host}
        plan.warnings += firewall.warnings(
            plan.host, self._peer, has_other_machines=self._has_other_machines, other_hosts=other_hosts
        )

    @property
    def _has_other_machines(self) -> bool:
        hosts = {member.host for member in self.ring.members} if self.ring else set()
        machines = self._plan.input_kit.machines if self._plan.task is Task.REINSTALL else {}
        return bool(self._plan.options.get("join")) or len(hosts) > 1 or len(machines) > 1

    def _check_machine(self) -> None:
        plan, service = self._plan, system.unit_status()
        if time.time() < MIN_CLOCK_S:
            raise Invalid(
                f"the clock shows {time.strftime('%Y-%m-%d')}; set it, as with `timedatectl set-ntp true`"
            )
        has_no_arguments = "atoll serve ;" in service["ExecStart"]  # systemd ends the command line with " ;"
        if service["ExecStart"] and not (has_no_arguments and service["User"] == system.USER):
            raise Conflict(
                f"{service['FragmentPath']} does not run a plain `atoll serve` as the user {system.USER};"
                f" move its options to {plan.host.config_file}, remove it, and run `systemctl daemon-reload`"
            )
        for finding in examine.machine():
            if finding.state == examine.PROBLEM:
                raise StartupError(f"{finding.message}; {finding.remedy}")
            if finding.state == examine.WARNING and finding.check == "clock":
                self._warn(f"{finding.message}; {finding.remedy}")
        plan.warnings.extend(Budget(memory_bytes(), len(plan.host.disks)).warnings())

    def _ring_to_join(self) -> Epoch:
        """Fetch the ring of the cluster that this machine is to join, which also shows that it is reachable."""
        plan, keys = self._plan, self._plan.kit.keys(CLUSTER)
        # Two machines with one host name would be in one zone (failure domain). Only --zone may put them there.
        namesake_address = None if plan.has_chosen_zone else plan.input_kit.machines.get(plan.host.zone)
        if namesake_address and not self.is_running and fetch_ring([namesake_address], keys):
            raise Conflict(
                f"the cluster has a machine named {plan.host.zone} already;"
                " rename this one: hostnamectl set-hostname NAME"
            )
        if not (ring := fetch_ring(seeds := plan.options.get("join", ()), keys)):
            raise Unavailable(
                f"the cluster does not answer at {', '.join(seeds)}; open its ports from 7402 on, TCP and UDP,"
                " or make a new invitation"
            )
        if len(zones := {member.zone for member in ring.members}) == 1 and plan.host.zone not in zones:
            self._warn(_TWO_MACHINES_WARNING)
        return ring

    def _check_disks(self) -> disks.MachinePlan:
        """Plan the disks as `atoll serve` will at its start, and refuse or warn about those with problems."""
        host, machine = self._plan.host, self._machine_config()
        added = [path for path in host.disks if path not in host.configured_dirs or not host.is_installed]
        for path in added:
            if host.disks[path].location:
                needs_own_disk = len(host.disks) > 1 and not (machine.trial or host.disks[path].member)
                self._check_mount(path, needs_own_disk=needs_own_disk)
        scans = host.disks
        if self.is_running:  # it is our own service that uses the disks
            scans = {path: replace(scan, in_use="") for path, scan in scans.items()}
        try:
            identity = network_identity.find_identity(machine)
            disk_plan = disks.make_plan(machine, identity, scans, {})
            if rows := self._plan.answers.rows:
                self.move_plan = database_moves.plan_moves(replace(machine, rows=rows), identity, scans)
        except (Invalid, StartupError) as error:
            # `atoll serve` suggests its flag, which setup does not have.
            raise Invalid(str(error).replace("--trial", f"`trial = true` in {host.config_file}")) from None
        for disk in disk_plan.disks:
            must_be_healthy = disk.path in added and self._plan.task is not Task.REINSTALL
            if scans[disk.path].in_use or (disk.problem and must_be_healthy):
                raise Invalid(disk.message)
            if disk.problem or disk.shares:  # `shares`: another directory is on the same physical disk
                self._warn(disk.message or disk.warning)
        return disk_plan

    def _machine_config(self) -> MachineConfig:
        """The configuration that `atoll serve` will read once the plan is applied."""
        plan, host = self._plan, self._plan.host
        edited = host.configured | plan.changes
        configured = {name: value for name, value in edited.items() if value is not None}
        peer_fields = options.peer_config_fields(configured)
        join = (options.as_text(configured["join"]),) if "join" in configured else ()
        return MachineConfig(
            paths=tuple(host.disks),
            given=peer_fields,
            join=machines_in(join, peer_fields.get("peer_port", network_identity.FIRST_PEER_PORT)),
            trial=options.is_on(configured.get("trial")),
            code=parse_code(configured.get("code")),
            state=system.STATE,
            forces_zone=plan.has_chosen_zone,
        )

    @property
    def _is_lenient(self) -> bool:
        """Whether a badly mounted disk gets only a warning: the disks have data already, or this is a trial."""
        return self._plan.task is Task.REINSTALL or bool(self._plan.options.get("trial"))

    def _check_mount(self, path: Path, *, needs_own_disk: bool) -> None:
        """Check that `path` is on a disk that will be mounted again after a reboot."""
        system.refuse_hidden(path, "mount the disk below /mnt")
        location = location_of(path)
        mount = location.mount
        fstab_mount = location.listed_mount  # where /etc/fstab mounts the disk of `path`, or ""
        fstab_name = str(mount).replace(" ", r"\040")
        if mount == Path("/"):
            # A disk is expected here if /etc/fstab names a mount other than /, or if the path is a usual mount point.
            looks_unmounted = fstab_mount.strip("/") or str(path).startswith(_MOUNT_POINTS)
            if (needs_own_disk or looks_unmounted) and not self._is_lenient:
                problem = (
                    "is on the system's disk"
                    if path.exists()
                    else "does not exist, and would be on the system's disk"
                )
                raise Invalid(f"{path} {problem}; {_MOUNT_ADVICE}")
            key_note = ", beside the master key" if MASTER in self._plan.kit.secrets else ""
            self._warn(f"{path} is on the system's disk{key_note}, and would not survive a reinstallation")
        elif Path(fstab_mount) == mount:
            if not _has_safe_mount_options(fstab_name):
                self._warn(f"give {mount} the options defaults,nofail in {FSTAB}, so that each reboot works")
        elif not (
            location.pool.startswith("zfs") or system.unit_status(system.mount_unit(mount))["FragmentPath"]
        ):
            # Neither ZFS nor a systemd mount unit will mount it.
            self._warn(
                f"{mount} will be missing after a reboot; add {fstab_name} to {FSTAB}, with defaults,nofail"
            )

    def _config_with_secrets(self) -> PeerConfig:
        """The peer's configuration with the alert secrets inline, because their files do not exist yet."""
        secret_texts = {} if self._plan.state.drill else self._plan.kit.secrets
        password = secret_texts.get(SMTP_PASSWORD, "")
        return replace(self._peer, alert=secret_texts.get("alert", ""), smtp_password=password, access_log="")

    def _check_options(self) -> None:
        plan = self._plan
        preflight.refuse_options(self._config_with_secrets())
        self._check_founding_options()
        if plan.work.operator:
            check_name(plan.work.operator)
        if not self.is_running:
            try:
                for peer in (self._peer, *self.new_peers):
                    preflight.try_ports(peer)
            except StartupError as error:
                remedy = f"stop that program, such as `make run`, or set `port` in {plan.host.config_file}"
                raise Conflict(f"{str(error).partition(': ')[0]}; {remedy}") from None
        if "tls-cert" in plan.secret_files:
            self._check_certificate(plan.secret_files["tls-cert"], plan.secret_files["tls-key"])

    def _check_founding_options(self) -> None:
        """Refuse what the service would refuse after its restart."""
        member_dir, configured = self._plan.host.member_dir, self._plan.host.configured
        if member_dir is None or self.ring is None:
            return
        file = configured.get("root-secret-key-file")
        secret = read_secret(file) if file else configured.get("root-secret-key")
        root_key = founding.given_in(
            {"root_access_key": configured.get("root-access-key"), "root_secret_key": secret}
        )
        keys = list(map(bytes.fromhex, self._plan.host.secrets.get(CLUSTER, "").split()))
        ring = with_plain_root(self.ring, keys)
        stored = opened_if_possible(read_json(member_dir / PEER_FILE), keys)
        founding.check((*self._peer.founding, *root_key), stored, ring)

    def _check_certificate(self, certificate: str, key: str) -> None:
        try:
            _, leaf = context_of(Pair(certificate.encode(), key.encode()))
        except Unusable as error:
            raise Invalid(f"--tls-cert: {error}") from None
        if not leaf.not_valid_before_utc.timestamp() <= time.time() < leaf.not_valid_after_utc.timestamp():
            raise Invalid("the certificate has expired, or is not valid yet; give a valid one as --tls-cert")
        name = self._plan.answers.name  # --name: a host name or a URL
        if name and "://" not in name and not covers(names_in(leaf), self._peer.public_url):
            raise Invalid(f"the certificate is for {', '.join(names_in(leaf))}, not for {name}")

    def _predict_ring(self, code: str) -> Epoch | None:
        """Return the ring after the new disks have joined and all data has moved. None if that cannot be predicted."""
        scans = self._plan.host.disks
        members = [
            member_of(peer, secrets.token_hex(8), scans[peer.data].known_location.total_bytes)
            for peer in self.new_peers
        ]
        if self.ring is None:
            has_cluster_disk = self._plan.host.member_dir is not None
            is_new_cluster = members and not has_cluster_disk
            return first_epoch(self.new_peers[0], code, members) if is_new_cluster else None
        ring = balanced_ring(self.ring)
        if self._plan.changes_zone:
            own_ids, zone = {scan.member for scan in scans.values()}, self._plan.host.zone
            moved = (
                replace(member, zone=zone) if member.id in own_ids else member for member in ring.members
            )
            ring = balanced_ring(replace(ring, members=tuple(moved)))
        joining = plan_arrivals(
            [Arrival(member) for member in members], ring, guess_replacements=True, has_unique_zone=True
        )
        return balanced_ring(admitted(ring, joining)) if joining else ring

    def check_folder(self, folder: Path) -> None:
        self._check_mount(folder, needs_own_disk=False)
        if shares_disk(folder, self.directories) and not self._plan.options.get("trial"):
            problem = f"{folder} is on one of Atoll's disks, and would be lost with it"
            # Refuse if the disk or the backup is new. An arrangement that already exists gets only a warning.
            if self.new_peers or not (folder.is_dir() and any(folder.iterdir())):
                raise Invalid(f"{problem}; choose another disk")
            self._warn(f"{problem}; add a backup on another disk")
        if not folder.parent.is_dir():
            raise Invalid(f"{folder.parent} does not exist; mount the backup's disk, or create that folder")

    def check_rows(self) -> None:
        """Check what only setup knows about the directory of --rows. Without the flag, no database moves."""
        plan = self._plan
        if not (rows := plan.options.get("rows")):
            return
        home = Path(rows)
        if self.move_plan:
            self._check_new_rows(home)
            plan.warnings += self.move_plan.warnings
        elif database_moves.outside(home, plan.host.disks):
            self._warn(f"not all databases are in {home}; to move them: sudo atoll setup --rows {home}")
        for folder in plan.state.folders:
            with suppress(OSError):  # a disk that has failed
                if shares_disk(home, [Path(folder)]):
                    self._warn(
                        f"{home} shares a disk with the backup in {folder}, so both can be lost at once;"
                        " choose another disk"
                    )

    def _check_new_rows(self, home: Path) -> None:
        self._check_mount(home, needs_own_disk=False)
        # `trial` accepts a single SSD, but not a bare mount point.
        if str(home).startswith(_MOUNT_POINTS) and location_of(home).mount == Path("/"):
            raise Invalid(f"{home} is on the system's disk; {_MOUNT_ADVICE}")
        names = set(os.listdir(home)) - HARMLESS - {MIRRORED_FILE}
        are_ours = all(is_own_folder(home / name) for name in names)
        if home.stat().st_uid != system.user_id() and not are_ours:
            raise Invalid(
                f"{home} holds other files, but the user {system.USER} would own it; give an empty directory"
            )

    def check_replaceable(self, used_folders: Collection[str]) -> None:
        """Check that the service's disks can be replaced while it runs. The service's sandbox keeps a disk that is mounted
        directly below / open after `umount`. Such a *pinned* mount is refused, but gets only a warning if it is in use
        already. `used_folders` are the backup folders from earlier runs."""
        pinned_mounts: dict[Path, bool] = {}  # whether each is in use
        for path, is_used in self._directory_usage(used_folders).items():
            with suppress(OSError):  # a disk that has failed
                if system.is_pinned(mount := system.mount_point(location_of(path))):
                    pinned_mounts[mount] = pinned_mounts.get(mount) or is_used
        for mount, is_used in pinned_mounts.items():
            if not (is_used or self._is_lenient):
                raise Invalid(messages.pinned_mount_text(mount, is_refused=True))
            self._warn(messages.pinned_mount_text(mount, is_refused=False))

    def _directory_usage(self, used_folders: Collection[str]) -> dict[Path, bool]:
        """For each directory that the service will write to, whether it was already in use before this run."""
        plan, host = self._plan, self._plan.host
        is_used = {
            path: bool(scan.member) or (host.is_installed and path in host.configured_dirs)
            for path, scan in host.disks.items()
        }
        if metadata_dir := plan.options.get("rows"):
            is_used[Path(metadata_dir)] = host.member_dir is not None and (
                not plan.answers.rows or metadata_dir == host.options.get("rows")
            )
        for folder in plan.state.folders:
            is_used[Path(folder)] = folder in used_folders or os.path.exists(Path(folder, marks.MARKER))
        return is_used

    def check_kit(self) -> None:
        """Check that the kit can be written, is private, and is not stored with the data that its keys protect."""
        path = Path(self._plan.work.kit)
        folders = (*self._plan.host.disks, *map(Path, self._plan.state.folders))
        if any(path.resolve().is_relative_to(folder.resolve()) for folder in folders):
            raise Invalid(f"{path} would lie beside the data that its keys protect; give another --kit")
        try:
            with tempfile.TemporaryFile(dir=path.parent) as file:
                if os.fstat(file.fileno()).st_mode & 0o077:
                    raise Invalid(f"others can read all files in {path.parent}; give another --kit")
                os.fchown(file.fileno(), system.sudo_uid(), -1)  # NFS may refuse that to root
        except OSError as error:
            raise Invalid(f"{path} cannot be written: {error.strerror}; give another --kit") from None

    async def send_test_alert(self) -> None:
        message = Message(
            "Trial: setup reaches you", ["Atoll is being set up. The service sends a second trial."]
        )
        config = self._config_with_secrets()
        # With SMTP_LOG, mails are only written to the log, so there is nothing to test.
        for receiver in receivers_of(config, None) if config.smtp != SMTP_LOG else ():
            if problem := await receiver.send(message, time.time_ns() // 1000):
                raise Unavailable(f"a trial alert has not reached {receiver.name}: {problem}")


def _has_safe_mount_options(fstab_name: str) -> bool:
    """Whether /etc/fstab mounts this disk automatically, and lets the system boot if the disk is missing."""
    entry = rf"(?m)^\s*[^#\s]+\s+{re.escape(fstab_name)}/?\s+\S+\s+(\S+)"
    flags = ",".join(re.findall(entry, system.read_if_exists(FSTAB) or "")).split(",")
    return "x-systemd.automount" in flags or ("nofail" in flags and "noauto" not in flags)


async def probe_target(target: KitTarget) -> None:
    """Raise unless a new backup can be stored at `target`. The probe writes a file there and removes it."""
    address = Address.parse(target.place)
    credentials = Credentials(**target.credentials) if target.credentials else None
    if address.folder and credentials:
        raise Invalid(
            "a folder needs no credentials; leave out --backup-credentials-file and --backup-ca-file"
        )
    if not address.folder:
        await require_allowed_address(address, target.local)
    if not address.folder or os.path.exists(address.folder):
        store = guarded_store(address, credentials, target.local)
        try:
            if await marks.Marks.find(store):
                raise Conflict(
                    f"{address} holds a backup already; choose an empty place, or restore it: --from KIT"
                )
            await require_empty(store)
            if not address.folder:
                await target_checks.check_round_trip(store, address, None)
        finally:
            await store.close()
    await require_not_nested(address, lambda parent: guarded_store(parent, credentials, target.local))
    if address.folder:
        await _probe_folder(Path(address.folder))


async def _probe_folder(folder: Path) -> None:
    """Check that root can write to the folder, and can hand it over to the service's user."""
    uid = system.user_id()
    try:
        with tempfile.TemporaryDirectory(dir=folder if os.path.exists(folder) else folder.parent) as scratch:
            await guarded_store(Address(folder=scratch), None, False).probe()
            if os.stat(scratch).st_uid != uid:
                os.chown(scratch, PLACEHOLDER_UID if uid is None else uid, -1)
    except PermissionError:
        raise Invalid(
            f"root may not give {folder} to the user {system.USER}. Export an NFS folder with no_root_squash, and"
            " format a disk with ext4, XFS or btrfs; or back up to an S3 bucket"
        ) from None


def refuse_if_old_cluster_runs(plan: SetupPlan, drill_flag: bool | None) -> None:
    """Refuse to restore a kit's cluster, or take over its backup, while that cluster still answers. With --drill, which
    only reads the backup, it may keep running."""
    if drill_flag:
        return
    kit, old_addresses = plan.input_kit, plan.state.former
    # `earlier_keys` has entries of the form NAME=KEY. A restored cluster's kit keeps the old cluster's keys there.
    keys = kit.keys(CLUSTER) + [key.partition("=")[2] for key in kit.earlier_keys if key.startswith(CLUSTER)]
    for address in old_addresses:
        if (ring := fetch_ring([address], keys)) and ring.cluster_id != plan.host.cluster:
            invite = messages.INVITE_COMMAND.format(address.rpartition(":")[0])
            raise Conflict(
                f"the cluster of this kit still runs. To add this machine to it: {invite}"
                "\nTo try a restore beside it, give --drill. To replace it, stop all its machines first"
            )


def usable_capacity(ring: Epoch) -> int:
    """The bytes of large objects that fit into the ring if its disks are empty."""
    # A member's weight is the size of its disk, and the floor is the space that Atoll keeps free.
    free = {
        member.id: int(member.weight * (1 - RESERVED_FRACTION)) - floor_bytes(member.weight)
        for member in ring.members
    }
    return usable_bytes(ring, free)


def balanced_ring(ring: Epoch) -> Epoch:
    """Return the ring as it will be when all data has moved."""
    if ring.kind == "joint":  # a change of the ring is under way
        ring = completed(ring)
    for _ in range(MAX_REBALANCE_STEPS):
        previous, ring = ring, rebalanced(ring)
        if ring is previous:
            break
    return ring
