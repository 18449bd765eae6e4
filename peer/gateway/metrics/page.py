"""The metrics page of one peer."""

from collections.abc import Sequence
from contextlib import suppress

from prometheus_client import CollectorRegistry, GCCollector, PlatformCollector
from prometheus_client.exposition import choose_encoder

from atoll import __version__
from atoll.errors import Unavailable
from peer.base.failures import FAILURES
from peer.gateway.http.accounting import Requests
from peer.gateway.metrics import backups, clients, cluster, disk, healing, network, process, tls, usage
from peer.gateway.metrics.families import Families, counter, counters, gauge, gauges
from peer.gateway.metrics.machine import Siblings
from peer.health.status.cluster import ClusterView
from peer.health.status.local.sources import Sources
from peer.health.status.timeline.events import Events
from peer.health.status.verdict.losses import losses
from peer.identity.accounts.service import Accounts
from peer.network.rpc.peers import Peers
from peer.services.notifications.sender import Sender


class Metrics:
    """Answers GET /metrics from a peer's present counters. Each peer has a registry of its own, because one process may run
    several peers, one after the other."""

    def __init__(
        self,
        sources: Sources,
        ports: Sequence[Requests],
        view: ClusterView,
        peers: Peers,
        events: Events,
        accounts: Accounts,
        sender: Sender,
    ) -> None:
        """`ports`: the counted requests of clients, for each port."""
        self._sources = sources
        self._ports = ports
        self._view = view
        self._peers = peers
        self._events = events
        self._accounts = accounts
        self._sender = sender
        self._registry = CollectorRegistry()
        self._registry.register(self)
        for collector in (PlatformCollector, GCCollector):
            collector(registry=self._registry)
        board = sources.board
        self._siblings = None if board is None else Siblings(sources.replica, board, self._polled)

    async def render(self, accept: str) -> tuple[bytes, str]:
        """Return the metrics page and its Content-Type. The format is OpenMetrics or Prometheus' text format, as the
        Accept header `accept` asks; the default is text format 0.0.4. The living peers are polled first, unless they
        just were. That takes a second if one is silent. Raises Unavailable before this peer has a ring."""
        encode, content_type = choose_encoder(accept)
        return encode(
            await (self._polled() if self._siblings is None else self._siblings.page())
        ), content_type

    async def _polled(self) -> CollectorRegistry:
        with suppress(Unavailable):  # this peer is in no ring; the metrics that need one are left out
            await self._view.refresh()
        return self._registry

    def collect(self) -> Families:
        """This peer's families, without polling other peers. The registry calls this for each page, and adds those
        about Python."""
        sources, view = self._sources, self._view
        replica, state = sources.replica, sources.state
        yield from _identity(sources, view)
        yield from disk.of_space(sources)
        yield from clients.families(self._ports, self._events)
        yield from cluster.families(replica, state.membership, view)
        yield from healing.families(replica, sources.chunks, sources.healing)
        yield from usage.families(self._accounts)
        yield counters(
            "atoll_notifications", "Webhook events that this peer has handled, by result.", ["result"],
            self._sender.detail,
        )  # fmt: skip
        with suppress(Unavailable):
            snapshot = view.snapshot()
            yield from backups.families(snapshot.backups, sources.backups())
            yield gauge(
                "atoll_damaged_objects", "Objects of the whole cluster whose bytes no peer has any more.",
                losses(snapshot)["objects"],
            )  # fmt: skip
        yield from disk.families(sources)
        yield from network.families(self._peers, state.membership, sources.vitals.lag)
        yield from tls.families(state.certificates)
        yield from process.families()


def _identity(sources: Sources, view: ClusterView) -> Families:
    """The families about this peer's version, identity and readiness, and the faults of its software. Raises
    Unavailable before this peer has a ring."""
    yield gauges(
        "atoll_build_info", "The version of this peer; always 1.", ["version"], [((__version__,), 1.0)]
    )
    replica = sources.replica
    epoch = replica.epochs.current
    me = view.snapshot().epoch.member(replica.me) if epoch is not None else None
    name, zone = (me.name, me.zone) if me is not None else (sources.name, sources.zone)
    labels = (replica.me, name, zone, epoch.cluster_id if epoch is not None else "")
    yield gauges(
        "atoll_peer_info",
        "The identity of this peer; always 1.",
        ["peer", "name", "zone", "cluster"],
        [(labels, 1.0)],
    )
    yield gauge(
        "atoll_peer_ready", "1 while this peer is joined, confirmed and writable.", float(view.ready()[0])
    )  # fmt: skip
    yield counter(
        "atoll_software_failures", "Errors in Atoll's own code; the log has their tracebacks.", FAILURES.faults
    )  # fmt: skip
