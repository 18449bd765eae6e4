"""A real peer that was away for longer than hints, garbage, tombstones and perhaps its membership last: no deleted object
comes back."""

from pathlib import Path

import pytest

from atoll.errors import NotFound
from tests.support.cluster.ring_changes import (
    BUCKET,
    CHANGE_S,
    LARGE,
    SMALL,
    filled,
    held,
    node_of,
    wait_settled,
)
from tests.support.cluster.tools import content, listing
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import wait_until

OBJECTS = 60
GONE = range(0, OBJECTS, 4)
"""The objects deleted while the peer is away: a fourth of all, and half of those with chunks."""
KEY_AT = 13
"""The offset of an object's key within the key of its row."""


def key_of(number: int) -> str:
    return f"old/{number:05d}"


def rows_of_the_gone(world: ClusterWorld, peers: list[int]) -> int:
    """Count the rows of deleted objects, values and tombstones, on the disks of these peers."""
    gone = {key_of(number).encode() for number in GONE}
    rows = [key for peer in peers for keys in held(world, peer, "rows").values() for key in keys]
    return sum(key[0] == 3 and key[KEY_AT:] in gone for key in rows)


def chunks_on(world: ClusterWorld, peer: int) -> set[bytes]:
    return set().union(*held(world, peer, "chunks").values())


def purge(world: ClusterWorld) -> None:
    """Run the worker that purges tombstones, which otherwise runs once an hour. A pass covers tombstones up to the time at
    which the wait before it began."""
    assert world.atoll("repair", "start", "tombstones").returncode in (0, 7)


def wait_purged(world: ClusterWorld, peers: list[int]) -> None:
    """Purge until these peers have no row left of what was deleted."""

    def none_left() -> bool:
        purge(world)
        return rows_of_the_gone(world, peers) == 0

    wait_until(none_left, "no row is left of what was deleted", CHANGE_S)


def check(world: ClusterWorld, peers: list[int]) -> None:
    """Check through each of these peers that the deleted objects are gone and all others can be read."""
    for peer in peers:
        with world.client(peer, pin=True) as client:
            for number in range(OBJECTS):
                if number in GONE:
                    with pytest.raises(NotFound):
                        client.get(BUCKET, key_of(number)).read()
                else:
                    size = LARGE if number % 10 == 0 else SMALL
                    assert client.get(BUCKET, key_of(number)).read() == content(number, size)
            wanted = [key_of(number) for number in range(OBJECTS) if number not in GONE]
            assert [one.key for one in listing(client, BUCKET)] == wanted


@pytest.mark.slow
@pytest.mark.parametrize("fate", ["it was removed meanwhile", "it is a member still"])
def test_a_peer_that_returns_after_a_long_absence_resurrects_no_deleted_object(
    tmp_path: Path, fate: str
) -> None:
    """Goal: objects are deleted while a peer is dead, and their chunks are freed. If that peer was removed, tombstones are
    purged before it returns with its old rows and chunks. If it is still a member, they are kept until it has returned. In
    both cases no peer returns or lists a deleted object, and the disks are finally free of them."""
    removed = fate == "it was removed meanwhile"
    environment = {"ATOLL_GARBAGE_AFTER": "100ms", "ATOLL_EVICT_AFTER": "6s" if removed else "0s"}
    peers = [0, 1, 2, 3] if removed else [0, 1, 2]
    others = [peer for peer in peers if peer != 1]
    with filled(tmp_path, len(peers), OBJECTS, environment) as world:
        if removed:
            world.start(3)
            world.wait_ready(3)
        wait_settled(world, peers, len(peers))
        old = node_of(world, "peer-2")["id"]
        world.kill(1)
        with world.client(*others) as client:
            for number in GONE:
                client.delete(BUCKET, key_of(number))
        if removed:
            wait_settled(world, others, 3)
            wait_purged(world, others)
        else:
            for _ in range(3):
                purge(world)
            assert rows_of_the_gone(world, others) == 2 * len(GONE), "tombstones wait for who is away"
        kept = set().union(*(chunks_on(world, peer) for peer in others))
        world.restart(1)
        wait_settled(world, peers, len(peers))
        assert (node_of(world, "peer-2")["id"] == old) == (not removed)
        check(world, peers)
        wait_purged(world, peers)
        check(world, peers)
        still = set().union(*(chunks_on(world, peer) for peer in others))
        assert still <= kept
        wait_until(lambda: chunks_on(world, 1) <= still, "its old chunks are gone, too", CHANGE_S)
