"""Tells the deletion of a file from a save that begins by deleting it, or by setting it aside.

DAVTREE-5  The links and shares of a file end when it is deleted or set aside. They, its tags and its metadata pass to the
    next file of that name only if the same device begins to store it within SAVE_US. After a crash they stay ended.
"""

import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final, NamedTuple

from atoll.errors import AtollError, NotFound
from peer.base.filetimes import MTIME, with_entry
from peer.base.times import SECOND_US
from peer.gateway.api.context import Call
from peer.gateway.api.sharing.parties import link_context
from peer.gateway.dav.guard import bucket_id
from peer.gateway.dav.places import Place
from peer.gateway.dav.spellings import Spellings
from peer.identity.access.following import Follower, map_links
from peer.identity.access.gate import separate_permits
from peer.identity.accounts.links import id_text
from peer.objects import fields
from peer.objects.heads import NEVER, Head
from peer.services.moves import links

SAVE_US: Final = 60 * SECOND_US
_OF_CONTENT: Final = re.compile(
    r"md5|sha-?\d|crc(32|64)|checksum|(hash|etag|mtime|content-encoding)$|^(x-amz-|s3cmd-attrs|mc-attrs)"
)
"""Metadata that would be false for other bytes: times, checksums, compression, and clients' encryption."""


class Kept(NamedTuple):
    """What a save keeps of the previous file."""

    tags: dict[str, str] | None = None
    metadata: dict[str, str] | None = None
    ended: Sequence[tuple[bytes, str, int]] = ()
    """User, id and `Moving.since_us` of each link that the removal has ended."""
    share_id: bytes = b""
    """That of a removed file. An overwrite keeps it anyway (GUEST-8)."""
    place: bytes = b""
    """That of the removed version, if the bucket keeps it."""

    def into(self, more: fields.More | None) -> fields.More | None:
        return fields.CONTINUES.into(fields.SHARE_ID.into(more, self.share_id), self.place)

    @classmethod
    def of(cls, head: Head) -> Kept:
        entries = (head.metadata or {}).items()
        return cls(head.tags, {name: text for name, text in entries if not _OF_CONTENT.search(name)} or None)

    @classmethod
    async def at(cls, call: Call, place: Place, old: Head | None) -> Kept:
        """For a file that is about to be stored in place of `old`. Looking for that has renewed the bucket's record."""
        if old:
            # A placeholder is removed once it is filled, and must not take the file's past with it.
            continued = fields.PLACEHOLDER.of(old.more) and fields.CONTINUES.of(old.more)
            return cls.of(old)._replace(place=continued or b"")
        bucket = await bucket_id(call, place.bucket, cached=True)
        noted = await Spellings(call).recall("removed", bucket, place.key)
        return cls(*noted["kept"][: len(cls._fields)]) if noted else NOTHING

    def with_time(self, mtime: str | None) -> dict[str, str] | None:
        return with_entry(self.metadata or {}, MTIME, mtime) if mtime else self.metadata

    async def end_save(self, call: Call, bucket: str, key: bytes) -> None:
        """Call when the file is stored. Its links work again, and no later file takes them."""
        if self.share_id or self.ended or self.place:
            with suppress(AtollError):
                await Spellings(call).forget("removed", await bucket_id(call, bucket, cached=True), key)
        for user, id, since_us in self.ended:
            with suppress(NotFound):  # revoked
                link = await call.context.accounts.links.find(user, id)
                if link.moving and link.lost_files and link.moving.since_us == since_us:
                    await call.context.accounts.links.relocate(link, link.revived())


NOTHING: Final = Kept()


@asynccontextmanager
async def leaving(call: Call, place: Place, head: Head, to: Place | None = None) -> AsyncIterator[None]:
    """Remove a file in this block. Its links and shares follow it `to` another name, or end."""
    ctx, sender, reach = link_context(call), call.principal, call.context.gate.reach
    with separate_permits():
        source, _ = await reach(sender, place.bucket, call)
        target = (await reach(sender, to.bucket, call))[0] if to else source
        steps = {place.key: to.key if to else None}
        followers = [one for one, _ in await links.announce(ctx, sender, source, target, steps, "begin")]
    try:
        yield
    finally:
        with suppress(AtollError):  # a link also settles when it is used
            await map_links(partial(Follower.settle, over=True), followers)
    ended = [
        (link.user, id_text(link), link.moving.since_us)
        for link in (one.link for one in followers)
        if link.moving
    ]
    share_id = max((one.link.share_id for one in followers), default=b"")
    kept = Kept.of(head)._replace(ended=ended, share_id=share_id)
    if source.versioning != NEVER:
        kept = kept._replace(place=head.place)
    if to is None:
        with suppress(AtollError):  # deleting must work on full disks
            if any(kept):
                await Spellings(call).keep({"kept": kept}, SAVE_US, "removed", source.id, place.key)
            else:  # it may have removed another file of this name before
                await Spellings(call).forget("removed", source.id, place.key)
