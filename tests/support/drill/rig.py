"""Machines under `atoll serve`, each with its own network namespace and disks, with TLS, encryption, a backup and alerts."""

import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest
from pyrage import x25519

from tests.support.cluster import forked
from tests.support.cluster.machine_world import ACCESS, SECRET, Machine
from tests.support.cluster.world import FEW, Answer
from tests.support.drill import hasty
from tests.support.faults.loop_disks import Shelf, cut_off, frozen
from tests.support.network.certificates import new_authority, put_pair
from tests.support.network.half_broken import JUMBO, HalfBroken
from tests.support.waiting import wait_until
from tools.dev.cluster import LAUNCHER
from tools.dev.layout import peer_environment
from tools.lab.chaos.ailments import NotAllowed

DISK_BYTES = 360 << 20
MAX_MACHINES = 5


class Shape(NamedTuple):
    machines: int
    disks: int
    code: str = "off"


SHAPES = {
    "single": Shape(1, 1),
    "mirror": Shape(1, 2),
    "quad": Shape(1, 4),
    "four": Shape(1, 4, "2+2"),
    "two": Shape(2, 2),
    "trio": Shape(3, 1),
    "six": Shape(3, 2, "auto"),
}


@dataclass
class Disk:
    """What is true of the disk that belongs at a path."""

    ailment: str = ""
    broken: bool = False
    """It cannot be mounted again."""
    unmounted: Path | None = None
    freezer: ExitStack = field(default_factory=ExitStack)


class Host(Machine):
    def __init__(self, rig: DrillRig, index: int) -> None:
        super().__init__(rig.home / f"nas-{index + 1}", 7400, 0, rig.environment, rig.network.address(index))
        self.index, self.module, self.names = index, hasty.__name__, {self.name}
        self.state = self.place / "state"
        self.environment |= {
            "DRILL_NETWORK": rig.network.namespace(index),
            "STATE_DIRECTORY": str(self.state),
        }
        self.join: list[str] = []
        self.has_key = self.is_connected = True
        self.is_lost = self.is_expired = False
        self.link_fault = ""
        """What status should advise to check, if its network is half broken: "connect" or "check_mtu"."""


class DrillRig(ExitStack):
    """Within its `with` block, the calling thread is on the machines' network, and on no other."""

    def __init__(self, home: Path, shape: Shape, *, own_certificates: bool, is_jumbo: bool = False) -> None:
        super().__init__()
        self.home, self.shape, self.target = home, shape, home / "usb"
        self.is_jumbo = is_jumbo
        self.authority = new_authority() if own_certificates else None
        self.hosts: list[Host] = []
        self.disks: dict[Path, Disk] = {}
        self.alerts: list[dict] = []
        self.is_meddled = False
        """Whether more has happened than one fault."""
        self.destroyed = 0
        """How many disks of the cluster are lost for good."""
        self.environment = peer_environment() | {
            "ATOLL_ROOT_ACCESS_KEY": ACCESS,
            "ATOLL_ROOT_SECRET_KEY": SECRET,
            "DRILL_ALERT_S": "6",
            "PYTHON_DRILL": "1",  # so that `forked` starts no other test's process on this network
        }
        self._began_s = self.changed_s = time.monotonic()

    def say(self, text: str) -> None:
        line = f"{time.monotonic() - self._began_s:4.0f} s  {text.replace(str(self.home), '')}"
        print(line, flush=True)

    def build(self) -> None:
        own = self.enter_context(Path("/proc/thread-self/ns/net").open())  # noqa: SIM115
        if hasty.libc.unshare(hasty.CLONE_NEWNET):
            pytest.skip("a network namespace needs root")
        self.callback(hasty.libc.setns, own.fileno(), hasty.CLONE_NEWNET)
        try:
            self.network = self.enter_context(HalfBroken(MAX_MACHINES))
        except NotAllowed as why:
            pytest.skip(f"no network namespaces here: {why}")
        for index in range(MAX_MACHINES if self.is_jumbo else 0):
            self.network.set_mtu(index, JUMBO)
        self.shelf = self.enter_context(Shelf(self.home))
        self._receive_alerts()
        self.callback(self.switch_off)
        for name in ("cluster.key", "master.key"):
            (self.home / name).write_text(os.urandom(32).hex())
        self.identity = x25519.Identity.generate()
        (self.home / "backup.key").write_text(str(self.identity))
        self.source = ("--from", str(self.target / "atoll"), "--identity", str(self.home / "backup.key"))
        self.new_disk(self.target)
        (self.target / "atoll").mkdir()
        self.found([self.new_host() for _ in range(self.shape.machines)])

    def found(self, hosts: list[Host]) -> None:
        for host in hosts:
            host.join = ["--join", ",".join(other.host for other in hosts)] if hosts[1:] else []
            self.start(host)
        for host in hosts:
            wait_until(
                lambda host=host: self.call(host, "GET", "/ready", trusting=True).status == 200, "ready"
            )
        pem = self.authority.pem if self.authority else (hosts[0].disks[0] / "ca.pem").read_bytes()
        (self.home / "ca.pem").write_bytes(pem)

    def _receive_alerts(self) -> None:
        say, alerts = self.say, self.alerts

        class Receiver(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                alerts.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                say(f"alert: {alerts[-1]['text']!r}")
                self.send_response_only(204)
                self.end_headers()

        server = self.enter_context(ThreadingHTTPServer((self.network.address(253), 8000), Receiver))
        threading.Thread(target=server.serve_forever).start()
        self.callback(server.shutdown)

    # --- machines

    def new_host(self) -> Host:
        self.hosts.append(host := Host(self, len(self.hosts)))
        for _ in range(self.shape.disks):
            self.new_disk(self.new_path(host))
        self.certify(host)
        return host

    def named(self, name: str) -> Host:
        (host,) = [host for host in self.hosts if name in host.names]
        return host

    @property
    def reachable(self) -> list[Host]:
        """Those with a sound network come first."""
        hosts = (host for host in self.hosts if host.running and host.is_connected)
        return sorted(hosts, key=lambda host: bool(host.link_fault))

    def repair_link(self, host: Host) -> None:
        self.network.repair(host.index)
        if self.is_jumbo:
            self.network.set_mtu(host.index, JUMBO)
        host.link_fault, self.changed_s = "", time.monotonic()

    def certify(self, host: Host, days: float = 90) -> None:
        if self.authority:
            put_pair(host.place, self.authority.issue(host.host, days=days, since_days=30))

    def start(self, host: Host) -> None:
        files = ["--tls-cert", host.place / "cert.pem", "--tls-key", host.place / "key.pem"]
        options = [
            *FEW,
            *("--code", self.shape.code, "--garbage-after", "2s", "--drain", "1s"),
            *("--evict-after", "60s" if self.shape.disks == 1 else "15m"),  # no sibling reports a failed disk
            *("--cluster-key-file", self.home / "cluster.key"),
            *("--alert", f"http://{self.network.address(253)}:8000/"),
            *(files if self.authority else ["--tls", "auto"]),
            *([*host.join, "--zone", host.name] if host.join else ["--host", "0.0.0.0"]),
            *("--encryption-key-file", self.home / ("master.key" if host.has_key else "gone.key")),
        ]
        host.options, host.environment["DRILL_NAME"] = list(map(str, options)), host.name
        host.start()
        self.changed_s = time.monotonic()

    def stop(self, host: Host, *, gently: bool = True) -> None:
        """A process that hangs in a disk ends, too, as it does when the machine is switched off."""
        hanging = [path for path in host.disks if self.disks[path].ailment == "hanging"]
        for path in hanging:
            self.disks[path].freezer.close()
        if gently and host.running and not hanging:
            host.stop()
        host.kill()
        for path in hanging:
            self.freeze(path)

    @contextmanager
    def stopped(self, host: Host):
        was_running = host.running
        self.stop(host)
        yield
        if was_running:
            self.start(host)

    def restart(self, host: Host) -> None:
        self.stop(host)
        self.start(host)

    def renew(self, host: Host) -> None:
        """New hardware under the old name, set up as the old one was."""
        self.stop(host, gently=False)
        shutil.rmtree(host.state, ignore_errors=True)
        for path in host.disks:
            self.replace(path)
        self.certify(host)
        self.network.restore(host.index)
        host.is_lost = host.is_expired = False
        host.has_key = host.is_connected = True

    def switch_off(self) -> None:
        for host in self.hosts:
            if host.running:
                host.signal(signal.SIGSTOP)
        for disk in self.disks.values():
            disk.freezer.close()
        for host in self.hosts:
            host.kill()

    # --- disks

    def new_path(self, host: Host) -> Path:
        host.disks.append(host.new_disk(len(list(host.place.glob("disk*"))) + 1))
        return host.disks[-1]

    def new_disk(self, path: Path, size: int = DISK_BYTES) -> None:
        path.mkdir(exist_ok=True)
        self.shelf.new(path, size)
        self.disks[path] = Disk()

    def freeze(self, path: Path) -> None:
        self.disks[path].ailment = "hanging"
        self.disks[path].freezer.enter_context(frozen(path))

    def destroy(self, path: Path) -> None:
        self.destroyed += not self.disks[path].broken
        self.disks[path].broken = True

    def unmount(self, path: Path) -> None:
        """Fails if Atoll holds on to the disk. One that hangs is unplugged first."""
        disk = self.disks[path]
        if disk.ailment == "hanging":
            disk.freezer.close()
            cut_off(path)
        if not disk.unmounted:
            disk.unmounted, disk.ailment = self.shelf.unmount(path), "unmounted"

    def remount(self, path: Path) -> None:
        self.unmount(path)
        self.shelf.mount(self.disks[path].unmounted, path)
        self.disks[path] = Disk("full" if (path / "foreign").exists() else "")
        self.changed_s = time.monotonic()

    def replace(self, path: Path, size: int = DISK_BYTES) -> None:
        self.unmount(path)
        self.new_disk(path, size)

    # --- clients

    def call(
        self, host: Host, method: str, path: str, body: bytes = b"", *, trusting: bool = False
    ) -> Answer:
        """Status 0 without an answer. `trusting`: accept any certificate."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if trusting:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        else:
            context.load_verify_locations(self.home / "ca.pem")
        headers = {"Authorization": f"Bearer {ACCESS}:{SECRET}"}
        try:
            with closing(
                http.client.HTTPSConnection(host.host, 7401, timeout=15, context=context)
            ) as connection:
                with suppress(BrokenPipeError, ssl.SSLEOFError):  # after an early refusal
                    connection.request(method, path, body, headers)
                with connection.getresponse() as response:
                    return Answer(response.status, {}, response.read())
        except (OSError, http.client.HTTPException) as error:
            return Answer(0, {}, repr(error).encode())

    def atoll(self, *words: object, on: Host | None = None) -> subprocess.CompletedProcess[str]:
        """Run a command, by default on a machine that serves."""
        serving = (host for host in self.reachable if self.call(host, "GET", "/health").status)
        host = on or next(serving, self.hosts[0])
        environment = host.environment | {
            "ATOLL_ENDPOINT": f"https://{host.host}:7401",
            "ATOLL_ACCESS_KEY": ACCESS,
            "ATOLL_SECRET_KEY": SECRET,
            "ATOLL_CA_FILE": str(self.home / "ca.pem"),
            "ATOLL_CONFIG_HOME": str(self.home),
        }
        launcher = [sys.executable, "-I", "-S", LAUNCHER, os.getpid(), sys.executable, "-m", hasty.__name__]
        done = forked.run(
            list(map(str, [*launcher, *words])),
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=300,
        )
        self.say(f"$ atoll {' '.join(map(str, words))}" + (f"\n{done.stdout}" if done.returncode else ""))
        return done
