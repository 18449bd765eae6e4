"""A simulated cluster that collects garbage."""

from peer.base.jobs.workers import Workers
from peer.replication import messages
from peer.replication.garbage.attempt_state import AttemptStates, Naming
from peer.replication.garbage.garbage import Garbage
from peer.replication.messages import CHUNKS
from peer.replication.registers.coordinator import Assign
from tests.support.bare_parts import bare_dataset, bare_naming
from tests.support.replication.chunks import Store, name_of
from tests.support.replication.world import KEY

GRACE_S, PASS_S = 1.0, 5.0
ITSELF = bare_naming(lambda row, payload: payload)
"""In these tests a head's payload is the attempt that it names."""


class Collected:
    """A store with garbage collection."""

    def __init__(self, store: Store, *, walks: bool = True, naming: Naming = ITSELF) -> None:
        peer, replica = store.peer, store.peer.replica
        self.store = store
        self.peer = peer
        self.attempts = AttemptStates(peer.env, replica, replica.registers, replica.acceptor.stored, naming)
        self.garbage = Garbage(
            peer.env, store.rows, replica, store.chunks, self.attempts,
            grace_s=GRACE_S, pass_every_s=PASS_S if walks else 1e9,
        )  # fmt: skip
        if not walks:
            self.garbage._page_at_s = 1e18
        orphans = self.garbage.orphans
        replica.serve(messages.Named, self.attempts.on_named)
        replica.serve(messages.Drop, self.garbage.on_drop)
        replica.serve(messages.Held, orphans.on_held)
        replica.serve(messages.References, orphans.on_references)
        self.dataset = bare_dataset(
            peer.env, store.chunks, self.attempts, self.garbage.check_reference, replica.throttle
        )
        replica.copies.add(CHUNKS, self.dataset)
        self.workers = Workers(peer.env, peer.replica.notes, peer.replica.throttle)
        self.workers.add(self.garbage)

    async def put(self, data: bytes, attempt: bytes, back: bytes = KEY) -> bytes:
        """Store a chunk under an attempt that no head names yet."""
        return await self.store.put(data, attempt, back)

    async def name(self, attempt: bytes | None, key: bytes = KEY) -> bytes | None:
        """Have a head name this attempt. Return the attempt that it named before."""
        return (await self.peer.replica.registers.change(key, lambda _: Assign(attempt))).replaced

    def holds(self, data: bytes) -> bool:
        return self.store.holds(name_of(data))


def collected(*stores: Store, walks: bool = True, naming: Naming = ITSELF) -> list[Collected]:
    return [Collected(store, walks=walks, naming=naming) for store in stores]
