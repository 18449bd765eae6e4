"""POST /v1/buckets/{bucket}/delete: many objects in one request."""

from __future__ import annotations

from typing import Any

from aiohttp import web

from peer.accounts.principal import WRITE
from peer.api.arguments import Fields, read_json
from peer.api.context import Call
from peer.api.errors import error_fields, member_names
from peer.api.objects import operation_of
from peer.errors import AtollError, Invalid
from peer.http.conditions import parse_etags
from peer.objects.conditions import Conditions
from peer.objects.deletions import Deletion
from peer.objects.names import check_key

KEYS_MOST = 1000
JSON_BYTES = 8 << 20
"""Enough for KEYS_MOST keys of full length, escaped."""


async def delete_objects(call: Call, bucket: str) -> web.StreamResponse:
    """Delete the objects or versions that the JSON body lists under `objects`, at most 1,000. In a bucket that keeps
    versions, an entry without `version` adds a delete marker.

    The status is 200 even if some could not be deleted: the answer has a result for each. If an entry is malformed, or
    the sender may not write its key, the whole request is refused and nothing is deleted.
    """
    call.only()
    operation = operation_of(call.request.headers)
    asked = Fields(await read_json(call, JSON_BYTES), "the body")
    entries = asked.objects("objects", KEYS_MOST)
    asked.end()
    if entries is None:
        raise Invalid('name the objects to delete, as in {"objects": [{"key": "a"}]}', code="InvalidArgument")
    unwanted = [_unwanted(entry) for entry in entries]
    for one in unwanted:
        call.principal.need(WRITE, bucket, one.key)
    results = await call.context.deletions.run(bucket, unwanted, operation)
    names = member_names(call.context.replica)
    answers = []
    for one, result in zip(unwanted, results, strict=True):
        answer: dict[str, Any] = {"key": one.key.decode()}
        if isinstance(result, AtollError):
            answer |= {"error": error_fields(result, names)}
        else:
            answer |= {"existed": result.existed, "version": result.version, "marker": result.marker}
        answers.append(answer)
    return web.json_response({"results": answers})


def _unwanted(entry: Fields) -> Deletion:
    """Return one entry of the body: a key to delete, perhaps one version of it, under a condition. Raises Invalid."""
    key = check_key(entry.need("key").encode())
    version, if_match = entry.text("version"), entry.text("if_match")
    entry.end()
    conditions = None if if_match is None else Conditions(parse_etags(if_match, "if_match"))
    return Deletion(key, version, conditions)
