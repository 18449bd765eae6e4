"""A lone machine whose clock goes back. Its backup's folder has no other clock."""

import asyncio
from pathlib import Path

import pytest

from peer.services.backup.target.claims import read_claims
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.folders import folders_in
from peer.services.backup.target.names import Record
from tests.support.backup.drills import Target, succeed
from tests.support.cluster.world import ClusterWorld
from tests.support.faults.wrong_clock import WrongClock


async def states(target: Target) -> tuple[list[Record], list[Record]]:
    """Those at the time of the highest claim, and the latest ones."""
    claims = await read_claims(store := FolderStore(target.address))
    assert claims is not None
    folders = [folder async for folder in folders_in(store, "docs/")]
    claimed = [record for folder in folders for record in folder.at(claims.last_us)]
    return claimed, [record for folder in folders for record in folder.at()]


@pytest.mark.slow
@pytest.mark.parametrize(("days", "restarts"), [(400, True), (0.009, True), (400, False)])
def test_a_clock_that_is_behind_does_not_change_the_past(tmp_path: Path, days: float, restarts: bool) -> None:
    """Goal: COPIER-7. The real clock plays the wrong one, because the times of files cannot be faked."""
    clock, target = WrongClock(tmp_path), Target.folder(tmp_path / "target")
    clock.set(days=days)
    with (
        ClusterWorld(tmp_path / "peers", 1, replicas=1, under=lambda _: clock.command) as world,
        world.client() as client,
    ):
        client.create_bucket("docs", shards=1)
        for key in ("replaced", "deleted"):
            client.put("docs", key, b"old")
        succeed(world, *target.add)
        succeed(world, "backup", "status", "--wait")
        if restarts:
            world.stop(0)
        before, _ = asyncio.run(states(target))
        clock.set(days=0)
        if restarts:
            world.restart(0)
        succeed(world, "backup", "status", "--wait")
        client.delete("docs", "deleted")
        for key in ("replaced", "added"):
            client.put("docs", key, b"new")
        succeed(world, "backup", "status", "--wait")
    claimed, latest = asyncio.run(states(target))
    assert claimed == before and len(set(latest) - set(before)) == len(latest) == 2
