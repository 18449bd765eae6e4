"""A target that is a folder of this machine. Several processes may use it at once.

A file is written in INCOMING, synced, and renamed (BATCH-1). Only `probe` creates the folder above INCOMING, so nothing
is written below the empty mount point of a disk that is not there. Symbolic links below the root are never followed.
Windows can only read it.
"""

from __future__ import annotations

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
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Generator, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, BinaryIO, Final, TypeVar

from peer.backup.target.batches import CURRENT_WRITER, Batches, BatchWriter
from peer.backup.target.store import Entry, TargetError, read_all, read_at_least, split_name

T = TypeVar("T")
OWN, INCOMING, PRUNED = b".atoll", b".incoming", b"pruned"
DEADLINE_S: Final = 120.0
"""For one step, such as a write or a page of a listing."""
ENDING_S: Final = 5.0
"""How long an operation waits until its files are closed. It keeps a disk that hangs from delaying a peer's stop."""
MAX_STUCK_THREADS: Final = 8
"""With so many threads past their deadline, no more are started."""
IDLE_S: Final = 1.0
"""How long a thread waits for another errand. Starting one holds the event loop up until it runs."""
BLOCK_BYTES: Final = 1 << 20
UNSYNCED_BYTES: Final = 32 << 20
BATCH_THREADS: Final = 32
"""Concurrent fsyncs share a commit of the file system's journal, and the round trips to a server."""
QUICK_S: Final = 0.001
"""While a step takes less for each file, a batch stays in one thread: more would only compete for the GIL."""
QUICK_SLACK_S: Final = 0.01
SMALL_BYTES: Final = 16 << 10
"""Up to this size a file waits for its batch in memory, which saves a turn of a thread."""
BATCH_OPEN_FILES: Final = 4096
"""A process that may open fewer files makes no batches."""
PAGE: Final = 1000
LEFTOVER_S: Final = 3600
"""A file in INCOMING that has not grown for so long was left by a crash."""
PROBED: Final = ("a", "A", "\u00e4", "\U0001f3dd", "a %+=,;'&#()[]~@", "n" * 255)
"""Names that a file system must take, and keep apart."""
OF_WINDOWS: Final = "aux"
"""A name that NTFS refuses if it is mounted with `windows_names`."""
_MOUNT_ANEW: Final = "if it is NTFS, mount it without the option windows_names"
_FOLDER: Final = os.O_RDONLY | getattr(os, "O_DIRECTORY", 0)
_ABSENT: Final = (FileNotFoundError, NotADirectoryError)


class _Errand:
    """A thread for the steps of one operation. It is no executor's, since a disk that hangs must block neither other work
    nor the exit of the process."""

    def __init__(self, idle: deque[_Runner]) -> None:
        self.held = ExitStack()
        """Closed by the thread, after its last step."""
        self.holds = True
        """False once it is known that there is nothing to close."""
        self.is_late = False
        self._idle = idle
        try:
            self._runner = idle.pop()
        except IndexError:
            self._runner = _Runner(idle)
        self.thread = self._runner.thread

    async def do(self, step: Callable[..., T], *arguments: Any) -> T:
        return await self._result(self._begin(lambda: step(*arguments)), DEADLINE_S)

    async def do_all(self, step: Callable[[ExitStack], T]) -> T:
        """As the only step, which saves a turn of the thread for the closing."""

        def alone() -> T:
            try:
                return step(self.held)
            finally:
                with suppress(OSError):
                    self.held.close()
                self.holds = False

        return await self.do(alone)

    async def end(self) -> None:
        is_free = not self.holds
        try:
            if not is_free:
                closed = self._begin(self.held.close)
                if self.is_late:
                    closed.cancel()
                    return
                with suppress(_DiskError):
                    await self._result(closed, ENDING_S)
                is_free = True
        finally:
            if is_free and not self.is_late:
                self._idle.append(self._runner)
            else:
                self._runner.steps.put(None)

    def _begin(self, step: Callable[[], T]) -> asyncio.Future[T]:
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

        self._runner.steps.put(run)
        return done

    async def _result(self, done: asyncio.Future[T], deadline_s: float) -> T:
        try:
            async with asyncio.timeout(deadline_s):
                return await done
        except OSError as error:  # TimeoutError is one
            self.is_late = done.cancelled()
            raise _DiskError(error) from None


class _Runner:
    """A thread that wakes only for steps. Whoever takes it out of `idle` must put it back, or end it with None."""

    def __init__(self, idle: deque[_Runner]) -> None:
        self.steps: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self.thread = threading.Thread(target=self._run, args=(idle,), name="backup-folder", daemon=True)
        self.thread.start()

    def _run(self, idle: deque[_Runner]) -> None:
        while True:
            try:
                step = self.steps.get(timeout=IDLE_S)
            except queue.Empty:
                with suppress(ValueError, IndexError):  # it was taken, or the deque has changed meanwhile
                    idle.remove(self)
                    return
                continue
            if step is None:
                return
            step()
            del step  # it may hold a block


class _DiskError(Exception):
    """An OSError of a step, as opposed to one of the caller's blocks."""


@dataclass(eq=False)
class _Draft:
    """A file on its way through INCOMING. Closing `held` removes it, unless it was renamed."""

    parts: list[bytes]
    held: ExitStack
    unwritten: bytes = b""
    incoming: int = -1
    temporary: bytes = b""
    file: int = -1
    folder: int = -1
    """The one that it was renamed into."""
    has_sibling: bool = False
    """Whether another file of its batch has the folders above `folder` synced."""
    error: Exception | None = None
    is_abandoned: bool = False
    ended: asyncio.Event = field(default_factory=asyncio.Event)

    def close(self) -> None:
        file, self.file = self.file, -1
        if file >= 0:
            os.close(file)

    def discard(self) -> None:
        with suppress(OSError):
            self.close()
        if self.folder < 0:
            _unlink(self.incoming, self.temporary)


class FolderStore:
    def __init__(self, folder: str) -> None:
        self._shown = folder
        self._root = _verbatim(folder).encode()
        self._stuck: builtins.list[threading.Thread] = []
        self._idle: deque[_Runner] = deque()
        self._sweep_at = 0.0
        self._temporaries = count(secrets.randbits(127))
        self._batches = Batches(self._commit_batch)

    async def put(self, name: str, data: bytes) -> None:
        async def blocks() -> AsyncIterator[bytes]:
            yield data

        await self.put_stream(name, blocks(), len(data))

    async def put_stream(self, name: str, blocks: AsyncIterator[bytes], size_hint: int) -> None:
        writer = _writer_of(name)
        block, ended = await read_at_least(blocks, BLOCK_BYTES)
        if writer is not None and ended and len(block) <= SMALL_BYTES:
            self._refuse_if_stuck("write", name)
            await self._batches.wait_for_room()
            self._batches.add(draft := _Draft(_parts(name), ExitStack(), block), len(block), writer)
            await self._wait_for_batch(draft, name, writer)
            return
        async with self._errand("write", name) as errand:
            if ended and writer is None:
                await errand.do_all(lambda held: self._commit(self._begin(held, name, block)))
                return
            draft, unsynced = await errand.do(self._begin, errand.held, name, block), len(block)
            while block := (await read_at_least(blocks, BLOCK_BYTES))[0]:
                await errand.do(_append, draft, block)
                if (unsynced := unsynced + len(block)) >= UNSYNCED_BYTES:
                    await errand.do(os.fsync, draft.file)
                    unsynced = 0
            if writer is None:
                await errand.do(self._commit, draft)
                return
            await self._batches.wait_for_room()
            draft.held, errand.holds = errand.held.pop_all(), False
            self._batches.add(draft, unsynced, writer)
        await self._wait_for_batch(draft, name, writer)

    async def duplicate(self, source: str, name: str, size: int) -> None:
        """Makes a hard link."""
        writer = _writer_of(name)
        async with self._errand("link", name) as errand:
            draft = await errand.do(self._begin_link, errand.held, source, name, size)
            if writer is None:
                await errand.do(self._commit, draft)
                return
            draft.held, errand.holds = errand.held.pop_all(), False
            self._batches.add(draft, 0, writer)
        await self._wait_for_batch(draft, name, writer)

    async def _wait_for_batch(self, draft: _Draft, name: str, writer: BatchWriter) -> None:
        async with writer.waiting():
            try:
                await draft.ended.wait()
            finally:
                draft.is_abandoned = True
            if isinstance(draft.error, OSError):
                raise self._explained(draft.error, "write", name)
            if draft.error is not None:
                raise draft.error

    async def _commit_batch(self, drafts: Sequence[_Draft]) -> None:
        """As `_commit`, but each step is done for all files before the next begins."""
        errand = None
        try:
            errand = _Errand(self._idle)
            await errand.do(self._write_batch, errand.held, drafts)
            # Backwards, since the last write ends last.
            await errand.do(_for_all, partial(_try, _sync_and_close), drafts[::-1])
            await errand.do(_for_all, partial(_try, partial(self._rename, {})), drafts)
            await errand.do(_for_all, partial(_sync_folders, {}), drafts[::-1])
        except Exception as error:  # noqa: BLE001 - the waiting tasks get it
            for draft in drafts:
                draft.error = error.args[0] if isinstance(error, _DiskError) else error
        finally:
            if errand is None:  # its thread could not be started
                _release(drafts)
            else:
                await self._end(errand, min(BATCH_THREADS, len(drafts)))
        for draft in drafts:
            draft.ended.set()

    async def get(self, name: str) -> AsyncGenerator[bytes, None]:
        def begin() -> tuple[BinaryIO, bytes, int]:
            """A small file takes only this turn of the thread."""
            file, size = self._open(errand.held, name)
            if len(block := file.read(min(size, BLOCK_BYTES))) == size:
                errand.held.close()
                errand.holds = False
            return file, block, size - len(block)

        async with self._errand("read", name) as errand:
            file, block, left = await errand.do(begin)
            if block:
                yield block
            while left:
                if not (block := await errand.do(file.read, min(left, BLOCK_BYTES))):
                    raise TargetError(f"{self._shown}/{name} became shorter while it was read", "damaged")
                left -= len(block)
                yield block

    async def read(self, name: str, max_bytes: int) -> bytes:
        return await read_all(self.get(name), max_bytes, f"{self._shown}/{name}")

    async def list(self, prefix: str) -> AsyncIterator[builtins.list[Entry]]:
        async with self._errand("list", prefix) as errand:
            found = errand.held.enter_context(closing(self._walk(prefix)))
            more = True
            while more:
                page, more = await errand.do(_page, found)
                errand.holds = more
                if page:
                    yield page

    async def folders(self, prefix: str) -> builtins.list[str]:
        def look(held: ExitStack) -> builtins.list[str]:
            return sorted(self._subfolders(prefix)) if self._is_folder(held, prefix) else []

        async with self._errand("list", prefix) as errand:
            return await errand.do_all(look)

    async def delete(self, name: str) -> None:
        def remove(held: ExitStack) -> None:
            *above, last = _parts(name)
            with suppress(*_ABSENT):
                folder = self._descend(held, above)
                os.unlink(last, dir_fd=folder)
                os.fsync(folder)  # pruning relies on the order of its deletions
                with suppress(OSError):  # not empty
                    for part in reversed(above):
                        _change_folder(folder, b"..")
                        os.rmdir(part, dir_fd=folder)

        async with self._errand("delete", name) as errand:
            await errand.do_all(remove)

    async def abort_uploads(self, is_dead: Callable[[str], bool]) -> int:
        """Writers sweep INCOMING by themselves."""
        return 0

    async def has_versions(self, name: str) -> bool:
        return False

    async def now_us(self) -> int:
        def touch(held: ExitStack) -> int:
            """The times of a network file system are its server's."""
            try:
                incoming = self._descend(held, [OWN, INCOMING])
                os.utime(incoming)
            except OSError:
                return time.time_ns() // 1000
            return os.fstat(incoming).st_mtime_ns // 1000

        async with self._errand("read", "") as errand:
            return await errand.do_all(touch)

    async def examine(self, look: Callable[[Path], T]) -> T:
        """Call a blocking function with the folder. Raises TargetError also if its disk is not mounted."""

        def step(held: ExitStack) -> T:
            self._descend(held, [OWN])
            return look(Path(self._shown))

        async with self._errand("read", "") as errand:
            return await errand.do_all(step)

    async def probe(self) -> None:
        async with self._errand("write", "") as errand:
            await errand.do_all(self._probe)

    async def close(self) -> None:
        await self._batches.finish(ENDING_S)

    def _refuse_if_stuck(self, verb: str, name: str) -> None:
        self._stuck = [thread for thread in self._stuck if thread.is_alive()]
        if len(self._stuck) >= MAX_STUCK_THREADS:
            raise self._explained(TimeoutError(), verb, name)

    @asynccontextmanager
    async def _errand(self, verb: str, name: str) -> AsyncIterator[_Errand]:
        self._refuse_if_stuck(verb, name)
        errand = _Errand(self._idle)
        try:
            yield errand
        except _DiskError as error:
            raise self._explained(error.args[0], verb, name) from None
        finally:
            await self._end(errand)

    async def _end(self, errand: _Errand, threads: int = 1) -> None:
        """`threads`: how many the errand may have used. Its own ends last."""
        await errand.end()
        if errand.is_late:
            self._stuck += [errand.thread] * threads

    def _explained(self, error: OSError, verb: str, name: str) -> TargetError:
        what = f"cannot {verb} {self._shown}/{name}".removesuffix("/")
        if isinstance(error, TimeoutError):
            return TargetError(f"{what}: the disk gave no answer within {DEADLINE_S:g} s; check it", "slow")
        what = f"{what}: {error.strerror}"
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            return TargetError(f"{what}; the disk is full, so enlarge it or use a larger one", "full")
        if error.errno in (errno.EACCES, errno.EPERM):
            user = "your user" if sys.platform == "win32" else f"the user with the id {os.getuid()}"
            return TargetError(f"{what}; give {user} access to it", "forbidden")
        if error.errno == errno.EROFS:
            remedy = "mount it for writing, and under systemd name it in ReadWritePaths"
            return TargetError(f"{what}; {remedy}", "forbidden")
        if error.errno in (errno.ENOTDIR, errno.ELOOP, errno.EISDIR):
            return TargetError(f"{what}; a file, folder or link of somebody else is in the way")
        if error.errno == errno.EINVAL and verb == "write":
            return TargetError(f"{what}; the file system refuses this name: {_MOUNT_ANEW}")
        return TargetError(f"{what}; check the disk")

    # --- what follows runs in the thread of an errand

    def _absent(self, what: str = "is not there") -> TargetError:
        return TargetError(f"the folder {self._shown} {what}; is its disk mounted?", "no-bucket")

    def _descend(self, held: ExitStack, parts: builtins.list[bytes], *, create: bool = False) -> int:
        """Open a folder below the root."""
        try:
            folder = os.open(self._root, _FOLDER)
        except FileNotFoundError:
            raise self._absent() from None
        except NotADirectoryError:
            raise TargetError(f"{self._shown} is not a folder", "no-bucket") from None
        held.callback(os.close, folder)
        for part in parts:
            _change_folder(folder, part, create=create)
        return folder

    def _mode_by_path(self, parts: builtins.list[bytes]) -> int:
        """For Windows, which opens no folders. 0 if the way leads through a link or a file."""
        if not os.path.isdir(path := self._root):
            raise self._absent()
        mode = stat.S_IFDIR
        for part in parts:
            if not stat.S_ISDIR(mode) or b"\\" in part or b":" in part:
                return 0
            mode = os.lstat(path := os.path.join(path, part)).st_mode
        return mode

    def _is_folder(self, held: ExitStack, prefix: str) -> bool:
        parts = _parts(prefix.removesuffix("/")) if prefix else []
        try:
            if sys.platform == "win32":
                return stat.S_ISDIR(self._mode_by_path(parts))
            folder = self._descend(held, [])
            try:  # One call settles it for a new key.
                os.lstat(b"/".join([b".", *parts]), dir_fd=folder)
            except OSError as error:
                if error.errno == errno.ENOENT:
                    return False
            for part in parts:
                _change_folder(folder, part)
        except _ABSENT:
            return False
        return True

    def _incoming(self, held: ExitStack) -> int:
        try:
            incoming = self._descend(held, [OWN])
            _change_folder(incoming, INCOMING, create=True)
        except FileNotFoundError:
            raise self._absent("holds no backup") from None
        self._sweep(incoming)
        return incoming

    def _begin(self, held: ExitStack, name: str, block: bytes) -> _Draft:
        draft = _Draft(_parts(name), held, block)
        self._write(self._incoming(held), draft)
        return draft

    def _write(self, incoming: int, draft: _Draft) -> None:
        draft.incoming, draft.temporary = incoming, b"%032x" % next(self._temporaries)
        draft.file = _create(incoming, draft.temporary)
        draft.held.callback(draft.discard)
        _append(draft, draft.unwritten)
        draft.unwritten = b""

    def _write_batch(self, held: ExitStack, drafts: Sequence[_Draft]) -> None:
        large = [draft for draft in drafts if draft.file >= 0]
        try:
            if small := [draft for draft in drafts if draft.file < 0]:
                _for_all(partial(_try, partial(self._write, self._incoming(held))), small)
        finally:
            held.callback(_release, drafts)  # which needs INCOMING still open
        if large:
            _pack(large)
        _start_writeback(drafts)

    def _begin_link(self, held: ExitStack, source: str, name: str, size: int) -> _Draft:
        incoming, temporary = self._incoming(held), b"%032x" % next(self._temporaries)
        *above, last = _parts(source)
        with ExitStack() as briefly:
            file, source_size = self._open(briefly, source)
            if source_size != size:
                raise TargetError(f"{self._shown}/{source} has changed its size", "damaged")
            # With the source's time, pruning and `_sweep` would take the link for an old leftover.
            os.utime(file.fileno())
            folder = self._descend(briefly, above)
            os.link(last, temporary, src_dir_fd=folder, dst_dir_fd=incoming, follow_symlinks=False)
            held.callback(_unlink, incoming, temporary)
            draft = _Draft(_parts(name), held, b"", incoming, temporary, os.dup(file.fileno()))
            held.callback(draft.close)
        return draft

    def _commit(self, draft: _Draft) -> None:
        _sync_and_close(draft)
        self._rename({}, draft)
        _sync_folders({}, draft)

    def _rename(self, siblings: dict[tuple[bytes, ...], int], draft: _Draft) -> None:
        """`siblings` has folders that the batch has renamed into, by their parents. The way from there is shorter."""
        *above, last = draft.parts
        parent = tuple(above[:-1])
        for left in reversed(range(20)):
            try:
                if parent and (sibling := siblings.get(parent)) is not None:
                    folder = _open_folder(sibling, b"../" + above[-1], create=True)
                    draft.held.callback(os.close, folder)
                else:
                    folder, sibling = self._descend(draft.held, above, create=True), None
                os.rename(draft.temporary, last, src_dir_fd=draft.incoming, dst_dir_fd=folder)
                draft.folder, draft.has_sibling = folder, sibling is not None
                siblings[parent] = folder
                return
            except FileNotFoundError:  # a deletion has removed an empty folder on the way
                siblings.pop(parent, None)
                if not left:
                    raise
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT) or above != [OWN, PRUNED] or not left:
                    raise
                self._give_up_incoming(draft.held, error)

    def _give_up_incoming(self, held: ExitStack, full: OSError) -> None:
        """Turn INCOMING into PRUNED, as a full disk has no block for a new folder. Writers hold it open, so they go on."""
        own = self._descend(held, [OWN])
        if PRUNED.decode() in os.listdir(own):
            raise full
        os.rename(INCOMING, PRUNED, src_dir_fd=own, dst_dir_fd=own)

    def _sweep(self, incoming: int) -> None:
        if time.monotonic() >= self._sweep_at:
            self._sweep_at = time.monotonic() + LEFTOVER_S
            with suppress(OSError), os.scandir(incoming) as entries:
                os.utime(incoming)
                now = os.fstat(incoming).st_mtime
                for entry in entries:
                    with suppress(OSError):
                        if entry.stat(follow_symlinks=False).st_mtime < now - LEFTOVER_S:
                            os.unlink(entry.name, dir_fd=incoming)

    def _open(self, held: ExitStack, name: str) -> tuple[BinaryIO, int]:
        *above, last = _parts(name)
        with suppress(*_ABSENT):
            if sys.platform == "win32":
                folder, path, flags = None, os.path.join(self._root, *above, last), os.O_RDONLY
                mode = self._mode_by_path([*above, last])
            else:
                folder, path, flags = self._descend(held, above), last, os.O_RDONLY | os.O_NOFOLLOW
                mode = os.stat(last, dir_fd=folder, follow_symlinks=False).st_mode
            if stat.S_ISREG(mode):
                fd = os.open(path, flags, dir_fd=folder)
                return held.enter_context(os.fdopen(fd, "rb")), os.fstat(fd).st_size
        raise TargetError(f"{self._shown}/{name} is missing", "missing")

    def _scan(self, prefix: str) -> Iterator[tuple[str, os.DirEntry[bytes]]]:
        """The entries of a folder that may be a backup's."""
        with (
            suppress(*_ABSENT),
            os.scandir(os.path.join(self._root, *prefix.encode().split(b"/"))) as entries,
        ):
            for entry in entries:
                with suppress(UnicodeDecodeError):
                    name = entry.name.decode()
                    if not entry.is_symlink() and prefix + name not in ("lost+found", ".atoll/.incoming"):
                        yield name, entry

    def _walk(self, prefix: str) -> Generator[Entry | None, None, None]:
        """Yield each file, and None for other work. A folder with many subfolders is read twice, not kept in memory."""
        with ExitStack() as held:
            if not self._is_folder(held, prefix):
                return
        before = os.stat(self._root)
        stack: builtins.list[Iterator[str]] = [iter([prefix])]
        while stack:
            yield None
            if (folder := next(stack[-1], None)) is None:
                stack.pop()
                continue
            below: builtins.list[str] = []
            for name, entry in self._scan(folder):
                if entry.is_file():
                    with suppress(FileNotFoundError):
                        found = entry.stat()
                        yield Entry(folder + name, found.st_size, found.st_mtime_ns // 1000)
                    continue
                if len(below) <= PAGE and entry.is_dir():
                    below.append(f"{folder}{name}/")
                yield None
            if below:
                stack.append(iter(below) if len(below) <= PAGE else self._subfolders(folder))
        if not os.path.isdir(self._root) or not os.path.samestat(before, os.stat(self._root)):
            raise self._absent("went away while it was listed")

    def _subfolders(self, prefix: str) -> Iterator[str]:
        return (f"{prefix}{name}/" for name, entry in self._scan(prefix) if entry.is_dir())

    def _probe(self, held: ExitStack) -> None:
        with ExitStack() as undo:
            for path in (self._root, os.path.join(self._root, OWN), os.path.join(self._root, OWN, INCOMING)):
                try:
                    os.mkdir(path, 0o700)
                    undo.callback(_rmdir, path)
                except FileExistsError:
                    pass
                except FileNotFoundError:
                    raise self._absent("cannot be made, as the one above it is not there") from None
            self._try_names()
            with suppress(PermissionError):  # of the folder above the root
                _sync_upwards(self._descend(held, [OWN]), 2)
            undo.pop_all()

    def _try_names(self) -> None:
        with ExitStack() as held:
            trial = secrets.token_hex(16).encode()
            incoming = self._descend(held, [OWN, INCOMING])
            folder = self._descend(held, [OWN, INCOMING, trial], create=True)
            held.callback(os.rmdir, trial, dir_fd=incoming)
            for name in PROBED:
                try:
                    os.close(_create(folder, name.encode()))
                except FileExistsError:
                    raise self._unfit(
                        f"takes {name!a} for another name, such as one in another case"
                    ) from None
                except OSError as error:
                    if error.errno not in (errno.EINVAL, errno.EILSEQ, errno.ENAMETOOLONG, errno.ENOENT):
                        raise
                    raise self._unfit(
                        f"refuses a name of {len(name)} characters like {name[:20]!a}"
                    ) from None
                held.callback(_unlink, folder, name.encode())
            _change_folder(folder, b".")  # btrfs lists only the names that a folder had when it was opened
            if {os.fsencode(name) for name in os.listdir(folder)} != {name.encode() for name in PROBED}:
                raise self._unfit("changes the names of files")
            # A backup that is there already must still take new settings.
            if not os.path.exists(os.path.join(self._root, OWN, b"backup.json")):
                self._try_windows_name(folder)

    def _try_windows_name(self, folder: int) -> None:
        try:
            os.close(_create(folder, OF_WINDOWS.encode()))
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            raise TargetError(
                f"the file system of {self._shown} refuses names such as {OF_WINDOWS!a}, which keys may have; {_MOUNT_ANEW}"
            ) from None
        _unlink(folder, OF_WINDOWS.encode())

    def _unfit(self, why: str) -> TargetError:
        return TargetError(
            f"the file system of {self._shown} {why}, as exFAT, FAT and Windows shares do; "
            "a backup needs one like ext4, XFS, Btrfs or ZFS"
        )


def _verbatim(folder: str) -> str:
    """In this form Windows takes paths of over 260 characters, and names such as `aux`."""
    if os.name != "nt" or folder.startswith("\\\\?\\"):
        return folder
    return "\\\\?\\" + (f"UNC{folder[1:]}" if folder.startswith("\\\\") else folder)


def _parts(name: str) -> list[bytes]:
    return [part.encode() for part in split_name(name)]


def _writer_of(name: str) -> BatchWriter | None:
    # Marks are written under locks, for which all other keys of a lane may be waiting.
    may_wait = _parts(name)[0] != OWN and os.sysconf("SC_OPEN_MAX") >= BATCH_OPEN_FILES
    return CURRENT_WRITER.get() if may_wait else None


def _open_folder(folder: int, name: bytes, *, create: bool) -> int:
    if create:
        with suppress(FileExistsError):
            os.mkdir(name, 0o700, dir_fd=folder)
    return os.open(name, _FOLDER | os.O_NOFOLLOW, dir_fd=folder)


def _change_folder(folder: int, name: bytes, *, create: bool = False) -> None:
    """Make the descriptor stand for a neighbour. One for each level would be hundreds for a deep key."""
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


def _append(draft: _Draft, block: bytes) -> None:
    rest = memoryview(block)
    while rest:
        rest = rest[os.write(draft.file, rest) :]


def _pack(drafts: Sequence[_Draft]) -> None:
    """Only a hint. ext4 would round each file's place up to a power of two, and each gap costs a hard disk a turn."""
    with suppress(OSError):
        device = os.fstat(drafts[0].file).st_dev
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").readlink().name
        for draft in drafts if Path("/sys/fs/ext4", name).exists() else ():
            with suppress(OSError):  # as for a link, which is open only for reading
                os.posix_fallocate(draft.file, 0, os.fstat(draft.file).st_size)


def _start_writeback(drafts: Sequence[_Draft]) -> None:
    """Only a hint. Linux then allocates and writes the files in this order, and one commit of its journal covers all."""
    for draft in drafts:
        with suppress(OSError):
            os.posix_fadvise(draft.file, 0, 0, os.POSIX_FADV_DONTNEED)


def _for_all(step: Callable[[_Draft], None], drafts: Sequence[_Draft]) -> None:
    """Further threads join in if the disk is slow. The first file is no measure: its fsync may do the work of all."""
    step(drafts[0])
    left, due_s = deque(drafts[1:]), time.monotonic() + QUICK_SLACK_S
    while left and time.monotonic() < due_s:
        step(left.popleft())
        due_s += QUICK_S
    errors: list[Exception] = []

    def work() -> None:
        while not errors and (draft := next(shared, None)):
            try:
                step(draft)
            except Exception as error:  # noqa: BLE001 - raised below
                errors.append(error)

    shared = iter(list(left))
    with ExitStack() as running:
        for _ in range(min(BATCH_THREADS, len(left)) - 1):
            (thread := threading.Thread(target=work, name="backup-folder", daemon=True)).start()
            running.callback(thread.join)
        work()
    if errors:
        raise errors[0]


def _try(step: Callable[[_Draft], None], draft: _Draft) -> None:
    if draft.error is None and not draft.is_abandoned:
        try:
            step(draft)
        except (OSError, TargetError) as error:
            draft.error = error


def _release(drafts: Sequence[_Draft]) -> None:
    for draft in drafts:
        with suppress(OSError):
            draft.held.close()


def _sync_and_close(draft: _Draft) -> None:
    os.fsync(draft.file)
    draft.close()


def _sync_folders(taken: dict[tuple[int | bytes, ...], _Draft], draft: _Draft) -> None:
    """Sync all folders above a renamed file, as whoever has made one may not have synced it yet. The files of a batch
    share `taken`, and sync each folder once, so an error concerns the whole batch."""
    if draft.has_sibling:
        os.fsync(draft.folder)
    elif draft.folder >= 0:
        for depth in reversed(range(len(draft.parts))):
            if taken.setdefault((os.fstat(draft.folder).st_ino, *draft.parts[:depth]), draft) is not draft:
                break
            os.fsync(draft.folder)
            if depth:
                _change_folder(draft.folder, b"..")


def _page(found: Iterator[Entry | None]) -> tuple[list[Entry], bool]:
    """The next entries, as many as a second gives, and whether more may follow."""
    page: list[Entry] = []
    until = time.monotonic() + 1
    for entry in found:
        if entry:
            page.append(entry)
        if len(page) >= PAGE or time.monotonic() > until:
            return page, True
    return page, False
