"""The operating system as `atoll setup` uses it: commands, the service's user, file ownership, and the systemd unit."""

import fcntl
import grp
import os
import pwd
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, TextIO

import msgspec

from atoll.errors import AtollError, Conflict, Invalid
from peer.base.system import as_user
from peer.runtime.machine.mounts import Location, location_of
from peer.storage.durable import sync_directory
from tools.clikit.setup_state import STATE_FILE, SetupState

USER = "atoll"
ETC = STATE_FILE.parent
STATE = Path("/var/lib/atoll")
UNIT = Path("/usr/local/lib/systemd/system/atoll.service")
"""A unit that an administrator has put into /etc/systemd/system is left alone, and takes precedence over this one."""
DROP_IN = Path("/etc/systemd/system/atoll.service.d/setup.conf")
PROGRAM = Path(sysconfig.get_path("scripts"), "atoll")
HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp", "/dev")
"""The unit's sandbox hides these directories from the service."""
SYSTEM_MOUNTS = ("/var", "/usr", "/opt")
"""Mount points of the operating system itself. Their disks are never replaced while the service runs."""
COMMAND_TIMEOUT_S, CHOWN_TIMEOUT_S = 120, 24 * 3600


def run(*command: str | Path, timeout_s: float = COMMAND_TIMEOUT_S, **popen_options: Any) -> str:
    """Run a program and return its output. Raises AtollError if it fails."""
    environment = os.environ | {"PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"}
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=timeout_s,
            env=environment,
            **popen_options,
        )
    except subprocess.TimeoutExpired:
        raise AtollError(f"{command[0]} has not ended after {timeout_s:g} s") from None
    if result.returncode:
        raise AtollError(f"{command[0]} failed: {os.fsdecode(result.stderr).strip()[-500:]}")
    return os.fsdecode(result.stdout)


def run_as(uid: int, *command: str) -> str:
    """Run a program as another user, so that a command or path from that user's files never gets root's rights
    (SETUP-5)."""
    return run(*command, **as_user(uid))


@contextmanager
def acting_as(uid: int, gid: int) -> Iterator[None]:
    """Access files with only that user's rights, because a link on a data disk can lead anywhere (SETUP-5)."""
    with ExitStack() as restore:
        if uid != os.geteuid():
            restore.callback(os.setgroups, os.getgroups())
            restore.callback(os.setegid, os.getegid())
            restore.callback(os.seteuid, os.geteuid())
            os.setgroups([])
            os.setegid(gid)
            os.seteuid(uid)
        yield


def has_systemd() -> bool:
    return os.path.isdir("/run/systemd/system")


def lock() -> TextIO:
    """Take the lock that allows one setup at a time. Closing the returned file releases it."""
    file = open("/run/atoll-setup.lock", "w")  # noqa: SIM115
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Conflict("another `atoll setup` runs on this machine; wait for its end") from None
    return file


def unit_status(unit: str = "atoll") -> dict[str, str]:
    """Return properties of a unit from `systemctl show`. All are empty without systemd."""
    names = ["ActiveState", "SubState", "StatusText", "ExecStart", "User", "FragmentPath"]
    output = run("systemctl", "show", f"--property={','.join(names)}", "--", unit) if has_systemd() else ""
    return dict.fromkeys(names, "") | dict(line.partition("=")[::2] for line in output.splitlines())


def is_running() -> bool:
    return unit_status()["SubState"] in ("start", "running", "reload")


def mount_unit(point: Path) -> str:
    return run("systemd-escape", "--path", "--suffix=mount", point).strip() if has_systemd() else ""


def user_id() -> int | None:
    with suppress(KeyError):
        return pwd.getpwnam(USER).pw_uid
    return None


def sudo_uid() -> int:
    """The id of the user who ran sudo. Without sudo it is -1, which makes chown keep the owner."""
    return int(os.environ.get("SUDO_UID", -1))


def make_user() -> tuple[int, int]:
    """Create the service's user unless it exists. Return its user id and group id."""
    if user_id() is None:
        has_group = any(group.gr_name == USER for group in grp.getgrall())
        group = f"--gid={USER}" if has_group else "--user-group"
        run("useradd", "--system", group, "--home-dir=/nonexistent", "--shell=/usr/sbin/nologin", USER)
    return pwd.getpwnam(USER).pw_uid, grp.getgrnam(USER).gr_gid


def refuse_hidden(path: Path, remedy: str) -> None:
    """Raise Invalid if the sandboxed service could not reach `path`. The message ends with `remedy`."""
    real = path.resolve()
    if not str(real).isprintable() or set(str(real)) & set('"\\$'):
        raise Invalid(f"{path} has quotes, $ or other characters that a unit cannot name; {remedy}")
    for ancestor in {*path.parents, *real.parents, real}:
        if str(ancestor) in HIDDEN:
            raise Invalid(f"{path} is in {ancestor}, which the service may not use; {remedy}")
    for ancestor in filter(os.path.isdir, real.parents):
        if not (ancestor.stat().st_mode & 0o001 or ancestor.stat().st_uid == user_id()):
            raise Invalid(
                f"the user {USER} may not enter {ancestor}; allow that with `chmod o+x`, or {remedy}"
            )


def refuse_hidden_program() -> None:
    refuse_hidden(PROGRAM, "run `sudo make install`, and then /usr/local/bin/atoll")
    refuse_hidden(Path(__file__), "run `sudo make install`, and then /usr/local/bin/atoll")
    refuse_hidden(Path(sys.executable).resolve(), "run `sudo make install` with a Python below /usr or /opt")


def mount_point(location: Location) -> Path:
    """The mount point of a directory's disk. For a disk that is not mounted now, /etc/fstab gives it."""
    fstab_mount = Path(location.listed_mount or "/")
    # Both are ancestors of the directory, so the greater path is the deeper one.
    return max(location.mount, fstab_mount)


def is_pinned(mount: Path) -> bool:
    """Whether the service would keep this disk open after `umount`.

    The service's sandbox keeps the disk of each path in `ReadWritePaths=` open. For a disk at /mnt/a, setup avoids this
    by listing /mnt. For a disk at /backup, listing / would make the whole system writable, so the disk stays open. It
    does no harm for SYSTEM_MOUNTS, which are never replaced.
    """
    return len(mount.parts) == 2 and str(mount) not in SYSTEM_MOUNTS


def unit_files(directories: Iterable[Path]) -> dict[Path, str]:
    """Return the text of the unit and of its drop-in, by path, for a service that writes to `directories`."""
    writable, mounts = set(), set()
    for path in directories:
        with suppress(OSError):  # on a disk that has failed, `path` is listed as it is
            location = location_of(path)
            mount = mount_point(location)
            mounts |= {mount_unit(mount)} - {"-.mount"}  # that is the unit of /, which is always mounted
            # Name the parent of the mount point, so that the disk can be replaced while the service runs. If the
            # parent is /, name the directory itself (see `is_pinned`).
            path = mount.parent if len(mount.parts) > 2 else location.real
        writable.add(f'"-{path}"')  # with the `-`, systemd ignores a path that is missing
    lines = [
        "# Written by each `atoll setup`. For your own changes, run `systemctl edit atoll`.",
        "[Unit]",
        f"After={' '.join(sorted(mounts))}",
        "[Service]",
        "ExecStart=",
        f'ExecStart="{PROGRAM}" serve',
        f"ReadWritePaths={' '.join(sorted(writable))}",
    ]
    unit = Path(__file__).with_name(UNIT.name).read_text()
    return {UNIT: unit, DROP_IN: "\n".join(lines).replace("%", "%%") + "\n"}


def read_if_exists(path: Path) -> str | None:
    with suppress(FileNotFoundError):
        return path.read_text(errors="replace")
    return None


def write_file(path: Path, text: str, mode: int, owner: tuple[int, int] = (-1, -1)) -> None:
    """Replace a file atomically and durably, with its owner and mode."""
    path.parent.mkdir(parents=True, exist_ok=True)
    temporary = path.with_name(f".{path.name}.part")
    temporary.unlink(missing_ok=True)
    with open(
        temporary, "x", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)
    ) as file:
        os.fchown(file.fileno(), *owner)
        os.fchmod(file.fileno(), mode)
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    sync_directory(path.parent)


def read_state() -> SetupState:
    return SetupState.read(ETC / STATE_FILE.name)


def save_state(state: SetupState) -> None:
    write_file(ETC / STATE_FILE.name, msgspec.json.encode(state).decode() + "\n", 0o644)


def chown_to_service(directory: Path, marker: str, contents: Iterable[Path]) -> None:
    """Make the service's user the owner of `directory`, and create it if necessary.

    `marker` names a file that Atoll keeps in such a directory, so its owner is the user that Atoll ran as before. `contents`
    are the paths of Atoll's data for this directory; that user's files in them change owner too. The marker changes last,
    so that an interrupted call can be repeated.
    """
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if (directory / marker).exists() and (former_uid := (directory / marker).lstat().st_uid) != user_id():
        if former_uid == 0 and directory.stat().st_uid != 0:
            # The marker is root's, but the directory is another user's, who could have renamed one of root's files to
            # the marker. The `find` below would then hand all of root's files in `contents` to the service (SETUP-5).
            raise Conflict(f"{directory / marker} belongs to root; run `chown -R {USER}: {directory}`")
        selection = ("-uid", str(former_uid), "!", "-samefile", directory / marker)
        action = ("-exec", "chown", "-h", f"{USER}:", "{}", "+")
        run("find", *contents, "-xdev", *selection, *action, timeout_s=CHOWN_TIMEOUT_S)
        run("chown", "-h", f"{USER}:", directory / marker, directory.resolve())
    if directory.stat().st_uid != user_id():
        shutil.chown(directory, USER, USER)
