"""A bucket gets one user for its keys, also after an interruption and in a race."""

import asyncio

from peer.identity.accounts.applications import FOR_BUCKET, application_user
from peer.identity.accounts.records import ACTIVE
from peer.identity.accounts.users import NewUser
from peer.objects.callers import OPERATORS
from peer.objects.heads import Bucket
from tests.support.accounts.world import accounts_of
from tests.support.replication.world import Peer, SimPeers, simulate

WIKI = Bucket(bytes(8), "wiki", 0, 1, generation=1, tenant=OPERATORS)


def test_an_interrupted_creation_is_completed() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        new = NewUser("wiki-app", tenant=OPERATORS, fields={FOR_BUCKET: "wiki"})
        begun = await accounts_of(a).users.create(new, activate=False)
        user, _ = await application_user(accounts_of(b).users, WIKI)
        assert (user.id, user.state) == (begun.id, ACTIVE)

    simulate(scenario)


def test_concurrent_requests_get_the_same_user() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        found = await asyncio.gather(*(application_user(accounts_of(peer).users, WIKI) for peer in (a, b, c)))
        assert len({user.id for user, _ in found}) == 1

    simulate(scenario)
