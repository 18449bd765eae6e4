"""Completes changes of the ring: new owners merge their partitions, and only then proposes the final epoch (JOINT-2).

In a joint epoch each new owner merges its partitions from the old owners (`merging`). Progress is durable by partition.
When all owners have merged, a voter proposes the final epoch. The first living voter proposes at once, and each further
one TURN_S later, so that usually only one does. Two such proposals do no harm, as they are equal.

In a final epoch this worker:

- deletes the registers of partitions that this peer no longer owns, in small steps;
- removes the leaving members, together, once all others have fetched the chunks that they had. If one has died, the
  others need only have everything that living members hold;
- proposes the next step of a change that needs several, once no holder is fetching fragments;
- proposes that the epoch is settled, once no member has misplaced fragments either (SEAT-5).

FRAG-7  A leaving member is removed only when it reports that it holds no fragment. In an unsettled epoch a dead one waits
    for automatic removal, or a mere restart would lose fragments.
"""

import asyncio
import math
from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import NamedTuple

from atoll.errors import AtollError, Unavailable
from peer.base.jobs.workers import Worker
from peer.replication import messages
from peer.replication.agreement.epochs import tag_of
from peer.replication.agreement.progress import CLEAN
from peer.replication.agreement.progress import MERGED as IS_MERGED
from peer.replication.copying.reconcile import PARTITIONS_MOST, CopyFailed
from peer.replication.env import Reply, RowStore, Write, durable, read_rows
from peer.replication.healing.merging import Merging, Row
from peer.replication.keys import partition_in, ranges_of
from peer.replication.messages import Items, MergedOk
from peer.replication.quorum import Poll
from peer.replication.replica import Replica
from peer.replication.tally import Tally
from ring.changes import ChangeRefused, completed, differing, rebalanced, removed, settled
from ring.epoch import Epoch
from ring.members import LEAVING

BATCH = 64  # partitions compared at once
AT_ONCE = 4  # partitions merged at once
STEP_S, STEP_BYTES, STEP_ROWS = 2.0, 1 << 20, 1_000  # beyond these, a step begins no further merge
CLEAN_BATCH = 1024  # partitions marked CLEAN in one commit
CLEAN_S = 0.25  # after this time, those found empty so far are marked
SEARCH_BATCH = 4096  # partitions among which a step looks for those with the same sources
SLICE_ROWS = 500  # registers deleted at once
ASK_S = 2.0  # deadline of one request
TURN_S = 5.0
RETRY_S = 0.3  # pause between two steps in a joint epoch
PENALTY_S = 30.0  # how long an old owner that failed is asked last
IDLE_S = 5.0  # pause while there is nothing to merge


class FragmentState(NamedTuple):
    """The state of one peer's fragments in the current epoch. A field that is not known yet is True."""

    has_any: bool = False
    fetching: bool = False
    misplaced: bool = False


class Transition(Worker):
    """One peer's part in changes of the ring.

    `to_fetch` is `Healing.to_fetch`. `fragment_state` is called only in an unsettled epoch, or while this peer is leaving.
    """

    name = "transition"
    queue_is_pass = True
    uses_bandwidth = True

    def __init__(
        self, replica: Replica, rows: RowStore, to_fetch: Callable[[Collection[str]], int],
        fragment_state: Callable[[], FragmentState] = FragmentState,
    ) -> None:  # fmt: skip
        super().__init__(replica.env)
        self._replica = replica
        self._rows = rows
        self._to_fetch = to_fetch
        self._fragment_state = fragment_state
        self.has_clients = False
        """Delays this peer's removal, after which the requests of its clients would fail (STOP-5)."""
        self._merging = Merging(replica)
        self._tag = self._woken_tag = -1
        self._cleaning = asyncio.Lock()
        self._voters: tuple[str, ...] = ()
        self._todo: deque[int] = deque()
        self._others: list[str] = []  # new owners of changing partitions besides this peer
        self._unfinished: set[str] = set()  # members that had not finished at the last request
        self._misplaced = False  # whether a member in the last poll has misplaced fragments
        self._since_s = self.env.now()
        self._failed_s: dict[str, float] = {}  # when each old owner failed last
        self._unbalanced = False
        self._leftovers_at: int | None = 0  # where the search for rows not owned continues; None: ended
        self._recovered = 0  # the last generation that all other members are known to have merged
        self.taken_over = Tally(self.env)
        """The merged partitions that this peer did not own before. Owners that stay merge, too."""
        self.detail = {"partitions": 0, "merged": 0, "settled": 0, "discarded": 0, "others": 0}
        replica.serve(messages.Merged, self._on_merged)
        replica.serve(messages.Floors, self._on_floors)

    # --- Worker

    def queue(self) -> int:
        """How many partitions are left to merge. Unlike `pending`, it is 0 until the worker has planned for this epoch."""
        return len(self._todo) if self._has_planned() else 0

    @property
    def pending(self) -> list[int]:
        """The partitions that this peer still has to merge in the current epoch."""
        if self._has_planned():
            return list(self._todo)
        epoch = self._replica.epochs.current
        if epoch is None or epoch.previous is None:
            return []
        mine = (
            p for p in differing(epoch.previous, epoch.table) if self._replica.me in epoch.table.owners(p)
        )
        return [p for p in mine if self._replica.progress.state(p) < IS_MERGED]

    @property
    def merged(self) -> bool:
        """Whether this peer has planned for the current epoch, and merged all its partitions."""
        return self._has_planned() and not self._todo

    def oldest_s(self) -> float | None:
        return self.env.now() - self._since_s if self.queue() else None

    async def step(self) -> bool:
        """In a joint epoch, clean or merge some partitions, or propose the final epoch. In a final one, delete
        registers that this peer no longer owns, or propose the next change."""
        epoch = self._replica.epochs.current
        if epoch is None:
            return False
        if not self._has_planned():
            self._plan(epoch)
        done = epoch.kind == "final" or not (self._todo or self._replica.me in self._voters)
        self.every_s = IDLE_S if done else RETRY_S
        if epoch.kind == "final":
            if await self._discard_leftovers():
                return True
            await self._continue_change(epoch)
            return False
        if await self.step_while_paused() or self._replica.epoch is not epoch:
            return True
        if self._todo:
            return await self._merge(epoch)
        await self._finish()
        return False

    def wake(self) -> None:
        """Clients wait until new partitions are clean, so clean them at once, even if the worker is throttled or blocked."""
        super().wake()
        if self._woken_tag != self._replica.tag:
            self._woken_tag = self._replica.tag
            self.env.spawn(self._clean_all(), "clean new partitions")

    async def _clean_all(self) -> None:
        with suppress(AtollError):  # the next step gets the same error, and reports it
            while await self.step_while_paused():
                await self.env.sleep(0)

    async def step_while_paused(self) -> bool:
        """Delete stale rows of gained partitions (PROGRESS-1). Requests for these partitions are refused until then."""
        async with self._cleaning:  # a second cleaner would delete the rows that arrive after the first
            epoch = self._replica.epochs.current
            if epoch is None or epoch.kind == "final":
                return False
            if not self._has_planned():
                self._plan(epoch)
            return await self._clean()

    def _has_planned(self) -> bool:
        return self._tag == self._replica.tag

    def _plan(self, epoch: Epoch) -> None:
        self._tag = tag_of(epoch)
        self._voters = epoch.voters()
        self._since_s = self.env.now()
        if epoch.kind == "joint" or epoch.unsettled:
            self._unbalanced = True  # the change may need another step
        self._leftovers_at = 0
        self._failed_s.clear()
        changing = differing(epoch.previous, epoch.table) if epoch.previous is not None else ()
        mine = [p for p in changing if self._replica.me in epoch.table.owners(p)]
        self._others = sorted({o for p in changing for o in epoch.table.owners(p)} - {self._replica.me})
        self._todo = deque(p for p in mine if self._replica.progress.state(p) < IS_MERGED)
        self.detail |= {"partitions": len(mine), "merged": len(mine) - len(self._todo), "others": 0}

    def _is_current(self, tag: int) -> bool:
        return self._replica.tag == tag == self._tag

    # --- before the merge: stale rows could bring back overwritten values (PROGRESS-1)

    async def _clean(self) -> bool:
        """Delete rows and purge floors left from an earlier time as owner, and mark the emptied partitions CLEAN, so
        that this peer answers for them. Return whether there was anything to do."""
        unclean = sorted(filter(self._replica.unclean, self._todo))[:CLEAN_BATCH]
        if not unclean:
            return False
        tag, until_s = self._tag, self.env.now() + CLEAN_S
        empty: list[int] = []
        for start in range(0, len(unclean), BATCH):
            batch = unclean[start : start + BATCH]
            held = await read_rows(self.env, self._rows, partial(self._held, batch))
            await self.env.sleep(0)  # do not block the event loop (WORK-1)
            if not self._is_current(tag):
                return True
            empty += [partition for partition in batch if partition not in held]
            if held or self.env.now() >= until_s:
                break
        for partition in empty:
            self._replica.register_dataset.digests.drop(partition)
        if empty:
            await self._advance(tag, empty, CLEAN, self._replica.acceptor.floors.forget(empty))
        if held and self._is_current(tag):
            await self._discard(min(held))
        return True

    async def _discard(self, partition: int) -> bool:
        """Delete up to SLICE_ROWS registers of a partition, and drop its digest. Return whether any may be left."""
        tag = self._replica.tag
        for start, end in ranges_of(partition):
            rows = await read_rows(
                self.env, self._rows, partial(self._rows.scan, "rows", start, end, SLICE_ROWS)
            )
            if self._replica.tag != tag:  # this peer may own the partition again
                return True
            if rows:
                await durable(self.env, partial(self._replica.acceptor.discard, [key for key, _ in rows]))
                self._replica.register_dataset.digests.drop(partition)
                self.detail["discarded"] += len(rows)
                return True
        self._replica.register_dataset.digests.drop(partition)
        return False

    def _held(self, partitions: Sequence[int]) -> set[int]:
        """Which of these ascending partitions have rows here. A scan may cost a seek, so each skips all empty ones."""
        held = set()
        for table, (_, end) in enumerate(ranges_of(partitions[-1]) if partitions else ()):
            index = 0
            while index < len(partitions):
                rows = self._rows.scan("rows", ranges_of(partitions[index])[table][0], end, 1)
                if not rows:
                    break
                held.add(partition := partition_in(rows[0][0]))
                index = bisect_right(partitions, partition, index + 1)
        return held.intersection(partitions)

    async def _advance(
        self, tag: int, partitions: list[int], state: int, extra: Sequence[Write] = ()
    ) -> None:
        """Commit the new state of these partitions together with `extra`. Only then apply it, so that other peers learn
        only of durable progress (PROGRESS-2)."""
        progress = self._replica.progress
        writes = [*extra, *progress.writes(tag, partitions, state)]
        await durable(self.env, partial(self._rows.commit, writes))
        if self._replica.tag == tag:
            progress.note(tag, partitions, state)
            if state == CLEAN:
                self._replica.cleaned(partitions)

    # --- the merge

    async def _merge(self, epoch: Epoch) -> bool:
        """Merge the next partitions. After a failure, record it and return False, so that the worker pauses."""
        assert epoch.previous is not None
        tag = self._tag
        first = self._sources(epoch, self._todo[0])
        try:
            if not first:
                raise Unavailable("too few of the old owners of a partition are alive; start them")
            alike = (p for p in islice(self._todo, SEARCH_BATCH) if self._sources(epoch, p) == first)
            await self._merge_some(tag, first, list(islice(alike, PARTITIONS_MOST)))
        except AtollError as error:
            self.last_error = str(error)
            self._todo.rotate(-1)
            if isinstance(error, CopyFailed):
                self._failed_s[error.member] = self.env.now()
            return False
        self.last_error = ""
        return True

    async def _merge_some(self, tag: int, sources: tuple[str, ...], partitions: list[int]) -> None:
        """Merge as many of these partitions as fit into a step. The first error is raised after storing the progress."""
        end_s, end_bytes = self.env.now() + STEP_S, self.bytes + STEP_BYTES
        merged: list[int] = []
        deferred: list[Row] = []

        def is_enough() -> bool:
            is_full = self.env.now() >= end_s or self.bytes >= end_bytes or len(deferred) >= STEP_ROWS
            return bool(merged) and (is_full or self.paused or bool(self.per_second))

        async def merge(partition: int) -> None:
            if not is_enough():
                pulled = await self._merging.merge(tag, sources, partition, deferred)
                self.detail["settled"] += pulled.settled
                self.bytes += pulled.bytes
                merged.append(partition)

        failed: AtollError | None = None
        try:
            while partitions and not is_enough():
                batch, partitions = partitions[:BATCH], partitions[BATCH:]
                differ = await self._merging.differing(tag, sources, batch)
                merged += sorted(set(batch).difference(differ))
                await self._replica.throttle.each(differ, merge, AT_ONCE, rests=False)
        except AtollError as error:
            failed = error
        if deferred:
            await self._merging.store(tag, deferred)
        await self._mark_merged(tag, sources, merged)
        if failed is not None:
            raise failed

    async def _mark_merged(self, tag: int, sources: tuple[str, ...], partitions: list[int]) -> None:
        if not partitions or not self._is_current(tag):
            return
        floors = await self._merging.floors(tag, sources, partitions)
        if not self._is_current(tag):
            return
        previous, me = self._replica.epoch.previous, self._replica.me
        assert previous is not None
        gained = sum(me not in previous.owners(partition) for partition in partitions)
        await self._advance(tag, partitions, IS_MERGED, floors)
        if self._tag == tag:
            done = set(partitions)
            self._todo = deque(partition for partition in self._todo if partition not in done)
            self.detail["merged"] += len(done)
            self.did(len(done))
            self.taken_over.add(gained)

    def _sources(self, epoch: Epoch, partition: int) -> tuple[str, ...]:
        """The majority of the old owners from which to merge a partition; empty if too few are alive.

        This peer comes first if it is an old owner, or it could keep a value that only it has accepted (MERGE-3).
        """
        assert epoch.previous is not None
        old = epoch.previous.owners(partition)
        need = len(old) // 2 + 1
        me = self._replica.me
        living = sorted(owner for owner in old if owner != me and self._replica.may_be_alive(owner))
        shift = partition % len(living) if living else 0
        rotated = [*living[shift:], *living[:shift]]
        rotated.sort(key=partial(self._rank, epoch))
        order = [*([me] if me in old else []), *rotated]
        return tuple(order[:need]) if len(order) >= need else ()

    def _rank(self, epoch: Epoch, owner: str) -> float:
        """Sort key that puts the most recent failure last, so that a dead source never displaces one that was late once. A
        failure counts for PENALTY_S, or forever if the source leaves the ring: gossip may not know a replaced one."""
        failed_s = self._failed_s.get(owner, -math.inf)
        counts = self.env.now() < failed_s + PENALTY_S or epoch.member(owner) is None
        return failed_s if counts else -math.inf

    # --- finishing the change

    def _on_merged(self, message: messages.Merged, reply: Reply[MergedOk]) -> None:
        if not self._has_planned():
            self._plan(self._replica.epoch)
        epoch = self._replica.epoch
        if epoch.kind == "joint":
            reply(MergedOk(len(self._todo)))
        elif epoch.unsettled:
            reply(MergedOk(self._left_here(epoch, message.gone), self._fragment_state().misplaced))
        else:
            reply(MergedOk(self._left_here(epoch, message.gone)))

    def _left_here(self, epoch: Epoch, gone: Collection[str]) -> int:
        """What this peer has left to do. Fragments (FRAG-7) and clients keep a leaving peer in the ring."""
        if self._replica.is_leaving:
            return self._to_fetch(gone) + self._fragment_state().has_any + self.has_clients
        return self._to_fetch(gone) + (epoch.unsettled and self._fragment_state().fetching)

    def _on_floors(self, message: messages.Floors, reply: Reply[Items[tuple[bytes, bytes]]]) -> None:
        floors = self._replica.acceptor.floors
        reply(Items([floors.known(partition) for partition in message.partitions[:PARTITIONS_MOST]]))

    async def _finish(self) -> None:
        replica, tag = self._replica, self._tag
        if not self._is_my_turn():
            return
        left = await self._left(self._others)
        self.detail["others"] = left
        if left or replica.tag != tag:
            return
        try:
            await replica.proposals.propose(lambda base: completed(base) if tag_of(base) == tag else base)
        except AtollError as error:
            self.last_error = str(error)

    def _is_my_turn(self) -> bool:
        """The first living voter may propose at once, and each further one TURN_S later."""
        me = self._replica.me
        if me not in self._voters:
            return False
        living = [voter for voter in self._voters if voter == me or self._replica.may_be_alive(voter)]
        return self.env.now() - self._since_s >= TURN_S * living.index(me)

    async def _continue_change(self, epoch: Epoch) -> None:
        """In a final epoch, propose to remove the leaving members. If there are none, propose the next step of the change,
        or else that it is settled. Nothing is proposed while a member has anything left to fetch."""
        leaving = [member.id for member in epoch.members if member.state == LEAVING]
        if not self._is_my_turn() or not (leaving or self._unbalanced or epoch.unsettled):
            return
        gone = [member for member in leaving if not self._replica.may_be_alive(member)]
        if 2 * len(gone) >= epoch.table.width:
            gone = []  # with so many dead, they may hold the only copies of acknowledged data
        if epoch.unsettled:
            gone = []  # a dead member may hold fragments, and may only be restarting (FRAG-7)
        others = [member.id for member in epoch.members if member.id != self._replica.me]
        tag = tag_of(epoch)
        if self._left_here(epoch, gone) or await self._left(others, gone) or not self._is_current(tag):
            return
        placed = epoch.unsettled and not self._misplaced and not self._fragment_state().misplaced

        def change(base: Epoch) -> Epoch:
            if tag_of(base) != tag:
                return base
            if leaving:
                return removed(base, *leaving)
            proposed = rebalanced(base) if self._unbalanced else base
            self._unbalanced = proposed is not base
            return settled(base) if placed and proposed is base else proposed

        try:
            await self._replica.proposals.propose(change)
        except (AtollError, ChangeRefused) as error:
            self.last_error = str(error)

    async def _left(self, others: list[str], gone: Collection[str] = ()) -> int:
        """How much `others` still have to merge or fetch; 0 only if all have finished.

        Those that were unfinished last time are asked first, and the rest only once these have finished: in a large ring
        most peers finish long before the last one.
        """
        slow = [member for member in others if member in self._unfinished]
        left = await self._ask_left(slow, gone) if slow else 0
        return left or await self._ask_left(others, gone)

    async def _ask_left(self, members: list[str], gone: Collection[str]) -> int:
        """Sum up what these members have left. One that fails to answer counts as 1, unless it is in `gone`. A member in
        `gone` that does answer is alive after all, so 1 is added to wait for it."""
        poll = Poll(self.env, self._replica.send, messages.Merged(self._tag, list(gone)), members, ASK_S)
        await poll.run()
        answered = {member: int(reply.left) + (member in gone) for member, reply in poll.oks}
        left = {member: answered.get(member, int(member not in gone)) for member in members}
        self._unfinished = {member for member in members if left[member]}
        self._misplaced = any(reply.misplaced for _, reply in poll.oks)
        return sum(left.values())

    async def _note_recovered(self, epoch: Epoch) -> bool:
        """Ask whether all others have merged since the last override. Until then, leftovers must stay (OVERRIDE-4)."""
        if not await self._left([member.id for member in epoch.members if member.id != self._replica.me]):
            self._recovered = epoch.generation
        return self._recovered == epoch.generation

    async def _discard_leftovers(self) -> bool:
        """Delete a slice of the registers that this peer no longer owns. Return whether there may be more."""
        if self._leftovers_at is None:
            return False
        epoch = self._replica.epoch
        first, end = self._leftovers_at, 1 << epoch.partition_power
        window = range(first, min(end, first + 8 * BATCH))
        not_owned = [p for p in window if self._replica.me not in epoch.table.owners(p)]
        held = await read_rows(self.env, self._rows, partial(self._held, not_owned))
        if self._replica.epoch is not epoch:
            return True
        for partition in not_owned:
            if partition in held and epoch.generation > self._recovered:
                return await self._note_recovered(epoch)
            if partition in held and await self._discard(partition):
                self._leftovers_at = partition
                return True
            self._replica.register_dataset.digests.drop(partition)
        self._leftovers_at = first + 8 * BATCH if first + 8 * BATCH < end else None
        return self._leftovers_at is not None
