"""`atoll sync`: makes one tree equal to another by transferring only what differs."""

import os
import re
import shlex
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from atoll.client.model import ObjectInfo
from atoll.errors import AtollError
from tools.cli.data.places import Below, resolve
from tools.cli.data.sync_comparison import Comparison, Report, Spared, Step, SyncOptions
from tools.cli.data.sync_patterns import refuse_ambiguous, refuse_whole_paths
from tools.cli.data.sync_ways import UPDATE, Across, Direction, Down, Up, in_the_way
from tools.clikit.audience import Audience
from tools.clikit.candidates import files_or_objects
from tools.clikit.common_options import confirms, connects, lists
from tools.clikit.differences import Entry
from tools.clikit.exits import PARTLY
from tools.clikit.limits import paced
from tools.clikit.localtree import LINKS, Unmappable
from tools.clikit.output import Records, clean, count_text, size_text
from tools.clikit.parallel import Batched, JobResult, Tally, pages, run_batched, run_parallel, terminable
from tools.clikit.progress import Transfers
from tools.clikit.session import confirm, connect
from tools.clikit.tree_writer import key_in, links_last

MAX_KEPT = 20_000
"""Differences kept in memory between the comparison and the transfer. With more, the trees are compared again."""


def _refuse_joined_patterns(
    context: click.Context, option: click.Parameter, patterns: Sequence[str]
) -> Sequence[str]:
    """The variable holds one pattern. `*.tmp *.log` would match nothing, and those files would be sent."""
    if context.get_parameter_source(str(option.name)) is ParameterSource.ENVIRONMENT:
        for pattern in patterns:
            if len(words := pattern.split()) > 1 and re.search(r"[*?[]", pattern):
                flags = " ".join(f"--exclude {shlex.quote(word)}" for word in words)
                raise click.UsageError(
                    f"ATOLL_EXCLUDE holds one pattern, but {pattern!r} looks like several; give {flags}, or a list "
                    f"in a settings file. If you mean one pattern, give --exclude {shlex.quote(pattern)}"
                )
    return patterns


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
    callback=_refuse_joined_patterns,
    help="Leave out files and folders of this name or relative path on both sides, as in '*.tmp'. 'cache/' matches only "
    "folders, '/cache' only at the top of the tree. '*' stays within a name, and '**/' stands for any folders, or none. "
    "Can be given several times.",
)
@click.option(
    "--links",
    type=click.Choice(LINKS),
    default="follow",
    show_default=True,
    help="Follow symbolic links, keep them as links, leave their names alone on both sides, or report them as errors.",
)
@click.option(
    "--jobs", type=click.IntRange(1, 256), default=8, show_default=True, help="Transfers in parallel."
)
@paced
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
    --delete, and only if nothing else failed. Without --checksum, files of the same size and modification time are
    assumed to be the same. Files keep their times. Files and folders keep their permissions, within the umask, but a
    download never lets others read or write an existing one if they could not before. Run an interrupted sync again to
    continue it. Nothing is ever written outside the folder: keys that cannot be files below it are listed, and the exit
    code is 7.
    """
    options = SyncOptions(
        delete, dry_run, checksum, tuple(pattern.replace(os.sep, "/") for pattern in exclude)
    )
    with terminable(), connect() as client:
        origin, destination = resolve(client, source, target)
        for side in (origin, destination):
            refuse_whole_paths(options.exclude, side)
        kind = _direction_between(origin, destination)
        with (
            Transfers(kind.verb) as transfers,
            kind(client, origin, destination, links, transfers.say) as direction,
        ):
            client.on_trouble(transfers.say)
            audience = Audience(client, transfers.say)

            def announce(step: Step) -> None:
                if isinstance(destination, Below) and step.new:
                    audience.stores(destination.bucket, key_in(destination.prefix, step.entry.name))

            return _Sync(direction, options, transfers, jobs, client.close).run(announce)


def _direction_between(origin: Path | Below, destination: Path | Below) -> type[Direction[Any, Any]]:
    if isinstance(origin, Path):
        return Up
    if isinstance(destination, Path):
        return Down
    if origin.overlaps(destination):
        raise click.UsageError(f"{origin} and {destination} overlap: neither may contain the other")
    return Across


def _is_public(entry: Entry) -> bool:
    return isinstance(entry.origin, ObjectInfo) and entry.origin.public


class _Sync:
    """One run: finds all differences, transfers what is new or changed, then deletes."""

    def __init__(
        self,
        direction: Direction[Any, Any],
        options: SyncOptions,
        transfers: Transfers,
        jobs: int,
        stop: Callable[[], None],
    ) -> None:
        """`stop` aborts the requests in progress when the run gives up or is interrupted."""
        self._direction = direction
        self._options = options
        self._transfers = transfers
        self._jobs = jobs
        self._stop = stop
        self._tally = Tally(jobs, transfers.say)
        self._records = Records(transfers.write)
        self._kept_steps: list[Step] = []
        self._kept_all = True
        """Whether `_kept_steps` has all differences. If there are too many, each use compares the trees again."""
        self._source_empty = False
        """Whether the latest comparison found no usable file in the source."""
        self._confirmed = False
        self._surplus = 0
        self._updated = 0
        self._deleted = 0
        self._unmapped = 0
        self._spared = 0

    def run(self, announce: Callable[[Step], None]) -> int:
        """Compare, transfer and delete, and return the exit code. Nothing is deleted once something of the source has
        failed to arrive. If the source is empty, deleting needs a confirmation.
        """
        self._compare(announce)
        if self._options.dry_run:
            return self._dry_run()
        if self._surplus:
            self._confirm_if_empty(count_text(self._surplus, self._direction.noun))
        blocked = self._transfer(self._steps())
        if blocked and self._may_delete:
            self._make_room([step.entry.path for step, _ in blocked])
            if not self._tally.gave_up:
                blocked = self._transfer(
                    sorted((step for step, _ in blocked), key=lambda step: step.entry.place)
                )
        for step, why in blocked:
            self._refuse(Unmappable(f"{step.name}: not written: {why}"))
        if self._surplus and self._may_delete:
            self._delete()
        elif self._surplus:
            what = "nothing else" if self._deleted else "nothing"
            self._transfers.say(f"atoll: {what} was deleted, as some files could not be transferred")
        self._records.end()
        same = f", {self._transfers.same:,} unchanged" if self._transfers.same else ""
        updated = f", updated the time or permissions of {self._updated:,}" if self._updated else ""
        deleted = f", deleted {self._deleted:,}" if self._deleted else ""
        refused = self._unmapped + self._spared
        self._transfers.summary(self._tally.failed + refused, same + updated + deleted)
        return PARTLY if refused else self._tally.exit_code(partly=self._transfers.same + self._updated > 0)

    @property
    def _may_delete(self) -> bool:
        return self._options.delete and not self._tally.failed and not self._unmapped

    def _confirm_if_empty(self, what: str) -> None:
        if self._source_empty and not self._confirmed:
            with self._transfers.paused():
                confirm(f"{self._direction.origin} is empty. Delete {what} in {self._direction.destination}?")
            self._confirmed = True

    # Comparing

    def _compare(self, announce: Callable[[Step], None]) -> None:
        report = Report(
            self._refuse, self._transfers.unchanged, self._transfers.say, self._direction.note_shadowed
        )
        for step in self._differences(report):
            # To fetch a new file exposes nothing and loses nothing.
            if not step.entry.is_folder and (step.old or not isinstance(self._direction, Down)):
                refuse_ambiguous(self._options.exclude, step.entry.path)
            announce(step)
            self._kept_all = self._kept_all and len(self._kept_steps) < MAX_KEPT
            if self._kept_all:
                self._kept_steps.append(step)
            if step.new is not None:
                self._transfers.expect(1, step.size)
                continue
            if not step.goes_with_contents:
                self._surplus += 1

    def _steps(self) -> Iterator[Step]:
        return iter(self._kept_steps) if self._kept_all else self._differences(Report())

    def _differences(self, report: Report) -> Iterator[Step]:
        comparison = Comparison(self._direction, self._options, report)
        self._source_empty = comparison.is_source_empty
        return comparison.steps()

    def _refuse(self, problem: Unmappable) -> None:
        if isinstance(problem, Spared):
            self._spared += 1
        else:
            self._unmapped += 1
        self._transfers.say(f"atoll: {problem}")

    # Transferring and deleting

    def _transfer(self, steps: Iterable[Step]) -> list[tuple[Step, str]]:
        """Transfer what is new or changed. Returns the steps that something at the target has blocked, with the reason."""
        blocked: list[tuple[Step, str]] = []

        def pending() -> Iterator[Step]:
            for step in steps:
                if step.new is not None:
                    if step.new.is_folder:
                        self._direction.prepare(step.new)
                    yield step

        def run(some: Iterable[Step]) -> Generator[JobResult[Step, str | None]]:
            return run_batched(
                some, self._transfer_one, self._size_in_batch, self._send_batch, workers=self._jobs, stop=self._stop
            )  # fmt: skip

        is_download = isinstance(self._direction, Down)
        outcomes = links_last(pending(), lambda step: is_download and step.entry.is_link, run)
        with closing(outcomes):
            for outcome in outcomes:
                step = outcome.job
                if isinstance(outcome.error, Unmappable):
                    blocked.append((step, str(outcome.error)))
                elif step.entry.is_folder and not (outcome.error or outcome.result):
                    continue  # a refused marker is no success, either
                elif not self._tally.count(step.name, outcome.error):
                    break
                elif outcome.result:
                    if outcome.result == UPDATE:
                        self._updated += 1
                    self._record(outcome.result, step)
        return blocked

    def _size_in_batch(self, step: Step) -> int | None:
        """None also if the entries have the same size, as `_action` must then compare them first."""
        assert step.new is not None
        is_certain = step.old is None or step.old.size != step.new.size
        return step.size if is_certain and self._direction.fits_batch(step.new) else None

    def _send_batch(self, steps: Sequence[Step]) -> Sequence[Batched | None]:
        return self._direction.send_batch([(step.new, step.old) for step in steps if step.new is not None])

    def _transfer_one(self, step: Step, batched: Batched | None) -> str | None:
        """Returns the action that was taken; None if the entries turn out to be the same."""
        assert step.new is not None
        action = self._action(step.new, step.old)
        if action is None:
            self._transfers.expect(-1, -step.size)
            self._transfers.unchanged()
            return None
        if action == UPDATE:
            assert step.old is not None
            with suppress(AtollError, OSError):  # a transfer sets them, too, or reports why it cannot
                self._direction.copy_attributes(step.new, step.old)
                self._transfers.expect(-1, -step.size)
                return UPDATE
        if not self._direction.transfer(step.new, step.old, self._transfers, batched):
            return None
        self._warn_of_replaced(step)
        return self._direction.action

    def _warn_of_replaced(self, step: Step) -> None:
        if step.old and _is_public(step.old):
            self._transfers.say(f"warning: {step.name} loses its public ACL")

    def _action(self, new: Entry, old: Entry | None) -> str | None:
        """What the target needs: the direction's transfer, UPDATE, or nothing. May read the contents."""
        direction, checksum = self._direction, self._options.checksum
        if new.is_folder and (old is None or old.is_folder):
            return direction.folder_action(new, old)
        if old is None or new.size != old.size or new.is_link:
            return direction.action
        same_time = direction.same_time(new, old)
        if (checksum or not same_time) and not direction.same_bytes(new, old, download=checksum):
            return direction.action
        if same_time and direction.same_mode(new, old):
            return None
        return None if _is_public(old) else UPDATE  # the update of an object would remove its ACL

    def _make_room(self, names: Sequence[str]) -> None:
        """Clear the way for blocked entries. A file whose name differs only in spelling is renamed, and never deleted,
        so that the folder has it at every moment."""
        self._direction.respell(names, self._options.is_excluded)
        self._kept_all = False  # the names have changed
        self._delete(in_the_way(names))

    def _delete(self, chosen: Callable[[str], bool] = lambda name: True) -> None:
        """Folders go last, so that none loses its marker while it has files. They go in order, the inner ones first."""

        def surplus() -> Iterator[Step]:
            return (step for step in self._steps() if step.new is None and chosen(step.entry.path))

        def files() -> Iterator[Step]:
            for step in surplus():
                if not step.entry.is_folder:
                    yield step
                elif len(folders) <= MAX_KEPT:
                    folders.append(step)

        folders: list[Step] = []  # a later comparison would take the emptied ones for empty folders
        self._remove(files(), self._jobs)
        if not self._tally.failed:
            compared_again = (step for step in surplus() if step.entry.is_folder)
            self._remove(iter(folders) if len(folders) <= MAX_KEPT else compared_again, 1)

    def _remove(self, steps: Iterator[Step], workers: int) -> None:
        def surplus() -> Iterator[Sequence[Step]]:
            for page in pages(steps):
                self._confirm_if_empty(f"all {self._direction.noun}s")
                yield page

        def remove(page: Sequence[Step]) -> Sequence[Exception | None]:
            return self._direction.remove([step.old for step in page if step.old is not None])

        with closing(run_parallel(surplus(), remove, workers=workers, stop=self._stop)) as outcomes:
            for outcome in outcomes:
                errors = outcome.result or [outcome.error] * len(outcome.job)
                may_continue = [self._count_deletion(*pair) for pair in zip(outcome.job, errors, strict=True)]
                if not all(may_continue):
                    return

    def _count_deletion(self, step: Step, error: Exception | None) -> bool:
        """Returns False if the run should give up because no peer answers."""
        if isinstance(error, Unmappable):
            self._refuse(Spared(f"{step.name}: not deleted: {error}"))
            return True
        if error is None and not step.goes_with_contents:
            self._deleted += 1
            self._record("delete", step)
        return self._tally.count(step.name, error)

    def _dry_run(self) -> int:
        files = size = 0
        surplus = self._surplus if self._may_delete else 0
        for step in self._steps():
            if step.new is None:
                if surplus and not step.goes_with_contents:
                    self._record("delete", step)
                continue
            try:
                action = self._action(step.new, step.old)
            except AtollError as error:
                if not self._tally.count(step.name, error):
                    break
                continue
            if action is None:
                self._transfers.unchanged()
                continue
            if action == UPDATE:
                self._updated += 1
            else:
                files, size = files + 1, size + step.size
                self._warn_of_replaced(step)
            self._record(action, step)
        self._records.end()
        return self._sum_up_dry_run(files, size, surplus)

    def _sum_up_dry_run(self, files: int, size: int, surplus: int) -> int:
        steps = []
        if files:
            steps.append(f"{self._direction.action} {count_text(files, 'object')}, {size_text(size)}")
        if self._updated:
            steps.append(f"update the time or permissions of {self._updated:,}")
        if surplus:
            steps.append(f"delete {surplus:,}")
        same = f"; {self._transfers.same:,} unchanged" if self._transfers.same else ""
        refused = self._unmapped + self._spared
        failed = f"; {count_text(refused, 'name')} cannot exist there" if refused else ""
        self._transfers.say(f"dry run: would {' and '.join(steps) or 'change nothing'}{same}{failed}")
        return PARTLY if refused or self._tally.failed else 0

    def _record(self, action: str, step: Step) -> None:
        line = ""
        if self._options.dry_run:
            line = f"{action:<6}  {size_text(step.size) if step.new else '':>10}  {clean(step.name)}"
        row = {"action": action, "name": step.name, "size": step.size}
        self._records.add(row, step.name, line)
