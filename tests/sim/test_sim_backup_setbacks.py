"""A target that goes back to an earlier state, or takes no writes, in simulated time."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import count, pairwise
from typing import Any
from unittest.mock import AsyncMock, Mock, patch

import pytest

from atoll.errors import Corrupt, UnknownOutcome
from peer.gateway.api.operators.cluster import overview
from peer.health.status.backups import BackupHealth
from peer.services.backup.leader.backlog import Backlog
from peer.services.backup.leader.comparison import Comparison
from peer.services.backup.leader.comparison_tasks import ComparisonTasks
from peer.services.backup.objects import BucketArea
from peer.services.backup.records import IDENTITY, Progress
from peer.services.backup.target.claims import thin_claims
from peer.services.backup.target.control import TRIAL
from peer.services.backup.target.interruptions import INTERRUPTIONS, interruption_at, list_interruptions
from peer.services.backup.target.marks import MARKER
from peer.services.backup.target.names import time_to_name
from peer.services.backup.target.store import Entry, TargetError
from peer.services.backup.worker import Order
from tests.support.backup.schedules import BUCKETS, ask, contents, put, report, run
from tools.lab.sim.backup.target import Change, File, MemoryStore
from tools.lab.sim.backup.world import CLAIMS, NAME, BackupWorld
from tools.lab.sim.machine.env import SimEnv

slow = pytest.mark.slow


def leader(world: BackupWorld) -> Any:
    return world.backups[world.leader().name]._local[NAME].leader


def reports(world: BackupWorld) -> list[Any]:
    """Those of the leaders; without one, all."""
    every = [one for _, one in world._reports()]
    return [one for one in every if one["leads"]] or every


async def waited_for(world: BackupWorld) -> None:
    """As `status --wait`."""
    began_s = world.loop.time()
    for _ in range(100):
        await asyncio.sleep(1)
        for one in reports(world):
            if one["leads"] and world._readings.get(one["claimed_us"], 0) > began_s:
                return
            if one["leads"]:
                leader(world).want_claim()
    raise AssertionError("no claim comes")


def go_back(world: BackupWorld, snapshot: dict[str, File]) -> None:
    world.target.files.clear()
    world.target.files.update(snapshot)


def claims(world: BackupWorld) -> set[str]:
    return {name for name in world.target.files if name.startswith(CLAIMS)}


@pytest.mark.parametrize(
    ("claimed", "then"),
    [
        (True, "goes on"), (False, "goes on"), (False, "leader dies"), pytest.param(True, "leader dies", marks=slow),
        pytest.param(True, "all restart", marks=slow), pytest.param(False, "all restart", marks=slow),
        pytest.param(False, "many keys", marks=slow),
    ],
)  # fmt: skip
def test_a_target_that_went_back_gets_no_claim_until_it_has_everything(claimed: bool, then: str) -> None:
    """Goal (BACKUP-1, WITNESS-1): also if it still has the last claim, and later files arrive."""

    async def schedule(world: BackupWorld) -> None:
        await waited_for(world)
        snapshot, before = dict(world.target.files), claims(world)
        with patch("peer.services.backup.leader.claim_schedule.QUIET_CLAIM_INTERVAL_S", 60.0):
            await put(world, 0)
            await (waited_for(world) if claimed else world.until_complete())
            assert contents(world, 0) and (claims(world) != before) == claimed
            go_back(world, snapshot)
            untrue: list[str] = []

            def watch(change: Change) -> None:
                if change.kind == "put" and change.name.startswith(CLAIMS) and not contents(world, 0):
                    untrue.append(change.name)

            world.target.watchers.append(watch)
            down = {"leader dies": [world.leader()], "all restart": world.cluster.peers}.get(then, [])
            for peer in down:
                peer.crash()
            for peer in down if then == "all restart" else ():
                peer.start()
            for number in range(1, 40 if then == "many keys" else 0):
                await put(world, number)
        withdrawn = world.loop.create_task(
            world.nemesis.until(lambda: any(not one["complete_us"] for one in reports(world)), 1000.0)
        )
        await waited_for(world)
        assert contents(world, 0) and not untrue and withdrawn.done()
        for peer in down if then == "leader dies" else ():
            peer.start()

    run(schedule)


@pytest.mark.parametrize("answered", [True, False])
def test_a_target_that_goes_back_while_a_claim_is_on_its_way_does_not_keep_it(answered: bool) -> None:
    """Also if the key's writer has died before it told anybody."""
    stored = MemoryStore.put

    async def schedule(world: BackupWorld) -> None:
        await waited_for(world)
        snapshot, late, dead = dict(world.target.files), [], []

        async def overtaken(self: MemoryStore, name: str, data: bytes) -> None:
            if name.startswith(CLAIMS) and contents(world, 0) and not late:
                late.append(name)
                go_back(world, snapshot)
            await stored(self, name, data)
            if not answered and not late and "_record_" in name:
                dead.extend(one for one in world.cluster.peers if world.views[one.name] is self)
                world.loop.call_soon(dead[0].crash)
                await asyncio.sleep(1000)

        with patch.object(MemoryStore, "put", overtaken):
            await put(world, 0)
            await waited_for(world)
        assert contents(world, 0) and late[0] not in world.target.files
        for peer in dead:
            peer.start()

    run(schedule)


@slow
def test_an_idle_backup_notices_that_its_target_went_back() -> None:
    async def schedule(world: BackupWorld) -> None:
        snapshot = dict(world.target.files)
        await put(world, 0)
        await asyncio.sleep(20)
        go_back(world, snapshot)
        await world.nemesis.until(lambda: bool(contents(world, 0)), 70.0)
        assert contents(world, 0)

    run(schedule, marker_poll_s=20.0)


async def put_old_key(world: BackupWorld) -> None:
    """Put the key 0, and wait until its files are no witnesses."""
    await put(world, 0)
    await waited_for(world)
    await waited_for(world)
    assert not any("/0@/" in name for name in leader(world)._claim_task.witnesses())


def copy_without_old_key(world: BackupWorld) -> dict[str, File]:
    files = {name: file for name, file in world.target.files.items() if "/0@/" not in name}
    return files | {MARKER: files[MARKER]._replace(modified_us=world._true_us())}


@pytest.mark.parametrize("when", ["idle", pytest.param("before a claim", marks=slow), "during a claim"])
def test_a_half_copy_keeps_no_claim_until_it_has_everything(when: str) -> None:
    """Goal (EXCHANGE-1): it has all witnesses."""
    stored = MemoryStore.put

    async def schedule(world: BackupWorld) -> None:
        await put_old_key(world)
        untrue: list[str] = []

        async def overtaken(self: MemoryStore, name: str, data: bytes) -> None:
            if name.startswith(CLAIMS) and when == "during a claim" and not untrue:
                go_back(world, copy_without_old_key(world))
            if name.startswith(CLAIMS) and not contents(world, 0):
                untrue.append(name)
            await stored(self, name, data)

        if when != "during a claim":
            go_back(world, copy_without_old_key(world))
        with patch.object(MemoryStore, "put", overtaken):
            await (asyncio.sleep(70) if when == "idle" else waited_for(world))
        assert contents(world, 0) and len(untrue) == (when == "during a claim")
        assert claims(world).isdisjoint(untrue)

    run(schedule, marker_poll_s=20.0 if when == "idle" else 300.0)


def state(world: BackupWorld) -> str:
    """As if the backup were encrypted, and so left nothing out."""
    return BackupHealth(report(world) | {"left_out": []}, world._true_us()).state


@pytest.mark.parametrize(
    ("target", "expected"), [("copied", "copying"), ("slow", "copying"), ("empty", "failing")]
)
def test_whoever_asks_for_the_status_has_the_target_checked(target: str, expected: str) -> None:
    async def schedule(world: BackupWorld) -> None:
        await put_old_key(world)
        await asyncio.sleep(20)
        asked = next(peer for peer in world.cluster.peers if peer is not world.leader())
        call = Mock(context=Mock(backups=world.backups[asked.name]), principal=Mock(operator=False))
        call.context.cluster = AsyncMock()
        call.context.endpoints.all = [Mock(url="http://127.0.0.1")]
        look = partial(overview, call)
        original, requests = dict(world.target.files), world.target.requests.total()
        for _ in range(5):
            await asked.request(look)
        assert (state(world), world.target.requests.total() - requests) == ("complete", 1)
        await asyncio.sleep(1)
        go_back(world, {} if target == "empty" else copy_without_old_key(world))
        read = leader(world)._target.read_identity

        async def delayed() -> str:
            await asyncio.sleep(20 if target == "slow" else 0)
            return await read()

        with patch.object(leader(world)._target, "read_identity", delayed):
            await asked.request(look)
        assert state(world) == expected
        call.context.cluster.poll_reports.assert_awaited_with(force=True)
        go_back(world, original)
        await waited_for(world)
        assert state(world) == "complete"

    run(schedule)


@pytest.mark.parametrize("deleted", ["before the exchange", "before its repair"])
def test_a_copy_without_a_deleted_content_is_damaged_whenever_it_is_in_use(deleted: str) -> None:
    read_sample = Comparison._read_sample

    async def schedule(world: BackupWorld) -> None:
        async def after_listing(comparison: Comparison) -> None:
            await world.stores[world.leader().name].objects.delete(BUCKETS[0], b"0")
            await read_sample(comparison)

        await put_old_key(world)
        if deleted == "before the exchange":
            await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"0"))
            await waited_for(world)
        other = world.target.files | copy_without_old_key(world)
        del other[contents(world, 0)[0]]
        first_claim_us = report(world)["claimed_us"]
        for expected in ("damaged", "complete") * 2:
            current, left_us = dict(world.target.files), report(world)["claimed_us"]
            go_back(world, other)
            other = current
            with patch.object(Comparison, "_read_sample", after_listing):
                await waited_for(world)
            assert state(world) == expected
            start_us, end_us = report(world)["unverified_us"]
            assert start_us <= left_us < end_us, "it includes the time in which the other was in use"
            assert (start_us < first_claim_us) == (expected == "damaged")

    run(schedule, damages=True)


@pytest.mark.parametrize("damage", ["missing", "changed"])
def test_status_names_an_acknowledged_loss_while_that_target_is_in_use(damage: str) -> None:
    def names_loss(world: BackupWorld) -> bool:
        return "lost an earlier state" in BackupHealth(report(world), world._true_us()).summary()["message"]

    async def check(world: BackupWorld, reads_all: bool) -> None:
        asked_us = await ask(world, lambda _: world.backups[world.leader().name].check(NAME, reads_all))
        await world.nemesis.until(lambda: (report(world)["checked"] or {}).get("asked_us") == asked_us, 60.0)

    async def schedule(world: BackupWorld) -> None:
        await put_old_key(world)
        await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"0"))
        await waited_for(world)
        original, copy = dict(world.target.files), world.target.files | copy_without_old_key(world)
        file = copy.pop(name := contents(world, 0)[0])
        if damage == "changed":
            copy[name] = file._replace(data=bytes(byte ^ 1 for byte in file.data))
        go_back(world, copy)
        await waited_for(world)
        await check(world, reads_all=damage == "changed")
        await check(world, reads_all=False)
        assert state(world) == "complete" and names_loss(world)
        for files in (original, dict(world.target.files), original):
            go_back(world, files)
            await waited_for(world)
            assert (names_loss(world) or state(world) == "damaged") == (files is not original)

    run(schedule, damages=True, sample=0)


@pytest.mark.parametrize(("lacks_one", "remembered"), [(True, 32), (True, 1), (False, 32)])
def test_a_copy_keeps_the_warnings_of_old_interruptions(lacks_one: bool, remembered: int) -> None:
    async def schedule(world: BackupWorld) -> None:
        for _ in range(3):
            await waited_for(world)
            leader(world)._claim_task._interruptions.was_interrupted = True
        await waited_for(world)
        store = leader(world)._target.store
        name = sorted(name for name in world.target.files if name.startswith(INTERRUPTIONS))[1]
        span = await anext(span async for span in list_interruptions(store) if span.name == name)
        compared_us = report(world)["compared_us"]
        await world.nemesis.until(lambda: report(world)["compared_us"] > compared_us, 200.0)
        for peer in world.cluster.peers:
            peer.crash()
        go_back(world, copy_without_old_key(world))
        if lacks_one:
            del world.target.files[name]
        for peer in world.cluster.peers:
            peer.start()
        await waited_for(world)
        assert await interruption_at(leader(world)._target.store, (span.after_us + span.before_us) // 2)
        assert (report(world)["unverified_us"][0] <= span.after_us) == lacks_one

    with patch.multiple(
        "peer.services.backup.leader.target_monitor", MAX_NORMAL_LAG_US=0, MAX_INTERRUPTIONS=remembered
    ):
        run(schedule, compare_s=40.0)


def test_a_comparison_of_another_copy_does_not_count() -> None:
    """Goal (EXCHANGE-1): the original stands in for the half copy just while that is to be compared."""
    attempt = ComparisonTasks._attempt

    async def schedule(world: BackupWorld) -> None:
        await put_old_key(world)
        original, half = dict(world.target.files), copy_without_old_key(world)
        attempts = count()

        async def with_original(*arguments: Any) -> None:
            if next(attempts):
                return await attempt(*arguments)
            go_back(world, original)
            await attempt(*arguments)
            return go_back(world, half)

        go_back(world, half)
        with patch.object(ComparisonTasks, "_attempt", with_original):
            await waited_for(world)
        assert contents(world, 0)

    run(schedule)


@pytest.mark.parametrize("claimed_by", [pytest.param("this version", marks=slow), "an earlier version"])
def test_a_stored_claim_is_not_called_complete_before_the_target_was_seen(claimed_by: str) -> None:
    async def schedule(world: BackupWorld) -> None:
        await put_old_key(world)
        if claimed_by == "an earlier version":
            await ask(world, lambda _: leader(world)._comparison_tasks.remember({IDENTITY: []}))
        await asyncio.gather(*map(world.stop_cleanly, world.cluster.peers))
        go_back(world, copy_without_old_key(world))
        world.target.faults.delay_s = 0.3
        for peer in world.cluster.peers:
            peer.start()
        states = set()
        while not contents(world, 0) and world.loop.time() < 300:
            states |= {BackupHealth(one, world._true_us()).state for one in reports(world)}
            await asyncio.sleep(0.02)
        assert states == {"copying"} and contents(world, 0)

    run(schedule)


def test_no_claim_is_written_while_the_witnesses_cannot_be_read() -> None:
    async def schedule(world: BackupWorld) -> None:
        await waited_for(world)
        before = claims(world)
        with patch(
            "peer.services.backup.leader.target_monitor.file_exists",
            side_effect=TargetError("no answer", "slow"),
        ):
            await put(world, 0)
            leader(world).want_claim()
            await asyncio.sleep(15)
        assert contents(world, 0) and claims(world) == before

    run(schedule)


def test_lost_answers_to_claims_and_their_thinning_are_not_taken_for_a_loss() -> None:
    stored = MemoryStore.put

    async def unanswered(self: MemoryStore, name: str, data: bytes) -> None:
        await stored(self, name, data)
        if name.startswith(CLAIMS):
            raise TargetError("the connection broke", "unreachable")

    async def schedule(world: BackupWorld) -> None:
        await waited_for(world)
        gaps, before = world.counts["comparisons: gap"], claims(world)
        with patch.object(MemoryStore, "put", unanswered):
            leader(world).want_claim()
            await asyncio.sleep(8)
            assert len(claims(world) - before) > 1
            await thin_claims(world.target, spared=leader(world)._claim_task.witnesses)
        await waited_for(world)
        assert world.counts["comparisons: gap"] == gaps and not report(world)["problem"]

    run(schedule)


@slow
def test_a_witness_is_not_pruned() -> None:
    async def schedule(world: BackupWorld) -> None:
        await waited_for(world)
        gaps = world.counts["comparisons: gap"]
        for size in range(1, 40):  # no claim reaches the target for a minute
            await put(world, 0, size)
            await asyncio.sleep(1)
        await waited_for(world)
        await asyncio.sleep(12)
        assert world.counts["pruned"] and world.counts["comparisons: gap"] == gaps

    with patch("peer.services.backup.leader.claim_schedule.QUIET_CLAIM_INTERVAL_S", 60.0):
        run(schedule, keep_s=12, check_s=8.0, sample=0)


@contextmanager
def read_only() -> Iterator[None]:
    async def refused(self: MemoryStore, name: str, data: bytes) -> None:
        raise TargetError("the file system is read-only", "forbidden")

    with patch.object(MemoryStore, "put", refused):
        yield


def test_a_backup_that_cannot_write_is_failing_until_it_has_written() -> None:
    """Neither a key that needs no write nor another leader ends that, or makes it younger."""

    async def schedule(world: BackupWorld) -> None:
        async def stays_failing(seconds: int) -> None:
            for _ in range(10 * seconds):
                await asyncio.sleep(0.1)
                assert {(one["cause"], one["failing_since_us"]) for one in reports(world)} == {said}

        await waited_for(world)
        with read_only():
            await put(world, 0)
            await asyncio.sleep(20)
            said = "forbidden", report(world)["failing_since_us"]
            leader(world).backlog.add(Order(BUCKETS[1], b"none"), None, leader(world).claims.round)
            leader(world).backlog.retry_now()
            await stays_failing(5)
            (first := world.leader()).crash()
            await stays_failing(15)
            first.start()
            await stays_failing(10)
        await waited_for(world)
        assert not report(world)["problem"] and contents(world, 0)

    run(schedule)


@slow
def test_a_failure_ends_although_nothing_is_left_to_write() -> None:
    """A held backup writes no claim."""

    async def schedule(world: BackupWorld) -> None:
        await world._set(world._backup._replace(generation=1))
        await asyncio.sleep(10)
        world.target.faults.down = True
        await asyncio.sleep(25)
        assert report(world)["cause"] == "unreachable"
        world.target.faults.down = False
        await asyncio.sleep(25)
        assert not report(world)["problem"] and not any(name.startswith(TRIAL) for name in world.target.files)
        await world._set(world._backup._replace(generation=0))

    run(schedule, marker_poll_s=20.0, max_retry_s=4.0)


def test_a_check_counts_the_keys_that_cannot_be_copied() -> None:
    read = BucketArea.page

    async def failing(self: BucketArea, key: bytes, *noted: Any) -> Any:
        if key == b"0":
            raise Corrupt("its chunk is lost")
        return await read(self, key, *noted)

    async def checked(world: BackupWorld) -> tuple[int, int]:
        asked_us = await ask(world, lambda _: world.backups[world.leader().name].check(NAME, False))
        await world.nemesis.until(lambda: (report(world)["checked"] or {}).get("asked_us") == asked_us, 60.0)
        check = report(world)["checked"]
        assert check and check["asked_us"] == asked_us
        return check["uncopied"], check["found"]

    async def schedule(world: BackupWorld) -> None:
        with patch.object(BucketArea, "page", failing):
            await put(world, 0)
            assert await checked(world) == (1, 0)
        assert await checked(world) == (0, 0)

    run(schedule, max_retry_s=1.0)


@slow
def test_waiting_ends_the_pause_of_a_key_that_had_no_room_while_others_had() -> None:
    stored = MemoryStore.put

    async def tight(self: MemoryStore, name: str, data: bytes) -> None:
        if name.startswith("extra-a/0@"):
            raise TargetError("the disk is full", "full")
        await stored(self, name, data)

    async def schedule(world: BackupWorld) -> None:
        with patch.object(MemoryStore, "put", tight):
            await put(world, 0)
            await asyncio.sleep(4)
            await put(world, 1)
            await asyncio.sleep(70)
        leader(world).want_claim()
        assert await world.until_complete(6.0)

    run(schedule)


def test_a_trickle_of_small_objects_costs_few_requests() -> None:
    """Goal: one every ten seconds shares a claim a minute with the others, and none waits longer for it."""

    async def schedule(world: BackupWorld) -> None:
        for number in range(66):
            if number == 18:
                before, logged = world.target.requests.total(), len(world.target.log)
            await put(world, number)
            await asyncio.sleep(10)
        assert (world.target.requests.total() - before) / 48 < 12.5
        times = [one.at_us for one in world.target.log[logged:] if one.name.startswith(CLAIMS) and one.data]
        assert len(times) > 6 and max(later - at for at, later in pairwise(times)) < 65e6

    run(schedule)


@pytest.mark.parametrize("own_listing_shows", [True, False])
def test_a_key_that_its_buckets_listing_lacks_is_not_copied(own_listing_shows: bool) -> None:
    """Goal (BACKUP-1): the backup fails and names it, at ever longer pauses, until the target lists it."""
    hidden, listing, asked = f"{BUCKETS[1]}/1@/", MemoryStore.list, list[str]()

    async def hiding(store: MemoryStore, prefix: str, retry: object = None) -> AsyncIterator[list[Entry]]:
        asked.append(prefix)
        shows = own_listing_shows and prefix == hidden
        async for page in listing(store, prefix):
            yield [one for one in page if shows or not one.name.startswith(hidden)]

    async def schedule(world: BackupWorld) -> None:
        with patch.object(MemoryStore, "list", hiding):
            await put(world, 1)
            await world.until_complete()
            await world.backups[world.leader().name].check(NAME, False)
            await asyncio.sleep(260)
            assert (
                not report(world)["complete_us"]
                and f"{BUCKETS[1]}/1 but" in leader(world).failures.current().message
            )
            asked.clear()
            await asyncio.sleep(200)
            assert asked.count(f"{BUCKETS[0]}/") <= 1
        await waited_for(world)

    run(schedule, damages=True)


def test_an_upload_is_dead_unless_its_key_is_being_copied() -> None:
    async def schedule(world: BackupWorld) -> None:
        names = [f"{BUCKETS[one]}/{one}@/{time_to_name(0)}_content_{'0' * 16}" for one in (0, 1)]
        dead = world.loop.create_future()

        async def abort_uploads(_: MemoryStore, is_dead: Callable[[str], bool]) -> int:
            world.target.faults.full = True
            await put(world, 1)
            await asyncio.sleep(10)
            dead.set_result(list(filter(is_dead, [*names, "theirs"])))
            world.target.faults.full = False
            return 0

        with patch.object(MemoryStore, "abort_uploads", abort_uploads):
            await world.backups[world.leader().name].check(NAME, False)
            assert await dead == names[:1]

    run(schedule)


def test_keys_are_still_copied_after_an_exception_in_their_handing_out() -> None:
    async def schedule(world: BackupWorld) -> None:
        await waited_for(world)
        outcomes, reported = Backlog._handle_outcomes, []

        def stumble(*arguments: Any) -> None:
            if not reported:
                raise KeyError("stumbles")
            outcomes(*arguments)

        with (
            patch.object(Backlog, "_handle_outcomes", stumble),
            patch.object(SimEnv, "failed", lambda _, what, error: reported.append(error)),
        ):
            await put(world, 0)
            await waited_for(world)
        assert len(reported) == 1 and contents(world, 0)

    run(schedule)


def test_a_withdrawal_is_stored_after_a_claim_whose_store_got_no_answer() -> None:
    """Goal (BACKUP-1): the leader takes the register to be without a claim, but the next leader would find one there."""

    async def schedule(world: BackupWorld) -> None:
        host, lost = leader(world).register._host, []

        async def unanswered(change: Callable[[Progress], Progress]) -> Progress:
            stands = await host.change_progress(change)
            if stands.complete_us:
                lost.append(stands)
                raise UnknownOutcome("the answer was lost")
            return stands

        with patch.object(leader(world).register, "_host", host._replace(change_progress=unanswered)):
            await world.leader().request(leader(world)._comparison_tasks.withdraw)
            await world.nemesis.until(lambda: bool(lost), 30.0)
            await world.leader().request(leader(world)._comparison_tasks.withdraw)
            stored = await world.leader().request(lambda: host.change_progress(lambda now: now))
        assert lost and not stored.complete_us and not stored.cursors

    run(schedule)
