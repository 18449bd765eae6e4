"""Many clients in closed loops on one event loop: each sends its next request when it has the answer to the last one.

To save CPU, a request needs neither a task nor a timer: a client is a callback, and a sweep every half second enforces the
deadline. If a connection breaks, the client counts an error and connects again after a pause. If an answer is wrong, it
counts an error and goes on after a short pause.
"""

import asyncio
import gc
import math
import time
from collections.abc import Coroutine, Sequence

from tools.lab.bench.sources import MORE, Source
from tools.lab.bench.stats import Round
from tools.lab.bench.wire import Connection, Endpoint, connect

REDIAL_S = 0.2
AFTER_ERROR_S = 0.01
SWEEP_S = 0.5
DIAL_S = 5.0


class Client:
    """Sends each request of its source once the previous one is answered (a closed loop). The requests go to its
    endpoints in turn; usually there is only one."""

    def __init__(self, run: Load, source: Source, endpoints: Sequence[Endpoint]) -> None:
        """`run`: the round to which this client belongs. Nothing is sent before `start`."""
        self._run = run
        self._source = source
        self._endpoints = endpoints
        self._connections: list[Connection | None] = [None] * len(endpoints)
        self._turn = 0
        self._asked_at = 0.0
        self._answered_at = 0.0
        self._waiting: Connection | None = None
        self.round = Round()
        self.done = False

    def start(self) -> None:
        """Begin to connect and send requests, without waiting for them."""
        self._answered_at = time.perf_counter()
        self._send()

    def stop(self) -> None:
        """Mark the client as done and close its connections, without waiting for an answer."""
        self.done = True
        for connection in self._connections:
            if connection is not None:
                connection.close()

    def sweep(self, now: float, deadline_s: float) -> None:
        """If the request in progress is older than `deadline_s`, close its connection, which counts as an error. `now`
        is a value of `time.perf_counter`."""
        if self._waiting is not None and now - self._asked_at > deadline_s:
            self._waiting.close("deadline")

    def _send(self) -> None:
        """Send the next request, and connect first if needed. Ends the client if its source is empty or the time is up.
        The first request is sent in any case: on a busy machine, connecting can take the whole round."""
        if self.done:
            return
        connection = self._connections[self._turn]
        if connection is None:
            self._run.spawn(self._dial())
            return
        goes_on = self._run.open or not self._asked_at
        parts = self._source.next(self._endpoints[self._turn]) if goes_on else None
        if parts is None:
            self._finish()
            return
        self._waiting = connection
        self._asked_at = time.perf_counter()
        connection.request(parts, keep=self._source.keep, head_only=self._source.head_only)

    async def _dial(self) -> None:
        """Connect to the endpoint whose turn it is, then send the next request. A failure is counted as an error, and
        retried after REDIAL_S unless `_again` ends the client."""
        turn = self._turn
        try:
            connection = await connect(self._endpoints[turn], self._answered, self._lost, DIAL_S)
        except OSError as error:
            self.round.errors[f"connect: {_short(error)}"] += 1
            self._again(REDIAL_S)
            return
        if self.done:
            connection.close()
            return
        self._connections[turn] = connection
        self._send()

    def _answered(self, status: int, length: int, body: bytes) -> None:
        """Record the answer's latency, bytes and keys, and go on with the next endpoint (`_send`). A wrong answer
        counts only as an error; `_again` then pauses or ends the client."""
        self._answered_at = time.perf_counter()
        took = self._answered_at - self._asked_at
        self._waiting = None
        wrong = self._source.judge(status, length, body)
        if wrong == MORE:
            self._go_on()
            return
        self._turn = (self._turn + 1) % len(self._endpoints)
        if wrong:
            self.round.errors[wrong] += 1
            self._again(AFTER_ERROR_S)
            return
        moved, units = self._source.weigh(length)
        self.round.latencies_s.append(took)
        self.round.moved_bytes += moved
        self.round.units += units
        self._send()

    def _go_on(self) -> None:
        """Send the next request of the same operation, even if the round's time is up."""
        connection, parts = self._connections[self._turn], self._source.next(self._endpoints[self._turn])
        assert connection is not None and parts is not None
        self._waiting = connection
        connection.request(parts, keep=self._source.keep, head_only=self._source.head_only)

    def _lost(self, reason: str) -> None:
        """Forget a closed connection. If a request was waiting on it, count an error and continue with the next
        endpoint after REDIAL_S, unless `_again` ends the client."""
        for index, connection in enumerate(self._connections):
            if connection is not None and connection.closing:
                self._connections[index] = None
                if connection is self._waiting:
                    self._waiting = None
                    self.round.errors[f"connection: {reason}"] += 1
                    self._turn = (index + 1) % len(self._endpoints)
                    self._again(REDIAL_S)

    def _again(self, delay_s: float) -> None:
        """Send the next request after `delay_s`. If the round's time is up, or the client has had no answer for the
        round's `patience_s`, end the client instead."""
        if not self._run.open or time.perf_counter() - self._answered_at > self._run.patience_s:
            self._finish()
        else:
            asyncio.get_running_loop().call_later(delay_s, self._send)

    def _finish(self) -> None:
        """Stop the client and report its end to the round. Idempotent."""
        if not self.done:
            self.stop()
            self._run.finished()


class Load:
    """One round: runs all clients until the time is up or their sources are empty."""

    def __init__(self, deadline_s: float) -> None:
        """`deadline_s`: how long a request may wait for its answer before it counts as an error."""
        self.open = True
        self.patience_s = math.inf
        """How long a client goes on without any answer."""
        self._deadline_s = deadline_s
        self._tasks: set[asyncio.Task[None]] = set()
        self._left = 0
        self._ended = asyncio.Event()

    async def run(
        self, sources: Sequence[Source], spread: Sequence[Sequence[Endpoint]], seconds: float | None
    ) -> Round:
        """Run the round. The requests of `sources[i]` go to the endpoints `spread[i]`. `seconds` None: until every
        source is empty; a client then gives up once it has had no answer for the length of the deadline.

        Every request that was sent is awaited, up to the deadline, and counted. The measured time includes the last
        answer. Python's garbage collector is off during the round.
        """
        clients = [Client(self, source, ends) for source, ends in zip(sources, spread, strict=True)]
        self._left = len(clients)
        if seconds is None:
            self.patience_s = self._deadline_s
        loop = asyncio.get_running_loop()
        gc.collect()
        gc.disable()
        timer = loop.call_later(seconds, self._close) if seconds is not None else None
        own, began = time.process_time(), time.perf_counter()
        try:
            for client in clients:
                client.start()
            sweeper = loop.create_task(self._sweep(clients))
            try:
                await self._ended.wait()
            finally:
                sweeper.cancel()
        finally:
            if timer is not None:
                timer.cancel()
            for client in clients:
                client.stop()
            for task in tuple(self._tasks):
                task.cancel()
            gc.enable()
        total = Round(elapsed_s=time.perf_counter() - began, own_cpu_s=time.process_time() - own)
        for client in clients:
            total.add(client.round)
        return total

    def spawn(self, work: Coroutine[None, None, None]) -> None:
        """Run `work` as a task that is cancelled when the round ends."""
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def finished(self) -> None:
        """Record that one client has ended. After the last one, `run` returns."""
        self._left -= 1
        if self._left == 0:
            self._ended.set()

    def _close(self) -> None:
        """Mark the time as up: clients send no new requests. Those in progress are still awaited."""
        self.open = False

    async def _sweep(self, clients: Sequence[Client]) -> None:
        """Every SWEEP_S, fail the requests that are past the deadline. Runs until cancelled."""
        while True:
            await asyncio.sleep(SWEEP_S)
            now = time.perf_counter()
            for client in clients:
                client.sweep(now, self._deadline_s)


def _short(error: OSError) -> str:
    """The reason of a connection error in a few words; "deadline" for a timeout."""
    return "deadline" if isinstance(error, TimeoutError) else (error.strerror or type(error).__name__)
