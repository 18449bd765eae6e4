"""Warns and asks the user when a restore reads a backup that was still catching up with its cluster (BACKUP-7).

Such a backup has some of the last changes and lacks others. After its exact time, a state may mix files of different times.
Its covered time equals the exact time, or is later. A full restore distrusts what happened after the covered time: it
recovers files (`reading.recovering`), and withholds new access (`access.grants`).
"""

import shlex
from collections.abc import Iterator, Sequence

from tools.clikit.common_options import cluster_options
from tools.clikit.exits import UnsafeRefusal
from tools.clikit.output import count_text
from tools.clikit.session import can_ask, confirm
from tools.restoring.access.grants import LateGrants
from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.formatting import at_option, human_time, join_names
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.undelete.deletion_groups import MINUTE_US

MAX_ROLLBACK_COMMANDS = 10


class LaggingBackup:
    """For a full restore of the newest state. Constructing it removes the withheld access from the plan. If the backup
    had caught up, its methods yield nothing."""

    def __init__(self, plan: RestorePlan, earliest_us: int, now_us: int, from_options: Sequence[str]) -> None:
        """`earliest_us` is the earliest possible --at."""
        self._plan, self._earliest_us = plan, earliest_us
        self._is_dated_in_future = plan.last_claim_us > now_us + MINUTE_US
        self._from_options, self._cluster_options = from_options, cluster_options()
        self.declined_recovery_warnings: list[str] = []
        """A warning for each bucket in which the user has declined the recovery of files."""
        self._grants = LateGrants(plan)
        self._grants.withhold()
        self._inexact_parts = [part for part in plan.parts if self._is_inexact(part)]
        self._recovering_parts = [
            part for part in plan.parts if part.recovered_count and not _has_new_name(part)
        ]

    def _is_inexact(self, part: Part) -> bool:
        """Return whether the bucket changed after the covered time, or after its own exact time."""
        covered_us = self._plan.covered_us
        return part.changed_us > min(covered_us, self._plan.cover.exact_for(part.scope.bucket) or covered_us)

    def recovered_file_lines(self) -> Iterator[str]:
        for part in self._recovering_parts:
            yield from (f"  to recover: {name}" for name in part.recovered_names)
            if rest := part.recovered_count - len(part.recovered_names):
                yield f"  and {rest:,} more in {part.scope.bucket}; --dry-run lists all"

    def caveats(self) -> Iterator[Caveat]:
        plan, cover, covered_time = self._plan, self._plan.cover, [self._plan.covered_us]
        if buckets := sorted({part.scope.bucket for part in self._inexact_parts}):
            kind = CaveatKind.INEXACT if cover.exact_us >= self._earliest_us else CaveatKind.NEVER_EXACT
            yield Caveat(kind, [cover.exact_us], buckets)
            if self._is_dated_in_future:
                yield Caveat(CaveatKind.DATED_IN_FUTURE)
        # If a key never stops changing, the exact time cannot advance. After a while the cluster advances the covered time
        # without it (COVER-3), so a renamed file may be missing even before the covered time.
        if 0 < cover.exact_us < cover.covered_us:
            yield Caveat(CaveatKind.OUTRUN, covered_time)
        if plan.backup_has_changed:
            yield Caveat(CaveatKind.WRITTEN_DURING_RESTORE, [max(cover.exact_us, self._earliest_us)])
        if plan.recovered_buckets:
            yield Caveat(CaveatKind.BUCKETS_RECOVERED, covered_time, plan.recovered_buckets)
        if files := sum(part.recovered_count for part in self._recovering_parts):
            yield Caveat(CaveatKind.FILES_RECOVERED, covered_time, files=files)
        if self._grants.withheld:
            yield Caveat(CaveatKind.GRANTS_WITHHELD, covered_time, self._grants.withheld)
        if self._grants.kept:
            yield Caveat(CaveatKind.GRANTS_KEPT, covered_time, self._grants.kept)

    def confirm_recovery(self) -> None:
        """Ask before deleted files come back where others may read them. Call this before anything is written.

        If the user declines for a bucket, it is restored without those files. A script cannot answer for a bucket, so
        without --yes it stops."""
        late_access_changes = self._grants.kept  # they are restored, and may let new people read
        if late_access_changes:
            confirm(f"Restore {join_names(late_access_changes)} all the same?")
        for part in self._recovering_parts:
            if late_access_changes or part.scope.bucket in self._grants.shared_buckets:
                self._ask_to_recover(part)

    def _ask_to_recover(self, part: Part) -> None:
        bucket = part.scope.bucket
        try:
            confirm(
                f"A share, link, policy or new account may show {bucket} to others."
                f" Recover {count_text(part.recovered_count, 'file')} there?"
            )
        except UnsafeRefusal:  # the answer is no, or nobody can be asked
            if not can_ask():
                raise
            self._plan.skip_recovery(part)
            command = shlex.join(["atoll", "backup", "get", f"{bucket}/", bucket, *self._from_options])
            at = at_option(max(self._plan.covered_us, self._earliest_us))
            self.declined_recovery_warnings.append(
                f"this run recovers nothing in {bucket}; to look at those files: {command} {at}"
            )

    def consistent_state_commands(self) -> Iterator[str]:
        """Yield the commands that put a restored bucket back to its exact time. That matters if its files must be
        consistent with one another, as those of a database must."""
        for part in self._inexact_parts[:MAX_ROLLBACK_COMMANDS]:
            bucket = part.scope.bucket
            exact_us = self._plan.cover.exact_for(bucket)
            if exact_us >= max(self._earliest_us, part.created_us) and not _has_new_name(part):
                command = ["atoll", "backup", "restore", bucket, *at_option(exact_us).split(), "--delete"]
                yield (
                    f"if the files of {bucket} belong together, put it back to {human_time(exact_us)},"
                    " before anything uses it:"
                )
                yield f"  {shlex.join([*command, *self._from_options, *self._cluster_options])}"


def _has_new_name(part: Part) -> bool:
    """Return whether this is a deleted bucket that is recovered under a new name, because its own is in use. It has
    a caveat of its own, and nobody has access to it, so its files need no list and no question."""
    return bool(part.scope.into)


def missing_rename_notes(plan: RestorePlan) -> Iterator[str]:
    """Warn that renamed files may be missing from a restore of one bucket or folder.

    Such a restore recovers nothing. Its `recovered_count` is the number of files that a full restore would recover."""
    earliest_us = plan.first_claim_us
    at = at_option(max(plan.covered_us, earliest_us))
    for part in plan.parts:
        if part.scope.is_single_key:
            continue
        if part.recovered_count:
            yield (
                f"the backup may lack the new names of files that were renamed after {human_time(plan.covered_us)}. Deleted"
                f" or replaced since: {count_text(part.recovered_count, 'file')}, such as {part.recovered_names[0]}; for the"
                f" state before, give {at}"
            )
        elif part.changed_us > plan.covered_us:
            yield (  # `at` is the option, "--at TIME", with which those files appear under their old names
                f"the backup was still copying {part.scope}, so files that were stored or moved there after"
                f" {human_time(plan.covered_us)} may be missing; moved ones have their old names {at}"
            )
