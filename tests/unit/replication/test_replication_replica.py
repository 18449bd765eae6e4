"""Messages between replicas: each counts in one epoch only, votes need a confirmed identity, and only owners answer (EPOCH-3
of epochs.py, MSG-1 to MSG-3 of node.py)."""

import asyncio

from atoll.errors import Unavailable
from peer.replication.agreement.epochs import tag_of
from peer.replication.agreement.proposals import renumbered
from peer.replication.messages import (
    ABSTAIN,
    EPOCH_ACCEPT,
    EPOCH_DECIDED,
    EPOCH_GET,
    EPOCH_PREPARE,
    NO_GATE,
    NOT_OWNER,
    OK,
    READ,
    STALE,
)
from peer.replication.registers.coordinator import Assign
from ring.epoch import Epoch
from tests.support.replication.world import (
    KEY,
    ROW_REQUESTS,
    SPACE,
    Peer,
    SimPeers,
    change_ring,
    error_of,
    grown,
    simulate,
    tags_of,
)


def test_rows_are_refused_while_a_newer_epoch_is_being_committed() -> None:
    """Goal (EPOCH-3): while a newer epoch is being committed, rows are refused, as they would be committed after it."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        newer = renumbered(a.replica.epoch)
        decided = a.ask(EPOCH_DECIDED, newer.encode(), tag=0)
        assert not decided.done()
        assert await a.ask(*ROW_REQUESTS[1]) == (STALE, 2)  # the refusal waits for that commit
        assert await decided == (OK,)
        assert await a.ask(*ROW_REQUESTS[1], tag=1) == (STALE, 2)
        assert (await a.ask(*ROW_REQUESTS[1]))[0] == OK

    simulate(scenario)


def test_an_epoch_counts_only_once_it_is_durable() -> None:
    """Goal: until an epoch is committed the old one stays in force and is the one passed on, also after a crash."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        newer = renumbered(a.replica.epoch)
        a.ask(EPOCH_DECIDED, newer.encode(), tag=0)
        assert Epoch.decode((await a.ask(EPOCH_GET, tag=0))[1]).number == 1
        await a.restart()
        assert tags_of(a) == [1]

    simulate(scenario)


def test_an_older_epoch_never_replaces_a_newer_one() -> None:
    """Goal: a late or repeated announcement of an epoch changes nothing."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        old = a.replica.epoch
        await change_ring(a)
        for epoch in (old, a.replica.epoch, old):
            assert await b.ask(EPOCH_DECIDED, epoch.encode(), tag=0) == (OK,)
        assert tags_of(a, b, c) == [2, 2, 2]
        await b.restart()
        assert tags_of(b) == [2]

    simulate(scenario)


def test_a_request_under_an_old_epoch_gets_the_newer_tag() -> None:
    """Goal (MSG-1): every request under an old epoch gets STALE with the newer epoch's tag, and changes nothing."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await change_ring(a)
        requests = [
            *ROW_REQUESTS,
            (EPOCH_PREPARE, world.ballot(), True),
            (EPOCH_ACCEPT, world.ballot(), a.replica.epoch.encode()),
        ]
        for request in requests:
            assert await b.ask(*request, tag=1) == (STALE, 2)
        assert not b.replica._holds_rows()
        assert not b.replica.epochs.fenced

    simulate(scenario)


def test_a_coordinator_that_missed_an_epoch_fetches_it_and_succeeds() -> None:
    """Goal (MSG-1): a coordinator that missed a change of the ring fetches the new epoch, and its request succeeds."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(EPOCH_DECIDED, to=c):
            await change_ring(a)
        assert tags_of(c) == [1]
        await asyncio.gather(c.put(b"v"), c.get(SPACE.row_key(b"other")))
        assert tags_of(c) == [2]
        assert await a.get() == b"v"

    simulate(scenario)


def test_a_replica_stores_a_newer_epoch_before_it_answers() -> None:
    """Goal (MSG-1): a replica that gets a request under a newer epoch stores that epoch before it answers."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(EPOCH_DECIDED, to=c):
            await change_ring(a)
        reply = await c.ask(READ, KEY, NO_GATE, False, tag=2)
        assert reply[0] == OK
        assert Epoch.decode(c.disk.kept(b"epoch") or b"").number == 2

    simulate(scenario)


def test_a_replica_that_cannot_fetch_the_newer_epoch_refuses() -> None:
    """Goal (MSG-1): if a replica cannot fetch the newer epoch, it answers STALE with its own tag."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(c)
        assert await c.ask(READ, KEY, NO_GATE, False, tag=7) == (STALE, 1)

    simulate(scenario)


def test_an_unconfirmed_peer_abstains_from_every_vote() -> None:
    """Goal (MSG-2): until its identity is confirmed a peer abstains from rows, scans and epochs."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        c.crash()
        world.isolate(c)
        c.open()
        starting = asyncio.ensure_future(c.start())
        await asyncio.sleep(3)
        for request in [
            *ROW_REQUESTS,
            (EPOCH_PREPARE, world.ballot(), True),
            (EPOCH_ACCEPT, world.ballot(), a.replica.epoch.encode()),
        ]:
            assert (await c.ask(*request))[0] == ABSTAIN
        world.join_up()
        await starting
        assert (await c.ask(*ROW_REQUESTS[0]))[0] == OK

    simulate(scenario)


def test_a_peer_that_does_not_own_a_partition_answers_not_owner() -> None:
    """Goal (MSG-3): a peer that does not own a partition answers NOT_OWNER, never that a key is missing."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        owners = world.owners(KEY)
        for peer in peers:
            for request in ROW_REQUESTS:
                reply = await peer.ask(*request)
                assert (reply == (NOT_OWNER,)) == (peer not in owners), (peer.member.name, request)

    simulate(scenario, peers=5)


def test_a_change_starts_again_if_the_ring_changes_between_prepare_and_accept() -> None:
    """Goal: if the ring changes between prepare and accept, the change starts again with the new owners. Here a ring of one
    grows to two after the only owner promised. An accept by that owner alone would acknowledge a value with one durable
    copy."""

    async def scenario(world: SimPeers, a: Peer, b: Peer) -> None:
        await world.found(a)
        bigger = grown(a.replica.epoch, b.member)
        await b.start(bigger)

        def judge(_: object) -> Assign:
            if a.replica.tag == 1:  # as if its commit had ended in this very turn
                a.replica.epochs.current, a.replica.epochs.tag = bigger, tag_of(bigger)
                a.replica._epoch_installed(bigger)
            return Assign(b"v")

        await a.change(judge)
        assert (a.holds(), b.holds()) == (b"v", b"v")

    simulate(scenario, peers=2, founded=False)


def test_with_two_owners_reads_and_writes_fail_if_one_is_silent() -> None:
    """Goal: with two owners both are needed. If one is silent, writes and reads raise Unavailable."""

    async def scenario(world: SimPeers, a: Peer, b: Peer) -> None:
        await a.put(b"v")
        world.isolate(b)
        assert isinstance(await error_of(a.put(b"w")), Unavailable)
        assert isinstance(await error_of(a.get()), Unavailable)
        world.join_up()
        assert await b.get() in (b"v", b"w")

    simulate(scenario, peers=2)
