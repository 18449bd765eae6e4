"""Copies and moves: an object gets another name, and as a rule its bytes stay where they are.

A copy adds references to the source's chunks for an attempt of its own, and has its head accepted like any other (`commit`).
So the source may be replaced, deleted or purged at any time afterwards. If source and target have different encryption keys,
the bytes pass through this peer and are stored again (`rekeying`). A move copies first, and then deletes the source if it is
still the object that was copied. So a crash in between leaves both, never none.
"""

from __future__ import annotations

import contextlib
from collections.abc import Awaitable, Callable
from typing import NamedTuple, TypeVar

from peer.errors import AtollError, Conflict, Lost, NotFound, invalid_argument
from peer.objects import callers, fields
from peer.objects.classes import class_of, labelled
from peer.objects.commit import Done, Gains, HeadChange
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

T = TypeVar("T")


class Changes(NamedTuple):
    """The properties that a copy does not take from its source. None takes the source's, {} removes them."""

    content_type: str | None = None
    metadata: dict[str, str] | None = None
    tags: dict[str, str] | None = None
    acl: str = ""
    lock: Lock = UNLOCKED
    sums: dict[str, str] | None = None
    """The checksums of the source's bytes, by algorithm."""
    storage_class: str | None = None
    envelope: bytes = b""
    """In place of `sums`, if the source is encrypted with a key of the client."""
    more: More | None = None
    """Optional fields that the copy gets, whatever its source has."""
    by: By = By.COPY
    """Decides which of the source's optional fields are carried over."""

    def applied_to(self, source: Head) -> Attributes:
        """The attributes of the copy."""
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
    """The result of a move. `removed`: whether the source was deleted. It stays if it was replaced or changed
    meanwhile, if a retry finds the target changed, or if other requests keep changing its key."""

    head: Head
    removed: bool


class Copies:
    """Copies and moves objects; one for each peer."""

    def __init__(
        self, writes: Writes, admitted: Callable[[Found, Lost], Awaitable[AtollError]] | None = None
    ) -> None:
        """`admitted` returns the error for a source that has lost a chunk."""
        self._writes = writes
        self._admitted = admitted

    async def _reading(self, source: Found, work: Awaitable[T]) -> T:
        try:
            return await work
        except Lost as error:
            if self._admitted is None:
                raise
            raise await self._admitted(source, error) from error

    async def copy(
        self, source: Found, bucket: str, key: bytes, changes: Changes = UNCHANGED, *,
        conditions: Conditions | None = None, operation: bytes = b"",
    ) -> Head:  # fmt: skip
        """Copy `source` to `bucket` and `key`, which may be its own name. Return the head of the copy. `source` must
        have its inline bytes. `conditions` apply to the target. `operation`: the id of this copy, so that it is not
        done twice (`HeadChange`). In a bucket that never kept versions, a copy onto itself needs no quota. Raises as
        `Objects.write`, and Unavailable or Corrupt if the source's bytes are gone."""
        done = await self.commit(
            source, bucket, key, changes, conditions, operation, replaces=key == source.key
        )
        assert done.head is not None
        return done.head

    async def commit(
        self, source: Found, bucket: str, key: bytes, changes: Changes, conditions: Conditions | None,
        operation: bytes = b"", *, replaces: bool = False, gains: Gains = "all",
        last: Callable[[HeadChange], Awaitable[HeadChange]] | None = None,
    ) -> Done:  # fmt: skip
        """Do the work of `copy`, and return the result of the commit, which tells whether its head is current.
        `replaces`: the source is overwritten or deleted, so no quota is needed within a bucket that never kept versions.
        `last` may alter the change when the bytes are ready."""
        check_key(key)
        writes = self._writes
        known = await writes.buckets.find(bucket)
        back = known.objects(writes.power).row_key(key)
        allowance = await writes.allowance(known, callers.payer(), gains)
        with allowance, contextlib.ExitStack() as attempts:
            if not (replaces and source.bucket_id == known.id and known.versioning == NEVER):
                await allowance.need(source.head.size, 1)
            attempt = attempts.enter_context(writes.replica.attempts.one())
            now_us = await writes.replica.env.clocks.stamp_us()
            head = writes.allowed(self._changed(source.head, changes, attempt)._replace(modified_us=now_us))
            old, new, side = KeyId(source.bucket_id, head.key_number), KeyId.of(known), source.inline
            if head.kind == INLINE:
                if isinstance(source.customer, CustomerKey):  # the copy keeps that key
                    side = source.customer.stream(head.envelope).update(side or b"")
                side, salt = await writes.rekeying.inline(side or b"", new)
                head = writes.allowed(head._replace(key_number=new.number, salt=salt))
            elif not old.is_as(new):
                compress = writes.rekeying.compresses(known, needs_key=head.needs_key)
                head, side = await self._reading(
                    source, writes.rekeying.head(head, None, old, new, attempt, back, compress=compress)
                )
                writes.allowed(head)
            accepted: Head | None = None
            try:
                if head.kind != INLINE and old.is_as(new):
                    await self._reading(source, writes.refer(head, attempt, back))
                change = HeadChange(head, side, conditions, operation, how=COPY, gains=gains)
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
        """Copy `source`, a current version, then delete it unless it has changed or other requests keep changing its
        key. In a bucket with versions, a delete marker only hides it. The copy gets neither its ACL nor its lock.
        `conditions` apply to the target. Raises Invalid if source and target are the same, and as `copy`; the source is
        untouched then. The copy stays even if the deletion raises. If `operation` has made the copy before, the source
        is deleted only if the target still equals it. `deletes`: the marker does not say that the object has moved."""
        check_move(source, bucket, key)
        done = await self.commit(source, bucket, key, changes, conditions, operation, replaces=True)
        head = done.head
        assert head is not None
        if not (done.accepted and head.described == self._changed(source.head, changes, b"").described):
            # An earlier request with this operation id may have copied a source that was replaced since.
            return Moved(await self.made_by(bucket, key, operation) or head, False)
        same = Conditions(judged=source.head)
        with contextlib.ExitStack() as attempts:
            try:
                deletion = HeadChange(None, None, same, operation, moves=not deletes)
                await self._writes.commit(source.bucket, source.key, deletion, attempts)
            except (Conflict, NotFound):
                return Moved(head, False)
        return Moved(head, True)

    async def made_by(self, bucket: str, key: bytes, operation: bytes) -> Head | None:
        """Return the object of this name if `operation` is among the last 16 that changed the key, else None. The
        object may stem from a later operation. This recognizes a move that a client repeats because the answer was
        lost: its source is already gone."""
        if not operation:
            return None

        async def look(known: Bucket) -> Head | None:
            """Return the key's current object if its register remembers `operation`, else None."""
            row = known.objects(self._writes.power).row_key(key)
            registers = self._writes.replica.registers
            stands = await registers.change(row, lambda _: Keep, gate=known.generation, operation=operation)
            head = decoded(stands) if stands.done else None
            return head if isinstance(head, Head) and not head.is_marker else None

        return await self._writes.in_bucket(bucket, look)

    def _changed(self, head: Head, changes: Changes, attempt: bytes) -> Head:
        """Return the head of the copy: the source's `head` with `changes`, as a new version, not yet dated."""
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
    """Raise Invalid if source and target are the same."""
    if (source.bucket, source.key) == (bucket, key):
        raise invalid_argument("source and target of a move are the same object")
