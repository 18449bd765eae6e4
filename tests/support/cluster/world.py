"""Real `atoll peer` processes on free ports, for tests that need a cluster that can be killed.

    with ClusterWorld(tmp_path, peers=3) as world:
        world.call("PUT", "/v1/buckets/photos")
        world.kill(1)                       # SIGKILL; peers are counted from 0
        world.start(1); world.wait_ready(1)

Peer 0 founds the cluster and the others join. `call` sends a path exactly as given. The peers end with the test process,
however that ends.
"""

import http.client
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from atoll.client import Client
from atoll.client.trust import Trust, trust
from peer.runtime.local_keys import keys_of
from peer.runtime.masterkeys import VARIABLE
from peer.storage.datadir import key_file_text
from tests.support.cluster import forked
from tests.support.ports import Block
from tests.support.waiting import pause
from tools.dev.cluster import LAUNCHER
from tools.dev.layout import DevError, Layout, Place, last_words, peer_command, peer_environment

READY_S = 60.0
STOP_S = 20.0
PATIENCE_S = 60.0  # of clients; long, so that no test fails on a busy machine
FEW = ("--partition-power", "8")
"""Starts and changes of the ring take time for each partition, so 256 are several times faster than 4,096."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A complete HTTP response. Header names are in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def code(self) -> str:
        """The error code of an error answer."""
        return str(self.json["error"]["code"])

    @property
    def message(self) -> str:
        return str(self.json["error"]["message"])


class ClusterWorld:
    """A cluster of `peers` processes with data under `directory`. As a context manager it always ends them.

    `options` go to the founding peer (`--chunk-size 64KiB`), `environment` to all peers. `under(index)` is a command to run
    the peer under, which must turn into the peer (`strace -D`, `env`). `tls`: "auto" for certificates of the cluster's own
    authority. `ca_file`: the authority of certificates that the environment names. `executed`: start processes as users do,
    and not as copies (`tests.support.cluster.forked`), with the default number of partitions. Otherwise the ring has
    256, unless an option sets another number.
    """

    def __init__(
        self,
        directory: Path,
        peers: int = 3,
        *,
        replicas: int = 3,
        options: Iterable[str] = (),
        environment: Mapping[str, str] | None = None,
        under: Callable[[int], list[str]] = lambda index: [],
        code: Path | None = None,
        tls: str = "",
        ca_file: Path | None = None,
        executed: bool = False,
    ) -> None:
        self._ports = Block()
        self.layout = Layout(directory, peers, self._ports.first, replicas, tls)
        self._ca_file = ca_file
        self._trust: Trust | None = None
        self.plain: set[int] = set()  # peers without TLS, while the others use it
        self._options = list(options)
        self.code = code
        """The source tree for peers started from now on, such as that of an earlier version; None: this one."""
        self._environment = peer_environment() | dict(environment or {})
        self._under = under
        self._executed = executed
        self._processes_of = subprocess if executed else forked
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        self._idle: dict[int, list[http.client.HTTPConnection]] = {i: [] for i in range(peers)}
        self._credentials: tuple[str, str] | None = None
        self._unready = ""  # the latest answer of /ready, for error messages

    def __enter__(self) -> ClusterWorld:
        try:
            self.start_all()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Delete the data, as a run of all tests would otherwise use tens of gigabytes. Keep the logs, and the data if the
        block failed."""
        self.close()
        self._ports.release()
        if kind is None:
            logs = [place.log for place in self.layout.places if place.log.exists()]
            assert not [log for log in logs if b"a buffer was lost" in log.read_bytes()], "BUF-2"
            for place in self.layout.places:
                shutil.rmtree(place.directory, ignore_errors=True)

    # --- life

    def start_all(self) -> None:
        """Found the cluster, let the others join, and wait until all are ready and the ring is final. Before that, the
        loss of one peer of three can leave the former ring of two without a majority."""
        self.start(0)
        self.wait_ready(0)
        others = range(1, self.layout.peers)
        for index in others:
            self.start(index)
        for index in others:
            self.wait_ready(index)
        self.wait_all_alive()
        self._wait_until(self._all_final, READY_S, "the joins are complete")

    def start(self, index: int, *more: str) -> None:
        """Start a peer, which founds, joins or restarts, with further options `more`. Returns at once; see `wait_ready`."""
        assert not self.running(index), f"peer {index} runs already"
        place = self.place(index)
        place.directory.mkdir(parents=True, mode=0o700, exist_ok=True)
        fresh = not place.initialised
        command = [sys.executable, "-I", "-S", str(LAUNCHER), str(os.getpid())]
        command += [*self._under(index), *self.command(index), *more]
        if fresh and index == 0:
            command += [*(FEW if "--found" in command and not self._executed else []), *self._options]
        # Without its bytecode, the other tree would be compiled anew at every start.
        other = {"PYTHONPATH": str(self.code), "PYTHONDONTWRITEBYTECODE": ""}
        environment = self._environment | (other if self.code else {})
        with place.log.open("ab") as log:
            self._processes[index] = self._processes_of.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment,
                start_new_session=True,
            )  # fmt: skip

    def command(self, index: int) -> list[str]:
        """The command that founds, joins or restarts this peer."""
        return peer_command(self.place(index), self.layout)

    def wait_ready(self, index: int, deadline_s: float = READY_S) -> None:
        """Wait until /ready answers 200. Raises DevError with the peer's last log lines if the peer ends or the deadline
        passes."""

        def ready() -> bool:
            if not self.running(index):
                raise DevError(f"peer {index} ended: " + " / ".join(last_words(self.place(index), 5)))
            return self._ready(index)

        self._wait_until(ready, deadline_s, f"peer {index} is ready", index)

    def wait_all_alive(self) -> None:
        """Wait until every peer sees all others alive."""
        self._wait_until(self._all_know_all, READY_S, "every peer sees every other alive")

    def set_code(self, code: str, peer: int = 0) -> None:
        """Set the erasure code as soon as the ring takes a change, and wait until all running peers have that epoch."""

        def taken() -> bool:
            answer = self.call(
                "POST", "/v1/cluster/ring/code", json.dumps({"code": code}).encode(), peer=peer
            )
            assert answer.status < 300 or answer.code == "ChangeUnderWay", answer
            return answer.status < 300

        def known() -> bool:
            running = filter(self.running, range(self.layout.peers))
            return (
                len({self.json_of("/v1/cluster/ring", peer=one)["epoch"]["number"] for one in running}) == 1
            )

        self._wait_until(taken, READY_S, f"the code is {code}", peer)
        self._wait_until(known, READY_S, "all peers have one epoch", peer)

    def kill(self, index: int) -> None:
        """Send SIGKILL, and wait until the process has ended."""
        process = self._processes.pop(index)
        process.kill()
        process.wait(STOP_S)

    def stop(self, index: int) -> int:
        """Send SIGTERM, and wait until the process has ended. Return its exit code."""
        process = self._processes.pop(index)
        process.terminate()
        try:
            return process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait(STOP_S)
            raise AssertionError(f"peer {index} did not stop within {STOP_S:g} s of SIGTERM") from None

    def signal(self, index: int, number: signal.Signals) -> None:
        """Send another signal, such as SIGSTOP or SIGCONT."""
        self._processes[index].send_signal(number)

    def restart(self, index: int) -> None:
        """Stop the peer if it runs, start it, and wait until it is ready."""
        if self.running(index):
            self.stop(index)
        self.start(index)
        self.wait_ready(index)

    def kill_all(self) -> None:
        """Kill all running peers at the same time, and then wait until they have ended."""
        running = [index for index in self._processes if self.running(index)]
        for index in running:
            self._processes[index].kill()
        for index in running:
            self._processes.pop(index).wait(STOP_S)

    def start_again(self) -> None:
        """Start every peer that is not running, and wait until all are ready."""
        for index in range(self.layout.peers):
            if not self.running(index):
                self.start(index)
        for index in range(self.layout.peers):
            self.wait_ready(index)

    def close(self) -> None:
        """Kill all processes. The data stay."""
        for process in self._processes.values():
            process.kill()
        for process in self._processes.values():
            process.wait(STOP_S)
        self._processes.clear()
        self.forget_connections()

    def forget_connections(self) -> None:
        """Close all idle connections, so that the next call opens one with its own timeout."""
        for connections in self._idle.values():
            while connections:
                connections.pop().close()

    # --- facts

    def place(self, index: int) -> Place:
        return self.layout.places[index]

    def running(self, index: int) -> bool:
        process = self._processes.get(index)
        return process is not None and process.poll() is None

    def pid(self, index: int) -> int:
        return self._processes[index].pid

    def api_url(self, index: int = 0) -> str:
        return f"{'http' if self._speaks_plain(index) else 'https'}://127.0.0.1:{self.place(index).api_port}"

    def _speaks_plain(self, index: int) -> bool:
        return index in self.plain or (self._ca_file is None and self.layout.ca_file is None)

    @property
    def ca_file(self) -> Path | None:
        """The authority of the peers' certificates; None if they speak plain HTTP."""
        return self._ca_file or self.layout.ca_file

    def be_secured(self, ca_file: Path, plain: set[int]) -> None:
        """From now on use TLS for all peers except `plain`."""
        self._ca_file, self.plain = ca_file, plain
        self.forget_connections()

    def trust(self) -> Trust | None:
        """The TLS context for these peers; None if they speak plain HTTP. Raises OSError before the first peer has
        started."""
        if self._trust is None and self.ca_file is not None:
            self.ca_file.stat()
            self._trust = trust(str(self.ca_file))
        return self._trust

    def connection(self, index: int, timeout_s: float) -> http.client.HTTPConnection:
        """Return a new connection to a peer's API."""
        port = self.place(index).api_port
        if self._speaks_plain(index):
            return http.client.HTTPConnection("127.0.0.1", port, timeout=timeout_s)
        return http.client.HTTPSConnection("127.0.0.1", port, timeout=timeout_s, context=self.trust())

    @property
    def credentials(self) -> tuple[str, str]:
        """Access key and secret of the root key, from the founding peer's root.json."""
        if self._credentials is None:
            with self._master_key():
                self._credentials = self.layout.credentials()
        return self._credentials

    def plain_key_option(self) -> tuple[str, str]:
        """The option with which a peer starts although it lacks the master key."""
        with self._master_key():
            (file := self.layout.data / "plain.key").write_text(
                key_file_text(keys_of(self.place(0).directory))
            )
        return "--cluster-key-file", str(file)

    def _master_key(self) -> AbstractContextManager[object]:
        """Let this process open the peers' sealed files."""
        key = self._environment.get(VARIABLE)
        return patch.dict(os.environ, {VARIABLE: key}) if key else nullcontext()

    @property
    def authorization(self) -> str:
        return "Bearer {}:{}".format(*self.credentials)

    # --- requests

    def client(self, *peers: int, pin: bool = False) -> Client:
        """A Python client that starts with the addresses of these peers, by default all."""
        urls = [self.api_url(index) for index in peers or range(self.layout.peers)]
        access, secret = self.credentials
        return Client(
            urls, access_key=access, secret_key=secret, pin=pin, patience_s=PATIENCE_S, tls=self.trust()
        )

    def atoll(
        self, *arguments: str, peer: int = 0, deadline_s: float = 300.0, code: Path | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run a command line, by default today's, against one peer only. The caller checks the exit code."""
        access, secret = self.credentials
        told = {
            "ATOLL_ENDPOINT": self.api_url(peer), "ATOLL_ACCESS_KEY": access, "ATOLL_SECRET_KEY": secret,
            "ATOLL_CONFIG_HOME": str(self.layout.data), "NO_COLOR": "1",
        }  # fmt: skip
        if self.ca_file is not None:
            told["ATOLL_CA_FILE"] = str(self.ca_file)
        if code is not None:
            told["PYTHONPATH"] = str(code)
        return self._processes_of.run(
            [sys.executable, "-m", "tools.cli", *arguments],
            env=peer_environment() | told, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=deadline_s,
        )  # fmt: skip

    def call(
        self,
        method: str,
        path: str,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
        *,
        peer: int = 0,
        timeout_s: float = 30.0,
        authorised: bool = True,
    ) -> Answer:
        """Send one request over a reused connection to a peer, with the path as given. May be called from any thread.

        `body` may be bytes or an iterable of bytes (sent chunked). Raises OSError when the peer does not answer.
        """
        sent = dict(headers or {})
        if authorised:
            sent.setdefault("Authorization", self.authorization)
        idle = self._idle[peer]
        while idle and isinstance(body, bytes | None):  # an iterable could not be sent again
            try:
                return self._exchange(idle.pop(), peer, method, path, body, sent)
            except http.client.RemoteDisconnected, ConnectionResetError, BrokenPipeError:
                continue  # the peer had closed the idle connection
        return self._exchange(self.connection(peer, timeout_s), peer, method, path, body, sent)

    def json_of(self, path: str, *, peer: int = 0) -> Any:
        """The JSON that GET returns, whatever the status."""
        return self.call("GET", path, peer=peer).json

    def _exchange(
        self,
        connection: http.client.HTTPConnection,
        peer: int,
        method: str,
        path: str,
        body: Any,
        headers: dict[str, str],
    ) -> Answer:
        """Send a request and return the answer. The connection is kept for the next request if it can be reused."""
        done = False
        try:
            connection.request(method, path, body=body, headers=headers)
            response = connection.getresponse()
            content = response.read()
            done = not response.will_close
            fields = {name.lower(): value for name, value in response.getheaders()}
            return Answer(response.status, fields, content)
        finally:
            if done:
                self._idle[peer].append(connection)
            else:
                connection.close()

    # --- waiting

    def _ready(self, index: int) -> bool:
        """Whether the peer says that it is ready. `_unready` then has the body of its answer."""
        if not self.place(index).initialised:
            return False
        try:
            connection = self.connection(index, 2.0)
            try:
                connection.request("GET", "/ready", headers={"User-Agent": "atoll"})  # no load balancer
                response = connection.getresponse()
                self._unready = response.read().decode(errors="replace")
                return response.status == 200
            finally:
                connection.close()
        except OSError, http.client.HTTPException:
            return False

    def _all_know_all(self) -> bool:
        """Whether every peer considers all peers alive."""
        for index in range(self.layout.peers):
            answer = self.call("GET", "/v1/cluster/nodes", peer=index)
            nodes = answer.json["nodes"] if answer.status == 200 else []
            if len(nodes) < self.layout.peers or any(node["state"] != "alive" for node in nodes):
                return False
        return True

    def _all_final(self) -> bool:
        rings = (self.json_of("/v1/cluster/ring", peer=index) for index in range(self.layout.peers))
        return all(ring["epoch"]["kind"] == "final" for ring in rings)

    def _wait_until(self, holds: Callable[[], bool], deadline_s: float, what: str, index: int = 0) -> None:
        """Wait for a condition. Raises DevError with the last lines of the log of peer `index` if it does not hold in
        time."""
        began_s = time.monotonic()
        while not holds():
            if time.monotonic() > began_s + deadline_s:
                words = " / ".join(last_words(self.place(index), 5))
                raise DevError(
                    f"not within {deadline_s:g} s: {what}; {self._unready} the log ends with: {words}"
                )
            pause(began_s)
