"""Writes through a peer whose join is aborted and repeated. In between, the others may collect the chunks of its writes."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import replace
from typing import Any

import pytest

from atoll.errors import Unavailable
from peer.objects.copies import Changes
from peer.objects.encryption.masters import fingerprint_of
from peer.objects.heads import ENABLED
from peer.objects.multipart.completion import RequestedPart
from peer.objects.references import NAMING
from peer.replication.keys import UPLOAD
from ring.changes import aborted, completed, joined, joint_of, removed
from ring.epoch import Epoch
from tests.support.objects.encrypted import LONG, NEW, OLD, Encrypted
from tests.support.objects.world import Body
from tests.support.replication.chunks import Store, simulate_stores
from tests.support.replication.collected import PASS_S, collected
from tests.support.replication.world import SimPeers, error_of

Write = Callable[[], Awaitable[Any]]
OTHER = LONG[::-1]


class Joining(Encrypted):
    """Three members that collect garbage, and `newcomer`, the gateway of a fourth peer that is still joining."""

    def __init__(self, world: SimPeers, stores: tuple[Store, ...]) -> None:
        super().__init__(world, stores[:3])
        self.stores = stores
        self.newcomer = self.gateway(3, NEW, OLD)
        self.c = self.gateway(2, NEW, OLD)
        collected(*stores, naming=NAMING)

    @property
    def epoch(self) -> Epoch:
        return self.stores[0].peer.replica.epoch

    async def install(self, epoch: Epoch, *, newcomer_too: bool = True) -> None:
        for one in self.stores if newcomer_too else self.stores[:3]:
            await one.peer.replica.epochs.install(epoch)

    async def admit(self) -> None:
        await self.install(joint_of(self.epoch, joined(self.epoch, self.stores[3].peer.member)))

    def before_commit(self, event: Write) -> None:
        """Run `event` once, when the newcomer has stored chunks or references and is about to change a register."""
        registers, chunks = self.stores[3].peer.replica.registers, self.stores[3].chunks
        change, due = registers.change, [event]
        stored: list[None] = []

        def noting(store: Any) -> Any:
            async def noted(*args: Any, **more: Any) -> Any:
                stored.append(None)
                return await store(*args, **more)

            return noted

        async def changing(key: bytes, *args: Any, **more: Any) -> Any:
            if stored and due and key[0] != UPLOAD:  # an upload is claimed while references are added
                await due.pop()()
            return await change(key, *args, **more)

        chunks.write, chunks.refer_all, registers.change = (
            noting(chunks.write),
            noting(chunks.refer_all),
            changing,
        )


def simulate(scenario: Callable[[Joining], Coroutine[Any, Any, None]]) -> None:
    async def run(world: SimPeers, *stores: Store) -> None:
        it = Joining(world, stores)
        await it.install(removed(it.epoch, stores[3].peer.id))
        await it.a.keys.set_policy(False)
        await it.a.buckets.create("bucket", 2)
        await it.admit()
        await scenario(it)

    simulate_stores(run, peers=4)


# Each of these returns a write through the newcomer. After that write, "key" contains LONG.


async def put(it: Joining) -> Write:
    return lambda: it.put(b"key", LONG, by=it.newcomer)


async def copy(it: Joining) -> Write:
    await it.put(b"source", LONG)

    async def write() -> None:
        await it.newcomer.copies.copy(await it.a.find("bucket", b"source"), "bucket", b"key", Changes())
        await it.a.delete("bucket", b"source")

    return write


async def part(it: Joining) -> Write:
    upload = await it.a.multipart.begin("bucket", b"key", content_type="x/y")

    async def write() -> None:
        one = await it.newcomer.multipart.put_part("bucket", b"key", upload, 1, Body(LONG), size=len(LONG))
        await it.a.multipart.complete("bucket", b"key", upload, [RequestedPart(1, one.etag)])

    return write


async def completion(it: Joining) -> Write:
    upload = await it.a.multipart.begin("bucket", b"key", content_type="x/y")
    await it.a.multipart.put_part("bucket", b"key", upload, 1, Body(LONG), size=len(LONG))
    return lambda: it.newcomer.multipart.complete("bucket", b"key", upload, None)


async def encryption(it: Joining) -> Write:
    head = await it.put(b"key", LONG)
    known = await it.a.buckets.encrypt("bucket")
    return lambda: it.newcomer.rewriting.encrypt(known, b"key", head.version)


async def encryption_of_an_old_version(it: Joining) -> Write:
    await it.a.buckets.set_versioning("bucket", ENABLED)
    old, new = await it.put(b"key", LONG), await it.put(b"key", OTHER)
    known = await it.a.buckets.encrypt("bucket")

    async def write() -> None:
        await it.newcomer.rewriting.encrypt(known, b"key", old.version)
        await it.a.delete("bucket", b"key", version=new.version)

    return write


async def rotation(it: Joining) -> Write:
    await it.a.buckets.encrypt("bucket")
    await it.put(b"key", LONG)
    return lambda: it.newcomer.keys.rotate(fingerprint_of(NEW))


WRITES = [put, copy, part, completion, encryption, encryption_of_an_old_version, rotation]


@pytest.mark.parametrize("sees_abort", [True, False], ids=["seen", "missed"])
@pytest.mark.parametrize("prepare", WRITES, ids=lambda one: one.__name__)
def test_a_write_that_outlasts_an_aborted_join_is_refused_and_can_be_repeated(
    prepare, sees_abort: bool
) -> None:
    """Goal (ATTEMPT-4): no record comes to name chunks that were collected while their coordinator was out of the ring,
    even if the coordinator never received that epoch."""

    async def scenario(it: Joining) -> None:
        async def abort_and_repeat() -> None:
            if not sees_abort:
                it.world.isolate(it.stores[3].peer)
            await it.install(aborted(it.epoch), newcomer_too=sees_abort)
            await asyncio.sleep(6 * PASS_S)
            await it.admit()
            it.world.join_up()

        write = await prepare(it)
        it.before_commit(abort_and_repeat)
        error = await error_of(write())
        assert type(error) is Unavailable and "join" in str(error)
        await write()
        await asyncio.sleep(6 * PASS_S)
        assert await it.get(b"key") == LONG

    simulate(scenario)


@pytest.mark.parametrize("why", ["versions", "encryption"])
def test_a_put_that_needs_a_new_attempt_after_an_aborted_join_reports_no_lost_data(why: str) -> None:
    """Goal (ATTEMPT-4): a put whose chunks were collected fails with Unavailable, which clients retry, and not with
    Corrupt, also if it would first add references to these chunks or encrypt them."""

    async def scenario(it: Joining) -> None:
        async def abort_and_repeat() -> None:
            await it.install(aborted(it.epoch))
            await asyncio.sleep(6 * PASS_S)
            if why == "encryption":
                await it.a.buckets.encrypt("bucket")
            await it.admit()

        if why == "versions":
            await it.a.buckets.set_versioning("bucket", ENABLED)
        write = await put(it)
        it.before_commit(abort_and_repeat)
        error = await error_of(write())
        assert type(error) is Unavailable and "join" in str(error)
        await write()
        assert await it.get(b"key") == LONG

    simulate(scenario)


def test_a_write_outlasts_a_join_that_is_completed() -> None:
    """Goal (ATTEMPT-4): the final epoch of its join does not end a peer's attempts, nor do epochs that it misses later."""

    async def scenario(it: Joining) -> None:
        async def complete_and_skip() -> None:
            await it.install(completed(it.epoch))
            await it.install(replace(it.epoch, number=it.epoch.number + 5))

        it.before_commit(complete_and_skip)
        number = it.epoch.number
        await it.put(b"key", LONG, by=it.newcomer)
        assert it.epoch.number == number + 6 and await it.get(b"key") == LONG

    simulate(scenario)
