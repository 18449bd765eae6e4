"""Commands on slow and fast links together, against a real peer. No request is retried, so a cut shows as a failure."""

import os
import re
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import msgpack
import pytest

from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.network.slow_link import slow_link
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

DSL_BYTES_S, MOBILE_BYTES_S = 250_000, 32_000


@pytest.fixture
def world(tmp_path: Path) -> Iterator[ClusterWorld]:
    with ClusterWorld(tmp_path / "cluster", 1, replicas=1, options=FEW) as world:
        assert world.call("PUT", "/v1/buckets/box").status == 201
        yield world


def tree(folder: Path, *groups: tuple[int, int]) -> int:
    """Write so many files of each size, spread evenly among the names. Return their bytes."""
    folder.mkdir()
    for count, size in groups:
        for number in range(count):
            (folder / f"{number / count:.4f}-{size}").write_bytes(os.urandom(size))
    return sum(count * size for count, size in groups)


def run(world, url, *arguments, setup="pass"):
    """Run a command in a process of its own, after the statement `setup`."""
    access_key, secret_key = world.credentials
    program = f"import sys; {setup}; from tools.cli.root import run; sys.exit(run(sys.argv[1:]))"
    options = "--endpoint", url, "--access-key", access_key, "--patience", "0"
    command = [sys.executable, "-c", program, *map(str, arguments), *options]
    environment = os.environ | {"ATOLL_SECRET_KEY": secret_key}
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=280, check=False)
    assert ran.returncode == 0, ran.stderr[-1000:]
    return ran.stderr


def test_a_sync_of_small_files_does_not_cut_off_a_steady_upload(world, tmp_path):
    def pieces():
        yield bytes(300_000)
        for _ in range(60):  # the peer judges a rate only after five seconds
            yield bytes(5000)
            stop.wait(0.1)
        is_judged.set()
        while not stop.wait(0.1):
            yield bytes(5000)

    def upload():
        with closing(world.connection(0, 60)) as connection:
            connection.request("PUT", "/v1/buckets/box/objects/steady", pieces(), headers)
            return connection.getresponse().status

    stop, is_judged = threading.Event(), threading.Event()
    headers = {"Authorization": f"Bearer {':'.join(world.credentials)}"}
    tree(tmp_path / "src", (1000, 40_000))
    with ThreadPoolExecutor(1) as pool:
        steady = pool.submit(upload)
        try:
            wait_until(is_judged.is_set, "the upload has run for a while")
            run(world, world.api_url(), "sync", tmp_path / "src", "s3://box")
        finally:
            stop.set()
        assert steady.result() == 200


@pytest.mark.parametrize("limit", [(), ("--limit", "200kB")], ids=["unlimited", "limited"])
def test_photos_and_small_files_on_a_slow_link_are_sent_once(world, tmp_path, limit):
    size = tree(tmp_path / "src", (4, 900_000), (100, 30_000))
    with slow_link(world.api_url(), DSL_BYTES_S) as link:
        run(world, link.url, "sync", tmp_path / "src", "s3://box", *limit)
    assert size < link.up.moved < 1.05 * size


def test_small_files_cross_a_very_slow_link_and_progress_moves(world, tmp_path):
    """All the files together take longer than the limit on silence, which is shortened here."""
    setup = (
        "import atoll.client.protocol.wire as wire, tools.clikit.progress as progress;"
        " wire.UPLOAD_SILENCE_S = 15; progress.SAY_EVERY_S = 2"
    )
    tree(tmp_path / "src", (70, 10_000))
    for way in ((tmp_path / "src", "s3://box"), ("s3://box", tmp_path / "back")):
        with slow_link(world.api_url(), MOBILE_BYTES_S) as link:
            said = run(world, link.url, "sync", *way, setup=setup)
        assert len(set(re.findall(r"(\d+) of 70", said))) >= 3, said
    assert all(
        path.read_bytes() == (tmp_path / "back" / path.name).read_bytes()
        for path in (tmp_path / "src").iterdir()
    )


@pytest.mark.parametrize("size", [760_000, 6_000_000], ids=["full batches", "photos"])
def test_slow_transfers_hold_no_turn_that_a_fast_one_of_their_user_needs(world, size):
    """Goal: the fast requests end before any of the slow ones, which need minutes, and none of those is cut off."""

    def send_slowly(number):
        objects = [{"key": f"{number}/{at}", "data": bytes(size // 10)} for at in range(10)]
        request = ("POST", "put") if size < 10**6 else ("PUT", f"objects/{number}")
        with closing(HTTPConnection(link.url.removeprefix("http://"), timeout=280)) as connection:
            connection.request(
                request[0], f"/v1/buckets/box/{request[1]}", msgpack.packb({"objects": objects}), headers
            )
            return connection.getresponse().status

    headers = {"Authorization": f"Bearer {':'.join(world.credentials)}"}
    # Photos wait for a buffer only after 256 KiB, so they get a link that gives each about 40 kB/s.
    bytes_s = DSL_BYTES_S if size < 10**6 else 4 * DSL_BYTES_S
    with ThreadPoolExecutor(24) as pool, slow_link(world.api_url(), bytes_s) as link:
        slow = [pool.submit(send_slowly, number) for number in range(24)]
        wait_until(
            lambda: link.up.moved > 14 * bytes_s or size < 10**6 < link.up.moved, "the peer is crowded"
        )
        assert world.call("PUT", "/v1/buckets/box/objects/fast", bytes(2_000_000)).status == 200
        tiny = [{"key": f"tiny/{at}", "data": b"x"} for at in range(5)]
        for route, objects in (("put", tiny), ("get", [{"key": one["key"]} for one in tiny])):
            assert (
                world.call("POST", f"/v1/buckets/box/{route}", msgpack.packb({"objects": objects})).status
                == 200
            )
        assert not any(one.done() for one in slow)
