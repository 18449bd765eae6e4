"""Matches the versions of a key at the target to their originals at the source."""

from collections.abc import Callable
from contextlib import suppress
from functools import cache

from peer.base.filetimes import MTIME, stated_time
from peer.base.stated_md5 import MD5, states_other_md5
from tools.importing.descriptions import META, REDIRECT, Description, Reader
from tools.importing.histories import Version


def looks_copied(source: Version, target: Version) -> bool:
    """Whether the listings alone suggest that one is a copy of the other: they agree, and the target's is newer."""
    alike = (source.etag, source.size, source.marker) == (target.etag, target.size, target.marker)
    return alike and source.modified < target.modified


class Matcher:
    """Compares the versions of one key, with at most one HEAD request for each."""

    def __init__(self, source: Reader, target: Reader) -> None:
        self.at_source = cache(source.describe)
        self.at_target = cache(target.describe)

    def pairs(self, source: list[Version], target: list[Version], *, thorough: bool) -> list[Version | None]:
        """Return the copy of each source version, or None. Both lists are oldest first, and matches preserve that order.

        Unless `thorough`, the listings are trusted if the target's history looks like a prefix of the source's.
        """
        if (
            not thorough
            and len(target) <= len(source)
            and all(map(looks_copied, source, target, strict=False))
        ):
            return [*target, *[None] * (len(source) - len(target))]
        matches: list[int | None] = [None] * len(source)

        def match(markers: bool, same: Callable[[Version, Version], bool]) -> None:
            """Match each marker, or each other version, to the first copy between its neighbours' copies."""
            start = 0
            for index, version in enumerate(source):
                if version.marker == markers:
                    later = (i for i in matches[index + 1 :] if i is not None) if markers else iter(())
                    between = range(start, next(later, len(target)))
                    matches[index] = next((i for i in between if same(version, target[i])), None)
                if (matched := matches[index]) is not None:
                    start = matched + 1

        match(False, self.is_same)
        match(True, lambda _, other: other.marker)  # markers are all alike: only neighbours tell them apart
        if matches and matches[-1] is not None and self.is_same(source[-1], target[-1]):
            matches[-1] = len(target) - 1  # it was copied again after a rollback
        return [None if index is None else target[index] for index in matches]

    def is_same(self, source: Version, target: Version) -> bool:
        """Whether the target's version is a faithful copy of the source's, or both are delete markers."""
        if source.marker or target.marker:
            return source.marker == target.marker
        return self._is_copied_from(source, target) and not self._differences(source, target)

    def is_garbled(self, source: Version, target: Version) -> bool:
        """Whether the target's version is a faulty copy by Atoll 0.7, which read UTF-8 as Latin-1 and rewrote Expires."""
        if source.marker or target.marker or not self._is_copied_from(source, target):
            return False
        wanted, actual = self.at_source(source).headers, self.at_target(target)
        differences = self._differences(source, target)
        return bool(actual.origin and differences) and all(
            name == "expires" or actual.headers.get(name) == wanted.get(name, "").encode().decode("latin-1")
            for name in differences
        )

    def is_copy(self, target: Version, etag: str | None) -> bool:
        """Whether the target's version has the bytes that have this ETag at the source; "" stands for a marker."""
        return target.etag == etag or (bool(etag) and self.origin(target) == etag)

    def origin(self, target: Version) -> str:
        """The ETag of this copy's original. "" for a marker, a client's version, or a copy whose metadata was full."""
        return "" if target.marker else self.at_target(target).origin

    def _is_copied_from(self, source: Version, target: Version) -> bool:
        """Whether the bytes are equal, and the copy's MTIME does not point to another version with the same bytes."""
        if source.size != target.size or not self.is_copy(target, source.etag):
            return False
        if source.id in (None, "null") or META + MTIME in self.at_source(source).headers:
            return True
        if not self.origin(target) or _mtime_matches(self.at_target(target), source):
            return True
        return self.at_target(target).headers[META + MTIME] == stated_time(self.at_source(source).metadata)

    def _differences(self, source: Version, target: Version) -> set[str]:
        """The names of the headers that differ, except those that a copy adds or may lack."""
        wanted, actual = self.at_source(source).headers, self.at_target(target).headers
        names = (wanted.keys() - {REDIRECT}) | (actual.keys() - {META + MTIME})
        if META + MD5 not in actual and states_other_md5(self.at_source(source).metadata, target.etag):
            names.discard(META + MD5)  # Atoll has dropped it
        return {name for name in names if wanted.get(name) != actual.get(name)}


def _mtime_matches(copy: Description, source: Version) -> bool:
    """True also if the copy has no MTIME. Either time may be truncated to whole seconds."""
    with suppress(KeyError, ValueError):
        kept, real = float(copy.headers[META + MTIME]), source.modified.timestamp()
        return abs(kept - real) < 1e-4 or real // 1 == kept or kept // 1 == real
    return True
