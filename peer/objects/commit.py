"""The commit of a head: the only way in which a key gets a new current version.

A put, a finished upload, a copy and a deletion prepare their head in different ways. `Commit.run` then proposes it.
Depending on the register's current value, something else may have to happen first:

    an unsettled head                        the removal is finished (VERSION-5)
    a condition that does not hold           the refusal is raised
    an object with another share id          the new version takes that id (GUEST-8)
    a ballot above the new version's place   the new version gets an attempt above it, with references to its chunks
                                             (VERSION-1)
    a version that the bucket keeps          it is copied into history (VERSION-2, VERSION-3)
    a ballot above the place of the event,   the event is announced again (EVENT-2, EVENT-3, if a rule of the bucket
    or a history without its operations      matches)

If nothing is left to do, the new head is accepted; at that moment the operation takes effect. In a bucket that never kept
versions only the condition is judged, and one change is enough.
"""

import contextlib
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Literal

from atoll.errors import Conflict, Corrupt, Unavailable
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
    Bucket,
    Destination,
    Head,
    Unsettled,
    decode_head,
)
from peer.objects.layout import named_in
from peer.objects.notifications import COMPLETE, PUT
from peer.objects.pages import MAX_LIMIT
from peer.objects.versions.history import (
    GarbageSink,
    History,
    contended,
    decoded,
    deletion_before,
    report_replaced,
)
from peer.objects.versions.locks import with_default_retention
from peer.objects.versions.replaced import with_replaced
from peer.replication.ballot import NONE, counter_of
from peer.replication.registers.coordinator import BUDGET_S, Assign, Current, Forgotten, Keep
from peer.replication.replica import Replica

MAX_SEARCHED = 32
"""How many history rows are searched for an earlier try's version; more than the operations that a register remembers."""
MIN_STEPS = 8
"""A commit may take this many steps even after its deadline, because new references to a large object take long."""
SETTLE, INHERIT, RENEW, KEEP, ANNOUNCE = "settle", "inherit", "renew", "keep", "announce"

QuotaScope = Literal["all", "bucket", "none", "rewind"]
"""The quotas that a new version is charged to. "all" is bucket, tenant and user; "rewind" allows twice those quotas."""
Refer = Callable[[Head, bytes, bytes], Awaitable[None]]
"""refer(head, attempt, back pointer) adds references to all chunks of a head."""


@dataclass(frozen=True, slots=True)
class HeadChange:
    """The new value of a key. Without `head` the key is deleted.

    `operation`: the change is skipped if this id is among the key's last 16 changes. `unless`: Cancelled is raised if
    this id is. `follows`: see `Registers.change`. `how`: the S3 event type, such as "Put" or "Copy".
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
    passed: bool = False
    """`fields.PASSED` of the delete marker."""
    paired: tuple[str, bytes] | None = None
    """For the delete marker of a rewind."""
    with_id: bool = False
    """Whether the new version or marker gets a version id also while versioning is suspended."""
    gains: QuotaScope = "all"
    silent: bool = False
    """Whether it makes no event and gets no default retention, like a version from a backup."""
    born_us: int = 0
    """`Head.born_us` of the version that it renames or restores."""
    same_bytes: Callable[[Head], bool] | None = None
    """Tests whether a head from an earlier try has the same bytes as `head`. By default ETags are compared."""
    began: bytes = NONE
    """A ballot below every try of `operation` and `unless`. If the purge floor has reached it, their ids may have been
    purged (FLOOR-4), so Forgotten is raised."""


class Cancelled(Conflict):
    code = "OperationAborted"
    status = 409

    def __init__(self) -> None:
        super().__init__("another request cancelled this one")


@dataclass(frozen=True, slots=True)
class CommitResult:
    head: Head | None
    """The accepted head or delete marker; None for a deletion without marker. If `accepted` is False, this is the
    version that an earlier try created if history has it, and otherwise the proposed head."""
    found: Head | None
    """The replaced object. None if there was none, if it is unknown, or if an earlier try did the operation."""
    accepted: bool = True
    """False if the operation was done, but its result is not current any more."""


class Commit:
    def __init__(
        self, replica: Replica, refer: Refer, garbage: GarbageSink | None, events: Events, key: bytes, change: HeadChange,
        referred: Bucket | None = None,
    ) -> None:  # fmt: skip
        """`referred`: the bucket for which the head's chunks already have references."""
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
        self._next_step: tuple[str, Current]
        """The step that must precede the next proposal, and the register's value that requires it."""
        self._proposed = False
        """Whether the last change proposed the head. If not, and the operation is done, an earlier request did it."""
        self._recorded: dict[bytes | None, Head] = {}
        """The heads that the last change proposed, by their payloads. They differ in what they replace."""
        self._announcement: Announcement | None = None
        self._inherited = b""
        """The share id of the object that the last proposal would have replaced."""

    async def run(self, known: Bucket, attempts: contextlib.ExitStack) -> CommitResult:
        """Commit the head, and queue its event. After ShardGateRefused, call this again with a fresh bucket record."""
        how = COMPLETE if self._head is not None and self._head.upload else self._head_change.how
        if not self._head_change.silent:
            self._announcement = self._events.of(known, self._key, self._head_change.operation, how)
        versions = History(self._replica, known, self._key, self._garbage)
        try:
            async with self._replica.registers.turn(versions.row) as turn:
                run = partial(self._run, versions, known, attempts, turn.until_s + BUDGET_S)
                return await (run() if self._announcement is None else self._announcement.around(run))
        except Unavailable as error:
            if self._head_change.conditions is None or error.code != "SlowDown":
                raise
            raise undecided() from error

    async def _run(
        self, versions: History, known: Bucket, attempts: contextlib.ExitStack, until_s: float
    ) -> CommitResult:
        head = await self._prepare_head(known, attempts)
        if head is not None and self._referred is not None and self._referred.id != known.id:
            head = await self._renew(head, known, NONE, attempts)  # the bucket was deleted and created again
        kept: Current | None = None
        above = NONE
        steps = 0
        while True:
            if head is not None and known.versioning != NEVER:
                above = max(above, head.place)
            if self._announcement is not None:
                above = max(above, await self._announcement.announce(head))
            result = await self._change(versions, known, head, kept, above)
            if result.done:
                return await self._finish(versions, result, self._recorded.get(result.payload, head), kept)
            step, read = self._next_step
            steps += 1
            if steps > MIN_STEPS and self._replica.env.awake.now() > until_s:
                raise contended()
            if step == ANNOUNCE:
                continue
            if step == SETTLE:
                await versions.settle()
            elif step == INHERIT:
                assert head is not None
                head = head.with_share_id(await self._share_id(versions))
            elif step == RENEW:
                assert head is not None
                head = await self._renew(head, known, max(read.ballot, read.floor), attempts)
            else:
                above = await versions.keep(read)
                kept = None if above else read

    def abandon(self, accepted: Head | None) -> None:
        """After the commit, report the references that it added as possible garbage, except the accepted head's."""
        if self._garbage is None or self._head is None:
            return
        for attempt, back in self._renewed:
            if accepted is None or accepted.attempt != attempt:
                for names, kind in named_in(self._head):
                    self._garbage.failed(attempt, back, names, kind)

    async def _change(
        self, versions: History, known: Bucket, head: Head | None, kept: Current | None, above: bytes
    ) -> Current:
        """Propose the head once. Unless the result is `done`, `_next_step` says what to do before the next proposal."""
        change, announcement = self._head_change, self._announcement
        self._proposed, self._recorded = False, {}

        def judge(current: Current) -> Any:
            verdict = self._judge(known, head, kept, current)
            if (
                announcement is not None
                and isinstance(verdict, Assign)
                and announcement.is_late(current, verdict)
            ):
                self._next_step, verdict = (ANNOUNCE, current), Keep
            self._proposed = self._proposed or isinstance(verdict, Assign)
            return verdict

        attempt = b"" if head is None or self._referred is None else head.attempt
        return await self._replica.registers.change(
            versions.row, self._replica.attempts.while_open(attempt, judge), gate=known.generation,
            want_side=known.versioning != NEVER, above=max(above, change.began), follows=change.follows,
            operation=change.operation if announcement is None else announcement.operation,
        )  # fmt: skip

    def _judge(self, known: Bucket, head: Head | None, kept: Current | None, current: Current) -> Any:
        """`kept`: the head that this commit has already copied into history."""
        change = self._head_change
        if change.began and current.floor >= change.began:
            return Forgotten("this change may have been made already, and deleted since; read the key")
        if change.unless and current.names(change.unless):
            return Cancelled()
        try:
            old = decoded(current)
        except Corrupt as error:
            return error
        if isinstance(old, Unsettled):
            self._next_step = SETTLE, current
            return Keep
        existing = None if old is None or old.is_marker else old
        if change.conditions is not None and (refusal := change.conditions.refusal(existing)):
            return refusal
        if self._must_inherit(existing.share_id if existing else b"", current):
            return Keep
        if head is None:
            return Assign(None)
        if existing is not None and not (head.is_marker or existing.is_implied):
            head = head.overwriting(existing)
        if known.versioning == NEVER:
            return self._assigning(head)
        return self._judge_version(head, old, kept, current)

    def _judge_version(self, head: Head, old: Head | None, kept: Current | None, current: Current) -> Any:
        """A new version must lie above the old one (VERSION-1), which history may have to keep first (VERSION-2)."""
        if not _is_newer(head, current):
            self._next_step = RENEW, current
            return Keep
        is_copied = kept is not None and kept.value == current.value  # its operations, too (VERSION-2)
        if old is not None and not is_copied and _needs_keeping(old, head):
            self._next_step = KEEP, current
            return Keep
        emptied_us, born_us = counter_of(current.ballot), self._head_change.born_us
        return self._assigning(with_replaced(head, old, emptied_us=emptied_us, source_born_us=born_us))

    def _assigning(self, head: Head) -> Assign:
        payload = head.encode()
        self._recorded[payload] = head
        return Assign(payload, self._head_change.inline)

    def _must_inherit(self, share_id: bytes, current: Current) -> bool:
        """Whether the head must first take the replaced object's share id; if so, that is the next step. Each try asks
        again, because an id from an earlier try would revive the links of an object that was deleted since."""
        if self._head is None or share_id == self._inherited:
            return False
        self._inherited, self._next_step = share_id, (INHERIT, current)
        return True

    async def _share_id(self, versions: History) -> bytes:
        """That of the replaced object, unless the head is a restore of another file; else the head's own."""
        assert self._head is not None
        continued = fields.CONTINUES.of(self._head.more)
        if self._inherited and continued:
            replaced = decoded(self._next_step[1])
            assert isinstance(replaced, Head)
            heads = [replaced, *await versions.recent(MAX_LIMIT)]
            if deletion_before(replaced.place, heads) != deletion_before(continued, heads):
                return self._head.share_id
        return self._inherited or self._head.share_id

    async def _prepare_head(self, known: Bucket, attempts: contextlib.ExitStack) -> Head | None:
        """Return the head with this bucket's flags and default retention; for a deletion, a delete marker or None."""
        change = self._head_change
        null = (
            0
            if known.versioning == ENABLED or (change.with_id and known.versioning != NEVER)
            else NULL_VERSION
        )
        if self._head is not None:
            head = self._head if change.silent else with_default_retention(known, self._head)
            return head if head.flags == null else head._replace(flags=null)
        if known.versioning == NEVER:
            return None
        now_us = await self._replica.env.clocks.stamp_us()
        attempt = attempts.enter_context(self._replica.attempts.one())
        more = fields.PASSED.into(fields.BATCH.into(None, change.batch), change.passed)
        if change.moves:
            more = fields.WENT.into(fields.MOVED.into(more, True), change.went)
        if change.paired is not None:
            more = fields.PAIRED.into(more, (now_us, *change.paired))
        return Head(0, "", now_us, "", None, attempt, INLINE, b"", flags=DELETE_MARKER | null, more=more)

    async def _renew(self, head: Head, known: Bucket, above: bytes, attempts: contextlib.ExitStack) -> Head:
        """Give the head a new attempt above the ballot `above`, with its own references to the chunks (VERSION-1)."""
        attempt = attempts.enter_context(self._replica.attempts.one(above))
        if self._referred is not None and self._head is not None:
            self._replica.attempts.need_open(head.attempt)
            back = known.objects(self._replica.epoch.partition_power).row_key(self._key)
            self._renewed.append((attempt, back))
            await self._refer(head, attempt, back)
            self._referred = known
            self._head = self._head._replace(attempt=attempt)
        return head._replace(attempt=attempt)

    async def _finish(
        self, versions: History, result: Current, head: Head | None, kept: Current | None
    ) -> CommitResult:
        if self._announcement is not None and self._proposed:
            self._announcement.made(result.value)
        elif self._announcement is not None:
            self._announcement.done_before()
        if result.payload == (None if head is None else head.encode()):
            return self._accepted(result, head, kept)
        if head is None or self._proposed:  # perhaps replaced while this request did not know the outcome
            return CommitResult(head, None, accepted=False)
        return await self._done_earlier(versions, result, head)

    async def _done_earlier(self, versions: History, result: Current, head: Head) -> CommitResult:
        """Find the version that an earlier request for the same operation created. `head` itself was never stored."""
        stored = decoded(result)
        if isinstance(stored, Head) and self._has_same_bytes(stored, head):
            return CommitResult(stored, None)
        if not (head.is_null or head.upload):
            recent = [old for old in await versions.recent(MAX_SEARCHED) if not old.is_null]
            head = next((old for old in recent if self._has_same_bytes(old, head)), head)
        return CommitResult(head, None, accepted=False)

    def _accepted(self, result: Current, head: Head | None, kept: Current | None) -> CommitResult:
        """The replaced version becomes garbage, unless history or the new head still needs its chunks."""
        old = None if result.replaced is None else decode_head(result.replaced)
        if not isinstance(old, Head):
            return CommitResult(head, None)
        same_chunks = head is not None and head.holder == old.holder
        is_copied = kept is not None and kept.payload == result.replaced
        if not old.flags & KEPT and not is_copied and not same_chunks:
            report_replaced(self._garbage, old)
        return CommitResult(head, None if old.is_marker else old)

    def _has_same_bytes(self, stored: Head, head: Head) -> bool:
        same_bytes = self._head_change.same_bytes
        if (stored.size, stored.is_marker) != (head.size, head.is_marker):
            return False
        return stored.etag == head.etag if same_bytes is None else same_bytes(stored)


def _is_newer(head: Head, current: Current) -> bool:
    """Whether a version's place is above every earlier value of the register, regardless of clocks."""
    return head.place > max(current.ballot, current.floor)


def _needs_keeping(old: Head, new: Head) -> bool:
    return not old.flags & KEPT and not (new.is_null and old.is_null)
