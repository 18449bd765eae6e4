"""The second half of the figures: five peers full of objects lose one for good. How fast do the others restore the copies?

Heads are merged during the joint epoch, chunks are fetched after it. `heads_s` is therefore the time until the joint epoch
ends, `whole_s` the time until the cluster reports all copies. The backlog is the number of partitions that are still to be
merged or fetched.
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from atoll.errors import AtollError
from peer.runtime.recovery.audit import audit, heads_in
from tools.lab.chaos.load import FAST, FAST_KEYS, Load, Operation, failures, fill
from tools.lab.chaos.machines import Machines
from tools.lab.chaos.watch import await_whole, seconds_until

PEERS = 5
CHUNK_BYTES = 4 << 20
CALM_S = 10.0
DEAD_S = 60.0
REBUILT_S = 900.0
POLL_S = 0.5
STALLED_S = 10.0
"""The aim for the longest time without progress of the backlog."""

KNOWN_S = 3.0
"""Time after the removal until every peer knows what it has to do. Until then the backlog may still grow."""

Say = Callable[[str], None]


@dataclass(slots=True)
class Rebuild:
    """The result of a loss. Rates are sums over all peers."""

    loaded: bool
    heads: int = 0  # of the lost peer
    chunk_bytes: int = 0  # of the lost peer
    heads_s: float = 0.0  # from the removal until every head had its copies again
    whole_s: float | None = None  # from the removal until `status` said so
    before_s: float = 0.0  # clients' operations a second before the loss, and during the rebuild
    during_s: float = 0.0
    stalled_s: float = 0.0  # longest time without progress of the backlog
    problems: list[str] = field(default_factory=list)

    @property
    def heads_per_s(self) -> float:
        """The lost peer's heads divided by the time to restore their copies; 0 if that was not measured."""
        return self.heads / self.heads_s if self.heads_s else 0.0

    @property
    def chunk_mb_per_s(self) -> float:
        """The lost peer's chunk data in MB (10^6 bytes) divided by `whole_s`; 0 if that was not measured."""
        return self.chunk_bytes / 1e6 / self.whole_s if self.whole_s else 0.0

    @property
    def kept(self) -> float:
        """The share of their throughput that clients kept during the rebuild; 0 if that was not measured."""
        return self.during_s / self.before_s if self.before_s else 0.0


def measure(
    directory: Path, objects: int, object_bytes: int, clients: int, port: int, say: Say, *, loaded: bool
) -> Rebuild:
    """Fill a cluster, kill and remove one peer, and measure until all copies are restored or REBUILT_S has passed. With
    `loaded`, `clients` clients run a mixed load meanwhile. Raises DevError if the cluster does not start, and
    AtollError if creating the bucket to fill or removing the peer fails."""
    found = Rebuild(loaded)
    with Machines(directory, PEERS, port, CHUNK_BYTES) as machines:
        began_s = time.monotonic()
        found.problems += asyncio.run(fill(machines.async_client(), "", objects, object_bytes))[:5]
        say(f"{objects} objects of {object_bytes} bytes put in {time.monotonic() - began_s:.0f} s")
        if (settled_s := await_whole(machines, DEAD_S)) is None:
            found.problems.append("some copies were missing before the peer was lost")
        else:
            say(f"whole after {settled_s:.0f} s")
        if loaded:
            with Load(machines.async_client, FAST, clients, FAST_KEYS) as load:
                time.sleep(CALM_S)
                killed_s, removed_s = _lose(machines, found, say)
            found.before_s = _rate(load.operations, killed_s - CALM_S, killed_s)
            found.during_s = _rate(load.operations, removed_s, removed_s + (found.whole_s or REBUILT_S))
            found.problems += load.wrong + failures(load.operations)[:5]
        else:
            _lose(machines, found, say)
            if (lacking := len(audit(machines.directories[:-1]).lacking)) and found.whole_s is not None:
                found.problems.append(f"{lacking} copies are missing on the disks, but status reports health")
    return found


def _lose(machines: Machines, found: Rebuild, say: Say) -> tuple[float, float]:
    """Kill the last peer, wait up to DEAD_S until the others report it dead, remove it from the ring, and measure until
    all copies are restored or REBUILT_S has passed. Results and problems go into `found`. Returns the monotonic times of
    the kill and of the removal. Raises AtollError if the removal fails."""
    lost = PEERS - 1
    left = [peer for peer in machines.peers if peer != lost]
    with machines.client(lost) as client:
        found.chunk_bytes = int(client.node("self").raw["storage"]["live_bytes"])
    killed_s = time.monotonic()
    machines.kill(lost)
    name = machines.places[lost].name
    seconds_until(lambda: all(_is_dead(machines, name, peer) for peer in left), DEAD_S)
    found.heads = heads_in(machines.directory(lost))
    with machines.client(*left) as client:
        removed_s = time.monotonic()
        answer = client.change_node(name, "remove")
        say(f"{name} was removed; about {answer.get('bytes', 0) / 1e6:.0f} MB to move")
        _follow(machines, found, removed_s, left)
    return killed_s, removed_s


def _is_dead(machines: Machines, name: str, peer: int) -> bool:
    """Whether `peer` reports the member `name` as dead. Raises AtollError if the request fails."""
    with machines.client(peer) as client:
        return client.node(name).state == "dead"


def _follow(machines: Machines, found: Rebuild, removed_s: float, left: list[int]) -> None:
    """Poll the remaining peers, `left`, until one reports that the cluster is healthy and every object has all its
    copies, or REBUILT_S has passed. Records the times, or the timeout, in `found`. `removed_s` is the monotonic time of
    the removal."""
    best, best_s = float("inf"), removed_s
    final_s = None
    with machines.client(*left) as client:
        while (now_s := time.monotonic()) - removed_s < REBUILT_S:
            with suppress(AtollError):
                cluster = client.cluster().raw
                backlog, joint = _backlog(client.workers()), cluster["epoch"]["kind"] == "joint"
                if backlog < best or now_s - removed_s < KNOWN_S:
                    best, best_s = backlog, now_s
                found.stalled_s = round(max(found.stalled_s, now_s - best_s), 1)
                if final_s is None and not joint:
                    final_s = now_s
                    found.heads_s = round(now_s - removed_s, 1)
                if cluster["verdict"] == "healthy" and cluster["redundancy"]["whole"]:
                    found.whole_s = round(now_s - removed_s, 1)
                    return
            time.sleep(POLL_S)
    found.problems.append(f"not rebuilt within {REBUILT_S:g} s")


def _backlog(answer: dict[str, Any]) -> int:
    """From the answer of `Client.workers`: the partitions still to be merged plus those whose chunks are still to be
    fetched, summed over the peers."""
    workers = answer.get("workers", ())
    merging = sum(int(one["queue"]) for one in workers if one["worker"] == "transition")
    fetching = sum(int(one["detail"]["fetching"]) for one in workers if one["worker"] == "anti-entropy")
    return merging + fetching


def _rate(operations: list[Operation], from_s: float, to_s: float) -> float:
    """Operations per second that succeeded between these two monotonic times, counted by when they ended."""
    ended = sum(from_s <= one.ended_s < to_s for one in operations if not one.failure)
    return round(ended / max(0.1, to_s - from_s), 1)
