"""References to the parts of one peer, from which its status report and its metrics read their figures.

This module has no logic.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from peer.base import memory
from peer.base.buffers import BufferPool
from peer.base.machine import Board
from peer.base.reports.backups import BackupReport, RestoreReport
from peer.base.reports.report import AlertReport, Backlog, CompactionReport, LossReport, Sample
from peer.base.turns import Turns
from peer.health.status.local.vitals import Vitals
from peer.health.status.timeline.journal import Journal
from peer.health.status.verdict.service import ServiceMonitor
from peer.network.membership.service import Membership
from peer.network.tls.certificates import Certificates
from peer.objects.encryption.bucketkeys import BucketKeys
from peer.replication.chunks.coordinator import Chunks
from peer.replication.healing.service import Healing
from peer.replication.registers.sums import Sums
from peer.replication.replica import Replica
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.datadir import DataDir
from peer.storage.sqlite import SqliteRows


class ClientCounts(Protocol):
    """Counters of client requests. `peer.gateway.http.accounting.Requests` implements it."""

    @property
    def begun(self) -> int: ...

    def summary(self) -> dict[str, int]:
        """Counts of ended requests by kind, of errors by status, and of cut connections. Answers to health probes do
        not count as errors. Zeros are left out."""

    def answered(self, code: int) -> dict[str, int]:
        """Counts of the requests that ended with this status, by operation."""

    def traffic(self) -> dict[str, int]:
        """Body bytes received (`bytes_in`) and sent (`bytes_out`), not counting event streams."""

    def durations(self) -> dict[str, list[int]]:
        """For each kind of request that is timed, the bucket counts of a histogram of its durations."""


@dataclass(slots=True)
class PeerState:
    """What a peer finds out or starts after it was built. Use it only on the event loop's thread."""

    membership: Membership | None = None
    """The gossip service, which knows who is alive; None until this peer is in a ring."""
    certificates: Certificates | None = None
    """The TLS certificates for clients; None without TLS, and until this peer is in a ring."""
    damage: str = ""
    """What is wrong with the structure of the metadata database; "" if nothing is known to be."""
    lacked_chunks: bool = False
    """Whether the disk lacked chunks at the start, as an older or unfinished copy does, and has not healed since."""
    forgetful: set[str] = field(default_factory=set)
    """Members that lost their databases and asked to be admitted again."""
    former_databases: list[str] = field(default_factory=list)
    """The folders with databases of this peer's former ids, which stay until the operator removes them (REJOIN-2)."""
    mirrors: bool | None = None
    """Whether this peer mirrors all data, so that it could continue alone. None unless the whole cluster is two disks of
    one machine."""

    # These two matter only while this peer's disk is read-only or hangs.
    dispensable: bool = False
    """Whether the other peers have a majority without this one, and all its data."""
    resigning: bool | None = None
    """Whether this peer will exit by itself. None while its disk works."""

    service: ServiceMonitor = field(default_factory=ServiceMonitor)
    started_s: float = field(default_factory=time.monotonic)


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    name: str
    """The peer's name as given in its options; "" if it is not given. `zone` likewise."""
    zone: str
    is_dev: bool
    """Whether `atoll dev` runs this peer."""
    state: PeerState
    board: Board | None
    """None unless this peer runs under `atoll serve`."""
    journal: Journal
    requests: ClientCounts
    memory_bytes: int = field(default_factory=memory.memory_bytes)

    # The disk
    capacity_bytes: int
    """The most that this peer may hold (--capacity), or the size of its file system."""
    directory: DataDir
    rows: SqliteRows
    """The metadata database."""
    files: ChunkFiles
    vitals: Vitals
    rows_on_ssd: bool
    shared_pool: Callable[[Path], str]
    """Names the btrfs or the ZFS pool of a path; "" on other file systems."""
    is_alone: Callable[[Path], bool]
    """Whether a directory is all that its file system holds."""
    compaction: Callable[[], CompactionReport | None]
    """The segments that wait to be rewritten."""
    damage_found_s: Callable[[], list[int]]
    """The last times at which this peer found damage on its disk, in seconds since 1970."""

    # The core
    replica: Replica
    """This peer's part in the replication of metadata. It also has the current ring."""
    chunks: Chunks
    healing: Healing
    pools: tuple[BufferPool, ...]
    address_of: Callable[[str], tuple[str, int] | None]
    """Where a member's peer port is; None if that is not known."""
    given_up: list[str]
    """The members that an operator declared lost when running `atoll recover epoch` on this peer's directory."""

    # Objects, accounts and backups
    keys: BucketKeys
    upload_turns: Turns
    links_url: str
    """The base URL of the links that Atoll mails to users."""
    sums: Callable[[], Sums | None]
    """The running totals of object sizes in this peer's database."""
    losses: Callable[[], LossReport]
    """The damaged objects that no peer can repair."""
    widened_deny_buckets: Callable[[], list[str]]
    """The buckets whose access policy has become stricter through an upgrade."""
    notifications: Callable[[], dict[str, Backlog]]
    """For each webhook that receives bucket events: how many events are queued here, and since when it refuses them."""
    backups: Callable[[], list[BackupReport]]
    is_loading_backups: Callable[[], bool]
    restore: Callable[[], RestoreReport | None]

    # The cluster
    old_seals: Callable[[], bool]
    """Whether some stored secret is still encrypted ("sealed") with a former cluster key."""
    alerts: Callable[[], dict[str, AlertReport]]
    """For each receiver of alerts: what was last sent to it, and whether sending fails."""
    growth: Callable[[], list[Sample]]
    """Daily samples of the bytes in the cluster, from which status forecasts when the disks will be full."""
