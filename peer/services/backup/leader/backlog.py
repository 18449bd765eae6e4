"""The backup leader's queue of keys to copy, and their distribution to the workers on all peers
(`peer.services.backup.worker`).

A `Job` tracks an order until its key is copied, and keeps its round open until then (BACKUP-1).

A key has at most one job. If the key changes while its job is running, the job runs once more. A job is never dropped: after
a failure it waits, and then moves to the next peer that can run it. Most jobs come from the journals. The others come from a
comparison, which adds a `Watcher` to each job to learn its outcome.

Each copy adds files to the key's folder at the target. So a key that has many files there gets a cooldown after each copy,
which limits the growth if it is overwritten constantly. A job that waits for a cooldown keeps its round open like any other.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from atoll.base.backoff import Backoff
from atoll.errors import AtollError
from peer.replication import messages
from peer.replication.ballot import counter_of
from peer.replication.env import Cancellable
from peer.replication.quorum import ask
from peer.replication.record import Array
from peer.replication.replica import Replica
from peer.services.backup.instance import cause_of
from peer.services.backup.options import Options
from peer.services.backup.worker import (
    DONE,
    FAILED,
    GLOBAL_CAUSES,
    LARGER,
    RUNNING,
    Order,
    OrderDone,
    OrderFailed,
    OrderLarger,
    Subject,
)

POLL_S: Final = 5.0
MAX_UNANSWERED_POLLS: Final = 3
"""After this many, a peer's jobs move to other peers."""
MAX_NOTED_ROWS: Final = 1000
"""A key's metadata can span many database rows. An order names at most this many changed ones; the rest need another run."""
MAX_DISTRUSTED: Final = 32
"""How many earlier names `Job.distrust` keeps."""
PERSISTENT_AFTER_FAILURES: Final = 3
"""After this many failures, a key that is itself at fault is not expected to succeed soon."""
SLOW_RETRY_FACTOR: Final = 5
MAX_OUTRUN_RETRY_FACTOR: Final = 15
"""Both multiply the usual longest delay before a retry; the second for a key that is replaced faster than it is copied."""

Watcher = Callable[[bool | None], None]
"""Called once, with whether the job wrote anything, or with None if this particular key keeps failing."""


@dataclass(slots=True, eq=False)
class Job:
    order: Order
    partition: int | None
    round: int
    """The earliest round that waits for this job."""
    noted: dict[bytes, bytes] = field(default_factory=dict)
    """For each changed row of the key, the highest ballot that a journal has reported."""
    is_urgent: bool = False
    is_running: bool = False
    rerun_round: int | None = None
    """If the job must run once more: the earliest round that waits for that run."""
    peer_offset: int = 0
    """Rotates the choice among the peers that can run the job."""
    failures: int = 0
    was_refused: bool = False
    watchers: list[Watcher] = field(default_factory=list)
    sent_rows: Sequence[tuple[bytes, bytes]] = ()
    """The part of `noted` that was sent with the current run."""
    sent_watchers: int = 0
    """How many of the watchers were added before the current run began. The others wait for the next run."""
    first_change_us: int = 0
    """When the earliest uncopied change was made. It is 0 if some uncopied change has no known time."""

    def distrust(self, names: Sequence[str]) -> None:
        """Keep the worker from relying on these files at the target, which are damaged or may still be in transit."""
        earlier = [name for name in self.order.distrusted if name not in names][-MAX_DISTRUSTED:]
        self.order = self.order._replace(distrusted=(*earlier, *names))


@dataclass(slots=True)
class Failure:
    cause: str
    message: str
    since_us: int
    writes_seen: int = 0
    """How many jobs had written something when this failure last occurred."""
    is_key_specific: bool = True
    """Whether the key is at fault, rather than the whole target."""


class _PeerJobs:
    """The jobs that are assigned to one peer."""

    def __init__(self, lanes: int) -> None:
        self.queues: list[tuple[deque[Job], deque[Job]]] = [(deque(), deque()) for _ in range(lanes)]
        """For each lane, the urgent jobs and the others."""
        self.running: dict[int, Job] = {}
        """By ticket, the number that identifies one run of a job in messages."""
        self.task: asyncio.Task[None] | None = None
        self.pause_s = self.resume_s = 0.0
        """While the target fails for this peer: the length and the end of the current backoff."""

    def has_jobs(self) -> bool:
        return bool(self.running) or any(urgent or others for urgent, others in self.queues)


class Backlog:
    def __init__(
        self,
        replica: Replica,
        options: Options,
        backup_name: str,
        settings_digest: bytes,
        peers_for: Callable[[int | None], Sequence[str]],
        limit_and_claim: Callable[[], tuple[int, int]],
        on_done: Callable[[bool, Sequence[str]], None],
        batch_size: Callable[[int], int] = lambda _: 0,
        on_copied: Callable[[Job, OrderDone], None] = lambda *_: None,
        prepare_target: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """The callbacks are:

        - `peers_for(partition)` returns the peers that can copy keys of the partition, the best first. For None, any key.
        - `limit_and_claim()` returns the bytes per second that one peer may copy, and the claim. Each poll sends both.
        - `batch_size(lane)` returns how many extra jobs a peer gets in order to write them as a batch.
        - `on_copied(job, outcome)` and then `on_done(wrote, witness_files)` are called after each successful run.
        - `prepare_target()` precedes each poll. Until it has succeeded once, jobs fail with its error.
        """
        self._replica = replica
        self._env = replica.env
        self._options = options
        self._session = (backup_name, settings_digest, replica.env.rng.getrandbits(62))
        self._peers_for = peers_for
        self._limit_and_claim = limit_and_claim
        self._on_done = on_done
        self._batch_size = batch_size
        self._on_copied = on_copied
        self._prepare_target = prepare_target
        self._jobs: dict[Subject, Job] = {}
        """The oldest job comes first."""
        self._cooling_down: set[Subject] = set()
        self._peers: dict[str, _PeerJobs] = {}
        self._holds_by_round: Counter[int] = Counter()
        self._failures: dict[Job, Failure] = {}
        self._retry_timers: dict[Job, Cancellable] = {}
        """Only for jobs that wait after a failure of the whole target."""
        self._refused_timers: dict[Job, Cancellable] = {}
        """For jobs whose upload the target has refused. The wait ends when the key is added again."""
        self._last_ticket = self._latest_round = self._writes = 0
        self._is_closed = False

    def __len__(self) -> int:
        return len(self._jobs)

    def orders(self) -> list[Order]:
        return [job.order for job in self._jobs.values()]

    def busy_members(self) -> set[str]:
        return {member for member, peer in self._peers.items() if peer.task is not None}

    def first_open_round(self) -> int | None:
        return min(self._holds_by_round, default=None)

    def oldest_order(self) -> Order | None:
        return next((job.order for job in self._jobs.values()), None)

    def oldest_failure(self) -> tuple[Order, Failure] | None:
        """A failure of the whole target no longer counts once any key has been written."""
        failing = (
            (job.order, failure)
            for job, failure in self._failures.items()
            if failure.is_key_specific or failure.writes_seen == self._writes
        )
        return next(failing, None)

    def hold(self, round: int) -> None:
        """Keep a round open until the matching `release`."""
        self._holds_by_round[round] += 1

    def release(self, round: int) -> None:
        self._holds_by_round[round] -= 1
        if not self._holds_by_round[round]:
            del self._holds_by_round[round]

    def add(
        self,
        order: Order,
        partition: int | None,
        round: int,
        noted: Mapping[bytes, bytes] | None = None,
        watcher: Watcher | None = None,
    ) -> bool:
        """Have a key copied as it is now or later. Return False if the backlog is full.

        An order with `noted` rows comes from a journal, and is urgent. An order with a `watcher` is never refused."""
        job, self._latest_round = self._jobs.get(order.subject), max(self._latest_round, round)
        first_change_us = counter_of(min(noted.values())) if noted else 0  # a ballot's counter is a timestamp
        # A time in the future comes from a wrong clock, so the real time is unknown.
        first_change_us = first_change_us if first_change_us <= self._env.wall_us() else 0
        if job is None:
            if len(self._jobs) >= self._options.backlog and watcher is None:
                return False
            job = self._jobs[order.subject] = Job(
                order, partition, round, is_urgent=bool(noted), first_change_us=first_change_us
            )
            self.hold(round)
            self._enqueue(job)
        else:
            self._add_round(job, round)
            job.first_change_us = min(job.first_change_us, first_change_us)
            job.distrust(order.distrusted)
            if noted and not job.is_urgent:
                self._make_urgent(job)
        for row, ballot in (noted or {}).items():
            job.noted[row] = max(ballot, job.noted.get(row, b""))
        if watcher is not None:
            job.watchers.append(watcher)
        if job in self._refused_timers:
            self._refused_timers[job].cancel()
            self._retry(job)
        return True

    def _make_urgent(self, job: Job) -> None:
        """Let a key that a comparison has queued overtake the comparison's other keys."""
        job.is_urgent = True
        for peer in self._peers.values():
            urgent, others = peer.queues[job.order.lane]
            if job in others:
                others.remove(job)
                urgent.append(job)

    def _add_round(self, job: Job, round: int) -> None:
        if round < job.round:
            self.hold(round)
            self.release(job.round)
            job.round = round
        if job.is_running:  # it may have read the key already
            job.rerun_round = round if job.rerun_round is None else min(job.rerun_round, round)

    def retry_now(self) -> None:
        """End all backoffs that follow failures of the whole target."""
        for peer in self._peers.values():
            peer.resume_s = 0.0
        for job, timer in list(self._retry_timers.items()):
            timer.cancel()
            self._retry(job)

    def _retry(self, job: Job) -> None:
        self._retry_timers.pop(job, None)
        self._refused_timers.pop(job, None)
        self._enqueue(job)

    def close(self) -> None:
        """Stop polling. The peers then drop their jobs by themselves."""
        self._is_closed = True
        for peer in self._peers.values():
            if peer.task is not None:
                peer.task.cancel()

    # --- sending jobs

    def _enqueue(self, job: Job) -> None:
        """Assign the job to a peer, if possible to one that is not backing off."""
        if self._is_closed or job.order.subject in self._cooling_down:
            return
        capable = self._peers_for(job.partition)
        start, now_s = job.peer_offset % len(capable), self._env.now()
        candidates = (*capable[start:], *capable[:start])
        member = next(
            (id for id in candidates if id not in self._peers or self._peers[id].resume_s <= now_s),
            candidates[0],
        )
        peer = self._peers.get(member) or self._peers.setdefault(member, _PeerJobs(len(self._options.lanes)))
        urgent, others = peer.queues[job.order.lane]
        (urgent if job.is_urgent else others).append(job)
        if peer.task is None:
            peer.task = self._env.spawn(self._poll_peer(member, peer), "backup jobs")

    async def _poll_peer(self, member: str, peer: _PeerJobs) -> None:
        """Send a peer its jobs and poll for their outcomes, until none is left or the peer stops answering."""
        unanswered = 0
        try:
            while peer.has_jobs() and unanswered < MAX_UNANSWERED_POLLS:
                new_orders = self._start_jobs(peer)
                if not peer.running:  # the peer is backing off
                    # At least a millisecond: uvloop rounds less down to no wait, and this loop would spin.
                    await self._env.sleep(min(POLL_S, max(0.001, peer.resume_s - self._env.now())))
                    if member not in self._peers_for(None):
                        break  # it can no longer copy anything
                    continue
                tickets = tuple(peer.running)
                if failure := await self._try_preparing():
                    self._handle_outcomes(peer, tickets, [failure] * len(tickets))
                    continue
                message = messages.BackupSync(
                    self._replica.tag, *self._session, *self._limit_and_claim(), new_orders, tickets
                )
                try:
                    reply = await ask(self._env, self._replica.send, member, message, POLL_S)
                except AtollError:
                    unanswered += 1 if self._replica.may_be_alive(member) else MAX_UNANSWERED_POLLS
                    await self._env.sleep(self._options.retry_s / 2)
                    continue
                unanswered = 0
                self._handle_outcomes(peer, tickets, reply.items)
        except Exception as error:  # noqa: BLE001 - the jobs must be reassigned, as if the peer had stopped answering
            self._env.failed("the handing out of a backup's keys", error)
            await self._env.sleep(self._options.retry_s)
        finally:
            peer.task = None
        abandoned, peer.running = peer.running, {}
        for job in abandoned.values():
            job.peer_offset, job.is_running, job.rerun_round = job.peer_offset + 1, False, None
        self._reassign(peer, *abandoned.values())

    async def _try_preparing(self) -> OrderFailed | None:
        try:
            if self._prepare_target is not None:
                await self._prepare_target()
        except AtollError as error:
            return OrderFailed(cause_of(error), str(error))
        return None

    def _start_jobs(self, peer: _PeerJobs) -> list[Any]:
        """Move jobs from the peer's queues to `running`, and return them in their wire format."""
        if self._env.now() < peer.resume_s:
            return []
        new_orders: list[Any] = []
        rows = 0
        running_by_lane = Counter(job.order.lane for job in peer.running.values())
        for lane, (urgent, others) in enumerate(peer.queues):
            # One job is enough to probe a failing target.
            limit = 1 if peer.pause_s else self._max_running(lane)
            while running_by_lane[lane] < limit and rows < MAX_NOTED_ROWS and (urgent or others):
                # Every eighth job is a non-urgent one, so that a stream of changes cannot starve a full comparison.
                job = (urgent if urgent and (self._last_ticket % 8 or not others) else others).popleft()
                self._last_ticket += 1
                running_by_lane[lane] += 1
                peer.running[self._last_ticket] = job
                job.is_running, job.sent_watchers = True, len(job.watchers)
                ballots = self._ballots_to_send(job)
                rows += len(ballots)
                new_orders.append((self._last_ticket, *job.order, ballots))
        return new_orders

    def _max_running(self, lane: int) -> int:
        _, concurrency = self._options.lanes[lane]
        if lane == 0:
            # The smallest keys are copied quickly, so the peer gets a supply until the next poll.
            concurrency *= 2
        return concurrency + self._batch_size(lane)

    def _ballots_to_send(self, job: Job) -> Sequence[tuple[bytes, bytes]]:
        """Return (row, ballot) for the changed rows, which the worker must read at that ballot or a later one.

        A plain read could miss the change, because a journal may report a value before consensus has chosen it."""
        job.sent_rows = list(job.noted.items())[:MAX_NOTED_ROWS]
        if len(job.sent_rows) < len(job.noted):
            job.rerun_round = job.round
        return job.sent_rows

    # --- outcomes

    def _handle_outcomes(self, peer: _PeerJobs, tickets: Sequence[int], outcomes: Sequence[Array]) -> None:
        any_succeeded = target_failed = False
        for ticket, outcome in zip(tickets, outcomes, strict=True):
            status = outcome[0]
            if status == RUNNING:
                continue
            job = peer.running.pop(ticket)
            job.is_running = False
            if status == DONE:
                any_succeeded = True
                done = OrderDone.of(outcome)
                if not done.settled and job.rerun_round is None:  # the key kept changing during the copy
                    job.rerun_round = self._latest_round + 1
                if done.wrote and done.listed is not None:
                    self._start_cooldown(job.order.subject, file_count=done.listed)
                self._on_copied(job, done)
                self._finish(job, done.wrote, done.witnesses or ())
                continue
            was_added_again = job.rerun_round is not None
            job.rerun_round = None  # the job runs again in any case
            if status == FAILED:
                failure = OrderFailed.of(outcome)
                target_failed |= failure.cause in GLOBAL_CAUSES
                job.distrust([] if failure.in_doubt is None else [failure.in_doubt])
                self._record_failure(job, failure.cause, failure.text, was_added_again=was_added_again)
                continue
            if status == LARGER:  # the key is too large for its lane
                job.order = job.order._replace(lane=min(OrderLarger.of(outcome).lane, len(peer.queues) - 1))
            self._enqueue(job)
        if any_succeeded:
            peer.pause_s = peer.resume_s = 0.0
        elif target_failed:
            peer.pause_s = Backoff(self._options.retry_s, self._options.max_retry_s).after(peer.pause_s)
            peer.resume_s = self._env.now() + peer.pause_s
            self._reassign(peer)

    def _reassign(self, peer: _PeerJobs, *abandoned: Job) -> None:
        """Choose a peer again for the abandoned jobs, and for all that are queued for this peer."""
        waiting = [job for lane in peer.queues for queue in lane for job in queue]
        peer.queues = [(deque(), deque()) for _ in peer.queues]
        for job in (*abandoned, *waiting):
            self._enqueue(job)

    def _start_cooldown(self, key: Subject, file_count: int) -> None:
        def end_cooldown() -> None:
            self._cooling_down.remove(key)
            if key in self._jobs:
                self._enqueue(self._jobs[key])

        options = self._options
        cooldown_s = min(options.max_rest_s, file_count / options.rest_files)  # 1 s per `rest_files` files
        if cooldown_s > options.round_s and len(self._cooling_down) < options.backlog:
            self._cooling_down.add(key)
            self._env.call_later(cooldown_s, end_cooldown)

    def _finish(self, job: Job, wrote: bool, witnesses: Sequence[str]) -> None:
        """Remove a job that has succeeded. If it must run again, a new job inherits what this run did not cover."""
        self._failures.pop(job, None)
        self._writes += wrote
        watchers, job.watchers = job.watchers[: job.sent_watchers], job.watchers[job.sent_watchers :]
        del self._jobs[job.order.subject]
        if job.rerun_round is not None:
            for row, ballot in job.sent_rows:
                if job.noted[row] == ballot:
                    del job.noted[row]
            # This run has replaced the distrusted files. But if a watcher came during the run, so may more such files.
            distrusted = job.order.distrusted if job.watchers else ()
            order = job.order._replace(lane=0, distrusted=distrusted)  # the key's new size is unknown
            rerun = Job(
                order, job.partition, job.rerun_round, job.noted, is_urgent=True, watchers=job.watchers
            )
            rerun.first_change_us = job.first_change_us
            self._jobs[order.subject] = rerun
            self.hold(rerun.round)
            self._enqueue(rerun)
        self.release(job.round)
        for watcher in watchers:
            watcher(wrote)
        self._on_done(wrote, witnesses)

    def _record_failure(self, job: Job, cause: str, message: str, *, was_added_again: bool) -> None:
        """Record the failure, and schedule a retry. GLOBAL_CAUSES are those that normally concern the whole target."""
        previous = self._failures.get(job)
        # Even a cause that points at the target is blamed on the key if it repeats while other keys are being written.
        is_key_specific = cause not in GLOBAL_CAUSES or (
            previous is not None
            and (previous.is_key_specific or previous.writes_seen != self._writes)
            and previous.cause == cause
        )
        since_us = previous.since_us if previous else self._env.wall_us()
        self._failures[job] = Failure(cause, message, since_us, self._writes, is_key_specific)
        job.peer_offset += 1
        job.failures += 1
        max_delay_s = self._options.max_retry_s
        is_refused_again = cause == "refused" and job.was_refused
        job.was_refused |= cause == "refused"
        if is_refused_again or (is_key_specific and job.failures >= PERSISTENT_AFTER_FAILURES):
            if cause not in GLOBAL_CAUSES:
                max_delay_s *= SLOW_RETRY_FACTOR
            # The job stays, but its watchers stop waiting for it.
            watchers, job.watchers = job.watchers, []
            for watcher in watchers:
                watcher(None)
        if is_refused_again and not was_added_again:
            # Each try sends gigabytes in vain. So wait until a change of the key, a check or the daily comparison adds
            # the key again. The timer is for an order by folder, which those may not repeat.
            delay_s = 2 * self._options.compare_s
            self._refused_timers[job] = self._env.call_later(delay_s, partial(self._retry, job))
            return
        delay_s = Backoff(self._options.retry_s, max_delay_s).pause_s(job.failures - 1)
        if cause == "outrun":
            # The object is replaced faster than it is copied, and each try uploads for minutes.
            delay_s = self._options.max_retry_s * min(
                SLOW_RETRY_FACTOR * job.failures, MAX_OUTRUN_RETRY_FACTOR
            )
        timer = self._env.call_later(delay_s, partial(self._retry, job))
        if cause in GLOBAL_CAUSES:
            self._retry_timers[job] = timer
        elif cause == "refused":  # status says that a check tries again
            self._refused_timers[job] = timer
