"""What a restore of everything says and asks if the backup was still catching up when it ended (BACKUP-7)."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence

from tools.clikit.common_options import cluster_options
from tools.clikit.exits import UnsafeRefusal
from tools.clikit.output import count_text
from tools.clikit.session import can_ask, confirm
from tools.restoring.caveats import Caveat, CaveatKind
from tools.restoring.formatting import at_option, listed, when
from tools.restoring.grants import LateGrants
from tools.restoring.plan import MINUTE_US, Part, RestorePlan

MAX_BUCKETS = 10


class LaggingBackup:
    def __init__(self, plan: RestorePlan, first_us: int, now_us: int, reading: Sequence[str]) -> None:
        """`first_us`: the earliest --at. `reading`: the options that open the backup."""
        self._plan, self._first_us = plan, first_us
        self._is_in_future = plan.claimed_us > now_us + MINUTE_US
        self._reading, self._cluster = reading, cluster_options()
        self.declined: list[str] = []
        """Warnings for the buckets in which the user wants nothing recovered."""
        self._grants = LateGrants(plan)
        self._unsure = [part for part in plan.parts if self._is_unsure(part)]
        self._recovering = [part for part in plan.parts if part.removed and not part.scope.into]

    def _is_unsure(self, part: Part) -> bool:
        covered_us = self._plan.covered_us
        return part.changed_us > min(covered_us, self._plan.cover.exact_for(part.scope.bucket) or covered_us)

    def names(self) -> Iterator[str]:
        for part in self._recovering:
            yield from (f"  to recover: {name}" for name in part.removed_names)
            if more := part.removed - len(part.removed_names):
                yield f"  and {more:,} more in {part.scope.bucket}; --dry-run lists all"

    def caveats(self) -> Iterator[Caveat]:
        plan, cover, since = self._plan, self._plan.cover, [self._plan.covered_us]
        if unsure := sorted({part.scope.bucket for part in self._unsure}):
            kind = CaveatKind.INEXACT if cover.exact_us >= self._first_us else CaveatKind.NEVER_EXACT
            yield Caveat(kind, [cover.exact_us], unsure)
            if self._is_in_future:
                yield Caveat(CaveatKind.DATED_IN_FUTURE)
        if 0 < cover.exact_us < cover.covered_us:  # COVER-3
            yield Caveat(CaveatKind.OUTRUN, since)
        if plan.is_in_use:
            yield Caveat(CaveatKind.WRITTEN_MEANWHILE, [max(cover.exact_us, self._first_us)])
        if plan.recovered_buckets:
            yield Caveat(CaveatKind.BUCKETS_RECOVERED, since, plan.recovered_buckets)
        if removed := sum(part.removed for part in self._recovering):
            yield Caveat(CaveatKind.FILES_RECOVERED, since, files=removed)
        if self._grants.withheld:
            yield Caveat(CaveatKind.GRANTS_WITHHELD, since, self._grants.withheld)
        if self._grants.kept:
            yield Caveat(CaveatKind.GRANTS_KEPT, since, self._grants.kept)

    def ask(self) -> None:
        """Before anything is written."""
        if (kept := self._grants.kept) and can_ask():
            confirm(f"Restore {listed(kept)} all the same?")
        for part in self._recovering:
            bucket = part.scope.bucket
            try:
                if bucket in self._grants.shared or kept:
                    confirm(
                        f"A share, link, policy or new account may show {bucket} to others."
                        f" Recover {count_text(part.removed, 'file')} there?"
                    )
            except UnsafeRefusal:
                if not can_ask():
                    raise
                self._plan.apply_removals(part)
                get = shlex.join(["atoll", "backup", "get", f"{bucket}/", bucket, *self._reading])
                at = at_option(max(self._plan.covered_us, self._first_us))
                self.declined.append(
                    f"this run recovers nothing in {bucket}; to look at those files: {get} {at}"
                )

    def ways_back(self) -> Iterator[str]:
        """The commands that put a restored bucket into its last exact state."""
        for part in self._unsure[:MAX_BUCKETS]:
            bucket = part.scope.bucket
            exact_us = self._plan.cover.exact_for(bucket)
            if exact_us >= max(self._first_us, part.created_us) and not part.scope.into:
                restore = ["atoll", "backup", "restore", bucket, *at_option(exact_us).split(), "--delete"]
                yield f"if the files of {bucket} belong together, put it back to {when(exact_us)}, before anything uses it:"
                yield f"  {shlex.join([*restore, *self._reading, *self._cluster])}"


def missing_renames(plan: RestorePlan) -> Iterator[str]:
    """The note for a restore of a part, which recovers nothing."""
    at = at_option(max(plan.covered_us, plan.first_us))
    for part in plan.parts:
        if part.removed and part.scope.folder:
            yield (
                f"the backup may lack the new names of files that were renamed after {when(plan.covered_us)}. Deleted"
                f" or replaced since: {count_text(part.removed, 'file')}, such as {part.removed_names[0]}; for the state"
                f" before, give {at}"
            )
        elif part.scope.folder and part.changed_us > plan.covered_us:
            yield (
                f"the backup was still copying {part.scope}, so files that were stored or moved there after"
                f" {when(plan.covered_us)} may be missing; moved ones have their old names {at}"
            )
