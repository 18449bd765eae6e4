"""A simulated cluster that delivers hints."""

from peer.base.jobs.workers import Workers
from peer.replication import messages
from peer.replication.healing.handoff import Handoff
from tests.support.replication.chunks import (
    Store,
)
from tests.support.replication.datasets import dataset_of
from tests.support.replication.world import SPACE, SimPeers


def handing_off(store: Store) -> Handoff:
    """Run the store's hint worker as a peer does, without other healing."""
    peer = store.peer
    worker, hints = Handoff(peer.replica, store.chunks, dataset_of(store)), store.chunks.hints
    peer.hints = hints
    peer.replica.serve(messages.Hints, hints.on_hints)
    peer.replica.serve(messages.Hinted, hints.on_hinted)
    peer.replica.serve(messages.HintKeep, hints.on_keep)
    Workers(peer.env, peer.replica.notes, peer.replica.throttle).add(worker)
    return worker


class Healers:
    """The hint workers of all stores, with a network and gossip that the test controls."""

    def __init__(self, world: SimPeers, *stores: Store) -> None:
        self.world = world
        self.stores = stores
        self.workers = {store: handing_off(store) for store in stores}

    def lose(self, *stores: Store) -> None:
        """Cut these stores off, and have gossip consider them dead."""
        ids = {store.peer.id for store in stores}
        self.world.network.doubted |= {(other.peer.id, gone) for other in self.stores for gone in ids}
        for store in stores:
            self.world.isolate(store.peer)

    def find(self) -> None:
        """Connect all stores again, and tell each worker that the others are back."""
        assert self.world.network.doubted
        self.world.network.doubted.clear()
        self.world.join_up()
        for worker in self.workers.values():
            for store in self.stores:
                worker.returned(store.peer.id)

    @property
    def kept(self) -> int:
        return sum(store.chunks.hints.total for store in self.stores)


def keys(count: int) -> list[bytes]:
    return [SPACE.row_key(b"key %d" % number) for number in range(count)]
