"""A fork in a member's history is found from what the voters have stored, and nothing else is taken for one."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from atoll.errors import Unavailable
from peer.replication.agreement import lineages
from peer.replication.agreement.identity import REPORT_EVERY_S, Amnesia
from peer.replication.agreement.lineages import continued, forks, has_diverged, without
from peer.replication.messages import BOOTS, FAILED, LINEAGES, OK
from tests.support.replication.world import error_of, simulate

# Each step is a report, with whether the member has restarted before it, and its new commits.
steps = st.lists(st.tuples(st.booleans(), st.integers(0, 5)), max_size=8)


def reports(steps, branch=0, after=([(1, 0)], 0, 1)):
    starts, before, sequence = after
    made = [after]
    for restarts, commits in steps:
        if restarts:
            starts, before, sequence = [*starts, (len(starts) + 1, branch)], sequence, sequence + 1
        sequence += commits
        made.append((starts, before, sequence))
    return made


def heard(reports):
    known = ()
    for report in reports:
        known = continued(known, *report)
    return known


@given(steps, st.data())
def test_peers_that_missed_some_reports_see_no_fork(steps, data):
    made = reports(steps)
    some = st.sets(st.sampled_from(range(len(made)))).map(lambda at: heard(made[i] for i in sorted(at)))
    assert not forks(data.draw(some), data.draw(some))


@given(steps, steps, st.booleans(), steps)
def test_a_copy_is_a_fork_also_after_further_starts_of_both(common, original, restarts, copy):
    shared = reports(common)
    ours = heard(reports([(restarts, 1), *original], 1, shared[-1]))
    theirs = heard([*shared, *reports([(True, 0), *copy], 2, shared[-1])])
    assert has_diverged({"m": ours}, [{"m": ours}, {"m": theirs}, {"m": heard(shared)}, {}])
    assert not has_diverged({"m": heard(shared)}, [{"m": theirs}])


def withdrawn(reports):
    starts, _, sequence = reports[-1]
    return without(heard(reports), starts[-1], sequence)


@given(steps, steps, st.data())
def test_a_withdrawn_start_is_no_fork_on_either_side(common, original, data):
    shared = reports(common)
    some = [report for report in shared if data.draw(st.booleans())]
    misled = withdrawn([*some, reports([(True, 0)], 2, shared[-1])[-1]])
    informed = heard(reports(original, 1, shared[-1]))
    assert not forks(informed, misled) and not forks(misled, informed)


@given(steps, steps, st.booleans(), steps)
def test_a_withdrawal_leaves_the_earlier_starts_of_a_copy_a_fork(common, original, restarts, copy):
    shared = reports(common)
    ours = heard(reports([(restarts, 1), *original], 1, shared[-1]))
    assert forks(ours, withdrawn(reports([(True, 0), *copy, (True, 0)], 2, shared[-1])))


@given(steps)
def test_only_the_last_start_is_withdrawn_and_only_with_all_its_commits(steps):
    known = heard(reports(steps))
    boot, nonce, sequence = known[-1]
    for start, reached in ((boot, 7), sequence), ((boot - 1, nonce), sequence), ((boot, nonce), sequence - 1):
        assert without(known, start, reached) == known
    assert without((), (boot, nonce), sequence) == ()


async def gathered(peer):
    status, answers = await peer.ask(LINEAGES, True, tag=0)
    assert status == OK
    return answers


@pytest.mark.parametrize("original_restarts", [False, True])
def test_voters_show_a_fork_that_only_a_lost_peer_could_notice(original_restarts):
    async def scenario(world, a, b, c):
        c.crash()
        snapshot = b.disk.copy()
        if original_restarts:
            await b.restart()
        await a.put(b"only on a and b")
        await asyncio.sleep(120)
        ours = {member: lineage for member, (_, lineage) in lineages.stored(a.rows).items()}
        a.crash()
        b.crash()
        b.disk = snapshot
        b.open()
        c.open()
        await asyncio.gather(c.start(), b.start())
        await b.restart()
        await c.restart()
        assert has_diverged(ours, [c.replica.identity.known_lineages()])
        assert has_diverged(ours, await gathered(c))
        b.crash()
        assert (await c.ask(LINEAGES, True, tag=0))[0] == FAILED
        c.crash()
        c.open()  # not confirmed
        assert isinstance(await c.ask(LINEAGES, False, tag=0), Unavailable)

    simulate(scenario)


# --- ID-9: a start that never voted


def stored(peer):
    return {member: lineage for member, (_, lineage) in lineages.stored(peer.rows).items()}


async def roll_back(world, a, b, c, original_restarts=False):
    """Open a on a snapshot. Only b knows what it lacks. Return what b's disk remembers, as an evicted one would."""
    world.isolate(c)
    snapshot = a.disk.copy()
    if original_restarts:
        await a.restart()
    for number in range(5):
        await a.put(b"%d" % number)
    await asyncio.sleep(120)
    a.crash()
    b.crash()  # so that it tells c nothing before the copy starts
    b.open()
    a.disk = snapshot
    a.open()
    world.join_up()
    return stored(b)


@pytest.mark.parametrize("original_restarts", [False, True])
def test_a_copy_that_was_rejected_at_once_keeps_no_disk_from_rejoining(original_restarts):
    async def scenario(world, a, b, c):
        ours = await roll_back(world, a, b, c, original_restarts)
        assert isinstance(await error_of(a.start()), Amnesia)
        assert a.replica.identity.start in c.replica.identity.seen.starts[a.id]  # c has believed it
        await asyncio.sleep(0.1)  # virtual time, for its commit
        assert not has_diverged(ours, [stored(c)])
        await b.start()
        await c.restart()
        assert not has_diverged(ours, await gathered(c))
        assert not has_diverged(stored(c), await gathered(b))

    simulate(scenario)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_copy_that_voted_because_its_rejection_was_lost_stays_a_fork(restarts):
    async def scenario(world, a, b, c):
        ours = await roll_back(world, a, b, c)
        world.silence(b)
        await a.start()
        assert a.id in b.replica.identity.old_copies
        await a.put(b"only on the copy and c")
        world.join_up()
        if restarts:
            assert isinstance(await error_of(a.restart()), Amnesia)
        await asyncio.sleep(2 * REPORT_EVERY_S)
        assert a.replica.identity.amnesiac
        assert has_diverged(ours, [c.replica.identity.known_lineages()])

    simulate(scenario)


def test_a_copy_that_cannot_mark_its_directory_withdraws_nothing():
    """Its next start may vote."""

    async def scenario(world, a, b, c):
        ours = await roll_back(world, a, b, c)
        with world.when(lambda: setattr(a.disk, "full", True), BOOTS, sender=a):
            assert isinstance(await error_of(a.start()), Amnesia)
        assert has_diverged(ours, [c.replica.identity.known_lineages()])

    simulate(scenario)


def test_a_start_that_was_withdrawn_is_not_confirmed_by_answers_that_were_under_way():
    async def scenario(world, a, b, c):
        await roll_back(world, a, b, c)
        with world.lost(BOOTS, sender=a, to=b):
            starting = asyncio.ensure_future(a.start())
            await asyncio.sleep(0.1)
        await a.replica.identity.report_to([b.id])
        assert isinstance(await error_of(starting), Amnesia)

    simulate(scenario)
