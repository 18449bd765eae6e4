"""The chunks, workers and objects of one simulated process, on top of its replica. All of it is the real code."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial

from peer.base.buffers import BufferPool
from peer.identity.accounts.quotas.counting import Counting
from peer.identity.accounts.quotas.usage import Usage, lacks_of
from peer.objects.encryption.masters import Masters
from peer.objects.references import NAMING
from peer.objects.store import Objects
from peer.replication.ballot import NONE
from peer.replication.chunks.coordinator import Chunks
from peer.replication.chunks.rows import BOTH, Tables, named_extents
from peer.replication.chunks.store import ChunkStore
from peer.replication.garbage.attempts import Attempts
from peer.replication.garbage.walk import WalkLimits
from peer.replication.healing.adoption import is_adopting
from peer.replication.healing.departure import Evicted, Removed
from peer.replication.healing.service import Healing, HealingOptions
from peer.replication.healing.storage import Storage
from peer.replication.hints import Hints
from peer.replication.timekeeper import Timekeeper
from peer.services.notifications.sender import Sender
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.faults.survival import Survival
from tools.lab.sim.machine.scratch import MemoryScratch
from tools.lab.sim.objects.bulk import SimBulk
from tools.lab.sim.objects.expiry import Expiry, JudgedUpkeep
from tools.lab.sim.objects.extents import SimExtents
from tools.lab.sim.objects.margins import Margins
from tools.lab.sim.objects.notified import Receiver

INLINE_MAX = 24


def _walk_of(member: str, boot: int) -> tuple[WalkLimits | None, MemoryScratch]:
    """Most processes walk in tiny pages and runs, some with a scratch file that is full or damaged."""
    rng = random.Random(f"{member} {boot}")
    tiny = WalkLimits(page_rows=rng.choice((4, 16)), page_every_s=0.0, keep_every_pages=3, run_bytes=1000)
    scratch = MemoryScratch(rng.choice((0, 2000, 1 << 30, 1 << 30)), rots=rng.random() < 0.2)
    return tiny if rng.random() < 0.6 else None, scratch


@dataclass(frozen=True)
class StoreOptions:
    """The intervals of a peer's background work, in seconds, and the safeguards that are switched off."""

    grace_s: float = 10.0
    pass_every_s: float = 10.0
    purge_s: float = 6.0
    scrub_s: float = 20.0
    day_s: float = 0.0  # length of a day in lifecycle rules; 0: nothing expires
    upkeep_s: float = 15.0
    has_master_key: bool = False
    samples_heads: bool = False  # repair takes the rows for cold, and two chunks for many (COPY-6)
    compares_clocks: bool = (
        False  # otherwise each peer believes its own, which is harder on the order of versions
    )


class Store:
    """The chunks, workers and objects of one process."""

    def __init__(
        self,
        peer: SimPeer,
        options: StoreOptions,
        expiry: Expiry,
        receiver: Receiver | None,
        margins: Margins | None = None,
    ) -> None:
        """Build all parts on the peer's replica, and set the peer's `hints` and `on_epoch`. `begin` starts the workers."""
        assert peer.env is not None and peer.replica is not None and peer.rows is not None
        env, replica, rows = peer.env, peer.replica, peer.rows
        self.peer, self._margins = peer, margins
        self._timekeeper = Timekeeper(replica, rows) if options.compares_clocks else None
        self.adopting = is_adopting(rows)
        damaged = Counter[Tables]()
        named = [
            extent
            for kind in BOTH
            for _, extent in named_extents(rows, partial(damaged.update, [kind]), kinds=[kind])
        ]
        self.files = SimExtents(peer, named)
        self.pool = BufferPool(16, name="client", chunk_bytes=4096)
        replica_pool = BufferPool(64, name="replica", chunk_bytes=4096)
        bulk = SimBulk(peer, replica_pool)
        hints = Hints(env, rows, 1 << 40)
        peer.hints = hints
        store = ChunkStore(env, rows, self.files, replica, replica_pool, hints)
        for one in (store, store.fragments):
            one.damaged = damaged[one.tables]  # as a real start counts them
        self.chunks = Chunks(env, replica, store, bulk, self.pool, replica_pool)
        self.pools = self.pool, replica_pool, *self.chunks.fragments.pools
        bulk.listen(store)
        if margins is not None:
            margins.watch(peer, self.chunks)
        limits, scratch = _walk_of(peer.id, replica.identity.boot)
        healing = HealingOptions(
            garbage_after_s=options.grace_s,
            garbage_every_s=options.pass_every_s,
            tombstone_age_s=options.purge_s,
            scrub_every_s=options.scrub_s,
            evict_after_s=peer.cluster.evict_after_s,
            walk_limits=limits if options.pass_every_s <= 60 else None,  # rare passes keep the real pace
        )
        storage, view = Storage(rows, self.files, self.pool, walk_scratch=scratch), peer.believes_alive
        self.healing = Healing(replica, self.chunks, storage, NAMING, view, self._removed, healing)
        if margins is not None:
            margins.watch_attempts(self.healing.attempts)
        peer.on_epoch = self.healing.ring_changed
        garbage = self.healing.garbage
        self._assumed = 0
        for dataset in (self.healing.chunk_dataset, self.healing.fragment_dataset):
            dataset.on_many = partial(self._count_assumed, dataset.on_many)
            if options.samples_heads:
                dataset.rows_are_cold = lambda: True
        masters = Masters([bytes(32)] if options.has_master_key else [])
        self.objects = Objects(replica, self.chunks, self.pool, INLINE_MAX, garbage, masters)
        self.counting = Counting(replica)
        self.usage = Usage(replica, self.counting, lambda: lacks_of(self.healing))
        watch(replica.attempts)
        self.upkeep = JudgedUpkeep(
            replica, rows, self.objects, expiry, peer.name,
            pass_every_s=options.day_s or options.upkeep_s, day_s=options.day_s,
        )  # fmt: skip
        self.sender = None if receiver is None else Sender(replica, rows, self.objects, receiver)

    def _count_assumed(self, on_many: Callable[[], None]) -> None:
        self._assumed += 1
        on_many()

    def begin(self) -> None:
        """Start the background workers. The peer's identity must be confirmed."""
        self.peer.transition = self.healing.transition
        self.peer.eviction = self.healing.eviction if self.peer.cluster.evict_after_s else None
        self.healing.begin(self.adopting)
        self.healing.workers.add(self.upkeep)
        self.healing.workers.add(self.counting)
        if self.sender is not None:
            self.healing.workers.add(self.sender)
        if self._timekeeper is not None:
            self.peer.live_replica.env.spawn(self._timekeeper.run(), "clocks")
        self.healing.ring_changed(self.peer.live_replica.epoch)

    def _removed(self, why: Removed) -> None:
        """Mark the peer as removed from the ring, and as evicted if `why` says so, and stop it. Records a failure if it
        is still in `cluster.peers` and has the only good copy of a chunk that a head names."""
        if (
            alone := Survival(self.peer.cluster).last_copies(self.peer)
        ) and self.peer in self.peer.cluster.peers:
            self.peer.cluster.failures.append(
                f"P6 broken: {self.peer.name} left with the only copy of {alone} chunks"
            )
        cluster = self.peer.cluster
        if (
            self._margins is not None
            and not isinstance(why, Evicted)
            and not (self.peer.removed or cluster.evict_after_s)
        ):
            self._margins.leaves(self.peer)
        self.peer.removed, self.peer.evicted = True, isinstance(why, Evicted)
        self.peer.stop(str(why))

    def counts(self) -> dict[str, int]:
        """Selected non-zero counters of this process's chunk layer and of its workers, keyed by name. Those of
        transition and eviction are left to `Cluster.collect`."""
        healing, found = self.healing, {"assumed": self._assumed} if self._assumed else {}
        for group in (
            *(worker.detail for worker in healing.workers.statuses() if worker.name == "adoption"),
            self.chunks.store.counts, healing.garbage.detail, healing.attempts.counts, healing.anti_entropy.detail,
            healing.purge.detail, healing.scrub.detail, self.upkeep.detail,
        ):  # fmt: skip
            found.update({name: found.get(name, 0) + count for name, count in group.items() if count})
        found |= {f"hints {name}": count for name, count in healing.handoff.detail.items() if count}
        if self.sender is not None:
            found |= {f"events {name}": count for name, count in self.sender.detail.items() if count}
        for word, group in (
            ("coder", healing.coder.detail),
            ("fragments", self.chunks.store.fragments.counts),
        ):
            found |= {f"{word} {name}": count for name, count in group.items() if count}
        return found | {f"chunk {name}": count for name, count in self.chunks.counts.items() if count}


ISSUED: ContextVar[list[bytes] | None] = ContextVar("issued", default=None)
"""The attempts that the current request has issued."""


def watch(attempts: Attempts) -> None:
    """Patch `attempts.one`, so that each attempt that a request issues is appended to the list in the context variable
    ISSUED, if one is set. A request of unknown outcome may have written a version under one of them."""
    one = attempts.one

    @contextmanager
    def noted(above: bytes = NONE) -> Iterator[bytes]:
        """Issue an attempt as `Attempts.one` does, and append it to the list in ISSUED, if one is set."""
        with one(above) as attempt:
            if (issued := ISSUED.get()) is not None:
                issued.append(attempt)
            yield attempt

    attempts.one = noted  # type: ignore[method-assign]


class Body:
    """A request body that arrives in pieces, some of them late. It pauses once for `stall_s` shortly before its end."""

    def __init__(self, data: bytes, rng: random.Random, stall_s: float = 0.0) -> None:
        self._data, self._rng, self._stall_s = data, rng, stall_s

    def holds_buffer(self, yes: bool) -> None:
        """Does nothing in the simulation."""

    async def read(self, *, few: bool = False) -> bytes:
        """The next 200 bytes at most; b"" at the end. May stall first, like a slow client. `few` is ignored."""
        if len(self._data) < 300 and self._stall_s:
            stall_s, self._stall_s = self._stall_s, 0.0
            await asyncio.sleep(stall_s)
        if self._data and self._rng.random() < 0.1:
            await asyncio.sleep(3.0 * self._rng.random() ** 3)
        piece, self._data = self._data[:200], self._data[200:]
        return piece
