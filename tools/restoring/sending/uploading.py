"""Restores the objects of a bucket: finds out which versions the cluster lacks, uploads those, and counts the results.

Versions are first sent in batches, with only their metadata (their `entry`). That is enough for a delete marker, an empty
object, or a version whose bytes the cluster has. A version that is still "missing" after that must be uploaded with its
content. The contents of small keys share a request, as a **group**. What a group does not restore is uploaded alone.

A "missing" answer also says what writing the version would do. With `replaces`, it would overwrite or hide the key's present
object, or that object's tags or ACL. With `is_older` as well, the backup's version is older than that object.
"""

import time
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass, field
from itertools import chain, groupby
from threading import Semaphore

from atoll.base.batches import in_batches
from atoll.client.methods.restoring import EntryResult
from atoll.errors import AtollError, Conflict
from peer.services.backup.target.names import Record
from tools.clikit.parallel import run_parallel
from tools.clikit.progress import Transfers
from tools.restoring.parts import stored_size
from tools.restoring.plan import RestorePlan
from tools.restoring.sending.entries import Version, content_of, old_version_suffix
from tools.restoring.sending.report import MAX_DISTINCT_TEXTS, MAX_NAMED, RestoreReport
from tools.restoring.sending.step_client import DESTINATION_CHANGED, StepClient

JOBS, SMALL_JOBS = 8, 32
"""The default numbers of parallel uploads. Small ones mostly wait for the cluster's disk flushes, which they can share."""
SMALL_BYTES = 1 << 20
GROUP_JOBS = 4
"""The number of groups that are uploaded at once."""
GROUP_PAUSE_S = 30.0
"""How long no group is sent after one has failed as a whole, such as at a proxy that limits a body's size."""
MAX_GROUPED_VERSIONS = 10
"""Of one key. A group has up to 100 keys, and a step up to 1,000 entries."""

# In three cases, the restore itself decides to keep the cluster's object. It then acts as if it got one of these answers.
#
# The cluster's own backup is "held" (paused), so the backup has no copy of the newer object. Replacing it would lose it.
NEWER_WHILE_HELD = EntryResult(
    "left",
    "the object here is newer, and stays while the backup is held; use --into for the backup's, or --at to replace it",
)
# The restore of the entire backup is being repeated, and somebody has stored the object since the earlier run.
WRITTEN_SINCE_EARLIER_RUN = EntryResult(
    "left", "it was written here since, and stays; to replace it, restore it by its name"
)
# The preview found nothing to replace, so the user was not asked. Then somebody stored the object.
WRITTEN_DURING_RUN = EntryResult(
    "left", "it was written here during the restore, and stays; run this again to replace it"
)


def send_metadata(
    plan: RestorePlan, steps: StepClient, versions: Sequence[Version], *, dry: bool
) -> list[tuple[Version, EntryResult]]:
    """Send a batch without contents, and return each version with its answer."""
    answers = steps.send_batch("version", [version.entry for version in versions], dry=dry)
    if plan.keeps_newer_objects:  # this is set in the first two of the cases above
        keep = WRITTEN_SINCE_EARLIER_RUN if plan.is_full_restore else NEWER_WHILE_HELD
        answers = [keep if answer.is_older else answer for answer in answers]
    return list(zip(versions, answers, strict=True))


def _size_in_group(versions: list[Version]) -> int | None:
    if len(versions) > MAX_GROUPED_VERSIONS:
        return None
    return sum(version.size + version.listed.record.sent.size for version in versions)


@dataclass
class Uploader:
    """Serves all buckets of one run."""

    plan: RestorePlan
    steps: StepClient
    report: RestoreReport
    progress: Transfers
    may_replace: bool
    """Whether the user has agreed that objects are replaced, by answering the question after the preview or with --yes."""
    has_warned_unversioned: bool
    """Whether the user already knows that the bucket accepts neither old versions nor delete markers."""
    on_counted: Callable[[Version], None]
    """Called once for each version, whatever its result."""
    on_restored: Callable[[Version], None]
    on_answered: Callable[[int, int], None]
    """Called for each batch, with the numbers of versions to upload and of all versions."""
    _unrestored_by_reason: Counter[str] = field(default_factory=Counter)
    _groups_paused_until_s: float = 0.0

    def restore(self, batches: Iterable[list[Version]], jobs: int | None, stop: Callable[[], None]) -> None:
        """Upload `jobs` keys in parallel, but the versions of one key in their order. `stop` aborts running uploads."""
        large_uploads = Semaphore(jobs or JOBS)

        def upload_key(versions: list[Version]) -> list[EntryResult | AtollError]:
            is_large = any(version.size > SMALL_BYTES for version in versions)
            with large_uploads if is_large else nullcontext():
                return [self._upload(version) for version in versions]

        with (
            closing(self._upload_small_keys(batches, jobs, stop)) as keys,
            closing(run_parallel(keys, upload_key, workers=jobs or SMALL_JOBS, stop=stop)) as uploads,
        ):
            for upload in uploads:
                if upload.error is not None:
                    raise upload.error
                versions, answers = upload.job, upload.result or ()
                for version, answer in zip(versions, answers, strict=True):
                    self._count(version, answer, was_uploaded=True)

    def _upload_small_keys(
        self, batches: Iterable[list[Version]], jobs: int | None, stop: Callable[[], None]
    ) -> Generator[list[Version]]:
        """Upload small keys in groups, unless the user has set `jobs`. Yield the keys that must be uploaded alone."""
        if jobs:
            yield from chain.from_iterable(self._keys_to_upload(batches))
            return
        # A group waits for no further batch, because the cluster's answer that its versions are missing would grow old.
        groups = (
            group for keys in self._keys_to_upload(batches) for group in in_batches(keys, _size_in_group)
        )
        with closing(run_parallel(groups, self._upload_group, workers=GROUP_JOBS, stop=stop)) as uploads:
            for upload in uploads:
                if upload.error is not None:
                    raise upload.error
                answers = upload.result or {}
                for versions in upload.job:
                    rest = []
                    for version in versions:
                        if answer := answers.get(version.listed.record):
                            with self.progress.begin(version.name, version.size) as item:
                                item.moved(version.size)
                                item.worked = answer.outcome == "restored"
                            self._count(version, answer, was_uploaded=True)
                        else:
                            rest.append(version)
                    if rest:
                        yield rest

    def _upload_group(self, keys: list[list[Version]]) -> dict[Record, EntryResult]:
        """Upload these keys with one request, and return the final answers. Errors are left to the single uploads."""
        if len(keys) == 1 or time.monotonic() < self._groups_paused_until_s:
            return {}
        wanted = {version.listed.record: version.description for version in chain.from_iterable(keys)}
        results = zip(wanted, self.plan.source.read_contents(list(wanted.items())), strict=True)
        contents = {record: content for record, content in results if isinstance(content, bytes)}
        readable_keys = (key for key in keys if all(version.listed.record in contents for version in key))
        if not (versions := list(chain.from_iterable(readable_keys))):
            return {}
        body = b"".join(contents[version.listed.record] for version in versions)
        try:
            answers = self.steps.send(
                "version", [version.entry for version in versions], content=lambda: iter([body])
            )
        except AtollError as error:
            if error.code == DESTINATION_CHANGED:
                raise
            self._groups_paused_until_s = time.monotonic() + GROUP_PAUSE_S
            return {}
        return {
            version.listed.record: answer
            for version, answer in zip(versions, answers, strict=True)
            if answer.outcome != "missing"
        }

    def _keys_to_upload(self, batches: Iterable[list[Version]]) -> Iterator[list[list[Version]]]:
        """For each batch, restore the versions that need no content, and yield by key those that must be uploaded."""
        for batch in batches:
            to_send, to_upload = batch, list[Version]()
            must_protect_objects = not self.may_replace or self.plan.keeps_newer_objects
            if must_protect_objects:
                to_send, to_upload = self._select_by_dry_run(batch)
            for version, answer in send_metadata(self.plan, self.steps, to_send, dry=False):
                if answer.outcome == "missing":
                    to_upload.append(version)
                else:
                    self._count(version, answer, was_uploaded=False)
            self.on_answered(len(to_upload), len(batch))
            prefetched = self.plan.source.prefetched(to_upload, self._still_on_disk, contents=True)
            yield [
                list(versions) for _, versions in groupby(prefetched, lambda version: version.description.key)
            ]

    def _still_on_disk(self, version: Version) -> list[Record]:
        return [] if self.plan.source.keeps_content(version.listed.record) else [version.listed.record]

    def _select_by_dry_run(self, batch: list[Version]) -> tuple[list[Version], list[Version]]:
        """Return the missing versions that may be written: those that need only their metadata, and those to upload.

        The request must be dry, because even metadata alone can replace an object."""
        to_send, to_upload = list[Version](), list[Version]()
        for version, answer in send_metadata(self.plan, self.steps, batch, dry=True):
            if answer.outcome != "missing":
                self._count(version, answer, was_uploaded=False)
            elif answer.replaces and not self.may_replace:
                self._count(version, WRITTEN_DURING_RUN, was_uploaded=False)
            elif answer.wants_content:
                to_upload.append(version)
            else:
                to_send.append(version)
        return to_send, to_upload

    def _upload(self, version: Version) -> EntryResult | AtollError:
        try:
            with (
                self.progress.begin(version.name, version.size) as item,
                content_of(self.plan.source, version.listed.record, version.description, item) as content,
            ):
                answer = self.steps.send("version", [version.entry], content=content)[0]
                item.worked = answer.outcome == "restored"
                return answer
        except AtollError as error:
            if error.code == DESTINATION_CHANGED:
                # The bucket was recreated or has another owner, so all must stop.
                raise
            return error

    def _count(self, version: Version, answer: EntryResult | AtollError, *, was_uploaded: bool) -> None:
        is_restored = isinstance(answer, EntryResult) and answer.outcome == "restored"
        self.on_counted(version)
        # The bar's totals assumed that every version is uploaded, with its size in the backup. Correct them.
        uploaded_bytes = version.size if is_restored and was_uploaded else 0
        change_of_count = 0 if is_restored else -1
        self.progress.expect(change_of_count, uploaded_bytes - stored_size(version.listed.record))
        if isinstance(answer, AtollError):
            self.report.fail(version.name + old_version_suffix(version.listed), answer)
        elif answer is WRITTEN_SINCE_EARLIER_RUN:  # this is no failure, so the restore can still be finished
            if self._count_reason(answer.why) <= MAX_NAMED:
                self.report.warn(f"{version.name}: {answer.why}")
        elif answer.outcome not in ("restored", "there"):
            self._count_failure(version, answer)
        else:
            self.report.tally.count(version.name, error=None)
            self.report.remark(answer.why)
            if is_restored:
                self.on_restored(version)
                if not was_uploaded:  # an upload advances the bar itself
                    self.progress.end(None, worked=True)
            else:
                self.progress.unchanged()

    def _count_failure(self, version: Version, answer: EntryResult) -> None:
        # A rejection would recur in another run. WRITTEN_DURING_RUN would not, as the next preview shows that object.
        is_rejected = answer.outcome == "left" and answer is not WRITTEN_DURING_RUN
        if is_rejected:
            self.report.rejected += 1
        needs_versioning = not version.listed.current or version.listed.record.is_marker
        was_announced = is_rejected and needs_versioning and self.has_warned_unversioned
        if was_announced or self._count_reason(answer.why) > MAX_NAMED:
            self.report.tally.failed += 1  # without a message
        else:
            error = Conflict(answer.why or "it is still missing")
            self.report.fail(version.name + old_version_suffix(version.listed), error)

    def _count_reason(self, reason: str) -> int:
        """Count one more version that is not restored for this reason, and return how many there are.

        Only the first MAX_NAMED get a message of their own. For the next, this prints a line that stands for the rest."""
        counts = self._unrestored_by_reason
        if reason in counts or len(counts) < MAX_DISTINCT_TEXTS:
            counts[reason] += 1
        if counts[reason] == MAX_NAMED + 1:
            self.report.print_line(f"atoll: more versions, which --dry-run lists: {reason}")
        return counts[reason]
