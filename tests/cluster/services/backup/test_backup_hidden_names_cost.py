"""Measures what hidden names cost, against an encrypted backup of format 1, on trees of this machine with long paths."""

import asyncio
import os
import random
import resource
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from peer.services.backup.target.ciphers import for_recipient
from peer.services.backup.target.creation import create_backup
from peer.services.backup.target.folder_store import FolderStore
from tests import ROOT
from tests.support.backup.drills import Target, site, succeed
from tests.support.cluster.throughput import exact_cpu_s, store_small
from tests.support.cluster.world import ClusterWorld
from tests.support.storage.spindles import Spindle, spindles

TREES = {"usr": "/usr", "node": "/usr/lib/node_modules", "venv": sys.prefix, "atoll": ROOT / "tests"}
KEYS_PER_TREE = 1500


def real_keys() -> Iterator[str]:
    """Yield the files of random folders of each tree."""
    for name, root in TREES.items():
        folders = sorted((folder, files) for folder, _, files in os.walk(root))
        random.Random(1).shuffle(folders)
        paths = [Path(folder, file).relative_to(root) for folder, files in folders for file in files[:100]]
        plain = [path for path in map(str, paths) if path.isascii() and not set(path) & set(" %+?#")]
        yield from (f"anna/projects/{name}/{path}" for path in plain[:KEYS_PER_TREE])


@contextmanager
def measured(note: Callable[[str], None], world: ClusterWorld, disk: Spindle, step: str) -> Iterator[None]:
    """Count the CPU time of the peer, and of the commands and peers that end meanwhile."""

    def cpu_s() -> float:
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        return exact_cpu_s([world.pid(0)] if world.running(0) else []) + ended.ru_utime + ended.ru_stime

    disk.replug()
    before_s, seeks = cpu_s(), disk.work.seeks
    yield
    note(f"{step}: {cpu_s() - before_s:.1f} s of CPU, {disk.work.seeks - seeks:.0f} seeks")


@pytest.mark.figures
@pytest.mark.parametrize("target_format", [1, 2])
def test_the_cost_of_a_backup_its_restart_and_a_restore(
    tmp_path: Path, record_property: Callable[[str, object], None], target_format: int
) -> None:
    target, note = Target.folder(tmp_path), partial(record_property, f"format {target_format}")
    wait = ("backup", "status", "--wait", "--patience", "600")
    with spindles(tmp_path / "model", [Path(target.address)], paced=False) as (disk,):
        with site(tmp_path / "old") as old, old.client() as client:
            client.create_bucket("documents")
            store_small(old, "documents", real_keys())
            if target_format == 1:
                asyncio.run(FolderStore(target.address).probe())
                creating = create_backup(
                    FolderStore(target.address), for_recipient(target.recipient), backup_id="old", salt=bytes(32),
                    cluster=client.restore_step("end", [], dry=True, note={"backup": "old"})[0].cluster,
                    generation=0, keep_s=3600,
                )  # fmt: skip
                asyncio.run(creating)
            with measured(note, old, disk, "first copy"):
                succeed(old, *target.add)
                succeed(old, *wait)
            old.kill(0)
            with measured(note, old, disk, "restart after a crash"):
                old.restart(0)
                succeed(old, *wait)
        with site(tmp_path / "new") as new:
            with measured(note, new, disk, "restore of everything"):
                succeed(new, *target.restore)
            with measured(note, new, disk, "restore of a folder"):
                succeed(new, *target.restore, "documents/anna/projects/venv/lib/", "--into", "folder")
