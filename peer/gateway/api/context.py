"""The services that the API's handlers use, and the operation names under which requests are counted."""

import re
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from atoll.base.addresses import covers, host_of, is_address, is_loopback, named_url, with_host
from atoll.errors import Unavailable
from peer.base.stop_notice import StopNotice
from peer.gateway.console.lab import Lab
from peer.gateway.console.previews.service import Previews
from peer.gateway.http import context
from peer.gateway.http.accounting import OTHER, STREAMS, Requests
from peer.gateway.http.outflow import Outflow
from peer.gateway.http.sharing import SharedPort
from peer.health.alerts.service import Alerts
from peer.health.status.cluster import ClusterView
from peer.health.status.endpoints import Endpoint, Endpoints
from peer.health.status.local.vpn import vpn_of
from peer.health.status.placement.lookup import Lookup
from peer.health.status.placement.ringadmin import RingAdmin
from peer.health.status.timeline.events import Events
from peer.health.status.timeline.history import History
from peer.health.status.timeline.journal import ClusterJournal, Journal
from peer.health.status.workers import WorkersView
from peer.objects.fanout import Fanout
from peer.replication.replica import Replica
from peer.services.backup.configurator import BackupConfigurator
from peer.services.backup.service import Backups
from peer.services.clusterkey.rotation import Rotation
from peer.services.moves.service import Mover
from peer.services.notifications.targets import Targets

OPERATIONS: dict[str, str] = {
    "put_object": "PUT",
    "get_object": "GET",
    "get_archive": "GET",
    "head_object": "HEAD",
    "delete_object": "DELETE",
    "copy_object": "PUT",
    "put_part": "PUT",
    "complete_upload": "PUT",
    "delete_objects": "DELETE",
    "put_objects": "",  # each object of a batch also counts as a put_object or get_object
    "get_objects": "",
    "list_objects": "list",
    "upload_form": "upload",
    "list_buckets": "views",
    "put_bucket": "bucket",
    "get_bucket": "bucket",
    "delete_bucket": "bucket",
    "dav_get": "GET",
    "dav_head": "HEAD",
    "dav_put": "PUT",
    "dav_delete": "DELETE",
    "dav_copy": "PUT",
    "dav_move": "PUT",
    "dav_mkcol": "PUT",
    "dav_propfind": "list",
    "dav_proppatch": "PUT",
    "dav_lock": "",
    "dav_unlock": "",
    "dav_options": "",
    "sign_in": "accounts",
    "view_account": "accounts",
    "change_account": "accounts",
    "view_usage": "views",
    "view_cluster": "views",
    "change_cluster": "admin",
    "openapi": "views",
    "console": "",
    STREAMS: "",
    "metrics": "",
    "health": "",
    OTHER: "",
}
"""Operation -> the kind under which `atoll status` and the events count it; "" if it does not count as client traffic."""
VIEW: Final = "x-atoll-view"
"""The header for a pass that shows the cluster's state while no majority can check a session (PASS-3)."""
_HOST: Final = re.compile(r"([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(:[0-9]{1,5})?")


class ArchiveNames:
    """Limits the file names that a peer keeps in memory for the archives that it plans and sends."""

    MAX_NAMES: Final = 100_000
    MAX_GUEST_NAMES: Final = 50_000
    """The part of MAX_NAMES that guests of share links may use."""

    def __init__(self) -> None:
        self.count = 0
        self._guests = 0
        self.sending: set[Outflow] = set()
        """The connections of the archives that are being sent."""

    def take(self, count: int, *, guest: bool) -> None:
        """Reserve room for `count` names. Raises Unavailable if they do not fit."""
        if self.count + count > self.MAX_NAMES or (guest and self._guests + count > self.MAX_GUEST_NAMES):
            raise Unavailable("this peer is sending too many archives; try again later", code="SlowDown")
        self.count += count
        self._guests += count if guest else 0

    def release(self, count: int, *, guest: bool) -> None:
        self.count -= count
        self._guests -= count if guest else 0


@dataclass(slots=True, kw_only=True)
class ApiContext(context.Context):
    """The API port of one peer."""

    replica: Replica
    targets: Targets
    alerts: Alerts
    mover: Mover
    backups: Backups
    backup_setup: BackupConfigurator
    cluster: ClusterView
    endpoints: Endpoints
    workers: WorkersView
    ring: RingAdmin
    rotation: Rotation
    events: Events
    lookup: Lookup
    journal: Journal
    cluster_journal: ClusterJournal
    history: History
    metrics: Callable[[str], Awaitable[tuple[bytes, str]]]
    """Makes the answer to GET /metrics for an Accept header: the page and its Content-Type."""
    shared: SharedPort | None = None
    """This port, if the peers of a machine share it."""
    stop_notice: StopNotice = field(default_factory=StopNotice)
    metrics_public: bool = False
    """Whether GET /metrics needs no credentials."""
    has_public_url: bool = False
    """Whether `accounts.public_url` is from `--public-url`, and not merely this peer's address."""
    requests: Requests = field(default_factory=lambda: Requests("api", OPERATIONS))
    lab: Lab = field(default_factory=lambda: Lab(""))
    archived: ArchiveNames = field(default_factory=ArchiveNames)
    previews: Previews = field(default_factory=Previews)
    batches: Fanout = field(default_factory=lambda: Fanout(time.monotonic))


Call = context.Call[ApiContext]
"""One request to the API."""


def links_url(call: Call) -> str:
    """The base URL for links: `--public-url`, else a trusted proxy's address, else this peer's name in its certificate.
    Do not use it for mails, because the client chooses the Host header.
    """
    host = call.request.headers.get("Host", "")
    if call.forwarded and not call.context.has_public_url and _HOST.fullmatch(host):
        return f"{call.request.scheme}://{host}"
    url, certificates = call.context.accounts.public_url, call.context.certificates
    if call.context.has_public_url or certificates is None:
        return url
    named = _reached_by_name(call)
    return named if named and not is_loopback(host_of(named)) else named_url(certificates.names, url)


def endpoints_for(call: Call) -> list[Endpoint]:
    """The addresses at which this client can reach the members, this peer first.

    A client that would refuse this peer's address, or is outside the VPN, gets the name that it has used instead. It then
    gets no IP address that the certificate lacks.
    """
    named, certificates = _reached_by_name(call), call.context.certificates
    if not named or certificates is None:
        return call.context.endpoints.all
    this_peer, *others = call.context.endpoints.all
    others = [
        peer for peer in others if not is_address(host_of(peer.url)) or covers(certificates.names, peer.url)
    ]
    return [this_peer._replace(url=named, s3_url=with_host(this_peer.s3_url, host_of(named))), *others]


def _reached_by_name(call: Call) -> str:
    """Return `reached_url` if the certificate covers it and the client cannot use the advertised address; else ""."""
    if call.forwarded or call.context.certificates is None:
        return ""
    names, url = call.context.certificates.names, reached_url(call)
    is_advertised_unusable = not covers(names, call.context.endpoints.all[0].url) or is_outside_vpn(call)
    return url if covers(names, url) and is_advertised_unusable else ""


def is_outside_vpn(call: Call) -> bool:
    """Whether this peer advertises an address on a VPN, and the client has come another way, such as the LAN."""
    advertised = host_of(call.context.endpoints.all[0].url)
    if not vpn_of(advertised) or not (local := call.request.get_extra_info("sockname")):
        return False
    reached = local[0].removeprefix("::ffff:")
    return bool(call.forwarded) or not (is_loopback(reached) or vpn_of(reached))


def reached_url(call: Call) -> str:
    """This peer's URL according to the client's Host header."""
    host = call.request.headers.get("Host", "")
    return f"{call.request.scheme}://{host}" if _HOST.fullmatch(host) else call.context.accounts.public_url
