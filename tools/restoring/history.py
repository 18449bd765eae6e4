"""The files of one key at a target, for blocking callers. Memory does not grow with their number."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import Protocol, TypeVar

from peer.backup.target.listings import Listing, Span, spans_of
from peer.backup.target.names import Content, Record

T = TypeVar("T")


class Blocking(Protocol):
    def __call__(self, items: AsyncIterator[T]) -> Iterator[T]: ...


class History:
    """One listing of a key's folder. It can be read many times, by one thread at a time."""

    def __init__(self, listing: Listing, each: Blocking) -> None:
        self.name, self.files = listing.name, listing.files
        self._listing, self._each = listing, each

    def spans(self) -> Iterator[Span]:
        """All records and removals, in the order of `spans_of`."""
        if (folder := self._listing.in_memory) is not None:  # saves two switches of threads for each key
            return spans_of(folder)
        return (span for page in self._each(self._listing.spans()) for span in page)

    def at(self, time_us: int | None) -> Iterator[tuple[Record, Span]]:
        """As `Folder.at`: the versions at a time, or the latest ones; oldest first."""
        null = None
        for span in self.spans():
            if not isinstance(record := span.file, Record) or not span.covers(time_us):
                continue
            if record.null:
                null = record, span
                continue
            if null and null[0].version < record.version:
                yield null
                null = None
            yield record, span
        if null:
            yield null

    def current(self, time_us: int | None) -> tuple[Record, Span] | None:
        """The last of `at`, unless that is a delete marker."""
        last = max(self.at(time_us), key=lambda version: version[0].version, default=None)
        return None if last is None or last[0].is_marker else last

    def copy_of(self, version: str) -> Record | None:
        """The newest record of exactly this version, of whatever time; if possible one whose content the target holds."""
        copies = (
            (folder.is_intact(file), file.time_us, file)
            for file, _, folder in self.spans()
            if isinstance(file, Record) and file.version == version
        )
        best = max(copies, key=lambda copy: copy[:2], default=None)
        return best[2] if best else None

    def unrecorded(self, time_us: int | None) -> list[Content]:
        """As `Folder.unrecorded`."""
        if (folder := self._listing.in_memory) is not None:
            return folder.unrecorded(time_us)

        async def pages() -> AsyncIterator[list[Content]]:
            after = None
            while page := await self._listing.unrecorded(after, time_us):
                yield page
                after = page[-1]

        return [content for page in self._each(pages()) for content in page]
