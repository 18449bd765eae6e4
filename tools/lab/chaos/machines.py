"""The cluster under test: real `atoll peer` processes, separated by networks and disks of their own as far as this machine
allows."""

from __future__ import annotations

import http.client
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from peer.client.sync import Client
from tools.dev.cluster import LAUNCHER
from tools.dev.layout import (
    HOST,
    DevError,
    Layout,
    Place,
    check_ports,
    last_words,
    peer_environment,
    root_credentials,
)
from tools.lab.chaos.ailments import SlowDisk, make_writable
from tools.lab.chaos.network import Network

READY_S = 90.0
STOP_S = 20.0
POLL_S = 0.05
DISK_BYTES = 640 << 20
GARBAGE_AFTER_S = 20.0
"""Short, so that garbage collection runs during the test, and overwritten objects do not fill the small disk."""


class Machines:
    """The processes of `peers` peers below `directory`. `small` maps a peer to the mount point of its own small disk.
    `options` go to every peer."""

    def __init__(
        self, directory: Path, peers: int, port: int, network: Network | None, small: dict[int, Path], chunk_bytes: int,
        options: Sequence[str] = (),
    ) -> None:  # fmt: skip
        """Starts no process. `port` is the first port of the first peer. With a `network` each peer runs in its
        namespace; without one, raises DevError if a port is in use."""
        self.network = network
        self.layout = Layout(directory, peers, port, min(3, peers))
        self.small = small
        self.slowed: dict[int, SlowDisk] = {}
        self._chunk_bytes = chunk_bytes
        self._options = options
        self._credentials: tuple[str, str] | None = None
        self._wiped: set[int] = set()
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        if network is None:
            check_ports(self.layout.places)

    @property
    def peers(self) -> range:
        """The numbers of all peers, running or not."""
        return range(self.layout.peers)

    def place(self, peer: int) -> Place:
        """The peer's name, ports and log file. For its data directory use `directory`."""
        return self.layout.places[peer]

    def directory(self, peer: int) -> Path:
        """The peer's data directory, which is on its small file system if it has one."""
        return self.small[peer] / "data" if peer in self.small else self.place(peer).directory

    @property
    def directories(self) -> list[Path]:
        """The data directories of all peers, running or not."""
        return [self.directory(peer) for peer in self.peers]

    def host(self, peer: int) -> str:
        """The peer's IP address: that in its namespace, or the loopback address without a `network`."""
        return self.network.address(peer) if self.network is not None else HOST

    def url(self, peer: int) -> str:
        """The URL of the peer's API port."""
        return f"http://{self.host(peer)}:{self.place(peer).api_port}"

    def client(self, *peers: int, patience_s: float = 20.0) -> Client:
        """A client that is given the addresses of these peers, or of all if none is named. Only with exactly one peer
        is it pinned; otherwise it may discover and use the other peers."""
        access, secret = self.credentials()
        urls = [self.url(peer) for peer in peers or self.peers]
        return Client(urls, access_key=access, secret_key=secret, pin=len(peers) == 1, patience_s=patience_s)

    def credentials(self) -> tuple[str, str]:
        """The root's (access key, secret key), read from the first peer's data directory. Raises DevError if
        `root.json` cannot be read."""
        self._credentials = self._credentials or root_credentials(self.directory(0) / "root.json")
        return self._credentials

    # --- life

    def start_all(self) -> None:
        """Found the cluster, let the others join, and wait until all serve. Raises DevError if one does not."""
        for peer in self.peers:
            self.start(peer)
            self.wait_ready(peer)

    def start(self, peer: int) -> None:
        """Start a peer for the first time or again. Returns before it serves; see `wait_ready`."""
        place, directory = self.place(peer), self.directory(peer)
        directory.mkdir(parents=True, mode=0o700, exist_ok=True)
        command = [sys.executable, "-I", "-S", str(LAUNCHER), str(os.getpid())]
        command += self.network.words(peer) if self.network is not None else []
        command += [sys.executable, "-m", "tools.cli", "peer", "--data", str(directory)]
        if not (directory / "peer.json").exists():
            command += self._first_words(peer)
        with place.log.open("ab") as log:
            self._processes[peer] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=peer_environment(),
                start_new_session=True,
            )  # fmt: skip

    def _first_words(self, peer: int) -> list[str]:
        """The options of a peer's first start: it founds the cluster, joins it, or replaces itself after `wipe`."""
        place = self.place(peer)
        words = [
            "--host",
            self.host(peer),
            "--port",
            str(place.port),
            "--name",
            place.name,
            "--zone",
            place.name,
        ]
        words += ["--garbage-after", f"{GARBAGE_AFTER_S:g}", *self._options]
        words += ["--insecure"] if self.network is not None else []
        if self.small:  # equal weights: by the size of its disk this peer would own next to nothing
            words += ["--capacity", str(DISK_BYTES)]
        if peer in self._wiped:
            words += ["--replace", place.name]
        elif peer == 0:
            replicas, chunk_size = str(self.layout.replicas), str(self._chunk_bytes)
            return [*words, "--found", "--replicas", replicas, "--chunk-size", chunk_size]
        other = 0 if peer else 1
        seed = f"{self.host(other)}:{self.place(other).peer_port}"
        return [*words, "--join", seed, "--cluster-key-file", str(self.directory(other) / "cluster.key")]

    def running(self, peer: int) -> bool:
        """Whether the peer's process was started and has not exited. A frozen one counts as running."""
        process = self._processes.get(peer)
        return process is not None and process.poll() is None

    def pid(self, peer: int) -> int:
        """The pid of the peer's latest process. Raises KeyError before `start`, and after `kill` or `close`."""
        return self._processes[peer].pid

    def wait_ready(self, peer: int) -> None:
        """Wait until the peer serves. Raises DevError with the last lines of its log if it exits or is not ready within
        READY_S."""
        end_s = time.monotonic() + READY_S
        while not self._ready(peer):
            if not self.running(peer) or time.monotonic() > end_s:
                raise DevError(
                    f"{self.place(peer).name} is not ready: " + " / ".join(last_words(self.place(peer), 5))
                )
            time.sleep(POLL_S)

    def _ready(self, peer: int) -> bool:
        """Whether a peer answers 200 to /ready."""
        with suppress(OSError, http.client.HTTPException):
            connection = http.client.HTTPConnection(self.host(peer), self.place(peer).api_port, timeout=2.0)
            try:
                connection.request("GET", "/ready")
                return connection.getresponse().status == 200
            finally:
                connection.close()
        return False

    def kill(self, peer: int) -> None:
        """Send SIGKILL and wait until the process has ended. Raises subprocess.TimeoutExpired after STOP_S."""
        process = self._processes.pop(peer)
        process.kill()
        process.wait(STOP_S)

    def wipe(self, peer: int) -> None:
        """Delete all data of a peer that does not run."""
        self.credentials()
        directory = self.directory(peer)
        shutil.rmtree(directory.rename(directory.with_name("wiped")))  # in one step for an audit
        self._wiped.add(peer)

    def freeze(self, peer: int) -> None:
        """Suspend the peer's process with SIGSTOP."""
        self._processes[peer].send_signal(signal.SIGSTOP)

    def thaw(self, peer: int) -> None:
        """Resume the peer's process with SIGCONT."""
        self._processes[peer].send_signal(signal.SIGCONT)

    def close(self) -> None:
        """Undo slow and read-only disks, kill all peers, and wait until they have ended. Their files stay."""
        for slow in self.slowed.values():
            slow.end()
        for mounted in self.small.values():
            make_writable(mounted / "data")
        for process in self._processes.values():
            process.kill()
        for process in self._processes.values():
            process.wait(STOP_S)
        self._processes.clear()


class NoDisk(Exception):
    """This machine does not allow a small file system; the message says why."""


@contextmanager
def small_disk(directory: Path, size: int = DISK_BYTES) -> Iterator[Path]:
    """Mount an ext4 file system of `size` bytes, kept in a file, and remove it at the end. Yields the mount point.
    Raises NoDisk."""
    image, mounted = directory / "small.img", directory / "small"
    mounted.mkdir(parents=True)
    with image.open("wb") as file:
        file.truncate(size)
    for command in (
        ["mkfs.ext4", "-q", "-m", "0", str(image)],
        ["mount", "-o", "loop", str(image), str(mounted)],
    ):
        try:
            done = subprocess.run(command, capture_output=True, text=True)
        except OSError as error:
            raise NoDisk(f"{command[0]}: {error.strerror}") from error
        if done.returncode != 0:
            raise NoDisk(f"{command[0]}: {done.stderr.strip()}")
    try:
        yield mounted
    finally:
        subprocess.run(["umount", "-l", str(mounted)], check=False)
        image.unlink(missing_ok=True)
