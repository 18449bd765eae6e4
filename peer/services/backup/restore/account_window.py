"""Decides when a restore may write accounts: users, access keys, share links and the like.

Only a full restore brings accounts. Its command sends `begin`, the tenants, all buckets (still closed, but links need them),
the other accounts, and `accounts-done`. It then fills the buckets, and sends `end`. It may be run again later, when people
already use the cluster and have revoked keys or deleted users. That run must not bring these back. So accounts are written
only during a *window*:

CATALOG-1  The window opens with `begin`, which requires an empty cluster. It closes with `accounts-done` or `end`.
    Later, only an account that was left out, and so has never existed here, may be restored.

The window lasts until `end` in a cluster of an old storage format. There, a bucket is created only just before it is filled,
and share links, which need their buckets, come last.
"""

from collections.abc import Sequence
from functools import partial
from typing import Final

from peer.replication.replica import Replica
from peer.services.backup.catalog.common import CatalogState
from peer.services.backup.records import ACCOUNTS_DONE, UNRESTORED_ACCOUNTS, BackupTable, Restored
from peer.services.backup.restore.accounts import AccountsRestore
from peer.services.backup.restore.batches import for_each_entry
from peer.services.backup.restore.full_restore import FullRestore, is_same_restore
from peer.services.backup.restore.steps import Entry, Outcome

MAX_LEFT_OUT: Final = 100
"""Limits the size of the row. Further accounts that were left out are not listed, so they cannot be restored later."""


class AccountWindow:
    def __init__(self, replica: Replica, full_restore: FullRestore, accounts: AccountsRestore) -> None:
        self._table = BackupTable(replica)
        self._full_restore = full_restore
        self._accounts = accounts

    async def restore(self, entries: Sequence[Entry], *, dry: bool) -> list[Outcome]:
        if dry:
            return await for_each_entry(entries, self._look_up)
        progress = await self._full_restore.require_begun()
        outcomes = await for_each_entry(entries, partial(self._restore_if_allowed, progress=progress))
        await self._record_left_out(progress, entries, outcomes)
        return outcomes

    async def close(self, unreadable: Sequence[Entry]) -> Outcome:
        """Run the step `accounts-done`. The accounts that the command could not read from the backup count as left out."""
        progress = await self._full_restore.require_begun()
        await self._record_left_out(progress, unreadable, [Outcome("left")] * len(unreadable))
        await self._full_restore.set_flag(ACCOUNTS_DONE)
        return Outcome("restored")

    async def _look_up(self, key: str, state: CatalogState) -> Outcome:
        return await self._accounts.restore(key.encode(), state, dry=True)

    async def _restore_if_allowed(self, key: str, state: CatalogState, progress: Restored) -> Outcome:
        if _is_window_open(progress) or (key in progress.unrestored_accounts and _is_safe_to_retry(state)):
            return await self._accounts.restore(key.encode(), state, dry=False)
        # It is too late to write the account. If it does not exist, someone has deleted it.
        outcome = await self._look_up(key, state)
        if outcome.outcome == "missing":
            milestone = "had ended" if progress.complete else "had brought the accounts"
            return Outcome("left", f"it was removed after this restore {milestone}")
        return outcome

    async def _record_left_out(
        self, progress: Restored, entries: Sequence[Entry], outcomes: Sequence[Outcome]
    ) -> None:
        """Update the list of accounts that a later run may still restore. Once the window is closed, it only shrinks."""
        is_window_open, listed = _is_window_open(progress), set(progress.unrestored_accounts)
        left_out = {
            entry.key
            for entry, result in zip(entries, outcomes, strict=True)
            if result.outcome == "left"
            and _is_safe_to_retry(entry.state)
            and (is_window_open or entry.key in listed)
        }
        not_to_retry = {entry.key for entry in entries} - left_out

        def update(current: Restored | None) -> Restored | None:
            if current is None or not is_same_restore(current, progress):  # another restore has begun
                return current  # unchanged
            keys = sorted({*current.unrestored_accounts, *left_out} - not_to_retry)[:MAX_LEFT_OUT]
            return current._replace(more=(current.more or {}) | {UNRESTORED_ACCOUNTS: keys})

        does_list_change = left_out - listed or not_to_retry & listed
        if does_list_change:
            await self._table.change_restored(update)  # atomically


def _is_window_open(progress: Restored) -> bool:
    return not progress.has_accounts  # which `accounts-done` and `end` make true


def _is_safe_to_retry(state: CatalogState) -> bool:
    """Whether an account that was left out has certainly never existed here.

    That holds if it has a single table row, or could not be read at all. Of several rows, some may have been restored and
    then deleted on purpose."""
    rows = state.get("rows")
    return not isinstance(rows, dict) or len(rows) == 1
