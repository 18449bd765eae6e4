"""Views of the cluster: GET /v1/cluster and the paths below it. Changes are in `admin`."""

from typing import Annotated

from aiohttp import web
from msgspec import Meta, Struct

from atoll.errors import invalid_argument
from peer.base.reports import records
from peer.base.shapes import Count, Time, about
from peer.base.times import iso_time
from peer.gateway.api.context import Call, is_outside_vpn
from peer.gateway.api.declare import Answer, route
from peer.gateway.api.operators.omissions import omission_notes
from peer.gateway.api.paging import MAX_PAGE_SIZE, After, Limit, Next, decode_cursor, encode_cursor
from peer.health.status.timeline.journal import KEPT, MAIL
from peer.identity.access.actions import Action
from peer.objects.heads import version_at
from peer.objects.names import check_key

MAX_CHUNKS = 1 << 40
NodeName = Annotated[str, about("A peer's id or name, or `self`.")]


@route("GET /v1/cluster", "view_cluster", Action.ViewCluster, id="cluster")
async def overview(call: Call) -> records.Cluster:
    """Show the cluster as this peer sees it: its health, its epoch and its peers."""
    if call.context.backups.known:
        await call.context.backups.look_at_targets()
        await call.context.cluster.poll_reports(force=True)  # a cached poll would predate that check
    state = await call.context.cluster.overview(named=call.principal.operator)
    if call.principal.operator and (notes := call.context.cluster.notes() + await omission_notes(call)):
        state["notes"] = notes + state.get("notes", [])
    if is_outside_vpn(call):
        state["outside_vpn"] = True
    return state


@route("GET /v1/cluster/nodes", "view_cluster", Action.ViewCluster)
async def nodes(call: Call) -> records.Nodes:
    """List all peers."""
    return {"nodes": await call.context.cluster.nodes()}


@route("GET /v1/cluster/nodes/{node+}", "view_cluster", Action.ViewCluster)
async def node(call: Call, node: NodeName) -> records.NodeInFull:
    """Show one peer, with the details that it reports itself."""
    return await call.context.cluster.node(node)


@route("GET /v1/cluster/ring", "view_cluster", Action.ViewCluster)
async def ring(call: Call) -> records.Ring:
    """Show which peers own each partition, and which partitions still have data to move."""
    return await call.context.cluster.ring()


@route(
    "GET /v1/cluster/ring/lookup", "view_cluster", Action.Operate, errors=[404],
    answers=[Answer(200, "Where the object belongs, whether it exists or not.")],
)  # fmt: skip
async def lookup(
    call: Call,
    *,
    bucket: Annotated[str, about("The name of a bucket of any tenant.")],
    key: Annotated[
        bytes | None, about("The object's name. Without it, the bucket's first shard is looked up.")
    ] = None,
    chunks: Annotated[
        bool, about("Also report which peers hold a copy of the object and of its chunks.")
    ] = False,
    from_: Annotated[int, Meta(ge=0, le=MAX_CHUNKS), about("The number of the first chunk to report.")] = 0,
) -> records.Lookup:
    """Look up the peers that own an object name."""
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
    """The id of the version. As in S3, it is `null` in a bucket without versions."""
    place: str
    """The id under which a backup has the version; it differs from `version` only if that is null."""
    size: Count
    found: Time


class DamagedObjects(Struct):
    """A page of objects whose bytes are lost."""

    objects: list[DamagedObject]
    next: Next


@route("GET /v1/cluster/damaged", "view_cluster", Action.Operate)
async def damaged(call: Call, *, after: After = "", limit: Limit = MAX_PAGE_SIZE) -> DamagedObjects:
    """List the objects of all tenants whose bytes no peer has any more, by bucket and name.

    Scrubs and failed gets find such objects. An entry disappears when its version is repaired, replaced or deleted.
    """
    with call.permit.everywhere():
        entries, next_start = await call.objects.damage.page(decode_cursor(after), limit)
    objects = [
        DamagedObject(row.bucket, row.key.decode(), row.version, version_at(row.place), row.size, iso_time(row.found_us))
        for row in entries
    ]  # fmt: skip
    return DamagedObjects(objects, encode_cursor(next_start))


@route("GET /v1/cluster/views", "view_cluster", Action.ViewCluster)
async def views(call: Call) -> records.Views:
    """Show which peers each peer believes to be alive."""
    return await call.context.cluster.views()


@route("GET /v1/cluster/log", "view_cluster", Action.ViewCluster)
async def log(call: Call, *, limit: Annotated[int, Meta(ge=1, le=KEPT)] = KEPT) -> records.Log:
    """Show the recent events in the journals of the peers.

    The answer has the newest entries of all peers that answer, merged by time. Each peer keeps its last 1,000 entries, also
    over a restart. A crash loses those since the peer last wrote to its disk. Only operators see the entries that hold
    mails, and these are not stored.
    """
    journal = await call.context.cluster_journal.listed(limit)
    if not call.principal.operator:
        journal["events"] = [event for event in journal["events"] if event["code"] != MAIL]
    return journal


@route("GET /v1/cluster/history", "view_cluster", Action.ViewCluster, returns=records.History)
async def history(call: Call) -> web.StreamResponse:
    """Show the rates, errors and latencies of clients' requests to the whole cluster in the last hour.

    There is a sample for every 10 s in which the peers have run. Several peers keep the samples in memory, so the history
    survives the loss of any one of them. The event `history` carries each new sample.
    """
    answer = web.json_response(await call.context.history.listed())
    answer.enable_compression()  # 60 KB become 6
    return answer


@route("GET /v1/cluster/epochs", "view_cluster", Action.ViewCluster)
async def epochs(call: Call) -> records.Epochs:
    """List the epochs of the ring that this peer has seen."""
    return {"epochs": call.context.cluster.epochs()}


@route("GET /v1/cluster/workers", "view_cluster", Action.ViewCluster)
async def workers(call: Call) -> records.Workers:
    """List the background workers of every peer that answers."""
    return await call.context.workers.list_workers()
