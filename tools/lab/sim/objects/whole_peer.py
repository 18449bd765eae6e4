"""The product's object layer in a simulated process, and what the judges observe of it."""

import asyncio
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import NoReturn, cast

from peer.identity.accounts.sealing import Sealer
from peer.objects.encryption.masters import Masters
from peer.replication.ballot import NONE
from peer.replication.garbage.attempts import Attempts
from peer.replication.garbage.walk import WalkLimits
from peer.replication.healing.service import HealingOptions
from peer.runtime.object_layer import LayerOptions, ObjectLayer
from tools.lab.sim.cluster.peers import SimPeer
from tools.lab.sim.machine.host import Setup
from tools.lab.sim.machine.scratch import MemoryScratch
from tools.lab.sim.machine.stand_ins import checks_by_gossip

INLINE_MAX = 24


class Unsealed:
    """In place of a Sealer, whose bytes are random."""

    def seal(self, data: bytes, about: bytes) -> bytes:
        return data

    open = seal


def _no_target(*_: object) -> NoReturn:
    raise AssertionError("this run has no backup")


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
    compares_clocks: bool = False

    def setup(self, peer: SimPeer) -> Setup:
        """Most processes walk in tiny pages and runs, some with a scratch file that is full or damaged."""
        rng = random.Random(f"{peer.id} {peer.starts}")
        tiny = WalkLimits(page_rows=rng.choice((4, 16)), page_every_s=0.0, keep_every_pages=3, run_bytes=1000)
        scratch = MemoryScratch(rng.choice((0, 2000, 1 << 30, 1 << 30)), rots=rng.random() < 0.2)
        is_tiny = rng.random() < 0.6 and self.pass_every_s <= 60  # rare passes keep the real pace
        healing = HealingOptions(
            garbage_after_s=self.grace_s,
            garbage_every_s=self.pass_every_s,
            tombstone_age_s=self.purge_s,
            scrub_every_s=self.scrub_s,
            evict_after_s=peer.cluster.evict_after_s,
            walk_limits=tiny if is_tiny else None,
        )
        return Setup(healing, compares_clocks=self.compares_clocks, walk_scratch=scratch)

    def layer(self, peer: SimPeer) -> LayerOptions:
        return LayerOptions(
            masters=Masters([bytes(32)] if self.has_master_key else []),
            sealer=cast(Sealer, Unsealed()),
            upkeep_every_s=self.day_s or self.upkeep_s,
            day_s=self.day_s,
            checks=checks_by_gossip(peer.live_replica),
            open_store=_no_target,
            on_data_disk=lambda path: False,
            is_stuck=lambda member: False,
            stamps=None,
            inline_max=INLINE_MAX,
        )


class Store:
    """The chunks, workers and objects of one process. They stay readable after it has ended."""

    def __init__(self, peer: SimPeer, options: LayerOptions, *, samples_heads: bool) -> None:
        core = peer.live_core
        self.peer, self.layer = peer, ObjectLayer(core, options)
        self.chunks, self.healing, self.objects = core.chunks, core.healing, self.layer.objects
        self.pools = core.devices.storage.pool, core.devices.replica_pool, *self.chunks.fragments.pools
        self._assumed = 0
        for dataset in (self.healing.chunk_dataset, self.healing.fragment_dataset):
            dataset.on_many = partial(self._count_assumed, dataset.on_many)
            if samples_heads:
                dataset.rows_are_cold = lambda: True
        watch(core.replica.attempts)

    def _count_assumed(self, on_many: Callable[[], None]) -> None:
        self._assumed += 1
        on_many()

    def counts(self) -> dict[str, int]:
        """Selected non-zero counters of this process's chunk layer and of its workers, keyed by name. Those of
        transition and eviction are left to `Cluster.collect`."""
        healing, found = self.healing, {"assumed": self._assumed} if self._assumed else {}
        for group in (
            *(worker.detail for worker in healing.workers.statuses() if worker.name == "adoption"),
            self.chunks.store.counts, healing.garbage.detail, healing.attempts.counts, healing.anti_entropy.detail,
            healing.purge.detail, healing.scrub.detail, self.layer.upkeep.detail,
        ):  # fmt: skip
            found.update({name: found.get(name, 0) + count for name, count in group.items() if count})
        found |= {f"hints {name}": count for name, count in healing.handoff.detail.items() if count}
        found |= {f"events {name}": count for name, count in self.layer.sender.detail.items() if count}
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
