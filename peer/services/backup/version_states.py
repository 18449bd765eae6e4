"""Converts the metadata of an object's version to the JSON that a backup stores, and back.

The JSON is called the version's **state**. It omits everything that depends on how a cluster stores the bytes, so a restored
version has the same state as the original, and is not copied again.

An ETag with a dash is a hash over the hashes of the object's **chunks**, whose size is a setting of the cluster. So a client
that verifies a download must know the chunk size of the cluster that computed the ETag.
"""

from typing import Annotated, Any, Final

import msgpack
import msgspec
from msgspec import Meta, Struct

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from atoll.errors import Invalid, invalid_argument
from peer.objects import fields
from peer.objects.fields import More
from peer.objects.heads import DELETE_MARKER, INLINE, NULL_VERSION, Bucket, FormerName, Head, Origin, place_in
from peer.objects.multipart.parts import MAX_PARTS, Part
from peer.objects.versions.from_backup import Saved
from peer.replication.ballot import counter_of

LAST_US: Final = 253_402_300_799_999_999
"""The end of the year 9999."""
MAX_HEAD_BYTES: Final = 64 * 1024
ONE_CHUNK_BYTES: Final = 64 * 1024
"""An object up to this size is a single chunk in every cluster, so its ETag does not depend on the chunk size."""
UNKNOWN_CUT: Final = "none"
"""A value of `VersionState.cut` that no client knows. It keeps clients from verifying the ETag."""
_CONVERTED_FIELDS: Final = (
    fields.ACL, fields.USER, fields.SUMS, fields.LOCK, fields.BATCH, fields.MOVED, fields.WENT, fields.ORIGIN,
    fields.PAIRED, fields.CUT, fields.FOREIGN, fields.CUSTOMER,
)  # fmt: skip
"""The optional fields of a head that become fields of `VersionState`."""
_DROPPED_FIELDS: Final = (
    fields.HOLDER,
    fields.PARTS,
    fields.PART_LISTS,
    fields.RESTORED,
    fields.RETURNED,
    fields.HISTORY,
)
"""Those that only say how and since when this cluster stores the bytes. A restore sets them again."""
_HANDLED_FIELDS: Final = _CONVERTED_FIELDS + _DROPPED_FIELDS
"""All other optional fields pass through unchanged, in `VersionState.other`."""

TimeUs = Annotated[int, Meta(ge=0, le=LAST_US)]
Count = Annotated[int, Meta(ge=0, le=2**62)]
Hex = Annotated[str, Meta(pattern=r"^([0-9a-f]{2})*\Z")]
Line = Annotated[str, Meta(pattern=r"^[^\r\n]*\Z")]
LockMode = Annotated[str, Meta(pattern=r"^(|governance|compliance)\Z")]
SavedLock = tuple[LockMode, TimeUs, bool]
"""An S3 object lock: (retention mode, end of the retention, whether a legal hold is on)."""
SavedPart = tuple[Count, Count, dict[Line, Line] | bytes | None]
"""A part of a multipart upload: (number, size, its checksums or its SSE-C envelope)."""
SavedDestination = tuple[str, str, str, str, TimeUs]
"""(new bucket, new key, new version id, version id before the rename, modification time before the rename)"""
SavedFormerName = tuple[str, str, str, bool]
"""(bucket, key, version id, whether older versions stayed under that name)"""
SavedOrigin = tuple[TimeUs, Hex, Hex, Annotated[list[SavedFormerName], Meta(min_length=1)]]
"""(when the object was first stored, id of the rename, id of the write under the previous name, former names)"""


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
    """For a multipart upload: the uploading client's name for the rule by which it chose the sizes of the parts. A client
    that knows this rule can split a download in the same way, and so verify the ETag."""
    acl: str = ""
    user: Hex = ""
    """The id of the user whose usage the bytes count towards."""
    sums: dict[Line, Line] | None = None
    """Checksums, by algorithm."""
    parts: Annotated[list[SavedPart], Meta(max_length=MAX_PARTS)] | None = None
    lock: SavedLock | None = None
    batch: str = ""
    """For a delete marker: the client's label for deletions that belong together."""
    moved: bool = False
    """For a delete marker: whether the object was not really deleted, but moved or renamed. A move is a copy followed by a
    delete. A rename is a move that also records the link between the two names, in the next two fields."""
    went: SavedDestination | None = None
    """For the delete marker under a renamed object's old name: where the object is now."""
    origin: SavedOrigin | None = None
    """For a renamed object under its new name: where it came from."""
    paired: tuple[str, str] | None = None
    """Set by a **rewind**, which rolls a folder back to an earlier time. Say `a/x` was renamed to `b/x`, and the folder `a/`
    is rewound. That brings back `a/x`, and puts a delete marker on `b/x`, which is outside the folder. In that marker, this
    field holds (bucket, "a/x"). So a later rewind of `a/` knows that it may undo the marker, too."""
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
    if not head.more:
        # The fields so far contain no tuples, so the quick conversion is enough.
        return _without_defaults(msgspec.to_builtins(state))
    _copy_optional_fields(head, parts, state)
    # Encoding and decoding turns tuples into lists, so the result equals a state that was read from a backup.
    return _without_defaults(msgspec.json.decode(msgspec.json.encode(state)))


def _copy_optional_fields(head: Head, parts: list[Part], state: VersionState) -> None:
    more = head.more
    if original := fields.FOREIGN.of(more):  # set by `_mark_etag_as_foreign`
        state.chunk_bytes, state.cut = original
    else:
        state.cut = fields.CUT.of(more) or ""
    state.acl = fields.ACL.of(more) or ""
    state.user = (fields.USER.of(more) or b"").hex()
    state.sums = fields.SUMS.of(more) or None
    state.lock = fields.LOCK.of(more)
    state.batch = fields.BATCH.of(more) or ""
    state.moved = bool(fields.MOVED.of(more))
    state.parts = [(part.number, part.size, part.envelope or part.sums) for part in parts] or None
    state.envelope = head.envelope
    if destination := head.destination:
        new_bucket, new_key, new_version, old_version, old_modified_us = destination
        state.went = (new_bucket, new_key.decode(), new_version, old_version, old_modified_us)
    if origin := head.origin:
        former = [(name.bucket, name.key.decode(), name.version, name.has_older) for name in origin.former]
        rename_id, write_id = origin.intent, origin.attempt
        state.origin = (origin.stored_us, rename_id.hex(), write_id.hex(), former)
    if paired := head.paired:
        paired_bucket, paired_key = paired
        state.paired = (paired_bucket, paired_key.decode())
    if other := fields.without(more, *_HANDLED_FIELDS):
        state.other = msgpack.packb(dict(sorted(other.items())))


def former_names_of(state: dict[str, Any]) -> list[FormerName]:
    """Return the names that a renamed version had, the latest first."""
    if "origin" not in state:
        return []
    *_, names = state["origin"]
    return _parse_former_names(names)


def _parse_former_names(names: list[SavedFormerName]) -> list[FormerName]:
    return [FormerName(bucket, key.encode(), version, has_older) for bucket, key, version, has_older in names]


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

    null         whether it is S3's null version, written without versioning. Internally it has a version id all the same
    size         None for a delete marker
    chunk_bytes  the chunk size of this cluster
    elsewhere    whether the version is restored under another name. Like a copy, it then loses its ACL, its share id,
                 and its links to renames and rewinds
    """
    try:
        state = msgspec.convert(state_json, VersionState)
        other = dict(msgpack.unpackb(state.other)) if state.other else {}
    except (msgspec.ValidationError, ValueError, TypeError) as error:
        raise _cannot_restore(
            f"{error}; if a later version of Atoll wrote the backup, upgrade this peer"
        ) from None
    write_id = _write_id_of(version)
    if not state.modified_us:
        raise _cannot_restore("it has no time")
    if state.marker != (size is None):
        raise _cannot_restore("an object has a size, and a delete marker has none")
    parts = _parse_parts(state, size)
    more = _optional_fields(state, other)
    more = (
        fields.without(more, fields.SHARE_ID, fields.CONTINUES)
        if elsewhere
        else fields.merged(more, _name_bound_fields(state))
    )
    if state.chunk_bytes != chunk_bytes and _etag_depends_on_chunks(size or 0, state.etag):
        more = _mark_etag_as_foreign(more, state)
    head = Head(
        size=size or 0,
        etag=state.etag,
        modified_us=state.modified_us,
        content_type=state.content_type,
        metadata=state.metadata or None,
        attempt=write_id,
        # These two say where the bytes are stored. They are placeholders until the restore has stored the bytes.
        kind=INLINE,
        names=b"",
        flags=(NULL_VERSION if null else 0) | (DELETE_MARKER if state.marker else 0),
        tags=state.tags or None,
        more=more,
    )
    if len(head.encode()) > MAX_HEAD_BYTES:
        raise _cannot_restore("its metadata and tags are too long")
    return Saved(head, parts, state.encrypted, elsewhere)


def _write_id_of(version: str) -> bytes:
    """Return the id of the write that created a version. A head stores that id, and derives the version id from it.

    Both have the same 20 bytes: 8 for the time of the write, and 12 that make it unique. A version id has the time first,
    so that versions sort by age. A write's id has it last."""
    decoded = place_in(version)  # from base 32; None if the id is malformed
    if decoded is None or counter_of(decoded) > LAST_US:  # `counter_of` reads the time
        raise _cannot_restore(f"{version[:80]!r} is not a version id")
    time_bytes, unique_bytes = decoded[:8], decoded[8:]
    return unique_bytes + time_bytes


def _mark_etag_as_foreign(more: More | None, state: VersionState) -> More | None:
    """Return the optional fields for a version whose ETag was computed in a cluster with another chunk size.

    A client would verify the ETag with this cluster's chunk size, and report damage. An unknown cut prevents that. The
    field FOREIGN keeps the original values, so that `state_of` returns the same state as before the restore."""
    more = fields.FOREIGN.into(more, (state.chunk_bytes, state.cut))
    return fields.CUT.into(more, UNKNOWN_CUT)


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
        raise _cannot_restore("only some of its parts are encrypted with SSE-C")
    if parts and sum(part.size for part in parts) != size:
        raise _cannot_restore("its parts do not add up to its size")
    return parts


def _optional_fields(state: VersionState, other: More) -> More | None:
    """Return the optional fields that are valid under any name."""
    more = fields.USER.into(fields.without(other, *_HANDLED_FIELDS), bytes.fromhex(state.user))
    more = fields.SUMS.into(more, state.sums)
    more = fields.BATCH.into(more, state.batch)
    more = fields.CUSTOMER.into(more, state.envelope)  # CUSTOMER is the C of SSE-C
    more = fields.CUT.into(more, state.cut)
    return fields.LOCK.into(more, state.lock)


def _name_bound_fields(state: VersionState) -> More | None:
    """Return the optional fields that are valid only under the version's original name.

    ORIGIN and PAIRED begin with the version's modification time. A copy that inherits them has another time, and so
    ignores them."""
    more = fields.ACL.into(None, state.acl)
    more = fields.MOVED.into(more, state.moved)
    if state.went:
        new_bucket, new_key, new_version, old_version, old_modified_us = state.went
        more = fields.WENT.into(
            more, (new_bucket, new_key.encode(), new_version, old_version, old_modified_us)
        )
    if state.origin:
        stored_us, rename_id, write_id, names = state.origin
        former = _parse_former_names(names)
        origin = Origin(
            state.modified_us, stored_us, bytes.fromhex(rename_id), bytes.fromhex(write_id), former
        )
        more = origin.into(more)
    if state.paired:
        paired_bucket, paired_key = state.paired
        more = fields.PAIRED.into(more, (state.modified_us, paired_bucket, paired_key.encode()))
    return more


def _cannot_restore(reason: str) -> Invalid:
    return invalid_argument(f"this version cannot be restored: {reason}")
