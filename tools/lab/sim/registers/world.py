"""One seeded run: found a cluster, let clients work while faults strike, heal, read everything, judge.

The same seed and options give the same run, bit for bit, in any process: `Result.digest` shows it.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace

from ring.levels import SEEKS_LEVEL
from tools.lab.sim import limits
from tools.lab.sim.cluster.damage import damaged_partitions
from tools.lab.sim.cluster.first_ring import REPLICAS
from tools.lab.sim.cluster.holdings import rows_apart
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.cluster.releases import founding_of
from tools.lab.sim.faults.lagging import lag_in_turns
from tools.lab.sim.faults.minority import MinorityNemesis
from tools.lab.sim.faults.nemesis import Climate, Nemesis
from tools.lab.sim.judges import linear
from tools.lab.sim.judges.linear import Undecided
from tools.lab.sim.judges.listing import is_indexed, judge
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.result import Result
from tools.lab.sim.machine.run import Run
from tools.lab.sim.registers.workload import Habits, Workload

LEAST_OPERATIONS = 500
LEAST_FAULTS = 5
MOST_S = 180.0
HEAL_S = 60.0
CONVERGE_S = 200.0
CROWDED = 0.5
"""The share of the seeds with small limits that have CROWD keys in their three partitions, and owners that lag."""
CROWD = 45

Schedule = Callable[["World"], Awaitable[None]]
"""A sequence of events that a world runs in place of clients and faults (`tools.lab.sim.registers.schedules`)."""


@dataclass(frozen=True)
class Options:
    """The parameters of a run, except its seed."""

    peers: int = 3
    operations: int = 520
    habits: Habits = field(default_factory=Habits)
    climate: Climate = field(default_factory=Climate)
    evict_after_s: float | None = None  # None: random, in half of the seeds
    schedule: Schedule | None = None  # instead of clients and nemesis
    disks: int = 1  # peers on each machine; `peers` then counts machines
    minority: bool = False  # faults strike only a minority, so that no request may fail
    small: float = limits.SMALL  # the share of seeds with small limits; a schedule draws none
    fixed_limits: dict[limits.Limit, int] = field(default_factory=dict)


class World(Run):
    """The parts of one run, wired together."""

    def __init__(self, seed: int, options: Options, story: bool = False, details: bool = False) -> None:
        """`story` and `details`: see `run_seed`. If the seed turns eviction on and `options.peers` equals REPLICAS, the
        cluster gets one more peer."""
        super().__init__(seed, VirtualLoop(limit_s=MOST_S + 120 + CONVERGE_S), story, details)
        self.options = options
        evict_after_s = _evict_after_s(seed, options)
        drawn = options.evict_after_s is None and evict_after_s > 0
        # One more, so that a member can be removed.
        peers = options.peers + (drawn and options.peers == REPLICAS)
        self.cluster = Cluster(self, peers, disks=options.disks)
        self.cluster.sweeping = options.schedule is None
        self.cluster.evict_after_s = evict_after_s
        if options.schedule is None:
            self.cluster.founding = founding_of(seed, minority=options.minority)
        small = options.small if options.schedule is None else 0.0
        self.limits = limits.draw(self.stream("limits"), small, limits.REGISTER_LIMITS, options.minority)
        self.is_crowded = bool(self.limits) and self.stream("crowd").random() < CROWDED
        self.limits |= options.fixed_limits
        habits = replace(options.habits, keys=CROWD, hot=0.1) if self.is_crowded else options.habits
        self.workload = Workload(self.cluster, self.stream("workload"), habits)
        self.nemesis = Nemesis(self.cluster, self.stream("nemesis"), options.climate)
        if options.minority:
            self.nemesis = MinorityNemesis(self.cluster, self.stream("nemesis"), self.workload.use_busy_key)
            self.nemesis.judge.allowed_codes.add(
                "BucketChanged"
            )  # no object layer fetches the new generation
        self.nemesis.raise_gates = self.workload.raise_gates
        self.rng = self.stream("schedule")

    def run(self) -> Result:
        """Run the simulation and check its history. Crashed, Deadlock, Stuck and failed assertions are returned in
        `problems`."""
        with limits.shrunk(self.limits, self.reached, self.story):
            self.simulate(self._main())
        for peer in self.cluster.peers:
            self.cluster.collect(peer)
        self.problems += self.workload.torn
        self._judge()
        return self.result(self.workload.completed, self.workload.outcomes, self.cluster.counts)

    async def _main(self) -> None:
        """Found the cluster, run the workload or the given schedule, end all faults, then read everything."""
        await self.cluster.found()
        await self.workload.open_gates()
        if self.options.schedule is None:
            await self._work_under_faults()
        else:
            await self.options.schedule(self)
        await self.nemesis.calm()
        self.story.event("world", "all faults are over")
        await self._read_everything()

    async def _work_under_faults(self) -> None:
        """Run clients and nemesis until there are enough operations and kinds of faults, or MOST_S has passed."""
        clients = [
            self.loop.create_task(self.workload.client(f"c{number}"), name=f"client {number}")
            for number in range(self.options.habits.clients)
        ]
        nemesis = self.loop.create_task(self.nemesis.run(), name="nemesis")
        lagging = None
        if self.is_crowded and not self.options.minority:
            lagging = self.loop.create_task(lag_in_turns(self.cluster, self.stream("lagging")))
        while not self._enough() and self.loop.time() < MOST_S:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.1)
        if lagging is not None:
            lagging.cancel()
        self.workload.stopping = True
        self.nemesis.running = False
        await asyncio.gather(nemesis, *clients)

    def _enough(self) -> bool:
        """Whether `options.operations` operations have completed and LEAST_FAULTS kinds of faults have occurred."""
        return self.workload.completed >= self.options.operations and self._faults() >= LEAST_FAULTS

    def _faults(self) -> int:
        """How many kinds of faults have occurred."""
        return sum(1 for count in self.story.faults.values() if count)

    async def _read_everything(self) -> None:
        """Read every key and one page of the listing through each member, for the history. Then, if anti-entropy runs,
        wait until the replicas converge. Failures are added to `problems`.

        First waits up to HEAL_S until the peers serve and the ring is final; nothing is read if that time runs out.
        `doubtful` peers that were refused are left out.
        """
        if not await self.cluster.until_serving(HEAL_S, _is_shut_out):
            return
        await asyncio.sleep(6.0)  # longer than any deadline and any delayed message
        # A removal that began during the faults may have ended meanwhile.
        members = [peer for peer in self.cluster.members() if not _is_shut_out(peer)]
        for peer in members:
            for key in self.workload.keys:
                op = await self.workload.operate("final", peer, linear.GET, key)
                if op.outcome not in (linear.OK, linear.ABSENT):
                    self.problems.append(f"{peer.name} cannot read {key} in a healed cluster: {op}")
            if not await self.workload.list_page("final", peer):
                self.problems.append(f"{peer.name} cannot list in a healed cluster")
        if self.cluster.sweeping:
            await self._converge()

    async def _converge(self) -> None:
        """Wait until the replicas have converged (P7), as `_apart` defines it. Gives up after CONVERGE_S, and adds a
        problem."""
        until = self.loop.time() + CONVERGE_S
        for peer in self.cluster.peers if self.story.faults["damaged index"] else ():
            if peer.replica is not None:
                peer.replica.acceptor.index.check()  # as scrub does
        while (apart := self._apart()) and self.loop.time() < until:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(2.0)
        if apart:
            self.problems.append(f"P7 not healed {CONVERGE_S:.0f} s after the last fault: {apart}")

    def _apart(self) -> str:
        """Why the replicas have not converged; "" if each member serves in the newest epoch, owners hold the same rows
        by key and ballot, and other members hold none. Ignores partitions with a damaged row, and `doubtful` peers that
        do not serve."""
        newest = self.cluster.epoch
        members = [peer for peer in self.cluster.members() if peer.serving or not peer.doubtful]
        for peer in members:
            if not peer.serving:
                return f"{peer.name} is down"
            if peer.live_replica.epochs.current != newest:
                return f"{peer.name} is not in epoch {newest.number}"
            if newest.format_level >= SEEKS_LEVEL and not is_indexed(peer.disk):
                return f"the index of {peer.name} differs from its rows"
        # Their owners have not noticed the damage yet; scrub will find it.
        rotten = {partition for peer in members for partition in damaged_partitions(peer.disk)}
        apart = rows_apart(self.cluster, members, {peer.id for peer in members})
        return next((what for partition, what in apart if partition not in rotten), "")

    def _judge(self) -> None:
        """Check the histories and listings, and that a run without a schedule contained enough operations and faults.
        Findings are added to `problems`. An undecided search is a finding, and ends the checks."""
        work = self.workload
        try:
            faults = judge(work.history, work.pages, work.keys)
        except Undecided as error:
            self.problems.append(f"undecided: {error}")
            return
        self.problems += [f"{fault.kind} broken at {fault.key or 'a page'}: {fault.text}" for fault in faults]
        if self.options.schedule is not None:
            return
        if work.completed < min(LEAST_OPERATIONS, self.options.operations):
            self.problems.append(f"only {work.completed} operations completed in {self.loop.time():.0f} s")
        if self._faults() < LEAST_FAULTS:
            self.problems.append(f"only {self._faults()} kinds of faults struck")


def _is_shut_out(peer: SimPeer) -> bool:
    return peer.doubtful and bool(peer.refused)


def _evict_after_s(seed: int, options: Options) -> float:
    """Seconds after which dead members are removed automatically; 0: never. A time in the options is used as it is.
    Otherwise it is 0 with a schedule; without one, half of the seeds get 1, 2 or 4 s, which only some outages
    exceed."""
    if options.evict_after_s is not None or options.schedule is not None:
        return options.evict_after_s or 0.0
    rng = random.Random(f"eviction {seed}")
    return rng.choice([1.0, 2.0, 4.0]) if rng.random() < 0.5 else 0.0


def run_seed(seed: int, options: Options | None = None, story: bool = False, details: bool = False) -> Result:
    """Run one seed. Crashed, Deadlock, Stuck and failed assertions are returned in `problems`. With `story` the result
    has the events as `lines`; with `details` also the messages between peers. Only the first `story.MAX_LINES` are
    kept."""
    return World(seed, options or Options(), story, details).run()
