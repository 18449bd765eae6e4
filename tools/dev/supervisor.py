"""The process behind `atoll.testing.Server`. Its arguments are its parent's pid, and a folder to create.

Standard input is a packet socket. The parent sends `create PEERS`, and then `kill INDEX` or `start INDEX`. Each gets a
JSON object in reply, with `error` if it failed. The parent keeps the deadlines. When the socket closes, the parent dies
or a signal comes, this process kills the peers and deletes the folder.

As under `atoll serve`, the peers are forked, so the code is imported once, and they share the ports for clients.
"""

import json
import os
import select
import shutil
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from atoll.errors import AtollError
from peer.base import logs
from peer.base.machine import BACKLOG, Board, Fitness, Shared, listen
from peer.runtime.machine.children import Child, Children
from peer.runtime.notify import Supervisor as ParentLink
from peer.runtime.run import run_peer
from peer.runtime.settings import PeerConfig
from peer.storage.datadir import MIB, MIN_FREE_BYTES, floor_bytes
from ring.hashing import MIN_PARTITION_POWER
from tools.dev.founding import found
from tools.dev.layout import HOST, DevError, Layout, Place, free_port

BUSY_POLL_S = 0.005
IDLE_POLL_S = 0.2


class ForkedCluster:
    """`wait` sleeps for a moment and updates `children`. It raises SystemExit when this process has to end."""

    def __init__(self, layout: Layout, children: Children, wait: Callable[[], object]) -> None:
        self._layout, self._children, self._wait = layout, children, wait
        self._configs = [_config(place, layout) for place in layout.places]
        self._s3, self._api = listen(HOST, layout.port), listen(HOST, layout.places[0].api_port)
        self._board = Board()
        self._running: dict[int, Child] = {}

    def create(self) -> dict[str, str]:
        founding = self._children.job(partial(found, self._configs))  # it starts threads, and we fork
        while founding.code is None:
            self._wait()
        if failure := founding.failure():
            raise failure
        self.start(*range(self._layout.peers))
        access, secret = self._layout.credentials()
        first = self._layout.places[0]
        return {
            "endpoint_url": first.s3_url,
            "api_url": first.api_url,
            "access_key": access,
            "secret_key": secret,
        }

    def start(self, *indexes: int) -> None:
        self._s3.listen(BACKLOG)
        self._api.listen(BACKLOG)
        for index in set(indexes) - set(self._running):
            self._running[index] = self._children.job(partial(self._run_peer, index))
        has_majority = 2 * len(self._running) > self._layout.peers
        wanted = Fitness.READY if has_majority else Fitness.WAITING
        fitness = self._board.fitness
        while any(fitness[index] < wanted and fitness[index] != Fitness.LEAVING for index in self._running):
            self._wait()
            for index, child in self._running.items():
                if child.code is not None:
                    raise DevError(f"peer {index} could not start: {child.failure() or 'it was stopped'}")

    def kill(self, index: int) -> None:
        if child := self._running.get(index):
            child.send_signal(signal.SIGKILL)
            while child.code is None:
                self._wait()
            self.forget_dead()

    def forget_dead(self) -> None:
        for index in [index for index, child in self._running.items() if child.code is not None]:
            del self._running[index]
            self._board.clear(index)
            if not self._running:
                self._s3.shutdown(socket.SHUT_RD)  # refuses connections, but keeps the port
                self._api.shutdown(socket.SHUT_RD)

    def _run_peer(self, index: int) -> None:
        logs.PEER.has_siblings = True
        shared = Shared(self._s3, self._api, self._board, index, disks=self._layout.peers)
        run_peer(self._configs[index], shared, ParentLink(environment={}))


def _config(place: Place, layout: Layout) -> PeerConfig:
    return PeerConfig(
        data=place.directory,
        name=f"peer-{layout.places.index(place)}",  # as the caller counts
        s3_port=layout.port,
        api_port=layout.places[0].api_port,
        peer_port=place.peer_port,
        partition_power=MIN_PARTITION_POWER,
        evict_after_s=0,  # a killed peer stays a member, also while a test waits in a debugger
        log_format="text",
    )


def _check_space(folder: Path, peers: int) -> None:
    """Below its reserve a peer would start, but never become ready."""
    disk = shutil.disk_usage(folder)
    needed = floor_bytes(disk.total) + peers * MIN_FREE_BYTES
    if disk.free < needed:
        raise DevError(
            f"{folder} has {disk.free // MIB} MiB free, and the server needs {needed // MIB} MiB there: "
            "free some space, or set TMPDIR to another folder"
        )


def _kill_all(children: Children) -> None:
    for child in children:
        child.send_signal(signal.SIGKILL)
        os.waitpid(child.pid, 0)


def _serve(link: socket.socket, parent_pid: int, folder: Path, cleanup: ExitStack) -> None:
    children = Children()

    def receive(timeout_s: float) -> list[str]:
        request = link.recv(100) if select.select([link], [], [], timeout_s)[0] else None
        signals = children.wait(0) - {signal.SIGCHLD}
        # A forked child of a dead parent may keep the socket open.
        if request == b"" or signals or os.getppid() != parent_pid:
            sys.exit(0)
        return (request or b"").decode().split()

    while not (request := receive(IDLE_POLL_S)):
        pass
    peers = int(request[1])
    _check_space(folder.parent, peers)
    folder.mkdir(mode=0o700)
    cleanup.callback(shutil.rmtree, folder)
    cleanup.callback(_kill_all, children)
    layout = Layout(folder, peers, free_port(peers), replicas=3)
    cluster = ForkedCluster(layout, children, partial(receive, BUSY_POLL_S))
    link.send(json.dumps(cluster.create()).encode())
    while True:
        request = receive(IDLE_POLL_S)
        cluster.forget_dead()
        if request:
            action = cluster.kill if request[0] == "kill" else cluster.start
            action(int(request[1]))
            link.send(b"{}")


def main() -> None:
    parent_pid, folder = sys.argv[-2:]
    with socket.socket(fileno=sys.stdin.fileno()) as link, ExitStack() as cleanup:
        try:
            _serve(link, int(parent_pid), Path(folder), cleanup)
        except (AtollError, DevError, OSError) as error:
            link.send(json.dumps({"error": str(error)}).encode())
