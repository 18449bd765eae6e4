"""Lists the deleted files that `restore --undelete` leaves out, with commands that would restore them (UNDELETE-2).

`--undelete` undoes only the latest group up to its --at. So two kinds of files are left out: those of other groups, and
those whose key has another content by now.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from tools.clikit.common_options import cluster_options
from tools.clikit.output import count_text
from tools.restoring.formatting import exact_time, human_time
from tools.restoring.parts import Scope, derived_bucket_name
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.bucket_states import BucketState
from tools.restoring.reading.deletions import Deletion, is_stored_again
from tools.restoring.undelete.deletion_groups import BucketId, DeletionGroup

MAX_COMMANDS = 5


@dataclass(frozen=True, slots=True)
class UndeleteAdvice:
    plan: RestorePlan
    scope: Scope
    bucket_states: Sequence[BucketState]
    restored_bucket_id: BucketId
    from_options: Sequence[str]

    def group_lines(self, groups: Sequence[DeletionGroup]) -> Iterator[str]:
        """Yield a command for each of the first groups, and one that lists the files of the rest."""
        reachable = [group for group in groups if self._at_us_for(group) >= self._earliest_at_us]
        shown = reachable[:MAX_COMMANDS]
        for group in shown:
            yield (
                f"not restored: {count_text(group.deleted_count, 'file')} deleted on {human_time(group.last_us)}; for these,"
                " run:"
            )
            yield self._restore_command(self._arguments_for(group))
        rest = sum(group.deleted_count for group in groups) - sum(group.deleted_count for group in shown)
        if rest:
            yield f"not restored: {count_text(rest, 'file')} deleted at other times; undelete them by name, from this list:"
            yield f"  {shlex.join(['atoll', 'backup', 'ls', '-r', str(self.scope), *self.from_options])}"

    def replaced_lines(
        self, deletions: Sequence[Deletion], undone_group: DeletionGroup | None
    ) -> Iterator[str]:
        """For the first deletions whose keys have another content now, yield commands that restore a copy elsewhere."""
        names = self.plan.source.names
        for deletion in deletions[:MAX_COMMANDS]:
            path_in_backup = deletion.record.folder
            bucket, key, is_complete = names.key_of(path_in_backup)
            name = key.decode(errors="ignore")
            if not is_complete:  # the path has only the beginning of a very long key
                name = _parent_folder(name)
            yield (
                f"not restored: what {names.label(path_in_backup)} was until {human_time(deletion.time_us)}, as it has"
                " another content now; for a copy, run:"
            )
            # The object is known to have existed at `existed_us`.
            at = exact_time(max(deletion.existed_us, self._earliest_at_us))
            yield self._restore_command(
                [f"{bucket}/{name}", "--at", at, "--into", self._spare_bucket(deletion.time_us)]
            )
        if len(deletions) > MAX_COMMANDS:
            at = exact_time(undone_group.first_us - 1) if undone_group else "TIME"
            yield f"more deleted files have another content now; to get them all, restore with --at {at} --into a new bucket"

    @property
    def _earliest_at_us(self) -> int:
        """The time at which the backup was first complete. A restore refuses an earlier --at."""
        return self.plan.first_claim_us

    def _at_us_for(self, group: DeletionGroup) -> int:
        """Return an --at for which this group is the latest, and at which its bucket still exists.

        The backup may notice a deletion only after the bucket was removed. The deletion is then dated that late, too."""
        ends = [state.until_us for state in self.bucket_states if state.bucket_id == group.bucket_id]
        removed_us = ends[-1] if ends else 0  # 0: the bucket was not removed
        return min(group.last_us, removed_us - 1) if removed_us else group.last_us

    def _arguments_for(self, group: DeletionGroup) -> list[str]:
        at_us = self._at_us_for(group)
        narrowed = self._narrowest_scope(group)
        histories = self.plan.histories(narrowed)  # one for each key
        is_other_bucket = group.bucket_id != self.restored_bucket_id
        # A restore with --at would also revert the files that were stored again since. It must not, and it must not mix
        # the files of two buckets either.
        if is_other_bucket or any(is_stored_again(history, at_us) for history in histories):
            into = self._spare_bucket(at_us)
        else:
            into = self._same_destination(narrowed.name)
        arguments = [f"{narrowed.bucket}/{narrowed.name}", "--undelete", "--at", exact_time(at_us)]
        return [*arguments, "--into", into] if into else arguments

    def _narrowest_scope(self, group: DeletionGroup) -> Scope:
        """Return the group's only deleted key, or else the folder that contains all of them."""
        bucket = self.scope.bucket
        common_prefix = (group.prefix or b"").decode(errors="ignore")
        is_key_in_backup = self.plan.source.history_of(bucket, common_prefix).files > 0
        if group.deleted_count == 1 and is_key_in_backup and not common_prefix.endswith("/"):
            return Scope(bucket, common_prefix, folder=False)
        # The longer name is the narrower one, so this is never wider than what the user asked for.
        return Scope(bucket, max(_parent_folder(common_prefix), self.scope.name, key=len))

    def _same_destination(self, name: str) -> str:
        """Return the --into that sends `name` where the user's own command would have sent it, or "" if none is needed.

        If the user restored `docs/a/` --into `copy/b/`, then `a/x/` needs `copy/b/x/`."""
        scope = self.scope
        into_has_path = bool(scope.new_name)
        return f"{scope.destination}/{scope.destination_key(name)}" if into_has_path else scope.into

    def _spare_bucket(self, time_us: int) -> str:
        """Return a name for a new bucket, such as `photos-deleted-202601311830`."""
        return derived_bucket_name(
            self.scope.destination, "deleted-" + re.sub(r"\D", "", exact_time(time_us))[:12]
        )

    def _restore_command(self, arguments: Sequence[str]) -> str:
        tenant_option = ["--tenant", self.plan.tenant] if self.plan.tenant else []
        options = [*tenant_option, *self.from_options, *cluster_options()]
        return "  " + shlex.join(["atoll", "backup", "restore", *arguments, *options])


def _parent_folder(key: str) -> str:
    return key[: key.rfind("/") + 1]
