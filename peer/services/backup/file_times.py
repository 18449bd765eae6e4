"""Chooses the date of a record or removal: the time in its name.

A restore to a point in time ignores later files, so a file is normally dated when its change happened. But it must be dated
after the other files of its slot, and after the last claim:

COPIER-7  A restore to a time that was claimed must always give the same result. So a change that is found after a claim is
    dated after that claim, even if it happened before. Only a file that replaces a lost one may be dated before a claim.
"""

from collections.abc import Callable

from peer.base.times import SECOND_US
from peer.replication.env import Env
from peer.services.backup.sync_job import SyncJob
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.store import Store


def next_time_in(folder: Folder, slot: str) -> int:
    """Return the earliest date that is after all files of a slot."""
    files = folder.slots.get(slot)
    return files[-1].time_us + 1 if files else 0


class FileDater:
    def __init__(self, env: Env, store: Store, since_us: int, max_clock_lag_us: Callable[[], int]) -> None:
        """
        store             the backup's storage, which has a clock of its own
        since_us          when this process learned of the backup, usually when it started
        max_clock_lag_us  returns how far this machine's clock may be behind
        """
        self._env = env
        self._store = store
        self._since_us = since_us
        self._max_clock_lag_us = max_clock_lag_us

    async def choose_time(self, job: SyncJob, folder: Folder, slot: str, changed_us: int) -> int:
        after_slot_us = next_time_in(folder, slot)
        # If the storage may have lost files, the new file only puts back what the claim had promised.
        would_alter_claim = changed_us <= job.claim_us and not job.may_be_lost
        # If the slot has a later file, even a replacement cannot have its old date. It then counts as a new change.
        slot_has_later_file = changed_us < after_slot_us
        needs_later_date = would_alter_claim or slot_has_later_file
        time_us = self._time_after_all_claims(job.claim_us) if needs_later_date else changed_us
        time_us = await self._limit_to_present(time_us, job.claim_us)
        return max(time_us, after_slot_us)

    def _time_after_all_claims(self, claim_us: int) -> int:
        """Return a date after `claim_us`, the last known claim, and after any claim that a restart has erased.

        Say a user is shown a claim for 12:05. The cluster restarts at 12:06, before it has stored that claim, and then
        knows only the one for 12:00. An erased claim is older than the restart, so 12:06 is a safe date."""
        # The clock may have been set back since the start.
        started_us = min(self._since_us, self._env.wall_us())
        return max(claim_us + 1, started_us)

    async def _limit_to_present(self, time_us: int, claim_us: int) -> int:
        """Move a date in the future back to the present, as it would hide the change from restores until then.

        Such a date comes from a clock that was ahead. One second ahead is tolerated."""
        now_us = self._env.wall_us()
        if time_us <= now_us + SECOND_US:
            return time_us
        # Perhaps the date is right and this machine's clock is slow. So the storage's clock counts, too.
        present_us = max(now_us, await self._store.now_us())
        time_us = min(time_us, present_us + SECOND_US)
        # The date must stay after the claim, unless the claim is so far ahead that it came from a wrong clock itself.
        is_claim_plausible = claim_us < now_us + self._max_clock_lag_us()
        return max(time_us, claim_us + 1) if is_claim_plausible else time_us
