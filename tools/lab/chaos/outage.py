"""The first half of the figures: three peers under a mixed load; one goes away in each of three ways and comes back."""

import asyncio
import random
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from tools.lab.chaos.ailments import NotAllowed
from tools.lab.chaos.faults import FAULTS
from tools.lab.chaos.load import FAST, FAST_KEYS, Load, Operation, failures, fill
from tools.lab.chaos.machines import Machines
from tools.lab.chaos.network import Network
from tools.lab.chaos.watch import await_whole

WAYS = ("kill", "freeze", "drop")
CHUNK_BYTES = 1 << 20
CALM_S = 5.0
HOLD_S = 15.0
GRACE_S = 5.0
MEANWHILE, MEANWHILE_BYTES = 10_000, 4096
HEAL_S = 180.0

Say = Callable[[str], None]


@dataclass(slots=True)
class Outage:
    """What clients noticed of one fault, in seconds. `slowest_first_s` covers operations that ran during the fault's
    first GRACE_S, `slowest_later_s` those that ended after that time."""

    way: str
    operations: int = 0
    errors: int = 0
    slowest_first_s: float = 0.0
    slowest_later_s: float = 0.0
    meanwhile: int = 0  # objects written while the peer was away
    healed_s: float | None = None
    problems: list[str] = field(default_factory=list)


def measure(
    directory: Path, ways: tuple[str, ...], clients: int, port: int, meanwhile: int, say: Say
) -> list[Outage]:
    """Run the faults named in `ways` on one cluster, one after the other. `meanwhile` objects are written during each
    absence. "drop" is left out if there are no network namespaces. Raises DevError if a peer does not start."""
    with ExitStack() as stack:
        network = None
        try:
            network = stack.enter_context(Network(3)) if "drop" in ways else None
        except NotAllowed as why:
            say(f"drop is left out: no network namespaces here: {why}")
        machines = stack.enter_context(Machines(directory, 3, port, CHUNK_BYTES, network=network))
        return [_one(machines, way, clients, meanwhile, say) for way in ways if network or way != "drop"]


def _one(machines: Machines, way: str, clients: int, meanwhile: int, say: Say) -> Outage:
    """Run the load and take one peer away with the fault `way`. After HOLD_S stop the load, write `meanwhile` objects,
    bring the peer back and wait up to HEAL_S until the cluster has healed."""
    peer = 2
    with ExitStack() as away:
        with Load(machines.async_client, FAST, clients, FAST_KEYS) as load:
            say(f"{way}: under load")
            time.sleep(CALM_S)
            began_s = time.monotonic()
            away.enter_context(FAULTS[way].during(machines, peer, random.Random()))
            time.sleep(HOLD_S)
        say(f"{way}: writing {meanwhile} more objects")
        failed = asyncio.run(fill(machines.async_client(0, 1), f"{way}/", meanwhile, MEANWHILE_BYTES))
    machines.start(peer)
    outage = judge(way, load.operations, began_s)
    outage.meanwhile = meanwhile - len(failed)
    outage.problems += load.wrong + failed[:5]
    outage.healed_s = await_whole(machines, HEAL_S)
    say(f"{way}: whole again after {outage.healed_s} s")
    return outage


def judge(way: str, operations: list[Operation], began_s: float) -> Outage:
    """Compute the figures of the fault `way`, which began at the monotonic time `began_s`. The counts of operations and
    errors include those before the fault. The first five failures become `problems`."""
    failed, settled_s = failures(operations), began_s + GRACE_S
    first = [one.took_s for one in operations if one.ended_s >= began_s and one.begun_s < settled_s]
    later = [one.took_s for one in operations if one.ended_s > settled_s]
    first_s, later_s = round(max(first, default=0.0), 2), round(max(later, default=0.0), 2)
    return Outage(way, len(operations), len(failed), first_s, later_s, problems=failed[:5])
