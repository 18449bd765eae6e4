"""Ties a link or share to its file, so that it never opens the next file of that name.

A file gets a random id when it is first shared (`fields.SHARE_ID`), and the link records it. An overwrite keeps the id
(`commit`), and a restore under the same name brings it back. A deletion just loses it, and so needs to know of no link.
A folder's id is on its marker (`shared_folders`).

GUEST-8  From SHARE_IDS_LEVEL on, a link opens its name only while the object there has its id. A link without an id
    takes that of the object which has the name at the link's next use or sweep, or ends if there is none. Links to a whole
    bucket and to a version with an id need none, and GUEST-5 applies instead while a move is announced.
"""

from __future__ import annotations

import math
from contextlib import suppress

from atoll.errors import AtollError, Full, NotFound
from peer.identity.access.shared_folders import SAMPLE_SIZE, SharedFolders
from peer.identity.accounts.records import SHARE_ID, Link, Moving, updated
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.sweep import Rule
from peer.objects.callers import as_system
from peer.objects.heads import NULL, Head
from peer.objects.store import DeleteMarker, Objects
from peer.replication.replica import Replica
from ring.levels import SHARE_IDS_LEVEL


def id_key_of(link: Link) -> bytes:
    """The key of the object that has the link's id; b"" if the link needs none."""
    if link.is_prefix:
        return link.key[: link.key.rfind(b"/") + 1]
    return link.key if link.version in ("", NULL) else b""


class ShareIds:
    """Reads and marks objects regardless of the rights of a link's user. Only the sweep stores a link."""

    def __init__(self, objects: Objects, replica: Replica) -> None:
        self._objects = objects
        self._replica = replica
        self._folders = SharedFolders(objects, replica)

    def applies_to(self, link: Link) -> bool:
        return self._replica.epoch.format_level >= SHARE_IDS_LEVEL and bool(id_key_of(link))

    async def checked(self, link: Link) -> Link:
        """Return the link as GUEST-8 wants it: unchanged, ended, revived, or with an id. No move may be announced."""
        if not self.applies_to(link):
            return link
        if not link.share_id:
            with suppress(Full):
                return await self.identified(link)
            return link
        with as_system():
            head = await self._head_of(link)  # first, because this refreshes the bucket's record
            if not await self._can_check(link, cached=True):
                return link
            if head is None or head.share_id != link.share_id:
                if link.is_prefix and not link.lost_files and await self._has_outlived_marker(link):
                    return await self.identified(link, link.share_id)
                return self._ended(link, head)
            if head.is_implied and not await self.has_files(link):
                if not link.lost_files:  # otherwise the folder is just being restored
                    with suppress(AtollError):  # the link ends even if the marker stays
                        await self._folders.drop(link.bucket, id_key_of(link), head)
                return self._ended(link, None)
            if link.moving is None or (link.is_prefix and await self._was_reused(link, link.moving, head)):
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
                await self._folders.imply(link.bucket, key)
            if head is None or not head.share_id:
                try:
                    head = await self._objects.set_share_id(link.bucket, key, link.version or None, new_id)
                except NotFound:
                    return self._ended(link, head)
            if head.is_implied:
                await self._folders.watch(link.bucket, key, head)
            return updated(link, {SHARE_ID: head.share_id})

    async def still_opens(self, link: Link, head: Head | None) -> bool:
        """Whether what was just read through a settled link belongs to it. `head`: the object that was read, if any."""
        if not (link.share_id and self.applies_to(link)) or link.moving is not None:
            return True
        if link.is_prefix:
            with as_system():
                head = await self._head_of(link)
        return head is not None and head.share_id == link.share_id

    async def has_files(self, link: Link) -> bool:
        """Whether a link's folder has anything but implied markers."""
        with as_system():
            return bool(await self._folders.files(link.bucket, id_key_of(link), limit=8))

    def sweep_rule(self, accounts: Accounts) -> Rule[Link]:
        """Checks the links whose outcome a new file could change before their next use."""

        def is_due(now_us: int, link: Link) -> bool:
            if not self.applies_to(link):
                return False
            if not link.share_id:
                return link.moving is None
            return link.is_prefix and not link.is_partial  # an implied marker may be all that is left

        async def check(link: Link) -> None:
            if (next := await self.checked(link)) != link:
                await accounts.links.relocate(link, next)
            elif link.moving is None and (head := await self._head_of(link)) and head.is_implied:
                await self._folders.watch(link.bucket, id_key_of(link), head)

        return Rule(table=accounts.tables.links, over=is_due, update=check)

    async def _can_check(self, link: Link, *, cached: bool = False) -> bool:
        """False also if the link's bucket is gone or still being restored. The link opens nothing then."""
        try:
            bucket = await self._objects.buckets.find(link.bucket, cached=cached)
        except NotFound:
            return False
        is_open = bucket.id == link.bucket_id and not bucket.is_closed
        return is_open or (cached and await self._can_check(link))

    async def _head_of(self, link: Link) -> Head | None:
        """The object or delete marker at `id_key_of`."""
        try:
            found = await self._objects.find(
                link.bucket, id_key_of(link), inline=False, version=link.version or None
            )
        except NotFound as error:
            return error.head if isinstance(error, DeleteMarker) else None
        return found.head

    async def _has_outlived_marker(self, link: Link) -> bool:
        """Whether the shared folder is still there without its marker, which some programs delete when they sync."""
        files = await self._folders.files(link.bucket, id_key_of(link), SAMPLE_SIZE)
        if any(head.arrived_us < link.created_us for head in files.values()):
            return True
        for key, head in files.items():
            if head.share_id == link.share_id and not await self._was_restored(link, key, head):
                return True
        return False

    async def _was_restored(self, link: Link, key: bytes, witness: Head) -> bool:
        """A witness that has come back does not show that its folder was there all the time."""
        if witness.arrived_us > witness.modified_us:  # from a backup
            return True
        page = await self._objects.versions(link.bucket, prefix=key, limit=SAMPLE_SIZE)
        heads = [entry.head for entry in page.entries if entry.key == key]
        return any(head.is_marker and head.modified_us > link.created_us for head in heads)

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
