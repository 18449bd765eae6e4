"""`atoll top` restores its terminal however it ends, and ends when its terminal is closed."""

import os
import pty
import select
import signal
import subprocess
import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests import FIXTURES

RECORDING = FIXTURES / "events-healthy.jsonl"
DEADLINE_S = 30.0
GIVEN_BACK = (b"\x1b[?1049l", b"\x1b[?1000l", b"\x1b[?1003l", b"\x1b[?25h")
"""The other screen, both kinds of mouse reports, the hidden cursor."""


@contextmanager
def shown() -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """Run a recording on a pseudo-terminal. Yield the process and our end of the terminal once the recording is visible. It
    is not a controlling terminal, so that closing it sends no SIGHUP."""
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (24, 80))
    environment = dict(os.environ) | {"TERM": "xterm-256color", "LC_ALL": "C.UTF-8"}
    command = [sys.executable, "-m", "tools.cli", "top", "--replay", str(RECORDING)]
    process = subprocess.Popen(
        command, stdin=theirs, stdout=theirs, stderr=theirs, env=environment, start_new_session=True
    )
    os.close(theirs)
    try:
        seen = b""
        while b"peer-1" not in seen:
            seen += _read(ours)
        yield process, ours
    finally:
        if process.poll() is None:
            process.kill()
            process.wait()


def _read(ours: int) -> bytes:
    """The next output, or b"" once the other end is closed. Fails if there is none within DEADLINE_S."""
    ready, _, _ = select.select([ours], [], [], DEADLINE_S)
    assert ready, "the screen stands still"
    try:
        return os.read(ours, 65536)
    except OSError:  # Linux raises this once the other end is closed
        return b""


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGHUP])
def test_sigterm_and_sighup_restore_the_terminal_and_exit_with_0(how: signal.Signals) -> None:
    """Goal: after SIGTERM and SIGHUP the terminal is restored and the exit code is 0."""
    with shown() as (process, ours):
        try:
            process.send_signal(how)
            after = b"".join(iter(lambda: _read(ours), b""))
            assert process.wait(DEADLINE_S) == 0
            assert all(code in after for code in GIVEN_BACK), after
        finally:
            os.close(ours)


def test_top_exits_when_its_terminal_is_closed_without_a_signal() -> None:
    """Goal: if the terminal is closed without a signal the program ends, too."""
    with shown() as (process, ours):
        os.close(ours)
        process.wait(DEADLINE_S)
