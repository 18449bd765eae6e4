"""References to the parts of one peer, from which its status report and its metrics read their figures.

The peer fills them in when it starts. This module has no logic.
"""

from __future__ import annotations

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
class Running:
    """The parts of a peer that are set or changed while it runs. Use them only on the event loop's thread."""

    membership: Membership | None = None
    """The gossip service, which knows who is alive; None until this peer is in a ring."""
    links_url: str = ""
    """The base URL of the links that Atoll mails to users. It is reported with the certificate, so is set only with TLS."""
    certificates: Certificates | None = None
    """The TLS certificates for clients; None without TLS, and until this peer is in a ring."""
    damage: str = ""
    """What is wrong with the structure of the metadata database; "" if nothing is known to be."""
    lacked_chunks: bool = False
    """Whether the disk lacked chunks at the start, as an older or unfinished copy does, and has not healed since."""
    keys: BucketKeys | None = None
    is_dev: bool = False
    """Whether `atoll dev` runs this peer."""

    # Functions that return a part of the report. Their defaults return an empty value.
    notifications: Callable[[], dict[str, Backlog]] = dict
    """For each webhook that receives bucket events: how many events are queued here, and since when it refuses them."""
    alerts: Callable[[], dict[str, AlertReport]] = dict
    """For each receiver of alerts: what was last sent to it, and whether sending fails."""
    backups: Callable[[], list[BackupReport]] = list
    is_loading_backups: Callable[[], bool] = bool
    restore: Callable[[], RestoreReport | None] = lambda: None
    losses: Callable[[], LossReport] = LossReport
    """The damaged objects that no peer can repair."""
    damage_found_s: Callable[[], list[int]] = list
    """The last times at which this peer found damage on its disk, in seconds since 1970."""
    growth: Callable[[], list[Sample]] = list
    """Daily samples of the bytes in the cluster, from which status forecasts when the disks will be full."""
    sums: Callable[[], Sums | None] = lambda: None
    """The running totals of object sizes in this peer's database."""
    compaction: Callable[[], CompactionReport | None] = lambda: None
    """The segments that wait to be rewritten."""
    old_seals: Callable[[], bool] = bool
    """Whether some stored secret is still encrypted ("sealed") with a former cluster key."""

    forgetful: set[str] = field(default_factory=set)
    """Members that lost their databases and asked to be admitted again."""
    former_databases: list[str] = field(default_factory=list)
    """The folders with databases of this peer's former ids, which stay until the operator removes them (REJOIN-2)."""
    given_up: list[str] = field(default_factory=list)
    """The members that an operator declared lost when running `atoll recover epoch` on this peer's directory."""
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
    upload_turns: Turns | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    name: str
    """The peer's name as given in its options; "" if it is not given. `zone` likewise."""
    zone: str
    capacity_bytes: int
    """The most that this peer may hold (--capacity), or the size of its file system."""
    directory: DataDir
    rows: SqliteRows
    """The metadata database."""
    files: ChunkFiles
    pools: tuple[BufferPool, ...]
    vitals: Vitals
    replica: Replica
    """This peer's part in the replication of metadata. It also has the current ring."""
    chunks: Chunks
    healing: Healing
    address_of: Callable[[str], tuple[str, int] | None]
    """Where a member's peer port is; None if that is not known."""
    journal: Journal
    requests: ClientCounts
    running: Running
    board: Board | None = None
    """None unless this peer runs under `atoll serve`."""
    memory_bytes: int = field(default_factory=memory.memory_bytes)
    rows_on_ssd: bool = False
    shared_pool: Callable[[Path], str] = lambda path: ""
    """Names the btrfs or the ZFS pool of a path; "" on other file systems."""
    is_alone: Callable[[Path], bool] = lambda path: False
    """Whether a directory is all that its file system holds."""
