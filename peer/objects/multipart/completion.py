"""The completion of an upload in parts. It makes the object exactly once, even if peers die or several peers complete it.

The **moment** at which it takes effect is the change of the object's head. The id of that operation is computed from the
upload's id and from `tried`, a ballot that the upload's row holds from the beginning of the completion on. If several peers
complete one upload at once, one has its head accepted, and the others find the operation done (REG-4).

COMPLETE-1  The upload's row says `COMPLETING`, with `tried`, before the head is proposed. `tried` changes only if that
    operation was not done and never will be. Either the peer that began it has seen it fail, and no other peer had joined;
    or it was cancelled.
COMPLETE-2  An upload is aborted during its completion only after the completion was cancelled. A cancellation changes the
    head's register: it leaves the value as it is, but adds an operation of its own to the history. The function that decides
    about a completion's change of the head refuses if it finds that operation.
COMPLETE-3  The parts are read before the upload's row is claimed, and their chunks get references meanwhile. An ended
    upload loses its parts only after its row, so a claim that succeeds shows that none was missing for that reason.

A peer that works at a completion renews the upload's row every RENEW_S. If no peer has done so for STALE_S, parts and an
abort are accepted again. If a peer was still at work, its client gets an error. So clocks do not decide what is stored.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from blake3 import blake3

from peer.base.etag import etag_of_parts
from peer.errors import AtollError, Corrupt, Invalid, Unavailable, UnknownOutcome
from peer.objects import fields
from peer.objects.commit import Cancelled, HeadChange
from peer.objects.conditions import Conditions
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.encryption.customer import CustomerKey, check
from peer.objects.fields import By, More
from peer.objects.heads import NEVER, PIECE_MANIFESTS, Bucket, Head, envelope_in, stored_by
from peer.objects.layout import MANIFESTS_IN_HEAD, Lists, Pieces, in_manifest, is_packed, is_sized, too_large
from peer.objects.metadata import with_own
from peer.objects.multipart.parts import (
    COMPLETING,
    LIST_IN_HEAD,
    OPEN,
    Part,
    PartRecord,
    UploadRecord,
    UploadRows,
    encode_parts,
    no_such_upload,
)
from peer.objects.upload import REFERRED_AT_ONCE, Sealed, Uploads
from peer.objects.writes import Writes
from peer.replication.ballot import counter_of
from peer.replication.env import Env
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.replica import Replica

RENEW_S: Final = 20.0
STALE_S: Final = 60.0
PAGE: Final = 1000
HISTORY_MOST: Final = 100
"""How many old versions are searched for the object that an upload made."""


class RequestedPart(NamedTuple):
    """A part that the client wants in the object. `sums`: checksums that it must have."""

    number: int
    etag: str
    sums: dict[str, str] | None = None


UploadSeal = Callable[[UploadRecord, Sequence[Part]], Sealed]
"""Called with the upload's record and its parts before the head is committed. Returns the object's ETag and checksums. If
it raises, nothing is committed."""


class _Seen(NamedTuple):
    """What a completion reads before it changes anything. `follows`: the newest operation of the object's head."""

    known: Bucket
    record: UploadRecord
    follows: bytes
    parts: dict[int, PartRecord]


def is_stale(record: UploadRecord, env: Env) -> bool:
    """Whether no peer has renewed the upload's row for STALE_S, so that its completion counts as abandoned. A time far
    in the future counts, too: it was set by a wrong clock, and would otherwise block the upload until that time."""
    return abs(env.wall_us() - counter_of(record.renewed)) > STALE_S * 1e6


def _operation(upload: bytes, tried: bytes, what: bytes = b"") -> bytes:
    """Return the id of the operation that completes an upload. `tried`: the ballot at which that completion began. With
    `what`, such as b"cancel", return the id of that operation on the completion instead."""
    return blake3(upload + tried + what).digest()[:8]


class Completion:
    """One request to complete an upload. `upload`: its id as bytes. `least_bytes`: the least size of every part except
    the last. `own`: replaces the user's metadata that the upload was begun with; None keeps it."""

    def __init__(
        self, writes: Writes, uploads: Uploads, bucket: str, key: bytes, upload: bytes, conditions: Conditions | None,
        least_bytes: int, seal: UploadSeal | None, own: dict[str, str] | None = None, customer: CustomerKey | None = None,
    ) -> None:  # fmt: skip
        self._writes = writes
        self._uploads = uploads
        self._replica = writes.replica
        self._env = writes.replica.env
        self._bucket = bucket
        self._key = key
        self._upload = upload
        self._conditions = conditions
        self._least_bytes = least_bytes
        self._seal = seal
        self._own = own
        self._customer = customer
        self._record: UploadRecord
        self._claiming: asyncio.Task[None]
        self._alone = False
        """Whether this peer began the completion, and no other one joined."""
        self._renewed_s = 0.0

    async def run(self, wanted: Sequence[RequestedPart] | None) -> Head:
        """Complete the upload with these parts, None for all. Return the object's head, even if an earlier request made
        it. If the upload's row is gone, `wanted` is ignored, and the head is the one that `made_by` finds. The caller
        removes the upload's rows afterwards.

        Raises as `Multipart.complete`, and what `seal` raises. After an AtollError other than UnknownOutcome, it tries
        to reopen the upload for parts, if this request began the completion and no other joined."""
        seen = await self._writes.in_bucket(self._bucket, self._look)
        if seen is None:
            return await self._writes.in_bucket(self._bucket, self._made)
        if self._customer is not None:
            check(envelope_in(seen.record.more), self._customer)
        try:
            chosen = self._chosen(seen.parts, wanted)
            async with self._claimed(seen):
                return await self._make(seen.known, chosen)
        except Cancelled:
            if not await self._writes.in_bucket(self._bucket, self._reopen_cancelled):
                return await self._writes.in_bucket(self._bucket, self._made)
            raise Unavailable("another peer took the completion over; try again") from None
        except UnknownOutcome:
            raise
        except AtollError as error:
            with contextlib.suppress(AtollError):
                if self._alone:
                    await self._writes.in_bucket(self._bucket, self._reopen)
                if not isinstance(
                    error, Unavailable
                ):  # another request may have made it, and removed the parts
                    return await self._writes.in_bucket(self._bucket, self._made)
            raise

    async def _made(self, known: Bucket) -> Head:
        """Return the object that another request has made of the upload. Raises NotFound if there is none."""
        made = await made_by(self._writes, known, self._key, self._upload)
        if made is None:
            raise no_such_upload()
        return made

    def _rows(self, known: Bucket) -> UploadRows:
        """Return the accessor of this upload's row and parts in the bucket `known`."""
        return UploadRows(self._replica, known, self._key, self._upload, self._writes.garbage)

    # --- the upload's row

    async def _look(self, known: Bucket) -> _Seen | None:
        """Read the upload's row, its parts and the object's head at the same time. None if the upload is gone."""
        rows = self._rows(known)
        follows = self._env.spawn(_newest_operation(self._replica, rows), "completion")
        parts = self._env.spawn(self._stored(rows), "completion")
        try:
            record = await rows.read()
            return None if record is None else _Seen(known, record, await follows, await parts)
        finally:
            follows.cancel()
            parts.cancel()
            await asyncio.gather(follows, parts, return_exceptions=True)

    @contextlib.asynccontextmanager
    async def _claimed(self, seen: _Seen) -> AsyncIterator[None]:
        """Claim the upload while the `with` block runs, which must await `_claiming` before it proposes the head
        (COMPLETE-1). If the block fails, the claim is waited for, so that it can be undone."""
        self._record, self._renewed_s = seen.record, self._env.now()
        claim = self._writes.in_bucket(self._bucket, lambda known: self._claim(known, seen))
        self._claiming = self._env.spawn(claim, "completion")
        try:
            yield
        except AtollError:
            await self._claiming
            raise
        finally:
            self._claiming.cancel()

    async def _claim(self, known: Bucket, seen: _Seen) -> None:
        """Begin the completion, or join one that has begun (COMPLETE-1). Raises Cancelled if the upload is gone."""
        rows = self._rows(known)
        record: UploadRecord | None = seen.record
        while record is not None:
            now = self._replica.registers.clock.next()
            begins = record.state == OPEN
            if begins:
                claimed = record._replace(state=COMPLETING, renewed=now, tried=now, follows=seen.follows)
            else:
                claimed = record._replace(renewed=now)
            if await rows.swap(record, claimed):
                self._record, self._alone, self._renewed_s = claimed, begins, self._env.now()
                return
            record = await rows.read()
        raise Cancelled()

    async def _renew(self) -> None:
        """If this request has not renewed the upload's row for RENEW_S, renew it. Raises Cancelled if it then finds
        that the row is gone, or no longer belongs to this completion."""
        if self._env.now() < self._renewed_s + RENEW_S:
            return
        await self._claiming

        async def renew(known: Bucket) -> None:
            """Renew the row, or raise Cancelled. Clear `_alone` if another request has joined the completion."""
            rows = self._rows(known)
            while True:
                record = await rows.read()
                if record is None or record.state != COMPLETING or record.tried != self._record.tried:
                    raise Cancelled()
                self._alone = self._alone and record == self._record
                renewed = record._replace(renewed=self._replica.registers.clock.next())
                if await rows.swap(record, renewed):
                    self._record, self._renewed_s = renewed, self._env.now()
                    return

        await self._writes.in_bucket(self._bucket, renew)

    async def _reopen(self, known: Bucket) -> None:
        """Set the upload's row back to OPEN, so that it takes parts again, unless another request has joined the
        completion. Call it only if the completion has certainly failed (COMPLETE-1)."""
        await self._rows(known).swap(self._record, self._record._replace(state=OPEN))

    async def _reopen_cancelled(self, known: Bucket) -> bool:
        """Set the upload's row back to OPEN, if it still belongs to this cancelled completion (COMPLETE-1). The peer
        that cancelled it may have died before it removed the upload. Return False if the upload is gone."""
        rows = self._rows(known)
        record = await rows.read()
        if record is not None and (record.state, record.tried) == (COMPLETING, self._record.tried):
            await rows.swap(record, record._replace(state=OPEN))
        return record is not None

    # --- the parts

    @staticmethod
    async def _stored(rows: UploadRows) -> dict[int, PartRecord]:
        there: dict[int, PartRecord] = {}
        after, more = 0, True
        while more:
            page, more = await rows.parts(after, PAGE)
            there.update(page)
            after = page[-1][0] if page else after
        return there

    def _chosen(
        self, there: dict[int, PartRecord], wanted: Sequence[RequestedPart] | None
    ) -> list[tuple[int, PartRecord]]:
        """Return (number, record) of the parts that the object will have; all stored parts if `wanted` is None. Raises
        Invalid if there are none, or if they are missing, have other ETags or checksums, are too small or in the wrong
        order."""
        chosen = (
            list(there.items())
            if wanted is None
            else [(one.number, _matching(one, there, self._customer)) for one in wanted]
        )
        if not chosen:
            raise Invalid("an object is made of one part at least; send one", code="InvalidPart")
        numbers = [number for number, _ in chosen]
        if any(after <= before for before, after in pairwise(numbers)):
            raise Invalid("list the parts in the order of their numbers, each once", code="InvalidPartOrder")
        for number, part in chosen[:-1]:
            if part.size < self._least_bytes:
                raise Invalid(
                    f"part {number} has {part.size:,} bytes; every part but the last has {self._least_bytes:,} or more",
                    code="EntityTooSmall",
                ).with_details(
                    ProposedSize=part.size,
                    MinSizeAllowed=self._least_bytes,
                    PartNumber=number,
                    ETag=part.etag,
                )
        return chosen

    # --- the object

    async def _make(self, known: Bucket, chosen: Sequence[tuple[int, PartRecord]]) -> Head:
        """Add references to the chunks of the parts, commit the head, and return it. If another request has completed
        the upload, return the head that it made, or, if that is gone, the one prepared here without its `upload`.
        Raises Invalid if the object would be too large, Denied (QuotaExceeded), Cancelled, and what `seal` and the
        commit raise."""
        writes, chunk_bytes = self._writes, self._uploads.chunk_bytes
        parts = [Part.of(number, record).opened(self._customer) for number, record in chosen]
        sealed = Sealed() if self._seal is None else self._seal(self._record, parts)
        sized = any(is_sized(record.kind) for _, record in chosen)
        sized = sized or any(record.size % chunk_bytes for _, record in chosen[:-1]) or known.key_number != 0
        size = sum(part.size for part in parts)
        if size > self._uploads.largest:
            raise too_large(self._uploads.largest)
        packed = self._compresses(known) or any(is_packed(record.kind) for _, record in chosen)
        if sized and not packed:
            _check_count(sum(-(-part.size // chunk_bytes) for part in parts), chunk_bytes)
        back = self._rows(known).head_row
        allowance = await writes.allowance(known, self._record.payer)
        with allowance, contextlib.ExitStack() as attempts:
            await allowance.need(0, 1)  # the bytes of the parts are counted already
            attempt = attempts.enter_context(self._replica.attempts.one())
            lists = Lists(
                lambda data: self._uploads.store(data, attempt, back), chunk_bytes, sized=sized, packed=packed
            )
            accepted: Head | None = None
            listed: More | None = None
            try:
                await self._refer(known, [record for _, record in chosen], lists, attempt, back)
                kind, names = await lists.end()
                listed = await self._listed(parts, attempt, back)
                await self._claiming  # COMPLETE-1
                record = self._record
                if self._customer is not None:
                    sealed = Sealed(sealed.etag, envelope=self._customer.envelope(sealed.sums))
                more = sealed.into(fields.carried(record.more, By.COMPLETION))
                more = stored_by(record.payer, fields.merged(more, listed))
                metadata = with_own(record.metadata, self._own)
                head = Head(
                    size, sealed.etag or etag_of_parts([part.etag for part in parts]), await self._env.clocks.stamp_us(),
                    record.content_type, metadata, attempt, kind, names, tags=record.tags, upload=self._upload,
                    key_number=known.key_number, more=more,
                )  # fmt: skip
                await self._renew()
                operation = _operation(self._upload, record.tried)
                unless = _operation(self._upload, record.tried, b"cancel")
                change = HeadChange(head, None, self._conditions, operation, record.follows, unless)
                done = await writes.commit(self._bucket, self._key, change, attempts, known)
                accepted = done.head if done.accepted else None
            finally:
                if accepted is None or accepted.attempt != attempt:
                    writes.abandon(attempt, back, [*lists.names(), (fields.PART_LISTS.of(listed) or b"", 0)])
        if accepted is not None and accepted.upload == self._upload:
            return accepted
        made = await writes.in_bucket(
            self._bucket, lambda known: made_by(writes, known, self._key, self._upload)
        )
        return made or (done.head or head)._replace(upload=b"")

    def _compresses(self, known: Bucket) -> bool:
        return self._uploads.compresses(known, needs_key=bool(envelope_in(self._record.more)))

    async def _refer(
        self, known: Bucket, parts: Sequence[PartRecord], lists: Lists, attempt: bytes, back: bytes
    ) -> None:
        """Add references to the chunks of the parts, and add the chunks to `lists`. Parts that came before the bucket
        was encrypted are stored again. The upload's row is renewed meanwhile. Raises as `_add`."""
        names: list[bytes] = []
        for part in parts:
            if part.key_number != known.key_number:
                old = KeyId(known.id, part.key_number)
                await self._writes.rekeying.add(
                    lists,
                    part,
                    old,
                    KeyId.of(known),
                    attempt,
                    back,
                    lambda _: self._renew(),
                    compress=self._compresses(known),
                )
                continue
            pieces = Pieces(self._writes.chunks.load, part, self._uploads.chunk_bytes)
            while piece := await pieces.next():
                await lists.add(piece.name, piece.length, piece.salt, piece.saved, piece.tagged)
                names.append(piece.name)
                if len(names) >= REFERRED_AT_ONCE:
                    await self._add(names, attempt, back)
        await self._add(names, attempt, back)

    async def _add(self, names: list[bytes], attempt: bytes, back: bytes) -> None:
        """Add references to these chunks, clear the list, and renew the upload's row if that is due. Raises Invalid
        (InvalidPart) if a chunk is gone, and as `_renew`."""
        try:
            await self._writes.chunks.refer_all(names, attempt, back)
        except Corrupt as error:
            raise Invalid(
                "a part is damaged, or was sent again while the upload was being completed; list the parts again",
                code="InvalidPart",
            ) from error
        names.clear()
        await self._renew()

    async def _listed(self, parts: Sequence[Part], attempt: bytes, back: bytes) -> More | None:
        """Return the optional field of the head with the list of parts. A long list is stored in chunks, which the
        field names."""
        listed = encode_parts(parts)
        if len(listed) <= LIST_IN_HEAD:
            return fields.PARTS.into(None, listed)
        size = self._uploads.chunk_bytes
        cut = [listed[at : at + size] for at in range(0, len(listed), size)]
        names = [await self._uploads.store(data, attempt, back) for data in cut]
        return fields.PART_LISTS.into(None, b"".join(names))


def _check_count(chunks: int, chunk_bytes: int) -> None:
    """Raise Invalid (EntityTooLarge) if an object of the kind PIECE_MANIFESTS cannot list so many chunks."""
    most = MANIFESTS_IN_HEAD * in_manifest(PIECE_MANIFESTS, chunk_bytes)
    if chunks > most:
        raise Invalid(
            f"these parts have {chunks:,} chunks together, and an object at most {most:,}; send parts whose sizes are"
            f" multiples of {chunk_bytes:,} bytes",
            code="EntityTooLarge",
        )


def _matching(wanted: RequestedPart, there: dict[int, PartRecord], key: CustomerKey | None) -> PartRecord:
    """Return the stored part. Raises Invalid (InvalidPart) if it is missing, or not the one that the client means."""
    part = there.get(wanted.number)
    if part is None:
        raise Invalid(f"there is no part {wanted.number}; send it first", code="InvalidPart").with_details(
            PartNumber=wanted.number, ETag=wanted.etag[:80]
        )
    seen = Part.of(wanted.number, part).opened(key)
    hidden = seen.envelope and key is None  # then the ETag alone tells which bytes are meant
    if part.etag != wanted.etag or not (hidden or (wanted.sums or {}).items() <= (seen.sums or {}).items()):
        raise Invalid(
            f"part {wanted.number} has the ETag {part.etag} or other checksums than the request says; list the parts again",
            code="InvalidPart",
        ).with_details(PartNumber=wanted.number, ETag=wanted.etag[:80])
    return part


# --- the object's head


async def _newest_operation(replica: Replica, rows: UploadRows) -> bytes:
    """Return the newest operation in the history of the head of the upload's key; b"" for none."""
    newest = b""

    def look(current: Current) -> type[Keep]:
        """Note the id of the newest operation in `newest`, and keep the value."""
        nonlocal newest
        newest = current.newest
        return Keep

    await replica.registers.change(rows.head_row, look, gate=rows.known.generation)
    return newest


async def cancel(replica: Replica, rows: UploadRows, record: UploadRecord) -> bool:
    """Make sure that a completion cannot happen any more (COMPLETE-2). Return True if it is too late: the completion
    has happened. Return False if it is cancelled, and also if it happened so long ago that the head's register no
    longer remembers the operation."""
    completed = _operation(rows.upload, record.tried)
    happened = False

    def judge(current: Current) -> Assign | type[Keep]:
        """Note in `happened` whether the completion is done. If not, store the value again, which cancels it."""
        nonlocal happened
        happened = bool(current.names(completed))
        return Keep if happened else Assign(current.payload, current.side)

    cancelled = _operation(rows.upload, record.tried, b"cancel")
    await replica.registers.change(
        rows.head_row, judge, gate=rows.known.generation, want_side=True, operation=cancelled
    )
    return happened


async def made_by(writes: Writes, known: Bucket, key: bytes, upload: bytes) -> Head | None:
    """Return the version that an upload made, if it is the current one or in the key's first HISTORY_MOST rows of
    history; None otherwise."""
    versions = writes.history(known, key)
    current = await versions.current()
    if current is not None and current.head.upload == upload:
        return current.head
    if known.versioning == NEVER:
        return None
    return next((head for head in await versions.recent(HISTORY_MOST) if head.upload == upload), None)
