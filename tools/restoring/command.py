"""One restore as its user sees it: what is said and asked, and the exit code."""

from __future__ import annotations

import ipaddress
import shlex
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import datetime
from urllib.parse import urlsplit

from peer.backup.target.ciphers import Cipher
from peer.backup.target.records import Described
from peer.client.methods.backups import BackupInfo
from peer.client.methods.restoring import EntryResult
from peer.client.sync import Client
from peer.errors import AtollError, Invalid, NotFound
from tools.clikit.common_options import current
from tools.clikit.exits import DONE, PARTLY
from tools.clikit.output import Records, clean, count_text, size_text
from tools.clikit.progress import Steps, Transfers
from tools.clikit.session import confirm, note
from tools.restoring.deleting import delete_later
from tools.restoring.lag import Lag, missing_renames
from tools.restoring.plan import (
    TOO_LATE,
    Plan,
    at_option,
    listed,
    us_of,
    when,
)
from tools.restoring.readers import tell_readers
from tools.restoring.sending import Restore, Version
from tools.restoring.shares import to_share_again
from tools.restoring.source import Source
from tools.restoring.survey import BUCKETS_SHOWN as BUCKETS_SHOWN  # released name
from tools.restoring.survey import Survey, tell

NAMED = 5
"""How many objects that would be replaced are named before the question."""
BRIEF_VERSIONS, BRIEF_BYTES = 100, 100_000_000
"""Up to this much is restored so soon that a warning at the end is enough."""


class Command(Survey):
    """One restore: says what the backup is, asks, restores, and says what is left to do."""

    def __init__(
        self,
        source: Source,
        identities: Cipher | None,
        at: datetime | None,
        files: list[str],
        reading: Sequence[str] = (),
        advises: bool = True,
    ) -> None:
        """`files`: the options that give `atoll backup add` the keys and authorities of the source. `reading`: those that
        open it here. `advises`: say at the end how to go on with the backup."""
        self._advises = advises
        self.is_finished = False
        """Whether another run would restore nothing more."""
        self._at = at
        self._reading = reading
        self._lag: Lag | None = None
        super().__init__(source, identities, at)
        how = (
            ["--encrypt-to", identities.opens[self._marks.marker.fingerprint]] if identities else ["--plain"]
        )
        reach = ["--to", str(source.address), *(() if source.address.folder else files)]
        reach += ["--local"] if is_local(source.address.endpoint) else []
        self._take_over = shlex.join(["atoll", "backup", "add", "main", *reach, *how, "--confirm"])

    @property
    def size(self) -> int:
        return sum(part.amount.size for part in self._plan.parts)

    def run(self, client: Client, jobs: int, dry_run: bool, delete: bool = False) -> int:
        """Restore, or only list; return the exit code. `delete`: after a success, delete the later objects."""
        later = (
            delete_later(self._plan, client, dry=True, names_all=dry_run)
            if delete and self._plan.parts
            else 0
        )
        if later and not dry_run:
            confirm(f"Delete {count_text(later, 'object')}?")
        code = self._restore(client, jobs, dry_run)
        if later and code != DONE:
            note("nothing is deleted, because of what is said above")
        elif later and not dry_run:
            delete_later(self._plan, client, dry=False)
        return code

    def _restore(self, client: Client, jobs: int, dry_run: bool) -> int:
        if not (self._plan.everything or self._plan.parts):  # the target has lost all that was named
            tell(self._warnings())
            return PARTLY
        if self._source.target_at_us is None and (self._at is None or TOO_LATE in self._doubts):
            self._ask_writer(client)
        plan, backup_id = self._plan, self._marks.marker.id
        if plan.everything and plan.at_us is None:
            first_us = max(self._claims.first_us, self._marks.pruned_us) if self._claims else plan.covered_us
            self._lag = Lag(plan, first_us, self._reading)
            tell(self._lag.names())
        else:
            tell(f"note: {doubt}" for doubt in missing_renames(plan))
        if is_warned := dry_run or not _is_brief(plan):
            tell(self._warnings())
        if only_current := _only_current(plan, client):
            note(clean(f"warning: {only_current}"))
        tell(_expiring(plan, client))
        salt = self._source.salt(self._marks) if plan.everything else b""
        may_replace = current().yes
        with Steps("compared") as steps:
            client.on_trouble(steps.say)
            preview = Restore(
                plan, client, jobs, steps.say if dry_run else lambda text: None, self._claimed_us
            )
            outcomes, refusal = preview.preview(every=dry_run), ""
            try:
                if plan.everything:
                    preview.begin(backup_id, salt, dry=True)
            except AtollError as error:
                if not dry_run or error.code != "ClusterNotEmpty":
                    raise
                outcomes, refusal = preview.contents(), str(error).removeprefix("restore: ")
            due = (
                _compare(outcomes, steps, dry_run)
                if dry_run or not may_replace or preview.is_repeated
                else None
            )
        is_wider = not refusal and tell_readers(plan, client)
        if due is not None:
            sys.stdout.flush()
            tell(due.lines(dry_run, _fate(plan, client) if due.counts["replace"] else ""))
            if dry_run:
                tell(preview.take_notes())
                if refusal:
                    note(clean(f"an empty cluster would get this; a real run is refused: {refusal}"))
                return (
                    PARTLY
                    if preview.tally.failed or preview.doubts or due.counts["stays"] or self._warnings()
                    else DONE
                )
            if may_replace := bool(due.counts["replace"]):
                if not is_warned:
                    tell(self._warnings())
                confirm(f"Replace {count_text(due.counts['replace'], 'object')}?")
        if is_wider:
            confirm("Restore for the new readers?")
        if self._lag:
            self._lag.ask()
        with Transfers("restored", "version", counted=True) as progress, Records(progress.write) as records:
            client.on_trouble(progress.say)
            work = Restore(plan, client, jobs, progress.say, self._claimed_us)
            work.on_restored = lambda version: records.add(_row(version), version.name)
            work.only_current = bool(only_current)
            work.damaged = work.tally.failed = self._lost
            try:
                if plan.everything:
                    work.begin(backup_id, salt, dry=False)
                work.run(backup_id, progress, may_replace=may_replace)
            except (AtollError, KeyboardInterrupt) as problem:
                if progress.done or not isinstance(problem, Invalid):
                    progress.say(f"stopped after {count_text(progress.done, 'version')}; {self._again()}")
                raise
            progress.summary(work.tally.failed, f", {progress.same:,} there already" if progress.same else "")
        tell(work.take_notes())
        tell(to_share_again(plan, client))
        self._doubt_pruning()
        self.is_finished = work.tally.failed <= work.damaged + work.unfit
        tell(self._ending(work))
        partly = plan.everything or bool(work.damaged or only_current)
        return work.tally.exit_code(partly=partly) or (PARTLY if work.doubts or self._warnings() else DONE)

    def _warnings(self) -> list[str]:
        return super()._warnings() + [
            f"warning: {doubt}" for doubt in (self._lag.doubts() if self._lag else ())
        ]

    def _ask_writer(self, client: Client) -> None:
        """If this cluster writes the backup, go by what it knows: how far it has written the target, and up to when
        nothing has changed since, which it tells the target only once a day."""
        address = str(self._source.address)

        def own(*, at_target: bool = False) -> BackupInfo | None:
            backups = client.backups(at_target=at_target)
            return next((one for one in backups if one.to == address or one.to.endswith(f":{address}")), None)

        # Asking `at_target` makes the cluster look at the target, so the state is read again after it.
        if not (self._claims and own() and (at_target := own(at_target=True)) and (backup := own())):
            return
        self._plan.spares_newer = self._at is None and backup.state == "held"
        written = at_target.copied_up_to
        claims = self._source.claims(None)  # last, so that it has all that was written
        if written is not None and us_of(written) > (claims.last_us if claims else 0):
            self._doubts.append(
                f"the target has gone back to an earlier state: this cluster had written it up to {when(us_of(written))}"
            )
        elif self._at is None and backup.state in ("copying", "late", "failing"):
            self._doubts.append(
                f"the backup is {backup.state}, so the target may lack the newest state; see `atoll backup status`"
            )
        elif self._at is not None and backup.copied_up_to is not None and backup.copied_up_to >= self._at:
            self._doubts.remove(TOO_LATE)

    def _again(self) -> str:
        same = "" if self._plan.at_us is None else f", with {at_option(self._plan.at_us)}"
        if (target_at_us := self._source.target_at_us) is not None:
            same += f", with {at_option(target_at_us).replace('--at', '--target-at')}"
        return f"to go on, run this again{same}"

    def _ending(self, work: Restore) -> Iterator[str]:
        yield from self._warnings()
        if self._lag:
            yield from self._lag.ways_back()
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
                f"if something is in the way, remove it, and {self._again().removeprefix('to go on, ')}"
            )
        if work.tally.failed > work.damaged + work.unfit:
            yield f"the restore is not finished, for the reasons above; {self._again()}"
        elif work.unfit:
            rest = (
                ""
                if work.damaged or work.accounts_left or work.doubts
                else "; nothing else is left to restore"
            )
            yield f"{count_text(work.unfit, 'version')} cannot go there as things are, for the reasons above{rest}"
        elif work.damaged and self._plan.everything:
            for part in self._plan.parts:
                if isinstance(part.bucket, AtollError):
                    yield f"the objects of {part.scope.bucket} are not restored; restore them --into a new bucket"
            yield "all else is restored, but this cluster cannot take a damaged backup over; back up to a new place"
        elif self._plan.everything:
            yield "the restore is finished; the root key is this cluster's own, and users must sign in again"
            if not self._advises:
                return
            if self._source.target_at_us is not None:
                yield "this cluster has no backup yet; add one at a new place, with a new key of the store"
                return
            yield "this cluster has no backup yet; if the old one is gone for good, take its target over:"
            yield f"  {self._take_over}"


class Due:
    """What a restore would do, in versions; `replace` counts objects."""

    def __init__(self) -> None:
        self.counts = Counter[str]()
        self.size = 0
        self.replaced: list[str] = []

    def lines(self, dry_run: bool, fate: str) -> Iterator[str]:
        counts = self.counts
        if dry_run or counts["replace"]:
            versions = count_text(counts["restore"] + counts["replace"], "version")
            yield f"{versions} would be restored ({size_text(self.size)}), {counts['there']:,} there already"
        if counts["stays"] and dry_run:
            yield f"{count_text(counts['stays'], 'version')} cannot be restored"
        if counts["replace"]:
            yield f"{count_text(counts['replace'], 'object')} would be replaced{fate}"
            if not dry_run:
                yield from (f"  {name}" for name in self.replaced)
                if counts["replace"] > NAMED:
                    yield f"  and {counts['replace'] - NAMED:,} more; --dry-run lists all"


def is_local(endpoint: str) -> bool:
    """Whether its text shows that `atoll backup add` needs --local for it."""
    host = urlsplit(endpoint).hostname or ""
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    return ip.is_loopback or ip.is_link_local


def _is_brief(plan: Plan) -> bool:
    amounts = [part.amount for part in plan.parts]
    return (
        not plan.everything
        and sum(one.versions for one in amounts) <= BRIEF_VERSIONS
        and sum(one.size for one in amounts) <= BRIEF_BYTES
    )


def _only_current(plan: Plan, client: Client) -> str:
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


def _expiring(plan: Plan, client: Client) -> Iterator[str]:
    """The warning for buckets that come back with lifecycle rules. The cluster tells of the rules of existing ones."""
    names = []
    for part in plan.parts:
        settings = part.bucket.state.get("settings", ()) if isinstance(part.bucket, Described) else ()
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


def _fate(plan: Plan, client: Client) -> str:
    """What becomes of replaced objects."""
    if plan.everything:
        return ", for good unless their buckets keep versions"
    if client.bucket(plan.parts[0].scope.destination).versioning == "off":
        return " for good, as the bucket keeps no versions"
    return "; the bucket keeps the present contents as versions"


def _compare(outcomes: Iterator[tuple[Version, EntryResult]], steps: Steps, dry_run: bool) -> Due:
    """Count what the cluster lacks. A dry run prints each version."""
    due, records = Due(), Records(steps.write)
    for version, outcome in outcomes:
        change, why = {"missing": "restore", "left": "stays"}.get(outcome.outcome, "there"), outcome.why
        if outcome.wants_content and not version.found.held:
            change, why = "stays", "the target has lost its content, or a part of it"
        elif change == "restore" and outcome.replaces:
            change = "replace"
            due.replaced = [*due.replaced, version.name][:NAMED]
        due.counts[change] += 1
        due.size += version.size if change in ("restore", "replace") else 0
        steps.advance(1)
        if dry_run and change != "there":
            record = version.found.record
            size = "deleted" if record.is_marker else size_text(version.size)
            old = "" if version.found.current else "  (old version)"
            old += "  (recovered)" * version.found.recovered
            line = clean(f"{change:7}  {size:>10}  {version.name}{old}{why and f'  ({why})'}")
            records.add(_row(version) | {"change": change, "why": why or None}, version.name, line)
    if dry_run:
        records.end()
    return due


def _row(version: Version) -> dict[str, object]:
    record = version.found.record
    row = {"bucket": version.entry["area"], "key": version.entry["key"], "version": record.slot}
    return row | {"current": version.found.current, "marker": record.is_marker, "size": version.size}
