"""Replicas on virtual time, for scenarios that a test controls step by step.

The random simulator draws its faults. Here a test decides which message is lost or late and whose disk is full, and looks at
what every owner stored. `simulate` runs a scenario with a `SimPeers` of peers that have founded a ring and hold no data yet.
`replication_owner` has a single acceptor, and `replication_chunks` adds chunk stores.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import Any
from unittest.mock import patch

from atoll.errors import AtollError, Conflict, Corrupt, Unavailable
from peer.base.jobs.clocks import Trusted
from peer.objects.callers import as_system
from peer.replication.agreement.identity import Amnesia
from peer.replication.agreement.proposals import renumbered
from peer.replication.hints import Hints
from peer.replication.keys import SYSTEM, Space
from peer.replication.messages import ACCEPT, BALLOT, NO_GATE, PREPARE, READ, SCAN
from peer.replication.registers.coordinator import Assign, Current, Judge
from peer.replication.replica import Listeners, Replica
from peer.replication.value import Accepted, decode_row, payload_of, wrap
from peer.runtime.dispatch import answer
from ring.changes import joined
from ring.epoch import Epoch
from ring.levels import FLOOR, READS
from ring.members import Member
from ring.placement import place
from ring.table import Table
from tools.lab.sim.cluster.releases import run_earlier_release, run_this_release
from tools.lab.sim.machine.disk import SimDisk, SimRows
from tools.lab.sim.machine.env import SimEnv
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.network import SimNetwork
from tools.lab.sim.machine.stand_ins import LONE_MACHINE, NoRootSeal
from tools.lab.sim.machine.story import Story

POWER = 8
SPACE = Space(SYSTEM, b"testing!", 1, POWER)
KEY = SPACE.row_key(b"key")
STRANGER = "f" * 16
OP_ID = b"planted!"
ROW_REQUESTS: list[tuple[Any, ...]] = [
    (PREPARE, KEY, b"\xff" * 20, NO_GATE, False),
    (ACCEPT, KEY, b"\xff" * 20, b"\0v", None, NO_GATE),
    (READ, KEY, NO_GATE, False),
    (BALLOT, KEY, NO_GATE),
    (SCAN, [SPACE.prefix(0)], b"", b"", 10, NO_GATE, 0),
]
"""One request of every kind about `KEY`, in the form for `Peer.ask`."""


# --- ballots and members


def ballot_at(counter: int, who: int = 1, boot: int = 1) -> bytes:
    """The ballot with this counter, of member `who` in its run `boot`."""
    return counter.to_bytes(8, "big") + who.to_bytes(8, "big") + boot.to_bytes(4, "big")


def member(index: int) -> Member:
    """Member number `index`, in its own zone."""
    port = 7400 + 10 * index
    zone = f"zone-{index}"
    return Member(f"{index:016x}", f"p{index}", "127.0.0.1", port + 2, port, port + 1, zone, 10**12)


@lru_cache(maxsize=64)
def _table(previous: Table | None, members: tuple[Member, ...]) -> Table:
    return place(previous, members, 3, POWER)


def ring_of(*members: Member) -> Epoch:
    """Epoch 1 with these members and three replicas."""
    return Epoch(
        generation=0, number=1, kind="final", cluster_id="a7" * 16, members=members, replicas=3,
        partition_power=POWER, format_level=READS, chunk_bytes=1 << 16, table=_table(None, members), previous=None,
        root_access_key="", root_secret_key="",
    )  # fmt: skip


def grown(base: Epoch, joiner: Member) -> Epoch:
    """The epoch after `base`, with one more member."""
    members = (*base.members, joiner)
    return replace(base, number=base.number + 1, members=members, table=_table(base.table, members))


# --- a ring of peers


def rot(disk: SimDisk, table: str, key: bytes) -> None:
    """Flip the last bit of a stored row."""
    row = bytearray(disk.tables[table][key])
    row[-1] ^= 1
    disk.tables[table][key] = bytes(row)


class Peer:
    """One machine; `replica` is the process on it. The disk outlives the process."""

    def __init__(self, world: SimPeers, index: int) -> None:
        self.world = world
        self.member = member(index)
        self.id = self.member.id
        self.disk = SimDisk()
        self.starts = 0
        self.is_earlier = False  # whether its processes are of the release before this one
        self.open()

    def open(self, disk: SimDisk | None = None, attach: bool = True) -> None:
        """Create a process on the machine's disk or another one. Without `attach` it can send requests but gets none."""
        world = self.world
        self.starts += 1
        self.env = SimEnv(world.loop, self.member.name, f"{self.id} {self.starts}")
        self.env.on_task_failure = world.task_failed
        rng = random.Random(f"{self.id} {self.starts}")
        self.rows = SimRows(disk or self.disk, self.env, rng, world.story)
        self.hints: Hints | None = None
        """Where this peer notes what an owner missed; None: nowhere."""
        self.on_epoch: Callable[[Epoch], None] = lambda _: None
        self.on_amnesia: Callable[[Amnesia], None] = lambda _: None
        self.on_level: Callable[[], None] = lambda: None
        listeners = Listeners(
            lambda epoch: self.on_epoch(epoch),
            lambda error: self.on_amnesia(error),
            self._missed,
            lambda: self.on_level(),
        )
        self.siblings: set[str] = set()
        machine = replace(LONE_MACHINE, siblings=lambda: self.siblings)
        link = world.network.link(self.id, self.env)
        self.replica = Replica(self.env, link, self.rows, self.id, listeners, machine, NoRootSeal())
        if self.is_earlier:
            run_earlier_release(self.replica, world.network, world.floor)
        elif world.probation_s is not None:
            run_this_release(self.replica, world.network, world.floor, world.probation_s)
        if attach:
            world.network.attach(self.id, self.env, partial(answer, self.replica))

    def _missed(self, member_id: str, row_key: bytes, ballot: bytes) -> None:
        if self.hints is not None:
            self.hints.missed(member_id, row_key, ballot)

    async def start(self, epoch: Epoch | None = None) -> None:
        """Begin, install `epoch` if given, and wait until the others have confirmed this peer's identity."""
        await self.replica.begin()
        epoch = epoch or self.replica.epochs.current
        if epoch is not None:
            await self._start_on(epoch)

    async def join(self, seed: Peer) -> None:
        """Join like a new peer: ask a running one until it admits this one."""
        await self.replica.begin()
        while True:
            try:
                epoch = await seed.replica.change_ring(partial(joined, member=self.member))
                break
            except Unavailable:
                await self.env.sleep(0.2)
        await self._start_on(epoch)

    async def _start_on(self, epoch: Epoch) -> None:
        """Install an epoch, and have the peer's identity confirmed."""
        await self.replica.epochs.install(epoch)
        await self.replica.confirm()

    def crash(self) -> None:
        """Lose power. `open` and `start` bring the peer back."""
        self.env.kill()
        self.rows.crash()
        self.world.network.died(self.id)

    async def restart(self) -> None:
        """Crash the peer, which loses what is not synced, and start it again."""
        self.crash()
        self.open()
        await self.start()

    # requests of a client

    async def put(self, payload: bytes | None, key: bytes = KEY, side: bytes | None = None) -> Current:
        return await self.replica.registers.change(key, lambda _: Assign(payload, side))

    async def get(self, key: bytes = KEY) -> bytes | None:
        return (await self.replica.registers.read(key)).payload

    async def change(self, judge: Judge, key: bytes = KEY, operation: bytes = b"") -> Current:
        return await self.replica.registers.change(key, judge, operation=operation)

    @property
    def counts(self) -> dict[str, int]:
        return self.replica.registers.counts

    # requests of another replica

    def ask(self, *message: Any, tag: int | None = None) -> asyncio.Future[Any]:
        """Send (operation, fields...) to this peer. The tag of its own epoch, or `tag`, is inserted after the operation."""
        future: asyncio.Future[Any] = self.world.loop.create_future()
        standing = self.replica.epochs.tag if tag is None else tag
        answer(self.replica, STRANGER, [message[0], standing, *message[1:]], future.set_result)
        return future

    async def plant(self, payload: bytes | None, ballot: bytes, key: bytes = KEY, side: Any = None) -> None:
        """Make only this owner accept a value, as a coordinator that died halfway would leave it."""
        reply = await self.ask(ACCEPT, key, ballot, wrap(payload, b"", OP_ID), side, NO_GATE)
        assert reply == (0,), reply

    def stored(self, key: bytes = KEY) -> Accepted:
        return decode_row(key, self.disk.tables["rows"].get(key))

    def holds(self, key: bytes = KEY) -> bytes | None:
        """The payload on this owner's disk; None also if its row is damaged."""
        try:
            return payload_of(self.stored(key).value)
        except Corrupt:
            return None


@dataclass
class Meddling:
    """Affects certain requests on their arrival: they are lost, late, or `do` is called. `hits` counts them."""

    kinds: Sequence[int]
    sender: Peer | None
    to: Peer | None
    delay_s: float | None
    do: Callable[[], None] | None
    hits: int = 0

    def concerns(self, sender: str, target: str, kind: int) -> bool:
        """Whether this message is one of those to lose or delay."""
        if self.kinds and kind not in self.kinds:
            return False
        return (self.sender is None or self.sender.id == sender) and (self.to is None or self.to.id == target)


class SimPeers:
    """The peers of a scenario, the network between them, and the means to disturb it."""

    def __init__(self, peers: int) -> None:
        self.loop = VirtualLoop(limit_s=900)
        self.story = Story(self.loop.time)
        self.network = SimNetwork(self.loop, random.Random(1), self.story)
        self.network.rule = self._rule
        self.failures: list[str] = []
        self.floor = FLOOR  # the newest level that the earlier release reads
        self.probation_s: float | None = None  # if set, peers that start announce their level
        self._meddlings: list[Meddling] = []
        self.peers = [Peer(self, index + 1) for index in range(peers)]

    async def found(self, *peers: Peer, level: int = READS) -> None:
        """Start these peers, by default all, on an epoch of this format level with all of them as members. Below
        the newest level they run the earlier release, and so keep the level."""
        founders = peers or tuple(self.peers)
        for peer in self.peers if level < READS else ():
            peer.is_earlier = True
            run_earlier_release(peer.replica, self.network, self.floor)
        epoch = replace(ring_of(*(peer.member for peer in founders)), format_level=level)
        await asyncio.gather(*(peer.start(epoch) for peer in founders))

    @property
    def now(self) -> float:
        """The virtual time in seconds."""
        return self.loop.time()

    def ballot(self, offset_us: int = 0, who: int = 15) -> bytes:
        """A ballot that a coordinator could issue `offset_us` from now."""
        return ballot_at(self.peers[0].env.wall_us() + offset_us, who)

    def owners(self, key: bytes) -> list[Peer]:
        """The peers that own a key."""
        by_id = {peer.id: peer for peer in self.peers}
        return [by_id[owner] for owner in self.peers[0].replica.owners_of_row(key).everyone]

    def holding(self, payload: bytes | None, key: bytes = KEY) -> int:
        """The number of disks on which the register has this payload."""
        return sum(peer.holds(key) == payload for peer in self.peers)

    def leap(self) -> None:
        """Set all clocks 400 days ahead. The time follows, but not the cautious time (CLOCK-3)."""
        for peer in self.peers:
            peer.env.clocks.begin(Trusted(peer.env.own_us()))
            peer.env.clocks.known = True
            peer.env.skew_s += 400 * 86_400

    def task_failed(self, name: str, error: BaseException) -> None:
        if not isinstance(error, AtollError):
            self.failures.append(f"{name} ended with {error!r}")

    # disturbing the network

    @contextmanager
    def lost(self, *kinds: int, sender: Peer | None = None, to: Peer | None = None) -> Iterator[Meddling]:
        """Lose requests of these kinds, by default all."""
        with self._meddle(Meddling(kinds, sender, to, -1.0, None)) as meddling:
            yield meddling

    @contextmanager
    def late(
        self, delay_s: float, *kinds: int, sender: Peer | None = None, to: Peer | None = None
    ) -> Iterator[Meddling]:
        """Delay all messages of these kinds, or all messages, between these peers while the `with` block runs."""
        with self._meddle(Meddling(kinds, sender, to, delay_s, None)) as meddling:
            yield meddling

    @contextmanager
    def when(
        self, do: Callable[[], None], *kinds: int, sender: Peer | None = None, to: Peer | None = None
    ) -> Iterator[Meddling]:
        """Call `do` just before a request of these kinds is handled."""
        with self._meddle(Meddling(kinds, sender, to, None, do)) as meddling:
            yield meddling

    @contextmanager
    def _meddle(self, meddling: Meddling) -> Iterator[Meddling]:
        self._meddlings.append(meddling)
        try:
            yield meddling
        finally:
            self._meddlings.remove(meddling)

    def _rule(self, sender: str, target: str, kind: Any) -> float | None:
        """How long to delay this message; None if it is not delayed."""
        delay_s = None
        for meddling in list(self._meddlings):
            if meddling.concerns(sender, target, kind):
                meddling.hits += 1
                delay_s = meddling.delay_s if meddling.delay_s is not None else delay_s
                if meddling.do is not None:
                    meddling.do()
        return delay_s

    def isolate(self, peer: Peer) -> None:
        """Cut off a peer in both directions, until `join_up`."""
        others = [other.id for other in self.peers if other is not peer]
        self.network.cut |= {(peer.id, other) for other in others} | {(other, peer.id) for other in others}

    def silence(self, peer: Peer) -> None:
        """Let requests reach the peer, but lose everything that it sends."""
        self.network.cut |= {(peer.id, other.id) for other in self.peers if other is not peer}

    def join_up(self) -> None:
        self.network.cut.clear()


Scenario = Callable[..., Coroutine[Any, Any, None]]


def simulate(scenario: Scenario, peers: int = 3, *, founded: bool = True, disks: int = 1) -> SimPeers:
    """Run `scenario(world, *world.peers)` to its end, and fail if a task has failed. Each `disks` peers in a row share a
    zone."""
    world = SimPeers(peers)
    for at, peer in enumerate(world.peers):
        peer.member = replace(peer.member, zone=f"zone-{at // disks + 1}")

    async def main() -> None:
        if founded:
            await world.found()
        await scenario(world, *world.peers)

    # Ids and tokens decide which peers own a row, so the same scenario repeats only with the same ones.
    with as_system(), patch("secrets.token_bytes", random.Random(0).randbytes):
        world.loop.run(main())
    assert world.failures == []
    return world


def create(payload: bytes) -> Judge:
    """Create the value if there is none."""

    def judge(current: Current) -> Assign | AtollError:
        return Assign(payload) if current.payload is None else Conflict("it exists")

    return judge


def appended(text: bytes) -> Judge:
    """Append to the value, or create it."""
    return lambda current: Assign((current.payload or b"") + text)


def next_of(number: int) -> Callable[[Epoch], Epoch]:
    """The change from epoch `number` to the same ring with the next number."""
    return lambda base: renumbered(base) if base.number == number else base


async def change_ring(peer: Peer) -> None:
    """Let this peer propose the same ring with the next number."""
    await peer.replica.proposals.propose(next_of(peer.replica.epoch.number))


def tags_of(*peers: Peer) -> list[int]:
    """The epoch tags of these peers."""
    return [peer.replica.tag for peer in peers]


async def error_of(work: Awaitable[Any]) -> AtollError:
    """Return the error that `work` raises. Fail if it raises none."""
    try:
        result = await work
    except AtollError as error:
        return error
    raise AssertionError(f"no error, but {result!r}")


async def stall_repeatedly(env: SimEnv, times: int) -> None:
    """Let a peer run for one second, and pause it for five."""
    for _ in range(times):
        await asyncio.sleep(1.0)
        env.pause()
        await asyncio.sleep(5.0)
        env.resume()
