"""/v1/buckets/{bucket}/notifications: which events of a bucket's objects are sent to which target."""

from __future__ import annotations

from aiohttp import web

from peer.api.arguments import read_json
from peer.api.context import Call
from peer.objects.notifications import parse, rules_of, set_rules


async def get_notifications(call: Call, bucket: str) -> web.StreamResponse:
    """Answer with the bucket's notification rules, bypassing the cache of buckets."""
    call.only()
    found = await call.context.objects.buckets.find(bucket, fresh=True)
    return web.json_response({"rules": [rule.to_map() for rule in rules_of(found)]})


async def set_notifications(call: Call, bucket: str) -> web.StreamResponse:
    """Replace all notification rules of the bucket; an empty list removes them. Raises Invalid for a target that the
    bucket's tenant may not use."""
    call.only()
    rules = parse(await read_json(call))
    context = call.context
    await set_rules(context.replica.epoch, context.objects.buckets, bucket, rules, context.targets.check)
    return web.json_response({"rules": [rule.to_map() for rule in rules]})
