"""`python -m tools.lab.bench.screen`: measures `atoll top`: the time until its first screen, and the CPU time it uses.

Runs the real command on a pseudo-terminal, once for each page, with a running cluster (`--profile`) or a recording
(`--replay`). Percentages are of one core. Linux only (/proc).
"""

from __future__ import annotations

import fcntl
import os
import pty
import re
import select
import signal
import statistics
import struct
import sys
import termios
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from tools.lab.bench.target import cpu_of_pid

ESCAPES = re.compile(rb"\x1b\[[0-?]*[ -/]*[@-~]|\x1b[@-_]")
FIRST_WORDS, DATA_WORDS = b"atoll top", b"age "
DEADLINE_S = 20.0
SETTLE_S = 3.0
READ_BYTES = 1 << 16


@dataclass(slots=True)
class Costs:
    """One run: seconds from the start of the command to the first screen and to the first data, and the part of one core
    used after that."""

    first_s: float = 0.0
    data_s: float = 0.0
    cpu: float = 0.0


class Screen:
    """`atoll top` on its own pseudo-terminal. The constructor starts `atoll` with `arguments`; `end` kills it."""

    def __init__(self, arguments: Sequence[str], columns: int, rows: int) -> None:
        """Start `atoll` with `arguments` in a child process, on a terminal of `columns` by `rows` characters."""
        self.began_s = time.monotonic()
        self.pid, self._terminal = pty.fork()
        if self.pid == 0:  # the child
            environment = os.environ | {
                "TERM": "xterm-256color",
                "COLUMNS": "",
                "LINES": "",
                "LC_ALL": "C.UTF-8",
            }
            os.execve(sys.executable, [sys.executable, "-m", "tools.cli", *arguments], environment)
        fcntl.ioctl(self._terminal, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        self._seen = b""

    def until(self, words: bytes) -> float:
        """Wait until `words` are in the command's recent output, without its escape sequences. Returns the seconds
        since the command started. Raises ClickException if the command ends first, or has run for DEADLINE_S."""
        while words not in ESCAPES.sub(b"", self._seen):
            if time.monotonic() - self.began_s > DEADLINE_S or not self.read(0.5):
                raise click.ClickException(f"top did not show {words.decode()!r}: {self._seen[-500:]!r}")
        return time.monotonic() - self.began_s

    def read(self, for_s: float) -> bool:
        """Wait at most `for_s` seconds for output, and read it once. Returns False if the command has ended."""
        if select.select([self._terminal], [], [], for_s)[0]:
            try:
                self._seen = (self._seen + os.read(self._terminal, READ_BYTES))[-4 * READ_BYTES :]
            except OSError:
                return False
        return True

    def idle(self, seconds: float) -> None:
        """Read the command's output for `seconds`, or until the command ends."""
        end_s = time.monotonic() + seconds
        while (left_s := end_s - time.monotonic()) > 0 and self.read(left_s):
            pass

    def press(self, keys: str) -> None:
        """Type these keys on the command's terminal."""
        os.write(self._terminal, keys.encode())

    def cpu_s(self) -> float:
        """The CPU seconds that the process has used so far."""
        used = cpu_of_pid(self.pid)
        assert used is not None  # `end` has not waited for the process yet
        return used

    def end(self) -> None:
        """Kill the command and wait for its exit."""
        os.kill(self.pid, signal.SIGKILL)
        os.close(self._terminal)
        os.waitpid(self.pid, 0)


def measure(arguments: Sequence[str], page: int, columns: int, rows: int, seconds: float) -> Costs:
    """Run `atoll` with `arguments` on a pseudo-terminal. Measure the time to the first screen and to the first data,
    then the part of one core that it uses during `seconds` on `page`, after SETTLE_S there. Raises ClickException if it
    shows no data within DEADLINE_S."""
    screen = Screen(arguments, columns, rows)
    costs = Costs()
    try:
        costs.first_s = screen.until(FIRST_WORDS)
        costs.data_s = screen.until(DATA_WORDS)
        screen.press(str(page))
        screen.idle(SETTLE_S)
        before_s, began_s = screen.cpu_s(), time.monotonic()
        screen.idle(seconds)
        costs.cpu = (screen.cpu_s() - before_s) / (time.monotonic() - began_s)
    finally:
        screen.end()
    return costs


@click.command()
@click.option("--profile", help="A running cluster's profile.")
@click.option("--replay", type=click.Path(exists=True, path_type=Path), help="A recording instead.")
@click.option("--size", default="120x40", show_default=True, help="COLUMNSxROWS.")
@click.option("--seconds", default=10.0, show_default=True, help="How long each page is watched.")
@click.option("--pages", default="1234567", show_default=True)
def main(profile: str | None, replay: Path | None, size: str, seconds: float, pages: str) -> None:
    """Measure each of the --pages of `atoll top` and print a line for it, then the medians of the times to the first
    screen and the first data."""
    columns, rows = (int(part) for part in size.split("x"))
    arguments = ["--profile", profile] if profile else []
    arguments += ["top", *(("--replay", str(replay)) if replay else ())]
    found = []
    for page in pages:
        costs = measure(arguments, int(page), columns, rows, seconds)
        found.append(costs)
        click.echo(
            f"page {page}: {costs.cpu:6.1%} of a core, first picture {costs.first_s:.2f} s, data {costs.data_s:.2f} s"
        )
    click.echo(
        f"median: first picture {statistics.median(c.first_s for c in found):.2f} s, "
        f"data {statistics.median(c.data_s for c in found):.2f} s"
    )


if __name__ == "__main__":
    main()
