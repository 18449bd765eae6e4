"""Converts the metadata of an object's version to the JSON that a backup stores, and back.

The JSON is called the version's **state**. It omits everything that depends on how a cluster stores the bytes, so a restored
version has the same state as the original, and is not copied again.

The cluster keeps the metadata in a `Head`. Its optional fields are in the map `more`: `fields.X.of(more)` reads one, and
`fields.X.into(more, value)` returns a map with it set, unless the value is empty.

The ETag of a large object can be a hash over its pieces, as for an S3 multipart upload; it then contains a dash. To verify
such an ETag, a client must know where the pieces end. That follows from the cluster's chunk size, and from the **cut**: a
label by which the uploading client has named its rule for splitting the object.
"""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgpack
import msgspec
from msgspec import Meta, Struct

from peer.base.etag import DEFAULT_CHUNK_BYTES
from peer.errors import Invalid, invalid_argument
from peer.objects import fields
from peer.objects.fields import More
from peer.objects.heads import DELETE_MARKER, INLINE, NULL_VERSION, Bucket, Former, Head, Origin, place_in
from peer.objects.multipart.parts import PARTS_MOST, Part
from peer.objects.versions.from_backup import Saved
from peer.replication.ballot import counter_of

LAST_US: Final = 253_402_300_799_999_999
"""The end of the year 9999."""
MAX_HEAD_BYTES: Final = 64 * 1024
ONE_CHUNK_BYTES: Final = 64 * 1024
"""An object up to this size is a single chunk in every cluster, so its ETag does not depend on the chunk size."""
UNKNOWN_CUT: Final = "none"
"""A cut that no client knows, so that none tries to verify the ETag."""
_HANDLED_FIELDS: Final = (
    fields.HOLDER, fields.PARTS, fields.PART_LISTS, fields.ACL, fields.USER, fields.SUMS, fields.LOCK, fields.BATCH,
    fields.MOVED, fields.WENT, fields.ORIGIN, fields.PAIRED, fields.CUT, fields.FOREIGN, fields.RESTORED, fields.CUSTOMER,
)  # fmt: skip
"""The optional fields that this module converts or drops. All others pass through in `VersionState.other`."""

TimeUs = Annotated[int, Meta(ge=0, le=LAST_US)]
Count = Annotated[int, Meta(ge=0, le=2**62)]
Hex = Annotated[str, Meta(pattern=r"^([0-9a-f]{2})*\Z")]
Line = Annotated[str, Meta(pattern=r"^[^\r\n]*\Z")]
LockMode = Annotated[str, Meta(pattern=r"^(|governance|compliance)\Z")]
SavedPart = tuple[Count, Count, dict[Line, Line] | bytes | None]
"""A part of a multipart upload: (number, size, its checksums or its SSE-C envelope)."""
SavedDestination = tuple[str, str, str, str, TimeUs]
"""(new bucket, new key, new version id, version id before the rename, modification time before the rename)"""
SavedFormerName = tuple[str, str, str, bool]
"""(bucket, key, version id, whether older versions stayed under that name)"""
SavedOrigin = tuple[TimeUs, Hex, Hex, Annotated[list[SavedFormerName], Meta(min_length=1)]]
"""(when the object was first stored, id of the rename, id of the write that made its source, former names)"""


class VersionState(Struct, omit_defaults=True, forbid_unknown_fields=True):
    """The format is in docs/internals/formats.md. The JSON is hashed, so a new field must be absent by default."""

    modified_us: TimeUs = 0
    bucket_created_us: TimeUs = 0
    marker: bool = False
    """Whether this is a delete marker."""
    encrypted: bool = False
    """Whether the bucket is encrypted. The version itself may still wait for encryption in the background."""
    etag: Line = ""
    content_type: Line = ""
    metadata: dict[Line, Line] | None = None
    tags: dict[str, str] | None = None
    chunk_bytes: Count = DEFAULT_CHUNK_BYTES
    """The chunk size with which the ETag was computed, if the ETag depends on it."""
    cut: Line = ""
    acl: str = ""
    user: Hex = ""
    """The id of the user whose usage the bytes count towards."""
    sums: dict[Line, Line] | None = None
    """Checksums, by algorithm."""
    parts: Annotated[list[SavedPart], Meta(max_length=PARTS_MOST)] | None = None
    lock: tuple[LockMode, TimeUs, bool] | None = None
    batch: str = ""
    """For a delete marker: the client's label for deletions that belong together."""
    moved: bool = False
    """For a delete marker: whether a move has left it, so that the object exists under another name."""
    went: SavedDestination | None = None
    """For a delete marker that a rename has left: the new name."""
    origin: SavedOrigin | None = None
    """For a renamed object: where it came from."""
    paired: tuple[str, str] | None = None
    """Set by a rewind, which rolls a folder back to an earlier time. To undo a rename across the folder's boundary, it also
    writes a version outside of the folder. That version has the (bucket, key) of its counterpart inside."""
    envelope: bytes = b""
    """For an object that is encrypted with a customer's key (SSE-C): the data needed to decrypt it with that key. It is not
    part of `other`, so that an older Atoll refuses to restore the object instead of serving its ciphertext."""
    other: bytes = b""
    """The head's other optional fields, as a msgpack map."""


def state_of(bucket: Bucket, head: Head, parts: list[Part], chunk_bytes: int) -> dict[str, Any]:
    state = VersionState(
        modified_us=head.modified_us,
        bucket_created_us=bucket.created_us,
        marker=head.is_marker,
        encrypted=bucket.key_number != 0,
        etag=head.etag,
        content_type=head.content_type,
        metadata=head.metadata or None,
        tags=head.tags or None,
    )
    if _etag_depends_on_chunks(head.size, head.etag):
        state.chunk_bytes = chunk_bytes
    if not (more := head.more):
        return _without_defaults(msgspec.to_builtins(state))
    if original := fields.FOREIGN.of(more):  # the version was restored from a cluster with another chunk size
        state.chunk_bytes, state.cut = original
    else:
        state.cut = fields.CUT.of(more) or ""
    state.acl, state.user = fields.ACL.of(more) or "", (fields.USER.of(more) or b"").hex()
    state.sums, state.lock = fields.SUMS.of(more) or None, fields.LOCK.of(more)
    state.batch, state.moved = fields.BATCH.of(more) or "", bool(fields.MOVED.of(more))
    state.parts = [(part.number, part.size, part.envelope or part.sums) for part in parts] or None
    state.envelope = head.envelope
    if destination := head.destination:
        new_bucket, new_key, new_version, old_version, old_modified_us = destination
        state.went = (new_bucket, new_key.decode(), new_version, old_version, old_modified_us)
    if origin := head.origin:
        former = [(name.bucket, name.key.decode(), name.version, name.has_older) for name in origin.former]
        rename_id, source_id = origin.intent, origin.attempt
        state.origin = (origin.stored_us, rename_id.hex(), source_id.hex(), former)
    if paired := head.paired:
        paired_bucket, paired_key = paired
        state.paired = (paired_bucket, paired_key.decode())
    if other := fields.without(more, *_HANDLED_FIELDS):
        state.other = msgpack.packb(dict(sorted(other.items())))
    # The round trip turns tuples into lists.
    return _without_defaults(msgspec.json.decode(msgspec.json.encode(state)))


def former_names_of(state: dict[str, Any]) -> list[Former]:
    """Return the names that a renamed version had, the latest first."""
    if "origin" not in state:
        return []
    *_, names = state["origin"]
    return _parse_former_names(names)


def _parse_former_names(names: list[SavedFormerName]) -> list[Former]:
    return [Former(bucket, key.encode(), version, has_older) for bucket, key, version, has_older in names]


def _without_defaults(state: dict[str, Any]) -> dict[str, Any]:
    """Drop the fields that have their default values.

    msgspec recognizes a default by identity, not equality, so two peers could otherwise produce different JSON."""
    return {
        name: value
        for name, value in state.items()
        if value and (name, value) != ("chunk_bytes", DEFAULT_CHUNK_BYTES)
    }


def parse_state(
    version: str,
    null: bool,
    size: int | None,
    state_json: dict[str, Any],
    chunk_bytes: int,
    *,
    elsewhere: bool,
) -> Saved:
    """Validate a state from a backup, and rebuild the version's head and parts. This is the reverse of `state_of`.

    `elsewhere` means that the version is restored under another name. Like a copy, it then loses its ACL and its links to
    renames and rewinds."""
    try:
        state = msgspec.convert(state_json, VersionState)
        other = dict(msgpack.unpackb(state.other)) if state.other else {}
    except (msgspec.ValidationError, ValueError, TypeError) as error:
        raise _cannot_restore(
            f"{error}; if a later version of Atoll wrote the backup, upgrade this peer"
        ) from None
    # A version id encodes 20 bytes: a counter of 8 bytes, which is the time of the write, and 12 that make it unique.
    id_bytes = place_in(version)
    if id_bytes is None or counter_of(id_bytes) > LAST_US:
        raise _cannot_restore(f"{version[:80]!r} is not a version id")
    if not state.modified_us:
        raise _cannot_restore("it has no time")
    if state.marker != (size is None):
        raise _cannot_restore("an object has a size, and a delete marker has none")
    parts = _parse_parts(state, size)
    more = _optional_fields(state, other)
    if not elsewhere:
        more = fields.merged(more, _name_bound_fields(state))
    if state.chunk_bytes != chunk_bytes and _etag_depends_on_chunks(size or 0, state.etag):
        # Clients would verify the ETag with the wrong chunk size. Prevent that, but keep the original values for `state_of`.
        more = fields.FOREIGN.into(more, (state.chunk_bytes, state.cut))
        more = fields.CUT.into(more, UNKNOWN_CUT)
    head = Head(
        size=size or 0,
        etag=state.etag,
        modified_us=state.modified_us,
        content_type=state.content_type,
        metadata=state.metadata or None,
        attempt=id_bytes[8:]
        + id_bytes[:8],  # a head stores the version id in this field, with the counter last
        kind=INLINE,  # `kind` and `names` say where the bytes are; both are set once the restore has stored them
        names=b"",
        flags=(NULL_VERSION if null else 0) | (DELETE_MARKER if state.marker else 0),
        tags=state.tags or None,
        more=more,
    )
    if len(head.encode()) > MAX_HEAD_BYTES:
        raise _cannot_restore("its metadata and tags are too long")
    return Saved(head, parts, state.encrypted, elsewhere)


def _etag_depends_on_chunks(size: int, etag: str) -> bool:
    return size > ONE_CHUNK_BYTES and "-" in etag


def _parse_parts(state: VersionState, size: int | None) -> list[Part]:
    parts = [
        Part(number, length, etag="", modified_us=0, sums=None, envelope=extra)
        if isinstance(extra, bytes)
        else Part(number, length, etag="", modified_us=0, sums=extra)
        for number, length, extra in state.parts or ()
    ]
    if any(bool(part.envelope) != bool(state.envelope) for part in parts):
        raise _cannot_restore("only some of its parts are encrypted with a key of the client")
    if parts and sum(part.size for part in parts) != size:
        raise _cannot_restore("its parts do not add up to its size")
    return parts


def _optional_fields(state: VersionState, other: More) -> More | None:
    """Return the optional fields that are valid under any name."""
    more = fields.USER.into(fields.without(other, *_HANDLED_FIELDS), bytes.fromhex(state.user))
    more = fields.SUMS.into(more, state.sums)
    more = fields.BATCH.into(more, state.batch)
    more = fields.CUSTOMER.into(more, state.envelope)
    more = fields.CUT.into(more, state.cut)
    return fields.LOCK.into(more, state.lock)


def _name_bound_fields(state: VersionState) -> More | None:
    """Return the optional fields that are valid only under the version's original name."""
    more = fields.MOVED.into(fields.ACL.into(None, state.acl), state.moved)
    if state.went:
        new_bucket, new_key, new_version, old_version, old_modified_us = state.went
        more = fields.WENT.into(
            more, (new_bucket, new_key.encode(), new_version, old_version, old_modified_us)
        )
    if state.origin:
        stored_us, rename_id, source_id, names = state.origin
        former = _parse_former_names(names)
        origin = Origin(
            state.modified_us, stored_us, bytes.fromhex(rename_id), bytes.fromhex(source_id), former
        )
        more = origin.into(more)
    if state.paired:
        paired_bucket, paired_key = state.paired
        more = fields.PAIRED.into(more, (state.modified_us, paired_bucket, paired_key.encode()))
    return more


def _cannot_restore(reason: str) -> Invalid:
    return invalid_argument(f"this version cannot be restored: {reason}")
