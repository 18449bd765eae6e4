"""Goal (BACKUP-1): a key counts as copied only by a run that began after its change, and orders arrive complete."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from atoll.errors import Unavailable
from peer.replication.ballot import ceiling
from peer.runtime.realenv import LoopEnv
from peer.services.backup.copier import SyncResult
from peer.services.backup.file_writer import PutOutcomeUnknown
from peer.services.backup.items import Item, Page
from peer.services.backup.leader import backlog
from peer.services.backup.leader.backlog import Backlog
from peer.services.backup.options import DEFAULT
from peer.services.backup.target.store import TargetError
from peer.services.backup.worker import SESSION_TIMEOUT_S, BackupWorker, Order
from tools.lab.sim.machine.loop import VirtualLoop

KEY = Order("photos", b"a")
CLAIM_US = 5000
OPTIONS = replace(DEFAULT, compare_s=500.0)


class Run(SimpleNamespace):
    """One call of `BackupInstance.sync`. It lasts until `end` is set."""


class BacklogSim:
    """A leader's backlog and one worker. It is their replica and their target as well."""

    tag, me, name = 1, "peer", "photos"
    epoch = SimpleNamespace(member=lambda _: None)
    throttle = SimpleNamespace(lanes=lambda most: most)
    gone_us = scan = None

    def __init__(self) -> None:
        self.env = LoopEnv(asyncio.get_running_loop())
        self.is_silent = False
        self.size = 1
        self.runs: asyncio.Queue[Run] = asyncio.Queue()
        self.copied: list[tuple[int, int | None]] = []
        """For each finished run, the time of its first change by the leader and by the worker."""
        self.backlog = Backlog(
            self, OPTIONS, "offsite", b"", lambda _: [self.me], lambda: (0, CLAIM_US), lambda *_: None,
            on_copied=lambda job, done: self.copied.append((job.first_change_us, done.changed_us)),
        )  # fmt: skip
        self.worker = BackupWorker(self, DEFAULT, int)
        self.env.spawn(self._work(), "worker")

    async def _work(self) -> None:
        while True:
            if self.worker.paused or not await self.worker.step():
                await self.worker.rest(60)

    def may_be_alive(self, member: str) -> bool:
        return True

    def send(self, member: str, message: Any, deadline_s: float, done: Callable[[Any], None]) -> None:
        if self.is_silent:
            done(Unavailable("no answer"))
        else:
            self.worker.on_sync(self, message, done)

    def batched(self, lane: int) -> int:
        return 0

    def area(self, name: str) -> BacklogSim:
        return self

    async def page(self, key: bytes, noted: dict[bytes, bytes], start: bytes) -> Page:
        self._noted = noted
        return Page([Item("0" * 32, True, 0, 0, {}, self.size, None)], b"next")

    async def sync(
        self, area: Any, key: bytes, _: bool, noted: Any, distrusted: Any, after_us: int
    ) -> SyncResult:
        page, end = await area.page(key, noted), self.env.future()
        self.runs.put_nowait(
            Run(page=page, noted=self._noted, distrusted=distrusted, after_us=after_us, end=end)
        )
        return await end

    async def begun(self) -> Run:
        return await asyncio.wait_for(self.runs.get(), 100)

    async def finish(self, run: Run | None = None, **outcome: Any) -> Run:
        """End this run or the next, and let the leader hear of it."""
        run = run or await self.begun()
        run.end.set_result(SyncResult(**outcome))
        await asyncio.sleep(1)
        return run


def simulated(story: Callable[[BacklogSim], Awaitable[None]]) -> Callable[[], None]:
    async def main() -> None:
        world = BacklogSim()
        try:
            await story(world)
        finally:
            await world.env.close()

    return lambda: VirtualLoop().run(main())


@simulated
async def test_an_order_and_its_outcome_arrive_complete(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1, {b"row": ceiling(20)})
    world.backlog.add(KEY._replace(distrusted=("damaged",)), None, 1, {b"row": ceiling(10)})
    world.backlog.add(KEY, None, 1, {b"other row": ceiling(30)})
    run = await world.finish(changed_us=15)
    assert run.noted == {b"row": ceiling(20), b"other row": ceiling(30)}
    assert (run.distrusted, run.after_us, run.page.next) == (("damaged",), CLAIM_US, b"next")
    assert world.copied == [(10, 15)] and world.backlog.first_open_round() is None


@simulated
async def test_a_peer_that_only_takes_orders_adds_no_queue_to_that_of_the_leader(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1, {})
    await world.begun()
    assert (len(world.backlog), world.worker.queue()) == (1, 0)


@simulated
async def test_changes_overtake_the_keys_of_a_comparison_also_if_it_has_queued_them(
    world: BacklogSim,
) -> None:
    for number in range(500):
        world.backlog.add(Order("photos", b"%d" % number), None, 1, watcher=lambda _: None)
    for key in (b"499", b"new"):
        world.backlog.add(Order("photos", key), None, 2, {key: ceiling(1)})
    assert {row for _ in range(3) for row in (await world.begun()).noted} == {b"499", b"new"}


async def refuse(world: BacklogSim, run: Run | None = None) -> None:
    (run or await world.begun()).end.set_exception(TargetError("too many parts", "refused"))
    await asyncio.sleep(0.9)


@simulated
async def test_an_upload_that_is_refused_twice_waits_until_its_key_is_added_again(world: BacklogSim) -> None:
    outcomes: list[bool | None] = []
    world.backlog.add(KEY, None, 1, watcher=outcomes.append)
    await refuse(world)
    (await world.begun()).end.set_exception(TargetError("the first part is too large"))
    await refuse(world)
    world.backlog.retry_now()  # as by `status --wait`
    await asyncio.sleep(OPTIONS.compare_s)
    assert world.runs.empty() and outcomes == [None] and world.backlog.first_open_round() == 1
    world.backlog.add(KEY, None, 2, watcher=outcomes.append)
    await refuse(world)
    await asyncio.sleep(2 * OPTIONS.compare_s - 10)
    assert world.runs.empty() and outcomes == [None, None]
    await world.finish()
    await asyncio.sleep(3 * OPTIONS.compare_s)
    assert world.runs.empty() and world.backlog.oldest_failure() is None


@simulated
async def test_a_check_ends_the_pause_after_a_first_refusal(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1)
    for _ in range(8):  # these make the pause minutes long
        (await world.runs.get()).end.set_exception(TargetError("the first part is too large"))
    await refuse(world, await world.runs.get())
    world.backlog.add(KEY, None, 2, watcher=lambda _: None)
    await asyncio.sleep(5)
    assert not world.runs.empty()


@simulated
async def test_a_key_that_changes_during_a_refused_upload_is_tried_again(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1)
    await refuse(world)
    second = await world.begun()
    world.backlog.add(KEY, None, 2, {b"row": ceiling(20)})
    await refuse(world, second)
    assert (await world.finish()).noted == {b"row": ceiling(20)} and not world.backlog


@simulated
async def test_a_change_from_the_future_has_no_known_time(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1, {b"row": ceiling(1 << 62)})
    await world.finish()
    assert world.copied == [(0, None)]


@simulated
async def test_changes_during_a_run_hold_their_earliest_round_until_the_next(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1, {b"row": ceiling(10)})
    first = await world.begun()
    world.backlog.add(KEY, None, 2, {b"row": ceiling(20)})
    world.backlog.add(KEY, None, 3, {b"row": ceiling(30)})
    await world.finish(first)
    assert world.backlog.first_open_round() == 2
    assert (await world.finish()).noted == {b"row": ceiling(30)}
    assert world.copied == [(10, None)] * 2 and world.backlog.first_open_round() is None


@simulated
async def test_a_comparison_of_an_earlier_round_waits_for_a_job_of_a_later_one(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 5)
    world.backlog.add(KEY, None, 2)
    assert world.backlog.first_open_round() == 2


@simulated
async def test_a_repair_is_not_answered_by_a_run_that_trusted_the_damaged_file(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1)
    first, answers = await world.begun(), list[bool | None]()
    world.backlog.add(KEY._replace(distrusted=("damaged",)), None, 1, watcher=answers.append)
    await world.finish(first)
    assert not answers
    assert (await world.finish(files=1)).distrusted == ("damaged",) and answers == [True]


@simulated
async def test_a_round_waits_for_all_rows_of_a_key(world: BacklogSim) -> None:
    noted = {b"%d" % number: ceiling(1) for number in range(backlog.MAX_NOTED_ROWS + 1)}
    world.backlog.add(KEY, None, 1, noted)
    first = await world.finish()
    assert world.backlog.first_open_round() == 1
    assert first.noted | (await world.finish()).noted == noted


@simulated
async def test_a_key_that_kept_changing_is_synced_again_for_the_next_round(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1)
    await world.finish(settled=False)
    assert world.backlog.first_open_round() == 2


@simulated
async def test_a_file_that_may_still_arrive_is_distrusted_by_the_next_run(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1)
    (await world.begun()).end.set_exception(PutOutcomeUnknown(TargetError("no answer", "slow"), "late"))
    assert (await world.begun()).distrusted == ("late",)


@simulated
async def test_orders_that_a_failing_target_has_kept_from_beginning_are_run_later(world: BacklogSim) -> None:
    keys = 2 * DEFAULT.lanes[0][1]
    for number in range(keys):
        world.backlog.add(KEY._replace(key=b"%d" % number), None, 1)
    (await world.begun()).end.set_exception(TargetError("no room", "full"))
    await asyncio.sleep(5)
    assert len(world.backlog) == keys


@simulated
async def test_a_key_that_is_too_large_for_its_lane_is_copied_in_another(world: BacklogSim) -> None:
    world.size = 1 << 40
    world.backlog.add(KEY, None, 1)
    await world.begun()
    assert world.backlog.orders() == [KEY._replace(lane=2)]


@simulated
async def test_a_comparison_is_told_of_a_key_that_keeps_failing(world: BacklogSim) -> None:
    answers = list[bool | None]()
    world.backlog.add(KEY, None, 1, watcher=answers.append)
    for _ in range(3):
        (await world.begun()).end.set_exception(TargetError("refused"))
    await world.begun()
    assert answers == [None] and world.backlog.first_open_round() == 1


@simulated
async def test_a_paused_worker_finishes_no_round(world: BacklogSim) -> None:
    world.worker.paused = True
    world.backlog.add(KEY, None, 1)
    await asyncio.sleep(5)
    assert world.backlog.first_open_round() == 1 and world.backlog.oldest_failure()[1].cause == "paused"


@simulated
async def test_a_job_outlasts_a_silent_worker(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1)
    first = await world.begun()
    world.is_silent = True
    await asyncio.sleep(SESSION_TIMEOUT_S + 2)
    assert not first.end.cancelled(), "it may have to correct an outdated state (COPIER-3)"
    world.is_silent = False
    await world.finish()
    assert world.backlog.first_open_round() is None


@simulated
async def test_a_dropped_target_is_written_no_more_and_its_job_stays(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1)
    first = await world.begun()
    world.worker.drop(world)
    await asyncio.sleep(1)
    assert first.end.cancelled() and world.backlog.first_open_round() == 1


@simulated
async def test_a_leader_that_has_stopped_retries_nothing(world: BacklogSim) -> None:
    world.backlog.add(KEY, None, 1)
    (await world.begun()).end.set_exception(TargetError("refused"))
    await asyncio.sleep(0.1)
    world.backlog.close()
    with pytest.raises(TimeoutError):
        await world.begun()


@simulated
async def test_the_end_of_a_back_off_is_not_awaited_by_spinning(world: BacklogSim) -> None:
    pauses_s = []

    async def sleep(delay_s: float) -> None:
        pauses_s.append(delay_s)
        await asyncio.sleep(round(delay_s, 3) or 1e-6)  # as uvloop rounds; a turn of the loop takes 1 µs

    world.env.sleep = sleep
    world.backlog.add(KEY, None, 1, {})
    world.backlog._peers[world.me].resume_s = world.env.now() + 0.0104
    await world.begun()
    assert 0 < len(pauses_s) < 10
