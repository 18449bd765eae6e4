"""The versions of one key. The head holds the current version, and each other version has a row of history.

No transaction covers two registers, so the order of changes keeps the versions intact. An operation takes effect at one of
these changes, its **moment**. All that the moment needs is durable before it. Any peer that finds later changes undone can
make them.

VERSION-1  A version is identified by its **place**, a ballot that its coordinator issued. The place is above the ballot of
    the value that the version replaces in the head, even of a tombstone, and above the purge floor. So places have the
    order in which versions became current, whatever clocks say (`commit`).
VERSION-2  A version leaves the head only when history holds the same bytes. Only a null version that is replaced by another
    null version is dropped.
VERSION-3  A version is copied into history only after it was chosen in the head.
VERSION-4  A row of history is changed only after a reading of the head, under a ballot above that of the reading, and only
    while the row's value is older than the reading. Otherwise the head is read again, above the row's ballot.
VERSION-5  The removal of the current version is first written into the head, which then is **unsettled**. A peer that finds
    an unsettled head finishes the removal before anything else: it removes the version's row, and makes the newest other
    version current.
VERSION-6  A row is accepted again, above the unsettled head, before it becomes current. So a peer that removes the row
    at the same time either was first, or finds the row too young and reads the head again.
VERSION-7  A peer replaces an unsettled head only if the head still has the token that the peer read.
VERSION-8  Reads, listings and garbage collection ask the head first, then history.
VERSION-9  Full disks cannot settle a head. A row may then be removed if it is older than the head's token, because it has
    not been accepted again for that head (VERSION-6). For a younger row the head first gets a new token (VERSION-7).

A **null version** has no id. It lies in the head, or in a row that all null versions of the key share. That row does
not count while the head is a null version.

A restore from a backup adds versions at old places, by the rules of `peer.objects.versions.from_backup`.

`tools/lab/sim/versions/model.py` is a model of these rules. If one of them is left out, the simulator finds a schedule that
loses a version or brings back a removed one.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol

from peer.errors import AtollError, Conflict, Denied, Full, Unavailable
from peer.objects.conditions import Conditions
from peer.objects.heads import (
    INLINE,
    KEPT,
    NEVER,
    NULL,
    Bucket,
    Head,
    Unsettled,
    decode_head,
    place_in,
)
from peer.objects.layout import named_in
from peer.objects.versions.locks import Lock
from peer.replication.ballot import NONE
from peer.replication.keys import Space, escaped, prefix_end
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.replica import Replica

TRIES = 16
"""How often an operation begins again because other requests change the key."""
NULL_COLUMN = bytes(20)
"""The column of the row that null versions share. It sorts before all others."""
_ALL_ONES = (1 << 160) - 1


class GarbageCan(Protocol):
    """Receives the names of chunks that may be garbage (`replication.garbage`)."""

    def replaced(self, attempt: bytes, names: bytes, kind: int) -> None:
        """Report that the head, part or bucket's key of this attempt was certainly replaced. `names`: the concatenated
        names of its chunks. `kind`: the head's kind if these are manifests, otherwise 0."""

    def failed(self, attempt: bytes, back: bytes, names: bytes, kind: int) -> None:
        """Report that a put stored these chunks, or manifests with the chunks that they list, and that perhaps no head names
        them."""


class Version(NamedTuple):
    """A version that exists, with its inline bytes if they were read."""

    head: Head
    side: bytes | None


@dataclass(frozen=True, slots=True)
class Row:
    """Identifies a row of history: that of a version id, or the one that null versions share."""

    column: bytes

    @staticmethod
    def of(head: Head) -> Row:
        """Return the row of history to which this version belongs, whether or not it is stored there."""
        return Row(column_of(head.place, head.is_null))

    def holds(self, head: Head) -> bool:
        """Whether this version belongs into this row."""
        return self.column == column_of(head.place, head.is_null)


Say = Assign | str | bytes
"""The verdict of a judge on a row of history: what to write, or one of the words below, or the ballot above which the head
must be read again."""
STANDS, CURRENT, OTHER = "stands", "current", "other"


class History:
    """The versions of one key, for one request. `known`: the bucket as the coordinator knows it. Its methods raise as
    `Registers.change`: GateRefused if `known` is outdated, and Unavailable also if other requests keep changing the
    versions. With `want_side`, a version comes with its inline bytes."""

    def __init__(
        self, replica: Replica, known: Bucket, key: bytes, garbage: GarbageCan | None = None
    ) -> None:
        """`garbage` is told of the chunks of removed and replaced versions; with None they are not reported."""
        self._registers = replica.registers
        self._replica = replica
        self._garbage = garbage
        self._known = known
        self._key = key
        self._power = replica.epoch.partition_power
        self.row = known.objects(self._power).row_key(key)
        """The row key of the head."""
        self.head_ballot = NONE
        """The ballot of the head when `current` last read it."""

    @property
    def _space(self) -> Space:
        """The key space of the bucket's history."""
        return self._known.history(self._power)

    # --- reading

    async def current(self, *, want_side: bool = False) -> Version | None:
        """Return the version in the head, which may be a delete marker; None if the head is empty. The head is also
        empty once a delete marker was moved into history.

        An interrupted removal is finished first. If the disks are too full for that, return the version that the
        removal will make current."""
        for _ in range(TRIES):
            read = await self._registers.read(self.row, gate=self._known.generation, want_side=want_side)
            head, self.head_ballot = decoded(read), read.ballot
            if not isinstance(head, Unsettled):
                return None if head is None else Version(head, read.side)
            try:
                await self.settle()
            except Full:
                found, stands = await self._would_be_current(head)
                if stands:
                    return found
        raise contended()

    async def find(self, version: str, *, want_side: bool = False) -> Version | None:
        """Return the version with this id, or the null version for NULL; it may be a delete marker. Return None if
        there is none, or if the id is malformed."""
        row = row_named(version)
        if row is None:
            return None
        for _ in range(TRIES):
            current = await self.current(want_side=want_side)
            if current is not None and row.holds(current.head):
                return current
            since = self.head_ballot
            old = await self._registers.read(
                self.row_of(row), gate=self._known.generation, want_side=want_side
            )
            if old.payload is not None:
                return Version(Head.decode(old.payload), old.side)
            if version != NULL:
                return None
            await self.current()
            if self.head_ballot == since:
                return None
            # Meanwhile a null version may have come into the head, and the older one in history may have been tidied away.
        raise contended()

    async def newest(self) -> Head | None:
        """Return the newest version in history, which may be a delete marker or a copy of the current version; None if
        history is empty."""
        prefix = escaped(self._key)
        shard = self._space.shard_of(self._key)
        start: bytes | None = prefix
        found: list[Head] = []  # the null version, and the newest other one
        while start is not None and len(found) < 2:
            page = await self._replica.scans.page(
                self._space, start, prefix_end(prefix), 2, self._known.generation, shard=shard
            )
            found += [Head.decode(payload) for _, payload in page.entries]
            start = None if page.bound is None else page.bound + b"\0"  # perhaps only tombstones
        return max(found, key=lambda head: head.place, default=None)

    async def recent(self, limit: int) -> list[Head]:
        """The versions in the first `limit` rows of history: the null version, then the others from the newest on."""
        prefix, shard = escaped(self._key), self._space.shard_of(self._key)
        page = await self._replica.scans.page(
            self._space, prefix, prefix_end(prefix), limit, self._known.generation, shard=shard
        )
        return [Head.decode(payload) for _, payload in page.entries]

    async def _would_be_current(self, mark: Unsettled) -> tuple[Version | None, bool]:
        """Predict how the unsettled head `mark` will be settled, for reads while the disks are too full to do that.
        Return (version, valid). The version is None if none remains, or if the newest is a delete marker. `valid` is
        False if the head or the version's row changed meanwhile. `settle` must already have deleted the row of the
        removed version."""
        newest = await self.newest()
        found: Version | None = None
        if newest is not None and not newest.is_marker:
            row = self.row_of(Row.of(newest))
            read = await self._registers.read(row, gate=self._known.generation, want_side=True)
            if read.payload != newest.encode():
                return None, False
            found = Version(newest, read.side)
        now = await self._registers.read(self.row, gate=self._known.generation)
        return found, now.payload == mark.encode()

    # --- writing

    async def keep(self, read: Current) -> bytes:
        """Copy a version from the head into history, in place of what its row holds. `read`: a reading of the head,
        with its inline bytes. Return NONE once the copy is there, otherwise the ballot above which the head must be
        read again."""
        assert read.payload is not None
        head = Head.decode(read.payload)
        copy = copy_of(head)

        def judge(row: Current) -> Say:
            """Write the copy and its inline bytes, unless the row holds it already."""
            return STANDS if row.payload == copy else Assign(copy, read.side)

        said, _ = await self._alter(Row.of(head), read, judge)
        return said if isinstance(said, bytes) else NONE

    async def tidy(self, mine: Head) -> None:
        """Clean up after the write of the head `mine`; do nothing if the head has changed since. A delete marker is
        moved into history, so that no listing has to pass it. The null version in history is removed if the one in the
        head has replaced it."""
        above = NONE
        while mine.is_marker or mine.is_null:
            read = await self._read_head(above)
            if read.payload != mine.encode():
                return
            if mine.is_marker:
                above = await self.keep(read)
            else:
                said, _ = await self._alter(
                    Row(NULL_COLUMN), read, partial(_judge_replaced, mine), stands=mine
                )
                above = said if isinstance(said, bytes) else NONE
            if not above:
                break
        if mine.is_marker:
            await self._replace(mine.encode(), Assign(None))

    async def note_copy(self, mine: Head) -> None:
        """Flag the head `mine` as KEPT if history has a row of this version, after updating that row. Without the flag
        the version is counted twice (`weights`). Gives up if the head is no longer `mine`, or if the row changes
        meanwhile.

        Such a row remains if a peer died before it replaced the head, or if the head was changed since."""
        read = await self._read_head(want_side=True)
        if read.payload != mine.encode():
            return
        row = await self._registers.read(self.row_of(Row.of(mine)), gate=self._known.generation)
        if row.payload is not None and not await self.keep(read):
            kept = mine._replace(flags=mine.flags | KEPT)
            await self._replace(read.payload, Assign(kept.encode(), read.side))

    async def _flag_again(self, before: Head, changed: Head) -> None:
        if before.flags & ~changed.flags & KEPT:
            with contextlib.suppress(AtollError):  # the change is done, and upkeep tries this again
                await self.note_copy(changed)

    async def describe(self, version: str | None, change: Callable[[Head], Head]) -> Version | None:
        """Change the properties of a version, such as its tags; with `version` None, of the current one. Return the
        version as it is afterwards; None if there is none, or if the id is malformed. A delete marker is not changed.
        `change` takes the head and returns the new one; it may be called more than once."""
        row = None if version is None else row_named(version)
        if row is None and version is not None:
            return None
        above = NONE
        for _ in range(TRIES):
            read = await self._read_head(above, want_side=True)
            head = decoded(read)
            if isinstance(head, Unsettled):
                await self.settle()
            elif head is not None and (row is None or row.holds(head)):
                # KEPT is removed, as the row in history is out of date now.
                changed = head if head.is_marker else change(head)._replace(flags=head.flags & ~KEPT)
                if head.is_marker or await self._replace(read.payload, Assign(changed.encode(), read.side)):
                    await self._flag_again(head, changed)
                    return Version(changed, read.side)
            elif row is None:
                return None
            else:
                said, old = await self._alter(row, read, partial(_judge_described, change), want_side=True)
                if isinstance(said, bytes):
                    above = said
                elif old.payload is not None:
                    was = Head.decode(old.payload)
                    return Version(was if was.is_marker else change(was), old.side)
                elif version != NULL or (await self._read_head()).ballot == read.ballot:
                    return None
        raise contended()

    async def swap(self, old: Head, new: Head, side: bytes | None) -> bool:
        """Replace `old` by `new`, the same version with its bytes stored differently, in the head or in history.
        `side`: the new inline bytes. Return True if that was done; the old chunks are then reported as garbage. Return
        False if the version was removed or changed. After a swap in the head, `renew` updates the copy in history; if
        that raises, the swap stays."""
        row, above = Row.of(old), NONE
        attempt = b"" if new.kind == INLINE else new.holder
        for _ in range(TRIES):
            read = await self._read_head(above)
            head = decoded(read)
            if isinstance(head, Unsettled):
                await self.settle()
            elif head is not None and row.holds(head):
                if not _is_same(head, old):
                    return False
                changed = new._replace(flags=head.flags & ~KEPT)
                if await self._replace(read.payload, Assign(changed.encode(), side), attempt=attempt):
                    await self.renew(changed)
                    tell_replaced(self._garbage, old)
                    await self._flag_again(head, changed)
                    return True
            else:
                said, _ = await self._alter(row, read, partial(_judge_swap, old, new, side), attempt=attempt)
                if isinstance(said, bytes):
                    above = said
                elif isinstance(said, Assign):
                    return True
                elif not old.is_null or (await self._read_head()).payload == read.payload:
                    return False  # otherwise the null version may have come into the head
        raise contended()

    async def renew(self, current: Head) -> None:
        """If history has a row of the current version, update it from the head. Does nothing for a null version, or if
        the head no longer holds `current`."""
        above = NONE
        for _ in range(TRIES):
            if self._known.versioning == NEVER or current.is_null:
                return
            read = await self._read_head(above, want_side=True)
            head = decoded(read)
            if not isinstance(head, Head) or not _is_same(head, current):
                return
            row = await self._registers.read(self.row_of(Row.of(head)), gate=self._known.generation)
            if row.payload is None or _is_same(Head.decode(row.payload), head):
                return
            above = await self.keep(read)
        raise contended()

    # --- removing

    async def remove(
        self, version: str, conditions: Conditions | None = None, *, bypass: bool = False
    ) -> Head | None:
        """Remove a version for good. If it was current, the newest other one becomes current. Return the removed head;
        None if there was none, or if the id is malformed. Raises the refusal of `conditions`, and Denied if the version
        is locked. `bypass` overrides a retention in governance mode."""
        row = row_named(version)
        if row is None:
            return None
        now_us = self._replica.env.clocks.cautious_us()  # once, as a lock could end between two judgements

        def locked(head: Head) -> Denied | None:
            """Return the error if the version's lock forbids its removal; None if it does not."""
            return None if head.more is None else Lock.of(head.more).refusal(now_us, bypass=bypass)

        def removed(old: Current) -> Head | None:
            """Return the version that `_judge_removal` has judged, or raise the reason why it stays."""
            gone = None if old.payload is None else Head.decode(old.payload)
            _check(conditions, gone)
            if gone is not None and (refusal := locked(gone)):
                raise refusal
            return gone

        above = NONE
        for _ in range(TRIES):
            read = await self._read_head(above)
            head = decoded(read)
            if isinstance(head, Unsettled):
                try:
                    await self.settle()
                except Full:
                    if conditions is not None and (conditions.old or conditions.spare):
                        raise  # it is not settled which version is current
                    old = await self._remove_unsettled(
                        row, read, head, partial(_judge_removal, False, conditions, locked)
                    )
                    if old is not None:
                        return removed(old)
            elif head is not None and row.holds(head):
                _check(conditions, head, current=True)
                if refusal := locked(head):
                    raise refusal
                if await self._remove_current(read.payload, head):
                    return head
            else:
                said, old = await self._alter(
                    row, read, partial(_judge_removal, head is None, conditions, locked)
                )
                gone = None if old.payload is None else Head.decode(old.payload)
                if isinstance(said, bytes):
                    above = said
                elif said == CURRENT:
                    assert gone is not None
                    since = None
                    if conditions is not None and conditions.old:
                        _check(conditions, gone, current=await self.newest() == gone)
                        since = read.ballot
                    if await self._remove_current(None, gone, since):
                        return gone
                else:
                    return removed(old)
        raise contended()

    async def _remove_unsettled(
        self, row: Row, read: Current, mark: Unsettled, judge: Callable[[Current], Say]
    ) -> Current | None:
        """Remove a row while the head holds `mark` (VERSION-9). Return the value that was judged; None to try again."""
        clock = self._registers.clock
        clock.next(read.under)  # so that the tombstone is above this reading, and keeps out late copies
        said, old = await self._alter(row, read._replace(under=mark.token), judge)
        if isinstance(said, bytes):
            await self._replace(read.payload, Assign(mark._replace(token=clock.next(said)).encode()))
            return None
        with contextlib.suppress(AtollError):  # it needs no room once no version is left
            await self.settle()
        return old

    async def _remove_current(self, there: bytes | None, gone: Head, since: bytes | None = None) -> bool:
        """Remove the current version `gone`: make the head unsettled, try to settle it, and report the chunks as
        garbage. Return True even if settling fails. Return False, with nothing changed, if the head no longer holds the
        payload `there`, or, if `since` is given, no longer has that ballot."""
        mark = Unsettled(self._registers.clock.next(), gone.place, gone.is_null)
        if not await self._replace(there, Assign(mark.encode()), since):
            return False
        with contextlib.suppress(AtollError):  # the version is gone: the next request finishes the rest
            await self.settle()
        tell_replaced(self._garbage, gone)
        return True

    async def settle(self) -> None:
        """If the head is unsettled, finish the removal and make the newest remaining version current. If that is a
        delete marker, or none remains, the head is left empty."""
        above = NONE
        for _ in range(TRIES):
            read = await self._read_head(above)
            mark = decoded(read)
            if not isinstance(mark, Unsettled):
                return
            judge = partial(_judge_gone, read.ballot)
            said, _ = await self._alter(Row(column_of(mark.gone, mark.null)), read, judge)
            if isinstance(said, bytes):
                above = said
                continue
            newest = await self.newest()
            current = Assign(None)
            if newest is not None:
                claim = partial(_judge_claim, newest.encode(), read.ballot)
                said, row = await self._alter(Row.of(newest), read, claim, want_side=True)
                if said == OTHER or isinstance(said, bytes):
                    continue
                if not newest.is_marker:
                    current = Assign(newest._replace(flags=newest.flags | KEPT).encode(), row.side)
            await self._replace(mark.encode(), current)  # VERSION-7
        raise contended()

    # --- one register

    async def _read_head(self, above: bytes = NONE, *, want_side: bool = False) -> Current:
        """Read the head, as VERSION-4 demands before a row of history is changed. `under` of the result is the ballot
        of this reading; only a row with a lower ballot may be changed. `above`: the ballot of a row that was too young
        after the last reading; this reading gets a higher one."""
        gate = self._known.generation
        if not above:
            read = await self._registers.read(self.row, gate=gate, want_side=want_side)
            if read.ballot:
                return read._replace(under=read.ballot)
        told: list[Current] = []

        def judge(current: Current) -> type[Keep]:
            """Note the head's value in `told`, and keep it."""
            told.append(current)
            return Keep

        await self._registers.change(self.row, judge, gate=gate, want_side=want_side, above=above)
        return told[-1]

    async def _alter(
        self, row: Row, head: Current, judge: Callable[[Current], Say], *, want_side: bool = False,
        stands: Head | None = None, attempt: bytes = b"",
    ) -> tuple[Say, Current]:  # fmt: skip
        """Change a row of history as `judge` decides. `head`: the preceding reading of the head (VERSION-4). Return the
        judge's verdict, and the value that it judged. If the verdict is a ballot, the row is too young: the head must
        be read again, above this ballot.

        The chunks of a replaced value are reported as garbage, unless the version `stands`, by default the new value,
        has the same `holder`. `attempt`: that of chunks which the new value is the first to name; Unavailable is raised
        if it is no longer open."""
        told: list[tuple[Say, Current]] = []
        sent: list[tuple[Say, Current]] = []

        def judge_age(current: Current) -> Any:
            """Decide as `judge`, but write nothing to a row that is too young. Note the verdict in `told`, a write also
            in `sent`."""
            said = judge(current)
            if isinstance(said, Assign) and (age := _age(current)) >= head.under:
                said = age
            told.append((said, current))
            if not isinstance(said, Assign):
                return Keep
            sent.append((said, current))
            return said

        guarded = self._replica.attempts.while_open(attempt, judge_age)
        done = await self._registers.change(
            self.row_of(row), guarded, gate=self._known.generation, want_side=want_side, above=head.under
        )
        if not done.done:
            return told[-1]
        said, judged = sent[-1]
        if done.replaced is not None:
            old = Head.decode(done.replaced)
            if stands is None and isinstance(said, Assign) and said.payload is not None:
                stands = Head.decode(said.payload)
            if stands is None or stands.holder != old.holder:
                tell_replaced(self._garbage, old)
        return said, judged

    async def _replace(
        self, there: bytes | None, by: Assign, since: bytes | None = None, *, attempt: bytes = b""
    ) -> bool:
        """Write `by` into the head if it still holds the payload `there` and, with `since`, still has that ballot.
        Return whether it was replaced. `attempt`: that of chunks which `by` is the first to name; Unavailable is raised
        if it is no longer open."""
        guarded = self._replica.attempts.while_open(attempt, partial(_judge_unchanged, there, since, by))
        stands = await self._registers.change(self.row, guarded, gate=self._known.generation)
        return stands.done

    def row_of(self, row: Row) -> bytes:
        """Return the row key of a version in history."""
        return self._space.row_key(self._key, row.column)


# --- judges


def _age(row: Current) -> bytes:
    """The ballot of a row's last change. For an empty row that may be the floor of a purge."""
    return max(row.ballot, row.floor) if row.payload is None else row.ballot


def _judge_unchanged(
    there: bytes | None, since: bytes | None, by: Assign, head: Current
) -> Assign | type[Keep]:
    """Judge the head: write `by` if its payload is still `there` and its ballot matches `since`."""
    return by if head.payload == there and since in (None, head.ballot) else Keep


def _judge_replaced(mine: Head, row: Current) -> Say:
    """Judge the row of null versions while the null version `mine` is in the head: delete the row, unless it is empty
    or holds a copy of `mine`. The head's flag KEPT may rely on that copy, and so may another coordinator that is about
    to replace the head."""
    return STANDS if row.payload is None or row.payload == copy_of(mine) else Assign(None)


def _judge_described(change: Callable[[Head], Head], row: Current) -> Say:
    """Judge the row of a version whose properties change: write what `change` returns. An empty row or a delete marker
    STANDS."""
    if row.payload is None or (head := Head.decode(row.payload)).is_marker:
        return STANDS
    return Assign(change(head).encode(), row.side)


def _is_same(one: Head, other: Head) -> bool:
    """Whether two heads are equal except for the flag KEPT."""
    return one._replace(flags=one.flags & ~KEPT) == other._replace(flags=other.flags & ~KEPT)


def _judge_swap(old: Head, new: Head, side: bytes | None, row: Current) -> Say:
    """Judge a row for `History.swap`: write `new` and `side` if it still holds `old`; otherwise it STANDS."""
    if row.payload is None or not _is_same(Head.decode(row.payload), old):
        return STANDS
    return Assign(new._replace(flags=new.flags & ~KEPT).encode(), side)


def _judge_removal(
    deleted: bool, conditions: Conditions | None, locked: Callable[[Head], Denied | None], row: Current
) -> Say:
    """Judge the removal of a version that is not in the head. Return STANDS if its row is empty, or `conditions` or a
    lock refuse. Return CURRENT for a delete marker while the head is empty (`deleted`), as the marker may be the
    current version. Otherwise delete the row."""
    head = None if row.payload is None else Head.decode(row.payload)
    if head is None or (conditions is not None and conditions.refusal(head)) or locked(head):
        return STANDS
    return CURRENT if deleted and head.is_marker else Assign(None)


def _judge_gone(unsettled: bytes, row: Current) -> Say:
    """Judge the row of a version that was removed from the head: delete it. An empty row gets a tombstone, too, which
    keeps out late copies. It STANDS only if it is empty and newer than `unsettled`, the ballot of the unsettled
    head."""
    old = row.payload is not None or max(row.ballot, row.floor) <= unsettled
    return Assign(None) if old else STANDS


def _judge_claim(newest: bytes, unsettled: bytes, row: Current) -> Say:
    """Judge the row of the version that is to become current: accept it again, above `unsettled`, the ballot of the
    unsettled head (VERSION-6). Return STANDS if it is above that already, and OTHER if its payload is no longer
    `newest`."""
    if row.payload != newest:
        return OTHER
    return STANDS if row.ballot > unsettled else Assign(newest, row.side)


def _check(conditions: Conditions | None, head: Head | None, *, current: bool = False) -> None:
    """Raise the refusal of `conditions` for a version, if there is one. Also raise Conflict if they demand an old
    version (`Conditions.old`) and this one is `current`."""
    if conditions is not None and (refusal := conditions.refusal(head)):
        raise refusal
    if conditions is None or head is None or not current:
        return
    if conditions.old or (conditions.spare and not head.is_marker):
        raise is_current()


def is_current() -> Conflict:
    """Return the error for a version that may only be removed while it is an old one."""
    return Conflict("this old version has become the current one meanwhile, so it stays")


# --- names


def copy_of(head: Head) -> bytes:
    """Return the payload that this version has in a row of history: its head without the flag KEPT."""
    return head._replace(flags=head.flags & ~KEPT).encode()


def column_of(place: bytes, null: bool) -> bytes:
    """Return what follows the key in the row key of a version. The null version sorts first, then the others from the
    newest on."""
    return NULL_COLUMN if null else (int.from_bytes(place, "big") ^ _ALL_ONES).to_bytes(20, "big")


def row_named(version: str) -> Row | None:
    """Return the row of a version id; None if the id is malformed."""
    if version == NULL:
        return Row(NULL_COLUMN)
    place = place_in(version)
    return None if place is None else Row(column_of(place, False))


def tell_replaced(garbage: GarbageCan | None, head: Head) -> None:
    """Report the chunks of a version as garbage. The version must certainly be gone from the head and from history."""
    if garbage is not None and head.kind != INLINE:
        for names, kind in named_in(head):
            garbage.replaced(head.holder, names, kind)


def decoded(current: Current) -> Head | Unsettled | None:
    """Decode the value in a head's register; None if it is empty. Raises Corrupt."""
    return None if current.payload is None else decode_head(current.payload)


def contended() -> Unavailable:
    """The error (SlowDown) for an object whose versions other requests keep changing."""
    return Unavailable("other requests keep changing the versions of this object; try again", code="SlowDown")
