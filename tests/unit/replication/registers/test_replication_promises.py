"""Promises: one durable bound H covers all of them, so that memory may drop their entries."""

import asyncio

import pytest

from peer.replication.ballot import ceiling, counter_of
from peer.replication.messages import CONFLICT, IS_FULL, OK
from peer.replication.registers import promises as module
from peer.replication.registers.promises import AHEAD_US, Promises
from peer.replication.value import encode_side
from tests.support.replication.owner import Owner
from tests.support.replication.world import KEY, SPACE, ballot_at

HOUR_US = 3_600_000_000


def durable_bound(owner: Owner) -> int:
    return int.from_bytes(owner.disk.kept(b"bound") or b"", "big")


def test_the_bound_is_durable_before_the_promise() -> None:
    """Goal (BOUND-1): when a promise is given, the bound H on disk covers its ballot."""
    owner = Owner()

    async def scenario() -> None:
        for counter in (10, 20, AHEAD_US * 3, AHEAD_US * 3 + 1, HOUR_US):
            promise = owner.prepare(ballot_at(counter))
            assert promise.done() == (durable_bound(owner) >= counter)
            assert (await promise)[0] == OK
            assert durable_bound(owner) >= counter

    owner.run(scenario())


def test_a_promise_that_waits_for_the_bound_is_lost_in_a_crash() -> None:
    """Goal (BOUND-1): if the owner crashes before H is durable, the promise was never given and does not bind it."""
    owner = Owner()

    async def scenario() -> None:
        promise = owner.prepare(ballot_at(1000))
        owner.crash()
        await asyncio.sleep(1)
        assert not promise.done()
        assert durable_bound(owner) == 0
        assert (await owner.prepare(ballot_at(5)))[0] == OK

    owner.run(scenario())


def test_after_a_restart_ballots_up_to_the_bound_are_refused() -> None:
    """Goal (BOUND-2): after a restart ballots at or below H are refused for every key."""
    owner = Owner()

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(1000)))[0] == OK
        owner.crash()
        bound = durable_bound(owner)
        assert bound >= 1000
        for key in (KEY, SPACE.row_key(b"another")):
            assert await owner.prepare(ballot_at(bound), key) == (CONFLICT, ceiling(bound))
            assert await owner.accept(ballot_at(999), b"late", key) == (CONFLICT, ceiling(bound))
            assert (await owner.prepare(ballot_at(bound + 1), key))[0] == OK

    owner.run(scenario())


def test_ballots_up_to_a_dropped_promise_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (BOUND-3): if a key's entry is dropped from memory, ballots up to its promise are still refused."""
    monkeypatch.setattr(module, "ENTRIES_KEPT", 8)
    owner = Owner()

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(1000)))[0] == OK
        for number in range(10):
            assert (await owner.prepare(ballot_at(2000 + number), SPACE.row_key(b"%d" % number)))[0] == OK
        promises = owner.acceptor.promises
        assert promises.get(KEY) is None
        assert len(promises._entries) == 8
        assert promises.floor >= ballot_at(1000)
        assert (await owner.accept(ballot_at(999), b"late"))[0] == CONFLICT
        assert (await owner.prepare(ballot_at(1000)))[0] == CONFLICT
        unheard = SPACE.row_key(b"never asked before")
        assert await owner.prepare(ballot_at(1), unheard) == (CONFLICT, promises.floor)

    owner.run(scenario())


def test_lower_ballots_are_refused_if_the_entry_of_a_pending_accept_is_dropped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Goal (BOUND-3, ACC-1): if the entry of a pending accept is dropped from memory, lower ballots are still refused, and
    its inline bytes are still replaced with the row."""
    monkeypatch.setattr(module, "ENTRIES_KEPT", 2)
    owner = Owner()

    async def scenario() -> None:
        first = owner.accept(ballot_at(50), b"first", side=b"s1")
        others = [owner.accept(ballot_at(60 + n), b"x", SPACE.row_key(b"%d" % n)) for n in range(4)]
        assert owner.acceptor.promises.get(KEY) is None
        lower = owner.accept(ballot_at(49), b"lower")
        again = owner.accept(ballot_at(70), b"second", side=b"s2")
        assert [reply[0] for reply in await asyncio.gather(first, *others)] == [OK] * 5
        assert (await lower)[0] == CONFLICT
        assert (await again)[0] == OK
        assert owner.stored().ballot == ballot_at(70)
        assert list(owner.disk.tables["side"].values()) == [encode_side(KEY, b"s2")], (
            "an orphan is left beside the row"
        )

    owner.run(scenario())


def test_the_bound_runs_ahead_so_that_promises_rarely_wait() -> None:
    """Goal: of a steady stream of prepares only the first waits for the bound. It is then extended in the background about
    once a second."""
    owner = Owner()
    waited = 0

    async def scenario() -> None:
        nonlocal waited
        for step in range(1000):
            promise = owner.prepare(ballot_at(HOUR_US + step * 10_000))  # ten seconds of ballots
            waited += not promise.done()
            assert (await promise)[0] == OK
            await asyncio.sleep(0.01)

    owner.run(scenario())
    assert waited == 1
    assert 8 <= owner.acceptor.promises.extensions <= 12


def test_an_accept_above_the_bound_raises_it_in_its_own_commit() -> None:
    """Goal (BOUND-4): an accept above the bound extends the bound in the same commit."""
    owner = Owner()

    async def scenario() -> None:
        for counter in (1000, HOUR_US, HOUR_US + 5):
            before = owner.rows.commits
            assert await owner.accept(ballot_at(counter), b"v") == (OK,)
            assert owner.rows.commits == before + 1
            assert durable_bound(owner) >= counter
        assert owner.acceptor.promises.extensions == 2
        bound = durable_bound(owner)
        owner.disk.full = True
        assert await owner.accept(ballot_at(bound + 1), b"v") == (IS_FULL, False)
        owner.disk.full = False
        assert (await owner.prepare(ballot_at(bound + 2)))[0] == OK
        assert durable_bound(owner) >= bound + 2

    owner.run(scenario())


def test_a_full_disk_refuses_promises_beyond_the_bound_and_recovers() -> None:
    """Goal: on a full disk promises above the bound are refused, and those below it are given. With room the bound is
    extended again."""
    owner = Owner()

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(1000)))[0] == OK
        bound = durable_bound(owner)
        owner.disk.full = True
        waiting = [owner.prepare(ballot_at(bound + n)) for n in (1, 2, AHEAD_US * 5)]
        assert await asyncio.gather(*waiting) == [(IS_FULL,)] * 3
        assert durable_bound(owner) == bound
        assert (await owner.prepare(ballot_at(bound)))[0] == OK
        owner.disk.full = False
        assert (await owner.prepare(ballot_at(bound + 1)))[0] == OK

    owner.run(scenario())


def test_each_promise_waits_for_a_bound_that_covers_its_own_ballot() -> None:
    """Goal (BOUND-1): a promise waits for an extension that covers its own ballot, not just for the one in progress."""
    owner = Owner()

    async def scenario() -> None:
        low = owner.prepare(ballot_at(10))
        high = owner.prepare(ballot_at(AHEAD_US * 10), SPACE.row_key(b"high"))
        assert (await low)[0] == (await high)[0] == OK
        assert durable_bound(owner) >= AHEAD_US * 10

    owner.run(scenario())


def test_the_highest_counter_is_promised_once_and_does_not_overflow_the_bound() -> None:
    """Goal: the highest possible counter can be promised once, and does not overflow the bound."""
    owner = Owner()
    last = 2**64 - 1

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(last)))[0] == OK
        assert durable_bound(owner) == last
        assert counter_of(Promises(owner.rows).floor) == last
        assert (await owner.prepare(ballot_at(last)))[0] == CONFLICT

    owner.run(scenario())
