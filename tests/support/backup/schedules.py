"""Runs a schedule against a simulated cluster whose backup has the periods of a real one."""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

from peer.base.reports.backups import BackupReport
from peer.services.backup.options import DEFAULT
from tools.lab.sim.backup.world import BackupOptions, BackupWorld, run_backup_seed
from tools.lab.sim.objects.whole_peer import Store

Schedule = Callable[[BackupWorld], Awaitable[None]]
BUCKETS = ("extra-a", "extra-b")
written: set[tuple[str, bytes]] = set()
"""The keys that a schedule has put. They are deleted at its end, as the world knows nothing of them."""


def run(schedule: Schedule, *, damages: bool = False, keep_s: int = 86_400, **engine: Any) -> None:
    async def prepared(world: BackupWorld) -> None:
        for name in BUCKETS:
            await ask(world, lambda store, name=name: store.objects.buckets.create(name, shards=4))
        assert await world.until_complete()
        await schedule(world)
        assert await world.until_complete()
        for name, key in sorted(written):
            await ask(world, lambda store, name=name, key=key: store.objects.delete(name, key))

    written.clear()
    options = BackupOptions(
        peers=3, versions=0.0, in_parts=0.0, keep_s=keep_s, engine=replace(DEFAULT, **engine), schedule=prepared,
        checks_inventory=not damages,
    )  # fmt: skip
    problems = run_backup_seed(1, options).problems
    problems = [one for one in problems if not (damages and "has lost nothing" in one)]
    assert not problems, problems


async def ask(world: BackupWorld, work: Callable[..., Awaitable[Any]]) -> Any:
    peer = next(peer for peer in world.cluster.peers if peer.serving)
    return await peer.request(lambda: work(world.stores[peer.name]))


async def put(world: BackupWorld, number: int, size: int = 10) -> None:
    name, key, value = BUCKETS[number % 2], b"%d" % number, f"size {size}"
    world.values[value] = bytes(size)
    written.add((name, key))

    async def work(store: Store) -> None:
        await store.objects.put(name, key, world.body(value), size=None, content_type=value)

    await ask(world, work)


def report(world: BackupWorld) -> BackupReport:
    return world.backups[world.leader().name].reports()[0]


def contents(world: BackupWorld, number: int) -> list[str]:
    prefix = f"{BUCKETS[number % 2]}/{number}@/"
    return [name for name in world.target.files if name.startswith(prefix) and "_content_" in name]
