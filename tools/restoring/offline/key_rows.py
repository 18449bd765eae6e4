"""Makes the rows of `atoll backup ls` for one key: either one row for its object, or a row for each version."""

from collections.abc import Callable, Iterable, Iterator

from atoll.errors import AtollError, Unavailable
from peer.services.backup.target.listings import Span
from peer.services.backup.target.names import BUCKETS, Record, Removal
from peer.services.backup.target.records import VersionDescription
from tools.clikit.parallel import pages
from tools.restoring.offline.rows import Row, Rows, RowState
from tools.restoring.parts import Scope, belongs_to
from tools.restoring.reading.deletions import last_deletion
from tools.restoring.reading.gaps import gap_around
from tools.restoring.reading.history import History
from tools.restoring.reading.source import Damaged, Source


class KeyRows:
    def __init__(
        self,
        source: Source,
        scope: Scope,
        at_us: int | None,
        check_key: Callable[[History], None],
        on_fault: Callable[[str, object], None],
    ) -> None:
        """`check_key` is called for each key. `on_fault` gets the directory of a key that has a problem, and the reason."""
        self._source, self._scope, self._at_us = source, scope, at_us
        self._check_key, self._on_fault = check_key, on_fault
        self._settings: VersionDescription | AtollError = Damaged("it has no record")
        self.bucket_deleted_us = 0
        """When the bucket was deleted, if that was before the requested time. All its keys then count as deleted."""
        # A bucket's settings are stored like a key.
        settings_history = source.history_of(BUCKETS, scope.bucket)
        if record := settings_history.current(at_us):
            (self._settings,) = source.read_records([record])
        else:
            self.bucket_deleted_us = gap_around(settings_history.spans, at_us).deleted_us

    def prefetched(self, histories: Iterable[History]) -> Iterator[History]:
        """Yield the keys, after prefetching what `object_row` reads."""

        def shown_record(history: History) -> list[Record]:
            shown = history.current_with_span(self._at_us) or self._last_object(history)
            return [shown[0]] if shown else []

        return self._source.prefetched(histories, shown_record, contents=False)

    def object_row(self, history: History) -> Row | None:
        """Return the row of the key's current object, or of its last one if it was deleted."""
        self._check_key(history)
        if current := history.current_with_span(self._at_us):
            record, span = current
            deleted_us = self.bucket_deleted_us
        elif last := self._last_object(history):
            record, span = last
            deleted_us = self.key_deleted_us(history) or record.time_us
        else:
            return None
        (description,) = self._source.read_records([record])
        row = self._make_row(record, span, description, "current")
        return row._replace(state="deleted", time_us=deleted_us) if row and deleted_us else row

    def key_deleted_us(self, history: History) -> int:
        """Return when the key was last deleted, or 0."""
        deletion = last_deletion(history, self._at_us)
        return deletion.time_us if deletion else 0

    def version_rows(self, history: History) -> Rows:
        """Yield the key's objects and delete markers. A deletion that left no marker gets a row, too."""
        current = None if self.bucket_deleted_us else history.current(self._at_us)
        self._check_key(history)
        for page in pages(self._all_versions(history)):
            descriptions = self._source.read_records([record for record, _ in page])
            for (record, span), description in zip(page, descriptions, strict=True):
                state: RowState = "current" if record == current else "old"
                if row := self._make_row(record, span, description, "deleted" if record.is_marker else state):
                    yield row
                # A removal is flagged as `deleted` if it left the key without an object, unlike that of an old version.
                removal_deleted_key = isinstance(span.following, Removal) and span.following.deleted
                had_ended = not span.covers(self._at_us)
                if removal_deleted_key and had_ended:
                    yield Row(self._scope.name, "deleted", span.until_us)

    def _last_object(self, history: History) -> tuple[Record, Span] | None:
        objects = ((record, span) for record, span in self._all_versions(history) if not record.is_marker)
        # Version ids sort by age.
        return max(objects, key=lambda record_and_span: record_and_span[0].version, default=None)

    def _all_versions(self, history: History) -> Iterator[tuple[Record, Span]]:
        """Yield the last record of each version up to the requested time, even if the version was removed by then."""
        at_us = self._at_us
        for span in history.spans():
            record, following = span.file, span.following
            if not isinstance(record, Record) or (at_us and record.time_us > at_us):
                continue
            applies_at_that_time = span.covers(at_us)
            has_later_record = isinstance(following, Record) and following.version == record.version
            if applies_at_that_time or not has_later_record:
                yield record, span

    def _make_row(
        self, record: Record, span: Span, description: VersionDescription | AtollError, state: RowState
    ) -> Row | None:
        """Return a version's row. `description` is an error if its record could not be read.

        Return None if the key is outside the scope. For a very long key, only the description can tell."""
        directory = record.folder  # the path of the key's directory
        listed_files = span.folder  # the names and sizes of the files in it
        if not isinstance(description, VersionDescription):
            if isinstance(description, Unavailable):
                raise description
            self._on_fault(directory, description)
            state = "damaged" if isinstance(description, Damaged) else "unknown"
            _, _, key = self._source.names.label(directory).partition("/")  # without the bucket
            return Row(key, state, record.time_us, record.version)
        if not (key := description.key.decode()).startswith(self._scope.name):
            return None
        if not listed_files.is_content_intact(record):
            self._on_fault(directory, "the target has lost its content, or a part of it")
            state = "damaged"
        elif not belongs_to(description, self._settings):  # it was in an earlier bucket of this name
            state = "deleted"
        stored_us = description.state.get("modified_us", record.time_us)
        has_client_key = "envelope" in description.state
        return Row(key, state, stored_us, record.version, description.size, needs_key=has_client_key)
