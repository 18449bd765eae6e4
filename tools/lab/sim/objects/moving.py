"""The last act of some seeds: the workers get their real periods, a peer joins, and the objects are deleted meanwhile.

Judged: status is healthy within a few minutes (P7). With short periods, the next walk or scrub would
repair what leaves a real cluster degraded for an hour.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

from peer.replication.garbage.garbage import GRACE_S, PASS_EVERY_S
from peer.replication.garbage.orphans import RETRY_S
from peer.replication.healing.scrub import EVERY_S
from tools.lab.sim.objects.clients import ObjectRun
from tools.lab.sim.objects.whole_peer import StoreOptions
from tools.lab.sim.objects.wholeness import reasons_of_status

HEALTHY_AFTER_S = (180.0, GRACE_S + 90.0)
"""When status is watched. In between, the grace period ends. Garbage collection may then find that a misplaced fragment
of a shared chunk is still needed, which gives the coder up to a minute of work."""
WATCH_S = RETRY_S + 5.0
LOOK_EVERY_S = 1.0
JOIN_S = 120.0


async def move_with_real_periods(world: ObjectRun, move: Callable[[], Awaitable[None]]) -> None:
    """Call it after the faults. In the end the periods are short again, so that the disks become clean soon."""
    short = world.options
    world.loop.limit_s += JOIN_S + max(HEALTHY_AFTER_S) + WATCH_S
    _set_periods(world, replace(short, grace_s=GRACE_S, pass_every_s=PASS_EVERY_S, scrub_s=EVERY_S))
    await move()
    await _judge_health(world)
    _set_periods(world, short)
    for store in world.stores.values():
        store.healing.garbage.orphans.hasten(short.grace_s)
        store.healing.garbage.fragment_orphans.hasten(short.grace_s)
        store.healing.garbage.start()


def _set_periods(world: ObjectRun, options: StoreOptions) -> None:
    world.options = options  # for the peers that start from now on
    for store in world.stores.values():
        store.healing.garbage.grace_s = options.grace_s
        store.healing.garbage.pass_every_s = options.pass_every_s
        store.healing.scrub.pass_every_s = options.scrub_s


async def _judge_health(world: ObjectRun) -> None:
    ended_s = world.loop.time()
    for begin_s in HEALTHY_AFTER_S:
        await asyncio.sleep(ended_s + begin_s - world.loop.time())
        while (after_s := world.loop.time() - ended_s) < begin_s + WATCH_S:
            if reasons := "; ".join(reasons_of_status(world.cluster, world.stores)):
                world.problems.append(f"P7 not healthy {after_s:.0f} s after faults and work: {reasons}")
                return
            await asyncio.sleep(LOOK_EVERY_S)
