"""Hundreds of slow, stalled and abandoned transfers on both ports of a real peer, beside a normal client."""

from __future__ import annotations

import base64
import contextlib
import http.client
import io
import itertools
import json
import os
import secrets
import socket
import time
import zipfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import pytest

from peer.api.context import ArchiveNames
from peer.api.data.archives import RESERVED_NAMES
from tests.support.cluster.memory import BUSY_MIB, forget_peaks, memory_mib
from tests.support.cluster.steps import storage
from tests.support.cluster.tools import MIB
from tests.support.cluster.world import ClusterWorld
from tests.support.effort import only
from tests.support.s3.world import boto
from tests.support.waiting import DEADLINE_S, wait_until

Figure = Callable[[str, object], None]

CROWD = 210
CODE_MIB, TLS_MIB = 2 * 16 * 4, 0.25
"""Beyond BUSY_MIB, which is for a hundred plain transfers of copies: the pools for parity, and the state of a connection."""
BODY = os.urandom(5 * MIB).hex().encode()  # three chunks, which compression halves
OBJECT = "/v1/buckets/box/objects/film"


class Target(NamedTuple):
    port: int
    path: str
    headers: dict[str, str]

    def begin(
        self, world: ClusterWorld, method: str = "GET", body: bytes = b""
    ) -> http.client.HTTPConnection:
        """Send the request on a new connection. That of a put announces twice its body."""
        connection = world.connection(0, DEADLINE_S)
        connection.port = self.port
        length = {"Content-Length": str(2 * len(body))} if body else {}
        connection.request(method, self.path, body or None, self.headers | length)
        return connection


def at(url: str, **headers: str) -> Target:
    parts = urlsplit(url)
    assert parts.port is not None
    return Target(parts.port, f"{parts.path}?{parts.query}".rstrip("?"), headers)


def ok(world: ClusterWorld, method: str, path: str, body: Any) -> Any:
    answer = world.call(method, path, json.dumps(body).encode())
    assert answer.status < 300, answer
    return answer.json


@contextlib.contextmanager
def serving(folder: Path, kind: str, *options: str) -> Iterator[ClusterWorld]:
    """A cluster with BODY at OBJECT. `kind`: any of TLS, coded, compressed and encrypted."""
    (folder / "master").write_text(secrets.token_hex(32))
    keys = {"ATOLL_ENCRYPTION_KEY_FILE": str(folder / "master")}
    peers, tls = 3 if "coded" in kind else 1, "auto" if "TLS" in kind else ""
    with ClusterWorld(
        folder / "peers", peers, replicas=peers, tls=tls, options=options, environment=keys
    ) as world:
        if "coded" in kind:
            world.set_code("2+1")
        ok(world, "PUT", "/v1/buckets/box", {"shards": 1})
        for setting, word in (("compression", "compressed"), ("encryption", "encrypted")):
            if word in kind:
                ok(world, "PUT", f"/v1/buckets/box/{setting}", {word: True})
        assert world.call("PUT", OBJECT, BODY).status == 200
        yield world


def ways(world: ClusterWorld, method: str) -> dict[str, Target]:
    """The ways to get or to put OBJECT."""
    api, s3, key = world.api_url(), boto(world, signature_version="s3v4"), world.authorization
    basic = "Basic " + base64.b64encode(":".join(world.credentials).encode()).decode()
    found = {
        "API": at(api + OBJECT, Authorization=key),
        "S3": at(s3.generate_presigned_url(f"{method.lower()}_object", {"Bucket": "box", "Key": "film"})),
        "WebDAV": at(f"{api}/dav/box/film", Authorization=basic),
    }
    if method == "PUT":
        return found
    s3.put_bucket_website(Bucket="box", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::box/*"}
    s3.put_bucket_policy(Bucket="box", Policy=json.dumps({"Statement": [public]}))
    return found | {
        "range": at(api + OBJECT, Authorization=key, Range="bytes=12345-"),
        "zip": at(f"{api}/v1/archives/a.zip?bucket=box", Authorization=key),
        "link": at(ok(world, "POST", "/v1/shares", {"bucket": "box", "key": "film"})["url"]),
        "website": at(f"{world.place(0).s3_url}/film", Host="box.site.localhost"),
    }


def is_right(way: str, body: bytes) -> bool:
    if way == "zip":
        with zipfile.ZipFile(io.BytesIO(body)) as archive:
            return archive.read("film") == BODY
    return body == (BODY[12345:] if way == "range" else BODY)


def lent(world: ClusterWorld) -> int:
    return int(world.json_of("/v1/cluster/nodes/self")["buffers"]["client"]["lent"])


def normal_client(world: ClusterWorld) -> float:
    """Put and get a large object, and return the seconds that it took."""
    began_s = time.monotonic()
    assert world.call("PUT", "/v1/buckets/other/objects/k", BODY).status == 200
    assert world.call("GET", "/v1/buckets/other/objects/k").body == BODY
    return round(time.monotonic() - began_s, 2)


@pytest.mark.parametrize(
    ("kind", "count"),
    only(
        [("plain", 28)],
        [(kind, CROWD) for kind in ("plain", "TLS", "coded", "TLS coded compressed encrypted")],
    ),
)
def test_a_crowd_of_bad_readers_keeps_no_buffer_and_harms_nobody(
    tmp_path: Path, record_property: Figure, kind: str, count: int
) -> None:
    """Goal: on every way to download, stalled readers give all buffers back without being cut off. Some then read slowly,
    and get the right bytes; the others leave."""
    with serving(tmp_path, kind, "--idle-body", "1h") as world, contextlib.ExitStack() as stack:
        ok(world, "PUT", "/v1/buckets/other", {"shards": 1})
        targets, alone_s = ways(world, "GET"), normal_client(world)
        forget_peaks(world)
        crowd = [
            (way, stack.enter_context(contextlib.closing(target.begin(world))))
            for way, target in itertools.islice(itertools.cycle(targets.items()), count)
        ]
        answers = [stack.enter_context(connection.getresponse()) for _, connection in crowd]
        statuses = {(way, answer.status) for (way, _), answer in zip(crowd, answers, strict=True)}
        assert statuses == {(way, 206 if way == "range" else 200) for way in targets}
        record_property("seconds alone, and beside the crowd", (alone_s, normal_client(world)))
        wait_until(lambda: not lent(world), "every buffer is back")
        read = [b"" for _ in answers]
        for _ in range(3):
            read = [part + answer.read(100_000) for part, answer in zip(read, answers, strict=True)]
            normal_client(world)
        for number, way in enumerate(targets):
            assert is_right(way, read[number] + answers[number].read()), way
        record_property("peak memory, MiB", peak_mib := memory_mib(world, 0, "VmHWM"))
        assert peak_mib < BUSY_MIB + CODE_MIB * ("coded" in kind) + TLS_MIB * count * ("TLS" in kind)
        stack.close()
        normal_client(world)
        wait_until(lambda: not lent(world), "every buffer is back")
        assert "Traceback" not in world.place(0).log.read_text()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["plain", "TLS"])
def test_a_crowd_of_stalled_uploads_stores_nothing_and_lets_others_work(
    tmp_path: Path, record_property: Figure, kind: str
) -> None:
    with serving(tmp_path, kind) as world, contextlib.ExitStack() as stack:
        ok(world, "PUT", "/v1/buckets/other", {"shards": 1})
        targets, alone_s = ways(world, "PUT"), normal_client(world)
        forget_peaks(world)
        for number, target in zip(range(CROWD), itertools.cycle(targets.values())):
            stack.enter_context(contextlib.closing(target.begin(world, "PUT", bytes(300_000 >> number % 2))))
        assert world.call("GET", OBJECT).body == BODY
        record_property("seconds alone, and beside the crowd", (alone_s, normal_client(world)))
        record_property("peak memory, MiB", peak_mib := memory_mib(world, 0, "VmHWM"))
        assert peak_mib < BUSY_MIB
        stack.close()
        wait_until(lambda: not lent(world), "every buffer is back")
        assert world.call("GET", OBJECT).body == BODY


@pytest.mark.slow
def test_a_put_ends_before_any_of_a_crowd_of_slow_uploads_has_filled_its_buffer(
    tmp_path: Path, record_property: Figure
) -> None:
    """Goal: they keep their buffers, since they are not cut off, and so the put needs one that they cannot take."""
    limits = "--idle-body", "1h", "--idle-body-pressed", "1h"
    with serving(tmp_path, "plain", *limits) as world, contextlib.ExitStack() as stack:
        ok(world, "PUT", "/v1/buckets/other", {"shards": 1})
        targets, alone_s = ways(world, "PUT"), normal_client(world)
        crowd = [
            stack.enter_context(contextlib.closing(target.begin(world, "PUT", bytes(200_000))))
            for _, target in zip(range(CROWD), itertools.cycle(targets.values()))
        ]
        for _ in range(9):
            time.sleep(0.5)
            for connection in crowd:
                connection.send(bytes(20_000))
        wait_until(lambda: lent(world), "they have buffers")
        record_property("seconds alone, and beside the crowd", (alone_s, normal_client(world)))


@pytest.mark.slow
@pytest.mark.parametrize("way", ["S3", "zip"])
def test_a_stalled_download_of_a_replaced_object_ends_with_a_reset(tmp_path: Path, way: str) -> None:
    with (
        serving(tmp_path, "plain", "--garbage-after", "100ms", "--idle-body", "1h") as world,
        contextlib.closing(ways(world, "GET")[way].begin(world)) as connection,
    ):
        answer = connection.getresponse()
        wait_until(lambda: not lent(world), "every buffer is back")
        assert world.call("PUT", OBJECT, b"new").status == 200
        wait_until(lambda: storage(world, 0)["live_bytes"] < MIB, "its chunks are removed")
        body = b""
        with pytest.raises(ConnectionResetError):
            while part := answer.read(65536):
                body += part
        assert body[1000:] in BODY and len(body) > 1000


@pytest.mark.slow
def test_stalled_archives_make_room_for_another(tmp_path: Path) -> None:
    """Goal: the room for names is bounded, and those who read nothing cannot keep it."""
    limits = "--idle-body", "1h", "--idle-body-pressed", "100ms"
    with serving(tmp_path, "plain", *limits) as world, contextlib.ExitStack() as stack:
        target = ways(world, "GET")["zip"]
        for _ in range(ArchiveNames.MAX_NAMES // RESERVED_NAMES):
            connection = stack.enter_context(contextlib.closing(target.begin(world)))
            assert stack.enter_context(connection.getresponse()).status == 200
        wait_until(lambda: world.call("HEAD", target.path).status == 200, "there is room")
        assert is_right("zip", world.call("GET", target.path).body)


@pytest.mark.slow
def test_a_download_whose_peer_is_killed_ends_with_a_reset(tmp_path: Path) -> None:
    with (
        serving(tmp_path, "plain") as world,
        contextlib.closing(ways(world, "GET")["API"].begin(world)) as connection,
    ):
        answer = connection.getresponse()
        world.kill(0)
        with pytest.raises(ConnectionResetError):
            while answer.read(65536):
                pass


@pytest.mark.slow
def test_tls_sends_the_end_of_a_closed_connection_to_a_slow_reader(tmp_path: Path) -> None:
    """Goal: the last bytes take longer than the 30 s that TLS has by default for closing."""
    with serving(tmp_path, "TLS") as world, contextlib.closing(world.connection(0, DEADLINE_S)) as connection:
        tls, plain = world.trust(), socket.socket()
        assert tls is not None
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 8192)
        plain.connect(("127.0.0.1", connection.port))
        connection.sock = tls.wrap_socket(plain, server_hostname="127.0.0.1")
        headers = {"Authorization": world.authorization, "Range": "bytes=0-499999", "Connection": "close"}
        connection.request("GET", OBJECT, headers=headers)
        with connection.getresponse() as answer:
            body = b""
            for _ in range(35):
                body += answer.read(2000)
                time.sleep(1)
            assert body + answer.read() == BODY[:500_000]
