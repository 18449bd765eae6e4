"""Incoming bulk transfers: which senders are served, and when a received chunk is stored."""

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from peer.base.buffers import Buffer, BufferPool, Lease
from peer.replication.messages import ABSTAIN, FAILED, MISSING, OK, STALE
from peer.runtime.bulkservice import BulkService
from peer.storage.records import Extent, payload_name
from tests.support.replication.world import member, ring_of
from tests.support.storage.real_store import TAG, Owner, owner_in
from tests.support.storage.tools import settle


@pytest.fixture
def service() -> BulkService:
    """The service of a peer in a ring of two that holds no chunk."""
    epoch = ring_of(member(1), member(2))
    replica: Any = SimpleNamespace(epochs=SimpleNamespace(current=epoch), tag=TAG)
    store: Any = SimpleNamespace(find=lambda name: None, of=lambda name: store)
    pool = BufferPool(1, chunk_bytes=4096)
    nothing: Any = None
    files: Any = SimpleNamespace(read=None)
    return BulkService(nothing, replica, store, files, pool)


@pytest.mark.parametrize("sender", ["", "f" * 16], ids=["stranger", "no member"])
@pytest.mark.parametrize(
    "header", [["get", TAG, b"n" * 32], ["put", TAG, b"n" * 32, b"a", b"b"], ["get", 0, b"n"], []]
)
def test_a_sender_that_is_no_member_is_denied(service: BulkService, sender: str, header: list[Any]) -> None:
    """Goal: a sender that has the cluster key but is no member can neither read nor store chunks."""
    reply, payload = service.handle(sender, header, Lease(memoryview(bytes(10))))
    assert reply[:2] == (FAILED, "AccessDenied") and payload is None


def test_members_and_senders_with_a_newer_epoch_are_served(service: BulkService) -> None:
    """Goal: members are served, and so is an unknown sender with a newer epoch, which may just have joined."""
    for sender, tag in ((member(2).id, TAG), ("f" * 16, TAG + 1)):
        assert service.handle(sender, ["get", tag, b"n" * 32], None)[0] == (MISSING,)


DATA = b"chunk" * 100_000


def test_a_received_chunk_is_verified_stored_once_and_readable(tmp_path: Path) -> None:
    """Goal: after OK a chunk can be read. A second copy is not kept, and bytes that do not match their name are refused."""

    async def story() -> None:
        async with owner_in(tmp_path) as owner:
            assert (await owner.receive(DATA, name=b"n" * 32))[:2] == (FAILED, "Corrupt")
            assert not owner.holds(DATA)
            assert await owner.receive(DATA) == (OK,) == await owner.receive(DATA)
            assert owner.holds(DATA) and owner.abandoned == 1
            header = ["get", TAG, payload_name(memoryview(DATA))]
            reply, payload = await asyncio.to_thread(owner.service.handle, member(2).id, header, None)
            assert reply == (OK,) and payload is not None and payload.data == DATA
            payload.release()
            assert owner.pool.stats.lent == 0

    asyncio.run(story())


def test_a_get_follows_a_chunk_that_is_moved_and_punched_after_its_row_was_read(tmp_path: Path) -> None:
    async def story() -> None:
        async with owner_in(tmp_path) as owner:
            assert await owner.receive(DATA) == (OK,)
            loop, files, read = asyncio.get_running_loop(), owner.files, owner.files.read

            async def move(extent: Extent, name: bytes) -> None:
                lease, moved = await owner.pool.take(5), loop.create_future()
                read(extent, name, lease.buffer)
                owner.store.damage.rewrite(name, extent, lease, partial(moved.set_result, None))
                await moved

            def read_late(extent: Extent, name: bytes, buffer: Buffer) -> int:
                if extent.offset == 0:  # the original
                    asyncio.run_coroutine_threadsafe(move(extent, name), loop).result()
                    with files._lock:
                        files._machine.seal_open()
                    settle(files)
                return read(extent, name, buffer)

            files.read = read_late  # type: ignore[method-assign]
            header = ["get", TAG, payload_name(memoryview(DATA))]
            reply, payload = await asyncio.to_thread(owner.service.handle, member(2).id, header, None)
            assert reply == (OK,) and payload is not None and payload.data == DATA
            payload.release()

    asyncio.run(story())


def _unconfirmed(owner: Owner) -> None:
    owner.replica.identity.confirmed = False


def _deaf(owner: Owner) -> None:
    """Keep the owner from learning newer epochs."""
    owner.learns = False


def _moves_on(owner: Owner) -> None:
    """Have the epoch change while the chunk's bytes are being stored."""
    append = owner.files.append

    def appending(*args: Any, **more: Any) -> Any:
        extent = append(*args, **more)
        owner.replica.tag = TAG + 5
        return extent

    owner.files.append = appending  # type: ignore[method-assign]


@pytest.mark.parametrize(
    ("before", "tag", "answer"),
    [
        (lambda owner: None, TAG + 1, (OK,)),
        (lambda owner: None, TAG - 1, (STALE, TAG)),
        (_deaf, TAG + 1, (STALE, TAG)),
        (_moves_on, TAG, (STALE, TAG + 5)),
        (_unconfirmed, TAG, (ABSTAIN, "its identity is not confirmed yet")),
    ],
    ids=["newer", "older", "newer, not learnt", "changes meanwhile", "unconfirmed"],
)
def test_a_chunk_is_stored_only_by_a_confirmed_owner_in_the_epoch_of_its_sender(
    tmp_path: Path, before: Callable[[Owner], None], tag: int, answer: tuple[Any, ...]
) -> None:
    """Goal (MSG-1, MSG-2): an owner learns a newer epoch before it stores a chunk. It refuses a chunk of another epoch, or
    while its identity is not confirmed, and keeps none of its bytes."""

    async def story() -> None:
        async with owner_in(tmp_path) as owner:
            before(owner)
            assert await owner.receive(DATA, tag) == answer
            assert owner.holds(DATA) == (answer == (OK,))
            assert owner.abandoned == (answer[0] == STALE)

    asyncio.run(story())
