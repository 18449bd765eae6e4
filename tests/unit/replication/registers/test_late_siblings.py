"""A sibling whose answer to an accept is late gets a hint only if it lacks the change."""

import asyncio
from types import SimpleNamespace

import pytest

from peer.replication.messages import ACCEPT, BALLOT
from tests.support.replication.world import simulate


@pytest.mark.parametrize(
    ("is_sibling", "accept_s", "ballot_s", "is_hinted"),
    [(True, 3, 2, False), (False, 3, 2, True), (True, 60, 0, True), (True, 3, 60, True)],
)
def test_a_late_sibling_is_asked_before_it_gets_a_hint(is_sibling, accept_s, ballot_s, is_hinted):
    async def scenario(world, a, b, c):
        hinted = []
        a.hints = SimpleNamespace(missed=lambda member, *_: hinted.append(member))
        a.siblings = {c.id} if is_sibling else set()
        with world.late(accept_s, ACCEPT, to=c), world.late(ballot_s, BALLOT, to=c):
            await a.put(b"value")
            await asyncio.sleep(10)
        assert hinted == [c.id] * is_hinted

    simulate(scenario)
