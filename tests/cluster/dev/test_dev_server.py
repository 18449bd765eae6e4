"""The socket of `atoll dev`, through which peers are broken and restored. Most tests use stand-ins for peers."""

import asyncio
import json
import os
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from click.testing import CliRunner

from atoll.errors import Conflict, NotFound, Unavailable
from peer.gateway.console.lab import Lab
from tests.support.cli.dev_world import cluster_of, command_of, layout_in
from tests.support.cluster.world import ClusterWorld
from tests.support.waiting import DEADLINE_S
from tools.dev.cluster import DevCluster
from tools.dev.command import dev
from tools.dev.layout import dev_socket, live_pid, load, take_lock
from tools.dev.server import DevServer, serving


def play(
    data: Path, story: Callable[[Lab, DevCluster], Awaitable[None]], real: DevCluster | None = None
) -> None:
    """Run `story(lab, cluster)` with an `atoll dev` of two stand-ins, or with the cluster `real`."""

    async def main() -> None:
        cluster = real or cluster_of(layout_in(data, 2), [])
        async with serving(cluster):
            try:
                await cluster.start(DEADLINE_S)
                await story(Lab(str(dev_socket(data))), cluster)
            finally:
                await cluster.stop()

    asyncio.run(main())


async def state_of(lab: Lab, name: str) -> str:
    peers = (await lab.ask({"verb": "show"}))["peers"]
    return next(str(peer["state"]) for peer in peers if peer["name"] == name)


async def until_is(lab: Lab, name: str, state: str) -> None:
    async with asyncio.timeout(DEADLINE_S):
        while await state_of(lab, name) != state:  # noqa: ASYNC110
            await asyncio.sleep(0.02)


def test_peers_can_be_killed_frozen_added_and_restored(tmp_path: Path) -> None:
    """Goal: peers can be killed, frozen, added and restored. A request repeated with its operation id is not carried out
    again, and impossible ones are refused."""

    async def story(lab: Lab, cluster: DevCluster) -> None:
        for verb, state in (("kill", "dead"), ("freeze", "frozen")):
            await lab.ask({"verb": verb, "peer": "peer-2"})
            await until_is(lab, "peer-2", state)
            with pytest.raises(Conflict, match="peer-2"):
                await lab.ask({"verb": verb, "peer": "peer-2"})
            await lab.ask({"verb": "start", "peer": "peer-2"})
            assert await state_of(lab, "peer-2") == "runs"
        added = [await lab.ask({"verb": "add", "operation": "one"}) for _ in range(2)]
        assert added[0] == added[1] and len(cluster.peers) == 3
        saved = load(tmp_path)
        assert saved is not None and saved.peers == 3 and live_pid(saved.places[2]) is not None
        await lab.ask({"verb": "kill", "peer": "peer-1"})
        await lab.ask({"verb": "freeze", "peer": "peer-3"})
        await until_is(lab, "peer-1", "dead")
        await until_is(lab, "peer-3", "frozen")
        assert "peer-1, peer-3" in (await lab.ask({"verb": "reset"}))["said"]
        assert {await state_of(lab, peer.place.name) for peer in cluster.peers} == {"runs"}
        for wrong in ({"verb": "burn", "peer": "1"}, {"verb": "kill", "peer": "peer-9"}, {}):
            with pytest.raises(Conflict):
                await lab.ask(wrong)

    play(tmp_path, story)


def test_a_connected_peer_is_sent_the_faults_to_simulate(tmp_path: Path) -> None:
    """Goal: a connected peer is told when it has to simulate a lost network or a full disk, and when that is over. Without a
    connection the command is refused."""

    async def story(lab: Lab, cluster: DevCluster) -> None:
        with pytest.raises(Conflict, match="cannot simulate faults"):
            await lab.ask({"verb": "cut", "peer": "peer-1"})
        reader, writer = await asyncio.open_unix_connection(str(dev_socket(tmp_path)))
        writer.write(b'{"obeys": "peer-1"}\n')

        async def told() -> dict[str, Any]:
            return dict(json.loads(await asyncio.wait_for(reader.readline(), DEADLINE_S)))

        async with asyncio.timeout(DEADLINE_S):
            while True:
                try:
                    await lab.ask({"verb": "fill", "peer": "peer-1"})
                    break
                except Conflict:  # the peer's connection is not registered yet
                    await asyncio.sleep(0.02)
        assert await told() == {"cut": False, "full": True}
        assert await state_of(lab, "peer-1") == "full"
        lock = take_lock(tmp_path)
        command = ["cut", "1", "--data", str(tmp_path)]
        cut = await asyncio.to_thread(CliRunner().invoke, dev, command)
        assert cut.exit_code == 0 and "peer-1 is cut off" in cut.output, (cut.output, lock)
        assert await told() == {"cut": True, "full": True}
        await lab.ask({"verb": "start", "peer": "peer-1"})
        assert await told() == {"cut": False, "full": False}
        writer.close()

    play(tmp_path, story)


def test_the_dev_ticket_opens_the_dev_route_without_a_session_and_no_other(tmp_path: Path) -> None:
    """Goal (DEV-1): the ticket of this run of `atoll dev` opens /v1/dev without a session, and no other route."""

    async def story(lab: Lab, cluster: DevCluster) -> None:
        url = cluster.peers[0].place.api_url
        ticket = (await lab.ask({"verb": "show"}))["ticket"]
        async with aiohttp.ClientSession() as session:

            async def status(path: str, **headers: str) -> int:
                async with session.get(url + path, headers=headers) as answer:
                    return answer.status

            assert await status("/v1/dev", **{"x-atoll-dev": ticket}) == 200
            assert await status("/v1/dev", **{"x-atoll-dev": "another"}) == 403
            assert await status("/v1/dev") == 401
            assert await status("/v1/cluster", **{"x-atoll-dev": ticket}) == 401

    play(tmp_path, story, DevCluster(layout_in(tmp_path, 1)))


def test_a_connection_is_closed_if_its_handler_is_cancelled(tmp_path: Path) -> None:
    async def main() -> None:
        ours, theirs = socket.socketpair()
        with theirs:
            reader, writer = await asyncio.open_unix_connection(sock=ours)
            talk = asyncio.create_task(DevServer(cluster_of(layout_in(tmp_path, 2), [])).talk(reader, writer))
            await asyncio.sleep(0)
            talk.cancel()
            await asyncio.wait([talk])
            assert writer.is_closing()

    asyncio.run(main())


def test_dev_requests_are_refused_without_a_running_atoll_dev(cluster: ClusterWorld, tmp_path: Path) -> None:
    """Goal: a peer that is not part of a dev cluster says so. One whose `atoll dev` has ended answers Unavailable."""
    assert cluster.json_of("/v1/dev")["dev"] is False
    refused = cluster.call("POST", "/v1/dev/kill", b'{"peer": "peer-1"}')
    assert (refused.status, refused.code) == (404, "NotADevCluster")
    assert cluster.call("POST", "/v1/dev/burn").status == 404
    with pytest.raises(NotFound):
        asyncio.run(Lab("").ask({"verb": "show"}))
    with pytest.raises(Unavailable):
        asyncio.run(Lab(str(tmp_path / "gone")).ask({"verb": "show"}))


def test_dev_start_ends_the_faults_that_a_peer_had_when_it_was_killed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a peer that was cut off and full, and then killed, has neither fault after `dev start`."""
    monkeypatch.setattr("tools.dev.run.peer_command", command_of({}))

    async def story(lab: Lab, cluster: DevCluster) -> None:
        _, writer = await asyncio.open_unix_connection(str(dev_socket(tmp_path)))
        writer.write(b'{"obeys": "peer-1"}\n')
        async with asyncio.timeout(DEADLINE_S):
            while await state_of(lab, "peer-1") != "full":
                with suppress(Conflict):  # the peer's connection is not registered yet
                    await lab.ask({"verb": "fill", "peer": "peer-1"})
        for verb, state in (("cut", "cut"), ("kill", "dead")):
            await lab.ask({"verb": verb, "peer": "peer-1"})
            await until_is(lab, "peer-1", state)
        writer.close()
        lock = take_lock(tmp_path)
        started = await asyncio.to_thread(CliRunner().invoke, dev, ["start", "1", "--data", str(tmp_path)])
        os.close(lock)
        assert f"peer-1 started, pid {live_pid(cluster.peers[0].place)}," in started.output
        assert await state_of(lab, "peer-1") == "runs"

    play(tmp_path, story)


@pytest.mark.parametrize(("peers", "loss"), [(3, "the cluster has"), (4, "some objects may have")])
def test_the_fault_that_takes_the_majority_warns(tmp_path: Path, peers: int, loss: str) -> None:
    async def run(*words: str) -> str:
        done = await asyncio.to_thread(CliRunner().invoke, dev, [*words, "--data", str(tmp_path)])
        assert done.exit_code == 0
        return done.stderr

    async def story(lab: Lab, cluster: DevCluster) -> None:
        assert await run("kill", "1") == ""
        await until_is(lab, "peer-1", "dead")
        for verb in ("freeze", "kill"):
            assert f"2 of {peers} peers down or full, {loss} no majority" in await run(verb, "2")
        assert "no majority" in (await lab.ask({"verb": "kill", "peer": "peer-3"}))["said"]

    play(tmp_path, story, cluster_of(layout_in(tmp_path, peers), []))
