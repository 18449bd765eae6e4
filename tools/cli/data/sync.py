"""`atoll sync`: makes one tree like another by transferring only what differs."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache
from itertools import chain, islice, product
from pathlib import Path
from typing import Any

import click

from peer.client.model import ObjectInfo
from peer.errors import AtollError
from tools.cli.data.places import Below, resolve
from tools.cli.data.sync_ways import Across, Down, Up, Way
from tools.clikit.audience import Audience
from tools.clikit.candidates import files_or_objects
from tools.clikit.common_options import confirms, connects, lists
from tools.clikit.differences import Entry, Protected, pairs, readable
from tools.clikit.exits import PARTLY
from tools.clikit.filetimes import same_time
from tools.clikit.localtree import LINKS, Unmappable
from tools.clikit.output import Records, clean, count_text, size_text
from tools.clikit.parallel import Tally, pages, run_parallel, terminable
from tools.clikit.progress import Transfers
from tools.clikit.session import confirm, connect, note

MOST_KEPT = 20_000
"""How many differences are kept in memory between the comparison and the transfer. If there are more, the trees are
compared again."""


@dataclass(frozen=True, slots=True)
class Manner:
    """The options for handling differences."""

    delete: bool
    dry_run: bool
    checksum: bool
    exclude: tuple[str, ...]

    def leaves_out(self, path: str) -> bool:
        """Whether an --exclude pattern matches the path, its last name, or the path or name of a folder above it. The
        path of a folder ends in `/`."""
        return any(_matches(path, one) for pattern in self.exclude for one in _variants(pattern))


@lru_cache(maxsize=1024)
def _variants(pattern: str) -> tuple[str, ...]:
    """The pattern with each `**/` kept or left out, because `**/` also stands for no folder at all."""
    first, *rest = re.split(r"(?<![^/])(?:\*\*/)+", pattern)
    return tuple(first + "".join(parts) for parts in product(*((part, f"**/{part}") for part in rest)))


def _warn_of_absolute(patterns: Sequence[str], folder: Path) -> None:
    """Print a warning for each pattern that looks like the absolute path of something in `folder`."""
    tops = (f"{folder.absolute().as_posix()}/", f"{folder.resolve().as_posix()}/")
    for pattern in patterns:
        if top := next(filter(pattern.startswith, tops), None):
            meant = shlex.quote("/" + pattern.removeprefix(top))
            note(
                f"warning: in --exclude {pattern}, the first / is the top of {folder}; write --exclude {meant}"
            )


def _matches(path: str, pattern: str) -> bool:
    """Whether one pattern excludes a path. With `/` at its end, it matches only folders. With `/` or `./` at its start,
    it matches only from the top of the tree."""
    parts = path.split("/")[:-1] if pattern.endswith("/") else path.rstrip("/").split("/")
    paths = ["/".join(parts[:count]) for count in range(1, len(parts) + 1)]
    from_top = [top + one for top in ("/", "./") if pattern.startswith(top) for one in paths]
    return any(fnmatchcase(name, pattern.rstrip("/")) for name in {*parts, *paths, *from_top})


@click.command()
@click.argument("source", shell_complete=files_or_objects)
@click.argument("target", shell_complete=files_or_objects)
@click.option("--delete", is_flag=True, help="Remove from TARGET what SOURCE does not have.")
@click.option("-n", "--dry-run", is_flag=True, help="Only show what would be done.")
@click.option(
    "--checksum",
    is_flag=True,
    help="Compare contents even if size and time are the same. Reads objects whose ETag does not tell.",
)
@click.option(
    "--exclude",
    metavar="PATTERN",
    multiple=True,
    help="Leave out files and folders of this name or relative path on both sides, as in '*.tmp'. 'cache/' matches only "
    "folders, '/cache' only at the top of the tree. '**/' stands for any folders, or none. Can be given several times.",
)
@click.option(
    "--links",
    type=click.Choice(LINKS),
    default="follow",
    show_default=True,
    help="Follow symbolic links, skip them, or report them as errors.",
)
@click.option("--jobs", type=click.IntRange(1, 256), default=8, show_default=True, help="Files in parallel.")
@lists
@confirms
@connects
def sync(
    source: str,
    target: str,
    delete: bool,
    dry_run: bool,
    checksum: bool,
    exclude: tuple[str, ...],
    links: str,
    jobs: int,
) -> int:
    """Copy new and changed files from SOURCE to TARGET. One of them is BUCKET[/PREFIX]; the other is a local folder or
    BUCKET[/PREFIX], too.

    \b
      atoll sync ./photos backup/photos      # upload
      atoll sync backup/photos ./photos      # download
      atoll sync backup/photos archive       # copy within the cluster
      atoll sync --delete -n ./photos backup/photos

    A file of TARGET that differs is replaced, even if it is newer. Files that SOURCE lacks are deleted only with
    --delete, and only if no transfer failed. Without --checksum, files of the same size and modification time are
    assumed to be the same. Run an interrupted sync again to continue it. Empty local folders are not stored. Nothing is
    ever written outside the folder: keys that cannot be files below it are listed, and the exit code is 7.
    """
    manner = Manner(delete, dry_run, checksum, tuple(pattern.replace(os.sep, "/") for pattern in exclude))
    with terminable(), connect() as client:
        one, other = resolve(client, source, target)
        for side in (one, other):
            if isinstance(side, Path):
                _warn_of_absolute(manner.exclude, side)
        if isinstance(one, Path):
            assert not isinstance(other, Path)
            way: Way[Any, Any] = Up(client, one, other, links)
        elif isinstance(other, Path):
            way = Down(client, one, other, links)
        elif one.overlaps(other):
            raise click.UsageError(f"{one} and {other} overlap: neither may contain the other")
        else:
            way = Across(client, one, other, links)
        with way, Transfers(way.verb) as transfers:
            client.on_trouble(transfers.say)
            audience = Audience(client, transfers.say)

            def announce(step: _Step) -> None:
                if isinstance(other, Below):
                    (audience.stores if step.new else audience.removed)(
                        other.bucket, other.prefix + step.name
                    )

            code = _Sync(way, manner, transfers, jobs, client.close).run(announce)
            audience.tell_remaining()
            return code


@dataclass(frozen=True, slots=True)
class _Step:
    """A name that differs between the two sides. `new` is None if the source lacks it, `old` if the target does."""

    new: Entry | None
    old: Entry | None
    sure: bool = True
    """False: the sizes are the same, so the contents may be, too."""

    @property
    def name(self) -> str:
        """The entry's path below the tree, which is the same on both sides."""
        entry = self.new or self.old
        return entry.name if entry is not None else ""

    @property
    def size(self) -> int:
        """The bytes of the source's entry; 0 for a deletion."""
        return self.new.size if self.new is not None else 0


class _Sync:
    """One run: finds all differences, transfers what is new or changed, then deletes."""

    def __init__(
        self, way: Way[Any, Any], manner: Manner, transfers: Transfers, jobs: int, stop: Callable[[], None]
    ) -> None:
        """`stop` aborts the requests in progress when the run gives up or is interrupted."""
        self._way = way
        self._manner = manner
        self._transfers = transfers
        self._jobs = jobs
        self._stop = stop
        self._tally = Tally(jobs, transfers.say)
        self._records = Records(transfers.write)
        self._found: list[_Step] = []
        self._found_all = True
        """Whether `_found` has all differences. If there are too many, each use compares the trees again."""
        self._source_empty = False
        """Whether the latest comparison found no usable entry in the source."""
        self._confirmed = False
        self._surplus = 0
        self._deleted = 0
        self._unmapped = 0

    def run(self, announce: Callable[[_Step], None]) -> int:
        """Compare, transfer and delete, or in a dry run only print the steps. Returns the exit code. Nothing is deleted
        if a transfer has failed with an error other than Unmappable. If the source is empty, deleting needs a
        confirmation; UnsafeRefusal is raised without one."""
        self._compare(announce)
        if self._manner.dry_run:
            return self._tell()
        if self._surplus:
            self._confirm_if_empty(count_text(self._surplus, self._way.noun))
        blocked = self._move(self._steps())
        if self._surplus and self._tally.failed:
            self._transfers.say("atoll: nothing was deleted, as some files could not be transferred")
        elif self._surplus:
            self._delete()
        if blocked and not self._tally.gave_up:  # what was in the way may be deleted by now
            if self._manner.delete and not self._tally.failed:
                self._way.make_room([step.name for step, _ in blocked], self._manner.leaves_out)
            blocked = self._move(step for step, _ in blocked)
        for step, why in blocked:
            self._refuse(Unmappable(f"{step.name}: not written: {why}"))
        self._records.end()
        same = f", {self._transfers.same:,} unchanged" if self._transfers.same else ""
        deleted = f", deleted {self._deleted:,}" if self._deleted else ""
        self._transfers.summary(self._tally.failed + self._unmapped, same + deleted)
        return PARTLY if self._unmapped else self._tally.exit_code(partly=self._transfers.same > 0)

    def _confirm_if_empty(self, what: str) -> None:
        """If the source is empty, ask whether to delete `what`, at most once a run. Raises UnsafeRefusal."""
        if self._source_empty and not self._confirmed:
            with self._transfers.paused():
                confirm(f"{self._way.origin} is empty. Delete {what} in {self._way.destination}?")
            self._confirmed = True

    # finding

    def _compare(self, announce: Callable[[_Step], None]) -> None:
        """Compare the trees and count what there is to do. Keep the differences if there are few enough."""
        for step in self._differences(self._refuse, self._transfers.unchanged):
            announce(step)
            self._found_all = self._found_all and len(self._found) < MOST_KEPT
            if self._found_all:
                self._found.append(step)
            if step.new is None:
                self._surplus += 1
            else:
                self._transfers.expect(1, step.size)

    def _steps(self) -> Iterator[_Step]:
        """The differences that `_compare` has kept. If there were too many, the trees are compared again."""
        return iter(self._found) if self._found_all else self._differences(lambda _: None, lambda: None)

    def _differences(
        self, refused: Callable[[Unmappable], None], unchanged: Callable[[], None]
    ) -> Iterator[_Step]:
        """Compare both sides by name, size and time, and yield the differences; with --checksum, also entries that look
        equal. Excluded entries are skipped. Names that only the target has are yielded only with --delete, and not if
        the source has something unusable at or above them. A folder marker is no difference if the other side has that
        local folder.

        Calls `refused` for each source entry that cannot be transferred, and `unchanged` for each that need not be.
        Sets `_source_empty` before it yields the first difference.
        """
        protected, leaves_out = Protected(), self._manner.leaves_out

        def refuse(problem: Unmappable) -> None:
            """Protect the name from deletion at the target, and pass the problem to `refused` unless it is excluded."""
            protected.add(problem.relative)
            if not (problem.relative and leaves_out(problem.relative + "/" * problem.is_folder)):
                refused(problem)

        source = (entry for entry in readable(self._way.source(), refuse) if not leaves_out(entry.name))
        target = (entry for entry in self._way.target() if not leaves_out(entry.name))
        first = list(islice(source, 1))
        self._source_empty = not first
        for new, old in pairs(chain(first, source), target):
            if new is None and old is not None:
                if self._manner.delete and not protected.covers(old.place) and not self._way.has_folder(old):
                    if why := self._way.why_kept(old):
                        refused(Unmappable(f"{old.name}: not deleted: {why}; use `atoll rm`"))
                    else:
                        yield _Step(None, old)
            elif new is not None and old is None:
                if self._way.has_folder(new):
                    unchanged()
                else:
                    yield _Step(new, None)
            elif new is not None and old is not None:
                alike = new.size == old.size
                if alike and not self._manner.checksum and same_time(new.modified_ns, old.modified_ns):
                    unchanged()
                else:
                    yield _Step(new, old, sure=not alike)

    def _refuse(self, problem: Unmappable) -> None:
        """Count an entry that cannot be read, written or deleted, and print the reason."""
        self._unmapped += 1
        self._transfers.say(f"atoll: {problem}")

    # doing

    def _move(self, steps: Iterator[_Step]) -> list[tuple[_Step, str]]:
        """Transfer what is new or changed. Returns the steps for which something at the target was in the way, and what.
        Other failures are counted in the tally; if it gives up, the remaining steps are skipped."""
        blocked: list[tuple[_Step, str]] = []
        moves = (step for step in steps if step.new is not None)
        with closing(run_parallel(moves, self._move_one, workers=self._jobs, stop=self._stop)) as outcomes:
            for outcome in outcomes:
                step = outcome.job
                if isinstance(outcome.error, Unmappable):
                    blocked.append((step, str(outcome.error)))
                elif not self._tally.count(step.name, outcome.error):
                    break
                elif outcome.result:
                    self._record(self._way.action, step)
        return blocked

    def _move_one(self, step: _Step) -> bool:
        """Transfer an entry, or only count it as unchanged if the contents turn out to be the same. Return whether it
        was transferred. Raises what the transfer raises."""
        assert step.new is not None
        if self._is_same(step):
            self._transfers.expect(-1, -step.size)
            self._transfers.unchanged()
            return False
        self._way.move(step.new, self._transfers)
        self._warn_of_replaced(step)
        return True

    def _warn_of_replaced(self, step: _Step) -> None:
        new, old = (entry and entry.origin for entry in (step.new, step.old))
        if isinstance(old, ObjectInfo):
            if old.needs_key and not (isinstance(new, ObjectInfo) and new.needs_key):
                self._transfers.say(f"warning: {step.name} loses its SSE-C encryption")
            if old.public:
                self._transfers.say(f"warning: {step.name} loses its public ACL")

    def _is_same(self, step: _Step) -> bool:
        """Whether a step needs no transfer after all. Entries of equal size are compared by content, or without
        --checksum by time if the ETag does not tell. If only the times differ, a real run calls `Way.adopt`."""
        if step.sure or step.new is None or step.old is None:
            return False
        same = self._way.same_bytes(step.new, step.old, download=self._manner.checksum)
        in_time = same_time(step.new.modified_ns, step.old.modified_ns)
        if same and not in_time and not self._manner.dry_run:
            self._way.adopt(step.new, step.old)
        return same if same is not None else in_time

    def _delete(self) -> None:
        """Delete from the target what the source does not have, many entries with each request. If the tally gives up, the
        rest stays. Raises UnsafeRefusal if a new comparison finds the source empty, and deleting is not confirmed."""

        def surplus() -> Iterator[Sequence[_Step]]:
            """Yield the deletions in batches. If the source is empty, ask first, unless that was confirmed already."""
            for page in pages(step for step in self._steps() if step.new is None):
                self._confirm_if_empty(f"all {self._way.noun}s")
                yield page

        def remove(page: Sequence[_Step]) -> Sequence[Exception | None]:
            """Delete one batch from the target. Returns the error of each entry, None if there was none."""
            return self._way.remove([step.old for step in page if step.old is not None])

        with closing(run_parallel(surplus(), remove, workers=self._jobs, stop=self._stop)) as outcomes:
            for outcome in outcomes:
                errors = outcome.result or [outcome.error] * len(outcome.job)
                going = [self._deleted_one(*one) for one in zip(outcome.job, errors, strict=True)]
                if not all(going):
                    return

    def _deleted_one(self, step: _Step, error: Exception | None) -> bool:
        """Count and report the outcome of one deletion. Returns False if the run should give up, as no peer answers."""
        if isinstance(error, Unmappable):
            self._refuse(Unmappable(f"{step.name}: not deleted: {error}"))
            return True
        if error is None:
            self._deleted += 1
            self._record("delete", step)
        return self._tally.count(step.name, error)

    def _tell(self) -> int:
        """Print what would be done, ordered by name, and return the exit code."""
        files = size = 0
        for step in self._steps():
            try:
                is_same = self._is_same(step)
            except AtollError as error:
                if not self._tally.count(step.name, error):
                    break
                continue
            if step.new is None:
                self._record("delete", step)
            elif is_same:
                self._transfers.unchanged()
            else:
                files, size = files + 1, size + step.size
                self._warn_of_replaced(step)
                self._record(self._way.action, step)
        self._records.end()
        steps = [f"{self._way.action} {count_text(files, 'object')}, {size_text(size)}"] * (files > 0)
        steps += [f"delete {self._surplus:,}"] * (self._surplus > 0)
        same = f"; {self._transfers.same:,} unchanged" if self._transfers.same else ""
        failed = f"; {count_text(self._unmapped, 'name')} cannot exist there" if self._unmapped else ""
        self._transfers.say(f"dry run: would {' and '.join(steps) or 'change nothing'}{same}{failed}")
        return PARTLY if self._unmapped or self._tally.failed else 0

    def _record(self, action: str, step: _Step) -> None:
        """Print one step in the form that `-o` asks for. With `-o table`, print it only in a dry run."""
        line = f"{action:<6}  {size_text(step.size) if step.new else '':>10}  {clean(step.name)}"
        row = {"action": action, "name": step.name, "size": step.size}
        self._records.add(row, step.name, line if self._manner.dry_run else "")
