"""Lists the keys of a bucket in order, each with its versions."""

import sqlite3
from collections import deque
from collections.abc import Iterator
from contextlib import closing, suppress
from datetime import datetime
from itertools import groupby
from typing import NamedTuple
from xml.etree import ElementTree

from atoll.errors import Denied, Invalid, KeyNeeded, NotFound
from tools.importing.places import Json, Place

NULL = "null"
"""The id of a version that was stored without versioning. A later write can replace it."""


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
    if place.lists_by_folder:
        yield from _histories_by_folder(place, bucket, prefix, versions=versions)
        return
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
    flagged `latest` always comes last. SeaweedFS also flags an older null version, so only the first flag counts.
    """
    runs = [deque(run) for _, run in groupby(listed, lambda version: version.marker)]
    if len(runs) == 2:
        first, second = runs
        listed = []
        while first and second:
            listed.append((second if second[0].modified > first[0].modified else first).popleft())
        listed += [*first, *second]
    current = next((version for version in listed if version.latest), None)
    listed = [version._replace(latest=version is current) for version in reversed(listed)]
    return sorted(listed, key=lambda version: version.latest)


def _objects(place: Place, bucket: str, prefix: str) -> Iterator[Version]:
    for page in place.pages("list_objects_v2", Bucket=bucket, Prefix=prefix):
        for row in page.get("Contents", ()):
            yield Version(row["Key"], row["ETag"].strip('"'), row["Size"], row["LastModified"])


def _versions(place: Place, bucket: str, prefix: str) -> Iterator[Version]:
    on_last_page: set[tuple[str, str | None]] = set()
    for page in place.pages("list_object_versions", Bucket=bucket, Prefix=prefix):
        listed = _versions_in(page)
        yield from (version for version in listed if (version.key, version.id) not in on_last_page)
        on_last_page = {(version.key, version.id) for version in listed}


def _versions_in(page: Json) -> list[Version]:
    """Versions and delete markers, ordered by key; those of one key in the order of the listing."""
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
    return sorted(listed, key=lambda row: row.key)


def _histories_by_folder(place: Place, bucket: str, prefix: str, *, versions: bool) -> Iterator[History]:
    """Like `histories`, for SeaweedFS. If a bucket has versions, its plain listing skips some keys and shows deleted
    ones, so the current versions are taken from the listing of all."""
    versioned = versions or bool(place.find("get_bucket_versioning", bucket).get("Status"))
    rows = _sorted_on_disk(place, bucket, prefix, versions=versioned)
    for key, group in groupby(rows, lambda version: version.key):
        listed = [_with_true_etag(place, bucket, version) for version in _oldest_first(list(group))]
        if versions:
            yield key, listed
        elif not listed[-1].marker:
            yield key, [listed[-1]._replace(id=None)]


def _with_true_etag(place: Place, bucket: str, version: Version) -> Version:
    """SeaweedFS lists a null version with another ETag than it has, if it is empty, large, or was uploaded in parts."""
    if version.id == NULL and not version.marker:
        with suppress(Denied, Invalid, KeyNeeded, NotFound):  # the copy will report it
            head = place.ask("head_object", Bucket=bucket, Key=version.key, VersionId=NULL)
            return version._replace(etag=head["ETag"].strip('"'))
    return version


def _sorted_on_disk(place: Place, bucket: str, prefix: str, *, versions: bool) -> Iterator[Version]:
    """Read the whole listing into a temporary database, and yield it in S3's order, without duplicates."""
    try:
        with closing(sqlite3.connect("", check_same_thread=False)) as database:
            database.execute("create table listed (key, etag, size, modified, id, marker, latest)")
            database.execute("create unique index once on listed (key, ifnull(id, ''))")
            listed = _walk(place, bucket, prefix, database) if versions else _objects(place, bucket, prefix)
            for version in listed:
                row = (*version[:3], version.modified.isoformat(), *version[4:])
                database.execute("insert or ignore into listed values (?, ?, ?, ?, ?, ?, ?)", row)
            rows = database.execute(
                "select * from listed order by key, julianday(modified) desc, id = 'null', rowid"
            )
            for key, etag, size, modified, id, marker, latest in rows:
                yield Version(
                    key, etag, size, datetime.fromisoformat(modified), id, bool(marker), bool(latest)
                )
    except sqlite3.OperationalError as error:
        raise OSError(f"the temporary list of the source's keys cannot be used: {error}") from error


def _walk(place: Place, bucket: str, prefix: str, database: sqlite3.Connection) -> Iterator[Version]:
    """Yield all versions below a prefix, folder by folder, some more than once. `database` keeps the queue."""
    database.execute("create table queue (prefix unique)")
    database.execute("insert into queue values (?)", (prefix,))
    number = 1
    while row := database.execute("select prefix from queue where rowid = ?", (number,)).fetchone():
        for page in place.pages("list_object_versions", Bucket=bucket, Prefix=row[0], Delimiter="/"):
            yield from _versions_in(page)
            further = [folder["Prefix"] for folder in page.get("CommonPrefixes", ())]
            if page.get("IsTruncated"):
                further += _prefixes_of_skipped(page.get("NextKeyMarker", ""), len(row[0]))
            database.executemany("insert or ignore into queue values (?)", zip(further))
        number += 1


def _prefixes_of_skipped(last: str, start: int) -> list[str]:
    """Prefixes, of at least `start` characters, that list what SeaweedFS may skip after a page that ends at `last`.

    It fills a page in the order of its files, where the versions of `a` are in `a.versions`, and so come after `a-b`.
    But it continues in the order of keys, so it never lists `a` if a page ends at `a-b`.
    """
    stems = [last[:end] for end in range(start, len(last)) if last[end] <= "/"]
    return [*stems, *(f"{key}.versions" for key in (*stems, last) if not key.endswith(".versions"))]
