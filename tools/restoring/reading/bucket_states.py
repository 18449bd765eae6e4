"""Reads all the settings that a bucket has had according to a backup, and picks those that matter to `--undelete`.

All lists of states here are for one name, oldest first. They may belong to several buckets.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from peer.services.backup.target.listings import spans_of
from peer.services.backup.target.names import BUCKETS, Record, folder_of
from peer.services.backup.target.records import VersionDescription
from tools.restoring.reading.source import Damaged, Source
from tools.restoring.undelete.deletion_groups import NO_BUCKET, BucketId, DeletionGroup


class BucketState(NamedTuple):
    """A bucket's settings during a period. `until_us` is 0 if they still apply."""

    description: VersionDescription
    from_us: int
    until_us: int

    @property
    def bucket_id(self) -> BucketId:
        return int(self.description.state.get("created_us", 0))

    def covers(self, time_us: int | None) -> bool:
        """Return whether they applied at a time. None means the newest state."""
        if time_us is None:
            return not self.until_us
        return self.from_us <= time_us and not 0 < self.until_us <= time_us


def read_bucket_states(source: Source, bucket: str) -> list[BucketState]:
    # The backup stores a record, which is a small file, for each change of the settings.
    listing = source.folder(folder_of(BUCKETS, bucket.encode()))
    until_us = {span.file: span.until_us for span in spans_of(listing) if isinstance(span.file, Record)}
    records = list(until_us)
    states: list[BucketState] = []
    for record, result in zip(records, source.read_records(records), strict=True):
        if isinstance(result, VersionDescription):
            states.append(BucketState(result, record.time_us, until_us[record]))
        elif not isinstance(result, Damaged):
            raise result
        elif states:  # the damaged change may have revoked access, so assume that it made the bucket private
            previous = states[-1].description
            private = previous._replace(state=previous.state | {"rights": {}})
            states.append(BucketState(private, record.time_us, until_us[record]))
    return states


def last_settings_if_changed(
    states: Sequence[BucketState], restored: VersionDescription
) -> BucketState | None:
    """Return a bucket's last settings if their rights or tenant differ from those in its `restored` settings.

    `states` are the settings, oldest first, of all buckets that have had its name. Creation times tell those apart."""
    own_states = [state for state in states if state.bucket_id == restored.state["created_us"]]
    if not own_states:
        return None
    last = own_states[-1]
    has_changed = any(last.description.state[name] != restored.state[name] for name in ("rights", "tenant"))
    return last if has_changed else None


def is_being_restored(settings: VersionDescription) -> bool:
    """Return whether these are the settings of a bucket that a restore had created, but not yet finished."""
    optional_fields = settings.state.get("more", ())
    return "restoring" in optional_fields


def choose_settings(
    states: Sequence[BucketState], group: DeletionGroup | None, occupied_bucket: BucketId
) -> BucketState:
    """Return the settings to restore along with `group`. Usually they are the last ones of the group's bucket.

    `occupied_bucket` is the bucket that has the name now, if it has objects where the files would go. Its settings are
    then taken instead. Otherwise it is NO_BUCKET."""
    bucket_id = occupied_bucket or (group.bucket_id if group else NO_BUCKET)
    # If no state is of that bucket, fall back on the last settings under its name.
    own_states = [state for state in states if state.bucket_id == bucket_id] or [states[-1]]
    last = own_states[-1]
    # Say that the bucket was removed. A restore created it again, with the same id but without some settings, and was
    # interrupted. The backup has copied that bare bucket. The right settings are then those from before the removal.
    for index in reversed(range(1, len(own_states))):
        before, after = own_states[index - 1], own_states[index]
        was_recreated = before.until_us < after.from_us
        # The interruption shows in one of two ways: files that were deleted before the bucket came back are still
        # missing, or the bucket is still marked as being restored in its last settings.
        lacks_files = group is not None and group.deleted_count > 0 and group.last_us < after.from_us
        if was_recreated and (lacks_files or is_being_restored(last.description)):
            return before
    return last


def settings_at_deletion(
    states: Sequence[BucketState], group: DeletionGroup
) -> Iterator[tuple[VersionDescription, int]]:
    """Yield the bucket's settings just before the group's first and last deletion, each with that time.

    They say who could read the deleted files, and that may have changed between the two deletions."""
    for time_us in {group.first_us - 1, group.last_us - 1}:
        # Settings count even if they had ended. A deletion that the backup notices late gets a late date, which can be
        # after the removal of the bucket.
        earlier = [
            state for state in states if state.bucket_id == group.bucket_id and state.from_us <= time_us
        ]
        if earlier:
            yield earlier[-1].description, time_us
