"""All machines of one run, the network between them, and when each was away."""

from __future__ import annotations

import random
from collections.abc import Callable

from gossip.members import Member as Known
from gossip.messages import DEAD, SUSPECT, Address
from peer.replication.agreement.levels import READS
from ring.epoch import Epoch
from ring.members import Member
from ring.placement import place
from tools.lab.churn.machine import CLUSTER, Machine, Process, Surroundings
from tools.lab.sim.gossip_air import Air, Node
from tools.lab.sim.loop import VirtualLoop
from tools.lab.sim.network import SimNetwork
from tools.lab.sim.story import Story

REPLICAS = 3
LOSS = 0.005
"""The share of datagrams that are lost without a fault."""


class FleetAir(Air):
    """Datagrams and exchanges of gossip, on the time of the event loop."""

    def __init__(self, fleet: Fleet, loss: float, rng: random.Random) -> None:
        """`loss` is the share of packets that are lost at random."""
        super().__init__(loss, rng)
        self.fleet = fleet

    def stir(self) -> None:
        """Make `run` return to the event loop after the current gossip event, because a process has work to do. Sets
        the loop's clock to that event's time."""
        super().stir()
        self.fleet.loop.now = self.now

    def reaches(self, one: int, other: int) -> bool:
        """Whether no network cut drops messages from machine `one` to machine `other`."""
        fleet = self.fleet
        return not fleet.cuts or fleet.reaches(one, other)

    def noted(self, node: Node, member: Known) -> None:
        """Tell the fleet that the gossip of `node` has news of `member`."""
        self.fleet.noted(node, member)

    def stopped(self, node: Node) -> None:
        """A freeze of the node has begun: pause its process."""
        process = self.fleet.machines[node.index].process
        if process is not None and process.node is node:
            process.env.pause()

    def resumed(self, node: Node) -> None:
        """A freeze of the node has ended: resume its process and record that it is no longer frozen."""
        process = self.fleet.machines[node.index].process
        if process is not None and process.node is node:
            self.stir()
            process.env.resume()
            self.fleet.back(process.machine, "frozen")


class FleetNetwork(SimNetwork):
    """Calls between peers."""

    def __init__(self, fleet: Fleet, rng: random.Random) -> None:
        super().__init__(fleet.loop, rng, fleet.story)
        self.fleet = fleet

    def _cross(self, sender: str, target: str, data: bytes, arrive: Callable[[bytes], None]) -> None:
        """Deliver a message unless a cut blocks the direction from `sender` to `target`."""
        fleet = self.fleet
        if fleet.cuts and not fleet.reaches(fleet.machine_of[sender], fleet.machine_of[target]):
            self.story.fault("message cut off", sender, "", quiet=True)
        else:
            arrive(data)


class Fleet(Surroundings):
    """All machines. `failures` collects what must never happen."""

    def __init__(
        self, loop: VirtualLoop, story: Story, seed: int, members: int, power: int, evict_after_s: float,
        unsafe: frozenset[str],
    ) -> None:  # fmt: skip
        """Creates `members` machines without starting them, and makes gossip the loop's agenda. The ring has 2**`power`
        partitions. `unsafe` names the safeguards that are switched off."""
        self.loop = loop
        self.story = story
        self.seed = seed
        self.power = power
        self.evict_after_s = evict_after_s
        self.unsafe = unsafe
        self.failures: list[str] = []
        self.cuts: list[Callable[[int, int], bool]] = []  # each returns whether it cuts (from, to)
        self.network = FleetNetwork(self, random.Random(f"network {seed}"))
        self.air = FleetAir(self, LOSS, random.Random(f"air {seed}"))
        loop.agenda = self.air
        self.machines: list[Machine] = []
        self.machine_of: dict[str, int] = {}
        self._at: dict[Address, Machine] = {}
        self.asked_to_leave: set[str] = set()
        self.dead_for_good: dict[str, float] = {}  # member id -> since when
        self._away: dict[int, dict[str, float]] = {}  # machine -> reason -> start of the whole absence
        self.absences: dict[int, list[tuple[float, float]]] = {}  # machine -> (from, to), the last few
        self.decided: dict[tuple[int, int], Epoch] = {}
        self.epochs: list[Epoch] = []  # in the order in which a process first used them
        self.on_decided: Callable[[Epoch | None, Epoch], None] = lambda before, epoch: None
        # (member, boot, incarnation) that a member believed dead.
        self.deaths: set[tuple[str, int, int]] = set()
        self.false_deaths: set[tuple[str, int, int]] = set()
        for _ in range(members):
            self.add()

    def add(self) -> Machine:
        """Add a machine with an empty disk, on which no process runs yet."""
        machine = Machine(self, len(self.machines))
        self.machines.append(machine)
        self.known(machine)
        return machine

    def known(self, machine: Machine) -> None:
        """Register the machine under its current member id and its address."""
        self.machine_of[machine.id] = machine.index
        self._at[machine.member.host, machine.member.peer_port] = machine

    def at(self, address: Address) -> Machine:
        """The machine with this address (host, peer port), running or not. Raises KeyError if there is none."""
        return self._at[address]

    def founding(self) -> Epoch:
        """The first epoch of a ring of all machines."""
        members = tuple(machine.member for machine in self.machines)
        return Epoch(
            generation=0, number=1, kind="final", cluster_id=CLUSTER, members=members, replicas=REPLICAS,
            partition_power=self.power, format_level=READS, chunk_bytes=4 << 20,
            table=place(None, members, REPLICAS, self.power), previous=None, root_access_key="", root_secret_key="",
        )  # fmt: skip

    # Presence

    def running(self) -> list[Process]:
        """The processes of all machines that have one, including those that are frozen or cut off."""
        return [machine.process for machine in self.machines if machine.process is not None]

    def serving(self) -> list[Process]:
        """The processes that a client can use now: they serve, and are neither frozen nor cut off."""
        return [one for one in self.running() if one.serving and not self.is_away(one.machine)]

    def any_serving(self, rng: random.Random) -> Process:
        """A random one of the processes that a client can use now. There must be one."""
        serving = self.serving()
        return serving[rng.randrange(len(serving))]

    def newest(self) -> Epoch:
        """The newest epoch that any process has used. One must have used an epoch."""
        return self.epochs[-1]

    def member(self, machine: Machine) -> Member | None:
        """The machine's entry in the newest epoch; None if it is not a member."""
        return self.newest().member(machine.id)

    def away(self, machine: Machine, reason: str) -> None:
        """Record that the machine cannot be reached from now on, and why. If it is away already, that absence goes on."""
        reasons = self._away.setdefault(machine.index, {})
        reasons[reason] = min(reasons.values(), default=self.loop.now)

    def back(self, machine: Machine, reason: str) -> None:
        """Record that this reason has ended. The machine is back once no reason is left."""
        reasons = self._away.get(machine.index, {})
        since = min(reasons.values(), default=self.loop.now)
        if reasons.pop(reason, None) is not None and not reasons:
            self.absences.setdefault(machine.index, []).append((since, self.loop.now))
            del self.absences[machine.index][:-8]

    def is_away(self, machine: Machine) -> bool:
        """Whether the machine is recorded as unreachable for any reason (see `away`)."""
        return bool(self._away.get(machine.index))

    def any_away(self) -> bool:
        """Whether any machine is away for a reason other than being lost for good."""
        return any(reasons.keys() - {"gone"} for reasons in self._away.values())

    def away_s(self, machine: Machine, lately_s: float) -> float:
        """The seconds of the machine's longest absence among the current one and those that ended within the last
        `lately_s`; 0 if there is none. Only the last 8 that ended are considered."""
        now = self.loop.now
        lengths = [to - since for since, to in self.absences.get(machine.index, ()) if to >= now - lately_s]
        reasons = self._away.get(machine.index)
        if reasons:
            lengths.append(now - min(reasons.values()))
        return max(lengths, default=0.0)

    def reaches(self, one: int, other: int) -> bool:
        """Whether no cut blocks messages from the machine with index `one` to that with index `other`."""
        return not any(cut(one, other) for cut in self.cuts)

    # Events

    def noted(self, node: Node, member: Known) -> None:
        """Pass gossip's news of `member` to the process of `node`, if that still runs, and count suspicions and deaths.
        A death counts as false if the member runs, and neither its machine nor that of `node` was away in the last
        minute."""
        machine = self.machines[node.index]
        if machine.process is not None and machine.process.node is node:
            machine.process.heard(member)
        boot, incarnation, state = member.belief
        if state == DEAD:
            self.deaths.add((member.id, boot, incarnation))
            subject = self.machines[self.machine_of[member.id]]
            there = (
                subject.id == member.id and subject.process is not None and self.away_s(subject, 60.0) == 0.0
            )
            if there and self.away_s(machine, 60.0) == 0.0:
                self.false_deaths.add((member.id, boot, incarnation))
        elif state == SUSPECT:
            self.story.safeguards["suspected"] += 1

    def installed(self, machine: Machine, epoch: Epoch) -> None:
        """A process begins to use an epoch. Adds a failure if another epoch with the same generation and number was
        used before. If the epoch is the newest so far, appends it to `epochs` and calls `on_decided`."""
        known = self.decided.setdefault(epoch.order, epoch)
        if known is not epoch and known != epoch:
            self.failures.append(f"{machine.name} uses another epoch {epoch.order} than was decided first")
        before = self.epochs[-1] if self.epochs else None
        if before is None or epoch.order > before.order:
            self.epochs.append(epoch)
            self.on_decided(before, epoch)
