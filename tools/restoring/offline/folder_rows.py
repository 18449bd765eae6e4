"""Makes the rows of `atoll backup ls` for one folder: a row for each object and each subfolder directly in it.

A **folder** is a prefix of keys, as the user sees it. The backup itself is a tree of **directories**, of two kinds:

    photos/2024/          a folder's directory, which holds further directories
    photos/2024/a.jpg@/   a key's directory, which holds the files of that key; a `History` lists them

An **ordinary key** can be read from the path of its directory. A **long key** does not fit, so its path is cut short. Its
directory may thus be higher in the tree than its folder's, and only the metadata inside gives the complete key.
"""

import heapq
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from itertools import groupby

from peer.services.backup.target.names import Names
from peer.services.backup.target.names import is_folder as is_key_directory
from tools.clikit.parallel import PAGE, run_parallel
from tools.restoring.offline.key_rows import KeyRows
from tools.restoring.offline.offline_command import JOBS
from tools.restoring.offline.rows import Row, Rows
from tools.restoring.parts import Scope
from tools.restoring.reading.history import History
from tools.restoring.reading.source import Source

DISK_PAGE = 4096
"""So many keys are read from a disk at a time, in its own order."""
MAX_PROBED = 1000
"""To learn whether a subfolder exists, its keys are searched for one that does. The search gives up after this many."""


class FolderRows:
    def __init__(self, source: Source, scope: Scope, at_us: int | None, key_rows: KeyRows) -> None:
        self._source, self._scope, self._at_us, self._key_rows = source, scope, at_us, key_rows
        self._list_directories, self._names = source.subfolders, source.names

    def rows(self) -> Rows:
        """Yield the rows, sorted.

        Ordinary keys can be sorted before they are read, so they are read only page by page. Long keys and subfolders are
        all read first, because a long key may turn out to belong anywhere, even in a subfolder."""
        ordinary_keys, others = list[str](), list[str]()
        for directory in self._child_directories(
            self._names.prefix_of(self._scope.bucket, self._scope.name.encode())
        ):
            (ordinary_keys if _is_of_ordinary_key(directory, self._names) else others).append(directory)
        other_rows = _without_duplicates(sorted(read_in_parallel(self._source, self._child_row, others)))
        yield from heapq.merge(other_rows, self._ordinary_rows(sorted(ordinary_keys, key=self._names.key_of)))

    def _ordinary_rows(self, directories: list[str]) -> Rows:
        source, key_rows = self._source, self._key_rows
        page_size = DISK_PAGE if source.address.folder else PAGE
        for start in range(0, len(directories), page_size):
            page = directories[start : start + page_size]
            source.prefetch(page)
            with closing(read_in_parallel(source, source.history, page)) as histories:
                rows = sorted(read_in_parallel(source, key_rows.object_row, key_rows.prefetched(histories)))
            yield from rows

    def _child_directories(self, parent: str) -> Iterator[str]:
        """Yield the directories of the listed folder's keys and subfolders.

        Usually `parent` is that folder's own directory. If the folder's name is long, it is an ancestor, because the
        directories of long keys may be that high. This then descends from there to the folder."""
        for directory in self._list_directories(parent):
            if is_key_directory(directory):
                if self._scope.may_contain(directory, self._names):
                    yield directory
                continue
            folder = _folder_name(directory, self._names)
            leads_to_listed_folder = self._scope.name.startswith(folder)
            is_in_listed_folder = folder.startswith(self._scope.name)
            if leads_to_listed_folder:
                yield from self._child_directories(directory)
            elif is_in_listed_folder:
                yield directory

    def _child_row(self, directory: str) -> Row | None:
        if not is_key_directory(directory):
            return self._subfolder_row(directory)
        row = self._key_rows.object_row(self._source.history(directory))
        if row and (slash := row.key.find("/", len(self._scope.name))) >= 0:
            return Row(row.key[: slash + 1], row.state)  # a long key in a subfolder stands for that subfolder
        return row

    def _subfolder_row(self, directory: str) -> Row | None:
        """Return a subfolder's row. It exists if any of its keys does, so this stops at the first such key."""
        folder, last_deleted_us = _folder_name(directory, self._names), 0
        for count, history in enumerate(self._lazy_histories(directory)):
            if history.current(self._at_us):
                if bucket_deleted_us := self._key_rows.bucket_deleted_us:
                    return Row(folder, "deleted", bucket_deleted_us)
                return Row(folder, "current")
            if count == MAX_PROBED:
                return Row(folder, "unknown")
            last_deleted_us = max(last_deleted_us, self._key_rows.key_deleted_us(history))
        return Row(folder, "deleted", last_deleted_us) if last_deleted_us else None

    def _lazy_histories(self, directory: str) -> Iterator[History]:
        """Yield all keys below a directory. S3 lists a page of keys in one request. On a disk each key costs a seek, so
        there this reads one key at a time."""
        is_on_disk = bool(self._source.address.folder)  # a local path, which is empty for S3
        if is_on_disk and not is_key_directory(directory):
            for child in self._list_directories(directory):
                yield from self._lazy_histories(child)
        else:
            yield from self._source.histories(directory)


def read_in_parallel[T, R](source: Source, read: Callable[[T], R | None], jobs: Iterable[T]) -> Generator[R]:
    with closing(run_parallel(jobs, read, workers=JOBS, stop=source.stop)) as outcomes:
        for outcome in outcomes:
            if outcome.error is not None:
                raise outcome.error
            if outcome.result is not None:
                yield outcome.result


def _is_of_ordinary_key(directory: str, names: Names) -> bool:
    if not is_key_directory(directory):
        return False
    _, _, is_complete = names.key_of(directory)
    return is_complete


def _folder_name(directory: str, names: Names) -> str:
    """Return the folder, with its final slash, for which a folder's directory stands."""
    # Names are encoded as in a key's directory, so decode it as one.
    _, name, _ = names.key_of(f"{directory}@/")
    return name.decode(errors="replace")


def _without_duplicates(sorted_rows: Iterable[Row]) -> Iterator[Row]:
    """Keep the first row of each name. Several long keys can stand for one subfolder, and "current" sorts first."""
    return (next(rows) for _, rows in groupby(sorted_rows, lambda row: row.key))
