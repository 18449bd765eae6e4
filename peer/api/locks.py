"""/v1/buckets/{bucket}/lock: object lock of a bucket. Single versions are locked through S3."""

from __future__ import annotations

from aiohttp import web

from peer.api.arguments import Fields, read_json
from peer.api.buckets import entry_of
from peer.api.context import Call
from peer.objects.locks import Default


async def set_locks(call: Call, name: str) -> web.StreamResponse:
    """Allow versions of a bucket to be locked, which cannot be undone, and set the retention that new versions get. An
    empty body sets no retention, and removes an earlier default. Raises Conflict unless the bucket's versioning is
    enabled."""
    call.only()
    asked = Fields(await read_json(call), "the body")
    mode = asked.text("mode") or ""
    days, years = asked.number("days") or 0, asked.number("years") or 0
    asked.end()
    await call.context.objects.set_locks(name, Default(mode, days, years))
    return web.json_response(entry_of(await call.context.objects.buckets.find(name, fresh=True)))
