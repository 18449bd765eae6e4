"""The HTTP client for a backup in an S3 bucket: it signs requests, enforces deadlines, and retries.

It uses only the credentials that it is given, never those of the environment. It follows no redirect and uses no proxy,
so that the caller's `Sockets` function can check every address that it connects to.
"""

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

from atoll.errors import invalid_argument
from peer.base.authorities import as_named, expires_soon
from peer.base.sigv4 import UNSIGNED, authorization
from peer.base.system import TCP_USER_TIMEOUT
from peer.base.throttling import Patience, SharedPause
from peer.services.backup.target.s3_faults import NOT_S3, Fault, Refusal, fault_of
from peer.services.backup.target.store import Address, Credentials, TargetError

Sockets = Callable[[Any], socket.socket]
"""Creates the socket for a result of getaddrinfo, or refuses the address with EACCES."""
CONNECT_S: Final = 10.0
STALL_S: Final = 60.0
"""A request fails if, for this long, neither SLICE_BYTES were transferred nor the response arrived."""
SLICE_BYTES: Final = 128 << 10
RETRY_DELAYS_S: Final = (0.1, 0.5, 2.0)
"""The longest pause before each retry. A store that throttles gets those of `peer.base.throttling` instead."""
MAX_MEMORY_BYTES: Final = 16 << 20
"""A larger request body is buffered in a temporary file."""
MAX_RESPONSE_BYTES: Final = 16 << 20
MAX_ERROR_BYTES: Final = 64 << 10
COPY_SOURCE: Final = "x-amz-copy-source"
_SIGNED_HEADERS: Final = ("content-md5", "x-amz-")


class Body:
    """A buffered request body, in memory or in a temporary file in `spool`.

    It cannot be streamed, because its MD5 is sent ahead of it (buckets with object lock require that), and because a
    retry sends it again.
    """

    def __init__(self, spool: Path | None = None) -> None:
        self.size = 0
        self._md5 = hashlib.md5(usedforsecurity=False)
        self._spool = spool
        self._in_memory: list[memoryview] = []
        self._spilled_bytes = 0
        self._file: IO[bytes] | None = None

    async def add(self, data: bytes | memoryview) -> None:
        self._in_memory.append(memoryview(data))
        self.size += len(data)
        if self.size - self._spilled_bytes > MAX_MEMORY_BYTES:
            with self._translate_spool_errors():
                await asyncio.to_thread(self._spill)

    async def finish(self) -> str:
        """Return the value of Content-MD5. Call it once."""
        if self.size > SLICE_BYTES:
            await asyncio.to_thread(self._update_md5)
        else:
            self._update_md5()
        return base64.b64encode(self._md5.digest()).decode()

    async def slices(self) -> AsyncIterator[bytes | memoryview]:
        if self._file is not None:
            for offset in range(0, self._spilled_bytes, SLICE_BYTES):
                yield await asyncio.to_thread(os.pread, self._file.fileno(), SLICE_BYTES, offset)
        for block in self._in_memory:
            for offset in range(0, len(block), SLICE_BYTES):
                yield block[offset : offset + SLICE_BYTES]

    def close(self) -> None:
        self._in_memory = []
        if self._file is not None:
            with suppress(OSError):
                self._file.close()

    def _update_md5(self) -> None:
        for block in self._in_memory:
            self._md5.update(block)

    def _spill(self) -> None:
        self._file = self._file or tempfile.TemporaryFile(dir=self._spool)  # noqa: SIM115
        self._update_md5()
        self._file.writelines(self._in_memory)
        self._file.flush()
        self._in_memory, self._spilled_bytes = [], self.size

    @contextmanager
    def _translate_spool_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            where = self._spool or "the folder for temporary files (TMPDIR)"
            raise TargetError(
                f"a part of a very large object cannot be kept in {where}: {error.strerror}; make room there"
            ) from None


class _BodyPayload(aiohttp.Payload):
    """Adapts a `Body` to aiohttp, which may write it twice if a reused connection turns out to be closed."""

    def __init__(self, body: Body, on_progress: Callable[[], None]) -> None:
        super().__init__(body, content_type="application/octet-stream")
        self._body, self._on_progress = body, on_progress

    @property
    def size(self) -> int:
        return self._body.size

    async def write(self, writer: AbstractStreamWriter) -> None:
        try:
            async for data in self._body.slices():
                await writer.write(data)
                self._on_progress()
                if len(data) == SLICE_BYTES:
                    await asyncio.sleep(0)  # a write to a fast store never waits
        except asyncio.CancelledError:
            # The store has refused the request. A normal close would wait until it has read the rest.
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
    timeout_factor: float = 1
    """Multiplies STALL_S."""


class Response(NamedTuple):
    headers: Mapping[str, str]
    body: bytes


class _Connector(aiohttp.TCPConnector):
    """Reports the TLS certificate of each connection. Asking the response would fail if it is short, and so already done."""

    def __init__(self, on_certificate: Callable[[Mapping[str, Any]], None], **options: Any) -> None:
        super().__init__(**options)
        self._on_certificate = on_certificate

    async def connect(self, *arguments: Any, **options: Any) -> Connection:
        connection = await super().connect(*arguments, **options)
        if connection.transport and (certificate := connection.transport.get_extra_info("peercert")):
            self._on_certificate(certificate)
        return connection


_cert_time_s = lru_cache(16)(ssl.cert_time_to_seconds)


class BucketClient:
    def __init__(
        self,
        address: Address,
        credentials: Credentials,
        sockets: Sockets | None,
        resolver: Callable[[], AbstractResolver] | None,
        clock_us: Callable[[], int] | None = None,
    ) -> None:
        """Raises Invalid for malformed credentials."""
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
        region_in_host = re.match(r"s3[.-]([a-z]{2}-[a-z-]+-[0-9]+)\.", self._host)
        self._region = credentials.region or (region_in_host[1] if region_in_host else "us-east-1")
        self._trust = _ssl_context_for(credentials.ca) if credentials.ca else True
        authorities = self._trust.get_ca_certs() if isinstance(self._trust, ssl.SSLContext) else []
        self._trusted_until_s = max(
            (_cert_time_s(str(authority["notAfter"])) for authority in authorities), default=0
        )
        self._session: aiohttp.ClientSession | None = None
        self._pause = SharedPause()
        self.expires_s = 0
        """The Unix time at which the store's certificate or its authority expires, if that is soon; else 0."""

    async def call(self, request: Request) -> Response:
        """Send a request with retries, and return the complete response. Raises Fault."""
        if request.body is not None:
            request.headers["content-md5"] = await request.body.finish()
        delays = iter(RETRY_DELAYS_S)
        while True:
            try:
                async with await self.begin(request) as response:
                    body = await self._read_body(request, response, MAX_RESPONSE_BYTES)
                    if len(body) >= MAX_RESPONSE_BYTES:
                        raise Fault("the store's answer has no end")
                    # For these requests, S3 can report an error in the body of a 200 response.
                    may_fail_late = request.method == "POST" or COPY_SOURCE in request.headers
                    if may_fail_late and re.search(rb"<Error[ >]", body):
                        raise Refusal.parse(response.status, response.headers, body).to_fault(self._now_s())
                    return Response(response.headers, body)
            except Fault as fault:
                await wait_to_retry(fault, delays)
                _expect_refusal(request)

    async def begin(self, request: Request) -> aiohttp.ClientResponse:
        """Return once the headers of a successful response have arrived. Repeats the request only while the store asks
        for pauses. Raises Fault."""
        patience, now_s = Patience(self._pause), asyncio.get_running_loop().time
        while True:
            if left_s := self._pause.left_s(now_s()):
                await asyncio.sleep(left_s)
                continue  # a request that was in flight may have extended the pause
            try:
                return await self._attempt(request)
            except Fault as fault:
                if (
                    not fault.asks_for_pause
                    or (pause_s := patience.refused(fault.retry_after_s, now_s())) is None
                ):
                    fault.is_transient &= not fault.asks_for_pause  # it has had its retries
                    raise
            await asyncio.sleep(pause_s)
            _expect_refusal(request)

    async def _attempt(self, request: Request) -> aiohttp.ClientResponse:
        """If the store asks for another region, the request is signed for that region and sent once more."""
        for is_last_try in (False, True):
            region = self._region
            response = await self._send(request, region)
            if 200 <= response.status < 300:
                return response
            async with response:
                body = await self._read_body(request, response, MAX_ERROR_BYTES)
            refusal = Refusal.parse(response.status, response.headers, body)
            if is_last_try or refusal.status != 400 or refusal.region in ("", region):
                break
            self._region = refusal.region
        raise refusal.to_fault(self._now_s())

    async def read_block(self, request: Request, response: aiohttp.ClientResponse) -> bytes:
        """Read at least SLICE_BYTES of a response; fewer only at its end. Raises Fault."""
        chunks, size = [], 0
        with _translate_connection_errors(request):
            async with asyncio.timeout(STALL_S * request.timeout_factor):
                while size < SLICE_BYTES and (data := await response.content.readany()):
                    chunks.append(data)
                    size += len(data)
        return b"".join(chunks)

    def path_of(self, name: str) -> str:
        """Return the URL path of a file, or of the bucket if `name` is empty."""
        return f"/{self._address.bucket}{name and quote(f'/{self._address.prefix}{name}')}"

    def to_target_error(self, verb: str, name: str, fault: Fault) -> TargetError:
        """Build the error for the user. The store's text may quote the request, so the keys are removed from it."""
        quoted = fault.store_text
        for key in (self._credentials.secret_key, self._credentials.access_key):
            quoted = quoted.replace(key, "...")
        quoted = "".join(char if char.isprintable() else " " for char in quoted[:300])
        where = f"{self._address}/{name}".removesuffix("/")
        answered = f" (it answered {quoted})" if quoted else ""
        # If the host's name has the bucket, the store takes a listing for a request about one key. A store that ignores
        # that name takes the prefix for the bucket.
        is_not_a_listing = verb == "list" and (
            fault.code == "NoSuchKey" or fault.is_refusal or str(fault) == NOT_S3
        )
        advice = self._address.virtual_host_advice() if is_not_a_listing or fault.cause == "no-bucket" else ""
        return TargetError(f"cannot {verb} {where}: {fault}{answered}{advice and f'; {advice}'}", fault.cause)

    async def close(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    async def _read_body(self, request: Request, response: aiohttp.ClientResponse, max_bytes: int) -> bytes:
        body = bytearray()
        while len(body) < max_bytes and (block := await self.read_block(request, response)):
            body += block
        return bytes(body)

    async def _send(self, request: Request, region: str) -> aiohttp.ClientResponse:
        url, headers = self._sign(request, region)
        wait_s = STALL_S * request.timeout_factor
        with _translate_connection_errors(request):
            async with asyncio.timeout(wait_s) as deadline:

                def on_progress() -> None:
                    with suppress(RuntimeError):  # the response has already arrived
                        deadline.reschedule(asyncio.get_running_loop().time() + wait_s)

                data = request.body and _BodyPayload(request.body, on_progress)
                return await self._get_session().request(
                    request.method, url, headers=headers, data=data, allow_redirects=False
                )

    def _sign(self, request: Request, region: str) -> tuple[URL, dict[str, str]]:
        """Return the URL and the headers, signed with AWS Signature Version 4."""
        path = self.path_of(request.name)
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(request.query.items()))
        date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(self._now_s()))
        signed = {"host": self._host, "x-amz-content-sha256": UNSIGNED, "x-amz-date": date}
        signed |= {name: value for name, value in request.headers.items() if name.startswith(_SIGNED_HEADERS)}
        keys, target = self._credentials, f"{request.method}\n{path}\n{query}"
        signed["authorization"] = authorization(keys.access_key, keys.secret_key, region, target, signed)
        url = URL(f"{self._address.endpoint}{path}{query and '?'}{query}", encoded=True)
        return url, request.headers | signed

    def _create_socket(self, info: Any) -> socket.socket:
        """Create a socket that the kernel closes if the store stops reading. Otherwise it would outlive its request."""
        sock = self._sockets(info) if self._sockets else socket.socket(*info[:3])
        with suppress(OSError):
            timeout_ms = int(2 * STALL_S * 1000)
            sock.setsockopt(socket.IPPROTO_TCP, TCP_USER_TIMEOUT, timeout_ms)
        return sock

    def _note_expiry(self, certificate: Mapping[str, Any]) -> None:
        """Update `expires_s`. Requests will fail once the certificate expires, or the last authority in the CA file."""
        ends_s, now_s = _cert_time_s(certificate["notAfter"]), self._now_s()
        if expires_soon(ends_s - now_s, ends_s - _cert_time_s(certificate["notBefore"])):
            self.expires_s = ends_s
        elif self._trusted_until_s and expires_soon(self._trusted_until_s - now_s):
            self.expires_s = self._trusted_until_s
        else:
            self.expires_s = 0

    def _get_session(self) -> aiohttp.ClientSession:
        if self._session is None:
            connector = _Connector(
                self._note_expiry,
                ssl=self._trust,
                limit=0,  # callers limit their requests, and a wait for a connection would look like a slow store
                resolver=self._resolver() if self._resolver else None,
                socket_factory=self._create_socket,
            )
            self._session = aiohttp.ClientSession(
                connector=connector,
                timeout=aiohttp.ClientTimeout(connect=CONNECT_S),
                cookie_jar=aiohttp.DummyCookieJar(),
                headers={"User-Agent": "Atoll", "Accept-Encoding": "identity"},
                auto_decompress=False,
                read_bufsize=SLICE_BYTES,
            )
        return self._session


def _expect_refusal(request: Request) -> None:
    """Ask before a large body is sent again: a store that refuses it may hang up before its reason is read."""
    if request.body is not None and request.body.size > SLICE_BYTES:
        request.headers |= {"expect": "100-continue", "connection": "close"}


async def wait_to_retry(fault: Fault, delays: Iterator[float]) -> None:
    """Sleep before the next attempt. Raise the fault if it is permanent or no attempts are left."""
    if not fault.is_transient or (delay_s := next(delays, None)) is None:
        raise fault
    await asyncio.sleep(delay_s * random.uniform(0.5, 1))


@contextmanager
def _translate_connection_errors(request: Request) -> Iterator[None]:
    try:
        yield
    except (OSError, aiohttp.ClientError) as error:
        raise fault_of(error, STALL_S * request.timeout_factor) from None


def _ssl_context_for(ca: str) -> ssl.SSLContext:
    certificates = re.findall(r"-----BEGIN CERTIFICATE-----[ -~\s]+?-----END CERTIFICATE-----", ca, re.ASCII)
    if certificates:
        with suppress(ssl.SSLError):
            return as_named(ssl.create_default_context(cadata="\n".join(certificates)))
    raise invalid_argument("the CA file holds no certificate as PEM, or a damaged one")
