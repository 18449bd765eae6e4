"""A frozen file system, as during a snapshot of its volume: writes wait until it thaws, and reads succeed."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from peer.errors import AtollError
from peer.storage.sqlite import SqliteRows
from tests.support.faults.ailing_world import (
    HEALTHY_S,
    ILL,
    Load,
    healthy,
    node,
    sentences,
    world_on_a_small_disk,
)
from tests.support.faults.loop_disks import THAWS_S, frozen
from tests.support.waiting import wait_until
from tools.lab.chaos.ailments import NotAllowed, small_disk

MIB = 1 << 20


def test_the_event_loop_reads_rows_on_a_frozen_disk(tmp_path: Path) -> None:
    """Goal: while a commit waits for a frozen disk, committed rows can be read. The commit succeeds once the disk thaws."""

    async def work(path: Path, mounted: Path) -> None:
        loop = asyncio.get_running_loop()
        rows = SqliteRows(path, loop)

        def commit(value: bytes) -> asyncio.Future[AtollError | None]:
            done: asyncio.Future[AtollError | None] = loop.create_future()
            rows.commit([("rows", b"k", value)], done.set_result)
            return done

        try:
            assert await commit(b"before") is None
            begun_s = loop.time()
            with frozen(mounted):
                waiting = commit(b"after")
                for _ in range(100):
                    assert rows.get("rows", b"k") == b"before"
                    assert rows.scan("rows", b"", b"z", 9) == [(b"k", b"before")]
                    await asyncio.sleep(0)
                assert not waiting.done()
            assert await waiting is None
            assert rows.get("rows", b"k") == b"after"
            assert loop.time() - begun_s < THAWS_S, "it was thawed by the watchdog"
        finally:
            rows.close()

    try:
        with small_disk(tmp_path, 64 * MIB) as mounted:
            asyncio.run(work(mounted / "atoll.db", mounted))
    except NotAllowed as why:
        pytest.skip(f"cannot make a small disk here: {why}; mkfs.ext4 comes with: make test-deps")


def test_a_peer_on_a_frozen_disk_keeps_answering_reports_it_and_recovers(tmp_path: Path) -> None:
    """Goal: a peer whose data and log are on a frozen disk still answers gossip and clients, reports that the disk does not
    answer, and reads its objects. It recovers by itself. Meanwhile the other peers store new objects."""
    (tmp_path / "peers").mkdir()
    (tmp_path / "peers" / "peer-3.log").symlink_to(tmp_path / "small" / "peer-3.log")
    with world_on_a_small_disk(tmp_path) as (world, disk):
        load = Load(world, 0, 1)
        load.round()
        with frozen(disk):
            load.until(
                lambda: "has not answered" in sentences(world, "warnings").get("disk_slow", ""), "it says so"
            )
            load.read_all()
            assert node(world, ILL)["state"] in ("alive", "suspect")
            assert "disk has not answered" in world.atoll("status", peer=ILL).stdout
        wait_until(lambda: healthy(world), "everything is everywhere", HEALTHY_S)
        wait_until(
            lambda: "has not answered" not in sentences(world, "warnings").get("disk_slow", ""), "it answers"
        )
