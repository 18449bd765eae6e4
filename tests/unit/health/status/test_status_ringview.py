"""GET /v1/cluster/ring: during a change of the ring it shows the former owners and the partitions that have still to
move."""

from dataclasses import replace
from typing import Any

from peer.health.status.members import Snapshot
from peer.health.status.placement.ringview import RingView, bitmap
from peer.replication.agreement.epochs import tag_of
from ring.changes import completed
from ring.epoch import Epoch
from tests.support.ring_samples import POWER
from tests.support.status.rings import FINAL, JOINT, PEERS, pending_in

ME = PEERS[1].id


def snapshot(ring: Epoch, infos: dict[str, Any], dead: str = "", silent: str = "") -> Snapshot:
    class View:
        flags = frozenset[str]()
        format_level = 2

        def __init__(self, member: str) -> None:
            self.state = "dead" if member == dead else "alive"

    views: Any = {member.id: View(member.id) for member in PEERS}
    return Snapshot(ring, ME, views, infos, infos.keys() - {dead, silent}, frozenset({silent}), {})


def infos(ring: Epoch, **pending: bytes) -> dict[str, Any]:
    told = {"replication": {"epoch_tag": tag_of(ring)}, "healing": {}, "pending": b""}
    return {member.id: told | {"pending": pending.get(member.name, b"")} for member in PEERS}


def gained(member: str) -> set[int]:
    """The partitions that a member gets by the change of the ring."""
    assert JOINT.previous is not None
    now, before = JOINT.table, JOINT.previous
    return {p for p in range(now.partitions) if member in now.owners(p) and member not in before.owners(p)}


def test_without_a_ring_change_only_the_present_owners_are_shown() -> None:
    """Goal: without a change the answer has only the owners of the present table."""
    told = RingView().to_map(snapshot(FINAL, infos(FINAL)))
    assert "before" not in told and "pending" not in told
    ids = [member["id"] for member in told["members"]]
    assert [tuple(ids[o] for o in owners) for owners in told["owners"]] == list(FINAL.table.all_owners)


def test_during_a_ring_change_both_tables_and_the_pending_partitions_are_shown() -> None:
    """Goal: during a change the answer has both tables. A partition is pending while any new owner reports it as pending."""
    view = RingView()
    third, fourth = PEERS[2], PEERS[3]
    told = view.to_map(
        snapshot(
            JOINT,
            infos(
                JOINT, **{third.name: bytes(bitmap({1, 9}, POWER)), fourth.name: bytes(bitmap({255}, POWER))}
            ),
        )
    )
    assert pending_in(told) == {1, 9, 255}
    ids = [member["id"] for member in told["members"]]
    assert JOINT.previous is not None
    for key, table in (("owners", JOINT.table), ("before", JOINT.previous)):
        assert [tuple(ids[o] for o in owners) for owners in told[key]] == list(table.all_owners)
    assert pending_in(view.to_map(snapshot(JOINT, infos(JOINT)))) == set()


def test_all_gained_partitions_are_pending_for_an_owner_that_does_not_report() -> None:
    """Goal: if a new owner is dead, silent or not in the new epoch yet, all partitions that it gains
    are pending."""
    third = PEERS[2]
    assert gained(third.id)
    view, known = RingView(), infos(JOINT)
    for told in (
        view.to_map(snapshot(JOINT, known, dead=third.id)),
        view.to_map(snapshot(JOINT, known, silent=third.id)),
        view.to_map(snapshot(JOINT, known | {third.id: infos(FINAL)[third.id]})),
    ):
        assert pending_in(told) == gained(third.id)


def test_a_partition_stays_pending_after_the_change_while_chunks_are_copied() -> None:
    """Goal: after the change a partition stays pending while its chunks are being copied."""
    ring = completed(JOINT)
    told = RingView().to_map(snapshot(ring, infos(ring, **{PEERS[2].name: bytes(bitmap({7}, POWER))})))
    assert pending_in(told) == {7} and "before" not in told


def test_former_owners_are_shown_only_while_the_chunks_of_their_change_move() -> None:
    ring, view, earlier = completed(JOINT), RingView(), [(tag_of(FINAL), FINAL.table)]
    pending = {PEERS[2].name: bytes(bitmap({7}, POWER))}
    told = view.to_map(snapshot(ring, infos(ring, **pending)), earlier)
    ids = [member["id"] for member in told["members"]]
    assert [tuple(ids[o] for o in owners) for owners in told["former"]] == list(FINAL.table.all_owners)
    assert "former" not in view.to_map(snapshot(ring, infos(ring)), earlier)
    later = replace(ring, number=ring.number + 1)
    for own in (ring, later):
        assert "former" not in view.to_map(snapshot(own, infos(later, **pending)), earlier)
