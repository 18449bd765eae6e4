"""Handles restore steps with many entries: splits their contents, and runs a function for a few entries at a time."""

import asyncio
import io
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from atoll.base.batches import MAX_BYTES
from atoll.errors import invalid_argument
from peer.objects.upload import Body, BytesBody, read_all
from peer.objects.versions.from_backup import Content
from peer.services.backup.catalog.common import CatalogState
from peer.services.backup.restore.steps import Entry, Outcome

CONCURRENCY: Final = 8


async def read_contents(entries: Sequence[Entry], body: Body) -> list[Content]:
    """Return the content of each entry. That of an only entry is streamed; those of several are read into memory."""
    size = sum(entry.size or 0 for entry in entries)
    if len(entries) == 1 and size:
        return [Content(body, entries[0].hash)]
    if not 0 < size <= MAX_BYTES or len(data := await read_all(body, size + 1)) != size:
        raise invalid_argument(
            f"the content must have the size of all entries together, and for several at most {MAX_BYTES:,} bytes"
        )
    stream = io.BytesIO(data)
    return [Content(BytesBody(stream.read(entry.size or 0)), entry.hash) for entry in entries]


async def for_each_entry(
    entries: Sequence[Entry], restore: Callable[[str, CatalogState], Awaitable[Outcome]]
) -> list[Outcome]:
    """Process the entries in concurrent batches. An error is raised only after its whole batch has ended."""
    outcomes: list[Outcome] = []
    for start in range(0, len(entries), CONCURRENCY):
        batch = (restore(entry.key, entry.state) for entry in entries[start : start + CONCURRENCY])
        for outcome in await asyncio.gather(*batch, return_exceptions=True):
            if isinstance(outcome, BaseException):
                raise outcome
            outcomes.append(outcome)
    return outcomes
