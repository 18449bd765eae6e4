"""The processes that the supervisor forks: it starts them, hears what they report, and learns how they ended.

A child reports in messages on a socket of its own: assignments as for sd_notify (`peer.runtime.notify`), and last what
its function returned or raised. The kernel kills it when the supervisor dies. The supervisor has one thread and no event
loop, so forking is safe.
"""

from __future__ import annotations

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

from peer.base import logs
from peer.base.backoff import Backoff
from peer.base.system import die_with_parent
from peer.errors import AtollError, StartupError

log = logging.getLogger("atoll.serve")

SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD)
MESSAGE_BYTES = 1 << 17
RESTART = Backoff(1.0, 60.0)
_SWITCHES = re.compile(r"\nvoluntary_ctxt_switches:\t(\d+)")
_RESULT = b"\0"


@dataclass(eq=False, slots=True)
class Child:
    """One forked process."""

    pid: int
    link: socket.socket
    said: dict[str, str] = field(default_factory=dict)
    """The latest value of each assignment that it sent."""
    silent_s: float = 0.0
    """Set to 0 by each of its messages; the supervisor counts it up."""
    code: int | None = None
    """Its exit code once it has ended; the negative number of a signal."""
    value: Any = None
    error: AtollError | None = None
    _blocked: dict[str, float] = field(default_factory=dict)

    def blocked_s(self, now_s: float) -> float:
        """For how long calls have found one of its threads in the same uninterruptible wait, as for a disk."""
        waits = []
        with contextlib.suppress(OSError):  # a thread has ended
            for thread in Path(f"/proc/{self.pid}/task").iterdir():
                if "\nState:\tD" in (status := (thread / "status").read_text(errors="replace")):
                    waits += [f"{thread.name} {count}" for count in _SWITCHES.findall(status)]
        self._blocked = {wait: self._blocked.get(wait, now_s) for wait in waits}
        return now_s - min(self._blocked.values(), default=now_s)

    def send(self, number: signal.Signals) -> None:
        if self.code is None:
            os.kill(self.pid, number)

    def failure(self) -> AtollError | None:
        """Why it has ended, unless its function returned."""
        if self.error is not None or not self.code:
            return self.error
        how = f"signal {-self.code}" if self.code < 0 else f"exit code {self.code}"
        return StartupError(f"its process ended with {how}")

    def hear(self) -> bool:
        """Take in the messages that wait. Return False if no more can come."""
        while True:
            try:
                message = self.link.recv(MESSAGE_BYTES, socket.MSG_DONTWAIT)
            except OSError as error:
                return isinstance(error, BlockingIOError)
            if not message:
                return False
            self.silent_s = 0.0
            if message.startswith(_RESULT):
                self.value, self.error = pickle.loads(message[1:])
            else:
                self.said.update(line.partition("=")[::2] for line in message.decode().splitlines())


@dataclass(slots=True)
class Task:
    """A child that is started again after a failure, with a pause that doubles unless it ran for a while."""

    child: Child | None = None
    problem: str = ""
    began_s: float = 0.0
    pause_s: float = 0.0
    again_s: float | None = None
    """The end of its pause."""

    @property
    def may_begin(self) -> bool:
        return self.child is None and self.again_s is None

    @property
    def is_ready(self) -> bool:
        return self.child is not None and "READY" in self.child.said

    def begin(self, child: Child) -> None:
        self.child, self.began_s = child, time.monotonic()

    def ended(self) -> Child | None:
        """Its child, once, when that has ended."""
        child = self.child
        if child is None or child.code is None:
            return None
        self.child, self.problem = None, str(child.failure() or "")
        return child

    def pause(self) -> None:
        now_s = time.monotonic()
        lasted = now_s - self.began_s > RESTART.most_s
        self.pause_s = RESTART.first_s if lasted else RESTART.after(self.pause_s)
        self.again_s = now_s + self.pause_s

    def wakes(self, at_once: bool) -> bool:
        """Whether its pause ends now."""
        over = self.again_s is not None and (at_once or time.monotonic() >= self.again_s)
        if over:
            self.again_s = None
        return over


class Children:
    """All children of this process. From now on it receives SIGNALS through `wait`."""

    def __init__(self) -> None:
        self._living: dict[int, Child] = {}
        self._talking: dict[socket.socket, Child] = {}
        self._signals, self._wake = socket.socketpair()
        self._wake.setblocking(False)
        signal.set_wakeup_fd(self._wake.fileno(), warn_on_full_buffer=False)
        for number in SIGNALS:
            signal.signal(number, lambda *_: None)

    def __iter__(self) -> Iterator[Child]:
        return iter(list(self._living.values()))

    def fork(self, work: Callable[[socket.socket], Any]) -> Child:
        """Run `work` in a new process. It gets its end of the socket; its result must be picklable."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        parent = os.getpid()
        signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)  # until the child has dropped our handlers
        try:
            if not (pid := os.fork()):
                ours.close()
                self._live(parent, work, theirs)
        finally:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)
            theirs.close()
        child = self._living[pid] = self._talking[ours] = Child(pid, ours)
        return child

    def job(self, work: Callable[[], Any]) -> Child:
        """As `fork`, for work that reports nothing but its result."""
        return self.fork(lambda link: work())

    def _live(self, parent: int, work: Callable[[socket.socket], Any], link: socket.socket) -> NoReturn:
        code = 1
        try:
            die_with_parent(parent)
            self._disinherit()
            result: tuple[Any, AtollError | None]
            try:
                result = work(link), None
            except AtollError as error:
                result = None, _plain(error)
            link.send(_RESULT + pickle.dumps(result))
            code = 0 if result[1] is None else 1
        except Exception:
            log.exception("a process of this machine failed unexpectedly")
        finally:
            with contextlib.suppress(Exception):
                logs.flush()
            os._exit(code)

    def _disinherit(self) -> None:
        signal.set_wakeup_fd(-1)
        for number in SIGNALS:
            signal.signal(number, signal.SIG_IGN if number == signal.SIGHUP else signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, SIGNALS)
        for own in (self._signals, self._wake, *(child.link for child in self)):
            own.close()

    def wait(self, within_s: float) -> set[int]:
        """Wait until a child reports or ends, or a signal arrives; update the children. Return the signals."""
        poll = select.poll()
        for source in (self._signals, *self._talking):
            poll.register(source, select.POLLIN)
        readable = {descriptor for descriptor, _ in poll.poll(max(within_s, 0.0) * 1000)}
        numbers = set(self._signals.recv(4096)) if self._signals.fileno() in readable else set()
        for link, child in list(self._talking.items()):
            if link.fileno() in readable and not child.hear():
                del self._talking[link]
        self._reap()
        return numbers

    def _reap(self) -> None:
        """Also reaps the orphans that process 1 inherits."""
        with contextlib.suppress(ChildProcessError):
            while (ended := os.waitpid(-1, os.WNOHANG))[0]:
                if (child := self._living.pop(ended[0], None)) is not None:
                    child.hear()
                    self._talking.pop(child.link, None)
                    child.link.close()
                    child.code = os.waitstatus_to_exitcode(ended[1])


def _plain(error: AtollError) -> AtollError:
    """The error as its nearest class of `peer.errors`: others have constructors that pickle cannot call."""
    kind: type[AtollError] = next(
        one for one in type(error).__mro__ if one.__module__ == AtollError.__module__
    )
    return kind(str(error), code=error.code)
