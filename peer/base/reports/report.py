"""What a peer tells other peers about itself, as its answer to the message INFO."""

from typing import NotRequired, TypedDict

from peer.base.reports import records
from peer.base.reports.backups import BackupReport, RestoreReport
from peer.base.reports.disk_fault import DiskFault
from peer.base.reports.records import (
    Certificate,
    Condition,
    Doubt,
    Named,
    Network,
    Pool,
    Process,
    WorkerFigures,
)

Sample = tuple[int, int]
"""Seconds since 1970, and the bytes of data in the cluster then."""


class WorkerReport(WorkerFigures):
    name: str


class CodingReport(TypedDict):
    """The misplaced bytes of one peer. Those without a reference are garbage, and are left out."""

    looked: bool
    """Whether it has looked everywhere since its start and the last change of code or seats. If not, there may be more."""
    copy_bytes: int
    """Copies that are to become fragments. Each owner counts its own, so a chunk counts once for each replica."""
    moving_bytes: int
    """Fragments of another seat or code. Each holder counts its own."""
    misplaced: int
    """The number of these fragments."""
    data_bytes: int
    """Of `fragment_bytes`, those that are no parity. Over all members that is the data, whatever its codes are."""
    held_bytes: int
    """Bytes of all its fragments."""
    waits: NotRequired[bool]
    """Whether the coder's `last_error` says what it waits for, and is no failure. Peers of 0.36 leave it out."""


class TallyReport(TypedDict):
    """Work that the peer has completed since its start."""

    count: int
    last_us: int
    """When it last did some; 0 if it has done none."""


class HealingReport(TypedDict, total=False):
    behind: bool
    """Whether the peer may lack writes that it missed."""
    new: bool
    """Whether it is `behind` only because it has just joined, or fills new seats."""
    recovering: bool
    """Whether it does not vote yet, after an operator's override."""
    merging: int
    """Partitions whose registers it has still to merge."""
    fetching: int
    """About how many partitions have chunks that it has still to fetch."""
    spreading: bool
    """Whether some of those chunks may be on too few machines until it has them."""
    relocating: bool
    """Whether it only takes copies over from members, which keep them until then."""
    starting: bool
    """Whether it has just started, and the ring has not changed since."""
    admitted: list[str]
    """The members that it has just seen enter the ring."""
    kept_holders: bool
    """Whether it knows that no member was lost, and no seat was vacant, since all fragments were last in place."""
    moving_s: float | None
    """About how long `merging` and `fetching` still take; None while that is not known."""
    bytes_per_s: int
    """The limit between machines that it obeys; 0 for none."""
    throttled: bool
    """Whether its work has lately waited for that limit."""
    repaired: int
    """A count that grows whenever it stores something that it lacked, ends a step of catching up, or waits for the limit."""
    compared_s: float | None
    """Age of the last comparison with all living members; None while one was never compared."""
    hints: dict[str, int]
    """By member, the hints kept for it."""
    collecting: bool
    """Whether living members may still keep hints for it."""
    read_repairs: TallyReport
    """Stale rows that its reads have repaired on any owner, and chunks that it has fetched because a read missed them."""
    fetched: TallyReport
    """Rows and chunks that anti-entropy has fetched, other than after a read or a change of the ring."""
    taken_over: TallyReport
    """Partitions that it has gained, and whose metadata it has merged."""
    hints_full: list[str]
    """The members for which it keeps no further chunks."""
    dropped_s: float | None
    """Seconds since a hint may last have been lost (HINT-3). A comparison begun later finds what was missed."""
    missing: int
    """Chunks that no member could send."""
    damaged: int
    """Chunks whose bytes are lost or quarantined here."""
    damaged_rows: int
    scrubbed_us: int
    """When its last scrub ended; 0 if none has."""
    objects: int
    """Its rows of objects, tombstones included, in the `counted` partitions."""
    counted: int
    """The partitions with a digest, or a part of one."""
    outlook: dict[str, str]
    """By dead member, whether and when it will be removed from the ring."""
    coding: CodingReport
    """Absent while there is no code and the peer has no fragment."""
    workers: list[WorkerReport]


class LossReport(TypedDict, total=False):
    objects: int
    """The entries in its copy of the list of damaged objects; absent unless it is an owner of that list."""
    first: Named
    checked_s: float
    """How long ago all these entries were known to apply."""
    unsure: int
    """How much of its damage may be a loss, which it cannot decide now."""
    checking: bool
    """Whether it has yet to look for the chunks of its heads, after an operator's override."""
    is_search_due: bool
    """Whether it has damage, and has yet to ask the others for good copies."""
    lacked_chunks: bool
    """Whether its disk lacked chunks at the start, and has not healed since."""


class ServiceReport(TypedDict, total=False):
    """Troubles of clients' requests that last."""

    failed: list[str]
    """Operations that keep ending with 500."""
    refused: list[str]
    """Operations that keep ending with 503, for whatever reason."""
    stuck: list[str]
    """Pools whose buffers do not come back."""
    short: list[str]
    """Pools in which waits for a buffer keep timing out."""


class MasterKeys(TypedDict, total=False):
    """Keys are given by their fingerprints in hex; "" stands for none."""

    masters: list[str]
    lacking: str
    affects: str
    """Which buckets need the lacking key, new ones included: all, some or none."""
    problem: str
    """Why the keys could not be read."""
    checked: NotRequired[str]
    """`BucketKeys.checked`."""
    obstacle: NotRequired[str]
    """Why new buckets are not encrypted, although this peer has a master key and nobody has turned that off."""


class Backlog(TypedDict):
    """The events that wait for one target of notifications. Times are µs since 1970, 0 if there is none."""

    waiting: int
    oldest_us: int
    refuses_since_us: int
    problem: str
    dropped: NotRequired[int]
    """Events that were given up lately (NOTIFY-3)."""


class StanceReport(TypedDict):
    """The peer's `NotifierState` towards one receiver of alerts (`peer.health.alerts.notifier`)."""

    told: tuple[int, tuple[str, ...], int]
    sending: bool
    seasoned: bool
    failures: int
    cut_off: NotRequired[bool]
    """In place of `seasoned`, so that such a peer sends last."""


class AlertReport(StanceReport):
    later: StanceReport
    """For reminders, and the faults that are not in `ORIGINAL_CODES` (ALERT-9)."""


class SoftwareFailure(TypedDict):
    """A place at which the software has failed lately."""

    at: str
    """file:line"""
    error: str
    count: int
    since_us: int
    ago_s: float


class DiskReport(TypedDict):
    """One disk of the peer's machine, as its supervisor sees it (`DiskNotice`)."""

    path: str
    state: str
    member: str
    problem: str
    remedy: str
    hardware: NotRequired[str]
    shares: NotRequired[str]
    fault: DiskFault


class UnusedDatabase(TypedDict):
    """A folder in the directory of `--rows` that belongs to a disk of this machine on which no peer runs."""

    path: str
    member: str
    epoch: tuple[int, int]
    """Generation and number of its last ring."""


class MachineReport(TypedDict):
    """The `atoll serve` that runs the peer."""

    supervisor: str
    """An id that changes with each start of it."""
    name: str
    host_name: str
    """The name that it would get if it were new."""
    given: bool
    """Whether that is from `--zone`."""
    zone: str
    """The peer's zone when it started."""
    unapplied: NotRequired[str]
    """What is wrong with its file of `--apply`."""
    service: NotRequired[bool]
    """Whether systemd runs it with the usual settings file, so that `atoll setup --invite` works there."""
    drill: NotRequired[bool]
    """Whether `atoll setup` has restored this cluster as a drill, which has not ended."""


class CacheReport(TypedDict):
    memory_bytes: int
    """Of its machine, container or service, when it started."""
    database_bytes: int
    """0 if its database is on an SSD, and so needs no cache."""


class ContentReport(TypedDict):
    """Plain bytes of all buckets, in the partitions of which the peer is the first owner that it believes alive."""

    current: int
    old: int
    unfinished: int
    saved: int
    """By compression."""
    inline: int
    """Of `current` and `old`, those that are in the database."""
    stale: int
    """Of `unfinished`, those of uploads that were begun over a week ago."""
    stale_uploads: int


class FileSystemReport(TypedDict):
    """Bytes, as `df` shows them."""

    size: int
    free: int
    for_root: int
    """Neither used nor available."""
    for_metadata: NotRequired[int]
    """Of `for_root`, what btrfs has set aside for itself."""


class CompactionReport(TypedDict):
    """About the segments that wait to be rewritten (`peer.runtime.compaction`)."""

    punched: int
    """The bytes of deleted records that they may still take."""
    obstacle: str
    """"room", "full" if no segment fits even below the floor, "snapshots", or "" if the work goes on."""


class UnexplainedReport(TypedDict):
    """Used space of a peer's file system that holds none of its data."""

    bytes: int
    path: str
    """The directory of its segments."""
    cause: str
    """An `obstacle` of compaction, "compacting", or "" if it is unknown."""


class SpaceReport(TypedDict):
    """What takes the space on the peer's disks, in bytes. `storage` has the figures of its segments."""

    content: ContentReport | None
    """None while it counts its rows."""
    file_systems: dict[str, FileSystemReport]
    """Those of its chunks and of its rows, by `file_system`."""
    copies: int
    fragments: int
    waiting_copies: int
    """Of `copies`, those that garbage collection is about to delete; likewise the next."""
    waiting_fragments: int
    counted: bool
    """Whether these four are complete."""
    database: int
    ballast: int
    floor: int
    copy_on_write: NotRequired[bool]
    """Whether it is on btrfs or ZFS, where snapshots may keep what it deletes."""
    unexplained: NotRequired[UnexplainedReport]
    """Present if it is much."""


class ProbationReport(TypedDict):
    left_s: float
    """How much longer it must run before it agrees to the newest format level."""
    blockers: list[str]
    """The members that it does not know to read that level."""


class Report(TypedDict, total=False):
    """Any field may be missing: another version may send other ones, and {} stands for a member that has not answered."""

    process: Process
    storage: dict[str, int]
    requests: dict[str, int]
    traffic: dict[str, int]
    durations: dict[str, list[int]]
    buffers: dict[str, Pool]
    service: ServiceReport
    replication: dict[str, int]
    healing: HealingReport
    losses: LossReport
    pending: bytes
    """A bitmap of the partitions that still move here."""
    believes: dict[str, Doubt]
    """The states in gossip of the members that it does not believe alive."""
    heard_s: dict[str, float]
    """Seconds since it heard of these members."""
    called_at: dict[str, tuple[str, int] | None]
    """Host and peer port where it calls these members."""
    unreached: dict[str, float]
    """By living member, for how many seconds its probes have failed; 0 if the link is only in doubt."""
    narrow: list[str]
    """The unreached members with which only packets of full size are lost."""
    lossy: dict[str, float]
    """By living member, the part of that member's packets that do not arrive, if it is large."""
    round_trips_s: dict[str, float]
    """The round trip on an idle link to one member of each zone; of many, the longest."""
    forgetful: list[str]
    """Members that lost their databases and asked to be admitted anew."""
    rolled_back: list[str]
    """Members that were started from an old copy of their data."""
    diverged: list[str]
    """The names of peers that refuse to rejoin, because they may have writes that the cluster lacks."""
    given_up: list[str]
    """Former members that an operator has declared lost on its disk."""
    mirrors: bool | None
    """Whether it could go on alone; None unless it and the only other member are disks of one `atoll serve`."""
    dispensable: bool
    """While its disk is read-only or hangs: whether the others have a majority and all its data."""
    stopping: bool
    """Only in the answer to a check of links: whether its process has begun to stop."""
    resigning: bool | None
    """Whether it will end by itself; None unless it has found its disk read-only or hanging."""
    probation: ProbationReport
    """Present while the ring's format level is below the newest that it reads."""
    dev: bool
    """Whether `atoll dev` runs it."""
    arriving: dict[str, str]
    """By name, the zones of peers that wait to be admitted, or that `atoll dev` is starting."""
    journal: list[int]
    """The mark of its last entry."""
    wall_us: int
    own_us: int
    """Its machine's clock, uncorrected."""
    leap: tuple[float, float | None] | None
    """`clocks.Leap`."""
    setback: tuple[float, float] | None
    """`setbacks.Setback`."""
    condition: Condition
    rows_read_only: bool
    """Whether its database is on a disk of its own (`--rows`) that is read-only."""
    network: Network | None
    tls: Certificate | None
    encryption: MasterKeys | None
    old_seals: bool
    """Whether it has found a stored secret that a former cluster key has sealed."""
    notifications: dict[str, Backlog]
    alerts: dict[str, AlertReport]
    """By the ids of its receivers."""
    restore: RestoreReport | None
    """An unfinished restore, if this peer watches it."""
    backups: list[BackupReport]
    is_loading_backups: bool
    """Whether it has yet to read the backups' settings after its start."""
    damage: str
    """What is wrong with the structure of its database."""
    damage_found_s: list[int]
    """The last times at which it has found damage on its disk, in seconds since 1970."""
    failing: list[SoftwareFailure]
    """The newest first."""
    growth: list[Sample]
    """One for each recent day with a change, oldest first."""
    space: SpaceReport | None
    """None if a file system does not report its size."""
    used_bytes: int
    disk_bytes: int
    """The size of the file system of its chunks."""
    file_system: str
    """The same for peers whose chunks lie on one file system; empty if that is not known."""
    cache: CacheReport
    rows_apart: tuple[str, str] | None
    """File system and directory of its rows, if they lie on another disk than its chunks, and that is no mirror."""
    database_disk: records.DatabaseDisk | None
    """None if its database is with its chunks."""
    full: str
    """What its full disk refuses."""
    database_refusal: str
    """If its database has no room either, the cause and the effect, worded to follow "is full"; otherwise ""."""
    out_of_inodes: bool
    """Whether the file system of its chunks has free bytes, but no free inodes."""
    takes_deletions: bool
    """False if its last commit found no room, even without the ballast."""
    takes_rows: bool
    """Whether it stores metadata and small objects. It may do so while it refuses chunks."""
    codec: str
    """What computes its fragments; "" until it has needed one."""
    start_problem: str
    """Why its program could not start again; "" if nothing is known."""
    former_databases: list[str]
    """The folders DIR/rows/lost and DIR/rows/lost-N that it keeps after an override, with the chunks that they name."""
    unused_databases: list[UnusedDatabase]
    machine: MachineReport
    disks: list[DiskReport]
    """All disks of its machine; none unless it runs under `atoll serve`."""
