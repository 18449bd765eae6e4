"""A cluster of simulated peers, to which clients send requests. Each runs on a machine that can be made to fail."""

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from math import inf
from typing import Any

import msgpack

from atoll.errors import AtollError, Conflict, NotFound, Unavailable, UnknownOutcome
from peer.network.membership.addressbook import Address
from peer.replication.healing.departure import Evicted, Removed
from peer.replication.healing.service import HealingOptions
from peer.replication.replica import Replica
from peer.runtime import dispatch, join
from peer.runtime.core import Core
from ring.epoch import Epoch
from ring.members import LEAVING
from tools.lab.sim.cluster import releases, spell
from tools.lab.sim.cluster.first_ring import REPLICAS, founding_epoch, member
from tools.lab.sim.judges import linear
from tools.lab.sim.machine.host import REGISTERS_ONLY, PeerMachine, Setup
from tools.lab.sim.machine.network import SimNetwork, Weather
from tools.lab.sim.machine.run import Run

CLIENT_DELAY_S = 0.0005
BAD_START_S = 10.0
RESTART_S = 0.5  # until a supervisor repeats a start that has failed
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


def outcome_of(error: AtollError) -> str:
    """The outcome of `linear` that the error of a request stands for."""
    if isinstance(error, UnknownOutcome | Gone):
        return linear.UNKNOWN
    if isinstance(error, NotFound):
        return linear.ABSENT
    contended = error.code == "ConditionalRequestConflict"
    return linear.MISMATCH if isinstance(error, Conflict) and not contended else linear.FAILED


class SimPeer(PeerMachine):
    """A machine of a `Cluster`, to which clients send requests. Its member id never changes."""

    def __init__(self, cluster: Cluster, index: int, zone: str) -> None:
        super().__init__(cluster.run, cluster.network, index)
        self.cluster = cluster
        self.member = replace(member(index), zone=zone)
        self.refused = ""
        self.removed = False  # removed from the ring for good
        self.evicted = False  # removed automatically, while it was dead
        # It once ran on an old copy of its disk, so others may refuse it on the right one, too.
        self.doubtful = False
        self.destroyed: set[bytes] = set()
        """The keys of the references that faults have destroyed on its disk."""
        self._requests: dict[asyncio.Future[Any], None] = {}

    def remembers(self, other: str) -> int:
        """The highest boot of member `other` that this machine has durably recorded; 0 if none."""
        kept = self.disk.kept(b"boots")
        return (
            max((boot for member, boot, *_ in msgpack.unpackb(kept) if member == other), default=0)
            if kept
            else 0
        )

    def _setup(self) -> Setup:
        return self.cluster.setup_of(self)

    def _built(self, core: Core) -> None:
        self.refused = ""
        if self.cluster.founding != releases.CURRENT:
            releases.draw_release(core.replica, self.network, self.rng, self.cluster.founding.floor)
        self.cluster.on_start(self)
        self.run.story.event(self.name, f"starts, boot {core.replica.identity.boot}")

    def _seeds(self) -> list[Address]:
        """The peers that serve, in a random order; all others if none does."""
        others = [peer for peer in self.cluster.peers if peer is not self]
        seeds = [peer for peer in others if peer.serving] or others
        return [peer.address for peer in self.rng.sample(seeds, len(seeds))]

    @property
    def address(self) -> Address:
        return self.member.host, self.member.peer_port

    def machine_at(self, address: Address) -> SimPeer | None:
        return next((peer for peer in self.cluster.peers if peer.address == address), None)

    def confirmed(self) -> None:
        super().confirmed()
        self.run.story.event(self.name, "serves")

    def _task_failed(self, name: str, error: BaseException) -> None:
        if not isinstance(error, AtollError):  # that is the answer to some request
            super()._task_failed(name, error)

    def _start_failed(self, error: AtollError) -> None:
        story = self.run.story
        if isinstance(error, join.LeftOut | Removed):
            story.safeguards["came back removed"] += 1
            self.removed, self.evicted = True, isinstance(error, join.LeftOut)
            return self.stop("removed from the ring while it was away")
        story.note(self.name, f"cannot start: {error}")
        self.network.died(self.id)
        self.live_core.env.call_later(RESTART_S, self._start_again)
        return None

    def _start_again(self) -> None:
        self.crash()
        self.start(self.founding)

    def end(self, error: AtollError) -> None:
        story = self.run.story
        if isinstance(error, Removed):
            self.cluster.on_leaving(self, error)
            self.removed, self.evicted = True, isinstance(error, Evicted)
        elif self.serving:
            story.safeguards["amnesia detected late"] += 1
            story.event(self.name, "stops: it turns out to run on an old disk")
        else:
            story.safeguards["amnesia detected"] += 1
            story.event(self.name, "is refused: its disk is older than what the others have seen of it")
        self.stop(str(error))

    def stop(self, why: str) -> None:
        """Set `refused` to `why`, and end the process in the next turn of the loop, like `crash`. If its peer was
        removed from the ring, the machine leaves the cluster."""
        self.refused = why
        self.run.story.note(self.name, f"stops: {why}")
        env = self.env

        def end() -> None:
            """Crash the process, unless it has ended already. Take a removed peer out of the cluster, and report that."""
            if self.env is env:
                self.crash()
            if self.removed and self in self.cluster.peers:
                self.cluster.peers.remove(self)
                self.cluster.on_removed(self)

        self.cluster.loop.call_soon(end)

    def crash(self) -> None:
        """Also add the counters of the process to the cluster's, and fail its open requests with Gone."""
        self.cluster.collect(self)
        super().crash()
        requests, self._requests = self._requests, {}
        for answer in requests:
            if not answer.done():
                answer.set_exception(Gone("the connection broke"))

    @property
    def has_requests(self) -> bool:
        """Whether a client waits for its answer."""
        return bool(self._requests)

    async def request(self, work: Callable[[], Awaitable[Any]], patience_s: float = 8.0) -> Any:
        """Run a client's request on this peer and return its result. Raises the AtollError of `work`; NotServing,
        without beginning `work`, if the peer does not serve; Gone if the peer crashes or does not answer within
        `patience_s`. A timeout does not cancel `work`."""
        begun_s = self.cluster.loop.time()
        try:
            result = await self._request(work, patience_s)
        except NotServing:
            raise
        except AtollError as error:
            self.cluster.on_answer(self, begun_s, error)
            raise
        self.cluster.on_answer(self, begun_s, None)
        return result

    async def _request(self, work: Callable[[], Awaitable[Any]], patience_s: float = 8.0) -> Any:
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

    async def change_ring(self, change: Callable[[Epoch], Epoch]) -> Epoch:
        """Ask this peer, which must be running, for a change of the ring. Raises like `request`."""
        epoch: Epoch = await self._request(partial(self.live_replica.change_ring, change))
        return epoch

    def believes_alive(self, other: str) -> bool:
        """Whether member `other` runs, is not paused, and is reached, directly or through a third peer. Pairs in
        `doubted` are believed dead in any case."""
        up = {peer.id for peer in self.cluster.peers if peer.awake}
        doubted = (self.id, other) in self.network.doubted
        return not doubted and other in up and self.network.connects(self.id, other, up)

    def _handler(self, replica: Replica) -> Callable[[str, list[Any], Callable[[Any], None]], None]:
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
        self, run: Run, peers: int, chunk_bytes: int = 4 << 20, disks: int = 1, shape: Sequence[int] = ()
    ) -> None:
        """Create the network and the machines. `chunk_bytes` is the chunk size of the ring that `found` makes. With
        `disks`, each of `peers` is a zone of so many. `shape`, the size of each zone, replaces both."""
        shape = shape or [disks] * peers
        self.disks = max(shape, default=disks)
        self.replicas = REPLICAS  # with which it is founded
        self.run = run
        self.loop, self.story, self.failures = run.loop, run.story, run.problems
        self.chunk_bytes = chunk_bytes
        self.network = SimNetwork(run.loop, run.stream("network"), run.story)
        self.founding = releases.CURRENT
        self.evict_after_s = 0.0  # seconds after which a dead member is removed automatically; 0: never
        # Whether anti-entropy runs; directed schedules need differences that it would repair.
        self.sweeping = True
        self.clients_repeat = True  # whether they may send a request again before it has failed
        self.coding = False  # whether an erasure code may be set
        self.least_parity = REPLICAS - 1  # the fewest losses that a whole chunk was meant to survive so far
        self.names: dict[str, str] = {}
        self.zones: dict[str, str] = {}
        self.peers: list[SimPeer] = []
        for number, size in enumerate(shape, 1):
            for _ in range(size):
                self.add(f"zone-{number}")
        self.counts: Counter[str] = Counter()
        self.setup_of: Callable[[SimPeer], Setup] = self._with_registers_only
        self.on_start: Callable[[SimPeer], None] = lambda peer: None
        """Called for each new process, once its core exists and before anything runs."""
        self.on_leaving: Callable[[SimPeer, Removed], None] = lambda *_: None
        """Called when a running peer learns of its removal, before it ends."""
        self.on_removed: Callable[[SimPeer], None] = lambda peer: None
        """Called for each peer that finds out that it is no longer in the ring, and ends."""
        self.on_answer: Callable[[SimPeer, float, AtollError | None], None] = lambda *_: None
        """Called at the end of each client's request, with its peer, its start and its error."""

    def _with_registers_only(self, peer: SimPeer) -> Setup:
        # Some peers list from their rows for a while, beside others that do not.
        delays_s = REGISTERS_ONLY | {"worker index": peer.rng.choice((0.0, 0.0, 0.0, 5.0))}
        if not self.sweeping:
            delays_s["worker anti-entropy"] = inf
        if not self.evict_after_s:
            delays_s["worker eviction"] = inf
        return Setup(HealingOptions(evict_after_s=self.evict_after_s), holds_chunks=False, delays_s=delays_s)

    def add(self, zone: str = "") -> SimPeer:
        """Add a machine with an empty disk. By default each `disks` in a row share a zone."""
        peer = SimPeer(self, len(self.names) + 1, zone or f"zone-{len(self.names) // self.disks + 1}")
        self.names[peer.id], self.zones[peer.id] = peer.name, peer.member.zone
        self.peers.append(peer)
        return peer

    def newest(self) -> Epoch | None:
        """The newest epoch that a running peer has; None if no running peer has one."""
        epochs = [peer.replica.epochs.current for peer in self.peers if peer.replica is not None]
        return max(
            (epoch for epoch in epochs if epoch is not None), key=lambda epoch: epoch.order, default=None
        )

    @property
    def epoch(self) -> Epoch:
        """The newest epoch, where a running peer must have one."""
        newest = self.newest()
        assert newest is not None
        return newest

    def members(self) -> list[SimPeer]:
        """The machines that the newest epoch contains; in a joint epoch only the new members count."""
        newest = self.newest()
        return [peer for peer in self.peers if newest and newest.member(peer.id) is not None]

    def staying(self) -> list[SimPeer]:
        """The members that were not asked to leave. The others may stop at any time, even after the faults."""
        newest = self.newest()
        leaving = {member.id for member in newest.members if member.state == LEAVING} if newest else set()
        return [peer for peer in self.members() if peer.id not in leaving]

    def is_out(self, peer: SimPeer) -> bool:
        """Whether the newest epoch is final and does not have this peer."""
        return self.whole and self.epoch.member(peer.id) is None

    def any_serving(self, rng: random.Random) -> SimPeer:
        """A random machine; one that serves, if there is any."""
        return rng.choice([peer for peer in self.peers if peer.serving] or self.peers)

    @property
    def whole(self) -> bool:
        """Whether no change of the ring is under way, as far as the running peers know. False if no running peer has an
        epoch."""
        newest = self.newest()
        return newest is not None and newest.kind == "final"

    @property
    def ready(self) -> bool:
        """Whether all peers serve, and no change of the ring is under way."""
        return all(peer.serving for peer in self.peers) and self.whole

    async def until_serving(
        self, most_s: float, excused: Callable[[SimPeer], bool] = lambda _: False
    ) -> bool:
        """After the faults, wait until the ring is final and all peers serve that are not `excused`. After `most_s`, add
        a failure and return False. Peers join one after another, so that time begins anew whenever the ring grows."""
        largest, until_s = 0, self.loop.time() + most_s
        while True:
            if (epoch := self.newest()) is not None and len(epoch.everybody) > largest:
                largest, until_s = len(epoch.everybody), self.loop.time() + most_s
            expected = (peer for peer in self.peers if not excused(peer))
            down = [f"{peer.name} ({peer.refused or 'starting'})" for peer in expected if not peer.serving]
            if not down and self.whole:
                return True
            await asyncio.sleep(0.1)
            if self.loop.time() > until_s:
                late = ", ".join(down) or "the ring"
                self.failures.append(f"not serving {most_s:.0f} s after the last fault or join: {late}")
                return False

    async def found(self) -> None:
        """Found the ring on the first peer, and let the others join through any peer. In most runs the network is bad
        at first, for up to BAD_START_S. Returns when all peers serve and the epoch is final."""
        if self.network.rng.random() < 0.7:
            self.network.weather = Weather(loss=0.15, duplicate=0.1, straggle=0.2, straggle_s=0.5)
        epoch = founding_epoch(self.peers[0].member, replicas=self.replicas)
        self.peers[0].start(replace(epoch, chunk_bytes=self.chunk_bytes, format_level=self.founding.level))
        for peer in self.peers[1:]:
            peer.start()
        until = self.loop.time() + BAD_START_S
        while not self.ready:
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

    def lose(self, peer: SimPeer) -> None:
        """Crash a machine for good. The ring is not told."""
        peer.crash()
        peer.removed = True
        self.peers.remove(peer)

    def collect(self, peer: SimPeer) -> None:
        """Add the counters of the peer's process, if it has one, to `counts`. A second call counts them again."""
        if peer.core is None:
            return
        replica, healing = peer.core.replica, peer.core.healing
        for name, count in (*replica.registers.counts.items(), *replica.scans.counts.items()):
            self.counts[name] += count
        self.counts["partitions or rows merged"] += healing.transition.done
        for name in ("settled", "discarded"):
            self.counts[f"partitions or rows {name}"] += healing.transition.detail[name]
        for name, word in EVICTIONS.items():
            self.counts[word] += healing.eviction.detail[name]
        self.counts["bound extensions"] += replica.acceptor.promises.extensions
        self.counts["damaged rows met"] += replica.acceptor.damaged


def links_between(ones: Iterable[SimPeer], others: Sequence[SimPeer]) -> set[tuple[str, str]]:
    """The links from each of `ones` to each of `others` that is not among them, and back, as `SimNetwork.cut` has them."""
    ids = {one.id for one in ones}
    pairs = {(one, other.id) for one in ids for other in others if other.id not in ids}
    return pairs | {(other, one) for one, other in pairs}
