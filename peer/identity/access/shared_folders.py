"""Looks after the markers of shared folders, as a part of the sweep.

A folder's share id is on its marker. If no client has stored one, sharing stores an *implied* marker. Programs that do not
know it leave it behind when they delete the folder, and the next folder of that name would then inherit the id. Others
delete it while the folder lives. A single request does not show which is meant, so the sweep waits:

- It deletes an implied marker whose folder has been empty for EMPTY_S, whether or not a link names it.
- It stores a marker again for a shared folder that has outlived its own, once nothing was deleted there for QUIET_S.
  Sooner, it could keep a folder shared that `rm -r` is deleting, since that begins with the marker.

Each owner of a row notes the folders in which it has stored a deletion, and only those are looked at. So a request waits
for nothing, and an idle cluster reads nothing (WORK-5). The notes are in memory. After a start, or if there are too many,
the folders of all links are noted instead.
"""

import logging
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from atoll.errors import AtollError, Conflict, Full, NotFound
from peer.base.jobs.workers import Job
from peer.identity.access.share_ids import ShareIds, id_key_of
from peer.identity.accounts.records import Link
from peer.identity.accounts.service import Accounts
from peer.objects.buckets import MAX_LISTED
from peer.objects.conditions import Conditions
from peer.objects.heads import Bucket, Head
from peer.objects.store import Objects
from peer.replication.keys import OBJECT, PREFIX_BYTES, bucket_in
from peer.replication.registers.acceptor import Stored
from peer.replication.replica import Replica
from peer.replication.value import is_tombstone

log = logging.getLogger(__name__)

EMPTY_S: Final = 900.0
QUIET_S: Final = 60.0
LOOK_EVERY_S: Final = 30.0
"""The shortest time between two rounds. An idle sweep starts one only once a minute."""
MAX_NOTED: Final = 2000
FOLDERS_PER_STEP: Final = 32


def folders_above(key: bytes) -> list[bytes]:
    """`a/` and `a/b/` for `a/b/c`, and for `a/b/` itself."""
    folders, end = [], 0
    while end := key.find(b"/", end) + 1:
        folders.append(key[:end])
    return folders


class Folder(NamedTuple):
    bucket_id: bytes
    key: bytes


@dataclass(eq=False, slots=True)
class Note:
    """A folder to look at. Each change in the folder replaces its note, so that a look notices what it may have missed."""

    waits_since_s: float | None = None


class Mending(NamedTuple):
    after_s: float
    job: Job


class SharedFolders:
    """Its jobs need a caller that may see all buckets."""

    def __init__(self, objects: Objects, replica: Replica, accounts: Accounts) -> None:
        self._objects = objects
        self._accounts = accounts
        self._table = accounts.tables.links
        self._env = replica.env
        self._ids = ShareIds(objects, replica)
        self._noted: dict[Folder, Note] = {}
        self._has_missed = True
        self._next_round_s = self._env.now() + LOOK_EVERY_S
        self._round: list[Job] = []
        replica.acceptor.watchers.append(self._watch)

    def _watch(self, stored: Stored) -> None:
        """A delete marker is not noted, because a tombstone replaces it when it moves into history."""
        row = stored.key
        if row[0] != OBJECT or not (is_tombstone(stored.value) or row.endswith(b"/")):
            return
        key = row[PREFIX_BYTES:]
        for above in folders_above(key):
            folder = Folder(bucket_in(row), above)
            if (note := self._noted.get(folder)) is None and len(self._noted) >= MAX_NOTED:
                self._has_missed = True
            elif note is not None and key.endswith(b"/") and key != above:
                self._noted[folder] = Note(note.waits_since_s)  # nested markers go together
            else:
                self._noted[folder] = Note()

    async def jobs(self) -> list[Job]:
        """The next looks that are due. What fails is tried again in the next round."""
        if not self._round and self._env.now() >= self._next_round_s:
            self._next_round_s = self._env.now() + LOOK_EVERY_S
            with _tried_again():
                await self._note_missed()
                self._round = await self._plan_round() if self._noted else []
        jobs, self._round = self._round[:FOLDERS_PER_STEP], self._round[FOLDERS_PER_STEP:]
        return jobs

    async def _note_missed(self) -> None:
        if not self._has_missed:
            return
        self._has_missed = False
        try:
            async for link in self._table.each():
                if _is_of_folder(link) and not link.lost_files:
                    self._noted.setdefault(Folder(link.bucket_id, id_key_of(link)), Note())
        except BaseException:
            self._has_missed = True
            raise

    async def _plan_round(self) -> list[Job]:
        folders = list(self._noted)
        ids = {folder.bucket_id for folder in folders}
        buckets = {bucket.id: bucket async for bucket in self._buckets() if bucket.id in ids}
        named: dict[Folder, list[Link]] = {}
        for bucket in buckets.values():
            with suppress(Conflict, Full):  # its links cannot be listed, but its markers can be deleted
                for link in filter(_is_of_folder, await self._accounts.links.into(bucket)):
                    named.setdefault(Folder(link.bucket_id, id_key_of(link)), []).append(link)
        jobs: list[Job] = []
        for folder in folders:
            if (found := buckets.get(folder.bucket_id)) is None:
                del self._noted[folder]
            elif not found.is_closed:  # otherwise it is being restored
                jobs.append(partial(self._look, found, folder, named.get(folder, [])))
        return jobs

    async def _buckets(self) -> AsyncIterator[Bucket]:
        after: str | None = ""
        while after is not None:
            page, after = await self._objects.buckets.page(after, MAX_LISTED)
            for bucket in page:
                yield bucket

    async def _look(self, bucket: Bucket, folder: Folder, links: list[Link]) -> None:
        """The note stays while there is something to wait for, and after an error."""
        note = self._noted[folder]
        with _tried_again():
            if (mending := await self._what_to_mend(bucket, folder.key, links)) is None:
                if self._noted[folder] is note:
                    del self._noted[folder]
            elif note.waits_since_s is None:
                note.waits_since_s = self._env.now()
            else:
                is_unchanged = self._noted[folder].waits_since_s == note.waits_since_s
                if is_unchanged and self._env.now() >= note.waits_since_s + mending.after_s:
                    await mending.job()

    async def _what_to_mend(self, bucket: Bucket, key: bytes, links: list[Link]) -> Mending | None:
        """Also records which of the links have ended or work again, before other files can confuse that."""
        living = []
        for link in links:
            with suppress(NotFound):  # it was revoked
                if not (link.is_partial or (link := await self._ids.settle(link, self._accounts)).lost_files):
                    living.append(link)
                    with suppress(Full):  # deleting the marker must go on
                        await self._ids.confirm_folder(link, self._accounts)
        marker = await self._ids.head_at(bucket.name, key)
        if marker is None or marker.is_marker:
            return Mending(QUIET_S, partial(self._store_again, living[0])) if living else None
        if marker.is_implied and not await self._ids.files(bucket.name, key):
            return Mending(EMPTY_S, partial(self._drop, bucket, key, marker))
        return None

    async def _store_again(self, link: Link) -> None:
        await self._ids.identified(link, link.share_id)

    async def _drop(self, bucket: Bucket, key: bytes, marker: Head) -> None:
        """The marker stays as an old version only if there are files with which it could be restored."""
        page = await self._objects.versions(bucket.name, prefix=key)
        is_alone = not page.next and all(entry.head.is_implied for entry in page.entries)
        version = marker.version if is_alone else None
        await self._objects.delete(bucket.name, key, Conditions(judged=marker), version=version)


def _is_of_folder(link: Link) -> bool:
    return link.is_prefix and bool(link.share_id)


@contextmanager
def _tried_again() -> Iterator[None]:
    try:
        yield
    except AtollError as error:
        log.debug("shared folders are looked at later: %s", error)
