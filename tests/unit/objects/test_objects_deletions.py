"""Many deletions in one call: each key has its own result, and the call ends early if a majority of owners is missing."""

import asyncio
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any, cast

import pytest

from atoll.errors import AtollError, Conflict, Unavailable, UnknownOutcome
from peer.objects.deletions import Deletion, Deletions
from peer.objects.fanout import CALL_SLOTS, MAX_EXTRA, TOTAL_SLOTS
from peer.objects.store import Deleted
from peer.replication.registers.coordinator import ROUND_S
from tools.lab.sim.machine.loop import VirtualLoop


class Objects:
    """Deletes a key in two round trips and one seek of a disk that seeks for one key at a time. Raises the error that
    `errors` has for the key, and Unavailable if the seek would end after the deadline of a round."""

    def __init__(
        self, errors: Mapping[bytes, AtollError] = {}, round_trip_s: float = 0.001, seek_s: float = 0.008, cached: int = 0
    ) -> None:  # fmt: skip
        """`cached`: so many keys, the first, need no seek."""
        self.errors, self.round_trip_s, self.seek_s, self.cached = errors, round_trip_s, seek_s, cached
        self.tried: list[bytes] = []
        self.now = self.most = 0
        self.loop = VirtualLoop()
        self._seeks_until_s = 0.0
        self.buckets = SimpleNamespace(find=self.find)
        self.uploads = SimpleNamespace(env=SimpleNamespace(now=self.loop.time))
        self.deletions = Deletions(cast(Any, self))

    async def find(self, name: str) -> None:
        await asyncio.sleep(self.round_trip_s)

    async def delete(self, bucket: str, key: bytes, *_: Any, **__: Any) -> Deleted:
        self.tried.append(key)
        self.now += 1
        self.most = max(self.most, self.now)
        wait_s = 0.0
        if len(self.tried) > self.cached:
            wait_s = max(0.0, self._seeks_until_s - self.loop.time()) + self.seek_s
            if wait_s <= ROUND_S:
                self._seeks_until_s = self.loop.time() + wait_s
        try:
            await asyncio.sleep(min(wait_s, ROUND_S) + 2 * self.round_trip_s)
        finally:
            self.now -= 1
        if wait_s > ROUND_S:
            raise Unavailable("no answer in time")
        if key in self.errors:
            raise self.errors[key]
        return Deleted(True, None, False)

    def run(self, unwanted: list[Deletion], calls: int = 1) -> list[Deleted | AtollError]:
        """Make so many calls at once, and return the results of the first."""

        async def run() -> list[Deleted | AtollError]:
            return (await asyncio.gather(*[self.deletions.run("bucket", unwanted) for _ in range(calls)]))[0]

        return self.loop.run(run())


DELETED = Deleted(True, None, False)


def keys(count: int) -> list[Deletion]:
    return [Deletion(b"%d" % number) for number in range(count)]


def test_results_have_the_order_of_the_request() -> None:
    conflict = Conflict("another ETag")
    results = Objects({b"7": conflict}, seek_s=0).run(keys(1000))
    assert results == [conflict if at == 7 else DELETED for at in range(1000)]


@pytest.mark.parametrize(
    ("seek_s", "calls", "most"),
    [(0.008, 1, CALL_SLOTS), (0.008, 9, TOTAL_SLOTS), (0, 1, CALL_SLOTS + MAX_EXTRA), (0, 9, TOTAL_SLOTS + MAX_EXTRA)],
)  # fmt: skip
def test_concurrent_deletions_are_bounded_per_call_and_in_total(seek_s: float, calls: int, most: int) -> None:
    """Goal: a disk that seeks gets few deletions at a time, so that other clients get their turn. Fast ones get more."""
    objects = Objects(seek_s=seek_s)
    objects.run(keys(1000), calls)
    assert objects.most == most and len(objects.tried) == 1000 * calls
    assert objects.deletions.fanout.extra == 0


def test_deletions_of_one_key_are_bounded() -> None:
    objects = Objects(seek_s=0)
    assert objects.run(keys(1) * 1000) == [DELETED] * 1000 and objects.most == CALL_SLOTS


def test_a_call_that_was_too_wide_for_its_uncached_keys_succeeds() -> None:
    objects = Objects(round_trip_s=0.041, cached=100)
    assert objects.run(keys(1000)) == [DELETED] * 1000
    assert len(objects.tried) > 1000, "some had no answer in time"


def test_a_deletion_that_may_have_happened_is_not_repeated() -> None:
    """Goal: no key gets a second delete marker."""
    unknown = UnknownOutcome("the answer was lost")
    objects = Objects({b"500": unknown}, seek_s=0)
    assert objects.run(keys(1000))[500] is unknown and len(objects.tried) == 1000


@pytest.mark.parametrize("turns", range(4))
def test_a_cancelled_call_gives_back_its_extra_workers(turns: int) -> None:
    objects = Objects(seek_s=0)

    async def run() -> None:
        call = asyncio.ensure_future(objects.deletions.run("bucket", keys(1000)))
        await asyncio.sleep(0.003)
        for _ in range(turns + 2):
            await asyncio.sleep(0)
        assert objects.deletions.fanout.extra > 0
        call.cancel()
        await asyncio.gather(call, return_exceptions=True)

    objects.loop.run(run())
    assert objects.deletions.fanout.extra == objects.now == 0


@pytest.mark.parametrize(
    ("seek_s", "most"), [(0.008, 100 + 3 * CALL_SLOTS), (0, 100 + 3 * CALL_SLOTS + MAX_EXTRA)]
)
def test_without_a_majority_the_rest_is_not_tried(seek_s: float, most: int) -> None:
    """Goal: once deletions fail for want of a majority, the remaining keys are not tried. Each of them gets the error, so
    that a call for 1,000 keys fails about as soon as one for a few."""
    objects = Objects({one.key: Unavailable("no majority") for one in keys(1000)[100:]}, seek_s=seek_s)
    assert [type(result) for result in objects.run(keys(1000))] == [Deleted] * 100 + [Unavailable] * 900
    assert len(objects.tried) <= most
