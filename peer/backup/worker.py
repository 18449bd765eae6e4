"""The worker that syncs keys for the leaders of backups.

A leader polls: each message brings new orders, and names all whose outcome it still waits for. So a lost answer loses
nothing, and what no leader asks for any more is dropped. Keys are copied in **lanes** by their size, so that large ones
do not hold up small ones.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from typing import Final, NamedTuple

from peer.backup.copier import PutOutcomeUnknown
from peer.backup.instance import BackupInstance, BucketNotCovered, cause_of
from peer.backup.items import NOTHING_NOTED, Area, Page
from peer.backup.lane_limiter import LaneLimiter
from peer.backup.options import Options
from peer.backup.target.names import folder_of
from peer.backup.target.records import close_stream
from peer.errors import AtollError
from peer.jobs.workers import Worker
from peer.replication import messages
from peer.replication.env import Cancellable, Reply
from peer.replication.messages import Items
from peer.replication.record import Array, Record
from peer.replication.replica import Replica

UNKNOWN, RUNNING, DONE, LARGER, FAILED = range(5)
"""The outcome of an order begins with one of these. UNKNOWN: it was not tried."""
GLOBAL_CAUSES: Final = frozenset(
    {
        "unreachable", "unavailable", "tls", "keys", "forbidden", "no-bucket", "full", "slow", "throttled", "marker",
        "writer", "newer", "paused",
    }
)  # fmt: skip
"""Causes for which the next key will probably fail, too."""
ANSWER_S: Final = 0.5
SLICE_S: Final = 0.1
SESSION_TIMEOUT_S: Final = 30.0
"""The orders of a leader that has not polled for this long are dropped."""
FINISH_S: Final = 10.0
READS_AT_ONCE: Final = 4
"""Of the first lane's contents. Each takes one of the clients' buffers for a moment."""
VERSION_BYTES: Final = 16 << 10
"""What each version adds to the size by which a key gets its lane."""


class OrderDone(Record, code=DONE):
    wrote: bool
    settled: bool
    listed: int | None = None  # how many files its folder had
    witnesses: Sequence[str] | None = None
    changed_us: int | None = None  # as in `Synced`


class OrderLarger(Record, code=LARGER):
    lane: int


class OrderFailed(Record, code=FAILED):
    cause: str
    text: str
    in_doubt: str | None = None  # a file that may still arrive


class Order(NamedTuple):
    area: str
    key: bytes
    by_folder: bool = False
    """Whether `key` has the names of folders instead, one a line, as a listing of the target gave them."""
    lane: int = 0
    distrusted: tuple[str, ...] = ()
    """Files in the folder that are damaged, or that may still arrive (COPIER-4); or MAY_BE_LOST."""

    def folders(self) -> list[str]:
        return self.key.decode().split("\n") if self.by_folder else [folder_of(self.area, self.key)]


def lane_of(options: Options, size: int, versions: int) -> int:
    size += VERSION_BYTES * max(0, versions - 1)
    return next(
        (lane for lane, (most, _) in enumerate(options.lanes) if size <= most), len(options.lanes) - 1
    )


class _Larger(Exception):
    def __init__(self, lane: int) -> None:
        self.lane = lane


class _Session:
    """The orders of one leader, by ticket."""

    def __init__(self, target: BackupInstance, options: Options, wake: Callable[[], None]) -> None:
        lanes = len(options.lanes)
        self.target = target
        self.after_us = 0
        self.queues: list[deque[tuple[int, Order, dict[bytes, bytes]]]] = [deque() for _ in range(lanes)]
        self.running: list[dict[int, asyncio.Task[None]]] = [{} for _ in range(lanes)]
        self.turns = [
            LaneLimiter(width, partial(self._has_queue, lane), wake)
            for lane, (_, width) in enumerate(options.lanes)
        ]
        self.outcomes: dict[int, Array] = {}
        self.poll: tuple[Sequence[int], Reply[Items[Array]], Cancellable] | None = None
        self.forsaken: Cancellable | None = None

    def _has_queue(self, lane: int) -> bool:
        return bool(self.queues[lane])

    def working(self, lane: int) -> int:
        """How many keys have begun, and wait for no batch. The leader bounds the others."""
        return len(self.running[lane]) - self.turns[lane].waiting

    def keep(self, tickets: Sequence[int], cancel: Callable[[asyncio.Task[None]], object]) -> None:
        """Drop all other orders."""
        self.outcomes = {ticket: self.outcomes[ticket] for ticket in tickets if ticket in self.outcomes}
        self.queues = [deque(one for one in queue if one[0] in self.outcomes) for queue in self.queues]
        for running in self.running:
            for ticket in [ticket for ticket in running if ticket not in self.outcomes]:
                cancel(running.pop(ticket))

    def give_back(self, outcome: Array) -> None:
        """End the orders that have not begun."""
        for queue in self.queues:
            while queue:
                self.outcomes[queue.popleft()[0]] = outcome

    def answer(self) -> None:
        if self.poll is not None:
            (tickets, reply, timer), self.poll = self.poll, None
            timer.cancel()
            reply(Items([self.outcomes.get(ticket, (UNKNOWN,)) for ticket in tickets]))


class BackupWorker(Worker):
    name = "backup"
    every_s = rest_most_s = 60.0

    def __init__(self, replica: Replica, options: Options, waiting: Callable[[], int]) -> None:
        """`waiting()`: the keys in the backlogs of the backups that this peer leads."""
        super().__init__(replica.env)
        self._replica = replica
        self._options = options
        self._waiting = waiting
        self._sessions: dict[int, _Session] = {}
        self._reads = asyncio.Semaphore(READS_AT_ONCE)

    def queue(self) -> int:
        return self._waiting() or sum(
            len(one) for at in self._sessions.values() for one in (*at.queues, *at.running)
        )

    def slowed_by(self) -> str:
        if any(session.target.is_limited() for session in self._sessions.values()):
            return "the backup's limit of bytes a second"
        return super().slowed_by()

    def on_sync(
        self, target: BackupInstance, message: messages.BackupSync, reply: Reply[Items[Array]]
    ) -> None:
        session = self._sessions.get(message.session)
        if session is None:
            session = self._sessions[message.session] = _Session(target, self._options, self.wake)
        session.answer()
        target.bytes_per_s, session.after_us = message.bytes_per_s, message.after_us
        for ticket, area, key, by_folder, lane, distrusted, noted in message.orders:
            if ticket not in session.outcomes:
                order = Order(area, key, by_folder, min(lane, len(session.queues) - 1), distrusted)
                session.queues[order.lane].append((ticket, order, dict(noted)))
                session.outcomes[ticket] = (RUNNING,)
        session.keep(message.tickets, self._cancel_later)
        if self.paused:
            session.give_back(OrderFailed("paused", paused_text(self._replica)))
        if session.forsaken is not None:
            session.forsaken.cancel()
        session.forsaken = self.env.call_later(
            SESSION_TIMEOUT_S, partial(self._drop, message.session, self._cancel_later)
        )
        session.poll = message.tickets, reply, self.env.call_later(ANSWER_S, session.answer)
        self.wake()

    def drop(self, target: BackupInstance) -> None:
        """Stop all work for a target."""
        for number in [number for number, session in self._sessions.items() if session.target is target]:
            self._drop(number, asyncio.Task.cancel)

    def _cancel_later(self, task: asyncio.Task[None]) -> None:
        """A peer that stood still may just have written an outdated state. It gets time to notice (COPIER-3)."""

        def cancel() -> None:
            task.cancel()

        self.env.call_later(FINISH_S, cancel)

    def _drop(self, number: int, cancel: Callable[[asyncio.Task[None]], object]) -> None:
        if (session := self._sessions.pop(number, None)) is not None:
            session.keep((), cancel)
            session.answer()

    async def step(self) -> bool:
        """Keep the lanes full for SLICE_S. While the worker gives way to clients, they run empty."""
        until_s = self.env.now() + SLICE_S
        while self._fill():
            await self.rest(SLICE_S)
            if self.per_second or self.paused or self.env.now() >= until_s:
                return True
        return False

    def _fill(self) -> bool:
        """Return whether any key is being synced."""
        for session in self._sessions.values():
            for lane, (_, most) in enumerate(self._options.lanes):
                queue, running = session.queues[lane], session.running[lane]
                most = min(self._replica.throttle.lanes(most), int(self.per_second or most) or 1)
                while queue and session.working(lane) < most:
                    ticket, order, noted = queue.popleft()
                    running[ticket] = self.env.spawn(
                        self._do(session, ticket, order, noted), "backup of a key"
                    )
        return any(any(session.running) for session in self._sessions.values())

    async def _do(self, session: _Session, ticket: int, order: Order, noted: dict[bytes, bytes]) -> None:
        target = session.target
        outcome: Array
        try:
            area = _InLane(target.area(order.area), order.lane, self._options, self._reads, self._replica)
            is_batched = target.batched(order.lane) and not order.by_folder and not self.per_second
            async with session.turns[order.lane].take() if is_batched else nullcontext():
                synced = await target.sync(
                    area, order.key, order.by_folder, noted, order.distrusted, session.after_us
                )
            outcome = OrderDone(
                synced.files > 0, synced.settled, synced.listed, synced.witnesses, synced.changed_us
            )
            self.did()
            self.last_error = ""
        except BucketNotCovered:
            outcome = OrderDone(wrote=False, settled=True)
        except _Larger as larger:
            outcome = OrderLarger(larger.lane)
        except Exception as error:  # noqa: BLE001 - the leader waits for an outcome whatever happens
            known = error if isinstance(error, AtollError) else self.env.failed("the backup of a key", error)
            cause = cause_of(known)
            outcome = OrderFailed(
                cause, str(known), known.name if isinstance(known, PutOutcomeUnknown) else None
            )
            self.last_error = str(known)
            if cause in GLOBAL_CAUSES:
                session.give_back((UNKNOWN,))
        if session.running[order.lane].pop(ticket, None) is not None:
            session.outcomes[ticket] = outcome
        running, most = session.working(order.lane), self._options.lanes[order.lane][1]
        if not session.queues[order.lane] and 2 * running <= most:
            session.answer()
        self.wake()


def paused_text(replica: Replica) -> str:
    member = replica.epoch.member(replica.me)
    return f"the worker `backup` is paused on {member.name if member else replica.me}"


class _InLane:
    """An area that refuses keys which are too large for a lane, and reads contents with regard for clients (WORK-4)."""

    def __init__(
        self, area: Area, lane: int, options: Options, reads: asyncio.Semaphore, replica: Replica
    ) -> None:
        self.name, self.gone_us, self.scan = area.name, area.gone_us, area.scan
        self._area = area
        self._lane = lane
        self._options = options
        self._reads = reads
        self._replica = replica

    async def page(
        self, key: bytes, noted: Mapping[bytes, bytes] = NOTHING_NOTED, start: bytes = b""
    ) -> Page:
        page = await self._area.page(key, noted, start)
        lane = lane_of(self._options, sum(item.size or 0 for item in page.items), len(page.items))
        if lane > self._lane:
            raise _Larger(lane)
        read = self._gently if self._lane else self._at_once
        items = [item._replace(content=item.content and partial(read, item.content)) for item in page.items]
        return Page(items, page.next, page.changed_us)

    async def _at_once(self, content: Callable[[], AsyncIterator[bytes]]) -> AsyncIterator[bytes]:
        async with self._reads:
            blocks = [block async for block in content()]
        for block in blocks:
            yield block

    async def _gently(self, content: Callable[[], AsyncIterator[bytes]]) -> AsyncIterator[bytes]:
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
