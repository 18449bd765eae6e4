"""Sends the steps of a restore to a cluster; or, as a preview, asks what they would do."""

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
from tools.restoring.formatting import label_of, listed
from tools.restoring.heartbeat import RestoreHeartbeat
from tools.restoring.history import History
from tools.restoring.key_versions import Found, recovered_key
from tools.restoring.plan import Part, RestorePlan, Scope, size_of, unrecorded_contents
from tools.restoring.source import Damaged, Source
from tools.restoring.takeover import has_all_buckets, read_noted, snapshot_of

MAX_BATCH_RECORDS, BATCH_BYTES = 200, 1 << 20
"""The most records of one request, and about their bytes."""
CONTENT_BYTES = 1 << 30
"""Up to so many bytes of the versions in one request are read by the cluster, to find damage."""
PAUSES_S = (1.0, 4.0)
"""Before further attempts, when the client or the store has given up."""
NOTES_MOST, NAMED_MOST = 100, 20
SPARED = EntryResult(
    "left",
    "the object here is newer, and stays while the backup is held; use --into for the backup's, or --at to replace it",
)
KEPT = EntryResult("left", "it was written here since, and stays; to replace it, restore it by its name")
OVERTAKEN = EntryResult(
    "left", "it was written here during the restore, and stays; run this again to replace it"
)
CHANGED = "DestinationChanged"
_KINDS = {
    "key": "access key",
    "given": "index of access keys",
    "proof": "second factor",
    "subject": "sign-in",
}
ALL_ACCOUNTS_LEVEL = SHARES_LEVEL
"""From this format level on, a ring takes every kind of account."""
BEFORE_BUCKETS, AFTER_BUCKETS = (b"1", b"2", b"3"), (b"4",)
"""The first bytes of the keys of `.accounts`, in the order in which they must be restored."""
BEFORE_CLOSING, AFTER_CLOSING = (b"2",), (b"1", b"3", b"4")
"""The same if buckets are closed: only tenants precede them, so that nobody signs in and misses one."""
VERSION_BYTES = 200_000
"""For the progress in status, a version counts like so many bytes."""
NOT_CLOSED = (
    "warning: this cluster cannot close buckets before `atoll ring upgrade`, so clients take what is not yet restored for"
    " deleted; stop every sync until the restore is finished"
)


class GaveUp(Unavailable):
    """The cluster or the target has not answered many times in a row."""


@dataclass(frozen=True, slots=True)
class Version:
    """A version whose record has been read, and the entry that tells the cluster of it."""

    found: Found
    described: VersionDescription
    entry: dict[str, Any]

    @property
    def name(self) -> str:
        if self.entry["area"] == ACCOUNTS:
            kind, _, id = self.entry["key"].partition("/")[2].partition("-")
            rows = self.described.state.get("rows", {}).values()
            names = [str(name) for row in rows if (name := row.get("name") or row.get("label"))]
            return f"the {_KINDS.get(kind, kind)} {listed(names) or id}".rstrip()
        return f"{self.entry['area']}/{self.entry['key']}"

    @property
    def size(self) -> int:
        return self.described.size or 0


class RestoreSender:
    """`tally` counts versions, and failures of any kind."""

    def __init__(
        self, plan: RestorePlan, client: Client, jobs: int, say: Callable[[str], None], claimed_us: int
    ) -> None:
        self.tally = Tally(jobs, say)
        self._notes = Counter[str]()
        """What the cluster has remarked, and how often."""
        self.caveats = 0
        """Things that may be missing, but do not keep the restore from being finished."""
        self.accounts_left = 0
        self.damaged = 0
        """The failures that are due to lost or changed files at the target."""
        self.unfit = 0
        """The failures of versions that the cluster does not take as things are, so that another run would not help."""
        self.only_current = False
        """Whether the user has been told that the bucket takes neither old versions nor delete markers."""
        self.on_restored: Callable[[Version], None] = lambda version: None
        self._refused = Counter[str]()
        self._if_restored = ""
        """A note on the present bucket that matters only if a version goes into it."""
        self._opened: BucketInfo | None = None
        self._destination = ""
        """The present bucket as it was checked, and the peers' word for that; "" if they have none."""
        self._plan = plan
        self._source = plan.source
        self._client = client
        self._jobs = jobs
        self._say = say
        self._claimed_us = claimed_us
        self._closed: set[str] = set()
        self._pulse = RestoreHeartbeat(client, self._percent)
        self._done = 0
        """In bytes, with VERSION_BYTES for each version."""
        self.is_repeated = False
        """Whether an earlier run has begun this restore of everything, so that people may have worked since."""
        self.may_take_over = True
        """False if this cluster will be refused the target, although the restore is finished."""
        self.is_refused = False
        """Whether `begin` has found that this run must restore nothing (TAKEOVER-2)."""
        self._snapshot: Snapshot | None = None
        """What this run notes in the cluster."""
        self._returned = 0
        self._backup_id = ""
        self._unread = list(plan.lost_accounts)
        """Folders of accounts that a further run may bring from a mended target."""

    @cached_property
    def _can_close(self) -> bool:
        return bool(self._client.ring().get("format_level", 0) >= CLOSED_LEVEL)

    @property
    def _passing(self) -> int:
        """The failures that another run may not have."""
        return self.tally.failed - self.damaged - self.unfit

    def _percent(self) -> int:
        return min(99, 100 * self._done // max(1, sum(map(_weight, self._plan.parts))))

    def begin(self, backup_id: str, salt: bytes, *, dry: bool) -> None:
        """Raises unless everything may be restored into this cluster."""
        encrypted = [
            part.scope.bucket
            for part in self._plan.parts
            if isinstance(part.bucket, VersionDescription) and part.bucket.state.get("encrypted")
        ]
        note = {
            "backup": backup_id,
            "at_us": self._plan.at_us or 0,
            "salt": salt.hex(),
            "encrypted": encrypted,
        }
        note["about"] = str(self._source.address)
        (outcome,) = self._step("begin", [], dry=True, note=note)
        self._note(outcome.why)
        self.is_repeated = outcome.outcome == "there"
        if self.is_repeated:
            self._compare_with_earlier_run(has_ended=bool(outcome.why))
        elif not dry:
            self._snapshot = snapshot_of(self._source)
        if not dry and not self.is_refused:
            if not has_all_buckets(self._plan):
                raise Conflict(
                    "the backup's buckets have changed just now; nothing was restored, so run this again"
                )
            self._step_with_snapshot("begin", note)
        # `why`: it has ended. Then --yes means "replace", unless it is needed to recover files.
        if self.is_repeated and (not outcome.why or any(part.removed for part in self._plan.parts)):
            self._plan.spares_newer = True
        if dry and self._client.ring().get("format_level", 0) < ALL_ACCOUNTS_LEVEL:
            self._try_accounts()

    def _compare_with_earlier_run(self, *, has_ended: bool) -> None:
        """TAKEOVER-2"""
        noted = read_noted(self._source, self._client)
        if noted.is_writer:  # the changes are its own
            return
        state = noted.state or RestoreState(self._plan.at_us or 0)
        now = state.snapshot and snapshot_of(self._source, state.snapshot)
        change = change_between(state.snapshot, now) if state.snapshot and now else TargetChange.NOT_NOTED
        repeat = decide_repeat(state, change)
        if repeat is not RepeatAction.RENEW:
            # An unfinished restore that an earlier version began must still be able to succeed.
            tell = self._note if change is TargetChange.NOT_NOTED and not has_ended else self._doubt
            tell(repeat_warning(state, change, repeat, str(self._source.address)))
        self.may_take_over = repeat in (RepeatAction.RENEW, RepeatAction.RENEW_AND_WARN)
        self.is_refused = repeat is RepeatAction.STOP
        self._snapshot = now if self.may_take_over else None

    def _compare_with_beginning(self) -> None:
        """The old cluster may have gone on working during this run."""
        noted = self._snapshot
        if noted is None or self._source.read(read_serial)[0] == noted.serial:
            return
        change = change_between(noted, snapshot_of(self._source, noted))
        if change is TargetChange.NONE:
            return
        self.may_take_over = False
        text = outdated_text(RestoreState(self._plan.at_us or 0), change, str(self._source.address))
        if self._plan.at_us and not self.is_repeated:  # the cluster has all that was asked for
            self._note(text)
        else:
            self._doubt(text)

    def _step_with_snapshot(self, step: str, note: dict[str, Any]) -> None:
        if self._snapshot is not None:
            with suppress(UnknownArgument):  # from a peer before 0.25.0
                self._step(step, [], note=note | {"snapshot": msgspec.to_builtins(self._snapshot)})
                return
        self._step(step, [], note=note)

    def _try_accounts(self) -> None:
        """Raise if the ring's format level is too low for one of them. Damage is left for the restore to report."""
        quiet = RestoreSender(self._plan, self._client, self._jobs, lambda _: None, self._claimed_us)
        quiet._accounts((*BEFORE_BUCKETS, *AFTER_BUCKETS), dry=True)

    def preview(self, *, every: bool) -> Iterator[tuple[Version, EntryResult]]:
        """What the cluster would do with each version; without `every`, only in buckets that it has. Changes nothing."""
        for part in () if self.is_refused else self._plan.parts:
            if (every or self._exists(part.scope.destination)) and self._open(part, dry=True):
                for batch in self._versions(part, None):
                    yield from self._ask(batch, dry=True)

    def preview_empty_cluster(self) -> Iterator[tuple[Version, EntryResult]]:
        """As `preview` would be in an empty cluster. It asks none."""
        for part in self._plan.parts:
            if not isinstance(part.bucket, VersionDescription):
                self._fail(part.scope.bucket, part.bucket)
            for batch in self._versions(part, None):
                yield from ((one, EntryResult("missing", wants_content=bool(one.size))) for one in batch)

    def run(self, backup_id: str, progress: Transfers, *, may_replace: bool) -> None:
        """Restore all that can be. After any failure it is not noted as finished (BACKUP-3)."""
        if self.is_refused:
            return
        for part in self._plan.parts:
            progress.expect(part.amount.versions, part.amount.size)
        self._backup_id = backup_id
        whole = [part.scope.destination for part in self._plan.parts if _is_whole(part.scope)]
        if self._can_close and (whole or self._plan.everything):
            self._step("running", [])  # before anything is closed, so that the peers watch
            self._pulse.start()
        elif not all(map(self._exists, whole)):
            self._say(NOT_CLOSED)
        try:
            if self._plan.everything and not self._prepare():
                return
            for part in sorted(self._plan.parts, key=_weight):
                done = self._done + _weight(part)
                self._restore_bucket(part, progress, may_replace)
                self._done = done
            if self._plan.everything and not self._can_close:
                self._accounts(AFTER_BUCKETS)
            if self._plan.everything and not self.tally.failed:
                self._step_with_snapshot("end", {"backup": backup_id})
                self._compare_with_beginning()
            elif self._plan.everything and self._can_close and not self._passing:
                self._step("stopped", [], note={"everything": True, "percent": 100})
        finally:
            self._pulse.stop()
            if self._closed:
                self._say(
                    f"closed to clients until completely restored: {listed(sorted(self._closed))};"
                    " to use a bucket as it is: atoll bucket set NAME --open"
                )

    def _prepare(self) -> bool:
        """Restore what precedes the objects. Return False if buckets would lose their tenants, or users miss buckets."""
        if not self._can_close:
            return self._all_accounts(BEFORE_BUCKETS)
        if not self._all_accounts(BEFORE_CLOSING):
            return False
        for part in self._plan.parts:
            if isinstance(part.bucket, VersionDescription):
                with suppress(Invalid):  # it is refused again in its turn, and named then
                    self._ask_bucket("bucket", part, part.bucket)
        if not self._all_accounts(AFTER_CLOSING):
            return False
        keys = (key.decode(errors="replace") for _, key, _ in map(key_of, self._unread))
        self._step("accounts-done", [{"area": ACCOUNTS, "key": key, "state": {}} for key in keys])
        return True

    def _all_accounts(self, turns: Sequence[bytes]) -> bool:
        self._accounts(turns)
        for line in self.take_notes():  # a second run would not know that a user was renamed
            self._say(line)
        return self.tally.failed == self.damaged

    def take_notes(self) -> list[str]:
        """What the cluster has remarked since the last call."""
        notes, self._notes = self._notes, Counter()
        return [
            f"note: {text}" + (f" ({count:,} times)" if count > 1 else "") for text, count in notes.items()
        ]

    def _accounts(self, turns: Sequence[bytes], *, dry: bool = False) -> None:
        for turn in turns:
            for batch in _batches(self._found(self._source.histories(prefix_of(ACCOUNTS, turn + b"/")))):
                versions = [
                    Version(one, described, entry_of(described))
                    for one, described in self._described(batch, None)
                ]
                unread = {one.record.folder for one in batch} - {one.found.record.folder for one in versions}
                self._unread = [*self._unread, *unread][:MAX_BATCH_RECORDS]
                for version, outcome in self._ask(versions, step="account", dry=dry):
                    if outcome.outcome == "restored":
                        self._note_return(version.name)
                    if outcome.outcome == "left":
                        self.accounts_left += 1
                        self._doubt(f"{version.name} is not restored: {outcome.why}")
                    else:
                        self._note(outcome.why)

    def _restore_bucket(self, part: Part, progress: Transfers, may_replace: bool) -> None:
        """It stays closed, and without its last settings, if another run may bring more versions."""
        passing, flaws = self._passing, self.tally.failed + self.caveats
        if not self._open(part, dry=False):
            progress.expect(-part.amount.versions, -part.amount.size)
            return
        self._opened = self._client.bucket(part.scope.destination)
        if isinstance(part.bucket, VersionDescription) and "restoring" in part.bucket.state.get("more", ()):
            self._doubt(f"{part.scope.bucket} was itself being restored at that time, and may lack anything")

        def send(versions: list[Version]) -> list[EntryResult | AtollError]:
            return [self._send(one, progress) for one in versions]

        def stop() -> None:
            self._source.stop()
            self._pulse.stop()
            self._client.close()

        keys = self._wanting(part, progress, may_replace)
        with closing(run_parallel(keys, send, workers=self._jobs, stop=stop)) as done:
            for key in done:
                if key.error is not None:
                    raise key.error
                for version, outcome in zip(key.job, key.result or (), strict=True):
                    self._count(version, outcome, progress)
        if isinstance(part.bucket, VersionDescription) and self._passing == passing:
            is_flawed = part.scope.bucket in self._plan.lost_areas or self.tally.failed + self.caveats > flaws
            self._bucket_step("bucket-done", part, part.bucket, dry=False, is_flawed=is_flawed)

    def _open(self, part: Part, *, dry: bool) -> bool:
        """Make the bucket ready for its versions; return whether it is."""
        self._if_restored = ""
        if isinstance(part.bucket, VersionDescription):
            return self._bucket_step("bucket", part, part.bucket, dry=dry)
        if not isinstance(part.bucket, Damaged):
            self._fail(part.scope.bucket, part.bucket)
            return False
        if not self._exists(part.scope.destination):
            way = (
                f"create the bucket {part.scope.destination} with the versioning, lock and encryption that "
                f"{part.scope.bucket if part.scope.into else 'it'} had, and run this again"
            )
            self._fail(part.scope.bucket, Damaged(f"{part.bucket}; to get its objects, {way}"))
            return False
        if (tenant := self._client.bucket(part.scope.destination).tenant) != (
            self._plan.tenant or "operators"
        ):
            way = f"its objects may not be those of the tenant {tenant!r}, who has the name now; use --into"
            self._fail(part.scope.bucket, Damaged(f"{part.bucket}; {way}"))
            return False
        self._fail(part.scope.bucket, Damaged(f"its settings are not restored: {part.bucket}"))
        self._destination = self._destination_without_record(part.scope)
        return True

    def _destination_without_record(self, scope: Scope) -> str:
        entry = {"area": BUCKETS, "key": scope.destination, "state": {}}
        try:
            return self._step("readers", [entry], dry=True, note={"tenant": self._plan.tenant})[0].destination
        except Invalid as error:
            if error.code != "InvalidArgument":  # as peers before 0.18.0 answer
                raise
            return ""

    def _exists(self, bucket: str) -> bool:
        try:
            self._client.bucket(bucket)
        except NotFound:
            return False
        return True

    def _ask_bucket(
        self, step: str, part: Part, bucket: VersionDescription, *, dry: bool = False, is_flawed: bool = False
    ) -> EntryResult:
        scope = part.scope
        note = {"into": scope.into, "prefix": scope.below or scope.name, "everything": self._plan.everything}
        if self._plan.tenant:  # earlier peers refuse the field
            note["tenant"] = self._plan.tenant
        if _is_whole(scope) and self._can_close:
            note["close"] = True
            if self._plan.is_as_everything(part):
                note |= {"backup": self._backup_id, "at_us": self._plan.at_us or 0}
                note["claimed_us"] = 0 if is_flawed else max(self._claimed_us, part.changed_us, 1)
        (outcome,) = self._step(step, [entry_of(bucket)], dry=dry, note=note)
        if (step, outcome.outcome) == ("bucket", "restored"):
            self._note_return(f"the bucket {scope.destination}")
        if outcome.is_closed != (scope.destination in self._closed):
            self._closed ^= {scope.destination}
            self._pulse.send_now()
        return outcome

    def _bucket_step(
        self, step: str, part: Part, bucket: VersionDescription, *, dry: bool, is_flawed: bool = False
    ) -> bool:
        scope = part.scope
        try:
            outcome = self._ask_bucket(step, part, bucket, dry=dry, is_flawed=is_flawed)
        except AtollError as error:
            if not self._plan.everything:
                raise
            self._fail(scope.destination, error)
            return False
        if outcome.outcome == "left":
            self._fail(scope.destination, Conflict(outcome.why))
            return False
        if outcome.is_complete:  # its users may have replaced or deleted files since
            self._note("a bucket that an earlier run has completed is left as it is now")
            return False
        self._destination = outcome.destination
        remark = outcome.why and f"{scope.destination}: {outcome.why}"
        if outcome.outcome == "there" and not dry and not outcome.is_closed:
            self._if_restored = remark
        else:
            self._note(remark)
        return True

    def _wanting(self, part: Part, progress: Transfers, may_replace: bool) -> Iterator[list[Version]]:
        """Restore what needs no content, and yield for each key the versions that need theirs."""
        for batch in self._versions(part, progress):
            due, wanting = batch, list[Version]()
            if not may_replace or self._plan.spares_newer:
                due = []
                for version, outcome in self._ask(batch, dry=True):
                    if outcome.outcome != "missing":
                        self._count(version, outcome, progress, sent=False)
                    elif outcome.replaces and not may_replace:
                        self._count(version, OVERTAKEN, progress, sent=False)
                    else:
                        (wanting if outcome.wants_content else due).append(version)
            for version, outcome in self._ask(due):
                if outcome.outcome == "missing":
                    wanting.append(version)
                else:
                    self._count(version, outcome, progress, sent=False)
            for _, versions in groupby(wanting, lambda one: one.described.key):
                yield list(versions)

    def _send(self, version: Version, progress: Transfers) -> EntryResult | AtollError:
        try:
            with (
                progress.begin(version.name, version.size) as item,
                content_of(self._source, version.found.record, version.described, item) as content,
            ):
                outcome = self._step("version", [version.entry], content=content)[0]
                item.worked = outcome.outcome == "restored"
                return outcome
        except AtollError as error:
            if error.code == CHANGED:
                raise
            return error

    def _count(
        self, version: Version, outcome: EntryResult | AtollError, progress: Transfers, *, sent: bool = True
    ) -> None:
        is_restored = isinstance(outcome, EntryResult) and outcome.outcome == "restored"
        self._done += VERSION_BYTES + size_of(version.found.record)
        moved = version.size if is_restored and sent else 0
        progress.expect(is_restored - 1, moved - size_of(version.found.record))
        if outcome is KEPT:
            if not self._is_tiring(KEPT.why):
                self._doubt(f"{version.name}: {KEPT.why}")
            return
        if isinstance(outcome, AtollError) or outcome.outcome not in ("restored", "there"):
            error = (
                outcome if isinstance(outcome, AtollError) else Conflict(outcome.why or "it is still missing")
            )
            is_unfit = (
                isinstance(outcome, EntryResult) and outcome.outcome == "left" and outcome is not OVERTAKEN
            )
            self.unfit += is_unfit
            is_told = (
                is_unfit
                and self.only_current
                and (not version.found.current or version.found.record.is_marker)
            )
            if is_told or (isinstance(outcome, EntryResult) and self._is_tiring(outcome.why)):
                self.tally.failed += 1
            else:
                self._fail(version.name + _which(version.found), error)
            return
        self.tally.count(version.name, None)
        self._note(outcome.why)
        if not is_restored:
            progress.unchanged()
            return
        self.on_restored(version)
        if version.entry["area"] not in self._closed:
            self._note_return(version.name)
        self._note(self._if_restored)
        self._if_restored = ""
        if not sent:
            progress.end(None, worked=True)

    def _is_tiring(self, why: str) -> bool:
        """Whether enough versions have been named that the cluster refuses for this reason."""
        if why in self._refused or len(self._refused) < NOTES_MOST:
            self._refused[why] += 1
        if self._refused[why] == NAMED_MOST + 1:
            self._say(f"atoll: more versions, which --dry-run lists: {why}")
        return self._refused[why] > NAMED_MOST

    def _versions(self, part: Part, progress: Transfers | None) -> Iterator[list[Version]]:
        """The bucket's versions, in batches. Those of an earlier bucket of its name are left out."""
        scope = part.scope
        for batch in _batches(self._found(self._plan.folders(scope), part)):
            versions = []
            for found, described in self._described(batch, progress):
                key = described.key.decode()
                if key.startswith(scope.name) and part.takes(described):
                    where = {"area": scope.destination, "key": scope.key_for(key), "current": found.current}
                    if found.needs_new_key and found.record.content:
                        where["key"] = recovered_key(key, found.record.content)
                    is_moved = (where["area"], where["key"]) != (scope.bucket, key)
                    where["elsewhere"] = found.recovered or is_moved
                    versions.append(Version(found, described, entry_of(described) | where))
                elif progress is not None:
                    progress.expect(-1, -size_of(found.record))
                    if not scope.into and described.state.get("bucket_created_us", 0) > part.created_us > 0:
                        self._doubt(
                            f"{scope.bucket}/{key} is not restored: its bucket was created anew, and is not copied"
                        )
            yield versions

    def _found(self, histories: Iterable[History], part: Part | None = None) -> Iterator[Found]:
        for history in histories:
            newest = None
            for version in self._plan.versions(history, part):
                newest = version.record.content
                yield version
            if lost := unrecorded_contents(history, self._plan.at_us, self._claimed_us):
                is_older = newest is not None and newest.name < max(lost)  # names begin with their time
                self._doubt(
                    f"{label_of(history.name)}: {listed(lost, 1)} has no record, and is not restored; either the target "
                    "has lost the record, or the object was deleted while it was being copied"
                    + ("; the key gets an older version in its place" if is_older else "")
                )

    def _described(
        self, batch: list[Found], progress: Transfers | None
    ) -> Iterator[tuple[Found, VersionDescription]]:
        for found, read in zip(batch, self._source.describe([one.record for one in batch]), strict=True):
            if isinstance(read, VersionDescription):
                yield found, read
                continue
            self._fail(label_of(found.record.folder) + _which(found), read)
            if progress is not None:
                progress.expect(-1, -size_of(found.record))

    def _ask(
        self, versions: Sequence[Version], *, step: str = "version", dry: bool = False
    ) -> list[tuple[Version, EntryResult]]:
        """Send entries without their contents. One that the cluster refuses does not hold the others back."""
        try:
            outcomes = self._step(step, [one.entry for one in versions], dry=dry) if versions else []
        except Invalid as error:
            if error.status in (401, 403) or error.code in ("NoSuchBucket", "RestoreNotBegun", CHANGED):
                raise
            if len(versions) == 1:
                return [(versions[0], EntryResult("left", str(error)))]
            half = len(versions) // 2
            return self._ask(versions[:half], step=step, dry=dry) + self._ask(
                versions[half:], step=step, dry=dry
            )
        if self._plan.spares_newer:
            spared = KEPT if self._plan.everything else SPARED
            outcomes = [spared if outcome.is_older else outcome for outcome in outcomes]
        return list(zip(versions, outcomes, strict=True))

    def _step(self, step: str, entries: Sequence[dict[str, Any]], **more: Any) -> Sequence[EntryResult]:
        for pause_s in (*PAUSES_S, None):
            try:
                if self._opened and step in ("version", "bucket-done"):
                    return self._step_into(self._opened, step, entries, **more)
                return self._client.restore_step(step, entries, **more)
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

    def _step_into(
        self, opened: BucketInfo, step: str, entries: Sequence[dict[str, Any]], **more: Any
    ) -> Sequence[EntryResult]:
        """Take a step only in the bucket that was checked (CATALOG-3). For a peer before 0.18.0, look first."""
        if destination := self._destination:
            note = more.get("note", {}) | {"destination": destination}
            try:
                return self._client.restore_step(step, entries, **(more | {"note": note}))
            except UnknownArgument:
                self._destination = ""
        now = self._client.bucket(opened.name)
        if (now.created, now.tenant) != (opened.created, opened.tenant):
            raise destination_changed(opened.name)
        return self._client.restore_step(step, entries, **more)

    def _fail(self, name: str, error: AtollError) -> None:
        self.damaged += isinstance(error, Damaged)
        if not self.tally.count(name, error):
            raise GaveUp(str(error))

    def _doubt(self, text: str) -> None:
        self.caveats += 1
        self._say(f"atoll: {text}")

    def _note_return(self, name: str) -> None:
        """The cluster cannot tell what was removed on purpose from what an earlier run did not bring."""
        self._returned += 1
        if self.is_repeated:
            what = name if self._returned <= NAMED_MOST else "more"
            self._note(f"{what} is restored now; if somebody had deleted it here on purpose, delete it again")

    def _note(self, text: str) -> None:
        if text and (text in self._notes or len(self._notes) < NOTES_MOST):
            self._notes[text] += 1


def _is_whole(scope: Scope) -> bool:
    """Whether all of a bucket comes back with its keys, under whatever name."""
    return not (scope.name or scope.below)


def _weight(part: Part) -> int:
    return part.amount.size + VERSION_BYTES * part.amount.versions


def _batches(found: Iterable[Found]) -> Iterator[list[Found]]:
    batch, size, contents = list[Found](), 0, 0
    for one in found:
        if batch and contents + size_of(one.record) > CONTENT_BYTES:
            yield batch
            batch, size, contents = [], 0, 0
        batch.append(one)
        contents += size_of(one.record)
        size += one.record.sent.size
        if len(batch) == MAX_BATCH_RECORDS or size >= BATCH_BYTES:
            yield batch
            batch, size, contents = [], 0, 0
    if batch:
        yield batch


def entry_of(described: VersionDescription) -> dict[str, Any]:
    return described._asdict() | {"key": described.key.decode(), "hash": described.hash or ""}


@contextmanager
def content_of(
    source: Source, record: Record, described: VersionDescription, item: Item
) -> Iterator[Callable[[], Iterator[bytes]]]:
    """The `content` of a step, which shows its progress in `item`. The block's end closes what the attempts have opened."""

    def blocks() -> Iterator[bytes]:
        item.restart()
        for block in reading.enter_context(closing(source.content(record, described))):
            yield block
            item.moved(len(block))

    with ExitStack() as reading:
        yield blocks


def _which(found: Found) -> str:
    return "" if found.current else f" (the old version {found.record.slot})"
