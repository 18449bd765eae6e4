"""Writes the files for one version of a key to the target. The caller decides what to write."""

from collections.abc import AsyncIterator, Awaitable, Callable

from atoll.errors import Corrupt
from peer.replication.env import Env
from peer.services.backup.file_times import FileDater, next_time_in
from peer.services.backup.items import Item, VersionChanged
from peer.services.backup.renames import RenamedContents
from peer.services.backup.sync_job import SyncJob
from peer.services.backup.target.ciphers import Cipher
from peer.services.backup.target.folders import Folder
from peer.services.backup.target.names import LAST_US, Content, Record, Removal, SizeAndHash, slot_of
from peer.services.backup.target.records import (
    StreamHasher,
    VersionDescription,
    close_stream,
    seal_record,
    state_digest,
)
from peer.services.backup.target.store import Store, TargetError

Pace = Callable[[int], Awaitable[None]]
"""Waits until the rate limit allows this many bytes, and for as long as the backup is paused."""


class PutOutcomeUnknown(TargetError):
    """The put of the file `name` has failed, but the file may still arrive. The next sync must know its name (COPIER-4)."""

    def __init__(self, error: TargetError, name: str) -> None:
        super().__init__(str(error), error.cause, code=error.code, status=error.status)
        self.name = name


class FileWriter:
    def __init__(
        self,
        env: Env,
        store: Store,
        cipher: Cipher,
        salt: bytes,
        pace: Pace,
        dater: FileDater,
        renamed: RenamedContents,
        hides_names: bool,
    ) -> None:
        self.is_encrypted = bool(cipher.suffix)  # only the names of encrypted files have a suffix
        self._env = env
        self._store = store
        self._cipher = cipher
        self._salt = salt
        self._salt_in_records = salt if hides_names else b""  # HIDDEN-2
        self._pace = pace
        self._dater = dater
        self._renamed = renamed

    def digest(self, bucket: str, key: bytes, item: Item) -> str:
        description = VersionDescription(bucket, key, item.version, item.null, item.state, size=item.size)
        return state_digest(self._salt, description)

    async def write_version(
        self,
        job: SyncJob,
        key: bytes,
        folder: Folder,
        item: Item,
        digest: str,
        last: Record | None,
        min_content_us: int,
    ) -> None:
        """Write a version's content, if necessary, and only then its record (COPIER-2).

        last            the latest record in the version's slot; None if the slot is empty or ends with a removal
        min_content_us  the earliest time that the name of a new content may have
        """
        time_us = await self._date_record(job, folder, item, digest, last)
        content = size_and_hash = plain_hash = None
        has_bytes = item.size is not None  # a delete marker or an account has none
        if has_bytes:
            if last is not None and _can_share_content(job, folder, last, item):
                content, size_and_hash = last.content, last.content_sent
            elif reused := await self._reuse_renamed(job, folder.name, item, last, min_content_us):
                content, size_and_hash = reused
            else:
                content, size_and_hash, plain_hash = await self._upload(
                    job, folder.name, item, min_content_us
                )
        description = VersionDescription(
            job.area.name, key, item.version, item.null, item.state, hash=plain_hash, size=item.size
        )
        draft = Record(
            folder=folder.name,
            time_us=time_us,
            version=item.version,
            null=item.null,
            digest=digest,
            content=content,
            content_sent=size_and_hash,
            sent=SizeAndHash(0, ""),  # of the record's own file; `seal_record` fills it in
            suffix=self._cipher.suffix,
        )
        record, data = seal_record(self._cipher, draft, description, self._salt_in_records)
        await self._pace(len(data))
        await self._put_slot_file(job, record.name, data)

    async def write_removal(
        self, job: SyncJob, folder: Folder, slot: str, removed_us: int, *, is_key_deleted: bool
    ) -> None:
        """`is_key_deleted` says that the key is left without a current object. It only changes a word in the file's name."""
        time_us = await self._dater.choose_time(job, folder, slot, removed_us)
        await self._put_slot_file(job, Removal(folder.name, time_us, slot, is_key_deleted).name, b"")

    async def _date_record(
        self, job: SyncJob, folder: Folder, item: Item, digest: str, last: Record | None
    ) -> int:
        slot = slot_of(item.version, item.null)
        if last is not None and last.digest == digest:
            # The metadata is the same, so the new record repairs `last`. It must apply from as early as possible.
            return next_time_in(folder, slot)
        is_object = item.version != ""  # accounts and bucket settings have no version id
        if is_object and slot not in folder.slots:
            # This is the version's first record. It applies from when the version appeared in this cluster: when it was
            # uploaded, or when a restore brought it back (`restored_us`, else 0).
            appeared_us = max(item.modified_us, item.restored_us)
            return await self._dater.choose_time(job, folder, slot, appeared_us)
        # Any other record applies from when the item got its present metadata, for example new tags.
        return await self._dater.choose_time(job, folder, slot, item.changed_us)

    async def _put_slot_file(self, job: SyncJob, name: str, data: bytes) -> None:
        try:
            await self._store.put(name, data)
        except TargetError as error:
            raise PutOutcomeUnknown(error, name) from None
        job.count_written(name, len(data))

    def _new_content(self, folder: str, item: Item, min_time_us: int) -> Content:
        nonce = f"{self._env.rng.getrandbits(64):016x}"
        # A name cannot express a time after LAST_US.
        time_us = min(max(item.modified_us, min_time_us), LAST_US)
        return Content(folder, time_us, nonce, self._cipher.suffix)

    async def _reuse_renamed(
        self, job: SyncJob, folder: str, item: Item, last: Record | None, min_time_us: int
    ) -> tuple[Content, SizeAndHash] | None:
        """For a renamed object, have the target duplicate the content that it has under the former name.

        Return None if the content must be uploaded."""
        was_copied_before = last is not None and last.version == item.version
        if job.may_be_lost or was_copied_before:
            # This write repairs a lost or damaged content. The former name's file may have the same damage (RENAMED-2).
            return None
        if (source := await self._renamed.find_source(item)) is None:
            return None
        await self._pace(0)  # no bytes are sent, but a paused backup must wait
        content = self._new_content(folder, item, min_time_us)
        if (size_and_hash := await self._renamed.duplicate(source, content)) is None:
            return None
        job.count_written(content.name, size=0)
        return content, size_and_hash

    async def _upload(
        self, job: SyncJob, folder: str, item: Item, min_time_us: int
    ) -> tuple[Content, SizeAndHash, str]:
        """Upload an item's bytes. Return the file, its size and hash as stored, and the hash of the plain bytes."""
        assert item.size is not None
        content = self._new_content(folder, item, min_time_us)
        plain_hasher = StreamHasher()
        plain_blocks = plain_hasher.wrap(self._read_paced(item))
        if self.is_encrypted:
            sent_hasher = StreamHasher()
            sent_blocks = sent_hasher.wrap(self._cipher.seal_stream(plain_blocks))
        else:
            sent_hasher, sent_blocks = plain_hasher, plain_blocks
        try:
            await self._store.put_stream(content.name, sent_blocks, item.size)
        except VersionChanged:  # the cluster no longer has the version's bytes
            if plain_hasher.size > 0:
                job.aborted_uploads += 1
            raise
        finally:
            await close_stream(sent_blocks)
            await close_stream(plain_blocks)
        job.count_written(content.name, sent_hasher.size)
        return content, sent_hasher.sent, plain_hasher.hash

    async def _read_paced(self, item: Item) -> AsyncIterator[bytes]:
        assert item.content is not None
        size, blocks = 0, item.content()
        try:
            async for block in blocks:
                size += len(block)
                await self._pace(len(block))
                yield block
        finally:
            await close_stream(blocks)
        if size != item.size:
            raise Corrupt(f"an object of {item.size:,} bytes was read with {size:,}; it was not copied")


def _can_share_content(job: SyncJob, folder: Folder, last: Record, item: Item) -> bool:
    """Whether a new record can name the content of `last`, the slot's latest record, because only metadata has changed.

    Earlier records do not qualify: their contents may be deleted at any time, when their retention ends."""
    if last.content is None:
        return False
    is_same_version = item.version != "" and last.version == item.version
    # The time in a content's name is never before its bytes were modified. So an earlier time means other bytes.
    has_same_bytes = is_same_version and last.content.modified_us >= item.modified_us
    return has_same_bytes and last.content.name not in job.distrusted and folder.is_content_intact(last)
