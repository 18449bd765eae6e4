"""Goal: a peer that was removed from a dev cluster stays out, and nothing that `atoll dev` shows leads to it."""

import asyncio
import json
import shutil
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest

from atoll.client import AsyncClient
from tests.support.cli.dev_world import cluster_of, layout_in
from tests.support.waiting import DEADLINE_S, until
from tools.dev.cluster import REMOVED, DevCluster
from tools.dev.layout import DevError, Layout, live_pid, peer_command, settle
from tools.dev.profile import for_founder
from tools.dev.server import DevServer
from tools.dev.view import heading_lines, panel_lines


def without_the_first(data: Path) -> Layout:
    """The files of three peers. The first was removed while it was dead, so its own ring still has it."""
    layout = Layout(data, 3, 7400, 3)
    for place in layout.places:
        ring = {"epoch": [0, 2], "members": ["peer-2", "peer-3"]}
        if place.name == "peer-1":
            ring = {"epoch": [0, 1], "members": ["peer-1", "peer-2", "peer-3"]}
        place.directory.mkdir()
        place.log.touch()
        (place.directory / "cluster.json").write_text(json.dumps(ring))
        (place.directory / "peer.json").write_text(json.dumps({"id": place.name}))
        (place.directory / "root.json").write_text('{"access_key": "AK", "secret_key": "SK"}')
    layout.save()
    return layout


def test_addresses_keys_and_seeds_are_those_of_members(tmp_path: Path) -> None:
    layout = without_the_first(tmp_path)
    link = Mock(url="http://127.0.0.1:7401/#/~in/x", expires=datetime.now(UTC))
    grown = layout.grown()
    joining = peer_command(grown.places[-1], grown)
    for shown in map(str, (panel_lines(layout, [], link), heading_lines(layout, link), joining)):
        assert "127.0.0.1:7412" in shown and str(tmp_path / "peer-2") in shown
        assert ":740" not in shown and str(tmp_path / "peer-1") not in shown


def test_the_option_peers_does_not_count_a_removed_one(tmp_path: Path) -> None:
    without_the_first(tmp_path)
    for asked, names in ((None, "23"), (2, "23"), (3, "234")):
        members = settle(tmp_path, asked, None, None).read_members()
        assert [place.name for place in members] == [f"peer-{number}" for number in names]
    with pytest.raises(DevError, match="has 2 peers"):
        settle(tmp_path, 1, None, None)


def test_a_peer_that_was_stopped_while_it_joined_again_is_a_member(tmp_path: Path) -> None:
    """Goal: it is started, because the ring may have admitted it under its new id, and would wait for it."""
    layout = without_the_first(tmp_path)
    (tmp_path / "peer-1/return.json").write_text("{}")
    assert layout.read_members() == layout.places


def test_a_removed_peer_stays_out_without_its_folder(tmp_path: Path) -> None:
    layout = without_the_first(tmp_path)
    shutil.rmtree(tmp_path / "peer-1")
    assert layout.read_members() == layout.places[1:]
    shutil.rmtree(tmp_path / "peer-2")  # it is still in the ring
    assert layout.places[1] in layout.read_members()


def test_a_first_peer_without_its_folder_founds_no_second_cluster(tmp_path: Path) -> None:
    layout = without_the_first(tmp_path)
    layout.admin_file.write_text("kept")
    shutil.rmtree(tmp_path / "peer-1")
    command = peer_command(layout.places[0], layout)
    assert "--found" not in command and command[-1] == str(tmp_path / "peer-2/cluster.key")
    assert for_founder(None, layout) == {} and layout.admin_file.read_text() == "kept"


def test_a_peer_that_has_left_is_not_started(tmp_path: Path) -> None:
    layout = layout_in(tmp_path, 2)
    (tmp_path / "peer-2").mkdir()
    (tmp_path / "peer-2/cluster.json").write_text('{"left": true}')

    async def story() -> None:
        changes: list[str] = []
        cluster = cluster_of(layout, changes)
        try:
            await cluster.start(DEADLINE_S)
            assert changes == ["peer-2 dead", "peer-1 starting", "peer-1 ready"]
            assert "`atoll dev start peer-2`" in cluster.peers[1].news
        finally:
            await cluster.stop()

    asyncio.run(story())


def test_the_removal_of_a_dead_peer_is_reported_and_not_undone_by_reset(tmp_path: Path) -> None:
    async def story() -> None:
        changes: list[str] = []
        cluster = cluster_of(layout_in(tmp_path, 2), changes)
        watching = asyncio.create_task(cluster.watch())
        try:
            await cluster.start(DEADLINE_S)
            await cluster.kill(cluster.peers[1])
            (tmp_path / "peer-2/cluster.json").write_text('{"left": true}')
            await until(lambda: changes.count("peer-2 dead") == 2)
            assert not cluster.peers[1].failed
            assert await DevServer(cluster).do("reset", "") == ("nothing was broken", None)
        finally:
            watching.cancel()
            await cluster.stop()

    asyncio.run(story())


@pytest.mark.slow
def test_a_dead_seed_that_is_removed_stays_out_until_it_is_started(tmp_path: Path) -> None:
    """Goal: with real peers, the removal is noticed at once and at the next run; `reset` does not undo it, `start` does."""
    layout = layout_in(tmp_path, 4)
    settings = {"ATOLL_PARTITION_POWER": "8"}
    news: list[str] = []

    async def remove_the_seed(cluster: DevCluster) -> None:
        await cluster.start(DEADLINE_S)
        await cluster.formed(DEADLINE_S)
        await cluster.kill(cluster.peers[0])
        watching = asyncio.create_task(cluster.watch())
        access, secret = layout.credentials()
        async with AsyncClient(layout.places[1].api_url, access_key=access, secret_key=secret) as client:
            await client.change_node("peer-1", "remove")
        await until(lambda: any(REMOVED in line for line in news))
        watching.cancel()
        assert "peer-1" not in [heading for heading, _ in panel_lines(layout, cluster.peers)]

    async def run_again(cluster: DevCluster) -> None:
        await cluster.start(DEADLINE_S)
        server = DevServer(cluster)
        await server.do("reset", "")
        assert live_pid(layout.places[0]) is None
        await server.do("start", "peer-1")
        await cluster.wait_for(cluster.peers[0], DEADLINE_S)
        assert layout.read_members() == layout.places

    async def story() -> None:
        for step in (remove_the_seed, run_again):
            cluster = DevCluster(layout, lambda peer: news.append(peer.news), settings=settings)
            try:
                await step(cluster)
            finally:
                await cluster.kill_all()

    asyncio.run(story())
