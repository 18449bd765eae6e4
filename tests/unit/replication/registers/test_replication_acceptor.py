"""One owner of registers: what it promises, accepts, returns and keeps (ACC-1 to ACC-6 of acceptor.py)."""

import asyncio
from dataclasses import dataclass, field
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from peer.replication.ballot import NONE, after
from peer.replication.messages import ABSTAIN, BUSY, CONFLICT, IS_FULL, OK
from peer.replication.registers.acceptor import FULL_FOR_S
from peer.replication.value import encode_side, payload_of
from tests.support.effort import examples
from tests.support.replication.owner import Owner
from tests.support.replication.world import KEY, SPACE, ballot_at

OTHER = SPACE.row_key(b"other")
HIGH = 10_000_000
"""A counter above the bound that is on disk after a crash."""


def payload_in(reply: Any) -> bytes | None:
    return payload_of(reply[2])


def settle(owner: Owner) -> Any:
    """A future that is done when all writes queued so far are committed."""
    future = owner.loop.create_future()
    owner.rows.commit([], future.set_result)
    return future


# --- ACC-1: promises are kept, ballots never fall


def test_accepts_below_the_promise_are_refused() -> None:
    """Goal (ACC-1): an accept below the promised ballot gets CONFLICT with that ballot. One at or above it is stored."""
    owner = Owner()

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(20)))[0] == OK
        assert await owner.accept(ballot_at(19), b"late") == (CONFLICT, ballot_at(20))
        assert owner.stored().ballot == NONE
        assert await owner.accept(ballot_at(20), b"promised") == (OK,)
        assert await owner.accept(ballot_at(30), b"above") == (OK,)
        assert await owner.accept(ballot_at(25), b"between") == (CONFLICT, ballot_at(30))
        assert owner.stored().ballot == ballot_at(30)

    owner.run(scenario())


def test_a_prepare_needs_a_greater_ballot_than_all_before() -> None:
    """Goal (ACC-1): a prepare at or below the promised or accepted ballot gets CONFLICT."""
    owner = Owner()

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(20)))[0] == OK
        assert await owner.prepare(ballot_at(20)) == (CONFLICT, ballot_at(20))
        assert await owner.accept(ballot_at(40), b"unprepared") == (OK,)
        assert await owner.prepare(ballot_at(40)) == (CONFLICT, ballot_at(40))
        assert await owner.prepare(ballot_at(41)) == (
            OK,
            ballot_at(40),
            owner.stored().value,
            None,
            False,
            b"",
        )

    owner.run(scenario())


def test_a_lower_accept_is_refused_while_a_higher_one_is_pending() -> None:
    """Goal (ACC-1): an accept whose commit is still queued already refuses lower ballots."""
    owner = Owner()

    async def scenario() -> None:
        high = owner.accept(ballot_at(30), b"high")
        low = owner.accept(ballot_at(20), b"low")
        assert low.done()
        assert await low == (CONFLICT, ballot_at(30))
        assert await high == (OK,)
        assert owner.stored().ballot == ballot_at(30)

    owner.run(scenario())


def test_a_repeated_accept_answers_as_the_first_and_writes_once() -> None:
    """Goal: a repeated accept waits for the first one's commit, or gets OK at once if that is durable. It writes nothing."""
    owner = Owner()

    async def scenario() -> None:
        first = owner.accept(ballot_at(20), b"v", side=b"bytes")
        again = owner.accept(ballot_at(20), b"v", side=b"bytes")
        assert not again.done()
        assert [await first, await again] == [(OK,), (OK,)]
        commits = owner.rows.commits
        later = owner.accept(ballot_at(20), b"v", side=b"bytes")
        assert later.done()
        assert later.result() == (OK,)
        await asyncio.sleep(1)
        assert owner.rows.commits == commits
        assert list(owner.disk.tables["side"].values()) == [encode_side(KEY, b"bytes")]

    owner.run(scenario())


def test_an_accept_that_a_full_disk_refused_is_refused_when_repeated() -> None:
    """Goal (ACC-5): an accept that a full disk refused is also refused when it is repeated later, with room and after a
    restart. The coordinator may have reported that nothing changed."""
    owner = Owner()

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(19)))[0] == OK
        owner.disk.full = True
        first = owner.accept(ballot_at(20), b"v")
        again = owner.accept(ballot_at(20), b"v")
        assert await first == (IS_FULL, True)
        owner.disk.full = False
        assert (await again)[0] == CONFLICT
        owner.disk.full = True
        forgotten = owner.accept(ballot_at(30), b"v")
        owner.acceptor.promises.forget(KEY, ballot_at(30))
        assert await forgotten == (IS_FULL, True)
        owner.disk.full = False
        assert (await owner.accept(ballot_at(30), b"v"))[0] == CONFLICT
        owner.crash()
        assert (await owner.accept(ballot_at(30), b"v"))[0] == CONFLICT
        assert owner.stored().ballot == NONE

    owner.run(scenario())


# --- ACC-2: only what is durable shows


def test_prepares_and_reads_wait_for_a_pending_commit() -> None:
    """Goal (ACC-2): prepares and reads wait for a pending commit, then return the new value."""
    owner = Owner()

    async def scenario() -> None:
        # the bound covers the ballots below, so no request waits for its extension
        assert (await owner.prepare(ballot_at(5)))[0] == OK
        accept = owner.accept(ballot_at(20), b"new")
        asked = [owner.prepare(ballot_at(30)), owner.read(), owner.ballot()]
        assert not any(reply.done() for reply in asked)
        assert await accept == (OK,)
        prepared, read, ballot = await asyncio.gather(*asked)
        assert (prepared[:2], payload_in(prepared)) == ((OK, ballot_at(20)), b"new")
        assert (read[:2], payload_in(read)) == ((OK, ballot_at(20)), b"new")
        assert ballot == (OK, ballot_at(20))

    owner.run(scenario())


def test_a_value_that_failed_to_commit_is_never_returned() -> None:
    """Goal (ACC-2): if a commit fails on a full disk, waiting reads get the previous value, which the disk still holds."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(10), b"old", side=b"old bytes") == (OK,)
        owner.disk.full = True
        accept = owner.accept(ballot_at(20), b"new", side=b"new bytes")
        read, ballot = owner.read(side=True), owner.ballot()
        assert await accept == (IS_FULL, True)
        assert (await read)[1] == ballot_at(10)
        assert (payload_in(await read), (await read)[3]) == (b"old", b"old bytes")
        assert await ballot == (OK, ballot_at(10))

    owner.run(scenario())


def test_an_accept_that_failed_on_a_full_disk_still_counts_as_a_promise() -> None:
    """Goal: an accept that failed on a full disk still counts as a promise in memory, and the answer says that the durable
    bound H does not cover it. With room a higher ballot is accepted."""
    owner = Owner()

    async def scenario() -> None:
        owner.disk.full = True
        assert await owner.accept(ballot_at(20), b"v") == (IS_FULL, False)
        assert await owner.accept(ballot_at(19), b"lower") == (CONFLICT, after(ballot_at(20)))
        owner.disk.full = False
        assert await owner.accept(ballot_at(21), b"v") == (OK,)

    owner.run(scenario())


def test_promises_report_a_full_disk_for_a_while_after_a_failed_commit() -> None:
    """Goal: for FULL_FOR_S after a commit failed on a full disk, promises are given but say that the disk is full."""
    owner = Owner()

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(19)))[4] is False
        owner.disk.full = True
        assert (await owner.accept(ballot_at(20), b"v"))[0] == IS_FULL
        assert (await owner.prepare(ballot_at(21)))[0::4] == (OK, True)
        await asyncio.sleep(FULL_FOR_S)
        assert (await owner.prepare(ballot_at(22)))[0::4] == (OK, False)

    owner.run(scenario())


def test_accepts_that_follow_each_other_all_get_answers() -> None:
    """Goal (ACC-2): if accepts follow each other before the first is durable, each gets its answer, and reads return the
    last value."""
    owner = Owner()

    async def scenario() -> None:
        first = owner.accept(ballot_at(20), b"1", side=b"s1")
        waiting = owner.read(side=True)
        second = owner.accept(ballot_at(21), b"2", side=b"s2")
        third = owner.accept(ballot_at(22), b"3", side=b"s3")
        assert [await accept for accept in (first, second, third)] == [(OK,)] * 3
        assert ((await waiting)[1], (await waiting)[3]) == (ballot_at(22), b"s3")
        assert list(owner.disk.tables["side"].values()) == [encode_side(KEY, b"s3")]
        assert owner.acceptor.idle

    owner.run(scenario())


def test_a_crash_loses_the_pending_value() -> None:
    """Goal (ACC-2): a value whose commit was pending at a crash is lost, and no request was answered with it."""
    owner = Owner()

    async def scenario() -> None:
        accept, read = owner.accept(ballot_at(20), b"v"), owner.read()
        owner.crash()
        assert await owner.read() == (OK, NONE, b"", None)
        await asyncio.sleep(1)
        assert not accept.done()
        assert not read.done()

    owner.run(scenario())


# --- side rows


def test_inline_bytes_are_deleted_with_the_row_that_names_them() -> None:
    """Goal: inline bytes are deleted with the row that names them, and not before, also across restarts."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(10), b"a", side=b"one") == (OK,)
        assert await owner.accept(ballot_at(10), b"b", OTHER, side=b"two") == (OK,)
        owner.crash()
        assert await owner.accept(ballot_at(HIGH), b"a", side=b"three") == (OK,)
        assert (await owner.read(side=True))[3] == b"three"
        assert (await owner.read(OTHER, side=True))[3] == b"two"
        assert await owner.accept(ballot_at(HIGH + 1), None) == (OK,)
        assert list(owner.disk.tables["side"].values()) == [encode_side(OTHER, b"two")]

    owner.run(scenario())


def test_an_owner_abstains_if_asked_for_missing_inline_bytes() -> None:
    """Goal (ACC-4): if a head's inline bytes are missing, requests for them get ABSTAIN and no empty content."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(10), b"a", side=b"one") == (OK,)
        owner.disk.tables["side"].clear()
        assert (await owner.read(side=True))[0] == ABSTAIN
        assert (await owner.prepare(ballot_at(20), side=True))[0] == ABSTAIN
        assert (await owner.read())[:2] == (OK, ballot_at(10))

    owner.run(scenario())


# --- ACC-4: damaged rows


def test_a_damaged_row_abstains_until_an_accept_replaces_it() -> None:
    """Goal (ACC-4): prepares and reads of a row with a wrong checksum get ABSTAIN, until an accept replaces it."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(10), b"v") == (OK,)
        owner.crash()
        owner.rot()
        for reply in (owner.prepare(ballot_at(HIGH)), owner.read(), owner.ballot()):
            assert (await reply)[0] == ABSTAIN
        assert await owner.accept(ballot_at(HIGH), b"anew") == (OK,)
        assert payload_in(await owner.read()) == b"anew"
        assert payload_in(await owner.prepare(ballot_at(HIGH + 1))) == b"anew"

    owner.run(scenario())


def test_an_accept_counts_as_a_promise_even_if_its_row_is_damaged() -> None:
    """Goal (ACC-1, ACC-4): an accept also counts as a promise after a restart, even if its row is damaged by then. The
    chosen value was accepted here at 500 without a prepare, so only the row held that number. A delayed accept at 400 must
    not replace it."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(500), b"chosen") == (OK,)
        owner.crash()
        owner.rot()
        assert (await owner.accept(ballot_at(400), b"late"))[0] == CONFLICT

    owner.run(scenario())


def test_a_damaged_row_goes_on_abstaining_if_a_full_disk_refuses_its_replacement() -> None:
    """Goal (ACC-4): if the accept that would replace a damaged row fails on a full disk, the row goes on abstaining."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(10), b"v") == (OK,)
        owner.crash()
        owner.rot()
        owner.disk.full = True
        assert (await owner.accept(ballot_at(HIGH), b"anew"))[0] == IS_FULL
        for reply in (owner.read(), owner.ballot()):
            assert (await reply)[0] == ABSTAIN
        owner.disk.full = False
        assert (await owner.prepare(ballot_at(HIGH + 1)))[0] == ABSTAIN
        assert (await owner.accept(ballot_at(HIGH), b"anew"))[0] == CONFLICT
        assert await owner.accept(ballot_at(HIGH + 1), b"anew") == (OK,)
        assert payload_in(await owner.read()) == b"anew"

    owner.run(scenario())


# --- all of it at once


@dataclass
class Model:
    """What one acceptor's answers must agree with, built from its earlier answers."""

    promised: bytes = NONE
    durable: tuple[bytes, bytes | None] = (NONE, None)
    possible: set[tuple[bytes, bytes | None]] = field(default_factory=set)

    def prepared(self, ballot: bytes, reply: Any) -> None:
        """Check the reply to a prepare against everything that the acceptor has promised and acknowledged."""
        if reply[0] == OK:
            assert ballot > self.promised, "promised a ballot at or below an older promise"
            assert reply[1] >= self.durable[0], "showed less than it had acknowledged"
            shown = (reply[1], payload_in(reply))
            assert shown == self.durable or shown in self.possible, "showed what nobody wrote"
            self.promised = ballot
            self.durable = shown
        else:
            assert reply[0] in (CONFLICT, IS_FULL)

    def accepted(self, ballot: bytes, payload: bytes, reply: Any) -> None:
        """Check the reply to an accept against the promise."""
        if reply[0] == OK:
            assert ballot >= self.promised, "accepted below its promise"
            self.promised = max(self.promised, ballot)
            self.durable = (ballot, payload)
        else:
            assert reply[0] in (CONFLICT, IS_FULL)


STEPS = st.lists(
    st.tuples(
        st.sampled_from(
            ["prepare", "prepare", "accept", "accept", "accept", "crash", "full", "room", "rest"]
        ),
        st.integers(0, 12),
    ),
    max_size=40,
)


@given(STEPS)
@settings(deadline=None, max_examples=examples(150))
def test_no_schedule_breaks_a_promise(steps: list[tuple[str, int]]) -> None:
    """Goal (ACC-1 to ACC-3): no sequence of prepares, accepts, crashes and full disks makes the acceptor contradict its
    answers. Ballots are near the highest counter so far, including the bound H, so that all comparisons occur."""
    owner, model = Owner(), Model()

    async def scenario() -> None:
        base = 1000
        for number, (step, offset) in enumerate(steps):
            ballot = ballot_at(base + offset)
            payload = b"%d" % number
            if step == "prepare":
                model.prepared(ballot, await owner.prepare(ballot))
            elif step == "accept":
                model.possible.add((ballot, payload))
                accept = owner.accept(ballot, payload)
                if offset % 3:
                    model.accepted(ballot, payload, await accept)
                elif accept.done():
                    model.accepted(ballot, payload, accept.result())
                else:  # its answer is not awaited: it may or may not be stored
                    pass
            elif step == "crash":
                owner.crash()
                base = int.from_bytes(owner.disk.kept(b"bound") or b"", "big") or base
            elif step in ("full", "room"):
                owner.disk.full = step == "full"
            else:
                await settle(owner)

    owner.run(scenario())


# --- ACC-6: too many writes queued


def test_an_accept_that_a_full_queue_refused_is_refused_when_repeated() -> None:
    """Goal (ACC-5, ACC-6): an accept refused because the queue is full changes nothing, and is also refused when the network
    repeats it."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(10), b"before") == (OK,)
        assert (await owner.prepare(ballot_at(20)))[0] == OK
        owner.rows.traits.queue_hard = 0
        assert await owner.accept(ballot_at(20), b"refused") == (BUSY, True)
        owner.rows.traits.queue_hard = 100
        assert owner.acceptor.idle
        assert payload_in(await owner.read()) == b"before"
        assert (await owner.accept(ballot_at(20), b"refused"))[0] == CONFLICT
        assert await owner.accept(ballot_at(30), b"later") == (OK,)
        assert payload_in(await owner.read()) == b"later"

    owner.run(scenario())


def test_a_refused_accept_for_a_damaged_row_is_refused_when_repeated() -> None:
    """Goal (ACC-4, ACC-5): an accept that would have replaced a damaged row is refused because the queue is full. It is
    also refused when the network repeats it."""
    owner = Owner()

    async def scenario() -> None:
        assert await owner.accept(ballot_at(10), b"before") == (OK,)
        owner.crash()
        owner.rot()
        owner.rows.traits.queue_hard = 0
        assert (await owner.accept(ballot_at(HIGH), b"refused"))[0] == BUSY
        owner.rows.traits.queue_hard = 100
        assert (await owner.accept(ballot_at(HIGH), b"refused"))[0] == CONFLICT
        assert (await owner.read())[0] == ABSTAIN

    owner.run(scenario())


def test_prepares_are_refused_while_many_writes_are_queued() -> None:
    """Goal (ACC-6): above the queue's soft bound prepares get BUSY, while reads and accepts are served."""
    owner = Owner()

    async def scenario() -> None:
        assert (await owner.prepare(ballot_at(10)))[0] == OK
        owner.rows.traits.queue_soft = 0
        accept = owner.accept(ballot_at(10), b"v")
        assert owner.rows.congested
        assert await owner.prepare(ballot_at(20), OTHER) == (BUSY,)
        assert (await owner.read(OTHER))[0] == OK
        assert await accept == (OK,)
        assert (await owner.prepare(ballot_at(20), OTHER))[0] == OK

    owner.run(scenario())


def test_a_failed_extension_of_the_bound_is_tried_again() -> None:
    """Goal (BOUND-1, BOUND-4): if the commit that extends the bound is refused, the next promise tries again to extend
    it."""
    owner = Owner()

    async def scenario() -> None:
        owner.rows.traits.queue_hard = 0
        assert await owner.prepare(ballot_at(HIGH)) == (BUSY,)
        owner.rows.traits.queue_hard = 100
        assert (await owner.prepare(ballot_at(HIGH)))[0] == OK
        owner.crash()
        assert (await owner.prepare(ballot_at(HIGH)))[0] == CONFLICT

    owner.run(scenario())
