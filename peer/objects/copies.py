"""Copies and moves: an object gets another name, and as a rule its bytes stay where they are.

A copy adds references to the source's chunks for an attempt of its own, and has its head accepted like any other (`commit`).
So the source may be replaced, deleted or purged at any time afterwards. If source and target have different encryption keys,
the bytes pass through this peer and are stored again (`rekeying`). A move copies first, and then deletes the source if it is
still the object that was copied. So a crash in between leaves both, never none.
"""

import contextlib
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from atoll.errors import AtollError, Conflict, Lost, NotFound, invalid_argument
from peer.objects import callers, fields
from peer.objects.classes import class_of, labelled
from peer.objects.commit import CommitResult, HeadChange, QuotaScope
from peer.objects.conditions import Conditions
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.encryption.customer import CustomerKey
from peer.objects.fields import By, More
from peer.objects.heads import INLINE, NEVER, NULL_VERSION, Attributes, Bucket, Found, Head, stored_by
from peer.objects.layout import named_in
from peer.objects.names import check_key
from peer.objects.notifications import COPY
from peer.objects.upload import Sealed
from peer.objects.versions.history import decoded
from peer.objects.versions.locks import UNLOCKED, Lock
from peer.objects.writes import Writes
from peer.replication.registers.coordinator import Keep


class Changes(NamedTuple):
    """The properties that a copy does not take from its source. None takes the source's, {} removes them."""

    content_type: str | None = None
    metadata: dict[str, str] | None = None
    tags: dict[str, str] | None = None
    acl: str = ""
    lock: Lock = UNLOCKED
    sums: dict[str, str] | None = None
    storage_class: str | None = None
    envelope: bytes = b""
    """Replaces `sums` if the source uses SSE-C."""
    more: More | None = None
    """Optional fields that the copy gets, whatever its source has."""
    by: By = By.COPY

    def applied_to(self, source: Head) -> Attributes:
        carried = fields.carried(source.more, self.by)
        more = fields.merged(
            fields.without(carried, fields.CLASS),
            labelled(self.storage_class or class_of(carried)),
            self.lock.into(fields.ACL.into(None, self.acl)),
            self.more,
        )
        return Attributes(
            source.content_type if self.content_type is None else self.content_type,
            source.metadata if self.metadata is None else self.metadata,
            source.tags if self.tags is None else self.tags,
            Sealed(None, self.sums, self.envelope).into(more),
        )


UNCHANGED = Changes()


class Moved(NamedTuple):
    """The result of a move. The source is not `removed` if it changed meanwhile, if a retry finds the target changed,
    or if its key is contended."""

    head: Head
    removed: bool


class Copies:
    def __init__(
        self, writes: Writes, report_loss: Callable[[Found, Lost], Awaitable[AtollError]] | None = None
    ) -> None:
        """`report_loss` records that a source has lost a chunk, and returns the error to raise."""
        self._writes = writes
        self._report_loss = report_loss

    async def _reporting_loss[T](self, source: Found, work: Awaitable[T]) -> T:
        try:
            return await work
        except Lost as error:
            if self._report_loss is None:
                raise
            raise await self._report_loss(source, error) from error

    async def copy(
        self, source: Found, bucket: str, key: bytes, changes: Changes = UNCHANGED, *,
        conditions: Conditions | None = None, operation: bytes = b"",
    ) -> Head:  # fmt: skip
        """Copy `source`, possibly onto itself. It must include its inline bytes. `conditions` apply to the target."""
        done = await self.commit(
            source, bucket, key, changes, conditions, operation, replaces=key == source.key
        )
        assert done.head is not None
        return done.head

    async def commit(
        self, source: Found, bucket: str, key: bytes, changes: Changes, conditions: Conditions | None,
        operation: bytes = b"", *, replaces: bool = False, gains: QuotaScope = "all",
        last: Callable[[HeadChange], Awaitable[HeadChange]] | None = None,
    ) -> CommitResult:  # fmt: skip
        """Like `copy`. `last` may amend the change once the bytes are stored. `replaces`: the source will be
        overwritten or deleted, so no quota is needed within an unversioned bucket."""
        check_key(key)
        writes = self._writes
        known, cipher = await writes.buckets.find(bucket, cached=True), None
        shares_chunks = source.head.kind != INLINE and KeyId(
            source.bucket_id, source.head.key_number
        ).matches(KeyId.of(known))
        if not shares_chunks:  # otherwise no key is needed, and none is opened
            known, cipher = await writes.find_with_cipher(bucket)
        back = known.objects(writes.power).row_key(key)
        allowance = await writes.allowance(known, callers.payer(), gains)
        with allowance, contextlib.ExitStack() as attempts:
            if cipher is not None:
                writes.rekeying.keys.keep(KeyId.of(known), cipher, until=attempts)
            if not (replaces and source.bucket_id == known.id and known.versioning == NEVER):
                await allowance.need(source.head.size, 1)
            attempt = attempts.enter_context(writes.replica.attempts.one())
            now_us = await writes.replica.env.clocks.stamp_us()
            head = self._new_head(source.head, changes, attempt)._replace(modified_us=now_us)
            born_us = source.head.born_us if changes.by in By.RENAME | By.REWIND else 0
            if (source.bucket_id, source.key) == (known.id, key):  # a restored file is the same file
                head, born_us = head.with_share_id(source.head.share_id), source.head.born_us
                if known.versioning != NEVER:
                    head = head._replace(more=fields.CONTINUES.into(head.more, source.head.place))
            old, new, side = KeyId(source.bucket_id, head.key_number), KeyId.of(known), source.inline
            if head.kind == INLINE:
                if isinstance(source.customer, CustomerKey):  # the copy keeps that key
                    side = source.customer.stream(head.envelope).update(side or b"")
                side, salt = await writes.rekeying.inline(side or b"", new)
                head = head._replace(key_number=new.number, salt=salt)
            elif not old.matches(new):
                compress = writes.rekeying.compresses(known, needs_key=head.needs_key)
                head, side = await self._reporting_loss(
                    source, writes.rekeying.head(head, None, old, new, attempt, back, compress=compress)
                )
            accepted: Head | None = None
            try:
                if head.kind != INLINE and old.matches(new):
                    await self._reporting_loss(source, writes.refer(head, attempt, back))
                change = HeadChange(head, side, conditions, operation, how=COPY, gains=gains, born_us=born_us)
                if last is not None:
                    change = await last(change)
                done = await writes.commit(bucket, key, change, attempts, known)
                accepted = done.head if done.accepted else None
                return done
            finally:
                if head.kind != INLINE and (accepted is None or accepted.attempt != attempt):
                    writes.abandon(attempt, back, named_in(head))

    async def move(
        self, source: Found, bucket: str, key: bytes, changes: Changes = UNCHANGED, *,
        conditions: Conditions | None = None, operation: bytes = b"", deletes: bool = False,
    ) -> Moved:  # fmt: skip
        """Copy a current version without its ACL and lock, then delete it. The copy stays even if the deletion raises.
        With `deletes`, the delete marker does not record that the object has moved."""
        check_move(source, bucket, key)
        done = await self.commit(source, bucket, key, changes, conditions, operation, replaces=True)
        head = done.head
        assert head is not None
        if not (done.accepted and head.described == self._new_head(source.head, changes, b"").described):
            # An earlier request with this operation id may have copied a source that was replaced since.
            return Moved(await self.made_by(bucket, key, operation) or head, False)
        unchanged = Conditions(judged=source.head)
        with contextlib.ExitStack() as attempts:
            try:
                deletion = HeadChange(None, None, unchanged, operation, moves=not deletes)
                await self._writes.commit(source.bucket, source.key, deletion, attempts)
            except Conflict, NotFound:
                return Moved(head, False)
        return Moved(head, True)

    async def made_by(self, bucket: str, key: bytes, operation: bytes) -> Head | None:
        """Return the current object if `operation` is among the key's last 16 changes, even if it is not the latest.
        This detects the retry of a move, whose source is already gone."""
        if not operation:
            return None

        async def read(known: Bucket) -> Head | None:
            row = known.objects(self._writes.power).row_key(key)
            registers = self._writes.replica.registers
            result = await registers.change(row, lambda _: Keep, gate=known.generation, operation=operation)
            head = decoded(result) if result.done else None
            return head if isinstance(head, Head) and not head.is_marker else None

        return await self._writes.in_bucket(bucket, read)

    def _new_head(self, head: Head, changes: Changes, attempt: bytes) -> Head:
        """Return the head of the copy. The caller sets its modification time."""
        attributes = changes.applied_to(head)
        user = fields.USER.of(head.more) if changes.by in fields.USER.carried else callers.payer()
        more = attributes.more
        if changes.by not in fields.AUTHOR.carried:
            more = fields.AUTHOR.into(more, callers.author())
        more = stored_by(user or b"", fields.ending_with(more, fields.ACL, fields.LOCK))
        return head._replace(
            attempt=attempt, flags=NULL_VERSION, upload=b"", content_type=attributes.content_type,
            metadata=attributes.metadata or None, tags=attributes.tags or None, more=more,
        )  # fmt: skip


def check_move(source: Found, bucket: str, key: bytes) -> None:
    if (source.bucket, source.key) == (bucket, key):
        raise invalid_argument("source and target of a move are the same object")
