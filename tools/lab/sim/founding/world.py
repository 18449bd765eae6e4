"""Machines found a cluster and enter it, in any order, while they crash and lose their volumes.

They run `peer.runtime.machine.bootstrap` and `admission`. A member is a model: it tells its ring, and admits by
`join.admit`, whose change is decided at once if a majority of the voters run. One machine, the keeper, never loses all that
it held.

Judged: no disk ever holds a second cluster; machines whose lists or options differ found none; and after the faults
every disk becomes a member, unless the ring or a partition has lost its majority.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

import msgpack

from atoll.errors import AtollError, Unavailable
from peer.network.rpc.link import Reply
from peer.network.rpc.peers import Peers
from peer.replication import messages
from peer.replication.agreement.proposals import RingRefused
from peer.replication.replica import Replica
from peer.runtime.join import admit
from peer.runtime.machine.admission import wait_for_admission
from peer.runtime.machine.bootstrap import Bootstrap, Candidate, HostPort
from ring.changes import Arrival, ChangeRefused
from ring.epoch import Epoch
from ring.eviction import lost_majorities
from ring.members import Member
from tools.lab.sim.batch import Totals
from tools.lab.sim.cluster.first_ring import founding_epoch
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.machines import Machine
from tools.lab.sim.machine.result import Result
from tools.lab.sim.machine.run import Run

PORT = 7402
DISKS_MOST = 3
FAULTY_S = 12.0
CALM_S = 120.0
ENOUGH_MACHINE_SEEDS = 200  # from here on, a zero is a failure

EXPECTED_FAULTS = (
    "crash", "volumes lost", "disk lost", "not mounted", "volumes back", "message lost", "message late", "other list",
    "other options",
)  # fmt: skip
EXPECTED_SAFEGUARDS = {
    "founding completed": "a first epoch was founded with a member that was lost since it had been proposed",
    "proposal refused": "a proposal with an old ticket was refused",
    "found at a later port": "a machine without its first disk was a seed",
    "replaced": "a machine that had lost all its disks took the places of its former members",
}


@dataclass
class Disk:
    """What `peer.runtime.machine.new_disk` stores."""

    id: str = ""
    accepted: Epoch | None = None
    epoch: Epoch | None = None


class Founder(Machine):
    """A machine with several disks, of which only `Disk` is modelled."""

    def __init__(self, run: Run, name: str, rng: random.Random) -> None:
        super().__init__(run, name, rng)
        self.disks = [Disk() for _ in range(rng.randint(1, DISKS_MOST))]
        self.entries: tuple[HostPort, ...] = ()
        self.terms = {"--replicas": "3"}
        self.away: list[Disk] | None = None
        """Its former volumes, which may come back."""
        self.noted = False
        """It has a note of having been a member, and its disks are not mounted."""
        self.founding: Bootstrap | None = None
        self.said = ""

    def crash(self) -> None:
        super().crash()
        self.founding = None

    def member_at(self, port: int) -> Disk | None:
        """The disk whose peer listens at this port."""
        at = port - PORT
        return self.disks[at] if self.env and at < len(self.disks) and self.disks[at].epoch else None


class MachineWorld(Run):
    """One run."""

    def __init__(self, seed: int, story: bool = False) -> None:
        super().__init__(seed, VirtualLoop(), story)
        self.rng = rng = self.stream("machines")
        self.machines = [Founder(self, f"m{number}", rng) for number in range(rng.choice((2, 3, 3, 3, 4)))]
        entries = [(machine.name, PORT) for machine in self.machines]
        for machine in self.machines:
            machine.entries = tuple(rng.sample(entries, len(entries)))
        self.keeper = rng.choice(self.machines)
        self.differing = self._misconfigure()
        self.rings: dict[str, Epoch] = {}
        """Cluster id -> its newest ring, from when a disk holds one."""
        self.faulty = True
        self.strikes = rng.choice((0.0, 0.1, 0.3, 0.6))
        """The chance of a fault at a step of a founding: too short a moment for faults at random times."""
        self.late = rng.choice((0.0, 0.3, 0.6))

    def _misconfigure(self) -> bool:
        odd, draw = self.rng.choice(self.machines), self.rng.random()
        if draw < 0.05:
            odd.terms = {"--replicas": "2"}
            self.story.fault("other options", odd.name, "--replicas 2")
        elif draw < 0.1 and len(self.machines) > 2:
            without = self.rng.choice([one for one in odd.entries if one[0] != odd.name])
            odd.entries = tuple(one for one in odd.entries if one != without)
            self.story.fault("other list", odd.name, f"it lacks {without[0]}")
        else:
            return False
        return True

    def run(self) -> Result:
        """Run and judge."""
        self.simulate(self._main())
        members = sum(disk.epoch is not None for machine in self.machines for disk in machine.disks)
        return self.result(members, Counter({"founded" if self.rings else "not founded": 1}))

    async def _main(self) -> None:
        for machine in self.machines:
            self.loop.call_later(self.rng.random(), self._start, machine)
        while self.loop.now < FAULTY_S and not self.problems:
            await asyncio.sleep(self.rng.expovariate(1 / 3))
            for machine in self.rng.sample(self.machines, self.rng.choice((1, 1, len(self.machines)))):
                self._strike(machine)
        self.faulty = False
        for machine in self.machines:
            if machine.noted:
                self._bring_back(machine)
            self._start(machine)
        while self.loop.now < FAULTY_S + CALM_S and not (self.problems or self._settled()):  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(1.0)
        if not (self.problems or self._settled()):
            waits = "; ".join(f"{one.name} is {one.said}" for one in self.machines if one.founding)
            self.problems.append(f"some disks never become members: {waits}")
        for machine in self.machines:
            machine.crash()

    def _settled(self) -> bool:
        """Whether all disks are members, or never can be."""
        disks = [disk for machine in self.machines for disk in machine.disks]
        if self.differing:
            return self.loop.now > FAULTY_S + 5
        accepted = {disk.accepted.cluster_id: disk.accepted for disk in disks if disk.accepted}
        if len(accepted) > 1 and self.story.faults["volumes back"]:
            # Either epoch may be in force on volumes that are away: the machines say so, and wait.
            return True
        rings = [*self.rings.values()] or [*accepted.values()] * (len(accepted) == 1)
        ids = {disk.id for disk in disks}
        lost = any(
            not _has_majority(ring, ids) or lost_majorities(ring, set(ring.table.member_ids) - ids)
            for ring in rings
        )
        return lost or all(disk.epoch for disk in disks)

    # --- faults

    def _strike(self, machine: Founder) -> None:
        """Crash the machine, perhaps change its volumes, and start it again later."""
        if not self.faulty:
            return
        machine.crash()
        self.story.fault("crash", machine.name, "stops")
        draw = self.rng.random()
        if machine.noted or (machine.away and draw < 0.15):
            self._bring_back(machine)
        elif draw < 0.6 and (machine is not self.keeper or any(disk.epoch for disk in machine.disks)):
            machine.noted = machine is self.keeper
            machine.away, machine.disks = machine.disks, [Disk() for _ in machine.disks]
            self.story.fault("not mounted" if machine.noted else "volumes lost", machine.name, "is empty")
        elif (
            draw < 0.7 and len(machine.disks) > 1 and (machine is not self.keeper or machine.disks[-1].epoch)
        ):
            machine.disks[0] = Disk()
            self.story.fault("disk lost", machine.name, "its first disk is empty")
        self.loop.call_later(
            self.rng.choice((0.01, 0.01, 1.0, 5.0)) * self.rng.random(), self._start, machine
        )

    def _bring_back(self, machine: Founder) -> None:
        assert machine.away is not None
        machine.crash()
        machine.disks, machine.away, machine.noted = machine.away, None, False
        self.story.fault("volumes back", machine.name, "has its former disks")

    def _perhaps_strike(self, machine: Founder) -> None:
        if self.faulty and self.rng.random() < self.strikes:
            self.loop.call_later(0.004 * self.rng.random(), self._strike, machine)

    # --- a machine's process

    def _start(self, machine: Founder) -> None:
        if not machine.running:
            env, _ = machine.boot(f"{self.seed} {self.rng.random()}")
            self.story.event(machine.name, "starts")
            env.spawn(self._serve(machine, env), "serve")

    async def _serve(self, machine: Founder, env: SimEnv) -> None:
        """What the supervisor and `enrollment.enroll` do."""
        while new := {PORT + at: disk for at, disk in enumerate(machine.disks) if disk.epoch is None}:
            held = [(machine.name, PORT + at) for at, disk in enumerate(machine.disks) if disk.epoch]
            for disk in new.values():
                disk.id = disk.id or f"{self.rng.getrandbits(64):016x}"
            members = tuple(
                Member(disk.id, f"{machine.name}-{port}", machine.name, port, 1, 2, machine.name, 10**12)
                for port, disk in new.items()
            )
            me = Candidate(
                members=members, entries=(*held, *machine.entries), port_count_at=lambda _: DISKS_MOST, terms=machine.terms,
                may_bootstrap=not (held or machine.noted), store_accepted=partial(self._keep, machine, env, [*new.values()]),
                accepted=next((disk.accepted for disk in new.values() if disk.accepted), None),
                first_epoch=self._first_epoch,
            )  # fmt: skip
            caller = _Caller(self, machine, env)
            founding = Bootstrap(env, caller, me, partial(self._say, machine))
            machine.founding = None if held else founding
            arrivals = [Arrival(one) for one in members]
            epoch = await wait_for_admission(
                env, founding, caller, arrivals, has_no_members=not held, has_unique_zone=True
            )
            machine.founding = None
            for disk in new.values():
                if epoch.member(disk.id):
                    await env.sleep(0.002 * self.rng.random())
                    self._install(machine, disk, epoch)

    def _say(self, machine: Founder, text: str) -> None:
        machine.said = text
        self.story.event(machine.name, text)

    def _first_epoch(self, members: Sequence[Member]) -> Epoch:
        epoch = founding_epoch(*members, replicas=min(3, len(members)))
        return replace(epoch, cluster_id=f"{self.rng.getrandbits(128):032x}")

    async def _keep(self, machine: Founder, env: SimEnv, disks: list[Disk], epoch: Epoch) -> None:
        for disk in disks:
            await env.sleep(0.002 * self.rng.random())
            disk.accepted = epoch
        self.story.event(machine.name, f"accepts cluster {epoch.cluster_id[:6]}")

    def _install(self, machine: Founder, disk: Disk, epoch: Epoch) -> None:
        disk.epoch, disk.accepted = epoch, None
        self.story.event(machine.name, f"a disk enters cluster {epoch.cluster_id[:6]}, epoch {epoch.number}")
        if epoch.cluster_id in self.rings:
            return
        if self.rings:
            self.problems.append(f"{machine.name} holds a second cluster")
        if self.differing:
            self.problems.append("machines with different lists or options have founded a cluster")
        self.rings[epoch.cluster_id] = epoch
        present = {disk.id for one in self.machines for disk in one.disks}
        self.story.safeguards["founding completed"] += any(one.id not in present for one in epoch.members)
        for one in self.machines:
            self._perhaps_strike(one)

    # --- the network

    def send(self, sender: Founder, to: HostPort, message: tuple[Any, ...], done: Reply) -> None:
        """Deliver a message and its reply; either may be late or lost."""
        record = messages.decode(msgpack.unpackb(msgpack.packb(message)))
        proposal = isinstance(record, messages.Founding) and record.epoch is not None
        if proposal:
            self._perhaps_strike(sender)

        def reply(answer: tuple[Any, ...] | AtollError) -> None:
            if not isinstance(answer, AtollError):
                self.story.safeguards["proposal refused"] += proposal and answer[0] != messages.OK
                answer = msgpack.unpackb(msgpack.packb(answer))
            self._carry(partial(done, answer), 0.02)

        receiver = next(one for one in self.machines if one.name == to[0])
        self._carry(partial(self._deliver, receiver, to[1], record, reply), self.late if proposal else 0.02)

    def _carry(self, arrive: Callable[[], None], late: float) -> None:
        delay_s = 0.002 * self.rng.random()
        if self.faulty and self.rng.random() < 0.01:
            return self.story.fault("message lost", "network", "", quiet=True)
        if self.faulty and self.rng.random() < late:
            self.story.fault("message late", "network", "", quiet=True)
            delay_s += self.rng.random()
        self.loop.call_later(delay_s, arrive)
        return None

    def _deliver(self, machine: Founder, port: int, record: messages.Message, reply: Reply) -> None:
        disk = machine.member_at(port)
        if machine.founding is not None and port == PORT:
            if isinstance(record, messages.Founding):
                return machine.founding.on_message(record, reply)
            return reply((messages.FAILED, "ServiceUnavailable", "it is no member"))
        if disk is None or disk.epoch is None or machine.env is None:
            return reply(Unavailable("nothing listens there"))
        ring = self.rings[disk.epoch.cluster_id]
        if isinstance(record, messages.Join):
            self.story.safeguards["found at a later port"] += machine.member_at(PORT) is None
            seed = _Seed(self, disk.id, ring.cluster_id)
            machine.env.spawn(
                admit(
                    cast(Replica, seed), ring, cast(Peers, seed), None, record, reply, forgot=lambda _: None
                ),
                "admission",
            )
            return None
        return reply((messages.OK, ring.encode()))

    def running(self) -> set[str]:
        """The ids of the members whose peers run."""
        return {disk.id for one in self.machines for disk in one.disks if one.env and disk.epoch}


@dataclass
class _Caller:
    """A process's `join.Caller`."""

    world: MachineWorld
    machine: Founder
    env: SimEnv

    async def call_address(
        self, host: str, port: int, message: tuple[Any, ...], deadline_s: float
    ) -> list[Any]:
        def ask(done: Reply) -> None:
            self.env.call_later(deadline_s, partial(done, Unavailable("no answer in time")))
            self.world.send(self.machine, (host, port), message, done)

        return list(await self.env.answer(ask))


@dataclass
class _Seed:
    """What `join.admit` uses of a member's replica and links."""

    world: MachineWorld
    me: str
    cluster_id: str

    @property
    def epoch(self) -> Epoch:
        return self.world.rings[self.cluster_id]

    @property
    def registers(self) -> _Seed:
        return self

    async def change(self, row: bytes, judge: object) -> None:
        """Drops the record of a replaced member, since none returns here."""

    async def answers(self, host: str, port: int, member_id: str, timeout_s: float) -> bool:
        return member_id in self.world.running()

    async def change_ring(self, change: Callable[[Epoch], Epoch]) -> Epoch:
        base = self.epoch
        if not _has_majority(base, self.world.running()):
            raise Unavailable("no majority of the voters answers")
        try:
            ring = self.world.rings[self.cluster_id] = change(base)
        except ChangeRefused as error:
            raise RingRefused(str(error), code=error.code) from error
        self.world.story.safeguards["replaced"] += any(ring.member(one.id) is None for one in base.members)
        return ring


def _has_majority(ring: Epoch, ids: set[str]) -> bool:
    return 2 * len(ids.intersection(ring.voters())) > len(ring.voters())


def run_machine_seed(seed: int, options: None = None, story: bool = False) -> Result:
    """Run one seed. With `story` the result has the events as `lines`."""
    return MachineWorld(seed, story).run()


def machine_totals() -> Totals:
    """Empty totals that expect the faults and safeguards of this simulation."""
    return Totals(expected_faults=EXPECTED_FAULTS, expected_safeguards=EXPECTED_SAFEGUARDS)
