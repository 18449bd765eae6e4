"""What monitoring and load balancers ask of one peer: /health, /ready, /health/cluster, /metrics, /ca.pem."""

from __future__ import annotations

from aiohttp import web

from peer.api.context import Call
from peer.errors import NotFound


async def alive(call: Call) -> web.StreamResponse:
    """GET /health: 200 while the peer answers at all."""
    return web.json_response({"status": "ok"})


async def ready(call: Call) -> web.StreamResponse:
    """GET /ready: 503 with the reasons while this peer is not ready to serve clients (`ClusterView.ready`)."""
    cluster = call.context.cluster
    is_ready, reasons = cluster.ready()
    answer = {"ready": is_ready, "reasons": reasons, "disk_full": cluster.disk_full}
    return web.json_response(answer, status=200 if is_ready else 503)


async def cluster(call: Call) -> web.StreamResponse:
    """GET /health/cluster: 503 while a partition has no majority. With `maintenance=NODE` instead: 412 if a partition
    would have no majority without that node."""
    call.only("maintenance")
    await call.context.cluster.refresh()
    verdict = call.context.cluster.verdict()
    if "maintenance" in call.query:
        safe = call.context.cluster.safe_without(call.query["maintenance"])
        return web.json_response({"verdict": verdict["verdict"], "safe": safe}, status=200 if safe else 412)
    status = 503 if verdict["verdict"] == "unavailable" else 200
    return web.json_response({"verdict": verdict["verdict"]}, status=status)


async def authority(call: Call) -> web.StreamResponse:
    """GET /ca.pem: the certificate of the cluster's own authority. Clients that get it here have to compare its
    fingerprint with one that they got in another way. Raises NotFound if this peer has no such certificate."""
    certificates = call.context.certificates
    pem = certificates.authority if certificates is not None else None
    if pem is None:
        raise NotFound("this peer has no certificate of the cluster's own authority", code="NoAuthority")
    return web.Response(body=pem, content_type="application/x-pem-file")


async def metrics(call: Call) -> web.StreamResponse:
    """GET /metrics, for Prometheus. It asks the other peers for their state first, but answers within about a second even
    if they do not."""
    call.only()
    body, content_type = await call.context.metrics(call.request.headers.get("Accept", ""))
    return web.Response(body=body, headers={"Content-Type": content_type, "Cache-Control": "no-store"})
