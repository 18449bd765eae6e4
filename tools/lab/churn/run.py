"""One seeded run: a fleet, hours of churn, calm, and the verdict. The same seed gives the same run."""

import asyncio
import resource
from dataclasses import dataclass, field

from tools.lab.churn.clients import Clients
from tools.lab.churn.faults import FAULTS, Faults, Pace
from tools.lab.churn.fleet import Fleet
from tools.lab.churn.judge import Judge
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.result import Result
from tools.lab.sim.machine.run import Run

CONVERGE_S = 1800.0
STEP_S = 0.5
BEGIN_S = 30.0


@dataclass(frozen=True)
class Options:
    """`members` at the start; `seconds` of churn on virtual time, rounded up to whole minutes; `power`: partitions as a
    power of two; `client_s`: mean seconds between two increments."""

    members: int = 200
    seconds: float = 7200.0
    power: int = 8
    client_s: float = 2.0
    pace: Pace = field(default_factory=Pace)
    unsafe: frozenset[str] = frozenset()  # safeguards that are switched off, for negative controls


@dataclass
class ChurnResult(Result):
    """`operations` and `outcomes` count increments. Times are in virtual seconds, except `cpu_s`.

    `datagrams`, `udp_bytes` and `tcp_bytes` are the gossip of all members during the churn, without the start and the calm
    after it. `member_seconds` is the time that their processes ran during the churn, sampled once a minute.
    """

    converged_s: float
    members: int
    epochs: int
    removed_after_s: list[float]
    false_removals: int
    deaths: int
    false_deaths: int
    datagrams: int
    udp_bytes: int
    tcp_bytes: int
    member_seconds: float
    cpu_s: float

    def missing(self) -> list[str]:
        """The kinds of faults that did not happen."""
        return [name for name in FAULTS if not self.faults[name]]


class ChurnRun(Run):
    """The parts of one run, connected to each other."""

    def __init__(self, seed: int, options: Options, story: bool = False) -> None:
        """Build the fleet, judge, clients and faults, without starting them. With `story`, events are kept as lines."""
        limit_s = options.seconds + CONVERGE_S + 7200
        super().__init__(seed, VirtualLoop(limit_s, max_turns=1_000_000_000), story)
        self.options = options
        self.fleet = Fleet(self, options.members, options.power, options.pace.evict_after_s, options.unsafe)
        self.judge = Judge(self.fleet)
        self.clients = Clients(self.fleet, self.stream("clients"), options.client_s)
        self.faults = Faults(self.fleet, self.stream("faults"), options.pace)
        self.converged_s = 0.0
        self.member_seconds = 0.0
        self.datagrams = self.udp_bytes = self.tcp_bytes = 0

    def run(self) -> ChurnResult:
        """Run the simulation to its end. Crashed, Deadlock, Stuck and failed assertions become problems of the result."""
        began = resource.getrusage(resource.RUSAGE_SELF).ru_utime
        self.simulate(self._main())
        fleet, answers = self.fleet, self.clients.answers
        self.problems += self.judge.false_removals
        return ChurnResult(
            **vars(self.result(answers["acknowledged"], answers)), converged_s=self.converged_s,
            members=len(fleet.newest().members), epochs=len(fleet.epochs),
            removed_after_s=self.judge.removed_after_s, false_removals=len(self.judge.false_removals),
            deaths=len(fleet.deaths), false_deaths=len(fleet.false_deaths),
            datagrams=self.datagrams, udp_bytes=self.udp_bytes, tcp_bytes=self.tcp_bytes, member_seconds=self.member_seconds,
            cpu_s=resource.getrusage(resource.RUSAGE_SELF).ru_utime - began,
        )  # fmt: skip

    async def _main(self) -> None:
        """Start the fleet, run clients and faults, end the faults, and check the settled fleet. If the fleet does not
        settle, after its start or after the faults, the run ends there with a problem."""
        options, loop = self.options, self.loop
        founding = self.fleet.founding()
        for machine in self.fleet.machines:
            machine.start(founding)
        await asyncio.sleep(1.0)
        if not await self._until_settled(BEGIN_S + options.members / 2):
            return
        await self.clients.begin()
        self.story.event("fleet", "everything is in order; faults begin")
        clients = loop.create_task(self.clients.run(), name="clients")
        faults = loop.create_task(self.faults.run(), name="faults")
        until = loop.time() + options.seconds
        while loop.time() < until:
            await self._measure(60.0)
        await self.faults.calm()
        await faults
        self.clients.working = False
        await clients
        self.story.event("fleet", "all faults are over")
        calm = loop.time()
        settled = await self._until_settled(CONVERGE_S)
        self.converged_s = loop.time() - calm
        if settled:
            self.story.event("fleet", f"in order {self.converged_s:.1f} s later")
            self.problems += self.judge.settled()
            self.problems.extend(await self.clients.verify())
        air = self.fleet.air
        self.story.event(
            "fleet", f"{air.packets} datagrams of {air.bytes} bytes, {air.tcp_bytes} bytes by TCP"
        )

    async def _measure(self, seconds: float) -> None:
        """Wait for `seconds`, and add the traffic of gossip and the members' seconds of that time to the totals."""
        air = self.fleet.air
        datagrams, udp_bytes, tcp_bytes = air.packets, air.bytes, air.tcp_bytes
        await asyncio.sleep(seconds)
        self.datagrams += air.packets - datagrams
        self.udp_bytes += air.bytes - udp_bytes
        self.tcp_bytes += air.tcp_bytes - tcp_bytes
        self.member_seconds += seconds * len(self.fleet.running())

    async def _until_settled(self, within_s: float) -> bool:
        """Wait until the fleet has settled. After `within_s`, add a problem and return False."""
        until = self.loop.time() + within_s
        while word := self.judge.apart():
            if self.loop.time() > until:
                self.problems.append(f"not in order after {within_s:.0f} s: {word}")
                return False
            await asyncio.sleep(STEP_S)
        return True


def run_seed(seed: int, options: Options | None = None, story: bool = False) -> ChurnResult:
    """Run one seed. Crashed, Deadlock, Stuck and failed assertions are returned in `problems`. With `story` the result
    has the first MAX_LINES events as `lines`."""
    return ChurnRun(seed, options or Options(), story).run()
