"""The empty files that mark when a backup was interrupted or behind. It may lack the states of such a span."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from typing import Final, NamedTuple

from peer.backup.target.marks import ROOT, delete_all
from peer.backup.target.names import TIME_PATTERN, time_from_name, time_to_name
from peer.backup.target.store import Store

INTERRUPTIONS: Final = f"{ROOT}interruptions/"


class Interruption(NamedTuple):
    after_us: int
    before_us: int

    @property
    def name(self) -> str:
        return f"{INTERRUPTIONS}{time_to_name(self.after_us)}_{time_to_name(self.before_us)}"


async def interruption_at(store: Store, time_us: int) -> Interruption | None:
    """The span around a time, joined with those that overlap it."""
    joined: list[Interruption] = []
    for span in sorted([span async for span in _listed(store)]):
        if joined and span.after_us < joined[-1].before_us:
            joined[-1] = joined[-1]._replace(before_us=max(span.before_us, joined[-1].before_us))
        else:
            joined.append(span)
    return next((span for span in joined if span.after_us < time_us < span.before_us), None)


async def prune_interruptions(store: Store, pruned_us: int) -> None:
    if pruned_us:
        await delete_all(store, [span.name async for span in _listed(store) if span.before_us < pruned_us])


async def _listed(store: Store) -> AsyncIterator[Interruption]:
    async for page in store.list(INTERRUPTIONS):
        for entry in page:
            times = re.fullmatch(
                f"({TIME_PATTERN})_({TIME_PATTERN})", entry.name.removeprefix(INTERRUPTIONS), re.ASCII
            )
            if times and (after_us := time_from_name(times[1])) and (before_us := time_from_name(times[2])):
                yield Interruption(after_us, before_us)
