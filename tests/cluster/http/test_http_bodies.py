"""Large bodies are read in batches, which hold back no byte for good."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from unittest.mock import MagicMock

import pytest
import uvloop
from aiohttp import web

from peer.errors import Invalid
from peer.http import bodies
from peer.http.bodies import BATCH_BYTES, Body

SIZE = 2 * BATCH_BYTES


@asynccontextmanager
async def upload() -> AsyncIterator[tuple[asyncio.StreamWriter, Body, asyncio.Task[bytes], socket.socket]]:
    """The client, the body, its first read, which waits, and the server's socket."""
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    arrived: asyncio.Future[web.BaseRequest] = loop.create_future()

    async def handle(request: web.BaseRequest) -> web.Response:
        arrived.set_result(request)
        await ended.wait()
        return web.Response()

    with closing(await loop.create_server(web.Server(handle), "127.0.0.1", 0)) as server:
        _, client = await asyncio.open_connection(*server.sockets[0].getsockname())
        client.write(b"PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % SIZE)
        request = await arrived
        body = Body(request, MagicMock())
        reading = asyncio.create_task(body.read())
        await asyncio.sleep(0)
        try:
            async with asyncio.timeout(30):
                yield client, body, reading, request.get_extra_info("socket")
        finally:
            ended.set()
            client.close()
            request.protocol.force_close()


def test_a_slow_clients_bytes_arrive_without_a_full_batch() -> None:
    async def main() -> None:
        async with upload() as (client, _, reading, _):
            client.write(b"a")
            assert await reading == b"a"

    uvloop.run(main())


def test_the_end_of_a_body_waits_for_no_timer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "BATCH_S", 3600)

    async def main() -> None:
        async with upload() as (client, body, reading, sock):
            assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT) == BATCH_BYTES
            client.write(bytes(SIZE - 1))
            got = len(await reading)
            while got < SIZE - 1:
                got += len(await body.read())
            client.write(b"z")
            assert await body.read() == b"z"

    uvloop.run(main())


def test_a_client_that_leaves_within_a_batch_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "BATCH_S", 3600)

    async def main() -> None:
        async with upload() as (client, _, reading, _):
            client.close()
            with pytest.raises(Invalid, match="nothing was stored"):
                await reading

    uvloop.run(main())
