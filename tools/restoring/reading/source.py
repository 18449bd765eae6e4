"""Gives blocking code read-only access to a backup at its target.

The code that reads targets is asynchronous. `Source` runs it on an event loop in a background thread, and turns its errors
into those that determine the CLI's exit codes.
"""

import asyncio
import tempfile
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import CancelledError
from contextlib import closing, contextmanager, suppress
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import Any, cast

from atoll.errors import AtollError, Corrupt, Denied, Invalid, NotFound, Unavailable
from peer.services.backup.target import marks, records
from peer.services.backup.target.ciphers import PLAIN, Cipher
from peer.services.backup.target.claims import BackupClaim, ClaimHistory, Cover, read_claims, read_cover
from peer.services.backup.target.folder_store import FolderStore
from peer.services.backup.target.folders import Folder, folders_in, read_folder
from peer.services.backup.target.hidden_names import HiddenNames, name_key_of
from peer.services.backup.target.interruptions import Interruption, interruption_at
from peer.services.backup.target.inventory_check import InventoryCheck, ListedFolder, Loss
from peer.services.backup.target.listings import Lister
from peer.services.backup.target.names import VISIBLE, Names, Record, is_area
from peer.services.backup.target.opening import open_to_read
from peer.services.backup.target.prefetching import MAX_KEPT_FILE_BYTES
from peer.services.backup.target.pruning import read_pruned_us
from peer.services.backup.target.records import VersionDescription
from peer.services.backup.target.snapshots import Snapshot, read_serial, take_snapshot
from peer.services.backup.target.store import Address, Credentials, Store, TargetError
from tools.restoring.caveats import Caveat
from tools.restoring.reading.history import History
from tools.restoring.reading.kept_files import KeptFiles
from tools.restoring.reading.key_versions import ListedVersion
from tools.restoring.reading.saved_listings import SavedListings

MAX_PARALLEL_READS = 32
"""Of records and small contents, by all threads together."""
DAY_US = 86_400_000_000
MAX_CLOCK_SKEW_US = 300_000_000
"""A date counts as in the future only if it is more than this ahead of this machine's clock."""
FOLDERS_PER_PAGE, FILES_PER_PAGE = 100, 1000
PREFETCH_FILES, PREFETCH_BYTES = 8192, 128 << 20
"""The limits of one sweep over the disk. Its files must stay in the kernel's cache until they are read."""
KEPT_BYTES = 64 << 20
"""The limit of a restore's sweep, whose files stay in memory until they are sent."""
MAX_PREFETCHED_FILE_BYTES = 8 << 20
"""The bytes of a larger file take much longer than a seek."""
TARGET_AT_ADVICE = (
    "the store keeps versions of its files, so give --target-at with a time before they were deleted"
    " or changed"
)
_ERROR_BY_CAUSE: dict[str, type[AtollError]] = {
    **dict.fromkeys(("keys", "forbidden"), Denied),
    **dict.fromkeys(("no-bucket", "missing"), NotFound),
    **dict.fromkeys(("unreachable", "unavailable", "slow", "throttled"), Unavailable),
}


class Damaged(Corrupt):
    """A file of the backup is lost or corrupt. Trying again does not help."""

    code = "BackupDamaged"


class Source:
    """One backup, which several threads may read at once.

    Call `open` before reading records or contents, and `close` at the end."""

    def __init__(
        self,
        address: Address,
        credentials: Credentials | None,
        target_at_us: int | None = None,
        *,
        has_later_files: bool = False,
    ) -> None:
        self.address, self.target_at_us = address, target_at_us
        self._credentials, self._has_later_files = credentials, has_later_files
        spool = spool_folder()
        self._store = open_to_read(address, credentials, target_at_us, spool, has_later_files)
        self._lister = Lister(self._store, spool)
        self._disk = FolderStore(address.folder) if address.folder else None
        self._saved = SavedListings(self._store, spool) if address.folder else None
        self._listing_store = self._store
        self._kept = KeptFiles(self._store)
        self._parallel_reads = asyncio.Semaphore(MAX_PARALLEL_READS)
        self._cipher = PLAIN
        self.spare_keys: Sequence[Cipher] = ()
        """Private keys to try for `names`, if `open` is not called."""
        self.caveats: Sequence[Caveat] = ()
        """Warnings from choosing this backup among several. The code that chose it sets them."""
        self.stopped = threading.Event()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="target", daemon=True)
        self._thread.start()

    def open(self, identities: Cipher | None) -> marks.Marks:
        """Read the backup's marks. Raise if there is no backup, or if `identities` cannot decrypt it.

        `identities` is a cipher with the private keys that the user gave as --identity."""
        with self._advising_on_damage():
            backup = self._wait(marks.Marks.find(self._store))
        if backup is None and self._has_versions():
            if self.target_at_us is None:
                reason = f"was deleted; {TARGET_AT_ADVICE}"
            else:
                reason = "was not there at that time; give a later --target-at, or one before it was deleted"
            raise NotFound(f"the backup at {self.address} {reason}", code="NoBackupThere")
        if backup is None:
            subfolders = [name for name in self.subfolders("") if not name.startswith(".")][:5]
            raise NotFound(
                f"there is no backup at {self.address}: it lacks {marks.MARKER}"
                + (f", and has {', '.join(subfolders)}" if subfolders else "")
                + "; give the address that `atoll backup add` got"
                + (", and see that the disk is mounted" if self.address.folder else ""),
                code="NoBackupThere",
            )
        if backup.marker.fingerprint != PLAIN.fingerprint:
            if identities is None:
                raise Invalid(
                    "the backup is encrypted; give the file with its private key as --identity FILE"
                )
            if backup.marker.fingerprint not in identities.openable_keys:
                raise Denied(
                    "the backup is encrypted to another key than the one of --identity; give the private key whose "
                    "public key was --encrypt-to"
                )
            self._cipher = identities
        elif identities is not None:
            # Anyone who can write to the target could have replaced the encrypted backup with an unencrypted one.
            raise Invalid("this backup is not encrypted; if that is as you expect, leave out --identity")
        self.names = self._read_names(backup, self._cipher)
        return backup

    @contextmanager
    def with_later_files(self) -> Iterator[Source]:
        """Provide a view of this open backup that also has the files that the store got after --target-at."""
        if self.target_at_us is None:
            yield self
            return
        with closing(
            Source(self.address, self._credentials, self.target_at_us, has_later_files=True)
        ) as view:
            view._cipher, view.names = self._cipher, self.names
            yield view

    @cached_property
    def names(self) -> Names:
        """The folders of this backup's keys. Unless `open` has set them, hidden names need one of `spare_keys`."""
        backup = self.read(marks.Marks.read)
        if not backup.marker.folder_bytes:
            return VISIBLE
        for cipher in self.spare_keys:
            if backup.marker.fingerprint in cipher.openable_keys:
                return self._read_names(backup, cipher)
        raise Invalid("the names in the backup are encrypted, and their key is not at hand")

    def _read_names(self, backup: marks.Marks, cipher: Cipher) -> Names:
        if not backup.marker.folder_bytes:
            return VISIBLE
        if (salt := self._wait(backup.read_salt(self._store, cipher))) is None:
            advice = self.damage_advice()
            raise Damaged(
                f"neither {marks.SALTS} nor any record has the salt that `salt_check` in {marks.MARKER} names, so that"
                f" file or all the others are damaged{advice and f'; {advice}'}"
            )
        return HiddenNames(name_key_of(salt), backup.marker.folder_bytes)

    def read[T](self, reader: Callable[[Store], Awaitable[T]]) -> T:
        return self._wait(reader(self._store))

    def claims(self, at_us: int | None) -> ClaimHistory | None:
        """Return None if the backup was never complete."""
        with self._advising_on_damage():
            return self._wait(read_claims(self._store, at_us))

    def latest_claim(self) -> tuple[BackupClaim | None, int]:
        """Return the claim to rely on, even if a wrong clock has dated some claims in the future.

        The second result is for a warning. If the most recently written claim is in the future, it is its date; else 0."""
        if (claims := self.claims(None)) is None:
            return None, 0
        future_begins_us = time.time_ns() // 1000 + MAX_CLOCK_SKEW_US
        written_last_us = self._date_of_claim_written_last(claims.last_us, future_begins_us)
        future_us = written_last_us if written_last_us > future_begins_us else 0
        trusted_until_us = min(written_last_us, future_begins_us)
        if claims.last_us > trusted_until_us:
            claims = self.claims(trusted_until_us)
        if claims is None or claims.selected.time_us > trusted_until_us:
            return None, future_us
        return claims.selected, future_us

    def _date_of_claim_written_last(self, highest_date_us: int, future_begins_us: int) -> int:
        """Usually the claim with the highest date was written last, but a clock that was ahead may have dated it.

        The date in the last serial is used instead if the highest date is implausible: in the future, or over a day
        later."""
        _name, serial_us = self.read(read_serial)  # the last serial
        if serial_us and highest_date_us > min(future_begins_us, serial_us + DAY_US):
            return serial_us
        return highest_date_us

    def cover(self) -> Cover:
        return self._wait(read_cover(self._store, time.time_ns() // 1000))

    def interruption_at(self, at_us: int) -> Interruption | None:
        """Return the period around `at_us` in which the backup was interrupted or behind, if there is one."""
        return self._wait(interruption_at(self._store, at_us))

    def damage_advice(self) -> str:
        """Suggest --target-at against lost or changed files. Return "" if the target keeps no earlier versions."""
        if not self._has_versions():
            return ""
        return (
            TARGET_AT_ADVICE
            if self.target_at_us is None
            else "if the damage was done by then, give an earlier --target-at"
        )

    def _has_versions(self) -> bool:
        with suppress(AtollError):  # a folder has no versions, and the credentials may not allow listing them
            any_time_us = 0  # a store can list versions only if it is opened with a --target-at
            versioned = open_to_read(self.address, self._credentials, any_time_us)
            try:
                return self._wait(versioned.has_versions(marks.MARKER))
            finally:
                self._wait(versioned.close())
        return False

    @contextmanager
    def _advising_on_damage(self) -> Iterator[None]:
        try:
            yield
        except AtollError as error:
            cause = error.__cause__
            if (
                isinstance(cause, TargetError)
                and cause.cause == "damaged"
                and (advice := self.damage_advice())
            ):
                raise AtollError(f"{error}; {advice}", code=error.code, status=error.status) from cause
            raise

    def pruned_us(self) -> int:
        """Read the time before which old states may have been pruned. It can advance while a command runs."""
        return self._wait(read_pruned_us(self._store))

    def salt(self, backup: marks.Marks) -> bytes:
        """Return the salt for the hashes in the backup's file names, or nothing if the target has lost it."""
        return self._wait(backup.read_salt(self._store, self._cipher)) or b""

    def areas(self) -> list[str]:
        return [name.removesuffix("/") for name in self.subfolders("")]

    def buckets(self) -> list[str]:
        """Return the buckets that have files in the backup."""
        return [name for name in self.areas() if is_area(name) and not name.startswith(".")]

    def subfolders(self, prefix: str) -> list[str]:
        return self._wait(self._store.folders(prefix))

    def folder(self, name: str) -> Folder:
        """List a key's folder into memory. This is for accounts and bucket settings, which are stored like keys."""
        return self._wait(read_folder(self._store, name))

    def folders(self, prefix: str) -> Iterator[Folder]:
        for page in self._iterate(
            _pages(folders_in(self._store, prefix), lambda folder: len(folder.entries))
        ):
            yield from page

    def history(self, name: str) -> History:
        """List a key's folder in bounded memory, as an object can have very many versions."""
        return History(self._wait(self._lister.read(name)), self._iterate)

    def history_of(self, area: str, key: str) -> History:
        return self.history(self.names.folder_of(area, key.encode()))

    def histories(self, prefix: str) -> Iterator[History]:
        listings = self._lister.listings_in(self._listing_store.list(prefix))
        for page in self._iterate(_pages(listings, lambda listing: listing.files)):
            yield from (History(listing, self._iterate) for listing in page)

    @contextmanager
    def sharing_listings(self, *, with_snapshot: bool) -> Iterator[None]:
        """Within the block, `histories` reuses what `check_inventory` has listed. So may a later `first_snapshot`."""
        self._listing_store = cast(Store, self._saved or self._store)
        try:
            yield
        finally:
            self._listing_store = self._store
        if not with_snapshot:
            self._clear_listings()

    def first_snapshot(self) -> Snapshot:
        """Older listings are safe here: what they miss counts as a change during the restore, and bars a takeover."""
        store = (
            cast(Store, self._saved) if self._saved and self._wait(self._saved.is_current()) else self._store
        )
        snapshot = self._wait(take_snapshot(store, spool_folder()))
        self._clear_listings()
        return snapshot

    def _clear_listings(self) -> None:
        if self._saved:
            self._wait(self._saved.clear())

    def check_inventory(
        self, prefixes: Sequence[str]
    ) -> tuple[InventoryCheck, Iterator[ListedFolder | Loss]]:
        """Start comparing the target with its inventory. Iterating runs the check."""
        self._clear_listings()  # one that is older than the inventory would show new files as lost
        self._wait((check := InventoryCheck(self._listing_store, prefixes, lister=self._lister)).open())
        pages = _pages(
            check.run(), lambda result: len(result.folder.entries) if isinstance(result, ListedFolder) else 1
        )
        return check, (result for page in self._iterate(pages) for result in page)

    def prefetched[T](
        self,
        items: Iterable[T],
        records_of: Callable[[T], Iterable[Record]],
        *,
        contents: bool,
        keeps: bool = False,
    ) -> Iterator[T]:
        """Yield the items. From a disk, first prefetch the records of many, and with `contents` those, too.

        With `keeps`, small files wait in memory until they are read."""
        return self._in_windows(
            items, lambda item: _files_of(records_of(item), contents=contents), PREFETCH_BYTES, keeps=keeps
        )

    def kept(
        self, versions: Iterable[ListedVersion], wants_contents: Callable[[], bool]
    ) -> Iterator[ListedVersion]:
        """Like `prefetched` with `keeps`, but only for small files."""

        def small_files(version: ListedVersion) -> Iterable[tuple[str, int]]:
            files = _files_of([version.record], contents=wants_contents())
            return [(name, size) for name, size in files if size <= MAX_KEPT_FILE_BYTES]

        return self._in_windows(versions, small_files, KEPT_BYTES, keeps=True)

    def keeps_content(self, record: Record) -> bool:
        return record.content is not None and record.content.name in self._kept

    def _in_windows[T](
        self,
        items: Iterable[T],
        files_of: Callable[[T], Iterable[tuple[str, int]]],
        max_bytes: int,
        *,
        keeps: bool,
    ) -> Iterator[T]:
        if self._disk is None:
            yield from items
            return
        window: list[T] = []
        names: list[str] = []
        held_files = window_bytes = 0
        for item in items:
            window.append(item)
            held_files += item.files if isinstance(item, History) else 1
            for name, size in islice(files_of(item), PREFETCH_FILES):
                if size <= MAX_PREFETCHED_FILE_BYTES and window_bytes < max_bytes:
                    names.append(name)
                window_bytes += size  # a large file passes through the cache, too
            if max(held_files, len(names)) >= PREFETCH_FILES or window_bytes >= max_bytes:
                self.prefetch(names, keeps=keeps)
                yield from window
                window, names, held_files, window_bytes = [], [], 0, 0
        self.prefetch(names, keeps=keeps)
        yield from window

    def prefetch(self, names: Sequence[str], *, keeps: bool = False) -> None:
        if self._disk and len(names) > 1:
            files = self._wait(self._disk.prefetch(names, keeps=keeps))
            if keeps:
                self._kept.add_window(files)

    def read_records(self, wanted: Sequence[Record]) -> list[VersionDescription | AtollError]:
        """Read records in parallel. For each, return its content, or the reason why it cannot be read."""
        if not wanted:
            return []
        store, names = cast(Store, self._kept), self.names
        return self._read_each(wanted, lambda record: records.read_record(store, self._cipher, record, names))

    def read_states(self, wanted: Sequence[Record]) -> list[dict[str, Any]]:
        """Return the `state` of each record. That of a damaged one is empty."""
        return [_state_of(result, tolerated=Damaged) for result in self.read_records(wanted)]

    def read_later_states(self, wanted: Sequence[Record]) -> list[dict[str, Any]]:
        """The same for records that only withhold access. One that the store refuses to serve is empty, too, or a thief
        could stop the restore."""
        return [_state_of(result, tolerated=AtollError) for result in self.read_records(wanted)]

    def read_contents(self, wanted: Sequence[tuple[Record, VersionDescription]]) -> list[bytes | AtollError]:
        """Like `read_records`, for the verified bytes of small versions. A `content` for each costs six thread switches."""

        async def read(version: tuple[Record, VersionDescription]) -> bytes:
            blocks = records.read_content(cast(Store, self._kept), self._cipher, *version)
            return b"".join([block async for block in blocks])

        return self._read_each(wanted, read)

    def _read_each[T, R](
        self, wanted: Sequence[T], read: Callable[[T], Awaitable[R]]
    ) -> list[R | AtollError]:
        async def read_one(item: T) -> R | AtollError:
            try:
                async with self._parallel_reads:
                    return await read(item)
            except TargetError as error:
                return _file_error(error)
            except Invalid as error:  # a record of a newer format, which a thief may have forged
                if self._has_later_files:
                    return error
                raise

        async def read_all() -> list[R | AtollError]:
            return await asyncio.gather(*map(read_one, wanted))

        return self._wait(read_all())

    def read_record(self, record: Record) -> VersionDescription:
        (result,) = self.read_records([record])
        if not isinstance(result, VersionDescription):
            raise result
        return result

    def content(self, record: Record, description: VersionDescription) -> Generator[bytes]:
        """Yield the decrypted bytes of a version. If they are corrupt, this raises before the last block."""
        try:
            yield from self._iterate(
                records.read_content(cast(Store, self._kept), self._cipher, record, description)
            )
        except AtollError as error:
            if isinstance(error.__cause__, TargetError):
                raise _file_error(error.__cause__) from None
            raise

    def stop(self) -> None:
        """Make all calls raise Unavailable, including those that are in progress."""
        self.stopped.set()
        # The nested generators of an unfinished listing are closed all at once, which asyncio would log with tracebacks.
        self._loop.set_exception_handler(lambda loop, context: None)
        asyncio.run_coroutine_threadsafe(_cancel_other_tasks(), self._loop).result()

    def close(self) -> None:
        self.stop()
        for cleanup in (self._loop.shutdown_asyncgens(), self._store.close()):
            asyncio.run_coroutine_threadsafe(cleanup, self._loop).result()
        if self._saved:
            asyncio.run_coroutine_threadsafe(self._saved.clear(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _iterate[T](self, items: AsyncIterator[T]) -> Iterator[T]:
        try:
            while (item := self._wait(anext(items, None))) is not None:
                yield item
        finally:
            # After an interruption the generator is still running and cannot be closed here. `close` ends it.
            with suppress(AtollError, RuntimeError):
                self._wait(records.close_stream(items))

    def _wait[T](self, awaitable: Awaitable[T]) -> T:
        async def run() -> T:
            return await awaitable

        try:
            if self.stopped.is_set():
                getattr(awaitable, "close", lambda: None)()  # avoids the warning "never awaited"
                raise CancelledError
            return asyncio.run_coroutine_threadsafe(run(), self._loop).result()
        except CancelledError:
            raise Unavailable("interrupted") from None
        except TargetError as error:
            raise _cli_error(error) from error


def spool_folder() -> Path | None:
    """Return where listings that are too long for memory can be stored."""
    try:
        return Path(tempfile.gettempdir())
    except FileNotFoundError:  # as in a read-only container
        return None


def _state_of(result: VersionDescription | AtollError, tolerated: type[AtollError]) -> dict[str, Any]:
    if isinstance(result, VersionDescription):
        return result.state
    if isinstance(result, Unavailable) or not isinstance(result, tolerated):
        raise result
    return {}


def _files_of(wanted: Iterable[Record], *, contents: bool) -> Iterator[tuple[str, int]]:
    for record in wanted:
        yield record.name, record.sent.size
        if contents and record.content and record.content_sent:
            yield record.content.name, record.content_sent.size


async def _pages[T](folders: AsyncIterator[T], count_files: Callable[[T], int]) -> AsyncIterator[list[T]]:
    """Batch the folders, because each item that leaves the event loop costs two thread switches."""
    page, files = [], 0
    async for folder in folders:
        page.append(folder)
        files += count_files(folder)
        if len(page) == FOLDERS_PER_PAGE or files >= FILES_PER_PAGE:
            yield page
            page, files = [], 0
    yield page


async def _cancel_other_tasks() -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)


def _cli_error(error: TargetError) -> AtollError:
    """Convert to the error class that gives the right exit code.

    The error keeps its own HTTP status. With the usual status of `Denied`, the CLI would advise the user to check the
    cluster's access key, although it was the target that refused."""
    return _ERROR_BY_CAUSE.get(error.cause, AtollError)(str(error), code=error.code, status=error.status)


def _file_error(error: TargetError) -> AtollError:
    return Damaged(str(error)) if error.cause in ("missing", "damaged") else _cli_error(error)
