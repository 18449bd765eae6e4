"""Takes a peer's share of the connections of a port that all peers of its machine accept from.

A new connection wakes every peer. The fittest take it, and among them those with the fewest open connections; the
others look again after STEP_S. A sibling that lets a connection wait for PATIENCE_S is passed over until it looks at
the port again. No timer runs while the peer is ready and no connection waits.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from peer.base.accepting import EXHAUSTED_PAUSE_S
from peer.base.machine import BACKLOG, Board, Fitness, Port, Shared

log = logging.getLogger(__name__)

STEP_S: Final = 0.001
PATIENCE_S: Final = 0.25
READY_FOR_S: Final = 10.0
"""How long a peer counts as ready without being judged again, unless it has heard of a change."""
WAITING_FOR_S: Final = 0.25
UNFIT_FOR_S: Final = 2.0
CHANGED_S: Final = 0.05
SLACK: Final = 16
"""A peer may have one connection in so many more than the sibling with the fewest, which saves steps in a burst."""
MOST_AT_ONCE: Final = 32


class Turns:
    """Decides whether the peer in `slot` takes the next connection of one port."""

    def __init__(self, board: Board, slot: int, port: Port) -> None:
        self._slot = slot
        self._fitness, self._connections, self._looks = (
            board.fitness,
            board.connections[port],
            board.looks[port],
        )
        self._awaited: dict[int, tuple[int, float]] = {}  # slot -> its count of looks, and since when

    def looked(self) -> None:
        """Show the siblings that this peer attends to the port."""
        self._looks[self._slot] += 1

    def has(self, connections: int) -> None:
        """Show the siblings how many connections this peer has."""
        self._connections[self._slot] = connections

    def is_mine(self, now_s: float) -> bool:
        """Whether no sibling that attends to the port should take the waiting connection instead."""
        mine, own = self._fitness[self._slot], self._connections[self._slot]
        own -= own // SLACK
        better = [
            slot
            for slot, fitness in enumerate(self._fitness)
            if fitness > mine or (fitness == mine and self._connections[slot] < own)
        ]
        for slot in better:
            if self._awaited.get(slot, (None,))[0] != self._looks[slot]:
                self._awaited[slot] = self._looks[slot], now_s
        return all(self._is_frozen(slot, now_s) for slot in better)

    def fittest_sibling(self, now_s: float) -> int:
        """The best Fitness of the siblings that are not known to be frozen."""
        return max(
            fitness if fitness and slot != self._slot and not self._is_frozen(slot, now_s) else Fitness.ABSENT
            for slot, fitness in enumerate(self._fitness)
        )

    def _is_frozen(self, slot: int, now_s: float) -> bool:
        looks, since_s = self._awaited.get(slot, (None, now_s))
        return looks == self._looks[slot] and now_s - since_s >= PATIENCE_S


class Seat:
    """A peer's slot on the board. `judge` tells its fitness; that takes about a millisecond, so it is seldom asked."""

    def __init__(self, shared: Shared, member: str, judge: Callable[[], Fitness]) -> None:
        self._member = member
        self.shared = shared
        self._judge = judge
        self._judged_s = float("-inf")
        self._again: asyncio.TimerHandle | None = None
        self._taken = False

    def take(self) -> None:
        """Begin to share the connections with the siblings."""
        self._taken = True
        self.shared.board.enter(self.shared.slot, self._member)
        self.fitness()

    def fitness(self) -> int:
        """This peer's Fitness."""
        if self._taken and asyncio.get_running_loop().time() - self._judged_s >= READY_FOR_S:
            self._publish()
        return self.shared.board.fitness[self.shared.slot]

    def changed(self) -> None:
        """The ring, a member or this peer's condition has changed: judge it again soon."""
        if self._taken:
            self._publish_within(CHANGED_S)

    def leave(self) -> None:
        """Stop asking `judge`, and let the siblings take all connections."""
        self._taken = False
        if self._again is not None:
            self._again.cancel()
        self.shared.board.clear(self.shared.slot)

    def _publish(self) -> None:
        if self._again is not None:
            self._again.cancel()
        self._again, self._judged_s = None, asyncio.get_running_loop().time()
        board, slot = self.shared.board, self.shared.slot
        try:
            board.fitness[slot] = self._judge()
        finally:  # LOOP-2
            fitness = board.fitness[slot]
            if fitness < Fitness.READY:  # its siblings do not wait for it, so it may never see a connection
                self._publish_within(WAITING_FOR_S if fitness == Fitness.WAITING else UNFIT_FOR_S)

    def _publish_within(self, delay_s: float) -> None:
        loop = asyncio.get_running_loop()
        if self._again is not None:
            if self._again.when() <= loop.time() + delay_s:
                return
            self._again.cancel()
        self._again = loop.call_later(delay_s, self._publish)


class SharedPort:
    """One shared listening socket, as one peer uses it."""

    def __init__(self, seat: Seat, port: Port) -> None:
        shared = seat.shared
        self.socket = (shared.s3, shared.api)[port]
        self._seat = seat
        self._turns = Turns(shared.board, shared.slot, port)
        self._loop = asyncio.get_running_loop()
        self._pause: asyncio.TimerHandle | None = None

    def open(self, accepted: Callable[[socket.socket, Any], None], connections: Callable[[], int]) -> None:
        """Call `accepted(socket, address)` for this peer's share. `connections` must count a socket from then on."""
        self._accepted, self._connections = accepted, connections
        self._seat.take()
        self._turns.looked()
        self._watch()

    def close(self) -> None:
        """Take no more connections. The socket goes on listening, unless the whole machine stops."""
        self._seat.leave()
        self._loop.remove_reader(self.socket.fileno())
        notice = self._seat.shared.board.stop_notice
        if notice.is_given and notice.left_s(time.monotonic()) < PATIENCE_S:  # a failing peer leaves earlier
            self._shut()
        if self._pause is not None:
            self._pause.cancel()

    def _shut(self) -> None:
        with suppress(OSError):  # no connection waits any more (STOP-2)
            for _ in range(BACKLOG):
                self._take(*self.socket.accept())
        with suppress(OSError):  # a sibling was first
            self.socket.shutdown(socket.SHUT_RDWR)

    def _take(self, sock: socket.socket, address: object) -> None:
        sock.setblocking(False)
        self._accepted(sock, address)

    def recount(self) -> None:
        """Tell the siblings that the number of connections has changed."""
        self._turns.has(self._connections())

    def is_outdone(self) -> bool:
        """Whether a sibling is fitter, so that clients should connect anew."""
        fitness = self._seat.fitness()
        return fitness < Fitness.READY and fitness < self._turns.fittest_sibling(self._loop.time())

    def sibling_is_ready(self) -> bool:
        """Whether another peer of this machine is ready, and is not known to be frozen."""
        return self._turns.fittest_sibling(self._loop.time()) == Fitness.READY

    def waits(self) -> tuple[str, ...]:
        """What the machine has to do before it is ready."""
        return self._seat.shared.board.notice().waits

    def _watch(self) -> None:
        self._loop.add_reader(self.socket.fileno(), self._look)

    def _look(self) -> None:
        self._seat.fitness()
        for taken in range(MOST_AT_ONCE):
            self.recount()
            if not self._turns.is_mine(self._loop.time()):
                if not taken:  # otherwise it is not known that another connection waits
                    self._rest(STEP_S)
                break
            try:
                sock, address = self.socket.accept()
            except (BlockingIOError, ConnectionAbortedError):
                break
            except OSError as error:
                if error.errno != errno.EINVAL:  # else the port was shut, as the machine stops
                    log.error("cannot accept on %s: %s", self.socket.getsockname(), error.strerror)
                return self._rest(EXHAUSTED_PAUSE_S)  # without a look, so that the siblings take over
            self._take(sock, address)
        self._turns.looked()

    def _rest(self, delay_s: float) -> None:
        self._loop.remove_reader(self.socket.fileno())
        self._pause = self._loop.call_later(delay_s, self._watch)
