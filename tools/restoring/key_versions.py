"""The versions of one key that a restore sends, also if it disregards the removals that no claim covers (BACKUP-7)."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import chain, pairwise
from pathlib import PurePosixPath
from typing import NamedTuple

from peer.backup.target.listings import Span
from peer.backup.target.names import Content, Record, time_to_name
from peer.client.protocol.wire import MAX_KEY_BYTES
from tools.restoring.history import History

MAX_NAME_BYTES = 255
MAX_SUFFIX = 16


class Found(NamedTuple):
    """A version as the names at the target show it."""

    record: Record
    current: bool
    held: bool
    recovered: bool = False
    """Whether it was deleted or replaced, and comes back all the same."""
    needs_new_key: bool = False
    """Whether it needs another name for that."""


def versions_at(history: History, at_us: int | None) -> Iterator[Found]:
    """Oldest first."""
    for version, following in pairwise(chain(history.at(at_us), [None])):
        assert version is not None
        record, span = version
        yield Found(record, following is None, span.folder.is_content_intact(record))


def last_change_us(history: History) -> int:
    records = (span for span in history.spans() if isinstance(span.file, Record))
    return max((span.until_us or span.file.time_us for span in records), default=0)


def versions_since(history: History, covered_us: int) -> Iterator[Found]:
    """The newest state, and every other content that the key has had since a time.

    A deleted key gets its last object back. Other objects of that span go aside, and old versions stay old ones."""
    before, newest = _newest(history, covered_us), _newest(history, None)
    is_deleted = newest is None or newest.is_marker

    def is_old(record: Record) -> bool:
        if before is None or record.slot == before.slot or record.version > before.version:
            return False
        return newest is None or is_deleted or record.version < newest.version

    current = newest
    if is_deleted:
        # What was in the trash stays below its delete marker.
        tops = (
            before if before and is_old(record) else record
            for record, _ in _contents_since(history, covered_us)
        )
        current = max(tops, key=lambda record: (record.version, record.time_us), default=newest)
        if current and current.is_marker:
            if newest and newest.version >= current.version:
                current = newest
            else:
                yield Found(current, True, True, recovered=True)
    if current is None:
        return
    for version in versions_at(history, None):
        if current == newest:
            yield version
        elif version.record.version < current.version:
            yield version._replace(current=False)
    for record, span in _contents_since(history, covered_us):
        recovered = Found(record, True, span.folder.is_content_intact(record), recovered=True)
        if record == current != newest:
            yield recovered
        elif is_old(record):
            if span.following:
                yield recovered._replace(current=False)
        elif record.version != current.version and record.content_sent != current.content_sent:
            yield recovered._replace(needs_new_key=True)


def later_states(history: History, at_us: int) -> Iterator[tuple[Record, Record]]:
    """Each content of that time with the last record of its version; and the current one with the key's last content."""
    then: Record | None = None
    last: Record | None = None
    for span in history.spans():
        if isinstance(span.file, Record) and span.covers(at_us):
            then = span.file
        if record := _last_of_version(span, at_us):
            if then and then.version == record.version and then != record:
                yield then, record
            last = record if last is None or record.version > last.version else last
    if last and (current := history.current(at_us)) and current[0].version != last.version:
        yield current[0], last


def recovered_key(key: str, content: Content) -> str:
    """`a.txt` becomes `a (recovered TIME).txt`. A long name is cut, so that it fits a key and a file system."""
    folder, slash, name = key.rstrip("/").rpartition("/")
    suffix = PurePosixPath(name).suffix[-MAX_SUFFIX:]
    ending = f" (recovered {time_to_name(content.modified_us)}){suffix}".encode()
    stem = name.removesuffix(suffix).encode()[: MAX_NAME_BYTES - len(ending)]
    return ((f"{folder}{slash}".encode() + stem)[: MAX_KEY_BYTES - len(ending)] + ending).decode(
        errors="ignore"
    )


def _newest(history: History, at_us: int | None) -> Record | None:
    return next((record for record, _ in deque(history.at(at_us), maxlen=1)), None)


def _contents_since(history: History, time_us: int) -> Iterator[tuple[Record, Span]]:
    """The last record of each version with a content that has existed since."""
    for span in history.spans():
        if record := _last_of_version(span, time_us):
            yield record, span


def _last_of_version(span: Span, since_us: int) -> Record | None:
    record, following = span.file, span.following
    if not isinstance(record, Record) or record.content is None or 0 < span.until_us <= since_us:
        return None
    return None if isinstance(following, Record) and following.version == record.version else record
