"""The laws of a peer's budget for clients (BUDGET-1 to BUDGET-3), in virtual time."""

import asyncio
from collections.abc import Callable
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

from hypothesis import given, settings
from hypothesis import strategies as st

from peer.base import client_budget
from peer.base.buffers import BufferPool, Lease
from peer.base.client_budget import BODIES_BYTES, BODIES_RESERVE_BYTES, WORK_PLACES, ClientBudget
from peer.gateway.http.inflow import MAX_TICKS, PRESSED_TICKS, TICK_S, Inflow
from peer.objects.callers import CALLER, Caller
from peer.objects.upload import Uploads
from peer.replication.chunks.get import TAKE_S
from peer.runtime.realenv import LoopEnv
from tests.support.effort import examples
from tools.lab.sim.machine.loop import VirtualLoop


class Socket(asyncio.Transport):
    def __init__(self) -> None:
        super().__init__({"peername": ("192.0.2.1", 1)})
        self.reading = asyncio.Event()
        self.is_aborted = False

    def pause_reading(self) -> None:
        self.reading.clear()

    def resume_reading(self) -> None:
        self.reading.set()

    def is_closing(self) -> bool:
        return self.is_aborted

    def abort(self) -> None:
        self.is_aborted = True


def now() -> float:
    return asyncio.get_running_loop().time()


SECONDS = st.integers(0, 20)
REQUESTS = st.lists(st.tuples(st.integers(0, 2), st.integers(1, 16 << 20), SECONDS, SECONDS), max_size=30)


@settings(max_examples=examples(200), deadline=None)
@given(REQUESTS)
def test_bodies_stay_within_the_budget_and_wait_unread(requests: list[tuple[int, int, int, int]]) -> None:
    """Each request has a user, a size, the time of its head, and how long it then lasts, whether it has a place or not."""
    held: dict[Inflow, int] = {}

    async def request(budget: ClientBudget, user: int, size: int, begins_s: int, lasts_s: int) -> None:
        inflow = Inflow(socket := Socket(), budget)
        await asyncio.sleep(begins_s)
        inflow.enter()
        await socket.reading.wait()
        inflow.end_head(has_body=True)
        admitting = asyncio.create_task(inflow.admit_body(user, size))
        await asyncio.wait([admitting], timeout=lasts_s + 0.5)
        assert socket.reading.is_set() == admitting.done()
        if admitting.done():
            held[inflow] = size
            assert sum(held.values()) <= BODIES_BYTES + BODIES_RESERVE_BYTES
            await asyncio.sleep(lasts_s)
            del held[inflow]
        admitting.cancel()
        await asyncio.wait([admitting])
        inflow.release()

    async def scenario() -> None:
        budget = ClientBudget(now)
        await asyncio.gather(*(request(budget, *one) for one in requests))
        await asyncio.sleep(1)
        assert budget.bodies.as_pool("").lent == budget.entrance.as_pool("").lent == 0

    VirtualLoop().run(scenario())


def test_stalled_heads_are_cut_for_others_and_keep_no_later_client_waiting(monkeypatch: Any) -> None:
    monkeypatch.setattr(client_budget, "ENTRANCE_PLACES", 2)

    async def scenario() -> None:
        budget, sockets = ClientBudget(now), [Socket() for _ in range(40)]
        inflows = [Inflow(socket, budget) for socket in sockets]
        for inflow in inflows[:2]:
            inflow.enter()
        await asyncio.sleep(3.6 * PRESSED_TICKS * TICK_S)
        assert not any(socket.is_aborted for socket in sockets)
        for inflow in inflows[2:-1]:
            inflow.enter()
        await asyncio.sleep(1)
        assert [socket.is_aborted for socket in sockets] == 2 * [True] + 38 * [False]
        inflows[-1].enter()
        await asyncio.sleep(TICK_S)
        assert [socket.reading.is_set() for socket in sockets[2:]] == 2 * [True] + 35 * [False] + [True]
        await asyncio.wait(
            [inflow.entry for inflow in inflows if inflow.entry], timeout=2 * MAX_TICKS * TICK_S
        )
        assert all(socket.reading.is_set() and socket.is_aborted for socket in sockets), "each had its turn"

    VirtualLoop().run(scenario())


def test_a_crowd_of_downloads_waits_while_it_advances_and_lets_others_in() -> None:
    pool = BufferPool(8, chunk_bytes=4096)

    async def get(*_: object) -> Lease:
        with await pool.take(TAKE_S) as lease:
            await asyncio.sleep(1)
            return lease.hand_on()

    async def scenario() -> None:
        chunks: Any = SimpleNamespace(get=get)
        uploads = Uploads(LoopEnv(asyncio.get_running_loop()), Mock(), chunks, pool, 0)
        download = partial(uploads.get_in_turn, Mock(saved=0), None, range(1))

        async def took_s(user: bytes, fetch: Callable[[], Any]) -> float:
            CALLER.set(Caller(user=user))
            began_s = now()
            with await fetch():
                return now() - began_s

        async def page(_: object) -> Lease:
            return Lease(memoryview(b""))

        crowd = asyncio.gather(*(took_s(b"ann", download) for _ in range(400)))
        await asyncio.sleep(0.5)
        assert pool.stats.lent + pool.stats.waiting == WORK_PLACES
        assert await took_s(b"ann", partial(uploads.queues.list_in_turn, page, Mock())) == 0
        assert await took_s(b"bob", download) < TAKE_S / 2
        assert max(await crowd) > 2 * TAKE_S

    VirtualLoop().run(scenario())
