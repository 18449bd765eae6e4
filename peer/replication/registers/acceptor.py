"""One owner of registers: it promises, accepts and answers reads (CASPaxos acceptor).

A message is handled in one turn of the event loop, and the store commits writes in the order in which they were queued.
So what an owner checks in the turn that queues a write still holds when the write commits.

ACC-1  An owner accepts a ballot only if it has promised no higher one. The accepted ballot of a row never falls.
ACC-2  Answers reveal durable state only: a message about a row whose commit is pending waits for that commit.
ACC-3  Promises survive restarts and evictions, through the durable bound H (BOUND-1 to BOUND-4 in promises.py).
ACC-4  An owner whose row fails its checksum abstains from prepares and reads of that row, until an accept replaces it.
    It also abstains if inline bytes are requested and fail theirs.
ACC-5  If an accept fails or is refused for lack of room, on the disk or in the queue of writes, the promise moves above
    its ballot. So this owner never takes it later, even if the network repeats it. The refusal says whether that
    promise survives a restart, which is so if H covers the ballot.
ACC-6  While too many writes are queued, an owner promises nothing new, so that the queue shrinks. It still takes
    accepts while it can, because their ballots were promised before. With a read-only disk it promises nothing either,
    as it could not store an accept.
"""

import contextlib
import logging
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from atoll.errors import AtollError, Corrupt, Full, ProtocolError
from peer.replication import messages
from peer.replication.ballot import NONE, after
from peer.replication.env import Reply, RowStore, Write
from peer.replication.keys import GATE, OBJECT, partition_in
from peer.replication.messages import ACK, BUSY, IS_FULL, OK, READ_ONLY, Ack, BallotOk, Conflict, NoRoom
from peer.replication.registers.floors import Floors
from peer.replication.registers.index import Index
from peer.replication.registers.promises import Entry, Promises
from peer.replication.registers.shard_gates import ShardGates, is_gate
from peer.replication.registers.sums import UNKNOWN, Sums, Weigh, Weight
from peer.replication.value import (
    REMOVING,
    Accepted,
    decode_row,
    decode_side,
    encode_row,
    encode_side,
    is_tombstone,
    payload_of,
)

log = logging.getLogger(__name__)

SIDE_READ_TRIES = 8  # attempts to read a row and its inline bytes as of one commit
DAMAGED = b"damaged"
"""Used as the ballot of a row that cannot be read. It equals no real ballot, so the row does not look absent."""
MAX_BAD_ROWS = 10_000
FULL_FOR_S = 2.0
"""How long an owner reports a full disk after a commit that did not fit, in seconds. It is long enough that a client's
next attempt is answered with "full", and short enough that freed space is soon used."""


def needs_room(key: bytes, payload: bytes | None) -> bool:
    """Whether a nearly full disk refuses this value. Tombstones, gates, bucket records and removal marks are needed to
    free space, so they may use the reserve of the ballast file."""
    return key[0] >= OBJECT and payload is not None and not payload.startswith(REMOVING)


class Stored(NamedTuple):
    """A value whose commit has ended, perhaps with an error."""

    key: bytes
    value: bytes
    replaced: bytes | None
    """The previous value; None if there was none, or if it had inline bytes and so named no chunks."""
    copied: bool
    """Whether it came from another owner, because this one had missed the accept."""


@dataclass(slots=True)
class _Pending:
    """A row whose commit is queued: its new state, and the ballot and weight that are committed now (`base`, `weight`).
    `waiting` are the messages to handle after the commit."""

    ballot: bytes
    accepted: Accepted
    base: bytes | None
    weight: Weight | None
    waiting: list[Callable[[], None]]


class Acceptor:
    """The registers that this peer owns.

    Each handler takes a message and calls `reply` exactly once, unless it raises.
    """

    def __init__(self, rows: RowStore, now: Callable[[], float], may_lack: Callable[[bytes], bool]) -> None:
        self._rows = rows
        self._now = now
        self._full_until_s = 0.0
        self.promises = Promises(rows)
        self.gates = ShardGates(rows, self._pending_value, may_lack)
        self.floors = Floors(rows)
        self.index = Index(rows)
        self._purging: set[bytes] = set()  # tombstones whose removal is queued
        self._pending: dict[bytes, _Pending] = {}
        self.on_commit: list[Callable[[bytes, bytes | None, bytes], None]] = []
        """Called after each commit of an accept with the row's key, its old ballot (None: no row) and the new one."""
        self.on_row: list[Callable[[bytes, bytes], None]] = []
        """Called with the key and the new ballot after the commit and before the accept is answered."""
        self.watchers: list[Callable[[Stored], None]] = []
        """Workers that note what has changed, so that they need not search for it. They must not read rows."""
        self.on_damage: list[Callable[[bytes], None]] = []
        """Called when a damaged row is about to be replaced."""
        self.sums: Sums | None = None
        """The usage totals of the rows; None until `weigh` is called."""
        last = rows.last("side")
        self._next_side = (last or 0) + 1
        self.tombstones: Counter[int] = Counter()
        """An estimate, by partition, of the tombstones stored since the start and not purged. It is too high where
        values have replaced tombstones. Garbage collection uses it to decide where to look."""
        self.damaged = 0
        self.bad: dict[bytes, None] = {}
        """The keys of rows known to be damaged, until a commit replaces them; at most MAX_BAD_ROWS."""

    def weigh(self, weigh: Weigh) -> Sums:
        """Start to keep the usage sums of the rows (`registers.sums`), and return them."""
        self.sums = Sums(weigh, self._weights)
        return self.sums

    @property
    def idle(self) -> bool:
        """Whether no accept is waiting for its commit."""
        return not self._pending

    def prepare(self, message: messages.Prepare, reply: Reply[messages.PrepareOk]) -> None:
        """Promise the ballot, and answer with the accepted state, whether the disk is full, and the purge floor.

        Answers CONFLICT if a ballot as high was accepted or counts as promised, and ABSTAIN for a damaged row. The gate may
        refuse. BUSY, READ_ONLY or IS_FULL mean that the disk prevents a promise.
        """
        key, ballot = message.key, message.ballot
        refusal = self.gates.refusal(key, message.gate)
        if refusal is not None:
            return reply(refusal)
        if key in self._pending:  # answers reveal only durable state (ACC-2)
            return self._after_commit(key, lambda: self.prepare(message, reply))
        if self._rows.read_only or self._rows.congested:  # no accept could be stored soon (ACC-6)
            return reply(NoRoom(READ_ONLY if self._rows.read_only else BUSY))

        def resume(error: AtollError | None) -> None:
            """Called when the commit of the bound H has ended."""
            reply(NoRoom(messages.status_of(error))) if error is not None else self.prepare(message, reply)

        if not self.promises.may_promise(ballot, resume):
            return None
        try:
            accepted, side = self._accepted(key, message.want_side)
        except Corrupt as error:
            return self._abstain(key, error, reply)
        entry = self.promises.get(key)
        floor = self.promises.floor if entry is None else entry.promised
        promised = max(floor, accepted.ballot, self.floors.promised(key))
        if ballot <= promised:
            return reply(Conflict(promised))
        if entry is not None:
            entry.promised = ballot
        else:
            weight = self._weight(key, accepted)
            current = NONE if key in self._purging else accepted.ballot  # the entry outlives the tombstone
            self.promises.remember(key, Entry(ballot, current, accepted.side_id, weight))
        full = self._now() < self._full_until_s or not self._rows.roomy
        reply(messages.PrepareOk(accepted.ballot, accepted.value, side, full, self.floors.floor(key)))

    def accept(self, message: messages.Accept, reply: Reply[Ack]) -> None:
        """Store (ballot, value) durably and answer OK, or CONFLICT with the higher ballot.

        A repeat of a stored accept gets OK, unless a higher ballot was promised since. The gate may refuse. A refusal for
        lack of room is final for this ballot (ACC-5). Raises ProtocolError if the value for a gate is malformed.
        """
        key, ballot, value = message.key, message.ballot, message.value
        if key[0] == GATE and not is_gate(value):
            raise ProtocolError("ACCEPT: expected the state of a gate in the field 'value'")
        refusal = self.gates.refusal(key, message.gate)
        if refusal is not None:
            return reply(refusal)
        entry = self._entry(key)
        if ballot == entry.ballot and ballot == entry.promised:
            if key in self._pending:
                return self._after_commit(key, lambda: self.accept(message, reply))
            return reply(ACK)
        purge_promise = self.floors.promised(key)
        if ballot < entry.promised or ballot <= entry.ballot or ballot <= purge_promise:
            return reply(Conflict(max(entry.promised, entry.ballot, purge_promise)))
        status = self._room_status(key, value)
        if status != OK:
            self._undo(key, ballot)
            return reply(NoRoom(status, self.promises.covers(ballot)))
        return self._store(key, entry, Accepted(ballot, value, 0), message.side, reply)

    def merge(
        self, key: bytes, ballot: bytes, value: bytes, side: bytes | None, reply: Reply[Ack], void: bool = False
    ) -> None:  # fmt: skip
        """Store what another owner has accepted, as if its accept had arrived here late.

        Answers OK once it is durable; IS_FULL, READ_ONLY or BUSY if it cannot be stored. Answers CONFLICT if a higher
        ballot was promised, one as high was accepted, or the key was deleted and purged (FLOOR-3). Gates are not
        checked: they restrict new accepts, not copies. With `void` a copy below the promise is stored as well, because
        no coordinator can use that promise any more (OVERRIDE-3). The promise stays in force.
        """
        entry = self._entry(key)
        promised = entry.promised
        if (ballot < promised and not void) or ballot <= entry.ballot:
            return reply(Conflict(max(promised, entry.ballot)))
        if entry.ballot == NONE and ballot <= self.floors.floor(key):  # deleted and purged (FLOOR-3)
            return reply(Conflict(self.floors.floor(key)))
        status = self._room_status(key, value)
        if status != OK:
            return reply(NoRoom(status, False))
        self._store(key, entry, Accepted(ballot, value, 0), side, reply, copied=True)
        entry.promised = max(promised, ballot)
        return None

    def purge(
        self, partition: int, floor: bytes, tombstones: Sequence[tuple[bytes, bytes]],
        done: Callable[[AtollError | None], None],
    ) -> int:  # fmt: skip
        """Raise the partition's floor to at least `floor` and remove these tombstones (key, ballot), in one commit.

        Tombstones that were replaced meanwhile stay. Returns how many are being removed. `done` is called when that is
        durable, or with an error; the floor applies in memory even then.
        """
        keys = [key for key, ballot in tombstones if self.may_purge(key, ballot)]
        for key in keys:
            entry = self.promises.get(key)
            if entry is not None:
                entry.ballot, entry.side_id = NONE, 0
        self._purging.update(keys)
        self.tombstones[partition] -= min(len(keys), self.tombstones[partition])

        def committed(error: AtollError | None) -> None:
            """After an error the tombstones remain on disk, so their entries in memory are wrong and must go."""
            self._purging.difference_update(keys)
            for key in keys if error is not None else ():
                entry = self.promises.get(key)
                if entry is not None:
                    self.promises.forget(key, entry.promised)
            done(error)

        writes = [self.floors.raise_floor(partition, floor)]
        for key in keys:
            writes += ("rows", key, None), *self.index.writes(key)
        self._rows.commit(writes, committed)
        return len(keys)

    @property
    def at_rest(self) -> bool:
        """Whether no accept or purge is waiting for its commit."""
        return not (self._pending or self._purging)

    def may_purge(self, key: bytes, ballot: bytes) -> bool:
        """Whether the tombstone with this ballot is there, and not being replaced or removed."""
        return key not in self._pending and self.ballot_of(key) == ballot

    def _room_status(self, key: bytes, value: bytes) -> int:
        if self._rows.saturated:
            return BUSY
        if self._rows.roomy or not needs_room(key, payload_of(value)):
            return OK
        return IS_FULL

    def learn(self, key: bytes, ballot: bytes, value: bytes, side: bytes | None, reply: Reply[Ack]) -> None:
        """Store a value that is known to be chosen. Answers OK once it is durable, or CONFLICT if this owner has
        accepted a ballot as high. IS_FULL, READ_ONLY or BUSY if it cannot be stored.

        Promises are not checked. They exist so that a later prepare sees what was chosen, and a coordinator that
        prepared a higher ballot has already seen this value at another owner. The promise stays in force. The purge
        floor (FLOOR-3) is not checked either.
        """
        entry = self._entry(key)
        if ballot <= entry.ballot:
            return reply(Conflict(entry.ballot))
        status = self._room_status(key, value)
        if status != OK:
            return reply(NoRoom(status, False))
        return self._store(key, entry, Accepted(ballot, value, 0), side, reply, copied=True)

    def discard(self, keys: Sequence[bytes], done: Callable[[AtollError | None], None]) -> None:
        """Delete rows with their inline bytes and promises; the inline bytes of a damaged row stay. Only for partitions
        for which this peer does not answer (MSG-3). `done` is called when that is durable, or with an error."""
        writes: list[Write] = []
        for key in keys:
            assert key not in self._pending, "a row of a partition that is not owned is being written"
            self.promises.drop(key)
            self.bad.pop(key, None)
            self.gates.forget(key)
            row = self._rows.get("rows", key)
            with contextlib.suppress(Corrupt):
                side_id = decode_row(key, row).side_id
                if side_id:
                    writes.append(("side", side_id, None))
            writes += ("rows", key, None), *self.index.writes(key)

        def discarded(error: AtollError | None) -> None:
            self.index.drop_answers()  # the peer may have become an owner again meanwhile
            if self.sums is not None:
                for partition in {partition_in(key) for key in keys}:
                    self.sums.drop(partition)
            done(error)

        self._rows.commit(writes, discarded)

    def _store(
        self,
        key: bytes,
        entry: Entry,
        new: Accepted,
        side: bytes | None,
        reply: Reply[Ack],
        copied: bool = False,
    ) -> None:
        """Queue the commit of an accept that passed all checks, and `reply` when it has ended. `entry` and the gate cache
        change at once. The old inline bytes are deleted."""
        ballot, value = new.ballot, new.value
        stored = Stored(key, value, self._replaced(key, entry), copied)
        if is_tombstone(value):
            self.tombstones[partition_in(key)] += 1
        side_id = 0
        writes: list[Write] = []
        if side is not None:
            side_id = self._next_side
            self._next_side += 1
            writes.append(("side", side_id, encode_side(key, side)))
        if entry.side_id:
            writes.append(("side", entry.side_id, None))
        writes += (
            ("rows", key, encode_row(key, ballot, side_id, value)),
            *self.index.writes(key, ballot, value),
        )
        old = entry.ballot if entry.ballot != NONE else None
        earlier = self._pending.get(key)
        if earlier is not None:
            base, old_weight, waiting = earlier.base, earlier.weight, earlier.waiting
        else:
            base, old_weight, waiting = old, self._weight_before(key, entry), []
        weight = self._weight(key, new)
        entry.ballot = ballot
        entry.promised = max(entry.promised, ballot)
        entry.side_id = side_id
        entry.weight = weight
        self.promises.remember(key, entry)
        self._pending[key] = _Pending(ballot, Accepted(ballot, value, side_id), base, old_weight, waiting)
        if key[0] == GATE:
            self.gates.queued(key, value)
        bound = self.promises.cover(ballot)
        if bound is not None:
            writes.append(bound)

        def committed(error: AtollError | None) -> None:
            for watcher in self.watchers:
                watcher(stored)
            self._committed(key, old, ballot, weight, bound, error, reply)

        self._rows.commit(writes, committed)

    def _replaced(self, key: bytes, entry: Entry) -> bytes | None:
        """The value for `Stored.replaced`. An unreadable row gives None; the other owners still know the value."""
        if entry.ballot != NONE and not entry.side_id:
            with contextlib.suppress(Corrupt):
                return self._pending_value(key) or decode_row(key, self._rows.get("rows", key)).value
        return None

    def read(self, message: messages.Read, reply: Reply[messages.ReadOk]) -> None:
        """Answer with the accepted state, after any pending commit of the row (ACC-2). The gate may refuse, and a damaged
        row gives ABSTAIN."""
        key = message.key
        refusal = self.gates.refusal(key, message.gate)
        if refusal is not None:
            return reply(refusal)
        if key in self._pending:
            return self._after_commit(key, lambda: self.read(message, reply))
        try:
            accepted, side = self._accepted(key, message.want_side)
        except Corrupt as error:
            return self._abstain(key, error, reply)
        entry = self.promises.get(key)
        replaced = entry.replaced if entry is not None and entry.replaced else None
        reply(messages.ReadOk(accepted.ballot, accepted.value, side, replaced))

    def ballot(self, message: messages.Ballot, reply: Reply[BallotOk]) -> None:
        """Like `read`, but answer with the ballot alone. If that is in memory, the row is not checked for damage."""
        key = message.key
        refusal = self.gates.refusal(key, message.gate)
        if refusal is not None:
            return reply(refusal)
        if key in self._pending:
            return self._after_commit(key, lambda: self.ballot(message, reply))
        entry = self.promises.get(key)
        if entry is not None:
            return reply(BallotOk(entry.ballot))
        try:
            accepted, _ = self._accepted(key, False)
        except Corrupt as error:
            return self._abstain(key, error, reply)
        reply(BallotOk(accepted.ballot))

    def has_prepared(self, key: bytes, ballot: bytes) -> bool:
        """Whether this ballot is the row's newest promise."""
        entry = self.promises.get(key)
        return entry is not None and entry.promised == ballot

    def touch(self, key: bytes, side: bool = True) -> None:
        """Prefetch the pages that a message about this row needs. It may run in a thread, so it changes nothing (COLD-2)."""
        self.gates.touch((key,))
        with contextlib.suppress(Corrupt):
            side_id = decode_row(key, self._rows.get("rows", key)).side_id
            if side and side_id:
                self._rows.get("side", side_id)

    def _accepted(self, key: bytes, want_side: bool) -> tuple[Accepted, bytes | None]:
        """The durable accepted state, with its inline bytes if wanted. They are read separately: if a commit replaces
        them in between, both are read again. Raises Corrupt."""
        for _ in range(SIDE_READ_TRIES):
            accepted = decode_row(key, self._rows.get("rows", key))
            if not want_side or not accepted.side_id:
                return accepted, None
            side = self._rows.get("side", accepted.side_id)
            if side is not None:
                return accepted, decode_side(key, side)
        raise Corrupt(f"the inline value of the metadata row {key.hex()} is missing")

    def _entry(self, key: bytes) -> Entry:
        """The register's entry, loaded if necessary. A damaged row counts as never accepted, and is not cached."""
        entry = self.promises.get(key)
        if entry is None:
            pending = self._pending.get(key)  # its entry may have been evicted
            try:
                row = None if key in self._purging else self._rows.get("rows", key)
                accepted = pending.accepted if pending else decode_row(key, row)
            except Corrupt:  # the accept was prepared without this owner, and replaces the row (ACC-4)
                self.damaged += 1
                for listener in self.on_damage:
                    listener(key)
                if self.sums is not None:
                    self.sums.drop(partition_in(key))
                return Entry(self.promises.floor, NONE, 0, None)
            weight = self._weight(key, accepted)
            entry = Entry(
                max(self.promises.floor, accepted.ballot), accepted.ballot, accepted.side_id, weight
            )
            self.promises.remember(key, entry)
        return entry

    def _committed(
        self, key: bytes, old: bytes | None, ballot: bytes, weight: Weight | None, bound: Write | None,
        error: AtollError | None, reply: Reply[Ack],
    ) -> None:  # fmt: skip
        """Finish an accept after its commit: update the state in memory, answer, and handle the messages that waited.
        `old` is the replaced ballot (None: no row), and `bound` the write from `Promises.cover`."""
        if bound is not None:
            self.promises.settled(bound, error)
        pending = self._pending.get(key)
        waiting: list[Callable[[], None]] = []
        if self.sums is not None:
            before = UNKNOWN if pending is None else pending.weight
            if error is None or before is UNKNOWN:  # a scan that met the pending row has not counted it
                self.sums.fold(key, before, weight)
        if pending is not None and pending.ballot == ballot:
            del self._pending[key]
            waiting = pending.waiting
        elif pending is not None and error is None:
            pending.base, pending.weight = ballot, weight
        if error is not None:
            if isinstance(error, Full):
                self._full_until_s = self._now() + FULL_FOR_S
            self._undo(key, ballot)
            reply(NoRoom(messages.status_of(error), self.promises.covers(ballot)))
        else:
            self.bad.pop(key, None)
            if (entry := self.promises.get(key)) is not None:
                entry.replaced = old
            for on_commit in self.on_commit:
                on_commit(key, old, ballot)
            for on_row in self.on_row:
                on_row(key, ballot)
            reply(ACK)
        for resume in waiting:
            resume()

    def _undo(self, key: bytes, ballot: bytes) -> None:
        """Roll the entry back after an accept that was not stored, and promise above its ballot, so that a duplicate of
        the message is refused, too (ACC-5)."""
        entry = self.promises.get(key)
        promised = max(entry.promised if entry else self.promises.floor, after(ballot))
        if entry is not None and entry.ballot != ballot:
            entry.promised = promised
        else:
            pending = self._pending.get(key)  # a later accept, whose entry was evicted
            try:
                accepted = pending.accepted if pending else decode_row(key, self._rows.get("rows", key))
                self.promises.remember(key, Entry(promised, accepted.ballot, accepted.side_id))
            except Corrupt:  # with an entry, BALLOT would be answered in spite of the damage (ACC-4)
                self.promises.forget(key, promised)
        if key[0] == GATE:
            self.gates.forget(key)

    # --- weights

    def _weight(self, key: bytes, accepted: Accepted) -> Weight | None:
        return UNKNOWN if self.sums is None else self.sums.weigh(key, accepted.value)

    def _weight_before(self, key: bytes, entry: Entry) -> Weight | None:
        if entry.weight is not UNKNOWN or self.sums is None:
            return entry.weight
        return None if entry.ballot == NONE else self._row_weight(key, self._rows.get("rows", key))

    def _row_weight(self, key: bytes, row: bytes | None) -> Weight | None:
        try:
            return self._weight(key, decode_row(key, row))
        except Corrupt:
            return UNKNOWN

    def _weights(self, start: bytes, end: bytes, limit: int) -> list[tuple[bytes, Weight | None]]:
        """(key, weight) of at most `limit` rows, without the effect of queued commits. An unknown weight becomes None."""
        weights: list[tuple[bytes, Weight | None]] = []
        for key, row in self._rows.scan("rows", start, end, limit):
            pending, entry = self._pending.get(key), self.promises.get(key)
            if pending is not None:
                weight = pending.weight
            elif entry is not None and entry.weight is not UNKNOWN:
                weight = entry.weight
            else:
                weight = self._row_weight(key, row)
            weights.append((key, None if weight is UNKNOWN else weight))
        return weights

    def _pending_value(self, key: bytes) -> bytes | None:
        pending = self._pending.get(key)
        return None if pending is None else pending.accepted.value

    def stored(self, key: bytes) -> tuple[Accepted, bytes | None]:
        """The committed state and its inline bytes, if any; NOTHING if there is no row. Raises Corrupt."""
        return self._accepted(key, True)

    def promised(self, key: bytes) -> bytes:
        """The highest ballot that this peer may have promised for a row, not counting `Floors.promised`."""
        entry = self.promises.get(key)
        return entry.promised if entry is not None else max(self.promises.floor, self.ballot_of(key))

    def ballot_of(self, key: bytes) -> bytes:
        """The accepted ballot, queued commits included; NONE for a row that is absent or damaged. If the ballot is in
        memory, the row is not checked for damage."""
        entry = self.promises.get(key)
        if entry is not None:
            return entry.ballot
        pending = self._pending.get(key)
        if pending is not None:
            return pending.ballot
        if key in self._purging:
            return NONE
        try:
            return decode_row(key, self._rows.get("rows", key)).ballot
        except Corrupt:
            return NONE

    def has_vanished(self, key: bytes) -> bool:
        """Whether the disk has lost a row whose ballot is still in memory."""
        entry = self.promises.get(key)
        is_committed = entry is not None and entry.ballot != NONE and key not in self._pending
        return is_committed and self._rows.get("rows", key) is None

    def committed_ballot(self, key: bytes, row: bytes) -> bytes | None:
        """The committed accepted ballot of a stored row, without queued commits. This is what `on_commit` last
        reported. None if there was no row before a queued commit, DAMAGED if the row fails its checksum."""
        pending = self._pending.get(key)
        if pending is not None:
            return pending.base
        try:
            return decode_row(key, row).ballot
        except Corrupt:
            return DAMAGED

    def waits_for(self, key: bytes, resume: Callable[[], None]) -> bool:
        """Whether a commit of the row is pending. If so, `resume` is called when it has ended."""
        if key not in self._pending:
            return False
        self._after_commit(key, resume)
        return True

    def _after_commit(self, key: bytes, resume: Callable[[], None]) -> None:
        self._pending[key].waiting.append(resume)

    def found_bad(self, key: bytes) -> None:
        """Record that a row or its inline bytes fail their checksum. `healing.scrub` repairs the row."""
        if key not in self.bad and len(self.bad) < MAX_BAD_ROWS:
            self.bad[key] = None
            log.warning(
                "row %s is damaged on this disk; it will be repaired from the other owners", key.hex()
            )

    def _abstain(self, key: bytes, error: Corrupt, reply: Reply[messages.Refusal]) -> None:
        self.damaged += 1
        self.found_bad(key)
        reply(messages.Abstain(str(error)))
