"""An S3 target as it was at an earlier time, read from the versions that its store keeps.

ASITWAS-1  Only the store's own times of versions count. The times in names are chosen by whoever writes them.
"""

from __future__ import annotations

import builtins
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from datetime import datetime
from typing import Final, NamedTuple, NoReturn
from xml.etree.ElementTree import Element

from peer.backup.target.s3_faults import NOT_S3, Fault
from peer.backup.target.s3_requests import BucketClient, Request
from peer.backup.target.s3_store import S3Store
from peer.backup.target.store import Entry, TargetError

MAX_CACHED_IDS: Final = 50_000
"""The versions of so many listed files are remembered. Reading another one costs a listing."""


class _Version(NamedTuple):
    name: str
    modified_us: int
    id: str
    size: int | None
    """None for a delete marker."""


class PastStore(S3Store):
    """A `Store` that only reads. It has the files whose latest version up to `at_us` is no delete marker."""

    def __init__(self, bucket: BucketClient, prefix: str, at_us: int) -> None:
        super().__init__(bucket, prefix, None)
        self._at_us = at_us
        self._ids: dict[str, str] = {}

    async def list(self, prefix: str) -> AsyncIterator[builtins.list[Entry]]:
        with self._doing("list", prefix):
            async for page in self._then(prefix):
                yield page

    async def folders(self, prefix: str) -> builtins.list[str]:
        with self._doing("list", prefix):
            pages = self._version_pages(prefix, delimiter="/")
            ever = sorted({one async for _, folders in pages for one in folders})
            return [folder for folder in ever if await self._first(folder)]

    async def now_us(self) -> int:
        return self._at_us

    async def put(self, name: str, data: bytes) -> None:
        _refuse()

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        _refuse()

    async def duplicate(self, source: str, name: str, size: int) -> None:
        _refuse()

    async def delete(self, name: str) -> None:
        _refuse()

    async def has_versions(self, name: str) -> bool:
        """Whether the store keeps a file, of any time, so that a put or a delete leaves it there."""
        with self._doing("list", name):
            pages = self._version_pages(name)
            ids = [one.id async for page, _ in pages for one in page if one.name == name]
        return len(ids) > 1 or any(one != "null" for one in ids)

    async def _reading(self, name: str) -> Request:
        if name not in self._ids:
            await self._first(name)  # of all names that begin so, it is listed first
        if name not in self._ids:
            raise Fault("it was not there at that time", "missing")
        return Request("GET", name, {"versionId": self._ids[name]})

    async def _first(self, prefix: str) -> builtins.list[Entry]:
        async with aclosing(self._then(prefix)) as pages:
            return await anext(pages, [])

    async def _then(self, prefix: str) -> AsyncGenerator[builtins.list[Entry], None]:
        """ASITWAS-1. The versions of a name are listed newest first, and may go on in the next page."""
        latest: dict[str, _Version] = {}
        async for page, _ in self._version_pages(prefix):
            for one in page:
                known = latest.get(one.name)
                if one.modified_us <= self._at_us and (known is None or one.modified_us > known.modified_us):
                    latest[one.name] = one
            if entries := self._entries(latest):
                yield entries
            # Later pages have only older versions of a name that is decided, so it stands as deleted for them.
            going_on = {one.name for one in page} or latest.keys()
            latest = {name: one._replace(size=None) for name, one in latest.items() if name in going_on}

    def _entries(self, latest: dict[str, _Version]) -> builtins.list[Entry]:
        entries = []
        for name, modified_us, version, size in latest.values():
            if size is not None and not name.endswith("/"):
                self._ids.pop(name, None)
                self._ids[name] = version
                entries.append(Entry(name, size, modified_us))
        while len(self._ids) > MAX_CACHED_IDS:
            del self._ids[next(iter(self._ids))]
        return entries

    async def _version_pages(
        self, prefix: str, **more: str
    ) -> AsyncIterator[tuple[builtins.list[_Version], builtins.list[str]]]:
        markers = {"key-marker": "NextKeyMarker", "version-id-marker": "NextVersionIdMarker"}
        async for page in self._listing("ListVersionsResult", prefix, {"versions": "", **more}, markers):
            versions = [_version(page.name(one, "Key"), one) for one in page.all("Version", "DeleteMarker")]
            yield versions, [page.name(one, "Prefix") for one in page.all("CommonPrefixes")]


def _version(name: str, element: Element) -> _Version:
    try:
        modified = datetime.fromisoformat(element.findtext("{*}LastModified", ""))
        size = None if element.tag.endswith("DeleteMarker") else int(element.findtext("{*}Size", ""))
    except ValueError:
        raise Fault(NOT_S3) from None
    return _Version(name, round(modified.timestamp() * 1e6), element.findtext("{*}VersionId") or "null", size)


def _refuse() -> NoReturn:
    raise TargetError("the past of a target cannot be changed", "forbidden")
