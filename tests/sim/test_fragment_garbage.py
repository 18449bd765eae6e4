"""Fragments go when no head needs them, also while a machine is down, and not before (FRAG-10)."""

import asyncio
from functools import partial

import pytest

from peer.replication.env import durable
from tests.support.replication.repairing import Repairing, simulate

GRACE_S = 2.0


def test_deletions_free_space_while_a_holder_is_down_and_there_when_it_returns() -> None:
    async def scenario(cluster: Repairing) -> None:
        names, away = await cluster.fill(10), cluster.peers[-1]
        await cluster.stop(away)
        await asyncio.gather(*map(cluster.delete, names))
        await asyncio.sleep(GRACE_S / 2)
        assert all(peer.disk.extents for peer in cluster.living), "readers have the grace time"
        await cluster.until(lambda: all(map(cluster.empty, cluster.living)), 2 * GRACE_S)
        await cluster.pause(worker="anti-entropy")  # which would find them, too
        assert away.disk.extents
        await cluster.start(away)
        await cluster.until(lambda: all(map(cluster.empty, cluster.peers)))

    simulate(scenario, 5, "2+2")


@pytest.mark.parametrize("code", ["off", pytest.param("3+1", marks=pytest.mark.slow)])
def test_misplaced_fragments_of_a_deleted_object_go(code: str) -> None:
    async def scenario(cluster: Repairing) -> None:
        names = await cluster.fill(6)
        await cluster.pause(worker="coder")
        await cluster.set_code(code)
        await asyncio.gather(*map(cluster.delete, names))
        await asyncio.sleep(1)
        for peer in cluster.peers:
            await cluster.run_pass(peer, "garbage")
        await cluster.until(lambda: all(map(cluster.empty, cluster.peers)))

    simulate(scenario, 4)


def test_a_fragment_without_references_stays_until_k_holders_answer() -> None:
    async def scenario(cluster: Repairing) -> None:
        [name] = await cluster.fill(1)
        holder, *others = cluster.holders(name)
        key = cluster.key(holder, name)
        await cluster.pause(worker="anti-entropy")
        await cluster.stop(*others)
        cluster.erase(holder, key, "fragment_refs")
        cluster.healing(holder).garbage.check(key)
        await asyncio.sleep(5 * GRACE_S)
        assert cluster.extent(holder, key)
        await cluster.start(others[0])
        await cluster.until(lambda: cluster.has(holder, name))

    simulate(scenario)


@pytest.mark.parametrize(
    ("code", "unsafe"),
    [
        ("2+1", ""),
        pytest.param("off", "", marks=pytest.mark.slow),
        pytest.param("2+1", "fragment_orphan_hasty", marks=pytest.mark.slow),
        pytest.param("off", "fragment_held_by_owners", marks=pytest.mark.slow),
    ],
)
def test_an_adopted_fragment_takes_references_that_only_a_former_holder_knows(code: str, unsafe: str) -> None:
    async def scenario(cluster: Repairing) -> None:
        [name] = await cluster.fill(1)
        keys = {peer: cluster.key(peer, name) for peer in cluster.peers}
        for worker in ("coder", "anti-entropy"):
            await cluster.pause(worker=worker)
        await cluster.set_code(code)
        asked_first = cluster.owners(name) if code == "off" else cluster.holders(name)
        knows, peer, *_ = (one for one in cluster.peers if one not in asked_first)
        for one, key in keys.items():
            if one is not knows:
                cluster.erase(one, key, "fragment_refs")
        key = keys[peer]
        await cluster.run_pass(peer, "garbage")
        await asyncio.sleep(3 * GRACE_S)
        assert bool(cluster.extent(peer, key) and cluster.references(peer, key)) is not bool(unsafe)

    simulate(scenario, 5, "3+2", unsafe)


def test_a_reference_that_a_fragment_gains_after_the_walk_is_checked() -> None:
    """GARBAGE-4: a late message adds the reference of a dead attempt, and no register changes."""

    async def scenario(cluster: Repairing) -> None:
        [name] = await cluster.fill(1)
        holder = cluster.holders(name)[1]
        key = cluster.key(holder, name)
        [reference] = cluster.references(holder, key)
        await cluster.run_pass(holder, "garbage")
        assert holder.replica is not None
        with holder.replica.attempts.one() as attempt:
            fragments = cluster.store(holder).chunks.store.fragments
            refer = partial(fragments.refer, key[2:], attempt, fragments.back_of(reference))
            await cluster.on(holder, lambda store: durable(store.peer.env, refer))
        assert len(cluster.references(holder, key)) == 2
        await cluster.until(lambda: cluster.references(holder, key) == [reference])

    simulate(scenario)
