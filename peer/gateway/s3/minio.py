"""MinIO's own routes below /minio/. Its health checks are answered; its other APIs get an error that names a substitute.

These paths are also keys of a bucket named `minio`, which S3 clients still reach.
"""

import asyncio
from typing import Final

from aiohttp import hdrs, web

from atoll.errors import AtollError, NotFound
from peer.gateway.s3.context import S3Call
from peer.gateway.s3.errors import S3Error
from peer.identity.access.actions import Action

BUCKET: Final = "minio"
CHECKS: Final = (b"health/live", b"health/ready", b"health/cluster", b"health/cluster/read")
APIS: Final = (b"admin/v", b"kms/v1/", b"v2/metrics/", b"metrics/v3", b"prometheus/metrics")
INSTEAD: Final = {
    b"metrics": "/metrics at the API port",
    b"kms/": "`atoll encryption`",
    b"idp": "`atoll provider`",
    b"service-account": "`atoll key`",
    b"access-key": "`atoll key`",
    b"polic": "`atoll policy`",
    b"group": "`atoll group`",
    b"user": "`atoll user`",
    b"quota": "`atoll bucket set`",
    b"/info": "`atoll status`",
}
"""A word in the path -> Atoll's equivalent. The first match wins."""
LOOKUP_TIMEOUT_S: Final = 0.5
"""Health checks must be answered even without a majority, and Kubernetes waits only one second."""


async def answer(call: S3Call) -> web.Response | None:
    """Answer a request for a path below /minio/; None if it is an ordinary S3 request."""
    unsigned_read = call.signed.access_key is None and call.method in ("GET", "HEAD")
    if call.key in CHECKS and unsigned_read and not await _is_public_object(call):
        return await health(call, call.key.decode())
    if call.key.startswith(APIS) and await _is_api_request(call):
        instead = next((hint for word, hint in INSTEAD.items() if word in call.key), "`atoll --help`")
        raise S3Error("NotImplemented", f"This is MinIO's own API, which Atoll does not have. See {instead}.")
    return None


async def health(call: S3Call, check: str) -> web.Response:
    call.operation = "health"
    maintenance = call.request.query.get("maintenance") == "true"
    return web.Response(status=await call.context.health(check.removeprefix("health/"), maintenance))


async def _is_public_object(call: S3Call) -> bool:
    """A private object counts as missing, so that the answer does not reveal it."""
    try:
        async with asyncio.timeout(LOOKUP_TIMEOUT_S):
            permit = await call.need(Action.GetObject, BUCKET, call.key)
            await permit.objects.find(BUCKET, call.key, inline=False)
    except AtollError, TimeoutError:
        return False
    return True


async def _is_api_request(call: S3Call) -> bool:
    """Recognises `mc admin` by its User-Agent. Otherwise a bucket named `minio` would store its requests as objects."""
    try:
        await call.context.gate.look(BUCKET, cached=True)
    except NotFound:
        return True
    return "madmin-go" in call.request.headers.get(hdrs.USER_AGENT, "")
