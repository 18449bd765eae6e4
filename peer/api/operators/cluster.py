"""Views of the cluster: GET /v1/cluster and the paths below it. Changes are in `admin`."""

from __future__ import annotations

from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct

from peer.access.actions import Action
from peer.api.context import Call, is_outside_vpn
from peer.api.declare import Answer, route
from peer.api.operators.omissions import omission_notes
from peer.api.paging import PAGE_MOST, After, Limit, Next, next_of, start_of
from peer.base.shapes import Count, Time, about
from peer.base.times import iso_time
from peer.errors import invalid_argument
from peer.objects.heads import version_at
from peer.objects.names import check_key
from peer.reports import records
from peer.status.timeline.journal import KEPT, MAIL

MOST_CHUNKS = 1 << 40
NodeName = Annotated[str, about("A peer's id or name, or self.")]


@route("GET /v1/cluster", "view_cluster", Action.ViewCluster, id="cluster")
async def overview(call: Call) -> records.Cluster:
    """The cluster as this peer sees it: verdict, epoch and peers."""
    if call.context.backups.known:
        await call.context.backups.look_at_targets()
        await call.context.cluster.poll_reports(force=True)  # an earlier poll would lack the result
    told = await call.context.cluster.overview(named=call.principal.operator)
    if call.principal.operator and (notes := call.context.cluster.notes() + await omission_notes(call)):
        told["notes"] = notes + told.get("notes", [])
    if is_outside_vpn(call):
        told["outside_vpn"] = True
    return told


@route("GET /v1/cluster/nodes", "view_cluster", Action.ViewCluster)
async def nodes(call: Call) -> records.Nodes:
    """All peers."""
    return {"nodes": await call.context.cluster.nodes()}


@route("GET /v1/cluster/nodes/{node+}", "view_cluster", Action.ViewCluster)
async def node(call: Call, node: NodeName) -> records.NodeInFull:
    """One peer, with the details that it reports itself."""
    return await call.context.cluster.node(node)


@route("GET /v1/cluster/ring", "view_cluster", Action.ViewCluster)
async def ring(call: Call) -> records.Ring:
    """Who owns which partition, and which partitions still have data to move."""
    return await call.context.cluster.ring()


@route(
    "GET /v1/cluster/ring/lookup", "view_cluster", Action.Operate, errors=[404],
    answers=[Answer(200, "Where the key lies, whether it exists or not.")],
)  # fmt: skip
async def lookup(
    call: Call,
    *,
    bucket: Annotated[str, about("Of any tenant.")],
    key: Annotated[bytes | None, about("Without it: the bucket's first shard.")] = None,
    chunks: Annotated[bool, about("Also tell who holds a copy of the object and of its chunks.")] = False,
    from_: Annotated[int, Meta(ge=0, le=MOST_CHUNKS), about("The number of the first chunk to tell of.")] = 0,
) -> records.Lookup:
    """The owners of a key."""
    if key is not None:
        check_key(key)
    if "from" in call.query and not chunks:
        raise invalid_argument("from is the number of a chunk; give chunks=true with it")
    with call.permit.everywhere():
        return await call.context.lookup.find(bucket, key, from_ if chunks else None)


class DamagedObject(Struct):
    """A version of an object whose bytes are lost."""

    bucket: str
    key: str
    version: str
    """null in a bucket without versions, as in S3."""
    place: str
    """The id under which a backup has the version; it differs from `version` only if that is null."""
    size: Count
    found: Time


class DamagedObjects(Struct):
    """A page of them."""

    objects: list[DamagedObject]
    next: Next


@route("GET /v1/cluster/damaged", "view_cluster", Action.Operate)
async def damaged(call: Call, *, after: After = "", limit: Limit = PAGE_MOST) -> DamagedObjects:
    """The objects of all tenants whose bytes no peer has any more, by bucket and key.

    Scrub and failed gets find them. An entry goes when its version is mended, replaced or deleted."""
    with call.permit.everywhere():
        entries, rest = await call.objects.damage.page(start_of(after), limit)
    objects = [
        DamagedObject(one.bucket, one.key.decode(), one.version, version_at(one.place), one.size, iso_time(one.found_us))
        for one in entries
    ]  # fmt: skip
    return DamagedObjects(objects, next_of(rest))


@route("GET /v1/cluster/views", "view_cluster", Action.ViewCluster)
async def views(call: Call) -> records.Views:
    """Who believes whom to be alive."""
    return await call.context.cluster.views()


@route("GET /v1/cluster/log", "view_cluster", Action.ViewCluster)
async def log(call: Call, *, limit: Annotated[int, Meta(ge=1, le=KEPT)] = KEPT) -> records.Log:
    """What happened, as the peers wrote it down.

    The newest entries of the journals of all peers that answer, merged by time. Each peer keeps its last 1,000 in memory,
    since it was started. Only operators see the entries that hold mails.
    """
    told = await call.context.cluster_journal.listed(limit)
    if not call.principal.operator:
        told["events"] = [one for one in told["events"] if one["code"] != MAIL]
    return told


@route("GET /v1/cluster/history", "view_cluster", Action.ViewCluster, returns=records.History)
async def history(call: Call) -> web.StreamResponse:
    """The last hour of clients' requests: rates, errors and latencies of the whole cluster.

    A sample every 10 s, for as long as the peers have run. Several peers keep the samples in memory, so the hour outlives
    any of them. The event `history` tells each new sample.
    """
    answer = web.json_response(await call.context.history.listed())
    answer.enable_compression()  # 60 KB become 6
    return answer


@route("GET /v1/cluster/epochs", "view_cluster", Action.ViewCluster)
async def epochs(call: Call) -> records.Epochs:
    """The ring's history, as far as this peer has seen it."""
    return {"epochs": call.context.cluster.epochs()}


@route("GET /v1/cluster/workers", "view_cluster", Action.ViewCluster)
async def workers(call: Call) -> records.Workers:
    """The background workers of every peer that answers."""
    return await call.context.workers.list_workers()
