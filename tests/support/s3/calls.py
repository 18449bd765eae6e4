"""S3 requests without a server: as common clients send them, and as handlers get them."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping
from types import SimpleNamespace
from typing import Any
from unittest import mock
from urllib.parse import urlsplit

import boto3
from aiohttp import HttpVersion11
from botocore.awsrequest import AWSResponse
from botocore.config import Config
from multidict import CIMultiDict, CIMultiDictProxy

from peer.gateway.http.accounting import OTHER, Requests
from peer.gateway.http.context import Call
from peer.gateway.http.limits import HttpLimits

ACCESS_KEY = "AKIDEXAMPLE"
SECRET_KEY = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"


def secret_of(access_key: str) -> str | None:
    return SECRET_KEY if access_key == ACCESS_KEY else None


class Wire(SimpleNamespace):
    """A request with `method`, `target` (path and query), `headers` and `body`."""

    method: str
    target: str
    headers: CIMultiDict[str]
    body: bytes


class Recorder:
    """A boto3 client whose requests are recorded and not sent."""

    def __init__(self, url: str = "http://127.0.0.1:7400", region: str = "us-east-1", **config: Any) -> None:
        self.sent: list[Wire] = []
        self.client: Any = boto3.client(
            "s3",
            endpoint_url=url,
            region_name=region,
            aws_access_key_id=ACCESS_KEY,
            aws_secret_access_key=SECRET_KEY,
            config=Config(**config),
        )
        self.client.meta.events.register("before-send", self._record)

    def _record(self, request: Any, **_: Any) -> AWSResponse:
        url = urlsplit(request.url)
        headers = CIMultiDict({"Host": url.netloc})
        for name, value in request.headers.items():
            headers[name] = value.decode() if isinstance(value, bytes) else str(value)
        body = request.body or b""
        body = body if isinstance(body, bytes | bytearray) else body.read()
        if "Content-Length" not in headers and "Transfer-Encoding" not in headers:
            headers["Content-Length"] = str(len(body))
        target = url.path + (f"?{url.query}" if url.query else "")
        self.sent.append(Wire(method=request.method, target=target, headers=headers, body=bytes(body)))
        return AWSResponse(request.url, 200, {}, mock.Mock(stream=lambda: [b""], read=lambda *_: b""))

    def send(self, operation: str, **arguments: Any) -> Wire:
        """Return the request that a method of the client would send. Its errors about the empty answer are ignored."""
        self.sent.clear()
        try:
            getattr(self.client, operation)(**arguments)
        except Exception:
            if not self.sent:
                raise
        return self.sent[0]


class Content:
    """The body of a request, in the pieces in which it arrives."""

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces = deque(piece for piece in pieces if piece)

    def is_eof(self) -> bool:
        """All of it has arrived."""
        return True

    async def readany(self) -> bytes:
        return self._pieces.popleft() if self._pieces else b""

    async def read(self, most: int) -> bytes:
        piece = await self.readany()
        if len(piece) > most:
            self._pieces.appendleft(piece[most:])
        return piece[:most]


def call_of(
    method: str,
    target: str,
    headers: Mapping[str, str] | Iterable[tuple[str, str]] = (),
    pieces: Iterable[bytes] = (),
) -> Call[Any]:
    """The `Call` that a handler gets, with the body in these pieces."""
    length = CIMultiDict(headers).get("Content-Length")
    request: Any = SimpleNamespace(
        method=method,
        raw_path=target,
        headers=CIMultiDictProxy(CIMultiDict(headers)),
        content=Content(pieces),
        content_length=None if length is None else int(length),
        transport=None,
        version=HttpVersion11,
    )
    transfers = SimpleNamespace(active={}, limits=HttpLimits(), requests=Requests("s3", {OTHER: ""}))
    context: Any = SimpleNamespace(transfers=transfers)
    return Call(request, context, "request-1", method, {})


def call_for(wire: Wire, piece_bytes: int = 2**16) -> Call[Any]:
    pieces = [wire.body[at : at + piece_bytes] for at in range(0, len(wire.body), piece_bytes)]
    return call_of(wire.method, wire.target, wire.headers, pieces)


def run[T](work: Callable[[], Awaitable[T]]) -> T:
    async def main() -> T:
        return await work()

    return asyncio.run(main())
