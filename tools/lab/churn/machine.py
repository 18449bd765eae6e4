"""One simulated machine, and the process that runs on it: what `peer.runtime.peer` does, without objects and sockets."""

from __future__ import annotations

import random
from collections.abc import Callable
from hashlib import blake2b
from pathlib import Path
from typing import Any, cast

from gossip.config import Config
from gossip.members import Member as Known
from gossip.messages import ALIVE, SUSPECT, Address
from gossip.record import Record
from gossip.swim import Swim
from peer.errors import AtollError
from peer.jobs.workers import Workers
from peer.replication.agreement.identity import Amnesia
from peer.replication.agreement.levels import READS
from peer.replication.healing.departure import Departure, Removed
from peer.replication.healing.eviction import Eviction
from peer.replication.healing.transition import Transition
from peer.replication.messages import EPOCH_GET, Join
from peer.replication.replica import Listeners, Replica
from peer.rpc.peers import Peers
from peer.runtime.cluster_file import joined_at
from peer.runtime.dispatch import answer
from peer.runtime.join import LeftOut, admit, check_membership, join
from peer.runtime.settings import PeerConfig
from ring.epoch import Epoch
from ring.members import Member
from tools.lab.sim.disk import DiskTraits, SimDisk, SimRows
from tools.lab.sim.env import SimEnv
from tools.lab.sim.gossip_air import Air, Node, address_of
from tools.lab.sim.loop import VirtualLoop
from tools.lab.sim.network import SimNetwork
from tools.lab.sim.story import Story

CLUSTER = "5e" * 16
RESTART_S = 5.0  # until the machine's supervisor starts an ended peer again
ALONE_S = 5.0
MEET_MOST = 16
ZONES = 10
CONFIG = Config()
HASTY = "evict_after_20_s"  # a negative control


class Surroundings:
    """The parts of the fleet that a machine and its process use (`tools.lab.churn.fleet`)."""

    loop: VirtualLoop
    story: Story
    seed: int
    evict_after_s: float
    unsafe: frozenset[str]
    failures: list[str]
    network: SimNetwork
    air: Air
    asked_to_leave: set[str]

    def known(self, machine: Machine) -> None:
        """Register the machine under its current member id."""
        raise NotImplementedError

    def at(self, address: Address) -> Machine:
        """The machine at this address."""
        raise NotImplementedError

    def installed(self, machine: Machine, epoch: Epoch) -> None:
        """A process begins to use an epoch. Only one epoch may exist with a given generation and number."""
        raise NotImplementedError


class Machine:
    """A machine. Its address and name never change. Its disk and member id outlive its processes, but are replaced when
    it comes back after a removal from the ring."""

    def __init__(self, fleet: Surroundings, index: int) -> None:
        """Make machine number `index`, with an empty disk and a clock that is off by up to 0.1 s. No process runs yet."""
        self.fleet = fleet
        self.index = index
        self.name = f"p{index}"
        self.zone = f"rack-{index % ZONES}"
        self.rng = random.Random(f"machine {fleet.seed} {index}")
        self.skew_s = (self.rng.random() - 0.5) * 0.2
        self.starts = 0
        self.seeds: tuple[Address, ...] = ()
        self.process: Process | None = None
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

    @property
    def id(self) -> str:
        """The machine's present member id."""
        return self.member.id

    def start(self, founding: Epoch | None = None) -> None:
        """Start a process, unless one is running or the machine is retired. `founding` is the first epoch of a new
        ring; without it a machine with an empty disk joins through `seeds`."""
        if self.process is None and not self.retired:
            self.starts += 1
            self.process = Process(self, founding)

    def crash(self) -> None:
        """End the process, if there is one, as in a power loss (`Process.kill`)."""
        if self.process is not None:
            process, self.process = self.process, None
            process.kill()

    def ended(self, why: str, again_s: float | None = RESTART_S) -> None:
        """Crash the process in the next turn of the loop, and start a new one `again_s` later. With None the machine is
        retired instead. `why` goes into the story. Does nothing if the process has ended by that turn."""
        fleet, process = self.fleet, self.process

        def end() -> None:
            """Crash the process, unless it has ended already, and then retire the machine or schedule its start."""
            if self.process is process:
                fleet.story.event(self.name, f"stops: {why}")
                self.crash()
                if again_s is None:
                    self.retired = True
                else:
                    fleet.loop.call_later(again_s, self.start)

        fleet.loop.call_soon(end)

    def removed_while_away(self, epoch: Epoch) -> None:
        """The ring was changed to `epoch`, which does not contain this member. Start again with a new id and an empty
        disk, and join through the members of that epoch, even if the member was asked to leave."""
        self.seeds = tuple((member.host, member.peer_port) for member in epoch.members)
        self.former = self.id
        self._as_new()
        self.fleet.known(self)
        self.fleet.story.safeguards["came back under a new id"] += 1
        self.ended("it was removed from the ring while it was away", 0.1)


class Process:
    """One run of a peer, from its start to its end. The constructor starts it; `founding` is the first epoch of a new
    ring."""

    def __init__(self, machine: Machine, founding: Epoch | None) -> None:
        """Open the machine's rows, build the replica, and start the task `_live`. The process does not serve yet."""
        fleet = machine.fleet
        self.machine = machine
        self.fleet = fleet
        self.me = machine.id
        self.serving = False
        self.node: Node | None = None
        self.living: set[str] = set()  # ids of the members that gossip believes alive or suspect
        env = SimEnv(
            fleet.loop, machine.name, f"{fleet.seed} {machine.name} {machine.starts}", machine.skew_s
        )
        env.on_task_failure = self._task_failed
        self.env = env
        self.rows = SimRows(machine.disk, env, machine.rng, fleet.story, DiskTraits())
        self._link = fleet.network.link(self.me, env)
        listeners = Listeners(
            self._on_epoch, lambda error: self._failed(f"is taken for an old copy: {error}")
        )
        self.replica = Replica(env, self, self.rows, self.me, listeners)
        self.replica.serve(Join, self._on_join, votes=False)
        self.workers = Workers(env, self.replica.notes, self.replica.throttle)
        self.transition = Transition(self.replica, self.rows, lambda gone: 0)
        self.departure = Departure(self.replica, self._removed)
        fleet.story.event(machine.name, f"starts as {self.me[:6]}, boot {self.replica.identity.boot}")
        env.spawn(self._live(founding), "life")

    def kill(self) -> None:
        """End the process. Its queued commits are lost; one that is being written may survive."""
        fleet = self.fleet
        self.serving = False
        if self.node is not None:
            fleet.air.end(self.node)
        self.env.kill()
        self.rows.crash()
        fleet.network.died(self.me)

    # --- life, as peer.runtime.peer.Peer.start

    async def _live(self, founding: Epoch | None) -> None:
        """Found, join or rejoin the ring, and start gossip. Once the identity is confirmed, serve and start the
        workers. The process ends if the ring no longer contains it, or if joining or recording its start fails; the
        machine then starts another one."""
        machine, replica, env = self.machine, self.replica, self.env
        peers = cast(Peers, self)
        before = replica.epochs.current
        self.fleet.network.attach(self.me, env, self._handle)
        try:
            if before is not None:
                places = list(joined_at(before, self.me).values())
                await check_membership(before, self.me, peers, places, machine.rng)
            elif founding is not None:
                await replica.epochs.install(founding)
            else:
                config = PeerConfig(data=Path("unused"), join=machine.seeds, advertise=machine.member.host)
                epoch = await join(config, machine.member, peers, machine.former, machine.rng)
                await replica.epochs.install(epoch)
            await replica.begin()
        except LeftOut as error:
            return machine.removed_while_away(error.epoch)
        except AtollError as error:
            return machine.ended(str(error))
        self._start_gossip()
        await replica.identity.confirm(lambda: replica.epoch)
        self.serving = True
        self.workers.add(self.transition)
        fleet = self.fleet
        after_s = 20.0 if HASTY in fleet.unsafe else fleet.evict_after_s
        self.workers.add(Eviction(replica, self.living.__contains__, after_s))
        self._ring_changed(replica.epoch)
        return None

    def _start_gossip(self) -> None:
        """Start the gossip of this process with its current epoch."""
        machine, epoch, air = self.machine, self.replica.epoch, self.fleet.air
        host, port = address_of(machine.index)
        me = Record(
            self.me, machine.name, host, port, port - 2, port - 1, self.replica.identity.boot, 0, "0.1.0", READS,
            epoch.order,
        )  # fmt: skip
        rng = random.Random(f"gossip {self.fleet.seed} {machine.name} {machine.starts}")
        self.node = Node(machine.index, Swim(me, CLUSTER, CONFIG, rng, air.now), None)
        air.place(self.node)
        self.env.spawn(self._keep_company(self.node), "gossip company")

    async def _keep_company(self, node: Node) -> None:
        """While gossip knows no other living member, contact some members of the epoch every few seconds.
        (`peer.membership.service` does the same with growing pauses.)"""
        while True:
            if not node.swim.members.living:
                others = [m for m in self.replica.epoch.members if m.id != self.me]
                first = self.machine.rng.randrange(len(others)) if others else 0
                for member in [*others[first:], *others[:first]][:MEET_MOST]:
                    self.fleet.air.contact(node, (member.host, member.peer_port))
            await self.env.sleep(ALONE_S)

    def _on_epoch(self, epoch: Epoch) -> None:
        """Report a new epoch to the fleet, to gossip if that runs, and to `_ring_changed` if the process serves."""
        self.fleet.installed(self.machine, epoch)
        if self.node is not None:
            self.node.swim.update(self.fleet.air.now, epoch=epoch.order)
            self.fleet.air.settle(self.node)
        if self.serving:
            self._ring_changed(epoch)

    def _ring_changed(self, epoch: Epoch) -> None:
        """Wake the transition worker, and pass the epoch to `departure`."""
        self.transition.wake()
        self.departure.ring_changed(epoch)

    def _removed(self, why: Removed) -> None:
        """End the process, as its member was removed from the ring. The machine starts again later, unless its removal was
        asked for."""
        wanted = self.me in self.fleet.asked_to_leave
        self.machine.ended("it was removed from the ring", None if wanted else RESTART_S)

    # --- gossip

    def heard(self, member: Known) -> None:
        """Update `living` with gossip's news of another member. If that member has a newer epoch, begin to fetch it,
        unless this process is paused."""
        (self.living.add if member.is_living else self.living.discard)(member.id)
        tag = member.record.epoch[0] << 40 | member.record.epoch[1]
        if tag > self.replica.tag and not self.env.paused:
            self.fleet.air.stir()
            self.env.spawn(self.replica.epochs.catch_up(tag, member.id), "catch up")

    def may_be_alive(self, member_id: str) -> bool:
        """Whether gossip believes the member alive or suspect, or does not know it."""
        known = self.node.swim.members.known.get(member_id) if self.node is not None else None
        return known is None or known.belief[2] <= SUSPECT

    def sees_alive(self) -> dict[str, tuple[int, tuple[int, int]]]:
        """The other members that this process believes alive, not suspect: member id -> (boot, epoch order)."""
        assert self.node is not None
        known = self.node.swim.members.known
        return {k: (m.belief[0], m.record.epoch) for k, m in known.items() if m.belief[2] == ALIVE}

    # --- calls

    def call(
        self, member_id: str, message: tuple[Any, ...], deadline_s: float, done: Callable[[Any], None]
    ) -> None:
        """Send a request to a member. `done` gets the reply or an AtollError (`SimNetwork.call`)."""
        self._link.call(member_id, message, deadline_s, done)

    async def call_address(self, host: str, port: int, message: tuple[Any, ...], deadline_s: float) -> Any:
        """Call the process at this address, whatever its member id is. Return the answer. Raises AtollError."""
        future = self.env.future()
        target = self.fleet.at((host, port))
        self._link.call(
            target.id, message, deadline_s, lambda got: None if future.done() else future.set_result(got)
        )
        reply = await future
        if isinstance(reply, AtollError):
            raise reply
        return reply

    async def answers(self, host: str, port: int, member_id: str, timeout_s: float) -> bool | None:
        """Whether this member runs at the address; None if it does but a call to it fails or gets no answer within
        `timeout_s` (`peer.rpc.peers.Peers.answers`)."""
        there = self.fleet.at((host, port))
        if there.process is None or there.id != member_id:
            return False
        try:
            await self.call_address(host, port, (EPOCH_GET, 0), timeout_s)
        except AtollError:
            return None
        return True

    def _handle(self, sender: str, message: list[Any], reply: Callable[[Any], None]) -> None:
        """Let the replica answer another peer's request through `reply`."""
        answer(self.replica, sender, message, reply)

    def _on_join(self, message: Join, reply: Any) -> None:
        """Start a task that decides on the join request and replies."""
        admission = admit(self.replica, self.replica.epoch, cast(Peers, self), None, message, reply)
        self.env.spawn(admission, "admission")

    def _task_failed(self, name: str, error: BaseException) -> None:
        """Record a task's error as a failure of the run. An AtollError other than Amnesia is ignored."""
        if isinstance(error, Amnesia) or not isinstance(error, AtollError):
            self._failed(f"its task {name} ended with {error!r}")

    def _failed(self, what: str) -> None:
        """Record a failure of the run. The process goes on."""
        self.fleet.failures.append(f"{self.machine.name}: {what}")
