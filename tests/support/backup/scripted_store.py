"""An S3 store on loopback that answers as it is told, and so can misbehave."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

from peer.services.backup.target.opening import open_store
from peer.services.backup.target.store import Address, Credentials, Store

KEYS = Credentials("the-access-key", "the-secret-key")


@dataclass
class Heard:
    method: str
    target: str
    headers: dict[str, str]
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    body: bytes = b""

    async def read(self) -> None:
        if "expect" in self.headers:
            self.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        self.body = await self.reader.readexactly(int(self.headers.get("content-length", 0)))


Step = bytes | Callable[[Heard], Awaitable[bytes]]
"""What is sent after the request was read; or a function that reads it. Then the connection is closed."""


def reply(status: int = 200, body: str | bytes = b"", **headers: object) -> bytes:
    content = body.encode() if isinstance(body, str) else body
    told = {"content_length": len(content), "connection": "close", "etag": '"e"'} | headers
    lines = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in told.items() if value != "")
    return f"HTTP/1.1 {status} X\r\n{lines}\r\n".encode() + content


def refusal(status: int, code: str, message: str = "", **headers: object) -> bytes:
    return reply(status, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>", **headers)


def listing(*keys: str, size: int = 1, token: str | None = None) -> bytes:
    """`token`: it is truncated."""
    rest = f"<Size>{size}</Size><LastModified>2026-01-02T03:04:05.000Z</LastModified>"
    inside = "".join(f"<Contents><Key>{key}</Key>{rest}</Contents>" for key in keys)
    if token is not None:
        inside += f"<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>"
    return reply(200, f"<ListBucketResult><EncodingType>url</EncodingType>{inside}</ListBucketResult>")


@asynccontextmanager
async def scripted(
    *steps: Step,
    tls: ssl.SSLContext | None = None,
    scheme: str = "http",
    keys: Credentials = KEYS,
    **options: Any,
) -> AsyncIterator[tuple[Store, list[Heard]]]:
    """Yield a store whose requests get these answers, the last one again and again, and the requests so far."""
    heard: list[Heard] = []
    tasks: list[asyncio.Task[None]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            with suppress(OSError, EOFError):
                if not (first := await reader.readexactly(1)).isupper():
                    writer.write(reply(400))  # TLS at a plain port
                    return
                line, *lines = (first + await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                headers = {name.lower(): value for name, value in (one.split(": ", 1) for one in lines)}
                heard.append(request := Heard(*line.split()[:2], headers, reader, writer))
                if isinstance(step := steps[min(len(heard), len(steps)) - 1], bytes):
                    await request.read()
                writer.write(step if isinstance(step, bytes) else await step(request))
        finally:
            writer.close()

    server = await asyncio.start_server(
        lambda *ends: tasks.append(asyncio.create_task(serve(*ends))), "127.0.0.1", 0, ssl=tls
    )
    address = Address.parse(f"{scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}/bucket")
    store = open_store(address, keys, **options)
    try:
        yield store, heard
    finally:
        await store.close()
        server.close()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def blocks_of(
    data: bytes, size: int = 1 << 20, then: BaseException | None = None
) -> AsyncIterator[bytes]:
    for at in range(0, len(data), size):
        yield data[at : at + size]
    if then is not None:
        raise then
