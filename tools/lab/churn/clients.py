"""A light load during the faults: one counter in each partition, which only grows.

The counters give every partition data, so that changes of the ring take two epochs and new owners merge. At the end a
counter must include every acknowledged increment and no failed one. Increments of unknown outcome may be included or not.
"""

import asyncio
import random
from collections import Counter
from collections.abc import Coroutine
from typing import Any

from atoll.errors import AtollError, UnknownOutcome
from peer.replication.keys import SYSTEM, partition_in, shard_prefix
from peer.replication.registers.coordinator import Assign, Current
from tools.lab.churn.fleet import Fleet
from tools.lab.churn.machine import FleetMachine

BUCKET = b"counters"
PATIENCE_S = 30.0
READ_FOR_S = 120.0


def counter_keys(power: int) -> list[bytes]:
    """One row key in each of the 2**`power` partitions, in the order of the partitions."""
    found: dict[int, bytes] = {}
    for shard in range(1 << 16):
        key = shard_prefix(SYSTEM, BUCKET, shard, power) + b"n"
        found.setdefault(partition_in(key), key)
        if len(found) == 1 << power:
            break
    return [found[partition] for partition in sorted(found)]


def _grown(current: Current) -> Assign:
    """The change that adds one to the number in a register."""
    return Assign(b"%d" % (int(current.payload or b"0") + 1))


async def within(
    machine: FleetMachine, work: Coroutine[Any, Any, Any], patience_s: float = PATIENCE_S
) -> Any:
    """Run a client's operation on a peer and return its result. Raises the peer's AtollError, or UnknownOutcome if the
    peer ends or does not answer within `patience_s`. A timeout does not cancel the operation."""
    task = machine.live_replica.env.spawn(work, "a client's")
    await asyncio.wait([task], timeout=patience_s)
    if not task.done() or task.cancelled():
        raise UnknownOutcome("no answer in time")
    return task.result()


class Clients:
    """Increments one random counter after the other, each through a random peer."""

    def __init__(self, fleet: Fleet, rng: random.Random, every_s: float) -> None:
        """`every_s`: the mean pause between two increments, in virtual seconds."""
        self.fleet = fleet
        self.rng = rng
        self.every_s = every_s
        self.keys = counter_keys(fleet.power)
        self.acknowledged: Counter[bytes] = Counter()
        self.unknown: Counter[bytes] = Counter()
        self.answers: Counter[str] = Counter()
        self.working = True

    async def begin(self) -> None:
        """Increment every counter once, before any fault begins. Raises AssertionError if an increment is not
        acknowledged."""
        for key in self.keys:
            await self._grow(key)
            assert self.acknowledged[key], "a register cannot be written in a whole cluster"

    async def run(self) -> None:
        """While `working`, increment random counters, with pauses of `every_s` on average."""
        while self.working:
            await asyncio.sleep(self.every_s * (0.5 + self.rng.random()))
            await self._grow(self.keys[self.rng.randrange(len(self.keys))])

    async def _grow(self, key: bytes) -> None:
        """Try once to increment a counter through a random peer. Count the outcome: acknowledged, failed or unknown."""
        machine = self.rng.choice(self.fleet.serving())
        try:
            await within(machine, machine.live_replica.registers.change(key, _grown))
        except UnknownOutcome:
            self.unknown[key] += 1
            self.answers["unknown"] += 1
        except AtollError:
            self.answers["failed"] += 1
        else:
            self.acknowledged[key] += 1
            self.answers["acknowledged"] += 1

    async def verify(self) -> list[str]:
        """Read every counter after the cluster has healed. Returns what is wrong with them. All reads share READ_FOR_S;
        the counters that are left after that are reported as unreadable."""
        problems = []
        until = self.fleet.loop.time() + READ_FOR_S
        for key in self.keys:
            found = None
            while found is None and self.fleet.loop.time() < until:
                machine = self.rng.choice(self.fleet.serving())
                try:
                    current = await within(machine, machine.live_replica.registers.read(key))
                    found = int(current.payload or b"0")
                except AtollError:
                    await asyncio.sleep(1.0)
            least, most = self.acknowledged[key], self.acknowledged[key] + self.unknown[key]
            if found is None:
                problems.append(f"the counter of partition {partition_in(key)} cannot be read")
            elif not least <= found <= most:
                problems.append(
                    f"the counter of partition {partition_in(key)} is {found}: {least} increments were acknowledged,"
                    f" {most - least} are unknown"
                )
        return problems
