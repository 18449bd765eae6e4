"""References to the parts of one peer, from which its status report (`about`) and its metrics read their figures.

The runtime fills these in when it assembles the peer. Where a field has no docstring, the key of the same name in
`peer.reports.report.Report` explains it.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from peer.base.buffers import BufferPool
from peer.base.machine import Board
from peer.base.turns import Turns
from peer.membership.service import Membership
from peer.objects.encryption.bucketkeys import BucketKeys
from peer.replication.chunks.coordinator import Chunks
from peer.replication.healing.service import Healing
from peer.replication.registers.sums import Sums
from peer.replication.replica import Replica
from peer.reports.backups import BackupReport, RestoreReport
from peer.reports.report import AlertReport, Backlog, LossReport, Sample
from peer.status.local.vitals import Vitals
from peer.status.timeline.journal import Journal
from peer.status.verdict.service import Service
from peer.storage.chunkfiles import ChunkFiles
from peer.storage.datadir import DataDir
from peer.storage.sqlite import SqliteRows
from peer.tls.certificates import Certificates


class ClientCounts(Protocol):
    """Counters of client requests. `peer.http.accounting.Requests` implements it."""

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
        """A histogram for each timed kind of request: a count for each limit in REQUEST_S, and one for the rest."""


@dataclass(slots=True)
class Running:
    """The parts of a peer that are set or changed while it runs. Use them only on the event loop's thread."""

    membership: Membership | None = None
    """Gossip; None until this peer is in a ring."""
    links_url: str = ""
    """With TLS, the base URL of the links in mails."""
    certificates: Certificates | None = None
    """The TLS certificates for clients; None without TLS, and until this peer is in a ring."""
    damage: str = ""
    """What is wrong with the structure of the metadata database; "" if nothing is known to be."""
    keys: BucketKeys | None = None
    """The keys of encrypted buckets."""
    notifications: Callable[[], dict[str, Backlog]] = dict
    """Returns, for each webhook of bucket events, how many events are queued here and since when it refuses them."""
    alerts: Callable[[], dict[str, AlertReport]] = dict
    backups: Callable[[], list[BackupReport]] = list
    restore: Callable[[], RestoreReport | None] = lambda: None
    losses: Callable[[], LossReport] = LossReport
    damage_found_s: Callable[[], list[int]] = list
    growth: Callable[[], list[Sample]] = list
    sums: Callable[[], Sums | None] = lambda: None
    """Returns the running totals of object sizes in this peer's database."""
    old_seals: Callable[[], bool] = bool
    """Returns whether some stored secret is still encrypted with a former cluster key."""
    forgetful: set[str] = field(default_factory=set)
    """Members that lost their databases and asked to be admitted again."""
    given_up: list[str] = field(default_factory=list)
    """Former members that an operator has declared lost on this peer's disk."""
    mirrors: bool | None = None
    """In a ring of two disks on one machine, whether this one could continue alone; otherwise None."""
    dispensable: bool = False
    """While this peer's disk is read-only or hangs, whether the others have a majority and all its data."""
    resigning: bool | None = None
    """While this peer's disk is read-only or hangs, whether it will exit by itself; otherwise None."""
    service: Service = field(default_factory=Service)
    """Detects that client requests keep failing."""
    started_s: float = field(default_factory=time.monotonic)
    upload_turns: Turns | None = None
    """Limits the number of concurrent uploads."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """The parts of one peer, for reading only."""

    name: str
    """The peer's name as given in its options; "" if it is not given. `zone` likewise."""
    zone: str
    capacity_bytes: int
    """The most that this peer may hold (--capacity), or the size of its file system."""
    directory: DataDir
    rows: SqliteRows
    files: ChunkFiles
    pools: tuple[BufferPool, ...]
    vitals: Vitals
    replica: Replica
    chunks: Chunks
    healing: Healing
    address_of: Callable[[str], tuple[str, int] | None]
    """Where a member's peer port is; None if that is not known."""
    journal: Journal
    requests: ClientCounts
    running: Running
    board: Board | None = None
    """Memory shared with this machine's supervisor and other peers; None unless this peer runs under `atoll serve`."""
