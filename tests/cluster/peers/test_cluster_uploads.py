"""Uploads in parts to real peers that are killed: the client goes on through other peers, and the object is whole."""

import json
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from http.client import HTTPException
from pathlib import Path

import pytest
from blake3 import blake3

from tests.support.cluster.tools import MIB
from tests.support.cluster.world import Answer, ClusterWorld
from tests.support.effort import few
from tests.support.waiting import wait_until

AT_ONCE = 4
PATH = "/v1/buckets/large/uploads/one.bin"


def part_of(number: int, size: int) -> bytes:
    """The bytes of a part. No two chunks are equal."""
    return blake3(b"%d" % number).digest(length=size)


class Sender:
    """A client that repeats a request at the next peer until one answers."""

    def __init__(self, world: ClusterWorld) -> None:
        self._world = world
        self.failed = 0

    def call(self, method: str, path: str, body: bytes | None = None, first: int = 0) -> Answer:
        """Send a request, and repeat it at the next peer until one gives a final answer."""
        told: Answer | Exception | None = None
        for at in range(first, first + 60):
            try:
                told = self._world.call(method, path, body, peer=at % 3)
                if told.status < 500 and told.status != 409:
                    return told
            except (OSError, HTTPException) as error:
                told = error
            self.failed += 1
            threading.Event().wait(0.5)
        raise AssertionError(f"{method} {path}: {told!r}")


@pytest.mark.parametrize(
    ("parts", "size"),
    [(12, MIB + 5), pytest.param(few(16, 640), 8 * MIB, marks=pytest.mark.soak)],
    ids=["12 MiB", "5 GiB"],
)
def test_an_upload_in_parts_succeeds_although_its_coordinator_is_killed_twice(
    large_path: Path, parts: int, size: int
) -> None:
    """Goal: an upload succeeds although its peer is killed while it receives parts, and again while it completes the upload.
    The object has every byte, a repeated completion gets the same answer, and no upload is left."""
    with ClusterWorld(large_path, options=["--chunk-size", "1MiB"]) as world:
        sender = Sender(world)
        assert sender.call("PUT", "/v1/buckets/large", b'{"shards": 4}').status == 201
        upload = f"{PATH}?upload={sender.call('POST', PATH).json['upload']}"
        sent = iter(range(parts))

        def send(number: int) -> str:
            answer = sender.call("PUT", f"{upload}&part={number}", part_of(number, size))
            assert answer.status == 200, answer
            if next(sent) == parts // 2:
                world.kill(0)
            return str(answer.json["etag"])

        with ThreadPoolExecutor(AT_ONCE) as pool:
            etags = list(pool.map(send, range(1, parts + 1)))
        world.restart(0)
        body = json.dumps(
            {"parts": [{"number": n, "etag": etag} for n, etag in enumerate(etags, 1)]}
        ).encode()
        with ThreadPoolExecutor(1) as pool:
            completion = pool.submit(sender.call, "POST", upload, body)
            world.kill(0)
            made = completion.result()
        assert made.status == 200, made
        assert made.json["size"] == parts * size
        assert sender.call("POST", upload, body, first=2).json["etag"] == made.json["etag"]
        for number, data in enumerate(read(world, parts, size), 1):
            assert data == part_of(number, size), f"part {number} reads wrong"
        listed = "/v1/buckets/large/uploads"
        wait_until(lambda: world.call("GET", listed, peer=1).json["uploads"] == [], "no upload is left", 30)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_uploads_whose_completions_were_interrupted_are_settled_at_once(tmp_path: Path, fault: str) -> None:
    """Goal: a peer stops at the first answer to 40 completions. Through another peer, half of the uploads are aborted, and
    half are completed with their other part. A request succeeds exactly if the first completion has made no object."""
    with ClusterWorld(tmp_path) as world, ThreadPoolExecutor(40) as pool:
        assert world.call("PUT", "/v1/buckets/large").status == 201

        def begin(number: int) -> tuple[str, list[bytes]]:
            upload = f"{PATH}{number}?upload={world.call('POST', f'{PATH}{number}').json['upload']}"
            etags = [world.call("PUT", f"{upload}&part={n}", b"%d" % n).json["etag"] for n in (1, 2)]
            return upload, [
                json.dumps({"parts": [{"number": n, "etag": etags[n - 1]}]}).encode() for n in (1, 2)
            ]

        uploads = [begin(number) for number in range(40)]
        first = [pool.submit(world.call, "POST", upload, bodies[0]) for upload, bodies in uploads]
        wait(first, 60, FIRST_COMPLETED)
        if fault == "kill":
            world.kill(0)
        else:
            world.signal(0, signal.SIGSTOP)
        expected = []
        for number, (upload, bodies) in enumerate(uploads):
            method, body, content = ("POST", bodies[1], b"2") if number % 2 else ("DELETE", None, None)
            answer = world.call(method, upload, body, peer=1)
            assert answer.status in (200, 204, 404), answer
            expected.append(b"1" if answer.status == 404 else content)
        if fault == "freeze":
            world.signal(0, signal.SIGCONT)
        wait(first, 60)
        for number, content in enumerate(expected):
            found = world.call("GET", f"/v1/buckets/large/objects/one.bin{number}", peer=2)
            assert (found.body if found.status == 200 else None) == content
            if first[number].exception() is None and first[number].result().status == 200:
                assert content == b"1"


def read(world: ClusterWorld, parts: int, size: int) -> Iterator[bytes]:
    """Yield the object in ranges of a part's size, from the running peers."""
    for number in range(parts):
        span = {"Range": f"bytes={number * size}-{(number + 1) * size - 1}"}
        answer = world.call("GET", "/v1/buckets/large/objects/one.bin", headers=span, peer=1 + number % 2)
        assert answer.status == 206
        yield answer.body
