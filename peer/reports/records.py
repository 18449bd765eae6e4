"""The answers under /v1/cluster, and the events of /v1/events. The API's description is generated from them.

A field is required if this version always sends it. The answer of an older peer may lack it.
"""

from collections.abc import Mapping
from typing import Annotated, Final, Literal, NotRequired, TypedDict

from msgspec import Meta

from peer.base.shapes import Count, Time, about
from peer.reports.advice import Step

Positive = Annotated[int, Meta(ge=1)]
Amount = Annotated[float, Meta(ge=0)]
Part = Annotated[float, Meta(ge=0, le=1)]
NodeId = Annotated[str, Meta(pattern="^[0-9a-f]{16}$")]
Fingerprint = Annotated[str, Meta(pattern="^([0-9A-F]{2}:){31}[0-9A-F]{2}$")]
FormatLevel = Annotated[
    int, Meta(ge=0, description="What the peers may store. `POST /v1/cluster/ring/upgrade` raises it.")
]
UpgradeTo = Annotated[
    Positive | None,
    about("The format level that an upgrade would set; null if all members read no higher one."),
]
Severity = Annotated[
    Literal["fine", "mind", "act"],
    about("How serious it is: nothing to do; to be kept in mind; somebody should act."),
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
    """https:// where that peer speaks TLS."""
    api_url: str
    """https:// where that peer speaks TLS."""
    peer_address: str


class Standing(TypedDict):
    """How a peer is doing."""

    word: str
    """Its worst trouble in a word or two, such as `suspected` or `disk full`; else `alive`."""
    look: Severity
    down: bool
    """Whether it is dead, stopped or not heard of, or cannot run on its disk."""
    space: Severity | None
    """How full it is; null if that is not known."""
    clock: Severity | None
    """How far its clock is off; null if that is not known."""


class Disk(TypedDict):
    """A directory that was given to `atoll serve`."""

    path: str
    state: Annotated[str, about(enum=["member", "new", "not_mounted", "failed", "waiting", "left"])]
    word: str
    """The state for people."""
    look: Severity
    problem: str
    """Empty if there is none, as `remedy`."""
    remedy: str
    hardware: NotRequired[str]
    """Model and serial number of the disk that is or was in use there, if it has reported them."""


class DatabaseDisk(TypedDict):
    """A file system that holds a peer's database apart from its chunks."""

    file_system: str
    """An id that is equal for the peers that share it."""
    path: str
    movable: bool
    """Whether `path` is the directory of `--rows`. Otherwise it is the mount point behind your own link or mount."""
    used_part: Amount
    """From 0 to 1, with the files of other programs. It is 1 only if the peer finds no room there."""
    free_bytes: Count
    """Without the reserve for deletions."""
    full: bool
    """Whether the peer refuses new data only for lack of room there."""


class NodeFacts(Member, Addresses):
    self: bool
    """Whether it is the one that answers."""
    zone: str
    """The name of its machine."""
    disk: NotRequired[Disk]
    """Absent unless it runs under `atoll serve`, and a peer of its machine has told the one that answers."""
    database_disk: NotRequired[DatabaseDisk]
    state: State
    whole: bool
    """Whether it counts as a copy: it lives, answers, votes and writes, and is not known to lack anything."""
    ring: RingState
    """active: it has its share. draining: it gives everything away. drained: nothing of it is needed. leaving: it is
    removed once drained."""
    incarnation: Count
    boot: Count
    """How often it has started."""
    last_heard_s: float | None
    version: str | None
    epoch: Annotated[list[Count], Meta(min_length=2, max_length=2)] | None
    """Generation and number of the newest epoch that it is known to have."""
    flags: list[str]
    capacity_bytes: Count
    used_bytes: int | None
    """Null while it does not answer."""
    free_bytes: NotRequired[int | None]
    """About how much more it can take, by its file system and its capacity. Peers on one file system share what is
    free there. Null while it does not answer."""
    clock_skew_s: float | None
    """By how many seconds its clock is ahead of most clocks; null while it does not answer, or if its version does not
    say."""
    partitions: Count
    """Replicas that it holds."""
    seats: NotRequired[Count]
    """With a code: the partitions of which it keeps a fragment."""
    share: Amount
    """Its part of all replicas; with a code, of all seats."""
    owned_fair: Amount
    """The share that its capacity asks for."""


class Node(NodeFacts):
    standing: Standing


class Nodes(TypedDict):
    nodes: list[Node]


class Machine(TypedDict):
    """A zone. Its peers are the nodes with this `zone`."""

    name: str
    word: str
    """How it is doing, such as `alive`, `dead` or `1 of 4 down`."""
    look: Severity
    down: bool
    """Whether all its peers are."""
    may_fail: bool
    """Whether every partition keeps a majority of owners that lack nothing and take writes, if it stops now. With a
    code, also k holders that are known to lack nothing."""
    other_disks: list[Disk]
    """Its disks that hold no member of the ring."""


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
    """What lies on that disk; empty if everything does."""
    silent_s: NotRequired[Amount]
    """For how long the disk has not answered at all: it hangs, or its file system is frozen. Absent while it answers."""


class Standstill(TypedDict):
    """When an event loop last stood still."""

    lasted_s: Amount
    ago_s: Amount
    stopped: bool
    """The whole process did not run, not its event loop alone."""


class Condition(TypedDict):
    slow: SlowDisk | None
    read_only: str
    """Why its disk takes no writes; empty if it does."""
    blocked: Standstill | None
    standstills: Count
    """Since the start."""
    longest_standstill_s: Amount
    sync_s: NotRequired[Amount | None]
    """The median time of the last syncs of its slowest disk; null before the first. Older peers leave it out."""


class Certificate(TypedDict):
    mode: Annotated[str, about(enum=["auto", "files"])]
    """Certificates of the cluster's own authority, or given ones."""
    names: list[str]
    """The names and addresses that the certificate is for."""
    not_after: Annotated[str, about(format="date-time")]
    expires_in_s: int
    """By this peer's clock."""
    lifetime_s: NotRequired[int]
    """The length of its own validity, whatever its issuer's. Older peers leave it out."""
    fingerprint: Fingerprint
    """SHA-256 of the certificate."""
    authority: Fingerprint | None
    """SHA-256 of the certificate of the cluster's own authority."""
    problem: str
    """Why a newer certificate cannot be used; empty if there is none."""
    lacks: NotRequired[str]
    """The machine's new address, if the certificate is still for a former one."""
    links_url: NotRequired[str]
    """How the links in this peer's mails begin."""
    connections: dict[str, Count]
    """How connections began since the start, and how often the certificate was replaced."""


class Network(TypedDict):
    ip: str
    mac: str | None
    """Null for the loopback interface."""


class NodeInFull(Node):
    """A node with what only the peer itself knows. These fields are null if it does not answer."""

    process: Process | None
    storage: Mapping[str, float | bool] | None
    requests: Mapping[str, float | bool] | None
    replication: Mapping[str, float | bool] | None
    buffers: dict[str, Pool] | None
    condition: Condition | None
    network: Network | None
    """The network interface through which others reach it."""
    tls: Certificate | None
    """What it shows to clients; null where it speaks plain HTTP."""


# --- the overview


class Reason(TypedDict):
    """A reason for the verdict, or a warning."""

    code: str
    message: str
    node: NotRequired[str]
    """The name of the peer that it is about; of the first one, if it is about all peers of a machine."""
    machine: NotRequired[str]
    """The machine that it is about, as a whole or by one of its disks."""
    remedy: NotRequired[str]
    """What to do, if that depends on more than the code."""
    steps: NotRequired[list[Step]]
    """`remedy` as a value."""
    removable: NotRequired[bool]
    """True if the cluster can go on without this peer or machine, which is down; otherwise absent."""
    refused: NotRequired[bool]
    """True if clients refuse the certificate that it is about; otherwise absent."""
    subject: NotRequired[str]
    """Without `node`: the peer or disk that it is about, as the message names it."""
    case: NotRequired[str]
    """Tells some forms of a fault apart: `all_files` or `encrypted_files` if no peer has the master key, `comparing`
    for two mirrored disks that have yet to compare their data, `may_be_lost` for damage that may affect every copy,
    `starting` for the comparisons that follow a start."""


class Partitions(TypedDict):
    total: Count
    full: Count
    """No owner may lack copies, no holder may lack fragments, and the owners are not changing."""
    degraded: Count
    """Not full, but a majority of the owners votes, and k holders live."""
    unavailable: Count


class Coding(TypedDict):
    """The state of erasure coding. Heads, and chunks up to 256 KiB, are copies under any code."""

    code: str | None
    """Such as `4+2`; null while the fragments of a former code become copies."""
    raw_bytes: Count
    """The capacity of the active members."""
    usable_bytes: Count
    """Large objects of this size in all would fill the first member. Never less than `used_bytes`."""
    used_bytes: Count
    """About how much of `usable_bytes` the data takes once it is recoded. Small chunks take more than their size."""
    survives_disks: Count | None
    """So many more peers may be lost for good: clients go on, no byte is lost, and the peers can be replaced. Never more
    than `tolerates`. Null while that is not known, as during recoding."""
    survives_machines: Count | None
    """The same of machines."""
    vacant: Count
    """Seats without a holder."""
    unreadable: Count
    """Partitions with fewer than k living holders."""
    as_copies: Count
    """Partitions whose new data is stored as copies, because too few holders take fragments."""
    copy_bytes: Count
    """About so much data is still copies, and will be coded."""
    moving_bytes: Count
    """About so much lies in fragments of another seat or code."""
    done: bool
    """Whether all data is known to have the form that the ring asks for."""
    part: Part | None
    """How much of the data has that form; null if none is known to lack it."""
    left_s: Amount | None
    """About how long the rest takes; null if nobody can tell."""
    message: str
    """What may fail, and what is under way, in sentences."""
    look: Severity
    offer: NotRequired[str]
    """Present if five replicas would let clients go on without any two disks: the command and its costs, in sentences."""


class Health(TypedDict):
    verdict: Verdict
    reasons: list[Reason]
    """Why it is not healthy."""
    warnings: list[Reason]
    """What costs no copy, such as a slow disk (disk_slow), an event loop that stood still (loop_blocked), a fault of a
    peer's software (software_failing), a clock that is more than 5 s off (clock_skew), a target that takes no
    notifications (target_refusing), a certificate that expires or cannot be replaced (tls_certificate), that no
    further peer (no_failures_tolerated) or no machine (no_machine_may_fail) may fail, a disk without a member that
    needs an operator (disk_failed, disk_not_mounted, disk_waiting), or a backup that does (backup_failing,
    backup_late, backup_held, backup_damaged, backup_same_disk, backup_filling, backup_certificate), a backup
    that may lack files (backup_copying), a disk on which damage recurs (disk_unreliable), or a restore that runs
    (restoring)."""
    tolerates: Count
    """Peers that may fail now without any partition losing its majority, or k of its holders. 0 also if
    `coding.survives_disks` is null."""
    partitions: Partitions
    coding: NotRequired[Coding]
    """Present if there is a code, or if fragments of a former one are left."""


class Redundancy(TypedDict):
    """Whether every object has all its copies. It describes the worst cause of missing copies only."""

    whole: bool
    """Every object has all its replicas, or all its fragments."""
    lacking: Count
    """About how many objects do not; 0 if that is not known. After damage it counts chunks or rows."""
    moving: NotRequired[bool]
    """True during a planned change, while the former owners and holders still have their copies and fragments."""
    besides_moving: NotRequired[str]
    """In place of `moving`, if the move is stalled, or copies may be missing for another reason: a clause that says so."""
    objects: Count
    """About how many there are; 0 until that is counted."""
    left_s: Amount | None
    """About how long until all have their replicas; null if nobody can tell."""
    bytes_per_s: NotRequired[Count]
    """The limit between machines, while it slows the repair."""
    message: str
    """All of that in one line."""


class Answer(TypedDict):
    question: str
    answer: str
    because: str
    look: Severity


class Remedy(TypedDict):
    """What to do about one health code."""

    code: str
    """Of the reason or warning."""
    nodes: list[str]
    """The names of the peers that it is about; empty if it is about the cluster."""
    machine: NotRequired[str]
    """As in the reason, as `removable`."""
    removable: NotRequired[bool]
    why: str
    remedy: str
    steps: NotRequired[list[Step]]


class Summary(TypedDict):
    """The state of the cluster in words for people."""

    title: str
    told: str
    """A sentence below the title."""
    look: Severity
    answers: Annotated[list[Answer], Meta(min_length=4, max_length=4)]
    """Whether people can work, whether anything is lost, whether a machine (or another peer) may fail, and when it is
    whole again."""
    remedies: list[Remedy]
    """The most pressing first. Faults that heal by themselves are left out."""
    todo: Remedy | None
    """The first of `remedies`."""
    tolerance: str
    """`tolerates` in words."""
    advice: list[str]
    """What to do, as lines to show: the remedies, and whether it heals by itself or healing is paused."""


class AnsweringPeer(Peer):
    uptime_s: Amount


class Machines(TypedDict):
    """The cluster by machine, judged from the ring's table."""

    each: list[Machine]
    tolerates: Count
    """Machines that may fail now, whichever they are; as `tolerates` of peers."""
    tolerates_writing: Annotated[int, Meta(ge=-1)]
    """The same if peers with a full disk do not count; -1 if some partition takes no writes now."""


BackupState = Literal["complete", "partial", "copying", "late", "failing", "held", "damaged"]


class BackupSummary(TypedDict):
    """How a backup stands. It names no bucket, key or address."""

    name: str
    state: BackupState
    """complete; partial: up to date, but it leaves something out; copying: all that the target lacks, as at
    first or after a crash; late; failing; held: it waits for an operator; damaged: the last check found something wrong."""
    look: Severity
    told: str
    """What the state means here, as a sentence."""
    message: str
    """The state with its times, in one line."""
    copied_up_to: Time | None
    """Every change before this time is at the target, except what is left out. Null until all has been copied."""
    was_copied_up_to: Time | None
    """What `copied_up_to` was when the target went away, until it is set again. An unplugged disk still has that; an emptied
    one does not."""
    behind_s: Amount
    """The age of `copied_up_to`, or else for how long there has been none."""
    checked: Time | None
    """When the last check ended."""
    away: NotRequired[bool]
    """Whether it fails only because its disk is rotated out. That is no warning for 14 days, while another folder has the
    same buckets."""


class BackupCheck(TypedDict):
    asked: Time
    ended: Time | None
    all: bool
    """Whether it reads everything back, and not a sample."""
    keys: Count
    """Keys that were compared."""
    read_keys: Count
    read_bytes: Count
    found: Count
    """Keys of which something was lost or damaged at the target."""
    mended: Count
    """Those of them that were copied again."""
    uncopied: Count
    """Keys that the target does not have as they are now, because their copy keeps failing."""
    unread: NotRequired[Count]
    """Keys that could not be read back, as the target keeps a file of them in an archive class."""
    known: NotRequired[Count]
    """Keys with a damaged earlier state that another check has reported. They do not count as `found` again."""
    findings: list[str]
    """The first of the lost or damaged ones, in words."""


class BackupComparison(TypedDict):
    """The progress of a pass over all keys, such as the first copy."""

    keys: Count
    bytes: Count
    listed: bool
    """Whether `keys` and `bytes` are final."""
    done_keys: Count
    done_bytes: Count
    part: NotRequired[Amount | None]
    """An estimate of how much is done, from 0 to 1."""
    left_s: NotRequired[Amount | None]


class Backup(BackupSummary):
    to: str
    machine: str | None
    """The machine that has the folder."""
    recipient: str | None
    """Null if it is plain."""
    buckets: list[str]
    """Empty for all."""
    keep_s: Count
    keep_from: Time | None
    """When `keep_s` begins to apply, while an earlier, longer one still does."""
    bytes_per_s: Count
    """0 for no limit."""
    local: bool
    created: Time
    as_of: Time
    """When the state was read, by the clock of `copied_up_to`."""
    left_out: list[str]
    problem: str
    """Why copying fails; empty if it does not."""
    remedy: str
    waiting: Count
    """Keys that are known to have changed, and are not copied yet."""
    oldest: str | None
    """Of these, the one that has waited longest, as BUCKET/KEY."""
    sent_bytes: Count
    """By the answering peers, since they started."""
    pruning_refused: str
    """Why the target does not delete what is older than `keep_s`. That is no failure."""
    same_disk: NotRequired[bool]
    """Whether its folder is on the disk of a data directory, and would be lost with it."""
    target_versions: NotRequired[bool]
    """Whether the target kept versions of its files when it was last tried. Then only its own rules free room there."""
    comparison: BackupComparison | None
    compared: NotRequired[Time | None]
    """When the last comparison of all keys with the target ended."""
    notes: NotRequired[list[Reason]]
    """About all backups together, as in `GET /v1/cluster`: not_backed_up names the buckets that none copies."""
    check: BackupCheck | None
    """The one that runs, or else the last."""


class Backups(TypedDict):
    backups: list[Backup]
    """By name."""


class Room(TypedDict):
    """How much more the cluster can take."""

    bytes: Count
    """Large objects of about this size in all would fill the first disk."""
    limited_by: NotRequired[str]
    """The disk of some databases, if that fills first. `bytes` is then for objects like the present ones."""
    message: str
    remedy: NotRequired[str]
    """How to get more, once a disk is filling up."""
    daily_bytes: NotRequired[list[Count]]
    """The stored data, without copies and parity, at the end of up to 30 days (UTC), and last that of today."""
    growth_bytes: NotRequired[Positive]
    """By how much it usually grows in a day. Absent without growth, and in the first week."""
    full_in_days: NotRequired[Positive]
    """When that growth fills the first disk. Absent if that is over a year away, and while data moves or is recoded."""


class SpaceRow(TypedDict):
    code: str
    """current, old, unfinished, compression, redundancy, deleted, databases, reserve, other or free."""
    title: str
    bytes: int
    """Negative for savings."""
    hint: str
    """What it is, or how to shrink it. Commands are in backticks."""


class Space(TypedDict):
    """Where the space went: what `df` shows for the disks of the peers that answer, each file system once."""

    total_bytes: Count
    rows: list[SpaceRow]
    """They add up to `total_bytes`. Empty if they cannot be known now."""
    caveat: str
    """Why the rows are approximate or missing; empty if they are neither."""


class Named(TypedDict):
    bucket: str
    key: str
    version: str


class Losses(TypedDict):
    objects: Count
    """Versions whose bytes no peer has any more. `GET /v1/cluster/damaged` lists them."""
    first: NotRequired[Named]
    """The first of them. Only operators get it, and not in events."""
    checking: bool
    """Whether more may be found soon, because the peers check all objects after `atoll recover epoch`."""
    scrubbed: Time | None
    """When the last scrub ended, on the living peer where that is longest ago; null if one has never ended a scrub."""


class AlertSummary(TypedDict):
    """The receivers of `--alert` on the peers that answer, without their addresses."""

    receivers: Count
    failing: Count
    """Those that did not accept the last alert. Trials do not count."""
    last_sent: Time | None


class RoundTrip(TypedDict):
    machines: list[str]
    """The two ends."""
    round_trip_s: Amount
    """On an idle line. For a machine that is down, the last one known."""


class RoundTrips(TypedDict):
    each: list[RoundTrip]
    """Of more than 45 pairs, the longest."""
    far: bool
    """Whether one is over 5 ms."""
    message: str


class ClusterFacts(Health):
    cluster_id: Annotated[str, Meta(pattern="^[0-9a-f]{32}$")]
    time: Time
    peer: AnsweringPeer
    """Who answers."""
    redundancy: Redundancy
    losses: NotRequired[Losses]
    epoch: Epoch
    replicas: Count
    partition_power: Count
    chunk_bytes: Count
    format_level: FormatLevel
    upgrade_to: UpgradeTo
    nodes: list[Node]
    machines: NotRequired[Machines]
    """Present if peers run under `atoll serve`, or if there are several zones and one has several peers."""
    round_trips: NotRequired[RoundTrips]
    """Between machines. Absent while none is known."""
    room: NotRequired[Room]
    """Absent until a peer has told its free space, and while the cluster is unavailable."""
    space: NotRequired[Space]
    joining: NotRequired[list[str]]
    """The peers or machines that join, or wait for their turn. Absent if there are none, as `leaving`."""
    leaving: NotRequired[list[str]]
    """Those that run until they are removed."""
    backups: NotRequired[list[BackupSummary]]
    """Present if there are any."""
    alerts: NotRequired[AlertSummary]
    """Present if there are receivers."""
    add_machine: NotRequired[str]
    """How to add a machine, as a remedy."""
    notes: NotRequired[list[Reason]]
    """What operators should know, although it is no fault. Viewers and events get only no_backup, no_alert,
    stale_uploads, space_unexplained, databases_outgrow_memory and former_database."""


class Cluster(ClusterFacts):
    summary: Summary
    outside_vpn: NotRequired[bool]
    """The peers' addresses are on a VPN, and this request has come another way. The client should keep to its own."""


# --- the ring


class Ring(TypedDict):
    epoch: Epoch
    format_level: FormatLevel
    upgrade_to: UpgradeTo
    partition_power: Count
    replicas: Count
    members: list[Member]
    """Whom the owners refer to; with `before` or `former`, those of the old ring, too."""
    owners: list[list[Count]]
    """For each partition, indices into `members`, in order of preference."""
    code: NotRequired[str]
    """Such as `4+2`; absent if there is none, as `holders`."""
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
    """Their names."""


class PastEpoch(EpochEvent):
    replicas: Count
    code: NotRequired[str]
    """Absent if it has none."""


class Epochs(TypedDict):
    epochs: list[PastEpoch]
    """Oldest first."""


class Gain(Member):
    copies: Count
    fragments: NotRequired[Count]
    """Under a code: the seats that it gains."""
    bytes: Count


class Terms(TypedDict):
    """What a ring offers once it is whole."""

    code: str | None
    """Such as `4+2`; null for copies."""
    replicas: Positive
    usable_bytes: Count
    """Large objects of this size in all would fill the first member."""
    survives_disks: Count
    """So many peers may be lost for good at once: clients go on, no byte is lost, and the peers can be replaced."""
    survives_machines: Count
    survives: str
    """Both in words, such as `1 machine or 2 disks`."""


class Outlook(TypedDict):
    """What a change of the ring means for the cluster."""

    fills: dict[str, Amount]
    """For the members that get data, by id: the part of its capacity that it will use, if that is known."""
    overfull: str
    """A warning that names the peer that would be overfilled most; empty if all have room."""
    afterwards: str
    """How many machines and copies there will be, and what may fail then. In a cluster without `machines`: the same of
    peers after a drain or removal, and otherwise empty. Then the warnings that concern a code, and the offer or the
    costs of more replicas."""
    before: NotRequired[Terms]
    """With `after` and `stored_bytes`: present if the ring has a code, or the change is about one."""
    after: NotRequired[Terms]
    stored_bytes: NotRequired[Count]
    """About so much data is stored, each byte counted once."""


class RingChange(TypedDict):
    """A change of the ring, and what it copies."""

    change: str
    applied: bool
    """False for a plan."""
    partitions: Count
    """That get a new owner or holder."""
    copies: Count
    """Replicas to make."""
    fragments: NotRequired[Count]
    """Under a code: seats to fill."""
    bytes: Count
    """About so many to move."""
    nodes: list[Gain]
    epoch: Epoch
    """The one in force afterwards."""
    outlook: NotRequired[Outlook]


class Owner(Member):
    state: State
    api_url: str
    holds: NotRequired[bool | None]
    """With `chunks`: whether it holds the object's newest head. Null if it did not answer, or there is no object."""


class ChunkCopy(Member):
    state: State
    holds: bool | None
    """Null if it did not answer, or its version cannot say."""


class Fragment(TypedDict):
    k: Positive
    """So many fragments of this k restore the chunk."""
    index: Count
    """Below k it holds data, from k on parity."""
    node: ChunkCopy | None
    """Null for a vacant seat."""
    misplaced: bool
    """It is of another seat or code, and will be moved or recoded."""


class ChunkStanding(TypedDict):
    word: str
    """Such as `4+2`, `5 of 6 fragments`, `3 copies, to be coded` or `unreadable`."""
    look: Severity


class Chunk(TypedDict):
    index: Count
    name: Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]
    partition: Count
    size: Positive
    copies: list[ChunkCopy]
    """Its owners, and whoever else holds it. Empty if it is stored as fragments only."""
    fragments: NotRequired[list[Fragment]]
    """One for each seat, by index, and then the misplaced ones. Absent if it neither has nor should have any."""
    standing: NotRequired[ChunkStanding]
    """Present with `fragments`."""


class ObjectChunks(TypedDict):
    size: Count
    etag: Annotated[str, Meta(pattern="^[0-9a-f]{32}-[0-9]+$")]
    """Without quotes."""
    chunks: list[Chunk]
    """100 at most; none of an object that is kept beside its head."""
    next: int | None
    """From which number to ask on."""


class Lookup(TypedDict):
    bucket: str
    key: str | None
    partition: Count
    placement: str
    """The placement key, in hex."""
    owners: list[Owner]
    """While the ring is being changed, the new ones."""
    coded: NotRequired[bool]
    """True if chunks may be stored as fragments; otherwise absent."""
    object: NotRequired[ObjectChunks | None]
    """With `chunks` and a key: the object; null if there is none."""


# --- gossip


class View(Member):
    answers: bool
    """Whether it told the peer that was asked what it believes, just now."""
    believes: dict[str, Doubt] | None
    """By member id, the members that it does not believe alive. Null if it did not answer, or its version does not
    say."""
    heard_s: dict[str, Amount] | None
    """Of these, how many seconds ago it heard of each."""


class Opinion(TypedDict):
    """Whether the peers agree on who is alive."""

    agree: bool | None
    """Null if no peer has reported its view."""
    sentences: list[str]
    """The most important first."""
    usual: dict[str, State]
    """By member id, what most peers believe."""


class Views(TypedDict):
    members: list[Member]
    views: list[View]
    """One for each member, the one that was asked included."""
    opinion: NotRequired[Opinion]


# --- workers


class WorkerFigures(TypedDict):
    state: WorkerState
    queue: Count
    """Items waiting, as far as they are known."""
    oldest_s: Amount | None
    """Age of the oldest item in the queue."""
    done: Count
    """Items since the peer started."""
    rate: Amount
    """Items a second over the last half minute."""
    bytes: Count
    """Bytes moved since the peer started."""
    left_s: Amount | None
    """Seconds until the queue is empty at this rate; null if nobody can tell."""
    per_second: Amount | None
    """The rate that it may not exceed; null for none."""
    last_error: str
    detail: dict[str, int]
    slowed_by: NotRequired[str]
    """What holds it back while it has something to do; empty if nothing does. Older peers leave it out."""
    part: NotRequired[Part | None]
    """How much of its pass is done; null for a worker without passes, or between two. Older peers leave it out."""
    pass_s: NotRequired[Amount]
    """How long that pass has taken so far. Older peers leave it out."""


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
    """Null if a peer did not report its own."""
    part: Part | None
    """How much of its pass the slowest peer has done; null if none is in a pass."""
    left_s: Amount | None
    """Seconds that the slowest peer still needs; null if there is no work, or if a peer makes no progress."""
    held_by: str
    """A sentence about what holds the work back; empty if nothing does."""


class Workers(TypedDict):
    workers: list[Worker]
    failed: list[Failure]
    kinds: NotRequired[list[Work]]
    bytes_per_s: NotRequired[Count]
    """The limit on each machine's background traffic with other machines. Absent if there is none."""
    unlimited: NotRequired[list[str]]
    """The peers that answered, and do not obey that limit."""


# --- the log and the last hour


class LogEntry(TypedDict):
    """What a peer wrote into its journal, by its own clock."""

    id: Annotated[str, Meta(pattern="^[0-9a-f]{16}-[0-9]+-[0-9]+$")]
    """The member, the start of its process, and the number of the entry within it."""
    time: Time
    node: Member
    level: Level
    kind: LogKind
    code: str
    """What happened, in a word, such as peer_dead, ring_joint, disk_slow, disk_slow_over, worker_failing,
    verdict_degraded or drain."""
    message: str
    """A sentence."""
    about: list[str]
    """For programs: the name of the member that the message is about, or the changes of the ring, such as
    `peer-4 joins`. Empty for other entries."""


class Log(TypedDict):
    events: list[LogEntry]
    """Oldest first."""
    failed: list[Failure]
    """Whose journals are missing, and why."""


class HistoryLatency(TypedDict):
    """Reads or writes of objects, from a request's head to its answer. Latencies are interpolated between the classes of
    the histogram in `GET /metrics`."""

    per_second: Amount
    p50_ms: Amount | None
    """Half of them took no longer. Null if there were none."""
    p99_ms: Amount | None
    """99 % of them took no longer."""


class HistorySample(TypedDict):
    """Of the seconds before `time`, by the clocks of the peers."""

    time: Time
    peers: Positive
    """How many peers it is the sum of."""
    requests: Amount
    """Requests a second, of all kinds."""
    errors: Amount
    """Answers a second with a status of 500 and above."""
    get: HistoryLatency
    put: HistoryLatency


class History(TypedDict):
    time: Time
    every_s: Positive
    """Seconds that a sample is about."""
    samples: Annotated[list[HistorySample], Meta(max_length=360)]
    """Oldest first. Times of which no peer knows anything are left out."""
    failed: list[Failure]
    """Living peers whose latencies are missing, and why."""


# --- events


class HelloEvent(TypedDict):
    peer: Peer
    """Whose view the events show."""
    time: Time
    types: list[str]
    """What there is to listen to."""


class MembershipEvent(Member):
    state: Heard
    flags: list[Annotated[str, about(enum=["full", "slow", "read-only", "blocked", "waking"])]]
    boot: Count
    incarnation: Count


class NodeRates(Member):
    per_second: dict[str, Amount]
    """By kind: GET, PUT, HEAD and DELETE of objects, list, bucket, upload, views, admin. Kinds without requests are left
    out."""
    all: Amount | None
    """Null if the peer did not answer just now, as the other rates."""
    errors: Amount | None
    """Answers with a status of 500 and above."""
    bytes_in: Amount | None
    """Of bodies that clients sent; null also if its version does not count them."""
    bytes_out: Amount | None
    """Of objects that were sent to clients."""
    used_bytes: int | None
    """Null while it does not answer."""
    last_heard_s: Amount | None


class RequestsEvent(TypedDict):
    """Rates a second, by each peer's own clock."""

    time: Time
    nodes: list[NodeRates]
    all: Amount
    errors: Amount
    bytes_in: Amount
    bytes_out: Amount
    backlog: Count
    """Items that wait, on all peers, for the workers that bring copies back."""


class LostEvent(TypedDict):
    events: Positive
    """How many were dropped, because the client read too slowly."""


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
