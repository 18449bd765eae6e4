"""The commit of a head: the only way in which a key gets a new current version.

A put, a finished upload, a copy and a deletion prepare their head in different ways. Then `Commit.run` has it accepted. Its
judge, the function that decides about a change of a register, looks at the head's present value. It says what must
happen first:

    an unsettled head                        the removal is finished (VERSION-5)
    a condition that does not hold           the refusal is raised
    a ballot above the new version's place   the new version gets an attempt above it, with references to its chunks
                                             (VERSION-1)
    a version that the bucket keeps          it is copied into history (VERSION-2, VERSION-3)
    a ballot above the place of the event    the event is announced again (EVENT-2, if a rule of the bucket matches)

If nothing is left to do, the new head is accepted; at that moment the operation takes effect. In a bucket that never kept
versions only the condition is judged, and one change is enough.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

from peer.errors import Conflict, Corrupt, Unavailable
from peer.objects import fields
from peer.objects.conditions import Conditions, undecided
from peer.objects.events import Announcement, Events
from peer.objects.heads import (
    DELETE_MARKER,
    ENABLED,
    INLINE,
    KEPT,
    NEVER,
    NULL_VERSION,
    PLAIN_HEAD,
    Bucket,
    Destination,
    Head,
    Unsettled,
    decode_head,
)
from peer.objects.layout import named_in
from peer.objects.notifications import COMPLETE, PUT
from peer.objects.versions.history import GarbageCan, History, contended, decoded, tell_replaced
from peer.objects.versions.locks import locked_as_due
from peer.replication.ballot import NONE
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.replica import Replica

MAX_SEARCHED = 32
"""Rows of history; more than the operations that a register remembers."""
RENEWALS_MOST = 3
"""How often the chunks of one object get new references because other requests change the key meanwhile."""
SETTLE, RENEW, KEEP, ANNOUNCE = "settle", "renew", "keep", "announce"

Gains = Literal["all", "bucket", "none", "rewind"]
"""Whose usage a new version adds to: that of bucket, tenant and user; only the bucket's; or nobody's. "rewind" is "all",
up to twice the quotas."""
Refer = Callable[[Head, bytes, bytes], Awaitable[None]]
"""refer(head, attempt, back pointer) adds references to all chunks of a head."""


@dataclass(frozen=True, slots=True)
class HeadChange:
    """The new value of a key. Without `head` the key is deleted.

    `operation`: the id of the change. It is not done again, through any peer, while it is among the key's last 16
    changes. `follows`: see `Registers.change`. `unless`: the id of another operation; if that is among them, Cancelled
    is raised. `how`: how the object is created, in the words of S3's events.
    """

    head: Head | None
    inline: bytes | None = None
    conditions: Conditions | None = None
    operation: bytes = b""
    follows: bytes | None = None
    unless: bytes = b""
    moves: bool = False
    """Whether the deletion is the end of a move. The delete marker records that."""
    how: str = PUT
    batch: str = ""
    """A label for the delete marker."""
    went: Destination | None = None
    """For the delete marker of a rename."""
    paired: tuple[str, bytes] | None = None
    """For the delete marker of a rewind."""
    with_id: bool = False
    """Whether the new version or marker gets a version id also while versioning is suspended."""
    gains: Gains = "all"
    restores: bool = False
    """Whether it brings back a version from a backup, which makes no event and gets no default retention."""
    same_bytes: Callable[[Head], bool] | None = None
    """Whether a head that an earlier try may have stored has the bytes of `head`; by default its ETag tells."""


class Cancelled(Conflict):
    """Another request has cancelled this one. Nothing changed."""

    code = "OperationAborted"
    status = 409

    def __init__(self) -> None:
        super().__init__("another request cancelled this one")


@dataclass(frozen=True, slots=True)
class Done:
    """The result of a commit."""

    head: Head | None
    """The accepted head, which may be a delete marker; None for a deletion that leaves none. If `accepted` is False,
    the version that an earlier request has made, if history has it, or else the head that this one had prepared."""
    found: Head | None
    """The object that was current before, if any. None also if the operation was done before, or if it is not certain
    what it replaced."""
    accepted: bool = True
    """False if the operation was done, but its result is not current any more."""


class Commit:
    """Has one head accepted."""

    def __init__(
        self, replica: Replica, refer: Refer, garbage: GarbageCan | None, events: Events, key: bytes, change: HeadChange,
        referred: Bucket | None = None,
    ) -> None:  # fmt: skip
        """`refer` adds references to a head's chunks if the head needs a new attempt. `referred`: the bucket for which
        these chunks have references already; ignored for a head without chunks."""
        self._replica = replica
        self._events = events
        self._refer = refer
        self._garbage = garbage
        self._key = key
        self._head_change = change
        self._head = change.head
        self._referred = None if change.head is None or change.head.kind == INLINE else referred
        self._renewed: list[tuple[bytes, bytes]] = []
        """The attempts for which this commit has added references to the chunks, each with its back pointer."""
        self._first: tuple[str, Current]
        """What must happen before the head can be accepted, and the value by which the judge decided that."""
        self._sent = False
        """Whether the last change proposed the head. If not, and the operation is done, an earlier request did it."""
        self._announcement: Announcement | None = None

    async def run(self, known: Bucket, attempts: contextlib.ExitStack) -> Done:
        """Have the head accepted in this bucket, and queue its event if a notification rule matches. A repeated
        operation is not done again (`HeadChange`). The attempts that this issues stay open until `attempts` closes.

        If an owner's gate refuses (GateRefused), call it again with a newer record of the bucket. Raises Conflict or
        NotFound if a condition does not hold, Cancelled, Invalid for a lock in a bucket without locks, and as
        `Registers.change`."""
        how = COMPLETE if self._head is not None and self._head.upload else self._head_change.how
        if not self._head_change.restores:
            self._announcement = self._events.of(known, self._key, self._head_change.operation, how)
        if self._announcement is None:
            return await self._run(known, attempts)
        return await self._announcement.around(partial(self._run, known, attempts))

    async def _run(self, known: Bucket, attempts: contextlib.ExitStack) -> Done:
        """Propose the head until it is accepted, or the operation turns out to be done already. Between two proposals,
        do what the judge says must happen first."""
        versions = History(self._replica, known, self._key, self._garbage)
        head = await self._with_flags(known, attempts)
        if head is not None and self._referred is not None and self._referred.id != known.id:
            head = await self._renew(head, known, NONE, attempts)  # the bucket was deleted and created again
        kept: bytes | None = None
        above = NONE
        while True:
            if head is not None and known.versioning != NEVER:
                above = max(above, head.place)
            if self._announcement is not None:
                above = max(above, await self._announcement.announce(head))
            stands = await self._change(versions, known, head, kept, above)
            if stands.done:
                return await self._done(versions, stands, head, kept)
            first, read = self._first
            if first == ANNOUNCE:
                continue
            if first == SETTLE:
                await versions.settle()
            elif first == RENEW:
                assert head is not None
                head = await self._renew(head, known, max(read.ballot, read.floor), attempts)
            else:
                above = await versions.keep(read)
                kept = None if above else read.payload

    def abandon(self, accepted: Head | None) -> None:
        """Report the references that this commit has added as possible garbage, except those of the accepted head. Call
        it when the commit has ended."""
        if self._garbage is None or self._head is None:
            return
        for attempt, back in self._renewed:
            if accepted is None or accepted.attempt != attempt:
                for names, kind in named_in(self._head):
                    self._garbage.failed(attempt, back, names, kind)

    async def _change(
        self, versions: History, known: Bucket, head: Head | None, kept: bytes | None, above: bytes
    ) -> Current:
        """Propose the head once, under a ballot above `above`, and return the register's value afterwards. Unless the
        result says `done`, `_first` names what must happen before the next proposal. `kept`: the payload that this
        commit has copied into history, None if none. Raises the error that `_judge` returns, Conflict if the condition
        could not be decided, and the errors of `Registers.change`."""
        change, announcement = self._head_change, self._announcement
        self._sent = False

        def judge(current: Current) -> Any:
            """Decide as `_judge`, but keep the value if the event is late (EVENT-2). Update `_first` and `_sent`."""
            said = self._judge(known, head, kept, current)
            if announcement is not None and isinstance(said, Assign) and announcement.is_late(current, said):
                self._first, said = (ANNOUNCE, current), Keep
            self._sent = self._sent or isinstance(said, Assign)
            return said

        attempt = b"" if head is None or self._referred is None else head.attempt
        try:
            return await self._replica.registers.change(
                versions.row, self._replica.attempts.while_open(attempt, judge), gate=known.generation,
                want_side=known.versioning != NEVER, above=above, follows=change.follows,
                operation=change.operation if announcement is None else announcement.operation,
            )  # fmt: skip
        except Unavailable as error:
            if change.conditions is None or error.code != "SlowDown":
                raise
            raise undecided() from error

    def _judge(self, known: Bucket, head: Head | None, kept: bytes | None, current: Current) -> Any:
        """Judge the value in the head's register for a proposal of `head`. Return the Assign of `head`, or an error to
        raise (Cancelled, Corrupt, the refusal of a condition). Or return Keep, and note in `_first` what must happen
        first: finishing a removal, getting a newer attempt, or copying the present version into history. `kept`: the
        payload that this commit has copied into history, None if none."""
        wanted = Assign(None if head is None else head.encode(), self._head_change.inline)
        conditions, keeps = self._head_change.conditions, known.versioning != NEVER
        if self._head_change.unless and current.names(self._head_change.unless):
            return Cancelled()
        if not keeps and conditions is None and (current.payload or b"").startswith(PLAIN_HEAD):
            return wanted  # a head of format 1 is a null version, so it need not be decoded
        try:
            old = decoded(current)
        except Corrupt as error:
            return error
        if isinstance(old, Unsettled):
            self._first = SETTLE, current
            return Keep
        found = None if old is None or old.is_marker else old
        if conditions is not None and (refusal := conditions.refusal(found)):
            return refusal
        if not keeps:
            return wanted
        assert head is not None
        if not _is_newer(head, current):
            self._first = RENEW, current
            return Keep
        if old is not None and current.payload != kept and _needs_keeping(old, head):
            self._first = KEEP, current
            return Keep
        return wanted

    async def _with_flags(self, known: Bucket, attempts: contextlib.ExitStack) -> Head | None:
        """Return the head with the flags and the lock that it gets in this bucket. For a deletion return a delete
        marker, or None in a bucket that never kept versions. A marker gets a new attempt in `attempts`. Raises Invalid
        for a lock in a bucket without locks."""
        change = self._head_change
        null = (
            0
            if known.versioning == ENABLED or (change.with_id and known.versioning != NEVER)
            else NULL_VERSION
        )
        if self._head is not None:
            head = self._head if change.restores else locked_as_due(known, self._head)
            return head if head.flags == null else head._replace(flags=null)
        if known.versioning == NEVER:
            return None
        now_us = await self._replica.env.clocks.stamp_us()
        attempt = attempts.enter_context(self._replica.attempts.one())
        more = fields.BATCH.into(None, change.batch)
        if change.moves:
            more = fields.WENT.into(fields.MOVED.into(None, True), change.went)
        if change.paired is not None:
            more = fields.PAIRED.into(more, (now_us, *change.paired))
        return Head(0, "", now_us, "", None, attempt, INLINE, b"", flags=DELETE_MARKER | null, more=more)

    async def _renew(self, head: Head, known: Bucket, above: bytes, attempts: contextlib.ExitStack) -> Head:
        """Return the head with a new attempt above the ballot `above`, after adding references to its chunks for it
        (VERSION-1). A head with chunks is renewed RENEWALS_MOST times at most. After that this raises Conflict if the
        change has conditions, otherwise Unavailable. Also raises as `Attempts.need_open`."""
        attempt = attempts.enter_context(self._replica.attempts.one(above))
        if self._referred is not None and self._head is not None:
            self._replica.attempts.need_open(head.attempt)
            if len(self._renewed) >= RENEWALS_MOST:
                raise undecided() if self._head_change.conditions else contended()
            back = known.objects(self._replica.epoch.partition_power).row_key(self._key)
            self._renewed.append((attempt, back))
            await self._refer(head, attempt, back)
            self._referred = known
            self._head = self._head._replace(attempt=attempt)
        return head._replace(attempt=attempt)

    async def _done(self, versions: History, stands: Current, head: Head | None, kept: bytes | None) -> Done:
        """Return the result of an operation that is done. `stands`: the register's value afterwards. The replaced
        version, if it is known, is reported as garbage, unless history keeps it or the new head has its chunks. If an
        earlier request did the operation, the event of this one is dropped."""
        if self._announcement is not None and not self._sent:
            self._announcement.done_before()
        if stands.payload != (None if head is None else head.encode()):
            # done by an earlier request, or replaced while this request did not know the outcome
            now = None if self._sent else decoded(stands)
            if isinstance(now, Head) and head is not None and self._has_same_bytes(now, head):
                return Done(now, None)
            if head is not None and not (self._sent or head.is_null or head.upload):
                # The id of the prepared head is that of no version.
                recent = [old for old in await versions.recent(MAX_SEARCHED) if not old.is_null]
                head = next((old for old in recent if self._has_same_bytes(old, head)), head)
            return Done(head, None, accepted=False)
        old = None if stands.replaced is None else decode_head(stands.replaced)
        if not isinstance(old, Head):
            return Done(head, None)
        same_chunks = head is not None and head.holder == old.holder
        if not old.flags & KEPT and stands.replaced != kept and not same_chunks:
            tell_replaced(self._garbage, old)
        return Done(head, None if old.is_marker else old)

    def _has_same_bytes(self, stored: Head, head: Head) -> bool:
        same_bytes = self._head_change.same_bytes
        if (stored.size, stored.is_marker) != (head.size, head.is_marker):
            return False
        return stored.etag == head.etag if same_bytes is None else same_bytes(stored)


def _is_newer(head: Head, current: Current) -> bool:
    """Whether a version's place is above all that the head has held, whatever the clocks say."""
    return head.place > max(current.ballot, current.floor)


def _needs_keeping(old: Head, new: Head) -> bool:
    """Whether `old` must be copied into history before `new` replaces it."""
    return not old.flags & KEPT and not (new.is_null and old.is_null)
