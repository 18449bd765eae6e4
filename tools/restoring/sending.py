"""Sends a planned restore to a cluster, or previews it by asking what the cluster would do.

The plan has a `Part` for each bucket. Its `scope` says which keys are restored (`name` is a key or a prefix) and into which
bucket. Its `settings` are the bucket's settings from the backup, or the error from reading them. A **full restore** brings
all buckets and the accounts into an empty cluster. If it is **repeated**, people may have used the cluster in between.

A restore is a sequence of **steps**, each a request to POST /v1/restore that is safe to repeat. A step has a name, entries
(one for each version, account or bucket), and parameters, which the API calls its `note`. A `dry` step changes nothing. The
cluster answers each entry with "restored", "there" (it has it already), "missing" (still to be restored) or "left"
(rejected). The steps with a star are only for a full restore:

    begin *           checks that the cluster is empty, or that this repeats an earlier run
    running           starts the reports of progress, which `atoll status` shows
    account *         tenants, users, access keys, policies and links
    bucket            creates a bucket **closed**: clients get 503, and so do not mistake missing files for deleted ones
    accounts-done *   all accounts are sent, so a repeated run must not bring back those that are removed from now on
    version           first in batches without contents; then one by one, with the content, for those that are "missing"
    bucket-done       applies the bucket's last settings, and opens it
    end *             records that the restore succeeded; "stopped" takes its place if something is lost for good

After "end", the cluster may **take over** the backup, which means to continue writing it. That is safe only if the backup
has not changed since the restore began, so "begin" and "end" carry a **snapshot**, a digest of the backup's file names.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby
from typing import Any

import msgspec

from peer.backup.takeover import RepeatAction, RestoreState, TargetChange, change_between, decide_repeat
from peer.backup.takeover_text import outdated_text, repeat_warning
from peer.backup.target.names import ACCOUNTS, BUCKETS, Record, key_of, prefix_of
from peer.backup.target.records import VersionDescription
from peer.backup.target.snapshots import Snapshot, read_serial
from peer.client.methods.restoring import EntryResult
from peer.client.model import BucketInfo
from peer.client.sync import Client
from peer.errors import (
    AtollError,
    Conflict,
    Invalid,
    NotFound,
    Unavailable,
    UnknownArgument,
    destination_changed,
)
from ring.levels import CLOSED_LEVEL, SHARES_LEVEL
from tools.clikit.parallel import Tally, run_parallel
from tools.clikit.progress import Item, Transfers
from tools.restoring.bucket_states import is_being_restored
from tools.restoring.formatting import join_names, key_label
from tools.restoring.heartbeat import RestoreHeartbeat
from tools.restoring.history import History, unrecorded_contents
from tools.restoring.key_versions import ListedVersion
from tools.restoring.parts import Part, Scope, stored_size
from tools.restoring.plan import RestorePlan
from tools.restoring.recovering import recovered_key
from tools.restoring.source import Damaged, Source
from tools.restoring.takeover import has_all_buckets, read_relation, snapshot_of

MAX_BATCH_RECORDS, MAX_BATCH_BYTES = 200, 1 << 20
"""The limits of one request: its number of versions, and roughly the bytes of their metadata."""
MAX_BATCH_CONTENT_BYTES = 1 << 30
"""If the cluster already has a version, it checks its copy for damage, but only if the batch's contents fit this limit."""
RETRY_PAUSES_S = (1.0, 4.0)
"""The pauses before a step is retried, after the client or the backup's store has exhausted its own retries."""
MAX_DISTINCT_REMARKS, MAX_NAMED = 100, 20
# These three stand in for the cluster's answer when the restore itself decides to keep a newer object. The first is for a
# cluster whose own backup is "held" (paused), which is the only reason why a restore of one bucket keeps such objects.
NEWER_WHILE_HELD = EntryResult(
    "left",
    "the object here is newer, and stays while the backup is held; use --into for the backup's, or --at to replace it",
)
WRITTEN_SINCE_EARLIER_RUN = EntryResult(
    "left", "it was written here since, and stays; to replace it, restore it by its name"
)
WRITTEN_DURING_RUN = EntryResult(
    "left", "it was written here during the restore, and stays; run this again to replace it"
)
DESTINATION_CHANGED = "DestinationChanged"
_ACCOUNT_KIND_NAMES = {
    "key": "access key",
    "given": "index of access keys",
    "proof": "second factor",
    "subject": "sign-in",
}
ALL_ACCOUNTS_LEVEL = SHARES_LEVEL
"""From this format level on, a cluster accepts every kind of account."""
USERS, TENANTS, PERMISSIONS, LINKS = b"1", b"2", b"3", b"4"
"""The stages in which accounts are restored, by the first byte of their keys in the backup. PERMISSIONS are access keys,
groups, policies and providers."""
VERSION_WEIGHT_BYTES = 200_000
"""In the percentage that `atoll status` shows, each version counts as this many bytes in addition to its size."""
CANNOT_CLOSE_WARNING = (
    "warning: this cluster cannot close buckets before `atoll ring upgrade`, so clients take what is not yet restored for"
    " deleted; stop every sync until the restore is finished"
)


class TooManyFailures(Unavailable):
    """The cluster or the backup's store has failed to answer many times in a row."""


@dataclass(frozen=True, slots=True)
class Version:
    """A version that is ready to be sent."""

    listed: ListedVersion
    """What the backup's file names say about it."""
    description: VersionDescription
    """What its record, the metadata file in the backup, says."""
    entry: dict[str, Any]
    """Its entry in a step, with the bucket ("area") and key of its destination."""

    @property
    def name(self) -> str:
        if self.entry["area"] == ACCOUNTS:
            kind, _, id = self.entry["key"].partition("/")[2].partition("-")
            rows = self.description.state.get("rows", {}).values()
            names = [str(name) for row in rows if (name := row.get("name") or row.get("label"))]
            return f"the {_ACCOUNT_KIND_NAMES.get(kind, kind)} {join_names(names) or id}".rstrip()
        return f"{self.entry['area']}/{self.entry['key']}"

    @property
    def size(self) -> int:
        return self.description.size or 0


class RestoreSender:
    """Serves one preview or one run. For a full restore, call `begin` first. Afterwards, its attributes hold the result."""

    def __init__(
        self,
        plan: RestorePlan,
        client: Client,
        jobs: int,
        print_line: Callable[[str], None],
        last_claim_us: int,
    ) -> None:
        """The backup is complete up to `last_claim_us`."""
        self.tally = Tally(jobs, print_line)
        """Counts the versions that succeeded, and failures of any kind."""
        self._remarks = Counter[str]()
        """Remarks to print later, with how often each was made."""
        self.caveats = 0
        """Counts warnings that something may be missing. They do not keep the restore from being finished."""
        self.rejected_accounts = 0
        self.damaged = 0
        """Counts the failures that are due to lost or corrupt files in the backup."""
        self.rejected = 0
        """Counts the failures of versions that the cluster does not accept in its present state."""
        self.has_warned_unversioned = False
        """Whether the user already knows that the bucket accepts neither old versions nor delete markers."""
        self.on_restored: Callable[[Version], None] = lambda version: None
        self._rejections_by_reason = Counter[str]()
        self._remark_if_restored = ""
        """A remark about the current bucket that matters only if a version is restored into it."""
        self._checked_bucket: BucketInfo | None = None
        """The destination of the current part, as it was when its "bucket" step accepted it."""
        self._destination_token = ""
        """The cluster's token for the current bucket and its tenant as they were checked. Older peers give none."""
        self._plan = plan
        self._source = plan.source
        self._client = client
        self._jobs = jobs
        self._print = print_line
        self._last_claim_us = last_claim_us
        self._closed_buckets: set[str] = set()
        self._heartbeat = RestoreHeartbeat(client, self._percent_done)
        self._done_weight = 0
        self.is_repeated = False
        """Whether an earlier run began this full restore, so that people may have used the cluster since."""
        self.may_take_over = True
        """False if the cluster will not be allowed to take over the backup, even when the restore is finished."""
        self.is_refused = False
        """Whether `begin` has found that this run must restore nothing (TAKEOVER-2)."""
        self._snapshot: Snapshot | None = None
        self._maybe_deleted_count = 0
        self._backup_id = ""
        self._unreadable_accounts = list(plan.lost_accounts)
        """The backup's directories for the accounts that are lost or damaged there."""

    @cached_property
    def _can_close(self) -> bool:
        return bool(self._client.ring().get("format_level", 0) >= CLOSED_LEVEL)

    @property
    def _transient_failures(self) -> int:
        return self.tally.failed - self.damaged - self.rejected

    def _percent_done(self) -> int:
        return min(99, 100 * self._done_weight // max(1, sum(map(_weight, self._plan.parts))))

    def begin(self, backup_id: str, salt: bytes, *, dry: bool) -> None:
        """Start or resume a full restore. Raise if this cluster cannot accept one."""
        encrypted = [
            part.scope.bucket
            for part in self._plan.parts
            if isinstance(part.settings, VersionDescription) and part.settings.state.get("encrypted")
        ]
        note = {
            "backup": backup_id,
            "at_us": self._plan.at_us or 0,
            "salt": salt.hex(),
            "encrypted": encrypted,
            "about": str(self._source.address),
        }
        (outcome,) = self._step("begin", [], dry=True, note=note)
        self._add_remark(outcome.why)
        self.is_repeated = outcome.outcome == "there"
        has_ended = bool(outcome.why)  # the cluster adds a remark only if the earlier run has ended
        if self.is_repeated:
            self._compare_with_earlier_run(has_ended=has_ended)
        elif not dry:
            self._snapshot = snapshot_of(self._source)
        if not dry and not self.is_refused:
            if not has_all_buckets(self._plan):
                raise Conflict(
                    "the backup's buckets have changed just now; nothing was restored, so run this again"
                )
            self._step_with_snapshot("begin", note)
        # Repeating an unfinished restore must keep what people have stored since. Repeating a finished one replaces that,
        # if the user agrees or gave --yes. But if the plan recovers files that the backup shows as recently deleted, a
        # script needs --yes for those, so it cannot be taken as consent to replace anything.
        recovers_files = any(part.recovered_count for part in self._plan.parts)
        if self.is_repeated and (not has_ended or recovers_files):
            self._plan.keeps_newer_objects = True
        if dry and self._client.ring().get("format_level", 0) < ALL_ACCOUNTS_LEVEL:
            self._require_accounts_accepted()

    def _compare_with_earlier_run(self, *, has_ended: bool) -> None:
        """Decide whether this run may go on, and renew the snapshot, given how the backup has changed (TAKEOVER-2)."""
        relation = read_relation(self._source, self._client)
        if relation.is_writer:  # the cluster has taken the backup over, so the changes are its own
            return
        state = relation.restore or RestoreState(self._plan.at_us or 0)
        snapshot, change = None, TargetChange.NOT_NOTED  # that is the value for "no snapshot was stored"
        if state.snapshot:
            snapshot = snapshot_of(self._source, state.snapshot)
            change = change_between(state.snapshot, snapshot)
        repeat = decide_repeat(state, change)  # RENEW: go on, and store the new snapshot
        if repeat is not RepeatAction.RENEW:
            text = repeat_warning(state, change, repeat, str(self._source.address))
            if change is TargetChange.NOT_NOTED and not has_ended:
                # An older Atoll began this restore. It must still be able to succeed, which a warning would prevent.
                self._add_remark(text)
            else:
                self._warn(text)
        self.may_take_over = repeat in (RepeatAction.RENEW, RepeatAction.RENEW_AND_WARN)
        self.is_refused = repeat is RepeatAction.STOP
        self._snapshot = snapshot if self.may_take_over else None

    def _check_backup_unchanged(self) -> None:
        """Warn if the old cluster is still alive and has changed the backup during this run."""
        at_start = self._snapshot
        if at_start is None:
            return
        serial, _ = self._source.read(read_serial)  # a running cluster keeps advancing this counter
        if serial == at_start.serial:
            return
        change = change_between(at_start, snapshot_of(self._source, at_start))
        if change is TargetChange.NONE:
            return
        self.may_take_over = False
        text = outdated_text(RestoreState(self._plan.at_us or 0), change, str(self._source.address))
        if self._plan.at_us and not self.is_repeated:  # the cluster has all that the user asked for
            self._add_remark(text)
        else:
            self._warn(text)

    def _step_with_snapshot(self, step: str, note: dict[str, Any]) -> None:
        if self._snapshot is not None:
            with suppress(UnknownArgument):  # a peer before 0.25.0 gets the step without it
                self._step(step, [], note=note | {"snapshot": msgspec.to_builtins(self._snapshot)})
                return
        self._step(step, [], note=note)

    def _require_accounts_accepted(self) -> None:
        """Raise if the cluster's format level is too low for some account. Damage is left for the real run to report."""
        silent = RestoreSender(self._plan, self._client, self._jobs, lambda _: None, self._last_claim_us)
        silent._send_accounts((USERS, TENANTS, PERMISSIONS, LINKS), dry=True)

    def preview(self, *, includes_new_buckets: bool) -> Iterator[tuple[Version, EntryResult]]:
        """Yield what the cluster would do with each version. This changes nothing."""
        for part in () if self.is_refused else self._plan.parts:
            is_included = includes_new_buckets or self._bucket_exists(part.scope.destination)
            if is_included and self._prepare_bucket(part, dry=True):
                for batch in self._version_batches(part, None):
                    yield from self._send_entries(batch, dry=True)

    def preview_empty_cluster(self) -> Iterator[tuple[Version, EntryResult]]:
        """Yield what `preview` would for an empty cluster, without asking any."""
        for part in self._plan.parts:
            if not isinstance(part.settings, VersionDescription):
                self._fail(part.scope.bucket, part.settings)
            for batch in self._version_batches(part, None):
                yield from (
                    (version, EntryResult("missing", wants_content=bool(version.size))) for version in batch
                )

    def run(self, backup_id: str, progress: Transfers, *, may_replace: bool) -> None:
        """Restore as much as possible. After any failure, the cluster does not record the restore as ended (BACKUP-3)."""
        if self.is_refused:
            return
        for part in self._plan.parts:
            progress.expect(part.amount.versions, part.amount.size)
        self._backup_id = backup_id
        self._start_heartbeat()
        try:
            if self._plan.is_full_restore and not self._restore_accounts_and_create_buckets():
                return
            for part in sorted(self._plan.parts, key=_weight):  # small buckets become usable first
                done_weight = self._done_weight + _weight(part)
                self._restore_bucket(part, progress, may_replace)
                self._done_weight = done_weight
            if self._plan.is_full_restore:
                self._end_full_restore()
        finally:
            self._heartbeat.stop()
            if self._closed_buckets:
                self._print(
                    f"closed to clients until completely restored: {join_names(sorted(self._closed_buckets))};"
                    " to use a bucket as it is: atoll bucket set NAME --open"
                )

    def _start_heartbeat(self) -> None:
        """Start it if this run may close buckets. If the cluster is too old to close them, warn instead."""
        buckets = [part.scope.destination for part in self._plan.parts if _is_entire_bucket(part.scope)]
        if self._can_close and (buckets or self._plan.is_full_restore):
            self._step("running", [])  # before any bucket is closed, so that the peers monitor the restore
            self._heartbeat.start()
        elif not all(map(self._bucket_exists, buckets)):
            self._print(CANNOT_CLOSE_WARNING)

    def _end_full_restore(self) -> None:
        if not self._can_close:
            self._send_accounts((LINKS,))
        if not self.tally.failed:
            self._step_with_snapshot("end", {"backup": self._backup_id})
            self._check_backup_unchanged()
        elif self._can_close and not self._transient_failures:
            # Another run could not bring more. 100 percent tells `atoll status` that only what is lost for good is missing.
            self._step("stopped", [], note={"everything": True, "percent": 100})

    def _restore_accounts_and_create_buckets(self) -> bool:
        """Do what precedes the objects in a full restore. Return False if the run must stop, because buckets would lose
        their tenants, or users would miss buckets."""
        if not self._can_close:
            return self._restore_accounts((USERS, TENANTS, PERMISSIONS))  # the links follow at the end
        # Only the tenants, who own the buckets, come before them. So nobody can sign in and find a bucket missing.
        if not self._restore_accounts((TENANTS,)):
            return False
        for part in self._plan.parts:
            if isinstance(part.settings, VersionDescription):
                with suppress(Invalid):  # the bucket is refused again when its turn comes, and reported then
                    self._send_bucket_step("bucket", part, part.settings)
        if not self._restore_accounts((USERS, PERMISSIONS, LINKS)):
            return False
        # The entries are the exceptions: a later run may still restore these accounts, once the backup is repaired.
        keys = (key.decode(errors="replace") for _, key, _ in map(key_of, self._unreadable_accounts))
        self._step("accounts-done", [{"area": ACCOUNTS, "key": key, "state": {}} for key in keys])
        return True

    def _restore_accounts(self, stages: Sequence[bytes]) -> bool:
        """Return whether nothing has failed, apart from damage in the backup."""
        self._send_accounts(stages)
        for line in self.pop_remarks():  # print them now: a second run would not know that a user was renamed
            self._print(line)
        return self.tally.failed == self.damaged

    def pop_remarks(self) -> list[str]:
        """Return the remarks that were collected since the last call, as lines to print."""
        remarks, self._remarks = self._remarks, Counter()
        return [
            f"note: {text}" + (f" ({count:,} times)" if count > 1 else "") for text, count in remarks.items()
        ]

    def _send_accounts(self, stages: Sequence[bytes], *, dry: bool = False) -> None:
        for stage in stages:
            for batch in _batches(
                self._list_versions(self._source.histories(prefix_of(ACCOUNTS, stage + b"/")))
            ):
                versions = [
                    Version(listed, description, entry_of(description))
                    for listed, description in self._read_records(batch, None)
                ]
                unreadable = {listed.record.folder for listed in batch} - {
                    version.listed.record.folder for version in versions
                }
                self._unreadable_accounts = [*self._unreadable_accounts, *unreadable][:MAX_BATCH_RECORDS]
                for version, outcome in self._send_entries(versions, step="account", dry=dry):
                    if outcome.outcome == "restored":
                        self._remark_if_maybe_deleted_on_purpose(version.name)
                    if outcome.outcome == "left":
                        self.rejected_accounts += 1
                        self._warn(f"{version.name} is not restored: {outcome.why}")
                    else:
                        self._add_remark(outcome.why)

    def _restore_bucket(self, part: Part, progress: Transfers, may_replace: bool) -> None:
        """After a transient failure, the bucket stays closed and without its last settings, until a later run."""
        transient_before, problems_before = self._transient_failures, self.tally.failed + self.caveats
        if not self._prepare_bucket(part, dry=False):
            progress.expect(-part.amount.versions, -part.amount.size)
            return
        self._checked_bucket = self._client.bucket(part.scope.destination)
        if isinstance(part.settings, VersionDescription) and is_being_restored(part.settings):
            self._warn(f"{part.scope.bucket} was itself being restored at that time, and may lack anything")

        def upload_key(versions: list[Version]) -> list[EntryResult | AtollError]:
            return [self._upload(version, progress) for version in versions]

        def stop() -> None:
            self._source.stop()
            self._heartbeat.stop()
            self._client.close()

        # Keys are uploaded in parallel, but the versions of one key in their order.
        keys = self._keys_to_upload(part, progress, may_replace)
        with closing(run_parallel(keys, upload_key, workers=self._jobs, stop=stop)) as uploads:
            for upload in uploads:
                if upload.error is not None:
                    raise upload.error
                for version, outcome in zip(upload.job, upload.result or (), strict=True):
                    self._count(version, outcome, progress)
        if isinstance(part.settings, VersionDescription) and self._transient_failures == transient_before:
            is_incomplete = (
                part.scope.bucket in self._plan.lost_areas
                or self.tally.failed + self.caveats > problems_before
            )
            self._run_bucket_step("bucket-done", part, part.settings, dry=False, is_incomplete=is_incomplete)

    def _prepare_bucket(self, part: Part, *, dry: bool) -> bool:
        """Create or check the destination bucket, and return whether its versions are to be sent."""
        self._remark_if_restored = ""
        if isinstance(part.settings, VersionDescription):
            return self._run_bucket_step("bucket", part, part.settings, dry=dry)
        if not isinstance(part.settings, Damaged):
            self._fail(part.scope.bucket, part.settings)
            return False
        # The backup has lost the bucket's settings, so its objects can only go into a suitable bucket that exists.
        if not self._bucket_exists(part.scope.destination):
            advice = (
                f"create the bucket {part.scope.destination} with the versioning, lock and encryption that "
                f"{part.scope.bucket if part.scope.into else 'it'} had, and run this again"
            )
            self._fail(part.scope.bucket, Damaged(f"{part.settings}; to get its objects, {advice}"))
            return False
        tenant = self._client.bucket(part.scope.destination).tenant
        # The original owner is unknown. So the bucket must belong to the tenant that the user named, or to the operators.
        if tenant != (self._plan.tenant or "operators"):
            advice = (
                f"its objects may not be those of the tenant {tenant!r}, who has the name now; use --into"
            )
            self._fail(part.scope.bucket, Damaged(f"{part.settings}; {advice}"))
            return False
        self._fail(part.scope.bucket, Damaged(f"its settings are not restored: {part.settings}"))
        self._destination_token = self._fetch_destination_token(part.scope)
        return True

    def _fetch_destination_token(self, scope: Scope) -> str:
        """Get the token without the bucket's settings, which the "bucket" step would need. The "readers" step, a query for
        who can read a bucket, returns the token, too."""
        entry = {"area": BUCKETS, "key": scope.destination, "state": {}}
        try:
            return self._step("readers", [entry], dry=True, note={"tenant": self._plan.tenant})[0].destination
        except Invalid as error:
            if error.code != "InvalidArgument":  # peers before 0.18.0 lack this step
                raise
            return ""

    def _bucket_exists(self, bucket: str) -> bool:
        try:
            self._client.bucket(bucket)
        except NotFound:
            return False
        return True

    def _send_bucket_step(
        self,
        step: str,
        part: Part,
        settings: VersionDescription,
        *,
        dry: bool = False,
        is_incomplete: bool = False,
    ) -> EntryResult:
        """Send "bucket" or "bucket-done", and keep track of which buckets are closed."""
        scope = part.scope
        note = {
            "into": scope.into,
            "prefix": scope.destination_name,
            "everything": self._plan.is_full_restore,
        }
        if self._plan.tenant:  # older peers refuse the field
            note["tenant"] = self._plan.tenant
        if _is_entire_bucket(scope) and self._can_close:
            note["close"] = True
            if self._plan.matches_full_restore(part):
                # The cluster records how far the bucket is complete, so that a resumed full restore can skip it.
                note |= {"backup": self._backup_id, "at_us": self._plan.at_us or 0}
                complete_us = max(
                    self._last_claim_us, part.changed_us, 1
                )  # at least 1, as 0 means incomplete
                note["claimed_us"] = 0 if is_incomplete else complete_us
        (outcome,) = self._step(step, [entry_of(settings)], dry=dry, note=note)
        if (step, outcome.outcome) == ("bucket", "restored"):
            self._remark_if_maybe_deleted_on_purpose(f"the bucket {scope.destination}")
        if outcome.is_closed != (scope.destination in self._closed_buckets):
            if outcome.is_closed:
                self._closed_buckets.add(scope.destination)
            else:
                self._closed_buckets.remove(scope.destination)
            self._heartbeat.send_now()
        return outcome

    def _run_bucket_step(
        self, step: str, part: Part, settings: VersionDescription, *, dry: bool, is_incomplete: bool = False
    ) -> bool:
        """Send "bucket" or "bucket-done", report the answer, and return whether to go on with this bucket."""
        scope = part.scope
        try:
            outcome = self._send_bucket_step(step, part, settings, dry=dry, is_incomplete=is_incomplete)
        except AtollError as error:
            if not self._plan.is_full_restore:
                raise
            self._fail(scope.destination, error)
            return False
        if outcome.outcome == "left":
            self._fail(scope.destination, Conflict(outcome.why))
            return False
        if outcome.is_complete:  # its users may have replaced or deleted files since
            self._add_remark("a bucket that an earlier run has completed is left as it is now")
            return False
        self._destination_token = outcome.destination
        remark = f"{scope.destination}: {outcome.why}" if outcome.why else ""
        if outcome.outcome == "there" and not dry and not outcome.is_closed:
            self._remark_if_restored = remark
        else:
            self._add_remark(remark)
        return True

    def _keys_to_upload(self, part: Part, progress: Transfers, may_replace: bool) -> Iterator[list[Version]]:
        """Restore the versions that need no content, and yield for each key those whose content must be uploaded."""
        for batch in self._version_batches(part, progress):
            to_send, to_upload = batch, list[Version]()
            if not may_replace or self._plan.keeps_newer_objects:
                # An entry alone can replace an object, so a dry step first finds those that must not be sent.
                to_send = []
                for version, outcome in self._send_entries(batch, dry=True):
                    if outcome.outcome != "missing":
                        self._count(version, outcome, progress, was_uploaded=False)
                    elif outcome.replaces and not may_replace:
                        self._count(version, WRITTEN_DURING_RUN, progress, was_uploaded=False)
                    else:
                        (to_upload if outcome.wants_content else to_send).append(version)
            for version, outcome in self._send_entries(to_send):
                if outcome.outcome == "missing":
                    to_upload.append(version)
                else:
                    self._count(version, outcome, progress, was_uploaded=False)
            for _, versions in groupby(to_upload, lambda version: version.description.key):
                yield list(versions)

    def _upload(self, version: Version, progress: Transfers) -> EntryResult | AtollError:
        try:
            with (
                progress.begin(version.name, version.size) as item,
                content_of(self._source, version.listed.record, version.description, item) as content,
            ):
                outcome = self._step("version", [version.entry], content=content)[0]
                item.worked = outcome.outcome == "restored"
                return outcome
        except AtollError as error:
            if error.code == DESTINATION_CHANGED:
                raise
            return error

    def _count(
        self,
        version: Version,
        outcome: EntryResult | AtollError,
        progress: Transfers,
        *,
        was_uploaded: bool = True,
    ) -> None:
        """Add the final outcome of a version to the counters and the progress bar, and report it."""
        is_restored = isinstance(outcome, EntryResult) and outcome.outcome == "restored"
        self._done_weight += VERSION_WEIGHT_BYTES + stored_size(version.listed.record)
        # The bar's totals assumed that every version is uploaded, with its size in the backup. Correct them.
        uploaded_bytes = version.size if is_restored and was_uploaded else 0
        change_of_count = 0 if is_restored else -1
        progress.expect(change_of_count, uploaded_bytes - stored_size(version.listed.record))
        if isinstance(outcome, AtollError):
            self._fail(version.name + _old_version_suffix(version.listed), outcome)
        elif outcome is WRITTEN_SINCE_EARLIER_RUN:
            if not self._exceeds_naming_limit(outcome.why):
                self._warn(f"{version.name}: {outcome.why}")
        elif outcome.outcome not in ("restored", "there"):
            self._count_not_restored(version, outcome)
        else:
            self.tally.count(version.name, None)
            self._add_remark(outcome.why)
            if is_restored:
                self._report_restored(version)
                if not was_uploaded:  # an upload advances the bar itself
                    progress.end(None, worked=True)
            else:
                progress.unchanged()

    def _count_not_restored(self, version: Version, outcome: EntryResult) -> None:
        is_rejected = outcome.outcome == "left" and outcome is not WRITTEN_DURING_RUN
        self.rejected += is_rejected
        needs_versioning = not version.listed.current or version.listed.record.is_marker
        was_announced = is_rejected and needs_versioning and self.has_warned_unversioned
        if was_announced or self._exceeds_naming_limit(outcome.why):
            self.tally.failed += 1  # without a message
        else:
            error = Conflict(outcome.why or "it is still missing")
            self._fail(version.name + _old_version_suffix(version.listed), error)

    def _report_restored(self, version: Version) -> None:
        self.on_restored(version)
        if version.entry["area"] not in self._closed_buckets:
            self._remark_if_maybe_deleted_on_purpose(version.name)
        self._add_remark(self._remark_if_restored)
        self._remark_if_restored = ""

    def _exceeds_naming_limit(self, reason: str) -> bool:
        """Count one more version that is rejected for this reason, and return whether enough of them have been named."""
        if reason in self._rejections_by_reason or len(self._rejections_by_reason) < MAX_DISTINCT_REMARKS:
            self._rejections_by_reason[reason] += 1
        if self._rejections_by_reason[reason] == MAX_NAMED + 1:
            self._print(f"atoll: more versions, which --dry-run lists: {reason}")
        return self._rejections_by_reason[reason] > MAX_NAMED

    def _version_batches(self, part: Part, progress: Transfers | None) -> Iterator[list[Version]]:
        """Yield the part's versions with their destinations. Those from another bucket of the same name are left out."""
        scope = part.scope
        for batch in _batches(self._list_versions(self._plan.histories(scope), part)):
            versions = []
            for listed, description in self._read_records(batch, progress):
                key = description.key.decode()
                if key.startswith(scope.name) and part.includes(description):
                    versions.append(
                        Version(listed, description, _entry_at_destination(listed, description, scope))
                    )
                elif progress is not None:
                    progress.expect(-1, -stored_size(listed.record))
                    # A version may come from a later bucket of this name, whose settings the backup never copied.
                    is_of_later_bucket = description.state.get("bucket_created_us", 0) > part.created_us > 0
                    if is_of_later_bucket and not scope.into:
                        self._warn(
                            f"{scope.bucket}/{key} is not restored: its bucket was created anew, and is not copied"
                        )
            yield versions

    def _list_versions(
        self, histories: Iterable[History], part: Part | None = None
    ) -> Iterator[ListedVersion]:
        """Yield the planned versions of these keys. Warn of each content file in the backup that lacks its record."""
        for history in histories:
            newest = None
            for version in self._plan.versions(history, part):
                newest = version.record.content
                yield version
            if unrecorded := unrecorded_contents(history, self._plan.at_us, self._last_claim_us):
                is_older = newest is not None and newest.name < max(unrecorded)  # names begin with their time
                self._warn(
                    f"{key_label(history.name)}: {join_names(unrecorded, 1)} has no record, and is not restored; either the "
                    "target has lost the record, or the object was deleted while it was being copied"
                    + ("; the key gets an older version in its place" if is_older else "")
                )

    def _read_records(
        self, batch: list[ListedVersion], progress: Transfers | None
    ) -> Iterator[tuple[ListedVersion, VersionDescription]]:
        """Yield the versions whose records can be read, and count the others as failures."""
        for listed, result in zip(
            batch, self._source.read_records([listed.record for listed in batch]), strict=True
        ):
            if isinstance(result, VersionDescription):
                yield listed, result
                continue
            self._fail(key_label(listed.record.folder) + _old_version_suffix(listed), result)
            if progress is not None:
                progress.expect(-1, -stored_size(listed.record))

    def _send_entries(
        self, versions: Sequence[Version], *, step: str = "version", dry: bool = False
    ) -> list[tuple[Version, EntryResult]]:
        """Send a batch without contents. An invalid batch is bisected, so that one bad entry does not block the others."""
        try:
            outcomes = self._step(step, [version.entry for version in versions], dry=dry) if versions else []
        except Invalid as error:
            if error.status in (401, 403) or error.code in (
                "NoSuchBucket",
                "RestoreNotBegun",
                DESTINATION_CHANGED,
            ):
                raise
            if len(versions) == 1:
                return [(versions[0], EntryResult("left", str(error)))]
            half = len(versions) // 2
            return self._send_entries(versions[:half], step=step, dry=dry) + self._send_entries(
                versions[half:], step=step, dry=dry
            )
        if self._plan.keeps_newer_objects:
            kept = WRITTEN_SINCE_EARLIER_RUN if self._plan.is_full_restore else NEWER_WHILE_HELD
            outcomes = [kept if outcome.is_older else outcome for outcome in outcomes]
        return list(zip(versions, outcomes, strict=True))

    def _step(self, step: str, entries: Sequence[dict[str, Any]], **options: Any) -> Sequence[EntryResult]:
        for pause_s in (*RETRY_PAUSES_S, None):
            try:
                if self._checked_bucket and step in ("version", "bucket-done"):
                    return self._step_if_bucket_unchanged(self._checked_bucket, step, entries, **options)
                return self._client.restore_step(step, entries, **options)
            except Unavailable:
                if pause_s is None or self._source.stopped.wait(pause_s):
                    raise
            except Invalid as error:
                if error.code == "NoSuchPath":
                    raise AtollError(
                        "this peer's version cannot restore a backup; upgrade all peers first"
                    ) from None
                raise
        raise AssertionError("the last attempt returns or raises")

    def _step_if_bucket_unchanged(
        self, checked: BucketInfo, step: str, entries: Sequence[dict[str, Any]], **options: Any
    ) -> Sequence[EntryResult]:
        """Send the step, but raise if the bucket was recreated or given to another tenant since it was checked. The files
        could otherwise reach people whom the user has not agreed to (CATALOG-3).

        The cluster enforces that with the token. Peers before 0.18.0 cannot, so then this compares the bucket first."""
        if token := self._destination_token:
            note = options.get("note", {}) | {"destination": token}
            try:
                return self._client.restore_step(step, entries, **(options | {"note": note}))
            except UnknownArgument:
                self._destination_token = ""
        now = self._client.bucket(checked.name)
        if (now.created, now.tenant) != (checked.created, checked.tenant):
            raise destination_changed(checked.name)
        return self._client.restore_step(step, entries, **options)

    def _fail(self, name: str, error: AtollError) -> None:
        self.damaged += isinstance(error, Damaged)
        if not self.tally.count(name, error):
            raise TooManyFailures(str(error))

    def _warn(self, text: str) -> None:
        self.caveats += 1
        self._print(f"atoll: {text}")

    def _remark_if_maybe_deleted_on_purpose(self, name: str) -> None:
        """In a repeated run, name what was just restored. The earlier run may have missed it, but somebody may also have
        deleted it from the cluster since."""
        self._maybe_deleted_count += 1
        if self.is_repeated:
            label = name if self._maybe_deleted_count <= MAX_NAMED else "more"
            self._add_remark(
                f"{label} is restored now; if somebody had deleted it here on purpose, delete it again"
            )

    def _add_remark(self, text: str) -> None:
        if text and (text in self._remarks or len(self._remarks) < MAX_DISTINCT_REMARKS):
            self._remarks[text] += 1


def _is_entire_bucket(scope: Scope) -> bool:
    """Return whether all keys of the bucket are restored unchanged. The destination may be another bucket."""
    return not (scope.name or scope.new_name)


def _weight(part: Part) -> int:
    return part.amount.size + VERSION_WEIGHT_BYTES * part.amount.versions


def _batches(versions: Iterable[ListedVersion]) -> Iterator[list[ListedVersion]]:
    batch, record_bytes, content_bytes = list[ListedVersion](), 0, 0
    for version in versions:
        if batch and content_bytes + stored_size(version.record) > MAX_BATCH_CONTENT_BYTES:
            yield batch
            batch, record_bytes, content_bytes = [], 0, 0
        batch.append(version)
        content_bytes += stored_size(version.record)
        record_bytes += version.record.sent.size
        if len(batch) == MAX_BATCH_RECORDS or record_bytes >= MAX_BATCH_BYTES:
            yield batch
            batch, record_bytes, content_bytes = [], 0, 0
    if batch:
        yield batch


def entry_of(description: VersionDescription) -> dict[str, Any]:
    return description._asdict() | {"key": description.key.decode(), "hash": description.hash or ""}


def _entry_at_destination(
    listed: ListedVersion, description: VersionDescription, scope: Scope
) -> dict[str, Any]:
    key = description.key.decode()
    new_key = scope.destination_key(key)
    # A `recovered` version comes back although the backup shows it as deleted or replaced, since it may only have been
    # renamed. If another object has its key, it becomes "NAME (recovered TIME)".
    if listed.needs_new_key and listed.record.content:
        new_key = recovered_key(key, listed.record.content)
    is_moved = (scope.destination, new_key) != (scope.bucket, key)
    entry = entry_of(description) | {"area": scope.destination, "key": new_key, "current": listed.current}
    return entry | {"elsewhere": listed.recovered or is_moved}  # such a version loses its ACL


@contextmanager
def content_of(
    source: Source, record: Record, description: VersionDescription, item: Item
) -> Iterator[Callable[[], Iterator[bytes]]]:
    """Provide the `content` argument of a step: a function that each attempt calls to read the version from its start.

    It shows its progress in `item`. Leaving the block closes the streams of all attempts."""

    def blocks() -> Iterator[bytes]:
        item.restart()
        for block in streams.enter_context(closing(source.content(record, description))):
            yield block
            item.moved(len(block))

    with ExitStack() as streams:
        yield blocks


def _old_version_suffix(version: ListedVersion) -> str:
    return "" if version.current else f" (the old version {version.record.slot})"
