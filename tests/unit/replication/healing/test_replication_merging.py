"""A merge in several pages, from sources that hold different rows."""

import pytest

from peer.replication.copying import reconcile
from peer.replication.healing.merging import Merging
from peer.replication.healing.transition import Transition
from peer.replication.keys import partition_in
from peer.replication.messages import ACCEPT
from ring.changes import joint_of, removed
from tests.support.replication.world import KEY, SPACE, Peer, SimPeers, simulate
from tests.support.waiting import until


@pytest.mark.parametrize("page_rows", [1, 2, 5])
@pytest.mark.parametrize("missed_by", ["aaaabbbb", "abababab", "a------b", "bbbbbbb-"])
def test_a_new_owner_gets_every_row_although_the_pages_of_its_sources_end_at_different_keys(
    monkeypatch: pytest.MonkeyPatch, page_rows: int, missed_by: str
) -> None:
    """`missed_by` says for each key which source has missed its put."""
    monkeypatch.setattr(reconcile, "LIST_MOST", page_rows)
    keys = [SPACE.row_key(b"key %d" % number) for number in range(len(missed_by))]

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        a, b, leaving = owners = world.owners(KEY)
        (new,) = set(peers).difference(owners)
        for key, who in zip(keys, missed_by, strict=True):
            with world.lost(ACCEPT, to={"a": a, "b": b, "-": new}[who]):
                await leaving.put(key, key)
        joint = joint_of(new.replica.epoch, removed(new.replica.epoch, leaving.id))
        for peer in peers:
            await peer.replica.epochs.install(joint)
        Transition(new.replica, new.rows, lambda gone: 0).wake()
        await until(lambda: not new.replica.unclean(partition_in(KEY)))

        await Merging(new.replica).merge(new.replica.tag, [a.id, b.id], partition_in(KEY))

        assert [new.holds(key) for key in keys] == keys

    simulate(scenario, 4)
