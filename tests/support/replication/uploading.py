"""An upload of one chunk that stays open for as long as a test likes."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
from blake3 import blake3

from atoll.errors import Unavailable
from peer.objects.commit import Commit
from tests.support.replication.repairing import Repairing
from tools.lab.sim.cluster.peers import Gone, SimPeer
from tools.lab.sim.objects.clients import CHUNK_BYTES
from tools.lab.sim.objects.ending import BUCKET
from tools.lab.sim.objects.whole_peer import Body

DATA = b"x" * CHUNK_BYTES
NAME = blake3(DATA).digest()


@asynccontextmanager
async def upload(cluster: Repairing, gateway: SimPeer, *, fails: bool = False) -> AsyncIterator[None]:
    """Store the chunk before the block, and commit its head after it."""
    stored, may_end, run = asyncio.Event(), asyncio.Event(), Commit.run

    async def late(*arguments):
        stored.set()
        await may_end.wait()
        if fails:
            raise Unavailable("the client has gone")
        return await run(*arguments)

    async def put() -> None:
        body = Body(DATA, cluster.world.rng)
        await cluster.store(gateway).objects.put(BUCKET, b"key", body, size=len(DATA), content_type="")

    with patch.object(Commit, "run", late):
        request = asyncio.create_task(gateway.request(put, 600.0))
        await stored.wait()
        await asyncio.sleep(1.0)
        yield
        may_end.set()
        if fails:
            with pytest.raises((Unavailable, Gone)):
                await request
        else:
            await request
            cluster.objects[NAME] = DATA
