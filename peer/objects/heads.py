"""The stored records of objects and buckets, as versioned msgpack arrays.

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

import base64
import binascii
import zlib
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

import msgpack
import msgspec

from atoll.errors import Corrupt
from peer.base.filetimes import permissions_of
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
"""The entry in a bucket's rights that holds its ACL."""
CUT = "x-atoll-cut"
"""The header for `fields.CUT`."""
LIMITS = "limits"
"""The optional field of a bucket with its quota: bytes and objects, 0 for no limit."""
CLOSED_FOR_RESTORE = "closed"
"""The optional field of a bucket that clients must not use yet (BUCKET-6): true."""
COMPRESS = "compress"
"""The optional field of a bucket whose new chunks are compressed: true."""
NULL = "null"
NEVER, ENABLED, SUSPENDED = 0, 1, 2
"""Whether a bucket keeps the versions that writes replace. SUSPENDED: it did so earlier."""
NAME_BYTES = 32
CHUNKS_IN_HEAD = 64
ACTIVE, DELETING = 1, 2
_BUCKETS_ID = b"\0" * 7 + b"\1"
_BUCKET_SHARDS = 16
_PLAIN_HEAD = b"\x99\1"
"""How a head of format 1 begins: a msgpack array of 9 fields, and the number of the format."""
_WITHOUT_FORMAT = {_PLAIN_HEAD: b"\x98", b"\x9f\2": b"\x9e"}
"""Maps the first bytes of a head in format 1 or 2 to the header of the same array without the format number."""

_pack = msgpack.Packer().pack
_space = lru_cache(4096)(Space)  # every request needs one, and finding it is faster than making it


class FormerName(NamedTuple):
    bucket: str
    key: bytes
    version: str
    """The version's place under that name, encoded as a version id even for a null version."""
    has_older: bool
    """Whether older versions of this file stayed there."""


class Origin(NamedTuple):
    """The source of a renamed version (`peer.objects.renames`)."""

    made_us: int
    """The head's `modified_us`. A mismatch shows that a peer of 0.10.0 or earlier passed this field on to a copy."""
    stored_us: int
    intent: bytes
    attempt: bytes
    """The attempt of the source version."""
    former: list[FormerName]
    """The latest first; never empty."""

    def stored(self) -> list[Any]:
        """The field as a decoded head has it, so that heads compare equal."""
        return [*self[:-1], [list(name) for name in self.former]]

    def into(self, more: More | None) -> More | None:
        return fields.ORIGIN.into(more, tuple(self.stored()))


class Destination(NamedTuple):
    """The target of a rename. `left` and `left_us` are the source version's place (as a version id) and time."""

    bucket: str
    key: bytes
    version: str
    left: str
    left_us: int


class Replaced(NamedTuple):
    """What a key held before a version or delete marker. It outlives the old versions that it describes (PAST-2)."""

    times_us: list[int]
    """When the key's last few objects were stored, the latest first. The list ends where the key was absent."""
    absent_us: int | None
    """About when the key had been deleted before those; 0 if there was no trace of that. None if the list is cut."""
    born_us: int
    """When the file was first stored, before its changes, renames and restores; 0 if this is its first version."""
    checksum: int
    """On a delete marker, the `content_checksum` of the object that it hides."""


class Attributes(msgspec.Struct, frozen=True):
    """The properties that a writer gives an object. `more` has the optional `fields`, such as ACL and lock."""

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
    """The id of the multipart upload that created the object, or b""."""
    key_number: int = 0
    """The number of the bucket's key that the bytes are encrypted with; 0 if they are plain."""
    salt: bytes = b""
    """The salt of encrypted inline bytes (`ciphers`)."""
    more: More | None = None

    def encode(self) -> bytes:
        if self[8:] == _PLAIN and self.kind <= MANIFEST:
            return bytes(_pack((1, *self[:8])))
        return bytes(_pack((2, *self)))

    @staticmethod
    def decode(payload: bytes) -> Head:
        """Raises Corrupt for an unsettled head; use `decode_head` where one can occur."""
        try:  # a listing decodes thousands, and msgspec builds the tuple itself
            return _decode_typed(_WITHOUT_FORMAT[payload[:2]] + payload[2:])
        except KeyError, msgspec.DecodeError, ValueError, TypeError, OverflowError, RecursionError:
            return Head(*fields_in(payload, (9, 15), "an object's head"))

    @property
    def place(self) -> bytes:
        """The version's place (VERSION-1): 20 bytes that order the versions of a key, and compare with ballots."""
        return place_of(self.attempt)

    @property
    def holder(self) -> bytes:
        """The attempt in its chunks' references. `backfill` and `from_backup` make it differ from `attempt`."""
        return fields.HOLDER.of(self.more) or self.attempt

    @property
    def version(self) -> str:
        return NULL if self.flags & NULL_VERSION else version_at(place_of(self.attempt))

    @property
    def is_null(self) -> bool:
        return bool(self.flags & NULL_VERSION)

    @property
    def is_marker(self) -> bool:
        return bool(self.flags & DELETE_MARKER)

    @property
    def needs_key(self) -> bool:
        """Whether the object is encrypted with SSE-C."""
        return fields.CUSTOMER.name in (self.more or ())

    @property
    def envelope(self) -> bytes:
        return fields.CUSTOMER.of(self.more) or b""

    @property
    def arrived_us(self) -> int:
        """When the version got its name. One from a backup keeps its old time, and may have had another name then."""
        return max(self.modified_us, fields.RESTORED.of(self.more) or 0)

    @property
    def occupied_since_us(self) -> int:
        """Since when its key has had an object without a break. An overwrite by 0.36 counts as a break."""
        own_us, since_us = fields.SINCE.of(self.more) or (0, 0)
        if own_us != self.modified_us:  # it is absent, or 0.36 has copied it from another version
            since_us = self.modified_us
        return max(since_us, fields.RESTORED.of(self.more) or 0)

    def overwriting(self, old: Head) -> Head:
        return self._replace(more=fields.SINCE.into(self.more, (self.modified_us, old.occupied_since_us)))

    @property
    def is_implied(self) -> bool:
        """Whether this is a folder's marker that no client has stored (`fields.IMPLIED`)."""
        return bool(fields.IMPLIED.of(self.more))

    @property
    def share_id(self) -> bytes:
        return fields.SHARE_ID.of(self.more) or b""

    def with_share_id(self, share_id: bytes) -> Head:
        return self._replace(more=fields.SHARE_ID.into(self.more, share_id))

    def marks_shared_folder(self, key: bytes) -> bool:
        """Whether this is a folder's marker with a share id. Deleting it would end the folder's links (GUEST-8)."""
        return key.endswith(b"/") and not self.size and bool(self.share_id)

    def folder_permissions(self, key: bytes) -> int | None:
        """If this is a folder's marker, the permissions that it stores."""
        is_folder = key.endswith(b"/") and not self.size
        return permissions_of(self.metadata or {}, is_folder=True) if is_folder else None

    @property
    def has_moved(self) -> bool:
        return self.is_marker and bool(fields.MOVED.of(self.more))

    @property
    def ends_history(self) -> bool:
        """Whether this is the marker of a move that took the versions before it along."""
        return self.has_moved and not self.has_passed

    @property
    def has_passed(self) -> bool:
        return self.is_marker and bool(fields.PASSED.of(self.more))

    @property
    def destination(self) -> Destination | None:
        field = fields.WENT.of(self.more)
        return None if field is None else Destination(*field[:5])

    @property
    def origin(self) -> Origin | None:
        field = fields.ORIGIN.of(self.more)
        if field is None or field[0] != self.modified_us:
            return None
        return Origin(field[0], field[1], field[2], field[3], [FormerName(*name[:4]) for name in field[4]])

    @property
    def paired(self) -> tuple[str, bytes] | None:
        """If a rewind wrote this version outside its range, the related bucket and key in the range."""
        field = fields.PAIRED.of(self.more)
        return None if field is None or field[0] != self.modified_us else (field[1], field[2])

    @property
    def replaced(self) -> Replaced | None:
        """None if the writer recorded nothing. A peer of 0.36.0 passes the field on to copies, which have another time."""
        field = fields.REPLACED.of(self.more)
        return None if field is None or field[0] != self.modified_us else Replaced(*field[1:5])

    @property
    def born_us(self) -> int:
        """The earliest time at which this file is known to have existed, with any content and under any name."""
        replaced = self.replaced
        return (replaced and replaced.born_us) or self.stored_us

    @property
    def content_checksum(self) -> int:
        """Equal for copies of an object; 0 if it is empty."""
        return zlib.crc32(self.etag.encode()) if self.size else 0

    @property
    def described(self) -> tuple[object, ...]:
        """The content and properties that a copy shares with its source, for comparisons."""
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


class _Beginning(msgspec.Struct, array_like=True, gc=False):
    """The first fields of a head. msgspec skips the others."""

    format: int
    size: int


_decode_beginning = msgspec.msgpack.Decoder(_Beginning).decode


def plain_size(payload: bytes) -> int | None:
    """Return the size in a head of format 1, faster than `Head.decode` can; None for any other payload."""
    try:
        return _decode_beginning(payload).size if payload.startswith(_PLAIN_HEAD) else None
    except msgspec.DecodeError:
        return None


class Found(NamedTuple):
    """The result of an object lookup: its head, and its inline bytes if they were requested."""

    head: Head
    inline: bytes | None
    """Decrypted with the bucket's key, and with `customer` if that is a key."""
    bucket: str = ""
    key: bytes = b""
    bucket_id: bytes = b""
    customer: Access = None
    """How the bytes of an object that `needs_key` are read."""


class Unsettled(NamedTuple):
    """Replaces a head while the removal of the current version is unfinished (VERSION-5)."""

    token: bytes
    gone: bytes
    """The place of the version that was removed."""
    null: bool

    def encode(self) -> bytes:
        return bytes(_pack((REMOVING[1], *self)))


def decode_head(payload: bytes) -> Head | Unsettled:
    if not payload.startswith(REMOVING):
        return Head.decode(payload)
    try:
        _, token, gone, null = msgpack.unpackb(payload)
        assert type(token) is type(gone) is bytes and type(null) is bool
    except (ValueError, TypeError, AssertionError) as error:
        raise Corrupt(f"an unsettled head cannot be decoded ({error})") from error
    return Unsettled(token, gone, null)


def envelope_in(more: More | None) -> bytes:
    return fields.CUSTOMER.of(more) or b""


def stored_by(user: bytes, more: More | None) -> More | None:
    """Return `more` with `fields.USER` replaced; b"" removes it."""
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
    except binascii.Error, ValueError:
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
    """The last generation at which all gates were opened (`buckets.is_changing`). It is 0 if the bucket was created
    unencrypted and no setting has changed since."""
    tenant: bytes = b""
    key_number: int = 0
    """The number of the key that encrypts new data; 0 if the bucket is not encrypted."""
    more: dict[str, Any] | None = None

    def encode(self) -> bytes:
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
        return Bucket(*fields_in(payload, (8, 13), "a bucket's record"))

    @property
    def compresses(self) -> bool:
        return COMPRESS in (self.more or ())

    @property
    def is_closed(self) -> bool:
        """Whether the bucket is still being restored (BUCKET-6)."""
        return CLOSED_FOR_RESTORE in (self.more or ())

    def objects(self, partition_power: int) -> Space:
        return _space(OBJECT, self.id, self.shards, partition_power)

    def history(self, partition_power: int) -> Space:
        """The key space of old versions, delete markers, and copies of current versions (KEPT)."""
        return Space(HISTORY, self.id, self.shards, partition_power)

    def uploads(self, partition_power: int) -> Space:
        return Space(UPLOAD, self.id, self.shards, partition_power)

    def parts(self, partition_power: int) -> Space:
        return Space(PART, self.id, self.shards, partition_power)


_PLAIN_BUCKET = (NEVER, 0, b"", 0, None)


def fields_in(payload: bytes, counts: tuple[int, ...], what: str) -> list[Any]:
    """Decode a record, without its format number. Format n has `counts[n - 1]` fields. `what` is used in errors."""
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
    return Space(SYSTEM, _BUCKETS_ID, _BUCKET_SHARDS, partition_power)
