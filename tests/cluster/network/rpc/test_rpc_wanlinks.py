"""Goal (BULK-3, BULK-6): transfers with far members take turns, and one member that hangs holds up nobody else."""

import asyncio
import math
from collections import Counter
from unittest import mock

from hypothesis import given
from hypothesis import strategies as st

from peer.base.buffers import Buffer
from peer.base.tcpinfo import TcpInfo
from peer.network.rpc.bulkclient import FAR_CHUNKS, FAR_READS, Job, Route
from peer.network.rpc.wanlinks import AHEAD_S, MIN_WINDOW_BYTES, WanLink
from tests.support.network.rpc_world import EchoPeer, Run, pair, peers
from tests.support.waiting import until

CHUNK = bytes(4 << 20)


@given(st.integers(10_000, 100_000_000))
def test_a_link_has_room_for_what_it_carries_in_a_few_seconds(bytes_per_s: int) -> None:
    link = WanLink()
    for tick in range(200):
        link.carried(bytes_per_s // 20, tick / 20)
    window = max(MIN_WINDOW_BYTES, AHEAD_S * bytes_per_s)
    assert link.has_room(int(0.9 * window), 10) and not link.has_room(int(1.1 * window), 10)
    assert link.has_room(MIN_WINDOW_BYTES, 100) and not link.has_room(MIN_WINDOW_BYTES + 1, 100)


def far_job(route: Route, link: WanLink | None, *, is_stalled: bool = False) -> Job:
    """A chunk to be sent over the link; without a link, a read."""
    job = Job(route, ("put" if link else "get",), CHUNK if link else None, None, 0.0, 5.0, lambda _: None, "")
    job.is_far, job.wan_link, job.moves_until = True, link, -math.inf if is_stalled else math.inf
    return job


def test_acknowledged_bytes_widen_the_window_of_their_link() -> None:
    link = WanLink()
    assert not link.has_room(len(CHUNK), 0.0)
    assert far_job(Route("a"), link).has_moved(0.0, TcpInfo(acknowledged=len(CHUNK) // 2))
    assert link.has_room(len(CHUNK), 0.0)


def test_which_running_transfers_hold_up_a_far_one(run: Run) -> None:
    async def main() -> None:
        async with peers(peer := EchoPeer(1)):

            def may_start(job: Job, *running: Job) -> bool:
                with mock.patch.object(peer.bulk, "_running", set(running)):
                    return peer.bulk._wan_link_takes(job)

            a, b, link = Route("a"), Route("b"), WanLink()
            chunk = far_job(a, link)
            assert not may_start(chunk, far_job(b, link))
            assert may_start(chunk, far_job(b, link, is_stalled=True))
            assert not may_start(chunk, far_job(a, link, is_stalled=True))
            on_other_links = [far_job(b, WanLink()) for _ in range(FAR_CHUNKS)]
            assert may_start(chunk, *on_other_links[1:])
            assert not may_start(chunk, *on_other_links)
            a.reads = FAR_READS - 1
            assert may_start(far_job(a, None))
            a.reads = FAR_READS
            assert not may_start(far_job(a, None))

    run(main())


def test_large_payloads_wait_for_their_link_but_not_for_a_stalled_member(run: Run) -> None:
    async def main() -> None:
        a, stalled, sound = EchoPeer(1), EchoPeer(2), EchoPeer(3)
        async with peers(a, stalled, sound):
            a.bulk.is_far = lambda _: True
            taken = [stalled.replica_buffers.try_take() for _ in range(stalled.replica_buffers.bound)]
            waiting = [asyncio.create_task(a.transfer(stalled.id, "put", payload=CHUNK)) for _ in range(3)]
            small = asyncio.create_task(a.transfer(stalled.id, "put", payload=b"x"))
            await asyncio.sleep(0)
            assert Counter(len(job.payload) for job in a.bulk._running) == {len(CHUNK): 1, 1: 1}
            await a.transfer(sound.id, "put", payload=CHUNK)
            for lease in taken:
                lease.release()
            await asyncio.gather(small, *waiting, return_exceptions=True)

    run(main())


def test_waiting_in_the_own_queue_is_progress_unless_the_member_has_stalled(run: Run) -> None:
    async def main() -> None:
        a, b, c, queued = map(EchoPeer, range(1, 5))
        async with peers(a, b, c, queued):
            a.bulk.is_far = lambda _: True
            await a.transfer(b.id, "put", payload=b"x")
            reads = [
                asyncio.create_task(a.transfer(b.id, "hang", silence_s=100)) for _ in range(FAR_READS + 1)
            ]
            await until(lambda: b.hanging == FAR_READS)
            await until(lambda: all(job.has_stalled(a.bulk._loop.time()) for job in a.bulk._running))
            reads += [asyncio.create_task(a.transfer(to.id, "put", payload=CHUNK)) for to in (c, queued)]
            await asyncio.sleep(0)
            (sending,) = (job for job in a.bulk._running if job.payload)
            sending.moves_until = float("inf")
            moving = a.bulk._moving_routes(list(a.bulk._running), a.bulk._loop.time())
            assert {route.id for route in moving} == {c.id, queued.id}
            b.gate.set()
            await asyncio.gather(*reads)

    run(main())


def test_an_answer_to_a_far_member_gives_its_buffer_back_before_it_is_sent(run: Run) -> None:
    async def main() -> None:
        async with pair() as (a, b):
            b.bulk_server.is_far = lambda _: True
            b.stored.append(CHUNK)
            taken = [
                a.bulk.fragments.try_take() for _ in range(a.bulk.fragments.bound)
            ]  # so it reads nothing
            reading = asyncio.create_task(a.transfer(b.id, "get", 0, into=Buffer().payload(len(CHUNK))))
            await until(lambda: not b.sending.held)
            assert not reading.done() and not b.bulk_server.seals.stats.created
            for lease in taken:
                lease.release()
            await reading

    run(main())
