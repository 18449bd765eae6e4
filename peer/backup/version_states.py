"""The state of an object's version in a backup: its head, without what depends on how a cluster stores it."""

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
HEAD_BYTES_MOST: Final = 64 * 1024
ONE_CHUNK_BYTES: Final = 64 * 1024
"""An object up to this size has the same ETag in every cluster."""
UNKNOWN_CUT: Final = "none"
"""Keeps clients from checking an ETag by this cluster's chunk size."""
_NAMED: Final = (
    fields.HOLDER, fields.PARTS, fields.PART_LISTS, fields.ACL, fields.USER, fields.SUMS, fields.LOCK, fields.BATCH,
    fields.MOVED, fields.WENT, fields.ORIGIN, fields.PAIRED, fields.CUT, fields.FOREIGN, fields.RESTORED, fields.CUSTOMER,
)  # fmt: skip
"""The optional fields that are not in `State.other`."""

Us = Annotated[int, Meta(ge=0, le=LAST_US)]
Count = Annotated[int, Meta(ge=0, le=2**62)]
Hex = Annotated[str, Meta(pattern=r"^([0-9a-f]{2})*\Z")]
Line = Annotated[str, Meta(pattern=r"^[^\r\n]*\Z")]
Mode = Annotated[str, Meta(pattern=r"^(|governance|compliance)\Z")]
SavedPart = tuple[Count, Count, dict[Line, Line] | bytes | None]
"""Number, size, and checksums or envelope."""


class State(Struct, omit_defaults=True, forbid_unknown_fields=True):
    """Described in docs/internals/formats.md. Its JSON is hashed: a new field must be absent by default."""

    modified_us: Us = 0
    bucket_created_us: Us = 0
    marker: bool = False
    encrypted: bool = False
    """Whether its bucket is; upkeep may not have encrypted the version yet."""
    etag: Line = ""
    content_type: Line = ""
    metadata: dict[Line, Line] | None = None
    tags: dict[str, str] | None = None
    chunk_bytes: Count = DEFAULT_CHUNK_BYTES
    """With which the ETag was made, if that matters."""
    cut: Line = ""
    acl: str = ""
    user: Hex = ""
    sums: dict[Line, Line] | None = None
    parts: Annotated[list[SavedPart], Meta(max_length=PARTS_MOST)] | None = None
    lock: tuple[Mode, Us, bool] | None = None
    batch: str = ""
    moved: bool = False
    went: tuple[str, str, str, str, Us] | None = None
    origin: tuple[Us, Hex, Hex, Annotated[list[tuple[str, str, str, bool]], Meta(min_length=1)]] | None = None
    paired: tuple[str, str] | None = None
    envelope: bytes = b""
    """Of an object under a key of its client. Earlier versions refuse this field; they would serve the ciphertext."""
    other: bytes = b""
    """The head's other optional fields, as a msgpack map."""


def state_of(bucket: Bucket, head: Head, parts: list[Part], chunk_bytes: int) -> dict[str, Any]:
    """Return the JSON of a version's state."""
    state = State(
        head.modified_us, bucket.created_us, head.is_marker, bucket.key_number != 0, head.etag, head.content_type,
        head.metadata or None, head.tags or None,
    )  # fmt: skip
    if head.size > ONE_CHUNK_BYTES and "-" in head.etag:
        state.chunk_bytes = chunk_bytes
    if not (more := head.more):
        return _without_defaults(msgspec.to_builtins(state))
    state.chunk_bytes, state.cut = fields.FOREIGN.of(more) or (state.chunk_bytes, fields.CUT.of(more) or "")
    state.acl, state.user = fields.ACL.of(more) or "", (fields.USER.of(more) or b"").hex()
    state.sums, state.lock = fields.SUMS.of(more) or None, fields.LOCK.of(more)
    state.batch, state.moved = fields.BATCH.of(more) or "", bool(fields.MOVED.of(more))
    state.parts = [(part.number, part.size, part.envelope or part.sums) for part in parts] or None
    state.envelope = head.envelope
    if went := head.destination:
        state.went = (went.bucket, went.key.decode(), went.version, went.left, went.left_us)
    if origin := head.origin:
        former = [(one.bucket, one.key.decode(), one.version, one.has_older) for one in origin.former]
        state.origin = (origin.stored_us, origin.intent.hex(), origin.attempt.hex(), former)
    if paired := head.paired:
        state.paired = (paired[0], paired[1].decode())
    if other := fields.without(more, *_NAMED):
        state.other = msgpack.packb(dict(sorted(other.items())))
    return _without_defaults(msgspec.json.decode(msgspec.json.encode(state)))  # lists for tuples


def former_names_of(state: dict[str, Any]) -> list[Former]:
    """The former names in the JSON of a state, the latest first."""
    names = state["origin"][3] if "origin" in state else ()
    return [Former(bucket, key.encode(), version, older) for bucket, key, version, older in names]


def _without_defaults(fields: dict[str, Any]) -> dict[str, Any]:
    """msgspec omits a default by identity, so two peers could differ."""
    return {
        name: value
        for name, value in fields.items()
        if value and (name, value) != ("chunk_bytes", DEFAULT_CHUNK_BYTES)
    }


def parse_state(
    version: str, null: bool, size: int | None, given: dict[str, Any], chunk_bytes: int, *, elsewhere: bool
) -> Saved:
    """The reverse of `state_of`. `elsewhere`: it gets another name, so it loses its ACL, as a copy does, and the
    notes of renames and rewinds. Raises Invalid."""
    try:
        state = msgspec.convert(given, State)
        other = dict(msgpack.unpackb(state.other)) if state.other else {}
    except (msgspec.ValidationError, ValueError, TypeError) as error:
        raise _unusable(f"{error}; if a later version of Atoll wrote the backup, upgrade this peer") from None
    place = place_in(version)
    if place is None or counter_of(place) > LAST_US:
        raise _unusable(f"{version[:80]!r} is not a version id")
    if not state.modified_us:
        raise _unusable("it has no time")
    if state.marker != (size is None):
        raise _unusable("an object has a size, and a delete marker has none")
    parts = [
        Part(number, length, "", 0, None, last)
        if isinstance(last, bytes)
        else Part(number, length, "", 0, last)
        for number, length, last in state.parts or ()
    ]
    if any(bool(part.envelope) != bool(state.envelope) for part in parts):
        raise _unusable("only some of its parts are encrypted with a key of the client")
    if parts and sum(part.size for part in parts) != size:
        raise _unusable("its parts do not add up to its size")
    more = fields.USER.into(fields.without(other, *_NAMED), bytes.fromhex(state.user))
    more = fields.SUMS.into(more, state.sums)
    more = fields.BATCH.into(more, state.batch)
    more = fields.CUSTOMER.into(more, state.envelope)
    more = fields.CUT.into(more, state.cut)
    more = fields.LOCK.into(more, state.lock)
    more = more if elsewhere else fields.merged(more, _of_name(state))
    if state.chunk_bytes != chunk_bytes and (size or 0) > ONE_CHUNK_BYTES and "-" in state.etag:
        more = fields.CUT.into(fields.FOREIGN.into(more, (state.chunk_bytes, state.cut)), UNKNOWN_CUT)
    head = Head(
        size or 0, state.etag, state.modified_us, state.content_type, state.metadata or None, place[8:] + place[:8],
        INLINE, b"", (NULL_VERSION if null else 0) | (DELETE_MARKER if state.marker else 0), state.tags or None,
        more=more,
    )  # fmt: skip
    if len(head.encode()) > HEAD_BYTES_MOST:
        raise _unusable("its metadata and tags are too long")
    return Saved(head, parts, state.encrypted, elsewhere)


def _of_name(state: State) -> More | None:
    """The optional fields that hold only under the version's own name."""
    more = fields.MOVED.into(fields.ACL.into(None, state.acl), state.moved)
    if went := state.went:
        more = fields.WENT.into(more, (went[0], went[1].encode(), *went[2:]))
    if origin := state.origin:
        former = [Former(bucket, key.encode(), version, older) for bucket, key, version, older in origin[3]]
        intent, attempt = map(bytes.fromhex, origin[1:3])
        more = Origin(state.modified_us, origin[0], intent, attempt, former).into(more)
    if paired := state.paired:
        more = fields.PAIRED.into(more, (state.modified_us, paired[0], paired[1].encode()))
    return more


def _unusable(why: str) -> Invalid:
    return invalid_argument(f"this version cannot be restored: {why}")
