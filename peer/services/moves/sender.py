"""Authorizes a move's steps as the request that started it (MOVE-2), and only in its original buckets (MOVE-4)."""

from collections.abc import AsyncIterator
from typing import ClassVar, Final

from atoll.errors import Denied, NotFound
from peer.identity.access.actions import Action
from peer.identity.access.facts import HIDDEN, NO_PARAMS, Params
from peer.identity.access.following import LinkContext
from peer.identity.access.gate import Gate, Permit, separate_permits
from peer.identity.accounts.principal import ANONYMOUS, Principal
from peer.identity.accounts.service import Accounts
from peer.objects import callers
from peer.objects.heads import Bucket, Head
from peer.objects.listing import Listing, list_objects
from peer.replication.replica import Replica
from peer.services.moves import links
from peer.services.moves.records import File, Order, Step, is_folder

KEYS_PER_PAGE: Final = 500


class Sender:
    """Provides the `Facts` and the principal of that request."""

    is_s3: ClassVar[bool] = False

    def __init__(self, gate: Gate, accounts: Accounts, replica: Replica, order: Order) -> None:
        self.ctx = LinkContext(gate, accounts, replica, self)
        self.order = order
        self.received: dict[bytes, object] = {}
        self.principal: Principal = ANONYMOUS
        """Refreshed for each permit."""

    def fact(self, key: str) -> str | None:
        if reason := self.order.facts.get(HIDDEN + key):
            raise Denied(reason.decode(), code="UntrustedProxy")
        value = self.order.facts.get(key)
        return None if value is None else value.decode(errors="surrogateescape")

    def audit(self, kind: str, about: str = "") -> None:
        """Does nothing, because the request itself was audited."""

    async def need(
        self,
        action: Action,
        bucket: str,
        key: bytes = b"",
        version: str | None = None,
        params: Params = NO_PARAMS,
    ) -> Permit:
        self.principal = await self.ctx.accounts.credentials.holder_of(self.order.credential)
        permit = await self.ctx.gate.permit(self.principal, action, bucket, key, version, self, params)
        callers.depend_on(bucket, self._check_bucket)
        return permit

    def _check_bucket(self, bucket: Bucket) -> None:
        if bucket.id not in (self.order.bucket_id, self.order.to_bucket_id):
            raise NotFound(f"bucket {bucket.name!r} was deleted during the move", code="NoSuchBucket")

    async def buckets(self) -> tuple[Bucket, Bucket]:
        """Return the source and target buckets, freshly read."""
        self.principal = await self.ctx.accounts.credentials.holder_of(self.order.credential)
        source = await links.reached(self.ctx, self.principal, self.order.bucket)
        target = await links.reached(self.ctx, self.principal, self.order.to_bucket)
        self._check_bucket(source)
        self._check_bucket(target)
        return source, target

    async def check(self, step: Step) -> None:
        """Raise unless the step is allowed at its own names. For a whole bucket, a placeholder key is checked."""
        bucket, key = self.order.bucket, step.key or b"*"
        with separate_permits():
            if is_folder(step.key):
                await self.need(Action.ListBucket, bucket, params=Params(prefix=step.key))
            await self.need(Action.GetObject, bucket, key)
            await self.need(Action.DeleteObject, bucket, key)
            params = Params(source=(bucket, key), tags_later=True)
            await self.need(Action.PutObject, self.order.to_bucket, step.to_key or b"*", params=params)

    async def announce(self, stage: links.Stage) -> list[links.Planned]:
        source, target = await self.buckets()
        steps = {step.key: step.to_key for step in self.order.steps}
        with separate_permits():
            await links.check(self.ctx, self.principal, source, target, steps)
            return await links.announce(self.ctx, self.principal, source, target, steps, stage)

    async def files(self, last: File | None = None) -> AsyncIterator[tuple[File, Head]]:
        """Yield the files under the old names, starting after `last`."""
        for step in range(last.step if last else 0, len(self.order.steps)):
            after: bytes | None = last.key if last and last.step == step else b""
            while after is not None:
                with separate_permits():
                    page = await self._page(self.order.steps[step].key, after)
                for key, head in page.objects:
                    yield File(step, key, head.attempt), head
                after = page.next

    async def _page(self, name: bytes, after: bytes) -> Listing:
        bucket = self.order.bucket
        if is_folder(name):
            objects = (await self.need(Action.ListBucket, bucket, params=Params(prefix=name))).objects
            return await list_objects(
                objects,
                self.ctx.replica,
                bucket,
                prefix=name,
                delimiter=b"",
                after=after,
                limit=KEYS_PER_PAGE,
            )
        objects = (await self.need(Action.GetObject, bucket, name)).objects
        try:
            head = (await objects.find(bucket, name, inline=False)).head
        except NotFound as error:
            if error.code != "NoSuchKey":
                raise
            return Listing([], [], None)
        return Listing([] if after else [(name, head)], [], None)
