"""A bucket that is created, used and deleted again and again under one name, each step through a random peer.

So most peers have cached the record of a former bucket, whose encryption key is gone. One client does all the steps, so
the bucket exists throughout each use, and no use may be told that something is missing.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from peer.objects.multipart.completion import RequestedPart
from tools.lab.sim.judges import linear
from tools.lab.sim.objects.clients import ObjectRun
from tools.lab.sim.objects.whole_peer import Store

SOURCE = "source"
"""A bucket that stays. Copies come from its one object."""
KEY = b"key"
ENCRYPTED = 0.8
"""The share of the buckets that are encrypted."""


class Recreated:
    def __init__(self, run: ObjectRun) -> None:
        self._run = run
        self._rng = run.stream("recreated")
        self._number = 0
        self._value = run.new_value(self._rng.randrange(3))

    @property
    def _name(self) -> str:
        return f"again-{self._number}"

    async def prepare(self) -> None:
        """Create the source of the copies. Call this before the faults begin."""
        while not await self._ask(partial(self._create, SOURCE)):  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.1)
        while not await self._ask(partial(self._put, SOURCE)):  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.1)

    async def work(self, is_stopping: Callable[[], bool]) -> None:
        while not is_stopping():
            if await self._live_once():
                self._run.story.fault("bucket deleted", "world", self._name)
            else:
                self._number += 1  # a request that failed may still take effect, so give this name up
            await asyncio.sleep(self._rng.random())

    async def _live_once(self) -> bool:
        """Create, use and delete the bucket. Return False as soon as a request fails."""
        name = self._name
        uses = self._rng.choices(
            (self._list, self._list, self._put, self._copy, self._upload, self._set), k=3
        )
        for step in (self._create, *uses, self._delete):
            if not await self._ask(partial(step, name)):
                return False
        return True

    async def _ask(self, work: Callable[[Store], Awaitable[None]]) -> bool:
        peer = self._run.cluster.any_serving(self._rng)
        outcome, _, error = await self._run.ask("recreator", peer, self._name, work)
        if outcome in (linear.ABSENT, linear.MISMATCH):
            self._run.problems.append(f"untrue error at {self._name}, through {peer.name}: {error}")
        return outcome == linear.OK

    async def _create(self, name: str, store: Store) -> None:
        await store.objects.keys.set_policy(self._rng.random() < ENCRYPTED)
        await store.objects.buckets.create(name, shards=2)

    async def _delete(self, name: str, store: Store) -> None:
        await store.objects.delete(name, KEY)
        await store.objects.buckets.delete(name)

    async def _list(self, name: str, store: Store) -> None:
        await store.objects.versions(name)

    async def _set(self, name: str, store: Store) -> None:
        await store.objects.rights.change(name, {"note": str(self._rng.random())})

    async def _put(self, name: str, store: Store) -> None:
        await store.objects.put(name, KEY, self._run.body(self._value), size=None, content_type=self._value)
        await self._run.read_whole(store, await store.objects.find(name, KEY))

    async def _copy(self, name: str, store: Store) -> None:
        await store.objects.copies.copy(await store.objects.find(SOURCE, KEY), name, KEY)
        await self._run.read_whole(store, await store.objects.find(name, KEY))

    async def _upload(self, name: str, store: Store) -> None:
        multipart = store.objects.multipart
        upload = await multipart.begin(name, KEY, content_type=self._value)
        part = await multipart.put_part(name, KEY, upload, 1, self._run.body(self._value), size=None)
        await multipart.complete(name, KEY, upload, [RequestedPart(1, part.etag)])
        await self._run.read_whole(store, await store.objects.find(name, KEY))
