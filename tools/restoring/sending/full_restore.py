"""Sends the steps "begin" and "end" of a full restore, with the snapshot that a takeover needs (TAKEOVER-1)."""

from typing import Any

import msgspec

from atoll.errors import Conflict
from peer.services.backup.takeover import (
    RepeatAction,
    RestoreState,
    TargetChange,
    change_between,
    decide_repeat,
)
from peer.services.backup.takeover_text import outdated_text, repeat_warning
from peer.services.backup.target.records import VersionDescription
from peer.services.backup.target.snapshots import Snapshot, read_serial
from tools.restoring.plan import RestorePlan
from tools.restoring.sending.report import RestoreReport
from tools.restoring.sending.step_client import StepClient
from tools.restoring.takeover import has_all_buckets, read_relation, snapshot_of


class FullRestore:
    def __init__(self, plan: RestorePlan, steps: StepClient, report: RestoreReport) -> None:
        self._plan, self._source, self._steps, self._report = plan, plan.source, steps, report
        self._at_us = plan.at_us or 0
        """The time that the user gave with --at, or 0 for the newest state."""
        self.may_take_over = True
        """False if the cluster will not be allowed to take over the backup, even when the restore is finished."""
        self.is_refused = False
        """Whether `begin` has found that this run must restore nothing."""
        self._snapshot: Snapshot | None = None
        """The snapshot that this run stores in the cluster, if any."""

    def begin(self, backup_id: str, salt: bytes, *, dry: bool) -> None:
        """Raise unless the cluster is empty, or has an earlier run of this restore.

        `salt` is that of the checksums in the backup's file names. The cluster needs it after a takeover."""
        note = {
            "backup": backup_id,
            "at_us": self._at_us,
            "salt": salt.hex(),
            "encrypted": self._encrypted_buckets(),  # the cluster checks that it can encrypt them
            "about": str(self._source.address),
        }
        # A dry "begin" answers "there" if an earlier run began. It adds a remark (`why`) only if that run also ended.
        (answer,) = self._steps.send("begin", [], dry=True, note=note)
        self._report.remark(answer.why)
        is_repeated = self._report.is_repeated = answer.outcome == "there"
        has_ended_before = bool(answer.why)
        if is_repeated:
            self._compare_with_earlier_run(has_ended_before)
        elif not dry:
            self._snapshot = self._source.first_snapshot()
        if not dry and not self.is_refused:
            if not has_all_buckets(self._plan):  # a bucket has changed between the planning and the snapshot
                raise Conflict(
                    "the backup's buckets have changed just now; nothing was restored, so run this again"
                )
            self._send_with_snapshot("begin", note)
        if is_repeated and self._must_keep_newer_objects(has_ended_before):
            self._plan.keeps_newer_objects = True

    def _encrypted_buckets(self) -> list[str]:
        return [
            part.scope.bucket
            for part in self._plan.parts
            if isinstance(part.settings, VersionDescription) and part.settings.state.get("encrypted")
        ]

    def _must_keep_newer_objects(self, has_ended_before: bool) -> bool:
        """Return whether a repeated run must keep the objects that people have stored since the earlier run."""
        if not has_ended_before:
            return True  # the user only wants to resume the restore
        # Repeating a finished restore normally replaces such objects, if the user agrees or gave --yes. There is one
        # exception. The plan may bring back ("recover") files that were deleted just before the old cluster was lost. A
        # script may need --yes to agree to that, so its --yes does not show that it wants anything replaced.
        return any(part.recovered_count for part in self._plan.parts)

    def _compare_with_earlier_run(self, has_ended_before: bool) -> None:
        """Decide what a repeated run may do, by how the backup has changed since the stored snapshot (TAKEOVER-2).

        A run can add and overwrite objects. It cannot remove any, or revoke access. So `decide_repeat` gives, in the main:

            RENEW            The backup is unchanged, or has only gained files. Restore, and store a new snapshot.
            RENEW_AND_WARN   The same, but warn that --at leaves the changes out.
            WARN             Files were removed, or there is no snapshot. Restore, but store no new snapshot.
            STOP             Access may have been revoked. Restore nothing, since newer files would be exposed.
        """
        relation = read_relation(self._source, self._steps.client)  # what the cluster knows of this backup
        if relation.is_writer:  # the cluster has taken the backup over, so the changes are its own
            return
        earlier_run = relation.restore or RestoreState(self._at_us)
        if earlier_run.snapshot:
            snapshot = snapshot_of(self._source, earlier_run.snapshot)
            change = change_between(earlier_run.snapshot, snapshot)
        else:  # a version of Atoll before 0.25.0 began the restore, and stored no snapshot
            snapshot, change = None, TargetChange.NOT_NOTED
        action = decide_repeat(earlier_run, change)
        if action is not RepeatAction.RENEW:
            text = repeat_warning(earlier_run, change, action, str(self._source.address))
            resumes_older_version = change is TargetChange.NOT_NOTED and not has_ended_before
            if resumes_older_version:  # this must be able to exit with 0, and a warning would make the code 7
                self._report.remark(text)
            else:
                self._report.warn(text)
        self.may_take_over = action in (RepeatAction.RENEW, RepeatAction.RENEW_AND_WARN)
        self.is_refused = action is RepeatAction.STOP
        self._snapshot = snapshot if self.may_take_over else None

    def end(self, backup_id: str) -> None:
        """Tell the cluster how the run went. After any failure, the restore is not recorded as ended (BACKUP-3)."""
        if not self._report.tally.failed:
            self._send_with_snapshot("end", {"backup": backup_id})
            self._check_backup_unchanged()
        elif not self._report.transient_failures:
            # All failures are permanent, such as files that the backup has lost, so "end" will never come. A last report
            # of progress, with 100 percent of everything, tells `atoll status` that another run could not bring more.
            self._steps.send("stopped", [], note={"everything": True, "percent": 100})

    def _check_backup_unchanged(self) -> None:
        """Warn if the old cluster is still alive and has changed the backup during this run."""
        at_start = self._snapshot
        if at_start is None:
            return
        # The serial is a counter in the backup, which a running cluster keeps advancing.
        serial, _ = self._source.read(read_serial)
        if serial == at_start.serial:
            return
        change = change_between(at_start, snapshot_of(self._source, at_start))
        if change is TargetChange.NONE:
            return
        self.may_take_over = False
        text = outdated_text(RestoreState(self._at_us), change, str(self._source.address))
        if self._at_us and not self._report.is_repeated:
            # The user asked for an earlier state, and has got all of it.
            self._report.remark(text)
        else:
            self._report.warn(text)

    def _send_with_snapshot(self, step: str, note: dict[str, Any]) -> None:
        if self._snapshot is not None:
            note = note | {"snapshot": msgspec.to_builtins(self._snapshot)}
        self._steps.send(step, [], note=note)
