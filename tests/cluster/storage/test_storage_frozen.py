"""A frozen file system, as during a snapshot of its volume: writes wait until it thaws, and reads succeed."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from atoll.errors import AtollError
from peer.base.buffers import Buffer
from peer.health.status.local.vitals import Vitals
from peer.storage import monitor, rhythm
from peer.storage.chunkfiles import ChunkFiles, ChunkOptions
from peer.storage.segments import Limits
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
from tests.support.waiting import until, wait_until
from tools.lab.chaos.ailments import NotAllowed, small_disk

MIB = 1 << 20


@pytest.fixture
def mounted(tmp_path: Path) -> Iterator[Path]:
    try:
        with small_disk(tmp_path, 64 * MIB) as path:
            yield path
    except NotAllowed as why:
        pytest.skip(f"cannot make a small disk here: {why}; mkfs.ext4 comes with: make test-deps")


@pytest.fixture
def vitals(mounted: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Vitals]:
    monkeypatch.setattr(monitor, "STALLED_S", 0.5)
    monkeypatch.setattr(monitor, "SILENT_S", 0.5)
    (mounted / "atoll.db").touch()
    made = Vitals(mounted / "atoll.db", mounted)
    yield made
    made._disks[0]._thread.shutdown()  # before the disk is unmounted


def hangs(vitals: Vitals) -> bool:
    vitals.check()
    return "silent_s" in (vitals.info()["slow"] or {})


def test_a_hard_disk_that_freezes_while_the_log_is_padded_is_noticed(mounted: Path, vitals: Vitals) -> None:
    async def work() -> None:
        ended: list[AtollError | None] = []
        loop = asyncio.get_running_loop()
        with closing(SqliteRows(mounted / "atoll.db", loop, monitor=vitals.rows)) as rows:
            rows.commit([("rows", b"k", b"before")], ended.append)
            await until(lambda: ended)
            for _ in range(rhythm.SAMPLES):
                vitals.rows.rhythm.measured(rhythm.SLOW_FLUSH_S)
            with frozen(mounted):
                rows.commit([("rows", b"k", b"after")], ended.append)
                await until(lambda: hangs(vitals))
            await until(lambda: ended == [None, None] and not hangs(vitals))

    asyncio.run(work())


def test_a_disk_that_freezes_before_a_new_segment_is_noticed(mounted: Path, vitals: Vitals) -> None:
    async def work() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))  # the append takes it
        (segments := mounted / "segments").mkdir()
        options = ChunkOptions(limits=Limits(floor=0))
        with closing(
            ChunkFiles(segments, options=options, monitor=vitals.segments, may_sum=lambda: True)
        ) as files:
            files.open([], Mock())
            with frozen(mounted):
                append = asyncio.ensure_future(asyncio.to_thread(files.append, Buffer(), 100, bytes(32)))
                await until(lambda: hangs(vitals))
            assert (await append).length == 100

    asyncio.run(work())


def test_the_event_loop_reads_rows_on_a_frozen_disk(mounted: Path) -> None:
    """Goal: while a commit waits for a frozen disk, committed rows can be read. The commit succeeds once the disk thaws."""

    async def work(path: Path) -> None:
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

    asyncio.run(work(mounted / "atoll.db"))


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
