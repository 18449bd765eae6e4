"""The worker that sends events to their targets.

Each lane (EVENT-4) is served by its first living owner. This peer looks for events in its own copy of the rows up to ten
times a second, which takes no messages. If it finds some, it reads the lane from a majority and sends them.

NOTIFY-1  An event is sent at least once: its row is deleted after the target has accepted it. It is sent again if the sender
    dies in between, or if two peers both consider themselves the first living owner. Receivers recognize it by its id.
NOTIFY-2  The events of one key for one target are sent in order. The next one is sent when the one before was accepted or
    dropped, or its change turned out not to have happened. Different keys do not wait for each other, nor do targets. A
    change has several rows if a client repeated the request; then only the row of the coordinator that made it is sent.
NOTIFY-3  The number of waiting events is bounded. An event is dropped after KEPT_S, if more than LANE_MOST newer ones wait
    for its target in the lane, or if the target does not exist any more. Dropped events are counted.
    Those of a target that exists are logged, and reported for DROPS_TOLD_S. Age counts from the later of an event's time
    and its place, as its coordinator's clock may have been behind. So a place in the future delays the drop.
NOTIFY-4  After a target refused an event, it is tried again with one event after a pause. The pause doubles up to
    five minutes.
NOTIFY-5  Announced events are settled even while their target refuses, as the head's history only goes back some changes.
"""

import logging
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Final, NamedTuple

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Corrupt
from peer.base.jobs.workers import Worker
from peer.base.reports.report import Backlog
from peer.objects.events import (
    ANNOUNCED,
    DONE,
    LANES,
    UNCONFIRMED,
    Event,
    column_of,
    events_space,
    place_in_row,
)
from peer.objects.store import Objects
from peer.replication.ballot import BALLOT_BYTES, counter_of
from peer.replication.env import RowStore, read_rows
from peer.replication.keys import PREFIX_BYTES, prefix_end
from peer.replication.messages import NO_GATE
from peer.replication.ownrows import OwnRows
from peer.replication.registers import judges
from peer.replication.replica import Replica
from peer.replication.value import KIND_SLICE, TOMBSTONES
from peer.services.notifications.settling import outcome
from peer.services.notifications.targets import Target, Targets
from peer.services.notifications.webhook import body_of, id_of

log = logging.getLogger("peer.notifications.sender")

SETTLE_S: Final = 15.0
"""How old an announced event is when it is settled. A change has ended by then, even with LINK-6."""
KEPT_S: Final = 3 * 86_400.0
DROPS_TOLD_S: Final = 86_400.0
LANE_MOST: Final = 4_000
RETRY: Final = Backoff(1.0, 300.0, jitter=(0.5, 1.0))
AT_ONCE: Final = 16
"""The limit for events under way to one target, and for rows that are settled or dropped at the same time."""
PAGE: Final = 500
"""How many events are read of a lane at once."""
REST_S: Final = 10.0
"""How often the events of a target that accepts nothing now are read, to settle or drop them."""
LATE_S: Final = 30.0
"""How long after its place was issued a row may appear. Rows that appear later are found when all are read (WHOLE_S)."""
SOON_S: Final = 0.1
"""The pause between two steps while there are events that can be sent."""
WHOLE_S: Final = 60.0
"""How often all rows are read, even those before which nothing was left, and how often waiting events are counted."""
TARGETS_MOST: Final = 100
"""The most targets that one peer reports to others."""


class Waiting(NamedTuple):
    """An event, and the key of its row."""

    row: bytes
    event: Event

    @property
    def chain(self) -> bytes:
        """The id of the event's Chain: the same for all events of one bucket, target and key."""
        return self.event.bucket_id + self.row[PREFIX_BYTES:-BALLOT_BYTES] + self.event.key


class Chain(NamedTuple):
    """Events of one key for one target, in order."""

    id: bytes
    events: list[Waiting]


@dataclass(slots=True)
class TargetState:
    """The state of sending to one target."""

    target: Target | None = None
    ready: deque[Chain] = field(default_factory=deque)
    """Events that were read and are sent next."""
    under_way: int = 0
    failures: int = 0
    since_us: int = 0
    """When the present series of refusals began, in µs."""
    next_s: float = 0.0
    """The earliest time for the next attempt."""
    problem: str = ""
    waiting: dict[int, tuple[int, int]] = field(default_factory=dict)
    """By lane: how many events wait, and the time of the oldest one in µs."""
    read_s: dict[int, float] = field(default_factory=dict)
    """By lane: when its events were last read."""

    def may_send(self, now_s: float) -> bool:
        """Whether another event may be sent now: the back-off has ended, and fewer than AT_ONCE are under way. After a
        refusal the limit is one, until the target accepts an event (NOTIFY-4)."""
        return self.under_way < (1 if self.failures else AT_ONCE) and now_s >= self.next_s

    def wants(self, lane: int, now_s: float) -> bool:
        """Whether it is time to read the target's events in a lane. If the target may get events now (`may_send`), it
        is time whenever fewer than AT_ONCE chains are ready. If it may not, it is time REST_S after the last
        reading."""
        if self.may_send(now_s):
            return len(self.ready) < AT_ONCE
        return now_s >= self.read_s.get(lane, 0.0) + REST_S

    def note_waiting(
        self, lane: int, count: int, found: Sequence[Waiting], dropped: Sequence[Waiting]
    ) -> None:
        """Set `waiting[lane]` to the number of events left and the time of the oldest; remove it if none is left.
        `count`: the number of this target's events in the lane. `found`: their first page. `dropped`: those in `found`
        that will not be sent."""
        gone = {one.row for one in dropped}
        if count > len(gone):
            oldest = next((one for one in found if one.row not in gone), found[-1])
            self.waiting[lane] = count - len(gone), oldest.event.time_us
        else:
            self.waiting.pop(lane, None)


class Plan(NamedTuple):
    """What to do with the events that were read of a queue."""

    chains: dict[bytes, Chain]
    """To be sent, by the id of the chain."""
    dropped: list[Waiting]
    """Not sent any more (NOTIFY-3)."""
    repeated: list[bytes]
    """Rows to be deleted, because another row reports the same change in the right order."""
    silent: list[Waiting]
    """Announced so long ago that they have to be settled (NOTIFY-5)."""


def plan_for(
    found: Sequence[Waiting], target: Target | None, count: int, busy: Collection[bytes], now_us: int,
    cautious_us: int | None = None,
) -> Plan:  # fmt: skip
    """Sort `found`, the first events of a queue, into those to send, to drop unsent (NOTIFY-3), to delete as
    duplicates, or to settle. Changes nothing.

    `count`: all events in the queue. `target` is None if it was deleted. `busy`: the ids of chains that are being sent;
    their events are left out. Also left for later: recently announced events, and done events that follow an undecided
    one in their chain."""
    plan = Plan({}, [], [], [])
    reported = {(one.chain, one.event.operation) for one in found if one.event.state == DONE}
    # Of a repeated request the last row is settled first: only that one can tell whether an earlier one made the change.
    last = {(one.chain, one.event.operation): one.row for one in found if one.event.after is not None}
    undecided: set[bytes] = set()
    for number, one in enumerate(found):
        chain, event = one.chain, one.event
        if chain in busy:
            continue
        if number < count - LANE_MOST or is_over(one, target, now_us if cautious_us is None else cautious_us):
            plan.dropped.append(one)
        elif event.state != ANNOUNCED:
            if chain not in undecided:  # otherwise an earlier change may have to be sent first (NOTIFY-2)
                plan.chains.setdefault(chain, Chain(chain, [])).events.append(one)
        elif event.operation and (chain, event.operation) in reported:
            plan.repeated.append(one.row)
        else:
            undecided.add(chain)
            is_last = one.row >= last.get((chain, event.operation), b"")
            if is_last and abs(now_us - counter_of(place_in_row(one.row))) > SETTLE_S * 1e6:
                plan.silent.append(one)
    return plan


def next_history(queued: Sequence[Waiting], announced: Waiting) -> bytes | None:
    """The first `Event.history` after an announced event in its chain. Those events wait for it (NOTIFY-2)."""
    later = (one.event for one in queued if one.row > announced.row and one.chain == announced.chain)
    return next((event.history for event in later if event.history), None)


def is_over(one: Waiting, target: Target | None, now_us: int) -> bool:
    """Whether an event has to be dropped: its target is gone (None) or does not serve its tenant, or it is older than
    KEPT_S (NOTIFY-3)."""
    time_us = max(one.event.time_us, counter_of(place_in_row(one.row)))
    return target is None or not target.serves(one.event.tenant) or time_us < now_us - KEPT_S * 1e6


class Sender(Worker):
    """Sends the events in the lanes that this peer serves."""

    name = "notifications"
    every_s = 1.0

    def __init__(self, replica: Replica, rows: RowStore, objects: Objects, targets: Targets) -> None:
        """`rows`: this peer's own copy of the rows, in which it looks for events without messages."""
        super().__init__(replica.env)
        self._replica = replica
        self._rows = rows
        self._own = OwnRows(replica, rows)
        self._objects = objects
        self._targets = targets
        self._lines: dict[str, TargetState] = {}
        self._drops: dict[str, tuple[int, float]] = {}
        """By target: how many events were dropped lately, and until when that is reported."""
        self._busy: set[bytes] = set()
        """The ids of chains that are ready or under way."""
        self._own_from: dict[bytes, bytes] = {}
        """By queue: the first row that this peer's own copy may still have. A queue is the prefix of the rows that a
        target has in a lane."""
        self._from: dict[bytes, bytes] = {}
        """By queue: the first row that a majority may still have. This peer may lack rows for a while."""
        self._counted: dict[bytes, float] = {}
        """By queue: when its events were last counted."""
        self._sequence = -1
        self._empty: bool | None = None
        """Whether no lane has a row as of the commit `_sequence`; None if that was not looked up."""
        self._whole_s = 0.0
        self._tag = -1
        self._first = 0
        """The lane that is read first. It changes with each step, so that no lane always waits for the others."""
        self.detail = dict.fromkeys(("sent", "refused", "dropped", "settled"), 0)

    def queue(self) -> int:
        """The number of events that wait in the lanes that this peer serves, as last counted."""
        return sum(count for line in self._lines.values() for count, _ in line.waiting.values())

    def oldest_s(self) -> float | None:
        """The age in seconds of the oldest waiting event in the lanes that this peer serves, as last read; None if none
        waits."""
        since = [since_us for line in self._lines.values() for _, since_us in line.waiting.values()]
        return max(0.0, (self.env.wall_us() - min(since)) / 1e6) if since else None

    def rest_s(self) -> float:
        """Return the pause before the next step in seconds; it is shorter while a target with waiting events may get
        one (`TargetState.may_send`)."""
        return SOON_S if any(line.may_send(self.env.now()) for line in self._lines.values()) else self.every_s

    def info(self) -> dict[str, Backlog]:
        """Return, by target name, how many events wait in this peer's lanes, the time of the oldest, and since when and
        why the target refuses. Only targets with events waiting, under way or dropped are listed, at most TARGETS_MOST.
        Times are µs since 1970, 0 if there is none. Other peers ask for this."""
        told: dict[str, Backlog] = {}
        for name in sorted({*self._lines, *filter(self._dropped, self._drops)})[:TARGETS_MOST]:
            line = self._lines.get(name, TargetState())
            counts = list(line.waiting.values())
            told[name] = {
                "waiting": sum(count for count, _ in counts),
                "oldest_us": min((since_us for _, since_us in counts), default=0),
                "refuses_since_us": line.since_us if line.failures else 0,
                "problem": line.problem,
                "dropped": self._dropped(name),
            }
        return told

    def _dropped(self, name: str) -> int:
        count, until_s = self._drops.get(name, (0, 0.0))
        return count if self.env.now() < until_s else 0

    def _note_dropped(self, name: str, count: int) -> None:
        if not (before := self._dropped(name)):
            log.warning("events for the target %s are dropped: too many wait, or they are too old", name)
            self._drops = {other: drops for other, drops in self._drops.items() if self._dropped(other)}
        self._drops[name] = before + count, self.env.now() + DROPS_TOLD_S

    async def step(self) -> bool:
        """Look once for events in the lanes that this peer serves, and start sending them, or settle or drop them. An
        AtollError in serving one lane goes to `last_error`, and the others are still served. `last_error` is cleared if
        no event is known to wait or be under way. Always returns False: the next
        look is due after the worker's pause."""
        now_s = self.env.now()
        if self._is_idle():
            return False
        if self._replica.tag != self._tag or now_s >= self._whole_s:
            # Another owner may have served the lanes until now, and rows may have appeared late.
            self._tag, self._whole_s = self._replica.tag, now_s + WHOLE_S
            self._own_from.clear()
            self._from.clear()
        self._first = (self._first + 1) % LANES
        for number in range(LANES):
            lane = (self._first + number) % LANES
            for name in await self._waiting_in(lane):
                line = self._lines.setdefault(name, TargetState())
                if line.wants(lane, self.env.now()):
                    try:
                        await self._serve(lane, name, line)
                    except AtollError as error:  # the other lanes have other owners, which may answer
                        self.last_error = str(error)
        for name in [name for name, line in self._lines.items() if not line.waiting and not line.under_way]:
            del self._lines[name]
        if not self._lines:
            self.last_error = ""
            self._counted.clear()
        return False

    # --- this peer's own copy of the rows

    def _is_idle(self) -> bool:
        """Whether nothing is under way, nothing was committed since the last step, and no lane has a row."""
        if self._lines or self._sequence != self._rows.sequence:
            self._sequence, self._empty = self._rows.sequence, None
        elif self._empty is None:
            space = events_space(self._replica.epoch.partition_power)
            self._empty = not any(any(self._targets_in(space.prefix(lane))) for lane in range(LANES))
        return bool(self._empty)

    async def _waiting_in(self, lane: int) -> list[str]:
        """Return the names of the targets for which this peer's copy has events in a lane; [] if another peer serves
        the lane. For each target that is not returned, clears its count of waiting events in this lane."""
        prefix = events_space(self._replica.epoch.partition_power).prefix(lane)
        found = []
        if self._own.is_mine(prefix):
            names = await read_rows(self.env, self._rows, lambda: list(self._targets_in(prefix)))
            found = [name for name in names if await self._has_rows(prefix + column_of(name))]
        for name, line in self._lines.items():
            if name not in found:
                line.waiting.pop(lane, None)
        return found

    def _targets_in(self, prefix: bytes) -> Iterator[str]:
        """Yield the targets that have rows in a lane, tombstones included."""
        start, end = prefix, prefix_end(prefix)
        while page := self._rows.scan("rows", start, end, 1):
            name = page[0][0][PREFIX_BYTES:].partition(b"\0")[0]
            yield name.decode()
            start = prefix + name + b"\1"

    async def _has_rows(self, prefix: bytes) -> bool:
        """Whether this peer's copy of the queue `prefix` has a row that is not a tombstone, from the cursor in
        `_own_from` on. If not, advances the cursor, so that later calls skip old tombstones."""
        latest = self._latest(prefix)
        if await self._live(prefix, self._own_from.get(prefix, prefix), 1):
            return True
        self._own_from[prefix] = latest
        return False

    def _latest(self, prefix: bytes) -> bytes:
        """Return the key in the queue `prefix` for the time LATE_S ago. Cursors stop there, because new rows are still
        expected after it."""
        late_us = max(0, self.env.wall_us() - int(LATE_S * 1e6))
        return prefix + late_us.to_bytes(8, "big")

    async def _live(self, prefix: bytes, start: bytes, most: float = inf) -> int:
        """Count this peer's own rows with this prefix, from `start` on, that are not tombstones. Stop early at `most`
        or more."""
        end, count = prefix_end(prefix), 0
        while start and count < most:
            page = await read_rows(self.env, self._rows, partial(self._rows.scan, "rows", start, end, PAGE))
            count += sum(row[KIND_SLICE] < TOMBSTONES for _, row in page)
            start = page[-1][0] + b"\0" if len(page) == PAGE else b""
            if start:  # let other tasks run: a busy bucket leaves a million tombstones an hour
                await self.env.sleep(0)
        return count

    async def _count(self, prefix: bytes, known: int, least: int) -> int:
        """Estimate how many events wait in the queue `prefix`. `least`: how many were just read; below PAGE, that is
        the result. A longer queue is counted in this peer's own rows, at most every WHOLE_S. In between, `known`, the
        previous result, is used. The result is never below `least`."""
        if least < PAGE:
            return least
        if self.env.now() < self._counted.get(prefix, 0.0) + WHOLE_S:
            return max(known, least)
        self._counted[prefix] = self.env.now()
        return max(least, await self._live(prefix, self._from.get(prefix, prefix)))

    # --- one lane

    async def _serve(self, lane: int, name: str, line: TargetState) -> None:
        """Read up to PAGE events that wait for the target `name` in a lane, update `line`, and send, drop or settle
        them as `plan_for` decides. Sending runs in the background, and starts only if `line.may_send`."""
        busy = frozenset(self._busy)
        queue = events_space(self._replica.epoch.partition_power).prefix(lane) + column_of(name)
        start = self._from.get(queue, queue)
        found = await self._read(lane, queue)
        last_done = {one.chain: one.row for one in found if one.event.state == DONE and one.chain not in busy}
        if not line.may_send(self.env.now()):
            last_done.clear()
        elif last_done:
            # A listing is no snapshot. Only one that begins after an event is done has all earlier ones (NOTIFY-2).
            self._from[queue] = start
            found = await self._read(lane, queue)
        line.target = await self._targets.known(name)
        line.read_s[lane] = self.env.now()
        if not found:
            line.waiting.pop(lane, None)
            return
        count = await self._count(queue, line.waiting.get(lane, (0, 0))[0], len(found))
        # Events that were sent while the rows were read may still be among the rows.
        times = self.env.wall_us(), self.env.clocks.cautious_us()
        plan = plan_for(found, line.target, count, busy | self._busy, *times)
        line.note_waiting(lane, count, found, plan.dropped)
        for chain in plan.chains.values() if line.may_send(self.env.now()) else ():
            if events := [one for one in chain.events if one.row <= last_done.get(chain.id, b"")]:
                self._busy.add(chain.id)
                line.ready.append(Chain(chain.id, events))
        self._start_sending(line)
        if len(plan.dropped) == PAGE:
            del line.read_s[lane]  # there may be more to drop
        if line.target and (lost := sum(line.target.serves(one.event.tenant) for one in plan.dropped)):
            self._note_dropped(name, lost)
        await self._replica.throttle.each(plan.dropped, self._drop, AT_ONCE)
        await self._replica.throttle.each(plan.repeated, self._delete, AT_ONCE)
        await self._replica.throttle.each(plan.silent, partial(self._settle, found), AT_ONCE)

    async def _read(self, lane: int, queue: bytes) -> list[Waiting]:
        """Return the first page of events in a queue, read from a majority, without those that cannot be decoded. Moves
        the queue's cursor in `_from` up to the first event, but not beyond `_latest`. A decoding error goes to
        `last_error`."""
        latest, found = self._latest(queue), []
        for column, payload in await self._entries(lane, queue):
            try:
                found.append(Waiting(queue[:PREFIX_BYTES] + column, Event.decode(payload)))
            except Corrupt as error:  # most likely written by a newer version
                self.last_error = str(error)
        self._from[queue] = min(found[0].row, latest) if found else latest
        return found

    async def _entries(self, lane: int, queue: bytes) -> Sequence[tuple[bytes, bytes]]:
        """Return the first page of a queue from its cursor in `_from` on, read from a majority, as pairs of the row key
        without the lane's prefix and the payload. Tombstones are skipped; () if nothing else is left."""
        space = events_space(self._replica.epoch.partition_power)
        start: bytes | None = self._from.get(queue, queue)[PREFIX_BYTES:]
        end = prefix_end(queue)[PREFIX_BYTES:]
        while start is not None:
            page = await self._replica.scans.page(space, start, end, PAGE, NO_GATE, shard=lane)
            if page.entries:
                return page.entries
            start = None if page.bound is None else page.bound + b"\0"  # perhaps only tombstones
        return ()

    async def _drop(self, one: Waiting) -> None:
        """Delete an event that is not sent any more, and count it as dropped (NOTIFY-3)."""
        await self._delete(one.row)
        self.detail["dropped"] += 1

    async def _settle(self, queued: Sequence[Waiting], one: Waiting) -> None:
        """Delete an announced event if its change did not happen, else mark it as done (EVENT-3). A row that has changed
        meanwhile stays. Then wake the worker."""
        event, place = one.event, place_in_row(one.row)
        made = await outcome(self._replica, self._objects, event, place, next_history(queued, one))
        done = event.done({UNCONFIRMED: True} if made is None else {})
        wanted = None if made is False else done.encode()
        result = await self._replica.registers.change(one.row, judges.replace(event.encode(), wanted))
        if made is None and result.done:
            log.warning(
                "the event %s of the bucket %s is sent as unconfirmed: its change was interrupted, and may have failed",
                id_of(event, place),
                event.bucket,
            )
        self.detail["settled"] += 1
        self.wake()

    async def _delete(self, row: bytes) -> None:
        """Delete the row of an event on a majority, whatever its state."""
        await self._replica.registers.change(row, judges.delete)

    # --- one target

    def _start_sending(self, line: TargetState) -> None:
        """Start sending the events that are ready, as many at once as the target may get now."""
        while line.ready and line.may_send(self.env.now()):
            line.under_way += 1
            self.env.spawn(self._send(line, line.ready.popleft()), "notification")

    async def _send(self, line: TargetState, chain: Chain) -> None:
        """Send a chain's events in order, until the target refuses one or is gone (NOTIFY-2). An AtollError goes to
        `last_error`, and pauses the target for `RETRY.first_s`.

        Then release the chain, and start the next ones in `line.ready`. If `line.may_send` is False, empty `line.ready`
        instead; the rows stay and are read again later. Wakes the worker if `line.ready` is empty."""
        try:
            for one in chain.events:
                if not await self._deliver(line, one):
                    break
        except AtollError as error:
            self.last_error = str(error)
            line.next_s = self.env.now() + RETRY.first_s  # without a pause it would be sent again at once
        finally:
            line.under_way -= 1
            self._busy.discard(chain.id)
        if not line.may_send(self.env.now()):
            self._busy.difference_update(waiting.id for waiting in line.ready)
            line.ready.clear()
        self._start_sending(line)
        if not line.ready:
            self.wake()

    async def _deliver(self, line: TargetState, one: Waiting) -> bool:
        """Send an event, and return whether the target accepted it. Acceptance ends the target's back-off and deletes
        the row; a refusal goes to `_refused`. Returns False without sending if the target is gone. Raises AtollError if
        the target's secret cannot be unsealed, or the row cannot be deleted."""
        row, event = one
        if line.target is None:
            return False
        place = place_in_row(row)
        problem = await self._targets.send(line.target, id_of(event, place), body_of(event, place))
        if problem:
            self._refused(line, problem)
            return False
        line.failures, line.next_s, line.problem = 0, 0.0, ""
        self.detail["sent"] += 1
        self.did()
        await self._delete(row)
        return True

    def _refused(self, line: TargetState, problem: str) -> None:
        """Count a refusal. Unless the target is in a back-off already, keep `problem` and start one, which is jittered
        and doubles each time, up to `RETRY.most_s` (NOTIFY-4)."""
        self.detail["refused"] += 1
        now_s = self.env.now()
        if now_s < line.next_s:
            return  # the event was under way when another one was refused, which has set the pause already
        if not line.failures:
            line.since_us = self.env.wall_us()
        line.next_s = now_s + RETRY.spread(RETRY.pause_s(line.failures), self.env.rng.random)
        line.failures += 1
        line.problem = problem
