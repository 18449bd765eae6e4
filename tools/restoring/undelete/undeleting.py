"""`atoll backup restore --undelete`: brings back the files that were deleted last.

Everything here comes from the backup, not from the live cluster. "Now" means the restored time.
"""

from collections.abc import Callable, Iterator, Sequence

from atoll.errors import AtollError, Conflict, NotFound
from peer.services.backup.target.records import VersionDescription
from tools.clikit.output import count_text
from tools.restoring.formatting import human_time
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.bucket_states import (
    choose_settings,
    last_settings_if_changed,
    settings_at_deletion,
)
from tools.restoring.reading.deletions import Deletion, last_deletion
from tools.restoring.undelete.deletion_groups import (
    MINUTE_US,
    NO_BUCKET,
    BucketId,
    DeletionGroup,
    choose_group,
    may_be_meant,
)
from tools.restoring.undelete.deletion_scan import DeletionScan
from tools.restoring.undelete.undelete_advice import UndeleteAdvice


class Undeletion:
    def __init__(self, plan: RestorePlan, now_us: int, on_progress: Callable[[], None]) -> None:
        """Choose a group, and add it to the plan. `now_us` is the real time, to notice dates in the future.

        The plan has exactly one part, whose `amount` has counted what a restore without --undelete would send."""
        self._plan, self._part = plan, plan.parts[0]
        self._scope = self._part.scope
        self._bucket_states = [
            state
            for state in plan.bucket_states(self._scope.bucket)
            if plan.at_us is None or state.from_us <= plan.at_us
        ]
        """The settings that buckets of this name have had up to now, oldest first."""
        scan = DeletionScan(plan, self._scope, self._bucket_states, on_progress)
        self._last_deletion_us = max((group.last_us for group in scan.groups), default=0)

        occupied_bucket = self._occupied_bucket()
        self.group = choose_group(scan.groups, occupied_bucket)
        """The latest group, unless undoing it would mix an earlier bucket's files into the occupied bucket."""
        self._restored_bucket_id = NO_BUCKET
        if self._bucket_states:
            # The bucket may be gone, and have to be created. Usually it gets its last settings.
            settings = choose_settings(self._bucket_states, self.group, occupied_bucket)
            self._part.settings, self._restored_bucket_id = settings.description, settings.bucket_id

        self.replaced = self._worth_naming(scan.replaced)
        """Recent deletions that are not undone because their keys have another content now."""
        self._other_groups = [
            group for group in reversed(scan.groups) if group != self.group and group.deleted_count
        ]
        self.other_likely_groups = [
            group for group in self._other_groups if may_be_meant(group, self.group, now_us)
        ]
        """The other groups that the user may have meant, for example because they are larger than the chosen one."""

        if self.group and self.group.deleted_count:  # some of its files are still deleted
            self._add_to_plan(self.group, on_progress)
        is_folder_or_key = bool(self._scope.name)
        if is_folder_or_key and not self._part.amount.versions and not scan.groups:
            raise NotFound(f"the backup has no object or folder {self._scope}, of any time that it keeps")

    def _occupied_bucket(self) -> BucketId:
        """Return the bucket that has the name now if it has objects in the scope, and otherwise NO_BUCKET."""
        if not self._bucket_states:
            return NO_BUCKET
        last_state = self._bucket_states[-1]
        exists_now = last_state.covers(self._plan.at_us)
        return last_state.bucket_id if exists_now and self._part.amount.objects else NO_BUCKET

    def _worth_naming(self, deletions: Sequence[Deletion]) -> list[Deletion]:
        """Drop the deletions from well before the chosen group, and those from before the backup was first complete."""
        since_us = self.group.first_us - MINUTE_US if self.group else 0
        earliest_restorable_us = self._plan.first_claim_us
        return [
            deletion for deletion in deletions if deletion.time_us > max(since_us, earliest_restorable_us)
        ]

    def _add_to_plan(self, group: DeletionGroup, on_progress: Callable[[], None]) -> None:
        self._require_tenant(group, self._part.settings)
        self._part.undeleted = group
        self._plan.count(self._part, on_progress)  # updates the part's amount, now with the group's files

    def _require_tenant(self, group: DeletionGroup, settings: VersionDescription | AtollError) -> None:
        """Demand --tenant if it is unclear which tenant should get the files (CATALOG-3).

        Without that option, they go to the tenant in `settings`. Say that tenant A deleted the files, and the bucket was
        then given to B. B never had them, and must not get them by accident."""
        if self._plan.tenant or not isinstance(settings, VersionDescription):
            return
        to_compare = [
            settings_then for settings_then, _time_us in settings_at_deletion(self._bucket_states, group)
        ]
        # The restored settings are not always the bucket's last ones, so the change of tenant may also come after them.
        if last := last_settings_if_changed(self._bucket_states, settings):
            to_compare.append(last.description)
        if any(other.state["tenant"] != settings.state["tenant"] for other in to_compare):
            raise Conflict(
                f"bucket {self._scope.bucket!r} was given to another tenant after these files were deleted;"
                " say with --tenant NAME who gets them, and perhaps restore --into a new bucket"
            )

    def count_late_deletions(self) -> int:
        """List the scope again, and count the deletions that the backup has copied since the group was chosen."""
        if self._plan.at_us is not None:  # a past state does not change
            return 0
        count = 0
        for history in self._plan.histories(self._scope):  # one for each key
            if deletion := last_deletion(history, at_us=None):
                is_still_deleted = deletion.successor is None
                if is_still_deleted and deletion.time_us > self._last_deletion_us:
                    count += 1
        return count

    def summary_lines(self) -> Iterator[str]:
        if (group := self.group) and group.deleted_count:
            already_back = (
                f", and {group.restored_count:,} that came back since" if group.restored_count else ""
            )
            yield f"  with {count_text(group.deleted_count, 'file')} deleted on {human_time(group.last_us)}{already_back}"

    def left_out_lines(self, from_options: Sequence[str]) -> Iterator[str]:
        """List the deleted files that are not restored, with the commands to get them (UNDELETE-2)."""
        advice = UndeleteAdvice(
            self._plan, self._scope, self._bucket_states, self._restored_bucket_id, from_options
        )
        unlikely_groups = [group for group in self._other_groups if group not in self.other_likely_groups]
        yield from advice.group_lines([*self.other_likely_groups, *unlikely_groups])
        yield from advice.replaced_lines(self.replaced, self.group)
