"""Finds peers that do not answer any more, within about a second. No I/O; the caller provides the clock.

The connections to a peer that has died break. A peer that is frozen, or whose packets are lost, sends nothing, but
neither does one that is busy with a long request. To tell them apart, the client sends a **probe**: when a request has
waited for SILENT_S, and the peer has sent nothing else meanwhile, the client asks for the peer's health on a separate
connection. If that is not answered either, the peer is **silent**. Requests that wait there are given up and sent to
another peer, and new requests go to other peers. While the client has requests, it probes silent peers from time to
time until they answer.

    PULSE-1  No request is given up unless another peer is believed to answer. If all peers are slow, the cause is the
        network or this client, and repeating requests would add load.
    PULSE-2  A request that cannot be repeated (it has a condition, or its body cannot be read again) is never given up
        here, and any other request at most `attempts.MOST_GIVEN_UP` times. After that it waits until its own deadline.
    PULSE-3  There is at most one probe at a time for each peer, and only while a request waits there or the peer is silent.
    PULSE-4  While its probes say that disks are spinning up, a request waits beyond its deadline, up to MAX_SPIN_UP_S.
"""

import json
import math
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

from atoll.base.backoff import Backoff
from atoll.client.forks import in_child
from atoll.client.protocol.peers import PeerBook
from atoll.client.protocol.wire import SILENCE_S, SPIN_UP_S, Repeat, Request

SILENT_S = 0.4
"""When a request has waited for this long, its peer is probed. Most answers take a tenth of that."""
PROBE_S = 0.6
"""The deadline of a probe. A busy peer answers one in a hundredth of that."""
AGAIN_S = 1.0
"""Time until the next probe of a peer that answered, if a request still waits there."""
SILENT_AGAIN = Backoff(0.5, 5.0)
"""Time until the next probe of a peer that did not answer."""
STUCK_S = SILENCE_S
"""How long a request waits for a free connection of its client while no peer sends anything. By then any living peer
would have answered, so unread downloads must hold all connections."""
LONG_S = 5.0
"""When a request has waited for this long, its peer is probed even if it answers other requests (PULSE-4)."""
MAX_SPIN_UP_S = 2 * SPIN_UP_S
OVERDUE_CHECKS = 2
TICK_S = 0.1
"""How often waiting requests are checked."""
PROBE = Request("GET", "/health", "probe", Repeat.FREELY, silence_s=PROBE_S)
MAX_PROBE_BYTES = 1024


def says_waking(answer: bytes) -> bool:
    """Whether the body of a probe's answer says that disks are spinning up."""
    with suppress(ValueError, AttributeError, RecursionError):
        return json.loads(answer).get("waking") is True
    return False


class Waiting:
    """One request at one peer. Only the thread or task that runs the request calls its methods; the watcher of the
    pulse calls `give_up`."""

    __slots__ = (
        "_begins", "_excused_s", "_pulse", "_queued_s", "can_give_up", "give_up", "given_up", "overdue_checks",
        "silence_s", "since_s", "url",
    )  # fmt: skip

    def __init__(
        self, pulse: Pulse, url: str, can_give_up: Callable[[], bool], begins: Callable[[], None]
    ) -> None:
        """Only `Pulse.begin` makes one; it explains `can_give_up` and `begins`."""
        self._pulse = pulse
        self.can_give_up = can_give_up
        self._begins = begins
        self._queued_s = 0.0
        self._excused_s = -math.inf
        self.silence_s = math.inf
        """A deadline that the watcher enforces, for a blocking socket, whose own timeout cannot be extended."""
        self.overdue_checks = 0
        self.since_s: float | None = None
        self.url = url
        self.given_up = False
        self.give_up: Callable[[], None] = lambda: None
        """Breaks the connection off on which the request waits. Called at most once for each wait."""

    def expect(self) -> None:
        """Note that the request begins to wait for the peer, and restart its waiting time."""
        self._pulse.note(self, waits=True, heard=False)

    def moved(self) -> None:
        """Note that the peer has sent or taken something, and restart the request's waiting time."""
        self._pulse.note(self, waits=True, heard=True)

    def rest(self) -> None:
        """Note that the peer has sent or taken something, and that the request does not wait for it now."""
        self._pulse.note(self, waits=False, heard=True)

    def queue(self) -> None:
        """Note that the request begins to wait for a free connection of this client, not for the peer."""
        self._queued_s = self._pulse.clock()
        self._pulse.note(self, waits=False, heard=False)

    def queue_left_s(self) -> float:
        """Seconds that the request may still wait for a free connection; 0 or less once the time is up. The limit is
        STUCK_S, and restarts whenever any peer sends or takes something."""
        return max(self._queued_s, self._pulse.heard_s) + STUCK_S - self._pulse.clock()

    def unqueue(self) -> None:
        """Note that the wait for a free connection is over, even if none came free. The attempt's clock restarts, and
        the request waits for the peer."""
        self._begins()
        self.expect()

    def excuse(self) -> None:
        """Note that the peer waits for disks that spin up."""
        self._excused_s = self._pulse.clock()

    def is_excused(self, silence_s: float) -> bool:
        """Whether a request whose deadline of `silence_s` has passed waits on (PULSE-4)."""
        now = self._pulse.clock()
        return now - self._excused_s < silence_s and self.waited_s(now) < MAX_SPIN_UP_S

    def check_deadline(self, now: float) -> None:
        """For the watcher. After a pause of this process, the answer gets one tick to be read."""
        if self.overdue_checks >= OVERDUE_CHECKS:
            return
        is_overdue = self.waited_s(now) >= self.silence_s and not self.is_excused(self.silence_s)
        self.overdue_checks = self.overdue_checks + 1 if is_overdue else 0
        if self.overdue_checks == OVERDUE_CHECKS:
            self.give_up()

    def reason(self, problem: Exception) -> Exception:
        """The error to report for a failed request: `problem`, unless the watcher has broken it off."""
        if self.overdue_checks >= OVERDUE_CHECKS:
            return TimeoutError("timed out")
        return ConnectionError("it does not answer, not even a health check") if self.given_up else problem

    def waited_s(self, now: float) -> float:
        """Seconds since the request began to wait for the peer or last made progress; 0 if it does not wait."""
        return 0.0 if self.since_s is None else now - self.since_s

    def end(self) -> None:
        """Stop watching the request, which has ended with or without success. Idempotent. Takes no lock
        (`PeerBook.abandoned` says why)."""
        self._pulse.forget(self)


@dataclass(slots=True)
class _Peer:
    """What is known about one peer. `misses` is the number of successive probes without an answer."""

    heard_s: float
    look_s: float = 0.0  # no probe before this time
    probing: bool = False
    misses: int = 0
    waiting: dict[Waiting, None] = field(default_factory=dict)


class Pulse:
    """Watches the requests of one client. Thread-safe.

    `check` returns the peers to probe. The caller probes them and reports each result with `probed`.
    """

    def __init__(self, book: PeerBook, clock: Callable[[], float]) -> None:
        """`book` is told which peers are silent. `clock` returns monotonic seconds."""
        self._book = book
        self.clock = clock
        self.heard_s = clock()
        """When a peer last sent or took something."""
        self._lock = threading.Lock()
        self._peers: dict[str, _Peer] = {}
        self.on_wait: Callable[[], None] = lambda: None
        """Called when a request begins. It wakes the watcher, which sleeps while there are no requests."""
        in_child(self, Pulse._begin_anew)

    def _begin_anew(self) -> None:
        """After a fork, make a new lock, and forget the requests of the parent process."""
        self._lock = threading.Lock()
        self._peers = {}

    def begin(
        self, url: str, can_give_up: Callable[[], bool], begins: Callable[[], None] = lambda: None
    ) -> Waiting:
        """Start watching a request to `url`, and wake the watcher. Call `end` of the result when the request is over.

        `can_give_up()` says whether it may be given up if the peer is silent. If it has to wait for a free connection,
        `begins()` is called when that wait ends.
        """
        waiting = Waiting(self, url, can_give_up, begins)
        with self._lock:
            self._of(url).waiting[waiting] = None
        waiting.expect()
        self.on_wait()
        return waiting

    def note(self, waiting: Waiting, *, waits: bool, heard: bool) -> None:
        """Restart the request's waiting time if it `waits` for its peer now, else stop it. `heard`: the peer has just
        sent or taken something, so it does not count as silent any more."""
        now = self.clock()
        waiting.since_s = now if waits else None
        if heard:
            self.heard_s = now
            peer = self._peers.get(waiting.url)
            if peer is not None:
                peer.heard_s = now
                if peer.misses:
                    self.probed(waiting.url, alive=True)

    def forget(self, waiting: Waiting) -> None:
        """Stop watching a request."""
        waiting.give_up = lambda: None
        waiting.since_s = None
        peer = self._peers.get(waiting.url)
        if peer is not None:
            peer.waiting.pop(waiting, None)

    @property
    def idle(self) -> bool:
        """Whether no request is under way."""
        with self._lock:
            return not any(peer.waiting for peer in self._peers.values())

    def check(self) -> list[str]:
        """Give up the requests that have waited for SILENT_S at a silent peer, if they may be repeated and another peer
        is believed to answer (PULSE-1, PULSE-2). Returns the peers to probe now; call `probed` for each of them."""
        now = self.clock()
        known = self._book.urls()
        with self._lock:
            due = []
            for url, peer in list(self._peers.items()):
                if not peer.waiting and not peer.probing and (not peer.misses or url not in known):
                    del self._peers[url]  # it has no requests, and is not silent or has left the cluster
            for url, peer in self._peers.items():
                for one in list(peer.waiting):
                    one.check_deadline(now)
                late = [one for one in list(peer.waiting) if one.waited_s(now) >= SILENT_S]
                if peer.misses and self._book.others_answer(url):
                    for one in late:
                        if one.can_give_up():  # PULSE-2
                            one.since_s = None
                            one.given_up = True
                            one.give_up()
                doubtful = bool(peer.misses) or (bool(late) and now - peer.heard_s >= SILENT_S)
                doubtful = doubtful or any(one.waited_s(now) >= LONG_S for one in late)
                if doubtful and not peer.probing and now >= peer.look_s:
                    peer.probing = True
                    due.append(url)
            return due

    def probed(self, url: str, *, alive: bool, waking: bool = False) -> None:
        """Record the result of a probe: mark the peer as silent or not in the peer book, and set the time of its next
        probe. Also called when a silent peer answers a request."""
        now = self.clock()
        with self._lock:
            peer = self._of(url)
            peer.probing = False
            for one in list(peer.waiting) if waking else ():
                one.excuse()
            if alive:
                peer.heard_s, peer.misses, peer.look_s = now, 0, now + AGAIN_S
            else:
                peer.look_s = now + SILENT_AGAIN.pause_s(peer.misses)
                peer.misses += 1
            if not peer.waiting and not peer.misses:
                del self._peers[url]
        self._book.silent(url, not alive)

    def _of(self, url: str) -> _Peer:
        """The record of a peer, which is created if there is none. The caller holds the lock."""
        return self._peers.setdefault(url, _Peer(self.clock()))
