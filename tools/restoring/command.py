"""One restore: observes the target and the cluster, has `decisions` decide, reports, and executes."""

from __future__ import annotations

import ipaddress
import shlex
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from datetime import datetime
from urllib.parse import urlsplit

from peer.backup.target.ciphers import Cipher
from peer.backup.target.records import VersionDescription
from peer.client.methods.backups import BackupInfo
from peer.client.methods.restoring import EntryResult
from peer.client.sync import Client
from peer.errors import AtollError, Invalid, NotFound
from tools.clikit.common_options import current
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import Records, clean, count_text, size_text
from tools.clikit.progress import Steps, Transfers
from tools.clikit.session import can_ask, confirm, note
from tools.restoring import decisions
from tools.restoring.base_command import BUCKETS_SHOWN as BUCKETS_SHOWN  # released name
from tools.restoring.base_command import Survey, tell
from tools.restoring.caveats import Caveat, CaveatKind, Writer, about_group, with_writer
from tools.restoring.decisions import Action, Conclusion, Preview, Result, Risks
from tools.restoring.deleting import delete_later
from tools.restoring.formatting import at_option, datetime_to_us, listed
from tools.restoring.grants import revived_access
from tools.restoring.lagging_backup import LaggingBackup, missing_renames
from tools.restoring.plan import Deleted, Part, RestorePlan
from tools.restoring.readers import Names, RevokedAcls, tell_readers, version_is_public
from tools.restoring.sending import RestoreSender, Version
from tools.restoring.shares import to_share_again
from tools.restoring.source import Source
from tools.restoring.takeover import read_noted
from tools.restoring.undeleting import Undeletion
from tools.restoring.wording import MAX_LISTED, caveat_text, preview_lines, question_text, target_at_text

BRIEF_VERSIONS, BRIEF_BYTES = 100, 100_000_000
"""Up to this much is restored so soon that a warning at the end is enough."""


class RestoreCommand(Survey):
    """One restore: says what the backup is, asks, restores, and says what is left to do."""

    def __init__(
        self,
        source: Source,
        identities: Cipher | None,
        at: datetime | None,
        files: list[str],
        reading: Sequence[str] = (),
        suggests_backup: bool = True,
        undelete: bool = False,
    ) -> None:
        """`files`: the options that give `atoll backup add` the keys and authorities of the source. `reading`: those that
        open it here. `advises`: say at the end how to go on with the backup."""
        self._advises = suggests_backup
        self.is_finished = False
        """Whether another run would restore nothing more."""
        self.is_refused = False
        self._reading = reading
        self._lag: LaggingBackup | None = None
        self._only_current = ""
        self._undeletes = undelete
        self._undeletion: Undeletion | None = None
        super().__init__(source, identities, at)
        self._acls = RevokedAcls(self._plan)
        self._plan.on_key = self._acls.add
        how = (
            ["--encrypt-to", identities.openable_keys[self._marks.marker.fingerprint]]
            if identities
            else ["--plain"]
        )
        reach = ["--to", str(source.address), *(() if source.address.folder else files)]
        reach += ["--local"] if is_local(source.address.endpoint) else []
        self._take_over = shlex.join(["atoll", "backup", "add", "main", *reach, *how, "--confirm"])

    @property
    def size(self) -> int:
        return sum(part.amount.size for part in self._plan.parts)

    def _take(
        self, named: tuple[str, str], into: tuple[str, str] | None, counted: Callable[[], None]
    ) -> None:
        plan = self._plan
        try:
            plan.add_named(*named, into, counted)
        except Deleted as deleted:
            if not self._undeletes:
                raise
            tell([deleted.fact])
            plan.parts.append(deleted.part)
        if self._undeletes:
            self._undeletion = undeletion = Undeletion(plan, time.time_ns() // 1000, counted)
            if files := sum(group.deleted for group in undeletion.may_be_meant):
                self._doubts.append(Caveat(CaveatKind.OTHER_DELETIONS, files=files))
            if undeletion.replaced and not plan.parts[0].scope.folder:
                self._doubts.append(Caveat(CaveatKind.NAME_IN_USE))
            if group := plan.parts[0].undeleted:
                self._doubt_interruption(group.first_us - 1)
                self._doubt_interruption(group.last_us - 1)

    def _about_deletions(self, part: Part) -> Iterator[str]:
        return self._undeletion.summary() if self._undeletion else super()._about_deletions(part)

    def _doubt_pruning(self) -> None:
        super()._doubt_pruning()
        if self._undeletion and (group := self._plan.parts[0].undeleted):
            self._doubts += about_group(group.first_us, self._source.pruned_us())

    def run(self, client: Client, jobs: int, dry_run: bool, delete: bool = False) -> int:
        """Restore, or only list; return the exit code. `delete`: after a success, delete the later objects."""
        plan = self._plan
        if not (plan.everything or plan.parts):  # the target has lost all that was named
            tell(self._warnings())
            return PARTLY
        later = delete_later(plan, client, dry=True, names_all=dry_run) if delete else 0
        is_warned = self._tell_before(client, dry_run)
        trial, preview, refusal = self._preview(client, jobs, dry_run)
        has_new_readers = not refusal and tell_readers(plan, client, self._acls)
        revives_access = self._tell_revived()
        if preview is not None:
            sys.stdout.flush()
            tell(preview_lines(preview, _fate(plan, client) if preview.replaced else "", dry_run=dry_run))
            if dry_run:
                return self._end_dry_run(trial, preview, refusal)
            if preview.replaced and not is_warned:
                tell(self._warnings())
        risks = Risks(later, preview.replaced if preview else 0, has_new_readers, revives_access)
        for question in decisions.questions(risks, in_terminal=can_ask()):
            confirm(question_text(question, risks))
        if self._lag:
            self._lag.ask()
        code = self._end(self._send(client, jobs, decisions.may_replace(preview)), client)
        if later and code != DONE:
            note("nothing is deleted, because of what is said above")
        elif later:
            delete_later(plan, client, dry=False)
        return code

    def _tell_before(self, client: Client, dry_run: bool) -> bool:
        """Return whether the doubts were among it. A brief restore tells them only at its end."""
        self._ask_writer(client)
        self._tell_lag()
        if is_warned := dry_run or not _is_brief(self._plan):
            tell(self._warnings())
        self._only_current = _only_current(self._plan, client)
        tell([f"warning: {self._only_current}"] if self._only_current else [])
        tell(_expiring(self._plan, client))
        return is_warned

    def _tell_revived(self) -> bool:
        """Return whether revoked accounts or links may work again."""
        if revived := listed(list(revived_access(self._plan)), MAX_LISTED):
            text = "this was revoked or changed since that time, and works again unless you revoke it anew"
            tell([f"warning: {text}: {revived}"])
        if target_at_us := self._source.target_at_us:
            tell([f"warning: {target_at_text(target_at_us)}"])
        return bool(revived or (target_at_us and self._plan.everything))

    def _ask_writer(self, client: Client) -> None:
        """If this cluster writes the backup, it knows more than the target says."""
        at_us, address = self._plan.at_us, str(self._source.address)
        is_settled = at_us is not None and Caveat(CaveatKind.AFTER_LAST_CLAIM) not in self._doubts
        if is_settled or self._source.target_at_us is not None:
            return

        def own(*, at_target: bool = False) -> BackupInfo | None:
            backups = client.backups(at_target=at_target)
            return next((one for one in backups if one.to == address or one.to.endswith(f":{address}")), None)

        # Asking `at_target` makes the cluster look at the target, so the state is read again after it.
        if self._claims and not own():
            self._doubt_other_backups(client)
        elif self._claims and (at_target := own(at_target=True)) and (backup := own()):
            writer = Writer(backup.state, _copied_us(at_target), _copied_us(backup))
            claims = self._source.claims(None)  # last, so that it has all that was written
            self._plan.spares_newer = at_us is None and backup.state == "held"
            self._doubts = with_writer(self._doubts, at_us, writer, claims.last_us if claims else 0)

    def _doubt_other_backups(self, client: Client) -> None:
        """The target may be a disk of this cluster that is rotated out, or a copy of one."""
        newer = [one.name for one in client.backups() if _copied_us(one) > self._claimed_us]
        if self._plan.at_us is None and newer and read_noted(self._source, client).is_writer:
            self._doubts.append(Caveat(CaveatKind.NOT_WRITTEN, names=newer))

    def _tell_lag(self) -> None:
        if self._plan.everything and self._plan.at_us is None:
            self._lag = LaggingBackup(self._plan, self._earliest_us, time.time_ns() // 1000, self._reading)
            tell(self._lag.names())
        else:
            tell(f"note: {caveat}" for caveat in missing_renames(self._plan))

    def _preview(self, client: Client, jobs: int, dry_run: bool) -> tuple[RestoreSender, Preview | None, str]:
        """Ask the cluster what the restore would do. The text is why it would refuse, for a dry run."""
        with Steps("compared") as steps:
            client.on_trouble(steps.say)
            say = steps.say if dry_run else lambda text: None
            trial = RestoreSender(self._plan, client, jobs, say, self._claimed_us)
            outcomes, refusal = trial.preview(every=dry_run), ""
            try:
                self._begin(trial, dry=True)
            except AtollError as error:
                if not dry_run or error.code != "ClusterNotEmpty":
                    raise
                outcomes, refusal = trial.preview_empty_cluster(), str(error).removeprefix("restore: ")
            if decisions.needs_preview(dry_run=dry_run, agrees=current().yes, is_repeated=trial.is_repeated):
                return trial, _compare(outcomes, steps, self._acls, dry_run), refusal
            return trial, None, refusal

    def _begin(self, work: RestoreSender, *, dry: bool) -> None:
        if self._plan.everything:
            work.begin(self._marks.marker.id, self._source.salt(self._marks), dry=dry)

    def _send(self, client: Client, jobs: int, may_replace: bool) -> RestoreSender:
        def report(version: Version) -> None:
            records.add(_row(version), version.name)
            if version_is_public(version):
                public.add(version.name)

        public = Names()
        with Transfers("restored", "version", counted=True) as progress, Records(progress.write) as records:
            client.on_trouble(progress.say)
            work = RestoreSender(self._plan, client, jobs, progress.say, self._claimed_us)
            work.on_restored = report
            work.only_current = bool(self._only_current)
            work.damaged = work.tally.failed = self._lost
            try:
                self._begin(work, dry=False)
                work.run(self._marks.marker.id, progress, may_replace=may_replace)
            except (AtollError, KeyboardInterrupt) as problem:
                if progress.done or not isinstance(problem, Invalid):
                    done = count_text(progress.done, "version")
                    progress.say(f"stopped after {done}; to go on, {self._again()}")
                raise
            progress.summary(work.tally.failed, f", {progress.same:,} there already" if progress.same else "")
        tell([f"note: the public can read these by their own ACL: {public}"] if public else [])
        return work

    def _end_dry_run(self, trial: RestoreSender, preview: Preview, refusal: str) -> int:
        tell(trial.take_notes())
        tell(self._undeletion.left_out(self._reading) if self._undeletion else ())
        tell([f"an empty cluster would get this; a real run is refused: {refusal}"] if refusal else [])
        result = self._result(trial)
        result = result._replace(failed=result.failed + preview.impossible)
        return decisions.exit_code(result, PARTLY, is_partial=True)

    def _end(self, work: RestoreSender, client: Client) -> int:
        tell(work.take_notes())
        tell(to_share_again(self._plan, client))
        self._doubt_pruning()
        if self._undeletion and (files := self._undeletion.count_late()):
            self._doubts.append(Caveat(CaveatKind.LATE_DELETIONS, files=files))
        result = self._result(work)
        self.is_finished, self.is_refused = result.is_finished, result.is_refused
        tell(self._warnings())
        tell(self._lag.ways_back() if self._lag else ())
        tell(self._undeletion.left_out(self._reading) if self._undeletion else ())
        tell(self._remedies(work))
        ending = decisions.ending_of(result, everything=self._plan.everything)
        tell(self._advice(ending, work))
        is_partial = self._plan.everything or bool(self._only_current)
        return decisions.exit_code(result, work.tally.exit_code(), is_partial=is_partial)

    def _result(self, work: RestoreSender) -> Result:
        caveats = work.caveats + len(self._warnings())
        return Result(work.tally.failed, work.damaged, work.unfit, caveats, work.is_refused)

    def _warnings(self) -> list[str]:
        of_lag = [*map(caveat_text, self._lag.caveats()), *self._lag.declined] if self._lag else []
        return super()._warnings() + [f"warning: {text}" for text in of_lag]

    def _again(self) -> str:
        same = "" if self._plan.at_us is None else f", with {at_option(self._plan.at_us)}"
        if (target_at_us := self._source.target_at_us) is not None:
            same += f", with {at_option(target_at_us).replace('--at', '--target-at')}"
        return f"run this again{same}"

    def _remedies(self, work: RestoreSender) -> Iterator[str]:
        if work.damaged:
            yield (
                f"the backup is damaged in {count_text(work.damaged, 'place')}, as told above; "
                "if these objects have an earlier state, it may be whole: name one, with --at"
            )
        if (work.damaged or self._claims is None) and (hint := self._source.hint()):
            yield hint
        if work.accounts_left:
            yield (
                f"{count_text(work.accounts_left, 'record')} of accounts, named above, could not be restored; "
                f"if something is in the way, remove it, and {self._again()}"
            )

    def _advice(self, ending: Conclusion, work: RestoreSender) -> Iterator[str]:
        match ending:
            case Conclusion.UNFINISHED:
                yield f"the restore is not finished, for the reasons above; to go on, {self._again()}"
            case Conclusion.SOME_DO_NOT_FIT:
                is_all = not (work.damaged or work.accounts_left or work.caveats)
                rest = "; nothing else is left to restore" if is_all else ""
                yield f"{count_text(work.unfit, 'version')} cannot go there as things are, for the reasons above{rest}"
            case Conclusion.TARGET_IS_DAMAGED:
                for part in self._plan.parts:
                    if isinstance(part.bucket, AtollError):
                        yield f"the objects of {part.scope.bucket} are not restored; restore them --into a new bucket"
                yield "all else is restored, but this cluster cannot take a damaged backup over; back up to a new place"
            case Conclusion.FINISHED:
                yield "the restore is finished; the root key is this cluster's own, and users must sign in again"
                yield from self._way_to_a_backup() if self._advises and work.may_take_over else ()

    def _way_to_a_backup(self) -> Iterator[str]:
        if self._source.target_at_us is not None:
            yield "this cluster has no backup yet; add one at a new place, with a new key of the store"
        else:
            yield "to end a drill of `atoll setup`, run it with --no-drill, in place of the command below"
            yield "this cluster has no backup yet; if the old one is gone for good, take its target over:"
            yield f"  {self._take_over}"


def _copied_us(backup: BackupInfo) -> int:
    return datetime_to_us(backup.copied_up_to) if backup.copied_up_to else 0


def is_local(endpoint: str) -> bool:
    """Whether its text shows that `atoll backup add` needs --local for it."""
    host = urlsplit(endpoint).hostname or ""
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    return ip.is_loopback or ip.is_link_local


def _is_brief(plan: RestorePlan) -> bool:
    amounts = [part.amount for part in plan.parts]
    return (
        not plan.everything
        and sum(one.versions for one in amounts) <= BRIEF_VERSIONS
        and sum(one.size for one in amounts) <= BRIEF_BYTES
    )


def _only_current(plan: RestorePlan, client: Client) -> str:
    """The warning that the destination takes only current objects; "" if that leaves nothing out."""
    if plan.everything or (part := plan.parts[0]).amount.versions == part.amount.objects:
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


def _expiring(plan: RestorePlan, client: Client) -> Iterator[str]:
    """The warning for buckets that come back with lifecycle rules. The cluster tells of the rules of existing ones."""
    names = []
    for part in plan.parts:
        settings = (
            part.bucket.state.get("settings", ()) if isinstance(part.bucket, VersionDescription) else ()
        )
        if "lifecycle" in settings and not part.scope.into:
            try:
                client.bucket(part.scope.bucket)
            except NotFound:
                names.append(part.scope.bucket)
    if names:
        yield (
            f"warning: restored versions keep their age, so the lifecycle rules of {listed(names)} may delete them again"
            " soon; a bucket that --into creates has no rules"
        )


def _fate(plan: RestorePlan, client: Client) -> str:
    """What becomes of replaced objects."""
    if plan.everything:
        return ", for good unless their buckets keep versions"
    if client.bucket(plan.parts[0].scope.destination).versioning == "off":
        return " for good, as the bucket keeps no versions"
    return "; the bucket keeps the present contents as versions"


def _compare(
    outcomes: Iterator[tuple[Version, EntryResult]], steps: Steps, acls: RevokedAcls, dry_run: bool
) -> Preview:
    """Count what the cluster lacks. A dry run prints each version."""
    preview, records = Preview(), Records(steps.write)
    for version, outcome in outcomes:
        change, why = decisions.action_for(outcome, has_content=version.found.held), outcome.why
        preview.add(change, version.name, version.size)
        steps.advance(1)
        if change is Action.REPLACE and version_is_public(version):
            acls.note(version.name)  # the cluster may have revoked that after the backup's last copy
        if change is Action.LOST:
            change, why = Action.STAYS, "the target has lost its content, or a part of it"
        if dry_run and change is not Action.THERE:
            size = "deleted" if version.found.record.is_marker else size_text(version.size)
            old = "" if version.found.current else "  (old version)"
            old += "  (recovered)" * version.found.recovered
            line = clean(f"{change.value:7}  {size:>10}  {version.name}{old}{why and f'  ({why})'}")
            records.add(_row(version) | {"change": change.value, "why": why or None}, version.name, line)
    if dry_run:
        records.end()
    return preview


def _row(version: Version) -> dict[str, object]:
    record = version.found.record
    row = {"bucket": version.entry["area"], "key": version.entry["key"], "version": record.slot}
    return row | {"current": version.found.current, "marker": record.is_marker, "size": version.size}
