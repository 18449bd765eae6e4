"""The steps with which `atoll setup` changes the machine and the cluster. `run` calls them in order.

Each step can be repeated, so that the next run can finish an interrupted one (SETUP-3).
"""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import wraps
from pathlib import Path
from typing import Literal

import msgspec

from atoll.base.textfile import read_text
from atoll.client.profile import Profile, read_profiles
from atoll.client.sync import Client
from atoll.errors import AtollError, Conflict, Denied, NotFound, StartupError, Unavailable
from peer.runtime.machine.database_moves import MovePlan
from peer.runtime.settings import PeerConfig
from peer.runtime.tls_options import links_url
from peer.services.backup.target.marks import MARKER
from peer.storage.datadir import CA_FILE, OWN_FILES, PEER_FILE
from tools.clikit import profiles
from tools.clikit import recovery_kit as kits
from tools.clikit.local_peer import local_url, may_stop
from tools.clikit.progress import Waiting
from tools.clikit.recovery_kit import ROOT, KitTarget
from tools.clikit.session import members_of, note
from tools.serve.move_databases import move_all
from tools.setup import system
from tools.setup.host import Host, machine_addresses, observe_host
from tools.setup.options import NEW_FILE, SECRET_FILES, edit_toml
from tools.setup.plan import SetupPlan

WAIT_TIMEOUT_S, ZONE_TIMEOUT_S = 600.0, 120.0
MAX_RETRIES = 2
PROFILE = "this-server"


def wait_while(obstacle: Callable[[], str], timeout_s: float = WAIT_TIMEOUT_S) -> str:
    """Poll `obstacle` and display its text until it returns "". Return "" on success, or its last text on timeout."""
    deadline_s = time.monotonic() + timeout_s
    with Waiting() as screen:
        while (text := obstacle()) and time.monotonic() < deadline_s:
            screen.show(text)
            time.sleep(1)
    return text


def retry_if_unavailable[**P, T](step: Callable[P, T]) -> Callable[P, T]:
    """Decorate a step so that it is retried if the cluster does not answer, as happens on a busy machine."""

    @wraps(step)
    def retrying(*arguments: P.args, **keywords: P.kwargs) -> T:
        for _ in range(MAX_RETRIES):
            try:
                return step(*arguments, **keywords)
            except Unavailable as error:
                note(f"trying again: {error}")
        return step(*arguments, **keywords)

    return retrying


def wait_until_safe_to_stop(host: Host) -> None:
    if wait_while(
        lambda: "" if may_stop(host.peer) else f"waiting until the other machines can spare {host.zone}"
    ):
        raise Unavailable(
            f"the other machines cannot spare {host.zone}; see `atoll status`."
            " To go on at the cost of an outage, run `systemctl stop atoll` first"
        )


def write_kit(plan: SetupPlan) -> None:
    """Write the kit and read it back (SETUP-2). The user who ran sudo owns the file, in order to copy it away."""
    system.save_state(plan.state)
    path = plan.work.kit
    system.write_file(Path(path), plan.kit.text(), 0o600, (system.sudo_uid(), -1))
    if kits.read(path) != plan.kit:
        raise AtollError(f"{path} does not hold what was written to it; remove it, and give another --kit")
    plan.state.kits.append(path)
    plan.state.edition = plan.kit.edition  # a hash by which later runs see that this kit is outdated
    system.save_state(plan.state)


def changed_files(plan: SetupPlan) -> dict[Path, str]:
    """Return the new text of each file that must change, by path, in the order of writing."""
    host = plan.host
    texts = {
        system.ETC / file: f"{plan.secret_files[name]}\n"
        for name, (_, file) in SECRET_FILES.items()
        if name in plan.secret_files
    }
    if changes := plan.changes:
        texts[host.config_file] = edit_toml(
            read_text(host.config_file) if host.config_file.exists() else NEW_FILE, changes
        )
    # The service must be able to write to its disks, to metadata directories (`rows`) elsewhere, and to backup folders.
    # Those in --rows are not listed, so that the unit is the same before and after a move.
    home = Path(plan.options["rows"]).resolve() if plan.options.get("rows") else None
    metadata_dirs = [
        disk.rows.real for disk in host.disks.values() if disk.rows and disk.rows.real.parent != home
    ]
    backup_folders = plan.state.folders
    other_dirs = [Path(path) for path in (plan.options.get("rows"), *backup_folders) if path]
    texts |= system.unit_files([*host.disks, *metadata_dirs, *other_dirs])
    return {path: text for path, text in texts.items() if system.read_if_exists(path) != text}


def write_and_start(plan: SetupPlan, directories: list[Path], move_plan: MovePlan | None = None) -> Host:
    """Write the files, hand the data `directories` to the service, and start it. Return a new snapshot of the
    machine."""
    texts = changed_files(plan)
    uid, gid = system.make_user()
    plan.work.restart |= bool(texts)
    system.save_state(plan.state)
    for path, text in texts.items():
        if path == plan.host.config_file:
            system.write_file(path, text, 0o640, (0, gid))
        elif path.parent == system.ETC:  # a secret
            system.write_file(path, text, 0o600, (uid, gid))
        else:  # the unit or its drop-in
            system.write_file(path, text, 0o644, (0, 0))
    for name in plan.secret_files:  # including files that were made by hand and needed no change
        path = system.ETC / SECRET_FILES[name][1]
        os.chown(path, uid, gid)
        path.chmod(0o600)
    _chown_data_directories(plan, directories)
    chown_backup_folders(plan)
    if move_plan and move_plan.moves:
        _move_databases(plan, move_plan, uid, gid)
    _start_service(plan)
    return observe_host()


def _move_databases(plan: SetupPlan, move_plan: MovePlan, uid: int, gid: int) -> None:
    """The unit already allows the old and the new place, so the service can start wherever this is interrupted."""
    system.run("systemctl", "daemon-reload")
    try:
        system.run("systemctl", "stop", "atoll")
        with system.acting_as(uid, gid):
            plan.warnings += move_all(move_plan)
    except BaseException:
        system.run("systemctl", "start", "--no-block", "atoll")
        raise


def _start_service(plan: SetupPlan) -> None:
    """Enable the service, restart it if its files have changed, and wait until it is ready."""
    system.run("systemctl", "daemon-reload")
    system.run("systemctl", "enable", "atoll")
    if plan.work.restart or not system.is_running():
        note("starting the service")
        system.run("systemctl", "stop", "atoll")
        with suppress(AtollError):  # fails if the unit is not loaded, and then there is nothing to reset
            system.run("systemctl", "reset-failed", "atoll")
        system.run("systemctl", "start", "--no-block", "atoll")
        plan.work.restart = False
        system.save_state(plan.state)
    if obstacle := wait_while(_startup_obstacle):
        raise Unavailable(f"the service is not ready yet, and keeps trying: {obstacle}")


def _chown_data_directories(plan: SetupPlan, directories: list[Path]) -> None:
    """Give the service its data directories. The owner of PEER_FILE is the user that Atoll ran as until now, and
    only that user's files change owner."""
    for directory in directories:
        own_paths = [directory / name for name in OWN_FILES if os.path.lexists(directory / name)]
        # `rows` holds a peer's database, and may be a link to another disk.
        metadata_dirs = [
            path.resolve() for path in own_paths if path.name == "rows" and (path / "atoll.db").exists()
        ]
        system.chown_to_service(directory, marker=PEER_FILE, contents=own_paths + metadata_dirs)
    if rows_option := plan.options.get("rows"):
        system.chown_to_service(Path(rows_option), marker=PEER_FILE, contents=())


def chown_backup_folders(plan: SetupPlan) -> None:
    """Give the service the folder of a new backup, and any existing backup folder that belongs to another user."""
    new_backup = plan.kit.backups.get(plan.work.backup)
    for folder in map(Path, plan.state.folders):
        has_other_owner = (
            os.path.exists(folder / MARKER) and (folder / MARKER).lstat().st_uid != system.user_id()
        )
        try:
            if has_other_owner or (new_backup and new_backup.place == str(folder)):
                system.chown_to_service(folder, marker=MARKER, contents=[folder.resolve()])
        except Conflict:  # the backup belongs to root, whose files are not given away unasked
            raise
        except (AtollError, PermissionError) as error:
            if not has_other_owner:
                raise
            # This backup exists already. It may be on a share that maps all users to one, where the service can write.
            note(
                f"warning: {folder} keeps its owner ({error}). If its backup fails, mount it writable, and export an"
                " NFS folder with no_root_squash; then run setup again"
            )


def _startup_obstacle() -> str:
    """Return what the service is still doing, or "" once it is ready. Raise if it has failed."""
    service = system.unit_status()
    if service["ActiveState"] == "failed" or service["SubState"] == "auto-restart":
        lines = system.run("journalctl", "--unit=atoll", "--lines=8", "--output=cat", "--no-pager")
        raise StartupError(f"the service does not start. Its log ends with:\n{lines.strip()}")
    return "" if service["ActiveState"] == "active" else service["StatusText"] or "starting"


@retry_if_unavailable
def finish_bootstrap(plan: SetupPlan, host: Host) -> Host:
    """Set the new cluster's root key to the one in the kit, and add the cluster's id and address to the kit."""
    with host.client() as client:
        client.set_root_key(*plan.kit.secrets[ROOT].split(":", 1))
        if (path := Path(plan.work.kit)).is_file():
            kit = msgspec.structs.replace(
                kits.read(str(path)), cluster=host.cluster, machines=machine_addresses(client)
            )
            system.write_file(path, kit.text(), 0o600, (path.stat().st_uid, -1))
    plan.work.has_root_key = True
    system.save_state(plan.state)
    return replace(host, secrets={**host.secrets, ROOT: plan.kit.secrets[ROOT]})


def wait_for_zone(host: Host) -> str:
    """Wait until all disks are in the machine's zone, and return a warning or "". Peers change their zone only when all
    disks work and the data fits."""
    own_ids = {disk.member for disk in host.disks.values()}

    def obstacle() -> str:
        ring = host.ring()
        has_moved = ring and all(member.zone == host.zone for member in ring.members if member.id in own_ids)
        return "" if has_moved else f"not all disks are in the zone {host.zone} yet"

    problem = wait_while(obstacle, ZONE_TIMEOUT_S)
    return problem and f"{problem}; `atoll status` says what Atoll waits for"


def switch_webhooks(host: Host, verb: Literal["pause", "resume"]) -> None:
    """Pause or resume the webhooks on all peers. The texts for the user say "disk" for a peer."""
    with host.client() as client:

        def obstacle() -> str:
            return "waiting for all disks" if client.command_workers(verb, "notifications")["failed"] else ""

        if wait_while(obstacle):
            raise Unavailable(f"not all disks could {verb} their webhooks; see `atoll status`")


@retry_if_unavailable
def add_backup(plan: SetupPlan, host: Host, name: str, *, takes_over: bool) -> str:
    """Add the kit's backup `name` unless the cluster has it, and return a warning or "".

    With `takes_over`, the cluster continues the backup that it was restored from. It does that only with `confirm`.
    """
    target = plan.kit.backups[name]
    with host.client() as client:
        backup = next((existing for existing in client.backups() if existing.name == name), None)
        if backup is None:
            arguments = msgspec.structs.asdict(target)
            if not takes_over:
                arguments["buckets"] = [bucket for bucket in target.buckets if _bucket_exists(client, bucket)]
            if target.buckets and not arguments["buckets"]:  # an empty list would mean all buckets
                return f"the backup {name} is not added, as all its buckets are gone; see `atoll backup add --help`"
            keep_s = None if takes_over else plan.work.keep_s
            backup = client.set_backup(
                name, **arguments, keep_s=keep_s, plain=not target.encrypt_to, confirm=takes_over
            )
    return str(backup.raw.get("warning") or "")


def _bucket_exists(client: Client, bucket: str) -> bool:
    """Whether the bucket exists; warns if not. The cluster refuses to add a backup of a bucket that has been removed."""
    try:
        with suppress(Denied):  # it exists, but belongs to another tenant
            client.bucket(bucket)
    except NotFound:
        note(
            f"warning: the bucket {bucket} is gone, so the backup no longer names it; see `atoll backup status`"
        )
        return False
    return True


@retry_if_unavailable
def remove_backup(host: Host, name: str) -> None:
    with host.client() as client, suppress(NotFound):
        client.remove_backup(name)


@retry_if_unavailable
def revalidate_backup(host: Host, name: str, target: KitTarget) -> None:
    """Set the backup to the location that it already has, which makes the cluster check what is stored there.

    A backup that starts over on a new disk keeps its encryption key. If the old disk is mounted again, setup sees the
    right key there. Only the cluster can tell that it is the wrong disk.
    """
    with host.client() as client:
        client.set_backup(name, target.to, local=target.local)


@retry_if_unavailable
def make_operator(host: Host, name: str) -> str:
    """Create the operator unless the account exists. Return a link to choose a password, or to sign in if one is
    set."""
    with host.client() as client:
        try:
            user = client.user(name)
        except NotFound:
            user = client.create_user(name, role="operator", reuse_name=True)
        if user.role != "operator":
            raise Conflict(f"{name} is a user, but no operator; give another --operator")
        return client.make_sign_in_link(name, invite=not user.password).url


def write_root_profile(host: Host) -> str:
    """Write the profile with which root's `atoll` commands reach the cluster. Return a warning, or ""."""
    existing, peer = read_profiles(), host.peer
    public_url = links_url(peer)
    if ROOT not in host.secrets:
        return ""
    for url, ca_file in _candidate_endpoints(peer, public_url):
        # With the user's own certificate, use only an endpoint at which the cluster answers with its members.
        if peer.tls_cert and not members_of(Profile(PROFILE, (url,), ca_file=ca_file)):
            continue
        # Ours becomes the default unless the user has other profiles. The profile of `atoll dev` does not count.
        other_profiles = existing.usable.keys() - {"dev", PROFILE}
        becomes_default = existing.default == "dev" or not other_profiles
        is_implicit_default = not existing.default and len(existing.usable) == 1
        if is_implicit_default and not becomes_default:
            # The user's only profile would cease to be the default once ours is added.
            profiles.set_default(*existing.usable)
        access_key, _, secret_key = host.secrets[ROOT].partition(":")
        profiles.write_profile(PROFILE, [url], access_key, secret_key, becomes_default, ca_file=ca_file)
        return ""
    return f"{public_url} does not lead here, so root has no profile; enter the name in your DNS, and run this again"


def _candidate_endpoints(peer: PeerConfig, public_url: str) -> list[tuple[str, str | None]]:
    """Return the ways to reach the local peer, as (URL, CA file), the preferred one first."""
    if peer.tls:  # Atoll issues its own certificate
        ca_copy = profiles.keep_file(f"{PROFILE}.ca.pem", (peer.data / CA_FILE).read_bytes())
        return [(local_url(peer), str(ca_copy))]
    if peer.serves_tls:  # the user's certificate is valid only for the public URL, and may be self-signed
        return [(public_url, None), (public_url, str(peer.tls_cert))]
    return [(local_url(peer), None)]
