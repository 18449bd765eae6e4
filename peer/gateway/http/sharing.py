"""Balances the connections of a listening socket among the peers of a machine, which all accept from it.

A new connection wakes every peer. The peer with the best `Fitness`, and then the fewest open connections, accepts it. The
others poll again after STEP_S. A sibling that lets a connection wait for PATIENCE_S counts as frozen, and is skipped until
it polls again. No timer runs while the peer is ready and no connection waits.
"""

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

log = logging.getLogger("peer.http.sharing")

STEP_S: Final = 0.001
PATIENCE_S: Final = 0.25
READY_FOR_S: Final = 10.0
"""How long a ready peer's fitness is cached, unless a change is reported."""
WAITING_FOR_S: Final = 0.25
UNFIT_FOR_S: Final = 2.0
CHANGED_S: Final = 0.05
SLACK: Final = 16
"""A peer may have 1/SLACK more connections than the least loaded sibling, which saves polling in a burst."""
MAX_ACCEPTS_PER_POLL: Final = 32


class Turns:
    """Decides whether the peer in `slot` takes the next connection of one port."""

    def __init__(self, board: Board, slot: int, port: Port) -> None:
        self._slot = slot
        self._fitness, self._connections, self._polls = (
            board.fitness,
            board.connections[port],
            board.looks[port],
        )
        self._awaited: dict[int, tuple[int, float]] = {}  # slot -> its poll count, and when it was first seen

    def looked(self) -> None:
        """Show the siblings that this peer is still polling the port."""
        self._polls[self._slot] += 1

    def has(self, connections: int) -> None:
        """Publish this peer's number of connections."""
        self._connections[self._slot] = connections

    def is_mine(self, now_s: float) -> bool:
        """Whether this peer should accept the waiting connection: every better sibling, if any, is frozen."""
        own_fitness, own_connections = self._fitness[self._slot], self._connections[self._slot]
        own_connections -= own_connections // SLACK
        better = [
            slot
            for slot, fitness in enumerate(self._fitness)
            if fitness > own_fitness or (fitness == own_fitness and self._connections[slot] < own_connections)
        ]
        for slot in better:
            if self._awaited.get(slot, (None,))[0] != self._polls[slot]:
                self._awaited[slot] = self._polls[slot], now_s
        return all(self._is_frozen(slot, now_s) for slot in better)

    def fittest_sibling(self, now_s: float) -> int:
        """The best Fitness of the siblings that are not known to be frozen."""
        return max(
            fitness if fitness and slot != self._slot and not self._is_frozen(slot, now_s) else Fitness.ABSENT
            for slot, fitness in enumerate(self._fitness)
        )

    def _is_frozen(self, slot: int, now_s: float) -> bool:
        polls, since_s = self._awaited.get(slot, (None, now_s))
        return polls == self._polls[slot] and now_s - since_s >= PATIENCE_S


class Seat:
    """A peer's slot on the machine's shared `Board`. `judge` computes its fitness in about 1 ms, so that is cached."""

    def __init__(self, shared: Shared, member: str, judge: Callable[[], Fitness]) -> None:
        self._member = member
        self.shared = shared
        self._judge = judge
        self._published_s = float("-inf")
        self._timer: asyncio.TimerHandle | None = None
        self._is_active = False

    def take(self) -> None:
        """Begin to share the connections with the siblings."""
        self._is_active = True
        self.shared.board.enter(self.shared.slot, self._member)
        self.fitness()

    def fitness(self) -> int:
        if self._is_active and asyncio.get_running_loop().time() - self._published_s >= READY_FOR_S:
            self._publish()
        return self.shared.board.fitness[self.shared.slot]

    def changed(self) -> None:
        """Recompute the fitness soon, because the ring, a member or this peer's state has changed."""
        if self._is_active:
            self._publish_within(CHANGED_S)

    def leave(self) -> None:
        """Stop publishing a fitness, and leave all connections to the siblings."""
        self._is_active = False
        if self._timer is not None:
            self._timer.cancel()
        self.shared.board.clear(self.shared.slot)

    def _publish(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._published_s = None, asyncio.get_running_loop().time()
        board, slot = self.shared.board, self.shared.slot
        try:
            board.fitness[slot] = self._judge()
        finally:  # rearm the timer even if `judge` raises (LOOP-2)
            fitness = board.fitness[slot]
            if fitness < Fitness.READY:  # its siblings do not wait for it, so it may never see a connection
                self._publish_within(WAITING_FOR_S if fitness == Fitness.WAITING else UNFIT_FOR_S)

    def _publish_within(self, delay_s: float) -> None:
        loop = asyncio.get_running_loop()
        if self._timer is not None:
            if self._timer.when() <= loop.time() + delay_s:
                return
            self._timer.cancel()
        self._timer = loop.call_later(delay_s, self._publish)


class SharedPort:
    """One peer's handle on a shared listening socket."""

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
            self._drain_and_shut_down()
        if self._pause is not None:
            self._pause.cancel()

    def _drain_and_shut_down(self) -> None:
        # Accept until the queue is empty, or the kernel would reset the rest (STOP-2).
        with suppress(OSError):
            for _ in range(BACKLOG):
                self._take(*self.socket.accept())
        with suppress(OSError):  # a sibling was first
            self.socket.shutdown(socket.SHUT_RDWR)

    def _take(self, sock: socket.socket, address: object) -> None:
        sock.setblocking(False)
        self._accepted(sock, address)

    def recount(self) -> None:
        """Publish the current number of connections to the siblings."""
        self._turns.has(self._connections())

    def has_fitter_sibling(self) -> bool:
        """Whether this peer is not ready and a sibling is fitter, so that clients should reconnect."""
        fitness = self._seat.fitness()
        return fitness < Fitness.READY and fitness < self._turns.fittest_sibling(self._loop.time())

    def sibling_is_ready(self) -> bool:
        """Whether another peer of this machine is ready, and is not known to be frozen."""
        return self._turns.fittest_sibling(self._loop.time()) == Fitness.READY

    def waits(self) -> tuple[str, ...]:
        """What the machine is waiting for before it is ready."""
        return self._seat.shared.board.notice().waits

    def _watch(self) -> None:
        self._loop.add_reader(self.socket.fileno(), self._poll)

    def _poll(self) -> None:
        self._seat.fitness()
        for taken in range(MAX_ACCEPTS_PER_POLL):
            self.recount()
            if not self._turns.is_mine(self._loop.time()):
                if not taken:  # otherwise it is not known that another connection waits
                    self._pause_polling(STEP_S)
                break
            try:
                sock, address = self.socket.accept()
            except BlockingIOError, ConnectionAbortedError:
                break
            except OSError as error:
                if error.errno != errno.EINVAL:  # else the port was shut, as the machine stops
                    log.error("cannot accept on %s: %s", self.socket.getsockname(), error.strerror)
                # This does not count as a poll, so that the siblings take over.
                return self._pause_polling(EXHAUSTED_PAUSE_S)
            self._take(sock, address)
        self._turns.looked()

    def _pause_polling(self, delay_s: float) -> None:
        self._loop.remove_reader(self.socket.fileno())
        self._pause = self._loop.call_later(delay_s, self._watch)
