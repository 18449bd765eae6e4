"""On a real disk, only those records are freed as strays that no row can name."""

import asyncio
from functools import partial
from unittest.mock import Mock, patch

from peer.base.buffers import Buffer
from peer.replication import meta
from peer.replication.env import durable
from peer.replication.healing.adoption import is_adopting
from peer.runtime.segment_check import _other_disk, open_segments
from peer.storage.records import payload_name
from tests.support.storage.real_store import owner_in

NAMED, DAMAGED, STRAY = CHUNKS = b"named", b"its row is damaged", b"it has no row"


def test_a_record_stays_if_its_row_names_it_or_is_damaged(tmp_path):
    async def scenario():
        async with owner_in(tmp_path) as owner:
            for data in CHUNKS:
                await owner.receive(data)
            _, damaged, stray = (owner.store.key_of(payload_name(memoryview(data))) for data in CHUNKS)
            writes = [("chunks", damaged, b"rotten"), ("chunks", stray, None)]
            await durable(owner.env, partial(owner.rows.commit, writes))
        async with owner_in(tmp_path) as owner:
            reclaimed = owner.env.future()
            owner.disk.reclaim(1, Buffer(4096), owner.store.names, reclaimed.set_result)
            assert await reclaimed == 1

    asyncio.run(scenario())


def test_an_interrupted_adoption_goes_on_although_some_chunks_have_rows(tmp_path):
    """ADOPT-2. Otherwise the other chunks would be strays."""

    async def scenario():
        async with owner_in(tmp_path) as owner:
            await owner.receive(NAMED)
            assert not is_adopting(owner.rows)
            await durable(owner.env, partial(owner.rows.commit, [meta.write(b"adopting", b"1")]))
            parts = Mock(env=owner.env, disk=Mock(rows=owner.rows, watermark=None))
            with patch("peer.runtime.segment_check._compare") as compare:
                await open_segments(parts, tmp_path / "segments", tmp_path / "atoll.db")
            compare.assert_awaited_once_with(parts, True, True)

    asyncio.run(scenario())


def test_segments_that_the_database_does_not_know_are_taken_for_another_disk(tmp_path):
    """Their records are then adopted."""

    async def scenario():
        async with owner_in(tmp_path) as owner:
            await owner.receive(NAMED)
            assert not _other_disk(owner.rows, tmp_path / "segments")
            assert _other_disk(owner.rows, tmp_path)

    asyncio.run(scenario())
