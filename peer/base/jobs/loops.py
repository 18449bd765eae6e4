"""Loops that are no workers.

LOOP-1  A task that loops until something happens, or for ever, is started by `Env.spawn_loop` or `supervised`. An exception
    is logged and counted, and the loop goes on. A loop that shows its failures to operators catches them itself.
LOOP-2  A timer that repeats is set again even if its work raises. The event loop's handler logs and counts that.

The list of workers has what an operator may pause or throttle, and what has a queue to show. These loops are not in it:

The peer cannot serve or stay a member without them, so they must not be paused:
    identity, boot reports, clocks, own address, ring notes, gossip contacts, master keys, certificates,
    stalled clients, housekeeping, cycles, twin
They report on the peer, also while its workers are paused or have not started:
    vitals, journal, health journal, history, growth, events, supervisor, alerts, old seals, links, restores
They end when their one task is done (census shows its progress beside the workers):
    census, count misplaced bytes, widened denies, first user, encryption, leave, damaged database, cluster key, zone,
    leftovers
The worker `backup` shows the queue of this loop and of the leaders that it starts, and its pause holds back their copying:
    backups
Users wait for it, as for a request:
    moves
Only `atoll dev` uses it:
    simulated faults

The threads of `peer.storage` are not started again: if one that writes fails, the process ends. So does the supervisor of
a machine, which systemd or the container's runtime restarts.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import NoReturn

from atoll.errors import AtollError
from peer.base.failures import caught
from peer.base.jobs.env import Env

log = logging.getLogger("peer.jobs.loops")

RESTART_S = 1.0


async def supervised(run: Callable[[], Awaitable[object]], name: str) -> None:
    """Run a loop until it returns or is cancelled. Any exception is a fault, and the loop begins anew after RESTART_S.

    For real event loops only. Code that has an `Env` calls `Env.spawn_loop`, so that a fault fails a simulation."""
    while True:
        try:
            await run()
            return
        except Exception as error:  # noqa: BLE001 - the loop must go on
            caught(f"the loop {name!r} failed, and begins anew", error, fault=True)
        await asyncio.sleep(RESTART_S)


async def every(
    env: Env, pause_s: float | Callable[[], float], act: Callable[[], Awaitable[object] | None], what: str,
    *, at_once: bool = True,
) -> NoReturn:  # fmt: skip
    """Call `act` until cancelled, with a pause after each call; unless `at_once`, also before the first. A
    fixed pause ends on a tick.

    An AtollError, as while the cluster is out of reach, is left to the next call. So is any other exception, after
    `Env.failed` has logged and counted it. `what` names one call in the log."""
    while True:
        if at_once:
            try:
                if (acting := act()) is not None:
                    await acting
            except AtollError as error:
                log.debug("%s is tried again later: %s", what, error)
            except Exception as error:  # noqa: BLE001 - the loop must go on
                env.failed(what, error)
        at_once = True
        await env.sleep(pause_s() if callable(pause_s) else env.until_tick_s(pause_s))
