"""Share links follow their files through a rename, and end when these are deleted.

A folder moves one object at a time, and its client may stop anywhere. So the client only announces the move, which is
recorded in each link (`Moving`). The link's next use *settles* it: checks where the files are, and updates it.

GUEST-5  From its announcement on, a move or deletion never makes a link show another folder or file. The link opens its
    old name only while an object from before the announcement is there. Then it opens the new name, if objects have
    arrived there from the old one, and nothing else was there before them, or came while the move was stopped.
    Otherwise it has ended, until its files are restored to a name that nothing else has taken.
GUEST-6  Where a link leads is decided by the heads of objects, read with the rights of the link's user. So nobody can
    aim a link at anything but the place to which its files went.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Coroutine, Sequence
from contextlib import suppress
from contextvars import Context
from typing import Any, Final, Literal, NamedTuple

from atoll.errors import Denied, Full, NotFound, Unavailable
from peer.base.times import SECOND_US
from peer.identity.access.actions import Action
from peer.identity.access.facts import Facts, Params
from peer.identity.access.gate import Gate
from peer.identity.access.share_ids import SAMPLE_SIZE, id_key_of
from peer.identity.accounts.principal import Principal
from peer.identity.accounts.records import Grant, Link, Moving
from peer.identity.accounts.service import Accounts
from peer.identity.accounts.tables import in_batches
from peer.objects import listing
from peer.objects.callers import Caller
from peer.objects.heads import Bucket, Head
from peer.objects.names import MAX_KEY_BYTES
from peer.replication.replica import Replica

MOVE_TIMEOUT_S: Final = 7 * 86_400
"""An announcement is dropped if the files still have their old name after this time."""
SKEW_S: Final = 60
TRIES: Final = 4

Obstacle = Literal["deleted", "version", "empty", "merged", "unreadable"]
type Objects = list[tuple[bytes, Head]]


class LinkContext(NamedTuple):
    gate: Gate
    accounts: Accounts
    replica: Replica
    facts: Facts


class Follower:
    """One link, and the objects as its user sees them."""

    def __init__(self, ctx: LinkContext, link: Link, user: Principal | None) -> None:
        self._ctx = ctx
        self.link = link
        self.user = user
        """None if the user is disabled or gone."""

    @classmethod
    async def of(cls, ctx: LinkContext, link: Link) -> Follower:
        reads_all = (Grant("", "", True, False),)
        return cls(ctx, link, await ctx.accounts.credentials.without_session(link.user, reads_all, link))

    def opens(self, bucket: Bucket) -> bool:
        """False if the link's user is disabled, or in another tenant than the bucket."""
        return self.user is not None and self.user.caller.tenant == bucket.tenant

    async def plan(self, to: Bucket | None, to_key: bytes) -> tuple[Moving, Obstacle | None] | None:
        """Return what to record before the link's files move to `to_key` in `to` (None: are deleted), and why the link
        cannot follow. Return None if the link points to a version that is unaffected."""
        link, known = self.link, self.link.moving
        here = await self._objects(link.bucket, link.bucket_id, link.key)
        if link.version and here is not None:
            stays = to is None and link.version != "null"
            if stays or not here or here[0][1].version != link.version:
                return None
        since_us = max([self._now_us(), *(head.arrived_us for _, head in here or ())])
        moving = Moving(since_us, here[0][0] if here else link.key)
        if to is None:
            return moving, "deleted"
        if (
            known is not None
            and (known.bucket_id, known.key) == (to.id, to_key)
            and await self._arrived(known)
        ):
            return known._replace(stopped=False), None
        if link.version:
            return moving, "version"
        if here == [] or len(to_key) > MAX_KEY_BYTES:
            return moving, "empty"
        there = await self._objects(to.name, to.id, to_key)
        if there is None and here is not None:
            return moving, "unreadable"
        if link.is_prefix and (there or (link.key and not to_key)):
            return moving, "merged"
        return moving._replace(bucket=to.name, bucket_id=to.id, key=to_key), None

    async def settle(self, *, over: bool = False) -> None:
        """Update `link` and its record to where the files are (GUEST-5, GUEST-8). `over`: the client has stopped moving."""
        for _ in range(TRIES):  # another move may have been announced meanwhile
            if (next := await self._next(over)) == self.link:
                return
            try:
                self.link = await self._ctx.accounts.links.relocate(self.link, next)
            except Full:
                self.link = next  # links work and end on full disks, too
            if (self.link.moving, self.link.share_id) == (next.moving, next.share_id):
                return
        raise _keeps_moving()

    async def _next(self, over: bool) -> Link:
        link, moving, ids = self.link, self.link.moving, self._ctx.gate.share_ids
        if moving is None or (moving.has_ended and link.share_id and id_key_of(link)):
            return await ids.checked(link)
        outcome = await self._outcome(moving, over) or link
        if outcome.moving is not None or not id_key_of(outcome):
            return outcome
        identified = await ids.identified(outcome)
        if await self._outcome(moving, over) != outcome:  # another file may have got the id
            raise _keeps_moving()
        return identified

    async def _outcome(self, moving: Moving, over: bool) -> Link | None:
        link = self.link
        if moving.has_ended:
            return link.revived() if await self._is_restored(moving) else None
        stays = await self._stays(moving)
        if stays is None:
            return None
        if stays:
            is_stale = self._now_us() > moving.since_us + MOVE_TIMEOUT_S * SECOND_US
            if is_stale or ((over or moving.stopped) and not await self._arrived(moving)):
                return link.noting(None)
            return link.noting(moving._replace(stopped=True)) if over else None
        if await self._arrived(moving):
            return link.noting(None)._replace(
                bucket=moving.bucket, bucket_id=moving.bucket_id, key=moving.key
            )
        return link.ended(self._now_us())

    async def _stays(self, moving: Moving) -> bool | None:
        """Whether an object from before the announcement has the old name; None if the user may not look."""
        if await self._has_first(moving):
            return True
        link = self.link
        objects = await self._objects(link.bucket, link.bucket_id, link.key, version=link.version)
        return None if objects is None else any(head.arrived_us <= moving.since_us for _, head in objects)

    async def _is_restored(self, moving: Moving) -> bool:
        link = self.link
        if not await self._has_first(moving):  # asked first, because a deleted folder is slow to list
            return False
        objects = await self._objects(link.bucket, link.bucket_id, link.key, version=link.version)
        return objects is not None and all(head.arrived_us <= moving.since_us for _, head in objects)

    async def _has_first(self, moving: Moving) -> bool:
        link = self.link
        objects = await self._objects(
            link.bucket, link.bucket_id, moving.first, alone=True, version=link.version
        )
        return any(head.arrived_us <= moving.since_us for _, head in objects or ())

    async def _arrived(self, moving: Moving) -> bool:
        """Whether the oldest object at the new name came from the old name (GUEST-6); after a stop, whether all did."""
        there = await self._objects(moving.bucket, moving.bucket_id, moving.key) if moving.bucket else None
        if not there:
            return False
        evidence = there if moving.stopped else [min(there, key=lambda entry: entry[1].modified_us)]
        return all(self._was_moved(moving, key, head) for key, head in evidence)

    def _was_moved(self, moving: Moving, key: bytes, head: Head) -> bool:
        if head.origin is None or head.modified_us < moving.since_us - SKEW_S * SECOND_US:
            return False
        former = head.origin.former[0]
        return (former.bucket, former.key) == (self.link.bucket, self.link.key + key[len(moving.key) :])

    async def _objects(
        self, bucket: str, bucket_id: bytes, key: bytes, *, alone: bool = False, version: str = ""
    ) -> Objects | None:
        """The objects that the link would show at `key`; with `alone`, only that key. None if its user is denied."""
        user, ctx = self.user, self._ctx
        if user is None:
            return None
        lists = self.link.is_prefix and not alone

        async def read() -> Objects | None:
            action = Action.ListBucket if lists else Action.GetObject
            params = Params(prefix=key, delimiter=b"/") if lists else Params()
            try:
                permit = await ctx.gate.permit(
                    user, action, bucket, b"" if lists else key, version or None, ctx.facts, params
                )
                if lists:
                    page = await listing.list_objects(
                        permit.objects, ctx.replica, bucket, prefix=key, delimiter=b"", after=b"", limit=SAMPLE_SIZE
                    )  # fmt: skip
                    objects = [entry for entry in page.objects if not _is_added_marker(entry[1])]
                else:
                    entry = await permit.objects.find(bucket, key, inline=False, version=version or None)
                    objects = [(key, entry.head)]
                return (
                    objects
                    if (await permit.objects.buckets.find(bucket, cached=True)).id == bucket_id
                    else []
                )
            except NotFound:
                return []
            except Denied:
                return None

        return await _isolated(read()) if key or lists else []

    def _now_us(self) -> int:
        return self._ctx.replica.env.wall_us()


async def settled(ctx: LinkContext, link: Link) -> Link:
    """Return the link, updated for any move or deletion of its files."""
    follower = await Follower.of(ctx, link)
    await follower.settle()
    return follower.link


async def all_settled(ctx: LinkContext, links: Sequence[Link]) -> list[Follower]:
    followers = [await Follower.of(ctx, link) for link in links]
    await map_links(Follower.settle, followers)
    return followers


async def received(ctx: LinkContext, caller: Caller, bucket: Bucket | None = None) -> list[Follower]:
    """The settled, still valid shares that a user has received, optionally only in `bucket`. `Follower.opens` checks
    whether a share's maker still has the bucket."""
    shares = ctx.accounts.shares
    found = await (shares.to(caller) if bucket is None else shares.into(caller, bucket))
    now_us = ctx.replica.env.wall_us()

    async def if_valid(follower: Follower) -> Follower | None:
        await follower.settle()
        has_ended = follower.link.lost_files or follower.link.has_expired(now_us)
        return (
            None if has_ended or (bucket is not None and follower.link.bucket_id != bucket.id) else follower
        )

    return await map_links(if_valid, [await Follower.of(ctx, share) for share in found])


async def map_links[T](
    work: Callable[[Follower], Awaitable[T | None]], followers: Sequence[Follower]
) -> list[T]:
    """Run `work` on several links concurrently. Omits None results, and links that are revoked meanwhile."""

    async def unless_revoked(follower: Follower) -> T | None:
        with suppress(NotFound):
            return await work(follower)
        return None

    return [done for done in await in_batches(unless_revoked, followers) if done is not None]


def covering_name(names: Collection[bytes], link: Link) -> bytes | None:
    """The object or topmost folder among `names` that contains all files of a link."""
    if not link.is_prefix and link.key in names:
        return link.key
    ends = [0, *(at + 1 for at, byte in enumerate(link.key) if byte == ord("/"))]
    return next((link.key[:end] for end in ends if link.key[:end] in names), None)


def _keeps_moving() -> Unavailable:
    return Unavailable("what a link opens keeps being moved; try again")


def _is_added_marker(head: Head) -> bool:
    """Whether sharing has just stored this marker, which says nothing about where the folder's files came from."""
    return head.is_implied and head.origin is None


async def _isolated[T](work: Coroutine[Any, Any, T]) -> T:
    """Do work for another user, whose permits must not mix with those of the request (GATE-1)."""
    return await asyncio.create_task(work, context=Context())
