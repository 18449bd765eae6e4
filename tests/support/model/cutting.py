"""Cuts a command of this process after its n-th request. The peer carries that request out, and its answer is lost."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal

import pytest

from atoll.client.network.connections import AttemptError, Connections, Fate
from atoll.errors import Unavailable
from tests.support.model.cluster import GatewayCluster
from tools.importing.places import Place

How = Literal["killed", "offline"]
"""Either way it sends nothing more. A command that is offline goes on, and chooses its exit code."""


@contextmanager
def cut(cluster: GatewayCluster, after: str, how: How, *, counts_reads: bool = False) -> Iterator[None]:
    left, send, ask = int(after), Connections.send, Place._ask
    turn = threading.RLock()  # so that no request is still at work when the command has ended

    def carry(request, is_read: bool, drop, error: Exception):
        nonlocal left
        with turn:
            if left:
                answer = request()
                left -= counts_reads or not is_read
                if left:
                    return answer
                drop(answer)
        gets_signals = threading.current_thread() is threading.main_thread()
        raise KeyboardInterrupt if how == "killed" and gets_signals else error

    def cut_send(connections, url, request, *arguments):
        return carry(
            lambda: send(connections, url, request, *arguments),
            request.method in ("GET", "HEAD"),
            lambda answer: answer.read(),
            AttemptError(Fate.LOST, ConnectionResetError()),
        )

    def cut_ask(place, operation, arguments):
        return carry(
            lambda: ask(place, operation, arguments),
            operation.startswith(("get", "head", "list")),
            lambda answer: None,
            Unavailable("the network is down"),
        )

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cluster, "is_cutting", True)
        patch.setattr(Connections, "send", cut_send)
        patch.setattr(Place, "_ask", cut_ask)
        yield
