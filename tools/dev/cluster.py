"""Runs the processes of a dev cluster: starts, watches, adopts and stops them.

A peer that dies stays dead, unless it only gave up waiting for its turn to join. If another process starts a peer on its
directory (`atoll dev start`, `atoll peer --data`), this one finds it by its pid file and adopts it: it is shown, and stopped
with the rest. A peer that was removed from the ring is started only on request.
"""

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, cast

import aiohttp

from atoll.client.trust import Trust
from tools.clikit.exits import UNAVAILABLE
from tools.dev.layout import (
    DevError,
    Layout,
    Place,
    last_words,
    live_pid,
    load,
    open_log,
    peer_command,
    peer_environment,
    room_for_one,
    signal_peer,
)

STARTING_POLL_S = 0.05
FORMING_POLL_S = 0.2
WATCH_POLL_S = 0.5
ANSWER_S = 2.0
STOP_S = 15.0
KILL_S = 5.0
LAUNCH_S = 30.0
JOINS_MOST = 20
"""How often a new peer is started while it is not admitted. The ring admits one at a time, and each start waits 30 s."""
REMOVED = "removed from the ring"
"""The `detail` of a peer that has ended and is no member any more."""
LAUNCHER = Path(__file__).with_name("launch.py")
FORMING = frozenset(
    {"ring_changing", "chunks_moving", "catching_up", "changes_missed", "not_ready", "peer_down", "silent"}
)
"""The health codes that a new cluster has for a moment after a join."""


@dataclass(slots=True)
class Peer:
    """One peer as seen from outside: its process, and the answers of its `/ready`.

    state: starting, waiting (to be started again), ready, unready (runs, but not ready), dead, stopped.
    """

    place: Place
    state: str = "stopped"
    detail: str = ""
    only_full: bool = False
    """Whether it is unready only because its disk is full."""
    process: subprocess.Popen[bytes] | None = None
    pid: int | None = None
    joins: int = 0
    """How often it has ended because it was not admitted in time."""

    @property
    def running(self) -> bool:
        """Whether a pid is known for the peer. It does not check the process."""
        return self.pid is not None

    @property
    def failed(self) -> bool:
        """Whether it is dead, and not because it was removed from the ring."""
        return self.state == "dead" and self.detail != REMOVED

    @property
    def news(self) -> str:
        """Its name, state and detail in a line."""
        if self.detail == REMOVED:
            return f"{self.place.name} {REMOVED}; `atoll dev start {self.place.name}` adds it again"
        return f"{self.place.name} {self.state}" + (f": {self.detail}" if self.detail else "")


OnChange = Callable[[Peer], None]
Command = Callable[[Place, Layout], list[str]]


class Readiness(NamedTuple):
    """The answer of a peer's `/ready`."""

    ready: bool
    detail: str = ""
    """The reasons why it is not ready."""
    only_full: bool = False
    """Whether the only reason is a full disk. Then the peer still serves reads and deletions, so no start waits for it to
    become ready."""


class DevCluster:
    """All peers of one layout. Use it within one event loop, and call `stop` in a `finally`.

    Args:
        on_change: called after a peer's state has changed, or the reason why it is unready. Until `start` has returned, a
            ready peer that becomes unready for a moment is not reported.
        command: returns the command line of a peer. Its options are unknown to `tools.dev.founding`, so with another
            than the default, the first peer founds the cluster alone and the others join.
        founder: additional environment variables of the founding and of the first peer.
        settings: additional environment variables of all peers.
        daemons: the peers that `launch` starts outlive this process.
    """

    def __init__(
        self,
        layout: Layout,
        on_change: OnChange = lambda peer: None,
        command: Command = peer_command,
        *,
        founder: Mapping[str, str] | None = None,
        settings: Mapping[str, str] | None = None,
        daemons: bool = False,
    ) -> None:
        """List the peers of `layout` in the state "stopped". Starts no process."""
        self.layout = layout
        self._founder = dict(founder or {})
        self._settings = dict(settings or {})
        self._command = command
        self._daemons = daemons
        self.peers = [Peer(place) for place in layout.places]
        self._on_change = on_change
        self._session: aiohttp.ClientSession | None = None
        self._trust: Trust | None = None
        # Until all peers have started, each join may make ready peers unready for a moment. That is not reported.
        self._started = False
        self._reported: set[str] = set()

    async def start(self, deadline_s: float = 60.0) -> None:
        """Save the layout and start its members. Returns when each is ready, dead, or unready only for a full disk.

        Raises:
            DevError: the founder or every peer died, or for `deadline_s` seconds no further one became ready or asked anew
                to be admitted. Peers may still be running: `stop` ends them.
        """
        self.layout.data.mkdir(parents=True, exist_ok=True)
        self.layout.save()
        try:
            async with asyncio.timeout(deadline_s) as limit:
                await self._start_all()
                await self._all_ready(
                    lambda: limit.reschedule(asyncio.get_running_loop().time() + deadline_s)
                )
            self._started = True
        except TimeoutError:
            waiting = [f"{peer.place.name}: {peer.detail}" for peer in self.peers if peer.state != "ready"]
            raise DevError(f"not ready after {deadline_s:g} s: {'; '.join(waiting)}") from None

    async def _start_all(self) -> None:
        """Start all members, after founding the cluster if it is new. Raises DevError if the founding fails."""
        self._mark_removed(self.peers)
        first, *others = (peer for peer in self.peers if peer.detail != REMOVED)
        if not self.layout.is_founded() and self._command is peer_command:
            await self._found()
        founds = not any(peer.place.initialised for peer in self.peers)
        self._spawn(first)
        while founds and not (
            await self._answers(first) and (first.place.directory / "cluster.key").exists()
        ):
            self._check_starts(first)
            await asyncio.sleep(STARTING_POLL_S)
        for peer in others:
            self._spawn(peer)

    async def _found(self) -> None:
        first = self.peers[0].place
        command = [sys.executable, "-m", "tools.dev.founding", str(self.layout.data)]
        with self._execute(command, first) as process:
            try:
                while process.poll() is None:  # noqa: ASYNC110
                    await asyncio.sleep(STARTING_POLL_S)
            finally:
                process.kill()
        if process.returncode:
            raise DevError(
                ": ".join(
                    ["the cluster could not start", exit_words(process.returncode), *last_words(first, 1)]
                )
            )

    async def _all_ready(self, progress: Callable[[], None] = lambda: None) -> None:
        """Update the peers' states until each is ready, dead, or unready only for a full disk. Has no deadline. Calls
        `progress` when a peer is ready for the first time, or is started again to join. Raises DevError if all are dead."""
        steps = 0
        while True:
            await asyncio.gather(*(self._update(peer) for peer in self.peers))
            if (now := len(self._reported) + sum(peer.joins for peer in self.peers)) > steps:
                steps = now
                progress()
            if all(peer.state == "dead" for peer in self.peers):
                raise DevError(
                    "; ".join(f"{peer.place.name} could not start: {peer.detail}" for peer in self.peers)
                )
            if all(peer.state in ("ready", "dead") or peer.only_full for peer in self.peers):
                return
            await asyncio.sleep(STARTING_POLL_S)

    async def formed(self, deadline_s: float) -> None:
        """Wait until a new cluster has finished the moves and comparisons that follow its joins. Returns without an error
        after `deadline_s` seconds, or when a peer is dead."""
        with suppress(TimeoutError, DevError):
            async with asyncio.timeout(deadline_s):
                root = {"Authorization": "Bearer {}:{}".format(*self.layout.credentials())}
                while all(peer.running for peer in self.peers):
                    status, told = await self._get(self.peers[0], "/v1/cluster", root)
                    reasons = cast("list[dict[str, str]]", told.get("reasons", []))
                    if status == 200 and FORMING.isdisjoint(reason["code"] for reason in reasons):
                        return
                    await asyncio.sleep(FORMING_POLL_S)
                    await asyncio.gather(*(self._update(peer) for peer in self.peers))

    async def watch(self) -> None:
        """Follow the peers' states, and adopt peers that were started or added by other processes. Runs until cancelled."""
        while True:
            await asyncio.sleep(WATCH_POLL_S)
            self._adopt_added()
            await asyncio.gather(*(self._update(peer) for peer in self.peers))
            if failed := [peer for peer in self.peers if peer.failed]:
                self._mark_removed(failed)

    async def kill(self, peer: Peer, deadline_s: float = KILL_S) -> None:
        """Send SIGKILL to a peer, wait up to `deadline_s` for its end, and mark it as dead if it has ended."""
        _signal(peer, signal.SIGKILL)
        await self._wait_until_ended([peer], deadline_s)
        self._reap(peer)

    async def revive(self, peer: Peer, deadline_s: float) -> None:
        """Start a dead peer, and `wait_for` it."""
        self._spawn(peer)
        await self.wait_for(peer, deadline_s)

    async def wait_for(self, peer: Peer, deadline_s: float) -> None:
        """Wait until each peer is ready, dead, or unready only for a full disk. Raises DevError if this one dies, or
        after `deadline_s` seconds."""
        try:
            async with asyncio.timeout(deadline_s):
                await self._all_ready()
        except TimeoutError:
            raise DevError(f"{peer.place.name} is not ready after {deadline_s:g} s: {peer.detail}") from None
        self._check_starts(peer)

    async def launch(self, peer: Peer) -> None:
        """Start a peer that is not running. Returns as soon as its process holds the lock on its directory, before it
        is ready. Raises DevError if it ends or takes longer than LAUNCH_S; a slow process is left running."""
        if peer.place.directory.exists() and peer.place not in self.layout.read_members():
            # To start a removed peer by its name is to approve its return.
            (peer.place.directory / "use-this-disk").touch()
        self._spawn(peer)
        try:
            async with asyncio.timeout(LAUNCH_S):
                while live_pid(peer.place) is None:
                    self._check_starts(peer)
                    await asyncio.sleep(STARTING_POLL_S)
        except TimeoutError:
            raise DevError(
                f"{peer.place.name} did not start within {LAUNCH_S:g} s: see {peer.place.log}"
            ) from None
        if self._daemons and peer.process is not None:
            peer.process.returncode = 0  # nobody waits for it here

    async def add(self) -> Peer:
        """Start one more peer, save the larger layout, and return the peer before it is ready. It joins the ring by
        itself. Raises DevError if `room_for_one` refuses or the peer does not start; then the layout is unchanged, and
        a slow process is killed."""
        before = self.layout
        with room_for_one(before) as grown:
            peer = Peer(grown.places[-1])
            self.layout = grown
            self.peers.append(peer)
            try:
                await self.launch(peer)
            except BaseException:
                self.peers.remove(peer)
                self.layout = before
                if peer.running:
                    await self.kill(peer)
                raise
        return peer

    async def kill_all(self) -> None:
        """Kill every peer at once, for clusters whose data is not needed any more."""
        stopping = asyncio.ensure_future(self.stop())
        await asyncio.sleep(0)
        stopping.cancel()  # its `finally` kills the peers that still run
        await asyncio.gather(stopping, return_exceptions=True)

    async def stop(self) -> None:
        """Send SIGTERM to all peers, including frozen ones and those that other processes started. Send SIGKILL to
        those that still run after `STOP_S`. If cancelled, sends SIGKILL at once."""
        self._adopt_added()
        for peer in self.peers:
            if peer.pid is None:
                peer.pid = live_pid(peer.place)  # another process has started it since the last poll
        running = [peer for peer in self.peers if peer.running]
        try:
            for peer in running:
                _signal(peer, signal.SIGTERM)
                _signal(peer, signal.SIGCONT)  # a frozen process cannot handle SIGTERM
            await self._wait_until_ended(running, STOP_S)
        finally:
            left = [peer for peer in running if self._is_alive(peer)]
            for peer in left:
                _signal(peer, signal.SIGKILL)
            await self._wait_until_ended(left, KILL_S)
            if self._session is not None:
                await self._session.close()
                self._session = None
            for peer in running:
                peer.pid = peer.process = None
                self._set(peer, "stopped", "killed: it did not stop in time" if peer in left else "")

    def _adopt_added(self) -> None:
        """If another process has saved a layout with more peers, use it, and add those peers to `peers`. Their
        processes are not looked up here. A layout that cannot be read is ignored."""
        with suppress(DevError):
            saved = load(self.layout.data)
            if saved is not None and saved.peers > self.layout.peers:
                self.layout = saved
                self.peers += [Peer(place) for place in saved.places[len(self.peers) :]]

    def _mark_removed(self, peers: list[Peer]) -> None:
        members = self.layout.read_members()
        for peer in peers:
            if peer.place not in members:
                self._set(peer, "dead", REMOVED)

    # --- one peer

    def _spawn(self, peer: Peer) -> None:
        """Start the peer, or adopt the process that already runs in its directory. A peer that is started here is
        killed if this process dies (`tools.dev.launch`), unless it is a daemon."""
        if peer.process is not None:
            peer.process.poll()  # it may have ended since the last look, and would stay a zombie
        adopted = live_pid(peer.place)
        if adopted is not None:
            peer.pid = adopted
            self._set(peer, "starting", f"was running already, pid {adopted}")
            return
        peer.place.directory.mkdir(mode=0o700, exist_ok=True)
        peer.process = self._execute(self._command(peer.place, self.layout), peer.place)
        peer.pid = peer.process.pid
        self._set(peer, "starting", f"pid {peer.pid}")

    def _execute(self, command: list[str], place: Place) -> subprocess.Popen[bytes]:
        """Start a process with the log and the variables of the peer in `place`."""
        founder = self._founder if place == self.peers[0].place else {}
        launch = [] if self._daemons else [sys.executable, "-I", "-S", str(LAUNCHER), str(os.getpid())]
        with open_log(place) as log:
            # In its own session the peer does not receive Ctrl-C: this process stops it, with a deadline.
            return subprocess.Popen(
                [*launch, *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=peer_environment(self.layout.data) | self._settings | founder,
                start_new_session=True,
            )

    async def _update(self, peer: Peer) -> None:
        """Update the peer's state from its process and the answer of `/ready`. If no process is known, adopts one that
        runs in its directory."""
        if self._not_admitted(peer):
            peer.joins += 1
            self._set(peer, "waiting", "the ring has not admitted it yet; it asks again")
            self._spawn(peer)
        self._reap(peer)
        if peer.pid is None:
            adopted = live_pid(peer.place)
            if adopted is None:
                return
            peer.pid = adopted
            self._set(peer, "starting", f"back, pid {adopted}")
        ready, detail, only_full = await self._ready(peer)
        if self._not_admitted(peer):
            return
        self._reap(peer)
        if peer.pid is None:
            return
        peer.only_full = only_full
        if ready:
            again = not self._started and peer.place.name in self._reported
            self._reported.add(peer.place.name)
            self._set(peer, "ready", f"pid {peer.pid}", quietly=again)
        elif only_full or (self._started and peer.state in ("ready", "unready")):
            self._set(peer, "unready", detail)
        else:
            peer.state, peer.detail = "starting", detail

    def _not_admitted(self, peer: Peer) -> bool:
        """Whether a new peer has ended because no seed admitted it in time, and may try again: a member runs."""
        gave_up = peer.process is not None and peer.process.poll() == UNAVAILABLE
        again = gave_up and not peer.place.initialised and peer.joins + 1 < JOINS_MOST
        return again and any(one.running and one.place.initialised for one in self.peers)

    def _check_starts(self, peer: Peer) -> None:
        self._reap(peer)
        if peer.state == "dead":
            raise DevError(f"{peer.place.name} could not start: {peer.detail}")

    def _reap(self, peer: Peer) -> None:
        """If the process has ended, forget it, and set the peer's state to dead, with how it ended as the detail."""
        if peer.pid is None or self._is_alive(peer):
            return
        how, ended_well = "ended", peer.process is None or not peer.process.returncode
        if peer.process is not None and peer.process.returncode is not None:
            how = exit_words(peer.process.returncode)
            if peer.process.returncode > 0:
                how = ": ".join([how, *last_words(peer.place, 1)])
        peer.pid = peer.process = None
        self._reported.discard(peer.place.name)
        self._set(peer, "dead", REMOVED if ended_well and peer.place.removed else how)

    @staticmethod
    def _is_alive(peer: Peer) -> bool:
        """Whether the process that this object knows for the peer is still running."""
        if peer.process is not None:
            return peer.process.poll() is None
        return peer.pid is not None and live_pid(peer.place) == peer.pid

    async def _wait_until_ended(self, peers: list[Peer], deadline_s: float) -> None:
        """Wait until these peers' processes have ended. Returns without an error after `deadline_s` seconds."""
        loop = asyncio.get_running_loop()
        end = loop.time() + deadline_s
        while any(self._is_alive(peer) for peer in peers) and loop.time() < end:  # noqa: ASYNC110
            await asyncio.sleep(STARTING_POLL_S)

    async def _answers(self, peer: Peer) -> bool:
        """Whether the peer answers `/health` with 200."""
        return (await self._get(peer, "/health"))[0] == 200

    async def _ready(self, peer: Peer) -> Readiness:
        """Ask a peer's `/ready`. A peer that does not answer counts as not ready."""
        status, document = await self._get(peer, "/ready", {"User-Agent": "atoll"})  # no load balancer
        if status == 200:
            return Readiness(True)
        if status == 0:
            return Readiness(False, "does not answer yet" if peer.state == "starting" else "does not answer")
        given = document.get("reasons")
        reasons = [
            str(reason.get("message") or reason.get("code")) if isinstance(reason, dict) else str(reason)
            for reason in (given if isinstance(given, list) else [])
        ]
        only_full = document.get("disk_full") is True and len(reasons) == 1
        return Readiness(False, "; ".join(reasons) or f"/ready answers {status}", only_full)

    async def _get(
        self, peer: Peer, path: str, headers: Mapping[str, str] | None = None
    ) -> tuple[int, dict[str, object]]:
        """GET `path` from the peer's API, and return the status and the JSON object. Returns (0, {}) if there is no
        connection, no answer within ANSWER_S, or a body that is not JSON; with TLS also while the cluster's certificate
        authority does not exist yet."""
        if self._session is None:
            self._session = aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=ANSWER_S))
        if peer.place.scheme == "https" and self._trust is None:
            self._trust = self.layout.trust()
            if self._trust is None:
                return 0, {}  # the first peer has not made the certificates yet
        try:
            async with self._session.get(
                peer.place.api_url + path, headers=headers, ssl=self._trust or True
            ) as answer:
                document = await answer.json(content_type=None)
                return answer.status, document if isinstance(document, dict) else {}
        except aiohttp.ClientError, TimeoutError, OSError, ValueError:
            return 0, {}

    def _set(self, peer: Peer, state: str, detail: str, *, quietly: bool = False) -> None:
        """Set a peer's state and detail. Calls `on_change` if the state or the reason for being unready has changed, or
        the peer was removed, unless `quietly`."""
        if (peer.state, peer.detail) != (state, detail):
            changed = (peer.state != state or state == "unready" or detail == REMOVED) and not quietly
            peer.state, peer.detail = state, detail
            if changed:
                self._on_change(peer)


def exit_words(code: int) -> str:
    """How a process ended: "exited with 2", "killed by SIGKILL"."""
    if code >= 0:
        return f"exited with {code}"
    try:
        return f"killed by {signal.Signals(-code).name}"
    except ValueError:
        return f"killed by signal {-code}"


def _signal(peer: Peer, number: signal.Signals) -> None:
    """Send a signal to the peer's process, if it runs. An adopted process is identified by the lock on its directory,
    which a child may not have yet."""
    if peer.process is not None:
        peer.process.send_signal(number)
    else:
        signal_peer(peer.place, number)
