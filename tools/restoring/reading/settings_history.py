"""Tells from a backup when the buckets of one name existed, and reads their settings.

The backup stores the settings under the bucket's name, so a later bucket of that name continues the same history.
"""

from collections.abc import Iterator
from functools import partial

from atoll.errors import AtollError
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.listings import spans_of
from peer.services.backup.target.names import BUCKETS, Record, folder_of, key_of, prefix_of
from peer.services.backup.target.records import VersionDescription
from tools.restoring.parts import derived_bucket_name
from tools.restoring.reading.gaps import Gap, gap_around
from tools.restoring.reading.source import Damaged, Source


class SettingsHistory:
    def __init__(self, source: Source, listing: Folder | None = None) -> None:
        self._source = source
        self._listing = listing or Folder("")

    @property
    def is_empty(self) -> bool:
        """Whether the backup has no settings of any time. It has lost them, or has never copied such a bucket."""
        return not self._listing.slots  # these hold all records and removals

    def exists_only_at_other_times(self, at_us: int | None) -> bool:
        return not self.is_empty and not self._listing.at(at_us)

    def gap(self, at_us: int | None) -> Gap:
        return gap_around(partial(spans_of, self._listing), at_us)

    def read(self, at_us: int | None) -> VersionDescription | AtollError:
        """Return the settings at a time, or the reason why they cannot be read."""
        results = self._source.read_records(self._listing.at(at_us))
        return results[0] if results else Damaged("the target has lost the bucket's record")

    def buckets_deleted_after(
        self, time_us: int, name: str
    ) -> Iterator[tuple[str, VersionDescription | AtollError]]:
        """Yield a new name and the last settings for each bucket that was deleted after a time, newest first.

        The new name is `NAME-recovered-N`. If no bucket has `name` now, the newest keeps it, and its new name is ""."""
        # A span is a file with the time at which it was superseded. That time is 0 for the present settings.
        ended_spans = (span for span in spans_of(self._listing) if span.until_us > time_us)
        if not (superseded := [span.file for span in ended_spans if isinstance(span.file, Record)]):
            return
        present = self._listing.at()
        records = superseded + present
        last_record_by_bucket = {
            description.state["created_us"]: record  # buckets of one name differ in their creation times
            for record, description in zip(records, self._source.read_records(records), strict=True)
            if isinstance(description, VersionDescription)
        }
        # The present bucket may have superseded records, too, from mere changes of its settings. Its last record is the
        # present one, which is how it is left out here.
        deleted = [record for record in reversed(last_record_by_bucket.values()) if record not in present]
        # Number 0 keeps the name. If a bucket has the name now, the numbers begin at 1.
        for number, record in enumerate(deleted, start=len(present)):
            (settings,) = self._source.read_records([record])
            yield (derived_bucket_name(name, f"recovered-{number}") if number else ""), settings


def read_settings_history(source: Source, bucket: str) -> SettingsHistory:
    return SettingsHistory(source, source.folder(folder_of(BUCKETS, bucket.encode())))


def read_all_settings_histories(source: Source) -> Iterator[tuple[str, SettingsHistory]]:
    for listing in source.folders(prefix_of(BUCKETS)):
        _, bucket, _ = key_of(listing.name)
        yield bucket.decode(), SettingsHistory(source, listing)
