"""Machines on which `atoll setup` runs in the test's process, with real peers and a stand-in for systemd and useradd.

Each machine has a loopback address and a folder for its system. The service runs as the test's user.
"""

import io
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import contextmanager, nullcontext, redirect_stderr, redirect_stdout, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from tests.support.cluster import forked
from tests.support.deploy.sd_notify import Listener
from tests.support.ports import Block
from tests.support.waiting import wait_until_session_ends
from tools.cli import root
from tools.dev.cluster import LAUNCHER
from tools.dev.layout import peer_environment
from tools.setup import command, steps, system
from tools.setup.host import observe_host

_RUN, _PUT = system.run, system.write_file


class Done(NamedTuple):
    code: int
    said: str


class LocalHosts:
    """Machines that share a port, and so can form a cluster."""

    def __init__(self, home: Path) -> None:
        self.home, self.ports, self.machines = home, Block(), []

    def machine(self, name: str, kind: type[LocalHost] | None = None) -> LocalHost:
        self.machines.append(
            (kind or LocalHost)(self.home / name, f"127.0.0.{len(self.machines) + 2}", self.ports.first)
        )
        return self.machines[-1]

    def close(self) -> None:
        for machine in self.machines:
            machine.power_off()
        self.ports.release()


class LocalHost:
    def __init__(self, place: Path, address: str, port: int) -> None:
        self.name, self.disk, self.system = place.name, place / "disk", place / "system"
        self.home, self.etc = self.system / "home", self.system / "etc"
        self.address, self.port = address, port
        self.firewall: dict[str, str] = {}
        """What `ufw` and `firewall-cmd` print."""
        self._service: subprocess.Popen | None = None
        self._listener: Listener | None = None
        self.disk.mkdir(parents=True)
        self.reinstall()

    def reinstall(self) -> None:
        """Lose all but the disk."""
        self.power_off()
        shutil.rmtree(self.system, ignore_errors=True)
        self.home.mkdir(parents=True)
        self.etc.mkdir()
        (self.etc / "atoll.toml").write_text(f"[serve]\n{self._place()}trial = true\npartition-power = 8\n")

    def _place(self) -> str:
        """The options that tell it from the other machines of the test."""
        return f'host = "{self.address}"\nport = {self.port}\nzone = "{self.name}"\n'

    def _within(self) -> list[str]:
        """The words before the service's command."""
        return []

    def power_off(self) -> None:
        self._stop(signal.SIGKILL)

    def attempt(self, *words: object, stdin: str = "") -> Done:
        """Run `atoll WORDS` as root of this machine."""
        said = io.TextIOWrapper(io.BytesIO(), write_through=True)
        with self._entered() as patch, redirect_stdout(said), redirect_stderr(said):
            patch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(stdin.encode())))
            code = root.run(list(map(str, words)))
        return Done(code, said.buffer.getvalue().decode())

    def atoll(self, *words: object, stdin: str = "") -> str:
        code, said = self.attempt(*words, stdin=stdin)
        assert code == 0, said
        return said

    def setup(self, *words: object, stdin: str = "") -> str:
        return self.atoll("setup", self.disk, *words, "--yes", stdin=stdin)

    def client(self):
        with self._entered():
            return observe_host().client()

    def files(self) -> dict[Path, bytes]:
        """All that setup can change outside of the disk."""
        found = (path for folder in ("etc", "home", "units") for path in (self.system / folder).rglob("*"))
        return {path: path.read_bytes() for path in found if path.is_file()}

    @contextmanager
    def _entered(self):
        owner, umask = (os.getuid(), os.getgid()), os.umask(0o022)
        stand_ins = {
            "ETC": self.etc,
            "STATE": self.system / "state",
            "UNIT": self.system / "units/atoll.service",
            "DROP_IN": self.system / "units/setup.conf",
            "HIDDEN": (),
            "has_systemd": lambda: True,
            "refuse_hidden_program": lambda: None,
            "lock": nullcontext,
            "user_id": os.getuid,
            "make_user": lambda: owner,
            "write_file": lambda path, text, mode, _owner=None: _PUT(path, text, mode),
            "run": self._run,
        }
        with pytest.MonkeyPatch.context() as patch:
            for name, value in stand_ins.items():
                patch.setattr(system, name, value)
            patch.setattr(command, "os", SimpleNamespace(**vars(os) | {"geteuid": int, "fchmod": max}))
            patch.setattr(command, "is_loopback", lambda _: False)
            patch.setattr(
                steps, "time", SimpleNamespace(monotonic=time.monotonic, sleep=lambda s: time.sleep(s / 8))
            )
            for name in [name for name in os.environ if name.startswith(("ATOLL_", "SUDO_", "XDG_"))]:
                patch.delenv(name)
            patch.setenv("HOME", str(self.home))
            try:
                yield patch
            finally:
                os.umask(umask)

    # --- systemd

    def _run(self, *words, **more) -> str:
        match words:
            case ("systemctl", "show", *_, "atoll"):
                return self._shown()
            case ("systemctl", "start", *_):
                self._start()
            case ("systemctl", "stop", *_):
                self._stop(signal.SIGTERM)
            case ("systemd-escape", *_):
                return "-.mount"
            case ("journalctl", *_):
                return (self.system / "log").read_text()[-2000:]
            case ("env", _, _, program, *_):
                return self.firewall.get(program, "")
            case ("cat", *_):
                return _RUN(*words, **more)
            case _:
                assert words[0] == "systemctl", f"no stand-in for {words}"
        return ""

    def _shown(self) -> str:
        if self._service is None:
            return "ActiveState=inactive\nSubState=dead"
        if self._service.poll() is not None:
            return "ActiveState=failed\nSubState=failed"
        if self._listener.values("READY"):
            return "ActiveState=active\nSubState=running"
        return "ActiveState=activating\nSubState=start"

    def _start(self) -> None:
        (state := self.system / "state").mkdir(exist_ok=True)
        self._listener = Listener(f"\0atoll-test-{os.getpid()}-{self.port}-{self.address}")
        environment = peer_environment() | {
            "ATOLL_CONFIG": str(self.etc / "atoll.toml"),
            "STATE_DIRECTORY": str(state),
            "NOTIFY_SOCKET": self._listener.path.replace("\0", "@"),
        }
        del environment["ATOLL_REGISTRATION"], environment["ATOLL_SMTP"]
        launch = [sys.executable, "-I", "-S", str(LAUNCHER), str(os.getpid())]
        with (self.system / "log").open("ab") as log:
            self._service = forked.Popen(
                [*self._within(), *launch, sys.executable, "-m", "tests.support.backup.brisk", "serve"],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
                start_new_session=True,
            )

    def _stop(self, number: signal.Signals) -> None:
        if self._service is None:
            return
        with suppress(ProcessLookupError):
            (os.killpg if number == signal.SIGKILL else os.kill)(self._service.pid, number)
        self._service.wait(120)
        wait_until_session_ends(self._service.pid)
        self._listener.close()
        self._service = None
