"""Carries a plan out. Each step can be repeated (SETUP-3)."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import wraps
from pathlib import Path
from typing import ParamSpec, TypeVar

import msgspec

from peer.backup.target.marks import MARKER
from peer.base.textfile import read_text
from peer.client.profile import Profile, read_profiles
from peer.client.sync import Client
from peer.errors import AtollError, Conflict, Denied, NotFound, StartupError, Unavailable
from peer.runtime.tls_options import links_url
from peer.storage.datadir import CA_FILE, OWN_FILES, PEER_FILE
from tools.cli.setup import kit as kits
from tools.cli.setup import system
from tools.cli.setup.host import Host, machine_addresses, observe_host
from tools.cli.setup.kit import ROOT, KitTarget
from tools.cli.setup.options import NEW_FILE, SECRET_FILES, edit_toml
from tools.cli.setup.plan import SetupPlan
from tools.clikit import profiles
from tools.clikit.local_peer import local_url, may_stop
from tools.clikit.progress import Waiting
from tools.clikit.session import members_of, note

P = ParamSpec("P")
T = TypeVar("T")
WAIT_S, ZONE_S = 600.0, 120.0
REPEATS = 2
PROFILE = "this-server"


def wait_while(obstacle: Callable[[], str], within_s: float = WAIT_S) -> str:
    """Show the obstacle until there is none. Returns the last one if the time is up."""
    until_s = time.monotonic() + within_s
    with Waiting() as screen:
        while (text := obstacle()) and time.monotonic() < until_s:
            screen.show(text)
            time.sleep(1)
    return text


def retry_if_unavailable(step: Callable[P, T]) -> Callable[P, T]:
    """Repeat a step after a lost answer, as of a busy machine."""

    @wraps(step)
    def repeated(*arguments: P.args, **more: P.kwargs) -> T:
        for _ in range(REPEATS):
            try:
                return step(*arguments, **more)
            except Unavailable as error:
                note(f"trying again: {error}")
        return step(*arguments, **more)

    return repeated


def wait_until_safe_to_stop(host: Host) -> None:
    if wait_while(
        lambda: "" if may_stop(host.peer) else f"waiting until the other machines can spare {host.name}"
    ):
        raise Unavailable(
            f"the other machines cannot spare {host.name}; see `atoll status`."
            " To go on at the cost of an outage, run `systemctl stop atoll` first"
        )


def write_kit(plan: SetupPlan) -> None:
    """SETUP-2. It belongs to the user of sudo, who will fetch it."""
    plan.state.save()
    path = plan.work.kit
    system.write_file(Path(path), plan.kit.text(), 0o600, (system.sudo_uid(), -1))
    if kits.read(path) != plan.kit:
        raise AtollError(f"{path} does not hold what was written to it; remove it, and give another --kit")
    plan.state.kits.append(path)
    plan.state.edition = plan.kit.edition
    plan.state.save()


def changed_files(plan: SetupPlan) -> dict[Path, str]:
    """The files that differ from what is there, in the order in which they are written."""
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
    rows = [seen.rows.real for seen in host.disks.values() if seen.rows]
    more = map(Path, filter(None, (plan.options.get("rows"), *plan.state.folders)))
    texts |= system.unit_files([*host.disks, *rows, *more])
    return {path: text for path, text in texts.items() if system.read_if_exists(path) != text}


def write_and_start(plan: SetupPlan, directories: list[Path]) -> Host:
    """Write the files, and have the service run with them. Returns the machine as it is then."""
    texts, (uid, gid) = changed_files(plan), system.make_user()
    plan.work.restart |= bool(texts)
    plan.state.save()
    for path, text in texts.items():
        if path == plan.host.config_file:
            system.write_file(path, text, 0o640, (0, gid))
        else:
            system.write_file(
                path, text, *((0o600, (uid, gid)) if path.parent == system.ETC else (0o644, (0, 0)))
            )
    for name in plan.secret_files:  # also those that were made by hand
        os.chown(path := system.ETC / SECRET_FILES[name][1], uid, gid)
        path.chmod(0o600)
    for directory in directories:
        names = [directory / name for name in OWN_FILES if os.path.lexists(directory / name)]
        rows = [path.resolve() for path in names if path.name == "rows" and (path / "atoll.db").exists()]
        system.chown_to_service(directory, PEER_FILE, names + rows)
    if rows_home := plan.options.get("rows"):
        system.chown_to_service(Path(rows_home), PEER_FILE, ())
    chown_backup_folders(plan)
    system.run("systemctl", "daemon-reload")
    system.run("systemctl", "enable", "atoll")
    if plan.work.restart or not system.is_running():
        note("starting the service")
        system.run("systemctl", "stop", "atoll")
        with suppress(AtollError):  # a unit that is not loaded has not failed
            system.run("systemctl", "reset-failed", "atoll")
        system.run("systemctl", "start", "--no-block", "atoll")
        plan.work.restart = False
        plan.state.save()
    if why := wait_while(_starting):
        raise Unavailable(f"the service is not ready yet, and keeps trying: {why}")
    return observe_host()


def chown_backup_folders(plan: SetupPlan) -> None:
    new = plan.kit.backups.get(plan.work.backup)
    for folder in map(Path, plan.state.folders):
        is_anothers = os.path.exists(folder / MARKER) and (folder / MARKER).lstat().st_uid != system.user_id()
        try:
            if is_anothers or (new and new.place == str(folder)):
                system.chown_to_service(folder, MARKER, [folder.resolve()])
        except Conflict:
            raise
        except (AtollError, PermissionError) as error:
            if not is_anothers:
                raise
            # On a share that maps all users to one, the service can write all the same.
            note(
                f"warning: {folder} keeps its owner ({error}). If its backup fails, mount it writable, and export an"
                " NFS folder with no_root_squash; then run setup again"
            )


def _starting() -> str:
    service = system.unit_status()
    if service["ActiveState"] == "failed" or service["SubState"] == "auto-restart":
        lines = system.run("journalctl", "--unit=atoll", "--lines=8", "--output=cat", "--no-pager")
        raise StartupError(f"the service does not start. Its log ends with:\n{lines.strip()}")
    return "" if service["ActiveState"] == "active" else service["StatusText"] or "starting"


@retry_if_unavailable
def finish_bootstrap(plan: SetupPlan, host: Host) -> Host:
    """Give the new cluster the root key of its kit, and the kit the cluster's id and address."""
    with host.client() as client:
        client.set_root_key(*plan.kit.secrets[ROOT].split(":", 1))
        if (path := Path(plan.work.kit)).is_file():
            kit = msgspec.structs.replace(
                kits.read(str(path)), cluster=host.cluster, machines=machine_addresses(client)
            )
            system.write_file(path, kit.text(), 0o600, (path.stat().st_uid, -1))
    plan.work.has_root_key = True
    plan.state.save()
    return replace(host, secrets={**host.secrets, ROOT: plan.kit.secrets[ROOT]})


def wait_for_zone(host: Host) -> str:
    """The peers change their zone when all disks work and the data fits. Returns a warning, or ""."""
    own = {seen.member for seen in host.disks.values()}

    def obstacle() -> str:
        ring = host.ring()
        is_there = ring and all(one.zone == host.name for one in ring.members if one.id in own)
        return "" if is_there else f"not all disks are in the zone {host.name} yet"

    why = wait_while(obstacle, ZONE_S)
    return why and f"{why}; `atoll status` says what Atoll waits for"


def switch_webhooks(host: Host, verb: str) -> None:
    with host.client() as client:
        if wait_while(
            lambda: "waiting for all disks" * bool(client.command_workers(verb, "notifications")["failed"])
        ):
            raise Unavailable(f"not all disks could {verb} their webhooks; see `atoll status`")


@retry_if_unavailable
def add_backup(plan: SetupPlan, host: Host, name: str, *, takes_over: bool) -> str:
    """Returns a warning, or ""."""
    target = plan.kit.backups[name]
    with host.client() as client:
        if (backup := next((one for one in client.backups() if one.name == name), None)) is None:
            arguments = msgspec.structs.asdict(target)
            if not takes_over:
                arguments["buckets"] = [bucket for bucket in target.buckets if _may_name(client, bucket)]
            if target.buckets and not arguments["buckets"]:  # none would mean all
                return f"the backup {name} is not added, as all its buckets are gone; see `atoll backup add --help`"
            keep_s = None if takes_over else plan.work.keep_s
            backup = client.set_backup(
                name, **arguments, keep_s=keep_s, plain=not target.encrypt_to, confirm=takes_over
            )
    return str(backup.raw.get("warning") or "")


def _may_name(client: Client, bucket: str) -> bool:
    """A backup that begins anew cannot name a bucket that was removed."""
    try:
        with suppress(Denied):  # another tenant's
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
    """Only the cluster can tell its backup from an earlier one with the same key, as on a disk that was replaced."""
    with host.client() as client:
        client.set_backup(name, target.to, local=target.local)


@retry_if_unavailable
def make_operator(host: Host, name: str) -> str:
    """Returns a link at which the operator chooses a password, or else signs in."""
    with host.client() as client:
        try:
            user = client.user(name)
        except NotFound:
            user = client.create_user(name, role="operator")
        if user.role != "operator":
            raise Conflict(f"{name} is a user, but no operator; give another --operator")
        return client.make_sign_in_link(name, invite=not user.password).url


def write_root_profile(host: Host) -> str:
    """Have the commands of root reach the cluster. Returns a warning, or ""."""
    known, peer, name, page = read_profiles(), host.peer, PROFILE, links_url(host.peer)
    if ROOT not in host.secrets:
        return ""
    ways: list[tuple[str, str | None]]
    ways = [(local_url(peer), None)] if not peer.serves_tls else [(page, None), (page, str(peer.tls_cert))]
    if peer.tls:
        ways = [
            (local_url(peer), str(profiles.keep_file(f"{name}.ca.pem", (peer.data / CA_FILE).read_bytes())))
        ]
    for url, authority in ways:
        if not peer.tls_cert or members_of(Profile(name, (url,), ca_file=authority)):
            is_default = known.default == "dev" or not known.usable.keys() - {"dev", name}
            access_key, _, secret_key = host.secrets[ROOT].partition(":")
            if not (is_default or known.default) and len(known.usable) == 1:
                profiles.set_default(*known.usable)
            profiles.write_profile(name, [url], access_key, secret_key, is_default, ca_file=authority)
            return ""
    return (
        f"{page} does not lead here, so root has no profile; enter the name in your DNS, and run this again"
    )
