"""Which versions of Atoll can join a ring, before and after `atoll ring upgrade`."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from ring.levels import READS, needs
from tests.support.cluster.steps import is_refused
from tests.support.cluster.world import ClusterWorld
from tests.support.released.earlier import (
    LEVEL,
    code_that_brings_a_level,
    code_without_newest_level,
    earlier_code,
    replace_code,
    runs,
)
from tests.support.waiting import wait_until


def database_format(world: ClusterWorld, peer: int) -> int:
    """The format number of a peer's database."""
    with closing(sqlite3.connect(world.place(peer).directory / "rows" / "atoll.db")) as connection:
        return int(connection.execute("pragma user_version").fetchone()[0])


@pytest.mark.slow
@pytest.mark.parametrize("level", [LEVEL - 1, LEVEL])
def test_the_last_release_and_this_one_join_each_other_and_refuse_older_ones(
    tmp_path: Path, level: int
) -> None:
    earlier = earlier_code(tmp_path / "earlier", level)
    with closing(ClusterWorld(tmp_path / "peers", 4, options=["--partition-power", "8"])) as world:
        for peer, code in ((0, earlier), (1, None)):
            world.code = code
            world.start(peer)
            world.wait_ready(peer)
        assert world.call("PUT", "/v1/buckets/box", peer=1).status == 201
        shown = world.json_of("/v1/cluster", peer=1)
        assert shown["format_level"] == LEVEL and "pending_level" not in shown
        replace_code(world, 0, None)
        world.code = earlier
        world.start(2)
        world.wait_ready(2)
        assert world.call("PUT", "/v1/buckets/box/objects/a", b"a", peer=2).status == 200
        is_refused(world, 3, code_without_newest_level(tmp_path / "older"), "runs an old version of Atoll")


@pytest.mark.slow
def test_an_earlier_version_can_join_only_until_the_ring_is_upgraded(tmp_path: Path) -> None:
    """Goal: in a ring of a lower level, peers of the earlier and the current version can join each other. The upgrade is
    refused while a member runs the earlier version. After it no peer of the earlier version can start, neither as a new
    member nor on its former directory."""
    earlier, level = code_without_newest_level(tmp_path / "earlier"), LEVEL - 1
    current = code_that_brings_a_level(tmp_path / "current")
    newest = needs(READS).database
    world = ClusterWorld(tmp_path / "peers", 4, options=["--partition-power", "8"])
    with closing(world):
        for peer, code in ((0, earlier), (1, current)):  # the current version joins the earlier one
            world.code = code
            world.start(peer)
            world.wait_ready(peer)
            assert runs(world, peer, code)
            asked = world.atoll("ring", "upgrade", "--yes")  # the earlier version knows of no newer level
            assert asked.returncode == 6 if peer else "warning: no peer runs" in asked.stderr
        replace_code(world, 0, current)
        world.code = earlier
        world.start(2)  # the earlier version joins the current one
        world.wait_ready(2)
        wait_until(lambda: world.json_of("/v1/cluster")["verdict"] == "healthy", "healthy", 60.0)
        shown = world.json_of("/v1/cluster")
        assert (shown["format_level"], shown["upgrade_to"]) == (level, None)
        assert f"format level {READS} waits for the upgrade of peer-3" in world.atoll("status").stdout
        refused = world.atoll("ring", "upgrade", "--yes")
        assert refused.returncode == 6 and "peer-3 (version " in refused.stderr
        assert "peer-1" not in refused.stderr and world.json_of("/v1/cluster")["format_level"] == level

        replace_code(world, 2, current)
        wait_until(lambda: world.json_of("/v1/cluster")["upgrade_to"] == READS, "an upgrade is possible")
        wait_until(
            lambda: not world.json_of("/v1/cluster")["pending_level"]["waits_for"], "it waits for nobody"
        )
        assert (
            f"format level {READS} begins in 7 d, or with `atoll ring upgrade`"
            in world.atoll("status").stdout
        )
        planned = json.loads(world.atoll("ring", "upgrade", "--plan", "-o", "json").stdout)
        assert (planned["applied"], planned["copies"]) == (False, 0)
        assert [database_format(world, peer) for peer in range(3)] == [needs(level).database] * 3
        assert world.atoll("ring", "upgrade", "--yes").returncode == 0
        for peer in range(3):
            wait_until(lambda peer=peer: database_format(world, peer) == newest, "its database is upgraded")  # type: ignore[misc]
            assert world.json_of("/v1/cluster/ring", peer=peer)["format_level"] == READS
        assert world.atoll("ring", "upgrade", "--yes").returncode == 0, "said twice is once"

        is_refused(world, 3, earlier, "runs an old version of Atoll")
        world.stop(2)
        is_refused(world, 2, earlier, f"format {newest}, this one reads 3")
        world.code = current
        for peer in (2, 3):
            world.start(peer)
            world.wait_ready(peer)
