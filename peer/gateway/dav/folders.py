"""Creates, deletes and copies folders, key by key.

DAVTREE-1  Work on a folder succeeds only if it is done for every key. Otherwise the answer is an error, never 207, which
    clients such as rclone take for success.
DAVTREE-2  The gate judges the first MAX_CHECKED keys before anything changes, and each key when its turn comes.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from typing import Final

from atoll.errors import AtollError, Conflict, NotFound, Unavailable
from peer.gateway.api.context import Call
from peer.gateway.api.headers import DEFAULT_TYPE
from peer.gateway.api.sharing.parties import link_context
from peer.gateway.dav import visible
from peer.gateway.dav.guard import Guard
from peer.gateway.dav.places import Place
from peer.gateway.http.accesslog import ACCESS_LOG
from peer.identity.access.actions import Action
from peer.identity.access.facts import Params
from peer.identity.access.gate import Permit, separate_permits
from peer.objects.conditions import Conditions
from peer.objects.copies import Changes
from peer.objects.encryption.blocking import refuse_if_blocked
from peer.objects.encryption.customer import STORED
from peer.objects.heads import Attributes, Head
from peer.objects.listing import Listing, list_objects
from peer.objects.names import check_key
from peer.objects.store import ObjectPut
from peer.objects.upload import BytesBody
from peer.services.moves import links

DEADLINE_S: Final = 240.0
"""Below the five minutes after which rclone and proxies give up."""
KEYS_A_PAGE: Final = 500
MAX_CHECKED: Final = 10_000
DELETIONS_AT_ONCE, COPIES_AT_ONCE = 32, 8
VACANT: Final = Conditions(if_none_match=frozenset("*"))


async def store_empty(permit: Permit, attributes: Attributes, conditions: Conditions | None = VACANT) -> None:
    put = ObjectPut(attributes, 0, permit.guard(conditions))
    await permit.objects.write(permit.ask.bucket, permit.ask.key, BytesBody(), put)


async def create(call: Call, folder: Place, conditions: Conditions | None = VACANT) -> None:
    """Store the folder's marker, as the page does."""
    permit = await call.need(Action.PutObject, folder.bucket, folder.prefix)
    await store_empty(permit, Attributes(DEFAULT_TYPE), conditions)


async def keep_parent(call: Call, gone: Place) -> None:
    """Give a folder that has lost its last key a marker, if possible: a mounted client goes on using it."""
    if (folder := gone.parent).is_top:
        return
    with suppress(AtollError), separate_permits():
        for after in (gone.key, b""):  # clients delete in order, and deleted keys are slow to pass
            page = await page_of(call, folder, after, 2)
            if page.next or not all(head.is_implied for _, head in page.objects):
                return
        bucket = await visible.drive(call, folder.bucket)
        await call.context.mover.refuse_if_moving([(bucket.id, folder.prefix)])
        await create(call, folder)


async def page_of(call: Call, folder: Place, after: bytes, limit: int) -> Listing:
    """Keys at any depth in a folder."""
    bucket, prefix, replica = folder.bucket, folder.prefix, call.context.replica
    with separate_permits():
        objects = (await call.need(Action.ListBucket, bucket, params=Params(prefix=prefix))).objects
        return await list_objects(
            objects, replica, bucket, prefix=prefix, delimiter=b"", after=after, limit=limit
        )


async def permit_copy(call: Call, source: Permit, head: Head, bucket: str, key: bytes) -> Permit:
    """The permit to store a copy of this version of the source."""
    await source.need_tags(head)
    params = Params(source=(source.ask.bucket, source.ask.key), tags=head.tags or {}, copied=head)
    target = await call.need(Action.PutObject, bucket, check_key(key), params=params)
    if head.needs_key:
        refuse_if_blocked(await target.objects.buckets.find(bucket))
    return target


class Folder:
    """The work of one request on all keys in a folder."""

    def __init__(self, call: Call, guard: Guard, place: Place) -> None:
        self._call, self._guard, self._place = call, guard, place
        self._env = call.context.replica.env
        self._until_s = self._env.now() + DEADLINE_S

    def key_in(self, target: Place, key: bytes) -> bytes:
        return target.prefix + key[len(self._place.prefix) :]

    async def check(self, judge: Callable[[bytes, Head], Awaitable[object]]) -> None:
        """Let `judge` refuse the request because of a key (DAVTREE-2)."""
        checked = 0
        async for page in self._pages():
            for key, head in page:
                with separate_permits():
                    await judge(key, head)
            if (checked := checked + len(page)) >= MAX_CHECKED:
                return

    async def check_deletion(self) -> None:
        await self.check(lambda key, _: self._call.need(Action.DeleteObject, self._place.bucket, key))
        await self._announce_deletion("plan")

    async def need_no_files(self) -> None:
        async for page in self._pages():
            if any(head.size or not key.endswith(b"/") for key, head in page):
                raise _has_files()

    async def delete(self, *, files: bool = True) -> None:
        """Delete all keys, and end the links and shares in the folder. Without `files`, raise at the first file."""
        bucket = self._place.bucket
        # By this label the page shows one entry in Deleted.
        batch = f"{self._place.prefix.count(b'/')}.{self._env.rng.getrandbits(32):08x}"

        async def delete(key: bytes) -> None:
            if not (files or key.endswith(b"/")):
                raise _has_files()
            permit = await self._call.need(Action.DeleteObject, bucket, key)
            await permit.objects.delete(bucket, key, permit.guard(None), batch=batch)
            ACCESS_LOG.item(self._call, (bucket, key, None), 204)

        await self._announce_deletion("begin")
        try:
            await self._each(delete, DELETIONS_AT_ONCE)
        finally:
            with suppress(AtollError):  # a link also settles when it is used
                await self._announce_deletion("end")

    async def copy(self, target: Place, *, replace: bool) -> None:
        """Files that the target has already are skipped, so that a repeated request gets further."""
        call, bucket = self._call, self._place.bucket

        async def judge(key: bytes, head: Head) -> None:
            source = await call.need(Action.GetObject, bucket, key)
            await permit_copy(call, source, head, target.bucket, self.key_in(target, key))

        async def copy(key: bytes) -> None:
            source, to_key = await call.need(Action.GetObject, bucket, key), self.key_in(target, key)
            found = await source.objects.find(bucket, key, customer=STORED)
            there = await visible.file_at(call, target.bucket, to_key)
            permit = await permit_copy(call, source, found.head, target.bucket, to_key)
            if there is None or there.described != found.head.described:
                conditions = permit.guard(None if replace else VACANT)
                await permit.objects.copies.copy(
                    found,
                    target.bucket,
                    to_key,
                    Changes(more=self._guard.holder_field),
                    conditions=conditions,
                )
                ACCESS_LOG.item(call, (target.bucket, to_key, None), 201)

        await self.check(judge)
        await self._each(copy, COPIES_AT_ONCE)

    async def _announce_deletion(self, stage: links.Stage) -> None:
        ctx, sender, steps = link_context(self._call), self._call.principal, {self._place.prefix: None}
        with separate_permits():
            bucket = await links.reached(ctx, sender, self._place.bucket)
            await links.check(ctx, sender, bucket, bucket, steps)
            await links.announce(ctx, sender, bucket, bucket, steps, stage)

    async def _each(self, work: Callable[[bytes], Awaitable[None]], at_once: int) -> None:
        """Raises the first error, when no key is under way any more."""
        turns, errors = asyncio.Semaphore(at_once), list[AtollError]()

        async def attempt(key: bytes) -> None:
            async with turns:
                try:
                    if not errors:
                        self._check_deadline()
                        with separate_permits():
                            await work(key)
                except AtollError as error:
                    if not (isinstance(error, NotFound) and error.code == "NoSuchKey"):
                        errors.append(error)

        bucket = await visible.drive(self._call, self._place.bucket)
        async for page in self._pages():
            await self._call.context.mover.refuse_if_moving([(bucket.id, self._place.prefix)])
            await self._guard.recheck_locks()
            await asyncio.gather(*(attempt(key) for key, _ in page))
            if errors:
                raise errors[0]

    async def _pages(self) -> AsyncIterator[list[tuple[bytes, Head]]]:
        call, credentials, after = self._call, self._call.context.accounts.credentials, b""
        while True:
            page = await page_of(call, self._place, after, KEYS_A_PAGE)
            yield page.objects
            if page.next is None:
                return
            after = page.next
            self._check_deadline()
            # The key or a share may have been revoked meanwhile.
            call.act_for(await credentials.holder_of(await credentials.reference_to(call.principal)))
            call.received.clear()

    def _check_deadline(self) -> None:
        if self._env.now() > self._until_s:
            raise Unavailable(
                "the folder is too large for one request, and only a part is done; repeat the request"
            )


def _has_files() -> Conflict:
    message = (
        "a file cannot replace a folder that has files; to put it inside, add its name to the destination"
    )
    return Conflict(message, code="FolderNotEmpty", status=409)
