"""`ChunkStore.write` and `flush` on a real disk (WRITE-1 to WRITE-4)."""

import asyncio
import errno
import os
import threading
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, NamedTuple
from unittest.mock import patch

import pytest
from blake3 import blake3

from atoll.errors import AtollError, Full, Unavailable
from peer.base.buffers import Buffer
from peer.replication.chunks import unsynced
from peer.replication.chunks.store import OtherEpoch
from peer.replication.fragments.names import fragment_name
from peer.storage.records import pack_trailer
from peer.storage.segments import Limits
from tests.support.replication.world import member
from tests.support.storage.real_store import ROOMY, TAG, Owner, owner_in
from tests.support.waiting import DEADLINE_S

ATTEMPT, OTHER, BACK = b"a" * 20, b"b" * 20, b"\0" * 20


class Write(NamedTuple):
    name: bytes
    written: asyncio.Future[AtollError | None]
    done: asyncio.Future[AtollError | None]


@pytest.fixture(autouse=True)
def no_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(unsynced, "MAX_WAIT_S", 3600)


def run(directory: Path, scenario: Callable[[Owner], Awaitable[None]], limits: Limits = ROOMY) -> None:
    async def main() -> None:
        async with owner_in(directory, limits) as owner, asyncio.timeout(DEADLINE_S):
            await scenario(owner)

    asyncio.run(main())


async def begin(
    owner: Owner, data: bytes, attempt: bytes = ATTEMPT, coded: bool = False, **more: Any
) -> Write:
    name = blake3(data).digest()
    if coded:
        data += pack_trailer(name, 2, 0, 2 * len(data))
        name, more["sum"] = fragment_name(2, 0, name), blake3(data).digest()
    written, done = owner.env.future(), owner.env.future()
    with await owner.pool.take(DEADLINE_S) as lease:
        lease.fill(data)
        owner.store.of(name).write(lease, name, attempt, BACK, written.set_result, done.set_result, **more)
    return Write(name, written, done)


async def write(owner: Owner, data: bytes, **more: Any) -> Write:
    begun = await begin(owner, data, **more)
    assert await begun.written is None
    return begun


async def flush(owner: Owner, attempt: bytes = b"") -> None:
    flushed = asyncio.Event()
    owner.store.flush(flushed.set, attempt)
    await flushed.wait()


def syncs_and_commits(owner: Owner) -> tuple[int, int]:
    return owner.files.stats["syncs"], owner.rows.stats["groups"]


def test_copies_fragments_and_hints_share_one_sync_and_one_commit(tmp_path: Path) -> None:
    async def scenario(owner: Owner) -> None:
        writes = [await write(owner, bytes([at]) * 64, coded=at % 2) for at in range(6)]
        writes.append(await write(owner, b"hinted", instead_of=member(2).id))
        assert syncs_and_commits(owner) == (0, 0) and owner.pool.stats.lent == 0
        assert not any(one.done.done() or owner.store.of(one.name).find(one.name) for one in writes)
        owner.store.beside_chunk = [lambda _: time.sleep(0.002) or []]  # lets the database's writer run
        await flush(owner)
        assert all(one.done.result() is None and owner.store.of(one.name).find(one.name) for one in writes)
        await flush(owner)
        assert syncs_and_commits(owner) == (1, 1) and owner.rows.last("hints")

    run(tmp_path, scenario)


def test_a_flush_syncs_each_segment(tmp_path: Path) -> None:
    async def scenario(owner: Owner) -> None:
        for at in range(6):
            await write(owner, bytes([at]) * 30_000)
        await flush(owner)
        assert syncs_and_commits(owner) == (3, 1)

    run(tmp_path, scenario, Limits(floor=0, smallest=1 << 16, least=1 << 16))


def test_a_probe_or_the_flush_of_another_attempt_syncs_nothing(tmp_path: Path) -> None:
    async def scenario(owner: Owner) -> None:
        name, probed, settled = (await write(owner, b"data")).name, owner.env.future(), asyncio.Event()
        owner.store.refer_all([name], OTHER, BACK, probed.set_result)
        owner.store.settled(name, settled.set)
        await flush(owner, OTHER)
        assert await probed == [False] and syncs_and_commits(owner) == (0, 0) and not settled.is_set()
        await flush(owner, ATTEMPT)
        assert owner.holds(b"data") and settled.is_set()

    run(tmp_path, scenario)


@pytest.mark.parametrize("bound", ["MAX_WAIT_S", "MAX_BYTES", "MAX_RECORDS"])
def test_a_flush_begins_by_itself(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bound: str) -> None:
    async def scenario(owner: Owner) -> None:
        for data in (b"first", b"second"):
            assert await (await write(owner, data)).done is None and owner.holds(data)

    monkeypatch.setattr(unsynced, bound, 0.001)
    run(tmp_path, scenario)


def test_writers_wait_for_a_disk_that_is_behind(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(owner: Owner) -> None:
        def sync(*_: object) -> None:
            go_on.wait(DEADLINE_S)

        go_on = threading.Event()
        with patch.object(owner.files, "_fdatasync", sync):
            await write(owner, b"being flushed")
            await write(owner, b"next")
            late = await begin(owner, b"too much")
            with await owner.pool.take(DEADLINE_S), await owner.pool.take(DEADLINE_S):  # it is written
                was_admitted = late.written.done()
            go_on.set()
            assert not was_admitted and await late.written is None and await late.done is None

    monkeypatch.setattr(unsynced, "MAX_RECORDS", 1)
    run(tmp_path, scenario)


def test_a_flush_waits_for_an_earlier_one_that_it_overtakes(tmp_path: Path) -> None:
    async def scenario(owner: Owner) -> None:
        flushed = asyncio.Event()
        await write(owner, b"first")
        with patch.object(owner.store._unsynced, "_sync") as delayed:
            owner.store.flush(lambda: None)
        second = await write(owner, b"second")
        owner.store.flush(flushed.set)
        assert await second.done is None and not flushed.is_set()
        owner.disk.sync(*delayed.call_args.args)
        await flushed.wait()
        assert owner.holds(b"first")

    run(tmp_path, scenario)


@pytest.mark.parametrize("put_meanwhile", [False, True])
def test_equal_chunks_get_one_row_and_all_references(tmp_path: Path, put_meanwhile: bool) -> None:
    async def scenario(owner: Owner) -> None:
        writes = [await write(owner, b"data", attempt=attempt) for attempt in (ATTEMPT, ATTEMPT, OTHER)]
        if put_meanwhile:
            await owner.receive(b"data")
            assert owner.holds(b"data")
        await flush(owner)
        assert [one.done.result() for one in writes] == [None] * 3
        assert owner.store.references_of(owner.store.key_of(writes[0].name), 9) == [
            (ATTEMPT, BACK),
            (OTHER, BACK),
        ]
        assert owner.files.stats["live_count"] == 1 and owner.abandoned == 2 + put_meanwhile

    run(tmp_path, scenario)


def test_the_epoch_counts_only_at_the_write(tmp_path: Path) -> None:
    async def scenario(owner: Owner) -> None:
        store, early = owner.store, await write(owner, bytes(64), coded=True, tag=TAG)
        assert store.fragments.holds_any and not store.holds_any and store.late_writes == 0
        owner.replica.tag += 1
        late = await begin(owner, b"late", tag=TAG)
        assert isinstance(await late.written, OtherEpoch) and isinstance(await late.done, OtherEpoch)
        assert store.late_writes == 1 and owner.abandoned == 1
        await flush(owner)
        assert store.fragments.find(early.name) and not owner.holds(b"late") and store.late_writes == 0

    run(tmp_path, scenario)


def test_a_full_disk_refuses_in_either_step(tmp_path: Path) -> None:
    async def scenario(owner: Owner) -> None:
        early = await write(owner, b"early")
        assert isinstance(await (await begin(owner, bytes(100_000))).written, Full)
        with patch.object(type(owner.rows), "roomy", False):
            assert isinstance(await (await begin(owner, b"late")).written, Full)
            await flush(owner)
        assert isinstance(early.done.result(), Full) and owner.abandoned == 2 and not owner.store.holds_any

    run(tmp_path, scenario, Limits(floor=0, capacity=50_000))


@pytest.mark.parametrize("failure", ["sync", "disk", "rows"])
def test_a_failed_sync_or_a_shutdown_commits_nothing(tmp_path: Path, failure: str) -> None:
    async def scenario(owner: Owner) -> None:
        begun, reasons = await write(owner, b"data"), []
        owner.files._fatal = reasons.append
        if failure == "disk":
            owner.disk.close()
        with (
            patch.object(owner.rows._failures, "dead", True)
            if failure == "rows"
            else patch.object(os, "fdatasync", side_effect=OSError(errno.EIO, "I/O error"))
        ):
            await flush(owner)
        assert isinstance(begun.done.result(), Unavailable) and not owner.holds(b"data")
        assert bool(reasons) == (failure == "sync")

    run(tmp_path, scenario)


def test_a_callback_that_raises_stops_no_flush(tmp_path: Path) -> None:
    async def scenario(owner: Owner) -> None:
        (await write(owner, b"first")).done.set_result(None)  # so that the store's call raises
        await write(owner, b"second")
        with patch.object(owner.env, "failed") as failed:
            await flush(owner)
        assert failed.call_count == 1 and owner.holds(b"second")

    run(tmp_path, scenario)


def test_a_record_without_a_flush_is_a_stray_at_the_next_start(tmp_path: Path) -> None:
    async def before(owner: Owner) -> None:
        await write(owner, b"data")

    async def after(owner: Owner) -> None:
        ((name, extent),) = owner.files.scan(1, Buffer(1 << 16))
        assert not owner.store.names(name, extent) and owner.files.stray(extent)

    run(tmp_path, before)
    run(tmp_path, after)


def test_a_write_without_o_direct_starts_its_writeback(tmp_path: Path) -> None:
    async def scenario(owner: Owner) -> None:
        owner.files._files.direct = False
        with patch.object(os, "posix_fadvise", wraps=os.posix_fadvise) as advise:
            await write(owner, b"data")
        assert advise.call_args.args[1:] == (0, 4096, os.POSIX_FADV_DONTNEED)

    run(tmp_path, scenario)


@pytest.mark.parametrize("change", ["remove", "repair", "rewrite"])
def test_a_record_is_no_stray_between_its_commit_and_its_release(tmp_path: Path, change: str) -> None:
    """Goal (CHUNK-5): scrub's thread looks just then. The release would fail, and leave the chunk locked for good."""
    name = blake3(b"data").digest()

    async def scenario(owner: Owner) -> None:
        await owner.receive(b"data")
        store, done, answers = owner.store, owner.env.future(), []
        extent = store.find(name)
        if change == "repair":
            store.damage.quarantine(name, extent, lambda: done.set_result(None))
            await done
        with patch.object(owner.disk, "unnamed", lambda _: answers.append(store.names(name, extent))):
            if change == "remove":
                store.remove(store.key_of(name), done.set_result, [ATTEMPT])
            elif change == "repair":
                await owner.receive(b"data")
            else:
                lease = await owner.pool.take(5)
                lease.fill(b"data")
                store.damage.rewrite(name, extent, lease, lambda: done.set_result(None))
            await done
        assert answers == [True] and not store.names(name, extent)

    run(tmp_path, scenario)
