"""The receiving side of a client's connection: its places in the peer's budget (`peer.base.client_budget`)."""

import asyncio
from collections.abc import Callable, Hashable
from contextlib import suppress

from atoll.errors import Unavailable
from peer.base.client_budget import ClientBudget
from peer.base.turns import Turns

TICK_S = 0.25
PRESSED_TICKS, MAX_TICKS = 12, 240
"""How long a large head may take to arrive while other requests wait for its place, and otherwise."""


class Inflow:
    """Takes and holds the places of one connection, which is not read while it waits for one."""

    def __init__(self, transport: asyncio.Transport, budget: ClientBudget) -> None:
        self._transport = transport
        self._entrance = budget.entrance
        self.budget = budget
        self.is_waiting = False
        self.entry: asyncio.Task[None] | None = None
        """The task that waits for a place at the entrance, and holds it until it is cancelled."""
        self._has_head = False
        self._end_body: Callable[[], None] | None = None

    def pause(self) -> None:
        if not self._transport.is_closing():
            self._transport.pause_reading()

    def enter(self) -> None:
        """Read on only with a place at the entrance. It lasts until the head has arrived, and the body has its place."""
        self.pause()
        self._has_head = False
        self.entry = asyncio.create_task(self._hold_entrance(), name="large request")

    def end_head(self, *, has_body: bool) -> None:
        """A request without a body needs its place no longer. Neither does one whose head came before its turn."""
        self._has_head = True
        if self.is_waiting or not has_body:
            self.leave_entrance()

    def leave_entrance(self) -> None:
        entry, self.entry = self.entry, None
        if entry is not None:
            entry.cancel()

    async def admit_body(self, user: Hashable, size_bytes: int) -> None:
        """Wait for a place for the current body, which lasts until `release`. Raises Unavailable (TURN-3)."""
        if self._end_body is not None:  # of an earlier attempt at this request (BUDGET-2)
            self.release()
        self._end_body = await self._take(self.budget.bodies, user, size_bytes)
        self.leave_entrance()

    def release(self) -> None:
        """End the places of the current request."""
        if self._has_head:  # otherwise the entry is that of the next request
            self.leave_entrance()
        if self._end_body is not None:
            self._end_body()
            self._end_body = None

    async def _take(self, places: Turns, user: Hashable, amount: int) -> Callable[[], None]:
        self.is_waiting = True
        self.pause()
        try:
            return await places.take(user, amount)
        finally:
            self.is_waiting = False
            if not self._transport.is_closing():
                self._transport.resume_reading()

    async def _hold_entrance(self) -> None:
        # The user is not known yet, and behind a proxy all have one address. So each second's arrivals take turns, too.
        address = (self._transport.get_extra_info("peername") or ("",))[0]
        with suppress(Unavailable):
            end = await self._take(self._entrance, (address, int(asyncio.get_running_loop().time())), 1)
            try:
                if await self._wait_for_head():
                    while self.is_waiting:  # for the body's place, which has a deadline of its own
                        self._entrance.note_progress()
                        await asyncio.sleep(PRESSED_TICKS * TICK_S)
                    return
            finally:
                self._entrance.note_progress()
                end()
        self._transport.abort()  # BUDGET-3

    async def _wait_for_head(self) -> bool:
        """Return whether the head arrives in time. This counts ticks, as a busy peer may not have read for seconds."""
        for tick in range(1, MAX_TICKS + 1):
            await asyncio.sleep(TICK_S)
            if tick >= PRESSED_TICKS and (self._has_head or self._entrance.waiting_since_s is not None):
                break
        return self._has_head
