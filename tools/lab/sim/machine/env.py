"""One run of one simulated peer: its time, its random numbers, its tasks. It can be paused and killed.

Everything that reaches a peer from outside (a timer, a message, a finished commit, a client's request) passes through
`post`. A dead peer drops it. A paused peer handles it when it resumes, in order. A peer that restarts gets a new SimEnv;
nothing of the old one reaches it.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine
from math import inf
from typing import Any

from atoll.errors import AtollError
from peer.base.jobs.awake import AwakeClock
from peer.base.jobs.clocks import Clocks
from peer.replication.env import Awaited
from tools.lab.sim.machine import loop
from tools.lab.sim.machine.loop import VirtualLoop

WALL_START_S = 1_795_000_000  # a day in November 2026
MONOTONIC_SPREAD_S = 1e6


class Timer(loop.Timer):
    """The timer that `SimEnv.call_later` returns. It can be cancelled until its callback has run, even if it is due
    already."""

    __slots__ = ("callback",)

    callback: Callable[[], object] | None

    def run(self) -> None:
        """Call the callback, unless it has already run or was cancelled."""
        callback, self.callback = self.callback, None
        if callback is not None:
            callback()

    def cancel(self) -> None:
        """Prevent the callback from running, even if it is due already or held back by a pause."""
        self.callback = None
        super().cancel()


class OwnClock(Clocks):
    """Ignores all comparisons, so both of its times stay the machine's own."""

    def begin(self, *_: object, **__: object) -> None:
        pass

    compared = vouched = begin


class SimEnv:
    """The Env of peer/replication for one boot of one peer. `skew_s` is its wall clock's error."""

    def __init__(self, loop: VirtualLoop, name: str, seed: str, skew_s: float = 0.0) -> None:
        """`seed` decides the random numbers and the origin of `now`. `name` is the peer's, for tasks and the story."""
        self.loop = loop
        self.name = name
        self.rng = random.Random(f"env {seed}")
        self.skew_s = skew_s
        self.dead = False
        self.paused = False
        self.on_task_failure: Callable[[str, BaseException], None] | None = None
        self.delays_s: dict[str, float] = {}
        """How long to hold back the loops with these names; `inf` leaves one out. A worker's is "worker NAME"."""
        self._origin_s = self.rng.random() * MONOTONIC_SPREAD_S
        self._late: list[Callable[[], object]] = []
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self.clocks = Clocks(lambda: self.own_us(), self.now)
        self.awake = AwakeClock(self.now, self.call_later)

    # Called by the peer

    def now(self) -> float:
        """Monotonic seconds. Each process has a random origin, so the times of two processes cannot be compared."""
        return self._origin_s + self.loop.now

    def wall_us(self) -> int:
        return self.clocks.time_us()

    def own_us(self) -> int:
        """The simulated wall clock in microseconds, including this peer's skew."""
        return int((WALL_START_S + self.loop.now + self.skew_s) * 1e6)

    def call_later(self, delay_s: float, callback: Callable[[], object]) -> Timer:
        """Schedule the callback in virtual time. It waits while the peer is paused, and is dropped if it is dead."""
        timer = Timer(self.loop.now + delay_s if delay_s > 0.0 else self.loop.now)
        timer.callback = callback
        self.loop.add(timer, self._due, timer)
        return timer

    def _due(self, timer: Timer) -> None:
        """Run the timer's callback now; if the peer is paused, when it resumes; if it is dead, never."""
        if self.paused:
            self._late.append(timer.run)
        elif not self.dead:
            timer.run()

    def future(self) -> Awaited:
        """A new future on the virtual loop. A pause of the peer does not hold back its callbacks."""
        return Awaited(loop=self.loop)

    def spawn(self, coro: Coroutine[Any, Any, Any], name: str = "") -> asyncio.Task[Any]:
        """Start a task that ends with the peer. It begins even while the peer is paused. An error of the task is
        reported to `on_task_failure`, because the task might never be awaited."""
        task = self.loop.create_task(coro, name=f"{self.name}/{name}")
        self._tasks[task] = None
        task.add_done_callback(self._ended)
        if self.dead:
            task.cancel()
        return task

    def spawn_loop(self, run: Callable[[], Coroutine[Any, Any, Any]], name: str) -> asyncio.Task[Any]:
        """Run it once, so that a bug in the software fails the run."""
        if delay_s := self.delays_s.get(name):
            return self.spawn(self._run_after(delay_s, run), name)
        return self.spawn(run(), name)

    async def _run_after(self, delay_s: float, run: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        if delay_s < inf:
            await self.sleep(delay_s)
            await run()

    async def answer(self, ask: Callable[[Callable[[Any], None]], object]) -> Any:
        """Call `ask` with a callback, and wait for the first value that this gets. An AtollError is raised."""
        future = self.future()
        ask(lambda got: None if future.done() else future.set_result(got))
        if isinstance(got := await future, AtollError):
            raise got
        return got

    def until_tick_s(self, pause_s: float) -> float:
        """Unchanged: a tick that all simulated peers shared would hide orders of events."""
        return pause_s

    async def sleep(self, seconds: float) -> None:
        """Sleep in virtual time. If the peer is paused at the end, sleep on until it resumes."""
        future = self.future()
        timer = self.call_later(seconds, lambda: None if future.done() else future.set_result(None))
        try:
            await future
        finally:
            timer.cancel()

    def failed(self, what: str, error: Exception) -> AtollError:
        """Raise `error` instead of returning an AtollError for it, so that a bug in the software fails the run."""
        raise error

    # Called by the simulation

    def believe_own_clock(self) -> None:
        """Call it before a peer is built on this process."""
        self.clocks = OwnClock(lambda: self.own_us(), self.now)
        self.delays_s["clocks"] = inf

    def post(self, callback: Callable[[], object]) -> None:
        """Run the callback now; if the peer is paused, when it resumes; if it is dead, never."""
        if self.paused:
            self._late.append(callback)
        elif not self.dead:
            callback()

    def pause(self) -> None:
        """Hold back the peer's timers and posted callbacks until `resume`."""
        self.paused = True

    def resume(self) -> None:
        """Run the callbacks that arrived during the pause. If one of them pauses the peer again, the rest waits; if one
        kills it, the rest is dropped."""
        self.paused = False
        late, self._late = self._late, []
        for index, callback in enumerate(late):
            if self.paused:
                self._late = late[index:] + self._late
                return
            if not self.dead:
                callback()

    def kill(self) -> None:
        """End the process. Its tasks are cancelled only to free them: any timer, call or commit that they still begin
        is dropped."""
        self.dead = True
        self.paused = False
        self._late.clear()
        for task in list(self._tasks):
            task.cancel()

    def _ended(self, task: asyncio.Task[Any]) -> None:
        """A task has ended. Report its error, unless it was cancelled or the peer was killed."""
        self._tasks.pop(task, None)
        if task.cancelled() or self.dead:
            return
        error = task.exception()
        if error is not None and self.on_task_failure is not None:
            self.on_task_failure(task.get_name(), error)
