"""Goal: a slow receiver occupies a bulk connection and its buffer for a limited time only."""

import socket
from types import SimpleNamespace
from typing import Any

import pytest

from peer.base.buffers import BufferPool
from peer.network.rpc.bulksocket import BulkSocket


class Trickle:
    """Stands for a socket, and for the module `time`. Each `send` takes one byte and one second."""

    family = socket.AF_INET

    def __init__(self) -> None:
        self.now_s = 0.0

    def monotonic(self) -> float:
        return self.now_s

    def setsockopt(self, *_: object) -> None:
        pass

    def sendmsg(self, buffers: object) -> int:
        return self.send(buffers)

    def send(self, view: object) -> int:
        self.now_s += 1.0
        assert self.now_s < 100, "no deadline"
        return 1


def test_a_transfer_to_a_slow_receiver_ends_at_its_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Goal: a transfer that is not complete at its limit ends with BlockingIOError, and its buffer returns to the pool."""
    slow: Any = Trickle()
    monkeypatch.setattr("peer.network.rpc.bulksocket.time", slow)
    cipher = SimpleNamespace(
        seal=lambda packed: b"s" * len(packed), seal_into=lambda payload, record: len(payload)
    )
    session: Any = SimpleNamespace(send=cipher, theirs=SimpleNamespace(member_id="m"), where="there", key=b"")
    monkeypatch.setattr("peer.network.rpc.frames.seal", lambda cipher, packed: bytes(packed))
    seals = BufferPool(1, name="seal")
    connection = BulkSocket(slow, session)
    connection.limit(10)
    with pytest.raises(BlockingIOError):
        connection.send(["get"], memoryview(b"x" * 5000), seals)
    seals.take_blocking(1).release()
