"""Builds a digest one slice at a time."""

import asyncio
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

from peer.replication.copying.digests import Digests

_ENV: Any = SimpleNamespace(sleep=asyncio.sleep)
_WARM_ROWS: Any = SimpleNamespace(cache=SimpleNamespace(cold=False, impatiently=lambda read: read()))


def slices(digests: Digests, partition: int) -> Iterator[object]:
    """Run `make_ready` without an event loop, and yield after each slice."""
    yield from digests.make_ready(partition, _ENV, _WARM_ROWS).__await__()
