"""What goes wrong in a run: a nemesis draws random faults from the seed, each of which lasts for a random time.

Safety must hold whatever happens, so any number of faults may overlap. Two things are avoided because such a run would prove
nothing: a cluster that never works (so each fault ends), and losses beyond the promise (so at most one machine at a time may
run on a wrong disk or have a damaged row, P2).
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from peer.replication.registers.index import INDEX_TABLE
from ring.changes import upgraded
from ring.levels import READS
from tools.lab.sim.cluster.first_ring import REPLICAS
from tools.lab.sim.cluster.peers import Cluster, SimPeer, links_between
from tools.lab.sim.faults.codes import CODE_FAULTS, CodeFaults
from tools.lab.sim.faults.zones import LINE_FAULTS, MACHINE_FAULTS
from tools.lab.sim.machine.disk import DiskTraits
from tools.lab.sim.machine.motor import gossip
from tools.lab.sim.machine.network import Weather

FAULTS = {
    "bad weather": 16,
    "stragglers": 4,
    "partition": 14,
    "one-way cut": 8,
    "reset": 8,
    "crash": 16,
    "crash beside a pause": 6,
    "power loss": 4,
    "pause": 12,
    "clock jump": 6,
    "slow disks": 5,
    "full disk": 4,
    "short queue": 5,
    "false suspicion": 5,
    "old disk": 4,
    "rotten row": 3,
    "damaged index": 6,
    "ring upgraded": 6,
    "gates raised": 4,
    "peer joins": 5,
    "peer drains": 5,
    "peer removed": 4,
    "peer replaced": 4,
    "change aborted": 4,
}
AWAY = {"peer stays away": 14, "peer held for dead": 8}
"""Additional faults where dead members are removed automatically."""
CHUNK_FAULTS = {"rotten chunk": 6, "rotten rows": 6, "lost rows of chunks": 1, "sleeping disks": 3}
"""Additional faults where the peers store chunks."""
CLOCK_FAULTS = {"clock jump": 0, "wrong clock": 16}
"""Where the peers compare their clocks, and only one may be wrong."""


BETWEEN_PEERS = ("partition", "one-way cut", "reset", "false suspicion")


@dataclass(frozen=True)
class Climate:
    """How often faults begin (mean seconds between two), how long they last, and how likely each kind is."""

    every_s: float = 0.8
    scale: float = 1.0  # multiplies how long faults last
    weights: dict[str, int] = field(default_factory=lambda: dict(FAULTS))


class Nemesis(CodeFaults):
    """Begins random faults while `running`. `calm` ends all of them. A fault is the method of its name: "one-way cut" is
    `one_way_cut`."""

    def __init__(self, cluster: Cluster, rng: random.Random, climate: Climate) -> None:
        """`climate` sets which faults occur, how often and for how long. None begins before `run`."""
        super().__init__(cluster, rng, climate.scale)
        self.climate = climate
        self.running = True
        self.raise_gates: Callable[[], Awaitable[None]] | None = None
        self._wrong_zone = ""
        self._tasks: set[asyncio.Task[None]] = set()

    def _weights(self) -> dict[str, int]:
        """The climate's weights, with the faults that this cluster adds or cannot have."""
        alone = len(self.cluster.peers) == 1
        drawn = {k: w for k, w in self.climate.weights.items() if not (alone and k in BETWEEN_PEERS)}
        drawn |= AWAY if self.cluster.evict_after_s and "peer removed" in drawn else {}
        drawn |= MACHINE_FAULTS if self.cluster.disks > 1 else {}
        drawn |= LINE_FAULTS if self.cluster.network.lines else {}
        drawn |= CODE_FAULTS if self.cluster.coding else {}
        return drawn

    async def run(self) -> None:
        """While `running`, start random faults at random intervals. Each is a task, so faults can overlap."""
        drawn = self._weights()
        kinds, weights = list(drawn), list(drawn.values())
        actions = {kind: getattr(self, kind.replace(" ", "_").replace("-", "_")) for kind in kinds}
        while self.running:
            await asyncio.sleep(self.rng.expovariate(1 / self.climate.every_s))
            if not self.running:
                return
            kind = self.rng.choices(kinds, weights)[0]
            task = self.cluster.loop.create_task(actions[kind](), name=f"fault {kind}")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def calm(self) -> None:
        """Begin no more faults, cut short what `_mend` repairs, and wait until all faults have ended: the network
        works, and all machines run on their own disks. Wrong clocks and damaged data remain."""
        self.running = False
        while self._tasks:
            self._mend()  # a fault may wait for a change of the ring, which needs a majority
            await asyncio.wait(self._tasks, timeout=1.0)
        self._mend()

    def _mend(self) -> None:
        """Repair the network, let full disks take writes again, resume paused peers and start stopped ones. A machine
        that another fault is swapping or removing (`wrong_disk`) is not started."""
        self.cluster.network.heal()
        for peer in self.cluster.peers:
            peer.disk.full = peer.disk.at_floor = False
            peer.resume()
            if not peer.running and not self.holds_back(peer):
                peer.start()

    # --- the network

    async def bad_weather(self) -> None:
        """For a while the network has a random delay, and random rates of loss, duplication and reordering, which may
        be 0."""
        rng = self.rng
        weather = Weather(
            delay_s=rng.choice([0.0002, 0.001, 0.01, 0.05]),
            loss=rng.choice([0, 0.02, 0.1, 0.25]),
            duplicate=rng.choice([0, 0.05, 0.3]),
            straggle=rng.choice([0, 0.02, 0.1, 0.3]),
            straggle_s=rng.choice([0.05, 0.5, 3.0]),
        )
        await self._weather("bad weather", weather)

    async def stragglers(self) -> None:
        """For a while about a third of the messages are up to two seconds late, so that they may arrive after a crash
        and a restart."""
        await self._weather("stragglers", Weather(straggle=0.35, straggle_s=2.0))

    async def _weather(self, fault: str, mine: Weather) -> None:
        """Make the network as unreliable as `mine` for a random time, or until other weather replaces it."""
        network = self.cluster.network
        network.weather = mine
        self.note(fault, None, str(mine))
        await asyncio.sleep(0.3 + self.short_s(6))
        if network.weather is mine:
            network.weather = Weather()

    async def partition(self) -> None:
        """Split the peers into two groups that cannot reach each other, for a random time."""
        peers = self.cluster.peers[:]
        self.rng.shuffle(peers)
        split = self.rng.randint(1, len(peers) - 1)
        names = " ".join(p.name for p in peers[:split]) + " | " + " ".join(p.name for p in peers[split:])
        await self._cut("partition", links_between(peers[:split], peers), names)

    async def one_way_cut(self) -> None:
        """Cut the link between two random peers in one direction, for a random time."""
        one, other = self.rng.sample(self.cluster.peers, 2)
        await self._cut("one-way cut", {(one.id, other.id)}, f"{one.name} -> {other.name}")

    async def _cut(self, fault: str, cut: set[tuple[str, str]], text: str) -> None:
        """Cut these directed links for a random time. Then restore them, even those that another fault has cut, too."""
        network = self.cluster.network
        self.note(fault, None, text)
        network.cut |= cut
        await asyncio.sleep(0.1 + self.short_s(6))
        network.cut -= cut
        self.cluster.story.event("world", f"{fault} over: {text}")

    async def reset(self) -> None:
        """Break the connection between two random peers once. That counts as a fault only if it breaks a call."""
        one, other = self.rng.sample(self.cluster.peers, 2)
        broken = self.cluster.network.reset(one.id, other.id)
        if broken:
            self.note("reset", None, f"{one.name} - {other.name}, {broken} calls broken")

    async def false_suspicion(self) -> None:
        """For a random time one peer believes another one dead, whether or not it is."""
        one, other = self.rng.sample(self.cluster.peers, 2)
        self.note("false suspicion", one, f"believes {other.name} dead")
        self.cluster.network.doubted.add((one.id, other.id))
        await asyncio.sleep(self.short_s(5))
        self.cluster.network.doubted.discard((one.id, other.id))

    # --- machines

    async def crash(self) -> None:
        """Crash a random peer, if it runs, and start it again after a random time (`revive`)."""
        peer = self.peer()
        if peer.running:
            self.note("crash", peer, "loses what was not durable")
            peer.crash()
            await self._start_after(peer, self.short_s(4))

    async def power_loss(self) -> None:
        """Crash all running peers at once, and start each again after a random time (`revive`)."""
        up = [peer for peer in self.cluster.peers if peer.running]
        self.note("power loss", None, "every machine at once")
        for peer in up:
            peer.crash()
        await asyncio.gather(*(self._start_after(peer, self.short_s(2)) for peer in up))

    async def _start_after(self, peer: SimPeer, delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        self.revive(peer)

    async def pause(self, most_s: float = 6.0) -> None:
        """Pause the process of a random peer for a random time, then resume it. The time is at most `most_s`,
        multiplied by the scale of the climate. Does nothing if that peer is stopped or paused already."""
        peer = self.peer()
        if peer.env is None or peer.env.paused:
            return
        env = peer.env
        self.note("pause", peer, "stands still")
        env.pause()
        await asyncio.sleep(self.short_s(most_s))
        if not env.dead:
            self.cluster.story.event(peer.name, "goes on")
            env.resume()

    async def crash_beside_a_pause(self) -> None:
        """Pause up to two random peers and crash up to one, perhaps one of these, at the same time. So coordinators may
        pause between their two rounds, while an owner forgets what was not durable."""
        await asyncio.gather(self.pause(3.0), self.pause(3.0), self.crash())

    async def clock_jump(self) -> None:
        """Move the wall clock of a random machine forward or back by up to an hour, for good."""
        peer = self.peer()
        jump_s = self.rng.choice([-1, 1]) * self.rng.choice([0.01, 1, 60, 3600])
        self.note("clock jump", peer, f"{jump_s:+} s")
        peer.skew_s += jump_s

    async def wrong_clock(self) -> None:
        """Set the clock of one machine, always the same, to the right time or far from it, with or without a restart."""
        zone = self._wrong_zone = self._wrong_zone or self.peer().member.zone
        days, restarts = self.rng.choice([0, 8, 400, 400, -400]), self.rng.random() < 0.5
        for peer in self.cluster.peers:
            if peer.member.zone == zone:
                self.note("wrong clock", peer, f"{days:+} days")
                peer.skew_s = days * 86_400.0
                if restarts and peer.running and not self.holds_back(peer):
                    peer.restart()

    # --- disks

    async def slow_disks(self) -> None:
        """Make each disk slow for a random time, with a probability of 0.7. In half of the cases a `power_loss`
        follows, and the disks stay slow until that is over."""
        slow = [peer for peer in self.cluster.peers if self.rng.random() < 0.7]
        self.note("slow disks", None, " ".join(peer.name for peer in slow))
        for peer in slow:
            peer.traits.stall, peer.traits.stall_s, peer.traits.cold = 0.7, 0.5, 0.7
        await asyncio.sleep(0.2 + self.short_s(3))
        if self.rng.random() < 0.5:
            await self.power_loss()
        for peer in slow:
            peer.traits.stall, peer.traits.stall_s, peer.traits.cold = 0.01, 0.2, 0.0

    async def sleeping_disks(self) -> None:
        """Let most disks spin down, and gossip their flags until all spin again. Some need half a minute for that."""
        now, most_s = self.cluster.loop.time, self.rng.choice([3.0, 3.0, 8.0, 30.0])
        peers = [one for one in self.cluster.peers if not one.traits.motor.may_sleep(now())]
        peers = [one for one in peers if self.rng.random() < 0.8]
        self.note("sleeping disks", None, " ".join(peer.name for peer in peers))
        motors, ids = [peer.traits.motor for peer in peers], [peer.id for peer in peers]
        for motor in motors:
            motor.spin_down(most_s * self.rng.uniform(0.5, 1.0), cached=self.rng.random() < 0.5)
        while True:
            replicas = [peer.replica for peer in self.cluster.peers if peer.replica is not None]
            gossip(dict(zip(ids, motors, strict=True)), replicas, now())
            if not any(motor.may_sleep(now()) for motor in motors):
                return
            for motor in () if self.running else motors:
                motor.wait_s(now())
            await asyncio.sleep(self.rng.random())

    async def full_disk(self) -> None:
        """Make a random peer's disk full for a short time."""
        peer = self.peer()
        self.note("full disk", peer, "no room for anything")
        disk = peer.disk  # the machine may have another disk by then
        disk.full = True
        await asyncio.sleep(self.short_s(3))
        disk.full = False

    async def short_queue(self) -> None:
        """For a while limit a random peer's commit queue to a few batches, perhaps to none, so that it may refuse
        writes."""
        peer = self.peer()
        soft = self.rng.choice([0, 1, 2, 4])
        hard = soft + self.rng.choice([0, 1, 2, 8])
        self.note("short queue", peer, f"{soft} writes may wait, {hard} at most")
        peer.traits.queue_soft, peer.traits.queue_hard = soft, hard
        await asyncio.sleep(0.1 + self.short_s(3))
        peer.traits.queue_soft, peer.traits.queue_hard = DiskTraits.queue_soft, DiskTraits.queue_hard

    async def old_disk(self) -> None:
        """Start a random peer on an old copy of its disk, and then on the right disk again. It is a failure of the run
        if the peer serves on the copy, except under the control "no_amnesia_check". Does nothing unless the peer runs
        and a machine may lose data now (`may_lose`).

        The copy is used only once all other peers have durably recorded a later start of the peer; otherwise none could
        know that it is old. If that takes too long, the peer is only restarted. After the copy the others may refuse
        the peer on the right disk, too. So it is marked `doubtful`, and `may_lose` is false while it is in the cluster.
        """
        peer = self.peer()
        if not self.may_lose() or not peer.running:
            return
        self.wrong_disk = peer.name
        backup, starts = peer.disk.copy(), peer.starts
        await asyncio.sleep(0.5 + self.short_s(4))
        if peer.starts == starts:
            peer.restart()
            await self.until(lambda: peer.serving, 5)
        await self.until(lambda: self._start_is_known(peer) or not peer.running, 10)
        confirmed = peer.serving and peer.starts > starts and self._start_is_known(peer)
        peer.crash()
        if confirmed:
            right, peer.disk = peer.disk, backup
            self.note("old disk", peer, "comes back on a copy of its disk from an earlier start")
            for _ in range(self.rng.randint(1, 3)):
                await asyncio.sleep(self.short_s(1))
                peer.start()
                await self.until(lambda: bool(peer.refused) and not peer.running, 0.5 + self.short_s(6))
                if peer.serving:
                    self.cluster.failures.append(
                        f"{peer.name} was let vote on an old copy of its disk at {self.cluster.loop.time():.3f}"
                    )
                peer.crash()
            peer.disk = right
            peer.doubtful = True
        self.wrong_disk = None
        await self._start_after(peer, 0.0)

    def _start_is_known(self, peer: SimPeer) -> bool:
        """Whether all other machines have durably recorded the peer's current start. False if the peer has no process."""
        others = (other for other in self.cluster.peers if other is not peer)
        boot = peer.replica.identity.boot if peer.replica is not None else 0
        return boot > 0 and all(other.remembers(peer.id) >= boot for other in others)

    async def rotten_row(self) -> None:
        """Flip a bit of one register on a random machine, if it has one. Does nothing unless a machine may lose data
        now. Afterwards `may_lose` is false for the rest of the run, as a second damaged copy could be the last good
        one."""
        peer = self.peer()
        if not self.may_lose():
            return
        self.rotten = True
        key = peer.disk.corrupt(self.rng, "rows")
        if key is not None:
            self.note("rotten row", peer, f"a bit of row {key!r} flipped")

    async def damaged_index(self) -> None:
        """Flip a bit of an entry in a random machine's index of keys, or lose the entry. A loss cannot be seen there, so
        it strikes only an entry that three owners have alike, while the ring is whole."""
        peer, newest = self.peer(), self.cluster.newest()
        table = peer.disk.tables[INDEX_TABLE]
        if not table or newest is None:
            return
        key = self.rng.choice(table.keys())
        members = [other for other in self.cluster.peers if newest.member(other.id) and not other.doubtful]
        alike = sum(other.disk.tables[INDEX_TABLE].get(key) == table[key] for other in members)
        if self.rng.random() < 0.5 and alike >= REPLICAS and self.cluster.whole and self.may_lose():
            del table[key]
            self.note("damaged index", peer, f"lost the entry of {key!r}")
        else:
            self.note("damaged index", peer, f"a bit of {peer.disk.corrupt(self.rng, INDEX_TABLE)!r} flipped")

    async def ring_upgraded(self) -> None:
        """Raise the format level by hand, which races with the peers that do it by themselves."""
        newest = self.cluster.newest()
        if newest is not None and newest.format_level < READS:
            self.note("ring upgraded", None, f"to format level {READS}")
            await self.change(lambda base: upgraded(base, READS))

    async def rotten_chunk(self) -> None:
        """On a random machine, flip a bit of a chunk that has a good copy elsewhere, if there is one. Does nothing in
        runs without chunks, or while `wrong_disk` is set."""
        peer = self.peer()
        if self.survival is not None and self.wrong_disk is None:
            extent = self.survival.rot_chunk(peer, self.rng)
            if extent is not None:
                self.note("rotten chunk", peer, f"a bit of {extent} flipped")

    async def rotten_rows(self) -> None:
        """On a random machine, flip a bit in one row of registers, inline bytes, chunks or references, if
        `Survival.rot_row` allows it. Does nothing in runs without chunks, without a `spare` machine, or while
        `wrong_disk` is set."""
        tables = ["rows", "side", "chunks", "refs", *["fragments", "fragment_refs"] * 2 * self.cluster.coding]
        peer, table = self.peer(), self.rng.choice(tables)
        if self.survival is not None and self.spare and self.wrong_disk is None:
            key = self.survival.rot_row(peer, table, self.rng)
            if key is not None:
                self.note("rotten rows", peer, f"a bit of {key!r} of {table} flipped")

    async def lost_rows_of_chunks(self) -> None:
        """Crash a random machine, delete all its rows of chunks and references, and start it again (`_start_after`). It
        has to learn from its segments what it holds. Does nothing unless that machine runs, the cluster would survive
        its loss, and `wrong_disk` is None."""
        peer = self.peer()
        if self.spare and peer.running and self.wrong_disk is None and self.survives(peer):
            self.note("lost rows of chunks", peer, "and restarts")
            peer.crash()
            assert self.survival is not None
            self.survival.lose_rows(peer)
            await self._start_after(peer, self.short_s(2))

    async def gates_raised(self) -> None:
        """Call `raise_gates`, if it is set, to simulate a change of the bucket's configuration while requests are under
        way."""
        if self.raise_gates is not None:
            self.note("gates raised", None, "to the next generation")
            await self.raise_gates()
