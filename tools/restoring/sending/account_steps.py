"""Sends a backup's accounts to the cluster, as part of a restore of the entire backup.

"Accounts" stands for all that the backup has besides buckets and objects. It falls into four groups:

    TENANTS       the owners of buckets
    USERS
    PERMISSIONS   access keys, groups, policies and sign-in providers
    LINKS         public links to files and folders, and shares of them; a link needs its bucket to exist

All buckets are created early, closed to clients, so that all accounts can precede the objects.
"""

from collections.abc import Callable, Sequence

from peer.services.backup.target.names import ACCOUNTS, key_of, prefix_of
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.key_versions import ListedVersion
from tools.restoring.sending.entries import MAX_BATCH_RECORDS, Version, VersionReader, entry_of
from tools.restoring.sending.report import RestoreReport
from tools.restoring.sending.step_client import StepClient

USERS, TENANTS, PERMISSIONS, LINKS = b"1/", b"2/", b"3/", b"4/"
"""The keys of each group in the backup begin with this."""


class AccountSteps:
    def __init__(self, plan: RestorePlan, steps: StepClient, report: RestoreReport) -> None:
        self._source, self._steps, self._report = plan.source, steps, report
        self._reader = VersionReader(plan, report)
        self._empty_tenant = plan.empty_tenant
        self._unreadable = list(plan.lost_accounts)
        """The accounts that are lost or damaged in the backup, by the names of their directories there."""

    def send_before_objects(self, create_buckets: Callable[[], None]) -> bool:
        """Return False if the restore must stop, because a failure would leave buckets without tenants, or let users see
        that buckets are missing."""
        # A bucket needs its tenant. The users come after the buckets, so that nobody can sign in and find a bucket missing.
        if not self._restore((TENANTS,)):
            return False
        if self._empty_tenant:
            self._steps.send_batch("account", [entry_of(self._empty_tenant)], dry=False)
        create_buckets()
        if not self._restore((USERS, PERMISSIONS, LINKS)):
            return False
        self._declare_accounts_done()
        return True

    def _declare_accounts_done(self) -> None:
        """Tell the cluster to accept no more accounts from this restore. If an administrator now deletes a user, and the
        restore is then run again, the user must not come back.

        The step names the unreadable accounts as exceptions: a later run may bring them, once the backup is repaired."""
        keys = (key.decode(errors="replace") for _, key, _ in map(key_of, self._unreadable))
        self._steps.send("accounts-done", [{"area": ACCOUNTS, "key": key, "state": {}} for key in keys])

    def _restore(self, groups: Sequence[bytes]) -> bool:
        """Send the groups, and return whether nothing has failed, apart from damage in the backup."""
        self._send(groups)
        # A remark may say that a user was renamed. Print it now, since this run may be cut off, and the next cannot know.
        for line in self._report.pop_remarks():
            self._report.print_line(line)
        return self._report.tally.failed == self._report.damaged

    def _send(self, groups: Sequence[bytes]) -> None:
        for group in groups:
            for batch in self._reader.list_batches(self._source.histories(prefix_of(ACCOUNTS, group))):
                accounts = self._read(batch)
                answers = self._steps.send_batch(
                    "account", [account.entry for account in accounts], dry=False
                )
                for account, answer in zip(accounts, answers, strict=True):
                    if answer.outcome == "restored":
                        self._report.remark_if_maybe_deleted_on_purpose(account.name)
                    if answer.outcome == "left":
                        self._report.rejected_accounts += 1
                        self._report.warn(f"{account.name} is not restored: {answer.why}")
                    else:
                        self._report.remark(answer.why)

    def _read(self, batch: list[ListedVersion]) -> list[Version]:
        """Return the accounts whose files can be read, and remember as many of the others as fit into one step."""
        accounts = [
            Version(listed, description, entry_of(description))
            for listed, description in self._reader.read_records(batch)
        ]
        readable = {account.listed.record.folder for account in accounts}
        unreadable = {listed.record.folder for listed in batch} - readable
        self._unreadable = [*self._unreadable, *unreadable][:MAX_BATCH_RECORDS]
        return accounts
