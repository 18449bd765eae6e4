"""A cluster of simulated peers: each is a real Replica on a simulated machine that can be made to fail.

A `SimPeer` is a machine: its disk and its clock outlive the processes that are started on it. What the process of a real
peer does around its Replica is done here in the same order: start, wait for the identity to be confirmed, serve, and stop
for good if its disk turns out to be an old copy.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any

import msgpack

from peer.errors import AtollError, Conflict, Full, Unavailable
from peer.jobs.workers import Workers
from peer.replication import meta
from peer.replication.agreement.identity import Amnesia
from peer.replication.agreement.levels import READS
from peer.replication.healing.antientropy import AntiEntropy
from peer.replication.healing.departure import Departure, Removed
from peer.replication.healing.eviction import Eviction
from peer.replication.healing.indexing import Indexing
from peer.replication.healing.transition import Transition
from peer.replication.hints import Hints
from peer.replication.messages import EPOCH_GET
from peer.replication.quorum import Round
from peer.replication.replica import Listeners, Replica
from peer.runtime import dispatch
from ring.changes import joined
from ring.epoch import Epoch
from ring.members import LEAVING
from tools.lab.sim import spell
from tools.lab.sim.disk import DiskTraits, SimDisk, SimRows
from tools.lab.sim.env import SimEnv
from tools.lab.sim.founding import REPLICAS, founding_epoch, member
from tools.lab.sim.loop import VirtualLoop
from tools.lab.sim.network import SimNetwork, Weather
from tools.lab.sim.story import Story

CLIENT_DELAY_S = 0.0005
BAD_START_S = 10.0
EVICTIONS = {
    "removed": "removed by itself",
    "held_back": "removal held back",
    "restarts": "dead counted anew",
    "answered": "dead answered",
}
"""Counters of the workers that remove dead members -> the names of these safeguards in the totals."""


class NotServing(Unavailable):
    """No process serves there: the peer is stopped, starting or refused. The request had no effect."""


class Gone(Unavailable):
    """The connection broke, or no answer came in time. The request may have taken effect or not."""


class SimPeer:
    """One machine, and the process that runs on it now, if there is one. `name` is for stories, `id` for protocols."""

    def __init__(self, cluster: Cluster, index: int, zone: str) -> None:
        """Make machine number `index`, with an empty disk and a clock that is off by up to 0.1 s. No process runs yet."""
        self.cluster = cluster
        self.member = replace(member(index), zone=zone)
        self.name = self.member.name
        self.rng = random.Random(f"machine {cluster.seed} {index}")
        self.disk = SimDisk()
        self.traits = DiskTraits()
        self.skew_s = (self.rng.random() - 0.5) * 0.2
        self.starts = 0
        self.env: SimEnv | None = None
        self.rows: SimRows | None = None
        self.replica: Replica | None = None
        self.serving = False
        self.refused = ""
        self.hints: Hints | None = None
        self.on_epoch: Callable[[Epoch], None] = lambda _: None
        """Called with each new epoch that the process installs."""
        self.transition: Transition | None = None
        self.eviction: Eviction | None = None
        self.removed = False  # removed from the ring for good
        self.evicted = False  # removed automatically, while it was dead
        # It once ran on an old copy of its disk, so others may refuse it on the right one, too.
        self.doubtful = False
        self.destroyed: set[bytes] = set()
        """The keys of the references that faults have destroyed on its disk."""
        self._requests: dict[asyncio.Future[Any], None] = {}

    @property
    def id(self) -> str:
        """The machine's member id, which never changes."""
        return self.member.id

    def remembers(self, other: str) -> int:
        """The highest boot of member `other` that this machine has durably recorded; 0 if none."""
        kept = self.disk.kept(b"boots")
        return (
            max((boot for member, boot, *_ in msgpack.unpackb(kept) if member == other), default=0)
            if kept
            else 0
        )

    @property
    def running(self) -> bool:
        """Whether the peer has a process, even one that is paused or does not serve yet."""
        return self.env is not None

    def start(self, founding: Epoch | None = None) -> None:
        """Start a process on this machine's disk. None may be running. Returns before it serves. `founding` is the
        first epoch of a new ring; without it a peer that has no epoch joins. Raises Corrupt if a row of the meta table
        is damaged."""
        assert self.env is None, f"{self.name} runs already"
        cluster = self.cluster
        self.starts += 1
        self.refused = ""
        env = SimEnv(cluster.loop, self.name, f"{cluster.seed} {self.name} {self.starts}", self.skew_s)
        env.on_task_failure = lambda name, error: cluster.task_failed(self, name, error)
        self.env = env
        self.rows = SimRows(self.disk, env, self.rng, cluster.story, self.traits)
        meta.check(self.rows)
        link = cluster.network.link(self.id, env)
        listeners = Listeners(
            lambda epoch: self.on_epoch(epoch), lambda error: cluster.stop_outdated(self, error), self._missed
        )
        replica = Replica(env, link, self.rows, self.id, listeners)
        self.replica = replica
        cluster.on_start(self)
        cluster.story.event(self.name, f"starts, boot {replica.identity.boot}")
        env.spawn(self._live(env, replica, founding), "life")

    def _missed(self, member_id: str, row_key: bytes, ballot: bytes) -> None:
        """Record a hint that a member missed a write, if this process keeps hints."""
        if self.hints is not None:
            self.hints.missed(member_id, row_key, ballot)

    async def _live(self, env: SimEnv, replica: Replica, founding: Epoch | None) -> None:
        """Found, join or rejoin the ring, have the identity confirmed, then serve and, if the cluster `heals`, start
        the workers. Ends the process if its disk is an old copy, or if the ring has removed the peer meanwhile. The
        peer checks for its removal only if eviction is on or it was leaving."""
        cluster = self.cluster
        while True:
            try:
                await replica.begin()
                if founding is not None:
                    await replica.epochs.install(founding)
                break
            except (Full, Unavailable):  # a real process would end here, and be started again
                await env.sleep(0.5)
        cluster.network.attach(self.id, env, self._watched(replica))
        asked = was_leaving(replica)
        if (cluster.evict_after_s or asked) and await was_removed(env, replica):
            cluster.story.safeguards["came back removed"] += 1
            self.removed, self.evicted = True, not asked
            return self.stop("removed from the ring while it was away")
        while replica.epochs.current is None:
            await self._join(env, replica)
        try:
            await replica.confirm()
        except Amnesia as error:
            cluster.story.event(
                self.name, "is refused: its disk is older than what the others have seen of it"
            )
            cluster.story.safeguards["amnesia detected"] += 1
            return self.stop(str(error))
        cluster.story.event(self.name, "serves")
        self.serving = True
        cluster.on_serving(self)
        if cluster.heals:
            self._heal(env, replica)
        return None

    def _heal(self, env: SimEnv, replica: Replica) -> None:
        """Start the transition worker, anti-entropy if the cluster is `sweeping`, and eviction if it has
        `evict_after_s`. Replaces `on_epoch` with a listener that wakes the first two and watches for this peer's
        removal."""
        assert self.rows is not None
        workers = Workers(env, replica.notes, replica.throttle)
        transition = Transition(replica, self.rows, lambda gone: 0)
        sweep = AntiEntropy(
            env, replica.me, replica.copies, lambda: replica.epochs.current, replica.may_be_alive
        )
        departure = Departure(replica, self._removed)
        workers.add(transition)
        indexing = Indexing(
            replica, self.rows
        )  # some peers list from their rows for a while, beside others that do not
        env.call_later(self.rng.choice((0.0, 0.0, 0.0, 5.0)), partial(workers.add, indexing))
        if self.cluster.sweeping:
            workers.add(sweep)
        self.transition = transition
        if self.cluster.evict_after_s:
            view = partial(believes_alive, self.cluster, self.id)
            self.eviction = Eviction(replica, view, self.cluster.evict_after_s)
            workers.add(self.eviction)

        def changed(epoch: Epoch) -> None:
            """Wake the transition and anti-entropy, and let `departure` check whether the epoch removes this peer."""
            transition.wake()
            sweep.wake()
            departure.ring_changed(epoch)

        self.on_epoch = changed
        changed(replica.epoch)

    async def _join(self, env: SimEnv, replica: Replica) -> None:
        """Ask a random serving peer for admission, and install the epoch that contains this peer. If that fails,
        returns after a short back-off, so that the caller can retry."""
        seeds = [peer for peer in self.cluster.peers if peer is not self and peer.serving]
        try:
            if not seeds:
                raise NotServing("no seed is up")
            seed = seeds[self.rng.randrange(len(seeds))]
            seed_replica = seed.replica
            assert seed_replica is not None
            epoch = await seed.request(
                lambda: seed_replica.change_ring(lambda base: joined(base, self.member))
            )
            await replica.epochs.install(epoch)
        except Conflict as error:
            self.cluster.story.safeguards["change refused"] += 1
            self.cluster.story.note(self.name, f"is not admitted yet: {error}")
            await env.sleep(0.2 + 0.3 * self.rng.random())
        except AtollError:
            await env.sleep(0.2 + 0.2 * self.rng.random())

    def _removed(self, why: Removed) -> None:
        """Mark the peer as removed from the ring, and `stop` it."""
        self.removed = True
        self.stop("removed from the ring")

    def stop(self, why: str) -> None:
        """Set `refused` to `why`, and end the process in the next turn of the loop, like `crash`. If its peer was
        removed from the ring, the machine leaves the cluster."""
        self.refused = why
        env = self.env

        def end() -> None:
            """Crash the process, unless it has ended already. Take a removed peer out of the cluster, and report that."""
            if self.env is env and env is not None:
                self.crash()
            if self.removed and self in self.cluster.peers:
                self.cluster.peers.remove(self)
                self.cluster.on_removed(self)

        self.cluster.loop.call_soon(end)

    def crash(self) -> None:
        """End the process as in a power loss: queued commits are lost, and one that is being written may survive. Its
        counters are added to the cluster's, and its open requests fail with Gone. A process must be running."""
        assert self.env is not None and self.rows is not None
        self.cluster.collect(self)
        self.env.kill()
        self.rows.crash()
        self.cluster.network.died(self.id)
        self.env = self.rows = self.replica = self.hints = self.transition = self.eviction = None
        self.on_epoch = lambda _: None
        self.serving = False
        requests, self._requests = self._requests, {}
        for answer in requests:
            if not answer.done():
                answer.set_exception(Gone("the connection broke"))

    async def request(self, work: Callable[[], Awaitable[Any]], patience_s: float = 8.0) -> Any:
        """Run a client's request on this peer and return its result. Raises the AtollError of `work`; NotServing,
        without beginning `work`, if the peer does not serve; Gone if the peer crashes or does not answer within
        `patience_s`. A timeout does not cancel `work`."""
        loop, env = self.cluster.loop, self.env
        await asyncio.sleep(CLIENT_DELAY_S)
        if env is None or env.dead or not self.serving or self.env is not env:
            raise NotServing(f"{self.name} does not serve")
        answer: asyncio.Future[Any] = loop.create_future()
        self._requests[answer] = None

        async def run() -> None:
            """Do `work`, and pass its result or AtollError to `settle` after CLIENT_DELAY_S."""
            try:
                result, error = await work(), None
            except AtollError as caught:
                result, error = None, caught
            loop.call_later(CLIENT_DELAY_S, settle, result, error)

        def settle(result: Any, error: AtollError | None) -> None:
            """End the request with `error`, or else with `result`, unless it has ended already."""
            self._requests.pop(answer, None)
            if not answer.done():
                answer.set_exception(error) if error is not None else answer.set_result(result)

        env.post(lambda: env.spawn(run(), "request"))
        timer = loop.call_later(patience_s, settle, None, Gone("no answer in time"))
        try:
            return await answer
        finally:
            timer.cancel()

    def _watched(self, replica: Replica) -> Callable[[str, list[Any], Callable[[Any], None]], None]:
        """The replica's message handler, wrapped to count refusals (`spell.REFUSALS`) and delayed answers to
        `spell.READS` as safeguards in the story. If the story keeps `details`, replies other than errors also become
        lines."""
        story, safeguards = self.cluster.story, self.cluster.story.safeguards
        names = self.cluster.names

        def handle(sender: str, message: list[Any], reply: Callable[[Any], None]) -> None:
            """Let the replica answer a request. Count it if it is one of `spell.READS` and gets no answer at once."""
            answered = False

            def watch(answer: Any) -> None:
                """Pass the answer on to `reply`; first count a refusal, and note the answer if the story keeps details."""
                nonlocal answered
                answered = True
                if isinstance(answer, AtollError):
                    return reply(answer)
                name = spell.REFUSALS.get(answer[0])
                if name is not None:
                    safeguards[name] += 1
                if story.details:
                    story.note(
                        self.name,
                        f"    answers {names.get(sender, sender)}'s {spell.request(message)}: {spell.reply(answer)}",
                    )
                return reply(answer)

            dispatch.answer(replica, sender, message, watch)
            if not answered and message[0] in spell.READS:
                safeguards["answer waited for a commit"] += 1

        return handle


class Cluster:
    """All machines of one run. It begins with `peers` machines that do not run yet; `found` starts them."""

    def __init__(
        self, loop: VirtualLoop, story: Story, seed: int, peers: int,
        chunk_bytes: int = 4 << 20, disks: int = 1,
    ) -> None:  # fmt: skip
        """Create the network and the machines. `chunk_bytes` is the chunk size of the ring that `found` makes. With
        `disks`, each of `peers` is a zone of so many."""
        self.disks = disks
        self.loop = loop
        self.chunk_bytes = chunk_bytes
        self.story = story
        self.seed = seed
        self.network = SimNetwork(loop, random.Random(f"network {seed}"), story)
        self.level = READS  # with which it is founded
        self.heals = True  # peers run the workers that heal registers
        self.evict_after_s = 0.0  # seconds after which a dead member is removed automatically; 0: never
        # Whether anti-entropy runs; directed schedules need differences that it would repair.
        self.sweeping = True
        self.coding = False  # whether an erasure code may be set
        self.least_parity = REPLICAS - 1  # the fewest losses that a whole chunk was meant to survive so far
        self.names: dict[str, str] = {}
        self.peers: list[SimPeer] = []
        for _ in range(peers * disks):
            self.add()
        self.failures: list[str] = []
        self.counts: Counter[str] = Counter()
        self.on_start: Callable[[SimPeer], None] = lambda peer: None
        """Called for each new process, once its replica exists and before anything runs."""
        self.on_removed: Callable[[SimPeer], None] = lambda peer: None
        """Called for each peer that finds out that it is no longer in the ring, and ends."""
        self.on_serving: Callable[[SimPeer], None] = lambda peer: None
        """Called for each process that begins to serve."""

    def add(self, zone: str = "") -> SimPeer:
        """Add a machine with an empty disk. By default each `disks` in a row share a zone."""
        peer = SimPeer(self, len(self.names) + 1, zone or f"zone-{len(self.names) // self.disks + 1}")
        self.names[peer.id] = peer.name
        self.peers.append(peer)
        return peer

    def newest(self) -> Epoch | None:
        """The newest epoch that a running peer has; None if no running peer has one."""
        epochs = [peer.replica.epochs.current for peer in self.peers if peer.replica is not None]
        return max(
            (epoch for epoch in epochs if epoch is not None), key=lambda epoch: epoch.order, default=None
        )

    @property
    def whole(self) -> bool:
        """Whether no change of the ring is under way, as far as the running peers know. False if no running peer has an
        epoch."""
        newest = self.newest()
        return newest is not None and newest.kind == "final"

    async def found(self) -> None:
        """Found the ring on the first peer, and let the others join through any peer. In most runs the network is bad
        at first, for up to BAD_START_S. Returns when all peers serve and the epoch is final."""
        if self.network.rng.random() < 0.7:
            self.network.weather = Weather(loss=0.15, duplicate=0.1, straggle=0.2, straggle_s=0.5)
        self.peers[0].start(
            replace(founding_epoch(self.peers[0].member, self.chunk_bytes), format_level=self.level)
        )
        for peer in self.peers[1:]:
            peer.start()
        until = self.loop.time() + BAD_START_S
        while not (all(peer.serving for peer in self.peers) and self.whole):
            if self.loop.time() > until:
                self.network.weather = Weather()
            await asyncio.sleep(0.05)
        self.network.weather = Weather()

    def readmit(self, gone: SimPeer) -> SimPeer:
        """Add and return a new machine with a new member id and the chunk bytes of `gone`, but no rows. The caller
        starts it."""
        peer = self.add(gone.member.zone if self.disks > 1 else "")
        peer.disk.extents, peer.disk.sums = dict(gone.disk.extents), dict(gone.disk.sums)
        peer.disk.newest_segment = gone.disk.newest_segment
        return peer

    def by_id(self, member_id: str) -> SimPeer:
        """The machine with this member id. Raises StopIteration if it is not, or no longer, in `peers`."""
        return next(peer for peer in self.peers if peer.id == member_id)

    def stop_outdated(self, peer: SimPeer, error: Amnesia) -> None:
        """A serving peer has learned from others that its disk is an old copy. Stop it."""
        self.story.safeguards["amnesia detected late"] += 1
        self.story.event(peer.name, "stops: it turns out to run on an old disk")
        peer.stop(str(error))

    def task_failed(self, peer: SimPeer, name: str, error: BaseException) -> None:
        """Record a task's error as a failure of the run. An AtollError is ignored: it is the answer to some request."""
        if not isinstance(error, AtollError):
            self.failures.append(f"{peer.name}: task {name} ended with {error!r}")

    def collect(self, peer: SimPeer) -> None:
        """Add the counters of the peer's process, if it has one, to `counts`. A second call counts them again."""
        replica = peer.replica
        if replica is None:
            return
        for name, count in (*replica.registers.counts.items(), *replica.scans.counts.items()):
            self.counts[name] += count
        if peer.transition is not None:
            self.counts["partitions or rows merged"] += peer.transition.done
            for name in ("settled", "discarded"):
                self.counts[f"partitions or rows {name}"] += peer.transition.detail[name]
        if peer.eviction is not None:
            for name, word in EVICTIONS.items():
                self.counts[word] += peer.eviction.detail[name]
        self.counts["bound extensions"] += replica.acceptor.promises.extensions
        self.counts["damaged rows met"] += replica.acceptor.damaged


def believes_alive(cluster: Cluster, viewer: str, other: str) -> bool:
    """Whether `viewer` believes `other` alive: `other` runs, is not paused, and the two reach each other, directly or
    through a third peer. Pairs in `doubted` are believed dead in any case."""
    if (viewer, other) in cluster.network.doubted:
        return False
    up = {peer.id for peer in cluster.peers if peer.env is not None and not peer.env.paused}
    cut = cluster.network.cut

    def linked(one: str, two: str) -> bool:
        """Whether the link between two members is cut in neither direction."""
        return (one, two) not in cut and (two, one) not in cut

    thirds = up - {viewer, other}
    return other in up and (
        linked(viewer, other) or any(linked(viewer, third) and linked(third, other) for third in thirds)
    )


def was_leaving(replica: Replica) -> bool:
    """Whether a starting peer is leaving the ring, according to the epoch on its own disk."""
    epoch = replica.epochs.current
    me = epoch.member(replica.me) if epoch is not None else None
    return me is not None and me.state == LEAVING


async def was_removed(env: SimEnv, replica: Replica) -> bool:
    """Whether a starting peer is no longer in the ring, according to the first member that answers. False if none
    answers, or if that member's epoch is joint."""
    epoch = replica.epochs.current
    for other in epoch.everybody if epoch is not None else ():
        ask = Round(env, replica.send, (EPOCH_GET, 0), 1, 1.0)
        if other.id != replica.me and await ask.start([other.id]):
            newest = Epoch.decode(ask.oks[0][1][1])
            return newest.kind == "final" and newest.member(replica.me) is None
    return False
