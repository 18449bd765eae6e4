"""The digests by which owners compare their rows."""

import asyncio

from peer.replication.keys import partition_in
from tests.support.replication.world import KEY, Peer, SimPeers, simulate


def test_a_digest_is_ready_after_its_build_although_the_seats_changed_meanwhile() -> None:
    """Goal: the dataset of fragments drops the digests of changed seats only when they are next used."""

    async def scenario(world: SimPeers, peer: Peer) -> None:
        digests, partition = peer.replica.register_dataset.digests, partition_in(KEY)
        moved = []

        class Seated:
            @property
            def digests(self):
                while moved:
                    digests.drop(moved.pop())
                return digests

        digests.drop(partition)
        dataset = Seated()
        asyncio.get_running_loop().call_soon(moved.append, partition)
        await peer.replica.copies.build(dataset, [partition])
        assert dataset.digests.ready(partition)

    simulate(scenario, peers=1)
