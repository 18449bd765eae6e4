"""The records behind names: object heads and buckets, as versioned msgpack arrays.

Head, format 1:    [1, size, etag, modified us, content type, metadata map or nil, attempt, kind, names]
Head, format 2:    [2, ... as format 1 ..., flags, tags map or nil, upload id, key number, salt, map of more fields or nil]
Unsettled head:    [3, token, place of the version removed, whether it was a null version]
Bucket, format 1:  [1, id, name, created us, shards, generation, state, deleting since us]
Bucket, format 2:  [2, ... as format 1 ..., versioning, gates, tenant id, key number, map of more fields or nil]

A record is written in format 1 if that can hold all of its fields, so that peers of the first release can read it. Fields of
the last map (`fields`) that this version does not know are kept; they must not use msgpack's timestamps.

`kind` says where the bytes are; `peer.objects.layout` reads `names`:

    INLINE           in the side value beside the head
    CHUNKS           in the chunks that `names` lists, 32 bytes each; all of full size but the last
    MANIFEST         in the chunks that manifests list; `names` lists the manifests
    PIECES           in chunks of any size: entries of name, length u32, salt 16
    PIECE_MANIFESTS  in the pieces that manifests list: entries of the manifest's name and the bytes that it covers, u64
    PACKED           as PIECES, but some are compressed: entries of name, length u32, stored length u32, salt 16
    PACKED_MANIFESTS as PIECE_MANIFESTS, for such pieces; each entry ends with their stored length, u64

While the removal of the current version is being finished, an **unsettled** head takes its place
(`peer.objects.versions.history`).
"""

from __future__ import annotations

import base64
import binascii
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

import msgpack
import msgspec

from peer.errors import Corrupt
from peer.objects import fields
from peer.objects.classes import class_of
from peer.objects.encryption.customer import Access
from peer.objects.fields import By, More
from peer.replication.garbage.attempts import place_of
from peer.replication.keys import HISTORY, OBJECT, PART, SYSTEM, UPLOAD, Space
from peer.replication.value import REMOVING

INLINE, CHUNKS, MANIFEST, PIECES, PIECE_MANIFESTS, PACKED, PACKED_MANIFESTS = 0, 1, 2, 3, 4, 5, 6
NULL_VERSION, DELETE_MARKER, KEPT = 1, 2, 4
"""Flags of a head. KEPT: history has a row with the same version."""
BUCKET_ID_BYTES = 8
ACL = "acl"
"""The text among a bucket's rights that holds its ACL."""
CUT = "x-atoll-cut"
"""The header for `fields.CUT`."""
# Released names of some `fields`:
SUMS, USER, HOLDER, MOVED, WENT, ORIGIN = "sums", "user", "attempt", "moved", "went", "origin"
PAIRED, BATCH, FOREIGN, RESTORED, CUSTOMER = "paired", "batch", "foreign", "restored", "customer"
LIMITS = "limits"
"""The optional field of a bucket that says what it may hold: bytes and objects, 0 for no limit."""
CLOSED_FOR_RESTORE = "closed"
"""The optional field of a bucket that clients must not use yet (BUCKET-6): true."""
COMPRESS = "compress"
"""The optional field of a bucket whose new chunks are compressed: true."""
NULL = "null"
"""The version id of every null version."""
NEVER, ENABLED, SUSPENDED = 0, 1, 2
"""Whether a bucket keeps the versions that writes replace. SUSPENDED: it did so earlier."""
NAME_BYTES = 32
CHUNKS_IN_HEAD = 64
ACTIVE, DELETING = 1, 2
_BUCKETS_ID = b"\0" * 7 + b"\1"
_BUCKET_SHARDS = 16
PLAIN_HEAD = b"\x99\1"
"""How a head of format 1 begins: a msgpack array of 9 fields, and the number of the format."""
_WITHOUT_FORMAT = {PLAIN_HEAD: b"\x98", b"\x9f\2": b"\x9e"}
"""How heads of formats 1 and 2 begin, and how an array of only their other fields begins."""

_pack = msgpack.Packer().pack
_space = lru_cache(4096)(Space)  # every request needs one, and finding it is faster than making it


class Former(NamedTuple):
    """A name that a renamed object had."""

    bucket: str
    key: bytes
    version: str
    """The place of the version that left, as a version id; also for a null version."""
    has_older: bool
    """Whether older versions stayed there."""


class Origin(NamedTuple):
    """Where a version that a rename has made came from (`peer.objects.renames`)."""

    made_us: int
    """The `modified_us` of its own head. Peers of 0.10.0 and before hand the field on to copies, which have another."""
    stored_us: int
    intent: bytes
    attempt: bytes
    """That of the version that was copied."""
    former: list[Former]
    """The latest first; never empty."""

    def stored(self) -> list[Any]:
        """The field as a decoded head has it, so that heads compare equal."""
        return [*self[:-1], [list(name) for name in self.former]]

    def into(self, more: More | None) -> More | None:
        """Return the optional fields with this origin."""
        return fields.ORIGIN.into(more, tuple(self.stored()))


class Destination(NamedTuple):
    """Where a rename has taken a version, and the place (as a version id) and time that it had before."""

    bucket: str
    key: bytes
    version: str
    left: str
    left_us: int


class Attributes(msgspec.Struct, frozen=True):
    """What a writer says about an object, besides its bytes. `more` has the optional `fields`, such as ACL and lock."""

    content_type: str
    metadata: dict[str, str] | None = None
    tags: dict[str, str] | None = None
    more: More | None = None


class Head(NamedTuple):
    """One object as its register holds it. `etag` without quotes; times in microseconds since 1970."""

    size: int
    etag: str
    modified_us: int
    content_type: str
    metadata: dict[str, str] | None
    attempt: bytes
    kind: int
    names: bytes
    flags: int = NULL_VERSION
    tags: dict[str, str] | None = None
    upload: bytes = b""
    """The id of the upload in parts that made the object, b"" if none did."""
    key_number: int = 0
    """The number of the bucket's key that the bytes are encrypted with; 0 if they are plain."""
    salt: bytes = b""
    """The salt of encrypted inline bytes (`ciphers`)."""
    more: More | None = None

    def encode(self) -> bytes:
        """Encode in format 1 if the head needs nothing newer, else in format 2."""
        if self[8:] == _PLAIN and self.kind <= MANIFEST:
            return bytes(_pack((1, *self[:8])))
        return bytes(_pack((2, *self)))

    @staticmethod
    def decode(payload: bytes) -> Head:
        """Decode a head. Raises Corrupt for anything but a head of a known format. That includes an unsettled head,
        which `decode_head` reads."""
        try:  # a listing decodes thousands, and msgspec builds the tuple itself
            return _decode_typed(_WITHOUT_FORMAT[payload[:2]] + payload[2:])
        except (KeyError, msgspec.DecodeError, ValueError, TypeError, OverflowError, RecursionError):
            return Head(*fields_in(payload, (9, 15), "an object's head"))

    @property
    def needs_level_2(self) -> bool:
        """Whether peers of the first release cannot read it."""
        return self[8:] != _PLAIN or self.kind > MANIFEST

    @property
    def place(self) -> bytes:
        """The version's place (VERSION-1): 20 bytes that order the versions of a key, and compare with ballots."""
        return place_of(self.attempt)

    @property
    def holder(self) -> bytes:
        """The attempt in the references to its chunks. It is the head's own, unless the bytes were stored again
        (`rewriting`, `restoring`)."""
        return fields.HOLDER.of(self.more) or self.attempt

    @property
    def version(self) -> str:
        """The version id that clients see."""
        return NULL if self.flags & NULL_VERSION else version_at(place_of(self.attempt))

    @property
    def is_null(self) -> bool:
        """Whether this is S3's null version, whose version id is "null"."""
        return bool(self.flags & NULL_VERSION)

    @property
    def is_marker(self) -> bool:
        """Whether this is a delete marker. While it is the newest version, the key has no current object."""
        return bool(self.flags & DELETE_MARKER)

    @property
    def needs_key(self) -> bool:
        """Whether the stored bytes are ciphertext that only the client's key opens."""
        return fields.CUSTOMER.name in (self.more or ())

    @property
    def envelope(self) -> bytes:
        """What checks the client's key; b"" unless it `needs_key`."""
        return fields.CUSTOMER.of(self.more) or b""

    @property
    def has_moved(self) -> bool:
        """Whether this is the delete marker that a move has left."""
        return self.is_marker and bool(fields.MOVED.of(self.more))

    @property
    def destination(self) -> Destination | None:
        """Where the object went, if this is the delete marker that a rename has left."""
        field = fields.WENT.of(self.more)
        return None if field is None else Destination(*field[:5])

    @property
    def origin(self) -> Origin | None:
        """Where the version came from, if a rename has made it."""
        field = fields.ORIGIN.of(self.more)
        if field is None or field[0] != self.modified_us:
            return None
        return Origin(field[0], field[1], field[2], field[3], [Former(*one[:4]) for one in field[4]])

    @property
    def paired(self) -> tuple[str, bytes] | None:
        """The bucket and key for whose rewind this was written, if that is another name."""
        field = fields.PAIRED.of(self.more)
        return None if field is None or field[0] != self.modified_us else (field[1], field[2])

    @property
    def described(self) -> tuple[object, ...]:
        """What a copy takes from its source: ETag, size, envelope, content type, metadata, tags, fields `By.ALL`."""
        content = self.etag, self.size, self.envelope
        optional = class_of(self.more), *(field.of(self.more) for field in _DESCRIBING)
        return *content, self.content_type, self.metadata or None, self.tags or None, *optional

    @property
    def stored_us(self) -> int:
        """When it was first stored, under whichever name."""
        field = fields.ORIGIN.of(self.more)
        return field[1] if field and field[0] == self.modified_us else self.modified_us


_DESCRIBING = [field for field in fields.FIELDS.values() if field.carried is By.ALL and field != fields.CLASS]
_PLAIN = (NULL_VERSION, None, b"", 0, b"", None)
"""The values of the fields that format 1 lacks."""
_decode_typed = msgspec.msgpack.Decoder(
    Head, ext_hook=lambda code, it: msgpack.ExtType(code, bytes(it))
).decode


class Found(NamedTuple):
    """An object that is there: its head, and its bytes if they are inline and were asked for."""

    head: Head
    inline: bytes | None
    """Decrypted with the bucket's key, and with `customer` if that is a key."""
    bucket: str = ""
    key: bytes = b""
    bucket_id: bytes = b""
    customer: Access = None
    """How the bytes of an object that `needs_key` are read."""


class Unsettled(NamedTuple):
    """Takes the place of a head while a removal is unfinished. The removal must be finished before anything else."""

    token: bytes
    gone: bytes
    """The place of the version that was removed."""
    null: bool
    """Whether that was the null version."""

    def encode(self) -> bytes:
        """Return the payload that takes the place of the head in its register."""
        return bytes(_pack((REMOVING[1], *self)))


def decode_head(payload: bytes) -> Head | Unsettled:
    """Decode the value in the register of an object's key. Raises Corrupt."""
    if not payload.startswith(REMOVING):
        return Head.decode(payload)
    try:
        _, token, gone, null = msgpack.unpackb(payload)
        assert type(token) is type(gone) is bytes and type(null) is bool
    except (ValueError, TypeError, AssertionError) as error:
        raise Corrupt(f"an unsettled head cannot be decoded ({error})") from error
    return Unsettled(token, gone, null)


def envelope_in(more: More | None) -> bytes:
    """Return the envelope among the optional fields of a head, upload or part; b"" if there is none."""
    return fields.CUSTOMER.of(more) or b""


def stored_by(user: bytes, more: More | None) -> More | None:
    """Return a copy of the optional fields `more` that names `user` as the one who stored the bytes; with b"" it names
    no user. None if no field is left."""
    return fields.USER.into(fields.without(more, fields.USER), user)


def version_at(place: bytes) -> str:
    """Return the version id or upload id of a place: 32 characters that sort as places do."""
    return base64.b32hexencode(place).decode().lower()


def place_in(version: str) -> bytes | None:
    """Return the place of a version id or upload id; None if it is malformed."""
    if len(version) != 32:
        return None
    try:
        return base64.b32hexdecode(version, casefold=True)
    except (binascii.Error, ValueError):
        return None


@dataclass(frozen=True, slots=True)
class Bucket:
    """One bucket, as the register of its name holds it. A bucket that is created again under its name has a new id."""

    id: bytes
    name: str
    created_us: int
    shards: int
    generation: int
    state: int = ACTIVE
    deleting_us: int = 0
    versioning: int = NEVER
    gates: int = 0
    """The generation at which all gates were open after the last change of a setting; 0 if the bucket was created
    unencrypted and no setting ever changed. If it is behind `generation`, some gates may lag (`buckets.is_changing`)."""
    tenant: bytes = b""
    key_number: int = 0
    """The number of the key that encrypts new data; 0 if the bucket is not encrypted."""
    more: dict[str, Any] | None = None

    def encode(self) -> bytes:
        """Encode in format 1 if all newer fields have their defaults, else in format 2."""
        fields = (
            self.id,
            self.name,
            self.created_us,
            self.shards,
            self.generation,
            self.state,
            self.deleting_us,
        )
        later = (self.versioning, self.gates, self.tenant, self.key_number, self.more)
        if later == _PLAIN_BUCKET:
            return bytes(_pack((1, *fields)))
        return bytes(_pack((2, *fields, *later)))

    @staticmethod
    def decode(payload: bytes) -> Bucket:
        """Decode a bucket's record. Raises Corrupt for anything but a bucket of a known format."""
        return Bucket(*fields_in(payload, (8, 13), "a bucket's record"))

    @property
    def compresses(self) -> bool:
        """Whether its owner wants new chunks compressed."""
        return COMPRESS in (self.more or ())

    @property
    def is_closed(self) -> bool:
        """Whether a restore has yet to complete it."""
        return CLOSED_FOR_RESTORE in (self.more or ())

    def objects(self, partition_power: int) -> Space:
        """The key space of its objects."""
        return _space(OBJECT, self.id, self.shards, partition_power)

    def history(self, partition_power: int) -> Space:
        """The key space of old versions, delete markers, and copies of current versions (KEPT)."""
        return Space(HISTORY, self.id, self.shards, partition_power)

    def uploads(self, partition_power: int) -> Space:
        """The key space of uploads in parts that are not finished."""
        return Space(UPLOAD, self.id, self.shards, partition_power)

    def parts(self, partition_power: int) -> Space:
        """The key space of the parts of unfinished uploads."""
        return Space(PART, self.id, self.shards, partition_power)


_PLAIN_BUCKET = (NEVER, 0, b"", 0, None)


def fields_in(payload: bytes, counts: tuple[int, ...], what: str) -> list[Any]:
    """Return the fields of a record without its format number. A record of format n has `counts[n - 1]` fields in all.
    `what` names the record in errors. Raises Corrupt."""
    try:
        fields = msgpack.unpackb(payload)
    except ValueError as error:  # the base of what msgpack raises
        raise Corrupt(f"{what} cannot be decoded ({error})") from error
    if (
        not isinstance(fields, list)
        or not fields
        or type(fields[0]) is not int
        or not 1 <= fields[0] <= len(counts)
        or len(fields) != counts[fields[0] - 1]
    ):
        raise Corrupt(f"{what} has a format this version does not know; upgrade this peer")
    return fields[1:]


def bucket_names(partition_power: int) -> Space:
    """The key space of bucket names."""
    return Space(SYSTEM, _BUCKETS_ID, _BUCKET_SHARDS, partition_power)
