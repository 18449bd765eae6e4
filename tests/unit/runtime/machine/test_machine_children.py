"""What a supervisor learns of a child that has failed."""

import errno
import socket

import pytest

from atoll.errors import Full, StartupError
from peer.runtime.machine import children
from peer.runtime.machine.children import Child, Children, Task


@pytest.mark.parametrize(
    ("cause", "lacked_room"),
    [
        (Full("no segment fits"), True),
        (OSError(errno.ENOSPC, ""), True),
        (OSError(errno.EDQUOT, ""), True),
        (OSError(errno.EACCES, "the queue is full"), False),
    ],
)
def test_the_cause_of_an_error_says_whether_room_was_lacking(
    cause: Exception, lacked_room: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    def work(_: socket.socket) -> None:
        raise StartupError("it cannot start") from cause

    # The child's part runs in this process, so it must neither exit nor change the handlers of signals.
    monkeypatch.setattr(children, "die_with_parent", lambda _: None)
    monkeypatch.setattr(children.os, "_exit", lambda _: None)
    monkeypatch.setattr(Children, "_drop_handlers_and_sockets", lambda _: None)
    parent_end, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with parent_end, child_end:
        Children.__new__(Children)._run_in_child(0, work, child_end)
        task = Task(child := Child(0, parent_end, code=1))
        child.receive()
    task.pop_ended_child()
    assert (task.problem, task.lacked_room) == ("it cannot start", lacked_room)
