"""Goal: under all faults of the simulator, renames lose no file and double none."""

import asyncio
import random
from collections import Counter
from functools import partial

import pytest

from peer.objects.conditions import Conditions
from peer.objects.heads import ENABLED, SUSPENDED
from peer.objects.renames import renames_space
from peer.replication.messages import NO_GATE
from tools.lab.sim.judges import linear
from tools.lab.sim.objects.whole_peer import Store
from tools.lab.sim.objects.world import ObjectOptions, ObjectWorld, run_object_seed

BUCKETS = ("plain", "kept", "suspended")
NAMES = [(bucket, b"%d" % number) for bucket in BUCKETS for number in range(3)]
FREE = Conditions(if_none_match=frozenset("*"))
Name = tuple[str, bytes]


class Shuffle:
    """Clients rename four files among nine names in three buckets, never onto another, and repeat nothing."""

    def __init__(self, world: ObjectWorld) -> None:
        self.world = world
        self.rng = random.Random(f"renames {world.seed}")
        self.values: list[str] = []
        self.found: Counter[str] = Counter()

    async def prepare(self, store: Store) -> None:
        buckets = store.objects.buckets
        for bucket in BUCKETS:
            await buckets.create(bucket, shards=2)
        for bucket, key in self.rng.sample(NAMES, 4):
            self.values.append(value := self.world.new_value())
            await store.objects.put(bucket, key, self.world.body(value), size=None, content_type=value)
        await buckets.set_versioning("kept", ENABLED)
        await buckets.set_versioning("suspended", SUSPENDED)

    async def client(self, name: str) -> None:
        async def rename(source: Name, target: Name, store: Store) -> None:
            await store.objects.renames.rename(await store.objects.find(*source), *target, conditions=FREE)

        world = self.world
        while not world.stopping:
            await asyncio.sleep(self.rng.expovariate(10))
            peer = self.rng.choice(
                [peer for peer in world.cluster.peers if peer.serving] or world.cluster.peers
            )
            await world.ask(name, peer, "renames", partial(rename, *self.rng.sample(NAMES, 2)))

    async def count(self, store: Store) -> bool:
        """Read and count all versions, unless a rename is unfinished."""
        replica = store.peer.replica
        assert replica is not None
        left = await replica.scans.page(renames_space(replica.epoch.partition_power), b"", b"", 1000, NO_GATE)
        if left.entries or left.bound is not None:
            return False
        self.found.clear()
        for bucket in BUCKETS:
            page = await store.objects.versions(bucket)
            while True:
                for one in page.entries:
                    if not one.head.is_marker:
                        self.found[one.head.content_type if one.latest else "an old version"] += 1
                        found = await store.objects.find(bucket, one.key, version=one.head.version)
                        await self.world.read_whole(store, found)
                if page.next is None:
                    break
                page = await store.objects.versions(
                    bucket, after_key=page.next[0], after_version=page.next[1]
                )
        return True


async def shuffled(world: ObjectWorld) -> None:
    it = Shuffle(world)
    assert (await world.ask("first", world.cluster.peers[0], "renames", it.prepare))[0] == linear.OK
    tasks = [
        world.loop.create_task(one) for one in (world.nemesis.run(), *(it.client(f"c{n}") for n in range(4)))
    ]
    await asyncio.sleep(world.options.faulty_s)
    world.stopping, world.nemesis.running = True, False
    await asyncio.gather(*tasks)
    await world.nemesis.calm()
    for _ in range(60):
        await asyncio.sleep(6)
        if (await world.ask("last", it.rng.choice(world.cluster.peers), "renames", it.count))[1]:
            break
    assert it.found == Counter(it.values), f"{it.values} became {dict(it.found)}"


OPTIONS = ObjectOptions(schedule=shuffled, versions=0.0, faulty_s=20.0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2, 10))
def test_each_file_has_one_name_in_the_end(seed: int) -> None:
    """Goal (RENAME-1 to RENAME-4): upkeep finishes every rename, and the disks hold no other chunks than the files'."""
    result = run_object_seed(seed, OPTIONS)
    assert not result.problems, result.problems[:3]
    assert result.outcomes[linear.OK] > 5
