"""Views of the cluster: GET /v1/cluster and the paths below it. Changes are in `admin`."""

from __future__ import annotations

from aiohttp import web

from peer.api.arguments import truth
from peer.api.context import Call
from peer.errors import Invalid
from peer.http.urls import parse_int
from peer.objects.callers import unrestricted
from peer.objects.names import check_key
from peer.status.journal import KEPT, MAIL

MOST_CHUNKS = 1 << 40


async def overview(call: Call) -> web.StreamResponse:
    """Answer with the cluster's health, redundancy and members, as this peer sees them."""
    call.only()
    told = await call.context.cluster.overview()
    if call.principal.operator and (notes := call.context.cluster.notes()):
        told["notes"] = notes
    return web.json_response(told)


async def nodes(call: Call) -> web.StreamResponse:
    """List all members of the ring with their state, as this peer sees them."""
    call.only()
    return web.json_response({"nodes": await call.context.cluster.nodes()})


async def node(call: Call, name: str) -> web.StreamResponse:
    """Answer with one member and the details that it reports. `name`: its name or id, or "self"."""
    call.only()
    return web.json_response(await call.context.cluster.node(name))


async def ring(call: Call) -> web.StreamResponse:
    """Answer with this peer's ring: the owners of the partitions, and which partitions still have data to move."""
    call.only()
    return web.json_response(await call.context.cluster.ring())


async def lookup(call: Call) -> web.StreamResponse:
    """Answer with the owners of a key; without a key, with those of the bucket's shard 0. With a key and `chunks=true`,
    also say where a page of its chunks is, beginning with number `from`. The bucket may belong to any tenant."""
    call.only("bucket", "key", "chunks", "from")
    key = check_key(call.query["key"].encode()) if "key" in call.query else None
    chunks, first = truth(call, "chunks"), parse_int(call.argument("from", "0"), "from", 0, MOST_CHUNKS)
    if "from" in call.query and not chunks:
        raise Invalid("from is the number of a chunk; give chunks=true with it", code="InvalidArgument")
    with unrestricted():  # operators may see where objects of all tenants are
        told = await call.context.lookup.find(call.argument("bucket"), key, first if chunks else None)
    return web.json_response(told)


async def views(call: Call) -> web.StreamResponse:
    """Answer with each peer's view in gossip: the members that it does not believe alive. The view is null for a peer
    that does not answer."""
    call.only()
    return web.json_response(await call.context.cluster.views())


async def log(call: Call) -> web.StreamResponse:
    """List the newest entries of the journals of the peers that answer, oldest first. Only operators see those about
    mails."""
    call.only("limit")
    limit = parse_int(call.argument("limit", str(KEPT)), "limit", 1, KEPT)
    told = await call.context.cluster_journal.listed(limit)
    if not call.principal.operator:
        told["events"] = [one for one in told["events"] if one["code"] != MAIL]
    return web.json_response(told)


async def history(call: Call) -> web.StreamResponse:
    """Answer with the request rates and latencies of the last hour: 60 KB, which compression reduces to a tenth."""
    call.only()
    answer = web.json_response(await call.context.history.listed())
    answer.enable_compression()
    return answer


async def epochs(call: Call) -> web.StreamResponse:
    """List the epochs that this peer remembers."""
    call.only()
    return web.json_response({"epochs": call.context.cluster.epochs()})


async def workers(call: Call) -> web.StreamResponse:
    """List the background workers of all members, and the members that did not answer."""
    call.only()
    return web.json_response(await call.context.workers.listed())
