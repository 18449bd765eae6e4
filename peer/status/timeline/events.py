"""The events of a cluster, for clients that follow it (GET /v1/events, `peer.api.operators.events`).

There are two kinds. A **happening** (`membership`, `epoch`, `log`) is sent once, as soon as this peer knows of it; a new
client also gets the last 200 entries of the log. A **state** (`cluster`, `repair`, `ring`, `views`, `history`, `requests`)
is sent whole at first, and again when it has changed, about once a second. `history` has only the newest sample.
So a client that follows both kinds is always up to date without polling. `requests` is sent last after every look at the
cluster: when it arrives, the states that the client has are current.

The first event is `hello`, which names the peer whose view the events show. The peer sends something at least once a second,
if only a comment, so silence means that it is dead or blocked.

While there are clients, one task looks at the cluster for all of them. The events that wait for a client are bounded
(`Subscription`). A client that reads nothing is disconnected like any other stalled one (`peer.http.bodies`).
"""

from __future__ import annotations

import asyncio
import json
import logging
import math
from collections import deque
from collections.abc import Collection
from typing import cast

from peer.errors import AtollError, Unavailable
from peer.jobs.loops import supervised
from peer.membership.service import MemberView
from peer.reports import records
from peer.status.cluster import ClusterView
from peer.status.members import flags_of
from peer.status.placement.ringview import epoch_of
from peer.status.timeline.history import History
from peer.status.timeline.journal import MAIL, ClusterJournal
from peer.status.timeline.rates import Rates
from peer.status.workers import WorkersView
from ring.epoch import Epoch

log = logging.getLogger("peer.status.events")

STATES = ("cluster", "repair", "ring", "views", "history", "requests")
HAPPENINGS = ("membership", "epoch", "log")
TYPES = (*STATES, *HAPPENINGS)
HELLO, LOG, LOST = "hello", "log", "lost"

EVERY_S = 1.0
PAUSE_S = 0.25
"""Shortest pause between two looks at the cluster. A look takes a second while a peer is silent."""
AGAIN_S = {"cluster": 10.0, "repair": 10.0}
"""These states are sent again after this many seconds even if nothing important has changed, to update their details,
such as the bytes used and the age of a queue's oldest item."""
BYTES_S = 256 * 1024
"""A large state is sent less often, so that it takes at most about this many bytes a second. A ring of 2**16 partitions has
1 MB, and its state changes all the time while data moves."""
CLIENTS_MOST = 64
HEARTBEAT_S = 0.75
"""After this long without an event a comment is sent, because clients take 1.6 s of silence for the peer's death."""
QUEUED_MOST = 1024
"""Happenings that may wait for one client. A new client gets 200 log entries at once, and when one of 300 peers dies,
each of the others writes an entry."""


class Subscription:
    """The events that wait to be sent to one client.

    For each state only the newest version is kept. If more than QUEUED_MOST happenings wait, the oldest are dropped, and an
    event `lost` tells the client how many.
    """

    def __init__(self, types: Collection[str]) -> None:
        """`types`: the types of events that the client follows."""
        self.types = frozenset(types)
        self._states: dict[str, bytes] = {}
        self._happened: deque[bytes] = deque()
        self._lost = 0
        self._ready = asyncio.Event()
        self._over = False

    def queue(self, kind: str, event: bytes) -> None:
        """Queue an event if the client follows this type. A state replaces the queued one of its type. Beyond
        QUEUED_MOST other events, the oldest is dropped."""
        if kind not in self.types:
            return
        if kind in STATES:
            # Removed first, so that it moves to the end: `requests` must follow the states that it confirms.
            self._states.pop(kind, None)
            self._states[kind] = event
        else:
            self._happened.append(event)
            if len(self._happened) > QUEUED_MOST:
                self._happened.popleft()
                self._lost += 1
        self._ready.set()

    def end(self) -> None:
        """End the stream of this client. Events that are still queued are not sent."""
        self._over = True
        self._ready.set()

    async def next(self) -> bytes | None:
        """Wait for events, then remove and return all that are queued, encoded: `lost` if some were dropped, the
        happenings, then the states. Returns a comment if none came within HEARTBEAT_S, and None at the end of the
        stream."""
        try:
            async with asyncio.timeout(HEARTBEAT_S):
                await self._ready.wait()
        except TimeoutError:
            return b":\n\n"
        if self._over:
            return None
        self._ready.clear()
        lost, self._lost = self._lost, 0
        waiting = [encoded(LOST, records.LostEvent(events=lost))] if lost else []
        waiting += [*self._happened, *self._states.values()]
        self._happened.clear()
        self._states.clear()
        return b"".join(waiting)


class Events:
    """One peer's events, and the clients that follow them."""

    def __init__(
        self, cluster: ClusterView, workers: WorkersView, journal: ClusterJournal, history: History
    ) -> None:
        self._cluster = cluster
        self._workers = workers
        self._journal = journal
        self._history = history
        self._clients: set[Subscription] = set()
        self._told: dict[str, tuple[float, object, bytes]] = {}  # state -> time sent, important part, event
        self._rates = Rates()
        self._watching: asyncio.Task[None] | None = None
        self._over = False

    # --- clients

    def subscribe(self, types: Collection[str], *, mails: bool = False) -> Subscription:
        """Return a subscription to these types. Each client must call `leave` at its end. `mails`: if `log` is among
        the types, also send the entries that hold mails (`journal.MAIL`).

        The recent log entries and the last states are queued at once. The first client instead starts the task that
        polls the cluster, and gets them from its first poll.

        Raises Unavailable if CLIENTS_MOST clients follow already, or if the peer is stopping.
        """
        if self._over:
            raise Unavailable("this peer is stopping; follow the events of another one")
        if len(self._clients) >= CLIENTS_MOST:
            raise Unavailable(
                f"{CLIENTS_MOST} clients follow this peer's events already; try another peer",
                code="SlowDown",
            )
        one = Subscription({*types, MAIL} if mails and LOG in types else types)
        self._clients.add(one)
        if self._watching is None:
            self._told.clear()
            self._rates.clear()
            self._journal.forget()
            self._history.forget()
            self._watching = asyncio.get_running_loop().create_task(supervised(self._watch, "events"))
        for entry in self._journal.recent:
            one.queue(_part_of_log(entry), encoded(LOG, entry))
        for kind, (_, _, event) in sorted(self._told.items(), key=lambda told: STATES.index(told[0])):
            one.queue(kind, event)
        return one

    def hello(self) -> bytes:
        """The first event of every stream: the peer whose view it shows, and the types of events that there are. Raises
        Unavailable before this peer has a ring."""
        told: records.HelloEvent = {
            "peer": self._cluster.peer(),
            "time": self._cluster.time(),
            "types": list(TYPES),
        }
        return encoded(HELLO, told)

    def leave(self, one: Subscription) -> None:
        """Remove a subscription. The last one to leave cancels the task that polls the cluster."""
        self._clients.discard(one)
        if not self._clients and self._watching is not None:
            self._watching.cancel()
            self._watching = None

    @property
    def listening(self) -> int:
        """How many clients follow."""
        return len(self._clients)

    def close(self) -> None:
        """End every stream and refuse new ones. A stopping peer calls this because it waits for its requests to end, and a
        stream does not end by itself."""
        self._over = True
        for one in self._clients:
            one.end()

    # --- happenings

    def member(self, view: MemberView) -> None:
        """Queue a `membership` event with the member's state in gossip, for the clients that follow this type."""
        told: records.MembershipEvent = {
            "id": view.id,
            "name": view.name,
            "state": cast(records.Heard, view.state),
            "flags": flags_of(view),
            "boot": view.boot,
            "incarnation": view.incarnation,
        }
        self._send_happening("membership", told)

    def epoch(self, epoch: Epoch) -> None:
        """Queue an `epoch` event for the clients that follow this type. `epoch` has just come into force on this peer."""
        told: records.EpochEvent = {**epoch_of(epoch), "members": [member.name for member in epoch.members]}
        self._send_happening("epoch", told)

    # --- states

    async def _watch(self) -> None:
        """Run `check` every EVERY_S, with a pause of at least PAUSE_S, until `leave` cancels it."""
        now = asyncio.get_running_loop().time
        while True:
            began_s = now()
            try:
                await self.check()
            except AtollError as error:
                log.debug("no state to tell: %s", error)
            await asyncio.sleep(max(PAUSE_S, began_s + EVERY_S - now()))

    async def check(self) -> None:
        """Poll the peers, unless that was done a moment ago. Send the states whose important part has changed or that
        are due (`_state`), always `requests`, and new log entries. Raises as `ClusterView.overview`."""
        await self._cluster.refresh()
        snapshot = self._cluster.snapshot()
        infos = {member.id: snapshot.info(member.id) for member in snapshot.answering}
        overview = self._cluster.overview_of(snapshot)
        self._state("cluster", overview, _worth_an_event(overview))
        await asyncio.sleep(0)  # with 300 peers a look takes some 50 ms: let requests pass in between
        workers = self._workers.list_from_reports(infos)
        self._state("repair", workers, [_worker_state(one) for one in workers["workers"]])
        await asyncio.sleep(0)
        ring = self._cluster.ring_of(snapshot)
        self._state("ring", ring, (ring["epoch"], ring.get("pending")))
        await asyncio.sleep(0)
        views = self._cluster.views_of(snapshot)
        self._state("views", views, [(one["id"], one["answers"], one["believes"]) for one in views["views"]])
        if sample := await self._history.news(infos):
            self._state("history", sample, sample["time"])
        requests = self._rates.event(overview["time"], overview["nodes"], infos)
        self._state("requests", requests, object())  # always counts as changed
        await asyncio.sleep(0)
        for entry in await self._journal.news(infos):
            self._send(_part_of_log(entry), encoded(LOG, entry))

    def _state(self, kind: str, state: object, matters: object) -> None:
        """Send a state if its important part, `matters`, has changed, or if it is due again (AGAIN_S). A change of a
        large state is left to a later call if it would exceed BYTES_S. The event sent is kept for new clients."""
        now = asyncio.get_running_loop().time()
        told_s, before, event = self._told.get(kind, (0.0, None, b""))
        news = matters != before and now - told_s >= len(event) / BYTES_S - EVERY_S
        if news or now - told_s >= AGAIN_S.get(kind, math.inf):
            event = encoded(kind, state)
            self._told[kind] = now, matters, event
            self._send(kind, event)

    def _send_happening(self, kind: str, what: object) -> None:
        """Encode an event of a type in HAPPENINGS, and queue it for the clients that follow this type."""
        if self._clients:
            self._send(kind, encoded(kind, what))

    def _send(self, kind: str, event: bytes) -> None:
        """Queue an event for each client that follows its type."""
        for one in self._clients:
            one.queue(kind, event)


def _part_of_log(entry: records.LogEntry) -> str:
    """The type that a client must follow to get this log entry."""
    return MAIL if entry["code"] == MAIL else LOG


def encoded(kind: str, what: object) -> bytes:
    """One server-sent event of the type `kind`, with `what` as a single line of JSON."""
    return f"event: {kind}\ndata: {json.dumps(what, separators=(',', ':'))}\n\n".encode()


def _worth_an_event(overview: records.Cluster) -> dict[str, object]:
    """The parts of the overview whose change is worth an event: all but `time`, `peer`, `room`, `space`, `round_trips`, and
    the nodes' details such as bytes used."""
    passing = ("time", "peer", "room", "space", "round_trips", "nodes")
    kept = {key: value for key, value in overview.items() if key not in passing}
    if coding := overview.get("coding"):
        used_part = round(coding["used_bytes"] / max(1, coding["usable_bytes"]), 3)
        kept["coding"] = {**coding, "used_bytes": used_part}
    if backups := overview.get("backups"):
        kept["backups"] = [(one["name"], one["told"], one["checked"]) for one in backups]
    return kept | {
        "nodes": [
            (
                one["id"],
                one["state"],
                one["whole"],
                one["ring"],
                one["flags"],
                one["standing"],
                one["zone"],
                one.get("disk"),
            )
            for one in overview["nodes"]
        ]
    }


def _worker_state(worker: records.Worker) -> tuple[object, ...]:
    """The parts of a worker whose change is worth an event; the age of its oldest item is not."""
    told = ("state", "queue", "done", "last_error", "per_second", "standing")
    return (worker["worker"], worker["node"]["id"], *(worker.get(key) for key in told))
