"""Files are renamed while the backup lags. The target is judged after each of its changes, as if the cluster died then."""

import asyncio
import json
import random
from collections import defaultdict
from functools import partial
from unittest.mock import patch

import pytest

from peer.objects.heads import ENABLED
from peer.services.backup.leader.comparison import Comparison
from peer.services.backup.leader.coverage import Coverage
from peer.services.backup.objects import BucketArea
from peer.services.backup.target.claims import Cover
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.listings import Listing
from peer.services.backup.target.names import key_of
from peer.services.backup.target.store import Entry, TargetError
from tests.support.backup.schedules import BUCKETS, ask, contents, put, report, run
from tests.support.effort import seeds
from tools.lab.sim.backup.target import MemoryStore
from tools.lab.sim.backup.world import CLAIMS, BackupWorld
from tools.restoring.reading.history import History
from tools.restoring.reading.key_versions import versions_at
from tools.restoring.reading.recovering import versions_since

PLACES = [(bucket, b"f%d" % number) for bucket in BUCKETS for number in range(5)]
FILES = ("one", "two", "three")


def cover_of(world: BackupWorld) -> Cover:
    last = max(name for name in world.target.files if name.startswith(CLAIMS))
    return Cover(*json.loads(world.target.files[last].data)["cover"])


def restored(world: BackupWorld, versions_of) -> set[tuple[tuple[str, bytes], str]]:
    """The place and content of each object that a restore would show."""
    files, entries = world.target.files, defaultdict(list)
    for name, file in files.items():
        if name.startswith(BUCKETS):
            entries[name[: name.rfind("/") + 1]].append(Entry(name, len(file.data), file.modified_us))
    return {
        (key_of(folder)[:2], files[version.record.content.name].data.decode())
        for folder in entries
        for version in versions_of(History(Listing(Folder(folder, entries[folder])), None))
        if version.current and version.record.content
    }


class Mover:
    """Moves FILES as an S3 client does, between a bucket with versions and one without."""

    def __init__(self, world: BackupWorld, seed: int) -> None:
        self.world, self.rng = world, random.Random(seed)
        self.objects, self.versions, self.problems = {}, [], []
        self.states = [(0, 0, set())]
        """When each change began and ended, and the objects afterwards."""

    async def write(self, place: tuple[str, bytes], value: str | None, *, for_good: bool = False) -> None:
        world, began_us = self.world, self.world._true_us()
        if value is None:
            del self.objects[place]
        else:
            self.objects[place], world.values[value] = value, value.encode()
        self.states.append((began_us, 1 << 62, set(self.objects.items())))
        if value is not None:
            await ask(
                world,
                lambda store: store.objects.put(*place, world.body(value), size=None, content_type=value),
            )
        elif not for_good:
            await ask(world, lambda store: store.objects.delete(*place))
        else:
            await ask(world, partial(purge, place))
        self.states[-1] = (began_us, world._true_us(), self.states[-1][2])

    async def move(self) -> None:
        rng, taken = self.rng, [place for place in PLACES if self.objects.get(place) in FILES]
        source = rng.choice(taken)
        await self.write(rng.choice([place for place in PLACES if place not in taken]), self.objects[source])
        await self.write(
            source, rng.choice((None, None, f"other {len(self.states)}")), for_good=rng.random() < 0.5
        )

    def judge(self, _change=None) -> None:
        cover = cover_of(self.world)
        back = {
            value for _, value in restored(self.world, partial(versions_since, covered_us=cover.covered_us))
        }
        self.problems += [f"a hole: {file}" for file in FILES if file not in back]
        for buckets, at_us in (
            (BUCKETS, cover.exact_us),
            *(((name,), cover.exact_for(name)) for name in BUCKETS),
        ):
            done = [state for _, ended_us, state in self.states if ended_us <= at_us][-1]
            begun = [state for began_us, _, state in self.states if began_us <= at_us][-1]
            then = restored(self.world, partial(versions_at, at_us=at_us))
            if all(any(place[0] in buckets for place, _ in state ^ then) for state in (done, begun)):
                self.problems.append(f"not exact: {buckets} at {at_us}")


async def purge(place: tuple[str, bytes], store) -> None:
    for item in await BucketArea(store.objects._replica, store.objects, place[0]).read(place[1]):
        await store.objects.delete(*place, version=None if item.null else item.version)


def problems_of(seed: int) -> list[str]:
    problems = []

    async def schedule(world: BackupWorld) -> None:
        mover = Mover(world, seed)
        await ask(world, lambda store: store.objects.buckets.set_versioning(BUCKETS[1], ENABLED))
        for place, file in zip(PLACES[::3], FILES, strict=False):
            await mover.write(place, file)
        await asyncio.sleep(4)
        world.target.watchers.append(mover.judge)
        for step in range(25):
            world.target.faults.delay_s = mover.rng.choice((0.01, 0.05, 0.2))
            await mover.move()
            await asyncio.sleep(mover.rng.choice((0, 0, 0.3, 1, 3)))
            if step == 15 and seed % 2:
                (leader := world.leader()).crash()
                leader.start()
        world.target.faults.delay_s = 0.01
        await world.nemesis.until(lambda: cover_of(world).covered_us > mover.states[-1][1], 60.0)
        assert cover_of(world).covered_us > mover.states[-1][1]
        mover.judge()
        world.target.watchers.remove(mover.judge)
        problems.extend(dict.fromkeys(mover.problems))
        for place in PLACES:
            await ask(world, partial(purge, place))

    with patch.multiple(
        "peer.services.backup.leader.claim_schedule", CLAIM_INTERVAL_S=0.5, QUIET_CLAIM_INTERVAL_S=0.5
    ):
        run(schedule, round_s=0.5, lanes=((1 << 20, 1), (1 << 62, 1)))
    return problems


def test_no_file_is_missing_and_exact_times_are_exact() -> None:
    """Goal (BACKUP-7, COVER-1, COVER-2)."""
    assert problems_of(1) == []


@pytest.mark.soak
@pytest.mark.parametrize("seed", seeds(2, 100))
def test_many_schedules(seed: int) -> None:
    assert problems_of(seed) == []


@pytest.mark.slow
def test_a_claim_alone_would_leave_holes() -> None:
    with patch.object(Coverage, "record_copy"):
        assert any(problem.startswith("a hole") for seed in range(12) for problem in problems_of(seed))


async def refuse(store: MemoryStore, name: str, *more: object, put_stream=MemoryStore.put_stream) -> None:
    if "_content_" in name:
        raise TargetError("this content is not taken")
    await put_stream(store, name, *more)


def test_no_time_is_exact_while_a_comparison_fills_a_gap() -> None:
    """Goal (COVER-1): a key that the journals have lost is deleted just before the comparison would find it."""
    compare = Comparison.run

    async def schedule(world: BackupWorld) -> None:
        async def overtaken(comparison: Comparison) -> None:
            await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"0"))
            await compare(comparison)
            await put(world, 1)  # it cannot be copied, so no later round is claimed

        world.target.faults.delay_s = 0.0
        with patch.object(MemoryStore, "put_stream", refuse), patch.object(Comparison, "run", overtaken):
            await put(world, 0)
            put_us = world._true_us()
            for peer in world.cluster.peers:
                peer.crash()
            for peer in world.cluster.peers:
                peer.start()
            assert await world.until_complete() and not contents(world, 0)
            assert cover_of(world).exact_us < put_us

    run(schedule)


def test_pruning_waits_for_the_new_name_and_says_so() -> None:
    """Goal (BACKUP-7): the old name's content outlasts several prunings after its keep has passed."""

    async def schedule(world: BackupWorld) -> None:
        await put(world, 0)
        assert await world.until_complete()
        await asyncio.sleep(6)  # until its files are no witnesses, which pruning spares anyway
        with patch.object(MemoryStore, "put_stream", refuse):
            await put(world, 2)
            await ask(world, lambda store: store.objects.delete(BUCKETS[0], b"0"))
            await asyncio.sleep(70)
            assert contents(world, 0) and "extra-a/2 is not copied" in report(world)["pruning_refused"]
        await world.nemesis.until(lambda: not contents(world, 0), 120.0)
        assert contents(world, 2) and not contents(world, 0)

    run(schedule, keep_s=5, compare_s=20.0, max_retry_s=1.0)
