"""rclone, davfs2 and gvfs as WebDAV clients. Each `with` block is a new session, with nothing cached."""

import os
import select
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import pytest

from tests.support.waiting import DEADLINE_S, wait_until

PATH = f"{os.environ['PATH']}:/usr/sbin:/usr/libexec"
Key = tuple[str, str]


class Session(NamedTuple):
    """What a program does with folders at the top of a drive."""

    upload: Callable[[Path, str], object]
    rename: Callable[[str, str], object]
    download: Callable[[str, Path], object]


class Shell:
    """Runs programs with a home of their own, and none of the user's settings or proxies."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.environment = {"PATH": PATH, "HOME": str(home), "LC_ALL": "C.UTF-8"}

    def run(self, *words: str | Path, typed: str = "") -> str:
        done = subprocess.run(
            words,
            input=typed,
            cwd=self.home,
            env=self.environment,
            capture_output=True,
            errors="replace",
            timeout=DEADLINE_S,
        )
        assert done.returncode == 0, f"{words}: {done.stdout}\n{done.stderr}"
        return done.stdout


@contextmanager
def shell_with(*programs: str) -> Iterator[Shell]:
    """Skips the test if a program is missing. Not in `tmp_path`: that is too long for sockets, and closed to davfs2."""
    for name in programs:
        if not shutil.which(name, path=PATH):
            pytest.skip(f"{name} is missing; make test-deps installs it")
    with tempfile.TemporaryDirectory(prefix="atoll-dav-", ignore_cleanup_errors=True) as home:
        yield Shell(Path(home))


@contextmanager
def rclone(url: str, key: Key, *options: str) -> Iterator[Session]:
    with shell_with("rclone") as shell:
        shell.environment |= {
            "RCLONE_WEBDAV_URL": url,
            "RCLONE_WEBDAV_VENDOR": "owncloud",  # so that it sends times
            "RCLONE_WEBDAV_USER": key[0],
            "RCLONE_WEBDAV_PASS": shell.run("rclone", "obscure", "--", key[1]).strip(),
        }
        copy = "rclone", *options, "copy", "--create-empty-src-dirs"
        yield Session(
            lambda folder, name: shell.run(*copy, folder, f":webdav:{name}"),
            lambda old, new: shell.run("rclone", *options, "moveto", f":webdav:{old}", f":webdav:{new}"),
            lambda name, folder: shell.run(*copy, f":webdav:{name}", folder),
        )


@contextmanager
def davfs2(url: str, key: Key) -> Iterator[Session]:
    if os.geteuid() or not os.path.exists("/dev/fuse"):
        pytest.skip("davfs2 needs root and FUSE")
    with shell_with("mount.davfs") as shell:
        drive, cache, settings = shell.home / "drive", shell.home / "cache", shell.home / "settings"
        shell.home.chmod(0o755)
        drive.mkdir()
        cache.mkdir()
        cache.chmod(0o770)
        shutil.chown(cache, group="davfs2")
        # With its default buffer, davfs2 1.6 fails to list folders here: "Invalid argument".
        settings.write_text(f"cache_dir {cache}\ndelay_upload 0\nbuf_size 256\n")
        shell.run("mount.davfs", url, drive, "-o", f"conf={settings},username={key[0]}", typed=f"{key[1]}\n")
        pid_file = Path("/var/run/mount.davfs", "-".join(drive.parts[1:]) + ".pid")
        try:
            yield Session(
                lambda folder, name: shell.run("cp", "-r", folder, drive / name),
                lambda old, new: shell.run("mv", drive / old, drive / new),
                lambda name, folder: shell.run("cp", "-r", drive / name, folder),
            )
        finally:
            shell.run("umount", "--internal-only", "--lazy", drive)
            wait_until(lambda: not pid_file.exists(), "davfs2 has uploaded its cache, and ended")


@contextmanager
def gvfs(url: str, key: Key) -> Iterator[Session]:
    """`gio` copies single files, so folders are walked here, as a file manager does."""
    drive = url.replace("http", "dav", 1)

    def upload(folder: Path, name: str) -> None:
        for path in [folder, *sorted(folder.rglob("*"))]:
            command = ["mkdir"] if path.is_dir() else ["copy", path]
            shell.run("gio", *command, drive + quote(str(name / path.relative_to(folder))))

    def download(name: str, folder: Path) -> None:
        folder.mkdir()
        for line in shell.run("gio", "list", "--hidden", "--long", drive + quote(name)).splitlines():
            child, _, kind = line.split("\t")
            if kind == "(directory)":
                download(f"{name}/{child}", folder / child)
            else:
                shell.run("gio", "copy", drive + quote(f"{name}/{child}"), folder / child)

    with shell_with("gio", "gvfsd-dav", "dbus-daemon") as shell, _session_bus(shell):
        shell.run("gio", "mount", drive, typed="{}\n{}\n".format(*key))
        yield Session(upload, lambda old, new: shell.run("gio", "rename", drive + quote(old), new), download)


@contextmanager
def _session_bus(shell: Shell) -> Iterator[None]:
    """A private bus, which starts gvfs' daemons in its process group."""
    address = f"unix:path={shell.home}/bus"
    shell.environment |= {
        "DBUS_SESSION_BUS_ADDRESS": address,
        "DBUS_SYSTEM_BUS_ADDRESS": address,
        "XDG_RUNTIME_DIR": str(shell.home),
        "GVFS_DISABLE_FUSE": "1",
        "GVFS_REMOTE_VOLUME_MONITOR_IGNORE": "1",
        "GIO_USE_PROXY_RESOLVER": "dummy",
    }
    command = [
        "dbus-daemon",
        "--session",
        "--nofork",
        "--nosyslog",
        "--print-address",
        f"--address={address}",
    ]
    with subprocess.Popen(
        command, env=shell.environment, stdout=subprocess.PIPE, start_new_session=True
    ) as bus:
        try:
            assert select.select([bus.stdout], [], [], DEADLINE_S)[0], "the bus did not start"
            yield
        finally:
            with suppress(ProcessLookupError):
                os.killpg(bus.pid, signal.SIGKILL)
