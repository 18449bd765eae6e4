"""A claim holds only for the target that was compared (EXCHANGE-1)."""

import asyncio
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from peer.services.backup.leader import events
from peer.services.backup.leader.target_monitor import MAX_FORMER_TARGETS, TargetMonitor, span_of_exchanges
from peer.services.backup.options import DEFAULT
from peer.services.backup.records import Progress
from peer.services.backup.target.claims import read_claims
from tests.support.backup.copier_world import CopierWorld


@pytest.mark.parametrize("noticed_by", ["nobody", "the claim", "another task"])
def test_no_claim_stays_on_a_target_that_was_exchanged_meanwhile(noticed_by: str) -> None:
    """Goal: the claim is taken back, also if another task notices the exchange first, so that the claim's own check finds
    the identity that is already known. Without an exchange it stays."""
    world, dispatch = CopierWorld(), AsyncMock()
    replica = Mock(env=Mock(now=lambda: 0.0, wall_us=world.wall_us), throttle=AsyncMock())
    target = AsyncMock(store=world.store, backup=Mock(buckets=()))
    target.read_identity.return_value = "compared"
    monitor = TargetMonitor(replica, DEFAULT, target, Progress(), dispatch)
    assert asyncio.run(monitor.check_identity())

    async def exchange(*_: Any) -> None:
        target.read_identity.return_value = "incomplete copy"
        if noticed_by == "another task":
            await monitor.check_identity()

    is_exchanged = noticed_by != "nobody"
    if is_exchanged:
        target.lineage.advance.side_effect = exchange  # the last step before the claim's file is written

    assert asyncio.run(monitor.write_claim(world.now_us, ())) == (not is_exchanged)
    assert (asyncio.run(read_claims(world.store)) is None) == is_exchanged
    reported = [type(call.args[0]) for call in dispatch.await_args_list]
    assert reported == ([events.TargetRolledBack] if is_exchanged else [])


@pytest.mark.parametrize(
    ("exchanges", "span"), [(MAX_FORMER_TARGETS - 1, []), (MAX_FORMER_TARGETS, [10, 20])]
)
def test_an_interruption_is_unverified_if_its_exchange_may_be_forgotten(
    exchanges: int, span: list[int]
) -> None:
    """Goal: once the list of former targets is full, an interruption before all of them may have had an exchange too."""
    former_targets = [[f"disk {number}", 100 + number, []] for number in range(exchanges)]
    stored = Progress(more={"former_targets": former_targets, "interruptions": [[10, 20], [200, 210]]})
    assert span_of_exchanges(stored, kept_since_us=0) == span
