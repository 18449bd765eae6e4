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
COMPLETE-4  If the head's history may have dropped a completion, or may have been purged since `tried`, nobody can tell
    whether it happened. A request that finds this removes the upload, because no later one could complete it either.

A peer that works at a completion renews the upload's row every RENEW_S. If no peer has done so for STALE_S, parts and an
abort are accepted again, and upkeep reopens the upload while the outcome is still known. If a peer was still at work, its
client gets an error. So clocks do not decide what is stored.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Final, NamedTuple, TypeVar

from blake3 import blake3

from peer.base.etag import etag_of_parts
from peer.errors import AtollError, Corrupt, Invalid, NotFound, Unavailable, UnknownOutcome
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
from peer.replication.registers.turns import busy_key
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
    """What a completion reads before it changes anything. `head`: the value of the object's head."""

    known: Bucket
    record: UploadRecord
    head: bytes
    parts: dict[int, PartRecord]


def is_stale(record: UploadRecord, env: Env) -> bool:
    """Whether a completion is abandoned. A far-future renewal counts too, or a wrong clock would block the upload."""
    return abs(env.wall_us() - counter_of(record.renewed)) > STALE_S * 1e6


def _completion_id(upload: bytes, tried: bytes) -> bytes:
    return blake3(upload + tried).digest()[:8]


def _cancellation_id(upload: bytes, tried: bytes) -> bytes:
    return blake3(upload + tried + b"cancel").digest()[:8]


class Claim:
    """One request's claim on the upload's row (COMPLETE-1). The request changes that row only through this class."""

    def __init__(
        self, writes: Writes, bucket: str, rows: Callable[[Bucket], UploadRows], snapshot: _Snapshot
    ) -> None:
        self._writes = writes
        self._env = writes.replica.env
        self._clock = writes.replica.registers.clock
        self._bucket = bucket
        self._rows = rows
        self._head = snapshot.head
        self.record = snapshot.record
        """The row as this request last wrote it; until then, as it was read."""
        self._renewed_s = self._env.now()
        self._taking: asyncio.Task[None]
        self._began = False
        self._others_joined = False

    @property
    def is_exclusive(self) -> bool:
        """Whether this request began the completion, and has seen no other request join it."""
        return self._began and not self._others_joined

    @contextlib.asynccontextmanager
    async def in_background(self) -> AsyncIterator[None]:
        """Claim the row while the `with` block runs. The block must call `wait` before it proposes the head."""
        self._taking = self._env.spawn(self._writes.in_bucket(self._bucket, self._take), "completion")
        try:
            yield
        except AtollError:
            await self.wait()  # so that the claim can be undone
            raise
        finally:
            self._taking.cancel()

    async def wait(self) -> None:
        """Wait until the row is claimed. Raises Cancelled if the upload is gone."""
        await self._taking

    async def _take(self, known: Bucket) -> None:
        """Begin the completion, or join one that has begun."""
        rows = self._rows(known)
        record: UploadRecord | None = self.record
        while record is not None:
            now = self._clock.next()
            begins = record.state == OPEN
            if begins:
                claimed = record.following(self._head)._replace(state=COMPLETING, renewed=now, tried=now)
            else:
                claimed = record._replace(renewed=now)
            if await rows.swap(record, claimed):
                self.record = claimed
                self._renewed_s = self._env.now()
                self._began = begins
                return
            record = await rows.read()
        raise Cancelled()

    async def renew_if_due(self) -> None:
        """Raises Cancelled if the row no longer belongs to this completion."""
        if self._env.now() >= self._renewed_s + RENEW_S:
            await self.wait()
            await self._writes.in_bucket(self._bucket, self._renew)

    async def _renew(self, known: Bucket) -> None:
        rows = self._rows(known)
        while True:
            record = await rows.read()
            if record is None or not self._is_same_completion(record):
                raise Cancelled()
            if record != self.record:
                self._others_joined = True
            renewed = record._replace(renewed=self._clock.next())
            if await rows.swap(record, renewed):
                self.record = renewed
                self._renewed_s = self._env.now()
                return

    async def follow_newest(self, known: Bucket) -> bool:
        """Begin the completion anew on the head's present value, because its history no longer reaches back far enough.
        This changes `tried`, and so the id of the operation.

        That is safe only for an exclusive claim, as then nobody else has proposed the head (COMPLETE-1). Returns False,
        and changes nothing in the row, if another request has joined.
        """
        rows = self._rows(known)
        head = await _read_head(self._writes.replica, rows)
        now = self._clock.next()
        moved = self.record.following(head.value)._replace(renewed=now, tried=now)
        if not await rows.swap(self.record, moved):
            self._others_joined = True
            return False
        self.record = moved
        return True

    async def reopen(self, known: Bucket) -> None:
        """Reopen the upload, unless another request has joined. The completion must certainly have failed (COMPLETE-1)."""
        await self._rows(known).swap(self.record, self.record._replace(state=OPEN))

    async def reopen_cancelled(self, known: Bucket) -> bool:
        """Reopen the upload, as the cancelling peer may have died before removing it (COMPLETE-1). False if it is gone."""
        rows = self._rows(known)
        record = await rows.read()
        if record is not None and self._is_same_completion(record):
            await rows.swap(record, record._replace(state=OPEN))
        return record is not None

    async def give_up(self, known: Bucket) -> bool:
        """Remove the upload, and prevent its completion (COMPLETE-4). In the other order, a request could reopen it.
        Returns False if the upload stays, because it has been reopened."""
        rows = self._rows(known)
        while (record := await rows.read()) is not None and self._is_same_completion(record):
            await rows.swap(record, None)
        if record is not None:
            return False
        await cancel(self._writes.replica, rows, self.record)
        await rows.drop_parts()
        return True

    def _is_same_completion(self, record: UploadRecord) -> bool:
        return record.state == COMPLETING and record.tried == self.record.tried


@dataclass(eq=False, repr=False)
class Completion:
    """One request to complete an upload. See `Multipart.complete` for the arguments."""

    writes: Writes
    uploads: Uploads
    bucket: str
    key: bytes
    upload: bytes
    conditions: Conditions | None = None
    min_part_bytes: int = 0
    seal: UploadSeal | None = None
    user_metadata: dict[str, str] | None = None
    customer: CustomerKey | None = None
    _claim: Claim = field(init=False)
    _committed: bool = field(init=False, default=False)

    async def run(self, wanted: Sequence[RequestedPart] | None) -> Head:
        """Return the object's head, even if an earlier request created it; `wanted` is ignored if the upload is gone.
        The caller removes the upload's rows afterwards."""
        snapshot = await self.writes.in_bucket(self.bucket, self._read_snapshot)
        if snapshot is None:
            return await self.writes.in_bucket(self.bucket, self._find_result)
        if self.customer is not None:
            check(envelope_in(snapshot.record.more), self.customer)
        self._claim = Claim(self.writes, self.bucket, self._rows, snapshot)
        try:
            chosen = self._select_parts(snapshot.parts, wanted)
            async with self._claim.in_background():
                return await self._make(snapshot.known, chosen)
        except Cancelled:
            upload_exists = await self.follow_up(self._claim.reopen_cancelled)
            if not upload_exists:
                return await self.writes.in_bucket(self.bucket, self._find_result)
            raise _taken_over() from None
        except Forgotten:
            if not await self.follow_up(self._claim.give_up):
                raise _taken_over() from None
            return await self.writes.in_bucket(self.bucket, partial(self._find_result, absent=_given_up))
        except UnknownOutcome:
            raise
        except AtollError as error:
            with contextlib.suppress(AtollError):
                if self._claim.is_exclusive and not self._committed:  # COMPLETE-1
                    await self.follow_up(self._claim.reopen)
                if not isinstance(error, Unavailable):
                    # The cause may be that another request has made the object, and removed the parts.
                    return await self.writes.in_bucket(self.bucket, self._find_result)
            raise

    async def follow_up(self, act: Callable[[Bucket], Awaitable[T]]) -> T:
        """Run a step that follows the completion's success or failure, even if the sender has lost its rights."""
        with as_system():
            return await self.writes.in_bucket(self.bucket, act)

    async def _find_result(self, known: Bucket, absent: Callable[[], NotFound] = no_such_upload) -> Head:
        """Return the object that another request has created from the upload."""
        made = await made_by(self.writes, known, self.key, self.upload)
        if made is None:
            raise absent()
        return made

    def _rows(self, known: Bucket) -> UploadRows:
        return UploadRows(self.writes.replica, known, self.key, self.upload, self.writes.garbage)

    async def _read_snapshot(self, known: Bucket) -> _Snapshot | None:
        rows = self._rows(known)
        replica = self.writes.replica
        head = replica.env.spawn(_read_head(replica, rows), "completion")
        parts = replica.env.spawn(self._read_parts(rows), "completion")
        try:
            record = await rows.read()
            if record is None:
                return None
            return _Snapshot(known, record, head=(await head).value, parts=await parts)
        finally:
            head.cancel()
            parts.cancel()
            await asyncio.gather(head, parts, return_exceptions=True)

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
        if wanted is None:
            chosen = list(stored.items())
        else:
            chosen = [(part.number, _find_part(part, stored, self.customer)) for part in wanted]
        if not chosen:
            raise Invalid("an object is made of one part at least; send one", code="InvalidPart")
        numbers = [number for number, _ in chosen]
        if any(after <= before for before, after in pairwise(numbers)):
            raise Invalid("list the parts in the order of their numbers, each once", code="InvalidPartOrder")
        for number, part in chosen[:-1]:
            if part.size < self.min_part_bytes:
                raise Invalid(
                    f"part {number} has {part.size:,} bytes; every part but the last has {self.min_part_bytes:,} or more",
                    code="EntityTooSmall",
                ).with_details(
                    ProposedSize=part.size,
                    MinSizeAllowed=self.min_part_bytes,
                    PartNumber=number,
                    ETag=part.etag,
                )
        return chosen

    # --- the object

    async def _make(self, known: Bucket, chosen: Sequence[tuple[int, PartRecord]]) -> Head:
        """Build and commit the head. If another request was first, return its head or, if that is gone, the one built
        here without its `upload`."""
        writes, uploads = self.writes, self.uploads
        records = [record for _, record in chosen]
        parts = [Part.of(number, record).opened(self.customer) for number, record in chosen]
        sealed = Sealed() if self.seal is None else self.seal(self._claim.record, parts)
        sized, packed = self._choose_layout(known, records)
        back = self._rows(known).head_row
        allowance = await writes.allowance(known, self._claim.record.payer)
        with allowance, contextlib.ExitStack() as attempts:
            await allowance.need(0, 1)  # the bytes of the parts are counted already
            attempt = attempts.enter_context(writes.replica.attempts.one())
            lists = Lists(
                lambda data: uploads.store(data, attempt, back),
                uploads.chunk_bytes,
                sized=sized,
                packed=packed,
            )
            accepted: Head | None = None
            part_list: More | None = None
            try:
                await self._refer(known, records, lists, attempt, back)
                kind, names = await lists.end()
                part_list = await self._store_part_list(parts, attempt, back)
                await self._claim.wait()  # COMPLETE-1
                upload = self._claim.record
                more = self._optional_fields(sealed, part_list)
                head = Head(
                    size=sum(part.size for part in parts),
                    etag=sealed.etag or etag_of_parts([part.etag for part in parts]),
                    modified_us=await writes.replica.env.clocks.stamp_us(),
                    content_type=upload.content_type,
                    metadata=with_user_metadata(upload.metadata, self.user_metadata),
                    attempt=attempt,
                    kind=kind,
                    names=names,
                    tags=upload.tags,
                    upload=self.upload,
                    key_number=known.key_number,
                    more=more,
                )
                await self._claim.renew_if_due()
                result = await self._commit(known, head, attempts)
                self._committed = True
                accepted = result.head if result.accepted else None
            finally:
                if accepted is None or accepted.attempt != attempt:
                    list_chunks = fields.PART_LISTS.of(part_list) or b""
                    writes.abandon(attempt, back, [*lists.names(), (list_chunks, 0)])
        if accepted is not None and accepted.upload == self.upload:
            return accepted
        if made := await self.follow_up(lambda known: made_by(writes, known, self.key, self.upload)):
            return made
        return (result.head or head)._replace(upload=b"")

    def _choose_layout(self, known: Bucket, parts: Sequence[PartRecord]) -> tuple[bool, bool]:
        """Return `sized` and `packed` for the object's `Lists`. Raises Invalid if the object would be too large."""
        chunk_bytes = self.uploads.chunk_bytes
        if sum(part.size for part in parts) > self.uploads.largest:
            raise too_large(self.uploads.largest)
        has_short_chunks = any(part.size % chunk_bytes for part in parts[:-1])
        is_encrypted = known.key_number != 0
        sized = has_short_chunks or is_encrypted or any(is_sized(part.kind) for part in parts)
        packed = self._compresses(known) or any(is_packed(part.kind) for part in parts)
        if sized and not packed:
            _check_chunk_count(sum(-(-part.size // chunk_bytes) for part in parts), chunk_bytes)
        return sized, packed

    def _optional_fields(self, sealed: Sealed, part_list: More | None) -> More | None:
        upload = self._claim.record
        if self.customer is not None:
            sealed = Sealed(sealed.etag, envelope=self.customer.envelope(sealed.sums))
        more = sealed.into(fields.carried(upload.more, By.COMPLETION))
        return stored_by(upload.payer, fields.merged(more, part_list))

    async def _commit(self, known: Bucket, head: Head, attempts: contextlib.ExitStack) -> CommitResult:
        replica, claim = self.writes.replica, self._claim
        async with replica.registers.turn(self._rows(known).head_row) as turn:
            while True:
                change = HeadChange(
                    head,
                    conditions=self.conditions,
                    operation=_completion_id(self.upload, claim.record.tried),
                    follows=claim.record.since,
                    unless=_cancellation_id(self.upload, claim.record.tried),
                    began=claim.record.tried,
                )
                try:
                    return await self.writes.commit(self.bucket, self.key, change, attempts, known)
                except Forgotten:
                    if not (
                        claim.is_exclusive and await self.writes.in_bucket(self.bucket, claim.follow_newest)
                    ):
                        raise
                    if replica.env.awake.now() >= turn.until_s:
                        raise busy_key() from None

    def _compresses(self, known: Bucket) -> bool:
        return self.uploads.compresses(known, needs_key=bool(envelope_in(self._claim.record.more)))

    async def _refer(
        self, known: Bucket, parts: Sequence[PartRecord], lists: Lists, attempt: bytes, back: bytes
    ) -> None:
        """Reference the parts' chunks and add them to `lists`. Parts that predate encryption are stored again."""
        names: list[bytes] = []
        for part in parts:
            if part.key_number != known.key_number:
                await self.writes.rekeying.add(
                    lists,
                    part,
                    old=KeyId(known.id, part.key_number),
                    new=KeyId.of(known),
                    attempt=attempt,
                    back=back,
                    progress=lambda _: self._claim.renew_if_due(),
                    compress=self._compresses(known),
                )
                continue
            pieces = Pieces(self.writes.chunks.load, part, self.uploads.chunk_bytes)
            while piece := await pieces.next():
                await lists.add(piece.name, piece.length, piece.salt, piece.saved, piece.tagged)
                names.append(piece.name)
                if len(names) >= REFERENCE_BATCH:
                    await self._flush_references(names, attempt, back)
        await self._flush_references(names, attempt, back)

    async def _flush_references(self, names: list[bytes], attempt: bytes, back: bytes) -> None:
        try:
            await self.writes.chunks.refer_all(names, attempt, back)
        except Corrupt as error:
            raise Invalid(
                "a part is damaged, or was sent again while the upload was being completed; list the parts again",
                code="InvalidPart",
            ) from error
        names.clear()
        await self._claim.renew_if_due()

    async def _store_part_list(self, parts: Sequence[Part], attempt: bytes, back: bytes) -> More | None:
        """Return the optional field with the list of parts. A long list is stored in chunks."""
        listed = encode_parts(parts)
        if len(listed) <= LIST_IN_HEAD:
            return fields.PARTS.into(None, listed)
        size = self.uploads.chunk_bytes
        chunks = [listed[at : at + size] for at in range(0, len(listed), size)]
        names = [await self.uploads.store(chunk, attempt, back) for chunk in chunks]
        return fields.PART_LISTS.into(None, b"".join(names))


def _taken_over() -> Unavailable:
    return Unavailable("another peer took the completion over; try again")


def _given_up() -> NotFound:
    return NotFound(
        "the upload has ended, because the outcome of an earlier try to complete it is no longer known;"
        " read the key, and upload the file again if necessary",
        code="NoSuchUpload",
    )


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
    sums_hidden = opened.envelope and key is None  # then the ETag alone tells which bytes are meant
    sums_match = sums_hidden or (wanted.sums or {}).items() <= (opened.sums or {}).items()
    if part.etag != wanted.etag or not sums_match:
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
    completed = _completion_id(rows.upload, record.tried)
    happened = False

    def judge(current: Current) -> Assign | type[Keep]:
        nonlocal happened
        happened = bool(current.names(completed))
        return Keep if happened else Assign(current.payload, current.side)

    cancelled = _cancellation_id(rows.upload, record.tried)
    await replica.registers.change(
        rows.head_row,
        judge,
        gate=rows.known.generation,
        want_side=True,
        operation=cancelled,
        above=record.tried,
    )
    return happened


async def cancel_if_unmade(replica: Replica, rows: UploadRows, record: UploadRecord) -> bool | None:
    """Cancel a completion if the head's history shows that it has not happened, and return False. Return True if it has
    happened, and None if that is unknown (COMPLETE-4)."""
    completed = _completion_id(rows.upload, record.tried)

    def happened(head: Current, since: bytes) -> bool | None:
        is_named = head.names(completed, since)
        return None if not is_named and head.floor >= record.tried else is_named

    before = await _read_head(replica, rows)
    if (outcome := happened(before, record.since)) is not False:
        return outcome
    await cancel(replica, rows, record)
    return happened(await _read_head(replica, rows), before.value)


async def made_by(writes: Writes, known: Bucket, key: bytes, upload: bytes) -> Head | None:
    """Return the version that an upload created, if it is current or among the first MAX_SEARCHED history rows."""
    versions = writes.history(known, key)
    current = await versions.current()
    if current is not None and current.head.upload == upload:
        return current.head
    if known.versioning == NEVER:
        return None
    return next((head for head in await versions.recent(MAX_SEARCHED) if head.upload == upload), None)
