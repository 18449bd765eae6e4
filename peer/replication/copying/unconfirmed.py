"""The writes that a pull has begun on this peer, so that one flush serves many of them."""

import asyncio
from collections.abc import Callable

from atoll.errors import AtollError, Full, ReadOnly

MAX_WRITES = 512

Outcome = asyncio.Future[AtollError | None]
"""Of one write: None once it is durable."""


class Unconfirmed:
    """Writes that are not durable yet. They end by themselves (WRITE-3), also if the pull fails or is cancelled."""

    def __init__(self) -> None:
        self._writes: dict[Outcome, None] = {}
        self._flush: Callable[[], None] = lambda: None
        self._refusal: Full | ReadOnly | None = None

    def __len__(self) -> int:
        return len(self._writes)

    def add(
        self, write: Outcome, ended: Callable[[AtollError | None], None], flush: Callable[[], None]
    ) -> None:
        """`ended` gets the outcome before `confirm` returns. `flush` hastens all writes."""

        def end(_: Outcome) -> None:
            del self._writes[write]
            if isinstance(error := write.result(), Full | ReadOnly):
                self._refusal = error
            ended(error)

        self._writes[write], self._flush = None, flush
        write.add_done_callback(end)

    async def make_room(self) -> None:
        """Call before another write. Raises as `confirm`."""
        if len(self._writes) >= MAX_WRITES or self._refusal is not None:
            await self.confirm()

    async def confirm(self) -> None:
        """Wait until each write so far is durable or has failed. Raises Full or ReadOnly if one failed for that."""
        if self._writes:
            self._flush()
            await asyncio.wait(list(self._writes))
        if self._refusal is not None:
            raise self._refusal
