"""The messages between replicas. Each is an array of the operation and the fields of its record, in order.

A record is named after its operation: `AddRef` is the record of ADD_REF. `decode` makes the record from a received
array, or refuses the array. Handlers get the record.

A reply is an array that begins with a status. Any status but OK means that the peer that replied did not carry out the
request, though a PURGE may be partly done. The docstring of a record lists the fields of the OK reply, then explains
fields of the request. Many handlers use only the first items of a long list. If there is an error instead of a reply,
it is unknown whether anything changed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, NamedTuple, Protocol

from peer.errors import AtollError, Full, ProtocolError, ReadOnly
from peer.replication import fields as f
from ring.members import Member

PREPARE, ACCEPT, READ, BALLOT, SCAN, SEEK = 1, 2, 3, 4, 5, 6
EPOCH_PREPARE, EPOCH_ACCEPT, EPOCH_RELEASE, EPOCH_DECIDED, EPOCH_GET, JOIN = 10, 11, 12, 13, 14, 15
MERGED, FOUNDING = 16, 17
BOOTS, KEYS = 20, 21
ADD_REF, STORE_CHUNK, ADD_REFS = 30, 31, 32
ADD_FRAGMENT_REFS, LOCATE, CODED = 33, 34, 35
INFO, WORKERS, LOG, HOLDS, HISTORY, METRICS = 40, 41, 42, 43, 44, 45
CLOCK = 49
COPY_DIGESTS, COPY_LEAVES, COPY_LIST, COPY_FETCH = 50, 51, 52, 53
HINTS, HINTED, HINT_KEEP, REPAIR = 60, 61, 62, 63
PURGE_PROMISE, PURGE, FLOORS = 75, 76, 77
NAMED, ATTEMPTS, DROP, REFERENCES, HELD, AUDIT = 70, 71, 72, 73, 74, 78
USAGE = 80
BACKUP_PULL, BACKUP_SYNC, BACKUP_WAKE, BACKUP_SET = 81, 82, 83, 93

NAMES = {number: name for name, number in list(globals().items()) if name.isupper()}
"""Operation -> its name."""

OK = 0
CONFLICT = 1  # ballot: the promised or accepted ballot because of which the request is refused
STALE = 2  # tag: the replier's newer epoch
NOT_OWNER = 3
GATE_REFUSED = 4  # gate state ("absent" | "closed" | "newer" | "open"), generation
IS_FULL = 5  # to ACCEPT: whether this ballot is refused after a restart, too (ACC-5)
ABSTAIN = 6  # reason: the replier must not vote on this (row damaged, identity not confirmed)
FENCED = 7  # the replier promised a new epoch, so it accepts no rows in this one
MISSING = 8
FAILED = 9  # error code, message
BUSY = 10  # too many writes wait for the replier's disk; to ACCEPT: as IS_FULL
READ_ONLY = 11  # the replier's disk takes no writes now; to ACCEPT: as IS_FULL

NO_GATE = -1

REGISTERS, CHUNKS, FRAGMENTS = 0, 1, 2
"""The datasets of COPY_DIGESTS to COPY_FETCH: rows of registers, references to chunks, and references to fragments."""

NO_ROOM = (IS_FULL, BUSY, READ_ONLY)
"""Statuses of an owner that cannot write now. It has stored nothing."""

WORDS = {
    CONFLICT: "it knows a higher ballot",
    STALE: "it is in a newer epoch",
    NOT_OWNER: "it does not own the key",
    GATE_REFUSED: "the bucket's gate refuses the request",
    IS_FULL: "its disk is full",
    ABSTAIN: "it abstains",
    FENCED: "it waits for a new epoch",
    BUSY: "too many writes wait for its disk",
    READ_ONLY: "its disk is read-only",
}


def status_of(error: AtollError) -> int:
    """The status that reports a failed commit: READ_ONLY, IS_FULL, or BUSY for any other error."""
    if isinstance(error, ReadOnly):
        return READ_ONLY
    return IS_FULL if isinstance(error, Full) else BUSY


class Message(Protocol):
    """What every record has: the tag of the sender's epoch, or 0 if the message does not depend on it."""

    @property
    def tag(self) -> int:
        """The tag of the sender's epoch; 0 if the message does not depend on it."""


# --- registers; `gate`: the generation of the bucket's configuration that the sender uses, or NO_GATE


class Prepare(NamedTuple):
    """Reply: OK, accepted ballot, value, inline bytes | None, whether the disk is full, purge floor"""

    tag: f.Tag
    key: f.RowKey
    ballot: f.Ballot
    gate: f.Gate
    want_side: f.Flag


class Accept(NamedTuple):
    """Reply: OK"""

    tag: f.Tag
    key: f.RowKey
    ballot: f.Ballot
    value: f.Value
    side: Annotated[bytes | None, f.optional(f.value)]
    gate: f.Gate


class Read(NamedTuple):
    """Reply: OK, accepted ballot, value, inline bytes | None, and if it is known the ballot replaced last (REG-5)"""

    tag: f.Tag
    key: f.RowKey
    gate: f.Gate
    want_side: f.Flag


class Ballot(NamedTuple):
    """Reply: OK, accepted ballot"""

    tag: f.Tag
    key: f.RowKey
    gate: f.Gate


class Scan(NamedTuple):
    """Reply: OK, [an answer for each shard, see scan.py]; `walk`: how many rows of a shard the owner may read,
    tombstones included; 0: the request comes from format level 1, and tombstones are sent"""

    tag: f.Tag
    prefixes: Annotated[tuple[bytes, ...], f.many(f.data(f.PREFIX_BYTES, f.PREFIX_BYTES))]
    start: f.Key
    end: f.Key
    limit: f.Limit
    gate: f.Gate
    mode: Annotated[int, f.whole(0, 1)]
    walk: Annotated[int, f.whole(0, 2**32)] = 0


class Seek(NamedTuple):
    """Reply: OK, {key: entry}, {key: row}, last key covered or nil (seek.py). From format level 7 on. `prefixes` are of one
    table and bucket; rows are sent for the first `with_rows`. The answer ends after `limit` objects and folders, or after
    `objects` objects. The last three fields are a `seek.View`"""

    tag: f.Tag
    prefixes: Annotated[tuple[bytes, ...], f.many(f.data(f.PREFIX_BYTES, f.PREFIX_BYTES), least=1)]
    with_rows: f.Count
    start: f.Key
    end: f.Key
    limit: f.Limit
    objects: f.Limit
    gate: f.Gate
    prefix_bytes: f.Count
    delimiter: f.Key
    markers: f.Flag


# --- epochs and identity


class EpochPrepare(NamedTuple):
    """Reply: OK, accepted ballot, accepted epoch, whether the replier holds rows"""

    tag: f.Tag
    ballot: f.Ballot
    fence: f.Flag


class EpochAccept(NamedTuple):
    """Reply: OK"""

    tag: f.Tag
    ballot: f.Ballot
    epoch: f.EncodedEpoch


class EpochRelease(NamedTuple):
    """Reply: OK"""

    tag: f.Tag
    ballot: f.Ballot


class EpochDecided(NamedTuple):
    """Reply: OK"""

    tag: f.Tag
    epoch: f.EncodedEpoch


class EpochGet(NamedTuple):
    """Reply: OK, epoch"""

    tag: f.Tag


class Join(NamedTuple):
    """Reply: OK, epoch; `replaces`: the member that the new one replaces, or ""; `again`: the new one was that member
    itself; `more`: [member, the one it replaces] of further disks that join in the same change, unknown to 0.8.0"""

    tag: f.Tag
    level: f.Count
    member: Annotated[Member, f.member]
    replaces: Annotated[str, f.text]
    again: f.Flag
    more: Annotated[tuple[tuple[Member, str], ...], f.many(f.row(f.member, f.text))] = ()


class Founding(NamedTuple):
    """Reply: OK, epoch; from a machine without a cluster: OK, None, its offer (`peer.machine.founding`); with `epoch`:
    accept it, if `ticket` is the last one given; without: a `ticket` other than 0 asks for a new one"""

    tag: f.Tag
    ticket: f.Count
    epoch: Annotated[bytes | None, f.epoch_or_none]


class Merged(NamedTuple):
    """Reply: OK, in a joint epoch how many partitions the replier still has to merge; in a final one, how much it
    still has to fetch (`Healing.to_fetch`); `gone`: members that are not waited for"""

    tag: f.Tag
    gone: Annotated[tuple[str, ...], f.many(f.member_id)]


class Boots(NamedTuple):
    """Reply: OK, the replier's table before this request; `table`: [member, boot, sequence, nonce], the sender first;
    `before`: the sender's commit sequence when it started; `lineage`: its starts as [boot, nonce], the present one last"""

    tag: f.Tag
    table: Annotated[
        tuple[tuple[str, int, int, int], ...], f.many(f.row(f.member_id, f.count, f.count, f.count), 1)
    ]
    before: f.Count
    lineage: Annotated[tuple[tuple[int, int], ...], f.many(f.row(f.count, f.count), 1)]


# --- chunks; `instead_of`: the owner out of reach for which the bytes are kept, with a hint (hints.py), or ""


class AddRef(NamedTuple):
    """Reply: OK"""

    tag: f.Tag
    name: f.ChunkName
    attempt: f.Attempt
    back: f.Back
    instead_of: f.InsteadOf = ""


class AddRefs(NamedTuple):
    """Reply: OK, [whether the replier holds the chunk's bytes, and has added the reference] (from format level 2 on)"""

    tag: f.Tag
    names: Annotated[tuple[bytes, ...], f.many(f.chunk_name)]
    attempt: f.Attempt
    back: f.Back


class StoreChunk(NamedTuple):
    """Reply: OK (small chunks; larger ones go by bulk transfer)"""

    tag: f.Tag
    name: f.ChunkName
    attempt: f.Attempt
    back: f.Back
    data: f.Value
    instead_of: f.InsteadOf = ""


class Repair(NamedTuple):
    """Reply: OK"""

    tag: f.Tag
    name: f.ChunkName
    source: f.MemberId


class Holds(NamedTuple):
    """Reply: OK, [whether the replier holds a chunk's bytes]"""

    tag: f.Tag
    names: Annotated[tuple[bytes, ...], f.many(f.chunk_name)]


# --- fragments (from format level 5 on)


class AddFragmentRefs(NamedTuple):
    """Reply: OK, [whether the replier holds exactly this fragment, and the reference is durable]; `references`: up to 256
    of [k, index, name, attempt, back]"""

    tag: f.Tag
    references: Annotated[
        tuple[tuple[int, int, bytes, bytes, bytes], ...],
        f.many(f.row(f.k, f.index, f.chunk_name, f.attempt, f.back)),
    ]


class Locate(NamedTuple):
    """Reply: OK, [[k, index] of each fragment of the chunk that the replier holds]; [1, 0] is a copy"""

    tag: f.Tag
    name: f.ChunkName


class Coded(NamedTuple):
    """Reply: OK; `names`: up to 64 chunks that have the form that the epoch asks for, which the receiver checks soon"""

    tag: f.Tag
    names: Annotated[tuple[bytes, ...], f.many(f.chunk_name)]


# --- copying; `dataset`: REGISTERS, CHUNKS or FRAGMENTS


class CopyDigests(NamedTuple):
    """Reply: OK, [digest of a partition]"""

    tag: f.Tag
    dataset: f.Count
    partitions: f.Partitions


class CopyLeaves(NamedTuple):
    """Reply: OK, the digest's 16 leaves"""

    tag: f.Tag
    dataset: f.Count
    partition: f.Partition


class CopyList(NamedTuple):
    """Reply: OK, [[key, version | None]], next key | None"""

    tag: f.Tag
    dataset: f.Count
    partition: f.Partition
    leaves: Annotated[tuple[int, ...], f.many(f.count)]
    after: f.Key


class CopyFetch(NamedTuple):
    """Reply: OK, [[key, ...]]: the rows of `keys` in their order, cut off when the answer is full"""

    tag: f.Tag
    dataset: f.Count
    keys: f.Keys


# --- hints


class Hints(NamedTuple):
    """Reply: OK, [[item, value]], how many hints are kept for the target"""

    tag: f.Tag
    target: f.MemberId
    after: f.Key
    limit: f.Limit


class Hinted(NamedTuple):
    """Reply: OK"""

    tag: f.Tag
    target: f.MemberId
    items: Annotated[tuple[tuple[bytes, bytes], ...], f.many(f.row(f.item, f.value))]


class HintKeep(NamedTuple):
    """Reply: OK"""

    tag: f.Tag
    target: f.MemberId
    items: Annotated[tuple[tuple[bytes, bytes], ...], f.many(f.row(f.item, f.value))]


# --- garbage


class Named(NamedTuple):
    """Reply: OK, [whether the replier's copy of the head, or of a row to which its record may have moved, names the
    attempt]; `pairs`: [head's row key, attempt]"""

    tag: f.Tag
    pairs: Annotated[tuple[tuple[bytes, bytes], ...], f.many(f.row(f.key, f.key))]


class Attempts(NamedTuple):
    """Reply: OK, [OPEN | OVER | UNKNOWN], see attempts.py"""

    tag: f.Tag
    attempts: f.Keys


class Drop(NamedTuple):
    """Reply: OK; `references`: keys of references whose attempts are dead"""

    tag: f.Tag
    references: Annotated[tuple[bytes, ...], f.many(f.reference)]


class References(NamedTuple):
    """Reply: OK, [[[attempt, back pointer | None]] for each chunk]; `chunks`: their keys"""

    tag: f.Tag
    chunks: Annotated[tuple[bytes, ...], f.many(f.chunk_key)]


class Held(NamedTuple):
    """Reply: OK, [whether the replier needs no copy of the chunk from the sender]; `chunks`: [chunk's key,
    [attempt]]"""

    tag: f.Tag
    chunks: Annotated[tuple[tuple[bytes, tuple[bytes, ...]], ...], f.many(f.row(f.chunk_key, f.many(f.key)))]


class Audit(NamedTuple):
    """Reply: OK, the replier's token (audit.py), [back pointer | None for each of `references`, which are keys]"""

    tag: f.Tag
    references: Annotated[tuple[bytes, ...], f.many(f.reference)]


class PurgePromise(NamedTuple):
    """Reply: OK, [purge floor of each partition]"""

    tag: f.Tag
    partitions: f.Partitions
    ballot: f.Ballot


class Purge(NamedTuple):
    """Reply: OK; `floors`: [partition, floor]"""

    tag: f.Tag
    floors: Annotated[tuple[tuple[int, bytes], ...], f.many(f.row(f.partition, f.ballot))]


class Floors(NamedTuple):
    """Reply: OK, [[promised ballot, purge floor] of each partition]"""

    tag: f.Tag
    partitions: f.Partitions


# --- usage


class Usage(NamedTuple):
    """Reply: OK, [[size, count] of each label], [[bytes, objects] reserved for each account], whether the replier may
    lack rows, [member that lacks some]; each partition is counted by its first owner that is neither in `silent` nor in
    `behind`, or else by the first that is not in `silent`; with `tight` the replier first gives up reservations that no
    request uses"""

    tag: f.Tag
    labels: Annotated[tuple[bytes, ...], f.many(f.label)]
    accounts: Annotated[tuple[bytes, ...], f.many(f.label)]
    silent: Annotated[tuple[str, ...], f.many(f.member_id)]
    behind: Annotated[tuple[str, ...], f.many(f.member_id)]
    tight: f.Flag


# --- what peers report about themselves


class Info(NamedTuple):
    """Reply: OK, a map about the peer; with `about`: OK, the map of that member, its id. 0.17.0 ignores `about`"""

    tag: f.Tag
    about: Annotated[str, f.text] = ""


class Keys(NamedTuple):
    """Reply: OK, the fields of `peer.clusterkey.rotation.Report`. The replier reads its key files first."""

    tag: f.Tag


class Clock(NamedTuple):
    """Reply: OK, the replier's own clock, the time that it trusts | None, is its clock set back?, [Misdated];
    `starting`: the sender has heard no clock yet, or its own has jumped"""

    tag: f.Tag
    starting: f.Flag


class Workers(NamedTuple):
    """Reply: OK, [a map about a worker]"""

    tag: f.Tag
    verb: Annotated[str, f.text]
    workers: Annotated[tuple[str, ...], f.many(f.text)]
    value: Annotated[float, f.number]


class Log(NamedTuple):
    """Reply: OK, [entry of the journal]: the newest ones after the entry (`boot`, `number`)"""

    tag: f.Tag
    boot: f.Count
    number: f.Count
    limit: f.Count


class History(NamedTuple):
    """Reply: OK, [sample of the last hour]; `after`: only those later than this one"""

    tag: f.Tag
    after: f.Count


class Metrics(NamedTuple):
    """Reply: OK, [family of metrics]; only between the peers of one machine"""

    tag: f.Tag


class BackupPull(NamedTuple):
    """Reply: OK, [ballot and row key of each entry] | None if the journal does not reach back so far, the journal's id,
    the `number` to go on with, the journal's end; `complete_us`: the sender's claim about the backup with this `scope`"""

    tag: f.Tag
    journal: f.Count
    number: f.Count
    scope: Annotated[str, f.text]
    complete_us: f.Count


class BackupSync(NamedTuple):
    """Reply: OK, [an outcome for each of `tickets`]; `orders`: [ticket, area, key, by folder, lane, [damaged file],
    [[row key, ballot]]], see `peer.backup.worker`"""

    tag: f.Tag
    name: Annotated[str, f.text]
    setting: f.Value
    session: f.Count
    bytes_per_s: f.Count
    after_us: f.Count
    orders: Annotated[
        tuple[tuple[int, str, bytes, bool, int, tuple[str, ...], tuple[tuple[bytes, bytes], ...]], ...],
        f.many(
            f.row(
                f.count, f.text, f.value, f.flag, f.count, f.many(f.text), f.many(f.row(f.row_key, f.ballot))
            )
        ),
    ]
    tickets: Annotated[tuple[int, ...], f.many(f.count)]


class BackupWake(NamedTuple):
    """Reply: OK; the replier reads the rows of backups if they have `changed`, or if it knows of none"""

    tag: f.Tag
    changed: f.Flag
    claim: f.Flag
    """Whether leaders shall write a claim to their targets."""


class BackupSet(NamedTuple):
    """Reply: OK, HTTP status, code and message of a refusal, or 0, "", ""; `wish`: the body of the request, as msgpack"""

    tag: f.Tag
    name: Annotated[str, f.text]
    wish: f.Value


RECORDS: Mapping[int, type[Message]] = {
    PREPARE: Prepare, ACCEPT: Accept, READ: Read, BALLOT: Ballot, SCAN: Scan, SEEK: Seek,
    EPOCH_PREPARE: EpochPrepare, EPOCH_ACCEPT: EpochAccept, EPOCH_RELEASE: EpochRelease, EPOCH_DECIDED: EpochDecided,
    EPOCH_GET: EpochGet, JOIN: Join, MERGED: Merged, BOOTS: Boots, ADD_REF: AddRef, STORE_CHUNK: StoreChunk,
    ADD_REFS: AddRefs, INFO: Info, WORKERS: Workers, LOG: Log, HOLDS: Holds, COPY_DIGESTS: CopyDigests,
    COPY_LEAVES: CopyLeaves, COPY_LIST: CopyList, COPY_FETCH: CopyFetch, HINTS: Hints, HINTED: Hinted,
    HINT_KEEP: HintKeep, REPAIR: Repair, PURGE_PROMISE: PurgePromise, PURGE: Purge, FLOORS: Floors,
    NAMED: Named, ATTEMPTS: Attempts, DROP: Drop, REFERENCES: References, HELD: Held, USAGE: Usage, HISTORY: History,
    METRICS: Metrics, CLOCK: Clock, AUDIT: Audit, KEYS: Keys,
    BACKUP_PULL: BackupPull, BACKUP_SYNC: BackupSync, BACKUP_WAKE: BackupWake, BACKUP_SET: BackupSet,
    FOUNDING: Founding, ADD_FRAGMENT_REFS: AddFragmentRefs, LOCATE: Locate, CODED: Coded,
}  # fmt: skip
"""Operation -> the type of its record."""

GROW = {
    EPOCH_RELEASE, EPOCH_DECIDED, EPOCH_GET, MERGED, INFO, HOLDS, COPY_FETCH, HINT_KEEP, PURGE, FLOORS, NAMED, ATTEMPTS,
    DROP, REFERENCES, HELD, USAGE, HISTORY, FOUNDING, METRICS, LOCATE, CODED, CLOCK, AUDIT, KEYS,
    BACKUP_PULL, BACKUP_SYNC, BACKUP_WAKE,
}  # fmt: skip
"""Operations to which a later version may add fields: unknown ones at the end are ignored. Other operations are refused
if they have unknown fields."""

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


def own(message: tuple[Any, ...]) -> Message:
    """Make the record of an array that this peer sends to itself. Most such arrays are not checked (`Decoder.own`)."""
    return DECODERS[message[0]].own(message)


def unknown(message: Sequence[Any]) -> ProtocolError:
    """The error for an array that does not begin with a known operation."""
    if not message or type(message[0]) is not int:
        return ProtocolError("a message is an array that begins with an operation")
    return ProtocolError(f"operation {message[0]} is not implemented by this version", code="NotImplemented")
