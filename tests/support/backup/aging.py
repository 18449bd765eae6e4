"""Has a real cluster write backups into folders, with one bucket as a first copy leaves it and one that has aged."""

import asyncio
import random
import time
from collections.abc import Sequence
from datetime import UTC, datetime

from atoll.client import Client
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.folders import Horizon, folders_in
from peer.services.backup.target.pruning import Pruning
from tests.support.backup.copier_world import CopierWorld
from tests.support.backup.drills import Target, succeed
from tests.support.cluster.throughput import store_small, wait_for
from tests.support.cluster.world import ClusterWorld

FILE_BYTES = 30_000
FLAT, AGED = BUCKETS = "flat", "aged"


def write_backups(world: ClusterWorld, targets: Sequence[Target], keys: int, rewrites: int = 2) -> None:
    """AGED grows in 256 folders at once, as a restic repository does. Each rewrite replaces a random tenth of it,
    and prunes the old files."""
    rng = random.Random(1)
    names = [rng.randbytes(8).hex() for _ in range(keys)]
    paths = [f"{name[:2]}/{name}" for name in names]
    with world.client() as client:
        for bucket in BUCKETS:
            client.create_bucket(bucket)
        store_small(world, FLAT, names, FILE_BYTES)
        for number, target in enumerate(targets):
            succeed(world, "backup", "add", f"usb{number}", *target.add[3:])
        _catch_up(client)
        for written in (paths, *(rng.sample(paths, keys // 10) for _ in range(rewrites))):
            store_small(world, AGED, written, FILE_BYTES)
            _catch_up(client)
            for target in targets:
                asyncio.run(_prune(FolderStore(target.address)))
        for backup in client.backups():
            client.check_backup(backup.name)  # writes an inventory
        wait_for(lambda: all(backup.raw["check"]["ended"] for backup in client.backups()), "the checks end")
        _catch_up(client)


def _catch_up(client: Client) -> None:
    now = datetime.now(UTC)
    wait_for(
        lambda: all((backup.copied_up_to or now) > now for backup in client.backups(at_target=True)),
        "the backups are complete",
    )


async def _prune(store: FolderStore) -> None:
    now_us = time.time_ns() // 1000
    copier, pruning = CopierWorld(store=store).copier, Pruning(store, Horizon(now_us, now_us))
    async for folder in folders_in(store, f"{AGED}/"):
        await copier.prune(folder, pruning)
