"""Reports the progress of a long simulation from another thread. The simulation itself is not affected."""

import time

from rich.console import Console
from rich.control import Control
from rich.segment import ControlType

from tools.lab.sim.background import Background
from tools.lab.sim.machine.loop import VirtualLoop

SHORTEST_S = 3600.0
"""Virtual seconds. Shorter runs report no progress."""
TERMINAL_EVERY_S = 1.0
LOG_EVERY_S = 60.0


class VirtualHours(Background):
    """Prints the virtual hours on stderr: one line that is updated on a terminal, a new line each minute in a log."""

    def __init__(self, loop: VirtualLoop, virtual_s: float, console: Console | None = None) -> None:
        """`loop`: the loop whose virtual time is watched. `virtual_s`: the planned length of the run."""
        super().__init__("virtual hours")
        self._loop = loop
        self._virtual_s = virtual_s
        self._console = console or Console(stderr=True, highlight=False)

    def _run(self) -> None:
        """Print the progress regularly until the simulation ends. Prints nothing for a run below SHORTEST_S."""
        if self._virtual_s < SHORTEST_S:
            return
        began = time.monotonic()
        terminal = self._console.is_terminal
        while not self._stop.wait(TERMINAL_EVERY_S if terminal else LOG_EVERY_S):
            said = self.line(time.monotonic() - began)
            self._console.print(said, end="\r" if terminal else "\n", soft_wrap=True)
        if terminal:
            self._console.control(Control((ControlType.ERASE_IN_LINE, 2)))

    def line(self, elapsed_s: float) -> str:
        """The progress line: virtual hours done, and real minutes gone and left. `elapsed_s`: the real seconds so far."""
        done = min(1.0, self._loop.time() / self._virtual_s)
        hours = f"{self._loop.time() / 3600:.1f} of {self._virtual_s / 3600:.1f} virtual hours"
        left_s = elapsed_s / done - elapsed_s if done > 0 else 0.0
        return f"{hours}, {elapsed_s / 60:.0f} min gone, {left_s / 60:.0f} min left  "
