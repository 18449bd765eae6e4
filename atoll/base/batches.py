"""The limits of a batch, which is one request that puts or gets many small objects. Peers and clients share them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

MSGPACK = "application/vnd.msgpack"
MAX_OBJECTS = 100
MAX_OBJECT_BYTES = 128 * 1024
"""For larger objects, the request is a small part of the work."""
MAX_BYTES = 768 * 1024
"""The contents of all objects together. With usual names and headers, a request stays below nginx's default of 1 MiB."""


def in_batches[J](jobs: Iterable[J], size_of: Callable[[J], int | None]) -> Iterator[list[J]]:
    """Group jobs within the limits of a batch. A job that is too large, or whose size is None, is a group of its own,
    and may come before smaller ones that preceded it."""
    batch: list[J] = []
    batch_bytes = 0
    for job in jobs:
        size = size_of(job)
        if size is None or size > MAX_OBJECT_BYTES:
            yield [job]
            continue
        if len(batch) == MAX_OBJECTS or batch_bytes + size > MAX_BYTES:
            yield batch
            batch, batch_bytes = [], 0
        batch.append(job)
        batch_bytes += size
    if batch:
        yield batch
