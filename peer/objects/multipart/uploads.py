"""Multipart uploads: a client sends an object's bytes in up to 10,000 parts, in any order, through any peers.

    create      writes the upload's row
    put_part    stores a part's bytes, then its row; a part that is sent again replaces the earlier one
    complete    makes the object of the parts (`completion`)
    abort       removes the upload, then its parts

UPLOAD-1  A part's row is written first, then the upload's row is read again. If the upload is gone, the part is
    removed. So a part outlives its upload only if a peer dies in between. `tidy` removes such parts.
UPLOAD-2  Only an open upload accepts a part or an abort. A try to complete it is settled first (`settlement`): at once by
    an abort, and by a part or by upkeep when it is stale. A part that finds a try only after its row is written settles it
    at once, since the object may have been made without that part.
"""

import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple, Protocol

from atoll.errors import AtollError, Conflict, Invalid, invalid_argument
from peer.objects import callers, fields
from peer.objects.allowance import Allowance, metered
from peer.objects.conditions import Conditions, try_again
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.encryption.ciphers import BucketCipher
from peer.objects.encryption.customer import CustomerKey, check
from peer.objects.fields import More
from peer.objects.heads import Attributes, Bucket, Found, Head, envelope_in, place_in, stored_by, version_at
from peer.objects.layout import too_large
from peer.objects.multipart.completion import Completion, RequestedPart, UploadSeal
from peer.objects.multipart.part_copy import PartCopy, PartKey
from peer.objects.multipart.parts import (
    COMPLETING,
    MAX_PARTS,
    OPEN,
    Part,
    PartRecord,
    UploadRecord,
    UploadRows,
    decode_parts,
    list_in,
    no_such_upload,
    upload_in,
)
from peer.objects.multipart.settlement import STALE_S, is_stale, settle
from peer.objects.names import check_key
from peer.objects.pages import MAX_LIMIT, PageBuilder, Position, first_key
from peer.objects.upload import (
    Body,
    CustomerBody,
    HashChunk,
    Seal,
    Sealed,
    Stored,
    Upload,
    Uploads,
    incomplete,
)
from peer.objects.writes import Writes
from peer.replication.ballot import counter_of
from peer.replication.chunks.rows import split_names
from peer.replication.keys import escaped, first_column, unescaped
from peer.replication.registers.seek import FOLDER
from peer.replication.registers.shard_gates import ShardGateRefused

log = logging.getLogger(__name__)

MAX_DROPPING = 16
"""How many ended uploads have their parts removed at the same time. The parts of others are left to upkeep."""
MAX_ABORT_STEPS = 32
"""How often an abort reads the upload's row. Each try of a concurrent completion costs it up to two readings."""


class PartWriter(Protocol):
    """Stores bytes as chunks: an `Upload` or a `PartCopy`."""

    async def run(self) -> Stored: ...

    def names(self) -> list[tuple[bytes, int]]: ...


class PartTarget(NamedTuple):
    attempt: bytes
    back: bytes
    key: KeyId
    cipher: BucketCipher | None
    allowance: Allowance
    compress: bool


@dataclass(frozen=True, slots=True)
class PartsPage:
    parts: list[Part]
    next: int | None
    upload: UploadRecord


class UnfinishedUpload(NamedTuple):
    """An entry in a listing of uploads. `metadata` is set only when one user's uploads are listed."""

    key: bytes
    id: str
    begun_us: int
    metadata: dict[str, str] | None = None
    more: More | None = None


@dataclass(frozen=True, slots=True)
class UploadsPage:
    """A page of uploads, ordered by key and then oldest first. `next` is None at the end."""

    uploads: list[UnfinishedUpload]
    prefixes: list[bytes]
    next: Position | None


class Multipart:
    def __init__(self, writes: Writes, uploads: Uploads) -> None:
        self._writes = writes
        self._uploads = uploads
        self._replica = writes.replica
        self._env = writes.replica.env
        self._keys = writes.rekeying.keys
        self._dropping = 0

    async def _in_upload[T](
        self, bucket: str, key: bytes, upload: bytes, act: Callable[[UploadRows], Awaitable[T]]
    ) -> T:
        """Like `Writes.in_bucket`, but `act` gets the rows of an upload."""
        check_key(key)

        async def in_bucket(known: Bucket) -> T:
            return await act(self._rows(known, key, upload))

        return await self._writes.in_bucket(bucket, in_bucket)

    def _rows(self, known: Bucket, key: bytes, upload: bytes) -> UploadRows:
        return UploadRows(self._replica, known, key, upload, self._writes.garbage)

    # --- begin, and send parts

    async def begin(
        self, bucket: str, key: bytes, *, content_type: str, metadata: dict[str, str] | None = None,
        tags: dict[str, str] | None = None, more: More | None = None, customer: CustomerKey | None = None,
    ) -> str:  # fmt: skip
        """`create` with keywords, for simulations and tests."""
        return await self.create(bucket, key, Attributes(content_type, metadata, tags, more), customer)

    async def create(
        self, bucket: str, key: bytes, attributes: Attributes, customer: CustomerKey | None = None
    ) -> str:
        """Begin an upload, and return its id. `customer`: the SSE-C key that each part must use."""
        metadata, tags, more = attributes.metadata or None, attributes.tags or None, attributes.more or None
        if customer is not None:
            more = fields.CUSTOMER.into(more, customer.envelope())
        await self._env.clocks.confirm()  # the id contains the creation time
        upload = self._replica.registers.clock.next()
        if callers.payer() != callers.user():
            more = fields.merged(more, {fields.USER.name: callers.payer()})  # also the root key's, b""
            more = fields.AUTHOR.into(more, callers.author())
        record = UploadRecord(
            OPEN, upload, b"", b"", attributes.content_type, metadata, tags, callers.user(), more=more
        )
        await self._in_upload(bucket, key, upload, lambda rows: rows.create(record))
        return version_at(upload)

    async def put_part(
        self, bucket: str, key: bytes, upload: str, number: int, body: Body, *, size: int | None, seal: Seal | None = None,
        hash_chunk: HashChunk | None = None, found: UploadRecord | None = None, customer: CustomerKey | None = None,
    ) -> Part:  # fmt: skip
        """Store or replace a part, durably on a majority. `found`: a fresh result of `find`, which saves a read."""
        encrypted = None if customer is None else CustomerBody(body, customer, self._uploads.work)
        if size is not None and size > self._uploads.largest:
            raise too_large(self._uploads.largest)

        def begin(target: PartTarget) -> Upload:
            source = metered(encrypted or body, size, target.allowance)
            return Upload(
                self._uploads,
                source,
                target.attempt,
                target.back,
                inline=False,
                cipher=target.cipher,
                hash_chunk=hash_chunk,
                compress=target.compress,
                size=size,
            )

        def finish(stored: Stored) -> Sealed:
            if size is not None and stored.size != size:
                raise incomplete(stored.size, size)
            sealed = Sealed() if seal is None else seal()
            return sealed if encrypted is None else encrypted.hide(sealed, f"{upload} {number}")

        return await self._store_part(bucket, key, upload, number, size or 0, begin, finish, found, customer)

    async def copy_part(
        self,
        source: Found,
        start: int,
        stop: int,
        bucket: str,
        key: bytes,
        upload: str,
        number: int,
        sums: dict[str, str] | None = None,
        etag: str | None = None,
    ) -> Part:
        """Store bytes [start, stop) of an object as a part. `sums` and `etag`: their checksums and hex MD5, if known."""
        check(source.head.envelope, None)  # its ciphertext is of no use under another nonce
        if not 0 <= start <= stop <= source.head.size:
            raise Invalid(
                f"the object has {source.head.size:,} bytes, which do not include the range",
                code="InvalidRange",
                status=416,
            )

        opens = await self._keys.cipher(KeyId(source.bucket_id, source.head.key_number))

        def begin(target: PartTarget) -> PartCopy:
            seals = PartKey(target.key, target.cipher, target.compress)
            return PartCopy(self._uploads, source, start, stop, target.attempt, target.back, opens, seals)

        return await self._store_part(
            bucket, key, upload, number, stop - start, begin, lambda _: Sealed(etag, sums)
        )

    async def _store_part(
        self, bucket: str, key: bytes, upload: str, number: int, size: int, begin: Callable[[PartTarget], PartWriter],
        finish: Callable[[Stored], Sealed], found: UploadRecord | None = None, customer: CustomerKey | None = None,
    ) -> Part:  # fmt: skip
        """`size`: the quota to reserve, 0 if unknown. `finish` returns the ETag and checksums, or raises to refuse."""
        place = upload_in(upload)
        if not 1 <= number <= MAX_PARTS:
            raise invalid_argument(f"parts have numbers from 1 to {MAX_PARTS:,}, not {number}")
        known, user = await self._in_upload(
            bucket, key, place, lambda rows: self._check_open(rows, found, customer)
        )
        key_id = KeyId.of(known)
        cipher = await self._keys.cipher(key_id)
        allowance = await self._writes.allowance(known, user)
        with allowance, self._replica.attempts.one() as attempt:
            await allowance.need(size)
            back = self._rows(known, key, place).part_row(number)
            compress = self._uploads.compresses(known, needs_key=customer is not None)
            writer = begin(PartTarget(attempt, back, key_id, cipher, allowance, compress))
            committed = False
            try:
                stored = await writer.run()
                sealed = finish(stored)
                more = fields.KEY_NUMBER.into(sealed.into(None), key_id.number)
                record = PartRecord(
                    stored.size, sealed.etag or stored.etag, self._env.wall_us(), attempt, stored.kind, stored.names,
                    stored_by(user, more),
                )  # fmt: skip
                await self._commit_part(known, key, place, number, record)
                committed = True
            finally:
                if not committed:
                    self._writes.abandon(attempt, back, writer.names())
        return Part.of(number, record).opened(customer)

    async def _check_open(
        self, rows: UploadRows, found: UploadRecord | None, customer: CustomerKey | None
    ) -> tuple[Bucket, bytes]:
        """Raise unless the upload accepts parts. Return its bucket and payer."""
        record = found or await rows.read()
        if record is not None and record.state == COMPLETING and is_stale(record, self._env):
            await settle(rows, record)
            record = await rows.read()
        if record is None:
            raise no_such_upload()
        if record.state == COMPLETING:
            raise _being_completed()
        check(envelope_in(record.more), customer)
        return rows.known, record.payer

    async def _commit_part(
        self, stored_for: Bucket, key: bytes, upload: bytes, number: int, record: PartRecord
    ) -> None:
        """Write a part's row, and remove it again if the upload is gone (UPLOAD-1)."""

        async def write(rows: UploadRows) -> None:
            if rows.known.id != stored_for.id:
                raise no_such_upload()  # the bucket was deleted and created again meanwhile
            await rows.put_part(number, record)

        async def remove_if_orphaned(rows: UploadRows) -> None:
            row = await rows.read()
            if row is not None and row.state == COMPLETING:  # UPLOAD-2
                await settle(rows, row)
                row = await rows.read()
            if row is None:
                await rows.put_part(number, None)
                raise no_such_upload()

        # A change of the bucket repeats only the refused step. A second write would turn the part's own chunks into garbage.
        await self._in_upload(stored_for.name, key, upload, write)
        await self._in_upload(stored_for.name, key, upload, remove_if_orphaned)

    async def find(self, bucket: str, key: bytes, upload: str) -> UploadRecord:
        record = await self._in_upload(bucket, key, upload_in(upload), UploadRows.read)
        if record is None:
            raise no_such_upload()
        return record

    async def parts(
        self, bucket: str, key: bytes, upload: str, *, after: int = 0, limit: int = MAX_LIMIT
    ) -> PartsPage:
        async def read(rows: UploadRows) -> PartsPage:
            record = await rows.read()
            if record is None:
                raise no_such_upload()
            records, more = await rows.parts(after, limit)
            parts = [Part.of(number, part) for number, part in records]
            return PartsPage(parts, parts[-1].number if more and parts else None, record)

        return await self._in_upload(bucket, key, upload_in(upload), read)

    async def uploads(
        self, bucket: str, *, prefix: bytes = b"", delimiter: bytes = b"", after_key: bytes = b"", after_upload: str = "",
        limit: int = MAX_LIMIT, user: bytes | None = None, shows: Callable[[bytes], bool] | None = None,
    ) -> UploadsPage:  # fmt: skip
        """Return a page of unfinished uploads, optionally only those of `user`. Keys that `shows` rejects do not even
        appear in `next`, so a page may take longer than `pages.PAGE_TIMEOUT_S`."""

        async def page(known: Bucket) -> UploadsPage:
            builder: PageBuilder[UnfinishedUpload] = PageBuilder(self._env, prefix, delimiter, limit)
            await self._fill(builder, known, after_key, after_upload, user, shows)
            return UploadsPage(builder.entries, builder.prefixes, builder.next)

        return await self._writes.in_bucket(bucket, partial(self._uploads.queues.list_in_turn, page))

    async def _fill(
        self,
        page: PageBuilder[UnfinishedUpload],
        known: Bucket,
        after_key: bytes,
        after_upload: str,
        user: bytes | None,
        shows: Callable[[bytes], bool] | None,
    ) -> None:
        space = known.uploads(self._writes.power)
        first = await first_key(self._replica, known, page, after_key)
        start = None if first is None else first_column(first)
        if after_upload and page.lists(after_key):
            start = escaped(after_key) + _place_of(after_upload) + b"\0"
        hidden = 0  # each read asks for this many more rows, so that few reads pass many hidden keys
        view = page.view(markers=True, folders=user is None and shows is None)  # witnesses may be hidden
        while start is not None:
            scan = await self._replica.scans.page(
                space, start, first_column(page.end), page.left + 1 + hidden, known.generation, view=view
            )
            for column, payload in scan.entries:
                key, upload = unescaped(column)
                if shows and not shows(key):
                    hidden += 1
                    continue
                if payload == FOLDER:
                    if not page.add(key, None):
                        return
                    continue
                record = UploadRecord.decode(payload)
                entry = UnfinishedUpload(key, version_at(upload), counter_of(upload), more=record.more)
                if user is not None:
                    if record.user != user:
                        continue
                    entry = entry._replace(metadata=record.metadata)
                if not page.add(key, entry, entry.id):
                    return
            if scan.bound is None:
                return
            key, upload = unescaped(scan.bound)
            if key < page.behind:
                start = first_column(page.behind)
            elif (not shows or shows(key)) and page.late_at((key, version_at(upload))):
                return
            else:
                start = scan.bound + b"\0"

    async def parts_of(self, head: Head) -> list[Part]:
        """Return a finished object's parts, without ETags; none if it was stored whole."""
        listed, lists = list_in(head)
        for name in split_names(lists):
            listed += await self._writes.chunks.load(name)
        return decode_parts(listed, head) if listed else []

    # --- complete and abort

    async def complete(
        self, bucket: str, key: bytes, upload: str, wanted: Sequence[RequestedPart] | None, *,
        conditions: Conditions | None = None, least_bytes: int = 0, seal: UploadSeal | None = None,
        own: dict[str, str] | None = None, customer: CustomerKey | None = None,
    ) -> Head:  # fmt: skip
        """Create the object from these parts, or from all. A retry returns the same head while `made_by` finds it.

        `least_bytes`: the minimum size of every part but the last. `own` replaces the upload's user metadata. Without
        the SSE-C key `customer`, the parts' checksums are neither compared nor shown to `seal`.

        After an error the upload stays, except for COMPLETE-4. After UnknownOutcome the object may exist, and the upload
        refuses parts for up to `settlement.STALE_S`.
        """
        place = upload_in(upload)
        completion = Completion(
            self._writes,
            self._uploads,
            bucket=bucket,
            key=key,
            upload=place,
            conditions=conditions,
            min_part_bytes=least_bytes,
            seal=seal,
            user_metadata=own,
            customer=customer,
        )
        head = await completion.run(wanted)
        with contextlib.suppress(AtollError):  # the object is there: upkeep removes what is left
            await completion.follow_up(lambda known: self._end(self._rows(known, key, place)))
        return head

    async def _end(self, rows: UploadRows) -> None:
        """Remove a completed upload's rows. Failures are left to upkeep."""
        try:
            await rows.remove()
        except ShardGateRefused:
            raise  # the caller tries again with the bucket's new record
        except AtollError as error:
            log.debug("an upload is removed later: %s", error)
            return
        self._drop_parts(rows)

    async def abort(self, bucket: str, key: bytes, upload: str, *, expired: bool = False) -> None:
        """Remove an upload, and its parts in the background. After that, or after NotFound, no object is made.

        Raises Conflict if new completions keep coming, or if the upload has only `expired` and one is in progress.
        """

        async def remove(rows: UploadRows) -> None:
            for _ in range(MAX_ABORT_STEPS):
                record = await rows.read()
                if record is None:
                    raise no_such_upload()
                if record.state == COMPLETING:
                    if expired and not is_stale(record, self._env):
                        raise _being_completed()
                    await settle(rows, record)
                elif await rows.swap(record, None):
                    return self._drop_parts(rows)
            raise _being_completed()

        await self._in_upload(bucket, key, upload_in(upload), remove)

    async def tidy(self, known: Bucket, key: bytes, upload: bytes) -> None:
        """Clean up after a dead peer: remove orphaned parts, or settle its try to complete the upload."""
        rows = self._rows(known, key, upload)
        record = await rows.read()
        if record is None:
            await rows.drop_parts()
        elif (
            record.state == COMPLETING
            and counter_of(record.renewed) + STALE_S * 1e6 < self._env.clocks.cautious_us()
        ):  # a wrong clock must not cancel a completion that is in progress
            await settle(rows, record)

    def _drop_parts(self, rows: UploadRows) -> None:
        if self._dropping >= MAX_DROPPING:
            return
        self._dropping += 1

        async def drop() -> None:
            try:
                await rows.drop_parts()
            except AtollError as error:
                log.debug("the parts of an upload are removed later: %s", error)
            finally:
                self._dropping -= 1

        self._env.spawn(drop(), "parts")


def begun_us(upload: str) -> int:
    return counter_of(upload_in(upload))


def _place_of(upload: str) -> bytes:
    place = place_in(upload)
    if place is None:
        raise invalid_argument(f"{upload[:80]!r} is not an upload id")
    return place


def _being_completed() -> Conflict:
    return try_again(
        "the upload is being completed; wait for the answer of that request, or a minute if it has none"
    )
