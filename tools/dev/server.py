"""The socket of a running `atoll dev`, through which peers are broken on purpose and brought back.

Commands, and peers that forward an operator's request, send one request a connection; request and answer are a line of JSON
each. Each peer also keeps a connection open, on which it receives the faults that it simulates itself
(`peer.runtime.faults`).

The socket lies in a directory that only this user can enter. DATA/dev.sock is a link to it, because the path of a socket
must be short.
"""

import asyncio
import json
import os
import random
import secrets
import shutil
import signal
import socket
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from tools.dev.cluster import DevCluster, Peer
from tools.dev.layout import DevError, Layout, dev_socket, is_frozen, live_pid, signal_peer, socket_link
from tools.dev.rot import flip_bits

ASKED_S = 10.0
"""How long a connection may take to send its request."""
PASSED_ON_S = 1.0
"""How long the answer may take to reach the client, before the peer that forwards it is broken itself."""
MOMENT_S = 0.05
ANSWER_S = 60.0
BITS = 40
REMEMBERED = 200
"""Number of operations whose repetition is recognised."""

Deferred = Callable[[], object]


@dataclass(slots=True)
class State:
    """The deliberate faults of one peer. `word`: its state as reported last. `since`: when that began, in seconds since
    1970."""

    cut: bool = False
    full: bool = False
    word: str = "runs"
    since: float = 0.0
    orders: asyncio.StreamWriter | None = None
    """The connection on which the peer receives its faults; None if it has none."""


class DevServer:
    """Serves the socket of one cluster, within the cluster's event loop."""

    def __init__(self, cluster: DevCluster) -> None:
        """Begin without recorded faults, and generate this run's ticket. Opens no socket; `serving` does that."""
        self._cluster = cluster
        self._states: dict[str, State] = {}
        self._done: dict[str, asyncio.Task[tuple[str, Deferred | None]]] = {}
        """Operation id -> the task. A request that is repeated through another peer has the same id and is done only
        once."""
        self._ticket = secrets.token_urlsafe(24)
        """Given to operators. With it they are admitted even while no peer can look up their sessions."""

    # --- connections

    async def talk(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection and close it. Its first line is either a peer's subscription to its faults (`obeys`) or
        one request. After a timeout, a line that is not JSON or an I/O error, it is closed without an answer."""
        with closing(writer), suppress(OSError, ValueError, TimeoutError):
            async with asyncio.timeout(ASKED_S):
                asked = json.loads(await reader.readline())
            if "obeys" in asked:
                await self._lead(str(asked["obeys"]), reader, writer)
            else:
                await self._answer(asked, reader, writer)

    async def _lead(self, name: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Register this connection as the one on which the peer `name` receives its faults, and send those that are
        active. Returns when the peer closes it."""
        state = self._state(name)
        state.orders = writer
        if new := [peer.place.name for peer in self._cluster.peers if not peer.place.initialised]:
            writer.write(json.dumps({"starting": new}).encode() + b"\n")
        if state.cut or state.full:
            self._order(state)
        while await reader.readline():
            pass
        if state.orders is writer:
            state.orders = None

    async def _answer(
        self, asked: dict[str, Any], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Answer one request: "show" (states and ticket), "check" (of a ticket), "warning" (of `_warning`), or a verb
        of `do`. A DevError is sent as `error`.

        Kill, freeze and cut may hit the peer that forwards the answer. So they wait until the other side has closed the
        connection, at most PASSED_ON_S.
        """
        deferred: Deferred | None = None
        reply: dict[str, Any]
        try:
            if asked.get("verb") == "show":
                reply = {"peers": self.show(), "ticket": self._ticket}
            elif asked.get("verb") == "check":
                if not secrets.compare_digest(str(asked.get("ticket")).encode(), self._ticket.encode()):
                    raise DevError("this ticket belongs to an earlier run of `atoll dev`: reload the page")
                reply = {}
            elif asked.get("verb") == "warning":
                reply = {"said": self._warning(str(asked.get("peer")))}
            else:
                said, deferred = await self._once(
                    str(asked.get("verb")), str(asked.get("peer") or ""), asked.get("operation")
                )
                reply = {"said": said}
        except DevError as error:
            reply = {"error": str(error)}
        writer.write(json.dumps(reply).encode() + b"\n")
        await writer.drain()
        if deferred is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(PASSED_ON_S):
                    await reader.read()
            await asyncio.sleep(MOMENT_S)
            began = time.time()
            deferred()
            await asyncio.sleep(MOMENT_S)  # give the process time to end
            self.show(began)
        self.show()

    async def _once(self, verb: str, name: str, operation: str | None) -> tuple[str, Deferred | None]:
        """Run `do(verb, name)`, shielded from cancellation. If the id `operation` is among the last REMEMBERED, return
        the first run's message without its deferred action, or raise its error. Without an id it always runs."""
        if operation and operation in self._done:
            return (await asyncio.shield(self._done[operation]))[0], None
        task = asyncio.ensure_future(self.do(verb, name))
        if operation:
            self._done[operation] = task
            while len(self._done) > REMEMBERED:
                del self._done[next(iter(self._done))]
        return await asyncio.shield(task)

    # --- what can be done

    def show(self, at: float = 0.0) -> list[dict[str, str]]:
        """Return the name and state of each peer, and since when it has that state. A state that has changed since the
        last call is recorded as beginning at `at`, in seconds since 1970; 0: now."""
        entries = []
        for peer in self._members():
            state = self._state(peer.place.name)
            word = self._word(peer)
            if word != state.word or not state.since:
                state.word, state.since = word, at or time.time()
            since = datetime.fromtimestamp(state.since, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
            entries.append({"name": peer.place.name, "state": word, "since": since})
        return entries

    async def do(self, verb: str, name: str) -> tuple[str, Deferred | None]:
        """Carry out "add" or "reset", or one of "kill", "freeze", "cut", "fill", "corrupt" and "start" on the peer
        `name`. Raises DevError.

        Returns a message and a deferred action. Kill, freeze and cut take effect only when the caller runs that action,
        after the client has read the message. For the other verbs the action is None.
        """
        if verb == "add":
            added = await self._cluster.add()
            return f"{added.place.name} was started and joins the ring", None
        if verb == "reset":
            broken = [peer for peer in self._members() if self._word(peer) != "runs"]
            await asyncio.gather(*map(self._start, broken))
            names = ", ".join(peer.place.name for peer in broken)
            return f"{names} brought back" if broken else "nothing was broken", None
        place = self._cluster.layout.place(name)
        peer = next(one for one in self._cluster.peers if one.place == place)
        breaks: dict[str, Callable[[Peer], Awaitable[tuple[str, Deferred | None]]]] = {
            "kill": self._kill, "freeze": self._freeze, "cut": self._cut, "fill": self._fill, "corrupt": self._corrupt,
            "start": self._start,
        }  # fmt: skip
        if verb not in breaks:
            raise DevError(f"`atoll dev` cannot {verb!r}")
        said, deferred = await breaks[verb](peer)
        if verb in ("kill", "freeze", "cut", "fill") and (warning := self._warning(place.name)):
            said += f"; {warning}"
        return said, deferred

    def _warning(self, name: str) -> str:
        """What to say if data may lack a majority of its replicas once the peer `name` is broken, too; otherwise ""."""
        members = self._members()
        broken = sum(peer.place.name == name or self._word(peer) != "runs" for peer in members)
        replicas = min(self._cluster.layout.replicas, len(members))
        if 2 * broken < replicas:
            return ""
        loss = "the cluster has" if replicas == len(members) else "some objects may have"
        return (
            f"warning: with {broken} of {len(members)} peers down or full, {loss} no majority, and requests fail;"
            " `atoll dev reset` brings all peers back"
        )

    async def _kill(self, peer: Peer) -> tuple[str, Deferred | None]:
        """Return the message, and the action that sends SIGKILL. Raises DevError if the peer is not running."""
        self._check_lives(peer)
        return f"{peer.place.name} is killed", partial(signal_peer, peer.place, signal.SIGKILL)

    async def _freeze(self, peer: Peer) -> tuple[str, Deferred | None]:
        """Return the message, and the action that sends SIGSTOP. Raises DevError if the peer is dead or frozen
        already."""
        if is_frozen(self._check_lives(peer)):
            raise DevError(f"{peer.place.name} is frozen already")
        return f"{peer.place.name} is frozen", partial(signal_peer, peer.place, signal.SIGSTOP)

    async def _cut(self, peer: Peer) -> tuple[str, Deferred | None]:
        """Return the message, and the action that cuts the peer off from the network. Raises DevError if it is cut off
        already, or cannot simulate faults."""
        state = self._check_obeys(peer)
        if state.cut:
            raise DevError(f"{peer.place.name} is cut off already")

        def cut() -> None:
            """Record the peer as cut off, and tell it to simulate that if it is still connected."""
            state.cut = True
            self._order(state)

        return f"{peer.place.name} is cut off from the network", cut

    async def _fill(self, peer: Peer) -> tuple[str, Deferred | None]:
        """Have the peer behave as if its disk were full. Raises DevError if it does already, or cannot simulate
        faults."""
        state = self._check_obeys(peer)
        if state.full:
            raise DevError(f"the disk of {peer.place.name} is full already")
        state.full = True
        self._order(state)
        return f"the disk of {peer.place.name} is full", None

    async def _corrupt(self, peer: Peer) -> tuple[str, Deferred | None]:
        """Flip up to BITS random bits in the peer's stored chunks, even if it is dead. Raises DevError if it has no
        chunks."""
        place = peer.place
        flipped = await asyncio.to_thread(flip_bits, place.directory / "segments", BITS, random.Random())
        if not flipped:
            raise DevError(f"{place.name} holds no chunks to damage: store a file above 24 KiB first")
        return f"{flipped} bits of what {place.name} has stored are flipped", None

    async def _start(self, peer: Peer) -> tuple[str, Deferred | None]:
        """End a peer's freeze, cut and full disk, and start it if it is dead. Flipped bits stay. Raises DevError if it
        runs without any of these faults, or does not start."""
        word, state = self._word(peer), self._state(peer.place.name)
        if word == "runs":
            raise DevError(f"{peer.place.name} is running already")
        state.cut = state.full = False
        if word == "dead":
            await self._cluster.launch(peer)
        else:
            signal_peer(peer.place, signal.SIGCONT)
            self._order(state)
        self.show()
        return f"{peer.place.name} is brought back", None

    # --- inside

    def _members(self) -> list[Peer]:
        """The peers without those that have ended because they were removed from the ring: that is no fault."""
        members = self._cluster.layout.read_members()
        return [peer for peer in self._cluster.peers if peer.place in members]

    def _state(self, name: str) -> State:
        """The recorded faults of the peer with this name; an entry without faults is created on first use."""
        return self._states.setdefault(name, State())

    def _word(self, peer: Peer) -> str:
        """The first of these that applies to the peer: "dead", "frozen", "cut", "full", else "runs"."""
        state, pid = self._state(peer.place.name), live_pid(peer.place)
        if pid is None:
            return "dead"
        return "frozen" if is_frozen(pid) else "cut" if state.cut else "full" if state.full else "runs"

    def _check_lives(self, peer: Peer) -> int:
        """The peer's pid. Raises DevError if it is not running."""
        pid = live_pid(peer.place)
        if pid is None:
            raise DevError(f"{peer.place.name} is not running")
        return pid

    def _check_obeys(self, peer: Peer) -> State:
        """Return the State of a peer that can simulate faults. Raises DevError if it is not running, or has no
        connection on which it receives them."""
        self._check_lives(peer)
        state = self._state(peer.place.name)
        if state.orders is None:
            raise DevError(
                f"{peer.place.name} cannot simulate faults: kill it, then start it with `atoll dev start {peer.place.name}`"
            )
        return state

    def _order(self, state: State) -> None:
        """Send a peer its current faults, if it is connected."""
        if state.orders is not None:
            state.orders.write(json.dumps({"cut": state.cut, "full": state.full}).encode() + b"\n")


@asynccontextmanager
async def serving(cluster: DevCluster) -> AsyncIterator[DevServer]:
    """Listen on a Unix socket for requests to break and restore peers while the block runs. DATA/dev.sock links to the
    socket."""
    served = DevServer(cluster)
    link = socket_link(cluster.layout.data)
    home = Path(tempfile.mkdtemp(prefix="atoll-dev-"))
    server = await asyncio.start_unix_server(served.talk, home / "socket")
    try:
        link.unlink(missing_ok=True)
        link.symlink_to(home / "socket")
        yield served
    finally:
        link.unlink(missing_ok=True)
        server.close()
        shutil.rmtree(home, ignore_errors=True)


def ask(layout: Layout, verb: str, peer: str = "") -> str:
    """Ask the running `atoll dev` to carry out `verb` (see `DevServer.do`) on `peer`. Returns its answer; kill, freeze
    and cut take effect only a moment later. Raises DevError if none is running, or if it refuses or does not answer."""
    path = dev_socket(layout.data)
    if path is None:
        raise DevError(f"no `atoll dev` of this version is running in {layout.data}")
    try:
        with socket.socket(socket.AF_UNIX) as asking:
            asking.settimeout(ANSWER_S)
            asking.connect(os.fspath(path))
            asking.sendall(json.dumps({"verb": verb, "peer": peer}).encode() + b"\n")
            reply = json.loads(asking.makefile().readline())
    except (OSError, ValueError) as error:
        raise DevError(f"the `atoll dev` in {layout.data} does not answer: {error}") from None
    if "error" in reply:
        raise DevError(reply["error"])
    return str(reply["said"])
