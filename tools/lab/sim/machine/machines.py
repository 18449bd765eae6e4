"""The one simulated machine: a disk and a clock that outlive the processes that are started on it.

`Machine` starts, pauses and crashes a process, whatever that runs. `ReplicaMachine` runs a real Replica on the simulated
network. Each simulator adds only what its process does after the start.
"""

from __future__ import annotations

import random
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial

from peer.replication import meta
from peer.replication.agreement.identity import Amnesia
from peer.replication.healing.transition import Transition
from peer.replication.hints import Hints
from peer.replication.replica import Listeners, Replica
from ring.epoch import Epoch
from ring.members import Member
from tools.lab.sim.machine.disk import DiskTraits, SimDisk, SimRows
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.network import SimLink, SimNetwork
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


class ReplicaMachine(Machine, ABC):
    """A machine whose process has a replica. `name` is for stories, `id` for protocols."""

    member: Member

    def __init__(self, run: Run, network: SimNetwork, index: int) -> None:
        """Make machine number `index`, whose clock is off by up to 0.1 s."""
        super().__init__(run, f"p{index}", random.Random(f"machine {run.seed} {index}"))
        self.network = network
        self.skew_s = (self.rng.random() - 0.5) * 0.2
        self.replica: Replica | None = None
        self.hints: Hints | None = None
        self.transition: Transition | None = None
        self.serving = False
        self.on_epoch: Callable[[Epoch], None] = lambda _: None
        """Called with each new epoch that the process installs."""

    @property
    def id(self) -> str:
        return self.member.id

    @property
    def live_replica(self) -> Replica:
        """The replica, where a process must be running."""
        assert self.replica is not None, f"{self.name} is down"
        return self.replica

    def start(self, founding: Epoch | None = None) -> None:
        """Start a process; none may be running. Returns before it serves. `founding` is the first epoch of a new ring;
        without it a machine that has no epoch joins. Raises Corrupt if a row of the meta table is damaged."""
        env, rows = self.boot()
        meta.check(rows)
        listeners = Listeners(lambda epoch: self.on_epoch(epoch), self._outdated, self._missed)
        self.replica = Replica(env, self._link(env), rows, self.id, listeners)
        self.replica.spin_ups.own_disk = partial(self.traits.motor.is_waking, env)
        self._opened(env, rows, self.replica)
        env.spawn(self._live(env, self.replica, founding), "life")

    def crash(self) -> None:
        if self.running:
            super().crash()
            self.network.died(self.id)
        self.replica = self.hints = self.transition = None
        self.on_epoch = lambda _: None
        self.serving = False

    def restart(self) -> None:
        self.crash()
        self.start()

    def _link(self, env: SimEnv) -> SimLink:
        return self.network.link(self.id, env)

    def _missed(self, member_id: str, row_key: bytes, ballot: bytes) -> None:
        """Record a hint that a member missed a write, if this process keeps hints."""
        if self.hints is not None:
            self.hints.missed(member_id, row_key, ballot)

    @abstractmethod
    def _opened(self, env: SimEnv, rows: SimRows, replica: Replica) -> None:
        """Build the rest of a new process. Nothing of it runs yet."""

    @abstractmethod
    async def _live(self, env: SimEnv, replica: Replica, founding: Epoch | None) -> None:
        """Enter the ring, and begin to serve."""

    @abstractmethod
    def _outdated(self, error: Amnesia) -> None:
        """The process serves, and has learned from others that its disk is an old copy."""
