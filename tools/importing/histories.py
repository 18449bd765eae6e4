"""The keys of a bucket in order, each with its versions, read from listings."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from datetime import datetime
from itertools import groupby
from typing import Any, NamedTuple
from xml.etree import ElementTree

from peer.errors import Invalid
from tools.importing.places import Json, Place


class Version(NamedTuple):
    """A version or a delete marker. `id` is None if it comes from a listing without versions."""

    key: str
    etag: str
    size: int
    modified: datetime
    id: str | None = None
    marker: bool = False
    latest: bool = True


History = tuple[str, list[Version]]
"""A key with its versions, from the oldest to the current one."""


def histories(place: Place, bucket: str, prefix: str, *, versions: bool) -> Iterator[History]:
    """Yield each key with this prefix and its versions, oldest first. Keys are ordered by their UTF-8 bytes. Without
    `versions`, each key has only its current version. Raises AtollError, also if the store lists keys in another order."""
    found = _versions(place, bucket, prefix) if versions else _objects(place, bucket, prefix)
    before = ""
    for key, several in groupby(found, lambda one: one.key):
        if key < before:
            raise Invalid(
                f"{place.urls[0]} lists the keys of {bucket} in another order than S3 does: {key!r:.80}"
            )
        before = key
        yield key, _from_oldest(list(several))


def history(place: Place, bucket: str, key: str, *, versions: bool) -> list[Version]:
    """The versions of one key, as `histories` gives them; [] if it is not listed."""
    first, found = next(histories(place, bucket, key, versions=versions), ("", []))
    return found if first == key else []


def _from_oldest(listed: list[Version]) -> list[Version]:
    """The versions of a key, oldest first. `listed`: in the order of the listing, which is newest first.

    Some stores list all versions before all markers. Unless the listing mixes the two, times decide between a version and
    a marker. `latest` outranks both.
    """
    runs = [deque(run) for _, run in groupby(listed, lambda one: one.marker)]
    if len(runs) == 2:
        first, second = runs
        listed = []
        while first and second:
            listed.append((second if second[0].modified > first[0].modified else first).popleft())
        listed += [*first, *second]
    listed.reverse()
    return sorted(listed, key=lambda one: one.latest)


def _objects(place: Place, bucket: str, prefix: str) -> Iterator[Version]:
    """The current versions of all objects below a prefix."""
    for page in _pages(place, "list_objects_v2", Bucket=bucket, Prefix=prefix):
        for one in page.get("Contents", ()):
            yield Version(one["Key"], one["ETag"].strip('"'), one["Size"], one["LastModified"])


def _versions(place: Place, bucket: str, prefix: str) -> Iterator[Version]:
    """Versions and delete markers, ordered by key; those of one key in the order of the listing."""
    for page in _pages(place, "list_object_versions", Bucket=bucket, Prefix=prefix):
        entries = {
            "Version": iter(page.get("Versions", ())),
            "DeleteMarker": iter(page.get("DeleteMarkers", ())),
        }
        found = []
        for element in ElementTree.fromstring(page["Xml"]):
            kind = element.tag.rpartition("}")[2]
            if kind in entries:
                one, marker = next(entries[kind]), kind == "DeleteMarker"
                etag, size = ("", 0) if marker else (one["ETag"].strip('"'), one["Size"])
                found.append(
                    Version(
                        one["Key"], etag, size, one["LastModified"], one["VersionId"], marker, one["IsLatest"]
                    )
                )
        yield from sorted(found, key=lambda one: one.key)


def _pages(place: Place, operation: str, **asked: Any) -> Iterator[Json]:
    """The pages of a listing. Each page is a request of its own, so that another peer can answer the next one if a peer
    dies."""
    follow = {
        "list_objects_v2": {"ContinuationToken": "NextContinuationToken"},
        "list_object_versions": {"KeyMarker": "NextKeyMarker", "VersionIdMarker": "NextVersionIdMarker"},
    }[operation]
    more = True
    while more:
        page: Json = place.ask(operation, **asked)
        yield page
        more = bool(page.get("IsTruncated"))
        rest = {name: page[marker] for name, marker in follow.items() if page.get(marker)}
        if more and rest in ({}, {name: asked[name] for name in follow if name in asked}):
            raise Invalid(f"{place.urls[0]} does not say where its listing of {asked['Bucket']} goes on")
        asked = {name: value for name, value in asked.items() if name not in follow} | rest
