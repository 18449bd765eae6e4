"""Deciding the next ring: Paxos among the voters, and the fences that keep rows out of a ring that is being changed in one
step (EPOCH-1 and EPOCH-2 of epochs.py)."""

import asyncio
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import AtollError, StartupError, Unavailable, UnknownOutcome
from peer.replication.agreement import epochs as epochs_module
from peer.replication.agreement.epochs import tag_of
from peer.replication.agreement.proposals import ROUND_S, RingRefused, renumbered
from peer.replication.ballot import NONE
from peer.replication.keys import OBJECT, Space
from peer.replication.messages import (
    ACCEPT,
    CONFLICT,
    EPOCH_ACCEPT,
    EPOCH_DECIDED,
    EPOCH_GET,
    EPOCH_PREPARE,
    EPOCH_RELEASE,
    FENCED,
    IS_FULL,
    NO_GATE,
    OK,
    decode,
)
from peer.runtime.join import admit, enter
from peer.runtime.settings import PeerConfig
from ring.changes import aborted, completed, drained, joined, joint_of, removed, with_replicas
from ring.epoch import Epoch
from ring.levels import PAST_STATES_LEVEL
from tests.support.replication.world import (
    KEY,
    POWER,
    ROW_REQUESTS,
    Peer,
    SimPeers,
    change_ring,
    error_of,
    grown,
    member,
    next_of,
    ring_of,
    simulate,
    tags_of,
)
from tests.support.waiting import until


def fenced(world: SimPeers) -> list[bool]:
    return [peer.replica.epochs.fenced for peer in world.peers]


def names(epoch: Epoch) -> list[str]:
    return [one.name for one in epoch.members]


async def fence(world: SimPeers, *peers: Peer) -> bytes:
    """Prepare at these peers as a proposer that then falls silent. Return its ballot."""
    ballot = world.ballot()
    for peer in peers:
        assert (await peer.ask(EPOCH_PREPARE, ballot, True))[0] == OK
    return ballot


# --- deciding


def test_peers_that_join_one_after_the_other_end_with_the_same_epoch() -> None:
    """Goal: peers join one after the other through any member, and all end with the same epoch."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await world.found(peers[0])
        for number, peer in enumerate(peers[1:]):
            await peer.join(peers[number])
        await until(lambda: tags_of(*peers) == [5] * 5)
        assert len({peer.replica.epoch.encode() for peer in peers}) == 1
        assert [entry["number"] for entry in peers[0].replica.epochs.history()] == [1, 2, 3, 4, 5]
        await peers[4].put(b"v")
        assert await peers[1].get() == b"v"

    simulate(scenario, peers=5, founded=False)


def test_the_history_tells_a_drain_a_removal_and_an_abort_apart() -> None:
    async def scenario(world: SimPeers, a: Peer, *others: Peer) -> None:
        epochs = a.replica.epochs
        last = a.replica.epoch.members[-1]
        for end, leave in ((aborted, False), (completed, True)):
            base = replace(a.replica.epoch, format_level=PAST_STATES_LEVEL)
            await epochs.install(joint := joint_of(base, drained(base, last.id, leave=leave)))
            await epochs.install(end(joint))
        assert [(one["draining"], one["leaving"], "aborted" in one) for one in epochs.history()[-4:]] == [
            ([last.name], [], False),
            ([], [], True),
            ([], [last.name], False),
            ([], [last.name], False),
        ]

    simulate(scenario, peers=4)


def test_the_history_has_the_last_epochs_also_after_gaps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: the history keeps the newest epochs, also if the peer skipped some or a new generation began."""
    monkeypatch.setattr(epochs_module, "HISTORY_KEPT", 3)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        orders = [(0, 2), (0, 3), (0, 10), (0, 20), (1, 2), (1, 3)]
        for generation, number in orders:
            await a.replica.epochs.install(replace(a.replica.epoch, generation=generation, number=number))
        assert [(one["generation"], one["number"]) for one in a.replica.epochs.history()] == orders[-3:]
        assert sum(key.startswith(b"epochs/") for key in a.disk.tables["meta"]) == 3

    simulate(scenario)


def test_two_concurrent_joins_both_succeed_in_successive_epochs() -> None:
    """Goal: if two peers join through different members at once, both become members, in two epochs."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer, d: Peer, e: Peer) -> None:
        await world.found(a, b, c)
        await asyncio.gather(d.join(a), e.join(b))
        await until(lambda: tags_of(a, b, c, d, e) == [3] * 5)
        assert names(a.replica.epoch) == ["p1", "p2", "p3", "p4", "p5"]
        assert len({peer.replica.epoch.encode() for peer in world.peers}) == 1

    simulate(scenario, peers=5, founded=False)


def test_a_proposer_that_missed_an_epoch_learns_it_and_proposes_the_next() -> None:
    """Goal: a proposer that is refused as stale learns the winner's epoch instead of blaming missing peers."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(EPOCH_DECIDED, to=c):
            await change_ring(a)
        assert tags_of(a, b, c) == [2, 2, 1]
        epoch = await c.replica.proposals.propose(lambda base: base if base.number == 3 else renumbered(base))
        assert tag_of(epoch) == 3
        assert tags_of(a, b, c) == [3, 3, 3]

    simulate(scenario)


def test_an_accepted_value_is_finished_by_the_next_proposer() -> None:
    """Goal (Paxos): an epoch that one voter has accepted may be decided, so the next proposer first decides that one, then
    its own."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        ballot = await fence(world, a, b, c)
        theirs = renumbered(a.replica.epoch)
        assert await b.ask(EPOCH_ACCEPT, ballot, theirs.encode()) == (OK,)
        mine = grown(a.replica.epoch, member(9))
        decided: list[int] = []

        def transform(base: Epoch) -> Epoch:
            decided.append(base.number)
            return mine if base.number == 1 else base

        epoch = await a.replica.proposals.propose(transform)
        assert decided == [1, 2]
        assert epoch == theirs

    simulate(scenario)


def test_a_change_that_wins_after_its_budget_succeeds() -> None:
    """Goal: the budget prevents further attempts, but an attempt that wins late is no failure."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.late(0.5, EPOCH_ACCEPT):
            assert (await a.replica.proposals.propose(next_of(1), 0.1)).number == 2
            assert isinstance(await error_of(a.replica.proposals.propose(renumbered, 0.1)), Unavailable)
        assert a.replica.epoch.number == 3

    simulate(scenario)


def test_promise_accepted_epoch_and_fence_of_a_voter_survive_a_restart() -> None:
    """Goal (Paxos): a voter's promise, accepted value and fence survive a restart."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        ballot = await fence(world, a)
        value = renumbered(a.replica.epoch).encode()
        assert await a.ask(EPOCH_ACCEPT, ballot, value) == (OK,)
        await a.restart()
        assert a.replica.epochs.fenced
        assert await a.ask(EPOCH_PREPARE, ballot, True) == (CONFLICT, ballot)
        assert await a.ask(EPOCH_ACCEPT, world.ballot(-10_000_000), value) == (CONFLICT, ballot)
        higher = world.ballot(10_000_000)
        assert await a.ask(EPOCH_PREPARE, higher, True) == (OK, ballot, value, False)

    simulate(scenario)


def test_a_late_epoch_is_not_stored_over_a_newer_one_whose_commit_is_pending() -> None:
    """Goal (Paxos): a member that lags behind gets two epochs at once, the newer one first. After a restart it still has
    the newer one, and its vote on the next. Without that vote, a second ring could be decided for the same number."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(EPOCH_DECIDED, to=c), world.lost(EPOCH_GET, sender=c):
            await change_ring(a)
            second = a.replica.epoch
            await change_ring(a)
        assert tags_of(a, b, c) == [3, 3, 1]
        told = [c.ask(EPOCH_DECIDED, epoch.encode(), tag=0) for epoch in (a.replica.epoch, second)]
        assert await asyncio.gather(*told) == [(OK,), (OK,)]

        ballot = await fence(world, a, b, c)
        decided = grown(a.replica.epoch, member(9))
        for voter in (a, c):
            assert await voter.ask(EPOCH_ACCEPT, ballot, decided.encode()) == (OK,)
        await c.restart()
        with world.late(0.5, EPOCH_PREPARE, to=a):
            assert await b.replica.proposals.propose(next_of(3)) == decided

    simulate(scenario)


def test_a_member_with_a_full_disk_refuses_to_promise_an_epoch() -> None:
    """Goal: a member with a full disk refuses to promise an epoch. The change fails without effect, and writes work once
    there is room."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        b.disk.full = True
        assert await b.ask(EPOCH_PREPARE, world.ballot(), True) == (IS_FULL,)
        assert isinstance(await error_of(a.replica.proposals.propose(renumbered, 1.0)), Unavailable)
        b.disk.full = False
        await c.put(b"v")
        assert await a.get() == b"v"

    simulate(scenario)


@pytest.mark.parametrize("found", [True, False])
def test_founding_or_joining_on_a_full_disk_fails_with_advice_and_can_be_repeated(
    found: bool, tmp_path: Path
) -> None:
    """Goal: if a founding or joining peer cannot store the epoch on its full disk, it raises StartupError with advice and
    uses no ring. With room the same start succeeds."""
    address = {} if found else {"join": (("127.0.0.1", 7402),)}
    config = PeerConfig(data=tmp_path, found=found, s3_port=7500, api_port=7501, peer_port=7502, **address)  # type: ignore[arg-type]

    async def scenario(world: SimPeers, a: Peer, b: Peer) -> None:
        await a.start(ring_of(a.member))
        await b.replica.begin()

        class Seed:
            """Its calls reach `a`, as those of a joiner on a real connection would."""

            async def call_address(self, host: str, port: int, message: Any, deadline_s: float) -> Any:
                future = world.loop.create_future()
                await admit(
                    a.replica,
                    a.replica.epoch,
                    seed,
                    None,
                    decode(message),
                    future.set_result,
                    forgot=lambda _: None,
                )
                return await future

        b.disk.full = True
        replica = b.replica
        seed: Any = Seed()
        error = await error_of(enter(config, b.member, replica, seed))
        assert isinstance(error, StartupError)
        assert "disk is full" in str(error) and "free space there, then start it" in str(error)
        assert ("no cluster was founded" if found else "a member already") in str(error)
        assert (replica.epochs.current, replica.tag, replica.epochs.fenced) == (None, -1, False)
        assert not b.disk.kept(b"epoch")
        b.disk.full = False
        await enter(config, b.member, replica, seed)
        assert [member.id for member in replica.epoch.members] == ([b.id] if found else [a.id, b.id])

    simulate(scenario, peers=2, founded=False)


def test_a_proposer_that_cannot_store_its_decided_epoch_reports_an_unknown_outcome() -> None:
    """Goal: if a change of the ring is decided but its proposer has no room to store it, the proposer raises UnknownOutcome.
    The others use the new ring."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        def fill(*_: Any) -> None:
            a.disk.full = True

        with world.when(fill, EPOCH_DECIDED), world.when(fill, EPOCH_ACCEPT, to=b):
            error = await error_of(change_ring(a))
        assert isinstance(error, UnknownOutcome) and "free space" in str(error)
        assert tags_of(a, b, c) == [1, 2, 2]
        assert isinstance(await error_of(a.put(b"v")), AtollError)
        a.disk.full = False
        await a.put(b"v")
        assert tags_of(a, b, c) == [2, 2, 2]

    simulate(scenario)


# --- EPOCH-1: no change over rows


def test_a_promise_fences_a_member_without_rows() -> None:
    """Goal (EPOCH-1): a member without rows that promised a new epoch refuses all rows of the present one, also after a
    restart."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await fence(world, a)
        for request in ROW_REQUESTS:
            assert await a.ask(*request) == (FENCED,)
        await a.restart()
        assert await a.ask(*ROW_REQUESTS[1]) == (FENCED,)
        assert (await b.ask(*ROW_REQUESTS[0]))[0] == OK

    simulate(scenario)


def test_a_row_whose_commit_is_pending_prevents_a_fence() -> None:
    """Goal (EPOCH-1): a member whose first row is still being committed reports that it holds rows, and is not fenced."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        accept = a.ask(ACCEPT, KEY, world.ballot(), b"\0v", None, NO_GATE)
        prepare = a.ask(EPOCH_PREPARE, world.ballot(), True)
        assert not accept.done()
        assert await prepare == (OK, NONE, b"", True)
        assert not a.replica.epochs.fenced
        assert await accept == (OK,)

    simulate(scenario)


def test_no_peer_joins_an_empty_ring_while_a_member_is_silent() -> None:
    """Goal (EPOCH-1): while any member is silent, no peer can join a ring without rows, and no fence stays. The silent
    member can be removed, by a joint epoch."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        voters = peers[0].replica.epoch.voters()
        assert len(voters) == 5
        for silent in peers[1:]:
            world.isolate(silent)
            error = await error_of(peers[0].replica.change_ring(partial(joined, member=member(9))))
            assert isinstance(error, Unavailable)
            world.join_up()
        assert tags_of(*peers) == [1] * 6
        await until(lambda: not any(fenced(world)))
        world.isolate(peers[5])
        epoch = await peers[0].replica.change_ring(partial(removed, member_id=peers[5].id))
        assert (epoch.kind, epoch.number) == ("joint", 2)

    simulate(scenario, peers=6)


def test_a_row_on_a_member_that_does_not_vote_makes_the_change_joint() -> None:
    """Goal (EPOCH-1): if only a member that is not a voter holds a row, a change of the ring still goes through a joint
    epoch, so that the row is copied."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        voters = peers[0].replica.epoch.voters()
        outside = next(peer for peer in peers if peer.id not in voters)
        key = next(key for key in map(_numbered, range(1000)) if outside in world.owners(key))
        await outside.plant(b"v", world.ballot(), key)
        epoch = await peers[0].replica.change_ring(partial(joined, member=member(9)))
        assert epoch.kind == "joint"

    simulate(scenario, peers=6)


def _numbered(number: int) -> bytes:
    return Space(OBJECT - 2, b"%08d" % number, 1, POWER).row_key(b"key")


@pytest.mark.parametrize("holding", [1, 2, 3])
def test_a_join_into_a_ring_with_rows_is_joint_and_leaves_no_fence(holding: int) -> None:
    """Goal: if any member holds rows, a join goes through a joint epoch and leaves no member fenced."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for peer in world.peers[:holding]:
            await peer.plant(b"v", world.ballot())
        epoch = await c.replica.change_ring(partial(joined, member=member(9)))
        assert (
            epoch.kind == "joint"
            and epoch.previous_members == ring_of(*(p.member for p in world.peers)).members
        )
        assert fenced(world) == [False] * 3
        start_s = world.now
        await c.put(b"w")
        assert await a.get() == b"w"
        assert world.now - start_s < 1.0

    simulate(scenario)


@pytest.mark.parametrize("fault", ["cut off", "killed"])
def test_a_member_that_is_down_does_not_prolong_the_fence_of_a_proposer_without_rows(fault: str) -> None:
    """Goal: the proposer learns from the others that the ring holds rows, and goes on without waiting for the last."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await b.plant(b"v", world.ballot())
        world.silence(c) if fault == "cut off" else c.crash()
        change = asyncio.ensure_future(a.replica.change_ring(partial(joined, member=member(9))))
        await asyncio.sleep(ROUND_S / 2)
        assert not a.replica.epochs.fenced and a.replica.epoch.kind == "joint"
        await change

    simulate(scenario)


def test_a_change_under_way_refuses_another_and_an_abort_restores_the_former_ring() -> None:
    """Goal: a second change during the first raises ChangeUnderWay. An abort restores the former members, table and number
    of replicas."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"v")
        before = a.replica.epoch
        await a.replica.change_ring(partial(joined, member=member(9)))
        with pytest.raises(RingRefused) as refused:
            await b.replica.change_ring(partial(joined, member=member(8)))
        assert (refused.value.code, refused.value.status) == ("ChangeUnderWay", 409)
        await c.replica.change_ring(lambda base: aborted(base) if base.kind == "joint" else base)
        after = a.replica.epoch
        assert (after.kind, after.number) == ("final", before.number + 2)
        assert (after.members, after.table, after.replicas) == (before.members, before.table, before.replicas)
        assert await b.get() == b"v"

    simulate(scenario)


def test_of_concurrent_changes_to_a_ring_with_rows_only_one_is_decided() -> None:
    """Schedule 2: of three concurrent changes to a ring with rows one is decided and the others raise ChangeUnderWay. Then
    all peers have the same epoch."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"v")
        outcomes = await asyncio.gather(
            a.replica.change_ring(partial(joined, member=member(8))),
            b.replica.change_ring(partial(with_replicas, replicas=2)),
            c.replica.change_ring(partial(joined, member=member(9))),
            return_exceptions=True,
        )
        decided = [outcome for outcome in outcomes if isinstance(outcome, Epoch)]
        told = [outcome for outcome in outcomes if isinstance(outcome, RingRefused)]
        assert (len(decided), len(told)) == (1, 2)
        assert {outcome.code for outcome in told} == {"ChangeUnderWay"}
        await until(lambda: tags_of(a, b, c) == [2, 2, 2])
        assert {peer.replica.epoch.encode() for peer in world.peers} == {decided[0].encode()}
        assert await c.get() == b"v"

    simulate(scenario)


def test_an_accepted_one_step_change_is_completed_while_no_member_holds_rows() -> None:
    """Goal (JOINT-3): a proposer finds that a voter has accepted a change in one step. As no member holds rows, it first
    decides that change, then its own."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        ballot = await fence(world, a, b, c)
        theirs = grown(a.replica.epoch, member(9))
        assert await b.ask(EPOCH_ACCEPT, ballot, theirs.encode()) == (OK,)
        await c.replica.change_ring(lambda base: renumbered(base) if base.number < 3 else base)
        assert [entry["number"] for entry in c.replica.epochs.history()] == [1, 2, 3]
        assert names(c.replica.epoch) == ["p1", "p2", "p3", "p9"]

    simulate(scenario)


def test_an_accepted_one_step_change_is_discarded_once_a_member_holds_rows() -> None:
    """Goal (JOINT-3): a voter has accepted a change in one step. After the fences were released and a row was written,
    the next proposer does not complete that change."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        ballot = await fence(world, a, b, c)
        theirs = grown(a.replica.epoch, member(9))
        assert await b.ask(EPOCH_ACCEPT, ballot, theirs.encode()) == (OK,)
        higher = world.ballot(1_000_000)
        for peer in (a, b, c):
            assert (await peer.ask(EPOCH_PREPARE, higher, True))[0] == OK
            assert await peer.ask(EPOCH_RELEASE, higher) == (OK,)
        await a.put(b"v")
        epoch = await c.replica.change_ring(lambda base: renumbered(base) if base.number == 1 else base)
        assert names(epoch) == ["p1", "p2", "p3"]
        assert await b.get() == b"v"

    simulate(scenario)


# --- EPOCH-2: fences end


def test_a_fence_is_not_released_after_a_higher_prepare() -> None:
    """Goal (EPOCH-2): a proposer cannot release a fence after another one has prepared with a higher ballot."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        lower = await fence(world, a)
        higher = world.ballot(1_000_000)
        assert (await a.ask(EPOCH_PREPARE, higher, True))[0] == OK
        assert await a.ask(EPOCH_RELEASE, lower) == (CONFLICT, higher)
        assert a.replica.epochs.fenced
        assert await a.ask(EPOCH_RELEASE, higher) == (OK,)
        assert not a.replica.epochs.fenced
        await a.restart()
        assert not a.replica.epochs.fenced

    simulate(scenario)


def test_fences_stay_while_an_accepted_epoch_may_be_decided() -> None:
    """Goal (EPOCH-2): two of three voters have accepted an epoch and one of these is silent, so the epoch may be decided
    and the fences stay. A row written under the old epoch could be lost. When the silent voter is back, the next request
    finishes the epoch and is served under it."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        ballot = await fence(world, a, b, c)
        value = grown(a.replica.epoch, member(9))
        for voter in (b, c):
            assert await voter.ask(EPOCH_ACCEPT, ballot, value.encode()) == (OK,)
        world.isolate(c)
        assert isinstance(await error_of(a.replica.proposals.propose(renumbered, 3.0)), Unavailable)
        assert fenced(world) == [True] * 3
        assert isinstance(await error_of(a.put(b"lost")), Unavailable)
        world.join_up()
        await a.put(b"kept")
        assert a.replica.epoch == value
        assert await c.get() == b"kept"

    simulate(scenario)


def test_the_next_request_lifts_the_fences_of_a_dead_proposer() -> None:
    """Goal: if a proposer dies after it fenced the members, the next put decides the same ring again, which lifts the
    fences."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await fence(world, a, b, c)
        await b.put(b"v")
        assert await c.get() == b"v"
        await until(lambda: tags_of(a, b, c) == [2, 2, 2])
        assert b.replica.epoch.members == ring_of(a.member, b.member, c.member).members

    simulate(scenario)


def test_a_fence_on_one_member_does_not_stop_the_others() -> None:
    """Goal: a put succeeds at two of three owners while the third is fenced. If one of the two falls silent, the next put
    lifts the fence."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await fence(world, c)
        await a.put(b"v")
        assert tags_of(a, b, c) == [1, 1, 1]
        assert fenced(world) == [False, False, True]
        world.isolate(b)
        await a.put(b"w")
        assert fenced(world) == [False] * 3
        assert (a.holds(), c.holds()) == (b"w", b"w")
        assert tags_of(a, b, c) == [2, 1, 2]

    simulate(scenario)
