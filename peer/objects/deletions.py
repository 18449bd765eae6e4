"""Deletes many objects in one call, a bounded number at once."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from peer.errors import AtollError, Unavailable
from peer.objects.conditions import Conditions
from peer.objects.store import Deleted, Objects

CALL_AT_ONCE, ALL_AT_ONCE = 32, 128
"""How many deletions run at the same time: of one call, and of all calls."""


class Deletion(NamedTuple):
    """One object to delete: the arguments of `Objects.delete`."""

    key: bytes
    version: str | None = None
    conditions: Conditions | None = None
    bypass: bool = False
    batch: str = ""


class Deletions:
    """Deletes many objects at a time for the requests of one port."""

    def __init__(self, objects: Objects) -> None:
        self._objects = objects
        self._turns = asyncio.Semaphore(ALL_AT_ONCE)

    async def run(
        self, bucket: str, unwanted: Sequence[Deletion], operation: bytes = b""
    ) -> list[Deleted | AtollError]:
        """Delete these objects. Return the result of each, in the same order. `operation`: the id of this call; a
        deletion without a version is not done twice under this id (`HeadChange`).

        While the last CALL_AT_ONCE deletions have all failed with Unavailable, further ones get Unavailable without
        being tried. So a call ends within some seconds if no key has a majority. Raises Invalid for a malformed bucket
        name, NotFound if there is no such bucket, and Unavailable if its record cannot be read."""
        await self._objects.buckets.find(bucket, fresh=True)
        call = _Call(self._objects, bucket, operation, len(unwanted))
        left = iter(enumerate(unwanted))
        async with asyncio.TaskGroup() as group:
            for _ in range(min(CALL_AT_ONCE, len(unwanted))):
                group.create_task(self._work(call, left))
        return [result for result in call.results if result is not None]

    async def _work(self, call: _Call, left: Iterator[tuple[int, Deletion]]) -> None:
        """Run deletions from `left`, which all tasks of the call share, and store their outcomes in `call.results`."""
        for at, one in left:
            async with self._turns:
                call.results[at] = await call.delete(one)


class _Call:
    """The state that the deletions of one call share."""

    def __init__(self, objects: Objects, bucket: str, operation: bytes, count: int) -> None:
        """`operation`: the id of the call. `count`: how many deletions it has."""
        self.results: list[Deleted | AtollError | None] = [None] * count
        self._objects = objects
        self._bucket = bucket
        self._operation = operation
        self._unavailable = 0  # deletions in a row that found no majority

    async def delete(self, one: Deletion) -> Deleted | AtollError:
        """Delete one object. Return the result or the error. After CALL_AT_ONCE results in a row were Unavailable,
        return Unavailable without trying."""
        if self._unavailable >= CALL_AT_ONCE:
            return Unavailable("not tried, as no majority answered for the objects before it; try again")
        try:
            done = await self._objects.delete(
                self._bucket, one.key, one.conditions, self._operation, one.version, bypass=one.bypass, batch=one.batch
            )  # fmt: skip
        except AtollError as error:
            self._unavailable = self._unavailable + 1 if isinstance(error, Unavailable) else 0
            return error
        self._unavailable = 0
        return done
