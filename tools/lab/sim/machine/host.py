"""A simulated machine whose process is a peer: the product's `Core`, on a simulated clock, network and disk.

The core starts itself (CORE-1). A simulator chooses a `Setup`, and says what gossip believes and what happens when the
process ends.
"""

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from pathlib import Path
from typing import Any

from atoll.errors import AtollError, Unavailable
from peer.base.buffers import BufferPool
from peer.base.jobs.sorting import Scratch
from peer.health.status.local.sources import PeerState
from peer.network.membership.addressbook import Address, AddressBook
from peer.replication import meta
from peer.replication.chunks.rows import named_extents
from peer.replication.healing.adoption import is_adopting
from peer.replication.healing.service import HealingOptions
from peer.replication.healing.storage import Storage
from peer.replication.healing.transition import FragmentState
from peer.replication.messages import CHUNKS, FRAGMENTS, EpochGet
from peer.replication.replica import Replica
from peer.runtime import dispatch, join
from peer.runtime.core import Core, Devices
from peer.runtime.settings import PeerConfig
from ring.epoch import Epoch
from ring.members import Member
from tools.lab.sim.machine.bulk import SimBulk
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.extents import SimExtents
from tools.lab.sim.machine.machines import Machine
from tools.lab.sim.machine.network import SimLink, SimNetwork
from tools.lab.sim.machine.run import Run
from tools.lab.sim.machine.stand_ins import LONE_MACHINE, NoRootSeal

BUFFER_BYTES = 4096
BROKEN_AFTER_S = 1.0
"""A lost message stands for a connection that breaks, which a caller notices after this time."""
REGISTERS_ONLY = {f"worker {name}": inf for name in ("hints", "garbage", "tombstones", "scrub", "coder")}
"""Without hints, only anti-entropy makes the owners converge, so its faults show."""


@dataclass(frozen=True)
class Setup:
    """How one process differs from the default peer."""

    healing: HealingOptions
    holds_chunks: bool = True
    delays_s: Mapping[str, float] = field(default_factory=dict)
    """See `SimEnv.delays_s`."""
    compares_clocks: bool = False
    """Otherwise each peer believes its own clock, which is harder on the order of versions."""
    walk_scratch: Scratch | None = None


def _ignore_chunks(core: Core) -> None:
    """Spare anti-entropy the empty datasets. A change of the ring must not wait for workers that are left out."""
    for number in (CHUNKS, FRAGMENTS):
        del core.replica.copies._datasets[number]
    core.healing.transition._to_fetch = lambda gone: 0
    core.healing.transition._fragment_state = FragmentState


class PeerMachine(Machine, ABC):
    """The `Host` of each process on it. `name` is for stories, `id` for protocols."""

    member: Member

    def __init__(self, run: Run, network: SimNetwork, index: int) -> None:
        """Make machine number `index`, whose clock is off by up to 0.1 s."""
        super().__init__(run, f"p{index}", random.Random(f"machine {run.seed} {index}"))
        self.network = network
        self.skew_s = (self.rng.random() - 0.5) * 0.2
        self.core: Core | None = None
        self.replica: Replica | None = None
        self.serving = False
        self.founding: Epoch | None = None
        self.former = ""  # its member id before it was removed from the ring and came back under a new one
        self._holds_chunks = False

    @property
    def id(self) -> str:
        return self.member.id

    @property
    def live_core(self) -> Core:
        assert self.core is not None, f"{self.name} is down"
        return self.core

    @property
    def live_replica(self) -> Replica:
        return self.live_core.replica

    def start(self, founding: Epoch | None = None) -> None:
        """Start a process; none may be running. Returns before it serves. `founding` is the first epoch of a new ring;
        without it a machine that has no epoch joins. Raises Corrupt if a row of the meta table is damaged."""
        env, rows = self.boot()
        meta.check(rows)
        setup = self._setup()
        self.founding, self._holds_chunks = founding, setup.holds_chunks
        env.delays_s.update(setup.delays_s)
        if not setup.compares_clocks:
            env.believe_own_clock()
        files = SimExtents(self)
        replica_pool = BufferPool(64, name="replica", chunk_bytes=BUFFER_BYTES)
        client_pool = BufferPool(16, name="client", chunk_bytes=BUFFER_BYTES)
        bulk = SimBulk(self.network, self.id, env, replica_pool)
        devices = Devices(
            env=env,
            network=self._link(env),
            book=AddressBook(),
            bulk=bulk,
            storage=Storage(
                rows,
                files,
                client_pool,
                held_bytes=lambda: 0,
                counted=lambda: True,
                walk_scratch=setup.walk_scratch,
            ),
            replica_pool=replica_pool,
            serve_pool=replica_pool,
            capacity_bytes=1 << 40,
            machine=replace(LONE_MACHINE, is_disk_waking=partial(self.traits.motor.is_waking, env)),
            root_seal=NoRootSeal(),
            chance=self.rng,
        )
        core = Core(self.id, devices, setup.healing, PeerState(), self.end)
        self.core, self.replica = core, core.replica
        bulk.listen(core.replica, core.store)
        for store in (core.store, core.store.fragments):
            named = named_extents(rows, store.damage.found_damaged, kinds=[store.tables])
            files.open(extent for _, extent in named)
        if not setup.holds_chunks:
            _ignore_chunks(core)
        self._built(core)
        env.spawn(self._live(core), "life")

    async def _live(self, core: Core) -> None:
        try:
            await core.start(self)
        except AtollError as error:
            self._start_failed(error)

    def crash(self) -> None:
        if self.running:
            super().crash()
            self.network.died(self.id)
        self.core = self.replica = None
        self.serving = False

    def restart(self) -> None:
        self.crash()
        self.start()

    # --- the steps of `Host`

    async def open(self, before: Epoch | None) -> bool:
        assert self.env is not None
        self.network.attach(self.id, self.env, self._handler(self.live_replica))
        return self._holds_chunks and is_adopting(self.live_core.rows)

    async def enter_ring(self) -> None:
        core, epoch = self.live_core, self.founding
        if epoch is None:
            config = PeerConfig(data=Path("unused"), join=tuple(self._seeds()), advertise=self.member.host)
            epoch = await join.join(config, self.member, core.devices.network, self.former, self.rng)
        await core.replica.epochs.install(epoch)

    def check_ring(self, newest: Epoch) -> None:
        """There are no options that could contradict the ring."""

    async def prepare(self, before: Epoch | None, newest: Epoch) -> None:
        """There are no files besides rows and chunks."""

    async def serve(self) -> None:
        """Clients need no ports, and by default gossip is only modelled."""

    def confirmed(self) -> None:
        self.serving = True

    # --- what a simulator decides

    def _link(self, env: SimEnv) -> Link:
        return Link(self, env)

    def _handler(self, replica: Replica) -> Callable[[str, list[Any], Callable[[Any], None]], None]:
        return partial(dispatch.answer, replica)

    @abstractmethod
    def _setup(self) -> Setup: ...

    @abstractmethod
    def _built(self, core: Core) -> None:
        """A new process has its core. Nothing of it runs yet."""

    @abstractmethod
    def _seeds(self) -> Sequence[Address]: ...

    @abstractmethod
    def machine_at(self, address: Address) -> PeerMachine | None: ...

    @abstractmethod
    def believes_alive(self, other: str) -> bool:
        """Whether gossip has heard of this member, and does not believe it dead."""

    @abstractmethod
    def _start_failed(self, error: AtollError) -> None:
        """`Core.start` has raised this."""

    @abstractmethod
    def end(self, error: AtollError) -> None:
        """The core asks to end the process, with Amnesia or Removed."""


class Link(SimLink):
    """The `core.Network` of one process."""

    def __init__(self, machine: PeerMachine, env: SimEnv) -> None:
        super().__init__(machine.network, machine.id, env)
        self._machine = machine

    def is_known_alive(self, member_id: str) -> bool:
        return self._machine.believes_alive(member_id)

    def host_of(self, member_id: str) -> str:
        """Simulated machines do not move, so the ring has their addresses."""
        return ""

    def round_trip_s(self, member_id: str) -> float:
        lines = self._network.lines
        return 0.0 if lines is None else lines.round_trip_s(self._member, member_id)

    async def call_address(self, host: str, port: int, message: tuple[Any, ...], deadline_s: float) -> Any:
        there = self._machine.machine_at((host, port))
        if there is None:
            raise Unavailable("the connection was refused")
        if self._network.weather.loss:
            deadline_s = min(deadline_s, BROKEN_AFTER_S)
        return await self._env.answer(partial(self.call, there.id, message, deadline_s))

    async def answers(self, host: str, port: int, member_id: str, timeout_s: float) -> bool | None:
        there = self._machine.machine_at((host, port))
        if there is None or not there.running or there.id != member_id:
            return False
        try:
            await self.call_address(host, port, EpochGet(0), timeout_s)
        except AtollError:
            return None
        return True
