"""A backup's target for blocking callers. It has no method that writes."""

from __future__ import annotations

import asyncio
import tempfile
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator, Sequence
from concurrent.futures import CancelledError
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TypeVar

from peer.backup.target import marks, records
from peer.backup.target.ciphers import PLAIN, Cipher
from peer.backup.target.folders import Folder, folders_in, read_folder
from peer.backup.target.interruptions import Interruption, interruption_at
from peer.backup.target.inventory_check import InventoryCheck, ListedFolder, Loss
from peer.backup.target.listings import Lister
from peer.backup.target.names import Record
from peer.backup.target.opening import open_to_read
from peer.backup.target.records import VersionDescription
from peer.backup.target.snapshots import read_serial
from peer.backup.target.store import Address, Credentials, Store, TargetError
from peer.errors import AtollError, Corrupt, Denied, Invalid, NotFound, Unavailable
from tools.restoring.caveats import Caveat
from tools.restoring.history import History

T = TypeVar("T")
RECORDS_AT_ONCE = 16
DAY_US = 86_400_000_000
SKEW_US = 300_000_000
"""By so much the clocks of two machines may differ before a date counts as in the future."""
FOLDERS_PER_PAGE, FILES_PER_PAGE = 100, 1000
EARLIER = "the store keeps versions of its files, so give --target-at with a time before they were deleted or changed"
_KINDS: dict[str, type[AtollError]] = {
    **dict.fromkeys(("keys", "forbidden"), Denied),
    **dict.fromkeys(("no-bucket", "missing"), NotFound),
    **dict.fromkeys(("unreachable", "unavailable", "slow", "throttled"), Unavailable),
}


class Damaged(Corrupt):
    """A file of the backup is lost, or not as it was written. Another run would find the same."""

    code = "BackupDamaged"


class Source:
    """Thread-safe. The store runs on an event loop in a thread of its own."""

    def __init__(
        self, address: Address, credentials: Credentials | None, target_at_us: int | None = None
    ) -> None:
        """`target_at_us`: show the target as it was then."""
        self.address, self.target_at_us = address, target_at_us
        self._credentials = credentials
        self._store = open_to_read(address, credentials, target_at_us)
        self._lister = Lister(self._store, spool_folder())
        self._cipher = PLAIN
        self.caveats: Sequence[Caveat] = ()
        """About the choice of this target among several."""
        self.stopped = threading.Event()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="target", daemon=True)
        self._thread.start()

    def open(self, identities: Cipher | None) -> marks.Marks:
        """Read whose backup this is. Raises unless the private key is the right one."""
        with self._hinting():
            found = self._wait(marks.Marks.find(self._store))
        if found is None and self._has_versions():
            why = "was not there at that time; give a later --target-at, or one before it was deleted"
            why = f"was deleted; {EARLIER}" if self.target_at_us is None else why
            raise NotFound(f"the backup at {self.address} {why}", code="NoBackupThere")
        if found is None:
            inside = [name for name in self.subfolders("") if not name.startswith(".")][:5]
            raise NotFound(
                f"there is no backup at {self.address}: it lacks {marks.MARKER}"
                + (f", and has {', '.join(inside)}" if inside else "")
                + "; give the address that `atoll backup add` got"
                + (", and see that the disk is mounted" if self.address.folder else ""),
                code="NoBackupThere",
            )
        if found.marker.fingerprint != PLAIN.fingerprint:
            if identities is None:
                raise Invalid(
                    "the backup is encrypted; give the file with its private key as --identity FILE"
                )
            if found.marker.fingerprint not in identities.openable_keys:
                raise Denied(
                    "the backup is encrypted to another key than the one of --identity; give the private key whose "
                    "public key was --encrypt-to"
                )
            self._cipher = identities
        elif (
            identities is not None
        ):  # whoever can write there could have put it in place of the encrypted one
            raise Invalid("this backup is not encrypted; if that is as you expect, leave out --identity")
        return found

    def read(self, work: Callable[[Store], Awaitable[T]]) -> T:
        """Run a coroutine function that reads the target."""
        return self._wait(work(self._store))

    def claims(self, at_us: int | None) -> marks.ClaimHistory | None:
        with self._hinting():
            return self._wait(marks.read_claims(self._store, at_us))

    def latest_claim(self) -> tuple[marks.BackupClaim | None, int]:
        """The last claim that is not dated in the future, and the date of one that may have been written later, or 0.
        The last serial tells which was written last, whatever the clock showed before."""
        if (claims := self.claims(None)) is None:
            return None, 0
        present_us, serial_us = time.time_ns() // 1000 + SKEW_US, self.read(read_serial)[1]
        is_misdated = serial_us and claims.last_us > min(present_us, serial_us + DAY_US)
        written_us = serial_us if is_misdated else claims.last_us
        until_us = min(written_us, present_us)
        past = claims if claims.last_us <= until_us else self.claims(until_us)
        is_past = past is not None and past.selected.time_us <= until_us
        return past.selected if past and is_past else None, written_us if written_us > until_us else 0

    def cover(self) -> marks.Cover:
        return self._wait(marks.read_cover(self._store, time.time_ns() // 1000))

    def interruption_at(self, at_us: int) -> Interruption | None:
        return self._wait(interruption_at(self._store, at_us))

    def hint(self) -> str:
        """What may help against lost or changed files; empty if nothing does."""
        if not self._has_versions():
            return ""
        return (
            EARLIER
            if self.target_at_us is None
            else "if the damage was done by then, give an earlier --target-at"
        )

    def _has_versions(self) -> bool:
        with suppress(AtollError):  # a folder has none, and a key may not be allowed to list them
            past = open_to_read(self.address, self._credentials, 0)
            try:
                return self._wait(past.has_versions(marks.MARKER))
            finally:
                self._wait(past.close())
        return False

    @contextmanager
    def _hinting(self) -> Iterator[None]:
        try:
            yield
        except AtollError as error:
            cause = error.__cause__
            if isinstance(cause, TargetError) and cause.cause == "damaged" and (hint := self.hint()):
                raise AtollError(f"{error}; {hint}", code=error.code, status=error.status) from cause
            raise

    def pruned_us(self) -> int:
        """`Marks.pruned_us`, as it is now."""
        return self._wait(marks.read_pruned_us(self._store))

    def salt(self, found: marks.Marks) -> bytes:
        """Empty if the target has lost it."""
        return self._wait(found.read_salt(self._store, self._cipher)) or b""

    def areas(self) -> list[str]:
        return [name.removesuffix("/") for name in self.subfolders("")]

    def subfolders(self, prefix: str) -> list[str]:
        return self._wait(self._store.folders(prefix))

    def folder(self, name: str) -> Folder:
        """All in memory: for an object, use `history`."""
        return self._wait(read_folder(self._store, name))

    def folders(self, prefix: str) -> Iterator[Folder]:
        for page in self._each(_pages(folders_in(self._store, prefix), lambda folder: len(folder.entries))):
            yield from page

    def history(self, name: str) -> History:
        return History(self._wait(self._lister.read(name)), self._each)

    def histories(self, prefix: str) -> Iterator[History]:
        listings = self._lister.listings_in(self._store.list(prefix))
        for page in self._each(_pages(listings, lambda listing: listing.files)):
            yield from (History(listing, self._each) for listing in page)

    def check_inventory(
        self, prefixes: Sequence[str]
    ) -> tuple[InventoryCheck, Iterator[ListedFolder | Loss]]:
        """A check that has chosen its inventory, and what it finds."""
        self._wait((check := InventoryCheck(self._store, prefixes, lister=self._lister)).open())
        pages = _pages(
            check.run(), lambda one: len(one.folder.entries) if isinstance(one, ListedFolder) else 1
        )
        return check, (one for page in self._each(pages) for one in page)

    def describe(self, wanted: Sequence[Record]) -> list[VersionDescription | AtollError]:
        """Read records, several at a time; return for each what it says, or why it cannot be read."""
        turns = asyncio.Semaphore(RECORDS_AT_ONCE)

        async def one(record: Record) -> VersionDescription | AtollError:
            try:
                async with turns:
                    return await records.read_record(self._store, self._cipher, record)
            except TargetError as error:
                return _of_file(error)

        async def every() -> list[VersionDescription | AtollError]:
            return await asyncio.gather(*map(one, wanted))

        return self._wait(every())

    def content(self, record: Record, described: VersionDescription) -> Generator[bytes, None, None]:
        """The plain bytes. If they are wrong, it raises before the last block."""
        try:
            yield from self._each(records.read_content(self._store, self._cipher, record, described))
        except AtollError as error:
            if isinstance(error.__cause__, TargetError):
                raise _of_file(error.__cause__) from None
            raise

    def stop(self) -> None:
        """Make all calls raise Unavailable, also those that are waiting."""
        self.stopped.set()
        # The nested generators of an unfinished listing are closed all at once, which asyncio would log with tracebacks.
        self._loop.set_exception_handler(lambda loop, context: None)
        asyncio.run_coroutine_threadsafe(_cancel_others(), self._loop).result()

    def close(self) -> None:
        self.stop()
        for work in (self._loop.shutdown_asyncgens(), self._store.close()):
            asyncio.run_coroutine_threadsafe(work, self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _each(self, items: AsyncIterator[T]) -> Iterator[T]:
        try:
            while (item := self._wait(anext(items, None))) is not None:
                yield item
        finally:
            with suppress(
                AtollError, RuntimeError
            ):  # after an interruption it is still running; `close` ends it
                self._wait(records.close_stream(items))

    def _wait(self, work: Awaitable[T]) -> T:
        async def run() -> T:
            return await work

        try:
            if self.stopped.is_set():
                getattr(work, "close", lambda: None)()
                raise CancelledError
            return asyncio.run_coroutine_threadsafe(run(), self._loop).result()
        except CancelledError:
            raise Unavailable("interrupted") from None
        except TargetError as error:
            raise _usual(error) from error


def spool_folder() -> Path | None:
    try:
        return Path(tempfile.gettempdir())
    except FileNotFoundError:  # as in a read-only container
        return None


async def _pages(folders: AsyncIterator[T], files_of: Callable[[T], int]) -> AsyncIterator[list[T]]:
    page, files = [], 0
    async for folder in folders:
        page.append(folder)
        files += files_of(folder)
        if len(page) == FOLDERS_PER_PAGE or files >= FILES_PER_PAGE:
            yield page
            page, files = [], 0
    yield page


async def _cancel_others() -> None:
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    await asyncio.gather(*others, return_exceptions=True)


def _usual(error: TargetError) -> AtollError:
    """The error of the kind that decides the exit code. It has the status of the target's failures, so that no advice
    about the cluster's keys is added."""
    return _KINDS.get(error.cause, AtollError)(str(error), code=error.code, status=error.status)


def _of_file(error: TargetError) -> AtollError:
    return Damaged(str(error)) if error.cause in ("missing", "damaged") else _usual(error)
