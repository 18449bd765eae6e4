"""The calling end of bulk transfers: chunk bytes to and from other peers, on blocking sockets in threads.

`BulkClient.call` is called on the loop thread, and its `done` runs there. In between a worker thread uses the caller's
memory, and `done` runs only when the thread no longer does. At the deadline (BULK-4) the loop shuts the socket, which
wakes the thread, and the thread reports the failure. Connections are kept for each member and reused.

    BULK-1  `done` is called exactly once, on the loop thread, never before `call` returned, and afterwards no thread
        uses the caller's payload or buffer.
    BULK-2  At most `per_member` transfers with one peer and `threads` in all run at a time, so a peer that hangs cannot
        occupy every thread; from the first fragment on, FRAGMENT_THREADS in all. The number of waiting transfers is
        bounded; beyond it a call fails at once.
    BULK-3  While bytes of a transfer move, `on_progress` is called with the member's id every PROGRESS_S. For a far
        member it is called every TICK_S, also between two round trips, and while its transfers wait behind moving ones.
    BULK-4  A transfer fails when none of its bytes has moved for `silence_s`. While it waits for a thread, bytes of any
        other transfer with the same peer count as its own. The whole may take up to LONGEST_S, so that a very slow link
        does not occupy a buffer for ever.
    BULK-5  Reads do not queue behind writes: beyond the bounds of BULK-2, a read starts if fewer than SPARE_PER_MEMBER
        reads run with its peer. SPARE_THREADS are kept for that.
    BULK-6  A large payload for a far member waits until the WAN link to its machine has room (`wanlinks`), and behind no
        transfer that has stalled, unless that is with the same member. At most FAR_READS reads run with a far member.
"""

import asyncio
import contextlib
import queue
import socket
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from atoll.base.addresses import address_text
from atoll.base.etag import DEFAULT_CHUNK_BYTES
from atoll.errors import AtollError, ProtocolError, Unavailable
from peer.base.buffers import Buffer, BufferPool
from peer.base.failures import caught
from peer.base.requestid import CURRENT
from peer.base.tcpinfo import TcpInfo, tcp_info
from peer.network.rpc import frames
from peer.network.rpc.bulksocket import FRAGMENT_KINDS, LONGEST_S, BulkSocket, limit_io
from peer.network.rpc.hello import Hello, Keys, dial
from peer.network.rpc.resolver import resolve_blocking
from peer.network.rpc.siblings import Siblings
from peer.network.rpc.sockets import hung_up, run_steps_blocking, tune, unreachable
from peer.network.rpc.stats import Stats
from peer.network.rpc.wanlinks import WanLink

THREADS: Final = 12
FRAGMENT_THREADS: Final = 32
PER_MEMBER: Final = 4
SPARE_THREADS: Final = 8
SPARE_PER_MEMBER: Final = 2
SEALS: Final = 6  # sealed payloads being sent at once
FAR_CHUNKS: Final = 4  # of which so many may be paced ones, not counting those that have stalled
FAR_READS: Final = 2
UNPACED_BYTES: Final = 256 << 10
MAX_GAP_S: Final = 3.0  # between two signs of a far transfer that counts as moving
OPENED: Final = 2  # payloads being decrypted at once
MAX_WAITING: Final = 512
MAX_WAITING_PER_MEMBER: Final = 128
DIAL_TIMEOUT_S: Final = 3.0
BACKOFF_S: Final = 0.3  # for this long after a failed dial, calls fail at once
IDLE_S: Final = 20.0  # an unused connection is closed
TICK_S: Final = 0.05
PROGRESS_S: Final = 0.25
CLOSE_TIMEOUT_S: Final = 5.0

Result = tuple[list[Any], int]
Done = Callable[["Result | AtollError"], None]


class Job:
    """The state of one transfer. From when the worker thread sets `started` until it reports the result, only that
    thread may use `payload` and `into` (BULK-1)."""

    __slots__ = (
        "cancelled", "connection", "deadline", "dialling", "done", "expired", "header",
        "into", "is_far", "moved", "moves_until", "payload", "request_id", "route", "silence_s", "started",
        "unsent", "until", "wan_link",
    )  # fmt: skip

    def __init__(
        self, route: Route, header: tuple[Any, ...], payload: memoryview | None, into: Buffer | memoryview | None,
        now: float, silence_s: float, done: Done | None, request_id: str = "",
    ) -> None:  # fmt: skip
        """`payload` is sent, and `into` receives the reply's payload. Both deadlines count from `now`, in loop time
        (BULK-4)."""
        self.route = route
        self.request_id = request_id  # the client's request for which it is made
        self.header = header
        self.payload = payload
        self.into = into
        self.silence_s = silence_s
        self.until = now + LONGEST_S
        self.deadline = now + silence_s
        self.done = done
        self.connection: BulkSocket | None = None
        self.moved = TcpInfo()  # on its connection, as of the last `has_moved`
        self.moves_until = 0.0  # it has stalled if nothing moves until then
        self.unsent = 0 if payload is None else len(payload)  # about so many bytes are not acknowledged yet
        self.is_far = False
        self.wan_link: WanLink | None = None  # if it is paced (BULK-6)
        self.dialling: socket.socket | None = None
        self.started = False  # set under the lock: the worker uses `payload` and `into`
        self.expired = False  # set under the lock: the loop has given the transfer up
        self.cancelled = False  # by the caller, which says nothing about the peer

    @property
    def is_fragment(self) -> bool:
        return isinstance(self.into, memoryview) or (bool(self.header) and self.header[0] in FRAGMENT_KINDS)

    def extend(self, now: float) -> None:
        """Put the deadline off to `silence_s` after `now` (loop time), but not beyond LONGEST_S after the job was made
        (BULK-4)."""
        self.deadline = min(max(self.deadline, now + self.silence_s), self.until)

    def has_moved(self, now: float, flow: TcpInfo) -> bool:
        """Return whether bytes of this transfer have moved since the last call, and if so extend its deadline."""
        sent, received = flow.acknowledged - self.moved.acknowledged, flow.received - self.moved.received
        if self.is_far and self.payload is None and self.started:
            sent = 0  # the kernel of a frozen peer acknowledges a request, too
        if sent <= 0 and received <= 0:
            return False
        self.moved, self.unsent = flow, max(0, self.unsent - max(0, sent))
        self.expect_bytes(now)
        self.extend(now)
        if self.wan_link is not None:
            self.wan_link.carried(max(0, sent), now)
        return True

    def expect_bytes(self, now: float) -> None:
        self.moves_until = now + min(2 * self.moved.present_s, MAX_GAP_S)

    def has_stalled(self, now: float) -> bool:
        """Not true of a payload that has arrived, and waits for the disk."""
        return now > self.moves_until + 2 * TICK_S and (self.payload is None or self.unsent > 0)


class Route:
    """The connections and transfers with one peer. Only the loop thread uses it."""

    __slots__ = ("active", "error", "id", "idle", "reads", "retry_at", "waiting")

    def __init__(self, member_id: str) -> None:
        self.id = member_id
        self.idle: list[BulkSocket] = []  # the one used last is at the end
        self.active = 0  # without the transfers in spare threads
        self.reads = 0
        self.waiting = 0
        self.retry_at = 0.0
        self.error: AtollError | None = None


class Transfer:
    """The caller's handle of a transfer. `cancel`, called on the loop, ends it early. Its `done` still runs, once no
    thread uses the memory."""

    __slots__ = ("_client", "_job")

    def __init__(self, client: BulkClient, job: Job) -> None:
        self._client = client
        self._job = job

    def cancel(self) -> None:
        """Make the transfer fail, unless its thread has completed it already."""
        self._client.cancel(self._job)


class BulkClient:
    """All transfers that this process begins. Create and call it on one event loop. `address_of` returns the address of
    a member's peer port, or None if it is not known."""

    def __init__(
        self, hello: Callable[[], Hello], keys: Keys, address_of: Callable[[str], tuple[str, int] | None], *,
        threads: int = THREADS, per_member: int = PER_MEMBER, chunk_bytes: int = DEFAULT_CHUNK_BYTES,
        is_far: Callable[[str], bool], stats: Stats | None = None, siblings: Siblings | None = None,
    ) -> None:  # fmt: skip
        """`hello()` returns this peer's hello. Threads and connections are made on demand."""
        self.stats = stats or Stats()
        self.seals = BufferPool(SEALS, name="seal", chunk_bytes=chunk_bytes)
        self._opened = BufferPool(OPENED, name="opened", chunk_bytes=chunk_bytes)
        self.fragments = BufferPool(
            FRAGMENT_THREADS + SPARE_THREADS, name="sealed fragment", chunk_bytes=chunk_bytes
        )
        """One for each thread, so that a peer that hangs keeps none from the others."""
        self._hello = hello
        self._keys = keys
        self._address_of = address_of
        self._siblings = siblings
        self._most_threads = threads
        self._per_member = per_member
        self._loop = asyncio.get_running_loop()
        self._members: dict[str, Route] = {}
        self._waiting: deque[Job] = deque()
        self._running: set[Job] = set()
        self._spare: set[Job] = set()  # those of `_running` that BULK-5 has let in
        self._lock = threading.Lock()
        self._work: queue.SimpleQueue[tuple[Job, tuple[str, int]] | None] = queue.SimpleQueue()
        self._threads: list[threading.Thread] = []
        self._ticker: asyncio.TimerHandle | None = None
        self._trimmed = 0.0
        self._checked = 0.0
        self._closing = False
        self._wan_links: dict[str, WanLink] = {}  # by host
        self.on_progress: list[Callable[[str], None]] = []
        self.is_far = is_far

    # -- on the loop

    def call(
        self,
        member_id: str,
        header: tuple[Any, ...],
        payload: memoryview | None,
        into: Buffer | memoryview | None,
        silence_s: float,
        done: Done,
    ) -> Transfer:
        """Send header and payload to a member. `done` gets (reply header, bytes received into `into`) or an AtollError.
        After Unavailable the peer may or may not have acted on the transfer. Do not change `payload` or `into` before
        `done` is called (BULK-1).

        The transfer fails after `silence_s` without a byte, after LONGEST_S in all (BULK-4), or when the returned
        Transfer is cancelled. It fails without being tried if the member's address is unknown, during the back-off
        after a failed dial, if too many transfers wait (BULK-2), and after `close`.
        """
        route = self._members.get(member_id) or self._members.setdefault(member_id, Route(member_id))
        now = self._loop.time()
        job = Job(route, header, payload, into, now, silence_s, done, CURRENT.get())
        job.is_far = self.is_far(member_id)
        if job.is_far and job.unsent > UNPACED_BYTES and (address := self._address_of(member_id)):
            job.wan_link = self._wan_links.setdefault(address[0], WanLink())
        self.stats.bulk_calls += 1
        if job.is_fragment:
            self._most_threads = max(self._most_threads, FRAGMENT_THREADS)
        if self._closing:
            self._fail(job, Unavailable("this peer is shutting down"))
        elif route.error is not None and now < route.retry_at and not route.idle:
            self._fail(job, frames.again(route.error))
        elif len(self._waiting) >= MAX_WAITING or route.waiting >= MAX_WAITING_PER_MEMBER:
            self._fail(job, Unavailable(f"peer {member_id} has too many transfers waiting"))
        else:
            route.waiting += 1
            self._waiting.append(job)
            self._advance()
            self._watch(TICK_S)
        return Transfer(self, job)

    def cancel(self, job: Job) -> None:
        """Fail a transfer that waits or runs. One that its thread has completed already keeps its result."""
        if job in self._waiting:
            self._fail_waiting([job], Unavailable("the transfer was given up"))
        elif job in self._running and not job.expired:
            job.cancelled = True
            self._expire(job)

    def _fail(self, job: Job, error: AtollError) -> None:
        """Pass `error` to the job's `done`, once the current callback has returned. A result that comes later is
        dropped (BULK-1)."""
        done, job.done = job.done, None
        if done is not None:
            self.stats.bulk_failed += 1
            self._loop.call_soon(self._tell, done, error, job.request_id)

    def _advance(self) -> None:
        """Start waiting transfers, the oldest first, as far as BULK-2, BULK-5 and BULK-6 allow."""
        skipped: list[Job] = []
        while self._waiting:
            job, spare = self._waiting.popleft(), len(self._spare)
            if job.is_far and not self._wan_link_takes(job):
                skipped.append(job)
            elif job.route.active < self._per_member and len(self._running) - spare < self._most_threads:
                self._start(job)
            elif job.payload is None and job.route.reads < SPARE_PER_MEMBER and spare < SPARE_THREADS:
                self._start(job, spare=True)
            else:
                skipped.append(job)
        self._waiting.extendleft(reversed(skipped))

    def _wan_link_takes(self, job: Job) -> bool:
        """BULK-6."""
        if job.wan_link is None:
            return job.payload is not None or job.route.reads < FAR_READS
        now = self._loop.time()
        paced = [
            one
            for one in self._running
            if one.wan_link and (one.route is job.route or not one.has_stalled(now))
        ]
        if not job.is_fragment and sum(not one.is_fragment for one in paced) >= FAR_CHUNKS:
            return False
        in_flight = sum(one.unsent for one in paced if one.wan_link is job.wan_link)
        return job.wan_link.has_room(in_flight, now)

    def _start(self, job: Job, *, spare: bool = False) -> None:
        """Give a transfer to a worker thread, with an idle connection if there is one. Fail it if the peer's address is
        not known."""
        route = job.route
        route.waiting -= 1
        while route.idle and job.connection is None:
            connection = route.idle.pop()
            if connection.key != self._keys()[0] or connection.stale():
                connection.close()
            else:
                job.connection = connection
                job.moved = connection.flow()
        job.expect_bytes(self._loop.time())
        address = self._address_of(route.id)
        if address is None:
            if job.connection is not None:
                job.connection.close()
            self._fail(job, Unavailable(f"no address is known for peer {route.id}"))
            return
        route.active += not spare
        route.reads += job.payload is None
        if spare:
            self._spare.add(job)
        self._running.add(job)
        if len(self._threads) < len(self._running):
            number = len(self._threads) + 1
            thread = threading.Thread(target=self._work_on, name=f"bulk to peers {number}", daemon=True)
            self._threads.append(thread)
            thread.start()
        self._work.put((job, address))

    def _finished(self, job: Job, result: Result | AtollError, dialled: bool) -> None:
        """Called on the loop when a worker has finished a transfer and no longer uses its memory. `dialled`: there was
        a connection, so the error, if any, is not that of a failed dial.

        Keeps an intact connection for reuse, calls `done` unless the transfer has failed already, and starts waiting
        transfers. A failed dial begins the back-off, and fails all transfers that wait for the same peer. The dial of a
        cancelled transfer does not count as failed.
        """
        route, connection = job.route, job.connection
        self._running.discard(job)
        route.active -= job not in self._spare
        route.reads -= job.payload is None
        self._spare.discard(job)
        now = self._loop.time()
        if connection is not None:
            if job.wan_link is not None:
                job.wan_link.carried(job.unsent, now)
            self.stats.bulk_bytes_out += connection.sent
            self.stats.bulk_bytes_in += connection.received
            connection.sent = connection.received = 0
            connection.used = now
            route.idle.append(connection)
            route.error = None
            self._extend_waiting(route, now)
        elif not dialled and not job.cancelled and isinstance(result, AtollError):
            route.error = result
            route.retry_at = now + BACKOFF_S
            self._fail_waiting([n for n in self._waiting if n.route is route], result)
        done, job.done = job.done, None
        if done is not None:
            self.stats.bulk_failed += isinstance(result, AtollError)
            self._tell(done, result, job.request_id)
        self._advance()

    def _fail_waiting(self, jobs: list[Job], error: AtollError) -> None:
        """Remove transfers from the queue, and report this error for each."""
        for job in jobs:
            self._waiting.remove(job)
            job.route.waiting -= 1
            self._fail(job, frames.again(error))

    def _tell(self, done: Done, result: Result | AtollError, request_id: str) -> None:
        """Call `done(result)` with `request_id` as the current request id, and clear that id afterwards. An exception
        of `done` is logged."""
        CURRENT.set(request_id)
        try:
            done(result)
        except Exception as error:  # noqa: BLE001 - it is reported there
            caught("a transfer's completion failed", error)
        finally:
            CURRENT.set("")

    def _watch(self, delay_s: float) -> None:
        """Have `_tick` called in `delay_s` seconds or earlier."""
        if self._ticker is not None:
            if self._ticker.when() <= self._loop.time() + delay_s:
                return
            self._ticker.cancel()
        self._ticker = self._loop.call_later(delay_s, self._tick)

    def _tick(self) -> None:
        """Check progress (every PROGRESS_S), fail the transfers whose deadline has passed, close connections idle for
        IDLE_S, and free unused buffers. Schedules itself again while transfers or connections remain."""
        self._ticker = None
        if self._running or self._waiting:
            self._watch(TICK_S)  # first, so that an exception leaves no transfer without its deadline
        now = self._loop.time()
        if now - self._checked >= PROGRESS_S:
            self._checked = now
            self._note_progress(
                {job.route for job in self._running if not job.is_far and self._has_moved(job, now)}, now
            )
        if far := [job for job in self._running if job.is_far]:
            self._note_progress(self._moving_routes(far, now), now)
            self._advance()
        late = [job for job in self._waiting if job.deadline <= now]
        self.stats.bulk_timed_out += len(late)
        self._fail_waiting(
            late, Unavailable("too many transfers are under way: this one could not begin in time")
        )
        for job in self._running:
            if job.deadline <= now and not job.expired:
                self.stats.bulk_timed_out += 1
                self._expire(job)
        for route in list(self._members.values()):
            while route.idle and route.idle[0].used < now - IDLE_S:
                route.idle.pop(0).close()
            if not (route.idle or route.active or route.reads or route.waiting) and now >= route.retry_at:
                del self._members[route.id]
        if self._members:
            self._watch(IDLE_S / 4)
        else:
            self._wan_links.clear()
        if now - self._trimmed > IDLE_S / 4:
            self._trimmed = now
            self.seals.trim()
            self._opened.trim()
            self.fragments.trim()

    def _has_moved(self, job: Job, now: float) -> bool:
        if job.started:
            return (connection := job.connection) is not None and job.has_moved(now, connection.flow())
        with self._lock:  # a handshake over a congested link takes seconds
            return job.is_far and job.dialling is not None and job.has_moved(now, tcp_info(job.dialling))

    def _moving_routes(self, far: list[Job], now: float) -> set[Route]:
        """The far members that make progress (BULK-3), given their running transfers."""
        moving = {job.route for job in far if self._has_moved(job, now) or now < job.moves_until}
        if moving:
            stalled = {job.route for job in far if job.has_stalled(now)}
            moving |= {job.route for job in self._waiting if job.is_far} - stalled
        return moving

    def _note_progress(self, routes: set[Route], now: float) -> None:
        """Extend the deadlines of the transfers that wait for these members (BULK-4), and call `on_progress` (BULK-3)."""
        for route in routes:
            self._extend_waiting(route, now)
            for listener in self.on_progress:
                listener(route.id)

    def _extend_waiting(self, route: Route, now: float) -> None:
        """Extend the deadlines of the transfers that wait for this route's member. Call it when bytes have moved to or
        from that member (BULK-4)."""
        for job in self._waiting:
            if job.route is route:
                job.extend(now)

    def _expire(self, job: Job) -> None:
        """Give up a transfer that a worker has. If the worker has not begun to use the caller's memory, it no longer
        will, and the failure is reported at once. Otherwise the worker is woken and reports the failure, or the result
        if it has one already."""
        with self._lock:
            job.expired = True
            started = job.started
            if job.dialling is not None:
                with contextlib.suppress(OSError):  # not connecting yet
                    job.dialling.shutdown(socket.SHUT_RDWR)
        if started:
            if (connection := job.connection) is not None:
                connection.shut()
            return
        self._fail(job, Unavailable(f"no bulk connection to peer {job.route.id} in time"))

    async def close(self) -> None:
        """Fail all unfinished and all later transfers, and close all connections. Waits up to CLOSE_TIMEOUT_S for each
        thread. Idempotent."""
        self._closing = True
        self._fail_waiting(list(self._waiting), Unavailable("this peer is shutting down"))
        for job in list(self._running):
            if not job.expired:
                self._expire(job)
        for _ in self._threads:
            self._work.put(None)
        for thread in self._threads:
            await asyncio.to_thread(thread.join, CLOSE_TIMEOUT_S)
        self._threads.clear()
        await asyncio.sleep(0)  # so that what the threads reported is handled
        if self._ticker is not None:
            self._ticker.cancel()
        for route in self._members.values():
            for connection in route.idle:
                connection.close()
        self._members.clear()

    # -- in the worker threads

    def _work_on(self) -> None:
        """A worker thread: run transfers, dialling if needed, and pass each result or error to `_finished` on the loop.
        Ends when it takes None from the queue, or finds the event loop closed."""
        while (item := self._work.get()) is not None:
            job, address = item
            CURRENT.set(job.request_id)  # only for this thread, until the next job
            result: Result | AtollError
            dialled = job.connection is not None
            try:
                if job.connection is None:
                    job.connection = self._dial(job, address)
                dialled = True
                result = self._transfer(job, job.connection)
            except AtollError as e:
                self._drop(job)
                result = e
            except (OSError, EOFError) as e:
                self._drop(job)
                result = self._explain(job, e)
            except Exception as e:  # noqa: BLE001 - it is reported there
                caught(f"a transfer with peer {job.route.id} failed", e)
                self._drop(job)
                result = Unavailable("the transfer failed inside this peer")
            try:
                self._loop.call_soon_threadsafe(self._finished, job, result, dialled)
            except RuntimeError:
                return  # the loop is closed, and with it every caller
            del item, job, result

    @staticmethod
    def _drop(job: Job) -> None:
        """Close the transfer's connection after an error."""
        connection, job.connection = job.connection, None
        if connection is not None:
            connection.close()

    @staticmethod
    def _explain(job: Job, error: OSError | EOFError) -> Unavailable:
        """The error to report for a connection that failed during a transfer."""
        if job.expired or isinstance(error, BlockingIOError):
            return Unavailable(f"the transfer with peer {job.route.id} did not end in time")
        reason = error.strerror if isinstance(error, OSError) else "it closed the connection"
        return Unavailable(f"the transfer with peer {job.route.id} broke: {reason or error}")

    def _dial(self, job: Job, address: tuple[str, int]) -> BulkSocket:
        """Open a bulk connection to the transfer's peer. Raises Unavailable, Refused or ProtocolError."""
        where = address_text(*address)
        sock: socket.socket | None = None
        try:
            sock = self._connect(job, address)
            sock = self._prefer_private(job, sock)
            limit_io(sock, DIAL_TIMEOUT_S)
            tune(sock)
            steps = dial(self._keys()[0], self._hello(), "bulk", job.route.id, where)
            return BulkSocket(sock, run_steps_blocking(sock, steps))
        except BaseException as e:
            with self._lock:
                self.stats.bulk_dial_failures += not job.cancelled
                job.dialling = None
                if sock is not None:
                    sock.close()
            if isinstance(e, BlockingIOError):
                raise Unavailable(f"the peer at {where} did not answer within {DIAL_TIMEOUT_S:g} s") from None
            if isinstance(e, EOFError):
                raise hung_up(where) from None
            if isinstance(e, OSError):
                raise unreachable(where, e) from None
            raise

    def _prefer_private(self, job: Job, sock: socket.socket) -> socket.socket:
        """Exchange the connection to a sibling's port for a private one. The port is dialled first because it refuses at
        once if the sibling has died, whereas its inbox outlives it."""
        private = None if self._siblings is None else self._siblings.connect(job.route.id)
        if private is None:
            return sock
        with self._lock:
            job.dialling = private
            sock.close()
            if job.expired:
                private.shutdown(socket.SHUT_RDWR)
        return private

    def _connect(self, job: Job, address: tuple[str, int]) -> socket.socket:
        """Resolve the host, try its addresses in turn, and return the first socket that connects. It is kept in
        `job.dialling`, so that `_expire` can shut it. Raises OSError or Unavailable."""
        last: OSError | None = None
        for family, _, _, _, target in resolve_blocking(*address, socket.SOCK_STREAM):
            sock = socket.socket(family, socket.SOCK_STREAM)
            try:
                with self._lock:
                    self.stats.bulk_dials += last is None
                    if job.expired:  # reported already: resolving the name took too long
                        raise Unavailable("the deadline is over")
                    job.dialling = sock
                limit_io(sock, DIAL_TIMEOUT_S)
                sock.connect(target)
                return sock
            except BaseException as error:
                with self._lock:
                    job.dialling = None
                    sock.close()
                if not isinstance(error, OSError):
                    raise
                last = error
        raise last or Unavailable(f"{address_text(*address)} has no network address")

    def _transfer(self, job: Job, connection: BulkSocket) -> Result | AtollError:
        """Send a request, and return (reply header, bytes received into `job.into`). An error that the peer reports is
        returned, not raised, because the connection can still be used. Raises Unavailable if the job has expired, and
        what `BulkSocket` raises. Sets `job.started` before it uses the caller's memory."""
        with self._lock:
            job.dialling = None
            if job.expired:
                raise Unavailable("the deadline is over")  # reported already
            job.started = True
        # The loop gives up silent transfers (BULK-4), because only the kernel knows whether bytes still move while this
        # thread waits. So the socket's own timeout is only that of the whole transfer.
        left_s = max(1.0, job.until - self._loop.time())
        connection.limit(left_s, left_s)
        connection.send(
            job.header, job.payload, self.fragments if job.is_fragment else self.seals, job.request_id
        )
        received = connection.receive()
        if received is None:
            raise EOFError
        reply, size = received
        if type(reply) is not list or len(reply) != 2:
            raise ProtocolError("a bulk reply is not [ok, body]")
        if reply[0] is not True:
            return frames.restore(reply[1])
        if type(reply[1]) is not list or (size and job.into is None):
            raise ProtocolError("a bulk reply has no header, or a payload that was not requested")
        if size and isinstance(job.into, memoryview):
            connection.receive_view(job.into, size, self.fragments)
        elif size and isinstance(job.into, Buffer):
            connection.receive_payload(job.into, size, self._opened)
        return reply[1], size
