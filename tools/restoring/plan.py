"""Plans a restore: which buckets and keys it includes, at which time, and how much data that is.

A plan has one `Part` for each bucket. Planning lists the file names in the backup, and opens only the files with the
buckets' settings. The backup has a folder for each key, in which a `Record` file describes each version;
`VersionDescription` is the content of such a file. Throughout, an `at_us` of None means the newest state.

Two times of a backup matter here:

- A **claim** is the cluster's statement that the backup is complete up to a time. No --at can be before the first claim.
- A deletion after the **covered time** may be half of a rename whose new name was never copied. So a full restore of the
  newest state **recovers** the files and buckets that were deleted or replaced after that time (BACKUP-7).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial

from peer.backup.target.folders import Folder
from peer.backup.target.listings import Span, spans_of
from peer.backup.target.marks import ClaimHistory, encrypted_bucket_phrase
from peer.backup.target.names import ACCOUNTS, BUCKETS, Record, folder_of, key_of, prefix_of
from peer.backup.target.records import VersionDescription
from peer.errors import AtollError, Invalid, NotFound
from tools.restoring.deletions import (
    BucketState,
    Deletion,
    DeletionGroup,
    KeyStatus,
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
    """Whether `name` is a prefix rather than a single key."""
    into: str = ""
    """The destination bucket, if it is a different one."""
    new_name: str = ""
    """If set, this replaces `name` at the beginning of each key."""

    def __str__(self) -> str:
        return f"{self.bucket}/{self.name}".removesuffix("" if self.name else "/")

    @property
    def destination(self) -> str:
        return self.into or self.bucket

    @property
    def destination_name(self) -> str:
        return self.new_name or self.name

    def may_contain(self, folder: Folder | History) -> bool:
        """Return False if the folder's key is certainly outside. The folder of a very long key names only its beginning."""
        _, key, is_complete = key_of(folder.name)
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
    bucket: VersionDescription | AtollError
    """The bucket's settings, or the reason why they cannot be read."""
    amount: Amount = field(default_factory=Amount)
    deleted_us: int = 0
    """When the last group of deletions before the restored time began. It is 0 if no --at reaches the state before."""
    deleted_count: int = 0
    """The keys that are not restored because they were deleted before the restored time."""
    undeleted: DeletionGroup | None = None
    """The deletions that --undelete undoes."""
    next_stored_us: int = 0
    """The first time after the restored one at which a key that is missing then gets an object, or 0."""
    changed_us: int = 0
    """The last change of any key. This and the next two fields are set only for a restore of the newest state."""
    recovered_count: int = 0
    """The keys that lost a content after the covered time, which a full restore recovers."""
    recovered_names: list[str] = field(default_factory=list)

    @property
    def created_us(self) -> int:
        return self.bucket.state.get("created_us", 0) if isinstance(self.bucket, VersionDescription) else 0

    def includes(self, version: VersionDescription) -> bool:
        """Return False for a version from another bucket of the same name, unless that bucket's deletions are undone."""
        is_undeleted = (
            self.undeleted and version.state.get("bucket_created_us") == self.undeleted.bucket_created_us
        )
        return bool(is_undeleted) or belongs_to(version, self.bucket)


def belongs_to(version: VersionDescription, bucket: VersionDescription | AtollError) -> bool:
    """Return False for a version from another bucket of the same name. Their creation times tell such buckets apart."""
    created_us = bucket.state.get("created_us") if isinstance(bucket, VersionDescription) else None
    return created_us in (None, version.state.get("bucket_created_us"))


def stored_size(record: Record) -> int:
    return record.content_sent.size if record.content_sent else 0


class RestorePlan:
    """Fill it with `add_everything` or `add_named`. Both call `on_progress` for each key that they count."""

    def __init__(
        self, source: Source, at_us: int | None, claims: ClaimHistory | None, added_us: int = 0
    ) -> None:
        """`added_us` is when the backup was set up. It serves as the covered time of a backup that names none."""
        self.first_claim_us = claims.first_us if claims else 0
        self._claim = claims.selected if claims else None
        self.source = source
        self.at_us = at_us
        self.parts: list[Part] = []
        self.is_full_restore = False
        self.tenant = ""
        """The tenant that gets the objects, if the user has named one."""
        self.keeps_newer_objects = False
        """Whether objects in the cluster that are newer than the backup's stay, because the backup may not have them."""
        self.lost_areas: set[str] = set()
        """The buckets, and the areas of accounts and settings, in which the backup has lost files."""
        self.lost_accounts: list[str] = []
        """The folders of accounts that the backup has lost entirely."""
        self.account_count = 0
        self.deleted_buckets: list[str] = []
        """Buckets that are not restored because they were deleted before the restored time."""
        self.cover = source.cover()
        self.covered_us = self.cover.covered_us or added_us
        self.recovered_buckets: list[str] = []
        """The destination names of the buckets that are recovered although they were deleted."""
        self.withheld_links: set[str] = set()
        """The folders of the links and shares that are not restored."""
        self.backup_has_changed = False
        """Whether new changes have reached the backup since its keys were counted."""
        self.on_key: Callable[[Part, History], None] = lambda part, history: None
        """This is called for each key that is counted."""
        self.last_claim_us = claims.last_us if claims else 0

    def add_everything(self, on_progress: Callable[[], None]) -> None:
        self.is_full_restore = True
        self.account_count = sum(
            bool(folder.at(self.at_us)) for folder in self.source.folders(prefix_of(ACCOUNTS))
        )
        settings_by_name = {
            key_of(folder.name)[1].decode(): folder for folder in self.source.folders(prefix_of(BUCKETS))
        }
        # A bucket may have files although the backup has lost its settings.
        with_files = (name for name in self.source.areas() if not name.startswith(".") and "/" not in name)
        for name in sorted({*settings_by_name, *with_files}):
            settings = settings_by_name.get(name) or Folder("")
            if self.at_us is None:
                self._add_recovered_buckets(name, settings, on_progress)
            if settings.slots and not settings.at(self.at_us):  # the bucket existed only at other times
                if (
                    gap_around(partial(spans_of, settings), self.at_us)[0]
                    and name not in self.recovered_buckets
                ):
                    self.deleted_buckets.append(name)
                continue
            part = self._counted_part(Scope(name), settings.at(self.at_us), on_progress)
            if settings.slots or part.amount.versions:
                self.parts.append(part)

    def add_named(
        self, bucket: str, name: str, into: tuple[str, str] | None, on_progress: Callable[[], None]
    ) -> Scope:
        """Add a bucket, or one folder or key of it. Raise NotFound if it does not exist at the restored time."""
        scope = self.resolve_name(bucket, name)[0]
        settings = self.source.folder(folder_of(BUCKETS, bucket.encode()))
        part = self._counted_part(
            scope.with_destination(*into) if into else scope, settings.at(self.at_us), on_progress
        )
        if settings.slots and not settings.at(self.at_us):  # the bucket existed only at other times
            deleted_us, next_stored_us = gap_around(partial(spans_of, settings), self.at_us)
            emptied_us = min(deleted_us, part.deleted_us or deleted_us)
            raise _not_found(f"the bucket {bucket}", part, deleted_us, next_stored_us, emptied_us)
        if not settings.slots and not part.amount.versions:
            if self._claim and encrypted_bucket_phrase(bucket) in self._claim.left_out:
                raise NotFound(
                    f"the backup has no bucket {bucket}, as a plain backup leaves out encrypted buckets"
                )
            names = [key_of(folder.name)[1].decode() for folder in self.source.folders(prefix_of(BUCKETS))]
            raise NotFound(f"the backup has no bucket {bucket}; it has {join_names(sorted(names)) or 'none'}")
        if name and not part.amount.objects and (part.deleted_us or not part.amount.versions):
            deleted_us = part.deleted_us or (self.first_claim_us if part.deleted_count else 0)
            raise _not_found(f"{bucket}/{name}", part, deleted_us, part.next_stored_us, part.deleted_us)
        self.parts.append(part)
        return scope

    def resolve_name(self, bucket: str, name: str) -> list[Scope]:
        """Return the scopes that a name may mean, the likely one first.

        A name without a final slash means a key if the backup has that key at any time, and otherwise a folder. In that
        case the key follows as a second scope, because the backup may have lost it."""
        if bucket.startswith("."):
            raise Invalid(f"{bucket!r} is not the name of a bucket")
        if not name or name.endswith("/"):
            return [Scope(bucket, name)]
        key = Scope(bucket, name, folder=False)
        is_key = self.source.history(folder_of(bucket, name.encode())).files
        return [key] if is_key else [Scope(bucket, f"{name}/"), key]

    def histories(self, scope: Scope) -> Iterable[History]:
        if not scope.folder:
            return [self.source.history(folder_of(scope.bucket, scope.name.encode()))]
        return filter(scope.may_contain, self.source.histories(prefix_of(scope.bucket, scope.name.encode())))

    def versions(self, history: History, part: Part | None = None) -> Iterator[ListedVersion]:
        """Return the versions of a key that are restored. Counting and sending both use this, so they agree."""
        if history.name in self.withheld_links:
            return iter(())
        if deletion := self.undone_deletion(history, part):
            return versions_before(history, deletion)
        may_recover = self.is_full_restore and self.at_us is None
        if part and may_recover and (changed_us := last_change_us(history)) > self.covered_us:
            self.backup_has_changed |= changed_us > part.changed_us
            if part.recovered_count:
                return versions_since(history, self.covered_us)
        return versions_at(history, self.at_us)

    def undone_deletion(self, history: History, part: Part | None) -> Deletion | None:
        """Return the key's last deletion if --undelete undoes it."""
        if part is None or (group := part.undeleted) is None:
            return None
        deletion = last_deletion(history, self.at_us)
        is_undone = (
            deletion and not deletion.successor and group.first_us <= deletion.time_us <= group.last_us
        )
        return deletion if is_undone else None

    def bucket_states(self, bucket: str) -> list[BucketState]:
        """Return all settings that buckets of this name have had, oldest first. Damaged settings count as private."""
        spans = spans_of(self.source.folder(folder_of(BUCKETS, bucket.encode())))
        until_us = {span.file: span.until_us for span in spans if isinstance(span.file, Record)}
        states: list[BucketState] = []
        for record, description in zip(until_us, self.source.describe(list(until_us)), strict=True):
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
        settings = self.source.history(folder_of(BUCKETS, part.scope.bucket.encode()))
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
        part.changed_us = max(part.changed_us, changed_us := last_change_us(history))
        if changed_us <= self.covered_us:
            return
        if any(version.recovered for version in versions_since(history, self.covered_us)):
            part.recovered_count += 1
            if len(part.recovered_names) < MAX_NAMED:
                part.recovered_names.append(key_label(history.name))

    def _add_recovered_buckets(self, name: str, settings: Folder, on_progress: Callable[[], None]) -> None:
        """Add the buckets of this name that were deleted after the covered time. If the name is in use, or an even newer
        one gets it, a bucket becomes `NAME-recovered-N`."""
        spans = (span for span in spans_of(settings) if span.until_us > self.covered_us)
        if not (records := [span.file for span in spans if isinstance(span.file, Record)]):
            return
        records += (present := settings.at())
        last_record_by_bucket = {
            description.state["created_us"]: record
            for record, description in zip(records, self.source.describe(records), strict=True)
            if isinstance(description, VersionDescription)
        }
        deleted = [record for record in reversed(last_record_by_bucket.values()) if record not in present]
        for number, record in enumerate(deleted, len(present)):
            scope = Scope(name, into=derived_bucket_name(name, f"recovered-{number}") if number else "")
            if (part := self._counted_part(scope, [record], on_progress)).amount.versions:
                self.parts.append(part)
                self.recovered_buckets.append(scope.destination)

    def _counted_part(self, scope: Scope, settings: list[Record], on_progress: Callable[[], None]) -> Part:
        description = self.source.describe(settings)
        part = Part(
            scope, description[0] if description else Damaged("the target has lost the bucket's record")
        )
        self.count(part, on_progress)
        return part

    def count(self, part: Part, on_progress: Callable[[], None]) -> None:
        """List the part's keys, and fill in its amounts and times."""
        part.amount, part.recovered_count, part.recovered_names = Amount(), 0, []
        groups = group_deletions(
            (deletion, KeyStatus.STILL_DELETED, 0) for deletion in self._count_keys(part, on_progress)
        )
        part.deleted_count = sum(group.deleted for group in groups)
        is_reachable = groups and groups[-1].last_us > self.first_claim_us
        part.deleted_us = max(groups[-1].first_us, self.first_claim_us + 1) if is_reachable else 0

    def _count_keys(self, part: Part, on_progress: Callable[[], None]) -> Iterator[Deletion]:
        """Add each key to the part's amounts, and yield the deletions of the keys that get no object."""
        for history in self.histories(part.scope):
            if self.at_us is None:
                self._count_recent_changes(part, history)
            objects_before = part.amount.objects
            part.amount.add(self.versions(history, part))
            if part.amount.objects == objects_before:
                next_stored_us = gap_around(history.spans, self.at_us)[1]
                part.next_stored_us = min(filter(None, (part.next_stored_us, next_stored_us)), default=0)
                if not history.current(self.at_us) and (deletion := last_deletion(history, self.at_us)):
                    yield deletion
            self.on_key(part, history)
            on_progress()


def unrecorded_contents(folder: Folder | History, at_us: int | None, last_claim_us: int) -> list[str]:
    """Name the key's content files that have no record, and that a restore to `at_us` may therefore miss. Those after the
    last claim do not count, as they may still be being copied."""
    until_us = min(last_claim_us, at_us or last_claim_us)
    return [content.name for content in folder.unrecorded(at_us) if content.modified_us <= until_us]


def derived_bucket_name(bucket: str, suffix: str) -> str:
    """Return `BUCKET-SUFFIX`, shortened to the 63 characters that a bucket's name may have."""
    return f"{bucket[: 62 - len(suffix)].rstrip('.-')}-{suffix}"


def gap_around(spans: Callable[[], Iterable[Span]], at_us: int | None) -> tuple[int, int]:
    """For a key that does not exist at `at_us`, return when it was deleted before, and when it is stored next (0: never)."""
    last_stored_us = next_stored_us = 0
    for file, _, _ in spans():
        if isinstance(file, Record) and not file.is_marker:
            if at_us is None or file.time_us <= at_us:
                last_stored_us = max(last_stored_us, file.time_us)
            else:
                next_stored_us = min(next_stored_us or file.time_us, file.time_us)
    later_times = (file.time_us for file, _, _ in spans() if 0 < last_stored_us < file.time_us)
    return min(
        (time_us for time_us in later_times if at_us is None or time_us <= at_us), default=0
    ), next_stored_us


class WasDeleted(NotFound):
    """The requested bucket, folder or key was deleted. A restore with --undelete catches this, and goes on with `part`."""

    def __init__(self, label: str, part: Part, deleted_us: int, emptied_us: int) -> None:
        self.summary, self.part = f"{label} was deleted on {human_time(deleted_us)}", part
        advice = f"; to get it as it was before, give {at_option(emptied_us - 1)}" if emptied_us else ""
        super().__init__(
            f"{self.summary}; `atoll backup restore --undelete` gives each file its last content{advice}"
        )


def _not_found(label: str, part: Part, deleted_us: int, next_stored_us: int, emptied_us: int) -> NotFound:
    """`emptied_us` is when the deletion of the files began; for a bucket, that is before its own deletion."""
    if deleted_us:
        return WasDeleted(label, part, deleted_us, emptied_us)
    if next_stored_us:
        return NotFound(
            f"the backup has {label} only from {human_time(next_stored_us)}; give {at_option(next_stored_us)}"
            " or a later time"
        )
    return NotFound(f"the backup has no object or folder {label}, of any time that it keeps")
