"""A fork in a member's history is found from what the voters have stored, and nothing else is taken for one."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from peer.errors import Unavailable
from peer.replication.agreement import lineages
from peer.replication.agreement.lineages import continued, forks, has_diverged
from peer.replication.messages import FAILED, LINEAGES, OK
from tests.support.replication.world import simulate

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
