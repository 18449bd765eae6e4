"""`atoll backup restore --undelete`: reads the deletions of a part, has `deletions` choose, and names the rest."""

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
    Fate,
    Group,
    choose_group,
    choose_settings,
    grouped,
    is_stored_again,
    last_deletion,
    may_be_meant,
    removed_top,
)
from tools.restoring.formatting import exactly, label_of, when
from tools.restoring.grants import states_to_compare
from tools.restoring.plan import Part, RestorePlan, Scope, sibling_of

MAX_COMMANDS = 5


class Undeletion:
    """The constructor adds the latest group of deletions to the plan's only part."""

    def __init__(self, plan: RestorePlan, now_us: int, counted: Callable[[], None]) -> None:
        self._plan, self._counted = plan, counted
        self._scope = (part := plan.parts[0]).scope
        states = plan.states_of(self._scope.bucket)
        self._states = [state for state in states if plan.at_us is None or state.from_us <= plan.at_us]
        self._bucket_us = self._states[-1].created_us if self._states else 0
        self._name_was_reused = any(state.created_us != self._bucket_us for state in self._states)
        self.replaced: list[Deletion] = []
        """The latest deleted contents whose names have another object now."""
        groups = grouped(self._deletions())
        self._last_us = max((group.last_us for group in groups), default=0)
        self.group = self._choose(part, groups)
        since_us = self.group.first_us - MINUTE_US if self.group else 0
        self.replaced = [one for one in self.replaced if one.time_us > max(since_us, plan.first_us)]
        self._left = [group for group in reversed(groups) if group != self.group and group.deleted]
        self.may_be_meant = [group for group in self._left if may_be_meant(group, self.group, now_us)]
        if self.group and self.group.deleted:
            self._require_tenant(self.group, part.bucket)
            part.undeleted = self.group
            plan.count(part, counted)
        if self._scope.name and not (part.amount.versions or groups):
            raise NotFound(f"the backup has no object or folder {self._scope}, of any time that it keeps")

    def _choose(self, part: Part, groups: Sequence[Group]) -> Group | None:
        """Also gives the part the settings of the group's bucket."""
        is_used = part.amount.objects and self._states and self._states[-1].covers(self._plan.at_us)
        used_us = self._bucket_us if is_used else 0
        group = choose_group(groups, used_us)
        if self._states:
            settings = choose_settings(self._states, group, used_us)
            part.bucket, self._bucket_us = settings.described, settings.created_us
        return group

    def _deletions(self) -> Iterator[tuple[Deletion, Fate, int]]:
        for page in pages(self._last_deletions()):
            # Names tell most fates. Only records tell whether a new version is a copy, and whose bucket a key was in.
            wanted = [one.record for one in page if self._name_was_reused or _has_new_version(one)]
            wanted += [one.successor for one in page if one.successor and _has_new_version(one)]
            read = zip(wanted, self._plan.source.describe(wanted), strict=True)
            states = {record: one.state for record, one in read if isinstance(one, VersionDescription)}
            for deletion in page:
                bucket_us = states.get(deletion.record, {}).get("bucket_created_us", self._bucket_us)
                if (fate := _fate(deletion, states)) is Fate.REPLACED:
                    self._note_replaced(deletion)
                yield deletion, fate, bucket_us

    def _note_replaced(self, deletion: Deletion) -> None:
        self.replaced = heapq.nlargest(
            MAX_COMMANDS + 1, [*self.replaced, deletion], key=lambda one: one.time_us
        )

    def _last_deletions(self) -> Iterator[Deletion]:
        for history in self._plan.folders(self._scope):
            if deletion := last_deletion(history, self._plan.at_us):
                yield deletion
            elif removal := removed_top(history, self._plan.at_us):
                self._note_replaced(removal)
            self._counted()

    def _require_tenant(self, group: Group, bucket: object) -> None:
        """CATALOG-3. Files that one tenant has deleted were never the next one's."""
        if self._plan.tenant or not isinstance(bucket, VersionDescription):
            return
        for other, _ in states_to_compare(self._states, bucket, group, None):
            if other.state["tenant"] != bucket.state["tenant"]:
                raise Conflict(
                    f"bucket {self._scope.bucket!r} was given to another tenant after these files were deleted;"
                    " say with --tenant NAME who gets them, and perhaps restore --into a new bucket"
                )

    def count_late(self) -> int:
        """The files whose deletion has reached the backup only since the group was chosen."""
        if self._plan.at_us is not None:
            return 0
        deletions = (last_deletion(history, None) for history in self._plan.folders(self._scope))
        return sum(one.time_us > self._last_us and not one.successor for one in deletions if one)

    def summary(self) -> Iterator[str]:
        if (group := self.group) and group.deleted:
            again = f", and {group.restored:,} that came back since" if group.restored else ""
            yield f"  with {count_text(group.deleted, 'file')} deleted on {when(group.last_us)}{again}"

    def left_out(self, reading: Sequence[str]) -> Iterator[str]:
        """UNDELETE-2. `reading`: the options that open the backup."""
        others = (group for group in self._left if group not in self.may_be_meant)
        reachable = [
            group for group in (*self.may_be_meant, *others) if self._time_for(group) >= self._plan.first_us
        ]
        for group in (named := reachable[:MAX_COMMANDS]):
            yield f"not restored: {count_text(group.deleted, 'file')} deleted on {when(group.last_us)}; for these, run:"
            yield _restore_command(self._words_for(group), reading)
        if more := sum(group.deleted for group in self._left) - sum(group.deleted for group in named):
            yield f"not restored: {count_text(more, 'file')} deleted at other times; undelete them by name, from this list:"
            yield f"  {shlex.join(['atoll', 'backup', 'ls', '-r', str(self._scope), *reading])}"
        yield from self._replaced_since(reading)

    def _replaced_since(self, reading: Sequence[str]) -> Iterator[str]:
        for deletion in self.replaced[:MAX_COMMANDS]:
            bucket, key, is_whole = key_of(deletion.record.folder)
            name = key.decode(errors="ignore")
            name = f"{bucket}/{name if is_whole else name[: name.rfind('/') + 1]}"
            yield (
                f"not restored: what {label_of(deletion.record.folder)} was until {when(deletion.time_us)}, as it has"
                " another content now; for a copy, run:"
            )
            at = exactly(max(deletion.state_us, self._plan.first_us))
            yield _restore_command(
                [name, "--at", at, "--into", self._spare_bucket(deletion.time_us), *self._tenant], reading
            )
        if len(self.replaced) > MAX_COMMANDS:
            at = exactly(self.group.first_us - 1) if self.group else "TIME"
            yield f"more deleted files have another content now; to get them all, restore with --at {at} --into a new bucket"

    def _spare_bucket(self, time_us: int) -> str:
        return sibling_of(self._scope.destination, "deleted-" + re.sub(r"\D", "", exactly(time_us))[:12])

    @property
    def _tenant(self) -> list[str]:
        return ["--tenant", self._plan.tenant] if self._plan.tenant else []

    def _time_for(self, group: Group) -> int:
        """The --at whose latest group this is. Deletions may be dated after the removal of their bucket."""
        ends = [state.until_us for state in self._states if state.created_us == group.bucket_us]
        return min(group.last_us, ends[-1] - 1) if ends and ends[-1] else group.last_us

    def _words_for(self, group: Group) -> list[str]:
        """A restore of no more than the group's folder, which undoes no later change."""
        scope, time_us = self._scope, self._time_for(group)
        name = (group.prefix or b"").decode(errors="ignore")
        key = self._plan.source.history(folder_of(scope.bucket, name.encode()))
        is_key = group.deleted == 1 and key.files > 0 and not name.endswith("/")
        name = name if is_key else max(name[: name.rfind("/") + 1], scope.name, key=len)
        histories = self._plan.folders(Scope(scope.bucket, name, folder=not is_key))
        into = f"{scope.destination}/{scope.key_for(name)}" if scope.below else scope.into
        is_foreign = group.bucket_us != self._bucket_us
        if is_foreign or any(is_stored_again(history, time_us) for history in histories):
            into = self._spare_bucket(time_us)
        words = [f"{scope.bucket}/{name}", "--undelete", "--at", exactly(time_us)]
        return [*words, *(["--into", into] if into else []), *self._tenant]


def _restore_command(words: Sequence[str], reading: Sequence[str]) -> str:
    return "  " + shlex.join(["atoll", "backup", "restore", *words, *reading, *cluster_options()])


def _has_new_version(deletion: Deletion) -> bool:
    return deletion.successor is not None and deletion.successor.version != deletion.record.version


def _fate(deletion: Deletion, states: dict[Record, dict[str, Any]]) -> Fate:
    if deletion.successor is None:
        return Fate.DELETED
    before, now = (states.get(record, {}).get("etag") for record in (deletion.record, deletion.successor))
    return Fate.REPLACED if _has_new_version(deletion) and before != now else Fate.RESTORED
