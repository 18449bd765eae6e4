"""Many deletions in one call: each key has its own result, and the call ends early if a majority of owners is missing."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from peer.errors import AtollError, Conflict, Unavailable
from peer.objects.deletions import ALL_AT_ONCE, CALL_AT_ONCE, Deletion, Deletions
from peer.objects.store import Deleted


class Objects:
    """Deletes the key it is given after one turn of the event loop, and raises the error that `errors` has for it."""

    def __init__(self, errors: dict[bytes, AtollError]) -> None:
        self.errors = errors
        self.tried: list[bytes] = []
        self.now = self.most = 0
        self.buckets = SimpleNamespace(find=self.find)

    async def find(self, name: str, *, fresh: bool) -> None:
        assert fresh, "a bucket that is gone is told as such"

    async def delete(self, bucket: str, key: bytes, *_: Any, **__: Any) -> Deleted:
        self.tried.append(key)
        self.now += 1
        self.most = max(self.most, self.now)
        await asyncio.sleep(0)
        self.now -= 1
        if key in self.errors:
            raise self.errors[key]
        return Deleted(True, None, False)


def keys(count: int) -> list[Deletion]:
    return [Deletion(b"%d" % number) for number in range(count)]


def test_results_have_the_order_of_the_request() -> None:
    conflict = Conflict("another ETag")
    objects: Any = Objects({b"7": conflict})

    async def run() -> list[Deleted | AtollError]:
        return await Deletions(objects).run("bucket", keys(100))

    results = asyncio.run(run())
    assert results == [conflict if at == 7 else Deleted(True, None, False) for at in range(100)]


def test_concurrent_deletions_are_bounded_per_call_and_in_total() -> None:
    """Goal: one call deletes at most CALL_AT_ONCE keys at a time, and all calls together at most ALL_AT_ONCE."""
    for calls, most in ((1, CALL_AT_ONCE), (9, ALL_AT_ONCE)):
        objects: Any = Objects({})

        async def run(objects: Any = objects, calls: int = calls) -> None:
            deletions = Deletions(objects)
            await asyncio.gather(*[deletions.run("bucket", keys(200)) for _ in range(calls)])

        asyncio.run(run())
        assert objects.most == most and len(objects.tried) == 200 * calls


def test_without_a_majority_the_rest_is_not_tried() -> None:
    """Goal: once deletions fail for want of a majority, the remaining keys are not tried. Each of them gets the error, so
    that a call for 1,000 keys fails about as soon as one for a few."""
    objects: Any = Objects({one.key: Unavailable("no majority") for one in keys(1000)[100:]})

    async def run() -> list[Deleted | AtollError]:
        return await Deletions(objects).run("bucket", keys(1000))

    results = asyncio.run(run())
    assert [type(result) for result in results] == [Deleted] * 100 + [Unavailable] * 900
    assert len(objects.tried) < 100 + 3 * CALL_AT_ONCE
