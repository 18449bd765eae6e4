"""The messages between replicas: every request, and the reply that belongs to it.

A request is an array of its operation and its fields. `class Read(Request[ReadOk], code=READ)` declares one with its OK
reply; mypy holds callers (`quorum`) and handlers (`Replica.serve`) to that. `decode` checks a received request. Many
handlers use only the first items of a long list.

A reply is an array of a status and its fields, and is not checked. Any status but OK is a `Refusal`. If there is an
error instead of a reply, it is unknown whether anything changed.
"""

from collections.abc import Callable, Sequence
from typing import Annotated, Any, Literal, Protocol, Self, TypeVar, get_args, get_origin

from atoll.errors import AtollError, Full, ProtocolError, ReadOnly
from peer.base.reports.report import Report, WorkerReport
from peer.replication import fields as f
from peer.replication.record import Array, Record
from ring.members import Member

PREPARE, ACCEPT, READ, BALLOT, SCAN, SEEK, TICKET = 1, 2, 3, 4, 5, 6, 7
EPOCH_PREPARE, EPOCH_ACCEPT, EPOCH_RELEASE, EPOCH_DECIDED, EPOCH_GET, JOIN = 10, 11, 12, 13, 14, 15
MERGED, FOUNDING = 16, 17
BOOTS, KEYS, LINEAGES = 20, 21, 22
ADD_REF, STORE_CHUNK, ADD_REFS = 30, 31, 32
ADD_FRAGMENT_REFS, LOCATE, CODED, CONFIRM, READ_RANGE = 33, 34, 35, 36, 37
WAKE = 38
INFO, WORKERS, LOG, HOLDS, HISTORY, METRICS = 40, 41, 42, 43, 44, 45
TRACE = 94
KEY_USE = 47
RATE = 48
CLOCK = 49
COPY_DIGESTS, COPY_LEAVES, COPY_LIST, COPY_FETCH, COPY_MARKS = 50, 51, 52, 53, 54
HINTS, HINTED, HINT_KEEP, REPAIR, HINTS_KEPT = 60, 61, 62, 63, 64
PURGE_PROMISE, PURGE, FLOORS = 75, 76, 77
NAMED, ATTEMPTS, DROP, REFERENCES, HELD, AUDIT = 70, 71, 72, 73, 74, 78
OPEN_ATTEMPTS, USAGE = 79, 80
BACKUP_PULL, BACKUP_SYNC, BACKUP_WAKE, BACKUP_SET = 81, 82, 83, 93

NAMES = {number: name for name, number in list(globals().items()) if name.isupper()}
"""Operation -> its name."""

OK, CONFLICT, STALE, NOT_OWNER, GATE_REFUSED, IS_FULL = 0, 1, 2, 3, 4, 5
ABSTAIN, FENCED, MISSING, FAILED, BUSY, READ_ONLY, QUEUED = 6, 7, 8, 9, 10, 11, 12

NO_GATE = -1

REGISTERS, CHUNKS, FRAGMENTS = 0, 1, 2
"""The datasets of COPY_DIGESTS to COPY_FETCH: rows of registers, references to chunks, and references to fragments."""

NO_ROOM = (IS_FULL, BUSY, READ_ONLY)
"""Statuses of an owner that cannot write now. It has stored nothing."""

WORDS: dict[object, str] = {
    CONFLICT: "it knows a higher ballot",
    STALE: "it is in a newer epoch",
    NOT_OWNER: "it does not own the key",
    GATE_REFUSED: "the bucket's gate refuses the request",
    IS_FULL: "its disk is full",
    ABSTAIN: "it abstains",
    FENCED: "it waits for a new epoch",
    BUSY: "too many writes wait for its disk",
    READ_ONLY: "its disk is read-only",
    QUEUED: "other requests wait for this key",
}


def status_of(error: AtollError) -> int:
    """The status that reports a failed commit: READ_ONLY, IS_FULL, or BUSY for any other error."""
    if isinstance(error, ReadOnly):
        return READ_ONLY
    return IS_FULL if isinstance(error, Full) else BUSY


class Message(Protocol):
    """What every record has: the tag of the sender's epoch, or 0 if the message does not depend on it."""

    @property
    def tag(self) -> int: ...


M = TypeVar("M", bound=Message)
R = TypeVar("R", bound=Record)
T = TypeVar("T")

# --- replies to many operations


class Ack(Record, code=OK):
    """The request was carried out."""


ACK = Ack()


class Items[T](Record, code=OK):
    items: Sequence[T]


class Refusal(Record):
    """The replier did not carry out the request, though a PURGE may be partly done."""

    @property
    def status(self) -> object:
        return self[0]


class Conflict(Refusal, code=CONFLICT):
    ballot: bytes  # promised or accepted


class Queued(Refusal, code=QUEUED):
    ballot: bytes  # the highest ticket that waits for the key


class Stale(Refusal, code=STALE):
    tag: int  # of the replier's epoch


class NotOwner(Refusal, code=NOT_OWNER):
    """The replier does not own the row."""


class ShardGateRefusal(Refusal, code=GATE_REFUSED):
    state: Literal["absent", "closed", "newer", "open"]
    generation: int


class Abstain(Refusal, code=ABSTAIN):
    reason: str  # why the replier must not vote: row damaged, identity not confirmed


UNCONFIRMED = Abstain("its identity is not confirmed yet")
UNCLEAN = Abstain("it has not yet deleted the old rows that it held of this partition")
NOT_READY = (UNCONFIRMED, UNCLEAN)
"""These pass by themselves. Coordinators recognize them by their texts."""


class Fenced(Refusal, code=FENCED):
    """The replier promised a new epoch, so it accepts no rows in this one."""


class Missing(Refusal, code=MISSING):
    """The replier lacks the chunk's bytes."""


class Failed(Refusal, code=FAILED):
    code: str
    text: str


class NoRoom(Refusal):
    cause: int  # the status, one of NO_ROOM
    for_good: bool | None = None  # to ACCEPT: whether this ballot is refused after a restart, too (ACC-5)


_REFUSALS = {status: kind for kind in Refusal.__subclasses__() for status in kind._code or NO_ROOM}


def refusal_in(array: Array) -> Refusal:
    """The record of a reply that is not OK; a bare `Refusal` if this version does not know its status."""
    return (_REFUSALS.get(array[0], Refusal) if isinstance(array[0], int) else Refusal).of(array)


# --- requests

type Answer[T] = T | Refusal | AtollError
Reply = Callable[[Answer[T]], None]
"""Takes the answer to a request whose OK reply is T; call it once."""
Handler = Callable[[M, Reply[R]], None]

RECORDS: dict[int, type[Request[Any]]] = {}
"""Operation -> its request."""
OK_REPLIES: dict[object, type[Any]] = {}
GROW: set[int] = set()
"""Operations to which a later version may add fields (`grows`): unknown ones at the end are ignored. Other operations
are refused if they have unknown fields."""


class Request[R: Record](Record):
    """A request whose OK reply is R."""

    tag: f.Tag

    def __init_subclass__(cls, code: int, grows: bool = False) -> None:
        super().__init_subclass__(code)
        (ok,) = get_args(vars(cls)["__orig_bases__"][0])
        RECORDS[code], OK_REPLIES[code] = cls, get_origin(ok) or ok
        if grows:
            GROW.add(code)

    @classmethod
    def reply_in(cls, array: Array) -> R | Refusal:
        ok: type[R] = OK_REPLIES[cls._code[0]]
        return ok.of(array) if array[0] == OK else refusal_in(array)

    @classmethod
    def handled_by(cls, handler: Handler[Self, R]) -> Handler[Self, R]:
        return handler


class Kind(Protocol[M, R]):
    """The class of a request M whose OK reply is R. A type variable cannot have the bound `Request[R]`."""

    def handled_by(self, handler: Handler[M, R]) -> Handler[M, R]: ...


# --- registers; `gate`: the generation of the bucket's configuration that the sender uses, or NO_GATE


class PrepareOk(Record, code=OK):
    ballot: bytes  # the accepted one
    value: bytes
    side: bytes | None  # inline bytes
    disk_full: bool
    purge_floor: bytes


class Prepare(Request[PrepareOk], code=PREPARE):
    key: f.RowKey
    ballot: f.Ballot
    gate: f.Gate
    want_side: f.Flag


class Accept(Request[Ack], code=ACCEPT):
    key: f.RowKey
    ballot: f.Ballot
    value: f.Value
    side: Annotated[bytes | None, f.optional(f.value)]
    gate: f.Gate


class ReadOk(Record, code=OK):
    ballot: bytes  # the accepted one
    value: bytes
    side: bytes | None  # inline bytes
    replaced: bytes | None = None  # the ballot replaced last, if it is known (REG-5)


class Read(Request[ReadOk], code=READ):
    key: f.RowKey
    gate: f.Gate
    want_side: f.Flag


class BallotOk(Record, code=OK):
    ballot: bytes  # the accepted one


class Ballot(Request[BallotOk], code=BALLOT):
    key: f.RowKey
    gate: f.Gate


class Ticket(Request[Ack], code=TICKET, grows=True):
    """Asks for the turn at a busy key, or ends it (`registers.tickets`)."""

    key: f.RowKey
    ticket: f.Ballot
    done: f.Flag


class ShardRows(Record):
    truncated: bool
    last: bytes  # the last key covered, if truncated
    rows: list[tuple[bytes, bytes]]
    digest: bytes | None = None  # with `walk`: of the rows and the tombstones left out


class ShardDigest(Record):
    truncated: bool
    last: bytes
    digest: bytes


class Scan(Request[Items[Array]], code=SCAN):
    """Asks for the `ShardRows` or `ShardDigest` of each shard, by `mode` (scan.py). `walk`: how many rows of a shard the
    owner may read, tombstones included; with 0, tombstones are sent."""

    prefixes: Annotated[Sequence[bytes], f.many(f.data(f.PREFIX_BYTES, f.PREFIX_BYTES))]
    start: f.Key
    end: f.Key
    limit: f.Limit
    gate: f.Gate
    mode: Annotated[int, f.whole(0, 1)]
    walk: Annotated[int, f.whole(0, 2**32)] = 0


class SeekOk(Record, code=OK):
    entries: dict[bytes, bytes]
    rows: dict[bytes, bytes]
    bound: bytes | None  # the last key covered; None for the whole range
    tombstones: dict[bytes, bytes] | None = (
        None  # by shard: its further entries, as a packed map or its digest
    )


class Seek(Request[SeekOk], code=SEEK):
    """From format level 7 on. `prefixes` are of one table and bucket; rows are sent for the first `with_rows`. The answer
    ends after `limit` objects and folders, or after `objects` objects. The three fields after `gate` are a `seek.View`.
    `digests`: many tombstones may be replaced by digests."""

    prefixes: Annotated[Sequence[bytes], f.many(f.data(f.PREFIX_BYTES, f.PREFIX_BYTES), least=1)]
    with_rows: f.Count
    start: f.Key
    end: f.Key
    limit: f.Limit
    objects: f.Limit
    gate: f.Gate
    prefix_bytes: f.Count
    delimiter: f.Key
    markers: f.Flag
    packed: f.Flag  # always true: without it, 0.36 sends tombstones among the other entries
    digests: f.Flag = False


# --- epochs and identity


class EpochPrepareOk(Record, code=OK):
    ballot: bytes  # the accepted one
    epoch: bytes
    holds_rows: bool


class EpochPrepare(Request[EpochPrepareOk], code=EPOCH_PREPARE):
    ballot: f.Ballot
    fence: f.Flag


class EpochAccept(Request[Ack], code=EPOCH_ACCEPT):
    ballot: f.Ballot
    epoch: f.EncodedEpoch


class EpochRelease(Request[Ack], code=EPOCH_RELEASE, grows=True):
    ballot: f.Ballot


class EpochDecided(Request[Ack], code=EPOCH_DECIDED, grows=True):
    epoch: f.EncodedEpoch


class EpochOk(Record, code=OK):
    epoch: bytes


class EpochGet(Request[EpochOk], code=EPOCH_GET, grows=True):
    """Asks for the epoch in force."""


class Join(Request[EpochOk], code=JOIN):
    """`replaces`: the member that the new one replaces, or ""; `again`: the new one was that member itself; `more`:
    [member, the one it replaces] of further disks that join in the same change."""

    level: f.Count
    member: Annotated[Member, f.member]
    replaces: Annotated[str, f.text]
    again: f.Flag
    more: Annotated[Sequence[tuple[Member, str]], f.many(f.row(f.member, f.text))] = ()


class FoundingOk(Record, code=OK):
    epoch: bytes | None
    offer: Array | None = None  # from a machine without a cluster (`peer.runtime.machine.bootstrap.Offer`)


class Founding(Request[FoundingOk], code=FOUNDING, grows=True):
    """With `epoch`: accept it, if `ticket` is the last one given. Without: a `ticket` other than 0 asks for a new one."""

    ticket: f.Count
    epoch: Annotated[bytes | None, f.epoch_or_none]


class MergedOk(Record, code=OK):
    left: int  # in a joint epoch, partitions to merge; in a final one, `Healing.to_fetch`
    misplaced: int | None = None  # whether it has misplaced fragments; only in an unsettled epoch


class Merged(Request[MergedOk], code=MERGED, grows=True):
    """`gone`: members that are not waited for."""

    gone: Annotated[Sequence[str], f.many(f.member_id)]


Boot = tuple[str, int, int, int]  # member, boot, sequence, nonce


class Boots(Request[Items[Boot]], code=BOOTS):
    """Asks for the replier's table before this request. `table` has the sender first; `before`: the sender's commit
    sequence when it started; `lineage`: its starts as [boot, nonce], the present one last."""

    table: Annotated[Sequence[Boot], f.many(f.row(f.member_id, f.count, f.count, f.count), 1)]
    before: f.Count
    lineage: Annotated[Sequence[tuple[int, int]], f.many(f.row(f.count, f.count), 1)]


class Lineages(Request[Items[Any]], code=LINEAGES, grows=True):
    """Asks for the lineages that the replier knows, as one item; with `gather`, for those of a majority of the voters.
    A sender that refuses to rejoin gives its name as `diverged`, for status. One whose start was rejected before it
    voted lists that start as `withdrawn` (ID-9), and gets no item."""

    gather: f.Flag
    diverged: f.PeerName = ""
    withdrawn: Annotated[Sequence[Boot], f.many(f.row(f.member_id, f.count, f.count, f.count))] = ()


# --- chunks; `instead_of`: the owner out of reach for which the bytes are kept, with a hint (hints.py), or ""


class AddRef(Request[Ack], code=ADD_REF):
    name: f.ChunkName
    attempt: f.Attempt
    back: f.Back
    instead_of: f.InsteadOf = ""


class AddRefs(Request[Items[bool]], code=ADD_REFS):
    """Asks for each chunk whether the replier holds its bytes, and has added the reference. From format level 2 on."""

    names: Annotated[Sequence[bytes], f.many(f.chunk_name)]
    attempt: f.Attempt
    back: f.Back


class StoreChunk(Request[Ack], code=STORE_CHUNK):
    """For small chunks; larger ones go by bulk transfer. `unconfirmed`: answer when the bytes are written (CONFIRM-1)."""

    name: f.ChunkName
    attempt: f.Attempt
    back: f.Back
    data: f.Value
    instead_of: f.InsteadOf = ""
    unconfirmed: f.Flag = False


class ConfirmOk(Record, code=OK):
    durable: Sequence[bool]
    disk_full: bool


class Confirm(Request[ConfirmOk], code=CONFIRM):
    """Asks for each [name of a chunk or fragment, attempt] whether bytes and reference are durable after a flush."""

    references: Annotated[Sequence[tuple[bytes, bytes]], f.many(f.row(f.key, f.attempt))]


class Repair(Request[Ack], code=REPAIR):
    name: f.ChunkName
    source: f.MemberId


class Holds(Request[Items[bool]], code=HOLDS, grows=True):
    """Asks for each chunk whether the replier holds its bytes."""

    names: Annotated[Sequence[bytes], f.many(f.chunk_name)]


# --- fragments (from format level 5 on)


class AddFragmentRefs(Request[Items[bool]], code=ADD_FRAGMENT_REFS):
    """Asks for each of up to 256 references whether the replier holds exactly this fragment, and the reference is
    durable."""

    references: Annotated[
        Sequence[tuple[int, int, bytes, bytes, bytes]],
        f.many(f.row(f.k, f.index, f.chunk_name, f.attempt, f.back)),
    ]


class Locate(Request[Items[tuple[int, int]]], code=LOCATE, grows=True):
    """Asks for [k, index] of each fragment of the chunk that the replier holds; [1, 0] is a copy."""

    name: f.ChunkName


class Coded(Request[Ack], code=CODED, grows=True):
    """`names`: up to 64 chunks that have the form that the epoch asks for, which the receiver checks soon."""

    names: Annotated[Sequence[bytes], f.many(f.chunk_name)]


# --- bulk transfers


class PartOk(Record, code=OK):
    """Precedes the bytes of a fragment or a range."""

    length: int  # of the whole chunk
    sum: bytes

    @property
    def is_well_formed(self) -> bool:
        return len(self) == 3 and isinstance(self.length, int) and isinstance(self.sum, bytes)


class RangeOk(Record, code=OK):
    length: int  # of the whole chunk
    data: bytes


class ReadRange(Request[RangeOk], code=READ_RANGE):
    """The bulk transfer `GetRange` as a message, for a small range. Messages are sealed, so the bytes need no sum."""

    name: Annotated[bytes, f.data(32, 34)]
    start: Annotated[int, f.whole(0, 2**31 - 1)]
    size: Annotated[int, f.whole(1, f.MAX_RANGE_BYTES)]


# --- copying; `dataset`: REGISTERS, CHUNKS or FRAGMENTS


class CopyDigests(Request[Items[bytes]], code=COPY_DIGESTS):
    """Asks for the digest of each partition."""

    dataset: f.Count
    partitions: f.Partitions


class CopyMarks(Request[Items[bytes | None]], code=COPY_MARKS, grows=True):
    """Asks, for each dataset, for one digest of all partitions that the replier shares with `member`."""

    member: f.MemberId


class CopyLeavesOk(Record, code=OK):
    leaves: bytes  # 16, of 8 bytes each


class CopyLeaves(Request[CopyLeavesOk], code=COPY_LEAVES):
    dataset: f.Count
    partition: f.Partition


class CopyListOk(Record, code=OK):
    versions: list[tuple[bytes, bytes | None]]  # key, version
    next_key: bytes | None


class CopyList(Request[CopyListOk], code=COPY_LIST):
    dataset: f.Count
    partition: f.Partition
    leaves: Annotated[Sequence[int], f.many(f.count)]
    after: f.Key


class CopyFetch(Request[Items[Array]], code=COPY_FETCH, grows=True):
    """Asks for the rows of `keys` in their order (`Dataset.fetch`), cut off when the answer is full."""

    dataset: f.Count
    keys: f.Keys


# --- hints


class HintsOk(Record, code=OK):
    hints: Sequence[tuple[bytes, bytes]]  # item, value
    kept: int  # for the target, in all


class Hints(Request[HintsOk], code=HINTS):
    target: f.MemberId
    after: f.Key
    limit: f.Limit


class HintsKept(Request[Ack], code=HINTS_KEPT, grows=True):
    """Tells the replier that `keeper` has hints for it."""

    keeper: f.MemberId


class Hinted(Request[Ack], code=HINTED):
    target: f.MemberId
    items: Annotated[Sequence[tuple[bytes, bytes]], f.many(f.row(f.item, f.value))]


class HintKeep(Request[Ack], code=HINT_KEEP, grows=True):
    target: f.MemberId
    items: Annotated[Sequence[tuple[bytes, bytes]], f.many(f.row(f.item, f.value))]


# --- garbage


class Named(Request[Items[bool | None]], code=NAMED, grows=True):
    """Asks for each [head's row key, attempt] whether the replier's copy of the head, or of a row to which its record may
    have moved, names the attempt."""

    pairs: Annotated[Sequence[tuple[bytes, bytes]], f.many(f.row(f.key, f.key))]


class Attempts(Request[Items[int]], code=ATTEMPTS, grows=True):
    """Asks for the state of each attempt: OPEN, OVER or UNKNOWN (attempts.py)."""

    attempts: f.Keys


class OpenAttempts(Request[Items[bytes]], code=OPEN_ATTEMPTS, grows=True):
    """Asks for the replier's oldest open attempts, in order. All others below the last of them are over."""


class Drop(Request[Ack], code=DROP, grows=True):
    """`references`: keys of references whose attempts are dead."""

    references: Annotated[Sequence[bytes], f.many(f.reference)]


Backs = Sequence[tuple[bytes, bytes | None]]  # attempt, back pointer


class References(Request[Items[Backs]], code=REFERENCES, grows=True):
    """Asks for the references to each chunk; `chunks`: their keys."""

    chunks: Annotated[Sequence[bytes], f.many(f.chunk_key)]


class Held(Request[Items[bool]], code=HELD, grows=True):
    """Asks for each [chunk's key, [attempt]] whether the replier needs no copy of the chunk from the sender."""

    chunks: Annotated[Sequence[tuple[bytes, Sequence[bytes]]], f.many(f.row(f.chunk_key, f.many(f.key)))]


class AuditOk(Record, code=OK):
    token: int  # see audit.py
    backs: Sequence[bytes | None]  # the back pointer of each reference


class Audit(Request[AuditOk], code=AUDIT, grows=True):
    references: Annotated[Sequence[bytes], f.many(f.reference)]


class PurgePromise(Request[Items[bytes]], code=PURGE_PROMISE):
    """Asks for a promise, and for the purge floor of each partition."""

    partitions: f.Partitions
    ballot: f.Ballot


class Purge(Request[Ack], code=PURGE, grows=True):
    floors: Annotated[Sequence[tuple[int, bytes]], f.many(f.row(f.partition, f.ballot))]


class Floors(Request[Items[tuple[bytes, bytes]]], code=FLOORS, grows=True):
    """Asks for [promised ballot, purge floor] of each partition."""

    partitions: f.Partitions


# --- usage


class UsageOk(Record, code=OK):
    held: Sequence[tuple[int, int]]  # bytes and objects of each label
    reserved: Sequence[tuple[int, int]]  # of each account
    may_lack_rows: bool
    others_behind: Sequence[str]  # members that lack rows


class Usage(Request[UsageOk], code=USAGE, grows=True):
    """Each partition is counted by its first owner that is neither in `silent` nor in `behind`, or else by the first that
    is not in `silent`. With `tight` the replier first gives up reservations that no request uses."""

    labels: Annotated[Sequence[bytes], f.many(f.label)]
    accounts: Annotated[Sequence[bytes], f.many(f.label)]
    silent: Annotated[Sequence[str], f.many(f.member_id)]
    behind: Annotated[Sequence[str], f.many(f.member_id)]
    tight: f.Flag


# --- what peers report about themselves


class InfoOk(Record, code=OK):
    report: Report
    about: str = ""
    delta: bytes = b""  # in place of `report` (`peer.health.status.deltas`)


class Info(Request[InfoOk], code=INFO, grows=True):
    """Asks for the replier's report, or for that of the member `about`."""

    about: Annotated[str, f.text] = ""
    known: f.Value = b""  # asks for a delta: the name of the report that the sender has
    watcher: Annotated[str, f.text] = ""  # the sender, if its alerts have nothing to tell (ALERT-7)
    counters: f.Flag = False  # the counters of requests are enough
    check_links: f.Flag = False  # check them first, and answer with "unreached" alone


class KeysOk(Record, code=OK):
    in_use: bytes  # a fingerprint
    top: bytes  # that of the first key in the files
    is_settled: bool
    problem: str


class Keys(Request[KeysOk], code=KEYS, grows=True):
    """The replier reads its key files first."""


class WakeOk(Record, code=OK):
    waking: bool


class Wake(Request[WakeOk], code=WAKE, grows=True):
    """Asks whether the replier's disk is spinning up. With `spin`, an idle disk is woken first."""

    spin: f.Flag


class ClockOk(Record, code=OK):
    own_us: int
    trusted_us: int | None
    is_set_back: bool
    misdated: Sequence[Sequence[int]]  # each a `Misdated`


class Clock(Request[ClockOk], code=CLOCK, grows=True):
    """`starting`: the sender has heard no clock yet, or its own has jumped."""

    starting: f.Flag


class Workers(Request[Items[WorkerReport]], code=WORKERS):
    """Gives workers a command, and asks for the status of each."""

    verb: Annotated[str, f.text]
    workers: Annotated[Sequence[str], f.many(f.text)]
    value: Annotated[float, f.number]


class RateOk(Record, code=OK):
    version: int  # of the replier's limit


class Rate(Request[RateOk], code=RATE, grows=True):
    """Sets the limit between machines, unless the replier has a higher version."""

    version: f.Count
    bytes_per_s: f.Count


class Log(Request[Items[Array]], code=LOG):
    """Asks for the newest entries of the journal after the entry (`boot`, `number`), oldest first."""

    boot: f.Count
    number: f.Count
    limit: f.Count


class TraceOk(Record, code=OK):
    series: str
    newest: int
    dropped: int
    lines: Sequence[bytes]


class Trace(Request[TraceOk], code=TRACE, grows=True):
    """Asks for the lines of the access log after line `number` of `series` (`peer.gateway.http.trace`). An empty
    `series` starts a trace, and an empty filter matches all lines."""

    refusals: f.Flag
    series: Annotated[str, f.text]
    number: f.Count
    limit: f.Limit
    bucket: Annotated[str, f.text]
    user: Annotated[str, f.text]
    key: Annotated[str, f.text]


class History(Request[Items[Array]], code=HISTORY, grows=True):
    """Asks for the samples of the last hour that are later than `after`, oldest first."""

    after: f.Count


class KeyUseOk(Record, code=OK):
    days: Sequence[int]  # since 1970, for each key; 0 without a note
    began_us: int  # when the replier's notes began
    gap_us: int  # uses up to this time may be missing


class KeyUse(Request[KeyUseOk], code=KEY_USE, grows=True):
    """Asks when the replier last served each access key, given as its user's id and its number."""

    keys: f.Keys


Family = tuple[str, str, str, list[tuple[str, dict[str, str], float]]]  # name, help, type, samples


class Metrics(Request[Items[Family]], code=METRICS, grows=True):
    """Only between the peers of one machine."""


class BackupPullOk(Record, code=OK):
    entries: Sequence[bytes] | None  # each a ballot and row key; None: the journal does not reach back so far
    journal: int
    number: int  # to go on with
    end: int


class BackupPull(Request[BackupPullOk], code=BACKUP_PULL, grows=True):
    """`complete_us`: the sender's claim about the backup with this `scope`."""

    journal: f.Count
    number: f.Count
    scope: Annotated[str, f.text]
    complete_us: f.Count


class BackupSync(Request[Items[Array]], code=BACKUP_SYNC, grows=True):
    """Asks for the outcome of each of `tickets`. `orders`: [ticket, area, key, by folder, lane, [damaged file], [[row key,
    ballot]]], see `peer.services.backup.worker`."""

    name: Annotated[str, f.text]
    setting: f.Value
    session: f.Count
    bytes_per_s: f.Count
    after_us: f.Count
    orders: Annotated[
        Sequence[tuple[int, str, bytes, bool, int, tuple[str, ...], tuple[tuple[bytes, bytes], ...]]],
        f.many(
            f.row(
                f.count, f.text, f.value, f.flag, f.count, f.many(f.text), f.many(f.row(f.row_key, f.ballot))
            )
        ),
    ]
    tickets: Annotated[Sequence[int], f.many(f.count)]


class BackupWake(Request[Ack], code=BACKUP_WAKE, grows=True):
    """The replier reads the rows of backups if they have `changed`, or if it knows of none."""

    changed: f.Flag
    claim: f.Flag
    """Whether leaders shall write a claim to their targets."""
    look: f.Flag = False  # leaders check for an exchanged target before the reply


class BackupSetOk(Record, code=OK):
    http_status: int  # of a refusal; else 0
    code: str
    text: str


class BackupSet(Request[BackupSetOk], code=BACKUP_SET):
    """`wish`: the body of the request, as msgpack."""

    name: Annotated[str, f.text]
    wish: f.Value


DECODERS: dict[int, f.Decoder[Message]] = {
    op: f.Decoder(NAMES[op], record, op in GROW) for op, record in RECORDS.items()
}


def decode(message: Sequence[Any]) -> Message:
    """Make the record of a received array. Raises ProtocolError, which says what is wrong; its code is NotImplemented
    for an unknown operation."""
    decoder = DECODERS.get(message[0]) if message and type(message[0]) is int else None
    if decoder is None:
        raise unknown(message)
    return decoder(message)


def own(message: Any) -> Message:
    """The record of a request that this peer sends to itself."""
    return DECODERS[message[0]].own(message)


def unknown(message: Sequence[Any]) -> ProtocolError:
    """The error for an array that does not begin with a known operation."""
    if not message or type(message[0]) is not int:
        return ProtocolError("a message is an array that begins with an operation")
    return ProtocolError(f"operation {message[0]} is not implemented by this version", code="NotImplemented")
