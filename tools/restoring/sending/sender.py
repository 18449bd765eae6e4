"""Sends a planned restore to a cluster, or previews it by asking what the cluster would do.

This module puts the steps in order. The lines with a star are only for a full restore:

    FullRestore *    checks that the cluster is empty, or that this repeats an earlier run
    AccountSteps *   restores tenants, users, access keys, policies and shares
    then for each bucket:
      BucketSteps    creates it closed
      Uploader       restores the versions of its objects
      BucketSteps    applies its last settings, and opens it
    FullRestore *    records that the restore has ended

All of them add their failures and warnings to one `RestoreReport`. In the background, a heartbeat sends the percentage that
is done to the cluster, for `atoll status`.
"""

from collections.abc import Callable, Iterator

from atoll.client.methods.restoring import EntryResult
from atoll.client.sync import Client
from peer.services.backup.target.records import VersionDescription
from tools.clikit.progress import Transfers
from tools.restoring.formatting import join_names
from tools.restoring.parts import Part, stored_size
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.bucket_states import is_being_restored
from tools.restoring.sending.account_steps import AccountSteps
from tools.restoring.sending.bucket_steps import BucketSteps, is_entire_bucket
from tools.restoring.sending.entries import Version, VersionReader
from tools.restoring.sending.full_restore import FullRestore
from tools.restoring.sending.heartbeat import RestoreHeartbeat
from tools.restoring.sending.report import RestoreReport
from tools.restoring.sending.step_client import StepClient
from tools.restoring.sending.uploading import JOBS, Uploader, send_metadata

VERSION_WEIGHT_BYTES = 200_000
"""The percentage is measured in **weight**: the bytes of each version, plus this much for the work of handling it."""


class RestoreSender:
    """Serves one preview or one run. For a full restore, call `begin` first. Results are in `report` and `full_restore`."""

    def __init__(
        self, plan: RestorePlan, client: Client, jobs: int | None, print_line: Callable[[str], None]
    ) -> None:
        """`jobs` is the number of parallel uploads; None chooses it by their sizes."""
        self._plan, self._client, self._jobs = plan, client, jobs
        self.on_restored: Callable[[Version], None] = lambda version: None
        self.has_warned_unversioned = False
        self._done_weight = 0
        self._heartbeat = RestoreHeartbeat(client, self._percent_done)
        report = self.report = RestoreReport(jobs or JOBS, print_line)
        steps = self._steps = StepClient(client, plan.source.stopped)
        self.full_restore = FullRestore(plan, steps, report)
        self._accounts = AccountSteps(plan, steps, report)
        self._buckets = BucketSteps(plan, steps, report, self._heartbeat.send_now)
        self._reader = VersionReader(plan, report)

    def begin(self, backup_id: str, salt: bytes, *, dry: bool) -> None:
        """Start or resume a full restore, or raise if this cluster cannot accept one."""
        self.full_restore.begin(backup_id, salt, dry=dry)

    def preview(self, *, includes_new_buckets: bool) -> Iterator[tuple[Version, EntryResult]]:
        """Yield each version with the cluster's answer to a dry step."""
        if self.full_restore.is_refused:
            return
        for part in self._plan.parts:
            is_included = includes_new_buckets or self._steps.bucket_exists(part.scope.destination)
            if is_included and self._buckets.prepare(part, dry=True):
                for batch in self._reader.object_batches(part):
                    yield from send_metadata(self._plan, self._steps, batch, dry=True)

    def preview_empty_cluster(self) -> Iterator[tuple[Version, EntryResult]]:
        """Yield what `preview` would for an empty cluster, without asking any."""
        for part in self._plan.parts:
            if not isinstance(part.settings, VersionDescription):
                self.report.fail(part.scope.bucket, part.settings)
            for batch in self._reader.object_batches(part):
                for version in batch:
                    yield version, EntryResult("missing", wants_content=bool(version.size))

    def run(self, backup_id: str, progress: Transfers, *, may_replace: bool) -> None:
        """Restore as much as possible. `may_replace` says whether the user has agreed that objects are replaced."""
        plan = self._plan
        if self.full_restore.is_refused:
            return
        for part in plan.parts:
            progress.expect(part.amount.versions, part.amount.size)
        self._buckets.backup_id = backup_id
        uploader = Uploader(
            plan,
            self._steps,
            self.report,
            progress,
            may_replace,
            self.has_warned_unversioned,
            on_counted=self._add_done_weight,
            on_restored=self._report_restored,
            on_answered=self._reader.note_missing,
        )
        self._start_heartbeat()
        try:
            if plan.is_full_restore and not self._accounts.send_before_objects(self._buckets.create_all):
                return  # some accounts have failed
            for part in sorted(plan.parts, key=_weight):  # small buckets become usable first
                weight_after_bucket = self._done_weight + _weight(part)
                self._restore_bucket(part, uploader, progress)
                self._done_weight = weight_after_bucket  # this includes the versions that were skipped
            if plan.is_full_restore:
                self.full_restore.end(backup_id)
        finally:
            self._heartbeat.stop()
            if still_closed := sorted(self._buckets.closed_buckets):
                self.report.print_line(
                    f"closed to clients until completely restored: {join_names(still_closed)};"
                    " to use a bucket as it is: atoll bucket set NAME --open"
                )

    def _start_heartbeat(self) -> None:
        """Start the heartbeat if this run may close buckets, so that `atoll status` can explain why they are closed."""
        if self._plan.is_full_restore or any(is_entire_bucket(part.scope) for part in self._plan.parts):
            self._steps.send("running", [])  # the first heartbeat must arrive before any bucket is closed
            self._heartbeat.start()

    def _restore_bucket(self, part: Part, uploader: Uploader, progress: Transfers) -> None:
        report, settings = self.report, part.settings
        transient_before = report.transient_failures
        problems_before = report.tally.failed + report.warnings
        if not self._buckets.prepare(part, dry=False):
            # Take the bucket out of the bar's totals.
            progress.expect(-part.amount.versions, -part.amount.size)
            return
        if isinstance(settings, VersionDescription) and is_being_restored(settings):
            report.warn(f"{part.scope.bucket} was itself being restored at that time, and may lack anything")
        uploader.restore(self._reader.object_batches(part, progress), self._jobs, self._abort_uploads)
        if not isinstance(settings, VersionDescription):
            return  # the backup has lost the settings, so the objects went into a bucket that the user had created
        if report.transient_failures != transient_before:
            return  # another run may bring what has failed, so the bucket stays closed until then
        backup_has_lost_files = part.scope.bucket in self._plan.lost_areas
        had_problems = report.tally.failed + report.warnings > problems_before
        self._buckets.finish(part, settings, is_incomplete=backup_has_lost_files or had_problems)

    def _abort_uploads(self) -> None:
        self._plan.source.stop()
        self._heartbeat.stop()
        self._client.close()

    def _report_restored(self, version: Version) -> None:
        self.on_restored(version)
        self._buckets.remark_on_restored(bucket=version.entry["area"], object_name=version.name)

    def _add_done_weight(self, version: Version) -> None:
        self._done_weight += VERSION_WEIGHT_BYTES + stored_size(version.listed.record)

    def _percent_done(self) -> int:
        """Never return 100, which would tell the cluster that nothing more can be restored."""
        total_weight = sum(map(_weight, self._plan.parts))
        return min(99, 100 * self._done_weight // max(1, total_weight))


def _weight(part: Part) -> int:
    return part.amount.size + VERSION_WEIGHT_BYTES * part.amount.versions
