"""Prunes a backup: deletes from the target the files superseded longer ago than the retention period.

Pruning is part of a comparison, so that the target is listed only once. The comparison calls `begin`, then `prune` for the
folders that have old files, then `restore_reserve` and `finish`. The state of one such run is a `Pruning`.

Before it deletes anything, a run writes a mark to the target, so that pruned files are not taken for lost. That must work
at a full target too. So the target has a **reserve**, a filler file that can be deleted to make room for the mark.
"""

from collections.abc import Mapping
from functools import partial
from typing import Any, Final, Protocol

from peer.base.times import SECOND_US
from peer.services.backup.instance import BackupInstance
from peer.services.backup.leader.backlog import Backlog, Failure
from peer.services.backup.leader.inventory_writer import InventoryWriter
from peer.services.backup.options import Options
from peer.services.backup.target.claims import Cover, thin_claims
from peer.services.backup.target.control import delete_all
from peer.services.backup.target.folders import Horizon
from peer.services.backup.target.interruptions import prune_interruptions
from peer.services.backup.target.listings import Listing
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.pruning import RESERVE, Pruning, ensure_reserve

RUN_TIMES_KEY: Final = "ran_us"
"""The name under which the leader remembers the times of earlier runs."""
RUN_TIMES_PER_RETENTION: Final = 8
"""At most this many runs are remembered for each retention period."""
MAX_RUN_TIMES: Final = 2 * RUN_TIMES_PER_RETENTION
FOLDER_DELETIONS: Final = 200
"""Concurrent deletions in a folder share a disk flush. So this many keys, and versions of each, are pruned at once."""


class PruningLeader(Protocol):
    backlog: Backlog
    blocking_cover_us: int | None
    """The covered time of the last run, if it alone kept files from being pruned."""

    async def cover(self) -> Cover:
        """Return a record whose `covered_us` is the time after which a deletion may be half of an uncopied rename."""

    def witnesses(self) -> list[str]:
        """Return the files that must stay, because the leader would take their absence for a rollback of the target."""

    async def remember(self, entries: Mapping[str, list[int]]) -> None:
        """Store these entries in the cluster. Later comparisons receive them as `remembered`."""


class Pruner:
    def __init__(
        self,
        options: Options,
        instance: BackupInstance,
        leader: PruningLeader,
        inventory: InventoryWriter,
        remembered: Mapping[str, Any],
    ) -> None:
        self._options = options
        self._instance = instance
        self._leader = leader
        self._inventory = inventory
        self._run_times_us: list[int] = list(remembered.get(RUN_TIMES_KEY, ()))
        self.refusal = ""
        """Tells the user of deletions that the target has refused."""
        self._retention = Horizon(-1, -1)
        """The horizon as it would be without the covered time."""
        self._has_uncovered = False

    async def begin(self, marks: Marks, now_us: int) -> Pruning:
        """Compute the horizon from `marks`, the target's control files, and prepare a run."""
        store, backup = self._instance.store, self._instance.backup
        # An S3 store has its own clock, which confirms ours. A local folder does not, so a jump of our clock could make
        # all files look old. So for a folder, the times of earlier runs are passed in, which help to detect such a jump.
        is_local_folder = bool(backup.machine)  # only a folder is tied to a machine
        pruning = await marks.begin_pruning(
            store, now_us, backup.keep_s, shares_clock=is_local_folder, ran_us=self._run_times_us
        )
        if is_local_folder:
            await self._remember_run_time(now_us)
        self._retention, self._has_uncovered = pruning.horizon, False
        pruning.at_once = FOLDER_DELETIONS if is_local_folder else 1
        pruning.sparers.append(self._leader.witnesses)
        # If the target is too full for the mark, these are called in turn.
        pruning.room_makers += (
            partial(delete_all, store, [RESERVE]),
            partial(self._delete_old_claims, marks),
            self._inventory.delete_previous,
        )
        await self._spare_possible_renames(pruning)
        return pruning

    async def _remember_run_time(self, now_us: int) -> None:
        min_interval_us = self._instance.backup.keep_s * SECOND_US // RUN_TIMES_PER_RETENTION
        if not self._run_times_us or abs(now_us - self._run_times_us[-1]) >= min_interval_us:
            self._run_times_us = [*self._run_times_us, now_us][-MAX_RUN_TIMES:]
            await self._leader.remember({RUN_TIMES_KEY: self._run_times_us})

    async def _spare_possible_renames(self, pruning: Pruning) -> None:
        """Move the horizon back to the last time up to which deletions can be trusted (BACKUP-7).

        A file that was deleted after that may only have been renamed, to a key that is not copied yet."""
        covered_us = (await self._leader.cover()).covered_us
        # The horizon has a time for each of two clocks. `named_us` is by the cluster's, which dates the files' names.
        if covered_us < pruning.horizon.named_us:
            pruning.horizon = pruning.horizon._replace(named_us=covered_us)

    async def note_uncovered(self, folder: Listing, pruning: Pruning) -> None:
        """Call this for every folder, and then `end_listing`."""
        if not self._has_uncovered and pruning.horizon != self._retention:
            expired_count = await _count_superseded(folder, self._retention)
            self._has_uncovered = expired_count > await _count_superseded(folder, pruning.horizon)

    def end_listing(self, pruning: Pruning) -> None:
        self._leader.blocking_cover_us = pruning.horizon.named_us if self._has_uncovered else None

    async def prune(self, folder: Listing, pruning: Pruning) -> Listing:
        """Delete a folder's old files. Return its most recent listing, which may still show deleted files."""
        copier = self._instance.copier
        await self._instance.require_writable(self._options.guard_s)
        deleted_count = await copier.prune(folder, pruning)
        if deleted_count and await folder.has_unused():
            # The folder has a content file to which no metadata file refers. Such a file is kept as long as the folder
            # records a deletion. That record may have been pruned just now, so list the folder and try again.
            folder = await copier.lister.read(folder.name)
            await copier.prune(folder, pruning)
        return folder

    async def restore_reserve(self, pruning: Pruning | None) -> None:
        """Recreate the reserve if it is missing. `pruning` is None if the comparison has not pruned.

        While keys wait because the target is full, the space is left to them, unless this run had to make room."""
        was_needed = pruning is not None and pruning.has_made_room
        if was_needed or not target_full_failure(self._leader.backlog):
            await self._instance.require_writable(self._options.guard_s)
            await ensure_reserve(self._instance.store)

    async def finish(self, marks: Marks, pruning: Pruning) -> None:
        """Delete the old records of completeness and of interruptions, and report deletions that the target has refused."""
        await self._delete_old_claims(marks)
        await prune_interruptions(self._instance.store, marks.pruned_us)
        if pruning.refused:
            self.refusal = f"the target refused to delete {pruning.refused:,} old files"
        elif not marks.keeps:  # as in an incomplete copy of the target
            command = f"atoll backup add {self._instance.backup.name} --keep {self._instance.backup.keep_s}s"
            self.refusal = (
                f"the target has lost its keep period, so no old file is deleted until you run `{command}`"
            )

    async def _delete_old_claims(self, marks: Marks) -> None:
        """Delete most of the old files that state up to when the backup was complete."""
        await thin_claims(self._instance.store, marks.pruned_us, spared=self._leader.witnesses)


async def has_prunable_files(folder: Listing, pruning: Pruning) -> bool:
    if not pruning.can_continue:
        return False
    return bool(await _count_superseded(folder, pruning.horizon) or await folder.orphans(pruning.horizon))


async def _count_superseded(folder: Listing, horizon: Horizon) -> int:
    return await folder.total(lambda files: sum(map(len, files.prunable(horizon))))


def explain_uncovered(backup_name: str, waiting_key: str, *, is_full: bool) -> str:
    """Tell the user why the covered time keeps pruning from files whose retention has ended.

    A full target can stay so for ever: the key that does not fit holds back the covered time, and with it the pruning
    that would make room."""
    if not (waiting_key or is_full):
        return ""
    obstacle = f"{waiting_key} is not copied yet" if waiting_key else "the backup has not caught up"
    remedy = (
        f". Make room for what waits; when `atoll backup status {backup_name} --wait` has succeeded,"
        f" `atoll backup check {backup_name}` prunes them"
    )
    return f"deleted files may only have been renamed, and {obstacle}{remedy if is_full else ''}"


def target_full_failure(backlog: Backlog) -> Failure | None:
    if not (failing := backlog.oldest_failure()):
        return None
    _, failure = failing
    return failure if failure.cause == "full" else None
