"""Packets from strangers and malformed input have no effect on a member."""

import os
import random
import socket
import time

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from atoll.errors import ProtocolError, Refused
from gossip.codec import DATAGRAM_BYTES, encode, pack
from gossip.keyring import Keyring
from gossip.messages import Packet, Ping
from gossip.record import Record
from peer.network.membership.datagrams import Datagrams
from tests.support.effort import examples
from tests.support.network.membership_world import CLUSTER, KEY, Gossipers, address_of, run
from tests.support.waiting import until


def test_noise_and_packets_of_other_keys_or_clusters_are_dropped_and_counted() -> None:
    """Goal: noise and packets sealed with another key or for another cluster are counted, change nothing and get no
    answer."""

    async def story(town: Gossipers) -> None:
        member = await town.add(1)
        stranger = Record("f" * 16, "stranger", "127.0.0.1", 9, 0, 0, 1, 0, "0", 1)
        body = pack(stranger.id, [encode(Ping(1, f"{1:016x}"))])
        entropy = random.Random(5).randbytes
        datagrams = [
            b"",
            b"noise",
            os.urandom(1500),
            body,
            Keyring([bytes(32)], CLUSTER, entropy).seal(body),
            Keyring([KEY], "d2" * 16, entropy).seal(body),
            Keyring([KEY], CLUSTER, entropy).seal(b"\x93\x01\x02\x03"),
        ]
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
            for datagram in datagrams:
                sender.sendto(datagram, address_of(member))
        await until(lambda: member.stats().get("packets_in", 0) == len(datagrams))
        stats = member.stats()
        assert (stats["strangers"], stats["malformed"], stats["known"]) == (6, 1, 0)
        assert stats.get("packets_out", 0) == 0

    run(story)


def test_bad_exchanges_are_refused() -> None:
    """Goal: an exchange from another cluster raises Refused and a malformed one ProtocolError; neither adds a member."""

    async def story(town: Gossipers) -> None:
        member = await town.add(1)
        other = await town.add(2, cluster_id="d2" * 16)
        with pytest.raises(Refused):
            await member.handle_exchange(other._swim.join_request(time.monotonic()))
        with pytest.raises(ProtocolError):
            await member.handle_exchange(b"\xc1")
        assert await other.join([address_of(member)]) == 0
        assert len(member.members()) == 1
        assert member.stats()["strangers"] == 2

    run(story)


noise = st.binary(max_size=DATAGRAM_BYTES + 60)


@settings(deadline=None, max_examples=examples(150))
@given(st.one_of(noise, st.tuples(st.booleans(), noise)))
def test_any_datagram_is_accepted_or_counted_as_dropped_and_never_raises(
    content: bytes | tuple[bool, bytes],
) -> None:
    """Goal: any datagram, also one sealed with the right key, is either accepted as a packet or dropped and counted. None
    raises."""
    packets: list[Packet] = []
    datagrams = Datagrams(Keyring([KEY], CLUSTER, os.urandom), lambda packet, source: packets.append(packet))
    if isinstance(content, tuple):
        framed, body = content
        body = b"\xdc\x00\x03\x01\xc4\x08" + bytes(8) + body if framed else body
        content = datagrams.keyring.seal(body)
    datagrams._accept(content, ("127.0.0.1", 9))
    counters = datagrams.counters
    assert counters["packets_in"] == 1 and counters["bytes_in"] == len(content)
    assert len(packets) + counters["strangers"] + counters["malformed"] == 1


def test_a_stopped_member_refuses_exchanges() -> None:
    """Goal: a member that was stopped refuses exchanges over TCP, although its process still runs."""

    async def story(town: Gossipers) -> None:
        first, second = await town.add(1), await town.add(2)
        await second.stop(leave=False)
        assert await first.join([address_of(second)]) == 0

    run(story)
