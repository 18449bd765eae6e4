"""The keys that a leader wants synced, and the peers that it hands them to (`peer.backup.worker`).

A key has one job at a time. A change that is noted while the job is out makes it run once more. A job is never given up:
after a failure it waits, and goes to the next peer that can do it.

A key whose folder has grown **rests** after it was copied, which bounds the folder of one that is overwritten all the time.
Its next job waits, and holds up the claim like any other (BACKUP-1).
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from peer.backup.options import Options
from peer.backup.worker import (
    DONE,
    FAILED,
    GLOBAL_CAUSES,
    LARGER,
    RUNNING,
    Order,
    OrderDone,
    OrderFailed,
    OrderLarger,
)
from peer.base.backoff import Backoff
from peer.errors import AtollError
from peer.replication import messages
from peer.replication.ballot import counter_of
from peer.replication.env import Cancellable
from peer.replication.quorum import ask
from peer.replication.record import Array
from peer.replication.replica import Replica

POLL_S: Final = 5.0
SILENT_MOST: Final = 3
"""After so many polls without an answer a peer's jobs go to others."""
MAX_NOTED_ROWS: Final = 1000
"""The most rows that go with one order. A key with more is synced several times."""
DISTRUSTED_MOST: Final = 32
"""How many names a job remembers from earlier failures."""

Watcher = Callable[[bool | None], None]
"""Called once: with whether the job has written anything, or with None when it keeps failing for a reason of its own."""


@dataclass(slots=True, eq=False)
class Job:
    order: Order
    partition: int | None
    round: int
    """The first round that needs it."""
    noted: dict[bytes, bytes] = field(default_factory=dict)
    urgent: bool = False
    out: bool = False
    again: int | None = None
    """The first round that needs it to run once more."""
    tries: int = 0
    """Decides which peer gets it."""
    failures: int = 0
    watchers: list[Watcher] = field(default_factory=list)
    sent: Sequence[tuple[bytes, bytes]] = ()
    sent_watchers: int = 0
    """How much of `noted` and `watchers` the present run answers for."""
    first_change_us: int = 0
    """The time of the first change that needs it; 0 if that is not known."""

    def distrust(self, names: Sequence[str]) -> None:
        before = [name for name in self.order.distrusted if name not in names][-DISTRUSTED_MOST:]
        self.order = self.order._replace(distrusted=(*before, *names))


@dataclass(slots=True)
class Failure:
    cause: str
    message: str
    since_us: int
    done: int = 0
    """How many jobs had written something at its last occurrence."""
    own: bool = True
    """Whether it lies with the key: by its cause, or because other keys were copied between two of its failures."""


class _Peer:
    """What waits for one member, by lane, and what it is working on, by ticket."""

    def __init__(self, lanes: int) -> None:
        self.queues: list[tuple[deque[Job], deque[Job]]] = [(deque(), deque()) for _ in range(lanes)]
        self.out: dict[int, Job] = {}
        self.task: asyncio.Task[None] | None = None
        self.pause_s = self.resume_s = 0.0


class Backlog:
    """The open jobs of one leader."""

    def __init__(
        self, replica: Replica, options: Options, name: str, setting: bytes,
        peers_for: Callable[[int | None], Sequence[str]], terms: Callable[[], tuple[int, int]],
        ended: Callable[[bool, Sequence[str]], None], batched: Callable[[int], int] = lambda _: 0,
        on_copied: Callable[[Job, OrderDone], None] = lambda *_: None,
    ) -> None:  # fmt: skip
        """`peers_for(partition)`: who can sync its keys, the best first. `terms()`: the bytes a second that each busy
        peer may send, and the claim. `ended(wrote, witnesses)` is called for each job that is done, and `copied` before
        it. `batched`: as `BackupInstance.batched`."""
        self._replica = replica
        self._env = replica.env
        self._options = options
        self._head = (name, setting, replica.env.rng.getrandbits(62))
        self._peers_for = peers_for
        self._terms = terms
        self._ended = ended
        self._batched = batched
        self._copied = on_copied
        self._jobs: dict[tuple[str, bytes, bool], Job] = {}
        self._resting: set[tuple[str, bytes, bool]] = set()
        self._peers: dict[str, _Peer] = {}
        self._needs: Counter[int] = Counter()
        self._failures: dict[Job, Failure] = {}
        self._delayed: dict[Job, Cancellable] = {}
        """The jobs that wait after a failure of the target."""
        self._ticket = self._latest = self._count = 0
        self._closed = False

    def __len__(self) -> int:
        return len(self._jobs)

    def orders(self) -> list[Order]:
        return [job.order for job in self._jobs.values()]

    def busy(self) -> set[str]:
        """The members that have work."""
        return {member for member, peer in self._peers.items() if peer.task is not None}

    def first_open_round(self) -> int | None:
        """The earliest round that is not done."""
        return min(self._needs, default=None)

    def oldest_order(self) -> Order | None:
        return next((job.order for job in self._jobs.values()), None)

    def oldest_failure(self) -> tuple[Order, Failure] | None:
        """The job that has been failing for the longest time. A failure of the target is over once any key is written."""
        failing = (
            (job.order, one) for job, one in self._failures.items() if one.own or one.done == self._count
        )
        return next(failing, None)

    def hold(self, round: int) -> None:
        """Count a round as not done until `release`."""
        self._needs[round] += 1

    def release(self, round: int) -> None:
        self._needs[round] -= 1
        if not self._needs[round]:
            del self._needs[round]

    def add(
        self, order: Order, partition: int | None, round: int, noted: Mapping[bytes, bytes] | None = None,
        watcher: Watcher | None = None,
    ) -> bool:  # fmt: skip
        """Have a key synced by a reading that begins from now on. Keys with `noted` rows go first. Return False if there
        is no room."""
        job, self._latest = self._jobs.get(order[:3]), max(self._latest, round)
        first_change_us = counter_of(min(noted.values())) if noted else 0
        first_change_us = first_change_us if first_change_us <= self._env.wall_us() else 0
        if job is None:
            if len(self._jobs) >= self._options.backlog and watcher is None:
                return False
            job = self._jobs[order[:3]] = Job(
                order, partition, round, urgent=bool(noted), first_change_us=first_change_us
            )
            self.hold(round)
            self._queue(job)
        else:
            self._once_more(job, round)
            job.first_change_us = min(job.first_change_us, first_change_us)
            job.distrust(order.distrusted)
        for row, ballot in (noted or {}).items():
            job.noted[row] = max(ballot, job.noted.get(row, b""))
        if watcher is not None:
            job.watchers.append(watcher)
        return True

    def _once_more(self, job: Job, round: int) -> None:
        if round < job.round:
            self.hold(round)
            self.release(job.round)
            job.round = round
        if job.out:
            job.again = round if job.again is None else min(job.again, round)

    def retry_now(self) -> None:
        """End the pauses that follow failures of the target."""
        for peer in self._peers.values():
            peer.resume_s = 0.0
        for job, timer in list(self._delayed.items()):
            timer.cancel()
            self._retry(job)

    def _retry(self, job: Job) -> None:
        self._delayed.pop(job, None)
        self._queue(job)

    def close(self) -> None:
        """Stop. The peers drop their jobs when they are not polled any more."""
        self._closed = True
        for peer in self._peers.values():
            if peer.task is not None:
                peer.task.cancel()

    def _queue(self, job: Job) -> None:
        if self._closed or job.order[:3] in self._resting:
            return
        able = self._peers_for(job.partition)
        first, now_s = job.tries % len(able), self._env.now()
        turn = (*able[first:], *able[:first])
        member = next(
            (one for one in turn if one not in self._peers or self._peers[one].resume_s <= now_s), turn[0]
        )
        peer = self._peers.get(member) or self._peers.setdefault(member, _Peer(len(self._options.lanes)))
        peer.queues[job.order.lane][not job.urgent].append(job)
        if peer.task is None:
            peer.task = self._env.spawn(self._feed(member, peer), "backup jobs")

    async def _feed(self, member: str, peer: _Peer) -> None:
        """Send a member its jobs and ask for their outcomes, until none is left or it is silent."""
        silent = 0
        try:
            while (peer.out or any(map(any, peer.queues))) and silent < SILENT_MOST:
                new = self._take(peer)
                if not peer.out:
                    await self._env.sleep(min(POLL_S, max(0.0, peer.resume_s - self._env.now())))
                    silent = SILENT_MOST if member not in self._peers_for(None) else silent
                    continue
                tickets = tuple(peer.out)
                message = messages.BackupSync(self._replica.tag, *self._head, *self._terms(), new, tickets)
                try:
                    reply = await ask(self._env, self._replica.send, member, message, POLL_S)
                except AtollError:
                    silent += 1 if self._replica.may_be_alive(member) else SILENT_MOST
                    await self._env.sleep(self._options.retry_s / 2)
                    continue
                silent = 0
                self._handle_outcomes(peer, tickets, reply.items)
        except Exception as error:  # noqa: BLE001 - its jobs must go on, as after silence
            self._env.failed("the handing out of a backup's keys", error)
            await self._env.sleep(self._options.retry_s)
        finally:
            peer.task = None
        out, peer.out = peer.out, {}
        for job in out.values():
            job.tries, job.out, job.again = job.tries + 1, False, None
        self._pass_on(peer, *out.values())

    def _take(self, peer: _Peer) -> list[Any]:
        """Move jobs from a peer's queues to `out`; only one at a time while its target fails. Return them as sent."""
        if self._env.now() < peer.resume_s:
            return []
        new: list[Any] = []
        rows = 0
        out = Counter(job.order.lane for job in peer.out.values())
        for lane, (urgent, others) in enumerate(peer.queues):
            most = self._options.lanes[lane][1] * (2 if lane == 0 else 1) + self._batched(lane)
            most = 1 if peer.pause_s else most
            while out[lane] < most and rows < MAX_NOTED_ROWS and (urgent or others):
                # Each eighth job is one of a comparison, so that changes cannot starve it.
                job = (urgent if urgent and (self._ticket % 8 or not others) else others).popleft()
                self._ticket += 1
                out[lane] += 1
                peer.out[self._ticket] = job
                job.out, job.sent_watchers = True, len(job.watchers)
                noted = self._ballots_to_send(job)
                rows += len(noted)
                new.append((self._ticket, *job.order, noted))
        return new

    def _ballots_to_send(self, job: Job) -> Sequence[tuple[bytes, bytes]]:
        """The ballots that the reading must reach: a journal may note a value before it is chosen."""
        job.sent = list(job.noted.items())[:MAX_NOTED_ROWS]
        if len(job.sent) < len(job.noted):
            job.again = job.round
        return job.sent

    def _handle_outcomes(self, peer: _Peer, tickets: Sequence[int], outcomes: Sequence[Array]) -> None:
        worked = failed = False
        for ticket, outcome in zip(tickets, outcomes, strict=True):
            status = outcome[0]
            if status == RUNNING:
                continue
            job = peer.out.pop(ticket)
            job.out = False
            if status == DONE:
                worked = True
                done = OrderDone.of(outcome)
                if not done.settled and job.again is None:
                    job.again = self._latest + 1
                if done.wrote and done.listed is not None:
                    self._rest(job.order[:3], done.listed)
                self._copied(job, done)
                self._done(job, done.wrote, done.witnesses or ())
                continue
            job.again = None
            if status == FAILED:
                failure = OrderFailed.of(outcome)
                failed |= failure.cause in GLOBAL_CAUSES
                job.distrust([] if failure.in_doubt is None else [failure.in_doubt])
                self._failed(job, failure.cause, failure.text)
                continue
            if status == LARGER:
                job.order = job.order._replace(lane=min(OrderLarger.of(outcome).lane, len(peer.queues) - 1))
            self._queue(job)
        if worked:
            peer.pause_s = peer.resume_s = 0.0
        elif failed:
            peer.pause_s = Backoff(self._options.retry_s, self._options.max_retry_s).after(peer.pause_s)
            peer.resume_s = self._env.now() + peer.pause_s
            self._pass_on(peer)

    def _pass_on(self, peer: _Peer, *more: Job) -> None:
        """Choose a peer anew for all that waits for this one."""
        waiting = [job for lane in peer.queues for queue in lane for job in queue]
        peer.queues = [(deque(), deque()) for _ in peer.queues]
        for job in (*more, *waiting):
            self._queue(job)

    def _rest(self, key: tuple[str, bytes, bool], files: int) -> None:
        def wake() -> None:
            self._resting.remove(key)
            if key in self._jobs:
                self._queue(self._jobs[key])

        options = self._options
        rest_s = min(options.max_rest_s, files / options.rest_files)
        if rest_s > options.round_s and len(self._resting) < options.backlog:
            self._resting.add(key)
            self._env.call_later(rest_s, wake)

    def _done(self, job: Job, wrote: bool, witnesses: Sequence[str]) -> None:
        self._failures.pop(job, None)
        self._count += wrote
        watchers, job.watchers = job.watchers[: job.sent_watchers], job.watchers[job.sent_watchers :]
        del self._jobs[job.order[:3]]
        if job.again is not None:
            for row, ballot in job.sent:
                if job.noted[row] == ballot:
                    del job.noted[row]
            order = job.order._replace(lane=0, distrusted=job.order.distrusted if job.watchers else ())
            again = Job(order, job.partition, job.again, job.noted, True, watchers=job.watchers)
            again.first_change_us = job.first_change_us
            self._jobs[order[:3]] = again
            self.hold(again.round)
            self._queue(again)
        self.release(job.round)
        for watcher in watchers:
            watcher(wrote)
        self._ended(wrote, witnesses)

    def _failed(self, job: Job, cause: str, message: str) -> None:
        before = self._failures.get(job)
        own = cause not in GLOBAL_CAUSES or (
            before is not None and (before.own or before.done != self._count) and before.cause == cause
        )
        since_us = before.since_us if before else self._env.wall_us()
        self._failures[job] = Failure(cause, message, since_us, self._count, own)
        job.tries += 1
        job.failures += 1
        most_s = self._options.max_retry_s
        if own and job.failures >= 3:
            most_s *= 1 if cause in GLOBAL_CAUSES else 5
            watchers, job.watchers = job.watchers, []
            for watcher in watchers:
                watcher(None)
        delay_s = Backoff(self._options.retry_s, most_s).pause_s(job.failures - 1)
        if cause == "outrun":  # each try sends for minutes
            delay_s = self._options.max_retry_s * min(5 * job.failures, 15)
        timer = self._env.call_later(delay_s, partial(self._retry, job))
        if cause in GLOBAL_CAUSES:
            self._delayed[job] = timer
