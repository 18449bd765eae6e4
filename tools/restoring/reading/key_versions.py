"""Lists the versions that one key had at a time, and how they changed later, from the key's history in a backup."""

from collections.abc import Iterator
from itertools import chain, pairwise
from typing import NamedTuple

from peer.services.backup.target.listings import Span
from peer.services.backup.target.names import Record
from tools.restoring.reading.history import History


class ListedVersion(NamedTuple):
    """A version to restore."""

    record: Record
    current: bool
    """Whether it is to be the newest version of the key under which it is restored."""
    is_intact: bool
    """False if the backup has lost its bytes, or a part of them."""
    recovered: bool = False
    """Whether it is restored although it was deleted or replaced."""
    needs_new_key: bool = False
    """Whether it is restored as `NAME (recovered TIME)`, because another object has its key."""


def versions_at(history: History, at_us: int | None) -> Iterator[ListedVersion]:
    """Yield the versions that existed at a time (None: the newest state), oldest first."""
    for version, next_version in pairwise(chain(history.at(at_us), [None])):
        assert version is not None
        record, span = version
        listed_files = span.folder
        yield ListedVersion(
            record, current=next_version is None, is_intact=listed_files.is_content_intact(record)
        )


def last_change_us(history: History) -> int:
    spans = (span for span in history.spans() if isinstance(span.file, Record))
    return max((span.until_us or span.file.time_us for span in spans), default=0)


def later_records(history: History, at_us: int) -> Iterator[tuple[Record, Record]]:
    """Yield pairs of a record that applied at `at_us` and the last record that took its place.

    A restore to that time brings back the ACL of the first, which the second may have revoked. There are two cases:

    - A version was changed since. It is paired with its own last record.
    - The key was overwritten since. Its current object of that time is paired with its newest object."""
    record_then: Record | None = None
    newest_object: Record | None = None
    for span in history.spans():  # the spans of one version are adjacent, in the order of time
        if isinstance(span.file, Record) and span.covers(at_us):
            record_then = span.file
        if last_record := last_record_of_object(span, since_us=at_us):
            if record_then and record_then.version == last_record.version and record_then != last_record:
                yield record_then, last_record
            if newest_object is None or last_record.version > newest_object.version:
                newest_object = last_record
    if (
        newest_object
        and (object_then := history.current(at_us))
        and object_then.version != newest_object.version
    ):
        yield object_then, newest_object


def last_record_of_object(span: Span, since_us: int) -> Record | None:
    """Return the span's file if it is the last record of an object that existed at some time after `since_us`."""
    record, following = span.file, span.following
    if not isinstance(record, Record) or record.content is None:
        return None
    had_ended = span.until_us != 0 and span.until_us <= since_us
    has_later_record = isinstance(following, Record) and following.version == record.version
    return None if had_ended or has_later_record else record
