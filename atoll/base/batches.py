"""The limits of a batch, which is one request that puts or gets many small objects. Peers and clients share them."""

from collections.abc import Callable, Iterable, Iterator

MSGPACK = "application/vnd.msgpack"
MAX_OBJECTS = 100
MAX_OBJECT_BYTES = 128 * 1024
"""For larger objects, the request is a small part of the work."""
MAX_BYTES = 768 * 1024
"""The contents of all objects together. With usual names and headers, a request stays below nginx's default of 1 MiB."""
FIRST_BYTES, MIN_BYTES = 32 * 1024, 8 * 1024
GROWTH = 4
"""A batch has at most this many times the bytes that were transferred so far."""
TARGET_S = 3.0
"""How long a batch should take. A longer one shows no progress, holds a peer's memory, and is much to repeat."""


class BatchSize:
    """The size of the next batch, from the time that earlier ones took. Threads share it without a lock: a lost update
    only delays the adjustment."""

    def __init__(self) -> None:
        self.max_bytes = FIRST_BYTES
        self._done_bytes = 0

    def note(self, size: int, took_s: float) -> None:
        """Note that a request has transferred `size` bytes of objects."""
        self._done_bytes += size
        fitting = int(size * TARGET_S / max(took_s, 1e-6))
        if took_s > TARGET_S:
            self.max_bytes = max(MIN_BYTES, min(self.max_bytes, fitting))
        else:  # A slow link may let the first bytes through in a burst, so they prove little.
            self.max_bytes = max(self.max_bytes, min(fitting, GROWTH * self._done_bytes, MAX_BYTES))


def in_batches[J](
    jobs: Iterable[J], size_of: Callable[[J], int | None], max_bytes: Callable[[], int] = lambda: MAX_BYTES
) -> Iterator[list[J]]:
    """Group jobs within the limits of a batch. A job that is too large, or whose size is None, is a group of its own,
    and may come before smaller ones that preceded it."""
    batch: list[J] = []
    batch_bytes = 0
    for job in jobs:
        size, limit = size_of(job), max_bytes()
        if size is None or size > min(MAX_OBJECT_BYTES, limit):
            yield [job]
            continue
        if len(batch) == MAX_OBJECTS or batch_bytes + size > limit:
            yield batch
            batch, batch_bytes = [], 0
        batch.append(job)
        batch_bytes += size
    if batch:
        yield batch
