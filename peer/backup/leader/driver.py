"""The leader of one backup: it reads the journals in rounds, has the keys synced, and makes the claim.

A round notes the time T, and then reads all journals. If they are continuous (JOURNAL-1), T can be claimed once the keys
of this round and of all earlier ones are done. If not, there is a **gap**, and no round counts until a comparison begins,
whose keys belong to the round in which it began. Two leaders do no harm: each claim is true by itself.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import Any, Final, NamedTuple, cast

from peer.backup import objects
from peer.backup.catalog import areas as catalog
from peer.backup.instance import Target, cause_of
from peer.backup.journal import Cursor, parts_of
from peer.backup.leader.backlog import Backlog, Failure
from peer.backup.leader.comparison import Comparison, Plan, label_of
from peer.backup.leader.continuity import Continuity, unmet
from peer.backup.leader.unlisted import Unlisted
from peer.backup.leader.witnesses import NEWEST, Witnesses, is_there
from peer.backup.options import Options
from peer.backup.records import Progress
from peer.backup.target import marks
from peer.backup.target.names import ACCOUNTS, BUCKETS, Content, key_of, parse
from peer.backup.target.store import TargetError
from peer.backup.worker import OF_ALL_KEYS, Order, paused_on
from peer.base.times import SECOND_US
from peer.errors import AtollError, Unavailable
from peer.objects.heads import Bucket
from peer.replication.keys import SYSTEM, partition_in
from peer.replication.messages import BACKUP_PULL, OK, STALE
from peer.replication.replica import Replica
from peer.reports.backups import CheckReport
from ring.epoch import Epoch

log = logging.getLogger(__name__)

PULL_S: Final = 2.0
PAGES_MOST: Final = 200
"""Of one journal in one round."""
ROUNDS_KEPT: Final = 64
CLAIM_S: Final = 60.0
QUIET_CLAIM_S: Final = 5.0
"""A claim is written to the target at most this often: while keys keep changing, and when they have come to rest."""
QUIET_CLAIMS: Final = 5
"""So many claims in a row may come sooner than CLAIM_S. Each costs about ten requests."""
THIN_S: Final = 3600.0
HURRY_S: Final = 5.0
"""Whoever waits for a failing backup ends its pauses, but at most this often."""
TRY_S: Final = 10.0
"""A failure that nothing has confirmed or ended for this long is put to the test by a write."""
UNLISTED_S: Final = 3600.0
"""The longest pause between comparisons that find keys which the target does not list. Each lists everything."""
IDLE_LOOKS: Final = 3
"""An idle leader looks for its witnesses once in so many `look_s`."""
DAMAGED_MOST: Final = 20
FORMER_MOST: Final = 10_000
"""How many ids of deleted buckets are remembered."""
_GONE: Final = ("marker", "writer", "no-bucket")
_OUT_OF_ORDER: Final = ("unreachable", "unavailable")


class Deposed(Unavailable):
    """Another peer has taken the lead."""


class _Round(NamedTuple):
    number: int
    time_us: int
    stored: dict[str, Any]


class Host(NamedTuple):
    """What a leader needs of its peer."""

    replica: Replica
    options: Options
    change: Callable[[Callable[[Progress], Progress]], Awaitable[Progress]]
    paused: Callable[[], bool]
    older: Collection[str]
    """Members whose version has no journal."""
    answered: Callable[[str, Any], None]
    """Is told each answer to a pull."""


class Leader:
    """After `take_lead`, `run` leads until it is cancelled or another peer has taken the lead."""

    def __init__(self, host: Host, target: Target, stored: Progress, told_us: int) -> None:
        """`told_us`: the last claim that this peer has heard. An idle leader does not store its claims."""
        self._host = host
        self._replica, self._env, self._options = host.replica, host.replica.env, host.options
        self._target = target
        self.progress = stored
        self.complete_us = told_us
        self.was_complete_us = stored.was_complete_us
        self.left_out = list(stored.left_out)
        self.backlog = Backlog(
            host.replica, host.options, target.backup.name, target.setting, self._peers_for, self._terms, self._ended
        )  # fmt: skip
        self._comparing: dict[Comparison, asyncio.Task[None]] = {}
        """At most one that fills a gap, and one other."""
        self.pruning_refused = ""
        self._continuity = Continuity(Progress())
        self._number = self._covered_number = 0
        self._rounds: deque[_Round] = deque()
        self._gap: frozenset[str] | None = None
        """The areas in which changes were missed; empty for all."""
        self._uncovered_s: float | None = None
        self._able: list[str] = []
        self._buckets: dict[bytes, Bucket] = {}
        self._former: dict[bytes, Bucket | None] = {}
        self._troubles: dict[str, Failure] = {}
        self._failing = Failure(*stored.failing) if stored.failing and stored.is_of(target.scope) else None
        """The last failure of the target or of a key. It is shown until a write succeeds, also by the next leader."""
        self._failing_s = self._env.now()
        self._witnesses = Witnesses(())
        self._witnessed_s, self._new_witness_s = -math.inf, math.inf
        """When the witnesses were last looked for, and when the first one since was noted."""
        self._changed_in = self._stored_in = 0
        """The last round in which anything changed, and the last whose claim was stored."""
        self._wrote_in, self._claimed_in = 0, -1
        """The same for the target. The leader before this one may have owed it a claim."""
        self._wanted_in = -1
        """The first round after somebody has asked for a claim at the target."""
        self.claimed_us = 0
        """This leader's last claim at the target."""
        self._claimed_s = self._thinned_s = self._hurried_s = -math.inf
        self._early_s = 0.0
        """By how much the latest claims together came sooner than one in CLAIM_S."""
        self._pauses: list[asyncio.Event] = []
        self._withdrawn = 0
        self._damaged: tuple[Any, ...] = ()
        self.leads = False
        self._covered = asyncio.Event()
        self._nudged, self._deposed = asyncio.Event(), asyncio.Event()
        self._storing, self._listing = asyncio.Lock(), asyncio.Lock()

    # --- what others see

    @property
    def comparisons(self) -> list[Comparison]:
        return sorted(self._comparing, key=lambda one: not one.plan.fills)

    def trouble(self) -> Failure | None:
        """Why the claim does not advance."""
        failure = next(iter(self._troubles.values()), None) or self._failing_key()
        if failure is None or self._failing is None:
            return failure or self._failing
        return replace(failure, since_us=min(failure.since_us, self._failing.since_us))

    def witnesses(self) -> list[str]:
        return self._witnesses.names() + self.progress.witnesses

    def _failing_key(self) -> Failure | None:
        if (failing := self.backlog.failure()) is None:
            return None
        order, failure = failing
        if not failure.own:
            return failure
        cause = "one-key" if failure.cause in _OUT_OF_ORDER else failure.cause
        return Failure(cause, f"{label_of(order)} is not copied: {failure.message}", failure.since_us)

    def follow(self, stored: Progress) -> None:
        """Learn of a request for a check, or of another leader, from a reading that began after `take_lead`."""
        if stored.term != self.progress.term:
            self._deposed.set()
        if stored.asked_us > self.progress.asked_us:
            self.progress = self.progress._replace(asked_us=stored.asked_us, asked_all=stored.asked_all)
            self._hurry()

    def want_claim(self) -> None:
        """Have the next round claimed at the target, even if nothing changes, unless an earlier one is still wanted."""
        if self._wanted_in <= self._claimed_in:
            self._wanted_in = self._number + 1
        self._hurry()

    def _hurry(self) -> None:
        """Try a failed target again now. A disk may just have been plugged in."""
        if self._env.now() - self._hurried_s >= HURRY_S:
            self._hurried_s = self._env.now()
            self.backlog.hurry()
            for ended in self._pauses:
                ended.set()

    async def _pause(self, pause_s: float) -> None:
        ended = asyncio.Event()
        timer = self._env.call_later(pause_s, ended.set)
        self._pauses.append(ended)
        try:
            await ended.wait()
        finally:
            timer.cancel()
            self._pauses.remove(ended)

    # --- the tasks

    async def run(self) -> None:
        claims = self._env.spawn(self._repeat("claim", self._claim, self._nudged), "backup claims")
        rounds = self._env.spawn(self._repeat("round", self._round, None), "backup rounds")
        try:
            await self._deposed.wait()
        finally:
            self.backlog.close()
            for one in (claims, rounds, *self._comparing.values()):
                one.cancel()

    async def take_lead(self) -> None:
        scope, term = self._target.scope, self._env.rng.getrandbits(62)

        def take(now: Progress) -> Progress:
            if not now.is_of(scope):
                is_asked = now.asked_us >= self._target.backup.created_us
                now = Progress(asked_us=now.asked_us, asked_all=now.asked_all) if is_asked else Progress()
            if now.scope != scope:
                now = now._replace(scope=scope, complete_us=0, cursors=(), more=now.more_with(0))
            return now._replace(term=term)

        await self._list_buckets()
        self.progress = await self._host.change(take)
        self.complete_us = self.progress.complete_us and max(self.progress.complete_us, self.complete_us)
        self.was_complete_us = self.progress.was_complete_us
        self._failing = Failure(*self.progress.failing) if self.progress.failing else None
        self._witnesses = Witnesses(self.progress.witnesses)
        self._continuity = Continuity(self.progress)
        self._gap = None if self.progress.cursors else frozenset()
        self._damaged, self.leads = self.progress.damaged, True
        for folder, names in self._damaged:
            self.backlog.add(Order(key_of(folder)[0], folder.encode(), True, 0, tuple(names)), None, 0)
        log.info("backup %s: this peer leads it", self._target.backup.name)

    async def _repeat(self, what: str, act: Callable[[], Any], nudged: asyncio.Event | None) -> None:
        """Act again and again, until another peer leads. A failure is shown, and followed by a growing pause."""
        pause_s = 0.0
        while True:
            try:
                await act()
                self._troubles.pop(what, None)
                pause_s = 0.0
            except Deposed:
                return
            except Exception as error:  # noqa: BLE001 - WORK-2
                known = self._failed(what, error)
                most_s = self._options.retry_most_s if nudged else self._options.round_s
                pause_s = min(most_s, max(self._options.retry_s, 2 * pause_s))
                log.debug("backup %s: %s", self._target.backup.name, known)
            if pause_s:
                await self._pause(pause_s)
            elif nudged is None:
                await self._env.sleep(self._options.round_s)
            else:
                await nudged.wait()
                nudged.clear()

    def _failed(self, what: str, error: Exception) -> AtollError:
        known = error if isinstance(error, AtollError) else self._env.failed(f"a backup's {what}", error)
        self._show(what, "peers" if isinstance(known, Unavailable) else cause_of(known), str(known))
        if self._troubles[what].cause in OF_ALL_KEYS:
            self._remember(self._troubles[what])
        return known

    def _remember(self, failure: Failure) -> None:
        if self._failing is None:
            self._failing, self._failing_s = failure, self._env.now()
        else:
            self._failing = replace(failure, since_us=min(failure.since_us, self._failing.since_us))

    def _remember_key(self) -> None:
        if (failure := self._failing_key()) is not None and failure.cause != "paused":
            self._remember(failure)
            self._failing_s = self._env.now()

    def _written(self) -> None:
        """The target has taken a file."""
        if self._failing_key() is None:
            self._failing = None

    def _show(self, what: str, cause: str, message: str) -> None:
        before = self._troubles.get(what)
        self._troubles[what] = Failure(cause, message, before.since_us if before else self._env.wall_us())

    async def _store(self, **fields: Any) -> None:
        term = self.progress.term
        stands = await self._host.change(lambda now: now._replace(**fields) if now.term == term else now)
        if stands.term != term:
            self._deposed.set()
            raise Deposed("another peer leads the backup")
        asked, self.progress = self.progress, stands
        self.follow(asked)

    # --- rounds

    async def _round(self) -> None:
        self._nudged.set()
        if self._host.paused():
            return self._show("pause", "paused", paused_on(self._replica))
        self._troubles.pop("pause", None)
        self._number += 1
        began_s, time_us, epoch = self._env.now(), self._env.wall_us(), self._replica.epoch
        members = [one.id for one in epoch.everybody if one.id not in self._host.older]
        members = list(filter(self._replica.may_be_alive, members))
        self._able = self._able or [self._replica.me]
        pulls = [self._env.spawn(self._pull(member, self._replica.tag), "backup pull") for member in members]
        try:
            answered = [member for member, pull in zip(members, pulls, strict=True) if await pull]
        finally:
            for pull in pulls:
                pull.cancel()
        self._able = answered or self._able
        if self._replica.epoch is epoch:
            self._judge(epoch, set(answered), began_s, time_us)
        self._nudged.set()
        return None

    async def _pull(self, member: str, tag: int) -> bool:
        """Read a member's journal up to where it ends now, and order its keys. Return whether that was done."""
        continuity, end = self._continuity, None
        for _ in range(PAGES_MOST):
            answer = self._env.future()
            cursor = continuity.cursors.get(member, Cursor())
            message = (BACKUP_PULL, tag, *cursor, self._target.scope, self.complete_us)
            self._replica.send(member, message, PULL_S, answer.set_result)
            reply = await answer
            self._host.answered(member, reply)
            try:
                if isinstance(reply, AtollError) or reply[0] != OK:
                    if not isinstance(reply, AtollError) and reply[0] == STALE:
                        await self._replica.catch_up(reply[1])
                    return False
                _, entries, journal, number, last = reply
                if entries is None:
                    continuity.broke(member, Cursor(journal, number), self._env.now())
                    return True
                await self._order(entries)
            except AtollError:
                return False
            continuity.cursors[member] = Cursor(journal, number)
            end = last if end is None else end
            if number >= end:
                return True
        return False

    async def _order(self, entries: Sequence[bytes]) -> None:
        """Put the keys of journal entries into the backlog."""
        touched: list[tuple[str | bytes, bytes, bytes, bytes]] = []
        for row, ballot in map(parts_of, entries):
            if row[0] != SYSTEM:
                touched += [(*of_object, row, ballot)] if (of_object := objects.key_of_row(row)) else []
            elif (found := catalog.key_of_row(row)) and (key := await self._target.catalog.key_of(*found)):
                touched.append((found[0], key, row, ballot))
        self._changed_in = self._number if entries else self._changed_in
        unknown = (
            {at for at, *_ in touched if isinstance(at, bytes)} - self._buckets.keys() - self._former.keys()
        )
        changed = {key.decode(errors="replace") for at, key, *_ in touched if at == BUCKETS}
        if unknown or changed:
            await self._list_buckets()
        if changed - {bucket.name for bucket in self._buckets.values()}:
            self._miss(ACCOUNTS)  # the links into a deleted bucket
        for bucket_id in sorted(unknown - self._buckets.keys()):
            self._former[bucket_id] = None  # it is gone, and so is its name
            self._miss()
        for at, key, row, ballot in touched:
            if isinstance(at, bytes):
                bucket = self._buckets.get(at) or self._former.get(at)
                if bucket is None or not self._target.catalog.covers(bucket):
                    continue
                at = bucket.name
            for comparison in self._comparing:
                comparison.touch(Order(at, key))
            if not self.backlog.add(Order(at, key), partition_in(row), self._number, {row: ballot}):
                self._miss()

    async def _list_buckets(self) -> None:
        async with self._listing:
            found = {bucket.id: bucket async for bucket in self._target.catalog.buckets()}
            self.left_out = await self._target.catalog.left_out()
            for bucket_id, bucket in self._buckets.items():
                if bucket_id not in found:
                    self._former[bucket_id] = bucket
                    self._miss(ACCOUNTS)
            while len(self._former) > FORMER_MOST:
                del self._former[next(iter(self._former))]
            self._buckets = found

    def _miss(self, *areas: str) -> None:
        """Note a gap in these areas, or in all."""
        if not areas or self._gap == frozenset():
            self._gap = frozenset()
        else:
            self._gap = frozenset(areas).union(self._gap or ())
        for comparison in self._comparing:
            comparison.missed = (
                {*comparison.missed, *areas} if areas and comparison.missed is not None else None
            )
        self._covered.set()

    def _judge(self, epoch: Epoch, answered: set[str], began_s: float, time_us: int) -> None:
        """Decide whether a round counts, and begin a comparison if one is due."""
        continuity = self._continuity
        if lacking := unmet(epoch, answered):
            return self._show("peers", "peers", _lacking(epoch, answered, lacking))
        self._troubles.pop("peers", None)
        covered = continuity.covers(epoch, answered & continuity.trusted())
        if covered:
            self._uncovered_s = None
        else:
            self._uncovered_s = began_s if self._uncovered_s is None else self._uncovered_s
            may_return = continuity.covers(epoch, continuity.trusted())
            if not may_return or began_s - self._uncovered_s >= self._options.absent_s:
                self._miss()
        fills = self._gap is not None and not any(one.plan.fills for one in self._comparing)
        if fills and not covered:
            fills = not self._gap and not unmet(epoch, answered & continuity.grown(began_s))
        if covered or fills:
            continuity.advance(epoch, began_s)
            self._covered_number = self._number
            self._covered.set()
        if not (fills or (covered and self._gap is None)):
            return None
        if len(self._rounds) >= ROUNDS_KEPT:
            del self._rounds[-2]
        self._rounds.append(_Round(self._number, time_us, continuity.stored()))
        if self._gap is not None:
            self._begin(Plan("gap" if self.progress.compared_us or self._gap else "first", self._gap))
            self._gap = self._uncovered_s = None
        elif not self._comparing and (plan := self._due(time_us)) is not None:
            self._begin(plan)
        return None

    def _peers_for(self, partition: int | None) -> Sequence[str]:
        able = [member for member in self._able if self._replica.may_be_alive(member)]
        if machine := self._target.backup.machine:
            here = {one.id for one in self._replica.epoch.everybody if one.zone == machine}
            able = [member for member in able if member in here]
        able = able or [self._replica.me]
        if partition is None:
            return able
        owners = [member for member in self._replica.owners_of(partition).everyone if member in able]
        first = partition % len(able)
        return owners + [member for member in (*able[first:], *able[:first]) if member not in owners]

    def _terms(self) -> tuple[int, int]:
        return self._share(), self.complete_us

    def _share(self) -> int:
        """The limit is divided among the peers that have work."""
        reads = any(one.plan.why == "check" for one in self._comparing)
        busy = len(self.backlog.busy() | ({self._replica.me} if reads else set()))
        limit = self._target.backup.bytes_per_s
        return limit and max(1, limit // max(1, busy))

    def _ended(self, wrote: bool, witnesses: Sequence[str]) -> None:
        for name in witnesses:
            self._witnesses.note(name, self._env.now())
            self._new_witness_s = min(self._new_witness_s, self._env.now())
        if wrote:
            self._written()
        if wrote or witnesses:
            self._wrote_in = self._changed_in = self._number
        if not self.backlog:
            self._nudged.set()

    # --- claims

    async def _claim(self) -> None:
        """Claim the last round that is done: at the target, in the register, and only then to whoever asks."""
        if self._host.paused():
            return
        self._remember_key()
        await self._store_setbacks()
        await self._look()
        if self._failing is not None and self._env.now() - self._failing_s >= TRY_S:
            await self._target.guard(self._options.guard_s)
            await marks.try_writing(self._target.store)
            self._written()
        first = self.backlog.first_round()
        done = [one for one in self._rounds if first is None or one.number < first]
        if not done or self._target.held:
            return
        last, withdrawn = done[-1], self._withdrawn
        claimed = await self._claim_there(last)
        if withdrawn != self._withdrawn:
            return
        async with self._storing:
            moved = _journals(last.stored) != _journals(self.progress._asdict())
            due = self._stored_in < self._changed_in or moved or claimed or not self.complete_us
            if due and withdrawn == self._withdrawn:
                await self._store(
                    complete_us=last.time_us, left_out=tuple(self.left_out), damaged=(),
                    more=self._more(0), **last.stored,
                )  # fmt: skip
                self._stored_in = last.number
            if withdrawn == self._withdrawn:
                self.complete_us, self.was_complete_us, self._damaged = last.time_us, 0, ()
        while self._rounds and self._rounds[0].number <= last.number:
            self._rounds.popleft()
        if claimed and self._claimed_s - self._thinned_s >= THIN_S:
            await marks.thin_claims(self._target.store, spared=self.witnesses)
            self._thinned_s = self._claimed_s

    def _more(self, was_complete_us: int) -> dict[str, Any] | None:
        failure = self._failing
        failing = [failure.cause, failure.message, failure.since_us] if failure else []
        return self.progress.more_with(was_complete_us, witnesses=self._witnesses.names(), failing=failing)

    async def _claim_there(self, last: _Round) -> bool:
        """Write a claim to the target if one is due. Return whether one was."""
        target, age_s = self._target, self._env.now() - self._claimed_s
        may_be_early = last.number > self._changed_in and self._early_s < (QUIET_CLAIMS - 1) * CLAIM_S
        pause_s = QUIET_CLAIM_S if may_be_early else CLAIM_S
        due = not self.complete_us or (self._claimed_in < self._wrote_in and age_s >= pause_s)
        due = due or self._claimed_in < self._wanted_in <= last.number or self._failing is not None
        if not due and age_s < self._options.compare_s:
            return False
        await target.guard(self._options.guard_s)
        if not await self._has_witnesses():
            return False
        earlier = self._witnesses.names()
        name = await marks.claim(target.store, last.time_us, target.backup.buckets, self.left_out)
        if not await self._has_witnesses():  # it went back just now, and may have got the claim afterwards
            with suppress(AtollError):
                await target.store.delete(name)
            return False
        self._witnesses.forget(earlier)
        self._witnesses.note(name, self._env.now())
        self._early_s = min(QUIET_CLAIMS * CLAIM_S, max(0.0, self._early_s + CLAIM_S - age_s))
        self._claimed_in, self._claimed_s, self.claimed_us = last.number, self._env.now(), last.time_us
        self._written()
        return True

    async def _has_witnesses(self) -> bool:
        """WITNESS-1. If the target lacks one, the claim is withdrawn and everything is compared."""
        names, lost = self._witnesses.names(), list[str]()
        new_s, self._new_witness_s = self._new_witness_s, math.inf

        async def look_for(name: str) -> None:
            if not await is_there(self._target.store, name):
                lost.append(name)

        try:
            await self._replica.throttle.each(names, look_for, NEWEST, rests=False)
            if lost:
                await self._guard(0)  # it may only be unplugged
        except AtollError:
            self._new_witness_s = min(self._new_witness_s, new_s)
            raise
        self._witnessed_s = self._env.now()
        self._witnesses.forget(self._witnesses.names() if lost else names[:-NEWEST])
        if lost:
            log.warning(
                "backup %s: its target has lost %r, and may have gone back to an earlier state",
                self._target.backup.name, min(lost),
            )  # fmt: skip
            self._miss()
            await self.withdraw()
        return not lost

    async def _look(self) -> None:
        """Notice a target that is gone, has another writer or has gone back, also while no claim is written."""
        failure = self.trouble()
        doubts = failure is not None and failure.cause in _GONE
        await self._guard(self._options.guard_s if doubts else self._options.look_s)
        # New witnesses are left to the next claim, unless that is overdue.
        due_s = min(
            self._new_witness_s + 1.25 * CLAIM_S, self._witnessed_s + IDLE_LOOKS * self._options.look_s
        )
        if self._env.now() >= due_s:
            await self._has_witnesses()

    async def _guard(self, within_s: float) -> None:
        try:
            await self._target.guard(within_s)
        except AtollError as error:
            if cause_of(error) in _GONE:
                self._miss()
                await self.withdraw(was_complete_us=self.complete_us or self.was_complete_us)
            raise

    async def withdraw(
        self, folder: str = "", damaged: Sequence[str] = (), *, was_complete_us: int = 0
    ) -> None:
        """Take the claim back, because the target lacks something, or may. Without cursors, a later leader compares."""
        self._withdrawn += 1
        self._rounds.clear()
        self.complete_us, self.was_complete_us = 0, was_complete_us
        if damaged and len(self._damaged) < DAMAGED_MOST:
            self._damaged += ([folder, list(damaged)],)
        with suppress(AtollError):  # `_claim` tries again
            await self._store_setbacks()

    async def _store_setbacks(self) -> None:
        """Store a withdrawal, and the beginning or end of a failure."""
        async with self._storing:
            stored, more = self.progress, self._more(self.was_complete_us)
            if not self.complete_us and (
                stored.complete_us
                or stored.cursors
                or (stored.damaged, stored.was_complete_us) != (self._damaged, self.was_complete_us)
            ):
                await self._store(complete_us=0, cursors=(), damaged=self._damaged, more=more)
            elif bool(stored.failing) != (self._failing is not None):
                await self._store(more=more)

    # --- comparisons

    def _due(self, now_us: int) -> Plan | None:
        stored, options = self.progress, self._options
        checked = cast(CheckReport | None, stored.checked)
        answered_us = checked["asked_us"] if checked else 0
        if stored.asked_us > answered_us:
            return Plan("check", asked_us=stored.asked_us, reads_all=stored.asked_all)
        checked_us = checked["ended_us"] if checked else self._target.backup.created_us
        if abs(now_us - checked_us) >= options.check_s * SECOND_US:
            return Plan("check", asked_us=answered_us)
        if abs(now_us - stored.compared_us) >= options.compare_s * SECOND_US:
            return Plan("daily", asked_us=answered_us)
        return None

    def _begin(self, plan: Plan) -> None:
        areas = ", ".join(sorted(plan.areas)) or "everything"
        log.info("backup %s: comparing %s with its target (%s)", self._target.backup.name, areas, plan.why)
        comparison = Comparison(self._replica, self._options, self._target, self, plan)
        self._comparing[comparison] = self._env.spawn(self._compare(comparison), "backup comparison")

    @property
    def number(self) -> int:
        return self._number

    async def next_round(self) -> None:
        number = self._number
        while self._gap != frozenset() and self._covered_number <= number:
            self._covered.clear()
            await self._covered.wait()

    async def may_read(self) -> None:
        while self._host.paused():
            await self._env.sleep(self._options.round_s)
        self._target.bytes_per_s = self._share()

    async def _compare(self, comparison: Comparison) -> None:
        """Run a comparison to its end; after a failure, from its start."""
        what, pause_s = comparison.plan.why, 0.0
        while True:
            try:
                await self._target.guard(0)
                if not pause_s or self._troubles[what].cause in (*OF_ALL_KEYS, "peers"):
                    self._troubles.pop(what, None)
                await comparison.run()
                await self._abort_uploads()
                async with self._storing:
                    await self._store(**comparison.stored())
                break
            except Deposed:
                return
            except Exception as error:  # noqa: BLE001 - WORK-2
                self._failed(what, error)
                most_s = UNLISTED_S if isinstance(error, Unlisted) else self._options.retry_most_s
            pause_s = min(most_s, max(self._options.retry_s, 2 * pause_s))
            await self._pause(pause_s)
        self._troubles.pop(what, None)
        if not comparison.plan.areas:
            self.pruning_refused = comparison.pruning_refused
        comparison.close()
        del self._comparing[comparison]
        self._nudged.set()

    async def _abort_uploads(self) -> None:
        """Those of killed peers. A store that cannot list them, or a key that may not, is no failure."""

        @cache
        def busy() -> set[str]:
            return {folder for order in self.backlog.orders() for folder in order.folders()}

        def is_dead(name: str) -> bool:
            if isinstance(file := parse(name), Content):
                return file.folder not in busy()
            return name.startswith(marks.ROOT) and len(self._comparing) == 1

        name = self._target.backup.name
        await self._target.guard(self._options.guard_s)
        try:
            if aborted := await self._target.store.abort_uploads(is_dead):
                log.info("backup %s: aborted %d unfinished uploads at its target", name, aborted)
        except TargetError as error:
            log.info("backup %s: unfinished uploads may stay at its target: %s", name, error)


def _journals(stored: dict[str, Any]) -> Any:
    """What a later leader needs anew even if no key has changed: the epoch, and which journals are trusted."""
    return stored["tag"], [tuple(cursor[:2]) for cursor in stored["cursors"]]


def _lacking(epoch: Epoch, answered: set[str], partitions: Sequence[int]) -> str:
    absent = {member for partition in partitions for member in epoch.table.owners(partition)} - answered
    names = sorted(one.name for one in epoch.everybody if one.id in absent)
    return (
        f"{len(partitions):,} of {epoch.table.partitions:,} partitions have too few owners that tell their changes:"
        f" {', '.join(names[:10])} {'does' if len(names) == 1 else 'do'} not answer, or with too old a version"
    )
