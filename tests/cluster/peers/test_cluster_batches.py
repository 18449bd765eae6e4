"""Batches of small files with real peers that die, lack a majority, or are of the last release."""

import os
import re
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import msgpack
import pytest

from atoll.base.batches import MAX_OBJECTS
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.released.earlier import earlier_code
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def make_files(folder: Path, count: int) -> dict[str, bytes]:
    folder.mkdir()
    files = {f"{number:05}": os.urandom(40_000 if number % 50 == 0 else 7000) for number in range(count)}
    for name, data in files.items():
        (folder / name).write_bytes(data)
    return files


def files_in(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def test_a_killed_peer_loses_no_file_and_doubles_no_version(tmp_path):
    files, back = make_files(tmp_path / "src", 2500), tmp_path / "back"
    with ClusterWorld(tmp_path / "peers", 3, options=FEW) as world, ThreadPoolExecutor(1) as pool:
        with world.client(0, pin=True) as client:
            client.create_bucket("box")
            client.set_versioning("box", enabled=True)
            up = pool.submit(world.atoll, "sync", f"{tmp_path}/src", "box")
            wait_until(lambda: client.list_page("box", limit=1).objects, "the first object")
            world.kill(1)
            assert up.result().returncode == 0, up.result().stderr
            assert [one.key for one in client.versions("box")] == list(files)
        world.restart(1)
        down = pool.submit(world.atoll, "sync", "box", str(back))
        wait_until(lambda: back.exists() and any(back.iterdir()), "the first file")
        world.kill(2)
        assert down.result().returncode == 0, down.result().stderr
        assert files_in(back) == files

        world.kill(1)
        without_majority = world.atoll("put", "-r", f"{tmp_path}/src", "box/again")
        assert (
            without_majority.returncode not in (0, 7)
            and "gave up after 24 failures" in without_majority.stderr
        )


def test_a_peer_begins_no_more_objects_once_the_client_has_left(tmp_path):
    """Goal: the repeat of an interrupted command does not race with the rest of its batches, which would double versions."""
    body = msgpack.packb({"objects": [{"key": str(number), "data": b"x"} for number in range(MAX_OBJECTS)]})
    with ClusterWorld(tmp_path, 3, options=FEW) as world:
        assert world.call("PUT", "/v1/buckets/box").status == 201
        for peer in (1, 2):
            world.signal(peer, signal.SIGSTOP)
        with closing(world.connection(0, 30.0)) as connection:
            connection.request("POST", "/v1/buckets/box/put", body, {"Authorization": world.authorization})
        world.call("GET", "/health")  # the peer has seen the end of that connection by now
        for peer in (1, 2):
            world.signal(peer, signal.SIGCONT)
        wait_until(
            lambda: re.search(r'requests_total.*"put_objects"', world.call("GET", "/metrics").body.decode()),
            "the end",
        )
        assert world.json_of("/v1/buckets/box/objects")["objects"] == []


@pytest.mark.parametrize("tls", ["", "auto"])
def test_a_peer_of_the_last_release_serves_a_sync_without_retries(tmp_path, tls):
    files, code = make_files(tmp_path / "src", 400), earlier_code(tmp_path / "code")
    with ClusterWorld(tmp_path / "peers", 1, replicas=1, options=FEW, code=code, tls=tls) as world:
        for command in (
            ["mb", "box"],
            ["sync", f"{tmp_path}/src", "box"],
            ["sync", "box", f"{tmp_path}/back"],
        ):
            ran = world.atoll(*command)
            assert ran.returncode == 0 and "trying again" not in ran.stderr, ran.stderr
    assert files_in(tmp_path / "back") == files
