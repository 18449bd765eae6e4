"""Which version of a key at the target is the copy of which at the source."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import cache

from peer.base.filetimes import MTIME
from tools.importing.descriptions import META, REDIRECT, Description, Reader
from tools.importing.histories import Version


def plainly_same(source: Version, target: Version) -> bool:
    """Whether the listings alone suggest that one is a copy of the other: they agree, and the target's is newer."""
    alike = (source.etag, source.size, source.marker) == (target.etag, target.size, target.marker)
    return alike and source.modified < target.modified


class Matching:
    """Compares the versions of one key. Each is described by at most one request. The methods raise AtollError."""

    def __init__(self, source: Reader, target: Reader) -> None:
        self.at_source = cache(source.describe)
        self.at_target = cache(target.describe)

    def pairs(self, source: list[Version], target: list[Version], *, thorough: bool) -> list[Version | None]:
        """For each version of the source its copy, or None. The copies are in the target's order. Both lists are oldest
        first. Unless `thorough`, the listings are believed if they show the target's history as the start of the source's.
        """
        if not thorough and len(target) <= len(source) and all(map(plainly_same, source, target)):
            return [*target, *[None] * (len(source) - len(target))]
        places: list[int | None] = [None] * len(source)

        def place(markers: bool, same: Callable[[Version, Version], bool]) -> None:
            """Give each version of this kind the first copy that lies between those of its neighbours."""
            start = 0
            for at, version in enumerate(source):
                if version.marker == markers:
                    later = (one for one in places[at + 1 :] if one is not None) if markers else iter(())
                    between = range(start, next(later, len(target)))
                    places[at] = next((one for one in between if same(version, target[one])), None)
                if (found := places[at]) is not None:
                    start = found + 1

        place(False, self.is_same)
        place(True, lambda _, other: other.marker)  # markers are all alike: only neighbours tell them apart
        if places and places[-1] is not None and self.is_same(source[-1], target[-1]):
            places[-1] = len(target) - 1  # it was copied again after a rollback
        return [None if at is None else target[at] for at in places]

    def is_same(self, source: Version, target: Version) -> bool:
        """Whether the target's version is a faithful copy of the source's, or both are delete markers."""
        if source.marker or target.marker:
            return source.marker == target.marker
        return self._descends(source, target) and not self._differences(source, target)

    def is_garbled(self, source: Version, target: Version) -> bool:
        """Whether the target's version is a copy as Atoll 0.7 made it, which read UTF-8 as Latin-1 and rewrote Expires."""
        if source.marker or target.marker or not self._descends(source, target):
            return False
        wanted, found = self.at_source(source).headers, self.at_target(target)
        differences = self._differences(source, target)
        return bool(found.origin and differences) and all(
            name == "expires" or found.headers.get(name) == wanted.get(name, "").encode().decode("latin-1")
            for name in differences
        )

    def is_copy(self, target: Version, etag: str | None) -> bool:
        """Whether the target's version has the bytes that have this ETag at the source; "" stands for a marker."""
        return target.etag == etag or (bool(etag) and self.origin(target) == etag)

    def origin(self, target: Version) -> str:
        """The ETag of what an import copied into this version; "" for a marker, a client's own version, and a copy whose
        metadata had no room for it."""
        return "" if target.marker else self.at_target(target).origin

    def _descends(self, source: Version, target: Version) -> bool:
        """Whether the target's version has the source's bytes, and is not known as the copy of another such version."""
        if source.size != target.size or not self.is_copy(target, source.etag):
            return False
        if source.id in (None, "null") or META + MTIME in self.at_source(source).headers:
            return True
        return not self.origin(target) or _is_of_time(self.at_target(target), source)

    def _differences(self, source: Version, target: Version) -> set[str]:
        """The names of the headers that differ, except those that a copy adds or may lack."""
        wanted, found = self.at_source(source).headers, self.at_target(target).headers
        names = (wanted.keys() - {REDIRECT}) | (found.keys() - {META + MTIME})
        return {name for name in names if wanted.get(name) != found.get(name)}


def _is_of_time(copy: Description, source: Version) -> bool:
    """Whether the time in a copy's metadata, if it has one, is that of this version. Either may have whole seconds."""
    with suppress(KeyError, ValueError):
        kept, real = float(copy.headers[META + MTIME]), source.modified.timestamp()
        return abs(kept - real) < 1e-4 or real // 1 == kept or kept // 1 == real
    return True
