"""Completes a multipart upload. This creates the object exactly once, even if peers die or several peers complete it.

It takes effect when the object's head changes. The id of that operation is computed from the upload's id and from
`tried`, a ballot that the upload's row holds from the beginning of the completion on. If several peers complete one
upload at once, one has its head accepted, and the others find the operation done (REG-4).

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
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from itertools import pairwise
from typing import Final, NamedTuple, TypeVar

from blake3 import blake3

from peer.base.etag import etag_of_parts
from peer.errors import AtollError, Corrupt, Invalid, Unavailable, UnknownOutcome
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.commit import Cancelled, CommitResult, HeadChange
from peer.objects.conditions import Conditions
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.encryption.customer import CustomerKey, check
from peer.objects.fields import By, More
from peer.objects.heads import NEVER, PIECE_MANIFESTS, Bucket, Head, envelope_in, stored_by
from peer.objects.layout import MANIFESTS_IN_HEAD, Lists, Pieces, in_manifest, is_packed, is_sized, too_large
from peer.objects.metadata import with_user_metadata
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
from peer.objects.upload import REFERENCE_BATCH, Sealed, Uploads
from peer.objects.writes import Writes
from peer.replication.ballot import counter_of
from peer.replication.env import Env
from peer.replication.registers.coordinator import Assign, Current, Forgotten, Keep
from peer.replication.replica import Replica

RENEW_S: Final = 20.0
STALE_S: Final = 60.0
PAGE: Final = 1000
MAX_SEARCHED: Final = 100

T = TypeVar("T")


class RequestedPart(NamedTuple):
    number: int
    etag: str
    sums: dict[str, str] | None = None


UploadSeal = Callable[[UploadRecord, Sequence[Part]], Sealed]
"""Returns the object's ETag and checksums before the head is committed. If it raises, nothing is committed."""


class _Snapshot(NamedTuple):
    """What a completion reads before it changes anything. `follows`: the newest operation of the object's head."""

    known: Bucket
    record: UploadRecord
    follows: bytes
    parts: dict[int, PartRecord]


def is_stale(record: UploadRecord, env: Env) -> bool:
    """Whether a completion is abandoned. A far-future renewal counts too, or a wrong clock would block the upload."""
    return abs(env.wall_us() - counter_of(record.renewed)) > STALE_S * 1e6


def _operation(upload: bytes, tried: bytes, what: bytes = b"") -> bytes:
    """Return a completion's operation id, or with `what` the id of an operation on it, such as b"cancel"."""
    return blake3(upload + tried + what).digest()[:8]


class Completion:
    """One request to complete an upload. See `Multipart.complete` for the arguments."""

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
        self._min_bytes = least_bytes
        self._seal = seal
        self._user_metadata = own
        self._customer = customer
        self._record: UploadRecord
        self._claiming: asyncio.Task[None]
        self._alone = False
        """Whether this peer began the completion, no other one joined, and it is not done yet."""
        self._renewed_s = 0.0

    async def run(self, wanted: Sequence[RequestedPart] | None) -> Head:
        """Return the object's head, even if an earlier request created it; `wanted` is ignored if the upload is gone.
        The caller removes the upload's rows afterwards."""
        state = await self._writes.in_bucket(self._bucket, self._look)
        if state is None:
            return await self._writes.in_bucket(self._bucket, self._find_result)
        if self._customer is not None:
            check(envelope_in(state.record.more), self._customer)
        try:
            chosen = self._select_parts(state.parts, wanted)
            async with self._claimed(state):
                return await self._make(state.known, chosen)
        except Cancelled:
            if not await self.follow_up(self._reopen_cancelled):
                return await self._writes.in_bucket(self._bucket, self._find_result)
            raise Unavailable("another peer took the completion over; try again") from None
        except UnknownOutcome:
            raise
        except AtollError as error:
            with contextlib.suppress(AtollError):
                if self._alone:
                    await self.follow_up(self._reopen)
                if not isinstance(
                    error, Unavailable
                ):  # another request may have made it, and removed the parts
                    return await self._writes.in_bucket(self._bucket, self._find_result)
            raise

    async def follow_up(self, act: Callable[[Bucket], Awaitable[T]]) -> T:
        """Run a step that follows the completion's success or failure, even if the sender has lost its rights."""
        with as_system():
            return await self._writes.in_bucket(self._bucket, act)

    async def _find_result(self, known: Bucket) -> Head:
        """Return the object that another request has created from the upload."""
        made = await made_by(self._writes, known, self._key, self._upload)
        if made is None:
            raise no_such_upload()
        return made

    def _rows(self, known: Bucket) -> UploadRows:
        return UploadRows(self._replica, known, self._key, self._upload, self._writes.garbage)

    # --- the upload's row

    async def _look(self, known: Bucket) -> _Snapshot | None:
        rows = self._rows(known)
        head = self._env.spawn(_read_head(self._replica, rows), "completion")
        parts = self._env.spawn(self._read_parts(rows), "completion")
        try:
            record = await rows.read()
            return None if record is None else _Snapshot(known, record, (await head).newest, await parts)
        finally:
            head.cancel()
            parts.cancel()
            await asyncio.gather(head, parts, return_exceptions=True)

    @contextlib.asynccontextmanager
    async def _claimed(self, state: _Snapshot) -> AsyncIterator[None]:
        """Claim the upload while the `with` block runs, which must await `_claiming` before it proposes the head
        (COMPLETE-1). If the block fails, the claim is waited for, so that it can be undone."""
        self._record, self._renewed_s = state.record, self._env.now()
        claim = self._writes.in_bucket(self._bucket, lambda known: self._claim(known, state))
        self._claiming = self._env.spawn(claim, "completion")
        try:
            yield
        except AtollError:
            await self._claiming
            raise
        finally:
            self._claiming.cancel()

    async def _claim(self, known: Bucket, state: _Snapshot) -> None:
        """Begin the completion, or join one that has begun (COMPLETE-1). Raises Cancelled if the upload is gone."""
        rows = self._rows(known)
        record: UploadRecord | None = state.record
        while record is not None:
            now = self._replica.registers.clock.next()
            begins = record.state == OPEN
            if begins:
                claimed = record._replace(state=COMPLETING, renewed=now, tried=now, follows=state.follows)
            else:
                claimed = record._replace(renewed=now)
            if await rows.swap(record, claimed):
                self._record, self._alone, self._renewed_s = claimed, begins, self._env.now()
                return
            record = await rows.read()
        raise Cancelled()

    async def _renew(self) -> None:
        """Renew the upload's row if that is due. Raises Cancelled if it no longer belongs to this completion."""
        if self._env.now() < self._renewed_s + RENEW_S:
            return
        await self._claiming

        async def renew(known: Bucket) -> None:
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
        """Reopen the upload, unless another request has joined. The completion must certainly have failed (COMPLETE-1)."""
        await self._rows(known).swap(self._record, self._record._replace(state=OPEN))

    async def _reopen_cancelled(self, known: Bucket) -> bool:
        """Reopen the upload, as the cancelling peer may have died before removing it (COMPLETE-1). False if it is gone."""
        rows = self._rows(known)
        record = await rows.read()
        if record is not None and (record.state, record.tried) == (COMPLETING, self._record.tried):
            await rows.swap(record, record._replace(state=OPEN))
        return record is not None

    # --- the parts

    @staticmethod
    async def _read_parts(rows: UploadRows) -> dict[int, PartRecord]:
        stored: dict[int, PartRecord] = {}
        after, more = 0, True
        while more:
            page, more = await rows.parts(after, PAGE)
            stored.update(page)
            after = page[-1][0] if page else after
        return stored

    def _select_parts(
        self, stored: dict[int, PartRecord], wanted: Sequence[RequestedPart] | None
    ) -> list[tuple[int, PartRecord]]:
        chosen = (
            list(stored.items())
            if wanted is None
            else [(item.number, _find_part(item, stored, self._customer)) for item in wanted]
        )
        if not chosen:
            raise Invalid("an object is made of one part at least; send one", code="InvalidPart")
        numbers = [number for number, _ in chosen]
        if any(after <= before for before, after in pairwise(numbers)):
            raise Invalid("list the parts in the order of their numbers, each once", code="InvalidPartOrder")
        for number, part in chosen[:-1]:
            if part.size < self._min_bytes:
                raise Invalid(
                    f"part {number} has {part.size:,} bytes; every part but the last has {self._min_bytes:,} or more",
                    code="EntityTooSmall",
                ).with_details(
                    ProposedSize=part.size,
                    MinSizeAllowed=self._min_bytes,
                    PartNumber=number,
                    ETag=part.etag,
                )
        return chosen

    # --- the object

    async def _make(self, known: Bucket, chosen: Sequence[tuple[int, PartRecord]]) -> Head:
        """Build and commit the head. If another request was first, return its head or, if that is gone, the one built
        here without its `upload`."""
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
            _check_chunk_count(sum(-(-part.size // chunk_bytes) for part in parts), chunk_bytes)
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
                metadata = with_user_metadata(record.metadata, self._user_metadata)
                head = Head(
                    size, sealed.etag or etag_of_parts([part.etag for part in parts]), await self._env.clocks.stamp_us(),
                    record.content_type, metadata, attempt, kind, names, tags=record.tags, upload=self._upload,
                    key_number=known.key_number, more=more,
                )  # fmt: skip
                await self._renew()
                done = await self._commit(known, head, attempts)
                self._alone = False  # it is done, so no later error may reopen the upload (COMPLETE-1)
                accepted = done.head if done.accepted else None
            finally:
                if accepted is None or accepted.attempt != attempt:
                    writes.abandon(attempt, back, [*lists.names(), (fields.PART_LISTS.of(listed) or b"", 0)])
        if accepted is not None and accepted.upload == self._upload:
            return accepted
        made = await self.follow_up(lambda known: made_by(writes, known, self._key, self._upload))
        return made or (done.head or head)._replace(upload=b"")

    async def _commit(self, known: Bucket, head: Head, attempts: contextlib.ExitStack) -> CommitResult:
        operation = _operation(self._upload, self._record.tried)
        unless = _operation(self._upload, self._record.tried, b"cancel")
        async with self._replica.registers.turn(self._rows(known).head_row) as turn:
            while True:
                change = HeadChange(head, None, self._conditions, operation, self._record.follows, unless)
                try:
                    return await self._writes.commit(self._bucket, self._key, change, attempts, known)
                except Forgotten:
                    may_retry = self._alone and self._env.awake.now() < turn.until_s
                    if not (may_retry and await self._writes.in_bucket(self._bucket, self._follow_newest)):
                        raise

    async def _follow_newest(self, known: Bucket) -> bool:
        """On a busy key, the head soon forgets `follows`. If no other request has joined, nobody has proposed the head
        so far (COMPLETE-1), and the newest operation can take its place. Return whether it has."""
        rows = self._rows(known)
        head = await _read_head(self._replica, rows)
        if head.names(_operation(self._upload, self._record.tried, b"cancel")):
            raise Cancelled()  # moving `follows` past a cancellation could hide it (COMPLETE-2)
        record = self._record._replace(follows=head.newest, renewed=self._replica.registers.clock.next())
        self._alone = await rows.swap(self._record, record)
        if self._alone:
            self._record = record
        return self._alone

    def _compresses(self, known: Bucket) -> bool:
        return self._uploads.compresses(known, needs_key=bool(envelope_in(self._record.more)))

    async def _refer(
        self, known: Bucket, parts: Sequence[PartRecord], lists: Lists, attempt: bytes, back: bytes
    ) -> None:
        """Reference the parts' chunks and add them to `lists`. Parts that predate encryption are stored again."""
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
                if len(names) >= REFERENCE_BATCH:
                    await self._flush_references(names, attempt, back)
        await self._flush_references(names, attempt, back)

    async def _flush_references(self, names: list[bytes], attempt: bytes, back: bytes) -> None:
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
        """Return the optional field with the list of parts. A long list is stored in chunks."""
        listed = encode_parts(parts)
        if len(listed) <= LIST_IN_HEAD:
            return fields.PARTS.into(None, listed)
        size = self._uploads.chunk_bytes
        cut = [listed[at : at + size] for at in range(0, len(listed), size)]
        names = [await self._uploads.store(data, attempt, back) for data in cut]
        return fields.PART_LISTS.into(None, b"".join(names))


def _check_chunk_count(chunks: int, chunk_bytes: int) -> None:
    limit = MANIFESTS_IN_HEAD * in_manifest(PIECE_MANIFESTS, chunk_bytes)
    if chunks > limit:
        raise Invalid(
            f"these parts have {chunks:,} chunks together, and an object at most {limit:,}; send parts whose sizes are"
            f" multiples of {chunk_bytes:,} bytes",
            code="EntityTooLarge",
        )


def _find_part(wanted: RequestedPart, stored: dict[int, PartRecord], key: CustomerKey | None) -> PartRecord:
    part = stored.get(wanted.number)
    if part is None:
        raise Invalid(f"there is no part {wanted.number}; send it first", code="InvalidPart").with_details(
            PartNumber=wanted.number, ETag=wanted.etag[:80]
        )
    opened = Part.of(wanted.number, part).opened(key)
    hidden = opened.envelope and key is None  # then the ETag alone tells which bytes are meant
    if part.etag != wanted.etag or not (hidden or (wanted.sums or {}).items() <= (opened.sums or {}).items()):
        raise Invalid(
            f"part {wanted.number} has the ETag {part.etag} or other checksums than the request says; list the parts again",
            code="InvalidPart",
        ).with_details(PartNumber=wanted.number, ETag=wanted.etag[:80])
    return part


# --- the object's head


async def _read_head(replica: Replica, rows: UploadRows) -> Current:
    """The head's chosen value, with its history."""
    seen: list[Current] = []

    def judge(current: Current) -> type[Keep]:
        seen.append(current)
        return Keep

    await replica.registers.change(rows.head_row, judge, gate=rows.known.generation)
    return seen[-1]


async def cancel(replica: Replica, rows: UploadRows, record: UploadRecord) -> bool:
    """Prevent a completion (COMPLETE-2). Return True if it has already happened, as far as the register remembers."""
    completed = _operation(rows.upload, record.tried)
    happened = False

    def judge(current: Current) -> Assign | type[Keep]:
        nonlocal happened
        happened = bool(current.names(completed))
        return Keep if happened else Assign(current.payload, current.side)

    cancelled = _operation(rows.upload, record.tried, b"cancel")
    await replica.registers.change(
        rows.head_row, judge, gate=rows.known.generation, want_side=True, operation=cancelled
    )
    return happened


async def made_by(writes: Writes, known: Bucket, key: bytes, upload: bytes) -> Head | None:
    """Return the version that an upload created, if it is current or among the first MAX_SEARCHED history rows."""
    versions = writes.history(known, key)
    current = await versions.current()
    if current is not None and current.head.upload == upload:
        return current.head
    if known.versioning == NEVER:
        return None
    return next((head for head in await versions.recent(MAX_SEARCHED) if head.upload == upload), None)
