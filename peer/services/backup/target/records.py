"""Encodes the records of a backup, and reads records and contents back with full verification (BACKUP-4).

A record is a small JSON file. Its name carries the size and hash of record and content as they were sent, so the `fetch_`
functions can verify them without the private key. The `read_` functions also decrypt, and verify the result.
"""

import base64
import json
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from blake3 import blake3

from atoll.errors import Invalid, invalid_argument
from peer.services.backup.target.names import VISIBLE, Names, Record, SizeAndHash, time_to_name
from peer.services.backup.target.store import Store, TargetError

if TYPE_CHECKING:
    from peer.services.backup.target.ciphers import Cipher

FORMAT: Final = 1
"""The version of the entire layout of a target: file names, records and control files."""
HIDDEN_FORMAT: Final = 2
"""The same with hidden names. Only the marker has this number, and it keeps earlier versions of Atoll away."""


class VersionDescription(NamedTuple):
    area: str
    key: bytes
    version: str
    null: bool
    state: dict[str, Any]
    """All other metadata, such as ETag and tags."""
    hash: str | None = None
    """The BLAKE3 of the unencrypted content, in hex. None if there is no content. Also None if the content is reused from
    an earlier record, because the cluster cannot decrypt it to hash it. The hash in the file name is checked in any case."""
    size: int | None = None


class HasFormat(msgspec.Struct):
    format: int


class _RecordJson(msgspec.Struct, omit_defaults=True, kw_only=True):
    format: int
    area: str
    key: str = ""
    key_base64: str = ""
    version: str
    null: bool
    state: dict[str, Any]
    blake3: str | None = None
    size: int | None = None
    name: list[str] = []
    """Repeats parts of the file name, so that a renamed record is detected."""
    salt: str = ""
    """In hex, if the backup's names are hidden (HIDDEN-2)."""


class StreamHasher:
    """Counts and hashes the bytes of a stream as they pass through."""

    def __init__(self) -> None:
        self.size = 0
        self._hash = blake3()

    async def wrap(self, blocks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        try:
            async for block in blocks:
                self.size += len(block)
                self._hash.update(block)
                yield block
        finally:
            await close_stream(blocks)

    @property
    def hash(self) -> str:
        return self._hash.hexdigest()

    @property
    def sent(self) -> SizeAndHash:
        return SizeAndHash(self.size, self._hash.hexdigest(16))


async def close_stream(blocks: AsyncIterator[object]) -> None:
    """Close a generator now, so that it releases its buffer or connection."""
    if aclose := getattr(blocks, "aclose", None):
        await aclose()


def check_format(data: bytes, subject: str) -> None:
    if (stored_format := msgspec.json.decode(data, type=HasFormat).format) > HIDDEN_FORMAT:
        raise Invalid(
            f"{subject} has format {stored_format}, which this version of Atoll cannot read; upgrade Atoll",
            code="BackupTooNew",
        )


def state_digest(salt: bytes, description: VersionDescription) -> str:
    """Return the digest for a record's file name. It omits the content's hash, so the content need not be read."""
    area, key, version, null, state, _, size = description
    text = json.dumps([area, key.hex(), version, null, size, state], sort_keys=True, separators=(",", ":"))
    return blake3(text.encode(), key=salt).hexdigest(8)


def seal_record(
    cipher: Cipher, record: Record, description: VersionDescription, salt: bytes = b""
) -> tuple[Record, bytes]:
    """Encode and encrypt a record. Return it with its own size and hash filled in, and the bytes to store."""
    data = cipher.seal(_encode(description, _name_fields(record), salt) + b"\n")
    return record._replace(sent=_size_and_hash(data)), data


async def fetch_record(store: Store, record: Record) -> bytes:
    data = await store.read(record.name, record.sent.size)
    _require_as_sent(record.name, _size_and_hash(data), record.sent)
    return data


async def read_record(
    store: Store, cipher: Cipher, record: Record, names: Names = VISIBLE
) -> VersionDescription:
    """Fetch, decrypt and decode a record. A record that was renamed or moved counts as damaged."""
    data = cipher.open(await fetch_record(store, record))
    try:
        description, name_fields = _decode(data)
    except Invalid as error:
        if error.code == "BackupTooNew":
            raise
        raise TargetError(f"{record.name} is damaged: {error}", "damaged") from None
    actual = (
        names.folder_of(description.area, description.key),
        description.version,
        description.null,
        name_fields,
    )
    if actual != (record.folder, record.version, record.null, _name_fields(record)):
        raise TargetError(f"{record.name} was written under another name", "damaged")
    return description


async def fetch_content(store: Store, record: Record) -> AsyncIterator[bytes]:
    """Stream the content as it is stored. Damage is reported only at the end of the stream."""
    if record.content is None or record.content_sent is None:
        return
    hasher = StreamHasher()
    blocks = hasher.wrap(store.get(record.content.name))
    try:
        async for block in blocks:
            if hasher.size > record.content_sent.size:
                break
            yield block
    finally:
        await close_stream(blocks)
    _require_as_sent(record.content.name, hasher.sent, record.content_sent)


async def read_content(
    store: Store, cipher: Cipher, record: Record, description: VersionDescription
) -> AsyncIterator[bytes]:
    """Stream the decrypted content. The last block is held back until everything has been verified."""
    if record.content is None:
        return
    hasher, held_back = StreamHasher(), b""
    fetched = fetch_content(store, record)
    blocks = hasher.wrap(cipher.open_stream(fetched))
    try:
        async for block in blocks:
            if block:
                if held_back:
                    yield held_back
                held_back = bytes(block)
    except TargetError as error:
        if error.cause != "damaged" or record.content.name in str(error):
            raise
        raise TargetError(f"{record.content.name}: {error}", "damaged") from None
    finally:
        await close_stream(blocks)
        await close_stream(fetched)
    actual_hash = hasher.hash if description.hash else None
    if (hasher.size, actual_hash) != (description.size, description.hash):
        raise TargetError(f"{record.content.name} is not the content that its record describes", "damaged")
    if held_back:
        yield held_back


def _size_and_hash(data: bytes) -> SizeAndHash:
    return SizeAndHash(len(data), blake3(data).hexdigest(8))


def _require_as_sent(name: str, actual: SizeAndHash, sent: SizeAndHash) -> None:
    if actual.size != sent.size:
        amount = f"only {actual.size:,}" if actual.size < sent.size else "more"
        raise TargetError(
            f"{name} was sent with {sent.size:,} bytes, but the target gives {amount}", "damaged"
        )
    if actual != sent:
        raise TargetError(
            f"{name} is damaged at the target: its bytes are not those that were sent", "damaged"
        )


def _name_fields(record: Record) -> list[str]:
    """Return the parts of a record's file name that are repeated inside the file."""
    fields = [time_to_name(record.time_us), record.digest]
    if record.content and record.content_sent:
        fields += [record.content.name.removeprefix(record.folder), record.content_sent.hash]
    return fields


def _encode(description: VersionDescription, name_fields: list[str], salt: bytes) -> bytes:
    area, key, version, null, state, content_hash, size = description
    document = _RecordJson(
        format=FORMAT,
        area=area,
        version=version,
        null=null,
        state=state,
        blake3=content_hash,
        size=size,
        name=name_fields,
        salt=salt.hex(),
    )
    try:
        document.key = key.decode()
    except UnicodeDecodeError:
        document.key_base64 = base64.b64encode(key).decode()
    return msgspec.json.encode(document)


def _decode(data: bytes) -> tuple[VersionDescription, list[str]]:
    try:
        check_format(data, "a record of the backup")
        document = msgspec.json.decode(data, type=_RecordJson)
        key = base64.b64decode(document.key_base64, validate=True) or document.key.encode()
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise invalid_argument(f"this is no record of a backup: {error}") from None
    description = VersionDescription(
        document.area, key, document.version, document.null, document.state, document.blake3, document.size
    )
    return description, document.name
