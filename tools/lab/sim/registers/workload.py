"""Clients that read, write, delete, write conditionally and list, and record every answer exactly.

Every written value is new, so a value that is read identifies its writer. Some values have inline bytes in a side row, which
repeat the value: a value beside the bytes of another one is a fault.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial

from atoll.errors import AtollError, Conflict, NotFound
from peer.replication.keys import OBJECT, Space, gate_key_of
from peer.replication.registers.coordinator import BUDGET_S, Assign, Current, Judge, Keep
from peer.replication.registers.seek import View
from peer.replication.registers.shard_gates import OPEN, gate_passed, gate_payload
from peer.replication.registers.turns import MAX_WAIT_S
from tools.lab.sim.cluster.first_ring import PARTITION_POWER
from tools.lab.sim.cluster.peers import Cluster, NotServing, SimPeer, outcome_of
from tools.lab.sim.judges import linear
from tools.lab.sim.judges.linear import Op
from tools.lab.sim.judges.listing import PageSeen

SPACE = Space(OBJECT, b"bucket-1", 3, PARTITION_POWER)
SIDE_SHARE = 0.25

MIX = {
    linear.GET: 30,
    linear.PUT: 14,
    linear.DELETE: 8,
    linear.PUT_IF_ABSENT: 14,
    linear.PUT_IF_MATCH: 12,
    linear.DELETE_IF_MATCH: 6,
    "list": 8,
}


@dataclass(frozen=True)
class Habits:
    """How the clients behave. `think_s` is the mean pause between two operations of one client."""

    clients: int = 8
    keys: int = 5
    think_s: float = 0.12
    mix: dict[str, int] = field(default_factory=lambda: dict(MIX))
    hot: float = 0.5  # share of operations on the first key


def side_of(value: str) -> bytes:
    """The inline bytes that are stored with a value. They follow from the value, so that a read with the bytes of
    another value is noticed."""
    return value.encode() * 40


def judge_of(kind: str, value: str, expect: str | None, side: bool) -> Judge:
    """The change that a request of this kind asks for, as the object layer would express it. `expect` is the value that
    an if-match requires. With `side` inline bytes are written as well."""
    wanted = Assign(None if "delete" in kind else value.encode(), side_of(value) if side else None)

    def judge(current: Current) -> Assign | type[Keep] | AtollError:
        """The change; Conflict or NotFound if its condition fails; Keep for a plain delete of an absent key."""
        found = None if current.payload is None else current.payload.decode()
        if kind == linear.PUT_IF_ABSENT and found is not None:
            return Conflict("it exists")
        if kind in (linear.PUT_IF_MATCH, linear.DELETE_IF_MATCH):
            if found is None:
                return NotFound("there is nothing to match")
            if found != expect:
                return Conflict("it is something else")
        if kind == linear.DELETE and found is None:
            return Keep
        return wanted

    return judge


class Workload:
    """The clients of one run, and all answers they got."""

    def __init__(self, cluster: Cluster, rng: random.Random, habits: Habits) -> None:
        """Start with empty records. No client runs until `client` is called."""
        self.cluster = cluster
        self.rng = rng
        self.habits = habits
        self.keys = [
            f"k{number}" if number < 2 else f"k{2 + number // 5}/{number}" for number in range(habits.keys)
        ]
        self.history: list[Op] = []
        self.pages: list[PageSeen] = []
        self.torn: list[str] = []
        self.outcomes: Counter[str] = Counter()
        self.completed = 0
        self.stopping = False
        self.generation = 0  # of the bucket's configuration
        self._raising = False
        self._last_seen: dict[str, str] = {}
        self._values = 0
        self._busy: Counter[str] = Counter()  # requests of `use_busy_key` that are under way, by key

    async def open_gates(self) -> None:
        """Raise every gate to the next generation, as the object layer does when it creates a bucket or changes its
        configuration. Requests use the new generation only when all gates have it. Failed changes are retried without
        limit. Returns at once if another call is under way."""
        if self._raising:
            return
        self._raising = True
        generation = self.generation + 1
        payload = gate_payload(OPEN, generation)

        def judge(current: Current) -> Assign | type[Keep]:
            """A request that was frozen may come late, and must not lower the gate (BUCKET-1)."""
            return Keep if current.payload and gate_passed(current.payload) >= generation else Assign(payload)

        for shard in range(SPACE.shards):
            gate_key = gate_key_of(SPACE.prefix(shard))
            while True:
                peer = self._pick_peer()
                try:
                    if peer.replica is None:
                        raise NotServing("down")
                    await peer.request(partial(peer.replica.registers.change, gate_key, judge))
                    break
                except AtollError:
                    await asyncio.sleep(0.05)
        self.generation = generation
        self._raising = False

    async def raise_gates(self) -> None:
        """Raise all gates, then try some puts under the previous generation. One that succeeds is a failure of the run.
        Does nothing if the gates are being raised already."""
        before = self.generation
        await self.open_gates()
        if self.generation == before:
            return
        for key in self.keys[:3]:
            op = await self.operate("late", self._pick_peer(), linear.PUT, key, generation=before)
            self.cluster.story.safeguards["old generation refused"] += op.outcome == linear.FAILED
            if op.outcome == linear.OK:
                self.cluster.failures.append(
                    f"a write of generation {before} passed gates of {before + 1}: {op}"
                )

    async def client(self, name: str) -> None:
        """One client: until `stopping` is set, pause, then run a random operation or listing through a random peer."""
        while not self.stopping:
            await asyncio.sleep(self.rng.expovariate(1 / self.habits.think_s))
            peer = self._pick_peer()
            kind = self.rng.choices(list(self.habits.mix), list(self.habits.mix.values()))[0]
            if kind == "list":
                await self.list_page(name, peer)
            else:
                await self.operate(name, peer, kind, self._pick_key())

    async def use_busy_key(self, client: str, number: int) -> None:
        kind = self.rng.choice((linear.PUT, linear.PUT_IF_MATCH, linear.GET))
        key = self.keys[number % len(self.keys)]
        self._busy[key] += 1
        await self.operate(client, self._pick_peer(), kind, key)
        self._busy[key] -= 1

    def _pick_peer(self) -> SimPeer:
        """A random peer. In most cases it is one that serves, as real clients learn to prefer these."""
        careful = self.rng.random() < 0.9
        return self.cluster.any_serving(self.rng) if careful else self.rng.choice(self.cluster.peers)

    def _pick_key(self) -> str:
        """A random key. The first one is chosen more often."""
        hot = self.rng.random() < self.habits.hot
        return self.keys[0] if hot else self.keys[self.rng.randrange(len(self.keys))]

    async def operate(
        self,
        client: str,
        peer: SimPeer,
        kind: str,
        key: str,
        *,
        expect: str | None = None,
        patience_s: float = 8.0,
        generation: int | None = None,
    ) -> Op:
        """Run one operation on one key through one peer, record it in the history, and return it. An AtollError becomes
        its outcome. Without an answer within `patience_s`, the outcome is UNKNOWN. On a busy key, a client waits
        as long as a peer may (WAITING-1).

        `expect` is the value that an if-match requires, by default the last one that any client read or wrote.
        `generation` is that of the gates, by default the present one.
        """
        loop, replica = self.cluster.loop, peer.replica
        gate = self.generation if generation is None else generation
        self._values += 1
        value = f"v{self._values}" if kind.startswith("put") else None
        if kind in (linear.PUT_IF_MATCH, linear.DELETE_IF_MATCH) and expect is None:
            expect = self._last_seen.get(key, "v0")
        start, outcome, output = loop.time(), linear.OK, None
        try:
            if replica is None:
                raise NotServing(f"{peer.name} is down")
            row_key = SPACE.row_key(key.encode())
            registers = replica.registers
            work: Callable[[], Awaitable[Current]]
            if kind == linear.GET:
                with_side = self.rng.random() < 0.5
                work = lambda: registers.read(row_key, gate=gate, want_side=with_side)  # noqa: E731
            else:
                judge = judge_of(kind, value or "", expect, self.rng.random() < SIDE_SHARE)
                work = lambda: registers.change(row_key, judge, gate=gate)  # noqa: E731
            current = await peer.request(work, MAX_WAIT_S + BUDGET_S if self._busy[key] else patience_s)
            if kind == linear.GET:
                output = self._found(key, current, with_side)
                outcome = linear.OK if output is not None else linear.ABSENT
        except AtollError as error:
            outcome = outcome_of(error)
        op = Op(client, kind, key, start, loop.time(), outcome, value, expect, output)
        return self._record(op)

    def _found(self, key: str, current: Current, with_side: bool) -> str | None:
        """The value that a read returned; None if the key is absent. With `with_side`, side bytes that do not belong to
        the value are recorded in `torn`."""
        if current.payload is None:
            return None
        value = current.payload.decode()
        if current.side is not None and with_side and current.side != side_of(value):
            self.torn.append(f"{key}: value {value} beside {current.side[:8]!r}")
        return value

    def _record(self, op: Op) -> Op:
        """Add an operation to the history and the counters, and return it. If its outcome is OK, a value that it read
        or wrote becomes the key's default for `expect`."""
        self.history.append(op)
        self.outcomes[op.outcome] += 1
        if op.outcome in (linear.OK, linear.ABSENT, linear.MISMATCH):
            self.completed += 1
        if op.outcome == linear.OK and (op.value or op.output):
            self._last_seen[op.key] = op.output or op.value or ""
        if self.cluster.story.keep:
            self.cluster.story.note(op.client, str(op))
        self.cluster.story.bytes(f"{op.kind}{op.key}{op.outcome}{op.output}".encode())
        return op

    async def list_page(self, client: str, peer: SimPeer) -> bool:
        """Request one page of the listing, with a random start and size, and add it to `pages`. Returns False if the
        request failed."""
        loop, replica = self.cluster.loop, peer.replica
        first = "" if self.rng.random() < 0.6 else self.keys[self.rng.randrange(len(self.keys))]
        limit = 1000 if self.rng.random() < 0.5 else self.rng.randint(1, 4)
        view = self.rng.choice((None, View(), View(delimiter=b"/"), View(delimiter=b"/")))
        start, gate = loop.time(), self.generation
        try:
            if replica is None:
                raise NotServing(f"{peer.name} is down")
            scans = replica.scans
            page = await peer.request(lambda: scans.page(SPACE, first.encode(), b"", limit, gate, view=view))
        except AtollError:
            self.outcomes["listing failed"] += 1
            return False
        entries = tuple((key.decode(), payload.decode() or None) for key, payload in page.entries)
        folders = tuple(key[: key.index("/") + 1] for key, value in entries if value is None)
        bound = None if page.bound is None else page.bound.decode()
        seen = PageSeen(client, start, loop.time(), first, None, bound, entries, folders)
        self.pages.append(seen)
        self.completed += 1
        self.outcomes["listing"] += 1
        self.cluster.story.event(client, f"lists from {first!r}: {dict(entries)} up to {bound!r}")
        return True
