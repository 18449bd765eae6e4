"""A read-only view of a backup in an S3 bucket as it was at an earlier time, built from the bucket's object versions.

This lets a restore recover a backup that was overwritten or deleted, for example with a stolen key (`--target-at`).

ASITWAS-1  What the backup was at a time depends only on the times that S3 gives to versions. The times in file names are
    ignored, because an attacker can choose them.
"""

import builtins
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import aclosing
from dataclasses import dataclass
from datetime import datetime
from typing import Final, NamedTuple, NoReturn
from xml.etree.ElementTree import Element

from peer.services.backup.target.s3_faults import NOT_S3, Fault
from peer.services.backup.target.s3_requests import BucketClient, Request
from peer.services.backup.target.s3_store import S3Store
from peer.services.backup.target.store import Entry, Retry, TargetError

MAX_CACHED_IDS: Final = 50_000
"""The version ids of this many listed files are cached. Reading any other file costs an extra listing."""
_UNVERSIONED: Final = "null"
"""The version id that S3 gives to a file that was written without versioning."""


class _Version(NamedTuple):
    name: str
    modified_us: int
    id: str
    size: int | None
    """None for a delete marker."""


@dataclass(slots=True)
class _Nearest:
    """The versions of one name that are closest to a time."""

    before: _Version | None = None
    after: _Version | None = None
    """Never a delete marker."""

    def add(self, version: _Version, at_us: int) -> None:
        """S3 lists the versions of a name newest first, which decides between equal times."""
        if version.modified_us <= at_us:
            if self.before is None or version.modified_us > self.before.modified_us:
                self.before = version
        elif version.size is not None and (
            self.after is None or version.modified_us <= self.after.modified_us
        ):
            self.after = version


class PastStore(S3Store):
    """A read-only `Store`. It has each file whose latest version up to `at_us` is not a delete marker.

    With `has_later_files`, it also has the files that were stored after that time, even if they have been deleted. Each is
    its first version. A backup writes a file only once, so any further version is somebody else's."""

    def __init__(self, bucket: BucketClient, prefix: str, at_us: int, has_later_files: bool = False) -> None:
        super().__init__(bucket, prefix, spool=None)
        self._at_us, self._has_later_files = at_us, has_later_files
        self._version_ids: dict[str, str] = {}

    async def list(self, prefix: str, retry: Retry | None = None) -> AsyncIterator[builtins.list[Entry]]:
        with self._operation("list", prefix):
            async for page in self._list_past(prefix):
                yield page

    async def folders(self, prefix: str) -> builtins.list[str]:
        with self._operation("list", prefix):
            pages = self._version_pages(prefix, delimiter="/")
            all_folders = sorted({folder async for _, folders in pages for folder in folders})
            return [folder for folder in all_folders if await self._first_page(folder)]

    async def now_us(self) -> int:
        return self._at_us

    async def put(self, name: str, data: bytes) -> None:
        _refuse_write()

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        _refuse_write()

    async def duplicate(self, source: str, name: str, size: int) -> None:
        _refuse_write()

    async def delete(self, name: str) -> None:
        _refuse_write()

    async def has_versions(self, name: str) -> bool:
        """Whether the bucket has versioning for this file, without which its past cannot be seen. Ignores `at_us`."""
        with self._operation("list", name):
            pages = self._version_pages(name)
            versions = {version async for page, _ in pages for version in page if version.name == name}
        return len(versions) > 1 or any(version.id != _UNVERSIONED for version in versions)

    async def _get_request(self, name: str) -> Request:
        if name not in self._version_ids:
            # Listing caches version ids. With the name as the prefix, the file sorts first, so one batch is enough.
            await self._first_page(name)
        if name not in self._version_ids:
            raise Fault("it was not there at that time", "missing")
        return Request("GET", name, {"versionId": self._version_ids[name]})

    async def _first_page(self, prefix: str) -> builtins.list[Entry]:
        async with aclosing(self._list_past(prefix)) as pages:
            return await anext(pages, [])

    async def _list_past(self, prefix: str) -> AsyncGenerator[builtins.list[Entry]]:
        """List the files as they were at `at_us` (ASITWAS-1)."""
        open_names: dict[str, _Nearest] = {}
        async for page, _ in self._version_pages(prefix):
            for version in page:
                open_names.setdefault(version.name, _Nearest()).add(version, self._at_us)
            # The names of this page may have older versions on the next. An empty page ends no name.
            may_continue = {version.name for version in page} or set(open_names)
            ended = [open_names.pop(name) for name in list(open_names) if name not in may_continue]
            if entries := self._cache_entries(ended):
                yield entries
        if entries := self._cache_entries(open_names.values()):
            yield entries

    def _cache_entries(self, names: Iterable[_Nearest]) -> builtins.list[Entry]:
        """Return the entries of the files that this store has, and cache their version ids."""
        entries = []
        for nearest in names:
            version = nearest.before
            if self._has_later_files and (version is None or version.size is None):
                version = nearest.after
            if version is not None and version.size is not None and not version.name.endswith("/"):
                self._version_ids.pop(version.name, None)  # moves it to the end, which is evicted last
                self._version_ids[version.name] = version.id
                entries.append(Entry(version.name, version.size, version.modified_us))
        while len(self._version_ids) > MAX_CACHED_IDS:
            del self._version_ids[next(iter(self._version_ids))]
        return entries

    async def _version_pages(
        self, prefix: str, **extra_query: str
    ) -> AsyncIterator[tuple[builtins.list[_Version], builtins.list[str]]]:
        query = {"versions": "", **extra_query}
        async for page in self._list_pages("ListVersionsResult", prefix, query):
            items = page.elements("Version", "DeleteMarker")
            versions = [_parse_version(page.name(item, "Key"), item) for item in items]
            yield versions, [page.name(item, "Prefix") for item in page.elements("CommonPrefixes")]


def _parse_version(name: str, element: Element) -> _Version:
    try:
        modified = datetime.fromisoformat(element.findtext("{*}LastModified", ""))
        size = None if element.tag.endswith("DeleteMarker") else int(element.findtext("{*}Size", ""))
    except ValueError:
        raise Fault(NOT_S3) from None
    return _Version(
        name, round(modified.timestamp() * 1e6), element.findtext("{*}VersionId") or _UNVERSIONED, size
    )


def _refuse_write() -> NoReturn:
    raise TargetError("the past of a target cannot be changed", "forbidden")
