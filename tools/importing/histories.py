"""Lists the keys of a bucket in order, each with its versions."""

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
    """Yield the keys below a prefix, ordered by their UTF-8 bytes. Without `versions`, only current versions are listed."""
    listed = _versions(place, bucket, prefix) if versions else _objects(place, bucket, prefix)
    previous = ""
    for key, group in groupby(listed, lambda version: version.key):
        if key < previous:
            raise Invalid(
                f"{place.urls[0]} lists the keys of {bucket} in another order than S3 does: {key!r:.80}"
            )
        previous = key
        yield key, _oldest_first(list(group))


def history(place: Place, bucket: str, key: str, *, versions: bool) -> list[Version]:
    """The versions of one key, as `histories` gives them; [] if it is not listed."""
    first, listed = next(histories(place, bucket, key, versions=versions), ("", []))
    return listed if first == key else []


def _oldest_first(listed: list[Version]) -> list[Version]:
    """Sort the versions of a key, which S3 lists newest first.

    Some stores list all versions before all delete markers, so two such runs are merged by time. The version that is
    flagged `latest` always comes last.
    """
    runs = [deque(run) for _, run in groupby(listed, lambda version: version.marker)]
    if len(runs) == 2:
        first, second = runs
        listed = []
        while first and second:
            listed.append((second if second[0].modified > first[0].modified else first).popleft())
        listed += [*first, *second]
    listed.reverse()
    return sorted(listed, key=lambda version: version.latest)


def _objects(place: Place, bucket: str, prefix: str) -> Iterator[Version]:
    for page in _pages(place, "list_objects_v2", Bucket=bucket, Prefix=prefix):
        for row in page.get("Contents", ()):
            yield Version(row["Key"], row["ETag"].strip('"'), row["Size"], row["LastModified"])


def _versions(place: Place, bucket: str, prefix: str) -> Iterator[Version]:
    """Versions and delete markers, ordered by key; those of one key in the order of the listing."""
    for page in _pages(place, "list_object_versions", Bucket=bucket, Prefix=prefix):
        entries = {
            "Version": iter(page.get("Versions", ())),
            "DeleteMarker": iter(page.get("DeleteMarkers", ())),
        }
        listed = []
        for element in ElementTree.fromstring(page["Xml"]):
            kind = element.tag.rpartition("}")[2]
            if kind in entries:
                row, marker = next(entries[kind]), kind == "DeleteMarker"
                etag, size = ("", 0) if marker else (row["ETag"].strip('"'), row["Size"])
                listed.append(
                    Version(
                        row["Key"], etag, size, row["LastModified"], row["VersionId"], marker, row["IsLatest"]
                    )
                )
        yield from sorted(listed, key=lambda row: row.key)


def _pages(place: Place, operation: str, **params: Any) -> Iterator[Json]:
    """Request each page separately, so that the listing can continue at another peer if one dies."""
    cursors = {
        "list_objects_v2": {"ContinuationToken": "NextContinuationToken"},
        "list_object_versions": {"KeyMarker": "NextKeyMarker", "VersionIdMarker": "NextVersionIdMarker"},
    }[operation]
    more = True
    while more:
        page: Json = place.ask(operation, **params)
        yield page
        more = bool(page.get("IsTruncated"))
        cursor = {name: page[marker] for name, marker in cursors.items() if page.get(marker)}
        if more and cursor in ({}, {name: params[name] for name in cursors if name in params}):
            raise Invalid(f"{place.urls[0]} does not say where its listing of {params['Bucket']} goes on")
        params = {name: value for name, value in params.items() if name not in cursors} | cursor
