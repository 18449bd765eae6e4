"""`atoll backup ls`: the buckets of a backup, one folder, or the versions of one object, without a cluster."""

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
    is_area,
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
from tools.restoring.base_command import Survey, tell
from tools.restoring.caveats import about_buckets
from tools.restoring.deletions import last_deletion
from tools.restoring.formatting import exactly, label_of, listed
from tools.restoring.history import History
from tools.restoring.plan import Scope, around, belongs_to, unrecorded_contents
from tools.restoring.source import Damaged

T = TypeVar("T")
State = Literal["current", "damaged", "deleted", "old", "unknown"]
Rows = Generator["Row", None, None]
JOBS = 8
MAX_PROBED = 1000
"""A subfolder is `unknown` if none of its first so many keys is there at the time."""
MAX_DOUBTS = 30


class Row(NamedTuple):
    """An object or version; a folder, with a final slash; or a bucket."""

    key: str
    state: State
    time_us: int = 0
    """When it was stored or deleted."""
    version: str = ""
    size: int | None = None
    needs_key: bool = False

    def line(self, *, by_version: bool) -> str:
        time = time_text(parse_time(exactly(self.time_us))) if self.time_us else ""
        size = "" if self.size is None else size_text(self.size)
        state = "" if self.state == "current" and not by_version else self.state
        name = (self.version if by_version else self.key) + ("  (SSE-C)" if self.needs_key else "")
        return clean(f"{time:20}  {size:>10}  {state:7}  {name}")


class Reading(Survey):
    """What `ls` and `get` share."""

    def _doubt_unrecorded(self, history: History) -> None:
        if lost := unrecorded_contents(history, self._plan.at_us, self._claimed_us):
            self._doubt_file(history.name, f"{listed(lost, 1)} has no record, so a version may be missing")

    def _doubt_file(self, folder: str, why: object) -> None:
        if len(self._faults) < MAX_DOUBTS:
            self._faults.append(f"{label_of(folder)}: {why}")
        elif len(self._faults) == MAX_DOUBTS:
            self._faults.append("more files are in doubt; `atoll backup check --from` with --all names them")

    def _end(self, *, damaged: bool = False) -> int:
        """Print the doubts, and return the exit code."""
        sys.stdout.flush()
        self._doubt_pruning()
        tell(self._warnings())
        if (damaged or self._lost) and (hint := self._source.hint()):
            note(hint)
        return PARTLY if self._warnings() else DONE


class ListCommand(Reading):
    """Its public methods print a listing, and return the exit code."""

    _scope: Scope
    _bucket: VersionDescription | AtollError
    _removed_us: int
    """When the bucket was removed; 0 if it is there at the time."""

    def list_buckets(self) -> int:
        rows = {
            name: Row(name, "damaged") for name in self._source.areas() if is_area(name) and name[0] != "."
        }
        for history in self._source.histories(prefix_of(BUCKETS)):
            rows.pop(name := key_of(history.name)[1].decode(), None)
            if history.current(self._plan.at_us):
                rows[name] = Row(name, "current")
            elif ended_us := around(history.spans, self._plan.at_us)[0]:
                rows[name] = Row(name, "deleted", ended_us)
        if lost := [row.key for row in rows.values() if row.state == "damaged"]:
            self._faults.append(f"the target lacks the settings of {listed(lost)}")
        _print("", sorted(rows.values()))
        return self._end()

    def list_objects(self, bucket: str, name: str, *, recursive: bool) -> int:
        scope = self._scope = self._plan.scopes_of(bucket, name)[0]
        settings = self._source.history(folder_of(BUCKETS, bucket.encode()))
        current = settings.current(self._plan.at_us)
        self._bucket = self._source.describe([current[0]])[0] if current else Damaged("it has no record")
        self._removed_us = 0 if current else around(settings.spans, self._plan.at_us)[0]
        if not scope.folder:
            rows = self._versions(self._source.history(folder_of(bucket, name.encode())))
        elif recursive:
            rows = self._in_parallel(self._object, self._plan.folders(scope))
        else:
            rows = self._level()
        with closing(rows):
            if (first := next(rows, None)) is None:
                self.prepare((bucket, name), None)  # says why, unless the bucket is empty
            else:
                self._doubt_listing(recursive)
            _print(bucket, chain([first], rows) if first else (), by_version=not scope.folder)
        return self._end()

    def _doubt_listing(self, recursive: bool) -> None:
        scope = self._scope
        if recursive or not scope.folder:
            self._doubt_losses((scope.bucket, scope.name))
        else:  # the inventory is as long as the whole target
            note("note: to notice files that the target has lost, add -r")
        if self._claims:
            self._doubts += about_buckets(self._claims.selected, [scope.bucket])
        if not scope.folder and self._source.subfolders(
            folder_of(scope.bucket, scope.name.encode())[:-2] + "/"
        ):
            note(clean(f"note: there is a folder of this name, too: {scope}/"))

    def _level(self) -> Rows:
        """Sorted. Keys with shortened names are read first, because only their records tell where they belong."""
        plain, others = list[str](), list[str]()
        for name in self._children(prefix_of(self._scope.bucket, self._scope.name.encode())):
            (plain if is_folder(name) and key_of(name)[2] else others).append(name)
        merged = groupby(sorted(self._in_parallel(self._child, others)), lambda row: row.key)
        sorted_pages = (
            sorted(self._in_parallel(self._child, page)) for page in pages(sorted(plain, key=key_of))
        )
        yield from heapq.merge((next(same) for _, same in merged), chain.from_iterable(sorted_pages))

    def _children(self, place: str) -> Iterator[str]:
        """The target's folders for one level of the scope. Those of long keys can lie further up."""
        for name in self._source.subfolders(place):
            if is_folder(name):
                if self._scope.may_hold(Folder(name)):
                    yield name
            elif self._scope.name.startswith(prefix := _prefix_in(name)):
                yield from self._children(name)
            elif prefix.startswith(self._scope.name):
                yield name

    def _child(self, name: str) -> Row | None:
        if not is_folder(name):
            return self._subfolder(name)
        row = self._object(self._source.history(name))
        if row and (slash := row.key.find("/", len(self._scope.name))) >= 0:
            return Row(row.key[: slash + 1], row.state)
        return row

    def _subfolder(self, place: str) -> Row | None:
        """Look only as far as the first object that is there."""
        prefix, ended_us = _prefix_in(place), 0
        for count, history in enumerate(self._lazily(place)):
            if history.current(self._plan.at_us):
                return Row(prefix, "deleted" if self._removed_us else "current", self._removed_us)
            if count == MAX_PROBED:
                return Row(prefix, "unknown")
            ended_us = max(ended_us, _deleted_us(history, self._plan.at_us))
        return Row(prefix, "deleted", ended_us) if ended_us else None

    def _lazily(self, place: str) -> Iterator[History]:
        """A store gives a page for one request, but on a disk each key of it would cost a seek."""
        if is_folder(place) or not self._source.address.folder:
            yield from self._source.histories(place)
        else:
            for name in self._source.subfolders(place):
                yield from self._lazily(name)

    def _object(self, history: History) -> Row | None:
        """Its current version, or the last one before it was deleted."""
        at_us, ended_us = self._plan.at_us, self._removed_us
        self._doubt_unrecorded(history)
        if (last := history.current(at_us)) is None:
            stored = (version for version in self._kept(history) if not version[0].is_marker)
            if (last := max(stored, key=lambda version: version[0].version, default=None)) is None:
                return None
            ended_us = _deleted_us(history, at_us) or last[0].time_us
        row = self._row(*last, self._source.describe([last[0]])[0], "current")
        return row._replace(state="deleted", time_us=ended_us) if row and ended_us else row

    def _kept(self, history: History) -> Iterator[tuple[Record, Span]]:
        """The last record of each version up to the time, even if the version was removed by then."""
        at_us = self._plan.at_us
        for span in history.spans():
            file, following, _ = span
            if isinstance(file, Record) and file.time_us <= (at_us or file.time_us):
                is_rewritten = isinstance(following, Record) and following.version == file.version
                if span.covers(at_us) or not is_rewritten:
                    yield file, span

    def _versions(self, history: History) -> Rows:
        """In the order of `History.spans`, with delete markers, and the deletion of a key without versions."""
        at_us = self._plan.at_us
        current = None if self._removed_us else history.current(at_us)
        self._doubt_unrecorded(history)
        for page in map(dict, pages(self._kept(history))):
            for (record, span), described in zip(
                page.items(), self._source.describe(list(page)), strict=True
            ):
                state: State = "current" if current and record == current[0] else "old"
                if row := self._row(record, span, described, "deleted" if record.is_marker else state):
                    yield row
                if isinstance(span.following, Removal) and span.following.deleted and not span.covers(at_us):
                    yield Row(self._scope.name, "deleted", span.until_us)

    def _row(
        self, record: Record, span: Span, described: VersionDescription | AtollError, state: State
    ) -> Row | None:
        if not isinstance(described, VersionDescription):
            if isinstance(described, Unavailable):
                raise described
            self._doubt_file(record.folder, described)
            state = "damaged" if isinstance(described, Damaged) else "unknown"
            return Row(label_of(record.folder).partition("/")[2], state, record.time_us, record.version)
        if not (key := described.key.decode()).startswith(self._scope.name):
            return None
        if not span.folder.is_content_intact(record):
            self._doubt_file(record.folder, "the target has lost its content, or a part of it")
            state = "damaged"
        elif not belongs_to(described, self._bucket):
            state = "deleted"
        stored_us = described.state.get("modified_us", record.time_us)
        return Row(key, state, stored_us, record.version, described.size, "envelope" in described.state)

    def _in_parallel(self, work: Callable[[T], Row | None], jobs: Iterable[T]) -> Rows:
        with closing(run_parallel(jobs, work, workers=JOBS, stop=self._source.stop)) as outcomes:
            for done in outcomes:
                if done.error is not None:
                    raise done.error
                if done.result is not None:
                    yield done.result


def _deleted_us(history: History, at_us: int | None) -> int:
    return deletion.time_us if (deletion := last_deletion(history, at_us)) else 0


def _prefix_in(place: str) -> str:
    """With what the keys below a folder of the target begin."""
    return key_of(f"{place}@/")[1].decode(errors="replace")


def _print(bucket: str, rows: Iterable[Row], *, by_version: bool = False) -> None:
    with Records() as records:
        for row in rows:
            fields: dict[str, object] = {"bucket": bucket or row.key, "state": row.state}
            fields["time"] = exactly(row.time_us) if row.time_us else None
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
                records.add(fields, name, row.line(by_version=by_version))
