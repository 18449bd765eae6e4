"""P8 under crowds: the memory of a real peer, mostly with TLS, and whether another user is served beside the crowd.

docs/internals/benchmarks.md has the figures.
"""

import asyncio
import json
import resource
import socket
import threading
import time
from base64 import b64encode
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest
import uvloop
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from msgpack import packb

from tests.support.cluster.memory import BUSY_MIB, forget_peaks, memory_mib
from tests.support.cluster.throughput import store_through
from tests.support.cluster.tools import content
from tests.support.cluster.world import FEW, ClusterWorld
from tests.support.effort import few
from tests.support.s3.comparison import Account

pytestmark = pytest.mark.figures

KIB = 1024
HOLD_S = few(2, 15)
"""How long a crowd stays that never finishes."""
PATIENCE_S = 300.0
CONNECTING = 100  # at once; a peer limits the handshakes that are under way
PIECE_BYTES = 64 * KIB


class Load(NamedTuple):
    port: str
    clients: int
    request: str = ""
    """The method and target. Without them, a client only connects."""
    body_bytes: int = 0
    status: int = 0
    """What each client must get. If 0, the clients never send their last byte."""
    pause_s: float = 0.0
    """Between two pieces of the body."""
    padding_bytes: int = 0
    """Of further headers, which never end."""
    body: Callable[[int], bytes] | None = None
    """Makes the body for a client's number, if any bytes will not do."""
    read_bytes_s: int = 0
    """If set, the clients read their answers at this rate, and leave after HOLD_S."""
    tls: str = "auto"


def batch_of_puts(number: int) -> bytes:
    return packb({"objects": [{"key": f"new/{number}/{at}", "data": bytes(20 * KIB)} for at in range(50)]})


def batch_of_gets(number: int) -> bytes:
    return packb({"objects": [{"key": "small"}] * 40})


SLOW_BATCHES = Load(
    "api", 2000, "POST /v1/buckets/crowd/get", status=200, body=batch_of_gets, read_bytes_s=20_000
)
SLOW_DOWNLOADS = Load("api", 2000, "GET /v1/buckets/crowd/objects/large", status=200, read_bytes_s=20_000)
LOADS = {
    "slow JSON": Load("api", 100, "POST /v1/buckets/crowd/delete", 7_900_000, pause_s=0.05),
    "stalled XML, S3": Load("s3", 400, "POST /crowd?delete", 1_900_000),
    "stalled XML, WebDAV": Load("api", 400, "PROPFIND /dav/crowd/", 64 * KIB),
    "puts, API": Load("api", 2000, "PUT /v1/buckets/crowd/objects/new/{}", 256 * KIB, 200),
    "puts, S3": Load("s3", 2000, "PUT /crowd/new/{}", 256 * KIB, 200),
    "listings, API": Load("api", 2000, "GET /v1/buckets/crowd/objects?prefix=listed/", status=200),
    "listings, S3": Load("s3", 2000, "GET /crowd?list-type=2&prefix=listed%2F", status=200),
    "listings, WebDAV": Load("api", 2000, "PROPFIND /dav/crowd/listed/", status=207),
    "downloads, S3": Load("s3", 2000, "GET /crowd/large", status=200),
    "batches of puts": Load("api", 400, "POST /v1/buckets/crowd/put", status=200, body=batch_of_puts),
    "batches of gets": Load("api", 1000, "POST /v1/buckets/crowd/get", status=200, body=batch_of_gets),
    "batches of gets, read slowly": SLOW_BATCHES,
    "batches of gets, read slowly, plain": SLOW_BATCHES._replace(tls=""),
    "downloads, read slowly": SLOW_DOWNLOADS,
    "downloads, read slowly, plain": SLOW_DOWNLOADS._replace(tls=""),
    "batches of puts, sent slowly": Load(
        "api", 100, "POST /v1/buckets/crowd/put", status=200, body=batch_of_puts, pause_s=0.4
    ),
    "unfinished heads, web UI": Load("api", 2000, "GET /", padding_bytes=120_000),
    "unfinished heads, S3": Load("s3", 2000, "GET /crowd", padding_bytes=120_000),
    "idle connections": Load("api", 2000),
}


@pytest.fixture
def world(tmp_path: Path, name: str) -> Iterator[ClusterWorld]:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(limits[0], 4096), limits[1]))
    options = (*FEW, "--idle-connection", "10m")  # on a busy machine, the crowd takes minutes to connect
    with ClusterWorld(tmp_path, 1, replicas=1, tls=LOADS[name].tls, executed=True, options=options) as world:
        root = Account(world.place(0).s3_url, *world.credentials, tls=world.trust())
        assert root.send("PUT", "crowd").status == 200
        store_through([root], "crowd", (f"listed/{number}" for number in range(200)), 100)
        assert root.send("PUT", "crowd/large", body=content(3, 1024 * KIB)).status == 200
        assert root.send("PUT", "crowd/small", body=content(4, 20 * KIB)).status == 200
        yield world
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def basic(access_key: str, secret_key: str) -> str:
    """The only scheme that WebDAV takes."""
    return "Basic " + b64encode(f"{access_key}:{secret_key}".encode()).decode()


class Crowd:
    """All clients connect, and then send at once. They keep their connections until the last one is done."""

    def __init__(self, world: ClusterWorld, load: Load) -> None:
        self._world, self._load = world, load
        self._port = urlsplit(world.place(0).s3_url if load.port == "s3" else world.api_url()).port
        self.size = few(load.clients // 20, load.clients)
        any_bytes = content(1, load.body_bytes)
        self._bodies = [load.body(number) if load.body else any_bytes for number in range(self.size)]

    async def run(self) -> Counter[int]:
        """Return how often each status was answered; 0 stands for none."""
        connecting = asyncio.Semaphore(CONNECTING)

        async def connect() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
            async with connecting:
                if not self._load.read_bytes_s:
                    return await asyncio.open_connection("127.0.0.1", self._port, ssl=self._world.trust())
                sock = socket.socket()
                sock.setsockopt(
                    socket.SOL_SOCKET, socket.SO_RCVBUF, 16 * KIB
                )  # as small as a slow link keeps it
                sock.setblocking(False)
                await asyncio.get_running_loop().sock_connect(sock, ("127.0.0.1", self._port))
                trust = self._world.trust()
                return await asyncio.open_connection(
                    sock=sock, ssl=trust, server_hostname="127.0.0.1" if trust else None, limit=KIB
                )

        heads = [self._head(number) for number in range(self.size)]
        streams = await asyncio.gather(*(connect() for _ in heads))
        asking = (self._ask(heads[at], self._bodies[at], *stream) for at, stream in enumerate(streams))
        statuses = Counter(await asyncio.gather(*asking))
        for _, writer in streams:
            writer.transport.abort()
        return statuses

    def _head(self, number: int) -> bytes:
        load, host = self._load, f"127.0.0.1:{self._port}"
        if not load.request:
            return b""
        method, target = load.request.format(number).split()
        headers = f"Host: {host}\r\nContent-Length: {len(self._bodies[number])}\r\nDepth: 1\r\n"
        if load.port == "s3":
            request = AWSRequest(method, f"https://{host}{target}")
            S3SigV4QueryAuth(Credentials(*self._world.credentials), "s3", "us-east-1").add_auth(request)
            target = urlsplit(request.url)._replace(scheme="", netloc="").geturl()
        else:
            headers += f"Authorization: {basic(*self._world.credentials)}\r\n"
        padding = f"x-padding: {'x' * 7987}\r\n" * (load.padding_bytes // 8000)
        return (f"{method} {target} HTTP/1.1\r\n{headers}" + (padding or "\r\n")).encode()

    async def _ask(
        self, head: bytes, whole: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> int:
        load = self._load
        body = memoryview(whole)[: None if load.status else -1]
        with suppress(OSError, EOFError):  # also TimeoutError
            async with asyncio.timeout(PATIENCE_S if load.status else HOLD_S):
                writer.write(head)
                for at in range(0, len(body), PIECE_BYTES):
                    writer.write(body[at : at + PIECE_BYTES])
                    await writer.drain()
                    await asyncio.sleep(load.pause_s)
                if load.read_bytes_s:
                    return await read_slowly(reader, load.read_bytes_s)
                return await read_answer(reader, writer)
        return 0


async def read_slowly(reader: asyncio.StreamReader, bytes_s: int) -> int:
    status = int((await reader.readline()).split()[1])
    for _ in range(HOLD_S):
        await reader.readexactly(bytes_s)
        await asyncio.sleep(1)
    return status


async def read_answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> int:
    status, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().lower().strip().split("\r\n")
    headers = dict(line.split(": ", 1) for line in lines)
    if "content-length" in headers:
        await reader.readexactly(int(headers["content-length"]))
    else:
        while size := int(await reader.readline(), 16):
            await reader.readexactly(size + 2)
    if headers.get("connection") == "close":
        writer.close()
    return int(status.split()[1])


class ModestClient:
    """Another user, who sends one request at a time, each on a new connection, and has a slow upload beside them."""

    def __init__(self, world: ClusterWorld) -> None:
        self._world = world
        assert world.call("POST", "/v1/users", b'{"name": "modest"}').status == 201
        key = world.call("POST", "/v1/keys", b'{"user": "modest"}').json
        self._headers = {"Authorization": basic(key["access_key"], key["secret_key"]), "Depth": "1"}
        self._s3 = Account(world.place(0).s3_url, key["access_key"], key["secret_key"], tls=world.trust())
        assert self._s3.send("PUT", "modest").status == 200

    def upload_steadily(self, stop: threading.Event) -> None:
        """Upload at 50 kB/s until `stop`, with a buffer from the start. It must succeed at the first attempt."""

        def pieces() -> Iterator[bytes]:
            yield bytes(512 * KIB)
            while not stop.wait(0.1):
                yield bytes(5000)

        with closing(self._world.connection(0, PATIENCE_S)) as link:
            link.request("PUT", "/v1/buckets/modest/objects/steady", pieces(), self._headers)
            assert link.getresponse().status == 200

    def _api(self, method: str, path: str, body: bytes | None = None) -> int:
        self._world.forget_connections()
        return self._world.call(method, path, body, self._headers, timeout_s=PATIENCE_S).status

    def run(self, stop: threading.Event) -> list[float]:
        """Return the seconds that each request took. Every request must succeed at the first attempt."""
        data, took_s = content(2, 256 * KIB), []
        deletion = json.dumps({"objects": [{"key": "k"}]}).encode().ljust(100_000)
        batch = packb({"objects": [{"key": str(at), "data": data[: 20 * KIB]} for at in range(5)]})
        requests: list[Callable[[], int]] = [
            lambda: self._api("GET", "/health"),
            lambda: self._s3.send("PUT", "modest/k", body=data).status,
            lambda: self._api("GET", "/v1/buckets/modest/objects/k"),
            lambda: self._api("POST", "/v1/buckets/modest/put", batch),
            lambda: self._api("POST", "/v1/buckets/modest/get", packb({"objects": [{"key": "0"}] * 5})),
            lambda: self._s3.send("GET", "modest").status,
            lambda: self._api("PROPFIND", "/dav/modest/"),
            lambda: self._api("POST", "/v1/buckets/modest/delete", deletion),
        ]
        while not took_s or not stop.wait(0.2):
            for number, request in enumerate(requests):
                began_s = time.monotonic()
                assert request() in (200, 207), f"request {number} of the modest client"
                took_s.append(time.monotonic() - began_s)
        return took_s


@pytest.mark.parametrize("name", LOADS)
def test_a_crowd_neither_exhausts_a_peer_nor_keeps_others_out(
    world: ClusterWorld, name: str, record_property: Callable[[str, object], None]
) -> None:
    crowd, modest, stop = Crowd(world, LOADS[name]), ModestClient(world), threading.Event()
    forget_peaks(world)
    before_mib = memory_mib(world, 0)
    with ThreadPoolExecutor(2) as pool:
        steady = pool.submit(modest.upload_steadily, stop)
        beside = pool.submit(modest.run, stop)
        try:
            statuses = uvloop.run(crowd.run())
        finally:
            stop.set()
        peak_mib = memory_mib(world, 0, "VmHWM")
        record_property(f"{crowd.size} clients", f"{before_mib:.0f} MiB before, {peak_mib:.0f} at the peak")
        took_s = beside.result()
        steady.result()
    record_property("modest client", f"{len(took_s)} requests succeeded, the slowest in {max(took_s):.1f} s")
    assert statuses == {LOADS[name].status: crowd.size}
    assert peak_mib < BUSY_MIB
