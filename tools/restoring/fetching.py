"""`atoll backup get`: writes objects of a backup to a local disk, without a cluster."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

from peer.backup.target.names import Record, folder_of
from peer.backup.target.records import VersionDescription
from peer.base.filetimes import modified_ns
from peer.client.content.files import write_all
from peer.errors import Invalid, NotFound
from tools.clikit.exits import PARTLY
from tools.clikit.localtree import LocalTree, Unmappable, parts_of
from tools.clikit.output import Records
from tools.clikit.parallel import Tally, run_parallel
from tools.clikit.progress import Item, Transfers
from tools.restoring.browsing import JOBS, Reading
from tools.restoring.formatting import label_of
from tools.restoring.history import History
from tools.restoring.lagging_backup import missing_renames
from tools.restoring.plan import Scope, belongs_to, size_of
from tools.restoring.source import Damaged

NEEDS_KEY = (
    "it is encrypted with a key of its client (SSE-C); use `atoll backup restore`, and then that client"
)


class GetCommand(Reading):
    """Call `choose`, then `file` or `folder`. They return the exit code."""

    _version: str | None = None

    def resolve(self, bucket: str, name: str, version: str | None) -> Scope:
        """Say what the name means, and how much that is. Raises NotFound if that is nothing."""
        self._version = version
        if version is not None:
            return Scope(bucket, name, folder=False)
        self.prepare((bucket, name), None)
        if not self._plan.parts:
            self._end(damaged=True)
            raise Damaged(f"the target has lost {bucket}/{name}; try an earlier --at, or another backup")
        part = self._plan.parts[0]
        if not isinstance(part.bucket, VersionDescription):
            self._faults.append(
                f"{part.bucket}, so files of an earlier bucket of this name may be among these"
            )
        self._faults += missing_renames(self._plan)
        return part.scope

    def get_file(self, scope: Scope, target: Path | BinaryIO) -> int:
        history = self._source.history(folder_of(scope.bucket, scope.name.encode()))
        record = (
            history.copy_of(self._version)
            if self._version is not None
            else next(self._current([history]), None)
        )
        if record is None or record.is_marker or not (described := self._read(scope, record)):
            raise NotFound(f"the backup has no such file; `atoll backup ls` lists the versions of {scope}")
        with Transfers("fetched", counted=True) as progress:
            progress.expect(1, described.size or 0)
            if isinstance(target, Path):
                self._refuse_in_backup(target)
                with LocalTree(target.parent, exact=False) as tree, Records(progress.write) as records:
                    self._save(record, described, tree, [target.name], progress)
                    _tell_written(records, scope.bucket, scope.name, target)
            else:
                with progress.begin(scope.name, described.size) as item:
                    self._write(record, described, target, item)
                    target.flush()
        progress.summary(more=f" to the local file {target.absolute()}" if isinstance(target, Path) else "")
        return self._end()

    def get_folder(self, scope: Scope, root: Path) -> int:
        def fetch(record: Record) -> str:
            """Return the key, or "" if there is nothing to write."""
            described = self._read(scope, record)
            if described is None or (described.key.decode() == scope.name and not described.size):
                return ""
            relative = (key := described.key.decode()).removeprefix(scope.name)
            is_folder = not described.size and key.endswith("/")  # how S3 tools mark one
            parts = parts_of(relative.removesuffix("/") if is_folder else relative)
            self._refuse_in_backup(root.joinpath(*parts))
            if is_folder:
                tree.make_folder(parts)
                progress.end(None, worked=True)
            else:
                self._save(record, described, tree, parts, progress)
            progress.expect(0, (described.size or 0) - size_of(record))
            return key

        self._refuse_in_backup(root)
        amount, damaged = self._plan.parts[0].amount, False
        with LocalTree(root) as tree, Transfers("fetched", counted=True) as progress:
            tree.make()
            progress.expect(amount.objects, amount.current_size)
            tally = Tally(JOBS, progress.say)
            wanted = self._current(self._plan.folders(scope))
            jobs = run_parallel(wanted, fetch, workers=JOBS, stop=self._source.stop)
            with closing(jobs), Records(progress.write) as records:
                for done in jobs:
                    if key := done.result:
                        _tell_written(records, scope.bucket, key, root / key.removeprefix(scope.name))
                    else:
                        progress.expect(-1, -size_of(done.job))
                    damaged |= isinstance(done.error, Damaged)
                    if not tally.count(f"{label_of(done.job.folder)}: not written", done.error):
                        break
        progress.summary(tally.failed, f" to the local folder {root.absolute()}")
        if tally.gave_up:
            return tally.exit_code()
        return self._end(damaged=damaged) or (tally.failed and PARTLY)

    def _current(self, histories: Iterable[History]) -> Iterator[Record]:
        for history in histories:
            self._doubt_unrecorded(history)
            if current := history.current(self._plan.at_us):
                yield current[0]

    def _read(self, scope: Scope, record: Record) -> VersionDescription | None:
        """None if its key lies outside, or in an earlier bucket of that name."""
        (described,) = self._source.describe([record])
        if not isinstance(described, VersionDescription):
            raise described
        if not described.key.startswith(scope.name.encode()):
            return None
        if self._version is None and not belongs_to(described, self._plan.parts[0].bucket):
            return None
        if described.state.get("envelope"):
            raise Invalid(NEEDS_KEY)
        return described

    def _refuse_in_backup(self, path: Path) -> None:
        folder = self._source.address.folder
        if folder and Path(os.path.realpath(path)).is_relative_to(os.path.realpath(folder)):
            raise Unmappable(f"{path} lies in the backup itself; write to another folder")

    def _save(
        self,
        record: Record,
        described: VersionDescription,
        tree: LocalTree,
        parts: list[str],
        progress: Transfers,
    ) -> None:
        part = tree.create(parts)
        try:
            with progress.begin(described.key.decode(), described.size) as item:
                self._write(record, described, part.file, item)
                stored_s = described.state.get("modified_us", record.time_us) // 10**6
                part.commit(modified_ns(described.state.get("metadata", {}), stored_s * 10**9))
        finally:
            part.discard()

    def _write(self, record: Record, described: VersionDescription, file: BinaryIO, item: Item) -> None:
        with closing(self._source.content(record, described)) as blocks:
            for block in blocks:
                write_all(file, memoryview(block))
                item.moved(len(block))


def _tell_written(records: Records, bucket: str, key: str, path: Path) -> None:
    records.add({"bucket": bucket, "key": key, "path": str(path.absolute())}, str(path))
