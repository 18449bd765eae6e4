"""Forks the child processes of the supervisor (`atoll serve`), receives their messages, and learns how they ended.

Each child has a socket to the supervisor. On it the child sends `NAME=value` lines in the format of systemd's sd_notify
(`peer.runtime.notify`), and at the end what its function returned or raised. The kernel kills the children when the
supervisor dies. The supervisor has one thread and no event loop, so forking is safe.
"""

import contextlib
import logging
import os
import pickle
import re
import select
import signal
import socket
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NoReturn

from atoll.base.backoff import Backoff
from atoll.errors import AtollError, Full, StartupError
from peer.base import logs
from peer.base.system import die_with_parent
from peer.storage.syscalls import NO_ROOM_ERRNOS

log = logging.getLogger("atoll.serve")

SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD)
MAX_MESSAGE_BYTES = 1 << 17
RESTART = Backoff(1.0, 60.0)
_CONTEXT_SWITCHES = re.compile(r"\nvoluntary_ctxt_switches:\t(\d+)")
_RESULT_PREFIX = b"\0"


@dataclass(eq=False, slots=True)
class Child:
    """One forked process. `value` and `error` are what its function returned or raised."""

    pid: int
    link: socket.socket
    reported: dict[str, str] = field(default_factory=dict)
    """The latest value that it sent for each name, such as READY or STATUS."""
    silent_s: float = 0.0
    """The time since its last message. The supervisor counts it up."""
    code: int | None = None
    """Its exit code, or the negated number of the signal that killed it. None while it runs."""
    value: Any = None
    error: AtollError | None = None
    lacked_room: bool = False
    """Whether a full disk has caused `error`."""
    _blocked_since_s: dict[str, float] = field(default_factory=dict)

    def blocked_s(self, now_s: float) -> float:
        """Return how long one of its threads has been in one uninterruptible wait, as for a disk. Call it regularly."""
        # A wait is identified by the thread and its count of context switches, which rises if the thread runs.
        waits = []
        with contextlib.suppress(OSError):  # a thread has ended
            for thread in Path(f"/proc/{self.pid}/task").iterdir():
                if "\nState:\tD" in (status := (thread / "status").read_text(errors="replace")):
                    waits += [f"{thread.name} {count}" for count in _CONTEXT_SWITCHES.findall(status)]
        self._blocked_since_s = {wait: self._blocked_since_s.get(wait, now_s) for wait in waits}
        return now_s - min(self._blocked_since_s.values(), default=now_s)

    def send_signal(self, number: signal.Signals) -> None:
        if self.code is None:
            os.kill(self.pid, number)

    def failure(self) -> AtollError | None:
        """Return why it has ended, or None if it still runs or its function returned."""
        if self.error is not None or not self.code:
            return self.error
        cause = f"signal {-self.code}" if self.code < 0 else f"exit code {self.code}"
        return StartupError(f"its process ended with {cause}")

    def receive(self) -> bool:
        """Read all waiting messages. Return False if the socket is closed."""
        while True:
            try:
                message = self.link.recv(MAX_MESSAGE_BYTES, socket.MSG_DONTWAIT)
            except OSError as error:
                return isinstance(error, BlockingIOError)
            if not message:
                return False
            self.silent_s = 0.0
            if message.startswith(_RESULT_PREFIX):
                self.value, self.error, self.lacked_room = pickle.loads(message[1:])
            else:
                self.reported.update(line.partition("=")[::2] for line in message.decode().splitlines())


@dataclass(slots=True)
class Task:
    """Work whose child is started again after a failure. The pause doubles each time, unless the child ran for a while."""

    child: Child | None = None
    problem: str = ""
    """Why the last child failed."""
    lacked_room: bool = False
    started_s: float = 0.0
    pause_s: float = 0.0
    paused_until_s: float | None = None

    @property
    def may_start(self) -> bool:
        return self.child is None and self.paused_until_s is None

    @property
    def is_ready(self) -> bool:
        return self.child is not None and "READY" in self.child.reported

    def start(self, child: Child) -> None:
        self.child, self.started_s = child, time.monotonic()

    def pop_ended_child(self) -> Child | None:
        child = self.child
        if child is None or child.code is None:
            return None
        self.child, self.problem = None, str(child.failure() or "")
        self.lacked_room = child.lacked_room
        return child

    def pause(self) -> None:
        now_s = time.monotonic()
        ran_long = now_s - self.started_s > RESTART.most_s
        self.pause_s = RESTART.first_s if ran_long else RESTART.after(self.pause_s)
        self.paused_until_s = now_s + self.pause_s

    def end_pause(self, at_once: bool) -> bool:
        """End the pause if its time is up, or `at_once`. Return whether a pause was ended."""
        is_over = self.paused_until_s is not None and (at_once or time.monotonic() >= self.paused_until_s)
        if is_over:
            self.paused_until_s = None
        return is_over


class Children:
    """The running children of this process. Creating it installs handlers for SIGNALS, which `wait` then returns."""

    def __init__(self) -> None:
        self._by_pid: dict[int, Child] = {}
        self._by_open_link: dict[socket.socket, Child] = {}
        self._signal_reader, self._signal_writer = socket.socketpair()
        self._signal_writer.setblocking(False)
        signal.set_wakeup_fd(self._signal_writer.fileno(), warn_on_full_buffer=False)
        for number in SIGNALS:
            signal.signal(number, lambda *_: None)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)

    def __iter__(self) -> Iterator[Child]:
        return iter(list(self._by_pid.values()))

    def fork(self, work: Callable[[socket.socket], Any]) -> Child:
        """Run `work` in a new process, with the child's end of the socket. Its result must be picklable."""
        parent_end, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        parent_pid = os.getpid()
        signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)  # until the child has dropped our handlers
        try:
            if not (pid := os.fork()):
                parent_end.close()
                self._run_in_child(parent_pid, work, child_end)
        finally:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)
            child_end.close()
        child = self._by_pid[pid] = self._by_open_link[parent_end] = Child(pid, parent_end)
        return child

    def job(self, work: Callable[[], Any]) -> Child:
        """Like `fork`, for work that reports nothing but its result."""
        return self.fork(lambda link: work())

    def _run_in_child(
        self, parent_pid: int, work: Callable[[socket.socket], Any], link: socket.socket
    ) -> NoReturn:
        code = 1
        try:
            die_with_parent(parent_pid)
            self._drop_handlers_and_sockets()
            result: tuple[Any, AtollError | None, bool]
            try:
                result = work(link), None, False
            except AtollError as error:
                result = None, _picklable(error), _is_for_lack_of_room(error)
            link.send(_RESULT_PREFIX + pickle.dumps(result))
            code = 0 if result[1] is None else 1
        except Exception:
            log.exception("a process of this machine failed unexpectedly")
        finally:
            with contextlib.suppress(Exception):
                logs.flush()
            os._exit(code)

    def _drop_handlers_and_sockets(self) -> None:
        signal.set_wakeup_fd(-1)
        for number in SIGNALS:
            signal.signal(number, signal.SIG_IGN if number == signal.SIGHUP else signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)
        for inherited in (self._signal_reader, self._signal_writer, *(child.link for child in self)):
            inherited.close()

    def wait(self, timeout_s: float) -> set[int]:
        """Wait until a child reports or ends, or a signal arrives. Update the children, and return the signals."""
        poll = select.poll()
        for source in (self._signal_reader, *self._by_open_link):
            poll.register(source, select.POLLIN)
        readable = {descriptor for descriptor, _ in poll.poll(max(timeout_s, 0.0) * 1000)}
        signals = set(self._signal_reader.recv(4096)) if self._signal_reader.fileno() in readable else set()
        for link, child in list(self._by_open_link.items()):
            if link.fileno() in readable and not child.receive():
                del self._by_open_link[link]
        self._reap()
        return signals

    def _reap(self) -> None:
        """Collect all ended processes. That includes orphans, which the supervisor inherits if it is process 1."""
        with contextlib.suppress(ChildProcessError):
            while (pid_and_status := os.waitpid(-1, os.WNOHANG))[0]:
                if (child := self._by_pid.pop(pid_and_status[0], None)) is not None:
                    child.receive()
                    self._by_open_link.pop(child.link, None)
                    child.link.close()
                    child.code = os.waitstatus_to_exitcode(pid_and_status[1])


def _is_for_lack_of_room(error: BaseException | None) -> bool:
    """Follow the error's causes. Only the child can do so, because pickle drops them."""
    while error is not None:
        if isinstance(error, Full) or (isinstance(error, OSError) and error.errno in NO_ROOM_ERRNOS):
            return True
        error = error.__cause__
    return False


def _picklable(error: AtollError) -> AtollError:
    """Convert the error to its nearest class in `atoll.errors`. Other classes have constructors that pickle cannot call."""
    error_class: type[AtollError] = next(
        base for base in type(error).__mro__ if base.__module__ == AtollError.__module__
    )
    return error_class(str(error), code=error.code)
