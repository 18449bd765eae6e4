"""Selects the versions of a key that a full restore sends if the key's latest deletions cannot be trusted (BACKUP-7).

A user renames `a` to `b`. The backup copies the deletion of `a`, and the cluster is lost before `b` is copied. The newest
state of the backup now has the data under neither name. So a full restore recovers whatever a key has lost after the covered
time:

    a deleted object         comes back under its own key
    an overwritten object    comes back under a new key, `NAME (recovered TIME)`
    a removed old version    comes back as an old version

The **top** version of a key is its newest. The key is deleted if that is a marker or missing.
"""

from collections import deque
from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import NamedTuple

from atoll.client.protocol.wire import MAX_KEY_BYTES
from peer.services.backup.target.names import Content, Record, time_to_name
from tools.restoring.reading.history import History
from tools.restoring.reading.key_versions import ListedVersion, last_record_of_object, versions_at

MAX_NAME_BYTES = 255
MAX_SUFFIX_CHARS = 16


def versions_since(history: History, covered_us: int) -> Iterator[ListedVersion]:
    """Yield the versions of the key's newest state, and those to recover. They are not sorted by age."""
    yield from _Recovery(history, covered_us).versions()


class _Candidate(NamedTuple):
    """An object that the key had at the covered time or later. It may still exist."""

    record: Record
    is_intact: bool
    """False if the backup has lost some of its bytes."""
    still_exists: bool


class _Recovery:
    """First decides which version the key gets on top, and then what to do with each other candidate."""

    def __init__(self, history: History, covered_us: int) -> None:
        self._history, self._covered_us = history, covered_us
        self._top_then = _top_version(history, covered_us)  # "then" is the covered time
        self._top_now = _top_version(history, at_us=None)

    def versions(self) -> Iterator[ListedVersion]:
        is_deleted = self._top_now is None or self._top_now.is_marker
        top = self._top_for_deleted_key() if is_deleted else self._top_now
        if top is None:
            return
        if top == self._top_now:
            yield from self._versions_with_present_top(top)
        else:
            yield from self._versions_with_earlier_top(top)

    def _versions_with_present_top(self, top: Record) -> Iterator[ListedVersion]:
        """Yield the newest state unchanged, and then what is recovered."""
        yield from versions_at(self._history, at_us=None)
        for candidate in self._candidates():
            if version := self._recover_besides_top(candidate, top):
                yield version

    def _versions_with_earlier_top(self, top: Record) -> Iterator[ListedVersion]:
        """Yield the versions of a deleted key that gets back `top` as its top version."""
        # If `top` is an object, it is one of the candidates, and the last loop yields it. A marker is no candidate.
        if top.is_marker:
            yield ListedVersion(top, current=True, is_intact=True, recovered=True)
        for version in versions_at(self._history, at_us=None):
            if version.record.version < top.version:  # newer ones are delete markers, which would hide `top`
                yield version._replace(current=False)
        for candidate in self._candidates():
            if candidate.record == top:
                yield ListedVersion(top, current=True, is_intact=candidate.is_intact, recovered=True)
            elif recovered := self._recover_besides_top(candidate, top):
                yield recovered

    def _recover_besides_top(self, candidate: _Candidate, top: Record) -> ListedVersion | None:
        """Return how the candidate is recovered if the key gets `top` as its top version, or None if there is no need."""
        record, is_intact, still_exists = candidate
        if self._has_stayed_hidden(record):
            if still_exists:  # it is part of the newest state
                return None
            return ListedVersion(record, current=False, is_intact=is_intact, recovered=True)
        has_same_bytes = record.content_sent == top.content_sent  # a size and a hash
        if record.version == top.version or has_same_bytes:
            return None
        # The object was overwritten, perhaps just after it was renamed. It gets a key of its own, so that users see it. If
        # versioning has kept it as an old version, it is thus restored twice.
        return ListedVersion(record, current=True, is_intact=is_intact, recovered=True, needs_new_key=True)

    def _top_for_deleted_key(self) -> Record | None:
        """Return the top version that a deleted key gets. Usually that is the newest candidate."""
        top_now = self._top_now
        needed_tops = (self._top_needed_by(candidate.record) for candidate in self._candidates())
        top = max(needed_tops, key=lambda record: (record.version, record.time_us), default=top_now)
        if top and top.is_marker and top_now and top_now.version >= top.version:
            return top_now  # only a marker is needed, and the key's present marker hides at least as much
        return top

    def _top_needed_by(self, record: Record) -> Record:
        """Return the version that must be on top of a deleted key for this candidate to come back as it was.

        Usually that is the candidate itself. But say that a file was deleted long ago, which left an old version below a
        marker, and that both were removed after the covered time. The old version alone would undelete the file. So the
        top version of the covered time, here the marker, must come back with it."""
        if self._top_then and self._has_stayed_hidden(record):
            return self._top_then
        return record

    def _has_stayed_hidden(self, record: Record) -> bool:
        """Return whether the object was an old version at the covered time, and has not come to the top since."""
        top_then, top_now = self._top_then, self._top_now
        if top_then is None or record.version > top_then.version:
            return False
        # Each version has a `slot` of its own, except that all objects written without versioning share one. Those
        # overwrite one another, so none of them is an old version below another.
        if record.slot == top_then.slot:
            return False
        # If the newer versions were removed, an old version can have become the key's object.
        came_to_top = top_now is not None and not top_now.is_marker and record.version >= top_now.version
        return not came_to_top

    def _candidates(self) -> Iterator[_Candidate]:
        # A span is one entry of the key's history. It applies until a `following` entry supersedes or removes it.
        for span in self._history.spans():
            if record := last_record_of_object(span, since_us=self._covered_us):
                is_intact = span.folder.is_content_intact(record)  # by the listing of its files
                yield _Candidate(record, is_intact, still_exists=span.following is None)


def _top_version(history: History, at_us: int | None) -> Record | None:
    last = deque(history.records_at(at_us), maxlen=1)
    return last[0] if last else None


def recovered_key(key: str, content: Content) -> str:
    """Turn `a.txt` into `a (recovered TIME).txt`. A long name is cut to the limits of keys and of file systems."""
    folder, slash, name = key.rstrip("/").rpartition("/")
    suffix = PurePosixPath(name).suffix[-MAX_SUFFIX_CHARS:]
    ending = f" (recovered {time_to_name(content.modified_us)}){suffix}".encode()
    stem = name.removesuffix(suffix).encode()[: MAX_NAME_BYTES - len(ending)]
    return ((f"{folder}{slash}".encode() + stem)[: MAX_KEY_BYTES - len(ending)] + ending).decode(
        errors="ignore"
    )
