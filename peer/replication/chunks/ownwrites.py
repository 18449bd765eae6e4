"""Queues the large writes of this peer's puts to its own disk.

A write that has begun cannot be cancelled. So a hung disk would tie up all buffers before it is known to be slow, and the
peer could accept no uploads although the other disks suffice. A write that is queued here can be cancelled like a transfer.
"""

from collections.abc import Callable
from dataclasses import dataclass

from atoll.errors import AtollError, Unavailable
from peer.base.buffers import Lease
from peer.replication.chunks.unsynced import Ended

Start = Callable[[Lease, Ended], None]
"""Takes over the lease, writes its bytes, and calls the function when the disk no longer needs them."""


@dataclass(eq=False, slots=True)
class OwnWrite:
    queue: list[OwnWrite]
    deferred: bool
    resume: Ended

    def cancel(self) -> None:
        """Fail the write, unless it has begun."""
        if self in self.queue:
            self.queue.remove(self)
            self.resume(Unavailable("its disk is slow"))


class OwnWrites:
    """Runs up to `bound` writes at once. If all of them defer their sync (CONFIRM-1), one more that syncs may start."""

    def __init__(self, bound: int) -> None:
        self._bound = bound
        self._running: list[OwnWrite] = []
        self._queue: list[OwnWrite] = []  # each holds a buffer

    def add(self, lease: Lease, start: Start, written: Ended, *, deferred: bool) -> OwnWrite:
        """Take over `lease`, and call `start`, perhaps at once. `written` gets its result, or an error if cancelled."""

        def ended(error: AtollError | None) -> None:
            try:
                self._end(write)
            finally:
                written(error)

        def resume(lease: Lease, error: AtollError | None) -> None:
            if error is not None:
                return written(error)
            try:
                self._running.append(write)
                return start(lease, ended)
            except BaseException:
                self._end(write)
                raise

        write = OwnWrite(self._queue, deferred, written)
        try:
            self._queue.append(write)
            write.resume = lease.until(resume)
            self._advance()
        except BaseException:
            write.cancel()  # the lease was handed on, so the caller cannot release it (BUF-1)
            raise
        return write

    def _end(self, write: OwnWrite) -> None:
        if write in self._running:
            self._running.remove(write)
        self._advance()

    def _advance(self) -> None:
        while write := next(filter(self._may_start, self._queue), None):
            self._queue.pop(self._queue.index(write)).resume(None)

    def _may_start(self, write: OwnWrite) -> bool:
        extra_slot = not write.deferred and all(running.deferred for running in self._running)
        return len(self._running) < self._bound + extra_slot
