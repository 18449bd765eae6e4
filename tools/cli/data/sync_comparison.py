"""Finds what differs between the two sides of `atoll sync`, without reading any contents."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import chain
from typing import Any, NamedTuple

from atoll.client.model import ObjectInfo
from peer.base.filetimes import TOP_MARKER
from tools.cli.data.sync_patterns import is_excluded
from tools.cli.data.sync_ways import Across, Direction
from tools.clikit.differences import Accents, Entry, Protected, noting_empty, pairs, readable
from tools.clikit.localtree import LINK_SUFFIX, LocalFile, Skipped, Unmappable


@dataclass(frozen=True, slots=True)
class SyncOptions:
    delete: bool
    dry_run: bool
    checksum: bool
    exclude: tuple[str, ...]

    def is_excluded(self, path: str) -> bool:
        return bool(self.exclude and path) and is_excluded(self.exclude, path)


class Step(NamedTuple):
    """A name that differs between the two sides. `new` is None if the source lacks it, `old` if the target does."""

    new: Entry | None
    old: Entry | None

    @property
    def entry(self) -> Entry:
        entry = self.new or self.old
        assert entry is not None
        return entry

    @property
    def name(self) -> str:
        return self.entry.name or "./"

    @property
    def size(self) -> int:
        return self.new.size if self.new is not None else 0

    @property
    def goes_with_contents(self) -> bool:
        """Whether it removes a local folder together with its contents, which is neither counted nor shown."""
        old = self.entry
        if self.new or not (old.is_folder and isinstance(old.origin, LocalFile)):
            return False
        return not old.is_empty or old.origin.is_linked  # nothing is removed through a link


class Spared(Unmappable):
    """An entry that the source lacks, but that is not deleted. This does not stop other deletions."""


class Report(NamedTuple):
    """Gets what a comparison finds besides the steps."""

    refused: Callable[[Unmappable], None] = lambda problem: None
    unchanged: Callable[[], None] = lambda: None
    say: Callable[[str], None] = lambda text: None
    shadowed: Callable[[Entry], None] = lambda entry: None


class Comparison:
    """One pass over both sides. The removal of a folder comes after those of its contents, and only if all of these go."""

    def __init__(self, direction: Direction[Any, Any], options: SyncOptions, report: Report) -> None:
        self._direction, self._options, self._report = direction, options, report
        self._protected, self._accents = Protected(), Accents()
        self._surplus_folders: list[Entry] = []
        """The folders above the present name that only the target has, and in which nothing has stayed so far."""
        source = noting_empty(readable(direction.source(), self._refuse))
        self._source = (entry for entry in source if not options.is_excluded(entry.path))
        self._first: list[Entry] = []
        for entry in self._source:
            self._first.append(entry)
            if not entry.is_folder:
                break
        self.is_source_empty = all(entry.is_folder for entry in self._first)
        """Whether the source has no usable file, whatever folders it has."""

    def steps(self) -> Iterator[Step]:
        """Compare by name, size, time and mode. With --checksum, entries that look equal are yielded, too."""
        target = noting_empty(readable(self._direction.target(), self._refuse))
        for new, old in pairs(chain(self._first, self._source), target):
            step = Step(new, old)
            while self._surplus_folders and not step.entry.name.startswith(self._surplus_folders[-1].name):
                yield Step(None, self._surplus_folders.pop())
            if self._protected.covers(step.entry.place) or (
                not new and self._options.is_excluded(step.entry.path)
            ):
                self._surplus_folders.clear()
            elif due := self._judge(_of_one_kind(step)):
                yield due
        while self._surplus_folders:
            yield Step(None, self._surplus_folders.pop())

    def _refuse(self, problem: Unmappable) -> None:
        """What is at or below something that is skipped or unusable stays as it is."""
        self._protected.add(problem.relative)
        if isinstance(problem, Skipped):
            self._protected.add(problem.relative + LINK_SUFFIX)
            return
        path = f"{problem.relative}/" if problem.is_folder and problem.relative else problem.relative
        if not self._options.is_excluded(path):
            self._report.refused(problem)

    def _judge(self, step: Step) -> Step | None:
        new, old = step.new, step.old
        if (new or not self._options.delete) and not step.entry.name.isascii():
            self._note_look_alike(step)
        if shadowed := self._shadowed(step):
            self._report.shadowed(shadowed)
            self._surplus_folders.clear()
            return None
        if new is None:
            return self._judge_surplus(step.entry)
        if new.is_folder and (old is None or old.is_folder):
            return self._judge_folder(step, new)
        if old is None:
            return step
        if self._looks_same(new, old):
            self._report.unchanged()
        elif _needs_key(old) and not _needs_key(new):
            why = "it would lose its SSE-C encryption; to replace it, first run `atoll rm` on it"
            self._report.refused(Unmappable(f"{new.name}: not written: {why}"))
        else:
            return step
        return None

    def _shadowed(self, step: Step) -> Entry | None:
        """An empty object with a folder's name is left alone, except that another bucket can hold both (TREE-5)."""
        new, old = step.new, step.old
        if new and isinstance(self._direction, Across):
            return None
        if new and new.is_shadowed:
            return new
        return old if old and old.is_shadowed and not (new and new.size) else None

    def _note_look_alike(self, step: Step) -> None:
        if twin := self._accents.twin_of(step.entry.path, is_new=step.old is None):
            self._report.say(
                f"warning: {twin} and {step.entry.path} look alike, but their accents are encoded differently;"
                " both are kept"
            )

    def _judge_surplus(self, old: Entry) -> Step | None:
        if not self._options.delete or old.origin is None or not old.name:
            return None
        if why := self._direction.why_kept(old):
            self._report.refused(Spared(f"{old.name}: not deleted: {why}; use `atoll rm`"))
            self._surplus_folders.clear()
        elif old.is_folder:
            self._surplus_folders.append(old)
        else:
            return Step(None, old)
        return None

    def _judge_folder(self, step: Step, new: Entry) -> Step | None:
        old = step.old
        if self.is_source_empty and not new.name:  # this may be the mount point of a missing disk
            if (
                self._options.delete
                and old
                and isinstance(old.origin, ObjectInfo)
                and old.origin.key == TOP_MARKER
            ):
                self._surplus_folders.append(old)  # or the emptied bucket could not be removed
            return None
        if new.is_empty and old and not (old.is_empty or old.permissions is None or self._options.delete):
            return None  # so may this, and its mode must not open the files that stay
        if self._direction.folder_action(new, step.old) or self._direction.must_prepare(new):
            return step
        if isinstance(new.origin, ObjectInfo) and new.name:
            self._report.unchanged()
        return None

    def _looks_same(self, new: Entry, old: Entry) -> bool:
        if new.size != old.size:
            return False
        if new.is_link:
            return bool(self._direction.same_bytes(new, old))
        return (
            not self._options.checksum
            and self._direction.same_time(new, old)
            and self._direction.same_mode(new, old)
        )


def _of_one_kind(step: Step) -> Step:
    """An object with content may have the name of a folder. A folder on the other side then is not its counterpart."""
    new, old = step.new, step.old
    if new is None or old is None or new.is_folder == old.is_folder:
        return step
    if new.is_folder and not isinstance(new.origin, ObjectInfo):
        return step._replace(new=None)
    return step._replace(old=None) if old.is_folder and not isinstance(old.origin, ObjectInfo) else step


def _needs_key(entry: Entry) -> bool:
    return isinstance(entry.origin, ObjectInfo) and entry.origin.needs_key
