"""`atoll backup restore --undelete`: brings back the files that were deleted last.

Deletions in adjacent minutes form a **group**, which usually is one accident. This module reads the deletions in the
requested bucket or folder, lets `deletions` choose one group, and adds that to the restore's plan. For the deleted files
that it leaves out, it produces the commands that would restore them.

A bucket is identified by its creation time, because the backup may also hold earlier buckets of the same name.
"""

from __future__ import annotations

import heapq
import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from peer.backup.target.names import Record, folder_of, key_of
from peer.backup.target.records import VersionDescription
from peer.errors import Conflict, NotFound
from tools.clikit.common_options import cluster_options
from tools.clikit.output import count_text
from tools.clikit.parallel import pages
from tools.restoring.deletions import (
    MINUTE_US,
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
)
from tools.restoring.formatting import exact_time, human_time, key_label
from tools.restoring.grants import states_to_compare
from tools.restoring.plan import Part, RestorePlan, Scope, derived_bucket_name

MAX_COMMANDS = 5


class Undeletion:
    """Constructing it adds the chosen group to the plan, which has exactly one part."""

    def __init__(self, plan: RestorePlan, now_us: int, on_progress: Callable[[], None]) -> None:
        self._plan, self._on_progress = plan, on_progress
        self._scope = (part := plan.parts[0]).scope
        states = plan.bucket_states(self._scope.bucket)
        self._states = [state for state in states if plan.at_us is None or state.from_us <= plan.at_us]
        self._bucket_created_us = self._states[-1].created_us if self._states else 0
        self._name_was_reused = any(state.created_us != self._bucket_created_us for state in self._states)
        self.replaced: list[Deletion] = []
        """The latest deletions that are not undone because their keys have other objects now."""

        groups = group_deletions(self._classified_deletions())
        self._last_deletion_us = max((group.last_us for group in groups), default=0)
        self.group = self._choose_group_and_settings(part, groups)

        # Note what is left out. Keys that were deleted well before the group, and then reused, are not worth naming.
        since_us = self.group.first_us - MINUTE_US if self.group else 0
        self.replaced = [
            deletion for deletion in self.replaced if deletion.time_us > max(since_us, plan.first_claim_us)
        ]
        self._other_groups = [group for group in reversed(groups) if group != self.group and group.deleted]
        self.may_be_meant = [group for group in self._other_groups if may_be_meant(group, self.group, now_us)]
        """The groups that are left out, although the user may have meant them."""

        if self.group and self.group.deleted:
            self._require_tenant(self.group, part.bucket)
            part.undeleted = self.group
            plan.count(part, on_progress)
        if self._scope.name and not (part.amount.versions or groups):
            raise NotFound(f"the backup has no object or folder {self._scope}, of any time that it keeps")

    def _choose_group_and_settings(self, part: Part, groups: Sequence[DeletionGroup]) -> DeletionGroup | None:
        """Return the group to undo, and give the part the settings of that group's bucket."""
        is_in_use = part.amount.objects and self._states and self._states[-1].covers(self._plan.at_us)
        used_bucket_us = self._bucket_created_us if is_in_use else 0
        group = choose_group(groups, used_bucket_us)
        if self._states:
            settings = choose_settings(self._states, group, used_bucket_us)
            part.bucket, self._bucket_created_us = settings.description, settings.created_us
        return group

    def _classified_deletions(self) -> Iterator[tuple[Deletion, KeyStatus, int]]:
        """Yield each key's last deletion, what has happened to the key since, and the creation time of its bucket."""
        for page in pages(self._last_deletions()):
            # File names usually suffice. A version's record, the file with its metadata, is read only to learn whether a
            # new version has the same content as the deleted one, or which bucket of this name the key was in.
            records = [
                deletion.record for deletion in page if self._name_was_reused or _has_new_version(deletion)
            ]
            records += [
                deletion.successor for deletion in page if deletion.successor and _has_new_version(deletion)
            ]
            results = zip(records, self._plan.source.describe(records), strict=True)
            states = {
                record: result.state for record, result in results if isinstance(result, VersionDescription)
            }
            for deletion in page:
                created_us = states.get(deletion.record, {}).get("bucket_created_us", self._bucket_created_us)
                if (status := _key_status(deletion, states)) is KeyStatus.REPLACED:
                    self._add_replaced(deletion)
                yield deletion, status, created_us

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
                self._add_replaced(removal)
            self._on_progress()

    def _require_tenant(self, group: DeletionGroup, bucket: object) -> None:
        """Demand --tenant if the bucket changed hands since: its new tenant never had the deleted files (CATALOG-3)."""
        if self._plan.tenant or not isinstance(bucket, VersionDescription):
            return
        for other, _ in states_to_compare(self._states, bucket, group, None):
            if other.state["tenant"] != bucket.state["tenant"]:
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
        if (group := self.group) and group.deleted:
            restored = f", and {group.restored:,} that came back since" if group.restored else ""
            yield f"  with {count_text(group.deleted, 'file')} deleted on {human_time(group.last_us)}{restored}"

    def left_out_lines(self, from_options: Sequence[str]) -> Iterator[str]:
        """List the deleted files that are not restored, with the commands to get them (UNDELETE-2). `from_options` are the
        command line options that open this backup."""
        unlikely = (group for group in self._other_groups if group not in self.may_be_meant)
        reachable = [
            group
            for group in (*self.may_be_meant, *unlikely)
            if self._at_us_for(group) >= self._plan.first_claim_us
        ]
        for group in (shown := reachable[:MAX_COMMANDS]):
            yield (
                f"not restored: {count_text(group.deleted, 'file')} deleted on {human_time(group.last_us)}; for these,"
                " run:"
            )
            yield _restore_command(self._arguments_for(group), from_options)
        if rest := sum(group.deleted for group in self._other_groups) - sum(group.deleted for group in shown):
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
        """Return an --at for which this group is the latest. It must be before the removal of the bucket, although
        deletions may be dated after that."""
        ends = [state.until_us for state in self._states if state.created_us == group.bucket_created_us]
        return min(group.last_us, ends[-1] - 1) if ends and ends[-1] else group.last_us

    def _arguments_for(self, group: DeletionGroup) -> list[str]:
        """Return the arguments of a restore that undoes this group, limited to the key or folder that contains it.

        It goes into a spare bucket if it would undo a later change, or if the files were in another bucket of this name."""
        scope, time_us = self._scope, self._at_us_for(group)
        name = (group.prefix or b"").decode(errors="ignore")
        key_history = self._plan.source.history(folder_of(scope.bucket, name.encode()))
        is_key = group.deleted == 1 and key_history.files > 0 and not name.endswith("/")
        name = name if is_key else max(name[: name.rfind("/") + 1], scope.name, key=len)
        histories = self._plan.histories(Scope(scope.bucket, name, folder=not is_key))
        into = f"{scope.destination}/{scope.destination_key(name)}" if scope.new_name else scope.into
        is_other_bucket = group.bucket_created_us != self._bucket_created_us
        if is_other_bucket or any(is_stored_again(history, time_us) for history in histories):
            into = self._spare_bucket(time_us)
        arguments = [f"{scope.bucket}/{name}", "--undelete", "--at", exact_time(time_us)]
        return [*arguments, *(["--into", into] if into else []), *self._tenant_option]


def _restore_command(arguments: Sequence[str], from_options: Sequence[str]) -> str:
    return "  " + shlex.join(["atoll", "backup", "restore", *arguments, *from_options, *cluster_options()])


def _has_new_version(deletion: Deletion) -> bool:
    return deletion.successor is not None and deletion.successor.version != deletion.record.version


def _key_status(deletion: Deletion, states: dict[Record, dict[str, Any]]) -> KeyStatus:
    if deletion.successor is None:
        return KeyStatus.STILL_DELETED
    old_etag, new_etag = (
        states.get(record, {}).get("etag") for record in (deletion.record, deletion.successor)
    )
    return KeyStatus.REPLACED if _has_new_version(deletion) and old_etag != new_etag else KeyStatus.RESTORED
