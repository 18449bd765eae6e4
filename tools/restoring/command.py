"""`atoll backup restore`: runs one restore from the first message to the exit code.

After the base class's `prepare` has filled the plan, `run` prints the caveats, and previews the restore against the cluster.
It asks before it replaces, deletes or exposes anything. It then sends the data, and reports what is left to do.
"""

import ipaddress
import shlex
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from urllib.parse import urlsplit

from atoll.client.methods.backups import BackupInfo
from atoll.client.methods.restoring import EntryResult
from atoll.client.sync import Client
from atoll.errors import AtollError, Invalid, NotFound
from peer.services.backup.target.ciphers import Cipher
from peer.services.backup.target.marks import Marks
from peer.services.backup.target.records import VersionDescription
from tools.clikit.common_options import current
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import Records, clean, count_text, size_text
from tools.clikit.progress import Steps, Transfers
from tools.clikit.session import confirm, note
from tools.restoring import decisions
from tools.restoring.access.bucket_rules import ignores_acls
from tools.restoring.access.ended import withhold_ended
from tools.restoring.access.object_acls import FirstNames, RevokedAcls, version_is_public
from tools.restoring.access.readers import report_readers
from tools.restoring.access.shares import share_again_lines
from tools.restoring.base_command import BaseCommand, print_notes
from tools.restoring.caveats import (
    Caveat,
    CaveatKind,
    WriterStatus,
    adjust_for_writer,
    pruned_deletion_caveats,
)
from tools.restoring.decisions import Action, Conclusion, Preview, Result, Risks
from tools.restoring.deleting import delete_later_objects
from tools.restoring.formatting import at_option, datetime_to_us
from tools.restoring.lagging_backup import LaggingBackup, missing_rename_notes
from tools.restoring.parts import Part
from tools.restoring.plan import RestorePlan
from tools.restoring.reading.gaps import WasDeleted
from tools.restoring.reading.source import Source
from tools.restoring.sending.entries import Version
from tools.restoring.sending.report import RestoreReport
from tools.restoring.sending.sender import RestoreSender
from tools.restoring.takeover import read_relation
from tools.restoring.undelete.undeleting import Undeletion
from tools.restoring.wording import caveat_text, preview_lines, question_text, target_at_text

MAX_SMALL_VERSIONS, MAX_SMALL_BYTES = 100, 100_000_000
"""A restore up to this size ends so soon that its warnings are printed only at the end."""


class RestoreCommand(BaseCommand):
    def __init__(
        self,
        source: Source,
        identities: Cipher | None,
        at: datetime | None,
        to_options: list[str],
        from_options: Sequence[str] = (),
        suggests_backup: bool = True,
        undelete: bool = False,
    ) -> None:
        """Some messages suggest further commands. Those get `from_options` to open this backup, or `to_options` to write it.
        With `suggests_backup`, a full restore ends by saying how to resume backups."""
        self._suggests_backup = suggests_backup
        self.is_finished = False
        """After `run`: whether another run could restore nothing more."""
        self.is_refused = False
        """After `run`: whether a repeated run restored nothing, as access may have been revoked since the earlier one."""
        self._from_options = from_options
        self._lagging: LaggingBackup | None = None
        """Set for a full restore of the newest state. See `_check_lagging_backup`."""
        self._unversioned_warning = ""
        self._undeletes = undelete
        self._undeletion: Undeletion | None = None
        super().__init__(source, identities, at)
        self._backup_id = self._marks.marker.id
        self._revoked_acls = RevokedAcls(self._plan)
        self._plan.on_key = self._revoked_acls.check_key
        self._takeover_command = _takeover_command(source, identities, self._marks, to_options)

    @property
    def size(self) -> int:
        return sum(part.amount.size for part in self._plan.parts)

    def _add_named(
        self, named: tuple[str, str], into: tuple[str, str] | None, on_progress: Callable[[], None]
    ) -> None:
        """Plan the restore of one bucket, folder or key. `named` and its destination `into` are pairs (bucket, path)."""
        bucket, path = named
        try:
            self._plan.add_named(bucket, path, into, on_progress)
        except WasDeleted as deleted:
            if not self._undeletes:
                raise
            print_notes([deleted.summary])
            self._plan.parts.append(deleted.part)
        if self._undeletes:
            self._plan_undeletion(on_progress)

    def _plan_undeletion(self, on_progress: Callable[[], None]) -> None:
        """Add the latest group of deletions to the plan, and a caveat for each reason why deleted files may stay missing."""
        undeletion = self._undeletion = Undeletion(self._plan, time.time_ns() // 1000, on_progress)
        part = self._plan.parts[0]
        if files := sum(group.deleted_count for group in undeletion.other_likely_groups):
            self._caveats.append(Caveat(CaveatKind.DELETIONS_LEFT_OUT, files=files))
        if part.scope.is_single_key and undeletion.replaced:  # the key has got another object since
            self._caveats.append(Caveat(CaveatKind.NAME_IN_USE))
        if group := part.undeleted:
            # If the backup was interrupted just before the deletions, it may lack the files' last contents.
            self._check_interruption(group.first_us - 1)
            self._check_interruption(group.last_us - 1)

    def _deletion_lines(self, part: Part) -> Iterator[str]:
        return self._undeletion.summary_lines() if self._undeletion else super()._deletion_lines(part)

    def _check_pruning(self) -> None:
        super()._check_pruning()
        if self._undeletion and (group := self._plan.parts[0].undeleted):
            self._caveats += pruned_deletion_caveats(group.first_us, self._source.pruned_us())

    def run(self, client: Client, jobs: int | None, dry_run: bool, delete: bool = False) -> int:
        """Restore, and return the exit code. With `delete`, a successful restore then deletes objects created after --at."""
        plan = self._plan
        if not (plan.is_full_restore or plan.parts):  # the backup has lost all that was requested
            print_notes(self._warnings())
            return PARTLY
        to_delete = delete_later_objects(plan, client, dry=True, names_all=dry_run) if delete else 0
        has_warned = self._print_early_warnings(client, dry_run)
        self._withhold_ended_access()
        dry_sender, preview, refusal = self._preview(client, jobs, dry_run)
        # This prints who can read the destination. A reader is new if they could not read the original files.
        has_new_readers = not refusal and report_readers(plan, client, self._revoked_acls)
        if target_at_us := self._source.target_at_us:
            print_notes([f"warning: {target_at_text(target_at_us)}"])
        if preview is not None:
            sys.stdout.flush()
            print_notes(
                preview_lines(
                    preview, _replacement_text(plan, client) if preview.replaced else "", dry_run=dry_run
                )
            )
            if dry_run:
                return self._finish_dry_run(dry_sender, preview, refusal)
            if preview.replaced and not has_warned:
                print_notes(self._warnings())
        risks = Risks(to_delete, preview.replaced if preview else 0, has_new_readers)
        for question in decisions.questions(risks):
            confirm(question_text(question, risks))
        if self._lagging:
            self._lagging.confirm_recovery()
        sender = self._send(client, jobs, decisions.may_replace(preview))
        code = self._finish(sender, client)
        if to_delete and code != DONE:
            note("nothing is deleted, because of what is said above")
        elif to_delete:
            delete_later_objects(plan, client, dry=False)
        return code

    def _print_early_warnings(self, client: Client, dry_run: bool) -> bool:
        """Finish the plan and its caveats, and warn. Return False if the caveats wait for the end, in a small restore."""
        self._consult_cluster(client)
        self._check_lagging_backup()
        if prints_caveats := dry_run or not _is_small(self._plan):
            print_notes(self._warnings())
        self._unversioned_warning = _unversioned_warning(self._plan, client)
        print_notes([f"warning: {self._unversioned_warning}"] if self._unversioned_warning else [])
        return prints_caveats

    def _withhold_ended_access(self) -> None:
        if ended := withhold_ended(self._plan, self._revoked_acls):
            print_notes(["this was ended or changed since that time, and is left out:"])
            print_notes(f"  {name}" for name in ended)

    def _consult_cluster(self, client: Client) -> None:
        """Ask the cluster about the backup. If it is the one that writes it, it knows best how complete that is."""
        at_us = self._plan.at_us
        is_before_last_claim = at_us is not None and Caveat(CaveatKind.AFTER_LAST_CLAIM) not in self._caveats
        if is_before_last_claim or self._source.target_at_us is not None or self._claims is None:
            return  # the cluster's present knowledge would change nothing
        if self._find_in(client.backups()) is None:
            self._check_newer_backups(client)
            return
        # `at_target` asks for the last claim written into the backup. That request also makes the cluster write to the
        # backup, which can change the backup's state. So the state is read afterwards.
        if (as_written := self._find_in(client.backups(at_target=True))) is None:
            return
        if (backup := self._find_in(client.backups())) is None:
            return
        writer = WriterStatus(backup.state, written_us=_copied_us(as_written), copied_us=_copied_us(backup))
        # The backup's claims are read last, so that they must include the one that the cluster has reported.
        claims = self._source.claims(None)
        self._caveats = adjust_for_writer(self._caveats, at_us, writer, claims.last_us if claims else 0)
        # A "held" backup is paused, so it lacks the cluster's newer objects. The restore must not replace those.
        self._plan.keeps_newer_objects = at_us is None and backup.state == "held"

    def _find_in(self, backups: Sequence[BackupInfo]) -> BackupInfo | None:
        """Return the cluster's entry for the backup that is being read."""
        address = str(self._source.address)
        return next(
            (backup for backup in backups if backup.to == address or backup.to.endswith(f":{address}")), None
        )

    def _check_newer_backups(self, client: Client) -> None:
        """Warn if this cluster once wrote the backup, but now has a newer one. The user may have picked a disk that is
        rotated out, or a copy of one."""
        newer = [backup.name for backup in client.backups() if _copied_us(backup) > self._last_claim_us]
        if self._plan.at_us is None and newer and read_relation(self._source, client).is_writer:
            self._caveats.append(Caveat(CaveatKind.SUPERSEDED, names=newer))

    def _check_lagging_backup(self) -> None:
        """List the files that a full restore of the newest state recovers. Any other restore only gets a note."""
        if self._plan.is_full_restore and self._plan.at_us is None:
            self._lagging = LaggingBackup(
                self._plan, self._earliest_us, time.time_ns() // 1000, self._from_options
            )
            print_notes(self._lagging.recovered_file_lines())
        else:
            print_notes(f"note: {text}" for text in missing_rename_notes(self._plan))

    def _preview(
        self, client: Client, jobs: int | None, dry_run: bool
    ) -> tuple[RestoreSender, Preview | None, str]:
        """Ask the cluster what the restore would do. Return the sender that asked, the counts (None if --yes makes them
        needless), and for a dry run the reason why a real run would be refused, or ""."""
        with Steps("compared") as steps:
            client.on_trouble(steps.say)
            print_line = steps.say if dry_run else lambda text: None
            sender = RestoreSender(self._plan, client, jobs, print_line)
            refusal = ""
            try:
                self._begin(sender, dry=True)
            except AtollError as error:
                if not dry_run or error.code != "ClusterNotEmpty":
                    raise
                outcomes, refusal = sender.preview_empty_cluster(), str(error).removeprefix("restore: ")
            else:
                outcomes = sender.preview(includes_new_buckets=dry_run)
            if decisions.needs_preview(
                dry_run=dry_run, has_yes=current().yes, is_repeated=sender.report.is_repeated
            ):
                return sender, _count_preview(outcomes, steps, self._revoked_acls, dry_run), refusal
            return sender, None, refusal

    def _begin(self, sender: RestoreSender, *, dry: bool) -> None:
        if self._plan.is_full_restore:
            # The backup's checksums are salted. The cluster needs the same salt if it later takes the backup over.
            sender.begin(self._backup_id, self._source.salt(self._marks), dry=dry)

    def _send(self, client: Client, jobs: int | None, may_replace: bool) -> RestoreSender:
        def print_restored(version: Version) -> None:
            output.add(_output_row(version), version.name)
            if version_is_public(version) and version.entry["area"] not in ignoring_acls:
                public.add(version.name)

        public = FirstNames()
        ignoring_acls = {  # only a full restore is sure to give a bucket these settings
            part.scope.destination
            for part in self._plan.parts
            if self._plan.is_full_restore
            and isinstance(part.settings, VersionDescription)
            and ignores_acls(part.settings.state["rights"])
        }
        with Transfers("restored", "version", counted=True) as progress, Records(progress.write) as output:
            client.on_trouble(progress.say)
            sender = RestoreSender(self._plan, client, jobs, progress.say)
            sender.on_restored = print_restored
            sender.has_warned_unversioned = bool(self._unversioned_warning)
            # The files that the backup has lost were printed during the planning, and count as failures of this run.
            sender.report.damaged = sender.report.tally.failed = self._lost_count
            try:
                self._begin(sender, dry=False)
                sender.run(self._backup_id, progress, may_replace=may_replace)
            except (AtollError, KeyboardInterrupt) as problem:
                # If the request was invalid from the start, running it again would not help.
                if progress.done or not isinstance(problem, Invalid):
                    done = count_text(progress.done, "version")
                    progress.say(f"stopped after {done}; to go on, {self._rerun_advice()}")
                raise
            progress.summary(
                sender.report.tally.failed, f", {progress.same:,} there already" if progress.same else ""
            )
        print_notes([f"note: the public can read these by their own ACL: {public}"] if public else [])
        return sender

    def _finish_dry_run(self, sender: RestoreSender, preview: Preview, refusal: str) -> int:
        print_notes(sender.report.pop_remarks())
        print_notes(self._undeletion.left_out_lines(self._from_options) if self._undeletion else ())
        print_notes([f"an empty cluster would get this; a real run is refused: {refusal}"] if refusal else [])
        result = self._result(sender)
        result = result._replace(failed=result.failed + preview.impossible)
        return decisions.exit_code(result, PARTLY, any_failure_is_partial=True)

    def _finish(self, sender: RestoreSender, client: Client) -> int:
        print_notes(sender.report.pop_remarks())
        print_notes(share_again_lines(self._plan, client))
        self._check_pruning()
        if self._undeletion and (files := self._undeletion.count_late_deletions()):
            self._caveats.append(Caveat(CaveatKind.LATE_DELETIONS, files=files))
        result = self._result(sender)
        self.is_finished, self.is_refused = result.is_finished, result.is_refused
        print_notes(self._warnings())
        print_notes(self._lagging.consistent_state_commands() if self._lagging else ())
        print_notes(self._undeletion.left_out_lines(self._from_options) if self._undeletion else ())
        print_notes(self._remedy_lines(sender.report))
        conclusion = decisions.conclusion_of(result, everything=self._plan.is_full_restore)
        print_notes(self._conclusion_lines(conclusion, sender))
        # Usually a run in which every version failed gets the exit code of that failure. Not so in a full restore,
        # which also brings accounts and buckets, or if the user was warned that the bucket rejects old versions.
        any_failure_is_partial = self._plan.is_full_restore or bool(self._unversioned_warning)
        return decisions.exit_code(
            result, sender.report.tally.exit_code(), any_failure_is_partial=any_failure_is_partial
        )

    def _result(self, sender: RestoreSender) -> Result:
        report, is_refused = sender.report, sender.full_restore.is_refused
        caveats = report.warnings + len(self._warnings())
        return Result(report.tally.failed, report.damaged, report.rejected, caveats, is_refused)

    def _warnings(self) -> list[str]:
        warnings = super()._warnings()
        if self._lagging:
            texts = [*map(caveat_text, self._lagging.caveats()), *self._lagging.declined_recovery_warnings]
            warnings += [f"warning: {text}" for text in texts]
        return warnings

    def _rerun_advice(self) -> str:
        """Name the exact times, since a relative one such as "yesterday" would mean another state in the next run."""
        options = "" if self._plan.at_us is None else f", with {at_option(self._plan.at_us)}"
        if (target_at_us := self._source.target_at_us) is not None:
            options += f", with {at_option(target_at_us).replace('--at', '--target-at')}"
        return f"run this again{options}"

    def _remedy_lines(self, report: RestoreReport) -> Iterator[str]:
        if report.damaged:
            yield (
                f"the backup is damaged in {count_text(report.damaged, 'place')}, as told above; "
                "if these objects have an earlier state, it may be whole: name one, with --at"
            )
        if (report.damaged or self._claims is None) and (advice := self._source.damage_advice()):
            yield advice
        if report.rejected_accounts:
            yield (
                f"{count_text(report.rejected_accounts, 'record')} of accounts, named above, could not be restored; "
                f"if something is in the way, remove it, and {self._rerun_advice()}"
            )

    def _conclusion_lines(self, conclusion: Conclusion, sender: RestoreSender) -> Iterator[str]:
        report = sender.report
        match conclusion:
            case Conclusion.UNFINISHED:
                yield f"the restore is not finished, for the reasons above; to go on, {self._rerun_advice()}"
            case Conclusion.SOME_REJECTED:
                is_only_problem = not (report.damaged or report.rejected_accounts or report.warnings)
                rest = "; nothing else is left to restore" if is_only_problem else ""
                yield f"{count_text(report.rejected, 'version')} cannot go there as things are, for the reasons above{rest}"
            case Conclusion.BACKUP_DAMAGED:
                for part in self._plan.parts:
                    if isinstance(part.settings, AtollError):
                        yield f"the objects of {part.scope.bucket} are not restored; restore them --into a new bucket"
                yield "all else is restored, but this cluster cannot take a damaged backup over; back up to a new place"
            case Conclusion.FINISHED:
                yield "the restore is finished; the root key is this cluster's own, and users must sign in again"
                yield from (
                    self._next_backup_lines()
                    if self._suggests_backup and sender.full_restore.may_take_over
                    else ()
                )

    def _next_backup_lines(self) -> Iterator[str]:
        if self._source.target_at_us is not None:
            yield "this cluster has no backup yet; add one at a new place, with a new key of the store"
        else:  # a drill is a rehearsal of the restore
            yield "if this is a drill of `atoll setup`, end it with --no-drill, in place of the command below"
            yield "this cluster has no backup yet; if the old one is gone for good, take its target over:"
            yield f"  {self._takeover_command}"


def _takeover_command(source: Source, identities: Cipher | None, marks: Marks, to_options: list[str]) -> str:
    encryption = ["--plain"]
    if identities:
        public_key = identities.openable_keys[marks.marker.fingerprint]  # the one that encrypts this backup
        encryption = ["--encrypt-to", public_key]
    target = ["--to", str(source.address), *(() if source.address.folder else to_options)]
    target += ["--local"] if is_local(source.address.endpoint) else []
    return shlex.join(["atoll", "backup", "add", "main", *target, *encryption, "--confirm"])


def _copied_us(backup: BackupInfo) -> int:
    return datetime_to_us(backup.copied_up_to) if backup.copied_up_to else 0


def is_local(endpoint: str) -> bool:
    """Return whether the URL has a loopback or link-local host, for which `atoll backup add` needs --local. Names are not
    resolved."""
    host = urlsplit(endpoint).hostname or ""
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    return ip.is_loopback or ip.is_link_local


def _is_small(plan: RestorePlan) -> bool:
    amounts = [part.amount for part in plan.parts]
    return (
        not plan.is_full_restore
        and sum(amount.versions for amount in amounts) <= MAX_SMALL_VERSIONS
        and sum(amount.size for amount in amounts) <= MAX_SMALL_BYTES
    )


def _unversioned_warning(plan: RestorePlan, client: Client) -> str:
    """Return a warning if the plan has old versions or delete markers that the destination cannot keep, otherwise ""."""
    if plan.is_full_restore or (part := plan.parts[0]).amount.versions == part.amount.objects:
        return ""
    try:
        if client.bucket(part.scope.destination).versioning != "off":
            return ""
    except NotFound:
        return ""
    return (
        f"the bucket {part.scope.destination} keeps no versions, so it gets only the current objects; for old versions "
        f"and delete markers ({part.amount.versions - part.amount.objects:,}), enable its versioning, "
        "or restore into a new bucket"
    )


def _replacement_text(plan: RestorePlan, client: Client) -> str:
    """Return the end of the sentence "N objects would be replaced", which says whether they are lost."""
    if plan.is_full_restore:
        return ", for good unless their buckets keep versions"
    if client.bucket(plan.parts[0].scope.destination).versioning == "off":
        return " for good, as the bucket keeps no versions"
    return "; the bucket keeps the present contents as versions"


def _count_preview(
    outcomes: Iterator[tuple[Version, EntryResult]], steps: Steps, acls: RevokedAcls, dry_run: bool
) -> Preview:
    """Count the cluster's answers. A dry run also prints each version that the cluster lacks."""
    preview, output = Preview(), Records(steps.write)
    for version, outcome in outcomes:
        action, reason = decisions.action_for(outcome, has_content=version.listed.is_intact), outcome.why
        preview.add(action, version.name, version.size)
        steps.advance(1)
        if action is Action.REPLACE and version_is_public(version):
            acls.suspected.add(version.name)  # its ACL may have been revoked after the backup last copied it
        if action is Action.CONTENT_LOST:
            action, reason = Action.REJECTED, "the target has lost its content, or a part of it"
        if dry_run and action is not Action.ALREADY_THERE:
            is_delete_marker = version.listed.record.is_marker
            size = "deleted" if is_delete_marker else size_text(version.size)
            labels = "" if version.listed.current else "  (old version)"
            labels += "  (recovered)" if version.listed.recovered else ""
            labels += f"  ({reason})" if reason else ""
            line = clean(f"{action.value:7}  {size:>10}  {version.name}{labels}")
            output.add(
                _output_row(version) | {"change": action.value, "why": reason or None}, version.name, line
            )
    if dry_run:
        output.end()
    return preview


def _output_row(version: Version) -> dict[str, object]:
    record = version.listed.record
    row = {"bucket": version.entry["area"], "key": version.entry["key"], "version": record.slot}
    return row | {"current": version.listed.current, "marker": record.is_marker, "size": version.size}
