"""Anti-entropy: restores every missing copy. Each owner regularly compares its partitions with the other owners, and
fetches what it lacks.

This guarantees that the owners converge after a fault. Hints and read repair only make it happen sooner.

A pass compares all partitions that this peer shares with the other owners. One begins when the peer starts, and then
every PASS_EVERY_S. A member whose last pass has not ended is left out. A member that comes back, or with which this
peer had lost contact, is compared first. When a member dies or returns, the others are compared at once (`recheck`).

A regular pass first asks each member for a *mark* of each dataset (registers, chunks, fragments): one digest over all
partitions that the two share. Only datasets whose marks differ are compared partition by partition.

After a change of the ring, the chunks of partitions that this peer gained come first. They are fetched from the other
owners and from former ones. Registers of such partitions are left out while their owners change. `merging` takes them
over, and explains why a copy would not be safe.

With an erasure code, the holders of a partition's seats compare their fragments in the same way (`fragmentsync`). For a
gained seat only the current holders are asked, because a former holder sends its fragments by itself (`coder`).
"""

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, product

from atoll.base.backoff import Backoff
from atoll.errors import AtollError
from peer.base.jobs.workers import Worker
from peer.base.pace import Pace
from peer.replication.copying.reconcile import Copies, Occasion, Pulled
from peer.replication.env import Env
from peer.replication.healing.countdown import Countdown
from peer.replication.healing.fragmentsync import fellow_holders, seat_in
from peer.replication.messages import CHUNKS, FRAGMENTS, REGISTERS
from peer.replication.tally import Tally
from ring.changes import differing
from ring.epoch import Epoch

BATCH = 128  # partitions compared in one step
GAINED_BATCH = 16
"""Partitions in one step after this peer has gained them. Everything in them may have to be fetched, and a step must be
short (WORK-1)."""
STEP_S = 3.0
"""A step that has written chunks takes on further tasks for this long, so that small partitions share a flush."""
MAX_SOON = 1000  # waiting requests of `compare_soon`
MAX_REPORTED = 64  # chunks that one such request remembers
PASS_EVERY_S = 60.0
SUSPENSION_CHECK_S = 1.0  # how often to check whether this process was suspended
SUSPENDED_S = 4.0
"""If this process was suspended for longer than this, it has missed writes: coordinators stop waiting for an owner
after this time."""
RECHECK_S = 10.0
"""How long a `recheck` may take before status reports it. It usually takes one message for each member."""
RETRY = Backoff(0.5, 30.0)  # after a failed comparison
REBUILD_AGAIN_S = 5.0  # until fragments of a gained seat, or chunks of an open upload, are tried again


@dataclass(slots=True)
class _Task:
    """Compare some partitions with a member, and fetch what this peer lacks."""

    member: str
    dataset: int
    partitions: list[int]
    since_s: float
    former: bool = False  # the member does not own these partitions any more
    gained: bool = False  # this peer became an owner, or a holder, in the last change of the ring
    not_before_s: float = 0.0

    @property
    def purpose(self) -> tuple[str, int, bool, bool]:
        return self.member, self.dataset, self.former, self.gained


@dataclass(slots=True)
class _Request:
    """A request of `compare_soon`. `reported` are the chunks that reads found missing or damaged."""

    since_s: float
    reported: set[bytes]


_Shared = dict[tuple[str, int], list[int]]
"""(member, dataset) -> the partitions to compare."""


def _interleave(*queues: Sequence[_Task]) -> list[_Task]:
    """Merge the queues so that all advance at the same pace, as `Countdown` needs."""
    tasks = [(index / len(queue), task) for queue in queues for index, task in enumerate(queue)]
    return [task for _, task in sorted(tasks, key=lambda pair: pair[0])]


class AntiEntropy(Worker):
    """One peer's comparisons with the other owners.

    `alive(member)` says whether the member may be alive; dead ones are asked only for `compare_soon`.
    `former(partition)` returns the members that owned the partition before and do not own it now.
    """

    name = "anti-entropy"
    queue_is_pass = True
    uses_bandwidth = True
    every_s = 1.0

    def __init__(
        self, env: Env, me: str, copies: Copies, epoch: Callable[[], Epoch | None], alive: Callable[[str], bool],
        former: Callable[[int], Sequence[str]],
    ) -> None:  # fmt: skip
        super().__init__(env)
        self._me = me
        self._copies = copies
        self._epoch = epoch
        self._alive = alive
        self._former = former
        self._seen: Epoch | None = None  # the epoch for which `_plan_fetches` last ran
        self._shared: tuple[Epoch | None, _Shared] = None, {}
        self._gains: tuple[Epoch | None, bool] = None, False  # the cached result of `_may_gain`
        self._incoming: dict[tuple[int, int], Sequence[str]] = {}
        """Gained (dataset, partition) -> the members that had it before, until one was compared. Only for reports."""
        self._tasks: deque[_Task] = deque()
        self._running: list[_Task] = []  # begun, but what they fetched is not durable yet
        self._repeat_with: set[str] = set()  # members that need another pass after the current one (WORK-6)
        self._marks_due: list[str] = []  # members of this pass whose marks are not compared yet
        self._to_recheck: dict[str, float] = {}
        """Members that were last compared before `_recheck_s` -> since when they are due."""
        self._recheck_s = float("-inf")
        self._marks: dict[tuple[str, int], tuple[int, bytes]] = {}  # (`Digests.changes`, mark)
        self._soon: dict[tuple[str, int, int], _Request] = {}  # by (member, dataset, partition)
        self._began_s = self._awake_s = float("-inf")
        self._valid_from_s = float("inf")
        """When the epoch last changed, or a chunk could not be fetched. `has_all_of` ignores earlier comparisons."""
        self._retry_at_s: dict[str, float] = {}
        self._failures: dict[str, int] = {}  # in a row
        self._compared: dict[str, float] = {}  # member -> when the last complete comparison with it began
        self._unsure: dict[str, float] = {}
        """Members not yet fully compared since they or this peer were away -> when that was noticed."""
        self._countdown = Countdown()
        self._counted_in: Epoch | None = None
        self._was_behind = False
        self.is_new = False
        """Whether this peer is `behind` only because it has just joined, and has not been away since."""
        self.caught_up = 0
        """How many tasks it has finished after an absence or a change of the ring. Regular passes do not count."""
        self.fetched = Tally(env)
        """The rows and chunks that comparisons have restored. Those of a change of the ring were not missing."""
        self.read_repairs = Tally(env)
        """The chunks that reads reported to `compare_soon`, and that were fetched."""
        self.detail = {"compared": 0, "differed": 0, "settled": 0, "passes": 0, "fetching": 0}

    # --- events

    def returned(self, member: str) -> None:
        """Handle a member that is reachable again or has restarted: end its back-off, and queue a full comparison with it,
        ahead of everything except gained partitions and requests of `compare_soon`."""
        if member == self._me:
            return
        self._retry_at_s.pop(member, None)
        self._failures.pop(member, None)
        self._tasks = deque(t for t in self._tasks if t.member != member or t.former or t.gained)
        tasks = self._tasks_with(member)
        self._tasks.extendleft(reversed(tasks))
        if tasks:
            self._unsure.setdefault(member, self.env.now())
        else:
            self._note_compared(member, self.env.now())
        self.wake()

    def recheck(self, members: Collection[str]) -> None:
        """Compare with these members now, because another one may have lost the hints in its memory (HINT-3)."""
        now = self._recheck_s = self.env.now()
        self._to_recheck = {m: self._to_recheck.get(m, now) for m in members if m != self._me}
        self.wake()

    @property
    def late_recheck_s(self) -> float | None:
        """When the last `recheck` was requested, if a member has been due for more than RECHECK_S."""
        is_late = any(self.env.now() > since_s + RECHECK_S for since_s in self._to_recheck.values())
        return self._recheck_s if is_late else None

    def _check_suspension(self) -> None:
        """Check regularly whether this process was suspended. If so, compare with all members: it has missed writes,
        although it saw no member go away."""
        self.env.call_later(self.env.until_tick_s(SUSPENSION_CHECK_S), self._check_suspension)
        now, epoch = self.env.now(), self._epoch()
        if now - self._awake_s > SUSPENSION_CHECK_S + SUSPENDED_S and epoch is not None:
            self.is_new = False
            for member in epoch.members:
                self.returned(member.id)
        self._awake_s = now

    def compare_soon(self, member: str, dataset: int, partition: int, chunk: bytes) -> None:
        """Compare this partition with `member` before all queued tasks, because a read found `chunk` missing in it. If
        too many are waiting, the next pass finds the difference instead."""
        if len(self._soon) < MAX_SOON and member != self._me:
            request = self._soon.setdefault((member, dataset, partition), _Request(self.env.now(), set()))
            if len(request.reported) < MAX_REPORTED:
                request.reported.add(chunk)
            self.wake()

    def pulled(self, dataset: int, member: str, partition: int) -> None:
        """Record that a partition was compared with a member (`Copies.on_pulled`)."""
        self._countdown.pulled(dataset, partition)
        # Only a previous owner counts: two new owners agree while both are empty.
        if member in self._incoming.get((dataset, partition), ()):
            del self._incoming[dataset, partition]
        self.note_progress()

    def try_again(self) -> None:
        """End all back-offs, because comparisons that failed may succeed now. Does not wake the worker."""
        self._failures.clear()
        self._retry_at_s.clear()

    @property
    def behind(self) -> bool:
        """Whether this peer may lack writes from a time when it was away, because it has not compared with most other
        members since. A peer that stayed in contact with a majority is not behind, however many members come back.
        Before its first pass, a peer is behind if it owns a partition or has a seat, and is not the only member."""
        epoch = self._epoch()
        others = {member.id for member in epoch.members} - {self._me} if epoch is not None else set()
        if not self.detail["passes"]:
            return bool(others) and epoch is not None and self._stores_data(epoch)
        unsure = others & self._unsure.keys()
        return 2 * len(unsure) > len(others) or (
            epoch is not None and self._may_lack_fragments(epoch, unsure)
        )

    def _stores_data(self, epoch: Epoch) -> bool:
        return bool(epoch.table.partitions_of(self._me) or (epoch.seats and epoch.seats.seats_of(self._me)))

    def _may_lack_fragments(self, epoch: Epoch, unsure: set[str]) -> bool:
        """Whether k other holders of a partition are `unsure`: they may be the only ones that know of a chunk."""
        seats = epoch.seats
        if seats is None or len(unsure) < seats.code.k:
            return False
        shared = Counter(chain.from_iterable(self._shared_with(member, FRAGMENTS) for member in unsure))
        return max(shared.values(), default=0) >= seats.code.k

    @property
    def compared_s(self) -> float | None:
        """Seconds since the last complete comparison with a member began; the maximum over all other living members.
        None if one of them has not been compared yet; about 0 if there are none."""
        epoch = self._epoch()
        if epoch is None:
            return None
        others = [m.id for m in epoch.members if m.id != self._me and self._alive(m.id)]
        began = [self._compared.get(member) for member in others]
        known = [at_s for at_s in began if at_s is not None]
        return self.env.now() - min(known, default=self.env.now()) if len(known) == len(others) else None

    def has_all_of(self, member: str) -> bool:
        """Whether a complete comparison with the member, in the current epoch, has left nothing to fetch."""
        return self._epoch() is self._seen and self._compared.get(member, float("-inf")) >= self._valid_from_s

    # --- Worker

    def queue(self) -> int:
        """How many comparisons are waiting, each of one dataset in one partition with one member."""
        return sum(len(task.partitions) for task in self._tasks) + len(self._soon)

    def queue_s(self) -> float | None:
        """Seconds until this peer has the chunks that it lacks. 0 if it only waits for dead former owners to be removed."""
        epoch = self._epoch()
        if epoch is None or (epoch.kind == "joint" and epoch.seats is not None):
            return None  # the seats have not moved yet, so the work is unknown (SEAT-3)
        if self._countdown.partitions:
            left_s = self._countdown.left_s(self.env.now(), paused=self.paused)
            limited_s = self._comparisons_left() / self.per_second if self.per_second else 0.0
            return None if left_s is None else max(left_s, limited_s)
        if moves := [task for task in self._left() if task.former or task.gained]:
            return None if any(task.gained or self._alive(task.member) for task in moves) else 0.0
        return super().queue_s()

    def queue_part(self) -> float:
        """While this peer catches up, progress is measured in fetched partitions (see `Countdown`)."""
        by_queue, countdown = super().queue_part(), self._countdown
        if countdown.total and (countdown.partitions or self._comparisons_left()):
            return 1 - len(countdown.partitions) / countdown.total
        return by_queue

    def forget_pace(self) -> None:
        super().forget_pace()
        self._countdown.forget_pace()

    def _update_countdown(self, epoch: Epoch) -> None:
        """Reset the countdown in a new epoch, or when this peer has fallen behind. It follows one group of tasks only:
        fragments if there are any, as they have most of the bytes; and of gained, missed and former, the first with any."""
        behind = self.behind
        self.is_new = self._me in epoch.joining or (self.is_new and behind)
        if epoch is not self._counted_in or (behind and not self._was_behind):
            gained = [task for task in self._tasks if task.gained]
            missed = [task for task in self._tasks if behind and not task.former]
            former = [task for task in self._tasks if task.former and self._alive(task.member)]
            for dataset, tasks in product((FRAGMENTS, CHUNKS), (gained, missed, former)):
                if partitions := {p for task in tasks if task.dataset == dataset for p in task.partitions}:
                    break
            self._countdown.count(epoch, dataset, partitions)
            self.pace = Pace()
        self._counted_in, self._was_behind = epoch, behind

    def oldest_s(self) -> float | None:
        since = [waiting.since_s for queue in (self._tasks, self._soon.values()) for waiting in queue]
        return self.env.now() - min(since) if since else None

    def due_s(self) -> float:
        """Now if tasks are queued, else the time of the next pass. Requests of `compare_soon` do not count."""
        return self.env.now() if self._tasks or self._marks_due else self._began_s + PASS_EVERY_S

    async def step(self) -> bool:
        """Compare some partitions with one member, and fetch what this peer lacks. False if no member can be asked now."""
        epoch = self._epoch()
        if epoch is None:
            return False
        now = self.env.now()
        if self._awake_s == float("-inf"):
            self._awake_s = now
            self._check_suspension()
        if epoch is not self._seen:
            self._plan_fetches(epoch)
        if self._soon:
            await self._pull_soon()
            return True
        if self._requested or now - self._began_s >= PASS_EVERY_S:
            self._begin_pass(epoch)
        if self._to_recheck and not self._marks_due:
            self._to_recheck = {m: since_s for m, since_s in self._to_recheck.items() if epoch.member(m)}
            # `_compare_marks` cannot count a member as compared while it has tasks as a current owner.
            unfinished = {task.member for task in self._tasks if not task.former}
            self._marks_due = sorted(self._to_recheck.keys() - unfinished)
        if self._marks_due:
            await self._compare_marks(self._marks_due.pop(), epoch)
            return True
        self._update_countdown(epoch)
        task = self._next(now)
        if task is None:
            return False
        try:
            await self._compare(task, epoch)
        finally:
            self._running.clear()
            self.detail["fetching"] = self.fetching
        return True

    async def _compare_marks(self, member: str, epoch: Epoch) -> None:
        """Compare marks with a member, and queue tasks for the datasets that may differ; for all if the request fails."""
        began_s, theirs = self.env.now(), []
        with suppress(AtollError):  # the tasks will report the error
            theirs = await self._copies.marks(member, self._me)
        if self._epoch() is not epoch or member in self._still_in_pass():
            return  # a full comparison is due anyway
        marks = zip(self._copies.numbers, self.marks(member), theirs, strict=False)
        agreed = {dataset for dataset, mine, other in marks if mine is not None and mine == other}
        self._count(Pulled(sum(len(self._shared_with(member, dataset)) for dataset in agreed)))
        if tasks := [task for task in self._tasks_with(member) if task.dataset not in agreed]:
            self._tasks.extend(replace(task, since_s=began_s) for task in tasks)
        elif not any(task.member == member and not task.former for task in self._tasks):
            self.last_error = ""
            self._note_compared(member, began_s)

    def marks(self, member: str) -> list[bytes | None]:
        """For each dataset, a digest of the partitions that this peer shares with a member; None if one is not built."""
        return [self._mark(member, dataset) for dataset in self._copies.numbers]

    def _mark(self, member: str, dataset: int) -> bytes | None:
        digests, partitions = self._copies.dataset(dataset).digests, self._shared_with(member, dataset)
        changes, mark = self._marks.get((member, dataset), (-1, b""))
        if changes == digests.changes:
            return mark
        if (new := digests.mark(partitions)) is not None and partitions:
            self._marks[member, dataset] = digests.changes, new
        return new

    async def _compare(self, first: _Task, epoch: Epoch) -> None:
        """Run a task, and those that share its flush. After an error, the unfinished ones are postponed."""
        pulls: list[Pulled] = []
        failure: AtollError | None = None
        try:
            await self._pull_tasks(first, epoch, pulls)
        except AtollError as error:
            failure = error
        try:
            for pulled in pulls:
                await pulled.unconfirmed.confirm()  # a task is done only once it is durable (COPY-5)
                self._finish(self._running.pop(0), pulled, epoch)
        except AtollError as error:
            failure = error
        if failure is not None:
            self.last_error = str(failure)
            failed = self._failures.get(first.member, 0)
            self._failures[first.member] = failed + 1
            for task in self._running:
                self._postpone(task, epoch, RETRY.pause_s(failed))

    async def _pull_tasks(self, first: _Task, epoch: Epoch, pulls: list[Pulled]) -> None:
        """Run tasks until it is time to flush. They are added to `_running`, and their results to `pulls`."""
        end_s = self.env.now() + (0.0 if self.per_second else STEP_S)
        task: _Task | None = first
        while task is not None:
            self._running.append(task)
            pull = partial(self._copies.pull_unconfirmed, task.dataset, task.member, task.partitions)
            pulls.append(await pull(lambda: self.paused, self._occasion(task)))
            has_time = self.env.now() < end_s and self._epoch() is epoch and not self.paused
            task = self._next_like(first) if has_time and any(p.unconfirmed for p in pulls) else None

    def _occasion(self, task: _Task) -> Occasion:
        if task.former or task.gained:
            return "ring change"
        return "absence" if task.member in self._unsure else "regular"

    def _next_like(self, first: _Task) -> _Task | None:
        """Pop the next task with the same `purpose`. One with another member would fetch the unflushed chunks again."""
        for index, task in enumerate(self._tasks):
            if task.purpose == first.purpose and self.env.now() >= task.not_before_s:
                del self._tasks[index]
                return task
        return None

    def _finish(self, task: _Task, pulled: Pulled, epoch: Epoch) -> None:
        """Record a task's result. Postpone it if chunks that are needed after a change of the ring are still missing."""
        self.last_error = ""
        self._failures.pop(task.member, None)
        self._count(pulled)
        if self._occasion(task) != "ring change":
            rows = pulled.rows + pulled.settled - pulled.damaged
            self.fetched.add(rows if task.dataset == REGISTERS else pulled.chunks)
        self.caught_up += not pulled.missing and self._occasion(task) != "regular"
        # Former owners must stay in the ring until everything is fetched.
        if pulled.awaited or (task.dataset == FRAGMENTS and task.gained and pulled.missing):
            # The member is not to blame, and its other tasks must not starve.
            self._postpone(replace(task, not_before_s=self.env.now() + REBUILD_AGAIN_S), epoch, 0.0)
        elif (task.former or task.gained) and pulled.missing:
            self._postpone(task, epoch, RETRY.first_s)
        if not task.former and not any(t.member == task.member and not t.former for t in self._left()):
            self._note_compared(task.member, task.since_s)
            if task.member in self._repeat_with:
                self._repeat_with.remove(task.member)
                self._tasks.extend(self._tasks_with(task.member))

    def _postpone(self, task: _Task, epoch: Epoch, after_s: float) -> None:
        if self._epoch() is epoch:
            self._tasks.append(task)
        self._retry_at_s[task.member] = self.env.now() + after_s

    def _note_compared(self, member: str, began_s: float) -> None:
        self._unsure.pop(member, None)
        self._compared[member] = began_s
        if began_s >= self._recheck_s:
            self._to_recheck.pop(member, None)

    def _plan_fetches(self, epoch: Epoch) -> None:
        """Replace all tasks by those for the chunks that this peer needs in a new epoch, and make a pass due."""
        before = self._seen
        self._seen = epoch
        self.try_again()  # calls fail while two peers are in different epochs
        todo = {(t.member, p) for t in self._tasks if t.gained and t.dataset == CHUNKS for p in t.partitions}
        unfilled = {p for t in self._left() if t.gained and t.dataset == FRAGMENTS for p in t.partitions}
        self._tasks.clear()
        members = {member.id for member in epoch.everybody}
        self._unsure = {member: since_s for member, since_s in self._unsure.items() if member in members}
        self._began_s = float("-inf")
        now = self._valid_from_s = self.env.now()
        gained: dict[str, list[int]] = {}
        former: dict[str, list[int]] = {}
        for partition in range(1 << epoch.partition_power):
            owners = epoch.table.owners(partition)
            if self._me not in owners:
                continue
            for member in self._former(partition):
                former.setdefault(member, []).append(partition)
            old = self._owners_before(epoch, before, partition)
            for member in owners:
                if member != self._me and (self._me not in old or (member, partition) in todo):
                    gained.setdefault(member, []).append(partition)
        seated = fellow_holders(epoch, self._me, sorted(unfilled.union(self._gained_seats(epoch, before))))
        copies = self._chunk_tasks(gained, _Task("", CHUNKS, [], now, gained=True))
        fragments = self._chunk_tasks(seated, _Task("", FRAGMENTS, [], now, gained=True))
        self._tasks.extend(_interleave(copies, fragments))
        self._tasks.extend(self._chunk_tasks(former, _Task("", CHUNKS, [], now, former=True)))
        self._note_incoming(epoch, before)
        self.detail["fetching"] = self.fetching

    def _note_incoming(self, epoch: Epoch, before: Epoch | None) -> None:
        """Record which planned partitions were gained, now or in earlier changes. The others are only compared."""
        earlier, self._incoming = self._incoming, {}
        for dataset, p in {(task.dataset, p) for task in self._tasks for p in task.partitions}:
            if before is None and epoch.previous is None:  # after a restart, any partition may be new
                sources = self._former(p)
            elif dataset == FRAGMENTS and before is not None:
                sources = [m for m in epoch.holders(p) if seat_in(before, m, p) == seat_in(epoch, m, p)]
            else:
                sources = self._owners_before(epoch, before, p)
            if self._me not in (sources := earlier.get((dataset, p), sources)):
                self._incoming[dataset, p] = sources

    def _unfetched(self) -> set[int]:
        """The gained partitions that are still to be fetched. If there are none, but comparisons for the change of the
        ring remain, return one of those partitions, so that status does not report the change as done."""
        left = {p for task in self._left() if task.former or task.gained for p in task.partitions}
        return left & {p for _, p in self._incoming} or ({max(left)} if left else set())

    def _chunk_tasks(self, wanted: dict[str, list[int]], template: _Task) -> list[_Task]:
        """Split each member's partitions into tasks like `template`. They alternate between members, to spread the load."""
        tasks: list[tuple[int, _Task]] = []
        for member in sorted(wanted) if template.dataset in self._copies.numbers else ():
            todo = wanted[member]
            for i in range(0, len(todo), GAINED_BATCH):
                tasks.append((i, replace(template, member=member, partitions=todo[i : i + GAINED_BATCH])))
        return [task for _, task in sorted(tasks, key=lambda pair: pair[0])]

    def _gained_seats(self, epoch: Epoch, before: Epoch | None) -> list[int]:
        """The partitions in which this peer has a new seat since `before`. Empty if no fragments can exist yet."""
        if epoch.seats is None or before is None or not (before.has_fragments or epoch.unsettled):
            return []
        seats = ((p, seat_in(epoch, self._me, p)) for p in range(1 << epoch.partition_power))
        return [p for p, seat in seats if seat is not None and seat != seat_in(before, self._me, p)]

    @staticmethod
    def _old_owners(epoch: Epoch, partition: int) -> Sequence[str]:
        return () if epoch.previous is None else epoch.previous.owners(partition)

    def _owners_before(self, epoch: Epoch, before: Epoch | None, partition: int) -> Sequence[str]:
        """The owners of a partition before `epoch`; the current ones if those are unknown."""
        return self._old_owners(epoch, partition) or (before or epoch).table.owners(partition)

    def to_fetch(self, gone: Collection[str]) -> int:
        """How many comparisons of chunks with former owners are left, each of one partition; 1 while that is unknown.
        At 0 this peer needs nothing more from former owners.

        `gone` are dead members, whose comparisons do not count. If there are any, other owners must supply what they
        held, so comparisons of newly gained partitions count, too. The number is then unknown until everything was
        compared once with all living members, because a restarted peer no longer knows which partitions it has gained.
        Comparisons of gained seats always count.
        """
        epoch = self._epoch()
        if epoch is not self._seen or (gone and self.compared_s is None):
            return 1
        tasks = (
            task
            for task in self._left()
            if task.former or (task.gained and (gone or task.dataset == FRAGMENTS))
        )
        return sum(len(task.partitions) for task in tasks if task.member not in gone)

    @property
    def fetching(self) -> int:
        """An estimate of how many partitions' chunks this peer still has to fetch after a change of the ring. It is 0
        only when all comparisons for that change are done."""
        estimate = len(self._unfetched())
        epoch = self._epoch()
        if estimate or epoch is None or epoch is self._seen:
            return estimate
        if self._gains[0] is not epoch:  # cached, because every status report asks until the next step
            self._gains = epoch, self._may_gain(epoch)
        return int(self._gains[1])

    def _may_gain(self, epoch: Epoch) -> bool:
        """Whether `_plan_fetches` may find chunks to fetch in this epoch, for which it has not run yet."""
        if len(epoch.everybody) == 1:
            return False
        if self._gained_seats(epoch, self._seen):
            return True
        mine = (p for p in range(1 << epoch.partition_power) if self._me in epoch.table.owners(p))
        return any(self._former(p) or self._me not in self._owners_before(epoch, self._seen, p) for p in mine)

    @property
    def pending(self) -> set[int]:
        """For reports: the partitions that this peer has yet to fetch or compare after a change of the ring."""
        left = self._unfetched()
        epoch, seen = self._epoch(), self._seen
        if epoch is not None and seen is not None and epoch is not seen:  # it has no tasks yet
            left.update(p for p in differing(seen.table, epoch.table) if self._me in epoch.table.owners(p))
            left.update(self._gained_seats(epoch, seen))
        return left

    def _comparisons_left(self) -> int:
        return sum(len(task.partitions) for task in self._left() if task.former or task.gained)

    def _left(self) -> Iterator[_Task]:
        yield from self._tasks
        yield from self._running

    async def _pull_soon(self) -> None:
        member, dataset, partition = next(iter(self._soon))
        request = self._soon.pop((member, dataset, partition))
        try:
            pulled = await self._copies.pull(dataset, member, [partition])
        except AtollError as error:
            self.last_error = str(error)
        else:
            self._count(pulled)
            if (dataset, partition) not in self._incoming:  # else the chunks were only still to be moved
                repaired = min(pulled.chunks, len(request.reported))
                self.read_repairs.add(repaired)
                self.fetched.add(pulled.chunks - repaired)  # the pull covers the whole partition

    def _begin_pass(self, epoch: Epoch) -> None:
        """Begin a pass with all members whose last pass has ended. So a dead member does not delay the others."""
        is_regular = self._began_s > float("-inf")  # not the first in this epoch
        self._began_s = self.env.now()
        first = self.detail["passes"] == 0
        self.detail["passes"] += 1
        waiting = self._still_in_pass()
        is_requested = self._take_request()
        self._repeat_with = waiting if is_requested else self._repeat_with & waiting
        is_regular = is_regular and not is_requested
        self._marks_due = []
        for member in epoch.members:
            if member.id == self._me or member.id in waiting:
                continue
            if not any(self._shared_with(member.id, dataset) for dataset in self._copies.numbers):
                self._note_compared(member.id, self._began_s)
            elif is_regular and self._alive(member.id):
                self._marks_due.append(member.id)
            else:
                self._tasks.extend(self._tasks_with(member.id))
                if first:
                    self._unsure.setdefault(member.id, self._began_s)

    def _still_in_pass(self) -> set[str]:
        return {task.member for task in self._tasks if not (task.former or task.gained)}

    def _tasks_with(self, member: str) -> list[_Task]:
        now = self.env.now()
        tasks = {}
        for dataset in self._copies.numbers:
            shared = self._shared_with(member, dataset)
            tasks[dataset] = [
                _Task(member, dataset, shared[i : i + BATCH], now) for i in range(0, len(shared), BATCH)
            ]
        registers = tasks.pop(REGISTERS, [])
        return registers + _interleave(*tasks.values())

    def _shared_with(self, member: str, dataset: int) -> list[int]:
        """The partitions to compare with a member. Registers of partitions whose owners are changing are left out."""
        epoch = self._epoch()
        if epoch is None:
            return []
        if self._shared[0] is not epoch:
            self._shared, self._marks = (epoch, self._shared_in(epoch)), {}
        return self._shared[1].get((member, dataset), [])

    def _shared_in(self, epoch: Epoch) -> _Shared:
        seated = fellow_holders(epoch, self._me, range(1 << epoch.partition_power))
        shared: _Shared = {(member, FRAGMENTS): partitions for member, partitions in seated.items()}
        for partition, owners in enumerate(epoch.table.all_owners):
            if self._me in owners:
                stays = set(self._old_owners(epoch, partition) or owners) == set(owners)
                for member in owners:
                    shared.setdefault((member, CHUNKS), []).append(partition)
                    if stays:
                        shared.setdefault((member, REGISTERS), []).append(partition)
        return shared

    def _next(self, now: float) -> _Task | None:
        """Pop the first task whose member can be asked now. Gained partitions come first."""
        best: int | None = None
        for index, task in enumerate(self._tasks):
            if (best is None or task.gained) and now >= task.not_before_s and self._may_ask(task.member, now):
                best = index
                if task.gained:
                    break
        if best is None:
            return None
        task = self._tasks[best]
        del self._tasks[best]
        return task

    def _may_ask(self, member: str, now: float) -> bool:
        return self._alive(member) and now >= self._retry_at_s.get(member, 0.0)

    def _count(self, pulled: Pulled) -> None:
        self.did(pulled.partitions, pulled.bytes)
        if pulled.missing:
            self._valid_from_s = self.env.now()
        self.detail["compared"] += pulled.partitions
        self.detail["differed"] += pulled.rows + pulled.settled
        self.detail["settled"] += pulled.settled
