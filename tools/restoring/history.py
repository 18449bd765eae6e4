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
