"""The id of a client's request is sent with every message that the request causes, and with no others."""

import asyncio
from typing import Any

import pytest

from atoll.errors import Unavailable
from peer.base.requestid import CURRENT, MOST
from peer.network.rpc import frames
from tests.support.network.rpc_world import EchoPeer, Run, member, pair, peers
from tests.support.waiting import until


async def told(a: EchoPeer, b: EchoPeer, request_id: str, size: int = 100) -> list[str]:
    """Make a call and a transfer for this request, in a task of their own. Return the ids that arrived with them."""
    b.for_requests.clear()

    async def work() -> None:
        CURRENT.set(request_id)
        await a.call(b.id, "echo", 1)
        await a.transfer(b.id, "put", payload=bytes(size))

    await asyncio.create_task(work())
    return list(b.for_requests)


def test_calls_and_transfers_carry_the_id_of_their_request(run: Run) -> None:
    """Goal: calls and transfers carry the id of the request that caused them. A peer's own messages have none, also on a
    connection that a request opened."""

    async def main() -> None:
        async with pair() as (a, b):
            for request_id in ("first", "", "x" * MOST, "last", ""):
                assert await told(a, b, request_id) == [request_id, request_id]
            await b.call(a.id, "echo", 2)
            assert a.for_requests == [""], "the same connection, the other way"
            assert a.stats.dials + b.stats.dials == 1

    run(main())


def test_a_callback_runs_with_the_request_id_of_its_call(run: Run) -> None:
    """Goal: a call's callback runs with the call's request id, also after an error or a timeout."""

    async def main() -> None:
        async with pair() as (a, b):
            over: list[asyncio.Future[str]] = []

            def ask(request_id: str, operation: str, deadline_s: float = 5.0) -> None:
                done = asyncio.get_running_loop().create_future()
                over.append(done)
                CURRENT.set(request_id)
                a.peers.call(b.id, (operation, 1), deadline_s, lambda _: done.set_result(CURRENT.get()))
                CURRENT.set("")

            ask("one", "echo")
            ask("two", "refuse")
            ask("", "echo")
            ask("late", "hold", 0.05)
            assert await asyncio.gather(*over) == ["one", "two", "", "late"]
            assert CURRENT.get() == ""

    run(main())


def test_a_callback_has_its_request_id_even_if_nothing_could_be_sent() -> None:
    """Goal: the callback of a call or transfer that could not be sent runs with the request id, too."""

    async def main() -> None:
        a = EchoPeer(1)
        async with peers(a):
            found: asyncio.Queue[str] = asyncio.Queue()
            CURRENT.set("r")
            a.peers.call(member(9), ("echo", 1), 1.0, lambda _: found.put_nowait(CURRENT.get()))
            a.bulk.call(
                member(9), ("put",), memoryview(b"x"), None, 1.0, lambda _: found.put_nowait(CURRENT.get())
            )
            CURRENT.set("")
            assert [await found.get(), await found.get()] == ["r", "r"]

    asyncio.run(main())


@pytest.mark.parametrize("nonsense", [7, None, "x" * (MOST + 1), "two\nlines", [1]])
def test_a_malformed_request_id_is_ignored(nonsense: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a message with a malformed request id is answered as if it had none."""

    async def main() -> None:
        async with pair() as (a, b):
            assert await told(a, b, nonsense) == ["", ""]

    asyncio.run(main())


@pytest.mark.parametrize(
    "message", [[frames.REPLY, 0, [0], "id"], [frames.REQUEST, 0, ["echo", 1], "id", 2], [frames.REQUEST, 0]]
)
def test_a_message_with_the_wrong_number_of_fields_is_malformed(message: list[Any]) -> None:
    """Goal: only a request may have an additional field, and only one. Other messages with more or fewer fields are
    malformed."""

    async def main() -> None:
        async with pair() as (a, b):
            await a.call(b.id, "echo", 1)
            (link,) = a.peers._links
            link._send(frames.pack(message))
            await until(lambda: b.stats.malformed == 1)
            with pytest.raises(Unavailable):
                await a.call(b.id, "hold", 1)

    asyncio.run(main())
