"""The background worker that copies keys to a backup's target, on the orders of the backup's leader.

An order usually names one key, and has a ticket number. The leader polls: each message brings new orders, and lists all
tickets whose outcome it still waits for. So a lost reply loses nothing, and an order that is no longer listed is dropped.

If a key turns out to be too large for its lane, the worker reports that, and the leader orders it again for the right lane.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Final, NamedTuple

from atoll.errors import AtollError
from peer.base.jobs.workers import Worker
from peer.base.reports.backups import ComparisonReport
from peer.replication import messages
from peer.replication.env import Cancellable, Reply
from peer.replication.messages import Items
from peer.replication.record import Array, Record
from peer.replication.replica import Replica
from peer.services.backup.file_writer import PutOutcomeUnknown
from peer.services.backup.instance import BackupInstance, BucketNotCovered, cause_of
from peer.services.backup.items import NOTHING_NOTED, Area, Page
from peer.services.backup.lane_limiter import LaneLimiter
from peer.services.backup.options import Options
from peer.services.backup.target.names import Names
from peer.services.backup.target.records import close_stream

UNKNOWN, RUNNING, DONE, LARGER, FAILED = range(5)
"""The first element of an order's outcome. UNKNOWN means that the order was not attempted."""
GLOBAL_CAUSES: Final = frozenset(
    {
        "unreachable", "unavailable", "tls", "keys", "forbidden", "no-bucket", "full", "slow", "throttled", "marker",
        "writer", "newer", "paused",
    }
)  # fmt: skip
"""Causes of failure that are not specific to one key, so the next key will probably fail, too."""
MAX_REPLY_DELAY_S: Final = 0.5
"""A poll is held open for this long, or until a lane needs more orders."""
STEP_S: Final = 0.1
SESSION_TIMEOUT_S: Final = 30.0
"""The orders of a leader that has not polled for this long are dropped."""
CANCEL_DELAY_S: Final = 10.0
MAX_SMALL_READS: Final = 4
"""How many objects of the first lane are read at once. Each read briefly takes a buffer that clients also need."""
VERSION_BYTES: Final = 16 << 10
"""When a key's lane is chosen, each version after the first counts as this many extra bytes."""


class OrderDone(Record, code=DONE):
    wrote: bool  # False if the target lacked nothing
    settled: bool  # False if the key kept changing, and must be ordered again
    listed: int | None = None  # how many files the key had at the target
    witnesses: Sequence[str] | None = None  # files that the leader reads later, to detect a rollback
    changed_us: int | None = None  # when the key got the state that was copied


class OrderLarger(Record, code=LARGER):
    lane: int  # the lane that the key belongs in


class OrderFailed(Record, code=FAILED):
    cause: str
    text: str
    in_doubt: str | None = None  # a file whose put failed, but which may still arrive


Subject = tuple[str, bytes, bool]
"""What an order copies: its `area`, `key` and `by_folder`."""


class Order(NamedTuple):
    area: str
    key: bytes
    by_folder: bool = False
    """If set, `key` holds the folder names of several keys, one per line."""
    lane: int = 0
    distrusted: tuple[str, ...] = ()
    """See `Copier.sync`."""

    @property
    def subject(self) -> Subject:
        return self.area, self.key, self.by_folder

    def folders(self, names: Names) -> list[str]:
        return self.key.decode().split("\n") if self.by_folder else [names.folder_of(self.area, self.key)]


def lane_of(options: Options, size: int, versions: int) -> int:
    size += VERSION_BYTES * max(0, versions - 1)
    return next(
        (lane for lane, (max_bytes, _) in enumerate(options.lanes) if size <= max_bytes),
        len(options.lanes) - 1,
    )


class _TooLargeForLane(Exception):
    def __init__(self, lane: int) -> None:
        self.lane = lane


class _Session:
    """The orders of one leader. `queues`, `running` and `limiters` have one element per lane."""

    def __init__(self, instance: BackupInstance, options: Options, wake: Callable[[], None]) -> None:
        lanes = len(options.lanes)
        self.instance = instance
        self.after_us = 0
        """The time up to which the backup is complete. New files are dated after it."""
        self.queues: list[deque[tuple[int, Order, dict[bytes, bytes]]]] = [deque() for _ in range(lanes)]
        """Entries are (ticket, order, noted)."""
        self.running: list[dict[int, asyncio.Task[None]]] = [{} for _ in range(lanes)]
        self.limiters = [
            LaneLimiter(width, partial(self._has_queue, lane), wake)
            for lane, (_, width) in enumerate(options.lanes)
        ]
        self.outcomes: dict[int, Array] = {}
        """By ticket. Queued orders count as RUNNING."""
        self.open_poll: tuple[Sequence[int], Reply[Items[Array]], Cancellable] | None = None
        self.timeout: Cancellable | None = None

    def _has_queue(self, lane: int) -> bool:
        return bool(self.queues[lane])

    def count_active(self, lane: int) -> int:
        """Count the running orders, except those that wait for a shared fsync."""
        return len(self.running[lane]) - self.limiters[lane].waiting

    def keep_only(self, tickets: Sequence[int], cancel: Callable[[asyncio.Task[None]], object]) -> None:
        self.outcomes = {ticket: self.outcomes[ticket] for ticket in tickets if ticket in self.outcomes}
        self.queues = [deque(entry for entry in queue if entry[0] in self.outcomes) for queue in self.queues]
        for running in self.running:
            for ticket in [ticket for ticket in running if ticket not in self.outcomes]:
                cancel(running.pop(ticket))

    def reject_queued(self, outcome: Array) -> None:
        for queue in self.queues:
            while queue:
                self.outcomes[queue.popleft()[0]] = outcome

    def answer_poll(self) -> None:
        if self.open_poll is not None:
            (tickets, reply, timer), self.open_poll = self.open_poll, None
            timer.cancel()
            reply(Items([self.outcomes.get(ticket, (UNKNOWN,)) for ticket in tickets]))


class BackupWorker(Worker):
    name = "backup"
    every_s = rest_most_s = 60.0  # the pause when idle, which a leader's poll cuts short

    def __init__(
        self,
        replica: Replica,
        options: Options,
        backlog_size: Callable[[], int],
        comparisons: Callable[[], Sequence[ComparisonReport]] = tuple,
    ) -> None:
        """`backlog_size()` counts the keys that wait in the backups that this peer leads. `comparisons()` are theirs."""
        super().__init__(replica.env)
        self._replica = replica
        self._options = options
        self._backlog_size = backlog_size
        self._comparisons = comparisons
        self._sessions: dict[int, _Session] = {}
        self._small_reads = asyncio.Semaphore(MAX_SMALL_READS)

    def queue(self) -> int:
        """Keys that wait in the backups that this peer leads, including those handed to other peers."""
        return self._backlog_size()

    def passing(self) -> tuple[float, float] | None:
        """That of the comparison which ends last. The seconds are chosen to give its own estimate of the time left."""
        estimates = [
            (report["left_s"], report["part"]) for report in self._comparisons() if "left_s" in report
        ]
        if not estimates:
            return None
        left_s, part = max(estimates)
        return part, left_s * part / (1 - part)

    def slowed_by(self) -> str:
        if any(session.instance.is_limited() for session in self._sessions.values()):
            return "the backup's limit of bytes a second"
        return super().slowed_by()

    def on_sync(
        self, instance: BackupInstance, message: messages.BackupSync, reply: Reply[Items[Array]]
    ) -> None:
        """Handle a leader's poll: queue its new orders, drop those that it no longer lists, and reply a little later."""
        session = self._sessions.get(message.session)
        if session is None:
            session = self._sessions[message.session] = _Session(instance, self._options, self.wake)
        session.answer_poll()
        instance.bytes_per_s, session.after_us = message.bytes_per_s, message.after_us
        for ticket, area, key, by_folder, lane, distrusted, noted in message.orders:
            if ticket not in session.outcomes:
                order = Order(area, key, by_folder, min(lane, len(session.queues) - 1), distrusted)
                session.queues[order.lane].append((ticket, order, dict(noted)))
                session.outcomes[ticket] = (RUNNING,)
        session.keep_only(message.tickets, self._cancel_later)
        if self.paused:
            session.reject_queued(OrderFailed("paused", paused_text(self._replica)))
        if session.timeout is not None:
            session.timeout.cancel()
        session.timeout = self.env.call_later(
            SESSION_TIMEOUT_S, partial(self._drop_session, message.session, self._cancel_later)
        )
        session.open_poll = (
            message.tickets,
            reply,
            self.env.call_later(MAX_REPLY_DELAY_S, session.answer_poll),
        )
        self.wake()

    def drop(self, instance: BackupInstance) -> None:
        """Stop all work for a backup at once."""
        for session_id in [id for id, session in self._sessions.items() if session.instance is instance]:
            self._drop_session(session_id, asyncio.Task.cancel)

    def _cancel_later(self, task: asyncio.Task[None]) -> None:
        """Cancel an abandoned order, but only after CANCEL_DELAY_S.

        Say this process was suspended in the middle of a copy, and another peer has copied a newer state since. On waking,
        the task writes its outdated state. The delay gives it time to notice and correct that (COPIER-3)."""

        def cancel() -> None:
            task.cancel()

        self.env.call_later(CANCEL_DELAY_S, cancel)

    def _drop_session(self, session_id: int, cancel: Callable[[asyncio.Task[None]], object]) -> None:
        if (session := self._sessions.pop(session_id, None)) is not None:
            session.keep_only((), cancel)
            session.answer_poll()

    async def step(self) -> bool:
        """Keep the lanes full for STEP_S. Between steps the worker may yield to clients, and the lanes then drain."""
        until_s = self.env.now() + STEP_S
        while self._fill_lanes():
            await self.rest(STEP_S)
            if self.per_second or self.paused or self.env.now() >= until_s:
                return True
        return False

    def _fill_lanes(self) -> bool:
        """Start as many queued orders as the limits allow. Return whether any order is running."""
        for session in self._sessions.values():
            for lane, (_, width) in enumerate(self._options.lanes):
                queue, running = session.queues[lane], session.running[lane]
                limit = self._replica.throttle.lanes(width)  # narrower while clients keep the peer busy
                # If an operator has limited the keys per second, start no more than one second's worth at once.
                limit = min(limit, int(self.per_second or width) or 1)
                while queue and session.count_active(lane) < limit:
                    ticket, order, noted = queue.popleft()
                    running[ticket] = self.env.spawn(
                        self._run_order(session, ticket, order, noted), "backup of a key"
                    )
        return any(any(session.running) for session in self._sessions.values())

    async def _run_order(
        self, session: _Session, ticket: int, order: Order, noted: dict[bytes, bytes]
    ) -> None:
        instance = session.instance
        outcome: Array
        try:
            area = _LaneArea(
                instance.area(order.area), order.lane, self._options, self._small_reads, self._replica
            )
            is_batched = instance.batched(order.lane) and not order.by_folder and not self.per_second
            async with session.limiters[order.lane].take() if is_batched else nullcontext():
                result = await instance.sync(
                    area, order.key, order.by_folder, noted, order.distrusted, session.after_us
                )
            outcome = OrderDone(
                result.files > 0, result.settled, result.listed, result.witnesses, result.changed_us
            )
            self.did()
            self.last_error = ""
        except BucketNotCovered:
            outcome = OrderDone(wrote=False, settled=True)
        except _TooLargeForLane as too_large:
            outcome = OrderLarger(too_large.lane)
        except Exception as error:  # noqa: BLE001 - the leader waits for an outcome whatever happens
            failure = (
                error if isinstance(error, AtollError) else self.env.failed("the backup of a key", error)
            )
            cause = cause_of(failure)
            outcome = OrderFailed(
                cause, str(failure), failure.name if isinstance(failure, PutOutcomeUnknown) else None
            )
            self.last_error = str(failure)
            if cause in GLOBAL_CAUSES:
                session.reject_queued((UNKNOWN,))
        if session.running[order.lane].pop(ticket, None) is not None:
            session.outcomes[ticket] = outcome
        active, width = session.count_active(order.lane), self._options.lanes[order.lane][1]
        is_half_idle = not session.queues[order.lane] and 2 * active <= width
        if is_half_idle:
            session.answer_poll()  # the leader then sends more orders
        self.wake()


def paused_text(replica: Replica) -> str:
    member = replica.epoch.member(replica.me)
    return f"the worker `backup` is paused on {member.name if member else replica.me}"


class _LaneArea:
    """Wraps an `Area`. It refuses keys that are too large for the lane, and gives clients priority over reads (WORK-4)."""

    def __init__(
        self, area: Area, lane: int, options: Options, small_reads: asyncio.Semaphore, replica: Replica
    ) -> None:
        self.name, self.gone_us, self.scan = area.name, area.gone_us, area.scan
        self._area = area
        self._lane = lane
        self._options = options
        self._small_reads = small_reads
        self._replica = replica

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        page = await self._area.page(key, noted, start)
        lane = lane_of(self._options, sum(item.size or 0 for item in page.items), len(page.items))
        if lane > self._lane:
            raise _TooLargeForLane(lane)
        read = self._read_whole if self._lane == 0 else self._read_throttled
        items = [
            item._replace(content=partial(read, item.content) if item.content else None)
            for item in page.items
        ]
        return Page(items, page.next, page.changed_us)

    async def _read_whole(self, content: Callable[[], AsyncIterator[bytes]]) -> AsyncIterator[bytes]:
        async with self._small_reads:
            blocks = [block async for block in content()]
        for block in blocks:
            yield block

    async def _read_throttled(self, content: Callable[[], AsyncIterator[bytes]]) -> AsyncIterator[bytes]:
        env, blocks = self._replica.env, content()
        try:
            while True:
                began_s = env.now()
                if (block := await anext(blocks, None)) is None:
                    return
                await self._replica.throttle.give_way(env.now() - began_s)
                yield block
        finally:
            await close_stream(blocks)
