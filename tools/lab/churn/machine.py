"""The simulated machine with gossip: what `peer.runtime.peer` does, without objects and sockets."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from hashlib import blake2b
from pathlib import Path
from typing import Any, Protocol, cast

from atoll.errors import AtollError
from gossip.config import Config
from gossip.members import Member as Known
from gossip.messages import SUSPECT, Address
from gossip.record import Record
from gossip.swim import Swim
from peer.base.jobs.workers import Workers
from peer.network.rpc.peers import Peers
from peer.replication.agreement.identity import Amnesia
from peer.replication.healing.departure import Departure, Removed
from peer.replication.healing.eviction import Eviction
from peer.replication.healing.transition import Transition
from peer.replication.messages import EpochGet, Join
from peer.replication.replica import Replica
from peer.runtime.cluster_file import joined_at
from peer.runtime.dispatch import answer
from peer.runtime.join import LeftOut, admit, check_membership, join
from peer.runtime.settings import PeerConfig
from ring.epoch import Epoch
from ring.levels import READS
from ring.members import Member
from tools.lab.sim.gossip.air import Air, Node, address_of, machine_at
from tools.lab.sim.machine.disk import SimDisk, SimRows
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.machines import ReplicaMachine
from tools.lab.sim.machine.network import SimLink, SimNetwork
from tools.lab.sim.machine.run import Run

CLUSTER = "5e" * 16
RESTART_S = 5.0  # until the machine's supervisor starts an ended peer again
ALONE_S = 5.0
MEET_MOST = 16
ZONES = 10
CONFIG = Config()
HASTY = "evict_after_20_s"  # a negative control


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


class FleetMachine(ReplicaMachine):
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
        self.former = ""  # its member id before it was removed from the ring and came back under a new one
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

    # --- life, as peer.runtime.peer.Peer.start

    def _link(self, env: SimEnv) -> Link:
        self._calls = Link(self, env)
        return self._calls

    def _opened(self, env: SimEnv, rows: SimRows, replica: Replica) -> None:
        self.on_epoch = self._on_epoch
        replica.serve(Join, partial(self._on_join, env), votes=False)
        self._workers = Workers(env, replica.notes, replica.throttle)
        self.transition = Transition(replica, rows, lambda gone: 0)
        self._departure = Departure(replica, self._removed)
        self.run.story.event(self.name, f"starts as {self.id[:6]}, boot {replica.identity.boot}")

    async def _live(self, env: SimEnv, replica: Replica, founding: Epoch | None) -> None:
        """Found, join or rejoin the ring, and start gossip. Once the identity is confirmed, serve and start the
        workers. The process ends if the ring no longer contains it, or if joining or recording its start fails; the
        machine then starts another one."""
        fleet, peers = self.fleet, cast(Peers, self._calls)
        before = replica.epochs.current
        self.network.attach(self.id, env, partial(answer, replica))
        try:
            if before is not None:
                places = list(joined_at(before, self.id).values())
                await check_membership(before, self.id, peers, places, self.rng)
            elif founding is not None:
                await replica.epochs.install(founding)
            else:
                config = PeerConfig(data=Path("unused"), join=self.seeds, advertise=self.member.host)
                await replica.epochs.install(await join(config, self.member, peers, self.former, self.rng))
            await replica.begin()
        except LeftOut as error:
            why = "it was removed from the ring while it was away"
            return self._end(why, partial(self._come_back, error.epoch))
        except AtollError as error:
            return self._end(str(error), self._start_later)
        self._start_gossip(env, replica)
        await replica.identity.confirm(lambda: replica.epoch)
        self.serving = True
        assert self.transition is not None
        self._workers.add(self.transition)
        after_s = 20.0 if HASTY in fleet.unsafe else fleet.evict_after_s
        self._workers.add(Eviction(replica, self.living.__contains__, after_s))
        return self._ring_changed(replica.epoch)

    def _start_gossip(self, env: SimEnv, replica: Replica) -> None:
        one, air = self.member, self.fleet.air
        me = Record(
            one.id, one.name, one.host, one.peer_port, one.s3_port, one.api_port, replica.identity.boot, 0, "0.1.0", READS,
            replica.epoch.order,
        )  # fmt: skip
        rng = random.Random(f"gossip {self.run.seed} {self.name} {self.starts}")
        self.node = Node(self.index, Swim(me, CLUSTER, CONFIG, rng, air.now), None)
        air.place(self.node)
        env.spawn(self._keep_company(env, self.node), "gossip company")

    async def _keep_company(self, env: SimEnv, node: Node) -> None:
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
        """Report a new epoch to the fleet, to gossip if that runs, and to `_ring_changed` if the process serves."""
        self.fleet.installed(self, epoch)
        if self.node is not None:
            self.node.swim.update(self.fleet.air.now, epoch=epoch.order)
            self.fleet.air.settle(self.node)
        if self.serving:
            self._ring_changed(epoch)

    def _ring_changed(self, epoch: Epoch) -> None:
        assert self.transition is not None
        self.transition.wake()
        self._departure.ring_changed(epoch)

    def _removed(self, why: Removed) -> None:
        """End the process, as its member was removed from the ring. The machine starts again later, unless its removal was
        asked for."""
        wanted = self.id in self.fleet.asked_to_leave
        self._end("it was removed from the ring", self._retire if wanted else self._start_later)

    def _on_join(self, env: SimEnv, message: Join, reply: Any) -> None:
        """Start a task that decides on the join request and replies."""
        replica = self.live_replica
        env.spawn(admit(replica, replica.epoch, cast(Peers, self._calls), None, message, reply), "admission")

    def _outdated(self, error: Amnesia) -> None:
        self.run.problems.append(f"{self.name}: is taken for an old copy: {error}")

    def _task_failed(self, name: str, error: BaseException) -> None:
        if isinstance(error, Amnesia) or not isinstance(error, AtollError):
            super()._task_failed(name, error)

    # --- gossip

    def heard(self, member: Known) -> None:
        """Update `living` with gossip's news of another member. If that member has a newer epoch, begin to fetch it,
        unless this process is paused."""
        (self.living.add if member.is_living else self.living.discard)(member.id)
        replica, tag = self.live_replica, member.record.epoch[0] << 40 | member.record.epoch[1]
        if tag > replica.tag and self.awake:
            self.fleet.air.stir()
            replica.env.spawn(replica.epochs.catch_up(tag, member.id), "catch up")

    @property
    def known(self) -> dict[str, Known]:
        """What gossip knows of the other members, by id; nothing while it does not run."""
        return self.node.swim.members.known if self.node is not None else {}


class Link(SimLink):
    """The calls of one process, with what a join needs of `peer.network.rpc.peers.Peers`."""

    def __init__(self, machine: FleetMachine, env: SimEnv) -> None:
        super().__init__(machine.network, machine.id, env)
        self._machine = machine

    def may_be_alive(self, member_id: str) -> bool:
        """Whether gossip believes the member alive or suspect, or does not know it."""
        known = self._machine.known.get(member_id)
        return known is None or known.belief[2] <= SUSPECT

    async def call_address(self, host: str, port: int, message: tuple[Any, ...], deadline_s: float) -> Any:
        """Call the process at this address, whatever its member id is. Return the answer. Raises AtollError."""
        there = self._machine.fleet.machines[machine_at((host, port))]
        return await self._env.answer(partial(self.call, there.id, message, deadline_s))

    async def answers(self, host: str, port: int, member_id: str, timeout_s: float) -> bool | None:
        """Whether this member runs at the address; None if it does but a call to it fails or gets no answer within
        `timeout_s`."""
        there = self._machine.fleet.machines[machine_at((host, port))]
        if not there.running or there.id != member_id:
            return False
        try:
            await self.call_address(host, port, EpochGet(0), timeout_s)
        except AtollError:
            return None
        return True
