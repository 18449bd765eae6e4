"""The S3 port of a peer on virtual time. All of its code runs, from the bytes of a connection to the disk, without a
process, a socket or real waiting.

    def scenario(port):
        answer = port.ask("PUT", "/box/key", body=b"bytes")       # signed, sent, answered
"""

import asyncio
import hashlib
import hmac
import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, NamedTuple, Self
from urllib.parse import quote, unquote

from peer.gateway.http.accounting import Requests
from peer.gateway.http.protocol import HttpServer
from peer.gateway.http.sites import Sites
from peer.gateway.s3.context import S3Context
from peer.gateway.s3.routes import KINDS
from peer.gateway.s3.server import S3Server
from peer.objects.callers import as_system
from peer.replication.value import payload_of
from peer.services.notifications.targets import Target, Targets
from tests.support.accounts.world import accounts_of
from tests.support.bare_parts import always_healthy, bare_objects, no_master
from tests.support.replication.chunks import Store
from tests.support.replication.world import SimPeers, ring_of

ACCESS_KEY, SECRET_KEY = "AKIAINSIDE", "inside-secret"
HOST = "127.0.0.1:7400"
SITES = "sites.test"
PIECE_BYTES = 1 << 18
ANSWER_S = 30.0
"""Virtual seconds after which a request counts as hung."""


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def code(self) -> str:
        """The code of an error; "" for other answers."""
        found = re.search(rb"<Code>([^<]*)</Code>", self.body)
        return found[1].decode() if found else ""


class Wire(asyncio.Transport):
    """The server's transport. It collects the bytes that the server writes."""

    def __init__(self, protocol: Any) -> None:
        super().__init__({"peername": ("127.0.0.1", 1), "sockname": ("127.0.0.1", 7400)})
        self.sent = bytearray()
        self.closed = asyncio.Event()
        self.reading = asyncio.Event()
        self.reading.set()
        self._protocol = protocol

    def write(self, data: Any) -> None:
        self.sent += data

    def is_closing(self) -> bool:
        return self.closed.is_set()

    def close(self) -> None:
        if not self.closed.is_set():
            self.closed.set()
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    abort = close

    def pause_reading(self) -> None:
        self.reading.clear()

    def resume_reading(self) -> None:
        self.reading.set()

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None: ...


class SimS3:
    """A cluster, with the S3 port of its first peer. Its event loop runs only during calls of its methods."""

    def __init__(self, domain: str = "", peers: int = 1, *, has_quotas: bool = False) -> None:
        self._domain, self._has_quotas = domain, has_quotas
        self.world = SimPeers(peers)
        self.loop = self.world.loop
        self.loop.run_in_executor = _at_once  # type: ignore[assignment,method-assign]
        self.run(self._start())

    async def _start(self) -> None:
        peers = self.world.peers
        ring = ring_of(*(peer.member for peer in peers))
        epoch = replace(ring, root_access_key=ACCESS_KEY, root_secret_key=SECRET_KEY)
        await asyncio.gather(*(peer.start(epoch) for peer in peers))
        self.stores = [Store(peer) for peer in peers]
        peer, store = peers[0], self.stores[0]
        accounts = self.accounts = accounts_of(peer)
        quotas = accounts.quotas if self._has_quotas else None
        self.objects = bare_objects(peer.replica, store.chunks, store.pool, quotas=quotas)
        no_webhooks: Any = None  # no worker runs that would send events
        self._targets = Targets(peer.replica, accounts.sealer, no_webhooks)
        context = S3Context(
            objects=self.objects,
            accounts=accounts,
            targets=self._targets,
            replica=peer.replica,
            requests=Requests("s3", KINDS),
            domain=self._domain,
            sites=Sites(SITES, frozenset({"files.test"}), self._domain),
            health=always_healthy,
            encrypt=no_master,
        )
        server = S3Server(context)
        self._http = HttpServer(server.handle, server._refuse, access_log=None)

    async def allow_target(self, name: str) -> None:
        """Create a target of this name for notifications. No events are sent to it."""
        target = Target(name, "http://target.invalid", b"", False, None, 0)
        await self._targets._table.change(name.encode(), lambda now: target)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop the peer. Fail if one of its tasks has failed."""
        self.loop.run(asyncio.sleep(0))
        assert self.world.failures == [] and not self.objects.pool.dropped

    def run(self, work: Any) -> Any:
        with as_system():
            return self.loop.run_until_complete(work)

    def rows(self) -> dict[bytes, bytes | None]:
        """The metadata and small objects on the first peer's disk."""
        peer = self.world.peers[0]
        return {key: payload_of(peer.stored(key).value) for key in peer.disk.tables["rows"]}

    def ask(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str] | None = None,
        body: bytes = b"",
    ) -> Answer:
        """Sign a request with these headers and send it; return the answer."""
        signed = self.signed(method, target, dict(headers or {}), body)
        return self.send(request_of(method, target, signed, body))

    def signed(self, method: str, target: str, headers: dict[str, str], body: bytes = b"") -> dict[str, str]:
        """Return these headers with a signature of version 4, made now."""
        return signed(method, target, headers, body, self.date)

    @property
    def date(self) -> str:
        """The current time in the format of signatures."""
        now_s = self.world.peers[0].env.wall_us() / 1e6
        return datetime.fromtimestamp(now_s, UTC).strftime("%Y%m%dT%H%M%SZ")

    def send(self, sent: bytes, *, ends: bool = True) -> Answer:
        """Send these bytes on a new connection; return the answer. `ends`: the client then closes its sending side."""
        return self.loop.run_until_complete(self._send(sent, ends))

    async def _send(self, sent: bytes, ends: bool) -> Answer:
        return answer_in(await exchange(self._http, sent, ends))


async def exchange(http: HttpServer, sent: bytes, ends: bool = True, within_s: float = ANSWER_S) -> bytes:
    """Send bytes on a new connection, and return all that the server writes until it closes it."""
    connection = http()
    wire = Wire(connection)
    connection.connection_made(wire)
    async with asyncio.timeout(within_s):
        for at in range(0, len(sent), PIECE_BYTES):
            await wire.reading.wait()
            if wire.is_closing():
                break
            connection.data_received(sent[at : at + PIECE_BYTES])
        if ends and not wire.is_closing():
            await wire.reading.wait()
            if not connection.eof_received():
                wire.close()
        await wire.closed.wait()
    return bytes(wire.sent)


def _at_once(_: Any, work: Any, *arguments: Any) -> asyncio.Future[Any]:
    """Run `work` immediately, in place of a thread."""
    done: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    try:
        done.set_result(work(*arguments))
    except Exception as error:  # noqa: BLE001 - raised where the result is awaited
        done.set_exception(error)
    return done


def request_of(
    method: str, target: str, headers: Iterable[tuple[str, str]] | Mapping[str, str], body: bytes
) -> bytes:
    """The bytes of a request."""
    listed = headers.items() if isinstance(headers, Mapping) else headers
    lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in listed)]
    return "\r\n".join([*lines, "", ""]).encode("utf-8", "surrogateescape") + body


def answer_in(sent: bytes) -> Answer:
    """The final answer on a connection. Fail if there is none."""
    while sent.startswith(b"HTTP/1.1 100 "):
        sent = sent.partition(b"\r\n\r\n")[2]
    head, blank, body = sent.partition(b"\r\n\r\n")
    assert blank, f"no answer: {sent[:200]!r}"
    lines = head.decode("latin-1").split("\r\n")
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines[1:])}
    return Answer(int(lines[0].split()[1]), headers, body)


# --- signatures, made as AWS describes them


def presigned(method: str, path: str, query: Iterable[tuple[str, str]], date: str) -> str:
    """A target with this query and a signature of version 4 that covers only the header Host."""
    scope = f"{date[:8]}/us-east-1/s3/aws4_request"
    told = {
        "X-Amz-Algorithm": "AWS4-HMAC-SHA256",
        "X-Amz-Credential": f"{ACCESS_KEY}/{scope}",
        "X-Amz-Date": date,
        "X-Amz-Expires": "3600",
        "X-Amz-SignedHeaders": "host",
    }
    pairs = sorted((_quoted(name), _quoted(value)) for name, value in (*query, *told.items()))
    listed = "&".join(f"{name}={value}" for name, value in pairs)
    canonical = f"{method}\n{path}\n{listed}\nhost:{HOST}\n\nhost\nUNSIGNED-PAYLOAD"
    return f"{path}?{listed}&X-Amz-Signature={_signature(date, canonical)}"


def signed(
    method: str,
    target: str,
    headers: dict[str, str],
    body: bytes,
    date: str,
    access_key: str = ACCESS_KEY,
    secret_key: str = SECRET_KEY,
) -> dict[str, str]:
    """The headers, with a signature of version 4."""
    path, _, query = target.partition("?")
    sent = {"Host": HOST, "x-amz-date": date, "x-amz-content-sha256": hashlib.sha256(body).hexdigest()}
    sent |= {"Content-Length": str(len(body))} if body or method in ("PUT", "POST") else {}
    sent |= headers
    names = sorted(name.lower() for name in sent)
    values = {name.lower(): " ".join(value.split()) for name, value in sent.items()}
    parts = (part.partition("=")[::2] for part in query.split("&") if part)
    decoded = ([unquote(text.replace("+", " "), errors="surrogateescape") for text in part] for part in parts)
    pairs = sorted((_quoted(name), _quoted(value)) for name, value in decoded)
    canonical = "\n".join(
        [
            method,
            path,
            "&".join(f"{name}={value}" for name, value in pairs),
            *(f"{name}:{values[name]}" for name in names),
            "",
            ";".join(names),
            sent["x-amz-content-sha256"],
        ]
    )
    scope = f"{date[:8]}/us-east-1/s3/aws4_request"
    signature = _signature(date, canonical, secret_key)
    claim = f"Credential={access_key}/{scope}, SignedHeaders={';'.join(names)}, Signature={signature}"
    return sent | {"Authorization": f"AWS4-HMAC-SHA256 {claim}"}


def _signature(date: str, canonical: str, secret_key: str = SECRET_KEY) -> str:
    digest = hashlib.sha256(_bytes(canonical)).hexdigest()
    text = f"AWS4-HMAC-SHA256\n{date}\n{date[:8]}/us-east-1/s3/aws4_request\n{digest}"
    return hmac.new(signing_key(date, secret_key), _bytes(text), "sha256").hexdigest()


def _quoted(text: str) -> str:
    return quote(text, safe="", errors="surrogateescape")


def signing_key(date: str, secret_key: str = SECRET_KEY) -> bytes:
    key = _bytes("AWS4" + secret_key)
    for part in (date[:8], "us-east-1", "s3", "aws4_request"):
        key = hmac.new(key, part.encode(), "sha256").digest()
    return key


def _bytes(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")
