"""Ties a link or share to its file, so that it never opens the next file of that name.

A file gets a random id when it is first shared (`fields.SHARE_ID`), and the link records it. An overwrite keeps the id
(`commit`), and a restore under the same name brings it back. A deletion just loses it, and so needs to know of no link.
A folder's id is on its marker (`shared_folders`).

GUEST-8  A link opens its name only while the object there has its id. A folder that has lost its marker stays shared
    while one of its files is older than the link, or no newer than the link's CONFIRMED time. An overwrite keeps a file's
    age. A link without an id takes that of the object which has the name at the link's next use or sweep, or ends if there
    is none. Links to a whole bucket and to a version with an id need none, and GUEST-5 applies instead while a move is
    announced.
"""

import math
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from atoll.errors import Conflict, Full, NotFound
from peer.identity.accounts.records import CONFIRMED, SHARE_ID, Link, Moving, updated
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.sweep import Rule
from peer.identity.accounts.tables import in_batches
from peer.objects import fields
from peer.objects.callers import as_system
from peer.objects.conditions import Conditions
from peer.objects.heads import NULL, Attributes, Head
from peer.objects.listing import list_objects
from peer.objects.store import DeleteMarker, ObjectPut, Objects
from peer.objects.upload import BytesBody
from peer.objects.versions.history import deletion_before
from peer.replication.replica import Replica

SAMPLE_SIZE: Final = 1000
"""A folder is recognised by this many of its first objects."""
MAX_MARKED: Final = 100
"""So many of a file's newest versions get its id."""
FOLDER_ID_BYTES: Final = 8
FILE_ID_BYTES: Final = 16
"""0.36 gave files short ids, and at times that of their folder. So only a long id belongs to just one file."""
_IMPLIED_MARKER: Final = ObjectPut(
    Attributes("application/octet-stream", more=fields.IMPLIED.into(None, True)),
    size=0,
    conditions=Conditions(if_none_match=frozenset("*")),
    silent=True,
)


def id_key_of(link: Link) -> bytes:
    """The key of the object that has the link's id; b"" if the link needs none."""
    if link.is_prefix:
        return link.key[: link.key.rfind(b"/") + 1]
    return link.key if link.version in ("", NULL) else b""


def _has_id_of_0_36(link: Link) -> bool:
    return not link.is_prefix and len(link.share_id) == FOLDER_ID_BYTES


def _belongs_to_shared_folder(link: Link, file: Head) -> bool:
    """Whether the file has had its name since a time at which the link's folder is known to have existed."""
    return file.occupied_since_us < link.created_us or file.occupied_since_us <= link.confirmed_us


def _may_end_a_file(head: Head) -> bool:
    """A null version may have replaced a delete marker."""
    return head.is_marker or head.version == NULL


def _versions_of_file(head: Head, heads: list[Head]) -> Iterator[Head]:
    """`head`, and the older ones among its key's versions (newest first) that are surely of the same file."""
    place, places = head.place, {old.place for old in heads}
    for old in [head, *heads]:
        if old.place > place:
            continue
        if old.is_marker:
            return
        yield old
        continued = fields.CONTINUES.of(old.more)
        if continued and continued in places:
            place = continued
        elif continued or _may_end_a_file(old):
            return


def _is_as_old_as(link: Link, head: Head, heads: list[Head]) -> bool:
    """Whether the versions of a file's key (newest first) show that the file had its name when the link was made."""
    heads = [old for old in heads if old.place <= head.place]
    # A restore may have brought back a file that was deleted before the link was made.
    breaks = [old.place for old in heads if _may_end_a_file(old) and old.modified_us < link.created_us]
    versions = list(_versions_of_file(head, heads))
    times = {old.place: old.modified_us for old in versions}
    # The oldest version knows the age of those that are gone. A restore has taken the age of whatever it replaced.
    if versions and not fields.CONTINUES.of((oldest := versions[-1]).more):
        times[oldest.place] = min(oldest.modified_us, oldest.occupied_since_us)
    return any(
        time_us < link.created_us and place >= max(breaks, default=b"") for place, time_us in times.items()
    )


class ShareIds:
    """Reads and marks objects regardless of the rights of a link's user. Only the sweep stores a link."""

    def __init__(self, objects: Objects, replica: Replica) -> None:
        self._objects = objects
        self._replica = replica

    async def checked(self, link: Link) -> Link:
        """Return the link as GUEST-8 wants it: unchanged, ended, revived, or with an id. No move may be announced."""
        if not id_key_of(link):
            return link
        if not link.share_id:
            with suppress(Full):
                link = await self.identified(link)
                await self._mark_old_versions(link)
            return link
        with as_system():
            head = await self._head_of(link)  # first, because this refreshes the bucket's record
            if not await self._can_check(link, cached=True):
                return link
            if head is not None and _has_id_of_0_36(link) and head.share_id.startswith(link.share_id):
                link, head = await self._with_long_id(link, head)
            if head is None or head.share_id != link.share_id:
                if link.is_prefix and not link.lost_files and await self._has_outlived_marker(link):
                    # Only the sweep stores a missing marker, because the files may be about to be deleted, too.
                    is_missing = head is None or head.is_marker
                    return link if is_missing else await self.identified(link, link.share_id)
                return self._ended(link, head)
            if link.moving is None or (link.is_prefix and not await self._is_back(link, link.moving, head)):
                return link
            return link.revived()

    async def identified(self, link: Link, new_id: bytes = b"") -> Link:
        """Return the link with the id of the object that has its name now, or ended if there is none. An object without
        an id gets `new_id`, by default a random one."""
        with as_system():
            if not await self._can_check(link):
                return link
            head, key = await self._head_of(link), id_key_of(link)
            if link.is_prefix and (head is None or head.is_marker) and await self.has_files(link):
                with suppress(Conflict):  # a client has just stored a marker
                    await self._objects.write(link.bucket, key, BytesBody(), _IMPLIED_MARKER)
            if head is None or not head.share_id:
                new_id = new_id or self._random_id(FOLDER_ID_BYTES if link.is_prefix else FILE_ID_BYTES)
                try:
                    head = await self._objects.set_share_id(link.bucket, key, link.version or None, new_id)
                except NotFound:
                    return self._ended(link, head)
            return updated(link, {SHARE_ID: head.share_id})

    async def still_opens(self, link: Link, head: Head | None) -> bool:
        """Whether what was just read through a settled link belongs to it. `head`: the object that was read, if any."""
        if not (link.share_id and id_key_of(link)) or link.moving is not None:
            return True
        if link.is_prefix:
            with as_system():
                head = await self._head_of(link)
                if head is None or head.is_marker:
                    return await self._has_outlived_marker(link)
        return head is not None and head.share_id == link.share_id

    async def has_files(self, link: Link) -> bool:
        """Whether a link's folder has anything but implied markers."""
        with as_system():
            return bool(await self.files(link.bucket, id_key_of(link)))

    async def files(self, bucket: str, folder: bytes, limit: int = 8) -> list[Head]:
        """The first objects of a folder, without implied markers. Empty only if it has none. It looks twice, because a
        listing can miss a file that is being renamed."""
        for _ in range(2):
            after: bytes | None = b""
            while after is not None:
                page = await list_objects(
                    self._objects, self._replica, bucket, prefix=folder, delimiter=b"", after=after, limit=limit
                )  # fmt: skip
                if files := [head for _, head in page.objects if not head.is_implied]:
                    return files
                after = page.next
        return []

    async def settle(self, link: Link, accounts: Accounts) -> Link:
        """Store what `checked` returns."""
        checked = await self.checked(link)
        return link if checked == link else await accounts.links.relocate(link, checked)

    async def confirm_folder(self, link: Link, accounts: Accounts) -> None:
        """Record the age of a folder's newer files, so that it can outlive its marker and its older files."""
        with as_system():
            files = await self.files(link.bucket, id_key_of(link))
            if all(_belongs_to_shared_folder(link, file) for file in files):
                return
            marker = await self._head_of(link)  # after the files, which may otherwise be the next folder's
        if marker is not None and marker.share_id == link.share_id:
            await accounts.links.relocate(
                link, updated(link, {CONFIRMED: max(file.occupied_since_us for file in files)})
            )

    def sweep_rule(self, accounts: Accounts) -> Rule[Link]:
        """Gives links their ids, before a new file can take the name, and replaces those that 0.36 gave to files."""

        def is_due(now_us: int, link: Link) -> bool:
            is_unchecked = not link.share_id or _has_id_of_0_36(link)
            return bool(id_key_of(link)) and is_unchecked and link.moving is None

        async def check(link: Link) -> None:
            await self.settle(link, accounts)

        return Rule(table=accounts.tables.links, over=is_due, update=check)

    def _random_id(self, size: int) -> bytes:
        return self._replica.env.rng.getrandbits(8 * size).to_bytes(size, "big")

    async def _with_long_id(self, link: Link, head: Head) -> tuple[Link, Head]:
        """Separate a link of 0.36 and its file from other files of that name, which may have the same short id.

        The long id begins with the short one, so that the file's other links find it. A link that may be older than the
        file gets an id that no file has, and so ends for good."""
        short = link.share_id
        if head.share_id == short:  # first, because another version may become current meanwhile
            long = short + self._random_id(FILE_ID_BYTES - len(short))
            with suppress(Full, NotFound):
                head = await self._objects.set_share_id(
                    link.bucket, link.key, link.version or None, long, replaces=short
                )
        if not head.share_id.startswith(short):
            return link, head
        if not _is_as_old_as(link, head, await self._newest_versions(link)):
            return updated(link, {SHARE_ID: self._random_id(FILE_ID_BYTES)}), head
        link = updated(link, {SHARE_ID: head.share_id})
        with suppress(Full):
            await self._mark_old_versions(link)
        return link, head

    async def _newest_versions(self, link: Link) -> list[Head]:
        page = await self._objects.versions(link.bucket, prefix=link.key, limit=MAX_MARKED)
        return [entry.head for entry in page.entries if entry.key == link.key]

    async def _mark_old_versions(self, link: Link) -> None:
        """Give the earlier versions of a shared file its id, so that it stays shared if one becomes current."""

        async def mark(head: Head) -> None:
            with suppress(NotFound):
                await self._objects.set_share_id(
                    link.bucket, link.key, head.version, link.share_id, replaces=head.share_id
                )

        if link.is_prefix or link.version or not link.share_id:
            return
        with as_system(), suppress(NotFound):
            heads = await self._newest_versions(link)
            if heads and heads[0].share_id == link.share_id:
                file = deletion_before(heads[0].place, heads)
                replaced = b"", link.share_id[:FOLDER_ID_BYTES]
                unmarked = [head for head in heads if not head.is_marker and head.share_id in replaced]
                await in_batches(mark, [old for old in unmarked if deletion_before(old.place, heads) == file])

    async def _can_check(self, link: Link, *, cached: bool = False) -> bool:
        """False also if the link's bucket is gone or still being restored. The link opens nothing then."""
        try:
            bucket = await self._objects.buckets.find(link.bucket, cached=cached)
        except NotFound:
            return False
        is_open = bucket.id == link.bucket_id and not bucket.is_closed
        return is_open or (cached and await self._can_check(link))

    async def _head_of(self, link: Link) -> Head | None:
        return await self.head_at(link.bucket, id_key_of(link), link.version or None)

    async def head_at(self, bucket: str, key: bytes, version: str | None = None) -> Head | None:
        """The object or delete marker."""
        try:
            return (await self._objects.find(bucket, key, inline=False, version=version)).head
        except NotFound as error:
            return error.head if isinstance(error, DeleteMarker) else None

    async def _has_outlived_marker(self, link: Link) -> bool:
        """Whether the shared folder is still there without its marker, which some programs delete when they sync."""
        files = await self.files(link.bucket, id_key_of(link), SAMPLE_SIZE)
        return any(_belongs_to_shared_folder(link, head) for head in files)

    async def _is_back(self, link: Link, ending: Moving, marker: Head) -> bool:
        """Whether a marker with the id of an ended link is that of its restored folder."""
        has_files = not marker.is_implied or await self.has_files(link)
        return has_files and not await self._was_reused(link, ending, marker)

    async def _was_reused(self, link: Link, ending: Moving, marker: Head) -> bool:
        """Whether a restored folder also holds files that were stored under its name while it was deleted."""
        page = await self._objects.versions(link.bucket, prefix=link.key, limit=SAMPLE_SIZE)
        entries = [e for e in page.entries if not (e.head.is_marker or (page.next and e.key == page.next[0]))]
        former = {(e.key, e.head.etag) for e in entries if e.head.modified_us <= ending.since_us}
        # The removal of a delete marker leaves no time, so then all later files count.
        back_us = marker.arrived_us if marker.arrived_us > ending.since_us else math.inf
        others = {
            e.key for e in entries if e.head.modified_us < back_us and (e.key, e.head.etag) not in former
        }
        return any(e.latest and e.key in others for e in entries)

    def _ended(self, link: Link, successor: Head | None) -> Link:
        """`successor`: what has replaced the link's object, which tells when that happened."""
        if link.lost_files:
            return link
        now_us = self._replica.env.wall_us()
        since_us = now_us if successor is None else successor.modified_us - 1
        return link.noting(Moving(since_us, id_key_of(link))).ended(now_us)
