"""Runs a function for each entry of a restore step, a few at a time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from peer.backup.catalog.common import CatalogState
from peer.backup.restore.steps import Entry, Outcome

CONCURRENCY: Final = 8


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
