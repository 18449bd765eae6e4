"""Goal: siblings transfer payloads unsealed, over private connections only, and with all checks of the peer port."""

import asyncio
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from atoll.errors import ProtocolError, Refused, Unavailable
from peer.base.buffers import Buffer
from peer.base.machine import Board, inboxes
from peer.network.rpc.bulksocket import LEND, STEP_BYTES
from peer.network.rpc.siblings import Siblings
from peer.network.rpc.sockets import NotListening
from tests.support.network.rpc_world import EchoPeer, Run, member, pair, peers
from tests.support.waiting import until

CHUNK = 4 << 20


class Machine:
    def __init__(self) -> None:
        self.board, self.inboxes = Board(), inboxes()

    def peer(self, number: int, slot: int, **options: Any) -> EchoPeer:
        return EchoPeer(number, siblings=Siblings(self.board, self.inboxes, slot, member(number)), **options)


@pytest.fixture
def machine() -> Iterator[Machine]:
    machine = Machine()
    yield machine
    for inbox in machine.inboxes:
        inbox.close()


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch) -> dict[int, bytearray]:
    """The transfers with a payload, as the kernel gets them, by the family of their socket."""
    by_family: dict[int, bytearray] = {socket.AF_UNIX: bytearray(), socket.AF_INET: bytearray()}
    real = socket.socket.sendmsg

    def sendmsg(sock: socket.socket, parts: Any, *more: Any) -> int:
        by_family[sock.family] += b"".join(parts)
        return real(sock, parts, *more)

    monkeypatch.setattr(socket.socket, "sendmsg", sendmsg)
    return by_family


async def round_trip(caller: EchoPeer, holder: EchoPeer, size: int = 100) -> bytes:
    payload, buffer, view = os.urandom(size), Buffer(), memoryview(bytearray(size))
    await caller.transfer(holder.id, "put", payload=payload)
    await caller.transfer(holder.id, "get", -1, into=buffer)
    await caller.transfer(holder.id, "get", -1, into=view)
    assert bytes(buffer.payload(size)) == bytes(view) == payload
    return payload


def lend_from(holder: EchoPeer, path: Path) -> bytes:
    path.write_bytes(content := os.urandom(CHUNK + 20))

    @contextmanager
    def lend(sender: str, header: list[Any]) -> Iterator[Any]:
        with path.open("rb") as file:
            yield ("lent",), (file.fileno(), header[1], CHUNK)

    holder.bulk_server._lend = lend
    holder.bulk_server._handler = lambda *_: (("sealed",), None)
    return content


def test_nothing_plain_goes_over_tcp(run: Run, machine: Machine, sent: dict[int, bytearray]) -> None:
    async def main() -> None:
        a, b, c, other = machine.peer(1, 0), machine.peer(2, 1), machine.peer(3, 63), EchoPeer(4)
        async with peers(a, b, c, other):
            for caller, holder, size in ((a, b, 32), (b, a, STEP_BYTES + 1), (a, c, CHUNK)):
                assert sent[socket.AF_UNIX].count((await round_trip(caller, holder, size))[:32]) == 3
            assert not sent[socket.AF_INET]
            for caller, holder in ((a, other), (other, a)):
                assert await round_trip(caller, holder) not in sent[socket.AF_INET]
            assert len(sent[socket.AF_INET]) > 600

    run(main())


def test_only_a_sibling_is_sent_a_part_of_a_file(run: Run, machine: Machine, tmp_path: Path) -> None:
    async def main() -> None:
        a, b, other, into = machine.peer(1, 0), machine.peer(2, 1), EchoPeer(3), Buffer()
        content = lend_from(b, tmp_path / "segment")
        async with peers(a, b, other):
            assert await other.transfer(b.id, LEND, 10, into=into) == (["sealed"], 0)
            assert await a.transfer(b.id, LEND, 10, into=into) == (["lent"], CHUNK)
            assert bytes(into.payload(CHUNK)) == content[10:-10]
            with pytest.raises(Unavailable, match="broke"):
                await a.transfer(b.id, LEND, 21, into=into)  # the file is too short

    run(main())


def test_an_unsealed_payload_is_refused_over_tcp(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with pair() as (a, b):
            await round_trip(a, b)
            (connection,) = b.bulk_server._open
            monkeypatch.setattr(type(connection._session.send), "seal_into", copy)
            with pytest.raises(ProtocolError):
                await a.transfer(b.id, "get", 0, into=Buffer())

    def copy(_: object, payload: memoryview, into: memoryview) -> int:
        into[: len(payload)] = payload
        return len(payload) + 16

    run(main())


@pytest.mark.parametrize(
    ("code", "options"),
    [("WrongKey", {"key": bytes(32)}), ("WrongCluster", {"cluster": "d" * 32}), ("WrongMember", {})],
)
def test_the_reader_of_an_inbox_must_prove_who_it_is(
    run: Run, machine: Machine, code: str, options: dict[str, Any]
) -> None:
    async def main() -> None:
        a, wanted, wrong = machine.peer(1, 0), EchoPeer(2), machine.peer(3, 2, **options)
        async with peers(a, wanted, wrong):
            machine.board.listeners[2] = 2
            with pytest.raises(Refused) as refused:
                await round_trip(a, wanted)
            assert refused.value.code == code and not wrong.stored

    run(main())


def test_a_retired_key_ends_a_private_connection(run: Run, machine: Machine) -> None:
    async def main() -> None:
        a, b = machine.peer(1, 0), machine.peer(2, 1)
        async with peers(a, b):
            await round_trip(a, b)
            b.keys = [bytes(32)]
            b.bulk_server.keep_only(b.keys)
            with pytest.raises(Refused):
                await round_trip(a, b)

    run(main())


def test_a_sibling_dies_moves_and_is_replaced(run: Run, machine: Machine, sent: dict[int, bytearray]) -> None:
    async def main() -> None:
        a, b, witness = machine.peer(1, 0), machine.peer(2, 1), machine.peer(4, 3)
        async with peers(a, b, witness):
            await round_trip(a, b)
            await b.close()
            machine.board.listeners[1] = 2  # the supervisor has not noticed yet
            with pytest.raises(NotListening):
                await round_trip(witness, b)
            machine.board.clear(1)
            for successor in (machine.peer(2, 2), machine.peer(3, 1)):
                try:
                    await successor.start()
                    a.knows(successor)
                    assert await round_trip(a, successor) in sent[socket.AF_UNIX]
                finally:
                    await successor.close()

    run(main())


def test_the_port_serves_if_an_inbox_is_full(run: Run, machine: Machine, sent: dict[int, bytearray]) -> None:
    async def main() -> None:
        a, b = machine.peer(1, 0), EchoPeer(2)
        machine.board.listeners[2] = 2
        with suppress(BlockingIOError):
            while True:
                machine.inboxes[3].send(b"\0")
        async with peers(a, b):
            assert await round_trip(a, b) not in sent[socket.AF_INET] + sent[socket.AF_UNIX]

    run(main())


def test_a_sibling_that_hangs_is_given_up(run: Run, machine: Machine) -> None:
    async def main() -> None:
        a, b, frozen = machine.peer(1, 0), machine.peer(2, 1), EchoPeer(3)
        machine.board.listeners[2] = 3
        async with peers(a, b, frozen):
            for holder in (b, frozen):
                with pytest.raises(Unavailable):
                    await a.transfer(holder.id, "hang", silence_s=0.2)
            await until(lambda: not a.bulk._running)

    run(main())


def test_a_slow_disk_of_a_sibling_shows_progress(
    run: Run, machine: Machine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        a, b, real = machine.peer(1, 0), machine.peer(2, 1), os.sendfile

        def slowly(sock: int, file: int, offset: int, size: int) -> int:
            assert not offset or b.gate.wait(120)
            return real(sock, file, offset, min(size, STEP_BYTES))

        lend_from(b, tmp_path / "segment")
        monkeypatch.setattr(os, "sendfile", slowly)
        async with peers(a, b):
            transfer = asyncio.create_task(a.transfer(b.id, LEND, 0, into=Buffer(), silence_s=120))
            await until(lambda: any(job.moved.received > STEP_BYTES for job in a.bulk._running))
            b.gate.set()
            await transfer

    run(main())
