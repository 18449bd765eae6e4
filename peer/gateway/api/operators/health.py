"""Routes for monitoring and load balancers: /health, /ready, /health/cluster, /metrics, /ca.pem."""

import time
from typing import Annotated, Final, Literal

from aiohttp import web
from msgspec import UNSET, Struct, UnsetType

from atoll.errors import NotFound, Unavailable
from peer.base.shapes import about
from peer.gateway.api.context import ApiContext, Call
from peer.gateway.api.declare import JSON, Answer, Reply, route
from peer.identity.access.actions import Action


class Alive(Struct):
    """The process is alive."""

    status: Literal["ok"] = "ok"
    waking: bool | UnsetType = UNSET
    """Present while disks of the cluster spin up. Requests that need those disks wait for them."""


class Ready(Struct):
    ready: bool
    reasons: list[str]
    disk_full: bool
    """Whether the disk has no room for new data. If that is the only reason, the peer serves reads and deletions."""
    starting: bool = False
    """Whether `atoll serve` has yet to finish its start, such as `--apply`."""


class Majority(Struct):
    verdict: Literal["healthy", "degraded", "unavailable"]
    safe: bool | UnsetType = UNSET
    """With `maintenance`: whether that peer or machine can be taken down. True if every other peer is known to reach a
    majority of every partition without it, and k fragments of every chunk."""


class NotSafe(Struct):
    verdict: Literal["healthy", "degraded", "unavailable"]
    safe: Annotated[bool, about(const=False)] = False
    outdated: bool | UnsetType = UNSET
    """True if some peers do not count, because their version is too old."""


_STOPPING: Final = "this server is stopping"
_READY: Final = [
    Answer(200, "The peer is ready."),
    Answer(503, "The peer is not ready, and `reasons` says why."),
]
_MAJORITY: Final = [
    Answer(200, "Every partition is available, as far as this peer sees.", media={JSON: Majority}),
    Answer(
        412,
        "Taking that peer down would leave some partition without a majority of its owners, or with fewer than k"
        " holders of fragments.",
        media={JSON: NotSafe},
    ),
    Answer(
        503,
        "Some partition has lost the majority of its owners, or has fewer than k living holders of fragments.",
        media={JSON: Majority},
    ),
]
_PEM: Final = [Answer(200, "The certificate, in PEM format.", media={"application/x-pem-file": str})]
_TEXTS: Final = {"text/plain": str, "application/openmetrics-text": str}


@route("HEAD /health", "health", Action.Anybody, id="healthHead", errors=[503], any_query=True)
@route("GET /health", "health", Action.Anybody, errors=[503], any_query=True)
async def health(call: Call) -> Alive:
    """Check that the process answers, and is not about to close its ports."""
    if call.context.stop_notice.is_given:
        raise Unavailable(_STOPPING)
    return Alive(waking=call.context.replica.spin_ups.any_waking or UNSET)


@route("HEAD /ready", "health", Action.Anybody, id="readyHead", answers=_READY, any_query=True)
@route("GET /ready", "health", Action.Anybody, answers=_READY, any_query=True)
async def ready(
    call: Call,
    *,
    reads: Annotated[
        bool, about("For load balancers: report the peer as ready even if its disk is full or read-only.")
    ] = False,
) -> Reply[Ready]:
    """Check that this peer is a confirmed member of the cluster and takes writes.

    Under `atoll serve`, the check passes if the machine has finished its start and one of its peers is ready.
    """
    readiness = _readiness(call.context, reads)
    # Checks by Atoll's own tools do not count, because they are not load balancers.
    if readiness.ready and call.request.headers.get("User-Agent") != "atoll":
        call.context.stop_notice.note_passed_check(time.monotonic(), by_balancer=reads)
    return Reply(readiness, 200 if readiness.ready else 503)


def _readiness(context: ApiContext, reads: bool = False) -> Ready:
    cluster, shared = context.cluster, context.shared
    reasons, full = cluster.ready(for_reads=reads)[1], cluster.disk_full
    if context.replica.is_leaving:  # not a fault, so status and metrics do not report it
        reasons = [*reasons, "leaving the ring"]
    if reasons and shared is not None and shared.sibling_is_ready():
        reasons, full = [], False
    waits = () if shared is None else shared.waits()
    reasons = [*waits, *reasons]
    if context.stop_notice.is_given:
        reasons = [_STOPPING, *reasons]
    return Ready(not reasons, reasons, full, bool(waits))


@route(
    "HEAD /health/cluster", "health", Action.Anybody, id="clusterHealthHead", answers=_MAJORITY, errors=[404]
)
@route("GET /health/cluster", "health", Action.Anybody, answers=_MAJORITY, errors=[404])
async def cluster_health(
    call: Call,
    *,
    maintenance: Annotated[
        str | None,
        about(
            "Ask whether this peer or machine may be taken down now. Give a peer's id or name, a machine's name, or"
            " `self`."
        ),
    ] = None,
) -> Reply[Majority | NotSafe]:
    """Check that every partition has a majority of its owners and, with an erasure code, enough living holders of
    fragments."""
    polls = call.context.cluster.polls
    await (polls.refresh() if maintenance is None else polls.check_and_refresh(before_stop=True))
    verdict = call.context.cluster.verdict()["verdict"]
    if maintenance is not None:
        if call.context.cluster.safe_without(maintenance):
            return Reply(Majority(verdict, safe=True))
        return Reply(NotSafe(verdict, outdated=bool(call.context.cluster.snapshot().outdated) or UNSET), 412)
    return Reply(Majority(verdict), 503 if verdict == "unavailable" else 200)


async def minio_status(context: ApiContext, check: str, maintenance: bool) -> int:
    """The status of /minio/health/CHECK on the S3 port. `cluster` includes `ready`, because scripts wait for it before
    they use the buckets of `--apply`. `maintenance` asks whether this process, or its `atoll serve`, may stop."""
    cluster = context.cluster
    if context.stop_notice.is_given or (check in ("ready", "cluster") and not _readiness(context).ready):
        return 503
    if check in ("live", "ready"):
        context.stop_notice.note_passed_check(time.monotonic(), by_balancer=False)
        return 200
    await (cluster.polls.check_and_refresh(before_stop=True) if maintenance else cluster.refresh())
    if cluster.verdict()["verdict"] == "unavailable":
        return 503
    return 412 if maintenance and not cluster.safe_without("self") else 200


@route(
    "HEAD /ca.pem", "health", Action.Anybody, id="authorityHead", answers=_PEM, errors=[404], any_query=True
)
@route("GET /ca.pem", "health", Action.Anybody, answers=_PEM, errors=[404], any_query=True)
async def authority(call: Call) -> web.StreamResponse:
    """Download the certificate of the cluster's own certificate authority (`--tls auto`).

    Before you trust it, compare its fingerprint with one that you got in another way. Every peer has the same certificate
    in DIR/ca.pem.
    """
    certificates = call.context.certificates
    pem = certificates.authority if certificates is not None else None
    if pem is None:
        raise NotFound("this peer has no certificate of the cluster's own authority", code="NoAuthority")
    return web.Response(body=pem, content_type="application/x-pem-file")


@route("GET /metrics", "metrics", Action.Operate, answers=[Answer(200, "Every metric.", media=_TEXTS)])
async def metrics(call: Call) -> web.StreamResponse:
    """Get this peer's metrics, in Prometheus' text format 0.0.4, or in OpenMetrics if the client accepts that.

    No credentials are needed if the peer runs with `--metrics-public`. The peer answers in about a second, even if others
    do not. Under `atoll serve` the answer has the series of all peers of the machine, with the label peer_name, and may
    take two seconds.
    """
    body, content_type = await call.context.metrics(call.request.headers.get("Accept", ""))
    return web.Response(body=body, headers={"Content-Type": content_type, "Cache-Control": "no-store"})
