"""WORK-7: the limit between machines, as it is typed, shared, and applied to pages of rows."""

import asyncio
from typing import Any

import pytest

from atoll.errors import Invalid
from peer.base.bandwidths import bandwidth_text, parse_bandwidth
from peer.base.jobs.bandwidth import CREDIT_S, Bandwidth
from peer.base.machine import Board
from peer.replication.copying import reconcile
from peer.replication.keys import partition_in
from peer.replication.messages import COPY_FETCH, REGISTERS
from tests.support.replication.world import SPACE, Peer, SimPeers, simulate


@pytest.mark.parametrize(
    ("texts", "bytes_per_s"),
    [
        ("1MB 1MB/s 1mb 1mb/s 1MBps 1Mbyte 1000kB 1000KB 8Mbit 8mbit/s 8MBit 8Mbps 8mbps 8Mbits", 1_000_000),
        ("1MiB 1mib/s 1024KiB", 1 << 20),
        ("1.5MB 1500kB 12Mbit", 1_500_000),
        ("0MB 0B 0Mbit", 0),
    ],
)
def test_a_rate_is_read_as_people_type_it(texts: str, bytes_per_s: int) -> None:
    assert set(map(parse_bandwidth, texts.split())) == {bytes_per_s}


@pytest.mark.parametrize(
    "text", ["1Mb", "1Mb/s", "1M", "1,5MB", "-1MB", "MB", "1B", "9999GB", "1MB/h", "nan", ""]
)
def test_a_doubtful_rate_is_refused(text: str) -> None:
    with pytest.raises(Invalid, match="write 1MB or 1Mbit" if text.startswith("1Mb") else None):
        parse_bandwidth(text)


def test_a_rate_is_shown_in_bytes_and_bits() -> None:
    assert bandwidth_text(1_500_000) == "1.5 MB/s (12 Mbit/s)"


def limited(peer: Peer, bytes_per_s: int) -> Bandwidth:
    bandwidth = peer.replica.throttle.bandwidth = Bandwidth(
        peer.env, lambda member: member != "sibling", None
    )
    bandwidth.change(bytes_per_s)
    return bandwidth


@pytest.mark.parametrize("working", [1, 3])
def test_the_peers_of_a_machine_share_the_whole_rate(working: int) -> None:
    async def scenario(world: SimPeers, *_: Peer) -> None:
        async def fetch(bandwidth: Bandwidth) -> None:
            for _ in range(12 // working):
                await bandwidth.pay(2000, ["sibling", "other"])

        board, all_three = Board(), [limited(world.peers[0], 1000) for _ in range(3)]
        for bandwidth in all_three:
            bandwidth.booked_s = board.booked_s
        await asyncio.sleep(CREDIT_S)
        began_s = world.now
        await asyncio.gather(*map(fetch, all_three[:working]))
        assert world.now - began_s == pytest.approx(12 - CREDIT_S, abs=0.1)

    simulate(scenario)


def test_one_transfer_at_a_time_reaches_the_limit() -> None:
    async def scenario(world: SimPeers, *_: Peer) -> None:
        async def fetch() -> None:
            async with bandwidth.turn():
                await asyncio.sleep(4)
                await bandwidth.pay(5000, ["other"], took_s=4)

        bandwidth, began_s = limited(world.peers[0], 1000), world.now
        await asyncio.gather(*(fetch() for _ in range(10)))
        assert world.now - began_s == pytest.approx(50, abs=CREDIT_S + 0.1)

    simulate(scenario)


def test_rows_pass_waiting_chunks_and_later_chunks_make_up_for_them() -> None:
    async def scenario(world: SimPeers, *_: Peer) -> None:
        bandwidth, began_s = limited(world.peers[0], 1000), world.now
        chunk = asyncio.ensure_future(bandwidth.pay(20_000, ["other"]))
        await asyncio.sleep(0)
        await bandwidth.pay(5000, ["other"], rows=True)
        assert world.now - began_s <= 5.1 and not chunk.done()
        await bandwidth.pay(1000, ["other"])
        assert world.now - began_s >= 26 - CREDIT_S - 0.1

    simulate(scenario)


async def plant(world: SimPeers, keys: list[bytes], side: bytes | None) -> list[int]:
    """Give the first peer rows that the others lack, and return their partitions."""
    for key in keys:
        await world.peers[0].plant(b"value", world.ballot(), key, side)
    return sorted(set(map(partition_in, keys)))


def test_rows_of_a_far_member_arrive_in_small_pages_and_within_the_limit() -> None:
    async def scenario(world: SimPeers, *_: Peer) -> None:
        source, peer = world.peers[:2]
        keys = [SPACE.prefix(0) + b"%d" % at for at in range(20)]
        partitions, copies, sizes = await plant(world, keys, bytes(24_000)), peer.replica.copies, []
        ask = copies._ask

        async def watched(member: str, message: Any) -> Any:
            reply = await ask(member, message)
            if message[0] == COPY_FETCH:
                sizes.append(reconcile._size(reply.items))
            return reply

        copies._ask, copies.is_far = watched, lambda member: True
        limited(peer, 40_000)
        began_s = world.now
        await copies.pull(REGISTERS, source.id, partitions)
        assert all(map(peer.holds, keys))
        assert max(sizes) < 2 * reconcile.SLOW_FETCH_BYTES
        assert world.now - began_s > sum(sizes) / 40_000 - 2 * CREDIT_S

    simulate(scenario)


def test_a_list_of_long_keys_is_cut_and_continued(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reconcile, "LIST_BYTES_MOST", 2500)

    async def scenario(world: SimPeers, *_: Peer) -> None:
        source, peer = world.peers[:2]
        keys = [SPACE.prefix(0) + b"%d" % at + b"k" * 1000 for at in range(7)]
        [partition] = await plant(world, keys, None)
        rows, following = source.replica.copies.page(REGISTERS, partition, range(16), b"")
        assert ([key for key, _ in rows], following) == (keys[:2], keys[2])
        await peer.replica.copies.pull(REGISTERS, source.id, [partition])
        assert all(map(peer.holds, keys))

    simulate(scenario)


def test_waiting_for_the_limit_shows_as_progress() -> None:
    """Goal: with a low limit one chunk takes minutes, and that must raise no alert of a stalled repair."""

    async def scenario(world: SimPeers, a: Peer, *_: Peer) -> None:
        bandwidth = limited(a, 10_000)
        await bandwidth.pay(4 << 20, ["other"])
        assert bandwidth.waits > 400

    simulate(scenario)
