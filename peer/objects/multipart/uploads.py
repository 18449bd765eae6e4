"""Uploads in parts: a client sends an object's bytes in up to 10,000 parts, in any order, through any peers.

    create      writes the upload's row
    put_part    stores a part's bytes, then its row; a part that is sent again replaces the earlier one
    complete    makes the object of the parts (`completion`)
    abort       removes the upload, then its parts

UPLOAD-1  A part's row is written first, then the upload's row is read again. If the upload is gone, the part is
    removed. So a part outlives its upload only if a peer dies in between. `tidy` removes such parts.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol, TypeVar

from peer.errors import AtollError, Conflict, Invalid, invalid_argument
from peer.objects import callers, fields
from peer.objects.allowance import Allowance, metered
from peer.objects.conditions import Conditions, try_again
from peer.objects.encryption.bucketkeys import KeyId
from peer.objects.encryption.ciphers import BucketCipher
from peer.objects.encryption.customer import CustomerKey, check
from peer.objects.fields import More
from peer.objects.heads import Attributes, Bucket, Found, Head, envelope_in, place_in, stored_by, version_at
from peer.objects.layout import too_large
from peer.objects.levels import need
from peer.objects.metadata import redirects
from peer.objects.multipart.completion import Completion, RequestedPart, UploadSeal, cancel, is_stale, made_by
from peer.objects.multipart.part_copy import Excerpt, PartKey
from peer.objects.multipart.parts import (
    COMPLETING,
    OPEN,
    PARTS_MOST,
    Part,
    PartRecord,
    UploadRecord,
    UploadRows,
    decode_parts,
    list_in,
    no_such_upload,
    upload_in,
)
from peer.objects.names import check_key
from peer.objects.pages import MAX_LIMIT, PageBuilder, Position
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
from ring.levels import CONTENT_LEVEL, PARTS_LEVEL

log = logging.getLogger(__name__)

DROPPING_MOST = 16
"""How many ended uploads have their parts removed at the same time. The parts of others are left to upkeep."""

T = TypeVar("T")


class Storing(Protocol):
    """Stores bytes as chunks: an `Upload` or an `Excerpt`."""

    async def run(self) -> Stored:
        """Store all bytes durably, and return where they are."""

    def names(self) -> list[tuple[bytes, int]]:
        """What was stored so far, as `Lists.names`, for garbage collection in case no part will name it."""


class PartPlace(NamedTuple):
    """Where the bytes of a part go: attempt and back pointer for its references, its key and cipher, the allowance,
    and whether they are compressed."""

    attempt: bytes
    back: bytes
    key: KeyId
    cipher: BucketCipher | None
    allowance: Allowance
    compress: bool


@dataclass(frozen=True, slots=True)
class PartsPage:
    """Some parts of an upload, in order. `next`: the `after` of the next page, None at the end."""

    parts: list[Part]
    next: int | None
    upload: UploadRecord


class UnfinishedUpload(NamedTuple):
    """An upload that is not finished. `metadata`: as it was begun with; given only in a listing of one user's uploads.
    `more`: the optional fields of its record."""

    key: bytes
    id: str
    begun_us: int
    metadata: dict[str, str] | None = None
    more: More | None = None


@dataclass(frozen=True, slots=True)
class UploadsPage:
    """Some uploads of a bucket, by key, then from the oldest to the newest. `next` is the (key, upload id) after which the
    next page begins, None at the end. Common prefixes count against the limit."""

    uploads: list[UnfinishedUpload]
    prefixes: list[bytes]
    next: Position | None


class Multipart:
    """Coordinates uploads in parts; one for each peer."""

    def __init__(self, writes: Writes, uploads: Uploads) -> None:
        self._writes = writes
        self._uploads = uploads
        self._replica = writes.replica
        self._env = writes.replica.env
        self._keys = writes.rekeying.keys
        self._dropping = 0

    async def _at(
        self, bucket: str, key: bytes, upload: bytes, act: Callable[[UploadRows], Awaitable[T]]
    ) -> T:
        """Call `act` with the rows of an upload, and return its result. The call is repeated if this peer's record of
        the bucket was outdated. Raises as `Writes.in_bucket`, and Invalid for a malformed key."""
        check_key(key)

        async def in_bucket(known: Bucket) -> T:
            """Call `act` with the upload's rows under this record of the bucket."""
            return await act(self._rows(known, key, upload))

        return await self._writes.in_bucket(bucket, in_bucket)

    def _rows(self, known: Bucket, key: bytes, upload: bytes) -> UploadRows:
        """Return the accessor of an upload's row and parts in the bucket `known`. Nothing is read."""
        return UploadRows(self._replica, known, key, upload, self._writes.garbage)

    # --- begin, and send parts

    async def begin(
        self, bucket: str, key: bytes, *, content_type: str, metadata: dict[str, str] | None = None,
        tags: dict[str, str] | None = None, more: More | None = None, customer: CustomerKey | None = None,
    ) -> str:  # fmt: skip
        """The released form of `create`."""
        return await self.create(bucket, key, Attributes(content_type, metadata, tags, more), customer)

    async def create(
        self, bucket: str, key: bytes, attributes: Attributes, customer: CustomerKey | None = None
    ) -> str:
        """Begin an upload, and return its id. `customer`: the key that each part must bring. Raises Invalid for a
        malformed key, NotFound, Unavailable, and 501 at format level 1."""
        metadata, tags, more = attributes.metadata or None, attributes.tags or None, attributes.more or None
        need(self._replica.epoch, CONTENT_LEVEL if redirects(metadata) else PARTS_LEVEL)
        if customer is not None:
            need(self._replica.epoch, CONTENT_LEVEL)
            more = fields.CUSTOMER.into(more, customer.envelope())
        await self._env.clocks.confirm()  # the id is its date
        upload = self._replica.registers.clock.next()
        if callers.payer() != callers.user():
            more = fields.merged(more, {fields.USER.name: callers.payer()})  # also the root key's, b""
            more = fields.AUTHOR.into(more, callers.author())
        record = UploadRecord(
            OPEN, upload, b"", b"", attributes.content_type, metadata, tags, callers.user(), more=more
        )
        await self._at(bucket, key, upload, lambda rows: rows.create(record))
        return version_at(upload)

    async def put_part(
        self, bucket: str, key: bytes, upload: str, number: int, body: Body, *, size: int | None, seal: Seal | None = None,
        hash_chunk: HashChunk | None = None, found: UploadRecord | None = None, customer: CustomerKey | None = None,
    ) -> Part:  # fmt: skip
        """Store a part, replacing an earlier one of this number. It is durable on a majority when this returns. `size`:
        the body's length, None if it is unknown. `hash_chunk` is called with the plain bytes of each chunk. `seal` is
        called when the body has ended; it returns an ETag and checksums, or refuses the part. `found`: what `find` has
        just returned, which saves reading it again. Raises as `Objects.write`, Invalid unless `number` is from 1 to
        PARTS_MOST, NotFound (NoSuchUpload), and Conflict if the upload is being completed when this call begins.
        `customer`: the key that the upload was begun with; raises as `customer.check`."""
        hidden = None if customer is None else CustomerBody(body, customer, self._uploads.work)
        if size is not None and size > self._uploads.largest:
            raise too_large(self._uploads.largest)

        def begin(place: PartPlace) -> Upload:
            """Return the Upload that will store the body as chunks, however small it is."""
            source = metered(hidden or body, size, place.allowance)
            return Upload(
                self._uploads,
                source,
                place.attempt,
                place.back,
                inline=False,
                cipher=place.cipher,
                hash_chunk=hash_chunk,
                compress=place.compress,
                size=size,
            )

        def finish(stored: Stored) -> Sealed:
            """Return what `seal` adds to the part. Raises Invalid if the body did not have the announced `size`."""
            if size is not None and stored.size != size:
                raise incomplete(stored.size, size)
            sealed = Sealed() if seal is None else seal()
            return sealed if hidden is None else hidden.hide(sealed, f"{upload} {number}")

        return await self._take(bucket, key, upload, number, size or 0, begin, finish, found, customer)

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
        """Store bytes [start, stop) of an object as a part. As a rule only the chunks that the range cuts are stored
        again (`excerpt`). Raises as `put_part`, Invalid (InvalidRange) for a range outside the object, and Unavailable
        or Corrupt if the source's bytes are gone.

        `sums`: the checksums of these bytes, to be stored with the part. `etag`: their MD5 in hex, if it is known.
        """
        check(source.head.envelope, None)  # its ciphertext is of no use under another nonce
        if not 0 <= start <= stop <= source.head.size:
            raise Invalid(
                f"the object has {source.head.size:,} bytes, which do not include the range",
                code="InvalidRange",
                status=416,
            )

        opens = await self._keys.cipher(KeyId(source.bucket_id, source.head.key_number))

        def begin(place: PartPlace) -> Excerpt:
            """Return the Excerpt that will store the range, encrypted as the target bucket demands."""
            seals = PartKey(place.key, place.cipher, place.compress)
            return Excerpt(self._uploads, source, start, stop, place.attempt, place.back, opens, seals)

        return await self._take(
            bucket, key, upload, number, stop - start, begin, lambda _: Sealed(etag, sums)
        )

    async def _take(
        self, bucket: str, key: bytes, upload: str, number: int, size: int, begin: Callable[[PartPlace], Storing],
        finish: Callable[[Stored], Sealed], found: UploadRecord | None = None, customer: CustomerKey | None = None,
    ) -> Part:  # fmt: skip
        """Store a part and return it. `begin` returns what stores the bytes. `finish` then returns their ETag and
        checksums, or raises to refuse the part. `size`: the number of bytes to reserve in the quotas; 0 if it is not
        known. Raises Invalid unless `number` is from 1 to PARTS_MOST, and as `_taking_parts`."""
        place = upload_in(upload)
        if not 1 <= number <= PARTS_MOST:
            raise invalid_argument(f"parts have numbers from 1 to {PARTS_MOST:,}, not {number}")
        known, user = await self._at(
            bucket, key, place, lambda rows: self._taking_parts(rows, found, customer)
        )
        encrypted = KeyId.of(known)
        cipher = await self._keys.cipher(encrypted)
        allowance = await self._writes.allowance(known, user)
        with allowance, self._replica.attempts.one() as attempt:
            await allowance.need(size)
            back = self._rows(known, key, place).part_row(number)
            compress = self._uploads.compresses(known, needs_key=customer is not None)
            one = begin(PartPlace(attempt, back, encrypted, cipher, allowance, compress))
            kept = False
            try:
                stored = await one.run()
                sealed = finish(stored)
                more = fields.KEY_NUMBER.into(sealed.into(None), encrypted.number)
                record = PartRecord(
                    stored.size, sealed.etag or stored.etag, self._env.wall_us(), attempt, stored.kind, stored.names,
                    stored_by(user, more),
                )  # fmt: skip
                await self._at(bucket, key, place, lambda rows: self._keep(rows, known, number, record))
                kept = True
            finally:
                if not kept:
                    self._writes.abandon(attempt, back, one.names())
        return Part.of(number, record).opened(customer)

    async def _taking_parts(
        self, rows: UploadRows, found: UploadRecord | None, customer: CustomerKey | None
    ) -> tuple[Bucket, bytes]:
        """Return the bucket, and the user for whom the upload counts, if the upload accepts parts now. Raises NotFound if it
        is gone, and Conflict while it is being completed, unless that completion is abandoned (`is_stale`)."""
        record = found or await rows.read()
        if record is None:
            raise no_such_upload()
        if record.state == COMPLETING and not is_stale(record, self._env):
            raise _being_completed()
        check(envelope_in(record.more), customer)
        return rows.known, record.payer

    @staticmethod
    async def _keep(rows: UploadRows, stored_for: Bucket, number: int, record: PartRecord) -> None:
        """Write a part's row (UPLOAD-1). `stored_for`: the bucket for which its bytes were stored. Raises NotFound, and
        leaves no row, if that bucket or the upload is gone."""
        if rows.known.id != stored_for.id:
            raise no_such_upload()  # the bucket was deleted and created again meanwhile
        await rows.put_part(number, record)
        if await rows.read() is None:
            await rows.put_part(number, None)
            raise no_such_upload()

    async def find(self, bucket: str, key: bytes, upload: str) -> UploadRecord:
        """Return the record of an unfinished upload. Raises NotFound (NoSuchUpload), Unavailable."""
        record = await self._at(bucket, key, upload_in(upload), UploadRows.read)
        if record is None:
            raise no_such_upload()
        return record

    async def parts(
        self, bucket: str, key: bytes, upload: str, *, after: int = 0, limit: int = MAX_LIMIT
    ) -> PartsPage:
        """Return up to `limit` stored parts with numbers above `after`. Raises NotFound (NoSuchUpload), Unavailable."""

        async def read(rows: UploadRows) -> PartsPage:
            """Read the upload's record and one page of its parts. Raises NotFound if the upload is gone."""
            record = await rows.read()
            if record is None:
                raise no_such_upload()
            found, more = await rows.parts(after, limit)
            parts = [Part.of(number, part) for number, part in found]
            return PartsPage(parts, parts[-1].number if more and parts else None, record)

        return await self._at(bucket, key, upload_in(upload), read)

    async def uploads(
        self, bucket: str, *, prefix: bytes = b"", delimiter: bytes = b"", after_key: bytes = b"", after_upload: str = "",
        limit: int = MAX_LIMIT, user: bytes | None = None, shows: Callable[[bytes], bool] | None = None,
    ) -> UploadsPage:  # fmt: skip
        """Return a page of a bucket's unfinished uploads; `limit` is capped at MAX_LIMIT. It begins after the upload
        `after_upload` of `after_key`, or after all uploads of that key if `after_upload` is "". With `user`, it has
        only those that this user has begun. Keys that `shows` refuses appear neither in the page nor in its `next`. So
        the page never ends at such a key, and may take longer than `pages.LONGEST_S`. Raises NotFound, Invalid,
        Unavailable."""

        async def page(known: Bucket) -> UploadsPage:
            """Fill one page of uploads under this record of the bucket."""
            filling: PageBuilder[UnfinishedUpload] = PageBuilder(self._env, prefix, delimiter, limit)
            await self._fill(filling, known, after_key, after_upload, user, shows)
            return UploadsPage(filling.entries, filling.prefixes, filling.next)

        return await self._writes.in_bucket(bucket, page)

    async def _fill(
        self,
        page: PageBuilder[UnfinishedUpload],
        known: Bucket,
        after_key: bytes,
        after_upload: str,
        user: bytes | None,
        shows: Callable[[bytes], bool] | None,
    ) -> None:
        """Add uploads to the page until it is full, its time is up, or there are no more. Begin after the upload
        `after_upload` of `after_key`. Skip keys that `shows` refuses and, with `user`, the uploads of others."""
        space = known.uploads(self._writes.power)
        first = page.begin(after_key)
        start = None if first is None else first_column(first)
        if after_upload and page.lists(after_key):
            start = escaped(after_key) + _place_of(after_upload) + b"\0"
        hidden = 0  # each read asks for this many more rows, so that few reads pass many hidden keys
        view = page.view(markers=True, folders=user is None and shows is None)  # a witness must be shown
        while start is not None:
            found = await self._replica.scans.page(
                space, start, first_column(page.end), page.left + 1 + hidden, known.generation, view=view
            )
            for column, payload in found.entries:
                key, upload = unescaped(column)
                if shows and not shows(key):
                    hidden += 1
                    continue
                if payload == FOLDER:
                    if not page.add(key, None):
                        return
                    continue
                record = UploadRecord.decode(payload)
                one = UnfinishedUpload(key, version_at(upload), counter_of(upload), more=record.more)
                if user is not None:
                    if record.user != user:
                        continue
                    one = one._replace(metadata=record.metadata)
                if not page.add(key, one, one.id):
                    return
            if found.bound is None:
                return
            key, upload = unescaped(found.bound)
            if key < page.behind:
                start = first_column(page.behind)
            elif (not shows or shows(key)) and page.late_at((key, version_at(upload))):
                return
            else:
                start = found.bound + b"\0"

    async def parts_of(self, head: Head) -> list[Part]:
        """Return the parts that a finished object was made of, without ETags; none if it was stored whole. Raises
        Corrupt, and as `Chunks.load`."""
        listed, lists = list_in(head)
        for name in split_names(lists):
            listed += await self._writes.chunks.load(name)
        return decode_parts(listed, head) if listed else []

    # --- end

    async def complete(
        self, bucket: str, key: bytes, upload: str, wanted: Sequence[RequestedPart] | None, *,
        conditions: Conditions | None = None, least_bytes: int = 0, seal: UploadSeal | None = None,
        own: dict[str, str] | None = None, customer: CustomerKey | None = None,
    ) -> Head:  # fmt: skip
        """Make the object of these parts, or of all if `wanted` is None. Return its head. If a completion is repeated,
        through any peer, it returns that head while `made_by` still finds the version. `least_bytes`: the least size of
        every part except the last. `seal` returns the ETag and checksums.
        `own`: replaces the user's metadata that the upload was begun with. `customer`: its key, without which the
        checksums of its parts are neither compared nor shown to `seal`.

        Raises Invalid (InvalidPart, InvalidPartOrder, EntityTooSmall, EntityTooLarge), NotFound (NoSuchUpload),
        Conflict, and as `Objects.write`; the upload and its parts stay then. After UnknownOutcome the object may exist,
        and the upload refuses parts and an abort for up to `completion.STALE_S`."""
        place = upload_in(upload)
        one = Completion(
            self._writes, self._uploads, bucket, key, place, conditions, least_bytes, seal, own, customer
        )
        head = await one.run(wanted)
        with contextlib.suppress(AtollError):  # the object is there: upkeep removes what is left
            await self._at(bucket, key, place, self._end)
        return head

    async def _end(self, rows: UploadRows) -> None:
        """Remove the row of a completed upload, then start to remove its parts in the background. What fails is left to
        upkeep."""
        try:
            await rows.remove()
        except AtollError as error:
            log.debug("an upload is removed later: %s", error)
            return
        self._drop_parts(rows)

    async def abort(self, bucket: str, key: bytes, upload: str) -> None:
        """Remove an upload; its parts are removed in the background. An abandoned completion is cancelled first
        (COMPLETE-2). Raises NotFound (NoSuchUpload) if the upload is unknown or finished, Conflict while it is being
        completed, Unavailable."""

        async def remove(rows: UploadRows) -> None:
            """Cancel an abandoned completion, then remove the upload. Raises NotFound also if the completion had
            happened."""
            while True:
                record = await rows.read()
                if record is None:
                    raise no_such_upload()
                if record.state == COMPLETING:
                    if not is_stale(record, self._env):
                        raise _being_completed()
                    if await cancel(self._replica, rows, record):
                        await self._end(rows)
                        raise no_such_upload()
                if await rows.swap(record, None):
                    return self._drop_parts(rows)

        await self._at(bucket, key, upload_in(upload), remove)

    async def tidy(self, known: Bucket, key: bytes, upload: bytes) -> None:
        """Finish what a dead peer left undone with an upload; for upkeep. If the upload is gone, remove its parts. If
        its completion is abandoned (`is_stale`) and `made_by` finds the object, remove the upload. Raises Unavailable,
        GateRefused."""
        rows = self._rows(known, key, upload)
        record = await rows.read()
        if record is None:
            return await rows.drop_parts()
        dead = record.state == COMPLETING and is_stale(record, self._env)
        if dead and await made_by(self._writes, known, key, upload) is not None:
            await self._end(rows)
        return None

    def _drop_parts(self, rows: UploadRows) -> None:
        """Remove an upload's parts in the background, unless DROPPING_MOST such tasks run. `upkeep` removes what is
        left."""
        if self._dropping >= DROPPING_MOST:
            return
        self._dropping += 1

        async def drop() -> None:
            """Remove the parts, and count this task as ended. An AtollError is only logged."""
            try:
                await rows.drop_parts()
            except AtollError as error:
                log.debug("the parts of an upload are removed later: %s", error)
            finally:
                self._dropping -= 1

        self._env.spawn(drop(), "parts")


def begun_us(upload: str) -> int:
    """Return when the upload with this id was begun, in microseconds since 1970. Raises NotFound if it is malformed."""
    return counter_of(upload_in(upload))


def _place_of(upload: str) -> bytes:
    """Return the place of an upload id. Raises Invalid if it is malformed."""
    place = place_in(upload)
    if place is None:
        raise invalid_argument(f"{upload[:80]!r} is not an upload id")
    return place


def _being_completed() -> Conflict:
    """The error for a change of an upload that is being completed."""
    return try_again(
        "the upload is being completed; wait for the answer of that request, or a minute if it has none"
    )
