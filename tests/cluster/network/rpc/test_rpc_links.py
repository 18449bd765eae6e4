"""Links between peers: in the end each pair has one, after concurrent connections, replacements and failures."""

import asyncio
import random
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from atoll.errors import Refused, Unavailable
from peer.network.rpc import link as link_module
from tests.support.effort import only
from tests.support.network.rpc_world import EchoPeer, Run, pair, peers
from tests.support.waiting import until


def test_simultaneous_dials_end_with_one_link(run: Run) -> None:
    """Goal: if two peers connect to each other at once, no call is lost, and the connection opened by the lower id stays."""

    async def main() -> None:
        async with pair() as (a, b):
            calls = [a.call(b.id, "echo", i) for i in range(20)] + [
                b.call(a.id, "echo", i) for i in range(20)
            ]
            assert await asyncio.gather(*calls) == [[i] for i in range(20)] * 2
            route = a.peers._routes[b.id]
            # The link that b dialled may be open before the preferred one, which a dials.
            await until(lambda: route.link is not None and route.link.dialler == a.id)
            await until(lambda: a.stats.links == b.stats.links == 1)
            assert route.link is not None and route.link.dialler == a.id
            assert a.stats.calls_lost == b.stats.calls_lost == 0

    run(main())


def test_a_replaced_link_serves_until_idle(run: Run) -> None:
    """Goal (LINK-4): a link that was replaced still answers its open calls before it closes."""

    async def main() -> None:
        async with pair() as (a, b):
            slow = asyncio.create_task(b.call(a.id, "hold", "x"))
            await until(lambda: bool(a.held))
            await a.peers._open_to(b.address, b.id, 5)  # the lower id dials: preferred
            assert await b.call(a.id, "echo", 1) == [1]
            assert a.stats.links == 2
            a.held[0](("kept",))
            assert await slow == ["kept"]
            await until(lambda: a.stats.links == b.stats.links == 1)

    run(main())


def test_a_retired_link_carries_no_new_call(run: Run) -> None:
    """Goal (LINK-4): if the replacing link breaks, a new one is opened. The replaced link gets no new calls."""

    async def main() -> None:
        async with pair() as (a, b):
            slow = asyncio.create_task(b.call(a.id, "hold", "x"))
            await until(lambda: bool(a.held))
            taking_over = await a.peers._open_to(b.address, b.id, 5)
            assert await b.call(a.id, "echo", 1) == [1]
            taking_over.abort(Unavailable("broken by the test"))
            await until(lambda: a.stats.links == b.stats.links == 1)
            assert not a.is_linked(b) and not b.is_linked(a)
            assert await b.call(a.id, "echo", 2) == [2]
            a.held[0](("kept",))
            assert await slow == ["kept"]
            await until(lambda: a.stats.links == b.stats.links == 1)
            assert a.is_linked(b) and b.is_linked(a)

    run(main())


def test_a_replaced_link_closes_at_its_time_limit_despite_a_missing_reply(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a replaced link closes after RETIRED_MOST_S, even if an answer is missing."""
    monkeypatch.setattr(link_module, "RETIRED_MOST_S", 0.05)

    async def main() -> None:
        async with pair() as (a, b):
            slow = asyncio.create_task(b.call(a.id, "hold", "x", deadline_s=60))
            await until(lambda: bool(a.held) or slow.done())
            assert not slow.done(), slow
            await a.peers._open_to(b.address, b.id, 60)
            with pytest.raises(Unavailable, match="lost"):
                await slow
            await until(lambda: a.stats.links == b.stats.links == 1)

    run(main())


def test_a_peer_that_does_not_read_its_replies_is_disconnected(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal (LINK-5): if a peer sends requests and does not read the replies, its link is cut at the hard limit."""
    monkeypatch.setattr(link_module, "HARD_LIMIT_BYTES", 1 << 20)

    async def main() -> None:
        async with pair() as (a, b):
            await a.call(b.id, "echo", 1)
            greedy = a.peers._routes[b.id].link
            assert greedy is not None and greedy._transport is not None
            greedy._transport.pause_reading()
            results: list[Any] = []
            for _ in range(50):
                a.peers.call(b.id, ("hold",), 60, results.append)
            await until(lambda: len(b.held) == 50)
            for reply in b.held:
                reply((bytes(1 << 20),))
                await asyncio.sleep(0)
            await until(lambda: b.stats.links == 0)
            greedy._transport.resume_reading()
            await until(lambda: len(results) == 50)
            assert any(isinstance(r, Unavailable) for r in results)

    run(main())


def test_losing_the_connection_fails_all_calls(run: Run) -> None:
    """Goal (LINK-2): if the other process ends, each call in flight fails at once and exactly once."""

    async def main() -> None:
        async with pair() as (a, b):
            results: list[Any] = []
            for _ in range(10):
                a.peers.call(b.id, ("hold",), 60, results.append)
            await until(lambda: len(b.held) == 10)
            await b.close()
            await until(lambda: len(results) == 10)
            assert all(type(r) is Unavailable for r in results)
            b.held[0](("too late",))  # does nothing, as the connection is gone
            with pytest.raises(Unavailable):
                await a.call(b.id, "echo", 1)

    run(main())


def test_outdated_peers_are_disconnected_when_the_minimum_wire_level_rises(run: Run) -> None:
    """Goal: when the least wire level rises, links to outdated peers are cut and new ones refused from either side. Other
    links stay."""

    async def main() -> None:
        a, old, new = EchoPeer(1), EchoPeer(2, level=2), EchoPeer(3, level=3)
        async with peers(a, old, new):
            for other in (old, new):
                assert await a.call(other.id, "echo", 1) == [1]
            waiting = asyncio.create_task(old.call(a.id, "hold", "x"))
            await until(lambda: bool(a.held))
            a.hello = replace(a.hello, least_level=3)
            a.peers.part_with_outdated()
            with pytest.raises(Unavailable):
                await waiting
            assert a.is_linked(new) and await a.call(new.id, "echo", 2) == [2]
            for one, other in ((old, a), (a, old)):
                with pytest.raises(Refused, match="old version of Atoll"):
                    await one.peers._open_to(other.address, other.id, 5)
            assert await a.peers.answers(*old.address, old.id, 5.0), "it is there all the same"

    run(main())


def test_calls_fail_at_once_while_the_write_buffer_is_full(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (LINK-5): while the write buffer of a link is full, further calls fail at once."""
    monkeypatch.setattr(link_module, "HIGH_WATER_BYTES", 64 << 10)
    monkeypatch.setattr(link_module, "LOW_WATER_BYTES", 16 << 10)

    async def main() -> None:
        async with pair() as (a, b):
            await a.call(b.id, "echo", 1)
            deaf = b.peers._routes[a.id].link
            assert deaf is not None and deaf._transport is not None
            deaf._transport.pause_reading()
            results: list[Any] = []
            sent = 0
            while not a.stats.calls_overloaded and sent < 1000:
                a.peers.call(b.id, ("echo", bytes(1 << 20)), 60, results.append)
                sent += 1
                await asyncio.sleep(0)
            assert a.stats.calls_overloaded
            deaf._transport.resume_reading()
            await until(lambda: len(results) == sent)
            assert sum(type(r) is list for r in results) >= sent - a.stats.calls_overloaded
            assert await a.call(b.id, "echo", 1) == [1]

    run(main())


def test_a_connection_from_a_new_boot_fails_the_calls_to_the_old_process(run: Run) -> None:
    """Goal (DIAL-3): when a peer connects with a new boot, calls to its former process fail."""

    async def main() -> None:
        a, b = EchoPeer(1), EchoPeer(2)
        reborn = EchoPeer(2, boot=2)
        async with peers(a, b, reborn):
            a.knows(b)
            hung = asyncio.create_task(a.call(b.id, "hold", deadline_s=60))
            await until(lambda: bool(b.held))
            assert await reborn.call(a.id, "echo", 1) == [1]
            with pytest.raises(Unavailable, match="restarted"):
                await hung
            await a.call(b.id, "echo", 2)
            assert reborn.requests == [(a.id, ["echo", 2])]

    run(main())


@pytest.mark.parametrize("seed", only(range(2), range(2, 6)))
def test_every_call_ends_once_while_links_break(run: Run, seed: int) -> None:
    """Goal (LINK-1, LINK-2, DIAL-1): while links break at random each call ends exactly once. Afterwards each pair of peers
    has one link."""
    rng = random.Random(seed)

    async def main() -> None:
        made = [EchoPeer(i) for i in range(1, 5)]
        for peer in made:
            peer.peers._jitter = rng.random
        ended: list[int] = []
        good: list[int] = []

        def done(n: int, result: Any) -> None:
            ended.append(n)
            if result == [n]:
                good.append(n)
            else:
                assert isinstance(result, Unavailable)

        async with peers(*made):
            for n in range(400):
                a, b = rng.sample(made, 2)
                a.peers.call(b.id, ("echo", n), 5, partial(done, n))
                if rng.random() < 0.1:
                    await asyncio.sleep(0)
                if rng.random() < 0.03 and a.peers._links:
                    rng.choice(list(a.peers._links)).abort(Unavailable("broken by the test"))
            await until(lambda: len(ended) == 400)
            assert sorted(ended) == list(range(400))
            assert len(good) > 50
            await until(lambda: not any(r.dialling for p in made for r in p.peers._routes.values()))
            for a in made:
                for b in made:
                    if a is not b:
                        a.peers.heard_of(b.id)
                        assert await a.call(b.id, "echo", 1) == [1]
            await until(lambda: all(p.stats.links == 3 for p in made))
            assert not any(p.peers.in_flight() for p in made)

    run(main())


@pytest.mark.parametrize("replaced", [True, False], ids=["replaced", "newly dialled"])
def test_a_call_to_an_address_uses_no_link_that_has_said_goodbye(run: Run, replaced: bool) -> None:
    """Goal (LINK-4): `call_address` sends no request after GOODBYE, neither over an old link to the address nor over a
    new one that is retired as soon as it is open. It uses the link that carries the other calls."""

    async def main() -> None:
        async with pair() as (a, b):
            if replaced:
                b.peers.call(a.id, ("hold",), 30, lambda _: None)  # keeps the link open
                await until(lambda: bool(a.held))
            await a.peers._open_to(b.address, b.id, 5)  # the lower id dials: preferred
            await until(lambda: b.is_linked(a) and b.stats.links == 1 + replaced)
            call = asyncio.create_task(b.peers.call_address(*a.address, ("hold",), 30))
            await until(lambda: call.done() or len(a.held) == 1 + replaced)
            carrying = b.peers._routes[a.id].link
            assert carrying is not None and len(carrying.pending) == 1
            a.held[-1](("answered",))
            assert await call == ["answered"]

    run(main())


def test_a_call_that_is_cancelled_while_its_link_opens_leaves_no_closed_link_in_use(run: Run) -> None:
    async def main() -> None:
        async with pair() as (a, b):
            opened = a.peers.opened

            def cancel_and_open(link: link_module.Link) -> None:
                a.peers.opened = opened
                calling.cancel()
                opened(link)

            a.peers.opened = cancel_and_open
            calling = asyncio.create_task(a.peers.call_address(*a.peers._address_of(b.id), ("echo", 1), 60.0))
            await asyncio.wait([calling])
            assert calling.cancelled() and not a.peers.is_linked(b.id)
            assert await a.call(b.id, "echo", 2, deadline_s=60.0) == [2]

    run(main())
