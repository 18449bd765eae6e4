"""Changes of a ring with a code, by the workers `transition` and `eviction`. The tests say which fragments peers hold."""

import asyncio
import itertools
from typing import Any

import pytest

from peer.replication.healing.transition import FragmentState
from peer.replication.messages import OK, Info
from ring.changes import drained, rebalanced, removed, revised, undrained, with_code
from ring.code import Code
from ring.eviction import obstacles
from tests.support.replication.healed import AFTER_S, Healed
from tests.support.replication.world import Peer, SimPeers, simulate
from tests.support.ring_samples import TB, coded_ring, disks, ids, machines, members
from tests.support.waiting import until

LONG_S = 40.0


async def set_code(peer: Peer, code: Code | None) -> None:
    await peer.replica.change_ring(lambda base: with_code(base, code, least_bytes=1024))


@pytest.mark.parametrize("busy", [0, 2], ids=["the proposer", "another"])
def test_an_epoch_is_settled_only_when_every_member_has_its_fragments_in_place(busy: int) -> None:
    """Goal (SEAT-5): a first code needs no further epoch."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed, a = Healed(world), peers[0]
        await set_code(a, Code(2, 1))
        coded = a.replica.epoch
        await asyncio.sleep(LONG_S)
        assert a.replica.epoch is coded
        healed.holding[peers[busy].id] = FragmentState(has_any=True, misplaced=True)
        await set_code(a, None)
        await asyncio.sleep(LONG_S)
        assert a.replica.epoch.unsettled
        healed.holding.clear()
        await until(lambda: not any(peer.replica.epoch.has_fragments for peer in peers), LONG_S)
        assert a.replica.epoch.number == coded.number + 2

    simulate(scenario)


def test_seats_take_their_next_step_once_no_holder_is_fetching() -> None:
    """Goal: also in a ring without rows, whose changes have no joint epoch."""

    async def scenario(world: SimPeers, a: Peer, *rest: Peer) -> None:
        late = [peer.id for peer in rest[2:]]
        await a.replica.change_ring(lambda base: drained(base, *late))
        await set_code(a, Code(2, 1))
        await a.replica.change_ring(lambda base: undrained(base, *late))
        healed, first = Healed(world), a.replica.epoch
        assert first.kind == "final" and rebalanced(first).seats != first.seats
        healed.holding[late[0]] = FragmentState(fetching=True)
        await asyncio.sleep(LONG_S)
        assert a.replica.epoch is first
        healed.holding.clear()
        await until(lambda: not a.replica.epoch.unsettled, LONG_S)
        assert rebalanced(a.replica.epoch) is a.replica.epoch

    simulate(scenario, 7)


@pytest.mark.parametrize("leaver", [0, 3], ids=["the proposer", "another"])
def test_a_leaving_member_stays_while_it_holds_a_fragment(leaver: int) -> None:
    """Goal (FRAG-7)."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        healed, going, b = Healed(world), peers[leaver], peers[1]
        await b.put(b"value")
        await set_code(b, Code(2, 1))
        healed.holding[going.id] = FragmentState(has_any=True)
        await b.replica.change_ring(lambda base: drained(base, going.id, leave=True))
        await asyncio.sleep(LONG_S)
        assert b.replica.epoch.kind == "final" and b.replica.epoch.member(going.id)
        healed.holding.clear()
        await until(lambda: not b.replica.epoch.member(going.id) and not b.replica.epoch.unsettled, LONG_S)

    simulate(scenario, 4)


def test_a_dead_leaving_member_waits_for_automatic_removal() -> None:
    """Goal (FRAG-7): without a code it would go at once."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer) -> None:
        healed = Healed(world, 3 * LONG_S)
        await set_code(a, Code(2, 1))
        healed.holding[d.id] = FragmentState(has_any=True, misplaced=True)
        await a.replica.change_ring(lambda base: drained(base, d.id, leave=True))
        healed.dies(d)
        await asyncio.sleep(2 * LONG_S)
        assert a.replica.epoch.member(d.id)
        await until(lambda: not a.replica.epoch.member(d.id) and healed.removed() == 1, 2 * LONG_S)

    simulate(scenario, 4)


def test_a_dead_holder_stays_while_its_fragments_are_missed_or_have_no_room() -> None:
    """Goal (EVICT-7, EVICT-8): by the reports of the living members."""

    async def scenario(world: SimPeers, dead: Peer, *rest: Peer) -> None:
        healing: dict[str, Any] = {"missing": 1, "coding": {"held_bytes": 6 * TB // 10}}
        report = {"used_bytes": 6 * TB // 10, "healing": healing}
        for peer in rest:
            peer.replica.serve(Info, lambda _, reply: reply((OK, report)), votes=False)
        await set_code(dead, Code(2, 1))
        healed = Healed(world)
        healed.dies(dead)
        for why in ("chunks are missing on p2, p3, p4, ...", "p2 would be more than 90 % full"):
            await asyncio.sleep(4 * AFTER_S)
            assert why in healed.workers[rest[0].id].outlook()[dead.id]
            healing["missing"] = 0
        report["used_bytes"] = healing["coding"]["held_bytes"] = 4 * TB // 10
        await until(lambda: healed.members(*rest) == [{peer.id for peer in rest}] * 5, 4 * AFTER_S)

    simulate(scenario, 6, disks=2)


def test_a_report_of_missing_chunks_counts_for_as_long_as_a_death() -> None:
    """Goal (EVICT-8): a member reports none while it tries again, restarts or is slow to answer."""

    async def scenario(world: SimPeers, dead: Peer, *rest: Peer) -> None:
        answers = itertools.cycle([1, 0, 0])
        rest[0].replica.serve(
            Info, lambda _, reply: reply((OK, {"healing": {"missing": next(answers)}})), votes=False
        )
        await set_code(dead, Code(2, 1))
        healed = Healed(world, 200.0)
        for peer in rest[1:]:
            await healed.all[peer.id].pause(["eviction"])
        healed.dies(dead)
        await asyncio.sleep(500)
        assert "atoll node remove" in healed.workers[rest[0].id].outlook()[dead.id]
        answers = itertools.repeat(0)
        await until(lambda: healed.removed() == 1, 400)

    simulate(scenario, 4)


def test_no_member_is_removed_while_a_partition_has_fewer_than_k_living_holders() -> None:
    """Goal (EVICT-8): vacant seats count as dead. One more holder is enough."""
    cluster = members(6)
    ring = coded_ring(cluster, "4+2")
    short = removed(ring, cluster[0].id)
    assert obstacles(short, [cluster[1].id]) == {cluster[1].id: ""}
    shorter = removed(short, cluster[1].id)
    assert obstacles(shorter, [cluster[2].id]) == {
        cluster[2].id: "256 partitions have fewer than the 4 living holders that 4+2 needs"
    }


def test_while_fragments_move_only_one_dead_disk_or_machine_is_removed() -> None:
    """Goal (EVICT-8): drained members count, as they may be the only ones with fragments."""
    ring = coded_ring(machines(2, 2, 2, 2, 2), "4+2")
    machine, two = ids(disks(1, 2)), [disks(1, 1)[0].id, disks(2, 1)[0].id]
    moving = drained(ring, *two)
    assert all("2 peers are dead, and may have" in why for why in obstacles(moving, two).values())
    assert set(obstacles(with_code(moving, None), two).values()) != {""}
    assert not any(obstacles(revised(ring, two[1], capacity=2 * TB), machine).values())
    assert not any(obstacles(moving, two[:1]).values())
    assert not any(
        obstacles(with_code(drained(coded_ring(ring.members, None), *two), Code(4, 2)), two).values()
    )
    alone = drained(coded_ring(machines(8), "4+2"), *machine)
    assert all(obstacles(alone, machine).values()) and not any(obstacles(alone, machine[:1]).values())
