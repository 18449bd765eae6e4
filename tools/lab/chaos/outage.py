"""The first half of the figures: three peers under a mixed load; one goes away in each of three ways and comes back."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tools.dev.layout import DevError
from tools.lab.chaos.faults import FAULTS
from tools.lab.chaos.load import Operation, longest_outage_s
from tools.lab.chaos.machines import Machines
from tools.lab.chaos.mixed import Filling, MixedLoad
from tools.lab.chaos.network import Network, NoNetwork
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
    before_s: float = 0.0  # operations a second before the fault, and during it
    during_s: float = 0.0
    slowest_first_s: float = 0.0
    slowest_later_s: float = 0.0
    quiet_s: float = 0.0  # the longest time between two successful operations
    meanwhile: int = 0  # objects written by `Filling` while the peer was away
    healed_s: float | None = None
    problems: list[str] = field(default_factory=list)


def measure(
    directory: Path, ways: tuple[str, ...], clients: int, port: int, meanwhile: int, say: Say
) -> list[Outage]:
    """Run the faults named in `ways` on one cluster, one after the other. `meanwhile` objects are written during each
    absence. "drop" is left out if there are no network namespaces. Raises DevError if a peer does not start."""
    with _cluster(directory, "drop" in ways, port, say) as machines:
        found = []
        for way in ways:
            if way == "drop" and machines.network is None:
                continue
            found.append(_one(machines, way, clients, meanwhile, say))
        return found


@contextmanager
def _cluster(directory: Path, network: bool, port: int, say: Say) -> Iterator[Machines]:
    """Start three peers, yield them once they serve, and kill them at the end. They have a network of their own if
    `network` is set and this machine allows it."""
    with ExitStack() as stack:
        own: Network | None = None
        if network:
            try:
                own = stack.enter_context(Network(3))
            except NoNetwork as why:
                say(f"drop is left out: no network namespaces here: {why}")
        machines = stack.enter_context(closing(Machines(directory, 3, port, own, {}, CHUNK_BYTES)))
        machines.start_all()
        yield machines


def _one(machines: Machines, way: str, clients: int, meanwhile: int, say: Say) -> Outage:
    """Run the load and take one peer away with the fault `way`. After HOLD_S stop the load, write `meanwhile` objects,
    bring the peer back and wait up to HEAL_S until the cluster has healed."""
    fault, peer = FAULTS[way], 2
    urls, keys = [machines.url(one) for one in machines.peers], machines.credentials()
    load = MixedLoad(urls, keys, clients)
    load.start()
    say(f"{way}: under load")
    time.sleep(CALM_S)
    began_s = time.monotonic()
    fault.begin(machines, peer, None)  # type: ignore[arg-type]
    time.sleep(HOLD_S)
    stop_s = time.monotonic()
    load.stop()
    outage = judge(way, load.operations, began_s, stop_s)
    outage.problems += load.wrong
    say(f"{way}: writing {meanwhile} more objects")
    filling = Filling(urls[:peer], keys, "meanwhile")
    filling.run(meanwhile, MEANWHILE_BYTES, f"{way}/")
    outage.meanwhile = meanwhile - len(filling.failures)
    outage.problems += filling.failures[:5]
    fault.end(machines, peer)
    outage.healed_s = await_whole(machines, HEAL_S)
    say(f"{way}: whole again after {outage.healed_s} s")
    return outage


def judge(way: str, operations: list[Operation], began_s: float, stop_s: float) -> Outage:
    """Compute the figures of the fault `way`, which began at `began_s`, from the operations of a load that was stopped
    at `stop_s`. Both times are monotonic. The counts of operations and errors include those before the fault. The first
    five failures become `problems`."""
    outage = Outage(way, len(operations))
    calm = [one for one in operations if began_s - CALM_S <= one.begun_s + one.took_s < began_s]
    outage.before_s = round(len(calm) / CALM_S, 1)
    after = [one for one in operations if one.begun_s + one.took_s >= began_s]
    outage.during_s = round(len(after) / max(0.1, stop_s - began_s), 1)
    first = [one for one in after if one.begun_s < began_s + GRACE_S]
    later = [one for one in after if one.begun_s + one.took_s > began_s + GRACE_S]
    outage.slowest_first_s = round(max((one.took_s for one in first), default=0.0), 2)
    outage.slowest_later_s = round(max((one.took_s for one in later), default=0.0), 2)
    failed = [one.failure for one in operations if one.failure]
    outage.errors = len(failed)
    outage.problems += failed[:5]
    outage.quiet_s = round(longest_outage_s(sorted(after, key=lambda one: one.begun_s)), 2)
    return outage


__all__ = ["DevError", "Outage", "judge", "measure"]
