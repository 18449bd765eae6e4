"""The one simulated machine: a disk and a clock that outlive the processes that are started on it.

`Machine` starts, pauses and crashes a process, whatever that runs. `host` runs a peer on it.
"""

import random

from tools.lab.sim.machine.disk import DiskTraits, SimDisk, SimRows
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.run import Run


class Machine:
    """A machine with an empty disk. `env` and `rows` are those of its process; None while there is none."""

    def __init__(self, run: Run, name: str, rng: random.Random) -> None:
        """`rng` decides how long the disk takes, and what it keeps in a crash."""
        self.run = run
        self.name = name
        self.rng = rng
        self.disk = SimDisk()
        self.traits = DiskTraits()
        self.starts = 0
        self.env: SimEnv | None = None
        self.rows: SimRows | None = None
        self._skew_s = 0.0

    @property
    def running(self) -> bool:
        """Whether it has a process, even one that is paused or does not serve yet."""
        return self.env is not None

    @property
    def awake(self) -> bool:
        """Whether it has a process that is not paused."""
        return self.env is not None and not self.env.paused

    @property
    def skew_s(self) -> float:
        """The error of its wall clock. A running process sees a change at once."""
        return self._skew_s

    @skew_s.setter
    def skew_s(self, skew_s: float) -> None:
        self._skew_s = skew_s
        if self.env is not None:
            self.env.skew_s = skew_s

    def boot(self, seed: str = "") -> tuple[SimEnv, SimRows]:
        """Begin a process, and open the disk for it. `seed` replaces the one that follows from run, name and start."""
        assert self.env is None, f"{self.name} runs already"
        run = self.run
        self.starts += 1
        self.env = SimEnv(run.loop, self.name, seed or f"{run.seed} {self.name} {self.starts}", self.skew_s)
        self.env.on_task_failure = self._task_failed
        self.rows = SimRows(self.disk, self.env, self.rng, run.story, self.traits)
        return self.env, self.rows

    def pause(self) -> None:
        """Hold back all that reaches the process, if there is one, until `resume`."""
        if self.env is not None:
            self.env.pause()

    def resume(self) -> None:
        if self.env is not None:
            self.env.resume()

    def crash(self) -> None:
        """End the process, if there is one, as in a power loss: queued commits are lost, and one that is being written
        may survive."""
        if self.env is not None and self.rows is not None:
            self.env.kill()
            self.rows.crash()
        self.env = self.rows = None

    def _task_failed(self, name: str, error: BaseException) -> None:
        self.run.problems.append(f"{self.name}: task {name} ended with {error!r}")
