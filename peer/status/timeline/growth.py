"""The stored data of the last 30 days, and when the cluster is full if it goes on growing.

GROW-1  A sample is the size of the data without copies and parity, so another disk, code or number of replicas does not
    change it. None is taken while data moves or is recoded. Copies that former owners have yet to delete do count.
GROW-2  A peer takes and stores a sample only if its disk has just written something else. A day without a sample is a
    day without change. Answers come from memory.
GROW-3  Every peer reports its samples, and stores those of the others with its own. The last of each day (UTC) counts.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from statistics import median_low
from typing import NoReturn

from peer.base.words import counted
from peer.jobs.env import Env
from peer.jobs.loops import every
from peer.jobs.workers import Notes
from peer.reports.records import Room
from peer.reports.report import Sample
from peer.status.capacity import forecast
from peer.status.members import Snapshot
from peer.status.verdict.health import moves

KEY = b"growth"
DAY_S = 86_400
DAYS = 30
WEEK = 7
HORIZON_DAYS = 365
LOOK_S = 60.0
"""Less than the time after which a disk spins down."""
AHEAD_S = 600
"""A sample from further in the future is of a wrong clock."""
PATIENCE_S = 3600.0
"""How long a clock that has gone back has to be corrected, before the samples that it puts in the future are dropped."""
RECODING_PART = 0.05


def merged(samples: Iterable[Sample], now_s: int) -> list[Sample]:
    """The last sample of today and of each of the DAYS before, and the newest older one; oldest first."""
    first = now_s // DAY_S - DAYS
    past = sorted({(at_s, size) for at_s, size in samples if at_s <= now_s + AHEAD_S})
    return list({max(first - 1, min(one[0], now_s) // DAY_S): one for one in past}.values())


def daily(samples: Iterable[Sample], now_s: int) -> list[int]:
    """The size at the end of each of the last DAYS, and today; shorter if the samples begin later."""
    today, sizes = now_s // DAY_S, list[int]()
    by_day = {max(today - DAYS, min(at_s // DAY_S, today)): size for at_s, size in merged(samples, now_s)}
    for day in range(min(by_day, default=today + 1), today + 1):
        sizes.append(by_day[day] if day in by_day else sizes[-1])
    return sizes


def growth_a_day(sizes: Sequence[int]) -> int:
    """The usual growth, from the sizes of successive days; 0 if there is none, or with less than a week.

    It is the median growth over all stretches of a week, so weekly backups count and one import or deletion does not.
    A short history has shorter stretches. The last week sets a limit, so that growth which has ended is not carried on."""
    if len(sizes) <= WEEK:
        return 0
    stretch = min(WEEK, (len(sizes) - 1) // 3)
    usual = median_low(after - before for before, after in zip(sizes, sizes[stretch:], strict=False))
    return max(0, min(usual // stretch, 2 * (sizes[-1] - sizes[-1 - WEEK]) // WEEK))


def days_left(room_bytes: float, growth_bytes: int) -> int | None:
    """Rounded, and 1 at least; None without room or growth, and beyond HORIZON_DAYS."""
    if not 0 < room_bytes <= growth_bytes * HORIZON_DAYS:
        return None
    days = room_bytes / growth_bytes
    step = 1 if days < 30 else 5 if days < 100 else 10
    return max(1, round(days / step) * step)


def measured(snapshot: Snapshot) -> forecast.Stored | None:
    """The data by the members that have all their copies; None while the reports cannot tell (GROW-1)."""
    epoch = snapshot.epoch
    whole = [one.id for one in snapshot.answering if one.id not in snapshot.lacking_copies]
    told = {one: snapshot.info(one) for one in whole if "used_bytes" in snapshot.info(one)}
    if epoch.unsettled or moves(snapshot) or not all(map(snapshot.has_counted_misplaced, told)):
        return None
    if not any(map(epoch.table.partitions_of, told)):
        return None
    data = forecast.stored(epoch, told)
    # A chunk that is being coded is there in both forms.
    return None if epoch.seats is not None and data.copies > RECODING_PART * data.total else data


def _samples(snapshot: Snapshot, data: forecast.Stored | None, now_s: int) -> list[Sample]:
    """Those of all members, and one of `data` if it differs from the last."""
    known = merged((one for info in snapshot.infos.values() for one in info.get("growth", ())), now_s)
    if data is None:
        return known
    size = round(data.total * snapshot.epoch.table.partitions)
    if not known:
        return [(now_s, size)]
    last_s, last = known[-1]
    return known if size == last else merged([*known, (max(now_s, last_s + 1), size)], now_s)


def judged(room: Room, snapshot: Snapshot, now_s: int) -> Room:
    """`room` with the sizes of the last days and, if one can be made, the forecast."""
    epoch, data = snapshot.epoch, measured(snapshot)
    sizes = daily(_samples(snapshot, data, now_s), now_s)
    room = {**room, "daily_bytes": sizes}
    if growth := growth_a_day(sizes[:-1]):  # today is not over
        room["growth_bytes"] = growth
    if data is None or not data.total:
        return room
    cost = 1.0
    if epoch.seats is not None:
        # `room` is for large objects, and small ones stay copies.
        code = epoch.seats.code
        cost += data.small / data.total * (epoch.table.width * code.k / code.width - 1)
    if days := days_left(room["bytes"] / cost, growth):
        room["full_in_days"] = days
        room["message"] += f"; full in about {counted(days, 'day')}"
    return room


class Sampler:
    """Keeps this peer's `samples`. `sequence()` grows with every commit of its disk; `polled()` asks all members."""

    def __init__(
        self, env: Env, notes: Notes, sequence: Callable[[], int], polled: Callable[[], Awaitable[Snapshot]]
    ) -> None:
        self._env = env
        self._notes = notes
        self._sequence = sequence
        self._polled = polled
        self._seen = -1  # a start writes
        self._started_s = env.now()
        self.samples: list[Sample] = [(at_s, size) for at_s, size in notes.load(KEY, ())]

    async def watch(self) -> NoReturn:
        await every(self._env, LOOK_S, self.check, "a sample of the used space", at_once=False)

    async def check(self) -> None:
        """Bring today's sample up to date, if the disk has written since the last call (GROW-2)."""
        if self._sequence() == self._seen:
            return
        try:
            await self._sample()
        finally:
            self._seen = self._sequence()

    async def _sample(self) -> None:
        snapshot = await self._polled()
        now_s = self._env.clocks.cautious_us() // 1_000_000
        went_back = any(at_s > now_s + AHEAD_S for at_s, _ in self.samples)
        if not now_s or (went_back and self._env.now() < self._started_s + PATIENCE_S):
            return
        samples = _samples(snapshot, measured(snapshot), now_s)
        if samples != self.samples:
            await self._notes.keep(KEY, samples)
            self.samples = samples
