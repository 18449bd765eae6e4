"""Progress on stderr. On a terminal: bars with rate and time left. Otherwise: a line every ten seconds and one at the
end."""

import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from peer.base.pace import STEADY, Forecast, Pace
from peer.base.words import rate_text, seconds_text
from tools.clikit.output import clean, count_text, size_text, write
from tools.clikit.session import note

if TYPE_CHECKING:
    from rich.progress import Progress, TaskID

SHOWN_BYTES = 256 * 1024
"""Smaller files get no bar of their own, as they are finished before it could be seen."""
FEW_FILES = 20
"""Fewer files take no time beyond that of their bytes."""
SAY_EVERY_S = 10.0
"""Seconds between two lines about the progress if there are no bars."""
ESTIMATE_EVERY_S = 0.1
"""An estimate of the time left for each small file would take a tenth of a command's time."""


def has_terminal() -> bool:
    """Whether progress bars can be shown: stderr is a terminal, and TERM is not `dumb`."""
    return sys.stderr.isatty() and os.environ.get("TERM") != "dumb"


class _Screen:
    """What both kinds of progress have in common: bars if stderr is a terminal, and messages above them. Thread-safe."""

    in_bytes = False
    """Whether the bars show bytes and their speed, in place of the fields `count` and `rate`."""

    def __init__(self, verb: str, **main: Any) -> None:
        """`verb`: what is done to objects, in the past tense, as in "stored". `main`: how the main bar begins."""
        self.verb = verb
        self._main: dict[str, Any] = {
            "description": verb,
            "total": None,
            "count": "",
            "rate": "",
            "left": "",
        } | main
        self._lock = threading.Lock()
        self._started = time.monotonic()
        self._next_line = self._started + SAY_EVERY_S
        self._bars: Progress | None = None
        self._paces = Pace(), Pace()

    def __enter__(self) -> Self:
        """Create and show the bars, if the terminal can show them."""
        if has_terminal():
            self._bars = _bars(self.in_bytes)
            self._task = self._bars.add_task(**self._main)
            self._bars.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Remove the bars from the terminal, if there are any."""
        if self._bars is not None:
            self._bars.stop()

    @property
    def took_s(self) -> float:
        """Seconds since this object was created; never 0."""
        return max(time.monotonic() - self._started, 1e-3)

    def say(self, text: str) -> None:
        """Print a message on stderr, above the bars if there are any."""
        if self._bars is not None:
            self._bars.console.print(clean(text), markup=False, highlight=False)
        else:
            note(clean(text))

    def write(self, text: str) -> None:
        """Write a line of data to stdout. If the bars are on the same terminal, it is printed above them."""
        if self._bars is not None and sys.stdout.isatty():
            text = text.encode("utf-8", "surrogateescape").decode("utf-8", "replace")
            self._bars.console.print(text, markup=False, highlight=False, soft_wrap=True)
        else:
            write(text)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Hide the bars during the block, so that it can ask a question. If the block raises, they stay hidden."""
        if self._bars is not None:
            self._bars.stop()
        yield
        if self._bars is not None:
            self._bars.start()

    def _left(self, size: int, files: int) -> str:
        """The time that so many more bytes and files take, as "2 min left". Empty until the rates of both are known and
        lead to about the same time, which they do not while the files so far were larger or smaller than the rest."""
        now, amounts = time.monotonic(), (size, files if files >= FEW_FILES or size <= 0 else 0)
        with self._lock:
            times = [pace.left_s(now, amount) for pace, amount in zip(self._paces, amounts, strict=True)]
        known = [left_s for left_s in times if left_s is not None]
        if (
            not known
            or len(known) < sum(amount > 0 for amount in amounts)
            or max(known) > STEADY * min(known)
        ):
            return ""
        return f"{seconds_text(max(known))} left"

    def _line_due(self) -> bool:
        """Whether to print a line about the progress: there are no bars, and SAY_EVERY_S has passed since the last one.
        Returning True starts the next interval."""
        now = time.monotonic()
        with self._lock:
            if self._bars is not None or now < self._next_line:
                return False
            self._next_line = now + SAY_EVERY_S
            return True


class Transfers(_Screen):
    """The progress of a command that transfers data. Totals may grow while it runs."""

    in_bytes = True

    def __init__(self, verb: str, thing: str = "object", *, counted: bool = False) -> None:
        """`verb`: what is done to each `thing`, in the past tense, as in "stored". `counted`: the totals will not grow,
        so the time left is shown for any mixture of sizes."""
        super().__init__(verb, description="total")
        self._thing = thing
        self._forecast = Forecast() if counted else None
        self._files = 0
        self._bytes = 0
        self._estimate, self._estimate_due_s = "", 0.0
        self.moved = 0
        self.done = 0
        self.same = 0
        """Files that are the same on both sides, so they were not transferred."""

    def expect(self, files: int, size: int) -> None:
        """Add files and bytes to the totals. Negative numbers subtract work that is no longer needed."""
        with self._lock:
            self._files += files
            self._bytes += size
        self._count()

    def begin(self, name: str, size: int | None) -> Item:
        """Return the Item that tracks one file. If there are bars, the file gets its own unless it is smaller than
        SHOWN_BYTES. `size`: its bytes, None if not known."""
        task = None
        if self._bars is not None and (size is None or size >= SHOWN_BYTES):
            task = self._bars.add_task(clean(name)[-40:], total=size, left="")
        return Item(self, task)

    def unchanged(self) -> None:
        """Count a file that need not be transferred."""
        with self._lock:
            self.same += 1
        self._count()

    def advance(self, task: TaskID | None, moved: int) -> None:
        """Count transferred bytes. A negative number takes back those of a transfer that failed or starts again.
        `task`: the file's own bar, None if it has none."""
        with self._lock:
            self.moved += moved
        left = self._time_left()
        if self._bars is not None:
            # `advance` would count a negative number in the speed; `update` does not.
            if task is not None:
                self._bars.update(task, advance=moved)
            self._bars.update(self._task, advance=moved, left=left)
        elif moved > 0 and self._line_due():
            self._tell(left)

    def end(self, task: TaskID | None, *, worked: bool) -> None:
        """Remove the file's own bar `task`, if it has one. Count the file as transferred if it `worked`."""
        with self._lock:
            self.done += worked
        if self._bars is not None and task is not None:
            self._bars.remove_task(task)
        if worked:
            self._count()

    def summary(self, failed: int = 0, more: str = "") -> None:
        """Print the last line: what was transferred, and how fast. `failed`: the number of failures. `more`: text to
        append."""
        rate = f"{size_text(self.moved / self.took_s)}/s"
        tail = more + (f", {failed} failed" if failed else "")
        files = count_text(self.done, self._thing) if self.done else "nothing"
        self.say(f"{self.verb} {files}, {size_text(self.moved)} in {self.took_s:.1f} s ({rate}){tail}")

    def _time_left(self) -> str:
        if (now_s := time.monotonic()) >= self._estimate_due_s:
            self._estimate_due_s = now_s + ESTIMATE_EVERY_S
            self._estimate = self._left(self._bytes - self.moved, self._files - self.done)
        return self._estimate

    def _left(self, size: int, files: int) -> str:
        if self._forecast is not None:
            with self._lock:
                left_s = self._forecast.left_s(time.monotonic(), (self.moved, self.done), (size, files))
            if left_s:
                return f"about {seconds_text(left_s)} left"
        return super()._left(size, files)

    def _count(self) -> None:
        """Show how many files are done: in the bar of the total, or without bars in a line if one is due."""
        left = self._time_left()
        if self._bars is not None:
            same = f", {self.same:,} unchanged" if self.same else ""
            text = f"total {self.done:,}/{self._files:,}{same}"
            self._bars.update(self._task, total=self._bytes, description=text, left=left)
        elif self._line_due():
            self._tell(left)

    def _tell(self, left: str) -> None:
        """Print a line with the objects and bytes transferred, the rate and, if it can be estimated, the time left."""
        rate = self.moved / self.took_s
        same = f", {self.same:,} unchanged" if self.same else ""
        size = size_text(self.moved)
        if self._bytes > self.moved:
            size += f" of {size_text(self._bytes)}"
        left = left and f", {left}"
        files = f"{self.done:,} of {self._files:,}" if self._files else f"{self.done:,}"
        self.say(f"{self.verb} {files} {self._thing}s{same}, {size} ({size_text(rate)}/s{left})")


class Item:
    """The progress of one file. A `with` block ends it; the file has `worked` unless the block raises or says otherwise."""

    worked = True

    def __init__(self, transfers: Transfers, task: TaskID | None) -> None:
        """`transfers`: the command's progress. `task`: the file's own bar, None if it has none."""
        self._transfers = transfers
        self._task = task
        self._moved = 0

    def moved(self, count: int) -> None:
        """Count transferred bytes. This is the client's `progress` callback."""
        self._moved += count
        self._transfers.advance(self._task, count)

    def restart(self) -> None:
        """Take back the bytes of an earlier attempt."""
        self.moved(-self._moved)

    def end(self, *, worked: bool) -> None:
        """Remove the file's bar, and count the file as transferred if it `worked`. Otherwise subtract its bytes again."""
        if not worked and self._moved:
            self._transfers.advance(None, -self._moved)
        self._transfers.end(self._task, worked=worked)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self.end(worked=self.worked and kind is None)


class Steps(_Screen):
    """The progress of a command that handles objects without transferring data through this machine."""

    def __init__(self, verb: str, total: int | None = None) -> None:
        """`total`: the number of objects; None: not known."""
        super().__init__(verb, total=total, count="0")
        self._total = total
        self.done = 0

    def expect(self, total: int | None) -> None:
        """Set the number of objects, once it is known."""
        self._total = total
        if self._bars is not None:
            self._bars.update(self._task, total=total)

    def advance(self, count: int) -> None:
        """Count `count` more objects as done. Update the bar, or without one print a line if that is due."""
        with self._lock:
            self.done += count
        rate = self.done / self.took_s
        known = self._total is not None and self._total >= self.done
        done = f"{self.done:,} of {self._total:,}" if known else f"{self.done:,}"
        left = self._left(0, (self._total or 0) - self.done)
        if self._bars is not None:
            self._bars.update(
                self._task, completed=self.done, count=done, rate=f"{rate_text(rate)}/s", left=left
            )
        elif self._line_due():
            left = left and f", {left}"
            self.say(f"{self.verb} {done} objects ({rate_text(rate)}/s{left})")

    def summary(self, failed: int = 0) -> None:
        """Print the last line: how many objects are done."""
        tail = f", {failed} failed" if failed else ""
        self.say(f"{self.verb} {count_text(self.done, 'object')} in {self.took_s:.1f} s{tail}")


class Waiting(_Screen):
    """The progress of work that the cluster does, as one line of text."""

    def __init__(self) -> None:
        super().__init__("")
        self._said = ""

    def show(self, text: str) -> None:
        if self._bars is not None:
            self._bars.update(self._task, description=clean(text))
        elif text != self._said and self._line_due():
            self._said = text
            self.say(text)


def _bars(in_bytes: bool) -> Progress:
    """A progress display on standard error; not started yet."""
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TransferSpeedColumn

    def text(name: str) -> TextColumn:
        return TextColumn(f"{{task.{name}}}", markup=False)

    amounts = (
        (DownloadColumn(binary_units=True), TransferSpeedColumn())
        if in_bytes
        else map(text, ("fields[count]", "fields[rate]"))
    )
    columns = text("description"), BarColumn(), *amounts, text("fields[left]")
    return Progress(*columns, console=Console(stderr=True), transient=True)
