"""Runs many transfers at once. The number is bounded, and the others go on if one fails."""

import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from itertools import batched, chain
from typing import Any, Protocol

from atoll.base.batches import MAX_OBJECT_BYTES, BatchSize, in_batches
from atoll.errors import AtollError, Unavailable
from peer.base.system import HANG_UP
from tools.clikit.exits import OTHER, PARTLY, code_of, remedy, sentence

_stopped: ContextVar[threading.Event] = ContextVar("stopped")
_turn = threading.Lock()
TURN_S, MAX_TURN_WAIT_S = 0.05, 1.0

PAGE = 250
"""Objects in one request that handles many: few enough that progress is visible and several requests can run at once."""
HOPELESS = 3
"""After so many failures per worker in a row because no peer answered, a command gives up."""


@dataclass(frozen=True, slots=True)
class JobResult[J, R]:
    """The result of one job, or its error."""

    job: J
    result: R | None
    error: Exception | None


def run_parallel[J, R](
    jobs: Iterable[J], work: Callable[[J], R], *, workers: int, stop: Callable[[], None]
) -> Generator[JobResult[J, R]]:
    """Run `work` for the jobs in `workers` threads, and yield each outcome as it comes. At most two jobs per worker are
    taken from `jobs` in advance.

    Use it with `contextlib.closing`, so that no thread runs on after its client is closed.

    An AtollError or OSError of `work` becomes the outcome of its job. Any other error, including an interruption and
    any error from iterating `jobs`, ends the run: `stop` is called to abort the jobs in progress, and the error is
    raised when all threads have ended. Closing the generator before its end calls `stop`, too.
    """
    tasks = (partial(_run_one, job, partial(work, job)) for job in jobs)
    return _run_tasks(tasks, workers, stop)


class Batched(Protocol):
    """What a batch has done for one job."""

    @property
    def is_done(self) -> bool:
        """Whether the job needs no request of its own."""


def run_batched[J, B: Batched, R](
    jobs: Iterable[J], work: Callable[[J, B | None], R], size_of: Callable[[J], int | None],
    send: Callable[[Sequence[J]], Sequence[B | None]], *, workers: int, stop: Callable[[], None],
) -> Generator[JobResult[J, R]]:  # fmt: skip
    """Like `run_parallel`, but small jobs first pass through `send` in batches, and `work` gets its result for the job.

    `size_of` returns None for a job that no batch can carry. The jobs that a batch has done are finished in its thread.
    The others are spread over all threads again, so they are as fast, and fail as soon, as without batches.
    Batches are sized to the rate at which jobs get done (`BatchSize`).
    """
    sizing = BatchSize()

    def task_for(job: J, sent: B | None = None) -> _Task[J, R]:
        return partial(_run_one, job, partial(work, job, sent))

    def run_batch(batch: Sequence[J]) -> list[JobResult[J, R] | _Task[J, R]]:
        def finish(pair: tuple[J, B | None]) -> Sequence[JobResult[J, R] | _Task[J, R]]:
            job, sent = pair
            return task_for(job, sent)() if sent is not None and sent.is_done else [task_for(job, sent)]

        began_s = time.monotonic()
        pairs = list(zip(batch, send(batch), strict=True))
        if done := [job for job, sent in pairs if sent is not None and sent.is_done]:
            sizing.note(sum(size_of(job) or 0 for job in done), time.monotonic() - began_s)
        return list(chain.from_iterable(map_in_turn(finish, pairs)))

    def run_alone(job: J) -> list[JobResult[J, R]]:
        size, began_s = size_of(job), time.monotonic()
        results = _run_one(job, partial(work, job, None))
        if size is not None and size <= MAX_OBJECT_BYTES and results[0].error is None:
            sizing.note(size, time.monotonic() - began_s)
        return results

    groups = in_batches(jobs, size_of, lambda: sizing.max_bytes)
    tasks = (
        partial(run_batch, group) if len(group) > 1 else partial(run_alone, group[0]) for group in groups
    )
    return _run_tasks(tasks, workers, stop)


def map_in_turn[J, R](work: Callable[[J], R], jobs: Iterable[J]) -> list[R]:
    """Do the local work for a batch, such as writing its files, while other threads wait for their turn.

    Threads that make many quick system calls at once pass the interpreter lock back and forth, which doubles their CPU
    time. On a slow disk they should overlap, so a turn ends after TURN_S.
    """
    results = []
    has_turn = _turn.acquire(timeout=MAX_TURN_WAIT_S)
    ends_s = time.monotonic() + TURN_S
    try:
        for job in jobs:
            check_stopped()
            results.append(work(job))
            if has_turn and time.monotonic() > ends_s:
                has_turn = False
                _turn.release()
    finally:
        if has_turn:
            _turn.release()
    return results


type _Task[J, R] = Callable[[], Sequence[JobResult[J, R] | _Task[J, R]]]
"""Runs in a thread, and returns outcomes and further tasks."""


def _run_one[J, R](job: J, work: Callable[[], R]) -> list[JobResult[J, R]]:
    try:
        return [JobResult(job, work(), None)]
    except (AtollError, OSError) as problem:
        return [JobResult(job, None, problem)]


def _run_tasks[J, R](
    tasks: Iterator[_Task[J, R]], workers: int, stop: Callable[[], None]
) -> Generator[JobResult[J, R]]:
    pending: set[Future[Sequence[JobResult[J, R] | _Task[J, R]]]] = set()
    further: deque[_Task[J, R]] = deque()  # these come first, which bounds the bytes that they hold
    ahead = 0  # grows as tasks end, so that few batches are formed before the link's rate is known
    stopped = threading.Event()
    pool = ThreadPoolExecutor(workers, "transfer", initializer=_stopped.set, initargs=(stopped,))
    try:
        while True:
            while len(pending) < workers + ahead and (
                task := further.popleft() if further else next(tasks, None)
            ):
                pending.add(pool.submit(task))
            if not pending:
                return
            done, pending = wait(
                pending, 1.0, FIRST_COMPLETED
            )  # on Windows, Ctrl-C does not interrupt a wait
            ahead = min(workers, ahead + len(done))
            for result in chain.from_iterable(future.result() for future in done):
                if isinstance(result, JobResult):
                    yield result
                else:
                    further.append(result)
    except BaseException:
        for future in pending:
            future.cancel()
        stopped.set()
        stop()
        raise
    finally:
        pool.shutdown(wait=True, cancel_futures=True)


def check_stopped() -> None:
    """For long local work in a job of `run_parallel`, which `stop` does not abort: raise if the run has ended."""
    if (stopped := _stopped.get(None)) and stopped.is_set():
        raise AtollError("the command was stopped")


def pages[J](items: Iterable[J]) -> Iterator[Sequence[J]]:
    """Split the items into pages of PAGE; the last may be shorter."""
    return batched(items, PAGE, strict=False)


class Tally:
    """Counts outcomes, reports failures, and determines the exit code."""

    def __init__(self, workers: int, say: Callable[[str], None]) -> None:
        """`workers`: how many jobs run at once, which decides when to give up. `say` prints a message."""
        self.done = 0
        self.failed = 0
        self.gave_up = False
        """Whether `count` has returned False. Leaving `run_parallel` then closes the client of most commands."""
        self._first: Exception | None = None
        self._say = say
        self._silent = 0  # failures in a row because no peer answers
        self._limit = HOPELESS * workers

    def count(self, name: str, error: Exception | None, count: int = 1) -> bool:
        """Count the outcome of one job for `count` objects, and print its error if it has one. Returns False if the
        command should give up: HOPELESS jobs per worker have failed in a row with Unavailable, now or earlier."""
        if error is None:
            self.done += count
            self._silent = 0
            return not self.gave_up
        self.fail(name, error, count)
        self._silent = self._silent + 1 if isinstance(error, Unavailable) else 0
        if self._silent >= self._limit and not self.gave_up:
            self.gave_up = True
            self._say(f"atoll: gave up after {self._silent} failures in a row")
        return not self.gave_up

    def fail(self, name: str, error: Exception, count: int = 1) -> None:
        """Count `count` objects as failed and print the error. This does not count towards giving up."""
        self.failed += count
        self._say(f"atoll: {name}: {sentence(error)}")
        if self._first is None:
            self._first = error
            advice = remedy(error)
            if advice is not None:
                for line in advice.split("\n"):  # `say` may escape line breaks
                    self._say(f"  {line.strip()}")

    def exit_code(self, *, partly: bool = False) -> int:
        """0 if nothing failed, 7 if only a part failed, otherwise the code of the first failure. `partly`: something
        was in place already, so failures give 7 even if no job succeeded."""
        if not self.failed:
            return 0
        if self.done or partly:
            return PARTLY
        return code_of(self._first) if self._first is not None else OTHER


@contextmanager
def terminable() -> Iterator[None]:
    """Treat SIGTERM, and SIGHUP from a closed terminal, like Ctrl-C, so that temporary files are removed.

    If SIGHUP is ignored, as under nohup, it stays ignored. Does nothing outside the main thread.
    """

    def interrupt(number: int, frame: Any) -> None:
        """Signal handler: raise KeyboardInterrupt, as Ctrl-C does."""
        raise KeyboardInterrupt

    if threading.current_thread() is not threading.main_thread():
        yield  # only the main thread can handle signals
        return
    before = {number: signal.getsignal(number) for number in (signal.SIGTERM, HANG_UP)}
    if before[HANG_UP] is signal.SIG_IGN:
        del before[HANG_UP]
    try:
        for number in before:
            signal.signal(number, interrupt)
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
