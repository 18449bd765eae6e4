"""Finds the versions that renamed objects have left under their former names (RENAME-6).

`atoll rm` removes them although the user has not named them. So it takes only what surely is the object's own: the versions
back to the last deletion, under a name at which nothing has happened since the rename.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from atoll.client.model import FormerName, VersionInfo

type Lister = Callable[[str, str, str | None], Iterator[VersionInfo]]
"""Lists the versions and delete markers of a bucket's key, newest first: all, or those that are older than a version."""


class Leftovers(NamedTuple):
    """What an object has left under one former name."""

    name: FormerName
    versions: Sequence[VersionInfo] = ()
    marker: VersionInfo | None = None
    """The rename's marker. It must stay until the versions are gone."""
    has_more: bool = False
    """Whether further versions stay there, which may be another object's."""


def left_behind(
    history: Iterable[VersionInfo], list_versions: Lister, is_in_target: Callable[[str, str], bool]
) -> list[Leftovers]:
    """Return what the objects of one key have left elsewhere, the earliest name first, since the later ones lead to it.

    `is_in_target`: whether all versions of a bucket's key are removed anyway. Such keys are only passed through.
    """
    found: list[Leftovers] = []
    renamed, seen = list(_own_versions(history)), set()
    while renamed:
        arrival = renamed.pop()
        if not any(name.has_older for name in arrival.former_names):
            continue
        went_to = arrival.bucket, arrival.key
        for at, name in enumerate(arrival.former_names):
            if name in seen:
                break
            seen.add(name)
            if is_in_target(name.bucket, name.key):
                older = list_versions(name.bucket, name.key, name.version) if name.has_older else ()
                renamed += takewhile(lambda info: not info.marker, older)
            elif leftovers := _left_at(name, went_to, list_versions(name.bucket, name.key, None)):
                found.append(leftovers)
                renamed += leftovers.versions
            else:  # the object may live on under this name
                found += [Leftovers(old, has_more=True) for old in arrival.former_names[at:] if old.has_older]
                break
            went_to = name.bucket, name.key
    return found[::-1]


def _own_versions(history: Iterable[VersionInfo]) -> Iterator[VersionInfo]:
    """A key's renamed versions, but not those of an object that was moved on, or that a rewind has deleted. Both may still
    exist under another name."""
    is_passing = False
    for info in history:
        if not info.passed and (info.moved or info.batch.startswith("rewind-")):
            return
        if info.former_names and not is_passing:
            yield info
        is_passing = info.passed and not info.moved


def _left_at(name: FormerName, went_to: tuple[str, str], history: Iterator[VersionInfo]) -> Leftovers | None:
    """None if the rename is not the last thing that has happened at this name."""
    marker = next(history, None)
    if marker is None:
        return Leftovers(name)
    if marker.moved_to != went_to:
        return None
    if not name.has_older:
        return Leftovers(name)
    versions: list[VersionInfo] = []
    for info in history:
        if info.version != "null" and info.version > name.version:  # ids sort by age
            return None
        if info.marker:
            return Leftovers(name, versions, marker, has_more=not info.moved)
        versions.append(info)
    return Leftovers(name, versions, marker)
