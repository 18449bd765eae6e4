"""Streams the cluster's events to the clients that follow it (GET /v1/events, `peer.gateway.api.operators.events`).

There are two kinds of events, which together keep a client up to date without polling:

- A *happening* (`membership`, `epoch`, `log`) is sent once, as soon as this peer knows of it. A new client also gets
  the last 200 entries of the log.
- A *state* (`cluster`, `repair`, `ring`, `views`, `history`, `requests`) is sent in full at first, and again when it
  has changed, about once a second. `history` has only the newest sample. `requests` is the last state sent after
  every poll, so its arrival shows that all states are current.

The first event is `hello`, which names the peer whose view the events show. The peer sends something at least once a
second, if only a comment, so silence means that it is dead or blocked.

While there are clients, one task polls the cluster for all of them. Each client's queue is limited (`Subscription`).
A client that reads nothing is disconnected like any other stalled client (`peer.gateway.http.bodies`).
"""

import asyncio
import json
import logging
import math
from collections import deque
from collections.abc import Collection
from typing import cast

from atoll.errors import AtollError, Unavailable
from peer.base.jobs.loops import supervised
from peer.base.reports import records
from peer.health.status.cluster import ClusterView
from peer.health.status.members import flags_of
from peer.health.status.placement.ringview import epoch_of
from peer.health.status.self_healing import hints_by_target, mechanisms
from peer.health.status.timeline.history import History
from peer.health.status.timeline.journal import MAIL, ClusterJournal
from peer.health.status.timeline.rates import Rates
from peer.health.status.workers import WorkersView
from peer.network.membership.links import RECHECK_S
from peer.network.membership.service import MemberView
from ring.epoch import Epoch

log = logging.getLogger("peer.status.events")

STATES = ("cluster", "repair", "ring", "views", "history", "requests")
HAPPENINGS = ("membership", "epoch", "log")
TYPES = (*STATES, *HAPPENINGS)
HELLO, LOG, LOST = "hello", "log", "lost"

EVERY_S = 1.0
"""How often the cluster is polled."""
PAUSE_S = 0.25
"""The shortest pause between two polls. A poll takes a whole second while some peer does not answer."""
AGAIN_S = {"cluster": 10.0, "repair": 10.0}
"""These states are resent after this many seconds even if nothing important has changed. That updates their details,
such as the bytes used."""
BYTES_S = 256 * 1024
"""A large state is sent less often, so that it needs at most about this many bytes per second. A ring of 2**16
partitions has 1 MB, and changes all the time while data moves."""
CLIENTS_MOST = 64
HEARTBEAT_S = 0.75
"""A comment is sent after this long without an event, because clients consider the peer dead after 1.6 s of silence."""
QUEUED_MOST = 1024
"""The limit on the happenings that wait for one client. A new client gets 200 log entries at once, and when one of
300 peers dies, each of the others writes an entry."""


class Subscription:
    """The events that wait to be sent to one client, which follows these `types`.

    Only the newest version of each state is kept. If more than QUEUED_MOST happenings wait, the oldest are dropped,
    and an event `lost` gives the client their number.
    """

    def __init__(self, types: Collection[str]) -> None:
        self.types = frozenset(types)
        self._states: dict[str, bytes] = {}
        self._happened: deque[bytes] = deque()
        self._lost = 0
        self._ready = asyncio.Event()
        self._is_closed = False

    def queue(self, kind: str, event: bytes) -> None:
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
        self._is_closed = True
        self._ready.set()

    async def next(self) -> bytes | None:
        """Wait for events, and return all that are queued: first `lost`, then the happenings, then the states.

        Returns a comment if no event came within HEARTBEAT_S, and None at the end of the stream.
        """
        try:
            async with asyncio.timeout(HEARTBEAT_S):
                await self._ready.wait()
        except TimeoutError:
            return b":\n\n"
        if self._is_closed:
            return None
        self._ready.clear()
        lost, self._lost = self._lost, 0
        waiting = [encoded(LOST, records.LostEvent(events=lost))] if lost else []
        waiting += [*self._happened, *self._states.values()]
        self._happened.clear()
        self._states.clear()
        return b"".join(waiting)


class Events:
    def __init__(
        self, cluster: ClusterView, workers: WorkersView, journal: ClusterJournal, history: History
    ) -> None:
        self._cluster = cluster
        self._workers = workers
        self._journal = journal
        self._history = history
        self._clients: set[Subscription] = set()
        self._last_sent: dict[str, tuple[float, object, bytes]] = {}
        """For each type of state: when it was last sent, its summary, and the encoded event."""
        self._rates = Rates()
        self._next_link_check_s = 0.0
        self._poll_task: asyncio.Task[None] | None = None
        self._is_closed = False

    # --- clients

    def subscribe(self, types: Collection[str], *, mails: bool = False) -> Subscription:
        """Subscribe to these types of events. The caller must call `leave` when the client is done.

        The recent log entries and the last states are queued at once. The first client instead starts the polling
        task, and gets them from its first poll. A development cluster logs its mails instead of sending them.
        Their links sign users in, so those entries are included only with `mails`.

        Raises Unavailable if there are CLIENTS_MOST clients already, or if the peer is stopping.
        """
        if self._is_closed:
            raise Unavailable("this peer is stopping; follow the events of another one")
        if len(self._clients) >= CLIENTS_MOST:
            raise Unavailable(
                f"{CLIENTS_MOST} clients follow this peer's events already; try another peer",
                code="SlowDown",
            )
        subscription = Subscription({*types, MAIL} if mails and LOG in types else types)
        self._clients.add(subscription)
        if self._poll_task is None:
            self._last_sent.clear()
            self._rates.clear()
            self._journal.forget()
            self._history.forget()
            self._poll_task = asyncio.get_running_loop().create_task(supervised(self._watch, "events"))
        for entry in self._journal.recent:
            subscription.queue(_log_type(entry), encoded(LOG, entry))
        for kind, (_, _, event) in sorted(self._last_sent.items(), key=lambda item: STATES.index(item[0])):
            subscription.queue(kind, event)
        return subscription

    def hello(self) -> bytes:
        """The first event of every stream: the peer whose view it shows, and the available types of events."""
        hello: records.HelloEvent = {
            "peer": self._cluster.peer(),
            "time": self._cluster.time(),
            "types": list(TYPES),
        }
        return encoded(HELLO, hello)

    def leave(self, one: Subscription) -> None:
        """Remove a subscription. The last one to leave cancels the task that polls the cluster."""
        self._clients.discard(one)
        if not self._clients and self._poll_task is not None:
            self._poll_task.cancel()
            self._poll_task = None

    @property
    def listening(self) -> int:
        """The number of clients."""
        return len(self._clients)

    def close(self) -> None:
        """End every stream and refuse new ones. Otherwise a stopping peer would wait for these requests forever."""
        self._is_closed = True
        for subscription in self._clients:
            subscription.end()

    # --- happenings

    def member(self, view: MemberView) -> None:
        event: records.MembershipEvent = {
            "id": view.id,
            "name": view.name,
            "state": cast(records.Heard, view.state),
            "flags": flags_of(view),
            "boot": view.boot,
            "incarnation": view.incarnation,
        }
        self._send_happening("membership", event)

    def epoch(self, epoch: Epoch) -> None:
        event: records.EpochEvent = {**epoch_of(epoch), "members": [member.name for member in epoch.members]}
        self._send_happening("epoch", event)

    # --- states

    async def _watch(self) -> None:
        now = asyncio.get_running_loop().time
        while True:
            began_s = now()
            try:
                await self.check()
            except AtollError as error:
                log.debug("no state to tell: %s", error)
            await asyncio.sleep(max(PAUSE_S, began_s + EVERY_S - now()))

    async def check(self) -> None:
        """Refresh the peers' reports, and send the states that are due and the new log entries."""
        if (now_s := asyncio.get_running_loop().time()) >= self._next_link_check_s:
            self._next_link_check_s = now_s + RECHECK_S
            await self._cluster.polls.check_and_refresh()
        else:
            await self._cluster.refresh()
        snapshot = self._cluster.snapshot()
        infos = {member.id: snapshot.info(member.id) for member in snapshot.answering}
        overview = self._cluster.overview_of(snapshot)
        self._send_state("cluster", overview, _overview_summary(overview))
        await asyncio.sleep(0)  # let requests run in between: with 300 peers a check takes about 50 ms
        workers = self._workers.list_from_reports(infos)
        self._send_state("repair", workers, [_worker_summary(worker) for worker in workers["workers"]])
        await asyncio.sleep(0)
        ring = self._cluster.ring_of(snapshot)
        self._send_state("ring", ring, (ring["epoch"], ring.get("pending")))
        await asyncio.sleep(0)
        views = self._cluster.views_of(snapshot)
        self._send_state(
            "views", views, [(view["id"], view["answers"], view["believes"]) for view in views["views"]]
        )
        if sample := await self._history.news(infos):
            self._send_state("history", sample, sample["time"])
        requests = self._rates.event(overview["time"], overview["nodes"], infos)
        hints = hints_by_target(overview["nodes"], snapshot.infos)
        for node in requests["nodes"]:
            node["hints"] = hints[node["id"]]
        requests["self_healing"] = mechanisms(overview["nodes"], snapshot.infos, self._cluster.wall_us())
        self._send_state("requests", requests, object())  # always counts as changed
        await asyncio.sleep(0)
        for entry in await self._journal.news(infos):
            self._send(_log_type(entry), encoded(LOG, entry))

    def _send_state(self, kind: str, state: object, summary: object) -> None:
        """Send a state if `summary`, its important part, has changed, or if it is due again (AGAIN_S).

        A change is left to a later call if sending it now would exceed BYTES_S.
        """
        now = asyncio.get_running_loop().time()
        sent_s, last_summary, last_event = self._last_sent.get(kind, (0.0, None, b""))
        # One poll is subtracted, so that a small state is never delayed.
        min_gap_s = len(last_event) / BYTES_S - EVERY_S
        has_news = summary != last_summary and now - sent_s >= min_gap_s
        if has_news or now - sent_s >= AGAIN_S.get(kind, math.inf):
            event = encoded(kind, state)
            self._last_sent[kind] = now, summary, event
            self._send(kind, event)

    def _send_happening(self, kind: str, payload: object) -> None:
        if self._clients:
            self._send(kind, encoded(kind, payload))

    def _send(self, kind: str, event: bytes) -> None:
        for subscription in self._clients:
            subscription.queue(kind, event)


def _log_type(entry: records.LogEntry) -> str:
    """The type that a client must follow to get this log entry."""
    return MAIL if entry["code"] == MAIL else LOG


def encoded(kind: str, what: object) -> bytes:
    """One server-sent event of the type `kind`, with `what` as a single line of JSON."""
    return f"event: {kind}\ndata: {json.dumps(what, separators=(',', ':'))}\n\n".encode()


def _overview_summary(overview: records.Cluster) -> dict[str, object]:
    """The parts of the cluster's overview whose change is worth an event. Volatile figures are left out."""
    volatile = ("time", "peer", "room", "space", "round_trips", "nodes")  # parts of nodes are added below
    kept = {key: value for key, value in overview.items() if key not in volatile}
    if coding := overview.get("coding"):
        used_fraction = round(coding["used_bytes"] / max(1, coding["usable_bytes"]), 3)
        kept["coding"] = {**coding, "used_bytes": used_fraction}
    if backups := overview.get("backups"):
        kept["backups"] = [(backup["name"], backup["told"], backup["checked"]) for backup in backups]
    return kept | {
        "nodes": [
            (
                node["id"],
                node["state"],
                node["whole"],
                node["ring"],
                node["flags"],
                node["standing"],
                node["zone"],
                node.get("disk"),
            )
            for node in overview["nodes"]
        ]
    }


def _worker_summary(worker: records.Worker) -> tuple[object, ...]:
    """The parts of a worker's status whose change is worth an event. The age of its oldest item is not among them."""
    important = ("state", "queue", "done", "last_error", "per_second", "standing")
    return (worker["worker"], worker["node"]["id"], *(worker.get(key) for key in important))
