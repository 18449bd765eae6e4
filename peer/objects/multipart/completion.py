"""Completes a multipart upload. This creates the object exactly once, even if peers die or several peers complete it.

It takes effect when the object's head changes. A request begins a **try**, or joins one that has begun. The id of the
head's operation is computed from the upload's id and from `tried`, which the upload's row holds during the try.
If several peers work at one try, one has its head accepted, and the others find the operation done (REG-4).

COMPLETE-1  The upload's row says `COMPLETING`, with `tried`, before the head is proposed. A try is replaced only if
    it has made no object and never will. Either the request that began it has seen it fail, and no other had joined; or
    `settlement` has shown that.
COMPLETE-3  The parts are read before the upload's row is claimed, and their chunks get references meanwhile. An ended
    upload loses its parts only after its row, so a claim that succeeds shows that none was missing for that reason.
COMPLETE-5  A request succeeds only with the object of the parts that it names. It joins no try with other parts, and
    compares the ETag of an object that another request has made.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Final, NamedTuple

from blake3 import blake3

from atoll.base.etag import etag_of_parts
from atoll.errors import AtollError, Corrupt, Invalid, NotFound, Unavailable, UnknownOutcome
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.commit import Cancelled, CommitResult, HeadChange
from peer.objects.conditions import Conditions, try_again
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
from peer.objects.multipart.settlement import RENEW_S, Outcome, cancellation_id, completion_id, settle
from peer.objects.upload import REFERENCE_BATCH, Sealed, Uploads
from peer.objects.writes import Writes
from peer.replication.ballot import BALLOT_BYTES, COUNTER_BYTES
from peer.replication.registers.coordinator import Forgotten
from peer.replication.registers.turns import busy_key

PAGE: Final = 1000
MAX_TRIES: Final = 3
"""How many tries one request takes part in, if others keep ending them."""
MAX_SEARCHED: Final = 100
"""A repeated completion looks for its object among this many of the key's newest versions."""


class RequestedPart(NamedTuple):
    number: int
    etag: str
    sums: dict[str, str] | None = None


UploadSeal = Callable[[UploadRecord, Sequence[Part]], Sealed]
"""Returns the object's checksums before the head is committed. If it raises, nothing is committed."""


class _Snapshot(NamedTuple):
    """What a completion reads before it changes anything. `head`: the value of the object's head."""

    known: Bucket
    record: UploadRecord
    head: bytes
    parts: dict[int, PartRecord]


def _tried(ballot: bytes, etag: str) -> bytes:
    """Return the counter of `ballot`, followed by a digest of the object's ETag in place of the issuer (COMPLETE-5)."""
    return ballot[:COUNTER_BYTES] + blake3(etag.encode()).digest(BALLOT_BYTES - COUNTER_BYTES)


class Claim:
    """One request's claim on the upload's row (COMPLETE-1). The request changes that row only through this class."""

    def __init__(
        self,
        writes: Writes,
        bucket: str,
        rows: Callable[[Bucket], UploadRows],
        snapshot: _Snapshot,
        etag: str,
    ) -> None:
        self.etag = etag
        """The ETag of the object that the request's parts make."""
        self._writes = writes
        self._env = writes.replica.env
        self._clock = writes.replica.registers.clock
        self._bucket = bucket
        self._rows = rows
        self._head = snapshot.head
        self.record = snapshot.record
        """The row as this request last wrote or read it."""
        self._renewed_s = self._env.now()
        self._taking: asyncio.Task[None]
        self.is_exclusive = False
        """Whether this request began the try, and has seen no other request join it."""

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
        """Wait until the row is claimed. Raises Cancelled if the upload is gone, or has a try with other parts."""
        await self._taking

    async def _take(self, known: Bucket) -> None:
        """Begin a try, or join one that has begun."""
        rows = self._rows(known)
        record: UploadRecord | None = self.record
        while record is not None:
            self.record = record
            if record.state == OPEN:
                claimed = self._with_new_try(self._head)
            elif record.tried == _tried(record.tried, self.etag):
                claimed = record._replace(renewed=self._clock.next())
            else:
                break
            if await self._replace_row(rows, claimed):
                self.is_exclusive = record.state == OPEN
                return
            record = await rows.read()
        raise Cancelled()

    async def renew_if_due(self) -> None:
        """Raises Cancelled if the row no longer belongs to this try."""
        if self._env.now() >= self._renewed_s + RENEW_S:
            await self.wait()
            await self._writes.in_bucket(self._bucket, self._renew)

    async def _renew(self, known: Bucket) -> None:
        rows = self._rows(known)
        while not await self._replace_row(rows, self.record._replace(renewed=self._clock.next())):
            record = await rows.read()
            if record is None or not record.is_same_try(self.record):
                raise Cancelled()
            self.record = record

    async def follow_newest(self, known: Bucket) -> bool:
        """Begin a new try on the head's present value, because its history no longer reaches back far enough.

        That is safe only for an exclusive claim, as then nobody else has proposed the head (COMPLETE-1). Returns False,
        and changes nothing in the row, if another request has joined.
        """
        rows = self._rows(known)
        return await self._replace_row(rows, self._with_new_try((await rows.read_head()).value))

    async def reopen(self, known: Bucket) -> None:
        """Reopen the upload, unless another request has joined. The try must certainly have failed (COMPLETE-1)."""
        await self._replace_row(self._rows(known), self.record._replace(state=OPEN))

    async def settle(self, known: Bucket) -> Outcome | None:
        """Settle the try that this request cannot finish; None if another request has ended it."""
        rows = self._rows(known)
        record = await rows.read()
        return await settle(rows, record) if record and record.is_same_try(self.record) else None

    def _with_new_try(self, head: bytes) -> UploadRecord:
        now = self._clock.next(self.record.tried)  # no two tries have the same counter
        return self.record.following(head)._replace(
            state=COMPLETING, renewed=now, tried=_tried(now, self.etag)
        )

    async def _replace_row(self, rows: UploadRows, record: UploadRecord) -> bool:
        if not await rows.swap(self.record, record):
            self.is_exclusive = False
            return False
        self.record, self._renewed_s = record, self._env.now()
        return True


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

    async def run(self, wanted: Sequence[RequestedPart] | None) -> Head:
        """Return the object's head, even if an earlier request created it. The caller removes the upload's rows."""
        outcome: Outcome | None = None
        for _ in range(MAX_TRIES):
            snapshot = await self.writes.in_bucket(self.bucket, self._read_snapshot)
            if snapshot is None:
                if made := await self._find_object(wanted):
                    return made
                raise _given_up() if outcome is Outcome.UNKNOWN else no_such_upload()
            if self.customer is not None:
                check(envelope_in(snapshot.record.more), self.customer)
            try:
                return await self._try(snapshot, wanted)
            except Cancelled, Forgotten:
                outcome = await self.follow_up(self._claim.settle)
            except Unavailable:
                raise
            except AtollError:
                with contextlib.suppress(AtollError):
                    # The cause may be that another request has made the object, and removed the parts.
                    if made := await self._find_object(wanted):
                        return made
                raise
        if made := await self._find_object(wanted):
            return made
        raise try_again("other requests keep interrupting the completion of this upload; send it alone")

    async def _try(self, snapshot: _Snapshot, wanted: Sequence[RequestedPart] | None) -> Head:
        chosen = self._select_parts(snapshot.parts, wanted)
        etag = etag_of_parts([part.etag for _, part in chosen])
        self._claim = Claim(self.writes, self.bucket, self._rows, snapshot, etag)
        try:
            async with self._claim.in_background():
                result = await self._make(snapshot.known, chosen)
        except Cancelled, UnknownOutcome:
            raise
        except AtollError:
            if self._claim.is_exclusive:  # COMPLETE-1
                with contextlib.suppress(AtollError):
                    await self.follow_up(self._claim.reopen)
            raise
        assert result.head is not None
        if result.accepted and result.head.upload == self.upload:
            return result.head
        # Another request was first, or the key has changed since. If the object is gone, answer with what it was.
        made = await self.follow_up(lambda known: made_by(self.writes, known, self.key, self.upload))
        # 0.35 may have left a try that it made of other parts (COMPLETE-5).
        if made is not None and made.etag != etag:
            raise no_such_upload()
        return made or result.head._replace(upload=b"")

    async def follow_up[T](self, act: Callable[[Bucket], Awaitable[T]]) -> T:
        """Run a step that follows the completion's success or failure, even if the sender has lost its rights."""
        with as_system():
            return await self.writes.in_bucket(self.bucket, act)

    async def _find_object(self, wanted: Sequence[RequestedPart] | None) -> Head | None:
        """Return the object that another request has created from the upload, unless it has other parts."""
        made = await self.writes.in_bucket(
            self.bucket, lambda known: made_by(self.writes, known, self.key, self.upload)
        )
        with contextlib.suppress(ValueError):  # no part has such an ETag
            if made and (wanted is None or made.etag == etag_of_parts([part.etag for part in wanted])):
                return made
        return None

    def _rows(self, known: Bucket) -> UploadRows:
        return UploadRows(self.writes.replica, known, self.key, self.upload, self.writes.garbage)

    async def _read_snapshot(self, known: Bucket) -> _Snapshot | None:
        rows = self._rows(known)
        replica = self.writes.replica
        head = replica.env.spawn(rows.read_head(), "completion")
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

    async def _make(self, known: Bucket, chosen: Sequence[tuple[int, PartRecord]]) -> CommitResult:
        """Build and commit the head."""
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
                    etag=self._claim.etag,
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
                accepted = result.head if result.accepted else None
            finally:
                if accepted is None or accepted.attempt != attempt:
                    list_chunks = fields.PART_LISTS.of(part_list) or b""
                    writes.abandon(attempt, back, [*lists.names(), (list_chunks, 0)])
        return result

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
                    operation=completion_id(self.upload, claim.record.tried),
                    follows=claim.record.since,
                    unless=cancellation_id(self.upload, claim.record.tried),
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


async def made_by(writes: Writes, known: Bucket, key: bytes, upload: bytes) -> Head | None:
    """Return the version that an upload created, if it is among the MAX_SEARCHED newest."""
    versions = writes.history(known, key)
    current = await versions.current()
    if current is not None and current.head.upload == upload:
        return current.head
    if known.versioning == NEVER:
        return None
    recent = await versions.recent(1 + MAX_SEARCHED)  # the null version comes first, however old
    return next((head for head in recent if head.upload == upload), None)
