"""A target that is full, and one whose earlier states rot, in simulated time."""

import asyncio
from contextlib import AbstractContextManager, ExitStack
from typing import Any
from unittest.mock import AsyncMock, patch

import pytest

from peer.services.backup.leader.events import ChangesMissed
from peer.services.backup.leader.pruner import Pruner
from peer.services.backup.service import Backups
from peer.services.backup.target.pruning import RESERVE
from peer.services.backup.target.store import TargetError
from tests.support.backup.schedules import BUCKETS, ask, contents, put, report, run
from tools.lab.sim.backup.target import MemoryStore
from tools.lab.sim.backup.world import NAME, BackupWorld

KEEP_S = 30


def filled(world: BackupWorld) -> AbstractContextManager[Any]:
    """Until a content is pruned, the target takes only the mark of a pruning, and only if a deletion has made room."""
    files, put_file = world.target.files, MemoryStore.put
    counts, old = list[int](), min(contents(world, 0))

    async def put_if_room(store: MemoryStore, name: str, data: bytes) -> None:
        if is_mark := name.startswith(".atoll/pruned/"):
            counts.append(len(files))
        if old in files and not (is_mark and len(files) < counts[0]):
            raise TargetError("the target is full", "full")
        await put_file(store, name, data)

    return patch.object(MemoryStore, "put", put_if_room)


@pytest.mark.parametrize(
    "kind",
    [
        "a folder",
        pytest.param("a store without a reserve", marks=pytest.mark.slow),
        pytest.param("a comparison of one bucket", marks=pytest.mark.slow),
    ],
)
def test_a_target_that_fills_before_its_first_pruning_prunes_and_resumes(kind: str) -> None:
    """Goal: although the mark needs room, a comparison waits for its copies, and no claim shows that time passes."""

    async def schedule(world: BackupWorld) -> None:
        if kind == "a folder":
            await world._set(world._backup._replace(machine=world.cluster.epoch.members[0].zone))
        for size in (1, 2):
            await put(world, 0, size)
            assert await world.until_complete()
        await asyncio.sleep(8)  # until a claim at the target covers that
        assert (RESERVE in world.target.files) == ("reserve" not in kind)
        changes = len(world.target.log)
        with filled(world):
            await put(world, 1)
            if "bucket" in kind:
                leader = world.backups[world.leader().name]._local[NAME].leader
                await leader._dispatch(ChangesMissed(frozenset({BUCKETS[1]})))
            assert await world.until_complete(3 * KEEP_S) and len(contents(world, 0)) == 1
        names = [change.name for change in world.target.log[changes:]]
        assert next(name for name in names if "@/" in name or "pruned" in name).startswith(".atoll/pruned/")

    with ExitStack() as stack:
        for module in ("claims", "pruning"):
            stack.enter_context(patch(f"peer.services.backup.target.{module}.DAY_US", 4_000_000))
        stack.enter_context(patch.object(Backups, "_check_same_disk", AsyncMock()))
        if "reserve" in kind:
            stack.enter_context(patch("peer.services.backup.leader.pruner.ensure_reserve", AsyncMock()))
        run(schedule, keep_s=KEEP_S, compare_s=1000.0 if "bucket" in kind else 4.0, max_retry_s=1.0)


def test_a_key_that_does_not_fit_keeps_a_later_deletion_from_being_pruned_and_status_says_so() -> None:
    """Goal (BACKUP-7): although no comparison ends, or has begun; and the reason goes with its cause."""
    put_stream = MemoryStore.put_stream

    async def put_if_small(store: MemoryStore, name: str, blocks: Any, size: int) -> None:
        if name.startswith(f"{BUCKETS[1]}/"):
            raise TargetError("the target is full", "full")
        await put_stream(store, name, blocks, size)

    async def schedule(world: BackupWorld) -> None:
        await put(world, 0)
        assert await world.until_complete()
        with patch.object(MemoryStore, "put_stream", put_if_small):
            await put(world, 1)
            await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"0"))
            assert not report(world)["pruning_refused"]
            for _ in range(2):
                await asyncio.sleep(15)
                reason = report(world)["pruning_refused"]
                assert contents(world, 0) and "extra-b/1 is not copied yet. Make room" in reason
                await ask(world, lambda _: world.backups[world.leader().name].check(NAME, False))
        assert await world.until_complete() and not report(world)["pruning_refused"]
        await asyncio.sleep(8)  # until a claim at the target covers that
        await ask(world, lambda _: world.backups[world.leader().name].check(NAME, False))
        await world.nemesis.until(lambda: not contents(world, 0), 60.0)
        assert contents(world, 1) and not contents(world, 0)

    run(schedule, keep_s=5, max_retry_s=1.0)


@pytest.mark.parametrize("has_deleted", [True, False])
def test_a_full_target_prunes_what_is_covered_by_itself_and_does_not_compare_in_vain(
    has_deleted: bool,
) -> None:
    """Goal: the deletion expires only after the target has filled up, and status never blames the covered time."""
    put_stream, begin_run, runs = MemoryStore.put_stream, Pruner.begin, list[int]()

    async def begin(pruner: Pruner, marks: Any, now_us: int) -> Any:
        runs.append(now_us)
        return await begin_run(pruner, marks, now_us)

    async def schedule(world: BackupWorld) -> None:
        async def put_if_room(store: MemoryStore, name: str, *more: Any) -> None:
            if contents(world, 0):
                raise TargetError("the target is full", "full")
            await put_stream(store, name, *more)

        await put(world, 0)
        assert await world.until_complete()
        await asyncio.sleep(8)
        if has_deleted:
            await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"0"))
            assert await world.until_complete()
        with patch.object(MemoryStore, "put_stream", put_if_room), patch.object(Pruner, "begin", begin):
            await put(world, 1)
            for _ in range(50):
                await asyncio.sleep(1)
                assert not report(world)["pruning_refused"]
            assert bool(contents(world, 1)) == has_deleted != bool(contents(world, 0))
            assert 1 <= len(runs) <= 3
            runs.clear()
            await ask(world, lambda _: world.backups[world.leader().name].check(NAME, False))
            await asyncio.sleep(10)
            assert len(runs) == 1, "a check begins, even if the target is still full"

    run(schedule, keep_s=10, compare_s=1000.0, max_retry_s=1.0)


@pytest.mark.slow
def test_a_refused_upload_stays_in_status_and_is_repeated_only_daily_and_by_a_check() -> None:
    put_stream, tries = MemoryStore.put_stream, list[str]()

    async def refuse(store: MemoryStore, name: str, *more: Any) -> None:
        if name.startswith(f"{BUCKETS[1]}/"):
            tries.append(name)
            raise TargetError("too many parts", "refused")
        await put_stream(store, name, *more)

    async def schedule(world: BackupWorld) -> None:
        with patch.object(MemoryStore, "put_stream", refuse):
            await put(world, 1)
            await put(world, 0)
            assert not await world.until_complete(60.0) and len(tries) == 2 and contents(world, 0)
            await ask(world, lambda _: world.backups[world.leader().name].check(NAME, False))
            for count, seconds in ((3, 60), (4, 200)):
                await asyncio.sleep(seconds)
                assert (len(tries), report(world)["cause"]) == (count, "refused")
                assert report(world)["problem"] == "extra-b/1 is not copied: too many parts"
            assert report(world)["checked"]["uncopied"] == 1
            await ask(world, lambda store: store.objects.delete(BUCKETS[1], b"1"))
            await world.nemesis.until(lambda: not report(world)["problem"], 30.0)
            assert not report(world)["problem"]

    run(schedule, compare_s=200.0, max_retry_s=1.0)


def test_rot_in_an_earlier_state_is_reported_once_and_new_rot_again() -> None:
    """Goal: also by another leader, and a check counts it even if its sample misses it."""

    async def check(world: BackupWorld, everything: bool = True) -> tuple[int, int]:
        asked_us = await ask(world, lambda _: world.backups[world.leader().name].check(NAME, everything))
        await world.nemesis.until(lambda: (report(world)["checked"] or {}).get("asked_us") == asked_us, 60.0)
        checked = report(world)["checked"]
        assert checked["asked_us"] == asked_us
        return checked["found"], checked["known"]

    async def schedule(world: BackupWorld) -> None:
        for size in (1, 2, 3):
            await put(world, 0, size)
            assert await world.until_complete()
        files = world.target.files
        sound = {name: files[name] for name in sorted(contents(world, 0))[:2]}
        first, second = ({name: file._replace(data=b"x" * len(file.data))} for name, file in sound.items())
        files |= first
        assert [await check(world), await check(world, False)] == [(1, 0), (0, 1)]
        (leader := world.leader()).crash()
        leader.start()
        assert await world.until_complete() and await check(world) == (0, 1)
        files |= second
        assert [await check(world), await check(world)] == [(1, 1), (0, 1)]
        files |= sound
        assert await check(world) == (0, 0)
        files |= first
        assert await check(world) == (1, 0)
        files |= sound

    run(schedule, damages=True, sample=0)
