"""Changes and reads over three owners, on fixed schedules (REG-1 and REG-2 of register.py). To simulate a dead coordinator,
its value is stored on one owner directly. All three peers own `KEY`."""

import asyncio
from contextlib import nullcontext

import pytest

from atoll.errors import AtollError, Conflict, Unavailable
from peer.base.times import SECOND_US
from peer.replication.ballot import NONE
from peer.replication.messages import ACCEPT, BALLOT, CONFLICT, OK, PREPARE, READ
from peer.replication.registers import turns
from peer.replication.registers.coordinator import Keep
from peer.replication.registers.promises import AHEAD_US
from peer.replication.value import encode_side
from tests.support.replication.world import (
    KEY,
    SPACE,
    Peer,
    SimPeers,
    appended,
    create,
    error_of,
    rot,
    simulate,
)
from tests.support.waiting import until

# --- the plain case


def test_a_value_can_be_written_read_and_deleted_through_any_peer() -> None:
    """Goal: a value, with its inline bytes, can be read through any peer, and is gone after a deletion. All owners agree in
    the end."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        assert await a.get() is None
        await a.put(b"one", side=b"inline")
        found = await b.replica.registers.read(KEY, want_side=True)
        assert (found.payload, found.side) == (b"one", b"inline")
        assert await c.get() == b"one"
        await c.put(None)
        assert await a.get() is None
        await until(lambda: len({peer.stored() for peer in world.peers}) == 1)
        assert [len(peer.disk.tables["side"]) for peer in world.peers] == [0, 0, 0]

    simulate(scenario)


def test_a_read_takes_one_round_and_writes_nothing_if_the_owners_agree() -> None:
    """Goal: if the owners agree, a read takes one round and writes nothing."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"v")
        await until(lambda: world.holding(b"v") == 3)
        with world.lost(PREPARE, ACCEPT, READ):
            assert await b.get() == b"v"
        assert b.counts["identities"] == 0

    simulate(scenario)


# --- REG-1: a change starts from the accepted value of the highest ballot


def test_a_change_starts_from_the_value_with_the_highest_ballot() -> None:
    """Goal (REG-1): a change starts from the value with the highest ballot that a majority returns."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        low, high = world.ballot(-2 * SECOND_US), world.ballot(-SECOND_US)
        await a.plant(b"high,", high)
        await b.plant(b"low,", low)
        world.isolate(c)
        assert (await a.change(appended(b"mine"))).payload == b"high,mine"
        world.join_up()
        assert await c.get() == b"high,mine"

    simulate(scenario)


@pytest.mark.parametrize("seed_key", range(3))
def test_racing_increments_are_all_counted(seed_key: int) -> None:
    """Goal (REG-1): concurrent changes of one key through several coordinators are all applied."""
    key = SPACE.row_key(b"counter %d" % seed_key)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.late(0.003, ACCEPT, to=world.peers[seed_key]):
            await asyncio.gather(*(peer.change(appended(b"x"), key) for peer in (a, b, c) * 4))
        assert await a.get(key) == b"x" * 12

    simulate(scenario)


# --- REG-2: answers come from chosen values only


def test_a_value_on_one_owner_is_stored_by_a_majority_before_it_is_read() -> None:
    """Goal (REG-2): a read that finds a value on only one owner has a majority store it before it returns the value."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.plant(b"left behind", world.ballot())
        world.isolate(a)
        assert await b.get() is None
        world.join_up()
        world.isolate(c)
        assert await b.get() == b"left behind"
        world.join_up()
        a.crash()
        assert await c.get() == b"left behind"
        assert await b.get() == b"left behind"

    simulate(scenario)


def test_a_read_repairs_an_owner_that_lacks_the_value() -> None:
    """Goal (REG-2): if one of two owners that answer lacks the value, the read repairs it there."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        with world.lost(ACCEPT, to=c):
            await a.put(b"v", side=b"inline")
        world.isolate(a)
        assert c.stored().ballot == NONE
        assert await c.get() == b"v"
        assert c.counts["identities"] == 1
        assert c.stored() == b.stored()._replace(side_id=c.stored().side_id)
        assert c.disk.tables["side"][c.stored().side_id] == encode_side(KEY, b"inline")

    simulate(scenario)


def test_a_later_read_repairs_an_owner_that_refused_the_first_after_its_restart() -> None:
    """Goal (BOUND-2): the first read is right without a repair, because the other two owners agree."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await c.put(b"old")
        await until(lambda: world.holding(b"old") == 3)
        with world.lost(ACCEPT, to=c):
            await a.put(b"new")
        await c.restart()
        assert await c.get() == b"new"
        await asyncio.sleep(AHEAD_US / SECOND_US)
        assert (c.counts["identities"], c.holds()) == (1, b"old")
        assert await c.get() == b"new"
        await until(lambda: c.replica.registers.repairs.count == 1)
        assert c.holds() == b"new"

    simulate(scenario)


@pytest.mark.parametrize(
    ("age_s", "is_stored", "repairs"),
    [(2.0, True, 1), (0.0, True, 0), (2.0, False, 0)],
    ids=["a stale row", "a write in flight", "a repair that does not arrive"],
)
def test_only_completed_repairs_of_stale_rows_are_counted(
    age_s: float, is_stored: bool, repairs: int
) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await asyncio.sleep(5)
        second = a.replica.prefer(a.replica.owners_of_row(KEY).everyone)[1]
        stale = b if b.replica.me == second else c
        with world.lost(ACCEPT, to=stale):
            await a.put(b"v")
        await asyncio.sleep(age_s)
        with nullcontext() if is_stored else world.lost(ACCEPT, to=stale):
            assert await asyncio.gather(a.get(), a.get()) == [b"v", b"v"]
            await asyncio.sleep(5)
        assert a.counts["identities"] > 0
        assert a.replica.registers.repairs.count == repairs

    simulate(scenario)


def test_a_read_that_cannot_repair_returns_no_value() -> None:
    """Goal (REG-2): if the owners disagree and the repair fails, the read raises Unavailable and returns neither value."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.plant(b"left behind", world.ballot())
        world.isolate(c)
        with world.lost(ACCEPT):
            error = await error_of(a.get())
        assert isinstance(error, Unavailable)
        assert error.state_changed is False, "a repair changes no value"

    simulate(scenario)


def test_a_creation_is_refused_only_after_a_majority_holds_the_value() -> None:
    """Goal (REG-2): a creation is refused with Conflict only after a majority holds the existing value."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.plant(b"left behind", world.ballot())
        world.isolate(c)
        with pytest.raises(Conflict):
            await b.change(create(b"mine"))
        world.join_up()
        a.crash()
        assert await c.get() == b"left behind"

    simulate(scenario)


def test_a_creation_that_cannot_settle_the_existing_value_is_unavailable() -> None:
    """Goal (REG-2): if no majority can store the existing value, the creation raises Unavailable instead of Conflict."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.plant(b"left behind", world.ballot())
        world.isolate(c)
        with world.lost(ACCEPT):
            error = await error_of(a.change(create(b"mine")))
        assert isinstance(error, Unavailable)
        assert error.state_changed is False

    simulate(scenario)


def test_a_refusal_on_a_chosen_value_needs_no_second_round() -> None:
    """Goal: if a majority already agrees on the existing value, a refused creation writes nothing."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"v")
        await until(lambda: world.holding(b"v") == 3)
        with world.lost(ACCEPT) as accepts, pytest.raises(Conflict):
            await b.change(create(b"mine"))
        assert accepts.hits == 0

    simulate(scenario)


# --- damaged rows


def test_a_damaged_row_is_outvoted_and_replaced_by_the_next_change() -> None:
    """Goal (ACC-4): reads succeed although one owner's row is damaged, and the next change replaces that row."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"v")
        await until(lambda: world.holding(b"v") == 3)
        a.crash()
        rot(a.disk, "rows", KEY)
        a.open()
        await a.start()
        assert await a.get() == b"v"
        # a restarted owner counts as having promised all ballots of some seconds (BOUND-2)
        await asyncio.sleep(3)
        await a.put(b"w")
        await until(lambda: world.holding(b"w") == 3)
        world.isolate(b)
        assert await c.get() == b"w"

    simulate(scenario)


def test_lost_inline_bytes_of_an_unchosen_value_do_not_block_a_change() -> None:
    """Goal: one owner has the highest ballot, of a value that was never chosen, and has lost its inline bytes. It abstains,
    and the change goes on from the majority's value in time."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"chosen", side=b"bytes")
        await until(lambda: world.holding(b"chosen") == 3)
        await a.plant(b"left behind", world.ballot(), side=b"lost")
        a.disk.tables["side"].pop(a.stored().side_id)
        start_s = world.now
        stands = await a.change(lambda _: Keep)
        assert world.now - start_s < 5
        assert stands.payload == b"chosen"
        await b.put(b"next", side=b"bytes")
        await until(lambda: world.holding(b"next") == 3)

    simulate(scenario)


# --- slow and silent owners


@pytest.mark.parametrize("first", ["read", "change"])
def test_a_silent_owner_delays_only_the_first_request(first: str) -> None:
    """Goal: an owner that is frozen but alive by gossip delays the first request by less than 0.5 s, and later ones hardly
    at all."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await a.put(b"v")
        silent = next(p for p in world.peers if p.id == a.replica.prefer(o.id for o in world.owners(KEY))[1])
        silent.env.pause()
        kinds = ["read", "change"] if first == "read" else ["change", "read"]
        for kind, most_s in zip(kinds * 2, (0.5, 0.1, 0.1, 0.1), strict=True):
            start_s = world.now
            await (a.get() if kind == "read" else a.put(b"w"))
            assert world.now - start_s < most_s
        silent.env.resume()

    simulate(scenario)


def test_a_read_gets_the_value_from_another_owner_if_the_first_does_not_answer() -> None:
    """Goal: if the owner that was asked for the value does not answer, a read gets the value from another one."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        await peers[0].put(b"v")
        owners = world.owners(KEY)
        reader = next(peer for peer in peers if peer not in owners)
        await until(lambda: all(owner.holds() == b"v" for owner in owners))
        first = reader.replica.prefer(owner.id for owner in owners)[0]
        with world.lost(READ, to=next(owner for owner in owners if owner.id == first)):
            start_s = world.now
            assert await reader.get() == b"v"
            assert world.now - start_s < 0.5

    simulate(scenario, peers=5)


def test_any_peer_can_coordinate_a_key_but_only_its_owners_store_it() -> None:
    """Goal: any peer can coordinate a key, but only its owners store the row."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        owners = world.owners(KEY)
        for peer in peers:
            await peer.change(appended(b"x"))
        assert [await peer.get() for peer in peers] == [b"xxxxx"] * 5
        assert all((peer.stored().ballot != NONE) == (peer in owners) for peer in peers)

    simulate(scenario, peers=5)


# --- one change at a time, and a bound


def test_changes_of_a_key_through_one_coordinator_run_in_order_of_arrival() -> None:
    """Goal: concurrent changes of one key through one coordinator run one after the other, in the order in which they
    came."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        await asyncio.gather(*(a.change(appended(b"%d" % n)) for n in range(10)))
        assert await b.get() == b"0123456789"
        assert a.counts["conflicts"] == 0

    simulate(scenario)


def test_changes_beyond_the_queue_limit_of_a_key_get_slow_down(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (P8): if too many changes of one key wait, further ones get SlowDown at once. Other keys are not affected."""
    monkeypatch.setattr(turns, "MAX_WAITING", 4)

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        tasks = [asyncio.ensure_future(a.change(appended(b"x"))) for _ in range(7)]
        other = asyncio.ensure_future(a.put(b"v", SPACE.row_key(b"other")))
        results = await asyncio.gather(*tasks, return_exceptions=True)
        refused = [result for result in results if isinstance(result, AtollError)]
        assert [error.code for error in refused] == ["SlowDown"] * 2
        assert await b.get() == b"xxxxx"
        assert (await other).payload == b"v"

    simulate(scenario)


def test_time_in_the_queue_counts_towards_the_deadline_of_a_change() -> None:
    """Goal: time in the queue counts towards a change's 5 s."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.isolate(a)
        first = asyncio.ensure_future(a.put(b"1"))
        await asyncio.sleep(0.1)
        started_s = world.now
        results = await asyncio.gather(*(a.put(b"n") for _ in range(5)), return_exceptions=True)
        assert all(isinstance(result, Unavailable) for result in results)
        assert world.now - started_s <= 5.0
        assert isinstance(await error_of(first), Unavailable)
        world.join_up()
        await a.put(b"later")
        assert await b.get() == b"later"

    simulate(scenario)


def test_a_waiter_that_times_out_just_as_the_key_is_released_gets_slow_down() -> None:
    """Goal: the release takes it from the queue before it wakes up to leave the queue itself."""

    async def scenario(world: SimPeers, a: Peer) -> None:
        async def hold(seconds):
            async with a.replica.registers.turn(KEY):
                await a.env.sleep(seconds)

        holder = asyncio.ensure_future(hold(turns.MAX_WAIT_S - 0.1))
        await asyncio.sleep(0)
        # Both timers run at once, after a stall that is too short to count as a pause.
        world.loop.call_later(turns.MAX_WAIT_S - 0.2, a.env.pause)
        world.loop.call_later(turns.MAX_WAIT_S + 0.1, a.env.resume)
        assert (await error_of(hold(0))).code == "SlowDown"
        await holder
        assert not a.replica.registers._turns

    simulate(scenario, 1)


def test_a_cancelled_change_does_not_block_its_key() -> None:
    """Goal: a cancelled change, running or queued, does not block the key."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        running, queued, last = (asyncio.ensure_future(a.change(appended(b"%d" % n))) for n in range(3))
        await asyncio.sleep(0)
        queued.cancel()
        running.cancel()
        assert (await last).payload in (b"2", b"02")
        assert len(a.replica.registers._turns) == 0

    simulate(scenario)


# --- an owner seen from outside


def test_a_prepare_on_a_pending_commit_waits_for_it() -> None:
    """Goal (ACC-2): a change that meets a pending commit waits for it and builds on its value."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        a.rows.traits.commit_s = 0.2
        accept = asyncio.ensure_future(a.plant(b"first,", world.ballot()))
        await asyncio.sleep(0.01)
        assert not accept.done()
        world.isolate(c)
        assert (await a.change(appended(b"second"))).payload == b"first,second"

    simulate(scenario)


def test_duplicates_of_every_message_change_nothing() -> None:
    """Goal: if every message is delivered twice, each change is still applied once."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        world.network.weather.duplicate = 1.0
        await asyncio.gather(*(peer.change(appended(b"x")) for peer in (a, b, c) * 3))
        world.network.weather.duplicate = 0.0
        assert await a.get() == b"x" * 9

    simulate(scenario)


def test_late_accepts_of_a_dead_coordinator_do_not_undo_what_followed() -> None:
    """Goal: accepts that arrive after a newer value was chosen are refused."""

    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        old = world.ballot(-SECOND_US)
        await b.put(b"went on")
        value = b"\x01op-id-99late"
        for peer in world.peers:
            assert (await peer.ask(ACCEPT, KEY, old, value, None, -1))[0] == CONFLICT
            assert (await peer.ask(BALLOT, KEY, -1))[0] == OK
        assert await c.get() == b"went on"

    simulate(scenario)


@pytest.mark.parametrize("coordinator", [0, 1])
def test_the_ballot_of_an_owner_with_damaged_inline_bytes_still_confirms_a_read(coordinator: int) -> None:
    """Goal: one owner is cut off and another has damaged inline bytes. Its ballot still confirms the third owner's value, so
    a read succeeds without a repair."""

    async def scenario(world: SimPeers, *peers: Peer) -> None:
        a, b, c = peers
        await a.put(b"v", side=b"inline")
        await until(lambda: world.holding(b"v") == 3)
        world.isolate(c)
        rot(b.disk, "side", b.stored().side_id)  # type: ignore[arg-type]
        registers = peers[coordinator].replica.registers
        assert (await registers.read(KEY, want_side=True)).side == b"inline"
        assert registers.counts["identities"] == 0

    simulate(scenario)
