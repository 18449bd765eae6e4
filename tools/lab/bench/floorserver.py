"""The bare HTTP server that Atoll is compared with: aiohttp as the peers use it, answering from memory.

Runs as its own process. It prints its port and ends when its standard input is closed.
"""

import asyncio
import json
import sys
import time

import uvloop
from aiohttp import web

BODY = bytes(4096)
LARGE = bytes(64 << 20)
ENTRY = {
    "size": 16,
    "etag": "0" * 64,
    "modified": "2026-01-01T00:00:00.000000Z",
    "content_type": "text/plain",
}
PAGE = [{"key": f"list/{number:09d}", **ENTRY} for number in range(1000)]


async def put(request: web.Request) -> web.Response:
    """Read and discard a body of at most 1 MiB, and answer as if 4 KiB had been stored."""
    await request.read()
    return web.json_response({"key": request.match_info["key"], "size": 4096}, headers={"ETag": '"floor"'})


async def get(request: web.Request) -> web.Response:
    """Answer with 4 KiB of zeros, whatever the key."""
    return web.Response(body=BODY, headers={"ETag": '"floor"'})


async def put_large(request: web.Request) -> web.Response:
    """Read the body piece by piece and discard it."""
    while await request.content.readany():
        pass
    return web.Response(headers={"ETag": '"floor"'})


async def get_large(request: web.Request) -> web.Response:
    """Answer with 64 MiB of zeros."""
    return web.Response(body=LARGE, headers={"ETag": '"floor"'})


async def page(request: web.Request) -> web.Response:
    """Answer every listing with the same 1,000 keys and a `next` marker, so that the listing never ends."""
    body = json.dumps({"objects": PAGE, "prefixes": [], "next": "list/000000999"})
    return web.Response(body=body.encode(), headers={"Content-Type": "application/json"})


async def cpu(request: web.Request) -> web.Response:
    """Answer with the CPU seconds that this process has used."""
    return web.json_response({"process": {"cpu_s": time.process_time()}})


async def serve() -> None:
    """Serve on a free loopback port, print its number, and return when stdin is closed."""
    application = web.Application()
    application.router.add_get("/v1/buckets/{bucket}/objects", page)
    for kind in ("read/67108864", "put-64m"):  # how `workloads` names large objects
        application.router.add_put(f"/v1/buckets/{{bucket}}/objects/{kind}/{{key:.+}}", put_large)
        application.router.add_get(f"/v1/buckets/{{bucket}}/objects/{kind}/{{key:.+}}", get_large)
    application.router.add_put("/v1/buckets/{bucket}/objects/{key:.+}", put)
    application.router.add_get("/v1/buckets/{bucket}/objects/{key:.+}", get)
    application.router.add_get("/v1/cluster/nodes/self", cpu)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    port = runner.addresses[0][1]
    print(port, flush=True)
    try:
        await asyncio.to_thread(sys.stdin.read)  # until the parent process closes the pipe or dies
    finally:
        await runner.cleanup()


if __name__ == "__main__":
    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as loop_runner:
        loop_runner.run(serve())
