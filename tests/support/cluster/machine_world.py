"""Real `atoll serve` processes on free ports of loopback.

    with MachineWorld(tmp_path, machines=3, disks=2) as world:    # founded, and healthy
        world.client().create_bucket("photos")
        world.machines[1].kill()
        world.machines[1].start().wait_ready()

The machines are called m1, m2, and so on, and their directories lie on one file system (`--trial`). With `start=False` the
test starts them. They end with the test process, however that ends.
"""

import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import tarfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from signal import Signals
from typing import Any

from atoll.client import Client
from tests.support.cluster import forked
from tests.support.cluster.world import FEW, PATIENCE_S, Answer
from tests.support.ports import Block
from tests.support.waiting import wait_until, wait_until_session_ends
from tools.dev.cluster import LAUNCHER
from tools.dev.layout import peer_environment

ACCESS, SECRET = "root-of-the-tests", "secret-of-the-tests-0123456789"
PORTS_APART = 10
"""Enough for eight disks."""
END_S = 60.0


class Machine:
    """One `atoll serve`. A test may change `disks`, `options` and `environment` between starts."""

    def __init__(
        self, place: Path, port: int, disks: int, environment: Mapping[str, str], host: str = "127.0.0.1"
    ) -> None:
        self.place, self.name, self.port = place, place.name, port
        place.mkdir(parents=True, exist_ok=True)
        self.disks = [self.new_disk(number + 1) for number in range(disks)]
        self.options = ["--port", str(port), "--zone", self.name, "--trial"]
        self.listed = False
        """Whether a config file names the disks, instead of the command line."""
        self.environment = dict(environment)
        self.host = host
        self.within: list[str] = []
        """The words before its command, as for a network namespace."""
        self.python = sys.executable
        self.module = "tools.cli"
        """What Python runs as `atoll`."""
        self.url = f"http://{host}:{port + 1}"
        self.s3_url = f"http://{host}:{port}"
        self.address = f"{host}:{port + 2}"
        """Its entry in --join."""
        self.tls: ssl.SSLContext | None = None
        self.process: subprocess.Popen[bytes] | None = None

    def new_disk(self, number: int) -> Path:
        (disk := self.place / f"disk{number}").mkdir(exist_ok=True)
        return disk

    def start(self, *more: str) -> Machine:
        assert not self.running, f"{self.name} runs already"
        command = [
            sys.executable,
            "-I",
            "-S",
            str(LAUNCHER),
            str(os.getpid()),
            self.python,
            "-m",
            self.module,
        ]
        with (self.place / "log").open("ab") as log:
            self.process = forked.Popen(
                [*self.within, *command, "serve", *map(str, () if self.listed else self.disks), *self.options, *more],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=self.environment, start_new_session=True,
            )  # fmt: skip
        return self

    def use_tls(self) -> Path:
        """Speak TLS to a machine that was started with `--tls auto`. Returns the file of its authority."""
        wait_until((ca_file := self.disks[0] / "ca.pem").exists, f"{self.name} has an authority")
        self.tls = ssl.create_default_context(cafile=ca_file)
        self.url, self.s3_url = (url.replace("http:", "https:") for url in (self.url, self.s3_url))
        return ca_file

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    @property
    def log(self) -> str:
        return (self.place / "log").read_text(errors="replace")

    def peer_pid(self, disk: int) -> int:
        """Of the peer that last ran on this one of `disks`."""
        return int((self.disks[disk] / "peer.pid").read_text())

    def signal(self, number: Signals) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    def signal_peer(self, disk: int, number: Signals) -> None:
        os.kill(self.peer_pid(disk), number)

    def exit_code(self) -> int:
        """Wait until the supervisor has ended."""
        assert self.process is not None
        return self.process.wait(END_S)

    def stop(self) -> int:
        self.signal(signal.SIGTERM)
        return self.exit_code()

    def archive(self, file: Path) -> None:
        """Stop the machine, and pack its disks without their ballast: several in folders, a single one at the top."""
        assert self.stop() == 0
        with tarfile.open(file, "w:xz") as archive:
            for disk in self.disks:
                name = disk.name if len(self.disks) > 1 else "."
                archive.add(disk, name, filter=lambda one: None if one.name.endswith("ballast") else one)

    def kill(self) -> None:
        """SIGKILL for the supervisor. Waits until the kernel has killed its peers, which hold ports and locks."""
        if self.process is not None and self.running:
            self.signal(signal.SIGKILL)
            self.exit_code()
            wait_until_session_ends(self.process.pid)

    def call(self, method: str, path: str, body: bytes | None = None, timeout_s: float = 30.0) -> Answer:
        """One request with the root key, on a new connection. Raises OSError if the machine does not answer."""
        if self.tls:
            connection = http.client.HTTPSConnection(
                self.host, self.port + 1, timeout=timeout_s, context=self.tls
            )
        else:
            connection = http.client.HTTPConnection(self.host, self.port + 1, timeout=timeout_s)
        try:
            agent = {"User-Agent": "atoll"} if path == "/ready" else {}  # no load balancer
            connection.request(method, path, body, {"Authorization": f"Bearer {ACCESS}:{SECRET}", **agent})
            response = connection.getresponse()
            headers = {name.lower(): value for name, value in response.getheaders()}
            return Answer(response.status, headers, response.read())
        finally:
            connection.close()

    def json_of(self, path: str) -> Any:
        """The JSON that GET returns, whatever the status; None if the machine does not answer."""
        assert self.running, f"{self.name} has ended: {self.log[-2000:]}"
        try:
            return json.loads(self.call("GET", path).body)
        except OSError, http.client.HTTPException:
            return None

    def is_ready(self) -> bool:
        assert self.running, f"{self.name} has ended: {self.log[-2000:]}"
        try:
            return self.call("GET", "/ready").status == 200
        except OSError, http.client.HTTPException:
            return False

    def wait_ready(self) -> Machine:
        wait_until(self.is_ready, f"{self.name} is ready (see {self.place}/log)")
        return self


class MachineWorld:
    """`options` and `environment` go to all machines. Several machines get the same --join and cluster key."""

    def __init__(
        self,
        directory: Path,
        machines: int = 1,
        disks: int = 1,
        *,
        options: Iterable[str] = FEW,
        environment: Mapping[str, str] | None = None,
        start: bool = True,
    ) -> None:
        self.directory, self._start, self._ports = directory, start, Block()
        keys = {"ATOLL_ROOT_ACCESS_KEY": ACCESS, "ATOLL_ROOT_SECRET_KEY": SECRET}
        told = peer_environment() | keys | dict(environment or {})
        self.machines = [
            Machine(directory / f"m{number + 1}", self._ports.first + number * PORTS_APART, disks, told)
            for number in range(machines)
        ]
        self.key_file = directory / "cluster.key"
        self.key_file.write_text(os.urandom(32).hex())
        self.join = ["--join", ",".join(one.address for one in self.machines)]
        for machine in self.machines:
            machine.options += [
                *options,
                *([*self.join, "--cluster-key-file", str(self.key_file)] * (machines > 1)),
            ]

    def __enter__(self) -> MachineWorld:
        try:
            if self._start:
                for machine in self.machines:
                    machine.start()
                self.wait_healthy()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Keep the logs, and the data if the block failed."""
        self.close()
        for disk in () if kind else self.directory.glob("m*/disk*"):
            shutil.rmtree(disk, ignore_errors=True)

    def close(self) -> None:
        for machine in self.machines:
            machine.kill()
        self._ports.release()

    def wait_healthy(self, peers: int | None = None) -> None:
        """Wait until the running machines are ready, and each finds the cluster healthy with so many members; by
        default with one for each of their disks."""
        running = [one for one in self.machines if one.process is not None and one.process.returncode is None]
        wanted = peers or sum(len(one.disks) for one in running)

        def is_healthy(machine: Machine) -> bool:
            nodes = (machine.json_of("/v1/cluster/nodes") or {}).get("nodes", ())
            health = machine.json_of("/v1/cluster") or {}
            return len(nodes) == wanted and health.get("verdict") == "healthy"

        for machine in running:
            machine.wait_ready()
        try:
            wait_until(
                lambda: all(map(is_healthy, running)), f"healthy with {wanted} peers (see {self.directory})"
            )
        except AssertionError as error:
            error.add_note(str([one.json_of("/v1/cluster") for one in running]))
            raise

    def client(self, *machines: int, pin: bool = False) -> Client:
        """A Python client that starts with the addresses of these machines, by default all."""
        urls = [self.machines[index].url for index in machines or range(len(self.machines))]
        return Client(urls, access_key=ACCESS, secret_key=SECRET, pin=pin, patience_s=PATIENCE_S)

    def atoll(
        self, *arguments: str, machine: int = 0, python: str = sys.executable
    ) -> subprocess.CompletedProcess[str]:
        """Run a command line against one machine. The caller checks the exit code."""
        told = {
            "ATOLL_ENDPOINT": self.machines[machine].url, "ATOLL_ACCESS_KEY": ACCESS, "ATOLL_SECRET_KEY": SECRET,
            "ATOLL_CONFIG_HOME": str(self.directory), "NO_COLOR": "1",
        }  # fmt: skip
        return forked.run(
            [python, "-m", "tools.cli", *arguments], env=peer_environment() | told, stdin=subprocess.DEVNULL,
            capture_output=True, text=True, timeout=300,
        )  # fmt: skip
