"""Uploads take turns by user, wait while others are served, and leave buffers to reads."""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from atoll.errors import Invalid, Unavailable
from peer.base.buffers import BufferPool, Lease
from peer.base.memory import Budget
from peer.base.turns import NEWEST_FIRST_S, STUCK_S, Lane, Shortage, Turns
from peer.objects.callers import CALLER, Caller
from peer.objects.upload import Upload, Uploads
from peer.runtime.realenv import LoopEnv
from tools.lab.sim.machine.loop import VirtualLoop

CHUNK = 4096


def simulated(scenario: Callable[[], Awaitable[None]]) -> Callable[[], None]:
    return lambda: VirtualLoop().run(scenario())


def now() -> float:
    return asyncio.get_running_loop().time()


class Peer:
    """With the least memory. A put takes a second, and its last transfer keeps the buffer for `straggle_s` more."""

    def __init__(self, straggle_s: float = 0) -> None:
        self.pool, self.straggle_s, self.storing = BufferPool(9, chunk_bytes=CHUNK), straggle_s, 0
        ring: Any = SimpleNamespace(epoch=SimpleNamespace(chunk_bytes=CHUNK))
        chunks: Any = SimpleNamespace(put=self._put, window=lambda *_: None)
        env = LoopEnv(asyncio.get_running_loop())
        self.uploads = Uploads(env, ring, chunks, self.pool, 0, budget=Budget(0, 4))

    async def _put(self, lease: Lease, *_: bytes) -> bytes:
        self.storing += 1
        await asyncio.sleep(1)
        self.storing -= 1
        asyncio.get_running_loop().call_later(self.straggle_s, lease.hand_on().release)
        return bytes(32)

    async def upload(self, user: bytes, chunks: int, pause_s: float = 0) -> float:
        """Return how long it took. The client pauses before each eighth of a chunk."""
        CALLER.set(Caller(user=user))
        pieces, began_s = iter([bytes(CHUNK // 8)] * 8 * chunks), now()
        body: Any = SimpleNamespace(
            read=lambda few=False: asyncio.sleep(pause_s, next(pieces, b"")), holds_buffer=bool
        )
        await Upload(self.uploads, body, b"attempt", b"back").run()
        return now() - began_s


@simulated
async def test_many_uploads_delay_neither_reads_nor_another_user_and_all_succeed() -> None:
    for peer in (Peer(), Peer(straggle_s=2)):
        films = asyncio.gather(*(peer.upload(b"bob", 2) for _ in range(150)))
        for _ in range(5):
            await asyncio.sleep(4.3)
            assert peer.storing <= 4 and peer.pool.stats.lent <= 6 and not peer.uploads.lacks_buffers
            assert peer.uploads.shortage().blocked_s <= 3, "else slow clients are cut off"
            assert await peer.upload(b"ann", 1) == pytest.approx(1, abs=0.01)
        assert max(await films) > 2 * STUCK_S
        await asyncio.sleep(3)
        assert not peer.pool.stats.lent and peer.uploads.shortage() == Shortage()


@simulated
async def test_uploads_wait_for_slow_clients_that_keep_sending() -> None:
    peer = Peer()
    await asyncio.gather(*(peer.upload(b"bob", 3, pause_s=STUCK_S / 2) for _ in range(14)))
    await asyncio.sleep(1)


@simulated
async def test_an_upload_does_not_wait_for_each_stalled_one_of_its_user() -> None:
    async def stalled() -> None:
        async def read(few: bool = False) -> bytes:
            if pieces:
                return pieces.pop()
            await asyncio.sleep(5)
            raise Invalid("cut off")

        CALLER.set(Caller(user=b"bob"))
        pieces = [b"x", b"x", b"x"]
        await Upload(peer.uploads, SimpleNamespace(read=read, holds_buffer=bool), b"attempt", b"back").run()

    peer = Peer()
    with mock.patch("peer.objects.upload.GATHER_BYTES", 1):
        crowd = asyncio.gather(*(stalled() for _ in range(200)), return_exceptions=True)
        await asyncio.sleep(0.5)
        assert await peer.upload(b"bob", 3) <= 5 + 3, "one stall, and a second for each chunk"
        await crowd


@simulated
async def test_a_fast_upload_does_not_wait_for_the_slow_ones_of_its_user() -> None:
    peer = Peer()
    with mock.patch("peer.objects.upload.GATHER_BYTES", CHUNK // 8):
        slow = asyncio.gather(*(peer.upload(b"bob", 2, pause_s=5) for _ in range(30)))
        for _ in range(5):
            await asyncio.sleep(23)
            assert await peer.upload(b"bob", 1) < 3, "a slow one keeps its buffer for 40 s"
        await slow


@simulated
async def test_slow_and_fast_uploads_of_one_user_leave_a_buffer_to_another() -> None:
    queues = Peer().uploads.queues
    with ExitStack() as leases:
        CALLER.set(Caller(user=b"bob"))
        for is_slow in [True] * 6 + [False]:
            leases.enter_context(await queues.take_buffer(is_slow=is_slow))
        CALLER.set(Caller(user=b"ann"))
        leases.enter_context(await queues.take_buffer())
        assert now() < 1


@simulated
async def test_the_oldest_request_is_first_again_soon_after_a_wasted_turn() -> None:
    async def request(number: int) -> None:
        end = await turns.take("ann")
        order.append(number)
        await asyncio.sleep(NEWEST_FIRST_S * 0.6)
        turns.note_progress()
        if number == 0:
            turns.note_wasted("ann")
        end()

    turns, order = Turns(now, 1, reserve=0), []
    await asyncio.gather(*map(request, range(6)))
    assert order == [0, 5, 4, 1, 2, 3]


@simulated
async def test_failed_puts_are_no_progress() -> None:
    async def hang(*_: object) -> bytes:
        await asyncio.sleep(5)
        raise Unavailable("the disks hang")

    peer, began_s = Peer(), now()
    peer.uploads.chunks.put = hang
    ends = await asyncio.gather(*(peer.upload(b"bob", 2) for _ in range(150)), return_exceptions=True)
    assert all(isinstance(end, Unavailable) for end in ends) and now() - began_s <= 2 * STUCK_S + 15
    peer.uploads.chunks.put = peer._put
    await peer.upload(b"bob", 1)
    await asyncio.gather(*(peer.upload(b"bob", 1, pause_s=STUCK_S / 2) for _ in range(14)))
    await asyncio.sleep(1)


@simulated
async def test_a_full_window_is_confirmed_without_a_turn_of_the_disks() -> None:
    peer = Peer()
    window = SimpleNamespace(
        put=peer._put, make_room=lambda: asyncio.sleep(20), confirm=lambda: asyncio.sleep(0)
    )
    peer.uploads.chunks.window = lambda *_: window
    films = asyncio.gather(*(peer.upload(b"bob", 2) for _ in range(2)))
    await asyncio.sleep(2)
    assert await peer.upload(b"bob", 1) == pytest.approx(1, abs=0.01)
    assert min(await films) > 20


@simulated
async def test_a_wait_for_the_disks_is_not_held_against_the_next_client() -> None:
    peer = Peer()
    films = asyncio.gather(*(peer.upload(b"bob", 1) for _ in range(20)))
    await asyncio.sleep(2.1)
    assert peer.uploads.queues.buffers.shortage().waited_s > 2 and peer.uploads.shortage() == Shortage()
    await films


@simulated
async def test_only_a_fast_lane_or_one_without_a_turn_is_blocked_and_only_until_a_turn_begins() -> None:
    slow, fast, other = Lane("bob", False), Lane("bob", True), Lane("ann", False)
    for holder, waiter, blocked_s in ((slow, slow, 0), (slow, other, 9), (fast, fast, 9)):
        turns = Turns(now, 1, reserve=0)
        end = await turns.take(holder)
        waits = [asyncio.ensure_future(turns.take(waiter)) for _ in range(2)]
        await asyncio.sleep(9)
        assert turns.shortage() == pytest.approx((9, blocked_s), abs=0.01)
        end()
        assert turns.shortage() == pytest.approx((9, 0), abs=0.01)
        for wait in waits:
            (await wait)()


@simulated
async def test_a_request_that_is_too_large_for_the_reserve_does_not_keep_others_from_it() -> None:
    turns = Turns(now, 4, reserve=1)
    end = await turns.take("bob", 4)
    large = asyncio.ensure_future(turns.take("eve", 3))
    await asyncio.sleep(1)
    (await turns.take("ann"))()
    end()
    await large


@simulated
async def test_users_are_served_in_rotation() -> None:
    async def request(name: str) -> None:
        end = await turns.take(name[0])
        order.append(name)
        await asyncio.sleep(1)
        end()

    turns, order = Turns(now, 1, reserve=0), []
    await asyncio.gather(*map(request, ["a0", "a1", "a2", "a3", "b1", "b2", "c1"]))
    assert order == ["a0", "a1", "b1", "c1", "a2", "b2", "a3"]


@simulated
async def test_a_request_is_refused_if_nothing_advances() -> None:
    turns, began_s = Turns(now, 1, reserve=1), now()
    await turns.take("ann")
    with pytest.raises(Unavailable) as refused:
        await turns.take("ann")
    assert refused.value.code == "SlowDown" and now() - began_s == pytest.approx(STUCK_S)
    assert turns.waiting_since_s is None


@simulated
async def test_cancellations_lose_no_turn_and_the_bound_holds() -> None:
    async def request(amount: int) -> None:
        end = await turns.take(rng.randrange(5), amount)
        held.append(amount)
        try:
            assert sum(held) <= 8
            await asyncio.sleep(1)
        finally:
            held.remove(amount)
            end()
            rng.choice(tasks).cancel()  # at times the one that was just served

    turns, rng, held = Turns(now, 5, reserve=3), random.Random(1), []
    for _ in range(30):
        tasks = [asyncio.ensure_future(request(rng.randint(1, 3))) for _ in range(12)]
        ends = await asyncio.gather(*tasks, return_exceptions=True)
        assert not any(isinstance(end, Exception) for end in ends)
        (await turns.take("all", 5))()
