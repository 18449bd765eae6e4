"""Bulk transfers: bytes arrive complete in both directions, with bounded memory, time and threads."""

import asyncio
import os
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from atoll.errors import AtollError, Full, Invalid, ProtocolError, Refused, Unavailable
from peer.base.buffers import TAGS_BYTES, Buffer, BufferPool
from peer.network.rpc import bulkclient as bulk_module
from peer.network.rpc import bulkserver as bulkserver_module
from peer.network.rpc.bulksocket import BulkSocket
from peer.network.rpc.noise import TAG_BYTES
from tests.support.network.rpc_world import KEY, EchoPeer, Run, member, pair, peers
from tests.support.waiting import until

CHUNK = 4 << 20


def test_payloads_up_to_a_chunk_arrive_unchanged_in_both_directions(run: Run) -> None:
    """Goal: payloads of 1 byte to a whole chunk arrive unchanged over one reused connection."""

    async def main() -> None:
        async with pair() as (a, b):
            into = Buffer()
            for i, size in enumerate((1, 15, 16, 4096, 128 << 10, CHUNK - 1, CHUNK)):
                sent = os.urandom(size)
                assert await a.transfer(b.id, "put", payload=sent) == ([a.id, size], 0)
                assert b.stored.pop(i) == sent
                b.stored.insert(i, sent)
                assert await a.transfer(b.id, "get", i, into=into) == (["here"], size)
                assert into.payload(size) == sent
                await until(lambda: not b.sending.held)
            await until(lambda: b.stats.bulk_served == 14)
            assert b.stats.bulk_connections == 1
            assert a.stats.bulk_bytes_out == b.stats.bulk_served_in > CHUNK * 2
            assert a.stats.bulk_bytes_in == b.stats.bulk_served_out > CHUNK * 2

    run(main())


def test_a_payload_is_received_into_a_view_and_never_beyond_it(run: Run) -> None:
    async def main() -> None:
        async with pair() as (a, b):
            await a.transfer(b.id, "put", payload=b"fragment")
            assert a.bulk.fragments.stats.created == 0
            memory = memoryview(bytearray(b"." * 12))
            with pytest.raises(ProtocolError):
                await a.transfer(b.id, "get", 0, into=memory[2:9])
            assert await a.transfer(b.id, "get", 0, into=memory[2:10]) == (["here"], 8)
            assert (bytes(memory), a.bulk.fragments.stats.lent) == (b"..fragment..", 0)

    run(main())


def test_the_first_fragment_raises_the_bound_on_connections(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bulkserver_module, "MAX_CONNECTIONS", 1)

    async def main() -> None:
        a, b, c = EchoPeer(1), EchoPeer(2), EchoPeer(3)
        async with peers(a, b, c):
            with suppress(AtollError):
                await a.transfer(b.id, "get-fragment")
            assert await c.transfer(b.id, "put", payload=b"x") == ([c.id, 1], 0)

    run(main())


def test_of_several_addresses_of_a_name_the_first_that_answers_is_used(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: if a host name has several addresses, the first one that answers is used, for transfers as for calls. Often the
    first is an IPv6 address on which the peer does not listen."""

    def lookup(_: str, port: int, *options: int) -> list[Any]:
        hosts = ("::1", "127.0.0.9", "127.0.0.1")
        return [found for host in hosts for found in socket.getaddrinfo(host, port, *options)]

    monkeypatch.setattr("peer.network.rpc.resolver.lookup", lookup)

    async def main() -> None:
        async with pair() as (a, b):
            a.book[b.id] = ("b.example", b.address[1])
            assert await a.transfer(b.id, "put", payload=b"x") == ([a.id, 1], 0)
            assert await a.call(b.id, "echo", 1) == [1]
            assert (a.stats.bulk_dials, a.stats.bulk_dial_failures) == (1, 0)

    run(main())


def test_concurrent_transfers_share_a_bounded_number_of_connections(run: Run) -> None:
    """Goal (BULK-2): more transfers than threads and buffers all succeed, over at most `per_member` connections."""

    async def main() -> None:
        async with pair() as (a, b):
            parts = [os.urandom(200_000 + i) for i in range(40)]
            there = [a.transfer(b.id, "put", payload=p) for p in parts]
            back = [b.transfer(a.id, "put", payload=p) for p in parts]
            await asyncio.gather(*there, *back)
            assert sorted(b.stored) == sorted(a.stored) == sorted(parts)
            assert b.stats.bulk_connections <= bulk_module.PER_MEMBER

    run(main())


def test_errors_of_the_handler_keep_the_connection(run: Run, caplog: pytest.LogCaptureFixture) -> None:
    """Goal: an AtollError of the handler reaches the caller, any other exception becomes Unavailable, and the connection is
    used again."""

    async def main() -> None:
        async with pair() as (a, b):
            with pytest.raises(Full, match="no room"):
                await a.transfer(b.id, "full", payload=b"x" * 100)
            with pytest.raises(Unavailable, match="failed while handling"):
                await a.transfer(b.id, "nonsense")
            with pytest.raises(Unavailable, match="failed while handling"):
                await a.transfer(b.id, "put")  # without a payload the handler's assertion fails
            assert await a.transfer(b.id, "put", payload=b"y") == ([a.id, 1], 0)
            assert b.stats.accepted == 1
            with pytest.raises(Invalid, match="too large"):
                await a.transfer(b.id, "put", payload=bytes(CHUNK + TAGS_BYTES + 1))
            with pytest.raises(Invalid, match="cannot be packed"):
                await a.transfer(b.id, object())

    run(main())
    assert "a bug in the bulk handler" in caplog.text


class Ahead:
    """The running loop, with a clock that is `by_s` ahead."""

    def __init__(self, by_s: float) -> None:
        self._loop, self._by_s = asyncio.get_running_loop(), by_s

    def time(self) -> float:
        return self._loop.time() + self._by_s

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loop, name)


def test_reads_pass_writes_that_wait_for_a_disk(run: Run) -> None:
    """Goal (BULK-5): reads succeed while writes occupy all threads, and all connections to their peer."""

    async def main() -> None:
        a, b = EchoPeer(1), EchoPeer(2)
        a.bulk._most_threads = bulk_module.PER_MEMBER
        async with peers(a, b):
            await a.transfer(b.id, "put", payload=b"x")
            writes = asyncio.gather(
                *(a.transfer(b.id, "hang", payload=b"y", silence_s=100) for _ in range(9))
            )
            await until(lambda: b.hanging == bulk_module.PER_MEMBER)
            for _ in range(2 * bulk_module.SPARE_THREADS):
                assert await a.transfer(b.id, "get", 0, into=Buffer()) == (["here"], 1)
            assert b.hanging == bulk_module.PER_MEMBER
            b.gate.set()
            await writes

    run(main())


def test_the_deadline_ends_a_transfer(run: Run) -> None:
    """Goal: transfers to a peer that does not answer fail at their deadline, and transfers to other peers go on."""

    async def main() -> None:
        a, b, c = EchoPeer(1), EchoPeer(2), EchoPeer(3)
        async with peers(a, b, c):
            hung = [asyncio.create_task(a.transfer(b.id, "hang", silence_s=100)) for _ in range(6)]
            await until(lambda: b.hanging == bulk_module.PER_MEMBER)
            assert await a.transfer(c.id, "put", payload=b"x") == ([a.id, 1], 0)
            await looked(a, 2)  # the bytes of the requests have put the deadlines off for the last time
            assert not any(one.done() for one in hung)
            a.bulk._loop = Ahead(101)
            results = await asyncio.gather(*hung, return_exceptions=True)
            assert all(type(r) is Unavailable for r in results)
            assert a.stats.bulk_timed_out == 6
            b.gate.set()
            assert await a.transfer(b.id, "put", payload=b"x") == ([a.id, 1], 0)

    run(main())


def test_a_transfer_to_a_peer_that_accepts_but_never_answers_times_out(run: Run) -> None:
    """Goal (BULK-1): a connection that hangs fails at its deadline, and the transfer's memory is not used afterwards."""

    async def main() -> None:
        a = EchoPeer(1)
        with socket.create_server(("127.0.0.1", 0)) as silent:
            a.book[member(2)] = ("127.0.0.1", silent.getsockname()[1])
            with pytest.raises(Unavailable, match="in time"):
                await a.transfer(member(2), "put", payload=b"x", silence_s=0.1)
            await until(lambda: not a.bulk._running)
        with pytest.raises(Unavailable):
            await a.transfer(member(2), "put", payload=b"x")  # refused, or not tried because of the back-off
        with pytest.raises(Unavailable, match="no address"):
            await a.transfer(member(3), "put", payload=b"x")
        await a.close()

    run(main())


def test_a_cancelled_dial_fails_no_other_transfer(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: transfers that are cancelled while they dial are no failed dials, so one that waits behind them succeeds."""
    cancelled = threading.Event()

    def resolve(host: str, port: int, kind: int) -> list[Any]:
        cancelled.wait(60)
        return socket.getaddrinfo(host, port, type=kind)

    monkeypatch.setattr(bulk_module, "resolve_blocking", resolve)

    async def main() -> None:
        async with pair() as (a, b):
            for _ in range(bulk_module.PER_MEMBER):
                a.bulk.call(b.id, ("hang",), None, None, 10.0, lambda result: None).cancel()
            cancelled.set()
            assert await a.transfer(b.id, "put", payload=b"x") == ([a.id, 1], 0)
            assert a.stats.bulk_dial_failures == 0

    run(main())


def test_a_cancelled_transfer_is_not_counted_as_timed_out(run: Run) -> None:
    """Goal: a running transfer that its caller cancels counts as failed, but not as timed out."""

    async def main() -> None:
        async with pair() as (a, b):
            results: list[Any] = []
            transfer = a.bulk.call(b.id, ("hang",), None, None, 60.0, results.append)
            await until(lambda: b.hanging == 1)
            transfer.cancel()
            await until(lambda: len(results) == 1)
            assert (a.stats.bulk_failed, a.stats.bulk_timed_out) == (1, 0)

    run(main())


def test_progress_is_reported_while_bytes_move(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (BULK-3): progress is reported for each piece that the receiver reads, and not while it reads nothing."""
    pieces = threading.Semaphore(0)
    monkeypatch.setattr(BulkSocket, "receive_payload", piece_by_piece(pieces))

    async def main() -> None:
        async with pair() as (a, b):
            told: list[str] = []
            a.bulk.on_progress = [told.append]
            payload = os.urandom(4 << 20)
            sending = asyncio.create_task(a.transfer(b.id, "put", payload=payload, silence_s=300))
            for _ in range(3):
                before = len(told)
                while len(told) == before:
                    pieces.release()
                    await looked(a, 1)
            await looked(a, 2)
            before = len(told)
            await looked(a, 2)
            assert len(told) == before and set(told) == {b.id} and not sending.done()
            for _ in range(1000):
                pieces.release()
            await sending
            assert b.stored == [payload]

    run(main())


@pytest.mark.alone
def test_a_slow_transfer_succeeds_while_its_bytes_move(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal (BULK-4): a slow transfer succeeds although it takes longer than `silence_s`, as its bytes keep moving. So does
    one that waits behind it. If the receiver stops reading, both fail."""
    pieces = threading.Semaphore(0)
    monkeypatch.setattr(BulkSocket, "receive_payload", piece_by_piece(pieces, 128 << 10))
    monkeypatch.setattr(bulk_module, "PROGRESS_S", 0.1)

    async def main() -> None:
        a, b = EchoPeer(1), EchoPeer(2)
        a.bulk._per_member = 1
        async with peers(a, b):
            payload = os.urandom(4 << 20)

            def send() -> asyncio.Future[list[Any]]:
                both = (a.transfer(b.id, "put", payload=payload, silence_s=2.0) for _ in range(2))
                return asyncio.gather(*both, return_exceptions=True)

            sending, began_s = send(), a.bulk._loop.time()
            while not sending.done():
                pieces.release()
                await looked(a, 1, sending)
            assert await sending == [([a.id, 4 << 20], 0)] * 2
            assert a.bulk._loop.time() > began_s + 2 * 2.0, "else this shows nothing"
            try:
                assert [type(error) for error in await send()] == [Unavailable] * 2
            finally:
                pieces.release(1000)

    asyncio.run(main())


def piece_by_piece(
    pieces: threading.Semaphore, most: int = 256 << 10
) -> Callable[[BulkSocket, Buffer, int, BufferPool], None]:
    """A `receive_payload` that reads at most `most` bytes for each release of the semaphore `pieces`."""

    def slowly(self: BulkSocket, into: Buffer, size: int, opened: BufferPool) -> None:
        # so that the kernel buffers little
        self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 256 << 10)
        with into.payload(size + TAG_BYTES) as view:
            got = 0
            while got < len(view):
                assert pieces.acquire(timeout=300)
                more = self._sock.recv_into(view[got : got + most])
                if not more:
                    raise EOFError
                got += more
            view[:size] = self._session.receive.open(view)

    return slowly


async def looked(peer: EchoPeer, times: int, unless: asyncio.Future[Any] | None = None) -> None:
    """Wait until the client has checked its transfers `times` times, or until `unless` is done."""
    for _ in range(times):
        last_s = peer.bulk._checked
        await until(lambda last_s=last_s: peer.bulk._checked > last_s or (unless and unless.done()), 90.0)  # type: ignore[misc]


def test_a_broken_connection_fails_its_transfer_and_is_not_reused(run: Run) -> None:
    """Goal: a transfer whose connection breaks fails at once, and broken idle connections are not used again."""

    async def main() -> None:
        async with pair() as (a, b):
            await a.transfer(b.id, "put", payload=b"x")
            hung = asyncio.create_task(a.transfer(b.id, "hang", silence_s=60))
            await until(lambda: b.hanging == 1)
            for connection in list(b.bulk_server._open):
                connection.shut()
            with pytest.raises(Unavailable, match="broke"):
                await hung
            await a.transfer(b.id, "put", payload=b"y")
            for connection in list(b.bulk_server._open):
                connection.shut()
            b.gate.set()
            await until(lambda: not b.bulk_server._open)
            await a.transfer(b.id, "put", payload=b"z")
            assert b.stored == [b"x", b"y", b"z"]

    run(main())


def test_a_wrong_key_a_full_server_and_a_full_queue_fail_a_transfer(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Goal: a wrong key and a full server raise an error with a code. Beyond a number of waiting transfers, further ones
    fail at once."""
    monkeypatch.setattr(bulkserver_module, "MAX_CONNECTIONS", 1)
    monkeypatch.setattr(bulk_module, "MAX_WAITING_PER_MEMBER", 2)

    async def main() -> None:
        a, b, thief = EchoPeer(1), EchoPeer(2), EchoPeer(3, key=KEY[::-1])
        async with peers(a, b, thief):
            with pytest.raises(Refused) as refused:
                await thief.transfer(b.id, "put", payload=b"x")
            assert refused.value.code == "WrongKey"
            sent = [asyncio.create_task(a.transfer(b.id, "hang", silence_s=100)) for _ in range(8)]
            await until(lambda: sum(one.done() for one in sent) == 7)
            b.gate.set()
            results = await asyncio.gather(*sent, return_exceptions=True)
            codes = [r.code for r in results if isinstance(r, AtollError)]
            assert len(codes) == 7
            assert codes.count("Busy") >= 3
            assert any("too many transfers waiting" in str(r) for r in results)

    run(main())


def test_peers_that_send_to_each_other_with_one_buffer_each_do_not_deadlock(run: Run) -> None:
    """Goal: peers that all send to each other, with one replica buffer each, do not deadlock."""

    async def main() -> None:
        made = [EchoPeer(i) for i in (1, 2, 3)]
        kept = [await peer.replica_buffers.take(1) for peer in made * 3]
        async with peers(*made):
            payload = bytes(1 << 20)
            await asyncio.gather(
                *(p.transfer(q.id, "put", payload=payload) for p in made for q in made * 5 if p is not q)
            )
            assert [len(p.stored) for p in made] == [10, 10, 10]
            for lease in kept:
                lease.release()

    run(main())


def test_closing_fails_each_pending_transfer_once_and_ends_the_threads(run: Run) -> None:
    """Goal: closing ends each running and waiting transfer with one error, and ends all threads."""

    async def main() -> None:
        async with pair() as (a, b):
            results: list[Any] = []
            for _ in range(10):
                a.bulk.call(b.id, ("hang",), None, None, 60, results.append)
            await until(lambda: b.stats.bulk_connections == bulk_module.PER_MEMBER)
            await a.bulk.close()
            assert len(results) == 10 and all(isinstance(r, Unavailable) for r in results)
            assert not [t for t in threading.enumerate() if t.name.startswith("bulk to")]
            with pytest.raises(Unavailable, match="shutting down"):
                await a.transfer(b.id, "put", payload=b"x")

    run(main())
