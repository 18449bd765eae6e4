"""Plans a restore: which buckets and keys it includes, at which time, and how much data that is.

A plan has one `Part` for each bucket. Throughout, an `at_us` of None means the newest state.

The backup has a **directory** for each key. It stores each account and each bucket's settings as a key, too. In such a
directory, a `Record` file describes each version, and reading that file gives a `VersionDescription`. A `Folder` is the
listing of a directory in memory, and a `History` is the same for an object, which may have too many versions for that.
Planning needs only these listings, and the records of the buckets' settings.

Two times of a backup matter here:

- A **claim** is the cluster's statement that the backup is complete up to a time. No --at can be before the first claim.
- A deletion after the **covered time** may be half of a rename whose new name was never copied. So a full restore of the
  newest state **recovers** the files and buckets that were deleted or replaced after that time (BACKUP-7).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

from peer.backup.target.folders import Folder
from peer.backup.target.listings import Span, spans_of
from peer.backup.target.marks import ClaimHistory, encrypted_bucket_phrase
from peer.backup.target.names import ACCOUNTS, BUCKETS, Record, folder_of, key_of, prefix_of
from peer.backup.target.records import VersionDescription
from peer.errors import AtollError, Invalid, NotFound
from tools.restoring.deletions import (
    BucketState,
    ClassifiedDeletion,
    Deletion,
    DeletionGroup,
    group_deletions,
    last_deletion,
    versions_before,
)
from tools.restoring.formatting import at_option, human_time, join_names, key_label
from tools.restoring.history import History
from tools.restoring.key_versions import ListedVersion, last_change_us, versions_at, versions_since
from tools.restoring.source import Damaged, Source

MAX_NAMED = 20


@dataclass(frozen=True, slots=True)
class Scope:
    """The keys to restore from one bucket, and their destination."""

    bucket: str
    name: str = ""
    folder: bool = True
    """Whether `name` is a prefix of keys (empty for the entire bucket) rather than a single key."""
    into: str = ""
    """The destination bucket, if it is a different one."""
    new_name: str = ""
    """If set, this replaces `name` at the beginning of each key."""

    def __str__(self) -> str:
        return f"{self.bucket}/{self.name}" if self.name else self.bucket

    @property
    def is_single_key(self) -> bool:
        return not self.folder

    @property
    def destination(self) -> str:
        return self.into or self.bucket

    @property
    def destination_name(self) -> str:
        return self.new_name or self.name

    def may_contain(self, directory: str) -> bool:
        """Return False if the directory's key is certainly outside. For a very long key, it names only the beginning."""
        _, key, is_complete = key_of(directory)
        name = self.name.encode()
        return key.startswith(name) or (not is_complete and name.startswith(key))

    def destination_key(self, key: str) -> str:
        return self.new_name + key.removeprefix(self.name) if self.new_name else key

    def with_destination(self, bucket: str, new_name: str) -> Scope:
        """Apply `--into bucket/new_name`. As with `cp`, a single key keeps its last part if `new_name` ends with a slash."""
        if new_name and self.folder:
            new_name = new_name.removesuffix("/") + "/"
        elif new_name.endswith("/"):
            new_name += self.name.rpartition("/")[2]
        return replace(self, into="" if bucket == self.bucket else bucket, new_name=new_name)


@dataclass(slots=True)
class Amount:
    objects: int = 0
    """Keys whose newest version is not a delete marker."""
    versions: int = 0
    size: int = 0
    """Bytes as stored in the backup, where encryption adds a little."""
    current_size: int = 0
    """The same without old versions."""

    def add(self, versions: Iterable[ListedVersion]) -> None:
        for version in versions:
            self.objects += version.current and not version.record.is_marker
            self.versions += 1
            self.current_size += stored_size(version.record) if version.current else 0
            self.size += stored_size(version.record)


@dataclass(slots=True)
class Part:
    """The part of a restore that concerns one bucket."""

    scope: Scope
    settings: VersionDescription | AtollError
    """The bucket's settings, or the reason why they cannot be read."""
    amount: Amount = field(default_factory=Amount)
    deleted_count: int = 0
    """The number of keys that are not restored because they were deleted before the restored time."""
    deleted_us: int = 0
    """When the last burst of those deletions began, so that messages can suggest an --at just before. It is 0 if there
    were none after the first claim."""
    undeleted: DeletionGroup | None = None
    """The burst of deletions, from `first_us` to `last_us`, that --undelete undoes."""
    next_stored_us: int = 0
    """Some keys may get an object only after the restored time. This is when the first of them does, or 0."""
    changed_us: int = 0
    """The last change of any key. This and the next two fields are set only for a restore of the newest state."""
    recovered_count: int = 0
    """The number of keys whose object was deleted or replaced after the covered time."""
    recovered_names: list[str] = field(default_factory=list)

    @property
    def created_us(self) -> int:
        return (
            self.settings.state.get("created_us", 0) if isinstance(self.settings, VersionDescription) else 0
        )

    def includes(self, version: VersionDescription) -> bool:
        """Return False for a version from another bucket of the same name, unless that bucket's deletions are undone."""
        if self.undeleted and version.state.get("bucket_created_us") == self.undeleted.bucket_id:
            return True
        return belongs_to(version, self.settings)


def belongs_to(version: VersionDescription, settings: VersionDescription | AtollError) -> bool:
    """Return False for a version from another bucket of the same name. Their creation times tell such buckets apart."""
    created_us = settings.state.get("created_us") if isinstance(settings, VersionDescription) else None
    return created_us in (None, version.state.get("bucket_created_us"))


def stored_size(record: Record) -> int:
    return record.content_sent.size if record.content_sent else 0


class RestorePlan:
    """Fill it with `add_everything` or `add_named`. Both call `on_progress` for each key that they count."""

    def __init__(
        self, source: Source, at_us: int | None, claims: ClaimHistory | None, added_us: int = 0
    ) -> None:
        """`added_us` is when the backup was set up. It serves as the covered time of a backup that names none."""
        self.source = source
        self.at_us = at_us
        self.first_claim_us = claims.first_us if claims else 0
        self.last_claim_us = claims.last_us if claims else 0
        self._omissions = claims.selected.left_out if claims else ()
        """Phrases that name what the backup did not copy at the restored time."""
        self.cover = source.cover()
        self.covered_us = self.cover.covered_us or added_us

        # Planning fills these.
        self.parts: list[Part] = []
        self.is_full_restore = False
        self.account_count = 0
        self.deleted_buckets: list[str] = []
        """Buckets that are not restored because they were deleted before the restored time."""
        self.recovered_buckets: list[str] = []
        """The destination names of the buckets that are recovered although they were deleted."""
        self.backup_has_changed = False
        """Whether new changes have reached the backup since its keys were counted."""

        # The command sets these, from its options and its own checks.
        self.tenant = ""
        """The tenant that gets the objects, if the user has named one."""
        self.keeps_newer_objects = False
        """If True, the restore never replaces an object with an older one, as the backup may lack the newer object."""
        self.lost_areas: set[str] = set()
        """The top-level directories (a bucket, ACCOUNTS or BUCKETS) in which the backup has lost files."""
        self.lost_accounts: list[str] = []
        """The directories of the accounts that the backup has lost entirely."""
        self.withheld_links: set[str] = set()
        """The directories of the links and shares that are not restored."""
        self.on_key: Callable[[Part, History], None] = lambda part, history: None
        """This is called for each key that is counted."""

    def add_everything(self, on_progress: Callable[[], None]) -> None:
        self.is_full_restore = True
        accounts = self.source.folders(prefix_of(ACCOUNTS))
        self.account_count = sum(1 for account in accounts if account.at(self.at_us))
        settings_by_name = dict(self._settings_of_all_buckets())
        # A bucket may have files although the backup has lost its settings.
        with_files = (name for name in self.source.areas() if not name.startswith(".") and "/" not in name)
        for name in sorted({*settings_by_name, *with_files}):
            settings = settings_by_name.get(name) or Folder("")
            if self.at_us is None:
                self._add_recovered_buckets(name, settings, on_progress)
            if _is_empty(settings) or settings.at(self.at_us):
                part = self._counted_part(Scope(name), settings.at(self.at_us), on_progress)
                if part.amount.versions or not _is_empty(settings):
                    self.parts.append(part)
            else:  # the bucket existed only at other times
                gap = gap_around(partial(spans_of, settings), self.at_us)
                if gap.deleted_us and name not in self.recovered_buckets:
                    self.deleted_buckets.append(name)

    def _settings_of_all_buckets(self) -> Iterator[tuple[str, Folder]]:
        for settings in self.source.folders(prefix_of(BUCKETS)):
            _, bucket, _ = key_of(settings.name)
            yield bucket.decode(), settings

    def add_named(
        self, bucket: str, name: str, into: tuple[str, str] | None, on_progress: Callable[[], None]
    ) -> Scope:
        """Add a bucket, or one folder or key of it. Raise NotFound if it does not exist at the restored time."""
        scope, *_ = self.resolve_name(bucket, name)
        settings = self.source.folder(folder_of(BUCKETS, bucket.encode()))
        part = self._counted_part(
            scope.with_destination(*into) if into else scope, settings.at(self.at_us), on_progress
        )
        self._require_bucket(part, settings)
        if name and not part.amount.objects and (part.deleted_us or not part.amount.versions):
            deleted_us = part.deleted_us
            if part.deleted_count and not deleted_us:
                deleted_us = (
                    self.first_claim_us
                )  # the files were gone by then, and no --at reaches further back
            gap = Gap(deleted_us, part.next_stored_us)
            raise _not_found(f"{bucket}/{name}", part, gap, emptied_us=part.deleted_us)
        self.parts.append(part)
        return scope

    def _require_bucket(self, part: Part, settings: Folder) -> None:
        """Raise NotFound, with advice, if the backup does not have the part's bucket at the restored time."""
        bucket = part.scope.bucket
        if not _is_empty(settings) and not settings.at(self.at_us):  # the bucket existed only at other times
            gap = gap_around(partial(spans_of, settings), self.at_us)
            emptied_us = min(gap.deleted_us, part.deleted_us or gap.deleted_us)
            raise _not_found(f"the bucket {bucket}", part, gap, emptied_us)
        if _is_empty(settings) and not part.amount.versions:
            if encrypted_bucket_phrase(bucket) in self._omissions:
                raise NotFound(
                    f"the backup has no bucket {bucket}, as a plain backup leaves out encrypted buckets"
                )
            names = [name for name, _ in self._settings_of_all_buckets()]
            raise NotFound(f"the backup has no bucket {bucket}; it has {join_names(sorted(names)) or 'none'}")

    def resolve_name(self, bucket: str, name: str) -> list[Scope]:
        """Return the scopes that a name may mean, the likely one first.

        A name without a final slash means a key if the backup has that key at any time, and otherwise a folder. In that
        case the key follows as a second scope, because the backup may have lost it."""
        if bucket.startswith("."):
            raise Invalid(f"{bucket!r} is not the name of a bucket")
        if not name or name.endswith("/"):
            return [Scope(bucket, name)]
        key = Scope(bucket, name, folder=False)
        is_key = self.source.history_of(bucket, name).files > 0
        return [key] if is_key else [Scope(bucket, f"{name}/"), key]

    def histories(self, scope: Scope) -> Iterable[History]:
        if scope.is_single_key:
            return [self.source.history_of(scope.bucket, scope.name)]
        histories = self.source.histories(prefix_of(scope.bucket, scope.name.encode()))
        return (history for history in histories if scope.may_contain(history.name))

    def versions(self, history: History, part: Part | None = None) -> Iterator[ListedVersion]:
        """Return the versions of a key that are restored. `part` is None for an account.

        Each key comes here when it is counted, and again when it is sent. So this is also where the plan notices that the
        backup has changed in between."""
        if history.name in self.withheld_links:
            return iter(())
        if deletion := self.undone_deletion(history, part):
            return versions_before(history, deletion)
        may_recover = self.is_full_restore and self.at_us is None
        if part and may_recover and (changed_us := last_change_us(history)) > self.covered_us:
            if changed_us > part.changed_us:
                self.backup_has_changed = True
            # `_count_recent_changes` has seen this key already. So the count is 0 only if the key had nothing to recover,
            # or after `skip_recovery`.
            if part.recovered_count:
                return versions_since(history, self.covered_us)  # the newest state, plus recovered versions
        return versions_at(history, self.at_us)

    def undone_deletion(self, history: History, part: Part | None) -> Deletion | None:
        """Return the key's last deletion if --undelete undoes it."""
        if part is None or (group := part.undeleted) is None:
            return None
        deletion = last_deletion(history, self.at_us)
        if deletion is None or deletion.successor:  # the key was never deleted, or has an object again
            return None
        return deletion if group.first_us <= deletion.time_us <= group.last_us else None

    def bucket_states(self, bucket: str) -> list[BucketState]:
        """Return all settings that buckets of this name have had, oldest first. Damaged settings count as private."""
        spans = spans_of(self.source.folder(folder_of(BUCKETS, bucket.encode())))
        until_us = {span.file: span.until_us for span in spans if isinstance(span.file, Record)}
        states: list[BucketState] = []
        for record, description in zip(until_us, self.source.read_records(list(until_us)), strict=True):
            if isinstance(description, VersionDescription):
                states.append(BucketState(description, record.time_us, until_us[record]))
            elif not isinstance(description, Damaged):
                raise description
            elif states:
                private = states[-1].description._replace(state=states[-1].description.state | {"rights": {}})
                states.append(BucketState(private, record.time_us, until_us[record]))
        return states

    def matches_full_restore(self, part: Part) -> bool:
        """Return whether a full restore would give the same files and rights as this part, which is an entire bucket."""
        if self.is_full_restore:
            return True
        settings = self.source.history_of(BUCKETS, part.scope.bucket)
        # Only a full restore treats changes after the covered time specially, and only in the newest state.
        is_covered = (
            self.at_us is not None or max(part.changed_us, last_change_us(settings)) <= self.covered_us
        )
        return is_covered and not (self.tenant or part.scope.into or part.undeleted)

    def skip_recovery(self, part: Part) -> None:
        """Recover no deleted or replaced files in this bucket, and count it again."""
        part.amount, part.recovered_count = Amount(), 0
        for history in self.histories(part.scope):
            part.amount.add(self.versions(history, part))

    def _count_recent_changes(self, part: Part, history: History) -> None:
        changed_us = last_change_us(history)
        part.changed_us = max(part.changed_us, changed_us)
        if changed_us <= self.covered_us:
            return
        if any(version.recovered for version in versions_since(history, self.covered_us)):
            part.recovered_count += 1
            if len(part.recovered_names) < MAX_NAMED:
                part.recovered_names.append(key_label(history.name))

    def _add_recovered_buckets(self, name: str, settings: Folder, on_progress: Callable[[], None]) -> None:
        """Add the buckets of this name that were deleted after the covered time.

        If no bucket has the name now, the newest deleted one gets it back. All others become `NAME-recovered-N`."""
        spans = (span for span in spans_of(settings) if span.until_us > self.covered_us)
        if not (superseded := [span.file for span in spans if isinstance(span.file, Record)]):
            return
        present = settings.at()  # one record, or none if no bucket has the name now
        records = superseded + present
        last_record_by_bucket = {
            description.state["created_us"]: record
            for record, description in zip(records, self.source.read_records(records), strict=True)
            if isinstance(description, VersionDescription)
        }
        deleted = [record for record in reversed(last_record_by_bucket.values()) if record not in present]
        for number, record in enumerate(deleted, start=len(present)):  # number 0 has the plain name
            scope = Scope(name, into=derived_bucket_name(name, f"recovered-{number}") if number else "")
            if (part := self._counted_part(scope, [record], on_progress)).amount.versions:
                self.parts.append(part)
                self.recovered_buckets.append(scope.destination)

    def _counted_part(self, scope: Scope, records: list[Record], on_progress: Callable[[], None]) -> Part:
        """`records` holds the record of the bucket's settings, or nothing if there is none."""
        settings = self.source.read_records(records)
        part = Part(scope, settings[0] if settings else Damaged("the target has lost the bucket's record"))
        self.count(part, on_progress)
        return part

    def count(self, part: Part, on_progress: Callable[[], None]) -> None:
        """List the part's keys, and fill in its amounts and times."""
        part.amount, part.recovered_count, part.recovered_names = Amount(), 0, []
        bursts = group_deletions(map(ClassifiedDeletion, self._count_keys(part, on_progress)))  # oldest first
        part.deleted_count = sum(burst.deleted_count for burst in bursts)
        part.deleted_us = 0
        if bursts and bursts[-1].last_us > self.first_claim_us:
            part.deleted_us = max(bursts[-1].first_us, self.first_claim_us + 1)

    def _count_keys(self, part: Part, on_progress: Callable[[], None]) -> Iterator[Deletion]:
        """Add each key to the part's amounts, and yield the deletions of the keys that get no object."""
        for history in self.histories(part.scope):
            if self.at_us is None:
                self._count_recent_changes(part, history)
            objects_before = part.amount.objects
            part.amount.add(self.versions(history, part))
            if part.amount.objects == objects_before:
                next_stored_us = gap_around(history.spans, self.at_us).next_stored_us
                part.next_stored_us = min(filter(None, (part.next_stored_us, next_stored_us)), default=0)
                if not history.current(self.at_us) and (deletion := last_deletion(history, self.at_us)):
                    yield deletion
            self.on_key(part, history)
            on_progress()


def _is_empty(settings: Folder) -> bool:
    """Return whether the backup has no settings of any time for a bucket's name."""
    return not settings.slots


def unrecorded_contents(listing: Folder | History, at_us: int | None, last_claim_us: int) -> list[str]:
    """Name the key's content files that have no record, and that a restore to `at_us` may therefore miss. Those after the
    last claim do not count, as they may still be being copied."""
    until_us = min(last_claim_us, at_us or last_claim_us)
    return [content.name for content in listing.unrecorded(at_us) if content.modified_us <= until_us]


def derived_bucket_name(bucket: str, suffix: str) -> str:
    """Return `BUCKET-SUFFIX`, shortened to the 63 characters that a bucket's name may have."""
    return f"{bucket[: 62 - len(suffix)].rstrip('.-')}-{suffix}"


class Gap(NamedTuple):
    """A period in which a key or bucket does not exist."""

    deleted_us: int
    """When it was deleted, or 0 if it never existed before."""
    next_stored_us: int
    """When it is stored next, or 0 for never."""


def gap_around(list_spans: Callable[[], Iterable[Span]], at_us: int | None) -> Gap:
    """Return the gap of a key that does not exist at `at_us`. `list_spans` lists its records and removals."""

    def is_past(time_us: int) -> bool:
        return at_us is None or time_us <= at_us

    last_stored_us = next_stored_us = 0
    for file in (span.file for span in list_spans()):
        if isinstance(file, Record) and not file.is_marker:
            if is_past(file.time_us):
                last_stored_us = max(last_stored_us, file.time_us)
            else:
                next_stored_us = min(next_stored_us or file.time_us, file.time_us)
    # The first change after the key was last stored is its deletion.
    later_times = (span.file.time_us for span in list_spans() if 0 < last_stored_us < span.file.time_us)
    return Gap(min(filter(is_past, later_times), default=0), next_stored_us)


class WasDeleted(NotFound):
    """The requested bucket, folder or key was deleted. A restore with --undelete catches this, and goes on with `part`."""

    def __init__(self, label: str, part: Part, deleted_us: int, emptied_us: int) -> None:
        self.summary, self.part = f"{label} was deleted on {human_time(deleted_us)}", part
        advice = f"; to get it as it was before, give {at_option(emptied_us - 1)}" if emptied_us else ""
        super().__init__(
            f"{self.summary}; `atoll backup restore --undelete` gives each file its last content{advice}"
        )


def _not_found(label: str, part: Part, gap: Gap, emptied_us: int) -> NotFound:
    """`emptied_us` is when the deletion of the files began; for a bucket, that is before its own deletion."""
    deleted_us, next_stored_us = gap
    if deleted_us:
        return WasDeleted(label, part, deleted_us, emptied_us)
    if next_stored_us:
        return NotFound(
            f"the backup has {label} only from {human_time(next_stored_us)}; give {at_option(next_stored_us)}"
            " or a later time"
        )
    return NotFound(f"the backup has no object or folder {label}, of any time that it keeps")
