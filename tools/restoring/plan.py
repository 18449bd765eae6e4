"""Plans a restore: which buckets and keys it includes, and how much data that is.

The plan does not keep the keys. It lists them once to count them, and the restore lists them again, through `histories` and
`versions`, to send them.
"""

from collections.abc import Callable, Iterable, Iterator

from atoll.errors import Invalid, NotFound
from peer.services.backup.target.claims import ClaimHistory, encrypted_bucket_phrase
from peer.services.backup.target.names import ACCOUNTS, BUCKETS, Record, prefix_of
from peer.services.backup.target.records import VersionDescription
from tools.restoring.formatting import join_names
from tools.restoring.parts import Amount, Part, Scope
from tools.restoring.reading.bucket_states import BucketState, read_bucket_states
from tools.restoring.reading.deletions import Deletion, last_deletion, versions_before
from tools.restoring.reading.gaps import Gap, gap_around, not_found_error
from tools.restoring.reading.history import History
from tools.restoring.reading.key_versions import ListedVersion, last_change_us, versions_at
from tools.restoring.reading.recovering import versions_since
from tools.restoring.reading.settings_history import (
    SettingsHistory,
    read_all_settings_histories,
    read_settings_history,
)
from tools.restoring.reading.source import Source
from tools.restoring.undelete.deletion_groups import ClassifiedDeletion, KeyStatus, group_deletions

MAX_NAMED = 20  # the most keys that a message lists by name


class RestorePlan:
    """Fill it with `add_everything` or `add_named`. Both call `on_progress` for each key that they count."""

    def __init__(
        self, source: Source, at_us: int | None, claims: ClaimHistory | None, added_us: int = 0
    ) -> None:
        """`added_us` is when the backup was set up. It is the covered time if the backup does not state one."""
        self.source = source
        self.at_us = at_us
        self.first_claim_us = claims.first_us if claims else 0
        self.last_claim_us = claims.last_us if claims else 0
        """The highest time up to which the backup has claimed to be complete. A wrong clock can put it in the future."""
        self._omissions = claims.selected.left_out if claims else ()
        """Phrases that name what the backup does not copy, according to the last claim up to the restored time."""
        self.cover = source.cover()
        """The covered time as the backup states it (0: unknown), and other times that only the commands use."""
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
        """If True, an object in the cluster is never replaced with an older one, as the backup may have no copy of it."""
        self.lost_areas: set[str] = set()
        """The top-level directories (a bucket, ACCOUNTS or BUCKETS) in which the backup has lost files."""
        self.lost_accounts: list[str] = []
        """The directories of the accounts that the backup has lost entirely."""
        self.lost_later: set[str] = set()
        """The directories of the accounts and bucket settings whose newest state, after the restored time, is lost."""
        self.withheld_accounts: set[str] = set()
        """The directories of the accounts to leave out."""
        self.empty_tenant: VersionDescription | None = None
        """An added tenant without users, for the buckets that no tenant of the backup may have."""
        self.overrides: dict[Record, dict[str, object]] = {}
        """Fields that are sent in place of those in a record's state, because these would give too much access."""
        self.on_key: Callable[[Part, History], None] = lambda part, history: None

    def add_everything(self, on_progress: Callable[[], None]) -> None:
        self.is_full_restore = True
        account_listings = self.source.folders(prefix_of(ACCOUNTS))  # a directory for each account
        self.account_count = sum(1 for account in account_listings if account.at(self.at_us))
        settings_by_name = dict(read_all_settings_histories(self.source))
        # The backup may have lost a bucket's settings, so also take each top-level directory without a leading dot.
        with_files = (name for name in self.source.areas() if not name.startswith(".") and "/" not in name)
        for name in sorted({*settings_by_name, *with_files}):
            settings = settings_by_name.get(name) or SettingsHistory(self.source)
            if self.at_us is None:
                self._add_recovered_buckets(name, settings, on_progress)
            if settings.exists_only_at_other_times(self.at_us):
                gap = settings.gap(self.at_us)  # its `deleted_us` is 0 if the bucket is only created later
                if gap.deleted_us and name not in self.recovered_buckets:
                    self.deleted_buckets.append(name)
                continue
            part = Part(Scope(name), settings.read(self.at_us))
            self.count(part, on_progress)
            if not _is_unknown_bucket(part, settings):
                self.parts.append(part)

    def _add_recovered_buckets(
        self, name: str, settings: SettingsHistory, on_progress: Callable[[], None]
    ) -> None:
        """Add the buckets of this name that were deleted after the covered time. They get new names if theirs is taken."""
        for new_name, last_settings in settings.buckets_deleted_after(self.covered_us, name):
            part = Part(Scope(name, into=new_name), last_settings)
            self.count(part, on_progress)
            if part.amount.versions:
                self.parts.append(part)
                self.recovered_buckets.append(part.scope.destination)

    def add_named(
        self, bucket: str, name: str, into: tuple[str, str] | None, on_progress: Callable[[], None]
    ) -> Scope:
        """Add a bucket, or the folder or key `name` in it. Raise NotFound if it does not exist at the restored time.

        `into` is another destination, as a bucket and a path."""
        scope, *_ = self.resolve_name(bucket, name)
        settings = read_settings_history(self.source, bucket)
        part = Part(scope.with_destination(*into) if into else scope, settings.read(self.at_us))
        self.count(part, on_progress)
        self._require_bucket(part, settings)
        if name:
            self._require_files(part, label=f"{bucket}/{name}")
        self.parts.append(part)
        return scope

    def _require_bucket(self, part: Part, settings: SettingsHistory) -> None:
        """Raise NotFound, with advice, if the backup does not have the part's bucket at the restored time."""
        bucket = part.scope.bucket
        if settings.exists_only_at_other_times(self.at_us):
            gap = settings.gap(self.at_us)
            # `emptied_us` is when the deleting began, usually with the files. The error suggests an --at just before then.
            bucket_deleted_us, files_deleted_us = gap.deleted_us, part.deleted_us
            emptied_us = min(bucket_deleted_us, files_deleted_us) if files_deleted_us else bucket_deleted_us
            raise not_found_error(f"the bucket {bucket}", part, gap, emptied_us)
        if _is_unknown_bucket(part, settings):
            if encrypted_bucket_phrase(bucket) in self._omissions:
                raise NotFound(
                    f"the backup has no bucket {bucket}, as a plain backup leaves out encrypted buckets"
                )
            names = [name for name, _ in read_all_settings_histories(self.source)]
            raise NotFound(f"the backup has no bucket {bucket}; it has {join_names(sorted(names)) or 'none'}")

    def _require_files(self, part: Part, label: str) -> None:
        """Raise NotFound, with advice, if the part's folder or key has nothing to restore.

        The error suggests an --at just before `emptied_us`, unless that is 0. `part.deleted_us` is 0 if no file was deleted
        after the first claim."""
        if part.amount.objects:
            return
        if part.deleted_us:  # the files were deleted after the first claim, so an earlier --at has them
            raise not_found_error(
                label, part, Gap(part.deleted_us, part.next_stored_us), emptied_us=part.deleted_us
            )
        if part.amount.versions:  # no key is visible, but there are old versions or delete markers to restore
            return
        # If there ever were files, all that is known is that they were gone by the first claim.
        deleted_by_us = self.first_claim_us if part.deleted_count else 0
        raise not_found_error(label, part, Gap(deleted_by_us, part.next_stored_us), emptied_us=0)

    def resolve_name(self, bucket: str, name: str) -> list[Scope]:
        """Return the scopes that a name may mean, the likely one first.

        A name without a final slash means a key if the backup has that key at any time. Otherwise it means a folder, or
        less likely a key that the backup has lost."""
        if bucket.startswith("."):
            raise Invalid(f"{bucket!r} is not the name of a bucket")
        if not name or name.endswith("/"):
            return [Scope(bucket, name)]
        key = Scope(bucket, name, folder=False)
        is_key = self.source.history_of(bucket, name).files > 0  # the key's directory is not empty
        return [key] if is_key else [Scope(bucket, f"{name}/"), key]

    def histories(self, scope: Scope, source: Source | None = None) -> Iterable[History]:
        source = source or self.source
        if scope.is_single_key:
            return [source.history_of(scope.bucket, scope.name)]
        histories = source.histories(source.names.prefix_of(scope.bucket, scope.name.encode()))
        return (history for history in histories if scope.may_contain(history.name, source.names))

    def versions(self, history: History, part: Part | None = None) -> Iterator[ListedVersion]:
        """Return the versions of a key that are restored. Accounts are stored as keys, too; their `part` is None.

        As a side effect, set `backup_has_changed` if the key has a change that the backup lacked when it was counted."""
        if history.name in self.withheld_accounts:
            return iter(())
        if deletion := self.undone_deletion(history, part):
            return versions_before(history, deletion)
        may_recover = self.is_full_restore and self.at_us is None
        if part and may_recover and (changed_us := last_change_us(history)) > self.covered_us:
            if changed_us > part.changed_us:
                self.backup_has_changed = True
            # `count` adds a key to `recovered_count` before it asks for the key's versions. `skip_recovery` resets it to 0.
            bucket_has_files_to_recover = part.recovered_count > 0
            if bucket_has_files_to_recover:
                return versions_since(history, self.covered_us)  # the newest state, plus recovered versions
        return versions_at(history, self.at_us)

    def undone_deletion(self, history: History, part: Part | None) -> Deletion | None:
        """Return the key's last deletion if it is in the group of deletions that --undelete undoes, `part.undeleted`."""
        if part is None or (group := part.undeleted) is None:
            return None
        deletion = last_deletion(history, self.at_us)
        if deletion is None or deletion.successor:  # the key was never deleted, or has an object again
            return None
        return deletion if group.first_us <= deletion.time_us <= group.last_us else None

    def bucket_states(self, bucket: str) -> list[BucketState]:
        """Return all settings that buckets of this name have had, oldest first."""
        return read_bucket_states(self.source, bucket)

    def matches_full_restore(self, part: Part) -> bool:
        """Return whether this part, an entire bucket, comes out just as in a full restore, which may then skip it."""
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

    def count(self, part: Part, on_progress: Callable[[], None]) -> None:
        part.amount, part.recovered_count, part.recovered_names = Amount(), 0, []
        deletions = self._count_keys(part, on_progress)
        groups = group_deletions(
            (ClassifiedDeletion(deletion, KeyStatus.STILL_DELETED) for deletion in deletions),
            self.source.names,
        )
        part.deleted_count = sum(group.deleted_count for group in groups)
        # Messages suggest an --at just before `deleted_us`, and that must not be before the first claim.
        part.deleted_us = 0
        if groups and groups[-1].last_us > self.first_claim_us:
            part.deleted_us = max(groups[-1].first_us, self.first_claim_us + 1)

    def _count_keys(self, part: Part, on_progress: Callable[[], None]) -> Iterator[Deletion]:
        """Add each key to the part's amounts, and yield the deletions of the keys that get no object."""
        for history in self.histories(part.scope):
            if self.at_us is None:
                self._count_recent_changes(part, history)  # first, as `versions` depends on it
            objects_before = part.amount.objects
            part.amount.add(self.versions(history, part))
            gets_no_object = part.amount.objects == objects_before
            if gets_no_object:
                gap = gap_around(history.spans, self.at_us)
                if stored_us := gap.next_stored_us:  # the key gets an object at a later time
                    part.next_stored_us = min(part.next_stored_us or stored_us, stored_us)
                if not history.current(self.at_us) and (deletion := last_deletion(history, self.at_us)):
                    yield deletion
            self.on_key(part, history)
            on_progress()

    def _count_recent_changes(self, part: Part, history: History) -> None:
        """Note when the key last changed, and count it if a full restore would recover something of it."""
        changed_us = last_change_us(history)
        part.changed_us = max(part.changed_us, changed_us)
        if changed_us <= self.covered_us:
            return
        if any(version.recovered for version in versions_since(history, self.covered_us)):
            part.recovered_count += 1
            if len(part.recovered_names) < MAX_NAMED:
                part.recovered_names.append(self.source.names.label(history.name))


def _is_unknown_bucket(part: Part, settings: SettingsHistory) -> bool:
    return settings.is_empty and not part.amount.versions
