"""Calls between peers: batched frames, deadlines, back-off, overload, refusals, joining and closing."""

import asyncio
import socket
import threading
from typing import Any

import pytest

from atoll.errors import AtollError, Invalid, Refused, Unavailable
from peer.network.rpc import link as link_module
from peer.network.rpc import peers as peers_module
from tests.support.network.rpc_world import KEY, EchoPeer, Run, member, pair, peers
from tests.support.ports import free_port
from tests.support.waiting import until


def test_calls_in_both_directions_share_one_link(run: Run) -> None:
    """Goal: the first call opens a connection, and both sides use it for their calls."""

    async def main() -> None:
        async with pair() as (a, b):
            assert await a.call(b.id, "echo", b"bytes") == [b"bytes"]
            assert await b.call(a.id, "echo", "str") == ["str"]
            assert a.stats.dials + b.stats.dials == 1
            assert b.requests[0] == (a.id, ["echo", b"bytes"])
            assert a.is_linked(b) and b.is_linked(a)

    run(main())


def test_answers_distinguishes_a_present_an_absent_and_a_silent_member(run: Run) -> None:
    """Goal: `answers` returns True if the member is there, False if another one or none is, and None if the address is
    silent."""

    async def main() -> None:
        async with pair() as (a, b):
            assert await a.peers.answers(*b.address, b.id, 5.0) is True
            assert await a.peers.answers(*b.address, member(3), 5.0) is False
            assert await a.peers.answers(*a.address, member(3), 5.0) is False
            port = free_port()
            with socket.create_server(("127.0.0.1", port)):
                assert await a.peers.answers("127.0.0.1", port, b.id, 0.1) is None
            assert await a.peers.answers("127.0.0.1", port, b.id, 5.0) is False

    run(main())


def test_messages_of_one_event_loop_turn_are_sent_in_one_write(run: Run) -> None:
    """Goal: all messages of one turn of the event loop are sent in one write, and so are the replies."""

    async def main() -> None:
        async with pair() as (a, b):
            await a.call(b.id, "echo", 0)
            before, replies_before = a.stats.writes, b.stats.writes
            answers = await asyncio.gather(*(a.call(b.id, "echo", i) for i in range(100)))
            assert answers == [[i] for i in range(100)]
            assert a.stats.writes == before + 1
            assert b.stats.writes == replies_before + 1

    run(main())


def test_large_batches_arrive_and_an_oversized_message_raises_invalid(run: Run) -> None:
    """Goal: messages of one turn that exceed a frame are split over several. A message above the limit raises Invalid and
    leaves the link usable."""

    async def main() -> None:
        async with pair() as (a, b):
            big = [bytes([i]) * (1 << 20) for i in range(3)]
            assert await asyncio.gather(*(a.call(b.id, "echo", x) for x in big)) == [[x] for x in big]
            many = await asyncio.gather(*(a.call(b.id, "echo", b"x" * 9000) for _ in range(100)))
            assert many == [[b"x" * 9000]] * 100
            with pytest.raises(Invalid, match="peers take up to"):
                await a.call(b.id, "echo", bytes(5 << 20))
            with pytest.raises(Invalid, match="cannot be packed"):
                await a.call(b.id, "echo", object())
            assert await a.call(b.id, "echo", 1) == [1]

    run(main())


def test_handler_errors_reach_the_caller(run: Run, caplog: pytest.LogCaptureFixture) -> None:
    """Goal: an AtollError of the handler reaches the caller with its code. Any other exception is logged there and raises
    Unavailable here."""

    async def main() -> None:
        async with pair() as (a, b):
            with pytest.raises(AtollError) as refused:
                await a.call(b.id, "refuse")
            assert refused.value.code == "Because"
            with pytest.raises(Unavailable, match="failed while handling"):
                await a.call(b.id, "bug")
            with pytest.raises(AtollError, match="cannot be sent") as unsent:
                await a.call(b.id, "unpackable")
            assert unsent.value.code == "ReplyNotSent"
            assert await a.call(b.id, "echo", 1) == [1]

    run(main())
    assert "a bug in the handler" in caplog.text


def test_a_call_fails_at_its_deadline_and_a_late_reply_is_ignored(run: Run) -> None:
    """Goal: a call without an answer fails at its deadline, and a late answer is ignored."""

    async def main() -> None:
        async with pair() as (a, b):
            await a.call(b.id, "echo", 0)  # so that the short deadline need not cover the handshake
            with pytest.raises(Unavailable, match="did not answer in time"):
                await a.call(b.id, "hold", deadline_s=0.1)
            await until(lambda: bool(b.held))
            b.held[0](("late",))
            b.held[0](("twice",))  # LINK-3
            assert await a.call(b.id, "echo", 1) == [1]
            assert a.stats.calls_timed_out == 1
            assert a.peers.in_flight() == 0

    run(main())


def test_the_first_deadline_check_after_a_pause_times_out_no_call(run: Run) -> None:
    """Goal: after a pause of this process the first check of deadlines fails no call, so that replies that have arrived
    can be read first. A later check fails the call."""

    async def main() -> None:
        async with pair() as (a, b):
            await a.call(b.id, "echo", 1)
            results: list[Any] = []
            a.peers.call(b.id, ("hold",), 0.0, results.append)
            a.peers._sweep_due -= 10  # as if the timer had come ten seconds late
            if a.peers._sweeper is not None:
                a.peers._sweeper.cancel()
            a.peers._sweep()
            assert results == [] and a.peers.in_flight() == 1
            await until(lambda: len(results) == 1)
            assert isinstance(results[0], Unavailable)

    run(main())


def test_calls_still_time_out_if_every_deadline_check_is_late(run: Run) -> None:
    """Goal: a call fails within a few turns after its deadline, even if every check of deadlines comes late."""

    async def main() -> None:
        async with pair() as (a, b):
            await a.call(b.id, "echo", 1)
            results: list[Any] = []
            a.peers.call(b.id, ("hold",), 0.0, results.append)
            for _ in range(10):
                threading.Event().wait(3 * peers_module.SWEEP_INTERVAL_S)  # a long turn
                await asyncio.sleep(0)
                if results:
                    break
            assert [type(result) for result in results] == [Unavailable]

    run(main())


def test_requests_beyond_the_limit_of_unanswered_ones_are_refused(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal (LINK-5): a peer with too many unanswered requests gets an error for further ones. The earlier ones are
    answered."""
    monkeypatch.setattr(link_module, "MAX_OWED", 3)

    async def main() -> None:
        async with pair() as (a, b):
            calls = [asyncio.create_task(a.call(b.id, "hold", i)) for i in range(5)]
            await until(lambda: sum(c.done() for c in calls) == 2)
            for reply in b.held:
                reply(("yes",))
            results = await asyncio.gather(*calls, return_exceptions=True)
            assert results[:3] == [["yes"]] * 3
            assert all("too many requests waiting" in str(r) for r in results[3:])

    run(main())


def test_calls_fail_at_once_during_backoff_until_gossip_reports_the_peer(run: Run) -> None:
    """Goal (DIAL-2): after a failed connection, calls fail at once with its reason during the back-off. News of the peer by
    gossip ends the back-off."""

    async def main() -> None:
        async with pair() as (a, b):
            await b.listener.close()
            with pytest.raises(Unavailable, match="cannot reach the peer at 127"):
                await a.call(b.id, "echo", 1)
            a.peers._routes[b.id].retry_at += 60
            with pytest.raises(Unavailable, match="cannot reach"):
                await a.call(b.id, "echo", 1)
            assert a.stats.dials == 1
            await b.start()
            a.knows(b)
            a.peers.heard_of(b.id)
            assert await a.call(b.id, "echo", 1) == [1]
            with pytest.raises(Unavailable, match="no address is known"):
                await a.call(member(9), "echo", 1)

    run(main())


def test_an_unexpected_exception_in_a_dial_fails_the_waiting_calls_at_once(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: an unexpected exception while connecting fails the waiting calls at once, and a later call connects again."""

    async def main() -> None:
        async with pair() as (a, b):

            async def odd(*_: Any, **__: Any) -> Any:
                raise ValueError("odd")

            monkeypatch.setattr(peers_module, "connect", odd)
            async with asyncio.timeout(3):
                with pytest.raises(Unavailable, match="failed inside this peer"):
                    await a.call(b.id, "echo", 1)
            monkeypatch.undo()
            a.peers.heard_of(b.id)
            assert await a.call(b.id, "echo", 1) == [1]

    run(main())


def test_too_many_calls_fail_at_once(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (LINK-5): too many calls in flight, or waiting for a connection, raise Unavailable at once."""
    monkeypatch.setattr(link_module, "MAX_IN_FLIGHT", 5)
    monkeypatch.setattr(peers_module, "MAX_WAITING", 3)

    async def main() -> None:
        async with pair() as (a, b):
            early = await asyncio.gather(*(a.call(b.id, "echo", i) for i in range(5)), return_exceptions=True)
            assert [type(x) for x in early] == [list] * 3 + [Unavailable] * 2
            results: list[Any] = []
            for _ in range(7):
                a.peers.call(b.id, ("hold",), 60, results.append)
            await until(lambda: len(results) == 2)
            assert all("too many calls" in str(r) for r in results)
            assert a.stats.calls_overloaded == 4
            await until(lambda: len(b.held) == 5)
            for reply in b.held:
                reply((1,))
            await until(lambda: len(results) == 7)

    run(main())


def test_call_address_works_for_joining_peers_and_members_but_not_to_itself(run: Run) -> None:
    """Goal: `call_address` works for a joining peer without an id and for a member. A call to the peer itself is refused."""

    async def main() -> None:
        a, b, c = EchoPeer(1), EchoPeer(2), EchoPeer(0, cluster="", power=0, stranger=True)
        async with peers(a, b):
            try:
                assert await c.peers.call_address(*a.address, ("echo", 7), 5) == [7]
                assert a.requests[-1] == ("", ["echo", 7])
                await until(lambda: not c.stats.links and not a.stats.links)
            finally:
                await c.close()
            assert await b.peers.call_address(*a.address, ("echo", 8), 5) == [8]
            assert await b.peers.call_address(*a.address, ("echo", 9), 5) == [9]
            assert await b.call(a.id, "echo", 10) == [10]
            assert b.stats.dials == 1
            with pytest.raises(Refused) as own:
                await b.peers.call_address(*b.address, ("echo", 9), 5)
            assert own.value.code == "Self"
            with pytest.raises(Unavailable, match="did not answer in time"):
                await b.peers.call_address(*a.address, ("hold",), 0.1)

    run(main())


def test_refusals_name_their_reason(run: Run) -> None:
    """Goal: a wrong key, cluster, partition power or member raises Refused with its own code."""

    async def main() -> None:
        a = EchoPeer(1)
        others = {
            "WrongKey": EchoPeer(2, key=KEY[::-1]),
            "WrongCluster": EchoPeer(3, cluster="d" * 32),
            "WrongPartitionPower": EchoPeer(4, power=13),
            "SameMember": EchoPeer(1, boot=2),
        }
        async with peers(a):
            for code, other in others.items():
                with pytest.raises(Refused) as refused:
                    await other.peers.call_address(*a.address, ("echo", 1), 5)
                assert refused.value.code == code
                assert f"the peer at 127.0.0.1:{a.address[1]} re" in str(refused.value)
                await other.close()
            b = EchoPeer(5)
            b.book[member(6)] = a.address
            with pytest.raises(Refused, match="this is peer") as wrong:
                await b.call(member(6), "echo", 1)
            assert wrong.value.code == "WrongMember"
            with pytest.raises(Refused):
                await b.call(member(6), "echo", 1)  # the backoff keeps the reason
            await b.close()
            assert a.stats.wrong_key == 1
            assert sum(a.stats.refused.values()) == 4
            assert a.requests == []

    run(main())


def test_closing_fails_pending_and_later_calls(run: Run) -> None:
    """Goal: closing fails all waiting and later calls. Closing twice does no harm."""

    async def main() -> None:
        async with pair() as (a, b):
            results: list[Any] = []
            a.peers.call(b.id, ("hold",), 60, results.append)
            await a.peers.close()
            await a.peers.close()
            assert len(results) == 1 and isinstance(results[0], Unavailable)
            with pytest.raises(Unavailable, match="shutting down"):
                await a.call(b.id, "echo", 1)

    run(main())
