"""The parts of a real peer, in one record for each layer. `assembly` builds them, and `peer` starts and stops them."""

from dataclasses import dataclass

from peer.base.stop_notice import StopNotice
from peer.gateway.api.server import ApiServer
from peer.gateway.http.accounting import Requests
from peer.gateway.http.sharing import SharedPort
from peer.gateway.s3.server import S3Server
from peer.health.alerts.service import Alerts
from peer.health.status.cluster import ClusterView
from peer.health.status.local.sources import PeerState, Sources
from peer.health.status.local.vitals import Vitals
from peer.health.status.timeline.events import Events
from peer.health.status.timeline.growth import Sampler
from peer.health.status.timeline.health_journal import HealthJournal
from peer.health.status.timeline.history import History
from peer.health.status.timeline.journal import ClusterJournal
from peer.health.status.timeline.reporter import Reporter
from peer.health.status.workers import WorkersView
from peer.network.membership.addressbook import AddressBook
from peer.network.rpc.bulkclient import BulkClient
from peer.network.rpc.bulkserver import BulkServer
from peer.network.rpc.exchange import Exchange
from peer.network.rpc.listener import Listener
from peer.network.rpc.peers import Peers
from peer.network.rpc.siblings import Siblings
from peer.network.rpc.stats import Stats
from peer.runtime.census import Census
from peer.runtime.changes import Changes
from peer.runtime.compaction import Compaction
from peer.runtime.core import Core
from peer.runtime.network import Network
from peer.runtime.object_layer import ObjectLayer
from peer.runtime.realenv import DiskThreads, LoopEnv
from peer.runtime.recovery.watermark import Watermark
from peer.services.clusterkey.held import ClusterKeys
from peer.services.clusterkey.rotation import Rotation
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.sqlite import SqliteRows


@dataclass(frozen=True, slots=True)
class Disk:
    """The database, which is open, and the chunk files, which the start opens."""

    rows: SqliteRows
    files: ChunkFiles
    threads: DiskThreads
    vitals: Vitals
    watermark: Watermark | None
    """The watermark as it was before this start."""


@dataclass(frozen=True, slots=True)
class Connections:
    """The means to call other peers."""

    book: AddressBook
    network: Network
    peers: Peers
    bulk: BulkClient
    siblings: Siblings | None
    stats: Stats
    chunk_bytes: int
    """The size of the buffers for chunks."""


@dataclass(frozen=True, slots=True)
class PeerPort:
    """The listener for other peers, and two of its three services. The third is `Connections.peers`."""

    listener: Listener
    bulk_server: BulkServer
    exchange: Exchange


@dataclass(frozen=True, slots=True)
class SegmentWorkers:
    census: Census
    compaction: Compaction


@dataclass(frozen=True, slots=True, kw_only=True)
class Status:
    """The parts that report on this peer and on the cluster."""

    sources: Sources
    cluster: ClusterView
    workers: WorkersView
    reporter: Reporter
    cluster_journal: ClusterJournal
    health_journal: HealthJournal
    history: History
    events: Events
    alerts: Alerts
    sampler: Sampler
    api_requests: Requests
    s3_requests: Requests


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientPorts:
    """The servers for clients. Under `atoll serve`, the peers of a machine share their ports."""

    api: ApiServer
    s3: S3Server
    shared_api: SharedPort | None
    shared_s3: SharedPort | None
    stop_notice: StopNotice


@dataclass(frozen=True, slots=True, kw_only=True)
class Parts:
    """One whole peer, with the lowest layer first."""

    me: str
    env: LoopEnv
    state: PeerState
    cluster_keys: ClusterKeys
    disk: Disk
    connections: Connections
    core: Core
    segments: SegmentWorkers
    peer_port: PeerPort
    layer: ObjectLayer
    rotation: Rotation
    status: Status
    changes: Changes
    ports: ClientPorts
