"""Signed requests to one bucket of an S3 store, with deadlines and retries.

Only the given keys are used. No redirect is followed and no proxy asked, so that the caller's guard sees every address.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import os
import random
import re
import socket
import ssl
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import IO, Any, Final, NamedTuple
from urllib.parse import quote

import aiohttp
from aiohttp.abc import AbstractResolver, AbstractStreamWriter
from aiohttp.connector import Connection
from yarl import URL

from peer.backup.target.s3_faults import Fault, Refusal, fault_of
from peer.backup.target.store import Address, Credentials, TargetError
from peer.base.authorities import as_named, expires_soon
from peer.base.sigv4 import UNSIGNED, V4, signature_of, signing_key, text_to_sign
from peer.base.system import TCP_USER_TIMEOUT
from peer.errors import invalid_argument

Sockets = Callable[[Any], socket.socket]
"""Makes the socket for an entry of getaddrinfo, or refuses it with EACCES."""
CONNECT_S: Final = 10.0
STALL_S: Final = 60.0
"""In this time a slice must move, or an answer come."""
SLICE_BYTES: Final = 128 << 10
RETRY_DELAYS_S: Final = (0.1, 0.5, 2.0)
"""Before each further attempt; a store that throttles gets four times as much."""
MAX_MEMORY_BYTES: Final = 16 << 20
"""A larger body waits in a file."""
ANSWER_BYTES: Final = 16 << 20
ERROR_BYTES: Final = 64 << 10
COPY_SOURCE: Final = "x-amz-copy-source"
_SIGNED: Final = ("content-md5", "x-amz-")


class Body:
    """What a request sends. It is gathered first, because its MD5 goes ahead of it (buckets with object lock insist), and
    because it may be sent again."""

    def __init__(self, spool: Path | None = None) -> None:
        self.size = 0
        self._md5 = hashlib.md5(usedforsecurity=False)
        self._spool = spool
        self._held: list[memoryview] = []
        self._spooled = 0
        self._file: IO[bytes] | None = None

    async def add(self, data: bytes | memoryview) -> None:
        self._held.append(memoryview(data))
        self.size += len(data)
        if self.size - self._spooled > MAX_MEMORY_BYTES:
            with self._spooling():
                await asyncio.to_thread(self._spill)

    async def finish(self) -> str:
        """Return the value of Content-MD5. Call it once."""
        if self.size > SLICE_BYTES:
            await asyncio.to_thread(self._hash)
        else:
            self._hash()
        return base64.b64encode(self._md5.digest()).decode()

    async def slices(self) -> AsyncIterator[bytes | memoryview]:
        if self._file is not None:
            for at in range(0, self._spooled, SLICE_BYTES):
                yield await asyncio.to_thread(os.pread, self._file.fileno(), SLICE_BYTES, at)
        for block in self._held:
            for at in range(0, len(block), SLICE_BYTES):
                yield block[at : at + SLICE_BYTES]

    def close(self) -> None:
        self._held = []
        if self._file is not None:
            with suppress(OSError):
                self._file.close()

    def _hash(self) -> None:
        for block in self._held:
            self._md5.update(block)

    def _spill(self) -> None:
        self._file = self._file or tempfile.TemporaryFile(dir=self._spool)  # noqa: SIM115
        self._hash()
        self._file.writelines(self._held)
        self._file.flush()
        self._held, self._spooled = [], self.size

    @contextmanager
    def _spooling(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            where = self._spool or "the folder for temporary files (TMPDIR)"
            raise TargetError(
                f"a part of a very large object cannot be kept in {where}: {error.strerror}; make room there"
            ) from None


class _Sending(aiohttp.Payload):
    """A body as aiohttp takes it. aiohttp may write it twice, if a kept connection turns out to be closed."""

    def __init__(self, body: Body, moved: Callable[[], None]) -> None:
        super().__init__(body, content_type="application/octet-stream")
        self._body, self._moved = body, moved

    @property
    def size(self) -> int:
        return self._body.size

    async def write(self, writer: AbstractStreamWriter) -> None:
        try:
            async for data in self._body.slices():
                await writer.write(data)
                self._moved()
                if len(data) == SLICE_BYTES:
                    await asyncio.sleep(0)  # a write to a fast store never waits
        except (
            asyncio.CancelledError
        ):  # the store has refused, and a close would wait until it reads the rest
            if transport := getattr(writer, "transport", None):
                transport.abort()
            raise

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        raise TypeError("a body is not text")


@dataclass(slots=True)
class Request:
    method: str
    name: str = ""
    query: Mapping[str, str] = field(default_factory=dict)
    body: Body | None = None
    headers: dict[str, str] = field(default_factory=dict)
    patience: float = 1
    """Multiplies STALL_S."""


class Answer(NamedTuple):
    headers: Mapping[str, str]
    body: bytes


class _Connector(aiohttp.TCPConnector):
    """Shows the certificate of each connection that it hands out. A short answer has given its own back at once."""

    on_certificate: Callable[[Mapping[str, Any]], None]

    async def connect(self, *arguments: Any, **options: Any) -> Connection:
        connection = await super().connect(*arguments, **options)
        if connection.transport and (certificate := connection.transport.get_extra_info("peercert")):
            self.on_certificate(certificate)
        return connection


_seconds_of = lru_cache(16)(ssl.cert_time_to_seconds)


class BucketClient:
    def __init__(
        self,
        address: Address,
        credentials: Credentials,
        sockets: Sockets | None,
        resolver: Callable[[], AbstractResolver] | None,
        clock_us: Callable[[], int] | None = None,
    ) -> None:
        """Raises Invalid for credentials that cannot be right."""
        if not credentials.access_key or not credentials.secret_key:
            raise invalid_argument(f"{address} needs a credentials file with access_key and secret_key")
        if not re.fullmatch(r"[!-~]+", credentials.access_key) or not credentials.secret_key.isprintable():
            raise invalid_argument(
                "the access key or its secret has characters that no key has; copy them again"
            )
        if not re.fullmatch(r"[A-Za-z0-9_-]{0,63}", credentials.region):
            raise invalid_argument("the region is not a name like eu-central-1")
        self._address = address
        self._now_s: Callable[[], float] = (lambda: clock_us() / 1e6) if clock_us else time.time
        self._credentials = credentials
        self._sockets, self._resolver = sockets, resolver
        self._host = address.endpoint.partition("://")[2]
        named = re.match(r"s3[.-]([a-z]{2}-[a-z-]+-[0-9]+)\.", self._host)
        self._region = credentials.region or (named[1] if named else "us-east-1")
        self._trust = _trusting(credentials.ca) if credentials.ca else True
        authorities = self._trust.get_ca_certs() if isinstance(self._trust, ssl.SSLContext) else []
        self._trusted_until_s = max((_seconds_of(str(one["notAfter"])) for one in authorities), default=0)
        self._session: aiohttp.ClientSession | None = None
        self.expires_s = 0
        """See `expiry_of`."""

    async def ask(self, request: Request) -> Answer:
        """Send a request until it succeeds or its attempts are used up. Raises Fault."""
        if request.body is not None:
            request.headers["content-md5"] = await request.body.finish()
        pauses = iter(RETRY_DELAYS_S)
        while True:
            try:
                async with await self.begin(request) as answer:
                    body = await self._all(request, answer, ANSWER_BYTES)
                    if len(body) >= ANSWER_BYTES:
                        raise Fault("the store's answer has no end")
                    may_fail_late = request.method == "POST" or COPY_SOURCE in request.headers
                    if may_fail_late and re.search(rb"<Error[ >]", body):  # after the status 200
                        raise Refusal.read(answer.status, answer.headers, body).fault(self._now_s())
                    return Answer(answer.headers, body)
            except Fault as fault:
                await pause(fault, pauses)
                if request.body is not None and request.body.size > SLICE_BYTES:
                    # A store that refuses a large body may hang up before its reason is read.
                    request.headers |= {"expect": "100-continue", "connection": "close"}

    async def begin(self, request: Request) -> aiohttp.ClientResponse:
        """One attempt, up to the headers of a successful answer. Raises Fault."""
        for last in (False, True):
            region = self._region
            answer = await self._send(request, region)
            if 200 <= answer.status < 300:
                return answer
            async with answer:
                body = await self._all(request, answer, ERROR_BYTES)
            refusal = Refusal.read(answer.status, answer.headers, body)
            if last or refusal.status != 400 or refusal.region in ("", region):
                break
            self._region = refusal.region
        raise refusal.fault(self._now_s())

    async def block(self, request: Request, answer: aiohttp.ClientResponse) -> bytes:
        """The next slice or more of an answer; less only at its end. Raises Fault."""
        found, size = [], 0
        with _attempt(request):
            async with asyncio.timeout(STALL_S * request.patience):
                while size < SLICE_BYTES and (data := await answer.content.readany()):
                    found.append(data)
                    size += len(data)
        return b"".join(found)

    def path_of(self, name: str) -> str:
        """The encoded path of a file, or for "" that of the bucket."""
        return f"/{self._address.bucket}{name and quote(f'/{self._address.prefix}{name}')}"

    def failed(self, verb: str, name: str, fault: Fault) -> TargetError:
        """The error for a caller. A store may quote the request, so the keys are taken out of its words."""
        theirs = fault.said
        for key in (self._credentials.secret_key, self._credentials.access_key):
            theirs = theirs.replace(key, "...")
        theirs = "".join(one if one.isprintable() else " " for one in theirs[:300])
        where = f"{self._address}/{name}".removesuffix("/")
        answered = f" (it answered {theirs})" if theirs else ""
        return TargetError(f"cannot {verb} {where}: {fault}{answered}", fault.cause)

    async def close(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    async def _all(self, request: Request, answer: aiohttp.ClientResponse, most: int) -> bytes:
        body = bytearray()
        while len(body) < most and (block := await self.block(request, answer)):
            body += block
        return bytes(body)

    async def _send(self, request: Request, region: str) -> aiohttp.ClientResponse:
        url, headers = self._signed(request, region)
        wait_s = STALL_S * request.patience
        with _attempt(request):
            async with asyncio.timeout(wait_s) as deadline:

                def moved() -> None:
                    with suppress(RuntimeError):  # the answer has come already
                        deadline.reschedule(asyncio.get_running_loop().time() + wait_s)

                data = request.body and _Sending(request.body, moved)
                return await self._connected().request(
                    request.method, url, headers=headers, data=data, allow_redirects=False
                )

    def _signed(self, request: Request, region: str) -> tuple[URL, dict[str, str]]:
        path = self.path_of(request.name)
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(request.query.items()))
        date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(self._now_s()))
        signed = {"host": self._host, "x-amz-content-sha256": UNSIGNED, "x-amz-date": date}
        signed |= {name: value for name, value in request.headers.items() if name.startswith(_SIGNED)}
        signed = dict(sorted(signed.items()))
        names, lines = ";".join(signed), "".join(f"{name}:{value}\n" for name, value in signed.items())
        scope = f"{date[:8]}/{region}/s3/aws4_request"
        text = text_to_sign(date, scope, f"{request.method}\n{path}\n{query}\n{lines}\n{names}\n{UNSIGNED}")
        signature = signature_of(signing_key(self._credentials.secret_key, date[:8], region), text)
        signed["authorization"] = (
            f"{V4} Credential={self._credentials.access_key}/{scope}, SignedHeaders={names}, Signature={signature}"
        )
        url = URL(f"{self._address.endpoint}{path}{query and '?'}{query}", encoded=True)
        return url, request.headers | signed

    def _socket(self, info: Any) -> socket.socket:
        """The kernel ends a connection whose bytes nobody takes. Otherwise it would outlive its request."""
        made = self._sockets(info) if self._sockets else socket.socket(*info[:3])
        with suppress(OSError):
            made.setsockopt(socket.IPPROTO_TCP, TCP_USER_TIMEOUT, int(2000 * STALL_S))
        return made

    def _note_expiry(self, certificate: Mapping[str, Any]) -> None:
        """Requests fail once the certificate has expired, or the last authority of the CA file."""
        ends_s, now_s = _seconds_of(certificate["notAfter"]), self._now_s()
        if expires_soon(ends_s - now_s, ends_s - _seconds_of(certificate["notBefore"])):
            self.expires_s = ends_s
        elif self._trusted_until_s and expires_soon(self._trusted_until_s - now_s):
            self.expires_s = self._trusted_until_s
        else:
            self.expires_s = 0

    def _connected(self) -> aiohttp.ClientSession:
        if self._session is None:
            connector = _Connector(
                ssl=self._trust,
                limit=0,  # callers bound their requests, and a wait for a connection would look like a slow store
                resolver=self._resolver() if self._resolver else None,
                socket_factory=self._socket,
            )
            connector.on_certificate = self._note_expiry
            self._session = aiohttp.ClientSession(
                connector=connector,
                timeout=aiohttp.ClientTimeout(connect=CONNECT_S),
                cookie_jar=aiohttp.DummyCookieJar(),
                headers={"User-Agent": "Atoll", "Accept-Encoding": "identity"},
                auto_decompress=False,
                read_bufsize=SLICE_BYTES,
            )
        return self._session


async def pause(fault: Fault, pauses: Iterator[float]) -> None:
    """Wait before the next attempt, or raise the fault if there is none."""
    if not fault.passing or (pause_s := next(pauses, None)) is None:
        raise fault
    await asyncio.sleep(pause_s * random.uniform(0.5, 1) * (4 if fault.cause == "throttled" else 1))


@contextmanager
def _attempt(request: Request) -> Iterator[None]:
    try:
        yield
    except (OSError, aiohttp.ClientError) as error:
        raise fault_of(error, STALL_S * request.patience) from None


def _trusting(ca: str) -> ssl.SSLContext:
    certificates = re.findall(r"-----BEGIN CERTIFICATE-----[ -~\s]+?-----END CERTIFICATE-----", ca, re.ASCII)
    if certificates:
        with suppress(ssl.SSLError):
            return as_named(ssl.create_default_context(cadata="\n".join(certificates)))
    raise invalid_argument("the CA file holds no certificate as PEM, or a damaged one")
