"""The answers under /v1/cluster, and the events of /v1/events. The API's description is generated from them.

A field is required if every peer that can run in the cluster always sends it.
"""

from collections.abc import Mapping
from typing import Annotated, Final, Literal, NotRequired, TypedDict

from msgspec import Meta

from peer.base.reports.steps import Step
from peer.base.shapes import Count, Time, about

Positive = Annotated[int, Meta(ge=1)]
Amount = Annotated[float, Meta(ge=0)]
Part = Annotated[float, Meta(ge=0, le=1)]
NodeId = Annotated[str, Meta(pattern="^[0-9a-f]{16}$")]
Fingerprint = Annotated[str, Meta(pattern="^([0-9A-F]{2}:){31}[0-9A-F]{2}$")]
FormatLevel = Annotated[
    int,
    Meta(
        ge=0,
        description="The format level, which limits what the peers may store. `POST /v1/cluster/ring/upgrade` raises it.",
    ),
]
UpgradeTo = Annotated[
    Positive | None,
    about(
        "The format level that an upgrade would set; null if there is no higher level that all members can read."
    ),
]
Severity = Annotated[
    Literal["fine", "mind", "act"],
    about(
        "How serious the matter is. In rising order: there is nothing to do; keep it in mind; somebody should act."
    ),
]
Verdict = Literal["healthy", "degraded", "unavailable"]
EpochKind = Literal["final", "joint"]
Heard = Literal["alive", "suspect", "dead", "left"]
Doubt = Literal["suspect", "dead", "left", "unknown"]
State = Literal["alive", Doubt]
RingState = Literal["active", "draining", "drained", "leaving"]
WorkerState = Literal["idle", "busy", "paused", "failing"]
Level = Literal["info", "warning", "error"]
LogKind = Literal["membership", "ring", "repair", "disk", "damage", "process", "clock", "admin"]


class Member(TypedDict):
    id: NodeId
    name: str


class Peer(Member):
    version: str


class Epoch(TypedDict):
    generation: Count
    number: Count
    kind: EpochKind


class Failure(TypedDict):
    """A peer whose part of an answer is missing, and why."""

    node: str
    message: str


# --- nodes


class Addresses(TypedDict):
    host: str
    s3_url: str
    """The address of the peer's S3 port, with https:// if the peer uses TLS."""
    api_url: str
    """The address of the peer's API port, with https:// if the peer uses TLS."""
    peer_address: str


class Standing(TypedDict):
    """How a peer is doing."""

    word: str
    """The peer's worst trouble in a word or two, such as `suspected` or `disk full`; otherwise `alive`."""
    look: Severity
    down: bool
    """Whether the peer is dead, stopped or not heard of, or cannot run on its disk."""
    space: Severity | None
    """How full the peer is; null if that is not known."""
    clock: Severity | None
    """How far the peer's clock is off; null if that is not known."""


class Disk(TypedDict):
    """A directory that was given to `atoll serve`."""

    path: str
    state: Annotated[str, about(enum=["member", "new", "not_mounted", "failed", "waiting", "left"])]
    word: str
    """The state, in words for people."""
    look: Severity
    problem: str
    """What is wrong with the disk. Like `remedy`, it is empty if nothing is."""
    remedy: str
    hardware: NotRequired[str]
    """Model and serial number of the disk that is or was in use there, if it has reported them."""


class DatabaseDisk(TypedDict):
    """A file system that holds a peer's database apart from its chunks."""

    file_system: str
    """An id that is the same for all peers that share the file system."""
    path: str
    movable: bool
    """Whether `path` is the directory of `--rows`. Otherwise it is the mount point behind your own link or mount."""
    used_part: Amount
    """How full the file system is, from 0 to 1, including the files of other programs. The value is 1 only if the peer
    finds no room there."""
    free_bytes: Count
    """The free space, without the reserve for deletions."""
    full: bool
    """Whether the peer refuses new data only because this file system is full."""
    by_inodes: bool
    """Whether `used_part` counts inodes, because they are scarcer than bytes."""


class NodeFacts(Member, Addresses):
    self: bool
    """Whether this peer is the one that answers."""
    zone: str
    """The name of the peer's machine."""
    disk: NotRequired[Disk]
    """The peer's disk. Absent unless the peer runs under `atoll serve`, and a peer of its machine has reported the disk."""
    database_disk: NotRequired[DatabaseDisk]
    state: State
    whole: bool
    """Whether the peer counts as a copy: it is alive, answers, votes and writes, and is not known to lack anything."""
    ring: RingState
    """The peer's state in the ring. `active`: it has its share. `draining`: it is handing over its data. `drained`: none of
    its data is needed. `leaving`: it will be removed once it is drained."""
    incarnation: Count
    boot: Count
    """How often the peer has started."""
    last_heard_s: float | None
    version: str | None
    epoch: Annotated[list[Count], Meta(min_length=2, max_length=2)] | None
    """The generation and number of the newest epoch that the peer is known to have."""
    flags: list[str]
    capacity_bytes: Count
    used_bytes: int | None
    """The bytes that the peer stores; null while it does not answer."""
    free_bytes: int | None
    """About how much more the peer can take, given its file system and its capacity. Peers on one file system share its
    free space. If only inodes are lacking, these are the disk's free bytes. Null while the peer does not answer."""
    clock_skew_s: float | None
    """By how many seconds the peer's clock is ahead of most clocks; null while it does not answer."""
    partitions: Count
    """The number of partitions of which the peer holds a replica."""
    seats: NotRequired[Count]
    """With an erasure code: the number of partitions of which the peer keeps a fragment."""
    share: Amount
    """The peer's share of all replicas or, with an erasure code, of all seats."""
    owned_fair: Amount
    """The share that the peer should have, given its capacity."""


class Node(NodeFacts):
    standing: Standing


class Nodes(TypedDict):
    nodes: list[Node]


class Machine(TypedDict):
    """A machine, which is one zone of the ring. Its peers are the nodes with this `zone`."""

    name: str
    word: str
    """How the machine is doing, such as `alive`, `dead` or `1 of 4 down`."""
    look: Severity
    down: bool
    """Whether all peers of the machine are down."""
    may_fail: bool
    """Whether the machine could stop now. Every partition must then keep a majority of owners that lack nothing and take
    writes and, with an erasure code, k holders that are known to lack nothing."""
    other_disks: list[Disk]
    """The machine's disks that hold no member of the ring."""


class Process(TypedDict):
    pid: Count
    cpu_s: Amount
    rss_bytes: Count
    uptime_s: Amount
    open_files: Count


class Pool(TypedDict):
    """A pool of buffers. `waits` and `timeouts` count since the start."""

    name: str
    bound: Count
    created: Count
    lent: Count
    waiting: Count
    waits: Count
    timeouts: Count


class SlowDisk(TypedDict):
    """The slowest operation of the last seconds."""

    operation: Annotated[str, about(enum=["commit", "fsync", "write"])]
    took_s: Amount
    disk: NotRequired[Annotated[str, about(enum=["", "rows/", "segments/"])]]
    """Which of the peer's data is on the slow disk; empty if all of it is."""
    silent_s: NotRequired[Amount]
    """For how many seconds the disk has not answered at all, because it hangs or its file system is frozen. Absent while it
    answers."""


class Standstill(TypedDict):
    """The last stall of the peer's event loop."""

    lasted_s: Amount
    ago_s: Amount
    stopped: bool
    """Whether the whole process was stopped, and not only its event loop."""


class Condition(TypedDict):
    slow: SlowDisk | None
    read_only: str
    """Why the peer's disk takes no writes; empty if it does."""
    blocked: Standstill | None
    standstills: Count
    """The number of stalls of the event loop since the peer started."""
    longest_standstill_s: Amount
    sync_s: Amount | None
    """The median time of the last syncs of the peer's slowest disk; null before the first sync."""


class Certificate(TypedDict):
    mode: Annotated[str, about(enum=["auto", "files"])]
    """Whether the certificate comes from the cluster's own authority, or from files that an operator gave."""
    names: list[str]
    """The names and addresses that the certificate is for."""
    not_after: Annotated[str, about(format="date-time")]
    expires_in_s: int
    """The seconds until the certificate expires, by this peer's clock."""
    lifetime_s: int
    """The length of the certificate's own validity, regardless of its issuer's."""
    fingerprint: Fingerprint
    """SHA-256 of the certificate."""
    authority: Fingerprint | None
    """SHA-256 of the certificate of the cluster's own authority."""
    problem: str
    """Why a newer certificate cannot be used; empty if there is none."""
    lacks: NotRequired[str]
    """The machine's new address, if the certificate is still for a former one."""
    links_url: NotRequired[str]
    """The address with which the links in this peer's mails begin."""
    connections: dict[str, Count]
    """Counts since the peer started: of connections by how they began, and of replacements of the certificate."""


class Network(TypedDict):
    ip: str
    mac: str | None
    """The MAC address; null for the loopback interface."""


class NodeInFull(Node):
    """A peer, with the details that only the peer itself knows. Those fields are null if it does not answer."""

    process: Process | None
    storage: Mapping[str, float | bool] | None
    requests: Mapping[str, float | bool] | None
    replication: Mapping[str, float | bool] | None
    buffers: dict[str, Pool] | None
    condition: Condition | None
    network: Network | None
    """The network interface through which others reach the peer."""
    tls: Certificate | None
    """The certificate that the peer shows to clients; null if it uses plain HTTP."""


# --- the overview


class Reason(TypedDict):
    """A reason for the verdict, or a warning."""

    code: str
    message: str
    node: NotRequired[str]
    """The name of the peer that the reason is about; of the first peer, if it is about all peers of a machine."""
    machine: NotRequired[str]
    """The machine that the reason is about, as a whole or through one of its disks."""
    remedy: NotRequired[str]
    """What to do, if that depends on more than the health code."""
    steps: NotRequired[list[Step]]
    """The steps of `remedy`, in a form for programs."""
    removable: NotRequired[bool]
    """True if the cluster can go on without this peer or machine, which is down; otherwise absent."""
    refused: NotRequired[bool]
    """True if clients refuse the certificate that the reason is about; otherwise absent."""
    subject: NotRequired[str]
    """Without `node`: the peer or disk that the reason is about, as the message names it."""
    case: NotRequired[str]
    """Distinguishes some forms of a fault: `all_files` or `encrypted_files` if no peer has the master key, `comparing` for
    two mirrored disks that have yet to compare their data, `may_be_lost` for damage that may affect every copy or a database
    that may have the only one, `rechecking` for damaged objects that were last checked before a peer started, and `starting`
    for the comparisons that follow a start."""


class Partitions(TypedDict):
    total: Count
    full: Count
    """The number of partitions in which no owner may lack copies, no holder may lack fragments, and the owners are not
    changing."""
    degraded: Count
    """The number of partitions that are not full, but have a voting majority of their owners and k living holders."""
    unavailable: Count


class Coding(TypedDict):
    """The state of erasure coding. Metadata, and chunks of up to 256 KiB, are stored as copies under any erasure code."""

    code: str | None
    """The erasure code, such as `4+2`; null while the fragments of a former erasure code are turned into copies."""
    raw_bytes: Count
    """The capacity of the active members."""
    usable_bytes: Count
    """The total size of large objects that would fill the first member. Never less than `used_bytes`."""
    used_bytes: Count
    """About how much of `usable_bytes` the data takes once it is recoded. Small chunks take more than their size."""
    survives_disks: Count | None
    """How many more peers may be lost permanently, so that clients go on, no byte is lost, and the peers can be replaced.
    Never more than `tolerates`. Null while that is not known, as during recoding."""
    survives_machines: Count | None
    """How many more machines may be lost, in the sense of `survives_disks`."""
    vacant: Count
    """The number of seats without a holder."""
    unreadable: Count
    """The number of partitions with fewer than k living holders."""
    as_copies: Count
    """The number of partitions whose new data is stored as copies, because too few holders accept fragments."""
    copy_bytes: Count
    """About how much data is still stored as copies, and will be erasure-coded."""
    moving_bytes: Count
    """About how much data is in fragments of another seat or another erasure code."""
    done: bool
    """Whether all data is known to have the form that the ring asks for."""
    part: Part | None
    """The fraction of the data that has the form that the ring asks for; null if no data is known to lack it."""
    left_s: Amount | None
    """About how many seconds the remaining work takes; null if that cannot be estimated."""
    message: str
    """What may fail, and what is under way, in sentences."""
    look: Severity
    offer: NotRequired[str]
    """The command that sets five replicas, and its costs, in sentences. Present if five replicas would let clients go on
    without any two disks."""


class Health(TypedDict):
    verdict: Verdict
    reasons: list[Reason]
    """Why the cluster is not healthy."""
    warnings: list[Reason]
    """Problems that cost no copy, such as a slow disk (disk_slow), an event loop that stood still (loop_blocked), a fault
    of a peer's software (software_failing), a clock that is more than 5 s off (clock_skew), a target that takes no
    notifications (target_refusing), a certificate that expires or cannot be replaced (tls_certificate), that no further
    peer (no_failures_tolerated) or no machine (no_machine_may_fail) may fail, a disk without a member that needs an
    operator (disk_failed, disk_not_mounted, disk_waiting), or a backup that does (backup_failing, backup_late, backup_held,
    backup_damaged, backup_same_disk, backup_filling, backup_certificate), a backup that may lack files (backup_copying), a
    disk on which damage recurs (disk_unreliable), or a restore that runs (restoring)."""
    tolerates: Count
    """How many peers may fail now without any partition losing its majority, or being left with fewer than k holders. Also
    0 if `coding.survives_disks` is null."""
    partitions: Partitions
    coding: NotRequired[Coding]
    """Present if there is an erasure code, or if fragments of a former one are left."""


class Redundancy(TypedDict):
    """Whether every object has all its copies. Only the worst cause of missing copies is described."""

    whole: bool
    """Whether every object has all its replicas, or all its fragments."""
    lacking: Count
    """About how many objects lack replicas or fragments; 0 if that is not known. After damage, chunks or database rows are
    counted instead."""
    moving: NotRequired[bool]
    """True during a planned change, while the former owners and holders still have their copies and fragments."""
    besides_moving: NotRequired[str]
    """Replaces `moving` if the move is stalled, or if copies may be missing for another reason. The value is a clause that
    says so."""
    objects: Count
    """About how many objects there are, recently deleted ones included; 0 until they are counted."""
    left_s: Amount | None
    """About how many seconds it takes until all objects have their replicas; null if that cannot be estimated."""
    bytes_per_s: NotRequired[Count]
    """The bandwidth limit between machines, while it slows the repair."""
    message: str
    """The state of redundancy, in one line."""


class Answer(TypedDict):
    question: str
    answer: str
    because: str
    look: Severity


class Remedy(TypedDict):
    """What to do about one health code."""

    code: str
    """The health code of the reason or warning."""
    nodes: list[str]
    """The names of the peers that the remedy is about; empty if it is about the cluster."""
    machine: NotRequired[str]
    """The machine that the remedy is about. Like `removable`, it is taken from the reason."""
    removable: NotRequired[bool]
    why: str
    remedy: str
    steps: NotRequired[list[Step]]


class Summary(TypedDict):
    """The state of the cluster in words for people."""

    title: str
    told: str
    """A sentence to show below the title."""
    look: Severity
    answers: Annotated[list[Answer], Meta(min_length=4, max_length=4)]
    """Answers to four questions: whether people can work, whether anything is lost, whether a machine (or another peer) may
    fail, and when the cluster will be fully repaired."""
    remedies: list[Remedy]
    """What to do, the most urgent first. Faults that heal by themselves are left out."""
    todo: Remedy | None
    """The first of `remedies`."""
    tolerance: str
    """`tolerates` in words."""
    advice: list[str]
    """What to do, as lines to show: the remedies, and whether the cluster heals by itself or healing is paused."""
    resume: NotRequired[list[str]]
    """The commands that resume repair, if `advice` says that repair is paused."""


class AnsweringPeer(Peer):
    uptime_s: Amount


class Machines(TypedDict):
    """The cluster by machine, judged from the ring's table."""

    each: list[Machine]
    tolerates: Count
    """How many machines may fail now, whichever they are. Counted like `tolerates` for peers."""
    tolerates_writing: Annotated[int, Meta(ge=-1)]
    """Like `tolerates`, but without counting peers whose disk is full; -1 if some partition takes no writes now."""


BackupState = Literal["complete", "partial", "copying", "late", "failing", "held", "damaged"]


class BackupSummary(TypedDict):
    """The state of a backup, without the name of any bucket or object, or any address."""

    name: str
    state: BackupState
    """`complete`: up to date. `partial`: up to date, but something is left out. `copying`: sending everything that the
    target lacks, as at first or after a crash. `held`: waiting for an operator. `damaged`: the last check found something
    wrong. The other states are `late` and `failing`."""
    look: Severity
    told: str
    """What the state means here, as a sentence."""
    message: str
    """The state with its times, in one line."""
    copied_up_to: Time | None
    """Every change before this time is at the target, except what is left out. Null until all has been copied."""
    was_copied_up_to: Time | None
    """What `copied_up_to` was when the target went away, until it is set again. An unplugged disk still has that state, but
    an emptied one does not."""
    behind_s: Amount
    """The age of `copied_up_to` in seconds or, if that is null, for how long it has been null."""
    checked: Time | None
    """When the last check ended."""
    away: NotRequired[bool]
    """Whether the backup fails only because its disk is rotated out. That causes no warning for 14 days, as long as another
    folder has the same buckets."""


class BackupCheck(TypedDict):
    asked: Time
    ended: Time | None
    all: bool
    """Whether the check reads everything back, and not a sample."""
    keys: Count
    """The number of objects that were compared."""
    read_keys: Count
    read_bytes: Count
    found: Count
    """The number of objects of which something was lost or damaged at the target."""
    mended: Count
    """How many of `found` were copied again."""
    uncopied: Count
    """The number of objects whose current state is not at the target, because copying them keeps failing."""
    unread: Count
    """The number of objects that could not be read back, because the target keeps one of their files in an archive
    class."""
    known: NotRequired[Count]
    """The number of objects with a damaged earlier state that another check has reported. Those do not count as `found`
    again."""
    findings: list[str]
    """The first of the lost or damaged objects, in words."""


class BackupComparison(TypedDict):
    """The progress of a pass over all objects, such as the first copy."""

    keys: Count
    bytes: Count
    listed: bool
    """Whether `keys` and `bytes` are final."""
    done_keys: Count
    done_bytes: Count
    part: Amount | None
    """An estimate of how much is done, from 0 to 1."""
    left_s: Amount | None


class Backup(BackupSummary):
    to: str
    machine: str | None
    """The machine that has the folder."""
    recipient: str | None
    """The public key to which the backup is encrypted; null if it is not encrypted."""
    names_hidden: bool
    """Whether the names of objects are encrypted at the target, too."""
    buckets: list[str]
    """The buckets that are backed up; empty for all."""
    keep_s: Count
    keep_from: Time | None
    """When `keep_s` begins to apply, while an earlier, longer one still does."""
    bytes_per_s: Count
    """The bandwidth limit, in bytes a second; 0 for no limit."""
    local: bool
    created: Time
    as_of: Time
    """When the state was read, by the clock of `copied_up_to`."""
    left_out: list[str]
    problem: str
    """Why copying fails; empty if it does not."""
    remedy: str
    waiting: Count
    """The number of objects that are known to have changed, and are not copied yet."""
    oldest: str | None
    """The changed object that has waited longest, as BUCKET/KEY."""
    sent_bytes: Count
    """The bytes that the answering peers have sent since they started."""
    pruning_refused: str
    """Why the target does not delete what is older than `keep_s`. The backup does not count as failing for that."""
    same_disk: bool
    """Whether the backup's folder is on the disk of a data directory, and would be lost with it."""
    target_versions: bool
    """Whether the target kept versions of its files when it was last tested. If so, only the target's own rules free space
    there."""
    comparison: BackupComparison | None
    compared: Time | None
    """When the last comparison of all objects with the target ended."""
    notes: list[Reason]
    """Notes about all backups together, as in `GET /v1/cluster`: not_backed_up names the buckets that no backup copies."""
    check: BackupCheck | None
    """The check that is running, or else the last one."""


class Backups(TypedDict):
    backups: list[Backup]
    """The backups, sorted by name."""


class Room(TypedDict):
    """How much more the cluster can take."""

    bytes: Count
    """About the total size of further large objects that would fill the first disk."""
    limited_by: NotRequired[str]
    """The disk that holds databases, if that would fill first. `bytes` then assumes objects like the present ones."""
    message: str
    remedy: NotRequired[str]
    """How to get more room. Present once a disk is filling up."""
    daily_bytes: NotRequired[list[Count]]
    """The size of the stored data, without copies and parity, at the end of each of up to 30 days (UTC). The last value is
    today's."""
    growth_bytes: NotRequired[Positive]
    """By how much the data usually grows in a day. Absent without growth, and in the first week."""
    full_in_days: NotRequired[Positive]
    """In how many days the usual growth fills the first disk. Absent if that is over a year away, and while data moves or
    is recoded."""


class SpaceRow(TypedDict):
    code: str
    """What takes the space: current, old, unfinished, compression, redundancy, deleted, databases, reserve, other or
    free."""
    title: str
    bytes: int
    """The size, which is negative for savings."""
    hint: str
    """What the row means, or how to shrink it. Commands are in backticks."""


class Space(TypedDict):
    """Where the space went: what `df` shows for the disks of the peers that answer, each file system once."""

    total_bytes: Count
    rows: list[SpaceRow]
    """The uses of the space, which add up to `total_bytes`. Empty if they cannot be known now."""
    caveat: str
    """Why the rows are approximate or missing; empty if they are neither."""


class Named(TypedDict):
    bucket: str
    key: str
    version: str


class Losses(TypedDict):
    objects: Count
    """The number of versions whose bytes no peer has any more. `GET /v1/cluster/damaged` lists them."""
    first: NotRequired[Named]
    """The first lost object. Only operators get it, and not in events."""
    checking: bool
    """Whether more losses may be found soon, because the peers check all objects after `atoll recover epoch`."""
    scrubbed: Time | None
    """When the last scrub ended, on the living peer where that is longest ago; null if some peer has never finished a
    scrub."""


class AlertSummary(TypedDict):
    """The receivers of `--alert` on the peers that answer, without their addresses."""

    receivers: Count
    failing: Count
    """The number of receivers that did not accept the last alert. Test messages do not count."""
    last_sent: Time | None


class RoundTrip(TypedDict):
    machines: list[str]
    """The two machines."""
    round_trip_s: Amount
    """The round-trip time on an idle connection. For a machine that is down, the last one known."""


class RoundTrips(TypedDict):
    each: list[RoundTrip]
    """The round trip of each pair of machines. Of more than 45 pairs, only the longest are listed."""
    far: bool
    """Whether any round trip takes over 5 ms."""
    message: str


class PendingLevel(TypedDict):
    level: FormatLevel
    waits_for: list[str]
    """The members that are not known to run a version which reads the level."""
    left_s: float
    """How much longer the members must run before the ring raises its level, once it waits for none of them."""


class ClusterFacts(Health):
    cluster_id: Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
    time: Time
    peer: AnsweringPeer
    """The peer that answers."""
    redundancy: Redundancy
    losses: Losses
    epoch: Epoch
    replicas: Count
    partition_power: Count
    chunk_bytes: Count
    format_level: FormatLevel
    upgrade_to: UpgradeTo
    pending_level: NotRequired[PendingLevel]
    """Present while the ring has yet to raise its format level."""
    nodes: list[Node]
    machines: NotRequired[Machines]
    """Present if peers run under `atoll serve`, or if there are several zones and one has several peers."""
    round_trips: NotRequired[RoundTrips]
    """The round-trip times between machines. Absent while none is known."""
    room: NotRequired[Room]
    """How much more the cluster can take. Absent until a peer has reported its free space, and while the cluster is
    unavailable."""
    space: NotRequired[Space]
    joining: NotRequired[list[str]]
    """The peers or machines that are joining, or wait for their turn. Absent if there are none."""
    leaving: NotRequired[list[str]]
    """The peers or machines that keep running until they are removed. Absent if there are none."""
    backups: NotRequired[list[BackupSummary]]
    """The state of each backup. Absent if there are none."""
    alerts: NotRequired[AlertSummary]
    """The state of the receivers of alerts. Absent if there are none."""
    add_machine: str
    """Instructions for adding a machine, in the form of a remedy."""
    notes: NotRequired[list[Reason]]
    """What operators should know, although it is no fault. Viewers and events get only no_backup, no_alert,
    stale_uploads, space_unexplained, databases_outgrow_memory, former_database and shared_disk."""


class Cluster(ClusterFacts):
    summary: Summary
    outside_vpn: NotRequired[bool]
    """Set if the peers' addresses are on a VPN, and this request has come another way. The client should keep to the
    address that it uses."""


# --- the ring


class Ring(TypedDict):
    epoch: Epoch
    format_level: FormatLevel
    upgrade_to: UpgradeTo
    partition_power: Count
    replicas: Count
    members: list[Member]
    """The members to which `owners` refers. With `before` or `former`, the list includes the members of the old ring."""
    owners: list[list[Count]]
    """For each partition, indices into `members`, in order of preference."""
    code: NotRequired[str]
    """The erasure code, such as `4+2`. Absent, like `holders`, if there is none."""
    holders: NotRequired[list[list[Count | None]]]
    """For each partition and each index of a fragment, an index into `members`; null for a vacant seat."""
    before: NotRequired[list[list[Count]]]
    """In a joint epoch: the former owners, like `owners`."""
    former: NotRequired[list[list[Count]]]
    """After a joint epoch, while chunks move: the former owners, without those that have left the cluster."""
    pending: NotRequired[Annotated[str, about(contentEncoding="base64")]]
    """In a joint epoch, and afterwards while chunks move: a bitmap of the partitions that some new owner has still to
    merge, or whose chunks it has still to fetch. Partition p is bit p & 7 of byte p >> 3."""


class EpochEvent(Epoch):
    members: list[str]
    """The names of the members."""


class PastEpoch(EpochEvent):
    replicas: Count
    code: NotRequired[str]
    """The erasure code; absent if the epoch has none."""
    draining: NotRequired[list[str]]
    """The members that are drained, or being drained. Like `leaving` and `aborted`, it is absent below format level 17."""
    leaving: NotRequired[list[str]]
    """The members that are being removed."""
    aborted: NotRequired[bool]
    """Present, and true, if this epoch has aborted the joint epoch before it."""


class Epochs(TypedDict):
    epochs: list[PastEpoch]
    """The epochs, oldest first."""


class Gain(Member):
    copies: Count
    fragments: NotRequired[Count]
    """With an erasure code: the number of seats that the member gains."""
    bytes: Count


class Terms(TypedDict):
    """The space and the fault tolerance of a ring, once all its data is in place."""

    code: str | None
    """The erasure code, such as `4+2`; null for copies."""
    replicas: Positive
    usable_bytes: Count
    """The total size of large objects that would fill the first member."""
    survives_disks: Count
    """How many peers may be lost permanently at once, so that clients go on, no byte is lost, and the peers can be
    replaced."""
    survives_machines: Count
    survives: str
    """What may be lost, in words, such as `1 machine or 2 disks`."""


class Outlook(TypedDict):
    """What a change of the ring means for the cluster."""

    fills: dict[str, Amount]
    """For each member that gets data, by id: the fraction of its capacity that it will use, if that is known."""
    overfull: str
    """A warning that names the peer that would be overfilled most; empty if all have room."""
    afterwards: str
    """How many machines and copies there will be, and what may fail then. In a cluster without `machines`, the text is
    about peers after a drain or removal, and otherwise empty. Warnings about the erasure code follow, and the offer or the
    costs of more replicas."""
    before: NotRequired[Terms]
    """The space and fault tolerance before the change. Present, like `after` and `stored_bytes`, if the ring has an erasure
    code, or the change is about one or about the number of copies."""
    after: NotRequired[Terms]
    stored_bytes: NotRequired[Count]
    """About how much data is stored, with each byte counted once."""


class RingChange(TypedDict):
    """A change of the ring, and what it copies."""

    change: str
    applied: bool
    """Whether the change was made; false for a plan."""
    partitions: Count
    """The number of partitions that get a new owner or holder."""
    copies: Count
    """The number of replicas to make."""
    fragments: NotRequired[Count]
    """With an erasure code: the number of seats to fill."""
    bytes: Count
    """About how many bytes have to move."""
    nodes: list[Gain]
    epoch: Epoch
    """The epoch that is in force afterwards."""
    outlook: NotRequired[Outlook]


class Owner(Member):
    state: State
    api_url: str
    holds: NotRequired[bool | None]
    """With `chunks`: whether this owner holds the object's newest metadata. Null if it did not answer, or there is no
    object."""


class ChunkCopy(Member):
    state: State
    holds: bool | None
    """Whether the peer holds the data; null if it did not answer."""


class Fragment(TypedDict):
    k: Positive
    """How many fragments with this `k` are needed to restore the chunk."""
    index: Count
    """The fragment's index. Fragments below `k` hold data, and the others hold parity."""
    node: ChunkCopy | None
    """The peer of the fragment's seat; null for a vacant seat."""
    misplaced: bool
    """Whether the fragment belongs to another seat or erasure code, and will be moved or recoded."""


class ChunkStanding(TypedDict):
    word: str
    """The chunk's state in words, such as `4+2`, `5 of 6 fragments`, `3 copies, to be coded` or `unreadable`."""
    look: Severity


class Chunk(TypedDict):
    index: Count
    name: Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]
    partition: Count
    size: Positive
    copies: list[ChunkCopy]
    """The chunk's owners, and any other peer that holds it. Empty if the chunk is stored only as fragments."""
    fragments: NotRequired[list[Fragment]]
    """One fragment for each seat, by index, followed by the misplaced ones. Absent if the chunk neither has nor should have
    any."""
    standing: NotRequired[ChunkStanding]
    """The state of an erasure-coded chunk. Present with `fragments`."""


class ObjectChunks(TypedDict):
    size: Count
    etag: Annotated[str, Meta(pattern="^[0-9a-f]{32}-[0-9]+$")]
    """The ETag, without quotes."""
    chunks: list[Chunk]
    """At most 100 chunks. A small object that is stored with its metadata has none."""
    next: int | None
    """The `from` of the request for the next chunks."""


class Lookup(TypedDict):
    bucket: str
    key: str | None
    partition: Count
    placement: str
    """The placement key, in hex."""
    owners: list[Owner]
    """The peers that own the object name. While the ring is being changed, these are the new owners."""
    coded: NotRequired[bool]
    """True if chunks may be stored as fragments; otherwise absent."""
    object: NotRequired[ObjectChunks | None]
    """With `chunks` and a key: the object; null if there is none."""


# --- gossip


class View(Member):
    answers: bool
    """Whether this member has just reported its view to the answering peer."""
    believes: dict[str, Doubt] | None
    """By member id, the members that this member does not believe to be alive. Null if it did not answer."""
    heard_s: dict[str, Amount] | None
    """For each member in `believes`, how many seconds ago this member last heard of it."""


class Opinion(TypedDict):
    """Whether the peers agree on who is alive."""

    agree: bool | None
    """Whether the views agree; null if no peer has reported its view."""
    sentences: list[str]
    """The findings in sentences, the most important first."""
    usual: dict[str, State]
    """By member id, what most peers believe."""


class Views(TypedDict):
    members: list[Member]
    views: list[View]
    """The view of each member, including the one that answers."""
    opinion: Opinion


# --- workers


class WorkerFigures(TypedDict):
    state: WorkerState
    queue: Count
    """Items waiting, as far as they are known."""
    oldest_s: Amount | None
    """Age of the oldest item in the queue."""
    done: Count
    """The number of items done since the peer started."""
    rate: Amount
    """Items a second over the last half minute."""
    bytes: Count
    """Bytes moved since the peer started."""
    left_s: Amount | None
    """Seconds until the queue is empty at this rate; null if that cannot be estimated."""
    per_second: Amount | None
    """The worker's limit in items a second; null for none."""
    last_error: str
    detail: dict[str, int]
    slowed_by: NotRequired[str]
    """What holds the worker back while it has something to do; empty if nothing does."""
    part: NotRequired[Part | None]
    """How much of the worker's pass is done; null for a worker without passes, or between two passes."""
    pass_s: NotRequired[Amount]
    """How many seconds the current pass has taken so far."""


class WorkStanding(TypedDict):
    word: str
    """`failing`, `paused`, `busy`, `waiting` or `idle`. Of several workers, the first of these that applies to one."""
    look: Severity


class Worker(WorkerFigures):
    worker: str
    node: Member
    standing: NotRequired[WorkStanding]


class Work(WorkStanding):
    """One kind of worker, over all peers."""

    worker: str
    queue: Count | None
    """The number of waiting items on all peers; null if a peer did not report its own."""
    part: Part | None
    """How much of its pass the slowest peer has done; null if none is in a pass."""
    left_s: Amount | None
    """Seconds that the slowest peer still needs; null if there is no work, or if a peer makes no progress."""
    held_by: str
    """A sentence about what holds the work back; empty if nothing does."""


class Workers(TypedDict):
    workers: list[Worker]
    failed: list[Failure]
    kinds: list[Work]
    bytes_per_s: NotRequired[Count]
    """The limit on each machine's background traffic with other machines. Absent if there is none."""
    unlimited: NotRequired[list[str]]
    """The peers that answered, and do not obey that limit."""


# --- the log and the last hour


class LogEntry(TypedDict):
    """An entry in a peer's journal, dated by that peer's clock."""

    id: Annotated[str, Meta(pattern="^[0-9a-f]{16}-[0-9]+-[0-9]+$")]
    """An id made of the member, the start of its process, and the number of the entry within that process."""
    time: Time
    node: Member
    level: Level
    kind: LogKind
    code: str
    """What happened, in a word, such as peer_dead, ring_joint, disk_slow, disk_slow_over, worker_failing,
    verdict_degraded or drain."""
    message: str
    """What happened, in a sentence."""
    about: list[str]
    """For programs: the name of the member that the message is about, or the changes of the ring, such as
    `peer-4 joins`. Empty for other entries."""


class Log(TypedDict):
    events: list[LogEntry]
    """The entries, oldest first."""
    failed: list[Failure]
    """The peers whose journals are missing, and why."""


class HistoryLatency(TypedDict):
    """The latency of reads or writes of objects, from a request's headers to its answer. Values are interpolated between
    the buckets of the histogram in `GET /metrics`."""

    per_second: Amount
    p50_ms: Amount | None
    """The median latency; null if there were no requests."""
    p99_ms: Amount | None
    """The 99th percentile of the latency."""


class HistorySample(TypedDict):
    """The requests of the seconds before `time`, by the clocks of the peers."""

    time: Time
    peers: Positive
    """The number of peers that contributed to the sample."""
    requests: Amount
    """Requests a second, of all kinds."""
    errors: Amount
    """Answers a second with a status of 500 and above."""
    get: HistoryLatency
    put: HistoryLatency


class History(TypedDict):
    time: Time
    every_s: Positive
    """The number of seconds that one sample covers."""
    samples: Annotated[list[HistorySample], Meta(max_length=360)]
    """The samples, oldest first. Times of which no peer knows anything are left out."""
    failed: list[Failure]
    """Living peers whose latencies are missing, and why."""


# --- events


class HelloEvent(TypedDict):
    peer: Peer
    """The peer whose view the events show."""
    time: Time
    types: list[str]
    """The types of events that can be followed."""


class MembershipEvent(Member):
    state: Heard
    flags: list[Annotated[str, about(enum=["full", "slow", "read-only", "blocked", "waking"])]]
    boot: Count
    incarnation: Count


class NodeRates(Member):
    per_second: dict[str, Amount]
    """Requests a second, by kind: GET, PUT, HEAD and DELETE of objects, list, bucket, upload, views and admin. Kinds
    without requests are left out."""
    all: Amount | None
    """Requests a second, of all kinds. Like the other rates, it is null if the peer did not answer just now."""
    errors: Amount | None
    """Answers a second with a status of 500 and above."""
    bytes_in: Amount | None
    """Bytes a second in the bodies that clients sent."""
    bytes_out: Amount | None
    """Bytes a second of objects that were sent to clients."""
    used_bytes: int | None
    """The bytes that the peer stores; null while it does not answer."""
    last_heard_s: Amount | None
    latency_ms: Amount | None
    """The median duration of the peer's gets and puts of objects in about the last ten seconds; null if there were none,
    or if the peer did not answer just now."""
    hints: NotRequired[Count | None]
    """The number of hints that the living peers keep for this peer."""
    cpu_percent: Amount | None
    """The processor time that the peer uses; 100 is one core."""
    rss_bytes: int | None
    """The peer's resident memory."""
    disk_read: Amount | None
    """Bytes a second that the peer reads from its files of data, also for repair. The database does not count."""
    disk_written: Amount | None
    """Bytes a second that it writes to those files."""
    syncs: Amount | None
    """Syncs a second of those files and of the database."""


class Mechanism(TypedDict):
    """One of the ways in which the cluster heals itself, summed up over all peers. If no peer reports a figure, it
    is null, and its text is empty."""

    name: Literal["hinted_handoff", "read_repair", "anti_entropy", "moving_data"]
    title: str
    purpose: str
    """A sentence on what the mechanism does."""
    waiting: Count | None
    """The work that is left: hints; always 0 for read repair; chunks that anti-entropy failed to fetch; partitions that
    still move."""
    done: Count | None
    """The work done since each peer's start: hints delivered; copies that reads repaired; copies that anti-entropy
    fetched; partitions that new owners took over. A copy is a row of metadata, a chunk or a fragment."""
    now: str
    """What happens now, such as `110 hints wait for peer-2`."""
    total: str
    """The figure `done` in words, such as `110 hints delivered`."""
    active: bool
    """Whether work is under way or waits, or a repair was made in the last few seconds."""
    look: Severity


class RequestsEvent(TypedDict):
    """The rates of requests, each by its peer's own clock."""

    time: Time
    nodes: list[NodeRates]
    all: Amount
    errors: Amount
    bytes_in: Amount
    bytes_out: Amount
    backlog: Count
    """The number of items on all peers that wait for the workers that restore copies."""
    self_healing: NotRequired[list[Mechanism]]
    """Hinted handoff, read repair, anti-entropy and moving data, in this order."""


class LostEvent(TypedDict):
    events: Positive
    """How many events were dropped because the client read too slowly."""


EVENTS: Final[Mapping[str, type]] = {
    "hello": HelloEvent,
    "cluster": Cluster,
    "repair": Workers,
    "ring": Ring,
    "views": Views,
    "history": HistorySample,
    "requests": RequestsEvent,
    "membership": MembershipEvent,
    "epoch": EpochEvent,
    "log": LogEntry,
    "lost": LostEvent,
}
"""The data of each type of event."""
