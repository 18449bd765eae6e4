"""The bytes of records, and reading records and contents with every check (BACKUP-4)."""

from __future__ import annotations

import base64
import json
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec
from blake3 import blake3

from peer.backup.target.names import Record, SizeAndHash, folder_of, time_to_name
from peer.backup.target.store import Store, TargetError
from peer.errors import Invalid, invalid_argument

if TYPE_CHECKING:
    from peer.backup.target.ciphers import Cipher

FORMAT: Final = 1
"""Of the whole layout: names, records and marks."""


class VersionDescription(NamedTuple):
    """One version of a key, without its content."""

    area: str
    key: bytes
    version: str
    null: bool
    state: dict[str, Any]
    hash: str | None = None
    """BLAKE3 of the plain content, in 64 hex digits. None without content, and in a record that shares the content of an
    earlier one, which the cluster cannot read; the hash as sent always counts."""
    size: int | None = None


class HasFormat(msgspec.Struct):
    format: int


class _Json(msgspec.Struct, omit_defaults=True, kw_only=True):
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


class StreamHasher:
    """The size and the hash of the bytes that pass."""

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
    """End a generator now, so that it gives back its buffer or connection."""
    if aclose := getattr(blocks, "aclose", None):
        await aclose()


def check_format(data: bytes, what: str) -> None:
    if (found := msgspec.json.decode(data, type=HasFormat).format) > FORMAT:
        raise Invalid(
            f"{what} has format {found}, and this version of Atoll reads only format {FORMAT}; upgrade Atoll",
            code="BackupTooNew",
        )


def state_digest(salt: bytes, described: VersionDescription) -> str:
    """The digest of a state in a record's name. It covers all but the hash, so it needs no content."""
    area, key, version, null, state, _, size = described
    text = json.dumps([area, key.hex(), version, null, size, state], sort_keys=True, separators=(",", ":"))
    return blake3(text.encode(), key=salt).hexdigest(8)


def seal_record(cipher: Cipher, record: Record, described: VersionDescription) -> tuple[Record, bytes]:
    """Return the record with its own size and hash filled in, and its bytes."""
    data = cipher.seal(_encode(described, _named(record)) + b"\n")
    return record._replace(sent=_sent(data)), data


async def fetch_record(store: Store, record: Record) -> bytes:
    """The bytes of a record, checked against its name. This needs no private key."""
    data = await store.read(record.name, record.sent.size)
    _compare(record.name, _sent(data), record.sent)
    return data


async def read_record(store: Store, cipher: Cipher, record: Record) -> VersionDescription:
    """Read and open a record. One that was renamed or moved is damaged."""
    data = cipher.open(await fetch_record(store, record))
    try:
        described, named = _decode(data)
    except Invalid as error:
        if error.code == "BackupTooNew":
            raise
        raise TargetError(f"{record.name} is damaged: {error}", "damaged") from None
    found = (folder_of(described.area, described.key), described.version, described.null, named)
    if found != (record.folder, record.version, record.null, _named(record)):
        raise TargetError(f"{record.name} was written under another name", "damaged")
    return described


async def fetch_content(store: Store, record: Record) -> AsyncIterator[bytes]:
    """The content as it was sent, checked at its end. This needs no private key."""
    if record.content is None or record.content_sent is None:
        return
    tally = StreamHasher()
    blocks = tally.wrap(store.get(record.content.name))
    try:
        async for block in blocks:
            if tally.size > record.content_sent.size:
                break
            yield block
    finally:
        await close_stream(blocks)
    _compare(record.content.name, tally.sent, record.content_sent)


async def read_content(
    store: Store, cipher: Cipher, record: Record, described: VersionDescription
) -> AsyncIterator[bytes]:
    """The plain content. Its last block is held back until the whole has been checked."""
    if record.content is None:
        return
    tally, held = StreamHasher(), b""
    fetched = fetch_content(store, record)
    blocks = tally.wrap(cipher.open_stream(fetched))
    try:
        async for block in blocks:
            if block:
                if held:
                    yield held
                held = bytes(block)
    except TargetError as error:
        if error.cause != "damaged" or record.content.name in str(error):
            raise
        raise TargetError(f"{record.content.name}: {error}", "damaged") from None
    finally:
        await close_stream(blocks)
        await close_stream(fetched)
    hashed = tally.hash if described.hash else None
    if (tally.size, hashed) != (described.size, described.hash):
        raise TargetError(f"{record.content.name} is not the content that its record describes", "damaged")
    if held:
        yield held


def _sent(data: bytes) -> SizeAndHash:
    return SizeAndHash(len(data), blake3(data).hexdigest(8))


def _compare(name: str, found: SizeAndHash, sent: SizeAndHash) -> None:
    if found.size != sent.size:
        how = f"only {found.size:,}" if found.size < sent.size else "more"
        raise TargetError(f"{name} was sent with {sent.size:,} bytes, but the target gives {how}", "damaged")
    if found != sent:
        raise TargetError(
            f"{name} is damaged at the target: its bytes are not those that were sent", "damaged"
        )


def _named(record: Record) -> list[str]:
    """The fields of a record's name that its bytes repeat."""
    fields = [time_to_name(record.time_us), record.digest]
    if record.content and record.content_sent:
        fields += [record.content.name.removeprefix(record.folder), record.content_sent.hash]
    return fields


def _encode(described: VersionDescription, named: list[str]) -> bytes:
    area, key, version, null, state, digest, size = described
    found = _Json(
        format=FORMAT,
        area=area,
        version=version,
        null=null,
        state=state,
        blake3=digest,
        size=size,
        name=named,
    )
    try:
        found.key = key.decode()
    except UnicodeDecodeError:
        found.key_base64 = base64.b64encode(key).decode()
    return msgspec.json.encode(found)


def _decode(data: bytes) -> tuple[VersionDescription, list[str]]:
    try:
        check_format(data, "a record of the backup")
        found = msgspec.json.decode(data, type=_Json)
        key = base64.b64decode(found.key_base64, validate=True) or found.key.encode()
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise invalid_argument(f"this is no record of a backup: {error}") from None
    described = VersionDescription(
        found.area, key, found.version, found.null, found.state, found.blake3, found.size
    )
    return described, found.name
