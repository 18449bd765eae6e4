"""One seeded run of whole peers: objects of many chunks are put, overwritten, deleted and read while garbage is collected.

Everything under `peer/objects` and `peer/replication` is real; machines, network and clients are simulated, and faults are
drawn as in `registers.world`. Chunks are tiny and drawn from few contents, so that objects share them all the time.

Judged: each key is linearizable (P3), what is read is what was written (P5), no existing object has lost a chunk (P2:
nothing referenced is ever deleted), and at the end the disks hold exactly what the heads name.
"""

import asyncio
import os
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count, islice
from unittest.mock import patch

from blake3 import blake3

from atoll.base.etag import DEFAULT_CHUNK_BYTES
from atoll.errors import AtollError, NotFound
from peer.objects.callers import as_system
from peer.objects.conditions import Conditions
from peer.objects.lifecycle.rules import SETTING, Lifecycle
from peer.objects.notifications import RULES, stored
from peer.replication.chunks import coordinator
from peer.replication.chunks import put as chunk_put
from peer.replication.chunks.store import SMALL_BYTES
from peer.replication.healing import chunksync
from peer.replication.healing.departure import Evicted, Removed
from peer.runtime.object_layer import LayerOptions
from ring.code import LEAST_BYTES
from ring.hashing import partition_of
from ring.members import LEAVING
from tools.lab.sim import limits
from tools.lab.sim.cluster.belief import Belief
from tools.lab.sim.cluster.first_ring import PARTITION_POWER, REPLICAS
from tools.lab.sim.cluster.peers import Cluster, SimPeer
from tools.lab.sim.cluster.releases import founding_of
from tools.lab.sim.faults import codes
from tools.lab.sim.faults.lagging import lag_in_turns
from tools.lab.sim.faults.minority import MinorityNemesis
from tools.lab.sim.faults.nemesis import CHUNK_FAULTS, CLOCK_FAULTS, FAULTS, Climate, Nemesis
from tools.lab.sim.faults.survival import Survival
from tools.lab.sim.judges import linear
from tools.lab.sim.judges.linear import Op
from tools.lab.sim.machine.lines import LONG_QUEUE_S, Lines
from tools.lab.sim.machine.loop import VirtualLoop
from tools.lab.sim.machine.result import Result
from tools.lab.sim.machine.run import end_watchers
from tools.lab.sim.objects import expiry
from tools.lab.sim.objects.clients import CHUNK_BYTES, ObjectRun
from tools.lab.sim.objects.ending import BUCKET, Ending
from tools.lab.sim.objects.margins import Margins
from tools.lab.sim.objects.moving import JOIN_S, move_with_real_periods
from tools.lab.sim.objects.notified import RULE, Receiver
from tools.lab.sim.objects.recreated import Recreated
from tools.lab.sim.objects.uploads import SimUploads
from tools.lab.sim.objects.version_clients import VERSIONED, VersionClients
from tools.lab.sim.objects.whole_peer import Body, Store, StoreOptions
from tools.lab.sim.objects.wholeness import Wholeness

PEERS = range(3, 13)
MACHINES = range(2, 5)
CODED_SHAPES = ((3, 1), (4, 1), (5, 1), (6, 1), (8, 1), (2, 2), (3, 2), (3, 2), (4, 2), (3, 3))
"""(machines, peers on each) of runs with a code."""
HOMES = (
    ((2, 2, 2), 3), ((2, 2, 2), 3), ((2, 2, 2, 2), 3), ((4, 1, 1), 3), ((2, 1, 1), 3),
    ((4, 1, 1), 5), ((2, 2, 2), 5), ((2, 2, 1, 1, 1), 5),
)  # fmt: skip
"""(peers on each machine, replicas) of runs on slow lines."""
SLOW_READS_S = 3600.0
"""What such runs may take longer: in the end every peer reads every key, for up to a minute."""
CALM_S = 600.0
DAY_S = 5.0
SERVING_S = 120.0
EVICT_AFTER_S = 12.0
EVICTING = 0.3
"""The share of seeds in which dead members are removed automatically after that time."""
UNLINKED = 0.15
"""The share of peers that seem to have no open connection, and so sync each chunk (CONFIRM-1)."""
SAMPLING = 0.25
"""The share of seeds with `samples_heads`. No run has enough chunks in one partition for the real threshold."""
CROWDED = 0.5
"""The share of the seeds with small limits that have more keys and parts in the same partitions, and owners that lag."""
CROWD_KEYS, CROWD_PARTS = 16, 9
LEFT_OUT = ("rotten row", "gates raised", "ring upgraded")
WEIGHTS = {name: weight for name, weight in FAULTS.items() if name not in LEFT_OUT} | CHUNK_FAULTS
MIX = {linear.GET: 30, linear.PUT: 30, linear.DELETE: 12, linear.PUT_IF_ABSENT: 8}

Schedule = Callable[["ObjectWorld"], Awaitable[None]]


@dataclass(frozen=True)
class ObjectOptions(StoreOptions):
    """The parameters of a run, except its seed. Times in seconds."""

    peers: int | None = None  # drawn from PEERS
    operations: int = 150
    clients: int = 5
    keys: int = 4
    faulty_s: float = 40.0
    calm_s: float = CALM_S  # after the faults, until everything must be clean
    think_s: float = 0.25
    in_parts: float = 0.2  # the share of puts that are uploads in parts
    expiring: float = 0.3  # the share of seeds in which objects expire after DAY_S, if `day_s` is not given
    wrong_clocks: float = (
        0.3  # the share of seeds in which one machine's clock is far off, and objects expire
    )
    notifying: float = 0.3  # the share of seeds in which a target gets the events of all buckets
    recreating: float = 0.3  # the share of seeds in which an encrypted bucket is deleted and created again
    moving: float = 0.1  # the share of seeds that end with `move_with_real_periods`
    evict_after_s: float | None = None  # None: drawn, for a share of the seeds
    climate: Climate = field(default_factory=lambda: Climate(every_s=1.5, weights=dict(WEIGHTS)))
    versions: float = 0.5
    """The share of operations on a bucket that keeps versions."""
    schedule: Schedule | None = None  # instead of clients and nemesis
    disks: int = 1  # peers on each machine; `peers` then counts machines
    coding: float = 0.5
    """The share of seeds in which an erasure code is set and changed. A schedule has one only with 1."""
    lines: float = 0.25
    """The share of seeds in which the machines are behind slow lines. With `peers` or a schedule, only 1 counts."""
    homes: tuple[tuple[int, ...], int] | None = None  # as in HOMES; instead of `peers` and `disks`
    minority: bool = False
    """Whether faults strike only a minority, so that no request may fail. Use MINORITY."""
    small: float = limits.SMALL
    """The share of seeds with small limits. A schedule has none."""


MINORITY = ObjectOptions(minority=True, wrong_clocks=0.0, purge_s=30.0)


class ObjectWorld(ObjectRun):
    """The parts of one run, wired together."""

    def __init__(self, seed: int, options: ObjectOptions, story: bool = False) -> None:
        """Build the run without starting it. The seed decides what `options` leave open. `story` keeps events as lines."""
        if not options.day_s and options.schedule is None and _drawn(f"expiry {seed}") < options.expiring:
            options = replace(options, day_s=DAY_S)
        if options.expiring and options.schedule is None and _drawn(f"clocks {seed}") < options.wrong_clocks:
            climate = replace(options.climate, weights=options.climate.weights | CLOCK_FAULTS)
            options = replace(
                options, compares_clocks=True, climate=climate, day_s=options.day_s or 4 * DAY_S
            )
        if options.schedule is None and _drawn(f"sampling {seed}") < SAMPLING:
            options = replace(options, samples_heads=True)
        if options.schedule is None and _drawn(f"recreating {seed}") < options.recreating:
            options = replace(options, has_master_key=True)
        self.options: ObjectOptions = options
        limit_s = options.faulty_s + options.calm_s + 300
        super().__init__(seed, VirtualLoop(limit_s, max_turns=20_000_000 + int(2000 * limit_s)), story)
        cluster = self.cluster = self._new_cluster()
        is_judged = cluster.coding or cluster.disks > 1 or cluster.network.lines
        self.margins = Margins(cluster) if is_judged and len(cluster.peers) >= REPLICAS else None
        small = options.small if options.schedule is None else 0.0
        self.limits = limits.draw(self.stream("limits"), small, limits.LIMITS, options.minority)
        self.is_crowded = bool(self.limits) and _drawn(f"crowd {seed}") < CROWDED
        self.cluster.evict_after_s = _evict_after_s(seed, options)
        self.cluster.on_removed = self._on_removed
        self.cluster.on_start = self._on_start
        self.cluster.on_leaving = self._on_leaving
        self.cluster.setup_of = lambda peer: self.options.setup(peer)
        self.nemesis = Nemesis(self.cluster, self.stream("nemesis"), options.climate)
        if options.minority:
            self.nemesis = MinorityNemesis(cluster, self.stream("nemesis"), self._use_busy_key)
            self.nemesis.raise_gates = self._change_settings
        self.nemesis.survival = Survival(self.cluster)
        self.belief = Belief(self.cluster, self.stream("belief"), self._on_news)
        self.expiry.judges_time = options.compares_clocks
        self.receiver: Receiver | None = None
        if options.schedule is None and _drawn(f"notifications {seed}") < options.notifying:
            self.receiver = Receiver(self.stream("receiver"))
        self.uploads = SimUploads(BUCKET, self.cluster, self.stores, self.stream("uploads"), self.named)
        self.keys = [f"k{number}" for number in range(options.keys)]
        self.versions: VersionClients | None = None
        if options.versions:
            switched = options.schedule is None and _drawn(f"versioning {seed}") < 0.5
            self.versions = VersionClients(self, max(2, options.keys // 2), switched=switched)
        self.counts: Counter[str] = Counter()
        self.stopping = False
        if self.is_crowded:
            self._crowd()

    def _crowd(self) -> None:
        """Put all shared chunks into one partition. The versioned bucket keeps its few keys, each with many versions."""
        rng = self.stream("crowded contents")
        drawn = (rng.randbytes(CHUNK_BYTES) for _ in count())
        alike = (content for content in drawn if partition_of(blake3(content).digest(), PARTITION_POWER) == 0)
        self.contents = list(islice(alike, len(self.contents)))
        self.keys = [f"k{number}" for number in range(max(CROWD_KEYS, self.options.keys))]
        self.uploads.max_parts = CROWD_PARTS

    def _new_cluster(self) -> Cluster:
        options, seed = self.options, self.seed
        peers = options.peers or self.stream("size").choice(PEERS if options.disks == 1 else MACHINES)
        is_drawn = options.schedule is None
        coding = _drawn(f"coding {seed}") < options.coding and (is_drawn or options.coding == 1)
        is_slow = options.lines == 1 or (
            is_drawn and not options.peers and _drawn(f"lines {seed}") < options.lines
        )
        disks, homes = options.disks, options.homes
        if options.peers is None and disks == 1 and is_slow:
            homes = homes or self.stream("shape").choice(HOMES)
        elif options.peers is None and disks == 1 and coding:
            peers, disks = self.stream("shape").choice(CODED_SHAPES)
        shape, replicas = homes or ((), REPLICAS)
        cluster = Cluster(self, peers, CHUNK_BYTES, disks, shape)
        cluster.replicas, cluster.coding = replicas, coding and len(cluster.peers) >= REPLICAS
        if is_drawn:
            cluster.founding = founding_of(seed, minority=options.minority)
        if is_slow:
            self.loop.limit_s += SLOW_READS_S
            lines = cluster.network.lines = Lines(self.loop, self.stream("lines"), cluster.zones)
            if options.minority:
                lines.widen()
            self.story.faults.update({
                "slow lines": 1, "long queues": int(lines.queue_s == LONG_QUEUE_S), "lossy lines": int(lines.loss > 0),
                "unmeasured lines": int(not lines.is_measured),
            })  # fmt: skip
        return cluster

    def _on_start(self, peer: SimPeer) -> None:
        """A peer has started: create its `Store`. The counters of its former one are added to the totals."""
        self._collect(peer)
        is_mixed = self.options.schedule is None and not self.options.minority
        if is_mixed and _drawn(f"earlier {self.seed} {peer.name}") < UNLINKED:
            self.cluster.network.unlinked.add(peer.id)
        store = Store(peer, self._layer_options(peer), samples_heads=self.options.samples_heads)
        self.stores[peer.name] = store
        self.expiry.watch(peer.name, store.layer.upkeep)
        if self.receiver is not None:
            self.receiver.stand_in(store.layer.targets)
        if self.margins is not None:
            self.margins.watch(peer, store.chunks)
            self.margins.watch_attempts(store.healing.attempts)

    def _layer_options(self, peer: SimPeer) -> LayerOptions:
        return self.options.layer(peer)

    def _on_leaving(self, peer: SimPeer, why: Removed) -> None:
        """Record a failure if a machine of the cluster leaves with the only good copy of a chunk that a head names."""
        cluster = self.cluster
        if (alone := Survival(cluster).last_copies(peer)) and peer in cluster.peers:
            self.problems.append(f"P6 broken: {peer.name} left with the only copy of {alone} chunks")
        if self.margins is not None and not (
            isinstance(why, Evicted) or peer.removed or cluster.evict_after_s
        ):
            self.margins.leaves(peer)

    def _on_news(self, peer: SimPeer, other: SimPeer, state: str) -> None:
        """Tell the healing service of `peer` that `other` is "alive" or "dead". Does nothing if `peer` is down."""
        store = self.stores.get(peer.name)
        if store is not None and peer.env is not None:
            peer.env.post(lambda: store.healing.heard(other.id, state, other.starts))

    def _on_removed(self, peer: SimPeer) -> None:
        """If the peer was evicted, that is, removed although it was not leaving, start its machine again, under a new
        id and with its chunks."""
        if peer.evicted:
            again = self.cluster.readmit(peer)
            self.story.fault("evicted peer returns", again.name, f"is {peer.name} as another peer")
            again.start()

    def _collect(self, peer: SimPeer) -> None:
        """Remove the peer's store from `stores`, if it has one, and add its counters to the totals."""
        store = self.stores.pop(peer.name, None)
        if store is not None:
            self.counts.update(store.counts())

    def run(self) -> Result:
        """Run the simulation and check its history. Crashed, Deadlock, Stuck and failed assertions are returned in
        `problems`; any other error is raised."""
        # On slow lines, copies go by bulk transfer if they would at their real size.
        small_bytes = (
            SMALL_BYTES * CHUNK_BYTES // DEFAULT_CHUNK_BYTES if self.cluster.network.lines else SMALL_BYTES
        )
        # A read looks for the fragments of a former code only if the chunk is long enough to have been coded.
        least_bytes = codes.LEAST_BYTES if self.cluster.coding else LEAST_BYTES
        many, sample = (2, 1) if self.options.samples_heads else (chunksync.MANY, chunksync.SAMPLE)
        with (
            as_system(),
            limits.shrunk(self.limits, self.reached, self.story),
            patch.object(os, "urandom", self.stream("encryption keys").randbytes),
            patch.object(chunk_put, "SMALL_BYTES", small_bytes),
            patch.object(coordinator, "LEAST_BYTES", least_bytes),
            patch.multiple(chunksync, MANY=many, SAMPLE=sample),
        ):
            self.simulate(self._main())
        for peer in self.cluster.peers:
            self._collect(peer)
            self.cluster.collect(peer)
        self.problems += self.expiry.problems
        self._judge()
        completed = sum(self.outcomes[name] for name in (linear.OK, linear.ABSENT, linear.MISMATCH))
        return self.result(completed, self.outcomes, self.counts, self.cluster.counts)

    async def _main(self) -> None:
        """Set up cluster and buckets, run the workload, end all faults, then do the final reads and checks."""
        await self.cluster.found()
        gossip = self.loop.create_task(self.belief.run(), name="gossip")
        watchers = [gossip]
        if self.margins is not None:
            wholeness = Wholeness(self.cluster, self.stores, self.margins)
            watchers.append(self.loop.create_task(wholeness.run(), name="status"))
        await self._create_bucket()
        if self.versions is not None:
            await self.versions.create_bucket(self.cluster.peers[0])
            await self._configure(VERSIONED, expiry.rules_of_versions())
        await (self._work_under_faults() if self.options.schedule is None else self.options.schedule(self))
        await self.nemesis.calm()
        self.story.event("world", "all faults are over")
        self._restart_rotten()
        await self.cluster.until_serving(SERVING_S)
        await self.nemesis.fill_seats()
        await self.cluster.until_serving(SERVING_S)
        await asyncio.sleep(6.0)  # longer than any deadline and any delayed message
        if self.options.schedule is None and _drawn(f"last move {self.seed}") < self.options.moving:
            # A leaving peer waits until the garbage among its fragments is collected, which would then take five minutes.
            await self.nemesis.until(self._none_is_leaving, JOIN_S)
            await move_with_real_periods(self, self._delete_during_a_move)
        await self._check_the_end()
        end_watchers(watchers)

    def _none_is_leaving(self) -> bool:
        epoch = self.cluster.newest()
        return epoch is not None and all(member.state != LEAVING for member in epoch.members)

    async def _delete_during_a_move(self) -> None:
        cluster = self.cluster
        for key in self.keys:
            await self.operate("mover", cluster.any_serving(self.rng), linear.PUT, key, chunks=3)
        await asyncio.sleep(self.rng.uniform(0.0, 30.0))
        await self.nemesis.peer_joins()
        await cluster.until_serving(JOIN_S)
        self.story.fault("deletions during a move", "world", "with the real periods of the workers")
        for key in self.keys:
            await asyncio.sleep(self.rng.expovariate(2.0))
            if self.rng.random() < 0.8:  # the final reads check the others
                await self.operate("mover", cluster.any_serving(self.rng), linear.DELETE, key)

    async def _check_the_end(self) -> None:
        """Read everything through every peer, and wait until the disks are clean."""
        for peer in self.cluster.staying():
            for key in self.keys:
                await self.operate("final", peer, linear.GET, key)
        await self.uploads.end()
        if self.versions is not None:
            await self.versions.uploads.end()
        ending = Ending(self.cluster, self.stores)
        clean = await self._until_clean(ending)
        if self.versions is not None:
            try:
                standing = await ending.standing(VERSIONED)
            except AtollError:
                if clean:  # otherwise a problem says already what is wrong with the disks
                    raise
            else:
                await self.versions.read_all(standing)

    def _restart_rotten(self) -> None:
        """Restart the running machines on which the row of a chunk was damaged: only a start finds the bytes that no
        row names any more."""
        assert self.nemesis.survival is not None
        for peer in self.cluster.peers:
            if peer.name in self.nemesis.survival.rotten and peer.running:
                peer.restart()

    async def _work_under_faults(self) -> None:
        """Run clients and faults for at least `faulty_s`, and until `operations` requests have ended, failed ones
        included. Then begin no more faults, and wait until the clients have stopped. Faults under way go on."""
        recreated = Recreated(self) if self.options.has_master_key and self.options.recreating else None
        if recreated is not None:
            await recreated.prepare()
        if self.cluster.coding and _drawn(f"code at first {self.seed}") < 0.7:
            await self.nemesis.code_changes()
        clients = [self.loop.create_task(self._client(f"c{n}")) for n in range(self.options.clients)]
        if recreated is not None:
            clients.append(self.loop.create_task(recreated.work(lambda: self.stopping)))
        nemesis = self.loop.create_task(self.nemesis.run())
        lagging = None
        if self.is_crowded and not self.options.minority:
            lagging = self.loop.create_task(lag_in_turns(self.cluster, self.stream("lagging")))
        until_s = self.loop.time() + self.options.faulty_s
        while self.loop.time() < until_s or self.outcomes.total() < self.options.operations:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(max(0.1, self.options.faulty_s / 10_000))
        if lagging is not None:
            lagging.cancel()
        self.stopping = True
        self.nemesis.running = False
        await asyncio.gather(nemesis, *clients)

    async def _create_bucket(self) -> None:
        """Create the bucket with the run's lifecycle and notification rules, retrying until that succeeds."""
        peer = self.cluster.peers[0]
        while True:
            try:
                await peer.request(lambda: self.stores[peer.name].objects.buckets.create(BUCKET, shards=3))
                return await self._configure(BUCKET, expiry.rules())
            except AtollError:
                await asyncio.sleep(0.1)

    async def _configure(self, bucket: str, rules: Lifecycle) -> None:
        """Give the bucket these lifecycle rules if objects expire, and have it notify the run's target if there is one."""
        peer = self.cluster.peers[0]
        objects = self.stores[peer.name].objects

        async def notify() -> None:
            known = await objects.buckets.find(bucket)
            await objects.buckets.set_more(known, RULES, stored([RULE]), obeyed=True)

        if self.options.day_s:
            await peer.request(lambda: objects.settings.set(bucket, SETTING, rules.encode()))
        if self.receiver is not None:
            await peer.request(notify)

    async def _until_clean(self, ending: Ending) -> bool:
        """Wait until `ending` finds no differences, and return True. After `calm_s`, add a problem and return False:
        healing must end without an operator (P7)."""
        calm_s = self.options.calm_s
        until_s = self.loop.time() + calm_s
        while wrong := await ending.differences():
            if self.loop.time() > until_s:
                self.problems.append(
                    f"P7 not clean {calm_s:.0f} s after the last fault: {'; '.join(wrong[:4])}"
                )
                return False
            await asyncio.sleep(max(2.0, calm_s / 300))
        self.counts["clean after, s"] += int(self.loop.time() - until_s + calm_s)
        return True

    # --- clients

    async def _client(self, name: str) -> None:
        """One client: after random pauses it sends random operations to random peers, serving ones if there are any,
        until `stopping` is set."""
        while not self.stopping:
            await asyncio.sleep(self.rng.expovariate(1 / self.options.think_s))
            peer = self.cluster.any_serving(self.rng)
            if self.versions is not None and self.rng.random() < self.options.versions:
                await self.versions.operate(name, peer)
                continue
            kind = self.rng.choices(list(MIX), list(MIX.values()))[0]
            await self.operate(name, peer, kind, self.keys[self.rng.randrange(len(self.keys))])

    async def _use_busy_key(self, client: str, number: int) -> None:
        peer, chunks = self.cluster.any_serving(self.rng), self.rng.randrange(2)
        if self.versions is None or number % 2:
            kind = self.rng.choice((linear.PUT, linear.PUT, linear.GET, linear.DELETE))
            await self.operate(client, peer, kind, self.keys[0], chunks)
        elif self.rng.random() < 0.5:
            await self.versions.put(client, peer, "v0", chunks=chunks)
        else:
            await self.versions.operate(client, peer, "v0")

    async def _change_settings(self) -> None:
        """Change a bucket's rights, which raises its gates."""
        bucket = BUCKET if self.versions is None else self.rng.choice((BUCKET, VERSIONED))
        peer, rights = self.cluster.any_serving(self.rng), {"note": str(self.rng.random())}
        await self.ask("operator", peer, bucket, lambda store: store.objects.rights.change(bucket, rights))

    async def operate(
        self, client: str, peer: SimPeer, kind: str, key: str, chunks: int | None = None
    ) -> None:
        """Run one operation on one key through one peer, and record it in the history. `kind` is a key of MIX.
        `chunks`: the number of shared chunks in a put. The share `in_parts` of the puts are multipart uploads, which
        use random peers instead of `peer`. A few puts fail on purpose, also in a schedule."""
        value = self.new_value(chunks) if kind.startswith("put") else None
        start_s, output = self.loop.time(), None

        async def work(store: Store) -> str | None:
            """Do the get, delete or put. Only a get that finds an object returns something: the name of its value."""
            if kind == linear.GET:
                return await self._get(store, key)
            if kind == linear.DELETE:
                await store.objects.delete(BUCKET, key.encode())
            else:
                await self._put(store, kind, key, value or "")
            return None

        if kind.startswith("put") and self.rng.random() < self.options.in_parts:
            put = partial(
                self.uploads.put, key.encode(), self.values[value or ""], value or "", _conditions(kind)
            )
            outcome, _, _ = await self.outcome(client, "several peers", key, put)
        else:
            outcome, output, _ = await self.ask(client, peer, key, work)
        if kind == linear.GET and outcome == linear.OK and output is None:
            outcome = linear.ABSENT
        op = Op(client, kind, key, start_s, self.loop.time(), outcome, value, None, output)
        self.history.append(op)
        self.story.bytes(f"{op.kind}{op.key}{op.outcome}{op.output}".encode())
        self.story.note(client, str(op))

    async def _put(self, store: Store, kind: str, key: str, value: str) -> None:
        """Put a value. In some cases the size is not announced, or the body ends too early."""
        data = self.values[value]
        size = len(data) if self.rng.random() < 0.7 else None
        body = self.body(value)
        if self.rng.random() < 0.05:
            body, size = Body(data[: len(data) // 2], self.rng), len(data)  # ends too early
        await store.objects.put(
            BUCKET, key.encode(), body, size=size, content_type=value, conditions=_conditions(kind)
        )

    async def _get(self, store: Store, key: str) -> str | None:
        """Read the object completely, and check its bytes (`read_whole`). Returns the name of its value; None if there
        is no object."""
        try:
            found = await store.objects.find(BUCKET, key.encode())
        except NotFound:
            return None
        await self.read_whole(store, found)
        return found.head.content_type

    def _judge(self) -> None:
        """Check the history of every key, the versions and the notifications. Findings are added to `problems`. If a
        key's history is undecided, that is the only finding."""
        try:
            verdicts = linear.check([*self.history, *self.expiry.operations])
        except linear.Undecided as error:
            self.problems.append(f"undecided: {error}")
            return
        self.problems += [f"P3 broken at {key}: {v.explain()}" for key, v in verdicts.items() if not v.ok]
        if self.versions is not None:
            self.problems += self.versions.judge()
        if self.receiver is not None:
            self.problems += self.receiver.judge(self.history)


def _conditions(kind: str) -> Conditions | None:
    """`If-None-Match: *` for PUT_IF_ABSENT; None for every other kind."""
    return Conditions(if_none_match=frozenset("*")) if kind == linear.PUT_IF_ABSENT else None


def _evict_after_s(seed: int, options: ObjectOptions) -> float:
    """Seconds after which dead members are removed automatically in this run; 0: never."""
    if options.evict_after_s is not None or options.schedule is not None:
        return options.evict_after_s or 0.0
    return EVICT_AFTER_S if _drawn(f"eviction {seed}") < EVICTING else 0.0


def _drawn(what: str) -> float:
    """A number between 0 and 1 that depends only on `what`."""
    return random.Random(what).random()


def run_object_seed(seed: int, options: ObjectOptions | None = None, story: bool = False) -> Result:
    """Run one seed. Crashed, Deadlock, Stuck and failed assertions are returned in `problems`. With `story` the result
    has the events as `lines`."""
    return ObjectWorld(seed, options or ObjectOptions(), story).run()
