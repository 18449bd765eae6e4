"""What background work gets from outside: clock, randomness and tasks.

A real peer (`peer.runtime.realenv`) and the simulator each implement `Env`.
"""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from atoll.errors import AtollError
from peer.base.jobs.awake import AwakeClock
from peer.base.jobs.clocks import Clocks


class Awaited(asyncio.Future[Any]):
    """A future whose `set_result` can be passed as a callback. It drops the result if the waiting task was cancelled."""

    def set_result(self, result: Any) -> None:
        """Set the result, or drop it if the future was cancelled."""
        if not self.cancelled():
            super().set_result(result)


class Signal:
    """Wakes the one task that waits for callbacks to change something. The task checks its condition before it waits."""

    __slots__ = ("_env", "_waiting")

    def __init__(self, env: Env) -> None:
        self._env = env
        self._waiting: Awaited | None = None

    def wait(self) -> Awaited:
        """A future that the next `set` ends."""
        self._waiting = self._env.future()
        return self._waiting

    def set(self) -> None:
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            waiting.set_result(None)


class Cancellable(Protocol):
    def cancel(self) -> None:
        """Cancel the timer or transfer, unless it has ended."""


class Chance(Protocol):
    def random(self) -> float:
        """A random number from 0 up to, but not including, 1."""

    def getrandbits(self, k: int, /) -> int:
        """A random integer from 0 to 2**k - 1."""


class Env(Protocol):
    """One peer's clock, random source and tasks."""

    @property
    def rng(self) -> Chance:
        """The source of randomness; in a simulation it is seeded."""

    def now(self) -> float:
        """Monotonic seconds."""

    def wall_us(self) -> int:
        """The time (CLOCK-1), in microseconds since 1970. It may jump, and be wrong: whatever destroys or unlocks takes
        `clocks.cautious_us` instead."""

    def own_us(self) -> int:
        """This machine's wall clock, uncorrected."""

    @property
    def clocks(self) -> Clocks: ...

    @property
    def awake(self) -> AwakeClock: ...

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> Cancellable:
        """Have `callback` called on the event loop in `delay_s` seconds. Returns the timer."""

    def future(self) -> Awaited:
        """A new future on this peer's event loop."""

    def spawn(self, coro: Coroutine[Any, Any, Any], name: str) -> asyncio.Task[Any]:
        """Run a task. A failure that nothing awaits is logged. The task is cancelled when the peer closes."""

    def spawn_loop(self, run: Callable[[], Coroutine[Any, Any, Any]], name: str) -> asyncio.Task[Any]:
        """As `spawn`, but an exception is reported as a fault, and `run` begins anew."""

    async def sleep(self, delay_s: float) -> None:
        """Wait for `delay_s` seconds; with 0, only let other tasks run."""

    def until_tick_s(self, pause_s: float) -> float:
        """The pause of periodic work, which may be shortened to share a wake-up with other work."""

    def failed(self, what: str, error: Exception) -> AtollError:
        """Report an unexpected exception that was caught during `what`. Returns the error to answer with."""
