"""`atoll backup restore --undelete`: brings back the files that were deleted last.

Deletions in adjacent minutes form a **group**, which usually is one accident. This module reads the deletions in the
requested bucket or folder, picks a group (usually the latest), and adds that to the restore's plan. For the deleted files
that it leaves out, it produces the commands that would restore them.

The backup may also hold earlier buckets of the same name. A `bucket_id`, which is a creation time, tells them apart. A
`Deletion` has the `record` (the metadata file) of the deleted object, and that of its `successor` if the key was reused.
"""

from __future__ import annotations

import heapq
import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from peer.backup.target.names import Record, key_of
from peer.backup.target.records import VersionDescription
from peer.errors import Conflict, NotFound
from tools.clikit.common_options import cluster_options
from tools.clikit.output import count_text
from tools.clikit.parallel import pages
from tools.restoring.deletions import (
    MINUTE_US,
    NO_BUCKET,
    ClassifiedDeletion,
    Deletion,
    DeletionGroup,
    KeyStatus,
    choose_group,
    choose_settings,
    group_deletions,
    is_stored_again,
    last_deletion,
    may_be_meant,
    removal_of_newest_version,
    settings_at_deletion,
)
from tools.restoring.formatting import exact_time, human_time, key_label
from tools.restoring.grants import last_settings_if_changed
from tools.restoring.plan import RestorePlan, Scope, derived_bucket_name

MAX_COMMANDS = 5


class Undeletion:
    """Constructing it adds the chosen group to the plan, which has exactly one part."""

    def __init__(self, plan: RestorePlan, now_us: int, on_progress: Callable[[], None]) -> None:
        self._plan, self._on_progress = plan, on_progress
        self._scope = (part := plan.parts[0]).scope
        self._bucket_states = [
            state
            for state in plan.bucket_states(self._scope.bucket)
            if plan.at_us is None or state.from_us <= plan.at_us
        ]
        """The settings of all buckets of this name up to the restored time, oldest first."""
        last_bucket_id = self._bucket_states[-1].bucket_id if self._bucket_states else NO_BUCKET
        self._name_was_reused = any(state.bucket_id != last_bucket_id for state in self._bucket_states)
        self.replaced: list[Deletion] = []
        """The latest deletions that are not undone because their keys have other objects now."""

        groups = group_deletions(
            self._classified_deletions(last_bucket_id)
        )  # this also fills `self.replaced`
        self._last_deletion_us = max((group.last_us for group in groups), default=0)
        # If the present bucket has objects in the scope, the files of an earlier bucket must not be mixed in.
        bucket_exists = bool(self._bucket_states) and self._bucket_states[-1].covers(plan.at_us)
        occupied_bucket = last_bucket_id if bucket_exists and part.amount.objects else NO_BUCKET
        self.group = choose_group(groups, occupied_bucket)
        self._restored_bucket_id = NO_BUCKET
        if self._bucket_states:
            settings = choose_settings(self._bucket_states, self.group, occupied_bucket)
            part.settings, self._restored_bucket_id = settings.description, settings.bucket_id

        # Note what is left out. Keys that were deleted well before the group, and then reused, are not worth naming.
        since_us = self.group.first_us - MINUTE_US if self.group else 0
        self.replaced = [
            deletion for deletion in self.replaced if deletion.time_us > max(since_us, plan.first_claim_us)
        ]
        self._other_groups = [
            group for group in reversed(groups) if group != self.group and group.deleted_count
        ]
        self.other_likely_groups = [
            group for group in self._other_groups if may_be_meant(group, self.group, now_us)
        ]
        """The groups that are left out, although the user may have meant them."""

        if self.group and self.group.deleted_count:
            self._require_tenant(self.group, part.settings)
            part.undeleted = self.group
            plan.count(part, on_progress)
        if self._scope.name and not (part.amount.versions or groups):
            raise NotFound(f"the backup has no object or folder {self._scope}, of any time that it keeps")

    def _classified_deletions(self, last_bucket_id: int) -> Iterator[ClassifiedDeletion]:
        """Yield each key's last deletion, with what has happened to the key since, and the bucket that it was in."""
        for page in pages(self._last_deletions()):
            # File names usually suffice. A version's record, the file with its metadata, is read only to learn whether a
            # new version has the same content as the deleted one, or which bucket of this name the key was in.
            records = [
                deletion.record for deletion in page if self._name_was_reused or _has_new_version(deletion)
            ]
            records += [
                deletion.successor for deletion in page if deletion.successor and _has_new_version(deletion)
            ]
            results = zip(records, self._plan.source.read_records(records), strict=True)
            metadata = {
                record: result.state for record, result in results if isinstance(result, VersionDescription)
            }
            for deletion in page:
                bucket_id = metadata.get(deletion.record, {}).get("bucket_created_us", last_bucket_id)
                if (status := _key_status(deletion, metadata)) is KeyStatus.REPLACED:
                    self._add_replaced(deletion)
                yield ClassifiedDeletion(deletion, status, bucket_id)

    def _add_replaced(self, deletion: Deletion) -> None:
        # One more is kept than is printed, which shows whether there are further ones.
        self.replaced = heapq.nlargest(
            MAX_COMMANDS + 1, [*self.replaced, deletion], key=lambda replaced: replaced.time_us
        )

    def _last_deletions(self) -> Iterator[Deletion]:
        for history in self._plan.histories(self._scope):
            if deletion := last_deletion(history, self._plan.at_us):
                yield deletion
            elif removal := removal_of_newest_version(history, self._plan.at_us):
                self._add_replaced(removal)  # the key was never deleted, but fell back to an older version
            self._on_progress()

    def _require_tenant(self, group: DeletionGroup, settings: object) -> None:
        """Demand --tenant if the bucket changed hands since: its new tenant never had the deleted files (CATALOG-3)."""
        if self._plan.tenant or not isinstance(settings, VersionDescription):
            return
        other_settings = [then for then, _ in settings_at_deletion(self._bucket_states, group)]
        if last := last_settings_if_changed(self._bucket_states, settings):
            other_settings.append(last.description)
        for other in other_settings:
            if other.state["tenant"] != settings.state["tenant"]:
                raise Conflict(
                    f"bucket {self._scope.bucket!r} was given to another tenant after these files were deleted;"
                    " say with --tenant NAME who gets them, and perhaps restore --into a new bucket"
                )

    def count_late_deletions(self) -> int:
        """Count the files whose deletion reached the backup only after the group was chosen."""
        if self._plan.at_us is not None:
            return 0
        deletions = (last_deletion(history, None) for history in self._plan.histories(self._scope))
        return sum(
            deletion.time_us > self._last_deletion_us and not deletion.successor
            for deletion in deletions
            if deletion
        )

    def summary_lines(self) -> Iterator[str]:
        if (group := self.group) and group.deleted_count:
            restored = f", and {group.restored_count:,} that came back since" if group.restored_count else ""
            yield f"  with {count_text(group.deleted_count, 'file')} deleted on {human_time(group.last_us)}{restored}"

    def left_out_lines(self, from_options: Sequence[str]) -> Iterator[str]:
        """List the deleted files that are not restored, with the commands to get them (UNDELETE-2). `from_options` are the
        command line options that open this backup."""
        unlikely = (group for group in self._other_groups if group not in self.other_likely_groups)
        reachable = [
            group
            for group in (*self.other_likely_groups, *unlikely)
            if self._at_us_for(group) >= self._plan.first_claim_us
        ]
        for group in (shown := reachable[:MAX_COMMANDS]):
            yield (
                f"not restored: {count_text(group.deleted_count, 'file')} deleted on {human_time(group.last_us)}; for these,"
                " run:"
            )
            yield _restore_command(self._arguments_for(group), from_options)
        if rest := sum(group.deleted_count for group in self._other_groups) - sum(
            group.deleted_count for group in shown
        ):
            yield f"not restored: {count_text(rest, 'file')} deleted at other times; undelete them by name, from this list:"
            yield f"  {shlex.join(['atoll', 'backup', 'ls', '-r', str(self._scope), *from_options])}"
        yield from self._replaced_lines(from_options)

    def _replaced_lines(self, from_options: Sequence[str]) -> Iterator[str]:
        for deletion in self.replaced[:MAX_COMMANDS]:
            # For a very long key, the backup's file names give only the beginning, so the command names its folder.
            bucket, key, is_complete = key_of(deletion.record.folder)
            name = key.decode(errors="ignore")
            name = f"{bucket}/{name if is_complete else name[: name.rfind('/') + 1]}"
            yield (
                f"not restored: what {key_label(deletion.record.folder)} was until {human_time(deletion.time_us)}, as it has"
                " another content now; for a copy, run:"
            )
            at = exact_time(max(deletion.existed_us, self._plan.first_claim_us))
            yield _restore_command(
                [name, "--at", at, "--into", self._spare_bucket(deletion.time_us), *self._tenant_option],
                from_options,
            )
        if len(self.replaced) > MAX_COMMANDS:
            at = exact_time(self.group.first_us - 1) if self.group else "TIME"
            yield f"more deleted files have another content now; to get them all, restore with --at {at} --into a new bucket"

    def _spare_bucket(self, time_us: int) -> str:
        """Return a name such as `photos-deleted-202601311830`."""
        return derived_bucket_name(
            self._scope.destination, "deleted-" + re.sub(r"\D", "", exact_time(time_us))[:12]
        )

    @property
    def _tenant_option(self) -> list[str]:
        return ["--tenant", self._plan.tenant] if self._plan.tenant else []

    def _at_us_for(self, group: DeletionGroup) -> int:
        """Return an --at for which this group is the latest, and at which its bucket still exists.

        A deletion that the backup finds late gets a late date, which can be after the removal of its bucket."""
        ends = [state.until_us for state in self._bucket_states if state.bucket_id == group.bucket_id]
        removed_us = ends[-1] if ends else 0
        return min(group.last_us, removed_us - 1) if removed_us else group.last_us

    def _arguments_for(self, group: DeletionGroup) -> list[str]:
        """Return the arguments of a restore that undoes this group, limited to the key or folder that contains it.

        That restore has an --at, so it would also revert files that were stored again since. If there are any, or if the
        files were in another bucket of this name, it goes into a spare bucket."""
        scope, time_us = self._scope, self._at_us_for(group)
        name = (group.prefix or b"").decode(errors="ignore")
        key_history = self._plan.source.history_of(scope.bucket, name)
        is_key = group.deleted_count == 1 and key_history.files > 0 and not name.endswith("/")
        if not is_key:
            common_folder = name[: name.rfind("/") + 1]
            name = max(common_folder, scope.name, key=len)  # never wider than what the user asked for
        histories = self._plan.histories(Scope(scope.bucket, name, folder=not is_key))
        into = f"{scope.destination}/{scope.destination_key(name)}" if scope.new_name else scope.into
        is_other_bucket = group.bucket_id != self._restored_bucket_id
        if is_other_bucket or any(is_stored_again(history, time_us) for history in histories):
            into = self._spare_bucket(time_us)
        arguments = [f"{scope.bucket}/{name}", "--undelete", "--at", exact_time(time_us)]
        return [*arguments, *(["--into", into] if into else []), *self._tenant_option]


def _restore_command(arguments: Sequence[str], from_options: Sequence[str]) -> str:
    return "  " + shlex.join(["atoll", "backup", "restore", *arguments, *from_options, *cluster_options()])


def _has_new_version(deletion: Deletion) -> bool:
    return deletion.successor is not None and deletion.successor.version != deletion.record.version


def _key_status(deletion: Deletion, metadata: dict[Record, dict[str, Any]]) -> KeyStatus:
    if deletion.successor is None:
        return KeyStatus.STILL_DELETED
    old_etag, new_etag = (
        metadata.get(record, {}).get("etag") for record in (deletion.record, deletion.successor)
    )
    return KeyStatus.REPLACED if _has_new_version(deletion) and old_etag != new_etag else KeyStatus.RESTORED
