"""A simulated cluster that removes dead members."""

from collections.abc import Callable, Collection

from peer.base.jobs.workers import Workers
from peer.replication.healing.eviction import Eviction
from peer.replication.healing.transition import FragmentState, Transition
from tests.support.replication.world import Peer, SimPeers

AFTER_S = 20.0


class Healed:
    """Peers with the workers that change the ring. All of them consider the members in `dead` dead."""

    def __init__(self, world: SimPeers, after_s: float = AFTER_S) -> None:
        self.world = world
        self.dead: set[str] = set()
        self.after_s = after_s
        self.workers: dict[str, Eviction] = {}
        self.all: dict[str, Workers] = {}
        self.to_fetch: Callable[[Collection[str]], int] = lambda gone: 0
        self.holding: dict[str, FragmentState] = {}  # member -> its fragments, if it has any
        for peer in world.peers:
            self.heal(peer)

    def heal(self, peer: Peer) -> Eviction:
        """Start the workers of a peer that complete changes of the ring and remove dead members."""
        workers = self.all[peer.id] = Workers(peer.env, peer.replica.notes, peer.replica.throttle)
        peer.replica.may_be_alive = self.seen
        transition = Transition(
            peer.replica,
            peer.rows,
            lambda gone: self.to_fetch(gone),
            fragment_state=lambda: self.holding.get(peer.id, FragmentState()),
        )
        peer.on_epoch = lambda epoch: transition.wake()
        workers.add(transition)
        eviction = self.workers[peer.id] = Eviction(
            peer.replica, self.seen, self.after_s, host_of=lambda member: ""
        )
        workers.add(eviction)
        return eviction

    def seen(self, who: str) -> bool:
        return who not in self.dead

    def dies(self, peer: Peer) -> None:
        """Crash a peer, and have the others consider it dead."""
        peer.crash()
        self.dead.add(peer.id)

    def members(self, *peers: Peer) -> list[set[str]]:
        """The members of each peer's ring; an empty set while its epoch is joint."""
        epochs = [peer.replica.epoch for peer in peers]
        return [{m.id for m in epoch.members} if epoch.kind == "final" else set() for epoch in epochs]

    def removed(self) -> int:
        return sum(worker.detail["removed"] for worker in self.workers.values())
