"""The user, the files and the unit of the service, and what systemd says of it."""

from __future__ import annotations

import fcntl
import grp
import os
import pwd
import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any, TextIO

from peer.errors import AtollError, Conflict, Invalid
from peer.machine.mounts import Location, location_of
from peer.storage.durable import sync_directory

USER = "atoll"
ETC = Path("/etc/atoll")
STATE = Path("/var/lib/atoll")
UNIT = Path("/usr/local/lib/systemd/system/atoll.service")
"""A unit that was put into /etc/systemd/system by hand stays, and takes precedence."""
DROP_IN = Path("/etc/systemd/system/atoll.service.d/setup.conf")
PROGRAM = Path(sysconfig.get_path("scripts"), "atoll")
HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp", "/dev")
"""The unit does not see these."""
SYSTEM_MOUNTS = ("/var", "/usr", "/opt")
"""The service cannot run without these anyway."""
COMMAND_S, CHOWN_S = 120, 24 * 3600


def run(*words: str | Path, timeout_s: float = COMMAND_S, **more: Any) -> str:
    """The output of a program. Raises AtollError if it fails."""
    environment = os.environ | {"PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"}
    try:
        done = subprocess.run(
            words, stdin=subprocess.DEVNULL, capture_output=True, timeout=timeout_s, env=environment, **more
        )
    except subprocess.TimeoutExpired:
        raise AtollError(f"{words[0]} has not ended after {timeout_s:g} s") from None
    if done.returncode:
        raise AtollError(f"{words[0]} failed: {os.fsdecode(done.stderr).strip()[-500:]}")
    return os.fsdecode(done.stdout)


def run_as(uid: int, *words: str) -> str:
    """SETUP-5"""
    gid, groups = 65534, []
    with suppress(KeyError):
        user = pwd.getpwuid(uid)
        gid, groups = user.pw_gid, os.getgrouplist(user.pw_name, user.pw_gid)
    return run(*words) if uid == os.geteuid() else run(*words, user=uid, group=gid, extra_groups=groups)


def has_systemd() -> bool:
    return os.path.isdir("/run/systemd/system")


def lock() -> TextIO:
    file = open("/run/atoll-setup.lock", "w")  # noqa: SIM115
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Conflict("another `atoll setup` runs on this machine; wait for its end") from None
    return file


def unit_status(unit: str = "atoll") -> dict[str, str]:
    names = ["ActiveState", "SubState", "StatusText", "ExecStart", "User", "FragmentPath"]
    shown = run("systemctl", "show", f"--property={','.join(names)}", "--", unit) if has_systemd() else ""
    return dict.fromkeys(names, "") | dict(line.partition("=")[::2] for line in shown.splitlines())


def is_running() -> bool:
    return unit_status()["SubState"] in ("start", "running", "reload")


def mount_unit(point: Path) -> str:
    return run("systemd-escape", "--path", "--suffix=mount", point).strip() if has_systemd() else ""


def user_id() -> int | None:
    with suppress(KeyError):
        return pwd.getpwnam(USER).pw_uid
    return None


def sudo_uid() -> int:
    """For chown: -1 without sudo."""
    return int(os.environ.get("SUDO_UID", -1))


def make_user() -> tuple[int, int]:
    """Return the ids of the user and its group."""
    if user_id() is None:
        has_group = any(group.gr_name == USER for group in grp.getgrall())
        group = f"--gid={USER}" if has_group else "--user-group"
        run("useradd", "--system", group, "--home-dir=/nonexistent", "--shell=/usr/sbin/nologin", USER)
    return pwd.getpwnam(USER).pw_uid, grp.getgrnam(USER).gr_gid


def refuse_hidden(path: Path, remedy: str) -> None:
    """Raise Invalid if the service would not reach this path."""
    real = path.resolve()
    if not str(real).isprintable() or set(str(real)) & set('"\\$'):
        raise Invalid(f"{path} has quotes, $ or other characters that a unit cannot name; {remedy}")
    for above in {*path.parents, *real.parents, real}:
        if str(above) in HIDDEN:
            raise Invalid(f"{path} is in {above}, which the service may not use; {remedy}")
    for above in filter(os.path.isdir, real.parents):
        if not (above.stat().st_mode & 0o001 or above.stat().st_uid == user_id()):
            raise Invalid(f"the user {USER} may not enter {above}; allow that with `chmod o+x`, or {remedy}")


def refuse_hidden_program() -> None:
    refuse_hidden(PROGRAM, "run `sudo make install`, and then /usr/local/bin/atoll")
    refuse_hidden(Path(__file__), "run `sudo make install`, and then /usr/local/bin/atoll")
    refuse_hidden(Path(sys.executable).resolve(), "run `sudo make install PYTHON=/usr/bin/python3`")


def mount_point(place: Location) -> Path:
    """Also of a disk that is not mounted now."""
    return max(place.mount, Path(place.listed_mount or "/"))


def is_pinned(mount: Path) -> bool:
    """Whether `units` must name a path on this disk itself. The service then keeps the disk after `umount`."""
    return len(mount.parts) == 2 and str(mount) not in SYSTEM_MOUNTS


def unit_files(directories: Iterable[Path]) -> dict[Path, str]:
    """The unit and its drop-in, for a service that writes to these directories."""
    writable, mounts = set(), set()
    for path in directories:
        with suppress(OSError):  # a disk that has failed
            place = location_of(path)
            mount = mount_point(place)
            mounts |= {mount_unit(mount)} - {"-.mount"}
            # Above the mount point, so that the disk can be replaced while the service runs.
            path = mount.parent if len(mount.parts) > 2 else place.real
        writable.add(f'"-{path}"')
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
    part = path.with_name(f".{path.name}.part")
    part.unlink(missing_ok=True)
    with open(part, "x", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        os.fchown(file.fileno(), *owner)
        os.fchmod(file.fileno(), mode)
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    part.replace(path)
    sync_directory(path.parent)


def chown_to_service(directory: Path, mark: str, contents: Iterable[Path]) -> None:
    """Give the service a directory, and what of `contents` belongs to the owner of its file `mark`. That file
    comes last, so that this can be repeated."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if (directory / mark).exists() and (former := (directory / mark).lstat().st_uid) != user_id():
        if (
            former == 0 and directory.stat().st_uid != 0
        ):  # SETUP-5: it may be a file that the service has renamed
            raise Conflict(f"{directory / mark} belongs to root; run `chown -R {USER}: {directory}`")
        others = ("-uid", str(former), "!", "-samefile", directory / mark)
        run(
            "find",
            *contents,
            "-xdev",
            *others,
            "-exec",
            "chown",
            "-h",
            f"{USER}:",
            "{}",
            "+",
            timeout_s=CHOWN_S,
        )
        run("chown", "-h", f"{USER}:", directory / mark, directory.resolve())
    if directory.stat().st_uid != user_id():
        shutil.chown(directory, USER, USER)
