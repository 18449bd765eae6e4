"""The storage interface of a target, its address, and its errors."""

import builtins
import posixpath
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple, Protocol
from urllib.parse import quote, unquote, urlsplit

from atoll.errors import AtollError, Invalid, invalid_argument

Cause = Literal[
    "unreachable", "unavailable", "tls", "keys", "forbidden", "no-bucket", "full", "slow", "throttled", "missing",
    "damaged", "archived", "refused", "other",
]  # fmt: skip
MAX_PREFIX_BYTES: Final = 64
"""Limits the prefix of an address, because S3 allows only 1,024 bytes for prefix and file name together."""
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class TargetError(AtollError):
    """An operation on the target failed.

    Of the causes, `unavailable` means HTTP 502 to 504, `keys` a rejected credential or the wrong private key,
    `no-bucket` an absent bucket or root folder, `missing` an absent file, `damaged` that the bytes read differ from
    those written, and `refused` that the store has rejected an upload after it took some of its parts.
    """

    code = "BackupTargetFailed"
    status = 424

    def __init__(
        self, message: str, cause: Cause = "other", *, code: str | None = None, status: int | None = None
    ) -> None:
        super().__init__(message, code=code, status=status)
        self.cause: Cause = cause


Retry = Callable[[AtollError], Awaitable[None]]
"""Called after an error that may pass. It returns to have the work continue, or raises to give up."""


class Entry(NamedTuple):
    name: str
    size: int
    modified_us: int
    """By the target's clock."""


class Store(Protocol):
    """The files at a target. Every failure is a TargetError, and every wait has a deadline.

    Names are relative to the target's address, and have no empty, `.` or `..` part. A `prefix` is "" or ends with a slash.
    """

    async def put(self, name: str, data: bytes) -> None:
        """Store a file durably and atomically, replacing any file of that name."""

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        """Like `put`, in bounded memory. If `blocks` raises, the error propagates and no file is left behind."""

    async def duplicate(self, source: str, name: str, size: int) -> None:
        """Copy a file within the target, without sending its bytes. Not every target supports this.

        The copy is listed with the current time, and survives the deletion of `source`.
        """

    def get(self, name: str) -> AsyncIterator[bytes]:
        """Stream a file. Raises if the stream ends early."""

    async def read(self, name: str, max_bytes: int) -> bytes:
        """Return a complete file. A file larger than `max_bytes` is reported as `damaged`."""

    def list(self, prefix: str, retry: Retry | None = None) -> AsyncIterator[builtins.list[Entry]]:
        """Yield pages of all files below `prefix`, in any order, but with the files of each leaf folder adjacent.

        An empty page shows that a long listing still advances.
        """

    async def folders(self, prefix: str) -> builtins.list[str]:
        """Return the folders directly below `prefix`, sorted, each with `prefix` and a final slash."""

    async def delete(self, name: str) -> None:
        """Deleting an absent file is not an error."""

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        """Remove the unfinished uploads of killed writers, and return their number.

        `is_dead` selects them by file name. It is called only after the uploads have been listed.
        """

    async def has_versions(self, name: str) -> bool:
        """Whether the target would keep an old version of this small file if it were replaced or deleted."""

    async def now_us(self) -> int:
        """Return the time by the target's clock, from which `Entry.modified_us` also comes."""

    async def probe(self) -> None:
        """Prepare a new target, or raise if it cannot hold a backup. Only this method creates a root folder."""

    async def close(self) -> None: ...


async def retried[T](step: Callable[[], Awaitable[T]], retry: Retry | None) -> T:
    while True:
        try:
            return await step()
        except AtollError as error:
            if retry is None:
                raise
            await retry(error)


def certificate_expiry_s(store: Store) -> int:
    """Return the Unix time at which the store's TLS certificate expires, if that is soon; else 0."""
    return getattr(store, "expires_s", 0)


def split_name(name: str) -> list[str]:
    """Split a name at its slashes, and reject one that could lead out of the target."""
    parts = name.split("/")
    if not {"", ".", ".."}.isdisjoint(parts) or "\0" in name:
        raise TargetError(f"{name[:200]!r} is not a name that a backup can have")
    return parts


async def read_at_least(blocks: AsyncIterator[bytes], min_bytes: int) -> tuple[bytes, bool]:
    """Read at least `min_bytes` from a stream. Return the bytes, and whether the stream ended before that."""
    chunks, size = [], 0
    async for block in blocks:
        chunks.append(block)
        if (size := size + len(block)) >= min_bytes:
            break
    return b"".join(chunks), size < min_bytes


async def read_all(blocks: AsyncGenerator[bytes], max_bytes: int, name: str) -> bytes:
    """Implements `Store.read` on top of `Store.get`."""
    chunks, size = [], 0
    try:
        async for block in blocks:
            chunks.append(block)
            if (size := size + len(block)) > max_bytes:
                raise TargetError(
                    f"{name} has more than {max_bytes:,} bytes; Atoll did not write that", "damaged"
                )
    finally:
        await blocks.aclose()
    return b"".join(chunks)


@dataclass(frozen=True, slots=True)
class Credentials:
    access_key: str = ""
    secret_key: str = field(default="", repr=False)
    region: str = ""
    """If empty, the region is learned from the store."""
    ca: str = field(default="", repr=False)
    """Certificate authorities as PEM, trusted in place of the system's."""


@dataclass(frozen=True, slots=True)
class Address:
    """The location of a target: either `folder`, or a place in an S3 bucket. `str` gives its canonical form."""

    folder: str = ""
    endpoint: str = ""
    """Scheme and host, and the port unless it is the default."""
    bucket: str = ""
    prefix: str = ""
    """Empty, or with a final slash."""

    @staticmethod
    def parse(text: str) -> Address:
        """Parse `https://host/bucket[/prefix]` or `/folder`."""
        text = text.strip()
        if not text.isprintable() or len(text) > 2048:
            raise _invalid_address("the address is too long, or has characters that cannot be printed")
        if not text.startswith("/"):
            return _parse_url(text)
        folder = posixpath.normpath("/" + text.lstrip("/"))
        if folder.endswith(" "):
            raise _invalid_address("the folder's name ends with a blank")
        return Address(folder=folder)

    def virtual_host_advice(self) -> str:
        """Return advice in case this was meant as `https://BUCKET.HOST/PREFIX`; "" if it cannot have been."""
        scheme, _, host = self.endpoint.partition("://")
        # A bucket's name may have dots, so prefer to split before a label like `s3`.
        match = re.fullmatch(r"(.+?)\.(s3[.-].+)", host) or re.fullmatch(
            r"(?!s3[.-])([^.]+)\.(.+\.[a-z].*)", host
        )
        if match is None:
            return ""
        bucket, prefix = match[1], f"{self.bucket}/{self.prefix}".lstrip("/")
        meant = Address(endpoint=f"{scheme}://{match[2]}", bucket=bucket, prefix=prefix)
        return f"if {bucket} is the bucket, Atoll needs it after the host's name: {meant}"

    def __str__(self) -> str:
        return self.folder or f"{self.endpoint}/{self.bucket}/{quote(self.prefix)}".removesuffix("/")


def _parse_url(text: str) -> Address:
    try:
        url = urlsplit(text)
        host, port = (url.hostname or "").encode("idna").decode(), url.port
        path = unquote(url.path, errors="strict")
    except ValueError:
        raise _invalid_address("the address is malformed") from None  # the cause may quote a password
    if "@" in url.netloc or url.query or url.fragment:
        raise _invalid_address(
            "an address has no keys, no ? and no # in it; the keys go into a credentials file"
        )
    if url.scheme not in _DEFAULT_PORTS or not re.fullmatch(r"[a-z0-9._:-]+", host) or port == 0:
        raise _invalid_address("the address is neither a URL with http or https nor an absolute path")
    endpoint = f"{url.scheme}://[{host}]" if ":" in host else f"{url.scheme}://{host}"
    if port not in (None, _DEFAULT_PORTS[url.scheme]):
        endpoint += f":{port}"
    bucket, *prefix_parts = [part for part in path.split("/") if part] or [""]
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,254}", bucket):
        advice = Address(
            endpoint=endpoint, bucket=bucket, prefix=_join_prefix(prefix_parts)
        ).virtual_host_advice()
        raise _invalid_address(
            f"{endpoint} must be followed by the name of a bucket{advice and f' ({advice})'}"
        )
    return Address(endpoint=endpoint, bucket=bucket, prefix=_join_prefix(prefix_parts))


def _join_prefix(parts: list[str]) -> str:
    prefix = "".join(f"{part}/" for part in parts)
    if {".", ".."} & set(parts) or not prefix.isprintable() or len(prefix.encode()) > MAX_PREFIX_BYTES:
        raise _invalid_address(
            f"what follows the bucket must be at most {MAX_PREFIX_BYTES} bytes of text, without . or .."
        )
    return prefix


def _invalid_address(problem: str) -> Invalid:
    return invalid_argument(
        f"{problem}; write the target like https://s3.example.org/BUCKET[/PREFIX] or /mnt/disk/FOLDER"
    )
