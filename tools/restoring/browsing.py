"""`atoll backup ls`: lists the buckets of a backup, one folder, or the versions of one object. It needs no cluster.

Listings include what was deleted. A **folder** is a prefix of keys, as the user sees it. The backup itself is a tree of
**directories**, of two kinds:

    photos/2024/          a folder's directory, which holds further directories
    photos/2024/a.jpg@/   a key's directory, which holds the files of that key; a `History` lists them

The directory of a very long key has a shortened path, so it may be higher in the tree than the key's folder, and only its
records give the complete key. A `Record` is the file that describes a version from some time on, and reading it gives a
`VersionDescription`. A `Removal` is a file that says that a version was permanently removed. A `Span` is one such `file`,
plus the `following` file of the same version, which ends its period. `at_us` is the requested time, or None for the newest.
"""

from __future__ import annotations

import heapq
import sys
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from itertools import chain, groupby
from typing import Literal, NamedTuple, TypeVar

from peer.backup.target.listings import Span
from peer.backup.target.names import (
    BUCKETS,
    Record,
    Removal,
    folder_of,
    key_of,
    prefix_of,
)
from peer.backup.target.names import is_folder as is_key_directory
from peer.backup.target.records import VersionDescription
from peer.client.model import parse_time
from peer.errors import AtollError, Unavailable
from tools.clikit import common_options
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import Records, clean, note, size_text, time_text
from tools.clikit.parallel import pages, run_parallel
from tools.restoring.base_command import BaseCommand, print_notes
from tools.restoring.caveats import uncopied_bucket_caveats
from tools.restoring.deletions import last_deletion
from tools.restoring.formatting import exact_time, join_names, key_label
from tools.restoring.history import History, version_id
from tools.restoring.plan import Scope, belongs_to, gap_around, unrecorded_contents
from tools.restoring.source import Damaged

T = TypeVar("T")
RowState = Literal["current", "damaged", "deleted", "old", "unknown"]
Rows = Generator["Row", None, None]
JOBS = 8
MAX_PROBED = 1000
"""A subfolder is listed as `unknown` after this many keys that do not exist at the requested time."""
MAX_FAULTS = 30


class Row(NamedTuple):
    """One line of a listing: a bucket, a folder (with a final slash), an object or a version."""

    key: str
    state: RowState
    time_us: int = 0
    """When it was stored or deleted."""
    version: str = ""
    size: int | None = None
    needs_key: bool = False
    """Whether it is encrypted with a key that only its client has (SSE-C)."""

    def line(self, *, by_version: bool) -> str:
        time = time_text(parse_time(exact_time(self.time_us))) if self.time_us else ""
        size = "" if self.size is None else size_text(self.size)
        state = "" if self.state == "current" and not by_version else self.state
        name = (self.version if by_version else self.key) + ("  (SSE-C)" if self.needs_key else "")
        return clean(f"{time:20}  {size:>10}  {state:7}  {name}")


class OfflineCommand(BaseCommand):
    """The base class of `ls` and `get`, which work without a cluster. They collect faults, and print them at the end."""

    def _check_unrecorded(self, history: History) -> None:
        """Add a fault if the key has a content file whose record is missing."""
        if contents := unrecorded_contents(history, self._plan.at_us, self._last_claim_us):
            self._add_fault(
                history.name, f"{join_names(contents, 1)} has no record, so a version may be missing"
            )

    def _add_fault(self, directory: str, reason: object) -> None:
        if len(self._faults) < MAX_FAULTS:
            self._faults.append(f"{key_label(directory)}: {reason}")
        elif len(self._faults) == MAX_FAULTS:
            self._faults.append("more files are in doubt; `atoll backup check --from` with --all names them")

    def _finish(self, *, is_damaged: bool = False) -> int:
        """Print the warnings, and return the exit code."""
        sys.stdout.flush()
        self._check_pruning()  # old states may have been deleted from the backup while it was read
        print_notes(self._warnings())
        has_lost_files = self._lost_count > 0
        if (is_damaged or has_lost_files) and (advice := self._source.damage_advice()):
            note(advice)
        return PARTLY if self._warnings() else DONE


class ListCommand(OfflineCommand):
    """Its public methods print a listing, and return the exit code."""

    _scope: Scope
    """What is listed: the key or folder `name` in `bucket`."""
    _settings: VersionDescription | AtollError
    _bucket_deleted_us: int
    """When the bucket was deleted, or 0 if it exists at the requested time."""

    def list_buckets(self) -> int:
        # A bucket that has files counts as damaged until its settings are found.
        rows = {name: Row(name, "damaged") for name in self._source.buckets()}
        for history in self._source.histories(prefix_of(BUCKETS)):
            _, key, _ = key_of(history.name)  # a bucket's settings are stored as a key with its name
            name = key.decode()
            rows.pop(name, None)
            if history.current(self._plan.at_us):
                rows[name] = Row(name, "current")
            elif deleted_us := gap_around(history.spans, self._plan.at_us).deleted_us:
                rows[name] = Row(name, "deleted", deleted_us)
        if damaged := [row.key for row in rows.values() if row.state == "damaged"]:
            self._faults.append(f"the target lacks the settings of {join_names(damaged)}")
        _print_rows("", sorted(rows.values()))
        return self._finish()

    def list_objects(self, bucket: str, name: str, *, recursive: bool) -> int:
        scope, *_ = self._plan.resolve_name(bucket, name)  # the likeliest meaning: a key or a folder
        self._scope = scope
        self._read_settings(bucket)
        if scope.is_single_key:
            rows = self._version_rows(self._source.history_of(bucket, name))
        elif recursive:
            rows = self._in_parallel(self._object_row, self._plan.histories(scope))
        else:
            rows = self._folder_rows()
        with closing(rows):
            if (first := next(rows, None)) is None:
                # Planning a restore of the name raises NotFound with the reason, unless the bucket is just empty.
                self.prepare((bucket, name), into=None)
            else:
                self._check_listing(recursive)
            _print_rows(bucket, chain([first], rows) if first else (), by_version=scope.is_single_key)
        return self._finish()

    def _read_settings(self, bucket: str) -> None:
        history = self._source.history_of(BUCKETS, bucket)
        if record := history.current(self._plan.at_us):
            (self._settings,) = self._source.read_records([record])
            self._bucket_deleted_us = 0
        else:
            self._settings = Damaged("it has no record")
            self._bucket_deleted_us = gap_around(history.spans, self._plan.at_us).deleted_us

    def _check_listing(self, recursive: bool) -> None:
        """Report the reasons why the listing may be incomplete."""
        scope = self._scope
        if recursive or scope.is_single_key:
            self._check_lost_files((scope.bucket, scope.name))
        else:  # that check reads a list of all files in the backup, which is too slow for one level
            note("note: to notice files that the target has lost, add -r")
        if self._claims:  # the backup's statements of which buckets it copied when
            self._caveats += uncopied_bucket_caveats(self._claims.selected, [scope.bucket])
        if scope.is_single_key:
            key_directory = folder_of(scope.bucket, scope.name.encode())
            if self._source.subfolders(key_directory.removesuffix("@/") + "/"):
                note(clean(f"note: there is a folder of this name, too: {scope}/"))

    def _folder_rows(self) -> Rows:
        """Yield the objects and subfolders directly in the scope, sorted.

        An ordinary key can be sorted by its directory's name, so those are read only page by page. Subfolders and very long
        keys are all read first, because only the record of a long key says where it belongs, perhaps in a subfolder."""
        ordinary_keys, others = list[str](), list[str]()
        for directory in self._child_directories(prefix_of(self._scope.bucket, self._scope.name.encode())):
            (ordinary_keys if _is_of_ordinary_key(directory) else others).append(directory)
        other_rows = _without_duplicates(sorted(self._in_parallel(self._child_row, others)))
        sorted_pages = (
            sorted(self._in_parallel(self._child_row, page))
            for page in pages(sorted(ordinary_keys, key=key_of))
        )
        yield from heapq.merge(other_rows, chain.from_iterable(sorted_pages))

    def _child_directories(self, parent: str) -> Iterator[str]:
        """Yield the directories of the keys and subfolders directly in the scope.

        `parent` is the scope's own directory or, if the scope's name is very long, one of its ancestors."""
        for directory in self._source.subfolders(parent):
            if is_key_directory(directory):
                if self._scope.may_contain(directory):
                    yield directory
                continue
            folder = _folder_name(directory)
            leads_to_scope = self._scope.name.startswith(folder)
            is_in_scope = folder.startswith(self._scope.name)
            if leads_to_scope:
                yield from self._child_directories(directory)
            elif is_in_scope:
                yield directory

    def _child_row(self, directory: str) -> Row | None:
        if not is_key_directory(directory):
            return self._subfolder_row(directory)
        row = self._object_row(self._source.history(directory))
        if row and (slash := row.key.find("/", len(self._scope.name))) >= 0:
            return Row(row.key[: slash + 1], row.state)  # a long key in a subfolder stands for that subfolder
        return row

    def _subfolder_row(self, directory: str) -> Row | None:
        """Return a subfolder's row. It exists if any of its keys does, so this stops at the first such key."""
        folder, deleted_us = _folder_name(directory), 0
        for count, history in enumerate(self._lazy_histories(directory)):
            if history.current(self._plan.at_us):
                return Row(
                    folder, "deleted" if self._bucket_deleted_us else "current", self._bucket_deleted_us
                )
            if count == MAX_PROBED:
                return Row(folder, "unknown")
            deleted_us = max(deleted_us, _deleted_us(history, self._plan.at_us))
        return Row(folder, "deleted", deleted_us) if deleted_us else None

    def _lazy_histories(self, directory: str) -> Iterator[History]:
        """Yield all keys below a directory. S3 lists a page of keys in one request. On a disk each key costs a seek, so
        there this reads one key at a time."""
        is_on_disk = bool(self._source.address.folder)
        if is_on_disk and not is_key_directory(directory):
            for child in self._source.subfolders(directory):
                yield from self._lazy_histories(child)
        else:
            yield from self._source.histories(directory)

    def _object_row(self, history: History) -> Row | None:
        """Return the row of the key's current object, or of its last one if it was deleted."""
        at_us, deleted_us = self._plan.at_us, self._bucket_deleted_us
        self._check_unrecorded(history)
        if current := history.current_with_span(at_us):
            record, span = current
        elif last := self._last_object(history):
            record, span = last
            deleted_us = _deleted_us(history, at_us) or record.time_us
        else:
            return None
        (description,) = self._source.read_records([record])
        row = self._make_row(record, span, description, "current")
        return row._replace(state="deleted", time_us=deleted_us) if row and deleted_us else row

    def _last_object(self, history: History) -> tuple[Record, Span] | None:
        objects = ((record, span) for record, span in self._all_versions(history) if not record.is_marker)
        return max(objects, key=version_id, default=None)

    def _all_versions(self, history: History) -> Iterator[tuple[Record, Span]]:
        """Yield the last record of each version up to the requested time, even if the version was removed by then."""
        at_us = self._plan.at_us
        for span in history.spans():
            record, following = span.file, span.following
            if not isinstance(record, Record) or (at_us and record.time_us > at_us):
                continue
            applies_at_that_time = span.covers(at_us)
            has_later_record = isinstance(following, Record) and following.version == record.version
            if applies_at_that_time or not has_later_record:
                yield record, span

    def _version_rows(self, history: History) -> Rows:
        """Yield the versions and delete markers of one key. A deletion that left no marker gets a row, too."""
        at_us = self._plan.at_us
        current = None if self._bucket_deleted_us else history.current(at_us)
        self._check_unrecorded(history)
        for page in pages(self._all_versions(history)):
            descriptions = self._source.read_records([record for record, _ in page])
            for (record, span), description in zip(page, descriptions, strict=True):
                state: RowState = "current" if record == current else "old"
                if row := self._make_row(record, span, description, "deleted" if record.is_marker else state):
                    yield row
                removal_deleted_key = isinstance(span.following, Removal) and span.following.deleted
                if removal_deleted_key and not span.covers(at_us):  # and it did so by the requested time
                    yield Row(self._scope.name, "deleted", span.until_us)

    def _make_row(
        self, record: Record, span: Span, description: VersionDescription | AtollError, state: RowState
    ) -> Row | None:
        """Return None if the complete key turns out to be outside the scope."""
        directory, listed_files = record.folder, span.folder
        if not isinstance(description, VersionDescription):
            if isinstance(description, Unavailable):
                raise description
            self._add_fault(directory, description)
            state = "damaged" if isinstance(description, Damaged) else "unknown"
            _, _, key = key_label(directory).partition("/")  # without the bucket
            return Row(key, state, record.time_us, record.version)
        if not (key := description.key.decode()).startswith(self._scope.name):
            return None
        if not listed_files.is_content_intact(record):
            self._add_fault(directory, "the target has lost its content, or a part of it")
            state = "damaged"
        elif not belongs_to(description, self._settings):  # it was in an earlier bucket of this name
            state = "deleted"
        stored_us = description.state.get("modified_us", record.time_us)
        has_client_key = "envelope" in description.state
        return Row(key, state, stored_us, record.version, description.size, needs_key=has_client_key)

    def _in_parallel(self, make_row: Callable[[T], Row | None], jobs: Iterable[T]) -> Rows:
        with closing(run_parallel(jobs, make_row, workers=JOBS, stop=self._source.stop)) as outcomes:
            for outcome in outcomes:
                if outcome.error is not None:
                    raise outcome.error
                if outcome.result is not None:
                    yield outcome.result


def _deleted_us(history: History, at_us: int | None) -> int:
    return deletion.time_us if (deletion := last_deletion(history, at_us)) else 0


def _is_of_ordinary_key(directory: str) -> bool:
    if not is_key_directory(directory):
        return False
    _, _, is_complete = key_of(directory)
    return is_complete


def _folder_name(directory: str) -> str:
    """Return the folder, with its final slash, for which a folder's directory stands."""
    _, name, _ = key_of(f"{directory}@/")
    return name.decode(errors="replace")


def _without_duplicates(sorted_rows: Iterable[Row]) -> Iterator[Row]:
    """Keep the first row of each name. Several long keys can stand for one subfolder, and "current" sorts first."""
    return (next(rows) for _, rows in groupby(sorted_rows, lambda row: row.key))


def _print_rows(bucket: str, rows: Iterable[Row], *, by_version: bool = False) -> None:
    """`bucket` is empty if the rows are buckets."""
    with Records() as output:
        for row in rows:
            fields: dict[str, object] = {"bucket": bucket or row.key, "state": row.state}
            fields["time"] = exact_time(row.time_us) if row.time_us else None
            if row.version or by_version:
                fields |= {
                    "key": row.key,
                    "version": row.version or None,
                    "size": row.size,
                    "needs_key": row.needs_key,
                }
            elif bucket:
                fields["prefix"] = row.key
            name = row.version if by_version else row.key  # a deletion without a marker has no version id
            prints_only_names = common_options.current().output == "name"
            if name or not prints_only_names:
                output.add(fields, name, row.line(by_version=by_version))
