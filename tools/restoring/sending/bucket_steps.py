"""Prepares the destination bucket before a restore sends its objects, and finishes it afterwards.

That takes two steps, which both carry the bucket's settings from the backup:

    "bucket"        creates the bucket, or checks that the existing one is suitable
    "bucket-done"   applies the last settings, such as the policy, and opens the bucket

In between, a new bucket is **closed**: clients get 503, and so do not mistake missing files for deleted ones.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from atoll.client.methods.restoring import EntryResult
from atoll.errors import AtollError, Conflict, Invalid
from peer.services.backup.target.names import BUCKETS
from peer.services.backup.target.records import VersionDescription
from tools.restoring.parts import Part, Scope
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.source import Damaged
from tools.restoring.sending.entries import entry_of
from tools.restoring.sending.report import RestoreReport
from tools.restoring.sending.step_client import StepClient


def is_entire_bucket(scope: Scope) -> bool:
    """Return whether all keys of the bucket are restored, under their own names. Only then is the bucket closed."""
    return not (scope.name or scope.new_name)


class BucketSteps:
    def __init__(
        self,
        plan: RestorePlan,
        steps: StepClient,
        report: RestoreReport,
        on_closed_or_opened: Callable[[], None],
    ) -> None:
        self._plan, self._steps, self._report = plan, steps, report
        self._on_closed_or_opened = on_closed_or_opened
        self.backup_id = ""
        """A real run sets this. A preview does without it."""
        self.closed_buckets: set[str] = set()
        self._remark_if_restored = ""
        """A remark about the current bucket that matters only if an object is restored into it."""

    def create_all(self) -> None:
        """Create the buckets of a full restore ahead of their objects."""
        for part in self._plan.parts:
            if isinstance(part.settings, VersionDescription):
                with suppress(Invalid):  # `prepare` gets the same refusal later, and reports it
                    self._send("bucket", part, part.settings, dry=False, is_incomplete=False)

    def prepare(self, part: Part, *, dry: bool) -> bool:
        """Create or check the destination bucket, and return whether its objects are to be sent."""
        self._remark_if_restored = ""
        if isinstance(part.settings, VersionDescription):
            return self._send_and_report("bucket", part, part.settings, dry=dry, is_incomplete=False)
        if isinstance(part.settings, Damaged):
            return self._prepare_without_settings(part.scope, part.settings)
        self._report.fail(part.scope.bucket, part.settings)
        return False

    def finish(self, part: Part, settings: VersionDescription, *, is_incomplete: bool) -> None:
        """With `is_incomplete`, the bucket is opened all the same, but a later run does not skip it."""
        self._send_and_report("bucket-done", part, settings, dry=False, is_incomplete=is_incomplete)

    def remark_on_restored(self, bucket: str, object_name: str) -> None:
        if bucket not in self.closed_buckets:  # nobody can have deleted an object from a closed bucket
            self._report.remark_if_maybe_deleted_on_purpose(object_name)
        self._report.remark(self._remark_if_restored)
        self._remark_if_restored = ""

    def _prepare_without_settings(self, scope: Scope, damage: Damaged) -> bool:
        """The backup has lost the bucket's settings. That always counts as a failure, but the objects can still be sent if
        the user has created a bucket for them."""
        if not self._steps.bucket_exists(scope.destination):
            advice = (
                f"create the bucket {scope.destination} with the versioning, lock and encryption that "
                f"{scope.bucket if scope.into else 'it'} had, and run this again"
            )
            self._report.fail(scope.bucket, Damaged(f"{damage}; to get its objects, {advice}"))
            return False
        # The original tenant (owner) is unknown. So only the one that the user named is safe, or else the administrators'.
        tenant = self._steps.client.bucket(scope.destination).tenant
        if tenant != (self._plan.tenant or "operators"):
            advice = (
                f"its objects may not be those of the tenant {tenant!r}, who has the name now; use --into"
            )
            self._report.fail(scope.bucket, Damaged(f"{damage}; {advice}"))
            return False
        self._report.fail(scope.bucket, Damaged(f"its settings are not restored: {damage}"))
        self._steps.destination_token = self._fetch_destination_token(scope)
        return True

    def _fetch_destination_token(self, scope: Scope) -> str:
        """Return the token with which later steps make sure that they write into this very bucket of this tenant.

        Usually the "bucket" step gives it, but that needs the settings. The query for a bucket's readers gives it, too."""
        entry = {"area": BUCKETS, "key": scope.destination, "state": {}}
        answers = self._steps.send("readers", [entry], dry=True, note={"tenant": self._plan.tenant})
        return answers[0].destination

    def _send_and_report(
        self, step: str, part: Part, settings: VersionDescription, *, dry: bool, is_incomplete: bool
    ) -> bool:
        """Return whether to go on with this bucket."""
        bucket = part.scope.destination
        try:
            answer = self._send(step, part, settings, dry=dry, is_incomplete=is_incomplete)
        except AtollError as error:
            if not self._plan.is_full_restore:
                raise
            self._report.fail(bucket, error)  # the other buckets can still be restored
            return False
        if answer.outcome == "left":
            self._report.fail(bucket, Conflict(answer.why))
            return False
        if answer.is_complete:  # restoring it again would undo what its users have replaced or deleted since
            self._report.remark("a bucket that an earlier run has completed is left as it is now")
            return False
        self._steps.destination_token = answer.destination
        remark = f"{bucket}: {answer.why}" if answer.why else ""
        is_already_in_use = answer.outcome == "there" and not answer.is_closed
        if is_already_in_use and not dry:
            # The remark says, for example, that the bucket's lifecycle rules may delete restored objects. But such a bucket
            # may turn out to lack nothing.
            self._remark_if_restored = remark
        else:
            self._report.remark(remark)
        return True

    def _send(
        self, step: str, part: Part, settings: VersionDescription, *, dry: bool, is_incomplete: bool
    ) -> EntryResult:
        bucket = part.scope.destination
        note = self._parameters(part, is_incomplete)
        (answer,) = self._steps.send(step, [entry_of(settings)], dry=dry, note=note)
        was_created = step == "bucket" and answer.outcome == "restored"
        if was_created:
            self._report.remark_if_maybe_deleted_on_purpose(f"the bucket {bucket}")
        if answer.is_closed != (bucket in self.closed_buckets):
            if answer.is_closed:
                self.closed_buckets.add(bucket)
            else:
                self.closed_buckets.remove(bucket)
            self._on_closed_or_opened()
        return answer

    def _parameters(self, part: Part, is_incomplete: bool) -> dict[str, Any]:
        plan, scope = self._plan, part.scope
        note = {"into": scope.into, "prefix": scope.destination_name, "everything": plan.is_full_restore}
        if plan.tenant:
            note["tenant"] = plan.tenant
        if not is_entire_bucket(scope):
            return note
        note["close"] = True
        # A full restore was interrupted, and is run again. It can skip the buckets that are complete, also one that the user
        # has restored by name in between, if that gave the same files and rights. For this, the cluster stores with each
        # bucket the time up to which it is complete ("claimed_us"), where 0 means that it is incomplete.
        if plan.matches_full_restore(part):
            complete_up_to_us = 0 if is_incomplete else max(self._plan.last_claim_us, part.changed_us, 1)
            note |= {"backup": self.backup_id, "at_us": plan.at_us or 0, "claimed_us": complete_up_to_us}
        return note
