"""`atoll backup ls`: lists the buckets of a backup, one folder, or the versions of one object. It needs no cluster.

Listings include what was deleted. The backup stores each key as a directory of its own, whose path follows the key. In it,
a `Record` file describes each version; `VersionDescription` is the content of such a file. The directory of a very long key
has a shortened name, so only its records give the complete key.
"""

from __future__ import annotations

import heapq
import sys
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from itertools import chain, groupby
from typing import Literal, NamedTuple, TypeVar

from peer.backup.target.folders import Folder
from peer.backup.target.listings import Span
from peer.backup.target.names import (
    BUCKETS,
    Record,
    Removal,
    folder_of,
    is_folder,
    key_of,
    prefix_of,
)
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
from tools.restoring.history import History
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
        if contents := unrecorded_contents(history, self._plan.at_us, self._last_claim_us):
            self._add_fault(
                history.name, f"{join_names(contents, 1)} has no record, so a version may be missing"
            )

    def _add_fault(self, folder: str, reason: object) -> None:
        if len(self._faults) < MAX_FAULTS:
            self._faults.append(f"{key_label(folder)}: {reason}")
        elif len(self._faults) == MAX_FAULTS:
            self._faults.append("more files are in doubt; `atoll backup check --from` with --all names them")

    def _finish(self, *, is_damaged: bool = False) -> int:
        """Print the warnings, and return the exit code."""
        sys.stdout.flush()
        self._check_pruning()
        print_notes(self._warnings())
        if (is_damaged or self._lost_count) and (advice := self._source.damage_advice()):
            note(advice)
        return PARTLY if self._warnings() else DONE


class ListCommand(OfflineCommand):
    """Its public methods print a listing, and return the exit code."""

    _scope: Scope
    _bucket: VersionDescription | AtollError
    _bucket_deleted_us: int
    """When the bucket was deleted, or 0 if it exists at the requested time."""

    def list_buckets(self) -> int:
        # A bucket that has files counts as damaged until its settings are found.
        rows = {name: Row(name, "damaged") for name in self._source.buckets()}
        for history in self._source.histories(prefix_of(BUCKETS)):
            rows.pop(name := key_of(history.name)[1].decode(), None)
            if history.current(self._plan.at_us):
                rows[name] = Row(name, "current")
            elif deleted_us := gap_around(history.spans, self._plan.at_us)[0]:
                rows[name] = Row(name, "deleted", deleted_us)
        if damaged := [row.key for row in rows.values() if row.state == "damaged"]:
            self._faults.append(f"the target lacks the settings of {join_names(damaged)}")
        _print_rows("", sorted(rows.values()))
        return self._finish()

    def list_objects(self, bucket: str, name: str, *, recursive: bool) -> int:
        scope = self._scope = self._plan.resolve_name(bucket, name)[0]
        settings = self._source.history(folder_of(BUCKETS, bucket.encode()))
        current = settings.current(self._plan.at_us)
        self._bucket = self._source.describe([current[0]])[0] if current else Damaged("it has no record")
        self._bucket_deleted_us = 0 if current else gap_around(settings.spans, self._plan.at_us)[0]
        if not scope.folder:
            rows = self._version_rows(self._source.history(folder_of(bucket, name.encode())))
        elif recursive:
            rows = self._in_parallel(self._object_row, self._plan.histories(scope))
        else:
            rows = self._folder_rows()
        with closing(rows):
            if (first := next(rows, None)) is None:
                # This explains why there is nothing, unless the bucket is just empty.
                self.prepare((bucket, name), None)
            else:
                self._check_listing(recursive)
            _print_rows(bucket, chain([first], rows) if first else (), by_version=not scope.folder)
        return self._finish()

    def _check_listing(self, recursive: bool) -> None:
        scope = self._scope
        if recursive or not scope.folder:
            self._check_lost_files((scope.bucket, scope.name))
        else:  # that check reads a list of all files in the backup, which is too slow for one level
            note("note: to notice files that the target has lost, add -r")
        if self._claims:
            self._caveats += uncopied_bucket_caveats(self._claims.selected, [scope.bucket])
        # A key's directory ends in "@/". Without the "@", it is the directory of the folder of that name.
        if not scope.folder and self._source.subfolders(
            folder_of(scope.bucket, scope.name.encode())[:-2] + "/"
        ):
            note(clean(f"note: there is a folder of this name, too: {scope}/"))

    def _folder_rows(self) -> Rows:
        """Yield the objects and subfolders directly in the scope, sorted.

        Ordinary keys are sorted by their directory names, and read page by page. Subfolders and very long keys are read
        first, because only the record of a long key says where it belongs, which may be in a subfolder."""
        ordinary_keys, others = list[str](), list[str]()
        for path in self._child_paths(prefix_of(self._scope.bucket, self._scope.name.encode())):
            (ordinary_keys if is_folder(path) and key_of(path)[2] else others).append(path)
        rows_by_key = groupby(sorted(self._in_parallel(self._child_row, others)), lambda row: row.key)
        sorted_pages = (
            sorted(self._in_parallel(self._child_row, page))
            for page in pages(sorted(ordinary_keys, key=key_of))
        )
        yield from heapq.merge((next(rows) for _, rows in rows_by_key), chain.from_iterable(sorted_pages))

    def _child_paths(self, parent: str) -> Iterator[str]:
        """Yield the backup's directories for one level of the scope. Those of very long keys can be higher in the tree."""
        for path in self._source.subfolders(parent):
            if is_folder(path):  # it is the directory of a key
                if self._scope.may_contain(Folder(path)):
                    yield path
            elif self._scope.name.startswith(prefix := _key_prefix(path)):
                yield from self._child_paths(path)
            elif prefix.startswith(self._scope.name):
                yield path

    def _child_row(self, path: str) -> Row | None:
        if not is_folder(path):
            return self._subfolder_row(path)
        row = self._object_row(self._source.history(path))
        if row and (slash := row.key.find("/", len(self._scope.name))) >= 0:  # a long key in a subfolder
            return Row(row.key[: slash + 1], row.state)
        return row

    def _subfolder_row(self, path: str) -> Row | None:
        """A subfolder exists if any of its keys does, so this stops at the first such key."""
        prefix, deleted_us = _key_prefix(path), 0
        for count, history in enumerate(self._lazy_histories(path)):
            if history.current(self._plan.at_us):
                return Row(
                    prefix, "deleted" if self._bucket_deleted_us else "current", self._bucket_deleted_us
                )
            if count == MAX_PROBED:
                return Row(prefix, "unknown")
            deleted_us = max(deleted_us, _deleted_us(history, self._plan.at_us))
        return Row(prefix, "deleted", deleted_us) if deleted_us else None

    def _lazy_histories(self, path: str) -> Iterator[History]:
        """S3 lists a page of keys in one request. On a disk each key costs a seek, so there this reads one key at a time."""
        if is_folder(path) or not self._source.address.folder:
            yield from self._source.histories(path)
        else:
            for child in self._source.subfolders(path):
                yield from self._lazy_histories(child)

    def _object_row(self, history: History) -> Row | None:
        """Return the row of the key's current version, or of its last one if it was deleted."""
        at_us, deleted_us = self._plan.at_us, self._bucket_deleted_us
        self._check_unrecorded(history)
        if (last := history.current(at_us)) is None:
            stored = (version for version in self._all_versions(history) if not version[0].is_marker)
            if (last := max(stored, key=lambda version: version[0].version, default=None)) is None:
                return None
            deleted_us = _deleted_us(history, at_us) or last[0].time_us
        row = self._make_row(*last, self._source.describe([last[0]])[0], "current")
        return row._replace(state="deleted", time_us=deleted_us) if row and deleted_us else row

    def _all_versions(self, history: History) -> Iterator[tuple[Record, Span]]:
        """Yield the last record of each version up to the requested time, even if the version was removed by then."""
        at_us = self._plan.at_us
        for span in history.spans():
            file, following, _ = span
            if isinstance(file, Record) and file.time_us <= (at_us or file.time_us):
                is_rewritten = isinstance(following, Record) and following.version == file.version
                if span.covers(at_us) or not is_rewritten:
                    yield file, span

    def _version_rows(self, history: History) -> Rows:
        """Yield the versions and delete markers of one key. A deletion that left no marker gets a row, too."""
        at_us = self._plan.at_us
        current = None if self._bucket_deleted_us else history.current(at_us)
        self._check_unrecorded(history)
        for page in map(dict, pages(self._all_versions(history))):
            for (record, span), description in zip(
                page.items(), self._source.describe(list(page)), strict=True
            ):
                state: RowState = "current" if current and record == current[0] else "old"
                if row := self._make_row(record, span, description, "deleted" if record.is_marker else state):
                    yield row
                if isinstance(span.following, Removal) and span.following.deleted and not span.covers(at_us):
                    yield Row(self._scope.name, "deleted", span.until_us)

    def _make_row(
        self, record: Record, span: Span, description: VersionDescription | AtollError, state: RowState
    ) -> Row | None:
        """Return None if the complete key turns out to be outside the scope."""
        if not isinstance(description, VersionDescription):
            if isinstance(description, Unavailable):
                raise description
            self._add_fault(record.folder, description)
            state = "damaged" if isinstance(description, Damaged) else "unknown"
            return Row(key_label(record.folder).partition("/")[2], state, record.time_us, record.version)
        if not (key := description.key.decode()).startswith(self._scope.name):
            return None
        if not span.folder.is_content_intact(record):
            self._add_fault(record.folder, "the target has lost its content, or a part of it")
            state = "damaged"
        elif not belongs_to(description, self._bucket):  # it was in an earlier bucket of this name
            state = "deleted"
        stored_us = description.state.get("modified_us", record.time_us)
        return Row(key, state, stored_us, record.version, description.size, "envelope" in description.state)

    def _in_parallel(self, make_row: Callable[[T], Row | None], jobs: Iterable[T]) -> Rows:
        with closing(run_parallel(jobs, make_row, workers=JOBS, stop=self._source.stop)) as outcomes:
            for outcome in outcomes:
                if outcome.error is not None:
                    raise outcome.error
                if outcome.result is not None:
                    yield outcome.result


def _deleted_us(history: History, at_us: int | None) -> int:
    return deletion.time_us if (deletion := last_deletion(history, at_us)) else 0


def _key_prefix(path: str) -> str:
    """Return the prefix that all keys below a directory of the backup share."""
    return key_of(f"{path}@/")[1].decode(errors="replace")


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
            if (name := row.version if by_version else row.key) or common_options.current().output != "name":
                output.add(fields, name, row.line(by_version=by_version))
