"""All machines of one run, the network between them, and when each was away."""

import random
from collections.abc import Callable
from dataclasses import replace

from gossip.members import Member as Known
from gossip.messages import DEAD, SUSPECT
from ring.epoch import Epoch
from ring.members import Member
from tools.lab.churn.machine import CLUSTER, FleetMachine
from tools.lab.sim.cluster.first_ring import founding_epoch
from tools.lab.sim.gossip.air import Air, Node
from tools.lab.sim.machine.network import SimNetwork
from tools.lab.sim.machine.run import Run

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
        cuts = self.fleet.cuts
        return not cuts or not any(cut(one, other) for cut in cuts)

    def noted(self, node: Node, member: Known) -> None:
        """Tell the fleet that the gossip of `node` has news of `member`."""
        self.fleet.noted(node, member)

    def stopped(self, node: Node) -> None:
        """A freeze of the node has begun: pause its process."""
        self.fleet.machines[node.index].pause()

    def resumed(self, node: Node) -> None:
        """A freeze of the node has ended: resume its process and record that it is no longer frozen."""
        machine = self.fleet.machines[node.index]
        self.stir()
        machine.resume()
        self.fleet.back(machine, "frozen")


class FleetNetwork(SimNetwork):
    """Calls between peers."""

    def __init__(self, fleet: Fleet, rng: random.Random) -> None:
        super().__init__(fleet.loop, rng, fleet.story)
        self.fleet = fleet

    def is_cut(self, sender: str, target: str) -> bool:
        index = self.fleet.machine_of
        return not self.fleet.air.reaches(index[sender], index[target])


class Fleet:
    """All machines."""

    def __init__(
        self, run: Run, members: int, power: int, evict_after_s: float, unsafe: frozenset[str]
    ) -> None:
        """Creates `members` machines without starting them, and makes gossip the loop's agenda. The ring has 2**`power`
        partitions. `unsafe` names the safeguards that are switched off."""
        self.run = run
        self.loop, self.story, self.failures = run.loop, run.story, run.problems
        self.power = power
        self.evict_after_s = evict_after_s
        self.unsafe = unsafe
        self.cuts: list[Callable[[int, int], bool]] = []  # each returns whether it cuts (from, to)
        self.network: SimNetwork = FleetNetwork(self, run.stream("network"))
        self.air: Air = FleetAir(self, LOSS, run.stream("air"))
        self.loop.agenda = self.air
        self.machines: list[FleetMachine] = []
        self.machine_of: dict[str, int] = {}
        self.asked_to_leave: set[str] = set()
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

    def add(self) -> FleetMachine:
        """Add a machine with an empty disk, on which no process runs yet."""
        machine = FleetMachine(self, len(self.machines))
        self.machines.append(machine)
        return machine

    def founding(self) -> Epoch:
        """The first epoch of a ring of all machines."""
        members = (machine.member for machine in self.machines)
        return replace(founding_epoch(*members, power=self.power), cluster_id=CLUSTER)

    # Presence

    def running(self) -> list[FleetMachine]:
        """The machines that have a process, including those that are frozen or cut off."""
        return [machine for machine in self.machines if machine.running]

    def serving(self) -> list[FleetMachine]:
        """The machines that a client can use now: they serve, and are neither frozen nor cut off."""
        return [machine for machine in self.machines if machine.serving and not self.is_away(machine)]

    def newest(self) -> Epoch:
        """The newest epoch that any process has used. One must have used an epoch."""
        return self.epochs[-1]

    def member(self, machine: FleetMachine) -> Member | None:
        """The machine's entry in the newest epoch; None if it is not a member."""
        return self.newest().member(machine.id)

    def away(self, machine: FleetMachine, reason: str) -> None:
        """Record that the machine cannot be reached from now on, and why. If it is away already, that absence goes on."""
        reasons = self._away.setdefault(machine.index, {})
        reasons[reason] = min(reasons.values(), default=self.loop.now)

    def back(self, machine: FleetMachine, reason: str) -> None:
        """Record that this reason has ended. The machine is back once no reason is left."""
        reasons = self._away.get(machine.index, {})
        since = min(reasons.values(), default=self.loop.now)
        if reasons.pop(reason, None) is not None and not reasons:
            self.absences.setdefault(machine.index, []).append((since, self.loop.now))
            del self.absences[machine.index][:-8]

    def is_away(self, machine: FleetMachine) -> bool:
        """Whether the machine is recorded as unreachable for any reason (see `away`)."""
        return bool(self._away.get(machine.index))

    def any_away(self) -> bool:
        """Whether any machine is away for a reason other than being lost for good."""
        return any(reasons.keys() - {"gone"} for reasons in self._away.values())

    def away_s(self, machine: FleetMachine, lately_s: float) -> float:
        """The seconds of the machine's longest absence among the current one and those that ended within the last
        `lately_s`; 0 if there is none. Only the last 8 that ended are considered."""
        now = self.loop.now
        lengths = [to - since for since, to in self.absences.get(machine.index, ()) if to >= now - lately_s]
        reasons = self._away.get(machine.index)
        if reasons:
            lengths.append(now - min(reasons.values()))
        return max(lengths, default=0.0)

    # Events

    def noted(self, node: Node, member: Known) -> None:
        """Pass gossip's news of `member` to the process of `node`, if that still runs, and count suspicions and deaths.
        A death counts as false if the member runs, and neither its machine nor that of `node` was away in the last
        minute."""
        machine = self.machines[node.index]
        if machine.node is node:
            machine.heard(member)
        boot, incarnation, state = member.belief
        if state == DEAD:
            self.deaths.add((member.id, boot, incarnation))
            subject = self.machines[self.machine_of[member.id]]
            there = subject.id == member.id and subject.running and self.away_s(subject, 60.0) == 0.0
            if there and self.away_s(machine, 60.0) == 0.0:
                self.false_deaths.add((member.id, boot, incarnation))
        elif state == SUSPECT:
            self.story.safeguards["suspected"] += 1

    def installed(self, machine: FleetMachine, epoch: Epoch) -> None:
        """A process begins to use an epoch. Adds a failure if another epoch with the same generation and number was
        used before. If the epoch is the newest so far, appends it to `epochs` and calls `on_decided`."""
        known = self.decided.setdefault(epoch.order, epoch)
        if known is not epoch and known != epoch:
            self.failures.append(f"{machine.name} uses another epoch {epoch.order} than was decided first")
        before = self.epochs[-1] if self.epochs else None
        if before is None or epoch.order > before.order:
            self.epochs.append(epoch)
            self.on_decided(before, epoch)
