"""Runs the steps of a restore that concern the catalog rather than objects.

A step may be repeated, and must run with system permissions. With `dry`, it changes nothing.

For one bucket, the command sends `readers`, `bucket`, the objects, `bucket-done` and `shares`. A full restore sends `begin`,
then the accounts and every bucket with `note.everything` set, and then `end`.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from atoll.errors import NotFound, invalid_argument
from peer.identity.accounts.service import Accounts
from peer.objects.store import Objects
from peer.objects.versions.from_backup import destination_of
from peer.replication.replica import Replica
from peer.services.backup.records import BackupTable
from peer.services.backup.restore.access_views import AccessViews
from peer.services.backup.restore.account_window import AccountWindow
from peer.services.backup.restore.accounts import AccountsRestore
from peer.services.backup.restore.batches import for_each_entry
from peer.services.backup.restore.buckets import BucketsRestore
from peer.services.backup.restore.full_restore import FullRestore
from peer.services.backup.restore.readers import ReaderFinder
from peer.services.backup.restore.shares import find_ended_shares
from peer.services.backup.restore.steps import Note, Outcome, Step


class CatalogRestore:
    def __init__(
        self,
        replica: Replica,
        objects: Objects,
        accounts: Accounts,
        require_master_keys: Callable[[], Awaitable[object]],
    ) -> None:
        """`require_master_keys` raises unless all live peers have a master key for encrypted buckets."""
        self._replica = replica
        self._accounts = accounts
        self._find_bucket = objects.buckets.find
        self._read_full_restore = BackupTable(replica).restored
        """Returns the stored record of this cluster's full restore, or None if none was begun."""
        self._full_restore = FullRestore(replica, accounts, require_master_keys)
        accounts_restore = AccountsRestore(replica, objects, accounts, require_master_keys)
        self._account_window = AccountWindow(replica, self._full_restore, accounts_restore)
        self._bucket_restore = BucketsRestore(replica, objects, accounts.tenants, require_master_keys)
        self._access_views = AccessViews(replica, objects, accounts.tenants)

    async def run(self, step: Step) -> list[Outcome]:
        """Run a step. The caller itself runs those that concern objects: `version`, `mend` and `delete`."""
        note = step.note
        try:
            salt = bytes.fromhex(note.salt)  # of the hashes in the backup's file names
            if step.step in ("begin", "end") and not note.backup:
                raise ValueError("it names no backup")
        except ValueError as error:
            raise invalid_argument(f"the note of the step is malformed: {error}") from None
        match step.step:
            case "begin":
                return [await self._full_restore.begin(note, salt, dry=step.dry)]
            case "end" if step.dry:  # the command's way to ask for the state of the restore
                return [await self._full_restore.describe(note.backup, note.wants_name_key)]
            case "end":
                return [await self._full_restore.end(note)]
            case "shares":
                return [await self._find_ended_shares(step)]
            case "readers":
                return [await self._find_readers(step)]
            case "running" | "stopped" | "accounts-done" if step.dry:
                return [Outcome("missing")]  # the answer of any dry step that leaves its work undone
            case "running" | "stopped":  # the command reports its progress
                return [await self._full_restore.record_heartbeat(note, is_running=step.step == "running")]
            case "account":
                return await self._account_window.restore(step.entries, dry=step.dry)
            case "accounts-done":  # all accounts have been sent
                return [await self._account_window.close(unreadable=step.entries)]
            case "open":  # an operator lets clients into a bucket that is still being restored
                return [await self._bucket_restore.open(name=note.into, dry=step.dry)]
            case "bucket":
                return await self._prepare_buckets(step)
            case _:  # bucket-done
                return await self._finish_buckets(step)

    async def _prepare_buckets(self, step: Step) -> list[Outcome]:
        note = step.note
        prepare = partial(
            self._bucket_restore.prepare,
            into=note.into,  # the bucket's new name, or "" to keep the saved one
            prefix=note.prefix,  # "" unless only one folder or key is restored
            dry=step.dry,
            is_full_restore=note.everything,
            close=note.close,  # whether clients are kept out until `bucket-done`
            skip_if_complete_until_us=await self._time_for_skipping(note),
            tenant=note.tenant,
        )
        outcomes = await for_each_entry(step.entries, prepare)
        if step.dry and note.everything:
            # A dry run has restored no tenants, so each bucket would warn that its tenant is gone. Drop such details.
            return [Outcome(result.outcome, is_complete=result.is_complete) for result in outcomes]
        return outcomes

    async def _time_for_skipping(self, note: Note) -> int | None:
        """Return the time that is stored in the buckets that this run can skip, or None if it must skip none.

        Suppose that a full restore was interrupted, and is run again. `note.claimed_us` is the time up to which the backup
        is complete. The first run has stored that time in each bucket that it completed. If this run sends the same time,
        it has nothing to add to those buckets."""
        if not (note.claimed_us and note.everything):
            return None
        full_restore = await self._read_full_restore()
        # `skips_completed` is false once the restore has ended, or if the backup has changed between the runs.
        return note.claimed_us if full_restore is not None and full_restore.skips_completed else None

    async def _finish_buckets(self, step: Step) -> list[Outcome]:
        note = step.note
        # A full restore reserves its buckets, so that no other restore finishes them with other files. But an operator may
        # restore an urgent bucket separately. From the same backup and for the same time, that gives the same files.
        full_restore = await self._read_full_restore() if note.backup else None
        brings_same_files = (
            full_restore is not None
            and full_restore.backup_id == note.backup
            and full_restore.at_us == note.at_us
        )
        finish = partial(
            self._bucket_restore.finish,
            may_finish_reserved=note.everything or brings_same_files,
            into=note.into,
            dry=step.dry,
            tenant=note.tenant,
            destination_token=note.destination,  # from an earlier outcome; detects that the bucket was replaced
            prefix=note.prefix,
            complete_until_us=note.claimed_us,
        )
        return await for_each_entry(step.entries, finish)

    async def _find_readers(self, step: Step) -> Outcome:
        """List who can read the destination, so that the command can ask the user before it exposes files to new readers."""
        if not step.entries:
            raise invalid_argument("the step names no bucket")
        note = step.note
        bucket, *links = step.entries
        sources, destination = await self._access_views.collect(
            bucket.key,
            bucket.state,
            source_key=note.source,
            destination_key=note.prefix,
            into=note.into,
            tenant=note.tenant,
        )
        saved_links = {link.key: link.state for link in links}
        finder = ReaderFinder(self._accounts, sources, destination, saved_links, self._replica.env.wall_us())
        readers = await finder.find_all(note.tenant)
        if destination.bucket is None:  # it has yet to be created
            return Outcome("missing", readers=readers)
        token = destination_of(destination.bucket)
        return Outcome("there", readers=readers, destination=token)

    async def _find_ended_shares(self, step: Step) -> Outcome:
        """List the share links that died when the bucket was removed, so that the user can create them again."""
        if not step.entries or not isinstance(created_us := step.entries[0].state.get("created_us"), int):
            raise invalid_argument("the step names no bucket")
        name, namesake = step.entries[0].key, None
        with suppress(NotFound):
            namesake = await self._find_bucket(name)  # the bucket that has this name now
        destination = await self._find_bucket(step.note.into or name)
        return await find_ended_shares(
            self._accounts, name, created_us, namesake, destination, self._replica.env.wall_us()
        )
