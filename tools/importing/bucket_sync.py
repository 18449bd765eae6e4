"""Syncs the keys of a bucket: copies what the target lacks, and deletes what the source has deleted since the last pass."""

from __future__ import annotations

import json
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from itertools import islice
from tempfile import TemporaryFile
from typing import IO, Any

from tools.clikit.differences import merged
from tools.clikit.parallel import Tally, run_parallel
from tools.clikit.progress import Transfers
from tools.importing.copying import Progress
from tools.importing.histories import Version, histories
from tools.importing.keys import ONLY_AT_TARGET, KeySync, PassContext, Task, report_hidden_keys
from tools.importing.matching import looks_copied
from tools.importing.report import Report

DRY_RUN_KEYS = 1000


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
        name = context.copier.source.bucket
        complete = self._run_tasks(
            self._tasks(on_unchanged), work, lambda key, error: tally.count(f"{name}/{key}", error)
        )
        self._thorough &= not complete
        return complete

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
                last_etag, was_at_target = last or (None, False)
                if (copied := self._copied.etag(key)) is not None:
                    last_etag, was_at_target = copied, True
                if at_source:
                    self._warn_if_folder(key)
                    copy_deleted = was_at_target and not at_target and at_source[-1].etag == last_etag
                    seen.write(json.dumps([key, at_source[-1].etag, bool(at_target) or copy_deleted]) + "\n")
                    matches = len(at_source) == len(at_target) and all(
                        map(looks_copied, at_source, at_target)
                    )
                    if copy_deleted:
                        self._report.key(key, "differs: the copy was deleted, and stays so")
                    if copy_deleted or (matches and not self._thorough):
                        on_unchanged(at_source)
                    else:
                        yield Task(key, at_source, at_target, last_etag)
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

        return KeySync(task, self._context, self._report, record, progress, thorough=self._thorough).sync()

    def _warn_if_folder(self, key: str) -> None:
        """Warn about a key that is named like a folder: no request can show whether it hides other keys."""
        name = key.rpartition("/")[2]
        if self._context.hides_keys and name and "." not in name:
            self._report.mention(
                key,
                "warning: MinIO lists nothing below keys named like folders; if this was one, rename it there",
            )


def _read_seen(file: IO[str] | None) -> Iterator[tuple[str, tuple[str, bool]]]:
    """Yield (key, (ETag at the source, whether it was seen at the target)) from the last pass's file."""
    if file is not None:
        file.seek(0)
        for line in file:
            key, etag, was_at_target = json.loads(line)
            yield key, (etag, was_at_target)
