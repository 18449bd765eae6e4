"""The cluster under test: a `DevCluster` for blocking code, whose peers may have networks and a disk of their own."""

import asyncio
import secrets
import shutil
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from atoll.client import AsyncClient, Client
from tools.dev.cluster import DevCluster
from tools.dev.layout import Layout, Place, check_ports, live_pid, peer_command, signal_peer
from tools.lab.chaos.ailments import DISK_BYTES
from tools.lab.chaos.network import Network

READY_S = 240.0
STOP_S = 60.0
GARBAGE_AFTER_S = 20.0
"""Short, so that garbage collection runs during the test, and overwritten objects do not fill the small disk."""


class Machines:
    """`peers` peers below `directory`, numbered from 0, which serve during a `with` block and are killed at its end. Their
    files stay. Starting a peer raises DevError with the end of its log if it does not get ready.

    Args:
        port: the first port of the first peer.
        network: each peer runs in its namespace of it.
        small: the mount point of a small disk for the last peer.
        options: for the first start of every peer.
        encrypts: whether the peers have a master key, a new one.
    """

    def __init__(
        self, directory: Path, peers: int, port: int, chunk_bytes: int, *, network: Network | None = None,
        small: Path | None = None, options: Sequence[str] = (), encrypts: bool = False,
    ) -> None:  # fmt: skip
        self.peers = range(peers)
        self.network = network
        self._small = small
        hosts = tuple(map(network.address, self.peers)) if network else ()
        self._layout = Layout(directory, peers, port, min(3, peers), hosts=hosts)
        self.places = self._layout.places
        settings = {}
        if encrypts:  # in a file, so that this process can open the sealed root.json
            directory.mkdir(parents=True, exist_ok=True)
            (directory / "master.key").write_text(secrets.token_hex(32))
            settings["ATOLL_ENCRYPTION_KEY_FILE"] = str((directory / "master.key").absolute())
        self._cluster = DevCluster(self._layout, command=self._command, settings=settings)
        self._runner = asyncio.Runner()
        self._chunk_bytes = chunk_bytes
        self._options = options
        self._founded = False

    def __enter__(self) -> Self:
        if self.network is None:
            check_ports(self.places)
        if self._small is not None:
            (self._small / "data").mkdir(mode=0o700)
            self.places[-1].directory.symlink_to(self._small / "data")
        try:
            self._runner.run(self._cluster.start(READY_S))
            self.credentials = self._layout.credentials()
            self._founded = True
            for peer in self.peers:
                self.start(peer)  # `DevCluster.start` bears with a peer that ends
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        with self._runner:
            self._runner.run(self._cluster.kill_all())

    def _command(self, place: Place, layout: Layout) -> list[str]:
        """A peer's command line. One that starts without data after the founding replaces its former self."""
        words = peer_command(place, layout, replaces=self._founded)
        if not place.initialised:
            words += ["--zone", place.name, "--garbage-after", f"{GARBAGE_AFTER_S:g}", *self._options]
            words += ["--chunk-size", str(self._chunk_bytes)] if "--found" in words else []
            words += ["--insecure"] if self.network else []
            # Equal weights: by the size of the small disk its peer would own next to nothing.
            words += ["--capacity", str(DISK_BYTES)] if self._small else []
        return [*self.network.words(self.places.index(place)), *words] if self.network else words

    def directory(self, peer: int) -> Path:
        """The peer's data directory, which may be on the small disk."""
        return self.places[peer].directory.resolve()

    @property
    def directories(self) -> list[Path]:
        return [self.directory(peer) for peer in self.peers]

    def client(self, *peers: int, patience_s: float = 20.0) -> Client:
        """A client that is given the addresses of these peers, or of all if none is named. Only with exactly one peer
        is it pinned; otherwise it may discover and use the other peers."""
        return Client(**self._access(peers), patience_s=patience_s)

    def async_client(self, *peers: int, patience_s: float = 20.0) -> AsyncClient:
        """As `client`."""
        return AsyncClient(**self._access(peers), patience_s=patience_s)

    def _access(self, peers: Sequence[int]) -> dict[str, Any]:
        access, secret = self.credentials
        urls = [self.places[peer].api_url for peer in peers or self.peers]
        return {"endpoints": urls, "access_key": access, "secret_key": secret, "pin": len(peers) == 1}

    def pid(self, peer: int) -> int | None:
        """None if the peer does not run. A frozen one runs."""
        return live_pid(self.places[peer])

    def start(self, peer: int) -> None:
        """Unless the peer runs, start it and wait until it serves."""
        if self.pid(peer) is None:
            self._runner.run(self._cluster.revive(self._cluster.peers[peer], READY_S))

    def kill(self, peer: int) -> None:
        """Send SIGKILL and wait until the process has ended."""
        self._runner.run(self._cluster.kill(self._cluster.peers[peer], STOP_S))

    def signal(self, peer: int, number: signal.Signals) -> None:
        signal_peer(self.places[peer], number)

    def wipe(self, peer: int) -> None:
        """Delete all data of a peer that does not run."""
        directory = self.directory(peer)
        shutil.rmtree(directory.rename(directory.with_name("wiped")))  # in one step for an audit
        directory.mkdir(mode=0o700)
