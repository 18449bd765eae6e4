"""A status request makes a backup's leader look at its target. The leader runs on virtual time."""

import math
from unittest.mock import Mock

import pytest

from peer.services.backup.leader.driver import Leader
from peer.services.backup.leader.failures import FailureTracker
from tests.support.replication.world import Peer, SimPeers, simulate


@pytest.mark.parametrize(("answer_s", "causes"), [(12, set()), (50, {"slow"})])
def test_a_target_that_wakes_up_is_not_failing_but_one_that_hangs_is(answer_s: int, causes: set[str]) -> None:
    async def scenario(world: SimPeers, a: Peer, b: Peer, c: Peer) -> None:
        env = a.replica.env

        async def check_identity() -> None:
            await env.sleep(answer_s)
            leader.monitor.has_seen_target = True

        leader = Leader.__new__(Leader)
        failures = FailureTracker(env, Mock(oldest_failure=lambda: None), (), Mock())
        vars(leader).update(
            _env=env, _target=Mock(), _look=None, _look_began_s=-math.inf, claims=Mock(), failures=failures,
            monitor=Mock(has_seen_target=True, check_identity=check_identity),
        )  # fmt: skip
        seen, end_s = set(), env.now() + answer_s - 4
        while env.now() < end_s:
            await leader.look_at_target()
            seen |= {failure.cause for failure in failures.by_activity.values()}
            await env.sleep(1)
        assert seen == causes
        await env.sleep(answer_s)
        assert failures.current() is None and leader.monitor.has_seen_target

    simulate(scenario, 3)
