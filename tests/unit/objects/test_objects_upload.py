"""Request bodies on their way into chunks: every buffer is released, whatever fails or is cancelled."""

import asyncio
import random
from types import SimpleNamespace
from typing import Any, cast

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.base.etag import etag_of
from atoll.errors import AtollError, Full, Invalid
from peer.base.buffers import BufferPool, Lease
from peer.objects.heads import CHUNKS, INLINE, MANIFEST
from peer.objects.upload import Upload, Uploads
from peer.runtime.realenv import LoopEnv
from tests.support.effort import examples
from tests.support.replication.pools import OverwritingPool

CHUNK = 4096  # 128 names to a manifest


class Chunks:
    """Stores chunks in memory after up to two turns of the event loop. The put number `fail_at` raises Full."""

    def __init__(self, fail_at: int) -> None:
        self.kept: dict[bytes, bytes] = {}
        self.fail_at = fail_at
        self.rng = random.Random(7)

    def window(self, attempt: bytes, back: bytes) -> SimpleNamespace:
        return SimpleNamespace(
            put=lambda lease: self.put(lease, attempt, back),
            make_room=lambda: asyncio.sleep(0),
            confirm=lambda: asyncio.sleep(0),
        )

    async def put(self, lease: Lease, attempt: bytes, back: bytes) -> bytes:
        from blake3 import blake3

        with lease:
            content = bytes(lease.data)
            for _ in range(self.rng.randrange(3)):
                await asyncio.sleep(0)
            self.fail_at -= 1
            if self.fail_at == 0:
                raise Full("no room")
            name = blake3(content).digest()
            self.kept[name] = content
            return name


class Body:
    """Returns its pieces, then the end or an error, without waiting, as if all had arrived."""

    def __init__(self, content: bytes, pieces: list[int], error: AtollError | None) -> None:
        self.content = content
        self.pieces = pieces
        self.error = error

    async def read(self, *, few: bool = False) -> bytes:
        if not self.content and self.error is not None:
            raise self.error
        size = self.pieces.pop() if self.pieces else 5000
        piece, self.content = self.content[:size], self.content[size:]
        return piece

    def holds_buffer(self, yes: bool) -> None:
        """Do nothing: no buffer waits for a client."""


def upload(
    content: bytes, pieces: list[int], error: AtollError | None, fail_at: int = -1, **options: Any
) -> tuple[Any, Chunks, BufferPool]:
    """Upload a body that arrives in these pieces. It ends with `error` if there is one, and chunk `fail_at` cannot be
    stored. Returns the result or the error, the stored chunks and the pool."""
    pool = OverwritingPool(4, chunk_bytes=CHUNK)
    chunks = Chunks(fail_at)

    async def run() -> Any:
        env = LoopEnv(asyncio.get_running_loop())
        ring: Any = SimpleNamespace(epoch=SimpleNamespace(chunk_bytes=CHUNK))
        uploads = Uploads(env, ring, cast("Any", chunks), pool, inline_max=1024)
        try:
            return await Upload(uploads, Body(content, pieces, error), b"attempt", b"back", **options).run()
        except AtollError as failure:
            return failure
        finally:
            await env.close()
            await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})  # hashes that are under way

    return asyncio.run(run()), chunks, pool


@settings(max_examples=examples(60), deadline=None)
@given(
    size=st.integers(0, 20 * CHUNK), pieces=st.lists(st.integers(1, 3 * CHUNK), max_size=20),
    broken=st.booleans(), fail_at=st.integers(-1, 8),
)  # fmt: skip
def test_every_buffer_is_released_whether_the_upload_succeeds_or_fails(
    size: int, pieces: list[int], broken: bool, fail_at: int
) -> None:
    """Goal: an upload stores all bytes or raises, and releases every buffer in both cases, also if the body fails in the
    turn of the event loop in which a chunk is handed over."""
    content = random.Random(size).randbytes(size)
    stored, chunks, pool = upload(content, list(pieces), Invalid("cut") if broken else None, fail_at or -1)
    assert pool.stats.lent == 0 and pool.stats.waiting == 0
    if isinstance(stored, AtollError):
        assert broken or fail_at > 0
        return
    assert not broken
    assert (stored.size, stored.etag) == (size, etag_of(content, CHUNK))
    if stored.kind == INLINE:
        assert stored.inline == content and size <= 1024
    else:
        assert stored.kind == CHUNKS
        names = [stored.names[i : i + 32] for i in range(0, len(stored.names), 32)]
        assert b"".join(chunks.kept[name] for name in names) == content


class Overwriting:
    """A cipher that overwrites the bytes in their buffer."""

    def seal_blocks(self, view: memoryview, length: int, packed: bool) -> tuple[bytes, bytes]:
        view[:] = bytes(len(view))
        return bytes(32), bytes(16)


@settings(max_examples=examples(60), deadline=None)
@given(
    size=st.integers(CHUNK, 12 * CHUNK), turns=st.integers(0, 30), encrypted=st.booleans(), broken=st.booleans(),
    fail_at=st.integers(-1, 8),
)  # fmt: skip
def test_a_buffer_stays_unchanged_while_it_is_hashed(
    size: int, turns: int, encrypted: bool, broken: bool, fail_at: int
) -> None:
    """Goal: however slowly a surface hashes, it sees the plain bytes in order. Buffers come back after failures, too."""
    content = random.Random(size).randbytes(size)
    seen = bytearray()

    async def slowly(view: memoryview) -> None:
        for _ in range(turns):
            await asyncio.sleep(0)
        seen.extend(view)

    stored, _, pool = upload(
        content, [], Invalid("cut") if broken else None, fail_at or -1,
        cipher=Overwriting() if encrypted else None, hash_chunk=lambda view: asyncio.create_task(slowly(view)),
    )  # fmt: skip
    assert pool.stats.lent == 0
    assert content.startswith(seen) if isinstance(stored, AtollError) else seen == content


@pytest.mark.parametrize("count", [64, 65, 128, 129, 300])
def test_chunk_names_go_into_manifests_if_the_head_cannot_hold_them(count: int) -> None:
    """Goal: if an object has more chunks than its head can list, the names go into manifests, all full but the last one. If
    storing one fails, the upload raises and no buffer stays lent."""
    content = random.Random(count).randbytes(count * CHUNK - 5)
    stored, chunks, pool = upload(content, [], None)
    assert pool.stats.lent == 0
    assert (stored.size, stored.etag) == (len(content), etag_of(content, CHUNK))
    assert stored.kind == (CHUNKS if count <= 64 else MANIFEST)
    names = stored.names
    if stored.kind == MANIFEST:
        lists = [chunks.kept[names[i : i + 32]] for i in range(0, len(names), 32)]
        assert [len(part) // 32 for part in lists[:-1]] == [128] * (len(lists) - 1)
        names = b"".join(lists)
    assert b"".join(chunks.kept[names[i : i + 32]] for i in range(0, len(names), 32)) == content
    failed, _, pool = upload(content, [], None, fail_at=count)
    assert isinstance(failed, Full) and pool.stats.lent == 0
