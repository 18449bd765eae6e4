"""Goal (P2): if all peers lose power right after an acknowledgement, every acknowledged write is still there."""

import asyncio

import pytest

from atoll.errors import AtollError
from tests.support.replication.world import SPACE, Peer, SimPeers, simulate
from tests.support.waiting import until


@pytest.mark.parametrize("after", [1, 3, 17, 40, 95])
def test_acknowledged_writes_survive_a_power_cut_on_all_peers(after: int) -> None:
    """Schedule 14: all peers lose power in the same turn of the event loop in which the nth write is acknowledged, and with
    it all data that was not synced. After the restart every peer reads each acknowledged write, or a later one of the same
    key."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        acknowledged: dict[bytes, int] = {}
        dark = asyncio.Event()

        async def client(first: int) -> None:
            """Write growing numbers to one key, as its only writer."""
            key = SPACE.row_key(b"key %d" % first)
            for number in range(100):
                try:
                    await peers[(first + number) % 3].put(b"%d" % number, key)
                except AtollError:
                    continue
                if dark.is_set():
                    return
                acknowledged[key] = number
                if sum(last + 1 for last in acknowledged.values()) >= after:
                    dark.set()
                    for peer in peers:
                        peer.crash()

        tasks = [asyncio.ensure_future(client(first)) for first in range(8)]
        await asyncio.wait_for(dark.wait(), 60)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for peer in peers:
            peer.open()
        await asyncio.gather(*(peer.start() for peer in peers))
        await until(lambda: all(peer.replica.identity.confirmed for peer in peers))
        assert acknowledged
        for key, number in acknowledged.items():
            for peer in peers:
                found = await peer.get(key)
                assert found is not None and int(found) >= number

    simulate(scenario)
