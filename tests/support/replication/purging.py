"""A simulated cluster that purges tombstones."""

from peer.base.jobs.workers import Workers
from peer.replication import messages
from peer.replication.garbage.purge import Purge
from peer.replication.healing.antientropy import AntiEntropy
from tests.support.replication.world import Peer, SimPeers

AGE_S = 2.0


def purge_of(peer: Peer, age_s: float = AGE_S, early_s: float = AGE_S) -> Purge:
    """It answers other peers, but takes no step by itself."""
    replica = peer.replica
    digests = replica.register_dataset.digests
    purge = Purge(peer.env, peer.rows, replica, replica.acceptor, digests, age_s=age_s, early_s=early_s)
    replica.serve(messages.PurgePromise, purge.on_promise)
    replica.serve(messages.Purge, purge.on_purge)
    return purge


def purging(
    world: SimPeers,
    *peers: Peer,
    age_s: float = AGE_S,
    early_s: float = AGE_S,
) -> dict[str, Purge]:
    """Start purging and anti-entropy on these peers."""
    workers = {}
    for peer in peers:
        replica = peer.replica
        purge = purge_of(peer, age_s, early_s)
        running = Workers(peer.env, peer.replica.notes, peer.replica.throttle)
        running.add(purge)
        epoch = lambda r=replica: r.epochs.current  # noqa: E731
        running.add(
            AntiEntropy(
                peer.env, peer.id, replica.copies, epoch, replica.may_be_alive, former=lambda partition: ()
            )
        )
        workers[peer.id] = purge
    return workers


def rows_of(*peers: Peer) -> int:
    return sum(len(peer.disk.tables["rows"]) for peer in peers)
