"""Carries the datagrams and exchanges of many gossiping processes on virtual time.

Every process is a `gossip.swim.Swim` with the real codec; the clock, the network and the sockets are simulated. The
simulation covers independent loss of each datagram, a delay of 0.2 to 2 ms, networks that are cut, sockets that overflow
while their process does not run, TCP that repeats lost packets after Linux's timeouts, and machines on which one process
ends and another starts.
"""

import heapq
import random
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final

from gossip.codec import unpack
from gossip.host import Exchange, Send
from gossip.keyring import SEAL_BYTES, Keyring
from gossip.members import Member
from gossip.messages import Address
from gossip.swim import Swim

FIRST_PORT: Final = 7402
DELAY_LEAST_S: Final = 0.0002
DELAY_MOST_S: Final = 0.002
# Linux: net.core.rmem_max, and what each small datagram costs in addition to its bytes.
SOCKET_BYTES: Final = 212_992
DATAGRAM_COST: Final = 768
# Linux's first timeouts for a lost SYN and for lost data; each further one is twice as long.
SYN_TIMEOUT_S: Final = 1.0
DATA_TIMEOUT_S: Final = 0.2

# Kinds of events. The first two are for a machine, and reach whichever process runs there then; the others are for
# one process.
_DATAGRAM, _REQUEST, _WAKE, _REPLY, _STALL, _RESUME = range(6)


@dataclass(slots=True)
class Node:
    """One process: its state machine, and what the kernel holds for it while it does not run."""

    index: int  # of the machine
    swim: Swim
    keyring: Keyring | None
    wake_at: float = float("inf")
    crashed: bool = False
    stalled: bool = False
    stall_s: float = 0.0  # length of the next stall; 0: none is planned
    was_stalled: bool = False
    socket: list[tuple[bytes, Address]] = field(default_factory=list)
    socket_bytes: int = 0
    # TCP requests and replies, as events.
    waiting: list[tuple[int, int, Any, Any]] = field(default_factory=list)


def address_of(index: int, disks: int = 1) -> Address:
    """The address of machine number `index`. Each `disks` of them in a row share a host, as the peers of one server do."""
    first = index - index % disks
    return f"10.{first >> 16}.{first >> 8 & 255}.{first & 255}", FIRST_PORT + index % disks


@lru_cache(maxsize=65_536)
def machine_at(address: Address) -> int:
    """The number of the machine at an address: the inverse of `address_of`."""
    _, high, middle, low = address[0].split(".")
    return (int(high) << 16 | int(middle) << 8 | int(low)) + address[1] - FIRST_PORT


class Air:
    """The machines and the network between them, which loses `loss` of all packets.

    `drain_first`: a resumed process reads its sockets before it runs its timers, as the real runtime does.
    """

    def __init__(self, loss: float, rng: random.Random, *, drain_first: bool = True) -> None:
        """Begin at virtual time 0, without processes. `rng` draws all losses and delays."""
        self.now = 0.0
        self.loss = loss
        self.rng = rng
        self.drain_first = drain_first
        self.packets = self.bytes = self.tcp_bytes = 0
        self.nodes: dict[int, Node] = {}  # machine -> the process that runs there, or ran last
        self._events: list[tuple[float, int, int, Any, Any, Any]] = []
        self._order = 0
        self._stirred = False

    def run(self, until: float) -> float:
        """Advance virtual time to `until`, or to an event that calls `stir`. Returns the new time."""
        events = self._events
        self._stirred = False
        while events and events[0][0] <= until:
            self.now, _, kind, target, one, other = heapq.heappop(events)
            node = self.nodes.get(target) if kind <= _REQUEST else target
            if node is None or node.crashed:
                continue
            if kind == _WAKE:
                if node.wake_at == self.now and not node.stalled:
                    node.wake_at = float("inf")
                    node.swim.tick(self.now)
                    self.settle(node)
                    self._begin_stall(node)
            elif kind == _STALL:
                node.stall_s = max(node.stall_s, one)
            elif kind == _RESUME:
                self._resume(node)
            elif node.stalled:
                self._keep(node, kind, one, other)
            else:
                self._deliver(node, kind, one, other)
                self.settle(node)
            if self._stirred:
                return self.now
        self.now = until
        return until

    def stir(self) -> None:
        """Make `run` return after the current event, because code outside of gossip has something to do now."""
        self._stirred = True

    def place(self, node: Node) -> None:
        """Start a process on its machine. A previous process there must have ended."""
        last = self.nodes.get(node.index)
        assert last is None or last.crashed, "two processes on one machine"
        self.nodes[node.index] = node
        self.settle(node)

    def end(self, node: Node) -> None:
        """Mark a process as crashed, so that it gets no more events. What its kernel held for it is lost."""
        node.crashed = True

    def stall(self, node: Node, start: float, length_s: float) -> None:
        """Schedule a pause of a process for `length_s` at some moment after `start`. It may be declared dead for that.

        It stops at the worst moment: right after its timers ran, so most often after it has sent a ping.
        """
        node.was_stalled = True
        self._schedule(start, _STALL, node, length_s, None)

    def contact(self, node: Node, address: Address) -> None:
        """Begin an exchange of memberships with the process at this address: send it a join request. `run` delivers the
        request and the reply."""
        self._exchange(node, Exchange(-1, address, node.swim.join_request(self.now), 10.0))

    # Hooks for subclasses.

    def reaches(self, one: int, other: int) -> bool:
        """Hook: whether packets can pass from machine `one` to machine `other`, apart from random loss. Always True
        here."""
        return True

    def noted(self, node: Node, member: Member) -> None:
        """Hook: the state or record of `member` has changed in the view of `node`."""

    def stopped(self, node: Node) -> None:
        """Hook: the process has begun to stall."""

    def resumed(self, node: Node) -> None:
        """Hook: the stalled process runs again, and has handled its sockets and timers."""

    # One process

    def _begin_stall(self, node: Node) -> None:
        """If a stall is planned, pause the process and schedule its resumption."""
        if node.stall_s > 0.0 and not node.stalled:
            node.stalled = True
            self._schedule(self.now + node.stall_s, _RESUME, node, None, None)
            node.stall_s = 0.0
            self.stopped(node)

    def _resume(self, node: Node) -> None:
        """End a stall. The process handles the held datagrams and its timers, in the order that `drain_first` says,
        then the held TCP messages."""
        node.stalled = False
        if not self.drain_first:
            node.swim.tick(self.now)
        held, node.socket, node.socket_bytes = node.socket, [], 0
        for data, source in held:
            self._deliver(node, _DATAGRAM, data, source)
        if self.drain_first and node.swim.next_clock() <= self.now:
            node.swim.tick(self.now)
        calls, node.waiting = node.waiting, []
        for _, kind, one, other in calls:
            self._deliver(node, kind, one, other)
        node.wake_at = float("inf")
        self.settle(node)
        self.resumed(node)

    def _keep(self, node: Node, kind: int, one: Any, other: Any) -> None:
        """Hold a datagram, TCP request or reply for a stalled process until it resumes. `one` and `other` are the
        event's data; for a datagram, its bytes and its sender. Datagrams beyond the size of the socket are lost."""
        if kind != _DATAGRAM:
            node.waiting.append((len(node.waiting), kind, one, other))
        elif node.socket_bytes + len(one) + DATAGRAM_COST <= SOCKET_BYTES:
            node.socket.append((one, other))
            node.socket_bytes += len(one) + DATAGRAM_COST

    def _deliver(self, node: Node, kind: int, one: Any, other: Any) -> None:
        """Give an event to the process's state machine, and send the reply to a request if the network reaches the
        asker. `one` and `other` are a datagram's bytes and sender, a request's (token, asking Node) and payload, or a
        reply's token and payload."""
        if kind == _DATAGRAM:
            body = one if node.keyring is None else node.keyring.open(one)
            node.swim.receive(self.now, unpack(body), other)
        elif kind == _REPLY:
            if one >= 0:
                node.swim.answered(self.now, one, other)
            elif other is not None:
                node.swim.joined(self.now, other)
        else:
            token, asker = one
            reply = node.swim.serve(self.now, other)
            if self.reaches(node.index, asker.index):
                self.tcp_bytes += len(reply)
                self._schedule(self.now + self._leg_s(), _REPLY, asker, token, reply)

    def settle(self, node: Node) -> None:
        """Send what the process has put into its outbox, report its changes, and schedule its next timer."""
        swim = node.swim
        for wish in swim.outbox:
            if type(wish) is Send:
                self._send(node, wish)
            else:
                assert type(wish) is Exchange
                self._exchange(node, wish)
        swim.outbox.clear()
        if swim.changes:
            changes = list(swim.changes)
            swim.changes.clear()
            for member in changes:
                self.noted(node, member)
        due = swim.next_clock()
        if due < node.wake_at:
            node.wake_at = max(due, self.now)
            self._schedule(node.wake_at, _WAKE, node, None, None)

    # The network

    def _send(self, node: Node, wish: Send) -> None:
        """Count a datagram and schedule its arrival. It is lost at random or if the network does not reach the target."""
        data = wish.body if node.keyring is None else node.keyring.seal(wish.body)
        self.packets += 1
        self.bytes += len(data) + (SEAL_BYTES if node.keyring is None else 0)
        target = machine_at(wish.address)
        if self.rng.random() >= self.loss and self.reaches(node.index, target):
            self._schedule(self.now + self._delay_s(), _DATAGRAM, target, data, node.swim.me.address)

    def _exchange(self, node: Node, wish: Exchange) -> None:
        """Schedule the arrival of a TCP request, after a handshake, if the network connects both machines both ways.
        Also schedules its timeout. The reply is sent by `_deliver`."""
        arrival = self.now + self._round_trip_s(SYN_TIMEOUT_S) + 3 * self._leg_s()
        target = machine_at(wish.address)
        self.tcp_bytes += len(wish.payload)
        if self.reaches(node.index, target) and self.reaches(target, node.index):
            self._schedule(arrival, _REQUEST, target, (wish.token, node), wish.payload)
        # The timeout. It has no effect if the answer arrives before.
        self._schedule(self.now + wish.timeout_s, _REPLY, node, wish.token, None)

    def _delay_s(self) -> float:
        """Draw a network delay uniformly between DELAY_LEAST_S and DELAY_MOST_S."""
        return DELAY_LEAST_S + (DELAY_MOST_S - DELAY_LEAST_S) * self.rng.random()

    def _leg_s(self) -> float:
        """Seconds that a packet over TCP takes, including its repetitions after losses."""
        delay_s, timeout_s = self._delay_s(), DATA_TIMEOUT_S
        while self.rng.random() < self.loss:
            delay_s += timeout_s
            timeout_s *= 2
        return delay_s

    def _round_trip_s(self, timeout_s: float) -> float:
        """Seconds that a round trip takes, including repetitions after losses; the first timeout is `timeout_s`."""
        delay_s = 2 * self._delay_s()
        while self.rng.random() >= (1 - self.loss) ** 2:
            delay_s += timeout_s
            timeout_s *= 2
        return delay_s

    def _schedule(self, when: float, kind: int, target: Any, one: Any, other: Any) -> None:
        """Add an event for the virtual time `when`. `target` is a machine's number for _DATAGRAM and _REQUEST, else a
        Node.

        `one` and `other` are, for _DATAGRAM: the bytes and the sender's address. For _REQUEST: (token, asking Node) and
        the payload. For _REPLY: the token (-1 for a join) and the reply (None for a timeout). For _STALL, `one` is its
        length in seconds.
        """
        self._order += 1
        heapq.heappush(self._events, (when, self._order, kind, target, one, other))
