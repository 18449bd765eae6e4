"""Goal: an epoch cannot contradict itself, chooses its voters well, and keeps the encoding that is stored on disks."""

import dataclasses
from collections import Counter
from typing import Any

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ring import changes
from ring.epoch import CLUSTER_KEY_LEVEL, MAX_VOTERS, Epoch, choose_voters
from ring.members import Member
from ring.placement import place
from ring.table import Table
from tests.support.effort import examples
from tests.support.ring_samples import BOTH, PEERS, POWER, clusters, epoch, member, members

FIRST_ALONE = Table((PEERS[0].id,), 8, 3, ((0,),) * 256)

# Epochs in encoding 1, as they are stored on disks.
HEAD = (
    "c4100123456789abcdef0123456789abcdef"
    "9298c40800112233445566aaa6706565722d31a831302e302e302e31cd1ceacd1ce8cd1ce9a67261636b2d61cf000000746a528800"
    "98c408ffeeddccbbaa9988a6706565722d32ad70656572322e6578616d706c65cd1cf4cd1cf2cd1cf3a67261636b2d62"
    "cf00000100000000000308"
    "01ce00400000c504150108030002" + PEERS[0].id + PEERS[1].id + "0000000100010000" * 128
)
KEYS = "a941544f4c4c524f4f54a6736563726574"
YESTERDAY = {
    "final": bytes.fromhex("9e010107c2" + HEAD + "c0" + KEYS),
    "joint": bytes.fromhex("9e010107c3" + HEAD + "c5020d0108030001" + PEERS[0].id + "0000" * 256 + KEYS),
}


def test_the_stored_encoding_never_changes() -> None:
    """Goal: final and joint epochs in encoding 1 can still be read, and are encoded to the same bytes again."""
    joint = epoch(kind="joint", previous=FIRST_ALONE)
    assert Epoch.decode(YESTERDAY["final"]) == epoch()
    assert Epoch.decode(YESTERDAY["joint"]) == joint
    assert epoch().encode() == YESTERDAY["final"] and joint.encode() == YESTERDAY["joint"]


@settings(deadline=None, max_examples=examples(40))
@given(clusters(least=2), st.integers(1, 4), st.integers(0, 9), st.integers(0, 1 << 40), st.text(max_size=40))
def test_an_encoded_epoch_decodes_to_an_equal_one(
    cluster: list[Member], replicas: int, generation: int, number: int, secret: str
) -> None:
    """Goal: a decoded epoch equals the encoded one, for any cluster and any change under way."""
    old = place(None, cluster[1:], replicas, POWER)
    one = epoch(
        kind="joint",
        generation=generation,
        number=number,
        members=tuple(cluster),
        replicas=replicas,
        table=place(old, cluster, replicas, POWER),
        previous=old,
        root_secret_key=secret,
    )
    again = Epoch.decode(one.encode())
    assert again == one and again.encode() == one.encode()


def test_epochs_sort_by_generation_and_number_and_find_members_by_id() -> None:
    """Goal: epochs are ordered by generation, then by number. Members are sorted, and are found by id. The repr contains no
    secret."""
    assert epoch(generation=2, number=1).order > epoch(number=9).order > epoch().order == (1, 7)
    assert epoch(members=PEERS[::-1]) == epoch()
    assert epoch().member(PEERS[1].id) == PEERS[1]
    assert epoch().member("0" * 16) is None
    assert "secret" not in repr(epoch()).replace("root_secret_key", "")


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"generation": -1}, "generation"),
        ({"number": True}, "number"),
        ({"number": 1 << 63}, "number"),
        ({"format_level": None}, "format_level"),
        ({"chunk_bytes": 0}, "chunk_bytes"),
        ({"cluster_id": "x" * 32}, "cluster id"),
        ({"cluster_id": "0" * 31}, "cluster id"),
        ({"kind": "half"}, "final or joint"),
        ({"kind": "joint"}, "previous table"),
        ({"previous": FIRST_ALONE}, "previous table"),
        ({"replicas": 2}, "replicas"),
        ({"replicas": 0}, "replicas"),
        ({"partition_power": 9}, "partition power"),
        ({"kind": "joint", "previous": Table((PEERS[0].id,), 9, 3, ((0,),) * 512)}, "partition power"),
        ({"members": PEERS[:1]}, "not members of the epoch"),
        ({"members": (*PEERS, PEERS[0])}, "share the id"),
        ({"root_access_key": b"bytes"}, "root key"),
        ({"root_secret_key": "s" * 1025}, "root key"),
    ],
)
def test_invalid_or_contradictory_fields_are_refused(changes: dict[str, Any], message: str) -> None:
    """Goal: an epoch with invalid or contradictory fields cannot be created, so it can never be proposed or stored."""
    with pytest.raises(ValueError, match=message):
        epoch(**changes)


def test_the_previous_table_may_name_an_owner_that_is_no_longer_a_member() -> None:
    """Goal: the previous table of a joint epoch may name an owner that is no longer a member, such as a dead one that is
    removed."""
    alone = epoch(kind="joint", members=PEERS[:1], table=FIRST_ALONE, previous=BOTH)
    assert Epoch.decode(alone.encode()) == alone


@settings(deadline=None, max_examples=examples(300))
@given(st.one_of(st.binary(max_size=200), st.binary(max_size=60).map(lambda tail: b"\x9e\x01" + tail)))
def test_any_bytes_raise_value_error(data: bytes) -> None:
    """Goal: random bytes are refused with ValueError."""
    with pytest.raises(ValueError):
        Epoch.decode(data)


@settings(deadline=None, max_examples=examples(300))
@given(st.sampled_from(sorted(YESTERDAY)), st.data())
def test_damaged_bytes_decode_or_raise_value_error(kind: str, data: st.DataObject) -> None:
    """Goal: bytes that were changed or cut give a valid epoch or a ValueError."""
    damaged = bytearray(YESTERDAY[kind])
    for _ in range(data.draw(st.integers(1, 3))):
        damaged[data.draw(st.integers(0, len(damaged) - 1) | st.integers(0, 250))] = data.draw(
            st.integers(0, 255)
        )
    del damaged[len(damaged) - data.draw(st.integers(0, 3)) :]
    try:
        one = Epoch.decode(bytes(damaged))
    except ValueError:
        return
    assert Epoch.decode(one.encode()) == one


ODDITIES = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(1 << 63), (1 << 64) - 1)
    | st.floats()
    | st.text(max_size=8)
    | st.binary(max_size=40),
    lambda inner: st.lists(inner, max_size=9) | st.dictionaries(st.text(max_size=3), inner, max_size=2),
    max_leaves=12,
)


@settings(deadline=None, max_examples=examples(300))
@given(st.sampled_from(sorted(YESTERDAY)), st.integers(0, 14), st.integers(-1, 8), ODDITIES)
def test_odd_fields_decode_or_raise_value_error(kind: str, field: int, inner: int, odd: Any) -> None:
    """Goal: msgpack in which a field has another type or value gives a valid epoch or a ValueError."""
    fields = msgpack.unpackb(YESTERDAY[kind])
    if field == 5 and 0 <= inner < 8:
        fields[5][1][inner] = odd
    else:
        fields[field:] = [odd, *fields[field + 1 :]]
    try:
        one = Epoch.decode(msgpack.packb(fields))
    except ValueError:
        return
    assert Epoch.decode(one.encode()) == one


def test_the_record_of_the_cluster_key_outlasts_encoding_and_changes_of_the_ring() -> None:
    base = epoch(format_level=CLUSTER_KEY_LEVEL)
    keyed = changes.with_cluster_key(base, base, b"print of" + b"the rest")
    assert Epoch.decode(keyed.encode()) == keyed and keyed.encode()[:3] == b"\xdc\0\x12"
    assert changes.with_cluster_key(keyed, base, b"print of" + b"another nonce") is keyed
    joint = changes.joint_of(keyed, changes.with_replicas(keyed, 1))
    for later in (
        joint,
        changes.completed(joint),
        changes.aborted(joint),
        changes.rekeyed(keyed, keyed, "a", "b"),
    ):
        assert later.key_record == keyed.key_record
    unasked = dataclasses.replace(base, members=(*base.members, member(7)))
    for now, known in ((keyed, base), (joint, joint), (unasked, base)):
        with pytest.raises(changes.ChangeRefused):
            changes.with_cluster_key(now, known, b"a third key")
    with pytest.raises(ValueError, match="needs format level"):
        dataclasses.replace(keyed, format_level=CLUSTER_KEY_LEVEL - 1)


def test_a_newer_encoding_and_unsorted_members_are_refused_with_the_reason() -> None:
    """Goal: an epoch in a newer encoding is refused, and the error names that encoding and the one that this version reads.
    An epoch whose members are not sorted is refused, too."""
    with pytest.raises(ValueError, match="unknown epoch encoding 4; this version of Atoll reads up to 3"):
        Epoch.decode(b"\x9e\x04" + YESTERDAY["final"][2:])
    with pytest.raises(ValueError, match="distinct and ascending"):
        fields = msgpack.unpackb(YESTERDAY["final"])
        fields[5].reverse()
        Epoch.decode(msgpack.packb(fields))


@settings(deadline=None, max_examples=examples(150))
@given(clusters(most=20), st.data())
def test_at_most_five_voters_are_spread_over_zones_and_change_little_on_a_leave(
    cluster: list[Member], data: st.DataObject
) -> None:
    """Goal: up to five members all vote. Of more members five vote, spread over zones and chosen by ids and zones alone. If
    a member leaves, at most one other voter changes."""
    voters = choose_voters(cluster)
    assert voters == choose_voters(cluster[::-1]) == tuple(sorted(set(voters)))
    assert len(voters) == min(len(cluster), MAX_VOTERS)
    zone_of = {one.id: one.zone for one in cluster}
    sizes, votes = Counter(zone_of.values()), Counter(zone_of[one] for one in voters)
    for zone in sizes:
        fullest = max(votes.values())
        assert votes[zone] >= min(fullest - 1, sizes[zone]), "no zone has two more votes than one with room"
    relabelled = [dataclasses.replace(one, name="x", host="y", weight=1) for one in cluster]
    assert choose_voters(relabelled) == voters
    if len(cluster) > 1:
        left = data.draw(st.sampled_from(cluster))
        others = choose_voters([one for one in cluster if one is not left])
        assert len(set(voters) - {left.id} - set(others)) <= 1, "a leave replaces at most one other voter"


def test_all_members_of_a_small_ring_vote_and_at_most_two_in_each_of_three_zones() -> None:
    """Goal: of nine members in three zones at most two of each zone vote, so that a majority survives the loss of any zone.
    In smaller rings all members vote."""
    assert epoch().voters() == (PEERS[0].id, PEERS[1].id)
    cluster = members(9, zones=3)
    zone_of = {one.id: one.zone for one in cluster}
    assert sorted(Counter(zone_of[one] for one in choose_voters(cluster)).values()) == [1, 2, 2]
    assert len(choose_voters([*members(4), member(77)])) == 5
