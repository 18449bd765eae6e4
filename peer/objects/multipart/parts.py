"""The rows of unfinished multipart uploads, and what a finished object stores about its parts.

Both kinds of rows lie in the shard of the object's key:

    UPLOAD   escaped key, upload id 20
             [1, state, renewed, tried, follows, content type, metadata or nil, tags or nil, user id, key number,
              map of more fields or nil]
    PART     escaped key, upload id 20, number u16
             [1, size, etag, modified us, attempt, kind, names, map of more fields or nil]

`kind` and `names` are those of an object's head (`layout`), but never inline. Fields of the last map that this version does
not know are kept.
"""

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

import msgpack

from atoll.errors import Corrupt, NotFound
from peer.objects import fields
from peer.objects.encryption.customer import CustomerKey
from peer.objects.fields import More
from peer.objects.heads import Bucket, Head, envelope_in, fields_in, place_in
from peer.objects.layout import names_in_head
from peer.objects.versions.history import GarbageSink
from peer.replication.keys import escaped, prefix_end
from peer.replication.registers import judges
from peer.replication.registers.coordinator import Assign, Current, Keep
from peer.replication.replica import Replica
from peer.replication.value import newest_operation, without_payload

OPEN, COMPLETING = 1, 2
MAX_PARTS = 10_000
DROP_CONCURRENCY = 16
LIST_IN_HEAD = 512
"""The longest list of parts, in bytes, that a head holds. A longer one is stored in chunks (`fields.PART_LISTS`)."""

_pack = msgpack.Packer().pack


class UploadRecord(NamedTuple):
    state: int
    renewed: bytes
    """The ballot of the last heartbeat from a peer that is completing the upload."""
    tried: bytes
    """Identifies the present try to complete the upload, and compares as a ballot that was issued when that began."""
    follows: bytes
    """The newest operation in the history of the object's head at that time."""
    content_type: str
    metadata: dict[str, str] | None
    tags: dict[str, str] | None
    user: bytes = b""
    key_number: int = 0
    more: More | None = None

    @property
    def payer(self) -> bytes:
        """The user whose quota is charged: `user`, unless a share authorized the upload (PEOPLE-6)."""
        payer = fields.USER.of(self.more)
        return self.user if payer is None else payer

    def is_same_try(self, other: UploadRecord) -> bool:
        return self.state == other.state == COMPLETING and self.tried == other.tried

    def following(self, head: bytes) -> UploadRecord:
        """This record, for a completion that begins while the object's head has the value `head`."""
        more = fields.HISTORY.into(self.more, without_payload(head))
        return self._replace(follows=newest_operation(head), more=more)

    @property
    def since(self) -> bytes:
        """What the completion follows, for `names_operation`. Peers up to 0.34.0 update only the field `follows`."""
        history = fields.HISTORY.of(self.more) or b""
        return history if newest_operation(history) == self.follows else self.follows

    def encode(self) -> bytes:
        return bytes(_pack((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> UploadRecord:
        return UploadRecord(*fields_in(payload, (11,), "the record of an upload"))


class PartRecord(NamedTuple):
    size: int
    etag: str
    modified_us: int
    attempt: bytes
    kind: int
    names: bytes
    more: More | None = None

    @property
    def key_number(self) -> int:
        return fields.KEY_NUMBER.of(self.more) or 0

    def encode(self) -> bytes:
        return bytes(_pack((1, *self)))

    @staticmethod
    def decode(payload: bytes) -> PartRecord:
        return PartRecord(*fields_in(payload, (8,), "the record of a part"))


class Part(NamedTuple):
    """A part as clients see it. `sums` maps algorithms to base64 checksums; with SSE-C they are in `envelope` instead."""

    number: int
    size: int
    etag: str
    modified_us: int
    sums: dict[str, str] | None
    envelope: bytes = b""

    @staticmethod
    def of(number: int, record: PartRecord) -> Part:
        sums = fields.SUMS.of(record.more)
        return Part(number, record.size, record.etag, record.modified_us, sums, envelope_in(record.more))

    def opened(self, key: CustomerKey | None) -> Part:
        """Return the part with the checksums in its envelope, if there is a key."""
        return self if key is None else self._replace(sums=key.sums(self.envelope))


def upload_in(upload: str) -> bytes:
    place = place_in(upload)
    if place is None:
        raise no_such_upload()
    return place


def no_such_upload() -> NotFound:
    return NotFound(
        "there is no such upload: it was finished or aborted, or never begun; check its id and the key",
        code="NoSuchUpload",
    )


class UploadRows:
    def __init__(
        self, replica: Replica, known: Bucket, key: bytes, upload: bytes, garbage: GarbageSink | None
    ) -> None:
        self.known = known
        self.key = key
        self.upload = upload
        self._registers = replica.registers
        self._scans = replica.scans
        self._attempts = replica.attempts
        self._garbage = garbage
        power = replica.epoch.partition_power
        self.head_row = known.objects(power).row_key(key)
        self._row = known.uploads(power).row_key(key, upload)
        self._parts = known.parts(power)

    # --- the upload

    async def read(self) -> UploadRecord | None:
        payload = (await self._registers.read(self._row, gate=self.known.generation)).payload
        return None if payload is None else UploadRecord.decode(payload)

    async def create(self, record: UploadRecord) -> None:
        """Write the upload's record, without checking whether one exists."""
        await self._registers.change(self._row, lambda _: Assign(record.encode()), gate=self.known.generation)

    async def swap(self, old: UploadRecord, new: UploadRecord | None) -> bool:
        judge = judges.replace(old.encode(), None if new is None else new.encode())
        return (await self._registers.change(self._row, judge, gate=self.known.generation)).done

    async def remove(self) -> None:
        await self._registers.change(self._row, judges.delete, gate=self.known.generation)

    # --- its object's head

    async def read_head(self) -> Current:
        """Return the head's chosen value as a judge sees it, with its history and the purge floor."""
        seen: list[Current] = []

        def judge(current: Current) -> type[Keep]:
            seen.append(current)
            return Keep

        await self._registers.change(self.head_row, judge, gate=self.known.generation)
        return seen[-1]

    async def touch_head(self, operation: bytes, *, above: bytes) -> None:
        """Add an operation to the head's history, and leave its value as it is."""
        await self._registers.change(
            self.head_row,
            lambda current: Assign(current.payload, current.side),
            gate=self.known.generation,
            want_side=True,
            operation=operation,
            above=above,
        )

    # --- its parts

    def part_row(self, number: int) -> bytes:
        """Return the row key of a part. The references of its chunks point back to it."""
        return self._parts.row_key(self.key, self.upload + number.to_bytes(2, "big"))

    async def put_part(self, number: int, record: PartRecord | None) -> None:
        """Store or replace a part's record; None removes it. A replaced part's chunks become garbage."""
        wanted = Assign(None if record is None else record.encode())
        judge = self._attempts.while_open(b"" if record is None else record.attempt, lambda _: wanted)
        result = await self._registers.change(self.part_row(number), judge, gate=self.known.generation)
        if result.replaced is not None and self._garbage is not None:
            old = PartRecord.decode(result.replaced)
            self._garbage.replaced(old.attempt, *names_in_head(old))

    async def parts(self, after: int, limit: int) -> tuple[list[tuple[int, PartRecord]], bool]:
        """Return at most `limit` parts with numbers above `after`, in order; and whether there are more."""
        prefix = escaped(self.key) + self.upload
        start, end = prefix + (after + 1).to_bytes(2, "big"), prefix_end(prefix)
        parts: list[tuple[int, PartRecord]] = []
        shard, gate = self._parts.shard_of(self.key), self.known.generation
        while len(parts) <= limit:
            page = await self._scans.page(self._parts, start, end, limit + 1 - len(parts), gate, shard=shard)
            parts += [
                (int.from_bytes(column[-2:], "big"), PartRecord.decode(payload))
                for column, payload in page.entries
            ]
            if page.bound is None:
                break
            start = page.bound + b"\0"
        return parts[:limit], len(parts) > limit

    async def drop_parts(self) -> None:
        after, more = 0, True
        while more:
            parts, more = await self.parts(after, DROP_CONCURRENCY)
            await asyncio.gather(*[self.put_part(number, None) for number, _ in parts])
            after = parts[-1][0] if parts else after


# --- what a finished object stores about its parts


def encode_parts(parts: Sequence[Part]) -> bytes:
    return bytes(_pack([(part.number, part.size, part.envelope or part.sums) for part in parts]))


def decode_parts(listed: bytes, head: Head) -> list[Part]:
    """Decode the list of an object's parts. They have no ETags, and the time of `head`. Raises Corrupt."""
    try:
        return [
            Part(
                number,
                size,
                "",
                head.modified_us,
                *((None, last) if isinstance(last, bytes) else (last, b"")),
            )
            for number, size, last in msgpack.unpackb(listed)
        ]
    except (ValueError, TypeError) as error:
        raise Corrupt(f"the list of an object's parts cannot be decoded ({error})") from error


def list_in(head: Head) -> tuple[bytes, bytes]:
    """Return (the encoded list of parts, the names of the chunks that hold it). At most one is non-empty."""
    return fields.PARTS.of(head.more) or b"", fields.PART_LISTS.of(head.more) or b""
