"""A download keeps several disks busy, with a bounded share of the buffers."""

import asyncio
from contextlib import ExitStack, aclosing
from functools import partial

import pytest

from atoll.errors import Corrupt
from peer.base.buffers import BufferPool
from peer.replication.chunks.readahead import ReadAhead
from peer.replication.chunks.spread import Spread
from tests.support.replication.chunks import simulate_stores
from tests.support.waiting import until

BUFFERS, CHUNKS, LARGE = 12, 40, 1 << 20


class Downloads:
    """Of chunks that hold their number, and arrive out of order."""

    def __init__(self, env, disk_s=0.03, damaged=None):
        self.pool = BufferPool(BUFFERS, chunk_bytes=4096)
        self.env, self.disk_s, self.damaged = env, disk_s, damaged
        self.read_ahead = ReadAhead(env, self.pool)
        self.most_lent = 0

    async def fetch(self, number):
        with await self.pool.take(20) as lease:
            self.most_lent = max(self.most_lent, self.pool.stats.lent)
            await self.env.sleep(self.disk_s * (1 + number % 3))
            if number == self.damaged:
                raise Corrupt("damaged")
            lease.fill(bytes([number]))
            return lease.hand_on()

    async def fetches(self):
        for number in range(CHUNKS):
            yield partial(self.fetch, number)

    async def run(self, received, **options):
        async with (
            aclosing(self.fetches()) as fetches,
            aclosing(self.read_ahead.read(fetches, **options)) as leases,
        ):
            async for lease in leases:
                received.append(lease.data[0])
                await self.env.sleep(0.001)
        assert received == list(range(CHUNKS))


@pytest.mark.parametrize(
    ("disk_s", "ahead", "clients", "buffers"),
    [
        (0.03, True, 1, 6),
        (0.03, True, 2, 8),
        (0.001, True, 1, 2),
        (0.03, False, 1, 1),
        (0.03, True, 30, BUFFERS),
    ],
)
def test_only_downloads_that_wait_read_further_ahead_within_a_third_of_the_pool(
    disk_s, ahead, clients, buffers
):
    async def scenario(world, store, *_):
        downloads = Downloads(store.peer.env, disk_s)
        await asyncio.gather(*(downloads.run([], ahead=ahead) for _ in range(clients)))
        assert (downloads.most_lent, downloads.pool.stats.lent) == (buffers, 0)

    simulate_stores(scenario)


def test_a_failed_or_cancelled_download_gives_back_its_buffers_and_its_share():
    async def scenario(world, store, *_):
        downloads, received = Downloads(store.peer.env, damaged=20), []
        with pytest.raises(Corrupt):
            await downloads.run(received)
        assert received == list(range(20))
        downloads.damaged = None
        for step in range(100):
            task = asyncio.ensure_future(downloads.run([]))
            await store.peer.env.sleep(0.005 * step)
            assert task.cancel()
            await until(lambda: downloads.pool.stats.lent == 0)
        downloads.most_lent = 0
        await downloads.run([])
        assert downloads.most_lent == 6

    simulate_stores(scenario)


@pytest.mark.parametrize(
    ("is_cold", "length", "first"), [(True, LARGE, "abab"), (False, LARGE, "aaaa"), (True, 4096, "aaaa")]
)
def test_only_large_cold_reads_take_turns_among_the_prompt_disks_of_a_machine(is_cold, length, first):
    spread = Spread(lambda member: member in "ab", lambda: is_cold)
    with spread.reading(["a"], length):
        pass
    with ExitStack() as reads:
        orders = [reads.enter_context(spread.reading(list("abx"), length)) for _ in first]
    assert [(order[0], sorted(order)) for order in orders] == [(member, list("abx")) for member in first]
