"""The chunks with which healing is tested."""

from collections.abc import Sequence

from peer.base.jobs.workers import Workers
from peer.replication.garbage.attempt_state import Pair
from peer.replication.healing.antientropy import AntiEntropy
from peer.replication.healing.chunksync import ChunkDataset
from peer.replication.messages import CHUNKS
from tests.support.bare_parts import bare_dataset
from tests.support.replication.chunks import (
    Store,
)
from tests.support.replication.world import Peer


class AllNamed:
    """Attempts of which a head names each one."""

    async def wanted(self, pairs: Sequence[Pair]) -> list[bool | None]:
        return [True] * len(pairs)

    async def may_be_named_later(self, pairs: Sequence[Pair], *, of_dead: bool) -> set[Pair]:
        return set(pairs)

    async def dead_among(self, pairs: Sequence[Pair]) -> set[Pair]:
        return set()

    def known_dead(self, attempt: bytes) -> bool:
        return False


def dataset_of(store: Store) -> ChunkDataset:
    """Let this peer compare and copy its chunks, too. Returns their dataset."""
    peer = store.peer
    side = bare_dataset(peer.env, store.chunks, AllNamed(), lambda key, back: None, peer.replica.throttle)
    peer.replica.copies.add(CHUNKS, side)
    return side


def watch(peer: Peer, alive: set[str]) -> tuple[Workers, AntiEntropy]:
    """Start anti-entropy on a peer. It considers the members in `alive` alive."""
    workers = Workers(peer.env, peer.replica.notes, peer.replica.throttle)
    worker = AntiEntropy(
        peer.env,
        peer.id,
        peer.replica.copies,
        lambda: peer.replica.epochs.current,
        alive.__contains__,
        former=lambda partition: (),
    )
    workers.add(worker)
    return workers, worker
