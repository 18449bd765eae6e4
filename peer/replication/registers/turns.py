"""A coordinator works on a key for one request at a time, because its own requests would otherwise outbid each other.

A **turn** lasts for one change of a register, or for all steps of an operation such as the commit of a version. Between
coordinators, turns are ordered by `tickets`.

WAITING-1  A request waits for at most MAX_WAIT_S. Only the time that it loses behind requests which fail counts towards its
    deadline. So a long queue is served, but without a majority all of its requests fail within the usual time.
"""

import asyncio

from atoll.errors import Unavailable
from peer.replication.env import Cancellable, Env
from peer.replication.registers.tickets import Ticket

MAX_WAITING = 256
"""How many requests may wait for one key. Further ones are refused."""
MAX_WAIT_S = 20.0
MAX_LOST_S = 2.5
"""A request that has lost more time has too little left for a round, and fails at once."""


def busy_key() -> Unavailable:
    return Unavailable("too many requests change this key at once; slow down", code="SlowDown")


class Turn:
    """A reentrant lock on one key, for `async with`. Other tasks wait in the order of their arrival. Entering raises
    Unavailable (SlowDown) if the queue is too long."""

    def __init__(self, env: Env, turns: dict[bytes, Turn], key: bytes) -> None:
        """The turn is registered in `turns` while a task holds it."""
        self._env, self._turns, self._key = env, turns, key
        self._task: object = None
        self._depth = 0
        self._waiting: list[asyncio.Future[bool]] = []
        self._progress_s = 0.0
        self.lost_s = 0.0
        """How long the current request has waited since the last progress on this key."""
        self.until_s = 0.0
        """When the current request stops waiting for others, on `Env.awake`."""
        self.ballot: bytes | None = None
        """The ballot of the register after the current request's last change."""
        self.ticket: Ticket | None = None

    async def __aenter__(self) -> Turn:
        task, arrived_s = asyncio.current_task(), self._env.awake.now()
        if task is not self._task:
            if self._key in self._turns:
                await self._wait(arrived_s + MAX_WAIT_S)
                self.lost_s = self._env.awake.now() - max(self._progress_s, arrived_s)
                if self.lost_s > MAX_LOST_S:
                    self._release()
                    raise Unavailable(
                        "no majority of the needed peers answered an earlier request for this key; try again"
                    )
            self._turns[self._key] = self
            self._task, self.until_s = task, arrived_s + MAX_WAIT_S
        self._depth += 1
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        if isinstance(error, asyncio.CancelledError):
            self._progress_s = max(self._progress_s, self.ticket.heard_s if self.ticket else 0.0)
        elif not isinstance(error, Unavailable) or error.code == "SlowDown":
            self._progress_s, self.lost_s = self._env.awake.now(), 0.0
        self._depth -= 1
        if not self._depth:
            self._release()

    async def _wait(self, until_s: float) -> None:
        if len(self._waiting) >= MAX_WAITING:
            raise busy_key()
        granted = self._env.future()
        self._waiting.append(granted)
        timer: Cancellable

        def expire() -> None:
            nonlocal timer
            if (left_s := until_s - self._env.awake.now()) > 0.001:  # this process was paused
                timer = self._env.call_later(left_s, expire)
            elif not granted.done():
                granted.set_result(False)

        timer = self._env.call_later(MAX_WAIT_S, expire)
        try:
            if not await granted:
                raise busy_key()
        except BaseException:
            if granted in self._waiting:
                self._waiting.remove(granted)
            elif not granted.cancelled() and granted.result():
                self._release()
            raise
        finally:
            timer.cancel()

    def _release(self) -> None:
        if self.ticket is not None:
            self.ticket.close()
        self._task = self.ballot = self.ticket = None
        while self._waiting:
            granted = self._waiting.pop(0)
            if not granted.done():
                granted.set_result(True)
                return
        del self._turns[self._key]
