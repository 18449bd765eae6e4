"""A simulated machine whose peer runs the real gossip, and holds only registers."""

import random
from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from math import inf
from typing import Protocol

from atoll.errors import AtollError
from gossip.config import Config
from gossip.members import Member as Known
from gossip.messages import SUSPECT, Address
from gossip.record import Record
from gossip.swim import Swim
from peer.replication.agreement.identity import Amnesia
from peer.replication.env import Env
from peer.replication.healing.departure import Removed
from peer.replication.healing.service import HealingOptions
from peer.runtime.core import Core
from peer.runtime.join import LeftOut
from ring.epoch import Epoch
from ring.levels import READS
from ring.members import Member
from tools.lab.sim.gossip.air import Air, Node, address_of, machine_at
from tools.lab.sim.machine.disk import SimDisk
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.host import REGISTERS_ONLY, Link, PeerMachine, Setup
from tools.lab.sim.machine.network import SimNetwork
from tools.lab.sim.machine.run import Run

CLUSTER = "5e" * 16
RESTART_S = 5.0  # until the machine's supervisor starts an ended peer again
ALONE_S = 5.0
MEET_MOST = 16
ZONES = 10
CONFIG = Config()
HASTY = "evict_after_20_s"  # a negative control
LEFT_OUT = REGISTERS_ONLY | dict.fromkeys(("worker anti-entropy", "worker index", "boot reports"), inf)
"""With hundreds of members, these would take most of a run's time."""


class Surroundings(Protocol):
    """The parts of the fleet that a machine uses (`tools.lab.churn.fleet`)."""

    run: Run
    evict_after_s: float
    unsafe: frozenset[str]
    network: SimNetwork
    air: Air
    machines: list[FleetMachine]
    machine_of: dict[str, int]
    asked_to_leave: set[str]

    def installed(self, machine: FleetMachine, epoch: Epoch) -> None:
        """A process begins to use an epoch. Only one epoch may exist with a given generation and number."""


class FleetMachine(PeerMachine):
    """A machine of the fleet. Its address and name never change. Its disk and member id are replaced when it comes back
    after a removal from the ring."""

    def __init__(self, fleet: Surroundings, index: int) -> None:
        super().__init__(fleet.run, fleet.network, index)
        self.fleet = fleet
        self.index = index
        self.zone = f"rack-{index % ZONES}"
        self.seeds: tuple[Address, ...] = ()
        self.node: Node | None = None  # the gossip of its process
        self.living: set[str] = set()  # ids of the members that gossip believes alive or suspect
        self.retired = False  # has left the ring on purpose or is lost for good, so it is not started again
        self.ids = 0
        self._as_new()

    def _as_new(self) -> None:
        """Give the machine an empty disk and a new member id."""
        self.ids += 1
        member_id = blake2b(b"member %d %d" % (self.index, self.ids), digest_size=8).hexdigest()
        host, port = address_of(self.index)
        self.member = Member(member_id, self.name, host, port, port - 2, port - 1, self.zone, 10**12)
        self.disk = SimDisk()
        self.fleet.machine_of[member_id] = self.index

    def start(self, founding: Epoch | None = None) -> None:
        """Does nothing if a process is running or the machine is retired. An empty disk joins through `seeds`."""
        if not self.running and not self.retired:
            super().start(founding)

    def crash(self) -> None:
        if self.node is not None:
            self.fleet.air.end(self.node)
        self.node, self.living = None, set()
        super().crash()

    def _end(self, why: str, then: Callable[[], object]) -> None:
        """Crash the process in the next turn of the loop and call `then`, unless it has ended by that turn."""
        env = self.env

        def end() -> None:
            if self.env is env:
                self.run.story.event(self.name, f"stops: {why}")
                self.crash()
                then()

        self.run.loop.call_soon(end)

    def _start_later(self) -> None:
        self.run.loop.call_later(RESTART_S, self.start)

    def _retire(self) -> None:
        self.retired = True

    def _come_back(self, epoch: Epoch) -> None:
        """The ring was changed to `epoch`, which does not contain this member. Start again with a new id and an empty
        disk, and join through the members of that epoch, even if the member was asked to leave."""
        self.seeds = tuple((member.host, member.peer_port) for member in epoch.members)
        self.former = self.id
        self._as_new()
        self.run.story.safeguards["came back under a new id"] += 1
        self.run.loop.call_later(0.1, self.start)

    def _link(self, env: SimEnv) -> Link:
        return GossipLink(self, env)

    def _setup(self) -> Setup:
        after_s = 20.0 if HASTY in self.fleet.unsafe else self.fleet.evict_after_s
        return Setup(HealingOptions(evict_after_s=after_s), holds_chunks=False, delays_s=LEFT_OUT)

    def _built(self, core: Core) -> None:
        core.on_epoch.append(self._on_epoch)
        self.run.story.event(self.name, f"starts as {self.id[:6]}, boot {core.replica.identity.boot}")

    def _seeds(self) -> tuple[Address, ...]:
        return self.seeds

    def machine_at(self, address: Address) -> FleetMachine:
        return self.fleet.machines[machine_at(address)]

    def believes_alive(self, other: str) -> bool:
        return other in self.living

    def _start_failed(self, error: AtollError) -> None:
        if isinstance(error, LeftOut):
            self._end(str(error), partial(self._come_back, error.epoch))
        else:
            self._end(str(error), self._retire if isinstance(error, Removed) else self._start_later)

    def end(self, error: AtollError) -> None:
        """After a removal the machine starts again later, unless the removal was asked for."""
        if isinstance(error, Removed):
            wanted = self.id in self.fleet.asked_to_leave
            self._end("it was removed from the ring", self._retire if wanted else self._start_later)
        else:
            self.run.problems.append(f"{self.name}: is taken for an old copy: {error}")

    def _task_failed(self, name: str, error: BaseException) -> None:
        if isinstance(error, Amnesia) or not isinstance(error, AtollError):
            super()._task_failed(name, error)

    # --- gossip

    async def serve(self) -> None:
        """Start gossip."""
        env, replica = self.live_core.env, self.live_replica
        one, air = self.member, self.fleet.air
        me = Record(
            one.id, one.name, one.host, one.peer_port, one.s3_port, one.api_port, replica.identity.boot, 0, "0.1.0", READS,
            replica.epoch.order,
        )  # fmt: skip
        rng = random.Random(f"gossip {self.run.seed} {self.name} {self.starts}")
        self.node = Node(
            self.index, Swim(me, CLUSTER, CONFIG, rng, air.now, queue_s=lambda member: 0.0), None
        )
        air.place(self.node)
        env.spawn(self._keep_company(env, self.node), "gossip company")

    async def _keep_company(self, env: Env, node: Node) -> None:
        """While gossip knows no other living member, contact some members of the epoch every few seconds.
        (`peer.network.membership.service` does the same with growing pauses.)"""
        while True:
            if not node.swim.members.living:
                others = [m for m in self.live_replica.epoch.members if m.id != self.id]
                first = self.rng.randrange(len(others)) if others else 0
                for member in [*others[first:], *others[:first]][:MEET_MOST]:
                    self.fleet.air.contact(node, (member.host, member.peer_port))
            await env.sleep(ALONE_S)

    def _on_epoch(self, epoch: Epoch) -> None:
        """Report a new epoch to the fleet, and to gossip if that runs."""
        self.fleet.installed(self, epoch)
        if self.node is not None:
            self.node.swim.update(self.fleet.air.now, epoch=epoch.order)
            self.fleet.air.settle(self.node)

    def heard(self, member: Known) -> None:
        """Update `living` with gossip's news of another member, and tell the core unless this process is paused."""
        (self.living.add if member.is_living else self.living.discard)(member.id)
        if self.awake:
            if member.record.epoch > self.live_replica.epoch.order:
                self.fleet.air.stir()  # the process has an epoch to fetch
            self.live_core.heard(member.id, member.state_name, member.record.boot, member.record.epoch)

    @property
    def known(self) -> dict[str, Known]:
        """What gossip knows of the other members, by id; nothing while it does not run."""
        return self.node.swim.members.known if self.node is not None else {}


class GossipLink(Link):
    _machine: FleetMachine

    def may_be_alive(self, member_id: str) -> bool:
        """Whether gossip believes the member alive or suspect, or does not know it."""
        known = self._machine.known.get(member_id)
        return known is None or known.belief[2] <= SUSPECT
