"""The keys of a pass: copies what the target lacks, and deletes what the source has deleted since the last pass."""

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
from tools.importing.keys import ONLY_HERE, Key, Pass, Task, report_hiding
from tools.importing.matching import plainly_same
from tools.importing.report import Report

LOOKED_AT = 1000
"""Keys of a bucket that a dry run examines."""


class _Copied:
    """The keys that were copied since a complete pass listed them, in a temporary database: there may be many millions.
    Any thread may call the methods. They raise OSError if the database fails."""

    def __init__(self) -> None:
        """Create the empty temporary database."""
        self._lock = threading.Lock()
        self._database = sqlite3.connect("", isolation_level=None, check_same_thread=False)
        self._ask("create table copied (key primary key, etag, pass) without rowid")

    def note(self, key: str, etag: str | None, number: int) -> None:
        """Record that pass `number` has copied the source's version with this ETag. None: it has deleted the key."""
        self._ask("replace into copied values (?, ?, ?)", json.dumps(key), etag, number)

    def etag(self, key: str) -> str | None:
        """The ETag that was last recorded for the key; None if there is none, or if a deletion was recorded."""
        row = self._ask("select etag from copied where key = ?", json.dumps(key))
        return row[0] if row else None

    def forget_before(self, number: int) -> None:
        """Remove the records of the passes before pass `number`."""
        self._ask("delete from copied where pass < ?", number)

    def close(self) -> None:
        """Close the temporary database, which discards all records."""
        self._database.close()

    def _ask(self, statement: str, *values: object) -> Any:
        """Run a statement and return its first row, or None."""
        try:
            with self._lock:
                return self._database.execute(statement, values).fetchone()
        except sqlite3.OperationalError as error:
            raise OSError(f"the temporary list of copied keys cannot be used: {error}") from error


class Taking:
    """The passes over the keys of one bucket.

    A temporary file keeps the keys that the last pass saw at the source. By it, the next pass distinguishes keys that were
    deleted at the source from keys that clients stored at the target. A key is written there before it is copied, so
    `_Copied` adds which copies succeeded.
    """

    _how: Pass

    def __init__(self, prefix: str, jobs: int, report: Report) -> None:
        """Create the temporary database, which `close` discards. `jobs`: keys copied at a time."""
        self._prefix = prefix
        self._jobs = jobs
        self._report = report
        self._seen: IO[str] | None = None
        self._copied = _Copied()
        self._pass = 0
        self._thorough = True

    def run(self, how: Pass, transfers: Transfers, tally: Tally, *, counted: bool = False) -> bool:
        """Run one pass: copy what the target lacks, and delete the copies of keys that the source has deleted since the
        last pass. A key that was deleted at the target after an earlier pass is copied again only if it changes at the
        source. Passes are thorough until one is complete.

        Returns False if it gave up because a store has stopped answering. `counted`: `transfers` already expects all
        current objects of the bucket, so unchanged ones are subtracted. Errors of single keys go to `tally`. Raises
        AtollError if a listing fails, OSError if the temporary list of keys cannot be used.
        """

        def same(at_source: list[Version]) -> None:
            """Count a key with these versions as unchanged. With `counted`, take it out of the totals."""
            if at_source:
                transfers.unchanged()
                if counted and not at_source[-1].marker:
                    transfers.expect(-1, -at_source[-1].size)

        def work(task: Task) -> None:
            """Copy or delete one key and show its progress. If nothing had to be done, count it as unchanged."""
            with transfers.begin(task.key, sum(version.size for version in task.source)) as item:
                item.worked = self._bring(task, item.moved)
            if not item.worked:
                same(task.source)

        self._how = how
        self._pass += 1
        name = how.copier.source.bucket
        complete = self._work(self._tasks(same), work, lambda key, error: tally.count(f"{name}/{key}", error))
        self._thorough &= not complete
        return complete

    def look(self, how: Pass) -> None:
        """Report what a pass would leave different about the first LOOKED_AT keys. Raises as `run`."""

        def count(key: str, error: Exception | None) -> bool:
            if error is not None:
                self._report.key(key, "not copied", str(error))
            return True

        self._how = how
        tasks = self._tasks(lambda _: None)
        self._work(islice(tasks, LOOKED_AT), lambda task: self._bring(task, lambda _: None), count)

    def close(self) -> None:
        """Discard the temporary records of earlier passes. The connections to the stores stay open."""
        self._copied.close()
        if self._seen is not None:
            self._seen.close()

    def _work(
        self, tasks: Iterator[Task], work: Callable[[Task], object], count: Callable[[str, Exception | None], bool]
    ) -> bool:  # fmt: skip
        """Do the tasks, several at a time, until `count` returns False for an outcome. Returns whether all were done."""
        places = self._how.copier.source.place, self._how.copier.target.place

        def stop() -> None:
            """Make further requests to both stores fail, so that the workers end soon."""
            for place in places:
                place.stop()

        try:
            with closing(run_parallel(tasks, work, workers=self._jobs, stop=stop)) as outcomes:
                return all(count(outcome.job.key, outcome.error) for outcome in outcomes)
        finally:
            for place in places:
                place.go_on()

    def _tasks(self, same: Callable[[list[Version]], None]) -> Iterator[Task]:
        """Yield the keys that may differ; in a thorough pass, all.

        Calls `same` with the source's versions of each key that it skips as unchanged. That includes a key that an
        earlier pass copied or listed at the target, if it was deleted there and is unchanged at the source. Once
        exhausted, it replaces `_seen` with the keys of this pass.
        """
        how = self._how
        source, target = (
            histories(side.place, side.bucket, self._prefix, versions=how.versions)
            for side in (how.copier.source, how.copier.target)
        )
        if how.hides and self._thorough:
            report_hiding(self._prefix, how, self._report)
        with ExitStack() as stack:
            seen = stack.enter_context(TemporaryFile("w+", encoding="utf-8", errors="surrogatepass"))
            for key, (both, last) in merged(merged(source, target if how.exists else ()), _lines(self._seen)):
                at_source, at_target = (side or [] for side in both or ([], []))
                known, was_here = last or (None, False)
                if (copied := self._copied.etag(key)) is not None:
                    known, was_here = copied, True
                if at_source:
                    self._warn_if_folder(key)
                    is_deleted_here = was_here and not at_target and at_source[-1].etag == known
                    seen.write(
                        json.dumps([key, at_source[-1].etag, bool(at_target) or is_deleted_here]) + "\n"
                    )
                    alike = len(at_source) == len(at_target) and all(map(plainly_same, at_source, at_target))
                    if is_deleted_here:
                        self._report.key(key, "differs: the copy was deleted, and stays so")
                    if is_deleted_here or (alike and not self._thorough):
                        same(at_source)
                    else:
                        yield Task(key, at_source, at_target, known)
                elif at_target and (known is not None or self._thorough):
                    yield Task(key, [], at_target, known)
                elif at_target:
                    self._report.key(key, ONLY_HERE)
            stack.pop_all()  # the pass is complete
        if self._seen is not None:
            self._seen.close()
        self._seen = seen
        self._copied.forget_before(self._pass)

    def _bring(self, task: Task, progress: Progress) -> bool:
        """Bring one key at the target up to date. Returns whether that changed anything. Raises AtollError."""

        def note(etag: str | None) -> None:
            self._copied.note(task.key, etag, self._pass)

        return Key(task, self._how, self._report, note, progress, thorough=self._thorough).bring()

    def _warn_if_folder(self, key: str) -> None:
        """Warn if a key is named as folders are, because no request shows whether it hides others."""
        name = key.rpartition("/")[2]
        if self._how.hides and name and "." not in name:
            self._report.mention(
                key,
                "warning: MinIO lists nothing below keys named like folders; if this was one, rename it there",
            )


def _lines(file: IO[str] | None) -> Iterator[tuple[str, tuple[str, bool]]]:
    """Yield (key, (ETag at the source, whether a pass listed the key at the target)) from the file that the last pass
    wrote. Yields nothing if `file` is None."""
    if file is not None:
        file.seek(0)
        for line in file:
            key, etag, was_here = json.loads(line)
            yield key, (etag, was_here)
