"""The optional fields of heads, uploads and parts: their stored names, their types, and which writes carry them over.

A record holds them in the map `more`, as it was decoded. So their order and the fields of later versions are preserved,
and a field costs nothing until it is read. Code reads and writes the map through a `Field`; mypy refuses a string as a key.
"""

from collections.abc import Mapping, Sequence
from enum import Flag, auto
from typing import TYPE_CHECKING, Any, Final, NewType, TypeVar

T = TypeVar("T")
Name = NewType("Name", object)
if TYPE_CHECKING:
    More = Mapping[Name, object]
else:
    More = dict[str, Any]  # what msgspec checks when it decodes a head


class By(Flag):
    """The writes that make a new version out of another record."""

    NONE = 0
    COPY = auto()
    """A copy or a move."""
    RENAME = auto()
    REWIND = auto()
    RESTORE = auto()
    """A restore that makes an old version current again. `peer.services.backup.version_states` decides what a backup
    holds."""
    COMPLETION = auto()
    """The completion of a multipart upload, which takes the fields that the upload was created with."""
    REENCRYPTION = auto()
    """A copy that adds, changes or removes an SSE-C key. Its stored bytes and ETag differ from the source's."""
    SAME_BYTES = COPY | RENAME | REWIND | RESTORE | COMPLETION
    """For facts about the stored bytes, and for unknown fields."""
    ALL = SAME_BYTES | REENCRYPTION
    """For what describes the object. A rewind or restore undoes a change of such a field (`Head.described`)."""


FIELDS: Final[dict[Name, Field[Any]]] = {}


class Field[T]:
    """One optional field. An empty value is not stored."""

    def __init__(self, name: str, carried: By) -> None:
        self.name: Final = Name(name)
        self.carried: Final = carried
        assert self.name not in FIELDS, f"two fields are stored as {name!r}"
        FIELDS[self.name] = self

    def of(self, more: More | None) -> T | None:
        return more.get(self.name) if more else None  # type: ignore[return-value]  # as `into` has stored it

    def into(self, more: More | None, value: T | None) -> More | None:
        """Return `more` with this value, or without the field if the value is empty. `more` is not changed."""
        if not value:
            return without(more, self) if more and self.name in more else more or None
        stored = list(value) if isinstance(value, tuple) else value  # as decoded, so that heads compare equal
        return {**more, self.name: stored} if more else {self.name: stored}


class TupleField(Field[T]):
    """A field that is stored as an array. A later version may have appended entries."""

    def of(self, more: More | None) -> T | None:
        stored: Any = more.get(self.name) if more else None
        stored = stored and tuple(stored)
        value: T | None = stored
        return value


CLASS = Field[str]("class", By.ALL)
"""The storage class, unless it is STANDARD (`classes`)."""
ACL = Field[str]("acl", By.COMPLETION | By.RESTORE)
"""Who else may read the object (`peer.gateway.s3.subresources.acls`)."""
LOCK = TupleField[tuple[str, int, bool]]("lock", By.COMPLETION | By.RESTORE)
USER = Field[bytes]("user", By.COMPLETION | By.RESTORE | By.RENAME)
"""The user whose quota is charged. The root key belongs to no user."""
AUTHOR = Field[bytes]("author", USER.carried)
"""Who stored the bytes, if that is not USER: the recipient of a share, or GUEST."""
GUEST: Final = b"guest"
SUMS = Field[dict[str, str]]("sums", By.SAME_BYTES)
"""Checksums: name of the algorithm -> base64."""
CUSTOMER = Field[bytes]("customer", By.SAME_BYTES)
"""The SSE-C envelope (`customer`)."""
HOLDER = Field[bytes]("attempt", By.NONE)
"""`Head.holder`, if that is not the head's own attempt."""
PLACEHOLDER = Field[int]("placeholder", By.NONE)
"""On an empty file from WebDAV: for how many seconds its content is expected (PLACEHOLDER-1)."""
BY_HOLDER = Field[bool]("by_holder", By.NONE)
"""The holder of a WebDAV lock has stored it (DAVLOCK-5)."""
SHARE_ID = Field[bytes]("shared", By.NONE)
"""Ties links and shares to this file or folder (GUEST-8). It stays with the name: see `commit` and `Copies.commit`."""
CONTINUES = Field[bytes]("continues", By.NONE)
"""The place of an older version of the key that is the same file, even if a deletion lies between them."""
SINCE = TupleField[tuple[int, int]]("since", By.NONE)
"""On a version that has overwritten an object: its `modified_us`, and that object's `occupied_since_us`."""
IMPLIED = Field[bool]("implied", By.RENAME | By.RESTORE)
"""On a folder's marker: no client has stored it, so it exists only for SHARE_ID. To conditional writes, and to the
deletion of its bucket, it is absent."""

# --- from multipart uploads

CHECKSUM = TupleField[tuple[str, str]]("checksum", By.SAME_BYTES)
"""The algorithm and the type of the checksum that the object shall have."""
UNSIGNED = Field[bool]("unsigned", By.SAME_BYTES)
"""The upload was begun without a signature. Like those of the root key, it names no user."""
CUT = Field[str]("x-atoll-cut", By.SAME_BYTES)
"""Tells clients how the ETag was made from parts."""
PARTS = Field[bytes]("parts", By.SAME_BYTES)
"""The encoded list of parts, if it is short."""
PART_LISTS = Field[bytes]("part_lists", By.SAME_BYTES)
"""The names of the chunks that hold a long list of parts."""
KEY_NUMBER = Field[int]("key", By.NONE)
"""On a part: the number of the bucket key that encrypts it."""
HISTORY = Field[bytes]("history", By.NONE)
"""On an upload: the value of the object's head before its completion was first proposed, `without_payload`."""

# --- from deletions, renames, rewinds and restores

BATCH = Field[str]("batch", By.NONE)
"""On a delete marker: the client's label for a group of deletions."""
MOVED = Field[bool]("moved", By.NONE)
"""On a delete marker: the object was moved to another name."""
WENT = TupleField[tuple[str, bytes, str, str, int]]("went", By.NONE)
"""On the delete marker of a rename: a `heads.Destination`."""
PASSED = Field[bool]("passed", By.NONE)
"""On the delete marker of a rename, or of a rewind that undoes one: the file only passed through (RENAME-6)."""
ORIGIN = TupleField[tuple[int, int, bytes, bytes, Sequence[list[Any]]]]("origin", By.NONE)
"""On a renamed version: a `heads.Origin`."""
ASIDE = TupleField[tuple[bytes, str]]("aside", By.NONE)
"""On the temporary copy that a program makes while it saves over WebDAV: the original's key and version."""
PAIRED = TupleField[tuple[int, str, bytes]]("paired", By.NONE)
"""On a rewind's write outside its range (REWIND-4): its `modified_us`, and the related bucket and key in the range."""
REPLACED = TupleField[tuple[int, list[int], int | None, int, int]]("replaced", By.NONE)
"""On a version or delete marker in a bucket with versions: its `modified_us`, and a `heads.Replaced` (PAST-2)."""
FOREIGN = TupleField[tuple[int, str]]("foreign", By.SAME_BYTES)
"""On a restored head whose ETag was made with another chunk size: that size, and its CUT or ""."""
RESTORED = Field[int]("restored", By.SAME_BYTES)
"""When a head was restored, in microseconds. Its other times are those that the sender gave."""
RETURNED = Field[int]("returned", By.NONE)
"""When the version or delete marker above this one was removed, in microseconds (LIFE-3)."""


def carried(more: More | None, by: By) -> More | None:
    return {
        name: value
        for name, value in (more or {}).items()
        if by in (FIELDS[name].carried if name in FIELDS else By.SAME_BYTES)
    } or None


def merged(*maps: More | None) -> More | None:
    return {name: value for more in maps if more for name, value in more.items()} or None


def without(more: More | None, *fields: Field[Any]) -> More | None:
    rest = dict(more or {})
    for field in fields:
        rest.pop(field.name, None)
    return rest or None


def ending_with(more: More | None, *fields: Field[Any]) -> More | None:
    """Move these fields to the end. No reader depends on the order; it keeps the bytes as released versions write them."""
    for field in fields:
        if more and field.name in more:
            more = merged(without(more, field), {field.name: more[field.name]})
    return more
