"""Ends a peer's service to clients without failing a request.

STOP-1  If a load balancer polls, its checks fail for a while before the ports close.
STOP-2  A port is closed by a peer that has just accepted all waiting connections. The kernel would reset them.
STOP-3  Answers announce the end of their connections. An idle connection is closed only after a pause in all requests.
STOP-4  Peers of a machine that stop together serve each other until the last one has drained.
STOP-5  A leaving peer is not ready, and stays in the ring until it has drained. Afterwards it could not write.
"""

import asyncio
import logging
import time

from peer.base.machine import Shared
from peer.base.tasks import poll_until
from peer.gateway.http.sharing import CHANGED_S
from peer.runtime.parts import Parts

log = logging.getLogger("atoll.peer")

SIGNALS_APART_S = 0.5
"""Ctrl-C signals all processes at once, so a peer may learn of the stop before its supervisor does."""


async def drain(parts: Parts, shared: Shared | None, drain_s: float) -> None:
    notice = parts.ports.stop_notice
    if shared is None:
        notice.give(time.monotonic(), drain_s)
    else:  # only the supervisor gives notice, because a machine stays ready if a single peer stops
        shared.board.draining[shared.slot] = True
        await poll_until(lambda: notice.is_given, SIGNALS_APART_S)
    if left_s := notice.left_s(time.monotonic()):
        log.info("the ports stay open for %.1f s, until load balancers have noticed the stop", left_s)
        await asyncio.sleep(left_s)
    deadline_s = time.monotonic() + drain_s
    await close_ports(parts)
    if shared is not None:
        shared.board.draining[shared.slot] = False
        await poll_until(shared.board.is_drained, deadline_s - time.monotonic())


async def drain_before_removal(parts: Parts, drain_s: float) -> None:
    """Drain whenever this peer begins to leave (STOP-5). The ports stay open, as the removal may be aborted."""
    transition, changed = parts.core.healing.transition, asyncio.Event()
    parts.changes.on_readiness.append(changed.set)

    async def wait_until(*, is_leaving: bool) -> None:
        while parts.core.replica.is_leaving != is_leaving:
            await changed.wait()
            changed.clear()
        parts.ports.s3.is_leaving = parts.ports.api.is_leaving = is_leaving

    while True:
        transition.has_clients = True
        await wait_until(is_leaving=True)
        # First the siblings and the load balancers must notice.
        await asyncio.sleep(2 * CHANGED_S + parts.ports.stop_notice.needed_s(time.monotonic(), drain_s))
        await asyncio.gather(
            parts.ports.s3.dismiss_clients(parts.ports.shared_s3),
            parts.ports.api.dismiss_clients(parts.ports.shared_api),
        )
        transition.has_clients = False
        await wait_until(is_leaving=False)


async def close_ports(parts: Parts) -> None:
    parts.status.events.close()  # these streams do not end by themselves
    await asyncio.gather(parts.ports.s3.stop(), parts.ports.api.stop())
