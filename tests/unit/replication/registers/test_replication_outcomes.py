"""What a coordinator reports if an accept is not answered (REG-3 of register.py): nothing changed, done, or unknown."""

import asyncio
from typing import Any

import pytest

from atoll.errors import Conflict, Full, NotFound, Unavailable, UnknownOutcome
from peer.replication.ballot import NONE, after
from peer.replication.keys import OBJECT, Space, gate_key_of
from peer.replication.messages import ACCEPT, IS_FULL, NO_GATE, OK, PREPARE, Accept
from peer.replication.registers.acceptor import FULL_FOR_S
from peer.replication.registers.coordinator import Assign, Current, Forgotten, Keep
from peer.replication.registers.shard_gates import OPEN, gate_payload
from peer.replication.value import OP_IDS_KEPT, wrap
from tests.support.replication.world import (
    KEY,
    POWER,
    Peer,
    SimPeers,
    appended,
    ballot_at,
    create,
    error_of,
    simulate,
)
from tests.support.waiting import until

HEAD = Space(OBJECT, b"bucket-1", 1, POWER).row_key(b"key")


def test_an_unanswered_accept_is_found_by_its_operation_id() -> None:
    """Goal (REG-3): if the accepts arrive and their answers are lost, the coordinator finds its change in place and does not
    repeat it."""
    judged = []

    def judge(current: Current) -> Assign:
        judged.append(current.payload)
        return Assign((current.payload or b"") + b"x")

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.when(lambda: world.silence(b), ACCEPT, to=b), world.when(c.crash, ACCEPT, to=c):
            task = asyncio.ensure_future(a.change(judge))
            await until(lambda: b.holds() == b"x")
        world.join_up()
        assert (await task).payload == b"x"
        assert judged == [None]
        assert await b.get() == b"x"

    simulate(scenario)


def test_a_change_that_others_followed_is_found_in_the_history() -> None:
    """Goal (REG-3): if others changed the key afterwards, the coordinator finds its operation id in the history and reports
    success."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        task = await _unanswered(world, a, b"mine,")
        await b.change(appended(b"theirs"))
        world.join_up()
        assert (await task).payload == b"mine,theirs"
        assert await c.get() == b"mine,theirs"

    simulate(scenario)


def test_after_sixteen_later_changes_the_outcome_is_unknown() -> None:
    """Goal (REG-3): the history keeps 16 ids. If the coordinator's id may have been dropped, it raises UnknownOutcome."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        task = await _unanswered(world, a, b"mine,")
        for _ in range(16):
            await b.change(appended(b"x"))
        world.join_up()
        error = await error_of(task)
        assert isinstance(error, UnknownOutcome)
        assert error.state_changed is None
        assert await a.get() == b"mine," + b"x" * 16

    simulate(scenario)


def test_two_late_repeats_in_a_row_do_not_make_a_retry_apply_its_change_again() -> None:
    """Goal (REG-3): the history ends with the same two ids as the one on which the change was made, but has dropped it."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        earlier = [b"%08d" % number for number in range(OP_IDS_KEPT)]
        for operation in earlier:
            await b.change(lambda _: Assign(b""), operation=operation)
        task = await _unanswered(world, a, b"mine,")
        for operation in [*earlier[:2], *[b""] * (OP_IDS_KEPT - 2)]:
            await b.change(appended(b"x"), operation=operation)
        world.join_up()
        assert type(await error_of(task)) is UnknownOutcome
        assert await a.get() == b"mine," + b"x" * OP_IDS_KEPT

    simulate(scenario)


def test_a_full_history_gets_a_digest() -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for _ in range(20):
            written = await a.put(b"v")
        assert written.value[0] == 17

    simulate(scenario)


async def _unanswered(world: SimPeers, a: Peer, payload: bytes) -> asyncio.Task[Current]:
    """Start a change through `a` that `b` and `c` accept, and lose their answers. On return `a` is cut off."""
    b, c = world.peers[1:]
    with world.when(lambda: world.network.cut.update({(b.id, a.id), (c.id, a.id)}), ACCEPT, sender=a):
        task = asyncio.ensure_future(a.change(appended(payload)))
        await until(lambda: (b.holds(), c.holds()) == (payload, payload))
    world.isolate(a)
    return task


def test_a_full_history_alone_does_not_make_the_outcome_unknown() -> None:
    """Goal (REG-3): the coordinator remembers the operation that preceded its own. So it can tell that its change did not
    happen although the history is full, and repeats it."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for number in range(20):
            await b.put(b"%d," % number)
        await until(lambda: world.holding(b"19,") == 3)
        with world.lost(ACCEPT, sender=a):
            task = asyncio.ensure_future(a.change(appended(b"mine")))
            await until(lambda: a.holds() == b"19,mine")
            world.isolate(a)
            await b.put(b"theirs,")
        world.join_up()
        assert (await task).payload == b"theirs,mine"

    simulate(scenario)


def test_racing_changes_of_a_key_with_a_full_history_all_succeed() -> None:
    """Goal (REG-3): if three coordinators race for a key with a full history, every change succeeds and is applied once."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        for _ in range(20):
            await peers[0].change(appended(b"x"))

        async def work(peer: Peer) -> None:
            for _ in range(5):
                await peer.change(appended(b"x"))

        await asyncio.gather(*(work(peer) for peer in peers))
        assert await peers[0].get() == b"x" * 35
        assert sum(peer.counts["conflicts"] for peer in peers) > 0

    simulate(scenario)


def test_a_change_that_only_its_coordinator_accepted_is_proposed_again() -> None:
    """Goal (REG-3): if only the coordinator itself accepted its change and another one followed, the change is proposed
    again on the new value."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(ACCEPT, sender=a):
            task = asyncio.ensure_future(a.change(appended(b"mine,")))
            await until(lambda: a.holds() == b"mine,")
            world.isolate(a)
            await b.change(appended(b"theirs,"))
        world.join_up()
        assert (await task).payload == b"theirs,mine,"
        assert await c.get() == b"theirs,mine,"

    simulate(scenario)


def test_without_answers_to_an_accept_the_outcome_is_unknown() -> None:
    """Goal (REG-3): if no owner answers after an accept was sent, the coordinator raises UnknownOutcome, as its own copy may
    be chosen later."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.when(lambda: world.isolate(a), ACCEPT, sender=a):
            error = await error_of(a.put(b"v"))
        assert isinstance(error, UnknownOutcome)
        world.join_up()
        assert await b.get() in (None, b"v")

    simulate(scenario)


def test_without_a_majority_for_the_prepare_nothing_changed() -> None:
    """Goal (REG-3): without a majority for the prepare, the coordinator raises Unavailable within 5 s and reports that
    nothing changed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(a)
        start_s = world.now
        error = await error_of(a.put(b"v"))
        assert world.now - start_s <= 5.0
        assert type(error) is Unavailable
        assert error.state_changed is False
        assert [peer.stored().ballot for peer in world.peers] == [NONE] * 3

    simulate(scenario)


def test_a_lost_accept_cannot_be_chosen_after_a_refusal() -> None:
    """Goal (REG-3): an outsider's accept reached only the first owner, which then falls silent. The two others agree on an
    older value, for which the change must be refused. Before the coordinator raises Conflict it sends an accept with a
    higher ballot, so that its first accept can never be chosen."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        first, second, third = world.owners(KEY)
        outsider = next(peer for peer in peers if peer not in (first, second, third))
        for _ in range(20):  # a full history: its ids do not show whether our accept was chosen
            await second.put(b"theirs")
        await until(lambda: len({owner.stored().ballot for owner in (first, second, third)}) == 1)
        await first.plant(None, world.ballot())
        world.network.doubted |= {(outsider.id, third.id)}  # so that it asks the first two
        with world.lost(ACCEPT, sender=outsider, to=second), world.lost(ACCEPT, sender=outsider, to=third):
            task = asyncio.ensure_future(outsider.change(create(b"mine")))
            await until(lambda: first.holds() == b"mine")
        world.isolate(first)
        with pytest.raises(Conflict):
            await task
        assert second.stored().ballot > first.stored().ballot
        world.join_up()
        assert await first.get() == b"theirs"

    simulate(scenario, peers=5)


def test_a_refusal_needs_no_further_accept_if_a_higher_ballot_is_chosen() -> None:
    """Goal (REG-3): if a majority agrees on a value with a higher ballot than the lost accept, the coordinator raises
    Conflict without a further accept."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        first, second, third = world.owners(KEY)
        outsider = next(peer for peer in peers if peer not in (first, second, third))
        with world.lost(ACCEPT, sender=outsider, to=second), world.lost(ACCEPT, sender=outsider, to=third):
            task = asyncio.ensure_future(outsider.change(create(b"mine")))
            await until(lambda: first.holds() == b"mine")
        world.isolate(first)
        await second.put(b"theirs")
        with world.lost(ACCEPT, sender=outsider) as accepts, pytest.raises(Conflict):
            await task
        assert accepts.hits == 0
        world.join_up()
        assert await first.get() == b"theirs"

    simulate(scenario, peers=5)


# --- full disks


async def put_head(peer: Peer, payload: bytes | None = b"v") -> Current:
    return await peer.replica.registers.change(HEAD, lambda _: Assign(payload), gate=1)


async def with_room_for_promises(world: SimPeers) -> None:
    """Create a bucket, and give every owner a durable bound that covers the next second's ballots."""
    await world.peers[0].put(gate_payload(OPEN, 1), gate_key_of(HEAD))
    await asyncio.sleep(0.1)


def fill(*peers: Peer) -> None:
    """Make the disks of these peers full."""
    for peer in peers:
        peer.disk.full = True


def test_if_all_owners_are_full_nothing_changed() -> None:
    """Goal (REG-3, ACC-5): if all owners are full, the coordinator soon raises Full and reports that nothing changed. That
    stays true when there is room again. To be certain it waits for the third owner's answer."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await with_room_for_promises(world)
        with world.late(0.05, ACCEPT, to=peers[2]):
            fill(*peers)
            begun_s = world.now
            for peer in peers:
                error = await error_of(put_head(peer, b"not to be"))
                assert type(error) is Full and error.state_changed is False, error
            assert world.now - begun_s < 1.0
        for peer in peers:
            peer.disk.full = False
        await asyncio.sleep(FULL_FOR_S)
        for peer in peers:
            assert (await peer.replica.registers.read(HEAD, gate=1)).payload is None

    simulate(scenario)


def test_if_one_owner_had_room_the_outcome_is_unknown() -> None:
    """Goal (REG-3): if two owners are full and the third accepted the value, the outcome is unknown, as the value may still
    be chosen. The next change is refused before an accept is sent, with a certain outcome."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_room_for_promises(world)
        fill(b, c)
        assert type(await error_of(put_head(a, b"first"))) is UnknownOutcome
        with world.lost(ACCEPT) as accepts:
            assert type(await error_of(put_head(a, b"second"))) is Full
        assert accepts.hits == 0
        b.disk.full = c.disk.full = False
        assert (await a.replica.registers.read(HEAD, gate=1)).payload == b"first"

    simulate(scenario)


def test_if_one_owner_is_silent_and_two_are_full_the_outcome_is_unknown() -> None:
    """Goal (REG-3): if two owners are full and the third accepted but did not answer, the outcome is unknown."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_room_for_promises(world)
        fill(a, b)
        with world.when(lambda: world.silence(c), ACCEPT, to=c):
            assert type(await error_of(put_head(a, b"mine"))) is UnknownOutcome
        assert c.holds(HEAD) == b"mine"

    simulate(scenario)


def test_a_refusal_by_all_owners_does_not_settle_an_earlier_accept() -> None:
    """Goal (REG-3): the first accept was not answered, and a second one was refused by all owners as full. The outcome is
    unknown, as the first may still be chosen."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_room_for_promises(world)
        world.network.doubted |= {(a.id, c.id)}
        with (
            world.lost(ACCEPT, to=a),
            world.lost(ACCEPT, to=b),
            world.when(lambda: world.silence(c), ACCEPT, to=c),
        ):
            task = asyncio.ensure_future(put_head(a, b"mine"))
            await until(lambda: c.holds(HEAD) == b"mine")
        fill(a, b, c)
        assert type(await error_of(task)) is UnknownOutcome

    simulate(scenario)


@pytest.mark.parametrize("overtaken", [False, True], ids=["older value", "newer value"])
@pytest.mark.parametrize("keep", [False, True], ids=["refuse", "keep"])
def test_with_a_full_disk_a_lost_accept_stays_in_doubt_unless_a_higher_ballot_won(
    keep: bool, overtaken: bool
) -> None:
    """Goal (REG-3): an accept reached only the first owner, which then falls silent. The two others agree on a value that
    the judge does not change, and one of them is full. The outcome is certain only if that value has a higher ballot than
    the accept. The value stays readable in both cases."""

    def judge(current: Current) -> Any:
        if current.payload is None:
            return Assign(b"mine")
        return Keep if keep else Conflict("it is there")

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        first, second, third = world.owners(HEAD)
        outsider = next(peer for peer in peers if peer not in (first, second, third))
        await with_room_for_promises(world)
        await put_head(second, b"theirs")
        await until(lambda: world.holding(b"theirs", HEAD) == 3)
        assert await first.ask(ACCEPT, HEAD, world.ballot(), wrap(None, b"", b"a delete"), None, 1) == (OK,)
        world.network.doubted |= {(outsider.id, third.id)}  # so that it asks the first two
        with world.lost(ACCEPT, sender=outsider, to=second), world.lost(ACCEPT, sender=outsider, to=third):
            task = asyncio.ensure_future(outsider.replica.registers.change(HEAD, judge, gate=1))
            await until(lambda: first.holds(HEAD) == b"mine")
        world.isolate(first)
        if overtaken:
            await put_head(second, b"theirs")
        third.disk.low = True
        (outcome,) = await asyncio.gather(task, return_exceptions=True)
        assert (await second.replica.registers.read(HEAD, gate=1)).payload == b"theirs"
        third.disk.low = False
        world.join_up()
        await asyncio.sleep(FULL_FOR_S)
        stands = await first.replica.registers.read(HEAD, gate=1)
        assert stands.payload == (b"theirs" if overtaken else b"mine")
        certain = Current if keep else Conflict
        assert type(outcome) is (certain if overtaken else UnknownOutcome)

    simulate(scenario, peers=5)


def test_full_disks_do_not_keep_a_majority_from_being_read() -> None:
    """Goal (REG-2, P2): two of three owners hold an acknowledged value, and all disks are full. Reads through any peer
    return the value, although the third owner cannot be repaired."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_room_for_promises(world)
        with world.lost(ACCEPT, to=c):
            await put_head(a, b"acknowledged")
            await until(lambda: world.holding(b"acknowledged", HEAD) == 2)
        fill(a, b, c)
        for peer in (a, b, c):
            assert (await peer.replica.registers.read(HEAD, gate=1)).payload == b"acknowledged"
        assert c.holds(HEAD) is None

    simulate(scenario)


def test_reads_and_refusals_succeed_without_a_repair_while_two_owners_are_full() -> None:
    """Goal (REG-2, P2): one of the two owners with an acknowledged value is full, and so is the third, which missed it.
    Reads and refusals succeed without a repair. If only one owner accepted a repair, the value would have two ballots and a
    majority for neither."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_room_for_promises(world)
        with world.lost(ACCEPT, to=b):
            await put_head(a, b"acknowledged")
            await until(lambda: world.holding(b"acknowledged", HEAD) == 2)
        b.disk.low = c.disk.low = True
        for peer in (a, b, c) * 3:
            registers = peer.replica.registers
            assert (await registers.read(HEAD, gate=1)).payload == b"acknowledged"
            refused = registers.change(HEAD, lambda _: Conflict("it is there"), gate=1)
            assert type(await error_of(refused)) is Conflict
            assert type(await error_of(registers.settle(HEAD, gate=1, above=NONE))) is Full
        assert b.holds(HEAD) is None

    simulate(scenario)


def test_a_put_stores_nothing_on_the_third_owner_if_two_are_full() -> None:
    """Goal (REG-3): if two of three owners are full, a put raises Full and stores nothing on the third. Otherwise one owner
    would hold a value that no majority has, and reads of the key would wait for room."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_room_for_promises(world)
        await put_head(a, b"small")
        await until(lambda: world.holding(b"small", HEAD) == 3)
        b.disk.low = c.disk.low = True
        for peer in (a, b, c):
            assert type(await error_of(put_head(peer, b"bigger"))) is Full
            assert (await peer.replica.registers.read(HEAD, gate=1)).payload == b"small"
        assert world.holding(b"small", HEAD) == 3

    simulate(scenario)


def test_nearly_full_disks_refuse_puts_and_copies_but_accept_deletions_and_gates() -> None:
    """Goal: while disks have room only for deletions, puts raise Full and leave no row, and copies between owners are
    refused. Deletions and gates are accepted. With room again puts succeed."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_room_for_promises(world)
        await put_head(a, b"big")
        for peer in (a, b, c):
            peer.disk.low = True
        await until(lambda: world.holding(b"big", HEAD) == 3)
        before = [(dict(peer.disk.tables["rows"]), dict(peer.disk.tables["side"])) for peer in (a, b, c)]
        for peer in (a, b, c):
            assert type(await error_of(put_head(peer, b"bigger"))) is Full
        assert before == [
            (dict(peer.disk.tables["rows"]), dict(peer.disk.tables["side"])) for peer in (a, b, c)
        ]
        told: list[Any] = []
        accepted = a.replica.acceptor.stored(HEAD)[0]
        newer = after(a.replica.acceptor.promised(HEAD))
        a.replica.acceptor.merge(HEAD, newer, accepted.value, b"copied", told.append)
        assert told == [(IS_FULL, False)]
        await put_head(b, None)
        await c.put(gate_payload(OPEN, 1), gate_key_of(HEAD))
        for peer in (a, b, c):
            assert (await peer.replica.registers.read(HEAD, gate=1)).payload is None
            peer.disk.low = False
        await asyncio.sleep(FULL_FOR_S)
        await put_head(b, b"bigger")

    simulate(scenario)


def test_after_a_full_disk_deletions_and_gates_succeed_sooner_than_puts() -> None:
    """Goal: after an owner refused a put as full, it still promises. Deletions and gates succeed as soon as the disk has
    room, while puts are refused for FULL_FOR_S."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await with_room_for_promises(world)
        await put_head(a, b"big")
        fill(a, b, c)
        assert type(await error_of(put_head(a, b"bigger"))) is Full
        for peer in (a, b, c):  # as if ballast files had been deleted
            peer.disk.full = False
        assert type(await error_of(put_head(b, b"bigger"))) is Full
        await put_head(b, None)
        await c.put(gate_payload(OPEN, 1), gate_key_of(HEAD))
        with pytest.raises(NotFound):
            await c.replica.registers.change(HEAD, lambda _: NotFound("it is not there"), gate=1)
        await asyncio.sleep(FULL_FOR_S)
        await put_head(b, b"bigger")

    simulate(scenario)


def test_a_change_succeeds_although_the_coordinator_s_own_copy_fails() -> None:
    """Goal (REG-3): if the coordinator's own copy raises an error, the change succeeds with the two other owners."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        def fail(message: object, reply: object) -> None:
            raise Unavailable("the local owner failed")

        a.replica._row_handlers[Accept] = fail
        assert (await a.put(b"v")).payload == b"v"
        assert b.holds() == c.holds() == b"v"

    simulate(scenario)


def test_if_the_queues_of_all_owners_are_full_nothing_changed() -> None:
    """Goal (REG-3): if the write queues of all owners are full, the coordinator raises Unavailable, and nothing has
    changed."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        def saturate() -> None:
            for peer in peers:
                peer.rows.traits.queue_hard = 0

        await peers[0].put(b"before")
        with world.when(saturate, PREPARE):
            error = await error_of(peers[0].put(b"v"))
        assert type(error) is Unavailable and "too many writes" in str(error)
        for peer in peers:
            peer.rows.traits.queue_hard = 100
        assert await peers[1].get() == b"before"
        await peers[0].put(b"after")
        assert await peers[2].get() == b"after"

    simulate(scenario)


def test_a_change_that_another_coordinator_repeated_is_applied_once() -> None:
    """Goal (REG-4): a client repeats a write through another coordinator and then writes another value. When the first
    coordinator continues, the old write is not applied again. The same holds for a deletion."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        for first, again in ((b"old", b"new"), (None, b"newer")):
            operation = bytes(7) + (b"\1" if first else b"\2")
            await b.change(lambda _, first=first: Assign(first), operation=operation)  # type: ignore[misc]
            await b.change(lambda _, again=again: Assign(again))  # type: ignore[misc]
            late = await a.change(lambda _, first=first: Assign(first), operation=operation)  # type: ignore[misc]
            assert late.payload == again and late.replaced is None
            assert await c.get() == again

    simulate(scenario)


def test_an_operation_that_the_history_dropped_is_not_applied_again() -> None:
    """Goal (REG-4): a repeated operation that the history has dropped raises UnknownOutcome and changes nothing. An
    operation that follows the newest one in the history is applied."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        changes, operation = a.replica.registers, b"complete"
        first = await judged(a)
        done = await changes.change(KEY, appended(b"x"), operation=operation, follows=first.newest)
        for number in range(17):
            await b.put(b"%d" % number)
        again = changes.change(KEY, appended(b"x"), operation=operation, follows=first.newest)
        assert type(await error_of(again)) is Forgotten and await c.get() == b"16"
        newer = (await judged(a)).newest
        await changes.change(KEY, appended(b"y"), operation=b"another!", follows=newer)
        assert done.payload == b"x" and await c.get() == b"16y"

    simulate(scenario)


async def _retry_meets(world: SimPeers, older: bytes, follows: bytes | None) -> asyncio.Task[Current]:
    """Leave the value `older` at the first owner alone. Start the operation b"repeated" through a peer that owns nothing.
    Its first attempt misses that owner and loses its accepts. Its second attempt finds `older`."""
    first, second, third = world.owners(KEY)
    outsider = next(peer for peer in world.peers if peer not in (first, second, third))
    assert await first.ask(ACCEPT, KEY, world.ballot(), older, None, NO_GATE) == (OK,)
    await asyncio.sleep(0.01)
    with world.lost(PREPARE, to=first), world.lost(ACCEPT, sender=outsider) as accepts:
        change = outsider.replica.registers.change(
            KEY, appended(b"x"), operation=b"repeated", follows=follows
        )
        task = asyncio.ensure_future(change)
        await until(lambda: accepts.hits == 3)
    world.isolate(third)
    return task


def test_a_retry_that_meets_an_older_accept_of_its_operation_does_not_apply_it_again() -> None:
    """Goal (REG-4): the first coordinator's accept reached one owner. The second coordinator sees it only when its own
    accept, under a higher ballot, is in doubt. The operation counts once."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        task = await _retry_meets(world, wrap(b"x", b"", b"repeated"), None)
        assert (await task).done
        assert await world.owners(KEY)[0].get() == b"x"

    simulate(scenario, peers=5)


def test_a_retry_that_meets_a_history_without_follows_changes_nothing() -> None:
    """Goal (REG-3, REG-4): as above, but other changes have pushed the operation out of that value's history. Forgotten
    means that this request changed nothing, so a higher ballot replaces the accept in doubt first."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        first, second, _ = world.owners(KEY)
        older = wrap(b"x", b"", b"repeated")
        for number in range(16):
            older = wrap(b"theirs", older, b"%8d" % number)
        task = await _retry_meets(world, older, b"")
        assert type(await error_of(task)) is Forgotten
        assert first.holds() == second.holds() == b"theirs"

    simulate(scenario, peers=5)


async def judged(peer: Peer) -> Current:
    """The register's state as a judge sees it."""
    told: list[Current] = []

    def judge(current: Current) -> type[Keep]:
        told.append(current)
        return Keep

    await peer.replica.registers.change(KEY, judge)
    return told[-1]


def test_a_change_sees_the_ballot_of_its_accept_which_is_above_the_requested_minimum() -> None:
    """Goal: the ballot that a judge sees is the one under which its value is accepted. It is above the requested minimum."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await b.put(b"before")
        told: list[Current] = []

        def judge(current: Current) -> Assign:
            told.append(current)
            return Assign(b"after")

        least = ballot_at(2**62, 9, 9)
        stands = await a.replica.registers.change(KEY, judge, above=least)
        assert told[-1].payload == b"before" and least < told[-1].under == stands.ballot
        assert told[-1].ballot < told[-1].under and len(told[-1].newest) == 8

    simulate(scenario)


def test_an_operation_sent_through_several_coordinators_is_applied_once() -> None:
    """Goal (REG-4): one operation that is sent through three peers at once is applied once."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        tasks = [
            asyncio.ensure_future(one.change(appended(b"x"), operation=b"the same")) for one in (a, b, c)
        ]
        assert {(await task).payload for task in tasks} == {b"x"}
        assert await a.get() == b"x"

    simulate(scenario)
