"""Gives blocking code the history of one key in a backup, in memory that does not grow with the number of versions.

Everything here is derived from the names and sizes of the key's files; none is opened.
"""

from collections.abc import AsyncIterator, Iterator
from typing import Protocol

from peer.services.backup.target.folders import Folder
from peer.services.backup.target.listings import Listing, Span, spans_of
from peer.services.backup.target.names import Content, Record


class ToBlocking(Protocol):
    def __call__[T](self, items: AsyncIterator[T]) -> Iterator[T]: ...


def version_id(version: tuple[Record, Span]) -> str:
    """Return the key by which versions sort by age."""
    record, _ = version
    return record.version


class History:
    """One listing of a key's folder. It can be read many times, by one thread at a time.

    In all methods, a `time_us` of None means the newest state."""

    def __init__(self, listing: Listing, to_blocking: ToBlocking) -> None:
        self.name, self.files = listing.name, listing.files
        """The name of the folder, and the number of files in it."""
        self._listing, self._to_blocking = listing, to_blocking

    def spans(self) -> Iterator[Span]:
        """Yield all records and removals, grouped by version and then ordered by time. The null version comes first, then
        the others from the oldest on."""
        if (folder := self._listing.in_memory) is not None:  # saves two thread switches for each key
            return spans_of(folder)
        return (span for page in self._to_blocking(self._listing.spans()) for span in page)

    def at(self, time_us: int | None) -> Iterator[tuple[Record, Span]]:
        """Yield the record and the span of each version that existed at a time, oldest first."""
        null_version = None  # it is listed first, so it is held back until its place in the order
        for span in self.spans():
            if not isinstance(record := span.file, Record) or not span.covers(time_us):
                continue
            if record.null:
                null_version = record, span
                continue
            if null_version and version_id(null_version) < record.version:
                yield null_version
                null_version = None
            yield record, span
        if null_version:
            yield null_version

    def records_at(self, time_us: int | None) -> Iterator[Record]:
        return (record for record, _ in self.at(time_us))

    def current(self, time_us: int | None) -> Record | None:
        """Return the newest version at a time, or None if there is none or it is a delete marker."""
        record, _ = self.current_with_span(time_us) or (None, None)
        return record

    def current_with_span(self, time_us: int | None) -> tuple[Record, Span] | None:
        if (newest := max(self.at(time_us), key=version_id, default=None)) is None:
            return None
        record, _ = newest
        return None if record.is_marker else newest

    def copy_of(self, version: str) -> Record | None:
        """Return the newest record of this version id, from any time. One whose files are intact is preferred."""
        copies = (
            (folder.is_intact(file), file.time_us, file)
            for file, _, folder in self.spans()
            if isinstance(file, Record) and file.version == version
        )
        best = max(copies, key=lambda copy: copy[:2], default=None)
        return best[2] if best else None

    def unrecorded(self, time_us: int | None) -> list[Content]:
        """Return the content files that have no record, unless their version is known to have been removed by then.
        Either their copy was interrupted, or the record is lost."""
        if (folder := self._listing.in_memory) is not None:
            return folder.unrecorded(time_us)

        async def pages() -> AsyncIterator[list[Content]]:
            after = None
            while page := await self._listing.unrecorded(after, time_us):
                yield page
                after = page[-1]

        return [content for page in self._to_blocking(pages()) for content in page]


def unrecorded_contents(listing: Folder | History, at_us: int | None, last_claim_us: int) -> list[str]:
    """Name the key's content files that have no record, and that a restore to `at_us` may therefore miss.

    Contents from after `last_claim_us` do not count, as they may still be being copied."""
    until_us = min(last_claim_us, at_us or last_claim_us)
    return [content.name for content in listing.unrecorded(at_us) if content.modified_us <= until_us]
