"""Passes over a bucket: each copies what the target lacks, and deletes what the source has deleted since the last pass."""

from __future__ import annotations

import json
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from tempfile import TemporaryFile
from typing import IO, Any, NamedTuple

from peer.errors import AtollError, Conflict
from tools.cli.differences import merged
from tools.cli.parallel import Tally, run_parallel
from tools.cli.progress import Transfers
from tools.importing.copying import Copier
from tools.importing.histories import Version, histories
from tools.importing.places import Place

TRIES = 4
"""How often copying a key is tried if it changes meanwhile."""
CHANGED = frozenset(("PreconditionFailed", "412", "NoSuchKey", "NoSuchVersion", "404"))
"""Error codes for an object that was changed or deleted since it was listed."""


class Bucket(NamedTuple):
    """The bucket to copy, and the target bucket."""

    name: str
    into: str
    prefix: str = ""
    versions: bool = False
    """Whether to copy old versions and delete markers, too."""
    locks: bool = False
    """Whether to copy retention and legal holds, too."""


class Task(NamedTuple):
    """A key whose versions may differ between source and target."""

    key: str
    source: list[Version]
    target: list[Version]
    known: str | None = None
    """The ETag of the source's current version in the last pass, None if the key was not there."""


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
    """The passes over one bucket.

    A temporary file keeps the keys that the last pass saw at the source. By it, the next pass distinguishes keys that were
    deleted at the source from keys that clients stored at the target. A key is written there before it is copied, so
    `_Copied` adds which copies succeeded.
    """

    def __init__(self, source: Place, target: Place, bucket: Bucket, jobs: int) -> None:
        """Create the temporary database, which `close` discards; sends no request. `jobs`: keys copied at a time."""
        self._source = source
        self._target = target
        self._bucket = bucket
        self._jobs = jobs
        self._copier = Copier(source, target, bucket.name, bucket.into, locks=bucket.locks)
        self._seen: IO[str] | None = None
        self._copied = _Copied()
        self._pass = 0

    def run(self, transfers: Transfers, tally: Tally, *, counted: bool = False) -> bool:
        """Run one pass: copy what the target lacks, and delete the copies of keys that the source has deleted since the
        last pass. A key that was deleted at the target after an earlier pass is copied again only if it changes at the
        source.

        Returns False if it gave up because a store has stopped answering. `counted`: `transfers` already expects all
        current objects of the bucket, so unchanged ones are subtracted. Errors of single keys go to `tally`. Raises
        AtollError if a listing fails, OSError if the temporary list of keys cannot be used.
        """

        def same(at_source: list[Version]) -> None:
            """Count a key with these versions as unchanged. With `counted`, take it out of the totals."""
            transfers.unchanged()
            if counted and at_source and not at_source[-1].marker:
                transfers.expect(-1, -at_source[-1].size)

        def work(task: Task) -> None:
            """Copy or delete one key and show its progress. If nothing had to be done, count it as unchanged."""
            item = transfers.begin(task.key, sum(version.size for version in task.source))
            worked = False
            try:
                copied = self._bring(task, item.moved)
                worked = copied > 0
            finally:
                item.end(worked=worked)
            if not copied:
                same(task.source)

        def stop() -> None:
            """Make further requests to both stores fail, so that the workers end soon."""
            self._source.stop()
            self._target.stop()

        self._pass += 1
        tasks = self._tasks(same)
        try:
            with closing(run_parallel(tasks, work, workers=self._jobs, stop=stop)) as outcomes:
                name = self._bucket.name
                return all(tally.count(f"{name}/{outcome.job.key}", outcome.error) for outcome in outcomes)
        finally:
            self._source.go_on()
            self._target.go_on()

    def close(self) -> None:
        """Discard the temporary records of earlier passes. The connections to the stores stay open."""
        self._copied.close()
        if self._seen is not None:
            self._seen.close()

    def _tasks(self, same: Callable[[list[Version]], None]) -> Iterator[Task]:
        """Yield the keys that may differ, and those that the source has deleted since the last pass if the target still
        has them. Other keys that only the target has are ignored.

        Calls `same` with the source's versions of each key that it skips as unchanged. That includes a key that an
        earlier pass copied or listed at the target, if it was deleted there and is unchanged at the source. Once
        exhausted, it replaces `_seen` with the keys of this pass.
        """
        name, into, prefix, versions, _ = self._bucket
        source = histories(self._source, name, prefix, versions=versions)
        target = histories(self._target, into, prefix, versions=versions)
        with ExitStack() as stack:
            seen = stack.enter_context(TemporaryFile("w+", encoding="utf-8", errors="surrogatepass"))
            for key, (both, last) in merged(merged(source, target), _lines(self._seen)):
                at_source, at_target = both or (None, None)
                known, was_here = last or (None, False)
                if (copied := self._copied.etag(key)) is not None:
                    known, was_here = copied, True
                if at_source:
                    is_deleted_here = was_here and not at_target and at_source[-1].etag == known
                    seen.write(
                        json.dumps([key, at_source[-1].etag, bool(at_target) or is_deleted_here]) + "\n"
                    )
                    if is_deleted_here or _plainly_same(at_source, at_target or []):
                        same(at_source)
                    else:
                        yield Task(key, at_source, at_target or [], known)
                elif at_target and known is not None:
                    yield Task(key, [], at_target, known)
            stack.pop_all()  # the pass is complete
        if self._seen is not None:
            self._seen.close()
        self._seen = seen
        self._copied.forget_before(self._pass)

    def _bring(self, task: Task, progress: Callable[[int], None]) -> int:
        """Bring one key at the target up to date. Returns the number of versions copied; a deletion counts as 1. If the
        key changes meanwhile, list it again and retry, up to TRIES tries in all. Raises AtollError."""
        for _ in range(TRIES - 1):
            try:
                return self._copy(task, progress)
            except AtollError as error:
                if error.code not in CHANGED:
                    raise
            task = self._anew(task)
        return self._copy(task, progress)

    def _anew(self, task: Task) -> Task:
        """List the key's versions again on both sides, and return the task with these lists."""
        name, into, _, versions, _ = self._bucket
        sides = []
        for place, bucket in ((self._source, name), (self._target, into)):
            key, found = next(histories(place, bucket, task.key, versions=versions), ("", []))
            sides.append(found if key == task.key else [])
        return task._replace(source=sides[0], target=sides[1])

    def _copy(self, task: Task, progress: Callable[[int], None]) -> int:
        """Copy the versions that the target lacks, or delete the key if the source has deleted it and the target still
        has the imported copy. Returns the number of versions copied; a deletion counts as 1. Raises AtollError, with a
        code of CHANGED if the key has changed meanwhile."""
        at_source, at_target = task.source, task.target
        if not at_source:
            if (
                not at_target
                or at_target[-1].marker
                or task.known is None
                or not self._copier.is_copy(at_target[-1], task.known)
            ):
                return 0
            self._copier.copy(at_target[-1]._replace(marker=True), at_target[-1].etag, progress)
            self._copied.note(task.key, None, self._pass)
            return 1
        if not self._bucket.versions:
            at_source, at_target = at_source[-1:], at_target[-1:]
        missing = self._missing(at_source, at_target, task.known)
        current = at_target[-1].etag if at_target else ""
        for version in missing:
            current = self._copier.copy(version, current, progress)
            self._copied.note(task.key, version.etag, self._pass)
        return len(missing)

    def _missing(
        self, at_source: list[Version], at_target: list[Version], known: str | None
    ) -> list[Version]:
        """The source's versions to copy: those from the first one that the target lacks. Both arguments and the result
        are oldest first. `known`: the ETag of the source's current version in the last pass, None if there was none.

        The source's versions are matched in order against the target's. Other versions at the target are skipped. If
        none is missing but the target has later ones, the result is the source's current version if `_rolled_back` says
        so, else []. Raises Conflict if copying would replace a version that a client may have stored at the target.
        """
        same, is_same = 0, True
        for version in at_target:
            is_same = same < len(at_source) and self._copier.is_same(at_source[same], version)
            same += is_same
        missing = at_source[same:]
        if not missing and not is_same:
            return at_source[-1:] if self._rolled_back(at_source[-1], at_target[-1], known) else []
        if missing and not is_same and self._is_of_client(at_target[-1], missing[-1], known):
            raise Conflict(
                f"{self._bucket.into} has an object of its own, which is kept; to get the source's, "
                "delete it there, with its versions if they are imported, and run the command again"
            )
        return missing

    def _rolled_back(self, at_source: Version, at_target: Version, known: str | None) -> bool:
        """Whether the source has gone back to an older version, which must then be copied again. Both arguments are
        current versions, and the target has `at_source` as an old one. `known`: the ETag of the source's current
        version in the last pass, None if there was none.

        False if `at_target` is a copy of `at_source`, or a client's own object. Raises Conflict if `at_target` has the
        metadata of an import, is newer than `at_source`, and is not `known`. Then the source may have removed that
        version, or a client may have restored it at the target, and the metadata is the same in both cases.
        """
        if at_source.marker == at_target.marker and self._copier.is_copy(at_target, at_source.etag):
            return False
        if not self._is_of_client(at_target, at_source, known):
            return True
        if self._copier.is_taken_over(at_target):
            raise Conflict(
                f"{self._bucket.into} has a later version, which is kept; to get the source's, "
                "delete that version there by its id"
            )
        return False

    def _is_of_client(self, at_target: Version, at_source: Version, known: str | None) -> bool:
        """Whether the target's version counts as stored by a client: it is newer than the source's, or no import stored
        it. Compares whole seconds, as some stores give no more. Always False if the target's version has the ETag
        `known`, which the source's current version had in the last pass."""
        if at_target.etag == known:
            return False
        newer = at_target.modified.replace(microsecond=0) > at_source.modified
        return newer or not self._copier.is_taken_over(at_target)


def _plainly_same(at_source: list[Version], at_target: list[Version]) -> bool:
    """Whether the listings alone show that both sides have the same versions: ETags, sizes and delete markers match,
    and each version at the target is newer than its original."""
    return len(at_source) == len(at_target) and all(
        (one.etag, one.size, one.marker) == (other.etag, other.size, other.marker)
        and one.modified < other.modified
        for one, other in zip(at_source, at_target, strict=True)
    )


def _lines(file: IO[str] | None) -> Iterator[tuple[str, tuple[str, bool]]]:
    """Yield (key, (ETag at the source, whether a pass listed the key at the target)) from the file that the last pass
    wrote. Yields nothing if `file` is None."""
    if file is not None:
        file.seek(0)
        for line in file:
            key, etag, was_here = json.loads(line)
            yield key, (etag, was_here)
