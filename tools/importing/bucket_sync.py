"""Syncs the keys of a bucket: copies what the target lacks, and deletes what the source has deleted since the last pass."""

import json
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from itertools import islice
from tempfile import TemporaryFile
from typing import IO, Any, NamedTuple

from tools.clikit.differences import merged
from tools.clikit.parallel import Tally, run_parallel
from tools.clikit.progress import Transfers
from tools.importing.checkpoints import INSTANT, MAX_MISSED, NEVER, Checkpoint, copied_until, tag_name
from tools.importing.copying import Progress
from tools.importing.histories import Version, histories
from tools.importing.keys import DELETED_HERE, ONLY_AT_TARGET, KeySync, PassContext, Task, report_hidden_keys
from tools.importing.matching import looks_copied
from tools.importing.report import Report

DRY_RUN_KEYS = 1000
MAX_CLOCK_SKEW = timedelta(minutes=15)
"""S3 refuses the requests of a client whose clock is further off."""


class _Seen(NamedTuple):
    """What a pass has seen of a key. `stamp` and `etag` are those of its current version at the source."""

    stamp: str
    etag: str
    was_at_target: bool


class _CopiedKeys:
    """The keys copied since a complete pass listed them. There may be millions, so they are kept on disk. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._database = sqlite3.connect("", isolation_level=None, check_same_thread=False)
        self._execute("create table copied (key primary key, etag, pass) without rowid")

    def record(self, key: str, etag: str | None, pass_number: int) -> None:
        """Record the ETag of the source version that was copied, or None if the key was deleted."""
        self._execute("replace into copied values (?, ?, ?)", json.dumps(key), etag, pass_number)

    def etag(self, key: str) -> str | None:
        row = self._execute("select etag from copied where key = ?", json.dumps(key))
        return row[0] if row else None

    def forget_before(self, pass_number: int) -> None:
        self._execute("delete from copied where pass < ?", pass_number)

    def close(self) -> None:
        self._database.close()

    def _execute(self, statement: str, *values: object) -> Any:
        try:
            with self._lock:
                return self._database.execute(statement, values).fetchone()
        except sqlite3.OperationalError as error:
            raise OSError(f"the temporary list of copied keys cannot be used: {error}") from error


class BucketSync:
    """Runs the passes over the keys of one bucket.

    A temporary file keeps the keys that the last pass saw at the source. That lets the next pass distinguish keys that
    were deleted at the source from keys that clients stored at the target. A key is written there before it is copied,
    so `_CopiedKeys` adds which copies succeeded.
    """

    _context: PassContext

    def __init__(self, prefix: str, jobs: int, report: Report) -> None:
        self._prefix = prefix
        self._jobs = jobs
        self._report = report
        self._seen: IO[str] | None = None
        self._copied = _CopiedKeys()
        self._pass = 0
        self._thorough = True
        self._has_warned_of_folders = False
        self._newest = NEVER
        """The latest time of a version that this pass has listed at the source."""
        self._missed: dict[str, datetime] = {}
        """For `Checkpoint.of`; only the oldest keys."""
        self._missed_lock = threading.Lock()

    def run(self, context: PassContext, transfers: Transfers, tally: Tally, *, counted: bool = False) -> bool:
        """Run one pass. Return False if it gave up because a store stopped answering.

        A copy that was deleted at the target after an earlier pass is made again only if the source changes. `counted`
        means that `transfers` already expects all objects, so unchanged ones are subtracted. Per-key errors go to
        `tally`.
        """

        def on_unchanged(at_source: list[Version]) -> None:
            if at_source:
                transfers.unchanged()
                if counted and not at_source[-1].marker:
                    transfers.expect(-1, -at_source[-1].size)

        def work(task: Task) -> None:
            with transfers.begin(task.key, sum(version.size for version in task.source)) as item:
                item.worked = self._sync_key(task, item.moved)
            if not item.worked:
                on_unchanged(task.source)

        self._context = context
        self._pass += 1
        self._newest, self._missed = NEVER, {}
        name = context.copier.source.bucket
        complete = self._run_tasks(
            self._tasks(on_unchanged), work, lambda key, error: tally.count(f"{name}/{key}", error)
        )
        self._thorough &= not complete
        return complete

    def new_checkpoint(self) -> tuple[str, str] | None:
        """After a complete pass, the name and value of the tag to store; None if the target has it or needs none."""
        source, versions = self._context.copier.source, self._context.versions
        name = tag_name(source.bucket, self._prefix)
        checkpoint = Checkpoint.of(self._newest, self._missed, versions=versions)
        if self._newest == NEVER or checkpoint.text == self._context.checkpoints.get(name):
            return None
        if not self._newest.microsecond and abs(datetime.now(UTC) - self._newest) < MAX_CLOCK_SKEW:
            time.sleep(1)  # the source gives whole seconds, so it could still store an object with that time
        # What was stored behind the listing's cursor can be older than what the listing has found later.
        listed = histories(source.place, source.bucket, self._prefix, versions=versions)
        for _, (at_source, seen) in merged(listed, _read_seen(self._seen)):
            if at_source and (seen is None or seen.stamp != _stamp(at_source[-1])):
                self._miss(at_source, copied_until(self._context.checkpoints, source.bucket, at_source[-1]))
        return name, Checkpoint.of(self._newest, self._missed, versions=versions).text

    def dry_run(self, context: PassContext) -> None:
        """Dry run: report the differences that would remain among the first DRY_RUN_KEYS keys."""

        def on_outcome(key: str, error: Exception | None) -> bool:
            if error is not None:
                self._report.key(key, "not copied", str(error))
            return True

        self._context = context
        tasks = self._tasks(lambda _: None)
        self._run_tasks(
            islice(tasks, DRY_RUN_KEYS), lambda task: self._sync_key(task, lambda _: None), on_outcome
        )

    def close(self) -> None:
        self._copied.close()
        if self._seen is not None:
            self._seen.close()

    def _run_tasks(
        self, tasks: Iterator[Task], work: Callable[[Task], object], on_outcome: Callable[[str, Exception | None], bool]
    ) -> bool:  # fmt: skip
        """Run the tasks in parallel until `on_outcome` returns False for an outcome. Return whether all have run."""
        places = self._context.copier.source.place, self._context.copier.target.place

        def stop() -> None:
            """Make further requests to both stores fail, so that the workers end soon."""
            for place in places:
                place.stop()

        try:
            with closing(run_parallel(tasks, work, workers=self._jobs, stop=stop)) as outcomes:
                return all(on_outcome(outcome.job.key, outcome.error) for outcome in outcomes)
        finally:
            for place in places:
                place.resume()

    def _tasks(self, on_unchanged: Callable[[list[Version]], None]) -> Iterator[Task]:
        """Yield the keys that may differ, and call `on_unchanged` for the others. At the end, replace `_seen`."""
        context = self._context
        source, target = (
            histories(side.place, side.bucket, self._prefix, versions=context.versions)
            for side in (context.copier.source, context.copier.target)
        )
        if context.hides_keys and self._thorough:
            report_hidden_keys(self._prefix, context, self._report)
        with ExitStack() as stack:
            seen = stack.enter_context(TemporaryFile("w+", encoding="utf-8", errors="surrogatepass"))
            for key, (both, last) in merged(
                merged(source, target if context.exists else ()), _read_seen(self._seen)
            ):
                at_source, at_target = (side or [] for side in both or ([], []))
                last_etag, was_at_target = (last.etag, last.was_at_target) if last else (None, False)
                if (copied := self._copied.etag(key)) is not None:
                    last_etag, was_at_target = copied, True
                if at_source:
                    self._warn_if_folder(key)
                    if key != self._prefix:  # a key that is imported by its name needs no checkpoint
                        self._newest = max(self._newest, *(version.modified for version in at_source))
                    copy_deleted = was_at_target and not at_target and at_source[-1].etag == last_etag
                    row = _Seen(_stamp(at_source[-1]), at_source[-1].etag, bool(at_target) or copy_deleted)
                    seen.write(json.dumps([key, *row]) + "\n")
                    matches = len(at_source) == len(at_target) and all(
                        map(looks_copied, at_source, at_target, strict=False)
                    )
                    if copy_deleted:
                        self._report.key(key, DELETED_HERE)
                    if copy_deleted or (matches and not self._thorough):
                        on_unchanged(at_source)
                    else:
                        yield Task(
                            key, at_source, at_target, last_etag, self._copied_until(at_source[-1], last_etag)
                        )
                elif at_target and (last_etag is not None or self._thorough):
                    yield Task(key, [], at_target, last_etag)
                elif at_target:
                    self._report.key(key, ONLY_AT_TARGET)
            stack.pop_all()  # the pass is complete
        if self._seen is not None:
            self._seen.close()
        self._seen = seen
        self._copied.forget_before(self._pass)

    def _sync_key(self, task: Task, progress: Progress) -> bool:
        def record(etag: str | None) -> None:
            self._copied.record(task.key, etag, self._pass)

        sync = KeySync(task, self._context, self._report, record, progress, thorough=self._thorough)
        try:
            changed = sync.sync()
        except Exception:
            self._miss(task.source, task.copied_until)
            raise
        if sync.has_gap:
            self._miss(task.source, task.copied_until)
        return changed

    def _copied_until(self, current: Version, last_etag: str | None) -> datetime:
        if current.key == self._prefix:  # the user has asked for this very key
            return NEVER
        until = copied_until(self._context.checkpoints, self._context.copier.source.bucket, current)
        # Whatever its time, a version that the last pass did not see is new: S3 dates an upload by its beginning.
        is_new = self._seen is not None and current.etag != last_etag
        return min(until, current.modified - INSTANT) if is_new else until

    def _miss(self, at_source: list[Version], copied_until: datetime) -> None:
        """Keep the versions of a key that are later than `copied_until` out of the next checkpoint."""
        if times := [version.modified for version in at_source if version.modified > copied_until]:
            with self._missed_lock:
                self._missed[at_source[-1].key] = min(times)
                if len(self._missed) > MAX_MISSED + 1:
                    del self._missed[max(self._missed, key=self._missed.__getitem__)]

    def _warn_if_folder(self, key: str) -> None:
        """Warn about the first key that is named like a folder: no request can show whether it hides other keys."""
        name = key.rpartition("/")[2]
        if self._context.hides_keys and name and "." not in name and not self._has_warned_of_folders:
            self._has_warned_of_folders = True
            self._report.warn(
                f"warning: MinIO lists nothing below keys named like folders, such as {key}; "
                "if a folder has the same name as an object, rename that object there"
            )


def _stamp(version: Version) -> str:
    """A text that changes with every write of a key."""
    return f"{version.modified.timestamp()} {version.etag} {version.id}"


def _read_seen(file: IO[str] | None) -> Iterator[tuple[str, _Seen]]:
    """Yield the keys of the last pass's file."""
    if file is not None:
        file.seek(0)
        for line in file:
            key, *row = json.loads(line)
            yield key, _Seen(*row)
