"""The connections of an AsyncClient. They are aiohttp's, and belong to one process and one event loop."""

import asyncio
import os
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import aiohttp

from atoll.client.protocol.pulse import Waiting


class Patience:
    """The deadline of one attempt. It expires when the peer has sent and taken nothing for `silence_s`.

    The time does not count while the attempt waits for a free connection of its client. If no connection comes free
    (STUCK_S in `pulse`), the attempt is ended, and `stuck` is True.
    """

    def __init__(self, waiting: Waiting, silence_s: float) -> None:
        """The deadline counts from now. Enter `async with self.timeout` at once, and call `end` afterwards."""
        self._waiting = waiting
        self._silence_s = silence_s
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._has_ended = False
        self.timeout = asyncio.timeout(None)
        self.stuck = False
        self.renew()

    def renew(self) -> None:
        """Restart the deadline, because the peer has sent or taken something."""
        self._set_timer(self._silence_s, self._overdue)

    def _overdue(self) -> None:
        self.renew() if self._waiting.is_excused(self._silence_s) else self.expire()

    def _set_timer(self, delay_s: float, callback: Callable[[], None]) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if not self._has_ended:
            self._timer = self._loop.call_later(delay_s, callback)

    def expire(self) -> None:
        """End the attempt now."""
        if not self.timeout.expired():
            self.timeout.reschedule(self._loop.time())

    def queue(self) -> None:
        """Suspend the deadline, because the attempt waits for a free connection, and begin to check that wait
        (`_look`)."""
        self._waiting.queue()
        self._look()

    def _look(self) -> None:
        """End the attempt if it has waited too long for a free connection. Otherwise look again later."""
        left_s = self._waiting.queue_left_s()
        if left_s > 0:
            self._set_timer(left_s, self._look)
        else:
            self.stuck = True
            self.expire()

    def unqueue(self) -> None:
        """Restart the deadline, because the attempt has its connection."""
        self._waiting.unqueue()
        self.renew()

    def end(self) -> None:
        """Drop the deadline, because the attempt has its answer, or has failed."""
        self._has_ended = True
        if self._timer is not None:
            self._timer.cancel()


def queue_signals() -> aiohttp.TraceConfig:
    """Signals of aiohttp that tell the Patience of a request when it waits for a free connection, and when it has one.
    Pass the Patience as `trace_request_ctx` of the request, if it has one."""

    async def queued(_: aiohttp.ClientSession, context: SimpleNamespace, __: object) -> None:
        """Tell the request's Patience that it waits for a free connection."""
        if context.trace_request_ctx is not None:
            context.trace_request_ctx.queue()

    async def unqueued(_: aiohttp.ClientSession, context: SimpleNamespace, __: object) -> None:
        """Tell the request's Patience that the wait for a connection is over."""
        if context.trace_request_ctx is not None:
            context.trace_request_ctx.unqueue()

    signals = aiohttp.TraceConfig()
    signals.on_connection_queued_start.append(queued)
    signals.on_connection_queued_end.append(unqueued)
    return signals


class Connector(aiohttp.TCPConnector):
    """aiohttp's connector, which belongs to one process.

    If it is garbage-collected in a forked process, it does not close its connections. That would stop the parent's
    event loop from watching them.
    """

    def __init__(self, **options: Any) -> None:
        """Remember the process that owns the connections. `options` are those of aiohttp's TCPConnector."""
        super().__init__(**options)
        self._process = os.getpid()

    def __del__(self, *arguments: Any) -> None:
        """Close the connections, except in a forked process: they are the parent's."""
        if self._process == os.getpid():
            super().__del__(*arguments)


def close_with_loop(session: aiohttp.ClientSession) -> AsyncGenerator[None]:
    """Close a session when the running event loop is shut down, as `asyncio.run` does.

    To close it before, call `aclose()` of the result. Keep the result, because the session is also closed when the result is
    garbage-collected.
    """

    async def wait() -> AsyncGenerator[None]:
        """Stay suspended until this generator is closed, then close the session."""
        try:
            yield
        finally:
            await session.close()

    # A loop that is shut down closes the asynchronous generators started on it, while connections can still be closed.
    ending = wait()
    with suppress(StopIteration):
        ending.asend(None).send(None)
    return ending
