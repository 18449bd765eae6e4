"""Chunks of a partition whose owners have all changed reach the new ones."""

from dataclasses import replace
from functools import partial
from unittest.mock import Mock

from peer.replication.agreement.earlier import Earlier
from peer.replication.env import durable
from peer.replication.healing.service import Healing
from ring.changes import joint_of
from tests.support.replication.chunks import SMALL, Store, name_of, owners_first, simulate_stores
from tests.support.replication.collected import collected
from tests.support.replication.healers import Healers
from tests.support.replication.world import KEY, SimPeers, member, ring_of
from tests.support.waiting import until


def test_a_disk_whose_first_epoch_is_joint_remembers_the_owners_before_it() -> None:
    """`atoll serve` stores that epoch without installing it."""

    async def scenario(world: SimPeers, store: Store, *_: Store) -> None:
        first = ring_of(member(9))
        joint = joint_of(first, replace(ring_of(*map(member, range(5, 10))), number=2))
        writes, _kept = Earlier(store.rows).replaced(joint, replace(ring_of(*joint.members), number=3))
        await durable(store.peer.env, partial(store.rows.commit, writes))
        assert Earlier(store.rows).owners(0) == [member(9).id]

    simulate_stores(scenario)


def test_a_chunk_that_no_owner_knows_of_is_handed_to_them() -> None:
    async def scenario(world: SimPeers, *stores: Store) -> None:
        healers = Healers(world, *stores)
        *owners, stranger = collected(*owners_first(stores, name_of(SMALL)))
        with stranger.peer.replica.attempts.one() as attempt:
            await stranger.name(attempt)
        extent = await stranger.store.append(SMALL)
        stranger.store.chunks.store.commit(name_of(SMALL), extent, attempt, KEY, lambda _: None)
        await until(lambda: all(one.holds(SMALL) for one in owners), 100)
        await until(lambda: not stranger.holds(SMALL) and not healers.kept, 100)

    simulate_stores(scenario, 4)


def test_chunks_are_spreading_through_further_changes_until_all_are_fetched() -> None:
    """Goal (SPREAD-1): the first change spreads the owners over three zones, and the later ones leave them so."""
    narrow, wide = (Mock(all_owners=[owners]) for owners in (("a1", "a2", "a3"), ("a1", "b1", "c1")))
    healing = Mock(_is_spreading=False)
    healing._replica.epoch.table, healing._replica.zones = wide, {one: one[0] for one in ("a1", "b1", "c1")}
    for before, fetching, expected in ((narrow, 0, True), (wide, 1, True), (wide, 0, False)):
        healing._replica.epochs.earlier.tables = [(1, before)]
        healing.anti_entropy.detail = {"fetching": fetching}
        Healing._note_spreading(healing)
        assert healing._is_spreading == expected


def test_a_rebuild_stays_one_through_further_changes_until_all_is_fetched() -> None:
    healing, earlier = Mock(_is_rebuilding=False), Earlier.__new__(Earlier)
    healing._replica.epochs.earlier = earlier
    healing._replica.epoch = Mock(previous=None, table=Mock(width=3), members=[Mock(id=id) for id in "abcd"])
    healing.recovery.unfinished = False
    for owners_before, width_before, has_work, expected in (
        ("abx", 3, True, False),
        ("abc", 3, True, False),
        ("abc", 3, False, False),
        ("abc", 3, True, True),
        ("abc", 2, True, False),
    ):
        earlier.tables = [(1, Mock(member_ids=owners_before, width=width_before))]
        Healing._note_rebuilding(healing)
        assert Healing._is_relocating(healing, has_work=has_work) == expected


def test_the_departure_of_a_former_owner_is_no_rebuild_once_all_is_fetched() -> None:
    for fetched_in, expected in (("final", True), ("joint", False)):
        healing = Mock()
        healing._replica.epoch = healing._replica.epochs.current = Mock(kind=fetched_in)
        Healing._is_relocating(healing, has_work=False)
        healing._replica.epochs.earlier.keeps_all_copies.return_value = False
        Healing._note_rebuilding(healing)
        assert healing._is_rebuilding != expected
