"""Tracks how much data the cluster stored on each of the last 30 days, and predicts when it will be full.

A sample is a pair of a time, in seconds since 1970, and a size in bytes. `Sampler` stores the samples, and
`with_forecast` adds the forecast to the cluster's status.

GROW-1  A sample is the size of the data without copies and parity, so another disk, erasure code or number of
    replicas does not change it. None is taken while data is moved, or much of it awaits coding. The size is estimated
    from the disks' usage, so it is too high until a member has deleted the data that it handed over.
GROW-2  A peer takes and stores a sample only if its disk has just written something else, so that an idle disk can
    spin down. A day without a sample is a day without change. Answers come from memory.
GROW-3  Every peer reports its samples, and stores those of the others with its own. The last one of each day (UTC)
    counts.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from statistics import median_low
from typing import NoReturn

from peer.base.jobs.env import Env
from peer.base.jobs.loops import every
from peer.base.jobs.workers import Notes
from peer.base.reports.records import Room
from peer.base.reports.report import Sample
from peer.base.words import counted
from peer.health.status.capacity import forecast
from peer.health.status.members import Snapshot
from peer.health.status.verdict.rules import moves

KEY = b"growth"
"""The key under which a peer stores its samples."""
DAY_S = 86_400
DAYS = 30
WEEK = 7
HORIZON_DAYS = 365
"""No forecast is made for a later day."""
LOOK_S = 60.0
"""How often the sampler checks for writes. It is less than the time after which a disk spins down."""
AHEAD_S = 600
"""A sample from further in the future was taken with a wrong clock."""
PATIENCE_S = 3600.0
"""If the clock has jumped back, stored samples seem to be in the future. They are dropped only this long after the
peer's start, so that there is time to correct the clock."""
RECODING_PART = 0.05
"""If more than this fraction of the data waits to be erasure-coded, no sample is taken."""


def merged(samples: Iterable[Sample], now_s: int) -> list[Sample]:
    """Keep the last sample of each day, in order. All days that are more than DAYS ago count as one day."""
    today = now_s // DAY_S
    last_by_day: dict[int, Sample] = {}
    for at_s, size in sorted({(at_s, size) for at_s, size in samples if at_s <= now_s + AHEAD_S}):
        last_by_day[_day_within(at_s, first=today - DAYS - 1, last=today)] = at_s, size
    return list(last_by_day.values())


def daily(samples: Iterable[Sample], now_s: int) -> list[int]:
    """The size at the end of each of the last DAYS days, and today. The list is shorter if the samples begin later."""
    today = now_s // DAY_S
    by_day = {
        _day_within(at_s, first=today - DAYS, last=today): size for at_s, size in merged(samples, now_s)
    }
    sizes: list[int] = []
    for day in range(min(by_day, default=today + 1), today + 1):
        sizes.append(by_day[day] if day in by_day else sizes[-1])
    return sizes


def _day_within(at_s: int, *, first: int, last: int) -> int:
    """The number of the day of `at_s`. Earlier days count as the day `first`, and later days as `last`."""
    return max(first, min(at_s // DAY_S, last))


def growth_a_day(sizes: Sequence[int]) -> int:
    """The usual growth in bytes per day, from the `sizes` of successive days; 0 with less than a week of them.

    It is the median growth over all periods of a week, so weekly backups count, but a single import or deletion does
    not. A short history uses shorter periods. The result is between 0 and twice the rate of the last week, so that
    growth that has ended is not extrapolated.
    """
    if len(sizes) <= WEEK:
        return 0
    period_days = min(WEEK, (len(sizes) - 1) // 3)
    usual = median_low(after - before for before, after in zip(sizes, sizes[period_days:], strict=False))
    return max(0, min(usual // period_days, 2 * (sizes[-1] - sizes[-1 - WEEK]) // WEEK))


def days_left(room_bytes: float, growth_bytes: int) -> int | None:
    """The days until `room_bytes` are used up, at `growth_bytes` a day. The result is rounded, and at least 1.

    It is None without free space or growth, and beyond HORIZON_DAYS.
    """
    if not 0 < room_bytes <= growth_bytes * HORIZON_DAYS:
        return None
    days = room_bytes / growth_bytes
    step = 1 if days < 30 else 5 if days < 100 else 10
    return max(1, round(days / step) * step)


def estimate_per_partition(snapshot: Snapshot) -> forecast.Stored | None:
    """The bytes of data in an average partition; None while the estimate would be unreliable (GROW-1).

    Only members that have all their copies are used. The result has three fields for bytes: `small` (chunks too small
    for an erasure code), `coded`, and `copies` (large chunks that are not coded).
    """
    epoch = snapshot.epoch
    complete = [member.id for member in snapshot.answering if member.id not in snapshot.lacking_copies]
    reports = {member: snapshot.info(member) for member in complete if "used_bytes" in snapshot.info(member)}
    is_data_moving = epoch.unsettled or bool(moves(snapshot))
    # After a change of the code, each member must first count the data that it has to recode, its "misplaced" data.
    have_all_counted = all(map(snapshot.has_counted_misplaced, reports))
    if is_data_moving or not have_all_counted:
        return None
    if not any(map(epoch.table.partitions_of, reports)):
        return None
    data = forecast.estimate_stored(epoch, reports)
    # A chunk that is being coded is stored both as copies and as fragments, and would count twice.
    return None if epoch.code is not None and data.copies > RECODING_PART * data.total else data


def _current_samples(snapshot: Snapshot, per_partition: forecast.Stored | None, now_s: int) -> list[Sample]:
    """The merged samples of all members, and a new one if the present size is known and differs from the last."""
    known = merged((sample for info in snapshot.infos.values() for sample in info.get("growth", ())), now_s)
    if per_partition is None:
        return known
    size = round(per_partition.total * snapshot.epoch.table.partitions)
    if not known:
        return [(now_s, size)]
    last_s, last_size = known[-1]
    return known if size == last_size else merged([*known, (max(now_s, last_s + 1), size)], now_s)


def with_forecast(room: Room, snapshot: Snapshot, now_s: int) -> Room:
    """Add the sizes of the last days and, if possible, a forecast to `room`, the status of the free space."""
    epoch, data = snapshot.epoch, estimate_per_partition(snapshot)
    sizes = daily(_current_samples(snapshot, data, now_s), now_s)
    room = {**room, "daily_bytes": sizes}
    if growth := growth_a_day(sizes[:-1]):  # today is not over
        room["growth_bytes"] = growth
    if data is None or not data.total:
        return room
    space_per_byte = 1.0
    if (code := epoch.code) is not None:
        # The figure for free space assumes that all new data is coded. Small objects stay copies, and so use it up faster.
        replicas, fragments_per_chunk = epoch.table.width, code.width
        cost_of_small_byte = replicas * code.k / fragments_per_chunk  # if a byte of a coded object costs 1
        space_per_byte += data.small / data.total * (cost_of_small_byte - 1)
    if days := days_left(room["bytes"] / space_per_byte, growth):
        room["full_in_days"] = days
        room["message"] += f"; full in about {counted(days, 'day')}"
    return room


class Sampler:
    """Keeps this peer's `samples` up to date, and stores them in `notes`.

    `sequence()` grows with every commit to this peer's disk, and `polled()` asks all members for their reports.
    """

    def __init__(
        self, env: Env, notes: Notes, sequence: Callable[[], int], polled: Callable[[], Awaitable[Snapshot]]
    ) -> None:
        self._env = env
        self._notes = notes
        self._sequence = sequence
        self._polled = polled
        self._last_sequence = -1  # starting has written to the disk, so the first check takes a sample
        self._started_s = env.now()
        self.samples: list[Sample] = [(at_s, size) for at_s, size in notes.load(KEY, ())]

    async def watch(self) -> NoReturn:
        await every(self._env, LOOK_S, self.check, "a sample of the used space", at_once=False)

    async def check(self) -> None:
        """Bring today's sample up to date, if the disk has written since the last call (GROW-2)."""
        if self._sequence() == self._last_sequence:
            return
        try:
            await self._take_sample()
        finally:
            # Read it again, so that storing the sample does not count as a new write.
            self._last_sequence = self._sequence()

    async def _take_sample(self) -> None:
        snapshot = await self._polled()
        now_s = self._env.clocks.cautious_us() // 1_000_000
        clock_jumped_back = any(at_s > now_s + AHEAD_S for at_s, _ in self.samples)
        is_time_unknown = now_s == 0  # the clock has not been checked against the other peers yet
        has_just_started = self._env.now() < self._started_s + PATIENCE_S
        if is_time_unknown or (clock_jumped_back and has_just_started):
            return
        samples = _current_samples(snapshot, estimate_per_partition(snapshot), now_s)
        if samples != self.samples:
            await self._notes.keep(KEY, samples)
            self.samples = samples
