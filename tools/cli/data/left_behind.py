"""Finds the versions that renamed objects have left under their former names (RENAME-6).

The web UI follows the same rules when it deletes a file forever (`drive/versions/left-behind.js`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from atoll.client.model import VersionInfo

type History = Sequence[VersionInfo]
"""The versions and delete markers of one key, newest first."""


class Leftovers(NamedTuple):
    """What an object has left under one former name."""

    versions: History
    marker: VersionInfo | None
    """The rename's marker, if it hides nothing else. It must stay until the versions are gone."""


def left_behind(
    history: Iterable[VersionInfo],
    history_of: Callable[[str, str], History],
    is_in_target: Callable[[str, str], bool],
) -> list[Leftovers]:
    """Return what the objects of one key have left elsewhere, the earliest name first, since the later ones lead to it.

    `is_in_target`: whether all versions of a bucket's key are removed anyway. Such keys are only passed through.
    """
    leftovers: list[Leftovers] = []
    renamed, seen = list(_renamed_in(history)), set()
    while renamed:
        arrival = renamed.pop()
        for name in arrival.former_names:
            if name in seen:
                continue
            seen.add(name)
            there = history_of(name.bucket, name.key)
            left = _left_by(there, name.version)
            if not is_in_target(name.bucket, name.key):
                if _lives_on(there, [arrival, *left.versions]):
                    continue
                leftovers.append(left)
            renamed += _renamed_in(left.versions)
    return leftovers[::-1]


def _ends_history(info: VersionInfo) -> bool:
    return info.moved and not info.passed


def _is_newer(info: VersionInfo, version: str) -> bool:
    """Version ids sort by age, except "null". The marker of a rename is never the null version."""
    return info.version != "null" and info.version > version


def _renamed_in(history: Iterable[VersionInfo]) -> Iterator[VersionInfo]:
    """The versions that lead to former names, but not those of an object that was moved on, or that a rewind has deleted.
    Both may still exist under another name."""
    is_passing = False
    for info in history:
        if _ends_history(info) or (info.batch.startswith("rewind-") and not info.passed):
            return
        if info.former_names and not is_passing:
            yield info
        is_passing = info.passed and not info.moved


def _left_by(history: History, version: str) -> Leftovers:
    """Return what stayed at a key when `version` was renamed away."""
    markers = [at for at, info in enumerate(history) if info.moved and _is_newer(info, version)]
    if not markers:
        return Leftovers((), None)
    marker, *older = history[markers[-1] :]
    own = list(takewhile(lambda info: not _ends_history(info), older))
    if any(_is_newer(info, version) for info in own):
        return Leftovers((), None)  # the marker is gone, and this is another object's
    versions = [info for info in own if not info.moved]
    return Leftovers(versions, marker if len(versions) == len(own) else None)


def _lives_on(history: History, own: History) -> bool:
    """Whether a rewind or a restore has brought the object back to its former name, where it still is."""
    contents = {info.etag for info in own if info.size}
    later = list(takewhile(lambda info: info not in own, history))
    return any(info.etag in contents for info in later) and not history[0].marker
