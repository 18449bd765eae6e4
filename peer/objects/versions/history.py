"""The versions of one key. The head holds the current version, and each other version has a row of history.

No transaction covers two registers, so the order of changes keeps the versions intact. An operation takes effect at one of
these changes, its **moment**. All that the moment needs is durable before it. Any peer that finds later changes undone can
make them.

VERSION-1  A version is identified by its **place**, a ballot that its coordinator issued. The place is above the ballot of
    the value that the version replaces in the head, even of a tombstone, and above the purge floor. So places have the
    order in which versions became current, whatever clocks say (`commit`).
VERSION-2  A version leaves the head only when history holds the same bytes. Only a null version that is replaced by another
    null version is dropped. A copy counts only until the head changes, even if it then changes back.
VERSION-3  A version is copied into history only after it was chosen in the head.
VERSION-4  A row of history is changed only after a reading of the head, under a ballot above that of the reading, and only
    while the row's value is older than the reading. Otherwise the head is read again, above the row's ballot.
VERSION-5  The removal of the current version is first written into the head, which then is **unsettled**. A peer that finds
    an unsettled head finishes the removal before anything else: it removes the version's row, and makes the newest other
    version current.
VERSION-6  A row is accepted again, above the unsettled head, before it becomes current. So a peer that removes the row
    at the same time either was first, or finds the row too young and reads the head again.
VERSION-7  A peer replaces an unsettled head only if the head still has the token that the peer read.
VERSION-8  Reads, listings and garbage collection ask the head first, then history. So a version that returns to the
    head keeps its row.
VERSION-9  Full disks cannot settle a head. A row may then be removed if it is older than the head's token, because it has
    not been accepted again for that head (VERSION-6). For a younger row the head first gets a new token (VERSION-7).

A **null version** has no id. It lies in the head, or in a row that all null versions of the key share. That row does
not count while the head is a null version.

A restore from a backup adds versions at old places, by the rules of `peer.objects.versions.from_backup`.

`tools/lab/sim/versions/model.py` is a model of these rules. If one of them is left out, the simulator finds a schedule that
loses a version or brings back a removed one.
"""

import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Protocol

from atoll.errors import AtollError, Conflict, Denied, Full, Unavailable
from peer.objects import fields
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
QUICK_TRIES = 3
"""The same before it takes a turn at the head. Old versions of one key can so be changed side by side."""
NULL_COLUMN = bytes(20)
"""The column of the row that null versions share. It sorts before all others."""
_ALL_ONES = (1 << 160) - 1


class GarbageSink(Protocol):
    """Receives the names of chunks that may be garbage (`replication.garbage`)."""

    def replaced(self, attempt: bytes, names: bytes, kind: int) -> None:
        """Report chunks whose head, part or bucket key was certainly replaced. See `layout.names_in_head` for `kind`."""

    def failed(self, attempt: bytes, back: bytes, names: bytes, kind: int) -> None:
        """Report chunks or manifests that a put has stored, but that perhaps no head names."""


class Version(NamedTuple):
    head: Head
    side: bytes | None


@dataclass(frozen=True, slots=True)
class Row:
    """Identifies a row of history: that of a version id, or the one that null versions share."""

    column: bytes

    @staticmethod
    def of(head: Head) -> Row:
        return Row(column_of(head.place, head.is_null))

    def holds(self, head: Head) -> bool:
        return self.column == column_of(head.place, head.is_null)


Verdict = Assign | str | bytes
"""A judge's decision on a history row: a write, a constant below, or the ballot above which to read the head again."""
UNCHANGED, CURRENT, OTHER = "stands", "current", "other"


class _Contended(Unavailable):
    code = "SlowDown"


class History:
    """Reads and changes the versions of one key, for one request. Raises ShardGateRefused if `known` is outdated."""

    def __init__(
        self, replica: Replica, known: Bucket, key: bytes, garbage: GarbageSink | None = None
    ) -> None:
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
        self.before_removing_current: list[Callable[[Head], Awaitable[None]]] = []
        """Called by `remove`, perhaps repeatedly, with the current version or a delete marker that may be current."""

    @property
    def _space(self) -> Space:
        return self._known.history(self._power)

    # --- reading

    async def current(self, *, want_side: bool = False) -> Version | None:
        """Return the version in the head. A delete marker is returned only until it has moved into history.

        An interrupted removal is finished first. If the disks are too full for that, its result is predicted.
        """
        for _ in range(TRIES):
            read = await self._registers.read(self.row, gate=self._known.generation, want_side=want_side)
            head, self.head_ballot = decoded(read), read.ballot
            if not isinstance(head, Unsettled):
                return None if head is None else Version(head, read.side)
            try:
                await self.settle()
            except Full:
                version, valid = await self._predict_current(head)
                if valid:
                    return version
        raise contended()

    async def find(self, version: str, *, want_side: bool = False) -> Version | None:
        """Return the version or delete marker with this id; None if it is missing or the id is malformed."""
        row = row_named(version)
        return None if row is None else await self._patiently(partial(self._find, row, want_side))

    async def _find(self, row: Row, want_side: bool, tries: int) -> Version | None:
        for _ in range(tries):
            current = await self.current(want_side=want_side)
            if current is not None and row.holds(current.head):
                return current
            since = self.head_ballot
            old = await self._registers.read(
                self.row_of(row), gate=self._known.generation, want_side=want_side
            )
            if old.payload is not None:
                return Version(Head.decode(old.payload), old.side)
            if row.column != NULL_COLUMN:
                return None
            await self.current()
            if self.head_ballot == since:
                return None
            # Meanwhile a null version may have come into the head, and the older one in history may have been tidied away.
            if tries > QUICK_TRIES:
                await self._read_head(self.head_ballot)  # in a turn, this makes other writers wait
        raise contended()

    async def newest(self) -> Head | None:
        """Return the newest version in history, which may be a delete marker or a copy of the current version."""
        heads = await self.recent(2)  # the null version, and the newest other one
        return max(heads, key=lambda head: head.place, default=None)

    async def recent(self, limit: int) -> list[Head]:
        """The first `limit` versions in history: the null version, then the others from the newest on."""
        prefix, shard = escaped(self._key), self._space.shard_of(self._key)
        start: bytes | None = prefix
        heads: list[Head] = []
        while start is not None and len(heads) < limit:
            page = await self._replica.scans.page(
                self._space, start, prefix_end(prefix), limit, self._known.generation, shard=shard
            )
            heads += [Head.decode(payload) for _, payload in page.entries]
            start = None if page.bound is None else page.bound + b"\0"  # a page may be short, or empty
        return heads[:limit]

    async def _predict_current(self, mark: Unsettled) -> tuple[Version | None, bool]:
        """Predict the current object once `mark` is settled, and return it with a flag that is False after a concurrent
        change. `settle` must already have deleted the removed version's row."""
        newest = await self.newest()
        version: Version | None = None
        if newest is not None and not newest.is_marker:
            row = self.row_of(Row.of(newest))
            read = await self._registers.read(row, gate=self._known.generation, want_side=True)
            if read.payload != newest.encode():
                return None, False
            version = Version(newest, read.side)
        now = await self._registers.read(self.row, gate=self._known.generation)
        return version, now.payload == mark.encode()

    # --- writing

    async def keep(self, read: Current) -> bytes:
        """Copy the head into history; `read` must include its inline bytes. Return NONE on success, otherwise the
        ballot above which the head must be read again."""
        assert read.payload is not None
        head = Head.decode(read.payload)
        copy = copy_of(head)

        def judge(row: Current) -> Verdict:
            # An equal row from before this head would let in the late copy of a head in between (VERSION-4).
            is_there = row.payload == copy and row.ballot >= read.ballot
            return UNCHANGED if is_there else Assign(copy, read.side)

        verdict, _ = await self._alter(Row.of(head), read, judge)
        return verdict if isinstance(verdict, bytes) else NONE

    async def tidy(self, written: Head) -> None:
        """Clean up after the commit of `written`, unless the head has changed since. Move a delete marker into history,
        so that listings need not skip it, or remove the null version that `written` has replaced."""
        above = NONE
        while written.is_marker or written.is_null:
            read = await self._read_head(above, want_side=True)
            if read.payload != written.encode():
                return
            if written.is_marker:
                above = await self.keep(read)
            else:
                verdict, _ = await self._alter(
                    Row(NULL_COLUMN), read, partial(_judge_replaced, written, read.side), stands=written
                )
                above = verdict if isinstance(verdict, bytes) else NONE
            if not above:
                break
        if written.is_marker:
            await self._replace(written.encode(), Assign(None))

    async def note_copy(self, written: Head) -> None:
        """If history has a row for the head `written`, update it and set KEPT, so that the version is not counted twice.
        Such a row remains if a peer died before it replaced the head, or if the head was changed since."""
        read = await self._read_head(want_side=True)
        if read.payload != written.encode():
            return
        row = await self._registers.read(self.row_of(Row.of(written)), gate=self._known.generation)
        if row.payload is not None and not await self.keep(read):
            kept = written._replace(flags=written.flags | KEPT)
            await self._replace(read.payload, Assign(kept.encode(), read.side), since=read.ballot)

    async def _restore_kept_flag(self, before: Head, changed: Head) -> None:
        if before.flags & ~changed.flags & KEPT:
            with contextlib.suppress(AtollError):  # the change is done, and upkeep tries this again
                await self.note_copy(changed)

    async def describe(self, version: str | None, change: Callable[[Head], Head]) -> Version | None:
        """Update the properties of a version, by default the current one, and return it. Delete markers stay unchanged.
        `change` may be called more than once."""
        row = None if version is None else row_named(version)
        if row is None and version is not None:
            return None
        return await self._patiently(partial(self._describe, row, change))

    async def _describe(self, row: Row | None, change: Callable[[Head], Head], tries: int) -> Version | None:
        above = NONE
        for _ in range(tries):
            read = await self._read_head(above, want_side=True)
            head = decoded(read)
            if isinstance(head, Unsettled):
                await self.settle()
            elif head is not None and (row is None or row.holds(head)):
                # KEPT is removed, as the row in history is out of date now.
                changed = head if head.is_marker else change(head)._replace(flags=head.flags & ~KEPT)
                if head.is_marker or await self._replace(read.payload, Assign(changed.encode(), read.side)):
                    await self._restore_kept_flag(head, changed)
                    return Version(changed, read.side)
            elif row is None:
                return None
            else:
                verdict, old = await self._alter(row, read, partial(_judge_update, change), want_side=True)
                if isinstance(verdict, bytes):
                    above = verdict
                elif old.payload is not None:
                    was = Head.decode(old.payload)
                    return Version(was if was.is_marker else change(was), old.side)
                elif row.column != NULL_COLUMN or (await self._read_head()).ballot == read.ballot:
                    return None
                else:
                    above = read.under
        raise contended()

    async def swap(self, old: Head, new: Head, side: bytes | None) -> bool:
        """Replace `old` by the same version with differently stored bytes; the old chunks become garbage. Return False
        if the version was removed or changed. If `renew` raises afterwards, the swap stays."""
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
                    report_replaced(self._garbage, old)
                    await self._restore_kept_flag(head, changed)
                    return True
            else:
                verdict, _ = await self._alter(
                    row, read, partial(_judge_swap, old, new, side), attempt=attempt
                )
                if isinstance(verdict, bytes):
                    above = verdict
                elif isinstance(verdict, Assign):
                    return True
                elif not old.is_null or (await self._read_head()).payload == read.payload:
                    return False  # otherwise the null version may have come into the head
        raise contended()

    async def renew(self, current: Head) -> None:
        """Update the current version's copy in history, if there is one. Null versions are skipped."""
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
        """Remove a version permanently, and return it if it existed. If it was current, the next newest takes over."""
        row = row_named(version)
        return None if row is None else await self._patiently(partial(self._remove, row, conditions, bypass))

    async def _remove(self, row: Row, conditions: Conditions | None, bypass: bool, tries: int) -> Head | None:
        now_us = self._replica.env.clocks.cautious_us()  # once, as a lock could end between two judgements

        def locked(head: Head) -> Denied | None:
            return None if head.more is None else Lock.of(head.more).refusal(now_us, bypass=bypass)

        def removed(old: Current) -> Head | None:
            """Return the version that `_judge_removal` has judged, or raise the reason why it stays."""
            gone = None if old.payload is None else Head.decode(old.payload)
            _check_conditions(conditions, gone)
            if gone is not None and (refusal := locked(gone)):
                raise refusal
            return gone

        above = NONE
        for _ in range(tries):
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
                _check_conditions(conditions, head, current=True)
                if refusal := locked(head):
                    raise refusal
                if await self._remove_current(read.payload, head):
                    return head
            else:
                verdict, old = await self._alter(
                    row, read, partial(_judge_removal, head is None, conditions, locked)
                )
                gone = None if old.payload is None else Head.decode(old.payload)
                if isinstance(verdict, bytes):
                    above = verdict
                elif verdict == CURRENT:
                    assert gone is not None
                    since = None
                    if conditions is not None and conditions.old:
                        _check_conditions(conditions, gone, current=await self.newest() == gone)
                        since = read.ballot
                    if await self._remove_current(None, gone, since):
                        return gone
                else:
                    return removed(old)
        raise contended()

    async def _remove_unsettled(
        self, row: Row, read: Current, mark: Unsettled, judge: Callable[[Current], Verdict]
    ) -> Current | None:
        """Remove a row while the head holds `mark` (VERSION-9). Return the value that was judged; None to try again."""
        clock = self._registers.clock
        clock.next(read.under)  # so that the tombstone is above this reading, and keeps out late copies
        verdict, old = await self._alter(row, read._replace(under=mark.token), judge)
        if isinstance(verdict, bytes):
            await self._replace(read.payload, Assign(mark._replace(token=clock.next(verdict)).encode()))
            return None
        with contextlib.suppress(AtollError):  # it needs no room once no version is left
            await self.settle()
        return old

    async def _remove_current(self, expected: bytes | None, gone: Head, since: bytes | None = None) -> bool:
        """Remove the current version (VERSION-5). Return False if the head has changed, as `_replace` does."""
        for listener in self.before_removing_current:
            await listener(gone)
        mark = Unsettled(self._registers.clock.next(), gone.place, gone.is_null)
        if not await self._replace(expected, Assign(mark.encode()), since):
            return False
        with contextlib.suppress(AtollError):  # the version is gone: the next request finishes the rest
            await self.settle()
        report_replaced(self._garbage, gone)
        return True

    async def settle(self) -> None:
        """Finish a removal. The newest remaining version becomes current; for a delete marker the head stays empty."""
        async with self._registers.turn(self.row):
            await self._settle()

    async def _settle(self) -> None:
        above = NONE
        for _ in range(TRIES):
            read = await self._read_head(above)
            mark = decoded(read)
            if not isinstance(mark, Unsettled):
                return
            judge = partial(_judge_gone, read.ballot)
            verdict, _ = await self._alter(Row(column_of(mark.gone, mark.null)), read, judge)
            if isinstance(verdict, bytes):
                above = verdict
                continue
            newest = await self.newest()
            current = Assign(None)
            if newest is not None:
                claim = partial(_judge_claim, newest.encode(), read.ballot)
                verdict, row = await self._alter(Row.of(newest), read, claim, want_side=True)
                if verdict == OTHER or isinstance(verdict, bytes):
                    continue
                if not newest.is_marker:
                    current = Assign(newest._replace(flags=newest.flags | KEPT).encode(), row.side)
            await self._replace(mark.encode(), current)  # VERSION-7
        raise contended()

    async def _patiently[T](self, operation: Callable[[int], Awaitable[T]]) -> T:
        """Run `operation(tries)`. If writers keep overtaking it, run it again in one turn, so that it cannot starve."""
        with contextlib.suppress(_Contended):
            return await operation(QUICK_TRIES)
        async with self._registers.turn(self.row):
            return await operation(TRIES)

    # --- one register

    async def _read_head(self, above: bytes = NONE, *, want_side: bool = False) -> Current:
        """Read the head above the ballot `above`. Only history rows below the result's `under` may change (VERSION-4)."""
        gate = self._known.generation
        if not above:
            read = await self._registers.read(self.row, gate=gate, want_side=want_side)
            if read.ballot:
                return read._replace(under=read.ballot)
        values: list[Current] = []

        def judge(current: Current) -> type[Keep]:
            values.append(current)
            return Keep

        await self._registers.change(self.row, judge, gate=gate, want_side=want_side, above=above)
        return values[-1]

    async def _alter(
        self, row: Row, head: Current, judge: Callable[[Current], Verdict], *, want_side: bool = False,
        stands: Head | None = None, attempt: bytes = b"",
    ) -> tuple[Verdict, Current]:  # fmt: skip
        """Change a history row after the read `head` (VERSION-4). Return the verdict and the value that was judged.

        Replaced chunks become garbage, unless the version `stands` (by default the new value) has the same holder.
        `attempt` is that of any new chunks, and must still be open.
        """
        verdicts: list[tuple[Verdict, Current]] = []
        writes: list[tuple[Verdict, Current]] = []

        def judge_age(current: Current) -> Any:
            verdict = judge(current)
            if isinstance(verdict, Assign) and (age := _age(current)) >= head.under:
                verdict = age
            verdicts.append((verdict, current))
            if not isinstance(verdict, Assign):
                return Keep
            writes.append((verdict, current))
            return verdict

        guarded = self._replica.attempts.while_open(attempt, judge_age)
        done = await self._registers.change(
            self.row_of(row), guarded, gate=self._known.generation, want_side=want_side, above=head.under
        )
        if not done.done:
            return verdicts[-1]
        verdict, judged = writes[-1]
        if done.replaced is not None:
            old = Head.decode(done.replaced)
            if stands is None and isinstance(verdict, Assign) and verdict.payload is not None:
                stands = Head.decode(verdict.payload)
            if stands is None or stands.holder != old.holder:
                report_replaced(self._garbage, old)
        return verdict, judged

    async def _replace(
        self, expected: bytes | None, by: Assign, since: bytes | None = None, *, attempt: bytes = b""
    ) -> bool:
        """Compare-and-swap the head on its payload and, with `since`, its ballot. `attempt` is as for `_alter`."""
        guarded = self._replica.attempts.while_open(attempt, partial(_judge_unchanged, expected, since, by))
        result = await self._registers.change(self.row, guarded, gate=self._known.generation)
        return result.done

    def row_of(self, row: Row) -> bytes:
        return self._space.row_key(self._key, row.column)


# --- judges


def _age(row: Current) -> bytes:
    """The ballot of a row's last change. For an empty row that may be the floor of a purge."""
    return max(row.ballot, row.floor) if row.payload is None else row.ballot


def _judge_unchanged(
    expected: bytes | None, since: bytes | None, write: Assign, head: Current
) -> Assign | type[Keep]:
    return write if head.payload == expected and since in (None, head.ballot) else Keep


def _judge_replaced(written: Head, side: bytes | None, row: Current) -> Verdict:
    """Delete the old null version. A copy of `written` stays, and is updated if it is out of date: the KEPT flag, a
    concurrent commit, or a collector that has read an earlier head (VERSION-8) may rely on it."""
    if row.payload is None or row.payload == copy_of(written):
        return UNCHANGED
    if Head.decode(row.payload).holder == written.holder:
        return Assign(copy_of(written), side)
    return Assign(None)


def _judge_update(change: Callable[[Head], Head], row: Current) -> Verdict:
    if row.payload is None or (head := Head.decode(row.payload)).is_marker:
        return UNCHANGED
    return Assign(change(head).encode(), row.side)


def _is_same(head: Head, other: Head) -> bool:
    return head._replace(flags=head.flags & ~KEPT) == other._replace(flags=other.flags & ~KEPT)


def _judge_swap(old: Head, new: Head, side: bytes | None, row: Current) -> Verdict:
    if row.payload is None or not _is_same(Head.decode(row.payload), old):
        return UNCHANGED
    return Assign(new._replace(flags=new.flags & ~KEPT).encode(), side)


def _judge_removal(
    deleted: bool, conditions: Conditions | None, locked: Callable[[Head], Denied | None], row: Current
) -> Verdict:
    """While the head is empty (`deleted`), a delete marker in history may be the current version, so it gets CURRENT."""
    head = None if row.payload is None else Head.decode(row.payload)
    if head is None or (conditions is not None and conditions.refusal(head)) or locked(head):
        return UNCHANGED
    return CURRENT if deleted and head.is_marker else Assign(None)


def _judge_gone(unsettled: bytes, row: Current) -> Verdict:
    """Delete the removed version's row. An empty row also needs a tombstone above `unsettled`, to keep out late copies."""
    old = row.payload is not None or max(row.ballot, row.floor) <= unsettled
    return Assign(None) if old else UNCHANGED


def _judge_claim(newest: bytes, unsettled: bytes, row: Current) -> Verdict:
    """Accept the next current version again, above the ballot of the unsettled head (VERSION-6)."""
    if row.payload != newest:
        return OTHER
    return UNCHANGED if row.ballot > unsettled else Assign(newest, row.side)


def _check_conditions(conditions: Conditions | None, head: Head | None, *, current: bool = False) -> None:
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
    return head._replace(flags=head.flags & ~KEPT).encode()


def column_of(place: bytes, null: bool) -> bytes:
    """Return the end of a version's row key. The null version sorts first, then the others, newest first."""
    return NULL_COLUMN if null else (int.from_bytes(place, "big") ^ _ALL_ONES).to_bytes(20, "big")


def row_named(version: str) -> Row | None:
    if version == NULL:
        return Row(NULL_COLUMN)
    place = place_in(version)
    return None if place is None else Row(column_of(place, False))


def report_replaced(garbage: GarbageSink | None, head: Head) -> None:
    """Report the chunks of a version as garbage. The version must certainly be gone from the head and from history."""
    if garbage is not None and head.kind != INLINE:
        for names, kind in named_in(head):
            garbage.replaced(head.holder, names, kind)


def decoded(current: Current) -> Head | Unsettled | None:
    return None if current.payload is None else decode_head(current.payload)


def deletion_before(place: bytes, heads: list[Head]) -> bytes:
    """Identify the file of the version at `place` by the delete marker that precedes its first version; NONE if there is
    none. `heads`: the versions of its key, in any order."""
    for head in sorted(heads, key=lambda head: head.place, reverse=True):
        if head.place <= place:
            if head.is_marker:
                return head.place
            place = fields.CONTINUES.of(head.more) or place
    return NONE


def contended() -> Unavailable:
    return _Contended("other requests keep changing the versions of this object; try again")
