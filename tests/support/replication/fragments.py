"""Chunk stores on virtual time whose ring has a code. No worker runs, so what is stored is what puts and gets did."""

import asyncio
import random
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from peer.base.buffers import Lease
from peer.replication.env import durable
from peer.replication.fragments.names import fragment_name
from ring.changes import with_code
from ring.code import Code
from ring.hashing import partition_of
from tests.support.replication.chunks import Store, name_of, simulate_stores
from tests.support.replication.world import POWER, Scenario, SimPeers

LEAST = 1024
DATA = random.Random(1).randbytes(50_001)
NAME = name_of(DATA)


async def set_code(stores: Sequence[Store], code: str | None) -> None:
    """Install the next epoch, which has this code, on these peers."""
    base = stores[0].peer.replica.epoch
    epoch = with_code(base, None if code is None else Code.parse(code), least_bytes=LEAST)
    epoch = replace(epoch, number=base.number + 1)
    await asyncio.gather(*(store.peer.replica.epochs.install(epoch) for store in stores))


def by_seat(stores: Sequence[Store], name: bytes = NAME) -> list[Store]:
    """The holders of a chunk by index, then the other stores."""
    seats = stores[0].peer.replica.epoch.seats
    assert seats is not None
    row = seats.holders(partition_of(name, POWER))
    return sorted(stores, key=lambda one: row.index(one.peer.id) if one.peer.id in row else len(row))


def simulate_coded(scenario: Scenario, code: str = "4+2", peers: int = 7, disks: int = 1) -> None:
    """As `simulate_stores`, under a code. The stores come in the order of `by_seat`."""

    async def run(world: SimPeers, *stores: Store) -> None:
        await set_code(stores, code)
        await scenario(world, *by_seat(stores))

    simulate_stores(run, peers, disks=disks)


def held(stores: Sequence[Store], name: bytes = NAME) -> list[list[tuple[int, int]]]:
    """For each store, (k, index) of its fragments of the chunk."""
    return [store.chunks.store.fragments_of(name) for store in stores]


def attempts(store: Store, k: int, index: int, name: bytes = NAME) -> list[bytes]:
    """The attempts that have a reference to a fragment here."""
    fragments = store.chunks.store.fragments
    return [
        attempt for attempt, _ in fragments.references_of(fragments.key_of(fragment_name(k, index, name)), 99)
    ]


async def discard(store: Store, k: int, index: int, name: bytes = NAME) -> None:
    """Delete a fragment with its references; (1, 0) is the copy."""
    owner = store.chunks.store if k == 1 else store.chunks.store.fragments
    key = owner.key_of(name if k == 1 else fragment_name(k, index, name))
    done = store.peer.env.future()
    owner.remove(key, done.set_result, [attempt for attempt, _ in owner.references_of(key, 99)])
    assert await done


def believe_dead(world: SimPeers, *dead: Store) -> None:
    """Cut these peers off, and let the others know."""
    for store in dead:
        world.isolate(store.peer)
        world.network.given_up |= {(peer.id, store.peer.id) for peer in world.peers}


async def rebuild(store: Store, fragment: bytes, attempt: bytes) -> int:
    """Rebuild a fragment durably on this store, and return the bytes that were read."""

    async def keep(lease: Lease, total: bytes) -> None:
        put = partial(store.chunks.store.fragments.put, lease, fragment, attempt, b"back", sum=total)
        await durable(store.peer.env, put)

    return await store.chunks.fragments.rebuild(fragment, attempt, b"back", (), keep)
