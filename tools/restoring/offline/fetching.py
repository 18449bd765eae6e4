"""`atoll backup get`: writes objects from a backup to a local disk or a stream. It needs no cluster.

The objects of a folder are fetched in parallel, and each is verified before it replaces a local file.
"""

import os
import shlex
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import BinaryIO, NamedTuple

from blake3 import blake3

from atoll.base.batches import MAX_OBJECT_BYTES, in_batches
from atoll.client.content.files import write_all
from atoll.errors import AtollError, Invalid, NotFound
from peer.services.backup.target.names import Record
from peer.services.backup.target.records import VersionDescription
from tools.clikit.exits import PARTLY
from tools.clikit.localtree import Unmappable, parts_of
from tools.clikit.output import Records
from tools.clikit.parallel import JobResult, Tally, check_stopped, pages, run_parallel
from tools.clikit.progress import Item, Transfers
from tools.clikit.tree_writer import Destination, Kind, TreeWriter, links_last, name_in
from tools.restoring.base_command import print_notes
from tools.restoring.lagging_backup import missing_rename_notes
from tools.restoring.offline.offline_command import JOBS, OfflineCommand
from tools.restoring.parts import Part, Scope, belongs_to, stored_size
from tools.restoring.reading.deletions import last_deletion
from tools.restoring.reading.history import History
from tools.restoring.reading.source import Damaged

MAX_COMMANDS = 100
MAX_MARKERS = 100_000
"""So many are remembered while a folder is counted. More take another listing."""
NEEDS_KEY = (
    "it is encrypted with a key of its client (SSE-C); use `atoll backup restore`, and then that client"
)


type _Outcomes = list[JobResult[Record, tuple[str, Path]]]
"""For each record, the key and path of what was written, if anything."""


class _FolderFetch(NamedTuple):
    """A folder that is being fetched."""

    scope: Scope
    root: Path
    writer: TreeWriter
    progress: Transfers


class GetCommand(OfflineCommand):
    """Call `resolve`, and then `get_file` or `get_folder`, which return the exit code."""

    _version: str | None = None
    _is_backup_below_root = False

    def resolve(self, bucket: str, name: str, version: str | None) -> Scope:
        """Find out whether the name means a file or a folder, and print its size. Raise NotFound if it is neither."""
        self._version = version
        if version is not None:
            return Scope(bucket, name, folder=False)
        self._markers: list[Record] = []
        self._plan.on_key = self._note_marker
        self.prepare((bucket, name), into=None)  # this looks the name up, and prints or raises
        if not self._plan.parts:  # it found nothing, but did not raise, because files of the backup are lost
            self._finish(is_damaged=True)  # prints which ones
            raise Damaged(f"the target has lost {bucket}/{name}; try an earlier --at, or another backup")
        part = self._plan.parts[0]
        if not isinstance(part.settings, VersionDescription):
            error = part.settings
            self._faults.append(f"{error}, so files of an earlier bucket of this name may be among these")
        self._faults += missing_rename_notes(self._plan)
        return part.scope

    def get_file(self, scope: Scope, destination: Path | BinaryIO) -> int:
        history = self._source.history_of(scope.bucket, scope.name)
        record = (
            history.copy_of(self._version)
            if self._version is not None
            else next(self._current_records([history]), None)
        )
        if (
            record is None
            or record.is_marker
            or not self._is_wanted(scope, description := self._source.read_record(record))
        ):
            raise NotFound(f"the backup has no such file; `atoll backup ls` lists the versions of {scope}")
        with Transfers("fetched", counted=True) as progress:
            progress.expect(1, description.size or 0)
            if isinstance(destination, Path):
                self._refuse_path_in_backup(destination)
                writer = TreeWriter(destination.parent, progress.say, is_one_file=True)
                with writer, Records(progress.write) as output:
                    self._save(
                        record, description, writer, Destination(Kind.FILE, [destination.name]), progress
                    )
                    _report_written(output, scope.bucket, scope.name, destination)
            else:
                with progress.begin(scope.name, description.size) as item:
                    self._copy_content(record, description, destination, item)
                    destination.flush()
        progress.summary(
            more=f" to the local file {destination.absolute()}" if isinstance(destination, Path) else ""
        )
        return self._finish()

    def get_folder(
        self, scope: Scope, root: Path, from_options: Sequence[str], *, keeps_links: bool = False
    ) -> int:
        """`from_options` open this backup, for the commands that a message suggests."""
        part = self._plan.parts[0]
        if part.amount.versions and not (part.amount.objects or part.deleted_us):
            raise self._only_old_versions(scope, root, from_options)
        self._refuse_path_in_backup(root)
        self._is_backup_below_root = bool(backup := self._source.address.folder) and _lies_in(backup, root)
        amount, is_damaged = part.amount, False
        with (
            Transfers("fetched", counted=True) as progress,
            TreeWriter(root, progress.say, keeps_links=keeps_links) as writer,
        ):
            writer.tree.make()
            progress.expect(amount.objects, amount.current_size)
            tally, folder = Tally(JOBS, progress.say), _FolderFetch(scope, root, writer, progress)
            self._prepare_folders(folder)

            def run(records: Iterable[Record]) -> Generator[JobResult[list[Record], _Outcomes]]:
                prefetched = self._source.prefetched(
                    records, lambda record: [record], contents=True, keeps=True
                )
                fetch = partial(self._fetch_group, folder)
                return run_parallel(
                    in_batches(prefetched, stored_size), fetch, workers=JOBS, stop=self._source.stop
                )

            def is_link(record: Record) -> bool:
                return keeps_links and writer.is_link(self._source.names.label(record.folder))

            groups = links_last(self._current_records(self._plan.histories(scope)), is_link, run)
            with closing(groups), Records(progress.write) as output:
                for outcome in chain.from_iterable(map(_outcomes_of, groups)):
                    record = outcome.job
                    if written := outcome.result:
                        _report_written(output, scope.bucket, *written)
                    else:
                        progress.expect(-1, -stored_size(record))  # take it out of the totals
                    is_damaged |= isinstance(outcome.error, Damaged)
                    name = self._source.names.label(record.folder)  # BUCKET/KEY, from the path of the record
                    if not tally.count(f"{name}: not written", outcome.error):
                        break
        same = f", {progress.same:,} unchanged" if progress.same else ""
        progress.summary(tally.failed, f" to the local folder {root.absolute()}{same}")
        if tally.gave_up:
            return tally.exit_code()
        code = self._finish(is_damaged=is_damaged)
        return PARTLY if tally.failed else code

    def _only_old_versions(self, scope: Scope, root: Path, from_options: Sequence[str]) -> NotFound:
        """The folder was deleted before the first complete copy, so no --at has its files. Print how to get them."""
        print_notes(self._warnings())
        deletions = (last_deletion(history, self._plan.at_us) for history in self._plan.histories(scope))
        records = [deletion.record for deletion in islice(filter(None, deletions), MAX_COMMANDS + 1)]
        if not records:
            return NotFound(f"the backup has no file in {scope}, of any time that it keeps")
        for result in self._source.read_records(records[:MAX_COMMANDS]):
            with suppress(AtollError):  # it is damaged, or no file can have its name
                description = _or_raise(result)
                key, version = description.key.decode(), description.version
                path = root.joinpath(*parts_of(key.removeprefix(scope.name)))
                command = ["atoll", "backup", "get", f"{scope.bucket}/{key}", str(path), "--version", version]
                print_notes([f"  {shlex.join([*command, *from_options])}"])
        listing = shlex.join(["atoll", "backup", "ls", "-r", str(scope), "-o", "jsonl", *from_options])
        more = f", and `{listing}` shows the versions of all" if len(records) > MAX_COMMANDS else ""
        return NotFound(
            f"{scope} was deleted before the first complete copy, so the backup has its files only as old versions;"
            f" the commands above get them{more}"
        )

    def _marker_in(self, history: History) -> Record | None:
        """The current record, if the key may be a folder's marker. A listing has only the beginning of a long key."""
        _, key, is_complete = self._source.names.key_of(history.name)
        return history.current(self._plan.at_us) if key.endswith(b"/") or not is_complete else None

    def _note_marker(self, part: Part, history: History) -> None:
        if len(self._markers) < MAX_MARKERS and (record := self._marker_in(history)):
            self._markers.append(record)

    def _prepare_folders(self, folder: _FolderFetch) -> None:
        """A backup lists a marker among its folder's files, so the markers are read first (TREE-3)."""
        markers: Iterable[Record | None] = self._markers
        if len(self._markers) == MAX_MARKERS:
            markers = map(self._marker_in, self._plan.histories(folder.scope))
        for records in pages(filter(None, markers)):
            for description in self._source.read_records(records):
                with suppress(AtollError):  # the next pass reports it
                    place = self._place_of(folder, description := _or_raise(description))
                    if place and place.kind is Kind.FOLDER:
                        folder.writer.prepare_folder(place.parts, _metadata_of(description))

    def _fetch_group(self, folder: _FolderFetch, group: list[Record]) -> _Outcomes:
        """Read small files together, as a switch to the thread that reads costs more than such a file."""
        outcomes: _Outcomes = []
        due: list[tuple[Record, VersionDescription, Destination]] = []
        for record, description in zip(group, self._source.read_records(group), strict=True):
            check_stopped()
            try:
                place = self._place_of(folder, description := _or_raise(description))
                if place and not _keep_if_same(folder, record, description, place):
                    due.append((record, description, place))
                else:
                    outcomes.append(JobResult(record, None, None))
            except (AtollError, OSError) as error:
                outcomes.append(JobResult(record, None, error))
        small = {
            record: description for record, description, _ in due if stored_size(record) <= MAX_OBJECT_BYTES
        }
        contents = dict(zip(small, self._source.read_contents(list(small.items())), strict=True))
        for record, description, place in due:
            check_stopped()
            try:
                written = self._fetch(folder, record, description, place, _or_raise(contents.get(record)))
                outcomes.append(JobResult(record, written, None))
            except (AtollError, OSError) as error:
                is_excused = folder.writer.note_if_shadowed(
                    error, "/".join(place.parts), description.size or 0
                )
                outcomes.append(JobResult(record, None, None if is_excused else error))
        return outcomes

    def _place_of(self, folder: _FolderFetch, description: VersionDescription) -> Destination | None:
        """None if the object is not wanted."""
        if not self._is_wanted(folder.scope, description):
            return None
        name = name_in(folder.scope.name, description.key.decode())
        place = folder.writer.place_of(name, description.size or 0)
        if self._is_backup_below_root:  # else no path leads there, as the writer follows no links
            self._refuse_path_in_backup(folder.root.joinpath(*place.parts))
        return place

    def _fetch(
        self, folder: _FolderFetch, record: Record, description: VersionDescription, place: Destination,
        content: bytes | None,
    ) -> tuple[str, Path]:  # fmt: skip
        """Write one object of a folder, and return its key and path."""
        if place.kind is Kind.FOLDER:
            folder.writer.write_folder(place.parts, _metadata_of(description))
            folder.progress.end(None, worked=True)
        else:
            self._save(record, description, folder.writer, place, folder.progress, content)
        # `expect` adds to the totals, which so far counted this file with its size in the backup.
        folder.progress.expect(0, (description.size or 0) - stored_size(record))
        return description.key.decode(), folder.root.joinpath(*place.parts)

    def _current_records(self, histories: Iterable[History]) -> Iterator[Record]:
        for history in histories:
            self._check_unrecorded(history)
            if current := history.current(self._plan.at_us):
                yield current

    def _is_wanted(self, scope: Scope, description: VersionDescription) -> bool:
        """False if the key turns out to be outside the scope, or to belong to an earlier bucket of the same name."""
        if not description.key.startswith(scope.name.encode()):
            return False
        if self._version is None and not belongs_to(description, self._plan.parts[0].settings):
            return False
        if description.state.get("envelope"):  # only objects under SSE-C have one
            raise Invalid(NEEDS_KEY)
        return True

    def _refuse_path_in_backup(self, path: Path) -> None:
        folder = self._source.address.folder
        if folder and _lies_in(path, folder):
            raise Unmappable(f"{path} lies in the backup itself; write to another folder")

    def _save(
        self,
        record: Record,
        description: VersionDescription,
        writer: TreeWriter,
        place: Destination,
        progress: Transfers,
        content: bytes | None = None,
    ) -> None:
        """Without `content`, the bytes are streamed from the backup."""
        with (
            progress.begin(description.key.decode(), description.size) as item,
            writer.writing(place, _metadata_of(description), _stored_s(record, description)) as file,
        ):
            if content is None:
                self._copy_content(record, description, file, item)
            else:
                write_all(file, memoryview(content))
                item.moved(len(content))

    def _copy_content(
        self, record: Record, description: VersionDescription, file: BinaryIO, item: Item
    ) -> None:
        with closing(self._source.content(record, description)) as blocks:
            for block in blocks:
                write_all(file, memoryview(block))
                item.moved(len(block))


def _keep_if_same(
    folder: _FolderFetch, record: Record, description: VersionDescription, place: Destination
) -> bool:
    """Size and time are not enough here: a restore must also replace a file that has rotted or was tampered with."""

    def is_same(file: BinaryIO) -> bool:
        digest = blake3()
        while block := file.read(2**20):
            check_stopped()
            digest.update(block)
        return digest.hexdigest() == description.hash

    size, stored_s = description.size or 0, _stored_s(record, description)
    if is_kept := folder.writer.keep_if_same(place, size, _metadata_of(description), stored_s, is_same):
        folder.progress.unchanged()
    return is_kept


def _metadata_of(description: VersionDescription) -> Mapping[str, str]:
    return description.state.get("metadata") or {}


def _stored_s(record: Record, description: VersionDescription) -> int:
    return int(description.state.get("modified_us", record.time_us)) // 10**6


def _lies_in(path: Path | str, folder: Path | str) -> bool:
    return Path(os.path.realpath(path)).is_relative_to(os.path.realpath(folder))


def _outcomes_of(group: JobResult[list[Record], _Outcomes]) -> _Outcomes:
    return group.result or [JobResult(record, None, group.error) for record in group.job]


def _or_raise[T](result: T | AtollError) -> T:
    if isinstance(result, AtollError):
        raise result
    return result


def _report_written(output: Records, bucket: str, key: str, path: Path) -> None:
    output.add({"bucket": bucket, "key": key, "path": str(path.absolute())}, str(path))
