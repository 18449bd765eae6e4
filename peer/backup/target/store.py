"""What a backup needs of its target, where that is, and how it fails."""

from __future__ import annotations

import builtins
import posixpath
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple, Protocol
from urllib.parse import quote, unquote, urlsplit

from peer.errors import AtollError, Invalid, invalid_argument

Cause = Literal[
    "unreachable", "unavailable", "tls", "keys", "forbidden", "no-bucket", "full", "slow", "throttled", "missing",
    "damaged", "archived", "other",
]  # fmt: skip
MAX_PREFIX_BYTES: Final = 64
"""The longest prefix of an address. S3 allows 1,024 bytes for it and a name together."""
_PORTS: Final = {"http": 80, "https": 443}


class TargetError(AtollError):
    """The target did not do what it was asked. `unavailable` is an answer of 502 to 504, `no-bucket` also a folder that is
    not there, `missing` one name, and `damaged` bytes that are not those that were written."""

    code = "BackupTargetFailed"
    status = 424

    def __init__(
        self, message: str, cause: Cause = "other", *, code: str | None = None, status: int | None = None
    ) -> None:
        super().__init__(message, code=code, status=status)
        self.cause: Cause = cause


class Entry(NamedTuple):
    name: str
    size: int
    modified_us: int
    """By the target's clock."""


class Store(Protocol):
    """Files at a target, by names that are relative to its address. A name has no empty part, and no part `.` or `..`;
    a `prefix` is "" or ends with a slash. Failures are TargetError, and every wait has a deadline."""

    async def put(self, name: str, data: bytes) -> None:
        """Store a file durably, in place of any of that name. Nobody sees a part of it."""

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        """As `put`, in flat memory. What `blocks` raises is passed on, and nothing is left behind."""

    async def duplicate(self, source: str, name: str, size: int) -> None:
        """As `put`, with the `size` bytes of the file `source`, which are not sent. The new file is listed with the present
        time, and outlasts the deletion of its source. Not every target can do this."""

    def get(self, name: str) -> AsyncIterator[bytes]:
        """The bytes of a file. It raises if they end early."""

    async def read(self, name: str, max_bytes: int) -> bytes:
        """A whole file. One of more than `most` bytes is `damaged`."""

    def list(self, prefix: str) -> AsyncIterator[builtins.list[Entry]]:
        """All files below `prefix`, in no promised order, but the files of a folder without subfolders are adjacent."""

    async def folders(self, prefix: str) -> builtins.list[str]:
        """The folders directly below `prefix`, sorted, each with `prefix` and a final slash."""

    async def delete(self, name: str) -> None:
        """A file that is not there is no error."""

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        """Remove what killed writers have left of the files for which `is_dead` holds, and return how many. It is asked
        after they were listed."""

    async def has_versions(self, name: str) -> bool:
        """Whether the target would keep this small file if it were replaced or deleted."""

    async def now_us(self) -> int:
        """The time by the clock that `Entry.modified_us` comes from."""

    async def probe(self) -> None:
        """Make a new target ready, or raise why it cannot hold a backup. Nothing else creates a folder's root."""

    async def close(self) -> None: ...


def certificate_expiry_s(store: Store) -> int:
    """When its certificate expires, in seconds since 1970, if that was soon at the last request; else 0. Only stores
    that may speak TLS have this attribute."""
    return getattr(store, "expires_s", 0)


def split_name(name: str) -> list[str]:
    """The parts of a name. One that could lead out of the target is refused."""
    parts = name.split("/")
    if not {"", ".", ".."}.isdisjoint(parts) or "\0" in name:
        raise TargetError(f"{name[:200]!r} is not a name that a backup can have")
    return parts


async def read_at_least(blocks: AsyncIterator[bytes], enough: int) -> tuple[bytes, bool]:
    """Read on until there are `enough` bytes. Return them, and whether the stream has ended before."""
    found, size = [], 0
    async for block in blocks:
        found.append(block)
        if (size := size + len(block)) >= enough:
            break
    return b"".join(found), size < enough


async def read_all(blocks: AsyncGenerator[bytes, None], max_bytes: int, name: str) -> bytes:
    """`Store.read` by means of `get`."""
    found, size = [], 0
    try:
        async for block in blocks:
            found.append(block)
            if (size := size + len(block)) > max_bytes:
                raise TargetError(
                    f"{name} has more than {max_bytes:,} bytes; Atoll did not write that", "damaged"
                )
    finally:
        await blocks.aclose()
    return b"".join(found)


@dataclass(frozen=True, slots=True)
class Credentials:
    access_key: str = ""
    secret_key: str = field(default="", repr=False)
    region: str = ""
    """If it is empty, the store is asked."""
    ca: str = field(default="", repr=False)
    """Certificate authorities as PEM, trusted in place of the system's."""


@dataclass(frozen=True, slots=True)
class Address:
    """A folder, or a place in a bucket of an S3 store. `str` gives the same text for all ways to write it."""

    folder: str = ""
    endpoint: str = ""
    """Scheme, host, and the port unless it is the usual one."""
    bucket: str = ""
    prefix: str = ""
    """Empty, or with a final slash."""

    @staticmethod
    def parse(text: str) -> Address:
        """Read `https://host/bucket[/prefix]` or `/folder`. Raises Invalid."""
        text = text.strip()
        if not text.isprintable() or len(text) > 2048:
            raise _wrong("the address is too long, or has characters that cannot be printed")
        if text.startswith("/"):
            if (folder := posixpath.normpath("/" + text.lstrip("/"))).endswith(" "):
                raise _wrong("the folder's name ends with a blank")
            return Address(folder=folder)
        try:
            parts = urlsplit(text)
            host, port = (parts.hostname or "").encode("idna").decode(), parts.port
            path = unquote(parts.path, errors="strict")
        except ValueError:
            raise _wrong("the address is malformed") from None  # it may hold a password
        if "@" in parts.netloc or parts.query or parts.fragment:
            raise _wrong("an address has no keys, no ? and no # in it; the keys go into a credentials file")
        if parts.scheme not in _PORTS or not re.fullmatch(r"[a-z0-9._:-]+", host) or port == 0:
            raise _wrong("the address is neither a URL with http or https nor an absolute path")
        endpoint = f"{parts.scheme}://{f'[{host}]' if ':' in host else host}"
        endpoint += "" if port in (None, _PORTS[parts.scheme]) else f":{port}"
        bucket, *below = [part for part in path.split("/") if part] or [""]
        if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,254}", bucket):
            raise _wrong(f"{endpoint} must be followed by the name of a bucket")
        prefix = "".join(f"{part}/" for part in below)
        if {".", ".."} & set(below) or not prefix.isprintable() or len(prefix.encode()) > MAX_PREFIX_BYTES:
            raise _wrong(
                f"what follows the bucket must be at most {MAX_PREFIX_BYTES} bytes of text, without . or .."
            )
        return Address(endpoint=endpoint, bucket=bucket, prefix=prefix)

    def __str__(self) -> str:
        return self.folder or f"{self.endpoint}/{self.bucket}/{quote(self.prefix)}".removesuffix("/")


def _wrong(why: str) -> Invalid:
    return invalid_argument(
        f"{why}; write the target like https://s3.example.org/BUCKET[/PREFIX] or /mnt/disk/FOLDER"
    )
