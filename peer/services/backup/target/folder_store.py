"""Implements `Store` on a local folder. Several processes may use the folder at once.

A file is written under a temporary name in `.atoll/.incoming`, synced, and renamed into place; then the folders above it
are synced. These three steps **commit** it. The files of tasks that have a `BatchWriter` are committed in batches, so that
they share disk flushes.

Only `probe` creates `.atoll`, the folder of the backup's control files, so nothing is written into the empty mount point
of an absent disk. Symbolic links below the root are never followed, which is why folders are opened one level at a time,
by descriptor. Windows can only read the folder.

A disk can hang, so all system calls run in threads, with a deadline. An ExitStack named `cleanup` owns the descriptors
of an operation, and is closed in that thread, too.
"""

import asyncio
import builtins
import errno
import os
import queue
import secrets
import stat
import sys
import threading
import time
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, BinaryIO, Final

from peer.services.backup.target.batches import CURRENT_WRITER, Batches, BatchWriter
from peer.services.backup.target.folder_walk import ABSENT, Steps, Walk, children, read_window
from peer.services.backup.target.prefetching import prefetch_files, prefetch_folders
from peer.services.backup.target.store import Entry, Retry, TargetError, read_all, read_at_least, split_name

CONTROL_FOLDER, INCOMING, PRUNED = b".atoll", b".incoming", b"pruned"
DEADLINE_S: Final = 120.0
"""For one blocking step, such as a write or a page of a listing."""
CLOSE_DEADLINE_S: Final = 5.0
"""For closing an operation's files. It is short, so that a hanging disk does not delay a peer's stop."""
MAX_STUCK_THREADS: Final = 8
"""While this many threads are past their deadline, new operations fail at once."""
IDLE_S: Final = 1.0
"""How long an idle thread waits to be reused. Starting a new thread blocks the event loop until it runs."""
BLOCK_BYTES: Final = 1 << 20
MAX_UNSYNCED_BYTES: Final = 32 << 20
BATCH_THREADS: Final = 32
"""Concurrent fsyncs share a commit of the file system's journal, and overlap their round trips to a file server."""
QUICK_S: Final = 0.001
"""A batch stays in one thread while each file takes less than this: more threads would only compete for the GIL."""
QUICK_SLACK_S: Final = 0.01
"""By how much a batch may fall behind that pace in total, before it uses more threads."""
SMALL_BYTES: Final = 16 << 10
"""A file of up to this size waits for its batch in memory, which saves a switch to a thread."""
BATCH_OPEN_FILES: Final = 4096
"""Batching is turned off if the process's limit of open files is lower."""
DELETION_BYTES: Final = 512 << 10
"""What a deletion counts towards the size of its batch, which so holds at most 256 folders open."""
PAGE: Final = 1000
LEFTOVER_S: Final = 3600
"""A file in INCOMING that has not changed for this long was left by a crash."""
TEST_NAMES: Final = ("a", "A", "\u00e4", "\U0001f3dd", "a %+=,;'&#()[]~@", "n" * 255)
"""Names that the file system must accept, and keep distinct."""
WINDOWS_NAME: Final = "aux"
"""A name that NTFS refuses if it is mounted with `windows_names`."""
_NTFS_HINT: Final = "if it is NTFS, mount it without the option windows_names"
_FOLDER_FLAGS: Final = os.O_RDONLY | getattr(os, "O_DIRECTORY", 0)
_DISK_FULL: Final = (errno.ENOSPC, errno.EDQUOT)


class _Operation:
    """Runs the blocking steps of one operation in a thread, each with a deadline.

    It uses no executor, because a hanging disk must block neither other work nor the exit of the process.
    """

    def __init__(self, idle: deque[_WorkerThread]) -> None:
        self.cleanup = ExitStack()
        """Closed in the thread, after the last step."""
        self.needs_cleanup = True
        """A step that has already closed everything clears this, which saves `end` a switch to the thread."""
        self.timed_out = False
        self._idle = idle
        try:
            self._worker = idle.pop()
        except IndexError:
            self._worker = _WorkerThread(idle)
        self.thread = self._worker.thread

    async def run[T](self, step: Callable[..., T], *arguments: Any) -> T:
        return await self._wait_for(self._submit(lambda: step(*arguments)), DEADLINE_S)

    async def run_once[T](self, step: Callable[[ExitStack], T]) -> T:
        """Run the operation's only step and its cleanup together, which saves a switch to the thread."""

        def step_and_cleanup() -> T:
            try:
                return step(self.cleanup)
            finally:
                with suppress(OSError):
                    self.cleanup.close()
                self.needs_cleanup = False

        return await self.run(step_and_cleanup)

    async def pages[T](
        self, steps: Generator[T | None], on_late: Callable[[], Awaitable[None]] | None = None
    ) -> AsyncIterator[list[T]]:
        """Run a blocking generator, with a deadline for each page of its results. If `on_late` returns, a page that has
        missed its deadline gets another."""
        self.cleanup.enter_context(closing(steps))
        has_more = True
        while has_more:
            done = self._submit(lambda: _next_page(steps))
            try:
                while on_late and not (await asyncio.wait([done], timeout=DEADLINE_S))[0]:
                    self.timed_out = True
                    await on_late()
                    self.timed_out = False
                page, has_more = await self._wait_for(done, DEADLINE_S)
            finally:
                done.cancel()
            yield page

    def hand_over_cleanup(self) -> ExitStack:
        """Make the caller responsible for closing what the operation has opened."""
        self.needs_cleanup = False
        return self.cleanup.pop_all()

    async def end(self) -> None:
        """Run the cleanup, and release the thread. A thread that may still be busy is told to exit, and is not reused."""
        is_reusable = False
        try:
            if self.needs_cleanup:
                await self._clean_up()
            is_reusable = not self.timed_out
        finally:
            if is_reusable:
                self._idle.append(self._worker)
            else:
                self._worker.steps.put(None)

    async def _clean_up(self) -> None:
        closed = self._submit(self.cleanup.close)
        if self.timed_out:
            closed.cancel()  # do not wait; the thread cleans up if its stuck step ever returns
        else:
            with suppress(_DiskError):
                await self._wait_for(closed, CLOSE_DEADLINE_S)

    def _submit[T](self, step: Callable[[], T]) -> asyncio.Future[T]:
        loop = asyncio.get_running_loop()
        done: asyncio.Future[T] = loop.create_future()

        def settle(setter: Callable[[Any], None], outcome: object) -> None:
            if not done.done():
                setter(outcome)

        def run() -> None:
            try:
                report = partial(settle, done.set_result, step())
            except Exception as error:  # noqa: BLE001 - the waiting task gets it
                report = partial(settle, done.set_exception, error)
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(report)

        self._worker.steps.put(run)
        return done

    async def _wait_for[T](self, done: asyncio.Future[T], deadline_s: float) -> T:
        try:
            async with asyncio.timeout(deadline_s):
                return await done
        except OSError as error:  # includes TimeoutError
            self.timed_out = done.cancelled()  # our timeout cancels `done`; an error of the step does not
            raise _DiskError(error) from None


class _WorkerThread:
    """A thread that runs queued steps, and exits when it has been idle for IDLE_S.

    Code that takes it out of `idle` must put it back, or stop it by queueing None.
    """

    def __init__(self, idle: deque[_WorkerThread]) -> None:
        self.steps: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self._run, args=(idle,), name="backup-folder", daemon=True)
        self.thread.start()

    def _run(self, idle: deque[_WorkerThread]) -> None:
        while True:
            try:
                step = self.steps.get(timeout=IDLE_S)
            except queue.Empty:
                with suppress(ValueError, IndexError):  # it was just taken, or the deque was modified
                    idle.remove(self)
                    return
                continue
            if step is None:
                return
            step()
            del step  # frees the data that it refers to


class _DiskError(Exception):
    """Wraps an OSError of the disk, to distinguish it from one that the caller's stream of blocks raises."""


@dataclass(eq=False)
class _Draft:
    """A file that is being written in INCOMING. Closing `cleanup` deletes it, unless it was renamed into place.

    A batch of deletions uses it for a file to delete."""

    parts: list[bytes]
    """Its final name, split at the slashes."""
    cleanup: ExitStack
    unwritten: bytes = b""
    incoming_fd: int = -1
    temporary_name: bytes = b""
    file_fd: int = -1
    folder_fd: int = -1
    """The folder that it was renamed into. A descriptor of -1 is not open."""
    has_sibling: bool = False
    """Whether another file of its batch went into a sibling folder, and so syncs the folders above both."""
    error: Exception | None = None
    is_abandoned: bool = False
    """Set when its writer stops waiting, even after success. The batch skips any steps of the file that remain."""
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when its batch has been committed, or has failed."""

    def close(self) -> None:
        file, self.file_fd = self.file_fd, -1
        if file >= 0:
            os.close(file)

    def discard(self) -> None:
        with suppress(OSError):
            self.close()
        if self.folder_fd < 0:
            _unlink(self.incoming_fd, self.temporary_name)


# Two caches that the files of one batch share.
_OpenFolders = dict[tuple[bytes, ...], int]
"""Maps a folder's path to the descriptor of one of its subfolders, into which the batch has renamed a file."""
_SyncedFolders = dict[tuple[object, ...], _Draft]
"""By a folder's inode and path, the draft that syncs it. The path alone is not enough, because a folder may be deleted and
created again during the batch."""


class FolderStore:
    def __init__(self, folder: str, spool: Path | None = None) -> None:
        self._path = folder
        self._spool = spool
        self._root = _verbatim_path(folder).encode()
        self._stuck: builtins.list[threading.Thread] = []
        self._idle: deque[_WorkerThread] = deque()
        self._next_sweep_s = 0.0
        self._temporary_numbers = count(secrets.randbits(127))
        self._batches = Batches[_Draft](partial(self._run_batch, self._commit_steps))
        self._deletions = Batches[_Draft](partial(self._run_batch, self._deletion_steps))

    async def put(self, name: str, data: bytes) -> None:
        async def blocks() -> AsyncIterator[bytes]:
            yield data

        await self.put_stream(name, blocks(), len(data))

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        writer = _batch_writer_for(name)
        block, is_only_block = await read_at_least(blocks, BLOCK_BYTES)
        if writer is None:
            await self._put_alone(name, block, blocks, is_only_block=is_only_block)
            return
        if is_only_block and len(block) <= SMALL_BYTES:  # the batch will write it to INCOMING
            self._refuse_if_stuck("write", name)
            await self._batches.wait_for_room()
            draft = _Draft(_encoded_parts(name), ExitStack(), unwritten=block)
            self._batches.add(draft, len(block), writer)
        else:
            async with self._operation("write", name) as operation:
                draft, unsynced_bytes = await self._stream_to_draft(operation, name, block, blocks)
                await self._batches.wait_for_room()
                draft.cleanup = operation.hand_over_cleanup()  # the batch closes the file from now on
                self._batches.add(draft, unsynced_bytes, writer)
        await self._wait_for_batch(draft, name, writer)

    async def _put_alone(
        self, name: str, block: bytes, rest: AsyncIterator[bytes], *, is_only_block: bool
    ) -> None:
        async with self._operation("write", name) as operation:
            if is_only_block:
                await operation.run_once(
                    lambda cleanup: self._commit(self._begin_draft(cleanup, name, block))
                )
            else:
                draft, _ = await self._stream_to_draft(operation, name, block, rest)
                await operation.run(self._commit, draft)

    async def _stream_to_draft(
        self, operation: _Operation, name: str, block: bytes, rest: AsyncIterator[bytes]
    ) -> tuple[_Draft, int]:
        """Write a file to INCOMING. Return it, and how many of its bytes are not synced yet."""
        draft = await operation.run(self._begin_draft, operation.cleanup, name, block)
        unsynced_bytes = len(block)
        while block := (await read_at_least(rest, BLOCK_BYTES))[0]:
            await operation.run(_append, draft, block)
            unsynced_bytes += len(block)
            if unsynced_bytes >= MAX_UNSYNCED_BYTES:
                await operation.run(os.fsync, draft.file_fd)
                unsynced_bytes = 0
        return draft, unsynced_bytes

    async def duplicate(self, source: str, name: str, size: int) -> None:
        """Creates a hard link."""
        writer = _batch_writer_for(name)
        async with self._operation("link", name) as operation:
            draft = await operation.run(self._begin_link, operation.cleanup, source, name, size)
            if writer is None:
                await operation.run(self._commit, draft)
                return
            draft.cleanup = operation.hand_over_cleanup()
            self._batches.add(draft, 0, writer)
        await self._wait_for_batch(draft, name, writer)

    async def _wait_for_batch(self, draft: _Draft, name: str, writer: BatchWriter) -> None:
        async with writer.waiting():
            await self._outcome_of(draft, "write", name)

    async def _outcome_of(self, draft: _Draft, verb: str, name: str) -> None:
        try:
            await draft.ended.wait()
        finally:
            draft.is_abandoned = True  # matters only if the wait was cancelled
        if isinstance(draft.error, OSError):
            raise self._to_target_error(draft.error, verb, name)
        if draft.error is not None:
            raise draft.error

    def _commit_steps(self, cleanup: ExitStack, drafts: Sequence[_Draft]) -> Iterator[Callable[[], None]]:
        """Like `_commit`, but each step is done for all files before the next step begins."""
        open_folders: _OpenFolders = {}
        synced_by: _SyncedFolders = {}
        yield partial(self._write_batch, cleanup, drafts)
        # Sync in reverse order: the last file's writeback ends last, so the others are then quick.
        yield partial(_for_all, partial(_try_step, _sync_and_close), drafts[::-1])
        yield partial(_for_all, partial(_try_step, partial(self._rename, open_folders)), drafts)
        yield partial(_for_all, partial(_sync_folders, synced_by), drafts[::-1])

    async def _run_batch(
        self,
        steps: Callable[[ExitStack, Sequence[_Draft]], Iterator[Callable[[], None]]],
        drafts: Sequence[_Draft],
    ) -> None:
        operation = None
        try:
            operation = _Operation(self._idle)
            for step in steps(operation.cleanup, drafts):
                await operation.run(step)
        except Exception as error:  # noqa: BLE001 - the waiting tasks get it
            for draft in drafts:
                draft.error = error.args[0] if isinstance(error, _DiskError) else error
        finally:
            if operation is None:  # its thread could not be started
                _release(drafts)
            else:
                await self._end(operation, min(BATCH_THREADS, len(drafts)))
        for draft in drafts:
            draft.ended.set()

    async def get(self, name: str) -> AsyncGenerator[bytes]:
        def begin() -> tuple[BinaryIO, bytes, int]:
            """Open the file and read its first block. A small file needs no further step."""
            file, size = self._open(operation.cleanup, name)
            if len(block := file.read(min(size, BLOCK_BYTES))) == size:
                operation.cleanup.close()
                operation.needs_cleanup = False
            return file, block, size - len(block)

        async with self._operation("read", name) as operation:
            file, block, remaining = await operation.run(begin)
            if block:
                yield block
            while remaining:
                if not (block := await operation.run(file.read, min(remaining, BLOCK_BYTES))):
                    raise TargetError(f"{self._path}/{name} became shorter while it was read", "damaged")
                remaining -= len(block)
                yield block

    async def read(self, name: str, max_bytes: int) -> bytes:
        return await read_all(self.get(name), max_bytes, f"{self._path}/{name}")

    async def list(self, prefix: str, retry: Retry | None = None) -> AsyncIterator[builtins.list[Entry]]:
        root_before: os.stat_result | None = None

        def steps(folders: Sequence[str]) -> Steps:
            nonlocal root_before
            if root_before is None:
                with ExitStack() as cleanup:
                    if not self._is_folder(cleanup, prefix):
                        return
                root_before = os.stat(self._root)
            yield from read_window(self._root, folders)
            if not os.path.isdir(self._root) or not os.path.samestat(root_before, os.stat(self._root)):
                raise self._absent_error("went away while it was listed")

        async def on_late() -> None:
            assert retry is not None
            await retry(self._to_target_error(TimeoutError(), "list", prefix))

        async with self._operation("list", prefix) as operation:
            walk = Walk(
                lambda folders: operation.pages(steps(folders), on_late if retry else None), self._spool
            )
            try:
                async for page in walk.pages(prefix):
                    yield page
                operation.needs_cleanup = False
            finally:
                await walk.close()

    async def folders(self, prefix: str) -> builtins.list[str]:
        def steps() -> Generator[str | None]:
            with ExitStack() as cleanup:
                if self._is_folder(cleanup, prefix):
                    yield from (
                        child.name if child.is_folder else None for child in children(self._root, prefix)
                    )

        async with self._operation("list", prefix) as operation:
            return sorted([name async for page in operation.pages(steps()) for name in page])

    async def prefetch(self, names: Sequence[str], *, keeps: bool = False) -> dict[str, bytes]:
        """Have the kernel cache some files, or the listings of some folders. With `keeps`, return the small files.
        Failures are left to the real reads."""
        are_folders = all(name.endswith("/") for name in names)
        steps = (
            prefetch_folders(self._root, names)
            if are_folders
            else prefetch_files(self._root, self._open, names, keeps=keeps)
        )
        kept: dict[str, bytes] = {}
        with suppress(TargetError):
            async with self._operation("read", "") as operation:
                async for page in operation.pages(steps):
                    kept.update(page)
        return kept

    async def delete(self, name: str) -> None:
        """Concurrent deletions share a disk flush."""
        await self._deletions.wait_for_room()
        self._refuse_if_stuck("delete", name)
        self._deletions.add(file := _Draft(_encoded_parts(name), ExitStack()), DELETION_BYTES, None)
        await self._outcome_of(file, "delete", name)

    def _deletion_steps(self, cleanup: ExitStack, files: Sequence[_Draft]) -> Iterator[Callable[[], None]]:
        def unlink(file: _Draft) -> None:
            with suppress(*ABSENT):
                folder = self._open_below_root(cleanup, file.parts[:-1])
                os.unlink(file.parts[-1], dir_fd=folder)
                file.folder_fd = folder

        yield partial(_for_all, partial(_try_step, unlink), files)
        if unlinked := [file for file in files if file.folder_fd >= 0]:
            # Pruning relies on the order of its deletions.
            yield partial(_for_all, partial(_try_step, lambda file: os.fsync(file.folder_fd)), unlinked)
            yield partial(_for_all, partial(_try_step, _remove_empty_folders), unlinked)

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        """There is nothing to do: writers clean up INCOMING themselves."""
        return 0

    async def has_versions(self, name: str) -> bool:
        """Unlike a versioned S3 bucket, a folder keeps no old version of a file that is replaced or deleted."""
        return False

    async def now_us(self) -> int:
        def touch(cleanup: ExitStack) -> int:
            """Touch a folder and read its time, because a network file system uses its server's clock."""
            try:
                incoming = self._open_below_root(cleanup, [CONTROL_FOLDER, INCOMING])
                os.utime(incoming)
            except OSError:
                return time.time_ns() // 1000
            return os.fstat(incoming).st_mtime_ns // 1000

        async with self._operation("read", "") as operation:
            return await operation.run_once(touch)

    async def examine[T](self, function: Callable[[Path], T]) -> T:
        """Call a blocking function with the folder's path. Raises TargetError if its disk is not mounted."""

        def step(cleanup: ExitStack) -> T:
            self._open_below_root(cleanup, [CONTROL_FOLDER])
            cleanup.close()  # an open folder would make `umount` fail
            return function(Path(self._path))

        async with self._operation("read", "") as operation:
            return await operation.run_once(step)

    async def probe(self) -> None:
        async with self._operation("write", "") as operation:
            await operation.run_once(self._probe)

    async def close(self) -> None:
        await asyncio.gather(self._batches.finish(CLOSE_DEADLINE_S), self._deletions.finish(CLOSE_DEADLINE_S))

    def _refuse_if_stuck(self, verb: str, name: str) -> None:
        self._stuck = [thread for thread in self._stuck if thread.is_alive()]
        if len(self._stuck) >= MAX_STUCK_THREADS:
            raise self._to_target_error(TimeoutError(), verb, name)

    @asynccontextmanager
    async def _operation(self, verb: str, name: str) -> AsyncIterator[_Operation]:
        self._refuse_if_stuck(verb, name)
        operation = _Operation(self._idle)
        try:
            yield operation
        except _DiskError as error:
            raise self._to_target_error(error.args[0], verb, name) from None
        finally:
            await self._end(operation)

    async def _end(self, operation: _Operation, threads: int = 1) -> None:
        """End an operation. If it timed out, count its threads as stuck; a batch may have several."""
        await operation.end()
        if operation.timed_out:
            # The operation's own thread waits for its helper threads, so it can stand in for each of them.
            self._stuck += [operation.thread] * threads

    def _to_target_error(self, error: OSError, verb: str, name: str) -> TargetError:
        problem = f"cannot {verb} {self._path}/{name}".removesuffix("/")
        if isinstance(error, TimeoutError):
            return TargetError(
                f"{problem}: the disk gave no answer within {DEADLINE_S:g} s; check it", "slow"
            )
        problem = f"{problem}: {error.strerror}"
        if error.errno in _DISK_FULL:
            return TargetError(f"{problem}; the disk is full, so enlarge it or use a larger one", "full")
        if error.errno in (errno.EACCES, errno.EPERM):
            user = "your user" if sys.platform == "win32" else f"the user with the id {os.getuid()}"
            return TargetError(f"{problem}; give {user} access to it", "forbidden")
        if error.errno == errno.EROFS:
            remedy = "mount it for writing, and under systemd name it in ReadWritePaths"
            return TargetError(f"{problem}; {remedy}", "forbidden")
        if error.errno in (errno.ENOTDIR, errno.ELOOP, errno.EISDIR):
            return TargetError(f"{problem}; a file, folder or link of somebody else is in the way")
        if error.errno == errno.EINVAL and verb == "write":
            return TargetError(f"{problem}; the file system refuses this name: {_NTFS_HINT}")
        return TargetError(f"{problem}; check the disk")

    # --- the methods below block, and run in the thread of an operation

    def _absent_error(self, problem: str = "is not there") -> TargetError:
        return TargetError(f"the folder {self._path} {problem}; is its disk mounted?", "no-bucket")

    def _open_below_root(
        self, cleanup: ExitStack, parts: builtins.list[bytes], *, create: bool = False
    ) -> int:
        try:
            folder = os.open(self._root, _FOLDER_FLAGS)
        except FileNotFoundError:
            raise self._absent_error() from None
        except NotADirectoryError:
            raise TargetError(f"{self._path} is not a folder", "no-bucket") from None
        cleanup.callback(os.close, folder)
        for part in parts:
            _change_folder(folder, part, create=create)
        return folder

    def _mode_by_path(self, parts: builtins.list[bytes]) -> int:
        """For Windows, which cannot open folders. Return a path's mode, or 0 if it leads through a link or a file."""
        if not os.path.isdir(path := self._root):
            raise self._absent_error()
        mode = stat.S_IFDIR
        for part in parts:
            if not stat.S_ISDIR(mode) or b"\\" in part or b":" in part:
                return 0
            mode = os.lstat(path := os.path.join(path, part)).st_mode
        return mode

    def _is_folder(self, cleanup: ExitStack, prefix: str) -> bool:
        parts = _encoded_parts(prefix.removesuffix("/")) if prefix else []
        try:
            if sys.platform == "win32":
                return stat.S_ISDIR(self._mode_by_path(parts))
            folder = self._open_below_root(cleanup, [])
            try:  # A shortcut: if the folder does not exist, one call gives the answer.
                os.lstat(b"/".join([b".", *parts]), dir_fd=folder)
            except OSError as error:
                if error.errno == errno.ENOENT:
                    return False
            for part in parts:
                _change_folder(folder, part)
        except ABSENT:
            return False
        return True

    def _open_incoming(self, cleanup: ExitStack) -> int:
        try:
            incoming = self._open_below_root(cleanup, [CONTROL_FOLDER])
            _change_folder(incoming, INCOMING, create=True)
        except FileNotFoundError:
            raise self._absent_error("holds no backup") from None
        self._delete_leftovers(incoming)
        return incoming

    def _begin_draft(self, cleanup: ExitStack, name: str, block: bytes) -> _Draft:
        draft = _Draft(_encoded_parts(name), cleanup, block)
        self._write(self._open_incoming(cleanup), draft)
        return draft

    def _write(self, incoming: int, draft: _Draft) -> None:
        draft.incoming_fd, draft.temporary_name = incoming, b"%032x" % next(self._temporary_numbers)
        draft.file_fd = _create(incoming, draft.temporary_name)
        draft.cleanup.callback(draft.discard)
        _append(draft, draft.unwritten)
        draft.unwritten = b""

    def _write_batch(self, cleanup: ExitStack, drafts: Sequence[_Draft]) -> None:
        large = [draft for draft in drafts if draft.file_fd >= 0]
        try:
            if small := [draft for draft in drafts if draft.file_fd < 0]:
                _for_all(partial(_try_step, partial(self._write, self._open_incoming(cleanup))), small)
        finally:
            cleanup.callback(_release, drafts)  # added last, so that it runs while INCOMING is still open
        if large:
            _preallocate(large)
        _start_writeback(drafts)

    def _begin_link(self, cleanup: ExitStack, source: str, name: str, size: int) -> _Draft:
        incoming, temporary_name = self._open_incoming(cleanup), b"%032x" % next(self._temporary_numbers)
        *parents, file_name = _encoded_parts(source)
        with ExitStack() as source_cleanup:
            file, source_size = self._open(source_cleanup, source)
            if source_size != size:
                raise TargetError(f"{self._path}/{source} has changed its size", "damaged")
            # A link shares its source's time, so pruning and `_delete_leftovers` would mistake it for an old file.
            os.utime(file.fileno())
            folder = self._open_below_root(source_cleanup, parents)
            os.link(file_name, temporary_name, src_dir_fd=folder, dst_dir_fd=incoming, follow_symlinks=False)
            cleanup.callback(_unlink, incoming, temporary_name)
            draft = _Draft(
                _encoded_parts(name), cleanup, b"", incoming, temporary_name, os.dup(file.fileno())
            )
            cleanup.callback(draft.close)
        return draft

    def _commit(self, draft: _Draft) -> None:
        _sync_and_close(draft)
        self._rename({}, draft)
        _sync_folders({}, draft)

    def _rename(self, open_folders: _OpenFolders, draft: _Draft) -> None:
        """Move a draft to its final name, creating folders as needed.

        If a sibling of its folder is open, going through that sibling's `..` is quicker than descending from the root.
        """
        *parents, file_name = draft.parts
        above_folder = tuple(parents[:-1])
        for attempts_left in reversed(range(20)):  # each `except` below leads to a retry
            try:
                if above_folder and (sibling := open_folders.get(above_folder)) is not None:
                    folder = _open_folder(sibling, b"../" + parents[-1], create=True)
                    draft.cleanup.callback(os.close, folder)
                else:
                    folder, sibling = self._open_below_root(draft.cleanup, parents, create=True), None
                os.rename(draft.temporary_name, file_name, src_dir_fd=draft.incoming_fd, dst_dir_fd=folder)
                draft.folder_fd, draft.has_sibling = folder, sibling is not None
                open_folders[above_folder] = folder
                return
            except FileNotFoundError:  # a concurrent delete has removed an empty folder on the path
                open_folders.pop(above_folder, None)
                if not attempts_left:
                    raise
            except OSError as error:
                is_pruned_mark = parents == [CONTROL_FOLDER, PRUNED]
                if not (error.errno in _DISK_FULL and is_pruned_mark and attempts_left):
                    raise
                self._turn_incoming_into_pruned(draft.cleanup, error)

    def _turn_incoming_into_pruned(self, cleanup: ExitStack, disk_full: OSError) -> None:
        """Create the folder PRUNED on a disk that is too full for a new folder, by renaming INCOMING.

        Pruning, which frees space by deleting old data, must first write a file in PRUNED. Without this it could never
        start. Other writers have INCOMING open by descriptor, so they can continue.
        """
        control_folder = self._open_below_root(cleanup, [CONTROL_FOLDER])
        if PRUNED.decode() in os.listdir(control_folder):
            raise disk_full
        os.rename(INCOMING, PRUNED, src_dir_fd=control_folder, dst_dir_fd=control_folder)

    def _delete_leftovers(self, incoming: int) -> None:
        if time.monotonic() >= self._next_sweep_s:
            self._next_sweep_s = time.monotonic() + LEFTOVER_S
            with suppress(OSError), os.scandir(incoming) as entries:
                os.utime(incoming)
                now = os.fstat(incoming).st_mtime
                for entry in entries:
                    with suppress(OSError):
                        if entry.stat(follow_symlinks=False).st_mtime < now - LEFTOVER_S:
                            os.unlink(entry.name, dir_fd=incoming)

    def _open(self, cleanup: ExitStack, name: str) -> tuple[BinaryIO, int]:
        *parents, file_name = _encoded_parts(name)
        with suppress(*ABSENT):
            if sys.platform == "win32":
                folder, path, flags = None, os.path.join(self._root, *parents, file_name), os.O_RDONLY
                mode = self._mode_by_path([*parents, file_name])
            else:
                folder, path, flags = (
                    self._open_below_root(cleanup, parents),
                    file_name,
                    os.O_RDONLY | os.O_NOFOLLOW,
                )
                mode = os.stat(file_name, dir_fd=folder, follow_symlinks=False).st_mode
            if stat.S_ISREG(mode):
                fd = os.open(path, flags, dir_fd=folder)
                return cleanup.enter_context(os.fdopen(fd, "rb")), os.fstat(fd).st_size
        raise TargetError(f"{self._path}/{name} is missing", "missing")

    def _probe(self, cleanup: ExitStack) -> None:
        """Create the backup's folders and test the file system. If that fails, remove the folders that were created."""
        with ExitStack() as undo:
            for path in (
                self._root,
                os.path.join(self._root, CONTROL_FOLDER),
                os.path.join(self._root, CONTROL_FOLDER, INCOMING),
            ):
                try:
                    os.mkdir(path, 0o700)
                    undo.callback(_rmdir, path)
                except FileExistsError:
                    pass
                except FileNotFoundError:
                    raise self._absent_error("cannot be made, as the one above it is not there") from None
            self._try_names()
            with suppress(PermissionError):  # the folder above the root may be unreadable
                _sync_upwards(self._open_below_root(cleanup, [CONTROL_FOLDER]), 2)
            undo.pop_all()

    def _try_names(self) -> None:
        with ExitStack() as cleanup:
            test_folder = secrets.token_hex(16).encode()
            incoming = self._open_below_root(cleanup, [CONTROL_FOLDER, INCOMING])
            folder = self._open_below_root(cleanup, [CONTROL_FOLDER, INCOMING, test_folder], create=True)
            cleanup.callback(os.rmdir, test_folder, dir_fd=incoming)
            for name in TEST_NAMES:
                try:
                    os.close(_create(folder, name.encode()))
                except FileExistsError:
                    raise self._unsuitable_error(
                        f"takes {name!a} for another name, such as one in another case"
                    ) from None
                except OSError as error:
                    if error.errno not in (errno.EINVAL, errno.EILSEQ, errno.ENAMETOOLONG, errno.ENOENT):
                        raise
                    raise self._unsuitable_error(
                        f"refuses a name of {len(name)} characters like {name[:20]!a}"
                    ) from None
                cleanup.callback(_unlink, folder, name.encode())
            _change_folder(folder, b".")  # btrfs lists only the names that a folder had when it was opened
            if {os.fsencode(name) for name in os.listdir(folder)} != {name.encode() for name in TEST_NAMES}:
                raise self._unsuitable_error("changes the names of files")
            # Each change of settings runs these tests. An existing backup skips the next, so that it can still be changed.
            if not os.path.exists(os.path.join(self._root, CONTROL_FOLDER, b"backup.json")):
                self._try_windows_name(folder)

    def _try_windows_name(self, folder: int) -> None:
        try:
            os.close(_create(folder, WINDOWS_NAME.encode()))
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            raise TargetError(
                f"the file system of {self._path} refuses names such as {WINDOWS_NAME!a}, which keys may have; {_NTFS_HINT}"
            ) from None
        _unlink(folder, WINDOWS_NAME.encode())

    def _unsuitable_error(self, problem: str) -> TargetError:
        return TargetError(
            f"the file system of {self._path} {problem}, as exFAT, FAT and Windows shares do; "
            "a backup needs one like ext4, XFS, Btrfs or ZFS"
        )


def _verbatim_path(folder: str) -> str:
    """On Windows, add the prefix that allows paths of over 260 characters, and names such as `aux`."""
    if os.name != "nt" or folder.startswith("\\\\?\\"):
        return folder
    return "\\\\?\\" + (f"UNC{folder[1:]}" if folder.startswith("\\\\") else folder)


def _encoded_parts(name: str) -> list[bytes]:
    return [part.encode() for part in split_name(name)]


def _batch_writer_for(name: str) -> BatchWriter | None:
    """Return the current task's writer if this file may wait for a batch."""
    # Control files are never batched: they are written under locks for which the other writers may be waiting.
    may_wait = _encoded_parts(name)[0] != CONTROL_FOLDER and os.sysconf("SC_OPEN_MAX") >= BATCH_OPEN_FILES
    return CURRENT_WRITER.get() if may_wait else None


def _open_folder(folder: int, name: bytes, *, create: bool) -> int:
    if create:
        with suppress(FileExistsError):
            os.mkdir(name, 0o700, dir_fd=folder)
    return os.open(name, _FOLDER_FLAGS | os.O_NOFOLLOW, dir_fd=folder)


def _change_folder(folder: int, name: bytes, *, create: bool = False) -> None:
    """Point the descriptor at a subfolder or at `..`. One descriptor per level would mean hundreds for a deep key."""
    other = _open_folder(folder, name, create=create)
    try:
        os.dup2(other, folder, inheritable=False)
    finally:
        os.close(other)


def _sync_upwards(folder: int, levels: int) -> None:
    os.fsync(folder)
    for _ in range(levels):
        _change_folder(folder, b"..")
        os.fsync(folder)


def _create(folder: int, name: bytes) -> int:
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=folder)


def _unlink(folder: int, name: bytes) -> None:
    with suppress(OSError):
        os.unlink(name, dir_fd=folder)


def _rmdir(path: bytes) -> None:
    with suppress(OSError):
        os.rmdir(path)


def _remove_empty_folders(deleted: _Draft) -> None:
    with suppress(OSError):  # up to the first that is not empty
        for part in reversed(deleted.parts[:-1]):
            _change_folder(deleted.folder_fd, b"..")
            os.rmdir(part, dir_fd=deleted.folder_fd)


def _append(draft: _Draft, block: bytes) -> None:
    rest = memoryview(block)
    while rest:
        rest = rest[os.write(draft.file_fd, rest) :]


def _preallocate(drafts: Sequence[_Draft]) -> None:
    """On ext4, allocate the files at their exact sizes. This is only an optimisation: ext4 would round each allocation
    up to a power of two, and each gap costs a hard disk one rotation."""
    with suppress(OSError):
        device = os.fstat(drafts[0].file_fd).st_dev
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").readlink().name
        for draft in drafts if Path("/sys/fs/ext4", name).exists() else ():
            with suppress(OSError):  # fails for a hard link, which is open only for reading
                os.posix_fallocate(draft.file_fd, 0, os.fstat(draft.file_fd).st_size)


def _start_writeback(drafts: Sequence[_Draft]) -> None:
    """An optimisation: Linux then writes the files now and in this order, so that one journal commit covers them all."""
    for draft in drafts:
        with suppress(OSError):
            os.posix_fadvise(draft.file_fd, 0, 0, os.POSIX_FADV_DONTNEED)


def _for_all(step: Callable[[_Draft], None], drafts: Sequence[_Draft]) -> None:
    """Run a step for all drafts: in this thread while the disk is fast, then in parallel.

    The first file is not timed, because its fsync may do the work for all of them.
    """
    step(drafts[0])
    remaining, due_s = deque(drafts[1:]), time.monotonic() + QUICK_SLACK_S
    while remaining and time.monotonic() < due_s:
        step(remaining.popleft())
        due_s += QUICK_S
    errors: list[Exception] = []

    def work() -> None:
        while not errors and (draft := next(shared, None)):
            try:
                step(draft)
            except Exception as error:  # noqa: BLE001 - raised below
                errors.append(error)

    shared = iter(list(remaining))
    with ExitStack() as running:
        for _ in range(min(BATCH_THREADS, len(remaining)) - 1):
            (thread := threading.Thread(target=work, name="backup-folder", daemon=True)).start()
            running.callback(thread.join)
        work()
    if errors:
        raise errors[0]


def _try_step(step: Callable[[_Draft], None], draft: _Draft) -> None:
    """Run a step unless the draft has failed or was abandoned. An error fails only this draft."""
    if draft.error is None and not draft.is_abandoned:
        try:
            step(draft)
        except (OSError, TargetError) as error:
            draft.error = error


def _release(drafts: Sequence[_Draft]) -> None:
    for draft in drafts:
        with suppress(OSError):
            draft.cleanup.close()


def _sync_and_close(draft: _Draft) -> None:
    os.fsync(draft.file_fd)
    draft.close()


def _sync_folders(synced_by: _SyncedFolders, draft: _Draft) -> None:
    """Sync all folders above a renamed file, since the writer that created one may not have synced it yet.

    Each folder is synced for only one file of a batch, and the others rely on that. An error here therefore fails the
    entire batch.
    """
    if draft.has_sibling:
        os.fsync(draft.folder_fd)
    elif draft.folder_fd >= 0:  # it was renamed
        for depth in reversed(range(len(draft.parts))):  # from the file's folder up to the root
            folder_id = (os.fstat(draft.folder_fd).st_ino, *draft.parts[:depth])
            syncing_draft = synced_by.setdefault(folder_id, draft)  # atomic, as threads share the dict
            if syncing_draft is not draft:
                break  # that draft also syncs the folders above
            os.fsync(draft.folder_fd)
            if depth:
                _change_folder(draft.folder_fd, b"..")


def _next_page[T](entries: Iterator[T | None]) -> tuple[list[T], bool]:
    """Collect entries for up to a second. Return them, and whether more may follow."""
    page: list[T] = []
    deadline = time.monotonic() + 1
    for entry in entries:
        if entry:
            page.append(entry)
        if len(page) >= PAGE or time.monotonic() > deadline:
            return page, True
    return page, False
