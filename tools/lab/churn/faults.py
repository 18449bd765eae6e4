"""What happens to the fleet: machines fail in every way they can, and operators change the ring.

Two things are avoided, because they would prove nothing. The owners of a partition are not lost for good faster than the
ring replaces them: the next machine dies only after the ring is whole without the last one. And every fault ends.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine
from dataclasses import asdict, dataclass, replace
from typing import Any

from atoll.errors import AtollError
from gossip.messages import Address
from ring.changes import aborted, drained, revised, undrained
from ring.epoch import Epoch
from ring.members import ACTIVE
from tools.lab.churn.clients import within
from tools.lab.churn.fleet import Fleet
from tools.lab.churn.machine import FleetMachine
from tools.lab.sim.cluster.first_ring import REPLICAS

Change = Callable[[Epoch], Epoch]

# A change may have to wait for others whose new owners died; each of these is removed only after
# `Pace.evict_after_s`.
CHANGE_FOR_S = 3600.0
CHANGE_PAUSE_S = 5.0
GIVE_UP_S = 120.0  # how long an operator waits for a change before giving it up


@dataclass(frozen=True)
class Pace:
    """Mean seconds between two faults of a kind, for the whole fleet. `evict_after_s`: how long a member is dead before it
    is removed automatically."""

    crash_s: float = 45.0
    freeze_s: float = 45.0
    island_s: float = 700.0
    one_way_s: float = 400.0
    storm_s: float = 900.0
    away_long_s: float = 2500.0
    dies_s: float = 1300.0
    joins_s: float = 450.0
    leaves_s: float = 500.0
    drains_s: float = 900.0
    weighs_s: float = 900.0
    two_at_once_s: float = 600.0
    power_s: float = 1700.0
    evict_after_s: float = 900.0

    def faster(self, times: float) -> Pace:
        """A pace with everything but single crashes and freezes `times` as often, and automatic removal sooner by that
        factor."""
        kept = ("crash_s", "freeze_s")
        return replace(self, **{k: v / times for k, v in asdict(self).items() if k not in kept})


FAULTS = (
    "crash", "freeze", "island", "one-way cut", "storm", "away for long", "dies for good", "joins", "leaves", "drains",
    "weighed anew", "two operators at once", "power loss of a rack", "change aborted", "message cut off", "loss",
)  # fmt: skip
"""Every kind of fault. In a long run each must happen at least once."""


class Faults:
    """Draws random faults while `running`."""

    def __init__(self, fleet: Fleet, rng: random.Random, pace: Pace) -> None:
        """Note gossip's present packet loss as `base_loss`, which returns after a `storm`. Faults begin with `run`."""
        self.fleet = fleet
        self.rng = rng
        self.pace = pace
        self.running = True
        self.base_loss = fleet.air.loss
        self._tasks: set[asyncio.Task[None]] = set()
        self._dying: FleetMachine | None = None
        self._calmed = asyncio.Event()

    async def run(self) -> None:
        """Draw faults of each kind at its own pace, until `calm`."""
        pace = self.pace
        kinds: tuple[tuple[Callable[[], Coroutine[Any, Any, None]], float], ...] = (
            (self.crash, pace.crash_s), (self.freeze, pace.freeze_s), (self.island, pace.island_s),
            (self.one_way, pace.one_way_s), (self.storm, pace.storm_s), (self.away_for_long, pace.away_long_s),
            (self.dies, pace.dies_s), (self.joins, pace.joins_s), (self.leaves, pace.leaves_s),
            (self.drains, pace.drains_s), (self.weighs, pace.weighs_s), (self.two_at_once, pace.two_at_once_s),
            (self.power_loss, pace.power_s), (self.gives_up, GIVE_UP_S),
        )  # fmt: skip
        await asyncio.gather(*(self._draw(act, every_s) for act, every_s in kinds))

    async def _draw(self, act: Callable[[], Coroutine[Any, Any, None]], every_s: float) -> None:
        """Until `calm`, begin `act` at random times, `every_s` seconds apart on average. Its runs may overlap."""
        rng = random.Random(self.rng.random())
        while self.running:
            await self._wait(rng.expovariate(1.0) * every_s)
            if self.running:
                task = self.fleet.loop.create_task(act(), name=act.__name__)
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)

    async def calm(self) -> None:
        """Begin no more faults, cut short those that allow it, and wait until all have ended. That includes the
        operators' pending requests, and the return of every machine that is not lost for good."""
        self.running = False
        self._calmed.set()
        while self._tasks:
            await asyncio.wait(list(self._tasks))
        assert not self.fleet.cuts
        while self.fleet.any_away():  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.5)

    # --- machines

    async def crash(self) -> None:
        """One process is killed and loses what it has not synced. It is started again after 2 to 240 s, or at `calm`."""
        machine = self._any_machine()
        self._fault("crash", machine, "its process is killed")
        await self._down(machine, self._random_s(2.0, 240.0))

    async def power_loss(self) -> None:
        """Of the machines that are up in one zone, half (rounded up) lose power together, each for 20 to 200 s or until
        `calm`. More could leave partitions without a majority of their owners."""
        zone = self._any_machine().zone
        machines = [m for m in self._up() if m.zone == zone][::2]
        for machine in machines:
            self._fault("power loss of a rack", machine, "is without power")
        await asyncio.gather(*(self._down(machine, self._random_s(20.0, 200.0)) for machine in machines))

    async def freeze(self) -> None:
        """One process is stopped for 0.3 to 300 s, then continues. At `calm` this returns early, but the freeze runs
        its full length. Does nothing if the chosen machine runs no gossip."""
        machine = self._any_machine()
        node, length_s = machine.node, self._random_s(0.3, 300.0)
        if node is None:
            return
        self._fault("freeze", machine, f"stands still for {length_s:.1f} s")
        self.fleet.away(machine, "frozen")
        self.fleet.air.stall(node, self.fleet.loop.now, length_s)
        await self._wait(length_s + 2.0)

    async def away_for_long(self) -> None:
        """A machine is off for longer than `evict_after_s`, and comes back; `calm` does not shorten that. Does nothing
        while another `away_for_long` or `dies` runs, or if too few machines are up."""
        machine = self._any_machine()
        if self._dying is not None or self._too_few():
            return
        self._dying = machine
        length_s = self.pace.evict_after_s * (1.1 + 0.5 * self.rng.random())
        self._fault("away for long", machine, f"is off for {length_s:.0f} s")
        await self._down(machine, length_s, end_early=False)
        self._dying = None

    async def dies(self) -> None:
        """A machine is lost for good: the others must notice and remove it. Returns only when they have, even after
        `calm`. Does nothing while another `dies` or `away_for_long` runs, or if too few machines are up."""
        machine = self._any_machine()
        if self._dying is not None or self._too_few():
            return
        self._dying = machine
        self._fault("dies for good", machine, "is gone for good")
        self.fleet.away(machine, "gone")
        machine.retired = True
        machine.crash()
        while not self._without(machine):  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(5.0)
        self._dying = None

    async def _down(self, machine: FleetMachine, length_s: float, *, end_early: bool = True) -> None:
        """Crash the machine and, unless it is retired by then, start it again after `length_s`. With `end_early`,
        `calm` ends the wait."""
        self.fleet.away(machine, "down")
        machine.crash()
        await (self._wait(length_s) if end_early else asyncio.sleep(length_s))
        self.fleet.back(machine, "down")
        self.fleet.back(machine, "frozen")
        machine.start()

    # --- the network

    async def island(self) -> None:
        """For 5 to 240 s, or until `calm`, some machines can reach only each other: about 1 to 31 % of those that are
        up, and at least one."""
        machines = self._up()
        count = max(1, int(len(machines) * (0.01 + 0.3 * self.rng.random() ** 2)))
        inside = set(self.rng.sample([machine.index for machine in machines], count))
        length_s = self._random_s(5.0, 240.0)
        self._fault("island", None, f"{count} machines are cut off for {length_s:.0f} s")
        await self._cut(inside, lambda one, other: (one in inside) != (other in inside), length_s)

    async def one_way(self) -> None:
        """For 5 to 120 s, or until `calm`, everything that one machine sends is lost, or everything that is sent to it."""
        machine, length_s, deaf = self._any_machine(), self._random_s(5.0, 120.0), self.rng.random() < 0.5
        what = "hears nothing" if deaf else "is not heard"
        self._fault("one-way cut", machine, f"{what} for {length_s:.0f} s")
        index = machine.index
        await self._cut({index}, lambda one, other: (other if deaf else one) == index, length_s)

    async def _cut(self, inside: set[int], cut: Callable[[int, int], bool], length_s: float) -> None:
        """For `length_s`, or until `calm`, drop the messages for which `cut(sender, target)` is true; both are machine
        indexes. The machines `inside` count as away during that time."""
        reason = f"cut {self.fleet.loop.now}"
        for index in sorted(inside):
            self.fleet.away(self.fleet.machines[index], reason)
        self.fleet.cuts.append(cut)
        await self._wait(length_s)
        self.fleet.cuts.remove(cut)
        for index in sorted(inside):
            self.fleet.back(self.fleet.machines[index], reason)

    async def storm(self) -> None:
        """For 20 to 120 s, or until `calm`, the network loses a tenth or a fifth of gossip's packets, and 1 or 2 % of
        the messages of calls between peers. Afterwards gossip loses `base_loss` and calls a tenth of that, even if
        another storm is still on."""
        loss, length_s = self.rng.choice((0.1, 0.2)), self._random_s(20.0, 120.0)
        self._fault("storm", None, f"{loss:.0%} of all packets are lost for {length_s:.0f} s")
        self.fleet.air.loss, self.fleet.network.weather.loss = loss, loss / 10
        await self._wait(length_s)
        self.fleet.air.loss, self.fleet.network.weather.loss = self.base_loss, self.base_loss / 10

    # --- operators

    async def joins(self) -> None:
        """A new machine joins; it knows a few members as seeds."""
        machine = self.fleet.add()
        machine.seeds = self._seeds()
        self._fault("joins", machine, "is new")
        machine.start()

    async def leaves(self) -> None:
        """Ask a working machine to hand over its data and leave the ring. Does not wait until it has left. Does nothing
        if too few machines are up."""
        machine = self._any_machine()
        if self._too_few():
            return
        self._fault("leaves", machine, "is asked to leave")
        self.fleet.asked_to_leave.add(machine.id)
        await self._change(lambda base: drained(base, machine.id, leave=True))

    async def drains(self) -> None:
        """Request to drain a random machine. If that is decided, request to undrain it 10 to 300 s later, or at `calm`."""
        machine = self._any_machine()
        self._fault("drains", machine, "is to give everything away")
        if await self._change(lambda base: drained(base, machine.id)):
            await self._wait(self._random_s(10.0, 300.0))
            await self._change(lambda base: undrained(base, machine.id))

    async def weighs(self) -> None:
        """Request a new random capacity for a random machine."""
        machine = self._any_machine()
        weight = 10**11 * self.rng.randrange(8, 13)
        self._fault("weighed anew", machine, f"has a capacity of {weight / 10**12:g} TB")
        await self._change(lambda base: revised(base, machine.id, capacity=weight))

    async def two_at_once(self) -> None:
        """Request a change of capacity and a change of zone at the same time, each once and through a random peer. The
        answers are counted in the story."""
        one, other = self._any_machine(), self._any_machine()
        self._fault(
            "two operators at once", None, f"{one.name} is weighed anew, {other.name} gets another rack"
        )
        weight, zone = 10**11 * self.rng.randrange(8, 13), f"rack-{self.rng.randrange(10)}"
        answers = await asyncio.gather(
            self._ask_once(lambda base: revised(base, one.id, capacity=weight)),
            self._ask_once(lambda base: revised(base, other.id, zone=zone)),
        )
        for answer in answers:
            self.fleet.story.safeguards[f"of two at once: {answer}"] += 1

    async def gives_up(self) -> None:
        """Wait for GIVE_UP_S, or until `calm`. If the same joint epoch was the newest throughout, request its abort in
        half of the cases."""
        joint = self.fleet.newest()
        await self._wait(GIVE_UP_S)
        if joint.kind == "joint" and self.fleet.newest() == joint and self.rng.random() < 0.5:
            self._fault("change aborted", None, f"epoch {joint.number} is given up")
            await self._ask_once(lambda base: aborted(base) if base == joint else base)

    # --- inside

    async def _change(self, change: Change) -> bool:
        """Request the change until it is decided or refused. Returns whether it was decided. After CHANGE_FOR_S adds a
        failure to the fleet and returns False."""
        until = self.fleet.loop.time() + CHANGE_FOR_S
        while self.fleet.loop.time() < until:
            answer = await self._ask_once(change)
            if answer in ("decided", "refused"):
                return answer == "decided"
            await asyncio.sleep(CHANGE_PAUSE_S * (0.5 + self.rng.random()))
        self.fleet.failures.append("an operator's change was not decided within an hour")
        return False

    async def _ask_once(self, change: Change) -> str:
        """Request the change once, from a random peer. Returns "decided", "refused", "told to wait" (another change is
        under way) or "unknown" (no answer in time, or another error that allows a retry)."""
        machine = self.rng.choice(self.fleet.serving())
        try:
            await within(machine, machine.live_replica.change_ring(change))
        except AtollError as error:
            if error.code == "ChangeUnderWay":
                return "told to wait"
            return "refused" if not error.retry else "unknown"
        return "decided"

    def _up(self) -> list[FleetMachine]:
        """The machines of active members that serve requests, are neither frozen nor cut off, and were not asked to
        leave."""
        fleet = self.fleet
        ring = fleet.newest()
        return [
            one
            for one in fleet.serving()
            if (known := ring.member(one.id)) is not None
            and known.state == ACTIVE
            and one.id not in fleet.asked_to_leave
        ]

    def _any_machine(self) -> FleetMachine:
        """A random one of the machines that `_up` returns."""
        return self.rng.choice(self._up())

    def _seeds(self) -> tuple[Address, ...]:
        """The addresses of three random machines that are up, for a peer that joins. They need not be distinct."""
        found = (self._any_machine().member for _ in range(3))
        return tuple((member.host, member.peer_port) for member in found)

    def _too_few(self) -> bool:
        """Whether no more machines may be lost: at most three quarters of the founding number are up, or at most 2 *
        REPLICAS."""
        return len(self._up()) <= max(2 * REPLICAS, len(self.fleet.epochs[0].members) * 3 // 4)

    def _without(self, machine: FleetMachine) -> bool:
        """Whether the newest epoch is final and does not contain the machine."""
        return self.fleet.newest().kind == "final" and self.fleet.member(machine) is None

    def _fault(self, name: str, machine: FleetMachine | None, what: str) -> None:
        """Record a fault in the story. `machine` is None if it does not concern a single machine."""
        self.fleet.story.fault(name, machine.name if machine is not None else "fleet", what)

    def _random_s(self, least: float, most: float) -> float:
        """A random duration, with its logarithm distributed evenly: from 1 to 10 s is as likely as from 10 to 100 s."""
        return float(least * (most / least) ** self.rng.random())

    async def _wait(self, length_s: float) -> None:
        """Wait for this time, or only until `calm` is called."""
        try:
            async with asyncio.timeout(length_s):
                await self._calmed.wait()
        except TimeoutError:
            pass
