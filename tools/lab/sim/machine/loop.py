"""An asyncio event loop on virtual time: deterministic, without threads, sockets or waiting.

Where a real loop would sleep until the next timer, this one advances its clock. Tasks and futures are asyncio's own, and
callbacks run in the order in which asyncio runs them: first what is ready, then what is due, one turn after the other. So
simulated code runs as it does in production.

It implements the methods of `asyncio.AbstractEventLoop` that tasks, futures and the code under simulation call. A simulation
spends much of its time in them, so there is no debug mode, and timers are compared without Python code.
"""

import asyncio
import gc
import sys
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Coroutine
from contextvars import Context, copy_context
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, Any, NoReturn, Protocol

if TYPE_CHECKING:  # type checkers refuse an AbstractEventLoop of which methods are missing
    from asyncio import BaseEventLoop as EventLoop
else:
    from asyncio import AbstractEventLoop as EventLoop


SHORT_S = 7200.0
"""Shorter runs, in virtual time, do not collect garbage."""


RESOLUTION_S = 1e-9
"""Timers that are this close to each other are due in one turn."""
MANY_TIMERS = 100


class Deadlock(RuntimeError):
    """Nothing is scheduled any more, and the main coroutine still waits."""


class Stuck(RuntimeError):
    """The run exceeded its limit of virtual time or of loop turns. The cause is most likely a livelock."""


class Crashed(RuntimeError):
    """A callback or task of the simulated code raised an unexpected error; see __cause__."""


class Agenda(Protocol):
    """A source of events that are too numerous to be timers of the loop."""

    def run(self, until: float) -> float:
        """Process all events up to `until`, or up to the first one that gives the loop something to do. Returns the
        virtual time reached."""


Work = tuple[Context, Callable[..., object], tuple[Any, ...]]
"""A callback with its arguments, and the context in which it runs."""


class Timer(float):
    """Work at a time of the loop. A timer is that time, as a number, so that a heap compares timers as fast as numbers."""

    __slots__ = ("loop", "todo")

    todo: Work | None
    """None: it was cancelled, or has begun."""
    loop: VirtualLoop | None
    """None: it is not in the loop's heap any more."""

    def cancel(self) -> None:
        """Drop the callback, unless it has begun. The timer stays in the heap until the loop removes it."""
        if self.todo is not None:
            self.todo = None
            if self.loop is not None:
                self.loop.cancelled += 1


class VirtualLoop(EventLoop):
    """Starts at virtual second 0. `run` raises Deadlock, Stuck or Crashed instead of hanging or hiding an error."""

    def __init__(self, limit_s: float = 3600.0, max_turns: int = 20_000_000) -> None:
        """A run raises Stuck beyond `limit_s` virtual seconds or `max_turns` turns of the loop."""
        self.now = 0.0
        self.turns = 0
        self.limit_s = limit_s
        self.max_turns = max_turns
        self.failure: dict[str, Any] | None = None
        self.agenda: Agenda | None = None
        self.cancelled = 0
        """The number of cancelled timers that are still in the heap."""
        self._ready: deque[Work | Timer] = deque()
        self._timers: list[Timer] = []
        self._stopping = False
        self._closed = False

    def time(self) -> float:
        """The virtual time in seconds."""
        return self.now

    get_debug = staticmethod(bool)
    """Answers False without Python code, because every future asks."""

    def create_future(self) -> asyncio.Future[Any]:
        """A new asyncio future on this loop."""
        return asyncio.Future(loop=self)

    def create_task[T](  # type: ignore[override]
        self, coro: Coroutine[Any, Any, T], *, name: str | None = None, context: Context | None = None
    ) -> asyncio.Task[T]:
        """Start `coro` as an asyncio task on this loop."""
        return asyncio.Task(coro, loop=self, name=name, context=context)

    # Only timers can be cancelled.

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> None:
        """Queue the callback. Unlike asyncio, return no handle: it cannot be cancelled."""
        self._ready.append((copy_context() if context is None else context, callback, args))

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Timer:
        """Schedule the callback in `delay` virtual seconds, and return its timer."""
        timer = Timer(self.now + delay)
        timer.todo = copy_context() if context is None else context, callback, args
        timer.loop = self
        heappush(self._timers, timer)
        return timer

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Timer:
        """Schedule the callback at the virtual time `when`, and return its timer."""
        timer = Timer(when)
        self.add(timer, callback, *args, context=context)
        return timer

    def add(
        self, timer: Timer, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> None:
        """Schedule a timer that the caller has made, so that it calls `callback` when it is due."""
        timer.todo = copy_context() if context is None else context, callback, args
        timer.loop = self
        heappush(self._timers, timer)

    def run_forever(self) -> None:
        """Run turns until `stop` is called or an error goes unhandled; that error is only stored in `failure`. Raises
        Deadlock or Stuck."""
        before = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(finalizer=self._close_generator)
        asyncio._set_running_loop(self)  # exported for event loops
        try:
            self._run_turns()
        finally:
            self._stopping = False
            asyncio._set_running_loop(None)
            sys.set_asyncgen_hooks(*before)

    def _close_generator(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Schedule `aclose` for an asynchronous generator that was dropped before its end, unless the loop is
        closed."""
        if not self._closed:
            # The coroutine is made late, as it would warn if `close` dropped it.
            self.call_soon(lambda: self.create_task(generator.aclose()))

    def run_until_complete[T](self, future: Awaitable[T]) -> T:
        """Run the loop until `future` is done, and return its result. Raises Deadlock, Stuck, or RuntimeError if the
        loop is stopped before."""
        waited = asyncio.ensure_future(future, loop=self)
        waited.add_done_callback(self._stop_after)
        try:
            self.run_forever()
        finally:
            waited.remove_done_callback(self._stop_after)
        if not waited.done():
            raise RuntimeError("the event loop was stopped too early")
        return waited.result()

    def _stop_after(self, done: asyncio.Future[Any]) -> None:
        """Stop the loop after the present turn; for use as a future's done callback."""
        self.stop()

    def is_running(self) -> bool:
        """Whether the caller runs on this loop. Tasks that start eagerly ask."""
        return asyncio._get_running_loop() is self

    def stop(self) -> None:
        """End the run after the present turn."""
        self._stopping = True

    def close(self) -> None:
        """Close the loop, and drop pending callbacks and timers without running them."""
        self._closed = True
        self._ready.clear()
        self._timers.clear()

    def _run_turns(self) -> None:
        """Run turns until `stop`. A turn runs the callbacks that are ready when it begins, then the timers that are
        due. If nothing is ready, the clock advances first. A callback's exception goes to `call_exception_handler`.
        Raises Deadlock or Stuck."""
        ready = self._ready
        while True:
            timers = self._forget_cancelled()
            if not ready and not self._stopping:
                self._pass_time(timers[0] - self.now if timers else None)
            self.turns += 1
            if self.turns > self.max_turns:
                raise Stuck(f"still running after {self.max_turns} turns, {self.now:.6f} s of virtual time")
            until = self.now + RESOLUTION_S
            while timers and timers[0] < until:
                timer = heappop(timers)
                timer.loop = None
                ready.append(timer)
            for _ in range(len(ready)):
                one = ready.popleft()
                if isinstance(one, tuple):
                    todo: Work | None = one
                else:
                    todo, one.todo = one.todo, None
                if todo is None:
                    continue
                context, callback, args = todo
                try:
                    context.run(callback, *args)
                except Exception as error:  # noqa: BLE001 - it ends the run
                    what = f"Exception in callback {callback}"
                    self.call_exception_handler({"message": what, "exception": error})
            if self._stopping:
                return

    def _forget_cancelled(self) -> list[Timer]:
        """Drop cancelled timers from the top of the heap, and return the heap. If more than half of a large heap are
        cancelled, drop all of these."""
        timers = self._timers
        if self.cancelled > len(timers) / 2 and len(timers) > MANY_TIMERS:
            timers = self._timers = [timer for timer in timers if timer.todo is not None]
            heapify(timers)
            self.cancelled = 0
        else:
            while timers and timers[0].todo is None:
                heappop(timers)
                self.cancelled -= 1
        return timers

    def _pass_time(self, timeout: float | None) -> None:
        """Advance the clock by `timeout` seconds, and run the agenda's events on the way. Stops early at one that gives
        the loop work. A `timeout` of None means that there is no timer; without an agenda that raises Deadlock. Raises
        Stuck beyond `limit_s`."""
        if timeout is None:
            if self.agenda is None:
                raise Deadlock(f"nothing is scheduled after {self.now:.6f} s of virtual time")
            timeout = self.limit_s + 1.0 - self.now
        if timeout > 0:
            until = self.now + timeout
            self.now = until if self.agenda is None else self.agenda.run(until)
            if self.now > self.limit_s:
                raise Stuck(f"still running after {self.limit_s} s of virtual time")

    def run_in_executor(self, *args: Any) -> NoReturn:  # type: ignore[override]
        """Raises RuntimeError: the simulator has no threads."""
        raise RuntimeError("a thread in the simulator: whatever needs one stands behind an interface")

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """asyncio calls this for errors that no code awaits. The first one is stored in `failure`, and ends the run."""
        if self.failure is None:
            self.failure = context
        self.stop()

    def run[T](self, main: Coroutine[Any, Any, T]) -> T:
        """Run `main` to its end on virtual time, cancel the remaining tasks, close the loop. Raises the error of
        `main`, or Deadlock, Stuck or Crashed.

        Errors that no code awaits while the remaining tasks are cancelled are only stored in `failure`. Python's
        garbage collector is off during the run if `limit_s` is at most SHORT_S.
        """
        task = self.create_task(main, name="main")
        collecting = gc.isenabled()
        if self.limit_s <= SHORT_S:
            gc.disable()  # a short run leaves little garbage; collecting it would take a tenth of the time
        try:
            try:
                result = self.run_until_complete(task)
            except RuntimeError as error:
                if self.failure is None:
                    raise
                raise self._crashed() from (self.failure.get("exception") or error)
            if self.failure is not None:
                raise self._crashed() from self.failure.get("exception")
            return result
        finally:
            self._cancel_all()
            self.close()
            if collecting:
                gc.enable()

    def _crashed(self) -> Crashed:
        """The error that ends the run after an unexpected exception."""
        assert self.failure is not None
        error = self.failure.get("exception")
        return Crashed(f"at {self.now:.6f} s: {self.failure.get('message')}: {error!r}")

    def _cancel_all(self) -> None:
        """Cancel all tasks, up to ten times: a cancelled task may wait once more in its `finally`, but not for ever.
        Raises Stuck if there are still tasks in the tenth round."""
        self.max_turns = self.turns + 1_000_000
        self.limit_s = self.now + 3600
        for _ in range(10):
            tasks = asyncio.all_tasks(self)
            if not tasks:
                return
            for task in sorted(tasks, key=lambda task: task.get_name()):
                task.cancel()
            self.call_soon(self.stop)
            self.run_forever()
        raise Stuck(f"tasks swallow their cancellation: {sorted(task.get_name() for task in tasks)}")
